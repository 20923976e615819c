//! Autocommit statements that start without a lock (rule 27, local snapshots), at SERIALIZABLE and READ COMMITTED.
//!
//! Such a statement is retried with ordinary locks after any conflict, unseen by its client. It must not make other
//! READ COMMITTED transactions fail instead. A commit in one set cannot, since the leader checks the row's lock in the
//! same step. A prepare in another set could, so at READ COMMITTED the skipped lock is taken before any two-phase
//! commit. It then comes out of order, so the statement never waits for a lock: it aborts if one is held.

use bytes::Bytes;
use quorate_sql::error::Error;
use quorate_sql::storage::{IfLocked, Isolation, Placement, ReadMode};
use quorate_txn::coordinator::IfHeld;
use quorate_txn::protocol::{LockMode, SetId};

use super::SessionTransaction;
use super::state::{FastPath, Optimistic};

/// A statement that locks more keys waits for the others, because its retry would waste too much.
const KEYS_MAX: usize = 1024;

impl SessionTransaction {
    /// Whether the running statement may become optimistic.
    pub(super) fn may_be_optimistic(&self) -> bool {
        let is_possible = |isolation| isolation == Isolation::ReadCommitted && self.statement.lock_timeout.is_none();
        self.statement.is_first_attempt && self.weak.as_ref().is_none_or(|weak| is_possible(weak.isolation))
    }

    /// Makes the statement optimistic, if it has not read by key yet and there were no recent conflicts.
    pub(super) fn try_begin_optimistic(&mut self) -> bool {
        if self.statement.optimistic.is_none() && self.statement.fast_path == Some(FastPath::Optimistic) {
            if self.database.optimistic_policy.allows() {
                self.statement.optimistic = Some(Optimistic::default());
            } else {
                self.statement.fast_path = None;
            }
        }
        self.statement.optimistic.is_some()
    }

    /// Tries to start the transaction at the local element of the set that owns all keys. Returns whether it did.
    pub(super) fn try_fast_path(&mut self, keys: &[(Placement, Bytes)], mode: ReadMode) -> bool {
        let mut owners = keys.iter().map(|(placement, _)| match placement {
            Placement::Slot(slot) if !self.catalog_snapshot.map.closed.contains(slot) => {
                Some(self.catalog_snapshot.map.owner(*slot))
            }
            _ => None,
        });
        let set = owners.next().flatten().filter(|first| owners.all(|owner| owner == Some(*first)));
        // A row that a view has found may have got another key since, which only its lock reveals.
        let may_have_moved = matches!(mode, ReadMode::Lock(how) if how.follows_moves)
            && self.weak.as_ref().is_some_and(|weak| weak.read_view.view.has_begun());
        let is_taken = match (self.statement.fast_path, set, mode, keys) {
            (Some(FastPath::Lease), Some(set), ReadMode::Client, _) => {
                !self.statement.partial.allowed && self.txn.begin_by_lease(set)
            }
            (Some(FastPath::Optimistic), Some(set), ReadMode::Lock(how), [(_, key)])
                if !how.is_shared() && !how.is_explicit && how.if_locked == IfLocked::Wait && !may_have_moved =>
            {
                let mode = self.lock_mode(how.strength);
                let is_taken = self.try_begin_optimistic() && self.txn.begin_optimistically(set);
                if let Some(optimistic) = self.statement.optimistic.as_mut().filter(|_| is_taken && self.weak.is_some())
                {
                    optimistic.skipped_lock = Some((set, key.clone(), mode));
                }
                is_taken
            }
            _ => false,
        };
        self.statement.fast_path = None;
        is_taken
    }

    /// Whether a request for `keys` more locks must abort instead of waiting. Ends the optimism of a large statement.
    pub(super) async fn aborts_on_held_locks(&mut self, keys: usize) -> Result<bool, Error> {
        let Some(optimistic) = &mut self.statement.optimistic else { return Ok(false) };
        optimistic.keys += keys;
        if optimistic.keys > KEYS_MAX {
            self.end_optimistic().await?;
        }
        Ok(self.statement.optimistic.is_some() && self.weak.is_some())
    }

    /// Adds the skipped lock to a batch of locks that will abort instead of waiting. The other keys keep their places.
    /// The batch's `mode` is raised to that of the skipped lock.
    pub(super) fn add_skipped_lock(&mut self, batch: &mut Vec<(SetId, Vec<Bytes>)>, mode: &mut LockMode) {
        let Some((set, key, own)) = self.statement.optimistic.as_mut().and_then(|it| it.skipped_lock.take()) else {
            return;
        };
        if !mode.excludes_key_shares() {
            *mode = own;
        }
        match batch.binary_search_by_key(&set, |(set, _)| *set) {
            Ok(at) => batch[at].1.push(key),
            Err(at) => batch.insert(at, (set, vec![key])),
        }
    }

    /// Takes the skipped lock. The statement continues like any other.
    pub(super) async fn end_optimistic(&mut self) -> Result<(), Error> {
        let (mut batch, mut mode) = (Vec::new(), LockMode::Exclusive);
        self.add_skipped_lock(&mut batch, &mut mode);
        if !batch.is_empty() {
            Box::pin(self.txn.lock_sets(&batch, mode, IfHeld::Abort)).await.map_err(self.fail())?;
        }
        self.statement.optimistic = None;
        Ok(())
    }
}
