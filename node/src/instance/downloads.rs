//! Both ends of the request with which the active manager has an instance load a share of a restore.
//!
//! The instances that lead the database's replica sets take part, with their own credentials and key files. A failure
//! is no error of the job: the manager then loads that share itself, and asks the instance again after a pause.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_async_trait::async_trait;
use quorate_backup::{Error, Loaders, Repository, Share};
use quorate_data::{Database, RestoreDestination};
use quorate_management::DatabaseNumber;
use quorate_management::model::backup::BackupLocation;
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{Class, Identity, Service};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::backups::open;
use super::databases::DatabaseRegistry;

pub(super) const SERVICE: u8 = FIRST_FREE_SERVICE + 9;

/// The time for one share. One that is loaded late does no harm, since the restore's position guards its writes.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// An instance that has failed gets no share for this long. The pause grows with each further failure in a row, because
/// an instance may be unable to read the location at all. All loaders wait for a share that hangs, so the pause is also
/// at least [`PAUSE_PER_DELAY`] times what the share took.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const PAUSE_GROWTH: u32 = 4;
const PAUSE_PER_DELAY: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_hours(1);

#[derive(Default)]
struct Failures {
    /// The instances whose last share has failed, each with the time of that failure and its pause.
    pauses: BTreeMap<u32, (Instant, Duration)>,
}

impl Failures {
    fn record(&mut self, instance: u32, has_failed: bool, during: Range<Instant>) {
        let last = self.pauses.remove(&instance);
        if has_failed {
            let pause = last.map_or(FIRST_PAUSE, |(_, pause)| pause * PAUSE_GROWTH);
            let pause = pause.max((during.end - during.start) * PAUSE_PER_DELAY);
            self.pauses.insert(instance, (during.end, pause.min(PAUSE_MAX)));
        }
    }

    /// The `leaders` that are not paused.
    fn loaders(&self, leaders: BTreeSet<u32>, now: Instant) -> Vec<u32> {
        let is_paused = |instance: &u32| self.pauses.get(instance).is_some_and(|(at, pause)| now < *at + *pause);
        leaders.into_iter().filter(|instance| !is_paused(instance)).collect()
    }
}

/// From feature level 5 on.
#[derive(Serialize, Deserialize)]
struct Request {
    /// Identifies the attempt at the restore.
    attempt: u64,
    database: DatabaseNumber,
    location: BackupLocation,
    share: Share,
}

async fn load_share(share: &Share, repository: &Repository, database: &Database) -> Result<(), Error> {
    share.load(repository, &RestoreDestination::at(database, &share.epoch, 0)).await
}

/// The manager's end, for one attempt at a restore.
pub(super) struct LeaderLoads<'a> {
    database: &'a Database,
    name: &'a str,
    location: &'a BackupLocation,
    repository: &'a Repository,
    /// Whether the job has a bandwidth limit, which a whole round of shares would exceed in bursts.
    is_throttled: &'a (dyn Fn() -> bool + Sync),
    attempt: u64,
    failures: Mutex<Failures>,
}

impl<'a> LeaderLoads<'a> {
    pub(super) fn new(
        (database, name): (&'a Database, &'a str),
        (location, repository): (&'a BackupLocation, &'a Repository),
        is_throttled: &'a (dyn Fn() -> bool + Sync),
    ) -> Self {
        LeaderLoads {
            database,
            name,
            location,
            repository,
            is_throttled,
            attempt: rand::random(),
            failures: Mutex::default(),
        }
    }

    async fn request_load(&self, instance: u32, share: &Share) -> anyhow::Result<()> {
        let peers = self.database.router().peers();
        if instance == peers.identity().instance {
            return Ok(load_share(share, self.repository, self.database).await?);
        }
        let (database, location) = (self.database.number(), self.location.clone());
        let request = Request { attempt: self.attempt, database, location, share: share.clone() };
        let call = peers.call(instance, Class::Bulk, SERVICE, postcard::to_vec(&request)?.into());
        Ok(tokio::time::timeout(LOAD_TIMEOUT, call).await?.map(drop)?)
    }
}

#[async_trait]
impl Loaders for LeaderLoads<'_> {
    fn instances(&self) -> Vec<u32> {
        if (self.is_throttled)() {
            return Vec::new();
        }
        let leaders = self.database.restore_leaders();
        self.failures.lock().loaders(leaders, Instant::now())
    }

    async fn load(&self, instance: u32, share: &Share) -> bool {
        let began = Instant::now();
        let loaded = self.request_load(instance, share).await;
        self.failures.lock().record(instance, loaded.is_err(), began..Instant::now());
        let Err(error) = loaded else { return true };
        let (database, why) = (self.name, error.to_string());
        tracing::info!(database, instance, ?why, "an instance cannot load its share of a restore; the manager will");
        false
    }
}

/// The repository of the latest attempt. Opening one builds clients and fetches credentials.
type LastRepository = Mutex<Option<(u64, Repository)>>;

/// The loading instance's end.
pub(super) struct Receiver {
    pub(super) databases: Weak<DatabaseRegistry>,
    /// The runtime that writes rows. It is not the consensus runtime.
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) repository: Arc<LastRepository>,
}

async fn serve(message: Bytes, databases: Weak<DatabaseRegistry>, last: Arc<LastRepository>) -> anyhow::Result<Bytes> {
    let Request { attempt, database, location, share } = postcard::from_bytes(&message)?;
    let database = databases.upgrade().and_then(|databases| databases.by_number(database));
    let database = database.ok_or_else(|| anyhow::anyhow!("the database is not known here"))?;
    let cached = last.lock().clone().filter(|(known, _)| *known == attempt);
    let repository = match cached {
        Some((_, repository)) => repository,
        None => open(&location).await?,
    };
    *last.lock() = Some((attempt, repository.clone()));
    load_share(&share, &repository, &database).await?;
    Ok(Bytes::new())
}

impl Service for Receiver {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let work = serve(message, self.databases.clone(), self.repository.clone());
        let work = AbortOnDropHandle::new(self.runtime.spawn(work));
        let response = async move { tokio::time::timeout(LOAD_TIMEOUT, work).await?? };
        Box::pin(async move { response.await.map_err(|error| error.to_string()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_gets_shares_again_after_a_pause_that_grows_until_it_succeeds() {
        let (mut failures, mut now) = (Failures::default(), Instant::now());
        let failing = |seconds| (true, seconds);
        let shares = [failing(0), failing(0), failing(0), (false, 9), failing(0), failing(60), failing(0)];
        for ((has_failed, took), wanted) in shares.into_iter().zip([5, 20, 80, 0, 5, 1200, 3600]) {
            let ended = now + Duration::from_secs(took);
            failures.record(7, has_failed, now..ended);
            now = ended;
            while failures.loaders([7, 8, 9].into(), now) == [8, 9] {
                now += Duration::from_secs(1);
            }
            assert_eq!(((now - ended).as_secs(), failures.loaders([7, 8].into(), now)), (wanted, vec![7, 8]));
        }
    }
}
