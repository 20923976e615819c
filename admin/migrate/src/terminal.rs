//! The operator's terminal: lines of output, and Ctrl-C.

use std::io::Write as _;

use quorate_shell::printable;

use crate::error::Error;

/// Prints a line of progress or of the report. A closed standard output does not stop a migration.
pub(crate) fn print_line(text: &str) {
    let _ = writeln!(std::io::stdout(), "{}", printable::text(text));
}

/// A number with its noun, in the singular or the plural.
pub(crate) fn pluralize(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// An option with its value, as it can be pasted into a shell.
pub(crate) fn option(name: &str, value: &str) -> String {
    format!("{name} '{}'", value.replace('\'', r"'\''"))
}

/// Ends the work at Ctrl-C.
pub(crate) async fn interruptible<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::select! {
        outcome = work => outcome,
        Ok(()) = tokio::signal::ctrl_c() => Err(Error::Invalid("interrupted".to_owned())),
    }
}
