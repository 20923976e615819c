//! Estimates the share of a table that an index path reads.

use bytes::Bytes;

use super::selectivity::{Distribution, EQUAL, Estimator, default_range};
use crate::bind::row_security::hides_rows;
use crate::catalog::Table;
use crate::context::EvalContext;
use crate::key::{self, STORAGE_ID_LENGTH};
use crate::logical::conditions::KeyValues;
use crate::logical::expression::{Expr, Scope};
use crate::logical::inverted::search::SearchCondition;
use crate::physical::index_path::{IndexPath, LIST_LENGTH_MAX};

/// The fraction of the rows that a partial index is guessed to hold.
const PARTIAL: f64 = 0.2;
/// The fraction of the rows that a search for terms is guessed to find. Terms have no statistics.
const TERM_SEARCH: f64 = EQUAL;

impl IndexPath {
    /// The fraction of the table's `rows` that it is expected to find. The columns of `estimator` are the table's.
    pub(crate) fn selectivity(&self, table: &Table, rows: f64, estimator: &Estimator<'_>) -> f64 {
        let index = &self.bound.index;
        if self.is_unique() {
            return (self.span_count() / rows).min(1.0);
        }
        let partial = if index.predicate.is_some() { PARTIAL } else { 1.0 };
        let share_of = |search: &SearchCondition| match search.is_equality() {
            true => estimator.all(std::slice::from_ref(&search.condition)),
            false => TERM_SEARCH,
        };
        if let Some(rarest) = self.search.iter().map(share_of).reduce(f64::min) {
            return rarest * partial;
        }
        let is_range = self.lower.is_some() || self.upper.is_some() || self.pattern.is_some();
        let column = |key: &Expr| match key {
            Expr::Column(position) => Some((estimator.column)(*position)).filter(|it| it.statistics().is_some()),
            _ => None,
        };
        let used = &self.bound.keys[..self.equal.len() + usize::from(is_range)];
        let like = self.pattern.is_some();
        let guessed_range = default_range(like || self.lower.is_some(), like || self.upper.is_some());
        if let Some(columns) = used.iter().map(column).collect::<Option<Vec<Distribution>>>() {
            let equal = self.equal.iter().zip(&columns).map(|(values, column)| {
                values.as_ref().map_or(column.null_fraction(), |values| estimator.key(column, values).min(1.0))
            });
            let [lower, upper] = [&self.lower, &self.upper].map(|bound| bound.as_ref().map(|(value, _)| value));
            let range = columns.get(self.equal.len()).filter(|_| !like).map(|next| estimator.range(next, lower, upper));
            return equal.product::<f64>() * range.unwrap_or(guessed_range) * partial;
        }
        let distinct = index.statistics.as_ref().and_then(|known| known.distinct.get(self.equal.len().checked_sub(1)?));
        let equal = match distinct {
            Some(distinct) => self.span_count() / *distinct as f64,
            None => self.span_count().min(LIST_LENGTH_MAX) * EQUAL.powi(self.equal.len() as i32),
        };
        let guessed = equal.min(1.0) * guessed_range;
        partial
            * match self.quantiles_within(table, estimator.context) {
                Some((within @ 2.., all)) => within as f64 / all as f64,
                Some((_, all)) => guessed.min(1.0 / all as f64),
                None => guessed,
            }
    }

    /// How many of the statistics' quantiles it finds, of how many; `None` without any, or while its values are not
    /// known.
    pub(crate) fn quantiles_within(&self, table: &Table, context: &dyn EvalContext) -> Option<(usize, usize)> {
        let quantiles = &self.bound.index.statistics.as_ref().filter(|_| !hides_rows(context, table))?.quantiles;
        let bounds = self
            .lower
            .iter()
            .chain(&self.upper)
            .map(|(value, _)| value)
            .chain(self.pattern.iter().map(|(value, _)| value));
        let mut values = self.equal.iter().flatten().flat_map(KeyValues::expressions).chain(bounds);
        let known = !self.is_row_comparison && self.skipped == 0 && !values.any(Expr::needs_execution);
        let (spans, _) = known.then(|| self.spans(table, &Scope::of(context)))?.ok()?;
        let prefix: [u8; STORAGE_ID_LENGTH] = key::storage_prefix(self.bound.index.storage_id);
        let keys = quantiles.iter().map(|quantile| Bytes::from([&prefix, &quantile[..]].concat()));
        Some((keys.filter(|key| spans.iter().any(|span| span.range.contains(key))).count(), quantiles.len()))
    }
}
