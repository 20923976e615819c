//! Finds out that a call is waiting for an instance that no longer leads.
//!
//! A leader that is frozen or cut off closes no connection, so its calls would wait for their timeouts although the set
//! has long elected another one. While a call is slow, its gateway therefore probes all members of the set. The gateway
//! needs no element of its own for that.
//!
//! One call per set probes on behalf of all, with at most one probe in flight per member. A wrong finding costs only a
//! retry, because an abandoned call is reported as lost, which may happen to any call at any time.

use std::time::Duration;

use futures::future::join_all;
use quorate_raft::InstanceId;
use quorate_txn::protocol::Term;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// A call probes once it has waited this long. An election after a leader's silence takes longer.
const PROBE_AFTER: Duration = Duration::from_millis(300);
/// The pause between two probes of a member while no leader responds.
const PROBE_PAUSE: Duration = Duration::from_millis(40);
/// The pause after a leader has responded. The slow call is then most likely waiting for a lock.
const RECHECK_AFTER: Duration = Duration::from_millis(250);

/// A leader's response to a probe.
#[derive(Clone, Copy)]
struct LeaderResponse {
    leader: InstanceId,
    term: Term,
    at: Instant,
}

/// Shared by the slow calls to one replica set.
#[derive(Default)]
pub(super) struct NextLeaderSearch {
    /// The latest response in the highest term.
    newest: watch::Sender<Option<LeaderResponse>>,
    /// Held by the call that probes. Contains the time at which that call began to.
    prober: Mutex<Option<Instant>>,
}

impl NextLeaderSearch {
    /// Waits until a member other than `called` responds as leader after `sent`, and returns that member. `probe` gives
    /// the term in which a member leads, if it does.
    pub(super) async fn await_next_leader<F: Future<Output = Option<Term>>>(
        &self,
        called: InstanceId,
        sent: Instant,
        members: &[InstanceId],
        probe: impl Fn(InstanceId) -> F,
    ) -> InstanceId {
        let mut newest = self.newest.subscribe();
        let mut probing = std::pin::pin!(async {
            sleep_until(sent + PROBE_AFTER).await;
            let mut prober = self.prober.lock().await;
            // Under overload the role passes quickly from one call to the next.
            if let Some(previous) = *prober {
                sleep_until(previous + PROBE_PAUSE).await;
            }
            *prober = Some(Instant::now());
            join_all(members.iter().map(|member| self.keep_probing(*member, &probe))).await;
            std::future::pending::<()>().await;
        });
        loop {
            if let Some(seen) = newest.borrow_and_update().filter(|seen| seen.leader != called && seen.at >= sent) {
                return seen.leader;
            }
            tokio::select! {
                _ = newest.changed() => {}
                () = &mut probing => {}
            }
        }
    }

    async fn keep_probing<F: Future<Output = Option<Term>>>(
        &self,
        member: InstanceId,
        probe: &impl Fn(InstanceId) -> F,
    ) {
        loop {
            let newest = *self.newest.borrow();
            if let Some(seen) = newest {
                sleep_until(seen.at + RECHECK_AFTER).await;
            }
            if let Some(term) = probe(member).await {
                self.newest.send_if_modified(|newest| {
                    let is_current = newest.is_none_or(|seen| term >= seen.term);
                    if is_current {
                        *newest = Some(LeaderResponse { leader: member, term, at: Instant::now() });
                    }
                    is_current
                });
            }
            sleep(PROBE_PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::timeout;

    use super::*;

    const MEMBERS: [InstanceId; 3] = [1, 2, 3];
    const ELECTION: Duration = Duration::from_secs(1);
    const LONG: Duration = Duration::from_secs(10);

    /// Member 1 is frozen from `start`, and member 3 wins the election.
    async fn after_a_freeze(start: Instant, member: InstanceId) -> Option<Term> {
        if member == 1 {
            std::future::pending::<()>().await;
        }
        (member == 3 && start.elapsed() >= ELECTION).then_some(5)
    }

    #[tokio::test(start_paused = true)]
    async fn early_and_late_calls_to_a_frozen_leader_end_right_after_the_election() {
        let (search, start) = (NextLeaderSearch::default(), Instant::now());
        let call = async |after: u64| {
            sleep(Duration::from_millis(after)).await;
            let found =
                search.await_next_leader(1, Instant::now(), &MEMBERS, |member| after_a_freeze(start, member)).await;
            (found, start.elapsed())
        };
        for (found, elapsed) in join_all([0, 500, 990].map(call)).await {
            assert!(found == 3 && (ELECTION..=ELECTION + PROBE_PAUSE).contains(&elapsed), "{found} after {elapsed:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn another_call_probes_when_the_first_is_cancelled() {
        let (search, start) = (NextLeaderSearch::default(), Instant::now());
        let call = |limit| {
            timeout(limit, search.await_next_leader(1, start, &MEMBERS, |member| after_a_freeze(start, member)))
        };
        let (first, second) = tokio::join!(biased; call(ELECTION / 2), call(LONG));
        assert_eq!((first.ok(), second.ok()), (None, Some(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn calls_that_wait_for_locks_are_not_abandoned_and_share_probes() {
        let (search, probes) = (NextLeaderSearch::default(), Cell::new(0));
        let probe = |member| {
            probes.set(probes.get() + 1);
            // Member 2 has not noticed that it was deposed.
            std::future::ready([Some(5), Some(4), None][member as usize - 1])
        };
        let call = |limit| timeout(limit, search.await_next_leader(1, Instant::now(), &MEMBERS, probe));
        assert!(call(PROBE_AFTER / 2).await.is_err());
        assert_eq!(probes.get(), 0);
        assert!(join_all((0..100).map(|_| call(LONG))).await.iter().all(Result::is_err));
        let rounds = LONG.as_millis() / RECHECK_AFTER.as_millis();
        assert!((rounds..=3 * rounds).contains(&probes.get()), "{} probes", probes.get());
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_probe_result_does_not_end_a_call_to_a_later_leader() {
        let (search, start) = (NextLeaderSearch::default(), Instant::now());
        assert_eq!(search.await_next_leader(1, start, &MEMBERS, |member| after_a_freeze(start, member)).await, 3);
        sleep(ELECTION).await;
        let failed_back = |member| std::future::ready((member == 1).then_some(6));
        assert!(timeout(LONG, search.await_next_leader(1, Instant::now(), &MEMBERS, failed_back)).await.is_err());
    }
}
