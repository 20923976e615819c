//! Runs processes on simulated machines, in one thread and from one seed. It knows nothing of Quorate.
//!
//! Each process is a paused tokio runtime. Time advances in steps of one millisecond. In each step the [`network`]
//! delivers what is due, and then every process runs until it is idle. Computing takes no simulated time.
//!
//! - [`scheduler`] takes the steps
//! - [`host`] has the machines, and the faults of their processes, disks and clocks
//! - [`network`] is TCP
//! - [`disk`] has the files that a crash leaves
//! - [`world`] is the state of a run
//! - [`system`] and [`interpose`] are how processes reach all that, through `quorate-platform` and the C library
//!
//! A run is deterministic as long as other threads work only while the simulation's thread waits for them.

mod disk;
mod host;
mod interpose;
mod network;
mod scheduler;
mod system;
mod world;

pub use disk::Crash;
pub use host::{Conditions, Exit, Host};
pub use network::Link;
pub use scheduler::run;
pub use world::{now, trace_hash};
