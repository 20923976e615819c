//! Table statistics from a sample of bounded size.
//!
//! `walk` draws a weighted sample from a key range with short range reads. `estimate` turns it into row counts,
//! distinct counts, common values and histograms. `schedule` decides when a gateway samples a table in the background.
//! Sampling is seeded by the storage id, so equal data read from the same source gives equal estimates.

mod estimate;
mod schedule;
mod walk;

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use quorate_async_trait::async_trait;

pub use schedule::{Budget, SampleKind, Schedule};

use crate::catalog::{Index, Statistics, Table};
use crate::error::Error;
use crate::storage::{
    Database, Declarations, Placement, RangeRows, RangeScan, StoredRow, Transaction, TransactionOptions,
};
use crate::table_statistics::{Origin, Purpose, TableStatistics};
use crate::value::timestamp_from_system;

/// The age up to which [`recent_statistics`] accepts cached estimates.
const CACHED_AGE_MAX: Duration = Duration::from_secs(600);

/// A read of the rows at one end of a key range.
#[derive(Clone, Debug)]
pub struct Probe {
    /// The partition to read, as an index into [`Source::weights`].
    pub partition: usize,
    /// Whole keys, start inclusive, end exclusive.
    pub range: Range<Bytes>,
    /// Read from the end, in descending order.
    pub reverse: bool,
}

/// Ordered storage to sample. Its reads need not share a snapshot.
#[async_trait]
pub trait Source: Send {
    /// For each partition that can be read, the number of table rows that one of its rows stands for.
    fn weights(&self) -> Vec<f64>;
    /// Reads about `rows_max` rows for each probe, with one result per probe.
    async fn read(&mut self, probes: &[Probe], rows_max: u32) -> Result<Vec<RangeRows>, Error>;
}

/// A table as a transaction sees it, as one partition.
pub struct TransactionSource<'a> {
    transaction: &'a mut dyn Transaction,
    placement: Placement,
    /// As [`RangeScan::client`].
    client: bool,
}

impl<'a> TransactionSource<'a> {
    /// A source for the rows and index entries of `table`.
    pub fn new(transaction: &'a mut dyn Transaction, table: &Table) -> Self {
        TransactionSource { transaction, placement: Placement::of_all(table), client: true }
    }

    /// A source for the rows in `placement` as DDL reads them, which may be newer than the client's read view.
    pub(crate) fn validated(transaction: &'a mut dyn Transaction, placement: Placement) -> Self {
        TransactionSource { transaction, placement, client: false }
    }
}

#[async_trait]
impl Source for TransactionSource<'_> {
    fn weights(&self) -> Vec<f64> {
        vec![1.0]
    }

    async fn read(&mut self, probes: &[Probe], rows_max: u32) -> Result<Vec<RangeRows>, Error> {
        let mut results = vec![RangeRows::default(); probes.len()];
        for reverse in [false, true] {
            let positions: Vec<usize> = (0..probes.len()).filter(|at| probes[*at].reverse == reverse).collect();
            if positions.is_empty() {
                continue;
            }
            let ranges = positions.iter().map(|at| (self.placement, probes[*at].range.clone())).collect();
            let scan = RangeScan { ranges, reverse, rows_max, short: false, client: self.client };
            let found = self.transaction.scan_ranges(&scan).await?;
            positions.into_iter().zip(found).for_each(|(at, rows)| results[at] = rows);
        }
        Ok(results)
    }
}

/// Samples a table. The result's [`TableStatistics::generation`] is not set yet.
///
/// # Errors
/// The source's errors, and XX001 for a row that does not match `table`.
pub async fn table_statistics(table: &Table, source: &mut dyn Source) -> Result<TableStatistics, Error> {
    estimate::of_table(table, &walk::sample(table.storage_id, source).await?).await
}

/// Samples a table's stored rows in blocks of neighbours. Each comes with the number of such blocks that it stands for.
pub(crate) async fn row_blocks(table: &Table, source: &mut dyn Source) -> Result<Vec<(Vec<StoredRow>, f64)>, Error> {
    let blocks = walk::sample(table.storage_id, source).await?.blocks;
    Ok(blocks.into_iter().map(|block| (block.rows, block.weight)).collect())
}

/// Estimates for a caller that cannot wait for the background sampler: the cached ones if they are recent, or else a
/// new sample of the committed rows. The new sample is cached only if a background sampler will keep it fresh.
pub(crate) async fn recent_statistics(database: &dyn Database, table: &Table) -> Result<Arc<TableStatistics>, Error> {
    let cache = &database.gateways().session_registry().table_statistics;
    let oldest = timestamp_from_system(SystemTime::now() - CACHED_AGE_MAX);
    let is_recent = |cached: &Arc<TableStatistics>| cached.manual.last.max(cached.automatic.last) >= Some(oldest);
    if let Some(cached) = cache.get(table.storage_id, Purpose::Display).filter(is_recent) {
        return Ok(cached);
    }
    sample_committed(database, table, cache.is_automatic()).await
}

/// Samples a table's committed rows.
pub(crate) async fn sample_committed(
    database: &dyn Database,
    table: &Table,
    caches: bool,
) -> Result<Arc<TableStatistics>, Error> {
    let started = Instant::now();
    let estimates = {
        let mut snapshot = database.begin(&TransactionOptions::default())?;
        snapshot.statement().declare(Declarations::read_only_block());
        // The newest rows may hold enum labels that the caller's definition of the table lacks.
        let catalog = snapshot.catalog().read().await?;
        let is_same =
            |newest: &&Arc<Table>| newest.storage_id == table.storage_id && newest.layout.len() == table.layout.len();
        let table = catalog.table_by_id(table.id).filter(is_same).map_or(table, |newest| &**newest);
        table_statistics(table, &mut TransactionSource::new(&mut *snapshot, table)).await?
    };
    if caches {
        store(database, table, estimates.clone(), Origin::Automatic { started });
    }
    Ok(Arc::new(estimates))
}

/// Caches a session's sample. Other sessions see the cache, so the parts of the sample that contain column values are
/// cached only if the sampled rows, the table's storage id and its column ids are all committed. The ids matter because
/// other tables and columns can reuse them after a rollback.
pub(crate) fn store(database: &dyn Database, table: &Table, estimates: TableStatistics, origin: Origin) {
    let is_same = |other: &Arc<Table>| other.storage_id == table.storage_id && other.layout == table.layout;
    let is_committed = origin != Origin::Manual { uncommitted: true }
        && database.cached_catalog().table_by_id(table.id).is_some_and(is_same);
    let estimates = if is_committed { estimates } else { estimates.without_values() };
    database.gateways().session_registry().table_statistics.store(table.storage_id, estimates, origin);
}

/// Samples an index. `None` if it is inverted, or has too few entries to be representative once it has grown.
pub(crate) async fn index_statistics(index: &Index, source: &mut dyn Source) -> Result<Option<Statistics>, Error> {
    if index.is_inverted() {
        return Ok(None);
    }
    estimate::of_index(index, &walk::sample(index.storage_id, source).await?)
}
