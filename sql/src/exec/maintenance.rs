//! Works through the existing rows of a table without a plan: builds, verifies and repairs indexes, and finds orphaned
//! rows.

pub(crate) mod index_build;
pub(crate) mod old_rows;
pub(crate) mod orphans;
pub(crate) mod repair;
pub(crate) mod verify;
