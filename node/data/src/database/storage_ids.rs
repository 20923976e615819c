//! Allocates the ids of new objects outside their transactions, from feature level 3 on.
//!
//! A gateway reserves a range of ids from a counter in the map's first replica set. Ids are unique because:
//!
//! - all gateways with one routing of the map use the same counter;
//! - a range serves only transactions with its routing, and those cannot commit DDL after the routing has changed;
//! - a reservation starts above the version row's `next_storage_id`, which is above every committed id.
//!
//! The counter therefore need not survive moves, losses or restores.

use bytes::Bytes;
use quorate_sql::catalog::oids;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::storage::with_retries;
use quorate_txn::coordinator::Options;
use quorate_txn::protocol::SetId;

use super::state::DatabaseState;
use crate::store::catalog::{CatalogSnapshot, VersionRow, id_counter_key};

/// Small, because a restart wastes the rest of a range.
const RANGE_SIZE: u32 = 32;

impl DatabaseState {
    /// An id that no other transaction with the routing of `catalog_snapshot` gets.
    pub(crate) async fn allocate_id(&self, catalog_snapshot: &CatalogSnapshot) -> Result<u32, Error> {
        let mut reserved = self.reserved_ids.0.lock().await;
        if reserved.0.is_empty() || reserved.1 != catalog_snapshot.map.routing_version {
            let first = with_retries(|| self.reserve_ids(catalog_snapshot.sets[0].0)).await?;
            *reserved = (first..first + RANGE_SIZE, catalog_snapshot.map.routing_version);
        }
        reserved.0.start += 1;
        Ok(reserved.0.start - 1)
    }

    /// The first id of a new range.
    async fn reserve_ids(&self, set: SetId) -> Result<u32, Error> {
        let fail = |error| match self.error(error) {
            // Only the range is lost; the client's transaction has certainly not committed.
            error if error.code == SqlState::STATEMENT_COMPLETION_UNKNOWN => {
                Error::serialization_failure("could not allocate an OID")
            }
            error => error,
        };
        let mut txn = self.coordinator.begin(Options { detects_deadlocks: true, ..Options::default() });
        let mut rows = txn.lock_get(set, &[VersionRow::key(), id_counter_key()]).await.map_err(fail)?;
        let counter = rows.pop().flatten().map_or(Ok([0; 4]), |row| <[u8; 4]>::try_from(&row[..]));
        let counter = counter.map_err(|_| Error::corrupted("the catalog's id counter has a wrong length"))?;
        let committed = VersionRow::decode(rows.pop().flatten())?.next_storage_id;
        let first = u32::from_be_bytes(counter).max(committed).max(oids::FIRST_USER_OBJECT);
        let next = Bytes::copy_from_slice(&(first + RANGE_SIZE).to_be_bytes());
        txn.put(set, id_counter_key(), Some(next), false).await.map_err(fail)?;
        txn.commit().await.map(|_| first).map_err(fail)
    }
}
