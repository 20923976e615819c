//! Decides which database a name means at a backup location.
//!
//! A backup belongs to the database that its manifest identifies, in whichever folder it is. A database goes by its
//! last known name: the one in this grid, or else the one in the latest description that has it, or else its folder's.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::model::backup::BackupLocation;
use crate::model::backup_identity::{DatabaseIdentity, name_in_folder, short_id};
use crate::model::descriptor::{DatabaseSettings, GridDescriptor};
use crate::model::{Database, DatabaseNumber, Millis, Model};

/// A database as a command names it: `NAME` or `NAME@ID`. With an ID, the name does not select.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Selector<'a> {
    pub(crate) name: &'a str,
    pub(crate) id: Option<&'a str>,
}

impl<'a> Selector<'a> {
    pub(crate) fn parse(text: &'a str) -> Self {
        text.split_once('@').map_or(Self { name: text, id: None }, |(name, id)| Self { name, id: Some(id) })
    }

    fn selects(&self, name: &str, id: Option<&str>) -> bool {
        if self.id.is_some() { self.id == id } else { self.name == name }
    }

    pub(crate) fn matches(&self, owner: &Owner) -> bool {
        self.selects(&owner.name, owner.id().as_deref())
    }
}

/// The database that some backups belong to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner {
    /// Its last known name.
    pub(crate) name: String,
    /// `None` if no manifest can be read.
    pub(crate) identity: Option<DatabaseIdentity>,
    /// The database exists in this grid.
    pub(crate) exists: bool,
}

impl Owner {
    pub(crate) fn of(model: &Model, database: &Database) -> Self {
        Self { name: database.name.clone(), identity: Some(DatabaseIdentity::of(model, database)), exists: true }
    }

    pub(crate) fn id(&self) -> Option<String> {
        self.identity.map(|identity| identity.id())
    }

    /// The text of a [`Selector`] for it.
    pub(crate) fn label(&self) -> String {
        self.id().map_or_else(|| self.name.clone(), |id| format!("{}@{id}", self.name))
    }
}

/// The sources of the names at one location.
pub(crate) struct LocationIndex<'a> {
    pub(crate) model: &'a Model,
    /// The location and its key; the folder is not used.
    pub(crate) root: BackupLocation,
    /// The folders, each with its description or the reason why that cannot be read.
    pub(crate) folders: BTreeMap<String, Result<Option<GridDescriptor>, String>>,
}

impl LocationIndex<'_> {
    fn description(&self, folder: &str) -> Option<&GridDescriptor> {
        self.folders.get(folder)?.as_ref().ok()?.as_ref()
    }

    /// The latest description that has a database, and the database's settings in it.
    pub(crate) fn described(&self, grid: Uuid, number: DatabaseNumber) -> Option<(&GridDescriptor, &DatabaseSettings)> {
        let of_grid = self.folders.values().flatten().flatten().filter(|it| it.grid.uuid == grid);
        of_grid.filter_map(|it| Some((it, it.grid.databases.get(&number)?))).max_by_key(|(it, _)| it.sequence)
    }

    /// The same for the database with this identity, which a promoted standby may have described.
    pub(crate) fn described_as(&self, identity: DatabaseIdentity) -> Option<(&GridDescriptor, &DatabaseSettings)> {
        let all = self.folders.values().flatten().flatten();
        match all.filter(|it| it.settings_of(identity).is_some()).max_by_key(|it| it.saved_ms) {
            Some(latest) => self.described(latest.grid.uuid, latest.database),
            None => self.described(identity.grid, identity.number),
        }
    }

    fn local(&self, grid: Uuid, number: DatabaseNumber) -> Option<&Database> {
        self.model.grid.as_ref().filter(|own| own.uuid == grid)?;
        self.model.databases.get(&number).filter(|database| !database.is_hidden())
    }

    /// The databases of this grid that are backed up to a folder, each with the run of its job.
    pub(crate) fn writers(&self, folder: &str) -> impl Iterator<Item = (&Database, u64)> {
        let writers = self.model.backup_writers(&self.root.location);
        writers
            .filter(move |(_, job)| job.request.location.database == folder)
            .map(|(database, job)| (database, job.run))
    }

    /// The owner of a backup in a folder. Without an identity, it is the database that was last backed up there.
    pub(crate) fn owner(&self, folder: &str, identity: Option<DatabaseIdentity>) -> Owner {
        let Some(known) = identity else {
            return match self.writers(folder).max_by_key(|(_, run)| *run) {
                Some((database, _)) => Owner::of(self.model, database),
                None => Owner { name: self.name_of_folder(folder).to_owned(), identity, exists: false },
            };
        };
        let mut visible = self.model.databases.values().filter(|database| !database.is_hidden());
        if let Some(database) = visible.find(|database| DatabaseIdentity::of(self.model, database) == known) {
            return Owner::of(self.model, database);
        }
        let name = self.described_as(known).map_or(name_in_folder(folder), |(_, it)| &it.name);
        Owner { name: name.to_owned(), identity, exists: false }
    }

    /// The last known name of the database that a folder's description was stored for.
    pub(crate) fn name_of_folder<'n>(&'n self, folder: &'n str) -> &'n str {
        let name = self.description(folder).and_then(|it| match self.local(it.grid.uuid, it.database) {
            Some(database) => Some(&database.name),
            None => Some(&self.described(it.grid.uuid, it.database)?.1.name),
        });
        name.map_or(name_in_folder(folder), String::as_str)
    }

    /// Whether a folder's database has been renamed, and no job writes to the folder. Below feature level 4, its later
    /// backups went to the folder of its new name, which yet another database may have taken over.
    pub(crate) fn may_be_abandoned(&self, folder: &str) -> bool {
        self.name_of_folder(folder) != name_in_folder(folder) && self.writers(folder).next().is_none()
    }

    /// Whether a selector is a plain name, and nothing connects a folder with any other name.
    pub(crate) fn is_known_only_as(&self, folder: &str, selector: Selector<'_>) -> bool {
        let writers = self.writers(folder).map(|(database, _)| database.name.as_str());
        let mut names = writers.chain([name_in_folder(folder), self.name_of_folder(folder)]);
        selector.id.is_none() && names.all(|name| name == selector.name)
    }

    /// Whether a job, a description or the folder's name says that a selected database is backed up to it.
    pub(crate) fn expects(&self, folder: &str, selector: Selector<'_>) -> bool {
        let id = self.description(folder).map(|it| short_id(it.grid.uuid, it.database));
        selector.selects(self.name_of_folder(folder), id.as_deref())
            || self.writers(folder).any(|(database, _)| selector.matches(&Owner::of(self.model, database)))
    }
}

/// Chooses among databases of one name, each with the time of its best backup: the one that exists in this grid, or
/// else the one that was created after the backups of all others. `None` if the name is ambiguous.
pub(crate) fn choose_owner(candidates: &[(&Owner, Millis)]) -> Option<usize> {
    let follows_all = |owner: &Owner| {
        let mut others = candidates.iter().filter(|(other, _)| *other != owner);
        others.all(|(_, time_ms)| owner.identity.is_some_and(|identity| *time_ms <= identity.created_ms))
    };
    let existing = candidates.iter().position(|(owner, _)| owner.exists);
    existing.or_else(|| candidates.iter().position(|(owner, _)| follows_all(owner)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_ambiguous_among_databases_that_existed_side_by_side() {
        let [first, second] = [(1, 10), (2, 20)].map(|(number, created_ms)| {
            let identity = DatabaseIdentity { created_ms, grid: Uuid::nil(), number };
            Owner { name: "app".into(), identity: Some(identity), exists: false }
        });
        assert_eq!(choose_owner(&[(&first, 15), (&second, 30)]), Some(1));
        assert_eq!(choose_owner(&[(&first, 25), (&second, 30)]), None);
        assert_eq!(choose_owner(&[(&Owner { exists: true, ..first }, 25), (&second, 30)]), Some(0));
    }
}
