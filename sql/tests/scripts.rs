//! Runs the golden scripts of `testscripts/` against the database in memory.
//!
//! `UPDATE_GOLDENFILES=1 make test-sql` rewrites the expected output; read the diff before you commit it.
//! `ARGS=schema`, or `QUORATE_SCRIPT=testscripts/schema`, limits the run to one folder or file. `make test-long` runs
//! the same scripts on a real instance: see `tests/tests/it/golden_scripts.rs`. Each command is for the session that
//! its prefix names (`a: > SELECT 1`):
//!
//! - `> SQL`: a simple query. Rows are shown with `|` between values, NULL as `∅`, then the tag; errors with SQLSTATE
//!   and position.
//! - `bind SQL VALUE...`: the extended protocol with values as text (`NULL` is NULL), followed by a Sync. `[types]`
//!   shows parameters and columns first, and `[nosync]` leaves the Sync to the command `sync`. `rebind VALUE...` runs
//!   the statement of the last `bind` again.
//! - `data TEXT...`: the pieces that the next COPY FROM STDIN gets. `fail` makes the client give up in its middle.
//! - `status`, `sync`, `cancelled` (the next statement is cancelled while it runs), `gateway` (the session is opened at
//!   another gateway), `lose N` (the next N commits hit a serialization conflict), `as ROLE` (the session is reopened,
//!   authenticated as that role), `secure` (all sessions must authenticate).
//! - `placement auto` or `placement hash` sets the database's option. `collation NAME` sets its default collation.
//! - `icu_locale NAME` sets that collation as the option ICU_LOCALE does. `stemmers 18` sets its option STEMMERS.

use std::collections::HashMap;
use std::error::Error as StdError;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::channel::oneshot;
use futures::executor::block_on;
use futures::future::BoxFuture;
use quorate_sql::error::Error;
use quorate_sql::format::{decode_text, encode_text};
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::scratch::Scratch;
use quorate_sql::session::{Environment, Execution, Prepared, Session, Timer, TransactionStatus, encoded_parameter};
use quorate_sql::storage::Database as _;
use quorate_sql::value::Value;

/// Lets time pass: nothing ever comes through the channel.
fn sleep(duration: Duration) {
    let (_keep, nothing) = std::sync::mpsc::channel::<()>();
    let _ = nothing.recv_timeout(duration);
}

struct ThreadTimer;

impl Timer for ThreadTimer {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let (done, wait) = oneshot::channel();
        std::thread::spawn(move || {
            sleep(duration);
            let _ = done.send(());
        });
        wait.map(|_| ()).boxed()
    }

    fn now(&self) -> chrono::DateTime<chrono::Utc> {
        chrono::DateTime::from_timestamp(1_790_000_000, 123_456_000).expect("a valid time")
    }
}

struct Client {
    session: Session,
    /// The statement of the last `bind`.
    prepared: Option<Arc<Prepared>>,
    data: Vec<String>,
    fail: bool,
}

struct Runner {
    database: MemoryDatabase,
    clients: HashMap<String, Client>,
}

fn open(database: MemoryDatabase, user: &str) -> Client {
    let environment = Environment {
        timer: Arc::new(ThreadTimer),
        process_id: 7,
        startup_parameters: vec![("application_name".to_owned(), "scripts".to_owned())],
        work_memory: 1 << 20,
        scratch: Scratch::new(std::env::temp_dir(), 0),
    };
    let session =
        Session::new(Arc::new(database), user.to_owned(), "test".to_owned(), environment).expect("settings are valid");
    Client { session, prepared: None, data: Vec::new(), fail: false }
}

impl Client {
    /// Shows what a statement gives, to its end.
    async fn show(&mut self, execution: Execution, out: &mut String) -> Result<(), Error> {
        match execution {
            Execution::Rows(mut rows) => {
                let columns: Vec<_> = rows.columns().to_vec();
                let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
                writeln!(out, "{}", names.join(" | ")).expect("text");
                while let Some(batch) = rows.next(&mut self.session, usize::MAX).await? {
                    for row in batch {
                        assert_eq!(row.len(), columns.len(), "a row has the columns that were announced");
                        let shown: Vec<String> =
                            row.iter().zip(&columns).map(|(value, column)| self.text(value, &column.ty)).collect();
                        writeln!(out, "{}", shown.join(" | ")).expect("text");
                    }
                }
                writeln!(out, "→ {}", rows.tag()).expect("text");
            }
            Execution::Done(tag) => writeln!(out, "→ {tag}").expect("text"),
            Execution::Empty => writeln!(out, "→ empty").expect("text"),
            Execution::CopyIn(mut copy) => {
                for piece in std::mem::take(&mut self.data) {
                    copy.data(&mut self.session, piece.as_bytes()).await?;
                }
                if std::mem::take(&mut self.fail) {
                    return Err(copy.fail(&mut self.session, "the script gave up").await);
                }
                writeln!(out, "→ {}", copy.finish(&mut self.session).await?).expect("text");
            }
            Execution::CopyOut(mut copy) => {
                while let Some(lines) = copy.next(&mut self.session).await? {
                    lines.iter().for_each(|line| out.push_str(std::str::from_utf8(line).expect("text")));
                }
                writeln!(out, "→ {}", copy.tag()).expect("text");
            }
        }
        Ok(())
    }

    fn text(&self, value: &Value, ty: &quorate_sql::types::Type) -> String {
        if value.is_null() {
            return "∅".to_owned();
        }
        let mut text = bytes::BytesMut::new();
        encode_text(value, ty, self.session.format_settings(), &mut text);
        String::from_utf8(text.to_vec()).expect("text")
    }

    async fn simple(&mut self, sql: &str, out: &mut String) -> Result<(), Error> {
        let mut script = self.session.script(sql)?;
        while let Some(execution) = script.next(&mut self.session).await? {
            self.show(execution, out).await?;
        }
        Ok(())
    }

    async fn extended(
        &mut self,
        sql: &str,
        values: &[&str],
        types: bool,
        sync: bool,
        out: &mut String,
    ) -> Result<(), Error> {
        let statement = self.session.prepare(sql, &[]).await?;
        self.prepared = Some(statement.clone());
        if types {
            let parameters: Vec<String> = statement.parameter_types().iter().map(ToString::to_string).collect();
            writeln!(out, "parameters: {}", parameters.join(", ")).expect("text");
            if let Some(columns) = statement.columns() {
                let columns: Vec<String> = columns
                    .iter()
                    .map(|column| {
                        format!(
                            "{} {}{}",
                            column.name,
                            column.ty,
                            if column.table_oid > 0 { format!(" of {}", column.column_no) } else { String::new() }
                        )
                    })
                    .collect();
                writeln!(out, "columns: {}", columns.join(", ")).expect("text");
            }
        }
        self.bind(&statement, values, sync, out).await
    }

    async fn bind(
        &mut self,
        statement: &Arc<Prepared>,
        values: &[&str],
        sync: bool,
        out: &mut String,
    ) -> Result<(), Error> {
        let mut parameters = Vec::new();
        for (text, ty) in values.iter().zip(statement.parameter_types()) {
            let value = match encoded_parameter(text.as_bytes(), ty, false) {
                _ if *text == "NULL" => Value::Null,
                Some(value) => value?,
                None => decode_text(text, ty, self.session.format_settings())?,
            };
            parameters.push(value);
        }
        let execution = self.session.execute(statement, parameters, sync).await?;
        self.show(execution, out).await?;
        if sync { self.session.sync().await } else { Ok(()) }
    }
}

fn explain(error: &Error, out: &mut String) {
    write!(out, "error {}: {}", error.code, error.message).expect("text");
    if let Some(position) = error.position {
        write!(out, " (at {position})").expect("text");
    }
    out.push('\n');
    for (name, text) in [("detail", &error.detail), ("hint", &error.hint), ("context", &error.context)] {
        if let Some(text) = text {
            writeln!(out, "  {name}: {text}").expect("text");
        }
    }
}

impl goldenscript::Runner for Runner {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &Self::Command, context: &goldenscript::Context) -> Result<String, Box<dyn StdError>> {
        let name = context.prefix.clone().unwrap_or_default();
        let mut parser = command.consume_args();
        let arguments = Vec::from_iter(std::iter::from_fn(|| parser.next_pos()));
        parser.reject_next()?;
        if command.name == "gateway" {
            self.clients.insert(name, open(self.database.another_gateway(), "ann"));
            return Ok(String::new());
        }
        if command.name == "collation" {
            self.database.set_default_collation(arguments[0]);
            return Ok(String::new());
        }
        if command.name == "icu_locale" {
            self.database.set_icu_locale(arguments[0]);
            return Ok(String::new());
        }
        if command.name == "stemmers" {
            self.database.set_stemmers(quorate_sql::databases::Stemmers::of(Some(arguments[0].parse()?)));
            return Ok(String::new());
        }
        if command.name == "placement" {
            self.database.set_auto_placement(arguments[0] == "auto");
            return Ok(String::new());
        }
        if command.name == "secure" {
            self.database.secure();
            return Ok(String::new());
        }
        if command.name == "as" {
            let role = arguments[0];
            let mut client = open(self.database.another_gateway(), role);
            client.session.authenticated_as(self.database.roles().all[role].oid);
            let refusal = block_on(client.session.start()).err().map(|error| format!("{} {error}", error.code));
            self.clients.insert(name, client);
            return Ok(refusal.unwrap_or_default());
        }
        if command.name == "lose" {
            self.database.inject_conflicts(arguments[0].parse()?);
            return Ok(String::new());
        }
        let database = self.database.clone();
        let client = self.clients.entry(name).or_insert_with(|| open(database, "ann"));
        let mut out = String::new();
        let result = match command.name.as_str() {
            "data" => {
                client.data = arguments.iter().map(|argument| (*argument).to_owned()).collect();
                Ok(())
            }
            "fail" => {
                client.fail = true;
                Ok(())
            }
            "status" => {
                let status = match client.session.status() {
                    TransactionStatus::Idle => "idle",
                    TransactionStatus::InBlock => "in a block",
                    TransactionStatus::Failed => "in a failed block",
                };
                writeln!(out, "{status}")?;
                Ok(())
            }
            "sync" => block_on(client.session.sync()),
            "cancelled" => {
                let cancel = client.session.cancel_handle();
                std::thread::spawn(move || {
                    // Until the statement is sure to have begun.
                    for _ in 0..500 {
                        cancel.cancel();
                        sleep(Duration::from_millis(1));
                    }
                });
                Ok(())
            }
            "bind" => {
                let tag = |tag: &str| context.tags.contains(tag);
                let work = client.extended(arguments[0], &arguments[1..], tag("types"), !tag("nosync"), &mut out);
                block_on(work)
            }
            "rebind" => {
                let statement = client.prepared.clone().ok_or("nothing was bound before")?;
                block_on(client.bind(&statement, &arguments, true, &mut out))
            }
            sql => block_on(client.simple(sql, &mut out)),
        };
        if let Err(mut error) = result {
            client.session.redact_error(&mut error);
            explain(&error, &mut out);
        }
        let mut notices = String::new();
        for notice in client.session.notices() {
            writeln!(notices, "{} {}: {}", notice.severity, notice.code, notice.message)?;
        }
        for (name, value) in client.session.parameter_changes() {
            writeln!(out, "ParameterStatus {name} = {value}")?;
        }
        Ok(notices + &out)
    }
}

fn scripts(path: &Path, found: &mut Vec<PathBuf>) {
    if !path.is_dir() {
        return found.push(path.to_owned());
    }
    for entry in std::fs::read_dir(path).expect("the directory can be read") {
        scripts(&entry.expect("the entry can be read").path(), found);
    }
}

fn selected_scripts() -> Vec<PathBuf> {
    let mut found = Vec::new();
    scripts(&std::env::var_os("QUORATE_SCRIPT").map_or_else(|| "testscripts".into(), PathBuf::from), &mut found);
    found.sort();
    assert!(!found.is_empty());
    found
}

#[test]
fn golden_scripts() {
    for path in selected_scripts() {
        println!("{}", path.display());
        let mut runner = Runner { database: MemoryDatabase::new(), clients: HashMap::new() };
        goldenscript::run(&mut runner, &path).expect("the script runs");
    }
}

#[test]
fn pages_of_three_rows_change_no_answer() {
    let mut differences = Vec::new();
    for path in selected_scripts() {
        let script = std::fs::read_to_string(&path).unwrap();
        let mut runner = Runner { database: MemoryDatabase::new(), clients: HashMap::new() };
        runner.database.set_page_rows(3);
        let output = goldenscript::generate(&mut runner, &script).unwrap();
        let (wanted, found) = (Vec::from_iter(script.split("\n\n")), Vec::from_iter(output.split("\n\n")));
        assert_eq!(found.len(), wanted.len(), "{}", path.display());
        // The counts of reads do depend on the pages.
        let differing = wanted.iter().zip(&found).filter(|(a, b)| a != b && !a.contains("Storage Reads:"));
        differences.extend(differing.map(|(wanted, found)| format!("{}:\n{wanted}\n\n{found}", path.display())));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n=====\n"));
}
