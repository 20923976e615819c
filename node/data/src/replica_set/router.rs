//! Routes requests from a gateway to the leaders of one database's replica sets, and receives those of other instances.
//!
//! Any member of a set may be asked, if necessary through a third instance, and responds with the leader that it knows.
//! A request that changes state goes to one element only, and is not retried once it may have arrived. Until then, the
//! search for the leader continues. A call that waits for a deposed leader ends as lost once a [`successor`] responds.

mod successor;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use quorate_async_trait::async_trait;
use quorate_management::model::id_of;
use quorate_management::planning::desired_state::DatabaseDirectory;
use quorate_raft::peers::{self, Identity, MESSAGE_BYTES_MAX, Peers, Service};
use quorate_raft::{FIRST_FREE_SERVICE, InstanceId, vital};
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::{
    Failure, Operation, ReadOp, ReadResult, Refusal, Reply, Request, Response, Sender, SetId, Span, Succession, Term,
    Voucher, any_ended, is_system_key,
};
use quorate_txn::traits::{CallError, LocalReads, RemotePage, RemotePageRequest, Sets};
use tokio::time::Instant;

use self::successor::SuccessorSearch;
use super::elements::Elements;
use super::followers::{self, FollowerUpdate};
use super::run_to_completion::RunToCompletion;
use crate::store::activity::is_regular;
use crate::store::disk::{Disk, SpaceLevel};
use crate::store::element::Element;

mod batch;
pub(crate) mod remote_scan;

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
/// The maximum size of a [brief](is_brief) request, in bytes.
const BRIEF: usize = 2048;
/// The maximum number of keys in a brief request, and of rows in its response. Each row can be a MiB.
const BRIEF_KEYS: usize = 16;
const BRIEF_ROWS: usize = 2;

/// The fatal error after a panic, which may have left the element's state inconsistent.
const SERVING: &str = "the service of a replica set panicked";

/// Routes requests to the replica sets of one database.
pub struct Router {
    database: u32,
    own: InstanceId,
    peers: Peers,
    elements: Weak<Elements>,
    sets: RwLock<BTreeMap<SetId, Members>>,
    successions: RwLock<Vec<Succession>>,
    recovering: AtomicBool,
    disk: Arc<Disk>,
    /// Management has reported a set with a nearly full disk.
    any_short: AtomicBool,
    /// Instances that were deleted from the grid.
    departed: RwLock<Vec<InstanceId>>,
}

struct Members {
    /// The set's number for operators.
    number: u32,
    instances: Vec<InstanceId>,
    preferred: Option<InstanceId>,
    /// The instance that last responded as leader.
    leader: Option<InstanceId>,
    search: Arc<SuccessorSearch>,
    /// The instance that serves large scans.
    scanner: Option<InstanceId>,
    /// One of the instances whose disk is nearly full, by name.
    short_of_room: Option<String>,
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
            successions: RwLock::default(),
            recovering: AtomicBool::new(false),
            disk: elements.disk().clone(),
            any_short: AtomicBool::new(false),
            departed: RwLock::default(),
        }
    }

    /// Adopts the current sets and their members.
    pub fn set_directory(&self, directory: &DatabaseDirectory) {
        let ended = directory.successions.iter().map(|ended| Succession { set: ended.set, successor: ended.successor });
        self.recovering.store(directory.recovering, Ordering::Relaxed);
        *self.successions.write() = ended.collect();
        let mut sets = self.sets.write();
        sets.retain(|known, _| directory.sets.iter().any(|set| set.id == *known));
        for ((set, scanner), number) in directory.sets.iter().zip(remote_scan::assign(&directory.sets)).zip(1..) {
            let instances: Vec<_> = set.members.iter().map(|member| member.instance).collect();
            let preferred = set.members.iter().find(|m| m.element == set.preferred_leader).map(|m| m.instance);
            let leader = sets.get(&set.id).and_then(|known| known.leader).filter(|leader| instances.contains(leader));
            let (short_of_room, tolerated_full_disks) = (set.short_of_room.clone(), set.tolerated_full_disks.clone());
            let search = sets.get(&set.id).map(|known| known.search.clone()).unwrap_or_default();
            sets.insert(
                set.id,
                Members { number, instances, preferred, leader, search, scanner, short_of_room, tolerated_full_disks },
            );
        }
        self.any_short.store(sets.values().any(|members| members.short_of_room.is_some()), Ordering::Relaxed);
    }

    /// Whether the disk of any of the set's instances is nearly full.
    pub fn has_full_disk(&self, set: SetId) -> bool {
        self.sets.read().get(&set).is_some_and(|members| {
            members.short_of_room.is_some()
                || (self.disk.space_level() == SpaceLevel::Short && members.instances.contains(&self.own))
        })
    }

    /// The instance whose disk keeps a set from growing, for messages. This instance's own disk does so until
    /// management tolerates it, so that the disks do not all fill up while management is unavailable.
    pub fn short_of_room(&self, set: SetId) -> Option<String> {
        let is_own_short = self.disk.space_level() == SpaceLevel::Short;
        if !is_own_short && !self.any_short.load(Ordering::Relaxed) {
            return None;
        }
        let sets = self.sets.read();
        let members = sets.get(&set)?;
        let tolerated = &members.tolerated_full_disks;
        let is_own = is_own_short && members.instances.contains(&self.own) && !tolerated.contains(&self.own);
        let named = members.short_of_room.as_ref().filter(|_| tolerated.is_empty());
        named.map(|name| format!("instance {name}")).or_else(|| is_own.then(|| "this instance".to_owned()))
    }

    /// The number for operators of a set, or of the set that was revived in its place.
    pub fn number_of(&self, set: SetId) -> Option<u32> {
        self.sets.read().iter().find(|(known, _)| id_of(**known) == id_of(set)).map(|(_, members)| members.number)
    }

    /// Whether a set has ended, and its slots are served elsewhere.
    pub fn is_superseded(&self, set: SetId) -> bool {
        self.any_ended(&[set]) && !self.recovering.load(Ordering::Relaxed)
    }

    /// Whether one of these sets will never answer again.
    pub fn any_ended(&self, sets: &[SetId]) -> bool {
        any_ended(&self.successions.read(), sets)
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
        self.led(set).is_some()
    }

    /// Whether this instance has a loaded element of the set.
    pub fn has_element(&self, set: SetId) -> bool {
        self.element(set).is_some()
    }

    /// Whether this instance has an element of the set that is in touch with its leader, or with a majority.
    pub fn is_in_touch(&self, set: SetId) -> bool {
        self.element(set).and_then(|element| element.group()).is_some_and(|group| group.is_in_touch())
    }

    /// Whether some set may serve this instance: `false` only if a majority of every set is unreachable, also through
    /// other instances. It sends nothing while an element here is in touch with its set.
    pub async fn reaches_any_set(&self) -> bool {
        let sets: Vec<SetId> = self.sets.read().keys().copied().collect();
        if sets.is_empty() || sets.iter().any(|set| self.is_in_touch(*set)) {
            return true;
        }
        let probe = async |set: SetId| loop {
            // A leader that is cut off answers heartbeats, so one of this instance is no sign of life.
            let operation = match self.leads(set) {
                true => Operation::Snapshot { at: None, proof: true },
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
    pub fn led(&self, set: SetId) -> Option<Arc<Element>> {
        self.element(set).filter(|element| element.group().is_some_and(|group| group.term().is_some()))
    }

    /// About how many transactions have ended in this instance's own elements since they were loaded.
    pub fn transactions_ended(&self) -> u64 {
        let sets: Vec<SetId> = self.sets.read().keys().copied().collect();
        let ended = sets.into_iter().filter_map(|set| Some(self.element(set)?.replica().transactions_ended()));
        ended.sum::<f64>() as u64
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
        let is_news = self.sets.read().get(&set).is_some_and(|members| members.leader != leader);
        if is_news && let Some(members) = self.sets.write().get_mut(&set) {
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

    /// Like [`Router::ask`], but gives the response up as lost when another instance turns out to lead.
    async fn ask_unless_deposed(&self, to: InstanceId, set: SetId, request: &Request) -> Result<Response, Miss> {
        let mut response = std::pin::pin!(self.ask(to, set, request));
        // This instance's own element is not frozen, and steps down when it hears of a successor.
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
            Some(successor) = Box::pin(self.successor_of(to, set, sent)) => {
                self.note_leader(set, Some(successor));
                Err(Miss::Lost)
            }
        }
    }

    /// Waits until another member responds as leader. `None` if the set has no other member.
    async fn successor_of(&self, called: InstanceId, set: SetId, sent: Instant) -> Option<InstanceId> {
        let (search, members) = self.sets.read().get(&set).map(|set| (set.search.clone(), set.instances.clone()))?;
        if members == [called] {
            return None;
        }
        Some(search.successor_of(called, sent, &members, |member| self.probe(member, set)).await)
    }

    /// The term in which a member leads, if it does. A heartbeat that names no gateway changes nothing at its receiver.
    async fn probe(&self, member: InstanceId, set: SetId) -> Option<Term> {
        let request = Request::new(Sender::Set(set), Timestamp::ZERO, Operation::Heartbeat);
        let response = self.ask(member, set, &request).await.ok()?;
        response.result.ok().and(response.term)
    }

    async fn ask(&self, to: InstanceId, set: SetId, request: &Request) -> Result<Response, Miss> {
        if to == self.own {
            let element = self.element(set).ok_or(Miss::Elsewhere)?;
            let serving = vital(SERVING, element.serve(request.clone())).boxed();
            if matches!(
                request.operation,
                Operation::Heartbeat | Operation::Snapshot { .. } | Operation::Read { .. } | Operation::ReadCut { .. }
            ) {
                return Ok(serving.await);
            }
            // Runs to completion even if the caller is cancelled: a transaction's messages are executed only once.
            if is_brief(&request.operation) {
                return Ok(RunToCompletion::new(serving).await);
            }
            return tokio::spawn(serving).await.map_err(|_| Miss::Lost);
        }
        let message = encode(self.database, set, request);
        match Box::pin(self.peers.call_around(to, SERVICE, message)).await {
            Ok(bytes) => decode_response(&bytes).map_err(|error| {
                tracing::error!(instance = to, set, %error, "unexpected response from an instance");
                Miss::Lost
            }),
            Err(peers::CallError::NotSent { .. }) => Err(Miss::Unreachable),
            // The service rejects a request before decoding it, so nothing was executed.
            Err(peers::CallError::Refused { .. }) => Err(Miss::Elsewhere),
            Err(peers::CallError::Lost { .. }) => Err(Miss::Lost),
        }
    }
}

/// Why one instance did not answer.
enum Miss {
    Unreachable,
    Elsewhere,
    Lost,
}

#[async_trait]
impl Sets for Router {
    async fn call(&self, set: SetId, request: Request) -> Result<Response, CallError> {
        let begun = Instant::now();
        loop {
            let (mut asked, mut named, mut unreachable) = (Vec::new(), None, 0);
            while let Some(to) = named.take().or_else(|| self.candidate(set, &asked)) {
                let mut hinted = None;
                match self.ask_unless_deposed(to, set, &request).await {
                    Ok(Response { result: Err(Failure::NotLeader { hint }), .. }) => {
                        self.forget_leader(set, to);
                        hinted = hint;
                    }
                    Ok(response) => {
                        self.note_leader(set, Some(to));
                        return Ok(response);
                    }
                    Err(Miss::Elsewhere) => {}
                    Err(Miss::Unreachable) => unreachable += 1,
                    Err(Miss::Lost) => {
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

    fn voucher(&self, set: SetId) -> Option<Voucher> {
        let group = self.element(set)?.group()?;
        let (leader, term) = group.vote()?;
        Some(Voucher { voter: group.element(), leader, term })
    }

    fn leader_instance(&self, set: SetId) -> Option<InstanceId> {
        self.sets.read().get(&set)?.leader
    }

    async fn call_batch(&self, instance: InstanceId, requests: Vec<(SetId, Request)>) -> Vec<Option<Response>> {
        self.ask_batch(instance, requests).await
    }

    fn is_process_gone(&self, instance: InstanceId) -> bool {
        if instance == self.own {
            return false;
        }
        // A gateway that shares no replica set with this instance may never have been called from here.
        self.peers.dial(instance);
        self.peers.has_ended(instance)
    }

    fn successions(&self) -> Vec<Succession> {
        self.successions.read().clone()
    }

    fn local(&self, set: SetId) -> Option<Arc<dyn LocalReads>> {
        self.element(set).map(|element| element as Arc<dyn LocalReads>)
    }

    fn scan_instance(&self, set: SetId, start: &[u8], end: &[u8]) -> Option<InstanceId> {
        self.instance_for_scan(set, start, end)
    }

    async fn scan_at(&self, instance: InstanceId, set: SetId, request: RemotePageRequest) -> Option<RemotePage> {
        self.ask_page(instance, set, request).await
    }
}

/// Database and set, then the request and, if there is one, its voucher in postcard.
fn encode(database: u32, set: SetId, request: &Request) -> Bytes {
    let mut head = Vec::with_capacity(256);
    head.put_u32(database);
    head.put_u32(set);
    let bytes = match &request.voucher {
        Some(voucher) => postcard::to_extend(&(request, voucher), head),
        None => postcard::to_extend(request, head),
    };
    bytes.expect("a request has no unserialisable parts").into()
}

/// An oversized response is replaced by an error response. Rejecting the message would claim that nothing was executed.
fn encode_response(mut response: Response) -> postcard::Result<Bytes> {
    let mut bytes = postcard::to_stdvec(&response)?;
    for examined in examined_rows(&mut response) {
        bytes.put_u32(*examined);
    }
    if bytes.len() <= MESSAGE_BYTES_MAX {
        return Ok(bytes.into());
    }
    let text = format!("a response of {} MiB exceeds the limit of {} MiB", bytes.len() >> 20, MESSAGE_BYTES_MAX >> 20);
    let result = Err(Failure::Refused(Refusal::Limit(text)));
    postcard::to_stdvec(&Response { result, ..response }).map(Bytes::from)
}

fn decode_response(bytes: &[u8]) -> postcard::Result<Response> {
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
        let answer = match (message.len() <= BRIEF).then(|| decode(&message)) {
            Some(Ok(request)) if matches!(request.operation, Operation::Heartbeat | Operation::Snapshot { .. }) => {
                return Box::pin(serve(element, request));
            }
            Some(Ok(request)) if is_brief(&request.operation) && !element.may_block() => {
                tokio::spawn(serve(element, request))
            }
            Some(request) => self.runtime.spawn(async move { serve(element, request?).await }),
            None => self.runtime.spawn(async move { serve(element, decode(&message)?).await }),
        };
        Box::pin(async move { answer.await.unwrap_or_else(|e| Err(format!("the request failed: {e}"))) })
    }
}

/// Whether a short request is served on the Raft thread that received it. Looking up a few keys there, as apply does,
/// is cheaper than switching threads twice. Requests that read more, or release many locks, must not delay heartbeats.
fn is_brief(operation: &Operation) -> bool {
    let are_few = |reads: &[Span], writes: usize| {
        reads.len() + writes <= BRIEF_KEYS && reads.iter().all(|span| span.end.is_none())
    };
    match operation {
        Operation::Resolve { .. } => true,
        // The catalog rows that come with a read are in memory.
        Operation::Read { reads, .. } => {
            let is_of_row = |read: &&ReadOp| matches!(read, ReadOp::Get { key } if !is_system_key(key));
            reads.len() <= BRIEF_KEYS
                && reads.iter().all(|read| matches!(read, ReadOp::Get { .. }))
                && reads.iter().filter(is_of_row).count() <= BRIEF_ROWS
        }
        Operation::Claiming(claiming) => claiming.0.key_shares.len() <= BRIEF_ROWS && is_brief(&claiming.1),
        Operation::LockKeys(request) => request.0.keys.len() <= BRIEF_ROWS,
        Operation::LockRows(request) => request.keys.len() <= BRIEF_ROWS,
        Operation::Validate { spans, .. } => are_few(spans, 0),
        Operation::Commit { reads, writes, .. } | Operation::Prepare { reads, writes, staged: 0, .. } => {
            are_few(reads, writes.len())
        }
        _ => false,
    }
}

fn decode(message: &[u8]) -> Result<Request, String> {
    let decoded = postcard::take_from_bytes::<Request>(message).and_then(|(request, rest)| {
        let voucher = (!rest.is_empty()).then(|| postcard::from_bytes(rest)).transpose()?;
        Ok(Request { voucher, ..request })
    });
    decoded.map_err(|e| format!("decode a request: {e}"))
}

async fn serve(element: Arc<Element>, request: Request) -> Result<Bytes, String> {
    let asker = match &request.sender {
        Sender::Gateway(status) if !is_regular(&request.operation) => Some(status.gateway.instance()),
        _ => None,
    };
    let moves_reader = followers::moves_reader(&request.operation);
    let response = vital(SERVING, element.serve(request)).await;
    if let Some(asker) = asker
        && let Some(group) = element.group()
    {
        match FollowerUpdate::after(&response.result, moves_reader) {
            FollowerUpdate::Nothing => {}
            FollowerUpdate::EveryCommit => group.keep_informed(asker),
            FollowerUpdate::CommitIndex(index) => group.tell_committed(asker, index),
        }
    }
    encode_response(response).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use quorate_txn::protocol::{Patience, TxnId};

    use super::*;
    use crate::store::catalog::table_key;

    #[test]
    fn nothing_that_reads_much_is_served_beside_consensus() {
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
            let validate =
                Operation::Validate { txn: None, snapshot, spans: spans.clone(), raise_to: None, proof: true };
            [commit, validate, prepare(spans, 0)].each_ref().map(is_brief)
        };
        assert_eq!(with(vec![key.clone()]), [true; 3]);
        assert_eq!(with(vec![key.clone(); BRIEF_KEYS + 1]), [false; 3]);
        assert_eq!(with(vec![key, Span::range(Bytes::from_static(b"b"), Bytes::from_static(b"c"))]), [false; 3]);
        assert!(!is_brief(&prepare(Vec::new(), 1)), "its staged writes are a range");

        let patience = Patience { txn: None, age: 0, holds_locks: false, limit_ms: 1 };
        let read = |reads: Vec<ReadOp>| is_brief(&Operation::Read { at: None, proof: true, patience, reads });
        let (row, catalog_row) = (ReadOp::Get { key: Bytes::from_static(b"a") }, ReadOp::Get { key: table_key(1) });
        assert!(read([vec![catalog_row; 4], vec![row.clone(); BRIEF_ROWS]].concat()));
        assert!(!read(vec![row; BRIEF_ROWS + 1]));
        let (start, end) = (Bytes::from_static(b"b"), Bytes::from_static(b"c"));
        assert!(!read(vec![ReadOp::Scan { start, end, reverse: false, rows_max: 1, bytes_max: 1, program: None }]));
    }

    #[test]
    fn row_counts_arrive_and_older_binaries_neither_send_nor_need_them() {
        let response = |examined| {
            let output = ReadResult::Output { result: Ok(Bytes::from_static(b"x")), resume: None, examined };
            let results = vec![ReadResult::Value(None), output];
            let result = Ok(Reply::Read { snapshot: Timestamp::ZERO, index: 1, results });
            Response { clock: Timestamp::ZERO, term: Some(1), result }
        };
        let (new, old) = (encode_response(response(700)).unwrap(), postcard::to_stdvec(&response(700)).unwrap());
        assert_eq!(decode_response(&new), Ok(response(700)));
        assert_eq!(postcard::from_bytes(&new), Ok(response(0)));
        assert_eq!(decode_response(&old), Ok(response(0)));
    }

    #[test]
    fn a_voucher_arrives_and_is_passed_over_by_who_knows_none() {
        let plain = Request::new(Sender::Set(2), Timestamp::ZERO, Operation::Snapshot { at: None, proof: true });
        let vouched = Request { voucher: Some(Voucher { voter: u64::MAX, leader: 4, term: 7 }), ..plain.clone() };
        for request in [&plain, &vouched] {
            let message = &encode(1, 2, request)[8..];
            assert_eq!(decode(message).as_ref(), Ok(request));
            assert_eq!(postcard::from_bytes(message).as_ref(), Ok(&plain));
        }
    }
}
