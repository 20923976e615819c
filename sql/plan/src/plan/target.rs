//! A table as it is written: its stored expressions, bound over whole rows.

use std::sync::Arc;

use bytes::Bytes;

use super::access::codec;
use super::binder::{Binder, Typed};
use super::corrections::routine_correction;
use super::expression::{Comparison, Expr, Scope};
use super::level::{Level, Relation};
use super::name_scope::Clause;
use super::partitions::{PartitionConstraint, Routing};
use super::text_results::or_with_text_results;
use super::triggers::BoundTriggers;
use crate::cast::{Cast, CastContext};
use crate::catalog::{Column, Index, Table, entry_value};
use crate::corrections::{Correction, Semantics};
use crate::error::{Error, SqlState};
use crate::format::{DateOrder, FormatSettings, IntervalStyle, decode_text, to_text};
use crate::functions::Volatility;
use crate::key::STORAGE_ID_LENGTH;
use crate::parse::ddl::Indexed;
use crate::parse::{Positions, parse_expression, stored};
use crate::row::RowCodec;
use crate::storage::Placement;
use crate::types::Type;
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
    pub twins: Option<Twins>,
    /// Whether its checks or those of its domains call user-defined routines.
    pub must_await: bool,
    /// `None` if it has no triggers.
    pub triggers: Option<Box<BoundTriggers>>,
    pub partition_constraint: PartitionConstraint,
    /// Set if the statement writes the partitions of the table.
    pub routing: Option<Arc<Routing>>,
}

/// Makes the rows of a table's [`crate::catalog::Successor`].
#[derive(Debug)]
pub struct Twins {
    pub target: Arc<Target>,
    pub column: usize,
    pub value: Expr,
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
    /// A correction that may change the result of a routine that it calls.
    pub(super) routine_correction: Option<Correction>,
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

    /// Whether a row that keeps its key keeps its entry too, as far as that is seen without making the two. Equal values have equal keys, but an
    /// expression or an included column may tell them apart: 1.0 and 1.00.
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
        let (mut key, exclusive) = (self.index.prefix(&values)?, self.index.is_exclusive(&values));
        crate::key::admit_length(key.len(), format_args!("a key in index \"{}\"", self.index.name))?;
        if !exclusive {
            key.extend_from_slice(&row_key[STORAGE_ID_LENGTH..]);
        }
        let placement = match Placement::of_entries(table, &self.index, &values)? {
            Placement::AllSlots => Placement::of_key(table, row_key)?,
            known => known,
        };
        let included =
            self.included.as_ref().map(|codec| codec.encode(&table.pick(&self.index.include, row))).transpose()?;
        Ok(Some(Record {
            placement,
            key: key.into(),
            value: entry_value(row_key, &included.unwrap_or_default()),
            exclusive,
        }))
    }
}

impl<'a> Binder<'a> {
    /// A binder of its own for the stored expressions of a table, which see its whole rows and nothing of the statement at hand.
    pub fn over(&self, table: &Table, clause: Clause) -> Binder<'a> {
        let mut binder = Binder::new(self.catalog, self.context, Positions::NONE, &[]);
        binder.level = Level::new(Some(Relation::of_table(table, None)), clause);
        binder.level.use_all();
        binder.binds_stored_text = true;
        binder
    }

    /// An expression over a table as it is to be stored: without the table's name, and with its times as this session reads them.
    pub fn to_store(&self, table: &Table, clause: Clause, text: &str) -> Result<String, Error> {
        let level = self.over(table, clause).level;
        let fixed = self.with_times_fixed(text, |binder| {
            binder.level = level;
            binder.stored(text).map(drop)
        })?;
        Ok(stored::unqualified(&fixed, table.row_name()))
    }

    /// The same for the default of a column. Errors as of [`Binder::default_expression`].
    pub fn default_to_store(&self, text: &str, column: &Column) -> Result<String, Error> {
        self.with_times_fixed(text, |binder| binder.default_expression(text, &column.name, &column.ty).map(drop))
    }

    /// The text with those literals written out that `bind` reads by the session's settings, or by the clock.
    pub(super) fn with_times_fixed(
        &self,
        text: &str,
        bind: impl FnOnce(&mut Binder<'_>) -> Result<(), Error>,
    ) -> Result<String, Error> {
        let positions = Positions::new(text);
        let mut binder = Binder::new(self.catalog, self.context, &positions, &[]);
        binder.readings = Some(Vec::new());
        if let Err(mut error) = bind(&mut binder) {
            error.position = None;
            return Err(error);
        }
        let reading = |place| {
            binder
                .readings
                .iter()
                .flatten()
                .find(|(at, _)| *at == place)
                .map(|(_, value)| to_text(value, &FormatSettings::default()))
        };
        Ok(self.with_stored_names(&stored::with_constants(text, &reading)))
    }

    /// Binds stored text, in a binder from [`Binder::over`].
    pub fn stored(&mut self, text: &str) -> Result<Typed, Error> {
        let mut parsed = parse_expression(text)?;
        self.pin_relations(&mut parsed);
        let typed = or_with_text_results(|| self.expression(&parsed))?;
        if self.readings.is_some() {
            self.require_level_to_store(
                typed.expr.feature_level().max(typed.ty.feature_level()),
                format_args!("the expression {text}"),
            )?;
        }
        if typed.expr.is_relational() || !self.prerequisites.is_empty() || !self.parameters.is_empty() {
            let message = format!("cannot use subquery or parameter in {}", self.level.scope.clause.name());
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(typed)
    }

    pub fn stored_condition(&mut self, text: &str) -> Result<Expr, Error> {
        let typed = self.stored(text)?;
        self.condition(typed, if self.level.scope.clause == Clause::Check { "CHECK" } else { "WHERE" })
    }

    /// Stored text as the value of a column.
    pub fn stored_value(&mut self, text: &str, column: &Column) -> Result<Expr, Error> {
        let typed = self.stored(text)?;
        self.assign(typed, &column.name, &column.ty)
    }

    /// Binds with the index's own semantics, because binding evaluates casts of constants.
    pub fn bound_index(&self, table: &Table, index: &Index) -> Result<BoundIndex, Error> {
        index.semantics.apply(|| self.bind_index(table, index))
    }

    pub(super) fn bind_index(&self, table: &Table, index: &Index) -> Result<BoundIndex, Error> {
        let keys = index.keys.iter().map(|part| match &part.indexed {
            Indexed::Column(id) => Ok(Expr::Column(table.position(*id))),
            Indexed::Expression(text) => {
                let mut binder = self.over(table, Clause::Index);
                let key = binder.stored(text)?;
                // A literal such as `1e300` was a double at feature level 2, and the index keeps that key type.
                match (&key.ty, &part.ty) {
                    (Type::Numeric(_), Type::Float8) => binder.coerce(key, &part.ty, CastContext::Implicit),
                    _ => Ok(key.expr),
                }
            }
        });
        let keys = keys.collect::<Result<Vec<_>, Error>>()?;
        let predicate =
            index.predicate.as_ref().map(|text| self.over(table, Clause::Index).stored_condition(text)).transpose()?;
        let correction =
            keys.iter().chain(&predicate).find_map(|expr| routine_correction(self.catalog, index.semantics, expr));
        Ok(BoundIndex {
            index: index.clone(),
            keys,
            predicate,
            routine_correction: correction,
            included: (!index.include.is_empty())
                .then(|| RowCodec::new(index.include.iter().map(|id| table.layout[*id].clone()))),
        })
    }

    pub fn target(&self, table: Arc<Table>) -> Result<Arc<Target>, Error> {
        let triggers = self.bound_triggers(&table)?;
        let indexes = table.indexes.iter().map(|index| self.bound_index(&table, index)).collect::<Result<_, _>>()?;
        let checks =
            table.checks.iter().map(|check| self.over(&table, Clause::Check).stored_condition(&check.expression));
        let mut generated = Vec::new();
        for (position, column) in table.columns.iter().enumerate() {
            if let Some(text) = column.generation() {
                generated.push((position, self.over(&table, Clause::Generation).stored_value(text, column)?));
            }
        }
        let twins = table.successor.as_ref().map(|successor| {
            let mut new = successor.table(&table);
            new.checks.retain(|check| check.valid);
            new.triggers.clear();
            let value =
                self.over(&table, Clause::Generation).stored_value(&successor.using, &new.columns[successor.column])?;
            self.target(Arc::new(new)).map(|target| Twins {
                target,
                column: successor.column,
                value,
                semantics: successor.semantics,
            })
        });
        let (checks, domain_checks) = (checks.collect::<Result<Vec<_>, _>>()?, self.domain_checks(&table)?);
        Ok(Arc::new(Target {
            must_await: checks.iter().chain(domain_checks.iter().map(|(_, check)| check)).any(Expr::must_await),
            twins: twins.transpose()?,
            codec: codec(&table),
            indexes,
            checks,
            domain_checks,
            generated,
            triggers,
            partition_constraint: self.partition_constraint(&table)?,
            routing: None,
            table,
        }))
    }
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

/// Whether `operand` is a literal that sessions with quite different settings read alike, as they do `'2026-01-31'`.
pub(super) fn is_unambiguous(cast: &Cast, operand: &Expr) -> bool {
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
