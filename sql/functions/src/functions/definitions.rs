//! The lists of all declarations, by the feature level that introduced them.
//!
//! Binaries of level 2 lack everything in [`LEVEL_3`]. Until an upgrade is finalized, an expression that uses one of
//! those is neither pushed down nor stored in the catalog.

mod arrays;
mod dates;
mod math;
mod strings;
mod system;

use super::registry::definition::Definition;

pub(super) const LEVEL_2: &[&[Definition]] = &[
    super::operators::COMPARISONS,
    math::LEVEL_2,
    strings::LEVEL_2,
    dates::LEVEL_2,
    system::LEVEL_2,
    arrays::LEVEL_2,
    super::aggregate::LEVEL_2,
];

pub(super) const LEVEL_3: &[&[Definition]] = &[
    math::LEVEL_3,
    strings::LEVEL_3,
    dates::LEVEL_3,
    system::LEVEL_3,
    arrays::LEVEL_3,
    super::aggregate::LEVEL_3,
    super::bits::DEFINITIONS,
    super::enums::DEFINITIONS,
    super::extensions::DEFINITIONS,
    super::hstore::DEFINITIONS,
    super::json::DEFINITIONS,
    super::jsonpath::DEFINITIONS,
    super::network::DEFINITIONS,
    super::ordered_set::DEFINITIONS,
    super::ranges::DEFINITIONS,
    super::reg::DEFINITIONS,
    super::timetz::DEFINITIONS,
    super::trigram::DEFINITIONS,
];
