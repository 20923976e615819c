//! Row estimates: the fraction of rows that conditions leave, from column statistics where there are any.
//!
//! An estimate that depends on the values of parameters is recorded as an assumption of the plan.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::catalog::Table;
use crate::context::EvalContext;
use crate::functions::BinaryOp;
use crate::logical::assumptions::{self, Assumption, TOLERANCE, are_close};
use crate::logical::conditions::{KeyValues, has_same_key_encoding, is_row_independent, keeps_encoding};
use crate::logical::expression::{Expr, Scope};
use crate::physical::estimate::elements;
use crate::physical::join_filter::column_of;
use crate::table_statistics::{ColumnStatistics, TableStatistics};
use crate::types::Type;
use crate::value::{USECS_PER_DAY, Value};

/// The rows of a table that has not been sampled yet.
const DEFAULT_ROWS: f64 = 10_000.0;
/// Selectivities without statistics.
pub(crate) const EQUAL: f64 = 0.005;
const ONE_BOUND: f64 = 0.2;
const TWO_BOUNDS: f64 = 2.0 * EQUAL;
const PATTERN: f64 = 0.05;
const OTHER: f64 = 0.5;
/// Values that select at most this many rows all get the same plan.
const FEW_ROWS: f64 = 30.0;
/// A longer array is estimated from this many of its elements.
const SAMPLED_ELEMENTS: usize = 100;

pub(crate) fn table_rows(statistics: Option<&Arc<TableStatistics>>) -> f64 {
    statistics.map_or(DEFAULT_ROWS, |statistics| statistics.rows.max(1.0))
}

/// The selectivity of a range without statistics.
pub(crate) fn default_range(lower: bool, upper: bool) -> f64 {
    match (lower, upper) {
        (true, true) => TWO_BOUNDS,
        (false, false) => 1.0,
        _ => ONE_BOUND,
    }
}

/// The distribution of one column's values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Distribution {
    /// The statistics of its table, and its id there.
    sampled: Option<(Arc<TableStatistics>, usize)>,
    /// The number of distinct values, if that follows from the schema or the plan.
    pub distinct: Option<f64>,
}

impl Distribution {
    pub(crate) fn of_column(table: &Table, position: usize, statistics: Option<&Arc<TableStatistics>>) -> Distribution {
        let id = table.columns[position].id;
        let is_unique = table.key_columns() == [position]
            || table.indexes.iter().any(|index| {
                index.unique
                    && index.predicate.is_none()
                    && matches!(&index.keys[..], [key] if key.column() == Some(id))
            });
        let sampled = statistics.filter(|statistics| statistics.columns.contains_key(&id));
        Distribution {
            sampled: sampled.map(|statistics| (statistics.clone(), id)),
            distinct: is_unique.then(|| table_rows(statistics)),
        }
    }

    pub(crate) fn with_distinct(distinct: f64) -> Distribution {
        Distribution { sampled: None, distinct: Some(distinct) }
    }

    pub(crate) fn statistics(&self) -> Option<&ColumnStatistics> {
        self.sampled.as_ref().and_then(|(table, id)| table.columns.get(id))
    }

    /// The rows of its table, if that has been sampled.
    pub(crate) fn table_rows(&self) -> Option<f64> {
        self.sampled.as_ref().map(|(table, _)| table_rows(Some(table)))
    }

    pub(crate) fn distinct_values(&self) -> f64 {
        self.distinct.or(self.statistics().map(|column| column.distinct)).unwrap_or(1.0 / EQUAL).max(1.0)
    }

    pub(crate) fn null_fraction(&self) -> f64 {
        self.statistics().map_or(EQUAL, |column| column.null_fraction)
    }

    /// The fraction of rows that have the most common value, which may be NULL.
    pub(crate) fn largest_fraction(&self) -> f64 {
        let common = self.statistics().into_iter().flat_map(|column| &column.most_common);
        common.map(|(_, fraction)| *fraction).fold(self.null_fraction(), f64::max)
    }

    /// The selectivity of `column = value`.
    fn equal(&self, value: Option<&Value>) -> f64 {
        let distinct = self.distinct_values();
        let Some(column) = self.statistics() else { return 1.0 / distinct };
        let Some(value) = value else { return (1.0 - column.null_fraction) / distinct };
        let value = &converted(value, column);
        if let Some((_, fraction)) = column.most_common.iter().find(|(common, _)| common == value) {
            return *fraction;
        }
        self.equal_to_uncommon(column)
    }

    fn equal_to_uncommon(&self, column: &ColumnStatistics) -> f64 {
        // A value that the sample has missed still matches some rows.
        let rest = uncommon_fraction(column).max(0.001);
        rest / (self.distinct_values() - column.most_common.len() as f64).max(1.0)
    }

    /// Whether some value selects far more or fewer rows than the average. Fractions below `floor` count as equal.
    fn is_skewed(&self, floor: f64) -> bool {
        let Some(column) = self.statistics() else { return false };
        let average = self.equal(None).max(floor);
        let mut fractions = column.most_common.iter().map(|(_, part)| *part).chain([self.equal_to_uncommon(column)]);
        fractions.any(|fraction| !are_close(fraction.max(floor), average, TOLERANCE))
    }

    /// The fraction of rows below `value`.
    fn below(&self, value: &Value) -> Option<f64> {
        let column = self.statistics()?;
        let value = &converted(value, column);
        let common: f64 = column.most_common.iter().filter(|(common, _)| common < value).map(|(_, part)| part).sum();
        let bounds = &column.histogram;
        let position = match bounds.partition_point(|bound| bound < value) {
            _ if bounds.len() < 2 => 0.5,
            0 => 0.0,
            at if at == bounds.len() => 1.0,
            at => {
                let within = match (number(&bounds[at - 1]), number(value), number(&bounds[at])) {
                    (Some(low), Some(value), Some(high)) if high > low => (value - low) / (high - low),
                    _ => 0.5,
                };
                ((at - 1) as f64 + if within.is_finite() { within } else { 0.5 }) / (bounds.len() - 1) as f64
            }
        };
        Some(common + position * uncommon_fraction(column))
    }
}

/// A date or timestamp as a value of the column's type. The time zone makes no difference to an estimate.
fn converted(value: &Value, column: &ColumnStatistics) -> Value {
    let micros = match value {
        Value::Date(days) => i64::from(*days).saturating_mul(USECS_PER_DAY),
        Value::Timestamp(micros) | Value::TimestampTz(micros) => *micros,
        _ => return value.clone(),
    };
    match column.histogram.first().or(column.most_common.first().map(|(common, _)| common)) {
        Some(Value::Date(_)) => Value::Date(micros.div_euclid(USECS_PER_DAY) as i32),
        Some(Value::Timestamp(_)) => Value::Timestamp(micros),
        Some(Value::TimestampTz(_)) => Value::TimestampTz(micros),
        _ => value.clone(),
    }
}

fn uncommon_fraction(column: &ColumnStatistics) -> f64 {
    (1.0 - column.null_fraction - column.most_common.iter().map(|(_, fraction)| fraction).sum::<f64>()).max(0.0)
}

fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Float4(value) => Some(f64::from(*value)),
        Value::Float8(value) => Some(*value),
        Value::Numeric(number) => Some(number.to_f64()),
        Value::Date(days) => Some(f64::from(*days)),
        Value::Time(micros) | Value::Timestamp(micros) | Value::TimestampTz(micros) => Some(*micros as f64),
        other => other.as_i64().map(|value| value as f64),
    }
}

/// A comparison of one column with values that are the same for all rows. `E` is an expression, or a reference to one.
#[derive(Debug)]
enum Restriction<E> {
    /// `=` or IN; with the flag, their negation.
    OneOf(Vec<E>, bool),
    /// `= ANY (array)`; with the flag, its negation.
    ElementOf(E, bool),
    /// A lower and an upper bound.
    Between(Option<E>, Option<E>),
}

impl<E: Borrow<Expr>> Restriction<E> {
    /// `value_of` returns the value of an operand, if that is known.
    fn selectivity(&self, column: &Distribution, value_of: &dyn Fn(&Expr) -> Option<Value>) -> f64 {
        let value_of = |operand: &E| column.statistics().and_then(|_| value_of(operand.borrow()));
        match self {
            Restriction::OneOf(values, negated) => {
                let each = values.iter().map(|value| column.equal(value_of(value).as_ref()));
                negate(each.sum::<f64>().min(1.0), *negated)
            }
            Restriction::ElementOf(array, negated) => {
                let sum = match value_of(array) {
                    Some(Value::Array(array)) => {
                        let step = array.values().len().div_ceil(SAMPLED_ELEMENTS).max(1);
                        let sample = array.values().iter().step_by(step);
                        step as f64 * sample.map(|value| column.equal(Some(value))).sum::<f64>()
                    }
                    _ => elements(array.borrow()) * column.equal(None),
                };
                negate(sum.min(1.0), *negated)
            }
            Restriction::Between(lower, upper) => {
                let below = |bound: &Option<E>, open: f64| match bound {
                    Some(bound) => column.below(&value_of(bound)?),
                    None => Some(open),
                };
                match (below(lower, 0.0), below(upper, 1.0 - column.null_fraction())) {
                    // The newest rows lie beyond the sample, so no range counts as empty.
                    (Some(low), Some(high)) => (high - low).max(column.equal(None)).max(1e-4),
                    _ => default_range(lower.is_some(), upper.is_some()),
                }
            }
        }
    }
}

impl Restriction<&Expr> {
    /// Whether the values of parameters can change its selectivity much. Fractions below `floor` count as equal.
    fn depends_on_parameters(&self, column: &Distribution, floor: f64) -> bool {
        let is_parameter = |operand: &&Expr| operand.has_parameters() && operand.needs_only_parameters();
        match self {
            Restriction::OneOf(values, _) => values.iter().any(is_parameter) && column.is_skewed(floor),
            Restriction::ElementOf(array, _) => is_parameter(array),
            Restriction::Between(lower, upper) => lower.iter().chain(upper).any(is_parameter),
        }
    }

    fn owned(&self) -> Restriction<Expr> {
        match self {
            Restriction::OneOf(values, negated) => {
                Restriction::OneOf(values.iter().copied().cloned().collect(), *negated)
            }
            Restriction::ElementOf(array, negated) => Restriction::ElementOf(Expr::clone(array), *negated),
            Restriction::Between(lower, upper) => Restriction::Between(lower.cloned(), upper.cloned()),
        }
    }
}

fn negate(selectivity: f64, negated: bool) -> f64 {
    if negated { 1.0 - selectivity } else { selectivity }
}

/// The value of an expression, if the parameters of `scope` determine it.
fn value_in(scope: &Scope<'_>, expr: &Expr) -> Option<Value> {
    expr.needs_only_parameters().then(|| expr.eval(scope, &[]).ok())?
}

/// Estimates conditions over rows whose columns have the distributions that `column` returns.
pub(crate) struct Estimator<'a> {
    pub context: &'a dyn EvalContext,
    pub column: &'a dyn Fn(usize) -> Distribution,
}

impl Estimator<'_> {
    /// The selectivity of the AND of `conditions`. They count as independent, except for two bounds on one column,
    /// and for two ORs on the same columns, of which the optimizer may have derived one from the other.
    pub(crate) fn all(&self, conditions: &[Expr]) -> f64 {
        let mut ranges: Vec<(usize, [Option<&Expr>; 2])> = Vec::new();
        let mut ors: Vec<(BTreeSet<usize>, f64)> = Vec::new();
        let mut selectivity = 1.0;
        for condition in conditions {
            match comparison(condition) {
                _ if matches!(condition, Expr::Or(_)) => {
                    let (columns, own) = (columns_of(condition), self.one(condition));
                    match ors.iter_mut().find(|(known, _)| *known == columns) {
                        Some((_, least)) => *least = least.min(own),
                        None => ors.push((columns, own)),
                    }
                }
                Some((Expr::Column(column), op, value)) if !matches!(op, BinaryOp::Equal | BinaryOp::NotEqual) => {
                    let at = ranges.iter().position(|(known, _)| known == column).unwrap_or_else(|| {
                        ranges.push((*column, [None, None]));
                        ranges.len() - 1
                    });
                    ranges[at].1[usize::from(matches!(op, BinaryOp::Less | BinaryOp::LessEqual))] = Some(value);
                }
                _ => selectivity *= self.one(condition),
            }
        }
        let range =
            |(column, [lower, upper]): (usize, [Option<&Expr>; 2])| self.range(&(self.column)(column), lower, upper);
        selectivity *= ors.iter().map(|(_, least)| least).product::<f64>();
        selectivity * ranges.into_iter().map(range).product::<f64>()
    }

    fn one(&self, condition: &Expr) -> f64 {
        let selectivity = match condition {
            Expr::Constant(value) => f64::from(*value == Value::Bool(true)),
            _ if !condition.uses_columns() => 1.0,
            Expr::And(parts) => self.all(parts),
            Expr::Or(parts) => {
                1.0 - parts.iter().map(|part| 1.0 - self.all(std::slice::from_ref(part))).product::<f64>()
            }
            Expr::Not(operand) => 1.0 - self.one(operand),
            Expr::IsTruth { operand, truth, negated } => negate(self.one(operand), *truth == *negated),
            Expr::Column(_) => {
                let column = self.of(condition);
                if column.statistics().is_some() { column.equal(Some(&Value::Bool(true))) } else { OTHER }
            }
            Expr::IsNull { operand, negated } => negate(self.of(operand).null_fraction(), *negated),
            Expr::In { operand, list, negated } => {
                let values = list.iter().map(|item| &item.value).collect();
                self.restriction(&self.of(operand), &Restriction::OneOf(values, *negated))
            }
            Expr::Quantified(any) if any.op.op == BinaryOp::Equal && !any.all => {
                self.restriction(&self.of(&any.operand), &Restriction::ElementOf(&any.array, any.negated))
            }
            Expr::Binary(binary) => match (comparison(condition), binary.0.op) {
                (Some((operand, op @ (BinaryOp::Equal | BinaryOp::NotEqual), value)), _) => {
                    self.restriction(&self.of(operand), &Restriction::OneOf(vec![value], op == BinaryOp::NotEqual))
                }
                (_, BinaryOp::Equal) => {
                    1.0 / self.of(&binary.1).distinct_values().max(self.of(&binary.2).distinct_values())
                }
                (_, BinaryOp::NotEqual | BinaryOp::NotLike | BinaryOp::NotILike) => 1.0 - PATTERN,
                (_, BinaryOp::Like | BinaryOp::ILike | BinaryOp::Match | BinaryOp::MatchInsensitive) => PATTERN,
                _ => OTHER,
            },
            _ => OTHER,
        };
        selectivity.clamp(1e-9, 1.0)
    }

    /// The selectivity of `column = values`.
    pub(crate) fn key(&self, column: &Distribution, values: &KeyValues) -> f64 {
        match values {
            KeyValues::Array(array) => self.restriction(column, &Restriction::ElementOf(array, false)),
            _ => self.restriction(column, &Restriction::OneOf(values.expressions().iter().collect(), false)),
        }
    }

    pub(crate) fn range(&self, column: &Distribution, lower: Option<&Expr>, upper: Option<&Expr>) -> f64 {
        self.restriction(column, &Restriction::Between(lower, upper))
    }

    /// The selectivity of a restriction, for the parameter values that the statement is being optimized for.
    fn restriction(&self, column: &Distribution, restriction: &Restriction<&Expr>) -> f64 {
        let generic = || restriction.selectivity(column, &|operand| self.constant_value(operand));
        let Some((table, id)) = &column.sampled else { return generic() };
        let floor = FEW_ROWS / table_rows(Some(table));
        if !restriction.depends_on_parameters(column, floor) {
            return generic();
        }
        let assumed = assumptions::values().map_or_else(generic, |values| {
            let scope = Scope { parameters: &values, ..Scope::of(self.context) };
            restriction.selectivity(column, &|operand| value_in(&scope, operand))
        });
        // The plan keeps the statistics alive, so their address identifies the table.
        assumptions::record(format!("{restriction:?} of column {id} of {:p}", Arc::as_ptr(table)), || {
            let (restriction, column) = (restriction.owned(), column.clone());
            let measure = move |scope: &Scope<'_>| restriction.selectivity(&column, &|it| value_in(scope, it));
            Assumption::Estimate { assumed, floor, measure: Box::new(measure) }
        });
        assumed
    }

    pub(super) fn of(&self, expr: &Expr) -> Distribution {
        match expr {
            Expr::Cast(cast) if keeps_encoding(&cast.0, &cast.0.from) => {
                Distribution::with_distinct(self.of(&cast.1).distinct_values())
            }
            _ => column_of(expr).map(self.column).unwrap_or_default(),
        }
    }

    /// The value of an expression, if it is known before execution.
    fn constant_value(&self, expr: &Expr) -> Option<Value> {
        (is_row_independent(expr) && !expr.needs_execution()).then(|| expr.eval(&Scope::of(self.context), &[]).ok())?
    }
}

fn columns_of(expr: &Expr) -> BTreeSet<usize> {
    let mut columns = BTreeSet::new();
    expr.walk(&mut |part| {
        if let Expr::Column(column) = part {
            columns.insert(*column);
        }
    });
    columns
}

/// A condition as `operand op value`, where the value is the same for all rows.
fn comparison(condition: &Expr) -> Option<(&Expr, BinaryOp, &Expr)> {
    let Expr::Binary(binary) = condition else { return None };
    let (function, left, right) = &**binary;
    let is_instant = |ty: &Type| matches!(ty, Type::Date | Type::Timestamp(_) | Type::TimestampTz(_));
    let are_instants = is_instant(&function.left) && is_instant(&function.right);
    if !function.op.is_comparison() || !(are_instants || has_same_key_encoding(&function.left, &function.right)) {
        return None;
    }
    if is_row_independent(right) {
        return Some((left, function.op, right));
    }
    is_row_independent(left).then_some((right, function.op.commuted()?, left))
}
