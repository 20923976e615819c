//! The options of `ts_headline`, written as `MaxWords=10, StartSel="<em>"`.

use crate::error::{Error, SqlState};

/// How a headline is chosen and marked up.
pub(super) struct Options {
    pub min_words: i64,
    pub max_words: i64,
    /// A headline should not begin or end with a word of at most this many bytes.
    pub short_word: i64,
    pub max_fragments: i64,
    pub highlight_all: bool,
    pub start: String,
    pub stop: String,
    pub delimiter: String,
}

/// Reads a name or a value, which ends with its closing quote or before a space or `end`.
fn read_item(rest: &mut &str, end: char) -> Option<String> {
    *rest = rest.trim_ascii_start();
    let first = rest.chars().next()?;
    let prefix = usize::from(rest.starts_with("E'"));
    let Some(quote) = rest[prefix..].chars().next().filter(|c| matches!(c, '"' | '\'')) else {
        let is_end = |c: char| c == end || c.is_ascii_whitespace();
        let length = rest[first.len_utf8()..].find(is_end).map_or(rest.len(), |length| length + first.len_utf8());
        let (item, following) = rest.split_at(length);
        *rest = following;
        return Some(item.to_owned());
    };
    let (mut item, mut characters) = (String::new(), rest[prefix + 1..].chars());
    loop {
        let c = characters.next()?;
        if (c == quote || (c == '\\' && quote == '\'')) && characters.as_str().starts_with(c) {
            characters.next();
        } else if c == quote {
            *rest = characters.as_str();
            return Some(item);
        }
        item.push(c);
    }
}

fn read_pair(rest: &mut &str) -> Option<(String, String)> {
    let name = read_item(rest, '=')?;
    *rest = rest.trim_ascii_start().strip_prefix('=')?;
    Some((name, read_item(rest, ',')?))
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

impl Options {
    /// Errors: 42601 for a malformed list, 22P02 for a malformed number, and 22023 for an unknown or invalid option.
    pub fn parse(text: &str) -> Result<Options, Error> {
        let mut options = Options {
            min_words: 15,
            max_words: 35,
            short_word: 3,
            max_fragments: 0,
            highlight_all: false,
            start: "<b>".to_owned(),
            stop: "</b>".to_owned(),
            delimiter: " ... ".to_owned(),
        };
        let mut rest = text;
        loop {
            rest = rest.trim_start_matches(|c: char| c == ',' || c.is_ascii_whitespace());
            if rest.is_empty() {
                return options.validate().map(|()| options);
            }
            let malformed = || Error::syntax(format!("invalid parameter list format: \"{text}\""));
            let (name, value) = read_pair(&mut rest).ok_or_else(malformed)?;
            options.set(&name, value)?;
        }
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), Error> {
        let number = || value.trim().parse::<i32>().map(i64::from).map_err(|_| Error::invalid_input("integer", &value));
        match name.to_ascii_lowercase().as_str() {
            "minwords" => self.min_words = number()?,
            "maxwords" => self.max_words = number()?,
            "shortword" => self.short_word = number()?,
            "maxfragments" => self.max_fragments = number()?,
            "highlightall" => {
                self.highlight_all =
                    ["1", "on", "true", "t", "y", "yes"].iter().any(|it| value.eq_ignore_ascii_case(it));
            }
            "startsel" => self.start = value,
            "stopsel" => self.stop = value,
            "fragmentdelimiter" => self.delimiter = value,
            _ => return Err(invalid(format!("unrecognized headline parameter: \"{name}\""))),
        }
        Ok(())
    }

    fn validate(&self) -> Result<(), Error> {
        Err(invalid(match self {
            _ if [&self.start, &self.stop, &self.delimiter].iter().any(|it| it.len() > i16::MAX as usize) => {
                "StartSel, StopSel and FragmentDelimiter must be shorter than 32768 bytes"
            }
            _ if self.highlight_all => return Ok(()),
            _ if self.min_words >= self.max_words => "MinWords should be less than MaxWords",
            _ if self.min_words <= 0 => "MinWords should be positive",
            _ if self.short_word < 0 => "ShortWord should be >= 0",
            _ if self.max_fragments < 0 => "MaxFragments should be >= 0",
            _ => return Ok(()),
        }))
    }
}
