//! The lists of all declarations, by the feature level that introduced them.
//!
//! A binary lacks the declarations of higher levels. Until an upgrade is finalized, an expression that uses one of
//! those is neither pushed down nor stored in the catalog.

mod arrays;
mod dates;
mod math;
mod strings;
mod system;

use super::registry::definition::Definition;

/// Every declaration, with its feature level.
pub(super) fn all() -> impl Iterator<Item = (u32, &'static Definition)> {
    let levels = [(2, LEVEL_2), (3, LEVEL_3), (4, LEVEL_4), (5, LEVEL_5)].into_iter();
    levels.flat_map(|(level, lists)| lists.iter().copied().flatten().map(move |definition| (level, definition)))
}

const LEVEL_2: &[&[Definition]] = &[
    super::comparisons::COMPARISONS,
    math::LEVEL_2,
    strings::LEVEL_2,
    dates::LEVEL_2,
    system::LEVEL_2,
    arrays::LEVEL_2,
    super::aggregate::LEVEL_2,
    super::reg::LEVEL_2,
    super::routines::LEVEL_2,
];

const LEVEL_3: &[&[Definition]] = &[
    math::LEVEL_3,
    strings::LEVEL_3,
    dates::LEVEL_3,
    system::LEVEL_3,
    arrays::LEVEL_3,
    super::aggregate::LEVEL_3,
    super::acl_items::DEFINITIONS,
    super::bits::DEFINITIONS,
    super::describe::DEFINITIONS,
    super::text_search_objects::DEFINITIONS,
    super::enums::DEFINITIONS,
    super::extensions::DEFINITIONS,
    super::hstore::DEFINITIONS,
    super::json::DEFINITIONS,
    super::json::populate::DEFINITIONS,
    super::jsonpath::DEFINITIONS,
    super::network::DEFINITIONS,
    super::ordered_set::DEFINITIONS,
    super::ranges::DEFINITIONS,
    super::reg::DEFINITIONS,
    super::routines::LEVEL_3,
    super::text_search::DEFINITIONS,
    super::timetz::DEFINITIONS,
    super::trigram::DEFINITIONS,
];

const LEVEL_4: &[&[Definition]] = &[
    math::LEVEL_4,
    strings::LEVEL_4,
    dates::LEVEL_4,
    system::LEVEL_4,
    arrays::LEVEL_4,
    super::aggregate::LEVEL_4,
    super::input_checks::DEFINITIONS,
    super::json::LEVEL_4,
    super::jsonpath::sql_json::DEFINITIONS,
    super::server::DEFINITIONS,
    super::replication::DEFINITIONS,
    super::uuids::DEFINITIONS,
    super::fuzzy_match::DEFINITIONS,
    super::row_versions::DEFINITIONS,
    super::ltree::DEFINITIONS,
    super::unaccent::DEFINITIONS,
    super::vectors::VECTOR,
    super::vectors::HALFVEC,
    super::vectors::SPARSEVEC,
    super::vectors::DENSE_VECTOR,
    super::vectors::DENSE_HALFVEC,
    super::vectors::OTHERS,
];

/// The open level.
const LEVEL_5: &[&[Definition]] = &[
    math::LEVEL_5,
    super::aggregate::TRANSITIONS,
    super::extensions::intarray::DEFINITIONS,
    super::extensions::pgcrypto::encryption::DEFINITIONS,
    super::large_objects::DEFINITIONS,
    super::money::DEFINITIONS,
    super::points::DEFINITIONS,
    super::ranges::multiranges::DEFINITIONS,
    super::record_images::DEFINITIONS,
    super::reg::LEVEL_5,
    super::replication::LEVEL_5,
    super::routines::LEVEL_5,
    super::row_versions::LEVEL_5,
    super::sample::DEFINITIONS,
    super::statistics::COUNTERS,
    super::statistics::OTHERS,
    super::text_search::LEVEL_5,
    super::xml::DEFINITIONS,
];

#[cfg(test)]
mod tests {
    use quorate_sql_types::corrections::Semantics;

    /// A grid's level is compared as `Semantics`, which cannot tell the levels above `Semantics::CURRENT` apart.
    #[test]
    fn no_declaration_is_newer_than_the_current_semantics() {
        let newest = super::all().map(|(level, _)| level).max().unwrap();
        assert!(newest <= Semantics::CURRENT.level(), "raise Semantics::CURRENT to {newest}");
    }
}
