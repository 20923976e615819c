//! The stored rows of the catalog: a byte that names the format, then the content.
//!
//! From feature level 3 on, every object is written as a descriptor ([`descriptor`]). Below, tables and sequences keep
//! the formats that earlier releases read ([`positional`]). A row changes its format only when DDL rewrites it.

mod descriptor;
mod positional;

use quorate_levels::Feature;

use super::{DatabaseAcl, Extension, ObjectDescriptor, Role, Schema, SchemaName, Table, oids};
use crate::catalog::SignatureType;
use crate::corrections::Semantics;
use crate::error::Error;
use crate::types::Type;
use positional::{take, write};

const TABLE: u8 = 1;
/// As [`TABLE`], followed by what serde skips there.
const CONSTRAINED_TABLE: u8 = 2;
const SEQUENCE: u8 = 3;
const STATISTICS: u8 = 4;
const ACL: u8 = 5;
/// As [`CONSTRAINED_TABLE`], with the semantics of its expressions before the privileges.
const TABLE_WITH_SEMANTICS: u8 = 6;
const DESCRIPTOR: u8 = 7;
const NAMES: u8 = 8;
const INITIAL_SCHEMA_DROPPED: u8 = 9;
/// As [`ACL`], followed by what serde skips there.
const EXTENDED_ACL: u8 = 12;
/// As [`DESCRIPTOR`], for a table whose placement depends on fields that earlier binaries would ignore.
const PLACED_DESCRIPTOR: u8 = 10;

fn feature_of_level_2(table: &Table) -> Option<&'static str> {
    let features = [
        (!table.indexes.is_empty(), "an index, a unique constraint or a foreign key"),
        (!table.foreign_keys.is_empty() || !table.references.is_empty(), "a foreign key"),
        (!table.acl.is_empty(), "a privilege"),
        (!table.checks.is_empty(), "a check constraint"),
        (table.shadow_table.is_some(), "changing the type of a column online"),
        (table.columns.iter().any(|column| column.generated.is_some()), "a generated column"),
    ];
    features.into_iter().find_map(|(there, name)| there.then_some(name))
}

impl Table {
    /// Whether a column has a byte order whose name says which letters have a case.
    fn has_case_rules(&self) -> bool {
        let mut names = self.columns.iter().filter_map(|column| column.collation.as_deref());
        names.any(|name| crate::parse::is_ascii_collation(name) || name == crate::parse::UNICODE_BYTE_ORDER)
    }

    /// The kind of column, key or other part in it that binaries below feature level 3 lack, for the refusal.
    pub fn column_feature_of_level_3(&self) -> Option<&'static str> {
        let index_keys = self.indexes.iter().flat_map(|index| &index.keys).map(|key| &key.ty);
        let keys = || index_keys.clone().chain(self.key_columns().iter().map(|column| &self.columns[*column].ty));
        let changed = self.shadow_table.iter().map(|shadow_table| &shadow_table.ty);
        let features = [
            (self.indexes.iter().any(|index| index.method != Default::default()), "this index method"),
            (self.layout.iter().chain(keys()).chain(changed).any(|ty| ty.feature_level() >= 3), "this column type"),
            (keys().any(|ty| ty.element().is_some()), "an array in a key or index"),
            (self.columns.iter().any(|column| column.collation.is_some()), "an ICU collation"),
            (self.view.is_some(), "a view"),
            (self.needs_home_placement(), "this placement"),
            (self.partitioning.is_some() || self.parent.is_some(), "a partitioned table"),
            (!self.triggers.is_empty() || !self.disabled_foreign_keys.is_empty(), "a trigger"),
            (!self.policies.is_empty() || self.row_security || self.forces_row_security, "row-level security"),
            (!self.uses.is_empty(), "a call of a user-defined function"),
        ];
        features.into_iter().find_map(|(is_used, name)| is_used.then_some(name))
    }
}

impl ObjectDescriptor {
    /// The id under which it is stored.
    pub fn id(&self) -> u32 {
        match self {
            ObjectDescriptor::Table(table) => table.id,
            ObjectDescriptor::Sequence(sequence) => sequence.id,
            ObjectDescriptor::Statistics(statistics) => oids::index(statistics.table),
            ObjectDescriptor::Acl(_) => DatabaseAcl::ID,
            ObjectDescriptor::Schema(schema) => schema.id,
            ObjectDescriptor::InitialSchemaDropped => Schema::INITIAL,
            ObjectDescriptor::Names(names) => names.id,
            ObjectDescriptor::Type(definition) => definition.shape.id,
            ObjectDescriptor::Extension(extension) => extension.id,
            ObjectDescriptor::Routine(routine) => routine.id,
            ObjectDescriptor::Publication(publication) => publication.id,
            ObjectDescriptor::Collation(collation) => collation.id,
            ObjectDescriptor::Cast(cast) => cast.id,
            ObjectDescriptor::TextSearch(object) => object.id,
        }
    }

    /// The id of the row that must be decoded together with this one: a table's statistics, or the reverse.
    pub fn companion(id: u32) -> Option<u32> {
        (!oids::is_name_row(id)).then(|| oids::table_of_index(id).unwrap_or(oids::index(id)))
    }

    /// For a table, a copy that is `versions` later, so that statements planned with this one are planned again.
    pub fn with_version_bump(self, versions: u32) -> Option<ObjectDescriptor> {
        let ObjectDescriptor::Table(table) = self else { return None };
        Some(ObjectDescriptor::Table(Table { version: table.version + versions, ..table }))
    }

    /// The feature in it that needs feature level 2, for the error message.
    pub fn feature_of_level_2(&self) -> Option<&'static str> {
        match self {
            ObjectDescriptor::Table(table) => feature_of_level_2(table),
            ObjectDescriptor::Sequence(_) => Some("a sequence"),
            ObjectDescriptor::Statistics(_) => Some("ANALYZE"),
            ObjectDescriptor::Acl(_) => Some("a privilege"),
            ObjectDescriptor::Schema(_) | ObjectDescriptor::InitialSchemaDropped | ObjectDescriptor::Names(_) => None,
            ObjectDescriptor::Type(_)
            | ObjectDescriptor::Extension(_)
            | ObjectDescriptor::Routine(_)
            | ObjectDescriptor::Collation(_)
            | ObjectDescriptor::Cast(_)
            | ObjectDescriptor::TextSearch(_)
            | ObjectDescriptor::Publication(_) => None,
        }
    }

    /// The feature in it that the formats below [`Feature::Descriptors`] cannot store, for the refusal.
    pub fn feature_of_level_3(&self) -> Option<&'static str> {
        let (schema, comments) = match self {
            ObjectDescriptor::Table(table) => (&table.schema, &table.comments),
            ObjectDescriptor::Sequence(sequence) => (&sequence.schema, &sequence.comments),
            ObjectDescriptor::Statistics(_) => return None,
            ObjectDescriptor::Acl(acl) => return acl.names_routines().then_some("a default privilege on functions"),
            ObjectDescriptor::Routine(_) => return Some("a function or procedure"),
            ObjectDescriptor::Publication(_) => return Some("a publication"),
            ObjectDescriptor::Collation(_) => return Some("a collation"),
            ObjectDescriptor::Cast(_) => return Some("a cast"),
            ObjectDescriptor::TextSearch(object) => return Some(object.kind().noun()),
            ObjectDescriptor::Type(_) => return Some("a user-defined type"),
            ObjectDescriptor::Extension(_) => return Some("an extension"),
            ObjectDescriptor::Schema(_) | ObjectDescriptor::InitialSchemaDropped | ObjectDescriptor::Names(_) => {
                return Some("a schema");
            }
        };
        let of_columns =
            if let ObjectDescriptor::Table(table) = self { table.column_feature_of_level_3() } else { None };
        let of_schema = (*schema != SchemaName::default()).then_some("a schema");
        of_schema.or((!comments.is_empty()).then_some("a comment")).or(of_columns)
    }

    /// A type in it that binaries below [`Feature::MoreTypes`] lack.
    pub fn type_of_level_5(&self) -> Option<&Type> {
        let shape = match self {
            ObjectDescriptor::Table(table) => table,
            ObjectDescriptor::Type(definition) => &definition.shape,
            ObjectDescriptor::Routine(routine) => {
                let declared = routine.parameters.iter().map(|it| &it.ty).chain([&routine.result]);
                return declared.chain(routine.aggregate().map(|it| &it.state)).find_map(|ty| match ty {
                    SignatureType::BuiltIn(ty) if ty.feature_level() >= Feature::MoreTypes.level() => Some(ty),
                    _ => None,
                });
            }
            _ => return None,
        };
        let keys = shape.indexes.iter().flat_map(|index| &index.keys).map(|key| &key.ty);
        let partition_keys = shape.partitioning.iter().flat_map(|it| &it.keys).map(|key| &key.ty);
        let mut all =
            shape.layout.iter().chain(keys).chain(partition_keys).chain(shape.shadow_table.iter().map(|it| &it.ty));
        all.find(|ty| ty.feature_level() >= Feature::MoreTypes.level())
    }

    /// The lowest feature level at which every binary can decode a stored row.
    pub fn feature_level_of(row: &[u8]) -> u32 {
        match row.first() {
            Some(&TABLE) => 1,
            Some(&EXTENDED_ACL) => Feature::GrantOptions.level(),
            Some(&PLACED_DESCRIPTOR) => Feature::HomePlacement.level(),
            Some(&ACL) if ObjectDescriptor::decode(row).is_ok_and(|acl| acl.feature_of_level_3().is_some()) => 3,
            Some(&(CONSTRAINED_TABLE | SEQUENCE | STATISTICS | ACL)) => 2,
            _ => 3,
        }
    }

    /// The lowest feature level at which every binary can decode a stored row, and computes the same index entries,
    /// checks and generated columns from it.
    pub fn feature_level_to_use(row: &[u8]) -> u32 {
        let to_decode = ObjectDescriptor::feature_level_of(row);
        let table = match ObjectDescriptor::decode(row) {
            Ok(any) if any.type_of_level_5().is_some() => return Feature::MoreTypes.level(),
            Ok(ObjectDescriptor::Table(table)) => table,
            Ok(ObjectDescriptor::Extension(extension)) => {
                return Extension::available(&extension.name).map_or(to_decode, |it| it.feature_level);
            }
            Ok(ObjectDescriptor::Type(ty)) if ty.is_of_ranges() => return Feature::UserRanges.level(),
            Ok(ObjectDescriptor::Routine(it)) if it.is_range_constructor() => return Feature::UserRanges.level(),
            Ok(ObjectDescriptor::Routine(routine)) if routine.composition.is_some() => {
                return Feature::AggregatesAndOperators.level();
            }
            Ok(ObjectDescriptor::Type(ty)) if ty.shape.has_case_rules() => return Feature::CaseRules.level(),
            Ok(ObjectDescriptor::Publication(_)) => return Feature::LogicalReplication.level(),
            Ok(ObjectDescriptor::Collation(_)) => return Feature::UserCollations.level(),
            Ok(ObjectDescriptor::Cast(_)) => return Feature::UserCasts.level(),
            Ok(ObjectDescriptor::TextSearch(_)) => return Feature::UserTextSearch.level(),
            _ => return to_decode,
        };
        let mut built_in = table.triggers.iter().filter_map(|trigger| trigger.built_in());
        let updates_vector = built_in.any(|function| function != super::BuiltInTrigger::SuppressRedundantUpdates);
        let features = [
            (Feature::LogicalReplication, table.replica_identity != Default::default()),
            (Feature::ExclusionConstraints, table.indexes.iter().any(|index| index.role == Role::Exclusion)),
            (Feature::Inheritance, table.is_in_inheritance_tree()),
            (Feature::TypedTables, table.of_type().is_some()),
            (Feature::PartitionedReferences, table.is_partitioned() && !table.references.is_empty()),
            (Feature::UnenforcedConstraints, table.constraints().any(|it| !it.is_enforced())),
            (Feature::TextSearchTriggers, updates_vector),
            (Feature::IntervalKeys, table.stored_indexes().any(|index| index.has_interval_keys)),
            (Feature::CaseRules, table.has_case_rules()),
        ];
        let used = features.into_iter().filter(|(_, is_used)| *is_used);
        let to_decode = used.map(|(feature, _)| feature.level()).fold(to_decode, u32::max);
        let of_indexes = table.stored_indexes().map(|index| index.semantics);
        let of_checks = table.checks.iter().map(|check| check.semantics);
        let all = of_indexes.chain(of_checks).chain(table.columns.iter().map(|column| column.semantics));
        all.filter(|semantics| *semantics != Semantics::default()).map(Semantics::level).fold(to_decode, u32::max)
    }

    /// The on-disk format in a grid at this feature level. It never loses content, so it may need a higher level.
    pub fn encode(&self, level: u32) -> Vec<u8> {
        let is_positional = level < Feature::Descriptors.level() && self.feature_of_level_3().is_none();
        match self {
            ObjectDescriptor::Table(table) if is_positional => positional::encode_table(table),
            ObjectDescriptor::Sequence(sequence) if is_positional => positional::encode_sequence(sequence),
            ObjectDescriptor::Table(table) => descriptor::encode_table(table),
            ObjectDescriptor::Sequence(sequence) => descriptor::encode_sequence(sequence),
            ObjectDescriptor::Schema(schema) => descriptor::encode_schema(schema),
            ObjectDescriptor::Type(definition) => descriptor::encode_type(definition),
            ObjectDescriptor::Extension(extension) => descriptor::encode_extension(extension),
            ObjectDescriptor::Routine(routine) => descriptor::encode_routine(routine),
            ObjectDescriptor::Publication(publication) => descriptor::encode_publication(publication),
            ObjectDescriptor::Collation(collation) => descriptor::encode_collation(collation),
            ObjectDescriptor::Cast(cast) => descriptor::encode_cast(cast),
            ObjectDescriptor::TextSearch(object) => descriptor::encode_text_search(object),
            ObjectDescriptor::Acl(acl) => match acl.extension() {
                Some(extension) => write(EXTENDED_ACL, &(acl, extension, &acl.comment, acl.captures_changes)),
                None => write(ACL, acl),
            },
            ObjectDescriptor::Statistics(statistics) => write(STATISTICS, statistics),
            ObjectDescriptor::Names(names) => write(NAMES, names),
            ObjectDescriptor::InitialSchemaDropped => vec![INITIAL_SCHEMA_DROPPED],
        }
    }

    /// Decodes a stored row.
    ///
    /// # Errors
    /// XX001 if the bytes are invalid.
    pub fn decode(mut bytes: &[u8]) -> Result<ObjectDescriptor, Error> {
        let descriptor = match take(&mut bytes)? {
            form @ (TABLE | CONSTRAINED_TABLE | TABLE_WITH_SEMANTICS) => {
                ObjectDescriptor::Table(positional::decode_table(form, bytes)?)
            }
            SEQUENCE => ObjectDescriptor::Sequence(positional::decode_sequence(bytes)?),
            STATISTICS => ObjectDescriptor::Statistics(take(&mut bytes)?),
            ACL => ObjectDescriptor::Acl(take(&mut bytes)?),
            EXTENDED_ACL => {
                let acl = take::<DatabaseAcl>(&mut bytes)?.extended(take(&mut bytes)?);
                ObjectDescriptor::Acl(DatabaseAcl {
                    comment: if bytes.is_empty() { None } else { take(&mut bytes)? },
                    captures_changes: !bytes.is_empty() && take(&mut bytes)?,
                    ..acl
                })
            }
            DESCRIPTOR | PLACED_DESCRIPTOR => descriptor::decode(bytes)?,
            NAMES => ObjectDescriptor::Names(take(&mut bytes)?),
            INITIAL_SCHEMA_DROPPED if bytes.is_empty() => ObjectDescriptor::InitialSchemaDropped,
            _ => return Err(Error::corrupted("a catalog row has an unknown format")),
        };
        if let ObjectDescriptor::Table(table) = &descriptor {
            table.check()?;
        }
        Ok(descriptor)
    }
}
