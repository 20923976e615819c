//! The transaction of a session: its beginning, its ends, and the statements that control it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Session;
use super::api::TransactionStatus;
use super::statement::valid;
use crate::answer::{CommandTag, Notice};
use crate::cancel::Deadline;
use crate::catalog::Catalog;
use crate::error::{Error, SqlState};
use crate::exec::deferred::clear_doubts;
use crate::parse::{Statement, TransactionModes};
use crate::settings::{Settings, Wishes};
use crate::storage::{Transaction, TransactionOptions};
use crate::value::timestamp_from_system;

/// Where a session stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Block {
    /// No block; a transaction that is open is an implicit one.
    None,
    /// In a block.
    Open,
    /// In a block that failed; its transaction is rolled back already, unless there is a savepoint to go back to.
    Failed,
}

/// An open storage transaction.
pub(super) struct Open {
    pub(super) transaction: Box<dyn Transaction>,
    /// Tells transactions of a session apart.
    pub(super) serial: u64,
    /// `now()`.
    pub(super) began: i64,
    /// Statements that were answered in it.
    pub(super) answered: u64,
    /// Something of it is kept in the session for its commit.
    pub(super) is_enlisted: bool,
    /// The catalog that the last statement saw, which statements prepared before have to fit.
    pub(super) catalog: Option<Arc<Catalog>>,
    /// `transaction_timeout`.
    pub(super) deadline: Option<Deadline>,
}

impl Session {
    /// The status for ReadyForQuery.
    pub fn status(&self) -> TransactionStatus {
        match self.block {
            Block::None => TransactionStatus::Idle,
            Block::Open => TransactionStatus::InBlock,
            Block::Failed => TransactionStatus::Failed,
        }
    }

    pub(super) fn now(&self) -> i64 {
        timestamp_from_system(self.environment.timer.now().into())
    }

    /// Makes sure that a transaction is open.
    ///
    /// # Errors
    /// What ended the transaction of a block that went on at a savepoint.
    pub(super) fn open(&mut self) -> Result<(), Error> {
        if let Some(lost) = &self.lost {
            return Err(lost.clone());
        }
        if self.open.is_none() {
            let began = self.block_began.unwrap_or_else(|| self.now());
            self.open = Some(self.begin(None, began)?);
        }
        Ok(())
    }

    /// A new transaction, perhaps in the place of one that has to be repeated.
    pub(super) fn begin(&mut self, age_of: Option<u64>, began: i64) -> Result<Open, Error> {
        self.serial += 1;
        self.remembered.forget_transaction();
        self.transaction_id.store(0, Ordering::Relaxed);
        let id = Some(self.transaction_id.clone());
        let options = TransactionOptions { read_only: self.settings.read_only(), age_of, id };
        let mut transaction = match &self.past {
            Some(past) => past.begin(),
            None => self.database.begin(&options)?,
        };
        for savepoint in &self.savepoints {
            transaction.savepoint(savepoint.number);
        }
        Ok(Open {
            transaction,
            serial: self.serial,
            began,
            answered: 0,
            is_enlisted: false,
            catalog: None,
            deadline: self
                .settings
                .transaction_timeout()
                .map(|timeout| Deadline::new(&*self.environment.timer, timeout)),
        })
    }

    /// Commits what is open.
    ///
    /// # Errors
    /// What the storage reports; the transaction is over in any case.
    pub(super) async fn commit(&mut self) -> Result<(), Error> {
        if !self.cursors.is_empty()
            && let Err(error) = Box::pin(self.hold_cursors()).await
        {
            self.roll_back().await;
            return Err(error);
        }
        let has_doubts = self.remembered.deferred().has_doubts();
        if has_doubts && let Err(error) = Box::pin(self.check_deferred()).await {
            self.roll_back().await;
            return Err(error);
        }
        let has_written = self.open.as_ref().is_some_and(|open| open.transaction.has_written());
        let wants_epoch = self.wants_epoch || (has_written && self.settings.create_epoch_at_commit());
        let is_to_stay = wants_epoch || (has_written && self.settings.durable_commit());
        let result = match self.open.take() {
            Some(open) if self.remembered.coordination.is_used() => {
                Box::pin(self.remembered.coordination.commit(open.transaction)).await
            }
            Some(open) => open.transaction.commit().await,
            None => Ok(()),
        };
        if result.is_ok() {
            self.outlive();
        }
        self.leave_block();
        self.settings.end_transaction(result.is_ok());
        if is_to_stay && result.is_ok() {
            return Box::pin(self.epoch_for_commit(wants_epoch)).await;
        }
        result
    }

    /// Whether the deferred constraints hold by now.
    async fn check_deferred(&mut self) -> Result<(), Error> {
        let surroundings = self.surroundings();
        let Some(open) = &mut self.open else { return Ok(()) };
        open.transaction.allow_partial(false);
        let context = surroundings.context(&open.transaction.catalog().await?, open.began);
        match clear_doubts(true, &context, &mut *open.transaction).await {
            Ok(()) => Ok(()),
            Err(error) => Err(valid(error, &mut *open.transaction).await),
        }
    }

    /// Rolls back what is open and leaves the block.
    pub(super) async fn roll_back(&mut self) {
        if let Some(open) = self.open.take() {
            open.transaction.rollback().await;
        }
        self.leave_block();
        self.settings.end_transaction(false);
    }

    fn leave_block(&mut self) {
        self.block = Block::None;
        self.block_began = None;
        (self.past, self.wants_epoch) = (None, false);
        self.savepoints.clear();
        self.remembered.forget_transaction();
        self.end_cursors();
        self.lost = None;
        self.transaction_id.store(0, Ordering::Relaxed);
    }

    pub(super) fn warn(&mut self, code: &'static str, message: &'static str) {
        self.notices.push(Notice { severity: "WARNING", code, message: message.into(), hint: None });
    }

    /// Runs transaction control, if `statement` is that.
    pub(super) async fn control(&mut self, statement: &Statement) -> Option<Result<CommandTag, Error>> {
        Some(match statement {
            Statement::Begin(modes, tag) => self.begin_block(*modes, tag),
            Statement::Commit { chain } => self.end_block(true, *chain).await,
            Statement::Rollback { chain } => self.end_block(false, *chain).await,
            Statement::Savepoint(name) => self.savepoint(name),
            Statement::Release(name) => self.release(name),
            Statement::RollbackTo(name) => self.roll_back_to(name).await,
            Statement::SetTransaction { modes, session: true } => {
                let changed = self.change_settings(|settings| {
                    settings.set_default_modes(*modes);
                    Ok(())
                });
                changed.map(|()| CommandTag::plain("SET"))
            }
            Statement::SetTransaction { modes, session: false } => {
                if self.block == Block::None {
                    self.warn("25P01", "SET TRANSACTION can only be used in transaction blocks");
                    return Some(Ok(CommandTag::plain("SET")));
                }
                self.set_modes(*modes).map(|()| CommandTag::plain("SET"))
            }
            _ => return None,
        })
    }

    fn begin_block(&mut self, modes: TransactionModes, tag: &'static str) -> Result<CommandTag, Error> {
        if self.block == Block::Open {
            self.warn("25001", "there is already a transaction in progress");
        } else {
            // An implicit transaction that has begun becomes the block's.
            self.block = Block::Open;
            self.block_began = Some(self.open.as_ref().map_or_else(|| self.now(), |open| open.began));
        }
        self.set_modes(modes)?;
        Ok(CommandTag::plain(tag))
    }

    fn set_modes(&mut self, modes: TransactionModes) -> Result<(), Error> {
        let begun = self.open.as_ref().is_some_and(|open| open.answered > 0);
        if begun && modes.isolation.is_some_and(|level| level != self.settings.isolation_name()) {
            return Err(level_too_late());
        }
        if modes.read_only == Some(false) && (self.past.is_some() || (begun && self.settings.read_only())) {
            return Err(writable_too_late());
        }
        self.refuse_modes_at_savepoint(modes)?;
        self.settings.set_modes(modes);
        Ok(())
    }

    /// Changes settings. A transaction keeps its level, and a read-only one stays that, once it has read something or made a savepoint, by whatever
    /// name it is told otherwise. A role has to be one that the user may be.
    pub(super) fn change_settings(
        &mut self,
        change: impl FnOnce(&mut Settings) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (before, role) = (self.settings.mark(), self.settings.view());
        self.change_modes_in_time(change)?;
        let is_other = self.settings.view().role().is_some_and(|new| role.role() != Some(new));
        if is_other { self.rights().map(drop).inspect_err(|_| self.settings.restore(&before)) } else { Ok(()) }
    }

    fn change_modes_in_time(&mut self, change: impl FnOnce(&mut Settings) -> Result<(), Error>) -> Result<(), Error> {
        let begun = self.open.as_ref().is_some_and(|open| open.answered > 0);
        if self.block == Block::None && !begun {
            return change(&mut self.settings);
        }
        self.settings.settle_modes();
        let level = self.settings.isolation_name();
        let fixed = self.settings.read_only() && (begun || !self.savepoints.is_empty() || self.past.is_some());
        let before = self.settings.mark();
        change(&mut self.settings)?;
        if (begun || !self.savepoints.is_empty()) && self.settings.isolation_name() != level {
            self.settings.restore(&before);
            return Err(level_too_late());
        }
        if fixed && !self.settings.read_only() {
            self.settings.restore(&before);
            self.refuse_modes_at_savepoint(TransactionModes { read_only: Some(false), ..TransactionModes::default() })?;
            return Err(writable_too_late());
        }
        Ok(())
    }

    /// Changes settings as a statement's functions asked for.
    pub(super) fn fulfil(&mut self, wishes: &Wishes) -> Result<(), Error> {
        if wishes.is_empty() {
            return Ok(());
        }
        self.change_settings(|settings| settings.fulfil(wishes))
    }

    async fn end_block(&mut self, commit: bool, chain: bool) -> Result<CommandTag, Error> {
        let block = self.block;
        if block == Block::None {
            if chain {
                let message = format!(
                    "{} AND CHAIN can only be used in transaction blocks",
                    if commit { "COMMIT" } else { "ROLLBACK" }
                );
                return Err(Error::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
            }
            self.warn("25P01", "there is no transaction in progress");
        }
        let isolation = chain.then(|| self.settings.isolation_name());
        let modes = TransactionModes { isolation, read_only: Some(self.settings.read_only()), deferrable: None };
        let tag = if commit && block != Block::Failed {
            if let Some(lost) = self.lost.take() {
                self.roll_back().await;
                return Err(lost);
            }
            self.commit().await?;
            "COMMIT"
        } else {
            self.roll_back().await;
            "ROLLBACK"
        };
        // Also when another one begins at once.
        self.portals_end = Some(0);
        if chain {
            self.begin_block(modes, tag)?;
        }
        Ok(CommandTag::plain(tag))
    }
}

fn level_too_late() -> Error {
    Error::new(SqlState::ACTIVE_SQL_TRANSACTION, "SET TRANSACTION ISOLATION LEVEL must be called before any query")
}

fn writable_too_late() -> Error {
    Error::new(SqlState::ACTIVE_SQL_TRANSACTION, "transaction read-write mode must be set before any query")
}
