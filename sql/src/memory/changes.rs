//! Stores the change feed's records in the in-memory database.

use super::{MemoryTransaction, State};
use crate::catalog::Catalog;
use crate::error::Error;
use crate::storage::changes::{ChangeLog, HISTORY_PLACEMENT, RecordKey, history_rows};
use crate::value::timestamp_from_system;

impl State {
    /// Stores the record of the transaction that is committing. `altered` is its catalog, if it ran DDL.
    pub(super) fn add_record(&mut self, mut log: ChangeLog, altered: Option<&Catalog>) -> Result<(), Error> {
        let mut rows = Vec::new();
        if let Some(new) = altered {
            log.push_committed_ddl(self.catalog(), new, new.version())?;
            let history = history_rows(self.catalog(), new, new.version());
            rows.extend(history.into_iter().map(|(key, value)| (HISTORY_PLACEMENT, key, value)));
        }
        if !log.is_empty() {
            // The id is chosen so that consecutive records are placed in different replica sets.
            let id = (u128::from(self.clock % 16) << 112 | 1 << 64 | u128::from(self.clock)).to_be_bytes();
            rows.extend(log.into_rows(id, timestamp_from_system(std::time::SystemTime::now())));
        }
        for (placement, key, value) in rows {
            let key = RecordKey::decode(&key).map_or(key, |key| RecordKey { commit: self.clock, ..key }.encode());
            self.sets[MemoryTransaction::sets(placement).start].insert(key, vec![(self.clock, Some(value))]);
        }
        Ok(())
    }
}
