//! Searches the ranges of an index without a condition on the parts before them, as in `EXCLUDE (room WITH =, during
//! WITH &&)` for all rooms. One seek finds each distinct value of those parts, and the ranges are searched under it.

use std::sync::Arc;

use super::pattern::{PatternKind, interval_in};
use super::{IndexPath, Span};
use crate::catalog::{RangeOperator, Table};
use crate::error::Error;
use crate::key;
use crate::logical::conditions::equal_to;
use crate::logical::expression::{Expr, Scope};
use crate::value::Value;

/// After this many seeks the estimate was wrong, and the rest of the index is read whole.
const SEEKS_MAX: usize = 1000;

impl IndexPath {
    /// The skip scan over the same index, if one can serve `conditions` and this path does not reach the ranges.
    pub(crate) fn skipping(&self, conditions: &[Expr]) -> Option<IndexPath> {
        let index = &self.bound.index;
        let skipped = index.interval_part().filter(|at| *at > self.equal.len())?;
        // The values of these parts are decoded from an entry, and encoded again.
        if !index.keys[..skipped].iter().all(|part| key::is_exact(&part.ty)) {
            return None;
        }
        let (key, ty) = (&self.bound.keys[skipped], &index.keys[skipped].ty);
        let pattern = conditions.iter().find_map(|condition| {
            let equal = || Some((equal_to(condition, key, ty)?, PatternKind::Interval(RangeOperator::ContainedBy)));
            interval_in(condition, key, ty).or_else(equal)
        })?;
        Some(IndexPath { skipped, pattern: Some(pattern), ..IndexPath::whole(self.bound.clone()) })
    }
}

/// A skip scan in progress.
pub struct SkipScan {
    path: Arc<IndexPath>,
    operator: RangeOperator,
    operand: Value,
    /// The entries after those of the last value that was found.
    pub rest: Span,
    seeks: usize,
}

impl SkipScan {
    /// `None` if `path` is no skip scan, or if it can find nothing.
    ///
    /// # Errors
    /// Errors from evaluating the operand.
    pub fn new(path: &Arc<IndexPath>, table: &Table, scope: &Scope<'_>) -> Result<Option<SkipScan>, Error> {
        let (1.., Some((operand, PatternKind::Interval(operator)))) = (path.skipped, &path.pattern) else {
            return Ok(None);
        };
        let (operand, rest) = (operand.eval(scope, &[])?, Span::of(table, &path.bound.index, &[])?);
        Ok((!operand.is_null()).then(|| SkipScan { path: path.clone(), operator: *operator, operand, rest, seeks: 0 }))
    }

    /// Moves past the value that the `first` key of [`SkipScan::rest`] has, and returns the spans to read for it.
    ///
    /// # Errors
    /// XX001 if the key cannot be decoded.
    pub fn advance(&mut self, table: &Table, first: &[u8]) -> Result<Vec<Span>, Error> {
        self.seeks += 1;
        if self.seeks > SEEKS_MAX {
            return Ok(vec![Span { range: std::mem::take(&mut self.rest.range), ..self.rest }]);
        }
        let index = &self.path.bound.index;
        let leading = &index.values(first)?[..self.path.skipped];
        let all = Span::of(table, index, leading)?;
        self.rest.range.start = all.range.end.clone();
        let ranges = index.interval_ranges(leading, self.operator, &self.operand)?;
        Ok(ranges.into_iter().map(|range| Span { range, ..all }).collect())
    }
}
