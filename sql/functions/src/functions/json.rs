//! The declarations of the functions, operators, casts and aggregates for `json` and `jsonb`.
//!
//! One implementation serves both types wherever they have the same function; see [`item::Item`].

mod access;
mod construct;
mod edit;
mod item;
pub(super) mod populate;
mod search;

pub use construct::json_array_of_rows;

use super::registry::definition::CastContext::{Assignment, Explicit};
use super::registry::definition::{Definition, cast, collecting, function, operator, typed};
use crate::error::{Error, SqlState};
use crate::extended::json::{Jsonb, Node};
use crate::value::{Value, mismatch};

pub(super) const LEVEL_4: &[Definition] = &[
    typed("quorate_json_array(variadic any) -> json", construct::build_array_without_nulls).stable().non_strict(),
    typed("quorate_json_object(variadic any) -> json", construct::build_members).stable().non_strict(),
    collecting("json_object_agg_strict(any, any) -> json", construct::aggregate_members::<true, false>).stable(),
    collecting("jsonb_object_agg_strict(any, any) -> jsonb", construct::aggregate_members::<true, false>).stable(),
    collecting("json_object_agg_unique(any, any) -> json", construct::aggregate_members::<false, true>).stable(),
    collecting("jsonb_object_agg_unique(any, any) -> jsonb", construct::aggregate_members::<false, true>).stable(),
    collecting("json_object_agg_unique_strict(any, any) -> json", construct::aggregate_members::<true, true>).stable(),
    collecting("jsonb_object_agg_unique_strict(any, any) -> jsonb", construct::aggregate_members::<true, true>)
        .stable(),
    collecting("json_agg_strict(anyelement) -> json", construct::aggregate_without_nulls).stable(),
    collecting("jsonb_agg_strict(anyelement) -> jsonb", construct::aggregate_without_nulls).stable(),
];

/// Declares each operator together with the function that PostgreSQL has behind it, followed by other definitions.
macro_rules! definitions {
    ($($operator:literal, $function:literal => $eval:path;)* [$($other:expr,)*]) => {
        &[$(operator($operator, $eval), function($function, |context, a| $eval(context, &a[0], &a[1])),)* $($other,)*]
    };
}

pub(super) const DEFINITIONS: &[Definition] = definitions! {
    "->(json, text) -> json", "json_object_field(from_json json, field_name text) -> json" => access::child;
    "->(json, int4) -> json", "json_array_element(from_json json, element_index int4) -> json" => access::child;
    "->(jsonb, text) -> jsonb", "jsonb_object_field(from_json jsonb, field_name text) -> jsonb" => access::child;
    "->(jsonb, int4) -> jsonb", "jsonb_array_element(from_json jsonb, element_index int4) -> jsonb" => access::child;
    "->>(json, text) -> text", "json_object_field_text(from_json json, field_name text) -> text" => access::child_text;
    "->>(json, int4) -> text",
        "json_array_element_text(from_json json, element_index int4) -> text" => access::child_text;
    "->>(jsonb, text) -> text",
        "jsonb_object_field_text(from_json jsonb, field_name text) -> text" => access::child_text;
    "->>(jsonb, int4) -> text",
        "jsonb_array_element_text(from_json jsonb, element_index int4) -> text" => access::child_text;
    "@>(jsonb, jsonb) -> bool", "jsonb_contains(jsonb, jsonb) -> bool" => search::contains;
    "<@(jsonb, jsonb) -> bool", "jsonb_contained(jsonb, jsonb) -> bool" => search::contained;
    "?(jsonb, text) -> bool", "jsonb_exists(jsonb, text) -> bool" => search::exists;
    "?|(jsonb, text[]) -> bool", "jsonb_exists_any(jsonb, text[]) -> bool" => search::exists_any;
    "?&(jsonb, text[]) -> bool", "jsonb_exists_all(jsonb, text[]) -> bool" => search::exists_all;
    "||(jsonb, jsonb) -> jsonb", "jsonb_concat(jsonb, jsonb) -> jsonb" => edit::concat;
    "-(jsonb, int4) -> jsonb", "jsonb_delete(jsonb, int4) -> jsonb" => edit::delete_element;
    "#-(jsonb, text[]) -> jsonb", "jsonb_delete_path(jsonb, text[]) -> jsonb" => edit::delete_path;
    [
        operator("#>(json, text[]) -> json", |_, a, b| access::path(a, b.as_array()?.values())),
        operator("#>(jsonb, text[]) -> jsonb", |_, a, b| access::path(a, b.as_array()?.values())),
        operator("#>>(json, text[]) -> text", |_, a, b| access::path_text(a, b.as_array()?.values())),
        operator("#>>(jsonb, text[]) -> text", |_, a, b| access::path_text(a, b.as_array()?.values())),
        operator("-(jsonb, text) -> jsonb", |_, a, b| edit::delete_keys(a, std::slice::from_ref(b))),
        operator("-(jsonb, text[]) -> jsonb", |_, a, b| edit::delete_keys(a, edit::list(b)?)),

        cast("json -> jsonb", Assignment, construct::json_to_jsonb),
        cast("jsonb -> json", Assignment, construct::jsonb_to_json),
        cast("jsonb -> bool", Explicit, access::to_scalar),
        cast("jsonb -> int2", Explicit, access::to_scalar),
        cast("jsonb -> int4", Explicit, access::to_scalar),
        cast("jsonb -> int8", Explicit, access::to_scalar),
        cast("jsonb -> float4", Explicit, access::to_scalar),
        cast("jsonb -> float8", Explicit, access::to_scalar),
        cast("jsonb -> numeric", Explicit, access::to_scalar),

        function("jsonb_eq(jsonb, jsonb) -> bool", |_, a| Ok((a[0] == a[1]).into())),
        function("jsonb_ne(jsonb, jsonb) -> bool", |_, a| Ok((a[0] != a[1]).into())),
        function("jsonb_lt(jsonb, jsonb) -> bool", |_, a| Ok((a[0] < a[1]).into())),
        function("jsonb_le(jsonb, jsonb) -> bool", |_, a| Ok((a[0] <= a[1]).into())),
        function("jsonb_gt(jsonb, jsonb) -> bool", |_, a| Ok((a[0] > a[1]).into())),
        function("jsonb_ge(jsonb, jsonb) -> bool", |_, a| Ok((a[0] >= a[1]).into())),
        function("jsonb_cmp(jsonb, jsonb) -> int4", |_, a| Ok((a[0].cmp(&a[1]) as i32).into())),

        function("json_extract_path(from_json json, variadic path_elems text[]) -> json", access::extract),
        function("jsonb_extract_path(from_json jsonb, variadic path_elems text[]) -> jsonb", access::extract),
        function("json_extract_path_text(from_json json, variadic path_elems text[]) -> text", access::extract_text),
        function("jsonb_extract_path_text(from_json jsonb, variadic path_elems text[]) -> text", access::extract_text),
        function("json_typeof(json) -> text", access::type_name),
        function("jsonb_typeof(jsonb) -> text", access::type_name),
        function("json_array_length(json) -> int4", access::array_length),
        function("jsonb_array_length(jsonb) -> int4", access::array_length),
        function("jsonb_pretty(jsonb) -> text", access::pretty),
        typed("json_object_keys(json) -> setof text", access::keys),
        typed("jsonb_object_keys(jsonb) -> setof text", access::keys),
        typed("json_each(from_json json) -> setof (key text, value json)", access::each),
        typed("jsonb_each(from_json jsonb) -> setof (key text, value jsonb)", access::each),
        typed("json_each_text(from_json json) -> setof (key text, value text)", access::each),
        typed("jsonb_each_text(from_json jsonb) -> setof (key text, value text)", access::each),
        typed("json_array_elements(from_json json) -> setof (value json)", access::elements),
        typed("jsonb_array_elements(from_json jsonb) -> setof (value jsonb)", access::elements),
        typed("json_array_elements_text(from_json json) -> setof (value text)", access::elements),
        typed("jsonb_array_elements_text(from_json jsonb) -> setof (value text)", access::elements),

        function("json_strip_nulls(json) -> json", edit::strip_json_nulls),
        function("jsonb_strip_nulls(jsonb) -> jsonb", edit::strip_jsonb_nulls),
        function("jsonb_delete(from_json jsonb, variadic path_elems text[]) -> jsonb", |_, a| {
            edit::delete_keys(&a[0], &a[1..])
        }),
        function(
            "jsonb_set(jsonb_in jsonb, path text[], replacement jsonb, create_if_missing bool = true) -> jsonb",
            edit::set,
        ),
        function(
            "jsonb_set_lax(jsonb_in jsonb, path text[], replacement jsonb, create_if_missing bool = true, \
             null_value_treatment text = use_json_null) -> jsonb",
            edit::set_lax,
        )
        .non_strict(),
        function(
            "jsonb_insert(jsonb_in jsonb, path text[], replacement jsonb, insert_after bool = false) -> jsonb",
            edit::insert,
        ),
        function("jsonb_subscript_assign(jsonb, text[], jsonb) -> jsonb", edit::assign),

        typed("to_json(anyelement) -> json", construct::convert).stable(),
        typed("to_jsonb(anyelement) -> jsonb", construct::convert).stable(),
        typed("row_to_json(record) -> json", construct::convert).stable(),
        typed("row_to_json(record, bool) -> json", construct::convert).stable(),
        typed("array_to_json(anyarray) -> json", construct::convert).stable(),
        typed("array_to_json(anyarray, bool) -> json", construct::convert).stable(),
        typed("json_build_array() -> json", construct::build_array).stable().non_strict(),
        typed("jsonb_build_array() -> jsonb", construct::build_array).stable().non_strict(),
        typed("json_build_array(variadic any) -> json", construct::build_array).stable().non_strict(),
        typed("jsonb_build_array(variadic any) -> jsonb", construct::build_array).stable().non_strict(),
        typed("json_build_object() -> json", construct::build_object).stable().non_strict(),
        typed("jsonb_build_object() -> jsonb", construct::build_object).stable().non_strict(),
        typed("json_build_object(variadic any) -> json", construct::build_object).stable().non_strict(),
        typed("jsonb_build_object(variadic any) -> jsonb", construct::build_object).stable().non_strict(),
        typed("json_object(text[]) -> json", construct::object_of_pairs),
        typed("jsonb_object(text[]) -> jsonb", construct::object_of_pairs),
        typed("json_object(text[], text[]) -> json", construct::object_of_lists),
        typed("jsonb_object(text[], text[]) -> jsonb", construct::object_of_lists),
        collecting("json_agg(anyelement) -> json", construct::aggregate_array).stable(),
        collecting("jsonb_agg(anyelement) -> jsonb", construct::aggregate_array).stable(),
        collecting("json_object_agg(any, any) -> json", construct::aggregate_members::<false, false>).stable(),
        collecting("jsonb_object_agg(any, any) -> jsonb", construct::aggregate_members::<false, false>).stable(),
    ]
};

/// The outermost value of a `jsonb`.
pub(super) fn root(value: &Value) -> Result<Node<'_>, Error> {
    value.datum().map(Jsonb::root)
}

fn text(value: &Value) -> Result<&str, Error> {
    value.as_str().ok_or_else(|| mismatch("text", value))
}

#[cold]
fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

#[cold]
fn wrong_dimensions() -> Error {
    Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts")
}

/// Checks the limit and the memory for a text that has grown to `length` bytes.
fn admit_text(length: usize) -> Result<(), Error> {
    crate::cancel::check_interrupt()?;
    if length >= 1 << 30 {
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "JSON text exceeds the maximum of 1 GiB"));
    }
    Ok(quorate_budget::admit(2 * length)?)
}
