//! Which expressions may have another result under older [`Semantics`].
//!
//! The analysis errs on the safe side: it may report an expression whose result differs for no row, but misses none.
//! Its users:
//!
//! - an affected index serves no query, and is rebuilt once the grid's feature level includes the correction;
//! - affected check constraints and generated columns are reported;
//! - an affected expression is not pushed down while a replica may run an older binary.

pub(crate) mod regex;
pub(crate) mod routines;

mod numeric_range;

use regex::has_rust_pattern;

use super::expression::{Comparison, Expr};
use super::target::BoundIndex;
use crate::catalog::Table;
use crate::corrections::{Correction, Semantics};
use crate::format::{FormatSettings, decode_text};
use crate::functions::{BinaryOp, FunctionSig, UnaryOp};
use crate::types::{Category, Extended, NUMERIC_MAX_DIGITS, Type};
use crate::value::{TimeZone, Value};

/// The bound for a number of which nothing is known.
const ANY_SCALE: u32 = u8::MAX as u32;

/// Looks for corrected operations in expressions over one row.
pub(crate) struct Analysis<'a> {
    /// The semantics to compare today's with.
    pub old: Semantics,
    /// The types of the row's columns.
    pub columns: Vec<&'a Type>,
}

impl<'a> Analysis<'a> {
    /// For expressions over whole rows.
    pub(crate) fn of_table(table: &'a Table, old: Semantics) -> Analysis<'a> {
        Analysis { old, columns: table.columns.iter().map(|column| &column.ty).collect() }
    }

    /// A correction that may change the result of `expr`, if there is any.
    pub(crate) fn correction(&self, expr: &Expr) -> Option<Correction> {
        let mut found = None;
        expr.walk(&mut |part| {
            found = found.or_else(|| self.of_operation(part).filter(|correction| !self.old.includes(*correction)));
            if found.is_none() && !self.old.includes(Correction::NumericRange) && self.may_exceed_38_digits(part) {
                found = Some(Correction::NumericRange);
            }
            // A pattern that level 3 refused left no entry or row behind, so patterns in rows outdate nothing.
            if found.is_none() && !self.old.includes(Correction::RustPatterns) && has_rust_pattern(part) == Some(true) {
                found = Some(Correction::RustPatterns);
            }
        });
        found
    }

    fn of_operation(&self, expr: &Expr) -> Option<Correction> {
        if regex::may_differ(expr) {
            return Some(Correction::RegularExpressions);
        }
        let compared = |operand: &Expr, with: &Comparison| self.compares_zeros(&[operand, &with.value]);
        let compares_zeros = match expr {
            Expr::Binary(binary) if binary.0.op == BinaryOp::AtTimeZone => {
                return self.of_zone(&binary.0.right, &binary.2);
            }
            Expr::Function(function, arguments) => return self.of_function(function, arguments),
            Expr::Cast(cast) => return self.of_cast(&cast.0.from, &cast.0.to, &cast.1),
            Expr::Binary(binary) => binary.0.op.is_comparison() && self.compares_zeros(&[&binary.1, &binary.2]),
            Expr::Distinct { operands, .. } => self.compares_zeros(&[&operands.0, &operands.1]),
            Expr::Quantified(any) => self.compares_zeros(&[&any.operand, &any.array]),
            Expr::MinMax { operands, .. } => self.compares_zeros(&operands.iter().collect::<Vec<_>>()),
            Expr::In { operand, list, .. } => list.iter().any(|with| compared(operand, with)),
            Expr::CaseOf { operand, branches, .. } => branches.iter().any(|(with, _)| compared(operand, with)),
            Expr::NullIf(both) => compared(&both.0, &both.1),
            _ => false,
        };
        compares_zeros.then_some(Correction::NumericZero)
    }

    fn of_function(&self, function: &FunctionSig, arguments: &[Expr]) -> Option<Correction> {
        let zero = |is_affected: bool| is_affected.then_some(Correction::NumericZero);
        match (&function.name[..], arguments) {
            (_, [operand]) if function.is_cast() => self.of_cast(&function.arguments[0], &function.result, operand),
            ("substr", _) if function.arguments[1] == Type::Text => Some(Correction::SubstrPositions),
            ("timezone", [zone, _]) => self.of_zone(&function.arguments[0], zone),
            ("date_trunc", [_, _, zone]) => self.of_zone(&Type::Text, zone),
            ("to_char" | "to_date" | "json_build_object", _) | ("to_timestamp", [_, _]) => Some(Correction::Formatting),
            ("make_timestamptz", [_, _, _, _, _, _, _]) => Some(Correction::Formatting),
            // `ceil` compares its argument with the integer part.
            ("ceil" | "ceiling" | "width_bucket", _) => zero(arguments.iter().any(|value| self.is_long(value))),
            ("array_position" | "array_positions" | "array_remove" | "array_replace", [array, element, ..]) => {
                zero(self.compares_zeros(&[array, element]))
            }
            _ => None,
        }
    }

    fn of_zone(&self, ty: &Type, zone: &Expr) -> Option<Correction> {
        let is_affected = match zone {
            _ if matches!(ty, Type::Interval(_)) => false,
            Expr::Constant(name) => name.as_str().is_some_and(|name| {
                self.old.apply(|| TimeZone::parse_argument(name)) != TimeZone::parse_argument(name)
            }),
            _ => true,
        };
        let has_abbreviations = self.old.includes(Correction::ZoneAbbreviations);
        is_affected.then_some(if has_abbreviations { Correction::TimeZoneRules } else { Correction::ZoneAbbreviations })
    }

    fn of_cast(&self, from: &Type, to: &Type, operand: &Expr) -> Option<Correction> {
        let (source, target) = (from.element().unwrap_or(from), to.element().unwrap_or(to));
        let is_text = |ty: &Type| ty.is_string() || *ty == Type::Unknown;
        if (is_text(source) && *target == Type::Regtype) || (*source == Type::Regtype && is_text(target)) {
            return Some(Correction::TypeNames);
        }
        if is_text(source) && *source != Type::InternalChar && *target == Type::InternalChar {
            return Some(Correction::CharEscapes);
        }
        let is_affected = is_text(source)
            && matches!(target.category(), Category::DateTime | Category::Timespan)
            && !matches!(operand, Expr::Constant(Value::Text(text)) if parses_identically(text, to, self.old));
        if self.old.includes(Correction::DateTimeInput) {
            let applies_zone = matches!(target, Type::TimestampTz(_) | Type::Extended(Extended::TimeTz, _));
            return (is_affected && applies_zone).then_some(Correction::TimeZoneRules);
        }
        is_affected.then_some(Correction::DateTimeInput)
    }

    /// Whether two of the operands may be zeros, one of them with more than 38 decimal places.
    fn compares_zeros(&self, operands: &[&Expr]) -> bool {
        fn has_zero(value: &Value) -> bool {
            match value {
                Value::Numeric(number) => number.is_zero(),
                Value::Array(array) => array.values().iter().any(has_zero),
                other => other.as_i64() == Some(0),
            }
        }
        let zeros = || operands.iter().filter(|operand| !matches!(operand, Expr::Constant(value) if !has_zero(value)));
        zeros().count() >= 2 && zeros().any(|operand| self.is_long(operand))
    }

    fn is_long(&self, expr: &Expr) -> bool {
        self.max_scale(expr) > NUMERIC_MAX_DIGITS
    }

    /// An upper bound for the scale of a `numeric`, or of an array's elements; 0 for other types.
    fn max_scale(&self, expr: &Expr) -> u32 {
        let largest =
            |exprs: &mut dyn Iterator<Item = &Expr>| exprs.map(|expr| self.max_scale(expr)).max().unwrap_or(0);
        // `computed` is called only if the type leaves the scale open.
        let within = |ty: &Type, computed: &dyn Fn() -> u32| match ty.element().unwrap_or(ty) {
            Type::Numeric(None) => computed().min(ANY_SCALE),
            Type::Numeric(Some((_, scale))) => u32::try_from(*scale).unwrap_or(0),
            _ => 0,
        };
        match expr {
            Expr::Constant(value) => scale_of(value),
            Expr::Column(ordinal) => self.columns.get(*ordinal).map_or(ANY_SCALE, |ty| within(ty, &|| ANY_SCALE)),
            Expr::Unary(unary) => within(&unary.0.result, &|| match unary.0.op {
                UnaryOp::SquareRoot => ANY_SCALE,
                _ => self.max_scale(&unary.1),
            }),
            Expr::Binary(binary) => within(&binary.0.result, &|| match binary.0.op {
                BinaryOp::Add | BinaryOp::Subtract | BinaryOp::Modulo => {
                    self.max_scale(&binary.1).max(self.max_scale(&binary.2))
                }
                BinaryOp::Multiply => self.max_scale(&binary.1) + self.max_scale(&binary.2),
                _ => ANY_SCALE,
            }),
            Expr::Cast(cast) => within(&cast.0.to, &|| match cast.0.from.element().unwrap_or(&cast.0.from) {
                Type::Int16 | Type::Int32 | Type::Int64 | Type::Numeric(_) => self.max_scale(&cast.1),
                _ => ANY_SCALE,
            }),
            Expr::Function(function, arguments) => {
                within(&function.result, &|| match (&function.name[..], &arguments[..]) {
                    ("round" | "trunc" | "ceil" | "ceiling" | "floor" | "sign", [_]) => 0,
                    ("round" | "trunc", [_, Expr::Constant(Value::Int32(scale))]) => u32::try_from(*scale).unwrap_or(0),
                    ("abs", [operand]) => self.max_scale(operand),
                    ("extract", _) => NUMERIC_MAX_DIGITS,
                    _ => ANY_SCALE,
                })
            }
            Expr::Case { branches, otherwise } => {
                largest(&mut branches.iter().map(|(_, result)| result).chain([&**otherwise]))
            }
            Expr::CaseOf { branches, otherwise, .. } => {
                largest(&mut branches.iter().map(|(_, result)| result).chain([&**otherwise]))
            }
            Expr::Coalesce(operands) | Expr::MinMax { operands, .. } | Expr::Array(_, operands) => {
                largest(&mut operands.iter())
            }
            Expr::NullIf(both) => self.max_scale(&both.0),
            Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::IsTruth { .. }
            | Expr::Distinct { .. }
            | Expr::In { .. }
            | Expr::Quantified(_)
            | Expr::Special(_) => 0,
            _ => ANY_SCALE,
        }
    }
}

fn scale_of(value: &Value) -> u32 {
    match value {
        Value::Numeric(number) => number.scale().into(),
        Value::Array(array) => array.values().iter().map(scale_of).max().unwrap_or(0),
        _ => 0,
    }
}

/// Whether a literal has the same value, or the same error, today and under `old`.
pub(crate) fn parses_identically(text: &str, ty: &Type, old: Semantics) -> bool {
    let settings = FormatSettings { now: Some(0), ..FormatSettings::default() };
    let read = || decode_text(text, ty, &settings).ok();
    old.apply(read) == read()
}

impl BoundIndex {
    /// The correction after which its entries may not be those that today's results would give, if there is any.
    pub fn outdated_by(&self, table: &Table) -> Option<Correction> {
        if self.index.semantics == Semantics::CURRENT || !self.index.has_expressions() {
            return None;
        }
        let analysis = Analysis::of_table(table, self.index.semantics);
        self.keys.iter().chain(&self.predicate).find_map(|expr| analysis.correction(expr)).or(self.binder_correction)
    }
}
