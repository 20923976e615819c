//! The sessions that one gateway has in a database, as sessions of any gateway see them and speak to them.
//!
//! A session is on the board exactly as long as its `SessionEntry` lives, so whatever is said of one that is not there is over. Questions and answers are
//! postcard; one that cannot be read is not answered.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use bytes::Bytes;
use futures::channel::oneshot;
use futures::task::AtomicWaker;
use serde::{Deserialize, Serialize};

use crate::cancel::CancelHandle;
use crate::statistics::traces::{Trace, Tracer, Traces};
use crate::statistics::{
    Activity, DatabaseCounters, RequestCounts, SessionActivity, StatementStats, Statements, TableCounters,
};
use crate::table_statistics::StatisticsCache;

/// An advisory lock in one of its two modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AdvisoryLock {
    /// What it is called.
    pub number: i64,
    /// The number was given in two halves, which makes it another lock.
    pub is_pair: bool,
    /// Others may hold it so too.
    pub shared: bool,
}

/// The object that a session has locked or is waiting for.
#[derive(Clone, Copy, Debug)]
pub enum LockTarget {
    /// An advisory lock.
    Advisory(AdvisoryLock),
    /// A session waits for a row by waiting for the transaction that locked it, as in PostgreSQL.
    Transaction(u64),
    /// A table or sequence by its OID, and the mode's name.
    Relation(u32, &'static str),
}

/// A row of `pg_locks`.
#[derive(Clone, Copy, Debug)]
pub struct Lock {
    /// The session's `pg_backend_pid()`.
    pub process_id: i32,
    /// The locked object.
    pub target: LockTarget,
    /// False while the session is waiting.
    pub is_granted: bool,
}

impl AdvisoryLock {
    /// Whether two sessions cannot hold these at once.
    pub fn conflicts_with(self, other: AdvisoryLock) -> bool {
        (self.number, self.is_pair) == (other.number, other.is_pair) && !(self.shared && other.shared)
    }
}

/// What is done to a session from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Signal {
    /// Its statement is cancelled.
    Cancel,
    /// It is ended.
    Terminate,
}

/// Why a session has to be ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Termination {
    /// By `pg_terminate_backend`.
    Requested,
    /// An advisory lock was taken from it.
    LockLost,
}

/// Names a session among all that there ever are: it is drawn by chance.
pub type SessionToken = u64;

#[derive(Debug, Serialize, Deserialize)]
pub enum RegistryRequest {
    /// Whether a session holds a lock, or is about to.
    HoldsLock(SessionToken, AdvisoryLock),
    /// Answered when it does not.
    AwaitRelease(SessionToken, AdvisoryLock),
    /// For the session with this process id, if it is of one of these users (`None`: of any); answered by whether it is here.
    Signal(i32, Signal, Option<BTreeSet<String>>),
    /// All sessions that hold something or wait.
    Locks,
    /// Notifications were committed on these channels; `None` for too many to name.
    Notified(Option<BTreeSet<String>>),
    /// The settings that sessions begin with have changed.
    DefaultsChanged,
    /// The catalog has reached this version.
    CatalogChanged(u64),
    /// What all sessions do.
    Activity,
    /// The sums of statements.
    Statements,
    /// They are to begin anew.
    ResetStatements,
    /// Those of tables.
    Tables,
    /// The counters of the database. Release 0.3 does not answer it.
    DatabaseCounters,
    /// The sampled transactions. Needs feature level 4.
    Traces,
    /// The sums of statements, with their requests. Needs feature level 4.
    StatementsWithRequests,
    /// Whether a session exists. Needs feature level 4.
    SessionExists(SessionToken),
}

#[derive(Debug, Serialize, Deserialize)]
pub enum RegistryResponse {
    Yes,
    No,
    Denied,
    Locks(Vec<SessionLocks>),
    Activity(Vec<SessionActivity>),
    Statements(Vec<StatementStats>),
    Tables(BTreeMap<u32, TableCounters>),
    DatabaseCounters(DatabaseCounters),
    Traces(Vec<Trace>),
    StatementsWithRequests(Vec<(Option<RequestCounts>, StatementStats)>),
}

/// What a session holds and wants.
#[derive(Debug, Serialize, Deserialize)]
pub struct SessionLocks {
    pub token: SessionToken,
    pub process_id: i32,
    /// 0 if its transaction has no id.
    pub transaction: u64,
    pub held: Vec<AdvisoryLock>,
    pub waiting_for: Option<AdvisoryLock>,
}

/// A setting that sessions begin with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionDefault {
    /// `None` for all sessions.
    pub role: Option<String>,
    pub name: String,
    pub value: String,
}

/// The defaults as this gateway has last read them.
#[derive(Debug, Default)]
pub struct CachedDefaults {
    pub all: Vec<SessionDefault>,
    /// When, in seconds of the wall clock; `None` if they are to be read again.
    pub read_at: Option<i64>,
    /// How often it was told that they have changed.
    pub changes: u64,
}

/// The counters of several sessions, added up.
#[derive(Clone, Default)]
struct Totals {
    tables: BTreeMap<u32, TableCounters>,
    database: DatabaseCounters,
}

type SessionMap = Mutex<HashMap<SessionToken, Weak<SessionEntry>>>;

/// See the module's text.
#[derive(Default)]
pub struct SessionRegistry {
    /// This gateway's table statistics.
    pub table_statistics: StatisticsCache,
    sessions: Arc<SessionMap>,
    defaults: Mutex<CachedDefaults>,
    /// The highest version of the catalog that was announced and not looked for yet.
    announced_version: AtomicU64,
    pub statements: Statements,
    pub traces: Traces,
    /// The counters of the sessions that have ended.
    ended_totals: Arc<Mutex<Totals>>,
}

/// What a session shares with the board.
pub struct SessionEntry {
    sessions: Arc<SessionMap>,
    pub token: SessionToken,
    pub process_id: i32,
    pub user: Arc<str>,
    activity: Mutex<Activity>,
    pub tracer: Tracer,
    /// The counters of the sessions that have ended.
    ended_totals: Arc<Mutex<Totals>>,
    pub cancel: CancelHandle,
    pub transaction: Arc<AtomicU64>,
    pub terminate: OnceLock<Box<dyn Fn(Termination) + Send + Sync>>,
    shared: Mutex<SharedState>,
    /// There may be notifications for it.
    pub notification_pending: AtomicBool,
    pub waker: AtomicWaker,
}

#[derive(Default)]
pub struct SharedState {
    /// Advisory locks that it holds (`true`), or has begun to take.
    pub advisory_locks: BTreeMap<AdvisoryLock, bool>,
    pub waiting_for: Option<AdvisoryLock>,
    pub channels: BTreeSet<String>,
    /// Dropped when the claim goes.
    watchers: Vec<(AdvisoryLock, oneshot::Sender<()>)>,
}

pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SessionEntry {
    pub fn shared(&self) -> MutexGuard<'_, SharedState> {
        locked(&self.shared)
    }

    pub fn activity(&self) -> MutexGuard<'_, Activity> {
        locked(&self.activity)
    }

    fn add_counters_to(&self, totals: &mut Totals) {
        let activity = self.activity();
        activity.tables.iter().for_each(|(table, used)| *totals.tables.entry(*table).or_default() += *used);
        // Without a process id it is the instance's own.
        if self.process_id > 0 {
            totals.database += activity.database;
        }
    }

    pub fn unregister_lock(&self, lock: AdvisoryLock) {
        let mut shared = self.shared();
        shared.advisory_locks.remove(&lock);
        shared.watchers.retain(|(watched, _)| *watched != lock);
    }

    pub fn request_termination(&self, why: Termination) {
        if let Some(terminate) = self.terminate.get() {
            terminate(why);
        }
    }

    fn watch(&self, lock: AdvisoryLock) -> Option<oneshot::Receiver<()>> {
        let mut shared = self.shared();
        shared.advisory_locks.get(&lock)?;
        let (sender, released) = oneshot::channel();
        shared.watchers.retain(|(_, watcher)| !watcher.is_canceled());
        shared.watchers.push((lock, sender));
        Some(released)
    }

    fn locks(&self) -> Option<SessionLocks> {
        let shared = self.shared();
        let held: Vec<_> =
            shared.advisory_locks.iter().filter(|(_, is_held)| **is_held).map(|(lock, _)| *lock).collect();
        let (transaction, wanted) = (self.transaction.load(Ordering::Relaxed), shared.waiting_for);
        let is_involved = transaction != 0 || wanted.is_some() || !held.is_empty();
        is_involved.then_some(SessionLocks {
            token: self.token,
            process_id: self.process_id,
            transaction,
            held,
            waiting_for: wanted,
        })
    }
}

impl Drop for SessionEntry {
    fn drop(&mut self) {
        locked(&self.sessions).remove(&self.token);
        self.add_counters_to(&mut locked(&self.ended_totals));
    }
}

impl SessionRegistry {
    pub fn register(&self, process_id: i32, user: &str) -> Arc<SessionEntry> {
        let session = Arc::new(SessionEntry {
            sessions: self.sessions.clone(),
            token: rand::random(),
            process_id,
            user: user.into(),
            activity: Mutex::new(Activity::new()),
            tracer: Tracer::default(),
            ended_totals: self.ended_totals.clone(),
            cancel: CancelHandle::default(),
            transaction: Arc::default(),
            terminate: OnceLock::new(),
            shared: Mutex::default(),
            notification_pending: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        });
        locked(&self.sessions).insert(session.token, Arc::downgrade(&session));
        session
    }

    pub fn defaults(&self) -> MutexGuard<'_, CachedDefaults> {
        locked(&self.defaults)
    }

    /// What tells a board of a new version of the catalog.
    pub fn encode_catalog_change(version: u64) -> Bytes {
        postcard::to_stdvec(&RegistryRequest::CatalogChanged(version)).expect("a number always serialises").into()
    }

    /// A version of the catalog that another gateway has committed; 0 if there is no news.
    pub fn announced_catalog_version(&self) -> u64 {
        self.announced_version.load(Ordering::Relaxed)
    }

    /// That version was looked for, with or without success.
    pub fn clear_announced_version(&self, version: u64) {
        // A later one stays.
        let _ = self.announced_version.compare_exchange(version, 0, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Taken out before they are looked at: the last reference to one may be dropped here, and that needs the mutex.
    fn sessions(&self) -> Vec<Arc<SessionEntry>> {
        locked(&self.sessions).values().filter_map(Weak::upgrade).collect()
    }

    fn totals(&self) -> Totals {
        let sessions = self.sessions();
        let mut totals = locked(&self.ended_totals).clone();
        sessions.iter().for_each(|session| session.add_counters_to(&mut totals));
        totals
    }

    fn session(&self, token: SessionToken) -> Option<Arc<SessionEntry>> {
        locked(&self.sessions).get(&token).and_then(Weak::upgrade)
    }

    /// Answers a session of any gateway. That may take as long as a lock is held: the caller bounds it.
    pub async fn handle_request(&self, request: &[u8]) -> Option<Bytes> {
        let yes_or_no = |yes| if yes { RegistryResponse::Yes } else { RegistryResponse::No };
        let response = match postcard::from_bytes(request).ok()? {
            RegistryRequest::HoldsLock(token, lock) => yes_or_no(
                self.session(token).is_some_and(|session| session.shared().advisory_locks.contains_key(&lock)),
            ),
            RegistryRequest::SessionExists(token) => yes_or_no(self.session(token).is_some()),
            RegistryRequest::AwaitRelease(token, lock) => {
                let released = self.session(token).and_then(|session| session.watch(lock));
                if let Some(released) = released {
                    // Nothing is ever sent.
                    let _ = released.await;
                }
                RegistryResponse::Yes
            }
            RegistryRequest::Signal(process_id, signal, users) => {
                let session =
                    self.sessions().into_iter().find(|session| session.process_id == process_id && process_id > 0);
                let is_denied =
                    session.as_ref().zip(users).is_some_and(|(session, users)| !users.contains(&*session.user));
                match (&session, signal) {
                    _ if is_denied => {}
                    (Some(session), Signal::Cancel) => session.cancel.cancel(),
                    (Some(session), Signal::Terminate) => session.request_termination(Termination::Requested),
                    (None, _) => {}
                }
                if is_denied { RegistryResponse::Denied } else { yes_or_no(session.is_some()) }
            }
            RegistryRequest::Locks => {
                RegistryResponse::Locks(self.sessions().iter().filter_map(|session| session.locks()).collect())
            }
            RegistryRequest::Notified(channels) => {
                for session in self.sessions() {
                    if channels.as_ref().is_none_or(|channels| !channels.is_disjoint(&session.shared().channels)) {
                        session.notification_pending.store(true, Ordering::SeqCst);
                        session.waker.wake();
                    }
                }
                RegistryResponse::Yes
            }
            RegistryRequest::CatalogChanged(version) => {
                self.announced_version.fetch_max(version, Ordering::Relaxed);
                RegistryResponse::Yes
            }
            RegistryRequest::Activity => {
                let shown =
                    |session: &Arc<SessionEntry>| session.activity().snapshot(session.process_id, &session.user);
                // Without a process id it is the instance's own.
                RegistryResponse::Activity(
                    self.sessions().iter().filter(|session| session.process_id > 0).map(shown).collect(),
                )
            }
            RegistryRequest::Statements => RegistryResponse::Statements(self.statements.snapshot()),
            RegistryRequest::StatementsWithRequests => RegistryResponse::StatementsWithRequests(
                self.statements.snapshot().into_iter().map(|it| (it.requests, it)).collect(),
            ),
            RegistryRequest::ResetStatements => {
                self.statements.reset();
                self.traces.reset();
                RegistryResponse::Yes
            }
            RegistryRequest::Tables => RegistryResponse::Tables(self.totals().tables),
            RegistryRequest::DatabaseCounters => RegistryResponse::DatabaseCounters(self.totals().database),
            RegistryRequest::Traces => RegistryResponse::Traces(self.traces.recent()),
            RegistryRequest::DefaultsChanged => {
                let mut defaults = self.defaults();
                (defaults.read_at, defaults.changes) = (None, defaults.changes + 1);
                RegistryResponse::Yes
            }
        };
        postcard::to_stdvec(&response).ok().map(Bytes::from)
    }
}
