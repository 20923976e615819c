//! Scans the existing rows of a table without a plan, to build, verify or repair indexes and to find orphaned rows.

pub(crate) mod disk_space;
pub(crate) mod index_build;
pub(crate) mod old_rows;
pub(crate) mod orphans;
pub(crate) mod repair;
pub(crate) mod verify;
