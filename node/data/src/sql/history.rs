//! Historical snapshots for `AS OF SYSTEM TIME`, and the epoch status for operators.

use std::sync::Arc;

use quorate_proto::admin as pb;
use quorate_sql::catalog::Catalog;
use quorate_sql::error::Error;
use quorate_sql::storage::{self, AsOfTarget, HistoricalSnapshot};
use quorate_txn::coordinator;
use quorate_txn::protocol::{Epoch, EpochSelector, EpochStatus, SetId};
use quorate_txn::traits::SetRouter as _;

use crate::database::epochs::time_of;
use crate::database::state::DatabaseState;
use crate::store::catalog::CatalogSnapshot;
use crate::transaction::SessionTransaction;

impl DatabaseState {
    pub(crate) async fn historical_snapshot(
        self: &Arc<Self>,
        moment: AsOfTarget,
    ) -> Result<Arc<dyn HistoricalSnapshot>, Error> {
        self.require_level_2("AS OF SYSTEM TIME")?;
        let selection = match moment {
            AsOfTarget::Epoch(number) => EpochSelector::Number(number),
            AsOfTarget::Time(time) => {
                EpochSelector::Until(u64::try_from(time.saturating_sub(time_of(0)) / 1000).unwrap_or(0))
            }
        };
        let epoch = self.find_epochs(selection).await?.pop().ok_or_else(|| moment.not_retained_error())?;
        self.at_epoch(epoch).await
    }

    /// See [`storage::History::historical_snapshot_after`].
    pub(crate) async fn historical_snapshot_after(
        self: &Arc<Self>,
        after: u64,
    ) -> Result<Option<Arc<dyn HistoricalSnapshot>>, Error> {
        match self.epoch_after(after).await? {
            Some(epoch) => self.at_epoch(epoch).await.map(Some),
            None => Ok(None),
        }
    }

    /// See [`storage::History::history_id`].
    pub(crate) fn history_id(&self, catalog: &Catalog) -> Result<u64, Error> {
        let (ended, intact) = (self.router.set_replacements(), self.intact_sets.read());
        // The upper half of a catalog's version counts the sets that had ended at its last recovery.
        let earlier = ended.get(..(catalog.version() >> 32) as usize);
        let earlier = earlier.ok_or_else(|| Error::serialization_failure("a replica set has been lost"))?;
        let losses = earlier.iter().filter(|ended| !intact.contains(&ended.set)).count() as u64;
        // A standby has the slots of its primary, but no change records.
        Ok(u64::from(self.number) << 32 | u64::from(self.lineage()) << 16 | u64::from(self.is_standby()) << 15 | losses)
    }

    async fn at_epoch(self: &Arc<Self>, epoch: Epoch) -> Result<Arc<dyn HistoricalSnapshot>, Error> {
        let (_reader, catalog_snapshot) = (self.coordinator.begin_at(&epoch), self.catalog_snapshot_at(&epoch).await?);
        Ok(Arc::new(EpochSnapshot { database: self.clone(), epoch, catalog_snapshot, _reader }))
    }

    /// For `dbStatus -epochs`.
    pub(crate) async fn epoch_status(&self) -> Result<pb::DbEpochsReply, Error> {
        let (epochs, statuses) = self.list_epochs().await?;
        let shown = |epoch: &Epoch| pb::Epoch { number: epoch.number, time_ms: epoch.time_ms.try_into().unwrap_or(0) };
        let of_set = |(set, status): (SetId, Option<EpochStatus>)| pb::SetEpochs {
            number: self.router.number_of(set).unwrap_or(0),
            message: if status.is_some() { "" } else { "it does not answer" }.to_owned(),
            marked: status.as_ref().map_or(0, |status| status.last_marked),
            complete: status.and_then(|status| status.last_complete).map_or(0, |epoch| epoch.number),
        };
        let mut replica_sets: Vec<_> = statuses.into_iter().map(of_set).collect();
        replica_sets.sort_by_key(|set| set.number);
        let (oldest, newest) = (epochs.first().map(shown), epochs.last().map(shown));
        Ok(pb::DbEpochsReply { database: self.name.clone(), oldest, newest, replica_sets })
    }
}

/// A database as of an epoch.
struct EpochSnapshot {
    database: Arc<DatabaseState>,
    epoch: Epoch,
    catalog_snapshot: Arc<CatalogSnapshot>,
    /// Keeps the garbage threshold from passing the epoch.
    _reader: coordinator::Transaction,
}

impl std::fmt::Debug for EpochSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.epoch.fmt(f)
    }
}

impl HistoricalSnapshot for EpochSnapshot {
    fn epoch(&self) -> u64 {
        self.epoch.number
    }

    fn catalog(&self) -> Arc<Catalog> {
        self.catalog_snapshot.catalog.clone()
    }

    fn begin(&self) -> Box<dyn storage::Transaction> {
        Box::new(SessionTransaction::at_epoch(self.database.clone(), &self.epoch, self.catalog_snapshot.clone()))
    }
}
