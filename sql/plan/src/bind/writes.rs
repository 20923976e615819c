//! Binds the statements that write rows, and the tables that they write.

pub(crate) mod assignment;
pub(crate) mod changes;
pub(crate) mod copy;
pub(crate) mod create_as;
mod current_of;
pub(crate) mod partitions;
pub(crate) mod triggers;
pub(crate) mod upsert;
pub(crate) mod values;

mod merge;
mod parts;
mod returning;
mod target;
