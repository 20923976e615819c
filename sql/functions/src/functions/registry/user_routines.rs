//! Overload resolution among user-defined routines and the built-in functions of the same name.

use super::overloads::{Candidate, NoMatch, candidate, choose};
use super::signature::{Declared, Procedure, Pseudo};
use super::{Call, overloads};
use crate::error::Error;
use crate::functions::calls::no_match;
use crate::types::Type;

/// A user-defined routine as overload resolution sees it.
pub struct Overload<'a> {
    /// The parameters for which a call gives arguments.
    pub parameters: Vec<OverloadParameter<'a>>,
    /// Whether the last of them is VARIADIC.
    pub is_variadic: bool,
    /// The position of its schema on the search path.
    pub rank: usize,
}

/// A parameter of an [`Overload`].
pub struct OverloadParameter<'a> {
    /// Its name, if it has one.
    pub name: Option<&'a str>,
    /// For a domain, the base type.
    pub ty: Declared,
    /// The id of its domain.
    pub domain: Option<u32>,
    /// Whether its argument may be omitted.
    pub has_default: bool,
}

/// The overload that a call resolves to.
pub enum ChosenOverload {
    /// None fits.
    Nothing,
    /// A built-in function or aggregate.
    BuiltIn,
    /// A user-defined routine.
    Routine {
        /// Its index among the overloads.
        index: usize,
        /// For each argument, the index of its parameter and the type that is declared for it.
        arguments: Vec<(usize, Declared)>,
        /// Whether the last arguments are the elements of the VARIADIC parameter.
        is_spread: bool,
    },
}

#[derive(Clone, Copy)]
struct Origin {
    /// `None` for a built-in function.
    index: Option<usize>,
    /// Breaks ties among overloads with the same parameter types. The lowest value wins. It consists of the number of
    /// arguments whose domain differs from the parameter's, the rank on the search path, and whether arguments are
    /// spread.
    precedence: (usize, usize, bool),
}

fn element_of(array: &Declared) -> Declared {
    match array {
        Declared::Exact(Type::Array(element)) => Declared::Exact((**element).clone()),
        Declared::Pseudo(Pseudo::Array) => Declared::Pseudo(Pseudo::NonArray),
        Declared::Pseudo(Pseudo::CompatibleArray) => Declared::Pseudo(Pseudo::CompatibleNonArray),
        other => other.clone(),
    }
}

impl Overload<'_> {
    /// `None` if the number or the names of the arguments do not fit.
    fn candidate(&self, index: usize, call: Call<'_>, domains: &[Option<u32>]) -> Option<Candidate<Origin>> {
        let (count, positional) = (self.parameters.len(), call.types.len() - call.names.len());
        let expands = self.is_variadic && !call.is_variadic;
        if (expands && !call.names.is_empty()) || (!expands && positional > count) {
            return None;
        }
        let mut positions: Vec<usize> = (0..positional).map(|n| n.min(count - 1)).collect();
        for name in call.names {
            let position = self.parameters.iter().position(|parameter| parameter.name == Some(name))?;
            positions.push(Some(position).filter(|position| !positions.contains(position))?);
        }
        if self.parameters.iter().enumerate().any(|(n, parameter)| !parameter.has_default && !positions.contains(&n)) {
            return None;
        }
        let is_spread = expands && positional >= count;
        let declared = |position: &usize| {
            let ty = &self.parameters[*position].ty;
            if is_spread && *position == count - 1 { element_of(ty) } else { ty.clone() }
        };
        let other_domains = positions.iter().zip(domains).filter(|(at, own)| self.parameters[**at].domain != **own);
        let origin = Origin { index: Some(index), precedence: (other_domains.count(), self.rank, is_spread) };
        Some(Candidate { procedure: origin, parameters: positions.iter().map(declared).collect(), positions })
    }
}

/// Chooses among `routines` and the built-ins for which `built_in_rank` gives a position on the search path. `domains`
/// has the domain of each argument.
///
/// # Errors
/// 42725 if several fit equally well.
pub fn choose_routine(
    name: &str,
    call: Call<'_>,
    domains: &[Option<u32>],
    routines: &[Overload<'_>],
    built_in_rank: &dyn Fn(&Procedure) -> Option<usize>,
) -> Result<ChosenOverload, Error> {
    let own = routines.iter().enumerate().filter_map(|(index, routine)| routine.candidate(index, call, domains));
    let mut all: Vec<_> = own.filter(|own| own.bindings(call.types).is_some()).collect();
    if all.is_empty() {
        return Ok(ChosenOverload::Nothing);
    }
    all.extend(overloads(name).iter().filter_map(|procedure| {
        let precedence = (domains.iter().flatten().count(), built_in_rank(procedure)?, procedure.is_variadic);
        let Candidate { parameters, positions, .. } = candidate(procedure, call)?;
        Some(Candidate { procedure: Origin { index: None, precedence }, parameters, positions })
    }));
    all.sort_by_key(|candidate| candidate.procedure.precedence);
    let is_alike = |a: &Candidate<Origin>, b: &Candidate<Origin>| {
        a.parameters.iter().map(Declared::oid).eq(b.parameters.iter().map(Declared::oid))
    };
    let is_visible = |at: &usize| !all[..*at].iter().any(|earlier| is_alike(earlier, &all[*at]));
    let visible = (0..all.len()).filter(is_visible).map(|at| all[at].clone()).collect();
    let chosen = choose(visible, call.types).map_err(|reason| no_match(reason, name, call))?;
    let Origin { index: Some(index), precedence } = chosen.procedure else { return Ok(ChosenOverload::BuiltIn) };
    if all.iter().filter(|other| other.procedure.precedence == precedence && is_alike(other, &chosen)).count() > 1 {
        return Err(no_match(NoMatch::Ambiguous, name, call));
    }
    let arguments = chosen.positions.into_iter().zip(chosen.parameters).collect();
    Ok(ChosenOverload::Routine { index, arguments, is_spread: precedence.2 })
}

/// 42883 for a call that no overload fits.
pub fn undefined_function(name: &str, call: Call<'_>) -> Error {
    no_match(NoMatch::Undefined, name, call)
}
