//! Splits UTF-8 text into records. Unlike CSV libraries, it tells a quoted empty field from NULL, as COPY does.

use std::io::BufRead;

use crate::Error;

/// Bounds the memory that an unclosed quote can take. The text of the largest row is shorter.
const RECORD_BYTES_MAX: usize = 256 << 20;

/// One record, reused for the next.
#[derive(Debug, Default)]
pub(super) struct Record {
    /// The line on which it starts, counted from 1.
    pub(super) line: u64,
    /// A field has text outside its quotes, so the quotes may have been meant as text.
    pub(super) has_stray_quote: bool,
    text: String,
    /// For each field, its end in `text` and whether it had quotes.
    ends: Vec<(usize, bool)>,
}

impl Record {
    /// The fields; `None` is an empty one without quotes.
    pub(super) fn fields(&self) -> impl ExactSizeIterator<Item = Option<&str>> {
        let mut start = 0;
        self.ends.iter().map(move |&(end, is_quoted)| {
            let text = &self.text[std::mem::replace(&mut start, end)..end];
            (is_quoted || !text.is_empty()).then_some(text)
        })
    }

    /// Whether the fields hold nothing but white space.
    pub(super) fn is_blank(&self) -> bool {
        self.text.trim().is_empty()
    }
}

/// Reads records. Lines end with LF, CRLF or CR, in any mix.
pub(super) struct Records<R> {
    input: R,
    /// An ASCII character.
    delimiter: u8,
    line: u64,
    previous: u8,
}

impl<R: BufRead> Records<R> {
    pub(super) fn new(input: R, delimiter: u8) -> Self {
        Records { input, delimiter, line: 1, previous: 0 }
    }

    /// The next byte, and whether it is the LF of a CRLF.
    fn byte(&mut self) -> Result<Option<(u8, bool)>, Error> {
        let line = self.line;
        let buffer = self.input.fill_buf().map_err(|error| Error::Invalid(format!("line {line}: {error}")))?;
        let Some(&byte) = buffer.first() else { return Ok(None) };
        self.input.consume(1);
        let ends_crlf = (std::mem::replace(&mut self.previous, byte), byte) == (b'\r', b'\n');
        self.line += u64::from(matches!(byte, b'\r' | b'\n') && !ends_crlf);
        Ok(Some((byte, ends_crlf)))
    }

    /// Skips to the start of a line, ignoring quotes.
    pub(super) fn skip_to(&mut self, line: u64) -> Result<(), Error> {
        while self.line < line && self.byte()?.is_some() {}
        Ok(())
    }

    /// Reads the next record; `false` at the end of the input.
    pub(super) fn read(&mut self, record: &mut Record) -> Result<bool, Error> {
        let mut text = std::mem::take(&mut record.text).into_bytes();
        text.clear();
        record.ends.clear();
        record.line = self.line;
        record.has_stray_quote = false;
        let unclosed = |line: u64| {
            Error::Invalid(format!(
                "line {line}: a quote is not closed; put a value that contains quotes in quotes, and double its own"
            ))
        };
        let (mut start, mut in_quotes, mut had_quotes) = (0, false, false);
        loop {
            let follows_quote = had_quotes && self.previous == b'"';
            let Some((byte, ends_crlf)) = self.byte()? else {
                if in_quotes {
                    return Err(unclosed(record.line));
                } else if text.is_empty() && record.ends.is_empty() && !had_quotes {
                    return Ok(false);
                }
                break;
            };
            match byte {
                b'"' if in_quotes => in_quotes = false,
                _ if in_quotes => text.push(byte),
                // COPY opens quotes anywhere in a field. Tools that write other separators mean `5" disk` literally.
                b'"' if self.delimiter == b',' || had_quotes || text[start..].trim_ascii().is_empty() => {
                    record.has_stray_quote |= !follows_quote && !text[start..].trim_ascii().is_empty();
                    text.extend(follows_quote.then_some(b'"'));
                    (in_quotes, had_quotes) = (true, true);
                }
                b'\n' if ends_crlf => {}
                b'\r' | b'\n' => break,
                _ if byte == self.delimiter => {
                    record.ends.push((text.len(), std::mem::take(&mut had_quotes)));
                    start = text.len();
                }
                _ => {
                    record.has_stray_quote |= had_quotes && !byte.is_ascii_whitespace();
                    text.push(byte);
                }
            }
            if text.len() + record.ends.len() * size_of::<(usize, bool)>() > RECORD_BYTES_MAX {
                let too_long = Error::Invalid(format!("line {}: the row is too long", record.line));
                return Err(if in_quotes { unclosed(record.line) } else { too_long });
            }
        }
        record.ends.push((text.len(), had_quotes));
        record.text = String::from_utf8(text)
            .map_err(|_| Error::Invalid(format!("line {}: the text is not valid UTF-8", record.line)))?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use rand::prelude::*;

    use super::*;
    use crate::csv::decoding::Utf8Reader;

    #[test]
    fn records_match_the_csv_library_for_any_buffer_size() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..2000 {
            let delimiter = *b",;\t".choose(&mut rng).unwrap();
            let values = ["ä", "", "\\.", "\"x\r\n\n\\.,;\"", "\"\"\"\"", "\"\"", "\"a\"\"b\""];
            let mut line = |_| {
                let [one, other] = [(); 2].map(|()| values.choose(&mut rng).unwrap());
                format!("{one}{}{other}{}", char::from(delimiter), ["\n", "\r", "\r\n"].choose(&mut rng).unwrap())
            };
            let file: String = (0..4).map(&mut line).collect();
            let library =
                csv::ReaderBuilder::new().has_headers(false).delimiter(delimiter).from_reader(file.as_bytes());
            let input = BufReader::with_capacity(rng.random_range(1..9), file.as_bytes());
            let mut records = Records::new(Utf8Reader::new(input, encoding_rs::UTF_8), delimiter);
            let mut record = Record::default();
            for expected in library.into_records() {
                assert!(records.read(&mut record).unwrap());
                assert_eq!(
                    expected.unwrap(),
                    Vec::from_iter(record.fields().map(Option::unwrap_or_default)),
                    "{file:?}"
                );
            }
            assert!(!records.read(&mut record).unwrap());
        }
    }
}
