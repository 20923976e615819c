//! Statements that concern the session alone: settings, prepared statements, DISCARD.

use std::sync::Arc;

use super::Session;
use super::prepared::{CompiledStatement, Prepared};
use super::statement::interrupt_error;
use super::streams::{Execution, RowStream};
use crate::cancel::interruptible;
use crate::error::{Error, SqlState};
use crate::exec::ddl::roles::as_role_change;
use crate::exec::prepared::argument_values;
use crate::parse::{Parsed, Positions, SetScope, SetValue, Statement};
use crate::response::{Column, CommandTag};
use crate::settings::{check_privilege, display_name, needs_superuser, unknown_setting};
use crate::types::Type;
use crate::value::{Row, Value};

impl Session {
    /// Runs a statement that concerns the session alone; `None` for all others.
    pub(super) async fn run_utility(&mut self, written: &Parsed) -> Option<Result<Execution, Error>> {
        let (statement, positions) = (&*written.statement, &written.positions);
        let done = |result: Result<(), Error>, tag: &'static str| {
            Some(result.map(|()| Execution::Done(CommandTag::plain(tag))))
        };
        if let Statement::SetDefault(set) = statement
            && let Some(change) = self.rights().ok().and_then(|rights| as_role_change(set, &rights))
        {
            return Some(Box::pin(self.change_roles(&change)).await.map(Execution::Done));
        }
        match statement {
            Statement::Set { scope, name, value } => {
                if *scope == SetScope::Local
                    && self.status() == super::TransactionStatus::Idle
                    && !self.in_implicit_block
                {
                    self.warn("25P01", "SET LOCAL can only be used in transaction blocks");
                }
                done(self.set(*scope, name, value), "SET")
            }
            Statement::Reset(Some(name)) => done(self.set(SetScope::Session, name, &SetValue::Default), "RESET"),
            Statement::Reset(None) => done(self.change_settings(|settings| settings.reset(None)), "RESET"),
            Statement::Show(name) => Some(self.show(name.as_deref()).map(Execution::Rows)),
            Statement::Prepare { name, types, statement } => {
                let parsed = Parsed::inner(statement.clone(), positions.clone());
                let types: Vec<Option<Type>> = types.iter().cloned().map(Some).collect();
                let result = match Box::pin(self.prepare_parsed(parsed, &types)).await {
                    Ok(prepared) => self.store_prepared(name, Arc::new(prepared), Some(&written.source)),
                    Err(error) => Err(error),
                };
                done(result, "PREPARE")
            }
            Statement::Deallocate(Some(name)) => {
                let result = self.statement(name).map(|_| self.close_statement(name));
                done(result, "DEALLOCATE")
            }
            Statement::Deallocate(None) => {
                self.close_statements();
                done(Ok(()), "DEALLOCATE ALL")
            }
            Statement::Listen(channel) => {
                done(self.open_for_session_change().and_then(|()| self.state.coordination.listen(channel)), "LISTEN")
            }
            Statement::Unlisten(channel) => done(self.unlisten(channel.as_deref()), "UNLISTEN"),
            Statement::Notify { channel, payload } => done(
                self.open_for_session_change().and_then(|()| self.state.coordination.notify(channel, payload)),
                "NOTIFY",
            ),
            Statement::Role(statement) => Some(Box::pin(self.change_roles(statement)).await.map(Execution::Done)),
            Statement::Database(statement) => {
                Some(Box::pin(self.manage_database(statement)).await.map(Execution::Done))
            }
            Statement::Ddl(_) | Statement::SetDefault(_) => {
                if let Statement::Ddl(ddl) = statement
                    && let Err(error) = self.prepare_temporary(ddl)
                {
                    return Some(Err(error));
                }
                Box::pin(self.redirect_catalog_change(statement, positions)).await
            }
            Statement::CloseCursor(name) => done(self.close_cursor(name), "CLOSE CURSOR"),
            Statement::Discard(what) => Some(self.discard(what).map(Execution::Done)),
            // Every commit is durable already.
            Statement::Checkpoint => done(Ok(()), "CHECKPOINT"),
            Statement::Vacuum(targets) => Some(Box::pin(self.vacuum(targets)).await.map(Execution::Done)),
            _ => None,
        }
    }

    fn set(&mut self, scope: SetScope, name: &str, value: &SetValue) -> Result<(), Error> {
        // Look up the rights only if needed. The lookup fails if the session's role was dropped, but RESET ROLE must
        // still work then.
        if needs_superuser(name, true) {
            check_privilege(name, &*self.rights()?)?;
        }
        self.change_settings(|settings| settings.set(scope, name, value))
    }

    fn show(&mut self, name: Option<&str>) -> Result<RowStream, Error> {
        let (columns, rows): (Vec<Column>, Vec<Row>) = match name {
            Some(name) => {
                let value = self.settings.get(name).ok_or_else(|| unknown_setting(name))?;
                (vec![Column::plain(display_name(name), Type::Text)], vec![vec![value.into()]])
            }
            None => {
                let columns = ["name", "setting", "description"].map(|name| Column::plain(name, Type::Text)).to_vec();
                let rows = self
                    .settings
                    .snapshot()
                    .all()
                    .into_iter()
                    .map(|(name, value, text)| vec![name.into(), value.into(), text.into()]);
                (columns, rows.collect())
            }
        };
        Ok(RowStream::from_rows(Some(columns.into()), rows, CommandTag::plain("SHOW")))
    }

    fn discard(&mut self, what: &str) -> Result<CommandTag, Error> {
        Ok(match what {
            "ALL" => {
                self.refuse_in_block("DISCARD ALL")?;
                self.state.sequences.discard();
                self.state.coordination.unlock_all();
                self.unlisten(None)?;
                self.discard_temporary()?;
                [None, Some("session_authorization"), Some("role")]
                    .into_iter()
                    .try_for_each(|name| self.settings.reset(name))?;
                self.close_statements();
                self.cursors.clear();
                self.cache.clear();
                self.state.routines.discard_plans();
                CommandTag::plain("DISCARD ALL")
            }
            "PLANS" => {
                self.cache.clear();
                self.state.routines.discard_plans();
                CommandTag::plain("DISCARD PLANS")
            }
            "SEQUENCES" => {
                self.state.sequences.discard();
                CommandTag::plain("DISCARD SEQUENCES")
            }
            "CURSORS" => {
                self.cursors.clear();
                self.state.routines.close_cursors();
                CommandTag::plain("CLOSE CURSOR ALL")
            }
            _ => self.discard_temporary().map(|()| CommandTag::plain("DISCARD TEMP"))?,
        })
    }

    /// Fails with 25001 inside a transaction block.
    pub(super) fn refuse_in_block(&self, command: &str) -> Result<(), Error> {
        if self.status() == super::TransactionStatus::Idle {
            return Ok(());
        }
        Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, format!("{command} cannot run inside a transaction block")))
    }

    /// The statement that EXECUTE names, and the values of its parameters.
    pub(super) async fn execute_arguments(
        &mut self,
        execute: &Statement,
        positions: &Positions,
    ) -> Result<(Arc<Prepared>, Vec<Value>), Error> {
        let Statement::Execute { name, .. } = execute else {
            return Err(Error::internal("the statement is not EXECUTE"));
        };
        let prepared = self.statement(name)?;
        let catalog = self.open.as_ref().and_then(|open| open.catalog.clone()).unwrap_or_else(|| self.cached_catalog());
        let context = self.session_context().for_statement(&catalog, self.now());
        let values = argument_values(execute, &prepared.parameters, positions, &context).await?;
        Ok((prepared, values))
    }

    /// Plans a statement to learn its parameters and columns.
    ///
    /// # Errors
    /// The planner's errors, confirmed against the current catalog.
    pub(super) async fn prepare_parsed(&mut self, parsed: Parsed, types: &[Option<Type>]) -> Result<Prepared, Error> {
        if let Statement::Execute { name, into, .. } = &*parsed.statement {
            let columns = self.statement(name)?.columns.clone().filter(|_| into.is_none());
            return Ok(Prepared {
                compiled: Some(Arc::new(CompiledStatement::new(parsed, types))),
                parameters: Vec::new(),
                columns,
            });
        }
        if let Some(explain) = super::statement::as_explain_execute(&parsed.statement) {
            return Ok(super::explain::prepare(explain, &parsed, types));
        }
        if let Statement::Fetch(fetch) = &*parsed.statement {
            // The cursor may have other columns by the time of Bind, so `statement_to_bind` looks them up again.
            let columns = self.fetched_columns(fetch);
            let compiled = Some(Arc::new(CompiledStatement::new(parsed, types)));
            return Ok(Prepared { compiled, parameters: Vec::new(), columns });
        }
        if let Statement::Declare(declare) = &*parsed.statement {
            // DECLARE has the parameters of its query, and no columns.
            let query = Parsed::inner(declare.query.clone(), parsed.positions.clone());
            let parameters = Box::pin(self.prepare_parsed(query, types)).await?.parameters;
            let types: Vec<Option<Type>> = parameters.iter().cloned().map(Some).collect();
            let compiled = Some(Arc::new(CompiledStatement::new(parsed, &types)));
            return Ok(Prepared { compiled, parameters, columns: None });
        }
        let is_control = matches!(*parsed.statement, Statement::Begin(..) | Statement::SetTransaction { .. });
        let compiled = CompiledStatement::new(parsed, types);
        let snapshots = match is_control || compiled.parsed.positions.as_of().is_empty() {
            true => Vec::new(),
            false => {
                let (session_context, now) = (self.session_context(), self.now());
                Box::pin(super::epochs::resolve_as_of(&compiled, &[], &session_context, now)).await?
            }
        };
        let catalog = match &mut self.open {
            Some(open) => open.transaction.catalog().read().await?,
            None => self.cached_catalog(),
        };
        let context = self.session_context().for_statement(&catalog, self.now());
        let plan = match self.interruptibly(|| compiled.plan(&catalog, &context, &snapshots)).await? {
            Ok(plan) => plan,
            Err(error) => {
                // The cached catalog may be outdated.
                let current = self.current_catalog().await?;
                if current.stamp() == catalog.stamp() {
                    return Err(error);
                }
                let context = self.session_context().for_statement(&current, self.now());
                self.interruptibly(|| compiled.plan(&current, &context, &snapshots)).await??
            }
        };
        Ok(Prepared {
            parameters: plan.parameters.clone(),
            columns: plan.columns.clone(),
            compiled: Some(Arc::new(compiled.with_resolved_types(&plan, &context.format))),
        })
    }

    /// Runs a step outside any statement, subject to cancel requests and `statement_timeout`.
    async fn interruptibly<T>(&mut self, step: impl FnOnce() -> T) -> Result<T, Error> {
        let (mut deadline, work) = (self.deadline(), std::pin::pin!(async { step() }));
        interruptible(&self.cancel, deadline.as_mut(), None, work).await.map_err(interrupt_error)
    }

    /// The current catalog, as the open transaction sees it, or else as of some moment during this call.
    pub(super) async fn current_catalog(&mut self) -> Result<Arc<crate::catalog::Catalog>, Error> {
        if let Some(open) = &mut self.open {
            return crate::storage::current_catalog(&mut *open.transaction).await;
        }
        let mut own =
            self.database.begin(&crate::storage::TransactionOptions { read_only: true, ..Default::default() })?;
        let stored = crate::storage::current_catalog(&mut *own).await?;
        Ok(self.with_temporary(stored))
    }
}
