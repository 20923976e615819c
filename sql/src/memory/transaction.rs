//! The reads, writes, savepoints and commit of a transaction in memory. Reads are validated at the commit.

use std::ops::Range;

use bytes::Bytes;
use quorate_async_trait::async_trait;

use super::{MemoryTransaction, SETS, Savepoint, State, pages};
use crate::error::Error;
use crate::storage::changes::ChangeLog;
use crate::storage::{
    Backfill, CatalogAccess, Database as _, Isolation, Placement, RangeRows, RangeScan, ReadCounters, ReadMode,
    RowKind, RowLock, RowLocks, Scan, ScanCursor, ScanPage, StatementControl, StatementOptions, StoredRow, TableLocks,
    Transaction, WriteMarks,
};

impl MemoryTransaction {
    pub(super) fn sets(placement: Placement) -> Range<usize> {
        match placement {
            Placement::Slot(slot) => usize::from(slot) % SETS..usize::from(slot) % SETS + 1,
            Placement::AllSlots => 0..SETS,
            Placement::Duplicate => 0..1,
        }
    }

    pub(super) fn snapshot(&mut self, state: &State) -> u64 {
        *self.snapshot.get_or_insert(state.clock)
    }

    pub(super) fn own_write(&self, set: usize, key: &Bytes) -> Option<&Option<Bytes>> {
        self.writes.get(&(set, key.clone()))
    }

    fn duplicate_key(&self, key: &[u8]) -> Error {
        let own = self.altered.as_ref().map(|draft| draft.own.clone()).or_else(|| self.catalog.clone());
        own.unwrap_or_else(|| self.database.cached_catalog()).duplicate_key(key)
    }

    /// Refreshes the gateway's catalog cache, so that a retry does not use the outdated catalog again.
    pub(super) fn refresh_catalog_cache(&self, state: &State) {
        *self.database.cached.lock() = state.catalog().clone();
    }

    /// Whether everything read so far is still as it was at the snapshot.
    pub(super) fn reads_are_valid(&self, state: &State) -> bool {
        let (Some(snapshot), None) = (self.snapshot, &self.historical_catalog) else { return true };
        let catalog = state.catalog();
        let tables = self
            .tables_used
            .iter()
            .all(|(id, version)| catalog.table_by_id(*id).is_some_and(|table| table.version == *version));
        let whole_catalog = ((self.altered.is_none() || state.merges_ddl()) && !self.catalog_read)
            || state.catalogs.last().is_none_or(|(timestamp, _)| *timestamp <= snapshot);
        let keys = self
            .keys_read
            .iter()
            .all(|(set, key)| state.newest(*set, key).is_none_or(|(timestamp, _)| *timestamp <= snapshot));
        let unchanged = |(set, range): &(usize, Range<Bytes>)| {
            state.sets[*set]
                .range(range.clone())
                .all(|(_, versions)| versions.last().is_none_or(|(timestamp, _)| *timestamp <= snapshot))
        };
        let sequences =
            self.sequences_used.iter().all(|used| catalog.sequence_by_id(used.id).is_some_and(|now| **now == *used));
        let expected = self.expected.iter().all(|(key, value)| state.value_at(0, key, state.clock) == *value);
        let rows = self.rows_used.iter().all(|(id, row)| catalog.descriptor(*id) == *row);
        tables && sequences && rows && expected && whole_catalog && keys && self.ranges_read.iter().all(unchanged)
    }

    /// Advances the snapshot to the present if everything read so far is unchanged. Returns whether it did.
    pub(super) fn refresh_snapshot(&mut self, state: &State) -> bool {
        let is_valid = self.reads_are_valid(state);
        if is_valid {
            self.snapshot = Some(state.clock);
        }
        is_valid
    }

    /// The timestamp at which a read sees rows, and whether the read must be validated. Below SERIALIZABLE, reads of
    /// rows for the client (`client`) use the read view, and other reads use a refreshed snapshot.
    fn visible_version(&mut self, client: bool, state: &State) -> (u64, bool) {
        match self.read_view {
            Some(view) if client => return (view, false),
            Some(_) => drop(self.refresh_snapshot(state)),
            None => {}
        }
        (self.snapshot(state), true)
    }
}

impl Drop for MemoryTransaction {
    fn drop(&mut self) {
        let mut state = self.database.state.lock();
        state.locks.release(self.owner);
        if let Some(txid) = self.txid {
            state
                .outcomes
                .entry(txid)
                .and_modify(|status| *status = if *status == "in progress" { "aborted" } else { *status });
        }
    }
}

#[async_trait]
impl Transaction for MemoryTransaction {
    fn begin_statement(&mut self, options: StatementOptions) {
        (self.lock_timeout, self.read_mark) = (options.lock_timeout, None);
        let database = self.database.clone();
        let state = database.state.lock();
        match self.isolation.get_or_insert(options.isolation) {
            _ if self.historical_catalog.is_some() => return,
            Isolation::Serializable => return,
            Isolation::ReadCommitted => self.read_view = Some(state.clock),
            Isolation::RepeatableRead => self.read_view = self.read_view.or(Some(state.clock)),
        }
        self.refresh_catalog_cache(&state);
        self.refresh_snapshot(&state);
        // If the transaction's DDL conflicts with the newest catalog, the commit reports that later.
        drop(self.rebase(&state));
    }

    fn statement(&mut self) -> &mut dyn StatementControl {
        self
    }

    fn catalog(&mut self) -> &mut dyn CatalogAccess {
        self
    }

    fn row_locks(&mut self) -> &mut dyn RowLocks {
        self
    }

    fn table_locks(&mut self) -> &mut dyn TableLocks {
        &mut self.table_locks
    }

    fn marks(&mut self) -> &mut dyn WriteMarks {
        self
    }

    fn index_builds(&mut self) -> &mut dyn Backfill {
        &mut self.backfill
    }

    async fn get(&mut self, keys: &[(Placement, Bytes)], mode: ReadMode) -> Result<Vec<Option<Bytes>>, Error> {
        let mut found = Vec::with_capacity(keys.len());
        for (placement, key) in keys {
            let set = Self::sets(*placement).start;
            self.reads.replica_sets.insert(set as u32 + 1);
            let is_available = match mode {
                ReadMode::Lock(row_lock) => self.lock_key(set, key, row_lock, !key.starts_with(&[0; 3])).await?,
                ReadMode::UniqueCheck | ReadMode::UniqueRemoval if self.read_view.is_some() => {
                    self.lock_key(set, key, RowLock::EXCLUSIVE, false).await?
                }
                _ => true,
            };
            if !is_available {
                found.push(None);
                continue;
            }
            let database = self.database.clone();
            let state = database.state.lock();
            let (snapshot, is_validated) = self.visible_version(mode == ReadMode::Client, &state);
            if is_validated {
                self.keys_read.insert((set, key.clone()));
            }
            found.push(match self.visible_writes(mode == ReadMode::Client, key).get(&(set, key.clone())) {
                Some(own) => own.clone(),
                None => state.value_at(set, key, snapshot),
            });
        }
        self.reads.rows += found.iter().flatten().count() as u64;
        self.reads.round_trips += u64::from(!keys.is_empty());
        Ok(found)
    }

    async fn scan(&mut self, scan: &Scan, from: Option<ScanCursor>) -> Result<ScanPage, Error> {
        let database = self.database.clone();
        let state = database.state.lock();
        let (snapshot, is_validated) = self.visible_version(scan.client, &state);
        let sets = Self::sets(scan.placement);
        let mut rows: Vec<(usize, Bytes, Bytes)> = Vec::new();
        let mut wrote = false;
        for set in sets {
            self.reads.replica_sets.insert(set as u32 + 1);
            let ranges = scan.joined.iter().flatten().map(|joined| &joined.range).chain([&scan.range]);
            self.ranges_read.extend(ranges.filter(|_| is_validated).map(|range| (set, range.clone())));
            let writes = self.visible_writes(scan.client, &scan.range.start);
            let own = writes.range((set, scan.range.start.clone())..(set, scan.range.end.clone()));
            let own = own.filter(|_| scan.joined.is_none());
            wrote |= own.clone().next().is_some();
            let Some(range) = pages::remaining(scan, set, from.as_ref()) else { continue };
            let own = own.map(|((_, key), value)| (key, value));
            let first = pages::first_rows(&state.sets[set], own, range, snapshot, scan.reverse, state.page_rows);
            rows.extend(first.into_iter().map(|(key, value)| (set, key, value)));
        }
        if scan.ordered || scan.reverse {
            rows.sort_by(|(_, a, _), (_, b, _)| if scan.reverse { b.cmp(a) } else { a.cmp(b) });
        }
        let next = (rows.len() > state.page_rows).then(|| {
            let (set, key, _) = &rows[state.page_rows - 1];
            ScanCursor([&[*set as u8][..], key].concat().into())
        });
        rows.truncate(state.page_rows);
        self.reads.rows += rows.len() as u64;
        self.reads.round_trips += 1;
        if let (Some(plan), Some(joined)) = (&scan.pushdown, &scan.joined) {
            let mut runner = crate::pushdown_plan::Runner::new(plan)?;
            for (set, _, value) in rows {
                let mut lookups = pages::Lookups { stored: &state.sets[set], snapshot, joined, rows: 0 };
                runner.push_driving_row(&value, &mut lookups)?;
                self.reads.rows += lookups.rows;
            }
            return Ok(ScanPage { rows: Vec::new(), output: Some(runner.finish()?), next });
        }
        if let Some(program) = scan.pushdown.as_ref().filter(|_| !wrote) {
            let pairs: Vec<(Bytes, Bytes)> = rows.into_iter().map(|(_, key, value)| (key, value)).collect();
            let (output, stopped) = crate::pushdown_plan::run_on_rows(program, &pairs)?;
            return match stopped {
                Some(stopped) => Err(stopped.error),
                None => Ok(ScanPage { rows: Vec::new(), output: Some(output), next }),
            };
        }
        let rows = rows.into_iter().map(|(_, key, value)| StoredRow { key, value }).collect();
        Ok(ScanPage { rows, output: None, next })
    }

    fn can_join(&self, ranges: &[std::ops::Range<Bytes>]) -> bool {
        !self.writes.keys().any(|(_, key)| ranges.iter().any(|range| range.contains(key)))
    }

    async fn scan_ranges(&mut self, scan: &RangeScan) -> Result<Vec<RangeRows>, Error> {
        let before = self.reads.round_trips;
        let ranges = scan.scan_sequentially(self).await?;
        self.reads.round_trips = before + 1;
        Ok(ranges)
    }

    fn take_read_counters(&mut self) -> ReadCounters {
        std::mem::take(&mut self.reads)
    }

    async fn put(&mut self, placement: Placement, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), Error> {
        let sets = if placement == Placement::Duplicate { 0..SETS } else { Self::sets(placement) };
        for set in sets {
            if insert {
                match self.own_write(set, &key) {
                    Some(Some(_)) => return Err(self.duplicate_key(&key)),
                    // This transaction has deleted the row, so the key is free.
                    Some(None) => {}
                    None => drop(self.inserts.insert((set, key.clone()))),
                }
            }
            self.writes.insert((set, key.clone()), value.clone());
        }
        self.log.extend((!self.marks.is_empty()).then_some(key));
        Ok(())
    }

    fn change_log(&mut self) -> &mut ChangeLog {
        &mut self.changes
    }

    fn new_row_id(&mut self, kind: RowKind) -> [u8; 16] {
        let mut state = self.database.state.lock();
        let counter = state.next_row_id;
        state.next_row_id += 1;
        let slot = 7;
        let mut id = [0; 16];
        id[..2].copy_from_slice(&u16::to_be_bytes(slot));
        id[8..].copy_from_slice(&counter.to_be_bytes());
        if kind == RowKind::HomeTable {
            RowKind::take_slots_in_turn(&mut id);
        }
        id
    }

    async fn txid_current(&mut self) -> Result<i64, Error> {
        let mut state = self.database.state.lock();
        if let Some(txid) = self.txid {
            return Ok(txid);
        }
        let txid = state.next_txid;
        state.next_txid += 1;
        state.outcomes.insert(txid, "in progress");
        self.txid = Some(txid);
        Ok(txid)
    }

    fn savepoint(&mut self, number: u64) {
        let (writes, inserts, altered) = (self.writes.clone(), self.inserts.clone(), self.altered.clone());
        self.savepoints.push(Savepoint { number, log_length: self.log.len(), writes, inserts, altered });
        self.changes.savepoint(number);
    }

    fn release(&mut self, savepoint: u64) {
        self.savepoints.retain(|copy| copy.number < savepoint);
        self.changes.release(savepoint);
    }

    async fn rollback_to(&mut self, savepoint: u64) -> Result<(), Error> {
        self.savepoints.retain(|copy| copy.number <= savepoint);
        let copy = self.savepoints.last().ok_or_else(|| Error::internal("a savepoint that is not there"))?;
        self.log.truncate(copy.log_length);
        self.writes = copy.writes.clone();
        self.inserts = copy.inserts.clone();
        self.altered = copy.altered.clone();
        self.changes.roll_back_to(savepoint);
        Ok(())
    }

    async fn validate(&mut self) -> Result<(), Error> {
        let state = self.database.state.lock();
        if self.reads_are_valid(&state) {
            return Ok(());
        }
        self.refresh_catalog_cache(&state);
        Err(Error::serialization_failure("could not serialize access: what was read has changed"))
    }

    fn has_written(&self) -> bool {
        !self.writes.is_empty() || self.altered.is_some() || !self.changes.is_empty()
    }

    async fn commit(mut self: Box<Self>) -> Result<(), Error> {
        let database = self.database.clone();
        let mut state = database.state.lock();
        if state.conflicts_to_inject > 0 {
            state.conflicts_to_inject -= 1;
            drop(state);
            return Err(Error::serialization_failure("could not serialize access: a test wanted this"));
        }
        let failure = if !self.reads_are_valid(&state) || self.rebase(&state).is_err() {
            self.refresh_catalog_cache(&state);
            Some(Error::serialization_failure("could not serialize access: what was read has changed"))
        } else {
            let existing = self
                .inserts
                .iter()
                .find(|(set, key)| state.newest(*set, key).is_some_and(|(_, value)| value.is_some()));
            existing.map(|(_, key)| self.duplicate_key(key))
        };
        if let Some(failure) = failure {
            drop(state);
            return Err(failure);
        }
        if self.has_written() {
            state.clock += 1;
            let now = state.clock;
            for ((set, key), value) in std::mem::take(&mut self.writes) {
                state.sets[set].entry(key).or_default().push((now, value));
            }
            let catalog = self.final_catalog(&state);
            state.add_record(std::mem::take(&mut self.changes), catalog.as_deref())?;
            if let Some(catalog) = catalog {
                *database.cached.lock() = catalog.clone();
                state.catalogs.push((now, catalog));
            }
        }
        if let Some(txid) = self.txid {
            state.outcomes.insert(txid, "committed");
        }
        drop(state);
        Ok(())
    }

    async fn rollback(self: Box<Self>) {}

    fn age(&self) -> u64 {
        self.age
    }
}
