//! Tests of replica sets on several hosts in one process. Each host has its own log, connections and state machines.
//!
//! Tests that depend on timeouts run in the simulator. The others use real threads and sockets.

#![allow(clippy::unwrap_used, reason = "in a test a panic is the report")]

mod elections;
mod handshakes;
mod impaired_hosts;
mod leases;
mod members;
mod peers;
mod replication;
mod snapshots;
mod stress;
mod support;

/// Runs a test in simulated time, over simulated sockets. `QUORATE_SEED` chooses another schedule.
fn simulate<F: Future<Output = ()> + 'static>(test: impl FnOnce() -> F + Send) {
    quorate_simulator::run(std::env::var("QUORATE_SEED").map_or(1, |seed| seed.parse().unwrap()), test);
}
