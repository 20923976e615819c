//! Expressions, roughly as SQL.

use super::describe::{Describer, Field, direction, name_at};
use super::grow_stack;
use crate::format::{FormatSettings, to_text};
use crate::logical::expression::{Expr, SpecialForm};
use crate::logical::relational::{AggregateCall, WindowCall, WindowFunction};
use crate::logical::routine_call::Callee;
use crate::types::Type;
use crate::value::Value;

fn not(negated: bool) -> &'static str {
    if negated { "NOT " } else { "" }
}

fn constant(value: &Value) -> String {
    let text = || to_text(value, &FormatSettings::default());
    match value {
        Value::Null => "NULL".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Float4(_) | Value::Float8(_) | Value::Numeric(_) => text(),
        _ if value.as_i64().is_some() => text(),
        _ => format!("'{}'", text().trim_end().replace('\'', "''")),
    }
}

/// `operands IN (subplan)`.
pub(super) fn membership(operands: &[String], subplan: &str) -> String {
    match operands {
        [operand] => format!("({operand} IN ({subplan}))"),
        _ => format!("(({}) IN ({subplan}))", operands.join(", ")),
    }
}

impl Describer<'_> {
    /// The AND of `conditions`.
    pub(super) fn conjunction(&mut self, conditions: &[Expr], row: &[Field]) -> String {
        match conditions {
            [condition] => self.show(condition, row),
            _ => format!("({})", self.list(conditions, " AND ", row)),
        }
    }

    fn list<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>, separator: &str, row: &[Field]) -> String {
        exprs.into_iter().map(|expr| self.show(expr, row)).collect::<Vec<_>>().join(separator)
    }

    /// An expression over `row`.
    pub(super) fn show(&mut self, expr: &Expr, row: &[Field]) -> String {
        grow_stack(|| match expr {
            Expr::Constant(value) => constant(value),
            Expr::Parameter(number) => format!("${}", number + 1),
            Expr::Column(ordinal) => name_at(row, *ordinal),
            Expr::InitPlan(init_plan_id) => format!("(InitPlan {})", init_plan_id + 1),
            Expr::Argument(number) => {
                self.arguments.get(number).cloned().unwrap_or_else(|| "(outer column)".to_owned())
            }
            Expr::Aggregate(_) => "(aggregate)".to_owned(),
            Expr::Window(_) => "(window function)".to_owned(),
            Expr::Element(_) => "(element)".to_owned(),
            Expr::Grouping(keys) => format!("GROUPING({})", self.list(keys, ", ", row)),
            Expr::Series(series) => format!("generate_series({})", self.list([&series.start, &series.stop], ", ", row)),
            Expr::Outer { .. } => "(outer column)".to_owned(),
            Expr::Subquery(_) => "(subquery)".to_owned(),
            Expr::Unary(unary) => format!("{}{}", unary.0.op.symbol(), self.show(&unary.1, row)),
            Expr::Binary(binary) => {
                format!("({} {} {})", self.show(&binary.1, row), binary.0.op.symbol(), self.show(&binary.2, row))
            }
            Expr::Function(function, arguments) => format!("{}({})", function.name, self.list(arguments, ", ", row)),
            Expr::Call(callee, arguments) => match &**callee {
                Callee::Routine(call) => format!("{}({})", call.routine.name, self.list(arguments, ", ", row)),
                Callee::Aggregate(fold) => format!("{}({})", fold.routine.name, self.list(arguments, ", ", row)),
                Callee::Domain(_) => format!("domain_check({})", self.list(arguments, ", ", row)),
                Callee::Subquery { init_plans: init_plan_ids, .. } => {
                    format!("(InitPlan {})", init_plan_ids.last().map_or(0, |init_plan_id| init_plan_id + 1))
                }
            },
            Expr::Cast(cast) => format!("{}::{}", self.show(&cast.1, row), cast.0.to),
            Expr::And(operands) => self.conjunction(operands, row),
            Expr::Or(operands) => format!("({})", self.list(operands, " OR ", row)),
            Expr::Not(operand) => format!("(NOT {})", self.show(operand, row)),
            Expr::IsNull { operand, negated } => format!("({} IS {}NULL)", self.show(operand, row), not(*negated)),
            Expr::IsTruth { operand, truth, negated } => {
                format!("({} IS {}{})", self.show(operand, row), not(*negated), if *truth { "TRUE" } else { "FALSE" })
            }
            Expr::Distinct { operands, negated } => {
                let separator = format!(" IS {}DISTINCT FROM ", not(*negated));
                format!("({})", self.list([&operands.0, &operands.1], &separator, row))
            }
            Expr::Case { branches, otherwise } => {
                format!("CASE{}", self.branches(branches.iter().map(|(when, then)| [when, then]), otherwise, row))
            }
            Expr::CaseOf { operand, branches, otherwise } => {
                let branches = branches.iter().map(|(when, then)| [&when.value, then]);
                format!("CASE {}{}", self.show(operand, row), self.branches(branches, otherwise, row))
            }
            Expr::Coalesce(operands) => format!("COALESCE({})", self.list(operands, ", ", row)),
            Expr::NullIf(both) => format!("NULLIF({})", self.list([&both.0, &both.1.value], ", ", row)),
            Expr::MinMax { operands, greatest } => {
                format!("{}({})", if *greatest { "GREATEST" } else { "LEAST" }, self.list(operands, ", ", row))
            }
            Expr::In { operand, list, negated } => {
                let values = list.iter().map(|comparison| &comparison.value);
                format!("({} {}IN ({}))", self.show(operand, row), not(*negated), self.list(values, ", ", row))
            }
            Expr::Quantified(any) => {
                let (operand, array) = (self.show(&any.operand, row), self.show(&any.array, row));
                let quantifier = if any.all { "ALL" } else { "ANY" };
                format!("({}{operand} {} {quantifier} ({array}))", not(any.negated), any.op.op.symbol())
            }
            Expr::Array(_, values) => format!("ARRAY[{}]", self.list(values, ", ", row)),
            Expr::Special(SpecialForm::Like { operands, insensitive, negated, .. }) => {
                let separator = format!(" {}{} ", not(*negated), if *insensitive { "ILIKE" } else { "LIKE" });
                format!("({})", self.list([&operands.0, &operands.1], &separator, row))
            }
        })
    }

    fn branches<'e>(
        &mut self,
        branches: impl Iterator<Item = [&'e Expr; 2]>,
        otherwise: &Expr,
        row: &[Field],
    ) -> String {
        let branches: Vec<String> = branches.map(|branch| self.list(branch, " THEN ", row)).collect();
        format!(" WHEN {} ELSE {} END", branches.join(" WHEN "), self.show(otherwise, row))
    }

    pub(super) fn aggregate(&mut self, call: &AggregateCall, row: &[Field]) -> String {
        let arguments = if call.arguments.is_empty() { "*".to_owned() } else { self.list(&call.arguments, ", ", row) };
        let distinct = if call.distinct { "DISTINCT " } else { "" };
        let (order, filter) = (self.order_by(&call.order_by, row), self.call_filter(call.filter.as_ref(), row));
        format!("{}({distinct}{arguments}{order}){filter}", call.function.name)
    }

    pub(super) fn window_call(&mut self, call: &WindowCall, row: &[Field]) -> String {
        let name = match &call.function {
            WindowFunction::Aggregate(function) => &function.name,
            WindowFunction::RowNumber => "row_number",
            WindowFunction::Rank => "rank",
            WindowFunction::DenseRank => "dense_rank",
            WindowFunction::PercentRank => "percent_rank",
            WindowFunction::CumeDist => "cume_dist",
            WindowFunction::Ntile => "ntile",
            WindowFunction::Lag => "lag",
            WindowFunction::Lead => "lead",
            WindowFunction::FirstValue => "first_value",
            WindowFunction::LastValue => "last_value",
            WindowFunction::NthValue => "nth_value",
        };
        let (arguments, filter) = (self.list(&call.arguments, ", ", row), self.call_filter(call.filter.as_ref(), row));
        let mut window = self.list(call.partition_by.iter().map(|(key, _)| key), ", ", row);
        if !window.is_empty() {
            window.insert_str(0, "PARTITION BY ");
        }
        window += &self.order_by(&call.order_by, row);
        format!("{name}({arguments}){filter} OVER ({})", window.trim_start())
    }

    fn order_by(&mut self, keys: &[(Expr, Type, bool, bool)], row: &[Field]) -> String {
        let key = |(key, _, descending, nulls_first): &(Expr, Type, bool, bool)| {
            self.show(key, row) + direction(*descending, *nulls_first)
        };
        let keys: Vec<String> = keys.iter().map(key).collect();
        if keys.is_empty() { String::new() } else { format!(" ORDER BY {}", keys.join(", ")) }
    }

    fn call_filter(&mut self, filter: Option<&Expr>, row: &[Field]) -> String {
        filter.map(|filter| format!(" FILTER (WHERE {})", self.show(filter, row))).unwrap_or_default()
    }
}
