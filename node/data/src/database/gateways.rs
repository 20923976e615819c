//! Messages between the sessions of different gateways. Every instance is a gateway, and responds for each database
//! from its session registry.
//!
//! A message is the database number followed by the request. An instance that does not know the database rejects it,
//! which the sender treats like a missing response.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_sql::board::Board;
use quorate_sql::storage::Gateways;

use super::state::DatabaseState;

/// The peer service for requests to session registries.
pub const SERVICE: u8 = FIRST_FREE_SERVICE + 5;

/// The timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a catalog change waits for the gateways to acknowledge it.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(250);
/// A gateway sends every set a heartbeat each second. After this long without one, it counts as gone.
const SILENCE_MAX: Duration = Duration::from_secs(5);

impl DatabaseState {
    /// Announces a new catalog to all gateways. A transaction block that began with the old one would fail, and could
    /// not be retried automatically.
    pub(crate) async fn announce_catalog(&self, version: u64) {
        let told = self.numbers().into_iter().map(|gateway| self.ask(gateway, Board::catalog_news(version)));
        // A gateway that misses the message finds out by validation.
        drop(tokio::time::timeout(ANNOUNCE_TIMEOUT, futures::future::join_all(told)).await);
    }

    pub(crate) async fn answer(&self, question: &[u8]) -> Option<Bytes> {
        tokio::time::timeout(REQUEST_TIMEOUT, self.board.answer(question)).await.ok()?
    }
}

#[async_trait]
impl Gateways for DatabaseState {
    fn board(&self) -> &Board {
        &self.board
    }

    fn own(&self) -> u32 {
        self.gateway.instance()
    }

    fn numbers(&self) -> Vec<u32> {
        self.gateways.read().clone()
    }

    async fn ask(&self, gateway: u32, question: Bytes) -> Option<Bytes> {
        if gateway == self.own() {
            return self.answer(&question).await;
        }
        let message = [&self.number.to_be_bytes()[..], &question].concat();
        let answer = self.router.peers().call_around(gateway, SERVICE, message.into());
        tokio::time::timeout(REQUEST_TIMEOUT, answer).await.ok()?.ok()
    }

    async fn is_gone(&self, gateway: u32) -> bool {
        if self.router.has_departed(gateway) {
            return true;
        }
        // The gateway counts as alive if any leader has heard from it recently, or is too new to tell.
        let known = self.known();
        let asked =
            known.sets_from(0).map(|set| tokio::time::timeout(REQUEST_TIMEOUT, self.coordinator.silence(set, gateway)));
        let silences: Vec<Duration> = futures::future::join_all(asked).await.into_iter().flatten().flatten().collect();
        silences.into_iter().min().is_some_and(|silence| silence >= SILENCE_MAX)
    }

    async fn waits(&self) -> Vec<(u64, u64)> {
        self.coordinator.waits().await.into_iter().map(|wait| (wait.txn.0, wait.holder.0)).collect()
    }
}
