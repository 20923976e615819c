//! Keeps planning within the statement's time, memory and stack.
//!
//! A short text can have a huge plan, because inlined CTEs, views and some expressions are copied for each use. A copy
//! cannot be interrupted, so its memory is requested before it is made.

use quorate_budget::Charge;

use super::query::{BoundQuery, BoundSource};
use super::relational::Node;
use crate::error::Error;

/// To be called between the steps of planning.
///
/// # Errors
/// 57014 after a cancel request or a timeout, and 53200 if the session holds too much memory.
pub fn check_limits() -> Result<(), Error> {
    crate::cancel::check_interrupt()?;
    Ok(quorate_budget::check()?)
}

/// The memory that the session holds.
pub(crate) fn session_memory() -> usize {
    Charge::current().usage().memory as usize
}

/// As [`check_limits`], before a part of a plan that takes `bytes` may be copied.
pub(crate) fn admit_copy(bytes: usize) -> Result<(), Error> {
    if bytes > quorate_budget::SMALL {
        quorate_budget::admit(bytes)?;
    }
    check_limits()
}

impl BoundQuery {
    /// Whether a bound query nests more than `levels` operators.
    pub(crate) fn is_deeper_than(&self, levels: usize) -> bool {
        let Some(below) = levels.checked_sub(1) else { return true };
        match &self.source {
            BoundSource::Subquery(inner, _) => inner.is_deeper_than(below),
            BoundSource::Locked(locked) => locked.rows.is_deeper_than(below),
            BoundSource::Relational(node) => node.is_deeper_than(levels),
            _ => false,
        }
    }
}

impl Node {
    fn is_deeper_than(&self, levels: usize) -> bool {
        let Some(below) = levels.checked_sub(1) else { return true };
        matches!(self, Node::Rows(plan) if plan.is_deeper_than(levels))
            || self.inputs().into_iter().any(|input| input.is_deeper_than(below))
            || self.any_subquery(&mut |query| query.is_deeper_than(below))
    }
}
