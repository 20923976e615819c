//! The access path through an index: the conditions that bound its entries, and the order that it gives.
//!
//! The path finds all rows that satisfy the conditions and possibly more, so the conditions stay in the filter.

mod pattern;
mod skip_scan;

use std::ops::Range;

use bytes::Bytes;

use self::pattern::{PatternKind, interval_in, pattern_in};
pub use self::skip_scan::SkipScan;
use super::estimate::value_count;
use crate::catalog::{IndexKey, Table};
use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::BinaryOp;
use crate::key;
use crate::logical::conditions::{
    KeyValues, conjuncts, equal_to, is_key_operand, one_of, ordered_bound, ordered_operand, same,
};
use crate::logical::expression::{Expr, Scope};
use crate::logical::implication::implies;
use crate::logical::inverted::search::{SearchCondition, TermQuery};
use crate::logical::query::SortKey;
use crate::logical::spilled_list::SpilledList;
use crate::logical::target::BoundIndex;
use crate::storage::Placement;
use crate::types::Type;
use crate::value::{Row, Value};

/// Most ranges that lists of values may multiply to; beyond it the parts before them bound the entries alone.
const SPANS_MAX: usize = 100_000;

/// Without statistics, a longer list of values is not expected to match more rows: the table is probably larger.
pub(crate) const LIST_LENGTH_MAX: f64 = 3.0;

/// An access path through an index.
#[derive(Clone, Debug)]
pub struct IndexPath {
    pub bound: BoundIndex,
    /// The number of leading parts whose values a [`SkipScan`] finds. Such a path has only a `pattern`.
    pub skipped: usize,
    /// Values of the first parts; `None` for IS NULL.
    pub equal: Vec<Option<KeyValues>>,
    /// For the next part, each with whether it is inclusive.
    pub(crate) lower: Option<(Expr, bool)>,
    pub(crate) upper: Option<(Expr, bool)>,
    /// From a row comparison: inclusive bounds for the parts after the next one, which extend `lower` and `upper`.
    pub(crate) lower_rest: Vec<Expr>,
    pub(crate) upper_rest: Vec<Expr>,
    /// Its bounds come from a row comparison.
    pub is_row_comparison: bool,
    /// For the next part: a pattern whose matches are adjacent.
    pub(crate) pattern: Option<(Expr, PatternKind)>,
    /// The next part is not NULL.
    not_null: bool,
    /// The conditions that an inverted index is searched by. Such a path has no other bounds.
    pub(crate) search: Vec<SearchCondition>,
    /// The entries have all required columns.
    pub covering: bool,
    /// See [`crate::storage::Scan::short`].
    pub short: bool,
}

/// Entries that follow one another.
pub struct Span {
    pub placement: Placement,
    pub range: Range<Bytes>,
    /// Whether the span is only the entry at the range's start.
    pub single: bool,
}

impl Span {
    /// Each once.
    pub fn sort_and_dedup(spans: &mut Vec<Span>) {
        spans.sort_unstable_by(|a, b| a.range.start.cmp(&b.range.start));
        spans.dedup_by(|a, b| a.range == b.range);
    }

    /// Of the entries whose first parts have these values.
    pub fn of(table: &Table, index: &crate::catalog::Index, values: &[Value]) -> Result<Span, Error> {
        let range = key::prefix_range(index.prefix(values)?.into());
        Ok(Span { placement: Placement::of_entries(table, index, values)?, range, single: index.is_exclusive(values) })
    }
}

/// The values that `condition` equates with `key`.
fn value_in(condition: &Expr, key: &Expr, ty: &Type) -> Option<Option<KeyValues>> {
    let value = match condition {
        Expr::IsNull { operand, negated: false } if same(operand, key) => return Some(None),
        Expr::Not(operand) if same(operand, key) => Expr::boolean(false),
        _ if same(condition, key) => Expr::boolean(true),
        _ => equal_to(condition, key, ty)?,
    };
    Some(Some(KeyValues::One(value)))
}

/// The values that bound `parts` from below (`true`) or above, if `condition` is a row comparison over them:
/// `a > x OR (a = x AND b > y)`.
fn row_bound(condition: &Expr, keys: &[Expr], parts: &[IndexKey]) -> Option<(bool, Vec<Expr>)> {
    let (key, part) = (keys.first()?, parts.first()?);
    let direction = |op| match op {
        BinaryOp::Greater | BinaryOp::GreaterEqual => Some(true),
        BinaryOp::Less | BinaryOp::LessEqual => Some(false),
        _ => None,
    };
    let Expr::Or(branches) = condition else {
        let (op, value) = ordered_bound(condition, key, &part.ty, &part.order)?;
        return Some((direction(op)?, vec![value]));
    };
    let [first, second] = &branches[..] else { return None };
    let (beyond, tie) = if let Expr::And(_) = first { (second, first) } else { (first, second) };
    let (op, value) = ordered_bound(beyond, key, &part.ty, &part.order)?;
    let (is_lower, tie) = (direction(op)?, conjuncts(Some(tie.clone())));
    tie.iter().find(|condition| equal_to(condition, key, &part.ty).is_some_and(|equal| same(&equal, &value)))?;
    let mut values = vec![value];
    if matches!(op, BinaryOp::Greater | BinaryOp::Less)
        && parts.get(1).is_some_and(|next| next.descending == part.descending)
    {
        let mut rest = tie.iter().filter_map(|condition| row_bound(condition, &keys[1..], &parts[1..]));
        values.extend(rest.find(|(direction, _)| *direction == is_lower).into_iter().flat_map(|(_, rest)| rest));
    }
    Some((is_lower, values))
}

impl IndexPath {
    /// For conditions over whole rows; `None` if the index may lack matching rows.
    pub(crate) fn new(bound_index: BoundIndex, conditions: &[Expr], context: &dyn EvalContext) -> Option<IndexPath> {
        if !implies(conditions, &bound_index.predicate) {
            return None;
        }
        let (mut search, is_inverted) = (Vec::new(), bound_index.index.is_inverted());
        if is_inverted {
            search = SearchCondition::find(&bound_index, conditions);
            search.retain(|condition| !condition.is_useless(&bound_index.index, &Scope::of(context)));
            // Rows without terms have no entries, so it cannot be read as a whole.
            search.first()?;
        }
        let (mut equal, mut lower, mut upper, mut pattern, mut not_null) = (Vec::new(), None, None, None, false);
        let (mut lower_rest, mut upper_rest, mut is_row_comparison) = (Vec::new(), Vec::new(), false);
        for (key, part @ IndexKey { ty, order, .. }) in
            bound_index.keys.iter().zip(&bound_index.index.keys).filter(|_| !is_inverted)
        {
            let one = conditions.iter().find_map(|condition| value_in(condition, key, ty));
            if let Some(values) =
                one.or_else(|| conditions.iter().find_map(|condition| one_of(condition, key, ty)).map(Some))
            {
                equal.push(values);
                continue;
            }
            let interval_part = bound_index.index.interval_part().filter(|at| *at >= equal.len());
            if interval_part == Some(equal.len()) {
                pattern = conditions.iter().find_map(|condition| interval_in(condition, key, ty));
                not_null = pattern.is_some();
                break;
            }
            for condition in conditions {
                match ordered_bound(condition, key, ty, order) {
                    Some((op @ (BinaryOp::Greater | BinaryOp::GreaterEqual), value)) => {
                        lower = Some((value, op == BinaryOp::GreaterEqual))
                    }
                    Some((op @ (BinaryOp::Less | BinaryOp::LessEqual), value)) => {
                        upper = Some((value, op == BinaryOp::LessEqual))
                    }
                    _ => pattern = pattern.or_else(|| pattern_in(condition, key, part)),
                }
            }
            let ordered = equal.len()..interval_part.unwrap_or(bound_index.keys.len());
            let (keys, parts) = (&bound_index.keys[ordered.clone()], &bound_index.index.keys[ordered]);
            for condition in conditions.iter().filter(|condition| matches!(condition, Expr::Or(_))) {
                let Some((is_lower, mut values)) = row_bound(condition, keys, parts) else { continue };
                let (bound, rest) =
                    if is_lower { (&mut lower, &mut lower_rest) } else { (&mut upper, &mut upper_rest) };
                (*bound, *rest, is_row_comparison) = (Some((values.remove(0), true)), values, true);
            }
            let is_there = Expr::IsNull { operand: Box::new(key.clone()), negated: true };
            not_null = lower.is_some() || upper.is_some() || pattern.is_some() || implies(conditions, &Some(is_there));
            break;
        }
        Some(IndexPath {
            equal,
            lower,
            upper,
            lower_rest,
            upper_rest,
            is_row_comparison,
            pattern,
            not_null,
            search,
            ..IndexPath::whole(bound_index)
        })
    }

    /// The path that reads all entries.
    fn whole(bound: BoundIndex) -> IndexPath {
        IndexPath {
            bound,
            skipped: 0,
            equal: Vec::new(),
            lower: None,
            upper: None,
            lower_rest: Vec::new(),
            upper_rest: Vec::new(),
            is_row_comparison: false,
            pattern: None,
            not_null: false,
            search: Vec::new(),
            covering: false,
            short: false,
        }
    }

    /// For an inverted index: the terms that the matching rows have.
    pub fn term_query(&self, scope: &Scope<'_>) -> Result<Option<TermQuery>, Error> {
        if self.search.is_empty() {
            return Ok(None);
        }
        let queries = self.search.iter().map(|condition| condition.query(&self.bound.index, scope));
        Ok(Some(TermQuery::all(queries.collect::<Result<_, _>>()?)))
    }

    /// For the primary key: whether the conditions are more selective than a single key range.
    pub(crate) fn needs_spans(&self) -> bool {
        let has_list = self.equal.iter().any(|values| matches!(values, Some(KeyValues::List(_) | KeyValues::Array(_))));
        has_list || self.pattern.is_some() || self.is_row_comparison
    }

    /// Whether it reads less than the whole index.
    pub(crate) fn is_bounded(&self) -> bool {
        let is_range = self.lower.is_some() || self.upper.is_some() || self.pattern.is_some();
        !self.equal.is_empty() || is_range || !self.search.is_empty()
    }

    /// Whether each of its spans holds at most one entry.
    pub(crate) fn is_unique(&self) -> bool {
        self.bound.index.unique && self.equal.iter().flatten().count() == self.bound.index.keys.len()
    }

    pub(crate) fn span_count(&self) -> f64 {
        self.equal.iter().flatten().map(value_count).product()
    }

    /// Whether the entries provide these columns, by their positions, exactly as the rows have them.
    pub(crate) fn covers(&self, table: &Table, columns: &[usize]) -> bool {
        let index = &self.bound.index;
        self.search.is_empty()
            && columns.iter().all(|position| {
                let column = &table.columns[*position];
                let in_key = index.key_position(column.id).is_some() || table.key_columns().contains(position);
                index.include.contains(&column.id) || (in_key && key::is_exact(&column.ty))
            })
    }

    /// The number of leading keys of `order`, which is over whole rows, that it can deliver, and whether it has to be
    /// read backwards for that.
    pub(crate) fn order(&self, table: &Table, order: &[(Expr, SortKey)]) -> (usize, bool) {
        if !self.search.is_empty() || self.skipped > 0 {
            return (0, false);
        }
        let keys = &self.bound.keys;
        let is_one = |part: &usize| matches!(self.equal.get(*part), Some(None | Some(KeyValues::One(_))));
        let mut parts = (0..keys.len()).filter(|part| !is_one(part));
        let mut backwards = None;
        let interval_part = self.bound.index.interval_part();
        let is_in_order = |expr: &Expr, part: usize| {
            let IndexKey { ty, order, .. } = &self.bound.index.keys[part];
            interval_part != Some(part)
                && ordered_operand(expr, order).is_some_and(|it| is_key_operand(it, &keys[part], ty))
        };
        let is_delivered = |(expr, sort): &&(Expr, SortKey)| {
            if (0..keys.len()).any(|part| is_one(&part) && (same(expr, &keys[part]) || is_in_order(expr, part))) {
                return true;
            }
            let Some(at) = parts.next().filter(|part| is_in_order(expr, *part)) else { return false };
            let part = &self.bound.index.keys[at];
            let is_turned = sort.descending != part.descending;
            let without_nulls = at < self.equal.len() + usize::from(self.not_null)
                || part.column().is_some_and(|id| table.column_by_id(id).not_null);
            (without_nulls || is_turned == (sort.nulls_first != part.nulls_first))
                && *backwards.get_or_insert(is_turned) == is_turned
        };
        let ordered = order.iter().take_while(is_delivered).count();
        backwards.map_or((0, false), |backwards| (ordered, backwards))
    }

    /// Whether a list of its values is on disk or too long, and so does not narrow its ranges.
    pub fn has_long_list(&self, scope: &Scope<'_>) -> bool {
        let is_long = |list: &Value| match list {
            Value::Array(array) => array.values().len() > SPANS_MAX,
            list => SpilledList::of(list).is_some(),
        };
        let mut lists = self.equal.iter().flatten().chain(self.search.iter().map(SearchCondition::values));
        lists.any(|values| match values {
            KeyValues::Array(array) => array.value(scope, &[]).is_ok_and(|list| is_long(&list)),
            values => values.expressions().len() > SPANS_MAX,
        })
    }

    /// The ranges to read, in the order of the index, and whether all lists narrow them. A list that is too long does
    /// not. A [`SkipScan`] has no ranges beforehand.
    pub fn spans(&self, table: &Table, scope: &Scope<'_>) -> Result<(Vec<Span>, bool), Error> {
        if self.skipped > 0 {
            return Ok((Vec::new(), false));
        }
        let (index, mut uses_all_lists) = (&self.bound.index, true);
        let mut beginnings = vec![Row::new()];
        for part in &self.equal {
            let values = part.as_ref().map_or(Ok(Some(vec![Value::Null])), |values| values.eval(scope))?;
            let Some(values) = values.filter(|it| beginnings.len().saturating_mul(it.len()) <= SPANS_MAX) else {
                uses_all_lists = false;
                break;
            };
            let longer = |before: &Row, value: &Value| before.iter().chain([value]).cloned().collect();
            beginnings =
                beginnings.iter().flat_map(|before| values.iter().map(move |value| longer(before, value))).collect();
        }
        let mut spans = Vec::with_capacity(beginnings.len());
        for values in beginnings {
            let mut span = Span::of(table, index, &values)?;
            if let Some((operand, PatternKind::Interval(operator))) = &self.pattern
                && values.len() == self.equal.len()
            {
                let operand = operand.value(scope, &[])?;
                if !operand.is_null() {
                    let ranges = index.interval_ranges(&values, *operator, &operand)?;
                    spans.extend(ranges.into_iter().map(|range| Span { range, ..span }));
                }
                continue;
            }
            if self.not_null && values.len() == self.equal.len() {
                span.range = self.bounded(&span.range.start, &index.keys[values.len()..], scope)?;
            }
            spans.extend((!span.range.is_empty()).then_some(span));
        }
        Span::sort_and_dedup(&mut spans);
        Ok((spans, uses_all_lists))
    }

    /// The keys with `prefix` whose next `parts` are within the bounds.
    fn bounded(&self, prefix: &[u8], parts: &[IndexKey], scope: &Scope<'_>) -> Result<Range<Bytes>, Error> {
        let part = &parts[0];
        let with = |value: &Value| {
            let mut key = prefix.to_vec();
            part.encode(value, &mut key).map(|()| Bytes::from(key))
        };
        // All but NULL, at whichever end that is.
        let [mut start, mut end] = [0x01, 0xFF].map(|byte| Bytes::from([prefix, &[byte]].concat()));
        let bounds =
            [(&self.lower, &self.lower_rest, !part.descending), (&self.upper, &self.upper_rest, part.descending)];
        for (bound, rest, begins) in bounds {
            let Some((value, inclusive)) = bound else { continue };
            let value = value.value(scope, &[])?;
            if value.is_null() {
                return Ok(Range::default());
            }
            let mut key = Vec::from(with(&value)?);
            for (value, part) in rest.iter().zip(&parts[1..]) {
                match &*value.value(scope, &[])? {
                    Value::Null => break,
                    value => part.encode(value, &mut key)?,
                }
            }
            let equal = key::prefix_range(key.into());
            *(if begins { &mut start } else { &mut end }) = if *inclusive == begins { equal.start } else { equal.end };
        }
        if let Some((pattern, kind)) = &self.pattern {
            let pattern = pattern.value(scope, &[])?;
            if pattern.is_null() {
                return Ok(Range::default());
            }
            if let Some(matches) = kind.range(&pattern, &part.ty, &with)? {
                (start, end) = (start.max(matches.start), end.min(matches.end));
            }
        }
        Ok(start..end)
    }
}
