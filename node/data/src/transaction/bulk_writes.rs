//! Finds the tables that a transaction writes in bulk, so that they are sampled before their first query is planned.
//!
//! The sample is requested only after the commit. An earlier one would describe the table without the new rows.

use quorate_sql::key::storage_id;
use quorate_sql::table_statistics::{Purpose, StatisticsCache};

use super::id_set::IdSet;

/// A transaction that writes at least this many keys is a bulk write.
const BULK_KEYS: u32 = 1000;

#[derive(Default)]
pub(super) struct BulkWrites {
    /// Stops counting at [`BULK_KEYS`].
    keys: u32,
    /// The storage ids written since then. The sampler ignores those of indexes.
    storage_ids: IdSet,
}

impl BulkWrites {
    pub(super) fn note(&mut self, key: &[u8]) {
        if self.keys < BULK_KEYS {
            self.keys += 1;
        } else if let Some(id) = storage_id(key) {
            self.storage_ids.insert(id);
        }
    }

    pub(super) fn request_samples(&self, statistics: &StatisticsCache) {
        for id in self.storage_ids.iter() {
            statistics.get(*id, Purpose::BulkWrite);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_sql::key::storage_prefix;

    use super::*;

    fn requested_after(keys: u32) -> Vec<(u32, Purpose)> {
        let (mut writes, statistics) = (BulkWrites::default(), StatisticsCache::default());
        for _ in 0..keys {
            writes.note(&storage_prefix(20_000));
        }
        writes.request_samples(&statistics);
        statistics.take_requests()
    }

    #[test]
    fn only_a_large_transaction_requests_a_sample() {
        assert_eq!(requested_after(BULK_KEYS), []);
        assert_eq!(requested_after(BULK_KEYS + 1), [(20_000, Purpose::BulkWrite)]);
    }
}
