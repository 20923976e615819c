//! A session among others: the settings that it begins with, its notifications, its advisory locks, and its end from outside.

use futures::future::BoxFuture;

use super::Session;
use super::api::TransactionStatus;
use super::transaction::Block;
use crate::coordination::Notification;
use crate::error::{Error, SqlState};
use crate::session_registry::Termination;
use crate::settings::{Settings, check_privilege};

impl Session {
    /// Before its first statement: takes over the settings of its database and its user. Those of the startup message come after them.
    ///
    /// # Errors
    /// As [`Session::new`]; 42501 if its user may not connect, or may not change a setting of the startup message;
    /// 55000 and 53300 if the database accepts no (more) connections.
    pub fn start(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let is_superuser = self.check_connect_privilege().await?;
            self.environment.startup_parameters.iter().try_for_each(|(name, _)| check_privilege(name, is_superuser))?;
            let mut settings = self.state.coordination.defaults(&self.identity.user).await;
            // One that it cannot be any more must not keep it out.
            settings
                .retain(|(name, value)| name != "role" || self.identity.rights(&*self.database, Some(value)).is_ok());
            if !settings.is_empty() || !is_superuser {
                settings.extend_from_slice(&self.environment.startup_parameters);
                self.settings = Settings::of_user(&self.identity.user, is_superuser, &settings)?;
            }
            self.enter_database(is_superuser).await?;
            self.rights().map(drop)
        })
    }

    /// Says how the session is ended from outside; once.
    pub fn on_termination(&self, terminate: impl Fn(Termination) + Send + Sync + 'static) {
        let is_first = self.state.coordination.registry_entry.terminate.set(Box::new(terminate)).is_ok();
        assert!(is_first, "a session has one host");
    }

    /// Whether it takes notifications now: it listens, and is in no transaction.
    pub fn is_listening(&self) -> bool {
        self.state.coordination.is_listening() && self.block == Block::None && self.open.is_none()
    }

    /// Whether [`Session::notifications`] should be asked before its client is told that it is ready.
    pub fn is_notified(&self) -> bool {
        self.is_listening() && self.state.coordination.is_notified()
    }

    /// While it [is listening](Session::is_listening): waits until there may be notifications, and gives them. May be dropped at any point.
    ///
    /// # Errors
    /// 54000 if some are lost: the session has to end.
    pub async fn notifications(&mut self) -> Result<Vec<Notification>, Error> {
        let coordination = &self.state.coordination;
        coordination.wait_for_notifications().await;
        coordination.receive().await
    }

    /// Gives up the advisory locks that the last statement, or the end of its transaction, has left without a use.
    pub(super) async fn release_locks(&mut self) {
        if self.state.coordination.is_used() {
            Box::pin(self.state.coordination.release_unused()).await;
            Box::pin(self.state.coordination.clean_up_slots(false)).await;
        }
    }

    /// Returns the values of ordered sequences that statements have reserved and not used.
    pub(super) async fn return_sequence_values(&mut self) {
        if self.state.sequences.has_batches() {
            Box::pin(self.state.sequences.return_unused(&*self.database)).await;
        }
    }

    /// For what is kept until the commit: the transaction is open from now on, and cannot be begun anew unseen.
    pub(super) fn enlist(&mut self) -> Result<(), Error> {
        self.open()?;
        if let Some(open) = &mut self.open {
            open.is_enlisted = true;
        }
        Ok(())
    }

    pub(super) fn unlisten(&mut self, channel: Option<&str>) -> Result<(), Error> {
        if self.state.coordination.is_used() {
            self.enlist()?;
            self.state.coordination.unlisten(channel);
        }
        Ok(())
    }

    /// 25P01 outside a block, 25006 in one that reads the past.
    pub(super) fn check_lock_table_allowed(&self) -> Result<(), Error> {
        if self.status() == TransactionStatus::Idle && !self.in_implicit_block {
            let message = "LOCK TABLE can only be used in transaction blocks";
            return Err(Error::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        if self.historical_snapshot.is_some() { Err(Error::read_only("LOCK TABLE")) } else { Ok(()) }
    }
}
