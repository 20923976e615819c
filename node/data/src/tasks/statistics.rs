//! The background task that keeps a gateway's table statistics fresh, one table at a time.
//!
//! The task takes no locks and writes nothing, and it sleeps while no table is in use. All databases of the process
//! share one time budget.

mod source;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_sql::catalog::Table;
use quorate_sql::error::Error;
use quorate_sql::sampling::{self, Budget, SampleKind, Schedule};
use quorate_sql::table_statistics::{Origin, Stored};
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::SetId;

use crate::database::state::DatabaseState;
use source::ReplicaSource;

pub(super) const TASK: &str = "statistics";
const TICK: Duration = Duration::from_millis(500);
/// How long the replica sets may take to report their last writes.
const LAST_WRITES_TIMEOUT: Duration = Duration::from_millis(500);
/// A failed sample has mostly waited for a replica set, so it is charged no more than this.
const FAILURE_CHARGE_MAX: Duration = Duration::from_millis(100);

static BUDGET: LazyLock<Mutex<Budget>> = LazyLock::new(Mutex::default);
static SAMPLES: AtomicU64 = AtomicU64::new(0);
static SAMPLING_MICROS: AtomicU64 = AtomicU64::new(0);

/// The number of background samples that this process has completed, and the time spent on all attempts.
pub fn totals() -> (u64, Duration) {
    (SAMPLES.load(Ordering::Relaxed), Duration::from_micros(SAMPLING_MICROS.load(Ordering::Relaxed)))
}

/// Samples tables as they become due. Never returns.
pub(crate) async fn run_sampler(database: Arc<DatabaseState>) {
    let (cache, mut schedule) = (&database.session_registry.table_statistics, Schedule::default());
    cache.set_automatic();
    loop {
        if schedule.is_idle(Instant::now()) {
            cache.requested().await;
        }
        quorate_raft::aligned_tick(TICK).await;
        for (storage_id, purpose) in cache.take_requests() {
            schedule.request(storage_id, purpose, Instant::now());
        }
        let mut due = schedule.due(Instant::now());
        due.retain(|(_, kind)| BUDGET.lock().allows(*kind, Instant::now()));
        if !due.is_empty() {
            sample_due(&database, &mut schedule, &due).await;
        }
    }
}

async fn sample_due(database: &DatabaseState, schedule: &mut Schedule, due: &[(u32, SampleKind)]) {
    let last_writes = last_writes(database).await;
    let write_mark =
        last_writes.as_ref().map(|writes| writes.values().fold(0, |mark: u64, written| mark.wrapping_add(written.0)));
    let catalog = database.catalog_snapshot().catalog.clone();
    let tables: HashMap<u32, &Arc<Table>> = catalog.tables().map(|table| (table.storage_id, table)).collect();
    schedule.retain(|storage_id| tables.contains_key(&storage_id));
    database.session_registry.table_statistics.retain(|storage_id| tables.contains_key(&storage_id));
    let pass_began = Instant::now();
    for &(storage_id, kind) in due {
        let (Some(table), started) = (tables.get(&storage_id), Instant::now()) else { continue };
        // A long list of refreshes must not keep a newly requested table waiting.
        let yields = kind == SampleKind::Refresh && started - pass_began > TICK;
        // A rollback writes nothing.
        let known_mark = write_mark.filter(|_| !database.session_registry.table_statistics.is_provisional(storage_id));
        if schedule.skip_if_unchanged(storage_id, known_mark, started) || yields || !BUDGET.lock().allows(kind, started)
        {
            continue;
        }
        let mut source = ReplicaSource::new(database, table, last_writes.as_ref());
        let result = sampling::table_statistics(table, &mut source).await;
        database.tasks.record(TASK, result.is_ok());
        let time = started.elapsed();
        SAMPLING_MICROS.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
        let (rows, stored, charge) = match result {
            Ok(estimates) => {
                let rows = estimates.rows;
                let stored = database.session_registry.table_statistics.store(
                    storage_id,
                    estimates,
                    Origin::Automatic { started },
                );
                SAMPLES.fetch_add(1, Ordering::Relaxed);
                (rows, stored, time)
            }
            Err(error) => {
                tracing::debug!(database = database.name, table = table.name, %error, "cannot sample; will retry");
                (0.0, Stored::Discarded, time.min(FAILURE_CHARGE_MAX))
            }
        };
        BUDGET.lock().charge(kind, stored, charge, Instant::now());
        schedule.sampled(storage_id, stored, rows, write_mark, Instant::now());
    }
}

/// The size of all tables and indexes by the measure of `pg_database_size`, from new samples.
pub(super) async fn database_bytes(database: &DatabaseState) -> Result<u64, Error> {
    let (last_writes, catalog) = (last_writes(database).await, database.catalog_snapshot().catalog.clone());
    let mut bytes = 0_u64;
    for table in catalog.tables() {
        let mut source = ReplicaSource::new(database, table, last_writes.as_ref());
        let estimates = sampling::table_statistics(table, &mut source).await?;
        let parts = table.indexes.iter().map(|index| estimates.index_bytes(index)).chain([estimates.table_bytes()]);
        bytes = parts.map(i64::unsigned_abs).fold(bytes, u64::saturating_add);
    }
    Ok(bytes)
}

/// When each replica set was last written, through any gateway; `None` unless all of them report it soon.
async fn last_writes(database: &DatabaseState) -> Option<HashMap<SetId, Timestamp>> {
    if !database.is_loaded_at_level_2() {
        return None;
    }
    let sets: Vec<SetId> = database.catalog_snapshot().sets_from(0).collect();
    let statuses =
        tokio::time::timeout(LAST_WRITES_TIMEOUT, database.coordinator.epoch_statuses(&sets)).await.ok()?.ok()?;
    Some(sets.into_iter().zip(statuses.iter().map(|status| status.last_write)).collect())
}
