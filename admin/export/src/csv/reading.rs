//! Imports a CSV file in two passes. The first settles the decimal mark and the date order from all values, so that the
//! result does not depend on the order of the rows. The second converts the rows to COPY's text format.

use std::fs::File;
use std::io::{BufReader, Read as _, Seek as _};
use std::path::Path;

use bytes::Bytes;
use encoding_rs::{Encoding, UTF_8};

use super::decoding::{self, Utf8Reader};
use super::header::{self, Field, Header};
use super::records::{Record, Records};
use super::values::{self, DateOrderHint, Kind};
use super::{CsvOptions, DateOrder};
use crate::tables::Table;
use crate::{Error, copy_text};

/// The size of the sample that must contain the header, and of the pieces sent to COPY.
const CHUNK_BYTES: usize = 1 << 18;

/// The first values that support each of two readings, or that fit both. Each is kept as a phrase for messages.
#[derive(Default)]
struct Evidence {
    /// For the decimal point, or for month first.
    usual: Option<String>,
    /// For the decimal comma, or for day first.
    other: Option<String>,
    ambiguous: Option<String>,
}

impl Evidence {
    /// Whether the other reading applies. An ambiguous value is an error, unless `may_default`.
    fn decide(&self, may_default: bool, subject: &str, remedy: &str) -> Result<bool, Error> {
        match (&self.usual, &self.other, &self.ambiguous) {
            (Some(usual), Some(other), _) => Err(Error::Invalid(format!(
                "{usual} and {other} disagree about {subject}; correct one of them, or pass {remedy}"
            ))),
            (None, None, Some(value)) if !may_default => {
                Err(Error::Invalid(format!("{value} is ambiguous, and no other value shows {subject}; pass {remedy}")))
            }
            (_, other, _) => Ok(other.is_some()),
        }
    }
}

/// The findings of the first pass.
#[derive(Default)]
struct FirstPassStats {
    numbers: Evidence,
    dates: Evidence,
    /// An ambiguous date has dots. COPY reads the month first, but such dates usually start with the day.
    has_dotted_date: bool,
    /// COPY would refuse a value or a line as it is.
    needs_conversion: bool,
    /// The first line with a quote in the middle of a value.
    stray_quote: Option<u64>,
    empty_rows: u64,
}

impl FirstPassStats {
    fn add(&mut self, kind: Kind, text: &str, place: impl Fn() -> String) -> Result<(), Error> {
        let example = match kind {
            Kind::Text => return Ok(()),
            _ if text.trim().is_empty() => {
                self.needs_conversion = true;
                return Ok(());
            }
            Kind::Integer | Kind::Fraction if !values::is_whole(text) => {
                let is_sql = match kind {
                    Kind::Integer => text.trim().parse::<i64>().is_ok(),
                    _ => text.trim().parse::<f64>().is_ok(),
                };
                self.needs_conversion |= !is_sql;
                match (values::number(text, '.'), values::number(text, ',')) {
                    (Some(_), None) => &mut self.numbers.usual,
                    (None, Some(_)) => &mut self.numbers.other,
                    (point, comma) if point == comma => return Ok(()),
                    _ => &mut self.numbers.ambiguous,
                }
            }
            Kind::Date => match values::date_order_hint(text) {
                DateOrderHint::None => return Ok(()),
                DateOrderHint::Only(DateOrder::Mdy) => &mut self.dates.usual,
                DateOrderHint::Only(_) => &mut self.dates.other,
                DateOrderHint::Ambiguous { fits_month_first } => {
                    self.needs_conversion |= !fits_month_first;
                    if !self.has_dotted_date && values::is_dotted(text) {
                        self.has_dotted_date = true;
                        self.dates.ambiguous = Some(place());
                    }
                    &mut self.dates.ambiguous
                }
                DateOrderHint::Serial => {
                    return Err(Error::Invalid(format!(
                        "{} is a spreadsheet's serial number; format the column as a date, and save the file again",
                        place()
                    )));
                }
            },
            _ => return Ok(()),
        };
        example.get_or_insert_with(place);
        Ok(())
    }
}

/// A CSV file whose dialect is settled.
pub(crate) struct Input {
    file: File,
    encoding: &'static Encoding,
    header: Header,
    /// The kind of each field; `None` if it is not imported.
    kinds: Vec<Option<Kind>>,
    options: CsvOptions,
    decimal: char,
    keeps_empty_rows: bool,
    /// The server applies it, through `DateStyle`.
    pub(crate) date_order: DateOrder,
    /// Decisions that the user should check.
    pub(crate) notes: Vec<String>,
}

impl Input {
    /// Runs the first pass.
    pub(crate) fn open(path: &Path, table: &Table, options: &CsvOptions) -> Result<Input, Error> {
        let mut file = File::open(path)?;
        if !file.metadata()?.is_file() {
            // A pipe can be read only once.
            let mut pipe = std::mem::replace(&mut file, tempfile::tempfile()?);
            std::io::copy(&mut pipe, &mut file)?;
            file.rewind()?;
        }
        let (mut start, mut sample) = (Vec::new(), Vec::new());
        (&file).take(CHUNK_BYTES as u64).read_to_end(&mut start)?;
        let encoding = decoding::detect(&start, options.encoding.as_deref())?;
        let decoded = Utf8Reader::new(&start[..], encoding).read_to_end(&mut sample);
        let header = header::find(&sample, table, options).map_err(|error| match decoded {
            // Invalid text may have cut the header short. The end of the sample can split a character, though.
            Err(cause) if start.len() < CHUNK_BYTES || sample.len() < CHUNK_BYTES / 4 => cause.into(),
            _ => error,
        })?;
        let kind = |field: &Field| if let Field::Column(column) = field { Some(Kind::of(column)) } else { None };
        let mut input = Input {
            file,
            encoding,
            kinds: header.fields.iter().map(kind).collect(),
            header,
            options: options.clone(),
            decimal: '.',
            keeps_empty_rows: false,
            date_order: DateOrder::Mdy,
            notes: Vec::new(),
        };
        if input.columns().is_empty() {
            return Err(Error::Invalid("-skip-column leaves no column to import".to_owned()));
        }
        input.resolve_dialect(&input.first_pass()?)?;
        Ok(input)
    }

    /// The names of the columns that get values.
    pub(crate) fn columns(&self) -> Vec<String> {
        let name = |field: &Field| if let Field::Column(column) = field { Some(column.name.clone()) } else { None };
        self.header.fields.iter().filter_map(name).collect()
    }

    /// Calls `visit` for each record below the header, until it returns `false`.
    fn scan(&self, mut visit: impl FnMut(&Record) -> Result<bool, Error>) -> Result<(), Error> {
        (&self.file).rewind()?;
        let text = Utf8Reader::new(BufReader::with_capacity(CHUNK_BYTES, &self.file), self.encoding);
        let (mut records, mut record) = (Records::new(text, self.header.delimiter), Record::default());
        records.skip_to(self.header.line)?;
        records.read(&mut record)?;
        while records.read(&mut record)? && visit(&record)? {}
        Ok(())
    }

    /// The text of a field after the options are applied; `None` for NULL.
    fn text<'a>(&self, field: Option<&'a str>) -> Option<&'a str> {
        let mut text = field?;
        if self.options.trims && !text.is_empty() {
            text = Some(text.trim()).filter(|text| !text.is_empty())?;
        }
        if self.options.null_texts.iter().any(|null| null == text) {
            return None;
        }
        Some(text.strip_prefix('\'').filter(|_| self.options.is_spreadsheet).unwrap_or(text))
    }

    /// Whether a blank record has the shape of a row, so that COPY would import it.
    fn could_be_row(&self, record: &Record) -> bool {
        let fits = |(field, (kind, target)): (Option<&str>, (&Option<Kind>, &Field))| match (field, target) {
            (None, Field::Column(column)) => !column.is_not_null,
            (_, Field::Column(_)) => *kind == Some(Kind::Text),
            _ => true,
        };
        let targets = self.kinds.iter().zip(&self.header.fields);
        record.fields().len() == self.kinds.len() && record.fields().zip(targets).all(fits)
    }

    fn is_row(&self, record: &Record) -> bool {
        !record.is_blank() || (self.keeps_empty_rows && self.could_be_row(record))
    }

    fn first_pass(&self) -> Result<FirstPassStats, Error> {
        let mut stats = FirstPassStats::default();
        self.scan(|record| {
            let (line, found, expected) = (record.line, record.fields().len(), self.kinds.len());
            stats.stray_quote = stats.stray_quote.or(record.has_stray_quote.then_some(line));
            if record.is_blank() {
                stats.empty_rows += u64::from(self.could_be_row(record));
                return Ok(true);
            } else if found != expected {
                return Err(Error::Invalid(format!(
                    "line {line} has {found} field{}, but the header has {expected}; remove the line if it is not a \
                     row, or put quotes around values that contain {:?}",
                    if found == 1 { "" } else { "s" },
                    char::from(self.header.delimiter)
                )));
            }
            for (number, field) in record.fields().enumerate() {
                match (self.text(field), &self.header.fields[number], self.kinds[number]) {
                    (Some(text), Field::Column(column), Some(kind)) => {
                        stats.add(kind, text, || format!("{text:?} (line {line}, column {:?})", column.name))?;
                    }
                    (Some(text), Field::Unnamed, _) if !text.trim().is_empty() => {
                        return Err(Error::Invalid(format!(
                            "line {line} has a value in column {}, which has no name; name it, or pass -skip-column \
                             \"\" (with pandas, write the file with index=False)",
                            number + 1
                        )));
                    }
                    _ => {}
                }
            }
            Ok(true)
        })?;
        Ok(stats)
    }

    fn resolve_dialect(&mut self, stats: &FirstPassStats) -> Result<(), Error> {
        let (header, options) = (&self.header, &self.options);
        // COPY accepts such a file, so its meaning is established.
        let is_standard = header.delimiter == b','
            && self.encoding == UTF_8
            && !header.has_title
            && !header.fields.iter().any(|field| matches!(field, Field::Unnamed))
            && !stats.needs_conversion
            && stats.dates.other.is_none();
        if let Some(line) = stats.stray_quote {
            let remedy = "put a value that contains quotes in quotes, and double its own";
            if !is_standard {
                return Err(Error::Invalid(format!("line {line} has a quote in the middle of a value; {remedy}")));
            }
            self.notes.push(format!(
                "quotes in the middle of a value (line {line}) were removed, and lines between them joined; {remedy}"
            ));
        }
        self.decimal = match options.decimal {
            Some(mark) => mark,
            None => {
                let remedy = "-decimal point or -decimal comma";
                if stats.numbers.decide(is_standard, "the decimal mark", remedy)? { ',' } else { '.' }
            }
        };
        let remedy = "-date-order dmy, mdy or ymd";
        let has_default_order = is_standard && !stats.has_dotted_date;
        self.date_order = match options.date_order {
            Some(order) => order,
            None if stats.dates.decide(has_default_order, "the order of day and month", remedy)? => DateOrder::Dmy,
            None => {
                if let (None, Some(value)) = (&stats.dates.usual, &stats.dates.ambiguous) {
                    self.notes.push(format!("{value} was read with the month first; otherwise pass {remedy}"));
                }
                DateOrder::Mdy
            }
        };
        // An export writes a row of NULLs as bare separators, also for spreadsheets.
        self.keeps_empty_rows = (is_standard || options.is_spreadsheet) && !options.skips_empty_rows;
        if stats.empty_rows > 0 && !options.skips_empty_rows {
            let outcome = if self.keeps_empty_rows { "imported; -skip-empty-rows omits them" } else { "skipped" };
            self.notes.push(format!("rows without any value ({}) were {outcome}", stats.empty_rows));
        }
        if header.has_title {
            self.notes.push(format!("the header is on line {}; the lines above it were skipped", header.line));
        }
        if header.is_padded && !options.trims {
            self.notes.push("spaces after the separators were kept in text; -trim removes them".to_owned());
        }
        Ok(())
    }

    fn push_value(&self, kind: Kind, text: &str, line: u64, output: &mut String) -> Result<(), Error> {
        match kind {
            Kind::Text => copy_text::push(output, text),
            _ if text.trim().is_empty() => output.push_str(copy_text::NULL),
            Kind::Integer | Kind::Fraction if !values::is_whole(text) => match values::number(text, self.decimal) {
                Some(number) if kind == Kind::Integer => output.push_str(values::integer(&number)),
                Some(number) => output.push_str(&number),
                None if values::number(text, if self.decimal == '.' { ',' } else { '.' }).is_some() => {
                    return Err(Error::Invalid(format!("line {line}: {text:?} contradicts -decimal")));
                }
                None => copy_text::push(output, text),
            },
            _ => copy_text::push(output, text),
        }
        Ok(())
    }

    /// Runs the second pass. Passes COPY data to `send`, until that returns `false`.
    pub(crate) fn read(&self, send: &dyn Fn(Bytes) -> bool) -> Result<(), Error> {
        let mut piece = String::new();
        self.scan(|record| {
            if !self.is_row(record) {
                return Ok(true);
            }
            for (field, kind) in record.fields().zip(&self.kinds) {
                match (self.text(field), kind) {
                    (_, None) => continue,
                    (None, _) => piece.push_str(copy_text::NULL),
                    (Some(text), Some(kind)) => self.push_value(*kind, text, record.line, &mut piece)?,
                }
                piece.push('\t');
            }
            piece.pop();
            piece.push('\n');
            Ok(piece.len() < CHUNK_BYTES || send(std::mem::take(&mut piece).into()))
        })?;
        if !piece.is_empty() {
            send(piece.into());
        }
        Ok(())
    }

    /// The line of the file on which a row starts. Both count from 1.
    pub(crate) fn line_of(&self, row: u64) -> Option<u64> {
        let (mut rows, mut line) = (0, None);
        self.scan(|record| {
            rows += u64::from(self.is_row(record));
            line = (rows == row).then_some(record.line);
            Ok(line.is_none())
        })
        .ok()?;
        line
    }
}

#[cfg(test)]
mod tests;
