//! The commands that use the query buffer. If it is empty, they use the last statement, as in psql.

use std::path::PathBuf;
use std::time::Duration;

use super::Shell;
use super::commands::open_destination;
use super::script::Script;
use super::statement::Mode;
use crate::arguments::Arguments;
use crate::error::{Error, Stop};
use crate::output::layout::{Expanded, Pager};
use crate::variables::Variables;
use crate::{printable, program};

const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// The interval and the number of runs in `\watch [[i=]SECONDS] [c=N]`.
fn watch_options(words: &[String]) -> Option<(Duration, u64)> {
    let (mut interval, mut count) = (WATCH_INTERVAL, u64::MAX);
    for word in words {
        match word.trim_end_matches(';').split_once('=').unwrap_or(("i", word.trim_end_matches(';'))) {
            ("i" | "interval", value) => interval = Duration::try_from_secs_f64(value.parse().ok()?).ok()?,
            ("c" | "count", value) => count = value.parse().ok().filter(|count| *count > 0)?,
            _ => return None,
        }
    }
    Some((interval, count))
}

impl Shell {
    pub(super) fn take_buffer(&mut self, script: &mut Script) -> Option<String> {
        self.last_statement = script.splitter.finish().or(self.last_statement.take());
        self.last_statement.clone()
    }

    pub(super) fn buffer_text(&self, script: &Script) -> String {
        let pending = Some(script.splitter.pending()).filter(|text| !text.is_empty());
        pending.or(self.last_statement.as_deref()).map(|text| format!("{text}\n")).unwrap_or_default()
    }

    /// `\p`
    pub(super) fn print_buffer(&mut self, script: &Script) {
        let text = self.buffer_text(script);
        self.output.print(if text.is_empty() { "Query buffer is empty.\n".to_owned() } else { printable::text(&text) });
    }

    /// `\w`
    pub(super) fn write_buffer(&mut self, arguments: &Arguments, script: &Script) -> Result<(), Error> {
        let missing = || Error::Invalid("\\w: a file name is missing".to_owned());
        let mut destination = open_destination(arguments.word(0), arguments)?.ok_or_else(missing)?;
        destination.write(self.buffer_text(script).as_bytes());
        destination.close()
    }

    /// `\g [(OPTION=VALUE …)] [FILE | |PROGRAM]`
    pub(super) async fn go(
        &mut self,
        arguments: &Arguments,
        is_expanded: bool,
        script: &mut Script,
    ) -> Result<(), Error> {
        let Some(statement) = self.take_buffer(script) else { return Ok(()) };
        let (mut layout, mut words) = (self.layout.clone(), arguments.words.iter().map(String::as_str).peekable());
        let mut next = words.next_if(|word| word.starts_with('(')).map(|word| &word[1..]);
        while let Some(word) = next {
            let option = word.strip_suffix(')').unwrap_or(word);
            if !option.is_empty() {
                layout.assign(option)?;
            }
            let unclosed = || Error::Invalid("\\g: a right parenthesis is missing".to_owned());
            next = if word.ends_with(')') { None } else { Some(words.next().ok_or_else(unclosed)?) };
        }
        if is_expanded {
            layout.expanded = Expanded::On;
        }
        let destination = open_destination(words.next(), arguments)?;
        let usual = std::mem::replace(&mut self.layout, layout);
        let result = self.execute_into(&statement, destination).await;
        self.layout = usual;
        result
    }

    /// `\gset`
    pub(super) async fn store_row(&mut self, prefix: &str, script: &mut Script) -> Result<(), Error> {
        let Some(statement) = self.take_buffer(script) else { return Ok(()) };
        let Some(table) = self.execute(&statement, Mode::Collect).await?.pop() else { return Ok(()) };
        let [row] = table.rows.as_slice() else {
            return Err(Error::Invalid(format!("\\gset needs one row, but the query returned {}", table.rows.len())));
        };
        for (column, value) in table.columns.iter().zip(row) {
            let name = format!("{prefix}{}", column.name);
            match value {
                _ if Variables::is_control(&name) => self.message_at_line(&format!("\\gset does not change {name}")),
                Some(value) => self.variables.set(&name, value)?,
                None => self.variables.unset(&name),
            }
        }
        Ok(())
    }

    /// `\gexec`. The values are sent as they are, without variables or backslash commands.
    pub(super) async fn execute_values(&mut self, script: &mut Script) -> Result<(), Error> {
        let Some(statement) = self.take_buffer(script) else { return Ok(()) };
        let Some(table) = self.execute(&statement, Mode::Collect).await?.pop() else { return Ok(()) };
        for value in table.rows.into_iter().flatten().flatten() {
            if self.variables.has_value("ECHO", "all") {
                self.output.print(format!("{value}\n"));
            }
            self.run_query_with_data(&value).await?;
        }
        Ok(())
    }

    /// `\watch`. It ends at the first error.
    pub(super) async fn watch(&mut self, arguments: &Arguments, script: &mut Script) -> Result<(), Error> {
        let statement = self.take_buffer(script);
        let statement = statement.ok_or_else(|| Error::Invalid("\\watch: there is no statement to run".to_owned()))?;
        let usage = || Error::Invalid("\\watch: write \\watch [SECONDS] [c=COUNT]".to_owned());
        let (interval, count) = watch_options(&arguments.words).ok_or_else(usage)?;
        let (usual, mut result) = (self.layout.clone(), Ok(()));
        self.layout.pager = Pager::Off;
        for run in 1..=count {
            let time = chrono::Local::now().format("%a %b %e %H:%M:%S %Y");
            self.layout.title = Some(format!("{time} (every {}s)\n", interval.as_secs_f64()));
            result = self.execute(&statement, Mode::Print).await.map(drop).and_then(|()| self.output.take_error());
            if result.is_err()
                || run == count
                || self.output.standard_error().is_some()
                || self.monitor.is_interrupted()
            {
                break;
            }
            if tokio::time::timeout(interval, self.monitor.interrupt()).await.is_ok() {
                // The prompt must not follow the ^C that the terminal has echoed.
                self.output.print("\n");
                result = Err(Stop::Prompt.into());
                break;
            }
        }
        self.layout = usual;
        result
    }

    /// `\e`. The text runs only if the editor saves it and succeeds.
    pub(super) fn edit(&mut self, file: Option<PathBuf>, script: &mut Script) -> Result<(), Error> {
        let folder = tempfile::tempdir().map_err(Error::io("a temporary directory for \\e"))?;
        let path = file.clone().unwrap_or_else(|| folder.path().join("query.sql"));
        if file.is_none() {
            std::fs::write(&path, self.buffer_text(script)).map_err(Error::io(path.display()))?;
        }
        let version = || (std::fs::metadata(&path).and_then(|it| it.modified()).ok(), std::fs::read(&path).ok());
        let before = version();
        let editor = program::from_environment(&["PSQL_EDITOR", "EDITOR", "VISUAL"]).filter(|name| !name.is_empty());
        let editor = editor.unwrap_or_else(|| "vi".to_owned());
        let status = program::command(&format!("exec {editor} \"$1\"")).arg("sh").arg(&path).status();
        status.and_then(program::check_status).map_err(Error::io(&editor))?;
        self.monitor.clear_interrupt();
        if version() != before {
            let text = std::fs::read_to_string(&path).map_err(Error::io(path.display()))?;
            let text = text.trim_start_matches('\u{feff}');
            if let Some(terminal) = self.prompt_terminal() {
                terminal.add_history(text);
            }
            script.splitter.rescan(text);
        }
        Ok(())
    }
}
