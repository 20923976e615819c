//! The sending side of a snapshot transfer. `snapshot` describes the protocol and its invariants.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{TryStreamExt as _, stream};
use parking_lot::Mutex;
use uuid::Uuid;

use super::Network;
use crate::codec::{self, EncodedVote};
use crate::machine;
use crate::messages::{message_to, service};
use crate::peers::{CallError, Class, Peers};
use crate::snapshot::{Checkpoint, FileOffer, OutgoingSnapshots, Request, Response};
use crate::state_machine::StateMachine;
use crate::types::{ElementId, GroupId, RaftLogId, RaftVote};

const CHUNK_BYTES: usize = 512 << 10;
/// Each of these files has one chunk in flight. The receiver only appends, so one file's chunks cannot overlap.
const FILES_AT_ONCE: usize = 8;

/// The pause after a refused snapshot. Each new checkpoint costs the leader's store a flush.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// Sends `target` a snapshot of the local store that contains everything up to `min_log_id`. Once the target has
/// installed the snapshot, returns the target's vote.
pub(super) async fn send(
    network: &Network,
    vote: &RaftVote,
    min_log_id: Option<RaftLogId>,
    target: ElementId,
    instance: u32,
) -> Result<EncodedVote, io::Error> {
    if network.machine()?.is_witness() {
        return Err(io::Error::other("a witness has no copy to give"));
    }
    let receiver =
        Target { peers: &network.peers, group: network.group, outgoing: &network.outgoing, element: target, instance };
    // Pin the log first: if it were purged beyond `min_log_id` meanwhile, the target would need another snapshot. A
    // target that is down pins only recent entries, because each attempt begins at the newest applied entry.
    network.outgoing.record_resume_point(target, &min_log_id);
    let with_files = receiver.wants_files().await?;
    let token = network.tasks.token();
    let checkpoint = match network.outgoing.reusable_checkpoint(target, &min_log_id) {
        Some(checkpoint) => checkpoint,
        None => {
            // Drop the old checkpoint first, to free its disk space.
            network.outgoing.drop_checkpoint(target);
            let network = network.clone();
            let checkpoint = quorate_platform::spawn_blocking(move || {
                let _token = token;
                Checkpoint::create(&*network.machine()?, &network.scratch, target, with_files)
            });
            Arc::new(checkpoint.await??)
        }
    };
    if checkpoint.last < min_log_id {
        return Err(io::Error::other("the copy lacks entries that were applied before it was made"));
    }
    if checkpoint.last.as_ref().is_some_and(|id| id.committed_leader_id().term > vote.leader_id.term) {
        return Err(io::Error::other("this element does not lead any more"));
    }
    network.outgoing.retain_checkpoint(target, checkpoint.clone());
    tracing::info!(group = %network.group, to = target, files = checkpoint.files.len(), "sending a copy");
    let result = receiver.send_checkpoint(&checkpoint, vote).await;
    // After a connection failure, the next attempt resumes with this checkpoint. After other errors it starts afresh.
    match &result {
        Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {
            network.outgoing.retain_checkpoint(target, checkpoint)
        }
        Err(error) => {
            tracing::warn!(group = %network.group, to = target, %error, "could not send a copy of the element");
            network.outgoing.drop_checkpoint(target);
            drop(checkpoint);
            tokio::time::sleep(REFUSED_PAUSE).await;
        }
        Ok(_) => {
            network.outgoing.record_resume_point(target, &min_log_id);
            network.outgoing.drop_checkpoint(target);
        }
    }
    result
}

impl Checkpoint {
    pub(crate) fn create(
        machine: &dyn StateMachine,
        scratch: &Path,
        target: ElementId,
        with_files: bool,
    ) -> Result<Self, io::Error> {
        let id = Uuid::new_v4();
        std::fs::create_dir_all(scratch)?;
        let directory = scratch.join(format!("checkpoint-{target}-{id}"));
        let state = if with_files {
            machine.checkpoint(&directory)
        } else {
            std::fs::create_dir(&directory)?;
            machine.raft_state().map(Option::unwrap_or_default)
        };
        let state = match state {
            Ok(state) => state,
            Err(error) => {
                drop(std::fs::remove_dir_all(&directory));
                return Err(io::Error::other(error.0));
            }
        };
        let mut files = Vec::new();
        for entry in std::fs::read_dir(&directory)? {
            let entry = entry?;
            let name = entry.file_name().into_string().map_err(|_| io::Error::other("file name is not UTF-8"))?;
            files.push(FileOffer { name, bytes: entry.metadata()?.len() });
        }
        // Largest first, so that the concurrent transfers end together. It also keeps a simulation deterministic:
        // RocksDB numbers the files of one flush in the order of memory addresses.
        files.sort_by(|a, b| b.bytes.cmp(&a.bytes).then_with(|| a.name.cmp(&b.name)));
        let (last, membership) = machine::decode(Some(state.clone()))?;
        Ok(Self { id, directory, files, state, last, membership })
    }
}

/// The element that receives a snapshot.
pub(crate) struct Target<'a> {
    pub(crate) peers: &'a Peers,
    pub(crate) group: GroupId,
    pub(crate) outgoing: &'a OutgoingSnapshots,
    pub(crate) element: ElementId,
    pub(crate) instance: u32,
}

impl Target<'_> {
    async fn call(&self, request: &Request<'_>) -> Result<Response, io::Error> {
        let message = message_to(self.group, self.element, &codec::to_bytes(request));
        let call = self.peers.call(self.instance, Class::Bulk, service::SNAPSHOT, message);
        let bytes = call.await.map_err(|e| match e {
            CallError::NotSent { .. } | CallError::Lost { .. } => io::Error::new(io::ErrorKind::ConnectionAborted, e),
            CallError::Refused { .. } => io::Error::other(e),
        })?;
        codec::from_bytes(&bytes, "snapshot answer")
    }

    /// Returns `false` for a witness. Fails if the element is not running.
    async fn wants_files(&self) -> Result<bool, io::Error> {
        match self.call(&Request::Ready).await? {
            Response::Ready => Ok(true),
            Response::Witness => Ok(false),
            response => Err(io::Error::other(format!("unexpected response to the readiness check: {response:?}"))),
        }
    }

    /// Sends the data that the target lacks, and asks it to install the snapshot.
    async fn send_checkpoint(&self, checkpoint: &Checkpoint, vote: &RaftVote) -> Result<EncodedVote, io::Error> {
        self.send_missing_data(checkpoint).await?;
        match self.call(&Request::Install { id: checkpoint.id, vote: vote.into(), state: &checkpoint.state }).await? {
            Response::Installed(vote) => Ok(vote),
            response => Err(io::Error::other(format!("unexpected answer to an install: {response:?}"))),
        }
    }

    pub(crate) async fn send_missing_data(&self, checkpoint: &Checkpoint) -> Result<(), io::Error> {
        let Response::Have(received_bytes) =
            self.call(&Request::Offer { id: checkpoint.id, files: checkpoint.files.clone() }).await?
        else {
            return Err(io::Error::other("unexpected answer to an offer"));
        };
        let next_send = &Mutex::new(Instant::now());
        let send_chunk = |chunk: Chunk| async move {
            if let Some(time) = self.outgoing.min_send_time(self.element, chunk.data.len() as u64) {
                tokio::time::sleep(reserve(next_send, time)).await;
            }
            let (Chunk { file, offset, data }, id) = (chunk, checkpoint.id);
            match self.call(&Request::Chunk { id, file, offset, checksum: crc32fast::hash(&data), data: &data }).await?
            {
                Response::Taken => Ok(true),
                Response::Damaged => {
                    let (group, file) = (self.group, &checkpoint.files[file as usize].name);
                    tracing::warn!(%group, file, offset, "a chunk of a copy failed its checksum in transit");
                    Ok(false)
                }
                response => Err(io::Error::other(format!("unexpected answer to a chunk: {response:?}"))),
            }
        };
        send_files(&checkpoint.directory, &checkpoint.files, &received_bytes, send_chunk).await
    }
}

/// A part of the offered file at the position `file`.
struct Chunk {
    file: u32,
    offset: u64,
    data: Vec<u8>,
}

/// Sends each file from its `received_bytes` on. `send_chunk` returns false for a chunk that must be sent again.
async fn send_files<F: Future<Output = Result<bool, io::Error>>>(
    directory: &Path,
    files: &[FileOffer],
    received_bytes: &[u64],
    send_chunk: impl Fn(Chunk) -> F,
) -> Result<(), io::Error> {
    let send_chunk = &send_chunk;
    let send_file = |number: usize| async move {
        let (file, mut offset) = (&files[number], received_bytes[number]);
        while offset < file.bytes {
            let path = directory.join(&file.name);
            let data = quorate_platform::spawn_blocking(move || read_chunk(&path, offset)).await??;
            if data.is_empty() {
                return Err(io::Error::other(format!("{} is shorter than its offer", file.name)));
            }
            let length = data.len() as u64;
            if send_chunk(Chunk { file: number as u32, offset, data }).await? {
                offset += length;
            }
        }
        Ok(())
    };
    stream::iter((0..files.len().min(received_bytes.len())).map(Ok))
        .try_for_each_concurrent(FILES_AT_ONCE, send_file)
        .await
}

/// Reserves `time` of a limited bandwidth after the earlier reservations. Returns how long the caller must wait.
fn reserve(next_send: &Mutex<Instant>, time: Duration) -> Duration {
    let (mut next_send, now) = (next_send.lock(), Instant::now());
    *next_send = (*next_send + time).max(now);
    *next_send - now
}

fn read_chunk(path: &Path, offset: u64) -> Result<Vec<u8>, io::Error> {
    let mut file = std::fs::File::open(path)?;
    file.seek(SeekFrom::Start(offset))?;
    let mut data = Vec::with_capacity(CHUNK_BYTES);
    file.take(CHUNK_BYTES as u64).read_to_end(&mut data)?;
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_gibibyte_takes_at_most_300_round_trips() {
        const FILE_BYTES: u64 = 4 << 20;
        const ROUND_TRIP: Duration = Duration::from_secs(1);
        let directory = tempfile::tempdir().unwrap();
        let files = Vec::from_iter((0..16).map(|number| FileOffer { name: number.to_string(), bytes: FILE_BYTES }));
        for file in &files {
            std::fs::File::create(directory.path().join(&file.name)).unwrap().set_len(file.bytes).unwrap();
        }
        // The first file is resumed, and one chunk is damaged in transit.
        let mut before = vec![0; files.len()];
        before[0] = 1 << 20;
        let (received, is_damaged) = (&Mutex::new(before.clone()), &Mutex::new(true));
        let receive = |chunk: Chunk| async move {
            tokio::time::sleep(ROUND_TRIP).await;
            if std::mem::take(&mut *is_damaged.lock()) {
                return Ok(false);
            }
            let length = &mut received.lock()[chunk.file as usize];
            assert_eq!(*length, chunk.offset);
            *length += chunk.data.len() as u64;
            Ok(true)
        };

        let began = tokio::time::Instant::now();
        send_files(directory.path(), &files, &before, receive).await.unwrap();

        assert_eq!(*received.lock(), [FILE_BYTES; 16]);
        let per_gibibyte = began.elapsed().as_secs() * (1 << 30) / (16 * FILE_BYTES);
        assert!(per_gibibyte <= 300, "{per_gibibyte}");
    }

    #[test]
    fn files_share_a_bandwidth_limit() {
        let (next_send, time) = (Mutex::new(Instant::now()), Duration::from_secs(100));
        let waits = [(); 3].map(|()| reserve(&next_send, time).div_duration_f64(time).round());
        assert_eq!(waits, [1.0, 2.0, 3.0]);
    }
}
