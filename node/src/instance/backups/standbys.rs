//! What a continuous backup does for the standbys that follow it: it ships the last commits of a demoted primary,
//! notices a promotion, and keeps up with a redistribution.

use std::sync::Arc;
use std::time::Duration;

use quorate_backup::{BackupWriter, Error, Position, Repository, Source as _};
use quorate_levels::Feature;
use quorate_management::commands::standby::Change;
use quorate_management::model::backup::{Standby, State};
use quorate_management::model::descriptor::GridDescriptor;
use quorate_management::model::standby::Phase;
use quorate_management::{DatabaseNumber, Model};
use quorate_txn::failpoint;

use super::{Backups, JobTask, POLL_INTERVAL, SHIP_EVERY, catch_panic, open};
use crate::instance::standbys::{propose, standby_id};

/// How long a redistribution waits for a failing backup. After that, the backup begins a new chain.
const SHIPPING_TIMEOUT: Duration = Duration::from_secs(300);

impl Backups {
    /// The runs of the continuous backups that can go on with increments through a redistribution.
    pub(crate) fn shipping(model: &Model, number: DatabaseNumber) -> Vec<u64> {
        let backups = model.databases.get(&number).map(|database| &database.backups);
        let backups = backups.filter(|it| model.level >= Feature::Standbys.level() && !it.are_suspended());
        let jobs = backups.into_iter().flat_map(|backups| &backups.jobs);
        let running = jobs.filter(|job| job.is_continuous() && job.state == State::Running && job.last_good.is_some());
        running.map(|job| job.run).collect()
    }

    /// Waits until each [such backup](Backups::shipping) has shipped an epoch that is created after this call.
    pub(crate) async fn await_shipping(&self, model: impl Fn() -> Arc<Model>, number: DatabaseNumber) {
        let mut wanted = None;
        let shipped = async {
            for run in Backups::shipping(&model(), number) {
                while Backups::shipping(&model(), number).contains(&run) {
                    let task = self.tasks.lock().get(&(run, false)).map(|(task, _)| task.clone());
                    if let Some(task) = task {
                        if wanted.is_none() {
                            wanted = task.source().create_epoch().await.ok().map(|epoch| epoch.number);
                        }
                        let reached = task.progress.lock().last_good.as_ref().map(|good| good.epoch);
                        if wanted.is_some() && reached >= wanted {
                            break;
                        }
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        };
        if tokio::time::timeout(SHIPPING_TIMEOUT, shipped).await.is_err() {
            tracing::warn!(database = number, "the distribution goes on without waiting for a continuous backup");
        }
    }
}

impl JobTask {
    /// The database's standby record, if that keeps this job from taking its next backup.
    pub(super) fn standby(&self) -> Option<Standby> {
        let model = self.manager.last_known();
        let standby = model.databases.get(&self.number)?.backups.standby.as_ref()?;
        let is_followed = standby.request.location.location == self.job.request.location.location;
        (standby.suspends_backups() || (standby.phase == Phase::Demoting && is_followed)).then(|| standby.clone())
    }

    /// Stops all writers, ships their last commits, and makes the database follow its own backup.
    pub(super) async fn demote(
        &self,
        serial: u64,
        writer: &mut BackupWriter<'_>,
        repository: &Repository,
    ) -> Result<(), Error> {
        if self.database.standby_position().await?.is_none() {
            self.database.set_read_only(serial, true).await?;
            failpoint::hit("standby.fenced");
            let last = writer.take_final().await?;
            failpoint::hit("standby.shipped");
            self.database.begin_following(serial, Position::of(&last)).await?;
        }
        let Some(position) = self.database.standby_position().await? else { return Ok(()) };
        let mut described: Option<GridDescriptor> = None;
        self.save_description(repository, &mut described).await?;
        repository.put_follower(&standby_id(&self.manager.last_known(), self.number), Some(position.name)).await?;
        repository.put_demotion(&self.origin.identity, position.name).await?;
        failpoint::hit("standby.demoted");
        // An operator may have undone the demotion while the location was slow.
        let model = self.manager.last_known();
        let standby = model.databases.get(&self.number).and_then(|database| database.backups.standby.as_ref());
        if standby.is_none_or(|standby| standby.phase == Phase::Resuming) {
            return repository.delete_demotion(&self.origin.identity, position.name).await;
        }
        let roles = described.into_iter().flat_map(|description| description.grid.roles.into_keys()).collect();
        propose(&self.manager, self.number, Change::Joined { serial, roles }).await
    }

    /// Checks for a promotion, also while the job is paused or failing. The job reports the errors of the location.
    pub(super) async fn watch_for_promotion(&self) -> ! {
        if !self.job.is_continuous() {
            std::future::pending::<()>().await;
        }
        let mut repository = None;
        loop {
            if repository.is_none() && self.manager.last_known().level >= Feature::Standbys.level() {
                repository = catch_panic(open(&self.job.request.location)).await.ok();
            }
            if let Some(repository) = &repository
                && let Err(Error::Superseded) = catch_panic(repository.check_not_superseded(&self.origin)).await
            {
                self.report_superseded().await;
            }
            tokio::time::sleep(SHIP_EVERY).await;
        }
    }

    /// Makes the database read-only. The job stays open, for the time when the database is promoted again.
    pub(super) async fn report_superseded(&self) {
        let model = self.manager.last_known();
        if model.databases.get(&self.number).is_some_and(|database| database.backups.lineage == self.origin.lineage) {
            tracing::warn!(database = self.name, "a standby has been promoted in place of this database");
            drop(propose(&self.manager, self.number, Change::Superseded { run: self.job.run }).await);
        }
    }
}
