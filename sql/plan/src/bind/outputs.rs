//! The information that the binder collects about a statement, besides its bound tree and its effects.

use std::sync::Arc;

use super::names::NameLookups;
use super::privileges::RequiredPrivilege;
use crate::catalog::{Address, PinnedNames, Routine, Table};
use crate::corrections::Correction;
use crate::response::Column;
use crate::types::Type;
use crate::value::Value;

/// The objects and privileges that a statement depends on.
#[derive(Default)]
pub(crate) struct Dependencies {
    pub(crate) tables: Vec<Arc<Table>>,
    /// The ids of the tables that are named more than once.
    pub(crate) duplicate_tables: Vec<u32>,
    /// The ids of the tables that locking clauses apply to.
    pub(crate) locked_tables: Vec<u32>,
    /// The ids of the tables that are used only through a parent. A stored definition does not depend on them.
    pub(crate) implicit_child_tables: Vec<u32>,
    pub(crate) routines: Vec<Arc<Routine>>,
    /// The objects that literals such as `'t'::regclass` name.
    pub(crate) named_objects: Vec<Address>,
    pub(crate) names: NameLookups,
    pub(crate) required_privileges: Vec<RequiredPrivilege>,
    /// Whether the result shows the contents of the catalog.
    pub(crate) shows_catalog: bool,
    /// A correction in the binder that concerns the statement, whether it was applied or not.
    pub(crate) correction: Option<Correction>,
    /// In a routine: the variable behind each parameter.
    pub(crate) used_variables: Vec<UsedVariable>,
    pub(crate) used_relations: Vec<UsedRelation>,
}

/// The meaning of a text that is bound in order to store or rewrite it. The binder's mode selects the parts to fill.
#[derive(Default)]
pub(crate) struct Recorded {
    /// With `records_names`: the objects that its names refer to.
    pub(crate) names: PinnedNames,
    /// With `records_names`: the tables whose primary keys have allowed a column outside GROUP BY.
    pub(crate) grouped_by_key: Vec<u32>,
    /// With `records_literals`: the positions and values of the literals that depend on the session.
    pub(crate) literals: Vec<(u32, Value)>,
    /// With `records_literals`: the positions of its calls, field selections and literals that name objects.
    pub(crate) references: Vec<(u32, Reference)>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct UsedVariable {
    pub(super) slot: usize,
    /// Of the whole variable.
    pub(super) ty: Type,
    pub(super) field: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct UsedRelation {
    pub(super) name: String,
    pub(super) columns: Arc<[Column]>,
    /// Its index among the plan's InitPlans.
    pub(super) init_plan: usize,
}

/// A part of an expression whose meaning only binding reveals.
#[derive(Debug)]
pub(crate) enum Reference {
    /// The call of a routine. For each argument, the OID of the type that a cast would need to match it exactly.
    Call(u32, Vec<Option<u32>>),
    /// The selection of a field, from a value of the type with this OID.
    Field(u32, String),
    /// A literal of a user-defined type.
    Literal(Value),
    /// A literal that names an object.
    Object(NamedObject),
}

/// The meaning of a `regclass`, `regtype`, `regproc` or similar literal, by OID.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NamedObject {
    Relation(u32),
    Type(u32),
    Routine(u32),
    /// A routine that is named with the types of its parameters.
    Signature(u32),
    /// A text search configuration or dictionary.
    TextSearch(u32),
}
