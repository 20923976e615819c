//! The Protocol Buffers messages of a descriptor.
//!
//! A tag is never reused. A new field gets a new tag, and its default must mean what rows without it meant. A new kind
//! of object gets a new variant of [`Body`]. Fields of type `bytes` hold a small enum or a type in postcard.

use super::partitions::{ParentMessage, PartitioningMessage};
use super::publications::{MembershipMessage, PublicationMessage};
use super::routines::{EdgeMessage, PolicyMessage, RoutineMessage, TriggerMessage, ViewMessage};

/// The properties of every object, and the body of its kind.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Descriptor {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(uint32, tag = "2")]
    pub schema: u32,
    #[prost(string, tag = "3")]
    pub schema_name: String,
    #[prost(string, tag = "4")]
    pub name: String,
    #[prost(message, optional, tag = "5")]
    pub acl: Option<Acl>,
    #[prost(message, repeated, tag = "6")]
    pub comments: Vec<Comment>,
    #[prost(oneof = "Body", tags = "16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29")]
    pub body: Option<Body>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum Body {
    #[prost(message, tag = "16")]
    Schema(Schema),
    #[prost(message, boxed, tag = "17")]
    Table(Box<Table>),
    #[prost(message, tag = "18")]
    Sequence(Sequence),
    #[prost(message, tag = "19")]
    Enum(Enum),
    #[prost(message, boxed, tag = "20")]
    Composite(Box<Table>),
    #[prost(message, boxed, tag = "21")]
    Domain(Box<Table>),
    #[prost(message, tag = "22")]
    Extension(Extension),
    #[prost(message, boxed, tag = "23")]
    Routine(Box<RoutineMessage>),
    #[prost(message, tag = "24")]
    Publication(PublicationMessage),
    #[prost(message, tag = "25")]
    Collation(UserCollation),
    #[prost(message, boxed, tag = "26")]
    Range(Box<Range>),
    #[prost(message, boxed, tag = "27")]
    Multirange(Box<Table>),
    #[prost(bytes = "vec", tag = "28")]
    Cast(Vec<u8>),
    #[prost(bytes = "vec", tag = "29")]
    TextSearch(Vec<u8>),
}

/// The body of a range type.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Range {
    #[prost(message, optional, tag = "1")]
    pub shape: Option<Table>,
    #[prost(uint32, tag = "2")]
    pub multirange: u32,
}

/// The body of a collation.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct UserCollation {
    #[prost(string, tag = "1")]
    pub locale: String,
    #[prost(string, tag = "2")]
    pub tag: String,
}

/// The body of an enum.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Enum {
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<Label>,
}

/// A label of an enum.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Label {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bytes = "vec", tag = "2")]
    pub sort_key: Vec<u8>,
    #[prost(uint32, tag = "3")]
    pub number: u32,
    #[prost(float, tag = "4")]
    pub sort_order: f32,
}

/// The body of an extension, which has only the properties of every object.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Extension {}

/// An owner and the privileges that it granted.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Acl {
    #[prost(string, optional, tag = "1")]
    pub owner: Option<String>,
    #[prost(message, repeated, tag = "2")]
    pub grants: Vec<Grant>,
    /// The privileges that the owner has revoked from itself, if any.
    #[prost(bytes = "vec", optional, tag = "3")]
    pub withheld: Option<Vec<u8>>,
}

/// The privileges of one role, or of PUBLIC.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Grant {
    #[prost(string, optional, tag = "1")]
    pub to: Option<String>,
    #[prost(uint32, optional, tag = "2")]
    pub column: Option<u32>,
    #[prost(bytes = "vec", tag = "3")]
    pub privileges: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "4")]
    pub grantable: Option<Vec<u8>>,
    /// Absent for the owner.
    #[prost(string, optional, tag = "5")]
    pub by: Option<String>,
}

/// A comment on the part with this kind and id.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Comment {
    #[prost(uint32, tag = "1")]
    pub part_kind: u32,
    #[prost(uint32, tag = "2")]
    pub part_id: u32,
    #[prost(string, tag = "3")]
    pub text: String,
}

/// The body of a schema.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Schema {
    #[prost(message, repeated, tag = "1")]
    pub defaults: Vec<DefaultAcl>,
}

/// Default privileges for one kind of object and one owner.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct DefaultAcl {
    #[prost(bytes = "vec", tag = "1")]
    pub kind: Vec<u8>,
    #[prost(message, optional, tag = "2")]
    pub acl: Option<Acl>,
}

/// The body of a table. `key_columns` and `hash_columns` are positions; other columns are named by id.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Table {
    #[prost(uint32, tag = "1")]
    pub storage_id: u32,
    #[prost(uint32, tag = "2")]
    pub version: u32,
    #[prost(message, repeated, tag = "3")]
    pub columns: Vec<Column>,
    #[prost(bytes = "vec", repeated, tag = "4")]
    pub layout: Vec<Vec<u8>>,
    #[prost(string, optional, tag = "5")]
    pub key_name: Option<String>,
    #[prost(uint32, repeated, tag = "6")]
    pub key_columns: Vec<u32>,
    #[prost(uint32, repeated, tag = "7")]
    pub hash_columns: Vec<u32>,
    #[prost(bool, tag = "8")]
    pub is_duplicated: bool,
    #[prost(uint32, optional, tag = "60")]
    pub home: Option<u32>,
    #[prost(bool, tag = "61")]
    pub is_pinned: bool,
    #[prost(message, repeated, tag = "9")]
    pub indexes: Vec<Index>,
    #[prost(message, repeated, tag = "10")]
    pub checks: Vec<Check>,
    #[prost(message, repeated, tag = "11")]
    pub foreign_keys: Vec<ForeignKey>,
    #[prost(message, repeated, tag = "12")]
    pub references: Vec<Reference>,
    #[prost(message, optional, tag = "13")]
    pub shadow_table: Option<ShadowTable>,
    #[prost(message, optional, tag = "14")]
    pub view: Option<ViewMessage>,
    #[prost(message, repeated, tag = "15")]
    pub triggers: Vec<TriggerMessage>,
    #[prost(message, repeated, tag = "16")]
    pub policies: Vec<PolicyMessage>,
    #[prost(bool, tag = "17")]
    pub row_security: bool,
    #[prost(bool, tag = "18")]
    pub forces_row_security: bool,
    #[prost(bool, tag = "25")]
    pub is_unlogged: bool,
    #[prost(string, repeated, tag = "26")]
    pub options: Vec<String>,
    #[prost(message, repeated, tag = "19")]
    pub uses: Vec<EdgeMessage>,
    #[prost(uint32, repeated, tag = "20")]
    pub disabled_foreign_keys: Vec<u32>,
    #[prost(message, optional, tag = "21")]
    pub partitioning: Option<PartitioningMessage>,
    #[prost(message, optional, tag = "22")]
    pub parent: Option<ParentMessage>,
    #[prost(message, optional, tag = "27")]
    pub inheritance: Option<crate::catalog::Inheritance>,
    #[prost(btree_map = "uint32, string", tag = "28")]
    pub not_null_names: std::collections::BTreeMap<u32, String>,
    /// Absent for the default.
    #[prost(bytes = "vec", optional, tag = "30")]
    pub replica_identity: Option<Vec<u8>>,
    #[prost(message, repeated, tag = "31")]
    pub memberships: Vec<MembershipMessage>,
    #[prost(bool, tag = "32")]
    pub is_captured: bool,
}

/// A column. Its type is in the table's layout.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Column {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(uint32, optional, tag = "15")]
    pub domain: Option<u32>,
    #[prost(string, optional, tag = "16")]
    pub collation: Option<String>,
    #[prost(string, repeated, tag = "17")]
    pub options: Vec<String>,
    #[prost(bool, tag = "3")]
    pub not_null: bool,
    #[prost(string, optional, tag = "4")]
    pub default_text: Option<String>,
    #[prost(string, optional, tag = "5")]
    pub missing: Option<String>,
    #[prost(bytes = "vec", tag = "6")]
    pub generated: Vec<u8>,
    #[prost(bytes = "vec", tag = "7")]
    pub semantics: Vec<u8>,
}

/// An index.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Index {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(uint32, tag = "2")]
    pub storage_id: u32,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(bytes = "vec", tag = "4")]
    pub role: Vec<u8>,
    #[prost(bool, tag = "5")]
    pub unique: bool,
    #[prost(bool, tag = "6")]
    pub nulls_not_distinct: bool,
    #[prost(bytes = "vec", tag = "7")]
    pub timing: Vec<u8>,
    #[prost(bool, tag = "8")]
    pub global: bool,
    #[prost(message, repeated, tag = "9")]
    pub keys: Vec<IndexKey>,
    #[prost(uint32, repeated, tag = "10")]
    pub include: Vec<u32>,
    #[prost(string, optional, tag = "11")]
    pub predicate: Option<String>,
    #[prost(bool, tag = "12")]
    pub building: bool,
    #[prost(bytes = "vec", tag = "13")]
    pub semantics: Vec<u8>,
    #[prost(uint32, optional, tag = "14")]
    pub replaces: Option<u32>,
    /// Absent for btree.
    #[prost(bytes = "vec", optional, tag = "20")]
    pub method: Option<Vec<u8>>,
    /// Present for an exclusion constraint.
    #[prost(bytes = "vec", optional, tag = "21")]
    pub exclusion: Option<Vec<u8>>,
    /// Present for a key WITHOUT OVERLAPS.
    #[prost(bytes = "vec", optional, tag = "41")]
    pub temporal_role: Option<Vec<u8>>,
    /// Present after `ALTER INDEX … DISTRIBUTE BY`.
    #[prost(bytes = "vec", optional, tag = "70")]
    pub placement: Option<Vec<u8>>,
    #[prost(bool, tag = "71")]
    pub has_interval_keys: bool,
}

/// A key part: the expression if there is one, else the column.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct IndexKey {
    #[prost(uint32, tag = "1")]
    pub column: u32,
    #[prost(string, optional, tag = "2")]
    pub expression: Option<String>,
    #[prost(bytes = "vec", tag = "3")]
    pub ty: Vec<u8>,
    #[prost(bool, tag = "4")]
    pub descending: bool,
    #[prost(bool, tag = "5")]
    pub nulls_first: bool,
    #[prost(string, optional, tag = "6")]
    pub class: Option<String>,
    #[prost(message, optional, tag = "29")]
    pub order: Option<KeyOrder>,
}

/// The collation of a key part. An empty name is byte order.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct KeyOrder {
    #[prost(string, optional, tag = "1")]
    pub written: Option<String>,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub version: String,
}

/// A check constraint.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Check {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub expression: String,
    #[prost(bool, tag = "4")]
    pub valid: bool,
    #[prost(bytes = "vec", tag = "5")]
    pub semantics: Vec<u8>,
    #[prost(bool, tag = "41")]
    pub is_unenforced: bool,
}

/// A foreign key, in the child table.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ForeignKey {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(uint32, repeated, tag = "3")]
    pub columns: Vec<u32>,
    #[prost(uint32, tag = "4")]
    pub parent: u32,
    #[prost(uint32, repeated, tag = "5")]
    pub referenced: Vec<u32>,
    #[prost(uint32, tag = "6")]
    pub index: u32,
    #[prost(bool, tag = "7")]
    pub match_full: bool,
    #[prost(bytes = "vec", tag = "8")]
    pub on_update: Vec<u8>,
    #[prost(bytes = "vec", tag = "9")]
    pub on_delete: Vec<u8>,
    #[prost(uint32, repeated, tag = "10")]
    pub set_on_delete: Vec<u32>,
    #[prost(bytes = "vec", tag = "11")]
    pub timing: Vec<u8>,
    #[prost(bool, tag = "12")]
    pub valid: bool,
    #[prost(bool, tag = "41")]
    pub is_unenforced: bool,
}

/// A foreign key, in the parent table.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Reference {
    #[prost(uint32, tag = "1")]
    pub child: u32,
    #[prost(uint32, tag = "2")]
    pub foreign_key: u32,
    #[prost(uint32, repeated, tag = "3")]
    pub referenced: Vec<u32>,
    #[prost(bool, tag = "41")]
    pub is_unenforced: bool,
}

/// The placement that a table is moving to.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Placement {
    #[prost(uint32, repeated, tag = "1")]
    pub hash_columns: Vec<u32>,
    #[prost(bool, tag = "2")]
    pub is_duplicated: bool,
    #[prost(uint32, optional, tag = "3")]
    pub home: Option<u32>,
    #[prost(bool, tag = "4")]
    pub is_pinned: bool,
    #[prost(bool, tag = "5")]
    pub is_automatic: bool,
}

/// An online change of a column type or of the placement.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ShadowTable {
    #[prost(uint32, tag = "1")]
    pub storage_id: u32,
    #[prost(uint32, tag = "2")]
    pub column: u32,
    #[prost(bytes = "vec", tag = "3")]
    pub ty: Vec<u8>,
    #[prost(string, tag = "4")]
    pub using: String,
    #[prost(message, repeated, tag = "5")]
    pub indexes: Vec<Index>,
    #[prost(bytes = "vec", tag = "6")]
    pub semantics: Vec<u8>,
    #[prost(message, optional, tag = "60")]
    pub placement: Option<Placement>,
}

/// The body of a sequence.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Sequence {
    #[prost(bytes = "vec", tag = "1")]
    pub ty: Vec<u8>,
    #[prost(sint64, tag = "2")]
    pub start: i64,
    #[prost(sint64, tag = "3")]
    pub increment: i64,
    #[prost(sint64, tag = "4")]
    pub min: i64,
    #[prost(sint64, tag = "5")]
    pub max: i64,
    #[prost(bool, tag = "6")]
    pub cycle: bool,
    #[prost(sint64, tag = "7")]
    pub cache: i64,
    #[prost(uint32, tag = "8")]
    pub version: u32,
    #[prost(uint32, optional, tag = "9")]
    pub owner_table: Option<u32>,
    #[prost(uint32, tag = "10")]
    pub owner_column: u32,
    #[prost(uint64, tag = "11")]
    pub counter_high: u64,
    #[prost(uint64, tag = "12")]
    pub counter_low: u64,
    #[prost(sint64, tag = "13")]
    pub first: i64,
    #[prost(bool, tag = "14")]
    pub first_is_taken: bool,
    #[prost(bool, tag = "15")]
    pub is_unlogged: bool,
}
