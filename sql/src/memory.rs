//! A database in memory, which serves the built-in `postgres` database and the tests. It implements the storage traits
//! with snapshots, validation, locks and outdated catalogs, and nothing distributed.
//!
//! It keeps versions in three "replica sets" and puts rows where their [`Placement`] says, so that a read in the wrong place finds nothing,
//! as it would in a grid. Each [`MemoryDatabase`] handle is one gateway with a catalog cache of its own, which is only renewed when a
//! transaction finds it outdated. Scans come in small pages.

mod changes;
mod ddl;
mod gateways;
mod history;
mod locks;
mod marks;
mod options;
mod pages;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_async_trait::async_trait;

use crate::catalog::{Catalog, GridRole, ObjectDescriptor, Roles, RolesChange, Sequence, Table};
use crate::error::Error;
use crate::session_registry::{SessionRegistry, locked as lock};
use crate::storage::changes::ChangeLog;
use crate::storage::{
    AsOfTarget, Database, DetachedReadView, Epoch, Gateways, HistoricalSnapshot, IfLocked, Isolation, LockStrength,
    Placement, RangeRows, RangeScan, ReadCounters, ReadMode, RowLock, Scan, ScanCursor, ScanPage, SequenceRanges,
    StatementOptions, StoredRow, Transaction, TransactionOptions, WriteMark,
};
use crate::value::timestamp_from_system;
pub use ddl::DdlFault;
use ddl::Draft;
use history::MemorySnapshot;
use locks::Locks;

const SETS: usize = 3;
/// Rows of a page of a scan.
const PAGE_ROWS: usize = 100;
/// Ids below are left to a system that would have tables of its own.
const FIRST_STORAGE_ID: u32 = 16_384;

/// Versions of a row, the newest last.
type Versions = Vec<(u64, Option<Bytes>)>;

struct State {
    sets: [BTreeMap<Bytes, Versions>; SETS],
    /// The newest commit.
    clock: u64,
    catalogs: Vec<(u64, Arc<Catalog>)>,
    next_storage_id: u32,
    next_row_id: u64,
    next_txid: i64,
    next_age: u64,
    outcomes: HashMap<i64, &'static str>,
    locks: Locks,
    /// Of all gateways, by their numbers.
    registries: Vec<Weak<SessionRegistry>>,
    /// Commits that are still to fail with 40001, for tests.
    conflicts_to_inject: u32,
    /// Each with the newest commit in it. None is ever let go of.
    epochs: Vec<(Epoch, u64)>,
    roles: Arc<Roles>,
    feature_level: u32,
    has_auto_placement: bool,
    replica_sets: usize,
    collation: Option<Arc<str>>,
    stemmers: crate::databases::Stemmers,
    ddl_fault: Option<DdlFault>,
}

impl State {
    fn catalog(&self) -> &Arc<Catalog> {
        &self.catalogs.last().expect("there is always one").1
    }

    fn newest(&self, set: usize, key: &[u8]) -> Option<&(u64, Option<Bytes>)> {
        self.sets[set].get(key).and_then(|versions| versions.last())
    }

    fn at(&self, set: usize, key: &[u8], snapshot: u64) -> Option<Bytes> {
        version_at(self.sets[set].get(key)?, snapshot)
    }
}

fn version_at(versions: &Versions, snapshot: u64) -> Option<Bytes> {
    versions.iter().rev().find(|(timestamp, _)| *timestamp <= snapshot).and_then(|(_, value)| value.clone())
}

/// One gateway of a database in memory.
#[derive(Clone)]
pub struct MemoryDatabase {
    state: Arc<Mutex<State>>,
    cached: Arc<Mutex<Arc<Catalog>>>,
    sequence_ranges: Arc<SequenceRanges>,
    number: u32,
    registry: Arc<SessionRegistry>,
}

impl Default for MemoryDatabase {
    fn default() -> MemoryDatabase {
        MemoryDatabase::new()
    }
}

impl MemoryDatabase {
    /// An empty database.
    pub fn new() -> MemoryDatabase {
        let catalog = Arc::new(Catalog::new(0, []));
        let state = State {
            sets: Default::default(),
            clock: 0,
            catalogs: vec![(0, catalog.clone())],
            next_storage_id: FIRST_STORAGE_ID,
            next_row_id: 1,
            next_txid: 1,
            next_age: 1,
            outcomes: HashMap::new(),
            locks: Locks::default(),
            registries: Vec::new(),
            conflicts_to_inject: 0,
            epochs: Vec::new(),
            roles: Arc::default(),
            feature_level: u32::MAX,
            has_auto_placement: false,
            replica_sets: 1,
            collation: None,
            stemmers: crate::databases::Stemmers::default(),
            ddl_fault: None,
        };
        MemoryDatabase::gateway(Arc::new(Mutex::new(state)), catalog)
    }

    fn gateway(state: Arc<Mutex<State>>, catalog: Arc<Catalog>) -> MemoryDatabase {
        let registry = Arc::<SessionRegistry>::default();
        let number = {
            let registries = &mut lock(&state).registries;
            registries.push(Arc::downgrade(&registry));
            registries.len() as u32 - 1
        };
        MemoryDatabase {
            sequence_ranges: Arc::default(),
            state,
            cached: Arc::new(Mutex::new(catalog)),
            number,
            registry,
        }
    }

    /// Another gateway of the same database, with the catalog cache as it is now.
    pub fn another_gateway(&self) -> MemoryDatabase {
        MemoryDatabase::gateway(self.state.clone(), self.cached_catalog())
    }

    /// Sessions have to prove their roles from now on.
    pub fn secure(&self) {
        let state = &mut *lock(&self.state);
        state.roles = Arc::new(Roles { seed: Some(rand::random::<[u8; 16]>().into()), ..(*state.roles).clone() });
    }

    /// Leaves out a safeguard of concurrent DDL.
    pub fn inject(&self, fault: DdlFault) {
        lock(&self.state).ddl_fault = Some(fault);
    }

    /// Every catalog that was committed, the oldest first.
    pub fn catalog_history(&self) -> Vec<Arc<Catalog>> {
        lock(&self.state).catalogs.iter().map(|(_, catalog)| catalog.clone()).collect()
    }

    /// Makes the next `count` commits fail with 40001.
    pub fn inject_conflicts(&self, count: u32) {
        lock(&self.state).conflicts_to_inject = count;
    }

    fn transaction(&self, options: &TransactionOptions) -> MemoryTransaction {
        let mut state = lock(&self.state);
        let age = options.retry_age.unwrap_or(state.next_age);
        let owner = state.next_age;
        state.next_age += 1;
        MemoryTransaction {
            historical_catalog: None,
            database: self.clone(),
            age,
            owner,
            snapshot: None,
            keys_read: BTreeSet::new(),
            ranges_read: Vec::new(),
            reads: ReadCounters::default(),
            tables_used: HashMap::new(),
            sequences_used: Vec::new(),
            rows_used: HashMap::new(),
            expected: Vec::new(),
            writes: BTreeMap::new(),
            inserts: BTreeSet::new(),
            catalog: None,
            catalog_read: false,
            altered: None,
            savepoints: Vec::new(),
            marks: Vec::new(),
            read_mark: None,
            log: Vec::new(),
            changes: ChangeLog::default(),
            txid: None,
            shared_id: options.id.clone(),
            isolation: None,
            read_view: None,
            lock_timeout: None,
        }
    }
}

#[async_trait]
impl Database for MemoryDatabase {
    fn begin(&self, options: &TransactionOptions) -> Result<Box<dyn Transaction>, Error> {
        Ok(Box::new(self.transaction(options)))
    }

    async fn create_epoch(&self) -> Result<u64, Error> {
        let mut state = lock(&self.state);
        let (number, clock) = (state.epochs.len() as u64 + 1, state.clock);
        state.epochs.push((Epoch { number, time: timestamp_from_system(std::time::SystemTime::now()) }, clock));
        Ok(number)
    }

    async fn epochs(&self) -> Result<Vec<Epoch>, Error> {
        Ok(lock(&self.state).epochs.iter().map(|(epoch, _)| *epoch).collect())
    }

    async fn historical_snapshot(&self, moment: AsOfTarget) -> Result<Arc<dyn HistoricalSnapshot>, Error> {
        let state = lock(&self.state);
        let found = state.epochs.iter().rfind(|(epoch, _)| match moment {
            AsOfTarget::Epoch(number) => epoch.number == number,
            AsOfTarget::Time(time) => epoch.time <= time,
        });
        let (Epoch { number: epoch, .. }, snapshot) = *found.ok_or_else(|| moment.not_retained_error())?;
        let (_, catalog) = state.catalogs.iter().rfind(|(at, _)| *at <= snapshot).expect("there is one from the start");
        Ok(Arc::new(MemorySnapshot { database: self.clone(), epoch, snapshot, catalog: catalog.clone() }))
    }

    async fn historical_snapshot_after(&self, after: u64) -> Result<Option<Arc<dyn HistoricalSnapshot>>, Error> {
        let current = {
            let state = lock(&self.state);
            state.epochs.last().filter(|(_, clock)| *clock == state.clock).map(|(epoch, _)| epoch.number)
        };
        match current {
            Some(number) if number <= after => Ok(None),
            Some(number) => self.historical_snapshot(AsOfTarget::Epoch(number)).await.map(Some),
            None => self.historical_snapshot(AsOfTarget::Epoch(self.create_epoch().await?)).await.map(Some),
        }
    }

    fn cached_catalog(&self) -> Arc<Catalog> {
        lock(&self.cached).clone()
    }

    fn gateways(&self) -> &dyn Gateways {
        self
    }

    fn default_collation(&self) -> Option<Arc<str>> {
        lock(&self.state).collation.clone()
    }

    fn stemmers(&self) -> crate::databases::Stemmers {
        lock(&self.state).stemmers
    }

    fn slot_owners(&self) -> Vec<usize> {
        let sets = lock(&self.state).replica_sets;
        (0..usize::from(crate::key::SLOTS)).map(|slot| slot % sets).collect()
    }

    fn has_auto_placement(&self) -> bool {
        lock(&self.state).has_auto_placement
    }

    fn feature_level(&self) -> u32 {
        lock(&self.state).feature_level
    }

    fn roles(&self) -> Arc<Roles> {
        lock(&self.state).roles.clone()
    }

    async fn change_roles(&self, change: RolesChange) -> Result<(), Error> {
        let state = &mut *lock(&self.state);
        if state.roles.version != change.version {
            return Err(Error::serialization_failure("the roles were changed by another session"));
        }
        let mut roles = Roles { version: change.version + 1, ..(*state.roles).clone() };
        for (name, role) in change.roles {
            let oid = roles.all.remove(&name).map_or(FIRST_STORAGE_ID + roles.version as u32, |known| known.oid);
            roles.all.extend(role.map(|role| (name, GridRole { oid, ..role })));
        }
        state.roles = Arc::new(roles);
        Ok(())
    }

    fn sequence_ranges(&self) -> &SequenceRanges {
        &self.sequence_ranges
    }

    async fn txid_status(&self, txid: i64) -> Result<Option<&'static str>, Error> {
        Ok(lock(&self.state).outcomes.get(&txid).copied())
    }
}

struct MemoryTransaction {
    database: MemoryDatabase,
    age: u64,
    /// Differs from all others, repetitions included.
    owner: u64,
    snapshot: Option<u64>,
    /// It reads at an epoch, which had this catalog.
    historical_catalog: Option<Arc<Catalog>>,
    keys_read: BTreeSet<(usize, Bytes)>,
    ranges_read: Vec<(usize, Range<Bytes>)>,
    reads: ReadCounters,
    /// Versions of the tables used, by their ids.
    tables_used: HashMap<u32, u32>,
    sequences_used: Vec<Sequence>,
    /// Other catalog rows that it relies on, by their ids.
    rows_used: HashMap<u32, Option<ObjectDescriptor>>,
    expected: Vec<(Bytes, Option<Bytes>)>,
    writes: BTreeMap<(usize, Bytes), Option<Bytes>>,
    inserts: BTreeSet<(usize, Bytes)>,
    /// The catalog given out last.
    catalog: Option<Arc<Catalog>>,
    /// It relies on the catalog as a whole.
    catalog_read: bool,
    altered: Option<Draft>,
    savepoints: Vec<Savepoint>,
    marks: Vec<marks::Marked>,
    read_mark: Option<WriteMark>,
    /// The keys written while there were marks.
    log: Vec<Bytes>,
    changes: ChangeLog,
    txid: Option<i64>,
    shared_id: Option<Arc<AtomicU64>>,
    /// Of its first statement.
    isolation: Option<Isolation>,
    /// Below serializable, the commit that its client reads at.
    read_view: Option<u64>,
    /// There is no clock here: who has one does not wait.
    lock_timeout: Option<Duration>,
}

/// What a savepoint brings back.
struct Savepoint {
    number: u64,
    log_length: usize,
    writes: BTreeMap<(usize, Bytes), Option<Bytes>>,
    inserts: BTreeSet<(usize, Bytes)>,
    altered: Option<Draft>,
}

impl MemoryTransaction {
    fn sets(placement: Placement) -> Range<usize> {
        match placement {
            Placement::Slot(slot) => usize::from(slot) % SETS..usize::from(slot) % SETS + 1,
            Placement::AllSlots => 0..SETS,
            Placement::Duplicate => 0..1,
        }
    }

    fn snapshot(&mut self, state: &State) -> u64 {
        *self.snapshot.get_or_insert(state.clock)
    }

    fn own(&self, set: usize, key: &Bytes) -> Option<&Option<Bytes>> {
        self.writes.get(&(set, key.clone()))
    }

    fn duplicate_key(&self, key: &[u8]) -> Error {
        let own = self.altered.as_ref().map(|draft| draft.own.clone()).or_else(|| self.catalog.clone());
        own.unwrap_or_else(|| self.database.cached_catalog()).duplicate_key(key)
    }

    /// Forgets an outdated catalog, so that a repetition does not meet it again.
    fn renew_catalog(&self, state: &State) {
        *lock(&self.database.cached) = state.catalog().clone();
    }

    /// Whether everything read so far is still as it was at the snapshot.
    fn reads_are_valid(&self, state: &State) -> bool {
        let (Some(snapshot), None) = (self.snapshot, &self.historical_catalog) else { return true };
        let catalog = state.catalog();
        let tables = self
            .tables_used
            .iter()
            .all(|(id, version)| catalog.table_by_id(*id).is_some_and(|table| table.version == *version));
        let whole = ((self.altered.is_none() || state.merges_ddl()) && !self.catalog_read)
            || state.catalogs.last().is_none_or(|(timestamp, _)| *timestamp <= snapshot);
        let keys = self
            .keys_read
            .iter()
            .all(|(set, key)| state.newest(*set, key).is_none_or(|(timestamp, _)| *timestamp <= snapshot));
        let unchanged = |(set, range): &(usize, Range<Bytes>)| {
            state.sets[*set]
                .range(range.clone())
                .all(|(_, versions)| versions.last().is_none_or(|(timestamp, _)| *timestamp <= snapshot))
        };
        let sequences =
            self.sequences_used.iter().all(|used| catalog.sequence_by_id(used.id).is_some_and(|now| **now == *used));
        let expected = self.expected.iter().all(|(key, value)| state.at(0, key, state.clock) == *value);
        let rows = self.rows_used.iter().all(|(id, row)| catalog.descriptor(*id) == *row);
        tables && sequences && rows && expected && whole && keys && self.ranges_read.iter().all(unchanged)
    }

    /// Moves the snapshot up to now, if all that was read is unchanged; whether it is.
    fn refresh_snapshot(&mut self, state: &State) -> bool {
        let holds = self.reads_are_valid(state);
        if holds {
            self.snapshot = Some(state.clock);
        }
        holds
    }

    /// What a read sees: the client's view, or the snapshot, which is the newest below serializable.
    fn visible_version(&mut self, client: bool, state: &State) -> (u64, bool) {
        match self.read_view {
            Some(view) if client => return (view, false),
            Some(_) => drop(self.refresh_snapshot(state)),
            None => {}
        }
        (self.snapshot(state), true)
    }

    /// Locks a key and moves the snapshot up to its newest version; `false` if it is passed over.
    async fn lock_key(&mut self, set: usize, key: &Bytes, how: RowLock, is_seen: bool) -> Result<bool, Error> {
        if !self.lock(key.clone()..[key, &[0][..]].concat().into(), how).await? {
            return Ok(false);
        }
        let database = self.database.clone();
        let state = lock(&database.state);
        let changed = state.newest(set, key).map_or(0, |(timestamp, _)| *timestamp);
        let is_newer = is_seen
            && self.isolation == Some(Isolation::RepeatableRead)
            && self.own(set, key).is_none()
            && self.read_view.is_some_and(|view| changed > view);
        if is_newer || (changed > self.snapshot(&state) && !self.refresh_snapshot(&state)) {
            return Err(Error::serialization_failure("could not serialize access due to concurrent update"));
        }
        Ok(true)
    }

    async fn lock(&mut self, range: Range<Bytes>, how: RowLock) -> Result<bool, Error> {
        let (owner, age, state) = (self.owner, self.age, self.database.state.clone());
        if let Some(watched) = &self.shared_id {
            watched.store(owner, Ordering::Relaxed);
        }
        let wanted = locks::LockRequest {
            owner,
            age,
            range,
            mode: how,
            is_below_serializable: self.read_view.is_some(),
            waits: self.lock_timeout.is_none(),
        };
        std::future::poll_fn(|context| lock(&state).locks.poll(&wanted, context)).await
    }
}

impl Drop for MemoryTransaction {
    fn drop(&mut self) {
        let mut state = lock(&self.database.state);
        state.locks.release(self.owner);
        if let Some(txid) = self.txid {
            state
                .outcomes
                .entry(txid)
                .and_modify(|status| *status = if *status == "in progress" { "aborted" } else { *status });
        }
    }
}

#[async_trait]
impl Transaction for MemoryTransaction {
    fn begin_statement(&mut self, options: StatementOptions) {
        (self.lock_timeout, self.read_mark) = (options.lock_timeout, None);
        let database = self.database.clone();
        let state = lock(&database.state);
        match self.isolation.get_or_insert(options.isolation) {
            _ if self.historical_catalog.is_some() => return,
            Isolation::Serializable => return,
            Isolation::ReadCommitted => self.read_view = Some(state.clock),
            Isolation::RepeatableRead => self.read_view = self.read_view.or(Some(state.clock)),
        }
        self.renew_catalog(&state);
        self.refresh_snapshot(&state);
        // The commit reports a conflict.
        drop(self.rebase(&state));
    }

    async fn end_statement(&mut self) -> Result<(), Error> {
        Ok(())
    }

    async fn restart_statement(&mut self) -> Result<(), Error> {
        self.validate().await
    }

    async fn detach_read_view(&mut self) -> Result<Option<DetachedReadView>, Error> {
        Ok(Some(Box::new(self.read_view)))
    }

    fn swap_read_view(&mut self, view: &mut dyn Any) {
        std::mem::swap(&mut self.read_view, view.downcast_mut().expect("it was detached here"));
    }

    fn renew_read_view(&mut self) -> Option<DetachedReadView> {
        self.begin_nested_read_view()
    }

    fn set_lock_timeout(&mut self, timeout: Option<std::time::Duration>) {
        self.lock_timeout = timeout;
    }

    async fn lock_range(&mut self, _: Placement, range: Range<Bytes>, wait: bool) -> Result<(), Error> {
        let if_locked = if wait { IfLocked::Wait } else { IfLocked::Fail };
        self.lock(range, RowLock { if_locked, ..RowLock::of_rows(LockStrength::Share) }).await.map(drop)
    }

    async fn catalog(&mut self) -> Result<Arc<Catalog>, Error> {
        let catalog = match self.altered.as_ref().map(|draft| &draft.own).or(self.historical_catalog.as_ref()) {
            Some(altered) => altered.clone(),
            None => self.database.cached_catalog(),
        };
        self.catalog = Some(catalog.clone());
        Ok(catalog)
    }

    async fn catalog_is_current(&mut self) -> Result<bool, Error> {
        let database = self.database.clone();
        let state = lock(&database.state);
        self.catalog_read |= self.read_view.is_none() || !state.merges_ddl();
        if self.altered.is_some() {
            return Ok(true);
        }
        let snapshot = self.snapshot(&state);
        let truth = state
            .catalogs
            .iter()
            .rev()
            .find(|(timestamp, _)| *timestamp <= snapshot)
            .map(|(_, catalog)| catalog.clone());
        let current = match (&self.catalog, &truth) {
            (Some(given), Some(truth)) => given.stamp() == truth.stamp(),
            _ => false,
        };
        if let (false, Some(truth)) = (current, truth) {
            *lock(&self.database.cached) = truth;
        }
        Ok(current)
    }

    async fn lock_catalog(&mut self, objects: &[u32]) -> Result<(), Error> {
        self.begin_ddl(objects).await
    }

    async fn alter_catalog(&mut self, new: Arc<Catalog>) -> Result<(), Error> {
        self.alter(new).await
    }

    async fn new_storage_id(&mut self) -> Result<u32, Error> {
        let mut state = lock(&self.database.state);
        state.next_storage_id += 1;
        Ok(state.next_storage_id - 1)
    }

    fn uses_table(&mut self, table: &Table) {
        let database = self.database.clone();
        let state = lock(&database.state);
        self.snapshot(&state);
        // The transaction's own changes are checked when they are rebased.
        let committed = self.altered.as_ref().map_or(Some(table), |draft| Some(draft.base.table_by_id(table.id)?));
        if let Some(table) = committed {
            self.tables_used.entry(table.id).or_insert(table.version);
        }
    }

    fn uses_sequence(&mut self, sequence: &Sequence) {
        let database = self.database.clone();
        self.snapshot(&lock(&database.state));
        let committed =
            self.altered.as_ref().map_or(Some(sequence), |draft| Some(draft.base.sequence_by_id(sequence.id)?));
        if let Some(sequence) = committed.filter(|sequence| !self.sequences_used.contains(sequence)) {
            self.sequences_used.push(sequence.clone());
        }
    }

    fn uses_catalog_row(&mut self, id: u32) {
        let database = self.database.clone();
        self.snapshot(&lock(&database.state));
        if let Some(catalog) = self.altered.as_ref().map(|draft| &draft.base).or(self.catalog.as_ref()) {
            self.rows_used.entry(id).or_insert_with(|| catalog.descriptor(id));
        }
    }

    fn expect_row(&mut self, key: Bytes, value: Option<Bytes>) {
        self.expected.push((key, value));
    }

    async fn get(&mut self, keys: &[(Placement, Bytes)], mode: ReadMode) -> Result<Vec<Option<Bytes>>, Error> {
        let mut found = Vec::with_capacity(keys.len());
        for (placement, key) in keys {
            let set = Self::sets(*placement).start;
            self.reads.replica_sets.insert(set as u32 + 1);
            let is_there = match mode {
                ReadMode::Lock(how) => self.lock_key(set, key, how, !key.starts_with(&[0; 3])).await?,
                ReadMode::UniqueCheck | ReadMode::UniqueRemoval if self.read_view.is_some() => {
                    self.lock_key(set, key, RowLock::EXCLUSIVE, false).await?
                }
                _ => true,
            };
            if !is_there {
                found.push(None);
                continue;
            }
            let database = self.database.clone();
            let state = lock(&database.state);
            let (snapshot, binds) = self.visible_version(mode == ReadMode::Client, &state);
            if binds {
                self.keys_read.insert((set, key.clone()));
            }
            found.push(match self.visible_writes(mode == ReadMode::Client, key).get(&(set, key.clone())) {
                Some(own) => own.clone(),
                None => state.at(set, key, snapshot),
            });
        }
        self.reads.rows += found.iter().flatten().count() as u64;
        self.reads.round_trips += u64::from(!keys.is_empty());
        Ok(found)
    }

    async fn scan_ranges(&mut self, scan: &RangeScan) -> Result<Vec<RangeRows>, Error> {
        let before = self.reads.round_trips;
        let ranges = scan.scan_sequentially(self).await?;
        self.reads.round_trips = before + 1;
        Ok(ranges)
    }

    fn take_read_counters(&mut self) -> ReadCounters {
        std::mem::take(&mut self.reads)
    }

    async fn scan(&mut self, scan: &Scan, from: Option<ScanCursor>) -> Result<ScanPage, Error> {
        let database = self.database.clone();
        let state = lock(&database.state);
        let (snapshot, binds) = self.visible_version(scan.client, &state);
        let sets = Self::sets(scan.placement);
        let mut rows: Vec<(usize, Bytes, Bytes)> = Vec::new();
        let mut wrote = false;
        for set in sets {
            self.reads.replica_sets.insert(set as u32 + 1);
            self.ranges_read.extend(binds.then(|| (set, scan.range.clone())));
            let writes = self.visible_writes(scan.client, &scan.range.start);
            let own = writes.range((set, scan.range.start.clone())..(set, scan.range.end.clone()));
            wrote |= own.clone().next().is_some();
            let Some(range) = pages::remaining(scan, set, from.as_ref()) else { continue };
            let own = own.map(|((_, key), value)| (key, value));
            let first = pages::first_rows(&state.sets[set], own, range, snapshot, scan.reverse);
            rows.extend(first.into_iter().map(|(key, value)| (set, key, value)));
        }
        if scan.ordered || scan.reverse {
            rows.sort_by(|(_, a, _), (_, b, _)| if scan.reverse { b.cmp(a) } else { a.cmp(b) });
        }
        let next = (rows.len() > PAGE_ROWS).then(|| {
            let (set, key, _) = &rows[PAGE_ROWS - 1];
            ScanCursor([&[*set as u8][..], key].concat().into())
        });
        rows.truncate(PAGE_ROWS);
        self.reads.rows += rows.len() as u64;
        self.reads.round_trips += 1;
        if let Some(program) = scan.pushdown.as_ref().filter(|_| !wrote) {
            let pairs: Vec<(Bytes, Bytes)> = rows.into_iter().map(|(_, key, value)| (key, value)).collect();
            let (output, stopped) = crate::pushdown_plan::run_on_rows(program, &pairs)?;
            return match stopped {
                Some(stopped) => Err(stopped.error),
                None => Ok(ScanPage { rows: Vec::new(), output: Some(output), next }),
            };
        }
        let rows = rows.into_iter().map(|(_, key, value)| StoredRow { key, value }).collect();
        Ok(ScanPage { rows, output: None, next })
    }

    async fn put(&mut self, placement: Placement, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), Error> {
        let sets = if placement == Placement::Duplicate { 0..SETS } else { Self::sets(placement) };
        for set in sets {
            if insert {
                match self.own(set, &key) {
                    Some(Some(_)) => return Err(self.duplicate_key(&key)),
                    // Deleted by this transaction: room again.
                    Some(None) => {}
                    None => drop(self.inserts.insert((set, key.clone()))),
                }
            }
            self.writes.insert((set, key.clone()), value.clone());
        }
        self.log.extend((!self.marks.is_empty()).then_some(key));
        Ok(())
    }

    fn change_log(&mut self) -> &mut ChangeLog {
        &mut self.changes
    }

    fn new_row_id(&mut self) -> [u8; 16] {
        let mut state = lock(&self.database.state);
        let counter = state.next_row_id;
        state.next_row_id += 1;
        let slot = 7;
        let mut id = [0; 16];
        id[..2].copy_from_slice(&u16::to_be_bytes(slot));
        id[8..].copy_from_slice(&counter.to_be_bytes());
        id
    }

    async fn txid_current(&mut self) -> Result<i64, Error> {
        let mut state = lock(&self.database.state);
        if let Some(txid) = self.txid {
            return Ok(txid);
        }
        let txid = state.next_txid;
        state.next_txid += 1;
        state.outcomes.insert(txid, "in progress");
        self.txid = Some(txid);
        Ok(txid)
    }

    fn savepoint(&mut self, number: u64) {
        let (writes, inserts, altered) = (self.writes.clone(), self.inserts.clone(), self.altered.clone());
        self.savepoints.push(Savepoint { number, log_length: self.log.len(), writes, inserts, altered });
        self.changes.savepoint(number);
    }

    fn release(&mut self, savepoint: u64) {
        self.savepoints.retain(|copy| copy.number < savepoint);
        self.changes.release(savepoint);
    }

    async fn rollback_to(&mut self, savepoint: u64) -> Result<(), Error> {
        self.savepoints.retain(|copy| copy.number <= savepoint);
        let copy = self.savepoints.last().ok_or_else(|| Error::internal("a savepoint that is not there"))?;
        self.log.truncate(copy.log_length);
        self.writes = copy.writes.clone();
        self.inserts = copy.inserts.clone();
        self.altered = copy.altered.clone();
        self.changes.roll_back_to(savepoint);
        Ok(())
    }

    fn mark(&mut self, storage_ids: &[u32]) -> WriteMark {
        self.add_mark(storage_ids)
    }

    fn drop_mark(&mut self, mark: WriteMark) {
        self.read_mark.take_if(|current| *current == mark);
        self.marks.retain(|marked| marked.mark != mark);
    }

    fn read_as_of(&mut self, mark: Option<WriteMark>) {
        self.read_mark = mark;
    }

    fn read_mark(&self) -> Option<WriteMark> {
        self.read_mark
    }

    fn written_since(&self, mark: WriteMark, key: &Bytes) -> Result<bool, Error> {
        self.is_logged_since(mark, key)
    }

    async fn validate(&mut self) -> Result<(), Error> {
        let state = lock(&self.database.state);
        if self.reads_are_valid(&state) {
            return Ok(());
        }
        self.renew_catalog(&state);
        Err(Error::serialization_failure("could not serialize access: what was read has changed"))
    }

    fn has_written(&self) -> bool {
        !self.writes.is_empty() || self.altered.is_some() || !self.changes.is_empty()
    }

    async fn commit(mut self: Box<Self>) -> Result<(), Error> {
        let database = self.database.clone();
        let mut state = lock(&database.state);
        if state.conflicts_to_inject > 0 {
            state.conflicts_to_inject -= 1;
            drop(state);
            return Err(Error::serialization_failure("could not serialize access: a test wanted this"));
        }
        let failure = if !self.reads_are_valid(&state) || self.rebase(&state).is_err() {
            self.renew_catalog(&state);
            Some(Error::serialization_failure("could not serialize access: what was read has changed"))
        } else {
            let existing = self
                .inserts
                .iter()
                .find(|(set, key)| state.newest(*set, key).is_some_and(|(_, value)| value.is_some()));
            existing.map(|(_, key)| self.duplicate_key(key))
        };
        if let Some(failure) = failure {
            drop(state);
            return Err(failure);
        }
        if self.has_written() {
            state.clock += 1;
            let now = state.clock;
            for ((set, key), value) in std::mem::take(&mut self.writes) {
                state.sets[set].entry(key).or_default().push((now, value));
            }
            let catalog = self.final_catalog(&state);
            state.add_record(std::mem::take(&mut self.changes), catalog.as_deref())?;
            if let Some(catalog) = catalog {
                *lock(&database.cached) = catalog.clone();
                state.catalogs.push((now, catalog));
            }
        }
        if let Some(txid) = self.txid {
            state.outcomes.insert(txid, "committed");
        }
        drop(state);
        Ok(())
    }

    async fn rollback(self: Box<Self>) {}

    fn age(&self) -> u64 {
        self.age
    }
}
