//! Aborts the owner of an explicit ACCESS EXCLUSIVE lock before a waiter drops its DDL lock (rule 33, explicit locks).
//!
//! The locks of LOCK TABLE at the leaders keep writers out. Only the DDL lock keeps out readers and FOR SHARE, so its
//! owner must not commit once they have passed. DDL places the same lock, but holds no gate and needs no abort.

use std::time::Duration;

use futures::future::{join_all, select_ok};
use quorate_sql::storage::Placement;
use quorate_sql::storage::system_rows::SystemRow;
use quorate_txn::coordinator::{LockParams, LockWaitLimit, Options, TxnError};
use quorate_txn::protocol::{LockMode, TxnId, TxnStatus};
use tokio::time::timeout;

use super::{DdlLock, OwnerState, Txn};
use crate::database::state::DatabaseState;

/// How long one attempt may take. The waiter then checks for deadlocks, and tries again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The gate that only ACCESS EXCLUSIVE locks exclusively.
const ACCESS_GATE: u8 = 0;

impl DatabaseState {
    /// Revokes the DDL locks of an owner whose gateway is slow or silent, and returns the tables whose locks must stay.
    /// If it `may_abort`, this aborts an owner that relies on them.
    pub(super) async fn revoke(&self, owner: Txn, state: &OwnerState, may_abort: bool) -> Vec<u32> {
        // No message follows a grant, so a requested lock may have been granted.
        let ddl_locks = state.granted.iter().chain(&state.requested);
        let tables =
            Vec::from_iter(ddl_locks.filter(|(_, ddl_lock)| **ddl_lock == DdlLock::AllAndReaders).map(|(id, _)| *id));
        let attempts = tables.iter().map(|table| self.revoke_ddl_lock(TxnId(owner), *table, may_abort));
        let results = join_all(attempts).await;
        tables.into_iter().zip(results).filter(|(_, is_revoked)| !is_revoked).map(|(table, _)| table).collect()
    }

    async fn revoke_ddl_lock(&self, owner: TxnId, table: u32, may_abort: bool) -> bool {
        match timeout(ATTEMPT_TIMEOUT, self.free_gate(owner, table, may_abort)).await {
            Ok(Ok(is_free)) => is_free,
            // The gate's set may be down with the owner's host, while the table is available.
            _ if may_abort => matches!(timeout(ATTEMPT_TIMEOUT, self.abort_at_table(owner, table)).await, Ok(Ok(true))),
            _ => false,
        }
    }

    /// Aborts `owner` in any set of the table, all of which LOCK TABLE involves. Returns false if it is prepared.
    async fn abort_at_table(&self, owner: TxnId, table: u32) -> Result<bool, TxnError> {
        let catalog_snapshot = self.catalog_snapshot();
        let sets = match catalog_snapshot.catalog.table_by_id(table).map(|table| table.home) {
            None => return Ok(true),
            Some(Some(slot)) => vec![catalog_snapshot.map.owner(slot)],
            Some(None) => catalog_snapshot.sets_from(0).collect(),
        };
        let refusals = sets.into_iter().map(|set| Box::pin(self.coordinator.inquire(set, owner, true)));
        Ok(!matches!(select_ok(refusals).await?.0, TxnStatus::Prepared(_)))
    }

    /// Returns whether `owner` does not hold the table's gate, or has ended.
    async fn free_gate(&self, owner: TxnId, table: u32, may_abort: bool) -> Result<bool, TxnError> {
        let SystemRow { placement: Placement::Slot(slot), key } = SystemRow::gate(table, ACCESS_GATE) else {
            return Err(TxnError::Fatal("a gate lies in one slot".into()));
        };
        let set = self.catalog_snapshot().map.owner(slot);
        let mut probe = self.coordinator.begin(Options { detects_deadlocks: true, ..Options::default() });
        probe.set_lock_wait_limit(LockWaitLimit::Fixed(Duration::ZERO));
        let locked = probe.lock(set, &[key], LockParams { mode: LockMode::Shared, ..LockParams::default() }).await;
        probe.roll_back_and_wait().await;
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
