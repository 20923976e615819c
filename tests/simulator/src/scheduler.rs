//! Advances time, and gives the thread to each process in turn.
//!
//! While a process runs, the C library's clocks stand at the time of its tokio runtime, so `std::time` and
//! `tokio::time` agree.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, LocalSet};

use crate::disk::{Crash, Disk};
use crate::host::{Exit, Host};
use crate::interpose::{ENTROPY, READINGS, Readings};
use crate::network::ProcessId;
use crate::system::System;
use crate::world;

const STEP: Duration = Duration::from_millis(1);
/// The monotonic clock and the date at which a run begins.
const UPTIME: Duration = Duration::from_hours(1000);
const DATE: Duration = Duration::from_secs(1_800_000_000);
/// Processes share the thread, so it gets more stack than any of their threads would.
const STACK_BYTES: usize = 256 << 20;

/// Runs `test` on [`Host::DRIVER`] until it returns, and passes its panic on.
///
/// The simulation gets a new thread, whose hash keys and random generators then come from the seed.
pub fn run<T: Send + 'static, F: Future<Output = T> + 'static>(seed: u64, test: impl FnOnce() -> F + Send) -> T {
    let ended = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("simulation".to_owned()).stack_size(STACK_BYTES);
        thread.spawn_scoped(scope, move || simulate(seed, test)).expect("a thread can be started").join()
    });
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn simulate<T: 'static, F: Future<Output = T> + 'static>(seed: u64, test: impl FnOnce() -> F) -> T {
    ENTROPY.set(Some(seed));
    world::create(seed);
    quorate_platform::simulation::install(Some(&System));
    let (mut driver, local) = (Process::new((0, 0)), LocalSet::new());
    let test = local.spawn_local({
        let _context = driver.runtime.enter();
        test()
    });
    let mut servers = BTreeMap::new();
    while !test.is_finished() {
        world::with(|world| {
            world.network.step();
            world.machines.iter_mut().for_each(|machine| machine.clock += machine.conditions.clock_rate);
        });
        if let Some(step) = driver.prepare_step() {
            local.block_on(&driver.runtime, step);
        }
        for host in 1..world::with(|world| world.machines.len()) {
            step_host(host, &mut servers);
        }
    }
    drop(servers);
    driver.enter();
    let result = driver.runtime.block_on(test);
    {
        let _context = driver.runtime.enter();
        drop(local);
    }
    drop(driver);
    world::destroy();
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// A process other than the test's. The fields are dropped in their order, the files last.
struct Server {
    process: Process,
    main: JoinHandle<Result<(), String>>,
    _disk: Arc<Disk>,
}

fn step_host(host: usize, servers: &mut BTreeMap<usize, Server>) {
    let (id, program, disk) = world::with(|world| {
        let machine = &mut world.machines[host];
        ((host, machine.process), machine.program.take(), machine.disk.clone())
    });
    if servers.get(&host).is_some_and(|server| server.process.id != id) {
        servers.remove(&host);
    }
    if let Some((program, disk)) = program.zip(disk) {
        let process = Process::new(id);
        let main = process.runtime.spawn(program(disk.path()));
        servers.insert(host, Server { process, main, _disk: disk });
    }
    let Some(server) = servers.get_mut(&host) else { return };
    let Some(step) = server.process.prepare_step() else { return };
    server.process.runtime.block_on(step);
    world::with(|world| world.complete_crash(host, world.network.now));
    if server.main.is_finished() && Host(host).is_running() {
        let result = server.process.runtime.block_on(&mut server.main).unwrap_or_else(|error| Err(error.to_string()));
        Host(host).crash(Crash::Kill);
        world::with(|world| world.machines[host].exit = Some(Exit::Returned(result)));
    }
}

struct Process {
    id: ProcessId,
    runtime: Runtime,
    /// The time of the runtime on its machine's clock, in milliseconds.
    clock: u64,
}

impl Process {
    fn new(id: ProcessId) -> Process {
        let clock = world::with(|world| world.machines[id.0].clock / 1000);
        enter(id, clock);
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        Process { id, runtime: runtime.expect("a runtime without I/O needs no resources"), clock }
    }

    fn enter(&self) {
        enter(self.id, self.clock);
    }

    /// If the process gets the CPU in this step: the future that catches up with the time that it has missed, and ends
    /// when the process is idle.
    fn prepare_step(&mut self) -> Option<impl Future<Output = ()> + use<>> {
        let missed = world::with(|world| {
            let (machine, now) = (&mut world.machines[self.id.0], world.network.now);
            if machine.conditions.is_frozen || now < machine.suspended_until {
                return None;
            }
            let missed = (machine.clock / 1000).checked_sub(self.clock + 1)?;
            machine.suspended_until = now + 1 + world.rng.random_range(machine.conditions.cpu_wait.clone());
            Some(missed)
        })?;
        self.clock += missed;
        self.enter();
        self.clock += 1;
        Some(async move {
            if missed > 0 {
                tokio::time::advance(Duration::from_millis(missed)).await;
            }
            // A paused runtime advances its clock only when no task can run.
            tokio::time::sleep(STEP).await;
        })
    }
}

impl Drop for Process {
    /// The destructors of its tasks run after this, and must see their own machine.
    fn drop(&mut self) {
        self.enter();
    }
}

/// Gives the thread to a process.
fn enter(id: ProcessId, clock: u64) {
    let readings = world::with(|world| {
        world.current = id;
        let (conditions, elapsed) = (&world.machines[id.0].conditions, Duration::from_millis(clock));
        let offset = Duration::from_millis(conditions.clock_offset.unsigned_abs());
        let date = if conditions.clock_offset < 0 { DATE + elapsed - offset } else { DATE + elapsed + offset };
        Readings { monotonic: UPTIME + elapsed, date, free_bytes: conditions.free_bytes }
    });
    READINGS.set(Some(readings));
}
