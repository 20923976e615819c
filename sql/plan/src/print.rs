//! Prints plans for EXPLAIN, and stored definitions as SQL.

pub mod explain;

mod definitions;
mod query;
