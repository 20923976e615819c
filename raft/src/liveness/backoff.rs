//! Delays elections that would not help, because the leader is only short of CPU time or the candidate could not lead.
//!
//! openraft's election timeout is fixed, so the delay works by holding back its pre-votes. There are three causes:
//!
//! - Leaders keep being replaced after election timeouts (leader churn).
//! - This instance has just stalled, and so may have missed the leader's heartbeats.
//! - This host loses large packets (it is *impaired*), so it could win an election but could not replicate.
//!
//! The delay is bounded. It never applies to a leadership transfer or a fast failover. Safety does not depend on it.

use std::time::Duration;

use tokio::time::Instant;

use crate::liveness_state::{BackoffHistory, EPISODES_TOLERATED, ElectionBackoff};

// These times are in election timeouts.

/// The delay added by each episode (a burst of elections with one cause) beyond [`EPISODES_TOLERATED`].
const DELAY_PER_EPISODE: u32 = 2;
/// How long elections are delayed after a stall. If the leader has also stalled, it has lost its quorum, and pauses for
/// two timeouts before it sends heartbeats again (see `quorum_loss`).
const DELAY_AFTER_STALL: u32 = 3;
/// The longest delay on a host that is not impaired.
const DELAY_MAX: u32 = 4;
/// The delay on an impaired host.
const DELAY_IMPAIRED: u32 = DELAY_MAX + 4;
/// Election attempts this close together share one delay. The gap is longer than one cycle of a leader without a
/// quorum, which stops its heartbeats for two timeouts and then sends them for two (see `quorum_loss`).
const SERIES_GAP: u32 = 6;

impl ElectionBackoff {
    /// Election attempts less than this far apart share one delay, even if the leader made contact between them. Zero
    /// after a stall of this instance, which is then the likelier cause of the missed heartbeats.
    pub(crate) fn series_gap(&self) -> Duration {
        if self.has_recently_stalled(&self.current()) { Duration::ZERO } else { self.timeout * SERIES_GAP }
    }

    fn has_recently_stalled(&self, state: &BackoffHistory) -> bool {
        state.stalls.back().is_some_and(|at| at.elapsed() < self.timeout * DELAY_AFTER_STALL)
    }

    /// Whether an election that has been due since `due` may begin. An impaired instance waits longest, so that the
    /// other instances get two attempts first.
    pub(crate) fn allows(&self, due: Instant, is_impaired: bool) -> bool {
        if is_impaired {
            return due.elapsed() >= self.timeout * DELAY_IMPAIRED;
        }
        let state = self.current();
        let steps = u32::try_from(state.episodes.len().saturating_sub(EPISODES_TOLERATED)).unwrap_or(DELAY_MAX);
        let has_stalled = self.has_recently_stalled(&state);
        due.elapsed() >= self.timeout * DELAY_MAX
            || (!has_stalled && due.elapsed() >= self.timeout * DELAY_PER_EPISODE * steps)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::time::{advance, sleep};

    use super::*;
    use crate::liveness_state::{EPISODE, HISTORY_WINDOW};

    const TIMEOUT: Duration = Duration::from_millis(600);

    /// Measures the current delay, in election timeouts.
    async fn delay(backoff: &ElectionBackoff) -> u32 {
        let (due, mut timeouts) = (Instant::now(), 0);
        while !backoff.allows(due, false) {
            sleep(TIMEOUT).await;
            timeouts += 1;
        }
        timeouts
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_elections_raise_the_delay_up_to_a_limit_and_are_forgotten() {
        let backoff = Arc::new(ElectionBackoff::new(TIMEOUT));
        tokio::spawn(backoff.clone().watch());
        let mut delays = Vec::new();
        for _ in 0..5 {
            (0..12).for_each(|_| backoff.note_election());
            delays.push(delay(&backoff).await);
            sleep(EPISODE).await;
        }
        assert_eq!((delays, backoff.has_leader_churn()), (vec![0, 0, 2, 4, 4], true));
        sleep(HISTORY_WINDOW).await;
        assert_eq!((delay(&backoff).await, backoff.has_leader_churn(), backoff.is_starved()), (0, false, false));
    }

    #[tokio::test(start_paused = true)]
    async fn own_stalls_delay_an_election_for_a_bounded_time() {
        let backoff = Arc::new(ElectionBackoff::new(TIMEOUT));
        tokio::spawn(backoff.clone().watch());
        advance(2 * TIMEOUT).await;
        assert_eq!((delay(&backoff).await, backoff.is_starved()), (DELAY_AFTER_STALL, false));
        let due = Instant::now();
        for is_allowed in [false, true] {
            advance(2 * TIMEOUT).await;
            assert_eq!(backoff.allows(due, false), is_allowed);
        }
        assert!(backoff.is_starved());
    }

    #[tokio::test(start_paused = true)]
    async fn an_impaired_instance_campaigns_after_all_others() {
        let (backoff, due) = (ElectionBackoff::new(TIMEOUT), Instant::now());
        advance(DELAY_MAX * TIMEOUT).await;
        assert!(backoff.allows(due, false) && !backoff.allows(due, true));
        advance((DELAY_IMPAIRED - DELAY_MAX) * TIMEOUT).await;
        assert!(backoff.allows(due, true));
    }
}
