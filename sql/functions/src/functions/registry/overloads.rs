//! PostgreSQL's rules for choosing among overloaded functions and operators ("Type Conversion" in its manual).

use super::overloads;
use super::polymorphism::Bindings;
use super::signature::{Declared, Procedure};
use crate::types::{Category, Type};

/// Why no overload was chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::functions) enum NoMatch {
    Undefined,
    Ambiguous,
    /// A polymorphic type depends only on untyped literals.
    Indeterminate,
}

/// The arguments of a call, as written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Call<'a> {
    /// Their types.
    pub types: &'a [Type],
    /// The names of the last arguments, if those are written `name => value`.
    pub names: &'a [String],
    /// Whether the last argument is an array marked VARIADIC.
    pub is_variadic: bool,
}

impl<'a> Call<'a> {
    /// A call with positional arguments only.
    pub fn positional(types: &'a [Type]) -> Call<'a> {
        Call { types, ..Call::default() }
    }
}

/// Where the value of a parameter comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Argument {
    /// The call's argument with this index.
    Given(usize),
    /// The parameter's default, an untyped literal.
    Default(&'static str),
}

/// The overload that a call resolves to.
pub(in crate::functions) struct Match {
    pub procedure: &'static Procedure,
    /// The sources of the values that the code gets, in its order.
    pub sources: Vec<Argument>,
    /// The types to which these are cast.
    pub arguments: Vec<Type>,
    pub result: Type,
}

/// An overload, with the declared type for each argument of a call.
#[derive(Clone)]
pub(super) struct Candidate<P = &'static Procedure> {
    pub procedure: P,
    pub parameters: Vec<Declared>,
    /// For each argument, the index of its parameter.
    pub positions: Vec<usize>,
}

impl<P> Candidate<P> {
    pub fn is_exact(&self, arguments: &[Type]) -> bool {
        self.parameters.iter().zip(arguments).all(|(parameter, argument)| parameter.is(argument))
    }

    pub fn bindings(&self, arguments: &[Type]) -> Option<Bindings> {
        Bindings::of(self.parameters.iter().zip(arguments))
    }
}

/// Pairs the arguments of a call with the parameters of an overload; `None` if their number or names do not fit.
pub(super) fn candidate(procedure: &'static Procedure, call: Call<'_>) -> Option<Candidate> {
    let (count, positional) = (procedure.parameters.len(), call.types.len() - call.names.len());
    let spreads = procedure.is_variadic && !call.is_variadic && call.names.is_empty();
    if positional > count && !spreads {
        return None;
    }
    let mut positions: Vec<usize> = (0..positional).map(|n| n.min(count - 1)).collect();
    for name in call.names {
        let position = procedure.parameters.iter().position(|parameter| parameter.name == Some(name))?;
        positions.push(Some(position).filter(|position| !positions.contains(position))?);
    }
    let mut parameters = procedure.parameters.iter().enumerate();
    if parameters.any(|(n, parameter)| parameter.default.is_none() && !positions.contains(&n)) {
        return None;
    }
    let declared = |position: &usize| match &procedure.parameters[*position].ty {
        Declared::Exact(Type::Array(element)) if spreads && *position == count - 1 => {
            Declared::Exact((**element).clone())
        }
        declared => declared.clone(),
    };
    Some(Candidate { procedure, parameters: positions.iter().map(declared).collect(), positions })
}

/// Finds the overload for a call, among those with this name for which `is_wanted` holds.
pub(in crate::functions) fn find(
    name: &str,
    call: Call<'_>,
    is_wanted: impl Fn(&Procedure) -> bool,
) -> Result<Match, NoMatch> {
    let wanted = overloads(name).iter().filter(|procedure| is_wanted(procedure));
    let chosen = choose(wanted.filter_map(|procedure| candidate(procedure, call)).collect(), call.types)?;
    let bindings = chosen.bindings(call.types).ok_or(NoMatch::Undefined)?;
    let (mut sources, mut arguments) = (Vec::new(), Vec::new());
    for (position, parameter) in chosen.procedure.parameters.iter().enumerate() {
        let before = sources.len();
        for given in (0..call.types.len()).filter(|given| chosen.positions[*given] == position) {
            sources.push(Argument::Given(given));
            arguments.push(bindings.argument_type(&chosen.parameters[given], &call.types[given]));
        }
        if let Some(default) = parameter.default.filter(|_| sources.len() == before) {
            sources.push(Argument::Default(default));
            arguments.push(bindings.resolve(&parameter.ty));
        }
    }
    let arguments = arguments.into_iter().collect::<Option<_>>().ok_or(NoMatch::Indeterminate)?;
    let result = chosen.procedure.result_type(|declared| bindings.resolve(declared)).ok_or(NoMatch::Indeterminate)?;
    Ok(Match { procedure: chosen.procedure, sources, arguments, result })
}

/// The overload whose parameters have exactly these types. This allocates nothing, and finds most operators.
pub(in crate::functions) fn find_exact(name: &str, types: &[&Type]) -> Option<&'static Procedure> {
    overloads(name).iter().find(|procedure| {
        procedure.parameters.len() == types.len()
            && procedure.parameters.iter().zip(types).all(|(parameter, ty)| parameter.ty.is(ty))
    })
}

/// The best candidate for arguments of these types. `Type::Unknown` fits every parameter.
pub(super) fn choose<P>(mut candidates: Vec<Candidate<P>>, arguments: &[Type]) -> Result<Candidate<P>, NoMatch> {
    if let Some(exact) = candidates.iter().position(|candidate| candidate.is_exact(arguments)) {
        return Ok(candidates.swap_remove(exact));
    }
    candidates.retain(|candidate| candidate.bindings(arguments).is_some());
    keep_best(&mut candidates, arguments, Declared::is);
    keep_best(&mut candidates, arguments, |parameter, argument| {
        parameter.is(argument) || (parameter.is_preferred() && parameter.category() == argument.category())
    });
    if candidates.len() > 1 {
        keep_preferred_for_literals(&mut candidates, arguments);
    }
    if candidates.len() > 1 {
        // Last, assume that the literals have the type of the other arguments, if those agree.
        let mut known = arguments.iter().filter(|ty| **ty != Type::Unknown);
        let common = known.next().filter(|first| known.all(|ty| ty.same_base(first))).ok_or(NoMatch::Ambiguous)?;
        let assumed = vec![common.clone(); arguments.len()];
        candidates.retain(|candidate| candidate.bindings(&assumed).is_some());
        if candidates.len() != 1 {
            return Err(NoMatch::Ambiguous);
        }
    }
    candidates.pop().ok_or(NoMatch::Undefined)
}

/// Keeps the candidates with the most typed arguments for which `is_good` holds.
fn keep_best<P>(candidates: &mut Vec<Candidate<P>>, arguments: &[Type], is_good: impl Fn(&Declared, &Type) -> bool) {
    let score = |candidate: &Candidate<P>| {
        let pairs = candidate.parameters.iter().zip(arguments);
        pairs.filter(|(parameter, argument)| **argument != Type::Unknown && is_good(parameter, argument)).count()
    };
    let best = candidates.iter().map(score).max();
    candidates.retain(|candidate| Some(score(candidate)) == best);
}

/// At each untyped literal, selects the string category if any candidate has it, else the category that all share.
/// Within the category, a preferred type wins.
fn keep_preferred_for_literals<P>(candidates: &mut Vec<Candidate<P>>, arguments: &[Type]) {
    let wanted = |position: usize| {
        let types = || candidates.iter().map(|candidate| &candidate.parameters[position]);
        let first = types().next()?.category();
        let category = match types().any(|ty| ty.category() == Category::String) {
            true => Category::String,
            false => types().all(|ty| ty.category() == first).then_some(first)?,
        };
        Some((position, category, types().any(|ty| ty.category() == category && ty.is_preferred())))
    };
    let literals = (0..arguments.len()).filter(|position| arguments[*position] == Type::Unknown);
    let Some(wanted) = literals.map(wanted).collect::<Option<Vec<_>>>() else { return };
    let fits = |candidate: &Candidate<P>| {
        wanted.iter().all(|&(position, category, has_preferred)| {
            let parameter = &candidate.parameters[position];
            parameter.category() == category && (!has_preferred || parameter.is_preferred())
        })
    };
    if candidates.iter().any(fits) {
        candidates.retain(fits);
    }
}
