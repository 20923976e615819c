//! Rules for queries that call user-defined routines or functions that wait. Only a subplan operator can evaluate such
//! a call, so scans, hash joins and row locks must get their inputs without any.

use super::Optimizer;
use super::lower::Scopes;
use super::rel::{Columns, Id, Rel};
use super::rewrite::replace;
use crate::error::Error;
use crate::functions::BinaryOp;
use crate::logical::expression::Expr;
use crate::logical::query::{BoundLocks, BoundQuery, BoundScan, BoundSource, SortKey, TableToLock};
use crate::logical::routine_call::Calls as _;
use crate::physical::operator::JoinType;
use crate::response::Column;
use crate::types::Type;

/// Moves the select list of a query that locks the rows of its one table above the locks, if only that list has to be
/// awaited. `nextval` and advisory locks then run once for each returned row, and never for a skipped one.
pub(super) fn project_after_lock(plan: &mut BoundQuery) -> bool {
    let BoundSource::Table(access) = &plan.source else { return false };
    let sort_keys = || plan.order_by.iter().map(|key| &plan.output[key.ordinal]);
    let awaits_earlier =
        sort_keys().any(Expr::is_volatile) || plan.filter.iter().chain(sort_keys()).any(Expr::must_await);
    if access.lock.is_none() || awaits_earlier || plan.has_calls() || !plan.output.iter().any(Expr::must_await) {
        return false;
    }
    let read = access.columns.iter().map(|position| &access.table.columns[*position]);
    let mut columns = Vec::from_iter(read.map(|column| Column::plain(&column.name, column.ty.clone())));
    columns.extend(access.with_key.then(|| Column::plain("?column?", Type::Bytea)));
    let width = columns.len();
    let types = Vec::from_iter(plan.columns.iter().map(|column| &column.ty).chain(&plan.hidden));
    let locked = BoundQuery {
        output: (0..width).map(Expr::Column).chain(sort_keys().cloned()).collect(),
        columns: columns.into(),
        hidden: plan.order_by.iter().map(|key| types[key.ordinal].clone()).collect(),
        order_by: plan.order_by.iter().zip(width..).map(|(key, ordinal)| SortKey { ordinal, ..*key }).collect(),
        ..plan.clone()
    };
    let source = BoundSource::Subquery(Box::new(locked), (0..width).collect());
    *plan = BoundQuery {
        output: plan.output[..plan.columns.len()].to_vec(),
        columns: plan.columns.clone(),
        ..BoundQuery::of_rows(source, Vec::new(), Vec::new())
    };
    true
}

/// Splits a query that locks the rows of its one table into a query without locks and a step that locks its rows.
pub(super) fn lock_after_calls(plan: &mut BoundQuery) {
    let BoundSource::Table(access) = &plan.source else { return };
    let (Some(lock), None, table) = (access.lock, &access.as_of, &access.table) else { return };
    let mut whole = Vec::from_iter(table.columns.iter().map(|column| Column::plain(&column.name, column.ty.clone())));
    whole.extend(table.primary_key.is_none().then(|| Column::plain("?column?", Type::Bytea)));
    let (visible, width) = (plan.columns.len(), whole.len());
    let unlocked = BoundScan { lock: None, ..(**access).clone().with_columns((0..width).collect()) };
    let mut inner =
        BoundQuery { source: BoundSource::Table(Box::new(unlocked)), limit: None, offset: None, ..plan.clone() };
    for expr in inner.output.iter_mut().chain(&mut inner.filter) {
        expr.map_columns(&mut |ordinal| access.columns[ordinal]);
    }
    inner.output.splice(visible..visible, (0..width).map(Expr::Column));
    inner.columns = plan.columns.iter().cloned().chain(whole).collect();
    inner.order_by.iter_mut().filter(|key| key.ordinal >= visible).for_each(|key: &mut SortKey| key.ordinal += width);
    let tables = vec![TableToLock { table: table.clone(), lock, ordinal: visible }];
    let source = BoundSource::Locked(Box::new(BoundLocks { rows: inner, tables, recheck: None }));
    *plan = BoundQuery {
        output: (0..visible).map(Expr::Column).collect(),
        columns: plan.columns.clone(),
        limit: plan.limit.take(),
        offset: plan.offset.take(),
        ..BoundQuery::of_rows(source, Vec::new(), Vec::new())
    };
}

/// The largest part of `rel` that has all of its `used` columns and none of `other`, and that no outer join extends
/// with NULLs.
fn find_join_side<'r>(rel: &'r mut Rel, used: &Columns, other: &Columns) -> Option<&'r mut Rel> {
    if rel.columns().is_disjoint(other) {
        return Some(rel);
    }
    match rel {
        Rel::Filter { input, .. } => find_join_side(input, used, other),
        Rel::Join { left, right, join_type, .. } => {
            if *join_type != JoinType::Full && used.is_disjoint(&right.columns()) {
                find_join_side(left, used, other)
            } else if *join_type == JoinType::Inner && used.is_disjoint(&left.columns()) {
                find_join_side(right, used, other)
            } else {
                None
            }
        }
        _ => None,
    }
}

impl Optimizer<'_, '_> {
    /// Whether the stages of a bound query contain calls, or functions that wait.
    pub(super) fn stages_must_await(&self, plan: &BoundQuery) -> bool {
        plan.stage_expressions().any(Expr::must_await)
    }

    /// Whether an expression, or a subquery in it, may run a VOLATILE routine.
    pub(super) fn has_effects(&self, expr: &Expr) -> bool {
        let mut found = expr.has_effects();
        expr.walk(&mut |part| found |= self.subquery_in(part).is_some_and(|subquery| subquery.has_effects));
        found
    }

    /// Whether an expression must be evaluated even if its value is not read.
    pub(super) fn must_run(&self, expr: &Expr) -> bool {
        self.is_volatile(expr) || self.has_effects(expr)
    }

    /// Computes the operands of equalities that call routines on the side of the join that they depend on, so that the
    /// join can hash or look up their values. An operand that depends only on an outer row is computed once per run.
    /// `sides` are the input of a filter, or both inputs of a join.
    pub(super) fn precompute_keys(&mut self, sides: &mut [&mut Rel], conditions: &mut [Expr]) -> Result<(), Error> {
        if !self.binder.may_call_routines() {
            return Ok(());
        }
        for condition in conditions {
            let is_movable = !self.has_subplan(condition) && !condition.is_volatile() && !condition.has_effects();
            let (Expr::Binary(binary), true) = (condition, is_movable) else { continue };
            let (function, left, right) = &mut **binary;
            if function.op == BinaryOp::Equal {
                self.precompute_key(sides, left, &function.left, right)?;
                self.precompute_key(sides, right, &function.right, left)?;
            }
        }
        Ok(())
    }

    fn precompute_key(&mut self, sides: &mut [&mut Rel], key: &mut Expr, ty: &Type, other: &Expr) -> Result<(), Error> {
        if !key.calls_routine() {
            return Ok(());
        }
        let all: Columns = sides.iter().flat_map(|side| side.columns()).collect();
        let (used, other) = (self.uses([&*key]), &self.uses([other]) & &all);
        if used.is_empty() || other.is_empty() {
            return Ok(());
        }
        let id = self.new_column("", ty);
        let mut take = || -> Vec<(Id, Expr)> { vec![(id, std::mem::replace(key, Expr::Column(id)))] };
        let used = &used & &all;
        if let ([input], true) = (&mut *sides, used.is_empty()) {
            let one_row = BoundQuery::one_row();
            let outer = self.lower_query(&one_row, &mut Scopes::default())?.0.map(take());
            replace(input, |input| self.join(outer, input, JoinType::Inner, Vec::new()));
        } else if let Some(side) = sides.iter_mut().find(|side| used.is_subset(&side.columns()))
            && let Some(side) = find_join_side(side, &used, &other)
        {
            replace(side, |side| side.map(take()));
        }
        Ok(())
    }
}
