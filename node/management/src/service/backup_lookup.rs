//! Finds the backups of a database at a location, by the rules of `planning::backup_names`.
//!
//! A folder can hold hundreds of thousands of backups, so a search begins with the folders in which the database is
//! expected. It lists the whole location only if those are empty, hold the backups of another database, or may have
//! been abandoned after a rename.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt as _;
use quorate_proto::admin as pb;

use super::admin::AdminService;
use super::port::Depth;
use crate::commands::Refused;
use crate::commands::backup::BackupError;
use crate::commands::validation::check_name;
use crate::model::backup::{BackupLocation, Origin};
use crate::model::backup_identity::name_in_folder;
use crate::model::{Millis, Model};
use crate::planning::backup_names::{LocationIndex, Owner, Selector, choose_owner};

/// Folders of a location that are read concurrently.
pub(super) const FOLDERS_AT_ONCE: usize = 8;

pub(super) fn unusable(why: String) -> Refused {
    BackupError::Unusable(why).into()
}

/// The backups of one database in one folder.
pub(super) struct Series {
    pub(super) owner: Owner,
    pub(super) folder: String,
    /// The oldest first.
    pub(super) backups: Vec<pb::StoredBackup>,
    /// The names of those whose manifests cannot be read, and that are only presumed to be the owner's.
    unverified_owner: BTreeSet<String>,
}

/// The result of a search.
#[derive(Default)]
pub(super) struct SearchResult {
    pub(super) series: Vec<Series>,
    /// The other databases in the folders that were read, each after its folder.
    pub(super) others: Vec<(String, Owner)>,
    /// Remarks on folders that could not be read.
    pub(super) notes: Vec<String>,
}

/// Selects the backup of an epoch, the last one at or before a time, or the latest.
#[derive(Clone, Copy, Default)]
pub(super) struct RestorePoint {
    pub(super) epoch: Option<u64>,
    pub(super) time_ms: Option<Millis>,
}

/// One backup, whose manifest can be read.
pub(super) struct SelectedBackup {
    pub(super) owner: Owner,
    pub(super) location: BackupLocation,
    pub(super) backup: pb::StoredBackup,
    pub(super) origin: Origin,
    pub(super) notes: Vec<String>,
}

impl RestorePoint {
    pub(super) fn depth(self) -> Depth {
        if self.epoch.is_none() && self.time_ms.is_none() { Depth::Latest } else { Depth::All }
    }

    pub(super) fn select(self, series: &Series) -> Option<&pb::StoredBackup> {
        series.backups.iter().rfind(|backup| {
            self.epoch.is_none_or(|epoch| backup.epoch == epoch)
                && self.time_ms.is_none_or(|time| backup.time_ms <= time)
        })
    }

    fn not_found(self, name: &str) -> BackupError {
        let epoch = self.epoch.map(|epoch| format!(" for epoch {epoch}"));
        let which = epoch.or(self.time_ms.map(|_| " from before that time".to_owned()));
        BackupError::NoBackup(name.to_owned(), which.unwrap_or_default())
    }
}

impl SearchResult {
    /// Refuses a deletion that may hit another database than the operator means: one whose ID does not fit the name,
    /// or one that got the name by a rename, together with its predecessor.
    pub(super) fn check_deletable(&self, selector: Selector<'_>) -> Result<(), BackupError> {
        let labels = BTreeSet::from_iter(self.series.iter().map(|series| series.owner.label()));
        let is_first_name = |series: &Series| name_in_folder(&series.folder) == selector.name;
        let has_name = |series: &Series| series.owner.name == selector.name || is_first_name(series);
        let name = selector.name.to_owned();
        if let Some(label) = labels.first().filter(|_| !self.series.iter().any(has_name)) {
            return Err(BackupError::WrongId(name, label.clone()));
        }
        if labels.len() > 1 && !self.series.iter().all(is_first_name) {
            return Err(BackupError::Ambiguous(name, Vec::from_iter(labels)));
        }
        Ok(())
    }

    /// Spares the backups that cannot be read and may be another database's. Refuses a deletion of only such backups.
    pub(super) fn skip_unverified(
        &mut self,
        index: &LocationIndex<'_>,
        selector: Selector<'_>,
    ) -> Result<(), BackupError> {
        let mut spared = None;
        for Series { folder, backups, unverified_owner: presumed, .. } in &mut self.series {
            if presumed.is_empty() || index.is_known_only_as(folder, selector) {
                continue;
            }
            backups.retain(|backup| !presumed.contains(&backup.name));
            let owner = Owner { name: name_in_folder(folder).to_owned(), identity: None, exists: false };
            self.others.push((folder.clone(), owner));
            self.notes.push(format!("The backups in folder {folder} that need another key or are damaged are kept"));
            spared = Some(folder.clone());
        }
        self.series.retain(|series| !series.backups.is_empty());
        spared.filter(|_| self.series.is_empty()).map_or(Ok(()), |folder| Err(BackupError::Unidentified(folder)))
    }

    /// Refuses a name under which only databases with other names were backed up.
    fn check_not_renamed(&self, selector: Selector<'_>) -> Result<(), BackupError> {
        let former = self.others.iter().filter(|(folder, _)| name_in_folder(folder) == selector.name);
        let labels = BTreeSet::from_iter(former.map(|(_, owner)| owner.label()));
        if self.series.is_empty() && selector.id.is_none() && !labels.is_empty() {
            return Err(BackupError::Renamed(selector.name.to_owned(), Vec::from_iter(labels)));
        }
        Ok(())
    }
}

impl AdminService {
    /// The folders of a location whose names are valid database names, without their descriptions.
    pub(super) async fn list_folders<'a>(
        &self,
        model: &'a Model,
        root: BackupLocation,
    ) -> Result<LocationIndex<'a>, Refused> {
        let mut names = self.port.folders(&root.location).await.map_err(unusable)?;
        names.retain(|name| check_name("Database", name).is_ok());
        Ok(LocationIndex { model, root, folders: names.into_iter().map(|name| (name, Ok(None))).collect() })
    }

    /// The folders of a location, with their descriptions.
    pub(super) async fn read_index<'a>(
        &self,
        model: &'a Model,
        root: BackupLocation,
    ) -> Result<LocationIndex<'a>, Refused> {
        let index = self.list_folders(model, root).await?;
        let places = Vec::from_iter(index.folders.keys().map(|folder| index.root.with_folder(folder)));
        let reads = futures::stream::iter(places).map(|place| async move {
            let description = self.port.description(&place).await;
            (place.database, description)
        });
        Ok(LocationIndex { folders: reads.buffered(FOLDERS_AT_ONCE).collect().await, ..index })
    }

    /// The backups in one folder, by database.
    pub(super) async fn read_series(
        &self,
        index: &LocationIndex<'_>,
        folder: &str,
        depth: Depth,
    ) -> Result<Vec<Series>, String> {
        let runs = self.port.stored(&index.root.with_folder(folder), depth).await?;
        // An unreadable backup stays in the list, so that selecting it fails instead of restoring an older one.
        let presumed = runs.iter().rev().find_map(|run| run.identity);
        let mut by_owner = BTreeMap::new();
        for run in runs {
            let series =
                by_owner.entry(index.owner(folder, run.identity.or(presumed))).or_insert_with_key(|owner| Series {
                    owner: owner.clone(),
                    folder: folder.to_owned(),
                    backups: Vec::new(),
                    unverified_owner: BTreeSet::new(),
                });
            if run.identity.is_none() {
                series.unverified_owner.extend(run.backups.iter().map(|backup| backup.name.clone()));
            }
            series.backups.extend(run.backups);
        }
        Ok(by_owner.into_values().collect())
    }

    /// The backups of the selected databases. With [`Depth::Latest`], older ones may be missing.
    pub(super) async fn find_backups(
        &self,
        index: &LocationIndex<'_>,
        selector: Selector<'_>,
        depth: Depth,
    ) -> Result<SearchResult, Refused> {
        let all = Vec::from_iter(index.folders.keys().cloned());
        // Earlier backups can be in a folder that another database has taken over.
        let may_hold_earlier = |folder: &str| depth == Depth::All && name_in_folder(folder) == selector.name;
        let expected = all.iter().filter(|folder| index.expects(folder, selector) || may_hold_earlier(folder));
        let expected = Vec::from_iter(expected.cloned());
        let mut found = self.search(index, selector, expected, depth).await?;
        let may_have_moved = found.series.iter().any(|series| index.may_be_abandoned(&series.folder));
        if found.series.is_empty() || !found.others.is_empty() || may_have_moved {
            found = self.search(index, selector, all, Depth::All).await?;
        }
        found.check_not_renamed(selector)?;
        Ok(found)
    }

    async fn search(
        &self,
        index: &LocationIndex<'_>,
        selector: Selector<'_>,
        folders: Vec<String>,
        depth: Depth,
    ) -> Result<SearchResult, Refused> {
        let mut found = SearchResult::default();
        let read = |folder: String| async move { (self.read_series(index, &folder, depth).await, folder) };
        let mut reads = futures::stream::iter(folders).map(read).buffered(FOLDERS_AT_ONCE);
        while let Some((read, folder)) = reads.next().await {
            match read {
                Ok(all) => {
                    let (own, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| selector.matches(&it.owner));
                    found.series.extend(own);
                    found.others.extend(others.into_iter().map(|series| (series.folder, series.owner)));
                }
                Err(why) if folder == selector.name || index.expects(&folder, selector) => return Err(unusable(why)),
                // The location may have folders that are not Quorate's.
                Err(why) => found.notes.push(format!("The folder {folder} could not be searched: {why}")),
            }
        }
        Ok(found)
    }

    /// The backup that a restore or a verification reads.
    pub(super) async fn choose(
        &self,
        index: &LocationIndex<'_>,
        selector: Selector<'_>,
        point: RestorePoint,
    ) -> Result<SelectedBackup, Refused> {
        let SearchResult { series, notes, .. } = self.find_backups(index, selector, point.depth()).await?;
        let mut matches = Vec::from_iter(series.iter().filter_map(|series| Some((series, point.select(series)?))));
        if matches.is_empty() {
            return Err(point.not_found(selector.name).into());
        }
        matches.sort_by_key(|(_, backup)| std::cmp::Reverse(backup.time_ms));
        let candidates = Vec::from_iter(matches.iter().map(|(series, backup)| (&series.owner, backup.time_ms)));
        let labels = BTreeSet::from_iter(candidates.iter().map(|(owner, _)| owner.label()));
        // Each database numbers its own epochs.
        let Some(chosen) = choose_owner(&candidates).filter(|_| point.epoch.is_none() || labels.len() == 1) else {
            return Err(BackupError::Ambiguous(selector.name.to_owned(), Vec::from_iter(labels)).into());
        };
        let (series, backup) = matches[chosen];
        let place = index.root.with_folder(&series.folder);
        let origin = self.port.origin(&place, &backup.name).await.map_err(unusable)?;
        Ok(SelectedBackup { owner: series.owner.clone(), location: place, backup: backup.clone(), origin, notes })
    }
}
