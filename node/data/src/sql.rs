//! The implementations of the SQL engine's database traits.

pub(crate) mod builtin;
pub(crate) mod database;
mod history;
mod slot_sizes;
