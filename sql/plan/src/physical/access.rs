//! The access path to a table's rows: by whole primary keys, by a range of them, through an index, or a full scan.

use std::sync::Arc;

use super::index_path::IndexPath;
use crate::catalog::Table;
use crate::logical::conditions::KeyValues;
use crate::logical::expression::Expr;
use crate::logical::query::{BoundScan, SortKey};
use crate::logical::target::codec;
use crate::row::RowCodec;
use crate::storage::{Past, RowLock};

/// How a table is read.
#[derive(Clone, Debug)]
pub struct Access {
    /// The table.
    pub table: Arc<Table>,
    /// Reads its rows.
    pub codec: Arc<RowCodec>,
    /// The columns wanted, as positions in the table: the row that expressions see.
    pub columns: Vec<usize>,
    /// The same as places in the stored row.
    pub ordinals: Vec<usize>,
    /// The access path.
    pub path: Path,
    /// The row's key follows the columns, as `bytea`. It identifies rows of a table without a primary key.
    pub with_key: bool,
    /// Rows are wanted in the order of the path's keys.
    pub ordered: bool,
    /// Descending.
    pub reverse: bool,
    /// Lock what is found, and read its newest version.
    pub lock: Option<RowLock>,
    /// LIMIT says how many rows are read at first.
    pub limited: bool,
    /// It is read as it was then, not by the statement's transaction.
    pub past: Option<Arc<dyn Past>>,
}

/// An access path.
#[derive(Clone, Debug)]
pub enum Path {
    /// By the values of all primary key columns.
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
    /// Values of the distribution columns if all are known: one slot has it all.
    pub slot: Option<Vec<Expr>>,
    /// See [`crate::storage::Scan::short`].
    pub short: bool,
}

impl Access {
    /// All rows of a table, no columns.
    pub fn everything(table: Arc<Table>) -> Access {
        Access {
            codec: Arc::new(codec(&table)),
            table,
            columns: Vec::new(),
            ordinals: Vec::new(),
            path: Path::Range(RangePath::default()),
            with_key: false,
            ordered: false,
            reverse: false,
            lock: None,
            limited: false,
            past: None,
        }
    }

    /// A full scan for the columns of a bound scan, whose policies the caller must have taken.
    pub(crate) fn of_scan(scan: BoundScan) -> Access {
        assert!(scan.policies.is_empty(), "policies are moved into the filter before an access path is chosen");
        let BoundScan { table, columns, with_key, lock, past, .. } = scan;
        Access { with_key, lock, past, ..Access::everything(table).wanting(columns) }
    }

    /// All rows of a table with all columns.
    pub fn whole_rows(table: Arc<Table>) -> Access {
        let columns = (0..table.columns.len()).collect();
        Access::everything(table).wanting(columns)
    }

    /// For a query that ends at its LIMIT, with what is left of its `filter`. Pages of an index grow if that drops
    /// rows.
    pub(crate) fn limit_reading(&mut self, filter: &[Expr]) {
        self.limited = filter.is_empty() || matches!(self.path, Path::Index(_) | Path::Union(_));
    }

    /// The same with these columns in its rows. The position after the table's last column, which must come last,
    /// stands for the row's key.
    pub fn wanting(mut self, mut columns: Vec<usize>) -> Access {
        self.with_key = columns.pop_if(|column| *column == self.table.columns.len()).is_some();
        self.ordinals = columns.iter().map(|column| self.table.columns[*column].id).collect();
        self.columns = columns;
        self
    }
}
