//! Fetches a copy of the leader's store for a member whose own store is damaged.
//!
//! The damaged member keeps its log and its vote, and acts as a witness meanwhile. So the membership does not change,
//! and one sound store is enough for a repair. Raft does not install the copy. The user of this crate restarts the
//! element on it, which replays the log from the copy's last entry.
//!
//! ```text
//! member                               leader
//!   | -- repair request ----------------> | creates a checkpoint, and verifies it
//!   | <-- offer and chunks (`snapshot`) - |
//!   | <-- the checkpoint's id and index - |
//! ```
//!
//! A restart takes a voter away for a moment, so a leader serves one member at a time.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use uuid::Uuid;

use crate::codec;
use crate::group::Group;
use crate::messages::{message_to, service};
use crate::network::send_snapshot::Target;
use crate::peers::Class;
use crate::snapshot::Checkpoint;
use crate::types::{ElementId, InstanceId};

/// How long a member that has received its copy may keep the next member waiting.
const TURN_MAX: Duration = Duration::from_secs(600);

/// How often a member checks that the sender of its copy still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A copy of the leader's store.
#[derive(Debug)]
pub struct FetchedCopy {
    /// Its files. They lie in the element's scratch directory, which the next start deletes.
    pub directory: PathBuf,
    /// The last entry that it has applied. The log must not be purged beyond it.
    pub index: u64,
}

impl Group {
    /// Fetches a copy of the leader's store, which has no time limit. Fails if the leader has no sound store, or is
    /// repairing another member.
    pub async fn fetch_copy(&self) -> Result<FetchedCopy, io::Error> {
        let other_leader = self.leader_hint().filter(|(leader, _)| *leader != self.element());
        let (leader, instance) = other_leader.ok_or_else(|| io::Error::other("no other element leads"))?;
        let incoming = &self.inner.incoming_snapshots;
        incoming.discard().await?;
        let message = message_to(self.id(), leader, &codec::to_bytes(&self.element()));
        // A frozen leader closes no connection.
        let is_deposed = async {
            while self.leader_hint().is_none_or(|(current, _)| current == leader) {
                tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
            }
        };
        let response = tokio::select! {
            biased;
            response = self.inner.host.peers().call(instance, Class::Bulk, service::REPAIR, message) => response,
            () = is_deposed => return Err(io::Error::other("the leader has changed")),
        };
        let (id, index): (Uuid, u64) = codec::from_bytes(&response.map_err(io::Error::other)?, "repair answer")?;
        Ok(FetchedCopy { directory: incoming.take(id).await?, index })
    }

    pub(crate) async fn handle_repair_request(self, from: InstanceId, message: Bytes) -> Result<Bytes, String> {
        let member = codec::from_bytes(&message, "repair request").map_err(|e| e.to_string())?;
        let _token = self.inner.tasks.token();
        let sent = self.inner.stop.run_until_cancelled(self.send_copy(member, from)).await;
        let sent = sent.ok_or("the leader is stopping")?.map_err(|e| e.to_string())?;
        Ok(codec::to_bytes(&sent))
    }

    async fn send_copy(&self, member: ElementId, instance: InstanceId) -> Result<(Uuid, u64), io::Error> {
        let inner = &self.inner;
        if self.term().is_none() || self.is_witness() {
            return Err(io::Error::other("no element with a sound store leads"));
        }
        let is_busy = || io::Error::other("another copy is being repaired");
        let mut last_repair = inner.last_repair.try_lock().map_err(|_| is_busy())?;
        if let Some((other, sent_at)) = *last_repair
            && other != member
            && sent_at.elapsed() < TURN_MAX
            && self.members().contains_key(&other)
            && self.query_has_store(other).await != Some(true)
        {
            return Err(is_busy());
        }
        let (machine, scratch, token) = (inner.machine.clone(), inner.outgoing_directory.clone(), inner.tasks.token());
        let checkpoint = quorate_platform::spawn_blocking(move || {
            let _token = token;
            let checkpoint = Checkpoint::create(&*machine, &scratch, member, true)?;
            machine.verify_checkpoint(&checkpoint.directory).map(|()| checkpoint).map_err(io::Error::other)
        });
        let checkpoint = checkpoint.await??;
        tracing::info!(group = %self.id(), to = member, files = checkpoint.files.len(), "sending a copy for a repair");
        let (peers, outgoing) = (inner.host.peers(), &inner.outgoing_snapshots);
        Target { peers, group: self.id(), outgoing, element: member, instance }.send_missing_data(&checkpoint).await?;
        *last_repair = Some((member, Instant::now()));
        Ok((checkpoint.id, checkpoint.last_index()))
    }
}
