//! The schemas, tables, sequences and types of a database, as one immutable value per version.
//!
//! A [`Catalog`] is shared by `Arc` and never changes. DDL derives a new one, which shares all unchanged parts, and
//! hands it to the transaction. The server stores one row per object ([`ObjectDescriptor`]).

mod acl;
mod address;
mod constraint;
pub mod definition;
mod dependency;
mod edit;
mod encoding;
mod extension;
mod index;
mod inheritance;
mod keys;
mod labels;
pub mod large_objects;
mod lookup;
mod object;
pub mod oids;
mod outdated;
mod partition;
mod pinned;
mod policy;
pub mod predefined_roles;
mod publication;
mod roles;
mod routine;
mod schema;
mod search_path;
mod sequence;
mod shadow_table;
mod staged_roles;
mod table;
mod table_parts;
pub mod temporary;
pub mod testing;
mod text_search;
mod trigger;
mod user_cast;
mod user_collation;
mod user_type;
mod versions;
mod view;

use std::sync::Arc;

use rpds::{ListSync, RedBlackTreeMapSync, RedBlackTreeSetSync};

pub use acl::DatabaseAcl;
pub use acl::{Acl, AclItem, system_table_acl};
pub use address::{Address, Comments, Part};
pub use constraint::{Constraint, Link};
pub use dependency::{Dependency, DependencyKind};
pub use edit::{ExpressionKind, check_key_types};
pub use extension::{AVAILABLE_EXTENSIONS, AvailableExtension, Extension, PLPGSQL};
pub use index::{
    ExclusionOperator, Index, IndexKey, IndexPlacement, OperatorClass, Role, Statistics, TermKind, entry_value,
    split_entry_value,
};
pub use index::{IntervalKey, RangeOperator, interval_key};
pub use keys::show_values;
pub use labels::{LabelEntry, Labels, MAX_LABELS};
pub use object::{NameRow, Object, ObjectDescriptor, TableStatistics};
pub use outdated::{OutdatedKind, OutdatedObject};
pub use partition::range_end;
pub use pinned::{PinnedColumn, PinnedLiteral, PinnedName, PinnedNames};
pub use publication::{Publication, PublishedActions, PublishedAs};
pub use roles::{GridRole, Rights, Roles, RolesChange};
pub use roles::{permission_denied, undefined_role};
pub use routine::{
    AggregateDefinition, Composition, Estimate, Routine, RoutineParameter, SignatureType, SupportingFunction,
};
pub use schema::{PUBLIC, SYSTEM_SCHEMAS, Schema, SchemaName, system_schema, undefined_schema};
pub use search_path::SearchPath;
pub use sequence::Sequence;
pub use sequence::SequenceParams;
pub use shadow_table::{NewPlacement, ShadowTable};
pub use staged_roles::StagedRoles;
pub use table::{Column, Distribution, PrimaryKey, Table};
pub use table_parts::{
    BoundValue, BuiltInTrigger, Check, ForeignKey, Inheritance, Membership, Partition, PartitionKey, PartitionParent,
    Partitioning, Policy, PolicyCondition, Reference, Trigger, Updatability, View,
};
pub use text_search::{
    DictionaryTemplate, TextSearchDefinition, TextSearchObject, TokenMapping, UNACCENT, UNACCENT_DICTIONARY,
};
pub use user_cast::{CastDefinition, UserCast};
pub use user_collation::UserCollation;
pub use user_type::{
    CatalogType, TypeDefinition, TypeKind, hides_user_types, text_in_new_version, undefined_type, user_type_of,
};
pub use view::WritableEvents;

use crate::parse::ddl::RelationKind;

/// Slots of a distribution map.
pub use crate::key::SLOTS;
/// The slot of the tables that are stored whole in one replica set. Notifications and the records of builds are there
/// too.
pub const HOME_SLOT: u16 = 0;
/// Most columns of a table.
pub const MAX_COLUMNS: usize = 1600;

/// All objects of a database at one moment. Cloning takes constant time.
#[derive(Clone, Debug)]
pub struct Catalog {
    version: u64,
    /// Differs between any two catalogs of this process whose content may differ.
    stamp: u64,
    objects: RedBlackTreeMapSync<u32, Object>,
    acl: Arc<DatabaseAcl>,
    /// The initial schema has no row of its own, and takes its privileges from `acl`.
    has_implicit_schema: bool,
    schema_ids: RedBlackTreeMapSync<String, u32>,
    /// By schema, name and OID. The OID is part of the key because primary keys may share a name.
    relations: RedBlackTreeMapSync<(u32, String, u32), RelationKind>,
    /// The user-defined types by schema, name and id.
    types: RedBlackTreeMapSync<(u32, String, u32), ()>,
    /// The routines by schema, name and id.
    routines: RedBlackTreeMapSync<(u32, String, u32), ()>,
    /// The ids of the installed extensions.
    extensions: RedBlackTreeMapSync<String, u32>,
    /// The ids of the user-defined collations.
    collations: RedBlackTreeMapSync<String, u32>,
    /// The ids of the user-defined casts, by the OIDs of their source and target types.
    casts: RedBlackTreeMapSync<(u32, u32), u32>,
    /// The text search configurations and dictionaries by schema, name and id.
    text_search: RedBlackTreeMapSync<(u32, String, u32), ()>,
    /// The ids of the publications.
    publications: RedBlackTreeMapSync<String, u32>,
    /// The table of each constraint, by schema, name and id.
    constraints: RedBlackTreeMapSync<(u32, String, u32), u32>,
    /// The table of each index, constraint, trigger and policy, by OID.
    parts: RedBlackTreeMapSync<u32, u32>,
    /// Pairs of a [`NameRow`]'s id and an object that it lists.
    name_rows: RedBlackTreeSetSync<(u32, u32)>,
    /// Pairs of a dependent object and the object that it depends on.
    references: RedBlackTreeSetSync<(u32, u32)>,
    /// The same pairs, reversed.
    referrers: RedBlackTreeSetSync<(u32, u32)>,
    /// The edits since it was read from storage, the newest first.
    edits: ListSync<Edit>,
}

/// One call of [`Catalog::with`] or [`Catalog::without`].
#[derive(Debug)]
struct Edit {
    /// The stamp of the catalog that was edited.
    base: u64,
    /// The ids of the rows that may have changed.
    rows: Vec<u32>,
}

#[cfg(test)]
mod tests {
    use super::testing::table;
    use super::*;
    use crate::corrections::Semantics;
    use crate::parse::ddl::Generated;

    #[test]
    fn a_table_descriptor_round_trips() {
        let plain = table(7, "t");
        let mut constrained = plain.clone();
        constrained.indexes.extend(plain.row_index());
        constrained.columns[1].generated = Some(Generated::Stored);
        let mut corrected = constrained.clone();
        (corrected.indexes[0].semantics, corrected.indexes[0].replaces) = (Semantics::CURRENT, Some(9));
        corrected.columns[1].semantics = Semantics::CURRENT;
        for (form, table) in [(1, plain), (2, constrained), (6, corrected)] {
            let table = ObjectDescriptor::Table(table);
            assert_eq!(table.encode(2)[0], form);
            assert_eq!(ObjectDescriptor::decode(&table.encode(3)).as_ref(), Ok(&table));
            assert_eq!(ObjectDescriptor::decode(&table.encode(2)), Ok(table));
        }
    }

    #[test]
    fn a_damaged_descriptor_is_refused() {
        let mut bad = table(7, "t");
        bad.distribution = Distribution::Hash(vec![1]);
        assert_eq!(
            ObjectDescriptor::decode(&ObjectDescriptor::Table(bad).encode(3))
                .map_err(|error| error.code.as_str().to_owned()),
            Err("XX001".to_owned())
        );
        assert!(ObjectDescriptor::decode(&[]).is_err());
        assert!(ObjectDescriptor::decode(&[9, 9]).is_err());
    }
}
