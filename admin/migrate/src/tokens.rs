//! A lexer for the SQL that pg_dump writes and for the bodies of routines. Strings are standard-conforming.
//!
//! The tokens guide the check's search for further refusals, and locate names and options in the plan's statements.

use std::ops::Range;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A keyword or a name without quotes, in lower case.
    Word(String),
    /// A name in double quotes.
    Quoted(String),
    /// A string constant, with the position of its content.
    Text(Range<usize>),
    Symbol(char),
}

#[derive(Clone, Debug)]
pub(crate) struct Token {
    pub(crate) kind: Kind,
    pub(crate) span: Range<usize>,
}

impl Token {
    pub(crate) fn name(&self) -> Option<&str> {
        if let Kind::Word(name) | Kind::Quoted(name) = &self.kind { Some(name) } else { None }
    }

    pub(crate) fn is_any_of(&self, keywords: &[&str]) -> bool {
        matches!(&self.kind, Kind::Word(word) if keywords.contains(&word.as_str()))
    }

    pub(crate) fn is_symbol(&self, symbol: char) -> bool {
        self.kind == Kind::Symbol(symbol)
    }
}

fn is_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_' || !letter.is_ascii()
}

/// The length of the content and the whole length of the quoted text with which `text` starts.
fn quoted_lengths(text: &str, has_escapes: bool) -> (usize, usize) {
    let (bytes, mut at) = (text.as_bytes(), 1);
    while at < bytes.len() {
        if bytes[at] == bytes[0] && bytes.get(at + 1) != Some(&bytes[0]) {
            return (at - 1, at + 1);
        }
        at += if bytes[at] == bytes[0] || (has_escapes && bytes[at] == b'\\') { 2 } else { 1 };
    }
    (text.len() - 1, text.len())
}

fn block_comment_length(text: &str) -> usize {
    let (mut depth, mut at) = (1, 2);
    while depth > 0 && at < text.len() {
        match text.as_bytes()[at..] {
            [b'/', b'*', ..] => (depth, at) = (depth + 1, at + 2),
            [b'*', b'/', ..] => (depth, at) = (depth - 1, at + 2),
            _ => at += 1,
        }
    }
    at
}

/// The `$tag$` with which `text` starts.
fn dollar_tag(text: &str) -> Option<&str> {
    let name = text.strip_prefix('$').filter(|name| !name.starts_with(|letter: char| letter.is_ascii_digit()))?;
    let length = name.find(|letter| !is_letter(letter))?;
    name[length..].starts_with('$').then(|| &text[..length + 2])
}

/// Drops white space and comments. An unterminated token extends to the end.
pub(crate) fn split(sql: &str) -> Vec<Token> {
    let (mut tokens, mut at) = (Vec::<Token>::new(), 0);
    while let Some(first) = sql[at..].chars().next() {
        let rest = &sql[at..];
        let (kind, length) = if first.is_ascii_whitespace() {
            (None, 1)
        } else if rest.starts_with("--") {
            (None, rest.find(['\n', '\r']).unwrap_or(rest.len()))
        } else if rest.starts_with("/*") {
            (None, block_comment_length(rest))
        } else if first == '"' {
            let (content, length) = quoted_lengths(rest, false);
            (Some(Kind::Quoted(rest[1..=content].replace("\"\"", "\""))), length)
        } else if first == '\'' {
            let has_escapes = tokens.last().is_some_and(|last| last.span.end == at && last.is_any_of(&["e"]));
            let (content, length) = quoted_lengths(rest, has_escapes);
            (Some(Kind::Text(at + 1..at + 1 + content)), length)
        } else if let Some(tag) = dollar_tag(rest) {
            let end = rest[tag.len()..].find(tag).map_or(rest.len(), |content| tag.len() + content);
            (Some(Kind::Text(at + tag.len()..at + end)), rest.len().min(end + tag.len()))
        } else if is_letter(first) {
            let length = rest.find(|letter| !is_letter(letter) && letter != '$').unwrap_or(rest.len());
            (Some(Kind::Word(rest[..length].to_ascii_lowercase())), length)
        } else {
            (Some(Kind::Symbol(first)), 1)
        };
        tokens.extend(kind.map(|kind| Token { kind, span: at..at + length }));
        at += length;
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_names_and_comments_stay_whole() {
        let sql = "Ä\"a\"\"b\" -- x\n/* /* ' */ */ 'it''s\\' E'\\'é' $a$ $$ $a$ $1 'open";
        let texts = Vec::from_iter(split(sql).into_iter().map(|token| match token.kind {
            Kind::Word(name) | Kind::Quoted(name) => name,
            Kind::Text(content) => sql[content].to_owned(),
            Kind::Symbol(symbol) => symbol.to_string(),
        }));
        assert_eq!(texts, ["Ä", "a\"b", "it''s\\", "e", "\\'é", " $$ ", "$", "1", "open"]);
    }
}
