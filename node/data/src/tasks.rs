//! The work that a gateway does for a database besides its clients' statements: opening it, background tasks, backups,
//! restores, standbys and slot moves.

pub(crate) mod backup;
mod bulk_worker;
mod change_feed;
mod create_database;
mod disk_quota;
mod distribution;
mod dropped_rows;
mod indexes;
mod open;
mod outdated_objects;
mod placement_advisor;
mod sequence_bounds;
mod standby;
pub(crate) mod statistics;
pub(crate) mod table_restore;
