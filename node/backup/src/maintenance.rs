//! The background work of a continuous backup: checking its chain, and retention.
//!
//! Both list many objects, so shipping never waits for them. Their failure is reported and does not stop shipping.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::check::ChainCheck;
use crate::{Error, Losses, Manifest, Repository, Retention};

pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(600);
const RETENTION_INTERVAL: Duration = Duration::from_secs(3600);
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The state of the check, and whether the chain is intact.
type Task = AbortOnDropHandle<(ChainCheck, Result<bool, Error>)>;

/// See the module comment. Dropping it cancels the work.
#[derive(Default)]
pub(crate) struct Maintenance {
    task: Option<Task>,
    check: ChainCheck,
    /// First sequence number of the chain that the last task was started for.
    chain: u64,
    /// `None` if it is due.
    next_check: Option<Instant>,
    next_retention: Option<Instant>,
    /// The failure of the last task.
    pub(crate) error: Option<Error>,
}

impl Maintenance {
    /// Starts the work that is due, unless a task is running.
    pub(crate) fn start(&mut self, repository: &Repository, latest: &Manifest, retention: Option<(Retention, Losses)>) {
        if self.task.is_some() {
            return;
        }
        if self.chain != latest.first_sequence() {
            (self.chain, self.next_check, self.next_retention) = (latest.first_sequence(), None, None);
        }
        let now = Instant::now();
        if self.next_check.is_some_and(|next| now < next) {
            return;
        }
        self.next_check = Some(now + CHECK_INTERVAL);
        let retention = retention.filter(|_| self.next_retention.is_none_or(|next| now >= next));
        if retention.is_some() {
            self.next_retention = Some(now + RETENTION_INTERVAL);
        }
        let (repository, latest, mut check) = (repository.clone(), latest.clone(), std::mem::take(&mut self.check));
        self.task = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let result = match (check.run(&repository, &latest, usize::MAX).await, retention) {
                (Ok(true), Some((keep, losses))) => repository.expire(keep, losses, &latest).await.map(|()| true),
                (result, _) => result,
            };
            (check, result)
        })));
    }

    /// Collects a finished task. Returns whether it found the chain of `latest` to be broken.
    pub(crate) async fn has_found_damage(&mut self, latest: &Manifest) -> bool {
        let Some(task) = self.task.take_if(|task| task.is_finished()) else { return false };
        let result;
        (self.check, result) = task.await.unwrap_or_else(|error| (ChainCheck::default(), Err(error.into())));
        self.error = result.clone().err();
        if self.error.is_some() {
            (self.next_check, self.next_retention) = (Some(Instant::now() + RETRY_INTERVAL), None);
        }
        result == Ok(false) && self.chain == latest.first_sequence()
    }
}
