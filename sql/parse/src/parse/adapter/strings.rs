//! String constants as PostgreSQL has them, where the library differs.
//!
//! **Continued constants.** `'first '` and `'second'` are one constant if only whitespace with a newline separates
//! them. The library would parse the second as an alias of the first. So before tokenizing, the inner quotes and the
//! text between them are overwritten with one NUL for each character, which keeps all positions. The NULs are then
//! dropped from the tokens. A client's text contains no NUL, because the protocol terminates strings with one, and an
//! escape for NUL is refused here, as in PostgreSQL.
//!
//! **A string is not an identifier.** The library accepts `'x'` as an identifier, in `SELECT 1 'x'` as in
//! `CREATE TABLE 'x'`, but never `E'x'`. So all strings become tokens of the latter kind, except in the one context
//! where a field's name may be a string.

use std::borrow::Cow;
use std::ops::Range;

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{numbers, unicode_escapes};
use crate::error::Error;

/// Replaces each character between two pieces of a constant.
pub(in crate::parse) const GAP_FILLER: char = '\0';

/// The text with its constants in one piece each, without Unicode escapes in `U&` tokens, and with decimal integers.
///
/// # Errors
/// 42601 for an invalid Unicode escape or integer, with its position.
pub(in crate::parse) fn join_lines(text: &str) -> Result<Cow<'_, str>, Error> {
    numbers::to_decimal(unicode_escapes::rewrite(join_pieces(text))?)
}

fn join_pieces(text: &str) -> Cow<'_, str> {
    // Some line has to begin with a quote.
    let may_go_on = text.split(['\n', '\r']).skip(1).any(|line| line.trim_start().starts_with('\''));
    if !may_go_on || text.contains(GAP_FILLER) {
        return Cow::Borrowed(text);
    }
    let scanner = Scanner::scan_all(text);
    if scanner.gaps.is_empty() {
        return Cow::Borrowed(text);
    }
    let (mut joined, mut copied) = (String::with_capacity(text.len()), 0);
    for (start, end) in scanner.gaps {
        joined.push_str(&text[copied..start]);
        joined.extend(text[start..end].chars().map(|_| GAP_FILLER));
        copied = end;
    }
    joined.push_str(&text[copied..]);
    Cow::Owned(joined)
}

/// How many tokens a text has, or a few more.
pub(in crate::parse) fn token_count_bound(text: &str) -> usize {
    let scanner = Scanner::scan_all(text);
    scanner.steps + 2 * scanner.gaps.len() + 1
}

/// The byte ranges of the words, constants and punctuation of a text, without allocating tokens.
pub(in crate::parse) fn lexemes(text: &str) -> impl Iterator<Item = Range<usize>> {
    let mut scanner = Scanner::new(text);
    std::iter::from_fn(move || scanner.step()).filter(|range| {
        !matches!(text.as_bytes()[range.clone()], [b'-', b'-', ..] | [b'/', b'*', ..])
            && !is_blank(text.as_bytes()[range.start])
    })
}

/// Normalizes a token that follows `before` in its statement.
pub(super) fn normalize_token(token: &mut TokenWithSpan, before: &[TokenWithSpan]) {
    let (Token::SingleQuotedString(value)
    | Token::EscapedStringLiteral(value)
    | Token::UnicodeStringLiteral(value)
    | Token::NationalStringLiteral(value)
    | Token::SingleQuotedByteStringLiteral(value)
    | Token::HexStringLiteral(value)) = &mut token.token
    else {
        return;
    };
    if value.contains(GAP_FILLER) {
        value.retain(|character| character != GAP_FILLER);
    }
    let is_extract =
        |token: &TokenWithSpan| matches!(&token.token, Token::Word(word) if word.keyword == Keyword::EXTRACT);
    let names_field = matches!(before, [.., word, open] if open.token == Token::LParen && is_extract(word));
    if let Token::SingleQuotedString(value) = &mut token.token
        && !names_field
    {
        token.token = Token::EscapedStringLiteral(std::mem::take(value));
    }
}

/// The contents of a string constant, however it is quoted.
pub(in crate::parse) fn text_of(token: &Token) -> Option<&str> {
    match token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) | Token::UnicodeStringLiteral(text) => {
            Some(text)
        }
        Token::DollarQuotedString(text) => Some(&text.value),
        _ => None,
    }
}

/// A token for messages: most constants are written without an E.
pub(in crate::parse) fn as_written(token: &Token) -> String {
    match token {
        Token::EscapedStringLiteral(value) => format!("'{}'", value.replace('\'', "''")),
        other => other.to_string(),
    }
}

/// Finds continued constants. It knows just enough of SQL's tokens to recognize the quotes that begin a constant.
struct Scanner<'a> {
    bytes: &'a [u8],
    at: usize,
    /// The ranges from a closing quote to just after the opening quote that continues the constant.
    gaps: Vec<(usize, usize)>,
    /// Words, constants, comments, and single characters besides.
    steps: usize,
}

/// The meaning of a backslash in a constant.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Backslash {
    /// A backslash is an ordinary character.
    Nothing,
    /// `E'…'`: it escapes the next character, even a quote.
    Escapes,
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | b'\x0c')
}

/// Letters, and all that is not ASCII.
fn begins_word(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b'_' || !byte.is_ascii()
}

pub(super) fn is_word_byte(byte: u8) -> bool {
    begins_word(byte) || byte.is_ascii_digit() || byte == b'$'
}

impl Scanner<'_> {
    fn new(text: &str) -> Scanner<'_> {
        Scanner { bytes: text.as_bytes(), at: 0, gaps: Vec::new(), steps: 0 }
    }

    fn scan_all(text: &str) -> Scanner<'_> {
        let mut scanner = Scanner::new(text);
        while scanner.step().is_some() {}
        scanner
    }

    /// Advances over one word, constant, comment or other byte, and returns its range.
    fn step(&mut self) -> Option<Range<usize>> {
        let start = self.at;
        let byte = *self.bytes.get(start)?;
        self.steps += 1;
        let rest = &self.bytes[self.at..];
        match byte {
            b'\'' => self.constant(Backslash::Nothing),
            b'"' => self.skip_past(1, b"\""),
            b'$' => self.dollar_quote(),
            b'0'..=b'9' => self.at += rest.iter().take_while(|byte| byte.is_ascii_digit()).count(),
            _ if rest.starts_with(b"--") => self.at = self.line_end(self.at),
            _ if rest.starts_with(b"/*") => self.comment(),
            _ if begins_word(byte) => {
                let length = rest.iter().take_while(|byte| is_word_byte(**byte)).count();
                let (word, behind) = rest.split_at(length);
                self.at += length;
                if behind.starts_with(b"'") {
                    let escapes = word.eq_ignore_ascii_case(b"e");
                    self.constant(if escapes { Backslash::Escapes } else { Backslash::Nothing });
                } else if behind.starts_with(b"&'") && word.eq_ignore_ascii_case(b"u") {
                    self.at += 1;
                    self.constant(Backslash::Nothing);
                } else if behind.starts_with(b"&\"") && word.eq_ignore_ascii_case(b"u") {
                    self.at += 1;
                    while self.bytes.get(self.at) == Some(&b'"') {
                        self.skip_past(1, b"\"");
                    }
                }
            }
            _ => self.at += 1,
        }
        Some(start..self.at.min(self.bytes.len()))
    }

    /// Advances past the next `end`, searching from the offset `from`.
    fn skip_past(&mut self, from: usize, end: &[u8]) {
        let from = self.at + from;
        let found = self.bytes[from..].windows(end.len()).position(|window| window == end);
        self.at = found.map_or(self.bytes.len(), |found| from + found + end.len());
    }

    fn line_end(&self, from: usize) -> usize {
        let end = self.bytes[from..].iter().position(|byte| matches!(byte, b'\n' | b'\r'));
        end.map_or(self.bytes.len(), |end| from + end)
    }

    /// A comment, with those in it.
    fn comment(&mut self) {
        let mut open = 0;
        while self.at < self.bytes.len() {
            let rest = &self.bytes[self.at..];
            let length = if rest.starts_with(b"/*") {
                open += 1;
                2
            } else if rest.starts_with(b"*/") {
                open -= 1;
                2
            } else {
                1
            };
            self.at += length;
            if open == 0 {
                return;
            }
        }
    }

    /// `$tag$ … $tag$`, or the dollar of a parameter.
    fn dollar_quote(&mut self) {
        let rest = &self.bytes[self.at + 1..];
        let length = rest.iter().take_while(|byte| is_word_byte(**byte) && **byte != b'$').count();
        let is_tag = rest.get(length) == Some(&b'$') && !rest[0].is_ascii_digit();
        if is_tag {
            let tag = &self.bytes[self.at..self.at + length + 2];
            self.skip_past(tag.len(), tag);
        } else {
            self.at += 1 + length;
        }
    }

    /// A constant with all its pieces, from its first quote on.
    fn constant(&mut self, backslash: Backslash) {
        self.at += 1;
        while let Some(&byte) = self.bytes.get(self.at) {
            let next = self.bytes.get(self.at + 1);
            match byte {
                b'\\' if backslash == Backslash::Escapes => self.at += 2,
                b'\'' if next == Some(&b'\'') => self.at += 2,
                b'\'' => match self.next_piece(self.at + 1) {
                    Some(piece) => {
                        self.gaps.push((self.at, piece));
                        self.at = piece;
                    }
                    None => {
                        self.at += 1;
                        return;
                    }
                },
                _ => self.at += 1,
            }
        }
        self.at = self.bytes.len();
    }

    /// The offset after the quote that continues a constant which was closed before `from`. Line comments count as
    /// whitespace, block comments do not.
    fn next_piece(&self, from: usize) -> Option<usize> {
        let (mut at, mut newline) = (from, false);
        loop {
            let rest = self.bytes.get(at..)?;
            match *rest.first()? {
                b'\'' => return newline.then_some(at + 1),
                byte if is_blank(byte) => {
                    newline |= matches!(byte, b'\n' | b'\r');
                    at += 1;
                }
                _ if rest.starts_with(b"--") => at = self.line_end(at),
                _ => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::parse::Statement;
    use crate::parse::parse;

    /// The constants of a text.
    fn constants(text: &str) -> Vec<String> {
        let joined = join_lines(text).expect(text);
        assert_eq!(joined.chars().count(), text.chars().count(), "positions stay: {text}");
        let dialect = crate::parse::QuorateDialect::new(0);
        let tokens = sqlparser::tokenizer::Tokenizer::new(&dialect, &joined).tokenize_with_location().expect(text);
        let normalized = tokens.into_iter().map(|mut token| {
            normalize_token(&mut token, &[]);
            token.token
        });
        let constant = |token| match token {
            Token::EscapedStringLiteral(value)
            | Token::UnicodeStringLiteral(value)
            | Token::NationalStringLiteral(value)
            | Token::SingleQuotedByteStringLiteral(value) => Some(value),
            _ => None,
        };
        normalized.filter_map(constant).collect()
    }

    #[test]
    fn string_constants_continue_on_the_next_line() {
        for (text, expected) in [
            ("'first '\n'second'", &["first second"][..]),
            ("'a'\r\n  'b'\n\n\t'c'", &["abc"]),
            ("'a' -- it's over\n 'b'", &["ab"]),
            ("'a'\n-- one\n-- two\n'b'", &["ab"]),
            (r"E'a\''", &["a'"]),
            ("E'a\\n'\n'b\\'\\n'", &["a\nb'\n"]),
            ("N'a'\n'b'", &["ab"]),
            ("B'1'\n'0'", &["10"]),
            ("U&'d'\n'\\0061t'", &["dat"]),
            // Each of these is two constants.
            ("'a' 'b'", &["a", "b"]),
            ("'a'\n/* c */ 'b'", &["a", "b"]),
            ("'a'\nE'b'", &["a", "b"]),
            ("'a',\n'b'", &["a", "b"]),
            ("'a' -- '\n, 'b'", &["a", "b"]),
        ] {
            assert_eq!(constants(text), expected, "{text}");
        }
    }

    /// Constants in one or several pieces, among other tokens that may contain a quote.
    #[test]
    fn continued_strings_are_found_among_other_tokens() {
        let letters = ['a', '\'', '\\', '-', '/', '*', '$', '"', 'ü', '\n', ' ', 'e'];
        let gaps = ["\n", " \r\n\t", " -- it's\n", "\n--\n  "];
        let others = [
            " -- it's\n,",
            "/* ' /* ' */ ' */,",
            "\"it's\",",
            "$$it's$$,",
            "$e$ ' $ $$ $e$,",
            "e, ",
            "$1,",
            "x_e + ",
            "4 * ",
            "a - ",
            ",",
        ];
        for seed in 0..2000 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut text, mut expected) = (String::new(), Vec::new());
            for _ in 0..random.random_range(1..6) {
                let kind = *["", "E", "e", "N", "U&"].choose(&mut random).expect("some");
                let mut value = String::new();
                text.push_str(kind);
                for piece in 0..random.random_range(1..4) {
                    if piece > 0 {
                        text.push_str(gaps.choose(&mut random).expect("some"));
                    }
                    text.push('\'');
                    for _ in 0..random.random_range(0..5) {
                        let letter = *letters.choose(&mut random).expect("some");
                        value.push(letter);
                        match (letter, kind) {
                            ('\'', "E" | "e") if random.random() => text.push_str("\\'"),
                            ('\'', _) => text.push_str("''"),
                            ('\\', "E" | "e" | "U&") => text.push_str("\\\\"),
                            _ => text.push(letter),
                        }
                    }
                    text.push('\'');
                }
                expected.push(value);
                text.push(',');
                for _ in 0..random.random_range(0..3) {
                    text.push_str(others.choose(&mut random).expect("some"));
                }
            }
            assert_eq!(constants(&text), expected, "seed {seed}: {text}");
        }
    }

    #[test]
    fn string_constants_are_not_identifiers() {
        let message = |text: &str| parse(text).map(|_| ()).expect_err(text).message.clone();
        for text in [
            "select 1 'x'",
            "select 1 as 'x'",
            "select 'a' 'x'",
            "select 'a'\n/**/ 'x'",
            "select 1 as a from t 'x'",
            "select * from 'x'",
            "select * from t as 'x'",
            "select t.'x' from t",
            "create table 'x' (a int)",
            "create table t ('x' int)",
            "insert into 'x' values (1)",
            "insert into t ('x') values (1)",
            "update t set 'x' = 1",
            "drop table 'x'",
            "with 'x' as (select 1) select 1",
            "savepoint 'x'",
            "declare 'x' cursor for select 1",
            "deallocate 'x'",
        ] {
            assert_eq!(message(text), "syntax error at or near \"'x'\"", "{text}");
        }
        for text in [
            "select extract('year' from now())",
            "select date '2020-01-01', interval '1 day', 'a' like 'b' escape 'c'",
            "set application_name = 'x'",
            "set application_name = 'x'\n'y'",
            "copy t from stdin with (format 'csv', header 'true', null '')",
            "select 'a' union select 'b' order by 1",
        ] {
            assert!(parse(text).is_ok(), "{text}: {:?}", parse(text));
        }
    }

    /// The outcomes are those of PostgreSQL, but for what is refused by name.
    #[test]
    fn options_may_be_strings() {
        for text in [
            "set application_name = 'x'",
            "set search_path to 'a', b, E'x', U&'\\0061', $$x$$",
            "set time zone 'UTC'",
            "set local time zone interval '+02:00' hour to minute",
            "set names 'utf8'",
            "explain (format 'text') select 1",
            "explain (format text, verbose 'on', costs 'off', timing 0, summary) select 1",
            "explain (analyze 'false', verbose true, buffers off, settings 1) select 1",
            "copy t from stdin with (format 'csv', header 'true', delimiter ';', null '', encoding 'utf8')",
            "copy t from stdin with (format 'binary')",
            "copy t to stdout csv delimiter as ';' quote '\"' null $$x$$",
            "create table t (a text default 'x') with (fillfactor = '70', autovacuum_enabled = 'off')",
            "select extract('year' from now()), trim(both 'x' from 'xax'), 'a' like 'b' escape 'c'",
        ] {
            assert!(parse(text).is_ok(), "{text}: {:?}", parse(text));
        }
        for (text, refused) in [
            ("explain (format 'yaml') select 1", "EXPLAIN (FORMAT YAML)"),
            ("explain (format xml) select 1", "EXPLAIN (FORMAT XML)"),
            ("copy t from 'file'", "COPY from or to a server-side file"),
            ("create database d encoding 'LATIN1' lc_collate = 'C'", "encoding LATIN1"),
            ("comment on rule r on t is 'x'", "COMMENT"),
        ] {
            let error = parse(text).map(|_| ()).expect_err(text);
            assert_eq!(error.code.as_str(), "0A000", "{text}: {}", error.message);
            assert!(error.message.starts_with(refused), "{text}: {}", error.message);
        }
        for text in ["explain (format) select 1", "explain (costs 'x') select 1", "explain ('format' text) select 1"] {
            assert_eq!(parse(text).map(|_| ()).expect_err(text).code.as_str(), "42601", "{text}");
        }
    }

    #[test]
    fn escapes_for_nul_are_rejected() {
        for (text, position) in [
            (r"select 'ä', U&'a\0000b'", 17),
            (r"select u&'\\\+000000'", 13),
            ("select U&'a'\n'\\0000'", 15),
            (r"select 1; select U&'\00000'", 21),
        ] {
            let error = parse(text).map(|_| ()).expect_err(text);
            assert_eq!(
                (error.code.as_str(), error.message.as_str(), error.position),
                ("42601", "invalid Unicode escape value", Some(position)),
                "{text}"
            );
        }
        for (text, expected) in [
            (r"U&'\\0000'", r"\0000"),
            (r"'\0000'", r"\0000"),
            (r"E'\\0000'", r"\0000"),
            (r"x_u&'\0000'", r"\0000"),
            (r#""U&'\0000'" /* U&'\0000' */ $$ U&'\0000' $$ U&'\0001'"#, "\u{1}"),
        ] {
            assert_eq!(constants(text), [expected], "{text}");
        }
    }

    #[test]
    fn errors_after_a_continued_string_keep_their_position() {
        let error = parse("select 'ä'\n  'b' +\n from t").map(|_| ()).expect_err("refused");
        assert_eq!((error.message.as_str(), error.position), ("syntax error at or near \"from\"", Some(21)));
    }

    #[test]
    fn stored_defaults_are_plain_constants() {
        use crate::parse::ddl::{Change, ValueSource};

        let default = |text: &str| {
            let parsed = parse(&format!("create table t (a text default {text})")).expect(text);
            let Statement::Ddl(ddl) = &*parsed[0].statement else { panic!("{text}") };
            let Change::CreateTable(table) = &ddl.change else { panic!("{text}") };
            let Some(ValueSource::Default(default)) = &table.columns[0].value_source else { panic!("{text}") };
            default.clone()
        };
        assert_eq!(default("'a'\n'b'"), "'ab'");
        assert_eq!(default("'it''s'"), "'it''s'");
        assert_eq!(default("date '2020-01-01'"), "DATE '2020-01-01'");
        assert_eq!(default("'a\nb'"), r"E'a\nb'");
        assert_eq!(default(r"'a''''b'"), r"E'a\'\'b'");
    }
}
