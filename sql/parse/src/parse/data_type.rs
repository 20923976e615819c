//! Type names as written → [`Type`].

use sqlparser::ast::{ArrayElemTypeDef, DataType};

use crate::error::Error;
use crate::types::Type;

/// PostgreSQL's types that do not exist here: refused by name instead of "does not exist".
const MISSING: [&str; 6] = ["line", "lseg", "box", "path", "polygon", "circle"];

/// The domains of `information_schema`, which are other names for their base types here.
const STANDARD_DOMAINS: [(&str, Type); 5] = [
    ("cardinal_number", Type::Int32),
    ("character_data", Type::Varchar(None)),
    ("sql_identifier", Type::Name),
    ("time_stamp", Type::TimestampTz(Some(2))),
    ("yes_or_no", Type::Varchar(Some(3))),
];

/// The type that `written` names.
///
/// # Errors
/// 42704 for an unknown name, 22023 for a modifier out of bounds, 0A000 for types of PostgreSQL that do not exist here.
pub fn data_type(written: &DataType) -> Result<Type, Error> {
    // Declared sizes and further dimensions are not part of an array type.
    let (mut element, mut brackets) = (written, "");
    while let DataType::Array(ArrayElemTypeDef::Qualified(inner, _) | ArrayElemTypeDef::SquareBracket(inner, _)) =
        element
    {
        (element, brackets) = (inner, "[]");
    }
    let text = format!("{element}{brackets}");
    if text.contains('.') {
        super::qualified::check_parts(&super::identifiers::name_parts(&text), 2)?;
    }
    by_text(&text)
}

fn by_text(written: &str) -> Result<Type, Error> {
    let text = without_quotes(written);
    let (name, modifiers) = match (text.find('('), text.find(')')) {
        (Some(open), Some(close)) if open < close => {
            let modifiers: Option<Vec<i64>> =
                text[open + 1..close].split(',').map(|part| part.trim().parse().ok()).collect();
            let modifiers = modifiers
                .ok_or_else(|| Error::syntax(format!("type modifiers of \"{written}\" must be simple integers")))?;
            let name = format!("{}{}", text[..open].trim_end(), &text[close + 1..]);
            (name, modifiers)
        }
        _ => (text, Vec::new()),
    };
    let bare = name.strip_prefix("pg_catalog.").unwrap_or(&name);
    let element = bare.trim_end_matches("[]");
    if MISSING.contains(&element) {
        return Err(Error::unsupported(format_args!("type {element}"), "Store its text form as text."));
    }
    let domain = element.strip_prefix("information_schema.").filter(|_| modifiers.is_empty());
    if let Some((_, ty)) = STANDARD_DOMAINS.into_iter().find(|(name, _)| domain == Some(name)) {
        return Ok(if element == bare { ty } else { ty.array() });
    }
    // Only the keyword BIT implies a length of 1. The catalog name, quoted or qualified, has no length.
    let is_unsized_bit = bare.trim_end_matches("[]") == "bit" && modifiers.is_empty() && written.contains(['"', '.']);
    Type::from_name(bare, &modifiers).map(|ty| if is_unsized_bit { ty.base() } else { ty })
}

/// A name in lower case, with its quoted parts unchanged. Quotes stay where they matter: `"char"` is not `char`, and no
/// type name has capitals.
fn without_quotes(written: &str) -> String {
    let part = |(at, part): (usize, &str)| match at % 2 {
        0 => part.to_lowercase(),
        _ if part == "char" || part.contains(|c: char| !matches!(c, 'a'..='z' | '0'..='9' | '_')) => {
            format!("\"{part}\"")
        }
        _ => part.to_owned(),
    };
    written.split('"').enumerate().map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_modifiers_are_parsed_in_any_position() {
        assert_eq!(by_text("CHARACTER VARYING(20)"), Ok(Type::Varchar(Some(20))));
        assert_eq!(by_text("NUMERIC(10,2)"), Ok(Type::Numeric(Some((10, 2)))));
        assert_eq!(by_text("TIMESTAMP(3) WITH TIME ZONE"), Ok(Type::TimestampTz(Some(3))));
        assert_eq!(by_text("DOUBLE PRECISION"), Ok(Type::Float8));
        assert_eq!(by_text("INT[]"), Ok(Type::Array(Box::new(Type::Int32))));
        assert_eq!(by_text("pg_catalog.int8"), Ok(Type::Int64));
        assert_eq!(by_text(r#""pg_catalog"."int8""#), Ok(Type::Int64));
        assert_eq!(by_text(r#"PG_CATALOG."_text""#), Ok(Type::Array(Box::new(Type::Text))));
        assert_eq!(by_text(r#"pg_catalog."char""#), Ok(Type::InternalChar));
    }

    #[test]
    fn missing_types_are_refused_by_name() {
        assert_eq!(by_text("CIRCLE").map_err(|error| error.code.as_str().to_owned()), Err("0A000".to_owned()));
        assert_eq!(by_text(r#""Int8""#).map_err(|error| error.code.as_str().to_owned()), Err("42704".to_owned()));
        assert_eq!(by_text("nonsense").map_err(|error| error.code.as_str().to_owned()), Err("42704".to_owned()));
    }
}
