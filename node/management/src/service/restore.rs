//! `dbRestore` and `gridRestore`: selects backups, and starts the jobs that restore them.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _};
use quorate_levels::Feature;
use quorate_proto::admin as pb;

use super::admin::AdminService;
use super::backup::{bytes_per_second, location_root, selector};
use super::backup_lookup::{FOLDERS_AT_ONCE, RestorePoint, SelectedBackup, Series, unusable};
use super::port::{Depth, PortError};
use crate::commands::backup::{BackupError, Change, ScheduleChange};
use crate::commands::grid_restore::{GridRestore, Source};
use crate::commands::validation::require_level;
use crate::commands::{Command, Refused, databases};
use crate::model::backup::{BackupRequest, JobKind};
use crate::model::backup_identity::name_in_folder;
use crate::model::descriptor::GridDescriptor;
use crate::model::roles::Secret;
use crate::model::{Database, Model};
use crate::planning::backup_names::{LocationIndex, Owner, Selector};
use crate::planning::grid_restore::{Folder, Plan};

/// Roles that a note names.
const ROLES_NAMED_MAX: usize = 20;

/// Refuses a restore whose new databases would wait for instances that are down.
fn check_majorities(model: &Model, new: &[&Database]) -> Result<(), Refused> {
    let Some(stuck) = new.iter().find(|database| model.has_lost_set(database)) else { return Ok(()) };
    let down = Vec::from_iter(model.instances.values().filter(|it| !it.up).map(|it| it.full_name()));
    Err(Refused::NoPlace {
        name: stuck.name.clone(),
        why: format!("a replica set would have no majority, because these instances are down: {}", down.join(", ")),
        hint: "Start or replace them, then repeat the command".to_owned(),
    })
}

/// Names the roles of the backed-up grid that this grid lacks.
fn missing_roles(model: &Model, description: &GridDescriptor) -> Option<String> {
    let missing = Vec::from_iter(description.grid.roles.keys().filter(|name| !model.roles.all.contains_key(*name)));
    let mut names = Vec::from_iter(missing.iter().take(ROLES_NAMED_MAX).map(|name| format!("{name:?}")));
    names.extend((missing.len() > names.len()).then(|| format!("and {} more", missing.len() - ROLES_NAMED_MAX)));
    (!names.is_empty()).then(|| {
        format!(
            "These roles of the backed-up grid do not exist here: {}. A role regains its tables and privileges when \
             you create it",
            names.join(", ")
        )
    })
}

/// Whether a database was created by a restore of all tables from the same folder as `source`.
fn is_restored_from(database: &Database, source: &Source) -> bool {
    let is_restore = |request: &BackupRequest| {
        matches!(request.kind, JobKind::Restore(_))
            && request.location == source.request.location
            && request.tables.is_empty()
    };
    database.backups.jobs.iter().any(|job| is_restore(&job.request))
}

/// Tells the operator if a name may not have selected the database that they expect.
fn identity_note(model: &Model, selector: Selector<'_>, choice: &SelectedBackup) -> Option<String> {
    let (name, label, first_name) = (selector.name, choice.owner.label(), name_in_folder(&choice.location.database));
    if selector.id.is_some() {
        (choice.owner.name != name).then(|| format!("This backup is of {label}, whose last known name is not {name}"))
    } else if !choice.owner.exists && model.existing_database(name).is_ok() {
        Some(format!("This backup is of {label}, which is not the database that is now named {name} in this grid"))
    } else {
        (first_name != name).then(|| format!("This backup is of {label}, which was named {first_name} before"))
    }
}

/// The change that creates a database for the restore of a backup.
pub(super) fn creation(
    index: &LocationIndex<'_>,
    choice: &SelectedBackup,
    request: BackupRequest,
    replica_sets: Option<u32>,
) -> Change {
    let (model, described) = (index.model, choice.owner.identity.and_then(|identity| index.described_as(identity)));
    let has_postgresql_locks = model.level >= Feature::RowLockModes.level()
        && described.as_ref().is_some_and(|(_, settings)| settings.options.has_postgresql_locks);
    let has_ordered_sequences = model.level >= Feature::OrderedSequences.level()
        && described.as_ref().is_some_and(|(_, settings)| settings.options.has_ordered_sequences);
    let has_auto_placement = model.level >= Feature::HomePlacement.level()
        && described.as_ref().is_some_and(|(_, settings)| settings.options.has_auto_placement);
    let spreads_by_size = model.level >= Feature::SpreadBySize.level()
        && described.as_ref().is_some_and(|(_, settings)| settings.options.spreads_by_size);
    let slots = index.folders.get(&request.location.database).and_then(|own| own.as_ref().ok()?.as_ref()?.slots());
    let isolation = described.and_then(|(_, settings)| settings.isolation);
    Change::Create {
        request,
        lineage: choice.origin.lineage,
        replica_sets: replica_sets.or(Some(choice.origin.replica_sets)),
        locale: choice.origin.locale.clone(),
        has_postgresql_locks,
        has_ordered_sequences,
        has_auto_placement,
        spreads_by_size,
        slots: slots.filter(|_| model.level >= Feature::RestoredSlots.level()),
        isolation: isolation.filter(|_| model.level >= Feature::GridBackups.level()),
    }
}

/// Merges the folders of each database for a listing. Of the databases with one name, the newest comes first.
fn by_database(all: Vec<Series>) -> Vec<pb::DatabaseBackups> {
    let mut databases = BTreeMap::<Owner, pb::DatabaseBackups>::new();
    for series in all {
        let listed = databases.entry(series.owner).or_default();
        listed.folders.push(series.folder);
        listed.stored.extend(series.backups);
        listed.stored.sort_by_key(|backup| backup.time_ms);
    }
    let named = |(owner, listed): (Owner, _)| pb::DatabaseBackups {
        id: owner.id().unwrap_or_default(),
        database: owner.name,
        ..listed
    };
    let mut listed = Vec::from_iter(databases.into_iter().rev().map(named));
    listed.sort_by(|left, right| left.database.cmp(&right.database));
    listed
}

/// The folders that `gridRestore` reads. `skip` names databases, or else folders.
fn folders_to_restore(index: &LocationIndex<'_>, skip: &[String]) -> Vec<String> {
    let is_database = |name: &str| index.folders.keys().any(|folder| index.name_of_folder(folder) == name);
    let is_skipped = |folder: &str| {
        skip.iter().any(|name| name == index.name_of_folder(folder) || (name == folder && !is_database(name)))
    };
    index.folders.keys().filter(|folder| !is_skipped(folder)).cloned().collect()
}

impl AdminService {
    pub(super) async fn restore(&self, args: &pb::DbRestoreRequest) -> Result<pb::DbBackupReply, PortError> {
        let (model, root) = (self.port.read().await?, location_root(&args.location, args.key_file.as_ref())?);
        if args.list {
            return Ok(self.list_backups(&self.read_index(&model, root).await?, &args.database).await?);
        }
        let selector = selector(&args.database)?;
        require_level("A restore", Feature::Backups.level(), model.level)?;
        let index = self.read_index(&model, root).await?;
        let point = RestorePoint { epoch: args.epoch, time_ms: args.time_ms };
        let choice = self.choose(&index, selector, point).await?;
        let name = args.new_name.as_deref().unwrap_or(selector.name);
        let begun = model.database(name).and_then(|database| database.backups.incomplete());
        // A retry continues with the backup that was the latest at the first attempt.
        let work = match begun
            .filter(|job| point.depth() == Depth::Latest && job.request.location.is_same_folder(&choice.location))
        {
            Some(job) => job.request.kind.clone(),
            None => JobKind::Restore(choice.backup.name.clone()),
        };
        let request = BackupRequest {
            bandwidth: bytes_per_second(args.bandwidth),
            tables: Vec::from_iter(BTreeSet::from_iter(args.tables.iter().cloned())),
            ..BackupRequest::new(choice.location.clone(), work)
        };
        let (tables, partial) = self.selected_tables(&model, &request).await?;
        let (mut change, mut notes) = (Change::Start(request.clone()), choice.notes.clone());
        notes.extend(partial.iter().map(|table| {
            format!("Table {table} is partial: it lacks the rows of its partitions or child tables that are left out")
        }));
        if begun.is_none() {
            notes.extend(identity_note(&model, selector, &choice));
            // The rows matter more than the description.
            if let Some(Err(why)) = index.folders.get(&request.location.database) {
                notes.push(format!("The roles and settings in the backup could not be read: {why}"));
            }
            let described = choice.owner.identity.and_then(|identity| index.described_as(identity));
            notes.extend(described.and_then(|(description, _)| missing_roles(&model, description)));
            change = creation(&index, &choice, request.clone(), args.replica_sets);
            let command = Command::Backup { name: name.to_owned(), change: change.clone(), at_ms: 0 };
            self.check_placement(&*self.port.read().await?, &command).await?;
        }
        let already = self.record(name, change).await?;
        Ok(pb::DbBackupReply { already, notes, tables, ..self.jobs(name, Some(&request)).await? })
    }

    /// The tables that a restore of single tables includes, and the partial ones among them. Checks their names before
    /// a database is created for them.
    async fn selected_tables(
        &self,
        model: &Model,
        request: &BackupRequest,
    ) -> Result<(Vec<String>, Vec<String>), Refused> {
        match &request.kind {
            JobKind::Restore(backup) if !request.tables.is_empty() => {
                require_level("A restore of single tables", Feature::TableRestores.level(), model.level)?;
                let selected = self.port.restored_tables(&request.location, backup, &request.tables).await;
                selected.map_err(|why| BackupError::NoTables(why).into())
            }
            _ => Ok((Vec::new(), Vec::new())),
        }
    }

    /// Refuses a restore that cannot finish on the instances that its new databases would get.
    pub(super) async fn check_placement(&self, model: &Model, command: &Command) -> Result<(), PortError> {
        let mut after = model.clone();
        after.apply(command)?;
        let new = Vec::from_iter(after.databases.values().filter(|it| !model.databases.contains_key(&it.number)));
        check_majorities(&after, &new)?;
        let free = self.free_space().await?;
        let check = async |measures_tables: bool| {
            let mut sizes = Vec::new();
            for database in &new {
                if let Some(BackupRequest { kind: JobKind::Restore(backup), location, tables, .. }) =
                    database.backups.incomplete().map(|job| &job.request)
                {
                    let tables = if measures_tables { &tables[..] } else { &[] };
                    let bytes = self.port.full_backup_bytes(location, backup, tables).await.map_err(unusable)?;
                    sizes.push((*database, bytes));
                }
            }
            free.check_restore(&after, &sizes)
        };
        // Single tables take long to measure, and fit if their whole backup does.
        let has_tables = new.iter().filter_map(|it| it.backups.incomplete()).any(|job| !job.request.tables.is_empty());
        match check(false).await {
            Err(_) if has_tables => Ok(check(true).await?),
            checked => Ok(checked?),
        }
    }

    /// The backups of the selected databases, or of all if `database` is empty.
    async fn list_backups(&self, index: &LocationIndex<'_>, database: &str) -> Result<pb::DbBackupReply, Refused> {
        if database.is_empty() {
            let folders = futures::stream::iter(Vec::from_iter(index.folders.keys().cloned()));
            let reads = folders.map(|folder| async move { self.read_series(index, &folder, Depth::All).await });
            let all = reads.buffered(FOLDERS_AT_ONCE).try_concat().await.map_err(unusable)?;
            return Ok(pb::DbBackupReply { databases: by_database(all), ..Default::default() });
        }
        let found = self.find_backups(index, selector(database)?, Depth::All).await?;
        let mut databases = by_database(found.series);
        // The list can take many megabytes, so it is sent twice only if it has to be split.
        let mut stored = match &mut databases[..] {
            [only] => std::mem::take(&mut only.stored),
            several => several.iter().flat_map(|listed| listed.stored.clone()).collect(),
        };
        stored.sort_by_key(|backup| backup.time_ms);
        Ok(pb::DbBackupReply {
            database: database.to_owned(),
            stored,
            databases,
            notes: found.notes,
            ..Default::default()
        })
    }

    async fn plan_grid_restore(
        &self,
        args: &pb::GridRestoreRequest,
        index: &LocationIndex<'_>,
        depth: Depth,
    ) -> Result<Plan, Refused> {
        let names = futures::stream::iter(folders_to_restore(index, &args.skip));
        let reads = names.map(|name| self.read_folder(args, index, name, depth));
        let folders: Vec<Folder> = reads.buffered(FOLDERS_AT_ONCE).try_collect().await?;
        let mut plan = Plan::new(index.model, &folders, Secret(uuid::Uuid::new_v4().to_string()));
        plan.missing.retain(|name| !args.skip.contains(name));
        Ok(plan)
    }

    pub(super) async fn restore_grid(&self, args: &pb::GridRestoreRequest) -> Result<pb::GridRestoreReply, PortError> {
        let model = self.port.read().await?;
        require_level("gridRestore", Feature::GridBackups.level(), model.level)?;
        let index = self.read_index(&model, location_root(&args.location, args.key_file.as_ref())?).await?;
        let depth = RestorePoint { epoch: None, time_ms: args.time_ms }.depth();
        let mut plan = self.plan_grid_restore(args, &index, depth).await?;
        // Another database may have taken over the folder of a missing or renamed one.
        let may_have_moved = index.folders.keys().any(|folder| index.may_be_abandoned(folder));
        if depth == Depth::Latest && (!plan.missing.is_empty() || may_have_moved) {
            plan = self.plan_grid_restore(args, &index, Depth::All).await?;
        }
        let Plan { restore, missing, notes, schedules } = plan;
        if restore.databases.is_empty() {
            let when = if args.time_ms.is_some() { " from before that time" } else { "" };
            return Err(unusable(format!("there are no backups{when} at that location")).into());
        }
        let databases = restore.databases.iter().map(|(settings, source)| pb::RestoredDatabase {
            name: settings.name.clone(),
            time_ms: source.time_ms,
            replica_sets: source.origin.replica_sets,
            open: !settings.is_closed,
            durability: u32::from(!settings.is_relaxed),
        });
        let mut reply = pb::GridRestoreReply {
            databases: databases.collect(),
            roles: u32::try_from(restore.roles.len()).unwrap_or(u32::MAX),
            secured: restore.seed.is_some(),
            already: false,
            missing,
            notes,
            schedules: schedules.iter().map(|(to, it)| format!("{to} every {} s", it.period)).collect(),
            schedules_resumed: args.with_schedules && !args.dry_run,
        };
        if !args.dry_run {
            reply.already = self.start_grid_restore(&*self.port.read().await?, restore).await?;
            // A grid that only rehearses a recovery must not write to the location of the grid that is in use.
            for (location, definition) in schedules.into_iter().filter(|_| args.with_schedules) {
                self.propose_checked(self.schedule_command(&location, ScheduleChange::Set(definition))).await?;
            }
        }
        Ok(reply)
    }

    /// An unreadable folder fails the command, because it may hold the latest roles and revocations.
    async fn read_folder(
        &self,
        args: &pb::GridRestoreRequest,
        index: &LocationIndex<'_>,
        folder: String,
        depth: Depth,
    ) -> Result<Folder, Refused> {
        let (place, name) = (index.root.with_folder(&folder), index.name_of_folder(&folder));
        let failed =
            |why| unusable(format!("could not read the backups of {name} (-skip {name} leaves them out): {why}"));
        let (point, mut sources) = (RestorePoint { epoch: None, time_ms: args.time_ms }, Vec::new());
        for series in self.read_series(index, &folder, depth).await.map_err(failed)? {
            let Some(backup) = point.select(&series).filter(|_| !args.skip.contains(&series.owner.name)) else {
                continue;
            };
            let origin = self.port.origin(&place, &backup.name).await.map_err(failed)?;
            let request = BackupRequest {
                bandwidth: bytes_per_second(args.bandwidth),
                ..BackupRequest::new(place.clone(), JobKind::Restore(backup.name.clone()))
            };
            sources.push((series.owner.clone(), Source { request, time_ms: backup.time_ms, origin }));
        }
        Ok(Folder { sources, description: index.folders[&folder].clone().map_err(failed)? })
    }

    /// Starts the restore, or resumes the failed jobs of an earlier command. Returns whether there was one.
    async fn start_grid_restore(&self, model: &Model, restore: GridRestore) -> Result<bool, PortError> {
        let begun = restore.databases.iter().map(|(settings, source)| {
            model.database(&settings.name).filter(|database| is_restored_from(database, source))
        });
        if let Some(begun) = begun.collect::<Option<Vec<_>>>() {
            for database in begun {
                if let Some(job) = database.backups.incomplete() {
                    self.record(&database.name, Change::Start(job.request.clone())).await?;
                }
            }
            return Ok(true);
        }
        let change = databases::Change::RestoreGrid(Box::new(restore));
        let command = Command::Databases { change, at_ms: self.port.now_ms() };
        self.check_placement(model, &command).await?;
        self.propose_and_propagate(command).await.map(|()| false)
    }
}
