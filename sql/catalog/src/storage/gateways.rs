//! The gateways of a database as their sessions reach each other. Nothing that is promised rests on an answer's arriving.

use bytes::Bytes;
use quorate_async_trait::async_trait;

use crate::board::Board;

/// A table lock that a transaction holds or waits for.
#[derive(Clone, Copy, Debug)]
pub struct HeldTable {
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
    fn board(&self) -> &Board;
    /// The number of this one.
    fn own(&self) -> u32;
    /// Those of all, this one included.
    fn numbers(&self) -> Vec<u32>;
    /// What [`Board::answer`] says at a gateway; `None` if that does not come within seconds.
    async fn ask(&self, gateway: u32, question: Bytes) -> Option<Bytes>;
    /// Whether the database has not heard from a gateway for so long that what its sessions hold may be taken away.
    async fn is_gone(&self, gateway: u32) -> bool;
    /// The waits for row and table locks.
    async fn waits(&self) -> Vec<LockWait>;
    /// The table locks of all gateways that respond.
    async fn table_locks(&self) -> Vec<HeldTable> {
        Vec::new()
    }
    /// Sends a request about an ordered sequence to the gateway beside the leader of the counter's slot. `None` if that
    /// is this gateway or the request fails. The caller then serves the request itself.
    async fn ask_sequence_server(&self, slot: u16, request: &[u8]) -> Option<Bytes> {
        let _ = (slot, request);
        None
    }
}
