//! Finds the increments that a standby database lacks, and decides whether it may be promoted.
//!
//! A standby applies a backup only if that is of its database and builds on exactly its position. Anything else is an
//! error that names the object, and the next call meets it again: nothing is skipped. The exceptions are the backups
//! that a [promotion](crate::markers) has voided, and the abandoned branch of two concurrent writers.
//!
//! While the primary sends heartbeats, they name the latest backup, and no listing is needed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;

use crate::manifest::Chunk;
use crate::markers::{Claim, Heartbeat};
use crate::repository::BACKUPS;
use crate::restore::{is_within, read_bytes};
use crate::take::readable;
use crate::{Epoch, Error, Manifest, Name, Origin, Position, Promotion, Record, Repository};

/// The most increments in a batch.
const WINDOW: u64 = if cfg!(test) { 4 } else { 64 };
/// A batch of several increments is at most this large, as [`read_bytes`] counts.
const BATCH_BYTES: u64 = 4 << 20;
/// Objects that are read at once: small ones, and chunks of any size.
const READS_MAX: usize = 16;
const LARGE_READS_MAX: usize = 2;
/// Up to this many increments are found by their parents' names, one after another.
const UNLISTED_MAX: u64 = 4;
/// A heartbeat that has not changed for this long may not name the latest backup.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a listing that has found nothing.
const LIST_INTERVAL: Duration = Duration::from_secs(1);

/// The backups that may follow a position.
struct Timeline {
    lineage: u16,
    /// The sequence number from which on a later promotion has voided them.
    end: u64,
    /// The standby that was promoted to this lineage at the position itself.
    promoted: Option<String>,
}

/// The catalog of a batch, where it differs from that of the position.
pub struct CatalogChange {
    /// All rows.
    pub rows: Vec<Record>,
    /// The keys of those that have not changed.
    pub unchanged: BTreeSet<Bytes>,
}

/// Consecutive increments, to be applied in one transaction.
pub struct Batch {
    repository: Repository,
    /// The position that it builds on.
    pub start: Position,
    /// The position after it.
    pub end: Position,
    /// The primary's epoch at the end.
    pub epoch: Epoch,
    chunks: Vec<Chunk>,
    extents: Vec<Range<Bytes>>,
    /// How long its reader waits for one object.
    pub read_timeout: Duration,
}

/// Limits the wait for the location. A directory on a lost file server may never respond.
///
/// # Errors
/// Those of `work`, and [`Error::Storage`] after `limit`.
pub async fn with_timeout<T>(limit: Duration, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let result = tokio::time::timeout(limit, work).await;
    result.unwrap_or_else(|_| Err(Error::Storage("it does not respond".to_owned())))
}

impl Batch {
    /// The new catalog; `None` if it is unchanged.
    ///
    /// # Errors
    /// Any that names an object.
    pub async fn catalog(&self) -> Result<Option<CatalogChange>, Error> {
        if self.start.catalog.hash == self.end.catalog.hash {
            return Ok(None);
        }
        let read = |chunk| with_timeout(self.read_timeout, self.repository.chunk(chunk));
        let rows = read(&self.end.catalog).await?;
        // Without the earlier catalog, every row counts as changed.
        let earlier = readable(read(&self.start.catalog).await)?.unwrap_or_default();
        let earlier = BTreeMap::from_iter(earlier.into_iter().map(|row| (row.key, row.value)));
        let unchanged = rows.iter().filter(|row| earlier.get(&row.key) == Some(&row.value));
        Ok(Some(CatalogChange { unchanged: unchanged.map(|row| row.key.clone()).collect(), rows }))
    }

    /// The records in their order, a chunk at a time. A later one replaces an earlier one with the same key.
    pub fn records(&self) -> BoxStream<'_, Result<Vec<Record>, Error>> {
        let is_small = self.chunks.iter().map(read_bytes).sum::<u64>() <= BATCH_BYTES / READS_MAX as u64;
        let reads = futures::stream::iter(0..self.chunks.len()).map(move |index| async move {
            let mut records = self.repository.chunk(&self.chunks[index]).await?;
            records.retain(|record| is_within(&self.extents, record));
            Ok(records)
        });
        let reads = reads.buffered(if is_small { READS_MAX } else { LARGE_READS_MAX }).boxed();
        // Reads stand still while the caller writes a chunk, so only its waiting counts.
        let limited = futures::stream::try_unfold(reads, move |mut reads| async move {
            Ok(with_timeout(self.read_timeout, reads.try_next()).await?.map(|records| (records, reads)))
        });
        limited.boxed()
    }
}

/// Follows the backups of one database in a repository.
pub struct Follower {
    repository: Repository,
    identity: String,
    /// The last heartbeat, and when it was first seen.
    heartbeat: Option<(Heartbeat, Instant)>,
    next_listing: Instant,
    /// After an error, increments are listed and applied singly, so that all before the faulty one are applied.
    is_careful: bool,
}

impl Follower {
    /// `identity` is that of the [`Origin`].
    #[must_use]
    pub fn new(repository: Repository, identity: String) -> Follower {
        Follower { repository, identity, heartbeat: None, next_listing: Instant::now(), is_careful: false }
    }

    /// To be called after an error of [`Follower::poll`] or of its batch.
    pub fn note_failure(&mut self) {
        self.is_careful = true;
    }

    /// The last time at which the primary is known to have had exactly the rows of a position.
    #[must_use]
    pub fn current_ms(&self, position: &Position) -> u64 {
        let own = self.heartbeat.filter(|(heartbeat, _)| heartbeat.latest.is_same_point(position.name));
        own.map_or(0, |(heartbeat, _)| heartbeat.current_ms).max(position.name.time_ms)
    }

    /// The next increments. `None` proves that there are none only if `must_list`.
    ///
    /// # Errors
    /// Any that names an object, and [`Error::Discontinued`].
    pub async fn poll(&mut self, position: &Position, must_list: bool) -> Result<Option<Batch>, Error> {
        // The heartbeat is only a shortcut.
        let heartbeat = readable(self.repository.heartbeat(&self.identity).await)?.flatten();
        if heartbeat != self.heartbeat.map(|(known, _)| known) {
            self.heartbeat = heartbeat.map(|heartbeat| (heartbeat, Instant::now()));
        }
        let must_list = must_list || self.is_careful;
        let recent = self.heartbeat.filter(|(_, seen)| !must_list && seen.elapsed() < HEARTBEAT_TIMEOUT);
        let near = position.name.sequence..=position.name.sequence + UNLISTED_MAX;
        let recent = recent.map(|(heartbeat, _)| heartbeat).filter(|it| near.contains(&it.latest.sequence));
        let is_current = recent.is_some_and(|heartbeat| heartbeat.latest.is_same_point(position.name));
        if is_current || (recent.is_none() && !must_list && Instant::now() < self.next_listing) {
            return Ok(None);
        }
        let timeline = self.timeline(position).await?;
        let named = heartbeat.filter(|it| it.lineage == timeline.lineage).map(|it| it.latest);
        let named = named.filter(|name| (position.name.sequence + 1..timeline.end).contains(&name.sequence));
        let increments = match named.filter(|_| recent.is_some()) {
            Some(latest) => self.increments(vec![latest], position, &timeline).await?,
            None => self.list_increments(named, position, &timeline).await?,
        };
        if increments.is_empty() {
            (self.next_listing, self.is_careful) = (Instant::now() + LIST_INTERVAL, false);
        }
        Ok(self.batch(position, increments))
    }

    /// Lets the next batches have several increments again.
    pub fn note_success(&mut self) {
        self.is_careful = false;
    }

    fn batch(&self, position: &Position, increments: Vec<Manifest>) -> Option<Batch> {
        let (mut chunks, mut bytes, mut last) = (Vec::new(), 0, None);
        for mut increment in increments {
            bytes += increment.chunks.iter().map(read_bytes).sum::<u64>();
            if last.is_some() && (self.is_careful || bytes > BATCH_BYTES) {
                break;
            }
            chunks.append(&mut increment.chunks);
            last = Some(increment);
        }
        let last = last?;
        let (repository, start, end) = (self.repository.clone(), position.clone(), Position::of(&last));
        Some(Batch {
            repository,
            start,
            end,
            epoch: last.epoch,
            chunks,
            extents: last.extents,
            read_timeout: Duration::MAX,
        })
    }

    async fn timeline(&self, position: &Position) -> Result<Timeline, Error> {
        let mut timeline = Timeline { lineage: position.lineage, end: u64::MAX, promoted: None };
        while let Some(claim) = self.repository.claim(&self.identity, timeline.lineage.wrapping_add(1)).await? {
            if claim.base.is_same_point(position.name) {
                (timeline.lineage, timeline.promoted) = (timeline.lineage.wrapping_add(1), Some(claim.standby));
            } else if claim.base.sequence > position.name.sequence {
                return Ok(Timeline { end: claim.base.sequence + 1, ..timeline });
            } else {
                let why = format!(
                    "another standby was promoted at the earlier backup {}, and lacks this one's last commits \
                     (save them with dbExport)",
                    claim.base
                );
                return Err(Error::Discontinued(why));
            }
        }
        Ok(timeline)
    }

    /// `named` is a backup that must exist.
    async fn list_increments(
        &self,
        named: Option<Name>,
        position: &Position,
        timeline: &Timeline,
    ) -> Result<Vec<Manifest>, Error> {
        let mut start = position.name.sequence + 1;
        loop {
            let mut names = self.repository.list_range(start..(start + WINDOW).min(timeline.end)).await?;
            if names.is_empty() {
                names = self.repository.list_range(start..timeline.end).await?;
                names.extend(named.filter(|name| names.is_empty() && name.sequence >= start));
                names.truncate(1);
            }
            let Some(last) = names.last().copied() else { return Ok(Vec::new()) };
            let increments = self.increments(names, position, timeline).await?;
            if !increments.is_empty() {
                return Ok(increments);
            }
            start = last.sequence + 1;
        }
    }

    /// The incremental backup of this point, or else the full one. Only transient errors are the outer ones.
    async fn read(&self, name: Name) -> Result<(Name, Result<Manifest, Error>), Error> {
        let incremental = Name { is_full: false, ..name };
        let read = match self.repository.manifest(incremental).await {
            Err(Error::Missing(_)) if name.is_full => self.repository.manifest(name).await,
            read => read,
        };
        match read {
            Err(error) if error.is_transient() => Err(error),
            read => Ok((incremental, read)),
        }
    }

    /// The increments among these backups and their ancestors that follow the position without a gap. Fails if the
    /// first one that counts cannot be applied.
    async fn increments(
        &self,
        names: Vec<Name>,
        position: &Position,
        timeline: &Timeline,
    ) -> Result<Vec<Manifest>, Error> {
        let reads = futures::stream::iter(names).map(|name| self.read(name));
        let mut read: BTreeMap<_, _> = reads.buffered(READS_MAX).try_collect().await?;
        let is_own = |it: &Manifest| it.origin.identity == self.identity && it.origin.lineage == timeline.lineage;
        let newest = read.values().rev().flatten().find(|manifest| is_own(manifest));
        let (mut next, mut ancestors) = (newest.map(Manifest::name), BTreeMap::new());
        while let Some(name) = next.filter(|name| name.sequence > position.name.sequence) {
            let key = Name { is_full: false, ..name };
            if !read.contains_key(&key) {
                read.extend([self.read(name).await?]);
            }
            ancestors.insert(name.sequence, key);
            next = read[&key].as_ref().ok().and_then(|it| it.parent).filter(|parent| parent.sequence < name.sequence);
        }
        let mut increments = Vec::<Manifest>::new();
        for (name, manifest) in read {
            let is_void = |it: &Manifest| it.origin.identity == self.identity && it.origin.lineage < timeline.lineage;
            let is_abandoned = ancestors.get(&name.sequence).is_some_and(|ancestor| *ancestor != name);
            if is_abandoned || manifest.as_ref().is_ok_and(is_void) {
                continue;
            }
            let last = increments.last().map_or(position.name, Manifest::name);
            match manifest.and_then(|manifest| self.check_follows(manifest, last, timeline)) {
                Ok(increment) => increments.push(increment),
                Err(error) if increments.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        Ok(increments)
    }

    fn check_follows(&self, manifest: Manifest, last: Name, timeline: &Timeline) -> Result<Manifest, Error> {
        let object = format!("{BACKUPS}/{}", manifest.name());
        match manifest.parent {
            _ if manifest.origin.identity != self.identity => Err(Error::Foreign(object)),
            _ if manifest.origin.lineage != timeline.lineage => {
                Err(Error::Missing(format!("the record of the promotion before {object}")))
            }
            Some(parent) if parent.is_same_point(last) => Ok(manifest),
            Some(parent) if parent.sequence > last.sequence => Err(Error::Missing(format!("{BACKUPS}/{parent}"))),
            Some(_) => Err(Error::Discontinued(format!("{object} does not build on the applied backup {last}"))),
            None => Err(Error::Discontinued(format!("the primary has begun a new chain with {object}"))),
        }
    }

    /// Claims the next lineage for a standby that has applied all increments, and returns it. Idempotent.
    ///
    /// # Errors
    /// [`Error::Unpromotable`], and any that names an object.
    pub async fn claim(&self, position: &Position, standby: &str, is_forced: bool) -> Result<u16, Error> {
        let Timeline { lineage, promoted, .. } = self.timeline(position).await?;
        if promoted.as_deref() == Some(standby) {
            return Ok(lineage);
        }
        if !is_forced && (promoted.is_some() || !self.repository.is_demoted_at(&self.identity, position.name).await?) {
            return Err(Error::Unpromotable("the primary has not been demoted".to_owned()));
        }
        let (next, claim) = (lineage.wrapping_add(1), Claim { base: position.name, standby: standby.to_owned() });
        match self.repository.put_claim(&self.identity, next, &claim).await? {
            true => Ok(next),
            false => Err(Error::Unpromotable("another standby has been promoted".to_owned())),
        }
    }
}

impl Repository {
    /// The position from which a superseded primary can follow its successor, and its own epoch with those rows.
    ///
    /// # Errors
    /// [`Error::Discontinued`] if they have no such point, and any that names an object.
    pub async fn common_point(&self, origin: &Origin, own: Option<Promotion>) -> Result<(Position, Epoch), Error> {
        let claim = self.claim(&origin.identity, origin.lineage.wrapping_add(1)).await?;
        let is_shipped = |claim: &Claim| own.as_ref().is_none_or(|own| !own.position.name.is_same_point(claim.base));
        if let Some(Claim { base, .. }) = claim.filter(is_shipped) {
            let manifest = match self.manifest(base).await {
                Err(Error::Missing(_)) if !base.is_full && self.has(Name { is_full: true, ..base }).await? => {
                    self.manifest(Name { is_full: true, ..base }).await?
                }
                read => read?,
            };
            if manifest.origin == *origin {
                return Ok((Position::of(&manifest), manifest.epoch));
            }
        }
        let none = || Error::Discontinued("the new primary does not continue a backup of this database".to_owned());
        own.map(|own| (own.position, own.epoch)).ok_or_else(none)
    }
}
