//! `quorate-torture`: clients run while faults are injected, and checkers then verify what the clients saw.
//!
//! In a [`run`], [`workload`]s use a database through [`client`]s while the [`nemesis`] injects faults into a [`grid`].
//! Its only output is a directory with the [`history`]. The [`verdict`] is computed from that alone, with [`check`],
//! and shown as a [`report`].
//!
//! The tool is a black-box test: it knows the binaries, their configuration and the wire protocol, and shares no logic
//! with the server. Its manual is `docs/operating/torture.md`.

mod backups;
pub mod check;
pub mod client;
pub mod edn;
pub mod grid;
pub mod history;
pub mod nemesis;
pub mod placement;
mod progress;
pub mod report;
pub mod run;
pub mod verdict;
pub mod workload;
