//! The environment of the protocol: a replica set's log, the routing to other sets, local reads, and pushdown plans.
//!
//! The node implements these traits with Raft and its network, and the simulation with fakes.

use std::future::Future;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use tokio::sync::oneshot;

use crate::clock::Timestamp;
use crate::protocol::{
    LogIndex, ReadOp, ReadResponse, ReadResult, Request, Response, SenderVote, SetId, SetReplacement, Term,
};

/// The replicated log of one replica set, as one element sees it.
#[async_trait]
pub trait ReplicaLog: Send + Sync {
    /// The term in which this element leads. `None` until it has also applied its first entry of that term.
    fn term(&self) -> Option<Term>;

    /// Enqueues a command without waiting. The order of the calls is the order in the log, which is why timestamps are
    /// assigned and proposed under one mutex. Once a command is applied, every earlier proposal of its term is either
    /// applied or permanently lost.
    fn propose(&self, command: Bytes) -> Proposal;

    /// Whether this element still led in `term` at some moment after the call began. Concurrent callers share one round
    /// of messages.
    async fn check_quorum(&self, term: Term) -> bool;

    /// Whether the sender's Raft vote and this element's own form a quorum for `term`. If so, this element was the
    /// leader when the sender read its vote. Sends no message.
    fn is_confirmed_by(&self, term: Term, sender_vote: SenderVote) -> bool;

    /// Whether a lease shows that this element leads in `term` now (rule 27, local snapshots and read leases).
    fn leads_by_lease(&self, term: Term) -> bool {
        let _ = term;
        false
    }

    /// The same for the short lease, which only reads below SERIALIZABLE may rely on.
    fn leads_by_short_lease(&self, term: Term) -> bool {
        let _ = term;
        false
    }
}

/// The reason why a proposal has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalError {
    /// The command may have been applied, or may still be.
    #[error("the outcome of the proposal is unknown")]
    Lost,
    /// The log has not accepted the command and never will, because it has no majority.
    #[error("the log took no proposal")]
    Rejected,
}

/// A command in flight. Resolves to the reply of apply, which is never empty, or to a [`ProposalError`].
#[derive(Debug)]
pub struct Proposal(oneshot::Receiver<Bytes>);

/// The sending end of a [`Proposal`]. Dropping it means [`ProposalError::Lost`].
#[derive(Debug)]
pub struct ProposalSender(oneshot::Sender<Bytes>);

impl Proposal {
    /// Creates a proposal, and the sender that resolves it.
    pub fn channel() -> (ProposalSender, Proposal) {
        let (sender, receiver) = oneshot::channel();
        (ProposalSender(sender), Proposal(receiver))
    }

    /// A proposal that fails at once with [`ProposalError::Lost`].
    pub fn lost() -> Proposal {
        Proposal::channel().1
    }
}

impl From<oneshot::Receiver<Bytes>> for Proposal {
    /// For logs that reply through a channel of their own. A closed channel means [`ProposalError::Lost`], and an empty
    /// reply [`ProposalError::Rejected`].
    fn from(reply: oneshot::Receiver<Bytes>) -> Proposal {
        Proposal(reply)
    }
}

impl ProposalSender {
    /// Delivers the reply of apply. The proposer may have stopped waiting.
    pub fn applied(self, reply: Bytes) {
        let _ = self.0.send(reply);
    }

    /// Reports that the log has not accepted the command.
    pub fn rejected(self) {
        self.applied(Bytes::new());
    }
}

impl Future for Proposal {
    type Output = Result<Bytes, ProposalError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|reply| match reply {
            Ok(reply) if reply.is_empty() => Err(ProposalError::Rejected),
            Ok(reply) => Ok(reply),
            Err(_) => Err(ProposalError::Lost),
        })
    }
}

/// Routes requests to the replica sets of one database. Implementations find the leader and follow its hints.
#[async_trait]
pub trait SetRouter: Send + Sync {
    /// Sends a request to the leader of a set and waits for the response.
    ///
    /// A request that changes something goes to only one element, and is not resent once it may have arrived. If it was
    /// not sent, or failed with [`Failure::NotLeader`](crate::protocol::Failure::NotLeader), no copy of it may be
    /// executed later.
    async fn call(&self, set: SetId, request: Request) -> Result<Response, CallError>;

    /// The instance that probably leads a set, if [`SetRouter::call_batch`] can reach it.
    fn leader_instance(&self, set: SetId) -> Option<u32> {
        let _ = set;
        None
    }

    /// Sends idempotent requests to one instance in one message, without searching for leaders. The responses have the
    /// order of the requests. A request without a response may have been executed.
    async fn call_batch(&self, instance: u32, requests: Vec<(SetId, Request)>) -> Vec<Option<Response>> {
        let _ = (instance, requests);
        Vec::new()
    }

    /// The current Raft vote of this instance's own element of a set, if any.
    fn sender_vote(&self, set: SetId) -> Option<SenderVote> {
        let _ = set;
        None
    }

    /// Whether an instance's process appears to have ended, as opposed to being slow or cut off. It may be wrong.
    fn is_process_gone(&self, instance: u32) -> bool {
        let _ = instance;
        false
    }

    /// The sets that were removed or replaced, as far as this instance knows, in the order in which that was decided.
    fn set_replacements(&self) -> Vec<SetReplacement> {
        Vec::new()
    }

    /// This instance's own element of a set, if one is loaded. The gateway reads safe snapshots there.
    fn local_element(&self, set: SetId) -> Option<Arc<dyn LocalReads>> {
        let _ = set;
        None
    }

    /// The instance that should scan `[start, end)` of a set instead of this instance's own element, if the range is
    /// large enough to be worth scanning remotely.
    fn scan_instance(&self, set: SetId, start: &[u8], end: &[u8]) -> Option<u32> {
        let _ = (set, start, end);
        None
    }

    /// Reads a page at an instance's element, leader or not. `None` if that fails for any reason.
    async fn scan_at(&self, instance: u32, set: SetId, request: RemotePageRequest) -> Option<RemotePage> {
        let _ = (instance, set, request);
        None
    }
}

/// Asks another instance's element for a page of a scan with a pushdown plan, at a global read snapshot.
#[derive(Clone, Debug)]
pub struct RemotePageRequest {
    /// The snapshot.
    pub at: Timestamp,
    /// The log index that covers the snapshot in this set.
    pub index: LogIndex,
    /// The scan.
    pub read: ReadOp,
}

/// The response to a [`RemotePageRequest`].
#[derive(Clone, Debug)]
pub struct RemotePage {
    /// The page.
    pub result: ReadResult,
    /// How long the element took to read it, without any waiting.
    pub read_time: Duration,
}

/// Reads at an element of this instance, leader or not, at a snapshot that the set's leader has made safe.
#[async_trait]
pub trait LocalReads: Send + Sync {
    /// The last log index applied.
    fn applied(&self) -> LogIndex;

    /// The newest snapshot that the element can serve without the leader, and the log index that covers it.
    fn newest_snapshot(&self) -> (Timestamp, LogIndex);

    /// Whether a lease guarantees that the element has applied everything committed before the call (rule 27, local
    /// snapshots).
    fn is_current(&self) -> bool {
        false
    }

    /// The response to a request, if the element leads and can give it without waiting. Otherwise no lock was granted,
    /// and the caller must send the request through [`SetRouter::call`].
    fn serve_at_once(&self, _request: &Request) -> Option<Response> {
        None
    }

    /// Waits until `index` is applied. Returns `false` after `limit`, or if the element is closed.
    async fn wait_applied(&self, index: LogIndex, limit: Duration) -> bool;

    /// Reads at the snapshot `at`, whose log index must be applied. Never waits.
    ///
    /// `None` means that the caller must ask the leader: an intent at or below the snapshot is unresolved, the snapshot
    /// is below the GC threshold, or the element is unloaded.
    fn read(&self, at: Timestamp, is_global: bool, reads: &[ReadOp]) -> Option<ReadResponse>;
}

/// Runs pushdown plans over the rows of a scan at the element. Plans, outputs and errors are opaque bytes here.
///
/// A plan depends only on the rows, so it does not matter when or at which element it runs.
pub trait PushdownEngine: Send + Sync {
    /// Starts a plan for one page.
    ///
    /// # Errors
    /// The encoded reason why the plan cannot run, which is returned to the reader.
    fn begin(&self, pushdown: &[u8]) -> Result<Box<dyn PushdownRunner>, Bytes>;
}

/// A pushdown plan that is running over one page.
pub trait PushdownRunner {
    /// Processes a row. Returns whether the page must end here, because the output or the state is large enough.
    ///
    /// # Errors
    /// The row's encoded error. The output then covers only the earlier rows.
    fn push_row(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Bytes>;

    /// [`Self::push_row`] for a plan that looks up other rows. After a failed lookup, the page is discarded.
    fn push_driving_row(&mut self, key: &[u8], value: &[u8], joined: &mut dyn JoinedRows) -> Result<bool, Bytes> {
        let _ = joined;
        self.push_row(key, value)
    }

    /// Whether the row may affect the output. Does not process the row.
    fn matches(&mut self, value: &[u8]) -> bool {
        let _ = value;
        true
    }

    /// Returns the output for all processed rows.
    ///
    /// # Errors
    /// The encoded error of the plan.
    fn finish(self: Box<Self>) -> Result<Bytes, Bytes>;
}

/// The rows in the [joined ranges](crate::protocol::JoinRead::joined) of a page, at the page's snapshot.
pub trait JoinedRows {
    /// Visits the rows of the range with this number whose keys begin with `prefix`, in key order, until `visit`
    /// breaks. Returns `false` if they could not be read.
    fn look_up(&mut self, range: usize, prefix: &[u8], visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> bool;
}

/// An engine that rejects every pushdown plan.
#[derive(Clone, Copy, Debug)]
pub struct NoPushdown;

impl PushdownEngine for NoPushdown {
    fn begin(&self, _: &[u8]) -> Result<Box<dyn PushdownRunner>, Bytes> {
        Err(Bytes::from_static(b"this element cannot run pushdown plans"))
    }
}

/// The reason why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request was certainly not sent, so it can be retried.
    #[error("the request to replica set {0} was not sent")]
    NotSent(SetId),
    /// The request was sent, and may have been executed.
    #[error("the answer of replica set {0} was lost")]
    Lost(SetId),
    /// The set has no reachable leader. The request was certainly not sent.
    #[error("replica set {0} is unavailable")]
    Unavailable(SetId),
}
