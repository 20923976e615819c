//! Which backups go when new ones have come. They go by *chains*, a full one with those that build on it; and only those of the database itself, not
//! those of an earlier one that had its name, nor those that cannot be read.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::Error;
use crate::manifest::{Manifest, Name};
use crate::repository::Repository;
use crate::take::readable;

/// What stays; both hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keep {
    /// The newest chains, so many; at least one.
    pub chains: usize,
    /// What it takes to restore the database as it was at any time so long before its newest backup.
    pub time: Duration,
}

impl Repository {
    /// `newest` has just been written.
    pub(crate) async fn expire(&self, keep: Keep, newest: &Manifest) -> Result<(), Error> {
        let names = self.list().await?;
        let mut left = BTreeSet::from_iter(names.iter().map(|name| name.sequence));
        let (mut later, mut is_covered) = (0, false);
        for chain in names.chunk_by(|_, next: &Name| !next.is_full).rev() {
            if readable(self.manifest(chain[0]).await)?.is_none_or(|first| first.origin != newest.origin) {
                continue;
            }
            if later >= keep.chains && is_covered {
                // The newest first and the chunks last: whatever is listed can be restored, wherever this ends.
                for name in chain.iter().rev() {
                    self.delete_manifest(*name).await?;
                    left.remove(&name.sequence);
                }
            }
            later += 1;
            is_covered |= Duration::from_millis(newest.epoch.time_ms.saturating_sub(chain[0].time_ms)) >= keep.time;
        }
        self.delete_chunks(|sequence| sequence < newest.sequence && !left.contains(&sequence)).await
    }
}
