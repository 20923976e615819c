//! Historical snapshots for `AS OF SYSTEM TIME`, and the epoch status for operators.

use std::sync::Arc;

use quorate_proto::admin as pb;
use quorate_sql::catalog::Catalog;
use quorate_sql::error::Error;
use quorate_sql::storage::{self, Moment, Past};
use quorate_txn::coordinator;
use quorate_txn::protocol::{Epoch, Selection, SetId, Standing};
use quorate_txn::traits::Sets as _;

use crate::database::epochs::time_of;
use crate::database::state::DatabaseState;
use crate::store::catalog::CatalogSnapshot;
use crate::transaction::SessionTransaction;

impl DatabaseState {
    pub(crate) async fn past(self: &Arc<Self>, moment: Moment) -> Result<Arc<dyn Past>, Error> {
        self.require_level_2("AS OF SYSTEM TIME")?;
        let selection = match moment {
            Moment::Epoch(number) => Selection::Number(number),
            Moment::Time(time) => Selection::Until(u64::try_from(time.saturating_sub(time_of(0)) / 1000).unwrap_or(0)),
        };
        let epoch = self.find_epochs(selection).await?.pop().ok_or_else(|| moment.is_not_kept())?;
        self.at_epoch(epoch).await
    }

    /// See [`storage::Database::past_after`].
    pub(crate) async fn past_after(self: &Arc<Self>, after: u64) -> Result<Option<Arc<dyn Past>>, Error> {
        match self.epoch_after(after).await? {
            Some(epoch) => self.at_epoch(epoch).await.map(Some),
            None => Ok(None),
        }
    }

    /// See [`storage::Database::history_id`].
    pub(crate) fn history_id(&self, catalog: &Catalog) -> Result<u64, Error> {
        let (ended, intact) = (self.router.successions(), self.intact_sets.read());
        // The upper half of a catalog's version counts the sets that had ended at its last recovery.
        let earlier = ended.get(..(catalog.version() >> 32) as usize);
        let earlier = earlier.ok_or_else(|| Error::retry("a replica set has been lost"))?;
        let losses = earlier.iter().filter(|ended| !intact.contains(&ended.set)).count() as u64;
        Ok(u64::from(self.number) << 32 | u64::from(self.lineage) << 16 | losses)
    }

    async fn at_epoch(self: &Arc<Self>, epoch: Epoch) -> Result<Arc<dyn Past>, Error> {
        let (_reader, known) = (self.coordinator.begin_at(&epoch), self.known_at(&epoch).await?);
        Ok(Arc::new(AtEpoch { database: self.clone(), epoch, known, _reader }))
    }

    /// For `dbStatus -epochs`.
    pub(crate) async fn epoch_status(&self) -> Result<pb::DbEpochsReply, Error> {
        let (epochs, standings) = self.list_epochs().await?;
        let shown = |epoch: &Epoch| pb::Epoch { number: epoch.number, time_ms: epoch.time_ms.try_into().unwrap_or(0) };
        let of_set = |(set, standing): (SetId, Option<Standing>)| pb::SetEpochs {
            number: self.router.number_of(set).unwrap_or(0),
            message: if standing.is_some() { "" } else { "it does not answer" }.to_owned(),
            marked: standing.as_ref().map_or(0, |standing| standing.marked),
            complete: standing.and_then(|standing| standing.complete).map_or(0, |epoch| epoch.number),
        };
        let mut replica_sets: Vec<_> = standings.into_iter().map(of_set).collect();
        replica_sets.sort_by_key(|set| set.number);
        let (oldest, newest) = (epochs.first().map(shown), epochs.last().map(shown));
        Ok(pb::DbEpochsReply { database: self.name.clone(), oldest, newest, replica_sets })
    }
}

/// A database as of an epoch.
struct AtEpoch {
    database: Arc<DatabaseState>,
    epoch: Epoch,
    known: Arc<CatalogSnapshot>,
    /// Keeps the garbage threshold from passing the epoch.
    _reader: coordinator::Transaction,
}

impl std::fmt::Debug for AtEpoch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.epoch.fmt(f)
    }
}

impl Past for AtEpoch {
    fn epoch(&self) -> u64 {
        self.epoch.number
    }

    fn catalog(&self) -> Arc<Catalog> {
        self.known.catalog.clone()
    }

    fn begin(&self) -> Box<dyn storage::Transaction> {
        Box::new(SessionTransaction::at_epoch(self.database.clone(), &self.epoch, self.known.clone()))
    }
}
