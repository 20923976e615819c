//! The state of a running shell, and its course from the command line to the exit code.
//!
//! Each statement or command returns a [`Result`], and [`Shell::conclude`] alone decides what a failure means for the
//! script or the prompt.

mod commands;
mod connection;
mod copy;
mod describing;
mod monitor;
mod query_buffer;
mod script;
mod statement;

use std::path::Path;
use std::time::Instant;

use self::monitor::Monitor;
use crate::error::{Error, Stop};
use crate::output::layout::{Expanded, Format, Layout, Pager};
use crate::output::{Destination, Output};
use crate::source::Source;
use crate::terminal::Terminal;
use crate::variables::Variables;
use crate::wire::{Connection, Report, Target, TransactionState};
use crate::{Args, EXIT_FATAL, EXIT_OK, EXIT_SCRIPT};

struct Shell {
    target: Target,
    /// `None` between losing one connection and having the next.
    connection: Option<Connection>,
    /// The number of the connection's server in the target.
    server: usize,
    /// The session's last `SET search_path`, which completion repeats.
    search_path: Option<String>,
    /// `--single-transaction` has begun its transaction.
    is_single_transaction: bool,
    /// A command has failed in the shell, which the server's transaction does not know.
    has_failed_locally: bool,

    input: Source,
    /// Takes the place of `input` in an interactive shell.
    terminal: Option<Terminal>,
    /// The files that are running, the innermost last.
    files: Vec<Source>,
    /// The blocks of COPY data that follow the current query in the script, and that no COPY has read yet.
    unread_data_blocks: usize,
    /// The key of `\restrict`.
    restriction: Option<String>,

    variables: Variables,
    layout: Layout,
    output: Output,
    monitor: Monitor,
    is_timing: bool,
    /// When the last statement ended at the server. The time in a pager comes after that.
    responded: Instant,

    last_statement: Option<String>,
    last_error: Option<(Report, String)>,
    /// `--keep-going`: a failure that does not stop the script still decides the exit code.
    counts_failures: bool,
    has_failed: bool,
}

/// Runs the shell; returns its exit code.
pub(crate) async fn run(args: Args, input: Source, mut output: Output) -> i32 {
    let is_interactive = args.commands.is_empty() && args.files.is_empty() && output.terminals.input;
    let configured = args.url.parse::<Target>().map_err(Error::from).and_then(|target| {
        let settings = (layout(&args, is_interactive)?, variables(&args, is_interactive)?);
        Ok((target, settings))
    });
    let (target, (layout, variables)) = match configured {
        Ok(configured) => configured,
        Err(error) => {
            output.message(&format!("quorate sql: {error}"));
            return EXIT_FATAL;
        }
    };
    let mut shell = Shell {
        target,
        connection: None,
        server: 0,
        search_path: None,
        is_single_transaction: false,
        has_failed_locally: false,
        input,
        terminal: None,
        files: Vec::new(),
        unread_data_blocks: 0,
        restriction: None,
        variables,
        layout,
        output,
        monitor: Monitor::default(),
        is_timing: false,
        responded: Instant::now(),
        last_statement: None,
        last_error: None,
        counts_failures: args.keep_going,
        has_failed: false,
    };
    let ended = match shell.start(&args, is_interactive).await {
        Ok(()) if is_interactive => shell.run_lines().await,
        Ok(()) => shell.run_batch(&args).await,
        Err(error) => Err(shell.fatal(&format!("quorate sql: {error}"))),
    };
    shell.end(ended).await
}

fn layout(args: &Args, is_interactive: bool) -> Result<Layout, Error> {
    let formats = [(args.json, Format::Json), (args.csv, Format::Csv), (args.no_align, Format::Unaligned)];
    let mut layout = Layout {
        format: formats.into_iter().find(|(is_chosen, _)| *is_chosen).map_or(Format::Aligned, |(_, format)| format),
        expanded: if args.expanded { Expanded::On } else { Expanded::Off },
        tuples_only: args.tuples_only,
        pager: if is_interactive { Pager::On } else { Pager::Off },
        ..Layout::default()
    };
    layout.set("fieldsep", args.field_separator.as_deref())?;
    args.options.iter().try_for_each(|option| layout.assign(option))?;
    Ok(layout)
}

fn variables(args: &Args, is_interactive: bool) -> Result<Variables, Error> {
    if args.single_transaction && is_interactive {
        return Err(Error::Invalid("--single-transaction needs -c, -f or a script on standard input".to_owned()));
    }
    let mut variables = Variables::default();
    let stops = !is_interactive && !args.keep_going;
    for (name, is_on) in [("AUTOCOMMIT", true), ("ON_ERROR_STOP", stops), ("QUIET", args.quiet)] {
        variables.record(name, if is_on { "on" } else { "off" });
    }
    variables.record("LAST_ERROR_MESSAGE", "");
    variables.record("LAST_ERROR_SQLSTATE", statement::SUCCESS);
    for assignment in &args.variables {
        match assignment.split_once('=') {
            Some((name, value)) => variables.set(name, value)?,
            None => variables.unset(assignment),
        }
    }
    Ok(variables)
}

impl Shell {
    async fn start(&mut self, args: &Args, is_interactive: bool) -> Result<(), Error> {
        self.connect(self.target.clone(), 0).await?;
        self.output.redirected = args.output.as_deref().map(Destination::file).transpose()?;
        if is_interactive {
            let unusable = |error| Error::Invalid(format!("the terminal cannot be used: {error}"));
            self.terminal = Some(Terminal::open().map_err(unusable)?);
            self.monitor.catch_interrupts();
            let (version, connection) = (env!("CARGO_PKG_VERSION"), self.connection_info());
            self.confirm(&format!("quorate sql {version}, {connection}\nType \\? for help, \\q to leave."));
        }
        Ok(())
    }

    /// Runs `-c` and `-f`, or standard input. After a stop, [`Shell::end`] rolls back.
    async fn run_batch(&mut self, args: &Args) -> Result<(), Stop> {
        if args.single_transaction {
            self.run_own_statement("BEGIN").await?;
            self.is_single_transaction = true;
        }
        for text in &args.commands {
            let ended = match text.strip_prefix('\\') {
                Some(_) => self.run_text(text).await,
                // Sent as it is: several statements in one text are one transaction.
                None => self.run_query_with_data(text).await,
            };
            match ended {
                Err(Stop::Quit) => return self.commit_batch().await,
                ended => ended?,
            }
        }
        let standard_input = (args.commands.is_empty() && args.files.is_empty()).then_some(Path::new("-"));
        for path in args.files.iter().map(AsRef::as_ref).chain(standard_input) {
            match self.run_file(path).await {
                Ok(()) | Err(Error::Stop(Stop::Quit)) => {}
                Err(Error::Stop(stop)) => return Err(stop),
                Err(error) => return Err(self.fatal(&error.to_string())),
            }
        }
        self.commit_batch().await
    }

    async fn commit_batch(&mut self) -> Result<(), Stop> {
        match self.transaction_state() {
            _ if !self.is_single_transaction => Ok(()),
            state if state == TransactionState::Failed || self.has_failed_locally => {
                self.output.message("quorate sql: a statement failed, so the transaction is rolled back");
                Err(Stop::Exit(EXIT_SCRIPT))
            }
            _ => self.run_own_statement("COMMIT").await,
        }
    }

    /// The shell cannot go on if this statement fails.
    async fn run_own_statement(&mut self, text: &str) -> Result<(), Stop> {
        let Err(error) = self.query(text).await else { return Ok(()) };
        self.report(error)?;
        Err(Stop::Exit(EXIT_SCRIPT))
    }

    async fn end(mut self, mut ended: Result<(), Stop>) -> i32 {
        // After a failed write, the connection may be in the middle of a result.
        let is_ready = self.output.standard_error().is_none();
        if self.is_single_transaction && is_ready && self.transaction_state() != TransactionState::Idle {
            // This frees the locks before the shell exits. If it fails, the end of the connection rolls back.
            drop(self.query("ROLLBACK").await);
        }
        if let Some(connection) = self.connection.take() {
            connection.close().await;
        }
        if let Some(Err(error)) = self.output.redirected.take().map(Destination::close) {
            ended = Err(self.fatal(&error.to_string()));
        }
        match (self.output.standard_error(), ended) {
            // A closed pipe (`| head`) is not worth an error message.
            (Some(error), _) if error.kind() == std::io::ErrorKind::BrokenPipe => EXIT_FATAL,
            (Some(error), _) => {
                let message = format!("quorate sql: the results could not be written: {error}");
                self.output.message(&message);
                EXIT_FATAL
            }
            (None, Err(Stop::Exit(code))) => code,
            (None, _) if self.has_failed => EXIT_SCRIPT,
            (None, _) => EXIT_OK,
        }
    }

    fn fatal(&mut self, message: &str) -> Stop {
        self.output.message(message);
        Stop::Exit(EXIT_FATAL)
    }

    /// Reports the result of a statement or command, and decides whether the next one runs.
    async fn conclude(&mut self, result: Result<(), Error>) -> Result<(), Stop> {
        let result = result.and_then(|()| self.output.take_error());
        if self.output.standard_error().is_some() {
            return Err(Stop::Exit(EXIT_FATAL));
        }
        let is_failure = result.is_err();
        self.has_failed_locally |= matches!(result, Err(Error::Invalid(_) | Error::Io { .. }));
        let is_lost = matches!(result, Err(Error::Connection(_)));
        result.or_else(|error| self.report(error))?;
        if is_lost {
            self.reconnect().await;
            // The statements that follow may belong to the lost transaction.
            return Err(Stop::Prompt);
        }
        let stops = is_failure && self.variables.is_on("ON_ERROR_STOP");
        if self.terminal.is_some() {
            return if self.monitor.is_interrupted() || stops { Err(Stop::Prompt) } else { Ok(()) };
        }
        self.has_failed |= is_failure && self.counts_failures;
        if stops { Err(Stop::Exit(EXIT_SCRIPT)) } else { Ok(()) }
    }

    fn report(&mut self, error: Error) -> Result<(), Stop> {
        match error {
            Error::Reported => {}
            Error::Stop(stop) => return Err(stop),
            Error::Connection(failure) => return self.report_lost_connection(&failure),
            error => self.message_at_line(&error.to_string()),
        }
        Ok(())
    }

    /// Writes a message after the name and line of the running file.
    fn message_at_line(&mut self, text: &str) {
        let place = self
            .files
            .last()
            .and_then(|file| Some(format!("{}:{}: ", file.path.as_ref()?.display(), file.line_number)));
        self.output.message(&(place.unwrap_or_default() + text));
    }

    /// Prints a line, unless the shell is quiet. Output in JSON has nothing but rows.
    fn confirm(&mut self, text: &str) {
        if !self.variables.is_on("QUIET") && (self.layout.format != Format::Json || self.terminal.is_some()) {
            self.output.print(crate::printable::text(text) + "\n");
        }
    }
}
