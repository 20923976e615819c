//! Turns a tree of joins into a list of relations and conditions, which may then be joined in another order.
//!
//! Only equalities of plain columns, which cannot fail, are free to move. Every other condition, and every join that is
//! not inner, waits for all relations that were below it. So no expression sees a row that the plan would have kept
//! from it, which row-level security and security barriers rely on.

use super::{BROADCAST_ROWS_MAX, JoinedTable, is_pushable, passes_rows_on, plain_access, substituted};
use crate::key;
use crate::logical::conditions::{KeyValues, has_same_key_encoding};
use crate::logical::expression::Expr;
use crate::physical::access::{Path, RangePath};
use crate::physical::operator::{HashJoin, JoinSide, JoinType, NestedLoop, Operator};
use crate::physical::pushdown::conditions;
use crate::physical::select::{SelectPlan, Source};
use crate::types::Type;

/// A set of relations, by their positions.
pub(super) type Mask = u32;
/// A column of one of the relations. Expressions here refer to columns by id.
pub(super) type Id = usize;

/// The most plans above a relation. Each may double the size of a substituted expression.
const DEPTH_MAX: usize = 10;
const RELATIONS_MAX: usize = 16;
/// A nested loop with fewer outer rows stays at the gateway, where only its keys need to be validated.
const LOOKUPS_MIN: f64 = 2000.0;

pub(super) struct Relation<'p> {
    pub plan: &'p SelectPlan,
    pub ids: std::ops::Range<Id>,
    /// If replicas can read it: the table, and the ordinal of each id in its access.
    pub table: Option<(JoinedTable<'p>, Vec<usize>)>,
    pub may_broadcast: bool,
    /// For the inner side of a nested loop: the values of its leading key columns.
    pub lookup: Option<Vec<Expr>>,
    pub join_type: JoinType,
    /// The relations that must be joined before it.
    pub requires: Mask,
    /// For a join that is not inner: its own columns, each with the outer one that it must equal.
    pub keys: Vec<(Id, Id)>,
    pub on: Vec<Expr>,
}

#[derive(Default)]
pub(super) struct FlatJoin<'p> {
    pub relations: Vec<Relation<'p>>,
    /// By id: a lower id that inner joins make it equal to, or itself.
    equal_to: Vec<Id>,
    /// From the bottom of the tree up, each with the relations that it waits for.
    pub conditions: Vec<(Mask, Expr)>,
    /// The columns of the top plan's source.
    pub columns: Vec<Expr>,
    /// The plans between the top one and the relations.
    pub covered: Vec<&'p SelectPlan>,
    is_forced: bool,
}

/// The relations and the columns of a part of the tree.
type Subtree = (Mask, Vec<Expr>);

/// The column whose key encoding `expr` has.
pub(super) fn key_column(expr: &Expr) -> Option<Id> {
    match expr {
        Expr::Column(id) => Some(*id),
        Expr::Cast(cast) => {
            let (from, to) = (&cast.0.from, &cast.0.to);
            let is_widening = matches!(
                (from, to),
                (Type::Varchar(_), Type::Text) | (Type::Int16, Type::Int32 | Type::Int64) | (Type::Int32, Type::Int64)
            );
            key_column(&cast.1).filter(|_| is_widening && has_same_key_encoding(from, to))
        }
        _ => None,
    }
}

fn has_arguments(expr: &Expr) -> bool {
    let mut found = false;
    expr.walk(&mut |part| found |= matches!(part, Expr::Argument(_)));
    found
}

impl<'p> FlatJoin<'p> {
    /// The joins in the source of `plan`. `is_forced` ignores the estimates.
    pub(super) fn of(plan: &'p SelectPlan, is_forced: bool) -> Option<FlatJoin<'p>> {
        let mut flat = FlatJoin { is_forced, ..FlatJoin::default() };
        flat.columns = flat.source(plan, 0)?.1;
        (flat.relations.len() > 1).then_some(flat)
    }

    /// The lowest id among the columns that are equal to this one.
    pub(super) fn class(&self, mut id: Id) -> Id {
        while self.equal_to[id] != id {
            id = self.equal_to[id];
        }
        id
    }

    pub(super) fn id_count(&self) -> usize {
        self.equal_to.len()
    }

    fn source(&mut self, plan: &'p SelectPlan, depth: usize) -> Option<Subtree> {
        match &plan.source {
            Source::Subquery(input, wanted) => {
                let (mask, columns) = self.preserved_input(input, false, depth)?;
                Some((mask, wanted.iter().map(|ordinal| columns[*ordinal].clone()).collect()))
            }
            Source::Operator(operator) => match &**operator {
                Operator::HashJoin(join) => self.hash_join(join, depth),
                Operator::NestedLoop(join) => self.nested_loop(join, depth),
                _ => None,
            },
            _ => None,
        }
    }

    /// Adds an input whose rows are never extended with NULLs. The estimates of an input that `has_key_filter` are too
    /// low.
    fn preserved_input(&mut self, plan: &'p SelectPlan, has_key_filter: bool, depth: usize) -> Option<Subtree> {
        let has_joins = match &plan.source {
            Source::Operator(operator) => matches!(**operator, Operator::HashJoin(_) | Operator::NestedLoop(_)),
            source => matches!(source, Source::Subquery(..)),
        };
        if !(has_joins && passes_rows_on(plan) && depth < DEPTH_MAX) {
            return self.relation(plan, has_key_filter);
        }
        let (mask, columns) = self.source(plan, depth + 1)?;
        for condition in conditions(&plan.filter) {
            self.add_condition(mask, substituted(condition, &columns))?;
        }
        self.covered.push(plan);
        Some((mask, plan.output[..plan.columns.len()].iter().map(|expr| substituted(expr, &columns)).collect()))
    }

    fn add_condition(&mut self, mask: Mask, condition: Expr) -> Option<()> {
        is_pushable(&condition).then(|| self.conditions.push((mask, condition)))
    }

    fn is_small(&self, plan: &SelectPlan, has_key_filter: bool) -> bool {
        !has_key_filter && plan.estimates.result.rows <= BROADCAST_ROWS_MAX as f64
    }

    /// Adds a plan as one relation of an inner join.
    fn relation(&mut self, plan: &'p SelectPlan, has_key_filter: bool) -> Option<Subtree> {
        let may_broadcast = (self.is_forced || self.is_small(plan, has_key_filter)) && !plan.is_volatile();
        let table = JoinedTable::of_scan(plan);
        (may_broadcast || table.is_some()).then_some(())?;
        self.add_relation(plan, plan.columns.len(), table, may_broadcast)
    }

    fn add_relation(
        &mut self,
        plan: &'p SelectPlan,
        width: usize,
        table: Option<(JoinedTable<'p>, Vec<usize>)>,
        may_broadcast: bool,
    ) -> Option<Subtree> {
        let (position, ids) = (self.relations.len(), self.id_count()..self.id_count() + width);
        self.equal_to.extend(ids.clone());
        self.relations.push(Relation {
            plan,
            ids: ids.clone(),
            table,
            may_broadcast,
            lookup: None,
            join_type: JoinType::Inner,
            requires: 0,
            keys: Vec::new(),
            on: Vec::new(),
        });
        (position < RELATIONS_MAX).then(|| (1 << position, ids.map(Expr::Column).collect()))
    }

    fn hash_join(&mut self, join: &'p HashJoin, depth: usize) -> Option<Subtree> {
        let has_key_encoding = |(keys, plan): (&Vec<Expr>, &SelectPlan)| {
            keys.iter().all(|key| key_column(key).is_some_and(|ordinal| key::is_supported(&plan.columns[ordinal].ty)))
        };
        let sides = [(&join.outer_keys, &join.outer), (&join.inner_keys, &join.inner)];
        if join.keeps_order || join.outer_keys.is_empty() || !sides.into_iter().all(has_key_encoding) {
            return None;
        }
        let filtered = [JoinSide::Outer, JoinSide::Inner].map(|side| join.filtered == Some(side));
        // The side that is not preserved comes last.
        let (outer, inner) = match join.join_type {
            JoinType::Full => return None,
            JoinType::Right => {
                let inner = self.preserved_input(&join.inner, filtered[1], depth)?;
                (self.relation(&join.outer, filtered[0])?, inner)
            }
            JoinType::Inner if self.is_forced || !self.is_small(&join.inner, filtered[1]) => (
                self.preserved_input(&join.outer, filtered[0], depth)?,
                self.preserved_input(&join.inner, filtered[1], depth)?,
            ),
            _ => (self.preserved_input(&join.outer, filtered[0], depth)?, self.relation(&join.inner, filtered[1])?),
        };
        let ids = |keys: &[Expr], columns: &[Expr]| -> Option<Vec<Id>> {
            keys.iter().map(|key| key_column(&substituted(key, columns))).collect()
        };
        let (outer_ids, inner_ids) = (ids(&join.outer_keys, &outer.1)?, ids(&join.inner_keys, &inner.1)?);
        let (mask, both) = (outer.0 | inner.0, [&outer.1[..], &inner.1].concat());
        let mut on = conditions(&join.condition).iter().map(|condition| substituted(condition, &both));
        if join.join_type == JoinType::Inner {
            for (a, b) in outer_ids.into_iter().zip(inner_ids) {
                let (a, b) = (self.class(a), self.class(b));
                self.equal_to[a.max(b)] = a.min(b);
            }
            on.try_for_each(|condition| self.add_condition(mask, condition))?;
            return Some((mask, both));
        }
        let relation = self.relations.last_mut()?;
        (relation.join_type, relation.requires, relation.keys) = match join.join_type {
            JoinType::Right => (JoinType::Left, inner.0, outer_ids.into_iter().zip(inner_ids).collect()),
            other => (other, outer.0, inner_ids.into_iter().zip(outer_ids).collect()),
        };
        relation.on = on.map(|condition| Some(condition).filter(is_pushable)).collect::<Option<_>>()?;
        Some((mask, if matches!(join.join_type, JoinType::Semi | JoinType::Anti) { outer.1 } else { both }))
    }

    fn nested_loop(&mut self, join: &'p NestedLoop, depth: usize) -> Option<Subtree> {
        let (plan, access) = (&join.inner.plan, plain_access(&join.inner.plan)?);
        let is_worthwhile = self.is_forced || join.outer.estimates.result.rows >= LOOKUPS_MIN;
        if join.is_lazy || !is_worthwhile || access.table.key_columns().is_empty() {
            return None;
        }
        let one = |values: &'p KeyValues| if let KeyValues::One(value) = values { Some(value) } else { None };
        let keys: Vec<&Expr> = match &access.path {
            Path::Keys(columns) => columns.iter().map(one).collect::<Option<_>>()?,
            Path::Range(RangePath { prefix, lower: None, upper: None, .. }) => prefix.iter().collect(),
            _ => return None,
        };
        let outer = self.preserved_input(&join.outer, false, depth)?;
        let all = conditions(&plan.filter);
        let (filter, on) = all.split_at(all.iter().take_while(|condition| !has_arguments(condition)).count());
        (keys.iter().copied().any(has_arguments) && filter.iter().all(is_pushable)).then_some(())?;
        let (width, table) = (access.columns.len(), JoinedTable { access, filter });
        let inner = self.add_relation(plan, width, Some((table, Vec::from_iter(0..width))), false)?;
        let bound = |expr: &Expr| {
            let mut expr = expr.clone();
            expr.rewrite(&mut |part| match part {
                Expr::Column(ordinal) => Some(inner.1[*ordinal].clone()),
                Expr::Argument(number) => {
                    let (_, ordinal) = join.inner.arguments.iter().find(|(own, _)| own == number)?;
                    Some(outer.1[*ordinal].clone())
                }
                _ => None,
            });
            expr
        };
        let is_usable = |expr: &Expr| !has_arguments(expr) && is_pushable(expr);
        let usable = |expr: &Expr| Some(bound(expr)).filter(is_usable);
        let relation = self.relations.last_mut()?;
        (relation.join_type, relation.requires) = (join.join_type, outer.0);
        relation.lookup = Some(keys.into_iter().map(usable).collect::<Option<_>>()?);
        relation.on = on.iter().map(usable).collect::<Option<_>>()?;
        let mut columns = outer.1.clone();
        if !matches!(join.join_type, JoinType::Semi | JoinType::Anti) {
            let output = &plan.output[..plan.columns.len()];
            // Anything else would not be NULL without a match.
            output.iter().all(|expr| matches!(expr, Expr::Column(_))).then_some(())?;
            columns.extend(output.iter().map(bound));
        }
        Some((outer.0 | inner.0, columns))
    }
}
