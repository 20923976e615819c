//! One execution of a routine, a trigger function or a DO block: its user, settings, snapshot and subtransactions.

use std::any::Any;
use std::sync::Arc;

use crate::cancel::check_interrupt;
use crate::catalog::{Catalog, Routine};
use crate::context::SessionInfo as _;
use crate::coordination;
use crate::error::{Error, SqlState};
use crate::exec::context::deferred::DeferredMark;
use crate::exec::context::{RoutineState, StatementContext, Variant};
use crate::exec::statement::redact_error;
use crate::parse::SetScope;
use crate::parse::ddl::{Language, RoutineKind, RoutineVolatility};
use crate::response::NoticeMessage;
use crate::settings::{self, AppliedClauses};
use crate::storage::{SeenIn, Transaction, WriteMark};

/// The number of routines that may be in progress at once.
const DEPTH_MAX: u32 = 1024;

/// A routine in progress. Dropping it restores the caller's settings, and the write mark that determines which of the
/// transaction's writes the caller sees. That also happens after an error or a cancellation.
pub(crate) struct Invocation<'a> {
    pub(super) transaction: &'a mut dyn Transaction,
    /// The routine's context. Its read point, which determines the transaction's own writes that are visible, is that
    /// of the calling statement.
    pub(super) context: StatementContext,
    /// The write mark that was in effect for reads when the routine was called. It hides the transaction's later
    /// writes.
    outer_mark: Option<WriteMark>,
    pub(super) was_read_only: bool,
    /// Whether a loop over a query reads all rows up front, because the routine may end the transaction inside the
    /// loop.
    pub(crate) materializes_loops: bool,
    clauses: Option<(Arc<Routine>, AppliedClauses)>,
}

/// The state that is restored before an exception handler runs, or a statement is retried. It may be dropped while an
/// error propagates.
pub(crate) struct Subtransaction {
    pub(super) number: u64,
    settings: settings::Mark,
    deferred: DeferredMark,
    coordination: coordination::Mark,
    catalog: Arc<Catalog>,
    is_inside_another: bool,
}

impl<'a> Invocation<'a> {
    pub(super) fn of_block(caller: &StatementContext, transaction: &'a mut dyn Transaction) -> Result<Self, Error> {
        if caller.nesting.depth >= DEPTH_MAX {
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
                .with_hint(format!("Functions, procedures and triggers can be nested {DEPTH_MAX} levels deep.")));
        }
        let (mut context, outer_mark) = (caller.clone(), transaction.marks().read_mark());
        context.nesting.depth += 1;
        context.nesting.shares_snapshot = false;
        let mut invocation = Invocation {
            transaction,
            context,
            outer_mark,
            was_read_only: caller.read_only,
            clauses: None,
            materializes_loops: false,
        };
        invocation.check_limits()?;
        invocation.refresh();
        Ok(invocation)
    }

    pub(super) fn of_routine(
        routine: &Arc<Routine>,
        caller: &StatementContext,
        transaction: &'a mut dyn Transaction,
    ) -> Result<Self, Error> {
        let mut invocation = Invocation::of_block(caller, transaction)?;
        let context = &mut invocation.context;
        context.nesting.shares_snapshot = routine.volatility != RoutineVolatility::Volatile;
        context.nesting.in_non_volatile_routine |= context.nesting.shares_snapshot;
        let may_commit = routine.kind == RoutineKind::Procedure && routine.language == Language::Plpgsql;
        if !may_commit || routine.is_security_definer || !routine.settings.is_empty() {
            context.nesting.chain = None;
        }
        if routine.is_security_definer {
            let rights = context.rights()?;
            let owner = routine.acl.owner.as_deref().unwrap_or(rights.first_superuser());
            context.nesting.definer = Some(Arc::new(rights.for_role(owner)?));
        }
        if !routine.settings.is_empty() {
            let outer = context.top_level.settings.mark();
            context.change_settings(|settings| {
                routine
                    .settings
                    .iter()
                    .try_for_each(|(name, text)| settings.set_text(SetScope::Local, name, Some(text)))
            })?;
            let inner = context.top_level.settings.mark();
            invocation.clauses = Some((routine.clone(), AppliedClauses { outer, inner }));
            invocation.refresh();
        }
        Ok(invocation)
    }

    /// Starts a trigger function, which needs no EXECUTE privilege when it fires.
    pub(crate) fn of_trigger(
        routine: &Arc<Routine>,
        caller: &StatementContext,
        transaction: &'a mut dyn Transaction,
    ) -> Result<Self, Error> {
        let mut invocation = Invocation::of_routine(routine, caller, transaction)?;
        invocation.context.nesting.trigger_depth += 1;
        Ok(invocation)
    }

    /// The current catalog, settings and user.
    pub(crate) fn context(&self) -> &StatementContext {
        &self.context
    }

    /// The number of bytes that a collected result may take.
    pub(crate) fn work_memory(&self) -> usize {
        self.context.session_state.work_memory
    }

    pub(super) fn routines(&self) -> &RoutineState {
        &self.context.session_state.routines
    }

    /// Fails after a cancel request or a timeout, and if the session holds too much memory. Loops must call it.
    #[allow(clippy::unused_self, reason = "the limits belong to the thread that polls the invocation")]
    pub(crate) fn check_limits(&self) -> Result<(), Error> {
        check_interrupt()?;
        Ok(quorate_budget::check()?)
    }

    /// The compiled form of a routine, which the session caches until the catalog changes.
    pub(crate) fn compiled<T: Any + Send + Sync>(
        &self,
        routine: &Arc<Routine>,
        variant: Variant<'_>,
        compile: impl FnOnce() -> Result<T, Error>,
    ) -> Result<Arc<T>, Error> {
        self.routines().compiled(self.context.catalog.stamp(), routine, variant, compile)
    }

    /// Queues a notice for the client, if `client_min_messages` lets it through.
    pub(crate) fn notice(&self, notice: NoticeMessage) -> Result<(), Error> {
        if self.context.settings.shows_notice(notice.severity) {
            self.routines().state().notices.push(notice);
        }
        self.check_limits()
    }

    /// The write mark after which the transaction's writes are hidden from the calling statement.
    pub(super) fn caller_mark(&self) -> Option<WriteMark> {
        self.context.nesting.read_point.as_ref().and_then(|point| point.mark()).or(self.outer_mark)
    }

    /// Adopts the changes that any statement has made to the settings and the catalog.
    pub(super) fn refresh(&mut self) {
        let context = &mut self.context;
        if let Some(catalog) = context.top_level.changed_catalog() {
            context.catalog = catalog;
        }
        if let Some(began) = context.nesting.chain.as_ref().and_then(|chain| chain.began()) {
            (context.transaction_timestamp, context.format.now) = (began, Some(began));
        }
        if let Some(view) =
            context.top_level.settings.changed_snapshot().filter(|view| !view.is_same(&context.settings))
        {
            self.transaction.statement().set_lock_timeout(view.lock_timeout());
            context.format = view.format().clone();
            context.format.now = Some(context.transaction_timestamp);
            context.read_only = self.was_read_only || view.read_only();
            context.settings = view;
        }
    }

    /// Starts a block that has exception handlers.
    pub(crate) fn begin_subtransaction(&mut self) -> Subtransaction {
        let subtransaction = self.savepoint();
        self.context.nesting.in_subtransaction = true;
        subtransaction
    }

    pub(super) fn savepoint(&mut self) -> Subtransaction {
        let (number, context) = (self.routines().next_savepoint(), &self.context);
        self.transaction.savepoint(number);
        let deferred = context.deferred().mark();
        Subtransaction {
            number,
            settings: context.top_level.settings.mark(),
            deferred,
            coordination: context.session_state.coordination.mark(),
            catalog: context.catalog.clone(),
            is_inside_another: context.nesting.in_subtransaction,
        }
    }

    /// Keeps the work of a block that has ended without an error.
    pub(crate) fn release(&mut self, subtransaction: Subtransaction) {
        self.transaction.release(subtransaction.number);
        self.context.nesting.in_subtransaction = subtransaction.is_inside_another;
    }

    /// Whether an exception handler may catch `error`. An error that it may not catch makes an enclosing statement
    /// fail or be retried.
    pub(crate) fn may_catch(&self, error: &Error) -> bool {
        let lacks_tables = self.context.nesting.has_no_tables && error.code == SqlState::FEATURE_NOT_SUPPORTED;
        let is_fatal = error.ends_transaction() || matches!(error.code.class(), "53" | "57") || lacks_tables;
        (error.is_raised || !is_fatal) && self.context.session_state.coordination.awaited_lock().is_none()
    }

    /// Undoes the work of a block before its handler runs. The reads that led to the error need no validation here,
    /// because the failed statement has already validated them.
    pub(crate) async fn roll_back(&mut self, subtransaction: Subtransaction, caught: &mut Error) -> Result<(), Error> {
        redact_error(caught, &self.context.catalog, self.context.rights().ok().as_deref());
        if let Err(error) = self.transaction.rollback_to(subtransaction.number).await {
            return Err(error.with_context(format!(
                "while handling error {}: {}",
                caught.code.as_str(),
                caught.message
            )));
        }
        self.release_locks().await?;
        self.restore_session_state(&subtransaction);
        self.restore_catalog(&subtransaction).await?;
        self.release(subtransaction);
        self.refresh();
        Ok(())
    }

    /// Releases the locks that were first taken since the savepoint just rolled back to.
    pub(super) async fn release_locks(&mut self) -> Result<(), Error> {
        if !self.context.settings.strict_locks() {
            let routines = &self.context.session_state.routines;
            routines.note_cursors_unlocked(|| self.transaction.row_locks().seen_at(SeenIn::Locks));
            self.transaction.row_locks().release_row_locks().await?;
        }
        self.transaction.table_locks().release_table_locks().await
    }

    pub(super) fn restore_session_state(&mut self, subtransaction: &Subtransaction) {
        let context = &self.context;
        context.session_state.routines.roll_back_to(subtransaction.number, self.transaction);
        context.top_level.settings.restore(subtransaction.settings.clone());
        context.deferred().restore(&subtransaction.deferred);
        context.session_state.coordination.restore(subtransaction.coordination);
    }

    /// Failed DDL may have moved the transaction to a newer catalog, or left the session's `DdlScope` set.
    pub(super) async fn restore_catalog(&mut self, subtransaction: &Subtransaction) -> Result<(), Error> {
        let context = &self.context;
        if !context.nesting.has_no_tables && !context.nesting.within_ddl {
            context.session_state.temporary.set_scope(Default::default());
            let catalog = self.transaction.catalog().read().await?;
            self.context.catalog = subtransaction.catalog.clone();
            if self.context.top_level.changed_catalog().is_some() {
                self.context.top_level.set_catalog(catalog.clone());
            }
            self.adopt_catalog(catalog)?;
        }
        Ok(())
    }

    fn refreshed_read_view(&self) -> Option<u32> {
        self.context.nesting.restricted.as_ref()?.refreshed
    }

    /// Continues with a catalog that other transactions may have changed.
    pub(super) fn adopt_catalog(&mut self, catalog: Arc<Catalog>) -> Result<(), Error> {
        if catalog.stamp() == self.context.catalog.stamp() {
            return Ok(());
        }
        // Fail if a table in use has changed. Inside a DDL statement, that is checked only when the statement
        // completes.
        if !self.context.nesting.within_ddl
            && let Some(name) =
                self.routines().changed_table_in_use(&self.context.catalog, &catalog, self.refreshed_read_view())
        {
            return Err(Error::serialization_failure(format!(
                "table \"{name}\" was changed by a concurrent transaction"
            )));
        }
        self.context.top_level.set_catalog(catalog.clone());
        self.context.catalog = catalog;
        Ok(())
    }
}

impl Drop for Invocation<'_> {
    fn drop(&mut self) {
        if let Some((routine, applied)) = self.clauses.take() {
            let names = routine.settings.iter().map(|(name, _)| name.as_str());
            self.context.top_level.settings.revert_clauses(applied, names);
            self.refresh();
        }
        let mark = self.caller_mark();
        self.transaction.marks().read_as_of(mark);
    }
}
