//! The lines of COPY: text format with backslash escapes, and CSV.
//!
//! [`CopyReader`] takes the stream in arbitrary pieces and returns whole records. Each field is unescaped text, or
//! `None` for NULL. [`write_record`] writes a record. The caller checks the number and types of the columns.
//!
//! Lines end with LF or CRLF, in any mixture, or all end with CR; the first line decides. Any other line end that is
//! not quoted or escaped is an error: it may be data that its writer failed to escape.

use std::ops::Range;

use bytes::{BufMut, BytesMut};

use super::{Charset, FormatSettings};
use crate::error::{Error, SqlState};

/// A longer record, as after an unclosed quote, is refused with 54000 instead of being buffered without limit. No row
/// can be nearly as large.
pub(super) const RECORD_BYTES_MAX: usize = 64 << 20;

/// How a COPY stream is laid out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyOptions {
    /// The binary format, to which no other option applies.
    pub binary: bool,
    /// CSV instead of text.
    pub csv: bool,
    /// Between fields: tab in text, comma in CSV.
    pub delimiter: u8,
    /// The text for NULL: `\N` in text format, the empty string in CSV.
    pub null: String,
    /// Whether the first line holds names: skipped when reading, written by the caller.
    pub header: bool,
    /// CSV: around fields.
    pub quote: u8,
    /// CSV: before a quote within quotes.
    pub escape: u8,
    /// HEADER MATCH: the reader returns the header as a record, for the caller to compare.
    pub match_header: bool,
    /// ENCODING.
    pub encoding: Option<Charset>,
    /// `FORCE_QUOTE *`.
    pub force_quote_all: bool,
    /// `FORCE_NOT_NULL *`
    pub force_not_null_all: bool,
    /// `FORCE_NULL *`
    pub force_null_all: bool,
    /// CSV output: the columns whose values are always quoted.
    pub force_quote: Vec<String>,
    /// CSV input: the columns in which the unquoted NULL string is a value.
    pub force_not_null: Vec<String>,
    /// CSV input: the columns in which the quoted NULL string is NULL too.
    pub force_null: Vec<String>,
    /// Input: the text of a field that stands for the column's default.
    pub default: Option<String>,
    /// Input: ON_ERROR ignore, which skips the rows with a value that does not fit its type.
    pub skips_invalid_rows: bool,
    /// The most rows that may be skipped.
    pub reject_limit: Option<u64>,
    /// How skipped rows are reported.
    pub verbosity: CopyVerbosity,
}

/// LOG_VERBOSITY.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyVerbosity {
    /// No notice.
    Silent,
    /// One notice with the number of skipped rows.
    #[default]
    Default,
    /// Also a notice for each skipped row.
    Verbose,
}

impl CopyOptions {
    /// The text format.
    pub fn text() -> Self {
        Self { delimiter: b'\t', null: "\\N".to_owned(), quote: b'"', escape: b'"', ..Self::default() }
    }

    /// CSV.
    pub fn csv() -> Self {
        Self { csv: true, delimiter: b',', null: String::new(), ..Self::text() }
    }

    /// The encoding of the stream. As in PostgreSQL, text inside binary values is always in the client's encoding.
    pub fn charset(&self, settings: &FormatSettings) -> Charset {
        self.encoding.filter(|_| !self.binary).unwrap_or(settings.client_encoding)
    }

    fn is_default(&self, field: &[u8]) -> bool {
        self.default.as_ref().is_some_and(|marker| marker.as_bytes() == field)
    }

    /// Checks that the options are compatible.
    ///
    /// # Errors
    /// 22023 or 0A000, as PostgreSQL reports them.
    pub fn check(&self) -> Result<(), Error> {
        let bad = |message: &str| Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        let unsupported = |message: &str| Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        if matches!(self.delimiter, b'\n' | b'\r') {
            return bad("COPY delimiter cannot be newline or carriage return");
        }
        if self.null.contains(['\n', '\r']) {
            return bad("COPY null representation cannot use newline or carriage return");
        }
        if !self.csv
            && (self.delimiter.is_ascii_lowercase()
                || self.delimiter.is_ascii_digit()
                || matches!(self.delimiter, b'\\' | b'.'))
        {
            return bad(&format!("COPY delimiter cannot be \"{}\"", char::from(self.delimiter)));
        }
        if self.csv && self.delimiter == self.quote {
            return bad("COPY delimiter and quote must be different");
        }
        if self.null.as_bytes().contains(&self.delimiter) {
            return unsupported("COPY delimiter must not appear in the NULL specification");
        }
        if self.csv && self.null.as_bytes().contains(&self.quote) {
            return unsupported("CSV quote character must not appear in the NULL specification");
        }
        let Some(default) = &self.default else { return Ok(()) };
        if default.contains(['\n', '\r']) {
            return bad("COPY default representation cannot use newline or carriage return");
        }
        if default.bytes().any(|byte| byte == self.delimiter || (self.csv && byte == self.quote)) {
            return unsupported("COPY delimiter and quote must not appear in the DEFAULT specification");
        }
        if *default == self.null {
            return unsupported("NULL specification and DEFAULT specification cannot be the same");
        }
        Ok(())
    }
}

/// How the lines of a stream end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineEnd {
    /// With or without a carriage return before it.
    Lf,
    Cr,
}

/// Turns a stream into records.
#[derive(Debug)]
pub struct CopyReader {
    options: CopyOptions,
    input: Vec<u8>,
    /// The start of the input that has not been returned yet.
    start: usize,
    /// How far the unfinished record has been scanned, and whether that position is within quotes.
    scanned: usize,
    in_quotes: bool,
    /// `None` until the first line has ended.
    line_end: Option<LineEnd>,
    skip_header: bool,
    finished: bool,
    line: u64,
    text: String,
    fields: Vec<Option<Range<usize>>>,
    /// The fields that are the DEFAULT marker.
    defaults: Vec<usize>,
}

/// The fields of one record.
#[derive(Debug)]
pub struct Record<'a> {
    text: &'a str,
    fields: &'a [Option<Range<usize>>],
    defaults: &'a [usize],
}

impl<'a> Record<'a> {
    /// How many fields there are.
    pub fn len(&self) -> usize {
        self.fields.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Whether it is a single field without text.
    pub fn is_blank(&self) -> bool {
        self.fields.len() == 1 && self.text.is_empty()
    }

    /// The fields that select their columns' defaults.
    pub fn defaults(&self) -> &'a [usize] {
        self.defaults
    }

    /// A field's text; `None` for NULL.
    pub fn get(&self, field: usize) -> Option<&'a str> {
        self.fields[field].as_ref().map(|range| &self.text[range.clone()])
    }
}

impl CopyReader {
    /// A reader at the start of a stream.
    pub fn new(options: CopyOptions) -> Self {
        let skip_header = options.header && !options.match_header;
        Self {
            options,
            input: Vec::new(),
            start: 0,
            scanned: 0,
            in_quotes: false,
            line_end: None,
            skip_header,
            finished: false,
            line: 0,
            text: String::new(),
            fields: Vec::new(),
            defaults: Vec::new(),
        }
    }

    /// Appends the next piece of the stream. Input after an end marker (`\.`) is ignored.
    pub fn push(&mut self, data: &[u8]) {
        if self.finished {
            return;
        }
        if self.start > 0 {
            self.input.drain(..self.start);
            self.scanned -= self.start;
            self.start = 0;
        }
        self.input.extend_from_slice(data);
    }

    /// The number of the last line returned, from 1, for error contexts such as `COPY t, line 3`.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// Whether the end marker has been read.
    pub fn is_finished(&self) -> bool {
        self.finished
    }

    /// The number of buffered bytes that do not form a whole record yet.
    pub fn buffered(&self) -> usize {
        self.input.len() - self.start
    }

    /// The next whole record; `None` when more input is needed, or at the end marker.
    ///
    /// # Errors
    /// 22P04 for a malformed record, 22021 for invalid UTF-8, 54000 for a record that is too long.
    pub fn next_record(&mut self) -> Result<Option<Record<'_>>, Error> {
        loop {
            let Some(end) = self.find_end()? else { return Ok(None) };
            let Some(next) = self.skip_line_end(end, false)? else { return Ok(None) };
            if self.take_line(self.start..end, next)? {
                return Ok(Some(Record { text: &self.text, fields: &self.fields, defaults: &self.defaults }));
            }
            if self.finished {
                return Ok(None);
            }
        }
    }

    /// Returns the last record if it lacks a line end. Call it at the end of the stream, after `next_record` has
    /// returned `None`.
    ///
    /// # Errors
    /// As [`CopyReader::next_record`]; 22P04 `unterminated CSV quoted field`.
    pub fn finish(&mut self) -> Result<Option<Record<'_>>, Error> {
        if self.finished || self.start == self.input.len() {
            return Ok(None);
        }
        if self.in_quotes {
            return Err(bad_format("unterminated CSV quoted field"));
        }
        let length = self.input.len();
        // A carriage return at the very end was waiting for the byte after it.
        let end = self.find_end()?;
        if let Some(end) = end {
            self.skip_line_end(end, true)?;
        }
        let whole = self.take_line(self.start..end.unwrap_or(length), length)?;
        Ok(whole.then_some(Record { text: &self.text, fields: &self.fields, defaults: &self.defaults }))
    }

    /// Checks the line end at `at` and returns where the next line starts; `None` if that depends on input to come.
    fn skip_line_end(&mut self, at: usize, is_last_input: bool) -> Result<Option<usize>, Error> {
        let (found, length) = match (self.input[at], self.line_end, self.input.get(at + 1)) {
            (b'\n', ..) => (LineEnd::Lf, 1),
            (_, Some(LineEnd::Cr), _) => (LineEnd::Cr, 1),
            (_, _, Some(b'\n')) => (LineEnd::Lf, 2),
            (_, _, None) if !is_last_input => return Ok(None),
            _ => (LineEnd::Cr, 1),
        };
        if *self.line_end.get_or_insert(found) != found {
            self.line += 1;
            return Err(mixed_line_ends(found, self.options.csv));
        }
        Ok(Some(at + length))
    }

    /// The offset of the line feed or carriage return that ends the record.
    fn find_end(&mut self) -> Result<Option<usize>, Error> {
        if self.finished {
            return Ok(None);
        }
        let input = &self.input;
        let mut at = self.scanned;
        let found = if self.options.csv {
            let (quote, escape) = (self.options.quote, self.options.escape);
            loop {
                let Some(byte) = input.get(at) else { break None };
                if self.in_quotes && escape != quote && *byte == escape {
                    // The next byte belongs to the escape sequence, so wait until it has arrived.
                    if at + 1 == input.len() {
                        break None;
                    }
                    at += 2;
                    continue;
                }
                if *byte == quote {
                    self.in_quotes = !self.in_quotes;
                } else if matches!(byte, b'\n' | b'\r') && !self.in_quotes {
                    break Some(at);
                }
                at += 1;
            }
        } else {
            loop {
                let rest = &input[at..];
                let Some(offset) = memchr::memchr3(b'\n', b'\r', b'\\', rest) else {
                    at = input.len();
                    break None;
                };
                at += offset;
                if input[at] != b'\\' {
                    break Some(at);
                }
                // An escaped line feed or carriage return belongs to the field.
                if at + 1 == input.len() {
                    break None;
                }
                at += 2;
            }
        };
        self.scanned = found.unwrap_or(at);
        if found.is_none() && input.len() - self.start > RECORD_BYTES_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "a line of COPY data is too long"));
        }
        Ok(found)
    }

    /// Splits one line. Returns `false` for the header and the end marker, which are not records.
    fn take_line(&mut self, range: Range<usize>, next: usize) -> Result<bool, Error> {
        self.line += 1;
        self.start = next;
        self.scanned = next;
        let line = &self.input[range];
        if line == b"\\." {
            self.finished = true;
            return Ok(false);
        }
        if std::mem::take(&mut self.skip_header) {
            return Ok(false);
        }
        let mut bytes = std::mem::take(&mut self.text).into_bytes();
        bytes.clear();
        self.fields.clear();
        self.defaults.clear();
        if self.options.csv {
            split_csv(line, &self.options, &mut bytes, &mut self.fields, &mut self.defaults)?;
        } else {
            split_text(line, &self.options, &mut bytes, &mut self.fields, &mut self.defaults)?;
        }
        let invalid = |byte: u8| {
            Error::new(
                SqlState::CHARACTER_NOT_IN_REPERTOIRE,
                format!("invalid byte sequence for encoding \"UTF8\": 0x{byte:02x}"),
            )
        };
        if bytes.contains(&0) {
            return Err(invalid(0));
        }
        self.text = String::from_utf8(bytes).map_err(|e| invalid(e.as_bytes()[e.utf8_error().valid_up_to()]))?;
        // Escapes can split a character across fields, so each field must be valid UTF-8 by itself.
        let borders = self
            .fields
            .iter()
            .flatten()
            .all(|f| self.text.is_char_boundary(f.start) && self.text.is_char_boundary(f.end));
        if borders { Ok(true) } else { Err(invalid(self.text.as_bytes()[0])) }
    }
}

#[cold]
pub(super) fn bad_format(message: &str) -> Error {
    Error::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}

#[cold]
fn mixed_line_ends(found: LineEnd, csv: bool) -> Error {
    let (name, escape) = if found == LineEnd::Lf { ("newline", "\\n") } else { ("carriage return", "\\r") };
    let (kind, remedy) =
        if csv { ("unquoted", "quoted CSV field".to_owned()) } else { ("literal", format!("\"{escape}\"")) };
    bad_format(&format!("{kind} {name} found in data"))
        .with_detail("Lines must all end with LF or CRLF, or all end with CR.")
        .with_hint(format!("Use {remedy} to represent {name}."))
}

fn split_text(
    line: &[u8],
    options: &CopyOptions,
    out: &mut Vec<u8>,
    fields: &mut Vec<Option<Range<usize>>>,
    defaults: &mut Vec<usize>,
) -> Result<(), Error> {
    let mut rest = line;
    loop {
        // The end of the field in the raw line: a delimiter that no backslash precedes.
        let (mut from, mut escaped) = (0, false);
        let end = loop {
            let found = rest.get(from..).and_then(|tail| memchr::memchr2(options.delimiter, b'\\', tail));
            match found.map(|offset| from + offset) {
                Some(at) if rest[at] == b'\\' => (from, escaped) = (at + 2, true),
                end => break end.unwrap_or(rest.len()),
            }
        };
        let raw = &rest[..end];
        let start = out.len();
        defaults.extend(options.is_default(raw).then_some(fields.len()));
        if raw == options.null.as_bytes() {
            fields.push(None);
        } else {
            if escaped {
                unescape(raw, out)
            } else {
                out.extend_from_slice(raw)
            }
            fields.push(Some(start..out.len()));
        }
        if end == rest.len() {
            return Ok(());
        }
        rest = &rest[end + 1..];
    }
}

/// Decodes `\t` and the like, octal `\ooo` and hexadecimal `\xhh`. Any other escaped character stands for itself.
fn unescape(raw: &[u8], out: &mut Vec<u8>) {
    let mut rest = raw;
    while let Some((&byte, tail)) = rest.split_first() {
        rest = tail;
        if byte != b'\\' {
            out.push(byte);
            continue;
        }
        let Some((&escape, tail)) = rest.split_first() else {
            // A backslash at the very end stands for itself.
            out.push(b'\\');
            return;
        };
        rest = tail;
        let digits = |from: &[u8], base: u32, most: usize| {
            let count = from.iter().take(most).take_while(|b| char::from(**b).is_digit(base)).count();
            let value = from[..count].iter().fold(0, |n, b| n * base + char::from(*b).to_digit(base).unwrap_or(0));
            (count, value as u8)
        };
        match escape {
            b'b' => out.push(8),
            b'f' => out.push(12),
            b'n' => out.push(b'\n'),
            b'r' => out.push(b'\r'),
            b't' => out.push(b'\t'),
            b'v' => out.push(11),
            b'0'..=b'7' => {
                let (more, value) = digits(rest, 8, 2);
                out.push((u32::from(escape - b'0') * 8u32.pow(more as u32) + u32::from(value)) as u8);
                rest = &rest[more..];
            }
            b'x' => match digits(rest, 16, 2) {
                (0, _) => out.push(b'x'),
                (count, value) => {
                    out.push(value);
                    rest = &rest[count..];
                }
            },
            other => out.push(other),
        }
    }
}

fn split_csv(
    line: &[u8],
    options: &CopyOptions,
    out: &mut Vec<u8>,
    fields: &mut Vec<Option<Range<usize>>>,
    defaults: &mut Vec<usize>,
) -> Result<(), Error> {
    let mut at = 0;
    loop {
        let start = out.len();
        let (mut quoted, mut in_quotes) = (false, false);
        while let Some(&byte) = line.get(at) {
            if in_quotes {
                at += 1;
                if byte == options.escape
                    && line.get(at).is_some_and(|next| *next == options.quote || *next == options.escape)
                {
                    out.push(line[at]);
                    at += 1;
                } else if byte == options.quote {
                    in_quotes = false;
                } else {
                    out.push(byte);
                }
            } else if byte == options.delimiter {
                break;
            } else {
                at += 1;
                if byte == options.quote {
                    (quoted, in_quotes) = (true, true);
                } else {
                    out.push(byte);
                }
            }
        }
        if in_quotes {
            return Err(bad_format("unterminated CSV quoted field"));
        }
        defaults.extend((!quoted && options.is_default(&out[start..])).then_some(fields.len()));
        let null = !quoted && out[start..] == *options.null.as_bytes();
        fields.push((!null).then_some(start..out.len()));
        if at == line.len() {
            return Ok(());
        }
        at += 1;
    }
}

/// Appends one record with its line feed. Fields are the text of values, `None` for NULL. In CSV, a field is
/// always quoted if its entry in `quoted` exists and is true.
pub fn write_record<'a>(
    fields: impl IntoIterator<Item = Option<&'a str>>,
    quoted: &[bool],
    options: &CopyOptions,
    out: &mut BytesMut,
) {
    let start = out.len();
    let mut count = 0;
    for field in fields {
        if count > 0 {
            out.put_u8(options.delimiter);
        }
        count += 1;
        match field {
            None => out.put_slice(options.null.as_bytes()),
            Some(text) if options.csv => write_csv_field(text, quoted.get(count - 1) == Some(&true), options, out),
            Some(text) => write_text_field(text, options.delimiter, out),
        }
    }
    // A lone \. would end the stream.
    if options.csv && count == 1 && &out[start..] == b"\\." {
        out.truncate(start);
        out.put_u8(options.quote);
        out.put_slice(b"\\.");
        out.put_u8(options.quote);
    }
    out.put_u8(b'\n');
}

fn write_text_field(text: &str, delimiter: u8, out: &mut BytesMut) {
    let mut plain = 0;
    let bytes = text.as_bytes();
    for (at, byte) in bytes.iter().enumerate() {
        let escape = match byte {
            8 => b'b',
            12 => b'f',
            b'\n' => b'n',
            b'\r' => b'r',
            b'\t' => b't',
            11 => b'v',
            b'\\' => b'\\',
            other if *other == delimiter => delimiter,
            _ => continue,
        };
        out.put_slice(&bytes[plain..at]);
        out.put_slice(&[b'\\', escape]);
        plain = at + 1;
    }
    out.put_slice(&bytes[plain..]);
}

fn write_csv_field(text: &str, is_forced: bool, options: &CopyOptions, out: &mut BytesMut) {
    let bytes = text.as_bytes();
    let special = |byte: &u8| *byte == options.delimiter || *byte == options.quote || matches!(byte, b'\n' | b'\r');
    if !is_forced && text != options.null && !bytes.iter().any(special) {
        out.put_slice(bytes);
        return;
    }
    out.put_u8(options.quote);
    for byte in bytes {
        if *byte == options.quote || *byte == options.escape {
            out.put_u8(options.escape);
        }
        out.put_u8(*byte);
    }
    out.put_u8(options.quote);
}

#[cfg(test)]
mod tests;
