//! Directed tests of the bulk copy of moving slots.

use tokio::sync::Notify;

use super::*;
use crate::coordinator::{Options, ScanRange};

/// Stops a mover once, after it has scanned the first page of a phase.
struct Breakpoint {
    phase: Phase,
    current: Mutex<Option<Phase>>,
    reached: Notify,
    resume: Notify,
    has_stopped: Mutex<bool>,
}

impl Breakpoint {
    fn at(phase: Phase) -> Self {
        let (reached, resume) = (Notify::new(), Notify::new());
        Breakpoint { phase, current: Mutex::default(), reached, resume, has_stopped: Mutex::default() }
    }
}

#[async_trait]
impl MoveObserver for Breakpoint {
    fn enter_phase(&self, phase: Phase) {
        *self.current.lock() = Some(phase);
    }

    async fn throttle(&self, rows: u64, _: u64) {
        // The copying of duplicated rows comes first, and reports no rows.
        let is_in_phase = *self.current.lock() == Some(self.phase) && (rows > 0 || self.phase != Phase::Copying);
        if is_in_phase && !std::mem::replace(&mut *self.has_stopped.lock(), true) {
            self.reached.notify_one();
            self.resume.notified().await;
        }
    }
}

/// A grid without faults, and an empty spare set.
async fn start(faults: &SimFaults) -> (Manager, SetId) {
    let grid = Grid::new(1, faults, Some(&[]));
    grid.world.sets.iter().for_each(|set| grid.drive(set.set));
    grid.world.heal();
    let spare = grid.bootstrap_set(&mut grid.model.lock(), Vec::new());
    let live_sets = grid.model.lock().live_sets.clone();
    for set in live_sets {
        while grid.world.coordinator_of(0).oldest_prepared(set).await.is_err() {}
    }
    (Manager(grid.clone(), grid.world.new_coordinator(2)), spare)
}

async fn reach(manager: &Manager, observer: &dyn MoveObserver, version: u64, slots: &[SetId]) -> bool {
    let goal = Goal { version, slots: slots.to_vec(), from: manager.0.initial_map.participants() };
    let faults = manager.0.world.faults.mover.clone();
    let mover = Mover { coordinator: &manager.1, schema: manager, observer, faults };
    matches!(mover.run_to_goal(&goal).await, Ok(Some(_)))
}

async fn write(manager: &Manager, set: SetId, rows: impl IntoIterator<Item = (Bytes, Option<Bytes>)>) {
    let mut txn = manager.1.begin(Options::default());
    for (key, value) in rows {
        txn.put(set, key, value, false).await.unwrap();
    }
    txn.commit().await.unwrap();
}

async fn rows_in(manager: &Manager, set: SetId) -> Vec<(Bytes, Bytes)> {
    let (start, end, mut rows) = (Bytes::from_static(b"k"), Bytes::from_static(b"l"), Vec::new());
    let mut range =
        ScanRange { start, end, reverse: false, rows_max: 1000, bytes_max: 1 << 20, pushdown: None, predicate: None };
    loop {
        let page = manager.1.begin(Options::default()).scan(set, &range).await.unwrap();
        rows.extend(page.rows);
        let Some(resume) = page.resume else { return rows };
        range.start = resume;
    }
}

fn owners(manager: &Manager) -> Vec<SetId> {
    manager.0.initial_map.slots().map(|(_, owner)| owner).collect()
}

#[test]
fn rows_of_several_pages_and_owners_arrive_with_the_changes_made_after_their_scan() {
    runtime().block_on(async {
        let (manager, spare) = start(&SimFaults::default()).await;
        let (owners, mut expected) = (owners(&manager), BTreeMap::new());
        for (slot, count) in [2500_u16, 1, 1100, 0].into_iter().enumerate() {
            let row = |row: u16| (Bytes::from([&key_of(slot)[..], &row.to_be_bytes()].concat()), Bytes::from("old"));
            expected.extend((0..count).map(row));
            write(&manager, owners[slot], (0..count).map(row).map(|(key, value)| (key, Some(value)))).await;
        }
        let scanned = Breakpoint::at(Phase::Copying);
        let writer = async {
            scanned.reached.notified().await;
            let (deleted, _) = expected.pop_first().unwrap();
            let (changed, value) = expected.iter_mut().next().unwrap();
            *value = Bytes::from("new");
            for set in [owners[0], spare] {
                write(&manager, set, [(deleted.clone(), None), (changed.clone(), Some(value.clone()))]).await;
            }
            scanned.resume.notify_one();
        };
        let targets = [spare; SLOTS];
        assert!(tokio::join!(reach(&manager, &scanned, 2, &targets), writer).0);
        assert_eq!(rows_in(&manager, spare).await, Vec::from_iter(expected));
        manager.0.drivers.lock().abort_all();
    });
}

#[test]
fn a_large_extent_is_copied_and_purged_in_steps_although_responses_are_lost() {
    runtime().block_on(async {
        let (manager, spare) = start(&SimFaults::default()).await;
        let (mut slots, mut rows) = ([owners(&manager)[0]; SLOTS], Vec::new());
        assert!(reach(&manager, &manager, 2, &slots).await);
        for (slot, count) in [9000_u16, 9000, 9000, 10].into_iter().enumerate() {
            let row = |row: u16| (Bytes::from([&key_of(slot)[..], &row.to_be_bytes()].concat()), Bytes::from("v"));
            rows.push(Vec::from_iter((0..count).map(row)));
            write(&manager, slots[0], (0..count).map(row).map(|(key, value)| (key, Some(value)))).await;
        }
        (slots[0], slots[2]) = (spare, spare);
        assert!(reach(&manager, &manager, 3, &slots).await);
        assert!(rows_in(&manager, spare).await == [&rows[0][..], &rows[2]].concat());
        assert!(rows_in(&manager, slots[1]).await == [&rows[1][..], &rows[3]].concat());
        assert!(manager.0.steps_served.load(Ordering::Relaxed) >= 4, "a count, two copies and a purge");
        manager.0.drivers.lock().abort_all();
    });
}

/// Makes each copied page take long, as on a busy host, and records how many rows the target has by then.
struct SlowPages<'a> {
    manager: &'a Manager,
    target: SetId,
    arrived: Mutex<Vec<usize>>,
}

#[async_trait]
impl MoveObserver for SlowPages<'_> {
    fn enter_phase(&self, _: Phase) {}

    async fn throttle(&self, _: u64, bytes: u64) {
        if bytes > 0 {
            tokio::time::sleep(Duration::from_millis(300)).await;
            let arrived = rows_in(self.manager, self.target).await.len();
            self.arrived.lock().push(arrived);
        }
    }
}

#[test]
fn a_slow_move_still_collects_one_large_batch() {
    runtime().block_on(async {
        let (manager, spare) = start(&SimFaults::default()).await;
        let mut slots = [owners(&manager)[0]; SLOTS];
        assert!(reach(&manager, &manager, 2, &slots).await);
        let row = |row: u16| (Bytes::from([&key_of(0)[..], &row.to_be_bytes()].concat()), Some(Bytes::from("v")));
        write(&manager, slots[0], (0..5000).map(row)).await;
        slots[0] = spare;
        let pages = SlowPages { manager: &manager, target: spare, arrived: Mutex::default() };
        assert!(reach(&manager, &pages, 3, &slots).await);
        assert_eq!(*pages.arrived.lock(), [0; 5]);
        assert_eq!(rows_in(&manager, spare).await.len(), 5000);
        manager.0.drivers.lock().abort_all();
    });
}

/// Records the number of rows in each transaction of a purge.
struct PurgeCounter {
    is_throttling: bool,
    is_purging: Mutex<bool>,
    batches: Mutex<Vec<u64>>,
}

#[async_trait]
impl MoveObserver for PurgeCounter {
    fn enter_phase(&self, phase: Phase) {
        *self.is_purging.lock() = phase == Phase::Purging;
    }

    async fn throttle(&self, rows: u64, _: u64) {
        self.batches.lock().extend((rows > 0 && *self.is_purging.lock()).then_some(rows));
    }

    fn is_throttling(&self) -> bool {
        self.is_throttling
    }
}

#[test]
fn a_purge_deletes_several_pages_at_once_unless_it_is_throttled() {
    for (is_throttling, batches) in [(false, &[4096, 904][..]), (true, &[1024, 1024, 1024, 1024, 904])] {
        runtime().block_on(async {
            let (manager, spare) = start(&SimFaults::default()).await;
            let mut slots = [owners(&manager)[0]; SLOTS];
            assert!(reach(&manager, &manager, 2, &slots).await);
            let row = |row: u16| (Bytes::from([&key_of(0)[..], &row.to_be_bytes()].concat()), Some(Bytes::from("v")));
            write(&manager, slots[0], (0..5000).map(row)).await;
            slots[0] = spare;
            let counter = PurgeCounter { is_throttling, is_purging: Mutex::default(), batches: Mutex::default() };
            assert!(reach(&manager, &counter, 3, &slots).await);
            assert_eq!(*counter.batches.lock(), batches);
            assert_eq!((rows_in(&manager, slots[1]).await.len(), rows_in(&manager, spare).await.len()), (0, 5000));
            manager.0.drivers.lock().abort_all();
        });
    }
}

/// Returns the rows that a target has after an outdated mover has sent it a row that was deleted meanwhile.
async fn rows_after_an_outdated_backfill(faults: &SimFaults) -> usize {
    let (manager, spare) = start(faults).await;
    let (owners, targets) = (owners(&manager), [spare; SLOTS]);
    write(&manager, owners[0], [(key_of(0), Some(Bytes::from("deleted")))]).await;
    let (scanned, purging, ended) = (Breakpoint::at(Phase::Copying), Breakpoint::at(Phase::Purging), Notify::new());
    let outdated = async {
        assert!(!reach(&manager, &scanned, 2, &targets).await);
        ended.notify_one();
    };
    let current = async {
        scanned.reached.notified().await;
        assert!(reach(&manager, &manager, 3, &owners).await);
        write(&manager, owners[0], [(key_of(0), None)]).await;
        let interleave = async {
            purging.reached.notified().await;
            scanned.resume.notify_one();
            ended.notified().await;
            purging.resume.notify_one();
        };
        assert!(tokio::join!(reach(&manager, &purging, 4, &targets), interleave).0);
    };
    tokio::join!(outdated, current);
    let rows = rows_in(&manager, spare).await.len();
    manager.0.drivers.lock().abort_all();
    rows
}

#[test]
fn an_outdated_mover_cannot_load_rows_into_a_former_member_that_returns() {
    let mut faults = SimFaults::default();
    assert_eq!(runtime().block_on(rows_after_an_outdated_backfill(&faults)), 0);
    faults.mover.keep_former_map = true;
    assert_eq!(runtime().block_on(rows_after_an_outdated_backfill(&faults)), 1, "the test no longer reaches the case");
}
