//! Chooses the access path by the primary key. Conditions that the path enforces are taken out of the filter.

use crate::bind::expressions::system_columns::{CURRENT_KEY, KEY_OF_CTID};
use crate::catalog::{Distribution, Table};
use crate::functions::BinaryOp;
use crate::logical::conditions::{KeyValues, equal_to, is_row_independent, key_bound, one_of};
use crate::logical::expression::Expr;
use crate::physical::access::{Path, RangePath};
use crate::types::Type;

/// The access path by the primary key. The conditions that it enforces are removed from `filter`.
/// `columns` are those that the rows hold.
pub(crate) fn choose_path(table: &Table, columns: &[usize], filter: &mut Vec<Expr>) -> Path {
    let key = table.key_columns();
    if key.is_empty() {
        let row_id = filter.iter().find_map(|condition| row_id_in(condition, columns.len()));
        return row_id.map_or(Path::Range(RangePath::default()), |id| Path::Keys(vec![id]));
    }
    let ordinal = |column: usize| columns.iter().position(|used| *used == column).map(Expr::Column);
    let mut taken = vec![false; filter.len()];

    // Every key column by values: single rows.
    let values: Vec<Option<(usize, KeyValues)>> = key
        .iter()
        .map(|column| {
            let (ordinal, ty) = (ordinal(*column)?, &table.columns[*column].ty);
            let single = filter
                .iter()
                .enumerate()
                .find_map(|(n, part)| Some((n, KeyValues::One(equal_to(part, &ordinal, ty)?))));
            single.or_else(|| filter.iter().enumerate().find_map(|(n, part)| Some((n, one_of(part, &ordinal, ty)?))))
        })
        .collect();
    if values.iter().all(Option::is_some) {
        let mut by_key = Vec::with_capacity(values.len());
        for (n, value) in values.into_iter().flatten() {
            taken[n] = true;
            by_key.push(value);
        }
        remove_enforced(filter, &taken);
        return Path::Keys(by_key);
    }

    let mut range = RangePath::default();
    let mut next = None;
    for (column, value) in key.iter().zip(values) {
        match value {
            Some((n, KeyValues::One(value))) => {
                taken[n] = true;
                range.prefix.push(value);
            }
            _ => {
                next = Some(*column);
                break;
            }
        }
    }
    if let Some(column) = next
        && let Some(ordinal) = ordinal(column)
    {
        let ty = &table.columns[column].ty;
        for (n, part) in filter.iter().enumerate() {
            match key_bound(part, &ordinal, ty) {
                Some((BinaryOp::Greater, value)) if range.lower.is_none() => range.lower = Some((value, false)),
                Some((BinaryOp::GreaterEqual, value)) if range.lower.is_none() => range.lower = Some((value, true)),
                Some((BinaryOp::Less, value)) if range.upper.is_none() => range.upper = Some((value, false)),
                Some((BinaryOp::LessEqual, value)) if range.upper.is_none() => range.upper = Some((value, true)),
                _ => continue,
            }
            taken[n] = true;
        }
    }
    if let Distribution::Hash(hash) = &table.distribution {
        let value_of = |column: &usize| {
            let (ordinal, ty) = (ordinal(*column)?, &table.columns[*column].ty);
            filter.iter().find_map(|part| equal_to(part, &ordinal, ty))
        };
        range.slot = hash.iter().map(value_of).collect();
    }
    remove_enforced(filter, &taken);
    Path::Range(range)
}

/// The value that ends with the id of the only row for which `condition` can hold: that of a cursor or of a `ctid`.
/// The rows have their key at `key_ordinal`.
fn row_id_in(condition: &Expr, key_ordinal: usize) -> Option<KeyValues> {
    let Expr::Binary(binary) = condition else { return None };
    let (operator, key, value) = &**binary;
    let is_lookup =
        matches!(value, Expr::Function(function, _) if [CURRENT_KEY, KEY_OF_CTID].contains(&&*function.name));
    let is_equality = operator.op == BinaryOp::Equal && operator.right == Type::Bytea;
    (is_lookup && is_equality && key.columns() == [key_ordinal] && is_row_independent(value))
        .then(|| KeyValues::One(value.clone()))
}

fn remove_enforced(filter: &mut Vec<Expr>, taken: &[bool]) {
    let mut taken = taken.iter();
    filter.retain(|_| !taken.next().copied().unwrap_or(false));
}
