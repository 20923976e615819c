//! The effects of a plan besides its result. They decide how the session runs it.

use super::Body;
use super::binder::{Binder, Prerequisite};
use crate::parse::Statement;
use crate::parse::ddl::Change;

/// The effects of a statement with all its parts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effects {
    /// The number of its parts that change rows.
    pub writers: usize,
    /// The command that a read-only transaction refuses it as. Changes of temporary tables do not count.
    pub read_only_refusal: Option<&'static str>,
    /// It is a utility statement or a plain EXPLAIN.
    pub is_utility: bool,
    /// It is one INSERT, UPDATE or DELETE.
    pub is_single_change: bool,
    /// FOR UPDATE or FOR SHARE locks rows anywhere in it.
    pub locks: bool,
    /// It may wait for an advisory lock.
    pub may_wait: bool,
    /// It signals other sessions, which cannot be rolled back.
    pub signals: bool,
    /// It draws from sequences.
    pub draws: bool,
}

impl Effects {
    /// The effects of plain EXPLAIN, which runs nothing.
    pub(super) fn of_explain() -> Effects {
        Effects { is_utility: true, ..Effects::default() }
    }

    pub(super) fn of(body: &Body, binder: &Binder<'_>) -> Effects {
        let parts = binder.prerequisites.iter().filter_map(|it| match it {
            Prerequisite::Part(part) => Some(&part.body),
            _ => None,
        });
        let targets = || parts.clone().chain([body]).filter_map(Body::target);
        let (writers, locks) = (targets().count(), binder.locking > 0);
        let writes_stored = targets().any(|table| !table.is_temporary());
        let locks_stored = locks && binder.tables.iter().any(|table| !table.is_temporary());
        let read_only_refusal = match body {
            Body::Utility(statement) => match &**statement {
                Statement::Ddl(ddl) if !matches!(ddl.change, Change::Analyze(_)) => Some(ddl.tag),
                Statement::SetDefault(statement) => Some(statement.tag),
                _ => None,
            },
            Body::Select(_) | Body::CopyOut(..) if locks_stored && !writes_stored => Some("SELECT FOR UPDATE"),
            _ => (writes_stored || locks_stored).then(|| body.command()),
        };
        Effects {
            writers,
            read_only_refusal,
            is_utility: matches!(body, Body::Utility(_)),
            is_single_change: writers == 1 && matches!(body, Body::Insert(_) | Body::Change(_)),
            locks,
            may_wait: binder.may_wait,
            signals: binder.signals,
            draws: !binder.sequences.is_empty(),
        }
    }

    /// Whether it does nothing but read. Other effects of its functions are up to the transaction.
    pub fn only_reads(&self) -> bool {
        self.writers == 0 && !self.is_utility && !self.locks
    }

    /// Whether it locks rows only to change them, and leaves no trace when it is retried.
    pub fn is_plain_change(&self) -> bool {
        self.is_single_change && !(self.locks || self.may_wait || self.signals || self.draws)
    }
}
