//! The state machine: dispatches each command to the module for its subject.
//!
//! The same commands in the same order give the same model and the same replies on every replica. A refused command
//! changes nothing, not even the sequence number.

mod backup;
mod backup_schedule;
mod common;
mod databases;
mod disconnect;
mod distribution;
mod durability;
mod generation;
mod grid_options;
mod grid_restore;
mod instances;
mod keys;
mod lifecycle;
mod managers;
mod moves;
mod relocation;
mod report;
mod roles;
mod standby;
mod topology;

use quorate_levels::Feature;

use super::command::{Command, Reply};
use super::refusal::Refused;
use super::validation::require_level;
use crate::model::{Grid, Model, NextNumbers};

impl Model {
    /// Applies a command of the management group's log.
    ///
    /// # Errors
    /// When the command is refused; the model is unchanged then.
    pub fn apply(&mut self, command: &Command) -> Result<Reply, Refused> {
        let (at, before) = (command.at_ms(), self.next.clone());
        if self.grid.is_none() && !matches!(command, Command::CreateGrid { .. } | Command::BeginGeneration { .. }) {
            return Err(Refused::NoGrid);
        }
        let reply = match command {
            Command::CreateGrid { uuid, name, k, instances, level, .. } => {
                self.create_grid(Grid { uuid: *uuid, name: name.clone(), k: *k, created_ms: at }, instances, *level)
            }
            Command::RegisterInstance { spec, .. } => self.admit(spec, at),
            Command::InstanceUp { instance, incarnation, start, .. } => {
                self.instance_up(*instance, *incarnation, *start, at)
            }
            Command::InstanceDown { instance, incarnation, message, .. } => {
                self.instance_down(*instance, *incarnation, message, at)
            }
            Command::InstanceSupervisor { instance, address, .. } => self.instance_supervisor(*instance, address, at),
            Command::InstanceDiskSpace { instance, is_short, .. } => self.instance_disk_space(*instance, *is_short, at),
            Command::CreateDatabase { name, replica_sets, isolation, auto_placement, .. } => {
                if isolation.is_some() {
                    require_level("An isolation level for a database", Feature::IsolationLevels.level(), self.level)?;
                }
                let (number, reply) = (self.next.database, self.create_database(name, *replica_sets, at)?);
                self.database_mut(number).options.has_auto_placement = *auto_placement;
                self.database_mut(number).options.spreads_by_size = self.level >= Feature::SpreadBySize.level();
                self.database_mut(number).isolation = *isolation;
                self.database_mut(number).options.has_postgresql_locks = self.level >= Feature::RowLockModes.level();
                self.database_mut(number).options.has_ordered_sequences =
                    self.level >= Feature::OrderedSequences.level();
                self.start_grid_backups(number, at);
                Ok(reply)
            }
            Command::CreateElements { name, instance, .. } => self.create_elements(name, instance, at),
            Command::LoadDatabase { name, instance, .. } => self.load(name, instance.as_deref(), at),
            Command::OpenDatabase { name, .. } => self.open(name, at),
            Command::CloseDatabase { name, .. } => self.close(name, at),
            Command::UnloadDatabase { name, force, .. } => self.unload(name, *force, at),
            Command::DisconnectDatabase { name, mode, .. } => self.disconnect(name, *mode, at),
            Command::Disconnected { instance, incarnation, database, request: request_number, sessions, .. } => {
                self.disconnected(*instance, *incarnation, *database, (*request_number, *sessions), at)
            }
            Command::DestroyElements { name, instance, .. } => self.destroy_elements(name, instance, at),
            Command::DestroyDatabase { name, .. } => self.destroy(name, at),
            Command::ReportElements { instance, incarnation, elements, .. } => {
                self.report(*instance, *incarnation, elements, at)
            }
            Command::ReplaceElement { element, message, .. } => self.replace(*element, message, at),
            Command::PreferLeader { element, .. } => self.prefer_leader(*element, at),
            Command::FinalizeUpgrade { level, .. } => Ok(self.finalize_upgrade(*level, at)),
            Command::DefaultPlacement { is_auto, .. } if *is_auto == self.has_auto_placement => Ok(self.unchanged()),
            Command::DefaultPlacement { is_auto, .. } => {
                self.has_auto_placement = *is_auto;
                let word = if *is_auto { "auto" } else { "hash" };
                Ok(self.changed(at, format!("new databases get PLACEMENT {word}")))
            }
            Command::GridOptions { enforces_settings, rebuild_after, .. } => {
                self.change_options(*enforces_settings, *rebuild_after, at)
            }
            Command::Relocate { instance, to, .. } => self.relocate(*instance, to, at),
            Command::Topology { change, .. } => self.change_topology(change, at),
            Command::Distribute { name, change, .. } => self.distribute(name, change, at),
            Command::Backup { name, change, .. } => self.change_backups(name, change, at),
            Command::Standby { name, change, .. } => self.change_standby(name, change, at),
            Command::GridBackup { location, request, .. } => self.change_grid_backup(location, request.as_ref(), at),
            Command::BackupSchedule { location, change, .. } => self.change_schedule(location, change, at),
            Command::Durability { name, change, .. } => self.change_durability(name, *change, at),
            Command::Databases { change, .. } => self.change_databases(change, at),
            Command::Keys { change, .. } => self.change_keys(change, at),
            Command::Roles { change, .. } => self.change_roles(change, at),
            Command::AddManager { instance, .. } => self.add_manager(*instance, at),
            Command::RemoveManager { instance, .. } => self.remove_manager(*instance, at),
            Command::ConfirmMemberships { memberships, .. } => Ok(self.confirm_memberships(memberships, at)),
            Command::BeginGeneration { model, .. } => Ok(self.begin_generation(model)),
        }?;
        let NextNumbers { instance, database, element } = self.next;
        assert!(
            instance >= before.instance && database >= before.database && element >= before.element,
            "numbers are never reused"
        );
        // Too slow for every command of a large grid.
        if cfg!(test) || quorate_platform::is_simulated() {
            self.check();
        }
        Ok(reply)
    }
}

#[cfg(test)]
mod tests;
