//! Plans `gridRestore`: selects a backup for each database, and the latest roles and revocations.

use crate::commands::grid_restore::{GridRestore, Source};
use crate::model::descriptor::{DatabaseSettings, GridDescriptor, GridState};
use crate::model::roles::{Role, Secret};
use crate::model::{DatabaseNumber, Model};

/// One folder of a location.
#[derive(Clone, Debug)]
pub(crate) struct Folder {
    pub(crate) source: Option<Source>,
    pub(crate) description: Option<GridDescriptor>,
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

#[cfg(test)]
mod tests;
