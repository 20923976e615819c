//! A database in memory, which serves the built-in `postgres` database and the tests. It implements the storage traits
//! with snapshots, validation, locks and catalog caches that can be outdated, but without replication or a network.
//!
//! It keeps row versions in three simulated replica sets, according to each row's `Placement`. A read from the wrong
//! set therefore finds nothing, as in a grid. Each [`MemoryDatabase`] handle is one gateway with its own catalog cache,
//! which is refreshed only when a transaction finds it outdated. Scans return small pages.

mod changes;
mod ddl;
mod gateways;
mod history;
mod locks;
mod marks;
mod options;
mod pages;
mod statement;
mod transaction;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_async_trait::async_trait;

use crate::catalog::{Catalog, GridRole, ObjectDescriptor, Roles, RolesChange, Sequence};
use crate::error::Error;
use crate::session_registry::SessionRegistry;
use crate::storage::changes::ChangeLog;
use crate::storage::{
    BoundRequest, Database, Durability, Epoch, Gateways, History, Isolation, NoBackfill, NoTableLocks, ReadCounters,
    SequenceRanges, SequenceStore, Transaction, TransactionOptions, WriteMark,
};
use ddl::CatalogDraft;
use locks::Locks;

pub use ddl::DdlFault;

const SETS: usize = 3;
const PAGE_ROWS: usize = 100;
/// Lower ids are reserved for system tables.
const FIRST_STORAGE_ID: u32 = 16_384;

/// A row's versions by commit number, oldest first. `None` is a deletion.
type Versions = Vec<(u64, Option<Bytes>)>;

struct State {
    sets: [BTreeMap<Bytes, Versions>; SETS],
    /// The number of the newest commit.
    clock: u64,
    catalogs: Vec<(u64, Arc<Catalog>)>,
    next_storage_id: u32,
    next_row_id: u64,
    next_txid: i64,
    next_age: u64,
    outcomes: HashMap<i64, &'static str>,
    locks: Locks,
    /// The session registries of all gateways, by gateway number.
    registries: Vec<Weak<SessionRegistry>>,
    /// The number of upcoming commits that fail with 40001, for tests.
    conflicts_to_inject: u32,
    /// Each epoch with its newest commit. Epochs never expire.
    epochs: Vec<(Epoch, u64)>,
    roles: Arc<Roles>,
    feature_level: u32,
    has_auto_placement: bool,
    replica_sets: usize,
    collation: Option<Arc<str>>,
    has_icu_provider: bool,
    stemmers: crate::databases::Stemmers,
    ddl_fault: Option<DdlFault>,
    page_rows: usize,
}

impl State {
    fn catalog(&self) -> &Arc<Catalog> {
        &self.catalogs.last().expect("there is always one").1
    }

    fn newest(&self, set: usize, key: &[u8]) -> Option<&(u64, Option<Bytes>)> {
        self.sets[set].get(key).and_then(|versions| versions.last())
    }

    fn value_at(&self, set: usize, key: &[u8], snapshot: u64) -> Option<Bytes> {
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
            has_icu_provider: false,
            stemmers: crate::databases::Stemmers::default(),
            ddl_fault: None,
            page_rows: PAGE_ROWS,
        };
        MemoryDatabase::gateway(Arc::new(Mutex::new(state)), catalog)
    }

    fn gateway(state: Arc<Mutex<State>>, catalog: Arc<Catalog>) -> MemoryDatabase {
        let registry = Arc::<SessionRegistry>::default();
        let number = {
            let registries = &mut state.lock().registries;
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

    /// Requires sessions to authenticate from now on.
    pub fn secure(&self) {
        let state = &mut *self.state.lock();
        state.roles = Arc::new(Roles { seed: Some(rand::random::<[u8; 16]>().into()), ..(*state.roles).clone() });
    }

    /// Disables a safeguard of concurrent DDL, for tests.
    pub fn inject(&self, fault: DdlFault) {
        self.state.lock().ddl_fault = Some(fault);
    }

    /// Every catalog that was committed, the oldest first.
    pub fn catalog_history(&self) -> Vec<Arc<Catalog>> {
        self.state.lock().catalogs.iter().map(|(_, catalog)| catalog.clone()).collect()
    }

    /// Makes the next `count` commits fail with 40001.
    pub fn inject_conflicts(&self, count: u32) {
        self.state.lock().conflicts_to_inject = count;
    }

    fn transaction(&self, options: &TransactionOptions) -> MemoryTransaction {
        let mut state = self.state.lock();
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
            table_locks: NoTableLocks,
            backfill: NoBackfill,
        }
    }
}

#[async_trait]
impl Database for MemoryDatabase {
    fn begin(&self, options: &TransactionOptions) -> Result<Box<dyn Transaction>, Error> {
        Ok(Box::new(self.transaction(options)))
    }

    fn cached_catalog(&self) -> Arc<Catalog> {
        self.cached.lock().clone()
    }

    fn gateways(&self) -> &dyn Gateways {
        self
    }

    fn has_icu_provider(&self) -> bool {
        self.state.lock().has_icu_provider
    }

    fn default_collation(&self) -> Option<Arc<str>> {
        self.state.lock().collation.clone()
    }

    fn stemmers(&self) -> crate::databases::Stemmers {
        self.state.lock().stemmers
    }

    fn slot_owners(&self) -> Vec<usize> {
        let sets = self.state.lock().replica_sets;
        (0..usize::from(crate::key::SLOTS)).map(|slot| slot % sets).collect()
    }

    fn has_auto_placement(&self) -> bool {
        self.state.lock().has_auto_placement
    }

    fn feature_level(&self) -> u32 {
        self.state.lock().feature_level
    }

    fn roles(&self) -> Arc<Roles> {
        self.state.lock().roles.clone()
    }

    async fn change_roles(&self, change: RolesChange) -> Result<(), Error> {
        let state = &mut *self.state.lock();
        if state.roles.version != change.version {
            return Err(Error::serialization_failure("the roles were changed by another session"));
        }
        let mut roles = Roles { version: change.version + 1, ..(*state.roles).clone() };
        for (name, role) in change.roles {
            let oid = roles.all.remove(&name).map_or(FIRST_STORAGE_ID + roles.version as u32, |old| old.oid);
            roles.all.extend(role.map(|role| (name, GridRole { oid, ..role })));
        }
        state.roles = Arc::new(roles);
        Ok(())
    }

    async fn txid_status(&self, txid: i64) -> Result<Option<&'static str>, Error> {
        Ok(self.state.lock().outcomes.get(&txid).copied())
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
        self
    }
}

#[async_trait]
impl SequenceStore for MemoryDatabase {
    fn sequence_ranges(&self) -> &SequenceRanges {
        &self.sequence_ranges
    }

    async fn raise_sequence_bound(&self, _: u128, _: BoundRequest) {}

    async fn sequence_bound(&self, _: u128) -> Result<Option<u128>, Error> {
        Ok(None)
    }

    fn has_lost_replica_set(&self) -> bool {
        false
    }
}

struct MemoryTransaction {
    database: MemoryDatabase,
    age: u64,
    /// Identifies the transaction as a lock owner. Unlike `age`, it is new for each retry.
    owner: u64,
    snapshot: Option<u64>,
    /// The catalog of the epoch that the transaction reads, if it reads a historical snapshot.
    historical_catalog: Option<Arc<Catalog>>,
    keys_read: BTreeSet<(usize, Bytes)>,
    ranges_read: Vec<(usize, Range<Bytes>)>,
    reads: ReadCounters,
    /// The version of each table that the transaction has used, by table id.
    tables_used: HashMap<u32, u32>,
    sequences_used: Vec<Sequence>,
    /// The other catalog rows that the transaction depends on, by id.
    rows_used: HashMap<u32, Option<ObjectDescriptor>>,
    expected: Vec<(Bytes, Option<Bytes>)>,
    writes: BTreeMap<(usize, Bytes), Option<Bytes>>,
    inserts: BTreeSet<(usize, Bytes)>,
    /// The catalog that was last returned to the session.
    catalog: Option<Arc<Catalog>>,
    /// The transaction depends on the whole catalog.
    catalog_read: bool,
    altered: Option<CatalogDraft>,
    savepoints: Vec<Savepoint>,
    marks: Vec<marks::MarkedWrites>,
    read_mark: Option<WriteMark>,
    /// The keys written while a write mark existed, in order.
    log: Vec<Bytes>,
    changes: ChangeLog,
    txid: Option<i64>,
    shared_id: Option<Arc<AtomicU64>>,
    /// The isolation level of the first statement.
    isolation: Option<Isolation>,
    /// Below SERIALIZABLE, the commit as of which the client's queries read.
    read_view: Option<u64>,
    /// This database has no timers, so a transaction with a lock timeout fails instead of waiting.
    lock_timeout: Option<Duration>,
    table_locks: NoTableLocks,
    backfill: NoBackfill,
}

/// The state that a rollback to a savepoint restores.
struct Savepoint {
    number: u64,
    log_length: usize,
    writes: BTreeMap<(usize, Bytes), Option<Bytes>>,
    inserts: BTreeSet<(usize, Bytes)>,
    altered: Option<CatalogDraft>,
}
