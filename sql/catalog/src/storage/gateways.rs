//! The gateways of a database as their sessions reach each other. Nothing that is promised rests on an answer's arriving.

use async_trait::async_trait;
use bytes::Bytes;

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
    /// The ids of the transactions that wait for row or table locks, each with one that it waits for.
    async fn waits(&self) -> Vec<(u64, u64)>;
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
