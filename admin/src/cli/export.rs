//! The grammar of `dbExport` and `dbImport`.

use std::path::PathBuf;

use clap::Args;

/// The files are written by this program, on this machine; one for each table, all as of one epoch.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// The options shared with dbImport.
    #[command(flatten)]
    pub tables: Tables,
    /// Output directory, created if necessary. Existing files are never overwritten.
    #[arg(long, value_name = "DIRECTORY")]
    pub to: PathBuf,
    /// File format.
    #[arg(long, default_value = "csv", value_parser = ["csv", "parquet"])]
    pub format: String,
    /// Export the tables as of this epoch. Default: a new epoch.
    #[arg(long, value_name = "N")]
    pub epoch: Option<u64>,
    /// Write CSV for spreadsheets: an apostrophe marks text that would be read as a formula, number or date.
    #[arg(long)]
    pub spreadsheet: bool,
}

/// The tables have to exist. All rows are added, or none.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The options shared with dbExport.
    #[command(flatten)]
    pub tables: Tables,
    /// A local TABLE.csv with a header line, a TABLE.parquet, or a directory of such files.
    #[arg(long, value_name = "PATH")]
    pub from: PathBuf,
    /// Fire no triggers and check no foreign keys, for files that already hold their effects. Needs a superuser.
    #[arg(long)]
    pub no_triggers: bool,
    /// CSV field separator: one character, or "tab". Default: detected among comma, semicolon, tab and "|".
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    pub delimiter: Option<u8>,
    /// Encoding of CSV files without a byte order mark, such as windows-1252. Default: UTF-8 or UTF-16.
    #[arg(long, value_name = "NAME")]
    pub encoding: Option<String>,
    /// Decimal mark in CSV files. Default: detected from the values.
    #[arg(long, value_name = "MARK", value_parser = ["point", "comma"])]
    pub decimal: Option<String>,
    /// Order of day, month and year in CSV files. Default: detected from the values.
    #[arg(long, value_name = "ORDER", value_parser = ["dmy", "mdy", "ymd"])]
    pub date_order: Option<String>,
    /// Read this value in CSV files as NULL, such as n/a; may be repeated.
    #[arg(long, value_name = "TEXT")]
    pub null: Vec<String>,
    /// Ignore this column of CSV files; may be repeated.
    #[arg(long, value_name = "NAME")]
    pub skip_column: Vec<String>,
    /// Never import a CSV row without any value as a row of NULLs.
    #[arg(long)]
    pub skip_empty_rows: bool,
    /// Remove white space around the values of CSV files.
    #[arg(long)]
    pub trim: bool,
    /// Remove the apostrophes that dbExport --spreadsheet puts before text.
    #[arg(long)]
    pub spreadsheet: bool,
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        &[byte] if !matches!(byte, b'"' | b'\r' | b'\n') => Ok(byte),
        _ => Err("expected \"tab\", or one ASCII character other than a quote or a line end"),
    }
}

/// Which tables, and the way to them.
#[derive(Debug, Args)]
pub struct Tables {
    /// Name of the database. It must be open.
    pub database: String,
    /// Only this table; may be repeated. Default: all tables.
    #[arg(long = "table", value_name = "NAME")]
    pub named: Vec<String>,
    /// SQL address to connect to, as HOST:PORT. Default: the first instance that responds.
    #[arg(long, value_name = "ADDRESS")]
    pub gateway: Option<String>,
}
