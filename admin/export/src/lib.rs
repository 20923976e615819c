//! Exports tables to CSV or Parquet files, and imports them. It is an ordinary SQL client, independent of the server.
//!
//! An export reads one epoch of the database, and its files get their final names only when all are complete. An import
//! is one transaction into existing tables. Memory use does not grow with the tables.

mod copy_text;
mod csv;
mod error;
mod files;
mod parquet;
mod tables;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::SinkExt as _;
use tokio::sync::mpsc;
use tokio_postgres::Client;

pub use crate::csv::{CsvOptions, DateOrder};
use copy_text::CopyProducer;
pub use error::Error;
pub use files::Format;
use tables::{Table, quoted};

/// Overrides the database's defaults, so that files always have the same format and long work does not time out. A
/// table whose policies would hide rows is an error.
const SETTINGS: &str = "SET TimeZone = 'UTC'; SET DateStyle = 'ISO, MDY'; SET IntervalStyle = postgres; SET bytea_output = hex; \
    SET extra_float_digits = 1; SET statement_timeout = 0; SET transaction_timeout = 0; SET lock_timeout = 0; \
    SET idle_in_transaction_session_timeout = 0; SET idle_session_timeout = 0; SET row_security = off";

const IMPORT_RETRIES: u32 = 4;

/// One table and its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transferred {
    /// Its name.
    pub table: String,
    /// The file.
    pub path: PathBuf,
    /// The number of rows.
    pub rows: u64,
    /// Decisions about the file that the user should check.
    pub notes: Vec<String>,
}

/// Writes the named tables, or all, into a directory, as of the given epoch or a new one. Returns the epoch's number.
///
/// # Errors
/// After any error, no new file is left. Existing files are never replaced.
pub async fn export(
    client: &Client,
    (directory, format): (&Path, Format),
    named: &[String],
    epoch: Option<u64>,
) -> Result<(u64, Vec<Transferred>), Error> {
    let epoch = match epoch {
        Some(epoch) => epoch,
        None => client.query_one("CALL epoch_create()", &[]).await?.try_get::<_, i64>(0)?.unsigned_abs(),
    };
    client.batch_execute(&format!("{SETTINGS}; BEGIN AS OF SYSTEM TIME {epoch}")).await?;
    let tables = tables::leaves(tables::read(client).await?, named)?;
    let names = tables.iter().map(|table| files::name(&table.name, format));
    let (mut temp_files, mut done) = (files::TempFiles::new(directory, names)?, Vec::new());
    for (number, table) in tables.iter().enumerate() {
        let (path, file) = temp_files.create(number)?;
        let rows = match format {
            Format::Csv => csv::write(client, table, file, false).await,
            Format::SpreadsheetCsv => csv::write(client, table, file, true).await,
            Format::Parquet => parquet::write(client, table, file).await,
        };
        let rows = rows.map_err(|error| error.for_file(&path))?;
        done.push(Transferred { table: table.name.clone(), path, rows, notes: Vec::new() });
    }
    client.batch_execute("COMMIT").await?;
    temp_files.finish().map(|()| (epoch, done))
}

/// Turns off triggers and foreign keys for the session's later imports.
///
/// # Errors
/// 42501 unless its role is a superuser.
pub async fn disable_triggers(client: &Client) -> Result<(), Error> {
    Ok(client.batch_execute("SET session_replication_role = replica").await?)
}

/// Adds the rows of a file, or of the files in a directory, to the tables that they are named after, parents before
/// children. Then advances the tables' sequences past the imported values. With `named` tables, only their files are
/// read; a single file goes into the one named table.
///
/// The transaction is retried after a conflict or a change of leader.
///
/// # Errors
/// After any error, no row is added, unless the error says that the outcome of the commit is unknown.
pub async fn import(
    client: &Client,
    from: &Path,
    named: &[String],
    options: &CsvOptions,
) -> Result<Vec<Transferred>, Error> {
    // A pipe cannot be read again.
    let retries = if from.is_file() || from.is_dir() { IMPORT_RETRIES } else { 0 };
    for _ in 0..retries {
        match import_once(client, from, named, options).await {
            Err(error) if error.is_rolled_back() => client.batch_execute("ROLLBACK").await?,
            result => return result,
        }
    }
    import_once(client, from, named, options).await
}

async fn import_once(
    client: &Client,
    from: &Path,
    named: &[String],
    options: &CsvOptions,
) -> Result<Vec<Transferred>, Error> {
    client.batch_execute(&format!("{SETTINGS}; BEGIN; SET CONSTRAINTS ALL DEFERRED")).await?;
    let all = tables::read(client).await?;
    let belongs =
        |own: &str, name: &str| own == name || all.iter().any(|table| table.name == own && table.belongs_to(name));
    let files = files::find(from, named, belongs)?;
    let names = Vec::from_iter(files.iter().map(|(table, ..)| table.clone()));
    let wanted = tables::select(all, &names, |table| names.contains(&table.name))?;
    let (tables, mut done) = (tables::parents_first(wanted), Vec::new());
    for table in &tables {
        for (_, path, format) in files.iter().filter(|(name, ..)| *name == table.name) {
            let imported = match format {
                Format::Csv | Format::SpreadsheetCsv => import_csv(client, table, path, options).await,
                Format::Parquet => import_parquet(client, table, path).await.map(|rows| (rows, Vec::new())),
            };
            let (rows, notes) = imported.map_err(|error| error.for_file(path))?;
            done.push(Transferred { table: table.name.clone(), path: path.clone(), rows, notes });
        }
    }
    // Before the commit, because skipped sequence values are harmless and duplicates are not.
    for table in &tables {
        table.advance_sequences(client).await?;
    }
    client.batch_execute("COMMIT").await?;
    Ok(done)
}

/// Returns the number of rows, and notes for the user.
async fn import_csv(
    client: &Client,
    table: &Table,
    path: &Path,
    options: &CsvOptions,
) -> Result<(u64, Vec<String>), Error> {
    let (path, own_table, options) = (path.to_owned(), table.clone(), options.clone());
    let survey = tokio::task::spawn_blocking(move || csv::Input::open(&path, &own_table, &options));
    let input = Arc::new(survey.await.map_err(std::io::Error::other)??);
    client.batch_execute(&format!("SET DateStyle = 'ISO, {}'", input.date_order.keyword())).await?;
    let reader = Arc::clone(&input);
    let copied = copy_in(client, table, &input.columns(), Box::new(move |send| reader.read(send))).await;
    let rows = copied.map_err(|error| with_file_line(&error, &input).unwrap_or(error))?;
    client.batch_execute("SET DateStyle = 'ISO, MDY'").await?;
    Ok((rows, input.notes.clone()))
}

/// Replaces COPY's row number in an error with the line of the file, and adds a remedy for a word such as `n/a`.
fn with_file_line(error: &Error, input: &csv::Input) -> Option<Error> {
    let (Error::Database(cause), false) = (error, error.is_rolled_back()) else { return None };
    let context = cause.as_db_error()?.where_()?.lines().find(|line| line.starts_with("COPY "))?;
    let (table, rest) = context.split_once(", line ")?;
    let (row, rest) = rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(rest.len()));
    let line = input.line_of(row.parse().ok()?)?;
    let mut message = error.to_string().replace(context, &format!("{table}, line {line}{rest}"));
    let value = rest.strip_prefix(", column ").and_then(|rest| rest.split_once(": \"")?.1.strip_suffix('"'));
    let is_invalid_text = matches!(cause.code().map(|code| code.code()), Some("22P02" | "22007"));
    if let Some(word) = value.filter(|value| is_invalid_text && !value.contains(|letter: char| letter.is_ascii_digit()))
    {
        message += &format!("; if that stands for a missing value, pass -null '{}'", word.replace('\'', r"'\''"));
    }
    Some(Error::Invalid(message))
}

async fn import_parquet(client: &Client, table: &Table, path: &Path) -> Result<u64, Error> {
    let (columns, producer) = parquet::read(path, table)?;
    copy_in(client, table, &columns, producer).await
}

async fn copy_in(client: &Client, table: &Table, columns: &[String], producer: CopyProducer) -> Result<u64, Error> {
    let columns = columns.iter().map(|name| quoted(table.column(name).map_or(name, |column| &column.name)));
    let copy = format!("COPY {} ({}) FROM STDIN", table.sql_name, Vec::from_iter(columns).join(", "));
    let (mut sink, (sender, mut pieces)) = (Box::pin(client.copy_in(&copy).await?), mpsc::channel(2));
    let reader = tokio::task::spawn_blocking(move || producer(&|piece| sender.blocking_send(piece).is_ok()));
    while let Some(piece) = pieces.recv().await {
        sink.send(piece).await?;
    }
    // The Parquet library panics on some damaged files.
    reader.await.map_err(|_| Error::Invalid("the file is damaged".to_owned()))??;
    Ok(sink.as_mut().finish().await?)
}
