//! An index is built in bulk (rule 29, bulk backfill) while writers change its rows, slots move, leaders change and
//! messages are lost or duplicated. In the end, the index entries must match the table's rows.
//!
//! The builder and the writers follow the SQL engine's protocol. `QUORATE_BACKFILL_SEED` runs one seed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::client::CatalogSnapshot;
use super::{Grid, SLOTS, TABLE, VERSION};
use crate::coordinator::{Options, ScanRange, Transaction, TxnError};
use crate::distribution::Slot;
use crate::protocol::{SetId, Write};
use crate::sim::world::{Feature, SimFaults};
use crate::sim::{TRACE, env_number, runtime, trace};

const ROWS: u8 = 12;
/// A catalog row that stays the same when the distribution map changes.
const UNRELATED: Bytes = Bytes::from_static(&[0, 0, 0, 2, 0]);
/// The third byte of a key shows whether it is a row or an index entry.
const ROW: u8 = 0;
const ENTRY: u8 = 1;

/// A part of the protocol that is disabled, to show that `check_index` detects the resulting damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BackfillFault {
    /// Writers delete only entries that exist, so no tombstone keeps the backfill from loading an outdated entry.
    Tombstones,
    /// The backfill checks a catalog row that does not change when slots move, so it misses a move.
    Guard,
    /// The builder does not reread the rows whose entries the backfill has skipped.
    Rereading,
}

/// How often each path was taken.
#[derive(Debug, Default)]
struct Counts {
    writes: AtomicUsize,
    loaded: AtomicUsize,
    skipped: AtomicUsize,
    failed_passes: AtomicUsize,
    /// Failed passes of the builder during which the distribution map changed.
    map_changes: AtomicUsize,
    verified: AtomicUsize,
}

/// A table whose rows have a one-byte value, and an index on that value.
struct Table {
    grid: Arc<Grid>,
    is_unique: bool,
    fault: Option<BackfillFault>,
    counts: Arc<Counts>,
}

/// A transaction, and the cached catalog whose distribution map routes its requests.
struct Session {
    txn: Transaction,
    catalog: Arc<CatalogSnapshot>,
}

fn key(slot: u8, rest: &[u8]) -> Bytes {
    [&[b'k', slot % SLOTS as u8], rest].concat().into()
}

fn row_key(row: u8) -> Bytes {
    key(row, &[ROW, row])
}

fn slot_of(key: &[u8]) -> Slot {
    key[1].into()
}

fn byte(byte: u8) -> Bytes {
    vec![byte].into()
}

impl Session {
    async fn get(&mut self, key: Bytes, locks: bool) -> Result<Option<u8>, TxnError> {
        let (set, keys) = (self.catalog.map.owner(slot_of(&key)), [key]);
        let found = if locks { self.txn.lock_get(set, &keys).await? } else { self.txn.get(set, &keys).await? };
        Ok(found[0].as_ref().map(|value| value[0]))
    }

    async fn put(&mut self, key: Bytes, value: Option<u8>, insert: bool) -> Result<(), TxnError> {
        let (map, slot) = (&self.catalog.map, slot_of(&key));
        self.txn.put(map.owner(slot), key.clone(), value.map(byte), insert).await?;
        match map.target(slot) {
            Some(target) => self.txn.put(target, key, value.map(byte), false).await,
            None => Ok(()),
        }
    }

    /// Fails if the catalog is outdated at the set that owns `row`.
    async fn check_catalog(&mut self, row: u8) -> Result<(), TxnError> {
        let set = self.catalog.map.owner(slot_of(&row_key(row)));
        if self.txn.get(set, &[TABLE]).await?[0] == self.catalog.table { Ok(()) } else { Err(TxnError::conflict()) }
    }
}

impl Table {
    /// The key of a row's index entry. The entry's value is the row's number.
    fn entry_key(&self, row: u8, value: u8) -> Bytes {
        key(value, &[ENTRY, value, if self.is_unique { 0 } else { row }])
    }

    fn begin(&self, gateway: usize) -> Session {
        let world = &self.grid.world;
        let options = Options { detects_deadlocks: world.has(Feature::IsolationLevels), ..Options::default() };
        Session {
            txn: world.coordinator_of(gateway).begin(options),
            catalog: self.grid.catalogs[gateway].lock().clone(),
        }
    }

    /// Reloads the catalog after a failed transaction.
    async fn recover(&self, gateway: usize, error: TxnError) {
        let world = &self.grid.world;
        trace(|| format!("gateway {gateway}: {error:?}"));
        if let TxnError::Fatal(why) | TxnError::Limit(why) = error {
            world.report_failure(why);
        }
        sleep(world.rng.ms(1, 20)).await;
        let set = *world.rng.pick(&self.grid.model.lock().live_sets);
        self.grid.refresh(gateway, set).await;
    }

    /// Writes the catalog, and the rows that predate the index.
    async fn create(&self) -> Result<(), TxnError> {
        let (mut session, version) = (self.begin(0), Bytes::copy_from_slice(&1_u64.to_be_bytes()));
        for set in self.grid.initial_map.participants() {
            for key in [VERSION, TABLE, UNRELATED] {
                session.txn.put(set, key, Some(version.clone()), false).await?;
            }
        }
        for row in 0..ROWS {
            session.put(row_key(row), Some(if self.is_unique { row } else { row / 3 }), false).await?;
        }
        session.txn.commit().await?;
        let catalog =
            Arc::new(CatalogSnapshot { version: 1, table: Some(version), map: self.grid.initial_map.clone() });
        self.grid.catalogs.iter().for_each(|cached| *cached.lock() = catalog.clone());
        Ok(())
    }

    async fn keep_writing(self: Arc<Self>, gateway: usize) {
        let rng = &self.grid.world.rng;
        let pause = *rng.pick(&[0, 30, 200]);
        for _ in 0..6 {
            sleep(rng.ms(0, pause)).await;
            match self.change_rows(gateway).await {
                Ok(()) => drop(self.counts.writes.fetch_add(1, Relaxed)),
                Err(error) => self.recover(gateway, error).await,
            }
        }
    }

    /// Inserts, updates or deletes a few rows, perhaps one of them twice, and maintains the index.
    async fn change_rows(&self, gateway: usize) -> Result<(), TxnError> {
        let (world, mut session) = (&self.grid.world, self.begin(gateway));
        let (rng, mut row) = (&world.rng, 0);
        for _ in 0..rng.within(1, 3) {
            row = rng.below(ROWS.into()) as u8;
            let old = session.get(row_key(row), world.has(Feature::Locks)).await?;
            let new = rng.chance(70).then(|| rng.below(if self.is_unique { 60 } else { 5 }) as u8);
            trace(|| format!("gateway {gateway}: row {row} from {old:?} to {new:?}"));
            session.put(row_key(row), new, false).await?;
            if let Some(key) = old.map(|old| self.entry_key(row, old)) {
                let needs_entry = self.fault == Some(BackfillFault::Tombstones);
                // A unique key may belong to another row while the index is incomplete.
                let owner = if self.is_unique || needs_entry { session.get(key.clone(), true).await? } else { None };
                if owner.map_or(!needs_entry, |owner| owner == row) {
                    session.put(key, None, false).await?;
                }
            }
            if let Some(new) = new {
                session.put(self.entry_key(row, new), Some(row), self.is_unique).await?;
            }
            sleep(rng.ms(0, *rng.pick(&[0, 0, 50]))).await;
        }
        session.check_catalog(row).await?;
        let ended = session.txn.commit().await.map(drop);
        trace(|| format!("gateway {gateway}: commit: {ended:?}"));
        ended
    }

    /// Builds the index. Returns `false` if two rows have the same unique key.
    async fn build(self: Arc<Self>, gateway: usize) -> bool {
        sleep(self.grid.world.rng.ms(0, 100)).await;
        loop {
            match self.pass(gateway).await {
                Ok(is_complete) => return is_complete,
                Err(error) => self.recover(gateway, error).await,
            }
        }
    }

    /// Reads all rows at one snapshot, and loads their entries in ascending chunks.
    async fn pass(&self, gateway: usize) -> Result<bool, TxnError> {
        let (rng, mut session, mut entries) = (&self.grid.world.rng, self.begin(gateway), Vec::new());
        let catalog = session.catalog.clone();
        if catalog.map.slots().any(|(slot, _)| catalog.map.target(slot).is_some()) {
            return Err(TxnError::conflict());
        }
        if rng.chance(70) {
            session.txn.take_global_snapshot(&catalog.map.participants()).await?;
        }
        session.check_catalog(0).await?;
        for row in 0..ROWS {
            entries.extend(session.get(row_key(row), false).await?.map(|value| (self.entry_key(row, value), row)));
        }
        entries.sort();
        trace(|| format!("builder: {entries:?} at {:?} with {:?}", session.txn.snapshot(), catalog.map));
        let guard = match self.fault {
            Some(BackfillFault::Guard) => (UNRELATED, Bytes::copy_from_slice(&1_u64.to_be_bytes())),
            _ => (TABLE, catalog.table.clone().expect("the table was created")),
        };
        let pause = *rng.pick(&[0, 50, 500]);
        for chunk in entries.chunks(rng.within(2, ROWS.into())) {
            sleep(rng.ms(0, pause)).await;
            let (mut by_set, mut to_reread) = (BTreeMap::<SetId, Vec<Write>>::new(), Vec::new());
            for (key, row) in chunk {
                let writes = by_set.entry(catalog.map.owner(slot_of(key))).or_default();
                if writes.last().is_some_and(|last| last.key == key) {
                    to_reread.push(*row);
                } else {
                    writes.push(Write { key: key.clone(), value: Some(byte(*row)), insert: true });
                }
            }
            let skipped = session.txn.backfill(guard.clone(), by_set).await.inspect_err(|_| {
                self.counts.failed_passes.fetch_add(1, Relaxed);
                let has_map_changed = self.grid.catalogs.iter().any(|newest| newest.lock().table != catalog.table);
                self.counts.map_changes.fetch_add(has_map_changed.into(), Relaxed);
            })?;
            trace(|| format!("builder: of {chunk:?}, {skipped:?} are left out"));
            self.counts.loaded.fetch_add(chunk.len() - skipped.len(), Relaxed);
            self.counts.skipped.fetch_add(skipped.len(), Relaxed);
            to_reread.extend(skipped.iter().flat_map(|write| &write.value).map(|row| row[0]));
            for row in to_reread.into_iter().filter(|_| self.fault != Some(BackfillFault::Rereading)) {
                loop {
                    match self.add_locked(gateway, row).await {
                        Ok(true) => break,
                        Ok(false) => return Ok(false),
                        Err(error) => self.recover(gateway, error).await,
                    }
                }
            }
        }
        Ok(true)
    }

    /// Locks and rereads a row, and writes its entry. `false` if another row has its unique key.
    async fn add_locked(&self, gateway: usize, row: u8) -> Result<bool, TxnError> {
        let (mut session, mut owner) = (self.begin(gateway), None);
        if let Some(key) = session.get(row_key(row), true).await?.map(|value| self.entry_key(row, value)) {
            owner = session.get(key.clone(), false).await?;
            if owner.is_none() {
                session.put(key, Some(row), self.is_unique).await?;
            }
        }
        session.check_catalog(row).await?;
        session.txn.commit().await.map(|_| owner.is_none_or(|owner| owner == row))
    }

    /// All rows and entries, each with the set that has it.
    async fn contents(&self) -> Result<Vec<(SetId, Bytes, u8)>, TxnError> {
        let (mut txn, mut found) = (self.begin(0).txn, Vec::new());
        let (start, end) = (Bytes::from_static(b"k"), Bytes::from_static(b"l"));
        let range = ScanRange {
            start,
            end,
            reverse: false,
            rows_max: 1000,
            bytes_max: 1 << 20,
            pushdown: None,
            predicate: None,
        };
        let sets = BTreeSet::from_iter(self.grid.model.lock().slots.clone());
        for set in sets {
            found.extend(txn.scan(set, &range).await?.rows.into_iter().map(|(key, value)| (set, key, value[0])));
        }
        txn.commit().await.map(|_| found)
    }

    async fn check_index(&self) -> Result<(), String> {
        let found = loop {
            sleep(Duration::from_millis(50)).await;
            if self.grid.model.lock().goal.is_none()
                && let Ok(found) = self.contents().await
            {
                break found;
            }
        };
        let slots = self.grid.model.lock().slots.clone();
        let (rows, entries): (BTreeSet<_>, BTreeSet<_>) = found.into_iter().partition(|(_, key, _)| key[2] == ROW);
        let expected = BTreeSet::from_iter(rows.iter().map(|(_, key, value)| {
            let entry = self.entry_key(key[3], *value);
            (slots[usize::from(slot_of(&entry))], entry, key[3])
        }));
        if entries != expected {
            let (missing, stale) = (expected.difference(&entries), entries.difference(&expected));
            return Err(format!("missing entries: {:?}, stale: {:?}", Vec::from_iter(missing), Vec::from_iter(stale)));
        }
        self.counts.verified.fetch_add(1, Relaxed);
        Ok(())
    }

    async fn run(self: &Arc<Self>) -> Result<(), String> {
        let (grid, world, rng) = (&self.grid, &self.grid.world, &self.grid.world.rng);
        world.heal();
        for set in &world.sets {
            grid.drive(set.set);
            while world.coordinator_of(0).oldest_prepared(set.set).await.is_err() {}
        }
        self.create().await.map_err(|error| format!("the table was not created: {error:?}"))?;
        world.network.healed.store(false, Relaxed);

        let mut others = JoinSet::new();
        others.spawn(grid.clone().manage(2));
        others.spawn(grid.clone().release_outcomes());
        let spawn = |gateway| (gateway, tokio::spawn(self.clone().keep_writing(gateway)));
        let (mut writers, mut builder): (Vec<_>, _) =
            ([0, 1, 0].map(spawn).into(), tokio::spawn(self.clone().build(1)));
        for _ in 0..rng.within(0, 2) {
            sleep(*rng.pick(&[rng.ms(0, 200), rng.ms(0, 1200)])).await;
            if world.has(Feature::Crash) && rng.chance(50) {
                // Another builder starts over, while the old one's batches may still be in flight.
                builder.abort();
                world.crash(1, &mut writers);
                builder = tokio::spawn(self.clone().build(rng.below(2)));
            }
            grid.resize();
        }
        for (_, writer) in writers {
            writer.await.map_err(|_| "a writer panicked")?;
        }
        sleep(rng.ms(0, 1000)).await;
        world.heal();
        if builder.await.map_err(|_| "the builder panicked")? {
            self.check_index().await?;
        } else if !self.is_unique {
            return Err("a duplicate in an index that is not unique".into());
        }
        while let Some(ended) = grid.drivers.lock().try_join_next().or_else(|| others.try_join_next()) {
            ended.map_err(|_| "an invariant is broken")?;
        }
        world.failures.lock().first().cloned().map_or(Ok(()), Err)
    }
}

fn run(seed: u64, fault: Option<BackfillFault>, counts: &Arc<Counts>) -> Result<(), String> {
    runtime().block_on(async {
        let grid = Grid::new(seed, &SimFaults::default(), None);
        let is_unique = grid.world.rng.chance(40);
        let table = Arc::new(Table { grid: grid.clone(), is_unique, fault, counts: counts.clone() });
        let result = timeout(Duration::from_secs(600), table.run()).await;
        grid.drivers.lock().abort_all();
        result.unwrap_or_else(|_| Err("the build or the move does not end".into())).map_err(|why| {
            format!("{why}\nunique: {is_unique}\n{}\n{:?}", grid.model.lock().event_log.join("\n"), grid.world.features)
        })
    })
}

#[test]
fn an_index_built_in_bulk_equals_its_rows() {
    let (only, counts) = (env_number("QUORATE_BACKFILL_SEED"), Arc::<Counts>::default());
    TRACE.store(only.is_some(), Relaxed);
    let (first, runs) =
        (env_number("QUORATE_FIRST").unwrap_or(1), env_number("QUORATE_RUNS").map_or(100, |runs| runs.div_ceil(4)));
    for seed in only.map_or(first..first + runs, |seed| seed..seed + 1) {
        run(seed, None, &counts).unwrap_or_else(|why| panic!("QUORATE_BACKFILL_SEED={seed}: {why}"));
    }
    println!("{counts:?}");
    let Counts { writes, loaded, skipped, failed_passes, map_changes, verified } = &*counts;
    let paths = [writes, loaded, skipped, failed_passes, map_changes, verified];
    let is_covered = paths.iter().all(|count| count.load(Relaxed) as u64 >= runs / 20);
    assert!(is_covered || only.is_some(), "a path was hardly taken: {counts:?}");
}

/// For each fault, tries a seed that is known to expose it, and then up to 2,000 others.
#[test]
fn every_injected_backfill_fault_is_detected() {
    for (fault, known_seed) in
        [(BackfillFault::Tombstones, 1), (BackfillFault::Guard, 146), (BackfillFault::Rereading, 6)]
    {
        let mut seeds = std::iter::once(known_seed).chain(1..=2000);
        // A fault may also make a run hang, which says less.
        let wrong_entries =
            |seed| run(seed, Some(fault), &Arc::default()).err().filter(|why| why.starts_with("missing"));
        let noticed = seeds.find_map(|seed| Some((seed, wrong_entries(seed)?)));
        let (seed, why) = noticed.unwrap_or_else(|| panic!("not noticed: {fault:?}"));
        println!("{fault:?}: seed {seed}: {why}");
    }
}
