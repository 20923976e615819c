//! Quorum checks, which confirm that a leader still leads before it serves a read.
//!
//! This is ReadIndex (Ongaro, "Consensus: Bridging Theory and Practice", section 6.4), except that the leader queries
//! the voters' votes instead of sending heartbeats. openraft's heartbeats wait for the follower's fsync, and each
//! covers only one group. A quorum check needs neither a clock nor a disk.
//!
//! # Safety
//!
//! - A check succeeds if a quorum, including the leader, still votes for the leader's term after the check began. No
//!   later leader can have been elected before the check began: that needs a quorum of votes in a later term, and any
//!   two quorums share a voter.
//! - A query names the element that it asks. Another element may have replaced it on the same instance, and the new
//!   element does not know the old one's votes.
//! - The voters are those of the newest membership in the leader's log. Another leader can have been elected under a
//!   membership at most one change newer, and the quorums of consecutive memberships overlap.
//!
//! # Rounds
//!
//! Checks run in rounds. A round sends one message to each peer, with the queries of all groups and all waiting
//! callers. A caller that arrives during a round waits for the next one, so its check always begins after its call. The
//! busier an instance is, the more callers share a round.
//!
//! A round first queries only as many peers as a quorum needs. It queries the others if one of those refuses, fails or
//! is slow. A slow peer is then queried last for a while.
//!
//! Callers on the bulk runtime (see [`Peers::set_bulk_runtime`]) have their own rounds over the bulk connections, which
//! avoids waking a consensus thread. A check that such a round does not resolve quickly moves to the consensus
//! connections, which carry no snapshots or large rows.
//!
//! A reader can also send its own instance's vote with its request, which may make a round unnecessary (see
//! [`crate::Group::is_confirmed_by`]).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::runtime::{self, Handle};
use tokio::sync::{mpsc, oneshot};

use crate::codec;
use crate::leadership::Leadership;
use crate::messages::service;
use crate::peers::{CallError, Class, Peers};
use crate::tick::aligned_tick;
use crate::types::{ElementId, GroupId, InstanceId};

/// A check fails if it has no quorum after this long.
const ROUND_TIMEOUT: Duration = Duration::from_millis(500);

/// If the first peers have not responded within this time, the remaining peers are queried too.
const FIRST_PEERS_WAIT: Duration = Duration::from_millis(5);

/// How long a round waits for the remaining peers before the next round may start. The wait is limited because a group
/// in the round may have no quorum at all.
const REMAINING_PEERS_WAIT: Duration = Duration::from_millis(10);

/// How long a peer that responded late is queried last.
const SLOW_PEER_PENALTY: Duration = Duration::from_secs(1);

/// After a failed bulk round, checks use the consensus connections for this long. The bulk connections may be
/// congested, or the peers far away.
const BULK_ROUND_PAUSE: Duration = Duration::from_millis(100);

/// The voters of a group as its leader knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Voters {
    /// The sets of voters: one, or two during joint consensus.
    pub configs: Vec<BTreeSet<ElementId>>,
    pub instances: HashMap<ElementId, InstanceId>,
}

impl Voters {
    /// Whether `confirmed_by` includes a majority of each set of voters.
    pub(crate) fn is_quorum(&self, confirmed_by: &BTreeSet<ElementId>) -> bool {
        self.is_quorum_where(|voter| confirmed_by.contains(&voter))
    }

    /// [`Self::is_quorum`] for the voters that satisfy `agrees`.
    pub(crate) fn is_quorum_where(&self, agrees: impl Fn(ElementId) -> bool) -> bool {
        let has_majority =
            |config: &BTreeSet<ElementId>| config.iter().filter(|voter| agrees(**voter)).count() > config.len() / 2;
        !self.configs.is_empty() && self.configs.iter().all(has_majority)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ElementId, InstanceId)> {
        let votes = |element: &ElementId| self.configs.iter().any(|config| config.contains(element));
        self.instances
            .iter()
            .filter(move |(element, _)| votes(element))
            .map(|(&element, &instance)| (element, instance))
    }
}

/// Asks whether `voter` in `group` currently votes for `leader` in `term`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteQuery {
    pub(crate) group: GroupId,
    pub(crate) voter: ElementId,
    pub(crate) leader: ElementId,
    pub(crate) term: u64,
}

/// For each query sent to one instance: the position of its check in the round, and the voter.
type CheckPositions = Vec<(usize, ElementId)>;

/// A request to confirm that `leader` leads `group` in `term`.
struct QuorumCheck {
    group: GroupId,
    leader: ElementId,
    term: u64,
    voters: Arc<Voters>,
    leadership: Arc<Leadership>,
    waiters: Vec<oneshot::Sender<bool>>,
}

impl QuorumCheck {
    fn is_same(&self, other: &Self) -> bool {
        self.group == other.group
            && self.term == other.term
            && self.leader == other.leader
            && (Arc::ptr_eq(&self.voters, &other.voters) || self.voters == other.voters)
    }
}

/// The peers that responded late, and until when each is queried last.
#[derive(Default)]
struct SlowPeers(HashMap<InstanceId, Instant>);

impl SlowPeers {
    fn add(&mut self, instances: impl IntoIterator<Item = InstanceId>) {
        self.0.extend(instances.into_iter().map(|instance| (instance, Instant::now() + SLOW_PEER_PENALTY)));
    }

    fn contains(&self, instance: InstanceId, now: Instant) -> bool {
        self.0.get(&instance).is_some_and(|until| now < *until)
    }
}

/// Runs the quorum checks of one instance.
#[derive(Clone)]
pub(crate) struct QuorumChecker {
    checks: mpsc::UnboundedSender<QuorumCheck>,
    /// The bulk runtime's id, and the queue for the callers on that runtime.
    bulk: Option<(runtime::Id, mpsc::UnboundedSender<QuorumCheck>)>,
}

impl QuorumChecker {
    pub(crate) fn start(peers: &Peers) -> Self {
        let (checks, waiting) = mpsc::unbounded_channel();
        peers.tasks().spawn(run_consensus_rounds(peers.clone(), waiting));
        let bulk = peers.bulk_runtime().map(|runtime| {
            let (bulk, waiting) = mpsc::unbounded_channel();
            peers.tasks().spawn_on(run_bulk_rounds(peers.clone(), waiting, checks.clone()), runtime);
            (runtime.id(), bulk)
        });
        Self { checks, bulk }
    }

    /// Whether `leader` led `group` in `term` at some moment after this call began.
    pub(crate) async fn check(
        &self,
        group: GroupId,
        leader: ElementId,
        term: u64,
        voters: Arc<Voters>,
        leadership: Arc<Leadership>,
    ) -> bool {
        let (response, response_rx) = oneshot::channel();
        let checks = match &self.bulk {
            Some((runtime, bulk)) if *runtime == Handle::current().id() => bulk,
            _ => &self.checks,
        };
        if checks.send(QuorumCheck { group, leader, term, voters, leadership, waiters: vec![response] }).is_err() {
            return false;
        }
        response_rx.await.unwrap_or(false)
    }
}

async fn run_consensus_rounds(peers: Peers, mut waiting: mpsc::UnboundedReceiver<QuorumCheck>) {
    // Holds at most one round.
    let mut round = FuturesUnordered::new();
    let mut overdue_rounds: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
    let mut checks = Vec::new();
    let mut slow_peers = SlowPeers::default();
    loop {
        tokio::select! {
            taken = waiting.recv_many(&mut checks, 4096), if round.is_empty() => {
                if taken == 0 {
                    return;
                }
                round.push(run_until_overdue(Round::start(&peers, Class::Consensus, checks.drain(..), &slow_peers)));
            }
            Some((late, rest)) = round.next() => {
                slow_peers.add(late);
                overdue_rounds.extend(rest);
            }
            Some(()) = overdue_rounds.next() => {}
            () = peers.stopped() => return,
        }
    }
}

/// Runs rounds over the bulk connections, and forwards unresolved checks to `consensus`.
async fn run_bulk_rounds(
    peers: Peers,
    mut waiting: mpsc::UnboundedReceiver<QuorumCheck>,
    consensus: mpsc::UnboundedSender<QuorumCheck>,
) {
    let mut slow_peers = SlowPeers::default();
    let mut failed_at: Option<Instant> = None;
    // If the consensus task has ended, dropping the check fails it for its callers.
    let forward = |check| drop(consensus.send(check));
    // One timer serves many rounds. Setting a timer costs a system call only if it is the runtime's earliest. This
    // timer expires before a round's timeout, so setting that timeout needs no system call.
    let mut timer = std::pin::pin!(aligned_tick(FIRST_PEERS_WAIT));
    let rounds = async {
        while let Some(first) = waiting.recv().await {
            if failed_at.is_some_and(|at| at.elapsed() < BULK_ROUND_PAUSE) {
                forward(first);
                continue;
            }
            if timer.is_elapsed() {
                timer.set(aligned_tick(FIRST_PEERS_WAIT));
            }
            // Yield, so that other ready sessions join this round. The timer ends the wait if one of them runs for
            // long.
            tokio::select! {
                biased;
                () = &mut timer => {}
                () = tokio::task::yield_now() => {}
            }
            let checks = std::iter::successors(Some(first), |_| waiting.try_recv().ok());
            let mut round = Round::start(&peers, Class::Bulk, checks, &slow_peers);
            let queried = round.awaited.clone();
            drop(tokio::time::timeout(FIRST_PEERS_WAIT, round.collect()).await);
            for PendingCheck { check, confirmed_by } in round.open.into_iter().flatten() {
                let missed =
                    check.voters.iter().filter(|(voter, peer)| queried.contains(peer) && !confirmed_by.contains(voter));
                slow_peers.add(missed.map(|(_, instance)| instance));
                failed_at = Some(Instant::now());
                forward(check);
            }
        }
    };
    tokio::select! {
        () = rounds => {}
        () = peers.stopped() => {}
    }
}

/// Runs a round until it finishes or is overdue. Returns the late peers, and a future that finishes an overdue round.
async fn run_until_overdue(mut round: Round) -> (Vec<InstanceId>, Option<BoxFuture<'static, ()>>) {
    let mut late = Vec::new();
    if tokio::time::timeout(FIRST_PEERS_WAIT, round.collect()).await.is_err() {
        late.clone_from(&round.awaited);
    }
    round.query_remaining_peers();
    if tokio::time::timeout(REMAINING_PEERS_WAIT, round.collect()).await.is_ok() {
        return (late, None);
    }
    // Dropping the round fails the checks that still have no quorum.
    (late, Some(Box::pin(async move { drop(tokio::time::timeout(ROUND_TIMEOUT, round.collect()).await) })))
}

/// A check in a round, with the voters that have confirmed it so far.
struct PendingCheck {
    check: QuorumCheck,
    confirmed_by: BTreeSet<ElementId>,
}

/// The queried instance, the checks that it was queried for, and its response.
type PeerResponse = (InstanceId, CheckPositions, Result<Bytes, CallError>);

struct Round {
    peers: Peers,
    class: Class,
    open: Vec<Option<PendingCheck>>,
    /// The queries to send if the first peers do not make a quorum.
    others: HashMap<InstanceId, (CheckPositions, Vec<VoteQuery>)>,
    responses: FuturesUnordered<BoxFuture<'static, PeerResponse>>,
    /// The peers that have not responded yet.
    awaited: Vec<InstanceId>,
}

impl Round {
    fn start(peers: &Peers, class: Class, checks: impl Iterator<Item = QuorumCheck>, slow_peers: &SlowPeers) -> Self {
        let mut distinct: Vec<QuorumCheck> = Vec::new();
        for mut check in checks {
            match distinct.iter_mut().find(|known| known.is_same(&check)) {
                Some(known) => known.waiters.append(&mut check.waiters),
                None => distinct.push(check),
            }
        }
        let (own_instance, now) = (peers.identity().instance, Instant::now());
        let mut open = Vec::with_capacity(distinct.len());
        let mut first: HashMap<InstanceId, (CheckPositions, Vec<VoteQuery>)> = HashMap::new();
        let mut others = first.clone();
        for check in distinct {
            let number = open.len();
            // `resolve` checks the leader's own vote.
            let confirmed_by = BTreeSet::from([check.leader]);
            let mut pending = Some(PendingCheck { check, confirmed_by });
            resolve(&mut pending);
            if let Some(PendingCheck { check, .. }) = &pending {
                let mut voters: Vec<_> = check.voters.iter().filter(|(voter, _)| *voter != check.leader).collect();
                // Slow peers come last. Each instance first queries the peer with the next higher id, which spreads the
                // queries evenly.
                voters.sort_by_key(|(_, peer)| (slow_peers.contains(*peer, now), *peer < own_instance, *peer));
                let mut expected = BTreeSet::from([check.leader]);
                for (voter, instance) in voters {
                    let queried = if check.voters.is_quorum(&expected) { &mut others } else { &mut first };
                    expected.insert(voter);
                    let (positions, queries) = queried.entry(instance).or_default();
                    positions.push((number, voter));
                    queries.push(VoteQuery { group: check.group, voter, leader: check.leader, term: check.term });
                }
            }
            open.push(pending);
        }
        let mut round =
            Self { peers: peers.clone(), class, open, others, responses: FuturesUnordered::new(), awaited: Vec::new() };
        first
            .into_iter()
            .for_each(|(instance, (positions, queries))| round.send_queries(instance, positions, &queries));
        round
    }

    fn send_queries(&mut self, instance: InstanceId, positions: CheckPositions, queries: &[VoteQuery]) {
        let response = self.peers.send(instance, self.class, service::QUORUM_CHECK, codec::to_bytes(&queries));
        self.awaited.push(instance);
        self.responses.push(Box::pin(async move { (instance, positions, response.await) }));
    }

    /// Queries the remaining peers about the checks that are still open.
    fn query_remaining_peers(&mut self) {
        for (instance, (mut positions, mut queries)) in std::mem::take(&mut self.others) {
            let is_open: Vec<bool> = positions.iter().map(|(number, _)| self.open[*number].is_some()).collect();
            let (mut keep_position, mut query) = (is_open.iter(), is_open.iter());
            positions.retain(|_| *keep_position.next().unwrap_or(&true));
            queries.retain(|_| *query.next().unwrap_or(&true));
            if !queries.is_empty() {
                self.send_queries(instance, positions, &queries);
            }
        }
    }

    /// Processes responses until every check is resolved or no response is pending. Safe to cancel and call again.
    async fn collect(&mut self) {
        while self.open.iter().any(Option::is_some)
            && let Some((instance, positions, response)) = self.responses.next().await
        {
            self.awaited.retain(|awaited| *awaited != instance);
            let Ok(bytes) = response else { continue };
            let Ok(confirmations) = codec::from_bytes::<Vec<bool>>(&bytes, "probe answer") else { continue };
            for ((number, voter), is_confirmed) in positions.into_iter().zip(confirmations) {
                if is_confirmed && let Some(open) = self.open[number].as_mut() {
                    open.confirmed_by.insert(voter);
                    resolve(&mut self.open[number]);
                }
            }
        }
    }
}

/// Completes a check if it has a quorum, or if the leader no longer votes for itself. The leader's vote is read anew
/// each time.
fn resolve(pending: &mut Option<PendingCheck>) {
    let Some(open) = pending.as_ref() else { return };
    let is_confirmed = open.check.leadership.votes_for_itself(open.check.term);
    if is_confirmed && !open.check.voters.is_quorum(&open.confirmed_by) {
        return;
    }
    if let Some(PendingCheck { check, .. }) = pending.take() {
        for response in check.waiters {
            // The caller may have gone.
            let _ = response.send(is_confirmed);
        }
    }
}
