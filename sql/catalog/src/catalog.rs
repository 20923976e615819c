//! Tables, their indexes and constraints, and sequences, as one immutable value a version.
//!
//! A [`Catalog`] is shared by `Arc` and never changes; DDL copies it, edits the copy and hands that to the transaction. The server
//! stores one row a table or sequence ([`Description`]), and puts the catalog together again with [`Catalog::new`].
//!
//! A table keeps its `id` for life. Its `storage_id`, with which its keys begin, is replaced by DROP, TRUNCATE and rewrites, so that
//! these cost nothing and old rows can be collected later. Columns have ids that are never used again in their table.

mod acl;
mod constraint;
pub mod definition;
mod description;
mod edit;
mod index;
mod keys;
pub mod oids;
mod outdated;
mod roles;
mod sequence;
mod successor;
pub mod testing;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

pub use acl::DatabaseAcl;
pub use acl::{Acl, Granted, system_table_acl};
pub use constraint::{Check, Constraint, ForeignKey, Link, Reference};
pub use description::{Description, TableStatistics};
pub use edit::admit_key;
pub use index::{Index, IndexKey, Role, Statistics, entry_value, split_entry_value};
pub use keys::show_values;
pub use outdated::{OutdatedKind, OutdatedObject};
pub use roles::{GridRole, Rights, Roles, RolesChange};
pub use roles::{denied, no_role};
pub use sequence::Sequence;
pub use sequence::Steps;
pub use successor::Successor;

use crate::corrections::Semantics;
use crate::error::{Error, SqlState};
use crate::parse::ddl::{Generated, RelationKind};
use crate::parse::stored;
use crate::types::Type;
use crate::value::{Row, Value};

/// The schema in which all tables are.
pub const PUBLIC: &str = "public";
/// Slots of a distribution map.
pub use crate::key::SLOTS;
/// Most columns of a table.
pub const MAX_COLUMNS: usize = 1600;

/// All tables of a database at one moment.
#[derive(Clone, Debug)]
pub struct Catalog {
    version: u64,
    /// Differs between any two catalogs of this process whose content may differ.
    stamp: u64,
    tables: BTreeMap<u32, Arc<Table>>,
    sequences: BTreeMap<u32, Arc<Sequence>>,
    /// Of tables and sequences.
    names: HashMap<String, u32>,
    acl: Arc<DatabaseAcl>,
}

/// A table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The table's id for life, its `oid`.
    pub id: u32,
    /// With which its keys begin.
    pub storage_id: u32,
    /// Counts the changes of its description, TRUNCATE included.
    pub version: u32,
    /// Its name in the schema `public`.
    pub name: String,
    /// In the order of `SELECT *`.
    pub columns: Vec<Column>,
    /// The types of all columns that the table ever had, by their ids: the layout of its stored rows.
    pub layout: Vec<Type>,
    /// The key of its rows, if it has a primary key.
    pub primary_key: Option<PrimaryKey>,
    /// Where its rows are.
    pub distribution: Distribution,
    #[serde(skip)]
    pub indexes: Vec<Index>,
    #[serde(skip)]
    pub checks: Vec<Check>,
    #[serde(skip)]
    pub foreign_keys: Vec<ForeignKey>,
    #[serde(skip)]
    pub references: Vec<Reference>,
    #[serde(skip)]
    pub successor: Option<Successor>,
    #[serde(skip)]
    pub acl: Acl,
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
    /// Its place in stored rows ([`Table::layout`]); never used again in its table.
    pub id: usize,
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: Type,
    /// NULL is refused.
    pub not_null: bool,
    /// DEFAULT, or what GENERATED works out, as SQL text.
    pub default: Option<String>,
    /// What rows written before ADD COLUMN have, as text of the type; NULL if `None`.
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

static STAMPS: AtomicU64 = AtomicU64::new(1);

impl Catalog {
    /// Puts a catalog together from its stored rows, in the order of their ids.
    pub fn new(version: u64, descriptions: impl IntoIterator<Item = Description>) -> Catalog {
        let stamp = STAMPS.fetch_add(1, Ordering::Relaxed);
        let mut catalog = Catalog {
            version,
            stamp,
            tables: BTreeMap::new(),
            sequences: BTreeMap::new(),
            names: HashMap::new(),
            acl: Arc::default(),
        };
        descriptions.into_iter().for_each(|description| catalog.insert(description));
        catalog
    }

    /// Counts the committed changes. DDL raises it by one.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// A number that differs between any two catalogs of this process that were made separately; for caches.
    pub fn stamp(&self) -> u64 {
        self.stamp
    }

    /// The table of this name, in the schema `public`.
    pub fn table(&self, name: &str) -> Option<&Arc<Table>> {
        self.names.get(name).and_then(|id| self.tables.get(id))
    }

    /// The table of this id.
    pub fn table_by_id(&self, id: u32) -> Option<&Arc<Table>> {
        self.tables.get(&id)
    }

    /// All tables in the order of their ids.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.tables.values()
    }

    /// The foreign keys that refer to a table, as `table.constraint`.
    pub fn referrers(&self, parent: &Table) -> Vec<String> {
        let links = self.links_to(parent).unwrap_or_default();
        links.iter().map(|link| format!("{}.{}", link.child.name, link.key.name)).collect()
    }

    /// The sequence of this id.
    pub fn sequence_by_id(&self, id: u32) -> Option<&Arc<Sequence>> {
        self.sequences.get(&id)
    }

    pub fn sequence(&self, name: &str) -> Option<&Arc<Sequence>> {
        self.sequences.get(self.names.get(name)?)
    }

    pub fn sequences(&self) -> impl Iterator<Item = &Arc<Sequence>> {
        self.sequences.values()
    }

    /// The sequence that a column owns; of several, the one that it draws from.
    pub fn sequence_of(&self, table: &Table, column: &Column) -> Option<&Arc<Sequence>> {
        let owned = self.sequences().filter(|sequence| sequence.owner == Some((table.id, column.id)));
        owned.max_by_key(|sequence| column.draws_from(sequence))
    }

    /// Table and column whose identity a sequence is.
    pub fn identity_of(&self, sequence: &Sequence) -> Option<(&Table, &Column)> {
        let (table, column) = sequence.owner?;
        let table = self.table_by_id(table)?;
        let column = table.column_by_id(column);
        (column.is_identity() && column.draws_from(sequence)).then_some((table, column))
    }

    /// All indexes that users know of, with their tables.
    pub fn indexes(&self) -> impl Iterator<Item = (&Table, Cow<'_, Index>)> {
        self.tables().flat_map(|table| table.visible_indexes().map(move |index| (&**table, index)))
    }

    /// An index that users know of, by its OID.
    pub fn index(&self, oid: u32) -> Option<(&Table, Cow<'_, Index>)> {
        let table = match oids::table_of_index(oid) {
            Some(id) => self.table_by_id(id)?,
            None => self.tables().find(|table| table.index(oid).is_some())?,
        };
        Some((table, table.visible_indexes().find(|index| index.id == oid)?))
    }

    /// Kind and OID of whatever has this name.
    pub fn relation(&self, name: &str) -> Option<(RelationKind, u32)> {
        match self.names.get(name) {
            Some(id) if self.tables.contains_key(id) => Some((RelationKind::Table, *id)),
            Some(id) => Some((RelationKind::Sequence, *id)),
            None => {
                self.indexes().find(|(_, index)| index.name == name).map(|(_, index)| (RelationKind::Index, index.id))
            }
        }
    }

    /// The name of a table, a sequence or an index.
    pub fn relation_name(&self, oid: u32) -> Option<String> {
        let name = self.tables.get(&oid).map(|table| &table.name).or_else(|| Some(&self.sequences.get(&oid)?.name));
        name.cloned().or_else(|| Some(self.index(oid)?.1.name.clone()))
    }

    /// The privileges that are not about single relations.
    pub fn acl(&self) -> &DatabaseAcl {
        &self.acl
    }

    /// Those on a table or a sequence; for an index those of its table.
    pub fn acl_of(&self, oid: u32) -> Option<&Acl> {
        let own = self.tables.get(&oid).map(|table| &table.acl).or_else(|| Some(&self.sequences.get(&oid)?.acl));
        own.or_else(|| Some(&self.index(oid)?.0.acl))
    }

    pub fn acls(&self) -> impl Iterator<Item = &Acl> {
        self.tables()
            .map(|table| &table.acl)
            .chain(self.sequences().map(|sequence| &sequence.acl))
            .chain(self.acl.all())
    }

    /// The ids of the stored rows that differ from those of `older`: for the server, which writes only those.
    pub fn changed_since<'a>(&'a self, older: &'a Catalog) -> impl Iterator<Item = u32> + 'a {
        fn changed<'m, T: Eq>(new: &'m BTreeMap<u32, T>, old: &'m BTreeMap<u32, T>) -> impl Iterator<Item = u32> + 'm {
            let altered = new.keys().filter(|id| old.get(id) != new.get(id));
            altered.chain(old.keys().filter(|id| !new.contains_key(id))).copied()
        }
        let stored = |catalog: &Catalog, id| catalog.description(id).map(|description| description.encode());
        let of_tables = changed(&self.tables, &older.tables).flat_map(|id| [id, oids::index(id)]);
        of_tables
            .filter(move |id| stored(self, *id) != stored(older, *id))
            .chain(changed(&self.sequences, &older.sequences))
            .chain((self.acl != older.acl).then_some(DatabaseAcl::ID))
    }
}

impl Column {
    pub fn is_identity(&self) -> bool {
        matches!(self.generated, Some(Generated::IdentityAlways | Generated::IdentityByDefault))
    }

    /// Its default or generation expression as the catalog tells it: not that of an identity, nor a NULL that needs no fitting to its type.
    pub fn shown_default(&self) -> Option<&str> {
        let is_none = |text: &str| self.generated.is_none() && text == "NULL" && self.ty == self.ty.base();
        self.default.as_deref().filter(|text| !self.is_identity() && !is_none(text))
    }

    /// What it is worked out by, if it is GENERATED … STORED.
    pub fn generation(&self) -> Option<&str> {
        self.default.as_deref().filter(|_| self.generated == Some(Generated::Stored))
    }

    pub fn draws_from(&self, sequence: &Sequence) -> bool {
        self.default.as_ref().is_some_and(|default| stored::names_sequence(default, &sequence.name))
    }
}

impl Table {
    /// The position of a column by its id.
    pub fn position(&self, id: usize) -> usize {
        self.columns.binary_search_by_key(&id, |column| column.id).expect("what names a column is dropped before it")
    }

    pub fn column_by_id(&self, id: usize) -> &Column {
        &self.columns[self.position(id)]
    }

    /// The values of some columns of a whole row, by their ids.
    pub fn pick(&self, ids: &[usize], row: &[Value]) -> Row {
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

#[cfg(test)]
mod tests {
    use super::testing::table;
    use super::*;

    #[test]
    fn a_table_survives_its_stored_form() {
        let plain = table(7, "t");
        let mut constrained = plain.clone();
        constrained.indexes.extend(plain.row_index());
        constrained.columns[1].generated = Some(Generated::Stored);
        let mut corrected = constrained.clone();
        (corrected.indexes[0].semantics, corrected.indexes[0].replaces) = (Semantics::CURRENT, Some(9));
        corrected.columns[1].semantics = Semantics::CURRENT;
        for (form, table) in [(1, plain), (2, constrained), (6, corrected)] {
            let table = Description::Table(table);
            assert_eq!(table.encode()[0], form);
            assert_eq!(Description::decode(&table.encode()), Ok(table));
        }
    }

    #[test]
    fn a_damaged_description_is_refused() {
        let mut bad = table(7, "t");
        bad.distribution = Distribution::Hash(vec![1]);
        assert_eq!(
            Description::decode(&Description::Table(bad).encode()).map_err(|error| error.code.as_str().to_owned()),
            Err("XX001".to_owned())
        );
        assert!(Description::decode(&[]).is_err());
        assert!(Description::decode(&[9, 9]).is_err());
    }

    #[test]
    fn changes_are_the_new_the_altered_and_the_dropped() {
        let old = Catalog::new(1, [table(1, "same"), table(2, "altered"), table(3, "dropped")].map(Description::Table));
        let mut altered = table(2, "altered");
        altered.version = 2;
        let new = Catalog::new(2, [table(1, "same"), altered, table(4, "new")].map(Description::Table));
        assert_eq!(new.changed_since(&old).collect::<Vec<_>>(), [2, 4, 3]);
        assert_ne!(new.stamp(), old.stamp());
    }
}
