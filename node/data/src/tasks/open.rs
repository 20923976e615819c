//! Opens a database at this gateway and starts its background tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_levels::FeatureLevel;
use quorate_management::planning::desired_state::DatabaseDirectory;
use quorate_platform::{OnPanic, TaskStatus};
use quorate_txn::clock::Clock;
use quorate_txn::coordinator::Config;
use quorate_txn::protocol::GatewayId;
use tokio_util::task::AbortOnDropHandle;

use super::{change_feed, disk_quota, dropped_rows, indexes, placement_advisor, sequence_bounds, statistics};
use crate::database::epochs;
use crate::database::state::{DatabaseState, SharedState};
use crate::replica_set::router::Router;
use crate::sql::database::Database;

impl Database {
    /// Opens a database that this process uses for the first time. `gateway` is unique to the process.
    pub fn new(
        directory: &DatabaseDirectory,
        gateway: GatewayId,
        level: FeatureLevel,
        router: Arc<Router>,
        shared: SharedState,
        clock: Arc<Clock>,
        (config, epoch_interval): (Config, Duration),
    ) -> Self {
        let inner = Arc::new(DatabaseState::new(directory, gateway, level, router, shared, clock, config));
        let creating_epochs = epochs::create_epochs_periodically(inner.clone(), epoch_interval);
        let tasks = [
            indexes::spawn(&inner),
            super::bulk_worker::spawn(&inner),
            inner.tasks.spawn(epochs::TASK, OnPanic::EndTask, creating_epochs),
            dropped_rows::spawn(&inner, !epoch_interval.is_zero()),
            inner.tasks.spawn(statistics::TASK, OnPanic::EndTask, statistics::run_sampler(inner.clone())),
            placement_advisor::spawn(&inner),
            change_feed::spawn(&inner),
            disk_quota::spawn(&inner),
            inner.tasks.spawn(
                sequence_bounds::WRITER_TASK,
                OnPanic::EndTask,
                sequence_bounds::run_writer(inner.clone()),
            ),
            sequence_bounds::spawn_review(&inner),
        ];
        Self::with_tasks(inner, tasks.map(AbortOnDropHandle::new).into())
    }

    /// When each background task last succeeded and failed.
    pub fn task_statuses(&self) -> BTreeMap<&'static str, TaskStatus> {
        self.inner.tasks.statuses()
    }
}
