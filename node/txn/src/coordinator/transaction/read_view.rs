//! Read views: the client's plain reads at isolation levels below SERIALIZABLE (rule 22).
//!
//! A read view is a separate reader, with the transaction's writes overlaid on its results. Like a read-only
//! transaction, it shows one consistent state: through a quorum check, a global snapshot, or validation. The commit
//! does not validate the view's reads, so they block no other transaction. If the view fails, its transaction stays
//! intact.

use bytes::Bytes;
use futures::future::try_join_all;

use super::{Options, Page, ReadCounters, ScanRange, Transaction};
use crate::clock::Timestamp;
use crate::coordinator::error::TxnError;
use crate::protocol::{LeaderCheck, LockedRow, LogIndex, Operation, SetId};

/// A consistent state of the database, as of some instant between its first read and the end of [`ReadView::validate`].
#[derive(Debug)]
pub struct ReadView(pub(super) Box<Transaction>);

impl ReadView {
    /// As [`Transaction::take_global_snapshot`].
    pub async fn take_global_snapshot(&mut self, sets: &[SetId]) -> Result<bool, TxnError> {
        self.0.take_global_snapshot(sets).await
    }

    /// As [`Transaction::take_partial_snapshot`].
    pub async fn take_partial_snapshot(&mut self, sets: &[SetId]) -> Result<bool, TxnError> {
        self.0.take_partial_snapshot(sets).await
    }

    /// As [`Transaction::validate`]. Must be called before the results are returned to the client.
    pub async fn validate(&mut self) -> Result<(), TxnError> {
        if self.0.shared.config.faults.skip_view_validation { Ok(()) } else { self.0.validate().await }
    }

    /// As [`Transaction::take_read_counters`].
    pub fn take_read_counters(&mut self) -> ReadCounters {
        self.0.take_read_counters()
    }

    /// Makes a view that has not begun independent of leases, and so of clocks.
    pub fn refuse_leases(&mut self) {
        assert!(!self.has_begun(), "the view's snapshot may already rest on a lease");
        self.0.leader_check = LeaderCheck::Quorum;
    }

    /// Whether the view has a snapshot yet.
    pub fn has_begun(&self) -> bool {
        self.0.snapshot.is_some()
    }

    /// The snapshot that the view reads at, once it has one.
    pub fn snapshot(&self) -> Option<Timestamp> {
        self.0.snapshot
    }

    /// Whether the view sees, or may see, an older version of the row than the locked `row`.
    pub(super) fn is_older_than(&self, row: &LockedRow) -> bool {
        let visible_from = if self.0.global_snapshot.is_some() { row.committed_at } else { row.changed_at };
        self.0.snapshot.is_some_and(|snapshot| snapshot < visible_from) && !self.0.shared.config.faults.lock_newer_rows
    }

    /// Must be called after locking rows in `set` for which [`Self::is_older_than`] is false. Does nothing if the view
    /// has read in that set at a safe snapshot, or its global snapshot covers the set. Otherwise the set may have
    /// committed a transaction below the view's snapshot after the snapshot was taken. The locked rows are then
    /// consistent with the view only if all the view's reads are still valid, so this validates them.
    pub(super) async fn validate_for_locks_in(&self, set: SetId) -> Result<(), TxnError> {
        let reader = &*self.0;
        let read = || reader.parts.iter().filter(|part| !part.read_set.is_empty());
        // A read that returned no log index does not cover the set, because commits below the snapshot may still have
        // been in flight there (rule 5, foreign snapshots).
        let is_covered =
            reader.global_snapshot.as_ref().is_some_and(|global_snapshot| global_snapshot.indexes.contains_key(&set))
                || read().any(|part| part.link.set == set && part.index.is_some());
        let Some(snapshot) =
            reader.snapshot.filter(|_| !is_covered && !reader.shared.config.faults.skip_view_validation)
        else {
            return Ok(());
        };
        let validations = read().map(|part| {
            let (txn, spans) = (reader.txn(), part.read_set.clone().finalize());
            reader.shared.request_with_retry(
                &part.link,
                txn,
                Operation::Validate { txn, snapshot, spans, advance_to: None, leader_check: LeaderCheck::Quorum },
            )
        });
        Box::pin(try_join_all(validations)).await.map(drop)
    }
}

impl Transaction {
    /// A new read view. Costs nothing until it is read.
    pub fn read_view(&mut self) -> ReadView {
        let options = Options { inherited_age: Some(self.age()), batches: self.options.batches, ..Options::default() };
        ReadView(Box::new(Transaction::new(self.shared.clone(), options)))
    }

    /// A new read view for the client's own reads, on which nothing else depends. It may accept a lease.
    pub fn client_read_view(&mut self) -> ReadView {
        let mut view = self.read_view();
        view.0.leader_check = self.view_leader_check;
        view
    }

    /// Whether later views of the client may rely on a leader's short lease (rule 27, local snapshots and read leases).
    /// Needs feature level 5.
    pub fn accept_leases_in_views(&mut self, accepts: bool) {
        self.view_leader_check = if accepts { LeaderCheck::Lease } else { LeaderCheck::Quorum };
    }

    /// The global read snapshot of `view`, or of the transaction if `view` is `None`. Such a snapshot never advances.
    /// Returns `None` for any other kind of snapshot.
    pub fn global_snapshot(&self, view: Option<&ReadView>) -> Option<Timestamp> {
        let reader = view.map_or(self, |view| &view.0);
        reader.snapshot.filter(|_| reader.global_snapshot.is_some())
    }

    /// Copies another view's global snapshot to `view`, or to the transaction if `view` is `None`. Does nothing if the
    /// recipient has begun to read.
    pub fn share_global_snapshot(&mut self, view: Option<&mut ReadView>, ReadView(from): &ReadView) {
        let reader = view.map_or(self, |view| &mut view.0);
        if let Some(global_snapshot) = from.global_snapshot.clone().filter(|_| reader.may_take_global_snapshot()) {
            reader.begin_at_global_snapshot(global_snapshot);
        }
    }

    /// Returns `set`, unless the global snapshot of the view (or else of the transaction) leaves it out. In that case,
    /// returns a set that the snapshot covers.
    pub fn set_in_global_snapshot(&self, view: Option<&ReadView>, set: SetId) -> SetId {
        let global_snapshot = view
            .map_or(self, |view| &view.0)
            .global_snapshot
            .as_ref()
            .filter(|global_snapshot| !global_snapshot.indexes.contains_key(&set));
        global_snapshot.and_then(|global_snapshot| global_snapshot.indexes.keys().next().copied()).unwrap_or(set)
    }

    /// The log index of the last change to a set's system rows, as of the set's last lock response.
    pub fn system_index(&self, set: SetId) -> Option<LogIndex> {
        Some(self.parts.iter().find(|part| part.link.set == set)?.system_index?.1)
    }

    /// [`Transaction::system_index`], but only if the set's last lock response reflects all changes up to the
    /// transaction's snapshot.
    pub fn system_index_at_snapshot(&self, set: SetId) -> Option<LogIndex> {
        let (up_to, index) = self.parts.iter().find(|part| part.link.set == set)?.system_index?;
        (self.snapshot? <= up_to && !self.options.shared_locks).then_some(index)
    }

    /// Makes the commit validate system rows without reading them. The caller must know their values as of
    /// [`Transaction::system_index_at_snapshot`] or later. A change since the snapshot is a conflict as usual.
    pub fn rely_on_system_rows(&mut self, set: SetId, keys: Vec<Bytes>) {
        let part_id = self.part(set);
        keys.into_iter().for_each(|key| self.record_key(part_id, key, false));
        self.validated = false;
    }

    /// A view for system rows only, which makes no quorum check until the view is validated. If `locked_in` names a
    /// set, the view reads at the snapshot of that set's last lock response. That takes no message if this instance has
    /// an element of the set.
    pub fn system_read_view(&mut self, locked_in: Option<SetId>) -> ReadView {
        let ReadView(mut reader) = self.read_view();
        reader.has_unconfirmed_reads = true;
        if let Some(part) = self.parts.iter().find(|part| Some(part.link.set) == locked_in)
            && let Some((snapshot, index)) = part.system_index
        {
            let part_id = reader.part(part.link.set);
            reader.set_snapshot(snapshot);
            (reader.snapshot_origin, reader.parts[part_id].index) = (locked_in, Some(index));
        }
        ReadView(reader)
    }

    /// [`Transaction::get`] in one of its views.
    pub async fn get_in(
        &mut self,
        view: &mut ReadView,
        set: SetId,
        keys: &[Bytes],
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        self.get_with_view(Some(view), set, keys, false).await
    }

    /// [`Transaction::scan`] in one of its views.
    pub async fn scan_in(&mut self, view: &mut ReadView, set: SetId, range: &ScanRange) -> Result<Page, TxnError> {
        self.scan_with_view(Some(view), set, range).await
    }

    /// The reader to use (the view's, or else the transaction itself), and its part for the set of `parts[part_id]`.
    pub(super) fn reader<'a>(
        &'a mut self,
        view: Option<&'a mut ReadView>,
        part_id: usize,
    ) -> (&'a mut Transaction, usize) {
        let Some(ReadView(reader)) = view else { return (self, part_id) };
        let part = &self.parts[part_id];
        let reader_part = reader.part(part.link.set);
        if part.staged_keys.is_some() {
            reader.id.clone_from(&self.id);
            reader.parts[reader_part].staged_keys.clone_from(&part.staged_keys);
        }
        (reader, reader_part)
    }
}
