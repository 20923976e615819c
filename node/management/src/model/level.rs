//! Feature levels, and the level at which each feature begins.
//!
//! A feature level names a set of on-disk and wire formats. The grid works at one level, and a binary supports every
//! level up to its newest. During a rolling upgrade all instances use the grid's level, so a downgrade is possible
//! until an operator finalizes the upgrade.

/// Number of a feature level, from 1.
pub type FeatureLevel = u32;

/// The level of the first released binaries, which know of no levels.
pub const FIRST_LEVEL: FeatureLevel = 1;

/// The feature level from which managers can change, and orders carry the model.
pub const GENERATIONS_LEVEL: FeatureLevel = 2;

/// The feature level of grid descriptions in backups, of `gridRestore`, and of the newer fields of
/// [`Job`](crate::model::backup::Job).
pub const GRID_BACKUP_LEVEL: FeatureLevel = 3;

/// The feature level of these changes, of [`Options`](crate::model::options::Options) and of the CREATEDB attribute.
pub const DATABASES_LEVEL: FeatureLevel = 3;

/// The feature level of [`History`](crate::model::history::History).
pub(crate) const HISTORY_LEVEL: FeatureLevel = 3;

pub(crate) fn first_level() -> FeatureLevel {
    FIRST_LEVEL
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(crate) fn is_first_level(level: &FeatureLevel) -> bool {
    *level == FIRST_LEVEL
}
