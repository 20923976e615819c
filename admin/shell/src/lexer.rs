//! Cuts SQL into tokens, for the splitter, completion and highlighting.
//!
//! The tokens of a text add up to that text. A string, quoted name or comment may stay open at the end of a line, and
//! then continues in the next text that the lexer is given. `standard_conforming_strings` is always on in Quorate.

/// The class of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Space,
    Comment,
    /// A keyword or an unquoted name.
    Word,
    Number,
    String,
    QuotedName,
    /// `::`, or any other single character.
    Symbol,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
}

impl Token<'_> {
    /// Whether it is this keyword or symbol.
    pub(crate) fn is(&self, text: &str) -> bool {
        matches!(self.kind, Kind::Word | Kind::Symbol) && self.text.eq_ignore_ascii_case(text)
    }

    /// Whether it is one of the keywords or symbols in a list that spaces separate.
    pub(crate) fn is_one_of(&self, list: &str) -> bool {
        list.split_ascii_whitespace().any(|text| self.is(text))
    }

    pub(crate) fn is_blank(&self) -> bool {
        matches!(self.kind, Kind::Space | Kind::Comment)
    }
}

/// A construct whose end has not been seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Open {
    String { has_escapes: bool },
    QuotedName,
    Dollar { tag: String },
    Comment { depth: usize },
}

/// A string constant that only spaces and line comments have followed. After a line end, a quote continues it.
#[derive(Clone, Copy, Debug)]
struct EndedString {
    has_escapes: bool,
    has_line_end: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Lexer {
    open: Option<Open>,
    ended_string: Option<EndedString>,
}

/// The tokens of a whole text, without spaces and comments.
pub(crate) fn significant(text: &str) -> impl Iterator<Item = Token<'_>> {
    Lexer::default().tokens(text).filter(|token| !token.is_blank())
}

/// Whether a byte may be in an unquoted name or in the name of a variable.
pub(crate) fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

fn count_while(bytes: &[u8], accepts: impl Fn(u8) -> bool) -> usize {
    bytes.iter().position(|byte| !accepts(*byte)).unwrap_or(bytes.len())
}

fn dollar_tag(text: &str) -> Option<&str> {
    let name = &text.as_bytes()[1..];
    let length = count_while(name, is_name_byte);
    (name.get(length) == Some(&b'$') && !name[0].is_ascii_digit()).then(|| &text[..length + 2])
}

impl Lexer {
    pub(crate) fn open(&self) -> Option<&Open> {
        self.open.as_ref()
    }

    pub(crate) fn tokens(mut self, mut text: &str) -> impl Iterator<Item = Token<'_>> {
        std::iter::from_fn(move || {
            let token = self.first_token(text)?;
            text = &text[token.text.len()..];
            Some(token)
        })
    }

    /// The token at the start of `text`. The caller passes the rest of the text next.
    pub(crate) fn first_token<'a>(&mut self, text: &'a str) -> Option<Token<'a>> {
        let bytes = text.as_bytes();
        let ended_string = self.ended_string;
        let mut ended = |kind, length| {
            let token = Token { kind, text: &text[..length] };
            self.ended_string = ended_string.filter(|_| token.is_blank()).map(|ended| EndedString {
                has_line_end: ended.has_line_end || token.text.contains(['\n', '\r']),
                ..ended
            });
            Some(token)
        };
        let (open, start) = match (self.open.take_if(|_| !bytes.is_empty()), bytes) {
            (_, []) => return None,
            (Some(open), _) => (open, 0),
            (_, [b'\'', ..]) => {
                let continued = ended_string.filter(|ended| ended.has_line_end);
                (Open::String { has_escapes: continued.is_some_and(|ended| ended.has_escapes) }, 1)
            }
            (_, [b'e' | b'E', b'\'', ..]) => (Open::String { has_escapes: true }, 2),
            (_, [b'"', ..]) => (Open::QuotedName, 1),
            (_, [b'/', b'*', ..]) => (Open::Comment { depth: 1 }, 2),
            (_, [b'$', ..]) => match dollar_tag(text) {
                Some(tag) => (Open::Dollar { tag: tag.to_owned() }, tag.len()),
                None => return ended(Kind::Symbol, 1),
            },
            (_, [b'-', b'-', ..]) => return ended(Kind::Comment, text.find(['\n', '\r']).unwrap_or(text.len())),
            (_, [b':', b':', ..]) => return ended(Kind::Symbol, 2),
            (_, [b'0'..=b'9', ..]) => {
                return ended(Kind::Number, count_while(bytes, |byte| byte.is_ascii_digit() || byte == b'.'));
            }
            (_, [first, ..]) if first.is_ascii_whitespace() => {
                return ended(Kind::Space, count_while(bytes, |byte| byte.is_ascii_whitespace()));
            }
            (_, [first, ..]) if is_name_byte(*first) => {
                return ended(Kind::Word, count_while(bytes, |byte| is_name_byte(byte) || byte == b'$'));
            }
            _ => return ended(Kind::Symbol, 1),
        };
        Some(self.continue_open(open, text, start))
    }

    fn continue_open<'a>(&mut self, mut open: Open, text: &'a str, start: usize) -> Token<'a> {
        let rest = &text.as_bytes()[start..];
        let (kind, length) = match &mut open {
            Open::String { has_escapes } => (Kind::String, quoted_length(rest, b'\'', *has_escapes)),
            Open::QuotedName => (Kind::QuotedName, quoted_length(rest, b'"', false)),
            Open::Dollar { tag } => (Kind::String, text[start..].find(tag.as_str()).map(|at| at + tag.len())),
            Open::Comment { depth } => (Kind::Comment, comment_length(rest, depth)),
        };
        self.ended_string = match open {
            Open::String { has_escapes } => Some(EndedString { has_escapes, has_line_end: false }),
            _ => None,
        };
        self.open = length.is_none().then_some(open);
        Token { kind, text: &text[..start + length.unwrap_or(rest.len())] }
    }
}

/// The length up to and including the closing quote.
pub(crate) fn quoted_length(bytes: &[u8], quote: u8, has_escapes: bool) -> Option<usize> {
    let mut at = 0;
    loop {
        at += match *bytes.get(at)? {
            b'\\' if has_escapes => 2,
            byte if byte != quote => 1,
            _ if bytes.get(at + 1) == Some(&quote) => 2,
            _ => return Some(at + 1),
        };
    }
}

fn comment_length(bytes: &[u8], depth: &mut usize) -> Option<usize> {
    let mut at = 0;
    while *depth > 0 {
        match bytes.get(at..at + 2)? {
            b"/*" => (*depth, at) = (*depth + 1, at + 2),
            b"*/" => (*depth, at) = (*depth - 1, at + 2),
            _ => at += 1,
        }
    }
    Some(at)
}
