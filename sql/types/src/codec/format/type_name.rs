//! Type names as `regtype` reads them: SQL syntax with quotes, a schema, modifiers and array bounds.

use crate::error::{Error, SqlState};
use crate::types::Type;
use crate::unicode;

/// PostgreSQL's largest precision and scale of `numeric`. They are valid in a name, which keeps no modifier.
const NUMERIC_MODIFIER_MAX: i64 = 1000;

/// SQL's type names of several words, each listed before its own prefixes, with the type's name in the catalog.
const PHRASES: &[(&[&str], &str)] = &[
    (&["double", "precision"], "float8"),
    (&["national", "character", "varying"], "varchar"),
    (&["national", "char", "varying"], "varchar"),
    (&["character", "varying"], "varchar"),
    (&["char", "varying"], "varchar"),
    (&["nchar", "varying"], "varchar"),
    (&["national", "character"], "bpchar"),
    (&["national", "char"], "bpchar"),
    (&["nchar"], "bpchar"),
    (&["bit", "varying"], "varbit"),
];

const INTERVAL_FIELDS: [&str; 6] = ["year", "month", "day", "hour", "minute", "second"];

#[derive(Clone, PartialEq)]
enum Token {
    /// In lower case.
    Word(String),
    Quoted(String),
    Number(i64),
    Symbol(char),
}

/// The type that a name denotes, without its modifiers.
///
/// # Errors
/// 42601 for bad syntax, 22023 for a modifier out of bounds, 42704 for an unknown type, 3F000 for an unknown schema.
pub fn parse_type_name(text: &str) -> Result<Type, Error> {
    let tokens = tokens(text).ok_or_else(|| invalid(text))?;
    Parser { text, rest: &tokens }.type_name()
}

fn invalid(text: &str) -> Error {
    Error::syntax(format!("invalid type name \"{text}\""))
}

fn undefined(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist"))
}

fn tokens(text: &str) -> Option<Vec<Token>> {
    let (mut tokens, mut characters) = (Vec::new(), text.chars().peekable());
    while let Some(first) = characters.next() {
        let mut word = String::new();
        if first == '"' {
            loop {
                match characters.next()? {
                    '"' if characters.next_if_eq(&'"').is_none() => break,
                    character => word.push(character),
                }
            }
            tokens.push(Token::Quoted(word));
        } else if unicode::is_alphanumeric(first) || first == '_' {
            word.push(first);
            word.extend(std::iter::from_fn(|| {
                characters.next_if(|c| unicode::is_alphanumeric(*c) || matches!(c, '_' | '$'))
            }));
            tokens.push(match first.is_ascii_digit() {
                true => Token::Number(word.parse().ok()?),
                false => Token::Word(word.to_ascii_lowercase()),
            });
        } else if !first.is_whitespace() {
            tokens.push(Token::Symbol(first));
        }
    }
    Some(tokens)
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a [Token],
}

impl<'a> Parser<'a> {
    fn type_name(mut self) -> Result<Type, Error> {
        let (name, is_keyword) = self.name()?;
        if is_keyword && name == "interval" {
            self.interval_fields()?;
        }
        let modifiers = self.modifiers()?;
        let has_zone = is_keyword && matches!(&name[..], "time" | "timestamp") && self.time_zone();
        let name = if has_zone { format!("{name}tz") } else { name };
        let is_array = self.array_bounds()?;
        if !self.rest.is_empty() {
            return Err(invalid(self.text));
        }
        let shown = if is_array { format!("{name}[]") } else { name.clone() };
        let bare = name.strip_prefix("pg_catalog.").unwrap_or(&name);
        let ty = if is_keyword { sql_type(bare) } else { catalog_type(bare) };
        let ty = ty.ok_or_else(|| undefined(&shown))?;
        let ty = match (ty.element().unwrap_or(&ty), &modifiers[..]) {
            (_, []) | (Type::Interval(_), [0..=i64::MAX]) => ty,
            (Type::Numeric(_), _) => check_numeric_modifiers(&modifiers).map(|()| ty)?,
            _ => Type::from_name(if bare == "char" && !is_keyword { "\"char\"" } else { bare }, &modifiers)?,
        };
        match ty.base() {
            ty if !is_array => Ok(ty),
            Type::Array(_) | Type::Void | Type::Unknown => Err(undefined(&shown)),
            element => Ok(Type::Array(Box::new(element))),
        }
    }

    /// The name, and whether it may be one of SQL's keywords: it has no quotes and no schema.
    fn name(&mut self) -> Result<(String, bool), Error> {
        if let Some((_, name)) = PHRASES.iter().find(|(words, _)| self.words(words)) {
            return Ok(((*name).to_owned(), false));
        }
        let is_word = matches!(self.rest.first(), Some(Token::Word(_)));
        let mut parts = Vec::new();
        while parts.is_empty() || self.symbol('.') {
            match self.next() {
                Some(Token::Word(part) | Token::Quoted(part)) if !part.is_empty() => parts.push(part.as_str()),
                _ => return Err(invalid(self.text)),
            }
        }
        match parts[..] {
            [name] => Ok((name.to_owned(), is_word)),
            ["pg_catalog" | "public" | "information_schema", _] => Ok((parts.join("."), false)),
            [schema, _] => {
                Err(Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{schema}\" does not exist")))
            }
            [_, _, _] => Err(Error::unsupported("a database in a type name", "Write only the schema and the type.")),
            _ => Err(Error::syntax(format!("improper qualified name (too many dotted names): {}", parts.join(".")))),
        }
    }

    /// Skips `DAY` or `DAY TO SECOND`, if present.
    fn interval_fields(&mut self) -> Result<(), Error> {
        let field = |parser: &mut Self| INTERVAL_FIELDS.iter().position(|field| parser.words(&[*field]));
        let first = field(self);
        if first.is_some() && self.words(&["to"]) && field(self) <= first {
            return Err(invalid(self.text));
        }
        Ok(())
    }

    fn modifiers(&mut self) -> Result<Vec<i64>, Error> {
        let mut modifiers = Vec::new();
        if !self.symbol('(') {
            return Ok(modifiers);
        }
        while modifiers.is_empty() || self.symbol(',') {
            let sign = if self.symbol('-') { -1 } else { 1 };
            let Some(Token::Number(number)) = self.next() else { return Err(invalid(self.text)) };
            modifiers.push(sign * number);
        }
        if self.symbol(')') { Ok(modifiers) } else { Err(invalid(self.text)) }
    }

    /// Whether `WITH TIME ZONE` follows. `WITHOUT TIME ZONE` is skipped.
    fn time_zone(&mut self) -> bool {
        !self.words(&["without", "time", "zone"]) && self.words(&["with", "time", "zone"])
    }

    /// Whether `ARRAY` or bounds follow. As in PostgreSQL, the number of dimensions and their sizes mean nothing.
    fn array_bounds(&mut self) -> Result<bool, Error> {
        let mut is_array = self.words(&["array"]);
        while self.symbol('[') {
            if let [Token::Number(_), rest @ ..] = self.rest {
                self.rest = rest;
            }
            if !self.symbol(']') {
                return Err(invalid(self.text));
            }
            is_array = true;
        }
        Ok(is_array)
    }

    fn next(&mut self) -> Option<&'a Token> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(first)
    }

    /// Consumes the symbol if it comes next.
    fn symbol(&mut self, symbol: char) -> bool {
        self.rest.first() == Some(&Token::Symbol(symbol)) && self.next().is_some()
    }

    /// Consumes the words if all of them come next.
    fn words(&mut self, words: &[&str]) -> bool {
        let Some((head, rest)) = self.rest.split_at_checked(words.len()) else { return false };
        let found = head.iter().zip(words).all(|(token, word)| matches!(token, Token::Word(own) if own == word));
        if found {
            self.rest = rest;
        }
        found
    }
}

/// The type of an unquoted word: a keyword such as `integer`, or a name in the catalog.
fn sql_type(name: &str) -> Option<Type> {
    if name.starts_with('_') { catalog_type(name) } else { Type::from_name(name, &[]).ok() }
}

/// The type with this `pg_type.typname`.
fn catalog_type(name: &str) -> Option<Type> {
    let element = name.strip_prefix('_').unwrap_or(name);
    let ty = match element {
        "char" => Type::InternalChar,
        // `from_name` recurses over prefixes and bounds.
        _ if element.starts_with('_') || element.contains('[') => return None,
        _ => Type::from_name(element, &[]).ok()?,
    };
    let ty = if element == name { ty } else { Type::Array(Box::new(ty)) };
    (ty.internal_name() == name && ty.oid() != 0).then_some(ty)
}

fn check_numeric_modifiers(modifiers: &[i64]) -> Result<(), Error> {
    let max = NUMERIC_MODIFIER_MAX;
    let message = match *modifiers {
        [precision, ..] if !(1..=max).contains(&precision) => {
            format!("NUMERIC precision {precision} must be between 1 and {max}")
        }
        [_, scale] if scale.abs() > max => format!("NUMERIC scale {scale} must be between -{max} and {max}"),
        [_] | [_, _] => return Ok(()),
        _ => "invalid NUMERIC type modifier".to_owned(),
    };
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn every_printed_name_reads_back() {
        for ty in (0..3000).filter_map(Type::from_oid) {
            for name in [ty.to_string(), ty.regtype_name(), format!("\"pg_catalog\".\"{}\"", ty.internal_name())] {
                assert_eq!(parse_type_name(&name).as_ref(), Ok(&ty), "{name}");
            }
        }
    }

    #[test]
    fn any_text_is_a_known_type_or_an_error() {
        let pieces = [
            "int",
            "char",
            "_",
            "varying",
            "interval",
            "day",
            "to",
            "time",
            "array",
            "numeric",
            "pg_catalog",
            "void",
            " ",
            ".",
            "\"",
            "(",
            ")",
            "[",
            "]",
            ",",
            "-",
            "3",
            "ä",
        ];
        let mut rng = StdRng::seed_from_u64(44);
        for _ in 0..20_000 {
            let length = rng.random_range(0..7);
            let text: String = (0..length).filter_map(|_| pieces.choose(&mut rng).copied()).collect();
            if let Ok(ty) = parse_type_name(&text) {
                assert_eq!(Type::from_oid(ty.oid()), Some(ty), "{text}");
            }
        }
    }
}
