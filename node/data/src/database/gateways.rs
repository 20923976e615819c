//! Messages between the sessions of different gateways. Every instance is a gateway, and responds for each database
//! from its session registry.
//!
//! A message is the database number followed by the request. An instance that does not know the database rejects it,
//! which the sender treats like a missing response. From feature level 4 on, a request may begin with a tag that no
//! request to a session registry has, and then concerns table locks, sequences, indexes or slot moves.

use std::time::Duration;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{CallError, Class};
use quorate_sql::session_registry::SessionRegistry;
use quorate_sql::storage::{Gateways, LockWait, ReplicaInfo, TableLockInfo};
use quorate_txn::traits::SetRouter as _;

use super::state::{CATALOG_LEASE, DatabaseState};

/// The peer service for requests to session registries.
pub const SERVICE: u8 = FIRST_FREE_SERVICE + 5;

/// The first byte of a request about table locks.
pub(super) const TABLE_LOCKS_TAG: u8 = 0x70;
/// The first byte of a request about an ordered sequence.
pub(crate) const SEQUENCE_TAG: u8 = 0x71;
/// The first byte of a request for a step of an index build or verification. From feature level 5 on.
pub(crate) const INDEX_TAG: u8 = 0x72;
/// The first byte of a request for a step of a slot move. From feature level 5 on.
pub(crate) const MOVE_TAG: u8 = 0x73;

/// The timeout of such a step, whose writes may wait for an election.
pub(crate) const BULK_STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout of any other request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a catalog change waits for the gateways to acknowledge it.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(250);
/// The pause before an announcement that must arrive is sent again.
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(100);
/// A gateway sends every set a heartbeat each second. After this long without one, it counts as gone.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A gateway could not be reached in time.
struct NoResponse;

impl DatabaseState {
    /// Announces a new catalog to all gateways. A transaction block that began with the old one would fail, and could
    /// not be retried automatically.
    pub(crate) async fn announce_catalog(&self, version: u64) {
        let announcements = self
            .all_numbers()
            .into_iter()
            .map(|gateway| self.send_request(gateway, SessionRegistry::encode_catalog_change(version)));
        // A gateway that misses the message finds out by validation.
        drop(tokio::time::timeout(ANNOUNCE_TIMEOUT, futures::future::join_all(announcements)).await);
    }

    /// Announces compatible DDL, which no validation brings to the attention of open READ COMMITTED blocks. When this
    /// returns, every gateway has heard of it or must reload its catalog anyway.
    pub(crate) async fn announce_catalog_reliably(&self, version: u64) {
        let announcements = self.all_numbers().into_iter().map(|gateway| async move {
            // A gateway that rejects the message has no sessions in this database.
            while self.call(gateway, &SessionRegistry::encode_catalog_change(version)).await.is_err()
                && !self.router.peers().has_exited(gateway)
                && !self.is_presumed_dead(gateway).await
            {
                tokio::time::sleep(ANNOUNCE_PAUSE).await;
            }
        });
        drop(tokio::time::timeout(CATALOG_LEASE + ANNOUNCE_TIMEOUT, futures::future::join_all(announcements)).await);
    }

    /// Responds to another gateway. A host that loses large packets may never finish its transactions, and others must
    /// not wait for them. So for table locks its gateway acts as if it were cut off, which validation makes safe.
    pub(crate) async fn handle_request(&self, message: &[u8]) -> Option<Bytes> {
        if message.first() == Some(&TABLE_LOCKS_TAG) && self.router.peers().is_impaired() {
            return None;
        }
        self.respond(message).await
    }

    async fn respond(&self, message: &[u8]) -> Option<Bytes> {
        match message.split_first() {
            Some((&TABLE_LOCKS_TAG, request)) => self.table_locks.handle_request(request).await,
            _ => tokio::time::timeout(REQUEST_TIMEOUT, self.session_registry.handle_request(message)).await.ok()?,
        }
    }

    /// Has any gateway, this one included, take a step of bulk work. `None` if the request fails.
    pub(crate) async fn request_bulk_step(&self, gateway: u32, tag: u8, request: &[u8]) -> Option<Bytes> {
        if gateway == self.own_number() {
            return self.bulk_steps.serve([&[tag], request].concat().into()).await;
        }
        let message = [&self.number.to_be_bytes()[..], &[tag], request].concat();
        let response = self.router.peers().call(gateway, Class::Bulk, SERVICE, message.into());
        tokio::time::timeout(BULK_STEP_TIMEOUT, response).await.ok()?.ok()
    }

    /// Sends a request to any gateway, this one included. `None` if the gateway rejects it.
    async fn call(&self, gateway: u32, request: &[u8]) -> Result<Option<Bytes>, NoResponse> {
        if gateway == self.own_number() {
            return Ok(self.respond(request).await);
        }
        let message = [&self.number.to_be_bytes()[..], request].concat();
        let response = self.router.peers().call_with_relay(gateway, SERVICE, message.into());
        match tokio::time::timeout(REQUEST_TIMEOUT, response).await {
            Ok(Ok(response)) => Ok(Some(response)),
            Ok(Err(CallError::Refused { .. })) => Ok(None),
            Ok(Err(_)) | Err(_) => Err(NoResponse),
        }
    }
}

#[async_trait]
impl Gateways for DatabaseState {
    fn session_registry(&self) -> &SessionRegistry {
        &self.session_registry
    }

    fn own_number(&self) -> u32 {
        self.gateway.instance()
    }

    fn all_numbers(&self) -> Vec<u32> {
        self.gateways.read().clone()
    }

    async fn send_request(&self, gateway: u32, message: Bytes) -> Option<Bytes> {
        self.call(gateway, &message).await.ok()?
    }

    async fn is_presumed_dead(&self, gateway: u32) -> bool {
        if self.router.has_departed(gateway) {
            return true;
        }
        // The gateway counts as alive if any leader has heard from it recently, or is too new to tell.
        let catalog_snapshot = self.catalog_snapshot();
        let asked = catalog_snapshot
            .sets_from(0)
            .map(|set| tokio::time::timeout(REQUEST_TIMEOUT, self.coordinator.gateway_silence(set, gateway)));
        let silences: Vec<Duration> = futures::future::join_all(asked).await.into_iter().flatten().flatten().collect();
        silences.into_iter().min().is_some_and(|silence| silence >= SILENCE_MAX)
    }

    async fn lock_waits(&self) -> Vec<LockWait> {
        self.all_waits().await
    }

    async fn table_locks(&self) -> Vec<TableLockInfo> {
        self.all_table_locks().await
    }

    async fn replicas(&self) -> Vec<ReplicaInfo> {
        self.router.probe_replicas(REQUEST_TIMEOUT).await
    }

    async fn request_sequence_server(&self, slot: u16, request: &[u8]) -> Option<Bytes> {
        let set = self.catalog_snapshot().map.owner(slot);
        let server = self.router.leader_instance(set).filter(|leader| *leader != self.own_number())?;
        self.call(server, &[&[SEQUENCE_TAG], request].concat()).await.ok()?
    }

    fn leader_of(&self, slot: u16) -> Option<u32> {
        self.router.leader_instance(self.catalog_snapshot().map.owner(slot))
    }

    async fn request_index_step(&self, gateway: u32, request: &[u8]) -> Option<Bytes> {
        self.request_bulk_step(gateway, INDEX_TAG, request).await
    }
}
