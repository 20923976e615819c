//! Creates epochs, and resolves the AS OF SYSTEM TIME clause of a statement or transaction block to an epoch.

use std::pin::pin;
use std::sync::Arc;

use super::Session;
use super::prepared::CompiledStatement;
use super::statement::{CommitMode, SessionContext, interrupt_error};
use super::streams::{Execution, RowStream};
use super::transaction::Block;
use crate::bind::binder::Binder;
use crate::bind::queries::as_of::evaluate_as_of;
use crate::cancel::interruptible;
use crate::error::{Error, SqlState};
use crate::logical::expression::Scope;
use crate::parse::{Statement, TransactionModes};
use crate::physical::statement::utility_columns;
use crate::response::{CommandTag, Notice};
use crate::storage::{Durability, HistoricalSnapshot};
use crate::value::Value;

/// The historical snapshot for each AS OF SYSTEM TIME clause of a statement. Empty if a clause uses a parameter that
/// has no value yet. `began` is the transaction's start time, which `now()` returns.
pub(super) async fn resolve_as_of(
    compiled: &CompiledStatement,
    parameters: &[Value],
    session_context: &SessionContext,
    began: i64,
) -> Result<Vec<Arc<dyn HistoricalSnapshot>>, Error> {
    let (positions, catalog) = (&compiled.parsed.positions, session_context.database.cached_catalog());
    let context = session_context.for_statement(&catalog, began);
    let mut targets = Vec::new();
    for clause in positions.as_of() {
        let types: Vec<_> = compiled.explicit_types.iter().take(parameters.len()).cloned().collect();
        let mut binder = Binder::new(&catalog, &context, positions, &types);
        binder.resolve_parameter_types()?;
        let as_of = binder.bind_as_of(&clause.expr)?;
        if binder.parameters.len() > parameters.len() {
            return Ok(Vec::new());
        }
        let scope = Scope { parameters, ..Scope::of(&context) };
        let resolved = evaluate_as_of(&as_of, &scope, session_context.statement_timestamp, &context.format);
        targets.push(resolved.map_err(|error| binder.locate(error, &clause.expr))?);
    }
    let mut snapshots = Vec::new();
    for as_of in targets {
        snapshots.push(session_context.database.history().historical_snapshot(as_of).await?);
    }
    Ok(snapshots)
}

impl Session {
    /// `CALL epoch_create()`. If the transaction stays open, the epoch is created after its commit, and the call
    /// returns NULL.
    pub(super) async fn call_epoch_create(&mut self, commit_mode: CommitMode) -> Result<Execution, Error> {
        let mut number = Value::Null;
        if commit_mode == CommitMode::Commit && self.block == Block::None {
            self.commit().await?;
            let (mut deadline, creation) = (self.deadline(), pin!(self.database.history().create_epoch()));
            let epoch =
                interruptible(&self.cancel, deadline.as_mut(), None, creation).await.map_err(interrupt_error)??;
            number = i64::try_from(epoch).map_or(Value::Null, Value::Int64);
        } else {
            self.open()?;
            self.wants_epoch = true;
        }
        let columns = utility_columns(&Statement::CreateEpoch);
        Ok(Execution::Rows(RowStream::from_rows(columns, vec![vec![number]], CommandTag::plain("CALL"))))
    }

    /// Makes a commit part of an epoch: creates an epoch if `own` is set, or else waits for the next epoch. A failure
    /// is an error (40003) only if the commit may be lost, and otherwise a warning.
    pub(super) async fn epoch_for_commit(&mut self, own: bool) -> Result<(), Error> {
        let database = self.database.clone();
        let waiting = pin!(async {
            if own { database.history().create_epoch().await.map(drop) } else { database.history().await_epoch().await }
        });
        let waited = interruptible(&self.cancel, None, None, waiting).await.map_err(interrupt_error);
        let Err(error) = waited.and_then(|waited| waited) else { return Ok(()) };
        let message = format!(
            "the transaction is committed, but its inclusion in an epoch could not be confirmed: {}",
            error.message
        );
        if database.durability() == Durability::Synced {
            self.notices.push(Notice { severity: "WARNING", code: "01000", message: message.into(), hint: None });
            return Ok(());
        }
        Err(Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message).with_detail(
            "At durability 0, the transaction may be lost if the database has to recover to its last epoch.",
        ))
    }

    /// Applies the AS OF SYSTEM TIME clause of BEGIN or SET TRANSACTION to the block that has just begun.
    pub(super) async fn begin_as_of(
        &mut self,
        compiled: &CompiledStatement,
        parameters: &[Value],
    ) -> Result<(), Error> {
        let (Statement::Begin(modes, _) | Statement::SetTransaction { modes, .. }) = &*compiled.parsed.statement else {
            return Ok(());
        };
        let refuse = |code, why: &str| Err(Error::new(code, format!("AS OF SYSTEM TIME {why}")));
        if self.block == Block::None {
            return refuse(SqlState::NO_ACTIVE_SQL_TRANSACTION, "can only be set in transaction blocks");
        }
        if self.open.as_ref().is_some_and(|open| open.statement_count > 0) || !self.savepoints.is_empty() {
            return refuse(SqlState::ACTIVE_SQL_TRANSACTION, "must be set before any query");
        }
        if modes.read_only == Some(false) {
            return refuse(SqlState::READ_ONLY_SQL_TRANSACTION, "cannot be used in a READ WRITE transaction");
        }
        let (session_context, began) = (self.session_context(), self.block_began.unwrap_or_else(|| self.now()));
        let (mut deadline, resolution) =
            (self.deadline(), pin!(resolve_as_of(compiled, parameters, &session_context, began)));
        let found =
            interruptible(&self.cancel, deadline.as_mut(), None, resolution).await.map_err(interrupt_error)??;
        let Some(snapshot) = found.into_iter().next() else {
            return refuse(SqlState::UNDEFINED_PARAMETER, "refers to a parameter that has no value");
        };
        self.use_historical_snapshot(snapshot, began)
    }

    /// Replaces the block's transaction, which has read nothing, by a read-only one at a historical snapshot.
    pub(super) fn use_historical_snapshot(
        &mut self,
        snapshot: Arc<dyn HistoricalSnapshot>,
        began: i64,
    ) -> Result<(), Error> {
        self.settings.set_modes(TransactionModes { read_only: Some(true), ..TransactionModes::default() });
        let catalog = Some(snapshot.catalog());
        self.historical_snapshot = Some(snapshot);
        self.open = Some(super::transaction::OpenTransaction { catalog, ..self.begin(None, began)? });
        Ok(())
    }
}
