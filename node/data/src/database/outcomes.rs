//! `txid_status`: finds a transaction's outcome from the record that it writes with its rows when it asks for its id.
//!
//! A missing record means aborted, unless its slot has lost rows since. Ids carry no time, so after each loss a gateway
//! process records the first id that it issues afterwards. For earlier ids in such a slot the outcome is unknown.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_sql::error::Error;
use quorate_txn::coordinator::{Options, TxnError};
use quorate_txn::distribution::Slot;
use quorate_txn::protocol::{Outcome, SetId, TxnId, TxnStatus};

use super::errors::recovering_error;
use super::state::DatabaseState;
use crate::store::catalog::{CatalogSnapshot, MAP, since_losses_key, table_key, transaction_key};

impl DatabaseState {
    /// `committed`, `aborted`, `in progress`, or `None` if its record may have been lost.
    pub(crate) async fn outcome_of(&self, txn: TxnId) -> Result<Option<&'static str>, Error> {
        let (set, record) = self.find(transaction_key(txn)).await?;
        if record.is_some() {
            return Ok(Some("committed"));
        }
        // A transaction of a live process may still write its record. For a dead process, the inquiry aborts it
        // permanently.
        let own = txn.gateway().instance() == self.gateway.instance();
        let ended = (own && txn.gateway().incarnation() < self.gateway.incarnation())
            || self.router.has_departed(txn.gateway().instance());
        let status = self.coordinator.inquire(set, txn, ended).await.map_err(|error| self.error(error))?;
        Ok(match status {
            TxnStatus::Ended(Outcome::Committed(_)) => Some("committed"),
            TxnStatus::Prepared(_) => Some("in progress"),
            // It may have committed, and been forgotten, between the two requests.
            _ if self.find(transaction_key(txn)).await?.1.is_some() => Some("committed"),
            TxnStatus::Absent => Some("in progress"),
            TxnStatus::Ended(Outcome::Aborted) | TxnStatus::Forgotten => {
                (!self.may_be_lost(txn).await?).then_some("aborted")
            }
        })
    }

    async fn may_be_lost(&self, txn: TxnId) -> Result<bool, Error> {
        let map = &self.catalog_snapshot().map;
        if !map.lost.contains(&transaction_key(txn).1) {
            return Ok(false);
        }
        let (_, first) = self.find(since_losses_key(txn.gateway(), map.losses)).await?;
        Ok(first.is_none_or(|first| txn.0.to_be_bytes()[..] < first[..]))
    }

    /// Called before an id is returned to a client. After a failure more outcomes are unknown, but none is wrong.
    pub(crate) async fn note_losses(&self, catalog_snapshot: &CatalogSnapshot) -> Result<(), TxnError> {
        let map = &catalog_snapshot.map;
        let (key, slot) = since_losses_key(self.gateway, map.losses);
        if self.losses_noted.load(Ordering::Relaxed) >= map.losses || map.closed.contains(&slot) {
            return Ok(());
        }
        let mut writer = self.coordinator.begin(Options::default());
        let rows = writer.get(map.owner(slot), &[table_key(MAP), key.clone()]).await?;
        if rows[0].as_ref() != catalog_snapshot.rows.get(&MAP) {
            return Ok(());
        }
        let first = Bytes::copy_from_slice(&writer.id().0.to_be_bytes());
        for set in [map.owner(slot)].into_iter().chain(map.target(slot)).filter(|_| rows[1].is_none()) {
            writer.put(set, key.clone(), Some(first.clone()), false).await?;
        }
        writer.commit().await?;
        self.losses_noted.fetch_max(map.losses, Ordering::Relaxed);
        Ok(())
    }

    /// The set that owns a slot, and its value for a key in that slot.
    async fn find(&self, (key, slot): (Bytes, Slot)) -> Result<(SetId, Option<Bytes>), Error> {
        let mut catalog_snapshot = self.catalog_for_new_transaction().await;
        loop {
            if catalog_snapshot.map.closed.contains(&slot) {
                self.refresh_from_any_set().await?;
                catalog_snapshot = Some(self.catalog_snapshot())
                    .filter(|catalog_snapshot| !catalog_snapshot.map.closed.contains(&slot))
                    .ok_or_else(recovering_error)?;
            }
            let (set, mut reader) = (catalog_snapshot.map.owner(slot), self.coordinator.begin(Options::default()));
            let rows = reader.get(set, &[table_key(MAP), key.clone()]).await.map_err(|error| self.error(error))?;
            reader.commit().await.map_err(|error| self.error(error))?;
            if rows[0].as_ref() == catalog_snapshot.rows.get(&MAP) {
                return Ok((set, rows[1].clone()));
            }
            catalog_snapshot = self.refresh_catalog(set).await?;
        }
    }
}
