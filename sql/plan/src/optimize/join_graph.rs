//! A tree of joins as a list of relations and the conditions between them, so that they can be joined in any order.
//!
//! The right side of a left, semi or anti join is one relation with its own condition. It can be joined as soon as the
//! relations that the condition names are there. Equalities between columns are closed transitively: `a = b AND b = c`
//! also joins `a` to `c`, and `a = b AND a = 1` also restricts `b`.

use super::rel::{Columns, Id, Rel};
use super::rewrite::replace;
use super::{Optimizer, grow_stack};
use crate::functions::{BinaryOp, resolve_binary};
use crate::logical::conditions::{conjunction, conjuncts, has_same_key_encoding, is_row_independent, same};
use crate::logical::expression::{Expr, Scope};
use crate::physical::operator::JoinType;
use crate::types::Type;

/// A set of relations, by their indexes in the graph.
pub(super) type Mask = u64;

/// Larger trees are split, and the parts are ordered separately.
const RELATIONS_MAX: usize = 32;

pub(super) struct Relation {
    pub rel: Rel,
    pub columns: Columns,
    /// Inner, left, semi or anti.
    pub join_type: JoinType,
    /// The condition of a join that is not inner.
    pub on: Vec<Expr>,
    /// The relations that must be joined before it.
    pub requires: Mask,
    /// Its plan refers to columns of other relations.
    pub is_lateral: bool,
    /// For a semi join on equalities: its distinct values, with which the join can begin as an inner join.
    pub distinct: Option<Rel>,
}

pub(super) struct Condition {
    pub expr: Expr,
    pub relations: Mask,
    /// The class of equal columns that it belongs to. One condition per class and joined relation is enough.
    pub class: Option<usize>,
    /// The condition applies only if the join begins with the [`Relation::distinct`] of this relation.
    pub for_distinct: Option<usize>,
}

#[derive(Default)]
pub(super) struct JoinGraph {
    pub relations: Vec<Relation>,
    pub conditions: Vec<Condition>,
    /// Volatile conditions, which are checked after all joins.
    pub last: Vec<Expr>,
}

impl JoinGraph {
    fn mask(&self, columns: &Columns) -> Mask {
        let named = self.relations.iter().enumerate().filter(|(_, relation)| !relation.columns.is_disjoint(columns));
        named.map(|(ordinal, _)| 1 << ordinal).sum()
    }

    /// For each relation: the one-time filters within the other relations, without which the join has no rows.
    fn shared_one_time_filters(&self) -> Vec<Vec<Expr>> {
        let own = Vec::from_iter(self.relations.iter().map(|relation| one_time_filters(&relation.rel)));
        let mut all: Vec<&Expr> = Vec::new();
        for (relation, filters) in self.relations.iter().zip(&own) {
            for filter in filters.iter().filter(|_| matches!(relation.join_type, JoinType::Inner | JoinType::Semi)) {
                if !all.iter().any(|known| same(known, filter)) {
                    all.push(filter);
                }
            }
        }
        let missing = |own: &Vec<&Expr>| {
            all.iter().copied().filter(|filter| !own.iter().any(|known| same(known, filter))).cloned().collect()
        };
        own.iter().map(missing).collect()
    }
}

/// The conditions without columns that must hold for `rel` to have any row.
fn one_time_filters(rel: &Rel) -> Vec<&Expr> {
    let (mut filters, mut pending) = (Vec::new(), vec![rel]);
    while let Some(rel) = pending.pop() {
        match rel {
            Rel::Filter { input, conditions } => {
                filters.extend(conditions.iter().filter(|condition| is_row_independent(condition)));
                pending.push(input);
            }
            Rel::Map { input, .. }
            | Rel::ProjectSet { input, .. }
            | Rel::Window { input, .. }
            | Rel::Unique { input, .. }
            | Rel::Sort { input, .. }
            | Rel::Limit { input, .. } => pending.push(input),
            Rel::Group { input, grouping } if grouping.sets.is_none() && !grouping.keys.is_empty() => {
                pending.push(input)
            }
            Rel::Join { left, right, join_type: JoinType::Inner | JoinType::Semi, .. } => {
                pending.extend([&**left, right])
            }
            Rel::Join { left, join_type: JoinType::Left | JoinType::Anti, .. } => pending.push(left),
            _ => {}
        }
    }
    filters
}

impl Optimizer<'_, '_> {
    pub(super) fn join_graph(&mut self, mut rel: &Rel) -> JoinGraph {
        let (mut graph, mut conditions) = (JoinGraph::default(), Vec::new());
        if let Rel::Filter { input, conditions: top } = rel {
            (graph.last, conditions) = top.iter().cloned().partition(|condition| self.is_volatile(condition));
            rel = input;
        }
        self.flatten(rel, RELATIONS_MAX, &mut graph, &mut conditions);
        let classes = self.equivalence_classes(&graph, &mut conditions);
        let mut conditions: Vec<_> = conditions.into_iter().map(|condition| (condition, None)).collect();
        for (class, members) in classes.iter().enumerate() {
            self.derive_equalities(&graph, class, members, &mut conditions);
        }
        let mut local = graph.shared_one_time_filters();
        for (expr, class) in conditions {
            let relations = graph.mask(&self.uses([&expr]));
            let ordinal = relations.trailing_zeros() as usize;
            if is_row_independent(&expr) {
                // Each scan checks it once, and reads nothing if it is not true.
                local.iter_mut().for_each(|local| local.push(expr.clone()));
            } else if relations.is_power_of_two() && graph.relations[ordinal].join_type == JoinType::Inner {
                local[ordinal].push(expr);
            } else {
                for (ordinal, relation) in graph.relations.iter().enumerate() {
                    if relations & (1 << ordinal) != 0 && relation.join_type == JoinType::Inner {
                        local[ordinal].extend(self.implied_by_or(&expr, &relation.columns));
                    }
                }
                graph.conditions.push(Condition { expr, relations, class, for_distinct: None });
            }
        }
        for (ordinal, local) in local.into_iter().enumerate() {
            let lateral = graph.mask(&self.free_columns(&graph.relations[ordinal].rel));
            let named = graph.mask(&self.uses(&graph.relations[ordinal].on));
            let relation = &mut graph.relations[ordinal];
            (relation.requires, relation.is_lateral) = ((lateral | named) & !(1 << ordinal), lateral != 0);
            let others = relation.on.extract_if(.., |condition| {
                let used = self.uses([&*condition]);
                !self.is_volatile(condition) && !used.is_empty() && used.is_subset(&relation.columns)
            });
            let local = local.into_iter().chain(others).collect();
            replace(&mut relation.rel, |rel| self.filter(rel, local));
            if relation.join_type == JoinType::Semi && !relation.is_lateral {
                self.add_distinct(&mut graph, ordinal);
            }
        }
        graph
    }

    /// A condition on `columns` alone that follows from an OR: `(a.x = 1 AND b.y = 2) OR (a.x = 3 AND b.y = 4)` implies
    /// `a.x = 1 OR a.x = 3`. It takes only parts that cannot fail, because it is evaluated for rows that the OR would
    /// not.
    fn implied_by_or(&self, condition: &Expr, columns: &Columns) -> Option<Expr> {
        let Expr::Or(branches) = condition else { return None };
        let scope = Scope::of(self.binder.context);
        let has_safe_constants = |part: &Expr| {
            let mut is_safe = true;
            part.walk(&mut |inner| {
                is_safe &= inner.uses_columns()
                    || matches!(inner, Expr::Parameter(_))
                    || (is_row_independent(inner) && !inner.needs_execution() && inner.eval(&scope, &[]).is_ok());
            });
            is_safe
        };
        let is_local = |part: &Expr| {
            let used = self.uses([part]);
            !used.is_empty()
                && used.is_subset(columns)
                && part.is_leakproof()
                && !self.has_subquery(part)
                && has_safe_constants(part)
        };
        let local = |branch: &Expr| conjunction(conjuncts(Some(branch.clone())).into_iter().filter(is_local).collect());
        branches.iter().map(local).collect::<Option<_>>().map(Expr::Or)
    }

    /// Adds the relations of `rel`, at most `capacity`, and collects the conditions of its inner joins and filters.
    fn flatten(&self, rel: &Rel, capacity: usize, graph: &mut JoinGraph, conditions: &mut Vec<Expr>) {
        let is_movable = |conditions: &[Expr]| !conditions.iter().any(|condition| self.is_volatile(condition));
        match rel {
            Rel::Filter { input, conditions: own } if is_movable(own) => {
                self.flatten(input, capacity, graph, conditions);
                conditions.extend(own.iter().cloned());
            }
            Rel::Join { left, right, join_type, on } if *join_type != JoinType::Full && capacity > 1 => {
                let before = graph.relations.len();
                grow_stack(|| self.flatten(left, capacity - 1, graph, conditions));
                if *join_type != JoinType::Inner {
                    return self.add_relation(right, *join_type, on.clone(), graph, conditions);
                }
                self.flatten(right, capacity - (graph.relations.len() - before), graph, conditions);
                for condition in on {
                    if self.is_volatile(condition) { &mut graph.last } else { &mut *conditions }
                        .push(condition.clone());
                }
            }
            other => self.add_relation(other, JoinType::Inner, Vec::new(), graph, conditions),
        }
    }

    fn add_relation(
        &self,
        rel: &Rel,
        join_type: JoinType,
        mut on: Vec<Expr>,
        graph: &mut JoinGraph,
        conditions: &mut Vec<Expr>,
    ) {
        let (mut rel, columns) = (rel.clone(), rel.columns());
        // A LATERAL subquery that is correlated only in its conditions is an ordinary join.
        if graph.mask(&self.free_columns(&rel)) != 0 && !self.rel_is_volatile(&rel) {
            rel = self.pull_correlated(rel, &columns, if join_type == JoinType::Inner { conditions } else { &mut on });
        }
        graph.relations.push(Relation { rel, columns, join_type, on, requires: 0, is_lateral: false, distinct: None });
    }

    /// Takes the equalities between columns of inner relations out of `conditions`, and returns the sets of columns
    /// that they make equal.
    fn equivalence_classes(&self, graph: &JoinGraph, conditions: &mut Vec<Expr>) -> Vec<Vec<Id>> {
        let is_inner = |id: &Id| {
            graph
                .relations
                .iter()
                .any(|relation| relation.join_type == JoinType::Inner && relation.columns.contains(id))
        };
        let mut classes: Vec<Vec<Id>> = Vec::new();
        conditions.retain(|condition| {
            let Some((Expr::Column(a), Expr::Column(b), _)) = equality(condition) else { return true };
            let (ty, other) = (&self.columns[*a].ty, &self.columns[*b].ty);
            if a == b
                || !is_inner(a)
                || !is_inner(b)
                || !has_same_key_encoding(ty, other)
                || self.equal(*a, Expr::Column(*b), other).is_none()
            {
                return true;
            }
            let mut merged: Vec<Id> =
                classes.extract_if(.., |class| class.contains(a) || class.contains(b)).flatten().collect();
            merged.extend([*a, *b]);
            merged.sort_unstable();
            merged.dedup();
            classes.push(merged);
            false
        });
        classes
    }

    /// Adds conditions that make all `members` equal.
    fn derive_equalities(
        &self,
        graph: &JoinGraph,
        class: usize,
        members: &[Id],
        conditions: &mut Vec<(Expr, Option<usize>)>,
    ) {
        let constant = conditions.iter().find_map(|(condition, _)| {
            let (left, right, types) = equality(condition)?;
            [(left, right, types[1]), (right, left, types[0])].into_iter().find_map(|(column, value, ty)| {
                let Expr::Column(id) = column else { return None };
                let is_fixed = graph.mask(&self.uses([value])) == 0 && !self.has_subquery(value);
                if !members.contains(id) || !is_fixed || !has_same_key_encoding(&self.columns[*id].ty, ty) {
                    return None;
                }
                let others = members.iter().filter(|member| *member != id);
                others.map(|member| self.equal(*member, value.clone(), ty)).collect::<Option<Vec<Expr>>>()
            })
        });
        if let Some(derived) = constant {
            return conditions.extend(derived.into_iter().map(|condition| (condition, None)));
        }
        for (at, a) in members.iter().enumerate() {
            for b in &members[at + 1..] {
                let condition = self.equal(*a, Expr::Column(*b), &self.columns[*b].ty);
                conditions.push((condition.expect("the members of a class have comparable types"), Some(class)));
            }
        }
    }

    /// `column = value`, if that needs no conversion.
    fn equal(&self, column: Id, value: Expr, ty: &Type) -> Option<Expr> {
        let own = &self.columns[column].ty;
        let function = resolve_binary(BinaryOp::Equal, own, ty).ok()?;
        let is_direct = has_same_key_encoding(own, &function.left) && has_same_key_encoding(ty, &function.right);
        is_direct.then(|| Expr::Binary(Box::new((function, Expr::Column(column), value))))
    }

    fn add_distinct(&mut self, graph: &mut JoinGraph, ordinal: usize) {
        let relation = &graph.relations[ordinal];
        let (mut values, mut keys, mut conditions) = (Vec::new(), Vec::new(), Vec::new());
        for condition in &relation.on {
            let (Some((own, _)), Expr::Binary(binary)) = (self.hash_key(condition, &relation.columns), condition)
            else {
                return;
            };
            let (mut binary, is_left) = (binary.clone(), std::ptr::eq(own, &binary.1));
            let (side, ty) = if is_left { (&mut binary.1, &binary.0.left) } else { (&mut binary.2, &binary.0.right) };
            keys.push(if let Expr::Column(id) = side {
                *id
            } else {
                let id = self.new_column("", ty);
                values.push((id, std::mem::replace(side, Expr::Column(id))));
                id
            });
            conditions.push(Expr::Binary(binary));
        }
        if keys.is_empty() {
            return;
        }
        let relation = &mut graph.relations[ordinal];
        relation.distinct = Some(relation.rel.clone().map(values).distinct(&keys));
        relation.columns.extend(keys);
        for expr in conditions {
            let relations = graph.mask(&self.uses([&expr]));
            graph.conditions.push(Condition { expr, relations, class: None, for_distinct: Some(ordinal) });
        }
    }
}

/// The sides of an equality whose values compare without conversion, and their types.
fn equality(condition: &Expr) -> Option<(&Expr, &Expr, [&Type; 2])> {
    let Expr::Binary(binary) = condition else { return None };
    let (function, left, right) = &**binary;
    (function.op == BinaryOp::Equal && has_same_key_encoding(&function.left, &function.right)).then_some((
        left,
        right,
        [&function.left, &function.right],
    ))
}
