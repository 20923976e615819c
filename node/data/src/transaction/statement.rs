//! The running statement: its declarations, its lock timeout and its read view.

use std::any::Any;
use std::collections::BTreeSet;
use std::time::Duration;

use quorate_async_trait::async_trait;
use quorate_sql::error::Error;
use quorate_sql::storage::{Declarations, DetachedReadView, Isolation, ReadOnlyScope, StatementControl};
use quorate_txn::coordinator::LockWaitLimit;

use super::state::FastPath;
use super::{GlobalSnapshotAt, SessionTransaction};

impl SessionTransaction {
    fn declare_read_only(&mut self, scope: ReadOnlyScope) {
        if let Some(weak) = &mut self.weak {
            if scope == ReadOnlyScope::Statement && !self.is_retry && weak.isolation == Isolation::RepeatableRead {
                weak.read_view.global_snapshot_at = GlobalSnapshotAt::Scan;
            }
        } else if self.txn.snapshot().is_none() {
            // A READ ONLY block must see one snapshot however long it runs, and a retried statement must not conflict
            // again.
            let any = scope == ReadOnlyScope::Block || self.is_retry;
            self.checks.may_predate_snapshot = scope == ReadOnlyScope::Block && self.statement.has_begun;
            self.global_snapshot_at = if any { GlobalSnapshotAt::Any } else { GlobalSnapshotAt::Scan };
            self.statement.fast_path = (self.statement.is_first_attempt && !any).then_some(FastPath::Lease);
        }
    }
}

#[async_trait]
impl StatementControl for SessionTransaction {
    fn declare(&mut self, declarations: Declarations) {
        let Declarations {
            read_only,
            is_plain_change,
            planned_tables_only,
            allows_partial,
            yields_to_writers,
            excluded_readers,
            has_retry_savepoint,
        } = declarations;
        if has_retry_savepoint {
            self.txn.note_retry_savepoint();
        }
        if let Some(allowed) = allows_partial {
            self.statement.partial.allowed = allowed;
            self.tables.end_planning();
        }
        self.statement.scope.is_complete |= planned_tables_only;
        if let Some(scope) = read_only {
            self.declare_read_only(scope);
        }
        if is_plain_change {
            self.statement.fast_path = self.may_be_optimistic().then_some(FastPath::Optimistic);
            self.weak.iter_mut().for_each(|weak| weak.is_plain_change = true);
        }
        self.tables.yields |= yields_to_writers;
        if let Some(readers) = excluded_readers {
            self.tables.excluded_readers = readers;
        }
    }

    fn set_lock_timeout(&mut self, timeout: Option<Duration>) {
        self.statement.lock_timeout = timeout;
        let otherwise = if self.weak.is_some() { LockWaitLimit::Unbounded } else { LockWaitLimit::Configured };
        self.txn.set_lock_wait_limit(timeout.map_or(otherwise, LockWaitLimit::Fixed));
    }

    fn is_optimistic(&mut self) -> bool {
        self.try_begin_optimistic()
    }

    fn may_skip_locks(&self) -> bool {
        self.statement.is_first_attempt && self.weak.is_none()
    }

    fn take_skipped_sets(&mut self) -> Vec<u32> {
        if self.statement.partial.omitted_sets.is_empty() {
            return Vec::new();
        }
        // The slots of an evicted set have no set number.
        let numbers =
            self.statement.partial.omitted_sets.drain(..).map(|set| self.database.router.number_of(set).unwrap_or(0));
        numbers
            .collect::<BTreeSet<_>>()
            .into_iter()
            .filter(|number| self.statement.partial.reported.insert(*number))
            .collect()
    }

    async fn end(&mut self) -> Result<(), Error> {
        self.validate_view().await
    }

    async fn restart(&mut self) -> Result<(), Error> {
        self.reset_for_retry().await
    }

    async fn detach_read_view(&mut self) -> Result<Option<DetachedReadView>, Error> {
        self.detach().await
    }

    fn swap_read_view(&mut self, view: &mut dyn Any) {
        let weak = self.weak.as_mut().expect("only such transactions detach views");
        std::mem::swap(&mut weak.read_view, view.downcast_mut().expect("it was detached here"));
    }

    fn refuse_leases_in_view(&mut self) {
        self.weak.iter_mut().for_each(|weak| weak.read_view.view.refuse_leases());
    }

    fn renew_read_view(&mut self) -> Option<DetachedReadView> {
        self.begin_nested_view()
    }
}
