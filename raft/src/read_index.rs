//! Proofs that a leader still leads, shared by everybody who waits.
//!
//! A proof for (group, term) asks the group's other voters which vote they hold. A quorum, this element included, whose votes were all still
//! for this leader's term at some moment after the proof began shows that no later leader had been elected when it began: an
//! election needs a quorum that has issued a vote for a later term first, and any two quorums share a voter. No clock is involved, and
//! nothing waits for a disk. One message per peer carries the questions of all groups and all callers that wait at that moment; who comes
//! while a round is under way waits for the next one, so a proof always begins after its caller asked, and the busier an instance is the more
//! of its callers share a round. Only as many peers are asked as a quorum needs; the others follow when one of these refuses, fails or
//! takes its time, and such a one is asked last for a while.
//!
//! This is ReadIndex (Ongaro, "Consensus: Bridging Theory and Practice", 6.4) with the heartbeat round replaced by a question about the
//! vote: openraft's own heartbeats wait behind the follower's flush and are one per group.
//!
//! Callers on the runtime of the bulk connections have rounds of their own, there and over those, which wake no thread of consensus here. What such a round
//! does not settle in the usual time is left to consensus, whose connections carry no copies and no large rows.
//!
//! A reader's own instance can answer the question before it is put, with its request ([`crate::Group::is_confirmed_by`]).
//!
//! A question names the element that it asks: another element of the group may have taken its place on the same instance, and that one knows
//! nothing of the votes that the first has given. The voters are those of the newest membership in this element's log; a leader's log is never
//! more than one step of a change of membership behind what another leader can have been elected by, and neighbouring steps share their quorums.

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
use crate::host::Groups;
use crate::leadership::Leadership;
use crate::network::service;
use crate::peers::{CallError, Class, Identity, Peers, Service};
use crate::tick::aligned_tick;
use crate::types::{ElementId, GroupId, InstanceId};

/// A round that has no quorum by then has failed for those who still wait.
const ROUND_TIMEOUT: Duration = Duration::from_millis(500);

/// An answer that takes longer is not waited for alone.
const RESPONSE_EXPECTED: Duration = Duration::from_millis(5);

/// A round that takes longer, all voters being asked, does not hold up the next one any more: its groups may be without a quorum.
const ROUND_EXPECTED: Duration = Duration::from_millis(10);

/// For so long is a peer asked last that has not answered in time.
const SLOW_PEER_PENALTY: Duration = Duration::from_secs(1);

/// For so long all is left to consensus after a round over the bulk connections was in vain: they may be congested, or the peers far away.
const BULK_ROUND_PAUSE: Duration = Duration::from_millis(100);

/// The voters of a group as its leader knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Voters {
    /// The quorum systems in force: one, or two during a change of membership.
    pub configs: Vec<BTreeSet<ElementId>>,
    pub instances: HashMap<ElementId, InstanceId>,
}

impl Voters {
    /// Whether these are a majority wherever one is needed.
    pub(crate) fn is_quorum(&self, confirmed_by: &BTreeSet<ElementId>) -> bool {
        self.is_quorum_where(|voter| confirmed_by.contains(&voter))
    }

    /// [`Self::is_quorum`] for the voters that satisfy `agrees`.
    pub(crate) fn is_quorum_where(&self, agrees: impl Fn(ElementId) -> bool) -> bool {
        let has_majority =
            |config: &BTreeSet<ElementId>| config.iter().filter(|voter| agrees(**voter)).count() > config.len() / 2;
        !self.configs.is_empty() && self.configs.iter().all(has_majority)
    }

    /// Everybody who has a vote, with the instance.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ElementId, InstanceId)> {
        let votes = |element: &ElementId| self.configs.iter().any(|config| config.contains(element));
        self.instances
            .iter()
            .filter(move |(element, _)| votes(element))
            .map(|(&element, &instance)| (element, instance))
    }
}

/// One question: does the vote of `voter` in `group` stand for `leader` in `term`?
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct VoteQuery {
    group: GroupId,
    voter: ElementId,
    leader: ElementId,
    term: u64,
}

/// For each question to one instance the number of its claim in the round, and the voter.
type CheckPositions = Vec<(usize, ElementId)>;

/// What is to be proved, and to whom.
struct QuorumCheck {
    group: GroupId,
    leader: ElementId,
    term: u64,
    voters: Arc<Voters>,
    leadership: Arc<Leadership>,
    /// All who wait for the same.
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

/// Peers that have not answered in time, and until when each is asked last.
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

/// Obtains proofs.
#[derive(Clone)]
pub(crate) struct QuorumChecker {
    checks: mpsc::UnboundedSender<QuorumCheck>,
    /// For callers on the runtime of the bulk connections.
    bulk: Option<(runtime::Id, mpsc::UnboundedSender<QuorumCheck>)>,
}

impl QuorumChecker {
    pub(crate) fn start(peers: &Peers, groups: Arc<Groups>) -> Self {
        peers.register(service::QUORUM_CHECK, Arc::new(VoteQueryService { groups }));
        let (checks, waiting) = mpsc::unbounded_channel();
        peers.tasks().spawn(run(peers.clone(), waiting));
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

async fn run(peers: Peers, mut waiting: mpsc::UnboundedReceiver<QuorumCheck>) {
    // One at most.
    let mut round = FuturesUnordered::new();
    let mut slow: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
    let mut checks = Vec::new();
    let mut slow_peers = SlowPeers::default();
    loop {
        tokio::select! {
            taken = waiting.recv_many(&mut checks, 4096), if round.is_empty() => {
                if taken == 0 {
                    return;
                }
                round.push(run_expected_time(Round::start(&peers, Class::Consensus, checks.drain(..), &slow_peers)));
            }
            Some((silent, rest)) = round.next() => {
                slow_peers.add(silent);
                slow.extend(rest);
            }
            Some(()) = slow.next() => {}
            () = peers.stopped() => return,
        }
    }
}

/// Runs rounds over the bulk connections, and leaves what they do not settle to `consensus`.
async fn run_bulk_rounds(
    peers: Peers,
    mut waiting: mpsc::UnboundedReceiver<QuorumCheck>,
    consensus: mpsc::UnboundedSender<QuorumCheck>,
) {
    let mut slow_peers = SlowPeers::default();
    let mut failed_at: Option<Instant> = None;
    // If consensus has ended, the callers are told so by the drop.
    let leave = |check| drop(consensus.send(check));
    // One for many rounds. While it is set, their own timers are not the earliest, and so cost no system call.
    let mut timer = std::pin::pin!(aligned_tick(RESPONSE_EXPECTED));
    let rounds = async {
        while let Some(first) = waiting.recv().await {
            if failed_at.is_some_and(|at| at.elapsed() < BULK_ROUND_PAUSE) {
                leave(first);
                continue;
            }
            if timer.is_elapsed() {
                timer.set(aligned_tick(RESPONSE_EXPECTED));
            }
            // Sessions that are ready run first and share the round, unless one of them has much to do.
            tokio::select! {
                biased;
                () = &mut timer => {}
                () = tokio::task::yield_now() => {}
            }
            let checks = std::iter::successors(Some(first), |_| waiting.try_recv().ok());
            let mut round = Round::start(&peers, Class::Bulk, checks, &slow_peers);
            let asked = round.awaited.clone();
            drop(tokio::time::timeout(RESPONSE_EXPECTED, round.collect()).await);
            for PendingCheck { check, confirmed_by } in round.open.into_iter().flatten() {
                let missed =
                    check.voters.iter().filter(|(voter, at)| asked.contains(at) && !confirmed_by.contains(voter));
                slow_peers.add(missed.map(|(_, instance)| instance));
                failed_at = Some(Instant::now());
                leave(check);
            }
        }
    };
    tokio::select! {
        () = rounds => {}
        () = peers.stopped() => {}
    }
}

/// Runs a round for the usual time. Comes back with those who did not answer in theirs, and with what is left of it.
async fn run_expected_time(mut round: Round) -> (Vec<InstanceId>, Option<BoxFuture<'static, ()>>) {
    let mut silent = Vec::new();
    if tokio::time::timeout(RESPONSE_EXPECTED, round.collect()).await.is_err() {
        silent.clone_from(&round.awaited);
    }
    round.query_remaining_peers();
    if tokio::time::timeout(ROUND_EXPECTED, round.collect()).await.is_ok() {
        return (silent, None);
    }
    // Whoever has no quorum in the end is told so by dropping its sender.
    (silent, Some(Box::pin(async move { drop(tokio::time::timeout(ROUND_TIMEOUT, round.collect()).await) })))
}

/// A claim in a round, with the voters that have confirmed it.
struct PendingCheck {
    check: QuorumCheck,
    confirmed_by: BTreeSet<ElementId>,
}

/// The instance asked, the numbers of the claims and the elements that it was asked about, and its answer.
type PeerResponse = (InstanceId, CheckPositions, Result<Bytes, CallError>);

struct Round {
    peers: Peers,
    class: Class,
    open: Vec<Option<PendingCheck>>,
    /// To be asked if those asked first do not do.
    others: HashMap<InstanceId, (CheckPositions, Vec<VoteQuery>)>,
    responses: FuturesUnordered<BoxFuture<'static, PeerResponse>>,
    /// Who has not answered yet.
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
        let (this, now) = (peers.identity().instance, Instant::now());
        let mut open = Vec::with_capacity(distinct.len());
        let mut first: HashMap<InstanceId, (CheckPositions, Vec<VoteQuery>)> = HashMap::new();
        let mut others = first.clone();
        for check in distinct {
            let number = open.len();
            // Its own vote is looked at whenever something is settled.
            let confirmed_by = BTreeSet::from([check.leader]);
            let mut slot = Some(PendingCheck { check, confirmed_by });
            resolve(&mut slot);
            if let Some(PendingCheck { check, .. }) = &slot {
                let mut voters: Vec<_> = check.voters.iter().filter(|(voter, _)| *voter != check.leader).collect();
                // Each instance begins with the one behind itself, so that they are all asked equally often.
                voters.sort_by_key(|(_, at)| (slow_peers.contains(*at, now), *at < this, *at));
                let mut expected = BTreeSet::from([check.leader]);
                for (voter, instance) in voters {
                    let asked = if check.voters.is_quorum(&expected) { &mut others } else { &mut first };
                    expected.insert(voter);
                    let (positions, queries) = asked.entry(instance).or_default();
                    positions.push((number, voter));
                    queries.push(VoteQuery { group: check.group, voter, leader: check.leader, term: check.term });
                }
            }
            open.push(slot);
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

    /// Asks those who were left out, about what is not settled yet.
    fn query_remaining_peers(&mut self) {
        for (instance, (mut positions, mut queries)) in std::mem::take(&mut self.others) {
            let is_open: Vec<bool> = positions.iter().map(|(number, _)| self.open[*number].is_some()).collect();
            let (mut place, mut query) = (is_open.iter(), is_open.iter());
            positions.retain(|_| *place.next().unwrap_or(&true));
            queries.retain(|_| *query.next().unwrap_or(&true));
            if !queries.is_empty() {
                self.send_queries(instance, positions, &queries);
            }
        }
    }

    /// Takes in answers until every claim is settled, or no answer is left to wait for. May be given up and called again.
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

/// Answers a claim that has its quorum, or has none to hope for: the leader's own vote counts as it is now, not as it was.
fn resolve(slot: &mut Option<PendingCheck>) {
    let Some(open) = slot.as_ref() else { return };
    let is_confirmed = open.check.leadership.votes_for_itself(open.check.term);
    if is_confirmed && !open.check.voters.is_quorum(&open.confirmed_by) {
        return;
    }
    if let Some(PendingCheck { check, .. }) = slot.take() {
        for response in check.waiters {
            // A caller that has gone needs no answer.
            let _ = response.send(is_confirmed);
        }
    }
}

/// Answers the questions of other instances.
struct VoteQueryService {
    groups: Arc<Groups>,
}

impl VoteQueryService {
    fn holds_vote(&self, query: &VoteQuery) -> bool {
        let groups = self.groups.read();
        let group = groups.get(&query.group);
        group.is_some_and(|g| g.element() == query.voter && g.inner.leadership.votes_for(query.leader, query.term))
    }
}

impl Service for VoteQueryService {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let response = codec::from_bytes::<Vec<VoteQuery>>(&message, "probe")
            .map(|queries| codec::to_bytes(&queries.iter().map(|q| self.holds_vote(q)).collect::<Vec<bool>>()))
            .map_err(|e| e.to_string());
        Box::pin(futures::future::ready(response))
    }
}
