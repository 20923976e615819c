//! The way to rows through an index: which conditions bound its entries, which order it gives, and how many it is expected to find.
//!
//! It finds all rows for which the conditions hold and perhaps more, so they stay in the filter.

use std::ops::Range;

use bytes::Bytes;

use super::access::{KeyValues, bound, equal_to, is_fixed, one_of};
use super::expression::{Expr, Scope, Special};
use super::implication::implies;
use super::select::{SortKey, same};
use super::target::BoundIndex;
use crate::catalog::{IndexKey, Table};
use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::BinaryOp;
use crate::key::{self, STORAGE_ID_LENGTH};
use crate::storage::Placement;
use crate::types::Type;
use crate::value::{Row, Value};

/// Most ranges that lists of values may multiply to; beyond it the parts before them bound the entries alone.
const SPANS_MAX: usize = 100_000;

/// Shares of the rows that conditions are guessed to leave, without statistics.
pub(super) const EQUAL: f64 = 0.005;
const ONE_BOUND: f64 = 0.2;
const PARTIAL: f64 = 0.2;
/// Elements that an array is guessed to have.
const ELEMENTS: f64 = 3.0;

pub(super) fn share_within(lower: bool, upper: bool) -> f64 {
    match (lower, upper) {
        (true, true) => 2.0 * EQUAL,
        (false, false) => 1.0,
        _ => ONE_BOUND,
    }
}

/// A way through an index.
#[derive(Clone, Debug)]
pub struct IndexPath {
    pub bound: BoundIndex,
    /// Values of the first parts; `None` for IS NULL.
    pub(super) equal: Vec<Option<KeyValues>>,
    /// For the next part, each with whether it is inclusive.
    pub(super) lower: Option<(Expr, bool)>,
    pub(super) upper: Option<(Expr, bool)>,
    /// For the next part: LIKE's pattern and escape.
    pub(super) pattern: Option<(Expr, Option<char>)>,
    /// The next part is not NULL.
    not_null: bool,
    /// The entries have all columns that are wanted.
    pub covering: bool,
    /// See [`crate::storage::Scan::short`].
    pub short: bool,
}

/// Entries that follow one another.
pub struct Span {
    pub placement: Placement,
    pub range: Range<Bytes>,
    /// It is the one entry at the range's start.
    pub single: bool,
}

impl Span {
    /// Each once.
    pub fn put_in_order(spans: &mut Vec<Span>) {
        spans.sort_unstable_by(|a, b| a.range.start.cmp(&b.range.start));
        spans.dedup_by(|a, b| a.range == b.range);
    }

    /// Of the entries whose first parts have these values.
    pub fn of(table: &Table, index: &crate::catalog::Index, values: &[Value]) -> Result<Span, Error> {
        let range = key::prefix_range(index.prefix(values)?.into());
        Ok(Span { placement: Placement::of_entries(table, index, values)?, range, single: index.is_exclusive(values) })
    }
}

/// What `condition` says that `key` is equal to.
fn value_in(condition: &Expr, key: &Expr, ty: &Type) -> Option<Option<KeyValues>> {
    let value = match condition {
        Expr::IsNull { operand, negated: false } if same(operand, key) => return Some(None),
        Expr::Not(operand) if same(operand, key) => Expr::boolean(false),
        _ if same(condition, key) => Expr::boolean(true),
        _ => equal_to(condition, key, ty)?,
    };
    Some(Some(KeyValues::One(value)))
}

fn pattern_in(condition: &Expr, key: &Expr) -> Option<(Expr, Option<char>)> {
    let (text, pattern, escape) = match condition {
        Expr::Binary(binary) if binary.0.op == BinaryOp::Like => (&binary.1, &binary.2, Some('\\')),
        Expr::Special(Special::Like { operands, escape, insensitive: false, negated: false }) => {
            (&operands.0, &operands.1, *escape)
        }
        _ => return None,
    };
    let is_open = matches!(pattern, Expr::Constant(Value::Text(text)) if text.starts_with(['%', '_']));
    (same(text, key) && is_fixed(pattern) && !is_open).then(|| (pattern.clone(), escape))
}

/// With what all texts begin that match a pattern.
fn fixed_beginning(pattern: &str, escape: Option<char>) -> String {
    let mut characters = pattern.chars();
    let next = || match characters.next()? {
        character if Some(character) == escape => characters.next(),
        '%' | '_' => None,
        character => Some(character),
    };
    std::iter::from_fn(next).collect()
}

impl IndexPath {
    /// For conditions over whole rows; `None` if the index may lack rows that are wanted.
    pub(super) fn new(bound_index: BoundIndex, conditions: &[Expr]) -> Option<IndexPath> {
        if !implies(conditions, &bound_index.predicate) {
            return None;
        }
        let (mut equal, mut lower, mut upper, mut pattern, mut not_null) = (Vec::new(), None, None, None, false);
        for (key, IndexKey { ty, .. }) in bound_index.keys.iter().zip(&bound_index.index.keys) {
            let one = conditions.iter().find_map(|condition| value_in(condition, key, ty));
            if let Some(values) =
                one.or_else(|| conditions.iter().find_map(|condition| one_of(condition, key, ty)).map(Some))
            {
                equal.push(values);
                continue;
            }
            for condition in conditions {
                match bound(condition, key, ty) {
                    Some((op @ (BinaryOp::Greater | BinaryOp::GreaterEqual), value)) => {
                        lower = Some((value, op == BinaryOp::GreaterEqual))
                    }
                    Some((op @ (BinaryOp::Less | BinaryOp::LessEqual), value)) => {
                        upper = Some((value, op == BinaryOp::LessEqual))
                    }
                    _ if matches!(ty, Type::Text | Type::Varchar(_)) => {
                        pattern = pattern.or_else(|| pattern_in(condition, key))
                    }
                    _ => {}
                }
            }
            let is_there = Expr::IsNull { operand: Box::new(key.clone()), negated: true };
            not_null = pattern.is_some() || implies(conditions, &Some(is_there));
            break;
        }
        Some(IndexPath { bound: bound_index, equal, lower, upper, pattern, not_null, covering: false, short: false })
    }

    pub(super) fn has_list(&self) -> bool {
        self.equal.iter().any(|values| matches!(values, Some(KeyValues::List(_) | KeyValues::Array(_))))
    }

    /// Whether the entries tell these columns, by their positions, exactly as the rows have them.
    pub(super) fn covers(&self, table: &Table, columns: &[usize]) -> bool {
        let index = &self.bound.index;
        columns.iter().all(|position| {
            let column = &table.columns[*position];
            let in_key = index.part_of(column.id).is_some() || table.key_columns().contains(position);
            index.include.contains(&column.id) || (in_key && key::is_exact(&column.ty))
        })
    }

    /// Whether it has to be read backwards to give an order over whole rows; `None` if it cannot give it.
    pub(super) fn direction(&self, table: &Table, order: &[(Expr, SortKey)]) -> Option<bool> {
        let keys = &self.bound.keys;
        let is_one = |part: &usize| matches!(self.equal.get(*part), Some(None | Some(KeyValues::One(_))));
        let mut parts = (0..keys.len()).filter(|part| !is_one(part));
        let mut backwards = None;
        for (expr, sort) in order {
            if (0..keys.len()).any(|part| is_one(&part) && same(expr, &keys[part])) {
                continue;
            }
            let at = parts.next().filter(|part| same(expr, &keys[*part]))?;
            let part = &self.bound.index.keys[at];
            let turned = *backwards.get_or_insert(sort.descending != part.descending);
            let without_nulls = at < self.equal.len() + usize::from(self.not_null)
                || part.column().is_some_and(|id| table.column_by_id(id).not_null);
            if turned != (sort.descending != part.descending)
                || !(without_nulls || turned == (sort.nulls_first != part.nulls_first))
            {
                return None;
            }
        }
        backwards
    }

    /// The share of the table's rows that it is expected to find.
    pub(super) fn share(&self, table: &Table, context: &dyn EvalContext) -> f64 {
        let index = &self.bound.index;
        let count = |values: &Option<KeyValues>| match values {
            Some(KeyValues::List(list)) => list.len() as f64,
            Some(KeyValues::Array(_)) => ELEMENTS,
            _ => 1.0,
        };
        let combinations: f64 = self.equal.iter().map(count).product();
        if index.unique && self.equal.iter().flatten().count() == index.keys.len() {
            return 0.0;
        }
        let distinct = index.statistics.as_ref().and_then(|known| known.distinct.get(self.equal.len().checked_sub(1)?));
        let equal = match distinct {
            Some(distinct) => combinations / *distinct as f64,
            // Who names many values does so because there are many more.
            None => combinations.min(ELEMENTS) * EQUAL.powi(self.equal.len() as i32),
        };
        let like = self.pattern.is_some();
        let guessed = equal.min(1.0) * share_within(like || self.lower.is_some(), like || self.upper.is_some());
        let share = match self.quantiles_within(table, context) {
            Some((within @ 2.., all)) => within as f64 / all as f64,
            Some((_, all)) => guessed.min(1.0 / all as f64),
            None => guessed,
        };
        if index.predicate.is_some() { share * PARTIAL } else { share }
    }

    /// How many of the statistics' quantiles it finds, of how many; `None` without any, or while its values are not known.
    fn quantiles_within(&self, table: &Table, context: &dyn EvalContext) -> Option<(usize, usize)> {
        let quantiles = &self.bound.index.statistics.as_ref()?.quantiles;
        let bounds = self
            .lower
            .iter()
            .chain(&self.upper)
            .map(|(value, _)| value)
            .chain(self.pattern.iter().map(|(value, _)| value));
        let mut known = true;
        for value in self.equal.iter().flatten().flat_map(KeyValues::expressions).chain(bounds) {
            value.walk(&mut |part| known &= !matches!(part, Expr::Parameter(_) | Expr::Slot(_)));
        }
        let spans = known.then(|| self.spans(table, &Scope::of(context)))?.ok()?;
        let prefix: [u8; STORAGE_ID_LENGTH] = key::storage_prefix(self.bound.index.storage_id);
        let keys = quantiles.iter().map(|quantile| Bytes::from([&prefix, &quantile[..]].concat()));
        Some((keys.filter(|key| spans.iter().any(|span| span.range.contains(key))).count(), quantiles.len()))
    }

    /// What is to be read, in the order of the index.
    pub fn spans(&self, table: &Table, scope: &Scope<'_>) -> Result<Vec<Span>, Error> {
        let index = &self.bound.index;
        let mut beginnings = vec![Row::new()];
        for part in &self.equal {
            let values = part.as_ref().map_or(Ok(vec![Value::Null]), |values| values.eval(scope))?;
            if beginnings.len().saturating_mul(values.len()) > SPANS_MAX {
                break;
            }
            let longer = |before: &Row, value: &Value| before.iter().chain([value]).cloned().collect();
            beginnings =
                beginnings.iter().flat_map(|before| values.iter().map(move |value| longer(before, value))).collect();
        }
        let mut spans = Vec::with_capacity(beginnings.len());
        for values in beginnings {
            let mut span = Span::of(table, index, &values)?;
            if self.not_null && values.len() == self.equal.len() {
                span.range = self.bounded(&span.range.start, &index.keys[values.len()], scope)?;
            }
            spans.extend((!span.range.is_empty()).then_some(span));
        }
        Span::put_in_order(&mut spans);
        Ok(spans)
    }

    /// The keys with `prefix` whose next `part` is within the bounds.
    fn bounded(&self, prefix: &[u8], part: &IndexKey, scope: &Scope<'_>) -> Result<Range<Bytes>, Error> {
        let with = |value: &Value| {
            let mut key = prefix.to_vec();
            part.encode(value, &mut key).map(|()| Bytes::from(key))
        };
        // All but NULL, at whichever end that is.
        let [mut start, mut end] = [0x01, 0xFF].map(|byte| Bytes::from([prefix, &[byte]].concat()));
        for (bound, begins) in [(&self.lower, !part.descending), (&self.upper, part.descending)] {
            let Some((value, inclusive)) = bound else { continue };
            let value = value.value(scope, &[])?;
            if value.is_null() {
                return Ok(Range::default());
            }
            let equal = key::prefix_range(with(&value)?);
            *(if begins { &mut start } else { &mut end }) = if *inclusive == begins { equal.start } else { equal.end };
        }
        if let Some((pattern, escape)) = &self.pattern {
            let pattern = pattern.value(scope, &[])?;
            let Some(pattern) = pattern.as_str() else { return Ok(Range::default()) };
            let whole = with(&fixed_beginning(pattern, *escape).into())?;
            // Without the two bytes that end a text.
            let like = key::prefix_range(whole.slice(..whole.len() - 2));
            (start, end) = (start.max(like.start), end.min(like.end));
        }
        Ok(start..end)
    }
}
