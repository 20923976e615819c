//! CSV files. An export is the output of COPY. An import reads the file itself, and sends normalized rows to COPY.
//!
//! Invariant: a file that COPY accepts as CSV with a header gives the rows that COPY would give, unless an option says
//! otherwise or its dates are ambiguous and dotted. Nothing else is guessed: the file either settles a question, or the
//! error names the option that does.

mod decoding;
mod header;
mod reading;
mod records;
mod values;
mod writing;

pub(crate) use reading::Input;
pub(crate) use writing::write;

/// The order of the fields in a date such as `01/02/03`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    /// Day, month, year.
    Dmy,
    /// Month, day, year.
    Mdy,
    /// Year, month, day.
    Ymd,
}

impl DateOrder {
    /// The spelling in `DateStyle`.
    pub(crate) fn keyword(self) -> &'static str {
        match self {
            DateOrder::Dmy => "DMY",
            DateOrder::Mdy => "MDY",
            DateOrder::Ymd => "YMD",
        }
    }
}

/// How CSV files are read. An option that is `None` is detected from each file.
#[derive(Clone, Debug, Default)]
pub struct CsvOptions {
    /// The field separator, an ASCII character.
    pub delimiter: Option<u8>,
    /// An encoding label, such as `windows-1252`. A byte order mark overrides it.
    pub encoding: Option<String>,
    /// The decimal mark, `.` or `,`.
    pub decimal: Option<char>,
    /// The order of day, month and year.
    pub date_order: Option<DateOrder>,
    /// Values that stand for NULL, such as `n/a`.
    pub null_texts: Vec<String>,
    /// Header names whose columns are not imported.
    pub skipped_columns: Vec<String>,
    /// Rows without any value are never imported as NULLs.
    pub skips_empty_rows: bool,
    /// Blanks around values are removed.
    pub trims: bool,
    /// A leading apostrophe marks a value as text, and is removed.
    pub is_spreadsheet: bool,
}
