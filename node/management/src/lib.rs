//! The control plane: the state of a grid, the commands that change it, and the operators' service.
//!
//! The crate has four layers. Each imports only from those before it, and no files import each other in a cycle.
//! `tests/layers.rs` checks both rules.
//!
//! 1. [`model`]: the replicated state, and read-only queries on it.
//! 2. [`commands`]: the entries of the Raft log, their errors, and the state machine that applies them.
//! 3. [`planning`]: the next commands and each instance's desired state, computed from the model.
//! 4. [`service`]: the gRPC service and the status reports, over a trait that the server implements.
//!
//! The first three layers are pure functions of the log. Sockets, disks, clocks and Raft belong to the server.
//!
//! ```text
//! dbOpen ─▶ service proposes OpenDatabase ─▶ every replica applies it: the target is "open"
//!        ─▶ planning sends each instance its desired state ─▶ the instance opens its elements and reports
//!        ─▶ planning turns the report into commands ─▶ every replica applies them: dbStatus shows "opened"
//! ```
//!
//! Every message carries a whole state, not a change, so it may be lost or repeated.

pub mod model;

pub mod commands;

pub mod planning;

pub mod service;

#[cfg(test)]
mod testing;

pub use commands::{Command, ElementReport, Refused, Reply};
pub use model::disconnect::DisconnectMode;
pub use model::encoding::DecodeError;
pub use model::lifecycle::{Status, Target};
pub use model::{
    DatabaseNumber, ElementNumber, Instance, InstanceNumber, InstanceSpec, Millis, Model, NAME_BYTES_MAX, SetId,
};
pub use planning::reports::InstanceReport;
