//! The savepoints of a transaction block, and the session's handling of errors.
//!
//! A savepoint has a name, a number for the storage transaction, and a copy of the session's state. While a block has a
//! savepoint, an error does not end the storage transaction. As in PostgreSQL, the error undoes the writes and locks
//! since the newest savepoint at once, and the transaction keeps the others until ROLLBACK TO or its end.
//!
//! A cursor or portal returns only rows that are still locked. If it has locked rows ahead of its client, a ROLLBACK TO
//! that it survives therefore releases no row locks.
//!
//! Some errors do end the storage transaction: most serialization conflicts, or a replica set without a leader.
//! ROLLBACK TO still succeeds then, as clients expect. But any use of the transaction, including the commit, fails with
//! the same error again.

use futures::future::BoxFuture;

use super::Session;
use super::transaction::{Block, OpenTransaction};
use crate::coordination;
use crate::error::{Error, SqlState};
use crate::exec::context::deferred::DeferredMark;
use crate::parse::TransactionModes;
use crate::response::CommandTag;
use crate::settings::Mark;

/// The maximum number of savepoints in a block.
const SAVEPOINTS_MAX: usize = 1 << 16;

pub(super) struct Savepoint {
    name: String,
    /// Identifies the savepoint to the storage transaction. Numbers increase within a session.
    pub(super) number: u64,
    settings: Mark,
    /// Whether the transaction was read-only. Both ROLLBACK TO and RELEASE undo a later READ ONLY.
    pub(super) read_only: bool,
    deferred: DeferredMark,
    coordination: coordination::Mark,
    /// The number of statements that were pending in the audit log.
    audited: usize,
    /// Since the savepoint, an older query has locked rows before the client fetched them.
    keeps_row_locks: bool,
}

impl Session {
    /// Handles an error, and marks an open block as failed. Without a savepoint, the transaction is rolled back at
    /// once, so that its locks block no other transaction. A second call for the same error has no effect.
    pub fn fail<'a>(&'a mut self, error: &'a Error) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if error.code == SqlState::OUT_OF_MEMORY {
                self.cache.clear();
                self.state.routines.discard_plans();
            }
            if !self.fail_at_savepoint(error) {
                let in_block = self.block != Block::None;
                self.roll_back().await;
                if in_block {
                    self.block = Block::Failed;
                }
            } else if let Some(newest) = self.savepoints.len().checked_sub(1) {
                // If this fails, so does ROLLBACK TO, which reports the reason.
                let _ = self.undo_since(newest).await;
            }
            self.release_locks().await;
        })
    }

    /// [`Session::fail`] in a block with a savepoint. Returns false, and does nothing, if there is none.
    pub(super) fn fail_at_savepoint(&mut self, error: &Error) -> bool {
        let Some(newest) = self.savepoints.last() else { return false };
        self.settings.restore(&newest.settings);
        self.state.coordination.restore(newest.coordination);
        self.block = Block::Failed;
        match &mut self.open {
            // The client sees this error, so the transaction can no longer be retried automatically.
            Some(open) if error.is_recoverable() => open.statement_count += 1,
            _ => {
                self.open = None;
                self.transaction_id.store(0, std::sync::atomic::Ordering::Relaxed);
                self.abort_error.get_or_insert_with(|| {
                    let mut abort_error = error.clone();
                    abort_error.position = None;
                    abort_error
                });
            }
        }
        true
    }

    /// Rolls back the transaction of a failed statement, unless the error `is_recoverable` and there is a savepoint.
    pub(super) async fn keep_or_roll_back(&mut self, open: OpenTransaction, is_recoverable: bool) {
        if is_recoverable && !self.savepoints.is_empty() {
            self.open = Some(open);
        } else {
            open.transaction.rollback().await;
        }
    }

    fn refuse_outside_block(&self, command: &str) -> Result<(), Error> {
        if self.block != Block::None {
            return Ok(());
        }
        let message = format!("{command} can only be used in transaction blocks");
        Err(Error::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message))
    }

    /// The position of the newest savepoint with this name.
    fn find_savepoint(&self, name: &str) -> Result<usize, Error> {
        self.savepoints.iter().rposition(|savepoint| savepoint.name == name).ok_or_else(|| {
            Error::new(SqlState::INVALID_SAVEPOINT_SPECIFICATION, format!("savepoint \"{name}\" does not exist"))
        })
    }

    /// SAVEPOINT.
    pub(super) fn savepoint(&mut self, name: &str) -> Result<CommandTag, Error> {
        self.refuse_outside_block("SAVEPOINT")?;
        if self.savepoints.len() >= SAVEPOINTS_MAX {
            let message = format!("a transaction can have at most {SAVEPOINTS_MAX} savepoints");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint(
                "Release savepoints that are no longer needed. With the JDBC driver's autosave, set \
                 cleanupSavepoints=true.",
            ));
        }
        self.open()?;
        let number = self.state.routines.next_savepoint();
        if let Some(open) = &mut self.open {
            open.transaction.savepoint(number);
        }
        self.savepoints.push(Savepoint {
            name: name.to_owned(),
            number,
            settings: self.settings.mark(),
            read_only: self.settings.read_only(),
            deferred: self.state.deferred().mark(),
            coordination: self.state.coordination.mark(),
            audited: self.state.audit.mark(),
            keeps_row_locks: false,
        });
        Ok(CommandTag::plain("SAVEPOINT"))
    }

    /// Records that a query locks rows ahead of its client. `opened` is the savepoint count when the query began.
    pub(super) fn note_locks_ahead(&mut self, opened: u64) {
        let later = self.savepoints.iter_mut().rev().take_while(|savepoint| savepoint.number > opened);
        later.for_each(|savepoint| savepoint.keeps_row_locks = true);
    }

    /// RELEASE.
    pub(super) fn release(&mut self, name: &str) -> Result<CommandTag, Error> {
        self.refuse_outside_block("RELEASE SAVEPOINT")?;
        let index = self.find_savepoint(name)?;
        if let Some(open) = &mut self.open {
            open.transaction.release(self.savepoints[index].number);
        }
        let read_only = self.savepoints[index].read_only;
        if read_only != self.settings.read_only() {
            self.settings.set_modes(TransactionModes { read_only: Some(read_only), ..TransactionModes::default() });
        }
        self.savepoints.truncate(index);
        Ok(CommandTag::plain("RELEASE"))
    }

    /// Undoes the storage transaction's writes and locks since the savepoint at `index`. A second call has no effect.
    async fn undo_since(&mut self, index: usize) -> Result<(), Error> {
        self.note_cursors_unlocked();
        let Savepoint { ref name, number, keeps_row_locks, .. } = self.savepoints[index];
        let Some(open) = &mut self.open else { return Ok(()) };
        open.transaction.rollback_to(number).await.map_err(|error| explain_rollback_limit(error, name))?;
        if !keeps_row_locks && !self.settings.snapshot().strict_locks() {
            open.transaction.row_locks().release_row_locks().await?;
        }
        open.transaction.table_locks().release_table_locks().await?;
        self.state.routines.roll_back_to(number, &mut *open.transaction);
        Ok(())
    }

    /// ROLLBACK TO.
    pub(super) async fn roll_back_to(&mut self, name: &str) -> Result<CommandTag, Error> {
        self.refuse_outside_block("ROLLBACK TO SAVEPOINT")?;
        let index = self.find_savepoint(name)?;
        let Savepoint { number, keeps_row_locks, .. } = self.savepoints[index];
        self.undo_since(index).await?;
        if let Some(open) = &mut self.open {
            // Reload the catalog, so that statements prepared from now on do not see the DDL that was rolled back.
            open.catalog = Some(open.transaction.catalog().read().await?);
        }
        self.savepoints.truncate(index + 1);
        self.settings.restore(&self.savepoints[index].settings);
        self.state.deferred().restore(&self.savepoints[index].deferred);
        self.state.coordination.restore(self.savepoints[index].coordination);
        self.state.audit.roll_back_to(self.savepoints[index].audited);
        self.block = Block::Open;
        self.portal_cutoff = Some(self.portal_cutoff.map_or(number, |end| end.min(number)));
        self.end_cursors_since(number);
        if let Some(open) = self.open.as_mut().filter(|_| keeps_row_locks) {
            // Move the savepoint past the kept locks, so that the next rollback to it releases only newer ones.
            let renewed = self.state.routines.next_savepoint();
            open.transaction.release(number);
            open.transaction.savepoint(renewed);
            (self.savepoints[index].number, self.savepoints[index].keeps_row_locks) = (renewed, false);
        }
        Ok(CommandTag::plain("ROLLBACK"))
    }

    /// The number of savepoints that this session has created. The gateway records it when it binds a portal, and
    /// compares it with [`Session::take_portal_cutoff`].
    pub fn savepoint_count(&self) -> u64 {
        self.state.routines.savepoint_count()
    }

    /// After ROLLBACK TO or the end of a block, returns a cutoff: portals that were bound at this savepoint count or a
    /// higher one must be closed. Each cutoff is returned only once.
    pub fn take_portal_cutoff(&mut self) -> Option<u64> {
        self.portal_cutoff.take()
    }
}

/// Adds the savepoint's name and a hint to the error for a rollback that exceeds the memory limit.
fn explain_rollback_limit(error: Error, name: &str) -> Error {
    if error.code != SqlState::PROGRAM_LIMIT_EXCEEDED {
        return error;
    }
    let message = format!("cannot roll back to savepoint \"{name}\": too much data was written after it");
    let detail = error.message.clone();
    Error::new(error.code, message).with_detail(detail).with_hint(
        "Roll back the whole transaction, or to a later savepoint. To avoid this, write less after a savepoint \
         or raise transaction_memory.",
    )
}
