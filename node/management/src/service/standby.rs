//! `dbStandby`, `dbDemote` and `dbPromote`: turns requests into changes of the model, and reports the database's role.

use quorate_levels::Feature;
use quorate_proto::admin as pb;

use super::admin::AdminService;
use super::backup::{bytes_per_second, location_root, normalize_location, selector};
use super::backup_lookup::{RestorePoint, unusable};
use super::port::PortError;
use super::restore::creation;
use super::status::standby_status;
use crate::commands::backup::{self, BackupError};
use crate::commands::standby::Change;
use crate::commands::validation::require_level;
use crate::commands::{Command, Refused};
use crate::model::Model;
use crate::model::backup::{BackupRequest, JobKind};
use crate::model::backup_identity::DatabaseIdentity;
use crate::model::lifecycle::Target;
use crate::model::standby::Phase;
use crate::planning::backup_names::Selector;

fn refused(text: String, hint: &str) -> PortError {
    Refused::from(BackupError::Standby(text, hint.to_owned())).into()
}

impl AdminService {
    pub(super) async fn standby(&self, args: &pb::DbStandbyRequest) -> Result<pb::DbStandbyReply, PortError> {
        let (model, selector) = (self.port.read().await?, selector(&args.database)?);
        require_level("A standby database", Feature::Standbys.level(), model.level)?;
        let name = selector.name;
        let change = match args.action.as_str() {
            "" => return self.role(name).await,
            "create" => return self.create_standby(&model, selector, args).await,
            "export" => return self.export_unshipped(&model, name, &args.cursor).await,
            "demote" => {
                Change::Demote { location: args.location.as_deref().map(|to| normalize_location(to).to_owned()) }
            }
            "promote" => Change::Promote { is_forced: args.force },
            "rejoin" => Change::Rejoin,
            other => return Err(PortError::Failed(format!("unknown dbStandby action {other:?}"))),
        };
        let already = self.propose_checked(self.standby_command(name, change)).await?;
        Ok(pb::DbStandbyReply { already, ..self.role(name).await? })
    }

    fn standby_command(&self, name: &str, change: Change) -> Command {
        Command::Standby { name: name.to_owned(), change, at_ms: self.port.now_ms() }
    }

    async fn role(&self, name: &str) -> Result<pb::DbStandbyReply, PortError> {
        let (model, live) = (self.port.read().await?, self.port.live());
        let database = model.existing_database(name)?;
        let backups = &database.backups;
        let continuous = backups.jobs.iter().filter(|job| job.is_continuous());
        Ok(pb::DbStandbyReply {
            database: name.to_owned(),
            id: DatabaseIdentity::of(&model, database).id(),
            standby: standby_status(database, &live),
            promotion_failure: backups.standby.as_ref().and_then(|it| it.promotion_failure.clone()).unwrap_or_default(),
            promoted_ms: backups.promoted_ms.unwrap_or(0),
            open: database.target == Target::Open,
            settled: live.acknowledged_sequence >= model.sequence,
            backup_locations: continuous.map(|job| job.request.location.location.clone()).collect(),
            ..Default::default()
        })
    }

    async fn create_standby(
        &self,
        model: &Model,
        selector: Selector<'_>,
        args: &pb::DbStandbyRequest,
    ) -> Result<pb::DbStandbyReply, PortError> {
        let name = selector.name;
        let root = location_root(args.location.as_deref().unwrap_or_default(), args.key_file.as_ref())?;
        if let Some(database) = model.database(name) {
            let follows = database.backups.standby.as_ref().map(|standby| &standby.request.location.location);
            if follows != Some(&root.location) {
                return Err(Refused::DatabaseExists(name.to_owned()).into());
            }
            if let Some(restore) = database.backups.incomplete() {
                self.record(name, backup::Change::Start(restore.request.clone())).await?;
            }
            return Ok(pb::DbStandbyReply { already: true, ..self.role(name).await? });
        }
        let index = self.read_index(model, root).await?;
        let choice = self.choose(&index, selector, RestorePoint::default()).await?;
        let Some(identity) = choice.owner.identity.filter(|_| !choice.owner.exists) else {
            let text = format!("Those backups belong to database {} of this grid", choice.owner.name);
            return Err(refused(text, "Create the standby in another grid"));
        };
        // A standby writes its position there, and its backups after a promotion.
        self.port.probe(&choice.location, false).await.map_err(unusable)?;
        let mut notes = choice.notes.clone();
        let described = index.described_as(identity).map(|(description, _)| &description.grid);
        if described.is_none_or(|grid| grid.options.is_none()) {
            let text = "The primary's grid has stored no description of feature level 5 there".to_owned();
            return Err(refused(text, "Finalize its upgrade, and run a continuous backup to that location"));
        }
        if described.is_some_and(|grid| grid.is_secured) && model.roles.seed.is_none() {
            let text = "The primary requires passwords, and this grid would accept every client".to_owned();
            return Err(refused(text, "Secure this grid first: quorate-admin gridSecure"));
        }
        notes.extend(described.filter(|grid| !grid.has_passwords).map(|_| {
            "The backup has no passwords, so the primary's roles get none here. To ship them, start the primary's \
             continuous backup with -keyFile or -withPasswords"
                .to_owned()
        }));
        let copy = BackupRequest {
            bandwidth: bytes_per_second(args.bandwidth),
            ..BackupRequest::new(choice.location.clone(), JobKind::Restore(choice.backup.name.clone()))
        };
        let change = Change::Create {
            restore: Box::new(creation(&index, &choice, copy, args.replica_sets)),
            request: BackupRequest::new(choice.location.clone(), JobKind::Continuous),
            identity: identity.to_string(),
        };
        let command = self.standby_command(name, change);
        self.check_placement(&*self.port.read().await?, &command).await?;
        self.propose_checked(command).await?;
        Ok(pb::DbStandbyReply { notes, ..self.role(name).await? })
    }

    async fn export_unshipped(
        &self,
        model: &Model,
        name: &str,
        cursor: &[u8],
    ) -> Result<pb::DbStandbyReply, PortError> {
        let database = model.existing_database(name)?;
        if database.backups.standby.as_ref().is_none_or(|standby| standby.phase != Phase::Superseded) {
            let text = format!("Database {name} has not been superseded by a forced promotion");
            return Err(refused(text, "Check its status with quorate-admin dbStatus"));
        }
        self.port.unshipped_rows(model, database, cursor).await.map_err(|why| {
            let text = format!("The rows that database {name} never shipped cannot be read: {why}");
            refused(text, "If this persists, save its tables with dbExport, destroy it, and create a new standby")
        })
    }
}
