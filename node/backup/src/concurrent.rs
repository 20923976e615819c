//! The full backups of a continuous job, which run beside its increments so that these never pause.
//!
//! A concurrent full backup *repeats* an incremental one: it has the same sequence number and epoch. The increments
//! that follow name the incremental one as their parent, and build on either.
//!
//! ```text
//! 1 full ─ 2 ─ 3 ─ 4 ─ 5 ─ 6 ─ 7        a standby applies every increment
//!              3 full ┄┄┄┄┄┄ stored     from then on, a restore of 7 needs only 3 full and 4 to 7
//! ```
//!
//! The repeated increment has a catalog chunk of its own, so nothing after it needs an object of the old chain.

use tokio::sync::watch;

use crate::check::ChainCheck;
use crate::repository::{CHUNKS, PENDING_FULL};
use crate::take::{PendingBackup, readable};
use crate::{BackupWriter, Epoch, Error, Manifest, Name};

#[derive(Clone, Default)]
enum State {
    /// The writer of full backups is taking one, or looking for an unfinished one.
    #[default]
    Busy,
    Idle,
    /// This increment is to be repeated.
    Requested(Name, Epoch),
    Finished(Box<Manifest>),
}

/// Connects the writer of increments with the writer of full backups, for one attempt at a job.
#[derive(Default)]
pub struct ConcurrentFulls(watch::Sender<State>);

impl ConcurrentFulls {
    /// Whether a full backup is being taken.
    #[must_use]
    pub fn is_running(&self) -> bool {
        matches!(*self.0.borrow(), State::Busy | State::Requested(..))
    }

    pub(crate) fn is_idle(&self) -> bool {
        matches!(*self.0.borrow(), State::Idle)
    }

    pub(crate) fn request(&self, increment: &Manifest) {
        self.0.send_replace(State::Requested(increment.name(), increment.epoch.clone()));
    }

    pub(crate) fn take_finished(&self) -> Option<Manifest> {
        let State::Finished(full) = self.0.borrow().clone() else { return None };
        self.0.send_replace(State::Idle);
        Some(*full)
    }

    async fn next_request(&self) -> (Name, Epoch) {
        let mut states = self.0.subscribe();
        loop {
            let state = states.borrow_and_update().clone();
            if let State::Requested(name, epoch) = state {
                return (name, epoch);
            }
            states.changed().await.expect("the sender outlives this call");
        }
    }
}

impl BackupWriter<'_> {
    /// Takes the full backups that another writer [requests](BackupWriter::with_concurrent_fulls). The source of this
    /// writer must have a hold of its own.
    ///
    /// # Errors
    /// The errors of the repository and the database. The next call resumes an unfinished backup.
    pub async fn take_concurrent_fulls(mut self, fulls: &ConcurrentFulls) -> Result<!, Error> {
        self.progress_record = PENDING_FULL;
        let mut finished = self.resume_full().await?;
        loop {
            self.source.hold(&[]).await?;
            fulls.0.send_replace(finished.map_or(State::Idle, |full| State::Finished(Box::new(full))));
            let (increment, epoch) = fulls.next_request().await;
            let taken = async { self.fill(self.begin(increment.sequence, None, epoch, false).await?).await }.await;
            finished = self.unless_expired(increment, taken).await?;
        }
    }

    async fn resume_full(&self) -> Result<Option<Manifest>, Error> {
        let pending = readable(self.repository.without_old_keys().read::<PendingBackup>(PENDING_FULL).await)?;
        let Some(pending) = pending else { return Ok(None) };
        let (manifest, increment) = (&pending.manifest, Name { is_full: false, ..pending.manifest.name() });
        if self.repository.has(manifest.name()).await? {
            return Ok(None);
        }
        let can_resume = (manifest.run, &manifest.origin) == (self.run, &self.source.origin())
            && self.repository.has(increment).await?
            && ChainCheck::can_resume(self.repository, manifest).await?
            && self.source.hold(&[&manifest.epoch]).await?;
        let taken = if can_resume { self.resume(pending).await } else { Err(Error::EpochGone) };
        self.unless_expired(increment, taken).await
    }

    /// Gives up a full backup whose epoch is gone, as after a redistribution, and frees its space.
    async fn unless_expired(&self, increment: Name, taken: Result<Manifest, Error>) -> Result<Option<Manifest>, Error> {
        if !matches!(taken, Err(Error::EpochGone)) {
            return taken.map(Some);
        }
        // The location may forbid deleting. Leftovers only take space.
        if self.repository.delete(PENDING_FULL).await.is_ok()
            && let Some(kept) = readable(self.repository.manifest(increment).await)?
        {
            let stored = self.repository.scan(CHUNKS, increment.sequence..increment.sequence + 1).await?;
            let mut unused = Vec::from_iter(stored.into_iter().map(|entry| entry.name));
            unused.retain(|name| kept.chunks.iter().chain([&kept.catalog]).all(|chunk| chunk.name != *name));
            self.discard(unused).await;
        }
        Ok(None)
    }
}
