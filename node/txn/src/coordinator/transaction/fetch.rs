//! One attempt to read in one replica set: at this instance's own element if it has the rows, otherwise at the leader.
//!
//! A transaction without writes or locks (a *reader*) asks the leader for the log index that *covers* its snapshot: a
//! replica that has applied this index has every write at or below the snapshot. The request is shared with other
//! sessions. The reader then reads at the local element. A writer never waits for the local element. If that element
//! may lack the rows, the writer reads at the leader, and skips the quorum check because the commit validates the
//! reads.
//!
//! A [`Fetch`] only borrows the transaction, so that several sets can be read concurrently. The caller must hand its
//! [`FetchState`] to [`Transaction::finish_fetch`] before it uses the rows.

use super::read::is_system_read;
use super::{Transaction, TxnPart};
use crate::clock::Timestamp;
use crate::coordinator::error::TxnError;
use crate::coordinator::shared::unexpected;
use crate::coordinator::snapshot_batcher::SnapshotRequest;
use crate::protocol::{LeaderCheck, LogIndex, NO_INDEX, Operation, ReadOp, ReadResponse, Reply, WaitPolicy};
use crate::traits::LocalReads;

/// The changes that a fetch makes to its transaction.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FetchState {
    /// The transaction's snapshot, or the one that this fetch obtained.
    snapshot: Option<Timestamp>,
    index: Option<LogIndex>,
    has_unconfirmed_reads: bool,
    /// Requests sent to the leader, one after the other.
    pub(super) requests: u64,
}

pub(super) struct Fetch<'a> {
    reader: &'a Transaction,
    part: &'a TxnPart,
    wait_policy: WaitPolicy,
    state: &'a mut FetchState,
}

impl Transaction {
    pub(super) fn start_fetch<'a>(
        &'a self,
        part_id: usize,
        wait_policy: WaitPolicy,
        state: &'a mut FetchState,
    ) -> Fetch<'a> {
        let part = &self.parts[part_id];
        *state = FetchState {
            snapshot: self.snapshot,
            index: part.index,
            has_unconfirmed_reads: self.has_unconfirmed_reads,
            requests: 0,
        };
        Fetch { reader: self, part, wait_policy, state }
    }

    /// Whether a reader's fetch would begin by asking the leader for the index that covers the snapshot.
    pub(super) fn lacks_index(&self, part_id: usize, reads: &[ReadOp]) -> bool {
        let part = &self.parts[part_id];
        part.index.is_none()
            && self.snapshot.is_some()
            && !(self.is_historical || self.global_snapshot.is_some() || part.has_staged(reads))
            && self.shared.router.local_element(part.link.set).is_some()
    }

    pub(super) fn finish_fetch(&mut self, part_id: usize, state: FetchState) {
        if let (None, Some(snapshot)) = (self.snapshot, state.snapshot) {
            self.snapshot_origin = Some(self.parts[part_id].link.set);
            self.set_snapshot(snapshot);
        }
        self.parts[part_id].index = state.index;
        self.has_unconfirmed_reads |= state.has_unconfirmed_reads;
    }
}

impl Fetch<'_> {
    /// Uses a log index that a batched request has obtained without a quorum check. That counts as one round trip.
    pub(super) fn with_index(self, index: Option<LogIndex>) -> Self {
        if index.is_some() {
            (self.state.index, self.state.has_unconfirmed_reads, self.state.requests) = (index, true, 1);
        }
        self
    }

    /// Executes the reads. A response that reaches its size limit may cover only the leading reads.
    pub(super) async fn read(mut self, reads: &[ReadOp]) -> Result<ReadResponse, TxnError> {
        let (reader, set) = (self.reader, self.part.link.set);
        if reader.is_historical {
            return Box::pin(self.read_at_epoch(reads)).await.map_err(TxnError::at_epoch);
        }
        if let Some(index) =
            reader.global_snapshot.as_ref().and_then(|global_snapshot| global_snapshot.indexes.get(&set))
        {
            return Box::pin(self.read_at_global_snapshot(*index, reads)).await;
        }
        let writing = reader.has_writes_or_locks();
        let local = if self.part.has_staged(reads) { None } else { reader.shared.router.local_element(set) };
        let Some(local) = local else { return Box::pin(self.read_at_leader(reads, writing)).await };
        if !writing {
            self.request_index().await?;
        }
        let (Some(snapshot), Some(index)) = (self.state.snapshot, self.index_for(reads)) else {
            return Box::pin(self.read_at_leader(reads, writing)).await;
        };
        self.state.has_unconfirmed_reads |= !self.is_snapshot_origin();
        let has_rows = if writing { local.applied() >= index } else { self.wait_applied(&*local, index).await };
        if has_rows && let Some(response) = local.read(snapshot, false, reads) {
            return Ok(response);
        }
        Box::pin(self.read_at_leader(reads, writing)).await
    }

    /// Whether this set has issued the snapshot, or will issue it in this fetch.
    fn is_snapshot_origin(&self) -> bool {
        self.reader.snapshot.is_none() || self.reader.snapshot_origin == Some(self.part.link.set)
    }

    /// The index that a replica must have applied to answer these reads at the snapshot, if it is known.
    fn index_for(&self, reads: &[ReadOp]) -> Option<LogIndex> {
        let is_enough = |up_to| self.state.snapshot <= Some(up_to) && reads.iter().all(is_system_read);
        self.part.system_index.filter(|(up_to, _)| is_enough(*up_to)).map(|(_, index)| index).or(self.state.index)
    }

    /// Whether the local element has applied `index`, after a short wait. After a timeout, reads skip this wait for a
    /// while, since the element may be cut off from its leader or far behind.
    async fn wait_applied(&self, local: &dyn LocalReads, index: LogIndex) -> bool {
        if local.applied() >= index {
            return true;
        }
        let link = &self.part.link;
        if link.is_lagging() {
            return false;
        }
        let limit = self.reader.shared.config.follower_lag;
        let reached = local.wait_applied(index, limit).await;
        if !reached {
            link.record_lag(limit);
        }
        reached
    }

    /// Requests the log index that covers the snapshot from the leader, without the batcher.
    async fn covering_index(&mut self, leader_check: LeaderCheck) -> Result<LogIndex, TxnError> {
        self.state.requests += 1;
        Ok(self
            .reader
            .shared
            .snapshot(&self.part.link, SnapshotRequest { at: self.state.snapshot, leader_check })
            .await?
            .index)
    }

    async fn request_leader(&mut self, read: Operation) -> Result<Reply, TxnError> {
        self.state.requests += 1;
        self.reader.shared.request_with_retry(&self.part.link, self.reader.txn(), read).await
    }

    async fn read_at_epoch(&mut self, reads: &[ReadOp]) -> Result<ReadResponse, TxnError> {
        let index = match self.state.index {
            Some(index) => index,
            // No quorum check is needed: even a deposed leader's index covers the epoch, if its log has passed the
            // epoch.
            None => self.covering_index(LeaderCheck::Skip).await?,
        };
        self.state.index = Some(index);
        self.read_at_global_snapshot(index, reads).await
    }

    async fn read_at_global_snapshot(
        &mut self,
        mut index: LogIndex,
        reads: &[ReadOp],
    ) -> Result<ReadResponse, TxnError> {
        let at = self.state.snapshot.ok_or_else(|| TxnError::Fatal("a global snapshot has no timestamp".into()))?;
        if self.part.has_staged(reads) {
            // Writes that were staged after the snapshot are beyond the snapshot's log index.
            index = self.covering_index(LeaderCheck::Quorum).await?;
        } else if let Some(local) = self.reader.shared.router.local_element(self.part.link.set)
            && self.wait_applied(&*local, index).await
            && let Some(response) = local.read(at, true, reads)
        {
            return Ok(response);
        }
        match self
            .request_leader(Operation::ReadAtGlobalSnapshot {
                at,
                index,
                wait_policy: self.wait_policy,
                reads: reads.to_vec(),
            })
            .await?
        {
            Reply::Read { results, .. } => Ok(ReadResponse::Rows(results)),
            other => Err(unexpected("Read", &other)),
        }
    }

    /// Whether this request needs a quorum check. The check is useful only while the transaction can still end without
    /// validation: it is not writing, and all its reads went to the set that issued the snapshot and had a quorum
    /// check.
    fn needs_quorum_check(&mut self, writing: bool) -> bool {
        self.state.has_unconfirmed_reads |= writing || !self.is_snapshot_origin();
        !self.state.has_unconfirmed_reads
    }

    /// Requests the log index that covers the snapshot. Also obtains a snapshot if the transaction has none yet.
    async fn request_index(&mut self) -> Result<(), TxnError> {
        if self.state.snapshot.is_some() && self.state.index.is_some() {
            return Ok(());
        }
        let (request, link) = (
            SnapshotRequest {
                at: self.state.snapshot,
                leader_check: self.reader.leader_check.only_if(self.needs_quorum_check(false)),
            },
            &self.part.link,
        );
        let batcher = if request.at.is_none() { &link.new_snapshots } else { &link.foreign_snapshots };
        self.state.requests += 1;
        let granted = batcher.request(&self.reader.shared, link, request).await?;
        self.state.index = Some(granted.index);
        self.state.snapshot.get_or_insert(granted.snapshot);
        Ok(())
    }

    async fn read_at_leader(&mut self, reads: &[ReadOp], writing: bool) -> Result<ReadResponse, TxnError> {
        // If the index is known, the quorum check that came with it covers all reads at this snapshot.
        let is_checked = self.state.snapshot.is_some() && self.state.index.is_some();
        let for_snapshot = self.reader.leader_check.only_if(self.needs_quorum_check(writing) && !is_checked);
        // A deposed leader may lack this transaction's staged writes, and the commit does not validate own writes.
        let leader_check = for_snapshot.stricter(LeaderCheck::Quorum.only_if(self.part.has_staged(reads)));
        let read = Operation::Read {
            at: self.state.snapshot,
            leader_check,
            wait_policy: self.wait_policy,
            reads: reads.to_vec(),
        };
        match self.request_leader(read).await? {
            Reply::Read { snapshot, index, results } => {
                self.state.snapshot.get_or_insert(snapshot);
                // Keep an earlier index. It covers the snapshot too, and the local element may never catch up with the
                // newest.
                if index != NO_INDEX {
                    self.state.index.get_or_insert(index);
                }
                Ok(ReadResponse::Rows(results))
            }
            Reply::Uncertain(to) => Ok(ReadResponse::Uncertain(to)),
            other => Err(unexpected("Read", &other)),
        }
    }
}
