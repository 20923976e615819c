//! The database as the SQL engine sees it: [`storage::Database`] on top of the shared state.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_async_trait::async_trait;
use quorate_levels::{Feature, FeatureLevel};
use quorate_management::model::Isolation;
use quorate_management::model::durability::Attempt;
use quorate_management::planning::desired_state::DatabaseDirectory;
use quorate_management::service::SlotReport;
use quorate_proto::admin as pb;
use quorate_sql::catalog::{Catalog, Roles, RolesChange, oids};
use quorate_sql::databases::{Ctype, Stemmers};
use quorate_sql::error::Error;
use quorate_sql::session::{Environment, Session};
use quorate_sql::storage;
use quorate_txn::coordinator::Options;
use quorate_txn::protocol::TxnId;
use tokio_util::task::AbortOnDropHandle;

use crate::database::gateways::{BULK_STEP_TIMEOUT, INDEX_TAG, MOVE_TAG, SEQUENCE_TAG};
use crate::database::state::{Access, DatabaseState};
use crate::replica_set::router::Router;
use crate::transaction::SessionTransaction;

/// The bytes that a function in an index may hold when the instance evaluates it.
const INTERNAL_WORK_MEMORY: usize = 64 << 20;

/// A handle to a database, shared by sessions.
pub struct Database {
    pub(crate) inner: Arc<DatabaseState>,
    access: Access,
    /// Background tasks: epochs, stalled and divided index builds, removal of dropped rows, sampling, automatic table
    /// moves, and the maintenance of replication slots and sequence bounds.
    tasks: Vec<AbortOnDropHandle<()>>,
}

/// A session for work that the instance does without a client.
pub(crate) fn internal_session(database: &Arc<DatabaseState>, access: Access) -> Result<Session, Error> {
    let environment = Environment {
        timer: Arc::new(quorate_platform::sleep),
        process_id: 0,
        startup_parameters: Vec::new(),
        work_memory: INTERNAL_WORK_MEMORY,
        scratch: database.scratch.get().cloned().unwrap_or_default(),
    };
    let mut session = Session::new(
        Arc::new(Database { inner: database.clone(), access, tasks: Vec::new() }),
        "quorate".to_owned(),
        database.name.clone(),
        environment,
    )?;
    // Functions in indexes check privileges, which a secured grid grants only to an authenticated session.
    session.authenticated_as(oids::USER);
    Ok(session)
}

impl Database {
    /// The handle for clients' sessions. Dropping it aborts the background `tasks`.
    pub(crate) fn with_tasks(inner: Arc<DatabaseState>, tasks: Vec<AbortOnDropHandle<()>>) -> Self {
        Self { inner, access: Access::Open, tasks }
    }

    /// A handle for the instance's own writes to a database that sessions must not write yet.
    pub(crate) fn for_repair(&self) -> Self {
        Self { inner: self.inner.clone(), access: Access::Repair, tasks: Vec::new() }
    }

    /// Its number in the grid.
    pub fn number(&self) -> u32 {
        self.inner.number
    }

    /// Adopts the current members of the replica sets, and the grid's feature level.
    pub fn set_directory(&self, directory: &DatabaseDirectory, level: FeatureLevel) {
        self.inner.set_directory(directory, level);
    }

    /// The router to its replica sets.
    pub fn router(&self) -> &Arc<Router> {
        &self.inner.router
    }

    /// Ends background work once sessions have ended.
    pub async fn shut_down(&self) {
        self.tasks.iter().for_each(AbortOnDropHandle::abort);
        self.inner.coordinator.shutdown(Duration::from_secs(2)).await;
    }

    /// Responds to a request from a session of any gateway.
    pub fn handle_session_request<'a>(&'a self, message: &'a [u8]) -> BoxFuture<'a, Option<Bytes>> {
        match message.split_first() {
            Some((&SEQUENCE_TAG, request)) => Box::pin(quorate_sql::sequences::serve(self, request)),
            Some((&(INDEX_TAG | MOVE_TAG), _)) => {
                let step = self.inner.bulk_steps.serve(Bytes::copy_from_slice(message));
                Box::pin(async { tokio::time::timeout(BULK_STEP_TIMEOUT, step).await.ok()? })
            }
            _ => Box::pin(self.inner.handle_request(message)),
        }
    }

    /// Sets the list of the grid's instances.
    pub fn set_gateways(&self, instances: Vec<u32>) {
        *self.inner.gateways.write() = instances;
    }

    /// The outcome of the last attempt to create an epoch here; `None` at durability 1.
    pub fn last_epoch_attempt(&self) -> Option<Attempt> {
        self.inner.durability.last_attempt()
    }

    /// The replication slots as of a few seconds ago. Only the leader of the first replica set has any.
    pub fn replication_slots(&self) -> Vec<SlotReport> {
        self.inner.slots.read().clone()
    }

    /// For `dbStatus -epochs`.
    pub async fn epoch_status(&self) -> Result<pb::DbEpochsReply, Error> {
        self.inner.epoch_status().await
    }
}

#[async_trait]
impl storage::Database for Database {
    fn begin(&self, options: &storage::TransactionOptions) -> Result<Box<dyn storage::Transaction>, Error> {
        // The lowest priority is for background work, which yields instead of queueing for locks.
        let is_background = options.retry_age == Some(quorate_txn::protocol::BACKGROUND_AGE);
        let queues = self.inner.feature_level() >= Feature::IsolationLevels.level() && !is_background;
        let txn = self.inner.coordinator.begin(Options {
            detects_deadlocks: queues,
            batches: self.inner.feature_level() >= Feature::BatchedRequests.level(),
            lock_sessions: queues && self.inner.feature_level() >= Feature::RowLockModes.level(),
            sends_files: self.inner.feature_level() >= Feature::Ingestion.level(),
            inherited_age: options.retry_age,
            id: options.id.clone(),
            ..Options::default()
        });
        Ok(Box::new(SessionTransaction::new(self.inner.clone(), self.access, txn, options.retry_age.is_some(), queues)))
    }

    fn cached_catalog(&self) -> Arc<Catalog> {
        self.inner.catalog_snapshot().catalog.clone()
    }

    fn gateways(&self) -> &dyn storage::Gateways {
        &*self.inner
    }

    fn require_feature(&self, feature: &str) -> Result<(), Error> {
        self.inner.require_level_2(feature)
    }

    fn feature_level(&self) -> u32 {
        self.inner.feature_level()
    }

    fn write_count(&self) -> u64 {
        self.inner.router.transactions_ended()
    }

    fn initial_settings(&self) -> Vec<(String, String)> {
        let setting = |level: Isolation| ("default_transaction_isolation".to_owned(), level.as_sql().to_owned());
        let older = [("quorate.row_locks", "strict"), ("quorate.table_locks", "writers")];
        let older = older.into_iter().filter(|_| !self.inner.has_postgresql_locks);
        let older = older.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let size = (!self.inner.spreads_by_size).then(|| ("quorate.placement_moves_size".to_owned(), "0".to_owned()));
        self.inner.isolation.map(setting).into_iter().chain(older).chain(size).collect()
    }

    fn local_size(&self, table: &quorate_sql::catalog::Table) -> Option<storage::LocalSize> {
        let set = self.inner.catalog_snapshot().map.owner(table.home?);
        let storage_ids = table.indexes.iter().map(|index| index.storage_id).chain([table.storage_id]);
        let (stored, free) = self.inner.router.local_size(set, storage_ids.map(crate::store::catalog::range_of))?;
        Some(storage::LocalSize { stored, free })
    }

    fn roles(&self) -> Arc<Roles> {
        self.inner.roles.get()
    }

    async fn change_roles(&self, change: RolesChange) -> Result<(), Error> {
        self.inner.roles.change(change).await
    }

    fn slot_owners(&self) -> Vec<usize> {
        let mut owners = vec![0; quorate_sql::key::SLOTS.into()];
        for (ordinal, (_, slots)) in self.inner.catalog_snapshot().sets.iter().enumerate() {
            slots.iter().for_each(|slot| owners[usize::from(*slot)] = ordinal);
        }
        owners
    }

    fn is_standby(&self) -> bool {
        self.inner.is_standby()
    }

    fn has_auto_placement(&self) -> bool {
        self.inner.has_auto_placement.load(Ordering::Relaxed)
    }

    fn has_ordered_sequences(&self) -> bool {
        self.inner.has_ordered_sequences.load(Ordering::Relaxed)
    }

    fn database_names(&self) -> Vec<(u32, String)> {
        self.inner.all_databases.read().clone()
    }

    fn databases(&self) -> Option<Arc<dyn storage::databases::Databases>> {
        self.inner.databases.get().cloned()
    }

    fn has_icu_provider(&self) -> bool {
        self.inner.has_icu_provider
    }

    fn default_collation(&self) -> Option<Arc<str>> {
        self.inner.collation.clone()
    }

    fn ctype(&self) -> Ctype {
        self.inner.ctype
    }

    fn stemmers(&self) -> Stemmers {
        self.inner.stemmers
    }

    fn durability(&self) -> storage::Durability {
        match self.inner.durability.commit_durability() {
            storage::Durability::ReadOnly if self.access == Access::Repair => storage::Durability::Relaxed,
            others => others,
        }
    }

    async fn txid_status(&self, txid: i64) -> Result<Option<&'static str>, Error> {
        let Ok(number) = u64::try_from(txid) else { return Ok(None) };
        self.inner.outcome_of(TxnId(number)).await
    }

    fn history(&self) -> &dyn storage::History {
        self
    }

    fn sequences(&self) -> &dyn storage::SequenceStore {
        self
    }
}

#[async_trait]
impl storage::History for Database {
    async fn create_epoch(&self) -> Result<u64, Error> {
        Ok(self.inner.create_epoch().await?.number)
    }

    async fn await_epoch(&self) -> Result<(), Error> {
        self.inner.await_epoch().await
    }

    async fn epochs(&self) -> Result<Vec<storage::Epoch>, Error> {
        self.inner.epochs().await
    }

    async fn historical_snapshot(
        &self,
        moment: storage::AsOfTarget,
    ) -> Result<Arc<dyn storage::HistoricalSnapshot>, Error> {
        self.inner.historical_snapshot(moment).await
    }

    async fn historical_snapshot_after(
        &self,
        after: u64,
    ) -> Result<Option<Arc<dyn storage::HistoricalSnapshot>>, Error> {
        self.inner.historical_snapshot_after(after).await
    }

    fn history_id(&self, catalog: &Catalog) -> Result<u64, Error> {
        self.inner.history_id(catalog)
    }
}

#[async_trait]
impl storage::SequenceStore for Database {
    fn sequence_ranges(&self) -> &storage::SequenceRanges {
        &self.inner.sequence_ranges
    }

    async fn raise_sequence_bound(&self, counter: u128, request: storage::BoundRequest) {
        self.inner.raise_sequence_bound(counter, request).await;
    }

    async fn sequence_bound(&self, counter: u128) -> Result<Option<u128>, Error> {
        let sets = Vec::from_iter(self.inner.catalog_snapshot().map.complete_sets());
        Ok(self.inner.read_bounds(&sets, &[counter]).await?.pop().flatten())
    }

    fn has_lost_replica_set(&self) -> bool {
        let (ended, intact) = (self.inner.coordinator.set_replacements(), self.inner.intact_sets.read());
        ended.iter().any(|ended| !intact.contains(&ended.set))
    }
}
