//! Recognizes calls of routines whose results a correction may change. A body is bound only when it runs, so this
//! searches its text, and that of every routine that it may name.

use std::collections::BTreeSet;

use crate::catalog::{Catalog, Object, Routine};
use crate::corrections::{Correction, Semantics};
use crate::logical::expression::Expr;
use crate::logical::routine_call::Callee;
use crate::parse::ddl::RoutineBody;

/// Whether a value in the routine may get a collation from its type: from any domain or composite type, or from the row
/// type of a parameter.
fn has_collated_type(catalog: &Catalog, routine: &Routine) -> bool {
    let types = catalog.objects().filter(|object| matches!(object, Object::Type(_)));
    let rows = routine.parameters.iter().filter_map(|parameter| Some(parameter.ty.definition(catalog)?.object));
    types.chain(rows).filter_map(Object::shape).flat_map(|shape| &shape.columns).any(|it| it.collation.is_some())
}

/// A correction since `old` that may change the result of a routine that `expr` calls.
pub(crate) fn routine_correction(catalog: &Catalog, old: Semantics, expr: &Expr) -> Option<Correction> {
    if old.includes(Correction::AsciiCase) {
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
        if ["lower", "upper", "initcap", "casefold"].iter().any(|name| names.contains(name))
            && (names.contains("collate") || has_collated_type(catalog, &routine))
        {
            return Some(Correction::AsciiCase);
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
