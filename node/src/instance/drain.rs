//! Graceful shutdown: transfers leaderships, lets sessions finish their transactions, and refuses new clients.
//!
//! The instance works normally meanwhile, and does not need management. Correctness does not depend on draining: an
//! interrupted drain is an ordinary stop or crash.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use quorate_gateway::Gateway;
use quorate_raft::Group;
use tokio_util::sync::CancellationToken;

use super::presence;
use super::services::Services;

/// The polling interval for remaining sessions and leaderships.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The two ways to stop an instance. Clones share them.
#[derive(Clone, Default)]
pub struct Stop {
    /// Cancelled to stop after draining.
    pub drained: CancellationToken,
    /// Cancelled to stop at once, even during a drain.
    pub now: CancellationToken,
    /// The data directory, once the instance holds it and if it has a supervisor.
    supervised: Arc<OnceLock<PathBuf>>,
    /// The cause of a deliberate stop.
    by: Arc<OnceLock<&'static str>>,
}

impl Stop {
    /// Records that the supervisor must not restart the instance. Must be called before it stops.
    pub fn mark_deliberate(&self, by: &'static str) {
        self.by.get_or_init(|| by);
        self.record();
    }

    /// Registers this process with its supervisor, so that deliberate stops are recorded from now on.
    pub(super) fn register_with_supervisor(&self, data: PathBuf) -> anyhow::Result<()> {
        presence::announce(self.supervised.get_or_init(|| data))?;
        self.record();
        Ok(())
    }

    /// False if the supervisor stops the instance because it has failed.
    pub(super) fn is_planned(&self) -> bool {
        self.by.get().is_some() || self.supervised.get().is_some_and(|data| presence::is_stop_planned(data))
    }

    fn record(&self) {
        if let Some((data, by)) = self.supervised.get().zip(self.by.get())
            && let Err(error) = presence::record_stop(data, by)
        {
            tracing::warn!(error = format!("{error:#}"), "cannot tell the supervisor that this stop is intentional");
        }
    }
}

/// Returns when no session and no transferable leadership is left, or after `limit`.
pub(super) async fn drain(running: &Services, gateway: &Gateway, limit: Duration) {
    tracing::info!(sessions = gateway.connection_count(), "draining");
    running.raft.begin_drain();
    let hand_over = async |group: Group| {
        // A large transaction would have to restart under another leader.
        let element = running.elements.serving(group.id().database, group.id().set);
        element.is_none_or(|element| element.replica().status().staged == 0) && group.step_down().await
    };
    let drained = async {
        loop {
            let empty = gateway.drain();
            let handed = join_all(running.raft.led_groups().into_iter().map(hand_over)).await;
            if empty && !handed.contains(&false) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(limit, drained).await.is_err() {
        tracing::warn!(
            sessions = gateway.connection_count(),
            "drain_timeout has expired: rolling back open transactions"
        );
        join_all(running.raft.led_groups().iter().map(Group::step_down)).await;
    }
}
