//! The properties that all kinds of catalog objects share, and addresses for objects and their parts.
//!
//! An *object* has an id and a stored row of its own. Columns, defaults, indexes and constraints are *parts* of their
//! table, and are stored in its row.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{
    Acl, Extension, ObjectDescriptor, Publication, Routine, Schema, SchemaName, Sequence, Table, TypeDefinition,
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
}

/// An object as a whole, or one of its parts by that part's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Whole,
    Column(usize),
    /// The default or generation expression of a column.
    Default(usize),
    Index(u32),
    Constraint(u32),
    Trigger(u32),
    Policy(u32),
    /// A table's entry in a publication.
    Membership(u32),
    /// The query of a view. The view cannot exist without it.
    Query,
}

/// Identifies anything that can have a comment or a dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub object: u32,
    pub part: Part,
}

/// The comments on an object and its parts.
pub type Comments = BTreeMap<Part, String>;

impl Address {
    pub fn whole(object: u32) -> Address {
        Address { object, part: Part::Whole }
    }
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
        }
    }

    /// The schema that contains it; `None` for a schema, a publication, and for an extension in `pg_catalog`.
    pub fn schema(&self) -> Option<&SchemaName> {
        match self {
            Object::Schema(_) | Object::Publication(_) => None,
            Object::Table(table) => Some(&table.schema),
            Object::Sequence(sequence) => Some(&sequence.schema),
            Object::Type(definition) => Some(&definition.shape.schema),
            Object::Extension(extension) => extension.schema.as_ref(),
            Object::Routine(routine) => Some(&routine.schema),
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
