//! Layer 2: the entries of the management group's Raft log, and the state machine that applies them.
//!
//! Each subject has a module with its `Change` enum and its error type. [`Command`] and [`Refused`] wrap those. `apply`
//! has the only code that changes the model.

mod apply;
pub mod backup;
mod command;
pub mod databases;
pub mod distribution;
pub mod durability;
pub mod grid_restore;
pub mod keys;
pub mod managers;
mod refusal;
pub mod roles;
pub mod standby;
pub mod topology;
pub(crate) mod validation;

pub use command::{Command, ElementReport, Reply};
pub use refusal::Refused;
