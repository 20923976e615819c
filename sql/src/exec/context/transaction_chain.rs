//! The sequence of transactions of a CALL or DO statement that runs COMMIT or ROLLBACK.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::settings::Mark;

/// The successive transactions of one top-level CALL or DO that may run COMMIT or ROLLBACK.
pub(crate) struct TransactionChain {
    /// The cell through which the session publishes the id of its transaction.
    pub id: Arc<AtomicU64>,
    /// The savepoint that the session may hold around the statement.
    pub savepoint: u64,
    pub has_committed: AtomicBool,
    pub state: Mutex<ChainState>,
}

pub(crate) struct ChainState {
    /// The number of transactions that the statement has committed or rolled back.
    pub ended: u64,
    /// `now()` of the current transaction; `None` in the first.
    pub began: Option<i64>,
    /// The settings at the start of the current transaction.
    pub settings: Mark,
}

impl TransactionChain {
    pub(crate) fn new(id: Arc<AtomicU64>, savepoint: u64, settings: Mark) -> TransactionChain {
        let state = Mutex::new(ChainState { ended: 0, began: None, settings });
        TransactionChain { id, savepoint, has_committed: AtomicBool::new(false), state }
    }

    /// Whether a part of the statement may have committed, so that a retry would repeat that part.
    pub(crate) fn has_committed(&self) -> bool {
        self.has_committed.load(Ordering::Relaxed)
    }

    pub(crate) fn ended(&self) -> u64 {
        self.state.lock().ended
    }

    pub(crate) fn began(&self) -> Option<i64> {
        self.state.lock().began
    }
}
