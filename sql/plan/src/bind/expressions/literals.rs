//! Constants as SQL writes them.

use std::sync::Arc;

use sqlparser::ast;

use crate::bind::binder::{Binder, TypedExpr};
use crate::cast::CastContext;
use crate::corrections::Semantics;
use crate::error::Error;
use crate::format::{FormatSettings, IntervalStyle, decode_text, parse_interval_fields, to_text};
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::types::{Category, Extended, IntervalFields, Type};
use crate::value::{Array, Numeric, Value};

impl Binder<'_> {
    /// A date or time literal of a prepared statement, written so that the session reads it as it did at PREPARE.
    /// Words such as `now` keep following the clock.
    pub(crate) fn as_prepared(&self, literal: &Value, ty: &Type) -> Option<Value> {
        let (format, text) = (self.literal_format.filter(|_| !self.mode.binds_stored_text)?, literal.as_str()?);
        let element = ty.element().unwrap_or(ty);
        let may_have_times = matches!(
            element.category(),
            Category::DateTime | Category::Timespan | Category::Range | Category::Multirange
        ) || element.fields().is_some();
        let folded = text.to_ascii_lowercase();
        if !may_have_times || ["now", "today", "tomorrow", "yesterday"].iter().any(|word| folded.contains(word)) {
            return None;
        }
        let value = decode_text(text, ty, format).ok()?;
        // The ISO form of an interval is the only one that every `IntervalStyle` parses identically.
        let portable = FormatSettings { interval_style: IntervalStyle::Iso8601, ..FormatSettings::default() };
        Some(Value::text(to_text(&value, &portable)))
    }

    /// A literal, or a parameter.
    pub(crate) fn literal(&mut self, value: &ast::Value) -> Result<TypedExpr, Error> {
        Ok(match value {
            ast::Value::Number(text, _) => number(text)?,
            ast::Value::Boolean(value) => TypedExpr::new(Expr::boolean(*value), Type::Bool),
            ast::Value::Null => TypedExpr::new(Expr::Constant(Value::Null), Type::Unknown),
            ast::Value::SingleQuotedByteStringLiteral(digits) => bit_string('b', digits)?,
            ast::Value::HexStringLiteral(digits) => bit_string('x', digits)?,
            ast::Value::Placeholder(text) => self.parameter(text)?,
            other => match text_of(other) {
                Some(text) => unknown(text),
                None => return Err(Error::unsupported(format_args!("the literal {other}"), "")),
            },
        })
    }

    /// `INTERVAL '...'`, with or without fields.
    pub(crate) fn interval(&mut self, interval: &ast::Interval) -> Result<TypedExpr, Error> {
        let ast::Expr::Value(value) = &*interval.value else {
            return Err(Error::syntax("INTERVAL takes a string literal"));
        };
        let Some(text) = text_of(&value.value) else {
            return Err(Error::syntax(format!("syntax error at or near \"{}\"", value.value)));
        };
        // The parser reports the p of `SECOND(p)` as the leading precision.
        let precision = match (&interval.leading_field, interval.leading_precision) {
            (_, None) => interval.fractional_seconds_precision,
            (Some(ast::DateTimeField::Second), digits) if interval.fractional_seconds_precision.is_none() => digits,
            _ => return Err(Error::syntax("only SECOND takes a precision in an interval")),
        };
        let Some(first) = &interval.leading_field else {
            let literal = TypedExpr { at: self.position_of_expr(&interval.value), ..unknown(text) };
            return Ok(TypedExpr::new(self.coerce(literal, &Type::INTERVAL, CastContext::Explicit)?, Type::INTERVAL));
        };
        let fields = interval_fields(first, interval.last_field.as_ref()).ok_or_else(|| {
            let last = interval.last_field.iter().map(|last| format!(" TO {last}"));
            Error::syntax(format!("invalid interval fields: {first}{}", last.collect::<String>()))
        })?;
        let read = || parse_interval_fields(text, fields);
        // A stored literal keeps the value that its release gave it, because indexes may contain that value.
        let released = Semantics::default().apply(read);
        let mut value = match &released {
            Ok(value) if self.mode.binds_stored_text || self.binds_new_expression() => *value,
            _ => read().map_err(|error| self.locate(error, &interval.value))?,
        };
        if released.is_err() {
            self.require_level_to_store(feature_level::INTERVAL_SYNTAX, interval)?;
        }
        if let Some(digits) = precision {
            self.require_level_to_store(feature_level::INTERVAL_SYNTAX, "an interval precision")?;
            value = value.round_seconds(digits.min(6) as u32)?;
        }
        Ok(TypedExpr::new(Expr::Constant(Value::Interval(value)), Type::INTERVAL))
    }
}

/// The text of a string constant, however it is quoted.
pub(crate) fn text_of(value: &ast::Value) -> Option<&str> {
    match value {
        ast::Value::SingleQuotedString(text)
        | ast::Value::EscapedStringLiteral(text)
        | ast::Value::UnicodeStringLiteral(text)
        | ast::Value::NationalStringLiteral(text) => Some(text),
        ast::Value::DollarQuotedString(text) => Some(&text.value),
        _ => None,
    }
}

/// `B'1010'` or `X'A'`.
fn bit_string(base: char, digits: &str) -> Result<TypedExpr, Error> {
    let ty = Extended::Bit.ty();
    Ok(TypedExpr::new(Expr::Constant(decode_text(&format!("{base}{digits}"), &ty, &FormatSettings::default())?), ty))
}

/// A literal whose type the context gives.
fn unknown(text: &str) -> TypedExpr {
    TypedExpr::new(Expr::Constant(Value::text(text)), Type::Unknown)
}

/// A numeric literal: the smallest of integer, bigint and numeric that holds it. Under the semantics of feature level
/// 2, a literal with an exponent that needs more than 38 digits is a double.
pub(crate) fn number(text: &str) -> Result<TypedExpr, Error> {
    let digits = text.replace('_', "");
    if let Ok(value) = digits.parse::<i32>() {
        return Ok(TypedExpr::new(Expr::Constant(Value::Int32(value)), Type::Int32));
    }
    if let Ok(value) = digits.parse::<i64>() {
        return Ok(TypedExpr::new(Expr::Constant(Value::Int64(value)), Type::Int64));
    }
    let error = match Numeric::parse(&digits) {
        Ok(value) => return Ok(TypedExpr::new(Expr::Constant(Value::Numeric(value)), Type::Numeric(None))),
        Err(error) => error,
    };
    match digits.parse::<f64>() {
        Ok(value) if digits.contains(['e', 'E']) && value.is_finite() && value != 0.0 => {
            Ok(TypedExpr::new(Expr::Constant(Value::Float8(value)), Type::Float8))
        }
        _ => Err(error),
    }
}

/// The fields of `INTERVAL '...' DAY TO SECOND`.
fn interval_fields(first: &ast::DateTimeField, last: Option<&ast::DateTimeField>) -> Option<IntervalFields> {
    use ast::DateTimeField as F;
    Some(match (first, last) {
        (F::Year, None) => IntervalFields::Year,
        (F::Month, None) => IntervalFields::Month,
        (F::Day, None) => IntervalFields::Day,
        (F::Hour, None) => IntervalFields::Hour,
        (F::Minute, None) => IntervalFields::Minute,
        (F::Second, None) => IntervalFields::Second,
        (F::Year, Some(F::Month)) => IntervalFields::YearToMonth,
        (F::Day, Some(F::Hour)) => IntervalFields::DayToHour,
        (F::Day, Some(F::Minute)) => IntervalFields::DayToMinute,
        (F::Day, Some(F::Second)) => IntervalFields::DayToSecond,
        (F::Hour, Some(F::Minute)) => IntervalFields::HourToMinute,
        (F::Hour, Some(F::Second)) => IntervalFields::HourToSecond,
        (F::Minute, Some(F::Second)) => IntervalFields::MinuteToSecond,
        _ => return None,
    })
}

/// An array to which an element is added: NULL is as good as one without elements.
pub(crate) fn coalesce_to_empty(array: Expr, element: &Type) -> Expr {
    let empty = Value::Array(Arc::new(Array::new(element.clone(), Vec::new())));
    Expr::Coalesce(vec![array, Expr::Constant(empty)])
}
