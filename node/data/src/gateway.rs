//! The work that a gateway does for a database besides its clients' statements: opening it, background tasks, backups,
//! restores and slot moves.

mod advice;
pub(crate) mod backup;
mod creation;
mod distribution;
mod dropped;
mod feed;
mod indexes;
mod open;
mod outdated;
mod sequence_bounds;
pub(crate) mod statistics;
