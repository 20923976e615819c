//! The registry of all built-in functions, operators, casts and aggregates, and the lookup of an overload.
//!
//! Declarations are next to their code, or in [`super::definitions`]. They are parsed and indexed by name on first use.
//!
//! The registry refers to the code of every built-in, so a built-in that uses the registry forms an import cycle with
//! it. Only those that describe other built-ins (`reg`, `routines`, `describe`) or cast to an arbitrary type
//! (`input_checks`, `json::populate`, `jsonpath::sql_json`) do so. The others use [`super::scalar_casts`].

pub(super) mod definition;
mod overloads;
mod polymorphism;
mod signature;
mod user_routines;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::LazyLock;

pub use overloads::{Argument, Call};
pub(super) use overloads::{Match, NoMatch, find, find_exact};
pub use polymorphism::Bindings;
pub use signature::{Declared, Parameter, Procedure, Pseudo};
pub use user_routines::{ChosenOverload, Overload, OverloadParameter, choose_routine, undefined_function};

use self::definition::{CastContext, CastEval, Implementation};
use super::definitions;
use super::operator_list::ListedOperator;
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

static BY_OID: LazyLock<BTreeMap<u32, &'static Procedure>> = LazyLock::new(|| {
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

/// All operators, those of extensions included, in the order of their symbols and operand types.
pub fn listed_operators() -> &'static [ListedOperator] {
    static ALL: LazyLock<Vec<ListedOperator>> = LazyLock::new(|| {
        let declared = definitions::all().map(|(_, definition)| definition);
        let operators =
            declared.filter(|it| matches!(it.implementation, Implementation::Operator(_) | Implementation::Prefix(_)));
        let symbols = BTreeSet::from_iter(operators.filter_map(|it| Some(it.signature.split_once('(')?.0)));
        let mut all = Vec::from_iter(symbols.into_iter().flat_map(overloads).flat_map(ListedOperator::all_of));
        all.sort_by_key(|operator| (operator.name, operator.left, operator.right));
        all
    });
    &ALL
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

    #[test]
    fn no_new_overload_takes_over_a_released_call() {
        let types = Vec::from_iter(Type::built_in().filter(|ty| ty.feature_level() <= 4).chain([Type::Int32.array()]));
        let mut calls = vec![vec![Type::Unknown], vec![Type::Unknown; 2]];
        for ty in types {
            calls.extend([vec![ty.clone()], vec![ty.clone(), Type::Unknown], vec![Type::Unknown, ty]]);
        }
        let mut changed = Vec::new();
        for (name, _) in REGISTRY.by_name.iter().filter(|(_, all)| all.iter().any(|it| it.feature_level > 4)) {
            for call in &calls {
                let chosen = |level: u32| {
                    let found = find(name, Call::positional(call), |it| it.feature_level <= level);
                    found.ok().map(|found| found.procedure.definition.signature)
                };
                // An ambiguous call falls back to the released overloads.
                if let (Some(old), Some(new)) = (chosen(4), chosen(u32::MAX))
                    && old != new
                {
                    changed.push(format!("{call:?}: {old} became {new}"));
                }
            }
        }
        assert_eq!(changed, Vec::<String>::new());
    }
}
