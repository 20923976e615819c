//! Relations whose rows may be different each time they are read.
//!
//! A *volatile* one calls functions such as `random()`, or locks rows. Another may have a *choice*, as LIMIT has among
//! ties, which depends on its plan and on the order in which rows arrive.

use super::expression::Expr;
use super::query::{BoundQuery, BoundSource, Grouping};
use super::relational::Node;
use crate::error::Error;

impl BoundQuery {
    /// Whether its rows may be different each time.
    pub fn is_volatile(&self) -> bool {
        let source = match &self.source {
            BoundSource::OneRow | BoundSource::Virtual(..) | BoundSource::InitPlanRows(_) | BoundSource::Cte(_) => {
                false
            }
            BoundSource::Table(access) => access.lock.is_some() || access.policies.iter().any(is_volatile),
            BoundSource::Locked(_) => true,
            BoundSource::Values(rows) => rows.iter().flatten().any(Expr::is_volatile),
            BoundSource::Series(series) => {
                [&series.start, &series.stop, &series.step].iter().any(|expr| expr.is_volatile())
            }
            BoundSource::Unnest(array, _) => array.is_volatile(),
            BoundSource::Subquery(plan, _) => plan.is_volatile(),
            BoundSource::Relational(node) => return node.is_volatile(),
        };
        let grouped = self.grouping.iter().flat_map(Grouping::expressions).any(Expr::is_volatile);
        let limits = self.limit.iter().chain(&self.offset);
        source || grouped || self.output.iter().chain(&self.filter).chain(limits).any(Expr::is_volatile)
    }

    /// Whether the query itself has FOR UPDATE or FOR SHARE.
    pub(crate) fn locks_rows(&self) -> bool {
        match &self.source {
            BoundSource::Table(access) => access.lock.is_some(),
            other => matches!(other, BoundSource::Locked(_)),
        }
    }
}

/// Whether LIMIT and OFFSET may leave out rows.
pub(crate) fn skips_rows(limit: Option<&Expr>, offset: Option<&Expr>) -> bool {
    let is_zero = |count: &Expr| matches!(count, Expr::Constant(count) if count.as_i64().unwrap_or(0) == 0);
    limit.is_some() || !offset.is_none_or(is_zero)
}

impl Node {
    /// Whether its rows may be different each time.
    pub fn is_volatile(&self) -> bool {
        let own = match self {
            Node::Rows(plan) => plan.is_volatile(),
            Node::WorkTable { .. } => false,
            _ => self.own_expressions().into_iter().any(is_volatile),
        };
        own || self.inputs().into_iter().any(Node::is_volatile)
    }

    /// Whether it reads a work table or a local CTE that is defined outside it.
    pub(crate) fn reads_work_table(&self) -> bool {
        fn reads(node: &Node, inside: &mut Vec<usize>) -> bool {
            let around = inside.len();
            match node {
                Node::WorkTable { id, .. } => return !inside.contains(id),
                Node::Recursive { id, .. } => inside.push(*id),
                Node::With { ctes, .. } => inside.extend(ctes.iter().map(|cte| cte.id)),
                _ => {}
            }
            let found = node.any_subquery(&mut |query| reads(query, inside))
                || node.inputs().into_iter().any(|input| reads(input, inside));
            inside.truncate(around);
            found
        }
        reads(self, &mut Vec::new())
    }
}

/// Whether an expression, or a subquery in it, may be different each time.
pub(crate) fn is_volatile(expr: &Expr) -> bool {
    let mut found = expr.is_volatile();
    expr.walk(&mut |part| {
        if let Expr::Subquery(subquery) = part {
            found |= subquery.plan.is_volatile();
        }
    });
    found
}

fn affects_other_sessions(function: &str) -> bool {
    const PREFIXES: [&str; 5] = ["pg_advisory_", "pg_try_advisory_", "pg_notify", "pg_cancel_", "pg_terminate_"];
    PREFIXES.iter().any(|prefix| function.starts_with(prefix))
}

/// Whether a call of this built-in function changes anything.
pub(crate) fn has_side_effects(function: &str) -> bool {
    affects_other_sessions(function)
        || crate::functions::changes_replication(function)
        || matches!(function, "nextval" | "setval" | "set_config" | "setseed" | "pg_stat_statements_reset")
}

/// The name of a function in `expr` that locks, notifies or signals.
pub(crate) fn find_cross_session_call(expr: &Expr) -> Option<String> {
    let mut found = None;
    expr.walk(&mut |part| match part {
        Expr::Function(function, _) if affects_other_sessions(&function.name) => {
            found = Some(function.name.clone());
        }
        _ => {}
    });
    found
}

/// 0A000 if [`find_cross_session_call`] finds a call in these expressions: the caller would evaluate it twice, or for
/// rows that are never returned.
pub(crate) fn refuse_cross_session_calls(exprs: &[Expr], clause: &str) -> Result<(), Error> {
    let hint = "Call it in an outer query: SELECT f(id) FROM (SELECT id FROM … LIMIT n) chosen.";
    exprs
        .iter()
        .find_map(find_cross_session_call)
        .map_or(Ok(()), |name| Err(Error::unsupported(format_args!("{name}() {clause}"), hint)))
}
