//! Moves the calls and subqueries of views and derived tables above a LIMIT, so that they run only for its rows.
//!
//! A value moves past sorts, filters and joins that do not read it. It never leaves the nullable side of an outer join,
//! and nothing moves past a volatile value.

use super::rel::{Columns, Id, Rel, ids};
use super::rewrite::{replace, take};
use super::{Optimizer, grow_stack};
use crate::logical::expression::Expr;
use crate::physical::operator::JoinType;

/// The values of one [`Rel::Map`].
type Values = Vec<(Id, Expr)>;

impl Optimizer<'_, '_> {
    /// Takes the costly values out of `rel` that the `needed` columns do not depend on, and the values that read them.
    /// Each list may read those before it.
    pub(super) fn take_late_values(&self, rel: &mut Rel, mut needed: Columns) -> Vec<Values> {
        grow_stack(|| match rel {
            Rel::Sort { input, keys } => {
                needed.extend(keys.iter().map(|key| key.column));
                self.take_late_values(input, needed)
            }
            Rel::Filter { input, conditions } => {
                needed.extend(self.uses(&*conditions));
                let late = self.take_late_values(input, needed);
                if !late.is_empty() {
                    *rel = self.filter(take(input), std::mem::take(conditions));
                }
                late
            }
            Rel::Join { left, right, join_type, on } if *join_type != JoinType::Full => {
                needed.extend(self.uses(&*on).into_iter().chain(self.free_columns(right)));
                let mut late = self.take_late_values(left, needed.clone());
                if *join_type == JoinType::Inner {
                    late.extend(self.take_late_values(right, needed));
                }
                late
            }
            Rel::Map { input, values } if !values.iter().any(|(_, value)| self.must_run(value)) => {
                let early = values.iter().filter(|(id, _)| needed.contains(id)).map(|(_, value)| value);
                let mut late = self.take_late_values(input, &needed | &self.uses(early));
                let moved: Columns = late.iter().flat_map(|values| ids(values)).collect();
                let is_late = |(id, value): &(Id, Expr)| {
                    !needed.contains(id) && (self.has_subquery(value) || !self.uses([value]).is_disjoint(&moved))
                };
                let (own, early): (Values, Values) = std::mem::take(values).into_iter().partition(is_late);
                late.extend((!own.is_empty()).then_some(own));
                replace(input, |input| input.map(early));
                *rel = take(input);
                late
            }
            _ => Vec::new(),
        })
    }
}
