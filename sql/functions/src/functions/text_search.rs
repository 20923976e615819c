//! The declarations of the functions, operators and casts of full-text search.
//!
//! A function with a `regconfig` argument is immutable. Its overload without one reads `default_text_search_config`.

mod analyzer;
mod dictionary;
mod documents;
mod headline;
mod headline_options;
mod matching;
mod queries;
mod rank;
mod stems;
mod tokens;
mod vectors;

pub use dictionary::check_dictionary;
pub use documents::vector_of_texts;

use std::any::Any;

use self::analyzer::Analyzer;
use self::documents::{to_tsvector, ts_headline};
use self::queries::{FOLLOWED_BY, from_syntax, from_words, join};
use super::FunctionSig;
use super::registry::definition::CastContext::{Assignment, Implicit};
use super::registry::definition::{Definition, cast, function, operator, typed};
use super::strings::text;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::text_search::{Config, Operator, Syntax, TsQuery, TsVector};
use crate::types::Type;
use crate::value::{Value, mismatch};

type Context<'a> = &'a dyn EvalContext;

pub(super) const DEFINITIONS: &[Definition] = &[
    operator("@@(tsvector, tsquery) -> bool", |_, a, b| is_match(a, b)),
    operator("@@(tsquery, tsvector) -> bool", |_, a, b| is_match(b, a)),
    operator("@@@(tsvector, tsquery) -> bool", |_, a, b| is_match(a, b)),
    operator("@@@(tsquery, tsvector) -> bool", |_, a, b| is_match(b, a)),
    operator("@@(text, tsquery) -> bool", text_matches).stable(),
    operator("@@(text, text) -> bool", |c, a, b| {
        text_matches(c, a, &from_words(c, std::slice::from_ref(b), Operator::And)?)
    })
    .stable(),
    operator("||(tsvector, tsvector) -> tsvector", vectors::concat),
    operator("&&(tsquery, tsquery) -> tsquery", |_, a, b| join(a, b, Operator::And)),
    operator("||(tsquery, tsquery) -> tsquery", |_, a, b| join(a, b, Operator::Or)),
    operator("<->(tsquery, tsquery) -> tsquery", |_, a, b| join(a, b, FOLLOWED_BY)),
    operator("@>(tsquery, tsquery) -> bool", |_, a, b| queries::contains(a, b)),
    operator("<@(tsquery, tsquery) -> bool", |_, a, b| queries::contains(b, a)),
    function("ts_match_vq(tsvector, tsquery) -> bool", |_, a| is_match(&a[0], &a[1])),
    function("ts_match_qv(tsquery, tsvector) -> bool", |_, a| is_match(&a[1], &a[0])),
    function("tsvector_concat(tsvector, tsvector) -> tsvector", |c, a| vectors::concat(c, &a[0], &a[1])),
    function("tsquery_and(tsquery, tsquery) -> tsquery", |_, a| join(&a[0], &a[1], Operator::And)),
    function("tsquery_or(tsquery, tsquery) -> tsquery", |_, a| join(&a[0], &a[1], Operator::Or)),
    function("tsquery_not(tsquery) -> tsquery", |_, a| queries::negate(&a[0])),
    function("tsquery_phrase(tsquery, tsquery) -> tsquery", |_, a| join(&a[0], &a[1], FOLLOWED_BY)),
    function("tsquery_phrase(tsquery, tsquery, int4) -> tsquery", |_, a| {
        join(&a[0], &a[1], Operator::phrase(a[2].as_i64().unwrap_or(-1))?)
    }),
    function("numnode(tsquery) -> int4", |_, a| Ok(Value::Int32(a[0].datum::<TsQuery>()?.items().len() as i32))),
    function("querytree(tsquery) -> text", queries::querytree),
    function("length(tsvector) -> int4", |_, a| Ok(Value::Int32(a[0].datum::<TsVector>()?.lexemes().len() as i32))),
    function("setweight(tsvector, \"char\") -> tsvector", vectors::setweight),
    function("setweight(tsvector, \"char\", text[]) -> tsvector", vectors::setweight),
    function("strip(tsvector) -> tsvector", vectors::strip),
    function("ts_delete(tsvector, text) -> tsvector", vectors::delete),
    function("ts_delete(tsvector, text[]) -> tsvector", vectors::delete),
    function("ts_filter(tsvector, \"char\"[]) -> tsvector", vectors::filter),
    function("tsvector_to_array(tsvector) -> text[]", vectors::to_array),
    function("array_to_tsvector(text[]) -> tsvector", vectors::from_array),
    typed("unnest(tsvector) -> setof (lexeme text, positions int2[], weights text[])", vectors::unnest),
    typed("ts_parse(parser_name text, txt text) -> setof (tokid int4, token text)", ts_parse),
    function("get_current_ts_config() -> regconfig", |context, _| default_config(context).map(Value::of)).stable(),
    function("to_tsvector(regconfig, text) -> tsvector", to_tsvector),
    function("to_tsvector(text) -> tsvector", to_tsvector).stable(),
    function("to_tsvector(regconfig, json) -> tsvector", to_tsvector),
    function("to_tsvector(json) -> tsvector", to_tsvector).stable(),
    function("to_tsvector(regconfig, jsonb) -> tsvector", to_tsvector),
    function("to_tsvector(jsonb) -> tsvector", to_tsvector).stable(),
    function("json_to_tsvector(regconfig, json, jsonb) -> tsvector", to_tsvector),
    function("json_to_tsvector(json, jsonb) -> tsvector", to_tsvector).stable(),
    function("jsonb_to_tsvector(regconfig, jsonb, jsonb) -> tsvector", to_tsvector),
    function("jsonb_to_tsvector(jsonb, jsonb) -> tsvector", to_tsvector).stable(),
    function("to_tsquery(regconfig, text) -> tsquery", |c, a| from_syntax(c, a, Syntax::Standard)),
    function("to_tsquery(text) -> tsquery", |c, a| from_syntax(c, a, Syntax::Standard)).stable(),
    function("websearch_to_tsquery(regconfig, text) -> tsquery", |c, a| from_syntax(c, a, Syntax::Web)),
    function("websearch_to_tsquery(text) -> tsquery", |c, a| from_syntax(c, a, Syntax::Web)).stable(),
    function("plainto_tsquery(regconfig, text) -> tsquery", |c, a| from_words(c, a, Operator::And)),
    function("plainto_tsquery(text) -> tsquery", |c, a| from_words(c, a, Operator::And)).stable(),
    function("phraseto_tsquery(regconfig, text) -> tsquery", |c, a| from_words(c, a, FOLLOWED_BY)),
    function("phraseto_tsquery(text) -> tsquery", |c, a| from_words(c, a, FOLLOWED_BY)).stable(),
    function("ts_headline(regconfig, text, tsquery) -> text", ts_headline),
    function("ts_headline(text, tsquery) -> text", ts_headline).stable(),
    function("ts_headline(regconfig, text, tsquery, text) -> text", ts_headline),
    function("ts_headline(text, tsquery, text) -> text", ts_headline).stable(),
    function("ts_headline(regconfig, json, tsquery) -> json", ts_headline),
    function("ts_headline(json, tsquery) -> json", ts_headline).stable(),
    function("ts_headline(regconfig, json, tsquery, text) -> json", ts_headline),
    function("ts_headline(json, tsquery, text) -> json", ts_headline).stable(),
    function("ts_headline(regconfig, jsonb, tsquery) -> jsonb", ts_headline),
    function("ts_headline(jsonb, tsquery) -> jsonb", ts_headline).stable(),
    function("ts_headline(regconfig, jsonb, tsquery, text) -> jsonb", ts_headline),
    function("ts_headline(jsonb, tsquery, text) -> jsonb", ts_headline).stable(),
    function("ts_rank(tsvector, tsquery) -> float4", |_, a| rank::by_frequency(a)),
    function("ts_rank(tsvector, tsquery, int4) -> float4", |_, a| rank::by_frequency(a)),
    function("ts_rank(float4[], tsvector, tsquery) -> float4", |_, a| rank::by_frequency(a)),
    function("ts_rank(float4[], tsvector, tsquery, int4) -> float4", |_, a| rank::by_frequency(a)),
    function("ts_rank_cd(tsvector, tsquery) -> float4", |_, a| rank::by_cover_density(a)),
    function("ts_rank_cd(tsvector, tsquery, int4) -> float4", |_, a| rank::by_cover_density(a)),
    function("ts_rank_cd(float4[], tsvector, tsquery) -> float4", |_, a| rank::by_cover_density(a)),
    function("ts_rank_cd(float4[], tsvector, tsquery, int4) -> float4", |_, a| rank::by_cover_density(a)),
    cast("oid -> regconfig", Implicit, config_from_oid),
    cast("int2 -> regconfig", Implicit, config_from_oid),
    cast("int4 -> regconfig", Implicit, config_from_oid),
    cast("int8 -> regconfig", Implicit, config_from_oid),
    cast("regconfig -> oid", Implicit, |_, value, _| Ok(Value::Oid(value.datum::<Config>()?.oid()))),
    cast("regconfig -> int4", Assignment, |_, value, _| Ok(Value::Int32(value.datum::<Config>()?.oid() as i32))),
    cast("regconfig -> int8", Assignment, |_, value, _| Ok(Value::Int64(value.datum::<Config>()?.oid().into()))),
];

pub(super) const LEVEL_5: &[Definition] =
    &[function("ts_lexize(regdictionary, text) -> text[]", dictionary::ts_lexize).reads_catalog()];

fn config_from_oid(_: Context<'_>, value: &Value, _: &Type) -> Result<Value, Error> {
    let oid = match value {
        Value::Oid(oid) => *oid,
        other => {
            let number = other.as_i64().ok_or_else(|| mismatch("an OID", other))?;
            number.try_into().map_err(|_| Error::out_of_range("OID"))?
        }
    };
    Ok(Value::of(Config(oid)))
}

fn default_config(context: Context<'_>) -> Result<Config, Error> {
    super::config_named(context, &context.setting("default_text_search_config").unwrap_or_default())
}

/// The configuration that an optional first argument selects, and the other arguments.
fn with_analyzer<'c, 'a>(context: Context<'c>, arguments: &'a [Value]) -> Result<(Analyzer<'c>, &'a [Value]), Error> {
    match downcast::<Config>(&arguments[0]) {
        Some(config) => Ok((Analyzer::of(context, *config)?, &arguments[1..])),
        None => Ok((Analyzer::of(context, default_config(context)?)?, arguments)),
    }
}

/// Whether a value is a `regconfig` that can be used without a catalog.
pub fn is_built_in_config(value: &Value) -> bool {
    downcast::<Config>(value).is_some_and(|config| !config.name().is_empty())
}

/// The datum of an argument that may have another type. [`Value::datum`] would print a whole document into its error.
fn downcast<T: Any>(value: &Value) -> Option<&T> {
    let Value::Datum(datum) = value else { return None };
    (&**datum as &dyn Any).downcast_ref()
}

/// Bounds the memory of ranking and highlighting, which grows with the document times the query.
fn limit_occurrences(count: usize) -> Result<(), Error> {
    if count <= 1 << 22 {
        return Ok(());
    }
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the document has too many words for this text search query")
        .with_hint("Use a part of the document, or fewer search terms."))
}

fn is_match(vector: &Value, query: &Value) -> Result<Value, Error> {
    Ok(matching::matches(vector.datum()?, query.datum()?).into())
}

fn text_matches(context: Context<'_>, document: &Value, query: &Value) -> Result<Value, Error> {
    is_match(&to_tsvector(context, std::slice::from_ref(document))?, query)
}

fn ts_parse(_: Context<'_>, signature: &FunctionSig, arguments: &[Value]) -> Result<Value, Error> {
    let parser = text(&arguments[0])?;
    if !matches!(parser, "default" | "pg_catalog.default") {
        return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("text search parser \"{parser}\" does not exist")));
    }
    let tokens = tokens::Tokens::new(text(&arguments[1])?);
    Ok(signature.rows(tokens.map(|token| vec![Value::Int32(token.kind as i32), Value::text(token.text)])))
}
