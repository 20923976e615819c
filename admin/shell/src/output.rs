//! Where results and messages go: the screen, a pager, a file or a program.
//!
//! Invariants: the progress line is erased before anything else is written. No text reaches a terminal with control
//! characters. A failed write is never lost: [`Output::take_error`] or [`Output::standard_error`] has it.

pub(crate) mod layout;
pub(crate) mod printer;
mod table;

use std::io::{ErrorKind, IsTerminal as _, Write};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use std::process::{Child, Stdio};

use unicode_width::UnicodeWidthStr as _;

use self::layout::Pager;
use crate::error::Error;
use crate::{printable, program};

const DEFAULT_PAGER: &str =
    "command -v less >/dev/null && exec less; command -v more >/dev/null && exec more; exec cat";
/// The exit code of `sh` for a program that does not exist.
const NOT_FOUND: i32 = 127;

/// Which of the process's streams are terminals.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terminals {
    pub input: bool,
    pub results: bool,
    /// Messages go to a terminal, and results do not go to a program that may draw on it.
    pub progress: bool,
}

impl Terminals {
    pub(crate) fn detect() -> Terminals {
        let is_piped = std::fs::metadata("/dev/stdout").is_ok_and(|metadata| metadata.file_type().is_fifo());
        Terminals {
            input: std::io::stdin().is_terminal(),
            results: std::io::stdout().is_terminal(),
            progress: std::io::stderr().is_terminal() && !is_piped,
        }
    }
}

/// A file, a program's input, or the shell's standard output.
pub(crate) struct Destination {
    name: String,
    writer: Box<dyn Write + Send>,
    child: Option<Child>,
    /// Whether the program's exit status matters.
    must_succeed: bool,
    /// A file that keeps its old contents until the first write.
    untouched: Option<std::fs::File>,
    /// Nothing more is written after a failure.
    error: Option<std::io::Error>,
}

impl Destination {
    fn new(name: String, writer: Box<dyn Write + Send>) -> Destination {
        Destination { name, writer, child: None, must_succeed: false, untouched: None, error: None }
    }

    pub(crate) fn file(path: &Path) -> Result<Destination, Error> {
        let mut destination = Destination::file_for_result(path)?;
        destination.write(&[]);
        Ok(destination)
    }

    /// A file that is emptied by the first write, so that a statement that fails at once leaves it as it is.
    pub(crate) fn file_for_result(path: &Path) -> Result<Destination, Error> {
        let open = || {
            let file = std::fs::OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
            let untouched = file.metadata()?.is_file().then(|| file.try_clone()).transpose()?;
            Ok(Destination { untouched, ..Destination::new(path.display().to_string(), Box::new(file)) })
        };
        open().map_err(Error::io(path.display()))
    }

    pub(crate) fn program(line: &str, must_succeed: bool) -> Result<Destination, Error> {
        Ok(Destination { must_succeed, ..Destination::spawn(line, &mut program::command(line))? })
    }

    fn spawn(name: &str, command: &mut std::process::Command) -> Result<Destination, Error> {
        let mut child = command.stdin(Stdio::piped()).spawn().map_err(Error::io(name))?;
        let input = child.stdin.take().expect("the input was requested as a pipe");
        Ok(Destination { child: Some(child), ..Destination::new(name.to_owned(), Box::new(input)) })
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) {
        if let Some(file) = self.untouched.take() {
            self.error = file.set_len(0).err();
        }
        if self.error.is_none() {
            self.error = self.writer.write_all(bytes).and_then(|()| self.writer.flush()).err();
        }
    }

    /// A program such as `head` may stop reading, except from `\copy`.
    fn take_error(&mut self) -> Result<(), Error> {
        let may_stop = self.child.is_some() && !self.must_succeed;
        let error = self.error.take_if(|error| !may_stop || error.kind() != ErrorKind::BrokenPipe);
        error.map_or(Ok(()), |error| Err(Error::io(&self.name)(error)))
    }

    /// Closes the file, or waits for the program.
    pub(crate) fn close(mut self) -> Result<(), Error> {
        let written = self.take_error();
        drop(self.writer);
        let ended = match &mut self.child {
            Some(child) if self.must_succeed => child.wait().and_then(program::check_status),
            Some(child) => child.wait().and_then(|status| match status.code() {
                Some(NOT_FOUND) => Err(std::io::Error::other("the program was not found")),
                _ => Ok(()),
            }),
            None => Ok(()),
        };
        written.and(ended.map_err(Error::io(self.name)))
    }
}

pub(crate) struct Output {
    pub terminals: Terminals,
    standard: Destination,
    /// Takes results and command tags, after `\o`.
    pub redirected: Option<Destination>,
    /// Takes the rows of one statement, for `\g FILE` and `\copy`.
    pub once: Option<Destination>,
    pager: Option<Destination>,
    /// Rows of the running statement have gone to the screen.
    is_showing_rows: bool,
    messages: Box<dyn Write + Send>,
    /// The width of the progress line on the screen.
    progress_width: usize,
}

impl Output {
    pub(crate) fn new(results: Box<dyn Write + Send>, messages: Box<dyn Write + Send>, terminals: Terminals) -> Output {
        Output {
            terminals,
            standard: Destination::new("standard output".to_owned(), results),
            redirected: None,
            once: None,
            pager: None,
            is_showing_rows: false,
            messages,
            progress_width: 0,
        }
    }

    /// Why standard output is no longer written.
    pub(crate) fn standard_error(&self) -> Option<&std::io::Error> {
        self.standard.error.as_ref()
    }

    /// A failure to write to the destination of `\o`.
    pub(crate) fn take_error(&mut self) -> Result<(), Error> {
        self.redirected.as_mut().map_or(Ok(()), Destination::take_error)
    }

    /// Writes to standard output.
    pub(crate) fn print(&mut self, text: impl AsRef<[u8]>) {
        self.erase_progress();
        if self.terminals.results {
            self.standard.write(printable::text(&String::from_utf8_lossy(text.as_ref())).as_bytes());
        } else {
            self.standard.write(text.as_ref());
        }
    }

    /// Writes to standard output, or to the destination of `\o`.
    pub(crate) fn print_with_results(&mut self, text: impl AsRef<[u8]>) {
        match &mut self.redirected {
            Some(destination) => destination.write(text.as_ref()),
            None => self.print(text),
        }
    }

    /// Writes a message and a line feed.
    pub(crate) fn message(&mut self, text: &str) {
        self.erase_progress();
        self.write_message(&(printable::text(text.trim_end()) + "\n"));
    }

    /// A failure is ignored, because it could not be reported anywhere.
    fn write_message(&mut self, text: &str) {
        let _ = self.messages.write_all(text.as_bytes()).and_then(|()| self.messages.flush());
    }

    /// The lines and columns of the screen, if rows go there.
    pub(crate) fn screen_size(&self) -> Option<(usize, usize)> {
        let is_screen = self.terminals.results && self.once.is_none() && self.redirected.is_none();
        let (lines, columns) = is_screen.then(|| console::Term::stdout().size_checked())??;
        Some((lines.into(), columns.into()))
    }

    /// Writes whole lines of a result. The first call for a result decides whether it needs the pager.
    pub(crate) fn write_rows(&mut self, bytes: &[u8], pager: Pager) {
        if bytes.is_empty() {
            return;
        }
        if let Some(destination) = self.once.as_mut().or(self.redirected.as_mut()) {
            return destination.write(bytes);
        }
        if !self.terminals.results {
            return self.print(bytes);
        }
        self.erase_progress();
        let text = printable::text(&String::from_utf8_lossy(bytes));
        let overflows = |(lines, columns)| text.lines().count() >= lines || text.lines().any(|it| it.width() > columns);
        let needs_pager =
            || pager == Pager::Always || (pager == Pager::On && self.screen_size().is_some_and(overflows));
        if !self.is_showing_rows && needs_pager() {
            self.pager = open_pager();
        }
        self.is_showing_rows = true;
        self.pager.as_mut().unwrap_or(&mut self.standard).write(text.as_bytes());
    }

    /// Ends a result, and waits until the user leaves the pager.
    pub(crate) fn end_rows(&mut self) {
        self.is_showing_rows = false;
        if let Some(Err(error)) = self.pager.take().map(Destination::close) {
            self.message(&format!("{error}. Set PAGER to another pager, or run \\pset pager off"));
        }
    }

    /// Replaces the progress line, unless rows or a program are using the screen.
    pub(crate) fn show_progress(&mut self, text: &str) {
        let is_paging = |pager: &Destination| pager.error.is_none();
        let is_piped = |destination: &Destination| destination.child.is_some() && !destination.must_succeed;
        let is_screen_busy = self.pager.as_ref().map_or(self.is_showing_rows, is_paging)
            || self.once.iter().chain(&self.redirected).any(is_piped);
        if self.terminals.progress && !is_screen_busy {
            self.progress_width = self.progress_width.max(text.width());
            self.write_message(&format!("\r{text:width$}", width = self.progress_width));
        }
    }

    pub(crate) fn erase_progress(&mut self) {
        let width = std::mem::take(&mut self.progress_width);
        if width > 0 {
            // The terminal may have echoed ^C after the line.
            self.write_message(&format!("\r{}\r", " ".repeat(width + 2)));
        }
    }
}

/// `None` if the user has set the pager to nothing, or no process can be started. The rows then go to the screen.
fn open_pager() -> Option<Destination> {
    let line = program::from_environment(&["PSQL_PAGER", "PAGER"]).unwrap_or_else(|| DEFAULT_PAGER.to_owned());
    let mut command = program::command(Some(line.trim()).filter(|line| !line.is_empty())?);
    if std::env::var_os("LESS").is_none() {
        // Scroll sideways instead of folding a table's lines, and leave the result on the screen.
        command.env("LESS", "SX");
    }
    Destination::spawn(&line, &mut command).ok()
}
