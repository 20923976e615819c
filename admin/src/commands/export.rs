//! `dbExport` and `dbImport`: this program is a SQL client for them, and does the work itself.

use std::time::Duration;

use quorate_export::{CsvOptions, DateOrder, Error, Format, Transferred};
use quorate_proto::admin as pb;
use quorate_tls::{Protocol, Stream, postgres};
use serde_json::json;
use tokio::task::JoinSet;
use tokio_postgres::{Client, NoTls};

use super::distribution::refused;
use super::{REQUEST_TIMEOUT, Session};
use crate::cli::{ExportArgs, ImportArgs, Tables};
use crate::client::{Failure, Kind};
use crate::table::{self, number, text};
use crate::{Exit, printable};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

fn failed(error: &Error, hint: &str) -> Failure {
    refused(printable::text(&error.to_string()), hint.to_owned())
}

fn csv_options(args: &ImportArgs) -> CsvOptions {
    CsvOptions {
        delimiter: args.delimiter,
        encoding: args.encoding.clone(),
        decimal: args.decimal.as_deref().map(|mark| if mark == "comma" { ',' } else { '.' }),
        date_order: args.date_order.as_deref().map(|order| match order {
            "dmy" => DateOrder::Dmy,
            "ymd" => DateOrder::Ymd,
            _ => DateOrder::Mdy,
        }),
        null_texts: args.null.clone(),
        skipped_columns: args.skip_column.clone(),
        skips_empty_rows: args.skip_empty_rows,
        trims: args.trim,
        is_spreadsheet: args.spreadsheet,
    }
}

impl Session {
    pub(super) async fn db_export(&self, args: &ExportArgs) -> Result<Exit, Failure> {
        let format = match (args.format.as_str(), args.spreadsheet) {
            ("csv", false) => Format::Csv,
            ("csv", true) => Format::SpreadsheetCsv,
            (_, false) => Format::Parquet,
            (_, true) => return Err(refused("-spreadsheet applies only to CSV", "Omit it, or -format".to_owned())),
        };
        let (client, _connection) = self.connect(&args.tables).await?;
        let exported = tokio::select! {
            exported = quorate_export::export(&client, (&args.to, format), &args.tables.named, args.epoch) => exported,
            // Return an error, so that partly written files are removed.
            Ok(()) = tokio::signal::ctrl_c() => Err(Error::Invalid("Interrupted".to_owned())),
        };
        let (epoch, files) = exported.map_err(|error| failed(&error, "No file was written"))?;
        self.print_transferred(&args.tables, &files, Some(epoch))
    }

    pub(super) async fn db_import(&self, args: &ImportArgs) -> Result<Exit, Failure> {
        let (client, _connection) = self.connect(&args.tables).await?;
        if args.no_triggers {
            quorate_export::disable_triggers(&client).await.map_err(|error| failed(&error, "No row was added"))?;
        }
        let files = quorate_export::import(&client, &args.from, &args.tables.named, &csv_options(args)).await.map_err(
            |error| match &error {
                // Only the commit's own error does not name a file.
                Error::Database(lost) if lost.code().is_none_or(|code| code.code() == "40003") => {
                    failed(&error, "Either all rows were imported or none: check the tables before you retry")
                }
                _ if error.is_duplicate_key() && !args.no_triggers => {
                    failed(&error, "No row was added. If a trigger has written that key, pass -noTriggers")
                }
                _ => failed(&error, "No row was added"),
            },
        )?;
        self.print_transferred(&args.tables, &files, None)
    }

    fn print_transferred(&self, tables: &Tables, files: &[Transferred], epoch: Option<u64>) -> Result<Exit, Failure> {
        let path = |file: &Transferred| file.path.display().to_string();
        let listed = files
            .iter()
            .map(|file| json!({ "table": file.table, "file": path(file), "rows": file.rows, "notes": file.notes }));
        let document = json!({ "database": tables.database, "epoch": epoch, "files": Vec::from_iter(listed) });
        self.print(&document, || {
            let row = |file: &Transferred| {
                [file.table.clone(), file.rows.to_string(), path(file)]
                    .map(|cell| printable::text(&cell).into_owned())
                    .to_vec()
            };
            let listed =
                table::render(&[text("Table"), number("Rows"), text("File")], &Vec::from_iter(files.iter().map(row)));
            let done =
                epoch.map_or("has imported these files".to_owned(), |epoch| format!("is exported as of epoch {epoch}"));
            let mut report = format!("Database {} {done}\n\n{listed}", printable::text(&tables.database));
            for (file, note) in files.iter().flat_map(|file| file.notes.iter().map(move |note| (file, note))) {
                report += &format!("Note: {}\n", printable::text(&format!("{}: {note}", path(file))));
            }
            report
        })?;
        Ok(Exit::Done)
    }

    /// A connection to a gateway: with TLS, to an instance of the same authority, if this program has certificates.
    async fn dial_gateway(&self, address: &str) -> std::io::Result<Stream> {
        let mut socket = tokio::net::TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let Some(auth) = self.grid.auth() else { return Ok(socket.into()) };
        if !postgres::ask_for_tls(&mut socket).await? {
            return Err(std::io::Error::other("this instance has no TLS"));
        }
        auth.encrypt(socket.into(), Protocol::Sql).await
    }

    /// Opens a session, which lasts as long as the returned task.
    async fn connect(&self, tables: &Tables) -> Result<(Client, JoinSet<()>), Failure> {
        let addresses = match &tables.gateway {
            Some(address) => vec![address.clone()],
            None => {
                let send = async |mut client: pb::AdminClient<_>| client.grid_display(pb::GridDisplayRequest {}).await;
                let instances = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?.instances.into_iter();
                instances.filter(|instance| instance.up && instance.data).map(|instance| instance.sql_address).collect()
            }
        };
        let hint = "Specify a SQL address that is reachable from this machine: -gateway HOST:PORT";
        let mut failure = refused("No data instance is up", hint.to_owned());
        for address in addresses {
            let mut config = crate::auth::session_config(&self.user);
            config.dbname(&tables.database);
            let stream = match tokio::time::timeout(CONNECT_TIMEOUT, self.dial_gateway(&address))
                .await
                .map_err(Into::into)
                .flatten()
            {
                Ok(stream) => stream,
                Err(error) => {
                    failure = failed(&Error::Invalid(format!("{address}: {error}")), hint);
                    continue;
                }
            };
            match config.connect_raw(stream, NoTls).await {
                Ok((client, connection)) => {
                    let mut task = JoinSet::new();
                    // A connection error is reported through the client.
                    task.spawn(async move { drop(connection.await) });
                    return Ok((client, task));
                }
                Err(error) if error.code().is_some_and(|code| code.code() != "28P01") => {
                    failure = failed(&error.into(), "")
                }
                Err(error) => {
                    let hint = "A secured grid requires a role: pass --user, and set PGPASSWORD";
                    failure = failed(&Error::Invalid(format!("{address}: {}", Error::from(error))), hint);
                }
            }
        }
        Err(failure)
    }
}
