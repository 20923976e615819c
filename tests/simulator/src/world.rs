//! The state of a run. It belongs to the simulation's thread, and is never borrowed while a process runs.

use std::cell::RefCell;
use std::hash::Hasher as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_platform::simulation::Pending;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::disk::{Crash, Disk};
use crate::host::{Conditions, Exit};
use crate::network::{Network, ProcessId};

/// Makes the main task of a process, given the directory of its disk.
pub(crate) type Program = Box<dyn FnOnce(PathBuf) -> Pending<Result<(), String>>>;

pub(crate) struct World {
    pub network: Network,
    /// The first one runs the test itself.
    pub machines: Vec<Machine>,
    /// The process that has the thread.
    pub current: ProcessId,
    pub rng: StdRng,
}

#[derive(Default)]
pub(crate) struct Machine {
    pub conditions: Conditions,
    /// The first machine has none.
    pub disk: Option<Arc<Disk>>,
    pub boots: u32,
    /// Its monotonic clock, in microseconds.
    pub clock: u64,
    /// The number of its process. Changes when the process ends.
    pub process: u32,
    pub is_running: bool,
    pub exit: Option<Exit>,
    /// A process that starts in the next step.
    pub program: Option<Program>,
    pub suspended_until: u64,
}

thread_local! {
    static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
}

pub(crate) fn create(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let network = Network::new(StdRng::from_rng(&mut rng));
    WORLD.set(Some(World { network, machines: vec![Machine::default()], current: (0, 0), rng }));
}

pub(crate) fn destroy() {
    drop(WORLD.take());
}

/// `None` outside a simulation, where sockets of one that has ended may still be dropped.
pub(crate) fn try_with<T>(work: impl FnOnce(&mut World) -> T) -> Option<T> {
    WORLD.try_with(|world| world.borrow_mut().as_mut().map(work)).ok().flatten()
}

pub(crate) fn with<T>(work: impl FnOnce(&mut World) -> T) -> T {
    try_with(work).expect("this is called on the thread of a simulation")
}

impl World {
    /// Whether the process that has the thread is alive. One that has crashed still finishes its step, and runs its
    /// destructors.
    pub(crate) fn is_current_alive(&self) -> bool {
        let machine = &self.machines[self.current.0];
        machine.process == self.current.1 && machine.disk.as_ref().is_none_or(|disk| disk.crashed().is_none())
    }

    /// Ends the process of a host whose disk has recorded a crash. Nothing that it has sent since `since` arrives.
    pub(crate) fn complete_crash(&mut self, host: usize, since: u64) {
        let machine = &mut self.machines[host];
        let Some((crash, disk)) = machine.disk.as_ref().and_then(|disk| disk.crashed()) else { return };
        self.network.close_all((host, machine.process), since);
        if std::mem::take(&mut machine.is_running) {
            machine.exit = Some(Exit::Crashed);
        }
        (machine.disk, machine.program, machine.suspended_until) = (Some(disk), None, 0);
        machine.process += 1;
        if crash == Crash::PowerCut {
            machine.boots += 1;
            self.network.cut_power(host);
        }
    }
}

/// The time since the simulation began.
pub fn now() -> Duration {
    Duration::from_millis(with(|world| world.network.now))
}

/// A hash of the time and connection of every segment that was delivered so far.
pub fn trace_hash() -> u64 {
    with(|world| world.network.trace.finish())
}
