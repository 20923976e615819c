//! Computes the digests of a table's indexes in steps. A step keeps no state, so any gateway can take the next one.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::finished_indexes;
use crate::cancel::yield_now;
use crate::catalog::Table;
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::query::source::FoundRow;
use crate::key::SLOTS;
use crate::logical::expression::Scope;
use crate::physical::access::Access;
use crate::storage::{HistoricalSnapshot, Placement, Scan, ScanCursor, Transaction};

/// A digest of index entries that does not depend on their order.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Digest {
    pub(super) entries: u64,
    sum: u128,
}

impl Digest {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.merge(&Digest { entries: 1, sum: xxh3_128_with_seed(key, xxh3_64(value)) });
    }

    fn merge(&mut self, other: &Digest) {
        (self.entries, self.sum) = (self.entries + other.entries, self.sum.wrapping_add(other.sum));
    }
}

/// The parts of a table's indexes that have a digest each. An entry in the wrong replica set thus counts as wrong.
pub(super) struct Parts {
    /// The placement that scans each part.
    placements: Vec<Placement>,
    /// The part of each slot.
    of_slot: Vec<usize>,
}

impl Parts {
    pub(super) fn of(table: &Table, transaction: &mut dyn Transaction) -> Parts {
        let (whole, sets) = (Placement::of_all(table), transaction.index_builds().slots_by_set());
        let mut parts = Parts { placements: Vec::new(), of_slot: vec![0; SLOTS.into()] };
        for slots in sets.iter().filter(|slots| whole == Placement::AllSlots && !slots.is_empty()) {
            slots.iter().for_each(|slot| parts.of_slot[usize::from(*slot)] = parts.placements.len());
            parts.placements.push(Placement::Slot(slots[0]));
        }
        parts.placements.extend(parts.placements.is_empty().then_some(whole));
        parts
    }

    pub(super) fn count(&self) -> usize {
        self.placements.len()
    }

    /// The scans of the rows and of each index, in every part.
    pub(super) fn scans_of(&self, table: &Table) -> Vec<DigestScan> {
        let indexes = std::iter::once(None).chain((0..finished_indexes(table).count()).map(Some));
        let of_index =
            |index| (0..self.count()).map(move |part| DigestScan { table: table.id, index, part, from: None });
        indexes.flat_map(of_index).collect()
    }

    /// A slot of the replica set that a scan reads, unless any set will do.
    pub(super) fn slot_of(&self, scan: &DigestScan) -> Option<u16> {
        if let Placement::Slot(slot) = self.placements[scan.part] { Some(slot) } else { None }
    }

    fn of_entry(&self, placement: Placement) -> usize {
        if let Placement::Slot(slot) = placement { self.of_slot[usize::from(slot)] } else { 0 }
    }
}

/// The digests of each finished index of a table, in each part.
pub(super) struct TableDigests {
    /// Of the entries that the rows call for.
    pub(super) expected: Vec<Vec<Digest>>,
    pub(super) stored: Vec<Vec<Digest>>,
}

fn empty_digests(table: &Table, parts: &Parts) -> Vec<Vec<Digest>> {
    vec![vec![Digest::default(); parts.count()]; finished_indexes(table).count()]
}

impl TableDigests {
    pub(super) fn new(table: &Table, parts: &Parts) -> TableDigests {
        TableDigests { expected: empty_digests(table, parts), stored: empty_digests(table, parts) }
    }

    /// Adds the result of a step, and returns the rest of its scan.
    pub(super) fn add(&mut self, scan: DigestScan, step: DigestStep) -> Option<DigestScan> {
        let totals = if scan.index.is_some() { &mut self.stored } else { &mut self.expected };
        totals.iter_mut().flatten().zip(step.digests.iter().flatten()).for_each(|(total, more)| total.merge(more));
        step.next.map(|from| DigestScan { from: Some(from), ..scan })
    }
}

/// The rest of a scan of one part of a table or index.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct DigestScan {
    table: u32,
    /// A position among the finished indexes. `None` for the table's rows.
    index: Option<usize>,
    part: usize,
    from: Option<Bytes>,
}

/// The result of some pages of a scan.
#[derive(Serialize, Deserialize)]
pub(crate) struct DigestStep {
    /// By index and part.
    digests: Vec<Vec<Digest>>,
    /// The number of rows or entries.
    pub(super) scanned: usize,
    next: Option<Bytes>,
}

impl DigestScan {
    /// [`DigestScan::advance`] at an epoch.
    pub(crate) async fn advance_at(
        &self,
        snapshot: &dyn HistoricalSnapshot,
        until: Instant,
        context: &StatementContext,
    ) -> Result<DigestStep, Error> {
        let (catalog, mut transaction) = (snapshot.catalog(), snapshot.begin());
        let table = catalog.table_by_id(self.table).ok_or_else(|| Error::internal("an epoch lacks a table"))?;
        let mut context = context.for_table(table, &catalog)?.into_owned();
        context.catalog = catalog.clone();
        let parts = Parts::of(table, &mut *transaction);
        self.advance(table, &parts, until, &context, &mut *transaction).await
    }

    /// Reads one page, and further ones until the given time.
    pub(super) async fn advance(
        &self,
        table: &Arc<Table>,
        parts: &Parts,
        until: Instant,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<DigestStep, Error> {
        let (indexes, access) = (Vec::from_iter(finished_indexes(table)), Access::whole_rows(table.clone()));
        let derived = if self.index.is_none() { &indexes[..] } else { &[] };
        let bound =
            derived.iter().map(|index| context.binder().bound_index(table, index)).collect::<Result<Vec<_>, _>>()?;
        let storage_id = self.index.map_or(table.storage_id, |index| indexes[index].storage_id);
        let scan = Scan { placement: parts.placements[self.part], ..Scan::of_all(table, storage_id) };
        let mut step = DigestStep { digests: empty_digests(table, parts), scanned: 0, next: self.from.clone() };
        loop {
            let page = transaction.scan(&scan, step.next.take().map(ScanCursor)).await?;
            (step.scanned, step.next) = (step.scanned + page.rows.len(), page.next.map(|cursor| cursor.0));
            for stored in page.rows {
                if let Some(index) = self.index {
                    step.digests[index][self.part].add(&stored.key, &stored.value);
                    continue;
                }
                let found = FoundRow::new(&access, stored)?;
                for (bound, digests) in bound.iter().zip(&mut step.digests) {
                    for entry in bound.entries(table, &Scope::of(context), &found.key, &found.row)? {
                        digests[parts.of_entry(entry.placement)].add(&entry.key, &entry.value);
                    }
                }
            }
            yield_now().await;
            if step.next.is_none() || Instant::now() >= until {
                return Ok(step);
            }
        }
    }
}
