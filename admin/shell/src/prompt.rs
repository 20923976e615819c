//! The shell's loop: lines in, statements to the server, results out.

use std::io::Write;
use std::time::{Duration, Instant};

use futures::FutureExt;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::command::{self, Command};
use crate::printable;
use crate::source::{Line, Source};
use crate::splitter::{Piece, Splitter};
use crate::table::{self, Layout};
use crate::wire::{Column, Connection, Event, Failure, Report, Row, Target, TransactionState};
use crate::{Args, EXIT_CONNECTION, EXIT_FATAL, EXIT_OK, EXIT_SCRIPT};

/// Depth of `\i` inside `\i`.
const INCLUDE_DEPTH: usize = 16;
/// COPY data is read from and sent in pieces of about this many bytes.
const COPY_CHUNK_BYTES: usize = 64 * 1024;

/// How long the server may take for a request to cancel.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the shell stops before its input ends.
enum Stop {
    Quit,
    Exit(i32),
}

/// The outcome of a statement, after its results are printed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Done,
    Failed,
}

/// A connected shell.
struct Shell {
    target: Target,
    /// `None` between losing one connection and having the next.
    connection: Option<Connection>,
    /// The number of the connection's server in the target.
    server: usize,
    layout: Layout,
    timing: bool,
    quiet: bool,
    keep_going: bool,
    interactive: bool,
    failed: bool,
    /// Ctrl-C came while a script ran: the prompt is next.
    interrupted: bool,
    last_error: Option<(Report, String)>,
    /// Receives Ctrl-C at an interactive prompt. Scripts are simply terminated by it.
    interrupts: Option<Signal>,
    results: Box<dyn Write + Send>,
    /// Why the results are no longer written.
    output_error: Option<std::io::Error>,
    messages: Box<dyn Write + Send>,
}

/// Runs the shell; returns its exit code.
pub async fn run(
    args: Args,
    input: Source,
    results: Box<dyn Write + Send>,
    mut messages: Box<dyn Write + Send>,
) -> i32 {
    let target: Target = match args.url.parse() {
        Ok(target) => target,
        Err(error) => {
            write_message(&mut messages, &format!("quorate sql: {error}"));
            return EXIT_FATAL;
        }
    };
    let (connection, server) = match Connection::open(&target, 0).await {
        Ok(opened) => opened,
        Err(error) => {
            write_message(&mut messages, &format!("quorate sql: cannot connect\n{error}"));
            return EXIT_FATAL;
        }
    };
    let mut shell = Shell {
        target,
        connection: Some(connection),
        server,
        layout: Layout { tuples_only: args.tuples_only, unaligned: args.no_align, ..Layout::default() },
        timing: false,
        quiet: args.quiet,
        keep_going: args.keep_going,
        interactive: false,
        failed: false,
        interrupted: false,
        last_error: None,
        interrupts: None,
        results,
        output_error: None,
        messages,
    };
    let ended = shell.run(&args, input).await;
    if let Some(connection) = shell.connection.take() {
        connection.close().await;
    }
    if shell.output_error.is_none() {
        shell.output_error = shell.results.flush().err();
    }
    match (&shell.output_error, ended) {
        (Some(error), _) => {
            // A closed pipe (`| head`) is not worth an error message.
            if error.kind() != std::io::ErrorKind::BrokenPipe {
                write_message(&mut shell.messages, &format!("quorate sql: the results could not be written: {error}"));
            }
            EXIT_FATAL
        }
        (None, Err(Stop::Exit(code))) => code,
        (None, _) if shell.failed => EXIT_SCRIPT,
        (None, _) => EXIT_OK,
    }
}

/// Writes a line of a message. A failure is ignored, because it could not be reported anywhere.
fn write_message(out: &mut (dyn Write + Send), text: &str) {
    let _ = writeln!(out, "{}", text.trim_end());
    let _ = out.flush();
}

impl Shell {
    async fn run(&mut self, args: &Args, mut input: Source) -> Result<(), Stop> {
        for text in &args.commands {
            match text.strip_prefix('\\') {
                Some(command) => self.command(command, &mut Splitter::default(), &mut input, 0).await?,
                // Sent as it is: several statements in one text are one transaction.
                None => self.statement(text, &mut input).await?,
            }
        }
        for path in &args.files {
            if path.as_os_str() == "-" {
                let ended = self.lines(&mut input, 0).await;
                self.script_ended(ended, true)?;
                continue;
            }
            let mut source = match Source::file(path).await {
                Ok(source) => source,
                Err(error) => {
                    write_message(&mut self.messages, &format!("{}: {error}", path.display()));
                    return Err(Stop::Exit(EXIT_FATAL));
                }
            };
            let ended = self.lines(&mut source, 0).await;
            self.script_ended(ended, true)?;
        }
        if !args.commands.is_empty() || !args.files.is_empty() {
            return Ok(());
        }
        if !std::io::IsTerminal::is_terminal(&std::io::stdin()) {
            return self.lines(&mut input, 0).await;
        }
        let mut source = match Source::terminal() {
            Ok(source) => source,
            Err(error) => {
                write_message(&mut self.messages, &format!("quorate sql: the terminal cannot be used: {error}"));
                return Err(Stop::Exit(EXIT_FATAL));
            }
        };
        self.interactive = true;
        self.interrupts = signal(SignalKind::interrupt()).ok();
        if !self.quiet {
            let text = format!(
                "quorate sql {}, {}\nType \\? for help, \\q to leave.\n",
                env!("CARGO_PKG_VERSION"),
                self.connection_info()
            );
            self.print(&text);
        }
        self.lines(&mut source, 0).await
    }

    /// `\q` ends the script that it is in, Ctrl-C all of them.
    fn script_ended(&self, ended: Result<(), Stop>, is_outermost: bool) -> Result<(), Stop> {
        match ended {
            Err(Stop::Quit) if is_outermost || !self.interrupted => Ok(()),
            ended => ended,
        }
    }

    /// Runs all lines of a source.
    async fn lines(&mut self, source: &mut Source, depth: usize) -> Result<(), Stop> {
        let mut splitter = Splitter::default();
        loop {
            let prompt = self.prompt(splitter.prompt_char());
            let line = match source.next(&prompt).await {
                Ok(line) => line,
                Err(error) => {
                    write_message(&mut self.messages, &format!("quorate sql: reading failed: {error}"));
                    return Err(Stop::Exit(EXIT_FATAL));
                }
            };
            let text = match line {
                Line::Text(text) => text,
                Line::Interrupted => {
                    splitter = Splitter::default();
                    continue;
                }
                Line::End => {
                    if source.is_interactive() {
                        self.print("\\q\n");
                    } else if let Some(statement) = splitter.finish() {
                        self.statement(&statement, source).await?;
                    }
                    return Ok(());
                }
            };
            if source.is_interactive() {
                self.take_interrupt();
                self.interrupted = false;
            }
            // For users who do not know the backslash commands. In a script, such a word is reported as an error.
            if source.is_interactive()
                && splitter.pending().is_empty()
                && let Some(command) = command::from_bare_word(&text)
            {
                Box::pin(self.command(command, &mut splitter, source, depth)).await?;
                continue;
            }
            for piece in splitter.push(&text) {
                match piece {
                    Piece::Statement(statement) => {
                        source.add_history(&statement);
                        self.statement(&statement, source).await?;
                    }
                    Piece::Command(command) => {
                        source.add_history(&format!("\\{command}"));
                        // Boxed, since a script may include another.
                        Box::pin(self.command(&command, &mut splitter, source, depth)).await?;
                    }
                }
            }
        }
    }

    fn prompt(&self, mark: char) -> String {
        let state = match self.connection.as_ref().map(|connection| connection.state) {
            None | Some(TransactionState::Idle) => "",
            Some(TransactionState::InBlock) => "*",
            Some(TransactionState::Failed) => "!",
        };
        format!("{}{mark}{state}> ", self.target.database)
    }

    fn connection_info(&self) -> String {
        match &self.connection {
            None => "not connected".to_string(),
            Some(connection) => format!(
                "connected to {} as {}, database {}, server {}",
                connection.server,
                self.target.user,
                self.target.database,
                connection.parameters.get("server_version").map_or("unknown", String::as_str)
            ),
        }
    }

    /// Writes results. The first failure ends the shell after the statement.
    fn print(&mut self, text: &str) {
        self.write(text.as_bytes());
        if self.output_error.is_none() {
            self.output_error = self.results.flush().err();
        }
    }

    fn write(&mut self, bytes: &[u8]) {
        if self.output_error.is_none() {
            self.output_error = self.results.write_all(bytes).err();
        }
    }

    async fn command(
        &mut self,
        text: &str,
        splitter: &mut Splitter,
        source: &mut Source,
        depth: usize,
    ) -> Result<(), Stop> {
        let command = match Command::parse(text) {
            Ok(command) => command,
            Err(message) => {
                write_message(&mut self.messages, &message);
                return self.after_error();
            }
        };
        let on = |value: bool| if value { "on" } else { "off" };
        match command {
            Command::Quit => return Err(Stop::Quit),
            Command::Help => self.print(command::HELP),
            Command::Timing(value) => {
                self.timing = value.unwrap_or(!self.timing);
                let text = format!("Timing is {}.\n", on(self.timing));
                self.print_unless_quiet(&text);
            }
            Command::Expanded(value) => {
                self.layout.expanded = value.unwrap_or(!self.layout.expanded);
                let text = format!("Expanded display is {}.\n", on(self.layout.expanded));
                self.print_unless_quiet(&text);
            }
            Command::TuplesOnly(value) => {
                self.layout.tuples_only = value.unwrap_or(!self.layout.tuples_only);
                let text = format!("Tuples only is {}.\n", on(self.layout.tuples_only));
                self.print_unless_quiet(&text);
            }
            Command::Aligned => {
                self.layout.unaligned = !self.layout.unaligned;
                let text =
                    format!("Output format is {}.\n", if self.layout.unaligned { "unaligned" } else { "aligned" });
                self.print_unless_quiet(&text);
            }
            Command::Null(text) => {
                let message = format!("Null display is \"{text}\".\n");
                self.layout.null = text;
                self.print_unless_quiet(&message);
            }
            Command::Tables => self.statement(command::TABLES, source).await?,
            Command::Databases => self.statement(command::DATABASES, source).await?,
            Command::Table(schema, table) => self.describe(schema.as_deref(), &table).await?,
            Command::ConnectionInfo => {
                let text = format!("You are {}.\n", self.connection_info());
                self.print(&text);
            }
            Command::Connect(database) => self.connect_to(database).await?,
            Command::Include(path) => {
                if depth == INCLUDE_DEPTH {
                    write_message(&mut self.messages, &format!("{path}: scripts are nested too deeply"));
                    return Err(Stop::Exit(EXIT_FATAL));
                }
                // `-` continues with the current source, because a second reader would read ahead in it.
                if path == "-" {
                    return self.lines(source, depth + 1).await;
                }
                match Source::file(std::path::Path::new(&path)).await {
                    Ok(mut script) => {
                        let ended = self.lines(&mut script, depth + 1).await;
                        return self.script_ended(ended, source.is_interactive());
                    }
                    Err(error) => {
                        write_message(&mut self.messages, &format!("{path}: {error}"));
                        return self.after_error();
                    }
                }
            }
            Command::Echo(text) => self.print(&format!("{text}\n")),
            Command::LastError => {
                let text = match &self.last_error {
                    Some((report, statement)) => report.render_verbose(statement),
                    None => "There is no previous error.\n".to_string(),
                };
                self.print(&text);
            }
            Command::Go { expanded } => {
                if let Some(statement) = splitter.finish() {
                    let before = self.layout.expanded;
                    self.layout.expanded |= expanded;
                    let result = self.statement(&statement, source).await;
                    self.layout.expanded = before;
                    result?;
                }
            }
            Command::ShowBuffer => {
                let text = format!("{}\n", splitter.pending());
                self.print(&text);
            }
            Command::ResetBuffer => *splitter = Splitter::default(),
            Command::Restrict => {}
        }
        Ok(())
    }

    fn print_unless_quiet(&mut self, text: &str) {
        if !self.quiet {
            self.print(text);
        }
    }

    /// Handles a statement error: the prompt continues, and a script ends unless it is set to continue.
    fn after_error(&mut self) -> Result<(), Stop> {
        if self.interactive {
            return Ok(());
        }
        self.failed = true;
        if self.keep_going { Ok(()) } else { Err(Stop::Exit(EXIT_SCRIPT)) }
    }

    /// Runs a text on the server and prints the results. Also handles connection failures.
    async fn statement(&mut self, text: &str, source: &mut Source) -> Result<(), Stop> {
        if !self.ensure_connected().await? {
            return self.after_error();
        }
        let started = Instant::now();
        // An earlier Ctrl-C applies to the enclosing script, not to this statement.
        self.interrupted |= self.take_interrupt();
        if self.interrupted && !source.is_interactive() {
            return Err(Stop::Quit);
        }
        let outcome = match self.exchange(text, source).await {
            Ok(outcome) => outcome,
            Err(failure) => return self.on_connection_lost(failure).await,
        };
        self.print_time(started);
        if self.output_error.is_some() {
            return Err(Stop::Exit(EXIT_FATAL));
        }
        if self.interrupted && !source.is_interactive() {
            return Err(Stop::Quit);
        }
        match outcome {
            Outcome::Done => Ok(()),
            Outcome::Failed => self.after_error(),
        }
    }

    /// Ensures a connection before a statement is sent. Returns false if the statement must not run: there is no
    /// connection, or the statement belonged to a transaction on the lost one.
    async fn ensure_connected(&mut self) -> Result<bool, Stop> {
        let Some(connection) = &mut self.connection else {
            self.reconnect().await?;
            return Ok(self.connection.is_some());
        };
        let Err(failure) = connection.check() else { return Ok(true) };
        let in_block = connection.state != TransactionState::Idle;
        write_message(&mut self.messages, &format!("The connection to {} was lost: {failure}", connection.server));
        self.connection = None;
        if !self.interactive {
            return Err(Stop::Exit(EXIT_CONNECTION));
        }
        if in_block {
            write_message(&mut self.messages, "The open transaction is rolled back; the statement was not run.");
        }
        self.server = (self.server + 1) % self.target.servers.len();
        self.reconnect().await?;
        Ok(self.connection.is_some() && !in_block)
    }

    fn print_time(&mut self, started: Instant) {
        if self.timing {
            let elapsed = started.elapsed();
            self.print(&format!("Time: {:.3} ms\n", elapsed.as_secs_f64() * 1000.0));
        }
    }

    /// Whether Ctrl-C was pressed since the last call.
    fn take_interrupt(&mut self) -> bool {
        let next = || self.interrupts.as_mut().and_then(|interrupts| interrupts.recv().now_or_never().flatten());
        std::iter::from_fn(next).count() > 0
    }

    /// Sends one query and handles its responses, until the session is ready again.
    async fn exchange(&mut self, text: &str, source: &mut Source) -> Result<Outcome, Failure> {
        let mut outcome = Outcome::Done;
        let mut result: Option<(Vec<Column>, Vec<Row>)> = None;
        let mut copied_out = false;
        self.connection()?.query(text).await?;
        while let Some(event) = self.next_event().await? {
            match event {
                Event::Columns(columns) => result = Some((columns, Vec::new())),
                Event::Row(row) => {
                    if let Some((_, rows)) = &mut result {
                        rows.push(row);
                    }
                }
                Event::Complete(tag) => match result.take() {
                    Some((columns, rows)) => {
                        let text = table::render(&columns, &rows, &self.layout);
                        self.print(&text);
                        let changes = ["INSERT", "UPDATE", "DELETE"].iter().any(|command| tag.starts_with(command));
                        if changes && !self.layout.tuples_only {
                            self.print_unless_quiet(&format!("{tag}\n"));
                        }
                    }
                    // Output that is redirected to a file must contain only the COPY data.
                    None if std::mem::take(&mut copied_out) || self.layout.tuples_only => {}
                    None => self.print_unless_quiet(&format!("{tag}\n")),
                },
                Event::Empty => {}
                Event::Error(report) => {
                    result = None;
                    outcome = Outcome::Failed;
                    write_message(&mut self.messages, &report.render(text));
                    self.last_error = Some((report, text.to_string()));
                }
                Event::Notice(report) => write_message(&mut self.messages, &report.render(text)),
                Event::CopyIn => self.copy_in(source).await?,
                Event::CopyOut => copied_out = true,
                Event::CopyData(data) => {
                    self.write(&data);
                    if self.output_error.is_some() {
                        return Ok(Outcome::Failed);
                    }
                }
            }
        }
        Ok(outcome)
    }

    fn connection(&mut self) -> Result<&mut Connection, Failure> {
        self.connection.as_mut().ok_or_else(|| Failure::Lost("not connected".to_string()))
    }

    /// The next event; Ctrl-C meanwhile asks the server to cancel.
    async fn next_event(&mut self) -> Result<Option<Event>, Failure> {
        let Some(connection) = self.connection.as_mut() else {
            return Err(Failure::Lost("not connected".to_string()));
        };
        let Some(interrupts) = &mut self.interrupts else {
            return connection.next().await;
        };
        loop {
            let token = connection.cancel_token();
            tokio::select! {
                biased;
                event = connection.next() => return event,
                Some(()) = interrupts.recv() => {
                    self.interrupted = true;
                    let message = match tokio::time::timeout(CANCEL_TIMEOUT, token.cancel()).await {
                        Ok(Ok(())) => "Cancel request sent".to_owned(),
                        Ok(Err(error)) => format!("The cancel request could not be sent: {error}"),
                        Err(_) => "The server did not accept the cancel request in time".to_owned(),
                    };
                    write_message(&mut self.messages, &message);
                }
            }
        }
    }

    /// Feeds COPY FROM STDIN with the lines up to `\.` or the end of the source.
    async fn copy_in(&mut self, source: &mut Source) -> Result<(), Failure> {
        if source.is_interactive() {
            self.print("Enter data to be copied followed by a newline.\nEnd with a backslash and a period on a line by itself.\n");
        }
        let mut piece = Vec::with_capacity(COPY_CHUNK_BYTES + 1024);
        loop {
            let line = match source.next(">> ").await {
                Ok(line) => line,
                Err(error) => return self.connection()?.copy_end(Some(&format!("reading failed: {error}"))).await,
            };
            match line {
                Line::Text(text) if text.trim_end_matches(['\r', '\n']) == "\\." => break,
                Line::Text(text) => piece.extend_from_slice(text.as_bytes()),
                Line::Interrupted => return self.connection()?.copy_end(Some("canceled by user")).await,
                Line::End => break,
            }
            if piece.len() >= COPY_CHUNK_BYTES {
                self.connection()?.copy_data(&piece).await?;
                piece.clear();
            }
        }
        let connection = self.connection()?;
        if !piece.is_empty() {
            connection.copy_data(&piece).await?;
        }
        connection.copy_end(None).await
    }

    /// `\d NAME`.
    async fn describe(&mut self, schema: Option<&str>, table: &str) -> Result<(), Stop> {
        if !self.ensure_connected().await? {
            return self.after_error();
        }
        let tables = match self.collect(&command::table_query(schema, table)).await {
            Ok(Some(rows)) => rows,
            Ok(None) => return self.after_error(),
            Err(failure) => return self.on_connection_lost(failure).await,
        };
        let value = |row: &Row, at: usize| row.get(at).cloned().flatten();
        let Some((found, key, distribution)) =
            tables.first().and_then(|row| Some((value(row, 0)?, value(row, 1), value(row, 2))))
        else {
            write_message(&mut self.messages, &format!("Did not find any table named \"{table}\"."));
            return self.after_error();
        };
        let rows = match self.collect(&command::columns_query(&found, table)).await {
            Ok(Some(rows)) => rows,
            Ok(None) => return self.after_error(),
            Err(failure) => return self.on_connection_lost(failure).await,
        };
        let lines: Vec<Row> = rows
            .iter()
            .map(|row| {
                let nullable = if value(row, 2).as_deref() == Some("NO") { "not null" } else { "" };
                vec![value(row, 0), value(row, 1), Some(nullable.to_string()), Some(value(row, 3).unwrap_or_default())]
            })
            .collect();
        let columns: Vec<Column> = ["Column", "Type", "Nullable", "Default"]
            .map(|name| Column { name: name.to_string(), type_oid: 25 })
            .into();
        let layout = Layout { null: self.layout.null.clone(), ..Layout::default() };
        let text = table::render(&columns, &lines, &layout);
        // The count at its end would be one of columns, not of rows.
        let text = text.rsplit_once('(').map_or(text.as_str(), |(lines, _)| lines);
        let key = key.map(|key| format!("Primary key: ({key})\n")).unwrap_or_default();
        let kind = if distribution.is_some() { "Table" } else { "View" };
        let distribution =
            distribution.map(|distribution| format!("Distribution: {distribution}\n")).unwrap_or_default();
        self.print(&printable::text(&format!("{kind} \"{found}.{table}\"\n{text}{key}{distribution}\n")));
        Ok(())
    }

    /// The rows of a query that the shell asks for itself; `None` after printing its error.
    async fn collect(&mut self, query: &str) -> Result<Option<Vec<Row>>, Failure> {
        let mut rows = Some(Vec::new());
        self.connection()?.query(query).await?;
        while let Some(event) = self.next_event().await? {
            match event {
                Event::Row(row) => {
                    if let Some(rows) = &mut rows {
                        rows.push(row);
                    }
                }
                Event::Error(report) => {
                    write_message(&mut self.messages, &report.render(query));
                    self.last_error = Some((report, query.to_string()));
                    rows = None;
                }
                _ => {}
            }
        }
        Ok(rows)
    }

    /// `\c`: closes the current connection only once the new one is established.
    async fn connect_to(&mut self, database: Option<String>) -> Result<(), Stop> {
        let mut target = self.target.clone();
        if let Some(database) = database {
            target.database = database;
        }
        match Connection::open(&target, self.server).await {
            Ok((connection, server)) => {
                if let Some(old) = self.connection.replace(connection) {
                    old.close().await;
                }
                self.target = target;
                self.server = server;
                let text = format!("You are now {}.\n", self.connection_info());
                self.print_unless_quiet(&text);
                Ok(())
            }
            Err(error) => {
                write_message(&mut self.messages, &format!("cannot connect\n{error}"));
                self.after_error()
            }
        }
    }

    /// The connection broke while a statement ran.
    async fn on_connection_lost(&mut self, failure: Failure) -> Result<(), Stop> {
        let connection = self.connection.take();
        let place = connection.as_ref().map(|connection| connection.server.to_string()).unwrap_or_default();
        write_message(&mut self.messages, &format!("The connection to {place} was lost: {failure}"));
        match connection.map(|connection| connection.state) {
            Some(TransactionState::InBlock | TransactionState::Failed) => write_message(
                &mut self.messages,
                "The open transaction is rolled back, unless this statement was its COMMIT: then its outcome is unknown.",
            ),
            _ => write_message(&mut self.messages, "The outcome of the statement is unknown; it was not repeated."),
        }
        if !self.interactive {
            return Err(Stop::Exit(EXIT_CONNECTION));
        }
        // The next server first: this one has just failed.
        self.server = (self.server + 1) % self.target.servers.len();
        self.reconnect().await
    }

    async fn reconnect(&mut self) -> Result<(), Stop> {
        match Connection::open(&self.target, self.server).await {
            Ok((connection, server)) => {
                write_message(&mut self.messages, &format!("Now connected to {}.", connection.server));
                self.connection = Some(connection);
                self.server = server;
                Ok(())
            }
            Err(error) if self.interactive => {
                write_message(
                    &mut self.messages,
                    &format!("No server can be reached; the next statement tries again.\n{error}"),
                );
                Ok(())
            }
            Err(error) => {
                write_message(&mut self.messages, &format!("No server can be reached.\n{error}"));
                Err(Stop::Exit(EXIT_CONNECTION))
            }
        }
    }
}
