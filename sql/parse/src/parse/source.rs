//! A statement as its client wrote it, for monitoring: its text, and a fingerprint that it shares with statements that
//! differ only in their constants.

use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use quorate_budget::RetainedMemory;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};

use super::adapter::dialect::QuorateDialect;

/// This many bytes of a text are kept, as in PostgreSQL.
const SHOWN_BYTES_MAX: usize = 1024;

/// This many bytes of a definition are kept for the audit log, after its constants and comments are removed.
const AUDITED_BYTES_MAX: usize = 64 << 10;

/// See the module's text. That of a statement within another is empty.
#[derive(Debug, Default)]
pub struct Source {
    text: Box<str>,
    is_truncated: bool,
    /// `text` has parameters in place of its constants, because one of them may be a password.
    hides_constants: bool,
    /// The normalized form of a truncated statement that may be DDL. Padding must not hide its objects.
    definition: Option<Box<str>>,
    /// Equal for statements that differ only in constants, comments, whitespace and the case of keywords. Comparable
    /// only within one process.
    pub fingerprint: u64,
    /// The statement calls `pg_export_snapshot`, for which the session has to act before anything is read.
    pub exports_snapshot: bool,
    /// The memory of its syntax tree.
    pub(super) memory_charge: RetainedMemory,
}

fn is_constant(token: &Token) -> bool {
    super::adapter::strings::text_of(token).is_some()
        || matches!(token, Token::Placeholder(text) if super::long_list::is_chunk(text))
        || matches!(
            token,
            Token::Number(..)
                | Token::NationalStringLiteral(_)
                | Token::SingleQuotedByteStringLiteral(_)
                | Token::HexStringLiteral(_)
        )
}

impl Source {
    pub(super) fn new(text: &str, tokens: &[TokenWithSpan]) -> Source {
        let mut hasher = DefaultHasher::new();
        for TokenWithSpan { token, .. } in tokens.iter().take(SHOWN_BYTES_MAX) {
            match token {
                constant if is_constant(constant) => hasher.write_u8(0),
                Token::Word(word) if word.keyword != Keyword::NoKeyword => word.keyword.hash(&mut hasher),
                other => other.hash(&mut hasher),
            }
        }
        let (shown, fingerprint) = (&text[..text.floor_char_boundary(SHOWN_BYTES_MAX)], hasher.finish());
        let mut source =
            Source { text: shown.into(), is_truncated: shown.len() < text.len(), fingerprint, ..Source::default() };
        source.exports_snapshot = tokens.windows(2).any(|pair| match (&pair[0].token, &pair[1].token) {
            (Token::Word(name), Token::LParen) => name.value.eq_ignore_ascii_case("pg_export_snapshot"),
            _ => false,
        });
        let is_query_or_dml = || {
            ["SELECT", "INSERT", "UPDATE", "DELETE", "MERGE", "WITH", "VALUES"]
                .iter()
                .any(|word| tokens.first().is_some_and(|first| super::is_word(first, word)))
        };
        if source.is_truncated && !is_query_or_dml() {
            // Tokenizing the text again would expand its long lists, outside the memory checks.
            source.definition = Some(normalised_tokens(tokens).into());
        }
        if tokens.iter().any(|token| super::is_word(token, "PASSWORD"))
            && !matches!(super::first_word(tokens), Keyword::SELECT | Keyword::INSERT | Keyword::UPDATE)
        {
            (source.text, source.is_truncated, source.hides_constants) = (source.normalised().into(), false, true);
        }
        source
    }

    /// The source of a statement that differs from this one only in its constants.
    #[must_use]
    pub fn with_other_constants(&self, text: &str) -> Source {
        let text = if self.hides_constants { &*self.text } else { text };
        let shown = if self.hides_constants { text } else { &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)] };
        Source {
            text: shown.into(),
            is_truncated: shown.len() < text.len(),
            definition: None,
            memory_charge: RetainedMemory::default(),
            ..*self
        }
    }

    /// Its beginning, but for the password of a role.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The same in one line, with parameters for its constants and without comments: nothing of any row is in it.
    pub fn normalised(&self) -> String {
        normalised(&self.text) + if self.is_truncated { " …" } else { "" }
    }

    /// Like [`Source::normalised`], but with much more of a long definition.
    pub fn for_logs(&self) -> String {
        self.definition.as_deref().map_or_else(|| self.normalised(), str::to_owned)
    }
}

fn normalised(written: &str) -> String {
    let mut tokens = Vec::new();
    // A constant that is truncated ends the text.
    drop(Tokenizer::new(&QuorateDialect::new(0), written).tokenize_with_location_into_buf(&mut tokens));
    normalised_tokens(&tokens)
}

/// Writes tokens with parameters for their constants, up to [`AUDITED_BYTES_MAX`].
fn normalised_tokens(tokens: &[TokenWithSpan]) -> String {
    let given = tokens.iter().filter_map(|token| match &token.token {
        Token::Placeholder(name) => name.get(1..)?.parse::<u16>().ok(),
        _ => None,
    });
    let (mut parameter, mut text) = (given.max().map_or(0, u32::from), String::new());
    let mut last_end = None;
    for TokenWithSpan { token, span } in tokens {
        // The parser's tokens have only gaps where whitespace and comments were.
        if last_end.replace(span.end).is_some_and(|end| end != span.start) && !text.ends_with(' ') {
            text.push(' ');
        }
        parameter += u32::from(is_constant(token));
        let result = match token {
            Token::Whitespace(_) if text.ends_with(' ') => Ok(()),
            Token::Whitespace(_) => text.write_char(' '),
            constant if is_constant(constant) => write!(text, "${parameter}"),
            other => write!(text, "{other}"),
        };
        result.expect("a string takes all");
        if text.len() > AUDITED_BYTES_MAX {
            text.replace_range(text.floor_char_boundary(AUDITED_BYTES_MAX).., " …");
            break;
        }
    }
    text.trim().to_owned()
}

/// Converts ascending character positions to byte offsets, in time linear in the text.
pub(super) struct TextSlicer<'a> {
    rest: &'a str,
    /// The position of its first character.
    position: u32,
}

impl<'a> TextSlicer<'a> {
    pub(super) fn new(text: &'a str) -> TextSlicer<'a> {
        TextSlicer { rest: text, position: 1 }
    }

    /// The text from the last position up to this one, or up to the end.
    pub(super) fn up_to(&mut self, position: Option<u32>) -> &'a str {
        let characters =
            position.map(|position| position.saturating_sub(std::mem::replace(&mut self.position, position)));
        let end = characters.and_then(|count| self.rest.char_indices().nth(count as usize));
        let (before, rest) = self.rest.split_at(end.map_or(self.rest.len(), |(at, _)| at));
        self.rest = rest;
        before
    }
}

#[cfg(test)]
mod tests {
    use crate::parse::parse;

    #[test]
    fn each_statement_has_its_own_text_and_none_shows_a_password() {
        let all = parse(
            "SELECT 'ä';\n  select  'b' -- c\n;; CREATE ROLE ann PASSWORD 'secret'; SELECT $2, 1.5, x'ff' FROM \"T\"",
        )
        .expect("parses");
        let texts: Vec<_> = all.iter().map(|parsed| parsed.source.text()).collect();
        assert_eq!(texts[..3], ["SELECT 'ä'", "select  'b' -- c", "CREATE ROLE ann PASSWORD $1"]);
        assert_eq!(all[3].source.normalised(), "SELECT $2, $3, $4 FROM \"T\"");
        assert_eq!(all[0].source.fingerprint, all[1].source.fingerprint);
        assert_ne!(all[0].source.fingerprint, all[3].source.fingerprint);
        let continued = parse("ALTER ROLE ann PASSWORD E'a'\n'b\\'secret'").expect("parses");
        assert_eq!(continued[0].source.text(), "ALTER ROLE ann PASSWORD $1");
    }

    #[test]
    fn padding_does_not_hide_a_definition_from_the_logs() {
        let text = format!("ALTER /* {} */ ROLE ann PASSWORD 'secret'", "x".repeat(5000));
        assert_eq!(parse(&text).expect("parses")[0].source.for_logs(), "ALTER ROLE ann PASSWORD $1");
    }

    #[test]
    fn a_long_definition_is_cut_and_shows_no_constant() {
        let text = format!("EXPLAIN SELECT a.b IN ({}'ä')", "'ä',".repeat(40_000));
        let shown = parse(&text).expect("parses")[0].source.for_logs();
        assert!(shown.starts_with("EXPLAIN SELECT a.b IN ($1,") && !shown.contains('ä'), "{shown}");
        let text = format!("DROP TABLE {}t", "some_table, ".repeat(6000));
        let shown = parse(&text).expect("parses")[0].source.for_logs();
        assert_eq!(shown, format!("{} …", &text[..super::AUDITED_BYTES_MAX]));
    }

    #[test]
    fn normalized_text_hides_constants_at_any_truncation() {
        for blanks in 990..1024 {
            let text = format!("SELECT{}'ä7', $a$ä7$a$, E'ä\\'7', 777 /* 7 */", " ".repeat(blanks));
            let shown = parse(&text).expect("parses")[0].source.normalised();
            assert!(shown.starts_with("SELECT") && !shown.contains(['ä', '7']), "{shown}");
        }
    }
}
