//! Changes to a database's replica sets: the SQL schema as the slot mover sees it, and operators' queries before and
//! after a loss.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_async_trait::async_trait;
use quorate_levels::Feature;
use quorate_management::service::{LossScope, SetContents};
use quorate_proto::admin as pb;
use quorate_sql::catalog::{Distribution, ObjectDescriptor, Table};
use quorate_sql::error::Error;
use quorate_sql::exec::OrphanReport;
use quorate_sql::key::storage_id;
use quorate_sql::replication::{slot_rows, valid_slot_names};
use quorate_sql::sequences::{has_counter_in, is_usable_bound};
use quorate_sql::storage::Placement;
use quorate_txn::coordinator::{Omissions, Options, PartialRead, ScanRange, SetReads, TxnError};
use quorate_txn::distribution::{
    CatalogRows, Extent, Goal, InjectedFaults, Map, MoveObserver, MoveStep, Mover, Schema, Slot, SlotOf, StepResult,
    VersionBump,
};
use quorate_txn::protocol::{BACKGROUND_AGE, SetId};
use quorate_txn::traits::SetRouter as _;
use tokio::time::Instant;

use crate::database::gateways::MOVE_TAG;
use crate::database::state::Access;
use crate::database::table_locks::{ALL_TABLES, DdlLock, TableHolder, WaitPolicy};
use crate::sql::database::{Database, internal_session};
use crate::store::catalog::{
    CatalogSnapshot, MAP, STANDBY, TRANSACTIONS, VersionRow, locker_marker_key, marker_key, range_of,
    slot_of_transaction, table_key, table_of_key, table_range,
};

/// Exceeds the number of table versions and storage ids by which a lost set can have been ahead of the others.
pub(super) const VERSION_GAP_AFTER_LOSS: u32 = 1 << 16;

/// How often a mover that waits for writers checks whether a replica set was lost.
const LOSS_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The time limit for estimating the row counts of all tables.
const ROW_COUNT_TIMEOUT: Duration = Duration::from_secs(5);

fn failed(error: Error) -> TxnError {
    TxnError::Limit(error.message.clone())
}

fn version_of(catalog: &CatalogRows) -> Result<VersionRow, TxnError> {
    VersionRow::decode(catalog.get(&VersionRow::key()).cloned()).map_err(failed)
}

/// The tables that store rows and are not duplicated, ordered by name.
fn tables_in_slots(catalog_snapshot: &CatalogSnapshot) -> Vec<&Table> {
    let stored =
        catalog_snapshot.catalog.tables().map(|table| &**table).filter(|it| it.has_storage() && !it.is_partitioned());
    let mut tables: Vec<_> = stored.filter(|table| table.distribution != Distribution::Duplicate).collect();
    tables.sort_by_cached_key(|table| table.display_name());
    tables
}

/// The extent with a storage id.
fn extent_of(catalog_snapshot: &CatalogSnapshot, id: u32) -> Option<Extent> {
    let (start, end) = range_of(id);
    if id == TRANSACTIONS {
        return Some(Extent { start, end, slot_of: Some(Box::new(|key, _| Ok(slot_of_transaction(key)))) });
    }
    if id == STANDBY {
        return Some(Extent { start, end, slot_of: None });
    }
    let extent = catalog_snapshot.extents().0.get(&id)?.clone();
    let is_spread = !extent.is_duplicate();
    let slot_of: SlotOf = Box::new(move |key, value| match extent.placement(key, value).map_err(failed)? {
        Placement::Slot(slot) => Ok(slot),
        other => Err(TxnError::Fatal(format!("a row of storage id {id} belongs to {other:?}"))),
    });
    Some(Extent { start, end, slot_of: is_spread.then_some(slot_of) })
}

#[async_trait]
impl Schema for Database {
    fn catalog(&self) -> (Bytes, Bytes) {
        (VersionRow::key(), table_range().1)
    }

    fn map_key(&self) -> Bytes {
        table_key(MAP)
    }

    fn initial_map(&self) -> Map {
        self.inner.first_map.clone()
    }

    fn version(&self, catalog: &CatalogRows) -> Result<u64, TxnError> {
        Ok(version_of(catalog)?.version)
    }

    fn bump_version(&self, catalog: &mut CatalogRows, renewal: VersionBump) -> Result<(), TxnError> {
        let VersionRow { version, next_storage_id } = version_of(catalog)?;
        let (version, next_storage_id, versions) = match renewal {
            VersionBump::Quiet => (version + 1, next_storage_id, 0),
            VersionBump::Announced => (version + 1, next_storage_id, 1),
            VersionBump::AfterLoss(losses) => (
                (version + 1).max((losses as u64) << 32),
                next_storage_id + VERSION_GAP_AFTER_LOSS,
                VERSION_GAP_AFTER_LOSS,
            ),
        };
        catalog.insert(VersionRow::key(), VersionRow { version, next_storage_id }.encode());
        for (_, row) in
            catalog.iter_mut().filter(|(key, _)| versions > 0 && table_of_key(key).is_some_and(|id| id != MAP))
        {
            if let Some(table) = ObjectDescriptor::decode(row).map_err(failed)?.with_version_bump(versions) {
                *row = table.encode(ObjectDescriptor::feature_level_of(row)).into();
            }
        }
        Ok(())
    }

    fn markers_of(&self, key: &[u8]) -> Vec<Bytes> {
        table_of_key(key).into_iter().flat_map(|id| [marker_key(id), locker_marker_key(id)]).collect()
    }

    async fn pause_writers(&self) -> Box<dyn Send> {
        let coordinator = &self.inner.coordinator;
        if self.inner.feature_level() < Feature::TableLocks.level() {
            return Box::new(());
        }
        let mut holder =
            TableHolder::new(self.inner.clone(), coordinator.begin(Options::default()).id(), BACKGROUND_AGE);
        let losses = coordinator.set_replacements().len();
        let loss = async {
            while coordinator.set_replacements().len() == losses {
                tokio::time::sleep(LOSS_POLL_INTERVAL).await;
            }
        };
        let policy = WaitPolicy { timeout: None, yields: true, waits_out_stalls: false };
        // Without the DDL lock, the writers fail validation.
        tokio::select! {
            _ = holder.acquire_ddl_locks([(ALL_TABLES, DdlLock::All)].into(), policy) => {}
            () = loss => {}
        }
        Box::new(holder)
    }

    async fn announce(&self, version: u64) {
        if self.inner.feature_level() >= Feature::TableLocks.level() {
            self.inner.announce_catalog(version).await;
        }
    }

    fn can_backfill(&self) -> bool {
        self.inner.feature_level() >= Feature::Ingestion.level()
    }

    fn extents(&self, catalog: &CatalogRows) -> Result<Vec<Extent>, TxnError> {
        let catalog_snapshot =
            CatalogSnapshot::new(version_of(catalog)?, catalog.clone(), &self.inner.first_map).map_err(failed)?;
        let ids = catalog_snapshot.extents().0.keys().copied().chain([TRANSACTIONS, STANDBY]);
        Ok(ids.filter_map(|id| extent_of(&catalog_snapshot, id)).collect())
    }

    fn cached_extent(&self, key: &[u8]) -> Option<Extent> {
        extent_of(&self.inner.catalog_snapshot(), storage_id(key)?)
    }

    async fn repair(&self, lost: &BTreeSet<Slot>) -> Result<Vec<String>, TxnError> {
        self.inner.refresh_from_any_set().await.map_err(failed)?;
        let mut session = internal_session(&self.inner, Access::Repair).map_err(failed)?;
        let notes = session.repair_after_loss(&|slot| lost.contains(&slot)).await.map_err(failed)?;
        notes.iter().for_each(
            |note| tracing::warn!(database = self.inner.name, note = ?note, "recovery after the loss of a replica set"),
        );
        Ok(notes)
    }

    fn worker_for(&self, set: SetId) -> Option<u32> {
        self.inner.router.leader_instance(set).filter(|_| self.inner.feature_level() >= Feature::SharedBulkWork.level())
    }

    async fn request_step(&self, instance: u32, step: &MoveStep) -> Option<StepResult> {
        let request = postcard::to_vec(step).ok()?;
        postcard::from_bytes(&self.inner.request_bulk_step(instance, MOVE_TAG, &request).await?).ok()
    }
}

impl Database {
    /// Serves a request of [`Schema::request_step`]. After a failure the mover takes the step itself, and reports it.
    pub(super) async fn serve_move_step(&self, request: &[u8]) -> Option<Bytes> {
        let step = postcard::from_bytes(request).ok()?;
        let result = Mover::serve(&self.inner.coordinator, self, step).await.ok()??;
        postcard::to_vec(&result).ok().map(Bytes::from)
    }

    /// See [`Mover::run_to_goal`]. The error is for operators.
    pub fn reach_distribution_goal<'a>(
        &'a self,
        goal: &'a Goal,
        overseer: &'a dyn MoveObserver,
    ) -> BoxFuture<'a, Result<Option<Vec<String>>, String>> {
        Box::pin(async move {
            let mover = Mover {
                coordinator: &self.inner.coordinator,
                schema: self,
                observer: overseer,
                faults: InjectedFaults::default(),
            };
            mover.run_to_goal(goal).await.map_err(|error| self.inner.error(error).message.clone())
        })
    }

    /// Lets `sets`, which must be all sets, forget the commits that each of them has known for `retention`.
    pub fn release_outcomes<'a>(
        &'a self,
        sets: &'a [SetId],
        retention: Duration,
    ) -> BoxFuture<'a, Result<(), TxnError>> {
        Box::pin(async move { self.inner.coordinator.release_outcomes(sets, retention).await })
    }

    /// Finds child rows without parents, and optionally deletes them.
    pub fn orphans(&self, delete: bool) -> BoxFuture<'_, Result<Vec<OrphanReport>, Error>> {
        Box::pin(async move { internal_session(&self.inner, Access::Open)?.orphans(delete).await })
    }

    /// The owner of each slot, according to the map stored in `set`.
    pub fn slot_owners_in(&self, set: SetId) -> BoxFuture<'_, Result<Vec<SetId>, Error>> {
        Box::pin(
            async move { Ok(self.inner.refresh_catalog(set).await?.map.slots().map(|(_, owner)| owner).collect()) },
        )
    }

    /// The tables, sequences and replication slots that depend on the sets which `scope` does not keep. Reads no table.
    pub fn contents_at_risk<'a>(&'a self, scope: &'a LossScope) -> BoxFuture<'a, Result<SetContents, Error>> {
        Box::pin(async move {
            let catalog_snapshot = self.inner.refresh_catalog(scope.source).await?;
            let is_lost = |slot| !scope.kept.contains(&catalog_snapshot.map.owner(slot));
            let loses_slots = catalog_snapshot.map.slots().any(|(slot, _)| is_lost(slot));
            let mut contents = SetContents::default();
            for table in catalog_snapshot.catalog.tables() {
                let target = table.shadow_table.as_ref().map(|shadow| shadow.table(table));
                let is_blocked = target.is_some_and(|target| target.home.map_or(loses_slots, is_lost));
                contents.moving_tables.extend(is_blocked.then(|| table.display_name()));
            }
            contents.moving_tables.sort_unstable();
            for table in tables_in_slots(&catalog_snapshot) {
                match table.home {
                    Some(slot) if is_lost(slot) => contents.whole_tables.push(table.display_name()),
                    None if loses_slots => contents.hashed_tables.push(table.display_name()),
                    _ => {}
                }
            }
            let sequences =
                Vec::from_iter(catalog_snapshot.catalog.sequences().filter(|it| has_counter_in(it, &is_lost)));
            let counters = Vec::from_iter(sequences.iter().map(|sequence| sequence.counter));
            let bounds = self.inner.read_bounds(&scope.bounds_in, &counters).await?;
            let unbounded = sequences.iter().zip(bounds);
            let unbounded = unbounded.filter(|(it, bound)| bound.is_none_or(|at| !is_usable_bound(at, it.params)));
            contents.unbounded_sequences = unbounded.map(|(sequence, _)| sequence.qualified_name()).collect();
            contents.unbounded_sequences.sort_unstable();
            let mut rows = BTreeMap::new();
            let read = self.scan_despite_doubt(scope.source, slot_rows(), None, |page| rows.extend(page));
            read.await.map_err(|error| self.inner.error(error))?;
            contents.replication_slots = valid_slot_names(rows)?;
            Ok(contents)
        })
    }

    /// How many rows one set owns of each table that stores rows and is not duplicated.
    pub fn count_table_rows(&self, set: SetId) -> BoxFuture<'_, Result<Vec<pb::TableRows>, Error>> {
        Box::pin(async move {
            let (catalog_snapshot, until) =
                (self.inner.refresh_catalog(set).await?, Instant::now() + ROW_COUNT_TIMEOUT);
            let (tables, mut counted) = (tables_in_slots(&catalog_snapshot), Vec::new());
            for (done, table) in tables.iter().enumerate() {
                let share = until.saturating_duration_since(Instant::now())
                    / u32::try_from(tables.len() - done).unwrap_or(u32::MAX);
                let (rows, at_least) = self
                    .count(&catalog_snapshot.map, set, table, Instant::now() + share)
                    .await
                    .map_err(|error| self.inner.error(error))?;
                counted.push(pb::TableRows {
                    table: table.display_name(),
                    rows,
                    at_least,
                    referenced_by: catalog_snapshot.catalog.referrers(table),
                    home_slot: table.home.map(u32::from),
                });
            }
            Ok(counted)
        })
    }

    /// Counts a table's rows until the deadline. Also returns whether the count is incomplete.
    async fn count(&self, map: &Map, set: SetId, table: &Table, until: Instant) -> Result<(u64, bool), TxnError> {
        let ((start, end), mut rows) = (range_of(table.storage_id), 0);
        let is_stray = |key: &Bytes| {
            map.has_moved_rows(set)
                && matches!(Placement::of_key(table, key), Ok(Placement::Slot(slot)) if map.owner(slot) != set)
        };
        let count = |page: Vec<(Bytes, Bytes)>| rows += page.iter().filter(|(key, _)| !is_stray(key)).count() as u64;
        let is_complete = self.scan_despite_doubt(set, start..end, Some(until), count).await?;
        Ok((rows, !is_complete))
    }

    /// Passes one set's rows in `keys` to `take`, until the deadline. Returns whether it has reached the end.
    async fn scan_despite_doubt(
        &self,
        set: SetId,
        Range { start, end }: Range<Bytes>,
        until: Option<Instant>,
        mut take: impl FnMut(Vec<(Bytes, Bytes)>) + Send,
    ) -> Result<bool, TxnError> {
        let mut range = ScanRange {
            start,
            end,
            reverse: false,
            rows_max: 4096,
            bytes_max: 1 << 20,
            pushdown: None,
            predicate: None,
        };
        let mut in_doubt = Omissions::default();
        loop {
            let batch = [SetReads { set, keys: Vec::new(), ranges: vec![range.clone()] }];
            let mut reader = self.inner.coordinator.begin(Options::default());
            let page = match reader.read_batch_omitting(None, &batch, &mut in_doubt).await? {
                PartialRead::Done(results) => results.into_iter().flat_map(|it| it.pages).next().unwrap_or_default(),
                // The rows are mostly needed when a set is down, whose transactions may stay in doubt.
                PartialRead::BlockedBy(transaction) => {
                    in_doubt.omit(transaction);
                    continue;
                }
            };
            take(page.rows);
            match page.resume {
                Some(resume) if until.is_none_or(|until| Instant::now() < until) => range.start = resume,
                more => return Ok(more.is_none()),
            }
        }
    }
}
