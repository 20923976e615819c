//! The binary format of COPY: a header, rows of length-prefixed fields, and a trailer.
//!
//! [`BinaryReader`] takes the stream in arbitrary pieces. It allocates only for bytes that have arrived, never for a
//! length that the stream announces. The caller decodes the fields.

use std::ops::Range;

use super::copy::{RECORD_BYTES_MAX, bad_format};
use crate::error::{Error, SqlState};

/// The signature, no flags, and an empty header extension.
pub const HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";

/// A field count of -1.
pub const TRAILER: &[u8] = b"\xff\xff";

const SIGNATURE_BYTES: usize = 11;
const WITH_OIDS: i32 = 1 << 16;

/// The part of the stream that comes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Header,
    /// This many bytes of the header extension, which are ignored.
    Extension(usize),
    FieldCount,
    Field,
    /// The trailer has been read.
    End,
}

/// Splits a stream into rows.
#[derive(Debug)]
pub struct BinaryReader {
    columns: usize,
    input: Vec<u8>,
    /// Where the current row starts in `input`.
    start: usize,
    /// The bytes after `start` that have been parsed.
    parsed: usize,
    expected: Expected,
    /// Relative to `start`.
    fields: Vec<Option<Range<usize>>>,
    line: u64,
}

impl BinaryReader {
    /// A reader at the start of a stream whose rows must have this many fields.
    pub fn new(columns: usize) -> BinaryReader {
        let expected = Expected::Header;
        BinaryReader { columns, input: Vec::new(), start: 0, parsed: 0, expected, fields: Vec::new(), line: 0 }
    }

    /// Appends the next piece of the stream.
    pub fn push(&mut self, data: &[u8]) {
        self.input.drain(..std::mem::take(&mut self.start));
        self.input.extend_from_slice(data);
    }

    /// The number of the current row, from 1; 0 within the header.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// The ordinal of the field that is being read, for the context of an error.
    pub fn current_field(&self) -> Option<usize> {
        (self.expected == Expected::Field).then_some(self.fields.len())
    }

    /// A field of the row that [`BinaryReader::next_row`] found; `None` for NULL.
    pub fn field(&self, field: usize) -> Option<&[u8]> {
        self.fields[field].clone().map(|range| &self.input[self.start..][range])
    }

    /// Advances to the next row; `false` if more input is needed, or after the trailer.
    ///
    /// # Errors
    /// 22P04 for a malformed stream, 54000 for a row that is too long.
    pub fn next_row(&mut self) -> Result<bool, Error> {
        loop {
            if self.expected != Expected::Field {
                self.start += std::mem::take(&mut self.parsed);
            }
            let rest = &self.input[self.start + self.parsed..];
            let (length, next) = match self.expected {
                Expected::Header => match extension_length(rest)? {
                    Some(length) => (HEADER.len(), Expected::Extension(length)),
                    None => return Ok(false),
                },
                Expected::Extension(left) if left <= rest.len() => (left, Expected::FieldCount),
                Expected::Extension(_) if rest.is_empty() => return Ok(false),
                Expected::Extension(left) => (rest.len(), Expected::Extension(left - rest.len())),
                Expected::FieldCount => {
                    let Some(count) = rest.first_chunk().copied().map(i16::from_be_bytes) else { return Ok(false) };
                    self.line += 1;
                    if count != -1 && usize::try_from(count) != Ok(self.columns) {
                        return Err(bad_format(&format!("row field count is {count}, expected {}", self.columns)));
                    }
                    self.fields.clear();
                    (2, if count == -1 { Expected::End } else { Expected::Field })
                }
                Expected::Field if self.fields.len() == self.columns => {
                    self.expected = Expected::FieldCount;
                    return Ok(true);
                }
                Expected::Field => {
                    let length = match integer_at(rest, 0) {
                        None => return Ok(false),
                        Some(-1) => None,
                        Some(length) => Some(usize::try_from(length).map_err(|_| bad_format("invalid field size"))?),
                    };
                    let size = 4 + length.unwrap_or(0);
                    if self.parsed + size > RECORD_BYTES_MAX {
                        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "a row of COPY data is too long"));
                    }
                    if size > rest.len() {
                        return Ok(false);
                    }
                    self.fields.push(length.map(|_| self.parsed + 4..self.parsed + size));
                    (size, Expected::Field)
                }
                Expected::End if rest.is_empty() => return Ok(false),
                Expected::End => return Err(bad_format("received copy data after EOF marker")),
            };
            self.parsed += length;
            self.expected = next;
        }
    }

    /// Checks the end of the stream, after [`BinaryReader::next_row`] gave `false`. As in PostgreSQL, the trailer may
    /// be missing: some drivers send none.
    ///
    /// # Errors
    /// 22P04 if the stream ends within the header or a row.
    pub fn finish(&self) -> Result<(), Error> {
        let left = self.input.len() - self.start - self.parsed;
        Err(match self.expected {
            Expected::FieldCount | Expected::End if left == 0 => return Ok(()),
            Expected::Header if left < SIGNATURE_BYTES => unknown_signature(),
            Expected::Header if left < SIGNATURE_BYTES + 4 => invalid_header("missing flags"),
            Expected::Header => invalid_header("missing length"),
            Expected::Extension(_) => invalid_header("wrong length"),
            _ => bad_format("unexpected EOF in COPY data"),
        })
    }
}

fn integer_at(bytes: &[u8], at: usize) -> Option<i32> {
    bytes.get(at..)?.first_chunk().copied().map(i32::from_be_bytes)
}

/// Checks the fixed part of the header; `None` while it is incomplete.
fn extension_length(header: &[u8]) -> Result<Option<usize>, Error> {
    if header.iter().zip(&HEADER[..SIGNATURE_BYTES]).any(|(found, expected)| found != expected) {
        return Err(unknown_signature());
    }
    let Some(flags) = integer_at(header, SIGNATURE_BYTES) else { return Ok(None) };
    if flags & WITH_OIDS != 0 {
        return Err(invalid_header("WITH OIDS"));
    }
    if flags >> 16 != 0 {
        return Err(bad_format("unrecognized critical flags in COPY file header"));
    }
    let length = integer_at(header, SIGNATURE_BYTES + 4).map(usize::try_from);
    length.transpose().map_err(|_| invalid_header("missing length"))
}

fn unknown_signature() -> Error {
    bad_format("COPY file signature not recognized")
}

fn invalid_header(cause: &str) -> Error {
    bad_format(&format!("invalid COPY file header ({cause})"))
}

#[cfg(test)]
mod tests {
    use bytes::BufMut as _;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    type Rows = Vec<Vec<Option<Vec<u8>>>>;

    fn read<'a>(columns: usize, pieces: impl IntoIterator<Item = &'a [u8]>) -> Result<Rows, Error> {
        let (mut reader, mut rows) = (BinaryReader::new(columns), Rows::new());
        for piece in pieces {
            reader.push(piece);
            while reader.next_row()? {
                rows.push((0..columns).map(|field| reader.field(field).map(<[u8]>::to_vec)).collect());
            }
        }
        reader.finish().map(|()| rows)
    }

    /// Random rows, their stream, and the offsets at which the header and each row end.
    fn sample(rng: &mut StdRng, columns: usize) -> (Rows, Vec<u8>, Vec<usize>) {
        let mut data = HEADER[..SIGNATURE_BYTES].to_vec();
        let extension = rng.random_range(0..4);
        data.put_u32(rng.random::<u16>().into());
        data.put_u32(extension);
        data.put_bytes(0xff, extension as usize);
        let (mut rows, mut ends) = (Rows::new(), vec![data.len()]);
        for _ in 0..rng.random_range(0..5) {
            let mut field = || rng.random_bool(0.8).then(|| vec![rng.random(); rng.random_range(0..6)]);
            let row: Vec<_> = (0..columns).map(|_| field()).collect();
            data.put_u16(columns as u16);
            for field in &row {
                data.put_i32(field.as_ref().map_or(-1, |bytes| bytes.len() as i32));
                data.put_slice(field.as_deref().unwrap_or_default());
            }
            rows.push(row);
            ends.push(data.len());
        }
        data.put_slice(TRAILER);
        (rows, data, ends)
    }

    #[test]
    fn a_stream_may_be_split_at_any_byte_and_end_only_between_rows() {
        for seed in 0..300 {
            let (mut rng, columns) = (StdRng::seed_from_u64(seed), seed as usize % 4);
            let (rows, data, ends) = sample(&mut rng, columns);
            assert_eq!(read(columns, data.chunks(1)).as_ref(), Ok(&rows), "seed {seed}");
            for cut in 0..data.len() {
                let (head, tail) = data.split_at(cut);
                assert_eq!(read(columns, [head, tail]).as_ref(), Ok(&rows), "seed {seed}, split at {cut}");
                let whole_rows = ends.iter().position(|end| *end == cut).map(|count| rows[..count].to_vec());
                assert_eq!(
                    read(columns, head.chunks(rng.random_range(1..20))).map_err(|error| error.code),
                    whole_rows.ok_or(SqlState::BAD_COPY_FILE_FORMAT),
                    "seed {seed}, truncated at {cut}"
                );
            }
        }
    }

    #[test]
    fn a_damaged_stream_has_one_outcome_however_it_is_split() {
        for seed in 0..3000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let (_, mut data, _) = sample(&mut rng, 2);
            let at = rng.random_range(0..data.len());
            data[at] = rng.random();
            assert_eq!(read(2, data.chunks(rng.random_range(1..9))), read(2, [&data[..]]), "seed {seed}");
        }
    }

    #[test]
    fn errors_describe_the_invalid_input() {
        let signature = &HEADER[..SIGNATURE_BYTES];
        for (head, tail, message) in [
            (&b""[..], &b"1\tone\n"[..], "COPY file signature not recognized"),
            (signature, b"\0\x01\0\0", "invalid COPY file header (WITH OIDS)"),
            (signature, b"\0\x02\0\0", "unrecognized critical flags in COPY file header"),
            (signature, b"\0\0\0\0\0\0\0\x02x", "invalid COPY file header (wrong length)"),
            (HEADER, b"\0\x02", "row field count is 2, expected 1"),
            (HEADER, b"\0\x01\xff\xff\xff\xfe", "invalid field size"),
            (HEADER, b"\0\x01\x7f\xff\xff\xff", "a row of COPY data is too long"),
            (HEADER, b"\xff\xff\0", "received copy data after EOF marker"),
        ] {
            assert_eq!(read(1, [head, tail]).expect_err(message).message, message);
        }
    }
}
