//! Savepoints of a block, and what becomes of a session after an error.
//!
//! A savepoint is a name, a number that the storage transaction knows it by, and the settings at that moment. While a block has one, an error does not
//! end the storage transaction: it waits, with its locks, for ROLLBACK TO. Errors of the transaction itself (a lost race, a replica set without a leader)
//! do end it. The block can still go back to a savepoint, as clients expect, but whatever needs the transaction, and the commit, is refused
//! with that error again.

use futures::future::BoxFuture;

use super::Session;
use super::transaction::{Block, OpenTransaction};
use crate::coordination;
use crate::error::{Error, SqlState};
use crate::exec::context::deferred::DeferredMark;
use crate::parse::TransactionModes;
use crate::response::CommandTag;
use crate::settings::Mark;

/// Savepoints of one block.
const SAVEPOINTS_MAX: usize = 1 << 16;

/// One savepoint.
pub(super) struct Savepoint {
    name: String,
    /// Rises within a session.
    pub(super) number: u64,
    settings: Mark,
    /// Whether the transaction was read-only. READ ONLY that is set later ends with the savepoint, also at RELEASE.
    pub(super) read_only: bool,
    deferred: DeferredMark,
    coordination: coordination::Mark,
}

/// Whether nothing but the end of its transaction is left after an error.
pub(super) fn ends_transaction(error: &Error) -> bool {
    error.ends_transaction()
}

impl Session {
    /// After an error. Without a savepoint the transaction is rolled back at once, so that its locks hold nobody up; a block stays, failed. Once more
    /// for the same error changes nothing.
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
            }
            self.release_locks().await;
        })
    }

    /// [`Session::fail`] in a block with a savepoint; false without one.
    pub(super) fn fail_at_savepoint(&mut self, error: &Error) -> bool {
        let Some(newest) = self.savepoints.last() else { return false };
        self.settings.restore(&newest.settings);
        self.state.coordination.restore(newest.coordination);
        self.block = Block::Failed;
        match &mut self.open {
            // The error is an answer: the transaction cannot be repeated unseen any more.
            Some(open) if !ends_transaction(error) => open.statement_count += 1,
            _ => {
                self.open = None;
                self.transaction_id.store(0, std::sync::atomic::Ordering::Relaxed);
                self.abort_error.get_or_insert_with(|| {
                    let mut lost = error.clone();
                    lost.position = None;
                    lost
                });
            }
        }
        true
    }

    /// After a statement that failed: its transaction waits to go back to a savepoint if it `is_recoverable` and there is one, else it is rolled back.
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

    /// The newest savepoint of a name.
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
        });
        Ok(CommandTag::plain("SAVEPOINT"))
    }

    /// RELEASE.
    pub(super) fn release(&mut self, name: &str) -> Result<CommandTag, Error> {
        self.refuse_outside_block("RELEASE SAVEPOINT")?;
        let at = self.find_savepoint(name)?;
        if let Some(open) = &mut self.open {
            open.transaction.release(self.savepoints[at].number);
        }
        let read_only = self.savepoints[at].read_only;
        if read_only != self.settings.read_only() {
            self.settings.set_modes(TransactionModes { read_only: Some(read_only), ..TransactionModes::default() });
        }
        self.savepoints.truncate(at);
        Ok(CommandTag::plain("RELEASE"))
    }

    /// ROLLBACK TO.
    pub(super) async fn roll_back_to(&mut self, name: &str) -> Result<CommandTag, Error> {
        self.refuse_outside_block("ROLLBACK TO SAVEPOINT")?;
        let at = self.find_savepoint(name)?;
        let number = self.savepoints[at].number;
        if let Some(open) = &mut self.open {
            open.transaction.rollback_to(number).await.map_err(|error| explain_rollback_limit(error, name))?;
            if !self.settings.snapshot().strict_locks() {
                open.transaction.row_locks().release_row_locks().await?;
            }
            open.transaction.table_locks().release_table_locks().await?;
            self.state.routines.roll_back_to(number, &mut *open.transaction);
            // What is prepared next is described by the tables of now.
            open.catalog = Some(open.transaction.catalog().read().await?);
        }
        self.savepoints.truncate(at + 1);
        self.settings.restore(&self.savepoints[at].settings);
        self.state.deferred().restore(&self.savepoints[at].deferred);
        self.state.coordination.restore(self.savepoints[at].coordination);
        self.block = Block::Open;
        self.portal_cutoff = Some(self.portal_cutoff.map_or(number, |end| end.min(number)));
        self.end_cursors_since(number);
        Ok(CommandTag::plain("ROLLBACK"))
    }

    /// How many savepoints this session has made: for a portal that is bound now, to be compared with [`Session::take_portal_cutoff`].
    pub fn savepoint_count(&self) -> u64 {
        self.state.routines.savepoint_count()
    }

    /// Once after ROLLBACK TO: portals bound when so many savepoints, or more, had been made are gone.
    pub fn take_portal_cutoff(&mut self) -> Option<u64> {
        self.portal_cutoff.take()
    }
}

/// Names the savepoint, and what can be done.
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
