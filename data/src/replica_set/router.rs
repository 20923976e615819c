//! The way from a gateway to the leaders of one database's replica sets, and the service that receives what others send.
//!
//! Any member of a set may be asked, if need be by way of a third instance: it answers with the leader it knows. What changes something is sent to one element only and is not
//! repeated once it may have arrived; looking for the leader goes on as long as nothing has.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Buf, BufMut, Bytes};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use quorate_management::model::id_of;
use quorate_management::orders::DatabaseDirectory;
use quorate_raft::peers::{self, Identity, MESSAGE_BYTES_MAX, Peers, Service};
use quorate_raft::{FIRST_FREE_SERVICE, InstanceId, vital};
use quorate_txn::protocol::{
    Failure, Operation, ReadResult, Refusal, Reply, Request, Response, Sender, SetId, Span, Succession, Voucher,
    any_ended,
};
use quorate_txn::traits::{CallError, LocalReads, Sets};
use tokio::time::Instant;

use super::elements::Elements;
use super::followers::{self, Need};
use super::run_to_completion::ToItsEnd;
use crate::store::activity::is_regular;
use crate::store::disk::{Disk, Room};
use crate::store::element::Element;

/// Requests to leaders.
pub const SERVICE: u8 = FIRST_FREE_SERVICE;

/// Between two rounds of looking for a leader.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// How long one call looks for a leader. Its caller goes on by calling again, and knows that nothing was sent.
const LOOK_MAX: Duration = Duration::from_secs(1);

/// A set of whose members a majority cannot even be connected to is given up after this long.
const HOPELESS_AFTER: Duration = Duration::from_millis(700);
/// A longer request is not [brief](is_brief), in bytes.
const BRIEF: usize = 2048;
/// Nor is one with more keys, or one whose answer may have more rows: each can be a MiB.
const BRIEF_KEYS: usize = 16;
const BRIEF_ROWS: usize = 2;

/// What a panic says here: the state of the element may be half changed.
const SERVING: &str = "the service of a replica set panicked";

/// The sets of one database as this instance reaches them.
pub struct Router {
    database: u32,
    own: InstanceId,
    peers: Peers,
    elements: Weak<Elements>,
    sets: RwLock<BTreeMap<SetId, Members>>,
    successions: RwLock<Vec<Succession>>,
    recovering: AtomicBool,
    disk: Arc<Disk>,
    /// Management knows of a set that is short of room.
    any_short: AtomicBool,
    /// Instances that were deleted from the grid.
    departed: RwLock<Vec<InstanceId>>,
}

struct Members {
    /// By which operators know the set.
    number: u32,
    instances: Vec<InstanceId>,
    preferred: Option<InstanceId>,
    /// Who answered last as leader.
    leader: Option<InstanceId>,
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

    /// Takes over which sets there are and where their members live.
    pub fn set_directory(&self, directory: &DatabaseDirectory) {
        let ended = directory.successions.iter().map(|ended| Succession { set: ended.set, successor: ended.successor });
        self.recovering.store(directory.recovering, Ordering::Relaxed);
        *self.successions.write() = ended.collect();
        let mut sets = self.sets.write();
        sets.retain(|known, _| directory.sets.iter().any(|set| set.id == *known));
        for (set, number) in directory.sets.iter().zip(1..) {
            let instances: Vec<_> = set.members.iter().map(|member| member.instance).collect();
            let preferred = set.members.iter().find(|m| m.element == set.preferred_leader).map(|m| m.instance);
            let leader = sets.get(&set.id).and_then(|known| known.leader).filter(|leader| instances.contains(leader));
            let (short_of_room, tolerated_full_disks) = (set.short_of_room.clone(), set.tolerated_full_disks.clone());
            sets.insert(set.id, Members { number, instances, preferred, leader, short_of_room, tolerated_full_disks });
        }
        self.any_short.store(sets.values().any(|members| members.short_of_room.is_some()), Ordering::Relaxed);
    }

    /// Whether the disk of any of the set's instances is nearly full.
    pub fn has_full_disk(&self, set: SetId) -> bool {
        self.sets.read().get(&set).is_some_and(|members| {
            members.short_of_room.is_some()
                || (self.disk.room() == Room::Short && members.instances.contains(&self.own))
        })
    }

    /// The instance whose disk keeps a set from growing, for messages. This instance's own disk does so until
    /// management tolerates it, so that the disks do not all fill up while management is unavailable.
    pub fn short_of_room(&self, set: SetId) -> Option<String> {
        let is_own_short = self.disk.room() == Room::Short;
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

    /// The number by which operators know a set, or the one that was founded in its place.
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

    /// Takes over which instances were deleted from the grid.
    pub fn set_departed(&self, departed: impl Iterator<Item = InstanceId>) {
        *self.departed.write() = departed.collect();
    }

    /// Whether an instance will never run again.
    pub fn has_departed(&self, instance: InstanceId) -> bool {
        self.departed.read().contains(&instance)
    }

    /// The way to other instances.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Whether this instance's own element leads the set, as far as it knows.
    pub fn leads(&self, set: SetId) -> bool {
        self.led(set).is_some()
    }

    /// That element, if it does.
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

    /// Whom to ask next: of those who were not asked yet the likeliest to lead.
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
            // Driven to its end even if whoever asked has gone: the messages of a transaction are executed only once.
            if is_brief(&request.operation) {
                return Ok(ToItsEnd::new(serving).await);
            }
            return tokio::spawn(serving).await.map_err(|_| Miss::Lost);
        }
        let message = encode(self.database, set, request);
        match Box::pin(self.peers.call_around(to, SERVICE, message)).await {
            Ok(bytes) => decode_answer(&bytes).map_err(|error| {
                tracing::error!(instance = to, set, %error, "unexpected response from an instance");
                Miss::Lost
            }),
            Err(peers::CallError::NotSent { .. }) => Err(Miss::Unreachable),
            // The service refuses before it looks at a request: nothing was done.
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
                asked.push(to);
                match self.ask(to, set, &request).await {
                    Ok(Response { result: Err(Failure::NotLeader { hint }), .. }) => {
                        self.note_leader(set, None);
                        named = hint.filter(|hint| !asked.contains(hint));
                    }
                    Ok(response) => {
                        self.note_leader(set, Some(to));
                        return Ok(response);
                    }
                    Err(Miss::Elsewhere) => {}
                    Err(Miss::Unreachable) => unreachable += 1,
                    Err(Miss::Lost) => {
                        self.note_leader(set, None);
                        return Err(CallError::Lost(set));
                    }
                }
            }
            let members = self.sets.read().get(&set).map_or(0, |members| members.instances.len());
            if (unreachable * 2 >= members && begun.elapsed() >= HOPELESS_AFTER) || self.any_ended(&[set]) {
                return Err(CallError::Unavailable(set));
            }
            if begun.elapsed() >= LOOK_MAX {
                return Err(CallError::NotSent(set));
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    fn voucher(&self, set: SetId) -> Option<Voucher> {
        let group = self.element(set)?.group()?;
        let (leader, term) = group.vote()?;
        Some(Voucher { voter: group.element(), leader, term })
    }

    fn successions(&self) -> Vec<Succession> {
        self.successions.read().clone()
    }

    fn local(&self, set: SetId) -> Option<Arc<dyn LocalReads>> {
        self.element(set).map(|element| element as Arc<dyn LocalReads>)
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

/// What is too large to be sent is an answer too: a refused message would say that nothing was done.
fn encode_answer(mut response: Response) -> postcard::Result<Bytes> {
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

fn decode_answer(bytes: &[u8]) -> postcard::Result<Response> {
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
    /// Where requests run that may take long: not beside consensus.
    pub runtime: tokio::runtime::Handle,
}

impl Service for Receiver {
    fn call(&self, _from: Identity, mut message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        if message.remaining() < 8 {
            return Box::pin(futures::future::ready(Err("the request is truncated".into())));
        }
        let (database, set) = (message.get_u32(), message.get_u32());
        let element = self.elements.upgrade().and_then(|elements| elements.serving(database, set));
        let Some(element) = element else {
            let text = format!("replica set {set} of database {database} is not loaded here");
            return Box::pin(futures::future::ready(Err(text)));
        };
        // A task is driven to its end even if the connection breaks.
        let answer = match (message.len() <= BRIEF).then(|| decode(&message)) {
            Some(Ok(request)) if matches!(request.operation, Operation::Heartbeat | Operation::Snapshot { .. }) => {
                return Box::pin(serve(element, request));
            }
            Some(Ok(request)) if is_brief(&request.operation) && !element.is_strained() => {
                tokio::spawn(serve(element, request))
            }
            Some(request) => self.runtime.spawn(async move { serve(element, request?).await }),
            None => self.runtime.spawn(async move { serve(element, decode(&message)?).await }),
        };
        Box::pin(async move { answer.await.unwrap_or_else(|e| Err(format!("the request failed: {e}"))) })
    }
}

/// Whether a short request is served on the thread of consensus where it comes in, which has the log too. It looks up a few keys, as apply does
/// there: that costs less than the ways to another thread and back. What reads more, or drops any number of locks, must not hold up heartbeats.
fn is_brief(operation: &Operation) -> bool {
    let are_few = |reads: &[Span], writes: usize| {
        reads.len() + writes <= BRIEF_KEYS && reads.iter().all(|span| span.end.is_none())
    };
    match operation {
        Operation::Resolve { .. } => true,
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
        match Need::after(&response.result, moves_reader) {
            Need::Nothing => {}
            Need::News => group.keep_informed(asker),
            Need::Entry(index) => group.tell_committed(asker, index),
        }
    }
    encode_answer(response).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use quorate_txn::clock::Timestamp;
    use quorate_txn::protocol::TxnId;

    use super::*;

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
    }

    #[test]
    fn row_counts_arrive_and_older_binaries_neither_send_nor_need_them() {
        let response = |examined| {
            let output = ReadResult::Output { result: Ok(Bytes::from_static(b"x")), resume: None, examined };
            let results = vec![ReadResult::Value(None), output];
            let result = Ok(Reply::Read { snapshot: Timestamp::ZERO, index: 1, results });
            Response { clock: Timestamp::ZERO, term: Some(1), result }
        };
        let (new, old) = (encode_answer(response(700)).unwrap(), postcard::to_stdvec(&response(700)).unwrap());
        assert_eq!(decode_answer(&new), Ok(response(700)));
        assert_eq!(postcard::from_bytes(&new), Ok(response(0)));
        assert_eq!(decode_answer(&old), Ok(response(0)));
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
