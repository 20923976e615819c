//! Tables and their columns.
//!
//! A table keeps its `id` for life. Its `storage_id`, with which its keys begin, is replaced by DROP, TRUNCATE and
//! rewrites, so that these cost nothing and old rows can be collected later. Columns have ids that are never used again
//! in their table.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::acl::Acl;
use super::address::{Address, Comments, Part};
use super::index::{Index, IndexKey, IndexPlacement};
use super::schema::{PUBLIC, SchemaName};
use super::sequence::Sequence;
use super::shadow_table::ShadowTable;
use super::table_parts::{
    Check, ForeignKey, Inheritance, Membership, PartitionParent, Partitioning, Policy, Reference, Trigger, View,
};
use crate::corrections::Semantics;
use crate::error::{Error, SqlState};
use crate::key::SLOTS;
use crate::parse::ddl::{Generated, ReplicaIdentity};
use crate::parse::stored;
use crate::types::Type;
use crate::value::{Row, Value};

/// A table. Its serde form, and that of its parts, is the frozen format of feature levels 1 and 2: skip new fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The table's id for life, its `oid`.
    pub id: u32,
    /// The prefix of its keys.
    pub storage_id: u32,
    /// Counts the changes of its definition, TRUNCATE included.
    pub version: u32,
    /// Its name within its schema.
    pub name: String,
    /// In the order of `SELECT *`.
    pub columns: Vec<Column>,
    /// The types of all columns that the table ever had, by their ids: the layout of its stored rows.
    pub layout: Vec<Type>,
    /// The key of its rows, if it has a primary key.
    pub primary_key: Option<PrimaryKey>,
    /// Where its rows are, unless it has a `home`.
    pub distribution: Distribution,
    /// The one slot of all its rows and index entries. A duplicated table has none.
    #[serde(skip)]
    pub home: Option<u16>,
    /// A DISTRIBUTE clause has overridden the automatic placement of its database.
    #[serde(skip)]
    pub is_pinned: bool,
    #[serde(skip)]
    pub indexes: Vec<Index>,
    #[serde(skip)]
    pub checks: Vec<Check>,
    #[serde(skip)]
    pub foreign_keys: Vec<ForeignKey>,
    #[serde(skip)]
    pub references: Vec<Reference>,
    #[serde(skip)]
    pub shadow_table: Option<ShadowTable>,
    #[serde(skip)]
    pub acl: Acl,
    #[serde(skip)]
    pub schema: SchemaName,
    /// On the table and on its columns, indexes and constraints.
    #[serde(skip)]
    pub comments: Comments,
    /// The query, if this is a view.
    #[serde(skip)]
    pub view: Option<Arc<View>>,
    /// Sorted by name, which is the order in which they fire.
    #[serde(skip)]
    pub triggers: Vec<Trigger>,
    /// Sorted by name.
    #[serde(skip)]
    pub policies: Vec<Policy>,
    #[serde(skip)]
    pub row_security: bool,
    #[serde(skip)]
    pub forces_row_security: bool,
    /// Declared UNLOGGED. Only the catalogs show it: storage is the same.
    #[serde(skip)]
    pub is_unlogged: bool,
    /// Storage parameters as `name=value`. Only the catalogs show them.
    #[serde(skip)]
    pub options: Vec<String>,
    /// The foreign keys that changes of this table neither check nor act on, after DISABLE TRIGGER ALL.
    #[serde(skip)]
    pub disabled_foreign_keys: Vec<u32>,
    /// The dependency edges that only binding reveals, by the part that they start at. See [`Table::set_uses`].
    #[serde(skip)]
    pub uses: Vec<(Part, Address)>,
    /// Its key and its partitions, if it is partitioned.
    #[serde(skip)]
    pub partitioning: Option<Arc<Partitioning>>,
    /// Set if it is a partition.
    #[serde(skip)]
    pub parent: Option<PartitionParent>,
    #[serde(skip)]
    pub inheritance: Inheritance,
    /// The names that were given to NOT NULL constraints, by the ids of their columns.
    #[serde(skip)]
    pub not_null_names: std::collections::BTreeMap<u32, String>,
    /// The index, if one is named, may have been dropped since.
    #[serde(skip)]
    pub replica_identity: ReplicaIdentity<u32>,
    /// The publications that name it.
    #[serde(skip)]
    pub memberships: Vec<Membership>,
    /// Its writers log their changes. Writers validate this flag, while only DDL reads the database's.
    #[serde(skip)]
    pub is_captured: bool,
}

/// A primary key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryKey {
    /// The constraint's name.
    pub name: String,
    /// Positions in [`Table::columns`], in the key's order.
    pub columns: Vec<usize>,
}

/// A column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// Its position in stored rows ([`Table::layout`]); never used again in its table.
    pub id: usize,
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: Type,
    /// The id of the domain that it was declared with; `ty` is then the base type.
    #[serde(skip)]
    pub domain: Option<u32>,
    /// The name of its collation: `C`, `POSIX` or one of ICU. `None` for the default, which is byte order too.
    #[serde(skip)]
    pub collation: Option<Arc<str>>,
    /// `attoptions`, as `name=value`. They have no effect.
    #[serde(skip)]
    pub options: Vec<String>,
    /// NULL is refused.
    pub not_null: bool,
    /// The DEFAULT or GENERATED expression, as SQL text.
    pub default: Option<String>,
    /// The value in rows written before ADD COLUMN, as text; `None` for NULL.
    pub missing: Option<String>,
    #[serde(skip)]
    pub generated: Option<Generated>,
    /// Of a stored generated column: the oldest semantics that may have computed a value of it.
    #[serde(skip)]
    pub semantics: Semantics,
}

/// Where a table's rows are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Distribution {
    /// In the slot of the hash of these columns (positions in [`Table::columns`]); all are part of the primary key.
    Hash(Vec<usize>),
    /// In the slot of the hidden row id: tables without a primary key.
    RowId,
    /// A full copy in every replica set. Without a primary key the hidden row id is the key.
    Duplicate,
}

impl Column {
    /// Its `attnum`, which dropping other columns does not change.
    pub fn number(&self) -> i16 {
        i16::try_from(self.id + 1).unwrap_or(i16::MAX)
    }

    pub fn is_identity(&self) -> bool {
        matches!(self.generated, Some(Generated::IdentityAlways | Generated::IdentityByDefault))
    }

    /// Its default or generation expression as the catalogs show it. That excludes the default of an identity column,
    /// and a NULL that needs no coercion to its type.
    pub fn displayed_default(&self) -> Option<&str> {
        let is_none = |text: &str| self.generated.is_none() && text == "NULL" && self.ty == self.ty.base();
        self.default.as_deref().filter(|text| !self.is_identity() && !is_none(text))
    }

    /// Its expression, if it is GENERATED … STORED.
    pub fn generation(&self) -> Option<&str> {
        self.default.as_deref().filter(|_| self.generated == Some(Generated::Stored))
    }

    pub fn uses_sequence(&self, sequence: &Sequence) -> bool {
        let is_named = |(schema, name): &(String, String)| *schema == *sequence.schema.name && *name == sequence.name;
        self.default.as_ref().is_some_and(|default| stored::relations(default).iter().any(is_named))
    }
}

impl Table {
    /// Its name in reports for operators: qualified unless it is in `public`.
    pub fn display_name(&self) -> String {
        if *self.schema.name == *PUBLIC { self.name.clone() } else { format!("{}.{}", self.schema.name, self.name) }
    }

    /// The position of a column by its id.
    pub fn position(&self, id: usize) -> usize {
        self.columns.binary_search_by_key(&id, |column| column.id).expect("what names a column is dropped before it")
    }

    pub fn column_by_id(&self, id: usize) -> &Column {
        &self.columns[self.position(id)]
    }

    /// The values of some columns of a whole row, by their ids.
    pub fn column_values(&self, ids: &[usize], row: &[Value]) -> Row {
        ids.iter().map(|id| row[self.position(*id)].clone()).collect()
    }

    /// As [`Table::column`], or 42703.
    pub fn find_column(&self, name: &str) -> Result<usize, Error> {
        self.column(name).ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_COLUMN,
                format!("column \"{name}\" of relation \"{}\" does not exist", self.name),
            )
        })
    }

    /// The position of a column by its name.
    pub fn column(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    /// The name that means the whole row in its expressions, unless a column hides it.
    pub fn row_name(&self) -> Option<&str> {
        self.column(&self.name).is_none().then_some(&self.name)
    }

    /// The names of the columns that one of its stored expressions uses, and [`Table::row_name`] if it uses that.
    pub fn columns_in(&self, expression: &str) -> Vec<String> {
        stored::columns(expression, self.row_name())
    }

    /// Positions of the primary key's columns; empty without one.
    pub fn key_columns(&self) -> &[usize] {
        self.primary_key.as_ref().map_or(&[], |key| &key.columns)
    }

    /// Positions of the columns whose hash is the slot; empty where no columns decide it.
    pub fn hash_columns(&self) -> &[usize] {
        match &self.distribution {
            Distribution::Hash(columns) => columns,
            Distribution::RowId | Distribution::Duplicate => &[],
        }
    }

    /// Whether every position is one of a column and every key column is NOT NULL.
    ///
    /// # Errors
    /// XX001 if not.
    pub fn check(&self) -> Result<(), Error> {
        let key = self.key_columns();
        let in_bounds = key.iter().chain(self.hash_columns()).all(|position| *position < self.columns.len());
        let indexed = self
            .indexes
            .iter()
            .flat_map(|index| index.keys.iter().filter_map(IndexKey::column).chain(index.include.iter().copied()));
        let linked =
            self.foreign_keys.iter().map(|key| &key.columns).chain(self.references.iter().map(|key| &key.referenced));
        let sound = in_bounds
            && indexed.chain(linked.flatten().copied()).all(|id| self.columns.iter().any(|column| column.id == id))
            && self.hash_columns().iter().all(|position| key.contains(position))
            && self.indexes.iter().all(|index| match index.placement {
                Some(IndexPlacement::Hash(parts)) => (1..=index.keys.len()).contains(&parts),
                Some(IndexPlacement::Home(slot)) => slot < SLOTS,
                None => true,
            })
            && self.home.is_none_or(|slot| slot < SLOTS && self.distribution != Distribution::Duplicate)
            && key.iter().all(|position| self.columns[*position].not_null)
            && self.columns.iter().all(|column| self.layout.get(column.id) == Some(&column.ty))
            && (self.primary_key.is_some() || !matches!(self.distribution, Distribution::Hash(_)));
        if sound {
            Ok(())
        } else {
            Err(Error::corrupted(format!("the catalog entry of table \"{}\" is inconsistent", self.name)))
        }
    }
}
