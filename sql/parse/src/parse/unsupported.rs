//! Statements refused by name (0A000), recognised by their first words.

mod clauses;

pub(super) use clauses::name_feature;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::error::Error;

const NO_HINT: &str = "";

/// First words, the feature's name, and the hint. The first match counts.
const REFUSED: &[(&[&str], &str, &str)] = &[
    (&["CREATE", "FOREIGN", "DATA"], "CREATE FOREIGN DATA WRAPPER", NO_HINT),
    (&["CREATE", "FOREIGN"], "CREATE FOREIGN TABLE", NO_HINT),
    (&["ALTER", "GROUP"], "ALTER GROUP", "Use GRANT and REVOKE."),
    (&["CREATE", "RULE"], "CREATE RULE", "Use a trigger."),
    (&["CREATE", "OR", "REPLACE", "RULE"], "CREATE RULE", "Use a trigger."),
    (&["CREATE", "EVENT"], "CREATE EVENT TRIGGER", NO_HINT),
    (&["CREATE", "LANGUAGE"], "CREATE LANGUAGE", "Use sql or plpgsql."),
    (&["CREATE", "TRUSTED"], "CREATE LANGUAGE", "Use sql or plpgsql."),
    (&["CREATE", "PROCEDURAL"], "CREATE LANGUAGE", "Use sql or plpgsql."),
    (
        &["CREATE", "SUBSCRIPTION"],
        "CREATE SUBSCRIPTION",
        "To follow a PostgreSQL database, use quorate migrate --follow.",
    ),
    (&["CREATE", "TABLESPACE"], "CREATE TABLESPACE", NO_HINT),
    (&["CREATE", "SERVER"], "CREATE SERVER", NO_HINT),
    (&["COMMIT", "PREPARED"], "COMMIT PREPARED", NO_HINT),
    (&["ROLLBACK", "PREPARED"], "ROLLBACK PREPARED", NO_HINT),
    (&["SECURITY"], "SECURITY LABEL", NO_HINT),
    (&["LOAD"], "LOAD", NO_HINT),
    (&["IMPORT"], "IMPORT FOREIGN SCHEMA", NO_HINT),
    (&["ALTER", "SYSTEM"], "ALTER SYSTEM", "Change the configuration file of the instance."),
];

/// The error for a statement that begins with `tokens`, if it is one of those above.
pub(super) fn by_first_words(tokens: &[TokenWithSpan]) -> Option<Error> {
    let words: Vec<&str> = tokens
        .iter()
        .take(4)
        .map_while(|token| match &token.token {
            Token::Word(word) if word.quote_style.is_none() => Some(word.value.as_str()),
            _ => None,
        })
        .collect();
    let matches = |pattern: &[&str]| {
        pattern.len() <= words.len()
            && pattern.iter().zip(&words).all(|(expected, word)| expected.eq_ignore_ascii_case(word))
    };
    let (_, name, hint) = REFUSED.iter().find(|(pattern, ..)| matches(pattern))?;
    Some(Error::unsupported(name, *hint))
}
