//! The transaction of routines that are evaluated synchronously. It has no data, and refuses all access.

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use quorate_async_trait::async_trait;

use crate::catalog::{Catalog, Sequence, Table};
use crate::error::Error;
use crate::storage::changes::ChangeLog;
use crate::storage::{
    DetachedReadView, Placement, ReadMode, Scan, ScanCursor, ScanPage, StatementOptions, Transaction, WriteMark,
};

#[derive(Default)]
pub(crate) struct NoTables {
    changes: ChangeLog,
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
    fn new_row_id(&mut self) -> [u8; 16] {
        [0; 16]
    }

    fn begin_statement(&mut self, _: StatementOptions) {}

    async fn end_statement(&mut self) -> Result<(), Error> {
        Ok(())
    }

    async fn restart_statement(&mut self) -> Result<(), Error> {
        Err(table_access())
    }

    async fn detach_read_view(&mut self) -> Result<Option<DetachedReadView>, Error> {
        Ok(None)
    }

    fn swap_read_view(&mut self, _: &mut dyn Any) {}

    async fn lock_range(&mut self, _: Placement, _: Range<Bytes>, _: bool) -> Result<(), Error> {
        Err(table_access())
    }

    async fn catalog(&mut self) -> Result<Arc<Catalog>, Error> {
        Err(table_access())
    }

    async fn catalog_is_current(&mut self) -> Result<bool, Error> {
        Err(table_access())
    }

    async fn lock_catalog(&mut self, _: &[u32]) -> Result<(), Error> {
        Err(table_access())
    }

    async fn alter_catalog(&mut self, _: Arc<Catalog>) -> Result<(), Error> {
        Err(table_access())
    }

    async fn new_storage_id(&mut self) -> Result<u32, Error> {
        Err(table_access())
    }

    fn uses_table(&mut self, _: &Table) {}

    fn uses_sequence(&mut self, _: &Sequence) {}

    fn uses_catalog_row(&mut self, _: u32) {}

    fn expect_row(&mut self, _: Bytes, _: Option<Bytes>) {}

    async fn get(&mut self, _: &[(Placement, Bytes)], _: ReadMode) -> Result<Vec<Option<Bytes>>, Error> {
        Err(table_access())
    }

    async fn scan(&mut self, _: &Scan, _: Option<ScanCursor>) -> Result<ScanPage, Error> {
        Err(table_access())
    }

    async fn put(&mut self, _: Placement, _: Bytes, _: Option<Bytes>, _: bool) -> Result<(), Error> {
        Err(table_access())
    }

    fn change_log(&mut self) -> &mut ChangeLog {
        &mut self.changes
    }

    async fn txid_current(&mut self) -> Result<i64, Error> {
        Err(table_access())
    }

    fn savepoint(&mut self, _: u64) {}

    fn release(&mut self, _: u64) {}

    async fn rollback_to(&mut self, _: u64) -> Result<(), Error> {
        Ok(())
    }

    fn mark(&mut self, _: &[u32]) -> WriteMark {
        WriteMark::unique()
    }

    fn drop_mark(&mut self, _: WriteMark) {}

    fn read_as_of(&mut self, _: Option<WriteMark>) {}

    fn read_mark(&self) -> Option<WriteMark> {
        None
    }

    fn written_since(&self, _: WriteMark, _: &Bytes) -> Result<bool, Error> {
        Err(table_access())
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
