//! Identifiers and their limits.

/// Number of an instance in its grid, from 1. Never reused.
pub type InstanceNumber = u32;

/// Number of a database in its grid, from 1. Never reused.
pub type DatabaseNumber = u32;

/// Names a replica set in its database, and with the database's number a Raft group: its id, from 1 and never reused,
/// and above [`ID_BITS`] its generation, which rises when it is bootstrapped again.
pub type SetId = u32;

/// Number of an element: a Raft node id, from 1. Never reused in its grid.
pub type ElementNumber = u64;

/// Milliseconds since 1970-01-01 UTC, by the proposer's clock. For display only: no decision depends on it.
pub type Millis = i64;

/// Bits of a [`SetId`] that stay when a set is bootstrapped again.
pub const ID_BITS: u32 = 20;

/// The id of a set without its generation.
#[must_use]
pub fn id_of(set: SetId) -> SetId {
    set & ((1 << ID_BITS) - 1)
}

/// Hash buckets of distribution keys in every database.
pub const SLOTS: usize = 4096;

/// Longest name of a grid, database, host or instance, in bytes. PostgreSQL's limit for names.
pub const NAME_BYTES_MAX: usize = 63;

/// Instance numbers have ten bits in transaction ids.
pub const INSTANCES_MAX: InstanceNumber = 1023;
