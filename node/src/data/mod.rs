//! What a data instance does: its elements, the way to the leaders of all replica sets, and databases for SQL sessions.

pub mod catalog;
pub mod database;
mod distribution;
mod duties;
pub mod element;
pub mod elements;
pub mod errors;
mod held_tables;
mod indexes;
mod membership;
mod program;
mod retention;
mod revival;
pub mod router;
pub mod transaction;
mod witness;
