//! Statements refused by name (0A000), recognised by their first words.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::error::Error;

const NO_HINT: &str = "";

/// First words, the feature's name, and the hint. The first match counts.
const REFUSED: &[(&[&str], &str, &str)] = &[
    (&["CLUSTER"], "CLUSTER", "Each replica set already stores its rows in primary key order."),
    (&["CREATE", "VIEW"], "CREATE VIEW", "Put the query into the application."),
    (&["CREATE", "OR", "REPLACE", "VIEW"], "CREATE VIEW", "Put the query into the application."),
    (&["CREATE", "MATERIALIZED"], "CREATE MATERIALIZED VIEW", "Fill a table with INSERT ... SELECT."),
    (&["REFRESH"], "REFRESH MATERIALIZED VIEW", "Fill a table with INSERT ... SELECT."),
    (&["CREATE", "TEMP", "VIEW"], "CREATE VIEW", "Put the query into the application."),
    (&["CREATE", "TEMPORARY", "VIEW"], "CREATE VIEW", "Put the query into the application."),
    (&["CREATE", "FOREIGN"], "CREATE FOREIGN TABLE", NO_HINT),
    (&["ALTER", "GROUP"], "ALTER GROUP", "Use GRANT and REVOKE."),
    (&["CREATE", "TRIGGER"], "CREATE TRIGGER", NO_HINT),
    (&["CREATE", "FUNCTION"], "CREATE FUNCTION", NO_HINT),
    (&["CREATE", "OR"], "CREATE OR REPLACE", NO_HINT),
    (&["CREATE", "PROCEDURE"], "CREATE PROCEDURE", NO_HINT),
    (&["CREATE", "RULE"], "CREATE RULE", NO_HINT),
    (&["CREATE", "POLICY"], "CREATE POLICY", NO_HINT),
    (&["CREATE", "PUBLICATION"], "CREATE PUBLICATION", NO_HINT),
    (&["CREATE", "SUBSCRIPTION"], "CREATE SUBSCRIPTION", NO_HINT),
    (&["CREATE", "STATISTICS"], "CREATE STATISTICS", NO_HINT),
    (&["CREATE", "AGGREGATE"], "CREATE AGGREGATE", NO_HINT),
    (&["CREATE", "CAST"], "CREATE CAST", NO_HINT),
    (&["CREATE", "OPERATOR"], "CREATE OPERATOR", NO_HINT),
    (&["CREATE", "COLLATION"], "CREATE COLLATION", NO_HINT),
    (&["CREATE", "TABLESPACE"], "CREATE TABLESPACE", NO_HINT),
    (&["CREATE", "SERVER"], "CREATE SERVER", NO_HINT),
    (&["PREPARE", "TRANSACTION"], "PREPARE TRANSACTION", "Use COMMIT, which is already atomic across replica sets."),
    (&["COMMIT", "PREPARED"], "COMMIT PREPARED", NO_HINT),
    (&["ROLLBACK", "PREPARED"], "ROLLBACK PREPARED", NO_HINT),
    (&["DO"], "DO", NO_HINT),
    (&["SECURITY"], "SECURITY LABEL", NO_HINT),
    (&["CHECKPOINT"], "CHECKPOINT", "Commits are durable already."),
    (&["LOAD"], "LOAD", NO_HINT),
    (&["IMPORT"], "IMPORT FOREIGN SCHEMA", NO_HINT),
    (&["ALTER", "SYSTEM"], "ALTER SYSTEM", "Change the configuration file of the instance."),
    (&["SET", "SESSION", "AUTHORIZATION"], "SET SESSION AUTHORIZATION", "Use SET ROLE."),
    (&["DROP", "VIEW"], "DROP VIEW", "There are no views."),
    (&["DROP", "FUNCTION"], "DROP FUNCTION", "There are no user-defined functions."),
];

/// The refusal of a statement that begins with `tokens`, if it is one of those above.
pub(super) fn by_first_words(tokens: &[TokenWithSpan]) -> Option<Error> {
    let words: Vec<&str> = tokens
        .iter()
        .take(3)
        .map_while(|token| match &token.token {
            Token::Word(word) if word.quote_style.is_none() => Some(word.value.as_str()),
            _ => None,
        })
        .collect();
    let matches = |pattern: &[&str]| {
        pattern.len() <= words.len()
            && pattern.iter().zip(&words).all(|(expected, word)| expected.eq_ignore_ascii_case(word))
    };
    if matches(&["SET", "SESSION", "AUTHORIZATION"])
        && tokens
            .get(3)
            .is_some_and(|token| matches!(&token.token, Token::Word(word) if word.keyword == Keyword::DEFAULT))
    {
        return None;
    }
    let (_, name, hint) = REFUSED.iter().find(|(pattern, ..)| matches(pattern))?;
    Some(Error::unsupported(name, *hint))
}
