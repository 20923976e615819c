//! The gateway's part of transactions: a [`Coordinator`] for each gateway process and database, and its [`Transaction`]s.
//!
//! A transaction reads at one snapshot S, buffers its writes, and commits with one message to the only set involved or
//! with one parallel round of prepares (`docs/internals/transactions.md`, which also has the rules named in comments).
//! Read in this
//! order: `transaction` is what a session sees, `lane` how the sessions' snapshot requests are joined, `cut` how read-only transactions
//! get a snapshot of several sets, `epochs` how one is kept, `deadlocks` how waiting ends, `shared` how messages are sent and repeated, `background` what goes on after the answer.
//!
//! What it relies on: leaders validate, so nothing here is trusted for correctness but three things. A transaction
//! that takes data without proof of leadership validates all of it, with proof, before it ends (rules 7 and 11). Nothing
//! is called failed that may have been executed (rule 6). The watermark passes a transaction only when nobody can ask about it
//! any more (rule 10).
//!
//! Not here: placement (the caller names replica sets), SQL, and repeating whole transactions.

mod background;
mod config;
mod deadlocks;
mod epochs;
mod error;
mod fan_out;
mod global_snapshot;
mod ids;
mod link;
mod open_snapshots;
mod ranges;
mod read_set;
mod shared;
mod snapshot_batcher;
mod spans;
pub mod totals;
mod transaction;
mod writes;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

pub use config::{Config, InjectedFaults};
pub use error::{RetryCause, TxnError};
pub use ranges::{MergedRange, RangeMerge};
pub use transaction::{
    HELD_ROWS_MAX, IfHeld, KeyCheck, LockParams, LockResult, LockWaitLimit, LockedSets, MarkerOf, Omissions, Options,
    Page, PartialRead, ReadAhead, ReadAheadExtent, ReadCounters, ReadView, ScanPushdown, ScanRange, SetReads,
    SetResults, Transaction,
};

use crate::clock::{Clock, Timestamp};
use crate::protocol::{Epoch, GatewayId, Operation, Reply, SetId, SetReplacement, TxnId, TxnStatus, WaitEdge};
use crate::traits::SetRouter;
use ids::TxnIdAllocator;
use shared::{CoordinatorState, unexpected};

/// Begins transactions of one database at one gateway process, and takes care of their outcomes. Dropping it ends its
/// background tasks at once; [`Coordinator::shutdown`] lets them finish first.
pub struct Coordinator {
    shared: Arc<CoordinatorState>,
}

impl Coordinator {
    /// A coordinator whose transactions are numbered from `first_counter` on. `gateway` and counter together must never have
    /// been used before: the incarnation is made durable before the gateway serves. Must be called within a tokio runtime.
    pub fn new(
        gateway: GatewayId,
        first_counter: u64,
        sets: Arc<dyn SetRouter>,
        clock: Arc<Clock>,
        config: Config,
    ) -> Coordinator {
        let (in_doubt, found) = mpsc::unbounded_channel();
        let (snapshot_requests, wanted) = mpsc::unbounded_channel();
        let ids = TxnIdAllocator::new(gateway, first_counter);
        let shared = Arc::new(CoordinatorState::new(sets, clock, config, ids, in_doubt, snapshot_requests));
        shared.spawn(global_snapshot::serve(Arc::clone(&shared), wanted));
        shared.spawn(background::run_heartbeats_and_recovery(Arc::clone(&shared), found));
        Coordinator { shared }
    }

    /// Begins a transaction. Costs nothing until its first read or write.
    pub fn begin(&self, options: Options) -> Transaction {
        Transaction::new(Arc::clone(&self.shared), options)
    }

    /// Begins a transaction that reads the past, at an epoch and in its sets. It cannot write.
    pub fn begin_at(&self, epoch: &Epoch) -> Transaction {
        Transaction::at_epoch(Arc::clone(&self.shared), epoch.at)
    }

    /// Names the sets of the database: all of them hear regularly of this gateway's watermark and oldest snapshot, also those that
    /// no transaction has used yet. Must be called within a tokio runtime.
    pub fn register_sets(&self, sets: &[SetId]) {
        for set in sets {
            self.shared.link(*set);
        }
    }

    /// What a transaction is in one set. With `refuse`, a set that knows nothing of it refuses it for good first. Waits as long as the
    /// set has no leader.
    pub async fn inquire(&self, set: SetId, txn: TxnId, refuse: bool) -> Result<TxnStatus, TxnError> {
        background::inquire(&self.shared, &self.shared.link(set), txn, refuse).await
    }

    /// The sets that have ended, as far as this gateway knows.
    pub fn set_replacements(&self) -> Vec<SetReplacement> {
        self.shared.router.set_replacements()
    }

    /// The lowest prepare timestamp in a set that has no outcome yet, and the highest timestamp in its log. A set that knows of fewer successions
    /// than this gateway is [`TxnError::Unavailable`].
    pub async fn oldest_prepared(&self, set: SetId) -> Result<(Option<Timestamp>, Timestamp), TxnError> {
        let replacement_count = self.set_replacements().len();
        match self
            .shared
            .request_with_retry(&self.shared.link(set), None, Operation::OldestPrepared { replacement_count })
            .await?
        {
            Reply::OldestPrepared { oldest, max_timestamp: logged } => Ok((oldest, logged)),
            other => Err(unexpected("OldestPrepared", &other)),
        }
    }

    /// Lets `sets`, which are all of the database, forget commits that every one of them has known for `retention` (rule 19). While one does not
    /// answer, nothing is released.
    pub async fn release_outcomes(&self, sets: &[SetId], retention: Duration) -> Result<(), TxnError> {
        let ended = self.set_replacements().len();
        let all = futures::future::try_join_all(sets.iter().map(|set| self.oldest_prepared(*set))).await?;
        if self.set_replacements().len() != ended {
            // A set that has ended meanwhile may have answered, and its successor may know less.
            return Ok(());
        }
        let known = all.into_iter().map(|(oldest, logged)| oldest.map_or(logged, Timestamp::prev)).min();
        let up_to = known.unwrap_or(Timestamp::ZERO).minus(retention);
        for set in sets {
            self.shared.request_with_retry(&self.shared.link(*set), None, Operation::ReleaseOutcomes { up_to }).await?;
        }
        Ok(())
    }

    /// Who waits for whom, in all sets that answer at once.
    pub async fn wait_graph(&self) -> Vec<WaitEdge> {
        self.shared.wait_graph().await
    }

    /// For how long the leader of a set has not heard from the gateway of an instance; those that live send a sign every second.
    pub async fn gateway_silence(&self, set: SetId, instance: u32) -> Result<Duration, TxnError> {
        match self
            .shared
            .request_with_retry(&self.shared.link(set), None, Operation::GatewaySilence { instance })
            .await?
        {
            Reply::GatewaySilence(silence) => Ok(silence),
            other => Err(unexpected("GatewaySilence", &other)),
        }
    }

    /// Every transaction of this gateway below this id is finished.
    pub fn watermark(&self) -> TxnId {
        self.shared.ids.watermark()
    }

    /// Transactions that have begun to write or lock and are not finished, those included whose outcome is still being told.
    pub fn unfinished(&self) -> usize {
        self.shared.ids.open_count()
    }

    /// How often something happened that the protocol excludes. Anything but zero is a bug.
    pub fn violations(&self) -> u64 {
        self.shared.violations()
    }

    /// Waits until all outcomes have been told, at most `limit`, and ends the background tasks. To be called when all sessions have
    /// ended; outcomes left untold are found out by the participants themselves.
    pub async fn shutdown(&self, limit: Duration) {
        let _ = tokio::time::timeout(limit, self.shared.ids.idle()).await;
        self.shared.stop();
    }
}

impl Coordinator {
    /// Ends as a process does that is killed.
    #[cfg(test)]
    pub(crate) fn crash(&self) {
        self.shared.stop();
    }
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        self.shared.stop();
    }
}

impl fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Coordinator").field("gateway", &self.shared.ids.gateway()).finish_non_exhaustive()
    }
}
