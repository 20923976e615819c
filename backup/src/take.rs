//! Taking backups of a database that goes on serving.
//!
//! The epoch is held while it is read, and for an incremental backup the one before it too. A backup that takes long notes how far it is, so that whoever
//! works for the same wish next goes on from there.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use xxhash_rust::xxh3::xxh3_128;

use crate::manifest::{Chunk, Epoch, Manifest, Name, Origin, Record};
use crate::repository::{Repository, encode};
use crate::{Error, Keep, Overseer};

const PENDING: &str = "pending";

/// Keys and values of one chunk, in bytes.
const CHUNK_BYTES: usize = if cfg!(test) { 1 << 10 } else { 4 << 20 };
/// Chunks that are on their way at once.
const UPLOADS_MAX: usize = 4;
/// Between two notes of how far a backup is, at least; and for each chunk that it has, since the note names them all.
const NOTE_EVERY: (Duration, Duration) =
    (Duration::from_secs(if cfg!(test) { 0 } else { 1 }), Duration::from_micros(if cfg!(test) { 0 } else { 500 }));
/// A continuous backup lists the repository once in so many.
const LOOK_EVERY: u64 = 600;
/// A chain ends with so many incremental backups.
const CHAIN_MAX: u64 = 20_000;
/// Or once they are larger than their full one, and than this.
const CHAIN_BYTES_MIN: u64 = 64 << 20;

/// A chunk on its way, and where the rows go on behind it, if they do.
type Upload = (AbortOnDropHandle<Result<Chunk, Error>>, Option<Vec<u8>>);

/// A database that is backed up.
#[async_trait]
pub trait Source: Send + Sync {
    /// Which it is.
    fn origin(&self) -> Origin;

    /// An epoch with all that was committed before the call.
    async fn create_epoch(&self) -> Result<Epoch, Error>;

    /// A recent epoch, unless nothing has changed since `last`.
    async fn epoch_after(&self, last: &Epoch) -> Result<Option<Epoch>, Error>;

    /// Keeps these epochs readable in the place of those that were, the newest last. `false` if one is gone.
    async fn hold(&self, epochs: &[&Epoch]) -> Result<bool, Error>;

    /// The database at an epoch.
    async fn view(&self, epoch: &Epoch) -> Result<Box<dyn View + '_>, Error>;
}

/// A database as it was at an epoch.
#[async_trait]
pub trait View: Send + Sync {
    /// See [`Manifest::layout`]. Only epochs that agree in it can be compared.
    fn layout(&self) -> u64;

    /// All rows of its catalog.
    fn catalog(&self) -> Vec<Record>;

    /// The keys that those know of, ascending.
    fn extents(&self) -> Vec<Range<Bytes>>;

    /// A piece of the other rows that differ from those at `since`, and the cursor for the next one. The first cursor is empty.
    async fn page(&self, since: Option<&Epoch>, cursor: &[u8]) -> Result<(Vec<Record>, Option<Vec<u8>>), Error>;
}

/// What backups are taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One with all rows, after which nothing is held unless there are incremental ones too.
    Full,
    /// One with what has changed since the newest, if that can be told; else a full one.
    Incremental,
    /// Such ones, again and again.
    Continuous,
}

/// A backup whose manifest is not written yet.
#[derive(Serialize, Deserialize)]
struct Pending {
    manifest: Manifest,
    since: Option<Epoch>,
    /// Behind its chunks.
    cursor: Option<Vec<u8>>,
}

/// Takes the backups of one wish. After an error it may be called again, and so may another for the same wish.
pub struct Taker<'a> {
    repository: &'a Repository,
    source: &'a dyn Source,
    overseer: &'a dyn Overseer,
    run: u64,
    kind: Kind,
    keep: Option<Keep>,
    /// What it has written last, while nothing has failed since.
    last: Option<Manifest>,
}

impl<'a> Taker<'a> {
    /// `run` tells the wish from all others for this database. Without `keep` no backup expires.
    pub fn new(
        repository: &'a Repository,
        source: &'a dyn Source,
        overseer: &'a dyn Overseer,
        (run, kind, keep): (u64, Kind, Option<Keep>),
    ) -> Self {
        Taker { repository, source, overseer, run, kind, keep, last: None }
    }

    /// Takes a backup, and gives it. A continuous one gives the last again while nothing has changed.
    ///
    /// # Errors
    /// Those of the repository and the database; nothing is lost by them.
    pub async fn take(&mut self) -> Result<&Manifest, Error> {
        let taken = match self.last.take() {
            None => {
                let taken = self.first().await?;
                self.expire(&taken).await.map(|()| taken)?
            }
            Some(last) => match self.source.epoch_after(&last.epoch).await? {
                None => last,
                Some(epoch) => {
                    // Somebody else may remove backups, or the volume that they are on.
                    let is_looked_at = last.sequence.is_multiple_of(LOOK_EVERY);
                    let is_there = match is_looked_at {
                        true => ends_whole(&self.repository.list().await?, last.name()),
                        false => self.repository.has(last.name()).await?,
                    };
                    let taken = match is_there {
                        true => self.fill(self.begin(last.sequence + 1, Some(&last), epoch).await?).await?,
                        false => self.first().await?,
                    };
                    if is_looked_at || taken.parent.is_none() {
                        self.expire(&taken).await?;
                    }
                    taken
                }
            },
        };
        match self.kind {
            Kind::Full if self.repository.list().await?.iter().all(|name| name.is_full) => {
                self.source.hold(&[]).await.map(drop)?;
            }
            Kind::Full | Kind::Incremental => self.source.hold(&[&taken.epoch]).await.map(drop)?,
            Kind::Continuous => {}
        }
        Ok(self.last.insert(taken))
    }

    async fn expire(&self, newest: &Manifest) -> Result<(), Error> {
        match self.keep.filter(|_| !self.overseer.is_read()) {
            Some(keep) => self.repository.expire(keep, newest).await,
            None => Ok(()),
        }
    }

    /// Finds out what there is, and goes on from there.
    async fn first(&self) -> Result<Manifest, Error> {
        let names = self.repository.list().await?;
        let sequence = names.last().map_or(1, |name| name.sequence + 1);
        let newest = match names.last() {
            Some(name) => match self.repository.manifest(*name).await {
                // A key that was forgotten must not put the rows there in the open.
                Err(error @ Error::Key(..)) if !self.repository.has_key() => return Err(error),
                // What cannot be read, such as with another key, is nothing to build on.
                read => readable(read)?,
            },
            None => None,
        };
        let newest = newest.filter(|newest| newest.origin == self.source.origin() && ends_whole(&names, newest.name()));
        if let Some(done) = newest.as_ref().filter(|newest| newest.run == self.run && self.kind != Kind::Continuous) {
            return Ok(done.clone());
        }
        let pending = self.repository.read::<Pending>(PENDING).await;
        if !matches!(pending, Err(Error::Missing(_))) {
            let is_own = |Pending { manifest, .. }: &Pending| {
                (manifest.run, manifest.sequence, &manifest.origin) == (self.run, sequence, &self.source.origin())
            };
            if let Some(pending) = readable(pending)?.filter(is_own)
                && self.source.hold(&Vec::from_iter(pending.since.iter().chain([&pending.manifest.epoch]))).await?
            {
                match self.resume(pending).await {
                    Err(Error::EpochGone) => {}
                    ended => return ended,
                }
            }
            self.repository.delete(PENDING).await?;
            self.repository.delete_chunks(|other| other == sequence).await?;
        }
        let base = newest.filter(|_| self.kind != Kind::Full);
        self.fill(self.begin(sequence, base.as_ref(), self.source.create_epoch().await?).await?).await
    }

    async fn resume(&self, pending: Pending) -> Result<Manifest, Error> {
        let view = self.source.view(&pending.manifest.epoch).await?;
        self.fill((pending, view, true)).await
    }

    /// A backup without rows, what they are read from, and whether it is noted.
    async fn begin(
        &self,
        sequence: u64,
        base: Option<&Manifest>,
        epoch: Epoch,
    ) -> Result<(Pending, Box<dyn View + 'a>, bool), Error> {
        let view = self.source.view(&epoch).await?;
        let behind = |base: &Manifest| match base.parent {
            None => (base.bytes(), (0, 0)),
            Some(_) => (base.full_bytes, (base.between.0 + 1, base.between.1 + base.bytes())),
        };
        let is_short =
            |(full, (count, bytes)): (u64, (u64, u64))| count < CHAIN_MAX && bytes <= full.max(CHAIN_BYTES_MIN);
        let mut base = base.filter(|base| base.layout == view.layout() && is_short(behind(base)));
        if let Some(earlier) = base
            && !self.source.hold(&[&earlier.epoch, &epoch]).await?
        {
            base = None;
        }
        if base.is_none() && !self.source.hold(&[&epoch]).await? {
            return Err(Error::EpochGone);
        }
        let rows = view.catalog();
        let catalog = match base.filter(|base| base.catalog.hash == xxh3_128(&encode(&rows))) {
            Some(base) => base.catalog.clone(),
            None => self.repository.put_chunk(sequence, rows).await?,
        };
        let (full_bytes, between) = base.map(behind).unwrap_or_default();
        let manifest = Manifest {
            sequence,
            run: self.run,
            origin: self.source.origin(),
            epoch,
            layout: view.layout(),
            parent: base.map(Manifest::name),
            extents: view.extents(),
            catalog,
            chunks: Vec::new(),
            full_bytes,
            between,
        };
        Ok((Pending { manifest, since: base.map(|base| base.epoch.clone()), cursor: Some(Vec::new()) }, view, false))
    }

    /// Writes the rows that a backup lacks, and then its manifest.
    async fn fill(
        &self,
        (mut pending, view, mut is_noted): (Pending, Box<dyn View + 'a>, bool),
    ) -> Result<Manifest, Error> {
        self.overseer.begin(&pending.manifest.epoch, pending.manifest.records(), None);
        let mut uploads: VecDeque<Upload> = VecDeque::new();
        let (mut cursor, mut noted) = (pending.cursor.clone(), Instant::now());
        loop {
            while let Some(from) = cursor.take_if(|_| uploads.len() < UPLOADS_MAX) {
                let records;
                (records, cursor) = self.gather(&*view, pending.since.as_ref(), from).await?;
                if !records.is_empty() {
                    let (repository, sequence) = (self.repository.clone(), pending.manifest.sequence);
                    let upload = tokio::spawn(async move { repository.put_chunk(sequence, records).await });
                    uploads.push_back((AbortOnDropHandle::new(upload), cursor.clone()));
                }
            }
            let Some((upload, behind)) = uploads.pop_front() else { break };
            let chunk = upload.await??;
            let (rows, bytes) = (chunk.records, chunk.bytes);
            pending.manifest.chunks.push(chunk);
            pending.cursor = behind;
            let chunks = u32::try_from(pending.manifest.chunks.len()).unwrap_or(u32::MAX);
            if noted.elapsed() >= NOTE_EVERY.0 + NOTE_EVERY.1 * chunks {
                self.repository.put(PENDING, encode(&pending)).await?;
                (is_noted, noted) = (true, Instant::now());
            }
            self.overseer.pace(rows, bytes).await;
        }
        self.repository.put_manifest(&pending.manifest).await?;
        if is_noted {
            self.repository.delete(PENDING).await?;
        }
        Ok(pending.manifest)
    }

    /// The records of one chunk, and the cursor behind them.
    async fn gather(
        &self,
        view: &dyn View,
        since: Option<&Epoch>,
        mut cursor: Vec<u8>,
    ) -> Result<(Vec<Record>, Option<Vec<u8>>), Error> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        loop {
            let (page, next) = view.page(since, &cursor).await?;
            bytes += page.iter().map(Record::weight).sum::<usize>();
            records.extend(page);
            match next {
                Some(next) if bytes < CHUNK_BYTES => cursor = next,
                next => return Ok((records, next)),
            }
            self.overseer.pace(0, 0).await;
        }
    }
}

/// Whether a listing ends with a backup, and has all that this builds on.
fn ends_whole(names: &[Name], last: Name) -> bool {
    let mut chain =
        names.iter().rev().zip((0..=last.sequence).rev()).take_while(|(name, wanted)| name.sequence == *wanted);
    chain.any(|(name, _)| name.is_full)
}

/// `None` for an object that will not be read however often that is tried.
pub(crate) fn readable<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    match read {
        Err(error) if error.is_transient() => Err(error),
        other => Ok(other.ok()),
    }
}
