//! Writes the output of COPY to a file, either unchanged or with text marked for spreadsheets.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::pin::pin;

use futures::TryStreamExt as _;
use tokio_postgres::Client;

use super::records::{Record, Records};
use super::values::{Kind, is_whole};
use crate::Error;
use crate::tables::Table;

const BUFFER_BYTES: usize = 1 << 18;
/// Spreadsheets round numbers to this many digits.
const SPREADSHEET_DIGITS: usize = 15;
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// Whether a spreadsheet would read a text as a formula, number, date or boolean, or take its apostrophe for a mark.
fn needs_mark(text: &str) -> bool {
    let lower = text.trim().to_lowercase();
    let is_numeric_word = |word: &str| {
        matches!(word, "" | "e" | "a" | "p" | "am" | "pm" | "t" | "z")
            || (word.len() >= 3 && MONTHS.iter().any(|month| month.starts_with(word)))
    };
    text.starts_with(['\'', '\t', '\r', '\n'])
        || lower.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
        || matches!(lower.as_str(), "true" | "false" | "#n/a")
        || (lower.contains(char::is_numeric)
            && lower.split(|letter: char| !letter.is_alphabetic()).all(is_numeric_word))
}

/// One line of COPY's CSV, with an apostrophe before each value that a spreadsheet would change.
fn for_spreadsheet(line: &[u8], kinds: impl Iterator<Item = Kind>) -> Result<String, Error> {
    let (mut record, mut cells) = (Record::default(), Vec::new());
    Records::new(line, b',').read(&mut record)?;
    for (field, kind) in record.fields().zip(kinds) {
        cells.push(match (field, kind) {
            (None, _) => String::new(),
            (Some(text), Kind::Text | Kind::NeverBlank) => {
                format!("\"{}{}\"", if needs_mark(text) { "'" } else { "" }, text.replace('"', "\"\""))
            }
            (Some(text), Kind::Integer | Kind::Fraction)
                if is_whole(text) && text.trim_start_matches('-').len() > SPREADSHEET_DIGITS =>
            {
                format!("'{text}")
            }
            (Some(text @ ("-infinity" | "-Infinity")), _) => format!("'{text}"),
            (Some(text), _) => text.to_owned(),
        });
    }
    Ok(cells.join(",") + "\r\n")
}

pub(crate) async fn write(client: &Client, table: &Table, file: File, is_spreadsheet: bool) -> Result<u64, Error> {
    let copy = format!("COPY {} TO STDOUT (FORMAT csv, HEADER)", table.sql_name);
    let (mut lines, mut file) = (pin!(client.copy_out(&copy).await?), BufWriter::with_capacity(BUFFER_BYTES, file));
    let (kinds, mut count) = (Vec::from_iter(table.columns.iter().map(Kind::of)), 0_u64);
    // Each row comes in a message of its own, and so does the header.
    while let Some(line) = lines.try_next().await? {
        match count {
            _ if !is_spreadsheet => file.write_all(&line)?,
            // Excel reads UTF-8 only after a byte order mark.
            0 => write!(file, "\u{feff}{}", for_spreadsheet(&line, std::iter::repeat(Kind::Text))?)?,
            _ => file.write_all(for_spreadsheet(&line, kinds.iter().copied())?.as_bytes())?,
        }
        count += 1;
    }
    file.flush()?;
    Ok(count.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_that_a_spreadsheet_would_change_are_marked() {
        for text in ["=1+1", " @x", "+49 30", "-a", "\tx", "'x", "007", "1e5", "1-2", "SEPT2", "3:15 pm", "$5", "True"]
        {
            assert!(needs_mark(text), "{text}");
        }
        for text in ["", "May", "12 Main Street", "a=b", "x1"] {
            assert!(!needs_mark(text), "{text}");
        }
        let kinds = [Kind::Text, Kind::Text, Kind::Text, Kind::Integer, Kind::Integer];
        let line = for_spreadsheet(b"\"=\"\"a\"\"\",,\"\",-5,1234567890123456\n", kinds.into_iter()).unwrap();
        assert_eq!(line, "\"'=\"\"a\"\"\",,\"\",-5,'1234567890123456\r\n");
        let line = for_spreadsheet(b"1234567890123456,0.1234567890123456\n", [Kind::Fraction; 2].into_iter()).unwrap();
        assert_eq!(line, "'1234567890123456,0.1234567890123456\r\n");
    }
}
