//! The active manager's part of `CREATE DATABASE`: one task for each database that is being created.
//!
//! A task waits for the replica sets, fills the database and reports `Complete` or `Abort`. The next active manager
//! repeats the work for an empty database, and aborts a copy that has begun.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_data::Database;
use quorate_management::commands::databases::Change;
use quorate_management::model::options::{Creation, RequestId};
use quorate_management::{Command, DatabaseNumber, Model};
use quorate_platform::Tasks;
use tokio_util::task::AbortOnDropHandle;

use super::databases::DatabaseRegistry;
use super::panics::{self, END_PROCESS};
use crate::management::group::{ManagementGroup, now_ms};
use crate::management::membership::ManagementMembership;

/// How long the replica sets of a new database may take to get their majorities.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// The polling interval for the model while a creation is in progress.
const POLL: Duration = Duration::from_millis(25);

/// Starts the task that starts and ends the creations' tasks.
pub(super) fn start(tasks: &Tasks, management: &Arc<ManagementMembership>, databases: &Arc<DatabaseRegistry>) {
    let (state, tick) = ((BTreeMap::new(), management.clone(), databases.clone()), |_: &_| {
        quorate_raft::aligned_tick(quorate_raft::IDLE_TICK)
    });
    tasks.every("database_creation", END_PROCESS, state, tick, |(running, management, databases)| {
        Box::pin(async { reconcile(running, management, databases) })
    });
}

fn reconcile(
    tasks: &mut BTreeMap<RequestId, AbortOnDropHandle<()>>,
    management: &ManagementMembership,
    databases: &Arc<DatabaseRegistry>,
) {
    let Some(manager) = management.active_member() else { return tasks.clear() };
    tasks.retain(|_, task| !task.is_finished());
    let model = manager.last_known();
    for database in model.databases.values().filter_map(|database| model.being_created(database.request?)) {
        let (Some(request), Some(creation)) = (database.request, &database.creation) else { continue };
        tasks.entry(request).or_insert_with(|| {
            let task = Task {
                manager: manager.clone(),
                databases: databases.clone(),
                request,
                number: database.number,
                name: database.name.clone(),
                creation: creation.clone(),
            };
            AbortOnDropHandle::new(tokio::spawn(task.run()))
        });
    }
}

struct Task {
    manager: Arc<ManagementGroup>,
    databases: Arc<DatabaseRegistry>,
    request: RequestId,
    number: DatabaseNumber,
    name: String,
    creation: Creation,
}

impl Task {
    async fn run(self) {
        let request = self.request;
        let result = tokio::select! {
            result = panics::catch(self.fill()) => result.unwrap_or_else(|panic| Err(panic.0)),
            reason = self.wait_for_failure() => Err(reason),
        };
        let outcome = match result {
            Ok(()) => Change::Complete { request },
            Err(reason) => {
                tracing::info!(database = self.name, ?reason, "database not created");
                Change::Abort { request, reason }
            }
        };
        self.propose(outcome).await;
        if let Some(template) = self.creation.template.and_then(|template| self.databases.by_number(template)) {
            template.release_template(request).await;
        }
    }

    /// Retries until the change is applied. The task is aborted if this instance is no longer the active manager.
    async fn propose(&self, change: Change) {
        while let Err(error) =
            self.manager.propose(Command::Databases { change: change.clone(), at_ms: now_ms() }).await
        {
            tracing::debug!(database = self.name, %error, "cannot record a database's creation yet; will retry");
            tokio::time::sleep(quorate_raft::IDLE_TICK).await;
        }
    }

    /// Whether the replica sets are ready, or why the creation cannot succeed.
    fn is_ready(&self, model: &Model) -> Result<bool, String> {
        let database = model.being_created(self.request).ok_or("it was aborted")?;
        let is_gone = |template| model.databases.get(&template).is_none_or(|template| template.is_hidden());
        if self.creation.template.is_some_and(is_gone) {
            return Err("its template was dropped".to_owned());
        }
        model.is_ready_to_fill(database)
    }

    async fn wait_for_failure(&self) -> String {
        loop {
            if let Err(reason) = self.is_ready(&self.manager.last_known()) {
                return reason;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn wait_until_loaded(&self) -> Arc<Database> {
        loop {
            if self.is_ready(&self.manager.last_known()) == Ok(true)
                && let Some(database) = self.databases.by_number(self.number)
            {
                return database;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn fill(&self) -> Result<(), String> {
        let database = tokio::time::timeout(LOAD_TIMEOUT, self.wait_until_loaded())
            .await
            .map_err(|_| "a replica set has no majority, because too many instances are down or slow")?;
        if let Some(template) = self.creation.template {
            self.propose(Change::Claim { request: self.request, worker: rand::random() }).await;
            self.is_ready(&self.manager.last_known())?;
            let template = self.databases.by_number(template).ok_or("its template was dropped")?;
            database.copy_from(&template, self.request).await.map_err(|error| format!("copying failed: {error}"))?;
        }
        database.initialize(&self.name, self.creation.owner.as_deref()).await.map_err(|error| error.message.clone())
    }
}
