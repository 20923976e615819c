//! Transactions over replica sets: the multi-version store of an element, the leader's part of the protocol, and (in
//! `coordinator`) the gateway's part.
//!
//! Keys and values are bytes, the log and the network are traits: this crate knows no SQL and no consensus library. Read in
//! this order: [`protocol`] says what travels, [`traits`] what is asked of the world around, [`element`] the replica set's side,
//! [`coordinator`] the gateway's, [`distribution`] how rows get to other sets.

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
