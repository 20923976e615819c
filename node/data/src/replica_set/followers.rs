//! Decides how promptly a leader updates the follower on the requesting gateway's instance.
//!
//! A follower without readers applies entries in batches, which is much cheaper. Optimistic statements (rule 27, local
//! snapshots) need no faster updates while they succeed. A wrong guess costs a message or a retry, never correctness.

use quorate_txn::protocol::{Failure, LogIndex, NO_INDEX, Operation, Reply};

/// Whether a validation advances a reader's snapshot. Other validations need no newer log position, or come from
/// writers, which do not wait for their local element.
pub(crate) fn advances_reader_snapshot(operation: &Operation) -> bool {
    match operation {
        Operation::Validate { txn, advance_to: raise_to, .. } => txn.is_none() && raise_to.is_some(),
        Operation::ValidatePredicate(asked) => asked.wait_policy.txn.is_none() && asked.advance_to.is_some(),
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
    pub(crate) fn after(response: &Result<Reply, Failure>, moves_reader: bool) -> Self {
        let index = match response {
            Ok(Reply::Snapshot { index, .. } | Reply::Read { index, .. } | Reply::Locked { index, .. }) => *index,
            Ok(Reply::LockedRows { system_index, .. }) => *system_index,
            Ok(Reply::Steps(replies)) if let Some(Reply::LockedRows { system_index, .. }) = replies.first() => {
                *system_index
            }
            Ok(Reply::Valid { index } | Reply::PredicateValid { index, .. }) if moves_reader => *index,
            Ok(Reply::Committed(_)) => return Self::Nothing,
            _ => return Self::EveryCommit,
        };
        if index == NO_INDEX { Self::EveryCommit } else { Self::CommitIndex(index) }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_txn::clock::Timestamp;
    use quorate_txn::protocol::{PredicateRead, Refusal, TxnId, ValidatePredicate, WaitPolicy};

    use super::*;

    #[test]
    fn a_reader_that_advances_its_snapshot_gets_an_immediate_commit_update() {
        let (snapshot, raise_to) = (Timestamp::ZERO, Some(Timestamp::ZERO.next()));
        for (txn, need) in [(None, FollowerUpdate::CommitIndex(7)), (Some(TxnId(1)), FollowerUpdate::EveryCommit)] {
            let validate = Operation::Validate {
                txn,
                snapshot,
                spans: Vec::new(),
                advance_to: raise_to,
                leader_check: quorate_txn::protocol::LeaderCheck::Skip,
            };
            assert_eq!(
                FollowerUpdate::after(&Ok(Reply::Valid { index: 7 }), advances_reader_snapshot(&validate)),
                need
            );

            let wait_policy = WaitPolicy { txn, age: 0, holds_locks: false, limit_ms: 1 };
            let search = PredicateRead { start: "a".into(), end: "b".into(), predicate: Bytes::new() };
            let recheck = Operation::ValidatePredicate(Box::new(ValidatePredicate {
                wait_policy,
                snapshot,
                predicate_read: search,
                advance_to: raise_to,
                quorum_check: false,
            }));
            let response = Reply::PredicateValid { index: 7, has_changes: false, resume: None };
            assert_eq!(FollowerUpdate::after(&Ok(response), advances_reader_snapshot(&recheck)), need);
        }
    }

    #[test]
    fn a_follower_gets_eager_updates_from_a_conflict_until_an_optimistic_commit() {
        let responses = [
            Err(Failure::Refused(Refusal::Conflict { key: None, with: None })),
            Ok(Reply::LockedRows { snapshot: Timestamp::ZERO, index: 7, rows: Vec::new(), system_index: 2 }),
            Ok(Reply::Committed(Timestamp::ZERO)),
        ];
        assert_eq!(
            responses.map(|response| FollowerUpdate::after(&response, false)),
            [FollowerUpdate::EveryCommit, FollowerUpdate::CommitIndex(2), FollowerUpdate::Nothing]
        );
    }
}
