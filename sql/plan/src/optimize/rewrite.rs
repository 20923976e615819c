//! Rewrite rules. Each builds one logical operator over inputs that are already rewritten, and returns the same rows as
//! that operator would.
//!
//! A volatile expression is never duplicated, and a volatile condition never moves. As in PostgreSQL, another condition
//! moves below a volatile expression unless it uses its value, so a function is not called for rows that are excluded.

use super::rel::{Branch, Columns, Id, Key, LogicalGrouping, Rel, ids};
use super::search::OrderKey;
use super::{Optimizer, grow_stack, instants};
use crate::functions::COLLATION_KEY;
use crate::functions::{BinaryOp, resolve_binary};
use crate::logical::barrier::is_barrier;
use crate::logical::conditions::{conjuncts, keeps_encoding, same};
use crate::logical::expression::{Expr, SpecialForm};
use crate::logical::relational::{AggregateCall, SetKind, SubqueryKind};
use crate::physical::operator::JoinType;
use crate::types::Type;
use crate::value::Value;

/// Substitution may not grow an expression beyond this many nodes: nested queries could double it at every level.
const INLINED_SIZE_MAX: usize = 200;

impl Optimizer<'_, '_> {
    /// Filters `rel`, with each condition as far down as it can go.
    pub(super) fn filter(&self, rel: Rel, conditions: Vec<Expr>) -> Rel {
        if conditions.is_empty() {
            return rel;
        }
        if let Rel::Filter { input, conditions: mut all } = rel {
            all.extend(conditions);
            return self.filter(*input, all);
        }
        let (mut rel, mut kept, mut semi_joins) = (rel, Vec::new(), Vec::new());
        for condition in conditions {
            match self.semi_join(&condition).filter(|_| !self.saves_calls_below(&rel, &condition)) {
                Some(semi_join) => semi_joins.push(semi_join),
                None => kept.push(condition),
            }
        }
        if !matches!(rel, Rel::Scan { .. } | Rel::Leaf { .. }) {
            rel = grow_stack(|| self.push_into(rel, &mut kept));
        }
        if !semi_joins.is_empty() {
            // Volatile conditions stay on top, so that they are evaluated for as few rows as possible.
            let plain = kept.extract_if(.., |condition| !self.is_volatile(condition)).collect();
            rel = with_conditions(rel, plain);
            for (right, join_type, on) in semi_joins {
                rel = Rel::Join { left: Box::new(rel), right: Box::new(right), join_type, on };
            }
        }
        with_conditions(rel, kept)
    }

    /// Whether `rel` ends with calls or subqueries that a condition can precede, so that they run for fewer rows. As in
    /// PostgreSQL, a volatile function runs before any join.
    fn saves_calls_below(&self, rel: &Rel, condition: &Expr) -> bool {
        let Rel::Map { values, .. } = rel else { return false };
        values.iter().any(|(_, value)| self.has_subquery(value))
            && !values.iter().any(|(_, value)| self.is_volatile(value))
            && !self.is_volatile(condition)
            && self.inline(condition, values).is_some()
    }

    /// Moves those of `conditions` into the inputs of `rel` that can be checked there.
    fn push_into(&self, mut rel: Rel, conditions: &mut Vec<Expr>) -> Rel {
        // Takes out the conditions for which `translate` has a form over the input.
        let mut take = |translate: &dyn Fn(&Expr) -> Option<Expr>| {
            let mut taken = Vec::new();
            conditions.retain(|condition| {
                let translated = if self.is_volatile(condition) { None } else { translate(condition) };
                translated.map(|translated| taken.push(translated)).is_none()
            });
            taken
        };
        let without = |condition: &Expr, columns: &Columns| {
            self.uses([condition]).is_disjoint(columns).then(|| condition.clone())
        };
        // For an operator that treats rows as one if they are equal in the `merged` columns.
        let alike = |condition: &Expr, merged: &Columns| self.treats_equal_values_alike(condition, merged);
        let pushed = match &mut rel {
            Rel::Sort { .. } => take(&|condition| Some(condition.clone())),
            Rel::Limit { limit, offset, .. } if is_barrier(limit.as_ref(), offset.as_ref()) => take(&|condition| {
                (condition.is_leakproof() && !self.has_subquery(condition)).then(|| condition.clone())
            }),
            Rel::Map { values, .. } => take(&|condition| self.inline(condition, values)),
            Rel::ProjectSet { arrays, .. } => take(&|condition| without(condition, &ids(arrays).collect())),
            Rel::Group { grouping, .. } if grouping.sets.is_none() && !grouping.keys.is_empty() => {
                let (aggregates, keys) = (ids(&grouping.aggregates).collect(), ids(&grouping.keys).collect());
                take(&|it| self.inline(&without(it, &aggregates).filter(|it| alike(it, &keys))?, &grouping.keys))
            }
            Rel::Unique { input, on } => {
                let keys: Columns = on.iter().copied().collect();
                let others = &input.columns() - &keys;
                take(&|condition| without(condition, &others).filter(|it| alike(it, &keys)))
            }
            Rel::Window { input, calls } => {
                let is_partition_key = |id: &Id| {
                    let is_it = |(key, _): &(Expr, Type)| matches!(key, Expr::Column(column) if column == id);
                    calls.iter().all(|(_, call)| call.partition_by.iter().any(is_it))
                };
                let (keys, mut others): (Columns, Columns) = input.columns().into_iter().partition(is_partition_key);
                others.extend(ids(calls));
                take(&|condition| without(condition, &others).filter(|it| alike(it, &keys)))
            }
            Rel::Set { kind, branches, columns, .. } => {
                let merged = columns.iter().copied().filter(|_| *kind != SetKind::Union).collect();
                let pushed = take(&|it| (!self.has_subquery(it) && alike(it, &merged)).then(|| it.clone()));
                for Branch { rel, output } in branches {
                    let renamed: Vec<_> =
                        columns.iter().copied().zip(output.iter().map(|id| Expr::Column(*id))).collect();
                    let own = pushed.iter().map(|condition| substitute(condition, &renamed)).collect();
                    replace(rel, |rel| self.filter(rel, own));
                }
                return rel;
            }
            Rel::Join { left, right, join_type, on } => {
                let (mut left_columns, mut right_columns) = (left.columns(), right.columns());
                let rejects = |columns: &Columns| conditions.iter().any(|condition| rejects_nulls(condition, columns));
                let simplified = match (*join_type, rejects(&left_columns), rejects(&right_columns)) {
                    (JoinType::Left, _, true) | (JoinType::Full, true, true) => JoinType::Inner,
                    (JoinType::Full, true, false) => JoinType::Left,
                    (JoinType::Full, false, true) => {
                        std::mem::swap(left, right);
                        std::mem::swap(&mut left_columns, &mut right_columns);
                        JoinType::Left
                    }
                    (unchanged, ..) => unchanged,
                };
                *join_type = simplified;
                if simplified == JoinType::Inner {
                    conditions.splice(0..0, on.drain(..));
                }
                let mut take = |columns: &Columns| -> Vec<Expr> {
                    let is_free_of = |condition: &mut Expr| {
                        !self.is_volatile(condition) && self.uses([&*condition]).is_disjoint(columns)
                    };
                    conditions.extract_if(.., is_free_of).collect()
                };
                if simplified != JoinType::Full {
                    let pushed = take(&right_columns);
                    replace(left, |left| self.filter(left, pushed));
                }
                if simplified == JoinType::Inner {
                    let pushed = take(&left_columns);
                    replace(right, |right| self.filter(right, pushed));
                    *on = take(&Columns::new());
                    // A join condition that rejects NULLs also simplifies the outer joins below.
                    for side in [left, right] {
                        simplify_outer_joins(side, on);
                    }
                }
                return rel;
            }
            _ => return rel,
        };
        match &mut rel {
            Rel::Sort { input, .. }
            | Rel::Map { input, .. }
            | Rel::ProjectSet { input, .. }
            | Rel::Group { input, .. }
            | Rel::Unique { input, .. }
            | Rel::Limit { input, .. }
            | Rel::Window { input, .. } => replace(input, |input| self.filter(input, pushed)),
            _ => debug_assert!(pushed.is_empty(), "only operators with one input reach here"),
        }
        self.limit_ranked_rows(&mut rel, conditions);
        rel
    }

    /// A condition with the definitions of `values` in place of their columns, if that is cheap and safe.
    fn inline(&self, condition: &Expr, values: &[(Id, Expr)]) -> Option<Expr> {
        let used = self.uses([condition]);
        let is_renamed =
            |(id, value): &&(Id, Expr)| used.contains(id) && !matches!(value, Expr::Column(same) if same == id);
        let must_stay = |(_, value): &(Id, Expr)| {
            self.is_volatile(value) || self.has_subquery(value) || self.has_subquery(condition)
        };
        if values.iter().filter(is_renamed).any(must_stay) {
            return None;
        }
        substitute_small(condition, values)
    }

    /// `[NOT] EXISTS` or IN as a join: its right side, type and condition.
    fn semi_join(&self, condition: &Expr) -> Option<(Rel, JoinType, Vec<Expr>)> {
        let (subquery, join_type) = match condition {
            Expr::Not(operand) => (self.subquery_in(operand)?, JoinType::Anti),
            _ => (self.subquery_in(condition)?, JoinType::Semi),
        };
        let is_join = match &subquery.kind {
            SubqueryKind::Exists => true,
            SubqueryKind::In(members) => {
                join_type == JoinType::Semi && !members.iter().any(|member| self.has_subquery(&member.operand))
            }
            SubqueryKind::Scalar | SubqueryKind::Array(_) => false,
        };
        if !is_join || subquery.is_volatile {
            return None;
        }
        let Branch { rel, output } = Branch::clone(&subquery.query);
        let members = subquery.kind.members().iter().zip(output);
        let mut on: Vec<Expr> = members
            .map(|(member, id)| {
                let equality = Expr::Binary(Box::new((member.equal.clone(), member.operand.clone(), Expr::Column(id))));
                instants::as_hashable(&equality).unwrap_or(equality)
            })
            .collect();
        let own = rel.columns();
        let rel = self.pull_correlated(rel, &own, &mut on);
        Some((rel, join_type, on))
    }

    /// Moves the conditions of `rel` that refer to columns other than its `own` into `pulled`, where that is possible.
    pub(super) fn pull_correlated(&self, mut rel: Rel, own: &Columns, pulled: &mut Vec<Expr>) -> Rel {
        let mut pull = |conditions: &mut Vec<Expr>| {
            pulled.extend(conditions.extract_if(.., |condition| !self.uses([&*condition]).is_subset(own)));
        };
        match &mut rel {
            Rel::Filter { input, conditions } => {
                pull(conditions);
                let input = self.pull_correlated(take(input), own, pulled);
                return with_conditions(input, std::mem::take(conditions));
            }
            Rel::Map { input, .. } => replace(input, |input| self.pull_correlated(input, own, pulled)),
            Rel::Join { left, right, join_type: JoinType::Inner, on } => {
                pull(on);
                replace(left, |left| grow_stack(|| self.pull_correlated(left, own, pulled)));
                replace(right, |right| grow_stack(|| self.pull_correlated(right, own, pulled)));
            }
            Rel::Join { left, join_type: JoinType::Left | JoinType::Semi | JoinType::Anti, .. } => {
                replace(left, |left| grow_stack(|| self.pull_correlated(left, own, pulled)));
            }
            _ => {}
        }
        rel
    }

    /// Removes the top operators that do not decide whether `rel` has any row.
    pub(super) fn for_existence(&self, rel: Rel) -> Rel {
        let is_positive = |limit: &Expr| matches!(limit, Expr::Constant(count) if count.as_i64().is_none_or(|n| n > 0));
        match rel {
            Rel::Map { input, .. } | Rel::Sort { input, .. } | Rel::Unique { input, .. } => self.for_existence(*input),
            Rel::Limit { input, limit: Some(limit), offset: None, .. } if is_positive(&limit) => {
                self.for_existence(*input)
            }
            Rel::Group { input, grouping } if grouping.sets.is_none() && !grouping.keys.is_empty() => {
                self.for_existence(*input)
            }
            other => other,
        }
    }

    pub(super) fn join(&self, left: Rel, right: Rel, join_type: JoinType, on: Vec<Expr>) -> Rel {
        let (left, right) = (Box::new(left), Box::new(right));
        match join_type {
            JoinType::Inner => self.filter(Rel::Join { left, right, join_type, on: Vec::new() }, on),
            _ => Rel::Join { left, right, join_type, on },
        }
    }

    /// Splits off what all branches of an OR have in common: `(a AND b) OR (a AND c)` is `a` and `b OR c`.
    pub(super) fn factor(&self, condition: Expr) -> Vec<Expr> {
        let Expr::Or(branches) = &condition else { return vec![condition] };
        let has = |branch: &Expr, part: &Expr| match branch {
            Expr::And(parts) => parts.iter().any(|other| same(other, part)),
            other => same(other, part),
        };
        let Some((Expr::And(first), others)) = branches.split_first() else { return vec![condition] };
        let is_common = |part: &&Expr| !self.is_volatile(part) && others.iter().all(|branch| has(branch, part));
        let mut common: Vec<Expr> = first.iter().filter(is_common).cloned().collect();
        if common.is_empty() {
            return vec![condition];
        }
        let rest = |branch: &Expr| {
            let mut parts = conjuncts(Some(branch.clone()));
            parts.retain(|part| !common.iter().any(|other| same(other, part)));
            if parts.len() == 1 { parts.remove(0) } else { Expr::And(parts) }
        };
        let rest = Expr::Or(branches.iter().map(rest).collect());
        common.push(rest);
        common
    }

    /// Sorts `rel`. As in PostgreSQL, volatile and set-returning functions and subqueries that the sort keys do not
    /// need are evaluated after the sort.
    pub(super) fn sort(&self, rel: Rel, mut keys: Vec<Key>) -> Rel {
        let mut columns = Columns::new();
        keys.retain(|key| columns.insert(key.column));
        if keys.is_empty() {
            return rel;
        }
        let (input, values) = match rel {
            Rel::Map { input, values } => (*input, values),
            other => (other, Vec::new()),
        };
        let sorted = |input: Rel| Rel::Sort { input: Box::new(input), keys };
        let needed = &columns | &self.uses(values.iter().filter(|(id, _)| columns.contains(id)).map(|(_, it)| it));
        match input {
            Rel::ProjectSet { input, arrays } if ids(&arrays).all(|id| !needed.contains(&id)) => {
                let (before, after) = values.into_iter().partition(|(id, _)| columns.contains(id));
                Rel::ProjectSet { input: Box::new(sorted(input.map(before))), arrays }.map(after)
            }
            input => {
                let (after, before) =
                    values.into_iter().partition(|(id, value)| !columns.contains(id) && self.is_costly(value));
                sorted(input.map(before)).map(after)
            }
        }
    }

    fn is_costly(&self, value: &Expr) -> bool {
        value.is_volatile() || self.has_subquery(value)
    }

    pub(super) fn limit(&self, rel: Rel, limit: Option<Expr>, offset: Option<Expr>, ties: Vec<Id>) -> Rel {
        if limit.is_none() && offset.is_none() {
            return rel;
        }
        // PostgreSQL calls volatile functions for the rows that OFFSET skips, too.
        let may_follow = |values: &[(Id, Expr)]| {
            values.iter().any(|(_, value)| self.is_costly(value))
                && values.iter().all(|(id, value)| !ties.contains(id) && (offset.is_none() || !self.is_volatile(value)))
        };
        match rel {
            Rel::Map { input, values } if may_follow(&values) => self.limit(*input, limit, offset, ties).map(values),
            mut input => {
                let late = match limit {
                    Some(_) => self.take_late_values(&mut input, ties.iter().copied().collect()),
                    None => Vec::new(),
                };
                match (&mut input, limit.as_ref().and_then(|limit| rows_read(limit, offset.as_ref()))) {
                    (Rel::Sort { input, keys }, Some(count)) if ties.is_empty() => {
                        self.limit_branches(input, keys, &count);
                        self.limit_window_input(input, keys, &count, false);
                    }
                    (Rel::Sort { input, keys }, Some(count)) => {
                        let tied = keys.iter().take_while(|key| ties.contains(&key.column)).count();
                        self.limit_window_input(input, &keys[..tied], &count, true);
                    }
                    (unsorted, Some(count)) if ties.is_empty() => self.limit_window_input(unsorted, &[], &count, false),
                    _ => {}
                }
                late.into_iter().fold(Rel::Limit { input: Box::new(input), limit, offset, ties }, Rel::map)
            }
        }
    }

    /// Under ORDER BY and LIMIT, each branch of a UNION needs only its own first `count` rows.
    fn limit_branches(&self, rel: &mut Rel, keys: &[Key], count: &Expr) {
        let (rel, is_distinct) = match rel {
            Rel::Group { input, grouping } if is_distinct_of_union(grouping, input) => (&mut **input, true),
            other => (other, false),
        };
        let Rel::Set { kind: SetKind::Union, branches, columns, .. } = rel else { return };
        let ordinals: Option<Vec<usize>> =
            keys.iter().map(|key| columns.iter().position(|id| *id == key.column)).collect();
        let Some(ordinals) = ordinals else { return };
        for Branch { rel, output } in branches {
            if self.rel_is_volatile(rel) {
                continue;
            }
            let keys =
                keys.iter().zip(&ordinals).map(|(key, ordinal)| Key { column: output[*ordinal], ..*key }).collect();
            replace(rel, |rel| {
                let rel = if is_distinct { rel.distinct(output) } else { rel };
                self.limit(self.sort(rel, keys), Some(count.clone()), None, Vec::new())
            });
        }
    }

    /// For `min` or `max`: the rows that count, and the order in which the first of them decides it.
    pub(super) fn min_max_input(&self, input: &Rel, call: &AggregateCall) -> Option<(Rel, OrderKey)> {
        let ([argument], true) = (&call.arguments[..], is_min_max(call)) else { return None };
        let operand = match argument {
            Expr::Function(function, operands) if function.name == COLLATION_KEY => operands.first()?,
            Expr::Cast(cast) if keeps_encoding(&cast.0, &cast.0.from) => &cast.1,
            other => other,
        };
        let Expr::Column(column) = operand else { return None };
        if !input.columns().contains(column) || self.has_volatile_values(input) {
            return None;
        }
        let not_null = Expr::IsNull { operand: Box::new(Expr::Column(*column)), negated: true };
        let conditions = if self.columns[*column].not_null && is_table(input) { Vec::new() } else { vec![not_null] };
        let key = OrderKey { expr: argument.clone(), descending: call.function.name == "max", nulls_first: false };
        Some((self.filter(input.clone(), conditions), key))
    }
}

pub(super) fn is_table(rel: &Rel) -> bool {
    match rel {
        Rel::Filter { input, .. } => is_table(input),
        other => matches!(other, Rel::Scan { .. }),
    }
}

pub(super) fn is_min_max(call: &AggregateCall) -> bool {
    matches!(call.function.name.as_str(), "min" | "max") && call.filter.is_none()
}

fn is_distinct_of_union(grouping: &LogicalGrouping, input: &Rel) -> bool {
    matches!(input, Rel::Set { columns, .. } if grouping.columns() == *columns) && grouping.is_distinct()
}

/// An upper bound of LIMIT plus OFFSET that neither overflows nor is NULL.
fn rows_read(limit: &Expr, offset: Option<&Expr>) -> Option<Expr> {
    if limit.is_volatile() || offset.is_some_and(Expr::is_volatile) {
        return None;
    }
    let Some(offset) = offset else { return Some(limit.clone()) };
    let capped = |count: &Expr| Expr::MinMax {
        operands: vec![count.clone(), Expr::Constant(Value::Int64(1 << 60))],
        greatest: false,
    };
    let add = resolve_binary(BinaryOp::Add, &Type::Int64, &Type::Int64).ok()?;
    Some(Expr::Binary(Box::new((add, capped(limit), capped(offset)))))
}

/// Turns left joins in `rel` into inner joins where one of `conditions` rejects their NULL rows.
fn simplify_outer_joins(rel: &mut Rel, conditions: &[Expr]) {
    match rel {
        Rel::Filter { input, .. } => simplify_outer_joins(input, conditions),
        Rel::Join { left, right, join_type, .. } if !conditions.is_empty() && *join_type != JoinType::Full => {
            if *join_type == JoinType::Left {
                let columns = right.columns();
                if conditions.iter().any(|condition| rejects_nulls(condition, &columns)) {
                    *join_type = JoinType::Inner;
                }
            }
            grow_stack(|| simplify_outer_joins(left, conditions));
        }
        _ => {}
    }
}

/// Whether `condition` cannot be true when all of `columns` are NULL.
fn rejects_nulls(condition: &Expr, columns: &Columns) -> bool {
    match condition {
        Expr::And(parts) => parts.iter().any(|part| rejects_nulls(part, columns)),
        Expr::Or(parts) => parts.iter().all(|part| rejects_nulls(part, columns)),
        Expr::IsNull { operand, negated: true } | Expr::IsTruth { operand, negated: false, .. } => {
            is_null(operand, columns)
        }
        Expr::Quantified(any) => !any.all && !any.negated && is_null(&any.operand, columns),
        other => is_null(other, columns),
    }
}

/// Whether `expr` is certainly NULL when all of `columns` are.
fn is_null(expr: &Expr, columns: &Columns) -> bool {
    match expr {
        Expr::Column(id) => columns.contains(id),
        Expr::Binary(binary) => {
            binary.0.op != BinaryOp::Concat && (is_null(&binary.1, columns) || is_null(&binary.2, columns))
        }
        Expr::Unary(unary) => is_null(&unary.1, columns),
        Expr::Cast(cast) => is_null(&cast.1, columns),
        Expr::Function(function, arguments) => function.strict && arguments.iter().any(|it| is_null(it, columns)),
        Expr::Not(operand) | Expr::In { operand, .. } => is_null(operand, columns),
        Expr::Special(SpecialForm::Like { operands, .. }) => is_null(&operands.0, columns),
        _ => false,
    }
}

pub(super) fn with_conditions(rel: Rel, conditions: Vec<Expr>) -> Rel {
    if conditions.is_empty() { rel } else { Rel::Filter { input: Box::new(rel), conditions } }
}

/// `expr` with the definitions of `values` in place of their columns, unless that makes it too large.
pub(super) fn substitute_small(expr: &Expr, values: &[(Id, Expr)]) -> Option<Expr> {
    let size = |expr: &Expr| {
        let mut size = 0;
        expr.walk(&mut |_| size += 1);
        size
    };
    let substituted = substitute(expr, values);
    (size(&substituted) <= size(expr).max(INLINED_SIZE_MAX)).then_some(substituted)
}

fn substitute(expr: &Expr, values: &[(Id, Expr)]) -> Expr {
    let mut expr = expr.clone();
    expr.rewrite(&mut |part| match part {
        Expr::Column(column) => values.iter().find(|(id, _)| id == column).map(|(_, value)| value.clone()),
        _ => None,
    });
    expr
}

/// Moves `rel` out of a place that the caller then overwrites or drops.
pub(super) fn take(rel: &mut Rel) -> Rel {
    std::mem::replace(rel, Rel::WorkTable { table: 0, columns: Vec::new() })
}

pub(super) fn replace(rel: &mut Rel, change: impl FnOnce(Rel) -> Rel) {
    *rel = change(take(rel));
}
