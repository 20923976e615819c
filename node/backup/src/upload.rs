//! Reads rows into chunks, and lets the instances that hold the rows upload them.
//!
//! The writer of a backup hands out [`Assignment`]s, and alone writes the progress record and the manifest. An instance
//! uploads nothing unless it can read a probe that the writer has just stored, so both use the same storage and key: a
//! directory of the same name on another host is not enough. The writer uploads whatever an instance does not.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::manifest::{Chunk, Epoch, Record};
use crate::repository::{Repository, chunk_name};
use crate::{Error, View};

/// Keys and values of one chunk, in bytes.
const CHUNK_BYTES: usize = if cfg!(test) { 1 << 10 } else { 4 << 20 };
/// Chunks that one instance uploads at once.
pub(crate) const UPLOADS_MAX: usize = 4;
/// An instance reads for no longer than this for one assignment. A scan for few changes may never fill a chunk.
const READ_TIME: Duration = Duration::from_secs(5);

/// The instances that hold the rows of a database.
#[async_trait]
pub trait Replicas: Send + Sync {
    /// Divides what follows a cursor of [`View::page`] into one cursor for each instance.
    ///
    /// # Errors
    /// As [`View::page`] for that cursor.
    fn split_cursor(&self, cursor: &[u8]) -> Result<BTreeMap<u32, Vec<u8>>, Error>;

    /// One cursor for all that follows these, of which there is at least one.
    ///
    /// # Errors
    /// As [`Replicas::split_cursor`].
    fn merge_cursors(&self, cursors: &BTreeMap<u32, Vec<u8>>) -> Result<Vec<u8>, Error>;

    /// Has an instance [execute](Assignment::execute) an assignment. `None` if it fails or takes too long.
    async fn upload(&self, instance: u32, assignment: &Assignment) -> Option<UploadResult>;
}

/// The records of a chunk that is being filled.
pub(crate) struct ChunkBuilder {
    pub(crate) records: Vec<Record>,
    /// The cursor after the records; `None` at the end.
    pub(crate) cursor: Option<Vec<u8>>,
    bytes: usize,
}

impl ChunkBuilder {
    pub(crate) fn new(cursor: Vec<u8>) -> ChunkBuilder {
        ChunkBuilder { records: Vec::new(), cursor: Some(cursor), bytes: 0 }
    }

    /// Adds a page. Returns whether there are more, and the chunk has room for them.
    pub(crate) async fn read_page(&mut self, view: &dyn View, since: Option<&Epoch>) -> Result<bool, Error> {
        let Some(cursor) = &self.cursor else { return Ok(false) };
        let page;
        (page, self.cursor) = view.page(since, cursor).await?;
        self.bytes += page.iter().map(Record::size).sum::<usize>();
        self.records.extend(page);
        Ok(self.cursor.is_some() && self.bytes < CHUNK_BYTES)
    }
}

/// The request to upload a few chunks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Assignment {
    /// The epoch of the backup.
    pub epoch: Epoch,
    since: Option<Epoch>,
    cursor: Vec<u8>,
    probe: Chunk,
    /// Chosen by the writer, so that it can delete the chunks of an instance that does not respond.
    pub(crate) names: Vec<String>,
}

/// The result of an [`Assignment`].
#[derive(Debug, Serialize, Deserialize)]
pub struct UploadResult {
    pub(crate) chunks: Vec<Chunk>,
    /// The cursor after the chunks; `None` at the end.
    pub(crate) cursor: Option<Vec<u8>>,
}

impl UploadResult {
    /// Whether the instance has uploaded all of its rows.
    #[must_use]
    pub fn is_last(&self) -> bool {
        self.cursor.is_none()
    }
}

impl Assignment {
    pub(crate) fn new(sequence: u64, epoch: &Epoch, since: Option<&Epoch>, cursor: Vec<u8>, probe: &Chunk) -> Self {
        let names = (0..UPLOADS_MAX).map(|_| chunk_name(sequence)).collect();
        Assignment { epoch: epoch.clone(), since: since.cloned(), cursor, probe: probe.clone(), names }
    }

    /// The same for all assignments of one attempt at a backup, and for no other.
    #[must_use]
    pub fn attempt(&self) -> &str {
        &self.probe.name
    }

    /// Uploads the chunks. `view` shows the database at [`Assignment::epoch`].
    ///
    /// # Errors
    /// [`Error::Missing`] or [`Error::Key`] if `repository` is not the writer's; those of the repository and the view.
    pub async fn execute(&self, repository: &Repository, view: &dyn View) -> Result<UploadResult, Error> {
        // An instance with another current key must not add chunks to the backup.
        repository.without_old_keys().chunk(&self.probe).await?;
        let (mut cursor, mut uploads) = (Some(self.cursor.clone()), Vec::new());
        let until = Instant::now() + READ_TIME;
        for name in self.names.iter().cloned() {
            let Some(mut builder) = cursor.take_if(|_| Instant::now() < until).map(ChunkBuilder::new) else { break };
            while builder.read_page(view, self.since.as_ref()).await? && Instant::now() < until {}
            let (records, repository) = (builder.records, repository.clone());
            cursor = builder.cursor;
            if !records.is_empty() {
                let upload = tokio::spawn(async move { repository.put_chunk(name, records).await });
                uploads.push(AbortOnDropHandle::new(upload));
            }
        }
        // All end before an error is reported, so that none appears after the writer has deleted them.
        let uploaded = futures::future::join_all(uploads).await;
        let chunks = uploaded.into_iter().map(|chunk| chunk?).collect::<Result<_, Error>>()?;
        Ok(UploadResult { chunks, cursor })
    }
}
