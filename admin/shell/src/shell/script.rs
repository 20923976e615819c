//! Runs the lines of a file, standard input or the terminal.
//!
//! Invariant: the data of a `COPY` or `\copy` never runs as statements or commands, even if it fails or is skipped.
//! The shell cannot count the data of a `\gexec` whose query has not run, or of the later runs of a `\watch`.

use std::path::Path;

use futures::future::BoxFuture;

use super::Shell;
use super::copy::skip_data_block;
use super::statement::Mode;
use crate::arguments::split_name;
use crate::conditionals::Conditionals;
use crate::copy_command::{CopyCommand, Place, count_stdin_copies};
use crate::error::{Error, Stop};
use crate::source::Source;
use crate::splitter::{Piece, Splitter};
use crate::terminal::names::Session;
use crate::terminal::{Line, SqlContext, Terminal};
use crate::wire::TransactionState;
use crate::{encoding, printable};

/// Depth of `\i` inside `\i`.
const INCLUDE_DEPTH: usize = 16;

/// The state that belongs to one script.
#[derive(Default)]
pub(super) struct Script {
    pub splitter: Splitter,
    pub conditionals: Conditionals,
}

/// The command that a line of one plain word stands for, for users who do not know the backslash commands.
fn from_bare_word(line: &str) -> Option<&'static str> {
    match line.trim().trim_end_matches(';').to_ascii_lowercase().as_str() {
        "help" => Some("\\?"),
        "exit" | "quit" => Some("\\q"),
        _ => None,
    }
}

fn sends_buffer(piece: &Piece) -> bool {
    matches!(piece, Piece::Command(command) if matches!(split_name(command).0, "g" | "gx" | "gset" | "gexec" | "watch"))
}

/// The place of the data of a `\copy … from stdin` or `pstdin`.
fn copy_command_input(piece: &Piece) -> Option<Place> {
    let Piece::Command(command) = piece else { return None };
    let ("copy", line) = split_name(command) else { return None };
    let copy = CopyCommand::parse(line).ok()?;
    (copy.is_from && matches!(copy.place, Place::Inline | Place::Standard)).then_some(copy.place)
}

impl Shell {
    /// The terminal, unless a file is running.
    pub(super) fn prompt_terminal(&mut self) -> Option<&mut Terminal> {
        self.terminal.as_mut().filter(|_| self.files.is_empty())
    }

    /// The innermost script, unless the lines come from the terminal.
    pub(super) fn source(&mut self) -> &mut Source {
        self.files.last_mut().unwrap_or(&mut self.input)
    }

    /// `-` continues with the current source, because a second reader would read ahead in it.
    pub(super) async fn run_file(&mut self, path: &Path) -> Result<(), Error> {
        if path.as_os_str() == "-" {
            return Ok(self.run_lines().await?);
        }
        if self.files.len() > INCLUDE_DEPTH {
            return Err(self.abandon_script(&format!("{}: scripts are nested too deeply", path.display())).into());
        }
        self.files.push(Source::file(path).await.map_err(Error::io(path.display()))?);
        let ended = self.run_lines().await;
        self.files.pop();
        match ended {
            Err(Stop::Quit) => Ok(()),
            ended => Ok(ended?),
        }
    }

    fn abandon_script(&mut self, message: &str) -> Stop {
        self.message_at_line(message);
        if self.terminal.is_some() && !self.files.is_empty() { Stop::Prompt } else { Stop::Exit(crate::EXIT_FATAL) }
    }

    /// Runs the current source to its end. Boxed, since a script may include another.
    pub(super) fn run_lines(&mut self) -> BoxFuture<'_, Result<(), Stop>> {
        Box::pin(async move {
            let mut script = Script::default();
            loop {
                let ended = match self.next_line(&mut script).await {
                    Ok(Line::Text(line)) => self.run_line(line, &mut script).await,
                    Ok(Line::Interrupted) => {
                        script = Script::default();
                        continue;
                    }
                    Ok(Line::End) => return self.end_script(script).await,
                    Err(error) => Err(self.abandon_script(&format!("quorate sql: reading failed: {error}"))),
                };
                match (ended, self.prompt_terminal()) {
                    (Err(Stop::Prompt), Some(terminal)) => {
                        terminal.discard_pasted();
                        script.splitter = Splitter::default();
                    }
                    (Err(Stop::Quit), None) => {
                        if let Some(statement) = script.splitter.finish() {
                            self.run_piece(Piece::Statement(statement), &mut script).await?;
                        }
                        return Err(Stop::Quit);
                    }
                    (ended, _) => ended?,
                }
            }
        })
    }

    /// Runs a text as a script of its own.
    pub(super) async fn run_text(&mut self, text: &str) -> Result<(), Stop> {
        let mut script = Script::default();
        self.run_line(text.to_owned(), &mut script).await?;
        self.end_script(script).await
    }

    async fn end_script(&mut self, mut script: Script) -> Result<(), Stop> {
        if self.prompt_terminal().is_some() {
            self.output.print("\\q\n");
            return Ok(());
        }
        if let Some(statement) = script.splitter.finish() {
            self.run_piece(Piece::Statement(statement), &mut script).await?;
        }
        if script.conditionals.is_open() {
            return self.conclude(Err(Error::Invalid("the script ends without \\endif".to_owned()))).await;
        }
        Ok(())
    }

    async fn next_line(&mut self, script: &mut Script) -> std::io::Result<Line> {
        if self.prompt_terminal().is_some() {
            return self.next_typed_line(script).await;
        }
        let Some(bytes) = self.source().next_line().await? else { return Ok(Line::End) };
        if bytes.contains(&0) {
            let message = "the input has NUL bytes. If it is UTF-16 without a byte order mark, save it as UTF-8; \
                           if it is an archive of pg_dump, use pg_restore";
            return Err(std::io::Error::other(message));
        }
        let encoding = if self.source().is_unicode() { "UTF8" } else { self.client_encoding() };
        let line = encoding::decode(&bytes, encoding).map_err(std::io::Error::other)?;
        if self.variables.has_value("ECHO", "all")
            && (!line.trim().is_empty() || script.splitter.lexer().open().is_some())
        {
            self.output.print([bytes.strip_suffix(b"\n").unwrap_or(&bytes), b"\n"].concat());
        }
        Ok(Line::Text(line))
    }

    async fn next_typed_line(&mut self, script: &mut Script) -> std::io::Result<Line> {
        let splitter = &script.splitter;
        let mark = if script.conditionals.is_active() { splitter.prompt_char() } else { '@' };
        let state = match self.transaction_state() {
            TransactionState::Idle => "",
            TransactionState::InBlock => "*",
            TransactionState::Failed => "!",
        };
        let prompt = format!("{}{mark}{state}> ", printable::line(&self.target.database));
        let context = SqlContext {
            pending: splitter.pending().to_owned(),
            lexer: splitter.lexer().clone(),
            variables: self.variables.iter().map(|(name, _)| name.clone()).collect(),
            session: Session {
                target: self.target.clone(),
                server: self.server,
                search_path: self.search_path.clone(),
            },
        };
        let Some(terminal) = &mut self.terminal else { return Ok(Line::End) };
        let line = terminal.next_line(prompt, Some(context)).await?;
        self.monitor.clear_interrupt();
        Ok(match line {
            Line::Text(text) if splitter.is_empty() => Line::Text(from_bare_word(&text).map_or(text, str::to_owned)),
            line => line,
        })
    }

    async fn run_line(&mut self, line: String, script: &mut Script) -> Result<(), Stop> {
        script.splitter.begin_line(line);
        loop {
            let piece = script.splitter.next_piece(script.conditionals.is_active().then_some(&self.variables));
            if let Some(terminal) = self.prompt_terminal().filter(|_| piece.is_some() || script.splitter.is_empty()) {
                terminal.end_entry();
            }
            let Some(piece) = piece else { return Ok(()) };
            self.run_piece(piece, script).await?;
        }
    }

    async fn run_piece(&mut self, piece: Piece, script: &mut Script) -> Result<(), Stop> {
        let copy_input = copy_command_input(&piece);
        self.unread_data_blocks = match &piece {
            Piece::Statement(query) => count_stdin_copies(query),
            _ if !sends_buffer(&piece) => copy_input.is_some().into(),
            _ if script.conditionals.is_active() => count_stdin_copies(&self.buffer_text(script)),
            _ => script.splitter.finish().map_or(0, |query| count_stdin_copies(&query)),
        };
        let result = match &piece {
            Piece::Command(command) => self.run_command(command, script).await,
            Piece::Statement(_) if !script.conditionals.is_active() => Ok(()),
            Piece::Statement(statement) => {
                self.last_statement = Some(statement.clone());
                self.execute(statement, Mode::Print).await.map(drop)
            }
        };
        if matches!((&piece, &result), (Piece::Command(_), Err(_))) {
            script.splitter.end_line();
            // A COPY that stayed in the buffer would claim data a second time.
            if self.unread_data_blocks > 0 && sends_buffer(&piece) && script.conditionals.is_active() {
                self.take_buffer(script);
            }
        }
        self.conclude(result).await?;
        match (copy_input, self.files.is_empty()) {
            (Some(Place::Standard), false) if script.conditionals.is_active() => self.skip_unread_data(false).await,
            // A skipped line of a file has no data in standard input.
            (Some(Place::Standard), false) => {
                self.unread_data_blocks = 0;
                Ok(())
            }
            (_, is_standard_input) => self.skip_unread_data(!is_standard_input).await,
        }
    }

    /// Runs a query that is not part of the script, but takes its COPY data from there.
    pub(super) async fn run_query_with_data(&mut self, query: &str) -> Result<(), Stop> {
        self.unread_data_blocks = count_stdin_copies(query);
        let result = self.execute(query, Mode::Print).await;
        self.conclude(result.map(drop)).await?;
        self.skip_unread_data(!self.files.is_empty()).await
    }

    /// Skips data in the running file, or else in standard input. Never waits for a user to type it.
    async fn skip_unread_data(&mut self, is_in_file: bool) -> Result<(), Stop> {
        for _ in 0..std::mem::take(&mut self.unread_data_blocks) {
            let skipped = match &mut self.terminal {
                _ if is_in_file => skip_data_block(self.source()).await,
                None if self.output.terminals.input => Ok(()),
                None => skip_data_block(&mut self.input).await,
                Some(terminal) => {
                    terminal.discard_pasted();
                    Ok(())
                }
            };
            skipped.map_err(|error| self.abandon_script(&format!("quorate sql: reading failed: {error}")))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_words_stand_for_commands() {
        assert_eq!([" EXIT; ", "help", "help me"].map(from_bare_word), [Some("\\q"), Some("\\?"), None]);
    }
}
