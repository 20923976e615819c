//! Progress messages, which go to standard error.

use std::io::Write as _;

/// Prints progress. If the output is closed, the run still continues and heals.
pub(crate) fn print_progress(line: std::fmt::Arguments<'_>) {
    drop(writeln!(std::io::stderr(), "{line}"));
}
