//! A coordinator's background tasks. They deliver outcomes to every participant, resolve transactions that their
//! sessions have left in doubt, and send heartbeats.
//!
//! No task gives up while the coordinator runs. An undelivered outcome would hold back the gateway's watermark, the
//! transaction id below which the sets may forget outcomes. After the coordinator stops, the participants resolve its
//! transactions among themselves.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};

use super::error::TxnError;
use super::ids::TxnIdGuard;
use super::link::{DeliveryJob, Notification, SetLink};
use super::shared::{Backoff, CoordinatorState, unexpected};
use crate::clock::Timestamp;
use crate::protocol::{Failure, Operation, Outcome, Reply, SetId, TxnId, TxnStatus, any_ended};

/// A transaction that may be prepared or committed, and whose session is gone or has given up.
#[derive(Debug)]
pub(crate) struct InDoubt {
    pub(crate) txn: Arc<TxnIdGuard>,
    pub(crate) participants: Vec<SetId>,
}

/// Delivers the outcomes and unlocks for one set concurrently, and retries each until it arrives.
pub(crate) async fn run_delivery_queue(
    shared: Arc<CoordinatorState>,
    link: Arc<SetLink>,
    mut queue: mpsc::UnboundedReceiver<DeliveryJob>,
) {
    let mut in_flight = FuturesUnordered::new();
    let limit = shared.config.outcomes_in_flight;
    loop {
        tokio::select! {
            biased;
            Some(()) = in_flight.next(), if !in_flight.is_empty() => {}
            Some(job) = queue.recv(), if in_flight.len() < limit => in_flight.push(deliver(&shared, &link, job)),
            else => return,
        }
    }
}

async fn deliver(shared: &CoordinatorState, link: &SetLink, job: DeliveryJob) {
    let txn = job.txn.txn();
    let operation = match job.notification {
        Notification::Outcome(outcome) => Operation::Resolve { txn, outcome },
        Notification::Unlock => Operation::Unlock { txn },
    };
    let mut backoff = Backoff::new();
    let mut probe_guard = None;
    loop {
        let known_term = link.term();
        let result =
            shared.call(link, operation.clone()).await.map(|response| match (response.result, job.notification) {
                // A deposed leader has answered, so retry: it cannot drop the locks and staged writes at the new
                // leader.
                (Ok(_), Notification::Unlock) if response.term < known_term => Err(Failure::NotLeader { hint: None }),
                (result, _) => result,
            });
        if !matches!(&result, Ok(Err(Failure::NotLeader { .. })) | Err(_)) {
            probe_guard = None;
        }
        match (result, job.notification) {
            (Ok(Ok(Reply::Resolved(recorded))), Notification::Outcome(delivered)) => {
                if recorded != delivered {
                    shared.report_violation(&format!(
                        "{txn:?} is {delivered:?}, replica set {} has {recorded:?}",
                        link.set
                    ));
                }
                return;
            }
            (Ok(Ok(Reply::Done)), Notification::Unlock) => return,
            // The transaction is below the watermark, or its gateway counts as dead, so nothing is left to deliver.
            (Ok(Err(Failure::Refused(_))), _) => return,
            (Ok(Ok(other)), _) => {
                tracing::error!(set = link.set, ?txn, ?other, "unexpected answer to an outcome");
            }
            (Err(_), _) if shared.has_set_ended(link.set) => return,
            // Messages pile up while a set is down. Only one delivery probes for the leader, and the others wait for
            // that probe.
            (Ok(Err(Failure::NotLeader { .. })) | Err(_), _) if probe_guard.is_none() => {
                match link.leader_probe.try_lock() {
                    Ok(guard) => probe_guard = Some(guard),
                    Err(_) => drop(link.leader_probe.lock().await),
                }
            }
            (Ok(Err(_)) | Err(_), _) => {}
        }
        backoff.pause().await;
    }
}

/// Resolves the transactions that sessions have left in doubt, and sends heartbeats.
pub(crate) async fn run_heartbeats_and_recovery(
    shared: Arc<CoordinatorState>,
    mut in_doubt: mpsc::UnboundedReceiver<InDoubt>,
) {
    let mut work: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
    let mut ticker = tokio::time::interval(shared.config.heartbeat);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut next_idle_heartbeat, mut is_idle) = (Instant::now(), false);
    loop {
        tokio::select! {
            biased;
            Some(()) = work.next(), if !work.is_empty() => {}
            Some(doubtful) = in_doubt.recv() => work.push(Box::pin(resolve(Arc::clone(&shared), doubtful))),
            now = ticker.tick() => {
                let is_due_for_all = now >= next_idle_heartbeat;
                if is_due_for_all {
                    next_idle_heartbeat = (shared.config.next_idle_heartbeat)(now, shared.config.heartbeat_idle);
                }
                let ended = shared.router.set_replacements();
                for link in shared.links().into_iter().filter(|link| !any_ended(&ended, &[link.set])) {
                    if (is_due_for_all || link.has_lock_holders()) && !link.heartbeat_in_flight.swap(true, std::sync::atomic::Ordering::AcqRel) {
                        work.push(Box::pin(send_heartbeat(Arc::clone(&shared), link)));
                    }
                }
                is_idle = !shared.links().iter().any(|link| link.has_lock_holders());
                if is_idle {
                    ticker.reset_at(next_idle_heartbeat);
                }
            }
            () = shared.first_lock_holder.notified(), if is_idle => {
                is_idle = false;
                ticker.reset();
            }
        }
    }
}

async fn send_heartbeat(shared: Arc<CoordinatorState>, link: Arc<SetLink>) {
    // A lost heartbeat needs no retry.
    let _ = tokio::time::timeout(Duration::from_secs(1), shared.call(&link, Operation::Heartbeat)).await;
    link.heartbeat_in_flight.store(false, std::sync::atomic::Ordering::Release);
}

async fn resolve(shared: Arc<CoordinatorState>, doubtful: InDoubt) {
    let links: Vec<_> = doubtful.participants.iter().map(|set| shared.link(*set)).collect();
    let txn = doubtful.txn.txn();
    let resolved = query_outcome(&shared, txn, &links, vec![None; links.len()], None).await;
    match resolved {
        Ok(Some(outcome)) => {
            tracing::info!(?txn, ?outcome, "resolved a transaction in doubt");
            for link in &links {
                link.notify(Notification::Outcome(outcome), &doubtful.txn);
            }
        }
        // Either all participants have forgotten the outcome, or one was removed or lost. Hold the watermark back until
        // the remaining participants have resolved the transaction.
        Ok(None) => {
            for link in &links {
                let mut backoff = Backoff::new();
                while let Ok(TxnStatus::Prepared(_)) = inquire(&shared, link, txn, true).await {
                    backoff.pause().await;
                }
            }
        }
        Err(error) => tracing::error!(?txn, %error, "cannot resolve a transaction in doubt"),
    }
}

/// Queries the participants for the outcome. A participant that has no record of the transaction refuses it permanently
/// (`docs/internals/commit-protocol.md`, "In-doubt transactions"). `prepared` has the known prepare timestamps. Returns
/// `Ok(None)` if the outcome was forgotten, a participant was removed or lost, or `until` has passed.
pub(crate) async fn query_outcome(
    shared: &CoordinatorState,
    txn: TxnId,
    links: &[Arc<SetLink>],
    prepared: Vec<Option<Timestamp>>,
    until: Option<Instant>,
) -> Result<Option<Outcome>, TxnError> {
    assert_eq!(links.len(), prepared.len());
    let query = async {
        let mut highest = prepared.iter().flatten().max().copied();
        let missing = links.iter().zip(&prepared).filter(|(_, at)| at.is_none()).map(|(link, _)| link);
        let mut responses: FuturesUnordered<_> = missing.map(|link| inquire(shared, link, txn, true)).collect();
        while let Some(status) = responses.next().await {
            if let Err(TxnError::Unavailable { .. }) = status {
                return Ok(None);
            }
            match status? {
                TxnStatus::Ended(outcome) => return Ok(Some(outcome)),
                TxnStatus::Prepared(at) => highest = highest.max(Some(at)),
                TxnStatus::Forgotten => return Ok(None),
                TxnStatus::Absent => return Err(TxnError::Fatal("a refusal was asked for and not given".into())),
            }
        }
        let at = highest.ok_or_else(|| TxnError::Fatal("a transaction without participants".into()))?;
        Ok(Some(Outcome::Committed(at)))
    };
    match until {
        None => query.await,
        Some(until) => tokio::time::timeout_at(until, query).await.unwrap_or(Ok(None)),
    }
}

/// Requests a transaction's status from one set, and retries until the set responds, is removed or is lost.
pub(crate) async fn inquire(
    shared: &CoordinatorState,
    link: &SetLink,
    txn: TxnId,
    refuse: bool,
) -> Result<TxnStatus, TxnError> {
    let mut backoff = Backoff::new();
    loop {
        match shared.request_with_retry(link, Some(txn), Operation::Inquire { txn, refuse }).await {
            Ok(Reply::Status(status)) => return Ok(status),
            Ok(other) => return Err(unexpected("Status", &other)),
            Err(TxnError::Unavailable { .. }) if !shared.has_set_ended(link.set) => backoff.pause().await,
            Err(error) => return Err(error),
        }
    }
}
