//! The locks that foreign keys and ON CONFLICT take or wait for, from feature level 4 on (rule 31, guards).
//!
//! A child's check locks its parents where that costs no further round trip, or where a conflict at the commit would
//! cost much. Otherwise only its commit claims them. Beyond the limit of a replica set's key shares, the check locks
//! the parent table's whole range there.

use bytes::Bytes;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::key;
use quorate_sql::storage::{Placement, ReadMode};
use quorate_txn::coordinator::KeyCheck;
use quorate_txn::protocol::SetId;

use super::SessionTransaction;
use super::keys::{batch_of, in_key_order};
use crate::store::catalog::range_of;

/// A serializable check of more parents than this locks them.
const UNLOCKED_PARENTS_MAX: usize = 16;

impl SessionTransaction {
    /// See [`quorate_sql::storage::RowLocks::lock_parents`].
    pub(super) async fn check_parents(
        &mut self,
        rows: &[(Placement, Bytes)],
        entries: &[(Placement, Bytes)],
    ) -> Result<Vec<Option<Bytes>>, Error> {
        if !self.locks.has_lock_modes {
            return self.get_keys(entries, ReadMode::Validated).await;
        }
        self.relies_on_map().await?;
        let (mut by_set, mut values) = (self.by_set(rows, false).await?, vec![None; entries.len()]);
        // An entry that the transaction has written needs no lock and no request.
        for (set, positions) in by_set.iter_mut().filter(|_| !entries.is_empty()) {
            for at in
                positions.extract_if(.., |at| self.txn.has_buffered_write(*set, &entries[*at].1)).collect::<Vec<_>>()
            {
                let own = self.txn.get(*set, std::slice::from_ref(&entries[at].1)).await;
                values[at] = own.map_err(self.fail())?.pop().flatten();
            }
        }
        by_set.retain(|(_, positions)| !positions.is_empty());
        let check = |(set, positions): &(SetId, Vec<usize>)| {
            let keys_of =
                |all: &[(Placement, Bytes)]| positions.iter().filter_map(|at| Some(all.get(*at)?.1.clone())).collect();
            KeyCheck { set: *set, rows: keys_of(rows), reads: keys_of(entries) }
        };
        for part in by_set.extract_if(.., |(set, _)| self.txn.has_too_many_key_shares(*set)).collect::<Vec<_>>() {
            let found = Box::pin(self.check_under_range_lock(check(&part))).await?;
            part.1.into_iter().zip(found).for_each(|(at, value)| values[at] = value);
        }
        let checks = Vec::from_iter(by_set.iter().map(check));
        let is_worth_locking = self.weak.is_some() || self.is_retry || rows.len() > UNLOCKED_PARENTS_MAX;
        if !self.txn.can_claim_checked_rows(&checks) {
            self.end_optimistic().await?;
        } else if !is_worth_locking || self.statement.optimistic.is_some() {
            checks.iter().for_each(|check| self.txn.claim_key_shares(check.set, &check.rows));
            return self.get_keys(entries, ReadMode::Validated).await;
        }
        if checks.is_empty() {
            return Ok(values);
        }
        // A statement that may have waited must not become optimistic.
        self.statement.fast_path = None;
        self.validate_before_locking().await?;
        let found = match Box::pin(self.txn.check_keys(&checks)).await.map_err(self.fail()) {
            // The set may have left the database. A changed map makes the statement retry.
            Err(error) if error.code == SqlState::SYSTEM_ERROR => {
                return Err(Box::pin(self.compare_pending()).await.err().unwrap_or(error));
            }
            found => found?,
        };
        self.read_from.get_or_insert(checks[0].set);
        self.weak.iter_mut().for_each(|weak| weak.caught_up.clear());
        for ((_, positions), found) in by_set.into_iter().zip(found) {
            positions.into_iter().zip(found).for_each(|(at, value)| values[at] = value);
        }
        Ok(values)
    }

    /// Lets the request that locks these new keys carry the leading expected checks that go to the same set. Each is
    /// built as [`Self::check_parents`] will build it.
    pub(super) fn announce_parent_checks(&mut self, keys: &[(Placement, Bytes)]) {
        let expected = std::mem::take(&mut self.statement.expected_parents);
        let owner = |(placement, _): &(Placement, Bytes)| match placement {
            Placement::Slot(slot) if !self.is_closed(*slot) => Some(self.catalog_snapshot.map.owner(*slot)),
            _ => None,
        };
        let Some(set) = keys.first().and_then(owner) else { return };
        let are_in_set = |keys: &[(Placement, Bytes)]| keys.iter().all(|key| owner(key) == Some(set));
        if !are_in_set(keys) || self.txn.has_too_many_key_shares(set) || self.database.table_locks.has_ddl_locks() {
            return;
        }
        let checks = expected.into_iter().take_while(|check| are_in_set(&check.rows)).filter_map(|check| {
            let pairs = check.rows.into_iter().zip(check.entries).map(|((_, row), (_, entry))| (row, entry));
            let (rows, reads): (Vec<_>, _) =
                pairs.filter(|(_, entry)| !self.txn.has_buffered_write(set, entry)).unzip();
            (!rows.is_empty()).then_some(KeyCheck { set, rows, reads })
        });
        let checks = checks.collect();
        self.txn.announce_checks(checks);
    }

    /// Locks all rows of the parent table in the check's set against writers, and returns the values of its reads.
    async fn check_under_range_lock(&mut self, check: KeyCheck) -> Result<Vec<Option<Bytes>>, Error> {
        let KeyCheck { set, rows, reads } = check;
        for storage_id in rows.iter().filter_map(|row| key::storage_id(row)) {
            if !self.locks.locked_parents.contains(&(set, storage_id)) {
                self.validate_before_locking().await?;
                let (start, end) = range_of(storage_id);
                self.txn.lock_range(set, start, end).await.map_err(self.fail())?;
                self.locks.locked_parents.push((set, storage_id));
            }
        }
        self.get_relied_on(set, &reads).await.map_err(self.fail())
    }

    /// See [`quorate_sql::storage::RowLocks::guard_entries`].
    pub(super) async fn guard(&mut self, entries: &[(Placement, Bytes)]) -> Result<bool, Error> {
        if !self.locks.has_lock_modes || !self.is_read_committed() {
            return Ok(false);
        }
        self.relies_on_map().await?;
        // Without the parent's lock, a child would be refused instead of made to wait.
        self.statement.fast_path = None;
        self.end_optimistic().await?;
        let batch = batch_of(entries, &self.by_set(entries, true).await?);
        Box::pin(self.txn.guard(&batch)).await.map_err(self.fail())?;
        Ok(true)
    }

    /// See [`quorate_sql::storage::RowLocks::wait_for_deletes`].
    pub(super) async fn probe_keys(
        &mut self,
        keys: &[(Placement, Bytes)],
    ) -> Result<Option<Vec<Option<Bytes>>>, Error> {
        if !self.locks.has_lock_modes || !self.is_read_committed() {
            return Ok(None);
        }
        self.statement.fast_path = None;
        self.relies_on_map().await?;
        self.validate_before_locking().await?;
        let by_set = self.by_set(keys, false).await?;
        let batch = batch_of(keys, &by_set);
        let found = Box::pin(self.txn.probe(&batch)).await.map_err(self.fail())?;
        self.weak.iter_mut().for_each(|weak| weak.caught_up.clear());
        Ok(Some(in_key_order(keys.len(), by_set, &batch, found)))
    }
}
