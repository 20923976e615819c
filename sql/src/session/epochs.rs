//! What a session does with epochs: it asks for new ones, and finds those that statements and blocks are to read.

use std::pin::pin;
use std::sync::Arc;

use super::Session;
use super::prepared::Compiled;
use super::statement::{End, Surroundings, interrupted};
use super::streams::{Execution, RowStream};
use super::transaction::Block;
use crate::answer::{CommandTag, Notice};
use crate::bind::binder::Binder;
use crate::bind::queries::past::meaning;
use crate::cancel::interruptible;
use crate::error::{Error, SqlState};
use crate::logical::expression::Scope;
use crate::parse::{Statement, TransactionModes};
use crate::physical::statement::utility_columns;
use crate::storage::{Durability, Past};
use crate::value::Value;

/// The past of each AS OF SYSTEM TIME of a statement; none if their `parameters` are not known yet. `began` is `now()`.
pub(super) async fn pasts(
    compiled: &Compiled,
    parameters: &[Value],
    surroundings: &Surroundings,
    began: i64,
) -> Result<Vec<Arc<dyn Past>>, Error> {
    let (positions, catalog) = (&compiled.parsed.positions, surroundings.database.cached_catalog());
    let context = surroundings.context(&catalog, began);
    let mut moments = Vec::new();
    for clause in positions.as_of() {
        let types: Vec<_> = compiled.explicit.iter().take(parameters.len()).cloned().collect();
        let mut binder = Binder::new(&catalog, &context, positions, &types);
        binder.resolve_parameter_types()?;
        let moment = binder.moment(&clause.moment)?;
        if binder.parameters.len() > parameters.len() {
            return Ok(Vec::new());
        }
        let scope = Scope { parameters, ..Scope::of(&context) };
        let meant = meaning(&moment, &scope, surroundings.statement_timestamp, &context.format);
        moments.push(meant.map_err(|error| binder.locate(error, &clause.moment))?);
    }
    let mut pasts = Vec::new();
    for moment in moments {
        pasts.push(surroundings.database.past(moment).await?);
    }
    Ok(pasts)
}

impl Session {
    /// `CALL epoch_create()`. Within a transaction that goes on, the epoch is made behind its commit, and has no number yet.
    pub(super) async fn call_epoch_create(&mut self, end: End) -> Result<Execution, Error> {
        let mut number = Value::Null;
        if end == End::Commit && self.block == Block::None {
            self.commit().await?;
            let (mut deadline, making) = (self.deadline(), pin!(self.database.create_epoch()));
            let made = interruptible(&self.cancel, deadline.as_mut(), None, making).await.map_err(interrupted)??;
            number = i64::try_from(made).map_or(Value::Null, Value::Int64);
        } else {
            self.open()?;
            self.wants_epoch = true;
        }
        let columns = utility_columns(&Statement::CreateEpoch);
        Ok(Execution::Rows(RowStream::held(columns, vec![vec![number]], CommandTag::plain("CALL"))))
    }

    /// Behind a commit that has asked for an epoch of its `own`, or to wait for the next. A failure is an error (40003) only where the commit may be lost.
    pub(super) async fn epoch_for_commit(&mut self, own: bool) -> Result<(), Error> {
        let database = self.database.clone();
        let waiting =
            pin!(async { if own { database.create_epoch().await.map(drop) } else { database.await_epoch().await } });
        let waited = interruptible(&self.cancel, None, None, waiting).await.map_err(interrupted);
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

    /// Has the block that has just begun read the past that BEGIN or SET TRANSACTION names.
    pub(super) async fn enter_past(&mut self, compiled: &Compiled, parameters: &[Value]) -> Result<(), Error> {
        let (Statement::Begin(modes, _) | Statement::SetTransaction { modes, .. }) = &*compiled.parsed.statement else {
            return Ok(());
        };
        let refuse = |code, why: &str| Err(Error::new(code, format!("AS OF SYSTEM TIME {why}")));
        if self.block == Block::None {
            return refuse(SqlState::NO_ACTIVE_SQL_TRANSACTION, "can only be set in transaction blocks");
        }
        if self.open.as_ref().is_some_and(|open| open.answered > 0) || !self.savepoints.is_empty() {
            return refuse(SqlState::ACTIVE_SQL_TRANSACTION, "must be set before any query");
        }
        if modes.read_only == Some(false) {
            return refuse(SqlState::READ_ONLY_SQL_TRANSACTION, "cannot be used in a READ WRITE transaction");
        }
        let (surroundings, began) = (self.surroundings(), self.block_began.unwrap_or_else(|| self.now()));
        let (mut deadline, finding) = (self.deadline(), pin!(pasts(compiled, parameters, &surroundings, began)));
        let found = interruptible(&self.cancel, deadline.as_mut(), None, finding).await.map_err(interrupted)??;
        let Some(past) = found.into_iter().next() else {
            return refuse(SqlState::UNDEFINED_PARAMETER, "refers to a parameter that has no value");
        };
        self.read_past(past, began)
    }

    /// Replaces the block's transaction, which has read nothing, by a read-only one at a historical snapshot.
    pub(super) fn read_past(&mut self, past: Arc<dyn Past>, began: i64) -> Result<(), Error> {
        self.settings.set_modes(TransactionModes { read_only: Some(true), ..TransactionModes::default() });
        let catalog = Some(past.catalog());
        self.past = Some(past);
        self.open = Some(super::transaction::Open { catalog, ..self.begin(None, began)? });
        Ok(())
    }
}
