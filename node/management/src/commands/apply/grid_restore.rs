//! Applies `gridRestore` as one log entry. The grid must have no databases, so no dropped role can return to a grid in
//! use.

use crate::commands::backup::BackupError;
use crate::commands::command::Reply;
use crate::commands::grid_restore::{GridRestore, Source};
use crate::commands::refusal::Refused;
use crate::commands::{keys, roles};
use crate::model::descriptor::DatabaseSettings;
use crate::model::lifecycle::Target;
use crate::model::options::Options;
use crate::model::{Millis, Model};

impl Model {
    pub(crate) fn restore_grid(&mut self, restore: &GridRestore, at: Millis) -> Result<Reply, Refused> {
        if let Some(database) = self.databases.values().find(|database| database.target != Target::Destroyed) {
            return Err(BackupError::GridInUse(database.name.clone()).into());
        }
        // On a copy, so that a refusal changes nothing.
        let mut next = self.clone();
        for key in &restore.revoked {
            next.change_keys(&keys::Change::Revoke(key.clone()), at)?;
        }
        next.restore_roles(restore, at)?;
        if let Some(options) = restore.options {
            next.change_options(Some(options.enforces_settings), Some(options.rebuild_after), at)?;
        }
        for (DatabaseSettings { name, isolation, options, slots, .. }, Source { request, origin, .. }) in
            &restore.databases
        {
            let create = crate::commands::backup::Change::Create {
                request: request.clone(),
                lineage: origin.lineage,
                replica_sets: Some(origin.replica_sets),
                locale: origin.locale.clone(),
                isolation: *isolation,
                has_postgresql_locks: options.has_postgresql_locks,
                has_ordered_sequences: options.has_ordered_sequences,
                has_auto_placement: options.has_auto_placement,
                spreads_by_size: options.spreads_by_size,
                slots: slots.clone(),
            };
            let number = next.next.database;
            next.change_backups(name, &create, at)?;
            next.database_mut(number).options = Options { locale: origin.locale.clone(), ..options.clone() };
        }
        *self = next;
        Ok(self.changed(at, "the grid is being restored from backups"))
    }

    /// Creates the saved roles that do not exist, and secures the grid if the lost one was secured.
    fn restore_roles(&mut self, restore: &GridRestore, at: Millis) -> Result<Reply, Refused> {
        self.roles.local_console_login |= self.roles.seed.is_none() && restore.seed.is_some();
        self.roles.seed = self.roles.seed.take().or(restore.seed.clone());
        let missing = restore.roles.iter().filter(|(name, _)| !self.roles.all.contains_key(*name));
        let roles = missing.map(|(name, role)| (name.clone(), Some(role.clone()))).collect();
        let change = roles::Change::Replace { version: self.roles.version, roles, by: "gridRestore".to_owned() };
        self.change_roles(&change, at)
    }
}
