//! Requests between the gateways of a database. No guarantee depends on a response arriving.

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
    /// The id of the transaction that blocks it.
    pub blocker: u64,
    /// The blocker is only ahead in a table's queue. The waiter passes it if that ends a cycle.
    pub is_queued: bool,
}

/// A member of a replica set, as a gateway finds it.
#[derive(Clone, Debug)]
pub struct ReplicaInfo {
    /// The set's number for operators.
    pub replica_set: u32,
    /// The name of the member's instance.
    pub instance: String,
    /// As `quorate_replicas` shows it.
    pub state: &'static str,
}

/// One gateway and its connections to the others. A gateway keeps its number across restarts.
#[async_trait]
pub trait Gateways: Send + Sync {
    /// The sessions of this gateway.
    fn session_registry(&self) -> &SessionRegistry;
    /// The number of this gateway.
    fn own_number(&self) -> u32;
    /// The numbers of all gateways, including this one.
    fn all_numbers(&self) -> Vec<u32>;
    /// The response of [`SessionRegistry::handle_request`] at a gateway; `None` if none arrives within seconds.
    async fn send_request(&self, gateway: u32, request: Bytes) -> Option<Bytes>;
    /// Whether a gateway has been unreachable for long enough that its sessions' locks may be revoked.
    async fn is_presumed_dead(&self, gateway: u32) -> bool;
    /// The waits for row and table locks.
    async fn lock_waits(&self) -> Vec<LockWait>;
    /// The table locks of all gateways that respond.
    async fn table_locks(&self) -> Vec<TableLockInfo> {
        Vec::new()
    }
    /// Probes the members of all replica sets.
    async fn replicas(&self) -> Vec<ReplicaInfo> {
        Vec::new()
    }
    /// Sends a request about an ordered sequence to the gateway beside the leader of the counter's slot. `None` if that
    /// is this gateway or the request fails. The caller then serves the request itself.
    async fn request_sequence_server(&self, slot: u16, request: &[u8]) -> Option<Bytes> {
        let _ = (slot, request);
        None
    }
    /// The gateway beside the leader of a slot's replica set, if it is known.
    fn leader_of(&self, slot: u16) -> Option<u32> {
        let _ = slot;
        None
    }
    /// Has a gateway, which may be this one, build or verify a part of an index for about a second. `None` if the
    /// request fails, although the work may have been done.
    async fn request_index_step(&self, gateway: u32, request: &[u8]) -> Option<Bytes> {
        let _ = (gateway, request);
        None
    }
}
