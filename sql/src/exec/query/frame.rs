//! The context in which one plan of a statement runs.

use std::ops::Deref;
use std::sync::Arc;

use super::Run;
use super::cte::LocalCtes;
use crate::error::Error;
use crate::exec::spill::{SpillContext, Spool, SpoolSpace};
use crate::logical::expression::{ExecParam, Scope};
use crate::scratch::Scratch;

/// A statement's execution, plus the arguments that enclosing operators have bound for one of its plans.
#[derive(Clone, Copy)]
pub struct Frame<'a> {
    run: &'a Run,
    /// The values that enclosing operators pass to a correlated plan, indexed by argument number.
    pub arguments: &'a [ExecParam],
    /// The local CTEs of the innermost enclosing query that has local CTEs.
    pub(super) ctes: Option<&'a LocalCtes<'a>>,
    /// The innermost `WorkTable`, such as the input rows of a recursive query's current step.
    work_table: Option<&'a WorkTable<'a>>,
    /// Whether operators may spill to disk. False if the input is small and the groups must be returned in order,
    /// because spilling reorders them.
    pub(crate) may_spill: bool,
}

/// The input rows for one run of a plan that an operator runs repeatedly, such as the step of a recursive query. The
/// table exists only while the operator pulls from that plan.
pub(crate) struct WorkTable<'a> {
    pub number: usize,
    pub rows: &'a Spool,
    pub outer: Frame<'a>,
}

impl WorkTable<'_> {
    pub(crate) fn frame(&self) -> Frame<'_> {
        Frame { work_table: Some(self), ..self.outer }
    }
}

impl Deref for Frame<'_> {
    type Target = Run;

    fn deref(&self) -> &Run {
        self.run
    }
}

impl SpillContext for Frame<'_> {
    fn may_spill(&self) -> bool {
        self.may_spill
    }

    fn spill_threshold(&self) -> usize {
        self.run.spill_threshold()
    }

    fn has_fixed_work_memory(&self) -> bool {
        self.context.settings.work_memory().is_some()
    }

    fn scratch(&self) -> &Arc<Scratch> {
        &self.context.session_state.scratch
    }

    fn spool_space(&self) -> &Arc<SpoolSpace> {
        self.run.spool_space()
    }
}

impl<'a> Frame<'a> {
    /// The frame of an uncorrelated plan.
    pub fn new(run: &'a Run) -> Frame<'a> {
        Frame { run, arguments: &[], ctes: None, work_table: None, may_spill: true }
    }

    /// The scope of the plan's expressions.
    pub fn scope(&self) -> Scope<'a> {
        Scope { arguments: self.arguments, ..self.run.scope() }
    }

    pub(crate) fn with<'b>(&self, arguments: &'b [ExecParam]) -> Frame<'b>
    where
        'a: 'b,
    {
        Frame { arguments, ..*self }
    }

    /// The frame's arguments, extended by `more`.
    pub(crate) fn bind(&self, more: impl IntoIterator<Item = (usize, ExecParam)>) -> Vec<ExecParam> {
        let mut arguments = self.arguments.to_vec();
        for (number, value) in more {
            if arguments.len() <= number {
                arguments.resize(number + 1, ExecParam::Value(crate::value::Value::Null));
            }
            arguments[number] = value;
        }
        arguments
    }

    pub(super) fn work_rows(&self, number: usize) -> Result<&'a Spool, Error> {
        let mut tables = std::iter::successors(self.work_table, |table| table.outer.work_table);
        let table = tables.find(|table| table.number == number);
        table.map(|table| table.rows).ok_or_else(|| Error::internal("a work table is not bound"))
    }
}
