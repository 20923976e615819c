//! Tables whose writers are blocked by DDL, as this gateway has learned from rejected commits.
//!
//! DDL locks a table's catalog row, and leaders reject commits that have read a locked row. Sessions here wait for the
//! lock instead of failing repeatedly. Correctness does not depend on this.

use std::collections::BTreeSet;

use parking_lot::RwLock;
use quorate_txn::coordinator::TxnError;

use crate::store::catalog::{MAP, table_of_key};

/// The ids of the blocked tables.
#[derive(Default)]
pub(crate) struct BlockedTables(RwLock<BTreeSet<u32>>);

impl BlockedTables {
    /// Records the table that a failed commit conflicted on.
    pub(crate) fn note(&self, error: &TxnError) {
        if let TxnError::Retry { key: Some(key), .. } = error
            && let Some(table) = table_of_key(key).filter(|table| *table != MAP)
        {
            self.0.write().insert(table);
        }
    }

    pub(crate) fn any(&self) -> bool {
        !self.0.read().is_empty()
    }

    pub(crate) fn contains(&self, table: u32) -> bool {
        self.0.read().contains(&table)
    }

    /// Keeps only the tables for which `is_there` holds.
    pub(crate) fn retain(&self, is_there: impl FnMut(&u32) -> bool) {
        self.0.write().retain(is_there);
    }
}
