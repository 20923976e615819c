//! Aborts the owner of an explicit ACCESS EXCLUSIVE lock before a waiter drops its block (rule 33, explicit locks).
//!
//! The locks of LOCK TABLE at the leaders keep writers out. Only the block keeps out readers and FOR SHARE, so its
//! owner must not commit once they have passed. DDL places the same block, but holds no gate and needs no abort.

use std::time::Duration;

use quorate_sql::storage::Placement;
use quorate_sql::storage::system_rows::SystemRow;
use quorate_txn::coordinator::{LockLimit, Locking, Options, TxnError};
use quorate_txn::protocol::{LockMode, TxnId, TxnStatus};

use super::{Block, OwnerState, Txn};
use crate::database::state::DatabaseState;

/// How long one attempt may take. The waiter then checks for deadlocks, and tries again.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);

/// The gate that only ACCESS EXCLUSIVE locks exclusively.
const ACCESS_GATE: u8 = 0;

impl DatabaseState {
    /// Whether the blocks of an owner whose gateway is slow or silent may be dropped. If it `may_abort`, this aborts an
    /// owner that relies on them.
    pub(super) async fn revoke(&self, owner: Txn, state: &OwnerState, may_abort: bool) -> bool {
        // No message follows a grant, so a requested block may have been granted.
        let blocks = state.granted.iter().chain(&state.requested);
        let tables = Vec::from_iter(blocks.filter(|(_, block)| **block == Block::AllAndReaders).map(|(id, _)| *id));
        for table in tables {
            let attempt = tokio::time::timeout(ATTEMPT_MAX, self.free_gate(TxnId(owner), table, may_abort));
            if !matches!(attempt.await, Ok(Ok(true))) {
                return false;
            }
        }
        true
    }

    /// Returns whether `owner` does not hold the table's gate, or has ended.
    async fn free_gate(&self, owner: TxnId, table: u32, may_abort: bool) -> Result<bool, TxnError> {
        let SystemRow { placement: Placement::Slot(slot), key } = SystemRow::gate(table, ACCESS_GATE) else {
            return Err(TxnError::Fatal("a gate lies in one slot".into()));
        };
        let set = self.known().map.owner(slot);
        let mut probe = self.coordinator.begin(Options { queues: true, ..Options::default() });
        probe.set_lock_limit(LockLimit::Given(Duration::ZERO));
        let locked = probe.lock(set, &[key], Locking { mode: LockMode::Shared, ..Locking::default() }).await;
        probe.end().await;
        match locked {
            // The gate's set takes part in the owner's commit, so its refusal is final. A prepared owner is awaited.
            Err(TxnError::Busy { with, .. }) if with == Some(owner) => {
                Ok(may_abort && !matches!(self.coordinator.inquire(set, owner, true).await?, TxnStatus::Prepared(_)))
            }
            Ok(_) | Err(TxnError::Busy { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }
}
