//! `gridRestore`: plans the restore of a whole grid from the backups at a location, and applies it to the model.
//!
//! Roles, revocations and all databases are created by one log entry, and only in a grid without databases. So a
//! restore cannot bring a dropped role back into a grid that is in use.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::description::{DatabaseSettings, Description, GridState};
use super::{Objection, Origin, Wish};
use crate::command::{Refused, Reply};
use crate::databases::Options;
use crate::keys;
use crate::lifecycle::Target;
use crate::model::{DatabaseNumber, Millis, Model};
use crate::roles::{self, Role, Secret};

/// The backup that is selected in one folder of a location.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The job that restores it.
    pub wish: Wish,
    /// The time of its epoch.
    pub time_ms: Millis,
    /// From its manifest.
    pub origin: Origin,
}

/// One folder of a location.
#[derive(Clone, Debug)]
pub(crate) struct Folder {
    pub(crate) source: Option<Source>,
    pub(crate) description: Option<Description>,
}

/// The change of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GridRestore {
    /// Created unless they exist.
    pub roles: BTreeMap<String, Role>,
    /// Secures the grid; see [`crate::roles::Roles::seed`].
    pub seed: Option<Secret>,
    /// Keys to revoke.
    pub revoked: BTreeSet<String>,
    /// The databases to create and fill.
    pub databases: Vec<(DatabaseSettings, Source)>,
}

/// A restore, with the remarks for the operator.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) restore: GridRestore,
    /// Databases of the lost grid that have no backup here.
    pub(crate) missing: Vec<String>,
    pub(crate) notes: Vec<String>,
}

/// The latest state of the latest grid. Its roles take the verifiers that they lack from other descriptions.
fn latest_state(folders: &[Folder]) -> Option<GridState> {
    let all = || folders.iter().filter_map(|folder| folder.description.as_ref());
    let uuid = all().max_by_key(|description| description.saved_ms)?.grid.uuid;
    let own = || all().filter(|description| description.grid.uuid == uuid);
    let mut state = own().max_by_key(|description| description.sequence)?.grid.clone();
    for other in own().filter(|other| other.grid.has_passwords) {
        state.has_passwords = true;
        for (name, role) in &mut state.roles {
            // A role that has changed since may have another password.
            if let Some(same) = other.grid.roles.get(name).filter(|same| same.changed == role.changed) {
                role.verifier.clone_from(&same.verifier);
            }
        }
    }
    Some(state)
}

/// The latest backup of a database. Its folder may have an earlier name of the database, or date from an earlier grid.
fn source_of<'a>(folders: &'a [Folder], state: &GridState, number: DatabaseNumber) -> Option<&'a Source> {
    let candidates = folders.iter().filter_map(|folder| {
        let source = folder.source.as_ref()?;
        match folder.description.as_ref().filter(|description| description.grid.uuid == state.uuid) {
            Some(description) => (description.database == number).then_some((true, source)),
            None => (source.wish.place.database == state.databases[&number].name).then_some((false, source)),
        }
    });
    candidates.max_by_key(|(is_own, source)| (*is_own, source.time_ms)).map(|(_, source)| source)
}

impl Plan {
    /// Plans a restore into the grid of `model`. `seed` is used if the lost grid was secured.
    pub(crate) fn new(model: &Model, folders: &[Folder], seed: Secret) -> Plan {
        let sources = || folders.iter().filter_map(|folder| folder.source.as_ref());
        let mut plan = Plan::default();
        let Some(state) = latest_state(folders) else {
            let settings =
                |source: &Source| DatabaseSettings { name: source.wish.place.database.clone(), ..Default::default() };
            plan.restore.databases = sources().map(|source| (settings(source), source.clone())).collect();
            plan.notes.push(
                "These backups were taken below feature level 3 and contain no roles, revocations or database \
                 options. Create the roles again, and run gridSecure if the grid needs passwords"
                    .to_owned(),
            );
            return plan;
        };
        for (number, settings) in &state.databases {
            match source_of(folders, &state, *number) {
                Some(source) => plan.restore.databases.push((settings.clone(), source.clone())),
                None => plan.missing.push(settings.name.clone()),
            }
        }
        for unused in sources().filter(|source| plan.restore.databases.iter().all(|(_, used)| used != *source)) {
            plan.notes.push(format!(
                "The backups in folder {} are left out, because their database was dropped or renamed; dbRestore can \
                 restore them",
                unused.wish.place.database
            ));
        }
        plan.add_notes(model, &state);
        let GridState { roles, revoked, is_secured, .. } = state;
        plan.restore = GridRestore { roles, revoked, seed: is_secured.then_some(seed), ..plan.restore };
        plan
    }

    fn add_notes(&mut self, model: &Model, state: &GridState) {
        let (existing, new): (Vec<_>, Vec<_>) =
            state.roles.iter().partition(|(name, _)| model.roles.all.contains_key(*name));
        let list =
            |roles: &[(&String, &Role)]| Vec::from_iter(roles.iter().map(|(name, _)| format!("{name:?}"))).join(", ");
        if !existing.is_empty() {
            self.notes.push(format!("These roles exist in this grid, and stay as they are: {}", list(&existing)));
        }
        let locked = Vec::from_iter(new.into_iter().filter(|(_, role)| role.login && role.verifier.is_none()));
        if !locked.is_empty() && (state.is_secured || model.roles.seed.is_some()) {
            self.notes.push(format!(
                "The backups have no password for these roles: {}. Set a superuser's password with quorate-admin \
                 gridSecure, and the others with ALTER ROLE",
                list(&locked)
            ));
        }
        if state.k != model.k() {
            self.notes.push(format!("The lost grid had k = {}, and this one has k = {}", state.k, model.k()));
        }
    }
}

impl Model {
    pub(crate) fn restore_grid(&mut self, restore: &GridRestore, at: Millis) -> Result<Reply, Refused> {
        if let Some(database) = self.databases.values().find(|database| database.target != Target::Destroyed) {
            return Err(Objection::GridInUse(database.name.clone()).into());
        }
        // On a copy, so that a refusal changes nothing.
        let mut next = self.clone();
        for key in &restore.revoked {
            next.change_keys(&keys::Change::Revoke(key.clone()), at)?;
        }
        next.restore_roles(restore, at)?;
        for (DatabaseSettings { name, isolation, options, .. }, Source { wish, origin, .. }) in &restore.databases {
            let create = super::Change::Create {
                wish: wish.clone(),
                lineage: origin.lineage,
                replica_sets: Some(origin.replica_sets),
                locale: origin.locale.clone(),
                isolation: *isolation,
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

#[cfg(test)]
mod tests;
