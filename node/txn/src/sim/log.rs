//! A replica set with a simulated log. Proposals stay in flight until they are committed in order. A leader change
//! keeps a prefix of them and loses the rest. A deposed leader keeps acting as the leader until it is told to step
//! down.
//!
//! Every replica is a real [element](crate::element::ReplicaSet) over an in-memory store.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_async_trait::async_trait;
use tokio::sync::Semaphore;

use crate::apply::AppliedEntry;
use crate::element::ReplicaSet;
use crate::protocol::{SenderVote, SetId, Term};
use crate::rng::Rng;
use crate::traits::{Proposal, ProposalSender, ReplicaLog};

pub(crate) struct SimSet {
    pub(crate) set: SetId,
    rng: Arc<Rng>,
    state: Mutex<SetState>,
    /// An injected fault: a deposed leader's quorum checks succeed.
    pub(crate) false_quorum_checks: bool,
}

struct SetState {
    term: Term,
    leader: usize,
    /// The committed entries. The first has index 1.
    log: Vec<AppliedEntry>,
    /// For each entry, the replies of the first replica that applied it.
    replies: Vec<Vec<Bytes>>,
    in_flight: VecDeque<(Bytes, ProposalSender)>,
    replicas: Vec<SimReplica>,
    /// The majority is unreachable, so nothing is committed.
    pub(crate) stalled: bool,
    /// The stall has lasted so long that the log rejects proposals.
    rejects_proposals: bool,
}

#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) element: Arc<ReplicaSet>,
    /// Closed when the process dies.
    death: Arc<Semaphore>,
}

impl Process {
    /// Runs work in this process. `None` if the process dies first.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.death.acquire() => None,
            done = work => Some(done),
        }
    }
}

struct SimReplica {
    running: Option<Process>,
    /// The number of the replica's current process. Calls from earlier processes have no effect.
    process: usize,
    /// The store had applied the entries up to this index when the process started. When they are replayed, their
    /// replies are not compared with those of other replicas.
    applied_at_start: usize,
    /// The number of log entries that were passed to the replica.
    applied: usize,
    /// The term in which the replica acts as the leader, even if it is deposed.
    leads: Option<Term>,
    /// Proposals that will never be applied. They fail when the replica steps down.
    lost_proposals: Vec<ProposalSender>,
}

/// The log, as seen by one process of a replica.
pub(crate) struct SimReplicaLog {
    set: Weak<SimSet>,
    replica: usize,
    process: usize,
}

impl SimSet {
    /// A set without a leader or elements. [`SimSet::start`] starts each element.
    pub(crate) fn new(set: SetId, replicas: usize, rng: Arc<Rng>, false_quorum_checks: bool) -> Arc<Self> {
        let replica = |_| SimReplica {
            running: None,
            process: 0,
            applied_at_start: 0,
            applied: 0,
            leads: None,
            lost_proposals: Vec::new(),
        };
        let state = SetState {
            term: 0,
            leader: 0,
            log: Vec::new(),
            replies: Vec::new(),
            in_flight: VecDeque::new(),
            replicas: (0..replicas).map(replica).collect(),
            stalled: false,
            rejects_proposals: false,
        };
        Arc::new(SimSet { set, rng, state: Mutex::new(state), false_quorum_checks })
    }

    /// Starts a new process of a replica. `open` creates its element from the replica's disk.
    pub(crate) fn start(self: &Arc<Self>, replica: usize, open: impl FnOnce(Arc<SimReplicaLog>) -> Arc<ReplicaSet>) {
        self.step_down(replica);
        let process = {
            let mut state = self.state.lock();
            let replica = &mut state.replicas[replica];
            if let Some(old) = replica.running.take() {
                old.death.close();
            }
            replica.process += 1;
            replica.process
        };
        let element = open(Arc::new(SimReplicaLog { set: Arc::downgrade(self), replica, process }));
        let flushed =
            element.raft_state().map_or(0, |state| u64::from_be_bytes(state[..].try_into().expect("an index")));
        let mut state = self.state.lock();
        state.replicas[replica].applied = flushed as usize;
        state.replicas[replica].applied_at_start = element.applied() as usize;
        state.replicas[replica].running = Some(Process { element, death: Arc::new(Semaphore::new(0)) });
    }

    /// The log as one replica might have it: without the last `behind` committed entries, or with `ahead` of the
    /// commands in flight.
    pub(crate) fn log_copy(&self, behind: usize, ahead: usize) -> Vec<AppliedEntry> {
        let state = self.state.lock();
        let mut log = state.log[..state.log.len().saturating_sub(behind)].to_vec();
        for (command, _) in state.in_flight.iter().take(if behind == 0 { ahead } else { 0 }) {
            log.push(AppliedEntry { index: log.len() as u64 + 1, term: state.term, commands: vec![command.clone()] });
        }
        log
    }

    /// Sets the initial log, before the elements are started.
    pub(crate) fn inherit(&self, log: Vec<AppliedEntry>) {
        let mut state = self.state.lock();
        (state.term, state.log) = (log.last().map_or(0, |entry| entry.term), log);
    }

    /// The protocol violations that the running elements have observed.
    pub(crate) fn violations(&self) -> u64 {
        let running: Vec<_> = self.state.lock().replicas.iter().filter_map(|replica| replica.running.clone()).collect();
        running.iter().map(|process| process.element.violations()).sum()
    }

    pub(crate) fn process(&self, replica: usize) -> Process {
        self.state.lock().replicas[replica].running.clone().expect("elements are started at the start")
    }

    pub(crate) fn element(&self, replica: usize) -> Arc<ReplicaSet> {
        self.process(replica).element
    }

    pub(crate) fn replicas(&self) -> usize {
        self.state.lock().replicas.len()
    }

    pub(crate) fn leader(&self) -> usize {
        self.state.lock().leader
    }

    pub(crate) fn term(&self) -> Term {
        self.state.lock().term
    }

    pub(crate) fn committed(&self) -> u64 {
        self.state.lock().log.len() as u64
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.state.lock().in_flight.len()
    }

    /// The replicas that are deposed but still act as leaders.
    pub(crate) fn deposed(&self) -> Vec<usize> {
        let state = self.state.lock();
        (0..state.replicas.len())
            .filter(|replica| *replica != state.leader && state.replicas[*replica].leads.is_some())
            .collect()
    }

    pub(crate) fn stall(&self, stalled: bool) {
        let mut state = self.state.lock();
        (state.stalled, state.rejects_proposals) = (stalled, false);
    }

    /// Rejects proposals until the stall ends.
    pub(crate) fn reject_proposals(&self) {
        let mut state = self.state.lock();
        state.rejects_proposals = state.stalled;
    }

    pub(crate) fn stalled(&self) -> bool {
        self.state.lock().stalled
    }

    /// All applied commands, each with its reply.
    pub(crate) fn applied(&self) -> Vec<(Bytes, Bytes)> {
        let state = self.state.lock();
        let pairs = state.log.iter().zip(&state.replies);
        pairs.flat_map(|(entry, replies)| entry.commands.iter().cloned().zip(replies.iter().cloned())).collect()
    }

    /// Commits the first `commands` proposals as one entry, which the leader applies. With `loses_replies`, the replies
    /// are dropped.
    pub(crate) fn commit(&self, commands: usize, loses_replies: bool) {
        let (leader, senders) = {
            let mut state = self.state.lock();
            if state.stalled || state.in_flight.is_empty() {
                return;
            }
            let (term, leader) = (state.term, state.leader);
            let n = commands.min(state.in_flight.len());
            let (commands, senders): (Vec<_>, Vec<_>) = state.in_flight.drain(..n).unzip();
            state.append(term, commands);
            (leader, senders)
        };
        let replies = self.catch_up(leader, usize::MAX).pop().expect("the entry just appended was applied");
        for (sender, reply) in senders.into_iter().zip(replies) {
            if loses_replies {
                drop(sender);
            } else {
                sender.applied(reply);
            }
        }
    }

    /// Lets a replica apply up to `limit` entries.
    pub(crate) fn catch_up(&self, replica: usize, limit: usize) -> Vec<Vec<Bytes>> {
        let mut replies = Vec::new();
        for _ in 0..limit {
            let (element, entry) = {
                let mut state = self.state.lock();
                let applied_count = state.replicas[replica].applied;
                let Some(entry) = state.log.get(applied_count).cloned() else { break };
                state.replicas[replica].applied += 1;
                let running = state.replicas[replica].running.as_ref().expect("elements are started");
                (Arc::clone(&running.element), entry)
            };
            let index = entry.index as usize;
            let raft_state = Bytes::copy_from_slice(&entry.index.to_be_bytes());
            let responses = element.apply(&[entry], raft_state).expect("the simulated log breaks no invariant");
            let [responses] = responses.try_into().expect("one entry, one list of replies");
            let mut state = self.state.lock();
            match state.replies.get(index - 1) {
                Some(_) if index <= state.replicas[replica].applied_at_start => {}
                Some(others) => {
                    // An ingestion flushes the store in the middle of an entry. A restart skips the commands before it.
                    let may_be_partial = index == state.replicas[replica].applied_at_start + 1;
                    let ignored = crate::command::ApplyResult::Ignored.encode();
                    let skipped = responses.iter().take_while(|it| may_be_partial && **it == ignored).count();
                    assert_eq!(others[skipped..], responses[skipped..], "replicas answer differently at entry {index}");
                }
                None => {
                    for (command, response) in state.log[index - 1].commands.iter().zip(&responses) {
                        super::trace(|| {
                            let command = crate::command::LoggedCommand::decode(command.clone());
                            let response = crate::command::ApplyResult::decode(response.clone());
                            format!("  = set {} applies {index}: {command:?} -> {response:?}", self.set)
                        });
                    }
                    state.replies.push(responses.clone());
                }
            }
            replies.push(responses);
        }
        replies
    }

    /// Flushes a replica's store. Writes after the last flush are lost if the replica's process dies.
    pub(crate) fn flush(&self, replica: usize) {
        self.element(replica).flush().expect("a store in memory can be flushed");
    }

    /// Makes `to` the leader, keeping the first `keep` proposals in flight. The old leader does not notice.
    pub(crate) fn change_leader(&self, to: usize, keep: usize) {
        let old = {
            let mut state = self.state.lock();
            let (term, old) = (state.term, state.leader);
            let keep = keep.min(state.in_flight.len());
            let (kept, lost_proposals): (Vec<_>, Vec<_>) = state.in_flight.drain(..).unzip();
            for command in kept.into_iter().take(keep) {
                state.append(term, vec![command]);
            }
            state.replicas[old].lost_proposals.extend(lost_proposals);
            state.term += 1;
            state.leader = to;
            old
        };
        super::trace(|| format!("  ! set {}: seat {to} takes over from {old}", self.set));
        if old == to {
            self.step_down(old);
        }
        // The new leader may still be acting in an earlier term.
        self.step_down(to);
        let term = {
            let mut state = self.state.lock();
            let term = state.term;
            state.append(term, Vec::new());
            term
        };
        self.catch_up(to, usize::MAX);
        self.state.lock().replicas[to].leads = Some(term);
        self.element(to).became_leader(term);
    }

    /// Tells a deposed leader that it no longer leads.
    pub(crate) fn step_down(&self, replica: usize) {
        let (running, lost_proposals) = {
            let mut state = self.state.lock();
            if state.replicas[replica].leads.take().is_none() {
                return;
            }
            (state.replicas[replica].running.clone(), std::mem::take(&mut state.replicas[replica].lost_proposals))
        };
        drop(lost_proposals);
        if let Some(running) = running {
            running.element.lost_leadership();
        }
    }

    /// A replica's vote: for itself while it acts as the leader, and otherwise for the current leader.
    pub(crate) fn sender_vote(&self, replica: usize) -> SenderVote {
        let state = self.state.lock();
        let (leader, term) = state.replicas[replica].leads.map_or((state.leader, state.term), |term| (replica, term));
        SenderVote { voter: replica as u64, leader: leader as u64, term }
    }

    fn leads(&self, log: &SimReplicaLog, term: Term) -> bool {
        let state = self.state.lock();
        let replica = &state.replicas[log.replica];
        let is_running = !state.stalled && replica.process == log.process;
        is_running && state.leader == log.replica && state.term == term && replica.leads == Some(term)
    }
}

impl SetState {
    fn append(&mut self, term: Term, commands: Vec<Bytes>) {
        let index = self.log.len() as u64 + 1;
        self.log.push(AppliedEntry { index, term, commands });
    }
}

#[async_trait]
impl ReplicaLog for SimReplicaLog {
    fn term(&self) -> Option<Term> {
        let set = self.set.upgrade()?;
        let state = set.state.lock();
        let replica = &state.replicas[self.replica];
        replica.leads.filter(|_| replica.process == self.process)
    }

    fn propose(&self, command: Bytes) -> Proposal {
        let (sender, proposal) = Proposal::channel();
        let Some(set) = self.set.upgrade() else { return proposal };
        let mut state = set.state.lock();
        let (leader, term, rejects) = (state.leader, state.term, state.rejects_proposals);
        let replica = &mut state.replicas[self.replica];
        if replica.process != self.process {
            return proposal;
        }
        if rejects {
            sender.rejected();
            return proposal;
        }
        if leader == self.replica && replica.leads == Some(term) {
            state.in_flight.push_back((command, sender));
        } else if replica.leads.is_some() {
            replica.lost_proposals.push(sender);
        }
        proposal
    }

    /// Also true for a deposed leader that has not stepped down.
    fn is_confirmed_by(&self, term: Term, SenderVote { voter, leader, term: voted_term }: SenderVote) -> bool {
        self.term() == Some(term) && (leader, voted_term) == (self.replica as u64, term) && voter != leader
    }

    async fn check_quorum(&self, term: Term) -> bool {
        let Some(wait) = self.set.upgrade().map(|set| set.rng.ms(0, 4)) else { return false };
        tokio::time::sleep(wait).await;
        let Some(set) = self.set.upgrade() else { return false };
        if set.leads(self, term) {
            return true;
        }
        if set.false_quorum_checks {
            return true;
        }
        // A deposed leader waits for responses that never come.
        let wait = set.rng.ms(0, 300);
        drop(set);
        tokio::time::sleep(wait.max(Duration::from_millis(1))).await;
        false
    }
}
