//! Takes backups of a database while it serves clients.
//!
//! The epoch is held while it is read, and for an incremental backup the previous one too. A long backup stores its
//! progress, so that the next writer for the same request resumes it. A backup of more than one chunk is divided among
//! the [replicas](crate::upload).
//!
//! A backup builds only on one of its own lineage. A promoted standby therefore begins with an empty increment, which
//! joins its own epoch to the last backup that it has applied.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use xxhash_rust::xxh3::xxh3_128;

use crate::check::ChainCheck;
use crate::maintenance::Maintenance;
use crate::manifest::{Chunk, Epoch, Manifest, Name, Origin, Promotion, Record};
use crate::markers::{Claim, Heartbeat};
use crate::repository::{CHUNKS, PENDING, Repository, chunk_name, encode};
use crate::upload::{Assignment, ChunkBuilder, Replicas, UPLOADS_MAX, UploadResult};
use crate::{ConcurrentFulls, Error, JobMonitor, Losses, Retention};

/// The minimum time between two progress records, and the additional time per chunk, since a record names all chunks.
const PROGRESS_INTERVAL: (Duration, Duration) =
    (Duration::from_secs(if cfg!(test) { 0 } else { 1 }), Duration::from_micros(if cfg!(test) { 0 } else { 500 }));
/// Manifests that a continuous backup reads before it ships. It checks the rest of its chain in the background.
const READS_BEFORE_SHIPPING: usize = if cfg!(test) { 4 } else { 256 };
/// Time limit for deleting the chunks of a failed attempt.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of incremental backups in a chain.
const CHAIN_MAX: u64 = 20_000;
/// A chain also ends once its incremental backups are larger than both its full one and this size.
const CHAIN_BYTES_MIN: u64 = 64 << 20;
/// For its standbys, a continuous backup creates an epoch instead of shipping one that is older than this.
const EPOCH_AGE_MAX: Duration = Duration::from_millis(250);
/// How often a continuous backup checks whether it has standbys.
const FOLLOWERS_INTERVAL: Duration = Duration::from_secs(5);

/// A chunk's upload, and the cursor after the chunk unless it is the last.
type Upload = (AbortOnDropHandle<Result<Chunk, Error>>, Option<Vec<u8>>);

/// A database that is backed up.
#[async_trait]
pub trait Source: Send + Sync {
    /// The identity of the database.
    fn origin(&self) -> Origin;

    /// An epoch with all that was committed before the call.
    async fn create_epoch(&self) -> Result<Epoch, Error>;

    /// A recent epoch, unless nothing has changed since `last`.
    async fn epoch_after(&self, last: &Epoch) -> Result<Option<Epoch>, Error>;

    /// Keeps these epochs readable in place of those held before, the newest last. `false` if one is gone.
    async fn hold(&self, epochs: &[&Epoch]) -> Result<bool, Error>;

    /// The database at an epoch.
    async fn view(&self, epoch: &Epoch) -> Result<Box<dyn View + '_>, Error>;

    /// Its last promotion, if it was a standby.
    async fn promotion(&self) -> Result<Option<Promotion>, Error> {
        Ok(None)
    }
}

/// A database as it was at an epoch.
#[async_trait]
pub trait View: Send + Sync {
    /// See [`Manifest::layout`].
    fn layout(&self) -> u64;

    /// Whether it can be compared with an earlier epoch that had this layout.
    async fn can_compare(&self, _since: &Epoch, layout: u64) -> Result<bool, Error> {
        Ok(layout == self.layout())
    }

    /// All rows of its catalog.
    fn catalog(&self) -> Vec<Record>;

    /// The key ranges that the catalog names, ascending.
    fn extents(&self) -> Vec<Range<Bytes>>;

    /// A page of the other rows that differ from those at `since`, and the cursor of the next page. The first cursor is
    /// empty.
    async fn page(&self, since: Option<&Epoch>, cursor: &[u8]) -> Result<(Vec<Record>, Option<Vec<u8>>), Error>;
}

/// The kind of backups to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A backup of all rows. No epoch stays held afterwards, unless there are incremental backups too.
    Full,
    /// A backup of the changes since the newest one if they can be determined, and otherwise a full one.
    Incremental,
    /// Incremental backups, one after another.
    Continuous,
}

/// A backup whose manifest is not written yet.
#[derive(Serialize, Deserialize)]
pub(crate) struct PendingBackup {
    pub(crate) manifest: Manifest,
    since: Option<Epoch>,
    /// The cursor after its chunks.
    cursor: Option<Vec<u8>>,
}

/// The chunks that one attempt at a backup has written.
struct Attempt {
    uploads: VecDeque<Upload>,
    /// Chunks that no stored progress record names, so that no later attempt would use them.
    unrecorded: Vec<String>,
    /// Whether the backup has a progress record.
    has_progress_record: bool,
    /// When this attempt last wrote that record, or began.
    progress_saved_at: Instant,
}

/// Takes the backups of one request. After an error, this or another writer for the same request may be called again.
pub struct BackupWriter<'a> {
    pub(crate) repository: &'a Repository,
    pub(crate) source: &'a dyn Source,
    monitor: &'a dyn JobMonitor,
    replicas: Option<&'a dyn Replicas>,
    pub(crate) run: u64,
    kind: Kind,
    keep: Option<Retention>,
    /// The last backup written, if nothing has failed since.
    last: Option<Manifest>,
    maintenance: Maintenance,
    /// The object with the progress of an unfinished backup.
    pub(crate) progress_record: &'static str,
    fulls: Option<&'a ConcurrentFulls>,
    /// The chain is damaged or needs an old key, and is extended only for the standbys.
    is_flawed: bool,
    finished_full: Option<Manifest>,
    /// Whether standbys follow the repository, and when that was checked.
    has_followers: Option<(bool, Instant)>,
}

/// The size of the full backup of a chain that ends with `base`, and the number and size of its increments.
fn chain_size(base: &Manifest) -> (u64, (u64, u64)) {
    match base.parent {
        None => (base.bytes(), (0, 0)),
        Some(_) => (base.full_bytes, (base.increments.0 + 1, base.increments.1 + base.bytes())),
    }
}

fn is_stale(epoch: &Epoch) -> bool {
    (UNIX_EPOCH + Duration::from_millis(epoch.time_ms)).elapsed().is_ok_and(|age| age > EPOCH_AGE_MAX)
}

fn is_too_long(base: &Manifest) -> bool {
    let (full, (count, bytes)) = chain_size(base);
    count >= CHAIN_MAX || bytes > full.max(CHAIN_BYTES_MIN)
}

impl<'a> BackupWriter<'a> {
    /// `run` identifies the request within this database. Without `keep` no backup expires.
    pub fn new(
        repository: &'a Repository,
        source: &'a dyn Source,
        monitor: &'a dyn JobMonitor,
        (run, kind, keep): (u64, Kind, Option<Retention>),
    ) -> Self {
        BackupWriter {
            repository,
            source,
            monitor,
            replicas: None,
            run,
            kind,
            keep,
            last: None,
            maintenance: Maintenance::default(),
            progress_record: PENDING,
            fulls: None,
            is_flawed: false,
            finished_full: None,
            has_followers: None,
        }
    }

    /// Lets instances upload their own rows.
    #[must_use]
    pub fn with_replicas(self, replicas: &'a dyn Replicas) -> Self {
        BackupWriter { replicas: Some(replicas), ..self }
    }

    /// Makes a continuous backup leave full backups to [another writer](BackupWriter::take_concurrent_fulls), as long
    /// as it can take increments.
    #[must_use]
    pub fn with_concurrent_fulls(self, fulls: &'a ConcurrentFulls) -> Self {
        BackupWriter { fulls: Some(fulls), ..self }
    }

    /// Takes a backup and returns it. A continuous backup returns the last one again while nothing has changed.
    ///
    /// # Errors
    /// The errors of the repository and the database. None of them loses data.
    pub async fn take(&mut self) -> Result<&Manifest, Error> {
        let taken = match self.last.take() {
            Some(last) => self.next(last).await?,
            None => self.start(true).await?,
        };
        if self.kind == Kind::Continuous {
            let retention = self.retention().filter(|_| !self.is_flawed);
            self.maintenance.start(self.repository, &taken, retention);
            return Ok(self.last.insert(taken));
        }
        if let Some((keep, losses)) = self.retention() {
            self.repository.expire(keep, losses, &taken).await?;
        }
        let is_base = self.kind == Kind::Incremental || self.repository.list().await?.iter().any(|name| !name.is_full);
        self.source.hold(is_base.then_some(&taken.epoch).as_slice()).await?;
        Ok(self.last.insert(taken))
    }

    /// Takes a continuous job's backup with every commit before the call.
    ///
    /// # Errors
    /// As [`BackupWriter::take`].
    pub async fn take_final(&mut self) -> Result<Manifest, Error> {
        // The first backup may be a resumed one.
        let last = match self.last.take() {
            Some(last) => last,
            None => self.start(true).await?,
        };
        let epoch = self.source.create_epoch().await?;
        self.ship(last.sequence + 1, Some(&last), epoch).await
    }

    /// The concurrent full backup that has been completed since the last call.
    pub fn take_finished_full(&mut self) -> Option<Manifest> {
        self.finished_full.take()
    }

    /// Reports to the standbys, if there are any, that the last backup was current at this time. A failure only makes
    /// them list the backups, and overstate their lag.
    pub async fn send_heartbeat(&mut self, current_ms: u64) {
        if self.has_followers.is_none_or(|(_, at)| at.elapsed() >= FOLLOWERS_INTERVAL) {
            let has_any = self.repository.oldest_followed().await.is_ok_and(|oldest| oldest.is_some());
            self.has_followers = Some((has_any, Instant::now()));
        }
        if let (Some(last), Some((true, _))) = (&self.last, self.has_followers) {
            let heartbeat = Heartbeat { latest: last.name(), lineage: last.origin.lineage, current_ms };
            drop(self.repository.put_heartbeat(&last.origin.identity, heartbeat).await);
        }
    }

    /// The reason why a continuous backup could not check its chain or delete old backups.
    #[must_use]
    pub fn maintenance_error(&self) -> Option<&Error> {
        self.maintenance.error.as_ref()
    }

    fn retention(&self) -> Option<(Retention, Losses)> {
        self.keep.filter(|_| !self.monitor.has_readers()).map(|keep| (keep, self.monitor.losses()))
    }

    /// Whether increments must go on although they cannot be restored, because a standby may need them. The primary
    /// that a standby has replaced may be about to become one.
    async fn must_extend_chain(&self) -> Result<bool, Error> {
        Ok(self.fulls.is_some()
            && (self.repository.oldest_followed().await?.is_some() || self.source.promotion().await?.is_some()))
    }

    /// Whether the increment after `base` is to be repeated by a concurrent full backup.
    fn starts_full(&self, base: &Manifest) -> bool {
        self.fulls.is_some_and(ConcurrentFulls::is_idle)
            && (self.is_flawed || is_too_long(base) || self.monitor.rejects_base(base))
    }

    /// Takes the backup that follows one of this writer's.
    async fn next(&mut self, mut last: Manifest) -> Result<Manifest, Error> {
        if let Some(full) = self.fulls.and_then(ConcurrentFulls::take_finished)
            && full.sequence > last.first_sequence()
        {
            (last, self.is_flawed) = (last.rebased(&full), false);
            self.finished_full = Some(full);
        }
        if self.maintenance.has_found_damage(&last).await {
            if !self.must_extend_chain().await? {
                return self.start(false).await;
            }
            self.is_flawed = true;
        }
        if self.fulls.is_none() && self.monitor.rejects_base(&last) {
            return self.start(false).await;
        }
        let epoch = match self.source.epoch_after(&last.epoch).await? {
            // An existing epoch may be a second old, which would add to the lag of the standbys.
            Some(epoch) if matches!(self.has_followers, Some((true, _))) && is_stale(&epoch) => {
                self.source.create_epoch().await?
            }
            Some(epoch) => epoch,
            None if self.starts_full(&last) => self.source.create_epoch().await?,
            None => return Ok(last),
        };
        // An operator may have removed backups, or their volume.
        if !self.repository.has(last.name()).await? {
            return self.start(true).await;
        }
        self.ship(last.sequence + 1, Some(&last), epoch).await
    }

    /// Takes the backup of an epoch, as an increment if that is possible.
    async fn ship(&mut self, sequence: u64, base: Option<&Manifest>, epoch: Epoch) -> Result<Manifest, Error> {
        let starts_full = base.is_some_and(|base| self.starts_full(base));
        let taken = self.fill(self.begin(sequence, base, epoch, starts_full).await?).await?;
        match self.fulls {
            _ if taken.parent.is_none() => self.is_flawed = false,
            Some(fulls) if starts_full => fulls.request(&taken),
            _ => {}
        }
        Ok(taken)
    }

    /// Continues from the state of the repository: returns this run's finished backup, resumes its unfinished one, or
    /// takes a new one. That is a full backup unless `may_build` and the latest chain is intact.
    async fn start(&mut self, may_build: bool) -> Result<Manifest, Error> {
        (self.maintenance, self.is_flawed) = (Maintenance::default(), false);
        self.repository.check_not_superseded(&self.source.origin()).await?;
        let mut name = self.repository.latest().await?;
        if let Some(promotion) = self.source.promotion().await?.filter(|it| it.lineage == self.source.origin().lineage)
        {
            name = self.continue_after(promotion, name).await?;
        }
        let sequence = name.map_or(1, |name| name.sequence + 1);
        let latest = match name {
            Some(name) => match self.repository.manifest(name).await {
                // A forgotten key must not cause the rows to be stored unencrypted.
                Err(error @ Error::Key(..)) if !self.repository.has_key() => return Err(error),
                read => readable(read)?,
            },
            None => None,
        };
        let mut base = latest.filter(|latest| {
            may_build && (self.kind != Kind::Full || latest.run == self.run) && latest.origin == self.source.origin()
        });
        if let Some(latest) = base.take() {
            base = self.usable_base(latest).await?;
        }
        if let Some(done) = base.take_if(|base| base.run == self.run && self.kind != Kind::Continuous) {
            return Ok(done);
        }
        if let Some(resumed) = self.resume_pending(sequence, base.is_some()).await? {
            return Ok(resumed);
        }
        // The database tracks changed keys only during a hold, so the first one has to begin before its epoch.
        if base.is_none() && self.kind != Kind::Full {
            self.source.hold(&[&self.source.create_epoch().await?]).await?;
        }
        let epoch = self.source.create_epoch().await?;
        self.ship(sequence, base.as_ref(), epoch).await
    }

    /// The latest backup, if the next one may build on it.
    async fn usable_base(&mut self, mut latest: Manifest) -> Result<Option<Manifest>, Error> {
        // A chain must need only the current key.
        let mut oldest = latest.name();
        if self.fulls.is_some() {
            let full;
            (latest, full) = self.rebase(latest).await?;
            oldest = full.unwrap_or(oldest);
        } else if self.monitor.rejects_base(&latest) {
            return Ok(None);
        }
        let reads_max = if self.kind == Kind::Continuous { READS_BEFORE_SHIPPING } else { usize::MAX };
        let is_sound = readable(self.repository.without_old_keys().manifest(oldest).await)?.is_some()
            && ChainCheck::default().run(self.repository, &latest, reads_max).await?;
        self.is_flawed = !is_sound && self.must_extend_chain().await?;
        Ok((is_sound || self.is_flawed).then_some(latest))
    }

    /// Counts a backup as part of the chain of the last concurrent full backup, which may have been completed after it.
    /// Also returns the name of the chain's full backup.
    async fn rebase(&self, backup: Manifest) -> Result<(Manifest, Option<Name>), Error> {
        let names = self.repository.list_range(backup.first_sequence()..backup.sequence + 1).await?;
        let name = names.into_iter().rfind(|name| name.is_full);
        if let Some(later) = name.filter(|name| name.sequence > backup.first_sequence())
            && let Some(full) = readable(self.repository.manifest(later).await)?
            && full.origin == backup.origin
        {
            return Ok((backup.rebased(&full), name));
        }
        Ok((backup, name))
    }

    /// Claims the lineage of a promotion, and writes its first increment unless that exists. Returns the latest backup.
    async fn continue_after(&self, promotion: Promotion, latest: Option<Name>) -> Result<Option<Name>, Error> {
        let (Promotion { position, lineage, standby, epoch }, origin) = (promotion, self.source.origin());
        // The location may have been unreachable at the promotion.
        if !self.repository.put_claim(&origin.identity, lineage, &Claim { base: position.name, standby }).await? {
            return Err(Error::Superseded);
        }
        let Some(latest) = latest else { return Ok(None) };
        // The superseded primary may have used the same sequence number.
        for name in self.repository.list_range(latest.sequence..latest.sequence + 1).await?.into_iter().rev() {
            if readable(self.repository.manifest(name).await)?.is_some_and(|own| own.origin == origin) {
                return Ok(Some(name));
            }
        }
        let Some(parent) = readable(self.repository.manifest(position.name).await)? else { return Ok(Some(latest)) };
        if !self.source.hold(&[&epoch]).await? {
            return Ok(Some(latest));
        }
        let (parent, _) = self.rebase(parent).await?;
        let ((full_bytes, (_, bytes)), sequence) = (chain_size(&parent), latest.sequence + 1);
        let layout = self.source.view(&epoch).await?.layout();
        let first = Manifest {
            sequence,
            // It has no rows, so it must not pass for the backup that a job was asked to take.
            run: 0,
            origin,
            epoch,
            layout,
            parent: Some(parent.name()),
            chunks: Vec::new(),
            full_bytes,
            // Voided backups count too, since they have numbers in the chain.
            increments: (sequence.saturating_sub(parent.first_sequence() + 1), bytes),
            ..parent
        };
        self.repository.put_manifest(&first).await.map(|()| Some(first.name()))
    }

    /// Finishes this run's unfinished backup if that is possible, and otherwise discards it.
    async fn resume_pending(&self, sequence: u64, has_base: bool) -> Result<Option<Manifest>, Error> {
        let pending = match self.repository.without_old_keys().read::<PendingBackup>(PENDING).await {
            Err(Error::Missing(_)) => return Ok(None),
            read => readable(read)?,
        };
        let is_own = |PendingBackup { manifest, .. }: &PendingBackup| {
            (manifest.run, manifest.sequence, &manifest.origin) == (self.run, sequence, &self.source.origin())
                && (has_base || manifest.parent.is_none())
        };
        if let Some(pending) = pending.filter(is_own)
            && ChainCheck::can_resume(self.repository, &pending.manifest).await?
            && self.source.hold(&Vec::from_iter(pending.since.iter().chain([&pending.manifest.epoch]))).await?
        {
            match self.resume(pending).await {
                Err(Error::EpochGone) => {}
                ended => return ended.map(Some),
            }
        }
        // The location may forbid deleting. Leftovers only take space.
        if self.repository.delete(PENDING).await.is_ok() {
            drop(self.repository.delete_range(CHUNKS, sequence..sequence + 1).await);
        }
        Ok(None)
    }

    pub(crate) async fn resume(&self, pending: PendingBackup) -> Result<Manifest, Error> {
        let view = self.source.view(&pending.manifest.epoch).await?;
        self.fill((pending, view, true)).await
    }

    /// Returns a backup without rows, the view to read them from, and whether it has a progress record. With
    /// `starts_full`, it shares no chunk with earlier backups.
    pub(crate) async fn begin(
        &self,
        sequence: u64,
        base: Option<&Manifest>,
        epoch: Epoch,
        starts_full: bool,
    ) -> Result<(PendingBackup, Box<dyn View + 'a>, bool), Error> {
        let view = self.source.view(&epoch).await?;
        let mut base = base.filter(|base| self.fulls.is_some() || !is_too_long(base));
        if let Some(earlier) = base
            && !(self.source.hold(&[&earlier.epoch, &epoch]).await?
                && view.can_compare(&earlier.epoch, earlier.layout).await?)
        {
            base = None;
        }
        if base.is_none() && !self.source.hold(&[&epoch]).await? {
            return Err(Error::EpochGone);
        }
        let rows = view.catalog();
        let catalog = match base.filter(|base| !starts_full && base.catalog.hash == xxh3_128(&encode(&rows))) {
            Some(base) => base.catalog.clone(),
            None => self.repository.put_chunk(chunk_name(sequence), rows).await?,
        };
        let (full_bytes, between) = base.map(chain_size).unwrap_or_default();
        let manifest = Manifest {
            sequence,
            // A request for a full backup stays open until that is complete, also for the next writer.
            run: base.filter(|base| self.monitor.rejects_base(base)).map_or(self.run, |base| base.run),
            origin: self.source.origin(),
            epoch,
            layout: view.layout(),
            parent: base.map(Manifest::name),
            extents: view.extents(),
            catalog,
            chunks: Vec::new(),
            full_bytes,
            increments: between,
        };
        Ok((
            PendingBackup { manifest, since: base.map(|base| base.epoch.clone()), cursor: Some(Vec::new()) },
            view,
            false,
        ))
    }

    /// Writes the rows that a backup lacks, and then its manifest. A failed attempt frees the space that it took.
    pub(crate) async fn fill(
        &self,
        (mut pending, view, is_noted): (PendingBackup, Box<dyn View + 'a>, bool),
    ) -> Result<Manifest, Error> {
        let mut attempt = Attempt {
            uploads: VecDeque::new(),
            unrecorded: Vec::new(),
            has_progress_record: is_noted,
            progress_saved_at: Instant::now(),
        };
        let Manifest { catalog, sequence, .. } = &pending.manifest;
        if !is_noted && catalog.name.starts_with(&format!("{sequence:010}-")) {
            attempt.unrecorded.push(catalog.name.clone());
        }
        let mut written = self.write_chunks(&mut pending, &*view, &mut attempt).await;
        if written.is_ok() {
            written = self.repository.check_not_superseded(&pending.manifest.origin).await;
        }
        if let Err(error) = written {
            self.clean_up(attempt).await;
            return Err(error);
        }
        if let Err(error) = self.repository.put_manifest(&pending.manifest).await {
            // A failed request to a bucket may still take effect.
            if self.repository.location.files.is_some()
                && self.repository.has(pending.manifest.name()).await == Ok(false)
            {
                self.clean_up(attempt).await;
            }
            return Err(error);
        }
        if attempt.has_progress_record {
            // The location may forbid deleting. The next backup ignores the record.
            drop(self.repository.delete(self.progress_record).await);
        }
        Ok(pending.manifest)
    }

    async fn write_chunks(
        &self,
        pending: &mut PendingBackup,
        view: &dyn View,
        attempt: &mut Attempt,
    ) -> Result<(), Error> {
        self.monitor.begin(&pending.manifest.epoch, pending.manifest.records(), None);
        if let Some(replicas) = self.replicas {
            // Most increments end within their first chunk, which has the rows of all replica sets.
            self.upload_locally(pending, view, attempt, 1).await?;
            self.delegate(replicas, pending, attempt).await?;
        }
        self.upload_locally(pending, view, attempt, usize::MAX).await
    }

    /// Reads and uploads up to `chunks_left` chunks.
    async fn upload_locally(
        &self,
        pending: &mut PendingBackup,
        view: &dyn View,
        attempt: &mut Attempt,
        mut chunks_left: usize,
    ) -> Result<(), Error> {
        let mut cursor = pending.cursor.clone();
        loop {
            while let Some(from) = cursor.take_if(|_| attempt.uploads.len() < UPLOADS_MAX && chunks_left > 0) {
                let mut builder = ChunkBuilder::new(from);
                while builder.read_page(view, pending.since.as_ref()).await? {
                    self.monitor.throttle(0, 0).await;
                }
                (cursor, chunks_left) = (builder.cursor, chunks_left - 1);
                if !builder.records.is_empty() {
                    let (repository, name) = (self.repository.clone(), chunk_name(pending.manifest.sequence));
                    let upload = tokio::spawn(async move { repository.put_chunk(name, builder.records).await });
                    attempt.uploads.push_back((AbortOnDropHandle::new(upload), cursor.clone()));
                }
            }
            let Some((upload, behind)) = attempt.uploads.pop_front() else {
                pending.cursor = cursor;
                return Ok(());
            };
            self.record(vec![upload.await??], behind, pending, attempt).await;
        }
    }

    /// Has the replicas upload their rows. Afterwards the cursor has those of the instances that have failed.
    async fn delegate(
        &self,
        replicas: &dyn Replicas,
        pending: &mut PendingBackup,
        attempt: &mut Attempt,
    ) -> Result<(), Error> {
        let Some(mut shares) = pending.cursor.as_deref().map(|cursor| replicas.split_cursor(cursor)).transpose()?
        else {
            return Ok(());
        };
        let (sequence, epoch, since) =
            (pending.manifest.sequence, pending.manifest.epoch.clone(), pending.since.clone());
        let probe = self.repository.put_chunk(chunk_name(sequence), Vec::new()).await?;
        let assign = |instance: u32, cursor: &[u8]| {
            self.assign(replicas, instance, Assignment::new(sequence, &epoch, since.as_ref(), cursor.to_vec(), &probe))
        };
        let mut assigned = FuturesUnordered::from_iter(shares.iter().map(|(instance, share)| assign(*instance, share)));
        while let Some(ended) = assigned.next().await {
            let Some((instance, UploadResult { chunks, cursor })) = ended else { continue };
            match cursor {
                Some(cursor) => shares.insert(instance, cursor),
                None => shares.remove(&instance),
            };
            let behind = (!shares.is_empty()).then(|| replicas.merge_cursors(&shares)).transpose()?;
            self.record(chunks, behind, pending, attempt).await;
            assigned.extend(shares.get(&instance).map(|share| assign(instance, share)));
        }
        self.discard(vec![probe.name.clone()]).await;
        Ok(())
    }

    async fn assign(
        &self,
        replicas: &dyn Replicas,
        instance: u32,
        assignment: Assignment,
    ) -> Option<(u32, UploadResult)> {
        if let Some(uploaded) = replicas.upload(instance, &assignment).await
            && self.repository.has_chunks(&uploaded.chunks).await
        {
            return Some((instance, uploaded));
        }
        self.discard(assignment.names).await;
        None
    }

    /// Adds uploaded chunks to a backup, which continues at `behind`.
    async fn record(
        &self,
        chunks: Vec<Chunk>,
        behind: Option<Vec<u8>>,
        pending: &mut PendingBackup,
        attempt: &mut Attempt,
    ) {
        let (rows, bytes) = chunks.iter().fold((0, 0), |(rows, bytes), it| (rows + it.records, bytes + it.bytes));
        attempt.unrecorded.extend(chunks.iter().map(|chunk| chunk.name.clone()));
        pending.manifest.chunks.extend(chunks);
        pending.cursor = behind;
        let chunks = u32::try_from(pending.manifest.chunks.len()).unwrap_or(u32::MAX);
        if attempt.progress_saved_at.elapsed() >= PROGRESS_INTERVAL.0 + PROGRESS_INTERVAL.1 * chunks {
            // The record only saves work after a failure, and the location may forbid overwriting it.
            if self.repository.put(self.progress_record, encode(pending)).await.is_ok() {
                attempt.unrecorded.clear();
            }
            (attempt.has_progress_record, attempt.progress_saved_at) = (true, Instant::now());
        }
        self.monitor.throttle(rows, bytes).await;
    }

    /// Deletes chunks that no backup needs, as far as the location allows.
    pub(crate) async fn discard(&self, names: Vec<String>) {
        drop(tokio::time::timeout(CLEANUP_TIMEOUT, self.repository.delete_all(CHUNKS, names)).await);
    }

    /// Deletes the unrecorded chunks of a failed attempt, as far as the location allows.
    async fn clean_up(&self, Attempt { uploads, mut unrecorded, .. }: Attempt) {
        let deletion = async {
            for (upload, _) in uploads {
                unrecorded.extend(upload.await.ok().and_then(Result::ok).map(|chunk| chunk.name));
            }
            self.repository.delete_all(CHUNKS, unrecorded).await
        };
        drop(tokio::time::timeout(CLEANUP_TIMEOUT, deletion).await);
    }
}

/// `None` for an object that no retry would make readable.
pub(crate) fn readable<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    match read {
        Err(error) if error.is_transient() => Err(error),
        other => Ok(other.ok()),
    }
}
