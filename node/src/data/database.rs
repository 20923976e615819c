//! One database as this instance's SQL sessions see it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use quorate_management::FeatureLevel;
use quorate_management::model::DistributionMap;
use quorate_management::orders::DatabaseDirectory;
use quorate_sql::catalog::{Catalog, Description};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::exec::IndexReport;
use quorate_sql::storage;
use quorate_txn::clock::Clock;
use quorate_txn::coordinator::{Config, Coordinator, Options, TxnError};
use quorate_txn::distribution::Map;
use quorate_txn::protocol::{GatewayId, Outcome, SetId, TxnId, TxnStatus};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use super::catalog::{Known, MAP, VersionRow, table_key, table_range, transaction_key};
use super::errors::{recovering, session_error};
use super::held_tables::HeldTables;
use super::indexes;
use super::router::Router;
use super::transaction::SessionTransaction;

/// Most table rows fetched at once when the catalog is read.
const TABLES_PAGE: u32 = 1000;
/// Threads that statements of one database may hold while they wait. Well below what the runtime can replace: with all held, nobody would be woken.
const THREADS_HELD_MAX: usize = 128;
/// The feature level of indexes, constraints and sequences.
const LEVEL_OF_INDEXES: FeatureLevel = 2;

/// The database; sessions share it.
pub struct Database {
    pub(super) inner: Arc<Inner>,
    access: Access,
    /// Goes on with builds of indexes that stand still.
    builder: Option<AbortOnDropHandle<()>>,
}

pub(super) struct Inner {
    pub(super) name: String,
    /// Numbers and names of all databases of the grid.
    all: Arc<RwLock<Vec<(u32, String)>>>,
    pub(super) gateway: GatewayId,
    pub(super) coordinator: Coordinator,
    pub(super) router: Arc<Router>,
    /// The map as long as none is stored.
    pub(super) first_map: Map,
    /// The sets that management knows, and the version of the last goal that it has seen reached.
    recorded: RwLock<(Vec<SetId>, u64)>,
    known: RwLock<Arc<Known>>,
    row_ids: AtomicU64,
    level: AtomicU32,
    loaded: AtomicBool,
    pub(super) held: HeldTables,
    blocks: storage::SequenceBlocks,
    threads: Semaphore,
}

/// Which slots the transactions of a session may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Those that are not closed.
    Open,
    /// All: it mends what a loss has torn.
    Mending,
}

fn sets_of(directory: &DatabaseDirectory) -> Vec<SetId> {
    directory.sets.iter().map(|set| set.id).collect()
}

impl Database {
    /// A database that this gateway process uses for the first time; `gateway` is unique to the process, `all` are the grid's databases.
    pub fn new(
        directory: &DatabaseDirectory,
        gateway: GatewayId,
        level: FeatureLevel,
        router: Arc<Router>,
        all: Arc<RwLock<Vec<(u32, String)>>>,
        clock: Arc<Clock>,
        config: Config,
    ) -> Self {
        router.set_directory(directory);
        let coordinator = Coordinator::new(gateway, 1, router.clone(), clock, config);
        coordinator.watch(&sets_of(directory));
        let first = directory.first_sets.map(|sets| DistributionMap::first(&(1..=sets).collect::<Vec<_>>()));
        let first_map = Map::first(first.unwrap_or_else(|| directory.map.clone()).slots);
        let known = Known::new(VersionRow::FIRST, [], &first_map).expect("an empty catalog has nothing to decode");
        let inner = Inner {
            name: directory.name.clone(),
            all,
            gateway,
            coordinator,
            router,
            first_map,
            recorded: RwLock::new((sets_of(directory), directory.map.version)),
            known: RwLock::new(Arc::new(known)),
            row_ids: AtomicU64::new(0),
            level: AtomicU32::new(level),
            loaded: AtomicBool::new(directory.loaded),
            held: HeldTables::default(),
            blocks: storage::SequenceBlocks::default(),
            threads: Semaphore::new(THREADS_HELD_MAX),
        };
        let inner = Arc::new(inner);
        let builder = Some(AbortOnDropHandle::new(tokio::spawn(indexes::keep_building(inner.clone()))));
        Self { inner, access: Access::Open, builder }
    }

    /// For a session of the instance itself.
    pub(super) fn of(inner: Arc<Inner>, access: Access) -> Self {
        Self { inner, access, builder: None }
    }

    /// Compares all indexes with their tables.
    pub async fn verify_indexes(&self) -> Result<Vec<IndexReport>, Error> {
        indexes::verify(&self.inner).await
    }

    /// Takes over where members live now, and the grid's feature level.
    pub fn set_directory(&self, directory: &DatabaseDirectory, level: FeatureLevel) {
        self.inner.level.store(level, Ordering::Relaxed);
        self.inner.loaded.store(directory.loaded, Ordering::Relaxed);
        self.inner.router.set_directory(directory);
        self.inner.coordinator.watch(&sets_of(directory));
        *self.inner.recorded.write() = (sets_of(directory), directory.map.version);
    }

    /// The way to its sets.
    pub fn router(&self) -> &Arc<Router> {
        &self.inner.router
    }

    /// Ends background work once sessions have ended.
    pub async fn shut_down(&self) {
        self.builder.iter().for_each(AbortOnDropHandle::abort);
        self.inner.coordinator.shutdown(Duration::from_secs(2)).await;
    }
}

impl Inner {
    pub(super) fn may_have_indexes(&self) -> bool {
        self.loaded.load(Ordering::Relaxed) && self.level.load(Ordering::Relaxed) >= LEVEL_OF_INDEXES
    }

    /// A row of the catalog, unless an instance of the grid may be unable to read it (0A000).
    pub(super) fn encode(&self, description: &Description) -> Result<bytes::Bytes, Error> {
        let level = self.level.load(Ordering::Relaxed);
        let Some(feature) = description.feature_of_level_2().filter(|_| level < LEVEL_OF_INDEXES) else {
            return Ok(description.encode().into());
        };
        let message = format!(
            "{feature} needs feature level {LEVEL_OF_INDEXES}, and this grid works at level {level} until its upgrade is finalised"
        );
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("quorate-admin gridUpgrade"))
    }

    pub(super) fn known(&self) -> Arc<Known> {
        self.known.read().clone()
    }

    /// What a failure of the transaction layer is to a session.
    pub(super) fn error(&self, error: TxnError) -> Error {
        session_error(error, &self.known().catalog, &self.router)
    }

    /// Whether management knows of a newer map. The sets that the old one names may be gone, so that no comparison would tell.
    pub(super) fn is_outdated(&self, known: &Known) -> bool {
        let (sets, goal) = &*self.recorded.read();
        known.map.goal < *goal || known.map.members.keys().any(|set| !sets.contains(set))
    }

    /// The catalog to begin a transaction with.
    pub(super) async fn starting_point(&self) -> Arc<Known> {
        let known = self.known();
        if !self.is_outdated(&known) {
            return known;
        }
        // If it stays outdated, the statement fails or not by the sets that it needs.
        drop(self.refresh_anywhere().await);
        self.known()
    }

    /// Reads the catalog afresh in the first set that answers with one that is not outdated.
    pub(super) async fn refresh_anywhere(&self) -> Result<(), Error> {
        let (known, recorded) = (self.known(), self.recorded.read().0.clone());
        let mut sets: Vec<SetId> =
            known.sets_from(self.gateway.instance() as usize).filter(|set| recorded.contains(set)).collect();
        if self.is_outdated(&known) {
            sets.extend(recorded.iter().filter(|set| !known.map.complete().any(|asked| asked == **set)));
        }
        let mut result = Ok(());
        for set in sets {
            result = self.refresh_catalog(set).await.map(drop);
            if result.is_ok() && !self.is_outdated(&self.known()) {
                break;
            }
        }
        result
    }

    /// The set that has the record of a transaction if there is one, and whether there is.
    async fn find_record(&self, txn: TxnId) -> Result<(SetId, bool), Error> {
        let (key, slot) = transaction_key(txn);
        let mut known = self.starting_point().await;
        loop {
            if known.map.closed.contains(&slot) {
                self.refresh_anywhere().await?;
                known = Some(self.known()).filter(|known| !known.map.closed.contains(&slot)).ok_or_else(recovering)?;
            }
            let (set, mut reader) = (known.map.owner(slot), self.coordinator.begin(Options::default()));
            let rows = reader.get(set, &[table_key(MAP), key.clone()]).await.map_err(|error| self.error(error))?;
            reader.commit().await.map_err(|error| self.error(error))?;
            if rows[0].as_ref() == known.rows.get(&MAP) {
                return Ok((set, rows[1].is_some()));
            }
            known = self.refresh_catalog(set).await?;
        }
    }

    /// A number for a hidden row id, unique in this process.
    pub(super) fn next_row_number(&self) -> u64 {
        self.row_ids.fetch_add(1, Ordering::Relaxed)
    }

    /// Reads the catalog at a set and remembers it if it is newer than what is known.
    pub(super) async fn read_catalog(
        &self,
        txn: &mut quorate_txn::coordinator::Transaction,
        set: SetId,
    ) -> Result<Arc<Known>, Error> {
        let before = self.known();
        let fail = |error: TxnError| self.error(error);
        let row = txn.get(set, &[VersionRow::key()]).await.map_err(fail)?.pop().flatten();
        let version = VersionRow::decode(row)?;
        if version == before.version {
            return Ok(before);
        }
        let (mut start, end) = table_range();
        let mut rows = Vec::new();
        loop {
            let range = quorate_txn::coordinator::ScanRange {
                start,
                end: end.clone(),
                reverse: false,
                rows_max: TABLES_PAGE,
                bytes_max: 1 << 20,
                program: None,
            };
            let page = txn.scan(set, &range).await.map_err(fail)?;
            rows.extend(page.rows);
            match page.resume {
                Some(resume) => start = resume,
                None => break,
            }
        }
        let known = Arc::new(Known::new(version, rows, &self.first_map)?);
        let mut cached = self.known.write();
        if known.version.version > cached.version.version {
            self.held.retain(|table| known.catalog.table_by_id(*table).is_some());
            *cached = known.clone();
        }
        Ok(known)
    }

    /// Reads the catalog afresh, in a transaction of its own, after a statement met another one than it was planned with.
    pub(super) async fn refresh_catalog(&self, set: SetId) -> Result<Arc<Known>, Error> {
        let mut txn = self.coordinator.begin(Options::default());
        let known = self.read_catalog(&mut txn, set).await?;
        txn.commit().await.map_err(|error| self.error(error))?;
        Ok(known)
    }
}

#[async_trait]
impl storage::Database for Database {
    fn begin(&self, options: &storage::TransactionOptions) -> Result<Box<dyn storage::Transaction>, Error> {
        let txn = self.inner.coordinator.begin(Options {
            age_of: options.age_of,
            id: options.id.clone(),
            ..Options::default()
        });
        Ok(Box::new(SessionTransaction::new(self.inner.clone(), self.access, txn, options.age_of.is_some())))
    }

    fn cached_catalog(&self) -> Arc<Catalog> {
        self.inner.known().catalog.clone()
    }

    fn sequence_blocks(&self) -> &storage::SequenceBlocks {
        &self.inner.blocks
    }

    fn block_on(&self, work: BoxFuture<'_, ()>) {
        if let Ok(_thread) = self.inner.threads.try_acquire() {
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(work));
        }
    }

    fn all(&self) -> Vec<(u32, String)> {
        self.inner.all.read().clone()
    }

    async fn txid_status(&self, txid: i64) -> Result<Option<&'static str>, Error> {
        let Ok(number) = u64::try_from(txid) else { return Ok(None) };
        let txn = TxnId(number);
        let recorded = async || self.inner.find_record(txn).await.map(|(_, is_there)| is_there);
        let (set, is_there) = self.inner.find_record(txn).await?;
        if is_there {
            return Ok(Some("committed"));
        }
        // A transaction of a living process may still write its record; one of a process that has ended is refused for good by asking.
        let own = txn.gateway().instance() == self.inner.gateway.instance();
        let ended = (own && txn.gateway().incarnation() < self.inner.gateway.incarnation())
            || self.inner.router.has_departed(txn.gateway().instance());
        match self.inner.coordinator.inquire(set, txn, ended).await.map_err(|error| self.inner.error(error))? {
            TxnStatus::Ended(Outcome::Committed(_)) => Ok(Some("committed")),
            TxnStatus::Ended(Outcome::Aborted) => Ok(Some("aborted")),
            TxnStatus::Prepared(_) => Ok(Some("in progress")),
            // It may have been forgotten between the two questions, after it had committed.
            TxnStatus::Forgotten => Ok(Some(if recorded().await? { "committed" } else { "aborted" })),
            TxnStatus::Absent => Ok(Some(if recorded().await? { "committed" } else { "in progress" })),
        }
    }
}
