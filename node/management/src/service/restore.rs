//! `dbRestore` and `gridRestore`: selects backups, and starts the jobs that restore them.

use futures::{StreamExt as _, TryStreamExt as _};
use quorate_levels::Feature;
use quorate_proto::admin as pb;

use super::admin::AdminService;
use super::backup::{normalize_location, per_second, place, unusable};
use super::port::{Port, PortError};
use crate::commands::backup::{BackupError, Change};
use crate::commands::grid_restore::{GridRestore, Source};
use crate::commands::validation::{check_name, require};
use crate::commands::{Command, Refused, databases};
use crate::model::backup::{BackupLocation, BackupRequest, JobKind, Origin};
use crate::model::descriptor::GridDescriptor;
use crate::model::roles::Secret;
use crate::model::{Database, Millis, Model};
use crate::planning::grid_restore::{Folder, Plan};

/// Folders of a location that are read concurrently.
const FOLDERS_AT_ONCE: usize = 8;

/// Roles that a note names.
const ROLES_NAMED_MAX: usize = 20;

/// Refuses a restore whose new databases would wait for instances that are down.
fn check_placement(model: &Model, command: &Command) -> Result<(), Refused> {
    let mut after = model.clone();
    after.apply(command)?;
    let mut new = after.databases.values().filter(|database| !model.databases.contains_key(&database.number));
    let Some(stuck) = new.find(|database| after.has_lost_set(database)) else { return Ok(()) };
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

/// Whether a database was created by a restore from the same folder as `source`.
fn is_restored_from(database: &Database, source: &Source) -> bool {
    let is_restore = |wish: &BackupRequest| matches!(wish.work, JobKind::Restore(_)) && wish.place == source.wish.place;
    database.backups.jobs.iter().any(|job| is_restore(&job.wish))
}

impl<P: Port> AdminService<P> {
    pub(super) async fn restore(&self, asked: &pb::DbRestoreRequest) -> Result<pb::DbBackupReply, PortError> {
        let model = self.port.read().await?;
        if asked.list && asked.database.is_empty() {
            return Ok(pb::DbBackupReply { databases: self.list_databases(asked).await?, ..Default::default() });
        }
        let place = place(&asked.location, &asked.database, asked.key_file.as_ref())?;
        if asked.list {
            let stored = self.port.stored(&place).await.map_err(unusable)?;
            return Ok(pb::DbBackupReply { database: asked.database.clone(), stored, ..Default::default() });
        }
        require("A restore", Feature::Backups.level(), model.level)?;
        let name = asked.new_name.as_ref().unwrap_or(&asked.database);
        let begun = model.database(name).and_then(|database| database.backups.incomplete());
        // A repetition continues with the backup that was the latest then.
        let (work, origin) = match begun.filter(|_| asked.epoch.is_none() && asked.time_ms.is_none()) {
            Some(job) => (job.wish.work.clone(), Origin::default()),
            None => {
                let (backup, origin) = self.choose(&place, asked.epoch, asked.time_ms).await?;
                (JobKind::Restore(backup.name), origin)
            }
        };
        let wish = BackupRequest { bandwidth: per_second(asked.bandwidth), ..BackupRequest::new(place, work) };
        let (mut change, mut notes) = (Change::Start(wish.clone()), Vec::new());
        if begun.is_none() {
            // The rows matter more than the description.
            let description = self.port.description(&wish.place).await.unwrap_or_else(|why| {
                notes.push(format!("The roles and settings in the backup could not be read: {why}"));
                None
            });
            notes.extend(description.as_ref().and_then(|description| missing_roles(&model, description)));
            let isolation = description.and_then(|it| it.grid.databases.get(&it.database)?.isolation);
            change = Change::Create {
                wish: wish.clone(),
                lineage: origin.lineage,
                replica_sets: asked.replica_sets.or(Some(origin.replica_sets)),
                locale: origin.locale,
                isolation: isolation.filter(|_| model.level >= Feature::GridBackups.level()),
            };
            let command = Command::Backup { name: name.clone(), change: change.clone(), at_ms: 0 };
            check_placement(&*self.port.read().await?, &command)?;
        }
        let already = self.record(name, change).await?;
        Ok(pb::DbBackupReply { already, notes, ..self.jobs(name, Some(&wish)).await? })
    }

    /// The backups of every database at a location.
    async fn list_databases(&self, asked: &pb::DbRestoreRequest) -> Result<Vec<pb::DatabaseBackups>, Refused> {
        let names = self.database_folders(&asked.location).await?;
        let lists = futures::stream::iter(names).map(|database| async move {
            let place = place(&asked.location, &database, asked.key_file.as_ref())?;
            let stored = self.port.stored(&place).await.map_err(unusable)?;
            Ok::<_, Refused>(pb::DatabaseBackups { database, stored })
        });
        let mut databases: Vec<_> = lists.buffered(FOLDERS_AT_ONCE).try_collect().await?;
        databases.retain(|database| !database.stored.is_empty());
        Ok(databases)
    }

    /// The sorted folders of a location whose names are valid database names.
    async fn database_folders(&self, location: &str) -> Result<Vec<String>, Refused> {
        let mut names = self.port.folders(normalize_location(location)).await.map_err(unusable)?;
        names.retain(|name| check_name("Database", name).is_ok());
        names.sort_unstable();
        Ok(names)
    }

    /// The backup of an epoch, the last one at or before a time, or the latest.
    pub(super) async fn choose(
        &self,
        place: &BackupLocation,
        epoch: Option<u64>,
        time: Option<Millis>,
    ) -> Result<(pb::StoredBackup, Origin), Refused> {
        self.find(place, epoch, time).await.map_err(unusable)?.ok_or_else(|| {
            let which =
                epoch.map(|epoch| format!(" for epoch {epoch}")).or(time.map(|_| " from before that time".to_owned()));
            BackupError::NoBackup(place.database.clone(), which.unwrap_or_default()).into()
        })
    }

    async fn find(
        &self,
        place: &BackupLocation,
        epoch: Option<u64>,
        time: Option<Millis>,
    ) -> Result<Option<(pb::StoredBackup, Origin)>, String> {
        let mut candidates = match (epoch, time) {
            (None, None) => Vec::from_iter(self.port.latest(place).await?),
            _ => self.port.stored(place).await?,
        };
        candidates.retain(|backup| {
            epoch.is_none_or(|epoch| backup.epoch == epoch) && time.is_none_or(|time| backup.time_ms <= time)
        });
        if let Some(epoch) = epoch.filter(|_| candidates.len() > 1) {
            return Err(format!(
                "backups of several databases with this name have an epoch {epoch}; choose the backup with -time"
            ));
        }
        let Some(chosen) = candidates.pop() else { return Ok(None) };
        let origin = self.port.origin(place, &chosen.name).await?;
        Ok(Some((chosen, origin)))
    }

    pub(super) async fn restore_grid(&self, asked: &pb::GridRestoreRequest) -> Result<pb::GridRestoreReply, PortError> {
        require("gridRestore", Feature::GridBackups.level(), self.port.read().await?.level)?;
        let mut names = self.database_folders(&asked.location).await?;
        names.retain(|name| !asked.skip.contains(name));
        let reads = futures::stream::iter(names).map(|name| self.read_folder(asked, name));
        let folders: Vec<Folder> = reads.buffered(FOLDERS_AT_ONCE).try_collect().await?;
        let model = self.port.read().await?;
        let Plan { restore, mut missing, notes } =
            Plan::new(&model, &folders, Secret(uuid::Uuid::new_v4().to_string()));
        missing.retain(|name| !asked.skip.contains(name));
        if restore.databases.is_empty() {
            let when = if asked.time_ms.is_some() { " from before that time" } else { "" };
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
        };
        if !asked.dry_run {
            reply.already = self.start_grid_restore(&model, restore).await?;
        }
        Ok(reply)
    }

    /// An unreadable folder fails the command, because it may hold the latest roles and revocations.
    async fn read_folder(&self, asked: &pb::GridRestoreRequest, name: String) -> Result<Folder, Refused> {
        let place = place(&asked.location, &name, asked.key_file.as_ref())?;
        let failed =
            |why| unusable(format!("could not read the backups of {name} (-skip {name} leaves them out): {why}"));
        let found = self.find(&place, None, asked.time_ms).await.map_err(failed)?;
        let description = self.port.description(&place).await.map_err(failed)?;
        let source = found.map(|(backup, origin)| {
            let wish = BackupRequest {
                bandwidth: per_second(asked.bandwidth),
                ..BackupRequest::new(place, JobKind::Restore(backup.name))
            };
            Source { wish, time_ms: backup.time_ms, origin }
        });
        Ok(Folder { source, description })
    }

    /// Starts the restore, or resumes the failed jobs of an earlier command. Returns whether there was one.
    async fn start_grid_restore(&self, model: &Model, restore: GridRestore) -> Result<bool, PortError> {
        let begun = restore.databases.iter().map(|(settings, source)| {
            model.database(&settings.name).filter(|database| is_restored_from(database, source))
        });
        if let Some(begun) = begun.collect::<Option<Vec<_>>>() {
            for database in begun {
                if let Some(job) = database.backups.incomplete() {
                    self.record(&database.name, Change::Start(job.wish.clone())).await?;
                }
            }
            return Ok(true);
        }
        let change = databases::Change::RestoreGrid(Box::new(restore));
        let command = Command::Databases { change, at_ms: self.port.now_ms() };
        check_placement(model, &command)?;
        self.announce(command).await.map(|()| false)
    }
}
