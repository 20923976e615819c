//! MERGE: a join of the source with the target, which also chooses each row's action and computes its new values.

use std::sync::Arc;

use crate::answer::Column;
use crate::bind::binder::{Binder, Typed};
use crate::bind::level::Level;
use crate::bind::name_scope::Clause;
use crate::bind::needs::On;
use crate::bind::queries::joins::FromTree;
use crate::bind::row_security::writes::WritePolicies;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::functions::BinaryOp;
use crate::logical::conditions::{conjuncts, null};
use crate::logical::expression::Expr;
use crate::logical::query::{BoundQuery, BoundScan, BoundSource};
use crate::logical::relational::{JoinKind, Node};
use crate::logical::statement::{BoundMerge, RowAction};
use crate::parse::privileges::Privileges;
use crate::parse::{Merge, MergeAction, MergeClause};
use crate::types::Type;
use crate::value::Value;

struct BoundClause {
    matched: bool,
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

impl Binder<'_> {
    pub(crate) fn merge_statement(&mut self, merge: &Merge) -> Result<BoundMerge, Error> {
        if self.reads_xmin {
            return Err(Error::unsupported("the system column xmin in a statement with MERGE", "Use UPDATE."));
        }
        let (table, relation) = self.target_relation(&merge.target, "MERGE")?;
        self.level = Level::new(Some(relation), Clause::Set);
        self.level.use_all();
        let (mut sources, mut source) =
            (vec![BoundSource::Table(Box::new(BoundScan::everything(table.clone())))], None);
        self.join_all(std::slice::from_ref(&merge.source), &mut sources, &mut source)?;
        if self.level.lateral.first() == Some(&1) {
            let message = format!("invalid reference to FROM-clause entry for table \"{}\"", table.name);
            return Err(Error::new(SqlState::UNDEFINED_TABLE, message));
        }
        let on = conjuncts(Some(self.bind_condition(&merge.on, Clause::Join)?));
        let clauses = merge.clauses.iter().map(|clause| self.when_clause(&table, clause));
        let clauses = clauses.collect::<Result<Vec<_>, _>>()?;
        if clauses.iter().all(|clause| clause.action == RowAction::Nothing) {
            self.need_columns(&table, Privileges::SELECT, &[]);
        }
        let actions: Vec<RowAction> = clauses.iter().map(|clause| clause.action).collect();
        let WritePolicies { filter, checks, guards } = self.merge_policies(&table, &actions)?;
        if let BoundSource::Table(access) = &mut sources[0] {
            access.policies = filter;
        }
        let key = table.needs_row_key().then(|| self.level.key_place(0));
        let witness = key.unwrap_or_else(|| table.key_columns()[0]);
        let kind = if clauses.iter().all(|clause| clause.matched) { JoinKind::Inner } else { JoinKind::Left };
        let left = Box::new(source.ok_or_else(|| Error::internal("MERGE has no source"))?);
        let tree = FromTree::Join { left, right: Box::new(FromTree::Relation(0)), kind, on };
        let (joined, layout) = self.join_tree(sources, Some(tree), Vec::new())?;
        let placed = |mut expr: Expr| {
            expr.map_columns(&mut |place| {
                layout.iter().position(|used| *used == place).expect("every column used comes out of the join")
            });
            expr
        };

        // The clause is chosen in a step of its own, so that each condition is evaluated once.
        let choice = clauses.iter().enumerate().map(|(index, clause)| {
            let applies = Expr::IsNull { operand: Box::new(Expr::Column(witness)), negated: clause.matched };
            let chosen = match guards.iter().find(|(action, _)| *action == clause.action) {
                Some((_, guard)) => case(vec![(guard.clone(), number(index))]),
                None => number(index),
            };
            let Some(condition) = clause.condition.clone() else { return (applies, chosen) };
            (Expr::Case { branches: vec![(applies, condition)], otherwise: Box::new(Expr::boolean(false)) }, chosen)
        });
        let mut output: Vec<_> = joined.types().into_iter().enumerate().map(|(n, ty)| (Expr::Column(n), ty)).collect();
        let chosen = Typed::new(Expr::Column(output.len()), Type::Int64);
        output.push((placed(case(choice.collect())), Type::Int64));
        let input = Box::new(Node::Project { input: Box::new(joined), output });

        let types = || table.columns.iter().map(|column| column.ty.clone()).enumerate();
        let mut output: Vec<_> = types().map(|(n, ty)| (placed(Expr::Column(n)), ty)).collect();
        for (n, ty) in types() {
            let mut branches = Vec::new();
            for (index, clause) in clauses.iter().enumerate().filter(|(_, clause)| !clause.new_row.is_empty()) {
                let applies = self.binary(BinaryOp::Equal, chosen.clone(), Typed::new(number(index), Type::Int64))?;
                branches.push((applies.expr, placed(clause.new_row[n].clone())));
            }
            output.push((case(branches), ty));
        }
        output.push((chosen.expr, Type::Int64));
        output.extend(key.map(|place| (placed(Expr::Column(place)), Type::Bytea)));
        let columns = output.iter().map(|(_, ty)| Column::plain("?column?", ty.clone())).collect();
        Ok(BoundMerge {
            target: self.routed_target(table)?,
            rows: BoundQuery::of_node(Node::Project { input, output }, columns),
            actions,
            checks,
        })
    }

    fn when_clause(&mut self, table: &Arc<Table>, clause: &MergeClause) -> Result<BoundClause, Error> {
        // WHEN NOT MATCHED does not see the target.
        let visible = usize::from(!clause.matched)..self.level.relations.len();
        let scope = Clause::MergeWhen.seeing(visible.clone());
        let condition = clause.condition.as_ref().map(|it| self.bind_condition(it, scope)).transpose()?;
        let (action, new_row) = match &clause.action {
            MergeAction::Nothing => (RowAction::Nothing, Vec::new()),
            MergeAction::Delete => {
                self.need(table, Privileges::DELETE, On::Table);
                (RowAction::Delete, Vec::new())
            }
            MergeAction::Update(assignments) => (RowAction::Update, self.new_row(table, assignments)?),
            MergeAction::Insert { values: None, .. } => {
                self.need_columns(table, Privileges::INSERT, &[]);
                (RowAction::Insert, self.defaults(table, &[])?)
            }
            MergeAction::Insert { columns, overriding, values: Some(values) } => {
                let rows = self.within(Clause::Values.seeing(visible), |binder| {
                    let targets = binder.insert_targets(table, columns)?;
                    binder.insert_rows(values, table, &targets, !columns.is_empty(), *overriding)
                })?;
                (RowAction::Insert, rows.row(0).cloned().collect())
            }
        };
        Ok(BoundClause { matched: clause.matched, condition, action, new_row })
    }
}
