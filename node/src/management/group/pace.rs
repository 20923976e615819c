//! When a member of the management group looks at its state: often for a while after something has happened, seldom otherwise, so that an idle
//! instance sleeps. What shows only with time, such as the silence of an instance, is found by the seldom looks.

use std::collections::HashMap;
use std::time::Duration;

use quorate_raft::peers::Peers;
use quorate_raft::{Group, InstanceId, beat};
use tokio::sync::watch;
use tokio::time::Instant;

use super::LOOK;

/// Between two looks while nothing happens.
const CALM_LOOK: Duration = quorate_raft::CALM;

/// For so long after an event what follows from it is looked for.
const ALERT: Duration = Duration::from_secs(2);

pub(super) struct Pace {
    applied: watch::Receiver<u64>,
    connections: watch::Receiver<HashMap<InstanceId, usize>>,
    last_event: Instant,
}

impl Pace {
    pub(super) fn new(group: &Group, peers: &Peers) -> Self {
        Self { applied: group.watch_applied(), connections: peers.incoming(), last_event: Instant::now() }
    }

    /// Completes within [`LOOK`] after a command was applied or a peer has come or gone.
    pub(super) async fn next_look(&mut self) {
        let period = if self.last_event.elapsed() < ALERT { LOOK } else { CALM_LOOK };
        tokio::select! {
            biased;
            Ok(()) = self.applied.changed() => {}
            Ok(()) = self.connections.changed() => {}
            () = beat(period) => return,
        }
        self.last_event = Instant::now();
        beat(LOOK).await;
    }
}
