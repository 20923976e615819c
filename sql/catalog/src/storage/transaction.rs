//! A transaction: its rows, savepoints and commit, and the accessors to its other parts.
//!
//! The only default in these traits is an error, so a wrapper cannot drop a lock or a check by omission. A wrapper
//! returns the inner transaction's part from an accessor, or implements that part itself if it must filter the calls.
//!
//! # Order of calls
//!
//! A session runs each statement as follows. Internal transactions may leave out any step but the last.
//!
//! ```text
//! 1. begin     begin_statement; statement().declare, if the block is READ ONLY
//! 2. plan      catalog().read, then bind and plan. Plan again if table_locks().acquire_tables returns true, or if
//!              catalog().is_current returns false, which is checked before a planning error is reported.
//! 3. declare   catalog().uses_table and the like, then statement().declare, before any row is read or written
//! 4. run       get, scan, put, row_locks(), marks(); DDL calls catalog().lock_objects, then catalog().alter
//! 5. end       statement().end, then catalog().validate_tables unless the commit follows at once
//!    suspend   statement().detach_read_view, and swap_read_view before and after each later fetch
//!    fail      validate, before an error that depends on data is reported
//!    retry     rollback_to, statement().restart, then step 1
//! 6. finish    commit or rollback
//! ```
//!
//! ROLLBACK TO SAVEPOINT calls `rollback_to`, `row_locks().release_row_locks` and `table_locks().release_table_locks`,
//! in this order.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use quorate_async_trait::async_trait;

use super::changes::ChangeLog;
use super::{
    Backfill, CatalogAccess, Placement, RangeRows, RangeScan, ReadCounters, ReadMode, RowLocks, Scan, ScanCursor,
    ScanPage, StatementControl, StatementOptions, TableLocks, WriteMarks,
};
use crate::error::Error;

/// Options of a new transaction.
#[derive(Clone, Debug, Default)]
pub struct TransactionOptions {
    /// The transaction is READ ONLY. The engine refuses its writes with 25006.
    pub read_only: bool,
    /// The age of the transaction that this one retries, so that it keeps its place in lock queues.
    pub retry_age: Option<u64>,
    /// Receives the transaction's id, as `txid_current()` returns it, as soon as there is one.
    pub id: Option<Arc<AtomicU64>>,
}

/// The kind of row that gets a hidden row id. It decides where the row is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowKind {
    /// A row of a table without a primary key. The rows of a large load spread over all replica sets.
    Table,
    /// The transaction's change record, which stays in a replica set that the transaction writes to.
    ChangeRecord,
    /// A row of such a table that has a home slot. Its id's slot matters only once the table is distributed by row id.
    /// The rows must spread then, so their ids use all slots.
    HomeTable,
}

impl RowKind {
    /// Derives the slot of an id from the counter at its end.
    pub fn take_slots_in_turn(id: &mut [u8; 16]) {
        let slot = u16::from_be_bytes([id[14], id[15]]) % crate::key::SLOTS;
        id[..2].copy_from_slice(&slot.to_be_bytes());
    }
}

/// One transaction. Dropping it without `commit` rolls it back.
///
/// After an error of the transaction itself (classes 08, 40, 58 and XX, and 57P01), only `rollback` is useful. After
/// any other error, or a call that was dropped before its end, `rollback_to` works too.
#[async_trait]
pub trait Transaction: Send {
    /// Begins a statement, or a retry of one. A transaction without this call is serializable.
    fn begin_statement(&mut self, options: StatementOptions);
    /// The running statement and its read view.
    fn statement(&mut self) -> &mut dyn StatementControl;
    /// The catalog, and the transaction's dependencies on it.
    fn catalog(&mut self) -> &mut dyn CatalogAccess;
    /// Row locks other than those that [`Self::get`] takes.
    fn row_locks(&mut self) -> &mut dyn RowLocks;
    /// The locks that make DDL and other statements wait for each other.
    fn table_locks(&mut self) -> &mut dyn TableLocks;
    /// Earlier states of the transaction's own writes.
    fn marks(&mut self) -> &mut dyn WriteMarks;
    /// Support for index builds.
    fn index_builds(&mut self) -> &mut dyn Backfill;

    /// Reads rows by key, own writes included. The result has one element per key.
    async fn get(&mut self, keys: &[(Placement, Bytes)], mode: ReadMode) -> Result<Vec<Option<Bytes>>, Error>;
    /// Reads a page of a range, own writes included. The span read is recorded for validation, with its condition. A
    /// pushdown plan is not run over a range in which the transaction has written. Its errors are the statement's.
    async fn scan(&mut self, scan: &Scan, from: Option<ScanCursor>) -> Result<ScanPage, Error>;
    /// Whether a [join](Scan::joined) of these ranges may begin now. It sees none of the transaction's writes, so there
    /// must be none in them yet. Later ones are hidden from a running statement anyway.
    fn can_join(&self, ranges: &[Range<Bytes>]) -> bool;
    /// Reads the beginning of each range, own writes included, with one result per range. The spans read are
    /// recorded for validation, empty ones too.
    async fn scan_ranges(&mut self, scan: &RangeScan) -> Result<Vec<RangeRows>, Error>;
    /// For EXPLAIN ANALYZE: the reads since the last call.
    fn take_read_counters(&mut self) -> ReadCounters;
    /// Buffers a write; a `value` of `None` deletes. Above `transaction_memory`, the buffer is sent to the replica
    /// sets ahead of the commit, and the call waits for that.
    ///
    /// With `insert`, an existing row is error 23505, built by [`crate::catalog::Catalog::duplicate_key`]. The error
    /// is immediate if this transaction wrote that row. Otherwise the commit returns it, or a `put` of another row.
    async fn put(&mut self, placement: Placement, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), Error>;
    /// The entries that the commit will write as its change record. Savepoints apply to them as to writes.
    fn change_log(&mut self) -> &mut ChangeLog;
    /// A hidden row id. Its first two bytes, big endian, are the row's slot.
    fn new_row_id(&mut self, kind: RowKind) -> [u8; 16];
    /// This transaction's id for `txid_current()`. The transaction then leaves a record for `txid_status()`.
    async fn txid_current(&mut self) -> Result<i64, Error>;

    /// Creates a savepoint. Numbers rise within a transaction. Costs nothing until something is written.
    fn savepoint(&mut self, number: u64);
    /// Forgets a savepoint and all later ones.
    fn release(&mut self, savepoint: u64);
    /// Rolls back the writes and catalog changes since a savepoint. That savepoint stays, and later ones are
    /// forgotten. Locks stay held. At SERIALIZABLE, the reads are still validated.
    ///
    /// # Errors
    /// 54000 if too much was written since, with nothing done; 40001 if the transaction can only be rolled back.
    async fn rollback_to(&mut self, savepoint: u64) -> Result<(), Error>;

    /// Validates the reads so far, so that an error which depends on data may be reported.
    async fn validate(&mut self) -> Result<(), Error>;
    /// Whether there is anything to commit.
    fn has_written(&self) -> bool;
    /// Commits.
    ///
    /// # Errors
    /// 40001 if the transaction certainly did not commit, 40003 if the outcome is unknown.
    async fn commit(self: Box<Self>) -> Result<(), Error>;
    /// Rolls back.
    async fn rollback(self: Box<Self>);
    /// Continues as `next`, and returns the previous transaction.
    ///
    /// # Errors
    /// XX000, unless this is the wrapper that holds a session's temporary objects.
    fn replace(&mut self, _next: Box<dyn Transaction>) -> Result<Box<dyn Transaction>, Error> {
        Err(Error::internal("this transaction cannot be replaced"))
    }
    /// The value for [`TransactionOptions::retry_age`] when this transaction is retried.
    fn age(&self) -> u64;
}

/// Runs a small internal transaction, and retries it after serialization conflicts. There is no pause between
/// attempts, because they wait for locks.
pub async fn with_retries<T, F: Future<Output = Result<T, Error>>>(mut attempt: impl FnMut() -> F) -> Result<T, Error> {
    const ATTEMPTS_MAX: usize = 50;
    for _ in 1..ATTEMPTS_MAX {
        match attempt().await {
            Err(error) if error.is_retryable() => {}
            ended => return ended,
        }
    }
    attempt().await
}
