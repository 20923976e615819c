//! PostgreSQL's rules for choosing among overloaded functions and operators ("Type Conversion" in its manual).

use super::polymorphism::Bindings;
use super::signature::{Declared, Procedure};
use crate::types::{Category, Type};

/// An overload, with the declared type for each argument of a call.
#[derive(Clone)]
pub(super) struct Candidate<P = &'static Procedure> {
    pub procedure: P,
    pub parameters: Vec<Declared>,
    /// For each argument, the index of its parameter.
    pub positions: Vec<usize>,
}

/// Why no overload was chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::functions) enum NoMatch {
    Undefined,
    Ambiguous,
    /// A polymorphic type depends only on untyped literals.
    Indeterminate,
}

impl<P> Candidate<P> {
    pub fn is_exact(&self, arguments: &[Type]) -> bool {
        self.parameters.iter().zip(arguments).all(|(parameter, argument)| parameter.is(argument))
    }

    pub fn bindings(&self, arguments: &[Type]) -> Option<Bindings> {
        Bindings::of(self.parameters.iter().zip(arguments))
    }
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
