//! Recognizes calls of routines whose results a correction may change. A body is bound only when it runs, so this
//! searches its text, and that of every routine that it may name.

use std::collections::BTreeSet;

use crate::catalog::Catalog;
use crate::corrections::{Correction, Semantics};
use crate::logical::expression::Expr;
use crate::logical::routine_call::Callee;
use crate::parse::ddl::RoutineBody;

/// A correction since `old` that may change the result of a routine that `expr` calls.
pub(crate) fn routine_correction(
    catalog: &Catalog,
    has_icu_provider: bool,
    old: Semantics,
    expr: &Expr,
) -> Option<Correction> {
    if old.includes(Correction::Collations) {
        return None;
    }
    let (mut pending, mut seen) = (Vec::new(), BTreeSet::new());
    expr.walk(&mut |part| {
        if let Expr::Call(callee, _) = part
            && let Callee::Routine(call) = &**callee
        {
            pending.push(call.routine.clone());
        }
    });
    while let Some(routine) = pending.pop() {
        let text = match &routine.body {
            RoutineBody::Text(text) | RoutineBody::Return(text) => text.clone(),
            RoutineBody::Atomic(statements) => statements.join(";"),
        };
        let folded = text.to_ascii_lowercase();
        let words = folded.split(|c: char| !c.is_alphanumeric() && c != '_');
        let names = BTreeSet::from_iter(words.chain(text.split('"')));
        if !old.includes(Correction::SubstrPositions)
            && names.contains("substr")
            && text.split(['\'', '$']).any(|piece| piece.trim().parse::<i32>().is_ok())
        {
            return Some(Correction::SubstrPositions);
        }
        let maps_case = || ["lower", "upper", "casefold"].iter().any(|name| names.contains(name));
        if names.contains("collate") || (has_icu_provider && maps_case()) {
            return Some(Correction::Collations);
        }
        // An SQL-standard body may know them by former names.
        let called = routine.uses.iter().filter_map(|used| catalog.routine(used.object));
        pending.extend(called.filter(|other| seen.insert(other.id)).cloned());
        for schema in catalog.schemas() {
            let named = names.iter().flat_map(|name| catalog.routines_in(schema.id, name));
            pending.extend(named.filter(|other| seen.insert(other.id)).cloned());
        }
    }
    None
}
