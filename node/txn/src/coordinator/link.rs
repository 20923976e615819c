//! A gateway's state for one replica set: the leader's term, the set's health, and the queues of messages to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

use super::ids::TxnIdGuard;
use super::snapshot_batcher::SnapshotBatcher;
use crate::protocol::{Outcome, SetId, Term};

/// After a wait for the local element has timed out, reads bypass it for this multiple of the timeout.
const LAG_BACKOFF_FACTOR: u32 = 10;

#[derive(Debug)]
pub(crate) struct SetLink {
    pub(crate) set: SetId,
    /// The highest term in any response from the set's leaders, or zero.
    term: AtomicU64,
    lock_holders: AtomicUsize,
    /// Notified when `lock_holders` rises from zero.
    first_lock_holder: Arc<Notify>,
    pub(crate) heartbeat_in_flight: AtomicBool,
    /// The set did not respond to a request to freeze for a global snapshot. Cleared by any response from a leader.
    pub(crate) suspect: AtomicBool,
    /// The last call found the set unavailable.
    pub(crate) down: AtomicBool,
    /// When a leader last responded, in milliseconds of the monotonic clock.
    pub(crate) last_response_ms: AtomicU64,
    /// The same for responses without a failure. A leader that has lost its majority still sends failures.
    pub(crate) last_success_ms: AtomicU64,
    /// Until this time, reads do not wait for the local element.
    lags_until: Mutex<Option<Instant>>,
    /// Until this time, large scans do not read from a remote replica, because one was too slow.
    pub(super) remote_scans_paused_until: Mutex<Option<Instant>>,
    /// Batches requests for new snapshots.
    pub(crate) new_snapshots: SnapshotBatcher,
    /// Batches requests that make a snapshot from another set safe to read in this set (rule 5, foreign snapshots).
    pub(crate) foreign_snapshots: SnapshotBatcher,
    pub(crate) jobs: mpsc::UnboundedSender<DeliveryJob>,
    /// Held by the one `DeliveryJob` that keeps retrying until it finds the set's leader. The others wait for it.
    pub(crate) leader_probe: tokio::sync::Mutex<()>,
}

/// A notification that is retried until the set has received it.
#[derive(Debug)]
pub(crate) struct DeliveryJob {
    pub(crate) notification: Notification,
    pub(crate) txn: Arc<TxnIdGuard>,
    /// Closes when the job is done.
    _done: Option<oneshot::Sender<()>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Notification {
    Outcome(Outcome),
    /// The transaction ends without a commit, so its locks and staged writes are dropped.
    Unlock,
}

impl SetLink {
    pub(crate) fn new(set: SetId, jobs: mpsc::UnboundedSender<DeliveryJob>, first_lock_holder: Arc<Notify>) -> Self {
        SetLink {
            set,
            term: AtomicU64::new(0),
            lock_holders: AtomicUsize::new(0),
            first_lock_holder,
            heartbeat_in_flight: AtomicBool::new(false),
            suspect: AtomicBool::new(false),
            down: AtomicBool::new(false),
            last_response_ms: AtomicU64::new(0),
            last_success_ms: AtomicU64::new(0),
            lags_until: Mutex::new(None),
            remote_scans_paused_until: Mutex::new(None),
            new_snapshots: SnapshotBatcher::default(),
            foreign_snapshots: SnapshotBatcher::default(),
            jobs,
            leader_probe: tokio::sync::Mutex::new(()),
        }
    }

    pub(crate) fn term(&self) -> Option<Term> {
        Some(self.term.load(Ordering::Acquire)).filter(|term| *term > 0)
    }

    pub(crate) fn record_term(&self, term: Term) {
        self.term.fetch_max(term, Ordering::AcqRel);
    }

    /// Records that a wait of this length for the local element has timed out.
    pub(crate) fn record_lag(&self, waited: Duration) {
        *self.lags_until.lock() = Some(Instant::now() + waited * LAG_BACKOFF_FACTOR);
    }

    /// Whether a wait for the local element has recently timed out.
    pub(crate) fn is_lagging(&self) -> bool {
        self.lags_until.lock().is_some_and(|until| Instant::now() < until)
    }

    pub(crate) fn has_lock_holders(&self) -> bool {
        self.lock_holders.load(Ordering::Acquire) > 0
    }

    /// Queues a notification. A stopped coordinator drops it, and the leader times the gateway out instead.
    pub(crate) fn notify(&self, notification: Notification, txn: &Arc<TxnIdGuard>) {
        let _ = self.jobs.send(DeliveryJob { notification, txn: Arc::clone(txn), _done: None });
    }

    /// Like [`SetLink::notify`]. The returned channel closes once the set has received the notification.
    pub(crate) fn notify_watched(&self, notification: Notification, txn: &Arc<TxnIdGuard>) -> oneshot::Receiver<()> {
        let (done, delivered) = oneshot::channel();
        let _ = self.jobs.send(DeliveryJob { notification, txn: Arc::clone(txn), _done: Some(done) });
        delivered
    }
}

/// Registers that a transaction holds, or may hold, locks or staged writes in the set.
#[derive(Debug)]
pub(crate) struct LockRegistration(Arc<SetLink>);

impl LockRegistration {
    pub(crate) fn new(link: &Arc<SetLink>) -> Self {
        if link.lock_holders.fetch_add(1, Ordering::AcqRel) == 0 {
            link.first_lock_holder.notify_one();
        }
        LockRegistration(Arc::clone(link))
    }
}

impl Drop for LockRegistration {
    fn drop(&mut self) {
        self.0.lock_holders.fetch_sub(1, Ordering::AcqRel);
    }
}
