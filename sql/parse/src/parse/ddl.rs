//! Statements that change the catalog, as they were written. Expressions are the text that the catalog keeps
//! ([`super::stored`]).

mod cast;
mod collation;
mod comment;
mod fixed_objects;
mod hints;
mod index_method;
mod partition;
mod policy;
mod publication;
mod routine;
mod schema;
mod text_search;
mod trigger;
mod types;
mod view;

use std::sync::Arc;

pub use cast::{CastScope, CastStatement, CastTypes};
pub use collation::{CollationAction, CollationSource, CollationStatement};
pub use fixed_objects::{CatalogKind, FixedObject};
pub use index_method::{AccessMethod, IndexMethod, option_list};
pub use partition::{PartitionAction, PartitionBound, PartitionBy, PartitionOf, PartitionStrategy, RangeLimit};
pub use policy::{PolicyAction, PolicyClauses, PolicyCommand};
pub use publication::{PublicationAction, PublicationStatement, PublishedObjects, PublishedTable, ReplicaIdentity};
pub use routine::{
    CreateAggregate, CreateOperator, CreateRoutine, Language, Parallel, ParameterDefinition, ParameterMode, PseudoType,
    RoutineAction, RoutineBody, RoutineKind, RoutineName, RoutineOptions, RoutineStatement, RoutineVolatility,
    SettingClause, WrittenType,
};
use serde::{Deserialize, Serialize};
use sqlparser::ast;
pub use text_search::{
    ConfigurationSource, DictionaryOptions, MappingChange, TextSearchAction, TextSearchKind, TextSearchStatement,
};
pub use trigger::{CreateTrigger, TriggerAction, TriggerEvent, TriggerSelection, TriggerState, TriggerTime};
pub use types::{
    AttributeChange, DOMAIN_VALUE, DomainChange, LabelChange, NewRange, NewType, TypeAction, TypeName, TypeStatement,
};

use super::TableName;
use super::privileges::{Grant, OwnerTarget};
use super::roles::RoleName;
use crate::error::Error;
use crate::types::Type;

/// Names, each with its position in the text.
pub type Names = Vec<(String, Option<u32>)>;

/// A statement that changes the catalog.
#[derive(Clone, Debug)]
pub struct Ddl {
    /// Its command tag, such as `CREATE TABLE`.
    pub tag: &'static str,
    /// CONCURRENTLY, which is not allowed in a transaction block.
    pub concurrently: bool,
    pub change: Change,
}

#[derive(Clone, Debug)]
pub enum Change {
    CreateTable(CreateTable),
    CreateIndex {
        table: TableName,
        name: Option<String>,
        if_not_exists: bool,
        index: IndexDefinition,
        only: bool,
    },
    CreateSequence {
        name: TableName,
        if_not_exists: bool,
        options: SequenceOptions,
    },
    AlterTable {
        name: TableName,
        if_exists: bool,
        operations: Vec<AlterOperation>,
    },
    AlterSequence {
        name: TableName,
        if_exists: bool,
        options: SequenceOptions,
    },
    Rename {
        name: TableName,
        if_exists: bool,
        to: String,
    },
    Drop {
        kind: RelationKind,
        names: Vec<TableName>,
        if_exists: bool,
        cascade: bool,
    },
    Truncate {
        names: Vec<TableName>,
        /// The indexes of the names that follow the word ONLY.
        only: Vec<usize>,
        restart_identity: bool,
        cascade: bool,
    },
    Reindex {
        name: TableName,
        /// REINDEX TABLE, and not INDEX.
        is_table: bool,
    },
    /// DROP for a kind of object that users cannot create.
    DropFixed {
        objects: Vec<FixedObject>,
        if_exists: bool,
    },
    /// A statement that only tunes PostgreSQL, such as CLUSTER. The table that it names must exist.
    Hint {
        feature: &'static str,
        table: Option<TableName>,
    },
    Analyze(Maintenance),
    Grant(Grant),
    Owner(OwnerTarget, RoleName),
    DropOwned {
        roles: Vec<RoleName>,
        cascade: bool,
    },
    /// Without a name, the schema is named after its owner.
    CreateSchema {
        name: Option<String>,
        if_not_exists: bool,
        owner: Option<RoleName>,
        elements: Vec<SchemaElement>,
    },
    RenameSchema {
        name: String,
        to: String,
    },
    DropSchemas {
        names: Vec<String>,
        if_exists: bool,
        cascade: bool,
    },
    SetSchema {
        kind: RelationKind,
        name: TableName,
        if_exists: bool,
        to: String,
    },
    /// `None` removes the comment.
    Comment(CommentTarget, Option<String>),
    Type(TypeStatement),
    Routine(RoutineStatement),
    Trigger {
        table: TableName,
        name: String,
        action: TriggerAction,
    },
    Policy {
        table: TableName,
        name: String,
        action: PolicyAction,
    },
    Publication(PublicationStatement),
    Collation(CollationStatement),
    Cast(CastStatement),
    TextSearch(TextSearchStatement),
    CreateView(Box<CreateView>),
    /// REFRESH MATERIALIZED VIEW. Unlike an index build, it may run CONCURRENTLY in a transaction block.
    Refresh {
        name: TableName,
        concurrently: bool,
        with_data: bool,
    },
}

/// The object of COMMENT ON.
#[derive(Clone, Debug)]
pub enum CommentTarget {
    Relation(RelationKind, TableName),
    Column(TableName, String),
    Constraint(TableName, String),
    Schema(String),
    Type(TypeName),
    DomainConstraint(TypeName, String),
    Database(String),
    LargeObject(u32),
    Extension(String),
    Routine(RoutineName),
    Trigger(TableName, String),
    Policy(TableName, String),
    Publication(String),
    Collation(TableName),
    Cast(CastTypes),
    TextSearch(TextSearchKind, TableName),
}

/// The kinds of objects that share a schema's namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelationKind {
    Table,
    Index,
    Sequence,
    /// The catalog lists both kinds of views as tables; only DDL distinguishes them.
    View,
    MaterializedView,
}

impl RelationKind {
    pub fn word(self) -> &'static str {
        match self {
            RelationKind::Table => "table",
            RelationKind::Index => "index",
            RelationKind::Sequence => "sequence",
            RelationKind::View => "view",
            RelationKind::MaterializedView => "materialized view",
        }
    }
}

#[derive(Clone, Debug)]
pub struct CreateTable {
    pub name: TableName,
    pub if_not_exists: bool,
    pub columns: Vec<ColumnDefinition>,
    /// Includes the column constraints.
    pub constraints: Vec<ConstraintDefinition>,
    pub distribute_by: Option<DistributeBy>,
    pub partition_by: Option<PartitionBy>,
    pub partition_of: Option<Box<PartitionOf>>,
    /// The composite type after OF. `columns` then has only options for its attributes.
    pub of_type: Option<TypeName>,
    pub inherits: Vec<TableName>,
    pub likes: Vec<Like>,
    pub on_commit: Option<OnCommit>,
    pub is_unlogged: bool,
    /// The storage parameters.
    pub options: Vec<(String, Option<String>)>,
    /// For CREATE TABLE AS and SELECT INTO, which define no columns of their own.
    pub query: Option<TableQuery>,
}

/// The alias of a session's temporary schema. The parser qualifies the name after CREATE TEMPORARY with it.
pub const TEMPORARY_ALIAS: &str = "pg_temp";
/// The name of the temporary schema. No session sees another's, so all have the same.
pub const TEMPORARY_SCHEMA: &str = "pg_temp_1";

/// Whether a schema name means the session's temporary schema.
pub fn is_temporary_schema(name: &str) -> bool {
    name == TEMPORARY_ALIAS || name == TEMPORARY_SCHEMA
}

/// The action on a temporary table at each commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnCommit {
    PreserveRows,
    DeleteRows,
    Drop,
}

/// The query that defines and fills a new table.
#[derive(Clone, Debug)]
pub struct TableQuery {
    pub query: std::sync::Arc<sqlparser::ast::Query>,
    /// Replace the names of the query's first columns.
    pub column_names: Names,
    pub with_data: bool,
}

/// A LIKE clause of CREATE TABLE.
#[derive(Clone, Debug)]
pub struct Like {
    pub source: TableName,
    /// The number of column definitions before it.
    pub columns_before: usize,
    pub included: Vec<LikeOption>,
}

/// The properties that LIKE can copy besides names, types and NOT NULL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LikeOption {
    Comments,
    Constraints,
    Defaults,
    Generated,
    Identity,
    Indexes,
}

#[derive(Clone, Debug)]
pub enum DistributeBy {
    Hash(Names),
    /// Beside the rows that a foreign key refers to: the one named, or the only one.
    Reference(Option<String>),
    Duplicate,
    /// The whole table is in this slot, which may be out of range.
    Home(u32),
}

#[derive(Clone, Debug)]
pub struct ColumnDefinition {
    pub name: String,
    pub position: Option<u32>,
    pub ty: Type,
    pub collation: Option<String>,
    pub not_null: bool,
    pub value_source: Option<ValueSource>,
}

/// Where the values of a column come from that no statement gives.
#[derive(Clone, Debug)]
pub enum ValueSource {
    Default(String),
    Serial,
    Identity(Generated, Box<SequenceOptions>),
    Stored(String),
}

/// The kinds of GENERATED. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Generated {
    IdentityAlways,
    IdentityByDefault,
    Stored,
}

#[derive(Clone, Debug)]
pub struct ConstraintDefinition {
    pub name: Option<String>,
    pub rule: Rule,
    pub timing: Timing,
    /// NOT VALID was not written.
    pub valid: bool,
    /// NO INHERIT was written.
    pub is_no_inherit: bool,
    /// NOT ENFORCED was written.
    pub is_unenforced: bool,
}

impl ConstraintDefinition {
    /// A constraint without attributes.
    pub fn plain(name: Option<String>, rule: Rule) -> ConstraintDefinition {
        let timing = Timing::NotDeferrable;
        ConstraintDefinition { name, rule, timing, valid: true, is_no_inherit: false, is_unenforced: false }
    }
}

#[derive(Clone, Debug)]
pub enum Rule {
    PrimaryKey {
        columns: Names,
        include: Names,
    },
    PrimaryKeyUsingIndex(String),
    Unique(IndexDefinition),
    UniqueUsingIndex(String),
    /// With the operator of each key.
    Exclude(IndexDefinition, Vec<String>),
    /// A key whose last column is WITHOUT OVERLAPS.
    TemporalKey {
        is_primary: bool,
        index: IndexDefinition,
    },
    Check(String),
    ForeignKey(ForeignKeyDefinition),
    /// A NOT NULL constraint of a column that has a name, or that is written apart from its column.
    NotNull(String),
}

/// When a constraint is checked. Stored in the catalog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    #[default]
    NotDeferrable,
    InitiallyImmediate,
    InitiallyDeferred,
}

#[derive(Clone, Debug)]
pub struct ForeignKeyDefinition {
    pub columns: Names,
    pub parent: TableName,
    /// None for the primary key.
    pub referenced: Names,
    pub match_full: bool,
    pub on_update: Action,
    pub on_delete: Action,
    /// The columns that ON DELETE SET assigns; empty for all.
    pub set_on_delete: Names,
}

/// The referential action for child rows whose parent key is deleted or changed. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// NO ACTION.
    NoAction,
    Restrict,
    Cascade,
    SetNull,
    SetDefault,
}

#[derive(Clone, Debug, Default)]
pub struct IndexDefinition {
    pub method: IndexMethod,
    pub unique: bool,
    pub nulls_not_distinct: bool,
    pub global: bool,
    pub keys: Vec<IndexElement>,
    pub include: Names,
    pub predicate: Option<String>,
}

#[derive(Clone, Debug)]
pub struct IndexElement {
    pub indexed: Indexed<String>,
    pub collation: Option<String>,
    pub class: Option<String>,
    pub descending: bool,
    pub nulls_first: bool,
}

/// The column or expression in one part of an index key. `C` names a column. Stored in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Indexed<C> {
    Column(C),
    Expression(String),
}

/// `None` for an option that is not given; `Some(None)` for NO MINVALUE, a bare RESTART, OWNED BY NONE and the like.
#[derive(Clone, Debug, Default)]
pub struct SequenceOptions {
    pub ty: Option<Type>,
    pub increment: Option<i64>,
    pub min: Option<Option<i64>>,
    pub max: Option<Option<i64>>,
    pub start: Option<i64>,
    pub restart: Option<Option<i64>>,
    pub cache: Option<i64>,
    pub cycle: Option<bool>,
    pub is_unlogged: Option<bool>,
    pub owned_by: Option<Option<(TableName, String)>>,
    /// SEQUENCE NAME, of an identity column.
    pub name: Option<TableName>,
}

#[derive(Clone, Debug)]
pub enum AlterOperation {
    AddColumn {
        column: ColumnDefinition,
        constraints: Vec<ConstraintDefinition>,
        if_not_exists: bool,
    },
    DropColumn {
        name: String,
        if_exists: bool,
        cascade: bool,
    },
    AlterColumn(String, ColumnChange),
    AlterType(TypeChange),
    AddConstraint(ConstraintDefinition),
    DropConstraint {
        name: String,
        if_exists: bool,
        cascade: bool,
    },
    RenameConstraint {
        from: String,
        to: String,
    },
    AlterConstraint {
        name: String,
        timing: Option<Timing>,
        is_enforced: Option<bool>,
    },
    ValidateConstraint(String),
    SetTriggerState(TriggerSelection, TriggerState),
    EnableRowSecurity(bool),
    ForceRowSecurity(bool),
    SetViewOptions(Vec<ViewOption>),
    Partition(PartitionAction),
    Inherit(TableName),
    NoInherit(TableName),
    /// OF with a composite type, or NOT OF.
    OfType(Option<TypeName>),
    /// A new distribution; `None` for DISTRIBUTE BY DEFAULT. A hash without columns is that of the rows' key.
    Distribute(Option<DistributeBy>),
    ReplicaIdentity(ReplicaIdentity<String>),
    /// The only operation of `ALTER INDEX … DISTRIBUTE BY`; `None` for DEFAULT.
    DistributeIndex(Option<DistributeBy>),
    /// SET UNLOGGED or SET LOGGED.
    SetUnlogged(bool),
    /// `SET (…)` of storage parameters, or `RESET (…)` for the ones without a value.
    SetOptions(Vec<(String, Option<String>)>),
    /// `ALTER COLUMN … SET (…)`, or `RESET (…)` for the options without a value.
    SetColumnOptions(String, Vec<(String, Option<String>)>),
    /// CLUSTER ON, with the name of the index. It has no effect.
    ClusterOn(String),
    /// A storage option, which has no effect. The column that it names must exist.
    Ignored {
        column: Option<String>,
    },
}

#[derive(Clone, Debug)]
pub enum ColumnChange {
    Rename(String),

    Default(Option<String>),
    NotNull(bool),
    AddIdentity(Generated, SequenceOptions),
    SetIdentity(Option<Generated>, SequenceOptions),
    DropIdentity { if_exists: bool },
    DropExpression { if_exists: bool },
    SetExpression(String),
}

#[derive(Clone, Debug)]
pub struct TypeChange {
    pub column: String,
    pub ty: Type,
    pub collation: Option<String>,
    pub using: Option<String>,
}

/// The targets of VACUUM or ANALYZE.
#[derive(Clone, Debug)]
pub struct Maintenance {
    /// Each table with the columns named for it. If there is none, all tables are meant.
    pub tables: Vec<(TableName, Vec<String>)>,
    /// No SKIP_LOCKED.
    pub waits: bool,
}

/// A statement inside CREATE SCHEMA.
#[derive(Clone, Debug)]
pub struct SchemaElement {
    pub statement: Ddl,
    /// The number of characters before it. Its own positions count from its first word.
    pub offset: u32,
}

impl SchemaElement {
    /// Makes the position of an element's error one in the whole text.
    pub fn locate(offset: u32, mut error: Error) -> Error {
        error.position = error.position.map(|position| position + offset);
        error
    }
}

/// CREATE VIEW or CREATE MATERIALIZED VIEW.
#[derive(Clone, Debug)]
pub struct CreateView {
    /// Qualified with `pg_temp` after TEMPORARY.
    pub name: TableName,
    pub is_materialized: bool,
    pub or_replace: bool,
    pub if_not_exists: bool,
    pub column_names: Names,
    pub options: Vec<ViewOption>,
    /// A recursive view is already rewritten to WITH RECURSIVE. Its positions then refer to `text`.
    pub query: Arc<ast::Query>,
    /// The query as it was written.
    pub text: String,
    /// The position of `text` in the statement; `None` for a recursive view.
    pub text_position: Option<u32>,
    pub with_data: bool,
    pub distribute_by: Option<DistributeBy>,
}

/// WITH CHECK OPTION. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckOption {
    Local,
    Cascaded,
}

/// An option of a view; `None` resets it.
#[derive(Clone, Copy, Debug)]
pub enum ViewOption {
    Check(Option<CheckOption>),
    SecurityBarrier(Option<bool>),
    SecurityInvoker(Option<bool>),
}
