//! A session's startup and termination, its notifications, and the release of its locks and reserved sequence values.

use futures::future::BoxFuture;

use super::Session;
use super::api::TransactionStatus;
use super::transaction::Block;
use crate::coordination::Notification;
use crate::error::{Error, SqlState};
use crate::session_registry::Termination;
use crate::settings::{Settings, check_privilege};

impl Session {
    /// Applies the default settings of the database and the user, and then those of the startup message. Must precede
    /// the first statement.
    ///
    /// # Errors
    /// As [`Session::new`]; 42501 if its user may not connect, or may not change a setting of the startup message;
    /// 55000 and 53300 if the database or the role accepts no (more) connections.
    pub fn start(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let rights = self.check_connect_privilege().await?;
            let is_superuser = rights.is_superuser;
            self.check_role_limit(&rights).await?;
            self.environment.startup_parameters.iter().try_for_each(|(name, _)| check_privilege(name, &rights))?;
            let mut settings = self.state.coordination.defaults(&self.identity.user).await;
            // A default role that the user may no longer assume must not prevent the login.
            settings
                .retain(|(name, value)| name != "role" || self.identity.rights(&*self.database, Some(value)).is_ok());
            // Nor must an invalid value of a newer setting. An earlier release takes its name for an application's
            // setting, and stores any value.
            settings.retain(|setting| {
                !setting.0.to_ascii_lowercase().starts_with("quorate.")
                    || Settings::new(&self.identity.user, std::slice::from_ref(setting)).is_ok()
            });
            if !settings.is_empty() || !is_superuser {
                settings.extend_from_slice(&self.environment.startup_parameters);
                self.settings = Settings::of_user(&self.identity.user, is_superuser, &settings)?;
            }
            if rights.roles.enforces_settings {
                self.settings.enforce();
            }
            self.follow_standby_state();
            self.enter_database(is_superuser).await?;
            self.rights().map(drop)
        })
    }

    /// Notices between transactions that the database has become a standby, or was promoted.
    pub(super) fn follow_standby_state(&mut self) {
        let is_standby = self.database.is_standby();
        if is_standby != self.settings.in_recovery() && self.block == Block::None && self.open.is_none() {
            self.settings.set_in_recovery(is_standby);
        }
    }

    /// Reads the database's default settings into the gateway's cache, unless the cached ones are recent.
    pub fn refresh_defaults(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move { drop(self.state.coordination.defaults("").await) })
    }

    /// Registers the callback that terminates the session from outside. May be called only once.
    pub fn on_termination(&self, terminate: impl Fn(Termination) + Send + Sync + 'static) {
        let is_first = self.state.coordination.registry_entry.terminate.set(Box::new(terminate)).is_ok();
        assert!(is_first, "a session has one host");
    }

    /// Whether notifications can be delivered now: the session is listening, and has no open transaction.
    pub fn is_listening(&self) -> bool {
        self.state.coordination.is_listening() && self.block == Block::None && self.open.is_none()
    }

    /// Whether the gateway should call [`Session::notifications`] before it sends ReadyForQuery.
    pub fn is_notified(&self) -> bool {
        self.is_listening() && self.state.coordination.is_notified()
    }

    /// Waits until there may be notifications, and returns them. The session must [be
    /// listening](Session::is_listening). Cancellation safe.
    ///
    /// # Errors
    /// 54000 if notifications were lost. The session must then end.
    pub async fn notifications(&mut self) -> Result<Vec<Notification>, Error> {
        let coordination = &self.state.coordination;
        coordination.wait_for_notifications().await;
        coordination.receive().await
    }

    /// Releases the advisory locks that are no longer held after the last statement or transaction, and drops a
    /// replication slot whose creation has failed.
    pub(super) async fn release_locks(&mut self) {
        if self.state.coordination.is_used() {
            Box::pin(self.state.coordination.release_unused()).await;
            Box::pin(self.state.coordination.clean_up_slots(false)).await;
        }
    }

    /// Gives back the unused values that statements have reserved from ordered sequences.
    pub(super) async fn return_sequence_values(&mut self) {
        if self.state.sequences.has_batches() {
            Box::pin(self.state.sequences.return_unused(&*self.database)).await;
        }
    }

    /// Opens the transaction for a change that the session defers until the commit, such as NOTIFY. An automatic retry
    /// would lose that change, so the transaction is no longer retried as a whole.
    pub(super) fn open_for_session_change(&mut self) -> Result<(), Error> {
        self.open()?;
        if let Some(open) = &mut self.open {
            open.has_session_changes = true;
        }
        Ok(())
    }

    pub(super) fn unlisten(&mut self, channel: Option<&str>) -> Result<(), Error> {
        if self.state.coordination.is_used() {
            self.open_for_session_change()?;
            self.state.coordination.unlisten(channel);
        }
        Ok(())
    }

    /// Refuses LOCK TABLE with 25P01 outside a block, and with 25006 in a block that reads a historical snapshot.
    pub(super) fn check_lock_table_allowed(&self) -> Result<(), Error> {
        if self.status() == TransactionStatus::Idle && !self.in_implicit_block {
            let message = "LOCK TABLE can only be used in transaction blocks";
            return Err(Error::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        if self.historical_snapshot.is_some() { Err(Error::read_only("LOCK TABLE")) } else { Ok(()) }
    }
}
