//! What a leader's answer means for the follower beside the gateway that asked.
//!
//! A follower that nobody needs applies in batches, for much less. Statements that begin there without a lock (rule 27) do not need it hurried as long
//! as they win. A wrong guess costs a message or a repetition, and no promise.

use quorate_txn::protocol::{Failure, LogIndex, Operation, Reply, UNSETTLED};

/// Whether a validation moves the snapshot of a reader. Others leave the position that is needed as it is, or are those of writers, who do not wait for their element.
pub(crate) fn moves_reader(operation: &Operation) -> bool {
    match operation {
        Operation::Validate { txn, raise_to, .. } => txn.is_none() && raise_to.is_some(),
        Operation::Recheck(asked) => asked.patience.txn.is_none() && asked.raise_to.is_some(),
        _ => false,
    }
}

/// What the follower is to hear.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// No more than an unused one.
    Nothing,
    /// Of every commit, for a while: the asker's next statement may begin there, and loses if it is behind.
    News,
    /// That too, and at once that this entry is committed: the asker goes on to read there.
    Entry(LogIndex),
}

impl Need {
    pub(crate) fn after(answer: &Result<Reply, Failure>, moves_reader: bool) -> Self {
        let index = match answer {
            Ok(Reply::Snapshot { index, .. } | Reply::Read { index, .. } | Reply::Locked { index, .. }) => *index,
            Ok(Reply::LockedRows { system_index, .. }) => *system_index,
            Ok(Reply::Valid { index } | Reply::Rechecked { index, .. }) if moves_reader => *index,
            Ok(Reply::Committed(_)) => return Self::Nothing,
            _ => return Self::News,
        };
        if index == UNSETTLED { Self::News } else { Self::Entry(index) }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_txn::clock::Timestamp;
    use quorate_txn::protocol::{Patience, Recheck, Refusal, Search, TxnId};

    use super::*;

    #[test]
    fn a_reader_that_moves_its_snapshot_is_not_left_waiting_for_its_follower() {
        let (snapshot, raise_to) = (Timestamp::ZERO, Some(Timestamp::ZERO.next()));
        for (txn, need) in [(None, Need::Entry(7)), (Some(TxnId(1)), Need::News)] {
            let validate = Operation::Validate { txn, snapshot, spans: Vec::new(), raise_to, proof: false };
            assert_eq!(Need::after(&Ok(Reply::Valid { index: 7 }), moves_reader(&validate)), need);

            let patience = Patience { txn, age: 0, holds_locks: false, limit_ms: 1 };
            let search = Search { start: "a".into(), end: "b".into(), condition: Bytes::new() };
            let recheck = Operation::Recheck(Box::new(Recheck { patience, snapshot, search, raise_to, proof: false }));
            let answer = Reply::Rechecked { index: 7, has_changes: false, resume: None };
            assert_eq!(Need::after(&Ok(answer), moves_reader(&recheck)), need);
        }
    }

    #[test]
    fn a_follower_is_hurried_from_a_lost_race_until_statements_do_without_locks_again() {
        let answers = [
            Err(Failure::Refused(Refusal::Conflict { key: None, with: None })),
            Ok(Reply::LockedRows { snapshot: Timestamp::ZERO, index: 7, rows: Vec::new(), system_index: 2 }),
            Ok(Reply::Committed(Timestamp::ZERO)),
        ];
        assert_eq!(answers.map(|answer| Need::after(&answer, false)), [Need::News, Need::Entry(2), Need::Nothing]);
    }
}
