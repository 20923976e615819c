//! One element's store as a Raft state machine, its system rows, and its use of the disk.

pub(crate) mod activity;
pub(crate) mod affinity;
pub(crate) mod catalog;
pub(crate) mod compaction;
mod damage;
pub(crate) mod disk;
pub(crate) mod disk_quota;
pub(crate) mod element;
mod offload;
pub(crate) mod pushdown;
pub(crate) mod retention;
pub(crate) mod witness;
