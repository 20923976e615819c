//! Asserts the exact numbers of round trips and messages of typical statements, without contention.
//!
//! The gateway's instance has a follower of every set, and three other instances have the leaders. The counts cover the
//! requests that the gateway sends before it responds to the client. They exclude a commit's round trip for
//! replication, and the later delivery of its outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use tokio::time::{Instant, sleep};

use super::log::SimSet;
use super::network::{Network, NetworkFaults, SimRouter};
use super::script::{REPLICAS, drive};
use super::world::{Disk, SimClock, SimFaults, SimTime};
use crate::clock::Clock;
use crate::coordinator::{
    Config, Coordinator, IfHeld, KeyCheck, Options, ReadView, ScanRange, SetReads, Transaction, TxnError,
};
use crate::protocol::{GatewayId, LockMode, Operation, Request, Response, SenderVote, SetId};
use crate::rng::Rng;
use crate::traits::{CallError, LocalReads, SetRouter};

const INSTANCES: u32 = 3;
/// Long enough that the millisecond which a simulated log needs to commit does not change the count of round trips.
const ROUND_TRIP: Duration = Duration::from_millis(40);

/// A network with a fixed delay that counts the requests which a statement waits for.
struct MeteredRouter {
    router: SimRouter,
    messages: AtomicUsize,
    quorum_checks: AtomicUsize,
}

impl MeteredRouter {
    async fn delayed<T>(&self, is_counted: bool, call: impl Future<Output = T>) -> T {
        self.messages.fetch_add(is_counted.into(), Ordering::Relaxed);
        sleep(ROUND_TRIP / 2).await;
        let response = call.await;
        sleep(ROUND_TRIP / 2).await;
        response
    }
}

#[async_trait]
impl SetRouter for MeteredRouter {
    async fn call(&self, set: SetId, request: Request) -> Result<Response, CallError> {
        let is_background = matches!(request.operation, Operation::Heartbeat | Operation::Resolve { .. });
        self.quorum_checks.fetch_add(request.operation.needs_quorum_check().into(), Ordering::Relaxed);
        self.delayed(!is_background, self.router.call(set, request)).await
    }

    fn leader_instance(&self, set: SetId) -> Option<u32> {
        Some(set % INSTANCES)
    }

    async fn call_batch(&self, instance: u32, requests: Vec<(SetId, Request)>) -> Vec<Option<Response>> {
        assert!(requests.iter().all(|(set, _)| self.leader_instance(*set) == Some(instance)));
        self.delayed(true, self.router.call_batch(instance, requests)).await
    }

    fn sender_vote(&self, set: SetId) -> Option<SenderVote> {
        self.router.sender_vote(set)
    }

    fn local_element(&self, set: SetId) -> Option<Arc<dyn LocalReads>> {
        self.router.local_element(set)
    }
}

struct Grid {
    sets: Vec<SetId>,
    network: Arc<MeteredRouter>,
    coordinator: Coordinator,
    batches: bool,
}

impl Grid {
    async fn start(sets: SetId, batches: bool) -> Grid {
        Grid::start_at(Some(1), sets, batches).await
    }

    /// Without `local_replica`, the gateway's instance has no element.
    async fn start_at(local_replica: Option<usize>, sets: SetId, batches: bool) -> Grid {
        let (rng, time) = (Arc::new(Rng::new(1)), SimTime::now());
        let all: Vec<_> = (1..=sets).map(|set| SimSet::new(set, REPLICAS, Arc::clone(&rng), false)).collect();
        let network = Network::new(rng, NetworkFaults { clocks: true, ..NetworkFaults::default() }, &all);
        network.disable_random_delays();
        let options = SimFaults::default().element_options();
        for set in &all {
            for replica in 0..REPLICAS {
                Disk::new(SimClock::new(&time, 0)).start(set, replica, &network, &options);
            }
            set.change_leader(0, 0);
            tokio::spawn(drive(Arc::clone(set), Arc::new(AtomicBool::new(true))));
        }
        let router = SimRouter { local_replica, ..SimRouter::new(&network) };
        let network =
            Arc::new(MeteredRouter { router, messages: AtomicUsize::new(0), quorum_checks: AtomicUsize::new(0) });
        let clock = Arc::new(Clock::new(Arc::new(SimClock::new(&time, 0))));
        let coordinator = Coordinator::new(GatewayId::new(1, 1), 1, network.clone(), clock, Config::default());
        sleep(ROUND_TRIP).await;
        Grid { sets: (1..=sets).collect(), network, coordinator, batches }
    }

    /// The round trips and messages of a transaction, with its commit.
    async fn cost(&self, work: impl AsyncFnOnce(&mut Transaction) -> Result<(), TxnError>) -> (u128, usize) {
        let options = Options { detects_deadlocks: true, batches: self.batches, ..Options::default() };
        // Let earlier outcomes arrive, and get a recent response from every leader.
        sleep(2 * ROUND_TRIP).await;
        self.coordinator.begin(options.clone()).advance_to_latest_in(&self.sets).await.unwrap();
        let (began, mut txn) = (Instant::now(), self.coordinator.begin(options));
        self.network.messages.store(0, Ordering::Relaxed);
        work(&mut txn).await.unwrap();
        txn.commit().await.unwrap();
        (began.elapsed().as_millis() / ROUND_TRIP.as_millis(), self.network.messages.load(Ordering::Relaxed))
    }

    async fn index_read(&self) -> (u128, usize) {
        let serializable = self.cost(async |txn| {
            scan_index(txn, None, &self.sets).await?;
            txn.get(2, &[key()]).await.map(drop)
        });
        let serializable = serializable.await;
        let read_committed = self.cost(async |txn| {
            let mut view = txn.read_view();
            scan_index(txn, Some(&mut view), &self.sets).await?;
            txn.get_in(&mut view, 2, &[key()]).await?;
            view.validate().await
        });
        assert_eq!(read_committed.await, serializable);
        serializable
    }
}

fn key() -> Bytes {
    Bytes::from("row")
}

async fn scan_index(txn: &mut Transaction, view: Option<&mut ReadView>, sets: &[SetId]) -> Result<(), TxnError> {
    let (start, end) = (Bytes::from("index"), Bytes::from("index~"));
    let range = ScanRange { start, end, reverse: false, rows_max: 9, bytes_max: 999, pushdown: None, predicate: None };
    let reads = |set: &SetId| SetReads { set: *set, keys: Vec::new(), ranges: vec![range.clone()] };
    txn.read_batch(view, &Vec::from_iter(sets.iter().map(reads))).await.map(drop)
}

async fn read_unlocked(txn: &mut Transaction) -> Result<(), TxnError> {
    assert!(txn.begin_optimistically(1));
    txn.get(1, &[key()]).await.map(drop)
}

async fn lock(txn: &mut Transaction, sets: &[SetId], if_held: IfHeld) -> Result<(), TxnError> {
    let batch: Vec<_> = sets.iter().map(|set| (*set, vec![key()])).collect();
    txn.lock_sets(&batch, LockMode::Exclusive, if_held).await.map(drop)
}

async fn write(txn: &mut Transaction, sets: &[SetId]) -> Result<(), TxnError> {
    for set in sets {
        txn.put(*set, key(), Some(Bytes::from("value")), false).await?;
    }
    Ok(())
}

#[test]
fn statements_by_key_take_few_round_trips() {
    super::runtime().block_on(async {
        let grid = Grid::start(3, true).await;
        assert_eq!(grid.cost(async |txn| txn.get(1, &[key()]).await.map(drop)).await, (1, 1), "read");
        let update = grid.cost(async |txn| {
            read_unlocked(txn).await?;
            write(txn, &[1]).await
        });
        assert_eq!(update.await, (1, 1), "optimistic update");
        let update = grid.cost(async |txn| {
            lock(txn, &[1], IfHeld::Wait).await?;
            lock(txn, &[1], IfHeld::Wait).await?;
            write(txn, &[1]).await
        });
        assert_eq!(update.await, (2, 2), "SELECT FOR UPDATE, then UPDATE");
        let upsert = grid.cost(async |txn| {
            read_unlocked(txn).await?;
            lock(txn, &[1, 2], IfHeld::Abort).await?;
            write(txn, &[2]).await
        });
        assert_eq!(upsert.await, (2, 4), "upsert on a unique column");
        let block = grid.cost(async |txn| {
            let mut view = txn.read_view();
            txn.get_in(&mut view, 1, &[key()]).await?;
            view.validate().await?;
            lock(txn, &[2], IfHeld::Wait).await?;
            lock(txn, &[1], IfHeld::Wait).await?;
            write(txn, &[1, 2]).await
        });
        assert_eq!(block.await, (4, 5), "read, insert, update");
        let child = grid.cost(async |txn| {
            let check = |set| KeyCheck { set, rows: vec![key()], reads: vec![Bytes::from("anchor")] };
            txn.check_keys(&[check(1), check(2)]).await?;
            write(txn, &[3]).await
        });
        assert_eq!(child.await, (2, 5), "children of two parents");
    });
}

#[test]
fn a_cascade_takes_one_round_trip_to_find_the_children_and_one_to_lock_them() {
    for (sets, messages) in [(3, 1 + 3 + 3 + 3), (12, 1 + 3 + 3 + 12)] {
        super::runtime().block_on(async {
            let grid = Grid::start(sets, true).await;
            let cascade = grid.cost(async |txn| {
                read_unlocked(txn).await?;
                scan_index(txn, None, &grid.sets).await?;
                lock(txn, &[1, 2, 3], IfHeld::Abort).await?;
                lock(txn, &[2, 3], IfHeld::Abort).await?;
                write(txn, &[1, 2, 3]).await
            });
            assert_eq!(cascade.await, (3, messages), "{sets} sets");
        });
    }
}

/// Getting the snapshot costs the first round trip and one message. A gateway whose instance leads one of the sets
/// needs neither.
#[test]
fn the_messages_of_an_index_read_grow_with_instances_and_not_with_sets() {
    let cost = |sets, batches| super::runtime().block_on(async { Grid::start(sets, batches).await.index_read().await });
    assert_eq!(cost(3, true), (3, 1 + 2 + 3));
    assert_eq!(cost(48, true), (3, 1 + 3 + 3));
    assert_eq!(cost(12, false), (3, 1 + 11 + 12), "below feature level 3");
}

#[test]
fn a_gateway_without_an_element_has_leadership_checked_once_for_each_view() {
    super::runtime().block_on(async {
        let grid = Grid::start_at(None, 3, true).await;
        let two_index_reads = grid.cost(async |txn| {
            for _ in 0..2 {
                let mut view = txn.read_view();
                scan_index(txn, Some(&mut view), &[1]).await?;
                txn.get_in(&mut view, 1, &[key()]).await?;
                view.validate().await?;
            }
            Ok(())
        });
        assert_eq!((two_index_reads.await, grid.network.quorum_checks.load(Ordering::Relaxed)), ((4, 4), 2));
    });
}

#[test]
fn free_rows_of_any_number_of_sets_are_locked_in_one_round_trip() {
    for (batches, round_trips) in [(true, 1 + 1), (false, 12 + 1)] {
        super::runtime().block_on(async {
            let grid = Grid::start(12, batches).await;
            let update = grid.cost(async |txn| {
                lock(txn, &grid.sets, IfHeld::Wait).await?;
                write(txn, &grid.sets).await
            });
            assert_eq!(update.await, (round_trips, 12 + 12));
        });
    }
}

/// One key for each of `statements` pipelined statements, spread round-robin over the sets.
fn pipeline(statements: u32) -> Vec<(SetId, Bytes)> {
    (0..statements).map(|number| (number % 3 + 1, Bytes::from(format!("row {number}")))).collect()
}

async fn lock_one(txn: &mut Transaction, (set, key): &(SetId, Bytes), if_held: IfHeld) -> Result<(), TxnError> {
    txn.lock_sets(&[(*set, vec![key.clone()])], LockMode::Exclusive, if_held).await.map(drop)
}

#[test]
fn pipelined_statements_lock_64_rows_in_one_round_trip() {
    super::runtime().block_on(async {
        let grid = Grid::start(3, true).await;
        for (statements, rounds) in [(10, 1), (64, 1), (600, 10)] {
            let updates = grid.cost(async |txn| {
                for keys in pipeline(statements).chunks(64) {
                    assert_eq!(txn.lock_ahead(keys, LockMode::Exclusive).await?, keys.len());
                    for key in keys {
                        lock_one(txn, key, IfHeld::Wait).await?;
                        txn.put(key.0, key.1.clone(), Some(Bytes::from("value")), false).await?;
                    }
                }
                Ok(())
            });
            assert_eq!(updates.await, (rounds + 1, 3 * rounds as usize + 3), "{statements} statements");
        }
    });
}

/// DDL locks a key in every set while the table's writers wait, so it must take few round trips.
#[test]
fn a_key_is_locked_everywhere_in_two_round_trips() {
    for sets in [3, 12, 48] {
        super::runtime().block_on(async {
            let grid = Grid::start(sets, true).await;
            let change = grid.cost(async |txn| {
                txn.lock_in_all_sets(&grid.sets, &[key()]).await?;
                write(txn, &grid.sets).await
            });
            assert_eq!(change.await, (2 + 1, 2 * sets as usize));
        });
    }
}

#[test]
fn locking_everywhere_waits_for_a_holder_in_any_set_and_reads_its_value() {
    super::runtime().block_on(async {
        let grid = Grid::start(4, true).await;
        let begin = || grid.coordinator.begin(Options { detects_deadlocks: true, batches: true, ..Options::default() });
        let (mut holder, mut txn, keys, value) = (begin(), begin(), [key()], Some(Bytes::from("new")));
        holder.lock_get(3, &keys).await.unwrap();
        holder.put(3, key(), value.clone(), false).await.unwrap();
        let commit = async {
            sleep(5 * ROUND_TRIP).await;
            holder.commit().await.unwrap();
        };
        let (values, ()) = tokio::join!(txn.lock_in_all_sets(&grid.sets, &keys), commit);
        assert_eq!(values.unwrap(), [[None], [None], [value], [None]]);
        for set in &grid.sets {
            assert!(lock_one(&mut begin(), &(*set, key()), IfHeld::Abort).await.is_err());
        }
    });
}

/// If `lock_ahead` kept the rows after one that it could not lock, the transaction would wait for that row while it
/// holds later ones, which could cause a deadlock.
#[test]
fn lock_ahead_releases_rows_after_a_miss_and_keeps_earlier_locks() {
    super::runtime().block_on(async {
        let (grid, keys) = (Grid::start(3, true).await, pipeline(9));
        let begin = || grid.coordinator.begin(Options { detects_deadlocks: true, batches: true, ..Options::default() });
        let (mut holder, mut pipelined) = (begin(), begin());
        lock_one(&mut holder, &keys[4], IfHeld::Wait).await.unwrap();
        lock_one(&mut pipelined, &keys[6], IfHeld::Wait).await.unwrap();
        pipelined.lock_sets(&[(keys[8].0, vec![keys[8].1.clone()])], LockMode::Shared, IfHeld::Wait).await.unwrap();
        assert_eq!(pipelined.lock_ahead(&keys, LockMode::Exclusive).await.unwrap(), 4);
        let mut free = Vec::new();
        for (number, key) in keys.iter().enumerate() {
            free.extend(lock_one(&mut begin(), key, IfHeld::Abort).await.is_ok().then_some(number));
        }
        assert_eq!(free, [5, 7]);
    });
}

/// The cost of a transaction that stays in one or two sets must not grow with the grid.
#[test]
fn only_grid_wide_reads_cost_more_with_more_sets() {
    let costs = [3, 12, 48].map(|sets| {
        super::runtime().block_on(async {
            let grid = Grid::start(sets, true).await;
            let block = async |used: &[SetId]| {
                grid.cost(async |txn| {
                    let mut view = txn.read_view();
                    txn.get_in(&mut view, used[0], &[key()]).await?;
                    view.validate().await?;
                    lock(txn, used, IfHeld::Wait).await?;
                    write(txn, used).await
                })
                .await
            };
            let index_at_home = grid.cost(async |txn| {
                let mut view = txn.read_view();
                scan_index(txn, Some(&mut view), &[1]).await?;
                txn.get_in(&mut view, 1, &[key()]).await?;
                view.validate().await
            });
            let index_at_home = index_at_home.await;
            let snapshot = grid.cost(async |txn| txn.take_global_snapshot(&grid.sets).await.map(drop)).await;
            let partial = grid.cost(async |txn| txn.take_partial_snapshot(&[1]).await.map(drop)).await;
            [block(&[1]).await, block(&[1, 2]).await, index_at_home, grid.index_read().await, snapshot, partial]
        })
    });
    let of = |case: usize| costs.map(|costs| costs[case]);
    assert_eq!(of(0), [(3, 3); 3], "a block in one set");
    assert_eq!(of(1), [(3, 5); 3], "a block in two sets");
    assert_eq!(of(2), [(1, 1); 3], "an index read of a table at home");
    assert_eq!(of(3), [(3, 6), (3, 7), (3, 7)], "an index read of a hashed table");
    assert_eq!(of(4), [(3, 6), (3, 24), (3, 96)], "a global read snapshot");
    assert_eq!(of(5), [(2, 2); 3], "a read snapshot of one set");
}

#[test]
fn only_staged_deletions_make_a_new_key_count_as_reused() {
    super::runtime().block_on(async {
        let (grid, row) = (Grid::start(1, true).await, |number: u64| Bytes::from(format!("rows{number:03}")));
        let mut txn = grid.coordinator.begin(Options { detects_deadlocks: true, ..Options::default() });
        txn.put(1, row(0), None, false).await.unwrap();
        for number in 1..20 {
            txn.put(1, row(2 * number), Some(vec![0; 1 << 19].into()), true).await.unwrap();
        }
        txn.check_inserts().await.unwrap();
        assert!(!txn.has_buffered_write(1, &row(4)), "the first rows are staged");
        assert!(txn.may_have_deleted(1, &row(0)) && !txn.may_have_deleted(1, &row(3)));
    });
}
