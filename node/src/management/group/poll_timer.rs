//! The polling schedule of a management member: fast for a while after an event, and otherwise slow, so that an idle
//! instance sleeps. The slow polls detect timeouts, such as a silent instance.

use std::collections::HashMap;
use std::time::Duration;

use quorate_raft::peers::Peers;
use quorate_raft::{Group, InstanceId, aligned_tick};
use tokio::sync::watch;
use tokio::time::Instant;

use super::POLL_INTERVAL;

/// The polling interval while nothing happens.
const IDLE_POLL_INTERVAL: Duration = quorate_raft::IDLE_TICK;

/// How long polling stays fast after an event.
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

    /// Waits for the next poll, which is within [`POLL_INTERVAL`] after a command is applied or a peer connects or
    /// disconnects.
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
