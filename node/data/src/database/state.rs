//! The state of one database at this gateway, including its catalog cache.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use quorate_levels::{Feature, FeatureLevel};
use quorate_management::model::standby::StandbyReport;
use quorate_management::model::{DistributionMap, Isolation};
use quorate_management::planning::desired_state::DatabaseDirectory;
use quorate_management::service::SlotReport;
use quorate_platform::Tasks;
use quorate_sql::audit::{AuditEntry, AuditEvent, AuditLog, AuditOutcome};
use quorate_sql::catalog::ObjectDescriptor;
use quorate_sql::databases::{Ctype, Stemmers, default_collation};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::session_registry::SessionRegistry;
use quorate_sql::storage;
use quorate_txn::clock::Clock;
use quorate_txn::coordinator::{Config, Coordinator, Options, Transaction, TxnError};
use quorate_txn::distribution::Map;
use quorate_txn::protocol::{Epoch, GatewayId, SetId};

use super::blocked_tables::BlockedTables;
use super::bulk_steps::BulkSteps;
use super::confirmed_catalogs::ConfirmedCatalogs;
use super::durability::Durability;
use super::errors::session_error;
use super::optimistic_policy::OptimisticPolicy;
use super::roles::RoleCache;
use super::sequence_bounds::SequenceBounds;
use super::table_locks::TableLocks;
use crate::replica_set::router::Router;
use crate::store::catalog::{CatalogSnapshot, ChangeRow, VersionRow, table_key, table_range};

/// Most table rows fetched at once when the catalog is read.
const TABLES_PAGE: u32 = 1000;
/// How long a READ COMMITTED block relies on announcements to learn of compatible DDL. Such DDL waits this long for a
/// gateway that does not acknowledge its announcement.
pub(crate) const CATALOG_LEASE: Duration = Duration::from_secs(2);

pub(crate) struct DatabaseState {
    pub(crate) name: String,
    pub(crate) number: u32,
    /// See [`DatabaseDirectory::lineage`].
    lineage: AtomicU16,
    /// See [`DatabaseDirectory::is_standby`].
    is_standby: AtomicBool,
    /// The progress of a standby, if this instance works on it.
    pub(crate) standby_report: RwLock<Option<StandbyReport>>,
    /// Numbers and names of all databases of the grid.
    pub(crate) all_databases: Arc<RwLock<Vec<(u32, String)>>>,
    pub(crate) gateway: GatewayId,
    pub(crate) coordinator: Coordinator,
    pub(crate) router: Arc<Router>,
    /// The distribution map until one is stored.
    pub(crate) first_map: Map,
    /// The sets that management lists, and the version of the last distribution goal that it has seen reached.
    management_sets: RwLock<(Vec<SetId>, u64)>,
    /// See [`DatabaseDirectory::intact_sets`].
    pub(crate) intact_sets: RwLock<Vec<SetId>>,
    /// The replication slots, if this instance maintains them.
    pub(crate) slots: RwLock<Vec<SlotReport>>,
    catalog_snapshot: RwLock<Arc<CatalogSnapshot>>,
    /// When the last successful reload of the catalog began.
    refreshed_at: RwLock<Option<Instant>>,
    pub(crate) confirmed_catalogs: ConfirmedCatalogs,
    row_ids: AtomicU64,
    /// The number of losses that this process has recorded.
    pub(crate) losses_noted: AtomicU32,
    level: AtomicU32,
    loaded: AtomicBool,
    pub(crate) blocked_tables: BlockedTables,
    pub(crate) bulk_steps: BulkSteps,
    pub(crate) table_locks: TableLocks,
    pub(crate) reserved_ids: ReservedIds,
    pub(crate) optimistic_policy: OptimisticPolicy,
    pub(crate) epoch_requests: EpochRequests,
    pub(crate) durability: Durability,
    pub(crate) session_registry: SessionRegistry,
    pub(crate) roles: Arc<RoleCache>,
    pub(crate) databases: SharedDatabases,
    pub(crate) scratch: SharedScratch,
    audit: SharedAudit,
    pub(crate) ctype: Ctype,
    pub(crate) stemmers: Stemmers,
    /// The default collation; `None` for byte order.
    pub(crate) collation: Option<Arc<str>>,
    pub(crate) has_icu_provider: bool,
    /// The instances of the grid.
    pub(crate) gateways: RwLock<Vec<u32>>,
    /// The default isolation level, if the database was created with one.
    pub(crate) isolation: Option<Isolation>,
    /// Whether sessions begin with `quorate.row_locks` and `quorate.table_locks` set to `postgresql`.
    pub(crate) has_postgresql_locks: bool,
    pub(crate) has_ordered_sequences: AtomicBool,
    pub(crate) has_auto_placement: AtomicBool,
    /// See `quorate.placement_moves_size`, whose default is 0 without this option.
    pub(crate) spreads_by_size: bool,
    pub(crate) sequence_ranges: storage::SequenceRanges,
    pub(crate) sequence_bounds: SequenceBounds,
    /// The background tasks. The database's handle aborts them, because they keep this state alive.
    pub(crate) tasks: Tasks,
}

/// State that all databases of an instance share.
#[derive(Clone, Default)]
pub struct SharedState {
    /// The numbers and names of all databases, sorted by name.
    pub all_databases: Arc<RwLock<Vec<(u32, String)>>>,
    /// The grid's roles.
    pub roles: Arc<RoleCache>,
    /// The grid's databases, for statements about them. Set before any database exists here.
    pub databases: SharedDatabases,
    /// The instance's space for temporary files, which index builds without a client use too.
    pub scratch: SharedScratch,
    /// The instance's audit log.
    pub audit: SharedAudit,
}

impl DatabaseState {
    /// Records an action that this instance takes by itself. `detail` must hold no values of rows.
    pub(crate) fn audit(&self, outcome: AuditOutcome, statement: Option<&str>, detail: &str) {
        if let Some(log) = self.audit.get() {
            let (event, database, detail) = (AuditEvent::Grid, Some(&*self.name), Some(detail));
            log.record(&AuditEntry { event, outcome, database, statement, detail, ..AuditEntry::default() });
        }
    }
}

type SharedAudit = Arc<std::sync::OnceLock<Arc<dyn AuditLog>>>;
type SharedScratch = Arc<std::sync::OnceLock<Arc<quorate_sql::scratch::Scratch>>>;
type SharedDatabases = Arc<std::sync::OnceLock<Arc<dyn storage::databases::Databases>>>;

/// Which slots the transactions of a session may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Only slots that are not closed.
    Open,
    /// All slots, for the repair after a loss.
    Repair,
}

fn level_too_low(feature: &str, needed: FeatureLevel, level: FeatureLevel) -> Error {
    let message = format!(
        "{feature} needs feature level {needed}, and this grid works at level {level} until its upgrade is finalized"
    );
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("quorate-admin gridUpgrade")
}

fn sets_of(directory: &DatabaseDirectory) -> Vec<SetId> {
    directory.sets.iter().map(|set| set.id).collect()
}

impl DatabaseState {
    /// The state of a database that this process uses for the first time. `gateway` is unique to the process.
    pub(crate) fn new(
        directory: &DatabaseDirectory,
        gateway: GatewayId,
        level: FeatureLevel,
        router: Arc<Router>,
        SharedState { all_databases: all, roles, databases, scratch, audit }: SharedState,
        clock: Arc<Clock>,
        config: Config,
    ) -> Self {
        router.set_directory(directory);
        let table_locks = TableLocks::new(config.deadlock_timeout);
        let coordinator = Coordinator::new(gateway, 1, router.clone(), clock, config);
        coordinator.register_sets(&sets_of(directory));
        let first = directory.first_sets.map(|sets| DistributionMap::first_of(sets, directory.first_slots.as_deref()));
        let first_map = Map::initial(first.unwrap_or_else(|| directory.map.clone()).slots);
        let catalog_snapshot =
            CatalogSnapshot::new(VersionRow::FIRST, [], &first_map).expect("an empty catalog has nothing to decode");
        let inner = DatabaseState {
            name: directory.name.clone(),
            number: directory.number,
            lineage: AtomicU16::new(directory.lineage),
            is_standby: AtomicBool::new(directory.is_standby),
            standby_report: RwLock::default(),
            all_databases: all,
            roles,
            databases,
            scratch,
            audit,
            collation: default_collation(
                directory.options.locale.collate.as_deref(),
                directory.options.locale.icu.as_deref(),
            ),
            has_icu_provider: directory.options.locale.icu.is_some(),
            ctype: directory.options.locale.ctype.as_deref().map_or(Ctype::Unicode, Ctype::of),
            stemmers: Stemmers::of(directory.options.locale.stemmers),
            gateway,
            coordinator,
            router,
            first_map,
            management_sets: RwLock::new((sets_of(directory), directory.map.version)),
            intact_sets: RwLock::new(directory.intact_sets.clone()),
            slots: RwLock::default(),
            catalog_snapshot: RwLock::new(Arc::new(catalog_snapshot)),
            refreshed_at: RwLock::default(),
            confirmed_catalogs: ConfirmedCatalogs::default(),
            row_ids: AtomicU64::new(0),
            losses_noted: AtomicU32::new(0),
            level: AtomicU32::new(level),
            loaded: AtomicBool::new(directory.loaded),
            blocked_tables: BlockedTables::default(),
            bulk_steps: BulkSteps::default(),
            table_locks,
            reserved_ids: ReservedIds::default(),
            optimistic_policy: OptimisticPolicy::default(),
            epoch_requests: EpochRequests::default(),
            durability: Durability::default(),
            session_registry: SessionRegistry::default(),
            gateways: RwLock::default(),
            isolation: directory.isolation,
            spreads_by_size: directory.options.spreads_by_size,
            has_postgresql_locks: directory.options.has_postgresql_locks,
            has_ordered_sequences: AtomicBool::new(directory.options.has_ordered_sequences),
            has_auto_placement: AtomicBool::new(directory.options.has_auto_placement),
            sequence_ranges: storage::SequenceRanges::default(),
            sequence_bounds: SequenceBounds::default(),
            tasks: Tasks::default(),
        };
        inner.durability.set_desired(directory.durability);
        inner
    }

    /// Adopts the current members of the replica sets, and the feature level.
    pub(crate) fn set_directory(&self, directory: &DatabaseDirectory, level: FeatureLevel) {
        self.level.store(level, Ordering::Relaxed);
        self.loaded.store(directory.loaded, Ordering::Relaxed);
        self.has_ordered_sequences.store(directory.options.has_ordered_sequences, Ordering::Relaxed);
        self.has_auto_placement.store(directory.options.has_auto_placement, Ordering::Relaxed);
        // Before the router hears that these sets have ended.
        self.intact_sets.write().clone_from(&directory.intact_sets);
        self.router.set_directory(directory);
        self.coordinator.register_sets(&sets_of(directory));
        *self.management_sets.write() = (sets_of(directory), directory.map.version);
        self.durability.set_desired(directory.durability);
        // Both must be current before a session writes. Another primary has drawn from the sequences meanwhile.
        self.lineage.store(directory.lineage, Ordering::SeqCst);
        if self.is_standby() != directory.is_standby {
            self.sequence_ranges.clear();
            self.is_standby.store(directory.is_standby, Ordering::SeqCst);
        }
    }

    pub(crate) fn lineage(&self) -> u16 {
        self.lineage.load(Ordering::SeqCst)
    }

    pub(crate) fn is_standby(&self) -> bool {
        self.is_standby.load(Ordering::SeqCst)
    }

    /// The grid's feature level, as far as this instance has heard.
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        self.level.load(Ordering::Relaxed)
    }

    /// Whether it is loaded, and may have indexes and epochs.
    pub(crate) fn is_loaded_at_level_2(&self) -> bool {
        self.loaded.load(Ordering::Relaxed) && self.level.load(Ordering::Relaxed) >= Feature::Epochs.level()
    }

    /// Encodes a descriptor. Fails with 0A000 if an instance of the grid may be unable to read it.
    pub(crate) fn encode(&self, description: &ObjectDescriptor) -> Result<bytes::Bytes, Error> {
        description.feature_of_level_2().map_or(Ok(()), |feature| self.require_level_2(feature))?;
        let level = self.feature_level();
        if let Some(feature) = description.feature_of_level_3().filter(|_| level < Feature::Descriptors.level()) {
            return Err(level_too_low(feature, Feature::Descriptors.level(), level));
        }
        if let Some(ty) = description.type_of_level_5().filter(|_| level < Feature::MoreTypes.level()) {
            return Err(level_too_low(&format!("type {ty}"), Feature::MoreTypes.level(), level));
        }
        Ok(description.encode(level).into())
    }

    /// 0A000 while an instance of the grid may not know a feature.
    pub(crate) fn require_level_2(&self, feature: &str) -> Result<(), Error> {
        let level = self.level.load(Ordering::Relaxed);
        if level >= Feature::Indexes.level() {
            Ok(())
        } else {
            Err(level_too_low(feature, Feature::Indexes.level(), level))
        }
    }

    pub(crate) fn catalog_snapshot(&self) -> Arc<CatalogSnapshot> {
        self.catalog_snapshot.read().clone()
    }

    /// Translates an error of the transaction layer for a session.
    pub(crate) fn error(&self, error: TxnError) -> Error {
        session_error(error, &self.catalog_snapshot().catalog, &self.router)
    }

    /// Whether management has a newer map. Validation cannot always detect that, since the old map's sets may be gone.
    pub(crate) fn is_outdated(&self, catalog_snapshot: &CatalogSnapshot) -> bool {
        let (sets, goal) = &*self.management_sets.read();
        let map = &catalog_snapshot.map;
        map.goal_version < *goal
            || map.members.keys().any(|set| !sets.contains(set))
            || (map.is_read_only && !self.is_standby())
    }

    /// Whether the catalog was reloaded within [`CATALOG_LEASE`].
    pub(crate) fn has_fresh_catalog(&self) -> bool {
        self.refreshed_at.read().is_some_and(|at| at.elapsed() < CATALOG_LEASE)
    }

    /// The catalog to begin a transaction with.
    pub(crate) async fn catalog_for_new_transaction(&self) -> Arc<CatalogSnapshot> {
        let (catalog_snapshot, announced) =
            (self.catalog_snapshot(), self.session_registry.announced_catalog_version());
        if announced <= catalog_snapshot.version.version && !self.is_outdated(&catalog_snapshot) {
            return catalog_snapshot;
        }
        // If the refresh fails, the statement may still succeed, depending on the sets that it needs.
        drop(Box::pin(self.refresh_from_any_set()).await);
        self.session_registry.clear_announced_version(announced);
        self.catalog_snapshot()
    }

    /// Reloads the catalog from the first set that responds with a current one.
    pub(crate) async fn refresh_from_any_set(&self) -> Result<(), Error> {
        let (catalog_snapshot, recorded) = (self.catalog_snapshot(), self.management_sets.read().0.clone());
        let mut sets: Vec<SetId> =
            catalog_snapshot.sets_from(self.gateway.instance() as usize).filter(|set| recorded.contains(set)).collect();
        if self.is_outdated(&catalog_snapshot) {
            sets.extend(
                recorded.iter().filter(|set| !catalog_snapshot.map.complete_sets().any(|asked| asked == **set)),
            );
        }
        let mut result = Ok(());
        for set in sets {
            result = self.refresh_catalog(set).await.map(drop);
            if result.is_ok() && !self.is_outdated(&self.catalog_snapshot()) {
                break;
            }
        }
        result
    }

    /// Waits at `set` until no DDL locks the table, then reloads the catalog.
    pub(crate) async fn await_table(&self, table: u32, set: SetId) -> Result<(), Error> {
        // A shared lock waits for the holder, and blocks no writer.
        let mut waiter = self.coordinator.begin(Options { shared_locks: true, ..Options::default() });
        let waited = waiter.get(set, &[table_key(table)]).await;
        waiter.rollback();
        match waited {
            Ok(_) => drop(self.refresh_catalog(set).await?),
            // The statement may not need this set.
            Err(TxnError::Unavailable { .. }) => {}
            Err(error) => return Err(self.error(error)),
        }
        self.blocked_tables.retain(|held| *held != table);
        Ok(())
    }

    /// A number for a hidden row id, unique in this process.
    pub(crate) fn next_row_number(&self) -> u64 {
        self.row_ids.fetch_add(1, Ordering::Relaxed)
    }

    /// Reads the catalog from a set, and caches it if it is newer than the cached one.
    pub(crate) async fn read_catalog(&self, txn: &mut Transaction, set: SetId) -> Result<Arc<CatalogSnapshot>, Error> {
        let before = self.catalog_snapshot();
        let version = self.read_version(txn, set).await?;
        if version == before.version {
            return Ok(before);
        }
        let catalog_snapshot = Arc::new(match self.read_changes(txn, set, &before, version).await? {
            Some(updated) => updated,
            None => self.read_tables(txn, set, version).await?,
        });
        let mut cached = self.catalog_snapshot.write();
        if catalog_snapshot.version.version > cached.version.version {
            self.blocked_tables.retain(|table| catalog_snapshot.catalog.table_by_id(*table).is_some());
            *cached = catalog_snapshot.clone();
        }
        Ok(catalog_snapshot)
    }

    pub(crate) async fn read_version(&self, txn: &mut Transaction, set: SetId) -> Result<VersionRow, Error> {
        let rows = txn.get(set, &[VersionRow::key()]).await;
        VersionRow::decode(rows.map_err(|error| self.error(error))?.pop().flatten())
    }

    /// Derives the catalog at `version` from an older one by reading only the changed rows. `None` if the changes of
    /// some version between them are not recorded.
    async fn read_changes(
        &self,
        txn: &mut Transaction,
        set: SetId,
        older: &CatalogSnapshot,
        version: VersionRow,
    ) -> Result<Option<CatalogSnapshot>, Error> {
        let missed = version.version.saturating_sub(older.version.version);
        if !(1..=ChangeRow::RING_SIZE).contains(&missed) || self.feature_level() < Feature::Descriptors.level() {
            return Ok(None);
        }
        let versions = older.version.version + 1..=version.version;
        let keys = Vec::from_iter(versions.clone().map(ChangeRow::key));
        let changes = txn.get(set, &keys).await.map_err(|error| self.error(error))?;
        let ids: Option<Vec<_>> =
            versions.zip(changes).map(|(version, row)| ChangeRow::decode(version, &row?)).collect();
        let ids = ids.map(|ids| BTreeSet::from_iter(ids.into_iter().flatten()));
        let Some(ids) = ids.filter(|ids| ids.len() <= ChangeRow::IDS_MAX) else { return Ok(None) };
        let keys = Vec::from_iter(ids.iter().copied().map(table_key));
        let rows =
            if keys.is_empty() { Vec::new() } else { txn.get(set, &keys).await.map_err(|error| self.error(error))? };
        older.updated(version, ids.into_iter().zip(rows).collect()).map(Some)
    }

    /// The catalog whose `version` the transaction has read.
    pub(crate) async fn read_tables(
        &self,
        txn: &mut Transaction,
        set: SetId,
        version: VersionRow,
    ) -> Result<CatalogSnapshot, Error> {
        let (mut start, end) = table_range();
        let mut rows = Vec::new();
        loop {
            let range = quorate_txn::coordinator::ScanRange {
                start,
                end: end.clone(),
                reverse: false,
                rows_max: TABLES_PAGE,
                bytes_max: 1 << 20,
                pushdown: None,
                predicate: None,
            };
            let page = txn.scan(set, &range).await.map_err(|error| self.error(error))?;
            rows.extend(page.rows);
            match page.resume {
                Some(resume) => start = resume,
                None => break,
            }
        }
        CatalogSnapshot::new(version, rows, &self.first_map)
    }

    /// Reloads the catalog in a separate transaction, after a statement found its plan outdated.
    pub(crate) async fn refresh_catalog(&self, set: SetId) -> Result<Arc<CatalogSnapshot>, Error> {
        let (mut txn, began) = (self.coordinator.begin(Options::default()), Instant::now());
        let catalog_snapshot = self.read_catalog(&mut txn, set).await?;
        txn.commit().await.map_err(|error| self.error(error))?;
        *self.refreshed_at.write() = Some(began);
        Ok(catalog_snapshot)
    }
}

/// Lets concurrent requests for an epoch share the next one.
#[derive(Default)]
pub(crate) struct EpochRequests {
    pub(super) begun: AtomicU64,
    /// The last attempt froze the sets but obtained no global read snapshot.
    pub(super) had_no_snapshot: AtomicBool,
    /// The number and result of the last finished attempt.
    pub(super) last: tokio::sync::Mutex<Option<(u64, Result<Epoch, Error>)>>,
}

/// The ids that a gateway has reserved and not used, and the routing for which they are valid.
#[derive(Default)]
pub(crate) struct ReservedIds(pub(super) tokio::sync::Mutex<(Range<u32>, u64)>);
