//! MERGE: a join of the source with the target, which also chooses each row's action and computes its new values.

use std::sync::Arc;

use super::values::too_many_values;
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::level::Level;
use crate::bind::name_scope::Clause;
use crate::bind::privileges::PrivilegeScope;
use crate::bind::queries::joins::FromTree;
use crate::bind::row_security::writes::WritePolicies;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::functions::BinaryOp;
use crate::logical::conditions::{conjunction, conjuncts, null};
use crate::logical::expression::Expr;
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::relational::{JoinKind, Node};
use crate::logical::statement::{BoundMerge, RowAction};
use crate::parse::ddl::TriggerEvent;
use crate::parse::privileges::Privileges;
use crate::parse::{Merge, MergeAction, MergeClause, MergeMatch};
use crate::response::Column;
use crate::types::Type;
use crate::value::Value;

struct BoundClause {
    rows: MergeMatch,
    condition: Option<Expr>,
    action: RowAction,
    /// Empty unless it inserts or updates.
    new_row: Vec<Expr>,
}

fn number(index: usize) -> Expr {
    Expr::Constant(Value::Int64(index as i64))
}

fn case(branches: Vec<(Expr, Expr)>) -> Expr {
    if branches.is_empty() { null() } else { Expr::Case { branches, otherwise: Box::new(null()) } }
}

/// `condition` where `guard` is true, and false without evaluating it elsewhere.
fn only_if(guard: Expr, condition: Expr) -> Expr {
    Expr::Case { branches: vec![(guard, condition)], otherwise: Box::new(Expr::boolean(false)) }
}

fn event_of(clause: &MergeClause) -> Option<TriggerEvent> {
    match clause.action {
        MergeAction::Insert { .. } => Some(TriggerEvent::Insert),
        MergeAction::Update(_) => Some(TriggerEvent::Update),
        MergeAction::Delete => Some(TriggerEvent::Delete),
        MergeAction::Nothing => None,
    }
}

impl Binder<'_> {
    pub(crate) fn merge_statement(&mut self, merge: &Merge) -> Result<BoundMerge, Error> {
        if self.reads_xmin {
            return Err(Error::unsupported("the system column xmin in a statement with MERGE", "Use UPDATE."));
        }
        let events = Vec::from_iter(merge.clauses.iter().filter_map(event_of));
        let (table, relation) = self.target_relation(&merge.target, &events, "MERGE")?;
        self.level = Level::new(Some(relation), Clause::Set);
        self.level.use_all();
        self.level.is_of_merge = true;
        let (mut sources, mut source) = (vec![self.stored_source(&table, None)?], None);
        self.join_all(std::slice::from_ref(&merge.source), &mut sources, &mut source)?;
        if self.level.lateral.first() == Some(&1) {
            let message = format!("invalid reference to FROM-clause entry for table \"{}\"", table.name);
            return Err(Error::new(SqlState::UNDEFINED_TABLE, message));
        }
        let on = conjuncts(Some(self.bind_condition(&merge.on, Clause::Join)?));
        let on = self.with_view_conditions(on)?;
        let has = |rows| merge.clauses.iter().any(|clause| clause.rows == rows);
        let kind = match (has(MergeMatch::SourceOnly), has(MergeMatch::TargetOnly)) {
            (false, false) => JoinKind::Inner,
            (true, false) => JoinKind::Left,
            (false, true) => JoinKind::Right,
            (true, true) => JoinKind::Full,
        };
        // The rows that a view hides have no match either, and must not meet any clause.
        let (mut has_source, mut is_in_view) = (None, Vec::new());
        if has(MergeMatch::TargetOnly) {
            let relations = 1..self.level.relations.len();
            self.level.nullable.extend(relations.clone());
            let markers = relations.map(|relation| Expr::Column(self.level.presence_ordinal(relation)));
            has_source = Some(Expr::Coalesce(markers.chain([Expr::boolean(false)]).collect()));
            is_in_view = self.with_view_conditions(Vec::new())?;
        }
        let clauses = merge.clauses.iter().map(|clause| self.when_clause(&table, clause));
        let clauses = clauses.collect::<Result<Vec<_>, _>>()?;
        if clauses.iter().all(|clause| clause.action == RowAction::Nothing) {
            self.require_column_privilege(&table, Privileges::SELECT, &[]);
        }
        let actions: Vec<RowAction> = clauses.iter().map(|clause| clause.action).collect();
        let width = table.columns.len();
        let mut returning = merge.returning.as_ref().map(|items| self.returning(items, width)).transpose()?;
        let beside = returning.as_mut().map(|it| self.map_joined_columns(it, width)).unwrap_or_default();
        let WritePolicies { filter, mut checks, guards } =
            self.merge_policies(&table, &actions, returning.is_some())?;
        checks.extend(self.view_checks(&table)?);
        if let BoundSource::Table(access) = &mut sources[0] {
            access.policies = filter;
        }
        let key = (table.needs_row_key() && table.has_storage()).then(|| self.level.key_ordinal(0));
        let not_null_column = match key {
            None if table.has_storage() => table.key_columns()[0],
            None => self.level.presence_ordinal(0),
            Some(key) => key,
        };
        let left = Box::new(source.ok_or_else(|| Error::internal("MERGE has no source"))?);
        let tree = FromTree::Join { left, right: Box::new(FromTree::Relation(0)), kind, on };
        let (joined, layout) = self.join_tree(sources, Some(tree), Vec::new())?;
        let placed = |mut expr: Expr| {
            expr.map_columns(&mut |ordinal| {
                layout.iter().position(|used| *used == ordinal).expect("every column used comes out of the join")
            });
            expr
        };

        // The clause is chosen in a step of its own, so that each condition is evaluated once.
        let choice = clauses.iter().enumerate().map(|(index, clause)| {
            let negated = clause.rows != MergeMatch::SourceOnly;
            let of_target = Expr::IsNull { operand: Box::new(Expr::Column(not_null_column)), negated };
            let applies = match (clause.rows, has_source.clone()) {
                (MergeMatch::Both, Some(has_source)) => only_if(has_source, of_target),
                (MergeMatch::TargetOnly, Some(has_source)) => {
                    let is_shown = conjunction(is_in_view.clone()).unwrap_or(of_target);
                    only_if(Expr::Not(Box::new(has_source)), is_shown)
                }
                _ => of_target,
            };
            let chosen = match guards.iter().find(|(action, _)| *action == clause.action) {
                Some((_, guard)) => case(vec![(guard.clone(), number(index))]),
                None => number(index),
            };
            let Some(condition) = clause.condition.clone() else { return (applies, chosen) };
            (only_if(applies, condition), chosen)
        });
        let mut output: Vec<_> = joined.types().into_iter().enumerate().map(|(n, ty)| (Expr::Column(n), ty)).collect();
        let chosen = TypedExpr::new(Expr::Column(output.len()), Type::Int64);
        output.push((placed(case(choice.collect())), Type::Int64));
        let input = Box::new(Node::Project { input: Box::new(joined), output });

        let types = || table.columns.iter().map(|column| column.ty.clone()).enumerate();
        let mut output: Vec<_> = types().map(|(n, ty)| (placed(Expr::Column(n)), ty)).collect();
        for (n, ty) in types() {
            let mut branches = Vec::new();
            for (index, clause) in clauses.iter().enumerate().filter(|(_, clause)| !clause.new_row.is_empty()) {
                let applies =
                    self.binary(BinaryOp::Equal, chosen.clone(), TypedExpr::new(number(index), Type::Int64))?;
                branches.push((applies.expr, placed(clause.new_row[n].clone())));
            }
            output.push((case(branches), ty));
        }
        output.push((chosen.expr, Type::Int64));
        output.extend(
            beside.iter().map(|ordinal| (placed(Expr::Column(*ordinal)), self.level.column_at(*ordinal).1.ty.clone())),
        );
        output.extend(key.map(|ordinal| (placed(Expr::Column(ordinal)), Type::Bytea)));
        let columns = output.iter().map(|(_, ty)| Column::plain("?column?", ty.clone())).collect();
        Ok(BoundMerge {
            target: self.routed_target(table)?,
            rows: BoundQuery::of_node(Node::Project { input, output }, columns),
            actions,
            checks,
            returning,
        })
    }

    fn when_clause(&mut self, table: &Arc<Table>, clause: &MergeClause) -> Result<BoundClause, Error> {
        let visible = clause.rows.visible(self.level.relations.len());
        let scope = Clause::MergeWhen.with_relations(visible.clone());
        let condition = clause.condition.as_ref().map(|it| self.bind_condition(it, scope)).transpose()?;
        let (action, new_row) = match &clause.action {
            MergeAction::Nothing => (RowAction::Nothing, Vec::new()),
            MergeAction::Delete => {
                self.require_privilege(table, Privileges::DELETE, PrivilegeScope::Table);
                (RowAction::Delete, Vec::new())
            }
            MergeAction::Update(assignments) => (
                RowAction::Update,
                self.in_scope(Clause::Set.with_relations(visible), |binder| binder.new_row(table, assignments, None))?,
            ),
            MergeAction::Insert { values: None, .. } => {
                self.require_column_privilege(table, Privileges::INSERT, &[]);
                (RowAction::Insert, self.in_scope(Clause::Values, |binder| binder.defaults(table, &[]))?)
            }
            MergeAction::Insert { columns, overriding, values: Some(values) } => {
                let rows = self.in_scope(Clause::Values.with_relations(visible), |binder| {
                    let (targets, excess) = match binder.written_view(table).filter(|_| columns.is_empty()) {
                        Some(view) => view.implied_targets(),
                        None => (binder.insert_targets(table, columns)?, None),
                    };
                    let rows = binder.insert_rows(values, table, &targets, !columns.is_empty(), *overriding);
                    rows.map_err(|error| excess.filter(|_| error.message == too_many_values().message).unwrap_or(error))
                })?;
                (RowAction::Insert, rows.row(0).cloned().collect())
            }
        };
        Ok(BoundClause { rows: clause.rows, condition, action, new_row })
    }
}
