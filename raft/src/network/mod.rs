//! Implements openraft's network traits on top of the peer connections.
//!
//! Appends are pipelined: each request is sent as soon as openraft produces it, and the responses are returned in
//! order. The receiver passes requests to its Raft core in the order of arrival (see [`crate::peers::Service::call`]).

pub(crate) mod send_snapshot;

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{AnyError, EntryPayload, OptionalSend};
use serde::Deserialize;
use tokio::time::{Instant, Sleep};
use tokio_util::task::TaskTracker;

use crate::codec::{self, WireAppendResponse, WireTransferRequest, WireVoteRequest, WireVoteResponse};
use crate::commit_updates::{CommitUpdateRequests, CommitUpdates};
use crate::failover::FailoverTracker;
use crate::group::Leases;
use crate::liveness::quorum_loss::QuorumLoss;
use crate::liveness_state::ElectionBackoff;
use crate::machine::SnapshotData;
use crate::messages::{begin_message, message_to, service};
use crate::peers::{Call, CallError, Class, Peers};
use crate::snapshot::OutgoingSnapshots;
use crate::state_machine::StateMachine;
use crate::types::{ElementId, GroupId, Member, RaftLogId, RaftVote, Types};

/// The limits on the number and size of the appends in flight to one follower. A follower that is catching up shares
/// its connection with the heartbeats, votes and quorum checks of all groups.
const PIPELINE_APPENDS: usize = 64;
const PIPELINE_BYTES: usize = 4 << 20;

/// The timeout of a vote request, as a multiple of `Network::leader_lease`. A late vote still counts, and under load
/// all votes may be late.
const VOTE_TIMEOUT_LEASES: u32 = 4;

/// The pause before retrying an unreachable follower.
const BACKOFF: Duration = Duration::from_millis(50);

/// Creates openraft's clients for one group.
#[derive(Clone)]
pub(crate) struct Network {
    pub peers: Peers,
    pub group: GroupId,
    /// Weak, because openraft keeps a client until its request ends, which can take long if the peer's disk hangs.
    pub machine: Weak<dyn StateMachine>,
    pub outgoing: Arc<OutgoingSnapshots>,
    pub commit_requests: Arc<CommitUpdateRequests>,
    pub leases: Option<Arc<Leases>>,
    /// The directory for the checkpoints of outgoing snapshots.
    pub scratch: std::path::PathBuf,
    /// Each task that uses the state machine holds a token, so that the element's shutdown can wait for it.
    pub tasks: TaskTracker,
    pub backoff: Arc<ElectionBackoff>,
    pub failover_tracker: Arc<FailoverTracker>,
    pub quorum_loss: Arc<QuorumLoss>,
    /// How long an acknowledged heartbeat keeps the leader's authority valid (`election_max`).
    pub leader_lease: Duration,
}

impl Network {
    pub(crate) fn machine(&self) -> Result<Arc<dyn StateMachine>, io::Error> {
        self.machine.upgrade().ok_or_else(|| io::Error::other("the element has stopped"))
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: ElementId, node: &Member) -> Client {
        Client {
            network: self.clone(),
            target,
            instance: node.instance,
            term: AtomicU64::new(0),
            created_at: Instant::now(),
        }
    }
}

/// Sends Raft messages to one element.
pub(crate) struct Client {
    network: Network,
    target: ElementId,
    instance: u32,
    /// The term of this client's appends. A client serves only one leader.
    term: AtomicU64,
    created_at: Instant,
}

impl Client {
    fn send(&self, service: u8, body: &[u8]) -> Call {
        let message = message_to(self.network.group, self.target, body);
        self.network.peers.send(self.instance, Class::Consensus, service, message)
    }

    /// Refuses a heartbeat or a new append stream while the leader pauses replication because it has lost its quorum
    /// (see `liveness::quorum_loss`). An open stream needs no check: such a leader accepts no proposals, so the stream
    /// has nothing new to send.
    fn refuse_during_quorum_loss(&self) -> Result<(), RPCError<Types>> {
        if self.network.quorum_loss.is_pausing(self.created_at) {
            return Err(RPCError::Unreachable(Unreachable::new(&AnyError::error("the leader has lost its quorum"))));
        }
        Ok(())
    }

    /// Sends an append. Returns the pending call and the size of the message.
    fn send_append(&self, request: &AppendEntriesRequest<Types>) -> (Call, usize) {
        if let Some(leases) = &self.network.leases {
            let term = request.vote.leader_id.term;
            let change = request.entries.iter().rfind(|entry| {
                matches!(&entry.payload, EntryPayload::Membership(members) if members.get_joint_config().len() > 1)
            });
            let committed = request.leader_commit.as_ref().map_or(0, |id| id.index);
            self.term.store(term, Ordering::Relaxed);
            leases.gate.note_sent(term, committed, change.map(|entry| entry.log_id.index));
        }
        let mut message = begin_message(self.network.group, self.target, 0);
        codec::encode_append(request, self.network.peers.log_marks().own(), &mut message);
        let bytes = message.len();
        let class = if is_large(request) { Class::Bulk } else { Class::Consensus };
        (self.network.peers.send(self.instance, class, service::APPEND, message.freeze()), bytes)
    }

    /// Delays the target's acknowledgement of the entries up to `matched` until the holders of read leases no longer
    /// keep those entries from committing.
    async fn await_lease_holders(&self, matched: Option<RaftLogId>) {
        if let (Some(leases), Some(matched)) = (&self.network.leases, matched) {
            leases.gate.await_lease_holders(self.target, self.term.load(Ordering::Relaxed), matched.index).await;
        }
    }

    async fn call<A: for<'de> Deserialize<'de>>(
        &self,
        service: u8,
        body: &[u8],
        limit: Duration,
    ) -> Result<A, RPCError<Types>> {
        let bytes = tokio::time::timeout(limit, self.send(service, body))
            .await
            .map_err(|e| network_error(&e))?
            .map_err(|e| call_error(&e))?;
        self.decode(&bytes)
    }

    async fn request_vote(
        &self,
        service: u8,
        request: &VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let limit = self.network.leader_lease * VOTE_TIMEOUT_LEASES;
        self.call::<WireVoteResponse>(service, &WireVoteRequest::encode(request), limit).await.map(Into::into)
    }

    /// Decodes a response. Records the peer's log mark (its count of durable writes, see `peers::log_marks`) before
    /// Raft relies on the response.
    fn decode<A: for<'de> Deserialize<'de>>(&self, bytes: &[u8]) -> Result<A, RPCError<Types>> {
        let (response, mark) = codec::decode_with_log_mark(bytes, "answer of a peer").map_err(|e| network_error(&e))?;
        self.network.peers.log_marks().note(self.instance, mark);
        Ok(response)
    }
}

/// Converts a call error. openraft backs off after `Unreachable`, and retries at once after `Network`.
fn call_error(error: &CallError) -> RPCError<Types> {
    match error {
        CallError::NotSent { .. } | CallError::Refused { .. } => RPCError::Unreachable(Unreachable::new(error)),
        CallError::Lost { .. } => network_error(error),
    }
}

fn network_error(error: &(impl std::error::Error + 'static)) -> RPCError<Types> {
    RPCError::Network(NetworkError::new(error))
}

fn decode_append_response(
    client: &Client,
    result: Result<Bytes, CallError>,
    previous: Option<RaftLogId>,
    last: Option<RaftLogId>,
) -> Result<AppendResult<Types>, RPCError<Types>> {
    let bytes = result.map_err(|e| call_error(&e))?;
    let response: WireAppendResponse = client.decode(&bytes)?;
    response.into_result(previous, last).map_err(|e| network_error(&e))
}

/// Whether an append is large enough to delay the heartbeats of all groups, and so uses the bulk connection. Such an
/// append fills the pipeline by itself, so no later append can overtake it.
fn is_large(request: &AppendEntriesRequest<Types>) -> bool {
    request.entries.iter().map(codec::entry_size).sum::<usize>() > PIPELINE_BYTES + (64 << 10)
}

/// An append in flight, with the log id before its first entry and the log id of its last entry.
struct InFlightAppend {
    previous: Option<RaftLogId>,
    last: Option<RaftLogId>,
    bytes: usize,
    is_empty: bool,
    response: Call,
}

/// Sends the appends from `input`, and yields their responses in order. Ends after the first failure, because the
/// follower rejects all later appends too.
struct Pipeline<'c, S> {
    client: &'c Client,
    input: Option<S>,
    commit_updates: CommitUpdates,
    sent: VecDeque<InFlightAppend>,
    /// A large append that waits for the responses to earlier ones. If sent at once, it could overtake them, because it
    /// uses the bulk connection.
    deferred: Option<AppendEntriesRequest<Types>>,
    /// The heartbeat's timeout. Set once the input has ended and all appends in flight are empty.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<S> Pipeline<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Unpin,
{
    fn send(&mut self, request: &AppendEntriesRequest<Types>) {
        let (response, bytes) = self.client.send_append(request);
        let last = request.entries.last().map(|e| e.log_id).or(request.prev_log_id);
        self.sent.push_back(InFlightAppend {
            previous: request.prev_log_id,
            last,
            bytes,
            is_empty: request.entries.is_empty(),
            response,
        });
    }

    /// Times out a heartbeat, because openraft sends a follower no further heartbeat while one is pending. The limit is
    /// the leader lease: `RPCOption::soft_ttl` is shorter than the heartbeat interval, and would drop responses that
    /// still count.
    fn poll_deadline(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<AppendResult<Types>, RPCError<Types>>>> {
        if self.input.is_some() || self.deferred.is_some() || !self.sent.iter().all(|sent| sent.is_empty) {
            return Poll::Pending;
        }
        let limit = self.client.network.leader_lease;
        ready!(self.deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit))).as_mut().poll(context));
        self.sent.clear();
        Poll::Ready(Some(Err(network_error(&io::Error::new(io::ErrorKind::TimedOut, "a heartbeat was not answered")))))
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<AppendResult<Types>, RPCError<Types>>>> {
        if let Some(request) = self.deferred.take_if(|_| self.sent.is_empty()) {
            self.send(&request);
        }
        while let Some(input) = &mut self.input
            && self.deferred.is_none()
            && self.sent.len() < PIPELINE_APPENDS
            && self.sent.iter().map(|sent| sent.bytes).sum::<usize>() < PIPELINE_BYTES
        {
            let request = match input.poll_next_unpin(context) {
                Poll::Ready(Some(request)) => self.commit_updates.filter(request),
                Poll::Ready(None) => {
                    self.input = None;
                    self.commit_updates.release()
                }
                Poll::Pending => match self.commit_updates.poll_needed(context) {
                    None => break,
                    needed => needed,
                },
            };
            match request {
                Some(request) if is_large(&request) && !self.sent.is_empty() => self.deferred = Some(request),
                Some(request) => self.send(&request),
                None => {}
            }
        }
        let Some(first) = self.sent.front_mut() else {
            return if self.input.is_none() { Poll::Ready(None) } else { Poll::Pending };
        };
        let Poll::Ready(response) = first.response.poll_unpin(context) else { return self.poll_deadline(context) };
        let result =
            self.sent.pop_front().map(|sent| decode_append_response(self.client, response, sent.previous, sent.last));
        if !matches!(result, Some(Ok(Ok(_)))) {
            (self.input, self.deferred) = (None, None);
            self.sent.clear();
        }
        Poll::Ready(result)
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.refuse_during_quorum_loss()?;
        let response = tokio::time::timeout(option.hard_ttl(), self.send_append(&request).0)
            .await
            .map_err(|e| network_error(&e))?;
        let result = decode_append_response(self, response, request.prev_log_id, request.last_log_id())?;
        if let Ok(matched) = &result {
            self.await_lease_holders(*matched).await;
        }
        Ok(result)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> futures::future::BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        if let Err(error) = self.refuse_during_quorum_loss() {
            return Box::pin(futures::future::ready(Err(error)));
        }
        let commit_request = self.network.commit_requests.for_instance(self.instance);
        if !self.network.machine().is_ok_and(|machine| machine.may_lag()) {
            commit_request.raise(u64::MAX);
        }
        let client: &'s Client = self;
        let commit_updates = CommitUpdates::new(commit_request, client.network.leases.is_some());
        let mut pipeline = Pipeline {
            client,
            input: Some(input),
            commit_updates,
            sent: VecDeque::new(),
            deferred: None,
            deadline: None,
        };
        let responses = futures::stream::poll_fn(move |context| pipeline.poll_next(context));
        let stream: BoxStream<'s, _> = match client.network.leases {
            None => Box::pin(responses),
            Some(_) => Box::pin(responses.then(move |response| async move {
                if let Ok(Ok(matched)) = &response {
                    client.await_lease_holders(*matched).await;
                }
                response
            })),
        };
        Box::pin(futures::future::ready(Ok(stream)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(service::VOTE, &request).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        // If the election back-off suppresses this pre-vote, openraft retries after its next election timeout.
        let (backoff, is_impaired) = (&self.network.backoff, self.network.peers.is_impaired());
        if self
            .network
            .failover_tracker
            .election_due(backoff.series_gap())
            .is_some_and(|due| !backoff.allows(due, is_impaired))
        {
            return Err(RPCError::Unreachable(Unreachable::new(&AnyError::error("the election is delayed"))));
        }
        self.request_vote(service::PRE_VOTE, &request).await
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        // After a successful transfer, openraft assumes that the target has everything up to this log id.
        let min_log_id = snapshot.meta.last_log_id;
        let transfer = send_snapshot::send(&self.network, &vote, min_log_id, self.target, self.instance);
        let response = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            response = transfer => response,
        };
        let vote = response.map_err(|e: io::Error| StreamingError::Unreachable(Unreachable::new(&e)))?;
        Ok(SnapshotResponse::new(vote.into()))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let wire_request = WireTransferRequest {
            from: request.from_leader().into(),
            to: *request.to_node_id(),
            last: request.last_log_id().map(Into::into),
        };
        let accepted: bool = self.call(service::TRANSFER, &codec::to_bytes(&wire_request), option.hard_ttl()).await?;
        if accepted {
            return Ok(Ok(()));
        }
        Err(RPCError::Unreachable(Unreachable::new(&AnyError::error("the target is not ready to lead"))))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}
