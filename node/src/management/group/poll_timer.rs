//! When a member of the management group looks at its state: often for a while after something has happened, seldom otherwise, so that an idle
//! instance sleeps. What shows only with time, such as the silence of an instance, is found by the seldom looks.

use std::collections::HashMap;
use std::time::Duration;

use quorate_raft::peers::Peers;
use quorate_raft::{Group, InstanceId, aligned_tick};
use tokio::sync::watch;
use tokio::time::Instant;

use super::POLL_INTERVAL;

/// Between two looks while nothing happens.
const IDLE_POLL_INTERVAL: Duration = quorate_raft::IDLE_TICK;

/// For so long after an event what follows from it is looked for.
const FAST_POLL_PERIOD: Duration = Duration::from_secs(2);

pub(super) struct PollTimer {
    applied: watch::Receiver<u64>,
    connections: watch::Receiver<HashMap<InstanceId, usize>>,
    last_event: Instant,
}

impl PollTimer {
    pub(super) fn new(group: &Group, peers: &Peers) -> Self {
        Self { applied: group.watch_applied(), connections: peers.incoming(), last_event: Instant::now() }
    }

    /// Completes within [`POLL_INTERVAL`] after a command was applied or a peer has come or gone.
    pub(super) async fn tick(&mut self) {
        let period = if self.last_event.elapsed() < FAST_POLL_PERIOD { POLL_INTERVAL } else { IDLE_POLL_INTERVAL };
        tokio::select! {
            biased;
            Ok(()) = self.applied.changed() => {}
            Ok(()) = self.connections.changed() => {}
            () = aligned_tick(period) => return,
        }
        self.last_event = Instant::now();
        aligned_tick(POLL_INTERVAL).await;
    }
}
