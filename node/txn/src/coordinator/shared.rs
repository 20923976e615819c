//! The state that all transactions of a coordinator share, and the functions that send and retry their requests.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::background;
use super::config::Config;
use super::error::TxnError;
use super::global_snapshot;
use super::ids::TxnIdAllocator;
use super::link::SetLink;
use super::open_snapshots::OpenSnapshots;
use super::snapshot_batcher::{SnapshotRequest, SnapshotResponse};
use crate::clock::{Clock, Timestamp};
use crate::protocol::{
    Failure, GatewayStatus, LeaderCheck, Operation, Refusal, Reply, Request, Response, Sender, SetId, Term, TxnId,
    any_ended,
};
use crate::traits::{CallError, SetRouter};

pub(crate) struct CoordinatorState {
    pub(crate) router: Arc<dyn SetRouter>,
    pub(crate) clock: Arc<Clock>,
    pub(crate) config: Config,
    pub(crate) ids: Arc<TxnIdAllocator>,
    pub(crate) open_snapshots: OpenSnapshots,
    links: RwLock<BTreeMap<SetId, Arc<SetLink>>>,
    /// Notified when this gateway begins to hold locks in a set. The gateway must then send that set frequent
    /// heartbeats.
    pub(crate) first_lock_holder: Arc<Notify>,
    tasks: Mutex<JoinSet<()>>,
    /// Commits whose outcome must be determined in the background.
    pub(crate) in_doubt: mpsc::UnboundedSender<background::InDoubt>,
    pub(crate) global_snapshot_requests: mpsc::UnboundedSender<global_snapshot::GlobalSnapshotRequest>,
    /// The highest timestamp of a commit that this gateway has acknowledged, or of a prepare whose transaction failed
    /// with a duplicate key.
    pub(crate) last_acknowledged: AtomicU64,
    violations: AtomicU64,
}

/// Waits between attempts: 5 ms, doubling up to 100 ms.
pub(crate) struct Backoff(Duration);

impl Backoff {
    pub(crate) fn new() -> Self {
        Backoff(Duration::from_millis(5))
    }

    pub(crate) async fn pause(&mut self) {
        tokio::time::sleep(self.0).await;
        self.0 = (self.0 * 2).min(Duration::from_millis(100));
    }
}

/// The result of delivering a commit, prepare or staged batch.
#[derive(Debug)]
pub(crate) enum DeliveryResult {
    /// Committed or prepared at this timestamp.
    Accepted(Timestamp),
    Staged,
    /// Refused permanently.
    Refused(Refusal),
    /// The set is unreachable, and no copy of the request was executed.
    NotExecuted,
    /// It may have been executed.
    Unknown,
}

impl CoordinatorState {
    pub(crate) fn new(
        router: Arc<dyn SetRouter>,
        clock: Arc<Clock>,
        config: Config,
        ids: Arc<TxnIdAllocator>,
        in_doubt: mpsc::UnboundedSender<background::InDoubt>,
        snapshot_requests: mpsc::UnboundedSender<global_snapshot::GlobalSnapshotRequest>,
    ) -> Self {
        CoordinatorState {
            router,
            clock,
            config,
            ids,
            open_snapshots: OpenSnapshots::default(),
            links: RwLock::new(BTreeMap::new()),
            first_lock_holder: Arc::default(),
            tasks: Mutex::new(JoinSet::new()),
            in_doubt,
            global_snapshot_requests: snapshot_requests,
            last_acknowledged: AtomicU64::new(0),
            violations: AtomicU64::new(0),
        }
    }

    /// Logs a protocol violation, after which data may be wrong. It is counted so that tests see it.
    pub(crate) fn report_violation(&self, what: &str) {
        self.violations.fetch_add(1, Ordering::AcqRel);
        tracing::error!("transaction protocol violated: {what}");
    }

    pub(crate) fn violations(&self) -> u64 {
        self.violations.load(Ordering::Acquire)
    }

    /// The link to a set. The first call creates it and spawns its tasks. Must be called within a tokio runtime.
    pub(crate) fn link(self: &Arc<Self>, set: SetId) -> Arc<SetLink> {
        if let Some(link) = self.links.read().get(&set) {
            return Arc::clone(link);
        }
        let mut links = self.links.write();
        if let Some(link) = links.get(&set) {
            return Arc::clone(link);
        }
        let (jobs, queue) = mpsc::unbounded_channel();
        let link = Arc::new(SetLink::new(set, jobs, Arc::clone(&self.first_lock_holder)));
        links.insert(set, Arc::clone(&link));
        let handles = || (Arc::clone(self), Arc::clone(&link));
        let (shared, task_link) = handles();
        self.spawn(async move { task_link.new_snapshots.serve(&shared, &task_link).await });
        let (shared, task_link) = handles();
        self.spawn(async move { task_link.foreign_snapshots.serve(&shared, &task_link).await });
        let (shared, task_link) = handles();
        self.spawn(background::run_delivery_queue(shared, task_link, queue));
        link
    }

    /// The monotonic clock in milliseconds.
    pub(crate) fn milliseconds(&self) -> u64 {
        self.clock.time().monotonic().as_millis() as u64
    }

    /// Whether a set was removed or lost, and will never respond again.
    pub(crate) fn has_set_ended(&self, set: SetId) -> bool {
        any_ended(&self.router.set_replacements(), &[set])
    }

    pub(crate) fn links(&self) -> Vec<Arc<SetLink>> {
        self.links.read().values().cloned().collect()
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (task, on_panic) = (AssertUnwindSafe(task).catch_unwind(), self.config.on_panic);
        self.tasks.lock().spawn(async move {
            if task.await.is_err() {
                on_panic("work of the transaction coordinator panicked");
            }
        });
    }

    /// Ends all tasks at once. The outcomes and unlocks that they have queued stay undelivered, so the watermark (the
    /// id below which all transactions are finished) must stop advancing too.
    pub(crate) fn stop(&self) {
        self.ids.freeze();
        self.tasks.lock().abort_all();
    }

    /// Sends one request. The response counts as lost after the request's wait limit plus `response_timeout`.
    pub(crate) fn call(
        &self,
        link: &SetLink,
        operation: Operation,
    ) -> impl Future<Output = Result<Response, CallError>> {
        self.call_at(link, self.clock.now(), operation)
    }

    async fn call_at(&self, link: &SetLink, clock: Timestamp, operation: Operation) -> Result<Response, CallError> {
        let limit = self.config.response_timeout + wait_limit(&operation);
        let request = self.build_request(link, self.sender(), clock, operation);
        let result = tokio::time::timeout(limit, self.router.call(link.set, request)).await;
        link.down.store(matches!(result, Ok(Err(CallError::Unavailable(_)))), Ordering::Relaxed);
        let response = result.unwrap_or(Err(CallError::Lost(link.set)))?;
        self.record_response(link, &response);
        Ok(response)
    }

    pub(super) fn sender(&self) -> Sender {
        Sender::Gateway(GatewayStatus {
            gateway: self.ids.gateway(),
            watermark: self.ids.watermark(),
            oldest_snapshot: self.open_snapshots.oldest(),
        })
    }

    /// Must be called just before the request is sent.
    pub(super) fn build_request(
        &self,
        link: &SetLink,
        sender: Sender,
        clock: Timestamp,
        operation: Operation,
    ) -> Request {
        quorate_budget::Charge::current().add_requests(1);
        // The leader counts the local element's Raft vote towards its quorum check. The vote must be read after every
        // session that shares this request has started, and after every read that the request validates.
        let sender_vote = operation.needs_quorum_check().then(|| self.router.sender_vote(link.set)).flatten();
        Request { sender, clock, sender_vote, operation }
    }

    pub(super) fn record_response(&self, link: &SetLink, response: &Response) {
        self.clock.merge(response.clock);
        if let Some(term) = response.term {
            link.record_term(term);
            link.suspect.store(false, Ordering::Release);
            let now_ms = self.milliseconds();
            link.last_response_ms.store(now_ms, Ordering::Relaxed);
            if response.result.is_ok() {
                link.last_success_ms.store(now_ms, Ordering::Relaxed);
            }
        }
    }

    /// Lets a leader on this instance serve a request by a plain call. Returns the operation if it must be sent.
    fn call_local_leader(&self, link: &SetLink, operation: Operation) -> ControlFlow<Reply, Operation> {
        let is_snapshot = matches!(operation, Operation::Snapshot { at: None, .. });
        let is_eligible = is_snapshot || matches!(operation, Operation::LockRows(_) | Operation::LockKeys(_));
        let Some(element) = is_eligible.then(|| self.router.local_element(link.set)).flatten() else {
            return ControlFlow::Continue(operation);
        };
        // The only voter of a set is its quorum.
        let sender_vote = (is_snapshot && operation.needs_quorum_check()).then(|| self.router.sender_vote(link.set));
        let request =
            Request { sender: self.sender(), clock: self.clock.now(), sender_vote: sender_vote.flatten(), operation };
        // The locks of a deposed leader do not count.
        let Some(response) = element.serve_at_once(&request).filter(|response| response.term >= link.term()) else {
            return ControlFlow::Continue(request.operation);
        };
        quorate_budget::Charge::current().add_requests(1);
        link.down.store(false, Ordering::Relaxed);
        self.record_response(link, &response);
        response.result.map_or(ControlFlow::Continue(request.operation), ControlFlow::Break)
    }

    /// Sends an idempotent operation, and retries until it gets a result or the set has been unavailable for
    /// `replica_set_timeout`. A wait for a lock does not count towards that time.
    pub(crate) async fn request_with_retry(
        &self,
        link: &SetLink,
        txn: Option<TxnId>,
        operation: Operation,
    ) -> Result<Reply, TxnError> {
        let operation = match self.call_local_leader(link, operation) {
            ControlFlow::Break(reply) => return Ok(reply),
            ControlFlow::Continue(operation) => operation,
        };
        let unavailable = TxnError::Unavailable { set: link.set };
        let mut backoff = Backoff::new();
        let mut failing_since: Option<Instant> = None;
        let takes_locks = matches!(
            operation,
            Operation::Lock { .. }
                | Operation::LockShared { .. }
                | Operation::LockRows(_)
                | Operation::LockKeys(_)
                | Operation::LockAndCheck(_)
                | Operation::ValidatePredicate(_)
        );
        loop {
            let (sent_at, sent_ms) = (Instant::now(), self.milliseconds());
            let response = match self.call(link, operation.clone()).await {
                // Retry if a deposed leader granted the lock. The new leader does not know that lock, and the
                // transaction's lock session may have begun at the new leader.
                Ok(response) if takes_locks && response.result.is_ok() && response.term < link.term() => None,
                Ok(response) => Some(response.result),
                Err(CallError::Unavailable(_)) => return Err(unavailable),
                Err(CallError::NotSent(_)) => {
                    // The router has searched for a leader during the call, so that time counts too.
                    failing_since.get_or_insert(sent_at);
                    None
                }
                Err(CallError::Lost(_)) => None,
            };
            match response {
                Some(Ok(reply)) => return Ok(reply),
                Some(Err(Failure::Refused(refusal))) => return Err(TxnError::refused(refusal, txn)),
                Some(Err(Failure::Blocked { by, participants })) => {
                    tracing::debug!(set = link.set, ?by, "blocked by a transaction in doubt");
                    let set = participants.first().copied().unwrap_or(link.set);
                    return Err(TxnError::Unavailable { set });
                }
                Some(Err(Failure::NotLeader { .. } | Failure::Unknown)) | None => {}
            }
            if let Some(since) = failing_since.as_mut().filter(|_| takes_locks) {
                // As long as a leader served other requests, such as heartbeats, this one may have been in its queue.
                let served_ms = link.last_success_ms.load(Ordering::Relaxed).saturating_sub(sent_ms);
                *since += Duration::from_millis(served_ms).min(wait_limit(&operation));
            }
            let since = *failing_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= self.config.replica_set_timeout {
                return Err(unavailable);
            }
            backoff.pause().await;
        }
    }

    /// Requests a snapshot directly, without the batcher.
    pub(crate) async fn snapshot(
        &self,
        link: &SetLink,
        request: SnapshotRequest,
    ) -> Result<SnapshotResponse, TxnError> {
        match self
            .request_with_retry(link, None, Operation::Snapshot { at: request.at, leader_check: request.leader_check })
            .await?
        {
            Reply::Snapshot { snapshot, index } => Ok(SnapshotResponse { snapshot, index }),
            other => Err(unexpected("Snapshot", &other)),
        }
    }

    /// [`CoordinatorState::snapshot`] for several sets in parallel, without a leadership check.
    pub(crate) async fn snapshots(
        &self,
        links: Vec<&SetLink>,
        at: Option<Timestamp>,
        batches: bool,
    ) -> Result<Vec<SnapshotResponse>, TxnError> {
        let calls: Vec<_> =
            links.into_iter().map(|link| (link, Operation::Snapshot { at, leader_check: LeaderCheck::Skip })).collect();
        let granted = |reply| match reply {
            Reply::Snapshot { snapshot, index } => Ok(SnapshotResponse { snapshot, index }),
            other => Err(unexpected("Snapshot", &other)),
        };
        self.request_all(None, &calls, batches).await?.into_iter().map(granted).collect()
    }

    /// The term to address a commit to.
    async fn term(&self, link: &SetLink) -> Result<Term, TxnError> {
        if let Some(term) = link.term() {
            return Ok(term);
        }
        self.request_with_retry(link, None, Operation::Heartbeat).await?;
        link.term().ok_or_else(|| TxnError::Fatal("a leader answered without its term".into()))
    }

    /// Delivers a request that is executed at most once. `sent` is the clock reading that it carries.
    ///
    /// The request is addressed to the highest known term. If a leader of a higher term returns `WrongTerm`, that
    /// leader has no record of the transaction, and no copy for a lower term can be executed any more. The request is
    /// then addressed to the new term. A lost request is resent unchanged, because the leader of its term recognizes
    /// duplicates.
    pub(crate) async fn deliver_once(
        &self,
        link: &SetLink,
        sent: Timestamp,
        operation_for: impl Fn(Term) -> Operation,
    ) -> Result<DeliveryResult, TxnError> {
        let mut backoff = Backoff::new();
        let mut failing_since: Option<Instant> = None;
        let mut may_have_run = false;
        let undelivered =
            |may_have_run| if may_have_run { DeliveryResult::Unknown } else { DeliveryResult::NotExecuted };
        loop {
            let term = match self.term(link).await {
                Ok(term) => term,
                Err(TxnError::Unavailable { .. }) => return Ok(undelivered(may_have_run)),
                Err(error) => return Err(error),
            };
            let sent_at = Instant::now();
            match self.call_at(link, sent, operation_for(term)).await {
                Ok(response) => match response.result {
                    Ok(Reply::Committed(at) | Reply::Prepared(at)) => return Ok(DeliveryResult::Accepted(at)),
                    Ok(Reply::Done) => return Ok(DeliveryResult::Staged),
                    Ok(other) => return Err(unexpected("Committed or Prepared", &other)),
                    Err(Failure::Refused(Refusal::WrongTerm)) => match response.term {
                        Some(leader_term) if leader_term > term => continue,
                        // The leader has seen an earlier copy, which was refused or lost.
                        Some(leader_term) if leader_term == term => return Ok(DeliveryResult::Unknown),
                        // A deposed leader.
                        _ => {}
                    },
                    Err(Failure::Refused(Refusal::Forgotten)) => return Ok(DeliveryResult::Unknown),
                    Err(Failure::Refused(refusal)) => return Ok(DeliveryResult::Refused(refusal)),
                    Err(Failure::Unknown) => return Ok(DeliveryResult::Unknown),
                    // A leader refuses a commit that an intent blocks, so this cannot happen.
                    Err(Failure::Blocked { .. }) => {
                        return Err(TxnError::Fatal("a commit was answered 'blocked'".into()));
                    }
                    Err(Failure::NotLeader { .. }) => {}
                },
                Err(CallError::Unavailable(_)) => return Ok(undelivered(may_have_run)),
                Err(CallError::NotSent(_)) => {
                    failing_since.get_or_insert(sent_at);
                }
                Err(CallError::Lost(_)) => may_have_run = true,
            }
            let since = *failing_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= self.config.replica_set_timeout {
                return Ok(undelivered(may_have_run));
            }
            backoff.pause().await;
        }
    }
}

/// How long a leader may keep the request waiting for other transactions.
fn wait_limit(operation: &Operation) -> Duration {
    let limit_ms = match operation {
        Operation::Read { wait_policy, .. } | Operation::ReadAtGlobalSnapshot { wait_policy, .. } => {
            wait_policy.limit_ms
        }
        Operation::Lock { wait_policy, .. } | Operation::LockShared { wait_policy, .. } => wait_policy.limit_ms,
        Operation::ValidatePredicate(request) => request.wait_policy.limit_ms,
        Operation::LockRows(request) => request.wait_policy.limit_ms,
        Operation::LockKeys(request) => request.0.wait_policy.limit_ms,
        Operation::LockAndCheck(insert) => insert.lock.wait_policy.limit_ms,
        _ => 0,
    };
    Duration::from_millis(limit_ms.into())
}

pub(crate) fn unexpected(wanted: &str, got: &Reply) -> TxnError {
    TxnError::Fatal(format!("{wanted} was expected, {got:?} came"))
}
