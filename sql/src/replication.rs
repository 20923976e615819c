//! Logical replication: replication slots (not the grid's hash slots), and the decoding of change records for their
//! consumers.
//!
//! ```text
//! records of all replica sets → reader → decoder → plugin → a stream, or the rows of a function
//! ```
//!
//! Transactions write their own [records](crate::storage::changes). Records are read in key order, and only from the
//! snapshot of an epoch, because no later commit can add a record that sorts before the records of that epoch. An LSN
//! is a byte offset in that sequence, so every gateway computes the same LSNs. The *head* stores two positions. One is
//! a recent end of the sequence, from which LSNs are counted. The other is the *floor*, up to which records may be
//! removed. The head and the slots are rows that are duplicated in every replica set.
//!
//! Invariants:
//! - Changes are captured as long as a slot exists that is not lost (invalidated).
//! - Only records up to the head's floor are removed, and the floor never passes a slot that is not lost.
//! - Records may be removed even while a snapshot reads them. A reader therefore checks the floor after each read, and
//!   never skips a gap.

mod calls;
mod decoder;
mod maintenance;
mod plugins;
mod position;
mod reader;
mod slots;
mod streaming;

use std::sync::Arc;
use std::time::Duration;

pub use maintenance::{Maintenance, expired_ranges};
pub(crate) use plugins::boolean_option;
use quorate_platform::{Pause, RetryPolicy, retry_with_timer};
pub use quorate_sql_catalog::replication::{ReplicationCall, SlotLoss, SlotStatus};
pub(crate) use slots::{Holder, NewSlot};
pub use slots::{slot_rows, valid_slot_names};
pub use streaming::{Batch, Consumer, Streaming};

use crate::cancel::Timer;
use crate::error::{Error, SqlState};
use crate::storage::{AsOfTarget, Database, Declarations, HistoricalSnapshot, Transaction, TransactionOptions};

/// The retry policy for a step that conflicts with other transactions.
const RETRIES: RetryPolicy =
    RetryPolicy { pause: Pause::Linear(Duration::from_millis(5)), attempts_max: Some(30), ..RetryPolicy::UNLIMITED };

/// A gateway's handle to the change feed of one database.
#[derive(Clone)]
pub struct Feed {
    database: Arc<dyn Database>,
    timer: Arc<dyn Timer>,
}

/// Whether an error is caused by a conflict or by an epoch that has expired.
fn is_conflict(error: &Error) -> bool {
    error.code.class() == "40" || error.code == SqlState::SNAPSHOT_TOO_OLD
}

/// Whether an error is temporary, and goes away once the replica sets respond again.
fn is_transient(error: &Error) -> bool {
    is_conflict(error)
        || matches!(error.code.class(), "08" | "58")
        || [SqlState::READ_ONLY_SQL_TRANSACTION, SqlState::LOCK_NOT_AVAILABLE].contains(&error.code)
}

impl Feed {
    /// Creates a handle, without reading anything.
    pub fn new(database: Arc<dyn Database>, timer: Arc<dyn Timer>) -> Feed {
        Feed { database, timer }
    }

    fn begin(&self) -> Result<Box<dyn Transaction>, Error> {
        self.database.begin(&TransactionOptions::default())
    }

    /// A transaction that reads duplicated rows from any set that responds.
    fn begin_reading(&self) -> Result<Box<dyn Transaction>, Error> {
        let mut transaction = self.begin()?;
        transaction.statement().declare(Declarations { allows_partial: Some(true), ..Default::default() });
        Ok(transaction)
    }

    /// A snapshot at a new epoch, which contains all commits before the call.
    async fn snapshot(&self) -> Result<Arc<dyn HistoricalSnapshot>, Error> {
        self.database
            .history()
            .historical_snapshot(AsOfTarget::Epoch(self.database.history().create_epoch().await?))
            .await
    }

    fn is_available(&self) -> bool {
        self.database.feature_level() >= quorate_levels::Feature::LogicalReplication.level()
    }

    fn require_level(&self) -> Result<(), Error> {
        if self.is_available() {
            return Ok(());
        }
        let message = "logical replication is not available until the grid's upgrade is finalized";
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("quorate-admin gridUpgrade"))
    }

    /// Retries an idempotent step after conflicts.
    async fn with_retries<T, F: Future<Output = Result<T, Error>>>(&self, step: impl FnMut() -> F) -> Result<T, Error> {
        retry_with_timer(|pause| self.timer.sleep(pause), RETRIES, is_conflict, step).await
    }
}
