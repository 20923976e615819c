//! Decides which table locks a transaction takes, and keeps its catalog in step with the DDL that it has waited for.
//!
//! Below SERIALIZABLE, a transaction has a usage of every catalog row that its commit relies on. A statement takes
//! those of its plan before it runs, and is planned again if DDL came first. A statement that finds further tables
//! while it runs, such as those of foreign keys and triggers, is retried in that case. One that cannot be retried has a
//! usage of [`UNPLANNED_TABLES`], which only automatic moves block.
//!
//! A READ COMMITTED block also has a usage of the tables that it reads, unless `quorate.table_locks` is `writers`. An
//! autocommit query takes one only while some transaction has blocks. No result relies on those usages.
//!
//! Serializable writers take no usages. DDL stops them by locking the table's catalog row, which refuses their commits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_levels::Feature;
use quorate_sql::catalog::{Catalog, Table};
use quorate_sql::error::Error;
use quorate_sql::key::storage_id;
use quorate_sql::parse::TableLock;
use quorate_sql::storage::{ExcludedReaders, Placement, RowLock, StatementOptions, TableAccess, TableLocks};

use super::SessionTransaction;
use super::id_set::IdSet;
use super::isolation::catalog_changed_error;
use super::lock_log::LockLog;
use super::lockers::Lockers;
use crate::database::state::CATALOG_LEASE;
use crate::database::table_locks::strongest_usages;
use crate::database::table_locks::{DdlLock, DdlLocks, TableHolder, Usage, WaitPolicy};
use crate::store::catalog::{MAP, UNPLANNED_TABLES, locker_marker_key, marker_key, table_key};

/// How long a transaction that may hold locks waits for a locked catalog row. Its DDL may be waiting for those locks.
const BLOCKED_TABLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The table locks of a transaction.
pub(super) struct TableLockState {
    /// All gateways know table locks and markers.
    pub(super) is_enabled: bool,
    /// See [`quorate_sql::storage::Declarations::yields_to_writers`].
    pub(super) yields: bool,
    /// See [`quorate_sql::storage::Declarations::excluded_readers`].
    pub(super) excluded_readers: ExcludedReaders,
    /// The options of the running statement, if it may take usages for reading.
    reading: Option<StatementOptions>,
    /// The running statement is still being planned, so its catalog can be replaced.
    is_planning: bool,
    pub(super) holder: Option<Box<TableHolder>>,
    /// The usages to take before the next operation.
    wanted: Vec<(u32, Usage)>,
    /// The usages that the running LOCK TABLE puts off until it holds the table's gates. If it waited there with a
    /// usage, the holder of the gates could not place its block.
    deferred: Vec<(u32, Usage)>,
    /// The tables with a usage below [`Usage::Write`], by their storage ids.
    unwritten: BTreeMap<u32, u32>,
    /// When it took its first usage.
    since: Option<Instant>,
    /// The catalog rows that it has locked at the leaders.
    pub(super) locked_rows: IdSet,
    /// The locked catalog rows whose markers it has locked too.
    pub(super) locked_markers: IdSet,
    /// The locked catalog rows whose markers for lockers it has locked too.
    pub(super) locked_locker_markers: IdSet,
    pub(super) lockers: Lockers,
    pub(super) log: LockLog,
}

impl TableLockState {
    pub(super) fn new(is_enabled: bool) -> TableLockState {
        TableLockState {
            is_enabled,
            yields: false,
            excluded_readers: ExcludedReaders::None,
            reading: None,
            is_planning: false,
            holder: None,
            wanted: Vec::new(),
            deferred: Vec::new(),
            unwritten: BTreeMap::new(),
            since: None,
            locked_rows: IdSet::default(),
            locked_markers: IdSet::default(),
            locked_locker_markers: IdSet::default(),
            lockers: Lockers::default(),
            log: LockLog::default(),
        }
    }

    pub(super) fn begin_statement(&mut self, options: StatementOptions) {
        (self.is_planning, self.yields) = (true, false);
        self.excluded_readers = ExcludedReaders::None;
        self.reading = (self.is_enabled && options.readers_lock).then_some(options);
        self.wanted.clear();
        self.deferred.clear();
        self.lockers.begin_statement();
    }

    pub(super) fn end_planning(&mut self) {
        self.is_planning = false;
    }

    pub(super) fn is_planning(&self) -> bool {
        self.is_planning
    }

    pub(super) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Whether no usage remains to be taken.
    pub(super) fn is_complete(&self) -> bool {
        self.wanted.is_empty()
    }

    fn want(&mut self, id: u32, usage: Usage) {
        if !self.holder.as_ref().is_some_and(|holder| holder.has(id, usage)) {
            self.wanted.push((id, usage));
        }
    }

    /// Called when the catalog is replaced. DDL that a usage waited for may have given its table new storage.
    pub(super) fn follow_storage_ids(&mut self, catalog: &Catalog) {
        let tables = self.unwritten.values().filter_map(|id| catalog.table_by_id(*id));
        self.unwritten = tables.map(|table| (table.storage_id, table.id)).collect();
    }

    /// Called after usages were released, with the catalog rows that the commit no longer relies on.
    pub(super) fn follow_release(&mut self, forgotten: &IdSet, catalog: &Catalog) {
        self.wanted.retain(|(id, _)| !forgotten.contains(*id));
        let strongest = strongest_usages(self.holder.iter().flat_map(|holder| holder.usages()));
        let unwritten = strongest.into_iter().filter(|(_, usage)| !matches!(usage, Usage::Read | Usage::Write));
        let tables = unwritten.filter_map(|(id, _)| catalog.table_by_id(id));
        self.unwritten = tables.map(|table| (table.storage_id, table.id)).collect();
    }

    /// Notes a key that is about to be written or locked. Returns whether that needs a stronger usage.
    pub(super) fn note_write(&mut self, key: &[u8]) -> bool {
        let table = storage_id(key).and_then(|id| self.unwritten.get(&id).copied());
        let Some(table) = table else { return false };
        let usage = if self.lockers.contains(table) { Usage::ExclusiveRows } else { Usage::Write };
        if self.wanted.last() != Some(&(table, usage)) {
            self.want(table, usage);
        }
        true
    }

    /// Notes the key of a row that is about to be locked, and not written.
    fn note_share(&mut self, key: &[u8]) {
        if let Some(table) = storage_id(key).and_then(|id| self.unwritten.get(&id).copied())
            && self.wanted.last() != Some(&(table, Usage::RowShare))
        {
            self.want(table, Usage::RowShare);
        }
    }

    /// Ends the locks, and waits a moment until other gateways know.
    pub(super) async fn release(self) {
        if let Some(holder) = self.holder {
            Box::pin((*holder).release()).await;
        }
    }
}

impl SessionTransaction {
    /// Notes a catalog row that the commit will rely on.
    pub(super) fn want(&mut self, id: u32) {
        if !self.tables.is_enabled
            || self.weak.is_none()
            || !(id == MAP || self.catalog_snapshot.rows.contains_key(&id))
        {
            return;
        }
        let usage = if self.tables.lockers.contains(id) { Usage::SharedRows } else { Usage::Definition };
        if id == MAP || !self.is_locking_tables() {
            self.tables.want(id, usage);
        } else if self.tables.is_planning {
            self.tables.deferred.push((id, usage));
        }
    }

    /// Notes the tables of a statement that only reads.
    pub(super) fn want_to_read(&mut self, tables: &[Arc<Table>]) {
        let Some(options) = self.tables.reading.filter(|_| self.is_read_committed()) else { return };
        if !options.single_statement || self.database.table_locks.has_ddl_locks() {
            for table in tables.iter().filter(|table| self.catalog_snapshot.rows.contains_key(&table.id)) {
                self.tables.want(table.id, Usage::Read);
            }
        }
    }

    fn is_locking_tables(&self) -> bool {
        self.weak.as_ref().is_some_and(|weak| weak.locks_tables)
    }

    /// Before LOCK TABLE waits at a gate, it waits for the DDL on its tables, whose transaction may need that gate too.
    pub(super) async fn await_deferred(&mut self) -> Result<(), Error> {
        let (mut deferred, timeout) = (std::mem::take(&mut self.tables.deferred), self.statement.lock_timeout);
        if !self.database.table_locks.has_ddl_locks() {
            return Ok(());
        }
        deferred.retain(|(id, usage)| !self.holder().has(*id, *usage));
        self.holder().await_use(&deferred, &[], timeout).await.map_err(self.fail())
    }

    fn holder(&mut self) -> &mut TableHolder {
        let holder = || Box::new(TableHolder::new(self.database.clone(), self.txn.id(), self.age));
        self.tables.holder.get_or_insert_with(holder)
    }

    /// Takes the wanted usages out of their list, the weaker one of each table first.
    fn drain_wanted(&mut self) -> Vec<(u32, Usage)> {
        let mut wanted = std::mem::take(&mut self.tables.wanted);
        wanted.sort_unstable();
        wanted.dedup();
        wanted
    }

    fn note_granted(&mut self, usages: &[(u32, Usage)]) {
        for (id, usage) in usages.iter().filter(|(_, usage)| *usage != Usage::Read) {
            self.tables.since.get_or_insert_with(Instant::now);
            let Some(table) = self.catalog_snapshot.catalog.table_by_id(*id) else { continue };
            match usage {
                Usage::Write => self.tables.unwritten.remove(&table.storage_id),
                _ => self.tables.unwritten.insert(table.storage_id, table.id),
            };
        }
    }

    /// Whether a transaction below SERIALIZABLE knows of a newer catalog than its own. At REPEATABLE READ it cannot
    /// adopt that catalog, but must not lock rows in storage that their table has left.
    fn has_newer_catalog(&self) -> bool {
        let newest = || {
            self.database
                .session_registry
                .announced_catalog_version()
                .max(self.database.catalog_snapshot().version.version)
        };
        self.weak.is_some() && newest() > self.catalog_snapshot.version.version
    }

    /// Whether compatible DDL may have stopped trying to notify this gateway.
    fn has_lease_expired(&self) -> bool {
        self.weak.as_ref().is_some_and(|weak| weak.validates_markers)
            && self.tables.since.is_some_and(|since| since.elapsed() >= CATALOG_LEASE)
            && !self.database.has_fresh_catalog()
    }

    fn may_be_outdated(&self) -> bool {
        self.tables.is_enabled && (self.has_newer_catalog() || (self.tables.is_planning && self.has_lease_expired()))
    }

    /// Takes the wanted usages. Returns whether the statement must be planned again with a newer catalog, and fails
    /// with 40001 if it is too late for that.
    pub(super) async fn take_usages(&mut self, timeout: Option<Duration>) -> Result<bool, Error> {
        let wanted = self.drain_wanted();
        let missing = Vec::from_iter(wanted.iter().copied().filter(|(id, usage)| !self.holder().has(*id, *usage)));
        let must_wait = !missing.is_empty() && !self.holder().try_use(&missing);
        if must_wait {
            self.holder().await_use(&missing, &missing, timeout).await.map_err(self.fail())?;
        }
        self.note_granted(&missing);
        if !must_wait && !self.may_be_outdated() {
            return Ok(false);
        }
        let is_announced = self.database.session_registry.announced_catalog_version()
            > self.database.catalog_snapshot().version.version;
        if (must_wait || is_announced || self.has_lease_expired())
            && self.database.refresh_catalog(self.reading_set()).await.is_err()
        {
            self.newest_catalog().await?;
        }
        let newest = self.database.catalog_snapshot();
        if newest.version.version <= self.catalog_snapshot.version.version {
            return Ok(false);
        }
        if self.tables.is_planning && (self.is_read_committed() || self.is_untouched()) && self.adopt(newest.clone()) {
            return Ok(true);
        }
        // A read view compares the definitions of its tables itself.
        let holds = |(id, usage): &(u32, Usage)| *usage == Usage::Read || self.is_compatible(&newest, *id);
        if wanted.iter().all(holds) { Ok(false) } else { Err(catalog_changed_error()) }
    }

    /// Before keys are locked for a change.
    pub(super) async fn will_write(&mut self, keys: &[(Placement, Bytes)]) -> Result<(), Error> {
        if self.tables.is_enabled && self.weak.is_some() {
            self.relies_on_map().await?;
            for (_, key) in keys {
                self.tables.note_write(key);
            }
            self.relies_on_map().await?;
        }
        Ok(())
    }

    /// Whether all gateways know [`Usage::RowShare`] and [`DdlLock::Rows`].
    fn has_exclusive_mode(&self) -> bool {
        self.database.feature_level() >= Feature::ExclusiveTableLocks.level()
    }

    /// Whether the lock is that of a locking clause, for which [`Usage::RowShare`] is enough.
    pub(super) fn is_row_share(&self, lock: RowLock) -> bool {
        lock.is_explicit && lock.only_existing_rows && self.database.feature_level() >= Feature::TableShares.level()
    }

    /// Before a foreign key check or a locking clause locks rows.
    pub(super) async fn will_share(&mut self, keys: &[(Placement, Bytes)]) -> Result<(), Error> {
        if self.tables.is_enabled && self.weak.is_some() && self.has_exclusive_mode() {
            self.relies_on_map().await?;
            for (_, key) in keys {
                self.tables.note_share(key);
            }
            self.relies_on_map().await?;
        }
        Ok(())
    }

    /// Whether the change of a row from the committed catalog to `own` affects its writers, but not its lockers.
    /// DDL that holds the writers of an unchanged table may go on to any change.
    fn spares_lockers(&self, own: &Catalog, id: u32) -> bool {
        own.affects_writers(&self.catalog_snapshot.catalog, id)
            && !own.affects_lockers(&self.catalog_snapshot.catalog, id)
    }

    /// The block for DDL that makes `own` the transaction's catalog.
    pub(super) fn ddl_lock_for(&self, own: &Catalog, id: u32, spares_lockers: bool) -> DdlLock {
        match &self.tables.excluded_readers {
            ExcludedReaders::OfAll => DdlLock::AllAndReaders,
            ExcludedReaders::Of(ids) if ids.contains(&id) || own.object(id).is_none() => DdlLock::AllAndReaders,
            _ if spares_lockers => DdlLock::AllButLockers,
            _ => DdlLock::All,
        }
    }

    /// Waits for the users of these tables and sequences, as far as they are committed, and keeps new ones waiting.
    pub(super) async fn block_users(&mut self, mut ddl_locks: DdlLocks) -> Result<(), Error> {
        ddl_locks.retain(|id, _| self.catalog_snapshot.rows.contains_key(id));
        if !self.tables.is_enabled || ddl_locks.is_empty() {
            return Ok(());
        }
        if self.tables.excluded_readers == ExcludedReaders::Unplanned {
            ddl_locks.insert(UNPLANNED_TABLES, DdlLock::AllAndReaders);
        }
        // A transaction without statements is the grid's own work, or ends an online change.
        let yields = self.tables.yields || !self.statement.has_begun;
        let policy = WaitPolicy { timeout: self.statement.lock_timeout, yields, waits_out_stalls: false };
        if policy.yields && !self.holder().has_ddl_locks() {
            // Its commit needs every set. The users of healthy sets must not wait while it finds out that one is down.
            Box::pin(self.database.coordinator.epoch_statuses(&self.readable_sets())).await.map_err(self.fail())?;
        }
        Box::pin(self.holder().acquire_ddl_locks(ddl_locks, policy)).await.map_err(self.fail())
    }

    /// See [`quorate_sql::storage::TableLocks::block_writers`].
    pub(super) async fn stop_writers(&mut self, table: u32) -> Result<(), Error> {
        self.promote(table);
        let own = self.own_catalog();
        self.block_users([(table, self.ddl_lock_for(&own, table, self.spares_lockers(&own, table)))].into()).await?;
        if self.lock_descriptors(vec![table], vec![table]).await? {
            self.txn.advance_to_latest_in(&self.readable_sets()).await.map_err(self.fail())?;
            // Its rows are about to be read by the definition in the transaction's catalog.
            self.rely_on_catalog_row(table);
            self.compare_pending().await?;
        }
        Ok(())
    }

    /// Locks catalog rows and markers in every set, which blocks the commits that validate them. Returns whether any
    /// committed row was newly locked.
    pub(super) async fn lock_descriptors(&mut self, mut rows: Vec<u32>, mut markers: Vec<u32>) -> Result<bool, Error> {
        let (TableLockState { is_enabled, locked_rows, locked_markers, .. }, own) = (&self.tables, self.own_catalog());
        rows.retain(|id| self.catalog_snapshot.rows.contains_key(id) && !locked_rows.contains(*id));
        markers.retain(|id| *is_enabled && self.catalog_snapshot.rows.contains_key(id));
        let mut of_lockers = markers.clone();
        of_lockers.retain(|id| !self.tables.locked_locker_markers.contains(*id) && !self.spares_lockers(&own, *id));
        markers.retain(|id| !locked_markers.contains(*id));
        let keys = rows.iter().copied().map(table_key).chain(markers.iter().copied().map(marker_key));
        let keys = Vec::from_iter(keys.chain(of_lockers.iter().copied().map(locker_marker_key)));
        self.tables.log.keys.extend_from_slice(&keys);
        self.txn.lock_in_all_sets(&self.readable_sets(), &keys).await.map_err(self.fail())?;
        for id in &rows {
            self.tables.locked_rows.insert(*id);
        }
        for id in markers {
            self.tables.locked_markers.insert(id);
        }
        for id in of_lockers {
            self.tables.locked_locker_markers.insert(id);
        }
        Ok(!rows.is_empty())
    }
}

#[async_trait]
impl TableLocks for SessionTransaction {
    fn uses_parent(&mut self, id: u32) {
        self.want(id);
    }

    fn uses_rows(&mut self, written: &[u32], locked: &[u32]) {
        if !self.tables.is_enabled || self.weak.is_none() {
            return;
        }
        let locked = if self.has_exclusive_mode() { locked } else { &[] };
        let locked = locked.iter().filter(|id| !written.contains(id)).map(|id| (*id, Usage::RowShare));
        for (id, usage) in written.iter().map(|id| (*id, Usage::Write)).chain(locked) {
            if self.catalog_snapshot.rows.contains_key(&id) {
                self.tables.want(id, usage);
            }
        }
    }

    fn uses_unplanned_tables(&mut self) {
        if self.tables.is_enabled
            && self.is_read_committed()
            && self.database.has_auto_placement.load(Ordering::Relaxed)
        {
            self.tables.want(UNPLANNED_TABLES, Usage::Read);
        }
    }

    fn release_unplanned_tables(&mut self) {
        self.tables.holder.iter_mut().for_each(|holder| holder.release_unplanned());
    }

    fn involves_ddl(&mut self) -> bool {
        self.altered.is_some() || self.database.blocked_tables.any() || self.database.table_locks.has_ddl_locks()
    }

    fn try_acquire_tables(&mut self, tables: &[Arc<Table>], how: TableAccess) -> bool {
        if self.altered.is_some() || self.database.blocked_tables.any() {
            return false;
        }
        if !self.tables.is_enabled || self.weak.is_none() {
            return true;
        }
        self.want_tables(tables, how);
        if self.tables.is_complete() {
            return self.tables.holder.is_none() || !self.tables.is_planning || !self.may_be_outdated();
        }
        let wanted = self.drain_wanted();
        let is_granted = self.holder().try_use(&wanted);
        if is_granted {
            self.note_granted(&wanted);
        }
        // Only after the grant: DDL announces its catalog before it releases its blocks.
        let is_done = is_granted && !self.may_be_outdated();
        if !is_done {
            self.tables.wanted = wanted;
        }
        is_done
    }

    async fn acquire_tables(&mut self, tables: &[Arc<Table>], how: TableAccess) -> Result<bool, Error> {
        let accepts_ddl = self.weak.as_ref().is_some_and(|weak| weak.validates_markers);
        for table in tables {
            let committed = &self.catalog_snapshot.catalog;
            let is_altered = self.altered.as_ref().is_some_and(|own| {
                committed.table_by_id(table.id).is_some_and(|old| old.version != table.version)
                    && (!accepts_ddl
                        || self.tables.locked_rows.contains(table.id)
                        || own.affects_writers(committed, table.id))
            });
            if is_altered {
                self.stop_writers(table.id).await?;
            }
        }
        self.want_tables(tables, how);
        let has_usages = self.tables.holder.is_some() || !self.tables.is_complete();
        if has_usages && self.weak.is_some() && self.take_usages(self.statement.lock_timeout).await? {
            return Ok(true);
        }
        let held = tables
            .iter()
            .flat_map(|table| table.with_related())
            .find(|table| self.database.blocked_tables.contains(*table) && !self.tables.locked_rows.contains(*table));
        let Some(held) = held.filter(|_| how != TableAccess::Read && !accepts_ddl) else { return Ok(false) };
        let waiting = self.database.await_table(held, self.reading_set());
        if self.is_untouched() && self.tables.holder.is_none() {
            return waiting.await.map(|()| true);
        }
        let has_ended = tokio::time::timeout(BLOCKED_TABLE_TIMEOUT, waiting).await.ok().transpose()?.is_some();
        Ok(has_ended && self.is_untouched())
    }

    async fn lock_table(&mut self, table: &Table, mode: TableLock, wait: bool) -> Result<(), Error> {
        if !self.tables.is_enabled || self.txn.is_historical() || !self.catalog_snapshot.rows.contains_key(&table.id) {
            return Ok(());
        }
        let timeout = if wait { self.statement.lock_timeout } else { Some(Duration::ZERO) };
        self.tables.want(table.id, if mode == TableLock::RowExclusive { Usage::Write } else { Usage::Definition });
        self.take_usages(timeout).await?;
        if mode < TableLock::Share {
            return Ok(());
        }
        let ddl_lock = match mode {
            TableLock::AccessExclusive => DdlLock::AllAndReaders,
            TableLock::Exclusive if self.has_exclusive_mode() => DdlLock::Rows,
            _ => DdlLock::Writes,
        };
        let policy = WaitPolicy { timeout, yields: false, waits_out_stalls: ddl_lock == DdlLock::AllAndReaders };
        self.holder().acquire_ddl_locks([(table.id, ddl_lock)].into(), policy).await.map_err(self.fail())
    }

    async fn lock_as_reader(&mut self, table: &Table, wait: bool) -> Result<bool, Error> {
        if self.tables.reading.is_none() || self.txn.is_historical() {
            return Ok(false);
        }
        // No later operation of the transaction may make the commit rely on the table.
        self.weak.iter_mut().for_each(|weak| _ = weak.read_view.used.remove(table.id));
        let (wanted, timeout) =
            ([(table.id, Usage::Read)], if wait { self.statement.lock_timeout } else { Some(Duration::ZERO) });
        if self.holder().has(table.id, Usage::Read) || self.holder().try_use(&wanted) {
            return Ok(true);
        }
        self.holder().await_use(&wanted, &wanted, timeout).await.map_err(self.fail())?;
        // The retry finds out whether the name now means another table, or none.
        let is_gone = self.is_read_committed() && self.newest_catalog().await?.catalog.table_by_id(table.id).is_none();
        if is_gone { Err(catalog_changed_error()) } else { Ok(true) }
    }

    async fn block_writers(&mut self, table: &Table) -> Result<(), Error> {
        self.stop_writers(table.id).await
    }

    async fn wait_for_lockers(&mut self, table: &Table) -> Result<(), Error> {
        if !self.tables.is_enabled {
            return Ok(());
        }
        let timeout = self.statement.lock_timeout;
        self.holder().await_current_users(table.id, timeout).await.map_err(self.fail())
    }

    async fn release_table_locks(&mut self) -> Result<(), Error> {
        self.release_since_savepoint().await
    }
}
