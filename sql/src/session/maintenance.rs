//! VACUUM. Like ANALYZE, it waits for tables that are locked by LOCK TABLE.

use super::Session;
use super::statement::interrupt_error;
use crate::bind::names::find_table;
use crate::cancel::interruptible;
use crate::context::SessionInfo as _;
use crate::error::Error;
use crate::exec::table_locks::wait_for_maintenance_lock;
use crate::parse::Maintenance;
use crate::response::{CommandTag, Notice};

impl Session {
    /// VACUUM has no work to do, but the tables that it names must exist.
    pub(super) async fn vacuum(&mut self, targets: &Maintenance) -> Result<CommandTag, Error> {
        self.refuse_in_block("VACUUM")?;
        if !targets.tables.is_empty() {
            let catalog = self.current_catalog().await?;
            let context = self.session_context().for_statement(&catalog, self.now());
            for (table, _) in &targets.tables {
                find_table(&catalog, &context, table)?;
            }
        }
        self.await_locked_tables(targets).await?;
        let message = "VACUUM does nothing here: old row versions are removed in the background";
        self.notices.push(Notice { severity: "NOTICE", code: "00000", message: message.into(), hint: None });
        Ok(CommandTag::plain("VACUUM"))
    }

    /// Waits until LOCK TABLE no longer holds the named tables, so that a data load under such a lock finishes first.
    /// Each wait is a transaction of its own, which cannot be part of a deadlock.
    pub(super) async fn await_locked_tables(&mut self, targets: &Maintenance) -> Result<(), Error> {
        let is_alone = self.open.is_none() && self.status() == super::TransactionStatus::Idle;
        if !is_alone || !targets.waits || targets.tables.is_empty() {
            return Ok(());
        }
        let (catalog, session_context) = (self.current_catalog().await?, self.session_context());
        let context = session_context.for_statement(&catalog, self.now());
        let (rights, mut deadline) = (context.rights()?, self.deadline());
        let named = targets.tables.iter().filter_map(|(name, _)| find_table(&catalog, &context, name).ok());
        let mut tables = Vec::from_iter(named.flat_map(|it| [it].into_iter().chain(catalog.descendants_of(it))));
        tables
            .retain(|table| !table.is_temporary() && (rights.owns(&table.acl) || rights.owns(&catalog.acl().database)));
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
