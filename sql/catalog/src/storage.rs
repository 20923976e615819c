//! The transactions and tables that the SQL engine works on, as traits which the server implements.
//!
//! The engine knows nothing of networking, Raft or replica sets: it names rows by a [`Placement`] and a key, and the
//! implementation finds the replica set. Keys are order-preserving and begin with the table's storage id (see `key`).

pub mod changes;
pub mod databases;
mod extents;
mod gateways;
mod history;
mod isolation;
mod marks;
mod pages;
mod ranges;
mod sequence_ranges;
pub mod system_rows;

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use quorate_async_trait::async_trait;

pub use extents::{Extent, Extents};
pub use gateways::{Gateways, LockWait, TableLockInfo};
pub use history::{AsOfTarget, Durability, Epoch, HistoricalSnapshot};
pub use isolation::{
    DetachedReadView, ExcludedReaders, IfLocked, LockStrength, ReadMode, RowLock, StatementOptions, TableAccess,
};
pub use marks::WriteMark;
pub use pages::Pages;
pub use ranges::{RangeRows, RangeScan, ReadCounters};
pub use sequence_ranges::{BoundRequest, SequenceRange, SequenceRanges};

use crate::catalog::{Catalog, Distribution, Index, IndexPlacement, Roles, RolesChange, Sequence, Table};
use crate::error::Error;
use crate::key;
use crate::parse::TableLock;
pub use crate::settings::Isolation;
use crate::table_statistics::{Purpose, TableStatistics};
use crate::value::Value;

/// Where rows live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// In the replica set that owns this slot of the distribution map (hash-distributed tables by key, and homes).
    Slot(u16),
    /// In every replica set: for scans of hash-distributed tables.
    AllSlots,
    /// A full copy in each replica set: `DUPLICATE` tables. Read from any one, written to all.
    Duplicate,
}

impl Placement {
    /// Where a table's rows and entries are when nothing more is known.
    pub fn of_all(table: &Table) -> Placement {
        match table.home {
            Some(slot) => Placement::Slot(slot),
            None if table.distribution == Distribution::Duplicate => Placement::Duplicate,
            None => Placement::AllSlots,
        }
    }

    /// Where the entries are whose first parts have these values. [`Placement::AllSlots`] if they lie beside rows that may be anywhere; the key of such
    /// an entry ends with that of its row. Those with NULL do so in a global index too, lest they all meet in one slot.
    pub fn of_entries(table: &Table, index: &Index, values: &[Value]) -> Result<Placement, Error> {
        let hashed: Option<Vec<&Value>> = match &table.distribution {
            _ if table.home.is_some() => None,
            _ if index.is_global(table) => match index.placement {
                Some(IndexPlacement::Home(slot)) => return Ok(Placement::Slot(slot)),
                _ => index.hashed_values(values).map(Vec::from_iter),
            },
            Distribution::Hash(hash) => {
                hash.iter().map(|column| values.get(index.key_position(table.columns[*column].id)?)).collect()
            }
            Distribution::RowId | Distribution::Duplicate => None,
        };
        hashed.map_or(Ok(Placement::of_all(table)), |values| key::slot(values).map(Placement::Slot))
    }

    /// Where the row of a key is. The key and the description of its table have to be enough for this, so that rows can be moved without being decoded.
    ///
    /// # Errors
    /// XX001 for bytes that are no key of the table.
    pub fn of_key(table: &Table, key: &[u8]) -> Result<Placement, Error> {
        let damaged = || Error::corrupted(format!("a key of table \"{}\" is damaged", table.name));
        let columns = key.get(key::STORAGE_ID_LENGTH..).ok_or_else(damaged)?;
        match &table.distribution {
            _ if table.home.is_some() => Ok(Placement::of_all(table)),
            Distribution::Duplicate => Ok(Placement::Duplicate),
            Distribution::RowId => Ok(Placement::Slot(u16::from_be_bytes(*columns.first_chunk().ok_or_else(damaged)?))),
            Distribution::Hash(hash) if hash == table.key_columns() => Ok(Placement::Slot(key::slot_of_bytes(columns))),
            Distribution::Hash(hash) => {
                let values = table.key_values(key)?;
                let value_of = |column: &usize| {
                    table.key_columns().iter().position(|key| key == column).map(|place| &values[place])
                };
                let values: Option<Vec<&Value>> = hash.iter().map(value_of).collect();
                Ok(Placement::Slot(key::slot(values.ok_or_else(damaged)?)?))
            }
        }
    }
}

/// One row as stored.
#[derive(Clone, Debug)]
pub struct StoredRow {
    /// The whole key, storage id included.
    pub key: Bytes,
    /// The encoded row.
    pub value: Bytes,
}

/// A piece of a scan, perhaps an empty one. Rows of one page are in key order (descending for reverse scans) if the scan asked for `ordered`.
#[derive(Clone, Debug, Default)]
pub struct ScanPage {
    /// The rows, at most as many as the implementation finds handy (about 1 MiB).
    pub rows: Vec<StoredRow>,
    /// What the scan's program gave, if it was run; then there are no rows.
    pub output: Option<Bytes>,
    /// Hand this back to go on; `None` when the scan is complete.
    pub next: Option<ScanCursor>,
}

/// Opaque position of a scan.
#[derive(Clone, Debug)]
pub struct ScanCursor(pub Bytes);

/// What to scan.
#[derive(Clone, Debug)]
pub struct Scan {
    /// Where.
    pub placement: Placement,
    /// Whole keys, start inclusive, end exclusive.
    pub range: Range<Bytes>,
    /// Merge replica sets so that pages come in key order.
    pub ordered: bool,
    /// Descending order; implies `ordered`.
    pub reverse: bool,
    /// A hint how many rows are wanted in all.
    pub limit: Option<u64>,
    /// The pushdown plan (`quorate_sql_plan::pushdown`). Each page says whether the implementation applied it.
    pub pushdown: Option<Bytes>,
    /// A program whose filter a row has to pass to matter to the statement. Changes of other rows need not be conflicts.
    pub condition: Option<Bytes>,
    /// Few rows are expected: it is validated like a read by key, and worth no snapshot of all replica sets.
    pub short: bool,
    /// As [`ReadMode::Client`].
    pub client: bool,
}

/// Options of a new transaction.
#[derive(Clone, Debug, Default)]
pub struct TransactionOptions {
    /// Declared READ ONLY: writes are refused with 25006 by the engine.
    pub read_only: bool,
    /// The transaction that this one repeats, by its age; keeps its place in lock queues.
    pub retry_age: Option<u64>,
    /// Where the transaction says its id, as `txid_current()` gives it, as soon as it has one.
    pub id: Option<Arc<AtomicU64>>,
}

/// How much a transaction reads that does nothing else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadOnlyScope {
    /// What one statement reads.
    Statement,
    /// What the statements of a READ ONLY block read; their client decides when it ends.
    Block,
}

/// A database as one gateway sees it.
#[async_trait]
pub trait Database: Send + Sync {
    /// Begins a transaction. Costs nothing until the first read or write.
    fn begin(&self, options: &TransactionOptions) -> Result<Box<dyn Transaction>, Error>;
    /// The newest catalog this gateway knows, perhaps outdated; answers that depend on it are checked by the transaction.
    fn cached_catalog(&self) -> Arc<Catalog>;
    /// Numbers and names of all databases that the host has, for lists of them; none where there is only this one.
    fn database_names(&self) -> Vec<(u32, String)> {
        Vec::new()
    }
    /// The databases of the grid; `None` where there is only this one.
    fn databases(&self) -> Option<Arc<dyn databases::Databases>> {
        None
    }
    /// Its default collation, which never changes; `None` for byte order.
    fn default_collation(&self) -> Option<Arc<str>> {
        None
    }
    /// Its `LC_CTYPE`, which never changes.
    fn ctype(&self) -> crate::databases::Ctype {
        crate::databases::Ctype::Unicode
    }
    /// Its option STEMMERS, which never changes.
    fn stemmers(&self) -> crate::databases::Stemmers {
        crate::databases::Stemmers::default()
    }
    /// `committed`, `aborted`, `in progress`, or `None` when it is not known any more.
    async fn txid_status(&self, txid: i64) -> Result<Option<&'static str>, Error>;
    /// Makes an epoch that has all that was committed before the call, and gives its number.
    async fn create_epoch(&self) -> Result<u64, Error>;
    /// As it is now.
    fn durability(&self) -> Durability {
        Durability::Synced
    }
    /// Waits until what this gateway has committed so far stays, and makes no epoch for that.
    async fn await_epoch(&self) -> Result<(), Error> {
        Ok(())
    }
    /// The epochs that can be read, the oldest first.
    async fn epochs(&self) -> Result<Vec<Epoch>, Error>;
    /// The database as it was; [`AsOfTarget::not_retained_error`] if that is no longer known.
    async fn historical_snapshot(&self, moment: AsOfTarget) -> Result<Arc<dyn HistoricalSnapshot>, Error>;
    /// The database at a recent epoch with a number above `after`. `None` if nothing was written since that epoch.
    async fn historical_snapshot_after(&self, after: u64) -> Result<Option<Arc<dyn HistoricalSnapshot>>, Error> {
        let _ = after;
        self.historical_snapshot(AsOfTarget::Epoch(self.create_epoch().await?)).await.map(Some)
    }
    /// Differs between two catalogs if rows were lost or replaced between them without change records.
    ///
    /// # Errors
    /// 40001 if this gateway has yet to hear what has happened to a replica set.
    fn history_id(&self, catalog: &Catalog) -> Result<u64, Error> {
        let _ = catalog;
        Ok(0)
    }
    /// This gateway and the others.
    fn gateways(&self) -> &dyn Gateways;
    /// 0A000 while an instance of the grid may not know a feature that came with the weaker isolation levels.
    fn require_feature(&self, feature: &str) -> Result<(), Error> {
        let _ = feature;
        Ok(())
    }
    /// The grid's feature level, as far as this gateway has heard. It only rises.
    fn feature_level(&self) -> u32;
    /// Rises with the transactions that write to copies on this instance, through whichever gateway: by one at most for each.
    fn write_count(&self) -> u64 {
        0
    }
    /// The settings that the database was created with.
    fn initial_settings(&self) -> Vec<(String, String)> {
        Vec::new()
    }
    /// The roles of the grid, as far as this gateway has heard. The same `Arc` as long as they are the same.
    fn roles(&self) -> Arc<Roles>;
    /// Changes them, and waits a moment for all gateways to hear of it. 40001 if they are others by now.
    async fn change_roles(&self, change: RolesChange) -> Result<(), Error>;
    /// This gateway's estimates for a table, if it has any. Never waits: missing or stale ones are refreshed in the
    /// background.
    fn table_statistics(&self, table: &Table) -> Option<Arc<TableStatistics>> {
        self.gateways().session_registry().table_statistics.get(table.storage_id, Purpose::Planning)
    }
    /// Whether the values of sequences with `CACHE 1` increase across gateways.
    fn has_ordered_sequences(&self) -> bool {
        false
    }
    /// Whether new tables without a DISTRIBUTE clause start whole in the home slot.
    fn has_auto_placement(&self) -> bool {
        false
    }
    /// For each slot, the ordinal of its replica set among those of the database. Only for estimates.
    fn slot_owners(&self) -> Vec<usize> {
        vec![0; key::SLOTS.into()]
    }
    /// The numbers of sequences that this gateway holds.
    fn sequence_ranges(&self) -> &SequenceRanges;
    /// Raises the bound that every replica set keeps for a counter. Sets that are down or slow get it later.
    async fn raise_sequence_bound(&self, counter: u128, request: BoundRequest) {
        let _ = (counter, request);
    }
    /// The highest bound that any replica set keeps for a counter. Needs all of them.
    async fn sequence_bound(&self, counter: u128) -> Result<Option<u128>, Error> {
        let _ = counter;
        Ok(None)
    }
    /// Whether a replica set was ever evicted or revived. A rollback of all sets to their last epoch does not count.
    fn has_lost_replica_set(&self) -> bool {
        false
    }
}

/// The true catalog of a transaction, which relies on all of it from then on.
pub async fn current_catalog(transaction: &mut dyn Transaction) -> Result<Arc<Catalog>, Error> {
    loop {
        let catalog = transaction.catalog().await?;
        if transaction.catalog_is_current().await? {
            return Ok(catalog);
        }
    }
}

/// The catalog for DDL on these objects; see [`Transaction::lock_catalog`].
pub async fn locked_catalog(transaction: &mut dyn Transaction, objects: &[u32]) -> Result<Arc<Catalog>, Error> {
    transaction.lock_catalog(objects).await?;
    transaction.catalog().await
}

/// Runs a small transaction of SQL's own, and again while it loses races. Those wait for locks, so there is no pause between attempts.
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

/// One transaction. Dropping it without `commit` rolls it back.
///
/// After an error of the transaction itself (classes 08, 40, 58 and XX, 57P01) nothing but `rollback` makes sense. After any other error, and after a
/// call that was dropped before its end, so does `rollback_to`.
#[async_trait]
pub trait Transaction: Send {
    /// Before each statement of a session, and each repetition. A transaction that is never told is serializable.
    fn begin_statement(&mut self, options: StatementOptions);
    /// Below serializable, before a statement is answered as complete: makes sure that its client has seen one moment.
    async fn end_statement(&mut self) -> Result<(), Error>;
    /// Before a statement is repeated whose writes were taken back, also after 40001. Fails if the transaction cannot go on.
    async fn restart_statement(&mut self) -> Result<(), Error>;
    /// At READ COMMITTED, before a statement is answered that is not complete: takes out the moment that it sees, since others may run meanwhile.
    /// 40001 if it had better be repeated.
    async fn detach_read_view(&mut self) -> Result<Option<DetachedReadView>, Error>;
    /// Exchanges what [`Self::detach_read_view`] gave with the moment that the transaction sees.
    fn swap_read_view(&mut self, view: &mut dyn Any);
    /// At READ COMMITTED, before a statement inside a routine: begins a new read view, and returns the previous one
    /// for [`Self::swap_read_view`]. `None` at the other levels.
    fn renew_read_view(&mut self) -> Option<DetachedReadView> {
        None
    }
    /// Replaces [`StatementOptions::lock_timeout`] for the rest of the statement.
    fn set_lock_timeout(&mut self, timeout: Option<std::time::Duration>) {
        let _ = timeout;
    }
    /// Locks `keys` exclusively. The caller will lock `next` right afterwards, so they may be locked in the same round
    /// trip, but are never held during a wait for `keys`.
    async fn lock_before(&mut self, keys: &[(Placement, Bytes)], next: &[(Placement, Bytes)]) -> Result<(), Error> {
        let _ = next;
        self.get(keys, ReadMode::EXCLUSIVE).await.map(drop)
    }
    /// May lock the leading free ones of these rows, which belong to pipelined statements, one each.
    async fn lock_ahead(&mut self, keys: &[(Placement, Bytes)], strength: LockStrength) -> Result<(), Error> {
        let _ = (keys, strength);
        Ok(())
    }
    /// Locks rows for a change that the client's last scan has just returned, in that order, without waiting. Returns
    /// the number of leading rows that are locked and unchanged. The caller must lock the others with [`Self::get`].
    async fn lock_scanned(&mut self, keys: &[(Placement, Bytes)], strength: LockStrength) -> Result<usize, Error> {
        let _ = (keys, strength);
        Ok(0)
    }
    /// For a foreign key check: holds parent `rows` as FOR KEY SHARE does, and then reads `entries` as
    /// [`ReadMode::Validated`]. Each entry has the placement of the row at its position. Without entries, it fails with
    /// 40001 if the rows have changed together with something that was read before.
    async fn lock_parents(
        &mut self,
        rows: &[(Placement, Bytes)],
        entries: &[(Placement, Bytes)],
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let _ = rows;
        self.get(entries, ReadMode::Validated).await
    }
    /// At READ COMMITTED, keeps transactions that have read these removed index entries from committing until this one
    /// ends. A view that begins afterwards shows all children that will ever rely on them. Returns whether it did.
    async fn guard_entries(&mut self, entries: &[(Placement, Bytes)]) -> Result<bool, Error> {
        let _ = entries;
        Ok(false)
    }
    /// At READ COMMITTED, waits for those who may be deleting these keys, and reads the newest values without locking
    /// or validating them. `None` if the transaction cannot.
    async fn wait_for_deletes(&mut self, keys: &[(Placement, Bytes)]) -> Result<Option<Vec<Option<Bytes>>>, Error> {
        let _ = keys;
        Ok(None)
    }
    /// Locks all rows of a range, there or not, against writers. 55P03 if they are not free and it may not `wait`.
    async fn lock_range(&mut self, placement: Placement, range: Range<Bytes>, wait: bool) -> Result<(), Error>;
    /// Declares, before anything is read, that the transaction will only read. Then it may get a snapshot that no writer can spoil.
    /// A declaration that comes too late, or proves wrong, does no harm.
    fn declare_read_only(&mut self, extent: ReadOnlyScope) {
        let _ = extent;
    }
    /// Declares that the running statement reads no table besides those of [`Self::uses_table`]. Then a snapshot for
    /// it need not involve all replica sets.
    fn declare_planned_tables_only(&mut self) {}
    /// Declares that the running statement locks rows only to change them. If it is repeated unseen when it loses, it may be tried without waiting for those locks.
    fn declare_plain_change(&mut self) {}
    /// Whether the running statement is retried unseen instead of waiting for locks, so that their order does not
    /// matter. A call before its first read by key may make it so.
    fn is_optimistic(&mut self) -> bool {
        false
    }
    /// Whether the running statement may change rows that it has scanned and not locked. Then it loses against whoever holds one instead of waiting, so it has to be
    /// one that is repeated unseen, with locks.
    fn may_skip_locks(&self) -> bool {
        false
    }
    /// Says before each statement whether its reads may leave out the rows of replica sets that are down, instead of failing.
    fn allow_partial(&mut self, allowed: bool) {
        let _ = allowed;
    }
    /// The replica sets, by the numbers that operators know, whose rows were left out since the last call; 0 for one that was evicted.
    fn take_skipped_sets(&mut self) -> Vec<u32> {
        Vec::new()
    }
    /// The catalog of the transaction's snapshot with the transaction's own DDL on top. The first call may return a cached
    /// catalog; whatever is answered on its ground is validated like any other read. An implementation that finds its cached catalog outdated
    /// renews it, so that the transaction's repetition does not meet it again.
    async fn catalog(&mut self) -> Result<Arc<Catalog>, Error>;
    /// Makes sure that the catalog returned last is the true one at the snapshot; `Ok(true)` if so. `Ok(false)`: call `catalog` and plan
    /// again. To be called before an error that depends on the catalog ("does not exist") is reported.
    async fn catalog_is_current(&mut self) -> Result<bool, Error>;
    /// Looks whether the catalog returned last is the newest that this transaction can have, without relying on that until the end. `Ok(false)`:
    /// call `catalog` and plan again. For statements that cannot be repeated if it turns out to be outdated.
    async fn catalog_is_newest(&mut self) -> Result<bool, Error> {
        Ok(true)
    }
    /// Before DDL: waits for other DDL on these objects, keeps further DDL off them, and makes [`Self::catalog`] return
    /// the newest catalog with the transaction's own changes. From feature level 3 on, the commit does not rely on
    /// the whole of it.
    async fn lock_catalog(&mut self, objects: &[u32]) -> Result<(), Error>;
    /// Replaces the catalog by `new`, which is derived from it, within this transaction. Needs every replica set.
    /// Waits for other DDL that changes the same objects or names, and fails with 40001 if that commits.
    async fn alter_catalog(&mut self, new: Arc<Catalog>) -> Result<(), Error>;
    /// An id that no other transaction commits, for whatever is new or rewritten in the catalog.
    async fn new_storage_id(&mut self) -> Result<u32, Error>;
    /// Says, before anything of it is read or written, that a statement relies on this table as [`Self::catalog`] has it. If it is another by now, a
    /// later read fails with 40001, or at the latest `validate` or `commit`, whether or not any key of the table is touched. DDL need not say it:
    /// [`Self::alter_catalog`] and [`Self::block_writers`] cover what it relies on.
    fn uses_table(&mut self, table: &Table);
    /// As [`Self::uses_table`].
    fn uses_sequence(&mut self, sequence: &Sequence);
    /// Includes the table of this id in the next [`Self::acquire_tables`]. The statement will check foreign keys to it.
    fn uses_parent(&mut self, id: u32) {
        let _ = id;
    }
    /// Declares, for the next [`Self::acquire_tables`], that the statement may reach tables beyond its plan when it can
    /// no longer be retried. At READ COMMITTED, automatic moves then wait for the end of the transaction, or for
    /// [`Self::release_unplanned_tables`]. A rollback to a savepoint does not end that.
    fn uses_unplanned_tables(&mut self) {}
    /// Declares that all statements that have called [`Self::uses_unplanned_tables`] are complete.
    fn release_unplanned_tables(&mut self) {}
    /// As [`Self::uses_table`], for a catalog row that decided how a name was resolved. The row may be absent.
    fn uses_catalog_row(&mut self, id: u32);
    /// As [`Self::uses_table`], for another row that every replica set has: the statement relies on its having this value.
    fn expect_row(&mut self, key: Bytes, value: Option<Bytes>);
    /// From now until the end of this transaction no other that uses the table commits a change, and all that did are seen. For DDL that goes through
    /// the rows, which would else never get past busy writers; nothing but that progress rests on it.
    async fn block_writers(&mut self, table: &Table) -> Result<(), Error> {
        let _ = table;
        Ok(())
    }
    /// Whether the transaction has DDL, or other DDL may make it wait. Costs nothing.
    fn involves_ddl(&self) -> bool {
        false
    }
    /// Does the work of [`Self::acquire_tables`] if that needs no wait, and returns whether it did.
    fn try_acquire_tables(&mut self, tables: &[Arc<Table>], how: TableAccess) -> bool {
        let _ = (tables, how);
        !self.involves_ddl()
    }
    /// LOCK TABLE, as far as it concerns DDL and the writers below SERIALIZABLE. 55P03 if it would have to wait and may
    /// not `wait`; 40001 if the table was changed meanwhile.
    async fn lock_table(&mut self, table: &Table, mode: TableLock, wait: bool) -> Result<(), Error> {
        let _ = (table, mode, wait);
        Ok(())
    }
    /// LOCK TABLE in ACCESS SHARE mode as a query takes it, on which the commit does not rely. Returns false, with
    /// nothing done, if queries take no locks. Errors as of [`Self::lock_table`].
    async fn lock_as_reader(&mut self, table: &Table, wait: bool) -> Result<bool, Error> {
        let _ = (table, wait);
        Ok(false)
    }
    /// Declares that the running statement's DDL should wait for open writers without keeping new ones waiting.
    fn yield_to_writers(&mut self) {}
    /// Declares the readers that the running statement's DDL waits for, and that then wait for it.
    fn exclude_readers(&mut self, readers: ExcludedReaders) {
        let _ = readers;
    }
    /// Waits until the transactions that now hold any lock on a table have ended, without blocking others.
    async fn wait_for_lockers(&mut self, table: &Table) -> Result<(), Error> {
        let _ = table;
        Ok(())
    }
    /// Before a statement that uses these tables. Holds the writers of those that this transaction has altered. If the
    /// statement writes or locks, waits for other DDL on them, and below SERIALIZABLE makes later DDL wait in turn. The
    /// same applies to the sequences declared so far. `Ok(true)`: call `catalog` and plan again.
    async fn acquire_tables(&mut self, tables: &[Arc<Table>], how: TableAccess) -> Result<bool, Error> {
        let _ = (tables, how);
        Ok(false)
    }
    /// Ends a statement that is answered before the commit. If it came to no row, the tables that it used may be looked at now: 40001 here lets the
    /// statement be repeated, where at the commit its client would have been answered from an outdated catalog.
    async fn validate_tables(&mut self) -> Result<(), Error> {
        Ok(())
    }
    /// Reads rows by key, own writes included. The answer has one element per key.
    async fn get(&mut self, keys: &[(Placement, Bytes)], mode: ReadMode) -> Result<Vec<Option<Bytes>>, Error>;
    /// Reads a piece of a range, own writes included; the span read is remembered for validation, with its condition. A program is not
    /// run over a range in which the transaction has written. An error of a program is that of the statement.
    async fn scan(&mut self, scan: &Scan, from: Option<ScanCursor>) -> Result<ScanPage, Error>;
    /// Reads the beginning of each range, own writes included, with one result per range. The spans read are
    /// remembered for validation, empty ones too.
    async fn scan_ranges(&mut self, scan: &RangeScan) -> Result<Vec<RangeRows>, Error> {
        scan.scan_sequentially(self).await
    }
    /// For EXPLAIN ANALYZE: the reads since the last call.
    fn take_read_counters(&mut self) -> ReadCounters {
        ReadCounters::default()
    }
    /// Buffers a write; `value` `None` deletes. With `insert` an existing row is an error: 23505, by [`Catalog::duplicate_key`] of its own catalog, at once if the
    /// transaction itself wrote it, else on commit or by a later `put`, which then reports another row than its own. Above
    /// `transaction_memory` what is buffered goes to the replica sets ahead of the commit, and this waits for it.
    async fn put(&mut self, placement: Placement, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), Error>;
    /// The entries that the commit will write as its change record. Savepoints apply to them as to writes.
    fn change_log(&mut self) -> &mut changes::ChangeLog;
    /// Whether a replica set was lost, and the repairs are not complete.
    fn needs_repair(&self) -> bool {
        false
    }
    /// Whether [`Self::backfill`] can write entries of this table's indexes.
    fn can_backfill(&self, table: &Table) -> bool {
        let _ = table;
        false
    }
    /// Commits entries of an index that is being built, in transactions of their own and without locks. They are
    /// derived from rows at this transaction's snapshot, and their keys ascend strictly. Returns the entries that were
    /// left out because others have used their keys (rule 29, bulk backfill). After an error, some may be committed.
    async fn backfill(&mut self, table: &Table, entries: Vec<(Placement, StoredRow)>) -> Result<Vec<StoredRow>, Error> {
        let _ = table;
        Ok(entries.into_iter().map(|(_, entry)| entry).collect())
    }
    /// A hidden row id for a table without a primary key. Its first two bytes, big endian, are the slot that it lives in.
    fn new_row_id(&mut self) -> [u8; 16];
    /// This transaction's id for `txid_current()`; the transaction then leaves a record for `txid_status()`.
    async fn txid_current(&mut self) -> Result<i64, Error>;
    /// Makes a savepoint; numbers rise within a transaction. Costs nothing until something is written.
    fn savepoint(&mut self, number: u64);
    /// Forgets a savepoint and those after it.
    fn release(&mut self, savepoint: u64);
    /// Rolls back what was written since a savepoint, changes of the catalog included; the savepoint stays, those after
    /// it are forgotten. Locks stay held. At SERIALIZABLE, what was read stays to be validated.
    ///
    /// # Errors
    /// 54000 if too much was written since, with nothing done; 40001 if the transaction can only be rolled back.
    async fn rollback_to(&mut self, savepoint: u64) -> Result<(), Error>;
    /// Directly after [`Self::rollback_to`], below SERIALIZABLE: releases the row locks that were first taken since
    /// that savepoint, if it can. Returns whether it does so.
    async fn release_row_locks(&mut self) -> Result<bool, Error> {
        Ok(false)
    }
    /// After [`Self::rollback_to`] and [`Self::release_row_locks`]: releases the locks on tables and other objects that
    /// were first taken since that savepoint. If it must keep them, they at least stop excluding readers.
    async fn release_table_locks(&mut self) -> Result<(), Error> {
        Ok(())
    }
    /// Marks the present state of the own writes under these storage ids. Marks nest, and outlast savepoints that are
    /// made later. A rollback to an earlier savepoint makes a mark unusable; it must still be dropped.
    fn mark(&mut self, storage_ids: &[u32]) -> WriteMark;
    /// Forgets a mark, in any order. If it was in effect, client reads see the newest writes again.
    fn drop_mark(&mut self, mark: WriteMark);
    /// Puts a mark into effect, or none, until the next statement begins. Client reads of the mark's storage ids then
    /// see the own writes as of it; all other reads see the newest. Such a client read fails with 54000 once more
    /// than `transaction_memory` was written under those ids.
    fn read_as_of(&mut self, mark: Option<WriteMark>);
    /// The mark in effect.
    fn read_mark(&self) -> Option<WriteMark>;
    /// Whether a key under one of the mark's storage ids was written since the mark, and not rolled back.
    ///
    /// # Errors
    /// 54000 as for reads.
    fn written_since(&self, mark: WriteMark, key: &Bytes) -> Result<bool, Error>;
    /// Validates what was read so far, so that an error which depends on data may be reported.
    async fn validate(&mut self) -> Result<(), Error>;
    /// Whether it has something to commit.
    fn has_written(&self) -> bool;
    /// Commits. `Ok` only if it is committed; [`Error`] with 40001 if it certainly is not, 40003 if it cannot be known.
    async fn commit(self: Box<Self>) -> Result<(), Error>;
    /// Rolls back.
    async fn rollback(self: Box<Self>);

    /// Continues as `next`, and returns the transaction that it was. Only a session's wrapper can do this.
    ///
    /// # Errors
    /// XX000 for any other.
    fn replace(&mut self, _next: Box<dyn Transaction>) -> Result<Box<dyn Transaction>, Error> {
        Err(Error::internal("this transaction cannot be replaced"))
    }
    /// The age to hand to [`TransactionOptions::retry_age`] when this transaction is repeated.
    fn age(&self) -> u64;
}
