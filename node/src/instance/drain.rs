//! Stopping without being felt: leaderships go to others, sessions finish their transactions, new clients are sent elsewhere.
//!
//! The instance works as ever meanwhile, and needs no management for it. Nothing rests on draining: whatever cuts it short is an ordinary stop, or a crash.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use quorate_gateway::Gateway;
use quorate_raft::Group;
use tokio_util::sync::CancellationToken;

use super::{Services, presence};

/// Between two looks at what is left.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The two ways to end an instance. Clones share them.
#[derive(Clone, Default)]
pub struct Stop {
    /// After draining.
    pub drained: CancellationToken,
    /// At once, also while it drains.
    pub now: CancellationToken,
    /// The data directory, once the instance holds it and if it has a supervisor.
    supervised: Arc<OnceLock<PathBuf>>,
    /// Who wants it to stay stopped.
    by: Arc<OnceLock<&'static str>>,
}

impl Stop {
    /// Before the instance is ended: tells its supervisor not to start it again.
    pub fn mark_deliberate(&self, by: &'static str) {
        self.by.get_or_init(|| by);
        self.record();
    }

    /// From now on a supervisor knows this process, and hears of a stop.
    pub(super) fn register_with_supervisor(&self, data: PathBuf) -> anyhow::Result<()> {
        presence::announce(self.supervised.get_or_init(|| data))?;
        self.record();
        Ok(())
    }

    fn record(&self) {
        if let Some((data, by)) = self.supervised.get().zip(self.by.get())
            && let Err(error) = presence::record_stop(data, by)
        {
            tracing::warn!(error = format!("{error:#}"), "cannot tell the supervisor that this stop is intentional");
        }
    }
}

/// Returns when no session is left and nothing is led that another could lead, or after `limit`.
pub(super) async fn drain(running: &Services, gateway: &Gateway, limit: Duration) {
    tracing::info!(sessions = gateway.connection_count(), "draining");
    running.raft.begin_drain();
    let hand_over = async |group: Group| {
        // A large transaction would have to begin anew under another leader.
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
