//! Records the accesses of a sampled transaction for the placement advisor.
//!
//! Each recorded access lists the key columns whose values it specifies, regardless of the table's current
//! distribution. Recording never fails a statement and calls no routine: a value that cannot be computed counts as
//! unknown.

use super::Frame;
use crate::catalog::{IndexPlacement, Table};
use crate::exec::context::StatementContext;
use crate::key;
use crate::logical::conditions::KeyValues;
use crate::logical::expression::{Expr, Scope};
use crate::physical::access::{Access, Path};
use crate::physical::index_path::IndexPath;
use crate::statistics::traces::{AccessKind, IndexRead, KeySlots, Tracer};
use crate::storage::Isolation;
use crate::value::Value;

/// Only this many keys of a longer list are recorded.
const KEYS_MAX: usize = 32;

/// A column's position in its table, and the slots of the values that a read looks up in it.
type BoundColumn = (usize, Vec<u16>);
type Read = (AccessKind, Vec<BoundColumn>, Option<IndexRead>);

fn tracer<'a>(table: &Table, context: &'a StatementContext) -> Option<&'a Tracer> {
    Some(&context.session_state.coordination.registry_entry.tracer)
        .filter(|tracer| tracer.is_on() && !table.is_temporary())
}

fn slot_of(value: &Value) -> Option<u16> {
    key::slot([value]).ok()
}

fn key_slots(table: &Table, slot_at: impl Fn(usize) -> Option<u16>) -> KeySlots {
    std::array::from_fn(|part| slot_at(*table.key_columns().get(part)?))
}

fn slots_of(values: &KeyValues, scope: &Scope<'_>) -> Vec<u16> {
    let expressions = match values {
        KeyValues::One(value) | KeyValues::Array(value) => std::slice::from_ref(value),
        KeyValues::List(values) => values,
    };
    let mut calls_routine = false;
    expressions.iter().for_each(|value| value.walk(&mut |part| calls_routine |= matches!(part, Expr::Call(..))));
    let values = if calls_routine { Vec::new() } else { values.eval(scope).ok().flatten().unwrap_or_default() };
    values.iter().take(KEYS_MAX).filter_map(slot_of).collect()
}

fn index_read(access: &Access, path: &IndexPath, scope: &Scope<'_>) -> Read {
    let (table, index) = (&access.table, &path.bound.index);
    let is_whole = path.equal.len() == index.keys.len() && path.equal.iter().all(Option::is_some);
    let parts = index.keys.iter().zip(&path.equal);
    let bound = parts.filter_map(|(part, values)| Some((table.position(part.column()?), values.as_ref()?)));
    let is_lookup = match index.placement {
        Some(IndexPlacement::Hash(parts)) => path.equal.iter().take_while(|it| it.is_some()).count() >= parts,
        Some(IndexPlacement::Home(_)) => true,
        None => is_whole && (index.unique || index.global),
    };
    let kind = if is_lookup { AccessKind::EntryLookup } else { AccessKind::Read };
    let leading = path.equal.first().and_then(|values| slots_of(values.as_ref()?, scope).first().copied());
    let entries = IndexRead { id: index.id, leading, is_covering: path.covering, is_limited: access.limited };
    (kind, bound.map(|(position, values)| (position, slots_of(values, scope))).collect(), Some(entries))
}

/// Records the start of a read.
pub(super) fn trace_read(access: &Access, frame: &Frame<'_>) {
    let table = &*access.table;
    let Some(tracer) = tracer(table, &frame.context).filter(|_| access.as_of.is_none()) else { return };
    let (scope, columns) = (frame.scope(), table.key_columns().iter().copied());
    let reads = match &access.path {
        path if path.is_full_scan() && !access.limited => vec![(AccessKind::Scan, Vec::new(), None)],
        Path::Keys(values) => {
            vec![(AccessKind::Read, columns.zip(values.iter().map(|values| slots_of(values, &scope))).collect(), None)]
        }
        Path::Range(range) => {
            let slots = range.prefix.iter().map(|value| slots_of(&KeyValues::One(value.clone()), &scope));
            vec![(AccessKind::Read, columns.zip(slots).collect(), None)]
        }
        path => path.index_paths().iter().map(|path| index_read(access, path, &scope)).collect(),
    };
    let is_validated = frame.context.settings.isolation() == Isolation::Serializable
        || (access.lock.is_some() && matches!(access.path, Path::Keys(_)));
    for (kind, bound, index) in reads {
        for number in 0..bound.iter().map(|(_, slots)| slots.len()).fold(1, usize::max) {
            let slot_at = |position| {
                let (_, slots) = bound.iter().find(|(column, _)| *column == position)?;
                slots.get(number.checked_rem(slots.len())?).copied()
            };
            tracer.record(table.id, kind, is_validated, key_slots(table, slot_at), index);
        }
    }
}

/// Records the change of a whole row, and the checks of the foreign keys that it sets.
pub(crate) fn trace_change(table: &Table, old: Option<&[Value]>, new: Option<&[Value]>, context: &StatementContext) {
    let Some((tracer, row)) = tracer(table, context).zip(new.or(old)) else { return };
    let kind = if old.is_some() && new.is_some() { AccessKind::Update } else { AccessKind::InsertOrDelete };
    tracer.record(table.id, kind, false, key_slots(table, |position| slot_of(&row[position])), None);
    for key in table.foreign_keys.iter().filter(|_| new.is_some()) {
        let values = table.column_values(&key.columns, row);
        let is_checked = !values.iter().any(Value::is_null)
            && old.is_none_or(|old| table.column_values(&key.columns, old) != values);
        let Some(parent) = context.catalog.table_by_id(key.parent).filter(|_| is_checked) else { continue };
        let slot_at = |position: usize| {
            slot_of(&values[key.referenced.iter().position(|id| *id == parent.columns[position].id)?])
        };
        tracer.record(parent.id, AccessKind::EntryLookup, true, key_slots(parent, slot_at), None);
    }
}
