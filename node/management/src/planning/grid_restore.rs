//! Plans `gridRestore`: selects a backup for each database, and the latest roles and revocations.

use std::collections::{BTreeMap, BTreeSet};

use quorate_levels::Feature;

use super::backup_names::{Owner, choose_owner};
use crate::commands::grid_restore::{GridRestore, Source};
use crate::model::backup_schedule::ScheduleDefinition;
use crate::model::descriptor::{DatabaseSettings, GridDescriptor, GridState};
use crate::model::roles::{Role, Secret};
use crate::model::{DatabaseNumber, Model};

/// One folder of a location.
#[derive(Clone, Debug)]
pub(crate) struct Folder {
    /// The selected backup of each database in it.
    pub(crate) sources: Vec<(Owner, Source)>,
    pub(crate) description: Option<GridDescriptor>,
}

/// A restore, with the remarks for the operator.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) restore: GridRestore,
    /// Databases of the lost grid that have no backup here.
    pub(crate) missing: Vec<String>,
    pub(crate) notes: Vec<String>,
    /// The backup schedules of the lost grid, by location.
    pub(crate) schedules: BTreeMap<String, ScheduleDefinition>,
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

fn is_own(owner: &Owner, state: &GridState, number: DatabaseNumber) -> bool {
    owner.identity.is_some_and(|identity| state.has_identity(number, identity))
}

/// The latest backup of a database, or else that of its predecessor with the same name.
fn source_of<'a>(folders: &'a [Folder], state: &GridState, number: DatabaseNumber) -> Option<&'a (Owner, Source)> {
    let mut sources = Vec::from_iter(folders.iter().flat_map(|folder| &folder.sources));
    sources.sort_by_key(|(_, source)| std::cmp::Reverse(source.time_ms));
    if let Some(own) = sources.iter().find(|(owner, _)| is_own(owner, state, number)) {
        return Some(own);
    }
    // A dropped database is used only for a time before the first backup of the database that took its name.
    let mut descriptions = folders.iter().filter_map(|folder| folder.description.as_ref());
    let has_later = descriptions.any(|it| (it.grid.uuid, it.database) == (state.uuid, number));
    sources.retain(|(owner, _)| {
        owner.name == state.databases[&number].name
            && (has_later || owner.identity.is_none_or(|identity| identity.grid != state.uuid))
    });
    let chosen = choose_owner(&Vec::from_iter(sources.iter().map(|(owner, source)| (owner, source.time_ms))))?;
    Some(sources[chosen])
}

impl Plan {
    /// Plans a restore into the grid of `model`. `seed` is used if the lost grid was secured.
    pub(crate) fn new(model: &Model, folders: &[Folder], seed: Secret) -> Plan {
        let mut plan = Plan::default();
        let Some(state) = latest_state(folders) else {
            let latest = folders.iter().filter_map(|folder| folder.sources.iter().max_by_key(|(_, it)| it.time_ms));
            let settings = |owner: &Owner| DatabaseSettings { name: owner.name.clone(), ..Default::default() };
            plan.restore.databases = latest.map(|(owner, source)| (settings(owner), source.clone())).collect();
            plan.notes.push(
                "These backups were taken below feature level 3 and contain no roles, revocations or database \
                 options. Create the roles again, and run gridSecure if the grid needs passwords"
                    .to_owned(),
            );
            return plan;
        };
        let mut unused = BTreeSet::from_iter(folders.iter().flat_map(|folder| &folder.sources).map(|(owner, _)| owner));
        for (number, settings) in &state.databases {
            let Some((owner, source)) = source_of(folders, &state, *number) else {
                plan.missing.push(settings.name.clone());
                continue;
            };
            if !is_own(owner, &state, *number) {
                let (name, label) = (&settings.name, owner.label());
                plan.notes.push(format!("Database {name} is restored from {label}, an earlier database of that name"));
            }
            unused.remove(owner);
            let mut descriptions = folders.iter().filter_map(|folder| folder.description.as_ref());
            let own = descriptions.find(|it| (it.grid.uuid, it.database) == (state.uuid, *number));
            let slots = own.and_then(GridDescriptor::slots);
            plan.restore.databases.push((DatabaseSettings { slots, ..settings.clone() }, source.clone()));
        }
        plan.notes.extend(unused.into_iter().map(Owner::label).map(|label| {
            format!("The backups of {label} are left out, because it was dropped; dbRestore can restore them")
        }));
        plan.add_notes(model, &state);
        let GridState { roles, revoked, is_secured, options, schedules, .. } = state;
        let options = options.filter(|_| model.level >= Feature::GridOptions.level());
        plan.restore = GridRestore { roles, revoked, seed: is_secured.then_some(seed), options, ..plan.restore };
        plan.schedules = schedules;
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
