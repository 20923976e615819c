//! The item methods of a path.

use super::evaluate::{ARRAY_NOT_FOUND, Evaluator, Flow, OBJECT_NOT_FOUND, Scope, Sink, Stop, emit_number};
use crate::error::SqlState;
use crate::extended::json::path::Method;
use crate::extended::json::{Builder, Kind, Node};
use crate::format::{parse_value, to_text};
use crate::functions::scalar_casts::cast_scalar;
use crate::types::Type;
use crate::value::{Numeric, Value};

const NON_NUMERIC_ITEM: SqlState = SqlState::new("22036");

/// The range of `.keyvalue()` ids for each document. It exceeds the size of any.
const IDS_PER_DOCUMENT: u64 = 10_000_000_000;

fn misapplied(method: Method, wanted: &str) -> String {
    format!("jsonpath item method .{}() can only be applied to {wanted}", method.symbol())
}

fn invalid_argument(method: Method, text: &str, ty: &Type) -> Stop {
    let (method, ty) = (method.symbol(), ty.plain_name());
    Stop::data(
        NON_NUMERIC_ITEM,
        format!("argument \"{text}\" of jsonpath item method .{method}() is invalid for type {ty}"),
    )
}

impl Evaluator<'_> {
    pub fn method(&self, method: Method, item: Node<'_>, scope: Scope<'_>, next: Sink<'_>) -> Flow {
        let number =
            || item.as_number().ok_or_else(|| Stop::data(NON_NUMERIC_ITEM, misapplied(method, "a numeric value")));
        match method {
            Method::Type => next(Builder::build(|out| out.string(item.kind().name()))?.root()),
            Method::Size if item.kind() == Kind::Array => emit_number(&item.count().to_string(), next),
            Method::Size if self.is_strict => scope.mismatch(ARRAY_NOT_FOUND, misapplied(method, "an array")),
            Method::Size => emit_number("1", next),
            Method::Abs => emit_number(number()?.trim_start_matches('-'), next),
            Method::Floor | Method::Ceiling => {
                let number = Numeric::parse(number()?).map_err(Stop::numeric)?;
                let rounded = if method == Method::Floor { number.floor() } else { number.ceil() };
                emit_number(&rounded.map_err(Stop::numeric)?.to_string(), next)
            }
            Method::Double => emit_number(&self.double(item)?, next),
            Method::KeyValue => self.key_values(item, next),
            Method::Integer => emit_number(&self.number_as(method, item, &Type::Int32)?, next),
            Method::Bigint => emit_number(&self.number_as(method, item, &Type::Int64)?, next),
            Method::Number | Method::Decimal => emit_number(&self.number_as(method, item, &Type::Numeric(None))?, next),
            Method::Boolean => next(Node::boolean(self.truth(item)?)),
            Method::String => {
                let truth = item.as_bool().map(|truth| if truth { "true" } else { "false" });
                let missing =
                    || Stop::data(NON_NUMERIC_ITEM, misapplied(method, "a boolean, string, or numeric value"));
                let text = item.as_str().or(item.as_number()).or(truth).ok_or_else(missing)?;
                next(Builder::build(|out| out.string(text))?.root())
            }
        }
    }

    /// The text of an item as a finite number of type `ty`. For an integer type, only a number is rounded.
    pub(super) fn number_as(&self, method: Method, item: Node<'_>, ty: &Type) -> Flow<String> {
        let Some(text) = item.as_number().or(item.as_str()) else {
            return Err(Stop::data(NON_NUMERIC_ITEM, misapplied(method, "a string or numeric value")));
        };
        let read_as = if item.kind() == Kind::String && ty.is_integer() { ty } else { &Type::Numeric(None) };
        let read = parse_value(text, read_as, self.context.format());
        match read.and_then(|number| cast_scalar(self.context, number, read_as, ty)).map_err(Stop::numeric) {
            Ok(Value::Numeric(number)) if !number.is_finite() => Err(invalid_argument(method, text, ty)),
            Ok(number) => Ok(to_text(&number, self.context.format())),
            Err(Stop::Data(_)) => Err(invalid_argument(method, text, ty)),
            Err(other) => Err(other),
        }
    }

    fn truth(&self, item: Node<'_>) -> Flow<bool> {
        let (text, ty) = match (item.as_bool(), item.as_number(), item.as_str()) {
            (Some(truth), ..) => return Ok(truth),
            (_, Some(number), _) => (number, Type::Int32),
            (.., Some(text)) => (text, Type::Bool),
            _ => {
                return Err(Stop::data(
                    NON_NUMERIC_ITEM,
                    misapplied(Method::Boolean, "a boolean, string, or numeric value"),
                ));
            }
        };
        match parse_value(text, &ty, self.context.format()) {
            Ok(value) if text.trim() == text => Ok(!matches!(value, Value::Bool(false) | Value::Int32(0))),
            _ => Err(invalid_argument(Method::Boolean, text, &Type::Bool)),
        }
    }

    /// A number stays exact, and a string is rounded to 15 digits.
    fn double(&self, item: Node<'_>) -> Flow<String> {
        let Some(text) = item.as_number().or(item.as_str()) else {
            return Err(Stop::data(NON_NUMERIC_ITEM, misapplied(Method::Double, "a string or numeric value")));
        };
        match parse_value(text, &Type::Float8, self.context.format()) {
            Ok(_) if item.kind() == Kind::Number => Ok(text.to_owned()),
            Ok(Value::Float8(float)) if float.is_finite() => {
                let rounded = format!("{float:.14e}");
                let (mantissa, exponent) = rounded.split_once('e').unwrap_or((&rounded, "0"));
                Ok(format!("{}e{exponent}", mantissa.trim_end_matches('0')))
            }
            _ => Err(Stop::data(
                NON_NUMERIC_ITEM,
                "argument of jsonpath item method .double() is not a valid double precision number",
            )),
        }
    }

    fn key_values(&self, object: Node<'_>, next: Sink<'_>) -> Flow {
        if object.kind() != Kind::Object {
            return Err(Stop::data(OBJECT_NOT_FOUND, misapplied(Method::KeyValue, "an object")));
        }
        let id = self.object_id(object).to_string();
        for (key, value) in object.members() {
            let pair = Builder::build(|out| {
                out.open(Kind::Object)?;
                out.key("id")?;
                out.number(&id)?;
                out.key("key")?;
                out.string(key)?;
                out.member("value", value)?;
                out.close()
            })?;
            next(pair.root())?;
        }
        Ok(())
    }

    /// A number that no other object has in this evaluation.
    fn object_id(&self, object: Node<'_>) -> u64 {
        let position = |document: Node<'_>| object.position_in(document).map(|position| position as u64);
        let in_variables = || Some(IDS_PER_DOCUMENT + position(self.variables?)?);
        position(self.root)
            .or_else(in_variables)
            .unwrap_or_else(|| 2 * IDS_PER_DOCUMENT + self.computed_objects.replace(self.computed_objects.get() + 1))
    }
}
