//! Faults of processes, disks, clocks and links. None of them may lose an acknowledged commit.
//!
//! Links to clients and to the operator stay sound, so a host that is cut off still gets requests.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use clap::ValueEnum;
use quorate_simulator::{Crash, Host, Link};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use crate::grid::Grid;
use crate::observer;
use crate::plan::pick;

/// The longest stall of a slow CPU, and the highest latency of a slow link, in milliseconds.
const CPU_WAIT_MAX: u64 = 1500;
const LATENCY_MAX: u64 = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Fault {
    Kill,
    PowerCut,
    CrashLoop,
    Freeze,
    SlowCpu,
    SlowDisk,
    HungDisk,
    LowDisk,
    Partition,
    OneWay,
    Bridge,
    LargeLoss,
    PacketLoss,
    SlowLink,
    Flap,
    Reset,
    Clock,
    Drift,
    KillAll,
    PowerCutAll,
    Split,
    BitRot,
    LogRot,
    ClockStop,
}

impl Fault {
    /// The faults of random plans. Bit rot needs constant scrubs, which a plan has only if it names that fault, and a
    /// stopped clock makes leases give stale reads.
    pub(crate) fn random_choices() -> &'static [Fault] {
        let named_only = [Fault::BitRot, Fault::LogRot, Fault::ClockStop];
        Fault::value_variants().strip_suffix(&named_only).expect("they are the last ones")
    }

    /// Whether it damages files, which are then repaired without an operator.
    pub(crate) fn rots(self) -> bool {
        matches!(self, Fault::BitRot | Fault::LogRot)
    }

    /// Whether the clients of all other hosts must still be served, in a grid with `k` copies.
    pub(crate) fn leaves_others_available(self, k: usize) -> bool {
        match self {
            Fault::KillAll | Fault::PowerCutAll | Fault::Split => false,
            // A replica set refuses to grow unless the copies with free space are a majority.
            Fault::LowDisk | Fault::BitRot => k > 2,
            _ => true,
        }
    }

    /// Whether `dbStatus` must name the host once the fault, which is in effect, has lasted for a while. Delays count
    /// only at their highest level.
    pub(crate) fn shows_in_status(self, grid: &Grid, victim: Host) -> bool {
        use Fault::*;
        let is_slow = |from: Host, to| *from.link(to).latency.end() == LATENCY_MAX;
        match self {
            Kill | PowerCut | Freeze | SlowDisk | HungDisk | LowDisk | Partition | OneWay | LargeLoss => true,
            SlowCpu => *victim.conditions().cpu_wait.end() == CPU_WAIT_MAX,
            SlowLink => grid.others(victim).all(|other| is_slow(victim, other) && is_slow(other, victim)),
            _ => false,
        }
    }

    /// Starts the fault, which lasts until [`Grid::heal`]. One that keeps changing never returns.
    pub(crate) async fn inject(self, grid: &Grid, victim: Host, mut rng: StdRng) {
        let rng = &mut rng;
        let cut = Link { loss: 1.0, rejects: rng.random_ratio(1, 4), ..grid.healthy_link() };
        let directions = pick(&[(true, false), (false, true), (true, true)], rng);
        let set_links = |link: Link, (incoming, outgoing): (bool, bool)| {
            tracing::info!(?link, incoming, outgoing, "links change");
            for other in grid.others(victim) {
                incoming.then(|| other.set_link(victim, link.clone()));
                outgoing.then(|| victim.set_link(other, link.clone()));
            }
        };
        match self {
            Fault::Kill => crash(victim, Crash::Kill, rng),
            Fault::PowerCut => crash(victim, Crash::PowerCut, rng),
            Fault::CrashLoop => loop {
                // A start makes dozens of syncs.
                victim.crash_in_sync(Some((pick(&[Crash::Kill, Crash::PowerCut], rng), rng.random_range(0..80))));
                while victim.is_running() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                tokio::time::sleep(Duration::from_millis(rng.random_range(1..700))).await;
                grid.restart(victim);
            },
            Fault::KillAll => grid.hosts.iter().for_each(|host| crash(*host, Crash::Kill, rng)),
            Fault::PowerCutAll => grid.hosts.iter().for_each(|host| crash(*host, Crash::PowerCut, rng)),
            Fault::BitRot => {
                observer::expect_damage();
                let other = pick(grid.members(), rng);
                let victims = std::iter::once(victim).chain((other != victim).then_some(other));
                for host in victims.take(grid.plan.k - 1) {
                    if let Err(error) = flip_in_store(&host.directory().join("data/elements"), rng) {
                        tracing::info!(%error, "no bit was flipped");
                    }
                }
            }
            Fault::LogRot => {
                observer::expect_damage();
                victim.crash(Crash::Kill);
                // The next start finds damage in the WAL. It also turns the WAL into a table, which only a scrub reads.
                let extension = pick(&["log", "sst"], rng);
                if extension == "sst" {
                    grid.restart(victim);
                    tokio::time::sleep(Duration::from_secs(2)).await;
                }
                if let Err(error) = flip_in_largest(&victim.directory().join("data/log"), extension, rng) {
                    tracing::info!(%error, "no bit was flipped");
                }
                loop {
                    grid.restart(victim);
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
            Fault::Freeze => victim.change(|host| host.is_frozen = true),
            Fault::SlowCpu => victim.change(|host| host.cpu_wait = 0..=pick(&[20, 100, 400, CPU_WAIT_MAX], rng)),
            Fault::SlowDisk => victim.change(|host| host.disk_latency = 120..=pick(&[200, 800, 1800], rng)),
            Fault::HungDisk => victim.change(|host| host.is_disk_hung = true),
            Fault::LowDisk => victim.change(|host| host.free_bytes = 500 << 20),
            Fault::Partition => set_links(cut, (true, true)),
            Fault::OneWay => set_links(cut, (directions.0, !directions.0)),
            Fault::Bridge => {
                let other = pick(&Vec::from_iter(grid.members().iter().filter(|other| **other != victim)), rng);
                set_between(victim, *other, &cut);
            }
            Fault::Split => {
                let (near, far): (Vec<Host>, Vec<Host>) = grid.hosts.iter().partition(|_| rng.random());
                near.iter().for_each(|one| far.iter().for_each(|other| set_between(*one, *other, &cut)));
            }
            Fault::LargeLoss => set_links(Link { segment_bytes_max: 1400, ..grid.healthy_link() }, directions),
            Fault::PacketLoss => set_links(Link { loss: pick(&[0.01, 0.05], rng), ..grid.healthy_link() }, directions),
            Fault::SlowLink => {
                let latency = pick(&[30, 100, LATENCY_MAX], rng);
                set_links(Link { latency: latency / 2..=latency, ..grid.healthy_link() }, directions);
            }
            Fault::Flap => loop {
                let links = [cut.clone(), grid.healthy_link()];
                grid.others(victim).for_each(|other| set_between(victim, other, &pick(&links, rng)));
                tokio::time::sleep(Duration::from_millis(rng.random_range(20..900))).await;
            },
            Fault::Reset => loop {
                let other = pick(&Vec::from_iter(grid.others(victim)), rng);
                if rng.random() {
                    victim.reset_connections(other)
                } else {
                    other.reset_connections(victim)
                }
                tokio::time::sleep(Duration::from_millis(rng.random_range(20..500))).await;
            },
            // From a second to a month.
            Fault::Clock => {
                victim.change(|host| host.clock_offset = pick(&[1000, 1000, -1000], rng) << rng.random_range(0..22))
            }
            // Read leases tolerate 10 % between any two clocks.
            Fault::Drift => victim.change(|host| host.clock_rate = pick(&[960, 1040], rng)),
            // A clock that crawls still lets the host finish work that waits for a short timer.
            Fault::ClockStop => victim.change(|host| host.clock_rate = pick(&[0, 10], rng)),
        }
    }
}

fn set_between(one: Host, other: Host, link: &Link) {
    one.set_link(other, link.clone());
    other.set_link(one, link.clone());
}

/// Half of the crashes fall between a write and its sync.
fn crash(host: Host, crash: Crash, rng: &mut StdRng) {
    if rng.random() && host.is_running() {
        host.crash_in_sync(Some((crash, rng.random_range(0..5))));
    } else {
        host.crash(crash);
    }
}

fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

/// Flips a bit in the store of one element.
fn flip_in_store(elements: &Path, rng: &mut StdRng) -> io::Result<()> {
    let mut elements = list(elements)?;
    elements.sort();
    let element = elements.choose(rng).ok_or(io::ErrorKind::NotFound)?;
    flip_in_largest(&element.join(fs::read_to_string(element.join("CURRENT"))?.trim()), "sst", rng)
}

/// Flips a bit in the first block of the largest file with this extension. The names of files differ between runs.
fn flip_in_largest(directory: &Path, extension: &str, rng: &mut StdRng) -> io::Result<()> {
    let files = list(directory)?.into_iter().filter(|file| file.extension().is_some_and(|own| own == extension));
    let path = files.max_by_key(|file| file.metadata().map_or(0, |it| it.len())).ok_or(io::ErrorKind::NotFound)?;
    let (file, at, mut byte) = (fs::File::options().read(true).write(true).open(path)?, rng.random_range(0..16), [0]);
    file.read_exact_at(&mut byte, at)?;
    file.write_all_at(&[byte[0] ^ 1], at)
}
