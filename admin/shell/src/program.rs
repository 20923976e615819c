//! Runs other programs through `sh`: backquotes, `\!`, pipes, the editor and the pager.

use std::process::{Command, ExitStatus, Stdio};

use crate::error::Error;

/// A command line, which inherits the shell's standard streams.
pub(crate) fn command(line: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(line);
    command
}

/// One word of a command line.
pub(crate) fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

/// The standard output of a command line, without its last line feed. As in psql, the exit status is ignored.
pub(crate) fn output_of(line: &str) -> Result<String, Error> {
    let output = command(line).stdin(Stdio::inherit()).stderr(Stdio::inherit()).output().map_err(Error::io(line))?;
    let text = String::from_utf8(output.stdout).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| Error::Invalid(format!("{line}: the output is not text in UTF-8")))?;
    Ok(text.strip_suffix('\n').unwrap_or(&text).to_owned())
}

/// Fails unless the program has succeeded.
pub(crate) fn check_status(status: ExitStatus) -> std::io::Result<()> {
    if status.success() { Ok(()) } else { Err(std::io::Error::other(format!("the program ended with {status}"))) }
}

/// The value of the first of these environment variables that is set.
pub(crate) fn from_environment(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| std::env::var(name).ok())
}
