//! A SQL session's transaction over the replica sets. This file has its reads, writes, savepoints and commit.
//!
//! `statement`, `catalog`, `row_locks`, `table_locks`, `marks` and `backfill` implement the other parts of
//! [`Transaction`]. `catalog_rows` validates catalog rows and `ddl` changes them; `lock_log` releases table locks at a
//! savepoint. `routing` and `keys` place reads and writes, `scan` reads pages, `foreign_keys` locks parents, and
//! `isolation` implements the weaker isolation levels. `state` has the data that they share.

mod backfill;
mod bulk_writes;
mod catalog;
mod catalog_rows;
mod changes;
mod ddl;
mod foreign_keys;
mod id_set;
mod isolation;
mod key_history;
mod keys;
mod load_slots;
mod lock_log;
mod lockers;
mod marks;
mod optimistic;
mod routing;
mod row_locks;
mod scan;
mod snapshot_scope;
mod state;
mod statement;
mod table_locks;

use std::sync::Arc;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_levels::Feature;
use quorate_sql::catalog::Catalog;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::key::storage_id;
use quorate_sql::storage::changes::ChangeLog;
use quorate_sql::storage::system_rows::SystemRow;
use quorate_sql::storage::{
    Backfill, CatalogAccess, Durability, Extents, IfLocked, Placement, RangeRows, RangeScan, ReadCounters, ReadMode,
    RowKind, RowLocks, Scan, ScanCursor, ScanPage, StatementControl, StatementOptions, TableLocks, Transaction,
    WriteMark, WriteMarks,
};
use quorate_txn::coordinator::{self, RetryCause, TxnError};
use quorate_txn::protocol::{Epoch, SetId};

use crate::database::errors::{session_error, standby_error};
use crate::database::state::{Access, DatabaseState};
use crate::store::catalog::{CatalogSnapshot, transaction_key};
use bulk_writes::BulkWrites;
use isolation::{WeakIsolation, catalog_changed_error};
use lock_log::LockMark;
use state::{CatalogChecks, DdlState, RowLockState, StatementScope, StatementState};
use table_locks::TableLockState;

/// The transaction of a session.
pub struct SessionTransaction {
    database: Arc<DatabaseState>,
    access: Access,
    txn: coordinator::Transaction,
    catalog_snapshot: Arc<CatalogSnapshot>,
    /// The key ranges that its own DDL created while some set held rows that scans must skip.
    own_extents: Extents,
    /// The catalog with this transaction's own DDL.
    altered: Option<Arc<Catalog>>,
    /// The oldest first.
    savepoints: Vec<Savepoint>,
    ddl: DdlState,
    checks: CatalogChecks,
    statement: StatementState,
    locks: RowLockState,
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
    /// This transaction is the retry of one that had a conflict.
    is_retry: bool,
    /// `None` at SERIALIZABLE.
    weak: Option<Box<WeakIsolation>>,
    read_mark: Option<WriteMark>,
    scans: scan::OpenScans,
    bulk_writes: BulkWrites,
    load_slots: load_slots::LoadSlots,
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

/// Which kind of first read takes a global read snapshot.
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
        let catalog_snapshot = database.catalog_snapshot();
        let has_lock_modes = txn.has_lock_sessions();
        let has_table_locks =
            queues && access == Access::Open && database.feature_level() >= Feature::TableLocks.level();
        Self {
            database,
            access,
            txn,
            catalog_snapshot,
            own_extents: Extents::default(),
            altered: None,
            savepoints: Vec::new(),
            ddl: DdlState::default(),
            checks: CatalogChecks::default(),
            statement: StatementState::default(),
            locks: RowLockState { queues, has_lock_modes, ..RowLockState::default() },
            tables: TableLockState::new(has_table_locks),
            read_from: None,
            found_down: None,
            wrote_to: Vec::new(),
            load_slots: load_slots::LoadSlots::default(),
            has_outcome_record: false,
            global_snapshot_at: GlobalSnapshotAt::None,
            is_retry,
            weak: None,
            read_mark: None,
            scans: scan::OpenScans::default(),
            bulk_writes: BulkWrites::default(),
            changes: ChangeLog::default(),
            age,
        }
    }

    /// A transaction that reads at an epoch, whose catalog is `catalog_snapshot`.
    pub(crate) fn at_epoch(
        database: Arc<DatabaseState>,
        epoch: &Epoch,
        catalog_snapshot: Arc<CatalogSnapshot>,
    ) -> Self {
        let txn = database.coordinator.begin_at(epoch);
        Self { catalog_snapshot, ..Self::new(database, Access::Open, txn, false, false) }
    }

    /// No table was used yet, and nothing read.
    fn is_untouched(&self) -> bool {
        self.checks.compared.is_empty()
            && self.checks.pending.is_empty()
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
        self.statement.expected_parents.clear();
        self.txn.announce_checks(Vec::new());
        self.txn.track_inserts(!options.single_statement);
        self.statement.has_table = false;
        self.statement.scope = StatementScope::new(options.single_statement || self.is_read_committed());
        if options.single_statement && options.is_retry {
            self.database.optimistic_policy.note_conflict();
        }
        (self.statement.is_first_attempt, self.statement.fast_path) =
            (options.single_statement && !options.is_retry, None);
        self.locks.strict_locks = options.strict_locks;
        self.tables.begin_statement(options);
        self.set_lock_timeout(options.lock_timeout);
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
        self
    }

    fn marks(&mut self) -> &mut dyn WriteMarks {
        self
    }

    fn index_builds(&mut self) -> &mut dyn Backfill {
        self
    }

    async fn get(&mut self, keys: &[(Placement, Bytes)], mode: ReadMode) -> Result<Vec<Option<Bytes>>, Error> {
        self.txn.read_as_of(self.read_mark.filter(|_| mode == ReadMode::Client).map(|mark| mark.0));
        if matches!(mode, ReadMode::Lock(how) if how.if_locked == IfLocked::Wait) && self.tables.has_deferred() {
            Box::pin(self.await_deferred()).await?;
        }
        if keys.first().is_some_and(|(_, key)| SystemRow::is_gate(key)) {
            self.tables.log.keys.extend(keys.iter().map(|(_, key)| key.clone()));
        }
        match mode {
            ReadMode::Lock(how) if self.is_row_share(how) => self.will_share(keys).await?,
            ReadMode::Lock(how) if !how.is_shared() => self.will_write(keys).await?,
            ReadMode::UniqueCheck => self.will_write(keys).await?,
            _ => {}
        }
        self.get_keys(keys, mode).await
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

    fn can_join(&self, ranges: &[std::ops::Range<Bytes>]) -> bool {
        self.can_join_at_replicas(ranges)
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
        let run = self.load_slots.note_write(&key, value.as_deref());
        if let Some(id) = storage_id(&key).filter(|_| value.is_none()) {
            self.locks.deleted_from.insert(id);
        }
        match placement {
            Placement::Duplicate => self.put_everywhere(key, value, insert).await,
            Placement::Slot(slot) => {
                let set = self.put_in_slot(slot, key, value, insert).await?;
                self.note_write_in(set);
                run.into_iter().for_each(|prefix| self.txn.note_run(set, prefix));
                Ok(())
            }
            Placement::AllSlots => Err(Error::internal("a row is written to one slot or to every set")),
        }
    }

    fn change_log(&mut self) -> &mut ChangeLog {
        &mut self.changes
    }

    fn new_row_id(&mut self, kind: RowKind) -> [u8; 16] {
        let mut id = self.row_id();
        if kind == RowKind::HomeTable {
            RowKind::take_slots_in_turn(&mut id);
        }
        if kind != RowKind::ChangeRecord
            && let Some(slot) = self.load_slots.slot(&id, rand::random)
            && !self.catalog_snapshot.map.closed.contains(&slot)
        {
            id[..2].copy_from_slice(&slot.to_be_bytes());
        }
        id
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
        // Other transactions wait for this one's locks and intents.
        let priority = quorate_budget::NormalPriority::acquire().await;
        let is_refused = |durability| durability == Durability::ReadOnly && self.access == Access::Open;
        if self.has_written() && is_refused(self.database.durability.commit_durability()) {
            return Err(Durability::read_only_error("COMMIT"));
        }
        if (self.catalog_snapshot.map.is_read_only || self.database.is_standby())
            && self.access == Access::Open
            && self.has_written()
        {
            return Err(standby_error());
        }
        self.end_last_statement();
        if self.altered.is_none() && !self.changes.is_empty() {
            Box::pin(self.write_change_record()).await?;
        }
        self.compare_for_commit().await?;
        if self.statement.optimistic.is_some() && self.txn.has_written() && self.txn.involves_several_sets() {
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
            } else if self.locks.queues {
                Box::pin(self.database.announce_catalog(version)).await;
            }
        }
        self.tables.release().await;
        self.bulk_writes.request_samples(&self.database.session_registry.table_statistics);
        priority.release().await;
        Ok(())
    }

    async fn rollback(self: Box<Self>) {
        let priority = quorate_budget::NormalPriority::acquire().await;
        self.txn.roll_back_and_wait().await;
        self.tables.release().await;
        priority.release().await;
    }

    fn age(&self) -> u64 {
        self.age
    }
}
