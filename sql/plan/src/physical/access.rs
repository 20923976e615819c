//! The access path to a table's rows: by whole primary keys, by a range of them, through an index, or a full scan.

use std::sync::Arc;

use super::index_path::IndexPath;
use crate::catalog::Table;
use crate::error::Error;
use crate::functions::{Body, FunctionSig, key_of_address};
use crate::key;
use crate::logical::conditions::KeyValues;
use crate::logical::expression::Expr;
use crate::logical::query::{BoundScan, SortKey};
use crate::logical::target::codec;
use crate::row::RowCodec;
use crate::storage::{HistoricalSnapshot, RowLock};
use crate::types::Type;
use crate::value::Value;

/// The most keys that a lookup forms by combining the values of its lists, unless one of them is as long.
pub const KEYS_MAX: usize = 100_000;

/// How a table is read.
#[derive(Clone, Debug)]
pub struct Access {
    /// The table.
    pub table: Arc<Table>,
    /// Reads its rows.
    pub codec: Arc<RowCodec>,
    /// The required columns, as positions in the table. They form the row that expressions see.
    pub columns: Vec<usize>,
    /// The same columns as ordinals in the stored row.
    pub stored_ordinals: Vec<usize>,
    /// The access path.
    pub path: Path,
    /// Conditions of the filter that are the same for all rows. If one is not true, the table is not read.
    pub one_time_filters: Vec<Expr>,
    /// The row's key follows the columns, as `bytea`. It identifies rows of a table without a primary key.
    pub with_key: bool,
    /// That key is a [row address](crate::functions::row_address), which has the row's version too.
    pub with_xmin: bool,
    /// Rows are required in the order of the path's keys.
    pub ordered: bool,
    /// Descending.
    pub reverse: bool,
    /// Lock what is found, and read its newest version.
    pub lock: Option<RowLock>,
    /// LIMIT determines the size of the first batch.
    pub limited: bool,
    /// The historical snapshot to read from, instead of the statement's transaction.
    pub as_of: Option<Arc<dyn HistoricalSnapshot>>,
}

/// An access path.
#[derive(Clone, Debug)]
pub enum Path {
    /// By the values of all primary key columns. A table without any has one value, which ends with a row id.
    Keys(Vec<KeyValues>),
    /// All rows whose key begins with some values, within bounds for the column after them.
    Range(RangePath),
    /// Through an index, or through several ranges of the primary key.
    Index(Arc<IndexPath>),
    /// Through one index path for each branch of an OR. Each row is returned once.
    Union(Arc<[IndexPath]>),
}

impl Path {
    /// The indexes that it reads.
    pub fn index_paths(&self) -> &[IndexPath] {
        match self {
            Path::Index(path) => std::slice::from_ref(path),
            Path::Union(paths) => paths,
            Path::Keys(_) | Path::Range(_) => &[],
        }
    }

    /// Whether the lists of several key columns may combine to over [`KEYS_MAX`] keys. The table is then scanned
    /// instead, so the filter of such a path is complete. The answer depends only on the path's form, which is final.
    pub fn may_have_too_many_keys(&self) -> bool {
        let Path::Keys(columns) = self else { return false };
        let lengths = columns.iter().map(|values| match values {
            KeyValues::Array(_) => usize::MAX,
            values => values.expressions().len(),
        });
        lengths.clone().filter(|length| *length > 1).count() > 1 && lengths.fold(1, usize::saturating_mul) > KEYS_MAX
    }

    /// Whether it reads every row of the table.
    pub fn is_full_scan(&self) -> bool {
        matches!(self, Path::Range(range) if range.prefix.is_empty() && range.lower.is_none() && range.upper.is_none())
    }

    /// The number of leading keys of `order`, which is over whole rows, that reading by primary key can deliver, and
    /// whether it has to read backwards for that.
    pub(crate) fn key_order(&self, table: &Table, order: &[(Expr, SortKey)]) -> (usize, bool) {
        let (Path::Range(range), false) = (self, table.key_columns().is_empty()) else { return (0, false) };
        let (fixed, rest) = table.key_columns().split_at(range.prefix.len());
        let (mut rest, mut reverse) = (rest.iter(), None);
        let is_delivered = |(expr, key): &&(Expr, SortKey)| match expr {
            // The key is unique, so later sort keys decide nothing.
            _ if rest.len() == 0 => true,
            Expr::Column(column) if fixed.contains(column) => true,
            // Key columns have no NULLs, so their position does not matter.
            Expr::Column(column) => {
                rest.next() == Some(column) && *reverse.get_or_insert(key.descending) == key.descending
            }
            _ => false,
        };
        let ordered = order.iter().take_while(is_delivered).count();
        match reverse {
            None if ordered < order.len() => (0, false),
            _ => (ordered, reverse == Some(true)),
        }
    }
}

/// A range of keys; all of it is the whole table.
#[derive(Clone, Debug, Default)]
pub struct RangePath {
    /// Values of the first key columns.
    pub prefix: Vec<Expr>,
    /// `>` or `>=` (inclusive) for the next column.
    pub lower: Option<(Expr, bool)>,
    /// `<` or `<=` (inclusive) for the next column.
    pub upper: Option<(Expr, bool)>,
    /// The values of the distribution columns, if all are known. All rows are then in one slot.
    pub slot: Option<Vec<Expr>>,
    /// See [`crate::storage::Scan::short`].
    pub short: bool,
}

impl Access {
    /// All rows of a table, no columns.
    pub fn all_rows(table: Arc<Table>) -> Access {
        Access {
            codec: Arc::new(codec(&table)),
            table,
            columns: Vec::new(),
            stored_ordinals: Vec::new(),
            path: Path::Range(RangePath::default()),
            one_time_filters: Vec::new(),
            with_key: false,
            with_xmin: false,
            ordered: false,
            reverse: false,
            lock: None,
            limited: false,
            as_of: None,
        }
    }

    /// A full scan for the columns of a bound scan, whose policies the caller must have taken.
    pub(crate) fn of_scan(scan: BoundScan) -> Access {
        assert!(scan.policies.is_empty(), "policies are moved into the filter before an access path is chosen");
        let BoundScan { table, columns, with_key, lock, as_of, .. } = scan;
        Access { with_key, lock, as_of, ..Access::all_rows(table).with_columns(columns) }
    }

    /// All rows of a table with all columns.
    pub fn whole_rows(table: Arc<Table>) -> Access {
        let columns = (0..table.columns.len()).collect();
        Access::all_rows(table).with_columns(columns)
    }

    /// Widens its rows so that they determine their keys, and returns the expression for the key. A scan that returns
    /// keys is not pushed down, so the key of a row that is not locked is computed from its columns if it can be.
    pub(super) fn row_key(&mut self) -> Expr {
        let table = self.table.clone();
        let is_exact = table.key_columns().iter().all(|column| key::is_exact(&table.columns[*column].ty));
        if self.lock.is_some() || self.with_key || table.needs_row_key() || !is_exact {
            let column = Expr::Column(self.columns.len());
            self.with_key = true;
            return if self.with_xmin { Expr::Function(Box::new(key_of_address()), vec![column]) } else { column };
        }
        let (mut parts, mut types) = (vec![Expr::Constant(Value::Oid(table.storage_id))], vec![Type::Oid]);
        for position in table.key_columns() {
            let known = self.columns.iter().position(|column| column == position);
            parts.push(Expr::Column(known.unwrap_or(self.columns.len())));
            types.push(table.columns[*position].ty.clone());
            if known.is_none() {
                self.columns.push(*position);
                self.stored_ordinals.push(table.columns[*position].id);
            }
        }
        let body = Body::Code(|_, parts| match parts {
            [Value::Oid(storage_id), values @ ..] => Ok(Value::bytes(&key::encode_key(*storage_id, values)?[..])),
            _ => Err(Error::internal("a row key has no storage id")),
        });
        Expr::Function(Box::new(FunctionSig::new("row_key", types, Type::Bytea, body)), parts)
    }

    /// For a query that ends at its LIMIT, with what is left of its `filter`. Pages of an index grow if that drops
    /// rows.
    pub(crate) fn apply_limit(&mut self, filter: &[Expr]) {
        self.limited = filter.is_empty() || matches!(self.path, Path::Index(_) | Path::Union(_));
    }

    /// The same with these columns in its rows. The position after the table's last column, which must come last,
    /// stands for the row's key.
    pub fn with_columns(mut self, mut columns: Vec<usize>) -> Access {
        self.with_key = columns.pop_if(|column| *column == self.table.columns.len()).is_some();
        self.stored_ordinals = columns.iter().map(|column| self.table.columns[*column].id).collect();
        self.columns = columns;
        self
    }
}
