//! The properties that all kinds of catalog objects share.
//!
//! An *object* has an id and a stored row of its own. Columns, defaults, indexes and constraints are *parts* of their
//! table, and are stored in its row.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    Acl, Address, Comments, DatabaseAcl, Extension, Part, Publication, Routine, Schema, SchemaName, Sequence,
    Statistics, Table, TextSearchObject, TypeDefinition, UserCast, UserCollation,
};
use crate::parse::privileges::ObjectKind;

/// An object of any kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Object {
    Schema(Arc<Schema>),
    Table(Arc<Table>),
    Sequence(Arc<Sequence>),
    Type(Arc<TypeDefinition>),
    Extension(Arc<Extension>),
    Routine(Arc<Routine>),
    Publication(Arc<Publication>),
    Collation(Arc<UserCollation>),
    Cast(Arc<UserCast>),
    TextSearch(Arc<TextSearchObject>),
}

/// The content of one catalog row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectDescriptor {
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
    /// A user-defined collation.
    Collation(UserCollation),
    /// A user-defined cast.
    Cast(UserCast),
    /// A text search configuration or dictionary.
    TextSearch(TextSearchObject),
}

/// The schemas, tables and sequences whose names hash to one id ([`super::oids::name_row`]).
///
/// The row changes whenever such a name is taken or released. A statement that relies on the absence of a name compares
/// the row like that of a table. Only the change matters: objects from below feature level 3 are in no stored row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameRow {
    pub(super) id: u32,
    pub(super) objects: Vec<u32>,
}

/// The statistics that ANALYZE collected for the indexes of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStatistics {
    pub(super) table: u32,
    pub(super) by_index: Vec<(u32, Arc<Statistics>)>,
}

impl Object {
    pub fn id(&self) -> u32 {
        match self {
            Object::Schema(schema) => schema.id,
            Object::Table(table) => table.id,
            Object::Sequence(sequence) => sequence.id,
            Object::Type(definition) => definition.shape.id,
            Object::Extension(extension) => extension.id,
            Object::Routine(routine) => routine.id,
            Object::Publication(publication) => publication.id,
            Object::Collation(collation) => collation.id,
            Object::Cast(cast) => cast.id,
            Object::TextSearch(object) => object.id,
        }
    }

    pub fn kind(&self) -> ObjectKind {
        match self {
            Object::Schema(_) => ObjectKind::Schema,
            Object::Table(_) => ObjectKind::Table,
            Object::Sequence(_) => ObjectKind::Sequence,
            Object::Type(_) => ObjectKind::Type,
            Object::Extension(_) => ObjectKind::Extension,
            Object::Routine(routine) => routine.object_kind(),
            Object::Publication(_) => ObjectKind::Publication,
            Object::Collation(_) => ObjectKind::Collation,
            Object::Cast(_) => ObjectKind::Cast,
            Object::TextSearch(_) => ObjectKind::TextSearch,
        }
    }

    pub fn name(&self) -> &str {
        match self {
            Object::Schema(schema) => &schema.name,
            Object::Table(table) => &table.name,
            Object::Sequence(sequence) => &sequence.name,
            Object::Type(definition) => &definition.shape.name,
            Object::Extension(extension) => &extension.name,
            Object::Routine(routine) => &routine.name,
            Object::Publication(publication) => &publication.name,
            Object::Collation(collation) => &collation.name,
            Object::Cast(_) => "",
            Object::TextSearch(object) => &object.name,
        }
    }

    /// The schema that contains it; `None` for a schema, a publication, a cast, and for an extension in `pg_catalog`.
    pub fn schema(&self) -> Option<&SchemaName> {
        match self {
            Object::Schema(_) | Object::Publication(_) | Object::Cast(_) => None,
            Object::Table(table) => Some(&table.schema),
            Object::Sequence(sequence) => Some(&sequence.schema),
            Object::Type(definition) => Some(&definition.shape.schema),
            Object::Extension(extension) => extension.schema.as_ref(),
            Object::Routine(routine) => Some(&routine.schema),
            Object::Collation(collation) => Some(&collation.schema),
            Object::TextSearch(object) => Some(&object.schema),
        }
    }

    /// Its owner and privileges.
    pub fn acl(&self) -> &Acl {
        match self {
            Object::Schema(schema) => &schema.acl,
            Object::Table(table) => &table.acl,
            Object::Sequence(sequence) => &sequence.acl,
            Object::Type(definition) => &definition.shape.acl,
            Object::Extension(extension) => &extension.acl,
            Object::Routine(routine) => &routine.acl,
            Object::Publication(publication) => &publication.acl,
            Object::Collation(collation) => &collation.acl,
            Object::Cast(cast) => &cast.acl,
            Object::TextSearch(object) => &object.acl,
        }
    }

    pub fn comments(&self) -> &Comments {
        match self {
            Object::Schema(schema) => &schema.comments,
            Object::Table(table) => &table.comments,
            Object::Sequence(sequence) => &sequence.comments,
            Object::Type(definition) => &definition.shape.comments,
            Object::Extension(extension) => &extension.comments,
            Object::Routine(routine) => &routine.comments,
            Object::Publication(publication) => &publication.comments,
            Object::Collation(collation) => &collation.comments,
            Object::Cast(cast) => &cast.comments,
            Object::TextSearch(object) => &object.comments,
        }
    }

    /// The columns and checks of a table or of a user-defined type.
    pub fn shape(&self) -> Option<&Table> {
        match self {
            Object::Table(table) => Some(table),
            Object::Type(definition) => Some(&definition.shape),
            Object::Schema(_)
            | Object::Sequence(_)
            | Object::Extension(_)
            | Object::Routine(_)
            | Object::Collation(_)
            | Object::Cast(_)
            | Object::TextSearch(_)
            | Object::Publication(_) => None,
        }
    }

    /// A copy to edit or to store.
    pub fn to_descriptor(&self) -> ObjectDescriptor {
        match self {
            Object::Schema(schema) => ObjectDescriptor::Schema((**schema).clone()),
            Object::Table(table) => ObjectDescriptor::Table((**table).clone()),
            Object::Sequence(sequence) => ObjectDescriptor::Sequence((**sequence).clone()),
            Object::Type(definition) => ObjectDescriptor::Type((**definition).clone()),
            Object::Extension(extension) => ObjectDescriptor::Extension((**extension).clone()),
            Object::Routine(routine) => ObjectDescriptor::Routine(Box::new((**routine).clone())),
            Object::Publication(publication) => ObjectDescriptor::Publication((**publication).clone()),
            Object::Collation(collation) => ObjectDescriptor::Collation((**collation).clone()),
            Object::Cast(cast) => ObjectDescriptor::Cast((**cast).clone()),
            Object::TextSearch(object) => ObjectDescriptor::TextSearch((**object).clone()),
        }
    }
}

impl Table {
    /// Removes the comments, names and dependency edges of parts that no longer exist.
    pub fn prune_comments(&mut self) {
        let (mut comments, mut uses) = (std::mem::take(&mut self.comments), std::mem::take(&mut self.uses));
        comments.retain(|part, _| self.has_part(*part));
        uses.retain(|(part, _)| self.has_part(*part));
        (self.comments, self.uses) = (comments, uses);
        let columns = &self.columns;
        self.not_null_names.retain(|id, _| columns.iter().any(|column| column.id == *id as usize && column.not_null));
    }

    fn has_part(&self, part: Part) -> bool {
        match part {
            Part::Whole => true,
            Part::Column(id) => self.columns.iter().any(|column| column.id == id),
            Part::Default(id) => self.columns.iter().any(|column| column.id == id && column.default.is_some()),
            Part::Index(oid) => self.visible_indexes().any(|index| index.id == oid),
            Part::Constraint(id) => self.constraints().any(|constraint| constraint.id() == id),
            Part::Trigger(id) => self.triggers.iter().any(|trigger| trigger.id == id),
            Part::LargeObject(_) => false,
            Part::Policy(id) => self.policies.iter().any(|policy| policy.id == id),
            Part::Membership(id) => self.memberships.iter().any(|membership| membership.id == id),
            Part::Query => self.view.is_some(),
        }
    }

    /// Replaces the stored dependency edges of a part. Dropping anything that it uses then needs CASCADE.
    pub fn set_uses(&mut self, part: Part, used: impl IntoIterator<Item = Address>) {
        self.uses.retain(|(own, _)| *own != part);
        self.uses.extend(used.into_iter().filter(|used| *used != Address::whole(self.id)).map(|used| (part, used)));
        self.uses.sort();
        self.uses.dedup();
    }

    /// The OIDs of its triggers, policies and memberships in publications.
    pub(super) fn attachment_oids(&self) -> impl Iterator<Item = u32> {
        let oids = self.triggers.iter().map(|trigger| trigger.id).chain(self.policies.iter().map(|policy| policy.id));
        oids.chain(self.memberships.iter().map(|membership| membership.id))
    }
}
