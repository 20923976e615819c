//! What one gateway keeps about one replica set.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

use super::ids::TxnIdGuard;
use super::snapshot_batcher::SnapshotBatcher;
use crate::protocol::{Outcome, SetId, Term};

/// An own element that was waited for in vain is not waited for again for this many times as long as the wait was.
const LAG_BACKOFF_FACTOR: u32 = 10;

#[derive(Debug)]
pub(crate) struct SetLink {
    pub(crate) set: SetId,
    /// The highest term a leader of the set has answered from; zero if none has yet.
    term: AtomicU64,
    /// Transactions that hold locks there.
    lock_holders: AtomicUsize,
    /// Told whenever there was none before.
    first_lock_holder: Arc<Notify>,
    /// A sign of life is on its way.
    pub(crate) heartbeat_in_flight: AtomicBool,
    /// It did not answer when it was to be frozen; cleared when a leader of it answers anything.
    pub(crate) suspect: AtomicBool,
    /// The last call found it unavailable.
    pub(crate) down: AtomicBool,
    /// When a leader has last answered, in milliseconds of the monotonic clock.
    pub(crate) last_response_ms: AtomicU64,
    /// Until when this instance's own element counts as behind.
    lags_until: Mutex<Option<Instant>>,
    /// Large scans use no other replica until then, because it was too slow.
    pub(super) remote_scans_paused_until: Mutex<Option<Instant>>,
    /// New snapshots.
    pub(crate) new_snapshots: SnapshotBatcher,
    /// Snapshots from elsewhere.
    pub(crate) foreign_snapshots: SnapshotBatcher,
    pub(crate) jobs: mpsc::UnboundedSender<DeliveryJob>,
    /// Held by the one of many repeated messages that looks for the leader.
    pub(crate) leader_probe: tokio::sync::Mutex<()>,
}

/// Something a set has to be told, until it has heard it.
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
    /// The transaction ends here without a trace: locks and staged writes go.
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
            lags_until: Mutex::new(None),
            remote_scans_paused_until: Mutex::new(None),
            new_snapshots: SnapshotBatcher::default(),
            foreign_snapshots: SnapshotBatcher::default(),
            jobs,
            leader_probe: tokio::sync::Mutex::new(()),
        }
    }

    /// The highest term known.
    pub(crate) fn term(&self) -> Option<Term> {
        Some(self.term.load(Ordering::Acquire)).filter(|term| *term > 0)
    }

    pub(crate) fn record_term(&self, term: Term) {
        self.term.fetch_max(term, Ordering::AcqRel);
    }

    /// This instance's own element was waited for in vain, for as long as this.
    pub(crate) fn record_lag(&self, waited: Duration) {
        *self.lags_until.lock() = Some(Instant::now() + waited * LAG_BACKOFF_FACTOR);
    }

    /// Whether that was a moment ago.
    pub(crate) fn is_lagging(&self) -> bool {
        self.lags_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Whether some transaction holds locks there.
    pub(crate) fn has_lock_holders(&self) -> bool {
        self.lock_holders.load(Ordering::Acquire) > 0
    }

    /// Leaves news to be delivered. After the coordinator has stopped nobody will: the leaders notice its silence.
    pub(crate) fn notify(&self, notification: Notification, txn: &Arc<TxnIdGuard>) {
        let _ = self.jobs.send(DeliveryJob { notification, txn: Arc::clone(txn), _done: None });
    }

    /// [`SetLink::notify`]; what it gives is closed once the set has heard.
    pub(crate) fn notify_watched(&self, notification: Notification, txn: &Arc<TxnIdGuard>) -> oneshot::Receiver<()> {
        let (done, heard) = oneshot::channel();
        let _ = self.jobs.send(DeliveryJob { notification, txn: Arc::clone(txn), _done: Some(done) });
        heard
    }
}

/// A transaction holds, or may hold, locks or staged writes in the set.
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
