//! Restores a backup: the full one first, and then the incremental ones in their order.
//!
//! Their records are numbered consecutively. A destination stores the position that it has reached, so a restore
//! resumes where another has stopped.

use std::collections::{BTreeMap, VecDeque};

use futures::{StreamExt as _, TryStreamExt as _};
use quorate_async_trait::async_trait;
use tokio_util::task::AbortOnDropHandle;

use crate::manifest::{Chunk, Manifest, Name, Record};
use crate::{Error, JobMonitor, Repository};

/// Objects that are read at once.
const READS_MAX: usize = 16;
/// No further read starts while this many bytes are in flight. They take several times as much once decoded.
const READ_BYTES_MAX: u64 = 4 << 20;
/// Small chunks are combined into writes of this many bytes of keys and values.
const WRITE_BYTES: usize = if cfg!(test) { 1 << 9 } else { 4 << 20 };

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

    /// Writes the catalog, which makes the rows visible as tables.
    async fn finish(&self, catalog: Vec<Record>) -> Result<(), Error>;
}

/// A backup, and all the backups that it builds on.
pub struct Chain {
    repository: Repository,
    /// The full one first.
    manifests: Vec<Manifest>,
}

impl Chain {
    /// The chain that ends with the backup `name`.
    ///
    /// # Errors
    /// Any that names an object.
    pub async fn of(repository: &Repository, name: Name) -> Result<Chain, Error> {
        // Each manifest names its parent, but there may be thousands, so the likely ones are read concurrently.
        let last = repository.manifest(name).await?;
        let likely = repository.list_range(last.first_sequence()..name.sequence).await?;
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

    /// The number of records of the full backup, which a restore writes first.
    #[must_use]
    pub fn full_records(&self) -> u64 {
        self.manifests.first().map_or(0, Manifest::records)
    }

    /// Reads every byte that a restore would, and keeps none.
    ///
    /// # Errors
    /// Any that names an object.
    pub async fn verify(&self, monitor: &dyn JobMonitor) -> Result<(), Error> {
        self.restore(&NullDestination, monitor).await
    }

    /// Writes what the destination lacks.
    ///
    /// # Errors
    /// Any that names an object, and those of the destination. It may be called again then.
    pub async fn restore(&self, destination: &dyn Destination, monitor: &dyn JobMonitor) -> Result<(), Error> {
        let (newest, position) = (self.newest(), destination.position().await?);
        let catalog = self.repository.chunk(&newest.catalog).await?;
        destination.check_catalog(&catalog)?;
        let mut chunks =
            Vec::from_iter(self.manifests.iter().flat_map(|manifest| &manifest.chunks)).into_iter().peekable();
        let mut number = 0;
        while let Some(done) = chunks.next_if(|chunk| number + chunk.records <= position) {
            number += done.records;
        }
        monitor.begin(&newest.epoch, number, Some(self.manifests.iter().map(Manifest::records).sum()));
        let is_known = |record: &Record| {
            let extent = newest.extents.get(newest.extents.partition_point(|extent| extent.end <= record.key));
            extent.is_some_and(|extent| extent.start <= record.key)
        };
        let (mut reads, mut gathered, mut bytes) = (VecDeque::<(&Chunk, _)>::new(), Vec::new(), 0);
        loop {
            while reads.len() < READS_MAX
                && reads.iter().map(|(chunk, _)| chunk.bytes.max(chunk.records * 16)).sum::<u64>() < READ_BYTES_MAX
                && let Some(chunk) = chunks.next()
            {
                let (repository, own) = (self.repository.clone(), chunk.clone());
                reads.push_back((
                    chunk,
                    AbortOnDropHandle::new(tokio::spawn(async move { repository.chunk(&own).await })),
                ));
            }
            let Some((chunk, read)) = reads.pop_front() else { break };
            let records = read.await??;
            bytes += records.iter().map(Record::size).sum::<usize>();
            gathered.extend((number..).zip(records).filter(|(_, record)| is_known(record)));
            number += chunk.records;
            if bytes >= WRITE_BYTES || (reads.is_empty() && chunks.peek().is_none()) {
                destination.write(std::mem::take(&mut gathered), number).await?;
                bytes = 0;
            }
            monitor.throttle(chunk.records, chunk.bytes).await;
        }
        destination.finish(catalog).await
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

    async fn finish(&self, _: Vec<Record>) -> Result<(), Error> {
        Ok(())
    }
}
