//! Read-only methods of the model, by subject. They serve both commands and planning.

mod access;
mod backups;
pub(crate) mod databases;
mod durability;
mod placement;
mod shape;
mod topology;
