//! The first attempt at the most common requests: a new snapshot, and an exclusive lock on a few keys.
//!
//! A gateway on the leader's instance calls this fast path directly, without a message. It succeeds only if the general
//! path would find nothing to wait for and nothing to refuse, and then gives the same reply. Otherwise it grants no
//! lock, and the general path takes over. Its conditions are deliberately coarse, so that it needs none of the rules
//! for conflicts.

use bytes::Bytes;

use super::ReplicaSet;
use super::locking::check_may_lock;
use super::locks::Acquisition;
use super::read::leader;
use super::read_index::QuorumCheck;
use super::state::State;
use crate::clock::Timestamp;
use crate::protocol::{
    LockRequest, LockedKeys, LockedRow, Operation, RESPONSE_BYTES_MAX, Reply, Request, Response, SenderVote, Term,
    TxnId, is_system_key,
};

/// The most keys of a request. Their rows are read in the caller's task, and again if the attempt fails.
const KEYS_MAX: usize = 2;

type Rows = Vec<Option<LockedRow>>;

impl ReplicaSet {
    /// Serves a request if that takes no waiting. `None` if it must be passed to [`ReplicaSet::serve`].
    pub fn serve_at_once(&self, request: &Request) -> Option<Response> {
        self.clock.merge(request.clock);
        self.record_sender(&request.sender).ok()?;
        self.respond_at_once(&request.operation, request.sender_vote)
    }

    /// [`ReplicaSet::serve_at_once`] after the sender was recorded.
    pub(super) fn respond_at_once(&self, operation: &Operation, sender_vote: Option<SenderVote>) -> Option<Response> {
        let (term, reply) = match operation {
            Operation::Snapshot { at: None, leader_check } if self.options.serves_at_once => {
                self.snapshot_at_once(QuorumCheck::of(*leader_check, sender_vote))
            }
            Operation::LockRows(request) => self.lock_at_once(request, None),
            Operation::LockKeys(request) if request.1.reads.is_empty() => {
                self.lock_at_once(&request.0, Some(request.1.existing_only))
            }
            _ => None,
        }?;
        Some(Response { clock: self.clock.last(), term: Some(term), result: Ok(reply) })
    }

    fn snapshot_at_once(&self, quorum_check: QuorumCheck) -> Option<(Term, Reply)> {
        let mut state = self.lock_leader_state().ok()?;
        let (snapshot, index) = (self.issue_snapshot(&mut state).ok()?, state.covering_index);
        let term = leader(&mut state).term;
        drop(state);
        self.is_satisfied_without_messages(quorum_check, term).then_some((term, Reply::Snapshot { snapshot, index }))
    }

    /// `existing_only` is `None` for [`Operation::LockRows`].
    pub(super) fn lock_at_once(&self, request: &LockRequest, existing_only: Option<bool>) -> Option<(Term, Reply)> {
        let (read_at, rows) = self.read_before_locking(request, existing_only == Some(true))?;
        self.lock_if_unchanged(request, existing_only, read_at, rows)
    }

    /// The rows of a request that may be served at once, and the timestamp up to which the log was applied before. They
    /// are read first, because an absent one may have to stay unlocked.
    pub(super) fn read_before_locking(&self, request: &LockRequest, existing_only: bool) -> Option<(Timestamp, Rows)> {
        let LockRequest { keys, mode, skip_locked, .. } = request;
        let is_simple = mode.is_exclusive() && !skip_locked && (1..=KEYS_MAX).contains(&keys.len());
        let state = (is_simple && self.options.serves_at_once).then(|| self.state.lock())?;
        let read_at = state.staged.is_empty().then_some(state.max_timestamp)?;
        drop(state);
        let (mut rows, mut bytes) = (Rows::with_capacity(keys.len()), 0);
        for key in keys {
            let row = self.store.newest(key).ok().filter(|_| bytes < RESPONSE_BYTES_MAX)?;
            if existing_only && row.value.is_none() {
                return None;
            }
            bytes += row.value.as_ref().map_or(0, Bytes::len);
            rows.push(Some(row));
        }
        Some((read_at, rows))
    }

    pub(super) fn lock_if_unchanged(
        &self,
        request: &LockRequest,
        existing_only: Option<bool>,
        read_at: Timestamp,
        rows: Rows,
    ) -> Option<(Term, Reply)> {
        let LockRequest { wait_policy, keys, mode, at, .. } = request;
        let txn = wait_policy.txn?;
        let (now, mut state) = (self.now(), self.lock_leader_state().ok()?);
        check_may_lock(&mut state, txn, now).ok()?;
        if !is_uncontended(&state, txn, request) || !state.are_unchanged_since(keys.iter(), read_at) {
            return None;
        }
        // A stamped row has no intent, so it may be stored before its commit is published.
        let needed = rows.iter().flatten().map(|row| row.changed_at).chain(*at).max();
        let snapshot = self.issue_snapshot(&mut state).ok().filter(|snapshot| needed <= Some(*snapshot))?;
        let (index, system_index) = (state.covering_index, self.system_index(&state));
        let (term, locks) = (leader(&mut state).term, &mut leader(&mut state).locks);
        if existing_only == Some(true) {
            locks.pass_table_shares(txn);
        }
        for key in keys {
            let acquired = locks.lock_key(now, txn, wait_policy, key, *mode);
            assert!(matches!(acquired, Acquisition::Granted), "a key without a blocker is granted");
        }
        let reply = match existing_only {
            None => Reply::LockedRows { snapshot, index, rows, system_index },
            Some(_) => {
                let (moved, lock_session) = (Vec::new(), locks.lock_session(txn, term));
                Reply::LockedKeys(Box::new(LockedKeys { snapshot, index, system_index, rows, moved, lock_session }))
            }
        };
        Some((term, reply))
    }
}

/// Whether no other transaction holds the keys, or may be writing them.
fn is_uncontended(state: &State, txn: TxnId, request: &LockRequest) -> bool {
    let leader = state.leader.as_ref().expect("checked by lock_leader_state");
    let is_free = |key: &Bytes| {
        !is_system_key(key)
            && !leader.locks.holds_guard(txn, key)
            && leader.locks.first_blocker(txn, key, request.mode).is_none()
            && [&state.intents, &leader.in_flight_intents].iter().all(|intents| intents.writer_of(key, txn).is_none())
    };
    state.staged.is_empty()
        && leader.in_flight_batches.is_empty()
        && leader.lost_locks.is_empty()
        && request.keys.iter().all(is_free)
}
