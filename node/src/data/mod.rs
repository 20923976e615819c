//! What a data instance does: its elements, the way to the leaders of all replica sets, and databases for SQL sessions.

mod activity;
pub mod backup;
pub mod catalog;
mod compaction;
pub mod database;
mod distribution;
mod dropped;
mod durability;
mod duties;
pub mod element;
pub mod elements;
mod epochs;
pub mod errors;
pub mod gateways;
mod held_tables;
mod indexes;
mod membership;
mod optimism;
mod outcomes;
mod program;
mod retention;
mod revival;
pub mod roles;
pub mod router;
mod strain;
pub mod transaction;
mod witness;
