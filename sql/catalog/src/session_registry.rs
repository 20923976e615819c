//! The sessions that one gateway has in a database, and the requests with which sessions of any gateway reach them.
//!
//! A session is registered exactly as long as its `SessionEntry` lives, so a session that is not registered has ended.
//! Requests and responses are encoded with postcard. A request that cannot be decoded gets no response.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures::channel::oneshot;
use futures::task::AtomicWaker;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::cancel::CancelHandle;
use crate::statistics::traces::{Trace, Tracer, Traces};
use crate::statistics::{
    Activity, DatabaseCounters, RequestCounts, SessionActivity, SessionEncryption, SessionProgress, StatementStats,
    Statements, TableCounters,
};
use crate::table_statistics::StatisticsCache;

/// An advisory lock in one of its two modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AdvisoryLock {
    /// The lock's key.
    pub number: i64,
    /// The key was given as two 32-bit halves. That is a different lock from the same 64-bit key.
    pub is_pair: bool,
    /// Other sessions may hold it in shared mode too.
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

/// A signal from another session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Signal {
    /// Cancels the running statement.
    Cancel,
    /// Ends the session.
    Terminate,
}

/// Why a session has to be ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Termination {
    /// By `pg_terminate_backend`.
    Requested,
    /// One of its advisory locks was revoked.
    LockLost,
}

/// A random number that identifies a session among all past and present ones.
pub type SessionToken = u64;

#[derive(Debug, Serialize, Deserialize)]
pub enum RegistryRequest {
    /// Whether a session holds a lock, or is about to.
    HoldsLock(SessionToken, AdvisoryLock),
    /// Responds once the session no longer holds the lock.
    AwaitRelease(SessionToken, AdvisoryLock),
    /// Signals the session with this process id, if it belongs to one of these users (`None`: to any). The response
    /// says whether the session is at this gateway.
    Signal(i32, Signal, Option<BTreeSet<String>>),
    /// All sessions that hold or wait for a lock.
    Locks,
    /// Notifications were committed on these channels; `None` for too many to name.
    Notified(Option<BTreeSet<String>>),
    /// The settings that sessions begin with have changed.
    DefaultsChanged,
    /// The catalog has reached this version.
    CatalogChanged(u64),
    /// The activity of all sessions.
    Activity,
    /// The statement statistics.
    Statements,
    /// Resets the statement statistics.
    ResetStatements,
    /// The table counters.
    Tables,
    /// The counters of the database. Release 0.3 does not answer it.
    DatabaseCounters,
    /// The sampled transactions. Needs feature level 4.
    Traces,
    /// The statement statistics, with their request counts. Needs feature level 4.
    StatementsWithRequests,
    /// Whether a session exists. Needs feature level 4.
    SessionExists(SessionToken),
    /// The encryption of each session. Release 0.4 does not answer it.
    Encryption,
    /// The progress of each running COPY and table rewrite. Release 0.4 does not answer it.
    Progress,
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
    Encryption(Vec<SessionEncryption>),
    Progress(Vec<SessionProgress>),
}

/// The locks that a session holds or waits for.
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
    /// The time of the read, in wall-clock seconds; `None` if they must be read again.
    pub read_at: Option<i64>,
    /// The number of change notifications received.
    pub changes: u64,
}

/// The counters of several sessions, added up.
#[derive(Clone, Default)]
struct Totals {
    tables: BTreeMap<u32, TableCounters>,
    database: DatabaseCounters,
}

type SessionMap = Mutex<HashMap<SessionToken, Weak<SessionEntry>>>;

/// The sessions of one gateway in one database, and the statistics and caches that they share.
#[derive(Default)]
pub struct SessionRegistry {
    /// This gateway's table statistics.
    pub table_statistics: StatisticsCache,
    sessions: Arc<SessionMap>,
    defaults: Mutex<CachedDefaults>,
    /// The highest catalog version that was announced and not yet fetched.
    announced_version: AtomicU64,
    pub statements: Statements,
    pub traces: Traces,
    /// The memory that these sessions may hold together.
    pub memory_quota: quorate_budget::Quota,
    /// The counters of the sessions that have ended.
    ended_totals: Arc<Mutex<Totals>>,
}

/// The state that a session shares with the registry.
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
    /// Dropped when the lock is released, which wakes the waiters.
    watchers: Vec<(AdvisoryLock, oneshot::Sender<()>)>,
}

impl SessionEntry {
    pub fn shared(&self) -> MutexGuard<'_, SharedState> {
        self.shared.lock()
    }

    pub fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock()
    }

    fn add_counters_to(&self, totals: &mut Totals) {
        let activity = self.activity();
        activity.tables.iter().for_each(|(table, used)| *totals.tables.entry(*table).or_default() += *used);
        // A session without a process id is internal.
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
        self.sessions.lock().remove(&self.token);
        self.add_counters_to(&mut self.ended_totals.lock());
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
        self.sessions.lock().insert(session.token, Arc::downgrade(&session));
        session
    }

    pub fn defaults(&self) -> MutexGuard<'_, CachedDefaults> {
        self.defaults.lock()
    }

    /// The request that announces a new catalog version to a registry.
    pub fn encode_catalog_change(version: u64) -> Bytes {
        postcard::to_vec(&RegistryRequest::CatalogChanged(version)).expect("a number always serialises").into()
    }

    /// A version of the catalog that another gateway has committed; 0 if none is pending.
    pub fn announced_catalog_version(&self) -> u64 {
        self.announced_version.load(Ordering::Relaxed)
    }

    /// Records an attempt to fetch that version, successful or not.
    pub fn clear_announced_version(&self, version: u64) {
        // A later one stays.
        let _ = self.announced_version.compare_exchange(version, 0, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Returns a copy of the list, because dropping the last reference to an entry needs the mutex.
    fn sessions(&self) -> Vec<Arc<SessionEntry>> {
        self.sessions.lock().values().filter_map(Weak::upgrade).collect()
    }

    fn totals(&self) -> Totals {
        let sessions = self.sessions();
        let mut totals = self.ended_totals.lock().clone();
        sessions.iter().for_each(|session| session.add_counters_to(&mut totals));
        totals
    }

    fn session(&self, token: SessionToken) -> Option<Arc<SessionEntry>> {
        self.sessions.lock().get(&token).and_then(Weak::upgrade)
    }

    /// Handles a request from a session of any gateway. This may wait as long as a lock is held, so the caller sets a
    /// timeout.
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
                // A session without a process id is internal.
                RegistryResponse::Activity(
                    self.sessions().iter().filter(|session| session.process_id > 0).map(shown).collect(),
                )
            }
            RegistryRequest::Encryption => {
                let shown = |session: &Arc<SessionEntry>| SessionEncryption {
                    process_id: session.process_id,
                    user: session.user.to_string(),
                    tls: session.activity().tls.clone(),
                };
                RegistryResponse::Encryption(
                    self.sessions().iter().filter(|session| session.process_id > 0).map(shown).collect(),
                )
            }
            RegistryRequest::Progress => {
                let shown = |session: &Arc<SessionEntry>| {
                    let progress = session.activity().progress()?;
                    Some(SessionProgress { process_id: session.process_id, user: session.user.to_string(), progress })
                };
                RegistryResponse::Progress(self.sessions().iter().filter_map(shown).collect())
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
        postcard::to_vec(&response).ok().map(Bytes::from)
    }
}
