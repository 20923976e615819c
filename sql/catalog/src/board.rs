//! The sessions that one gateway has in a database, as sessions of any gateway see them and speak to them.
//!
//! A session is on the board exactly as long as its `Member` lives, so whatever is said of one that is not there is over. Questions and answers are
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
use crate::statistics::{Activity, DatabaseUse, RequestCounts, Shown, StatementUse, Statements, TableUse};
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
    pub fn excludes(self, other: AdvisoryLock) -> bool {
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
    Asked,
    /// An advisory lock was taken from it.
    LockLost,
}

/// Names a session among all that there ever are: it is drawn by chance.
pub type Token = u64;

#[derive(Debug, Serialize, Deserialize)]
pub enum Question {
    /// Whether a session holds a lock, or is about to.
    Holds(Token, AdvisoryLock),
    /// Answered when it does not.
    AwaitRelease(Token, AdvisoryLock),
    /// For the session with this process id, if it is of one of these users (`None`: of any); answered by whether it is here.
    Signal(i32, Signal, Option<BTreeSet<String>>),
    /// All sessions that hold something or wait.
    Sessions,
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
    DatabaseUse,
    /// The sampled transactions. Needs feature level 4.
    Traces,
    /// The sums of statements, with their requests. Needs feature level 4.
    StatementsWithRequests,
    /// Whether a session exists. Needs feature level 4.
    IsPresent(Token),
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Answer {
    Yes,
    No,
    Denied,
    Sessions(Vec<Standing>),
    Activity(Vec<Shown>),
    Statements(Vec<StatementUse>),
    Tables(BTreeMap<u32, TableUse>),
    DatabaseUse(DatabaseUse),
    Traces(Vec<Trace>),
    StatementsWithRequests(Vec<(Option<RequestCounts>, StatementUse)>),
}

/// What a session holds and wants.
#[derive(Debug, Serialize, Deserialize)]
pub struct Standing {
    pub token: Token,
    pub process_id: i32,
    /// 0 if its transaction has no id.
    pub transaction: u64,
    pub held: Vec<AdvisoryLock>,
    pub wanted: Option<AdvisoryLock>,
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
pub struct KnownDefaults {
    pub all: Vec<SessionDefault>,
    /// When, in seconds of the wall clock; `None` if they are to be read again.
    pub read_at: Option<i64>,
    /// How often it was told that they have changed.
    pub changes: u64,
}

/// The counters of several sessions, added up.
#[derive(Clone, Default)]
struct Totals {
    tables: BTreeMap<u32, TableUse>,
    database: DatabaseUse,
}

type Members = Mutex<HashMap<Token, Weak<Member>>>;

/// See the module's text.
#[derive(Default)]
pub struct Board {
    /// This gateway's table statistics.
    pub estimates: StatisticsCache,
    members: Arc<Members>,
    defaults: Mutex<KnownDefaults>,
    /// The highest version of the catalog that was announced and not looked for yet.
    announced: AtomicU64,
    pub statements: Statements,
    pub traces: Traces,
    /// The counters of the sessions that have ended.
    ended: Arc<Mutex<Totals>>,
}

/// What a session shares with the board.
pub struct Member {
    members: Arc<Members>,
    pub token: Token,
    pub process_id: i32,
    pub user: Arc<str>,
    activity: Mutex<Activity>,
    pub tracer: Tracer,
    /// The counters of the sessions that have ended.
    ended: Arc<Mutex<Totals>>,
    pub cancel: CancelHandle,
    pub transaction: Arc<AtomicU64>,
    pub terminate: OnceLock<Box<dyn Fn(Termination) + Send + Sync>>,
    posted: Mutex<Posted>,
    /// There may be notifications for it.
    pub is_due: AtomicBool,
    pub waker: AtomicWaker,
}

#[derive(Default)]
pub struct Posted {
    /// Advisory locks that it holds (`true`), or has begun to take.
    pub claims: BTreeMap<AdvisoryLock, bool>,
    pub wanted: Option<AdvisoryLock>,
    pub channels: BTreeSet<String>,
    /// Dropped when the claim goes.
    watchers: Vec<(AdvisoryLock, oneshot::Sender<()>)>,
}

pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Member {
    pub fn posted(&self) -> MutexGuard<'_, Posted> {
        locked(&self.posted)
    }

    pub fn activity(&self) -> MutexGuard<'_, Activity> {
        locked(&self.activity)
    }

    fn add_use_to(&self, totals: &mut Totals) {
        let activity = self.activity();
        activity.tables.iter().for_each(|(table, used)| *totals.tables.entry(*table).or_default() += *used);
        // Without a process id it is the instance's own.
        if self.process_id > 0 {
            totals.database += activity.database;
        }
    }

    pub fn drop_claim(&self, lock: AdvisoryLock) {
        let mut posted = self.posted();
        posted.claims.remove(&lock);
        posted.watchers.retain(|(watched, _)| *watched != lock);
    }

    pub fn end(&self, why: Termination) {
        if let Some(terminate) = self.terminate.get() {
            terminate(why);
        }
    }

    fn watch(&self, lock: AdvisoryLock) -> Option<oneshot::Receiver<()>> {
        let mut posted = self.posted();
        posted.claims.get(&lock)?;
        let (sender, released) = oneshot::channel();
        posted.watchers.retain(|(_, watcher)| !watcher.is_canceled());
        posted.watchers.push((lock, sender));
        Some(released)
    }

    fn standing(&self) -> Option<Standing> {
        let posted = self.posted();
        let held: Vec<_> = posted.claims.iter().filter(|(_, is_held)| **is_held).map(|(lock, _)| *lock).collect();
        let (transaction, wanted) = (self.transaction.load(Ordering::Relaxed), posted.wanted);
        let is_involved = transaction != 0 || wanted.is_some() || !held.is_empty();
        is_involved.then_some(Standing { token: self.token, process_id: self.process_id, transaction, held, wanted })
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        locked(&self.members).remove(&self.token);
        self.add_use_to(&mut locked(&self.ended));
    }
}

impl Board {
    pub fn enter(&self, process_id: i32, user: &str) -> Arc<Member> {
        let member = Arc::new(Member {
            members: self.members.clone(),
            token: rand::random(),
            process_id,
            user: user.into(),
            activity: Mutex::new(Activity::new()),
            tracer: Tracer::default(),
            ended: self.ended.clone(),
            cancel: CancelHandle::default(),
            transaction: Arc::default(),
            terminate: OnceLock::new(),
            posted: Mutex::default(),
            is_due: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        });
        locked(&self.members).insert(member.token, Arc::downgrade(&member));
        member
    }

    pub fn defaults(&self) -> MutexGuard<'_, KnownDefaults> {
        locked(&self.defaults)
    }

    /// What tells a board of a new version of the catalog.
    pub fn catalog_news(version: u64) -> Bytes {
        postcard::to_stdvec(&Question::CatalogChanged(version)).expect("a number always serialises").into()
    }

    /// A version of the catalog that another gateway has committed; 0 if there is no news.
    pub fn announced_catalog(&self) -> u64 {
        self.announced.load(Ordering::Relaxed)
    }

    /// That version was looked for, with or without success.
    pub fn forget_announced(&self, version: u64) {
        // A later one stays.
        let _ = self.announced.compare_exchange(version, 0, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Taken out before they are looked at: the last reference to one may be dropped here, and that needs the mutex.
    fn members(&self) -> Vec<Arc<Member>> {
        locked(&self.members).values().filter_map(Weak::upgrade).collect()
    }

    fn totals(&self) -> Totals {
        let members = self.members();
        let mut totals = locked(&self.ended).clone();
        members.iter().for_each(|member| member.add_use_to(&mut totals));
        totals
    }

    fn member(&self, token: Token) -> Option<Arc<Member>> {
        locked(&self.members).get(&token).and_then(Weak::upgrade)
    }

    /// Answers a session of any gateway. That may take as long as a lock is held: the caller bounds it.
    pub async fn answer(&self, question: &[u8]) -> Option<Bytes> {
        let said = |yes| if yes { Answer::Yes } else { Answer::No };
        let answer = match postcard::from_bytes(question).ok()? {
            Question::Holds(token, lock) => {
                said(self.member(token).is_some_and(|member| member.posted().claims.contains_key(&lock)))
            }
            Question::IsPresent(token) => said(self.member(token).is_some()),
            Question::AwaitRelease(token, lock) => {
                let released = self.member(token).and_then(|member| member.watch(lock));
                if let Some(released) = released {
                    // Nothing is ever sent.
                    let _ = released.await;
                }
                Answer::Yes
            }
            Question::Signal(process_id, signal, users) => {
                let member =
                    self.members().into_iter().find(|member| member.process_id == process_id && process_id > 0);
                let is_denied =
                    member.as_ref().zip(users).is_some_and(|(member, users)| !users.contains(&*member.user));
                match (&member, signal) {
                    _ if is_denied => {}
                    (Some(member), Signal::Cancel) => member.cancel.cancel(),
                    (Some(member), Signal::Terminate) => member.end(Termination::Asked),
                    (None, _) => {}
                }
                if is_denied { Answer::Denied } else { said(member.is_some()) }
            }
            Question::Sessions => {
                Answer::Sessions(self.members().iter().filter_map(|member| member.standing()).collect())
            }
            Question::Notified(channels) => {
                for member in self.members() {
                    if channels.as_ref().is_none_or(|channels| !channels.is_disjoint(&member.posted().channels)) {
                        member.is_due.store(true, Ordering::SeqCst);
                        member.waker.wake();
                    }
                }
                Answer::Yes
            }
            Question::CatalogChanged(version) => {
                self.announced.fetch_max(version, Ordering::Relaxed);
                Answer::Yes
            }
            Question::Activity => {
                let shown = |member: &Arc<Member>| member.activity().shown(member.process_id, &member.user);
                // Without a process id it is the instance's own.
                Answer::Activity(self.members().iter().filter(|member| member.process_id > 0).map(shown).collect())
            }
            Question::Statements => Answer::Statements(self.statements.shown()),
            Question::StatementsWithRequests => Answer::StatementsWithRequests(
                self.statements.shown().into_iter().map(|it| (it.requests, it)).collect(),
            ),
            Question::ResetStatements => {
                self.statements.reset();
                self.traces.reset();
                Answer::Yes
            }
            Question::Tables => Answer::Tables(self.totals().tables),
            Question::DatabaseUse => Answer::DatabaseUse(self.totals().database),
            Question::Traces => Answer::Traces(self.traces.recent()),
            Question::DefaultsChanged => {
                let mut defaults = self.defaults();
                (defaults.read_at, defaults.changes) = (None, defaults.changes + 1);
                Answer::Yes
            }
        };
        postcard::to_stdvec(&answer).ok().map(Bytes::from)
    }
}
