//! A transaction's changes of the catalog.
//!
//! From feature level 3 on they are *merged*. They stay in memory, under DDL locks on their footprint, and move along
//! when the transaction adopts a newer catalog. The commit locks the version row, rebases them onto the newest catalog,
//! and only then writes them. Consistency rests on that step alone, so a DDL lock may be lost with its leader.
//!
//! Below level 3 the first change reads the version row, so any two overlapping DDL transactions conflict.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_levels::Feature;
use quorate_sql::catalog::{Catalog, oids};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::storage::{Extents, current_catalog};
use quorate_txn::coordinator::{LockParams, LockWaitLimit, TxnError};
use quorate_txn::protocol::{LockMode, SetId};

use super::SessionTransaction;
use super::id_set::IdSet;
use super::isolation::catalog_changed_error;
use crate::database::errors::map_changed_error;
use crate::store::catalog::{
    CatalogSnapshot, ChangeRow, VersionRow, id_counter_key, locker_marker_key, marker_key, object_lock_key,
    release_key, table_key,
};

/// How often the catalog is read before a conflict with other commits is reported.
const REFRESH_ATTEMPTS: usize = 10;

/// Catalog rows as they are stored, by id; `None` deletes.
type EncodedRows = Vec<(u32, Option<Bytes>)>;

impl SessionTransaction {
    /// See [`quorate_sql::storage::CatalogAccess::lock_objects`].
    pub(super) async fn begin_ddl(&mut self, objects: &[u32]) -> Result<(), Error> {
        if self.altered.is_none() {
            self.ddl.merges = self.locks.queues && self.database.feature_level() >= Feature::Descriptors.level();
        }
        if !self.ddl.merges {
            current_catalog(self).await?;
            self.ddl.has_begun = true;
            return Ok(());
        }
        self.ddl.has_begun = true;
        let committed =
            objects.iter().copied().filter(|id| self.catalog_snapshot.catalog.object(*id).is_some()).collect();
        if !self.take_object_locks(committed, LockMode::Exclusive).await? && !objects.is_empty() {
            return Ok(());
        }
        let (before, newest) = (self.catalog_snapshot.version, self.newest_catalog().await?);
        if !self.adopt(newest) {
            return Err(catalog_changed_error());
        }
        // Catalog rows are compared at the snapshot, which must not be older than they are.
        if self.catalog_snapshot.version != before && self.weak.is_none() && self.txn.snapshot().is_some() {
            self.txn.advance_to_latest_in(&self.readable_sets()).await.map_err(self.fail())?;
        }
        Ok(())
    }

    /// Reads the committed catalog outside the transaction, so that the commit does not rely on all of it.
    pub(super) async fn newest_catalog(&mut self) -> Result<Arc<CatalogSnapshot>, Error> {
        let mut failure = catalog_changed_error();
        for _ in 0..REFRESH_ATTEMPTS {
            let catalog_snapshot = self.database.catalog_snapshot();
            let mut sets = catalog_snapshot.sets_from(self.database.gateway.instance() as usize);
            let Some(set) = sets.find(|set| self.found_down != Some(*set)) else { break };
            match self.database.refresh_catalog(set).await {
                // A set that has left still has the catalog from that time.
                Ok(newest) if newest.map.complete_sets().any(|complete| complete == set) => return Ok(newest),
                Ok(_) => failure = map_changed_error(),
                Err(error) if error.code == SqlState::SYSTEM_ERROR && self.found_down.is_none() => {
                    (self.found_down, failure) = (Some(set), error);
                }
                Err(error) if error.is_retryable() => failure = error,
                Err(error) => return Err(error),
            }
        }
        Err(self.require_all_sets().err().unwrap_or(failure))
    }

    /// DDL needs all sets, and its client should not wait twice for one that is down.
    fn require_all_sets(&self) -> Result<(), Error> {
        self.found_down.map_or(Ok(()), |set| Err(self.fail()(TxnError::Unavailable { set })))
    }

    /// Waits for other DDL on these catalog rows. Returns whether any lock is new.
    async fn take_object_locks(&mut self, mut ids: BTreeSet<u32>, mode: LockMode) -> Result<bool, Error> {
        let is_shared = mode == LockMode::Shared;
        ids.retain(|id| !(self.ddl.exclusive.contains(id) || (is_shared && self.ddl.shared.contains(id))));
        if ids.is_empty() {
            return Ok(false);
        }
        self.require_all_sets()?;
        let keys = Vec::from_iter(ids.iter().copied().map(object_lock_key));
        self.tables.log.keys.extend_from_slice(&keys);
        let locking = LockParams { mode, ..LockParams::default() };
        self.txn.lock(self.catalog_snapshot.sets[0].0, &keys, locking).await.map_err(self.fail())?;
        if is_shared { &mut self.ddl.shared } else { &mut self.ddl.exclusive }.extend(ids);
        Ok(true)
    }

    /// Replaces the committed catalog under the transaction's changes. Returns false if they conflict with it.
    pub(super) fn rebase_onto(&mut self, new: Arc<CatalogSnapshot>) -> bool {
        if let Some(altered) = &self.altered {
            // Rows of new tables were placed by the old map, and no mover knew of them.
            let may_merge = self.ddl.merges && new.map.routing_version == self.catalog_snapshot.map.routing_version;
            let rebased = may_merge.then(|| altered.rebased(&self.catalog_snapshot.catalog, &new.catalog)).flatten();
            let Some(rebased) = rebased else { return false };
            self.altered = Some(Arc::new(rebased));
        }
        self.tables.follow_storage_ids(&new.catalog);
        self.catalog_snapshot = new;
        true
    }

    /// See [`quorate_sql::storage::CatalogAccess::new_storage_id`].
    pub(super) async fn allocate_id(&mut self) -> Result<u32, Error> {
        self.require_all_sets()?;
        let id = if self.ddl.merges {
            self.database.allocate_id(&self.catalog_snapshot).await?
        } else {
            self.free_storage_id()
        };
        self.ddl.next_storage_id = self.ddl.next_storage_id.max(id + 1);
        Ok(id)
    }

    fn free_storage_id(&self) -> u32 {
        self.ddl.next_storage_id.max(self.catalog_snapshot.version.next_storage_id)
    }

    /// See [`quorate_sql::storage::CatalogAccess::alter`].
    pub(super) async fn apply_ddl(&mut self, new: Arc<Catalog>) -> Result<(), Error> {
        let old = self.own_catalog();
        if self.altered.is_none() {
            // Compares now, while the catalog rows are still those that the plans used.
            self.compare_pending().await?;
            self.require_all_sets()?;
        }
        // Even if the rows are written later, this statement must fail if the grid cannot store them.
        let rows = self.encode_changes(&old, &new)?;
        if self.ddl.merges {
            self.lock_changes(&old, &new).await?;
            let affected = rows.iter().map(|(id, _)| *id).filter(|id| new.affects_writers(&old, *id));
            let affected = affected
                .map(|id| (id, self.ddl_lock_for(&new, id, !new.affects_lockers(&self.catalog_snapshot.catalog, id))));
            self.block_users(affected.collect()).await?;
        } else {
            self.write_unmerged(&rows).await?;
        }
        self.ddl.releases_storage |= new.releases_storage(&old);
        if self.readable_sets().into_iter().any(|set| self.may_hold_unowned_rows(set)) {
            self.own_extents.0.extend(Extents::of(&new).0);
        }
        self.altered = Some(new);
        Ok(())
    }

    fn encode_changes(&self, old: &Catalog, new: &Catalog) -> Result<EncodedRows, Error> {
        let ids = new.changed_since(old).filter(|id| self.ddl.merges || !oids::is_name_row(*id));
        ids.map(|id| Ok((id, new.descriptor(id).map(|row| self.database.encode(&row)).transpose()?))).collect()
    }

    /// Locks the footprint of an edit. 40001 if a transaction that held part of it has committed a change there.
    async fn lock_changes(&mut self, old: &Catalog, new: &Catalog) -> Result<(), Error> {
        if self.altered.is_none() && !self.statement.is_first_attempt {
            // A block learns now, and not at its commit, that a set is down.
            self.txn.advance_to_latest_in(&self.catalog_snapshot.map.participants()).await.map_err(self.fail())?;
        }
        let footprint = new.footprint(old);
        let shared = footprint.read.iter().copied().chain(new.newly_shadowed(old)).collect();
        let mut has_new_locks = self.take_object_locks(footprint.changed.clone(), LockMode::Exclusive).await?;
        has_new_locks |= self.take_object_locks(shared, LockMode::Shared).await?;
        let newest = if has_new_locks { self.newest_catalog().await? } else { self.database.catalog_snapshot() };
        let is_newer = newest.version.version > self.catalog_snapshot.version.version;
        if is_newer && !footprint.is_intact(&self.catalog_snapshot.catalog, &newest.catalog) {
            return Err(catalog_changed_error());
        }
        Ok(())
    }

    /// Below feature level 3.
    async fn write_unmerged(&mut self, rows: &EncodedRows) -> Result<(), Error> {
        let upgraded = || Error::serialization_failure("the grid was upgraded during the transaction");
        if self.database.feature_level() >= Feature::Descriptors.level() {
            return Err(upgraded());
        }
        if self.altered.is_none() {
            // Read in every set, so that two changes of the catalog conflict wherever they meet.
            for set in self.catalog_snapshot.map.participants() {
                let keys = [VersionRow::key(), id_counter_key()];
                let mut found = self.get_relied_on(set, &keys).await.map_err(self.fail())?;
                // A gateway that knows of level 3 has reserved ids that the version row would give out again.
                if found.pop().flatten().is_some() {
                    return Err(upgraded());
                }
                if VersionRow::decode(found.pop().flatten())? != self.catalog_snapshot.version {
                    self.database.refresh_catalog(set).await?;
                    return Err(catalog_changed_error());
                }
            }
        }
        self.write_next_version(rows, Vec::new()).await.map(drop)
    }

    /// Writes catalog rows, their markers, the version row and `others` to every set. Returns whether an object's
    /// change is compatible for its writers or lockers, and so lacks a marker.
    async fn write_next_version(&mut self, rows: &EncodedRows, others: Vec<(Bytes, Bytes)>) -> Result<bool, Error> {
        let committed = rows.iter().map(|(id, _)| *id).filter(|id| self.catalog_snapshot.rows.contains_key(id));
        let is_marked = |locked: &IdSet, id: u32| !self.tables.is_enabled || locked.contains(id);
        let marked = committed.clone().filter(|id| is_marked(&self.tables.locked_markers, *id)).map(marker_key);
        let (for_lockers, compatible): (Vec<u32>, Vec<u32>) =
            committed.partition(|id| is_marked(&self.tables.locked_locker_markers, *id));
        let version =
            VersionRow { version: self.catalog_snapshot.version.version + 1, next_storage_id: self.free_storage_id() };
        let others =
            others.into_iter().chain([(VersionRow::key(), version.encode())]).map(|(key, row)| (key, Some(row)));
        let others = others.chain(marked.chain(for_lockers.into_iter().map(locker_marker_key)).map(|key| (key, None)));
        let writes = Vec::from_iter(rows.iter().map(|(id, row)| (table_key(*id), row.clone())).chain(others));
        for set in self.catalog_snapshot.map.participants() {
            for (key, value) in &writes {
                self.txn.put(set, key.clone(), value.clone(), false).await.map_err(self.fail())?;
            }
        }
        Ok(compatible.into_iter().any(|id| self.catalog_snapshot.catalog.object(id).is_some()))
    }

    /// The last step before the commit of a transaction whose catalog is `altered`. Returns whether it has a change
    /// that open READ COMMITTED blocks accept, and must be told of.
    pub(super) async fn prepare_ddl(&mut self, altered: Arc<Catalog>) -> Result<bool, Error> {
        let base = self.catalog_snapshot.catalog.clone();
        // These may take long, and all other DDL commits would wait meanwhile for the version row.
        let changed = Vec::from_iter(altered.changed_since(&base).chain(altered.newly_shadowed(&base)));
        let incompatible = changed.iter().copied().filter(|id| altered.affects_writers(&base, *id)).collect();
        self.lock_descriptors(changed, incompatible).await?;
        if !self.ddl.merges {
            return Ok(false);
        }
        self.txn.await_staging().await.map_err(self.fail())?;
        self.txn.set_lock_wait_limit(LockWaitLimit::Configured);
        let newest = self.lock_version().await?;
        if newest.map.routing_version != self.catalog_snapshot.map.routing_version {
            return Err(map_changed_error());
        }
        if newest.version != self.catalog_snapshot.version && !self.rebase_onto(newest) {
            return Err(catalog_changed_error());
        }
        let (base, merged) = (self.catalog_snapshot.catalog.clone(), self.own_catalog());
        self.lock_descriptors(Vec::from_iter(merged.newly_shadowed(&base)), Vec::new()).await?;
        let (committed, version) = (merged.with_shadowed_renewed(&base), self.catalog_snapshot.version.version + 1);
        let rows = self.encode_changes(&base, &committed)?;
        self.write_ddl_change_record(&base, &committed, version).await?;
        let changes = ChangeRow::encode(version, &rows.iter().map(|(id, _)| *id).collect());
        let release =
            self.ddl.releases_storage.then(|| (release_key(), Bytes::copy_from_slice(&version.to_be_bytes())));
        let others = changes.map(|row| (ChangeRow::key(version), row)).into_iter().chain(release).collect();
        self.write_next_version(&rows, others).await
    }

    /// Locks the version row in every set, which orders all DDL commits, and returns the catalog of that version.
    async fn lock_version(&mut self) -> Result<Arc<CatalogSnapshot>, Error> {
        let (sets, mut versions) = (self.catalog_snapshot.map.participants(), Vec::<(SetId, VersionRow)>::new());
        let rows = self.txn.lock_in_all_sets(&sets, &[VersionRow::key()]).await.map_err(self.fail())?;
        for (set, mut row) in sets.into_iter().zip(rows) {
            versions.push((set, VersionRow::decode(row.pop().flatten())?));
        }
        let newest = versions.iter().max_by_key(|(_, version)| version.version);
        let &(set, version) = newest.ok_or_else(|| Error::internal("a map has no replica set"))?;
        let mut catalog_snapshot = self.database.catalog_snapshot();
        if catalog_snapshot.version != version {
            // Outside the transaction, whose commit would be refused for reading rows that other DDL has locked.
            catalog_snapshot = self.database.refresh_catalog(set).await?;
        }
        if versions.iter().all(|(_, version)| *version == catalog_snapshot.version) {
            Ok(catalog_snapshot)
        } else {
            Err(catalog_changed_error())
        }
    }
}
