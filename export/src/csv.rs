//! CSV is what COPY writes and reads. Here only the header is looked at, and the lines that COPY would take otherwise than other tools mean them.

use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::path::Path;
use std::pin::pin;

use bytes::Bytes;
use futures::TryStreamExt as _;
use tokio_postgres::Client;

use crate::tables::Table;
use crate::{Error, Reading};

/// What spreadsheets put at the beginning of a file in UTF-8.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The header has to be within the first piece.
const PIECE_BYTES: usize = 1 << 18;

pub(crate) async fn write(client: &Client, table: &Table, file: File) -> Result<u64, Error> {
    let copy = format!("COPY {} TO STDOUT (FORMAT csv, HEADER)", table.sql_name);
    let (mut lines, mut file) = (pin!(client.copy_out(&copy).await?), BufWriter::with_capacity(PIECE_BYTES, file));
    let mut count = 0_u64;
    // Each comes in a message of its own, and so does the header.
    while let Some(line) = lines.try_next().await? {
        file.write_all(&line)?;
        count += 1;
    }
    file.flush()?;
    Ok(count.saturating_sub(1))
}

/// Ends all lines alike, leaves out those that are empty and cannot be rows, and keeps `\.` from ending the data.
struct Lines {
    has_one_column: bool,
    is_quoted: bool,
    previous: u8,
}

impl Lines {
    fn new(columns: usize) -> Self {
        Lines { has_one_column: columns == 1, is_quoted: false, previous: b'\n' }
    }

    fn mend(&mut self, piece: &[u8]) -> Bytes {
        let mut mended = Vec::with_capacity(piece.len());
        for &byte in piece {
            let previous = std::mem::replace(&mut self.previous, byte);
            self.is_quoted ^= byte == b'"';
            match (previous, byte) {
                _ if self.is_quoted => mended.push(byte),
                (b'\r', b'\n') => {}
                (b'\r' | b'\n', b'\r' | b'\n') if !self.has_one_column => {}
                (_, b'\r') => mended.push(b'\n'),
                (b'\r' | b'\n', b'\\') => mended.extend(b"\"\"\\"),
                _ => mended.push(byte),
            }
        }
        mended.into()
    }
}

/// The names in the header, and all of the file.
pub(crate) fn read(path: &Path) -> Result<(Vec<String>, Reading), Error> {
    let mut file = BufReader::with_capacity(PIECE_BYTES, File::open(path)?);
    if file.fill_buf()?.starts_with(BYTE_ORDER_MARK) {
        file.consume(BYTE_ORDER_MARK.len());
    }
    let header = csv::Reader::from_reader(file.buffer()).headers().cloned();
    let header = header
        .map_err(|_| Error::Invalid("the header line is not valid UTF-8; convert the file to UTF-8".to_owned()))?;
    match Vec::from_iter(&header)[..] {
        [] => return Err(Error::Invalid("the first line must be a header with the column names".to_owned())),
        [only] if only.contains([';', '\t']) => {
            let why = "the file is not comma-separated; convert it, or use COPY with DELIMITER";
            return Err(Error::Invalid(why.to_owned()));
        }
        ["", ..] => {
            let why = "the first column has no name; with pandas, write the file with to_csv(…, index=False)";
            return Err(Error::Invalid(why.to_owned()));
        }
        _ => {}
    }
    let mut lines = Lines::new(header.len());
    let reading = move |give: &dyn Fn(Bytes) -> bool| loop {
        let piece = file.fill_buf()?;
        let (length, piece) = (piece.len(), lines.mend(piece));
        file.consume(length);
        if length == 0 || !give(piece) {
            return Ok(());
        }
    };
    Ok((header.iter().map(str::to_owned).collect(), Box::new(reading)))
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn the_records_stay_what_they_are_however_the_file_is_cut() {
        let mut rng = StdRng::seed_from_u64(1);
        let records = |file: &[u8]| {
            let reader = csv::ReaderBuilder::new().has_headers(false).flexible(true).from_reader(file);
            Vec::from_iter(reader.into_byte_records().map(Result::unwrap))
        };
        for _ in 0..2000 {
            let values = ["a", "", "\\.", "\"x\r\n\n\\.\"", "\"\"\"\""];
            let mut line = |_| {
                let [one, other] = [(); 2].map(|()| values.choose(&mut rng).unwrap());
                format!("{one},{other}{}", ["\n", "\r", "\r\n", "\r\n\r\n"].choose(&mut rng).unwrap())
            };
            let (file, mut lines) = ((0..4).map(&mut line).collect::<String>(), Lines::new(2));
            let pieces = file.as_bytes().chunks(rng.random_range(1..9));
            let mended = Vec::from_iter(pieces.flat_map(|piece| lines.mend(piece)));
            assert_eq!(records(&mended), records(file.as_bytes()), "{file:?}");
        }
    }
}
