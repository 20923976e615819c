//! The gateways of a database as their sessions reach each other. Nothing that is promised rests on an answer's arriving.

use bytes::Bytes;
use quorate_async_trait::async_trait;

use crate::session_registry::SessionRegistry;

/// A table lock that a transaction holds or waits for.
#[derive(Clone, Copy, Debug)]
pub struct TableLockInfo {
    /// The transaction's id.
    pub transaction: u64,
    /// The OID of the table or sequence.
    pub relation: u32,
    /// As `pg_locks` shows it.
    pub mode: &'static str,
    /// False while the transaction is waiting.
    pub is_granted: bool,
}

/// A transaction that waits for a row or table lock, and one that it waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockWait {
    /// The id of the waiting transaction.
    pub waiter: u64,
    /// The id of the other.
    pub blocker: u64,
    /// The blocker is only ahead in a table's queue. The waiter passes it if that ends a cycle.
    pub is_queued: bool,
}

/// One gateway and its ways to the others. Gateways are known by numbers that outlast their processes.
#[async_trait]
pub trait Gateways: Send + Sync {
    /// The sessions of this one.
    fn session_registry(&self) -> &SessionRegistry;
    /// The number of this one.
    fn own_number(&self) -> u32;
    /// Those of all, this one included.
    fn all_numbers(&self) -> Vec<u32>;
    /// What [`SessionRegistry::handle_request`] says at a gateway; `None` if that does not come within seconds.
    async fn send_request(&self, gateway: u32, request: Bytes) -> Option<Bytes>;
    /// Whether the database has not heard from a gateway for so long that what its sessions hold may be taken away.
    async fn is_presumed_dead(&self, gateway: u32) -> bool;
    /// The waits for row and table locks.
    async fn lock_waits(&self) -> Vec<LockWait>;
    /// The table locks of all gateways that respond.
    async fn table_locks(&self) -> Vec<TableLockInfo> {
        Vec::new()
    }
    /// Sends a request about an ordered sequence to the gateway beside the leader of the counter's slot. `None` if that
    /// is this gateway or the request fails. The caller then serves the request itself.
    async fn request_sequence_server(&self, slot: u16, request: &[u8]) -> Option<Bytes> {
        let _ = (slot, request);
        None
    }
}
