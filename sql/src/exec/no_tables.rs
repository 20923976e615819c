//! A stub transaction for routines that must be evaluated synchronously, such as those in an index expression. It has
//! no data, and refuses all table access.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_async_trait::async_trait;

use crate::catalog::{Catalog, Sequence, Table};
use crate::error::Error;
use crate::parse::TableLock;
use crate::storage::changes::ChangeLog;
use crate::storage::{
    Backfill, CatalogAccess, Declarations, DetachedReadView, LockStrength, NoBackfill, NoTableLocks, Placement,
    RangeRows, RangeScan, ReadCounters, ReadMode, RowKind, RowLocks, Scan, ScanCursor, ScanPage, StatementControl,
    StatementOptions, TableLocks, Transaction, WriteMark, WriteMarks,
};

#[derive(Default)]
pub(crate) struct NoTables {
    changes: ChangeLog,
    table_locks: NoTableLocks,
    backfill: NoBackfill,
}

pub(super) fn table_access() -> Error {
    Error::unsupported(
        "table access by a function in this position",
        "A function in an index expression, a generated column, an argument of EXECUTE or the condition of a FULL \
         JOIN can only compute with its arguments.",
    )
}

#[async_trait]
impl Transaction for NoTables {
    fn begin_statement(&mut self, _: StatementOptions) {}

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
        &mut self.table_locks
    }

    fn marks(&mut self) -> &mut dyn WriteMarks {
        self
    }

    fn index_builds(&mut self) -> &mut dyn Backfill {
        &mut self.backfill
    }

    async fn get(&mut self, _: &[(Placement, Bytes)], _: ReadMode) -> Result<Vec<Option<Bytes>>, Error> {
        Err(table_access())
    }

    async fn scan(&mut self, _: &Scan, _: Option<ScanCursor>) -> Result<ScanPage, Error> {
        Err(table_access())
    }

    fn can_join(&self, _: &[std::ops::Range<Bytes>]) -> bool {
        false
    }

    async fn scan_ranges(&mut self, scan: &RangeScan) -> Result<Vec<RangeRows>, Error> {
        scan.scan_sequentially(self).await
    }

    fn take_read_counters(&mut self) -> ReadCounters {
        ReadCounters::default()
    }

    async fn put(&mut self, _: Placement, _: Bytes, _: Option<Bytes>, _: bool) -> Result<(), Error> {
        Err(table_access())
    }

    fn change_log(&mut self) -> &mut ChangeLog {
        &mut self.changes
    }

    fn new_row_id(&mut self, _: RowKind) -> [u8; 16] {
        [0; 16]
    }

    async fn txid_current(&mut self) -> Result<i64, Error> {
        Err(table_access())
    }

    fn savepoint(&mut self, _: u64) {}

    fn release(&mut self, _: u64) {}

    async fn rollback_to(&mut self, _: u64) -> Result<(), Error> {
        Ok(())
    }

    async fn validate(&mut self) -> Result<(), Error> {
        Ok(())
    }

    fn has_written(&self) -> bool {
        false
    }

    async fn commit(self: Box<Self>) -> Result<(), Error> {
        Err(table_access())
    }

    async fn rollback(self: Box<Self>) {}

    fn age(&self) -> u64 {
        0
    }
}

#[async_trait]
impl StatementControl for NoTables {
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
        Ok(())
    }

    async fn restart(&mut self) -> Result<(), Error> {
        Err(table_access())
    }

    async fn detach_read_view(&mut self) -> Result<Option<DetachedReadView>, Error> {
        Ok(None)
    }

    fn swap_read_view(&mut self, _: &mut dyn Any) {}

    fn renew_read_view(&mut self) -> Option<DetachedReadView> {
        None
    }
}

#[async_trait]
impl CatalogAccess for NoTables {
    async fn read(&mut self) -> Result<Arc<Catalog>, Error> {
        Err(table_access())
    }

    async fn is_current(&mut self) -> Result<bool, Error> {
        Err(table_access())
    }

    async fn is_newest(&mut self) -> Result<bool, Error> {
        Ok(true)
    }

    async fn lock_objects(&mut self, _: &[u32]) -> Result<(), Error> {
        Err(table_access())
    }

    async fn alter(&mut self, _: Arc<Catalog>) -> Result<(), Error> {
        Err(table_access())
    }

    async fn new_storage_id(&mut self) -> Result<u32, Error> {
        Err(table_access())
    }

    fn uses_table(&mut self, _: &Table) {}

    fn uses_sequence(&mut self, _: &Sequence) {}

    fn uses_catalog_row(&mut self, _: u32) {}

    fn expect_row(&mut self, _: Bytes, _: Option<Bytes>) {}

    async fn validate_tables(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

#[async_trait]
impl RowLocks for NoTables {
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

    async fn lock_all_rows(&mut self, _: Placement, _: Bytes, _: TableLock, _: bool) -> Result<(), Error> {
        Err(table_access())
    }

    async fn release_row_locks(&mut self) -> Result<bool, Error> {
        Ok(false)
    }
}

impl WriteMarks for NoTables {
    fn mark(&mut self, _: &[u32]) -> WriteMark {
        WriteMark::unique()
    }

    fn drop_mark(&mut self, _: WriteMark) {}

    fn read_as_of(&mut self, _: Option<WriteMark>) {}

    fn read_mark(&mut self) -> Option<WriteMark> {
        None
    }

    fn written_since(&mut self, _: WriteMark, _: &Bytes) -> Result<bool, Error> {
        Err(table_access())
    }
}
