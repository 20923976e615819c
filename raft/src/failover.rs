//! Records each change of a group's leader as one member observed it, for operators and for the election back-off.
//!
//! Every member reports what it observed, so a majority knows of each change. Only the new leader observes all steps. A
//! member reports nothing about the first leader that it sees after it starts.

use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::{GroupId, InstanceId};

/// A leadership transfer or a process exit counts as the cause of an election that begins within this time.
const TRIGGER_VALIDITY: Duration = Duration::from_secs(2);

/// Why a group needed a new leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// The old leader transferred its leadership.
    LeadershipTransfer,
    /// The old leader's host refused connections, so its process had exited.
    ProcessEnded,
    /// The old leader sent nothing for an election timeout.
    Silence,
}

/// One change of leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failover {
    /// The group whose leader changed.
    pub group: GroupId,
    /// The new leader's term.
    pub term: u64,
    /// The cause of the change.
    pub trigger: Trigger,
    /// The old leader's instance.
    pub old: InstanceId,
    /// The new leader's instance.
    pub new: InstanceId,
    /// When the old leader last made contact, or began the transfer.
    pub began: SystemTime,
    /// The time from `began` until this member considered the old leader gone.
    pub detection: Duration,
    /// The time from the end of `detection` until the new leader was elected.
    pub election: Duration,
    /// The time from the election until the new leader had applied all entries of earlier terms and began to serve.
    /// Only the new leader reports it, and only if it got that far.
    pub takeover: Option<Duration>,
}

#[derive(Default)]
struct TrackerState {
    /// The last known leader and its term.
    leader: Option<(InstanceId, u64)>,
    last_contact: Option<Instant>,
    cause: Option<(Trigger, Instant)>,
    leaderless_since: Option<Instant>,
    /// The times of the first and latest election attempt in the current series (see `FailoverTracker::election_due`).
    election_attempts: Option<(Instant, Instant)>,
    /// The failover and its election time, while this member is elected but does not serve yet.
    taking_over: Option<(Failover, Instant)>,
}

#[derive(Default)]
pub(crate) struct FailoverTracker(Mutex<TrackerState>);

impl FailoverTracker {
    /// Records a message from the leader of `term`.
    pub(crate) fn record_contact(&self, term: u64, at: Instant) {
        let mut state = self.0.lock();
        if state.leader.is_some_and(|(_, known)| known == term) {
            state.last_contact = Some(at);
        }
    }

    /// Records the cause of an election that is about to begin.
    pub(crate) fn record_trigger(&self, trigger: Trigger) {
        let mut state = self.0.lock();
        if state.cause.is_none_or(|(_, at)| at.elapsed() > TRIGGER_VALIDITY) {
            state.cause = Some((trigger, Instant::now()));
        }
    }

    /// Returns the last known leader's instance and the time since its last contact. `None` if this member leads or has
    /// never known a leader.
    pub(crate) fn silence(&self) -> Option<(InstanceId, Duration)> {
        let state = self.0.lock();
        Some((state.leader?.0, state.last_contact.or(state.leaderless_since)?.elapsed()))
    }

    /// Records an attempt to start an election, and returns the start time of the current series of attempts. `None` if
    /// this member has never known a leader.
    ///
    /// Attempts less than `gap` apart form one series, even if the leader made contact between them. A leader that has
    /// lost its quorum alternates between pauses and heartbeats, and each pause may be shorter than the election
    /// back-off. If each heartbeat restarted the back-off, no election would begin.
    pub(crate) fn election_due(&self, gap: Duration) -> Option<Instant> {
        let (mut state, now) = (self.0.lock(), Instant::now());
        state.leader?;
        let continues = |last: Instant| state.last_contact.is_none_or(|contact| contact < last) || now - last < gap;
        let first = state.election_attempts.filter(|(_, last)| continues(*last)).map_or(now, |(first, _)| first);
        state.election_attempts = Some((first, now));
        Some(first)
    }

    pub(crate) fn is_taking_over(&self) -> bool {
        self.0.lock().taking_over.is_some()
    }

    /// Records the current leader and its term. `serving_term` is the term in which this member serves as leader, if
    /// any. Returns the failovers that are now complete.
    pub(crate) fn observe_leader(
        &self,
        (group, own): (GroupId, InstanceId),
        leader: Option<(InstanceId, u64)>,
        serving_term: Option<u64>,
    ) -> Vec<Failover> {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let is_deposed = |(failover, _): &mut (Failover, Instant)| leader != Some((own, failover.term));
        let mut complete = Vec::from_iter(state.taking_over.take_if(is_deposed).map(|(failover, _)| failover));
        match leader {
            None => state.leaderless_since = state.leaderless_since.or(Some(now)),
            Some(_) if leader == state.leader => state.leaderless_since = None,
            Some((new, term)) => {
                let before = std::mem::replace(
                    &mut *state,
                    TrackerState { leader, last_contact: (new != own).then_some(now), ..TrackerState::default() },
                );
                if let Some((old, _)) = before.leader {
                    let lost_at = before.leaderless_since.unwrap_or(now);
                    let cause =
                        before.cause.filter(|(_, at)| lost_at.saturating_duration_since(*at) <= TRIGGER_VALIDITY);
                    let (trigger, detected) = cause.unwrap_or((Trigger::Silence, lost_at));
                    let began = before
                        .last_contact
                        .filter(|_| trigger != Trigger::LeadershipTransfer)
                        .map_or(detected, |contact| contact.min(detected));
                    let (detection, election) = (detected - began, now - detected);
                    let began = SystemTime::now() - (now - began);
                    let failover =
                        Failover { group, term, trigger, old, new, began, detection, election, takeover: None };
                    match new == own {
                        true => state.taking_over = Some((failover, now)),
                        false => complete.push(failover),
                    }
                }
            }
        }
        let served = state.taking_over.take_if(|(failover, _)| serving_term == Some(failover.term));
        complete.extend(served.map(|(failover, elected)| Failover { takeover: Some(now - elected), ..failover }));
        complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_intermittently_silent_leader_does_not_restart_the_election_delay() {
        let (member, gap) = (FailoverTracker::default(), Duration::from_secs(4));
        assert_eq!(member.election_due(gap), None);
        member.observe_leader((GroupId::MANAGEMENT, 2), Some((1, 4)), None);
        let first = member.election_due(gap);
        for _ in 0..3 {
            tokio::time::advance(gap / 2).await;
            member.record_contact(4, Instant::now());
            assert_eq!(member.election_due(gap), first);
        }
        tokio::time::advance(gap).await;
        let second = Some(Instant::now());
        assert_eq!(member.election_due(gap), second);
        tokio::time::advance(2 * gap).await;
        assert_eq!(member.election_due(gap), second, "the leader made no contact in between");
    }

    #[tokio::test(start_paused = true)]
    async fn each_failover_step_is_timed_and_an_expired_trigger_is_ignored() {
        let (member, own, ms) = (FailoverTracker::default(), (GroupId::MANAGEMENT, 2), Duration::from_millis);
        assert_eq!(member.observe_leader(own, Some((1, 4)), None), []);
        member.record_trigger(Trigger::LeadershipTransfer);
        tokio::time::advance(ms(5000)).await;
        member.record_contact(4, Instant::now());
        tokio::time::advance(ms(900)).await;
        assert_eq!(member.silence(), Some((1, ms(900))));
        assert_eq!(member.observe_leader(own, None, None), []);
        tokio::time::advance(ms(20)).await;
        assert_eq!(member.observe_leader(own, Some((2, 5)), None), []);
        tokio::time::advance(ms(7)).await;
        let [won] = &member.observe_leader(own, Some((2, 5)), Some(5))[..] else { panic!("one failover is complete") };
        assert_eq!((won.trigger, won.old, won.new, won.term), (Trigger::Silence, 1, 2, 5));
        assert_eq!((won.detection, won.election, won.takeover), (ms(900), ms(20), Some(ms(7))));

        member.record_trigger(Trigger::LeadershipTransfer);
        tokio::time::advance(ms(3)).await;
        let [given] = &member.observe_leader(own, Some((3, 6)), None)[..] else { panic!("one failover is complete") };
        assert_eq!(
            (given.trigger, given.detection, given.election, given.takeover),
            (Trigger::LeadershipTransfer, ms(0), ms(3), None)
        );
    }
}
