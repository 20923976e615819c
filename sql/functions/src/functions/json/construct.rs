//! Making JSON from SQL values.
//!
//! Everything is written as `json` text with PostgreSQL's spacing. A `jsonb` result is that text, parsed.

use std::borrow::Cow;
use std::collections::HashSet;

use super::item::Item;
use super::{admit_text, edit, invalid, root, wrong_dimensions};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::json::{Json, Jsonb, MAX_DEPTH, Quoted, too_deep};
use crate::extended::reg::Vector;
use crate::format::to_text;
use crate::functions::object_names::text_of;
use crate::functions::{Body, FunctionSig, STEPS_PER_CHECK, Volatility};
use crate::types::{Extended, Type};
use crate::value::{Array, Dimension, Record, Value, is_infinite};

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

const DUPLICATE_KEY: SqlState = SqlState::new("22030");

struct Writer<'a> {
    context: Context<'a>,
    out: String,
    depth: usize,
    /// The length at which the next check is due.
    checkpoint: usize,
}

fn extended(value: &Value) -> Option<Extended> {
    if let Value::Datum(datum) = value { datum.ty().extended() } else { None }
}

/// Whether the value is an array or a record.
fn is_structured(value: &Value) -> bool {
    matches!(value, Value::Array(_) | Value::Record(_)) || extended(value).and_then(Extended::vector_element).is_some()
}

fn is_json(value: &Value) -> bool {
    matches!(extended(value), Some(Extended::Json | Extended::Jsonb))
}

impl<'a> Writer<'a> {
    fn new(context: Context<'a>, opening: &str) -> Writer<'a> {
        Writer { context, out: opening.to_owned(), depth: 0, checkpoint: STEPS_PER_CHECK }
    }

    /// The text as a value of the function's result type.
    fn finish(self, closing: &str, function: &FunctionSig) -> Result<Value> {
        let text = self.out + closing;
        match function.result {
            Type::JSONB => Jsonb::new(&text).map(Value::of),
            _ => Json::generated(text).map(Value::of),
        }
    }

    fn separate(&mut self, index: usize, separator: &str) {
        if index > 0 {
            self.out.push_str(separator);
        }
    }

    /// A scalar without quotes. Timestamps are in ISO 8601's form, with a `T` and with minutes in the offset.
    fn scalar_text<'v>(&self, value: &'v Value, ty: &Type) -> Result<Cow<'v, str>> {
        let settings = self.context.format();
        Ok(Cow::Owned(match value {
            Value::Text(text) | Value::Char(text) => return Ok(Cow::Borrowed(text)),
            Value::Bool(truth) => return Ok(Cow::Borrowed(if *truth { "true" } else { "false" })),
            Value::Oid(_) => text_of(self.context, value, ty),
            Value::Date(_) => to_text(value, &settings.with_iso_dates()),
            Value::Timestamp(_) => to_text(value, &settings.with_iso_dates()).replacen(' ', "T", 1),
            Value::TimestampTz(utc) if !is_infinite(*utc) => {
                let text = to_text(value, &settings.with_iso_dates());
                let (moment, era) = text.strip_suffix(" BC").map_or((&text[..], ""), |moment| (moment, " BC"));
                let minutes = if settings.time_zone.offset_at(*utc) % 3600 == 0 { ":00" } else { "" };
                format!("{}{minutes}{era}", moment.replacen(' ', "T", 1))
            }
            _ => to_text(value, settings),
        }))
    }

    fn key(&mut self, key: &Value, ty: &Type) -> Result<()> {
        if is_structured(key) || is_json(key) {
            return Err(invalid("key value must be scalar, not array, composite, or json"));
        }
        Quoted(&self.scalar_text(key, ty)?).append_to(&mut self.out);
        self.out.push_str(" : ");
        Ok(())
    }

    fn value(&mut self, value: &Value, ty: &Type) -> Result<()> {
        match value {
            Value::Array(array) => self.array(array, ","),
            Value::Record(record) => self.record(record, ","),
            _ if extended(value) == Some(Extended::Hstore) => {
                let object = Json::generated(crate::functions::hstore::json_text(value.datum()?))?;
                self.scalar(&Value::of(object), &Type::JSON)
            }
            _ if is_structured(value) => self.value(&value.datum::<Vector>()?.to_array()?, ty),
            _ => self.scalar(value, ty),
        }
    }

    fn scalar(&mut self, value: &Value, ty: &Type) -> Result<()> {
        let length = self.out.len() + value.memory();
        if length > self.checkpoint {
            admit_text(length)?;
            self.checkpoint = length + STEPS_PER_CHECK;
        }
        if value.is_null() {
            self.out.push_str("null");
            return Ok(());
        }
        let text = self.scalar_text(value, ty)?;
        let is_bare = match value {
            Value::Bool(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_) => true,
            // JSON has no numbers for NaN and the infinities.
            Value::Float4(_) | Value::Float8(_) | Value::Numeric(_) => {
                text.ends_with(|last: char| last.is_ascii_digit())
            }
            _ => is_json(value),
        };
        if is_bare {
            self.out.push_str(&text);
        } else {
            Quoted(&text).append_to(&mut self.out);
        }
        Ok(())
    }

    fn open(&mut self, bracket: char) -> Result<()> {
        self.depth += 1;
        self.out.push(bracket);
        if self.depth > MAX_DEPTH { Err(too_deep()) } else { Ok(()) }
    }

    fn close(&mut self, bracket: char) {
        self.depth -= 1;
        self.out.push(bracket);
    }

    fn array(&mut self, array: &Array, separator: &str) -> Result<()> {
        self.slice(array.values(), &array.dimensions(), array.element_type(), separator)
    }

    fn slice(&mut self, values: &[Value], dimensions: &[Dimension], ty: &Type, separator: &str) -> Result<()> {
        self.open('[')?;
        let inner = dimensions.get(1..).unwrap_or_default();
        let stride = inner.iter().map(|dimension| dimension.length as usize).product();
        for (n, part) in values.chunks(stride).enumerate() {
            self.separate(n, separator);
            if inner.is_empty() { self.value(&part[0], ty) } else { self.slice(part, inner, ty, ",") }?;
        }
        self.close(']');
        Ok(())
    }

    fn record(&mut self, record: &Record, separator: &str) -> Result<()> {
        self.open('{')?;
        for (n, (field, value)) in record.fields().iter().zip(record.values()).enumerate() {
            self.separate(n, separator);
            Quoted(&field.name).append_to(&mut self.out);
            self.out.push(':');
            self.value(value, &field.ty)?;
        }
        self.close('}');
        Ok(())
    }
}

pub(super) fn json_to_jsonb(_: Context<'_>, value: &Value, _: &Type) -> Result<Value> {
    Jsonb::new(value.datum::<Json>()?.as_str()).map(Value::of)
}

pub(super) fn jsonb_to_json(_: Context<'_>, value: &Value, _: &Type) -> Result<Value> {
    value.admit_copy()?;
    Json::generated(Item::Binary(root(value)?).json_text().into_owned()).map(Value::of)
}

/// `to_json`, `to_jsonb`, and `row_to_json` and `array_to_json` with their optional line breaks.
pub(super) fn convert(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let separator = if matches!(a.get(1), Some(Value::Bool(true))) { ",\n " } else { "," };
    let mut writer = Writer::new(context, "");
    match &a[0] {
        Value::Array(array) => writer.array(array, separator),
        Value::Record(record) => writer.record(record, separator),
        Value::Datum(datum) if datum.ty() == function.result => return Ok(a[0].clone()),
        other => writer.value(other, &function.arguments[0]),
    }?;
    writer.finish("", function)
}

/// The type of an argument of a function that has only variadic ones.
fn argument_type(function: &FunctionSig, index: usize) -> &Type {
    match function.spreads_array {
        true => function.arguments[0].element().unwrap_or(&Type::Text),
        false => &function.arguments[index],
    }
}

pub(super) fn build_array(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let mut writer = Writer::new(context, "[");
    for (n, value) in a.iter().enumerate() {
        writer.separate(n, ", ");
        writer.value(value, argument_type(function, n))?;
    }
    writer.finish("]", function)
}

pub(super) fn build_object(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    if a.len() % 2 == 1 {
        return Err(invalid("argument list must have even number of elements")
            .with_hint(format!("The arguments of {}() must consist of alternating keys and values.", function.name)));
    }
    let mut writer = Writer::new(context, "{");
    for n in (0..a.len()).step_by(2) {
        if a[n].is_null() {
            return Err(invalid(format!("argument {} cannot be null", n + 1)).with_hint("Object keys should be text."));
        }
        writer.separate(n, ", ");
        writer.key(&a[n], argument_type(function, n))?;
        writer.value(&a[n + 1], argument_type(function, n + 1))?;
    }
    writer.finish("}", function)
}

fn object_of_texts<'a>(
    context: Context<'_>,
    function: &FunctionSig,
    members: impl Iterator<Item = (&'a Value, &'a Value)>,
) -> Result<Value> {
    let mut writer = Writer::new(context, "{");
    for (n, (key, value)) in members.enumerate() {
        if key.is_null() {
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key"));
        }
        writer.separate(n, ", ");
        writer.key(key, &Type::Text)?;
        writer.value(value, &Type::Text)?;
    }
    writer.finish("}", function)
}

/// `json_object` of keys and values in one array.
pub(super) fn object_of_pairs(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let array = a[0].as_array()?;
    let malformed = |message: &str| Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    match &array.dimensions()[..] {
        [only] if only.length % 2 == 1 => malformed("array must have even number of elements"),
        [_, columns] if columns.length != 2 => malformed("array must have two columns"),
        [_, _, _, ..] => Err(wrong_dimensions()),
        _ => object_of_texts(context, function, array.values().chunks(2).map(|pair| (&pair[0], &pair[1]))),
    }
}

/// `json_object` of an array of keys and an array of values.
pub(super) fn object_of_lists(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let (keys, values) = (edit::list(&a[0])?, edit::list(&a[1])?);
    if keys.len() != values.len() {
        return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "mismatched array dimensions"));
    }
    object_of_texts(context, function, keys.iter().zip(values))
}

pub(super) fn aggregate_array(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let (rows, mut writer) = (a[0].as_array()?, Writer::new(context, "["));
    for (n, value) in rows.values().iter().enumerate() {
        writer.separate(n, if is_structured(value) { ", \n " } else { ", " });
        writer.value(value, rows.element_type())?;
    }
    writer.finish("]", function)
}

pub(super) fn aggregate_without_nulls(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let rows = a[0].as_array()?;
    let kept = rows.values().iter().filter(|value| !value.is_null()).cloned().collect();
    aggregate_array(context, function, &[crate::value::Array::new(rows.element_type().clone(), kept).into()])
}

/// The members of an object while they are written.
struct Members {
    skips_nulls: bool,
    /// The keys so far, if they must be unique.
    keys: Option<HashSet<String>>,
    written: usize,
}

impl Members {
    fn new(skips_nulls: bool, has_unique_keys: bool) -> Members {
        Members { skips_nulls, keys: has_unique_keys.then(HashSet::new), written: 0 }
    }

    fn add(&mut self, writer: &mut Writer<'_>, key: (&Value, &Type), value: (&Value, &Type)) -> Result<()> {
        let start = writer.out.len();
        writer.separate(self.written, ", ");
        writer.key(key.0, key.1)?;
        if let Some(keys) = &mut self.keys
            && let Some(known) = keys.replace(writer.scalar_text(key.0, key.1)?.into_owned())
        {
            return Err(Error::new(DUPLICATE_KEY, format!("duplicate JSON object key value: {}", Quoted(&known))));
        }
        if self.skips_nulls && value.0.is_null() {
            writer.out.truncate(start);
            return Ok(());
        }
        self.written += 1;
        writer.value(value.0, value.1)
    }
}

/// `json_object_agg` with its `_strict` and `_unique` variants.
pub(super) fn aggregate_members<const IS_STRICT: bool, const IS_UNIQUE: bool>(
    context: Context<'_>,
    function: &FunctionSig,
    a: &[Value],
) -> Result<Value> {
    let (mut writer, mut members) = (Writer::new(context, "{ "), Members::new(IS_STRICT, IS_UNIQUE));
    for row in a[0].as_array()?.values() {
        let row = row.as_record()?;
        let (fields, values) = (row.fields(), row.values());
        if values[0].is_null() {
            return Err(invalid("field name must not be null"));
        }
        members.add(&mut writer, (&values[0], &fields[0].ty), (&values[1], &fields[1].ty))?;
    }
    writer.finish(" }", function)
}

/// `JSON_OBJECT`. The first two arguments are ABSENT ON NULL and WITH UNIQUE KEYS.
pub(super) fn build_members(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let ([Value::Bool(skips_nulls), Value::Bool(has_unique_keys), ..], 0) = (a, a.len() % 2) else {
        return Err(invalid("argument list must have even number of elements"));
    };
    let (mut writer, mut members) = (Writer::new(context, "{"), Members::new(*skips_nulls, *has_unique_keys));
    for n in (2..a.len()).step_by(2) {
        if a[n].is_null() {
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key"));
        }
        members.add(&mut writer, (&a[n], argument_type(function, n)), (&a[n + 1], argument_type(function, n + 1)))?;
    }
    writer.finish("}", function)
}

/// The function behind `JSON_ARRAY(query)`, from the array of the query's values. No rows give NULL.
pub fn json_array_of_rows(element: Type) -> FunctionSig {
    let result = if element == Type::JSONB { Type::JSONB } else { Type::JSON };
    let body = Body::Typed(|context, function, a| match a[0].as_array()?.values() {
        [] => Ok(Value::Null),
        _ => aggregate_without_nulls(context, function, a),
    });
    let function = FunctionSig::new("quorate_json_rows", vec![Type::Array(Box::new(element))], result, body);
    FunctionSig { volatility: Volatility::Stable, feature_level: 4, ..function }
}

/// `JSON_ARRAY(… ABSENT ON NULL)`
pub(super) fn build_array_without_nulls(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let mut writer = Writer::new(context, "[");
    for (written, (n, value)) in a.iter().enumerate().filter(|(_, value)| !value.is_null()).enumerate() {
        writer.separate(written, ", ");
        writer.value(value, argument_type(function, n))?;
    }
    writer.finish("]", function)
}
