//! How the sessions of this gateway reach those of the others: every instance is one, and answers for each database from its board.
//!
//! A message is the database's number and the question. An instance that does not know the database refuses, which is as if it had not answered.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_sql::board::Board;
use quorate_sql::storage::Gateways;

use super::state::Inner;

/// Questions to boards.
pub const SERVICE: u8 = FIRST_FREE_SERVICE + 5;

/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long a change of the catalog waits for the gateways to hear of it.
const NEWS_PATIENCE: Duration = Duration::from_millis(250);
/// A gateway sends every set a sign of life each second; after so long without one it counts as gone.
const SILENCE_MAX: Duration = Duration::from_secs(5);

impl Inner {
    /// Tells all gateways of a new catalog: a block that begins with the old one would fail where it cannot be repeated unseen.
    pub(crate) async fn announce_catalog(&self, version: u64) {
        let told = self.numbers().into_iter().map(|gateway| self.ask(gateway, Board::catalog_news(version)));
        // Who does not hear of it finds out by comparing.
        drop(tokio::time::timeout(NEWS_PATIENCE, futures::future::join_all(told)).await);
    }

    pub(crate) async fn answer(&self, question: &[u8]) -> Option<Bytes> {
        tokio::time::timeout(PATIENCE, self.board.answer(question)).await.ok()?
    }
}

#[async_trait]
impl Gateways for Inner {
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
        tokio::time::timeout(PATIENCE, answer).await.ok()?.ok()
    }

    async fn is_gone(&self, gateway: u32) -> bool {
        if self.router.has_departed(gateway) {
            return true;
        }
        // Any leader that has heard of it lately speaks for it, and so does one that is new.
        let known = self.known();
        let asked =
            known.sets_from(0).map(|set| tokio::time::timeout(PATIENCE, self.coordinator.silence(set, gateway)));
        let silences: Vec<Duration> = futures::future::join_all(asked).await.into_iter().flatten().flatten().collect();
        silences.into_iter().min().is_some_and(|silence| silence >= SILENCE_MAX)
    }

    async fn waits(&self) -> Vec<(u64, u64)> {
        self.coordinator.waits().await.into_iter().map(|wait| (wait.txn.0, wait.holder.0)).collect()
    }
}
