//! The names of collations.

use sqlparser::ast;

use super::fold;
use crate::error::{Error, SqlState};

/// Whether the collation with this name is not an ICU collation. `default` sorts by bytes unless the database has one.
pub fn is_byte_order(name: &str) -> bool {
    ["default", "C", "POSIX", "ucs_basic", "C.utf8"].iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Two collations of PostgreSQL 16 and 17 are other names for ones that version 15 has.
fn canonical(name: &str) -> String {
    match name {
        "unicode" => "und-x-icu",
        "pg_c_utf8" => "C.utf8",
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
        Some([name]) => Ok(canonical(name)),
        Some([schema, name]) if schema == "pg_catalog" => Ok(canonical(name)),
        _ => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("collation {written} does not exist"))),
    }
}
