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
    DetachedView, Durability, ExcludedReaders, Extents, IfLocked, Isolation, LockStrength, Placement, RangeRows,
    RangeScan, ReadCounters, ReadExtent, ReadMode, Scan, ScanCursor, ScanPage, StatementOptions, StoredRow, TableUse,
    Transaction, WriteMark,
};
use quorate_txn::coordinator::{self, LockLimit, RetryCause, TxnError};
use quorate_txn::protocol::{Epoch, SetId, Span};

use crate::database::errors::{moved, session_error};
use crate::database::state::{Access, DatabaseState};
use crate::store::catalog::{CatalogSnapshot, VersionRow, transaction_key};
use bulk_writes::BulkWrites;
use ddl::DdlState;
use id_set::IdSet;
use isolation::{WeakIsolation, changed_catalog};
use lock_log::LockMark;
use optimistic::{Optimistic, Shortcut};
use routing::Partial;
use snapshot_scope::StatementScope;
use table_locks::TableLockState;

/// The transaction of a session.
pub struct SessionTransaction {
    database: Arc<DatabaseState>,
    access: Access,
    txn: coordinator::Transaction,
    known: Arc<CatalogSnapshot>,
    /// A row that changes with the map has been compared, or is pending.
    compares_map: bool,
    /// The running statement uses a table.
    statement_has_table: bool,
    partial: Partial,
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
    recorded: bool,
    /// Which kind of first read takes a global read snapshot.
    cut: CutAt,
    scope: StatementScope,
    /// This transaction is the retry of one that had a conflict.
    repeats: bool,
    /// See [`coordinator::Options::queues`].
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
    shortcut: Option<Shortcut>,
    optimistic: Option<Optimistic>,
    lock_timeout: Option<Duration>,
    /// A statement has begun.
    has_level: bool,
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
enum CutAt {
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
        repeats: bool,
        queues: bool,
    ) -> Self {
        let age = txn.age();
        let known = database.known();
        let has_lock_modes = txn.has_tenures();
        let has_table_locks =
            queues && access == Access::Open && database.feature_level() >= Feature::TableLocks.level();
        Self {
            database,
            access,
            txn,
            known,
            compares_map: false,
            statement_has_table: false,
            partial: Partial::default(),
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
            recorded: false,
            cut: CutAt::None,
            scope: StatementScope::default(),
            repeats,
            queues,
            has_lock_modes,
            strict_locks: false,
            locked_parents: Vec::new(),
            is_first_attempt: false,
            shortcut: None,
            optimistic: None,
            lock_timeout: None,
            has_level: false,
            weak: None,
            read_mark: None,
            scans: scan::OpenScans::default(),
            bulk_writes: BulkWrites::default(),
            changes: ChangeLog::default(),
            age,
        }
    }

    /// A transaction that reads at an epoch, whose catalog is `known`.
    pub(crate) fn at_epoch(database: Arc<DatabaseState>, epoch: &Epoch, known: Arc<CatalogSnapshot>) -> Self {
        let txn = database.coordinator.begin_at(epoch);
        Self { known, ..Self::new(database, Access::Open, txn, false, false) }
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
        self.altered.as_ref().unwrap_or(&self.known.catalog).clone()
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
    async fn take_cut(&mut self, scan: bool) -> Result<(), Error> {
        let wanted = match self.cut {
            CutAt::None => return Ok(()),
            CutAt::Scan => scan,
            CutAt::Any => true,
        };
        self.cut = CutAt::None;
        if wanted && self.known.map.members.len() > 1 && self.wrote_to.is_empty() {
            Box::pin(self.take_read_snapshot(false, scan)).await?;
        }
        Ok(())
    }

    /// Records that the transaction locks or writes in a set.
    fn writes_in(&mut self, set: SetId) {
        if self.wrote_to.last() != Some(&set) {
            self.wrote_to.retain(|known| *known != set);
            self.wrote_to.push(set);
        }
    }

    /// Writes the record that `txid_status` reads.
    async fn record(&mut self) -> Result<(), Error> {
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
        self.scope = StatementScope::new(options.alone || self.is_read_committed());
        if options.alone && options.repeated {
            self.database.optimism.note_conflict();
        }
        (self.is_first_attempt, self.shortcut) = (options.alone && !options.repeated, None);
        self.strict_locks = options.strict_locks;
        self.tables.begin_statement(options);
        self.set_lock_timeout(options.lock_timeout);
    }

    fn set_lock_timeout(&mut self, timeout: Option<Duration>) {
        self.lock_timeout = timeout;
        let otherwise = if self.weak.is_some() { LockLimit::Unbounded } else { LockLimit::Usual };
        self.txn.set_lock_limit(timeout.map_or(otherwise, LockLimit::Given));
    }

    fn renew_view(&mut self) -> Option<DetachedView> {
        self.begin_nested_view()
    }

    async fn end_statement(&mut self) -> Result<(), Error> {
        self.validate_view().await
    }

    async fn restart_statement(&mut self) -> Result<(), Error> {
        self.restart().await
    }

    async fn detach_view(&mut self) -> Result<Option<DetachedView>, Error> {
        self.detach().await
    }

    fn swap_view(&mut self, view: &mut dyn Any) {
        let weak = self.weak.as_mut().expect("only such transactions detach views");
        std::mem::swap(&mut weak.read_view, view.downcast_mut().expect("it was detached here"));
    }

    fn only_reads(&mut self, extent: ReadExtent) {
        if let Some(weak) = &mut self.weak {
            if extent == ReadExtent::Statement && !self.repeats && weak.isolation == Isolation::RepeatableRead {
                weak.read_view.cut = CutAt::Scan;
            }
        } else if self.txn.snapshot().is_none() {
            // A READ ONLY block must see one snapshot however long it runs, and a retried statement must not conflict
            // again.
            let any = extent == ReadExtent::Block || self.repeats;
            self.cut = if any { CutAt::Any } else { CutAt::Scan };
            self.shortcut = (self.is_first_attempt && !any).then_some(Shortcut::Lease);
        }
    }

    fn only_planned_tables(&mut self) {
        self.scope.is_complete = true;
    }

    fn only_changes(&mut self) {
        self.shortcut = self.may_be_optimistic().then_some(Shortcut::Optimism);
        self.weak.iter_mut().for_each(|weak| weak.is_plain_change = true);
    }

    fn is_optimistic(&mut self) -> bool {
        self.try_optimism()
    }

    fn may_skip_locks(&self) -> bool {
        self.is_first_attempt && self.weak.is_none()
    }

    fn allow_partial(&mut self, allowed: bool) {
        self.partial.allowed = allowed;
        self.tables.end_planning();
    }

    fn left_out(&mut self) -> Vec<u32> {
        if self.partial.left_out.is_empty() {
            return Vec::new();
        }
        // The slots of an evicted set have no set number.
        let numbers = self.partial.left_out.drain(..).map(|set| self.database.router.number_of(set).unwrap_or(0));
        numbers.collect::<BTreeSet<_>>().into_iter().filter(|number| self.partial.told.insert(*number)).collect()
    }

    async fn catalog(&mut self) -> Result<Arc<Catalog>, Error> {
        if let Some(altered) = &self.altered {
            return Ok(altered.clone());
        }
        // A transaction that has touched nothing yet may use the newest catalog; later only that of its snapshot.
        if self.is_untouched() {
            self.known = self.database.starting_point().await;
        }
        if self.needs_first_cut() {
            Box::pin(self.take_first_cut()).await?;
        }
        Ok(self.known.catalog.clone())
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
        Ok(newest.version == self.known.version)
    }

    async fn catalog_is_current(&mut self) -> Result<bool, Error> {
        if (self.altered.is_some() && !self.ddl.merges) || self.txn.is_past() {
            return Ok(true);
        }
        match &self.weak {
            Some(weak) if weak.isolation == Isolation::RepeatableRead && weak.read_view.view.has_begun() => {
                return Ok(true);
            }
            Some(_) => return self.renew_catalog().await,
            None => {}
        }
        self.take_cut(false).await?;
        let before = self.known.version;
        // Not after a global read snapshot, which is valid only for its map (rule 17, global read snapshots).
        let (is_untouched, reading) = (self.is_untouched(), self.reading_set());
        let (set, _) = self.get_anywhere(reading, &[VersionRow::key()]).await?;
        let known = self.database.read_catalog(&mut self.txn, set).await?;
        if known.version == before {
            return Ok(true);
        }
        // A set that has left still has the catalog from that time.
        if known.map.routing != self.known.map.routing && !(is_untouched && known.map.complete().any(|is| is == set)) {
            return Err(moved());
        }
        if self
            .compared
            .iter()
            .chain(self.pending.iter())
            .any(|table| known.rows.get(table) != self.known.rows.get(table))
        {
            return Err(changed_catalog());
        }
        if self.rebase_onto(known) { Ok(false) } else { Err(changed_catalog()) }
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
        self.partial.told.clear();
        self.statement_has_table = true;
        self.scope.add(table, &self.known);
        if let Some(weak) = &mut self.weak {
            return weak.read_view.uses(table.id);
        }
        self.compares_map |= self.altered.is_none();
        self.uses(table.id);
    }

    fn uses_sequence(&mut self, sequence: &Sequence) {
        self.uses(sequence.id);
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
                self.uses(id);
                self.check_with_statement(id);
            }
        }
    }

    fn expects(&mut self, key: Bytes, value: Option<Bytes>) {
        assert!(!self.pending.is_empty(), "a row is compared along with those of the catalog");
        self.expected.push((key, value));
    }

    async fn hold_writers(&mut self, table: &Table) -> Result<(), Error> {
        self.stop_writers(table.id).await
    }

    fn uses_unplanned_tables(&mut self) {
        self.want_unplanned_tables();
    }

    fn release_unplanned_tables(&mut self) {
        self.tables.holder.iter_mut().for_each(|holder| holder.release_unplanned());
    }

    fn meets_ddl(&self) -> bool {
        self.altered.is_some() || self.database.held.any() || self.database.table_locks.has_blocks()
    }

    fn try_tables(&mut self, tables: &[Arc<Table>], how: TableUse) -> bool {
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

    async fn outlast_users(&mut self, table: &Table) -> Result<(), Error> {
        self.await_users(table.id).await
    }

    async fn await_tables(&mut self, tables: &[Arc<Table>], how: TableUse) -> Result<bool, Error> {
        self.use_tables(tables, how).await
    }

    async fn confirm_tables(&mut self) -> Result<(), Error> {
        // So that a duplicate among its rows is this statement's error.
        self.txn.await_staging().await.map_err(self.fail())?;
        // A writing transaction compares once, at the end, which saves a message per statement.
        if self.wrote_to.is_empty() { self.compare_pending().await } else { self.check_unseen_rows().await }
    }

    async fn get(&mut self, keys: &[(Placement, Bytes)], mode: ReadMode) -> Result<Vec<Option<Bytes>>, Error> {
        self.txn.read_as_of(self.read_mark.filter(|_| mode == ReadMode::Client).map(|mark| mark.0));
        if matches!(mode, ReadMode::Lock(how) if how.if_locked == IfLocked::Wait) && self.tables.has_deferred() {
            Box::pin(self.await_deferred()).await?;
        }
        if keys.first().is_some_and(|(_, key)| SystemRow::is_gate(key)) {
            self.tables.log.keys.extend(keys.iter().map(|(_, key)| key.clone()));
        }
        if mode == ReadMode::Claim || matches!(mode, ReadMode::Lock(how) if !how.is_shared()) {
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

    async fn hold_parents(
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

    async fn await_removals(&mut self, keys: &[(Placement, Bytes)]) -> Result<Option<Vec<Option<Bytes>>>, Error> {
        self.txn.read_as_of(None);
        self.probe_keys(keys).await
    }

    async fn lock_range(&mut self, placement: Placement, range: Range<Bytes>, wait: bool) -> Result<(), Error> {
        self.relies_on_map().await?;
        if !wait {
            self.txn.set_lock_limit(LockLimit::Given(Duration::ZERO));
        }
        for set in self.sets(placement).await? {
            self.tables.log.ranges.push((set, Span::range(range.start.clone(), range.end.clone())));
            self.txn.lock_range_explicitly(set, range.start.clone(), range.end.clone()).await.map_err(self.fail())?;
            self.writes_in(set);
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
            self.take_view_cut(is_long).await?;
        } else {
            self.take_cut(is_long).await?;
            self.catch_up(&sets).await?;
        }
        if sets.len() > 1 && (scan.ordered || scan.reverse) {
            return self.scan_merged(&sets, scan, from).await;
        }
        self.scan_in_turn(&sets, scan, from).await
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
            Placement::Slot(slot) => self.put_in_slot(slot, key, value, insert).await.map(|set| self.writes_in(set)),
            Placement::AllSlots => Err(Error::internal("a row is written to one slot or to every set")),
        }
    }

    fn change_log(&mut self) -> &mut ChangeLog {
        &mut self.changes
    }

    fn awaits_repair(&self) -> bool {
        !self.known.map.closed.is_empty()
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
        if !self.recorded && !self.txn.is_past() {
            self.relies_on_map().await?;
            if let Err(error) = Box::pin(self.database.note_losses(&self.known)).await {
                tracing::debug!(database = self.database.name, %error, "cannot record the loss of a replica set yet; \
                     will retry");
            }
            self.record().await?;
            self.recorded = true;
        }
        i64::try_from(self.txn.id().0).map_err(|_| Error::internal("a transaction id has 63 bits"))
    }

    fn savepoint(&mut self, number: u64) {
        let altered = self.altered.clone().map(|altered| (self.known.catalog.clone(), altered));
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
            Some((base, altered)) if !Arc::ptr_eq(&base, &self.known.catalog) => {
                Some(Arc::new(altered.rebased(&base, &self.known.catalog).ok_or_else(changed_catalog)?))
            }
            saved => saved.map(|(_, altered)| altered),
        };
        // The client has the id, and may ask for its status.
        if self.recorded { self.record().await } else { Ok(()) }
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
            Box::pin(self.end_optimism()).await?;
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
        if self.has_written() && is_refused(self.database.durability.of_commits()) {
            return Err(Durability::refusal("COMMIT"));
        }
        self.end_last_statement();
        if self.altered.is_none() && !self.changes.is_empty() {
            Box::pin(self.write_record()).await?;
        }
        self.compare_for_commit().await?;
        if self.optimistic.is_some() && self.txn.has_written() && self.txn.involves_several_sets() {
            Box::pin(self.end_optimism()).await?;
        }
        let has_compatible_ddl = match self.altered.clone() {
            Some(altered) => Box::pin(self.prepare_ddl(altered)).await?,
            None => false,
        };
        let catalog = self.own_catalog();
        let fail = |error| session_error(error, &catalog, &self.database.router);
        // Only a transaction with a record can be looked up. For others, a participant that never saw them would report
        // "aborted".
        let recorded = if self.recorded { Some(self.txn.id().0) } else { None };
        if self.weak.is_some() && !self.recorded && self.altered.is_none() {
            self.txn.allow_new_id();
        }
        let committed = self.txn.commit().await.inspect_err(|error| self.database.held.note(error));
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
            let set = self.known.sets[0].0;
            if let Err(error) = Box::pin(self.database.refresh_catalog(set)).await {
                tracing::debug!(database = self.database.name, %error, "cannot refresh the catalog yet; will retry");
            }
            let version = self.known.version.version + 1;
            if has_compatible_ddl {
                Box::pin(self.database.announce_catalog_reliably(version)).await;
            } else if self.queues {
                Box::pin(self.database.announce_catalog(version)).await;
            }
        }
        self.tables.release().await;
        self.bulk_writes.request_samples(&self.database.board.estimates);
        Ok(())
    }

    async fn rollback(self: Box<Self>) {
        self.txn.end().await;
        self.tables.release().await;
    }

    fn age(&self) -> u64 {
        self.age
    }
}
