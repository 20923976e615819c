//! Compares indexes with their tables, each table at one snapshot and without blocking any transaction.
//!
//! One scan of a table gives the digests that each of its indexes must have, and one scan of an index its actual ones.
//! Only an index whose digests differ is compared entry by entry, since that takes a random read for each.
//!
//! A large table is read at an epoch, so that the leader of each replica set can scan its own part.

mod digests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

use self::digests::{Digest, Parts, TableDigests};
pub(crate) use self::digests::{DigestScan, DigestStep};
use crate::catalog::{Catalog, Index, Role, Table};
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::exec::query::source::TableRows;
use crate::logical::expression::Scope;
use crate::physical::access::Access;
use crate::storage::{
    AsOfTarget, Declarations, Gateways, HistoricalSnapshot, ReadMode, Transaction, TransactionOptions, current_catalog,
};
use crate::table_statistics::Purpose;

/// Has a gateway continue a scan at an epoch. `None` if that fails for any reason.
pub(crate) type RequestDigest = fn(&dyn Gateways, u32, u64, DigestScan) -> BoxFuture<'_, Option<DigestStep>>;

/// A table with fewer rows and entries is not divided among the replica sets.
const DIVIDED_ENTRIES_MIN: usize = 32_768;
/// The scans that run at once for each part of a table.
const SCANS_PER_PART: usize = 2;
/// The rows and entries between two attempts to estimate the total, each of which visits every table.
const ESTIMATE_INTERVAL: usize = 100_000;

/// The result of comparing an index with its table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexReport {
    /// The table's name.
    pub table: String,
    /// The index's name.
    pub index: String,
    /// The number of entries in the index.
    pub entries: u64,
    /// The number of rows whose entry is missing or wrong.
    pub missing: u64,
    /// The number of entries that belong to no row.
    pub surplus: u64,
}

/// Counts the rows and entries that have been scanned, against the estimated sizes of the tables.
struct Progress<'a> {
    catalog: &'a Catalog,
    context: &'a StatementContext,
    report: &'a (dyn Fn(f64) + Sync),
    scanned: usize,
    /// The highest value of `scanned`, which goes back when a table proves to be large.
    most_scanned: usize,
    /// The estimated number of rows and entries, once every table has been sampled.
    total: Option<f64>,
    /// The value of `scanned` at the last attempt to estimate the total.
    estimated_at: Option<usize>,
}

impl Progress<'_> {
    fn advance(&mut self, count: usize) {
        self.scanned += count;
        if self.total.is_none() && self.estimated_at.is_none_or(|at| self.scanned >= at + ESTIMATE_INTERVAL) {
            (self.total, self.estimated_at) = (self.estimate_total(), Some(self.scanned));
        }
        self.most_scanned = self.most_scanned.max(self.scanned);
        if let Some(total) = self.total {
            (self.report)(self.most_scanned as f64 / total.max(1.0));
        }
    }

    fn estimate_total(&self) -> Option<f64> {
        let statistics = &self.context.database.gateways().session_registry().table_statistics;
        let size = |table: &Arc<Table>| {
            let known = statistics.get(table.storage_id, Purpose::Display)?;
            Some(known.rows + finished_indexes(table).map(|index| known.index_entries(index)).sum::<f64>())
        };
        // Ask for every table before giving up, since asking is what gets a table sampled.
        let indexed = self.catalog.tables().filter(|it| it.has_storage() && finished_indexes(it).next().is_some());
        Vec::from_iter(indexed.map(size)).into_iter().sum()
    }
}

fn finished_indexes(table: &Table) -> impl Iterator<Item = &Index> {
    table.indexes.iter().filter(|index| !index.building)
}

/// Verifies all indexes that are not being built.
pub(crate) async fn indexes(
    context: &StatementContext,
    request_digest: RequestDigest,
    report: &(dyn Fn(f64) + Sync),
) -> Result<Vec<IndexReport>, Error> {
    let mut transaction = context.database.begin(&TransactionOptions::default())?;
    transaction.statement().declare(Declarations::read_only_block());
    let (catalog, mut reports) = (current_catalog(&mut *transaction).await?, Vec::new());
    let mut progress =
        Progress { catalog: &catalog, context, report, scanned: 0, most_scanned: 0, total: None, estimated_at: None };
    let (limit, mut large) = (transaction.index_builds().set_layout().map(|_| DIVIDED_ENTRIES_MIN), Vec::new());
    for table in catalog.tables().filter(|table| finished_indexes(table).next().is_some()) {
        let (context, scanned) = (context.for_table(table, &catalog)?, progress.scanned);
        match scan_here(table, limit, &context, &mut progress, &mut *transaction).await? {
            Some(digests) => reports.extend(compare(table, digests, &context, &mut *transaction).await?),
            None => {
                progress.scanned = scanned;
                large.push((table.id, reports.len()));
            }
        }
    }
    transaction.commit().await?;
    if large.is_empty() {
        return Ok(reports);
    }
    let history = context.database.history();
    let snapshot = history.historical_snapshot(AsOfTarget::Epoch(history.create_epoch().await?)).await?;
    let catalog = snapshot.catalog();
    // The last table comes first, so that the positions of the other reports stay valid.
    for (id, position) in large.into_iter().rev() {
        let Some(table) = catalog.table_by_id(id) else { continue };
        let digests = scan_at_leaders(table, &*snapshot, request_digest, context, &mut progress).await?;
        let (context, mut transaction) = (context.for_table(table, &catalog)?, snapshot.begin());
        let found = compare(table, digests, &context, &mut *transaction).await?;
        drop(reports.splice(position..position, found));
    }
    Ok(reports)
}

/// `None` if the table has more rows and entries than `limit`.
async fn scan_here(
    table: &Arc<Table>,
    limit: Option<usize>,
    context: &StatementContext,
    progress: &mut Progress<'_>,
    transaction: &mut dyn Transaction,
) -> Result<Option<TableDigests>, Error> {
    let parts = Parts::of(table, transaction);
    let (mut digests, mut scans, mut scanned) = (TableDigests::new(table, &parts), parts.scans_of(table), 0);
    scans.reverse();
    while let Some(scan) = scans.pop() {
        let step = scan.advance(table, &parts, Instant::now(), context, transaction).await?;
        scanned += step.scanned;
        if limit.is_some_and(|limit| scanned > limit) {
            return Ok(None);
        }
        progress.advance(step.scanned);
        scans.extend(digests.add(scan, step));
    }
    Ok(Some(digests))
}

async fn scan_at_leaders(
    table: &Table,
    snapshot: &dyn HistoricalSnapshot,
    request_digest: RequestDigest,
    context: &StatementContext,
    progress: &mut Progress<'_>,
) -> Result<TableDigests, Error> {
    let (parts, gateways) = (Parts::of(table, &mut *snapshot.begin()), context.database.gateways());
    let advance = async |scan: DigestScan| {
        let leader = parts.slot_of(&scan).and_then(|slot| gateways.leader_of(slot)).unwrap_or(gateways.own_number());
        let step = match request_digest(gateways, leader, snapshot.epoch(), scan.clone()).await {
            Some(step) => Ok(step),
            // If the cause lies in the rows, this reports it.
            None => scan.advance_at(snapshot, Instant::now(), context).await,
        };
        (scan, step)
    };
    let (mut digests, mut waiting) = (TableDigests::new(table, &parts), VecDeque::from(parts.scans_of(table)));
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < SCANS_PER_PART * parts.count()
            && let Some(scan) = waiting.pop_front()
        {
            running.push(advance(scan));
        }
        let Some((scan, step)) = running.next().await else { return Ok(digests) };
        let step = step?;
        progress.advance(step.scanned);
        if let Some(rest) = digests.add(scan, step) {
            waiting.push_front(rest);
        }
    }
}

async fn compare(
    table: &Arc<Table>,
    TableDigests { expected, stored }: TableDigests,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<Vec<IndexReport>, Error> {
    let (indexes, mut reports) = (Vec::from_iter(finished_indexes(table)), Vec::new());
    for ((index, expected), stored) in indexes.into_iter().zip(expected).zip(stored) {
        let total = |digests: &[Digest]| digests.iter().map(|digest| digest.entries).sum::<u64>();
        let entries = total(&stored);
        let correct =
            if stored == expected { entries } else { count_correct(table, index, context, transaction).await? };
        let key = table.primary_key.as_ref().filter(|_| index.role == Role::Anchor);
        reports.push(IndexReport {
            table: table.display_name(),
            index: key.map_or(&index.name, |key| &key.name).clone(),
            entries,
            missing: total(&expected).saturating_sub(correct),
            surplus: entries.saturating_sub(correct),
        });
    }
    Ok(reports)
}

/// Looks up the entries of every row, and counts those that are stored as they should be.
async fn count_correct(
    table: &Arc<Table>,
    index: &Index,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<u64, Error> {
    let (bound, mut correct) = (context.binder().bound_index(table, index)?, 0);
    let mut rows = TableRows::new(Access::whole_rows(table.clone()));
    while let Some(page) = rows.next(transaction).await? {
        let mut derived = Vec::new();
        for found in &page {
            derived.extend(bound.entries(table, &Scope::of(context), &found.key, &found.row)?);
        }
        for derived in derived.chunks(KEYS_AT_ONCE) {
            let keys: Vec<_> = derived.iter().map(|entry| (entry.placement, entry.key.clone())).collect();
            let stored = transaction.get(&keys, ReadMode::Validated).await?;
            correct +=
                derived.iter().zip(stored).filter(|(entry, stored)| stored.as_ref() == Some(&entry.value)).count()
                    as u64;
        }
    }
    Ok(correct)
}
