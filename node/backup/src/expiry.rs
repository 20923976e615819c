//! Deletes backups, by retention or on an operator's request.
//!
//! Backups are deleted by *chains*: a full backup with the incremental ones that build on it. Retention deletes only
//! chains of the database itself. It spares those of an earlier database with the same name, unreadable ones, those
//! that a standby still needs, and the last chain before each [loss of rows](Losses).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::Error;
use crate::listing::ALL;
use crate::manifest::{Epoch, Manifest, Name, Origin};
use crate::markers::MARKERS;
use crate::repository::{BACKUPS, CHUNKS, DESCRIPTIONS, PENDING, PENDING_FULL, Repository};
use crate::take::readable;

/// Manifests that are deleted together: the size of a bulk request to S3.
const BATCH: usize = 1000;

/// A retention policy. A chain is kept if either field needs it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Number of latest chains; at least one.
    pub chains: usize,
    /// The database can be restored to any time in this period before its latest backup.
    pub time: Duration,
}

/// The evictions, bootstraps from a survivor, and rollbacks of a database.
///
/// A loss is identified twice. Its replica set identifies it independently of clocks, and its time does so for a
/// replica set that no backup contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// The replica sets that were lost.
    pub sets: Vec<u32>,
    /// The times of the recoveries, in milliseconds since 1970.
    pub times_ms: Vec<u64>,
}

impl Losses {
    /// Removes the losses that an epoch precedes, and returns whether there were any.
    fn take_later(&mut self, epoch: &Epoch) -> bool {
        let before = self.sets.len() + self.times_ms.len();
        self.sets.retain(|set| !epoch.sets.contains(set));
        self.times_ms.retain(|time| *time < epoch.time_ms);
        self.sets.len() + self.times_ms.len() < before
    }
}

fn chains(names: &[Name]) -> impl DoubleEndedIterator<Item = &[Name]> {
    names.chunk_by(|_, next| !next.is_full)
}

impl Repository {
    /// Applies a retention policy to the backups up to `latest`, which the caller has written or checked.
    pub(crate) async fn expire(&self, keep: Retention, mut losses: Losses, latest: &Manifest) -> Result<(), Error> {
        // `losses` may not know of a loss that precedes a later backup.
        let names = self.list_range(0..latest.sequence + 1).await?;
        let (mut candidates, followed) = (names.clone(), self.oldest_followed().await?.unwrap_or(u64::MAX));
        let is_own = |origin: &Origin| origin.identity == latest.origin.identity;
        // The chains of two concurrent writers are interleaved.
        if names.windows(2).any(|pair| pair[0].sequence == pair[1].sequence) {
            let mut runs = self.origins(&names).await?;
            runs.retain(|(origin, _)| origin.as_ref().is_some_and(is_own));
            candidates = runs.into_iter().flat_map(|(_, run)| run).collect();
        }
        let (mut expired, mut later, mut is_covered) = (Vec::new(), 0, false);
        for chain in chains(&candidates).rev() {
            let first = readable(self.manifest(chain[0]).await)?;
            let Some(first) = first.filter(|first| is_own(&first.origin)) else { continue };
            let precedes_loss = losses.take_later(&first.epoch);
            if later >= keep.chains && is_covered && !precedes_loss && chain.iter().all(|it| it.sequence < followed) {
                expired.push(chain);
            }
            later += 1;
            is_covered |= Duration::from_millis(latest.epoch.time_ms.saturating_sub(chain[0].time_ms)) >= keep.time;
        }
        self.delete_chains(&names, &expired, latest.sequence).await
    }

    /// Deletes the chains that end before a time, except the latest chain; without a time, everything. Returns the
    /// deleted backups, the oldest first. Needs no key. In a folder that databases share, `only` limits it to the
    /// backups of some of them.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub async fn delete_backups(
        &self,
        only: Option<&BTreeSet<Name>>,
        before_ms: Option<u64>,
        is_dry_run: bool,
    ) -> Result<Vec<Name>, Error> {
        let names = self.list().await?;
        let own = Vec::from_iter(names.iter().copied().filter(|name| only.is_none_or(|only| only.contains(name))));
        let mut selected = Vec::from_iter(chains(&own));
        // Another database may be writing the chunks of a later backup.
        let mut end = if only.is_some() { own.last().map_or(0, |last| last.sequence + 1) } else { ALL.end };
        if let Some(before) = before_ms {
            end = selected.pop().map_or(0, |latest| latest[0].sequence);
            selected.retain(|chain| chain.iter().all(|name| name.time_ms < before));
        }
        if !is_dry_run {
            self.delete_chains(&names, &selected, end).await?;
            if before_ms.is_none() && only.is_none() {
                self.delete_range(DESCRIPTIONS, ALL).await?;
                self.delete_range(MARKERS, ALL).await?;
                self.delete(PENDING).await?;
                self.delete(PENDING_FULL).await?;
            }
        }
        Ok(selected.concat())
    }

    /// Deletes some chains of `all`, and then every chunk below the sequence number `end` that has no manifest.
    async fn delete_chains(&self, all: &[Name], chains: &[&[Name]], end: u64) -> Result<(), Error> {
        let mut remaining = BTreeSet::from_iter(all);
        for chain in chains {
            // A chain is deleted from its end, so an interruption leaves at most one batch of unusable manifests.
            for batch in chain[1..].rchunks(BATCH).chain([&chain[..1]]) {
                self.delete_all(BACKUPS, batch.iter().rev().map(Name::to_string).collect()).await?;
            }
            for name in *chain {
                remaining.remove(name);
            }
        }
        let mut start = 1;
        for sequence in remaining.iter().map(|name| name.sequence).filter(|sequence| *sequence < end).chain([end]) {
            self.delete_range(CHUNKS, start..sequence).await?;
            start = sequence.saturating_add(1);
        }
        Ok(())
    }
}
