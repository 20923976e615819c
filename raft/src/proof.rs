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
//! A reader's own instance can answer the question before it is put, with its request ([`crate::Group::is_proved_by`]).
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
use crate::pulse::beat;
use crate::types::{ElementId, GroupId, InstanceId};

/// A round that has no quorum by then has failed for those who still wait.
const ROUND_MAX: Duration = Duration::from_millis(500);

/// An answer that takes longer is not waited for alone.
const ANSWER_USUAL: Duration = Duration::from_millis(5);

/// A round that takes longer, all voters being asked, does not hold up the next one any more: its groups may be without a quorum.
const ROUND_USUAL: Duration = Duration::from_millis(10);

/// For so long is a peer asked last that has not answered in time.
const DISTRUST: Duration = Duration::from_secs(1);

/// For so long all is left to consensus after a round over the bulk connections was in vain: they may be congested, or the peers far away.
const NEARBY_PAUSE: Duration = Duration::from_millis(100);

/// The voters of a group as its leader knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Voters {
    /// The quorum systems in force: one, or two during a change of membership.
    pub configs: Vec<BTreeSet<ElementId>>,
    pub instances: HashMap<ElementId, InstanceId>,
}

impl Voters {
    /// Whether these are a majority wherever one is needed.
    pub(crate) fn is_quorum(&self, yes: &BTreeSet<ElementId>) -> bool {
        self.is_quorum_where(|voter| yes.contains(&voter))
    }

    /// [`Self::is_quorum`] for the voters that satisfy `agrees`.
    pub(crate) fn is_quorum_where(&self, agrees: impl Fn(ElementId) -> bool) -> bool {
        let has_majority =
            |config: &BTreeSet<ElementId>| config.iter().filter(|voter| agrees(**voter)).count() > config.len() / 2;
        !self.configs.is_empty() && self.configs.iter().all(has_majority)
    }

    /// Everybody who has a vote, with the instance.
    pub(crate) fn electorate(&self) -> impl Iterator<Item = (ElementId, InstanceId)> {
        let votes = |element: &ElementId| self.configs.iter().any(|config| config.contains(element));
        self.instances
            .iter()
            .filter(move |(element, _)| votes(element))
            .map(|(&element, &instance)| (element, instance))
    }
}

/// One question: does the vote of `voter` in `group` stand for `leader` in `term`?
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Question {
    group: GroupId,
    voter: ElementId,
    leader: ElementId,
    term: u64,
}

/// For each question to one instance the number of its claim in the round, and the voter.
type Places = Vec<(usize, ElementId)>;

/// What is to be proved, and to whom.
struct Claim {
    group: GroupId,
    leader: ElementId,
    term: u64,
    voters: Arc<Voters>,
    leadership: Arc<Leadership>,
    /// All who wait for the same.
    answers: Vec<oneshot::Sender<bool>>,
}

impl Claim {
    fn is_same(&self, other: &Self) -> bool {
        self.group == other.group
            && self.term == other.term
            && self.leader == other.leader
            && (Arc::ptr_eq(&self.voters, &other.voters) || self.voters == other.voters)
    }
}

/// Peers that have not answered in time, and until when each is asked last.
#[derive(Default)]
struct Distrusted(HashMap<InstanceId, Instant>);

impl Distrusted {
    fn add(&mut self, instances: impl IntoIterator<Item = InstanceId>) {
        self.0.extend(instances.into_iter().map(|instance| (instance, Instant::now() + DISTRUST)));
    }

    fn has(&self, instance: InstanceId, now: Instant) -> bool {
        self.0.get(&instance).is_some_and(|until| now < *until)
    }
}

/// Obtains proofs.
#[derive(Clone)]
pub(crate) struct Prover {
    claims: mpsc::UnboundedSender<Claim>,
    /// For callers on the runtime of the bulk connections.
    nearby: Option<(runtime::Id, mpsc::UnboundedSender<Claim>)>,
}

impl Prover {
    pub(crate) fn start(peers: &Peers, groups: Arc<Groups>) -> Self {
        peers.register(service::PROBE, Arc::new(Respondent { groups }));
        let (claims, waiting) = mpsc::unbounded_channel();
        peers.tasks().spawn(run(peers.clone(), waiting));
        let nearby = peers.bulk_runtime().map(|runtime| {
            let (nearby, waiting) = mpsc::unbounded_channel();
            peers.tasks().spawn_on(run_nearby(peers.clone(), waiting, claims.clone()), runtime);
            (runtime.id(), nearby)
        });
        Self { claims, nearby }
    }

    /// Whether `leader` led `group` in `term` at some moment after this call began.
    pub(crate) async fn prove(
        &self,
        group: GroupId,
        leader: ElementId,
        term: u64,
        voters: Arc<Voters>,
        leadership: Arc<Leadership>,
    ) -> bool {
        let (answer, answered) = oneshot::channel();
        let claims = match &self.nearby {
            Some((runtime, nearby)) if *runtime == Handle::current().id() => nearby,
            _ => &self.claims,
        };
        if claims.send(Claim { group, leader, term, voters, leadership, answers: vec![answer] }).is_err() {
            return false;
        }
        answered.await.unwrap_or(false)
    }
}

async fn run(peers: Peers, mut waiting: mpsc::UnboundedReceiver<Claim>) {
    // One at most.
    let mut round = FuturesUnordered::new();
    let mut slow: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
    let mut claims = Vec::new();
    let mut distrusted = Distrusted::default();
    loop {
        tokio::select! {
            taken = waiting.recv_many(&mut claims, 4096), if round.is_empty() => {
                if taken == 0 {
                    return;
                }
                round.push(usual(Round::start(&peers, Class::Consensus, claims.drain(..), &distrusted)));
            }
            Some((silent, rest)) = round.next() => {
                distrusted.add(silent);
                slow.extend(rest);
            }
            Some(()) = slow.next() => {}
            () = peers.stopped() => return,
        }
    }
}

/// Runs rounds over the bulk connections, and leaves what they do not settle to `consensus`.
async fn run_nearby(
    peers: Peers,
    mut waiting: mpsc::UnboundedReceiver<Claim>,
    consensus: mpsc::UnboundedSender<Claim>,
) {
    let mut distrusted = Distrusted::default();
    let mut failed_at: Option<Instant> = None;
    // If consensus has ended, the callers are told so by the drop.
    let leave = |claim| drop(consensus.send(claim));
    // One for many rounds. While it is set, their own timers are not the earliest, and so cost no system call.
    let mut look = std::pin::pin!(beat(ANSWER_USUAL));
    let rounds = async {
        while let Some(first) = waiting.recv().await {
            if failed_at.is_some_and(|at| at.elapsed() < NEARBY_PAUSE) {
                leave(first);
                continue;
            }
            if look.is_elapsed() {
                look.set(beat(ANSWER_USUAL));
            }
            // Sessions that are ready run first and share the round, unless one of them has much to do.
            tokio::select! {
                biased;
                () = &mut look => {}
                () = tokio::task::yield_now() => {}
            }
            let claims = std::iter::successors(Some(first), |_| waiting.try_recv().ok());
            let mut round = Round::start(&peers, Class::Bulk, claims, &distrusted);
            let asked = round.awaited.clone();
            drop(tokio::time::timeout(ANSWER_USUAL, round.collect()).await);
            for Open { claim, yes } in round.open.into_iter().flatten() {
                let missed = claim.voters.electorate().filter(|(voter, at)| asked.contains(at) && !yes.contains(voter));
                distrusted.add(missed.map(|(_, instance)| instance));
                failed_at = Some(Instant::now());
                leave(claim);
            }
        }
    };
    tokio::select! {
        () = rounds => {}
        () = peers.stopped() => {}
    }
}

/// Runs a round for the usual time. Comes back with those who did not answer in theirs, and with what is left of it.
async fn usual(mut round: Round) -> (Vec<InstanceId>, Option<BoxFuture<'static, ()>>) {
    let mut silent = Vec::new();
    if tokio::time::timeout(ANSWER_USUAL, round.collect()).await.is_err() {
        silent.clone_from(&round.awaited);
    }
    round.ask_the_others();
    if tokio::time::timeout(ROUND_USUAL, round.collect()).await.is_ok() {
        return (silent, None);
    }
    // Whoever has no quorum in the end is told so by dropping its sender.
    (silent, Some(Box::pin(async move { drop(tokio::time::timeout(ROUND_MAX, round.collect()).await) })))
}

/// A claim in a round, with the voters that have confirmed it.
struct Open {
    claim: Claim,
    yes: BTreeSet<ElementId>,
}

/// The instance asked, the numbers of the claims and the elements that it was asked about, and its answer.
type Asked = (InstanceId, Places, Result<Bytes, CallError>);

struct Round {
    peers: Peers,
    class: Class,
    open: Vec<Option<Open>>,
    /// To be asked if those asked first do not do.
    others: HashMap<InstanceId, (Places, Vec<Question>)>,
    answers: FuturesUnordered<BoxFuture<'static, Asked>>,
    /// Who has not answered yet.
    awaited: Vec<InstanceId>,
}

impl Round {
    fn start(peers: &Peers, class: Class, claims: impl Iterator<Item = Claim>, distrusted: &Distrusted) -> Self {
        let mut distinct: Vec<Claim> = Vec::new();
        for mut claim in claims {
            match distinct.iter_mut().find(|known| known.is_same(&claim)) {
                Some(known) => known.answers.append(&mut claim.answers),
                None => distinct.push(claim),
            }
        }
        let (this, now) = (peers.identity().instance, Instant::now());
        let mut open = Vec::with_capacity(distinct.len());
        let mut first: HashMap<InstanceId, (Places, Vec<Question>)> = HashMap::new();
        let mut others = first.clone();
        for claim in distinct {
            let number = open.len();
            // Its own vote is looked at whenever something is settled.
            let yes = BTreeSet::from([claim.leader]);
            let mut slot = Some(Open { claim, yes });
            settle(&mut slot);
            if let Some(Open { claim, .. }) = &slot {
                let mut voters: Vec<_> =
                    claim.voters.electorate().filter(|(voter, _)| *voter != claim.leader).collect();
                // Each instance begins with the one behind itself, so that they are all asked equally often.
                voters.sort_by_key(|(_, at)| (distrusted.has(*at, now), *at < this, *at));
                let mut hoped = BTreeSet::from([claim.leader]);
                for (voter, instance) in voters {
                    let asked = if claim.voters.is_quorum(&hoped) { &mut others } else { &mut first };
                    hoped.insert(voter);
                    let (places, questions) = asked.entry(instance).or_default();
                    places.push((number, voter));
                    questions.push(Question { group: claim.group, voter, leader: claim.leader, term: claim.term });
                }
            }
            open.push(slot);
        }
        let mut round =
            Self { peers: peers.clone(), class, open, others, answers: FuturesUnordered::new(), awaited: Vec::new() };
        first.into_iter().for_each(|(instance, (places, questions))| round.ask(instance, places, &questions));
        round
    }

    fn ask(&mut self, instance: InstanceId, places: Places, questions: &[Question]) {
        let answer = self.peers.send(instance, self.class, service::PROBE, codec::to_bytes(&questions));
        self.awaited.push(instance);
        self.answers.push(Box::pin(async move { (instance, places, answer.await) }));
    }

    /// Asks those who were left out, about what is not settled yet.
    fn ask_the_others(&mut self) {
        for (instance, (mut places, mut questions)) in std::mem::take(&mut self.others) {
            let is_open: Vec<bool> = places.iter().map(|(number, _)| self.open[*number].is_some()).collect();
            let (mut place, mut question) = (is_open.iter(), is_open.iter());
            places.retain(|_| *place.next().unwrap_or(&true));
            questions.retain(|_| *question.next().unwrap_or(&true));
            if !questions.is_empty() {
                self.ask(instance, places, &questions);
            }
        }
    }

    /// Takes in answers until every claim is settled, or no answer is left to wait for. May be given up and called again.
    async fn collect(&mut self) {
        while self.open.iter().any(Option::is_some)
            && let Some((instance, places, answer)) = self.answers.next().await
        {
            self.awaited.retain(|awaited| *awaited != instance);
            let Ok(bytes) = answer else { continue };
            let Ok(stand) = codec::from_bytes::<Vec<bool>>(&bytes, "probe answer") else { continue };
            for ((number, voter), stands) in places.into_iter().zip(stand) {
                if stands && let Some(open) = self.open[number].as_mut() {
                    open.yes.insert(voter);
                    settle(&mut self.open[number]);
                }
            }
        }
    }
}

/// Answers a claim that has its quorum, or has none to hope for: the leader's own vote counts as it is now, not as it was.
fn settle(slot: &mut Option<Open>) {
    let Some(open) = slot.as_ref() else { return };
    let stands = open.claim.leadership.votes_for_itself(open.claim.term);
    if stands && !open.claim.voters.is_quorum(&open.yes) {
        return;
    }
    if let Some(Open { claim, .. }) = slot.take() {
        for answer in claim.answers {
            // A caller that has gone needs no answer.
            let _ = answer.send(stands);
        }
    }
}

/// Answers the questions of other instances.
struct Respondent {
    groups: Arc<Groups>,
}

impl Respondent {
    fn stands(&self, question: &Question) -> bool {
        let groups = self.groups.read();
        let group = groups.get(&question.group);
        group.is_some_and(|g| {
            g.element() == question.voter && g.inner.leadership.votes_for(question.leader, question.term)
        })
    }
}

impl Service for Respondent {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let answer = codec::from_bytes::<Vec<Question>>(&message, "probe")
            .map(|questions| codec::to_bytes(&questions.iter().map(|q| self.stands(q)).collect::<Vec<bool>>()))
            .map_err(|e| e.to_string());
        Box::pin(futures::future::ready(answer))
    }
}
