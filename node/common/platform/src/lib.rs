//! Sockets and threads: the parts of the operating system that the deterministic simulation replaces. Also the
//! runner of background [`Tasks`], [`retry()`], and the deadlock detectors' [`find_cycle`].
//!
//! Everything here does the ordinary thing, unless a [`simulation::Simulator`] is installed on the calling thread.
//! The choice is made at run time, so the simulation runs the same compiled code as a server. Clocks, random numbers
//! and `fsync` need no wrapper: the simulator replaces them in the C library.
//!
//! Server code must open sockets and start threads through this crate. `tests/tests/tidy.rs` checks that.

mod graph;
mod net;
mod pending;
mod retry;
pub mod simulation;
mod tasks;

use std::num::NonZeroUsize;
use std::pin::Pin;
use std::time::Duration;

pub use graph::{find_cycle, reachable};
pub use net::{Listener, Socket};
pub use pending::PendingConnections;
pub use retry::{Backoff, Pause, RetryPolicy, retry, retry_with_timer};
use simulation::installed;
pub use tasks::{OnPanic, TaskResult, TaskStatus, Tasks};
use tokio::task::JoinHandle;

/// Whether the calling thread runs a simulation. It must then not leave work to other threads.
pub fn is_simulated() -> bool {
    installed().is_some()
}

/// Runs blocking work, such as file I/O, off the runtime's threads. In a simulation it runs on the only thread, after
/// the delay of the host's disk.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    match installed() {
        None => tokio::task::spawn_blocking(work),
        Some(_) => tokio::spawn(async move {
            simulation::disk_delay().await;
            work()
        }),
    }
}

/// Runs `work` on a new thread. In a simulation it runs before this returns, so it must not wait for its caller.
pub fn spawn_thread(work: impl FnOnce() + Send + 'static) {
    if is_simulated() { work() } else { drop(std::thread::spawn(work)) }
}

/// Blocks the calling thread. In a simulation the process is suspended for that time instead.
#[allow(clippy::disallowed_methods, reason = "the caller waits for time itself")]
pub fn block_for(time: Duration) {
    match installed() {
        None => std::thread::sleep(time),
        Some(simulator) => simulator.suspend(time),
    }
}

/// Sleeps on the runtime's clock. Unlike tokio's own sleep, it also ends in a task that has used up its cooperative
/// budget, as a statement does that never waits.
pub fn sleep(duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(tokio::task::coop::unconstrained(tokio::time::sleep(duration)))
}

/// The number of cores that the process may use. It is fixed in a simulation, so that a seed replays on any machine.
pub fn cores() -> usize {
    if is_simulated() { 2 } else { std::thread::available_parallelism().map_or(1, NonZeroUsize::get) }
}

/// An id that changes whenever the machine boots, if the system has one.
pub fn boot_id() -> Option<String> {
    if let Some(simulator) = installed() {
        return Some(simulator.boot_id());
    }
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned()).filter(|id| !id.is_empty())
}
