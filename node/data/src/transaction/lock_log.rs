//! Releases the table locks that were first taken after a savepoint, when the transaction rolls back to it.
//!
//! Such a lock has up to three parts: usages and blocks at the gateways, locks at the leaders, and catalog rows that
//! the commit validates. All three go together, or the DDL that may now proceed would fail the commit.
//!
//! A catalog row is *kept* if the transaction relied on it before the savepoint, since surviving writes may depend on
//! it. Its usages and its DDL lock then stay too. Releasing a lock is always safe, and only forgetting a read is not.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_sql::error::Error;
use quorate_sql::key::storage_id;
use quorate_txn::protocol::{SetId, Span};

use super::SessionTransaction;
use super::id_set::IdSet;
use crate::database::table_locks::{HolderMark, Usage};
use crate::store::catalog::{MAP, locker_marker_key, marker_key, object_lock_key, table_key};

/// The locks and reads that the coordinator's savepoints leave alone, oldest first. A lock is entered before it is
/// requested, because a request that fails may have been granted in part.
#[derive(Default)]
pub(super) struct LockLog {
    /// The catalog rows that the commit relies on.
    pub(super) rows: Vec<u32>,
    /// Gates, DDL locks, catalog rows and markers.
    pub(super) keys: Vec<Bytes>,
    /// The ranges of LOCK TABLE.
    pub(super) ranges: Vec<(SetId, Span)>,
    /// The kept rows whose locks an earlier rollback has released. The commit still validates them.
    validated: IdSet,
}

/// The table locks at a savepoint.
#[derive(Clone, PartialEq)]
pub(super) struct LockMark {
    rows: usize,
    keys: usize,
    ranges: usize,
    holder: HolderMark,
    /// The tables that a running statement relies on as soon as it writes.
    used: IdSet,
}

fn keys_of_row(id: u32) -> [Bytes; 3] {
    [table_key(id), marker_key(id), locker_marker_key(id)]
}

impl SessionTransaction {
    pub(super) fn mark_locks(&self) -> LockMark {
        let LockLog { rows, keys, ranges, .. } = &self.tables.log;
        LockMark {
            rows: rows.len(),
            keys: keys.len(),
            ranges: ranges.len(),
            holder: self.tables.holder.as_ref().map(|holder| holder.mark()).unwrap_or_default(),
            used: self.weak.as_ref().map(|weak| weak.read_view.used.clone()).unwrap_or_default(),
        }
    }

    /// See [`quorate_sql::storage::TableLocks::release_table_locks`].
    pub(super) async fn release_since_savepoint(&mut self) -> Result<(), Error> {
        let Some(mark) = self.savepoints.last().filter(|_| self.tables.is_enabled).map(|made| made.locks.clone())
        else {
            return Ok(());
        };
        // The usual case for an exception handler in a loop.
        if mark == self.mark_locks() {
            return Ok(());
        }
        let keeps_locks = self.weak.is_none() || self.locks.strict_locks;
        if !keeps_locks {
            let kept = self.kept_rows(&mark);
            self.release_rows(&mark, &kept);
            Box::pin(self.release_at_leaders(&mark, &kept)).await?;
        }
        // Last, so that the writers who then proceed meet no locked catalog row.
        if let Some(holder) = &mut self.tables.holder {
            Box::pin(holder.release_ddl_locks(mark.holder, keeps_locks)).await;
        }
        Ok(())
    }

    fn kept_rows(&self, mark: &LockMark) -> IdSet {
        let (log, mut kept) = (&self.tables.log, IdSet::default());
        let older = BTreeSet::from_iter(&log.keys[..mark.keys]);
        let locked = self.tables.locked_rows.iter().filter(|id| older.contains(&table_key(**id)));
        for id in log.rows[..mark.rows].iter().chain(locked).chain(&[MAP]) {
            kept.insert(*id);
        }
        // A cursor takes its usage when it is declared, but relies on the row only from its first FETCH on.
        for (id, usage) in self.tables.holder.iter().flat_map(|holder| holder.usages_at(mark.holder)) {
            if *usage != Usage::Read {
                kept.insert(*id);
            }
        }
        kept
    }

    /// Stops relying on the catalog rows that are not kept, and releases their usages.
    fn release_rows(&mut self, mark: &LockMark, kept: &IdSet) {
        let mut forgotten = IdSet::default();
        for id in self.tables.log.rows.extract_if(mark.rows.., |id| !kept.contains(*id)) {
            forgotten.insert(id);
        }
        self.txn.forget_system_keys(&forgotten.iter().copied().flat_map(keys_of_row).collect());
        for id in forgotten.iter().copied() {
            self.checks.compared.remove(id);
            self.tables.log.validated.remove(id);
            self.checks.pending.remove(id);
            self.forget_locker(id);
            self.weak.iter_mut().filter(|_| mark.used.contains(id)).for_each(|weak| _ = weak.read_view.used.insert(id));
        }
        // The forgotten rows may have stood for the map, and their usages have held off moves of slots.
        if !forgotten.is_empty() {
            self.checks.compares_map = !self.wrote_to.is_empty();
            if self.checks.compares_map {
                self.tables.holder.iter_mut().for_each(|holder| _ = holder.try_use(&[(MAP, Usage::Definition)]));
                self.rely_on_catalog_row(MAP);
            }
        }
        self.tables.holder.iter_mut().for_each(|holder| holder.release_usages(mark.holder, |id| kept.contains(id)));
        self.tables.follow_release(&forgotten, &self.catalog_snapshot.catalog);
    }

    async fn release_at_leaders(&mut self, mark: &LockMark, kept: &IdSet) -> Result<(), Error> {
        let (tables, locked_parents) = (&mut self.tables, &self.locks.locked_parents);
        let LockLog { keys, ranges, validated, .. } = &mut tables.log;
        if keys.len() == mark.keys && ranges.len() == mark.ranges {
            return Ok(());
        }
        // A kept row that was locked is validated itself, and not by its marker, so even compatible DDL has to wait.
        for id in kept.iter().copied().filter(|id| keys[mark.keys..].contains(&table_key(*id))) {
            validated.insert(id);
        }
        let kept_object_locks = Vec::from_iter(validated.iter().copied().map(object_lock_key));
        let mut released = BTreeSet::from_iter(keys.extract_if(mark.keys.., |key| !kept_object_locks.contains(key)));
        keys.iter().for_each(|older| _ = released.remove(older));
        let mut released_ranges = ranges.split_off(mark.ranges);
        released_ranges.retain(|newer| {
            let holds_parents = storage_id(&newer.1.start).is_some_and(|id| locked_parents.contains(&(newer.0, id)));
            !holds_parents && !ranges.contains(newer)
        });

        // A request that failed has locked rows that the commit did not rely on yet.
        let kept_keys = BTreeSet::from_iter(kept.iter().copied().flat_map(keys_of_row));
        self.txn.forget_system_keys(&(&released - &kept_keys));
        tables.locked_rows.retain(|id| !released.contains(&table_key(*id)));
        tables.locked_markers.retain(|id| !released.contains(&marker_key(*id)));
        tables.locked_locker_markers.retain(|id| !released.contains(&locker_marker_key(*id)));
        self.ddl.forget_locks(&released);
        self.txn.unlock_system_keys(&Vec::from_iter(released), &released_ranges).await.map_err(self.fail())
    }
}
