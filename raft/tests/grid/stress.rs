//! A stress test: while clients propose, hosts are killed and restarted, links are cut, leaders move and logs are
//! purged.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use quorate_raft::{Group, GroupId};

use crate::support::{Grid, Mode, command, element, until};

/// A small random number generator, so that a seed reproduces a run as far as thread scheduling allows.
struct Rng(u64);

impl Rng {
    fn below(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % sides
    }
}

const SETS: u32 = 2;

/// The running elements, in which clients look for leaders. Updated after every kill and restart.
type Directory = Arc<RwLock<HashMap<(u32, GroupId), Group>>>;

fn publish(grid: &Grid, directory: &Directory) {
    let running = grid.hosts.iter().filter_map(|h| Some((h.instance, h.running.as_ref()?)));
    *directory.write() =
        running.flat_map(|(i, r)| r.groups.iter().map(move |(id, (group, _))| ((i, *id), group.clone()))).collect();
}

/// Proposes distinct commands until `stop` is set. Returns the acknowledged ones.
async fn client(
    worker: u64,
    directory: Directory,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
) -> Vec<(GroupId, u64)> {
    let mut done = Vec::new();
    let mut number = worker << 32;
    while !stop.load(Ordering::Relaxed) {
        let id = GroupId { database: 1, set: 1 + (number as u32 % SETS) };
        let leader = directory
            .read()
            .iter()
            .find_map(|((_, of), group)| (*of == id).then(|| group.term().map(|term| (group.clone(), term))).flatten());
        let Some((group, term)) = leader else {
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        };
        let reply = group.propose(term, command(number, b"some payload"));
        drop(group);
        if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_secs(2), reply).await {
            done.push((id, number));
            acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        number += 1;
    }
    done
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn acknowledged_commands_are_applied_exactly_once_despite_kills_and_partitions() {
    let seed = std::env::var("QUORATE_SEED").ok().and_then(|s| s.parse().ok());
    let seed = seed.unwrap_or_else(|| uuid::Uuid::new_v4().as_u64_pair().0);
    println!("QUORATE_SEED={seed}");
    let mut rng = Rng(seed);
    let mut grid = Grid::with_sets(SETS).await;
    let directory = Directory::default();
    publish(&grid, &directory);
    let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let clients: Vec<_> = (1..=8)
        .map(|worker| tokio::spawn(client(worker, directory.clone(), stop.clone(), acknowledged.clone())))
        .collect();
    let ids: Vec<GroupId> = (1..=SETS).map(|set| GroupId { database: 1, set }).collect();
    // Some seeds inject faults faster than elections complete. Wait for progress, so that faults also hit commands.
    let progress = async || {
        let before = acknowledged.load(Ordering::Relaxed);
        until("commands are acknowledged", || acknowledged.load(Ordering::Relaxed) > before + 100).await;
    };
    progress().await;
    let began = Instant::now();
    let (mut kills, mut cuts) = (0, 0);
    while began.elapsed() < Duration::from_secs(10) || kills + cuts == 0 {
        let instance = rng.below(3) as u32 + 1;
        let elements: Vec<_> = ids.iter().map(|id| (*id, element(id.set, instance))).collect();
        match rng.below(6) {
            0 | 1 => {
                directory.write().retain(|(i, _), _| *i != instance);
                grid.kill(instance).await;
                kills += 1;
                tokio::time::sleep(Duration::from_millis(rng.below(300))).await;
                grid.restart(instance, &elements).await;
                publish(&grid, &directory);
            }
            2 => {
                directory.write().clear();
                for instance in 1..=3 {
                    grid.kill(instance).await;
                }
                kills += 3;
                for instance in 1..=3 {
                    let elements: Vec<_> = ids.iter().map(|id| (*id, element(id.set, instance))).collect();
                    grid.restart(instance, &elements).await;
                }
                publish(&grid, &directory);
            }
            3 => {
                let mode = if rng.below(2) == 0 { Mode::Cut } else { Mode::Frozen };
                let both = rng.below(2) == 0;
                let links = || grid.links.iter().filter(|((f, t), _)| *f == instance || (both && *t == instance));
                links().for_each(|(_, link)| link.set(mode));
                cuts += 1;
                tokio::time::sleep(Duration::from_millis(100 + rng.below(900))).await;
                grid.links.values().for_each(|link| link.set(Mode::Open));
            }
            4 => {
                for id in &ids {
                    let keep = rng.below(50);
                    // This may fail if nothing is applied yet or no leader is known.
                    drop(grid.group(instance, *id).flush_and_purge(keep).await);
                }
            }
            _ => {
                for id in &ids {
                    let to = element(id.set, rng.below(3) as u32 + 1);
                    drop(grid.group(instance, *id).transfer_leader(to).await);
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(rng.below(400))).await;
        if rng.below(4) == 0 {
            progress().await;
        }
    }
    progress().await;
    stop.store(true, Ordering::Relaxed);
    let mut done = Vec::new();
    for client in clients {
        done.extend(client.await.unwrap());
    }
    directory.write().clear();
    for id in ids {
        let applied = grid.converged_commands(id).await;
        let distinct: BTreeSet<u64> = applied.iter().copied().collect();
        assert_eq!(distinct.len(), applied.len(), "nothing is applied twice");
        for (_, number) in done.iter().filter(|(of, _)| *of == id) {
            assert!(distinct.contains(number), "command {number:#x} of {id} was acknowledged; seed {seed}");
        }
    }
    println!("{} commands acknowledged, {kills} kills, {cuts} cuts", done.len());
    grid.stop().await;
}
