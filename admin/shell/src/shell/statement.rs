//! Sends a query and handles its responses.
//!
//! Invariants: the responses are read until the session is ready, unless the connection or standard output has failed.
//! Output is written in pieces of [`CHUNK_BYTES`], so a smaller result is printed only if its statement succeeds.

use std::task::Poll;
use std::time::Instant;

use super::Shell;
use super::copy::CopyInput;
use super::monitor::Progress;
use crate::error::{Error, Stop};
use crate::output::layout::Format;
use crate::output::printer::Printer;
use crate::wire::{Column, Connection, DataRow, Event, Failure, Report, Row, TransactionState};
use crate::{EXIT_FATAL, encoding, lexer};

pub(super) const CHUNK_BYTES: usize = 64 * 1024;
/// The SQLSTATE of a statement that succeeds.
pub(super) const SUCCESS: &str = "00000";
/// The savepoint of `ON_ERROR_ROLLBACK`.
const SAVEPOINT: &str = "quorate_shell_statement";

/// How the results of a query are handled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Print,
    /// Rows are returned, and the tags of other statements are printed.
    Collect,
    /// Rows are returned, and only errors and notices are printed.
    Internal,
}

/// A result that was collected.
pub(super) struct Table {
    pub columns: Vec<Column>,
    pub rows: Vec<Row>,
}

/// The result that is arriving.
#[derive(Default)]
enum Arriving {
    #[default]
    Nothing,
    Printed(Box<Printer>),
    Collected(Table),
    CopyData,
    /// The shell has refused it.
    Discarded,
}

/// The state of one query.
pub(super) struct Exchange<'a> {
    pub text: &'a str,
    mode: Mode,
    pub copy_input: CopyInput,
    pub progress: Progress,
    arriving: Arriving,
    /// Output that has not been written.
    chunk: Vec<u8>,
    tables: Vec<Table>,
    /// The first failure.
    pub error: Option<Error>,
}

/// Whether `AUTOCOMMIT off` begins a transaction for a statement. Some cannot run in one.
fn needs_begin(text: &str) -> bool {
    match Vec::from_iter(lexer::significant(text).take(4)).as_slice() {
        [] => false,
        [first, ..] if first.is_one_of("abort begin start commit end rollback vacuum") => false,
        [first, second, ..] if first.is_one_of("create drop") && second.is("database") => false,
        [first, second, ..] if first.is("discard") && second.is("all") => false,
        words => !words.iter().skip(1).any(|word| word.is("concurrently")) || words[0].is("refresh"),
    }
}

impl Shell {
    pub(super) fn connection(&mut self) -> Result<&mut Connection, Failure> {
        self.connection.as_mut().ok_or_else(|| Failure::Lost("not connected".to_owned()))
    }

    /// Runs a query of the shell's own, such as one for the catalog.
    pub(super) async fn query(&mut self, text: &str) -> Result<Vec<Table>, Error> {
        self.ensure_connected().await?;
        self.exchange(text, Mode::Internal, CopyInput::Inline).await
    }

    /// Runs a statement of the user's.
    pub(super) async fn execute(&mut self, text: &str, mode: Mode) -> Result<Vec<Table>, Error> {
        self.execute_with(text, mode, CopyInput::Inline).await
    }

    pub(super) async fn execute_with(&mut self, text: &str, mode: Mode, input: CopyInput) -> Result<Vec<Table>, Error> {
        self.ensure_connected().await?;
        if self.monitor.is_interrupted() {
            return Err(Stop::Prompt.into());
        }
        if self.variables.has_value("ECHO", "queries") {
            self.output.print(format!("{text}\n"));
        }
        if self.transaction_state() == TransactionState::Idle
            && !self.variables.is_on("AUTOCOMMIT")
            && needs_begin(text)
        {
            self.query("BEGIN").await?;
        }
        let has_savepoint = self.transaction_state() == TransactionState::InBlock
            && (self.variables.is_on("ON_ERROR_ROLLBACK")
                || (self.variables.has_value("ON_ERROR_ROLLBACK", "interactive") && self.prompt_terminal().is_some()));
        if has_savepoint {
            self.query(&format!("SAVEPOINT {SAVEPOINT}")).await?;
        }
        let started = Instant::now();
        let result = self.exchange(text, mode, input).await;
        let elapsed = self.responded.saturating_duration_since(started);
        self.output.erase_progress();
        self.output.end_rows();
        if matches!(result, Err(Error::Connection(_) | Error::Stop(_))) {
            return result;
        }
        if self.is_timing {
            self.output.print(format!("Time: {:.3} ms\n", elapsed.as_secs_f64() * 1000.0));
        }
        if has_savepoint {
            self.end_savepoint(text).await?;
        }
        match &result {
            Ok(_) if self.terminal.is_some() => self.note_search_path(text),
            Err(_) if self.variables.has_value("ECHO", "errors") => {
                self.message_at_line(&format!("STATEMENT:  {text}"))
            }
            _ => {}
        }
        result
    }

    async fn end_savepoint(&mut self, text: &str) -> Result<(), Error> {
        // After these, the savepoint is gone, or its release would take one of the user's with it.
        let changes_savepoints = |statement: &[lexer::Token<'_>]| {
            statement.first().is_some_and(|first| first.is_one_of("commit end savepoint release rollback abort"))
        };
        let tokens = Vec::from_iter(lexer::significant(text));
        let statement = match self.transaction_state() {
            TransactionState::Failed => format!("ROLLBACK TO {SAVEPOINT}; RELEASE {SAVEPOINT}"),
            TransactionState::InBlock if !tokens.split(|token| token.is(";")).any(changes_savepoints) => {
                format!("RELEASE {SAVEPOINT}")
            }
            _ => return Ok(()),
        };
        self.query(&statement).await.map(drop)
    }

    /// Completion runs the noted statement again, so a text with several statements is never noted.
    fn note_search_path(&mut self, text: &str) {
        let tokens =
            Vec::from_iter(lexer::significant(text.trim_end_matches(';')).filter(|token| !token.is("session")));
        match tokens.as_slice() {
            _ if tokens.iter().any(|token| token.is(";")) => {}
            [verb, name, ..] if verb.is("set") && name.is_one_of("search_path schema") => {
                self.search_path = Some(text.to_owned());
            }
            [verb, name] if verb.is_one_of("reset discard") && name.is_one_of("search_path all") => {
                self.search_path = None
            }
            _ => {}
        }
    }

    async fn exchange(&mut self, text: &str, mode: Mode, copy_input: CopyInput) -> Result<Vec<Table>, Error> {
        let shows_progress = self.output.terminals.progress && !self.variables.is_on("QUIET");
        let progress = Progress::new(self.connection()?.cancel_token(), shows_progress);
        let (arriving, chunk, tables) = Default::default();
        let mut exchange = Exchange { text, mode, copy_input, progress, arriving, chunk, tables, error: None };
        self.connection()?.query(text).await?;
        loop {
            let Some(connection) = &mut self.connection else { return Err(Error::Reported) };
            let event = match connection.next_received()? {
                Poll::Ready(event) => event,
                Poll::Pending => {
                    self.monitor.attend(&mut exchange.progress, &mut self.output, connection.next()).await?
                }
            };
            match event {
                None => return exchange.error.map_or(Ok(exchange.tables), Err),
                Some(Event::Row(row)) => self.on_row(&row, &mut exchange),
                Some(Event::CopyIn { is_binary }) => self.copy_in(is_binary, &mut exchange).await?,
                Some(event) => self.on_event(event, &mut exchange),
            }
            if exchange.chunk.len() >= CHUNK_BYTES {
                self.write_chunk(&mut exchange);
                if self.output.standard_error().is_some() {
                    return Err(Stop::Exit(EXIT_FATAL).into());
                }
            }
        }
    }

    fn write_chunk(&mut self, exchange: &mut Exchange<'_>) {
        self.output.write_rows(&exchange.chunk, self.layout.pager);
        exchange.chunk.clear();
    }

    fn on_row(&mut self, row: &DataRow, exchange: &mut Exchange<'_>) {
        exchange.progress.rows += 1;
        match &mut exchange.arriving {
            Arriving::Printed(printer) => printer.row(row.values(), &mut exchange.chunk),
            Arriving::Collected(table) => {
                let decode = |bytes| encoding::decode(bytes, self.client_encoding());
                match row.values().map(|value| value.map(decode).transpose()).collect() {
                    Ok(row) => table.rows.push(row),
                    Err(cause) => _ = exchange.error.get_or_insert(Error::Invalid(cause)),
                }
            }
            _ => {}
        }
    }

    pub(super) fn on_event(&mut self, event: Event, exchange: &mut Exchange<'_>) {
        if matches!(event, Event::Complete(_) | Event::Error(_) | Event::Empty) {
            self.responded = Instant::now();
        }
        match event {
            Event::Columns(columns) => {
                exchange.arriving = if exchange.mode != Mode::Print {
                    Arriving::Collected(Table { columns, rows: Vec::new() })
                } else if self.layout.format == Format::Json && !encoding::is_utf8(self.client_encoding()) {
                    let message = "the rows were not printed: JSON needs client_encoding to be UTF8";
                    exchange.error.get_or_insert(Error::Invalid(message.to_owned()));
                    Arriving::Discarded
                } else {
                    Arriving::Printed(Box::new(Printer::new(columns, self.layout.clone(), &mut exchange.chunk)))
                };
            }
            Event::CopyOut => exchange.arriving = Arriving::CopyData,
            Event::CopyData(data) => {
                exchange.progress.rows += 1;
                exchange.progress.bytes += data.len() as u64;
                exchange.chunk.extend_from_slice(&data);
            }
            Event::Complete(tag) => self.on_complete(&tag, exchange),
            Event::Error(report) => self.on_error(report, exchange),
            Event::Notice(report) => self.print_report(&report, exchange.text),
            Event::Row(_) | Event::CopyIn { .. } | Event::Empty => {}
        }
    }

    fn on_complete(&mut self, tag: &str, exchange: &mut Exchange<'_>) {
        let shows_tag = match std::mem::take(&mut exchange.arriving) {
            Arriving::Nothing => true,
            Arriving::Printed(printer) => {
                printer.finish(None, self.output.screen_size().map(|(_, width)| width), &mut exchange.chunk);
                ["INSERT", "UPDATE", "DELETE", "MERGE"].iter().any(|command| tag.starts_with(command))
            }
            Arriving::Collected(table) => {
                exchange.tables.push(table);
                false
            }
            // A stream with COPY data must contain nothing else.
            Arriving::CopyData => self.output.once.is_some(),
            Arriving::Discarded => false,
        };
        self.write_chunk(exchange);
        if exchange.mode == Mode::Internal {
            return;
        }
        let count = tag.rsplit(' ').next().filter(|count| count.bytes().all(|byte| byte.is_ascii_digit()));
        self.record_outcome(SUCCESS, count.unwrap_or("0"));
        let is_rows_only = self.layout.tuples_only || (self.layout.format == Format::Json && self.terminal.is_none());
        if shows_tag && !is_rows_only && !self.variables.is_on("QUIET") {
            self.output.end_rows();
            self.output.print_with_results(format!("{tag}\n"));
        }
    }

    fn on_error(&mut self, report: Report, exchange: &mut Exchange<'_>) {
        exchange.arriving = Arriving::Nothing;
        exchange.chunk.clear();
        self.output.end_rows();
        // The shell's own failure to read COPY data is the cause of the server's error.
        if exchange.error.is_none() {
            self.print_report(&report, exchange.text);
            exchange.error = Some(Error::Reported);
        }
        self.record_outcome(report.code(), "0");
        self.variables.record("LAST_ERROR_SQLSTATE", report.code());
        self.variables.record("LAST_ERROR_MESSAGE", report.field(b'M').unwrap_or_default());
        self.last_error = Some((report, exchange.text.to_owned()));
    }

    fn record_outcome(&mut self, code: &str, count: &str) {
        self.variables.record("ERROR", (code != SUCCESS).to_string());
        self.variables.record("SQLSTATE", code);
        self.variables.record("ROW_COUNT", count);
    }

    fn print_report(&mut self, report: &Report, statement: &str) {
        let severity = report.field(b'S').unwrap_or("ERROR");
        let text = match self.variables.get("VERBOSITY").map(str::to_ascii_lowercase).as_deref() {
            Some("verbose") => report.render_verbose(statement),
            Some("terse") => format!("{severity}:  {}", report.field(b'M').unwrap_or_default()),
            Some("sqlstate") => format!("{severity}:  {}", report.code()),
            _ => report.render(statement),
        };
        self.message_at_line(&text);
    }
}
