//! Backups of a database at an epoch, in a directory or a bucket.
//!
//! A backup is a [`Manifest`] that names *chunks* of rows in their on-disk format. Each row has its slot, so any later
//! version can restore it into any number of replica sets. An incremental backup has the differences from the previous
//! one. A backup exists once its manifest does, which is written last.
//!
//! This crate knows no SQL and no transactions: a database is a [`Source`] or a [`Destination`]. Read in this order:
//! `manifest` (the stored types), `seal` (each object's bytes), `location`, `cloud`, `repository`, `listing` and
//! `origins` (storage), `take`, `upload`, `concurrent`, `restore`, `size`, then `check`, `expiry` and `maintenance`,
//! and for standby databases `markers` and `follow`.

mod check;
mod cloud;
mod concurrent;
mod error;
mod expiry;
mod follow;
mod keys;
mod listing;
mod location;
mod maintenance;
mod manifest;
mod markers;
mod origins;
mod repository;
mod restore;
mod seal;
mod size;
mod take;
#[cfg(test)]
mod tests;
mod upload;

use quorate_async_trait::async_trait;

pub use concurrent::ConcurrentFulls;
pub use error::Error;
pub use expiry::{Losses, Retention};
pub use follow::{Batch, CatalogChange, Follower, with_timeout};
pub use manifest::{Epoch, Manifest, Name, Origin, Position, Promotion, Record};
pub use repository::{Repository, uploaded_bytes};
pub use restore::{Chain, Destination, Loaders, Share};
pub use take::{BackupWriter, Kind, Source, View};
pub use upload::{Assignment, Replicas, UploadResult};

/// Observes a backup or a restore, and may throttle it.
#[async_trait]
pub trait JobMonitor: Send + Sync {
    /// Work on a backup begins, with `done` rows already processed. `rows` is the total, if it is known.
    fn begin(&self, epoch: &Epoch, done: u64, rows: Option<u64>);

    /// Reports the rows and repository bytes processed since the last call. The work continues when this returns.
    async fn throttle(&self, rows: u64, bytes: u64);

    /// Whether another job reads backups of this repository, so that none may expire now.
    fn has_readers(&self) -> bool {
        false
    }

    /// Whether the next backup must be a full one instead of building on `base`.
    fn rejects_base(&self, _base: &Manifest) -> bool {
        false
    }

    /// The losses that retention has to respect.
    fn losses(&self) -> Losses {
        Losses::default()
    }
}
