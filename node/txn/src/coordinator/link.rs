//! What one gateway keeps about one replica set.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

use super::ids::Unfinished;
use super::lane::Lane;
use crate::protocol::{Outcome, SetId, Term};

/// An own element that was waited for in vain is not waited for again for this many times as long as the wait was.
const LAG_REMEMBERED: u32 = 10;

#[derive(Debug)]
pub(crate) struct SetLink {
    pub(crate) set: SetId,
    /// The highest term a leader of the set has answered from; zero if none has yet.
    term: AtomicU64,
    /// Transactions that hold locks there.
    holds: AtomicUsize,
    /// Told whenever there was none before.
    first_hold: Arc<Notify>,
    /// A sign of life is on its way.
    pub(crate) beating: AtomicBool,
    /// It did not answer when it was to be frozen; cleared when a leader of it answers anything.
    pub(crate) suspect: AtomicBool,
    /// The last call found it unavailable.
    pub(crate) down: AtomicBool,
    /// When a leader has last answered, in milliseconds of the monotonic clock.
    pub(crate) answered: AtomicU64,
    /// Until when this instance's own element counts as behind.
    lags_until: Mutex<Option<Instant>>,
    /// Large scans use no other replica until then, because it was too slow.
    pub(super) remote_scans_paused_until: Mutex<Option<Instant>>,
    /// New snapshots.
    pub(crate) fresh: Lane,
    /// Snapshots from elsewhere.
    pub(crate) moved: Lane,
    pub(crate) jobs: mpsc::UnboundedSender<Job>,
    /// Held by the one of many repeated messages that looks for the leader.
    pub(crate) looking: tokio::sync::Mutex<()>,
}

/// Something a set has to be told, until it has heard it.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) news: News,
    pub(crate) txn: Arc<Unfinished>,
    /// Closes when the job is done.
    _done: Option<oneshot::Sender<()>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum News {
    Outcome(Outcome),
    /// The transaction ends here without a trace: locks and staged writes go.
    Unlock,
}

impl SetLink {
    pub(crate) fn new(set: SetId, jobs: mpsc::UnboundedSender<Job>, first_hold: Arc<Notify>) -> Self {
        SetLink {
            set,
            term: AtomicU64::new(0),
            holds: AtomicUsize::new(0),
            first_hold,
            beating: AtomicBool::new(false),
            suspect: AtomicBool::new(false),
            down: AtomicBool::new(false),
            answered: AtomicU64::new(0),
            lags_until: Mutex::new(None),
            remote_scans_paused_until: Mutex::new(None),
            fresh: Lane::default(),
            moved: Lane::default(),
            jobs,
            looking: tokio::sync::Mutex::new(()),
        }
    }

    /// The highest term known.
    pub(crate) fn term(&self) -> Option<Term> {
        Some(self.term.load(Ordering::Acquire)).filter(|term| *term > 0)
    }

    pub(crate) fn saw_term(&self, term: Term) {
        self.term.fetch_max(term, Ordering::AcqRel);
    }

    /// This instance's own element was waited for in vain, for as long as this.
    pub(crate) fn lagged(&self, waited: Duration) {
        *self.lags_until.lock() = Some(Instant::now() + waited * LAG_REMEMBERED);
    }

    /// Whether that was a moment ago.
    pub(crate) fn lags(&self) -> bool {
        self.lags_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Whether some transaction holds locks there.
    pub(crate) fn held(&self) -> bool {
        self.holds.load(Ordering::Acquire) > 0
    }

    /// Leaves news to be delivered. After the coordinator has stopped nobody will: the leaders notice its silence.
    pub(crate) fn tell(&self, news: News, txn: &Arc<Unfinished>) {
        let _ = self.jobs.send(Job { news, txn: Arc::clone(txn), _done: None });
    }

    /// [`SetLink::tell`]; what it gives is closed once the set has heard.
    pub(crate) fn tell_watched(&self, news: News, txn: &Arc<Unfinished>) -> oneshot::Receiver<()> {
        let (done, heard) = oneshot::channel();
        let _ = self.jobs.send(Job { news, txn: Arc::clone(txn), _done: Some(done) });
        heard
    }
}

/// A transaction holds, or may hold, locks or staged writes in the set.
#[derive(Debug)]
pub(crate) struct Hold(Arc<SetLink>);

impl Hold {
    pub(crate) fn new(link: &Arc<SetLink>) -> Self {
        if link.holds.fetch_add(1, Ordering::AcqRel) == 0 {
            link.first_hold.notify_one();
        }
        Hold(Arc::clone(link))
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.holds.fetch_sub(1, Ordering::AcqRel);
    }
}
