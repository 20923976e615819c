//! The leader's side of read leases: it must commit nothing that a lease holder lacks.
//!
//! The *commit gate* delays each follower's acknowledgement until all holders have the entry or their leases have
//! expired. To Raft, that is only a late response.
//!
//! A lease relies on a quorum of the current voters, which have promised not to change their votes. So the commit of an
//! entry that begins a change of voters is delayed until all leases have expired.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::types::{ElementId, PROMISE_DURATION, UP_TO_DATE_LAG_MAX};

/// The leases that one element has granted in its latest term as leader.
#[derive(Default)]
pub(crate) struct CommitGate {
    state: Mutex<State>,
    progress: Notify,
    announced_commit: AtomicU64,
}

#[derive(Default)]
struct State {
    term: u64,
    members: HashMap<ElementId, MemberProgress>,
    /// The index of the last entry sent that begins a change of voters.
    voter_change_index: u64,
    /// No lease is granted before this time.
    closed_until: Option<Instant>,
}

#[derive(Default)]
struct MemberProgress {
    /// The last index that the member has acknowledged.
    matched: u64,
    grant: Option<Grant>,
}

#[derive(Clone, Copy)]
struct Grant {
    until: Instant,
    /// The leader's last log index at the time of the grant.
    grant_index: u64,
    /// The index of the membership under which the lease was granted.
    membership_index: u64,
}

impl State {
    /// The state for `term`, or `None` if that term is over. No lease of an earlier term is still valid, because voters
    /// change their votes only after their promises have expired.
    fn for_term(&mut self, term: u64) -> Option<&mut State> {
        if term > self.term {
            *self = State { term, ..State::default() };
        }
        (term == self.term).then_some(self)
    }

    /// When the last lease that blocks the commit of `index` expires. `None` if no lease blocks it.
    fn blocked_until(&self, index: u64) -> Option<Instant> {
        let blocks_until = |member: &MemberProgress| {
            let grant = member.grant?;
            (member.matched < index
                || (grant.membership_index < self.voter_change_index && self.voter_change_index <= index))
                .then_some(grant.until)
        };
        self.members.values().filter_map(blocks_until).max().filter(|until| Instant::now() < *until)
    }
}

impl CommitGate {
    /// Grants `holder` a lease, and returns the leader's last log index. While the lease lasts, no later entry commits
    /// before the holder has it. A lagging voter is refused, because it would delay every commit.
    pub(crate) fn grant_lease(
        &self,
        holder: ElementId,
        is_leader: bool,
        term: u64,
        membership_index: u64,
        last_index: impl Fn() -> u64,
    ) -> Option<u64> {
        let mut state = self.state.lock();
        let is_open = |state: &&mut State| {
            state.voter_change_index <= membership_index && state.closed_until < Some(Instant::now())
        };
        let member = state.for_term(term).filter(is_open)?.members.entry(holder).or_default();
        if is_leader {
            member.matched = u64::MAX;
        }
        // Read under the lock, so every entry that has already passed the gate is at or below `grant_index`.
        let grant_index = last_index();
        if member.matched
            < grant_index.saturating_sub(UP_TO_DATE_LAG_MAX).max(member.grant.map_or(0, |grant| grant.grant_index))
        {
            return None;
        }
        member.grant = Some(Grant { until: Instant::now() + PROMISE_DURATION, grant_index, membership_index });
        Some(grant_index)
    }

    /// Stops granting leases for long enough to transfer the leadership. Returns the last lease's expiry time.
    pub(crate) fn close(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        state.closed_until = Some(Instant::now() + 3 * PROMISE_DURATION);
        state.members.values().filter_map(|member| Some(member.grant?.until)).max()
    }

    /// Records an append before it is sent. `committed` is its commit index. `voter_change` is the index of an entry in
    /// it that begins a change of voters, if any.
    pub(crate) fn note_sent(&self, term: u64, committed: u64, voter_change: Option<u64>) {
        self.announced_commit.fetch_max(committed, Ordering::SeqCst);
        if let Some(voter_change) = voter_change
            && let Some(state) = self.state.lock().for_term(term)
        {
            state.voter_change_index = state.voter_change_index.max(voter_change);
        }
    }

    /// The highest commit index that any follower may have received.
    pub(crate) fn announced_commit(&self) -> u64 {
        self.announced_commit.load(Ordering::SeqCst)
    }

    /// Records that `follower` has the log up to `index`, and waits until no lease blocks the commit of `index`.
    pub(crate) async fn await_lease_holders(&self, follower: ElementId, term: u64, index: u64) {
        if let Some(state) = self.state.lock().for_term(term) {
            let member = state.members.entry(follower).or_default();
            member.matched = member.matched.max(index);
        }
        self.progress.notify_waiters();
        loop {
            let progress = self.progress.notified();
            let Some(until) = self.state.lock().for_term(term).and_then(|state| state.blocked_until(index)) else {
                return;
            };
            drop(tokio::time::timeout_at(until, progress).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_entry_commits_when_the_lease_holder_has_it_or_the_lease_expires() {
        let gate = CommitGate::default();
        assert_eq!(gate.grant_lease(2, false, 1, 0, || 100), None, "the voter is far behind");
        gate.await_lease_holders(2, 1, 100).await;
        assert_eq!(gate.grant_lease(2, false, 1, 0, || 100), Some(100));
        let (began, mut waiting) = (Instant::now(), pin!(gate.await_lease_holders(3, 1, 101)));
        assert!(poll!(&mut waiting).is_pending());
        gate.await_lease_holders(2, 1, 101).await;
        assert!(poll!(&mut waiting).is_ready());
        assert_eq!(gate.grant_lease(2, false, 1, 0, || 102), Some(102));
        assert_eq!(gate.grant_lease(2, false, 1, 0, || 102), None, "the holder has made no progress since");
        gate.await_lease_holders(3, 1, 102).await;
        assert_eq!(began.elapsed().as_millis() / 10, PROMISE_DURATION.as_millis() / 10);
    }

    #[tokio::test(start_paused = true)]
    async fn voters_change_when_no_lease_is_left() {
        let (gate, began) = (CommitGate::default(), Instant::now());
        assert_eq!(gate.grant_lease(1, true, 1, 0, || 5), Some(5));
        gate.note_sent(1, 5, Some(7));
        gate.await_lease_holders(2, 1, 6).await;
        assert!(began.elapsed().is_zero() && gate.grant_lease(1, true, 1, 0, || 7).is_none());
        gate.await_lease_holders(2, 1, 7).await;
        assert!(began.elapsed() >= PROMISE_DURATION);
        assert_eq!(gate.grant_lease(1, true, 1, 8, || 8), Some(8));
    }
}
