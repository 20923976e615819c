//! Routes requests from a gateway to the leaders of one database's replica sets, and receives those of other instances.
//!
//! A request may go to any member of a set, if necessary through a third instance, which responds with the leader that
//! it knows. A request that changes state goes to one element only, and is not retried once it may have arrived. Until
//! then, the search for the leader continues. A call that waits for a deposed leader ends as lost once the
//! [`next_leader`] responds.

mod next_leader;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use postcard::{DeserializerError, SerializerError, UnexpectedEnd};
use quorate_async_trait::async_trait;
use quorate_management::model::id_of;
use quorate_management::planning::desired_state::DatabaseDirectory;
use quorate_raft::peers::{self, Identity, MESSAGE_BYTES_MAX, Peers, Service};
use quorate_raft::{FIRST_FREE_SERVICE, InstanceId, abort_on_panic};
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::{
    Failure, LeaderCheck, Operation, ReadOp, ReadResult, Refusal, Reply, Request, Response, Sender, SenderVote, SetId,
    SetReplacement, Span, Term, Write, any_ended, is_system_key,
};
use quorate_txn::traits::{CallError, LocalReads, RemotePage, RemotePageRequest, SetRouter};
use tokio::time::Instant;

use self::next_leader::NextLeaderSearch;
use super::elements::Elements;
use super::followers::{self, FollowerUpdate};
use super::run_to_completion::RunToCompletion;
use crate::store::activity::is_periodic;
use crate::store::disk::{Disk, SpaceLevel};
use crate::store::disk_quota::DiskQuota;
use crate::store::element::{Element, SERVE_PANICKED};

mod batch;
pub(crate) mod remote_scan;
mod replicas;

/// The peer service for requests to leaders.
pub const SERVICE: u8 = FIRST_FREE_SERVICE;

/// The pause between two rounds of searching for a leader.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// How long one call searches for a leader. The caller then knows that nothing was sent, and may call again.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A call that has waited this long starts to watch for a successor. Faster calls pay only for the timer.
const WATCH_AFTER: Duration = Duration::from_millis(50);

/// A set counts as unavailable if a majority of its members is unreachable after this long.
const UNAVAILABLE_AFTER: Duration = Duration::from_millis(700);
/// A connection to a silent instance has broken by then.
const REACH_TIMEOUT: Duration = peers::SILENCE_MAX.saturating_mul(2);
/// The maximum size of a request that [runs inline](runs_inline), in bytes.
const INLINE_BYTES_MAX: usize = 2048;
/// The maximum number of keys in a brief request, and of rows in its response. Each row can be a MiB.
const INLINE_KEYS_MAX: usize = 16;
const INLINE_ROWS_MAX: usize = 2;

/// Routes requests to the replica sets of one database.
pub struct Router {
    database: u32,
    own: InstanceId,
    peers: Peers,
    elements: Weak<Elements>,
    sets: RwLock<BTreeMap<SetId, Members>>,
    set_replacements: RwLock<Vec<SetReplacement>>,
    recovering: AtomicBool,
    disk: Arc<Disk>,
    /// Management has reported a set with a nearly full disk.
    has_any_full_disk: AtomicBool,
    pub(crate) disk_quota: DiskQuota,
    /// Instances that were deleted from the grid.
    departed: RwLock<Vec<InstanceId>>,
    instance_names: RwLock<BTreeMap<InstanceId, String>>,
}

struct Members {
    /// The set's number for operators.
    number: u32,
    instances: Vec<InstanceId>,
    /// The instances whose member of the set stores no rows.
    witnesses: Vec<InstanceId>,
    preferred: Option<InstanceId>,
    /// The instance that last responded as leader.
    leader: Option<InstanceId>,
    next_leader_search: Arc<NextLeaderSearch>,
    /// The instance that serves large scans.
    scanner: Option<InstanceId>,
    /// One of the instances whose disk is nearly full, by name.
    full_disk_instance: Option<String>,
    /// All such instances, if management has found that the other copies are enough.
    tolerated_full_disks: Vec<InstanceId>,
}

impl Router {
    /// A router that knows no set yet.
    pub fn new(database: u32, peers: Peers, elements: &Arc<Elements>) -> Self {
        let own = peers.identity().instance;
        Self {
            database,
            own,
            peers,
            elements: Arc::downgrade(elements),
            sets: RwLock::default(),
            set_replacements: RwLock::default(),
            recovering: AtomicBool::new(false),
            disk: elements.disk().clone(),
            has_any_full_disk: AtomicBool::new(false),
            disk_quota: DiskQuota::default(),
            departed: RwLock::default(),
            instance_names: RwLock::default(),
        }
    }

    /// Adopts the current sets and their members.
    pub fn set_directory(&self, directory: &DatabaseDirectory) {
        let ended = directory
            .set_replacements
            .iter()
            .map(|ended| SetReplacement { set: ended.set, replacement: ended.replacement });
        self.recovering.store(directory.recovering, Ordering::Relaxed);
        *self.set_replacements.write() = ended.collect();
        let mut sets = self.sets.write();
        sets.retain(|id, _| directory.sets.iter().any(|set| set.id == *id));
        for ((set, scanner), number) in directory.sets.iter().zip(remote_scan::assign(&directory.sets)).zip(1..) {
            let instances: Vec<_> = set.members.iter().map(|member| member.instance).collect();
            let witnesses = set.members.iter().filter(|member| set.witnesses.contains(&member.element));
            let preferred = set.members.iter().find(|m| m.element == set.preferred_leader).map(|m| m.instance);
            let leader = sets.get(&set.id).and_then(|old| old.leader).filter(|leader| instances.contains(leader));
            let (full_disk_instance, tolerated_full_disks) =
                (set.low_on_disk.clone(), set.tolerated_full_disks.clone());
            let search = sets.get(&set.id).map(|old| old.next_leader_search.clone()).unwrap_or_default();
            sets.insert(
                set.id,
                Members {
                    number,
                    instances,
                    witnesses: witnesses.map(|member| member.instance).collect(),
                    preferred,
                    leader,
                    next_leader_search: search,
                    scanner,
                    full_disk_instance,
                    tolerated_full_disks,
                },
            );
        }
        self.has_any_full_disk
            .store(sets.values().any(|members| members.full_disk_instance.is_some()), Ordering::Relaxed);
    }

    /// Whether the disk of any of the set's instances is nearly full.
    pub fn has_full_disk(&self, set: SetId) -> bool {
        self.sets.read().get(&set).is_some_and(|members| {
            members.full_disk_instance.is_some()
                || (self.disk.space_level() == SpaceLevel::Short && members.instances.contains(&self.own))
        })
    }

    /// The instance whose disk keeps a set from growing, for messages. This instance's own disk does so until
    /// management tolerates it, so that the disks do not all fill up while management is unavailable.
    pub fn full_disk_instance(&self, set: SetId) -> Option<String> {
        let is_own_short = self.disk.space_level() == SpaceLevel::Short;
        if !is_own_short && !self.has_any_full_disk.load(Ordering::Relaxed) {
            return None;
        }
        let sets = self.sets.read();
        let members = sets.get(&set)?;
        let tolerated = &members.tolerated_full_disks;
        let is_own = is_own_short && members.instances.contains(&self.own) && !tolerated.contains(&self.own);
        let named = members.full_disk_instance.as_ref().filter(|_| tolerated.is_empty());
        named.map(|name| format!("instance {name}")).or_else(|| is_own.then(|| "this instance".to_owned()))
    }

    /// The number for operators of a set, or of the set that was revived in its place.
    pub fn number_of(&self, set: SetId) -> Option<u32> {
        self.sets.read().iter().find(|(id, _)| id_of(**id) == id_of(set)).map(|(_, members)| members.number)
    }

    /// Whether a set has ended, and its slots are served elsewhere.
    pub fn is_superseded(&self, set: SetId) -> bool {
        self.any_ended(&[set]) && !self.recovering.load(Ordering::Relaxed)
    }

    /// Whether one of these sets will never answer again.
    pub fn any_ended(&self, sets: &[SetId]) -> bool {
        any_ended(&self.set_replacements.read(), sets)
    }

    /// Sets the instances that were deleted from the grid.
    pub fn set_departed(&self, departed: impl Iterator<Item = InstanceId>) {
        *self.departed.write() = departed.collect();
    }

    /// Whether an instance will never run again.
    pub fn has_departed(&self, instance: InstanceId) -> bool {
        self.departed.read().contains(&instance)
    }

    /// The connections to other instances.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Whether this instance's own element leads the set, as far as it knows.
    pub fn leads(&self, set: SetId) -> bool {
        self.led_element(set).is_some()
    }

    /// Whether this instance has a loaded element of the set.
    pub fn has_element(&self, set: SetId) -> bool {
        self.element(set).is_some()
    }

    /// Whether this instance has an element of the set that is in touch with its leader, or with a majority.
    pub fn has_recent_contact(&self, set: SetId) -> bool {
        self.element(set).and_then(|element| element.group()).is_some_and(|group| group.has_recent_contact())
    }

    /// Whether some set may serve this instance: `false` only if a majority of every set is unreachable, also through
    /// other instances. It sends nothing while an element here is in touch with its set.
    pub async fn reaches_any_set(&self) -> bool {
        let sets: Vec<SetId> = self.sets.read().keys().copied().collect();
        if sets.is_empty() || sets.iter().any(|set| self.has_recent_contact(*set)) {
            return true;
        }
        let probe = async |set: SetId| loop {
            // A leader that is cut off answers heartbeats, so one of this instance is no sign of life.
            let operation = match self.leads(set) {
                true => Operation::Snapshot { at: None, leader_check: LeaderCheck::Quorum },
                false => Operation::Heartbeat,
            };
            let call = self.call(set, Request::new(Sender::Set(set), Timestamp::ZERO, operation));
            match tokio::time::timeout(REACH_TIMEOUT, call).await {
                Ok(Err(CallError::Unavailable(_))) => return Err(()),
                Ok(Err(CallError::Lost(_))) => tokio::time::sleep(RETRY_PAUSE).await,
                _ => return Ok(()),
            }
        };
        // One set usually settles it.
        let others = sets[1..].iter().map(|set| Box::pin(probe(*set)));
        probe(sets[0]).await.is_ok() || (sets.len() > 1 && futures::future::select_ok(others).await.is_ok())
    }

    /// This instance's element of the set, if it leads.
    pub fn led_element(&self, set: SetId) -> Option<Arc<Element>> {
        self.element(set).filter(|element| element.group().is_some_and(|group| group.term().is_some()))
    }

    /// About how many transactions have ended in this instance's own elements since they were loaded.
    pub fn transactions_ended(&self) -> u64 {
        let sets: Vec<SetId> = self.sets.read().keys().copied().collect();
        let ended = sets.into_iter().filter_map(|set| Some(self.element(set)?.replica().transactions_ended()));
        ended.sum::<f64>() as u64
    }

    /// The bytes that key ranges take in this instance's replica of a set, and the bytes that its disk can still take.
    pub(crate) fn local_size(&self, set: SetId, ranges: impl Iterator<Item = (Bytes, Bytes)>) -> Option<(u64, u64)> {
        let (replica, elements) = (self.element(set)?.replica(), self.elements.upgrade()?);
        Some((ranges.map(|(start, end)| replica.bytes_in(&start, &end)).sum(), elements.disk().spare()))
    }

    fn element(&self, set: SetId) -> Option<Arc<Element>> {
        self.elements.upgrade()?.serving(self.database, set)
    }

    /// The most likely leader among the instances not yet asked.
    fn candidate(&self, set: SetId, asked: &[InstanceId]) -> Option<InstanceId> {
        let sets = self.sets.read();
        let members = sets.get(&set)?;
        let is_new = |instance: &InstanceId| !asked.contains(instance);
        members.leader.filter(is_new).or_else(|| {
            let hint =
                self.element(set).and_then(|element| element.group()?.leader_hint()).map(|(_, instance)| instance);
            hint.iter().chain(&members.preferred).chain(&members.instances).copied().find(is_new)
        })
    }

    fn note_leader(&self, set: SetId, leader: Option<InstanceId>) {
        let has_changed = self.sets.read().get(&set).is_some_and(|members| members.leader != leader);
        if has_changed && let Some(members) = self.sets.write().get_mut(&set) {
            members.leader = leader.filter(|leader| members.instances.contains(leader));
        }
    }

    /// Stops preferring an instance. A successor that another call has found meanwhile stays.
    fn forget_leader(&self, set: SetId, former: InstanceId) {
        let is_noted = self.sets.read().get(&set).is_some_and(|members| members.leader == Some(former));
        if is_noted && let Some(members) = self.sets.write().get_mut(&set) {
            members.leader.take_if(|leader| *leader == former);
        }
    }

    /// Like [`Router::send`], but gives the response up as lost when another instance turns out to lead.
    async fn send_unless_deposed(&self, to: InstanceId, set: SetId, request: &Request) -> Result<Response, SendError> {
        let mut response = std::pin::pin!(self.send(to, set, request));
        // This instance's own element is not frozen, and steps down when it learns of the next leader.
        if to == self.own {
            return response.await;
        }
        let sent = Instant::now();
        if let Ok(response) = tokio::time::timeout_at(sent + WATCH_AFTER, &mut response).await {
            return response;
        }
        tokio::select! {
            biased;
            response = response => response,
            Some(next_leader) = Box::pin(self.await_next_leader(to, set, sent)) => {
                self.note_leader(set, Some(next_leader));
                Err(SendError::Lost)
            }
        }
    }

    /// Waits until another member responds as leader. `None` if the set has no other member.
    async fn await_next_leader(&self, called: InstanceId, set: SetId, sent: Instant) -> Option<InstanceId> {
        let (search, members) =
            self.sets.read().get(&set).map(|set| (set.next_leader_search.clone(), set.instances.clone()))?;
        if members == [called] {
            return None;
        }
        Some(search.await_next_leader(called, sent, &members, |member| self.probe(member, set)).await)
    }

    /// The term in which a member leads, if it does. A heartbeat that names no gateway changes nothing at its receiver.
    async fn probe(&self, member: InstanceId, set: SetId) -> Option<Term> {
        let request = Request::new(Sender::Set(set), Timestamp::ZERO, Operation::Heartbeat);
        let response = self.send(member, set, &request).await.ok()?;
        response.result.ok().and(response.term)
    }

    async fn send(&self, to: InstanceId, set: SetId, request: &Request) -> Result<Response, SendError> {
        if to == self.own {
            let element = self.element(set).ok_or(SendError::NotLoaded)?;
            let serving = abort_on_panic(SERVE_PANICKED, element.serve(request.clone())).boxed();
            if matches!(
                request.operation,
                Operation::Heartbeat
                    | Operation::Snapshot { .. }
                    | Operation::Read { .. }
                    | Operation::ReadAtGlobalSnapshot { .. }
            ) {
                return Ok(serving.await);
            }
            // Runs to completion even if the caller is cancelled: a transaction's messages are executed only once.
            if runs_inline(&request.operation) {
                return Ok(RunToCompletion::new(serving).await);
            }
            return quorate_budget::spawn_serving(serving).await.map_err(|_| SendError::Lost);
        }
        let message = encode(self.database, set, request);
        match Box::pin(self.peers.call_with_relay(to, SERVICE, message)).await {
            Ok(bytes) => decode_response(&bytes).map_err(|error| {
                tracing::error!(instance = to, set, %error, "unexpected response from an instance");
                SendError::Lost
            }),
            Err(peers::CallError::NotSent { .. }) => Err(SendError::Unreachable),
            // The service rejects a request before decoding it, so nothing was executed.
            Err(peers::CallError::Refused { .. }) => Err(SendError::NotLoaded),
            Err(peers::CallError::Lost { .. }) => Err(SendError::Lost),
        }
    }
}

/// Why one instance did not answer.
enum SendError {
    Unreachable,
    NotLoaded,
    Lost,
}

#[async_trait]
impl SetRouter for Router {
    async fn call(&self, set: SetId, request: Request) -> Result<Response, CallError> {
        let begun = Instant::now();
        loop {
            let (mut asked, mut named, mut unreachable) = (Vec::new(), None, 0);
            while let Some(to) = named.take().or_else(|| self.candidate(set, &asked)) {
                let mut hinted = None;
                match self.send_unless_deposed(to, set, &request).await {
                    Ok(Response { result: Err(Failure::NotLeader { hint }), .. }) => {
                        self.forget_leader(set, to);
                        hinted = hint;
                    }
                    Ok(response) => {
                        self.note_leader(set, Some(to));
                        return Ok(response);
                    }
                    Err(SendError::NotLoaded) => {}
                    Err(SendError::Unreachable) => unreachable += 1,
                    Err(SendError::Lost) => {
                        self.forget_leader(set, to);
                        return Err(CallError::Lost(set));
                    }
                }
                // Only after a miss, so that the usual call allocates nothing here.
                asked.push(to);
                named = hinted.filter(|hint| !asked.contains(hint));
            }
            let members = self.sets.read().get(&set).map_or(0, |members| members.instances.len());
            if (unreachable * 2 >= members && begun.elapsed() >= UNAVAILABLE_AFTER) || self.any_ended(&[set]) {
                return Err(CallError::Unavailable(set));
            }
            if begun.elapsed() >= LOOKUP_TIMEOUT {
                return Err(CallError::NotSent(set));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn sender_vote(&self, set: SetId) -> Option<SenderVote> {
        let group = self.element(set)?.group()?;
        let (leader, term) = group.vote()?;
        Some(SenderVote { voter: group.element(), leader, term })
    }

    fn leader_instance(&self, set: SetId) -> Option<InstanceId> {
        self.sets.read().get(&set)?.leader
    }

    async fn call_batch(&self, instance: InstanceId, requests: Vec<(SetId, Request)>) -> Vec<Option<Response>> {
        self.send_batch(instance, requests).await
    }

    fn is_process_gone(&self, instance: InstanceId) -> bool {
        if instance == self.own {
            return false;
        }
        // A gateway that shares no replica set with this instance may never have been called from here.
        self.peers.dial(instance);
        self.peers.has_exited(instance)
    }

    fn set_replacements(&self) -> Vec<SetReplacement> {
        self.set_replacements.read().clone()
    }

    fn local_element(&self, set: SetId) -> Option<Arc<dyn LocalReads>> {
        self.element(set).map(|element| element as Arc<dyn LocalReads>)
    }

    fn scan_instance(&self, set: SetId, start: &[u8], end: &[u8]) -> Option<InstanceId> {
        self.instance_for_scan(set, start, end)
    }

    async fn scan_at(&self, instance: InstanceId, set: SetId, request: RemotePageRequest) -> Option<RemotePage> {
        self.request_page(instance, set, request).await
    }
}

type DecodeError = DeserializerError<UnexpectedEnd, !>;

/// The most bytes that a write takes in a request beside its key and value: two lengths and two flags.
const WRITE_FRAMING_BYTES: usize = 10;

/// Database and set, then the request and, if there is one, the sender's vote in postcard.
fn encode(database: u32, set: SetId, request: &Request) -> Bytes {
    // A large buffer that grows is copied into fresh pages several times.
    let size = |write: &Write| write.key.len() + write.value.as_ref().map_or(0, Bytes::len) + WRITE_FRAMING_BYTES;
    let mut head = Vec::with_capacity(256 + request.operation.bulk_writes().iter().map(size).sum::<usize>());
    head.put_u32(database);
    head.put_u32(set);
    let bytes = match &request.sender_vote {
        Some(sender_vote) => postcard::serialize_with_flavor(&(request, sender_vote), head),
        None => postcard::serialize_with_flavor(request, head),
    };
    bytes.expect("a request has no unserialisable parts").into()
}

/// An oversized response is replaced by an error response. Rejecting the message would claim that nothing was executed.
fn encode_response(mut response: Response) -> Result<Bytes, SerializerError<!, !>> {
    let mut bytes = postcard::to_vec(&response)?;
    for examined in examined_rows(&mut response) {
        bytes.put_u32(*examined);
    }
    if bytes.len() <= MESSAGE_BYTES_MAX {
        return Ok(bytes.into());
    }
    let text = format!("a response of {} MiB exceeds the limit of {} MiB", bytes.len() >> 20, MESSAGE_BYTES_MAX >> 20);
    let result = Err(Failure::Refused(Refusal::Limit(text)));
    postcard::to_vec(&Response { result, ..response }).map(Bytes::from)
}

fn decode_response(bytes: &[u8]) -> Result<Response, DecodeError> {
    let (mut response, mut rest) = postcard::take_from_bytes(bytes)?;
    for examined in examined_rows(&mut response) {
        *examined = rest.try_get_u32().unwrap_or(0);
    }
    Ok(response)
}

/// The row counts of pushed-down scans. They follow the encoded response, where older binaries ignore them.
fn examined_rows(response: &mut Response) -> impl Iterator<Item = &mut u32> {
    let results = match &mut response.result {
        Ok(Reply::Read { results, .. }) => results.as_mut_slice(),
        _ => &mut [],
    };
    results.iter_mut().filter_map(|result| match result {
        ReadResult::Output { examined, .. } => Some(examined),
        _ => None,
    })
}

/// Receives requests for this instance's elements.
pub struct Receiver {
    /// The elements.
    pub elements: Weak<Elements>,
    /// The runtime for requests that may take long, which must stay off the Raft threads.
    pub runtime: tokio::runtime::Handle,
}

impl Service for Receiver {
    fn call(&self, _from: Identity, mut message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        if message.remaining() < 8 {
            return Box::pin(futures::future::ready(Err("the request is truncated".into())));
        }
        let (database, set) = (message.get_u32(), message.get_u32());
        if set == batch::BATCH {
            return self.serve_batch(database, message);
        }
        let element = self.elements.upgrade().and_then(|elements| elements.serving(database, set));
        let Some(element) = element else {
            let text = format!("replica set {set} of database {database} is not loaded here");
            return Box::pin(futures::future::ready(Err(text)));
        };
        // A task runs to completion even if the connection breaks.
        let response = match (message.len() <= INLINE_BYTES_MAX).then(|| decode(&message)) {
            Some(Ok(request)) if matches!(request.operation, Operation::Heartbeat | Operation::Snapshot { .. }) => {
                return Box::pin(serve(element, request));
            }
            Some(Ok(request)) if runs_inline(&request.operation) && !element.may_block() => {
                tokio::spawn(serve(element, request))
            }
            Some(request) => self.runtime.spawn(async move { serve(element, request?).await }),
            None => self.runtime.spawn(async move { serve(element, decode(&message)?).await }),
        };
        Box::pin(async move { response.await.unwrap_or_else(|e| Err(format!("the request failed: {e}"))) })
    }
}

/// Whether a short request is served on the Raft thread that received it. Looking up a few keys there, as apply does,
/// is cheaper than switching threads twice. Requests that read more, or release many locks, must not delay heartbeats.
fn runs_inline(operation: &Operation) -> bool {
    let are_few = |reads: &[Span], writes: usize| {
        reads.len() + writes <= INLINE_KEYS_MAX && reads.iter().all(|span| span.end.is_none())
    };
    match operation {
        Operation::Resolve { .. } => true,
        // The catalog rows that come with a read are in memory.
        Operation::Read { reads, .. } => {
            let is_of_row = |read: &&ReadOp| matches!(read, ReadOp::Get { key } if !is_system_key(key));
            reads.len() <= INLINE_KEYS_MAX
                && reads.iter().all(|read| matches!(read, ReadOp::Get { .. }))
                && reads.iter().filter(is_of_row).count() <= INLINE_ROWS_MAX
        }
        Operation::WithRequiredLocks(claiming) => {
            claiming.0.key_shares.len() <= INLINE_ROWS_MAX && runs_inline(&claiming.1)
        }
        Operation::LockKeys(request) => request.0.keys.len() <= INLINE_ROWS_MAX,
        Operation::LockRows(request) => request.keys.len() <= INLINE_ROWS_MAX,
        // The checks read only index entries, which are short.
        Operation::LockAndCheck(insert) => {
            insert.lock.keys.len() <= INLINE_ROWS_MAX
                && insert.checks.iter().map(|(rows, _)| 2 * rows.len()).sum::<usize>() <= INLINE_KEYS_MAX
        }
        Operation::Validate { spans, .. } => are_few(spans, 0),
        Operation::Commit { reads, writes, .. } | Operation::Prepare { reads, writes, staged: 0, .. } => {
            are_few(reads, writes.len())
        }
        _ => false,
    }
}

fn decode(message: &[u8]) -> Result<Request, String> {
    let decoded = postcard::take_from_bytes::<Request>(message).and_then(|(request, rest)| {
        let sender_vote = (!rest.is_empty()).then(|| postcard::from_bytes(rest)).transpose()?;
        Ok(Request { sender_vote, ..request })
    });
    decoded.map_err(|e| format!("decode a request: {e}"))
}

async fn serve(element: Arc<Element>, request: Request) -> Result<Bytes, String> {
    let requester = match &request.sender {
        Sender::Gateway(status) if !is_periodic(&request.operation) => Some(status.gateway.instance()),
        _ => None,
    };
    let moves_reader = followers::advances_reader_snapshot(&request.operation);
    let response = abort_on_panic(SERVE_PANICKED, element.serve(request)).await;
    if let Some(requester) = requester
        && let Some(group) = element.group()
    {
        match FollowerUpdate::after(&response.result, moves_reader) {
            FollowerUpdate::Nothing => {}
            FollowerUpdate::EveryCommit => group.request_eager_commit_updates(requester),
            FollowerUpdate::CommitIndex(index) => group.request_commit_update(requester, index),
        }
    }
    encode_response(response).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use quorate_txn::protocol::{TxnId, WaitPolicy};

    use super::*;
    use crate::store::catalog::table_key;

    #[test]
    fn large_reads_are_not_served_on_raft_threads() {
        let (txn, snapshot, key) = (TxnId(1), Timestamp::ZERO, Span::key(Bytes::from_static(b"a")));
        let prepare = |reads, staged| Operation::Prepare {
            term: 1,
            txn,
            snapshot,
            reads,
            writes: Vec::new(),
            staged,
            participants: vec![1],
        };
        let with = |spans: Vec<Span>| {
            let commit = Operation::Commit { term: 1, txn, snapshot, reads: spans.clone(), writes: Vec::new() };
            let validate = Operation::Validate {
                txn: None,
                snapshot,
                spans: spans.clone(),
                advance_to: None,
                leader_check: LeaderCheck::Quorum,
            };
            [commit, validate, prepare(spans, 0)].each_ref().map(runs_inline)
        };
        assert_eq!(with(vec![key.clone()]), [true; 3]);
        assert_eq!(with(vec![key.clone(); INLINE_KEYS_MAX + 1]), [false; 3]);
        assert_eq!(with(vec![key, Span::range(Bytes::from_static(b"b"), Bytes::from_static(b"c"))]), [false; 3]);
        assert!(!runs_inline(&prepare(Vec::new(), 1)), "its staged writes are a range");

        let wait_policy = WaitPolicy { txn: None, age: 0, holds_locks: false, limit_ms: 1 };
        let read = |reads: Vec<ReadOp>| {
            runs_inline(&Operation::Read { at: None, leader_check: LeaderCheck::Quorum, wait_policy, reads })
        };
        let (row, catalog_row) = (ReadOp::Get { key: Bytes::from_static(b"a") }, ReadOp::Get { key: table_key(1) });
        assert!(read([vec![catalog_row; 4], vec![row.clone(); INLINE_ROWS_MAX]].concat()));
        assert!(!read(vec![row; INLINE_ROWS_MAX + 1]));
        let (start, end) = (Bytes::from_static(b"b"), Bytes::from_static(b"c"));
        assert!(!read(vec![ReadOp::Scan { start, end, reverse: false, rows_max: 1, bytes_max: 1, pushdown: None }]));
    }

    #[test]
    fn row_counts_arrive_and_older_binaries_neither_send_nor_need_them() {
        let response = |examined| {
            let output = ReadResult::Output { result: Ok(Bytes::from_static(b"x")), resume: None, examined };
            let results = vec![ReadResult::Value(None), output];
            let result = Ok(Reply::Read { snapshot: Timestamp::ZERO, index: 1, results });
            Response { clock: Timestamp::ZERO, term: Some(1), result }
        };
        let (new, old) = (encode_response(response(700)).unwrap(), postcard::to_vec(&response(700)).unwrap());
        assert_eq!(decode_response(&new), Ok(response(700)));
        assert_eq!(postcard::from_bytes(&new), Ok(response(0)));
        assert_eq!(decode_response(&old), Ok(response(0)));
    }

    #[test]
    fn a_sender_vote_round_trips_and_older_binaries_ignore_it() {
        let plain = Request::new(
            Sender::Set(2),
            Timestamp::ZERO,
            Operation::Snapshot { at: None, leader_check: LeaderCheck::Quorum },
        );
        let with_vote =
            Request { sender_vote: Some(SenderVote { voter: u64::MAX, leader: 4, term: 7 }), ..plain.clone() };
        for request in [&plain, &with_vote] {
            let message = &encode(1, 2, request)[8..];
            assert_eq!(decode(message).as_ref(), Ok(request));
            assert_eq!(postcard::from_bytes(message).as_ref(), Ok(&plain));
        }
    }
}
