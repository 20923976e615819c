//! Names the PostgreSQL feature that made the parser fail, so that valid SQL gets 0A000 instead of a syntax error.
//!
//! This runs only after a syntax error, and looks only at the tokens where the parser stopped. It therefore never
//! rejects a statement that would have parsed, and an earlier typo is still reported as one.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::NO_HINT;
use crate::error::{Error, SqlState};
use crate::parse::{Positions, is_word};

/// Kinds of object that do not exist here, as they follow CREATE, ALTER or DROP. Longer names come first.
const OBJECT_KINDS: &[&str] = &[
    "ACCESS METHOD",
    "CONVERSION",
    "DEFAULT CONVERSION",
    "EVENT TRIGGER",
    "FOREIGN DATA WRAPPER",
    "FOREIGN TABLE",
    "LANGUAGE",
    "OPERATOR CLASS",
    "OPERATOR FAMILY",
    "PROCEDURAL LANGUAGE",
    "RULE",
    "SERVER",
    "SUBSCRIPTION",
    "TABLESPACE",
    "TEXT SEARCH PARSER",
    "TEXT SEARCH TEMPLATE",
    "TRANSFORM",
    "USER MAPPING",
];

/// A token pattern, the feature's name, and a hint. `_` is any token, and `name` a possibly qualified name. `^`
/// precedes the first token at which the parser may have stopped; a leading `$` anchors the pattern at the start.
const CLAUSES: &[(&str, &str, &str)] = &[
    ("^ COLLATION FOR (", "COLLATION FOR", NO_HINT),
    ("FETCH _ ^ (", "WITH TIES with a count that is not a literal", NO_HINT),
    ("^ REPEATABLE ( _ _", "a seed of TABLESAMPLE that is not a number literal", NO_HINT),
    ("$ ALTER TYPE name ^ SET (", "ALTER TYPE … SET", NO_HINT),
    (", PERIOD ^ name", "PERIOD in a foreign key", "Check the periods in a trigger."),
    ("^ FORMAT JSON", "FORMAT JSON in this place", "Cast the value to json."),
    ("^ ALL IN TABLESPACE", "ALL IN TABLESPACE", NO_HINT),
    ("^ GRANTED BY", "GRANTED BY", "Omit it, or use SET ROLE first."),
    ("ON ^ FOREIGN DATA WRAPPER", "a privilege on a foreign-data wrapper", NO_HINT),
    ("ON ^ FOREIGN SERVER", "a privilege on a foreign server", NO_HINT),
    ("$ CREATE _ name ^ SYSID", "SYSID", "Omit it; PostgreSQL ignores it too."),
    ("$ CREATE _ name WITH ^ USER", "USER in CREATE ROLE", "Use ROLE, or GRANT."),
    ("IS ^ DOCUMENT", "IS DOCUMENT", NO_HINT),
    ("IS NOT ^ DOCUMENT", "IS DOCUMENT", NO_HINT),
    ("$ SET ^ XML OPTION", "SET XML OPTION", NO_HINT),
];

/// Functions whose arguments have a syntax of their own.
const XML_FUNCTIONS: &[&str] =
    &["XMLELEMENT", "XMLEXISTS", "XMLFOREST", "XMLPARSE", "XMLPI", "XMLROOT", "XMLSERIALIZE", "XMLTABLE"];

/// Returns the unsupported-feature error that explains a syntax error in `tokens`, or else the error itself.
pub(in crate::parse) fn name_feature(error: Error, tokens: &[TokenWithSpan], positions: &Positions) -> Error {
    if error.code != SqlState::SYNTAX_ERROR || !error.message.starts_with("syntax error") {
        return error;
    }
    let stop = error.position.and_then(|at| tokens.iter().position(|token| positions.at(token.span.start) == Some(at)));
    let refusal = object_statement(tokens).or_else(|| {
        let stop = stop?;
        clause(tokens, stop)
            .or_else(|| nested_merge(tokens, stop))
            .or_else(|| xml_function(&tokens[..stop]))
            .or_else(|| operator(tokens, stop))
    });
    match refusal {
        Some(refusal) => refusal.located(error.position),
        None => error,
    }
}

fn object_statement(tokens: &[TokenWithSpan]) -> Option<Error> {
    let (first, rest) = tokens.split_first()?;
    let verb = ["CREATE", "ALTER", "DROP"].into_iter().find(|verb| is_word(first, verb))?;
    let kind = OBJECT_KINDS.iter().find(|kind| match_pattern(kind, rest).is_some())?;
    Some(Error::unsupported(format_args!("{verb} {kind}"), NO_HINT))
}

fn clause(tokens: &[TokenWithSpan], stop: usize) -> Option<Error> {
    /// No pattern matches more tokens.
    const LONGEST: usize = 12;
    let stops_within = |pattern: &str| {
        let Some((before, after)) = pattern.split_once('^') else { return false };
        let (before, starts) = match before.strip_prefix('$') {
            Some(before) => (before, 0..=0),
            None => (before, stop.saturating_sub(LONGEST)..=stop),
        };
        starts.into_iter().any(|start| {
            let Some(first) = match_pattern(before, &tokens[start..]).map(|length| start + length) else {
                return false;
            };
            match_pattern(after, &tokens[first..]).is_some_and(|length| (first..first + length).contains(&stop))
        })
    };
    let (_, name, hint) = CLAUSES.iter().find(|(pattern, ..)| stops_within(pattern))?;
    Some(Error::unsupported(name, *hint))
}

/// The number of leading tokens that `pattern` matches.
fn match_pattern(pattern: &str, tokens: &[TokenWithSpan]) -> Option<usize> {
    let mut length = 0;
    for part in pattern.split_whitespace() {
        let token = tokens.get(length)?;
        length += 1;
        match (part, &token.token) {
            ("name", Token::Word(_)) => {
                while tokens.get(length).is_some_and(|next| next.token == Token::Period) {
                    length = tokens.len().min(length + 2);
                }
            }
            ("_", _) | ("(", Token::LParen) | ("*", Token::Mul) | (",", Token::Comma) => {}
            _ if is_word(token, part) => {}
            _ => return None,
        }
    }
    Some(length)
}

/// The forms of MERGE that the library's grammar lacks.
fn nested_merge(tokens: &[TokenWithSpan], stop: usize) -> Option<Error> {
    tokens[..stop].windows(2).find(|pair| pair[0].token == Token::LParen && is_word(&pair[1], "MERGE"))?;
    let (form, hint) = match tokens[stop].to_string().to_uppercase().as_str() {
        "DEFAULT" => ("DEFAULT VALUES", "Write VALUES (DEFAULT)."),
        "OVERRIDING" => ("OVERRIDING", NO_HINT),
        "JOIN" | "INNER" | "LEFT" | "RIGHT" | "FULL" | "CROSS" | "NATURAL" => {
            ("a join as the source", "Put the join in parentheses.")
        }
        _ => return None,
    };
    Some(Error::unsupported(format_args!("{form} in a MERGE within WITH or COPY"), hint))
}

fn xml_function(before: &[TokenWithSpan]) -> Option<Error> {
    let mut called = before.windows(2).filter(|pair| pair[1].token == Token::LParen);
    let name = called.find_map(|pair| XML_FUNCTIONS.iter().find(|name| is_word(&pair[0], name)))?;
    Some(Error::unsupported(name, "Process XML in the application."))
}

/// An operator that the tokenizer has split in two, or one that the parser does not accept before ANY or ALL.
fn operator(tokens: &[TokenWithSpan], stop: usize) -> Option<Error> {
    let symbol = |token: &TokenWithSpan| {
        let text = token.token.to_string();
        (!text.is_empty() && text.chars().all(|character| "+-*/<>=~!@#%^&|`?".contains(character))).then_some(text)
    };
    let last = symbol(&tokens[stop])?;
    let follows_operand = tokens[..stop].last().is_some_and(|previous| symbol(previous).is_none());
    let next = tokens.get(stop + 1).filter(|_| follows_operand);
    if let Some(word) = ["ANY", "SOME", "ALL"].into_iter().find(|word| next.is_some_and(|next| is_word(next, word))) {
        return Some(Error::unsupported(format_args!("the operator {last} with {word}"), "Use EXISTS with unnest."));
    }
    let previous = tokens[..stop].last().filter(|previous| previous.span.end == tokens[stop].span.start)?;
    Some(Error::unsupported(format_args!("the operator {}{last}", symbol(previous)?), NO_HINT))
}

#[cfg(test)]
mod tests {
    use crate::parse::parse;

    fn outcome(text: &str) -> (String, String) {
        let error = parse(text).map(|_| ()).expect_err(text);
        (error.code.as_str().to_owned(), error.message.clone())
    }

    #[test]
    fn valid_postgresql_is_refused_by_name() {
        for (text, name) in [
            ("alter subscription s disable", "ALTER SUBSCRIPTION"),
            ("alter operator class c using btree rename to d", "a user-defined operator class or family"),
            ("create transform for int language sql (from sql with function f)", "CREATE TRANSFORM"),
            ("create user mapping for public server s", "CREATE USER MAPPING"),
            ("grant usage on foreign server s to public", "a privilege on a foreign server"),
            ("select xmlelement(name item, 1)", "XMLELEMENT"),
            ("select 1 *& 2", "the operator *&"),
            ("select 2 * any ('{1}')", "the operator * with ANY"),
            ("explain create table t as select 1", "EXPLAIN of this statement"),
        ] {
            assert_eq!(outcome(text), ("0A000".to_owned(), format!("{name} is not supported")), "{text}");
        }
    }

    #[test]
    fn a_typo_stays_a_syntax_error() {
        for text in [
            "update t set a = = 1 where current of c",
            "select a, from rows from (f())",
            "select 1 where 1 = = any('{1}')",
            "drop tabel t",
            "explain vacuum",
        ] {
            let (code, message) = outcome(text);
            assert_eq!(code, "42601", "{text}: {message}");
        }
    }
}
