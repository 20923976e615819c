//! Preparing a bound tree for the batch executor, which orders and decorrelates its joins itself.

use super::{Optimizer, deeper};
use crate::error::Error;
use crate::plan::expression::Expr;
use crate::plan::level::WindowCall;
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

/// `levels` counts the correlated subqueries around the node.
fn support_within(node: &Node, levels: usize) -> Support {
    // The row executor runs the leaves, so they may call routines, but a restart must not repeat any effects.
    let has_calls = match node {
        Node::Rows(plan) => plan.has_effects(),
        _ => node.own_expressions().into_iter().any(Expr::calls_routine),
    };
    if has_calls {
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
        Node::Rows(plan) => plan.is_volatile(),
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

impl Optimizer<'_, '_> {
    /// Optimizes the leaves of a query's tree, and leaves the tree as it is.
    pub(super) fn for_batches(&mut self, plan: &mut SelectPlan) -> Result<(), Error> {
        match &mut plan.source {
            Source::Relational(node) => self.leaves(node),
            _ => Ok(()),
        }
    }

    fn leaves(&mut self, node: &mut Node) -> Result<(), Error> {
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
        node.inputs_mut().into_iter().try_for_each(|input| deeper(|| self.leaves(input)))
    }

    fn leaves_within(&mut self, expr: &mut Expr) -> Result<(), Error> {
        let mut result = Ok(());
        expr.rewrite(&mut |part| {
            let Expr::Subquery(subquery) = part else { return None };
            let mut subquery = subquery.clone();
            let members = subquery.kind.members_mut().iter_mut();
            let done = members.map(|member| &mut member.operand).try_for_each(|operand| self.leaves_within(operand));
            if let Err(error) = done.and_then(|()| deeper(|| self.leaves(&mut subquery.plan))) {
                result = Err(error);
            }
            Some(Expr::Subquery(subquery))
        });
        result
    }
}
