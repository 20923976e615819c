//! The values that a statement computes before its first row, or once when they are first needed.
//!
//! The list of them keeps its shape through the optimizer, because expressions name a value by its position. The types
//! are therefore generic over the query `Q` and the statement `S` of a stage.

use super::expression::Expr;
use super::query::BoundQuery;
use super::statement::BoundStatement;
use crate::cast::Cast;
use crate::types::Type;

/// A computation that runs before the statement. Expressions refer to its result by its index.
#[derive(Clone, Debug)]
pub enum InitPlan<Q, S> {
    /// A subquery with one column and at most one row.
    Scalar(Box<Q>),
    /// A subquery with one column; the result is an array.
    List(Box<Q>, ListResult),
    /// A `List` that has become a semi join, or a named relation, whose rows the executor supplies.
    Unused,
    /// Whether a subquery has any row.
    Exists(Box<Q>),
    /// A data-modifying CTE; the result is the rows of its RETURNING.
    Part(Box<StatementPart<S>>),
    /// Another one, which calls user-defined routines or has side effects.
    Timed(Box<TimedInitPlan<Q, S>>),
    /// `txid_current()`.
    TxidCurrent,
    /// `txid_status(expr)`.
    TxidStatus(Expr),
}

/// The result of an [`InitPlan::List`].
#[derive(Clone, Debug)]
pub struct ListResult {
    /// The type of the subquery's column.
    pub element: Type,
    /// Converts the array once, instead of for each row that is compared with it.
    pub cast: Option<Box<Cast>>,
    /// Whether it is only compared with, so that a [`SpilledList`](super::spilled_list::SpilledList) may replace it.
    pub may_spill: bool,
}

/// An [`InitPlan`] as the binder makes it.
pub type BoundInitPlan = InitPlan<BoundQuery, BoundStatement>;

/// An [`InitPlan`] that calls routines or has side effects.
#[derive(Clone, Debug)]
pub struct TimedInitPlan<Q, S> {
    pub init_plan: InitPlan<Q, S>,
    pub timing: Timing,
}

/// A part of a statement that runs exactly once and to completion.
#[derive(Clone, Debug)]
pub struct StatementPart<S> {
    /// INSERT, UPDATE or DELETE; or the query of a COPY or CREATE TABLE AS that has other parts.
    pub body: S,
    /// Whether anything reads its rows. If not, it runs after the main statement, as in PostgreSQL.
    pub is_read: bool,
    /// The materialized CTEs up to it that may lock rows. They would skip changed rows, so they are completed before it
    /// and before the main statement.
    pub locking_ctes: Vec<usize>,
}

/// When a [`TimedInitPlan`] runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    /// When a [`Callee::Subquery`](super::routine_call::Callee::Subquery) needs it.
    Lazy,
    /// Before the first row. It writes nothing, and its error counts only if its value is read.
    Speculative,
    /// Before the first row. It may write, so any error fails the statement.
    Required,
}

impl BoundInitPlan {
    pub(crate) fn list(query: Box<BoundQuery>, element: Type) -> BoundInitPlan {
        BoundInitPlan::List(query, ListResult { element, cast: None, may_spill: false })
    }

    pub(crate) fn list_result(&mut self) -> Option<&mut ListResult> {
        match self {
            BoundInitPlan::List(_, result) => Some(result),
            BoundInitPlan::Timed(timed) => timed.init_plan.list_result(),
            _ => None,
        }
    }

    pub(crate) fn timed(self, timing: Timing) -> BoundInitPlan {
        BoundInitPlan::Timed(Box::new(TimedInitPlan { init_plan: self, timing }))
    }

    /// Its query, if it has one.
    pub(crate) fn query(&self) -> Option<&BoundQuery> {
        match self {
            BoundInitPlan::Scalar(plan) | BoundInitPlan::List(plan, _) | BoundInitPlan::Exists(plan) => Some(plan),
            BoundInitPlan::Timed(timed) => timed.init_plan.query(),
            _ => None,
        }
    }

    pub(crate) fn is_lazy(&self) -> bool {
        matches!(self, BoundInitPlan::Timed(timed) if timed.timing == Timing::Lazy)
    }
}
