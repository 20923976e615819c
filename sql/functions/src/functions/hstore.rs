//! The functions, operators and casts of the extension `hstore`.

use std::collections::HashSet;
use std::sync::Arc;

use super::FunctionSig;
use super::registry::definition::CastContext::Explicit;
use super::registry::definition::{Definition, cast, function, operator, typed};
use super::strings::text;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::hstore::{Hstore, Pair};
use crate::extended::json::{Json, Jsonb, Quoted};
use crate::format::to_text;
use crate::types::Type;
use crate::value::{Array, Dimension, Value};

type Result<T> = std::result::Result<T, Error>;

const HSTORE: &str = "hstore";

/// Declares operators together with the functions behind them, and then the other definitions.
macro_rules! definitions {
    ($($symbol:literal [$($name:literal)+] $signature:literal => $eval:expr;)* [$($other:expr,)*]) => {
        &[
            $(
                operator(concat!($symbol, $signature), |_, a, b| $eval(a.datum::<Hstore>()?, b)).extension(HSTORE),
                $(function(concat!($name, $signature), |_, a| $eval(a[0].datum::<Hstore>()?, &a[1])).extension(HSTORE),)+
            )*
            $($other.extension(HSTORE),)*
        ]
    };
}

pub(super) const DEFINITIONS: &[Definition] = definitions! {
    "->" ["fetchval"] "(hstore, text) -> text" => fetch;
    "->" ["slice_array"] "(hstore, text[]) -> text[]" => fetch_all;
    "?" ["exist" "isexists"] "(hstore, text) -> bool" => has_key;
    "?|" ["exists_any"] "(hstore, text[]) -> bool" => has_any_key;
    "?&" ["exists_all"] "(hstore, text[]) -> bool" => has_all_keys;
    "@>" ["hs_contains"] "(hstore, hstore) -> bool" => contains;
    "<@" ["hs_contained"] "(hstore, hstore) -> bool" => is_contained;
    "||" ["hs_concat"] "(hstore, hstore) -> hstore" => concat;
    "-" ["delete"] "(hstore, text) -> hstore" => delete_key;
    "-" ["delete"] "(hstore, text[]) -> hstore" => delete_keys;
    "-" ["delete"] "(hstore, hstore) -> hstore" => delete_pairs;
    [
        function("hstore(text, text) -> hstore", |_, a| match a[0].is_null() {
            true => Ok(Value::Null),
            false => from_pairs([(&a[0], &a[1])]),
        }).non_strict(),
        function("hstore(text[]) -> hstore", |_, a| from_array(&a[0])),
        function("hstore(text[], text[]) -> hstore", |_, a| from_arrays(&a[0], &a[1])).non_strict(),
        function("hstore(record) -> hstore", from_record).stable(),
        cast("text[] -> hstore", Explicit, |_, value, _| from_array(value)),
        function("defined(hstore, text) -> bool", is_defined),
        function("isdefined(hstore, text) -> bool", is_defined),
        function("slice(hstore, text[]) -> hstore", |_, a| slice(a[0].datum()?, &a[1])),
        function("akeys(hstore) -> text[]", |_, a| listed(&a[0], |pair| [key_of(pair)])),
        function("avals(hstore) -> text[]", |_, a| listed(&a[0], |pair| [value_of(pair)])),
        function("skeys(hstore) -> setof text", |_, a| listed(&a[0], |pair| [key_of(pair)])),
        function("svals(hstore) -> setof text", |_, a| listed(&a[0], |pair| [value_of(pair)])),
        function("hstore_to_array(hstore) -> text[]", |_, a| listed(&a[0], both)),
        function("hstore_to_matrix(hstore) -> text[]", to_matrix),
        typed("each(hs hstore) -> setof (key text, value text)", each),
        function("hstore_to_json(hstore) -> json", |_, a| to_json(&a[0], &Type::JSON)),
        function("hstore_to_jsonb(hstore) -> jsonb", |_, a| to_json(&a[0], &Type::JSONB)),
        cast("hstore -> json", Explicit, |_, value, ty| to_json(value, ty)),
        cast("hstore -> jsonb", Explicit, |_, value, ty| to_json(value, ty)),
    ]
};

fn key_of(pair: &Pair) -> Value {
    Value::Text(pair.0.clone())
}

fn value_of(pair: &Pair) -> Value {
    pair.1.clone().map_or(Value::Null, Value::Text)
}

fn both(pair: &Pair) -> [Value; 2] {
    [key_of(pair), value_of(pair)]
}

fn store_of<'a>(pairs: impl Iterator<Item = &'a Pair>) -> Result<Value> {
    Ok(Value::of(Hstore::from_iter(pairs.cloned())))
}

/// The elements of a `text[]` other than NULL.
fn keys(array: &Value) -> Result<impl Iterator<Item = &str>> {
    Ok(array.as_array()?.values().iter().filter_map(Value::as_str))
}

fn fetch(store: &Hstore, key: &Value) -> Result<Value> {
    Ok(key.as_str().and_then(|key| store.pair(key)).map_or(Value::Null, value_of))
}

fn fetch_all(store: &Hstore, keys: &Value) -> Result<Value> {
    Ok(keys.as_array()?.map(Type::Text, |key| fetch(store, key))?.into())
}

fn has_key(store: &Hstore, key: &Value) -> Result<Value> {
    Ok(store.pair(text(key)?).is_some().into())
}

fn has_any_key(store: &Hstore, wanted: &Value) -> Result<Value> {
    Ok(keys(wanted)?.any(|key| store.pair(key).is_some()).into())
}

fn has_all_keys(store: &Hstore, wanted: &Value) -> Result<Value> {
    Ok(keys(wanted)?.all(|key| store.pair(key).is_some()).into())
}

fn is_defined(_: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    Ok((!fetch(a[0].datum()?, &a[1])?.is_null()).into())
}

fn has_pair(store: &Hstore, pair: &Pair) -> bool {
    store.pair(&pair.0) == Some(pair)
}

fn contains(store: &Hstore, part: &Value) -> Result<Value> {
    Ok(part.datum::<Hstore>()?.pairs().iter().all(|pair| has_pair(store, pair)).into())
}

fn is_contained(part: &Hstore, store: &Value) -> Result<Value> {
    let store = store.datum()?;
    Ok(part.pairs().iter().all(|pair| has_pair(store, pair)).into())
}

fn concat(left: &Hstore, right: &Value) -> Result<Value> {
    store_of(right.datum::<Hstore>()?.pairs().iter().chain(left.pairs()))
}

fn delete_key(store: &Hstore, key: &Value) -> Result<Value> {
    let key = text(key)?;
    store_of(store.pairs().iter().filter(|pair| *pair.0 != *key))
}

fn delete_keys(store: &Hstore, unwanted: &Value) -> Result<Value> {
    let unwanted: HashSet<&str> = keys(unwanted)?.collect();
    store_of(store.pairs().iter().filter(|pair| !unwanted.contains(&*pair.0)))
}

fn delete_pairs(store: &Hstore, unwanted: &Value) -> Result<Value> {
    let unwanted = unwanted.datum()?;
    store_of(store.pairs().iter().filter(|pair| !has_pair(unwanted, pair)))
}

fn slice(store: &Hstore, wanted: &Value) -> Result<Value> {
    store_of(keys(wanted)?.filter_map(|key| store.pair(key)))
}

fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a Value, &'a Value)>) -> Result<Value> {
    let pairs = pairs.into_iter().map(|(key, value)| match key.as_str() {
        Some(key) => Ok((key.into(), value.as_str().map(Arc::from))),
        None => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "null value not allowed for hstore key")),
    });
    pairs.collect::<Result<Hstore>>().map(Value::of)
}

fn wrong_shape(message: &str) -> Result<Value> {
    Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message))
}

fn from_array(array: &Value) -> Result<Value> {
    let array = array.as_array()?;
    match &array.dimensions()[..] {
        [only] if only.length % 2 == 1 => wrong_shape("array must have even number of elements"),
        [_, columns] if columns.length != 2 => wrong_shape("array must have two columns"),
        [_, _, _, ..] => wrong_shape("wrong number of array subscripts"),
        _ => from_pairs(array.values().chunks(2).map(|pair| (&pair[0], &pair[1]))),
    }
}

fn from_arrays(keys: &Value, values: &Value) -> Result<Value> {
    if keys.is_null() {
        return Ok(Value::Null);
    }
    let keys = keys.as_array()?;
    let values = if values.is_null() { None } else { Some(values.as_array()?) };
    if [Some(keys), values].into_iter().flatten().any(|array| array.dimensions().len() > 1) {
        return wrong_shape("wrong number of array subscripts");
    }
    match values {
        None => from_pairs(keys.values().iter().map(|key| (key, &Value::Null))),
        Some(values) if values.dimensions() == keys.dimensions() => {
            from_pairs(keys.values().iter().zip(values.values()))
        }
        Some(_) => wrong_shape("arrays must have same bounds"),
    }
}

fn from_record(context: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    a[0].admit_text()?;
    let record = a[0].as_record()?;
    let pairs = record.fields().iter().zip(record.values()).map(|(field, value)| {
        (Arc::from(&*field.name), (!value.is_null()).then(|| to_text(value, context.format()).into()))
    });
    Ok(Value::of(Hstore::from_iter(pairs)))
}

fn listed<const N: usize>(store: &Value, parts: fn(&Pair) -> [Value; N]) -> Result<Value> {
    Ok(Array::new(Type::Text, store.datum::<Hstore>()?.pairs().iter().flat_map(parts).collect()).into())
}

fn to_matrix(_: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    let pairs = a[0].datum::<Hstore>()?.pairs();
    let shape = vec![Dimension::new(1, pairs.len() as i64)?, Dimension::new(1, 2)?];
    Ok(Array::with_dimensions(Type::Text, pairs.iter().flat_map(both).collect(), shape)?.into())
}

fn each(_: &dyn EvalContext, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    Ok(function.rows(a[0].datum::<Hstore>()?.pairs().iter().map(|pair| both(pair).to_vec())))
}

/// The JSON object with the same pairs.
pub(super) fn json_text(store: &Hstore) -> String {
    let members = store.pairs().iter().map(|(key, value)| match value {
        Some(value) => format!("{}: {}", Quoted(key), Quoted(value)),
        None => format!("{}: null", Quoted(key)),
    });
    format!("{{{}}}", Vec::from_iter(members).join(", "))
}

fn to_json(store: &Value, ty: &Type) -> Result<Value> {
    let text = json_text(store.datum()?);
    if *ty == Type::JSONB { Jsonb::new(&text).map(Value::of) } else { Json::generated(text).map(Value::of) }
}
