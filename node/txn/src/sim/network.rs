//! The simulated network. Messages are delayed, lost before or after their execution, duplicated, or delivered to a
//! deposed leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use quorate_async_trait::async_trait;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::log::{Process, SimSet};
use crate::clock::Timestamp;
use crate::protocol::{
    Failure, LogIndex, Operation, ReadOp, ReadResponse, Request, Response, SenderVote, SetId, SetReplacement, any_ended,
};
use crate::rng::Rng;
use crate::traits::{CallError, LocalReads, SetRouter};

/// The network's faults, in percent of messages. They stop once [`Network::healed`] is set.
#[derive(Clone, Debug, Default)]
pub(crate) struct NetworkFaults {
    pub(crate) slow: usize,
    pub(crate) slow_ms: usize,
    pub(crate) not_sent: usize,
    pub(crate) request_lost: usize,
    pub(crate) response_lost: usize,
    pub(crate) duplicated: usize,
    /// The share of a set's messages that go to a deposed leader, if it has one.
    pub(crate) to_deposed: usize,
    /// Messages carry the sender's clock, like real ones. Otherwise the sets' clocks are unrelated.
    pub(crate) clocks: bool,
}

#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) rng: Arc<Rng>,
    pub(crate) faults: NetworkFaults,
    pub(crate) healed: AtomicBool,
    sets: Vec<Weak<SimSet>>,
    /// The number of executed messages.
    pub(crate) served: AtomicUsize,
    scripted: Mutex<ScriptedFaults>,
    /// The sets that were removed or replaced, each with the time of that decision.
    pub(crate) set_replacements: Mutex<Vec<(Instant, SetReplacement)>>,
    router_count: AtomicUsize,
}

/// The faults that a script has requested.
#[derive(Debug, Default)]
struct ScriptedFaults {
    skips_random_delays: bool,
    rules: Vec<Rule>,
    /// Sets whose messages go to the deposed leader.
    to_deposed: BTreeSet<SetId>,
    /// The last commit or prepare request.
    last: Option<(SetId, Request)>,
}

/// A fault for the messages of one kind to one set.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    set: SetId,
    kind: String,
    fault: MessageFault,
}

#[derive(Clone, Debug)]
enum MessageFault {
    /// The messages stay in transit until the semaphore is closed.
    Held(Arc<Semaphore>),
    /// The next request never arrives.
    RequestLost,
    /// The response to the next request never arrives.
    ResponseLost,
}

impl Rule {
    pub(crate) fn hold(set: SetId, kind: &str) -> Rule {
        Rule { set, kind: kind.into(), fault: MessageFault::Held(Arc::new(Semaphore::new(0))) }
    }

    pub(crate) fn lose(set: SetId, kind: &str, is_response: bool) -> Rule {
        Rule {
            set,
            kind: kind.into(),
            fault: if is_response { MessageFault::ResponseLost } else { MessageFault::RequestLost },
        }
    }
}

fn kind(operation: &Operation) -> String {
    let text = format!("{:?}", operation.without_required_locks()).to_lowercase();
    text.chars().take_while(|c| c.is_alphanumeric()).collect()
}

impl Network {
    pub(crate) fn new(rng: Arc<Rng>, network_faults: NetworkFaults, sets: &[Arc<SimSet>]) -> Arc<Self> {
        let sets = sets.iter().map(Arc::downgrade).collect();
        Arc::new(Network {
            rng,
            faults: network_faults,
            healed: AtomicBool::new(false),
            sets,
            served: AtomicUsize::new(0),
            scripted: Mutex::default(),
            set_replacements: Mutex::default(),
            router_count: AtomicUsize::new(0),
        })
    }

    fn set(&self, set: SetId) -> Option<Arc<SimSet>> {
        self.sets[set as usize - 1].upgrade()
    }

    fn injects_fault(&self, percent: usize) -> bool {
        percent > 0 && !self.healed.load(Ordering::Relaxed) && self.rng.chance(percent)
    }

    pub(crate) fn disable_random_delays(&self) {
        self.scripted.lock().skips_random_delays = true;
    }

    pub(crate) fn add_rule(&self, rule: Rule) {
        self.scripted.lock().rules.push(rule);
    }

    /// Delivers the messages that are held for a set.
    pub(crate) fn release(&self, set: SetId) {
        self.scripted.lock().rules.retain(|rule| {
            if rule.set == set
                && let MessageFault::Held(gate) = &rule.fault
            {
                gate.close();
            }
            rule.set != set
        });
    }

    pub(crate) fn route_to_deposed(&self, set: SetId, on: bool) {
        let mut scripted = self.scripted.lock();
        if on {
            scripted.to_deposed.insert(set);
        } else {
            scripted.to_deposed.remove(&set);
        }
    }

    /// Delivers the last commit or prepare request again.
    pub(crate) async fn redeliver_last(self: Arc<Self>) {
        let last = self.scripted.lock().last.clone();
        if let Some((set, request)) = last {
            self.execute(set, request).await;
        }
    }

    /// The scripted fault for a message. A loss happens only once.
    fn scripted_fault(&self, set: SetId, operation: &Operation) -> Option<MessageFault> {
        let mut scripted = self.scripted.lock();
        let index = scripted.rules.iter().position(|rule| rule.set == set && rule.kind == kind(operation))?;
        match scripted.rules[index].fault.clone() {
            held @ MessageFault::Held(_) => Some(held),
            lost => {
                scripted.rules.remove(index);
                Some(lost)
            }
        }
    }

    async fn delay(&self) {
        if self.scripted.lock().skips_random_delays {
            return;
        }
        let slow = self.injects_fault(self.faults.slow);
        let max_ms = if slow { self.faults.slow_ms } else { 2 };
        tokio::time::sleep(self.rng.ms(0, max_ms)).await;
    }

    /// The replica that receives a message for the leader.
    fn receiver(&self, set: &SimSet) -> Process {
        let deposed = set.deposed();
        let is_scripted = self.scripted.lock().to_deposed.contains(&set.set);
        let replica = if is_scripted && !deposed.is_empty() {
            deposed[0]
        } else if !deposed.is_empty() && self.injects_fault(self.faults.to_deposed) {
            *self.rng.pick(&deposed)
        } else {
            set.leader()
        };
        set.process(replica)
    }

    async fn execute(self: Arc<Self>, to: SetId, mut request: Request) -> Option<Response> {
        if !self.faults.clocks {
            request.clock = Timestamp::ZERO;
        }
        let process = self.receiver(&*self.set(to)?);
        let number = self.served.fetch_add(1, Ordering::Relaxed);
        let is_heartbeat = request.operation == Operation::Heartbeat;
        if !is_heartbeat {
            super::trace(|| format!("  > {number} to set {to}: {:?}", request.operation));
        }
        let mut response = process.run(process.element.serve(request)).await?;
        if !is_heartbeat {
            super::trace(|| format!("  < {number} from set {to} in {:?}: {:?}", response.term, response.result));
        }
        if !self.faults.clocks {
            response.clock = Timestamp::ZERO;
        }
        Some(response)
    }
}

/// Whether the network may deliver this message twice although it was sent once.
fn may_be_duplicated(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::Commit { .. }
            | Operation::Prepare { .. }
            | Operation::Stage { .. }
            | Operation::Backfill(_)
            | Operation::Resolve { .. }
            | Operation::Lock { .. }
            | Operation::LockRows(_)
            | Operation::LockScanned(_)
            | Operation::Unlock { .. }
            | Operation::UnlockKeys { .. }
            | Operation::LockKeys(_)
            | Operation::LockAndCheck(_)
            | Operation::ReleaseLocks(..)
            | Operation::WithRequiredLocks(_)
    )
}

/// The network as one instance uses it.
pub(crate) struct SimRouter {
    pub(crate) network: Arc<Network>,
    /// The index of the replica, in every set, at which this instance's gateway reads.
    pub(crate) local_replica: Option<usize>,
    /// An injected fault: a follower serves reads before it has applied the leader's log index.
    pub(crate) skip_index_wait: bool,
    pub(crate) false_leases: bool,
    pub(crate) calls_local_leader: bool,
    /// An injected fault: each request carries the sender's vote (rule 7, ReadIndex) as it was at the previous request.
    pub(crate) stale_votes: Option<Mutex<BTreeMap<SetId, SenderVote>>>,
    /// The number of set replacements that this router knows from the start, and the delay before it learns of later
    /// ones.
    pub(crate) replacement_lag: (usize, Duration),
    /// Whether this router often delays `Resolve` requests (transaction outcomes) much longer than other messages.
    pub(crate) delays_outcomes: bool,
}

impl SimRouter {
    /// A router for an instance without replicas.
    pub(crate) fn new(network: &Arc<Network>) -> SimRouter {
        let lag = [0, 400, 30, 3000, 5][network.router_count.fetch_add(1, Ordering::Relaxed) % 5];
        let replacement_lag = (network.set_replacements.lock().len(), Duration::from_millis(lag));
        SimRouter {
            network: Arc::clone(network),
            local_replica: None,
            skip_index_wait: false,
            false_leases: false,
            calls_local_leader: false,
            stale_votes: None,
            replacement_lag,
            delays_outcomes: false,
        }
    }

    fn current_vote(&self, id: SetId) -> Option<SenderVote> {
        let set = self.network.set(id)?;
        Some(set.sender_vote(self.local_replica? % set.replicas()))
    }
}

#[async_trait]
impl SetRouter for SimRouter {
    fn sender_vote(&self, id: SetId) -> Option<SenderVote> {
        self.stale_votes.as_ref().map_or_else(|| self.current_vote(id), |early| early.lock().get(&id).copied())
    }

    fn leader_instance(&self, _: SetId) -> Option<u32> {
        Some(1)
    }

    /// Sends each request separately. Each can then fail on its own, which covers more cases than a real batch.
    async fn call_batch(&self, _: u32, requests: Vec<(SetId, Request)>) -> Vec<Option<Response>> {
        let calls = requests.into_iter().map(|(set, request)| self.call(set, request));
        futures::future::join_all(calls).await.into_iter().map(Result::ok).collect()
    }

    async fn call(&self, set: SetId, request: Request) -> Result<Response, CallError> {
        let net = &self.network;
        if let Some(early) = self.stale_votes.as_ref().filter(|_| request.operation.needs_quorum_check()) {
            early.lock().extend(self.current_vote(set).map(|vote| (set, vote)));
        }
        if any_ended(&self.set_replacements(), &[set]) {
            return Err(CallError::Unavailable(set));
        }
        let fault = net.scripted_fault(set, &request.operation);
        if matches!(request.operation.without_required_locks(), Operation::Commit { .. } | Operation::Prepare { .. }) {
            net.scripted.lock().last = Some((set, request.clone()));
        }
        if matches!(fault, Some(MessageFault::RequestLost)) {
            return Err(CallError::Lost(set));
        }
        if self.delays_outcomes && matches!(request.operation, Operation::Resolve { .. }) && net.injects_fault(50) {
            tokio::time::sleep(net.rng.ms(0, 1000)).await;
        }
        net.delay().await;
        if net.injects_fault(net.faults.not_sent) {
            return Err(CallError::NotSent(set));
        }
        if net.injects_fault(net.faults.request_lost) {
            tokio::time::sleep(net.rng.ms(1, 200)).await;
            return Err(CallError::Lost(set));
        }
        let duplicate = (may_be_duplicated(&request.operation) && net.injects_fault(net.faults.duplicated))
            .then(|| request.clone());
        // The request is executed even if the caller stops waiting.
        let network = Arc::clone(net);
        let held = if let Some(MessageFault::Held(gate)) = &fault { Some(Arc::clone(gate)) } else { None };
        let executed = tokio::spawn(async move {
            if let Some(gate) = held {
                // Closing the semaphore releases the message. It is then delivered even if its sender has died.
                let _ = gate.acquire().await;
            }
            let response = Arc::clone(&network).execute(set, request).await;
            // After `NotLeader`, no copy of a request may be executed. `SetRouter::call` guarantees that.
            let refused = matches!(&response, Some(Response { result: Err(Failure::NotLeader { .. }), .. }));
            if let (Some(duplicate), false) = (duplicate, refused) {
                tokio::spawn(async move {
                    let max_ms = if network.rng.chance(50) { 30 } else { 1500 };
                    tokio::time::sleep(network.rng.ms(0, max_ms)).await;
                    network.execute(set, duplicate).await;
                });
            }
            response
        });
        let response = executed.await.ok().flatten().ok_or(CallError::Lost(set))?;
        if matches!(fault, Some(MessageFault::ResponseLost)) {
            return Err(CallError::Lost(set));
        }
        net.delay().await;
        if net.injects_fault(net.faults.response_lost) {
            tokio::time::sleep(net.rng.ms(1, 200)).await;
            return Err(CallError::Lost(set));
        }
        Ok(response)
    }

    fn set_replacements(&self) -> Vec<SetReplacement> {
        let ((known_at_start, lag), all) = (self.replacement_lag, self.network.set_replacements.lock());
        let known =
            all.iter().enumerate().take_while(|(number, (at, _))| *number < known_at_start || at.elapsed() >= lag);
        known.map(|(_, (_, ended))| *ended).collect()
    }

    fn local_element(&self, set: SetId) -> Option<Arc<dyn LocalReads>> {
        let set = self.network.set(set)?;
        let process = set.process(self.local_replica? % set.replicas());
        let committed = if self.false_leases { 0 } else { set.committed() };
        let (skip_index_wait, serves_calls) = (self.skip_index_wait, self.calls_local_leader);
        Some(Arc::new(SimLocalElement { process, skip_index_wait, serves_calls, committed }))
    }
}

struct SimLocalElement {
    process: Process,
    skip_index_wait: bool,
    serves_calls: bool,
    /// The commit index that this element would have applied if it held a valid read lease.
    committed: LogIndex,
}

#[async_trait]
impl LocalReads for SimLocalElement {
    fn applied(&self) -> LogIndex {
        if self.skip_index_wait { LogIndex::MAX } else { LocalReads::applied(&*self.process.element) }
    }

    fn newest_snapshot(&self) -> (Timestamp, LogIndex) {
        self.process.element.newest_snapshot()
    }

    fn is_current(&self) -> bool {
        self.process.element.applied() >= self.committed
    }

    fn serve_at_once(&self, request: &Request) -> Option<Response> {
        let serving =
            self.serves_calls.then(|| self.process.run(async { self.process.element.serve_at_once(request) }));
        let response = serving?.now_or_never()???;
        super::trace(|| format!("  = plain call {:?}: {:?}", request.operation, response.result));
        Some(response)
    }

    async fn wait_applied(&self, index: LogIndex, limit: Duration) -> bool {
        self.process.run(LocalReads::wait_applied(&*self.process.element, index, limit)).await.unwrap_or(false)
    }

    fn read(&self, at: Timestamp, is_global: bool, reads: &[ReadOp]) -> Option<ReadResponse> {
        LocalReads::read(&*self.process.element, at, is_global, reads)
    }
}
