//! A SQL session's transaction over the replica sets. `catalog_rows` validates catalog rows and `ddl` changes them;
//! `table_locks` makes DDL and writers wait for each other, and `lock_log` releases such locks at a savepoint.
//! `routing` and `keys` place reads and writes, `scan` reads pages, `foreign_keys` locks parents, and `isolation`
//! implements the weaker isolation levels.

mod backfill;
mod bulk_writes;
mod catalog_rows;
mod changes;
mod ddl;
mod foreign_keys;
mod id_set;
mod isolation;
mod keys;
mod lock_log;
mod lockers;
mod optimistic;
mod routing;
mod scan;
mod snapshot_scope;
mod table_locks;

use std::any::Any;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_levels::Feature;
use quorate_sql::catalog::{Catalog, Sequence, Table};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::parse::TableLock;
use quorate_sql::storage::changes::{ChangeLog, append_ddl};
use quorate_sql::storage::system_rows::SystemRow;
use quorate_sql::storage::{
    DetachedReadView, Durability, ExcludedReaders, Extents, IfLocked, Isolation, LockStrength, Placement, RangeRows,
    RangeScan, ReadCounters, ReadMode, ReadOnlyScope, Scan, ScanCursor, ScanPage, StatementOptions, StoredRow,
    TableAccess, Transaction, WriteMark,
};
use quorate_txn::coordinator::{self, LockWaitLimit, RetryCause, TxnError};
use quorate_txn::protocol::{Epoch, SetId, Span};

use crate::database::errors::{map_changed_error, session_error};
use crate::database::state::{Access, DatabaseState};
use crate::store::catalog::{CatalogSnapshot, VersionRow, transaction_key};
use bulk_writes::BulkWrites;
use ddl::DdlState;
use id_set::IdSet;
use isolation::{WeakIsolation, catalog_changed_error};
use lock_log::LockMark;
use optimistic::{FastPath, Optimistic};
use routing::PartialResults;
use snapshot_scope::StatementScope;
use table_locks::TableLockState;

/// The transaction of a session.
pub struct SessionTransaction {
    database: Arc<DatabaseState>,
    access: Access,
    txn: coordinator::Transaction,
    catalog_snapshot: Arc<CatalogSnapshot>,
    /// A row that changes with the map has been compared, or is pending.
    compares_map: bool,
    /// The running statement uses a table.
    statement_has_table: bool,
    partial: PartialResults,
    /// The key ranges that its own DDL created while some set held rows that scans must skip.
    own_extents: Extents,
    /// The catalog with this transaction's own DDL.
    altered: Option<Arc<Catalog>>,
    /// The oldest first.
    savepoints: Vec<Savepoint>,
    ddl: DdlState,
    /// Tables whose catalog rows were compared.
    compared: IdSet,
    /// Tables whose catalog rows must be compared with the next read, or before the commit. They remain here until
    /// then, since the transaction may continue after a cancelled statement.
    pending: IdSet,
    /// Other rows to compare along with the pending ones, and their expected values.
    expected: Vec<(Bytes, Option<Bytes>)>,
    tables: TableLockState,
    /// The set that the transaction read first.
    read_from: Option<SetId>,
    /// A set that did not respond, and that the transaction continued without.
    found_down: Option<SetId>,
    /// Sets that the transaction locked or wrote in; the last is where rows without a key go.
    wrote_to: Vec<SetId>,
    has_outcome_record: bool,
    /// Which kind of first read takes a global read snapshot.
    global_snapshot_at: GlobalSnapshotAt,
    scope: StatementScope,
    /// This transaction is the retry of one that had a conflict.
    is_retry: bool,
    /// See [`coordinator::Options::detects_deadlocks`].
    queues: bool,
    /// All leaders know the four row lock modes.
    has_lock_modes: bool,
    /// See [`StatementOptions::strict_locks`].
    strict_locks: bool,
    /// The sets and storage ids of the parent tables that foreign key checks have locked as a whole.
    locked_parents: Vec<(SetId, u32)>,
    /// The running statement is the whole transaction, and is not a retry.
    is_first_attempt: bool,
    /// How its first read by key may bypass the leader.
    fast_path: Option<FastPath>,
    optimistic: Option<Optimistic>,
    lock_timeout: Option<Duration>,
    /// A statement has begun.
    has_begun_statement: bool,
    /// `None` at SERIALIZABLE.
    weak: Option<Box<WeakIsolation>>,
    read_mark: Option<WriteMark>,
    scans: scan::OpenScans,
    bulk_writes: BulkWrites,
    changes: ChangeLog,
    age: u64,
}

/// The catalog and the table locks at a savepoint.
struct Savepoint {
    number: u64,
    /// The committed catalog and the transaction's own, if it had one.
    altered: Option<(Arc<Catalog>, Arc<Catalog>)>,
    locks: LockMark,
}

/// Which kind of first read takes a global read snapshot (a cut).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GlobalSnapshotAt {
    /// None: the transaction may write, or already has its snapshot.
    None,
    /// A scan of several sets. Reads by key are validated instead, which is cheaper and rarely fails.
    Scan,
    /// Any read.
    Any,
}

impl SessionTransaction {
    pub(crate) fn new(
        database: Arc<DatabaseState>,
        access: Access,
        mut txn: coordinator::Transaction,
        is_retry: bool,
        queues: bool,
    ) -> Self {
        let age = txn.age();
        let known = database.catalog_snapshot();
        let has_lock_modes = txn.has_lock_sessions();
        let has_table_locks =
            queues && access == Access::Open && database.feature_level() >= Feature::TableLocks.level();
        Self {
            database,
            access,
            txn,
            catalog_snapshot: known,
            compares_map: false,
            statement_has_table: false,
            partial: PartialResults::default(),
            own_extents: Extents::default(),
            altered: None,
            savepoints: Vec::new(),
            ddl: DdlState::default(),
            compared: IdSet::default(),
            pending: IdSet::default(),
            expected: Vec::new(),
            tables: TableLockState::new(has_table_locks),
            read_from: None,
            found_down: None,
            wrote_to: Vec::new(),
            has_outcome_record: false,
            global_snapshot_at: GlobalSnapshotAt::None,
            scope: StatementScope::default(),
            is_retry,
            queues,
            has_lock_modes,
            strict_locks: false,
            locked_parents: Vec::new(),
            is_first_attempt: false,
            fast_path: None,
            optimistic: None,
            lock_timeout: None,
            has_begun_statement: false,
            weak: None,
            read_mark: None,
            scans: scan::OpenScans::default(),
            bulk_writes: BulkWrites::default(),
            changes: ChangeLog::default(),
            age,
        }
    }

    /// A transaction that reads at an epoch, whose catalog is `catalog_snapshot`.
    pub(crate) fn at_epoch(database: Arc<DatabaseState>, epoch: &Epoch, known: Arc<CatalogSnapshot>) -> Self {
        let txn = database.coordinator.begin_at(epoch);
        Self { catalog_snapshot: known, ..Self::new(database, Access::Open, txn, false, false) }
    }

    /// No table was used yet, and nothing read.
    fn is_untouched(&self) -> bool {
        self.compared.is_empty()
            && self.pending.is_empty()
            && !self.ddl.has_begun
            && self.txn.snapshot().is_none()
            && self.weak.as_ref().is_none_or(|weak| !weak.read_view.view.has_begun())
    }

    /// The catalog including the transaction's own changes.
    fn own_catalog(&self) -> Arc<Catalog> {
        self.altered.as_ref().unwrap_or(&self.catalog_snapshot.catalog).clone()
    }

    fn fail(&self) -> impl Fn(TxnError) -> Error {
        |error| {
            // Serializable transactions report every reason to retry with one SQLSTATE.
            let is_deadlock =
                matches!(error, TxnError::Retry { cause: RetryCause::Deadlock, .. }) && self.weak.is_some();
            let mut error = session_error(error, &self.own_catalog(), &self.database.router);
            if is_deadlock {
                error.code = SqlState::DEADLOCK_DETECTED;
            }
            error
        }
    }

    /// Called before a read: takes a global read snapshot if this kind of read needs one.
    async fn take_global_snapshot(&mut self, scan: bool) -> Result<(), Error> {
        let wanted = match self.global_snapshot_at {
            GlobalSnapshotAt::None => return Ok(()),
            GlobalSnapshotAt::Scan => scan,
            GlobalSnapshotAt::Any => true,
        };
        self.global_snapshot_at = GlobalSnapshotAt::None;
        if wanted && self.catalog_snapshot.map.members.len() > 1 && self.wrote_to.is_empty() {
            Box::pin(self.take_read_snapshot(false, scan)).await?;
        }
        Ok(())
    }

    /// Records that the transaction locks or writes in a set.
    fn note_write_in(&mut self, set: SetId) {
        if self.wrote_to.last() != Some(&set) {
            self.wrote_to.retain(|known| *known != set);
            self.wrote_to.push(set);
        }
    }

    /// Writes the record that `txid_status` reads.
    async fn write_outcome_record(&mut self) -> Result<(), Error> {
        let (key, slot) = transaction_key(self.txn.id());
        self.put_in_slot(slot, key, Some(Bytes::from_static(&[1])), false).await.map(drop)
    }
}

#[async_trait]
impl Transaction for SessionTransaction {
    fn begin_statement(&mut self, options: StatementOptions) {
        self.begin_view(options);
        self.read_mark = None;
        self.statement_has_table = false;
        self.scope = StatementScope::new(options.single_statement || self.is_read_committed());
        if options.single_statement && options.is_retry {
            self.database.optimistic_policy.note_conflict();
        }
        (self.is_first_attempt, self.fast_path) = (options.single_statement && !options.is_retry, None);
        self.strict_locks = options.strict_locks;
        self.tables.begin_statement(options);
        self.set_lock_timeout(options.lock_timeout);
    }

    fn set_lock_timeout(&mut self, timeout: Option<Duration>) {
        self.lock_timeout = timeout;
        let otherwise = if self.weak.is_some() { LockWaitLimit::Unbounded } else { LockWaitLimit::Configured };
        self.txn.set_lock_wait_limit(timeout.map_or(otherwise, LockWaitLimit::Fixed));
    }

    fn renew_read_view(&mut self) -> Option<DetachedReadView> {
        self.begin_nested_view()
    }

    async fn end_statement(&mut self) -> Result<(), Error> {
        self.validate_view().await
    }

    async fn restart_statement(&mut self) -> Result<(), Error> {
        self.restart().await
    }

    async fn detach_read_view(&mut self) -> Result<Option<DetachedReadView>, Error> {
        self.detach().await
    }

    fn swap_read_view(&mut self, view: &mut dyn Any) {
        let weak = self.weak.as_mut().expect("only such transactions detach views");
        std::mem::swap(&mut weak.read_view, view.downcast_mut().expect("it was detached here"));
    }

    fn declare_read_only(&mut self, extent: ReadOnlyScope) {
        if let Some(weak) = &mut self.weak {
            if extent == ReadOnlyScope::Statement && !self.is_retry && weak.isolation == Isolation::RepeatableRead {
                weak.read_view.global_snapshot_at = GlobalSnapshotAt::Scan;
            }
        } else if self.txn.snapshot().is_none() {
            // A READ ONLY block must see one snapshot however long it runs, and a retried statement must not conflict
            // again.
            let any = extent == ReadOnlyScope::Block || self.is_retry;
            self.global_snapshot_at = if any { GlobalSnapshotAt::Any } else { GlobalSnapshotAt::Scan };
            self.fast_path = (self.is_first_attempt && !any).then_some(FastPath::Lease);
        }
    }

    fn declare_planned_tables_only(&mut self) {
        self.scope.is_complete = true;
    }

    fn declare_plain_change(&mut self) {
        self.fast_path = self.may_be_optimistic().then_some(FastPath::Optimistic);
        self.weak.iter_mut().for_each(|weak| weak.is_plain_change = true);
    }

    fn is_optimistic(&mut self) -> bool {
        self.try_begin_optimistic()
    }

    fn may_skip_locks(&self) -> bool {
        self.is_first_attempt && self.weak.is_none()
    }

    fn allow_partial(&mut self, allowed: bool) {
        self.partial.allowed = allowed;
        self.tables.end_planning();
    }

    fn take_skipped_sets(&mut self) -> Vec<u32> {
        if self.partial.omitted_sets.is_empty() {
            return Vec::new();
        }
        // The slots of an evicted set have no set number.
        let numbers = self.partial.omitted_sets.drain(..).map(|set| self.database.router.number_of(set).unwrap_or(0));
        numbers.collect::<BTreeSet<_>>().into_iter().filter(|number| self.partial.reported.insert(*number)).collect()
    }

    async fn catalog(&mut self) -> Result<Arc<Catalog>, Error> {
        if let Some(altered) = &self.altered {
            return Ok(altered.clone());
        }
        // A transaction that has touched nothing yet may use the newest catalog; later only that of its snapshot.
        if self.is_untouched() {
            self.catalog_snapshot = self.database.catalog_for_new_transaction().await;
        }
        if self.needs_first_snapshot() {
            Box::pin(self.take_first_snapshot()).await?;
        }
        Ok(self.catalog_snapshot.catalog.clone())
    }

    async fn catalog_is_newest(&mut self) -> Result<bool, Error> {
        if self.altered.is_none() && self.weak.as_ref().is_some_and(|weak| weak.isolation == Isolation::ReadCommitted) {
            let is_newest = self.renew_catalog().await?;
            if is_newest && self.tables.is_planning() {
                self.accept_compatible_ddl();
            }
            return Ok(is_newest);
        }
        if self.altered.is_some() || !self.is_untouched() {
            return Ok(true);
        }
        let newest = self.database.refresh_catalog(self.reading_set()).await?;
        Ok(newest.version == self.catalog_snapshot.version)
    }

    async fn catalog_is_current(&mut self) -> Result<bool, Error> {
        if (self.altered.is_some() && !self.ddl.merges) || self.txn.is_historical() {
            return Ok(true);
        }
        match &self.weak {
            Some(weak) if weak.isolation == Isolation::RepeatableRead && weak.read_view.view.has_begun() => {
                return Ok(true);
            }
            Some(_) => return self.renew_catalog().await,
            None => {}
        }
        self.take_global_snapshot(false).await?;
        let before = self.catalog_snapshot.version;
        // Not after a global read snapshot, which is valid only for its map (rule 17, global read snapshots).
        let (is_untouched, reading) = (self.is_untouched(), self.reading_set());
        let (set, _) = self.get_from_any_set(reading, &[VersionRow::key()]).await?;
        let known = self.database.read_catalog(&mut self.txn, set).await?;
        if known.version == before {
            return Ok(true);
        }
        // A set that has left still has the catalog from that time.
        if known.map.routing_version != self.catalog_snapshot.map.routing_version
            && !(is_untouched && known.map.complete_sets().any(|is| is == set))
        {
            return Err(map_changed_error());
        }
        if self
            .compared
            .iter()
            .chain(self.pending.iter())
            .any(|table| known.rows.get(table) != self.catalog_snapshot.rows.get(table))
        {
            return Err(catalog_changed_error());
        }
        if self.rebase_onto(known) { Ok(false) } else { Err(catalog_changed_error()) }
    }

    async fn lock_catalog(&mut self, objects: &[u32]) -> Result<(), Error> {
        self.begin_ddl(objects).await
    }

    async fn alter_catalog(&mut self, new: Arc<Catalog>) -> Result<(), Error> {
        let old = self.own_catalog();
        self.alter(new.clone()).await?;
        append_ddl(self, &old, &new).await
    }

    async fn new_storage_id(&mut self) -> Result<u32, Error> {
        self.allocate_id().await
    }

    fn uses_table(&mut self, table: &Table) {
        self.partial.reported.clear();
        self.statement_has_table = true;
        self.scope.add(table, &self.catalog_snapshot);
        if let Some(weak) = &mut self.weak {
            return weak.read_view.uses(table.id);
        }
        self.compares_map |= self.altered.is_none();
        self.rely_on_catalog_row(table.id);
    }

    fn uses_sequence(&mut self, sequence: &Sequence) {
        self.rely_on_catalog_row(sequence.id);
        self.check_with_statement(sequence.id);
    }

    fn uses_parent(&mut self, id: u32) {
        self.want(id);
    }

    fn uses_catalog_row(&mut self, id: u32) {
        match &mut self.weak {
            // A view's rows stand for the map as well, so one of them must be a table's.
            Some(weak) if self.statement_has_table => weak.read_view.uses(id),
            _ => {
                self.rely_on_catalog_row(id);
                self.check_with_statement(id);
            }
        }
    }

    fn expect_row(&mut self, key: Bytes, value: Option<Bytes>) {
        assert!(!self.pending.is_empty(), "a row is compared along with those of the catalog");
        self.expected.push((key, value));
    }

    async fn block_writers(&mut self, table: &Table) -> Result<(), Error> {
        self.stop_writers(table.id).await
    }

    fn uses_unplanned_tables(&mut self) {
        self.want_unplanned_tables();
    }

    fn release_unplanned_tables(&mut self) {
        self.tables.holder.iter_mut().for_each(|holder| holder.release_unplanned());
    }

    fn involves_ddl(&self) -> bool {
        self.altered.is_some() || self.database.blocked_tables.any() || self.database.table_locks.has_ddl_locks()
    }

    fn try_acquire_tables(&mut self, tables: &[Arc<Table>], how: TableAccess) -> bool {
        self.try_use_tables(tables, how)
    }

    async fn lock_table(&mut self, table: &Table, mode: TableLock, wait: bool) -> Result<(), Error> {
        self.lock_explicitly(table.id, mode, wait).await
    }

    fn yield_to_writers(&mut self) {
        self.tables.yields = true;
    }

    async fn lock_as_reader(&mut self, table: &Table, wait: bool) -> Result<bool, Error> {
        self.lock_for_reading(table.id, wait).await
    }

    fn exclude_readers(&mut self, readers: ExcludedReaders) {
        self.tables.excluded_readers = readers;
    }

    async fn wait_for_lockers(&mut self, table: &Table) -> Result<(), Error> {
        self.await_users(table.id).await
    }

    async fn acquire_tables(&mut self, tables: &[Arc<Table>], how: TableAccess) -> Result<bool, Error> {
        self.use_tables(tables, how).await
    }

    async fn validate_tables(&mut self) -> Result<(), Error> {
        // So that a duplicate among its rows is this statement's error.
        self.txn.await_staging().await.map_err(self.fail())?;
        // A writing transaction compares once, at the end, which saves a message per statement.
        if self.wrote_to.is_empty() { self.compare_pending().await } else { self.check_uncompared_rows().await }
    }

    async fn get(&mut self, keys: &[(Placement, Bytes)], mode: ReadMode) -> Result<Vec<Option<Bytes>>, Error> {
        self.txn.read_as_of(self.read_mark.filter(|_| mode == ReadMode::Client).map(|mark| mark.0));
        if matches!(mode, ReadMode::Lock(how) if how.if_locked == IfLocked::Wait) && self.tables.has_deferred() {
            Box::pin(self.await_deferred()).await?;
        }
        if keys.first().is_some_and(|(_, key)| SystemRow::is_gate(key)) {
            self.tables.log.keys.extend(keys.iter().map(|(_, key)| key.clone()));
        }
        if mode == ReadMode::UniqueCheck || matches!(mode, ReadMode::Lock(how) if !how.is_shared()) {
            self.will_write(keys).await?;
        }
        self.get_keys(keys, mode).await
    }

    async fn lock_before(&mut self, keys: &[(Placement, Bytes)], next: &[(Placement, Bytes)]) -> Result<(), Error> {
        self.txn.read_as_of(None);
        self.will_write(keys).await?;
        self.lock_two_steps(keys, next).await
    }

    async fn lock_ahead(&mut self, keys: &[(Placement, Bytes)], strength: LockStrength) -> Result<(), Error> {
        self.txn.read_as_of(None);
        self.lock_pipelined(keys, strength).await
    }

    async fn lock_scanned(&mut self, keys: &[(Placement, Bytes)], strength: LockStrength) -> Result<usize, Error> {
        self.will_write(keys).await?;
        self.lock_scanned_keys(keys, strength).await
    }

    async fn lock_parents(
        &mut self,
        rows: &[(Placement, Bytes)],
        entries: &[(Placement, Bytes)],
    ) -> Result<Vec<Option<Bytes>>, Error> {
        self.txn.read_as_of(None);
        self.check_parents(rows, entries).await
    }

    async fn guard_entries(&mut self, entries: &[(Placement, Bytes)]) -> Result<bool, Error> {
        self.txn.read_as_of(None);
        self.guard(entries).await
    }

    async fn wait_for_deletes(&mut self, keys: &[(Placement, Bytes)]) -> Result<Option<Vec<Option<Bytes>>>, Error> {
        self.txn.read_as_of(None);
        self.probe_keys(keys).await
    }

    async fn lock_range(&mut self, placement: Placement, range: Range<Bytes>, wait: bool) -> Result<(), Error> {
        self.relies_on_map().await?;
        if !wait {
            self.txn.set_lock_wait_limit(LockWaitLimit::Fixed(Duration::ZERO));
        }
        for set in self.sets(placement).await? {
            self.tables.log.ranges.push((set, Span::range(range.start.clone(), range.end.clone())));
            self.txn.lock_range_explicitly(set, range.start.clone(), range.end.clone()).await.map_err(self.fail())?;
            self.note_write_in(set);
        }
        Ok(())
    }

    async fn scan(&mut self, scan: &Scan, from: Option<ScanCursor>) -> Result<ScanPage, Error> {
        self.txn.read_as_of(self.read_mark.filter(|_| scan.client).map(|mark| mark.0));
        let in_view = scan.client && self.weak.is_some();
        if !in_view {
            self.relies_on_map().await?;
        }
        let sets = self.sets(scan.placement).await?;
        let is_long = sets.len() > 1 && !scan.short;
        if sets.is_empty() {
            return Ok(ScanPage::default());
        }
        if in_view {
            self.take_view_snapshot(is_long).await?;
        } else {
            self.take_global_snapshot(is_long).await?;
            self.catch_up(&sets).await?;
        }
        if sets.len() > 1 && (scan.ordered || scan.reverse) {
            return self.scan_merged(&sets, scan, from).await;
        }
        self.scan_sequentially(&sets, scan, from).await
    }

    async fn scan_ranges(&mut self, scan: &RangeScan) -> Result<Vec<RangeRows>, Error> {
        self.txn.read_as_of(self.read_mark.filter(|_| scan.client).map(|mark| mark.0));
        self.scan_many(scan).await
    }

    fn take_read_counters(&mut self) -> ReadCounters {
        self.read_counters()
    }

    async fn put(&mut self, placement: Placement, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), Error> {
        self.txn.read_as_of(None);
        self.promote_owner_of(&key);
        self.relies_on_map().await?;
        if self.tables.note_write(&key) {
            self.relies_on_map().await?;
        }
        self.bulk_writes.note(&key);
        match placement {
            Placement::Duplicate => self.put_everywhere(key, value, insert).await,
            Placement::Slot(slot) => {
                self.put_in_slot(slot, key, value, insert).await.map(|set| self.note_write_in(set))
            }
            Placement::AllSlots => Err(Error::internal("a row is written to one slot or to every set")),
        }
    }

    fn change_log(&mut self) -> &mut ChangeLog {
        &mut self.changes
    }

    fn needs_repair(&self) -> bool {
        !self.catalog_snapshot.map.closed.is_empty()
    }

    fn can_backfill(&self, table: &Table) -> bool {
        self.has_plain_routing(table)
    }

    async fn backfill(&mut self, table: &Table, entries: Vec<(Placement, StoredRow)>) -> Result<Vec<StoredRow>, Error> {
        self.load_entries(table, entries).await
    }

    fn new_row_id(&mut self) -> [u8; 16] {
        self.row_id()
    }

    async fn txid_current(&mut self) -> Result<i64, Error> {
        // At a historical snapshot nothing can be committed, so there is no outcome to record.
        if !self.has_outcome_record && !self.txn.is_historical() {
            self.relies_on_map().await?;
            if let Err(error) = Box::pin(self.database.note_losses(&self.catalog_snapshot)).await {
                tracing::debug!(database = self.database.name, %error, "cannot record the loss of a replica set yet; \
                     will retry");
            }
            self.write_outcome_record().await?;
            self.has_outcome_record = true;
        }
        i64::try_from(self.txn.id().0).map_err(|_| Error::internal("a transaction id has 63 bits"))
    }

    fn savepoint(&mut self, number: u64) {
        let altered = self.altered.clone().map(|altered| (self.catalog_snapshot.catalog.clone(), altered));
        self.savepoints.push(Savepoint { number, altered, locks: self.mark_locks() });
        self.txn.savepoint(number);
        self.changes.savepoint(number);
    }

    fn release(&mut self, savepoint: u64) {
        self.savepoints.truncate(self.savepoints.partition_point(|made| made.number < savepoint));
        self.txn.release(savepoint);
        self.changes.release(savepoint);
    }

    async fn rollback_to(&mut self, savepoint: u64) -> Result<(), Error> {
        self.txn.roll_back_to(savepoint).map_err(self.fail())?;
        self.changes.roll_back_to(savepoint);
        self.savepoints.truncate(self.savepoints.partition_point(|made| made.number <= savepoint));
        // Compared catalog rows stay compared: they were read, and are validated at commit.
        self.altered = match self.savepoints.last().and_then(|made| made.altered.clone()) {
            Some((base, altered)) if !Arc::ptr_eq(&base, &self.catalog_snapshot.catalog) => Some(Arc::new(
                altered.rebased(&base, &self.catalog_snapshot.catalog).ok_or_else(catalog_changed_error)?,
            )),
            saved => saved.map(|(_, altered)| altered),
        };
        // The client has the id, and may ask for its status.
        if self.has_outcome_record { self.write_outcome_record().await } else { Ok(()) }
    }

    async fn release_row_locks(&mut self) -> Result<bool, Error> {
        if self.weak.is_none() || !self.has_lock_modes {
            return Ok(false);
        }
        self.weak.iter_mut().for_each(|weak| weak.locked_ahead = 0);
        self.txn.unlock_since_savepoint().await.map(|()| true).map_err(self.fail())
    }

    async fn release_table_locks(&mut self) -> Result<(), Error> {
        self.release_since_savepoint().await
    }

    fn mark(&mut self, storage_ids: &[u32]) -> WriteMark {
        let mark = WriteMark::unique();
        let prefix = |id: &u32| match *id {
            WriteMark::ALL_STORAGE => Bytes::new(),
            id => Bytes::copy_from_slice(&quorate_sql::key::storage_prefix(id)),
        };
        self.txn.mark(mark.0, storage_ids.iter().map(prefix).collect());
        mark
    }

    fn drop_mark(&mut self, mark: WriteMark) {
        self.read_mark.take_if(|current| *current == mark);
        self.txn.read_as_of(None);
        self.txn.drop_mark(mark.0);
    }

    fn read_as_of(&mut self, mark: Option<WriteMark>) {
        self.read_mark = mark;
    }

    fn read_mark(&self) -> Option<WriteMark> {
        self.read_mark
    }

    fn written_since(&self, mark: WriteMark, key: &Bytes) -> Result<bool, Error> {
        self.txn.written_since(mark.0, key).map_err(self.fail())
    }

    async fn validate(&mut self) -> Result<(), Error> {
        if self.weak.is_some() {
            // An error must not come from a row whose lock the statement should have waited for.
            Box::pin(self.end_optimistic()).await?;
            Box::pin(self.validate_view()).await?;
        }
        self.compare_pending().await?;
        self.txn.validate().await.map_err(self.fail())
    }

    fn has_written(&self) -> bool {
        self.txn.has_written() || self.altered.is_some() || !self.changes.is_empty()
    }

    async fn commit(mut self: Box<Self>) -> Result<(), Error> {
        let is_refused = |durability| durability == Durability::ReadOnly && self.access == Access::Open;
        if self.has_written() && is_refused(self.database.durability.commit_durability()) {
            return Err(Durability::read_only_error("COMMIT"));
        }
        self.end_last_statement();
        if self.altered.is_none() && !self.changes.is_empty() {
            Box::pin(self.write_change_record()).await?;
        }
        self.compare_for_commit().await?;
        if self.optimistic.is_some() && self.txn.has_written() && self.txn.involves_several_sets() {
            Box::pin(self.end_optimistic()).await?;
        }
        let has_compatible_ddl = match self.altered.clone() {
            Some(altered) => Box::pin(self.prepare_ddl(altered)).await?,
            None => false,
        };
        let catalog = self.own_catalog();
        let fail = |error| session_error(error, &catalog, &self.database.router);
        // Only a transaction with a record can be looked up. For others, a participant that never saw them would report
        // "aborted".
        let recorded = if self.has_outcome_record { Some(self.txn.id().0) } else { None };
        if self.weak.is_some() && !self.has_outcome_record && self.altered.is_none() {
            self.txn.allow_new_id();
        }
        let committed = self.txn.commit().await.inspect_err(|error| self.database.blocked_tables.note(error));
        if let Ok(Some(at)) = committed {
            self.database.durability.note_commit(at);
        }
        committed.map(drop).map_err(|error| match (fail(error), recorded) {
            (error, Some(id)) if error.code == SqlState::STATEMENT_COMPLETION_UNKNOWN => error.with_hint(format!(
                "SELECT txid_status({id}) reports the outcome once the transaction's replica sets respond again."
            )),
            (error, _) => error,
        })?;
        if self.altered.is_some() {
            // The gateway's next statement then sees this DDL without a retry. A failure here does not fail the commit.
            let set = self.catalog_snapshot.sets[0].0;
            if let Err(error) = Box::pin(self.database.refresh_catalog(set)).await {
                tracing::debug!(database = self.database.name, %error, "cannot refresh the catalog yet; will retry");
            }
            let version = self.catalog_snapshot.version.version + 1;
            if has_compatible_ddl {
                Box::pin(self.database.announce_catalog_reliably(version)).await;
            } else if self.queues {
                Box::pin(self.database.announce_catalog(version)).await;
            }
        }
        self.tables.release().await;
        self.bulk_writes.request_samples(&self.database.session_registry.table_statistics);
        Ok(())
    }

    async fn rollback(self: Box<Self>) {
        self.txn.roll_back_and_wait().await;
        self.tables.release().await;
    }

    fn age(&self) -> u64 {
        self.age
    }
}
