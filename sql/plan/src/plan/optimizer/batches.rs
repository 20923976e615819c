//! Preparing a bound tree for the batch executor. It keeps the written join order, and decorrelates subqueries.
//!
//! Decorrelation and recursion read parts of the tree several times. Parts that could return other rows each time are
//! materialized.

use super::{Optimizer, deeper};
use crate::error::Error;
use crate::plan::expression::Expr;
use crate::plan::level::WindowCall;
use crate::plan::limits::check_limits;
use crate::plan::relational::{JoinKind, Node};
use crate::plan::routine_call::Calls as _;
use crate::plan::select::{SelectPlan, Source};
use crate::plan::volatile::acts;

/// The row executor polls its operators recursively, so deeper trees would need too much stack.
const DEPTH_MAX: usize = 100;

/// How well the batch executor runs a tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Support {
    /// It would refuse it or return wrong rows.
    None,
    /// Only as a last resort: it fails on some nested subqueries, and calls volatile functions for more rows than needed.
    Fallback,
    Full,
}

pub(super) fn support(node: &Node) -> Support {
    support_within(node, 0)
}

/// Whether the batch executor would have to nest more operands of AND or OR than it can plan in time.
fn has_long_junction(node: &Node) -> bool {
    const PARTS_MAX: usize = 1000;
    let mut found = matches!(node, Node::Filter { conditions, .. } | Node::Join { on: conditions, .. }
        if conditions.len() > PARTS_MAX);
    for expr in node.own_expressions() {
        expr.walk(&mut |part| {
            // Without a subquery, it evaluates a long one as a single function.
            if let Expr::And(parts) | Expr::Or(parts) = part {
                found |= parts.len() > PARTS_MAX && part.has_subquery();
            }
        });
    }
    found
}

/// `levels` counts the correlated subqueries around the node.
fn support_within(node: &Node, levels: usize) -> Support {
    // The row executor runs the leaves, so they may call routines, but a restart must not repeat any effects.
    let has_calls = match node {
        Node::Rows(plan) => plan.repeats_effects(),
        _ => node.own_expressions().into_iter().any(Expr::calls_routine),
    };
    if has_calls || has_long_junction(node) {
        return Support::None;
    }
    let expressions = match node {
        Node::Rows(plan) => plan.output.iter().chain(&plan.filter).collect(),
        _ => node.own_expressions(),
    };
    let is_dependent = matches!(node, Node::Lateral { .. }) || expressions.iter().any(|expr| expr.has_subquery());
    let is_refused = match node {
        Node::Join { kind, on, .. } | Node::Lateral { kind, on, .. } => {
            *kind != JoinKind::Inner && on.iter().any(Expr::has_subquery)
        }
        Node::Limit { ties, .. } => !ties.is_empty(),
        Node::Window { calls, .. } => calls.iter().any(WindowCall::needs_row_executor),
        _ => false,
    };
    // Decorrelation reads the input twice, and runs a subquery once for all rows with equal arguments.
    if is_refused || (is_dependent && node.is_volatile()) || expressions.iter().any(|expr| acts(expr).is_some()) {
        return Support::None;
    }
    let is_volatile = match node {
        Node::Rows(plan) => plan.is_volatile() || plan.has_effects(),
        _ => expressions.iter().any(|expr| expr.is_volatile()),
    };
    let mut support = if is_volatile { Support::Fallback } else { Support::Full };
    let mut correlated = |plan: &Node| {
        let nested = levels + usize::from(plan.refers_outside());
        let own = if nested > 1 { Support::Fallback } else { Support::Full };
        support = support.min(own).min(deeper(|| support_within(plan, nested)));
    };
    for expr in expressions {
        expr.walk(&mut |part| {
            if let Expr::Subquery(subquery) = part {
                correlated(&subquery.plan);
            }
        });
    }
    let mut inputs = node.inputs();
    if let Node::Lateral { right, .. } = node {
        correlated(right);
        inputs.truncate(1);
    }
    inputs.into_iter().fold(support, |support, input| support.min(deeper(|| support_within(input, levels))))
}

pub(super) fn is_deep(node: &Node) -> bool {
    let mut pending = vec![(node, 0)];
    while let Some((node, depth)) = pending.pop() {
        if depth > DEPTH_MAX {
            return true;
        }
        // A chain of UNION becomes one operator.
        let step = usize::from(!matches!(node, Node::Set { kind: crate::plan::relational::SetKind::Union, .. }));
        pending.extend(node.inputs().into_iter().map(|input| (input, depth + step)));
    }
    false
}

/// The number of leading inputs that run once for each run of the operator.
fn plain_inputs(node: &Node) -> usize {
    if matches!(node, Node::Lateral { .. } | Node::Recursive { .. }) { 1 } else { usize::MAX }
}

/// Whether a query that the operator runs repeatedly has a local CTE.
fn runs_local_cte(node: &Node) -> bool {
    let mut has_one = |query: &Node| query.contains(|node| matches!(node, Node::With { .. }));
    node.any_subquery(&mut has_one) || node.inputs().into_iter().skip(plain_inputs(node)).any(has_one)
}

impl Optimizer<'_, '_> {
    /// Optimizes the leaves of a query's tree. The operators above them keep their order.
    pub(super) fn for_batches(&mut self, plan: &mut SelectPlan) -> Result<(), Error> {
        match &mut plan.source {
            Source::Relational(node) => self.leaves(node, false),
            _ => Ok(()),
        }
    }

    /// Makes an operator a leaf, which the row executor runs. Its plain inputs stay on the batch executor.
    fn move_to_rows(&mut self, node: &mut Node) -> Result<(), Error> {
        let count = plain_inputs(node);
        for input in node.inputs_mut().into_iter().take(count).filter(|input| !matches!(input, Node::Rows(_))) {
            let batches = self.batch_query(input.take())?;
            // The optimizer does not look into an operator.
            *input = self.appended(vec![batches]).into_node();
        }
        *node = self.row_plan(&node.take().into_query(), None)?.plan.into_node();
        Ok(())
    }

    fn batch_query(&mut self, mut node: Node) -> Result<SelectPlan, Error> {
        deeper(|| self.leaves(&mut node, false))?;
        let mut plan = node.into_query();
        plan.estimates.id = self.next_id();
        Ok(plan)
    }

    /// Replaces a tree with a reference to a new CTE.
    fn materialize(&mut self, node: &mut Node) -> Result<(), Error> {
        let (index, query) = (self.binder.ctes.len(), node.clone().into_query());
        let columns = query.columns.clone();
        let source = self.binder.materialize("subquery", columns.clone(), query).into_source(0..columns.len());
        self.binder.ctes[index].plan = self.batch_query(node.take())?;
        *node = SelectPlan::of_source(source, columns).into_node();
        Ok(())
    }

    /// `is_repeated`: the batch executor may read the node more than once.
    fn leaves(&mut self, node: &mut Node, is_repeated: bool) -> Result<(), Error> {
        check_limits()?;
        let has_local_cte = runs_local_cte(node);
        if is_repeated && (has_local_cte || node.has_choice()) && node.is_self_contained() && !node.is_volatile() {
            self.materialize(node)?;
        } else if has_local_cte {
            return self.move_to_rows(node);
        }
        if let Node::Rows(plan) = node {
            return self.query(plan, None);
        }
        let mut result = Ok(());
        node.own_expressions_mut(&mut |expr| {
            if result.is_ok() {
                result = self.leaves_within(expr);
            }
        });
        result?;
        let is_repeated = is_repeated || plain_inputs(node) == 1 || node.any_subquery(&mut |_| true);
        node.inputs_mut().into_iter().try_for_each(|input| deeper(|| self.leaves(input, is_repeated)))
    }

    fn leaves_within(&mut self, expr: &mut Expr) -> Result<(), Error> {
        let mut result = Ok(());
        expr.rewrite(&mut |part| {
            let Expr::Subquery(subquery) = part else { return None };
            let mut subquery = subquery.clone();
            let members = subquery.kind.members_mut().iter_mut();
            let done = members.map(|member| &mut member.operand).try_for_each(|operand| self.leaves_within(operand));
            if let Err(error) = done.and_then(|()| deeper(|| self.leaves(&mut subquery.plan, true))) {
                result = Err(error);
            }
            Some(Expr::Subquery(subquery))
        });
        result
    }
}
