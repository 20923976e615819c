//! The Raft log of an instance: one RocksDB database with the entries and votes of all its groups.
//!
//! One writer thread takes the appends, votes, truncations and purges of all groups from one queue. Operations that are
//! queued together share one batch and one fsync (group commit). Their callbacks run in order, after the fsync. Only
//! *relaxed* groups, whose entries may be acknowledged before they are synced, can skip the fsync (see `unsynced`).
//!
//! Invariants (see also [`LogStore::check`]):
//!
//! - The writes of one group become durable in the order in which openraft issued them. A vote is durable before it is
//!   acknowledged, and so is every earlier write.
//! - An entry is readable as soon as `append` returns, because it stays in memory at least until it is flushed.
//! - There are no holes: the entries are consecutive from the last purged one to the last one.
//!
//! A purge deletes entries one by one, because range tombstones would slow down every later read. Any disk error aborts
//! the process through [`crate::fatal()`], because a replica that cannot trust its log must not continue. The process
//! also aborts if the log's files are removed (see `files`).

mod blobs;
mod damage;
mod files;
mod group;
mod lease_marker;
mod preallocation;
mod store;
#[cfg(test)]
mod tests;
mod torn_write;
mod unsynced;
mod writer;

pub use damage::recorded_damage;
pub use group::GroupLog;
pub use store::{LogOptions, LogStore};
