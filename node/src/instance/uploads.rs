//! Both ends of the request with which the active manager has an instance upload backup chunks.
//!
//! Each instance uploads the replica sets that it leads, with its own credentials and key file. A failure is no error
//! of the job: the manager then uploads those sets itself.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_async_trait::async_trait;
use quorate_backup::{Assignment, Error, Replicas, Repository, UploadResult};
use quorate_data::Database;
use quorate_management::DatabaseNumber;
use quorate_management::model::backup::BackupLocation;
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{Class, Identity, Service};
use serde::{Deserialize, Serialize};
use tokio_util::task::AbortOnDropHandle;

use super::backups::open;
use super::databases::DatabaseRegistry;

pub(super) const SERVICE: u8 = FIRST_FREE_SERVICE + 8;

/// The time for one assignment. The manager waits a little longer, so that the instance has given up by then.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_TIMEOUT: Duration = UPLOAD_TIMEOUT.saturating_add(Duration::from_secs(5));

/// An instance whose upload has failed is not asked again by the same job for this long. It may lack access to the
/// location in a way that shows only as a timeout, which must not delay every increment of a continuous backup.
const RETRY_AFTER: Duration = Duration::from_mins(10);

#[derive(Serialize, Deserialize)]
struct Request {
    database: DatabaseNumber,
    location: BackupLocation,
    assignment: Assignment,
}

async fn run_assignment(
    assignment: &Assignment,
    repository: &Repository,
    database: &Database,
) -> Result<UploadResult, Error> {
    assignment.execute(repository, &*database.view_at(&assignment.epoch).await?).await
}

/// The manager's end, for one job.
pub(super) struct LeaderUploads<'a> {
    pub(super) database: &'a Database,
    pub(super) name: &'a str,
    pub(super) location: &'a BackupLocation,
    pub(super) repository: &'a Repository,
    /// When each instance last failed.
    pub(super) failures: Mutex<BTreeMap<u32, Instant>>,
}

impl LeaderUploads<'_> {
    async fn request_upload(&self, instance: u32, assignment: &Assignment) -> anyhow::Result<UploadResult> {
        let peers = self.database.router().peers();
        if instance == peers.identity().instance {
            return Ok(run_assignment(assignment, self.repository, self.database).await?);
        }
        let request = Request {
            database: self.database.number(),
            location: self.location.clone(),
            assignment: assignment.clone(),
        };
        let call = peers.call(instance, Class::Bulk, SERVICE, postcard::to_vec(&request)?.into());
        Ok(postcard::from_bytes(&tokio::time::timeout(RESPONSE_TIMEOUT, call).await??)?)
    }
}

#[async_trait]
impl Replicas for LeaderUploads<'_> {
    fn split_cursor(&self, cursor: &[u8]) -> Result<BTreeMap<u32, Vec<u8>>, Error> {
        self.database.split_backup_cursor(cursor)
    }

    fn merge_cursors(&self, cursors: &BTreeMap<u32, Vec<u8>>) -> Result<Vec<u8>, Error> {
        Database::merge_backup_cursors(cursors)
    }

    async fn upload(&self, instance: u32, assignment: &Assignment) -> Option<UploadResult> {
        if self.failures.lock().get(&instance).is_some_and(|at| at.elapsed() < RETRY_AFTER) {
            return None;
        }
        let note = |error: &anyhow::Error| {
            self.failures.lock().insert(instance, Instant::now());
            let (database, why) = (self.name, error.to_string());
            tracing::info!(
                database,
                instance,
                ?why,
                "an instance cannot upload its part of a backup; the manager will"
            );
        };
        self.request_upload(instance, assignment).await.inspect_err(note).ok()
    }
}

/// The repositories of the attempts in progress, by database. Opening one builds clients and fetches credentials.
type Repositories = Mutex<BTreeMap<DatabaseNumber, (String, Repository)>>;

/// The uploading instance's end.
pub(super) struct Receiver {
    pub(super) databases: Weak<DatabaseRegistry>,
    /// The runtime that reads rows. It is not the consensus runtime.
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) repositories: Arc<Repositories>,
}

async fn serve(
    message: Bytes,
    databases: Weak<DatabaseRegistry>,
    open_repositories: Arc<Repositories>,
) -> anyhow::Result<Bytes> {
    let Request { database: number, location: place, assignment } = postcard::from_bytes(&message)?;
    let database = databases.upgrade().and_then(|databases| databases.by_number(number));
    let database = database.ok_or_else(|| anyhow::anyhow!("the database is not known here"))?;
    let cached = open_repositories.lock().remove(&number).filter(|(attempt, _)| attempt == assignment.attempt());
    let repository = match cached {
        Some((_, repository)) => repository,
        None => open(&place).await?,
    };
    let uploaded = run_assignment(&assignment, &repository, &database).await?;
    if !uploaded.is_last() {
        open_repositories.lock().insert(number, (assignment.attempt().to_owned(), repository));
    }
    Ok(postcard::to_vec(&uploaded)?.into())
}

impl Service for Receiver {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let work = serve(message, self.databases.clone(), self.repositories.clone());
        let work = AbortOnDropHandle::new(self.runtime.spawn(work));
        let response = async move { tokio::time::timeout(UPLOAD_TIMEOUT, work).await?? };
        Box::pin(async move { response.await.map_err(|error| error.to_string()) })
    }
}
