//! The names of collations.
//!
//! Under "C" only the letters of ASCII have a case. But releases up to 0.4 recorded "C" for "C.utf8" too, and mapped
//! the case of all letters in both. So internally a plain "C" or "POSIX" keeps that meaning, and a suffix marks the
//! collations that have PostgreSQL's. Users neither write nor see the suffix.
//!
//! The internal name of a user-defined collation is its own name, `#`, and the ICU collation that it stands for. So a
//! stored key can be computed without the catalog.

use sqlparser::ast;
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, Tokenizer};

use super::fold;
use crate::error::{Error, SqlState};

const ASCII_SUFFIX: &str = ".ascii";

/// The name of the byte order in which all letters have a case.
pub const UNICODE_BYTE_ORDER: &str = "C.utf8";

/// The internal name of a collation as it is written, if only the letters of ASCII have a case in it.
pub fn ascii_collation(written: &str) -> Option<String> {
    let is_ascii = ["C", "POSIX", "ucs_basic"].iter().any(|known| known.eq_ignore_ascii_case(written));
    is_ascii.then(|| format!("{written}{ASCII_SUFFIX}"))
}

/// Whether only the letters of ASCII have a case in the collation with this internal name.
pub fn is_ascii_collation(name: &str) -> bool {
    name.ends_with(ASCII_SUFFIX)
}

/// The name that users see for an internal one.
pub fn shown_collation(name: &str) -> &str {
    name.rsplit_once('#').map_or_else(|| name.strip_suffix(ASCII_SUFFIX).unwrap_or(name), |(own, _)| own)
}

/// The ICU collation that an internal name stands for.
pub fn underlying_collation(name: &str) -> &str {
    name.rsplit_once('#').map_or(name, |(_, icu)| icu)
}

/// Whether a name has a form that is reserved for the built-in collations.
pub fn is_built_in_collation(name: &str) -> bool {
    is_byte_order(name) || name.ends_with("-x-icu") || name.ends_with(ASCII_SUFFIX) || canonical(name) != name
}

/// Replaces the names after COLLATE in SQL text, with their schemas, where `replacement` has SQL text for them.
pub fn with_collations(text: &str, replacement: &dyn Fn(&str) -> Option<String>) -> String {
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, text).with_unescape(false).tokenize().unwrap_or_default();
    let (mut rest, mut rewritten, mut has_changed) = (&tokens[..], String::new(), false);
    while let [first, after @ ..] = rest {
        rewritten += &first.to_string();
        rest = after;
        let (name, after) = match (first, after) {
            (Token::Word(word), _) if word.keyword != Keyword::COLLATE => continue,
            (Token::Word(_), [Token::Whitespace(_), Token::Word(_), Token::Period, Token::Word(name), after @ ..])
            | (Token::Word(_), [Token::Whitespace(_), Token::Word(name), after @ ..]) => (name, after),
            _ => continue,
        };
        let name =
            if name.quote_style.is_some() { name.value.replace("\"\"", "\"") } else { name.value.to_ascii_lowercase() };
        if let Some(new) = replacement(&name) {
            (rewritten, rest, has_changed) = (format!("{rewritten} {new}"), after, true);
        }
    }
    if has_changed { rewritten } else { text.to_owned() }
}

/// Whether the collation with this name is not an ICU collation. `default` sorts by bytes unless the database has one.
pub fn is_byte_order(name: &str) -> bool {
    let name = name.strip_suffix(ASCII_SUFFIX).unwrap_or(name);
    ["default", "C", "POSIX", "ucs_basic", UNICODE_BYTE_ORDER].iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Two collations of PostgreSQL 16 and 17 are other names for ones that version 15 has.
fn canonical(name: &str) -> String {
    match name {
        "unicode" => "und-x-icu",
        "pg_c_utf8" => UNICODE_BYTE_ORDER,
        other => other,
    }
    .to_owned()
}

/// The name of a collation without its schema. The names of collations are unique in a database.
///
/// # Errors
/// 42704 for a built-in collation in another schema than `pg_catalog`.
pub fn collation_name(written: &ast::ObjectName) -> Result<String, Error> {
    let parts: Option<Vec<String>> = written.0.iter().map(|part| part.as_ident().map(fold)).collect();
    match parts.as_deref() {
        Some([name]) if !is_ascii_collation(name) => Ok(canonical(name)),
        Some([schema, name]) if schema == "pg_catalog" && !is_ascii_collation(name) => Ok(canonical(name)),
        Some([_, name]) if !is_built_in_collation(name) => Ok(name.clone()),
        _ => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("collation {written} does not exist"))),
    }
}
