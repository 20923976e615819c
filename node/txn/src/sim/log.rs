//! A replica set whose log is simulated: proposals are in flight until they are committed in order, a leader change
//! keeps a prefix of what is in flight and loses the rest, a deposed leader goes on believing until it is told.
//!
//! Every replica is a whole [`Element`](crate::element::ReplicaSet) over a store in memory.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_async_trait::async_trait;
use tokio::sync::Semaphore;

use crate::apply::AppliedEntry;
use crate::element::ReplicaSet;
use crate::protocol::{SetId, Term, Voucher};
use crate::rng::Rng;
use crate::traits::{Proposal, ProposalSender, ReplicaLog};

pub(crate) struct SimSet {
    pub(crate) set: SetId,
    rng: Arc<Rng>,
    state: Mutex<SetState>,
    /// Every deposed leader proves that it leads (the rule that it must not is left out).
    pub(crate) false_quorum_checks: bool,
}

struct SetState {
    term: Term,
    leader: usize,
    /// Committed entries; the first has index 1.
    log: Vec<AppliedEntry>,
    /// What the first replica to apply each entry answered.
    replies: Vec<Vec<Bytes>>,
    in_flight: VecDeque<(Bytes, ProposalSender)>,
    replicas: Vec<SimReplica>,
    /// Nothing is committed for now: the majority is away.
    pub(crate) stalled: bool,
    /// And it has been away for so long that the log takes nothing any more.
    rejects_proposals: bool,
}

/// A process of a replica.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) element: Arc<ReplicaSet>,
    /// Closed when the process dies.
    death: Arc<Semaphore>,
}

impl Process {
    /// What comes of some work of the process; `None` if it dies before that is done.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.death.acquire() => None,
            done = work => Some(done),
        }
    }
}

/// A replica.
struct SimReplica {
    running: Option<Process>,
    /// Counts its processes. What an earlier one still does has no effect.
    process: usize,
    /// Replies of entries up to this are unknown: the store had them when the process began.
    applied_at_start: usize,
    /// Entries of the log handed to it.
    applied: usize,
    /// The term in which it believes to lead.
    leads: Option<Term>,
    /// Proposals it will never hear of again.
    lost_proposals: Vec<ProposalSender>,
}

/// The log as one process of a replica sees it.
pub(crate) struct SimReplicaLog {
    set: Weak<SimSet>,
    replica: usize,
    process: usize,
}

impl SimSet {
    /// A set without leader; the elements are seated next.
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

    /// Begins a process of a replica: `open` makes its element, over what is left of its disk.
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

    /// The log of one copy: the committed one, less `behind` entries or with `ahead` of the commands in flight.
    pub(crate) fn copy(&self, behind: usize, ahead: usize) -> Vec<AppliedEntry> {
        let state = self.state.lock();
        let mut log = state.log[..state.log.len().saturating_sub(behind)].to_vec();
        for (command, _) in state.in_flight.iter().take(if behind == 0 { ahead } else { 0 }) {
            log.push(AppliedEntry { index: log.len() as u64 + 1, term: state.term, commands: vec![command.clone()] });
        }
        log
    }

    /// Gives a set whose elements are not seated yet the log to begin with.
    pub(crate) fn inherit(&self, log: Vec<AppliedEntry>) {
        let mut state = self.state.lock();
        (state.term, state.log) = (log.last().map_or(0, |entry| entry.term), log);
    }

    /// What its running elements count of what the protocol excludes.
    pub(crate) fn violations(&self) -> u64 {
        let running: Vec<_> = self.state.lock().replicas.iter().filter_map(|replica| replica.running.clone()).collect();
        running.iter().map(|process| process.element.violations()).sum()
    }

    pub(crate) fn process(&self, replica: usize) -> Process {
        self.state.lock().replicas[replica].running.clone().expect("elements are seated at the start")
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

    /// Seats that believe to lead and do not.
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

    /// Takes no proposals until the majority is back.
    pub(crate) fn reject_proposals(&self) {
        let mut state = self.state.lock();
        state.rejects_proposals = state.stalled;
    }

    pub(crate) fn stalled(&self) -> bool {
        self.state.lock().stalled
    }

    /// All commands that were ever applied, and what apply answered.
    pub(crate) fn applied(&self) -> Vec<(Bytes, Bytes)> {
        let state = self.state.lock();
        let pairs = state.log.iter().zip(&state.replies);
        pairs.flat_map(|(entry, replies)| entry.commands.iter().cloned().zip(replies.iter().cloned())).collect()
    }

    /// Commits the first `commands` in flight as one entry, and the leader applies it. With `lost`, nobody hears the replies.
    pub(crate) fn commit(&self, commands: usize, lost: bool) {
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
            if lost {
                drop(sender);
            } else {
                sender.applied(reply);
            }
        }
    }

    /// A replica applies up to so many entries.
    pub(crate) fn catch_up(&self, replica: usize, most: usize) -> Vec<Vec<Bytes>> {
        let mut replies = Vec::new();
        for _ in 0..most {
            let (element, entry) = {
                let mut state = self.state.lock();
                let at = state.replicas[replica].applied;
                let Some(entry) = state.log.get(at).cloned() else { break };
                state.replicas[replica].applied += 1;
                let running = state.replicas[replica].running.as_ref().expect("elements are seated");
                (Arc::clone(&running.element), entry)
            };
            let index = entry.index as usize;
            let raft_state = Bytes::copy_from_slice(&entry.index.to_be_bytes());
            let responses = element.apply(&[entry], raft_state).expect("the simulated log breaks no invariant");
            let [responses] = responses.try_into().expect("one entry, one list of replies");
            let mut state = self.state.lock();
            match state.replies.get(index - 1) {
                Some(_) if index <= state.replicas[replica].applied_at_start => {}
                Some(others) => assert_eq!(*others, responses, "replicas answer differently at entry {index}"),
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

    /// Flushes a replica's store; what comes later is lost if its process dies.
    pub(crate) fn flush(&self, replica: usize) {
        self.element(replica).flush().expect("a store in memory can be flushed");
    }

    /// Another replica takes over, with the first `keep` proposals in flight; the old leader goes on believing.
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
        // Its last term is over by now, at the latest.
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

    /// A deposed leader learns that it is one.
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

    /// The vote that a replica holds: for itself while it believes to lead, else for the newest leader.
    pub(crate) fn voucher(&self, replica: usize) -> Voucher {
        let state = self.state.lock();
        let (leader, term) = state.replicas[replica].leads.map_or((state.leader, state.term), |term| (replica, term));
        Voucher { voter: replica as u64, leader: leader as u64, term }
    }

    fn leads(&self, log: &SimReplicaLog, term: Term) -> bool {
        let state = self.state.lock();
        let replica = &state.replicas[log.replica];
        let lives = !state.stalled && replica.process == log.process;
        lives && state.leader == log.replica && state.term == term && replica.leads == Some(term)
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
        let (leader, term, refuses) = (state.leader, state.term, state.rejects_proposals);
        let replica = &mut state.replicas[self.replica];
        if replica.process != self.process {
            return proposal;
        }
        if refuses {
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

    /// Also after it was deposed, as long as it has not heard of that.
    fn is_confirmed_by(&self, term: Term, Voucher { voter, leader, term: vouched }: Voucher) -> bool {
        self.term() == Some(term) && (leader, vouched) == (self.replica as u64, term) && voter != leader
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
        // A deposed leader waits for answers that do not come.
        let wait = set.rng.ms(0, 300);
        drop(set);
        tokio::time::sleep(wait.max(Duration::from_millis(1))).await;
        false
    }
}
