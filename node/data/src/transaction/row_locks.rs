//! The special ways to lock rows. `keys` and `foreign_keys` send the requests.

use std::time::Duration;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_levels::Feature;
use quorate_sql::error::Error;
use quorate_sql::parse::TableLock;
use quorate_sql::storage::{LockStrength, ParentCheck, Placement, RowFate, RowLock, RowLocks, SeenAt, SeenIn};
use quorate_txn::coordinator::LockWaitLimit;
use quorate_txn::protocol::{LockMode, Span};

use super::SessionTransaction;

#[async_trait]
impl RowLocks for SessionTransaction {
    async fn lock_before(&mut self, keys: &[(Placement, Bytes)], next: &[(Placement, Bytes)]) -> Result<(), Error> {
        self.txn.read_as_of(None);
        self.will_write(keys).await?;
        self.lock_two_steps(keys, next).await
    }

    async fn lock_ahead(&mut self, keys: &[(Placement, Bytes)], strength: LockStrength) -> Result<(), Error> {
        self.txn.read_as_of(None);
        self.lock_pipelined(keys, strength).await
    }

    async fn lock_scanned(&mut self, keys: &[(Placement, Bytes)], strength: LockStrength) -> Result<usize, Error> {
        self.will_write(keys).await?;
        self.lock_scanned_keys(keys, strength).await
    }

    async fn lock_parents(
        &mut self,
        rows: &[(Placement, Bytes)],
        entries: &[(Placement, Bytes)],
    ) -> Result<Vec<Option<Bytes>>, Error> {
        self.txn.read_as_of(None);
        // The usage of the parent table may have to wait for DDL.
        if self.database.table_locks.has_ddl_locks() {
            Box::pin(self.txn.release_checks_ahead()).await.map_err(self.fail())?;
        }
        self.will_share(rows).await?;
        self.check_parents(rows, entries).await
    }

    fn can_check_parents_ahead(&self) -> bool {
        self.weak.is_some()
            && self.locks.has_lock_modes
            && self.statement.optimistic.is_none()
            && self.database.feature_level() >= Feature::ChecksWithInserts.level()
    }

    fn expect_parents(&mut self, checks: Vec<ParentCheck>) {
        self.statement.expected_parents = checks;
    }

    async fn guard_entries(&mut self, entries: &[(Placement, Bytes)]) -> Result<bool, Error> {
        self.txn.read_as_of(None);
        self.guard(entries).await
    }

    async fn wait_for_deletes(&mut self, keys: &[(Placement, Bytes)]) -> Result<Option<Vec<Option<Bytes>>>, Error> {
        self.txn.read_as_of(None);
        self.probe_keys(keys).await
    }

    async fn lock_all_rows(
        &mut self,
        placement: Placement,
        prefix: Bytes,
        mode: TableLock,
        wait: bool,
    ) -> Result<(), Error> {
        self.relies_on_map().await?;
        if !wait {
            self.txn.set_lock_wait_limit(LockWaitLimit::Fixed(Duration::ZERO));
        }
        let admits_lockers =
            mode < TableLock::Exclusive && self.database.feature_level() >= Feature::TableShares.level();
        let mode = if admits_lockers { LockMode::TableShare } else { LockMode::Shared };
        let span = Span::prefix(prefix);
        for set in self.sets(placement).await? {
            self.tables.log.ranges.push((set, span.clone()));
            self.txn.lock_range_explicitly(set, span.clone(), mode).await.map_err(self.fail())?;
            self.note_write_in(set);
        }
        Ok(())
    }

    async fn release_row_locks(&mut self) -> Result<bool, Error> {
        if self.weak.is_none() || !self.locks.has_lock_modes {
            return Ok(false);
        }
        self.weak.iter_mut().for_each(|weak| weak.locked_ahead = 0);
        self.txn.unlock_since_savepoint().await.map(|()| true).map_err(self.fail())
    }

    fn seen_at(&mut self, seen_in: SeenIn<'_>) -> Option<SeenAt> {
        self.retain_history(seen_in)
    }

    fn keeps_seen_versions(&mut self, lock: RowLock) -> bool {
        self.lock_mode(lock.strength) == LockMode::KeyShare && self.locks_in_fixed_view(lock)
    }

    async fn lock_seen_row(
        &mut self,
        row: &(Placement, Bytes),
        strength: LockStrength,
        seen_at: &SeenAt,
    ) -> Result<RowFate, Error> {
        self.lock_and_find_fate(row, strength, seen_at).await
    }

    fn may_reuse_key(&mut self, placement: Placement, key: &Bytes) -> bool {
        self.may_replace_deleted_row(placement, key)
    }
}
