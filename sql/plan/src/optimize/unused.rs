//! Removes the operators and columns of a logical plan on which its result does not depend.
//!
//! Views and ORMs often join a table, or compute a value, that a query does not read. The pass works top-down, after
//! the rewrite rules. It removes nothing that is volatile.

use super::equal_values::has_one_form;
use super::rel::{Branch, Columns, Id, LogicalGrouping, Rel, ids};
use super::rewrite::take;
use super::{Optimizer, grow_stack};
use crate::logical::conditions::has_same_key_encoding;
use crate::logical::expression::Expr;
use crate::logical::relational::SetKind;
use crate::logical::target::BoundIndex;
use crate::parse::ddl::Timing;
use crate::physical::join_filter::column_of;
use crate::physical::operator::JoinType;

/// Whether the operators above depend on how often a row occurs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Duplicates {
    Count,
    Ignored,
}

impl Optimizer<'_, '_> {
    /// Removes from `branch` what its output does not depend on.
    pub(super) fn remove_unused(&self, branch: &mut Branch) {
        self.trim_branch(branch, Duplicates::Count);
    }

    fn trim_branch(&self, Branch { rel, output }: &mut Branch, duplicates: Duplicates) -> bool {
        self.trim(rel, output.iter().copied().collect(), duplicates)
    }

    /// Keeps only what the `used` columns depend on. Returns whether any operator was removed.
    fn trim(&self, rel: &mut Rel, mut used: Columns, duplicates: Duplicates) -> bool {
        let mut is_changed = false;
        while let Some(input) = self.without_operator(rel, &used, duplicates) {
            (*rel, is_changed) = (input, true);
        }
        let expressions = rel.expressions();
        // Duplicates would make a costly expression run more often.
        let is_cheap = || !expressions.iter().any(|it| self.has_subquery(it) || self.must_run(it));
        let passed = if duplicates == Duplicates::Ignored && is_cheap() { duplicates } else { Duplicates::Count };
        used.extend(self.uses(expressions));
        is_changed | grow_stack(|| self.trim_inputs(rel, used, passed))
    }

    fn trim_inputs(&self, rel: &mut Rel, mut used: Columns, duplicates: Duplicates) -> bool {
        let trim_whole = |branch: &mut Branch| self.trim_branch(branch, Duplicates::Count);
        match rel {
            Rel::Scan { .. } | Rel::Leaf { .. } | Rel::WorkTable { .. } => false,
            Rel::Filter { input, conditions } => {
                let is_changed = self.trim(input, used, duplicates);
                if is_changed {
                    // The operator that held them up may be gone.
                    *rel = self.filter(take(input), std::mem::take(conditions));
                }
                is_changed
            }
            Rel::Map { input, .. } => self.trim(input, used, duplicates),
            Rel::Group { input, grouping } => {
                self.trim(input, used, if grouping.is_distinct() { Duplicates::Ignored } else { Duplicates::Count })
            }
            Rel::ProjectSet { input, .. } | Rel::Window { input, .. } => self.trim(input, used, Duplicates::Count),
            Rel::Unique { input, on: columns } | Rel::Limit { input, ties: columns, .. } => {
                used.extend(columns.iter());
                self.trim(input, used, Duplicates::Count)
            }
            Rel::Sort { input, keys } => {
                used.extend(keys.iter().map(|key| key.column));
                self.trim(input, used, Duplicates::Count)
            }
            Rel::Join { left, right, .. } => {
                let is_changed = self.trim(right, used.clone(), Duplicates::Count);
                used.extend(self.free_columns(right));
                is_changed | self.trim(left, used, Duplicates::Count)
            }
            Rel::Set { kind: SetKind::Union, branches, columns, .. } => {
                let kept = Vec::from_iter((0..columns.len()).filter(|at| used.contains(&columns[*at])));
                let pick = |ids: &[Id]| Vec::from_iter(kept.iter().map(|at| ids[*at]));
                *columns = pick(columns);
                branches.iter_mut().fold(false, |is_changed, branch| {
                    branch.output = pick(&branch.output);
                    is_changed | self.trim_branch(branch, duplicates)
                })
            }
            Rel::Set { branches, .. } => branches.iter_mut().fold(false, |is_changed, it| is_changed | trim_whole(it)),
            Rel::Recursive { first, step, .. } => trim_whole(first) | trim_whole(step),
            Rel::With { ctes, input } => {
                let is_changed = self.trim(input, used, Duplicates::Count);
                ctes.iter_mut().fold(is_changed, |is_changed, cte| is_changed | trim_whole(&mut cte.query))
            }
        }
    }

    /// Drops the unused columns of the top operator of `rel`. If the operator is unused as a whole, takes out the input
    /// that replaces it.
    fn without_operator(&self, rel: &mut Rel, used: &Columns, duplicates: Duplicates) -> Option<Rel> {
        match rel {
            Rel::Map { input, values } => {
                values.retain(|(id, value)| used.contains(id) || self.must_run(value));
                values.is_empty().then(|| take(input))
            }
            Rel::Window { input, calls } => {
                let is_unused = ids(calls).all(|id| !used.contains(&id))
                    && !calls.iter().flat_map(|(_, call)| call.parts()).any(|part| self.must_run(part));
                is_unused.then(|| take(input))
            }
            Rel::Group { input, grouping } => {
                grouping.aggregates.retain(|(id, call)| used.contains(id) || call.parts().any(|it| self.must_run(it)));
                (duplicates == Duplicates::Ignored && self.only_merges_duplicates(grouping, used)).then(|| take(input))
            }
            Rel::Join { left, right, join_type: JoinType::Left, on } => {
                let columns = right.columns();
                let is_unused = used.is_disjoint(&columns)
                    && !on.iter().any(|condition| self.must_run(condition))
                    && !self.rel_is_volatile(right)
                    && (duplicates == Duplicates::Ignored || self.has_one_match(right, &columns, on));
                is_unused.then(|| take(left))
            }
            _ => None,
        }
    }

    /// Whether a grouping returns the same `used` values as its input, only less often.
    fn only_merges_duplicates(&self, grouping: &LogicalGrouping, used: &Columns) -> bool {
        let is_exact = |id: Id| !used.contains(&id) || has_one_form(&self.columns[id].ty);
        grouping.is_distinct() && grouping.sets.is_none() && ids(&grouping.keys).all(is_exact)
    }

    /// Whether at most one row of `rel`, which has `columns`, satisfies `on` for any row of the other side.
    fn has_one_match(&self, rel: &Rel, columns: &Columns, on: &[Expr]) -> bool {
        let (mut rel, mut conditions) = (rel, Vec::from_iter(on));
        while let Rel::Filter { input, .. } | Rel::Map { input, .. } | Rel::Sort { input, .. } = rel {
            if let Rel::Filter { conditions: own, .. } = rel {
                conditions.extend(own);
            }
            rel = input;
        }
        let fixed_column = |condition: &Expr| {
            let (Expr::Binary(binary), (own, _)) = (condition, self.hash_key(condition, columns)?) else { return None };
            column_of(own).filter(|id| has_same_key_encoding(&self.columns[*id].ty, &binary.0.left))
        };
        let fixed: Columns = conditions.into_iter().filter_map(fixed_column).collect();
        match rel {
            Rel::Group { grouping, .. } => grouping.sets.is_none() && ids(&grouping.keys).all(|id| fixed.contains(&id)),
            Rel::Unique { on, .. } => on.iter().all(|id| fixed.contains(id)),
            Rel::Scan { access, columns, .. } if access.table.is_outside_partitioning() && !fixed.is_empty() => {
                let is_fixed = |key: &Expr| {
                    let mut read = access.columns.iter().zip(columns);
                    read.any(|(position, id)| matches!(key, Expr::Column(own) if own == position) && fixed.contains(id))
                };
                self.usable_indexes(&access.table).iter().any(|BoundIndex { index, keys, predicate, .. }| {
                    index.unique
                        && index.timing == Timing::NotDeferrable
                        && predicate.is_none()
                        && keys.iter().all(is_fixed)
                })
            }
            _ => false,
        }
    }
}
