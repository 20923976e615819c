//! Snapshots of an element's store, streamed from the leader in checksummed chunks. This module has the protocol, the
//! leader's bookkeeping and the receiver. The sender is `network::send_snapshot`.
//!
//! A transfer has four steps:
//!
//! - `Ready`: the leader checks that the follower is running. Only then does it create a *checkpoint*, which is a flush
//!   and a directory of hard links. A checkpoint pins log entries and files, and openraft retries an absent follower
//!   indefinitely.
//! - `Offer`: the leader lists the files. The follower responds with how much of each it already has from this
//!   checkpoint, so an interrupted transfer resumes.
//! - `Chunk`: the leader sends the missing data of several files at once, and resends a chunk whose checksum does not
//!   match.
//! - `Install`: the follower installs the snapshot, and responds with its vote.
//!
//! After a transfer, openraft assumes that the follower has everything up to the log id that the state machine reported
//! when the transfer began. This leads to three rules:
//!
//! - The checkpoint of an interrupted transfer is reused only if it contains everything up to that log id.
//! - While a checkpoint is retained, no later log id is reported to openraft ([`OutgoingSnapshots::oldest_state`]).
//! - Replication resumes at that log id even if the snapshot reaches further. The later entries are kept until the
//!   follower has caught up ([`OutgoingSnapshots::log_needed_from`]), because the follower would otherwise need another
//!   snapshot.
//!
//! A snapshot is never sent if its last entry has a later term than the sender's vote. That can happen if the sender
//! was deposed before it created the checkpoint.

use std::collections::HashMap;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::codec::{self, EncodedVote};
use crate::types::{ElementId, RaftLogId, StoredMembership};

/// A received file is synced each time it has grown by this many bytes, so that other groups' commits never wait behind
/// a whole file.
const SYNC_BYTES: u64 = 8 << 20;

/// The number of unfinished transfers that a follower keeps. Older ones are removed.
const OFFERS_MAX: usize = 2;

/// How long a checkpoint is retained for an interrupted transfer to resume.
const CHECKPOINT_RETENTION: Duration = Duration::from_secs(120);

/// A transfer that is idle for this long counts as abandoned. A new leader may be catching the follower up from its log
/// instead.
const TRANSFER_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The disk space that a snapshot must leave free. The process aborts if the log or a store cannot write.
pub const FREE_SPACE_MIN: u64 = 256 << 20;

/// An element has caught up when it lags by at most this many entries.
const CAUGHT_UP_LAG_MAX: u64 = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileOffer {
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request<'a> {
    /// Asks whether the element is running, before a checkpoint is created for it.
    Ready,
    /// Lists the snapshot's files.
    Offer { id: Uuid, files: Vec<FileOffer> },
    /// Carries part of a file.
    Chunk {
        id: Uuid,
        file: u32,
        offset: u64,
        checksum: u32,
        #[serde(with = "serde_bytes")]
        data: &'a [u8],
    },
    /// Asks the follower to install the complete snapshot.
    Install {
        id: Uuid,
        vote: EncodedVote,
        #[serde(with = "serde_bytes")]
        state: &'a [u8],
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Ready,
    /// How many bytes of each file the follower already has.
    Have(Vec<u64>),
    /// The chunk was stored.
    Taken,
    /// The chunk failed its checksum, and must be sent again.
    Damaged,
    Installed(EncodedVote),
    /// The element is running, but is a witness and needs no files.
    Witness,
}

/// A leader's checkpoints for transfers in progress, by target.
#[derive(Default)]
pub(crate) struct OutgoingSnapshots {
    checkpoints: Mutex<HashMap<ElementId, (Arc<Checkpoint>, Instant)>>,
    /// The elements that were sent a snapshot and have not caught up with the log yet.
    catching_up: Mutex<HashMap<ElementId, CatchUp>>,
    /// The targets with a bandwidth limit, and their combined limit in bytes per second. 0 means unlimited.
    limit: Mutex<(Vec<ElementId>, u64)>,
}

/// The index after which an element needs the log, and when that index last advanced.
struct CatchUp {
    resume_index: u64,
    last_progress: Instant,
    /// Whether the element has stored any log entries since its snapshot.
    has_log_entries: bool,
}

impl OutgoingSnapshots {
    /// Sets the bandwidth limit, also for transfers in progress. 0 means unlimited.
    pub(crate) fn limit(&self, targets: Vec<ElementId>, bandwidth: u64) {
        *self.limit.lock() = (targets, bandwidth);
    }

    /// The minimum time that sending `bytes` to `target` must take. `None` if there is no limit.
    pub(crate) fn min_send_time(&self, target: ElementId, bytes: u64) -> Option<Duration> {
        let (limited, bandwidth) = &*self.limit.lock();
        (*bandwidth > 0 && limited.contains(&target))
            .then(|| Duration::from_secs_f64(bytes as f64 * limited.len() as f64 / *bandwidth as f64))
    }

    /// Removes the unused checkpoints that have expired or are obsolete for their target.
    fn discard(&self, is_obsolete: impl Fn(ElementId, &Checkpoint) -> bool) {
        let mut checkpoints = self.checkpoints.lock();
        let discarded = Vec::from_iter(checkpoints.extract_if(|target, (checkpoint, used)| {
            Arc::strong_count(checkpoint) == 1
                && (used.elapsed() >= CHECKPOINT_RETENTION || is_obsolete(*target, checkpoint))
        }));
        if !discarded.is_empty() {
            // Deleting the last hard links can free gigabytes, which is slow.
            quorate_platform::spawn_blocking(move || drop(discarded));
        }
    }

    /// The applied state of the oldest retained checkpoint. Discards expired checkpoints first.
    pub(crate) fn oldest_state(&self) -> Option<(Option<RaftLogId>, StoredMembership)> {
        self.discard(|_, _| false);
        let checkpoints = self.checkpoints.lock();
        let oldest = checkpoints.values().map(|(checkpoint, _)| checkpoint).min_by(|a, b| a.last.cmp(&b.last))?;
        Some((oldest.last, oldest.membership.clone()))
    }

    /// The index after which the receivers of snapshots still need the log. `last` is the end of the log, and `matched`
    /// returns the last index that an element is known to have.
    pub(crate) fn log_needed_from(&self, last: u64, matched: impl Fn(ElementId) -> Option<u64>) -> Option<u64> {
        // Discard a checkpoint whose target already has its entries. The target may have caught up under another
        // leader.
        self.discard(|target, checkpoint| matched(target) >= Some(checkpoint.last_index()));
        let checkpoints = self.checkpoints.lock();
        // Every target resumes after the oldest checkpoint. Without those entries it would need another snapshot.
        let mut needed = checkpoints.values().map(|(checkpoint, _)| checkpoint.last_index()).min();
        self.catching_up.lock().retain(|element, catch_up| {
            if let Some(matched) = matched(*element).filter(|matched| *matched > catch_up.resume_index) {
                *catch_up = CatchUp { resume_index: matched, last_progress: Instant::now(), has_log_entries: true };
            }
            // This also counts an element that `retain` is about to drop, so that the current purge keeps its entries.
            needed = Some(needed.map_or(catch_up.resume_index, |oldest| oldest.min(catch_up.resume_index)));
            let caught_up = catch_up.has_log_entries && catch_up.resume_index + CAUGHT_UP_LAG_MAX >= last;
            checkpoints.contains_key(element) || (!caught_up && catch_up.last_progress.elapsed() < CHECKPOINT_RETENTION)
        });
        needed
    }

    /// Records that replication to `element` resumes after `log_id` once it has its snapshot.
    pub(crate) fn record_resume_point(&self, element: ElementId, log_id: &Option<RaftLogId>) {
        let resume_index = log_id.as_ref().map_or(0, |id| id.index);
        self.catching_up
            .lock()
            .insert(element, CatchUp { resume_index, last_progress: Instant::now(), has_log_entries: false });
    }

    /// The checkpoint retained for `target`, if it contains everything up to `min_log_id`.
    pub(crate) fn reusable_checkpoint(
        &self,
        target: ElementId,
        min_log_id: &Option<RaftLogId>,
    ) -> Option<Arc<Checkpoint>> {
        let checkpoints = self.checkpoints.lock();
        checkpoints
            .get(&target)
            .filter(|(checkpoint, _)| checkpoint.last >= *min_log_id)
            .map(|(checkpoint, _)| checkpoint.clone())
    }

    pub(crate) fn retain_checkpoint(&self, target: ElementId, checkpoint: Arc<Checkpoint>) {
        self.checkpoints.lock().insert(target, (checkpoint, Instant::now()));
    }

    pub(crate) fn drop_checkpoint(&self, target: ElementId) {
        self.checkpoints.lock().remove(&target);
    }
}

/// The files of one snapshot on the leader. Dropping it removes them.
pub(crate) struct Checkpoint {
    pub(crate) id: Uuid,
    pub(crate) directory: PathBuf,
    pub(crate) files: Vec<FileOffer>,
    /// The checkpoint's `raft_state`. The next two fields are decoded from it.
    pub(crate) state: Bytes,
    pub(crate) last: Option<RaftLogId>,
    pub(crate) membership: StoredMembership,
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.directory) {
            tracing::warn!(directory = %self.directory.display(), %error, "could not remove a checkpoint");
        }
    }
}

impl Checkpoint {
    pub(crate) fn last_index(&self) -> u64 {
        self.last.as_ref().map_or(0, |id| id.index)
    }
}

/// Receives the snapshots of one element.
#[derive(Clone)]
pub(crate) struct IncomingSnapshots {
    shared: Arc<Shared>,
}

struct Shared {
    directory: PathBuf,
    /// The transfers in progress. Locked while writing, so that chunks from an old and a new connection do not
    /// interleave.
    offers: Mutex<Vec<(Uuid, Vec<FileOffer>)>>,
    progress: Mutex<SnapshotProgress>,
    /// When the last offer or chunk arrived.
    last_progress: Mutex<Option<Instant>>,
}

/// The snapshots that an element has received since it started, for status displays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// The received and total bytes of the transfer in progress.
    pub receiving: Option<(u64, u64)>,
    /// The number of installed snapshots.
    pub installed: u64,
}

impl IncomingSnapshots {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self {
            shared: Arc::new(Shared {
                directory,
                offers: Mutex::default(),
                progress: Mutex::default(),
                last_progress: Mutex::default(),
            }),
        }
    }

    pub(crate) fn progress(&self) -> SnapshotProgress {
        let mut progress = *self.shared.progress.lock();
        if self.shared.last_progress.lock().is_none_or(|moved| moved.elapsed() > TRANSFER_IDLE_TIMEOUT) {
            progress.receiving = None;
        }
        progress
    }

    /// The directory of a completely received snapshot that Raft is not to install. Other transfers are removed.
    pub(crate) async fn take(&self, id: Uuid) -> Result<PathBuf, io::Error> {
        let shared = self.shared.clone();
        quorate_platform::spawn_blocking(move || shared.complete(id).inspect(|_| shared.remove_all_offers())).await?
    }

    /// Removes all unfinished transfers.
    pub(crate) async fn discard(&self) -> Result<(), io::Error> {
        let shared = self.shared.clone();
        Ok(quorate_platform::spawn_blocking(move || shared.remove_all_offers()).await?)
    }

    /// Handles one request. Calls `install` when the snapshot is complete.
    pub(crate) async fn handle<I, F>(&self, message: Bytes, witness: bool, install: I) -> Result<Bytes, String>
    where
        I: FnOnce(EncodedVote, PathBuf, Bytes) -> F,
        F: Future<Output = Result<EncodedVote, String>>,
    {
        let step = match codec::from_bytes(&message, "snapshot message") {
            // Leadership transfers ask this too, so it must not wait for the disk.
            Ok(Request::Ready) => Ok(Step::Response(Response::Ready)),
            Ok(Request::Offer { files, .. }) if files.is_empty() && !witness => {
                return Err("this element was repaired meanwhile, and needs the files of a copy".to_owned());
            }
            _ => {
                let shared = self.shared.clone();
                // Disk I/O must not block the connection's task.
                quorate_platform::spawn_blocking(move || shared.step(&message)).await.map_err(|e| e.to_string())?
            }
        };
        let step = step.map_err(|e| format!("{}: {e}", self.shared.directory.display()))?;
        let response = match step {
            Step::Response(Response::Ready) if witness => Response::Witness,
            Step::Response(response) => response,
            Step::Install { directory, vote, state } => {
                let response = install(vote, directory.clone(), state).await;
                // A different vote means that the sender was deposed and nothing was installed. The other offers are
                // then kept, because one may be from the new leader.
                let installed = response.as_ref().is_ok_and(|response| *response == vote);
                let shared = self.shared.clone();
                let cleared = quorate_platform::spawn_blocking(move || {
                    // The state machine may already have moved or deleted the directory.
                    drop(std::fs::remove_dir_all(directory));
                    if installed {
                        shared.remove_all_offers();
                    }
                });
                drop(cleared.await);
                let response = response?;
                let mut progress = self.shared.progress.lock();
                *progress = SnapshotProgress { receiving: None, installed: progress.installed + 1 };
                Response::Installed(response)
            }
        };
        Ok(codec::to_bytes(&response))
    }
}

enum Step {
    Response(Response),
    Install { directory: PathBuf, vote: EncodedVote, state: Bytes },
}

impl Shared {
    fn step(&self, message: &[u8]) -> Result<Step, io::Error> {
        let response = match codec::from_bytes::<Request>(message, "snapshot message")? {
            Request::Ready => Response::Ready,
            Request::Offer { id, files } => Response::Have(self.accept_offer(id, files)?),
            Request::Chunk { id, file, offset, checksum, data } => {
                if crc32fast::hash(data) == checksum {
                    self.write_chunk(id, file, offset, data)?;
                    Response::Taken
                } else {
                    Response::Damaged
                }
            }
            Request::Install { id, vote, state } => {
                return Ok(Step::Install { directory: self.complete(id)?, vote, state: Bytes::copy_from_slice(state) });
            }
        };
        Ok(Step::Response(response))
    }

    fn snapshot_directory(&self, id: Uuid) -> PathBuf {
        self.directory.join(id.to_string())
    }

    fn accept_offer(&self, id: Uuid, files: Vec<FileOffer>) -> Result<Vec<u64>, io::Error> {
        let escapes_directory = |name: &str| name.is_empty() || name.contains(['/', '\\']) || name.starts_with('.');
        if files.iter().any(|f| escapes_directory(&f.name)) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the offer names files outside its directory"));
        }
        let directory = self.snapshot_directory(id);
        let mut offers = self.offers.lock();
        if !offers.iter().any(|(known, _)| *known == id) {
            std::fs::create_dir_all(&directory)?;
            offers.push((id, files.clone()));
            if offers.len() > OFFERS_MAX {
                let (old, _) = offers.remove(0);
                std::fs::remove_dir_all(self.snapshot_directory(old))?;
            }
        }
        let lengths = |file: &FileOffer| std::fs::metadata(directory.join(&file.name)).map_or(0, |m| m.len());
        let lengths: Vec<u64> = files.iter().map(lengths).collect();
        let missing: u64 = files.iter().zip(&lengths).map(|(file, bytes)| file.bytes.saturating_sub(*bytes)).sum();
        if !self.has_disk_space(missing)? {
            // Free space by removing the other unfinished transfers.
            self.remove_offers(&mut offers, |known| known != id);
            if !self.has_disk_space(missing)? {
                self.remove_offers(&mut offers, |_| true);
                let text = format!("not enough disk space for the remaining {} MiB of the copy", missing >> 20);
                return Err(io::Error::new(io::ErrorKind::StorageFull, text));
            }
        }
        *self.last_progress.lock() = Some(Instant::now());
        self.progress.lock().receiving = Some((lengths.iter().sum(), files.iter().map(|file| file.bytes).sum()));
        Ok(lengths)
    }

    fn write_chunk(&self, id: Uuid, number: u32, offset: u64, data: &[u8]) -> Result<(), io::Error> {
        let offers = self.offers.lock();
        let offer = offered_files(&offers, id)?
            .get(number as usize)
            .ok_or_else(|| io::Error::other("the offer has no such file"))?;
        let path = self.snapshot_directory(id).join(&offer.name);
        let mut file = std::fs::OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
        let (length, end) = (file.metadata()?.len(), offset + data.len() as u64);
        if end <= length {
            // A duplicate: the chunk arrived before, but the connection broke before the response was delivered.
            return Ok(());
        }
        if length != offset || end > offer.bytes {
            return Err(io::Error::other(format!("{}: bytes {offset} to {end} do not follow {length}", offer.name)));
        }
        file.seek(SeekFrom::Start(offset))?;
        if let Err(error) = file.write_all(data) {
            // Remove the partial chunk, which would otherwise count as received.
            file.set_len(offset)?;
            return Err(error);
        }
        if end == offer.bytes || end / SYNC_BYTES > offset / SYNC_BYTES {
            file.sync_all()?;
        }
        *self.last_progress.lock() = Some(Instant::now());
        if let Some((received, all)) = &mut self.progress.lock().receiving {
            *received = (*received + data.len() as u64).min(*all);
        }
        Ok(())
    }

    fn has_disk_space(&self, bytes: u64) -> Result<bool, io::Error> {
        Ok(quorate_files::disk_space(&self.directory)?.available >= bytes.saturating_add(FREE_SPACE_MIN))
    }

    /// Removes all unfinished transfers, which are obsolete once a snapshot is installed.
    fn remove_all_offers(&self) {
        self.remove_offers(&mut self.offers.lock(), |_| true);
    }

    fn remove_offers(&self, offers: &mut Vec<(Uuid, Vec<FileOffer>)>, unwanted: impl Fn(Uuid) -> bool) {
        for (id, _) in offers.extract_if(.., |(id, _)| unwanted(*id)) {
            let directory = self.snapshot_directory(id);
            if let Err(error) = std::fs::remove_dir_all(&directory) {
                tracing::warn!(directory = %directory.display(), %error, "could not remove an abandoned copy");
            }
        }
    }

    /// Checks that a snapshot is complete, syncs its directory, and returns that directory.
    fn complete(&self, id: Uuid) -> Result<PathBuf, io::Error> {
        let directory = self.snapshot_directory(id);
        let mut offers = self.offers.lock();
        for file in offered_files(&offers, id)? {
            let path = directory.join(&file.name);
            if file.bytes == 0 && !path.exists() {
                std::fs::File::create(&path)?.sync_all()?;
            }
            if std::fs::metadata(&path)?.len() != file.bytes {
                return Err(io::Error::other(format!("{} is not complete", file.name)));
            }
        }
        std::fs::File::open(&directory)?.sync_all()?;
        offers.retain(|(known, _)| *known != id);
        Ok(directory)
    }
}

fn offered_files(offers: &[(Uuid, Vec<FileOffer>)], id: Uuid) -> Result<&[FileOffer], io::Error> {
    let offer = offers.iter().find(|(known, _)| *known == id);
    offer
        .map(|(_, files)| files.as_slice())
        .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "this copy was not offered"))
}
