//! The fixture for element tests. The test drives the log: it decides when proposals are applied, leaders change and
//! elements crash.

mod apply;
mod at_once;
mod backlog;
mod bulk;
mod discard;
mod doubt;
mod early_release;
mod ingest;
mod locks;
mod predecessors;
mod pushdown;
mod replaced;
mod rules;
mod staged;
mod store;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_async_trait::async_trait;

use super::{InjectedFaults, Options, ReplicaSet};
use crate::apply::AppliedEntry;
use crate::clock::{Clock, TimeSource, Timestamp};
use crate::protocol::{
    Failure, GatewayId, GatewayStatus, LeaderCheck, LogIndex, Operation, ReadOp, ReadResult, Refusal, Reply, Request,
    Response, Sender, SenderVote, SetId, Span, Term, TxnId, TxnStatus, WaitPolicy, Write,
};
use crate::store::StoreLocation;
use crate::store::kv::MemoryDisk;
use crate::traits::{CallError, Proposal, ProposalSender, ReplicaLog, SetRouter};

const START_MS: u64 = 1_800_000_000_000;

/// A clock that only the test advances.
pub(super) struct TestTime {
    physical: AtomicU64,
    monotonic: AtomicU64,
}

impl TimeSource for TestTime {
    fn physical_ms(&self) -> u64 {
        self.physical.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.monotonic.load(Ordering::Relaxed))
    }
}

/// The log of a replica set that has only one element. A simulated crash replaces that element.
pub(super) struct TestLog {
    inner: Mutex<LogInner>,
}

struct LogInner {
    term: Option<Term>,
    entries: Vec<AppliedEntry>,
    in_flight: VecDeque<(Term, Bytes, ProposalSender)>,
    /// Proposals stay in flight until the test applies them.
    hold_proposals: bool,
    confirms_leadership: bool,
    quorum_checks: u64,
    proposed: u64,
    element: Option<Arc<ReplicaSet>>,
}

#[async_trait]
impl ReplicaLog for TestLog {
    fn term(&self) -> Option<Term> {
        self.inner.lock().term
    }

    fn propose(&self, command: Bytes) -> Proposal {
        let (sender, proposal) = Proposal::channel();
        let mut inner = self.inner.lock();
        let Some(term) = inner.term else { return Proposal::lost() };
        inner.in_flight.push_back((term, command, sender));
        inner.proposed += 1;
        proposal
    }

    async fn check_quorum(&self, term: Term) -> bool {
        let mut inner = self.inner.lock();
        inner.quorum_checks += 1;
        inner.confirms_leadership && inner.term == Some(term)
    }

    fn is_confirmed_by(&self, term: Term, sender_vote: SenderVote) -> bool {
        sender_vote.term == term && self.term() == Some(term)
    }
}

impl TestLog {
    fn append(inner: &mut LogInner, commands: Vec<Bytes>, term: Term) -> (Arc<ReplicaSet>, AppliedEntry) {
        let entry = AppliedEntry { index: inner.entries.len() as LogIndex + 1, term, commands };
        inner.entries.push(entry.clone());
        (inner.element.clone().expect("the log has an element"), entry)
    }

    /// Applies one proposal. Returns false if none is in flight.
    fn apply_one(&self) -> bool {
        let mut inner = self.inner.lock();
        let Some((term, command, sender)) = inner.in_flight.pop_front() else { return false };
        let (element, entry) = Self::append(&mut inner, vec![command], term);
        drop(inner);
        let state = Bytes::copy_from_slice(&entry.index.to_be_bytes());
        let mut replies = element.apply(&[entry], state).unwrap();
        sender.applied(replies.remove(0).remove(0));
        true
    }
}

/// A replica set of one element, with its log, clock and disk.
pub(super) struct TestSet {
    pub(super) set: SetId,
    pub(super) log: Arc<TestLog>,
    pub(super) time: Arc<TestTime>,
    pub(super) disk: MemoryDisk,
    pub(super) element: Arc<ReplicaSet>,
    pub(super) sets: Arc<TestSets>,
    options: Options,
}

/// Routes requests between the sets of one test.
#[derive(Default)]
pub(super) struct TestSets {
    elements: Mutex<BTreeMap<SetId, Arc<ReplicaSet>>>,
    pub(super) down: Mutex<BTreeSet<SetId>>,
    /// Instances whose process has ended.
    pub(super) dead_instances: Mutex<BTreeSet<u32>>,
}

#[async_trait]
impl SetRouter for TestSets {
    async fn call(&self, set: SetId, request: Request) -> Result<Response, CallError> {
        let element = self.elements.lock().get(&set).cloned();
        match element.filter(|_| !self.down.lock().contains(&set)) {
            Some(element) => Ok(element.serve(request).await),
            None => Err(CallError::Unavailable(set)),
        }
    }

    fn is_process_gone(&self, instance: u32) -> bool {
        self.dead_instances.lock().contains(&instance)
    }
}

pub(super) fn options() -> Options {
    Options {
        on_fatal: Arc::new(|fatal| panic!("{fatal}")),
        install_delay: Duration::ZERO,
        backlog_wait_max: Duration::ZERO,
        checks_invariants: true,
        ..Options::default()
    }
}

impl TestSet {
    pub(super) fn new() -> Self {
        Self::with(1, &Arc::default(), options())
    }

    pub(super) fn with(set: SetId, sets: &Arc<TestSets>, options: Options) -> Self {
        let time = Arc::new(TestTime { physical: AtomicU64::new(START_MS), monotonic: AtomicU64::new(1_000_000) });
        let inner = LogInner {
            term: None,
            entries: Vec::new(),
            in_flight: VecDeque::new(),
            hold_proposals: false,
            confirms_leadership: true,
            quorum_checks: 0,
            proposed: 0,
            element: None,
        };
        let log = Arc::new(TestLog { inner: Mutex::new(inner) });
        let disk = MemoryDisk::new();
        let element = open(set, &disk, &time, &options);
        let mut this = TestSet { set, log, time, disk, element, sets: sets.clone(), options };
        this.attach();
        this.start_term(1);
        this
    }

    fn attach(&mut self) {
        self.log.inner.lock().element = Some(self.element.clone());
        self.sets.elements.lock().insert(self.set, self.element.clone());
        self.element.attach(self.log.clone(), self.sets.clone());
    }

    /// Starts a new term and applies its first entry. Proposals in flight are lost.
    pub(super) fn start_term(&self, term: Term) {
        let mut inner = self.log.inner.lock();
        inner.in_flight.clear();
        let (element, entry) = TestLog::append(&mut inner, Vec::new(), term);
        drop(inner);
        let state = Bytes::copy_from_slice(&entry.index.to_be_bytes());
        element.apply(&[entry], state).unwrap();
        self.log.inner.lock().term = Some(term);
    }

    /// Restarts the element from its flushed state, replays the log, and starts a new term.
    pub(super) fn crash(&mut self, term: Term) {
        self.log.inner.lock().term = None;
        self.log.inner.lock().element = None;
        self.sets.elements.lock().remove(&self.set);
        self.element = open(self.set, &self.disk, &self.time, &self.options);
        self.attach();
        let flushed =
            self.element.flushed_state().map_or(0, |state| u64::from_be_bytes(state.as_ref().try_into().unwrap()));
        let entries = self.log.inner.lock().entries.clone();
        for entry in entries.iter().filter(|entry| entry.index > flushed) {
            let state = Bytes::copy_from_slice(&entry.index.to_be_bytes());
            self.element.apply(std::slice::from_ref(entry), state).unwrap();
        }
        self.start_term(term);
    }

    pub(super) fn hold_proposals(&self, hold: bool) {
        self.log.inner.lock().hold_proposals = hold;
    }

    pub(super) fn confirms_leadership(&self, confirms: bool) {
        self.log.inner.lock().confirms_leadership = confirms;
    }

    pub(super) fn proposed(&self) -> u64 {
        self.log.inner.lock().proposed
    }

    pub(super) fn advance(&self, ms: u64) {
        self.time.physical.fetch_add(ms, Ordering::Relaxed);
        self.time.monotonic.fetch_add(ms, Ordering::Relaxed);
        self.element.tick();
    }

    /// Runs all ready tasks, and applies proposals unless they are held.
    pub(super) async fn run_until_idle(&self) {
        for _ in 0..20 {
            tokio::task::yield_now().await;
            if !self.log.inner.lock().hold_proposals {
                while self.log.apply_one() {}
            }
        }
    }

    /// Loses the proposals in flight, without ending the term.
    pub(super) fn lose_proposals(&self) {
        self.log.inner.lock().in_flight.clear();
    }

    /// Rejects the proposals in flight, as Raft does after losing contact with a majority.
    pub(super) fn reject_proposals(&self) {
        self.log.inner.lock().in_flight.drain(..).for_each(|(_, _, sender)| sender.rejected());
    }

    pub(super) async fn apply_proposals(&self) {
        while self.log.apply_one() {}
        self.run_until_idle().await;
    }

    /// Sends a request without waiting for its response.
    pub(super) fn send(&self, operation: Operation) -> tokio::task::JoinHandle<Response> {
        self.send_from(gateway(1, 1, 0), operation)
    }

    pub(super) fn send_from(&self, sender: Sender, operation: Operation) -> tokio::task::JoinHandle<Response> {
        let element = self.element.clone();
        let request = Request::new(sender, Timestamp::ZERO, operation);
        tokio::spawn(async move { element.serve(request).await })
    }

    /// Sends a request that must complete without waiting for anything else.
    pub(super) async fn call(&self, operation: Operation) -> Result<Reply, Failure> {
        let response = self.send(operation);
        self.run_until_idle().await;
        assert!(response.is_finished(), "the message waits for something");
        response.await.unwrap().result
    }

    pub(super) async fn snapshot(&self) -> (Timestamp, LogIndex) {
        match self.call(Operation::Snapshot { at: None, leader_check: LeaderCheck::Quorum }).await {
            Ok(Reply::Snapshot { snapshot, index }) => (snapshot, index),
            other => panic!("{other:?}"),
        }
    }

    pub(super) async fn put(&self, txn: u64, key: &'static str, value: &'static str) -> Timestamp {
        match self.call(commit(1, txn, Timestamp::ZERO, &[], &[(key, Some(value))])).await {
            Ok(Reply::Committed(at)) => at,
            other => panic!("{other:?}"),
        }
    }

    pub(super) async fn get_at(
        &self,
        at: Timestamp,
        key: &'static str,
    ) -> Result<Option<Bytes>, Result<Timestamp, Failure>> {
        match self.call(read(Some(at), key)).await {
            Ok(Reply::Read { results, .. }) => match results.as_slice() {
                [ReadResult::Value(value)] => Ok(value.clone()),
                other => panic!("{other:?}"),
            },
            Ok(Reply::Uncertain(outcome)) => Err(Ok(outcome)),
            Err(failure) => Err(Err(failure)),
            other => panic!("{other:?}"),
        }
    }

    pub(super) async fn get(&self, key: &'static str) -> Option<Bytes> {
        let (at, _) = self.snapshot().await;
        self.get_at(at, key).await.unwrap()
    }

    pub(super) async fn status(&self, txn: u64, refuse: bool) -> TxnStatus {
        match self.call(Operation::Inquire { txn: id(txn), refuse }).await {
            Ok(Reply::Status(status)) => status,
            other => panic!("{other:?}"),
        }
    }

    pub(super) async fn hash(&self, nonce: u64) -> super::RowsHash {
        assert_eq!(self.call(Operation::Checkpoint { nonce }).await, Ok(Reply::Checkpoint));
        self.element.checkpoint_rows_hash(nonce).expect("stores in memory hash at once")
    }
}

pub(super) fn open(set: SetId, disk: &MemoryDisk, time: &Arc<TestTime>, options: &Options) -> Arc<ReplicaSet> {
    let clock = Arc::new(Clock::new(time.clone()));
    ReplicaSet::open(set, &StoreLocation::Memory(disk.clone()), clock, options.clone()).unwrap()
}

pub(super) fn id(txn: u64) -> TxnId {
    TxnId::new(GatewayId::new(1, 1), txn)
}

pub(super) fn b(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

pub(super) fn gateway(instance: u32, incarnation: u32, watermark: u64) -> Sender {
    let gateway = GatewayId::new(instance, incarnation);
    let watermark = TxnId::new(gateway, watermark);
    Sender::Gateway(GatewayStatus { gateway, watermark, oldest_snapshot: None })
}

pub(super) fn wait_policy(txn: Option<u64>) -> WaitPolicy {
    WaitPolicy { txn: txn.map(id), age: txn.unwrap_or(0), holds_locks: false, limit_ms: 5000 }
}

pub(super) fn read(at: Option<Timestamp>, key: &'static str) -> Operation {
    Operation::Read {
        at,
        leader_check: LeaderCheck::Quorum,
        wait_policy: wait_policy(None),
        reads: vec![ReadOp::Get { key: b(key) }],
    }
}

pub(super) fn writes(writes: &[(&'static str, Option<&'static str>)]) -> Vec<Write> {
    writes.iter().map(|(key, value)| Write { key: b(key), value: value.map(b), insert: false }).collect()
}

pub(super) fn insert(key: &'static str, value: &'static str) -> Write {
    Write { key: b(key), value: Some(b(value)), insert: true }
}

pub(super) fn spans(keys: &[&'static str]) -> Vec<Span> {
    keys.iter().map(|key| Span::key(b(key))).collect()
}

pub(super) fn commit(
    term: Term,
    txn: u64,
    snapshot: Timestamp,
    reads: &[&'static str],
    puts: &[(&'static str, Option<&'static str>)],
) -> Operation {
    Operation::Commit { term, txn: id(txn), snapshot, reads: spans(reads), writes: writes(puts) }
}

pub(super) fn prepare(
    term: Term,
    txn: u64,
    snapshot: Timestamp,
    reads: &[&'static str],
    puts: &[(&'static str, Option<&'static str>)],
) -> Operation {
    Operation::Prepare {
        term,
        txn: id(txn),
        snapshot,
        reads: spans(reads),
        writes: writes(puts),
        staged: 0,
        participants: vec![1, 2],
    }
}

pub(super) fn is_conflict(result: &Result<Reply, Failure>) -> bool {
    matches!(result, Err(Failure::Refused(Refusal::Conflict { .. })))
}

pub(super) fn with_faults(change: impl FnOnce(&mut InjectedFaults)) -> Options {
    let mut options = options();
    change(&mut options.faults);
    options
}
