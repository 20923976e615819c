//! One attempt to read in one replica set: at this instance's own element if it has the rows, otherwise at the leader.
//!
//! A reader asks the leader which log index covers its snapshot, together with other sessions, and then reads at its
//! own element. A writer waits for no element: unless its own is known to have the rows, it asks the leader for them,
//! without a leadership check, since the commit validates.
//!
//! A [`Fetch`] only borrows the transaction, so that several sets can be read concurrently. The caller must hand its
//! [`FetchState`] to [`Transaction::finish_fetch`] before it uses the rows.

use super::read::is_of_system;
use super::{Part, Transaction};
use crate::clock::Timestamp;
use crate::coordinator::error::TxnError;
use crate::coordinator::lane::Want;
use crate::coordinator::shared::unexpected;
use crate::protocol::{LogIndex, Operation, Patience, ReadAnswer, ReadOp, Reply, UNSETTLED};
use crate::traits::LocalReads;

/// The changes that a fetch makes to its transaction.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FetchState {
    /// The transaction's snapshot, or the one that this fetch obtained.
    snapshot: Option<Timestamp>,
    /// As [`Part::index`].
    index: Option<LogIndex>,
    /// As [`Transaction::unproven`].
    unproven: bool,
    /// Requests sent to the leader, one after the other.
    pub(super) requests: u64,
}

pub(super) struct Fetch<'a> {
    reader: &'a Transaction,
    part: &'a Part,
    patience: Patience,
    state: &'a mut FetchState,
}

impl Transaction {
    pub(super) fn start_fetch<'a>(&'a self, at: usize, patience: Patience, state: &'a mut FetchState) -> Fetch<'a> {
        let part = &self.parts[at];
        *state = FetchState { snapshot: self.snapshot, index: part.index, unproven: self.unproven, requests: 0 };
        Fetch { reader: self, part, patience, state }
    }

    /// Whether a reader's fetch would begin by asking the leader for the index that covers the snapshot.
    pub(super) fn lacks_index(&self, at: usize, reads: &[ReadOp]) -> bool {
        let part = &self.parts[at];
        part.index.is_none()
            && self.snapshot.is_some()
            && !(self.past || self.cut.is_some() || part.has_staged(reads))
            && self.shared.sets.local(part.link.set).is_some()
    }

    pub(super) fn finish_fetch(&mut self, at: usize, state: FetchState) {
        if let (None, Some(snapshot)) = (self.snapshot, state.snapshot) {
            self.origin = Some(self.parts[at].link.set);
            self.set_snapshot(snapshot);
        }
        self.parts[at].index = state.index;
        self.unproven |= state.unproven;
    }
}

impl Fetch<'_> {
    /// Takes an index that was obtained for the snapshot without a leadership check, in one round trip.
    pub(super) fn with_index(self, index: Option<LogIndex>) -> Self {
        if index.is_some() {
            (self.state.index, self.state.unproven, self.state.requests) = (index, true, 1);
        }
        self
    }

    /// Answers the first of the reads, or all of them.
    pub(super) async fn read(mut self, reads: &[ReadOp]) -> Result<ReadAnswer, TxnError> {
        let (reader, set) = (self.reader, self.part.link.set);
        if reader.past {
            return Box::pin(self.read_at_epoch(reads)).await.map_err(TxnError::at_epoch);
        }
        if let Some(index) = reader.cut.as_ref().and_then(|cut| cut.indexes.get(&set)) {
            return Box::pin(self.read_at_cut(*index, reads)).await;
        }
        let writing = reader.writing();
        let local = if self.part.has_staged(reads) { None } else { reader.shared.sets.local(set) };
        let Some(local) = local else { return Box::pin(self.read_at_leader(reads, writing)).await };
        if !writing {
            self.ask_index().await?;
        }
        let (Some(snapshot), Some(index)) = (self.state.snapshot, self.index_for(reads)) else {
            return Box::pin(self.read_at_leader(reads, writing)).await;
        };
        self.state.unproven |= !self.is_origin();
        let has_rows = if writing { local.applied() >= index } else { self.reaches(&*local, index).await };
        if has_rows && let Some(answer) = local.read(snapshot, false, reads) {
            return Ok(answer);
        }
        Box::pin(self.read_at_leader(reads, writing)).await
    }

    /// Whether the snapshot comes from this set, or is about to.
    fn is_origin(&self) -> bool {
        self.reader.snapshot.is_none() || self.reader.origin == Some(self.part.link.set)
    }

    /// The index that a replica must have applied to answer these reads at the snapshot, if it is known.
    fn index_for(&self, reads: &[ReadOp]) -> Option<LogIndex> {
        let is_enough = |up_to| self.state.snapshot <= Some(up_to) && reads.iter().all(is_of_system);
        self.part.system_index.filter(|(up_to, _)| is_enough(*up_to)).map(|(_, index)| index).or(self.state.index)
    }

    /// Whether this instance's own element has applied an entry, or does so in a moment. After a timeout the element
    /// is not waited for again for a while: it may be cut off from its leader, or be far behind.
    async fn reaches(&self, local: &dyn LocalReads, index: LogIndex) -> bool {
        if local.applied() >= index {
            return true;
        }
        let link = &self.part.link;
        if link.lags() {
            return false;
        }
        let limit = self.reader.shared.config.follower_lag;
        let reached = local.reached(index, limit).await;
        if !reached {
            link.lagged(limit);
        }
        reached
    }

    /// Asks the leader for the index that covers the transaction's snapshot.
    async fn covering_index(&mut self, proof: bool) -> Result<LogIndex, TxnError> {
        self.state.requests += 1;
        Ok(self.reader.shared.snapshot(&self.part.link, Want { at: self.state.snapshot, proof }).await?.index)
    }

    async fn ask_leader(&mut self, read: Operation) -> Result<Reply, TxnError> {
        self.state.requests += 1;
        self.reader.shared.ask(&self.part.link, self.reader.txn(), read).await
    }

    async fn read_at_epoch(&mut self, reads: &[ReadOp]) -> Result<ReadAnswer, TxnError> {
        let index = match self.state.index {
            Some(index) => index,
            // Any leader that has passed the epoch names an index that covers it, so leadership needs no check.
            None => self.covering_index(false).await?,
        };
        self.state.index = Some(index);
        self.read_at_cut(index, reads).await
    }

    async fn read_at_cut(&mut self, mut index: LogIndex, reads: &[ReadOp]) -> Result<ReadAnswer, TxnError> {
        let at = self.state.snapshot.ok_or_else(|| TxnError::Fatal("a cut without a snapshot".into()))?;
        if self.part.has_staged(reads) {
            // Writes that were staged after the cut lie behind the cut's position in the log.
            index = self.covering_index(true).await?;
        } else if let Some(local) = self.reader.shared.sets.local(self.part.link.set)
            && self.reaches(&*local, index).await
            && let Some(answer) = local.read(at, true, reads)
        {
            return Ok(answer);
        }
        match self.ask_leader(Operation::ReadCut { at, index, patience: self.patience, reads: reads.to_vec() }).await? {
            Reply::Read { results, .. } => Ok(ReadAnswer::Rows(results)),
            other => Err(unexpected("Read", &other)),
        }
    }

    /// Whether the request must check leadership because all reads so far are covered by such a check. If not, the
    /// transaction will have to validate.
    fn proof(&mut self, writing: bool) -> bool {
        self.state.unproven |= writing || !self.is_origin();
        !self.state.unproven
    }

    /// Learns the index that covers the snapshot, which is a new one if there is none yet.
    async fn ask_index(&mut self) -> Result<(), TxnError> {
        if self.state.snapshot.is_some() && self.state.index.is_some() {
            return Ok(());
        }
        let (want, link) = (Want { at: self.state.snapshot, proof: self.proof(false) }, &self.part.link);
        let lane = if want.at.is_none() { &link.fresh } else { &link.moved };
        self.state.requests += 1;
        let given = lane.take(&self.reader.shared, link, want).await?;
        self.state.index = Some(given.index);
        self.state.snapshot.get_or_insert(given.snapshot);
        Ok(())
    }

    async fn read_at_leader(&mut self, reads: &[ReadOp], writing: bool) -> Result<ReadAnswer, TxnError> {
        // As in `ask_index`, the check that came with the index covers all reads at this snapshot.
        let is_checked = self.state.snapshot.is_some() && self.state.index.is_some();
        // A deposed leader may lack this transaction's staged writes, and the commit does not validate own writes.
        let proof = (self.proof(writing) && !is_checked) || self.part.has_staged(reads);
        let read = Operation::Read { at: self.state.snapshot, proof, patience: self.patience, reads: reads.to_vec() };
        match self.ask_leader(read).await? {
            Reply::Read { snapshot, index, results } => {
                self.state.snapshot.get_or_insert(snapshot);
                // An earlier index covers the snapshot too, and the own element may never catch up with the newest.
                if index != UNSETTLED {
                    self.state.index.get_or_insert(index);
                }
                Ok(ReadAnswer::Rows(results))
            }
            Reply::Uncertain(to) => Ok(ReadAnswer::Uncertain(to)),
            other => Err(unexpected("Read", &other)),
        }
    }
}
