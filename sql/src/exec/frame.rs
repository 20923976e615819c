//! The context in which one plan of a statement runs.

use std::ops::Deref;

use super::Run;
use super::cte::LocalCtes;
use crate::error::Error;
use crate::plan::expression::{Scope, Slot};
use crate::plan::operator::SMALL_WORK_MEMORY;

/// An operator that cannot spill may exceed the work memory by this many times its part above the default, because
/// restarting the whole query costs more than spilling one sort.
const HASH_MEMORY_FACTOR: usize = 2;

/// A statement's execution, with the arguments that the operators around a plan have bound for it.
#[derive(Clone, Copy)]
pub struct Frame<'a> {
    run: &'a Run,
    /// By argument number.
    pub arguments: &'a [Slot],
    /// The local CTEs of the innermost query around the plan that has any.
    pub(super) ctes: Option<&'a LocalCtes<'a>>,
    /// If memory runs out, the query starts again on the batch executor, which can spill.
    pub(super) can_restart: bool,
    /// The bytes that a sort or a grouping may hold before it restarts. It hides [`Run::work_memory`].
    pub(super) work_memory: usize,
}

impl Deref for Frame<'_> {
    type Target = Run;

    fn deref(&self) -> &Run {
        self.run
    }
}

impl<'a> Frame<'a> {
    /// For a plan that is not correlated.
    pub fn new(run: &'a Run) -> Frame<'a> {
        Frame { run, arguments: &[], ctes: None, can_restart: false, work_memory: run.work_memory }
    }

    /// The scope of the plan's expressions.
    pub fn scope(&self) -> Scope<'a> {
        Scope { arguments: self.arguments, ..self.run.scope() }
    }

    pub(super) fn with<'b>(&self, arguments: &'b [Slot]) -> Frame<'b>
    where
        'a: 'b,
    {
        Frame { arguments, ..*self }
    }

    /// For a stage whose input must not be read again. Only the session's memory limit applies.
    pub(super) fn without_restart(&self) -> Frame<'a> {
        Frame { can_restart: false, work_memory: usize::MAX >> 8, ..*self }
    }

    /// Its arguments with further ones.
    pub(super) fn bind(&self, more: impl IntoIterator<Item = (usize, Slot)>) -> Vec<Slot> {
        let mut arguments = self.arguments.to_vec();
        for (number, value) in more {
            if arguments.len() <= number {
                arguments.resize(number + 1, Slot::Value(crate::value::Value::Null));
            }
            arguments[number] = value;
        }
        arguments
    }

    /// For an operator that holds `bytes` and cannot spill. Where a restart is no longer possible, only the session's
    /// memory limit applies.
    pub(super) fn admit(&self, bytes: usize) -> Result<(), Error> {
        let allowance = HASH_MEMORY_FACTOR * self.run.work_memory.saturating_sub(SMALL_WORK_MEMORY);
        if self.can_restart { self.check_memory(bytes.saturating_sub(allowance)) } else { Ok(quorate_budget::check()?) }
    }
}
