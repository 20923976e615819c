//! VACUUM and ANALYZE, and the waits of maintenance statements for the transactions that use their tables.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Session;
use super::prepared::CompiledStatement;
use super::statement::{CommitMode, interrupt_error};
use super::streams::Execution;
use crate::bind::names::find_table;
use crate::cancel::{Deadline, interruptible};
use crate::catalog::Table;
use crate::context::SessionInfo as _;
use crate::error::Error;
use crate::exec::table_locks::wait_for_maintenance_lock;
use crate::parse::ddl::Change;
use crate::parse::{Ddl, Maintenance, Statement, TableName};
use crate::response::{CommandTag, Notice};
use crate::sampling;
use crate::storage::TransactionOptions;

impl Session {
    /// VACUUM removes nothing. It only renews the estimates of the tables that it names.
    pub(super) async fn vacuum(&mut self, targets: &Maintenance) -> Result<CommandTag, Error> {
        self.refuse_in_block("VACUUM")?;
        if let Some((_, error)) = self.missing_tables(targets).await?.into_iter().next() {
            return Err(error);
        }
        self.await_locked_tables(targets).await?;
        self.resample(targets).await?;
        let message = "VACUUM frees no space here: old row versions are removed in the background";
        self.notices.push(Notice { severity: "NOTICE", code: "00000", message: message.into(), hint: None });
        Ok(CommandTag::plain("VACUUM"))
    }

    /// ANALYZE and VACUUM ANALYZE. As in PostgreSQL, a table that is dropped while they wait is skipped.
    pub(super) async fn analyze(
        &mut self,
        tag: &'static str,
        targets: &Maintenance,
        compiled: &Arc<CompiledStatement>,
        commit_mode: CommitMode,
    ) -> Result<Execution, Error> {
        let mut dropped = Vec::new();
        // The statement itself reports a table that has never existed.
        if self.waits_for_locks(targets) && self.missing_tables(targets).await?.is_empty() {
            self.await_locked_tables(targets).await?;
            dropped.extend(self.missing_tables(targets).await?.into_iter().map(|(name, _)| name));
        }
        if dropped.is_empty() {
            return self.run_planned(compiled, Vec::new(), commit_mode).await;
        }
        for name in &dropped {
            let message = format!("skipping analyze of \"{}\": the relation no longer exists", name.name);
            self.notices.push(Notice { severity: "WARNING", code: "42P01", message: message.into(), hint: None });
        }
        let tables = Vec::from_iter(targets.tables.iter().filter(|(name, _)| !dropped.contains(&name)).cloned());
        if tables.is_empty() {
            return Ok(Execution::Done(CommandTag::plain(tag)));
        }
        let rest = Ddl { tag, concurrently: false, change: Change::Analyze(Maintenance { tables, ..*targets }) };
        let rest = compiled.for_inner(Arc::new(Statement::Ddl(Box::new(rest))));
        self.run_planned(&Arc::new(rest), Vec::new(), commit_mode).await
    }

    /// The names that mean no table, each with its error.
    async fn missing_tables<'t>(&mut self, targets: &'t Maintenance) -> Result<Vec<(&'t TableName, Error)>, Error> {
        if targets.tables.is_empty() {
            return Ok(Vec::new());
        }
        let catalog = self.current_catalog().await?;
        let context = self.session_context().for_statement(&catalog, self.now());
        let names = targets.tables.iter().map(|(name, _)| name);
        Ok(names.filter_map(|name| Some((name, find_table(&catalog, &context, name).err()?))).collect())
    }

    /// Samples the named tables, for `reltuples`.
    async fn resample(&mut self, targets: &Maintenance) -> Result<(), Error> {
        let (tables, mut deadline) = (self.maintained_tables(targets).await?, self.deadline());
        for table in tables.iter().filter(|table| table.has_storage() && !table.is_partitioned()) {
            let mut work = Box::pin(sampling::sample_committed(&*self.database, table, true));
            match interruptible(&self.cancel, deadline.as_mut(), None, work.as_mut()).await.map_err(interrupt_error)? {
                // VACUUM needs no replica set, and the estimates can stay as they are.
                Err(error) if error.ends_transaction() => {}
                sampled => drop(sampled?),
            }
        }
        Ok(())
    }

    /// The named tables and their descendants, as far as they are permanent and the user owns them or the database.
    async fn maintained_tables(&mut self, targets: &Maintenance) -> Result<Vec<Arc<Table>>, Error> {
        if targets.tables.is_empty() {
            return Ok(Vec::new());
        }
        let catalog = self.current_catalog().await?;
        let context = self.session_context().for_statement(&catalog, self.now());
        let rights = context.rights()?;
        let named = targets.tables.iter().filter_map(|(name, _)| find_table(&catalog, &context, name).ok());
        let tables = named.flat_map(|table| [table].into_iter().chain(catalog.descendants_of(table)));
        let is_owned = |table: &Table| rights.owns(&table.acl) || rights.owns(&catalog.acl().database);
        Ok(tables.filter(|table| !table.is_temporary() && is_owned(table)).cloned().collect())
    }

    /// Waits for the transactions that now hold a lock on a table. Later ones do not queue behind this wait.
    pub(super) async fn wait_for_lockers(
        &mut self,
        table: &Table,
        deadline: Option<&mut Deadline>,
    ) -> Result<(), Error> {
        let options = TransactionOptions { id: Some(self.transaction_id.clone()), ..TransactionOptions::default() };
        let mut transaction = self.database.begin(&options)?;
        transaction.statement().set_lock_timeout(self.settings.snapshot().lock_timeout());
        let mut wait = transaction.table_locks().wait_for_lockers(table);
        let ended = interruptible(&self.cancel, deadline, None, std::pin::Pin::new(&mut wait)).await;
        drop(wait);
        transaction.rollback().await;
        self.transaction_id.store(0, Ordering::Relaxed);
        ended.map_err(interrupt_error)?
    }

    fn waits_for_locks(&self, targets: &Maintenance) -> bool {
        targets.waits && self.open.is_none() && self.status() == super::TransactionStatus::Idle
    }

    async fn await_locked_tables(&mut self, targets: &Maintenance) -> Result<(), Error> {
        let tables = if self.waits_for_locks(targets) { self.maintained_tables(targets).await? } else { Vec::new() };
        self.await_table_locks(&tables).await
    }

    /// Waits until LOCK TABLE no longer holds these tables, so that a data load under such a lock finishes first. Each
    /// wait is a transaction of its own, which cannot be part of a deadlock.
    pub(super) async fn await_table_locks(&mut self, tables: &[Arc<Table>]) -> Result<(), Error> {
        let (session_context, mut deadline) = (self.session_context(), self.deadline());
        for table in tables {
            let mut transaction = self.begin(None, session_context.statement_timestamp)?.transaction;
            transaction.begin_statement(session_context.statement_options());
            let mut wait = Box::pin(wait_for_maintenance_lock(table, &mut *transaction));
            let ended = interruptible(&self.cancel, deadline.as_mut(), None, wait.as_mut()).await;
            drop(wait);
            transaction.rollback().await;
            match ended.map_err(interrupt_error)? {
                // Correctness does not depend on the wait, so a serialization conflict is ignored.
                Err(error) if error.is_retryable() => {}
                ended => ended?,
            }
        }
        Ok(())
    }
}
