//! Decides how promptly a leader updates the follower on the requesting gateway's instance.
//!
//! A follower that nobody reads applies entries in batches, which is much cheaper. Optimistic statements (rule 27,
//! local snapshots) need no faster updates while they succeed. A wrong guess costs a message or a retry, never
//! correctness.

use quorate_txn::protocol::{Failure, LogIndex, Operation, Reply, UNSETTLED};

/// Whether a validation advances a reader's snapshot. Other validations need no newer log position, or come from
/// writers, which do not wait for their local element.
pub(crate) fn moves_reader(operation: &Operation) -> bool {
    match operation {
        Operation::Validate { txn, raise_to, .. } => txn.is_none() && raise_to.is_some(),
        Operation::Recheck(asked) => asked.patience.txn.is_none() && asked.raise_to.is_some(),
        _ => false,
    }
}

/// The update that the follower needs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FollowerUpdate {
    /// No more than an unused follower gets.
    Nothing,
    /// Every commit, for a while: the gateway's next statement may start there, and conflicts if the follower lags.
    EveryCommit,
    /// Every commit, and this commit index immediately: the gateway continues reading there.
    CommitIndex(LogIndex),
}

impl FollowerUpdate {
    pub(crate) fn after(answer: &Result<Reply, Failure>, moves_reader: bool) -> Self {
        let index = match answer {
            Ok(Reply::Snapshot { index, .. } | Reply::Read { index, .. } | Reply::Locked { index, .. }) => *index,
            Ok(Reply::LockedRows { system_index, .. }) => *system_index,
            Ok(Reply::Valid { index } | Reply::Rechecked { index, .. }) if moves_reader => *index,
            Ok(Reply::Committed(_)) => return Self::Nothing,
            _ => return Self::EveryCommit,
        };
        if index == UNSETTLED { Self::EveryCommit } else { Self::CommitIndex(index) }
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
        for (txn, need) in [(None, FollowerUpdate::CommitIndex(7)), (Some(TxnId(1)), FollowerUpdate::EveryCommit)] {
            let validate = Operation::Validate { txn, snapshot, spans: Vec::new(), raise_to, proof: false };
            assert_eq!(FollowerUpdate::after(&Ok(Reply::Valid { index: 7 }), moves_reader(&validate)), need);

            let patience = Patience { txn, age: 0, holds_locks: false, limit_ms: 1 };
            let search = Search { start: "a".into(), end: "b".into(), condition: Bytes::new() };
            let recheck = Operation::Recheck(Box::new(Recheck { patience, snapshot, search, raise_to, proof: false }));
            let answer = Reply::Rechecked { index: 7, has_changes: false, resume: None };
            assert_eq!(FollowerUpdate::after(&Ok(answer), moves_reader(&recheck)), need);
        }
    }

    #[test]
    fn a_follower_is_hurried_from_a_lost_race_until_statements_do_without_locks_again() {
        let answers = [
            Err(Failure::Refused(Refusal::Conflict { key: None, with: None })),
            Ok(Reply::LockedRows { snapshot: Timestamp::ZERO, index: 7, rows: Vec::new(), system_index: 2 }),
            Ok(Reply::Committed(Timestamp::ZERO)),
        ];
        assert_eq!(
            answers.map(|answer| FollowerUpdate::after(&answer, false)),
            [FollowerUpdate::EveryCommit, FollowerUpdate::CommitIndex(2), FollowerUpdate::Nothing]
        );
    }
}
