//! Opens a database at this gateway and starts its background tasks.

use std::sync::Arc;
use std::time::Duration;

use quorate_levels::FeatureLevel;
use quorate_management::planning::desired_state::DatabaseDirectory;
use quorate_txn::clock::Clock;
use quorate_txn::coordinator::Config;
use quorate_txn::protocol::GatewayId;
use tokio_util::task::AbortOnDropHandle;

use super::{dropped_rows, indexes, sequence_bounds, statistics};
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
        let building = tokio::spawn(indexes::resume_stalled_builds(inner.clone()));
        let making = tokio::spawn(epochs::create_epochs_periodically(inner.clone(), epoch_interval));
        let discarding = tokio::spawn(dropped_rows::run_cleanup(inner.clone(), !epoch_interval.is_zero()));
        let sampling = tokio::spawn(statistics::run_sampler(inner.clone()));
        let placing = tokio::spawn(super::placement_advisor::run_automatic_placement(inner.clone()));
        let maintaining = tokio::spawn(super::change_feed::run_maintenance(inner.clone()));
        let bounding = tokio::spawn(sequence_bounds::run_writer(inner.clone()));
        let reviewing = tokio::spawn(sequence_bounds::run_review(inner.clone()));
        let tasks = [building, making, discarding, sampling, placing, maintaining, bounding, reviewing];
        Self::with_tasks(inner, tasks.map(AbortOnDropHandle::new).into())
    }
}
