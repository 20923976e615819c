//! Dispatches the backslash commands, and runs the simple ones. `help.txt` lists them.
//!
//! Invariant: after `\restrict`, and in a skipped branch, no argument is evaluated, since backquotes run programs.

use std::path::{Path, PathBuf};

use super::Shell;
use super::script::Script;
use crate::arguments::{Arguments, split_name};
use crate::conditionals::Conditionals;
use crate::error::{Error, Stop};
use crate::output::Destination;
use crate::output::layout::Format;
use crate::terminal::Line;
use crate::variables::{boolean, literal};
use crate::{HELP, encoding, printable, program};

pub(super) fn expand_home(name: &str) -> PathBuf {
    match (Path::new(name).strip_prefix("~"), std::env::var_os("HOME")) {
        (Ok(rest), Some(home)) => Path::new(&home).join(rest),
        _ => name.into(),
    }
}

/// The file that an argument names. People end a command with a semicolon out of habit.
pub(super) fn file_name(word: &str) -> PathBuf {
    expand_home(word.trim_end_matches(';'))
}

/// The file in `word` or the program after `|`, if there is one.
pub(super) fn open_destination(word: Option<&str>, arguments: &Arguments) -> Result<Option<Destination>, Error> {
    match (word, &arguments.rest) {
        (Some(word), _) => Destination::file_for_result(&file_name(word)).map(Some),
        (None, Some(line)) => Destination::program(line, false).map(Some),
        (None, None) => Ok(None),
    }
}

impl Shell {
    pub(super) async fn run_command(&mut self, command: &str, script: &mut Script) -> Result<(), Error> {
        let (name, text) = split_name(command);
        if self.restriction.is_some() && name != "unrestrict" {
            return Err(Error::Invalid("backslash commands are restricted; only \\unrestrict is allowed".to_owned()));
        }
        if Conditionals::is_command(name) {
            let variables = &self.variables;
            let condition =
                || boolean(&format!("\\{name}"), &Arguments::evaluate(name, text, variables)?.words.join(" "));
            return script.conditionals.apply(name, &mut script.splitter, condition);
        }
        if !script.conditionals.is_active() {
            if self.prompt_terminal().is_some() {
                self.output.message(&format!("\\{name} is ignored; end the block with \\endif or Ctrl-C"));
            }
            return Ok(());
        }
        let arguments = &Arguments::evaluate(name, text, &self.variables)?;
        let (first, rest) = (arguments.word(0), arguments.rest.as_deref().unwrap_or_default());
        let required =
            |at| arguments.word(at).ok_or_else(|| Error::Invalid(format!("\\{name}: an argument is missing")));
        // A file name or a value with spaces needs no quotes.
        let joined = |from| required(from).map(|_| arguments.words[from..].join(" "));
        if matches!(name, "o" | "out" | "w" | "write" | "cd" | "e" | "edit") && arguments.words.len() > 1 {
            return Err(Error::Invalid(format!(
                "\\{name} takes one argument; put a name with spaces in single quotes"
            )));
        }
        match name {
            "q" | "quit" => return Err(Stop::Quit.into()),
            "?" | "h" | "help" => self.page(HELP.as_bytes()),
            "conninfo" => self.output.print(printable::text(&format!("You are {}.\n", self.connection_info()))),
            "c" | "connect" => self.change_connection(arguments).await?,
            "encoding" => match first {
                Some(encoding) => drop(self.query(&format!("SET client_encoding = {}", literal(encoding))).await?),
                None => self.output.print(format!("{}\n", self.client_encoding())),
            },
            "timing" => {
                self.is_timing = first.map_or(Ok(!self.is_timing), |value| boolean("\\timing", value))?;
                self.confirm(if self.is_timing { "Timing is on." } else { "Timing is off." });
            }
            "errverbose" => {
                let text = self.last_error.as_ref().map(|(report, statement)| report.render_verbose(statement));
                self.output.print(text.as_deref().unwrap_or("There is no previous error.\n"));
            }
            "restrict" => self.restriction = Some(required(0)?.to_owned()),
            "unrestrict" => self.unrestrict(rest)?,

            "g" | "gx" => self.go(arguments, name == "gx", script).await?,
            "gset" => self.store_row(first.unwrap_or_default().trim_end_matches(';'), script).await?,
            "gexec" => self.execute_values(script).await?,
            "watch" => self.watch(arguments, script).await?,
            "e" | "edit" => self.edit(first.map(file_name), script)?,
            "p" | "print" => self.print_buffer(script),
            "r" | "reset" => drop(script.splitter.finish()),
            "w" | "write" => self.write_buffer(arguments, script)?,

            "i" | "include" => self.run_file(&file_name(&joined(0)?)).await?,
            "ir" | "include_relative" => {
                let folder = self.files.last().and_then(|file| file.path.as_deref()?.parent()).unwrap_or(Path::new(""));
                self.run_file(&folder.join(file_name(&joined(0)?))).await?;
            }
            "set" => match first {
                Some(name) => self.variables.set(name, &arguments.words[1..].concat())?,
                None => {
                    let lines = self.variables.iter().map(|(name, value)| format!("{name} = '{value}'\n"));
                    self.output.print(printable::text(&lines.collect::<String>()));
                }
            },
            "unset" => self.variables.unset(required(0)?),
            "getenv" => {
                if let Ok(value) = std::env::var(required(1)?) {
                    self.variables.set(required(0)?, &value)?;
                }
            }
            "prompt" if arguments.words.len() > 1 => self.prompt_for(required(1)?, required(0)?).await?,
            "prompt" => self.prompt_for(required(0)?, "").await?,
            "echo" | "qecho" | "warn" => self.echo(name, text, &arguments.words),
            "copy" => self.copy(rest).await?,
            "!" => {
                let line = if rest.is_empty() { "exec \"${SHELL:-/bin/sh}\"" } else { rest };
                // As in psql, the exit status is ignored.
                program::command(line).status().map_err(Error::io(line))?;
            }
            "cd" => {
                let folder = file_name(first.unwrap_or("~"));
                std::env::set_current_dir(&folder).map_err(Error::io(folder.display()))?;
            }

            "o" | "out" => {
                let old = std::mem::replace(&mut self.output.redirected, open_destination(first, arguments)?);
                self.output.redirected.iter_mut().for_each(|new| new.write(&[]));
                old.map_or(Ok(()), Destination::close)?;
            }
            "pset" => self.set_option(required(0)?, joined(1).ok().as_deref())?,
            "x" | "t" => self.set_option(name, first)?,
            "f" => self.set_option("fieldsep", first)?,
            "C" => self.set_option("title", first)?,
            "a" => {
                let format = if self.layout.format == Format::Aligned { "unaligned" } else { "aligned" };
                self.set_option("format", Some(format))?;
            }
            _ => self.describe(name, arguments).await?,
        }
        Ok(())
    }

    /// Prints a text like a result.
    pub(super) fn page(&mut self, text: &[u8]) {
        self.output.write_rows(text, self.layout.pager);
        self.output.end_rows();
    }

    fn set_option(&mut self, name: &str, value: Option<&str>) -> Result<(), Error> {
        let confirmation = self.layout.set(name, value)?;
        // psql is silent here too.
        if value.is_none() || !matches!(name, "t" | "tuples_only" | "footer") {
            self.confirm(&confirmation);
        }
        Ok(())
    }

    fn unrestrict(&mut self, key: &str) -> Result<(), Error> {
        let message = match &self.restriction {
            None => "\\unrestrict: no \\restrict is in effect",
            Some(expected) if expected != key => "\\unrestrict: wrong key",
            Some(_) => {
                self.restriction = None;
                return Ok(());
            }
        };
        Err(Error::Invalid(message.to_owned()))
    }

    /// An unquoted `-n` at the start of `text` omits the line feed.
    fn echo(&mut self, name: &str, text: &str, words: &[String]) {
        let line = if text.split_ascii_whitespace().next() == Some("-n") {
            words[1..].join(" ")
        } else {
            words.join(" ") + "\n"
        };
        let bytes = encoding::encode(&line, self.client_encoding()).unwrap_or(line.as_bytes().into());
        match name {
            "echo" => self.output.print(bytes),
            "qecho" => self.output.print_with_results(bytes),
            _ => self.output.message(&line),
        }
    }

    async fn prompt_for(&mut self, name: &str, prompt: &str) -> Result<(), Error> {
        let line = match &mut self.terminal {
            Some(terminal) => match terminal.next_line(prompt.to_owned(), None).await.map_err(Error::io("\\prompt"))? {
                Line::Text(line) => Some(line),
                Line::Interrupted | Line::End => return Err(Stop::Prompt.into()),
            },
            None => {
                self.output.print(prompt);
                let line = self.input.next_line().await.map_err(Error::io("\\prompt"))?;
                line.map(|line| encoding::decode(&line, "UTF8")).transpose().map_err(Error::Invalid)?
            }
        };
        let line = line.ok_or_else(|| Error::Invalid("\\prompt: standard input has ended".to_owned()))?;
        self.variables.set(name, line.trim_end_matches(['\r', '\n']))
    }
}
