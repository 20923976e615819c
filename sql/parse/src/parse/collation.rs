//! The names of collations.
//!
//! Under "C" only the letters of ASCII have a case. But releases up to 0.4 recorded "C" for "C.utf8" too, and mapped
//! the case of all letters in both. So internally a plain "C" or "POSIX" keeps that meaning, and a suffix marks the
//! collations that have PostgreSQL's. Users neither write nor see the suffix.

use sqlparser::ast;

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
    name.strip_suffix(ASCII_SUFFIX).unwrap_or(name)
}

/// Whether the collation with this name is not an ICU collation. `default` sorts by bytes unless the database has one.
pub fn is_byte_order(name: &str) -> bool {
    let name = shown_collation(name);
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

/// The name of a collation without its schema, which can only be `pg_catalog`.
///
/// # Errors
/// 42704 for a name in another schema.
pub fn collation_name(written: &ast::ObjectName) -> Result<String, Error> {
    let parts: Option<Vec<String>> = written.0.iter().map(|part| part.as_ident().map(fold)).collect();
    match parts.as_deref() {
        Some([name]) if !is_ascii_collation(name) => Ok(canonical(name)),
        Some([schema, name]) if schema == "pg_catalog" && !is_ascii_collation(name) => Ok(canonical(name)),
        _ => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("collation {written} does not exist"))),
    }
}
