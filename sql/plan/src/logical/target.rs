//! A table as it is written: its stored expressions, bound over whole rows.

use std::sync::Arc;

use bytes::Bytes;

use super::expression::{Comparison, Expr, Scope};
use super::partitions::{PartitionConstraint, Routing};
use crate::cast::Cast;
use crate::catalog::{Index, Table, entry_value};
use crate::corrections::{Correction, Semantics};
use crate::error::{Error, SqlState};
use crate::extended::range::Range;
use crate::format::{DateOrder, FormatSettings, IntervalStyle, decode_text};
use crate::functions::Volatility;
use crate::key::STORAGE_ID_LENGTH;
use crate::row::RowCodec;
use crate::storage::Placement;
use crate::value::{Row, TimeZone, USECS_PER_DAY, Value};

/// A table that is written, with what writing needs.
#[derive(Debug)]
pub struct Target {
    /// The table.
    pub table: Arc<Table>,
    pub codec: RowCodec,
    pub indexes: Vec<BoundIndex>,
    /// One for each of the table's checks.
    pub checks: Vec<Expr>,
    /// Each fails for a row in which the column at its position violates its domain.
    pub domain_checks: Vec<(usize, Expr)>,
    /// Stored generated columns by their positions.
    pub generated: Vec<(usize, Expr)>,
    pub shadow_target: Option<ShadowTarget>,
    /// Whether its checks or those of its domains call user-defined routines.
    pub must_await: bool,
    /// `None` if it has no triggers.
    pub triggers: Option<Box<BoundTriggers>>,
    pub partition_constraint: PartitionConstraint,
    /// Set if the statement writes the partitions of the table.
    pub routing: Option<Arc<Routing>>,
}

/// Makes the rows of a table's [`crate::catalog::ShadowTable`].
#[derive(Debug)]
pub struct ShadowTarget {
    pub target: Arc<Target>,
    /// The position and the new value of the column that changes its type; `None` if the rows only move.
    pub conversion: Option<(usize, Expr)>,
    pub semantics: Semantics,
}

/// An index with what makes its entries.
#[derive(Clone, Debug)]
pub struct BoundIndex {
    pub index: Index,
    pub keys: Vec<Expr>,
    pub predicate: Option<Expr>,
    /// Of the columns of INCLUDE, if it has any.
    pub included: Option<RowCodec>,
    /// A correction that the binder has left out, or that may change the result of a routine that it calls.
    pub(crate) binder_correction: Option<Correction>,
}

/// A row or an entry as it is stored.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    pub placement: Placement,
    pub key: Bytes,
    pub value: Bytes,
    /// Its key may be taken, which is an error.
    pub exclusive: bool,
}

impl BoundIndex {
    /// The parts of the key for a whole row; `None` if the row has no entry.
    pub fn values(&self, scope: &Scope<'_>, row: &[Value]) -> Result<Option<Row>, Error> {
        self.index.semantics.apply(|| match &self.predicate {
            Some(predicate) if !predicate.holds(scope, row)? => Ok(None),
            _ => self.keys.iter().map(|key| key.eval(scope, row)).collect::<Result<_, _>>().map(Some),
        })
    }

    /// Whether a row that keeps its key also keeps its index entry, as far as that is known without building both
    /// entries. Equal values have equal keys, but an expression or an included column may distinguish them: 1.0 and
    /// 1.00.
    pub fn is_unaffected(&self, old: &[Value], new: &[Value]) -> bool {
        let stays = |key: &Expr| matches!(key, Expr::Column(column) if old[*column] == new[*column]);
        self.predicate.is_none() && self.included.is_none() && self.keys.iter().all(stays)
    }

    /// The entries of a whole row that lies under `row_key`, in key order.
    pub fn entries(
        &self,
        table: &Table,
        scope: &Scope<'_>,
        row_key: &[u8],
        row: &[Value],
    ) -> Result<Vec<Record>, Error> {
        match self.index.is_inverted() {
            true => self.inverted_entries(table, scope, row_key, row),
            false => self.entry(table, scope, row_key, row).map(Vec::from_iter),
        }
    }

    /// As [`BoundIndex::entries`], for an index that is not inverted.
    pub fn entry(
        &self,
        table: &Table,
        scope: &Scope<'_>,
        row_key: &[u8],
        row: &[Value],
    ) -> Result<Option<Record>, Error> {
        let Some(values) = self.values(scope, row)? else { return Ok(None) };
        if self.index.temporal_role.is_some() {
            refuse_empty_period(table, &self.index, &values)?;
        }
        let (mut key, exclusive) = (self.index.prefix(&values)?, self.index.is_exclusive(&values));
        crate::key::check_length(key.len(), format_args!("a key in index \"{}\"", self.index.name))?;
        if !exclusive {
            key.extend_from_slice(&row_key[STORAGE_ID_LENGTH..]);
        }
        let placement = match Placement::of_entries(table, &self.index, &values)? {
            Placement::AllSlots => Placement::of_key(table, row_key)?,
            known => known,
        };
        let included = self
            .included
            .as_ref()
            .map(|codec| codec.encode(&table.column_values(&self.index.include, row)))
            .transpose()?;
        Ok(Some(Record {
            placement,
            key: key.into(),
            value: entry_value(row_key, &included.unwrap_or_default()),
            exclusive,
        }))
    }
}

/// 23514 if the last column of a key WITHOUT OVERLAPS is an empty range, which would conflict with nothing.
fn refuse_empty_period(table: &Table, index: &Index, values: &[Value]) -> Result<(), Error> {
    let is_empty = values.last().and_then(|it| it.datum::<Range>().ok()).is_some_and(|range| range.bounds().is_none());
    let Some(column) = index.keys.last().and_then(|key| key.column()).filter(|_| is_empty) else { return Ok(()) };
    let (column, relation) = (&table.column_by_id(column).name, &table.name);
    let message = format!("empty WITHOUT OVERLAPS value found in column \"{column}\" in relation \"{relation}\"");
    Err(Error::new(SqlState::CHECK_VIOLATION, message).with_table(&*table.schema.name, relation))
}

impl Expr {
    /// Whether it depends on the row alone, in every session and for ever.
    pub fn is_immutable(&self) -> bool {
        let fixed = |volatility| volatility == Volatility::Immutable;
        let compares =
            |with: &Comparison| fixed(with.op.volatility) && with.cast.as_ref().is_none_or(Cast::is_immutable);
        let mut all = true;
        self.walk(&mut |part| {
            all &= match part {
                Expr::Function(function, _) => fixed(function.volatility),
                Expr::Call(callee, _) => fixed(callee.volatility()),
                Expr::Binary(binary) => fixed(binary.0.volatility),
                Expr::Quantified(any) => fixed(any.op.volatility),
                Expr::Cast(cast) => cast.0.is_immutable() || is_unambiguous(&cast.0, &cast.1),
                Expr::In { list, .. } => list.iter().all(compares),
                Expr::CaseOf { branches, .. } => branches.iter().all(|(with, _)| compares(with)),
                Expr::NullIf(both) => compares(&both.1),
                _ => true,
            };
        });
        all
    }
}

/// Whether `operand` is a literal that sessions with quite different settings parse identically, such as
/// `'2026-01-31'`.
pub(crate) fn is_unambiguous(cast: &Cast, operand: &Expr) -> bool {
    let Expr::Constant(Value::Text(text)) = operand else { return false };
    let [first, others @ ..] =
        [(0, DateOrder::Mdy), (1, DateOrder::Dmy), (2, DateOrder::Ymd)].map(|(n, date_order)| {
            let interval_style = if n == 0 { IntervalStyle::Postgres } else { IntervalStyle::SqlStandard };
            let (time_zone, now) = (TimeZone::fixed(n * 3600), Some(i64::from(n) * USECS_PER_DAY));
            decode_text(
                text,
                &cast.to,
                &FormatSettings { time_zone, date_order, interval_style, now, ..Default::default() },
            )
        });
    first.is_ok() && others.iter().all(|other| *other == first)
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

/// The data that firing a table's triggers needs.
#[derive(Debug)]
pub struct BoundTriggers {
    /// One for each of the table's triggers.
    pub conditions: Vec<Option<TriggerCondition>>,
    /// The positions of the columns that the statement's SET clauses name, for UPDATE OF.
    pub assigned: Vec<usize>,
}

/// WHEN.
#[derive(Debug)]
pub struct TriggerCondition {
    /// Over the row that [`TriggerCondition::input`] returns.
    pub expr: Expr,
    /// For each column of that row: whether it is one of NEW, and its position in the table.
    pub(crate) columns: Vec<(bool, usize)>,
}

impl TriggerCondition {
    /// The values of the whole rows that the condition reads.
    pub fn input(&self, old: Option<&[Value]>, new: Option<&[Value]>) -> Row {
        let value = |(is_new, position): &(bool, usize)| if *is_new { new } else { old }?.get(*position).cloned();
        self.columns.iter().map(|column| value(column).unwrap_or(Value::Null)).collect()
    }
}
