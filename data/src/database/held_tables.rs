//! Tables whose writers are held by DDL, as far as this gateway has found out by a refused commit.
//!
//! DDL locks a table's catalog row, and leaders refuse commits that have read a locked one. Here their sessions wait for the lock to go, rather
//! than fail again and again. Nothing that is promised rests on this.

use std::collections::BTreeSet;

use parking_lot::RwLock;
use quorate_txn::coordinator::TxnError;

use crate::store::catalog::{MAP, table_of_key};

/// Their ids.
#[derive(Default)]
pub(crate) struct HeldTables(RwLock<BTreeSet<u32>>);

impl HeldTables {
    /// Learns from how a commit failed.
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

    /// Forgets those that are not there any more.
    pub(crate) fn retain(&self, is_there: impl FnMut(&u32) -> bool) {
        self.0.write().retain(is_there);
    }
}
