//! The item methods of a path.

use super::evaluate::{ARRAY_NOT_FOUND, Evaluator, Flow, OBJECT_NOT_FOUND, Scope, Sink, Stop, emit_number};
use crate::error::SqlState;
use crate::extended::json::path::Method;
use crate::extended::json::{Builder, Kind, Node};
use crate::format::parse_value;
use crate::types::Type;
use crate::value::{Numeric, Value};

const NON_NUMERIC_ITEM: SqlState = SqlState::new("22036");

/// The range of `.keyvalue()` ids for each document. It exceeds the size of any.
const IDS_PER_DOCUMENT: u64 = 10_000_000_000;

fn misapplied(method: Method, wanted: &str) -> String {
    format!("jsonpath item method .{}() can only be applied to {wanted}", method.symbol())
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
