//! The gateway's side of transactions: a [`Coordinator`] for each gateway process and database, and its
//! [`Transaction`]s.
//!
//! A transaction reads at one snapshot and buffers its writes. It commits with one message if it involves one set, and
//! with one parallel round of prepares otherwise (`docs/internals/transactions.md`). The caller chooses the replica
//! sets, and retries whole transactions.
//!
//! `transaction` is a session's interface. `snapshot_batcher` combines the sessions' snapshot requests,
//! `global_snapshot` takes a snapshot of several sets, and `epochs` keeps such a snapshot readable. `shared` sends and
//! retries messages, `deadlocks` ends cyclic waits, and `background` does the work that remains after the client has
//! its response.
//!
//! The leaders validate transactions, so correctness depends on the coordinator in only three ways:
//!
//! - A transaction that reads without a quorum check validates all its reads with a quorum check before it ends (rule
//!   7, ReadIndex; rule 11, validation before results).
//! - A commit that may have been executed is never reported as failed (rule 6, ambiguous proposals).
//! - The watermark passes a transaction only when no participant can query it any more (rule 10, outcome retention).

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
    HELD_ROWS_MAX, IfHeld, JoinedRange, KeyCheck, LockParams, LockResult, LockWaitLimit, LockedSets, MarkerOf,
    MoveSuspects, Omissions, Options, Page, PartialRead, ReadAhead, ReadAheadExtent, ReadCounters, ReadView, RunPrefix,
    ScanPushdown, ScanRange, SetReads, SetResults, Transaction,
};

use crate::clock::{Clock, Timestamp};
use crate::protocol::{Epoch, GatewayId, Operation, Reply, SetId, SetReplacement, TxnId, TxnStatus, WaitEdge};
use crate::traits::SetRouter;
use ids::TxnIdAllocator;
use shared::{CoordinatorState, unexpected};

/// Begins the transactions of one database at one gateway process, and delivers their outcomes. Dropping it ends its
/// background tasks at once. [`Coordinator::shutdown`] lets them finish first.
pub struct Coordinator {
    shared: Arc<CoordinatorState>,
}

impl Coordinator {
    /// Creates a coordinator whose transactions are numbered from `first_counter` on. These ids must never have been
    /// used, so the incarnation number in `gateway` must be on disk before the gateway serves clients. Must be called
    /// within a tokio runtime.
    pub fn new(
        gateway: GatewayId,
        first_counter: u64,
        sets: Arc<dyn SetRouter>,
        clock: Arc<Clock>,
        config: Config,
    ) -> Coordinator {
        let (in_doubt, in_doubt_queue) = mpsc::unbounded_channel();
        let (snapshot_requests, snapshot_queue) = mpsc::unbounded_channel();
        let ids = TxnIdAllocator::new(gateway, first_counter);
        let shared = Arc::new(CoordinatorState::new(sets, clock, config, ids, in_doubt, snapshot_requests));
        shared.spawn(global_snapshot::serve(Arc::clone(&shared), snapshot_queue));
        shared.spawn(background::run_heartbeats_and_recovery(Arc::clone(&shared), in_doubt_queue));
        Coordinator { shared }
    }

    /// Begins a transaction. Costs nothing until its first read or write.
    pub fn begin(&self, options: Options) -> Transaction {
        Transaction::new(Arc::clone(&self.shared), options)
    }

    /// Begins a read-only transaction at an epoch. It can read only the epoch's sets.
    pub fn begin_at(&self, epoch: &Epoch) -> Transaction {
        Transaction::at_epoch(Arc::clone(&self.shared), epoch.at)
    }

    /// Registers the database's sets, so that even unused ones get this gateway's watermark and oldest snapshot. Must
    /// be called within a tokio runtime.
    pub fn register_sets(&self, sets: &[SetId]) {
        for set in sets {
            self.shared.link(*set);
        }
    }

    /// A transaction's status in one set. With `refuse`, a set that has no record of the transaction first logs a
    /// refusal, so that the transaction can never prepare there. Waits as long as the set has no leader.
    pub async fn inquire(&self, set: SetId, txn: TxnId, refuse: bool) -> Result<TxnStatus, TxnError> {
        background::inquire(&self.shared, &self.shared.link(set), txn, refuse).await
    }

    /// The sets that were removed or lost, and their replacements, as far as this gateway knows.
    pub fn set_replacements(&self) -> Vec<SetReplacement> {
        self.shared.router.set_replacements()
    }

    /// The lowest prepare timestamp without an outcome in a set, and the highest timestamp in its log. A set that knows
    /// of fewer replacements than this gateway is [`TxnError::Unavailable`].
    pub async fn oldest_prepared(&self, set: SetId) -> Result<(Option<Timestamp>, Timestamp), TxnError> {
        let replacement_count = self.set_replacements().len();
        match self
            .shared
            .request_with_retry(&self.shared.link(set), None, Operation::OldestPrepared { replacement_count })
            .await?
        {
            Reply::OldestPrepared { oldest, max_timestamp } => Ok((oldest, max_timestamp)),
            other => Err(unexpected("OldestPrepared", &other)),
        }
    }

    /// Lets the sets forget the outcomes that every set has known for `retention` (rule 19, outcome retention for
    /// revived replicas). `sets` must be all sets of the database. Nothing is released while any set does not respond.
    pub async fn release_outcomes(&self, sets: &[SetId], retention: Duration) -> Result<(), TxnError> {
        let ended = self.set_replacements().len();
        let all = futures::future::try_join_all(sets.iter().map(|set| self.oldest_prepared(*set))).await?;
        if self.set_replacements().len() != ended {
            // A set may have responded and then been removed or lost, and its replacement may lack some of its
            // outcomes.
            return Ok(());
        }
        let known = all.into_iter().map(|(oldest, max_timestamp)| oldest.map_or(max_timestamp, Timestamp::prev)).min();
        let up_to = known.unwrap_or(Timestamp::ZERO).minus(retention);
        for set in sets {
            self.shared.request_with_retry(&self.shared.link(*set), None, Operation::ReleaseOutcomes { up_to }).await?;
        }
        Ok(())
    }

    /// The wait-for graph of all sets that respond promptly.
    pub async fn wait_graph(&self) -> Vec<WaitEdge> {
        self.shared.wait_graph().await
    }

    /// The time since a set's leader last received a message from an instance's gateway. A live gateway sends a message
    /// every second.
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

    /// The number of transactions that have an id and are not finished, including those whose outcome is still being
    /// delivered.
    pub fn unfinished(&self) -> usize {
        self.shared.ids.open_count()
    }

    /// How many protocol violations this coordinator has observed. Anything but zero is a bug.
    pub fn violations(&self) -> u64 {
        self.shared.violations()
    }

    /// Waits at most `limit` for all outcomes to be delivered, and ends the background tasks. To be called when all
    /// sessions have ended. The participants resolve undelivered outcomes themselves.
    pub async fn shutdown(&self, limit: Duration) {
        let _ = tokio::time::timeout(limit, self.shared.ids.idle()).await;
        self.shared.stop();
    }
}

impl Coordinator {
    /// Stops as if the process was killed.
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
