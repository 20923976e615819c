//! The built-in text search parser and dictionaries, as the catalogs describe them.

use super::FunctionSig;
use super::catalog::oid;
use super::registry::definition::{Definition, typed};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::text_search::Config;
use crate::value::Value;

pub(super) const DEFINITIONS: &[Definition] = &[
    typed("ts_token_type(parser_oid oid) -> setof (tokid int4, alias text, description text)", token_types),
    typed("ts_token_type(parser_name text) -> setof (tokid int4, alias text, description text)", token_types).stable(),
];

/// The OID of the only parser.
pub const DEFAULT_PARSER: u32 = 3722;

/// The OID of the dictionary `simple`.
const SIMPLE: u32 = 3765;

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

pub(super) fn dictionary_oid(name: &str) -> Result<u32, Error> {
    let found = dictionaries().find(|(_, known, _)| known == name.strip_prefix("pg_catalog.").unwrap_or(name));
    found.map(|(oid, ..)| oid).ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_OBJECT, format!("text search dictionary \"{name}\" does not exist"))
    })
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
