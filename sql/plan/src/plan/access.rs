//! The way to a table's rows: by whole primary keys, by a range of them, through an index, or all rows.
//!
//! Conditions `column op value` that the way itself fulfils are taken out of the filter. A value may be used only if it is encoded in a key as
//! the column's own values are: of the same type, or both integers, or both text.

use std::sync::Arc;

use super::expression::{Expr, Scope};
use super::index_path::IndexPath;
use super::select::{SortKey, same};
use crate::catalog::{Distribution, Table};
use crate::error::Error;
use crate::functions::BinaryOp;
use crate::row::RowCodec;
use crate::storage::{Past, RowLock};
use crate::types::{Extended, Type};
use crate::value::Value;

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
    /// The way.
    pub path: Path,
    /// The row's key follows the columns, as `bytea`. It identifies rows of a table without a primary key.
    pub with_key: bool,
    /// Rows are wanted in the order of the way's keys.
    pub ordered: bool,
    /// Descending.
    pub reverse: bool,
    /// Lock what is found, and read its newest version.
    pub lock: Option<RowLock>,
    /// LIMIT says how many rows are read at first.
    pub limited: bool,
    /// It is read as it was then, not by the statement's transaction.
    pub past: Option<Arc<dyn Past>>,
    /// The conditions of row-level security, over whole rows. The optimizer moves them into the filter.
    pub policies: Vec<Expr>,
}

/// The way to the rows.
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
    /// Whether it reads every row of the table.
    pub fn is_full_scan(&self) -> bool {
        matches!(self, Path::Range(range) if range.prefix.is_empty() && range.lower.is_none() && range.upper.is_none())
    }

    /// The number of leading keys of `order`, which is over whole rows, that reading by primary key can deliver, and
    /// whether it has to read backwards for that.
    pub(super) fn key_order(&self, table: &Table, order: &[(Expr, SortKey)]) -> (usize, bool) {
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

/// Values for one column of the primary key.
#[derive(Clone, Debug)]
pub enum KeyValues {
    /// `column = value`
    One(Expr),
    /// `column IN (values)`
    List(Vec<Expr>),
    /// `column = ANY (array)`
    Array(Expr),
}

impl KeyValues {
    pub(super) fn expressions(&self) -> &[Expr] {
        match self {
            KeyValues::One(value) | KeyValues::Array(value) => std::slice::from_ref(value),
            KeyValues::List(values) => values,
        }
    }

    /// The values but NULL, which is equal to nothing.
    pub fn eval(&self, scope: &Scope<'_>) -> Result<Vec<Value>, Error> {
        let mut values =
            self.expressions().iter().map(|value| value.eval(scope, &[])).collect::<Result<Vec<_>, _>>()?;
        if let (KeyValues::Array(_), [Value::Array(array)]) = (self, &values[..]) {
            values = array.values().to_vec();
        }
        values.retain(|value| !value.is_null());
        Ok(values)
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
            policies: Vec::new(),
        }
    }

    /// All rows of a table with all columns.
    pub fn whole_rows(table: Arc<Table>) -> Access {
        let columns = (0..table.columns.len()).collect();
        Access::everything(table).wanting(columns)
    }

    /// For a query that ends at its LIMIT, with what is left of its `filter`. Pages of an index grow if that drops rows.
    pub(super) fn limit_reading(&mut self, filter: &[Expr]) {
        self.limited = filter.is_empty() || matches!(self.path, Path::Index(_) | Path::Union(_));
    }

    /// The same with these columns in its rows. The position after the table's last column, which must come last, stands
    /// for the row's key.
    pub fn wanting(mut self, mut columns: Vec<usize>) -> Access {
        self.with_key = columns.pop_if(|column| *column == self.table.columns.len()).is_some();
        self.ordinals = columns.iter().map(|column| self.table.columns[*column].id).collect();
        self.columns = columns;
        self
    }
}

/// The codec of a table's rows.
pub fn codec(table: &Table) -> RowCodec {
    let mut codec = RowCodec::new(table.layout.iter().cloned());
    for column in &table.columns {
        if let Some(missing) = &column.missing {
            let settings = crate::format::FormatSettings::default();
            // Written by ADD COLUMN from a value of this very type.
            if let Ok(value) = crate::format::decode_text(missing, &column.ty, &settings) {
                codec = codec.with_missing(column.id, value);
            }
        }
    }
    codec
}

/// The parts of an AND, to any depth.
pub fn conjuncts(filter: Option<Expr>) -> Vec<Expr> {
    let mut parts = Vec::new();
    let mut pending: Vec<Expr> = filter.into_iter().collect();
    while let Some(expr) = pending.pop() {
        match expr {
            Expr::And(operands) => pending.extend(operands.into_iter().rev()),
            other => parts.push(other),
        }
    }
    parts
}

/// The way by the primary key to the rows for which all of `filter` holds; takes out of it what the way fulfils.
/// `columns` are those that the rows hold.
pub(super) fn choose_path(table: &Table, columns: &[usize], filter: &mut Vec<Expr>) -> Path {
    let key = table.key_columns();
    if key.is_empty() {
        return Path::Range(RangePath::default());
    }
    let place = |column: usize| columns.iter().position(|used| *used == column).map(Expr::Column);
    let mut taken = vec![false; filter.len()];

    // Every key column by values: single rows.
    let values: Vec<Option<(usize, KeyValues)>> = key
        .iter()
        .map(|column| {
            let (place, ty) = (place(*column)?, &table.columns[*column].ty);
            let single =
                filter.iter().enumerate().find_map(|(n, part)| Some((n, KeyValues::One(equal_to(part, &place, ty)?))));
            single.or_else(|| filter.iter().enumerate().find_map(|(n, part)| Some((n, one_of(part, &place, ty)?))))
        })
        .collect();
    if values.iter().all(Option::is_some) {
        let mut by_key = Vec::with_capacity(values.len());
        for (n, value) in values.into_iter().flatten() {
            taken[n] = true;
            by_key.push(value);
        }
        keep_untaken(filter, &taken);
        return Path::Keys(by_key);
    }

    let mut range = RangePath::default();
    let mut next = None;
    for (column, value) in key.iter().zip(values) {
        match value {
            Some((n, KeyValues::One(value))) => {
                taken[n] = true;
                range.prefix.push(value);
            }
            _ => {
                next = Some(*column);
                break;
            }
        }
    }
    if let Some(column) = next
        && let Some(place) = place(column)
    {
        let ty = &table.columns[column].ty;
        for (n, part) in filter.iter().enumerate() {
            match bound(part, &place, ty) {
                Some((BinaryOp::Greater, value)) if range.lower.is_none() => range.lower = Some((value, false)),
                Some((BinaryOp::GreaterEqual, value)) if range.lower.is_none() => range.lower = Some((value, true)),
                Some((BinaryOp::Less, value)) if range.upper.is_none() => range.upper = Some((value, false)),
                Some((BinaryOp::LessEqual, value)) if range.upper.is_none() => range.upper = Some((value, true)),
                _ => continue,
            }
            taken[n] = true;
        }
    }
    if let Distribution::Hash(hash) = &table.distribution {
        let value_of = |column: &usize| {
            let (place, ty) = (place(*column)?, &table.columns[*column].ty);
            filter.iter().find_map(|part| equal_to(part, &place, ty))
        };
        range.slot = hash.iter().map(value_of).collect();
    }
    keep_untaken(filter, &taken);
    Path::Range(range)
}

fn keep_untaken(filter: &mut Vec<Expr>, taken: &[bool]) {
    let mut taken = taken.iter();
    filter.retain(|_| !taken.next().copied().unwrap_or(false));
}

/// Whether a value of type `other` is encoded in a key as the column's values are.
pub fn alike(column: &Type, other: &Type) -> bool {
    let text = |ty: &Type| matches!(ty, Type::Text | Type::Varchar(_) | Type::Name);
    column.same_base(other) || (column.is_integer() && other.is_integer()) || (text(column) && text(other))
}

/// Whether comparing `operand` with a value of type `other` is a comparison of `key`, whose type is `ty`, in key order.
fn compares_key(operand: &Expr, key: &Expr, ty: &Type, other: &Type) -> bool {
    match operand {
        // A `cidr` is compared as an `inet`, which has the same key encoding.
        Expr::Cast(cast) if *ty == Extended::Cidr.ty() && cast.0.to == Extended::Inet.ty() => same(&cast.1, key),
        _ => same(operand, key) && alike(ty, other),
    }
}

/// Whether a value is the same for all rows of a statement.
pub(super) fn is_fixed(value: &Expr) -> bool {
    !value.uses_columns() && !value.is_volatile() && !value.must_await()
}

/// The comparison `column op value` in `part`, whichever side the column is on.
pub(super) fn bound(part: &Expr, key: &Expr, ty: &Type) -> Option<(BinaryOp, Expr)> {
    let Expr::Binary(binary) = part else { return None };
    let (function, left, right) = &**binary;
    if compares_key(left, key, ty, &function.right) && is_fixed(right) {
        return function.op.is_comparison().then(|| (function.op, right.clone()));
    }
    if compares_key(right, key, ty, &function.left) && is_fixed(left) {
        return Some((function.op.commuted()?, left.clone()));
    }
    None
}

pub(super) fn equal_to(part: &Expr, key: &Expr, ty: &Type) -> Option<Expr> {
    match bound(part, key, ty)? {
        (BinaryOp::Equal, value) => Some(value),
        _ => None,
    }
}

/// `column IN (values)` or `column = ANY (array)`.
pub(super) fn one_of(part: &Expr, key: &Expr, ty: &Type) -> Option<KeyValues> {
    match part {
        Expr::In { operand, list, negated: false } if same(operand, key) => {
            let usable = |comparison: &super::expression::Comparison| {
                comparison.cast.is_none()
                    && is_fixed(&comparison.value)
                    && alike(ty, &comparison.op.right)
                    && comparison.op.op == BinaryOp::Equal
            };
            list.iter()
                .all(usable)
                .then(|| KeyValues::List(list.iter().map(|comparison| comparison.value.clone()).collect()))
        }
        Expr::Quantified(any) if !any.all && !any.negated && any.op.op == BinaryOp::Equal => {
            let usable = compares_key(&any.operand, key, ty, &any.op.right) && is_fixed(&any.array);
            usable.then(|| KeyValues::Array(any.array.clone()))
        }
        _ => None,
    }
}
