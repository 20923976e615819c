//! A gateway that gives the others a turn before every step, loses answers to commits, and can have a fault planted in it.

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_sql::catalog::{Catalog, Sequence, Table};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::storage::changes::ChangeLog;
use quorate_sql::storage::{
    AsOfTarget, Database, DetachedReadView, Epoch, Gateways, HistoricalSnapshot, Placement, ReadMode, Scan, ScanCursor,
    ScanPage, SequenceRanges, StatementOptions, Transaction, TransactionOptions, WriteMark,
};

/// The storage id of the rows that tell of builds under way (`docs/internals/row-formats.md`).
const BUILDS: u32 = 18;

/// One of the things that constraints rest on, left out.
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

    async fn create_epoch(&self) -> Result<u64, Error> {
        self.memory.create_epoch().await
    }

    async fn epochs(&self) -> Result<Vec<Epoch>, Error> {
        self.memory.epochs().await
    }

    async fn historical_snapshot(&self, moment: AsOfTarget) -> Result<Arc<dyn HistoricalSnapshot>, Error> {
        self.memory.historical_snapshot(moment).await
    }

    fn gateways(&self) -> &dyn Gateways {
        self.memory.gateways()
    }

    fn sequence_ranges(&self) -> &SequenceRanges {
        self.memory.sequence_ranges()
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

    /// A writer looks at an entry of an unfinished index to see whose it is. Here it goes, whoever's it is.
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

    async fn end_statement(&mut self) -> Result<(), Error> {
        self.inner.end_statement().await
    }

    async fn restart_statement(&mut self) -> Result<(), Error> {
        self.inner.restart_statement().await
    }

    async fn detach_read_view(&mut self) -> Result<Option<DetachedReadView>, Error> {
        self.inner.detach_read_view().await
    }

    fn swap_read_view(&mut self, view: &mut dyn Any) {
        self.inner.swap_read_view(view);
    }

    async fn lock_range(&mut self, placement: Placement, range: Range<Bytes>, wait: bool) -> Result<(), Error> {
        self.inner.lock_range(placement, range, wait).await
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

    async fn put(&mut self, placement: Placement, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), Error> {
        let insert = insert && !self.has(Fault::TakenKeysAreOverwritten);
        self.inner.put(placement, key, value, insert).await
    }

    fn change_log(&mut self) -> &mut ChangeLog {
        self.inner.change_log()
    }

    fn uses_table(&mut self, table: &Table) {
        if !self.has(Fault::TablesAreNotCompared) {
            self.inner.uses_table(table);
        }
    }

    fn expect_row(&mut self, key: Bytes, value: Option<Bytes>) {
        if !self.has(Fault::EpochsAreNotCompared) {
            self.inner.expect_row(key, value);
        }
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

    async fn catalog(&mut self) -> Result<Arc<Catalog>, Error> {
        self.inner.catalog().await
    }

    async fn catalog_is_current(&mut self) -> Result<bool, Error> {
        self.inner.catalog_is_current().await
    }

    async fn lock_catalog(&mut self, objects: &[u32]) -> Result<(), Error> {
        self.inner.lock_catalog(objects).await
    }

    async fn alter_catalog(&mut self, new: Arc<Catalog>) -> Result<(), Error> {
        self.inner.alter_catalog(new).await
    }

    async fn new_storage_id(&mut self) -> Result<u32, Error> {
        self.inner.new_storage_id().await
    }

    fn uses_sequence(&mut self, sequence: &Sequence) {
        self.inner.uses_sequence(sequence);
    }

    fn uses_catalog_row(&mut self, id: u32) {
        self.inner.uses_catalog_row(id);
    }

    fn new_row_id(&mut self) -> [u8; 16] {
        self.inner.new_row_id()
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

    fn mark(&mut self, storage_ids: &[u32]) -> WriteMark {
        self.inner.mark(storage_ids)
    }

    fn drop_mark(&mut self, mark: WriteMark) {
        self.inner.drop_mark(mark);
    }

    fn read_as_of(&mut self, mark: Option<WriteMark>) {
        self.inner.read_as_of(mark);
    }

    fn read_mark(&self) -> Option<WriteMark> {
        self.inner.read_mark()
    }

    fn written_since(&self, mark: WriteMark, key: &Bytes) -> Result<bool, Error> {
        self.inner.written_since(mark, key)
    }

    async fn validate(&mut self) -> Result<(), Error> {
        self.inner.validate().await
    }

    async fn rollback(self: Box<Self>) {
        self.inner.rollback().await;
    }

    fn age(&self) -> u64 {
        self.inner.age()
    }
}
