//! What a leader's answer means for the follower beside the gateway that asked.
//!
//! A follower that nobody reads applies in batches, for much less. So it is hurried only for those who wait for it, or may have lost because it was behind.
//! A wrong guess costs a message or a repetition, and no promise.

use quorate_raft::{Group, InstanceId};
use quorate_txn::protocol::{Failure, LogIndex, Operation, ReadOp, Refusal, Reply, UNSETTLED, is_system_key};

/// Whether the asker goes on to read rows at its own element, once that has applied the index in the answer.
pub(super) fn reads_on(operation: &Operation) -> bool {
    match operation {
        // A writer compares the catalog just before it commits.
        Operation::Read { patience, reads, .. } if patience.holds_locks => {
            !reads.iter().all(|read| matches!(read, ReadOp::Get { key } if is_system_key(key)))
        }
        // Others leave the position that is needed as it is, or are those of writers, who do not wait for their element.
        Operation::Validate { txn, raise_to, .. } => txn.is_none() && raise_to.is_some(),
        _ => true,
    }
}

/// What the follower is to hear.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Need {
    /// At once, that entries up to this one are committed.
    index: Option<LogIndex>,
    /// Of every commit, for a while.
    is_lasting: bool,
}

impl Need {
    pub(super) fn after(answer: &Result<Reply, Failure>, reads_on: bool) -> Self {
        let (index, is_lasting) = match answer {
            Ok(
                Reply::Snapshot { index, .. }
                | Reply::Read { index, .. }
                | Reply::Locked { index, .. }
                | Reply::Valid { index },
            ) if reads_on => (Some(*index), true),
            Ok(Reply::LockedRows { system_index, .. }) => (Some(*system_index), false),
            // It may have begun at that element (rule 27).
            Err(Failure::Refused(Refusal::Conflict { .. })) => (None, true),
            _ => (None, false),
        };
        Self { index: index.filter(|index| *index != UNSETTLED), is_lasting }
    }

    pub(super) fn tell(self, group: &Group, asker: InstanceId) {
        if self.is_lasting {
            group.keep_informed(asker);
        }
        if let Some(index) = self.index {
            group.tell_committed(asker, index);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_txn::clock::Timestamp;
    use quorate_txn::protocol::{Patience, TxnId};

    use super::*;

    const NOTHING: Need = Need { index: None, is_lasting: false };
    const READER: Need = Need { index: Some(7), is_lasting: true };
    const CATALOG: &[u8] = &[0, 0, 0, 1];

    fn read(key: &'static [u8], holds_locks: bool) -> Need {
        let patience = Patience { txn: holds_locks.then_some(TxnId(1)), age: 0, holds_locks, limit_ms: 1 };
        let reads = vec![ReadOp::Get { key: Bytes::from_static(key) }];
        let answer = Reply::Read { snapshot: Timestamp::ZERO, index: 7, results: Vec::new() };
        Need::after(&Ok(answer), reads_on(&Operation::Read { at: None, proof: false, patience, reads }))
    }

    fn raise(txn: Option<TxnId>) -> Need {
        let (snapshot, spans) = (Timestamp::ZERO, Vec::new());
        let validate = Operation::Validate { txn, snapshot, spans, raise_to: Some(snapshot.next()), proof: false };
        Need::after(&Ok(Reply::Valid { index: 7 }), reads_on(&validate))
    }

    #[test]
    fn who_reads_rows_or_loses_has_its_follower_hurried() {
        assert_eq!([read(b"row", false), read(b"row", true), read(CATALOG, false), raise(None)], [READER; 4]);
        let lost = Err(Failure::Refused(Refusal::Conflict { key: None, with: None }));
        assert_eq!(Need::after(&lost, false), Need { index: None, is_lasting: true });
    }

    #[test]
    fn who_locks_and_commits_needs_only_the_catalog_there() {
        let locked = Reply::LockedRows { snapshot: Timestamp::ZERO, index: 7, rows: Vec::new(), system_index: 2 };
        assert_eq!(Need::after(&Ok(locked), true), Need { index: Some(2), is_lasting: false });
        let committed = Need::after(&Ok(Reply::Committed(Timestamp::ZERO)), true);
        assert_eq!([raise(Some(TxnId(1))), read(CATALOG, true), committed], [NOTHING; 3]);
    }
}
