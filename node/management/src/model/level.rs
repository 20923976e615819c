//! Serialization of feature levels. The first level is omitted, because release 0.1 has no such field.

use quorate_levels::{FIRST_LEVEL, FeatureLevel};

pub(crate) fn first_level() -> FeatureLevel {
    FIRST_LEVEL
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(crate) fn is_first_level(level: &FeatureLevel) -> bool {
    *level == FIRST_LEVEL
}
