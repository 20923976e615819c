//! `CREATE`, `DROP` and `ALTER DATABASE`: the changes that SQL sessions ask for. The session checks privileges.
//!
//! ```text
//! Create ─▶ hidden, loaded ─▶ [Claim, copy the template] ─▶ set the owner ─▶ Complete ─▶ open
//!                 └────────────────────── Abort ──────────────────────▶ destroyed
//! ```
//!
//! The active manager drives a creation, so it does not depend on the client's gateway. Sessions see a database only
//! between `Complete` and `Drop`, each of which is one log entry: a crash leaves it whole or gone. Every change is
//! idempotent, because a gateway retries when it does not learn the outcome.

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::databases::{Change, Definition};
use crate::commands::refusal::Refused;
use crate::commands::validation::{check_name, require_level};
use crate::model::lifecycle::Target;
use crate::model::options::{Creation, RequestId};
use crate::model::{Database, DatabaseNumber, Millis, Model};

/// Failed creations whose reasons are kept for their clients.
const FAILURES_MAX: usize = 32;

impl Model {
    pub(crate) fn change_databases(&mut self, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require_level("Managing databases with SQL", Feature::SqlDatabases.level(), self.level)?;
        match change {
            Change::Create { request, definition, by } => self.begin_creation(*request, definition, by, at),
            Change::Claim { request, worker } => Ok(self.claim_creation(*request, *worker, at)),
            Change::Complete { request } => Ok(self.complete_creation(*request, at)),
            Change::Abort { request, reason } => Ok(self.abort_creation(*request, reason, at)),
            Change::Drop { database, by } => {
                let Ok(name) = self.visible(*database).map(|found| found.name.clone()) else {
                    return Ok(self.unchanged());
                };
                self.discard(*database);
                Ok(self.changed(at, format!("database {name} dropped by {by:?}")))
            }
            Change::RestoreGrid(restore) => self.restore_grid(restore, at),
            Change::Rename { database, name, by } => self.rename(*database, name, by, at),
            Change::Alter {
                database,
                connection_limit,
                is_template,
                allows_connections,
                has_ordered_sequences,
                has_auto_placement,
                by,
            } => {
                self.check_options(*has_ordered_sequences, *has_auto_placement)?;
                let name = self.visible(*database)?.name.clone();
                let options = &mut self.database_mut(*database).options;
                options.connection_limit = connection_limit.map_or(options.connection_limit, |n| n.try_into().ok());
                options.is_template = is_template.unwrap_or(options.is_template);
                options.refuses_connections = allows_connections.map_or(options.refuses_connections, |allows| !allows);
                options.has_ordered_sequences = has_ordered_sequences.unwrap_or(options.has_ordered_sequences);
                options.has_auto_placement = has_auto_placement.unwrap_or(options.has_auto_placement);
                Ok(self.changed(at, format!("options of database {name} changed by {by:?}")))
            }
        }
    }

    fn check_options(&self, sequences: Option<bool>, placement: Option<bool>) -> Result<(), Refused> {
        sequences
            .map_or(Ok(()), |_| require_level("The option SEQUENCES", Feature::OrderedSequences.level(), self.level))?;
        placement.map_or(Ok(()), |_| require_level("The option PLACEMENT", Feature::HomePlacement.level(), self.level))
    }

    /// A database that sessions can see.
    fn visible(&self, number: DatabaseNumber) -> Result<&Database, Refused> {
        let database = self.databases.get(&number).filter(|database| !database.is_hidden());
        database.ok_or_else(|| Refused::NoDatabase(format!("number {number}")))
    }

    fn begin_creation(
        &mut self,
        request: RequestId,
        definition: &Definition,
        by: &str,
        at: Millis,
    ) -> Result<Reply, Refused> {
        if self.created_by(request).is_some() || self.failure_of(request).is_some() {
            return Ok(self.unchanged());
        }
        let Definition { name, owner, template, mut options, .. } = definition.clone();
        options.has_postgresql_locks = self.level >= Feature::RowLockModes.level();
        options.has_ordered_sequences = self.level >= Feature::OrderedSequences.level();
        options.has_auto_placement = self.has_auto_placement;
        options.spreads_by_size = self.level >= Feature::SpreadBySize.level();
        self.check_options(definition.has_ordered_sequences, definition.has_auto_placement)?;
        let (mut replica_sets, mut isolation, mut lineage) = (None, definition.isolation, 0);
        if let Some(template) = template {
            let template = self.visible(template)?;
            template.check_complete()?;
            if template.target < Target::Loaded {
                return Err(Refused::NotLoaded(template.name.clone()));
            }
            (replica_sets, isolation) = (template.sets.len().try_into().ok(), template.isolation);
            options.has_postgresql_locks = template.options.has_postgresql_locks;
            options.has_ordered_sequences = template.options.has_ordered_sequences;
            options.has_auto_placement = template.options.has_auto_placement;
            options.spreads_by_size = template.options.spreads_by_size;
            // As after a restore: new hidden row ids must differ from the copied ones.
            lineage = template.backups.lineage.wrapping_add(1);
        }
        options.has_ordered_sequences = definition.has_ordered_sequences.unwrap_or(options.has_ordered_sequences);
        options.has_auto_placement = definition.has_auto_placement.unwrap_or(options.has_auto_placement);
        let number = self.next.database;
        self.create_database(&name, replica_sets, at)?;
        let database = self.database_mut(number);
        (database.isolation, database.backups.lineage, database.options) = (isolation, lineage, options);
        (database.request, database.creation) = (Some(request), Some(Creation { owner, template, worker: None }));
        Ok(self.changed(at, format!("database {name} is being created by {by:?}")))
    }

    fn claim_creation(&mut self, request: RequestId, worker: u64, at: Millis) -> Reply {
        let Some(number) = self.being_created(request).map(|database| database.number) else { return self.unchanged() };
        let database = self.database_mut(number);
        let text = format!("database {} is being copied from its template", database.name);
        match database.creation.as_mut().map(|creation| *creation.worker.get_or_insert(worker)) {
            Some(first) if first == worker => self.changed(at, text),
            _ => self.abort_creation(request, "the active management instance changed during the copy", at),
        }
    }

    fn complete_creation(&mut self, request: RequestId, at: Millis) -> Reply {
        let database = self.being_created(request).filter(|database| database.target == Target::Loaded);
        let Some(number) = database.map(|database| database.number) else { return self.unchanged() };
        let database = self.database_mut(number);
        (database.creation, database.target) = (None, Target::Open);
        let text = format!("database {} is complete, and is to be opened", database.name);
        let reply = self.changed(at, text);
        self.start_grid_backups(number, at);
        reply
    }

    fn abort_creation(&mut self, request: RequestId, reason: &str, at: Millis) -> Reply {
        let Some(database) = self.being_created(request) else { return self.unchanged() };
        let text = format!("database {} was not created: {reason}", database.name);
        self.discard(database.number);
        if self.failed_creations.len() == FAILURES_MAX {
            self.failed_creations.pop_front();
        }
        self.failed_creations.push_back((request, reason.to_owned()));
        self.changed(at, text)
    }

    fn discard(&mut self, number: DatabaseNumber) {
        let database = self.database_mut(number);
        database.target = Target::Destroyed;
        database.release_name();
        self.version += 1;
    }

    fn rename(&mut self, number: DatabaseNumber, name: &str, by: &str, at: Millis) -> Result<Reply, Refused> {
        let old = self.visible(number)?.name.clone();
        if old == name {
            return Ok(self.unchanged());
        }
        check_name("Database", name)?;
        if let Some(other) = self.databases.values_mut().find(|other| other.name == name) {
            if other.target != Target::Destroyed {
                return Err(Refused::DatabaseExists(name.to_owned()));
            }
            other.release_name();
        }
        name.clone_into(&mut self.database_mut(number).name);
        self.version += 1;
        Ok(self.changed(at, format!("database {old} renamed to {name} by {by:?}")))
    }
}

#[cfg(test)]
mod tests;
