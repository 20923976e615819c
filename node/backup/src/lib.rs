//! Backups: a database as it was at an epoch, in a directory or a bucket.
//!
//! A backup is a [`Manifest`] that names *chunks* of rows as they are stored, each with its slot; so it can be put into any number of replica sets, and by
//! any later program. An incremental one has what differs from the one before it. It exists once its manifest does, which is written last.
//!
//! This crate knows no SQL and no transactions: a database is a [`Source`] or a [`Destination`]. Read in this order: `manifest` (what is stored), `seal`
//! (each object's bytes), `location`, `cloud`, `repository`, `listing` and `origins` (where), `take`, `upload`,
//! `restore`, and then `check`, `expiry` and `maintenance`.

mod check;
mod cloud;
mod error;
mod expiry;
mod listing;
mod location;
mod maintenance;
mod manifest;
mod origins;
mod repository;
mod restore;
mod seal;
mod take;
#[cfg(test)]
mod tests;
mod upload;

use quorate_async_trait::async_trait;

pub use error::Error;
pub use expiry::{Losses, Retention};
pub use manifest::{Epoch, Manifest, Name, Origin, Record};
pub use repository::{Repository, uploaded_bytes};
pub use restore::{Chain, Destination};
pub use take::{BackupWriter, Kind, Source, View};
pub use upload::{Assignment, Replicas, UploadResult};

/// Whoever watches a backup or a restore, and may hold it back.
#[async_trait]
pub trait JobMonitor: Send + Sync {
    /// It begins with a backup, of which so many rows are `done` before; `rows` are all, if that is known.
    fn begin(&self, epoch: &Epoch, done: u64, rows: Option<u64>);

    /// So many rows, and bytes of the repository, were gone through since the last call. The work goes on when this returns.
    async fn throttle(&self, rows: u64, bytes: u64);

    /// Whether somebody reads backups of this repository, so that none may expire now.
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
