//! Historical snapshots of the database in memory.

use std::sync::Arc;

use super::MemoryDatabase;
use crate::catalog::Catalog;
use crate::storage::{HistoricalSnapshot, Transaction, TransactionOptions};

/// A database as it was after one commit.
pub(super) struct MemorySnapshot {
    pub database: MemoryDatabase,
    pub epoch: u64,
    pub snapshot: u64,
    pub catalog: Arc<Catalog>,
}

impl std::fmt::Debug for MemorySnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "after commit {}", self.snapshot)
    }
}

impl HistoricalSnapshot for MemorySnapshot {
    fn epoch(&self) -> u64 {
        self.epoch
    }

    fn catalog(&self) -> Arc<Catalog> {
        self.catalog.clone()
    }

    fn begin(&self) -> Box<dyn Transaction> {
        let mut transaction = self.database.transaction(&TransactionOptions::default());
        (transaction.snapshot, transaction.historical_catalog) = (Some(self.snapshot), Some(self.catalog()));
        Box::new(transaction)
    }
}
