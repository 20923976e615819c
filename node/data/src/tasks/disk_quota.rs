//! The background task that compares a database's size with its `quorate.disk_quota`.
//!
//! Each gateway measures for itself, and only while it writes or refuses to. So an idle database within its quota
//! costs no request. A failed measurement leaves the last size in force.

use std::sync::Arc;
use std::time::Duration;

use quorate_platform::OnPanic;
use quorate_sql::error::Error;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::statistics;
use crate::database::state::{Access, DatabaseState};
use crate::sql::database::internal_session;
use crate::store::disk_quota::Excess;

const INTERVAL: Duration = Duration::from_secs(3);
/// How often a gateway that knows of no quota looks for one, because it may have missed the announcement.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// The pause after a measurement, as a multiple of its duration, and its upper limit.
const PAUSE_FACTOR: u32 = 30;
const PAUSE_MAX: Duration = Duration::from_secs(300);

#[derive(Default)]
struct Measurement {
    size: u64,
    /// This gateway has written since the size was measured.
    is_stale: bool,
    paused_until: Option<Instant>,
    next_refresh: Option<Instant>,
}

/// Starts the task.
pub(super) fn spawn(database: &Arc<DatabaseState>) -> JoinHandle<()> {
    let (state, tick) = ((database.clone(), Measurement::default()), |_: &_| quorate_raft::aligned_tick(INTERVAL));
    database
        .tasks
        .every("disk_quota", OnPanic::EndTask, state, tick, |(database, last)| Box::pin(review(database, last)))
}

fn cached_quota(database: &DatabaseState) -> Option<u64> {
    let quota = quorate_sql::settings::quota("quorate.disk_quota", &database.session_registry.defaults().all);
    quota.map(|bytes| bytes as u64)
}

async fn review(database: &Arc<DatabaseState>, last: &mut Measurement) -> Result<(), Error> {
    let state = &database.router.disk_quota;
    last.is_stale |= state.take_writes();
    if !(last.is_stale || state.is_exceeded()) || !database.is_loaded_at_level_2() {
        return Ok(());
    }
    let have_defaults_changed = database.session_registry.defaults().read_at.is_none();
    let is_due = *last.next_refresh.get_or_insert(Instant::now() + REFRESH_INTERVAL) <= Instant::now();
    if is_due || have_defaults_changed || cached_quota(database).is_some() {
        internal_session(database, Access::Open)?.refresh_defaults().await;
        last.next_refresh = None;
    }
    let (quota, began, mut result) = (cached_quota(database), Instant::now(), Ok(()));
    if quota.is_none() {
        *last = Measurement { next_refresh: last.next_refresh, ..Measurement::default() };
    } else if last.paused_until <= Some(began) {
        result = statistics::database_bytes(database).await.map(|size| (last.size, last.is_stale) = (size, false));
        // A failed measurement has mostly waited for a replica set.
        let pause = if result.is_ok() { (began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX) } else { INTERVAL };
        last.paused_until = Some(Instant::now() + pause);
    }
    let size = last.size;
    if state.set_excess(quota.filter(|quota| size > *quota).map(|quota| Excess { size, quota })) {
        match state.is_exceeded() {
            true => tracing::warn!(database = database.name, size, quota, "the database exceeds its disk quota"),
            false => tracing::info!(database = database.name, "the database is within its disk quota again"),
        }
    }
    result
}
