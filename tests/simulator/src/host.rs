//! The machines as a test controls them. Every change takes effect at once.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::RngExt as _;

use crate::disk::{Crash, Disk};
use crate::network::Link;
use crate::world::{self, Machine};

/// The state of a machine's hardware. The default is a sound one.
#[derive(Clone, Debug)]
pub struct Conditions {
    /// The time of a disk operation, in milliseconds.
    pub disk_latency: RangeInclusive<u64>,
    /// No disk operation completes.
    pub is_disk_hung: bool,
    /// The free disk space that is reported. Writes succeed regardless.
    pub free_bytes: u64,
    /// The process waits this many milliseconds for the CPU after each step.
    pub cpu_wait: RangeInclusive<u64>,
    /// The process is stopped, as by SIGSTOP. Its kernel still accepts connections and data.
    pub is_frozen: bool,
    /// The error of the wall clock, in milliseconds.
    pub clock_offset: i64,
    /// The microseconds that both clocks advance in a millisecond.
    pub clock_rate: u64,
}

impl Default for Conditions {
    fn default() -> Conditions {
        Conditions {
            disk_latency: 0..=2,
            is_disk_hung: false,
            free_bytes: 50 << 30,
            cpu_wait: 0..=0,
            is_frozen: false,
            clock_offset: 0,
            clock_rate: 1000,
        }
    }
}

/// How a process has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// By a crash that the test injected.
    Crashed,
    /// Its main task has returned.
    Returned(Result<(), String>),
}

/// A machine with one disk and at most one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host(pub(crate) usize);

impl Host {
    /// The machine of the test's own task. It has no disk, and must not be crashed.
    pub const DRIVER: Host = Host(0);

    /// Adds a machine whose files lie in `directory`.
    pub fn add(directory: &Path) -> Host {
        world::with(|world| {
            let disk = Some(Disk::new(directory, world.rng.random()));
            // Machines boot at different times.
            let clock = world.machines[0].clock + world.rng.random_range(0..1000) * 1000;
            world.machines.push(Machine { disk, clock, ..Machine::default() });
            Host(world.machines.len() - 1)
        })
    }

    /// The machine whose process is calling. `None` on other threads, and in a process that has crashed.
    pub fn current() -> Option<Host> {
        world::try_with(|world| world.is_current_alive().then_some(Host(world.current.0))).flatten()
    }

    /// From 1, in the order in which they were added.
    pub fn number(self) -> usize {
        self.0
    }

    /// Its address.
    pub fn ip(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, u8::try_from(self.0).expect("there are few hosts"))
    }

    fn with<T>(self, work: impl FnOnce(&mut Machine) -> T) -> T {
        world::with(|world| work(&mut world.machines[self.0]))
    }

    fn disk(self) -> Arc<Disk> {
        self.with(|machine| machine.disk.clone()).expect("the driver's machine is never crashed")
    }

    /// Boots the machine if necessary, and starts a process. `program` gets the directory of the disk, whose path
    /// differs for each process.
    pub fn start<F>(self, program: impl FnOnce(PathBuf) -> F + 'static)
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        assert!(!self.is_running(), "a host has one process at a time");
        world::with(|world| world.network.without_power.remove(&self.0));
        self.with(|machine| {
            (machine.is_running, machine.exit) = (true, None);
            machine.program = Some(Box::new(|directory| Box::pin(program(directory))));
        });
    }

    /// Whether it has a process.
    pub fn is_running(self) -> bool {
        self.with(|machine| machine.is_running)
    }

    /// How its last process has ended, unless a new one runs.
    pub fn exit(self) -> Option<Exit> {
        self.with(|machine| machine.exit.clone())
    }

    /// Crashes now.
    pub fn crash(self, crash: Crash) {
        self.disk().crash(crash);
        world::with(|world| world.complete_crash(self.0, u64::MAX));
    }

    /// Lets this many more syncs complete, and crashes in the next. `None` cancels such a crash.
    pub fn crash_in_sync(self, pending: Option<(Crash, u32)>) {
        self.disk().crash_after(pending);
    }

    /// The directory of its disk, which changes with every crash.
    pub fn directory(self) -> PathBuf {
        self.disk().path()
    }

    /// Cuts the power, and replaces the disk with an empty one.
    pub fn lose_disk(self) {
        self.crash(Crash::PowerCut);
        let empty = self.disk().replacement();
        self.with(|machine| machine.disk = Some(empty));
    }

    /// The state of its hardware.
    pub fn conditions(self) -> Conditions {
        self.with(|machine| machine.conditions.clone())
    }

    /// The path from this host to another.
    pub fn link(self, to: Host) -> Link {
        world::with(|world| world.network.link(self.0, to.0))
    }

    /// Changes the state of its hardware.
    pub fn change(self, change: impl FnOnce(&mut Conditions)) {
        self.with(|machine| change(&mut machine.conditions));
    }

    /// Sets the path from this host to another. The way back is a link of its own.
    pub fn set_link(self, to: Host, link: Link) {
        world::with(|world| world.network.links.insert((self.0, to.0), link));
    }

    /// Resets all connections between this host and another.
    pub fn reset_connections(self, other: Host) {
        world::with(|world| world.network.reset_between(self.0, other.0));
    }
}
