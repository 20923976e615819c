//! The state that routines keep for a statement, for a top-level statement and for a session.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use quorate_budget::RetainedMemory;

use super::TransactionChain;
use super::cursors::Cursors;
use super::descriptors::Descriptors;
use super::new_keys::NewKeys;
use super::read_points::{ReadPoint, ReadPoints};
use crate::catalog::{Catalog, Rights, Routine};
use crate::error::Error;
use crate::logical::expression::RelationRows;
use crate::response::NoticeMessage;
use crate::settings::{Mark, SharedSettings};
use crate::storage::Transaction;
use crate::types::Type;

/// The number of compiled routines that a session keeps.
const COMPILED_MAX: usize = 256;

/// A statement's position among nested routines.
#[derive(Clone, Default)]
pub(crate) struct Nesting {
    /// The number of routines around the statement.
    pub depth: u32,
    /// The number of trigger functions around the statement.
    pub trigger_depth: u32,
    /// The time limit for each routine call that runs without table access. Set where no client could cancel the call.
    pub call_time_limit: Option<std::time::Duration>,
    /// The rights of the innermost SECURITY DEFINER routine.
    pub definer: Option<Arc<Rights>>,
    /// Set while a materialized view is filled.
    pub restricted: Option<Arc<Restricted>>,
    /// Set if routines may write while the statement reads.
    pub read_point: Option<Arc<ReadPoint>>,
    /// The rows of the statement's named relations, such as transition tables, by init plan number.
    pub relations: Vec<(usize, Arc<dyn RelationRows>)>,
    /// The statement belongs to a STABLE or IMMUTABLE routine, and shares the snapshot of the calling statement.
    pub shares_snapshot: bool,
    /// An enclosing routine is STABLE or IMMUTABLE, so its caller's plan does not expect writes.
    pub in_non_volatile_routine: bool,
    /// The transaction reads a historical snapshot.
    pub is_historical: bool,
    /// An enclosing DDL statement is still in progress.
    pub within_ddl: bool,
    /// An exception handler may catch the statement's errors, so duplicate keys must be detected by the statement, and
    /// not by the commit.
    pub in_subtransaction: bool,
    /// The client has a savepoint with which it can recover from the statement's errors.
    pub has_client_savepoint: bool,
    /// Set if the statement is a CALL or DO, or runs inside one, that may COMMIT or ROLLBACK.
    pub chain: Option<Arc<TransactionChain>>,
    /// The statement runs synchronously, without a transaction.
    pub has_no_tables: bool,
    /// The statement is one of the server's own, and may change the internal schema.
    pub is_internal: bool,
}

/// The state that one attempt of a top-level statement shares with all statements inside it.
pub(crate) struct TopLevel {
    pub settings: SharedSettings,
    has_catalog_changed: AtomicBool,
    catalog: Mutex<Option<Arc<Catalog>>>,
    retries_nested_statements: AtomicBool,
}

impl TopLevel {
    pub(crate) fn new(settings: Mark) -> TopLevel {
        let (has_catalog_changed, catalog, retries_nested_statements) = Default::default();
        TopLevel { settings: SharedSettings::new(settings), has_catalog_changed, catalog, retries_nested_statements }
    }

    /// Whether the statements inside this one are retried by themselves, because this one can no longer run again.
    pub(crate) fn retries_nested_statements(&self) -> bool {
        self.retries_nested_statements.load(Ordering::Relaxed)
    }

    pub(crate) fn set_retries_nested_statements(&self, retries: bool) {
        self.retries_nested_statements.store(retries, Ordering::Relaxed);
    }

    /// The transaction's catalog, if it has changed since the statement was planned.
    pub(crate) fn changed_catalog(&self) -> Option<Arc<Catalog>> {
        if self.has_catalog_changed.load(Ordering::Relaxed) { self.catalog.lock().clone() } else { None }
    }

    pub(crate) fn set_catalog(&self, catalog: Arc<Catalog>) {
        *self.catalog.lock() = Some(catalog);
        self.has_catalog_changed.store(true, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct RoutineState {
    /// False while `state` is empty, so that statements that do not use it need not lock it.
    is_used: AtomicBool,
    state: Mutex<State>,
    compiled: Mutex<CompiledRoutines>,
    /// The number of savepoints that the session has made. Each statement also counts, because it may need a savepoint.
    savepoints: AtomicU64,
}

#[derive(Default)]
pub(crate) struct State {
    pub points: ReadPoints,
    pub cursors: Cursors,
    pub descriptors: Descriptors,
    pub new_keys: NewKeys,
    /// The number of writing statements that routines have begun.
    pub writes: u64,
    /// The notices that have not been sent to the client yet.
    pub notices: Vec<NoticeMessage>,
}

/// The state to which a retry returns.
#[derive(Default)]
pub(crate) struct Checkpoint(Option<Box<(Cursors, Descriptors, usize)>>);

#[derive(Default)]
struct CompiledRoutines {
    /// The stamp of the catalog that the entries were compiled with.
    stamp: u64,
    count: usize,
    /// Keyed by the Rust type of the compiled form, the routine's id and [`Variant::table`].
    entries: HashMap<(TypeId, u32, u32), Vec<CompiledRoutine>>,
}

/// What distinguishes the compiled forms of one routine.
#[derive(Clone, Copy)]
pub(crate) struct Variant<'a> {
    /// The id of a trigger function's table, and otherwise 0.
    table: u32,
    types: &'a [Type],
    collation: Option<&'a Arc<str>>,
}

impl<'a> Variant<'a> {
    /// `types` are those of the call on which the compiled form depends.
    pub(crate) fn of_call(call: &'a crate::context::RoutineCall, types: &'a [Type]) -> Variant<'a> {
        Variant { table: 0, types, collation: call.collation.as_ref() }
    }

    pub(crate) fn of_trigger(table: u32) -> Variant<'a> {
        Variant { table, types: &[], collation: None }
    }
}

struct CompiledRoutine {
    routine: Arc<Routine>,
    types: Vec<Type>,
    collation: Option<Arc<str>>,
    form: Arc<dyn Any + Send + Sync>,
    _memory: RetainedMemory,
}

impl RoutineState {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.is_used.store(true, Ordering::Relaxed);
        self.state.lock()
    }

    pub(super) fn state_if_used(&self) -> Option<MutexGuard<'_, State>> {
        self.is_used.load(Ordering::Relaxed).then(|| self.state.lock())
    }

    pub(crate) fn savepoint_count(&self) -> u64 {
        self.savepoints.load(Ordering::Relaxed)
    }

    /// The number for a new savepoint. The increment need not be atomic, since a session runs on one thread at a time.
    pub(crate) fn next_savepoint(&self) -> u64 {
        let number = self.savepoint_count() + 1;
        self.savepoints.store(number, Ordering::Relaxed);
        number
    }

    pub(crate) fn add_notice(&self, notice: NoticeMessage) {
        self.state().notices.push(notice);
    }

    pub(crate) fn take_notices(&self) -> Vec<NoticeMessage> {
        self.state_if_used().map(|mut state| std::mem::take(&mut state.notices)).unwrap_or_default()
    }

    /// Saves the state before the first attempt of a statement.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint(
            self.state_if_used().map(|it| Box::new((it.cursors.clone(), it.descriptors.clone(), it.notices.len()))),
        )
    }

    /// Before a retry: discards the notices of the failed attempt, and undoes its use of cursors and descriptors.
    pub(crate) fn rewind(&self, checkpoint: &Checkpoint) {
        if let Some(mut state) = checkpoint.0.as_ref().map(|_| self.state()).or_else(|| self.state_if_used()) {
            let (cursors, descriptors, notices) = checkpoint.0.as_deref().cloned().unwrap_or_default();
            (state.cursors, state.descriptors) = (cursors, descriptors);
            state.notices.truncate(notices);
        }
    }

    /// Drops the cursors that were opened after a savepoint, and the write marks that read points have made since then.
    pub(crate) fn roll_back_to(&self, savepoint: u64, transaction: &mut dyn Transaction) {
        if let Some(mut state) = self.state_if_used() {
            state.points.roll_back_to(savepoint, transaction);
            state.cursors.close_since(savepoint);
            state.descriptors.close_if(|descriptor| descriptor.savepoints >= savepoint);
            state.new_keys.roll_back_to(savepoint);
        }
    }

    /// Drops all read points and the cursors of routines, at the start and the end of a transaction.
    pub(crate) fn reset_transaction_state(&self) {
        if let Some(mut state) = self.state_if_used() {
            state.points = ReadPoints::default();
            state.cursors.close_since(0);
            state.descriptors = Descriptors::default();
            state.new_keys = NewKeys::default();
            self.is_used.store(!state.notices.is_empty() || state.cursors.has_declared(), Ordering::Relaxed);
        }
    }

    /// Frees the compiled routines and their plans.
    pub(crate) fn discard_plans(&self) {
        *self.compiled.lock() = CompiledRoutines::default();
    }

    /// The compiled form of a routine. `compile` runs unless one is cached for the catalog with this `stamp`.
    pub(crate) fn compiled<T: Any + Send + Sync>(
        &self,
        stamp: u64,
        routine: &Arc<Routine>,
        Variant { table, types, collation }: Variant<'_>,
        compile: impl FnOnce() -> Result<T, Error>,
    ) -> Result<Arc<T>, Error> {
        let key = (TypeId::of::<T>(), routine.id, table);
        {
            let cache = self.compiled.lock();
            let mut entries = cache.entries.get(&key).filter(|_| cache.stamp == stamp).into_iter().flatten();
            let found = entries.find(|entry| {
                entry.routine == *routine && entry.types == types && entry.collation.as_ref() == collation
            });
            if let Some(form) = found.and_then(|entry| entry.form.clone().downcast().ok()) {
                return Ok(form);
            }
        }
        let (form, memory) = RetainedMemory::of(compile);
        let (form, mut cache) = (Arc::new(form?), self.compiled.lock());
        if cache.stamp != stamp || cache.count >= COMPILED_MAX {
            *cache = CompiledRoutines { stamp, ..CompiledRoutines::default() };
        }
        cache.count += 1;
        let entry = CompiledRoutine {
            routine: routine.clone(),
            types: types.to_vec(),
            collation: collation.cloned(),
            form: form.clone(),
            _memory: memory,
        };
        cache.entries.entry(key).or_default().push(entry);
        Ok(form)
    }
}

/// The state of the session before a materialized view is filled.
///
/// The view's owner wrote the query, but another user may run it. So the query runs as the owner, and must leave
/// nothing in the session that could take effect later: no setting, temporary object or deferred trigger.
pub(crate) struct Restricted {
    pub caller: Arc<Rights>,
    pub settings: Mark,
    /// The id of the view that is refreshed. The REFRESH statement itself replaces the view's storage.
    pub refreshed: Option<u32>,
}
