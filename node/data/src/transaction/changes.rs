//! Writes a transaction's change record at its commit, in a replica set that it writes anyway.

use std::time::SystemTime;

use quorate_sql::catalog::Catalog;
use quorate_sql::error::Error;
use quorate_sql::storage::changes::{HISTORY_PLACEMENT, history_rows};
use quorate_sql::storage::{Placement, RowKind, Transaction as _};
use quorate_sql::value::timestamp_from_system;

use super::SessionTransaction;

impl SessionTransaction {
    pub(super) async fn write_change_record(&mut self) -> Result<(), Error> {
        self.txn.read_as_of(None);
        // Any other write has already made the commit depend on the map.
        if !self.txn.has_written() && self.altered.is_none() {
            self.relies_on_map().await?;
        }
        let (id, now) = (self.new_row_id(RowKind::ChangeRecord), timestamp_from_system(SystemTime::now()));
        for (placement, key, value) in std::mem::take(&mut self.changes).into_rows(id, now) {
            self.put_placed(placement, key, value).await?;
        }
        Ok(())
    }

    /// The same for a transaction with DDL, which commits `new` as this version of the catalog.
    pub(super) async fn write_ddl_change_record(
        &mut self,
        old: &Catalog,
        new: &Catalog,
        version: u64,
    ) -> Result<(), Error> {
        self.changes.push_committed_ddl(old, new, version)?;
        for (key, value) in history_rows(old, new, version) {
            self.put_placed(HISTORY_PLACEMENT, key, value).await?;
        }
        if self.changes.is_empty() { Ok(()) } else { self.write_change_record().await }
    }

    async fn put_placed(&mut self, placement: Placement, key: bytes::Bytes, value: bytes::Bytes) -> Result<(), Error> {
        let Placement::Slot(slot) = placement else { return Err(Error::internal("a change record has no slot")) };
        self.put_in_slot(slot, key, Some(value), false).await.map(drop)
    }
}
