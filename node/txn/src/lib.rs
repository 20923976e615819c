//! Transactions over replica sets: an element's multi-version store, and both sides of the transaction protocol.
//!
//! Keys and values are bytes, and the log and the network are traits, so this crate knows no SQL and no consensus
//! library. Start with [`protocol`] for the messages and [`traits`] for the environment. Then read [`element`] for the
//! replica set's side, [`coordinator`] for the gateway's side, and [`distribution`] for moving rows between sets.
//!
//! Comments cite the numbered rules of `docs/internals/transactions.md`. "Set" is short for replica set, and "global
//! snapshot" for global read snapshot. The modules below are grouped in layers, and each uses only earlier groups.

pub mod clock;
pub mod failpoint;
mod faults;
#[cfg(test)]
mod rng;

mod codec;
pub mod protocol;

pub mod traits;

pub mod store;

mod command;

pub mod apply;
pub mod coordinator;

pub mod distribution;
pub mod element;

#[cfg(test)]
mod sim;

pub use apply::{AppliedEntry, FatalError};
pub use command::may_skip_fsync;
pub use element::{ElementStatus, InjectedFaults, Options, ReclaimScope, ReplicaSet, Retention, RowsHash};
pub use store::kv::MemoryDisk;
pub use store::rocks::StoreMemory;
pub use store::{StoreError, StoreLocation};
