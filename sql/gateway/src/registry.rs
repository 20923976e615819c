//! The registry of a gateway's sessions: lists them, cancels their statements and terminates them.
//!
//! A [`SessionHandle`] is shared between its session and the gateway. The session polls
//! [`SessionHandle::poll_end_reason`] whenever it waits for its client. Ending a session also cancels its running
//! statement. An entry lives exactly as long as its [`Registration`].

use std::collections::HashMap;
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use quorate_platform::Socket;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::session::{ActivityHandle, CancelHandle, Session, Termination, TransactionStatus};
use tokio::sync::Notify;

/// The number of process ids per gateway. The millions of an id are the gateway's number, which makes it unique in the
/// grid.
const PROCESS_IDS: i32 = 1_000_000;

/// Why the gateway ends a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndReason {
    /// The instance is shutting down.
    Shutdown,
    /// An operator disconnected the database's sessions or unloaded the database.
    Disconnected,
    /// An operator rolled back the session's transaction.
    TransactionEnded,
    /// `pg_terminate_backend`.
    Terminated,
    /// The session lost an advisory lock.
    LockLost,
}

impl EndReason {
    /// The error that the client receives.
    pub fn error(self) -> Error {
        let error = Error::new(SqlState::ADMIN_SHUTDOWN, "terminating connection due to administrator command");
        match self {
            EndReason::Shutdown => {
                error.with_detail("The instance is shutting down.").with_hint("Connect to another instance.")
            }
            EndReason::Disconnected => error.with_detail("The database's sessions were disconnected."),
            EndReason::TransactionEnded => error.with_detail("An operator rolled its transaction back."),
            EndReason::Terminated => error,
            EndReason::LockLost => {
                Error::new(SqlState::ADMIN_SHUTDOWN, "terminating connection: an advisory lock was lost")
                    .with_detail(
                        "This instance was unreachable for several seconds, and another session has acquired the lock.",
                    )
                    .with_hint("Reconnect and acquire the lock again. The last transaction was not committed.")
            }
        }
    }
}

/// A session, for status displays.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// The session's id, as in `pg_backend_pid()`.
    pub process_id: i32,
    /// The user name from the startup message.
    pub user: String,
    /// Its database.
    pub database: String,
    /// Its `application_name`, as last set.
    pub application_name: String,
    /// The client's address.
    pub client: SocketAddr,
    /// When the session started.
    pub since: SystemTime,
    /// A statement is running.
    pub busy: bool,
    /// The open transaction: a transaction block, or the implicit transaction of the client's latest message.
    pub transaction: Option<TransactionInfo>,
    /// The session ends when its transaction does.
    pub leaving: bool,
}

/// A transaction of a session, for status displays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionInfo {
    /// The transaction's number within its session, from 1.
    pub number: u64,
    /// The value of `txid_current()`, or 0 if no id is assigned yet.
    pub id: u64,
    /// When its first message arrived.
    pub since: SystemTime,
    /// The transaction has failed and must be rolled back, entirely or to a savepoint.
    pub failed: bool,
}

/// The transaction state of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransactionPhase {
    /// Outside a transaction.
    Idle = 0,
    /// A message that may have begun a transaction has arrived, and ReadyForQuery has not been sent since.
    Begun = 1,
    /// In a transaction block.
    Block = 2,
    /// In a failed transaction block.
    Failed = 3,
}

/// The handles through which other threads access a session.
struct Handles {
    cancel: CancelHandle,
    transaction_id: Arc<AtomicU64>,
    watcher: ActivityHandle,
}

/// The state that a session shares with its gateway.
pub struct SessionHandle {
    /// 0 while the session may continue; otherwise 1 + [`EndReason`].
    end_reason: AtomicU8,
    waker: AtomicWaker,
    /// Odd while the session is busy; even while it waits for its client.
    activity_counter: AtomicU64,
    /// Set once the session exists.
    session: Mutex<Option<Handles>>,
    application_name: Mutex<String>,
    /// A [`TransactionPhase`]. Only the session changes it.
    phase: AtomicU8,
    /// The number of transactions so far, and the start of the latest in microseconds since 1970-01-01 UTC.
    transactions: AtomicU64,
    began: AtomicU64,
    /// End the session once it is outside a transaction.
    leaving: AtomicBool,
    /// The instance is draining, so the session ends as soon as it is outside a transaction. Only the session itself
    /// checks this flag, so work that it has begun is never interrupted.
    draining: AtomicBool,
}

impl SessionHandle {
    pub(crate) fn new(application_name: String) -> SessionHandle {
        // A new session is busy with its startup message.
        SessionHandle {
            end_reason: AtomicU8::new(0),
            waker: AtomicWaker::new(),
            activity_counter: AtomicU64::new(1),
            session: Mutex::new(None),
            application_name: Mutex::new(application_name),
            phase: AtomicU8::new(TransactionPhase::Idle as u8),
            transactions: AtomicU64::new(0),
            began: AtomicU64::new(0),
            leaving: AtomicBool::new(false),
            draining: AtomicBool::new(false),
        }
    }

    /// Records the arrival of a message that may begin a transaction.
    pub fn note_message(&self) {
        if self.phase.load(Ordering::Relaxed) == TransactionPhase::Idle as u8 {
            let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            self.began.store(u64::try_from(since.as_micros()).unwrap_or(0), Ordering::Relaxed);
            self.transactions.fetch_add(1, Ordering::Relaxed);
            self.phase.store(TransactionPhase::Begun as u8, Ordering::SeqCst);
        }
    }

    /// Records the status sent in ReadyForQuery. Ends the session if it was to end with its transaction.
    pub fn set_status(&self, status: TransactionStatus) {
        let phase = match status {
            TransactionStatus::Idle => TransactionPhase::Idle,
            TransactionStatus::InBlock => TransactionPhase::Block,
            TransactionStatus::Failed => TransactionPhase::Failed,
        };
        // `SeqCst` on both sides: either this thread sees `leaving`, or `end_after_transaction` sees the idle phase.
        self.phase.store(phase as u8, Ordering::SeqCst);
        if phase == TransactionPhase::Idle && self.leaving.load(Ordering::SeqCst) {
            self.end(EndReason::Disconnected);
        }
    }

    fn transaction(&self) -> Option<TransactionInfo> {
        let phase = self.phase.load(Ordering::SeqCst);
        let began = Duration::from_micros(self.began.load(Ordering::Relaxed));
        (phase != TransactionPhase::Idle as u8).then(|| TransactionInfo {
            number: self.transactions.load(Ordering::Relaxed),
            id: self.session.lock().as_ref().map_or(0, |session| session.transaction_id.load(Ordering::Relaxed)),
            since: SystemTime::UNIX_EPOCH + began,
            failed: phase == TransactionPhase::Failed as u8,
        })
    }

    /// Makes the session end with its transaction. Returns false, and has no effect, if it is outside a transaction.
    fn end_after_transaction(&self) -> bool {
        self.leaving.store(true, Ordering::SeqCst);
        let leaves = self.phase.load(Ordering::SeqCst) != TransactionPhase::Idle as u8;
        if !leaves {
            self.leaving.store(false, Ordering::SeqCst);
        }
        leaves
    }

    fn end_reason(&self) -> Option<EndReason> {
        match self.end_reason.load(Ordering::Acquire) {
            0 if self.draining.load(Ordering::Acquire)
                && self.phase.load(Ordering::Relaxed) == TransactionPhase::Idle as u8 =>
            {
                Some(EndReason::Shutdown)
            }
            0 => None,
            1 => Some(EndReason::Shutdown),
            2 => Some(EndReason::Disconnected),
            3 => Some(EndReason::TransactionEnded),
            4 => Some(EndReason::Terminated),
            _ => Some(EndReason::LockLost),
        }
    }

    /// Ready when the session has to end.
    pub fn poll_end_reason(&self, context: &Context<'_>) -> Poll<EndReason> {
        // Register before checking, or a wake-up between the two would be lost.
        self.waker.register(context.waker());
        self.end_reason().map_or(Poll::Pending, Poll::Ready)
    }

    /// Fails with the reason if the session must end.
    pub fn check(&self) -> Result<(), EndReason> {
        self.end_reason().map_or(Ok(()), Err)
    }

    /// Records a change of the session's `application_name`.
    pub fn set_application_name(&self, name: &str) {
        name.clone_into(&mut self.application_name.lock());
    }

    /// Attaches the session, so that other threads can cancel its statements, see its transactions and terminate it.
    pub fn set_session(self: &Arc<Self>, session: &Session) {
        let handle = Arc::clone(self);
        session.on_termination(move |why| {
            handle.end(if why == Termination::Requested { EndReason::Terminated } else { EndReason::LockLost });
        });
        let handles = Handles {
            cancel: session.cancel_handle(),
            transaction_id: session.transaction_id(),
            watcher: session.activity_handle(),
        };
        *self.session.lock() = Some(handles);
    }

    fn cancel(&self) {
        if let Some(session) = self.session.lock().as_ref() {
            session.cancel.cancel();
        }
    }

    fn end(&self, end_reason: EndReason) {
        let value = match end_reason {
            EndReason::Shutdown => 1,
            EndReason::Disconnected => 2,
            EndReason::TransactionEnded => 3,
            EndReason::Terminated => 4,
            EndReason::LockLost => 5,
        };
        // The first reason wins.
        let _ = self.end_reason.compare_exchange(0, value, Ordering::AcqRel, Ordering::Relaxed);
        self.waker.wake();
        self.cancel();
    }

    /// Marks the session as waiting for its client.
    pub fn idle(&self) {
        self.activity_counter.fetch_add(1, Ordering::Relaxed);
        debug_assert!(!self.is_busy());
    }

    /// Marks the session as busy.
    pub fn busy(&self) {
        self.activity_counter.fetch_add(1, Ordering::Relaxed);
        debug_assert!(self.is_busy());
    }

    fn is_busy(&self) -> bool {
        self.activity_counter.load(Ordering::Relaxed) % 2 == 1
    }
}

struct Entry {
    handle: Arc<SessionHandle>,
    stream: Arc<Socket>,
    secret: i32,
    /// The value of `activity_counter` at the last call of `cancel_abandoned`.
    last_activity_counter: u64,
    /// The fields that never change. The others are read from `handle`.
    info: ConnectionInfo,
}

impl Entry {
    fn info(&self) -> ConnectionInfo {
        ConnectionInfo {
            busy: self.handle.is_busy(),
            application_name: self.handle.application_name.lock().clone(),
            transaction: self.handle.transaction(),
            leaving: self.handle.leaving.load(Ordering::SeqCst),
            ..self.info.clone()
        }
    }
}

#[derive(Default)]
struct Table {
    entries: HashMap<i32, Entry>,
    last_process_id: i32,
    closed: bool,
}

/// All sessions.
#[derive(Default)]
pub struct Registry {
    table: Mutex<Table>,
    /// Notified whenever a session is unregistered.
    left: Notify,
}

/// A session's entry in the registry. Dropping it removes the entry.
pub struct Registration {
    registry: Arc<Registry>,
    /// The session's process id.
    pub process_id: i32,
    /// The secret key that cancel requests must present.
    pub secret: i32,
    /// The state that the session shares with the gateway.
    pub handle: Arc<SessionHandle>,
}

impl std::fmt::Debug for Registration {
    /// Omits the secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registration").field("process_id", &self.process_id).finish_non_exhaustive()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.registry.table.lock().entries.remove(&self.process_id);
        self.registry.left.notify_waiters();
    }
}

/// A session to be registered.
pub struct NewSession {
    /// The number of this gateway in its grid, below 2048.
    pub gateway: u16,
    /// User.
    pub user: String,
    /// Database.
    pub database: String,
    /// `application_name`.
    pub application_name: String,
    /// The client's address.
    pub client: SocketAddr,
}

impl Registry {
    /// See [`ActivityHandle::statement`]; empty if there is no such session.
    pub fn statement_of(&self, process_id: i32) -> String {
        let handle = self.table.lock().entries.get(&process_id).map(|entry| entry.handle.clone());
        let watcher = handle.and_then(|handle| Some(handle.session.lock().as_ref()?.watcher.clone()));
        watcher.map(|watcher| watcher.statement()).unwrap_or_default()
    }

    /// Registers a session. Returns `None` if the session limit is reached.
    ///
    /// # Errors
    /// 57P03 once the registry is closed.
    pub fn register(
        self: &Arc<Self>,
        new_session: NewSession,
        stream: &Arc<Socket>,
        connections_max: usize,
    ) -> Result<Option<Registration>, Error> {
        let mut table = self.table.lock();
        if table.closed {
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "the instance is shutting down")
                .with_hint("Connect to another instance."));
        }
        if table.entries.len() >= connections_max.min(PROCESS_IDS as usize - 1) {
            return Ok(None);
        }
        let process_id = loop {
            table.last_process_id = table.last_process_id % (PROCESS_IDS - 1) + 1;
            let process_id = i32::from(new_session.gateway) * PROCESS_IDS + table.last_process_id;
            if !table.entries.contains_key(&process_id) {
                break process_id;
            }
        };
        let (secret, handle) = (rand::random(), Arc::new(SessionHandle::new(new_session.application_name)));
        let info = ConnectionInfo {
            process_id,
            user: new_session.user,
            database: new_session.database,
            application_name: String::new(),
            client: new_session.client,
            since: SystemTime::now(),
            busy: false,
            transaction: None,
            leaving: false,
        };
        let entry = Entry { handle: handle.clone(), stream: stream.clone(), secret, last_activity_counter: 0, info };
        table.entries.insert(process_id, entry);
        Ok(Some(Registration { registry: self.clone(), process_id, secret, handle }))
    }

    /// Cancels a session's statement if the secret matches. The client gets no response either way, as the protocol
    /// requires.
    pub fn cancel(&self, process_id: i32, secret: i32) {
        let handle = self
            .table
            .lock()
            .entries
            .get(&process_id)
            .filter(|entry| entry.secret == secret)
            .map(|entry| entry.handle.clone());
        match handle {
            Some(handle) => handle.cancel(),
            None => tracing::debug!(process_id, "cancel request for an unknown session or with a wrong key"),
        }
    }

    /// All sessions.
    pub fn connections(&self) -> Vec<ConnectionInfo> {
        let table = self.table.lock();
        let mut list: Vec<_> = table.entries.values().map(Entry::info).collect();
        list.sort_by_key(|info| info.process_id);
        list
    }

    /// Ends the sessions that `choose` selects and shuts down their sockets, for clients that have stopped reading.
    /// Returns their number.
    pub fn force_disconnect(&self, choose: impl Fn(&ConnectionInfo) -> bool) -> usize {
        let count = self.end(EndReason::Disconnected, &choose);
        for entry in self.table.lock().entries.values().filter(|entry| choose(&entry.info())) {
            if let Err(error) = entry.stream.shut_down(Shutdown::Both) {
                tracing::debug!(process_id = entry.info.process_id, %error, "cut connection");
            }
        }
        count
    }

    /// Ends the sessions that `choose` selects when their transactions end. Sessions outside a transaction continue.
    /// Returns the number of affected sessions.
    pub fn end_after_transactions(&self, choose: impl Fn(&ConnectionInfo) -> bool) -> usize {
        let table = self.table.lock();
        table
            .entries
            .values()
            .filter(|entry| choose(&entry.info))
            .filter(|entry| entry.handle.end_after_transaction())
            .count()
    }

    /// Number of sessions.
    pub fn count(&self) -> usize {
        self.table.lock().entries.len()
    }

    /// Ends the sessions that `choose` selects, and returns their number.
    pub fn end(&self, end_reason: EndReason, choose: impl Fn(&ConnectionInfo) -> bool) -> usize {
        let members: Vec<_> = self
            .table
            .lock()
            .entries
            .values()
            .filter(|entry| choose(&entry.info()))
            .map(|entry| entry.handle.clone())
            .collect();
        members.iter().for_each(|handle| handle.end(end_reason));
        members.len()
    }

    /// Refuses new sessions, and ends those older than `spared` once they are outside a transaction. Returns the number
    /// of remaining sessions.
    pub fn drain(&self, spared: Duration) -> usize {
        let mut table = self.table.lock();
        table.closed = true;
        for entry in table.entries.values().filter(|entry| !entry.info.since.elapsed().is_ok_and(|age| age < spared)) {
            entry.handle.draining.store(true, Ordering::Release);
            entry.handle.waker.wake();
        }
        table.entries.len()
    }

    /// Refuses new sessions and ends the existing ones.
    pub fn close(&self) -> usize {
        self.table.lock().closed = true;
        self.end(EndReason::Shutdown, |_| true)
    }

    /// Waits until `choose` selects no session.
    pub async fn wait_until_gone(&self, choose: impl Fn(&ConnectionInfo) -> bool) {
        loop {
            let left = self.left.notified();
            let mut left = std::pin::pin!(left);
            // Enable before checking, or a notification between the two would be lost.
            left.as_mut().enable();
            if !self.table.lock().entries.values().any(|entry| choose(&entry.info())) {
                return;
            }
            left.await;
        }
    }

    /// Cancels statements whose clients have closed their connection. Checks only sessions that have been busy
    /// continuously since the last call, so short statements cost nothing. Makes no system call.
    pub fn cancel_abandoned(&self) {
        let mut table = self.table.lock();
        for entry in table.entries.values_mut() {
            let turn = entry.handle.activity_counter.load(Ordering::Relaxed);
            let unchanged = std::mem::replace(&mut entry.last_activity_counter, turn) == turn;
            if !unchanged || turn % 2 == 0 {
                continue;
            }
            if entry.stream.is_read_closed() {
                tracing::debug!(process_id = entry.info.process_id, "client disconnected; cancelling its statement");
                entry.handle.cancel();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    async fn stream() -> (Arc<Socket>, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connects");
        (Arc::new(listener.accept().await.expect("accepts").0.into()), client)
    }

    fn new_session(database: &str) -> NewSession {
        NewSession {
            gateway: 0,
            user: "ann".into(),
            database: database.into(),
            application_name: String::new(),
            client: SocketAddr::from(([127, 0, 0, 1], 1)),
        }
    }

    #[tokio::test]
    async fn the_session_limit_holds_until_a_registration_is_dropped() {
        let registry = Arc::new(Registry::default());
        let (stream, _client) = stream().await;
        let enter = || registry.register(new_session("a"), &stream, 1).expect("it is open");
        let first = enter().expect("room for one");
        assert!(enter().is_none());
        drop(first);
        assert!(enter().is_some());
    }

    #[tokio::test]
    async fn a_session_leaves_with_its_transaction_and_idle_ones_stay() {
        let registry = Arc::new(Registry::default());
        let (stream, _client) = stream().await;
        let idle = registry.register(new_session("a"), &stream, 9).expect("open").expect("room");
        idle.handle.idle();
        let working = registry.register(new_session("a"), &stream, 9).expect("open").expect("room");
        working.handle.note_message();
        working.handle.set_status(TransactionStatus::InBlock);
        working.handle.idle();
        let of = |registration: &Registration| {
            let info = registry.connections().into_iter().find(|info| info.process_id == registration.process_id);
            info.expect("it is there").transaction.map(|transaction| (transaction.number, transaction.failed))
        };
        assert_eq!((of(&idle), of(&working)), (None, Some((1, false))));
        assert_eq!(registry.end_after_transactions(|info| info.database == "a"), 1);
        working.handle.set_status(TransactionStatus::Failed);
        assert_eq!((of(&working), working.handle.check()), (Some((1, true)), Ok(())), "its transaction is not over");
        working.handle.set_status(TransactionStatus::Idle);
        assert_eq!(working.handle.check(), Err(EndReason::Disconnected));
        idle.handle.set_status(TransactionStatus::Idle);
        assert_eq!(idle.handle.check(), Ok(()));
    }

    #[tokio::test]
    async fn ending_a_databases_sessions_leaves_the_others() {
        let registry = Arc::new(Registry::default());
        let (stream, _client) = stream().await;
        let one = registry.register(new_session("a"), &stream, 9).expect("open").expect("room");
        let other = registry.register(new_session("b"), &stream, 9).expect("open").expect("room");
        assert_eq!(registry.end(EndReason::Disconnected, |info| info.database == "a"), 1);
        assert_eq!(one.handle.check(), Err(EndReason::Disconnected));
        assert_eq!(other.handle.check(), Ok(()));
        drop(one);
        registry.wait_until_gone(|info| info.database == "a").await;
        assert_eq!(registry.connections().len(), 1);
        // A closed registry refuses new sessions.
        assert_eq!(registry.close(), 1);
        assert!(registry.register(new_session("b"), &stream, 9).is_err());
    }
}
