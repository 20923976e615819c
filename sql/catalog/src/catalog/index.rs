//! Indexes, and the on-disk format of their entries.
//!
//! An entry's **key** is the index's storage id, the parts of the index's key, and, unless the entry is *exclusive*,
//! the row's key without its storage id. Exclusive are the entries of a unique index that no second row may have: so
//! the storage itself refuses a duplicate. A part is its value as [`crate::key`] encodes it, complemented if
//! descending; NULL is `00` where it comes first and `FF` where it comes last. The value of the
//! [interval part](Index::interval_part) follows its interval key.
//!
//! An entry's **value** is the length of the row's key (2 bytes), that key, and the columns of INCLUDE as a row. It
//! changes with nothing else, so that reading an entry conflicts with no other update of its row.
//!
//! The keys of an [inverted](Index::is_inverted) index hold terms instead of parts; see `plan::inverted`.

mod classes;
mod intervals;
mod method;

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use classes::OperatorClass;
pub use intervals::{IntervalKey, RangeOperator, interval_key};
pub use method::TermKind;

use super::{Distribution, Table, oids};
use crate::collation::{Collation, KeyOrder};
use crate::corrections::Semantics;
use crate::error::Error;
use crate::key;
use crate::parse::ddl::{IndexMethod, Indexed, Timing};
use crate::parse::stored;
use crate::types::Type;
use crate::value::Value;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// Its `oid`, which never changes.
    pub id: u32,
    /// The prefix of its entries' keys.
    pub storage_id: u32,
    pub name: String,
    pub role: Role,
    pub unique: bool,
    pub nulls_not_distinct: bool,
    pub timing: Timing,
    /// GLOBAL was specified; see [`Index::is_global`].
    pub global: bool,
    pub keys: Vec<IndexKey>,
    /// Ids of columns.
    pub include: Vec<usize>,
    pub predicate: Option<String>,
    /// Writers maintain it, but older rows may lack their entries: nothing is read from it.
    pub building: bool,
    /// A REPEATABLE READ transaction has filled it from rows that its snapshot does not show, so its queries must not
    /// read it. Never stored.
    #[serde(skip)]
    pub is_newer_than_snapshot: bool,
    /// Stored apart, so that ANALYZE changes nothing that transactions compare.
    #[serde(skip)]
    pub statistics: Option<Arc<Statistics>>,
    /// The semantics with which its entries are computed. They change only together with `storage_id`.
    #[serde(skip)]
    pub semantics: Semantics,
    /// The id of the outdated index that takes over its entries when its build is complete.
    #[serde(skip)]
    pub replaces: Option<u32>,
    /// The access method as it was written. [`Index::is_inverted`] tells how it is stored.
    #[serde(skip)]
    pub method: IndexMethod,
    /// For [`Role::Exclusion`], one for each of `keys`. Those with `=` come first, so that rows which may conflict
    /// have adjacent entries.
    #[serde(skip)]
    pub exclusion: Vec<ExclusionOperator>,
    /// For a key WITHOUT OVERLAPS, which is enforced as [`Role::Exclusion`]: the role that it was declared with.
    #[serde(skip)]
    pub temporal_role: Option<Role>,
    /// Overrides `global`, and like it changes only together with `storage_id`.
    #[serde(skip)]
    pub placement: Option<IndexPlacement>,
    /// Its ranges are stored under [interval keys](interval_key). It changes only together with `storage_id`.
    #[serde(skip)]
    pub has_interval_keys: bool,
}

/// Where the entries of an index lie while its table is hashed. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexPlacement {
    /// By a hash of this many leading parts, at least one.
    Hash(usize),
    /// All in this slot.
    Home(u16),
}

/// The operator of one key of an exclusion constraint. Stored in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExclusionOperator {
    pub symbol: String,
    /// The position of the key in the constraint as it was written.
    pub position: usize,
}

/// The purpose of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// CREATE INDEX.
    Plain,
    /// A UNIQUE constraint of the same name.
    Unique,
    /// The primary key. It has entries only where the key of the rows has more columns or another order.
    Primary,
    /// Hidden: the keys of the rows once more, for the children that refer to them.
    Anchor,
    /// An EXCLUDE constraint of the same name. It is stored as a B-tree, whatever its access method.
    Exclusion,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexKey {
    /// A column by its id, or an expression.
    pub indexed: Indexed<usize>,
    pub ty: Type,
    pub descending: bool,
    pub nulls_first: bool,
    /// An operator class that is not the default, or has options, which follow its name.
    pub class: Option<String>,
    #[serde(skip)]
    pub order: KeyOrder,
}

/// The statistics that ANALYZE collected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statistics {
    pub entries: u64,
    /// How many different values the first part has, the first two together, and so on.
    pub distinct: Vec<u64>,
    /// The beginnings of the keys of entries at equal distances, without the storage id.
    pub quantiles: Vec<Vec<u8>>,
}

impl Statistics {
    /// The number of leading key bytes that a quantile keeps.
    pub const QUANTILE_BYTES: usize = 24;
}

impl IndexKey {
    pub fn encode(&self, value: &Value, out: &mut Vec<u8>) -> Result<(), Error> {
        if value.is_null() {
            out.push(if self.nulls_first { 0x00 } else { 0xFF });
            return Ok(());
        }
        let start = out.len();
        self.order.encode(value, out)?;
        if self.descending {
            out[start..].iter_mut().for_each(|byte| *byte = !*byte);
        }
        Ok(())
    }

    fn decode(&self, input: &mut &[u8]) -> Result<Value, Error> {
        if let [0x00 | 0xFF, rest @ ..] = *input {
            *input = rest;
            return Ok(Value::Null);
        }
        if !self.descending {
            return self.order.decode(input, &self.ty);
        }
        let ascending: Vec<u8> = input.iter().map(|byte| !byte).collect();
        let mut rest = &ascending[..];
        let value = self.order.decode(&mut rest, &self.ty)?;
        *input = &input[input.len() - rest.len()..];
        Ok(value)
    }

    /// The id of its column, unless it is an expression.
    pub fn column(&self) -> Option<usize> {
        if let Indexed::Column(id) = self.indexed { Some(id) } else { None }
    }

    pub fn expression(&self) -> Option<&str> {
        if let Indexed::Expression(text) = &self.indexed { Some(text) } else { None }
    }
}

impl Index {
    /// The key prefix of all entries whose leading parts have these values.
    pub fn prefix(&self, values: &[Value]) -> Result<Vec<u8>, Error> {
        let mut out = Vec::with_capacity(32);
        out.extend_from_slice(&key::storage_prefix(self.storage_id));
        let interval_part = self.interval_part();
        for (at, (part, value)) in self.keys.iter().zip(values).enumerate() {
            if interval_part == Some(at) && !value.is_null() {
                out.extend(interval_key(&part.ty, value)?);
            }
            part.encode(value, &mut out)?;
        }
        Ok(out)
    }

    /// The keys of the entries whose interval part may match `operand`, in key order. `leading` has the values of all
    /// parts before it.
    pub fn interval_ranges(
        &self,
        leading: &[Value],
        operator: RangeOperator,
        operand: &Value,
    ) -> Result<Vec<Range<Bytes>>, Error> {
        debug_assert_eq!(self.interval_part(), Some(leading.len()));
        let (prefix, windows) = (self.prefix(leading)?, operator.windows(&self.keys[leading.len()].ty, operand)?);
        let entries = |interval: &IntervalKey| key::prefix_range([&prefix[..], interval].concat().into());
        Ok(windows.iter().map(|window| entries(window.start()).start..entries(window.end()).end).collect())
    }

    /// The values of the parts of an entry's key.
    pub fn values(&self, key: &[u8]) -> Result<Vec<Value>, Error> {
        let mut rest = key.get(key::STORAGE_ID_LENGTH..).unwrap_or_default();
        let interval_part = self.interval_part();
        let value = |(at, part): (usize, &IndexKey)| {
            if interval_part == Some(at) && !matches!(rest, [0x00 | 0xFF, ..]) {
                rest = rest.get(size_of::<IntervalKey>()..).unwrap_or_default();
            }
            part.decode(&mut rest)
        };
        self.keys.iter().enumerate().map(value).collect()
    }

    /// Whether these are values for all parts, and equal to those of any other row that has them.
    pub fn is_full_key(&self, values: &[Value]) -> bool {
        values.len() == self.keys.len() && (self.nulls_not_distinct || !values.iter().any(Value::is_null))
    }

    /// Whether the entry of these values has no more than them in its key.
    pub fn is_exclusive(&self, values: &[Value]) -> bool {
        self.unique && self.timing == Timing::NotDeferrable && self.is_full_key(values)
    }

    /// The position of a column among the parts, by its id.
    pub fn key_position(&self, column: usize) -> Option<usize> {
        self.keys.iter().position(|part| part.column() == Some(column))
    }

    /// Whether entries are stored in the slot of their own values, and not with their rows. That is required where
    /// equal values could otherwise be in different slots.
    pub fn is_global(&self, table: &Table) -> bool {
        let has_all = |hash: &[usize]| hash.iter().all(|column| self.key_position(table.columns[*column].id).is_some());
        match &table.distribution {
            _ if table.home.is_some() => false,
            Distribution::Duplicate => false,
            _ if self.placement.is_some() => true,
            Distribution::Hash(hash) if has_all(hash) => self.global,
            Distribution::Hash(_) | Distribution::RowId => self.global || self.unique,
        }
    }

    /// The values that decide the slot of an entry of a global index, if `values` has them all.
    pub fn hashed_values<'v>(&self, values: &'v [Value]) -> Option<&'v [Value]> {
        let parts = if let Some(IndexPlacement::Hash(parts)) = self.placement { parts } else { self.keys.len() };
        values.get(..parts).filter(|hashed| self.nulls_not_distinct || !hashed.iter().any(Value::is_null))
    }

    /// Whether ALTER INDEX can give it a placement.
    pub fn is_placeable(&self) -> bool {
        matches!(self.role, Role::Plain | Role::Unique) && !self.is_inverted() && !self.stores_nothing()
    }

    /// Whether it stands for the keys of the rows themselves ([`Table::row_index`]).
    pub fn is_row_index(&self) -> bool {
        oids::table_of_index(self.id).is_some()
    }

    /// Whether its entries depend on an expression or a predicate.
    pub fn has_expressions(&self) -> bool {
        self.predicate.is_some() || self.keys.iter().any(|part| part.column().is_none())
    }

    /// Gives it new, empty storage, whose entries will be computed with `semantics`.
    pub fn renew_storage(&mut self, storage_id: u32, semantics: Semantics) {
        (self.storage_id, self.is_newer_than_snapshot) = (storage_id, false);
        for collation in self.keys.iter_mut().filter_map(|part| part.order.collation.as_mut()) {
            *collation = Collation::current(collation.name.clone());
        }
        // Without expressions it keeps the default, and its table keeps the older on-disk format.
        if self.has_expressions() {
            self.semantics = self.semantics.max(semantics);
        }
    }

    /// Whether this binary can compute its keys.
    pub fn has_current_collations(&self) -> bool {
        self.keys.iter().filter_map(|part| part.order.collation.as_ref()).all(Collation::is_current)
    }

    /// The role that the catalogs show.
    pub fn declared_role(&self) -> Role {
        self.temporal_role.unwrap_or(self.role)
    }

    /// Whether the catalogs show it as unique.
    pub fn is_declared_unique(&self) -> bool {
        self.unique || self.temporal_role.is_some()
    }

    pub fn is_constraint(&self) -> bool {
        matches!(self.role, Role::Unique | Role::Primary | Role::Exclusion)
    }

    /// Whether a conflict is found by reading the entries after they are written, and not by the storage.
    pub fn is_checked_by_scan(&self) -> bool {
        self.timing != Timing::NotDeferrable || self.role == Role::Exclusion
    }

    /// The indexes into `keys`, in the order of the definition.
    pub fn written_order(&self) -> Vec<usize> {
        let mut order = Vec::from_iter(0..self.keys.len());
        order.sort_by_key(|at| self.exclusion.get(*at).map(|operator| operator.position));
        order
    }

    /// The index as the catalogs show it, with its keys in the order of the definition.
    pub fn as_written(index: Cow<'_, Index>) -> Cow<'_, Index> {
        if index.exclusion.is_empty() {
            return index;
        }
        let order = index.written_order();
        let keys = order.iter().map(|at| index.keys[*at].clone()).collect();
        let exclusion = order.iter().map(|at| index.exclusion[*at].clone()).collect();
        Cow::Owned(Index { keys, exclusion, ..index.into_owned() })
    }

    /// Whether ON CONFLICT can use it.
    pub fn can_arbitrate(&self) -> bool {
        (self.unique || self.role == Role::Exclusion) && !self.building
    }

    /// Whether its definition uses the column at this position.
    pub fn uses(&self, table: &Table, column: usize) -> bool {
        let column = &table.columns[column];
        let mut texts = self.keys.iter().filter_map(IndexKey::expression).chain(self.predicate.as_deref());
        self.key_position(column.id).is_some()
            || self.include.contains(&column.id)
            || texts.any(|text| table.columns_in(text).contains(&column.name))
    }

    /// Names and types of its columns as a relation: the parts, then those of INCLUDE. A duplicate name gets a number.
    pub fn attributes(&self, table: &Table) -> Vec<(String, Type)> {
        let column = |id: &usize| (table.column_by_id(*id).name.clone(), table.layout[*id].clone());
        let parts = self.keys.iter().map(|part| match &part.indexed {
            Indexed::Column(id) => column(id),
            Indexed::Expression(text) => (stored::column_name(text), part.ty.clone()),
        });
        let mut all: Vec<(String, Type)> = Vec::new();
        for (plain, ty) in parts.chain(self.include.iter().map(column)) {
            let (mut name, mut number) = (plain.clone(), 0);
            while all.iter().any(|(taken, _)| *taken == name) {
                number += 1;
                name = format!("{plain}{number}");
            }
            all.push((name, ty));
        }
        all
    }
}

/// The value of an entry.
pub fn entry_value(row_key: &[u8], included: &[u8]) -> Bytes {
    let length = u16::try_from(row_key.len()).expect("keys of rows are bounded far below");
    [&length.to_be_bytes(), row_key, included].concat().into()
}

/// The row's key and the included columns in the value of an entry.
pub fn split_entry_value(value: &Bytes) -> Result<(Bytes, &[u8]), Error> {
    let split =
        value.split_first_chunk().and_then(|(length, rest)| rest.split_at_checked(u16::from_be_bytes(*length).into()));
    let (row_key, included) = split.ok_or_else(|| Error::corrupted("an index entry is truncated"))?;
    Ok((value.slice_ref(row_key), included))
}

impl Table {
    /// The keys of the rows as an index: they are encoded and placed as its exclusive entries would be.
    pub fn row_index(&self) -> Option<Index> {
        let key = self.primary_key.as_ref()?;
        let part = |position: &usize| {
            let column = &self.columns[*position];
            IndexKey {
                indexed: Indexed::Column(column.id),
                ty: column.ty.clone(),
                descending: false,
                nulls_first: false,
                class: None,
                order: KeyOrder::default(),
            }
        };
        Some(Index {
            id: oids::index(self.id),
            storage_id: self.storage_id,
            name: key.name.clone(),
            role: Role::Primary,
            unique: true,
            nulls_not_distinct: false,
            timing: Timing::NotDeferrable,
            global: false,
            keys: key.columns.iter().map(part).collect(),
            include: Vec::new(),
            predicate: None,
            building: false,
            statistics: None,
            semantics: Semantics::default(),
            is_newer_than_snapshot: false,
            replaces: None,
            method: IndexMethod::default(),
            exclusion: Vec::new(),
            temporal_role: None,
            placement: None,
            has_interval_keys: false,
        })
    }

    /// The primary key WITHOUT OVERLAPS. It is not the key of the rows.
    pub fn temporal_primary_key(&self) -> Option<&Index> {
        self.indexes.iter().find(|index| index.temporal_role == Some(Role::Primary))
    }

    /// 42P16 if the table has a primary key of either kind.
    pub fn require_no_primary_key(&self) -> Result<(), Error> {
        if self.primary_key.is_none() && self.temporal_primary_key().is_none() {
            return Ok(());
        }
        let message = format!("multiple primary keys for table \"{}\" are not allowed", self.name);
        Err(Error::new(crate::error::SqlState::INVALID_TABLE_DEFINITION, message))
    }

    /// The indexes that users know of, that of the primary key included.
    pub fn visible_indexes(&self) -> impl Iterator<Item = Cow<'_, Index>> {
        let of_rows = self.row_index().filter(|_| self.indexes.iter().all(|index| index.role != Role::Primary));
        of_rows
            .map(Cow::Owned)
            .into_iter()
            .chain(self.indexes.iter().filter(|index| index.role != Role::Anchor).map(Cow::Borrowed))
    }

    /// Positions of the columns of PRIMARY KEY, which under DISTRIBUTE BY REFERENCE may be fewer than
    /// [`Table::key_columns`].
    pub fn declared_key(&self) -> Vec<usize> {
        match self.indexes.iter().find(|index| index.role == Role::Primary) {
            Some(index) => index.keys.iter().filter_map(IndexKey::column).map(|id| self.position(id)).collect(),
            None => self.key_columns().to_vec(),
        }
    }

    pub fn index(&self, id: u32) -> Option<&Index> {
        self.indexes.iter().find(|index| index.id == id)
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Ordering;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::value::Numeric;

    fn any(ty: &Type, rng: &mut StdRng) -> Value {
        match ty {
            _ if rng.random_ratio(1, 5) => Value::Null,
            Type::Bytea => Value::bytes(
                (0..rng.random_range(0..3)).map(|_| [0, 1, 255][rng.random_range(0..3)]).collect::<Vec<u8>>(),
            ),
            Type::Int64 => Value::Int64(rng.random::<i64>() >> rng.random_range(0..64)),
            _ => {
                Value::Numeric(Numeric::new(rng.random_range(-120..120), rng.random_range(0..3)).expect("it is small"))
            }
        }
    }

    #[test]
    fn entry_keys_preserve_order_and_round_trip() {
        let mut rng = StdRng::seed_from_u64(16);
        let mut index = super::super::testing::table(7, "t").row_index().expect("it has a key");
        for _ in 0..20_000 {
            let part = |_| {
                let ty = [Type::Bytea, Type::Int64, Type::Numeric(None)][rng.random_range(0..3)].clone();
                IndexKey {
                    indexed: Indexed::Column(0),
                    ty,
                    descending: rng.random(),
                    nulls_first: rng.random(),
                    class: None,
                    order: KeyOrder::default(),
                }
            };
            index.keys = (0..3).map(part).collect();
            let [a, b] = [(); 2].map(|()| index.keys.iter().map(|part| any(&part.ty, &mut rng)).collect::<Vec<_>>());
            let expected = index.keys.iter().zip(a.iter().zip(&b)).fold(Ordering::Equal, |order, (part, (a, b))| {
                let reversed = if a.is_null() || b.is_null() { part.nulls_first } else { part.descending };
                order.then(if reversed { b.cmp(a) } else { a.cmp(b) })
            });
            let [key_a, key_b] = [&a, &b].map(|values| index.prefix(values).expect("they are scalars"));
            assert_eq!(key_a.cmp(&key_b), expected, "{a:?} and {b:?} in {:?}", index.keys);
            assert_eq!(index.values(&[key_a, key_b].concat()), Ok(a), "whatever follows");
        }
    }
}
