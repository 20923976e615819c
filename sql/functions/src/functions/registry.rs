//! The registry of all built-in functions, operators, casts and aggregates, and the lookup of an overload.
//!
//! Declarations are next to their code, or in [`super::definitions`]. They are parsed and indexed by name on first use.

pub(super) mod definition;
mod overloads;
mod polymorphism;
mod signature;
mod user_routines;

use std::collections::HashMap;
use std::sync::LazyLock;

pub(super) use overloads::NoMatch;
pub use polymorphism::Bindings;
pub use signature::{Declared, Parameter, Procedure, Pseudo};
pub use user_routines::{ChosenOverload, Overload, OverloadParameter, choose_routine, undefined_function};

use self::definition::Implementation;
use self::overloads::{Candidate, choose};
use super::cast::{CastContext, CastEval};
use super::definitions;
use crate::types::Type;

struct Registry {
    by_name: HashMap<&'static str, Vec<Procedure>>,
    casts: HashMap<(u32, u32), Procedure>,
}

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
    let mut registry = Registry { by_name: HashMap::new(), casts: HashMap::new() };
    for (level, definition) in definitions::all() {
        let Some(procedure) = Procedure::parse(*definition, level) else {
            panic!("the signature of a built-in is malformed: {}", definition.signature);
        };
        if let Implementation::Cast(..) = definition.implementation {
            registry.casts.insert((procedure.parameters[0].ty.oid(), procedure.result.oid()), procedure);
        } else {
            registry.by_name.entry(procedure.name).or_default().push(procedure);
        }
    }
    registry
});

static BY_OID: LazyLock<std::collections::BTreeMap<u32, &'static Procedure>> = LazyLock::new(|| {
    let all = REGISTRY.by_name.values().flatten();
    all.filter(|found| found.is_function() || found.is_aggregate()).map(|found| (found.oid(), found)).collect()
});

/// All functions and aggregates, in the order of their OIDs.
pub fn listed() -> impl Iterator<Item = &'static Procedure> {
    BY_OID.values().copied()
}

/// The function or aggregate with this OID.
pub fn procedure_by_oid(oid: u32) -> Option<&'static Procedure> {
    BY_OID.get(&oid).copied()
}

/// All overloads of a function, aggregate or operator.
pub fn overloads(name: &str) -> &'static [Procedure] {
    REGISTRY.by_name.get(name).map_or(&[], Vec::as_slice)
}

/// The declared cast between two types: the weakest context that allows it, its code, and its declaration.
pub(super) fn declared_cast(from: &Type, to: &Type) -> Option<(CastContext, CastEval, &'static Procedure)> {
    from.extended().or(to.extended())?;
    let procedure = REGISTRY.casts.get(&(from.oid(), to.oid()))?;
    let Implementation::Cast(context, eval) = procedure.definition.implementation else { return None };
    Some((context, eval, procedure))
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

/// The overload that a call means.
pub(super) struct Match {
    pub procedure: &'static Procedure,
    /// The sources of the values that the code gets, in its order.
    pub sources: Vec<Argument>,
    /// The types to which these are cast.
    pub arguments: Vec<Type>,
    pub result: Type,
}

/// Pairs the arguments of a call with the parameters of an overload; `None` if their number or names do not fit.
fn candidate(procedure: &'static Procedure, call: Call<'_>) -> Option<Candidate> {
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
pub(super) fn find(name: &str, call: Call<'_>, is_wanted: impl Fn(&Procedure) -> bool) -> Result<Match, NoMatch> {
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
pub(super) fn find_exact(name: &str, types: &[&Type]) -> Option<&'static Procedure> {
    overloads(name).iter().find(|procedure| {
        procedure.parameters.len() == types.len()
            && procedure.parameters.iter().zip(types).all(|(parameter, ty)| parameter.ty.is(ty))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_signature_parses_and_has_its_own_oid() {
        let mut seen = HashMap::new();
        for procedure in REGISTRY.by_name.values().flatten() {
            let signature = procedure.definition.signature;
            assert_eq!(seen.insert(procedure.oid(), signature), None, "{signature}");
        }
        let declared = definitions::all().count();
        assert_eq!(seen.len() + REGISTRY.casts.len(), declared);
    }
}
