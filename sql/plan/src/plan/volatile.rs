//! Relations whose rows may be different each time they are read, as those with `random()` in them.
//!
//! SQL reads such a relation once, and everything that names it sees the same rows. A CTE is inlined wherever it is named,
//! so a volatile one that is named more than once is read before the first row of the statement and kept in memory.

use super::binder::{Binder, Prerequisite};
use super::expression::Expr;
use super::init_calls::Timing;
use super::joins::rows;
use super::operator::{NestedLoop, Operator, Subplans};
use super::relational::Node;
use super::routine_call::Calls as _;
use super::select::{SelectPlan, Source};
use crate::error::Error;

impl SelectPlan {
    /// Whether its rows may be different each time.
    pub fn is_volatile(&self) -> bool {
        let source = match &self.source {
            Source::OneRow | Source::Virtual(..) | Source::Kept(_) => false,
            Source::Table(access) => access.lock.is_some() || access.policies.iter().any(is_volatile),
            Source::Locked(_) => true,
            Source::Values(rows) => rows.iter().flatten().any(Expr::is_volatile),
            Source::Series(series) => [&series.start, &series.stop, &series.step].iter().any(|expr| expr.is_volatile()),
            Source::Unnest(array, _) => array.is_volatile(),
            Source::Subquery(plan, _) => plan.is_volatile(),
            Source::Operator(operator) => operator.is_volatile(),
            Source::Relational(node) => return node.is_volatile(),
        };
        let grouped = self.grouping.as_ref().is_some_and(|grouping| {
            let arguments = grouping.aggregates.iter().flat_map(|call| call.parts());
            grouping.keys.iter().chain(arguments).chain(&grouping.having).any(Expr::is_volatile)
        });
        let limits = self.limit.iter().chain(&self.offset);
        source || grouped || self.output.iter().chain(&self.filter).chain(limits).any(Expr::is_volatile)
    }
}

impl Node {
    /// Whether its rows may be different each time.
    pub fn is_volatile(&self) -> bool {
        let own = match self {
            Node::Rows(plan) => plan.is_volatile(),
            Node::Work { .. } => false,
            _ => self.own_expressions().into_iter().any(is_volatile),
        };
        own || self.inputs().into_iter().any(Node::is_volatile)
    }

    /// Whether it reads the work table of a recursive query that is not part of it.
    pub(super) fn reads_work(&self) -> bool {
        fn reads(node: &Node, inside: &mut Vec<usize>) -> bool {
            match node {
                Node::Work { id, .. } => !inside.contains(id),
                Node::Recursive { id, .. } => {
                    inside.push(*id);
                    let found = node.inputs().into_iter().any(|input| reads(input, inside));
                    inside.pop();
                    found
                }
                _ => {
                    let subqueries = node.own_expressions().into_iter().any(|expr| {
                        let mut found = false;
                        expr.walk(&mut |part| {
                            if let Expr::Subquery(subquery) = part {
                                found |= reads(&subquery.plan, inside);
                            }
                        });
                        found
                    });
                    subqueries || node.inputs().into_iter().any(|input| reads(input, inside))
                }
            }
        }
        reads(self, &mut Vec::new())
    }
}

/// Whether an expression, or a subquery in it, may be different each time.
pub(super) fn is_volatile(expr: &Expr) -> bool {
    let mut found = expr.is_volatile();
    expr.walk(&mut |part| {
        if let Expr::Subquery(subquery) = part {
            found |= subquery.plan.is_volatile();
        }
    });
    found
}

impl Binder<'_> {
    /// A query whose rows are worked out once and kept, if they may be different each time.
    ///
    /// # Errors
    /// 0A000 if they depend on a row around the query, so that there is no one time to do it.
    pub(super) fn kept(&mut self, plan: SelectPlan) -> Result<SelectPlan, Error> {
        if !plan.is_volatile() {
            return Ok(plan);
        }
        if let Source::Relational(node) = &plan.source
            && (node.refers_outside() || node.reads_work())
        {
            return Err(Error::unsupported(
                "a volatile function in a correlated or recursive subquery that is read more than once",
                "Call the volatile function, such as random(), in an outer query, or store its results in a \
                 table first.",
            ));
        }
        let columns = plan.columns.clone();
        let has_effects = plan.has_effects();
        let kept = Prerequisite::Rows(Box::new(plan));
        self.prerequisites.push(if has_effects { kept.timed(Timing::Required) } else { kept });
        let slot = self.prerequisites.len() - 1;
        Ok(SelectPlan {
            output: (0..columns.len()).map(Expr::Column).collect(),
            columns,
            ..rows(Source::Kept(slot), Vec::new(), Vec::new())
        })
    }
}

impl Operator {
    fn is_volatile(&self) -> bool {
        match self {
            Operator::NestedLoop(NestedLoop { is_lazy, .. }) | Operator::Subplans(Subplans { is_lazy, .. }) => *is_lazy,
            Operator::Expand(expand) if expand.arrays.iter().any(Expr::is_volatile) => true,
            _ => self.inputs().into_iter().any(SelectPlan::is_volatile),
        }
    }
}

/// The name of a function in `expr` that locks, notifies or signals.
pub(super) fn acts(expr: &Expr) -> Option<String> {
    const ACTING: [&str; 5] = ["pg_advisory_", "pg_try_advisory_", "pg_notify", "pg_cancel_", "pg_terminate_"];
    let mut found = None;
    expr.walk(&mut |part| match part {
        Expr::Function(function, _) if ACTING.iter().any(|start| function.name.starts_with(start)) => {
            found = Some(function.name.clone());
        }
        _ => {}
    });
    found
}

/// 0A000 if one of these expressions [`acts`]: the caller would evaluate it twice, or for rows that are never returned.
pub(super) fn refuse_acting(exprs: &[Expr], place: &str) -> Result<(), Error> {
    let hint = "Call it in an outer query: SELECT f(id) FROM (SELECT id FROM … LIMIT n) chosen.";
    exprs.iter().find_map(acts).map_or(Ok(()), |name| Err(Error::unsupported(format_args!("{name}() {place}"), hint)))
}
