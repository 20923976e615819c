//! The special ways to lock rows. An ordinary lock is a read with [`super::ReadMode::Lock`].

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use quorate_async_trait::async_trait;

use super::{DetachedReadView, LockStrength, Placement, RowLock};
use crate::catalog::Catalog;
use crate::error::Error;
use crate::parse::TableLock;

/// A time at which a cursor saw its rows.
#[derive(Clone)]
pub struct SeenAt {
    /// The committed catalog at that time.
    pub catalog: Arc<Catalog>,
    /// Retains the later versions of rows. Only storage knows the type.
    pub history: Arc<dyn Any + Send + Sync>,
}

/// The time for [`RowLocks::seen_at`].
#[derive(Clone, Copy)]
pub enum SeenIn<'a> {
    /// The snapshot of a detached read view, or else of the current one.
    ReadView(Option<&'a DetachedReadView>),
    /// The present, for rows that are still locked.
    Locks,
}

/// What other transactions have done to a row since it was seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowFate {
    /// The row still has its key. It may have been updated.
    Kept,
    /// The row was deleted. Another row may have its key.
    Deleted,
    /// The row has got another key, or storage cannot tell.
    Lost,
}

/// The arguments of one call of [`RowLocks::lock_parents`].
#[derive(Debug)]
pub struct ParentCheck {
    /// The parent rows.
    pub rows: Vec<(Placement, Bytes)>,
    /// The entry of each row.
    pub entries: Vec<(Placement, Bytes)>,
}

/// The row locks of one transaction.
#[async_trait]
pub trait RowLocks: Send {
    /// Locks `keys` exclusively. The caller will lock `next` right afterwards, so they may be locked in the same round
    /// trip, but are never held during a wait for `keys`.
    async fn lock_before(&mut self, keys: &[(Placement, Bytes)], next: &[(Placement, Bytes)]) -> Result<(), Error>;
    /// May lock the leading free ones of these rows, which belong to pipelined statements, one each.
    async fn lock_ahead(&mut self, keys: &[(Placement, Bytes)], strength: LockStrength) -> Result<(), Error>;
    /// Locks rows that the client's last scan has just returned, in that order, without waiting. Returns the number of
    /// leading rows that are locked and unchanged. The caller must lock the others with [`super::Transaction::get`].
    async fn lock_scanned(&mut self, keys: &[(Placement, Bytes)], strength: LockStrength) -> Result<usize, Error>;
    /// For a foreign key check: holds parent `rows` as FOR KEY SHARE does, and then reads `entries` as
    /// [`super::ReadMode::Validated`]. Each entry has the placement of the row at its position. Without entries, it
    /// fails with 40001 if the rows have changed together with something that was read before.
    async fn lock_parents(
        &mut self,
        rows: &[(Placement, Bytes)],
        entries: &[(Placement, Bytes)],
    ) -> Result<Vec<Option<Bytes>>, Error>;
    /// Whether [`Self::expect_parents`] may be called, and can save round trips.
    fn can_check_parents_ahead(&self) -> bool {
        false
    }
    /// Announces that the next read is a [`super::ReadMode::UniqueCheck`] of new keys. Unless one has a row, the caller
    /// then only writes, and calls [`Self::lock_parents`] for these checks in their order. They may share its round
    /// trip, but no parent is held during a wait for the keys.
    fn expect_parents(&mut self, _checks: Vec<ParentCheck>) {}
    /// At READ COMMITTED, keeps transactions that have read these removed index entries from committing until this one
    /// ends. A read view that begins afterwards shows all children that will ever rely on them. Returns whether it did.
    async fn guard_entries(&mut self, entries: &[(Placement, Bytes)]) -> Result<bool, Error>;
    /// At READ COMMITTED, waits for transactions that may be deleting these keys, and reads the newest values without
    /// locking or validating them. `None` if the transaction cannot do so.
    async fn wait_for_deletes(&mut self, keys: &[(Placement, Bytes)]) -> Result<Option<Vec<Option<Bytes>>>, Error>;
    /// For LOCK TABLE in SHARE or a stronger `mode`: locks all keys with this prefix, present or not, against writers.
    /// 55P03 if they are not free and it may not `wait`.
    async fn lock_all_rows(
        &mut self,
        placement: Placement,
        prefix: Bytes,
        mode: TableLock,
        wait: bool,
    ) -> Result<(), Error>;
    /// Below SERIALIZABLE, releases the row locks that were first taken since the savepoint just rolled back to, if it
    /// can. Returns whether it does so.
    async fn release_row_locks(&mut self) -> Result<bool, Error>;
    /// At READ COMMITTED, the time for [`Self::lock_seen_row`]. `None` if storage keeps no history of keys, and at the
    /// other levels, where a row that has changed since it was seen cannot be written.
    fn seen_at(&mut self, _seen_in: SeenIn<'_>) -> Option<SeenAt> {
        None
    }
    /// Whether `lock` admits updates, and the read view is fixed, as a cursor's is. Storage then returns a locked row
    /// only if it is the one that the view has under that key, so the caller may use the view's version.
    fn keeps_seen_versions(&mut self, _lock: RowLock) -> bool {
        false
    }
    /// Locks the key of a row that was seen earlier, and finds out whether it still belongs to that row.
    async fn lock_seen_row(
        &mut self,
        _row: &(Placement, Bytes),
        _strength: LockStrength,
        _seen_at: &SeenAt,
    ) -> Result<RowFate, Error> {
        Ok(RowFate::Kept)
    }
    /// Whether a new row with this key needs a [reuse tombstone](crate::key::reuse_tombstone), because the transaction
    /// may have deleted the previous one.
    fn may_reuse_key(&mut self, _placement: Placement, _key: &Bytes) -> bool {
        false
    }
}
