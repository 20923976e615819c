//! Turns the line of `\copy` into a `COPY` statement and the place of its data.

use crate::error::Error;
use crate::lexer::{self, Kind, Lexer, Token};
use crate::splitter::{Piece, Splitter};

/// Where the data comes from, or where it goes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// `stdin` or `stdout`: the script, or the destination of results.
    Inline,
    /// `pstdin` or `pstdout`: the shell's own streams.
    Standard,
    File(String),
    Program(String),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CopyCommand {
    pub statement: String,
    pub is_from: bool,
    pub place: Place,
}

/// Finds the `FROM` or `TO` of a `COPY`. Returns the length of the text before it, and the keyword.
fn direction(text: &str) -> Option<(usize, Token<'_>)> {
    let (mut at, mut depth, mut follows_dot) = (0, 0, false);
    for token in Lexer::default().tokens(text) {
        if depth == 0 && !follows_dot && token.is_one_of("from to") {
            return Some((at, token));
        }
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
        (at, follows_dot) = (at + token.text.len(), token.is("."));
    }
    None
}

/// The number of `COPY … FROM STDIN` statements in a query.
pub(crate) fn count_stdin_copies(query: &str) -> usize {
    // Most queries are not scanned a second time.
    if !query.as_bytes().windows("stdin".len()).any(|word| word.eq_ignore_ascii_case(b"stdin")) {
        return 0;
    }
    let mut splitter = Splitter::default();
    let pieces = splitter.push(query).into_iter().chain(splitter.finish().map(Piece::Statement));
    pieces.filter(|piece| matches!(piece, Piece::Statement(statement) if reads_stdin(statement))).count()
}

fn reads_stdin(statement: &str) -> bool {
    let starts_with = |text, word| lexer::significant(text).next().is_some_and(|token| token.is(word));
    starts_with(statement, "copy")
        && direction(statement).is_some_and(|(at, word)| word.is("from") && starts_with(&statement[at + 4..], "stdin"))
}

/// Splits a quoted string off the start of a text.
fn split_quoted(text: &str) -> Option<(String, &str)> {
    let inner = text.strip_prefix('\'')?;
    let length = lexer::quoted_length(inner.as_bytes(), b'\'', false)?;
    Some((inner[..length - 1].replace("''", "'"), &inner[length..]))
}

impl CopyCommand {
    pub(crate) fn parse(line: &str) -> Result<CopyCommand, Error> {
        let usage = || Error::Invalid("\\copy: write \\copy TABLE FROM 'FILE' or \\copy TABLE TO 'FILE'".to_owned());
        let (at, keyword) = direction(line).filter(|(at, _)| *at > 0).ok_or_else(usage)?;
        let rest = line[at + keyword.text.len()..].trim_start();
        let (word, after) = rest.split_at(rest.find(|c: char| c.is_whitespace() || c == ';').unwrap_or(rest.len()));
        let first = Lexer::default().first_token(word).ok_or_else(usage)?;
        let (place, options) = match word.to_ascii_lowercase().as_str() {
            "stdin" | "stdout" => (Place::Inline, after),
            "pstdin" | "pstdout" => (Place::Standard, after),
            "program" => {
                split_quoted(after.trim_start()).map(|(line, after)| (Place::Program(line), after)).ok_or_else(usage)?
            }
            _ if word.starts_with(":'") => {
                return Err(Error::Invalid("\\copy does not substitute variables; write the file's name".to_owned()));
            }
            _ if first.kind == Kind::String => {
                split_quoted(rest).map(|(path, after)| (Place::File(path), after)).ok_or_else(usage)?
            }
            _ => (Place::File(word.to_owned()), after),
        };
        let is_from = keyword.is("from");
        let stream = if is_from { "FROM STDIN" } else { "TO STDOUT" };
        Ok(CopyCommand { statement: format!("COPY {} {stream} {}", &line[..at], options.trim()), is_from, place })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_is_taken_out_of_the_statement() {
        for (line, statement, place) in [
            ("s.to (a) from 'it''s.csv' csv", "COPY s.to (a)  FROM STDIN csv", Place::File("it's.csv".into())),
            ("(select ')' from t) TO /a/b;", "COPY (select ')' from t)  TO STDOUT ;", Place::File("/a/b".into())),
            ("\"from\" to program 'gzip >f'", "COPY \"from\"  TO STDOUT ", Place::Program("gzip >f".into())),
            ("t from pstdin", "COPY t  FROM STDIN ", Place::Standard),
        ] {
            let command = CopyCommand::parse(line).unwrap();
            assert_eq!((command.statement.as_str(), command.place), (statement, place));
        }
        for line in ["", "t", "t to", "from f", "t from 'f", "t to program gzip", "t to :'file'"] {
            assert!(CopyCommand::parse(line).is_err(), "{line}");
        }
    }
}
