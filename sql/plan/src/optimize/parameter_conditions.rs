//! Decides the parts of conditions that depend only on parameters, such as the first half of `$1 IS NULL OR a = $1`.
//!
//! The pass runs over the bound statement, so values change no names, types or privileges. It leaves the conditions of
//! row-level security alone. Each decision is an [`Assumption::Fact`], so a plan serves all values that decide alike.

use super::grow_stack;
use crate::context::EvalContext;
use crate::logical::assumptions::{self, Assumption};
use crate::logical::conditions::conjuncts;
use crate::logical::cte::MaterializedCte;
use crate::logical::expression::{Expr, Scope};
use crate::logical::init_plan::{BoundInitPlan, InitPlan};
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::relational::Node;
use crate::logical::statement::{BoundInsertSource, BoundStatement, ChangedRows};
use crate::value::Value;

/// The pass over one statement.
pub(crate) struct ParameterConditions<'a> {
    pub context: &'a dyn EvalContext,
    /// The values of a plan that runs only once. They replace all parameters in conditions.
    pub constants: Option<&'a [Value]>,
}

/// Whether the values of the parameters determine its value for the whole statement.
fn is_decided_by_parameters(expr: &Expr) -> bool {
    expr.has_parameters() && expr.needs_only_parameters() && expr.is_immutable()
}

impl ParameterConditions<'_> {
    pub(crate) fn apply(
        &self,
        statement: &mut BoundStatement,
        init_plans: &mut [BoundInitPlan],
        ctes: &mut [MaterializedCte],
    ) {
        self.statement(statement);
        init_plans.iter_mut().for_each(|init_plan| self.init_plan(init_plan));
        ctes.iter_mut().for_each(|cte| self.query(&mut cte.plan));
    }

    fn statement(&self, statement: &mut BoundStatement) {
        match statement {
            BoundStatement::Select(query) => self.query(query),
            BoundStatement::CopyOut(query, ..) => self.query(query),
            BoundStatement::Merge(merge) => self.query(&mut merge.rows),
            BoundStatement::Insert(insert) => {
                if let BoundInsertSource::Query(query, _) = &mut insert.source {
                    self.query(query);
                }
            }
            BoundStatement::Change(change) => match &mut change.rows {
                ChangedRows::Filtered(conditions) => self.conditions(conditions),
                ChangedRows::FromQuery(query) => self.query(query),
            },
            BoundStatement::CopyIn(_) | BoundStatement::Utility(_) => {}
        }
    }

    fn init_plan(&self, init_plan: &mut BoundInitPlan) {
        match init_plan {
            InitPlan::Scalar(query) | InitPlan::List(query, _) | InitPlan::Exists(query) => self.query(query),
            InitPlan::Part(part) => self.statement(&mut part.body),
            InitPlan::Timed(timed) => grow_stack(|| self.init_plan(&mut timed.init_plan)),
            InitPlan::Unused | InitPlan::TxidCurrent | InitPlan::TxidStatus(_) => {}
        }
    }

    fn query(&self, query: &mut BoundQuery) {
        query.filter.iter_mut().for_each(|filter| self.condition(filter));
        grow_stack(|| match &mut query.source {
            BoundSource::Subquery(input, _) => self.query(input),
            BoundSource::Locked(locks) => self.query(&mut locks.rows),
            BoundSource::Relational(node) => self.node(node),
            _ => {}
        });
    }

    fn node(&self, node: &mut Node) {
        match node {
            Node::Rows(query) => self.query(query),
            Node::Filter { conditions, .. }
            | Node::Join { on: conditions, .. }
            | Node::Lateral { on: conditions, .. } => self.conditions(conditions),
            _ => {}
        }
        node.own_expressions_mut(&mut |expr| self.subqueries(expr));
        node.inputs_mut().into_iter().for_each(|input| grow_stack(|| self.node(input)));
    }

    fn subqueries(&self, expr: &mut Expr) {
        expr.rewrite(&mut |part| {
            let Expr::Subquery(subquery) = part else { return None };
            let mut subquery = subquery.clone();
            grow_stack(|| self.node(&mut subquery.plan));
            Some(Expr::Subquery(subquery))
        });
    }

    /// For a list of conjuncts, of which one may turn into several.
    fn conditions(&self, conditions: &mut Vec<Expr>) {
        for mut condition in std::mem::take(conditions) {
            let was_conjunction = matches!(condition, Expr::And(_));
            self.condition(&mut condition);
            if was_conjunction {
                conditions.push(condition);
            } else {
                conditions.extend(conjuncts(Some(condition)));
            }
        }
    }

    fn condition(&self, condition: &mut Expr) {
        self.decide(condition);
        let Some(constants) = self.constants else { return };
        let scope = Scope { parameters: constants, ..Scope::of(self.context) };
        condition.rewrite(&mut |part| {
            is_decided_by_parameters(part).then(|| part.eval(&scope, &[]).ok().map(Expr::Constant))?
        });
    }

    /// The value of a boolean expression for the plan's parameters, if they determine it. An error is left for the rows
    /// that reach the expression.
    fn outcome(&self, test: &Expr) -> Option<Value> {
        if !is_decided_by_parameters(test) {
            return None;
        }
        let evaluate = |parameters: &[Value]| test.eval(&Scope { parameters, ..Scope::of(self.context) }, &[]).ok();
        let outcome = assumptions::values().and_then(|values| evaluate(&values));
        assumptions::record(format!("{test:?}"), || {
            let test = test.clone();
            Assumption::Fact { assumed: outcome.clone(), measure: Box::new(move |scope| test.eval(scope, &[]).ok()) }
        });
        outcome
    }

    fn decide(&self, condition: &mut Expr) {
        if !condition.has_parameters() {
            return;
        }
        if is_decided_by_parameters(condition) {
            if let Some(outcome) = self.outcome(condition) {
                *condition = Expr::Constant(outcome);
            }
            return;
        }
        let neutral = Value::Bool(matches!(condition, Expr::And(_)));
        grow_stack(|| match condition {
            Expr::And(operands) | Expr::Or(operands) => {
                operands.iter_mut().for_each(|operand| self.decide(operand));
                operands.retain(|operand| !matches!(operand, Expr::Constant(value) if *value == neutral));
                if operands.len() <= 1 {
                    *condition = operands.pop().unwrap_or(Expr::Constant(neutral));
                }
            }
            Expr::Not(operand) => self.decide(operand),
            Expr::Binary(binary) => {
                self.choose(&mut binary.1);
                self.choose(&mut binary.2);
            }
            _ => self.choose(condition),
        });
    }

    /// Replaces a CASE or COALESCE over columns by the alternative that the parameters choose.
    fn choose(&self, expr: &mut Expr) {
        // The binder has shaped the statement for its subqueries and calls, so none may disappear.
        if !expr.uses_columns() || expr.is_relational() || expr.must_await() || expr.is_volatile() {
            return;
        }
        if let Some(chosen) = self.chosen(expr) {
            *expr = chosen.clone();
        }
    }

    fn chosen<'e>(&self, expr: &'e Expr) -> Option<&'e Expr> {
        match expr {
            Expr::Case { branches, otherwise } => {
                for (test, result) in branches {
                    if self.outcome(test)? == Value::Bool(true) {
                        return Some(result);
                    }
                }
                Some(otherwise)
            }
            Expr::Coalesce(operands) => {
                let (last, others) = operands.split_last()?;
                for operand in others {
                    let test = Expr::IsNull { operand: Box::new(operand.clone()), negated: true };
                    if self.outcome(&test)? == Value::Bool(true) {
                        return Some(operand);
                    }
                }
                Some(last)
            }
            _ => None,
        }
    }
}
