//! Splits a document into the tokens of PostgreSQL's default text search parser.
//!
//! Each `*_end` method tries one kind of token at an offset, and returns where it ends. A failed attempt that read far
//! ahead is remembered, which keeps the time linear.

use std::collections::VecDeque;

use unicode_normalization::char::is_combining_mark;

use crate::extended::text_search::{is_letter, is_space};

/// How many hosts are examined in a chain such as `a@b.cc@d.ee`.
const MAX_ADDRESS_CHAIN: usize = 8;

/// The kind of a token, with PostgreSQL's number for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    AsciiWord = 1,
    Word,
    WordWithDigits,
    Email,
    Url,
    Host,
    Scientific,
    Version,
    PartWithDigits,
    Part,
    AsciiPart,
    Blank,
    Tag,
    Protocol,
    CompoundWithDigits,
    AsciiCompound,
    Compound,
    UrlPath,
    File,
    Decimal,
    SignedInteger,
    UnsignedInteger,
    Entity,
}

impl Kind {
    /// Whether the following tokens repeat its text in parts.
    pub fn has_parts(self) -> bool {
        matches!(self, Kind::Url | Kind::Compound | Kind::AsciiCompound | Kind::CompoundWithDigits)
    }

    /// Whether it is a word of the document, and so has a position.
    pub fn is_indexed(self) -> bool {
        !matches!(self, Kind::Blank | Kind::Tag | Kind::Protocol | Kind::Entity)
    }
}

/// A piece of a document.
#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
}

/// The tokens of a document.
#[derive(Default)]
pub(super) struct Tokens<'a> {
    text: &'a str,
    at: usize,
    ready: VecDeque<Token<'a>>,
    /// Inside `<script>` or `<style>`, whose content is skipped.
    is_in_script: bool,
    no_host_before: usize,
    no_path_before: usize,
    no_comment_ends: bool,
}

fn is_alphanumeric(c: char) -> bool {
    c.is_ascii_digit() || is_letter(c)
}

fn continues_word(c: char) -> bool {
    is_alphanumeric(c) || is_combining_mark(c)
}

fn is_url_character(c: char) -> bool {
    c.is_ascii_graphic() && !"\"<>\\^`{|}".contains(c)
}

fn is_name_character(c: char) -> bool {
    is_alphanumeric(c) || ":_.-".contains(c)
}

/// Chooses among the kinds for ASCII letters, for other letters, and for letters with digits.
fn classify(word: &str, [ascii, other, with_digits]: [Kind; 3]) -> Kind {
    match word.bytes().any(|byte| byte.is_ascii_digit()) {
        true => with_digits,
        false if word.is_ascii() => ascii,
        false => other,
    }
}

impl<'a> Tokens<'a> {
    pub fn new(text: &'a str) -> Self {
        Tokens { text, ..Tokens::default() }
    }

    /// The byte at an offset, or zero at the end.
    fn byte(&self, at: usize) -> u8 {
        self.text.as_bytes().get(at).copied().unwrap_or(0)
    }

    fn is(&self, at: usize, accepts: impl Fn(char) -> bool) -> bool {
        self.text[at..].starts_with(accepts)
    }

    fn run_end(&self, at: usize, accepts: impl Fn(char) -> bool) -> usize {
        self.text[at..].find(|c| !accepts(c)).map_or(self.text.len(), |length| at + length)
    }

    fn digits_end(&self, at: usize) -> Option<usize> {
        Some(self.run_end(at, |c| c.is_ascii_digit())).filter(|end| *end > at)
    }

    /// The end of a separator that digits follow.
    fn digits_after(&self, at: usize, separator: u8) -> Option<usize> {
        (self.byte(at) == separator).then(|| self.digits_end(at + 1))?
    }

    fn emit(&mut self, kind: Kind, end: usize) {
        self.ready.push_back(Token { kind, text: &self.text[self.at..end] });
        self.at = end;
    }

    /// Emits a token whose parts will be emitted after it.
    fn emit_whole(&mut self, kind: Kind, end: usize) {
        self.ready.push_back(Token { kind, text: &self.text[self.at..end] });
    }

    fn read(&mut self, first: char) {
        let start = self.at;
        let found = match first {
            '<' => self.tag_end(start + 1).map(|end| (Kind::Tag, end)),
            _ if self.is_in_script => None,
            '0'..='9' => return self.read_unsigned(),
            _ if is_letter(first) => return self.read_word(),
            '-' | '+' => return self.read_signed(),
            '&' => self.entity_end(start + 1).map(|end| (Kind::Entity, end)),
            '/' => self.path_end(start + 1).map(|end| (Kind::File, end)),
            '~' => self.path_end(start).map(|end| (Kind::File, end)),
            '.' if matches!(self.byte(start + 1), b'.' | b'/') => self.path_end(start).map(|end| (Kind::File, end)),
            _ => None,
        };
        match found {
            Some((kind, end)) => self.emit(kind, end),
            None => self.read_blank(first.len_utf8()),
        }
    }

    fn read_blank(&mut self, first_length: usize) {
        let is_blank = |c| c != '<' && (self.is_in_script || !("-+&/".contains(c) || is_alphanumeric(c)));
        self.emit(Kind::Blank, self.run_end(self.at + first_length, is_blank));
    }

    fn exponent_end(&self, at: usize) -> Option<usize> {
        let digits = at + 1 + usize::from(matches!(self.byte(at + 1), b'+' | b'-'));
        matches!(self.byte(at), b'e' | b'E').then(|| self.digits_end(digits))?
    }

    /// The number whose integer part ends at `at`, if it has a fraction or an exponent.
    fn number(&self, at: usize) -> Option<(Kind, usize)> {
        let fraction = self.digits_after(at, b'.');
        let scientific = self.exponent_end(fraction.unwrap_or(at)).map(|end| (Kind::Scientific, end));
        let further = std::iter::successors(fraction, |end| self.digits_after(*end, b'.')).skip(1).last();
        further.map(|end| (Kind::Version, end)).or(scientific).or(fraction.map(|end| (Kind::Decimal, end)))
    }

    fn read_signed(&mut self) {
        let Some(end) = self.digits_end(self.at + 1) else { return self.read_blank(1) };
        match self.number(end).unwrap_or((Kind::SignedInteger, end)) {
            (Kind::Version, _) => self.emit(Kind::Blank, self.at + 1),
            (kind, end) => self.emit(kind, end),
        }
    }

    fn read_unsigned(&mut self) {
        let end = self.run_end(self.at, |c| c.is_ascii_digit());
        if self.exponent_end(end).is_none() && self.read_address() {
            return;
        }
        if let Some((kind, end)) = self.number(end) {
            return self.emit(kind, end);
        }
        if self.is(end, continues_word) {
            return self.read_word();
        }
        let file = if self.byte(end) == b'/' { self.path_end(end + 1) } else { None };
        self.emit(if file.is_some() { Kind::File } else { Kind::UnsignedInteger }, file.unwrap_or(end));
    }

    fn read_word(&mut self) {
        if self.read_address() {
            return;
        }
        let end = self.run_end(self.at, continues_word);
        let kind = classify(&self.text[self.at..end], [Kind::AsciiWord, Kind::Word, Kind::WordWithDigits]);
        let longer = match (kind, self.byte(end)) {
            (_, b'-') if self.part_end(end + 1).is_some() => return self.read_compound(end),
            (Kind::Word, _) => None,
            (_, b'@') => self.mail_host_end(end + 1, 0).map(|end| (Kind::Email, end)),
            (_, b'/') => self.path_end(end + 1).map(|end| (Kind::File, end)),
            (_, b'.') if self.starts_file_name(end + 1) => self.path_end(end + 1).map(|end| (Kind::File, end)),
            (Kind::AsciiWord, b':') if self.text[end..].starts_with("://") => Some((Kind::Protocol, end + 3)),
            _ => None,
        };
        let (kind, end) = longer.unwrap_or((kind, end));
        self.emit(kind, end);
    }

    /// The end of a part of a hyphenated word. Digits alone are not a part.
    fn part_end(&self, at: usize) -> Option<usize> {
        let end = self.is(at, is_alphanumeric).then(|| self.run_end(at, continues_word))?;
        (self.digits_end(at) != Some(end)).then_some(end)
    }

    fn read_compound(&mut self, first_end: usize) {
        let next = |end: &usize| (self.byte(*end) == b'-').then(|| self.part_end(end + 1))?;
        let ends: Vec<usize> = std::iter::successors(Some(first_end), next).collect();
        let last = ends[ends.len() - 1];
        let kinds = [Kind::AsciiCompound, Kind::Compound, Kind::CompoundWithDigits];
        self.emit_whole(classify(&self.text[self.at..last], kinds), last);
        for end in ends {
            self.emit(classify(&self.text[self.at..end], [Kind::AsciiPart, Kind::Part, Kind::PartWithDigits]), end);
            // A hyphen after the last part is not the sign of a number.
            if self.byte(end) == b'-' && self.is(end + 1, continues_word) {
                self.emit(Kind::Blank, end + 1);
            }
        }
    }

    /// Reads labels joined by `.`, `-` and `_`. Returns their end, and the end of the longest host among them: that
    /// ends in a dot and at least two letters, and may have a port.
    fn labels(&self, start: usize) -> (usize, Option<usize>) {
        let (mut end, mut host) = (self.run_end(start, |c| c.is_ascii_alphanumeric()), None);
        while end > start && b".-_".contains(&self.byte(end)) && self.byte(end + 1).is_ascii_alphanumeric() {
            let label_end = self.run_end(end + 1, |c| c.is_ascii_alphanumeric());
            let label = &self.text[end + 1..label_end];
            if self.byte(end) == b'.' && label.len() >= 2 && label.bytes().all(|byte| byte.is_ascii_alphabetic()) {
                host = Some(label_end);
            }
            end = label_end;
        }
        (end, host.map(|host| self.digits_after(host, b':').unwrap_or(host)))
    }

    /// The end of the host after an `@`, unless that host begins a number or another address.
    fn mail_host_end(&self, at: usize, depth: usize) -> Option<usize> {
        if depth == MAX_ADDRESS_CHAIN || self.digits_end(at).and_then(|end| self.exponent_end(end)).is_some() {
            return None;
        }
        let (end, host) = self.labels(at);
        host.filter(|_| self.byte(end) != b'@' || self.mail_host_end(end + 1, depth + 1).is_none())
    }

    /// Reads an e-mail address, a host or a URL, if one begins here.
    fn read_address(&mut self) -> bool {
        if self.at < self.no_host_before {
            return false;
        }
        let (end, host) = self.labels(self.at);
        let email = (end > self.at && self.byte(end) == b'@').then(|| self.mail_host_end(end + 1, 0)).flatten();
        match (email, host) {
            (Some(end), _) => self.emit(Kind::Email, end),
            (None, Some(host)) if self.byte(host) == b'/' && self.is(host + 1, is_url_character) => {
                let end = self.run_end(host, is_url_character);
                self.emit_whole(Kind::Url, end);
                self.emit(Kind::Host, host);
                self.emit(Kind::UrlPath, end);
            }
            (None, Some(host)) => self.emit(Kind::Host, host),
            (None, None) => {
                self.no_host_before = end;
                return false;
            }
        }
        true
    }

    fn starts_file_name(&self, at: usize) -> bool {
        self.is(at, |c| c.is_ascii_alphanumeric() || c == '_')
    }

    /// The end of the longest path whose next component begins at `at`.
    fn path_end(&mut self, mut at: usize) -> Option<usize> {
        if at < self.no_path_before && !self.starts_file_name(at) {
            return None;
        }
        let mut end = None;
        loop {
            if self.text[at..].starts_with("..") {
                at += 2;
                if at == self.text.len() || self.is(at, |c| c == '/' || is_space(c)) {
                    end = Some(at);
                }
            } else {
                let name = at + usize::from(matches!(self.byte(at), b'.' | b'~'));
                at = name;
                while self.starts_file_name(at + usize::from(at > name && self.byte(at) == b'.')) {
                    at = self.run_end(at + 1, |c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
                    end = Some(at);
                }
                // Two slashes in a row end the path.
                if at == name && !matches!(self.byte(name.saturating_sub(1)), b'.' | b'~') {
                    break;
                }
            }
            if self.byte(at) != b'/' {
                break;
            }
            at += 1;
        }
        if end.is_none() {
            self.no_path_before = at.saturating_sub(2);
        }
        end
    }

    /// The end of an entity whose name begins at `at`.
    fn entity_end(&self, at: usize) -> Option<usize> {
        let end = match (self.byte(at), self.byte(at + 1)) {
            (b'#', b'x' | b'X') => Some(self.run_end(at + 2, |c| c.is_ascii_hexdigit())).filter(|end| *end > at + 2)?,
            (b'#', _) => self.digits_end(at + 1)?,
            (b'a'..=b'z' | b'A'..=b'Z' | b':' | b'_', _) => self.run_end(at, is_name_character),
            _ => return None,
        };
        (self.byte(end) == b';').then_some(end + 1)
    }

    /// The end of a tag or comment whose `<` is just before `at`.
    fn tag_end(&mut self, at: usize) -> Option<usize> {
        let name = match &self.text.as_bytes()[at..] {
            [b'!', b'-', b'-', ..] if !self.no_comment_ends => {
                let end = self.text[at + 3..].find("-->").map(|length| at + length + 6);
                self.no_comment_ends = end.is_none();
                return end;
            }
            [b'!', b'd' | b'D', ..] | [b'?', b'x', ..] => return self.attributes_end(at + 2),
            [b'/', b'a'..=b'z' | b'A'..=b'Z', ..] => at + 1,
            [b'a'..=b'z' | b'A'..=b'Z' | b':' | b'_', ..] => at,
            _ => return None,
        };
        let end = self.run_end(name, is_name_character);
        if !self.is(end, |c| c == '>' || is_space(c)) {
            return self.text[end..].starts_with("/>").then_some(end + 2);
        }
        if ["script", "style"].iter().any(|known| self.text[name..end].eq_ignore_ascii_case(known)) {
            self.is_in_script = name == at;
        }
        self.attributes_end(end)
    }

    fn attributes_end(&self, at: usize) -> Option<usize> {
        let (mut characters, mut quote) = (self.text[at..].char_indices(), None);
        loop {
            match (characters.next()?, quote) {
                ((_, '\\'), Some(_)) => _ = characters.next(),
                ((_, c), Some(open)) => quote = quote.filter(|_| c != open),
                ((offset, '>'), None) => return Some(at + offset + 1),
                ((_, c @ ('\'' | '"')), None) => quote = Some(c),
                ((_, c), None) if c.is_ascii_alphanumeric() || is_space(c) || "=-_#/:.&?%~".contains(c) => {}
                _ => return None,
            }
        }
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        if self.ready.is_empty() {
            self.read(self.text[self.at..].chars().next()?);
        }
        self.ready.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt as _, SeedableRng};

    use super::*;

    const PIECES: &[&str] = &[
        "a", "com", "1", "e", "é", "\u{301}", ".", "-", "+", "_", "/", "~", "@", ":", "://", " ", "<", ">", "<!--",
        "-->", "<style", "&", "#", ";", "'", "\"", "\\",
    ];

    fn joined(text: &str) -> String {
        Tokens::new(text).filter(|token| !token.kind.has_parts()).map(|token| token.text).collect()
    }

    #[test]
    fn the_tokens_cover_the_text() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..20_000 {
            let text: String =
                (0..random.random_range(0..12)).flat_map(|_| PIECES.choose(&mut random)).copied().collect();
            assert_eq!(joined(&text), text);
        }
    }

    /// With quadratic time this would exceed the test's time limit.
    #[test]
    fn repetitive_text_takes_linear_time() {
        for piece in ["a_", "1.", "1-", "/.", "/~", "<!--", "<a '", "a.bc@", "&a"] {
            let text = piece.repeat(100_000);
            assert!(joined(&text) == text, "{piece}");
        }
    }
}
