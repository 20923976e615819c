//! A transaction that keeps temporary objects in the session, and forwards everything else.
//!
//! Keys are routed by their storage id. No temporary key, id or descriptor reaches the inner transaction, so the
//! wrapper implements every part of [`Transaction`] that receives one.

use std::sync::Arc;

use bytes::Bytes;
use quorate_async_trait::async_trait;

use super::{Snapshot, TemporaryStore};
use crate::catalog::temporary::IDS;
use crate::catalog::{Catalog, Sequence, Table};
use crate::error::{Error, SqlState};
use crate::key;
use crate::parse::TableLock;
use crate::storage::changes::ChangeLog;
use crate::storage::{
    Backfill, CatalogAccess, LockStrength, Placement, RangeRows, RangeScan, ReadCounters, ReadMode, RowFate, RowKind,
    RowLock, RowLocks, Scan, ScanCursor, ScanPage, SeenAt, SeenIn, StatementControl, StatementOptions, StoredRow,
    TableAccess, TableLocks, Transaction, WriteMark, WriteMarks,
};

const PAGE_ROWS: u64 = 1024;

/// Adds a session's temporary objects to its transaction. The transaction may already have run statements.
pub(crate) fn wrap(inner: Box<dyn Transaction>, store: Arc<TemporaryStore>) -> Box<dyn Transaction> {
    Box::new(TemporaryTransaction::new(inner, store))
}

struct TemporaryTransaction {
    inner: Box<dyn Transaction>,
    store: RollbackOnDrop,
    /// The temporary state at each savepoint, oldest first. Savepoints from before the transaction was wrapped are not
    /// listed: a rollback to one of them restores the committed state.
    savepoints: Vec<(u64, Snapshot)>,
    /// The last catalog that was read or set: first without the temporary objects, then with them.
    catalogs: Option<(Arc<Catalog>, Arc<Catalog>)>,
    rows_read: u64,
    /// The write marks that cover temporary tables, each with its storage ids and the temporary state at the mark.
    marks: Vec<(WriteMark, Vec<u32>, Snapshot)>,
}

struct RollbackOnDrop(Arc<TemporaryStore>);

impl Drop for RollbackOnDrop {
    fn drop(&mut self) {
        self.0.state().end_transaction();
    }
}

fn temporary_storage(key: &[u8]) -> Option<u32> {
    key::storage_id(key).filter(|id| IDS.contains(id))
}

fn is_temporary(key: &[u8]) -> bool {
    temporary_storage(key).is_some()
}

fn has_temporary(keys: &[(Placement, Bytes)]) -> bool {
    keys.iter().any(|(_, key)| is_temporary(key))
}

impl TemporaryTransaction {
    fn new(inner: Box<dyn Transaction>, store: Arc<TemporaryStore>) -> TemporaryTransaction {
        TemporaryTransaction {
            inner,
            store: RollbackOnDrop(store),
            savepoints: Vec::new(),
            marks: Vec::new(),
            catalogs: None,
            rows_read: 0,
        }
    }

    fn state(&self) -> parking_lot::MutexGuard<'_, super::State> {
        self.store.0.state()
    }

    fn savepoints_before(&self, number: u64) -> usize {
        self.savepoints.partition_point(|(own, _)| *own < number)
    }

    fn marked(&self, mark: Option<WriteMark>, key: &[u8]) -> Option<&Snapshot> {
        let id = temporary_storage(key)?;
        let watches = |ids: &[u32]| ids.contains(&id) || ids.contains(&WriteMark::ALL_STORAGE);
        self.marks.iter().find(|(own, ids, _)| Some(*own) == mark && watches(ids)).map(|(.., snapshot)| snapshot)
    }

    /// The state that a read of this key sees.
    fn visible(&mut self, client: bool, key: &[u8]) -> Snapshot {
        let mark = self.inner.marks().read_mark().filter(|_| client);
        self.marked(mark, key).cloned().unwrap_or_else(|| self.state().current.clone())
    }

    fn scan_temporary(&mut self, scan: &Scan, from: Option<ScanCursor>) -> Result<ScanPage, Error> {
        let snapshot = self.visible(scan.client, &scan.range.start);
        if from.is_some() && !snapshot.has_storage(&scan.range.start) {
            let message = "a temporary table was dropped or rewritten while this query was reading it";
            return Err(Error::new(SqlState::OBJECT_IN_USE, message));
        }
        let rows_max = scan.limit.map_or(PAGE_ROWS, |limit| limit.min(PAGE_ROWS));
        let after = from.as_ref().map(|cursor| &cursor.0);
        let RangeRows { rows, complete } = snapshot.read_range(&scan.range, after, scan.reverse, rows_max);
        self.rows_read += rows.len() as u64;
        let next = rows.last().filter(|_| !complete).map(|last| ScanCursor(last.key.clone()));
        Ok(ScanPage { rows, output: None, next })
    }
}

#[async_trait]
impl Transaction for TemporaryTransaction {
    fn begin_statement(&mut self, options: StatementOptions) {
        // Reset the `DdlScope`, which a canceled DDL statement may have left set.
        self.state().scope = Default::default();
        self.inner.begin_statement(options);
    }

    fn statement(&mut self) -> &mut dyn StatementControl {
        self.inner.statement()
    }

    fn catalog(&mut self) -> &mut dyn CatalogAccess {
        self
    }

    fn row_locks(&mut self) -> &mut dyn RowLocks {
        self
    }

    fn table_locks(&mut self) -> &mut dyn TableLocks {
        self
    }

    fn marks(&mut self) -> &mut dyn WriteMarks {
        self
    }

    fn index_builds(&mut self) -> &mut dyn Backfill {
        self
    }

    async fn get(&mut self, keys: &[(Placement, Bytes)], mode: ReadMode) -> Result<Vec<Option<Bytes>>, Error> {
        if !has_temporary(keys) {
            return self.inner.get(keys, mode).await;
        }
        let stored: Vec<_> = keys.iter().filter(|(_, key)| !is_temporary(key)).cloned().collect();
        let mut stored = if stored.is_empty() { Vec::new() } else { self.inner.get(&stored, mode).await? }.into_iter();
        let read = |(_, key): &(Placement, Bytes)| match is_temporary(key) {
            true => self.visible(mode == ReadMode::Client, key).get(key).inspect(|_| self.rows_read += 1).cloned(),
            false => stored.next().flatten(),
        };
        Ok(keys.iter().map(read).collect())
    }

    async fn scan(&mut self, scan: &Scan, from: Option<ScanCursor>) -> Result<ScanPage, Error> {
        if is_temporary(&scan.range.start) {
            self.scan_temporary(scan, from)
        } else {
            self.inner.scan(scan, from).await
        }
    }

    fn can_join(&self, ranges: &[std::ops::Range<Bytes>]) -> bool {
        !ranges.iter().any(|range| is_temporary(&range.start)) && self.inner.can_join(ranges)
    }

    async fn scan_ranges(&mut self, scan: &RangeScan) -> Result<Vec<RangeRows>, Error> {
        if scan.ranges.iter().any(|(_, range)| is_temporary(&range.start)) {
            return scan.scan_sequentially(self).await;
        }
        self.inner.scan_ranges(scan).await
    }

    fn take_read_counters(&mut self) -> ReadCounters {
        let mut counters = self.inner.take_read_counters();
        counters.rows += std::mem::take(&mut self.rows_read);
        counters
    }

    async fn put(&mut self, placement: Placement, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), Error> {
        let Some(storage_id) = temporary_storage(&key) else {
            return self.inner.put(placement, key, value, insert).await;
        };
        // Deleting stays possible, so that a session at its limit can free memory.
        if value.is_some() {
            quorate_budget::check()?;
        }
        if insert && self.state().current.get(&key).is_some() {
            return Err(self.read().await?.duplicate_key(&key));
        }
        self.state().current.put(storage_id, &key, value.as_deref());
        Ok(())
    }

    fn change_log(&mut self) -> &mut ChangeLog {
        self.inner.change_log()
    }

    fn new_row_id(&mut self, kind: RowKind) -> [u8; 16] {
        self.inner.new_row_id(kind)
    }

    async fn txid_current(&mut self) -> Result<i64, Error> {
        self.inner.txid_current().await
    }

    fn savepoint(&mut self, number: u64) {
        let snapshot = self.state().current.clone();
        self.savepoints.truncate(self.savepoints_before(number));
        self.savepoints.push((number, snapshot));
        self.inner.savepoint(number);
    }

    fn release(&mut self, savepoint: u64) {
        self.savepoints.truncate(self.savepoints_before(savepoint));
        self.inner.release(savepoint);
    }

    async fn rollback_to(&mut self, savepoint: u64) -> Result<(), Error> {
        self.inner.rollback_to(savepoint).await?;
        self.savepoints.truncate(self.savepoints_before(savepoint + 1));
        let mut state = self.state();
        state.current = self.savepoints.last().map_or(&state.committed, |(_, snapshot)| snapshot).clone();
        Ok(())
    }

    async fn validate(&mut self) -> Result<(), Error> {
        self.inner.validate().await
    }

    fn has_written(&self) -> bool {
        self.inner.has_written()
    }

    async fn commit(self: Box<Self>) -> Result<(), Error> {
        let TemporaryTransaction { inner, store, .. } = *self;
        inner.commit().await?;
        store.0.state().commit();
        Ok(())
    }

    async fn rollback(self: Box<Self>) {
        self.inner.rollback().await;
    }

    fn age(&self) -> u64 {
        self.inner.age()
    }

    fn replace(&mut self, next: Box<dyn Transaction>) -> Result<Box<dyn Transaction>, Error> {
        let next = TemporaryTransaction::new(next, self.store.0.clone());
        Ok(Box::new(std::mem::replace(self, next)))
    }
}

#[async_trait]
impl CatalogAccess for TemporaryTransaction {
    async fn read(&mut self) -> Result<Arc<Catalog>, Error> {
        let stored = self.inner.catalog().read().await?;
        let merged = self.store.0.merge(stored.clone());
        self.catalogs = Some((stored, merged.clone()));
        Ok(merged)
    }

    async fn is_current(&mut self) -> Result<bool, Error> {
        let is_local = self.state().scope.is_local;
        if is_local { Ok(true) } else { self.inner.catalog().is_current().await }
    }

    async fn is_newest(&mut self) -> Result<bool, Error> {
        self.inner.catalog().is_newest().await
    }

    async fn lock_objects(&mut self, objects: &[u32]) -> Result<(), Error> {
        if self.state().scope.is_local {
            return Ok(());
        }
        let stored: Vec<u32> = objects.iter().copied().filter(|id| !IDS.contains(id)).collect();
        self.inner.catalog().lock_objects(&stored).await
    }

    async fn alter(&mut self, new: Arc<Catalog>) -> Result<(), Error> {
        let (old, before) = self.catalogs.clone().ok_or_else(|| Error::internal("DDL did not read the catalog"))?;
        let (mut stored, mut overlay) = (old.clone(), self.state().current.objects.clone());
        new.split_edits(&before, &mut stored, &mut overlay)?;
        if !Arc::ptr_eq(&stored, &old) {
            if self.state().scope.is_local {
                return Err(Error::internal("DDL on a temporary object changed a stored one"));
            }
            self.inner.catalog().alter(stored.clone()).await?;
        }
        self.state().current.objects = overlay;
        self.catalogs = Some((stored, new));
        Ok(())
    }

    async fn new_storage_id(&mut self) -> Result<u32, Error> {
        if self.state().scope.temporary_ids {
            return self.state().new_id();
        }
        self.inner.catalog().new_storage_id().await
    }

    fn uses_table(&mut self, table: &Table) {
        if !table.is_temporary() {
            self.inner.catalog().uses_table(table);
        }
    }

    fn uses_sequence(&mut self, sequence: &Sequence) {
        if !sequence.is_temporary() {
            self.inner.catalog().uses_sequence(sequence);
        }
    }

    fn uses_catalog_row(&mut self, id: u32) {
        self.inner.catalog().uses_catalog_row(id);
    }

    fn expect_row(&mut self, key: Bytes, value: Option<Bytes>) {
        self.inner.catalog().expect_row(key, value);
    }

    async fn validate_tables(&mut self) -> Result<(), Error> {
        self.inner.catalog().validate_tables().await
    }
}

#[async_trait]
impl RowLocks for TemporaryTransaction {
    /// Ignores the second list of keys (`next`), because locking those early is only an optimization.
    /// [`Transaction::get`] filters the temporary keys.
    async fn lock_before(&mut self, keys: &[(Placement, Bytes)], _: &[(Placement, Bytes)]) -> Result<(), Error> {
        self.get(keys, ReadMode::EXCLUSIVE).await.map(drop)
    }

    async fn lock_ahead(&mut self, _: &[(Placement, Bytes)], _: LockStrength) -> Result<(), Error> {
        Ok(())
    }

    async fn lock_scanned(&mut self, keys: &[(Placement, Bytes)], strength: LockStrength) -> Result<usize, Error> {
        if has_temporary(keys) { Ok(0) } else { self.inner.row_locks().lock_scanned(keys, strength).await }
    }

    async fn lock_parents(
        &mut self,
        rows: &[(Placement, Bytes)],
        entries: &[(Placement, Bytes)],
    ) -> Result<Vec<Option<Bytes>>, Error> {
        match has_temporary(rows) {
            true => self.get(entries, ReadMode::Validated).await,
            false => self.inner.row_locks().lock_parents(rows, entries).await,
        }
    }

    async fn guard_entries(&mut self, entries: &[(Placement, Bytes)]) -> Result<bool, Error> {
        if has_temporary(entries) { Ok(false) } else { self.inner.row_locks().guard_entries(entries).await }
    }

    async fn wait_for_deletes(&mut self, keys: &[(Placement, Bytes)]) -> Result<Option<Vec<Option<Bytes>>>, Error> {
        if has_temporary(keys) { Ok(None) } else { self.inner.row_locks().wait_for_deletes(keys).await }
    }

    async fn lock_all_rows(
        &mut self,
        placement: Placement,
        prefix: Bytes,
        mode: TableLock,
        wait: bool,
    ) -> Result<(), Error> {
        if is_temporary(&prefix) {
            Ok(())
        } else {
            self.inner.row_locks().lock_all_rows(placement, prefix, mode, wait).await
        }
    }

    async fn release_row_locks(&mut self) -> Result<bool, Error> {
        self.inner.row_locks().release_row_locks().await
    }

    fn seen_at(&mut self, seen_in: SeenIn<'_>) -> Option<SeenAt> {
        self.inner.row_locks().seen_at(seen_in)
    }

    fn keeps_seen_versions(&mut self, lock: RowLock) -> bool {
        self.inner.row_locks().keeps_seen_versions(lock)
    }

    async fn lock_seen_row(
        &mut self,
        row: &(Placement, Bytes),
        strength: LockStrength,
        seen_at: &SeenAt,
    ) -> Result<RowFate, Error> {
        match is_temporary(&row.1) {
            true => Ok(RowFate::Kept),
            false => self.inner.row_locks().lock_seen_row(row, strength, seen_at).await,
        }
    }

    fn may_reuse_key(&mut self, placement: Placement, key: &Bytes) -> bool {
        !is_temporary(key) && self.inner.row_locks().may_reuse_key(placement, key)
    }
}

#[async_trait]
impl TableLocks for TemporaryTransaction {
    fn uses_parent(&mut self, id: u32) {
        if !IDS.contains(&id) {
            self.inner.table_locks().uses_parent(id);
        }
    }

    /// Storage ignores the ids of temporary tables, which are not in its catalog.
    fn uses_rows(&mut self, written: &[u32], locked: &[u32]) {
        self.inner.table_locks().uses_rows(written, locked);
    }

    fn uses_unplanned_tables(&mut self) {
        self.inner.table_locks().uses_unplanned_tables();
    }

    fn release_unplanned_tables(&mut self) {
        self.inner.table_locks().release_unplanned_tables();
    }

    fn involves_ddl(&mut self) -> bool {
        self.inner.table_locks().involves_ddl()
    }

    fn try_acquire_tables(&mut self, tables: &[Arc<Table>], access: TableAccess) -> bool {
        let stored: Vec<_> = tables.iter().filter(|table| !table.is_temporary()).cloned().collect();
        self.inner.table_locks().try_acquire_tables(&stored, access)
    }

    async fn acquire_tables(&mut self, tables: &[Arc<Table>], access: TableAccess) -> Result<bool, Error> {
        let stored: Vec<_> = tables.iter().filter(|table| !table.is_temporary()).cloned().collect();
        self.inner.table_locks().acquire_tables(&stored, access).await
    }

    async fn lock_table(&mut self, table: &Table, mode: TableLock, wait: bool) -> Result<(), Error> {
        if table.is_temporary() { Ok(()) } else { self.inner.table_locks().lock_table(table, mode, wait).await }
    }

    async fn lock_as_reader(&mut self, table: &Table, wait: bool) -> Result<bool, Error> {
        self.inner.table_locks().lock_as_reader(table, wait).await
    }

    async fn block_writers(&mut self, table: &Table) -> Result<(), Error> {
        if table.is_temporary() { Ok(()) } else { self.inner.table_locks().block_writers(table).await }
    }

    async fn wait_for_lockers(&mut self, table: &Table) -> Result<(), Error> {
        self.inner.table_locks().wait_for_lockers(table).await
    }

    async fn release_table_locks(&mut self) -> Result<(), Error> {
        self.inner.table_locks().release_table_locks().await
    }
}

impl WriteMarks for TemporaryTransaction {
    fn mark(&mut self, storage_ids: &[u32]) -> WriteMark {
        let (mut temporary, stored): (Vec<u32>, Vec<u32>) = storage_ids.iter().partition(|id| IDS.contains(id));
        temporary.extend(stored.iter().find(|id| **id == WriteMark::ALL_STORAGE));
        let mark = self.inner.marks().mark(&stored);
        if !temporary.is_empty() {
            let snapshot = self.state().current.clone();
            self.marks.push((mark, temporary, snapshot));
        }
        mark
    }

    fn drop_mark(&mut self, mark: WriteMark) {
        self.marks.retain(|(own, ..)| *own != mark);
        self.inner.marks().drop_mark(mark);
    }

    fn read_as_of(&mut self, mark: Option<WriteMark>) {
        self.inner.marks().read_as_of(mark);
    }

    fn read_mark(&mut self) -> Option<WriteMark> {
        self.inner.marks().read_mark()
    }

    fn are_costly(&mut self) -> bool {
        self.inner.marks().are_costly()
    }

    fn written_since(&mut self, mark: WriteMark, key: &Bytes) -> Result<bool, Error> {
        let Some(marked) = self.marked(Some(mark), key) else { return self.inner.marks().written_since(mark, key) };
        // Each write copies its value, and the mark keeps the old copy alive, so addresses identify versions.
        let version = |snapshot: &Snapshot| snapshot.get(key).map(|value| value.as_ptr());
        Ok(version(marked) != version(&self.state().current))
    }
}

#[async_trait]
impl Backfill for TemporaryTransaction {
    fn needs_repair(&mut self) -> bool {
        self.inner.index_builds().needs_repair()
    }

    fn can_backfill(&mut self, table: &Table) -> bool {
        !table.is_temporary() && self.inner.index_builds().can_backfill(table)
    }

    fn set_layout(&mut self) -> Option<crate::storage::SetLayout> {
        self.inner.index_builds().set_layout()
    }

    fn slots_by_set(&mut self) -> Vec<Vec<u16>> {
        self.inner.index_builds().slots_by_set()
    }

    fn require_space(
        &mut self,
        source: &Table,
        destination: &Table,
        size: crate::storage::BuildSize,
    ) -> Result<(), Error> {
        self.inner.index_builds().require_space(source, destination, size)
    }

    fn snapshot_timestamp(&mut self) -> Option<u64> {
        self.inner.index_builds().snapshot_timestamp()
    }

    fn add_source_snapshot(&mut self, timestamp: u64) {
        self.inner.index_builds().add_source_snapshot(timestamp);
    }

    async fn backfill(&mut self, table: &Table, entries: Vec<(Placement, StoredRow)>) -> Result<Vec<StoredRow>, Error> {
        self.inner.index_builds().backfill(table, entries).await
    }
}
