//! Folds identifiers as PostgreSQL does, and splits lists of them within strings.

use sqlparser::ast;

use crate::unicode;

/// An identifier as the catalog spells it: lower case unless quoted, truncated to 63 bytes.
pub fn fold(ident: &ast::Ident) -> String {
    let mut name =
        if ident.quote_style.is_some() { ident.value.clone() } else { unicode::lowercase_text(&ident.value) };
    if name.len() > MAX_NAME_BYTES {
        let mut end = MAX_NAME_BYTES;
        while !name.is_char_boundary(end) {
            end -= 1;
        }
        name.truncate(end);
    }
    name
}

/// The longest name in bytes; longer ones are truncated, as PostgreSQL does.
pub const MAX_NAME_BYTES: usize = 63;

/// The parts of a relation's name within a string, as `regclass` reads it: `public."A.b"` has two.
pub fn name_parts(written: &str) -> Vec<String> {
    identifiers(written, '.')
}

/// Splits a list of identifiers. Each is unquoted, or else folded to lower case.
pub fn identifiers(written: &str, separator: char) -> Vec<String> {
    let mut quoted = false;
    let parts = written.split(|character| {
        quoted ^= character == '"';
        character == separator && !quoted
    });
    let folded = |part: &str| match part.strip_prefix('"').and_then(|part| part.strip_suffix('"')) {
        Some(quoted) => fold(&ast::Ident::with_quote('"', quoted.replace("\"\"", "\""))),
        None => fold(&ast::Ident::new(part)),
    };
    parts.map(str::trim).map(folded).collect()
}
