//! The stored rows of the catalog: a byte that names the format, then the content.
//!
//! From feature level 3 on, every object is written as a descriptor ([`descriptor`]). Below, tables and sequences keep
//! the formats that earlier releases read ([`positional`]). A row changes its format only when DDL rewrites it.

mod descriptor;
mod positional;

use std::sync::Arc;

use quorate_levels::Feature;
use serde::{Deserialize, Serialize};

use super::{
    DatabaseAcl, Extension, Publication, Role, Routine, Schema, SchemaName, Sequence, Statistics, Table,
    TypeDefinition, oids,
};
use crate::corrections::Semantics;
use crate::error::Error;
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

/// What one row of the catalog describes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Description {
    /// A table with its indexes and constraints.
    Table(Table),
    /// A sequence.
    Sequence(Sequence),
    /// Stored under an id behind those of all tables.
    Statistics(TableStatistics),
    /// The privileges that are not about single relations.
    Acl(DatabaseAcl),
    /// A schema.
    Schema(Schema),
    /// Takes the place of the initial schema's row, whose absence means that the schema exists.
    InitialSchemaDropped,
    /// The objects that have a name.
    Names(NameRow),
    /// An enum, a composite type or a domain.
    Type(TypeDefinition),
    /// An installed extension.
    Extension(Extension),
    /// A function or a procedure.
    Routine(Box<Routine>),
    /// A publication, without its tables.
    Publication(Publication),
}

/// The schemas, tables and sequences whose names hash to one id ([`oids::name_row`]).
///
/// The row changes whenever such a name is taken or released. A statement that relies on the absence of a name compares
/// the row like that of a table. Only the change matters: objects from below feature level 3 are in no stored row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameRow {
    pub(super) id: u32,
    pub(super) objects: Vec<u32>,
}

/// What ANALYZE found of the indexes of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStatistics {
    pub(super) table: u32,
    pub(super) by_index: Vec<(u32, Arc<Statistics>)>,
}

fn feature_of_level_2(table: &Table) -> Option<&'static str> {
    let features = [
        (!table.indexes.is_empty(), "an index, a unique constraint or a foreign key"),
        (!table.foreign_keys.is_empty() || !table.references.is_empty(), "a foreign key"),
        (!table.acl.is_empty(), "a privilege"),
        (!table.checks.is_empty(), "a check constraint"),
        (table.successor.is_some(), "changing the type of a column online"),
        (table.columns.iter().any(|column| column.generated.is_some()), "a generated column"),
    ];
    features.into_iter().find_map(|(there, name)| there.then_some(name))
}

impl Table {
    /// The kind of column, key or other part in it that binaries below feature level 3 lack, for the refusal.
    pub fn column_feature_of_level_3(&self) -> Option<&'static str> {
        let index_keys = self.indexes.iter().flat_map(|index| &index.keys).map(|key| &key.ty);
        let keys = || index_keys.clone().chain(self.key_columns().iter().map(|column| &self.columns[*column].ty));
        let changed = self.successor.iter().map(|successor| &successor.ty);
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

impl Description {
    /// The id under which it is stored.
    pub fn id(&self) -> u32 {
        match self {
            Description::Table(table) => table.id,
            Description::Sequence(sequence) => sequence.id,
            Description::Statistics(statistics) => oids::index(statistics.table),
            Description::Acl(_) => DatabaseAcl::ID,
            Description::Schema(schema) => schema.id,
            Description::InitialSchemaDropped => Schema::INITIAL,
            Description::Names(names) => names.id,
            Description::Type(definition) => definition.shape.id,
            Description::Extension(extension) => extension.id,
            Description::Routine(routine) => routine.id,
            Description::Publication(publication) => publication.id,
        }
    }

    /// The id of the row that must be decoded together with this one: a table's statistics, or the reverse.
    pub fn companion(id: u32) -> Option<u32> {
        (!oids::is_name_row(id)).then(|| oids::table_of_index(id).unwrap_or(oids::index(id)))
    }

    /// Of a table, the same so many versions later: whoever has planned with this one has to plan again.
    pub fn renewed(self, versions: u32) -> Option<Description> {
        let Description::Table(table) = self else { return None };
        Some(Description::Table(Table { version: table.version + versions, ..table }))
    }

    /// What there is in it that needs feature level 2, for the refusal.
    pub fn feature_of_level_2(&self) -> Option<&'static str> {
        match self {
            Description::Table(table) => feature_of_level_2(table),
            Description::Sequence(_) => Some("a sequence"),
            Description::Statistics(_) => Some("ANALYZE"),
            Description::Acl(_) => Some("a privilege"),
            Description::Schema(_) | Description::InitialSchemaDropped | Description::Names(_) => None,
            Description::Type(_)
            | Description::Extension(_)
            | Description::Routine(_)
            | Description::Publication(_) => None,
        }
    }

    /// The feature in it that the formats below [`Feature::Descriptors`] cannot store, for the refusal.
    pub fn feature_of_level_3(&self) -> Option<&'static str> {
        let (schema, comments) = match self {
            Description::Table(table) => (&table.schema, &table.comments),
            Description::Sequence(sequence) => (&sequence.schema, &sequence.comments),
            Description::Statistics(_) => return None,
            Description::Acl(acl) => return acl.names_routines().then_some("a default privilege on functions"),
            Description::Routine(_) => return Some("a function or procedure"),
            Description::Publication(_) => return Some("a publication"),
            Description::Type(_) => return Some("a user-defined type"),
            Description::Extension(_) => return Some("an extension"),
            Description::Schema(_) | Description::InitialSchemaDropped | Description::Names(_) => {
                return Some("a schema");
            }
        };
        let of_columns = if let Description::Table(table) = self { table.column_feature_of_level_3() } else { None };
        let of_schema = (*schema != SchemaName::default()).then_some("a schema");
        of_schema.or((!comments.is_empty()).then_some("a comment")).or(of_columns)
    }

    /// The lowest feature level at which every binary can decode a stored row.
    pub fn feature_level_of(row: &[u8]) -> u32 {
        match row.first() {
            Some(&TABLE) => 1,
            Some(&EXTENDED_ACL) => Feature::GrantOptions.level(),
            Some(&PLACED_DESCRIPTOR) => Feature::HomePlacement.level(),
            Some(&ACL) if Description::decode(row).is_ok_and(|acl| acl.feature_of_level_3().is_some()) => 3,
            Some(&(CONSTRAINED_TABLE | SEQUENCE | STATISTICS | ACL)) => 2,
            _ => 3,
        }
    }

    /// The lowest feature level at which every binary can decode a stored row, and computes the same index entries,
    /// checks and generated columns from it.
    pub fn feature_level_to_use(row: &[u8]) -> u32 {
        let to_decode = Description::feature_level_of(row);
        let table = match Description::decode(row) {
            Ok(Description::Table(table)) => table,
            Ok(Description::Extension(extension)) => {
                return Extension::available(&extension.name).map_or(to_decode, |it| it.feature_level);
            }
            Ok(Description::Routine(routine)) if routine.composition.is_some() => {
                return Feature::AggregatesAndOperators.level();
            }
            Ok(Description::Publication(_)) => return Feature::LogicalReplication.level(),
            _ => return to_decode,
        };
        let has_identity = table.replica_identity != Default::default();
        let to_decode = if has_identity { Feature::LogicalReplication.level() } else { to_decode };
        let has_exclusion = table.indexes.iter().any(|index| index.role == Role::Exclusion);
        let to_decode = if has_exclusion { Feature::ExclusionConstraints.level() } else { to_decode };
        let to_decode = if table.is_in_inheritance_tree() { Feature::Inheritance.level() } else { to_decode };
        let is_referenced_tree = table.is_partitioned() && !table.references.is_empty();
        let to_decode = if is_referenced_tree { Feature::PartitionedReferences.level() } else { to_decode };
        let is_unenforced = table.constraints().any(|it| !it.is_enforced());
        let to_decode = if is_unenforced { Feature::UnenforcedConstraints.level() } else { to_decode };
        let mut built_in = table.triggers.iter().filter_map(|trigger| trigger.built_in());
        let updates_vector = built_in.any(|function| function != super::BuiltInTrigger::SuppressRedundantUpdates);
        let to_decode = if updates_vector { Feature::TextSearchTriggers.level() } else { to_decode };
        let of_indexes = table.stored_indexes().map(|index| index.semantics);
        let of_checks = table.checks.iter().map(|check| check.semantics);
        let all = of_indexes.chain(of_checks).chain(table.columns.iter().map(|column| column.semantics));
        all.filter(|semantics| *semantics != Semantics::default()).map(Semantics::level).fold(to_decode, u32::max)
    }

    /// The stored form in a grid at this feature level. It never loses content, so it may need a higher level.
    pub fn encode(&self, level: u32) -> Vec<u8> {
        let is_positional = level < Feature::Descriptors.level() && self.feature_of_level_3().is_none();
        match self {
            Description::Table(table) if is_positional => positional::encode_table(table),
            Description::Sequence(sequence) if is_positional => positional::encode_sequence(sequence),
            Description::Table(table) => descriptor::encode_table(table),
            Description::Sequence(sequence) => descriptor::encode_sequence(sequence),
            Description::Schema(schema) => descriptor::encode_schema(schema),
            Description::Type(definition) => descriptor::encode_type(definition),
            Description::Extension(extension) => descriptor::encode_extension(extension),
            Description::Routine(routine) => descriptor::encode_routine(routine),
            Description::Publication(publication) => descriptor::encode_publication(publication),
            Description::Acl(acl) => match acl.extension() {
                Some(extension) => write(EXTENDED_ACL, &(acl, extension, &acl.comment, acl.captures_changes)),
                None => write(ACL, acl),
            },
            Description::Statistics(statistics) => write(STATISTICS, statistics),
            Description::Names(names) => write(NAMES, names),
            Description::InitialSchemaDropped => vec![INITIAL_SCHEMA_DROPPED],
        }
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// XX001 if the bytes are none.
    pub fn decode(mut bytes: &[u8]) -> Result<Description, Error> {
        let description = match take(&mut bytes)? {
            form @ (TABLE | CONSTRAINED_TABLE | TABLE_WITH_SEMANTICS) => {
                Description::Table(positional::decode_table(form, bytes)?)
            }
            SEQUENCE => Description::Sequence(positional::decode_sequence(bytes)?),
            STATISTICS => Description::Statistics(take(&mut bytes)?),
            ACL => Description::Acl(take(&mut bytes)?),
            EXTENDED_ACL => {
                let acl = take::<DatabaseAcl>(&mut bytes)?.extended(take(&mut bytes)?);
                Description::Acl(DatabaseAcl {
                    comment: if bytes.is_empty() { None } else { take(&mut bytes)? },
                    captures_changes: !bytes.is_empty() && take(&mut bytes)?,
                    ..acl
                })
            }
            DESCRIPTOR | PLACED_DESCRIPTOR => descriptor::decode(bytes)?,
            NAMES => Description::Names(take(&mut bytes)?),
            INITIAL_SCHEMA_DROPPED if bytes.is_empty() => Description::InitialSchemaDropped,
            _ => return Err(Error::corrupted("a catalog row has an unknown format")),
        };
        if let Description::Table(table) = &description {
            table.check()?;
        }
        Ok(description)
    }
}
