//! Tables whose writers are held by DDL, as far as this gateway has found out by a refused commit.
//!
//! DDL locks a table's catalog row, and leaders refuse commits that have read a locked one. Here their sessions wait for the lock to go, rather
//! than fail again and again. Nothing that is promised rests on this.

use std::collections::BTreeSet;

use parking_lot::RwLock;
use quorate_sql::error::Error;
use quorate_txn::coordinator::{Options, TxnError};

use super::catalog::{MAP, table_key, table_of_key};
use super::database::Inner;

/// Their ids.
#[derive(Default)]
pub(super) struct HeldTables(RwLock<BTreeSet<u32>>);

impl HeldTables {
    /// Learns from how a commit failed.
    pub(super) fn note(&self, error: &TxnError) {
        if let TxnError::Retry { key: Some(key), .. } = error
            && let Some(table) = table_of_key(key).filter(|table| *table != MAP)
        {
            self.0.write().insert(table);
        }
    }

    pub(super) fn any(&self) -> bool {
        !self.0.read().is_empty()
    }

    pub(super) fn contains(&self, table: u32) -> bool {
        self.0.read().contains(&table)
    }

    /// Forgets those that are not there any more.
    pub(super) fn retain(&self, is_there: impl FnMut(&u32) -> bool) {
        self.0.write().retain(is_there);
    }
}

impl Inner {
    /// Waits at `set` until nobody holds a table, and reads what has become of the catalog.
    pub(super) async fn await_table(&self, table: u32, set: quorate_txn::protocol::SetId) -> Result<(), Error> {
        // A shared lock waits for the holder, and holds no writer itself.
        let mut waiter = self.coordinator.begin(Options { shared_locks: true, ..Options::default() });
        let waited = waiter.get(set, &[table_key(table)]).await;
        waiter.rollback();
        match waited {
            Ok(_) => drop(self.refresh_catalog(set).await?),
            // The statement may not need this set.
            Err(TxnError::Unavailable { .. }) => {}
            Err(error) => return Err(self.error(error)),
        }
        self.held.retain(|held| *held != table);
        Ok(())
    }
}
