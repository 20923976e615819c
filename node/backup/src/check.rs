//! Checks that a chain is complete before another backup builds on it.
//!
//! The check reads manifests and lists chunks. It finds missing and truncated objects without downloading rows. Only
//! [`Chain::verify`](crate::Chain::verify) finds damage inside a chunk.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _};

use crate::Error;
use crate::manifest::Manifest;
use crate::repository::{CHUNKS, Repository};
use crate::take::readable;

/// Manifests that are read concurrently.
const READS_MAX: usize = 16;

/// The chunks that a chain needs, as far as its manifests have been read.
#[derive(Default)]
pub(crate) struct ChainCheck {
    /// Sequence number of the chain's full backup.
    first: u64,
    /// Number of manifests that were read.
    read: usize,
    /// Size by name.
    chunks: BTreeMap<String, u64>,
}

impl ChainCheck {
    /// Whether all manifests up to `latest` exist, and all chunks of those that were read so far. Reads at most
    /// `reads_max` further manifests, the oldest first.
    pub(crate) async fn run(
        &mut self,
        repository: &Repository,
        latest: &Manifest,
        reads_max: usize,
    ) -> Result<bool, Error> {
        let sequences = latest.first_sequence()..latest.sequence + 1;
        if self.first != sequences.start {
            *self = ChainCheck { first: sequences.start, ..ChainCheck::default() };
        }
        let mut names = repository.list_range(sequences.clone()).await?;
        // The increment that a concurrent full backup repeats ends the previous chain.
        if matches!(names[..], [increment, full, ..] if increment.is_same_point(full)) {
            names.remove(0);
        }
        if !names.iter().map(|name| name.sequence).eq(sequences.clone())
            || names.last() != Some(&latest.name())
            || names.iter().skip(1).any(|name| name.is_full)
        {
            return Ok(false);
        }
        let unread = futures::stream::iter(names.into_iter().skip(self.read).take(reads_max));
        let mut manifests =
            unread.map(|name| async move { readable(repository.manifest(name).await) }).buffered(READS_MAX);
        while let Some(manifest) = manifests.try_next().await? {
            let Some(manifest) = manifest else { return Ok(false) };
            self.add(&manifest);
            self.read += 1;
        }
        self.has_chunks(repository, sequences).await
    }

    /// Whether the chunks that an unfinished backup has written still exist.
    pub(crate) async fn can_resume(repository: &Repository, unfinished: &Manifest) -> Result<bool, Error> {
        let mut check = ChainCheck::default();
        check.add(unfinished);
        check.has_chunks(repository, unfinished.first_sequence()..unfinished.sequence + 1).await
    }

    fn add(&mut self, manifest: &Manifest) {
        let chunks = manifest.chunks.iter().chain([&manifest.catalog]);
        self.chunks.extend(chunks.map(|chunk| (chunk.name.clone(), chunk.bytes)));
    }

    async fn has_chunks(&self, repository: &Repository, sequences: std::ops::Range<u64>) -> Result<bool, Error> {
        let entries = repository.scan(CHUNKS, sequences).await?;
        let stored: BTreeSet<_> = entries.iter().map(|entry| (&entry.name, &entry.bytes)).collect();
        Ok(self.chunks.iter().all(|chunk| stored.contains(&chunk)))
    }
}
