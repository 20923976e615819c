//! A gateway that yields before every step, loses responses to commits, and can have a fault injected.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_sql::catalog::{Catalog, Sequence, Table};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::parse::TableLock;
use quorate_sql::storage::changes::ChangeLog;
use quorate_sql::storage::{
    AsOfTarget, Backfill, CatalogAccess, Database, Declarations, DetachedReadView, Durability, Epoch, Gateways,
    HistoricalSnapshot, History, LockStrength, Placement, RangeRows, RangeScan, ReadCounters, ReadMode, RowKind,
    RowLocks, Scan, ScanCursor, ScanPage, SequenceStore, StatementControl, StatementOptions, TableLocks, Transaction,
    TransactionOptions, WriteMarks,
};

/// The storage id of the rows that record index builds in progress (`docs/internals/row-formats.md`).
const BUILDS: u32 = 18;

/// Omits one mechanism that constraints depend on.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    TakenKeysAreOverwritten,
    ParentsAreNotValidated,
    ChildrenAreNotValidated,
    TablesAreNotCompared,
    BuilderDoesNotLock,
    EntriesOfOthersAreRemoved,
    CountersAreNotLocked,
    EpochsAreNotCompared,
    ConstraintsReadAsClientsDo,
}

pub async fn yield_turn() {
    let mut given = false;
    std::future::poll_fn(|context| {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut given, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

#[derive(Clone)]
pub struct FaultyDatabase {
    pub memory: MemoryDatabase,
    pub fault: Option<Fault>,
    pub commits: Arc<AtomicU64>,
}

#[async_trait]
impl Database for FaultyDatabase {
    fn roles(&self) -> Arc<quorate_sql::catalog::Roles> {
        self.memory.roles()
    }

    async fn change_roles(&self, change: quorate_sql::catalog::RolesChange) -> Result<(), Error> {
        self.memory.change_roles(change).await
    }

    fn begin(&self, options: &TransactionOptions) -> Result<Box<dyn Transaction>, Error> {
        Ok(Box::new(FaultyTransaction { inner: self.memory.begin(options)?, gateway: self.clone() }))
    }

    fn write_count(&self) -> u64 {
        self.commits.load(Ordering::Relaxed)
    }

    fn feature_level(&self) -> u32 {
        self.memory.feature_level()
    }

    fn has_auto_placement(&self) -> bool {
        self.memory.has_auto_placement()
    }

    fn cached_catalog(&self) -> Arc<Catalog> {
        self.memory.cached_catalog()
    }

    async fn txid_status(&self, txid: i64) -> Result<Option<&'static str>, Error> {
        self.memory.txid_status(txid).await
    }

    fn gateways(&self) -> &dyn Gateways {
        self.memory.gateways()
    }

    fn durability(&self) -> Durability {
        Durability::Synced
    }

    fn require_feature(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }

    fn history(&self) -> &dyn History {
        self
    }

    fn sequences(&self) -> &dyn SequenceStore {
        self.memory.sequences()
    }
}

#[async_trait]
impl History for FaultyDatabase {
    async fn create_epoch(&self) -> Result<u64, Error> {
        self.memory.history().create_epoch().await
    }

    async fn await_epoch(&self) -> Result<(), Error> {
        Ok(())
    }

    async fn epochs(&self) -> Result<Vec<Epoch>, Error> {
        self.memory.history().epochs().await
    }

    async fn historical_snapshot(&self, moment: AsOfTarget) -> Result<Arc<dyn HistoricalSnapshot>, Error> {
        self.memory.history().historical_snapshot(moment).await
    }

    async fn historical_snapshot_after(&self, _: u64) -> Result<Option<Arc<dyn HistoricalSnapshot>>, Error> {
        self.historical_snapshot(AsOfTarget::Epoch(self.create_epoch().await?)).await.map(Some)
    }

    fn history_id(&self, _: &Catalog) -> Result<u64, Error> {
        Ok(0)
    }
}

struct FaultyTransaction {
    inner: Box<dyn Transaction>,
    gateway: FaultyDatabase,
}

impl FaultyTransaction {
    fn has(&self, fault: Fault) -> bool {
        self.gateway.fault == Some(fault)
    }

    /// Deletes an entry of an unfinished index without checking which row it belongs to.
    async fn get_and_remove_unfinished(
        &mut self,
        keys: &[(Placement, Bytes)],
        mode: ReadMode,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let found = self.inner.get(keys, mode).await?;
        for (placement, key) in keys {
            let build = (Placement::Slot(0), [&BUILDS.to_be_bytes(), &key[..4]].concat().into());
            if self.separate_transaction()?.get(&[build], ReadMode::Validated).await? != [None] {
                self.inner.put(*placement, key.clone(), None, false).await?;
            }
        }
        Ok(found)
    }

    /// What is read in it is neither locked nor validated.
    fn separate_transaction(&self) -> Result<Box<dyn Transaction>, Error> {
        self.gateway.memory.begin(&TransactionOptions::default())
    }
}

#[async_trait]
impl Transaction for FaultyTransaction {
    fn begin_statement(&mut self, options: StatementOptions) {
        self.inner.begin_statement(options);
    }

    fn statement(&mut self) -> &mut dyn StatementControl {
        self
    }

    fn catalog(&mut self) -> &mut dyn CatalogAccess {
        self
    }

    fn row_locks(&mut self) -> &mut dyn RowLocks {
        self
    }

    fn table_locks(&mut self) -> &mut dyn TableLocks {
        self.inner.table_locks()
    }

    fn marks(&mut self) -> &mut dyn WriteMarks {
        self.inner.marks()
    }

    fn index_builds(&mut self) -> &mut dyn Backfill {
        self.inner.index_builds()
    }

    async fn get(&mut self, keys: &[(Placement, Bytes)], mode: ReadMode) -> Result<Vec<Option<Bytes>>, Error> {
        yield_turn().await;
        let of_system = keys.iter().any(|(_, key)| key.starts_with(&[0; 3]));
        if self.has(Fault::EntriesOfOthersAreRemoved) && self.age() != u64::MAX {
            return self.get_and_remove_unfinished(keys, mode).await;
        }
        let faulty = match mode {
            ReadMode::Validated if !of_system && self.has(Fault::ConstraintsReadAsClientsDo) => {
                return self.inner.get(keys, ReadMode::Client).await;
            }
            ReadMode::Validated | ReadMode::Client | ReadMode::UniqueCheck | ReadMode::UniqueRemoval => {
                self.has(Fault::ParentsAreNotValidated)
            }
            ReadMode::Lock(_) if of_system => self.has(Fault::CountersAreNotLocked),
            ReadMode::Lock(_) => self.has(Fault::BuilderDoesNotLock) && self.age() == u64::MAX,
        };
        if faulty {
            self.separate_transaction()?.get(keys, ReadMode::Validated).await
        } else {
            self.inner.get(keys, mode).await
        }
    }

    async fn scan(&mut self, scan: &Scan, from: Option<ScanCursor>) -> Result<ScanPage, Error> {
        yield_turn().await;
        if self.has(Fault::ChildrenAreNotValidated) {
            self.separate_transaction()?.scan(scan, from).await
        } else {
            self.inner.scan(scan, from).await
        }
    }

    fn can_join(&self, ranges: &[std::ops::Range<Bytes>]) -> bool {
        self.inner.can_join(ranges)
    }

    async fn scan_ranges(&mut self, scan: &RangeScan) -> Result<Vec<RangeRows>, Error> {
        scan.scan_sequentially(self).await
    }

    fn take_read_counters(&mut self) -> ReadCounters {
        ReadCounters::default()
    }

    async fn put(&mut self, placement: Placement, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), Error> {
        let insert = insert && !self.has(Fault::TakenKeysAreOverwritten);
        self.inner.put(placement, key, value, insert).await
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
        self.inner.savepoint(number);
    }

    fn release(&mut self, savepoint: u64) {
        self.inner.release(savepoint);
    }

    async fn rollback_to(&mut self, savepoint: u64) -> Result<(), Error> {
        self.inner.rollback_to(savepoint).await
    }

    async fn validate(&mut self) -> Result<(), Error> {
        self.inner.validate().await
    }

    fn has_written(&self) -> bool {
        self.inner.has_written()
    }

    async fn commit(self: Box<Self>) -> Result<(), Error> {
        yield_turn().await;
        let luck = self.gateway.commits.fetch_add(1, Ordering::Relaxed) % 61;
        if luck != 30 {
            self.inner.commit().await?;
        }
        yield_turn().await;
        if matches!(luck, 30 | 60) {
            Err(Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, "the answer was lost"))
        } else {
            Ok(())
        }
    }

    async fn rollback(self: Box<Self>) {
        self.inner.rollback().await;
    }

    fn age(&self) -> u64 {
        self.inner.age()
    }
}

#[async_trait]
impl StatementControl for FaultyTransaction {
    fn declare(&mut self, _: Declarations) {}

    fn set_lock_timeout(&mut self, _: Option<Duration>) {}

    fn is_optimistic(&mut self) -> bool {
        false
    }

    fn may_skip_locks(&self) -> bool {
        false
    }

    fn take_skipped_sets(&mut self) -> Vec<u32> {
        Vec::new()
    }

    async fn end(&mut self) -> Result<(), Error> {
        self.inner.statement().end().await
    }

    async fn restart(&mut self) -> Result<(), Error> {
        self.inner.statement().restart().await
    }

    async fn detach_read_view(&mut self) -> Result<Option<DetachedReadView>, Error> {
        self.inner.statement().detach_read_view().await
    }

    fn swap_read_view(&mut self, view: &mut dyn Any) {
        self.inner.statement().swap_read_view(view);
    }

    fn renew_read_view(&mut self) -> Option<DetachedReadView> {
        None
    }
}

#[async_trait]
impl CatalogAccess for FaultyTransaction {
    async fn read(&mut self) -> Result<Arc<Catalog>, Error> {
        self.inner.catalog().read().await
    }

    async fn is_current(&mut self) -> Result<bool, Error> {
        self.inner.catalog().is_current().await
    }

    async fn is_newest(&mut self) -> Result<bool, Error> {
        Ok(true)
    }

    async fn lock_objects(&mut self, objects: &[u32]) -> Result<(), Error> {
        self.inner.catalog().lock_objects(objects).await
    }

    async fn alter(&mut self, new: Arc<Catalog>) -> Result<(), Error> {
        self.inner.catalog().alter(new).await
    }

    async fn new_storage_id(&mut self) -> Result<u32, Error> {
        self.inner.catalog().new_storage_id().await
    }

    fn uses_table(&mut self, table: &Table) {
        if !self.has(Fault::TablesAreNotCompared) {
            self.inner.catalog().uses_table(table);
        }
    }

    fn uses_sequence(&mut self, sequence: &Sequence) {
        self.inner.catalog().uses_sequence(sequence);
    }

    fn uses_catalog_row(&mut self, id: u32) {
        self.inner.catalog().uses_catalog_row(id);
    }

    fn expect_row(&mut self, key: Bytes, value: Option<Bytes>) {
        if !self.has(Fault::EpochsAreNotCompared) {
            self.inner.catalog().expect_row(key, value);
        }
    }

    async fn validate_tables(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

#[async_trait]
impl RowLocks for FaultyTransaction {
    async fn lock_before(&mut self, keys: &[(Placement, Bytes)], _: &[(Placement, Bytes)]) -> Result<(), Error> {
        self.get(keys, ReadMode::EXCLUSIVE).await.map(drop)
    }

    async fn lock_ahead(&mut self, _: &[(Placement, Bytes)], _: LockStrength) -> Result<(), Error> {
        Ok(())
    }

    async fn lock_scanned(&mut self, _: &[(Placement, Bytes)], _: LockStrength) -> Result<usize, Error> {
        Ok(0)
    }

    async fn lock_parents(
        &mut self,
        _: &[(Placement, Bytes)],
        entries: &[(Placement, Bytes)],
    ) -> Result<Vec<Option<Bytes>>, Error> {
        self.get(entries, ReadMode::Validated).await
    }

    async fn guard_entries(&mut self, _: &[(Placement, Bytes)]) -> Result<bool, Error> {
        Ok(false)
    }

    async fn wait_for_deletes(&mut self, _: &[(Placement, Bytes)]) -> Result<Option<Vec<Option<Bytes>>>, Error> {
        Ok(None)
    }

    async fn lock_all_rows(
        &mut self,
        placement: Placement,
        prefix: Bytes,
        mode: TableLock,
        wait: bool,
    ) -> Result<(), Error> {
        self.inner.row_locks().lock_all_rows(placement, prefix, mode, wait).await
    }

    async fn release_row_locks(&mut self) -> Result<bool, Error> {
        Ok(false)
    }
}
