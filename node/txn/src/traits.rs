//! What a replica set asks of the world around it: its replicated log, and the way to other replica sets.
//!
//! The node implements both over its network and consensus, the simulation over fakes. Nothing else of either is known here.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use tokio::sync::oneshot;

use crate::clock::Timestamp;
use crate::protocol::{
    LogIndex, ReadOp, ReadResponse, ReadResult, Request, Response, SetId, SetReplacement, Term, Voucher,
};

/// The replicated log of one replica set, as the element beside it sees it.
#[async_trait]
pub trait ReplicaLog: Send + Sync {
    /// The term in which this element leads; `None` unless it leads *and* has applied its own first entry of that term.
    fn term(&self) -> Option<Term>;

    /// Enqueues a command. Never waits: the order of the calls is the order in the log, so timestamps are assigned and
    /// proposed under one mutex. When a command is applied here, no command proposed before it in the same term can be
    /// applied any more unless it already was.
    fn propose(&self, command: Bytes) -> Proposal;

    /// Whether this element still led in `term` at some moment after the call began. Cheap: callers that wait share one round.
    async fn check_quorum(&self, term: Term) -> bool;

    /// Whether this element led in `term` when the voucher was read: that vote and its own are a quorum. Asks nobody.
    fn is_confirmed_by(&self, term: Term, voucher: Voucher) -> bool;

    /// Whether a lease shows that this element leads in `term` now (rule 27, local snapshots and read leases).
    fn leads_by_lease(&self, term: Term) -> bool {
        let _ = term;
        false
    }
}

/// Why a proposal has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalError {
    /// The fate of the command cannot be observed: it may have been applied, or may still be.
    #[error("the proposal was lost from sight")]
    Lost,
    /// The log has not taken it, and never will: it has no majority.
    #[error("the log took no proposal")]
    Rejected,
}

/// A command on its way through the log. Resolves to the reply of apply, which is never empty, or to [`ProposalError`].
#[derive(Debug)]
pub struct Proposal(oneshot::Receiver<Bytes>);

/// The other end of a [`Proposal`]; dropping it means [`ProposalError::Lost`].
#[derive(Debug)]
pub struct ProposalSender(oneshot::Sender<Bytes>);

impl Proposal {
    /// A proposal and the end that resolves it.
    pub fn channel() -> (ProposalSender, Proposal) {
        let (sender, receiver) = oneshot::channel();
        (ProposalSender(sender), Proposal(receiver))
    }

    /// A proposal that is lost from the start.
    pub fn lost() -> Proposal {
        Proposal::channel().1
    }
}

impl From<oneshot::Receiver<Bytes>> for Proposal {
    /// For logs that answer through a channel of their own; a closed channel means [`ProposalError::Lost`], no bytes [`ProposalError::Rejected`].
    fn from(reply: oneshot::Receiver<Bytes>) -> Proposal {
        Proposal(reply)
    }
}

impl ProposalSender {
    /// Hands over the reply of apply. Whoever proposed may have stopped waiting; that is no error.
    pub fn applied(self, reply: Bytes) {
        let _ = self.0.send(reply);
    }

    /// The log does not take the command.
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

/// The way to the leaders of the replica sets of this database. Implementations find the leader and follow its hints.
#[async_trait]
pub trait SetRouter: Send + Sync {
    /// Sends a request to the leader of a set and waits for its answer.
    ///
    /// A request that changes something is sent to one element only: it is not repeated elsewhere after it may have arrived.
    /// What was answered with [`Failure::NotLeader`](crate::protocol::Failure::NotLeader), or not sent, is not executed later
    /// either: no copy of it is left under way.
    async fn call(&self, set: SetId, request: Request) -> Result<Response, CallError>;

    /// The instance that probably leads a set, if [`SetRouter::call_batch`] can reach it.
    fn leader_instance(&self, set: SetId) -> Option<u32> {
        let _ = set;
        None
    }

    /// Sends repeatable requests to one instance in one message, without searching for leaders. The responses have the
    /// order of the requests. A request without a response may have been executed.
    async fn call_batch(&self, instance: u32, requests: Vec<(SetId, Request)>) -> Vec<Option<Response>> {
        let _ = (instance, requests);
        Vec::new()
    }

    /// The vote that this instance's own element of a set holds now, if it has one.
    fn voucher(&self, set: SetId) -> Option<Voucher> {
        let _ = set;
        None
    }

    /// Whether an instance's process appears to have ended, as opposed to being slow or cut off. It may be wrong.
    fn is_process_gone(&self, instance: u32) -> bool {
        let _ = instance;
        false
    }

    /// The sets that have ended, as far as this instance knows, in the order in which that was decided.
    fn set_replacements(&self) -> Vec<SetReplacement> {
        Vec::new()
    }

    /// This instance's own element of a set, if it has one that is loaded: the gateway reads there what the leader has made safe.
    fn local_element(&self, set: SetId) -> Option<Arc<dyn LocalReads>> {
        let _ = set;
        None
    }

    /// The instance that should scan `[start, end)` of a set in place of this instance's own element, if the range is
    /// large enough for that.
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

    /// The newest snapshot that it can be read at without a word of the leader, and the index that covers it.
    fn newest_snapshot(&self) -> (Timestamp, LogIndex);

    /// Whether a lease says that it has applied all that was committed when the call began (rule 27).
    fn is_current(&self) -> bool {
        false
    }

    /// Waits until `index` is applied; `false` if that takes longer than `limit`, or never comes.
    async fn wait_applied(&self, index: LogIndex, limit: Duration) -> bool;

    /// Reads at `at`, a cut or another snapshot; the index that came with it must be applied. Never waits. `None`: only the leader can tell,
    /// since an intent at or below the snapshot is not resolved here, or the snapshot lies below the garbage-collection
    /// threshold, or the element is unloaded.
    fn read(&self, at: Timestamp, is_global: bool, reads: &[ReadOp]) -> Option<ReadResponse>;
}

/// Programs that scans have run over their rows where these are: bytes here, made and understood by somebody else.
///
/// They depend on nothing but the rows, so that it does not matter when and at which element they are run.
pub trait PushdownEngine: Send + Sync {
    /// A program at the beginning of a page.
    ///
    /// # Errors
    /// Bytes that say why it cannot be run, for whoever made it.
    fn begin(&self, pushdown: &[u8]) -> Result<Box<dyn PushdownRunner>, Bytes>;
}

/// A program at work on one page.
pub trait PushdownRunner {
    /// Takes a row in, and says whether the page has to end with it, since enough has come out or is held.
    ///
    /// # Errors
    /// What is wrong with the row. Then what came before the row is what comes out.
    fn push_row(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Bytes>;

    /// Whether the row makes any difference to what comes out, or may. Takes nothing in.
    fn matches(&mut self, value: &[u8]) -> bool {
        let _ = value;
        true
    }

    /// What comes out of all rows taken in.
    ///
    /// # Errors
    /// What is wrong with them.
    fn finish(self: Box<Self>) -> Result<Bytes, Bytes>;
}

/// For elements whose scans have no programs.
#[derive(Clone, Copy, Debug)]
pub struct NoPushdown;

impl PushdownEngine for NoPushdown {
    fn begin(&self, _: &[u8]) -> Result<Box<dyn PushdownRunner>, Bytes> {
        Err(Bytes::from_static(b"this element runs no programs"))
    }
}

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// It certainly never left; it may be repeated.
    #[error("the request to replica set {0} was not sent")]
    NotSent(SetId),
    /// It was sent and no answer came: it may have been executed.
    #[error("the answer of replica set {0} was lost")]
    Lost(SetId),
    /// The set has no leader that can be reached. It certainly never left.
    #[error("replica set {0} is unavailable")]
    Unavailable(SetId),
}
