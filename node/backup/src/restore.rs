//! Restores a backup: the full one first, and then the incremental ones in their order.
//!
//! Their records are numbered consecutively. A destination stores the position that it has reached, so a restore
//! resumes where another has stopped.
//!
//! The keys of a full backup are distinct, so its records need no order. Several instances load a [`Share`] of them
//! each, and the position then advances past all of these.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio_util::task::AbortOnDropHandle;

use crate::manifest::{Chunk, Epoch, Manifest, Name, Record};
use crate::{Error, JobMonitor, Repository};

/// Objects that are read at once.
const READS_MAX: usize = 16;
/// No further read starts while this many bytes are in flight. They take several times as much once decoded.
const READ_BYTES_MAX: u64 = 4 << 20;
/// Small chunks are combined into writes of this many bytes of keys and values.
const WRITE_BYTES: usize = if cfg!(test) { 1 << 9 } else { 4 << 20 };
/// A share ends with the chunk that brings it to this size, as [`read_bytes`] counts.
const SHARE_BYTES: u64 = if cfg!(test) { 1 << 9 } else { 2 << 20 };
/// The most chunks in a share. They are all decoded at once, and may have compressed very well.
const SHARE_CHUNKS_MAX: usize = 8;
/// A restore without loaders writes this many chunks before it asks for loaders again. No read runs ahead of that.
const RUN_CHUNKS: usize = if cfg!(test) { 3 } else { 64 };

/// An empty database that is being restored. A restore that another restore of the same backup has overtaken must
/// change nothing.
#[async_trait]
pub trait Destination: Send + Sync {
    /// The number of the first record that the destination lacks.
    async fn position(&self) -> Result<u64, Error>;

    /// Refuses a catalog that the destination could not use, before any row is written.
    fn check_catalog(&self, _catalog: &[Record]) -> Result<(), Error> {
        Ok(())
    }

    /// Writes numbered records in their order, and moves the position to `end`.
    async fn write(&self, records: Vec<(u64, Record)>, end: u64) -> Result<(), Error>;

    /// Writes numbered records of the full backup that the position has not passed, and leaves the position.
    async fn load(&self, records: Vec<(u64, Record)>) -> Result<(), Error>;

    /// Writes the catalog, which makes the rows visible as tables.
    async fn finish(&self, catalog: Vec<Record>) -> Result<(), Error>;
}

/// The instances that may load shares of a restore.
#[async_trait]
pub trait Loaders: Send + Sync {
    /// The instances that are to load the next shares. With fewer than two, the restore goes on alone for a while.
    fn instances(&self) -> Vec<u32>;

    /// Has an instance [load](Share::load) a share. `false` if it fails or takes too long.
    async fn load(&self, instance: u32, share: &Share) -> bool;
}

/// Consecutive chunks of a full backup. Their hashes prove that another instance reads the same objects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Share {
    /// The epoch of the restored backup.
    pub epoch: Epoch,
    /// The number of the first record.
    first: u64,
    chunks: Vec<Chunk>,
    /// See [`Manifest::extents`].
    extents: Vec<Range<Bytes>>,
}

impl Share {
    /// Reads the chunks, and [loads](Destination::load) their records.
    ///
    /// # Errors
    /// Any that names an object, and those of the destination.
    pub async fn load(&self, repository: &Repository, destination: &dyn Destination) -> Result<(), Error> {
        let reads = Vec::from_iter(self.chunks.iter().map(|chunk| repository.chunk(chunk)));
        let chunks: Vec<Vec<Record>> = futures::stream::iter(reads).buffered(READS_MAX).try_collect().await?;
        let mut records = Vec::with_capacity(chunks.iter().map(Vec::len).sum());
        let numbered = (self.first..).zip(chunks.into_iter().flatten());
        records.extend(numbered.filter(|(_, record)| is_within(&self.extents, record)));
        destination.load(records).await
    }
}

pub(crate) fn is_within(extents: &[Range<Bytes>], record: &Record) -> bool {
    let extent = extents.get(extents.partition_point(|extent| extent.end <= record.key));
    extent.is_some_and(|extent| extent.start <= record.key)
}

/// The size of a chunk for limits on memory. Short records compress very well.
pub(crate) fn read_bytes(chunk: &Chunk) -> u64 {
    chunk.bytes.max(chunk.records * 16)
}

/// A backup, and all the backups that it builds on.
pub struct Chain {
    pub(crate) repository: Repository,
    /// The full one first.
    manifests: Vec<Manifest>,
}

impl Chain {
    /// The shortest chain that ends with the backup `name`.
    ///
    /// # Errors
    /// Any that names an object.
    pub async fn of(repository: &Repository, name: Name) -> Result<Chain, Error> {
        Chain::starting_by(repository, name, u64::MAX).await
    }

    /// The same without the full backups after the sequence number `first`. A [concurrent](crate::concurrent) one may
    /// appear at any time, and a restore must resume with the chain that it began with.
    ///
    /// # Errors
    /// Any that names an object.
    pub async fn starting_by(repository: &Repository, name: Name, first: u64) -> Result<Chain, Error> {
        // Each manifest names its parent, but there may be thousands, so the likely ones are read concurrently.
        let last = repository.manifest(name).await?;
        let mut likely = repository.list_range(last.first_sequence()..name.sequence + 1).await?;
        likely.retain(|other| *other != name && !(other.is_full && other.sequence > first));
        let fulls = BTreeSet::from_iter(likely.iter().copied().filter(|other| other.is_full));
        likely.retain(|other| fulls.last().is_none_or(|full| other >= full));
        let reads = futures::stream::iter(likely).map(|name| async move {
            match repository.manifest(name).await {
                Err(error) if error.is_transient() => Err(error),
                read => Ok((name, read)),
            }
        });
        let mut read: BTreeMap<_, _> = reads.buffer_unordered(READS_MAX).try_collect().await?;
        read.insert(name, Ok(last));
        let (mut manifests, mut next) = (Vec::new(), Some(name));
        while let Some(name) = next {
            let name = fulls.get(&Name { is_full: true, ..name }).copied().unwrap_or(name);
            let manifest = match read.remove(&name) {
                Some(read) => read?,
                None => repository.manifest(name).await?,
            };
            next = manifest.parent;
            if next.is_some_and(|parent| parent.sequence >= name.sequence) {
                return Err(Error::Damaged(name.to_string()));
            }
            manifests.push(manifest);
        }
        manifests.reverse();
        Ok(Chain { repository: repository.clone(), manifests })
    }

    /// The backup itself.
    #[must_use]
    pub fn newest(&self) -> &Manifest {
        self.manifests.last().expect("a chain has the backup that it is of")
    }

    pub(crate) fn full(&self) -> &Manifest {
        self.manifests.first().expect("a chain has the backup that it is of")
    }

    /// The sequence number of its full backup.
    #[must_use]
    pub fn first_sequence(&self) -> u64 {
        self.manifests.first().map_or(0, |full| full.sequence)
    }

    /// The number of records of the full backup, which a restore writes first.
    #[must_use]
    pub fn full_records(&self) -> u64 {
        self.manifests.first().map_or(0, Manifest::records)
    }

    /// The catalog of the backup itself.
    ///
    /// # Errors
    /// Any that names an object.
    pub async fn catalog(&self) -> Result<Vec<Record>, Error> {
        self.repository.chunk(&self.newest().catalog).await
    }

    /// Makes a restore leave out the records of the [extents](Manifest::extents) that `keeps` rejects.
    pub fn retain_extents(&mut self, keeps: impl FnMut(&Range<Bytes>) -> bool) {
        self.manifests.last_mut().expect("a chain has the backup that it is of").extents.retain(keeps);
    }

    /// Reads every byte that a restore would, and keeps none.
    ///
    /// # Errors
    /// Any that names an object.
    pub async fn verify(&self, monitor: &dyn JobMonitor) -> Result<(), Error> {
        self.restore(&NullDestination, None, monitor).await
    }

    /// Writes what the destination lacks.
    ///
    /// # Errors
    /// Any that names an object, and those of the destination. It may be called again then.
    pub async fn restore(
        &self,
        destination: &dyn Destination,
        loaders: Option<&dyn Loaders>,
        monitor: &dyn JobMonitor,
    ) -> Result<(), Error> {
        let (newest, position) = (self.newest(), destination.position().await?);
        let catalog = self.catalog().await?;
        destination.check_catalog(&catalog)?;
        let mut chunks = VecDeque::from_iter(self.manifests.iter().flat_map(|manifest| &manifest.chunks));
        let mut number = 0;
        while let Some(done) = chunks.pop_front_if(|chunk| number + chunk.records <= position) {
            number += done.records;
        }
        monitor.begin(&newest.epoch, number, Some(self.manifests.iter().map(Manifest::records).sum()));
        while !chunks.is_empty() {
            let loaders = loaders.filter(|_| number < self.full_records());
            if let Some(loaders) = loaders
                && self.load_shares((&mut chunks, &mut number), destination, loaders, monitor).await?
            {
                continue;
            }
            let length = if loaders.is_some() { chunks.len().min(RUN_CHUNKS) } else { chunks.len() };
            number = self.write_in_order((chunks.drain(..length).collect(), number), destination, monitor).await?;
        }
        destination.finish(catalog).await
    }

    /// Writes `chunks`, whose first record has `number`. Returns the number of the record after them.
    async fn write_in_order(
        &self,
        (mut chunks, mut number): (VecDeque<&Chunk>, u64),
        destination: &dyn Destination,
        monitor: &dyn JobMonitor,
    ) -> Result<u64, Error> {
        let extents = &self.newest().extents;
        let (mut reads, mut gathered, mut bytes) = (VecDeque::<(&Chunk, _)>::new(), Vec::new(), 0);
        loop {
            while reads.len() < READS_MAX
                && reads.iter().map(|(chunk, _)| read_bytes(chunk)).sum::<u64>() < READ_BYTES_MAX
                && let Some(chunk) = chunks.pop_front()
            {
                let (repository, own) = (self.repository.clone(), chunk.clone());
                reads.push_back((
                    chunk,
                    AbortOnDropHandle::new(tokio::spawn(async move { repository.chunk(&own).await })),
                ));
            }
            let Some((chunk, read)) = reads.pop_front() else { return Ok(number) };
            let records = read.await??;
            bytes += records.iter().map(Record::size).sum::<usize>();
            gathered.extend((number..).zip(records).filter(|(_, record)| is_within(extents, record)));
            number += chunk.records;
            if bytes >= WRITE_BYTES || (reads.is_empty() && chunks.is_empty()) {
                destination.write(std::mem::take(&mut gathered), number).await?;
                bytes = 0;
            }
            monitor.throttle(chunk.records, chunk.bytes).await;
        }
    }

    /// Has each loader load one share of the `chunks` that are left, whose first record has `number`. Returns `false`
    /// if there are too few chunks of the full backup or too few loaders.
    async fn load_shares(
        &self,
        (chunks, number): (&mut VecDeque<&Chunk>, &mut u64),
        destination: &dyn Destination,
        loaders: &dyn Loaders,
        monitor: &dyn JobMonitor,
    ) -> Result<bool, Error> {
        let Manifest { epoch, extents, .. } = self.newest();
        let (mut left, mut end, mut shares) = (chunks.iter().copied(), *number, Vec::new());
        let full_records = self.full_records();
        for instance in loaders.instances() {
            let mut share = Share { epoch: epoch.clone(), first: end, chunks: Vec::new(), extents: extents.clone() };
            while end < full_records
                && share.chunks.len() < SHARE_CHUNKS_MAX
                && share.chunks.iter().map(read_bytes).sum::<u64>() < SHARE_BYTES
                && let Some(chunk) = left.next()
            {
                end += chunk.records;
                share.chunks.push(chunk.clone());
            }
            shares.extend((!share.chunks.is_empty()).then_some((instance, share)));
        }
        if shares.len() < 2 {
            return Ok(false);
        }
        let loaded =
            futures::future::join_all(shares.iter().map(|(instance, share)| loaders.load(*instance, share))).await;
        for ((_, share), _) in shares.iter().zip(loaded).filter(|(_, is_loaded)| !is_loaded) {
            share.load(&self.repository, destination).await?;
        }
        destination.write(Vec::new(), end).await?;
        let bytes =
            chunks.drain(..shares.iter().map(|(_, share)| share.chunks.len()).sum::<usize>()).map(|it| it.bytes).sum();
        monitor.throttle(end - std::mem::replace(number, end), bytes).await;
        Ok(true)
    }
}

struct NullDestination;

#[async_trait]
impl Destination for NullDestination {
    async fn position(&self) -> Result<u64, Error> {
        Ok(0)
    }

    async fn write(&self, _: Vec<(u64, Record)>, _: u64) -> Result<(), Error> {
        Ok(())
    }

    async fn load(&self, _: Vec<(u64, Record)>) -> Result<(), Error> {
        Ok(())
    }

    async fn finish(&self, _: Vec<Record>) -> Result<(), Error> {
        Ok(())
    }
}
