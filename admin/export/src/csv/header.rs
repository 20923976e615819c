//! Finds a file's header line and separator by looking for the table's column names.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::CsvOptions;
use super::records::{Record, Records};
use crate::Error;
use crate::tables::{Column, Table};

/// The header must start within this many lines.
const LINES_MAX: usize = 50;
const DELIMITERS: &[u8] = b",;\t|";

/// The destination of one field of each record.
#[derive(Debug)]
pub(super) enum Field {
    Column(Column),
    /// Excluded by an option.
    Skipped,
    /// The header gives no name, so there must be no value.
    Unnamed,
}

#[derive(Debug)]
pub(super) struct Header {
    pub(super) line: u64,
    pub(super) delimiter: u8,
    pub(super) fields: Vec<Field>,
    /// Text precedes the header.
    pub(super) has_title: bool,
    /// Each separator is followed by a space.
    pub(super) is_padded: bool,
}

struct Candidate {
    line: u64,
    delimiter: u8,
    names: Vec<String>,
    /// The number of distinct columns that it names.
    matches: usize,
}

/// Takes the line that names the most columns; of several, the first. `sample` is the start of the file.
pub(super) fn find(sample: &[u8], table: &Table, options: &CsvOptions) -> Result<Header, Error> {
    let (mut candidates, mut record) = (Vec::new(), Record::default());
    for (line, &delimiter) in (1..=LINES_MAX as u64).flat_map(|line| {
        let delimiters = options.delimiter.as_ref().map_or(DELIMITERS, std::slice::from_ref);
        delimiters.iter().map(move |delimiter| (line, delimiter))
    }) {
        // Each line is parsed separately, because a title may have an unbalanced quote.
        let mut records = Records::new(sample, delimiter);
        records.skip_to(line)?;
        if records.read(&mut record).unwrap_or(false) && !record.is_blank() {
            let unmarked =
                |name: &str| name.strip_prefix('\'').filter(|_| options.is_spreadsheet).unwrap_or(name).to_owned();
            let names = Vec::from_iter(record.fields().map(|name| unmarked(name.unwrap_or_default())));
            let columns = names.iter().filter_map(|name| Some(&table.column(name)?.name));
            let matches = BTreeSet::from_iter(columns).len();
            candidates.push(Candidate { line, delimiter, names, matches });
        }
    }
    let Some(first) = candidates.first() else {
        return Err(Error::Invalid("the file has no header line with the column names".to_owned()));
    };
    let has_same_shape = |other: &Candidate| other.delimiter != first.delimiter || other.names.len() == 1;
    let is_skipped = |name: &String| {
        options.skipped_columns.iter().any(|skipped| skipped.trim().to_lowercase() == name.trim().to_lowercase())
    };
    // Rows below a complete header are data, even if their values are column names.
    let is_header = first.matches > 0
        && first.names.iter().all(|name| table.column(name).is_some() || (is_skipped(name) && !name.is_empty()))
        && (first.names.len() > 1 || candidates.iter().all(has_same_shape));
    let rank = |candidate: &&Candidate| (Reverse(candidate.matches), candidate.line);
    let best = candidates.iter().min_by_key(rank).filter(|_| !is_header).unwrap_or(first);
    let columns = || Vec::from_iter(table.columns.iter().map(|column| column.name.as_str())).join(", ");
    if best.matches == 0 {
        return Err(Error::Invalid(format!(
            "none of the first {LINES_MAX} lines is a header that names a column of table {:?} ({}); add one, or name \
             the separator with -delimiter",
            table.name,
            columns()
        )));
    }
    let field = |name: &String| match table.column(name) {
        _ if is_skipped(name) => Ok(Field::Skipped),
        Some(column) => Ok(Field::Column(column.clone())),
        None if name.trim().is_empty() => Ok(Field::Unnamed),
        None => Err(Error::Invalid(format!(
            "line {}: {name:?} is not a column of table {:?} that takes values ({}) (42703); correct the header, or \
             pass -skip-column {:?}",
            best.line,
            table.name,
            columns(),
            name.trim()
        ))),
    };
    Ok(Header {
        line: best.line,
        delimiter: best.delimiter,
        fields: best.names.iter().map(field).collect::<Result<_, _>>()?,
        has_title: best.line > first.line,
        is_padded: best.names.len() > 1 && best.names[1..].iter().all(|name| name.starts_with(' ')),
    })
}
