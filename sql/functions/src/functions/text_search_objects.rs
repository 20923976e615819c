//! The names of text search objects, and the built-in parser and dictionaries as the catalogs describe them.
//!
//! An unqualified name means a built-in object if there is one, so stored text keeps its meaning under every search
//! path.

use super::FunctionSig;
use super::catalog::oid;
use super::registry::definition::{Definition, typed};
use crate::catalog::{UNACCENT, UNACCENT_DICTIONARY};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::text_search::Config;
use crate::parse::ddl::TextSearchKind;
use crate::parse::qualified::without_database;
use crate::parse::stored::name_parts;
use crate::value::Value;

pub(super) const DEFINITIONS: &[Definition] = &[
    typed("ts_token_type(parser_oid oid) -> setof (tokid int4, alias text, description text)", token_types),
    typed("ts_token_type(parser_name text) -> setof (tokid int4, alias text, description text)", token_types).stable(),
];

/// The OID of the only parser.
pub const DEFAULT_PARSER: u32 = 3722;

/// The OID of the dictionary `simple`.
pub(super) const SIMPLE: u32 = 3765;

/// In the order of their numbers, from 1.
const TOKEN_TYPES: [(&str, &str); 23] = [
    ("asciiword", "Word, all ASCII"),
    ("word", "Word, all letters"),
    ("numword", "Word, letters and digits"),
    ("email", "Email address"),
    ("url", "URL"),
    ("host", "Host"),
    ("sfloat", "Scientific notation"),
    ("version", "Version number"),
    ("hword_numpart", "Hyphenated word part, letters and digits"),
    ("hword_part", "Hyphenated word part, all letters"),
    ("hword_asciipart", "Hyphenated word part, all ASCII"),
    ("blank", "Space symbols"),
    ("tag", "XML tag"),
    ("protocol", "Protocol head"),
    ("numhword", "Hyphenated word, letters and digits"),
    ("asciihword", "Hyphenated word, all ASCII"),
    ("hword", "Hyphenated word, all letters"),
    ("url_path", "URL path"),
    ("file", "File or path name"),
    ("float", "Decimal notation"),
    ("int", "Signed integer"),
    ("uint", "Unsigned integer"),
    ("entity", "XML entity"),
];

fn token_types(_: &dyn EvalContext, function: &FunctionSig, arguments: &[Value]) -> Result<Value, Error> {
    let name = arguments[0].as_str().map_or_else(|| oid(&arguments[0]).to_string(), str::to_owned);
    if !matches!(&name[..], "default" | "pg_catalog.default") && oid(&arguments[0]) != DEFAULT_PARSER {
        return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("text search parser \"{name}\" does not exist")));
    }
    Ok(function
        .rows((1..).zip(TOKEN_TYPES).map(|(id, (alias, text))| vec![Value::Int32(id), alias.into(), text.into()])))
}

fn dictionary_of(config: Config) -> u32 {
    if config.name() == "simple" { SIMPLE } else { config.oid() - 1 }
}

/// The OID and name of each dictionary, and the language of a stemmer.
pub fn dictionaries() -> impl Iterator<Item = (u32, String, Option<&'static str>)> {
    Config::all().map(|config| match config.name() {
        "simple" => (SIMPLE, "simple".to_owned(), None),
        language => (dictionary_of(config), format!("{language}_stem"), Some(language)),
    })
}

/// The number of the token type with this name.
///
/// # Errors
/// 22023.
pub fn token_type(name: &str) -> Result<u8, Error> {
    let found = (1..).zip(TOKEN_TYPES).find(|(_, (alias, _))| *alias == name).map(|(number, _)| number);
    found.ok_or_else(|| Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("token type \"{name}\" does not exist")))
}

fn built_in_oid(kind: TextSearchKind, name: &str) -> Option<u32> {
    match kind {
        TextSearchKind::Configuration => Config::all().find(|config| config.name() == name).map(Config::oid),
        TextSearchKind::Dictionary => dictionaries().find(|(_, known, _)| known == name).map(|(oid, ..)| oid),
    }
}

/// The OID of a configuration or a dictionary.
///
/// # Errors
/// 42704; 0A000 for a language that only PostgreSQL has.
pub fn text_search_oid(
    context: &dyn EvalContext,
    kind: TextSearchKind,
    schema: Option<&str>,
    name: &str,
) -> Result<u32, Error> {
    if let Some(oid) = built_in_oid(kind, name).filter(|_| schema.is_none_or(|schema| schema == "pg_catalog")) {
        return Ok(oid);
    }
    if let Some(catalog) = context.catalog() {
        let found = match schema {
            Some(schema) => catalog.text_search_in(kind, schema, name),
            None => catalog.text_search_on_path(kind, &context.search_path()?, name),
        };
        let extension = catalog.extension(UNACCENT).filter(|_| kind == TextSearchKind::Dictionary && name == UNACCENT);
        let provided = extension.filter(|it| schema.is_none_or(|schema| schema == it.schema_name()));
        if let Some(oid) = found.map(|object| object.id).or(provided.map(|_| UNACCENT_DICTIONARY)) {
            return Ok(oid);
        }
    }
    let quoted = |part: &str| format!("\"{part}\"");
    let parts = Vec::from_iter(schema.into_iter().chain([name]));
    match kind {
        TextSearchKind::Configuration => {
            Config::named(&Vec::from_iter(parts.into_iter().map(quoted)).join(".")).map(Config::oid)
        }
        TextSearchKind::Dictionary => Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!("{} \"{}\" does not exist", kind.noun(), parts.join(".")),
        )),
    }
}

/// As [`text_search_oid`], for a name in a string.
pub(super) fn written_oid(context: &dyn EvalContext, kind: TextSearchKind, written: &str) -> Result<u32, Error> {
    let mut parts = name_parts(without_database(written.trim(), context.database())?);
    let name = parts.pop().unwrap_or_default();
    text_search_oid(context, kind, (!parts.is_empty()).then(|| parts.join(".")).as_deref(), &name)
}

/// The configuration that a string names.
///
/// # Errors
/// As [`text_search_oid`].
pub fn config_named(context: &dyn EvalContext, written: &str) -> Result<Config, Error> {
    Config::named(written).or_else(|_| written_oid(context, TextSearchKind::Configuration, written).map(Config))
}

/// The name of a configuration or a dictionary as the session would write it.
pub fn text_search_name(context: &dyn EvalContext, kind: TextSearchKind, oid: u32) -> Option<String> {
    let defined = context.catalog().and_then(|catalog| Some((catalog, catalog.text_search_object(oid)?)));
    match (defined.filter(|(_, object)| object.kind() == kind), kind) {
        (Some((_, object)), _) if built_in_oid(kind, &object.name).is_some() => Some(object.qualified_name()),
        (Some((catalog, object)), _) => Some(catalog.text_search_name(&context.search_path().ok()?, object)),
        (_, TextSearchKind::Configuration) => Some(Config(oid).name().to_owned()).filter(|name| !name.is_empty()),
        _ if oid == UNACCENT_DICTIONARY => super::unaccent::dictionary_name(context),
        _ => dictionaries().find(|it| it.0 == oid).map(|(_, name, _)| name),
    }
}

/// `pg_ts_config_is_visible(oid)` and `pg_ts_dict_is_visible(oid)`.
pub(super) fn is_visible(context: &dyn EvalContext, kind: TextSearchKind, argument: &Value) -> Result<Value, Error> {
    Ok(text_search_name(context, kind, oid(argument)).map(|name| name_parts(&name).len() == 1).into())
}

/// The number of each token type that a configuration indexes, with the OID of its dictionary.
pub fn token_dictionaries(config: Config) -> impl Iterator<Item = (i32, u32)> {
    let for_ascii = Config::all().find(|it| config.name() == "russian" && it.name() == "english").unwrap_or(config);
    (1..).zip(TOKEN_TYPES).filter_map(move |(id, (alias, _))| match alias {
        "blank" | "tag" | "protocol" | "entity" => None,
        "asciiword" | "asciihword" | "hword_asciipart" => Some((id, dictionary_of(for_ascii))),
        "word" | "hword" | "hword_part" => Some((id, dictionary_of(config))),
        _ => Some((id, SIMPLE)),
    })
}
