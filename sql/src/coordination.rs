//! Coordination between the sessions of all gateways: advisory locks, notifications, signals and default settings.
//!
//! All durable state is stored in rows, by ordinary transactions. Messages between gateways
//! ([`crate::session_registry`]) only wake waiting sessions, and check whether a lock's holder still exists. A lost
//! message therefore only causes a delay.

mod advisory;
mod defaults;
mod monitoring;
mod notifications;
mod replication;
mod wait_graph;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};

pub use notifications::Notification;
pub(crate) use replication::require_replication;
pub use wait_graph::advisory_waits;

use crate::cancel::{Timer, with_timeout};
use crate::catalog::{Rights, permission_denied};
use crate::context::{GridCall, SessionCall};
use crate::error::Error;
use crate::response::Notice;
use crate::session_registry::{RegistryRequest, RegistryResponse, SessionEntry, Signal};
use crate::storage::system_rows::{decode, encode};
use crate::storage::{Database, Transaction, TransactionOptions};
use crate::types::Type;
use crate::value::{Array, Value};

/// How long a commit waits for the other gateways to acknowledge a broadcast.
const BROADCAST_TIMEOUT: Duration = Duration::from_millis(100);

/// One session's coordination state.
pub(crate) struct Coordination {
    database: Arc<dyn Database>,
    pub timer: Arc<dyn Timer>,
    pub registry_entry: Arc<SessionEntry>,
    /// Whether the session has used `state`. Most sessions never do, and pay only for checking this flag.
    is_used: AtomicBool,
    /// See [`Coordination::set_waits_inline`].
    waits_inline: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    locks: advisory::Locks,
    outbox: notifications::Outbox,
    listener: Option<notifications::Listener>,
    slots: replication::SlotState,
    changes_defaults: bool,
    warnings: Vec<Notice>,
}

/// The state that a rollback to a savepoint restores.
#[derive(Clone, Copy, Default)]
pub(crate) struct Mark {
    locks: usize,
    outbox: (usize, usize, usize),
}

impl Coordination {
    pub(crate) fn new(database: Arc<dyn Database>, timer: Arc<dyn Timer>, process_id: i32, user: &str) -> Coordination {
        let registry_entry = database.gateways().session_registry().register(process_id, user);
        Coordination {
            database,
            timer,
            registry_entry,
            is_used: false.into(),
            waits_inline: false.into(),
            state: Mutex::default(),
        }
    }

    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.is_used.store(true, Ordering::Relaxed);
        self.state.lock()
    }

    fn state_if_used(&self) -> Option<MutexGuard<'_, State>> {
        self.is_used().then(|| self.state())
    }

    /// Makes lock functions wait for advisory locks, instead of failing the statement for a retry. Set this flag once
    /// the running statement has committed a transaction, because the statement can then no longer be retried.
    pub(crate) fn set_waits_inline(&self, waits: bool) {
        self.waits_inline.store(waits, Ordering::Relaxed);
    }

    /// Runs a SQL function that involves other sessions. It tries an advisory lock only once, unless the statement
    /// [waits inline](Coordination::set_waits_inline).
    pub(crate) async fn call(
        &self,
        call: GridCall,
        rights: &Rights,
        lock_timeout: Option<Duration>,
    ) -> Result<Value, Error> {
        Ok(match call {
            GridCall::Lock { lock, for_transaction, waits } => {
                if waits && self.waits_inline.load(Ordering::Relaxed) {
                    self.await_inline(lock, lock_timeout).await?;
                }
                let is_held = self.lock(lock, for_transaction, waits).await?;
                if waits { void_value() } else { Value::Bool(is_held) }
            }
            GridCall::Signal(process_id, signal) => Value::Bool(self.signal(process_id, signal, rights).await?),
            GridCall::ResetStatements if !rights.is_superuser => {
                return Err(permission_denied("must be superuser to reset statement statistics"));
            }
            GridCall::ResetStatements => {
                self.reset_statements().await;
                void_value()
            }
            GridCall::Blockers(process_id) => {
                let blockers = self.wait_graph().await.blockers_of(process_id);
                Value::Array(Arc::new(Array::new(Type::Int32, blockers.into_iter().map(Value::Int32).collect())))
            }
        })
    }

    /// Runs a SQL function that concerns only this session.
    pub(crate) fn call_local(&self, call: SessionCall<'_>) -> Result<Value, Error> {
        match call {
            SessionCall::Unlock(lock) => return Ok(Value::Bool(self.unlock(lock))),
            SessionCall::UnlockAll => self.unlock_all(),
            SessionCall::Notify(channel, payload) => self.notify(channel, payload)?,
        }
        Ok(void_value())
    }

    async fn signal(&self, process_id: i32, signal: Signal, rights: &Rights) -> Result<bool, Error> {
        let covers_grid = self.database.databases().is_some()
            && self.database.feature_level() >= quorate_levels::Feature::GridActivity.level();
        if !covers_grid {
            self.database.require_feature("a signal to another session")?;
        }
        let signals_all = rights.inherited.contains(crate::catalog::predefined_roles::SIGNAL_BACKEND);
        let ordinary = rights.roles.all.iter().filter(|(_, role)| !role.superuser).map(|(name, _)| name);
        let ordinary = ordinary.filter(|name| signals_all || rights.inherited.contains(*name));
        let request =
            RegistryRequest::Signal(process_id, signal, (!rights.is_superuser).then(|| ordinary.cloned().collect()));
        // This database comes first, because it need not wait for an instance that does not respond.
        let elsewhere = futures::stream::once(self.request_in_grid(&request))
            .flat_map(|all| futures::stream::iter(all.into_iter().flatten().map(|(.., response)| Some(response))));
        let mut responses = self.request_all(&request).chain(elsewhere).boxed();
        let exists = loop {
            match responses.next().await {
                None => break false,
                Some(Some(RegistryResponse::Yes)) => break true,
                Some(Some(RegistryResponse::Denied)) => {
                    return Err(permission_denied("must be a member of the role whose session is signalled"));
                }
                Some(_) => {}
            }
        };
        if !exists {
            self.warn(format!("PID {process_id} is not a session that can be reached"));
        }
        Ok(exists)
    }

    pub(crate) fn mark(&self) -> Mark {
        let mark = |state: MutexGuard<'_, State>| Mark { locks: state.locks.mark(), outbox: state.outbox.mark() };
        self.state_if_used().map(mark).unwrap_or_default()
    }

    /// Discards the transaction-level locks, notifications and subscriptions that were added after the mark.
    pub(crate) fn restore(&self, mark: Mark) {
        if let Some(mut state) = self.state_if_used() {
            state.locks.restore(mark.locks);
            state.outbox.restore(mark.outbox);
        }
    }

    /// A number that rises with each effect of the running statement that a rollback to a savepoint does not undo.
    pub(crate) fn lasting_effects(&self) -> usize {
        self.state_if_used().map_or(0, |state| state.locks.changes + state.slots.completed_calls())
    }

    /// Undoes the running statement's session-level effects, before it is retried.
    pub(crate) fn undo_statement(&self) {
        if let Some(mut state) = self.state_if_used() {
            state.locks.undo_statement();
            state.slots.undo_statement();
            state.warnings.clear();
        }
    }

    /// Commits a session's transaction with its notifications and logical messages, if it still holds its advisory
    /// locks.
    pub(crate) async fn commit(&self, mut transaction: Box<dyn Transaction>) -> Result<(), Error> {
        let outbox = std::mem::take(&mut self.state().outbox);
        let changes_defaults = std::mem::take(&mut self.state().changes_defaults);
        let listener = self.new_listener(&outbox).await?;
        let has_written = transaction.has_written();
        if has_written {
            self.check_locks(&mut *transaction).await?;
            self.send(&outbox, &mut *transaction).await?;
            if !outbox.messages.is_empty() {
                self.feed().log_messages(&outbox.messages, &mut *transaction).await?;
            }
        } else {
            self.check_locks_periodically().await?;
        }
        transaction.commit().await?;
        if !has_written {
            // Use a separate transaction, because one that has only read may have a snapshot that allows no writes.
            self.send_in_own_transaction(&outbox).await?;
            if !outbox.messages.is_empty() {
                self.feed().log_in_own_transaction(&outbox.messages).await?;
            }
        }
        self.after_commit(outbox, listener).await;
        if changes_defaults {
            self.broadcast(&RegistryRequest::DefaultsChanged).await;
        }
        Ok(())
    }

    pub(crate) fn warnings(&self) -> Vec<Notice> {
        self.state_if_used().map(|mut state| std::mem::take(&mut state.warnings)).unwrap_or_default()
    }

    fn warn(&self, message: String) {
        const WARNINGS_MAX: usize = 1000;
        let warnings = &mut self.state().warnings;
        if warnings.len() < WARNINGS_MAX {
            warnings.push(Notice { severity: "WARNING", code: "01000", message: message.into(), hint: None });
        }
    }

    fn begin(&self) -> Result<Box<dyn Transaction>, Error> {
        self.database.begin(&TransactionOptions::default())
    }

    async fn request(&self, gateway: u32, request: &RegistryRequest) -> Option<RegistryResponse> {
        decode(&self.database.gateways().send_request(gateway, encode(request)).await?).ok()
    }

    fn request_all<'a>(
        &'a self,
        request: &'a RegistryRequest,
    ) -> FuturesUnordered<impl Future<Output = Option<RegistryResponse>> + 'a> {
        self.database.gateways().all_numbers().into_iter().map(|gateway| self.request(gateway, request)).collect()
    }

    async fn broadcast(&self, request: &RegistryRequest) {
        with_timeout(&*self.timer, BROADCAST_TIMEOUT, self.request_all(request).count()).await;
    }
}

/// The result of PostgreSQL's functions that return `void`.
fn void_value() -> Value {
    Value::text("")
}
