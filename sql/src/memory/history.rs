//! Historical snapshots of the database in memory.

use std::sync::Arc;

use quorate_async_trait::async_trait;

use super::MemoryDatabase;
use crate::catalog::Catalog;
use crate::error::Error;
use crate::storage::{AsOfTarget, Epoch, HistoricalSnapshot, History, Transaction, TransactionOptions};
use crate::value::timestamp_from_system;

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

#[async_trait]
impl History for MemoryDatabase {
    async fn create_epoch(&self) -> Result<u64, Error> {
        let mut state = self.state.lock();
        let (number, clock) = (state.epochs.len() as u64 + 1, state.clock);
        state.epochs.push((Epoch { number, time: timestamp_from_system(std::time::SystemTime::now()) }, clock));
        Ok(number)
    }

    async fn await_epoch(&self) -> Result<(), Error> {
        Ok(())
    }

    async fn epochs(&self) -> Result<Vec<Epoch>, Error> {
        Ok(self.state.lock().epochs.iter().map(|(epoch, _)| *epoch).collect())
    }

    async fn historical_snapshot(&self, target: AsOfTarget) -> Result<Arc<dyn HistoricalSnapshot>, Error> {
        let state = self.state.lock();
        let found = state.epochs.iter().rfind(|(epoch, _)| match target {
            AsOfTarget::Epoch(number) => epoch.number == number,
            AsOfTarget::Time(time) => epoch.time <= time,
        });
        let (Epoch { number: epoch, .. }, snapshot) = *found.ok_or_else(|| target.not_retained_error())?;
        let (_, catalog) = state.catalogs.iter().rfind(|(at, _)| *at <= snapshot).expect("there is one from the start");
        Ok(Arc::new(MemorySnapshot { database: self.clone(), epoch, snapshot, catalog: catalog.clone() }))
    }

    async fn historical_snapshot_after(&self, after: u64) -> Result<Option<Arc<dyn HistoricalSnapshot>>, Error> {
        let current = {
            let state = self.state.lock();
            state.epochs.last().filter(|(_, clock)| *clock == state.clock).map(|(epoch, _)| epoch.number)
        };
        match current {
            Some(number) if number <= after => Ok(None),
            Some(number) => self.historical_snapshot(AsOfTarget::Epoch(number)).await.map(Some),
            None => self.historical_snapshot(AsOfTarget::Epoch(self.create_epoch().await?)).await.map(Some),
        }
    }

    fn history_id(&self, _: &Catalog) -> Result<u64, Error> {
        Ok(0)
    }
}
