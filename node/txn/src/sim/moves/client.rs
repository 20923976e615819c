//! Clients that route by a cached distribution map, like SQL sessions. Before a commit, they check in one of the sets
//! that they have used that their table's catalog row is unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::feed::{RECORDS_END, record_key, slot_of_record};
use super::{DUPLICATED_KEY, Grid, MAP, SLOTS, TABLE, VERSION, key_of, number_in};
use crate::coordinator::{Coordinator, Options, ScanRange, Transaction, TxnError};
use crate::distribution::{Map, Slot};
use crate::protocol::{SetId, any_ended};
use crate::sim::history::{ClientResult, Key, Value};
use crate::sim::trace;
use crate::sim::world::{Feature, new_record, writer_of};

/// The catalog as a gateway has read it.
pub(super) struct CatalogSnapshot {
    pub(super) version: u64,
    pub(super) table: Option<Bytes>,
    pub(super) map: Map,
}

/// The sets that a transaction has used.
#[derive(Default)]
pub(super) struct AccessTrace {
    /// The version of the catalog that routed it.
    pub(super) version: u64,
    pub(super) sets: BTreeSet<SetId>,
    pub(super) read_at: BTreeMap<Key, SetId>,
}

pub(super) struct Session {
    grid: Arc<Grid>,
    gateway: usize,
    number: u32,
    catalog: Arc<CatalogSnapshot>,
    txn: Transaction,
    /// Set if no single database state explains the transaction's reads. The transaction must then not commit.
    inconsistency: Option<String>,
}

fn range(start: Bytes, end: Bytes) -> ScanRange {
    ScanRange { start, end, reverse: false, rows_max: 100, bytes_max: 1 << 20, pushdown: None, predicate: None }
}

pub(super) async fn work(grid: Arc<Grid>, gateway: usize) {
    let rng = &grid.world.rng;
    let pause = *rng.pick(&[10, 100, 300]);
    for _ in 0..12 {
        tokio::time::sleep(rng.ms(0, pause)).await;
        let mut session = Session::begin(&grid, gateway).await;
        let done = session.run_random_transaction().await;
        // Scan right after the commit: a snapshot is most likely to miss it while the sets do not know its outcome yet.
        if session.end(done).await && grid.world.has(Feature::GlobalSnapshots) && rng.chance(40) {
            let mut session = Session::begin(&grid, gateway).await;
            let done = session.run_read_only_scan().await;
            session.end(done).await;
        }
    }
}

impl Grid {
    pub(super) async fn read_catalog(
        &self,
        coordinator: &Coordinator,
        set: SetId,
    ) -> Result<CatalogSnapshot, TxnError> {
        let mut txn = coordinator.begin(Options::default());
        let rows = txn.get(set, &[VERSION, TABLE, MAP]).await?;
        txn.commit().await?;
        let map = rows[2].as_ref().map_or_else(|| Ok(self.initial_map.clone()), |row| Map::decode(row))?;
        Ok(CatalogSnapshot { version: number_in(rows[0].as_ref()), table: rows[1].clone(), map })
    }

    /// Reloads a gateway's catalog from a set. Returns whether the set has responded.
    pub(super) async fn refresh(&self, gateway: usize, set: SetId) -> bool {
        let Ok(read) = self.read_catalog(&self.world.coordinator_of(gateway), set).await else { return false };
        let mut catalog = self.catalogs[gateway].lock();
        if read.version > catalog.version {
            *catalog = Arc::new(read);
        }
        true
    }
}

impl Session {
    async fn begin(grid: &Arc<Grid>, gateway: usize) -> Session {
        let (world, catalog) = (&grid.world, grid.catalogs[gateway].lock().clone());
        if any_ended(&world.coordinator_of(gateway).set_replacements(), &catalog.map.participants())
            || !catalog.map.closed.is_empty()
            || world.rng.chance(20)
        {
            let set = *world.rng.pick(&grid.model.lock().live_sets);
            grid.refresh(gateway, set).await;
        }
        let (catalog, mut history) = (grid.catalogs[gateway].lock().clone(), world.history.lock());
        let number = history.len() as u32 + 1;
        history.push(new_record(number, world.next_event()));
        grid.traces.lock().insert(number, AccessTrace { version: catalog.version, ..AccessTrace::default() });
        trace(|| format!("transaction {number} begins at gateway {gateway} with {:?}", catalog.map));
        let txn = world
            .coordinator_of(gateway)
            .begin(Options { detects_deadlocks: world.has(Feature::IsolationLevels), ..Options::default() });
        Session { grid: grid.clone(), gateway, number, catalog, txn, inconsistency: None }
    }

    /// Reads all rows, and checks that they are only where the map says. Returns whether the read succeeded.
    pub(super) async fn read_everything(grid: &Arc<Grid>) -> bool {
        let slots = grid.model.lock().slots.clone();
        if !grid.refresh(0, slots[0]).await {
            return false;
        }
        let mut session = Session::begin(grid, 0).await;
        let map = session.catalog.map.clone();
        let is_settled =
            map.members.values().all(|member| !member.has_moved_rows && !member.filling) && map.closed.is_empty();
        if !is_settled || !map.slots().map(|(_, set)| set).eq(slots) {
            session.inconsistency = Some(format!("the map ends as {map:?}"));
        }
        let mut done = session.scan().await;
        for set in map.complete_sets() {
            done = done.and(session.read_at(set, DUPLICATED_KEY, false).await);
        }
        session.end(done).await
    }

    async fn run_random_transaction(&mut self) -> Result<(), TxnError> {
        let world = self.grid.world.clone();
        let (rng, keys) = (&world.rng, (0..=DUPLICATED_KEY).collect::<Vec<_>>());
        if rng.chance(20) {
            return self.run_read_only_scan().await;
        }
        for key in rng.sample(&keys, rng.within(0, 2)) {
            let set = self.owner(key)?;
            if world.has(Feature::Local) {
                let _ = if rng.chance(60) { self.txn.begin_by_lease(set) } else { self.txn.begin_optimistically(set) };
            }
            self.read_at(set, key, world.has(Feature::Locks) && rng.chance(50)).await?;
            tokio::time::sleep(rng.ms(0, *rng.pick(&[0, 0, 100]))).await;
        }
        let written = rng.sample(&keys, rng.within(0, 3));
        for key in &written {
            self.write(*key, rng.chance(85).then_some(self.number)).await?;
        }
        if let Some(slot) = written.first().map(|key| key % SLOTS).filter(|_| world.has(Feature::Epochs)) {
            self.put(slot, record_key(slot, self.number), Some(self.number)).await?;
        }
        Ok(())
    }

    /// Reads the rows, and the change records from `start` on, in one snapshot. Returns the reader's number, and each
    /// record's writer.
    pub(super) async fn read_records(
        grid: &Arc<Grid>,
        gateway: usize,
        start: Bytes,
        takes_global_snapshot: bool,
    ) -> Option<(u32, BTreeMap<Bytes, u32>)> {
        let mut session = Session::begin(grid, gateway).await;
        let (number, catalog, mut records) = (session.number, session.catalog.clone(), BTreeMap::new());
        let done = async {
            if takes_global_snapshot && !session.txn.take_global_snapshot(&catalog.map.participants()).await? {
                return Err(TxnError::conflict());
            }
            for set in catalog.map.complete_sets() {
                let mut next = Some(start.clone());
                while let Some(start) = next {
                    let page = session.txn.scan(set, &range(start, RECORDS_END)).await?;
                    for (key, value) in page.rows {
                        if session.owner(slot_of_record(&key))? == set {
                            records.extend(writer_of(Some(&value)).map(|writer| (key, writer)));
                        }
                    }
                    next = page.resume;
                }
            }
            session.scan().await
        };
        let done = done.await;
        session.end(done).await.then_some((number, records))
    }

    async fn run_read_only_scan(&mut self) -> Result<(), TxnError> {
        let (world, map) = (&self.grid.world, &self.catalog.map);
        if world.has(Feature::GlobalSnapshots) {
            let sets = if world.faults.snapshots_skip_filling_sets {
                map.complete_sets().collect()
            } else {
                map.participants()
            };
            self.txn.take_global_snapshot(&sets).await?;
        }
        self.scan().await
    }

    fn owner(&self, key: Key) -> Result<SetId, TxnError> {
        let map = &self.catalog.map;
        match key {
            DUPLICATED_KEY => Ok(*self.grid.world.rng.pick(&map.complete_sets().collect::<Vec<_>>())),
            _ if map.closed.contains(&(key as Slot)) => Err(TxnError::Cancelled),
            _ => Ok(map.owner(key as Slot)),
        }
    }

    fn record_visit(&self, set: SetId) {
        self.grid.traces.lock().entry(self.number).or_default().sets.insert(set);
    }

    fn record_read(&mut self, key: Key, value: Value, set: SetId) {
        self.grid.traces.lock().entry(self.number).or_default().read_at.insert(key, set);
        let before = *self.grid.world.history.lock()[self.number as usize - 1].reads.entry(key).or_insert(value);
        if before != value {
            self.inconsistency = Some(format!("transaction {} reads {before:?}, then {value:?} at {key}", self.number));
        }
    }

    async fn read_at(&mut self, set: SetId, key: Key, locks: bool) -> Result<(), TxnError> {
        self.record_visit(set);
        let keys = [key_of(key)];
        let rows = if locks { self.txn.lock_get(set, &keys).await? } else { self.txn.get(set, &keys).await? };
        self.record_read(key, writer_of(rows[0].as_ref()), set);
        Ok(())
    }

    async fn scan(&mut self) -> Result<(), TxnError> {
        let (catalog, mut found) = (self.catalog.clone(), BTreeMap::new());
        let owners = (0..SLOTS).map(|key| self.owner(key)).collect::<Result<Vec<_>, _>>()?;
        for set in catalog.map.complete_sets() {
            self.record_visit(set);
            let range = range(Bytes::from_static(b"k"), Bytes::from_static(b"l"));
            let filters = catalog.map.has_moved_rows(set) && !self.grid.world.faults.return_moved_rows;
            for (key, value) in self.txn.scan(set, &range).await?.rows {
                let key = usize::from(key[1]);
                if (owners[key] == set || !filters) && (found.insert(key, value).is_some() || owners[key] != set) {
                    self.inconsistency =
                        Some(format!("transaction {} is given a moved row of {key} by set {set}", self.number));
                }
            }
        }
        (0..SLOTS).for_each(|key| self.record_read(key, writer_of(found.get(&key)), owners[key]));
        Ok(())
    }

    async fn write(&mut self, key: Key, value: Value) -> Result<(), TxnError> {
        self.put(key, key_of(key), value).await?;
        self.grid.world.history.lock()[self.number as usize - 1].writes.insert(key, value);
        Ok(())
    }

    /// Writes `value` under the encoded key `bytes`, in every set that stores the simulated key `key`.
    async fn put(&mut self, key: Key, bytes: Bytes, value: Value) -> Result<(), TxnError> {
        let map = &self.catalog.map;
        let sets: Vec<SetId> = match key {
            DUPLICATED_KEY => map.participants(),
            _ => [self.owner(key)?]
                .into_iter()
                .chain(map.target(key as Slot).filter(|_| !self.grid.world.faults.skip_target_writes))
                .collect(),
        };
        for set in sets {
            self.record_visit(set);
            self.txn
                .put(set, bytes.clone(), value.map(|value| Bytes::copy_from_slice(&value.to_be_bytes())), false)
                .await?;
        }
        Ok(())
    }

    async fn check_catalog(&mut self) -> Result<(), TxnError> {
        let visited = self.grid.traces.lock()[&self.number].sets.clone();
        let sets: Vec<SetId> = self.catalog.map.complete_sets().filter(|set| visited.contains(set)).collect();
        if sets.is_empty() {
            return Ok(());
        }
        let set = *self.grid.world.rng.pick(&sets);
        if self.txn.get(set, &[TABLE]).await?[0] == self.catalog.table {
            return Ok(());
        }
        self.grid.refresh(self.gateway, set).await;
        Err(TxnError::conflict())
    }

    /// Commits or rolls back, and records the client's result. Returns whether it committed.
    async fn end(mut self, mut ended: Result<(), TxnError>) -> bool {
        let world = self.grid.world.clone();
        if ended.is_ok() {
            ended = self.check_catalog().await;
        }
        if ended.is_ok() {
            world.ids.lock().insert(self.txn.id(), self.number);
            ended = self.txn.commit().await.map(drop);
        }
        trace(|| format!("transaction {} ends: {ended:?}", self.number));
        let record = &mut world.history.lock()[self.number as usize - 1];
        record.respond = world.next_event();
        record.result = match &ended {
            Ok(()) => ClientResult::Committed,
            Err(TxnError::Unknown { .. }) => ClientResult::Unknown,
            Err(_) => ClientResult::Refused,
        };
        let used_lost_set =
            self.grid.traces.lock()[&self.number].sets.iter().any(|set| self.grid.model.lock().lost.contains_key(set));
        match (&ended, self.inconsistency) {
            (Ok(()), Some(inconsistency)) if !used_lost_set => world.report_failure(inconsistency),
            (Err(TxnError::Fatal(why)), _) => world.report_failure(why.clone()),
            _ => {}
        }
        ended.is_ok()
    }
}
