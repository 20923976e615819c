//! An instance's part in the automatic rebuild of dead instances: the active manager's task, and the announcement that
//! tells a deliberate stop from a failure.

use std::sync::Arc;
use std::time::Duration;

use quorate_levels::Feature;
use quorate_management::service::Rebuilder;
use quorate_platform::{OnPanic, Tasks};

use super::port::OperatorPort;
use super::roles::{Request, Response, SessionChanges};
use super::services::Services;

/// How long a drain waits for management, without which it must work too.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts the task that begins rebuilds while this instance is the active manager.
pub(super) fn start(tasks: &Tasks, port: Arc<OperatorPort>) {
    let tick = |_: &_| quorate_raft::aligned_tick(quorate_raft::IDLE_TICK);
    tasks.every("rebuild", OnPanic::EndTask, (port, Rebuilder::default()), tick, |(port, rebuilder)| {
        Box::pin(async {
            let active = port.running.borrow().as_ref().and_then(|running| running.management.active_member());
            let Some(active) = active else {
                *rebuilder = Rebuilder::default();
                return Ok(());
            };
            rebuilder.round(&**port, &active.last_known()).await
        })
    });
}

/// Tells management that this instance is about to drain, so that its elements wait for it.
pub(super) async fn announce_stop(running: &Services) {
    let level = running.management.desired_state().map_or(0, |desired_state| desired_state.level);
    if level < Feature::AutomaticRebuild.level() {
        return;
    }
    let changes = SessionChanges {
        management: Arc::downgrade(&running.management),
        roles: std::sync::Weak::new(),
        peers: running.peers.clone(),
        runtime: tokio::runtime::Handle::current(),
    };
    let own = running.peers.identity();
    let request = Request::Stopping { instance: own.instance, incarnation: own.incarnation.into() };
    if !matches!(tokio::time::timeout(ANNOUNCE_TIMEOUT, changes.send_to_active(request)).await, Ok(Response::Done(_))) {
        tracing::info!("management has not recorded this stop, so it may rebuild the elements of this instance");
    }
}
