//! Compares indexes with their tables, at one snapshot and without blocking any transaction.
//!
//! One scan of a table gives the digests that each of its indexes must have, and one scan of an index its actual ones.
//! Only an index whose digests differ is compared entry by entry, since that takes a random read for each.

use std::sync::Arc;

use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use crate::catalog::{Catalog, Index, Role, Table};
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::exec::query::source::TableRows;
use crate::key::SLOTS;
use crate::logical::expression::Scope;
use crate::physical::access::Access;
use crate::storage::{Declarations, Placement, ReadMode, Scan, Transaction, TransactionOptions, current_catalog};
use crate::table_statistics::Purpose;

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

/// A digest of index entries that does not depend on their order.
#[derive(Clone, Default, PartialEq, Eq)]
struct Digest {
    entries: u64,
    sum: u128,
}

impl Digest {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.entries += 1;
        self.sum = self.sum.wrapping_add(xxh3_128_with_seed(key, xxh3_64(value)));
    }
}

/// The parts of a table's indexes that have a digest each. An entry in the wrong replica set thus counts as wrong.
struct Parts {
    /// The placement that scans each part.
    scans: Vec<Placement>,
    /// The part of each slot.
    of_slot: Vec<usize>,
}

impl Parts {
    fn of(table: &Table, transaction: &mut dyn Transaction) -> Parts {
        let (whole, sets) = (Placement::of_all(table), transaction.index_builds().slots_by_set());
        let mut parts = Parts { scans: Vec::new(), of_slot: vec![0; SLOTS.into()] };
        for slots in sets.iter().filter(|slots| whole == Placement::AllSlots && !slots.is_empty()) {
            slots.iter().for_each(|slot| parts.of_slot[usize::from(*slot)] = parts.scans.len());
            parts.scans.push(Placement::Slot(slots[0]));
        }
        parts.scans.extend(parts.scans.is_empty().then_some(whole));
        parts
    }

    fn of_entry(&self, placement: Placement) -> usize {
        if let Placement::Slot(slot) = placement { self.of_slot[usize::from(slot)] } else { 0 }
    }
}

/// Counts the rows and entries that have been scanned, against the estimated sizes of the tables.
struct Progress<'a> {
    catalog: &'a Catalog,
    context: &'a StatementContext,
    report: &'a (dyn Fn(f64) + Sync),
    scanned: usize,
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
        if let Some(total) = self.total {
            (self.report)(self.scanned as f64 / total.max(1.0));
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
    report: &(dyn Fn(f64) + Sync),
) -> Result<Vec<IndexReport>, Error> {
    let mut transaction = context.database.begin(&TransactionOptions::default())?;
    transaction.statement().declare(Declarations::read_only_block());
    let mut reports = Vec::new();
    let catalog = current_catalog(&mut *transaction).await?;
    let mut progress = Progress { catalog: &catalog, context, report, scanned: 0, total: None, estimated_at: None };
    for table in catalog.tables() {
        let context = context.for_table(table, &catalog)?;
        reports.extend(verify_table(table, &context, &mut progress, &mut *transaction).await?);
    }
    transaction.commit().await.map(|()| reports)
}

async fn verify_table(
    table: &Arc<Table>,
    context: &StatementContext,
    progress: &mut Progress<'_>,
    transaction: &mut dyn Transaction,
) -> Result<Vec<IndexReport>, Error> {
    let (indexes, mut reports) = (Vec::from_iter(finished_indexes(table)), Vec::new());
    if indexes.is_empty() {
        return Ok(reports);
    }
    let parts = Parts::of(table, transaction);
    let digests = expected_digests(table, &indexes, &parts, context, progress, transaction).await?;
    for (index, expected) in indexes.into_iter().zip(digests) {
        let stored = stored_digests(table, index, &parts, progress, transaction).await?;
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

/// For each index, the digests of the entries that the rows call for.
async fn expected_digests(
    table: &Arc<Table>,
    indexes: &[&Index],
    parts: &Parts,
    context: &StatementContext,
    progress: &mut Progress<'_>,
    transaction: &mut dyn Transaction,
) -> Result<Vec<Vec<Digest>>, Error> {
    let bound =
        indexes.iter().map(|index| context.binder().bound_index(table, index)).collect::<Result<Vec<_>, _>>()?;
    let mut digests = vec![vec![Digest::default(); parts.scans.len()]; indexes.len()];
    let mut rows = TableRows::new(Access::whole_rows(table.clone()));
    while let Some(page) = rows.next(transaction).await? {
        for (bound, digests) in bound.iter().zip(&mut digests) {
            for found in &page {
                for entry in bound.entries(table, &Scope::of(context), &found.key, &found.row)? {
                    digests[parts.of_entry(entry.placement)].add(&entry.key, &entry.value);
                }
            }
        }
        progress.advance(page.len());
    }
    Ok(digests)
}

async fn stored_digests(
    table: &Table,
    index: &Index,
    parts: &Parts,
    progress: &mut Progress<'_>,
    transaction: &mut dyn Transaction,
) -> Result<Vec<Digest>, Error> {
    let mut digests = vec![Digest::default(); parts.scans.len()];
    for (&placement, digest) in parts.scans.iter().zip(&mut digests) {
        let mut pages = Scan { placement, ..Scan::of_all(table, index.storage_id) }.pages();
        while let Some(page) = pages.next(transaction).await? {
            page.iter().for_each(|entry| digest.add(&entry.key, &entry.value));
            progress.advance(page.len());
        }
    }
    Ok(digests)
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
