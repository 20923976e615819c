//! The state that hosts and groups keep for the policies in `liveness`. This module only stores that state, and
//! `liveness` makes the decisions.
//!
//! None of it is durable, and losing it never affects safety.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::tick::{IDLE_TICK, aligned_tick};
use crate::types::ElementId;

/// How long an election or a stall (a timer tick that is over an election timeout late) is remembered.
pub(crate) const HISTORY_WINDOW: Duration = Duration::from_secs(30);
/// Elections this close together count as one *episode*. They have one cause, such as a failed host that led several
/// groups.
pub(crate) const EPISODE: Duration = Duration::from_secs(2);
/// Up to this many episodes within [`HISTORY_WINDOW`] do not delay elections.
pub(crate) const EPISODES_TOLERATED: usize = 2;
/// The instance counts as starved of CPU time after this many stalls within [`HISTORY_WINDOW`].
const STARVATION_STALLS: usize = 3;

/// The recent elections and stalls of one instance, shared by all its groups. From this history, `liveness::backoff`
/// derives how long to delay elections.
pub(crate) struct ElectionBackoff {
    /// The election timeout (`election_max`).
    pub(crate) timeout: Duration,
    state: Mutex<BackoffHistory>,
}

pub(crate) struct BackoffHistory {
    /// When [`ElectionBackoff::watch`] last ran.
    last_tick: Instant,
    /// When recent stalls ended, oldest first.
    pub(crate) stalls: VecDeque<Instant>,
    /// When recent episodes began, oldest first.
    pub(crate) episodes: VecDeque<Instant>,
}

impl ElectionBackoff {
    pub(crate) fn new(timeout: Duration) -> ElectionBackoff {
        let state = BackoffHistory { last_tick: Instant::now(), stalls: VecDeque::new(), episodes: VecDeque::new() };
        ElectionBackoff { timeout, state: Mutex::new(state) }
    }

    /// Returns the up-to-date history. A *stall* is a tick that is over an election timeout late. Stalls are detected
    /// on every read, because an election timer may fire before the overdue tick does.
    pub(crate) fn current(&self) -> parking_lot::MutexGuard<'_, BackoffHistory> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        if now - state.last_tick > IDLE_TICK + self.timeout {
            state.stalls.push_back(now);
            state.last_tick = now;
        }
        state.stalls.retain(|at| now - *at < HISTORY_WINDOW);
        state.episodes.retain(|at| now - *at < HISTORY_WINDOW);
        state
    }

    /// Detects stalls of the runtime that it runs on. Never returns.
    pub(crate) async fn watch(self: Arc<Self>) {
        loop {
            aligned_tick(IDLE_TICK).await;
            self.current().last_tick = Instant::now();
        }
    }

    /// Records that a leader was replaced after an election timeout.
    pub(crate) fn note_election(&self) {
        let mut state = self.current();
        if state.episodes.back().is_some_and(|at| at.elapsed() < EPISODE) {
            return;
        }
        state.episodes.push_back(Instant::now());
        if state.episodes.len() == EPISODES_TOLERATED + 1 {
            drop(state);
            tracing::warn!("leaders keep changing, so elections now wait longer: check the CPU load and the network");
        }
    }

    pub(crate) fn has_leader_churn(&self) -> bool {
        self.current().episodes.len() > EPISODES_TOLERATED
    }

    /// Whether this instance keeps stalling for longer than the election timeout.
    pub(crate) fn is_starved(&self) -> bool {
        self.current().stalls.len() >= STARVATION_STALLS
    }
}

/// The conditions that determine whether this instance should receive leaderships.
#[derive(Default)]
pub(crate) struct ReadinessFlags {
    /// Set by `RaftHost::begin_drain`.
    pub(crate) is_draining: AtomicBool,
    /// Set by `RaftHost::set_unhealthy`, for example because the disk is nearly full.
    pub(crate) is_unhealthy: AtomicBool,
    /// Whether `liveness::host_health` has found a problem, and is transferring this instance's leaderships.
    pub(crate) is_impaired: AtomicBool,
    /// Whether that problem is only slow round trips to most peers.
    pub(crate) is_only_slow: AtomicBool,
}

/// A leader and its term.
pub(crate) type LeaderAndTerm = (ElementId, u64);

/// The highest log index that a follower has acknowledged, and to which leader (see `liveness::slow_disk`).
#[derive(Default)]
pub(crate) struct LastAcknowledgement(pub(crate) Mutex<Option<(LeaderAndTerm, u64)>>);

/// Whether an element is awake or *quiescent*. The leader and followers of an idle group are quiescent: they rely on
/// one *shared heartbeat* for each pair of instances instead of their own (see `liveness::quiescence`).
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum QuiescenceMode {
    Awake,
    Leading {
        term: u64,
        applied: u64,
    },
    Following {
        /// An election is due when the leader has been silent for this long.
        timeout: Duration,
    },
}

#[derive(Clone, Copy)]
pub(crate) struct QuiescenceState {
    pub(crate) mode: QuiescenceMode,
    /// When shared heartbeats last confirmed a quorum. Set when the leader wakes.
    quorum_confirmed_at: Option<Instant>,
}

/// The quiescence state of one element. Watchers are notified only when the mode changes.
pub(crate) struct Quiescence {
    pub(crate) is_allowed: AtomicBool,
    /// The last term in which this element began a leadership transfer. It must not become quiescent in that term: if
    /// the transfer fails, the followers start an election only because this element's heartbeats have stopped.
    pub(crate) transfer_term: AtomicU64,
    pub(crate) state: watch::Sender<QuiescenceState>,
}

impl Default for Quiescence {
    fn default() -> Self {
        Self {
            is_allowed: AtomicBool::new(false),
            transfer_term: AtomicU64::new(0),
            state: watch::Sender::new(QuiescenceState { mode: QuiescenceMode::Awake, quorum_confirmed_at: None }),
        }
    }
}

impl Quiescence {
    pub(crate) fn mode(&self) -> QuiescenceMode {
        self.state.borrow().mode
    }

    /// The time since shared heartbeats last confirmed a quorum. `None` if they never did.
    pub(crate) fn time_since_quorum(&self) -> Option<Duration> {
        match *self.state.borrow() {
            QuiescenceState { mode: QuiescenceMode::Leading { .. }, .. } => Some(Duration::ZERO),
            QuiescenceState { quorum_confirmed_at, .. } => quorum_confirmed_at.map(|at| at.elapsed()),
        }
    }

    /// Makes a quiescent leader resume its own heartbeats at once. `confirmed` is the last time at which it had a
    /// quorum.
    pub(crate) fn wake_leader(&self, confirmed: Instant) {
        self.state.send_if_modified(|state| {
            let is_quiescent = matches!(state.mode, QuiescenceMode::Leading { .. });
            if is_quiescent {
                *state = QuiescenceState { mode: QuiescenceMode::Awake, quorum_confirmed_at: Some(confirmed) };
            }
            is_quiescent
        });
    }

    /// Completes when the element is not quiescent.
    pub(crate) async fn awake(&self) {
        // The sender is `self`, so the wait cannot fail.
        drop(self.state.subscribe().wait_for(|state| state.mode == QuiescenceMode::Awake).await);
    }
}
