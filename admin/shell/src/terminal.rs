//! The line editor, with its history and its hooks for completion and highlighting.
//!
//! The editor runs on a blocking thread and never uses the user's connection.

mod completion;
mod highlight;
mod keywords;
pub(crate) mod names;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::path::PathBuf;

use rustyline::completion::{Completer, FilenameCompleter, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::{CmdKind, Highlighter};
use rustyline::history::FileHistory;
use rustyline::{CompletionType, Editor};

use self::completion::Completion;
use self::names::{NameLoader, Session};
use crate::lexer::Lexer;

/// Entries kept in the history file.
const HISTORY_ENTRIES: usize = 5000;

/// The result of reading a line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// A line with its line end.
    Text(String),
    /// Ctrl-C at the prompt: forget what was typed.
    Interrupted,
    /// Nothing more.
    End,
}

/// The state in which a line of SQL is typed.
pub(crate) struct SqlContext {
    /// The earlier lines of the statement.
    pub pending: String,
    /// The state at their end.
    pub lexer: Lexer,
    pub variables: Vec<String>,
    pub session: Session,
}

struct Hooks {
    /// `None` while the line is data, in which a tab is a tab.
    context: Option<SqlContext>,
    names: NameLoader,
}

impl Completer for Hooks {
    type Candidate = Pair;

    fn complete(&self, line: &str, cursor: usize, _: &rustyline::Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        let completion = self.context.as_ref().map_or(Completion::Tab, |context| {
            completion::complete(context, line, cursor, &|lookup| self.names.load(&context.session, lookup))
        });
        let pair = |text: String| Pair { display: text.trim_end().to_owned(), replacement: text };
        match completion {
            Completion::Tab => Ok((cursor, vec![pair("\t".to_owned())])),
            Completion::File => FilenameCompleter::new().complete_path(line, cursor),
            Completion::Words { start, words } => Ok((start, words.into_iter().map(pair).collect())),
        }
    }
}

/// The editor calls these only if colors are wanted, which excludes `NO_COLOR`.
impl Highlighter for Hooks {
    fn highlight<'l>(&self, line: &'l str, _: usize) -> Cow<'l, str> {
        self.context.as_ref().map_or(line.into(), |context| highlight::colored(context.lexer.clone(), line).into())
    }

    fn highlight_char(&self, _: &str, _: usize, kind: CmdKind) -> bool {
        self.context.is_some() && kind != CmdKind::MoveCursor
    }
}

impl rustyline::hint::Hinter for Hooks {
    type Hint = String;
}

impl rustyline::validate::Validator for Hooks {}

impl rustyline::Helper for Hooks {}

pub(crate) struct Terminal {
    /// Lent to the blocking thread while it reads.
    editor: Option<Editor<Hooks, FileHistory>>,
    history: Option<PathBuf>,
    /// Further lines of a text that was pasted as one.
    pasted: VecDeque<String>,
    /// The lines that the next entry of the history will have.
    typed: String,
}

/// Splits the editor's input into lines. A final line feed ends the last line and does not begin an empty one.
fn split_pasted(text: &str) -> VecDeque<String> {
    let text = text.strip_suffix('\n').filter(|text| !text.is_empty()).unwrap_or(text);
    text.split('\n').map(|line| format!("{line}\n")).collect()
}

impl Terminal {
    /// The history is in `~/.quorate_history`. An unreadable history is no history.
    pub(crate) fn open() -> Result<Terminal, ReadlineError> {
        let config = rustyline::Config::builder().max_history_size(HISTORY_ENTRIES)?.auto_add_history(false);
        let mut editor = Editor::with_config(config.completion_type(CompletionType::List).build())?;
        editor.set_helper(Some(Hooks { context: None, names: NameLoader::new() }));
        let history = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".quorate_history"));
        if let Some(path) = &history {
            // It does not exist the first time.
            let _ = editor.load_history(path);
        }
        Ok(Terminal { editor: Some(editor), history, pasted: VecDeque::new(), typed: String::new() })
    }

    /// Reads a line of SQL, or of data if there is no `context`.
    pub(crate) async fn next_line(&mut self, prompt: String, context: Option<SqlContext>) -> std::io::Result<Line> {
        let is_sql = context.is_some();
        if self.pasted.is_empty() {
            let mut editor = self.editor.take().ok_or_else(|| std::io::Error::other("the line editor has failed"))?;
            if let Some(hooks) = editor.helper_mut() {
                hooks.context = context;
                hooks.names.forget();
            }
            let reading = tokio::task::spawn_blocking(move || (editor.readline(prompt.as_str()), editor));
            let (line, editor) = reading.await.map_err(std::io::Error::other)?;
            self.editor = Some(editor);
            match line {
                Ok(text) => self.pasted = split_pasted(&text),
                Err(ReadlineError::Interrupted) => {
                    self.typed.clear();
                    return Ok(Line::Interrupted);
                }
                Err(ReadlineError::Eof) => return Ok(Line::End),
                Err(ReadlineError::Io(error)) => return Err(error),
                Err(error) => return Err(std::io::Error::other(error)),
            }
        }
        let line = self.pasted.pop_front().unwrap_or_default();
        if is_sql {
            self.typed.push_str(&line);
        }
        Ok(Line::Text(line))
    }

    /// Drops the pasted lines that have not run.
    pub(crate) fn discard_pasted(&mut self) {
        self.pasted.clear();
    }

    /// Closes the connection that completion has opened, which would keep its database from being dropped.
    pub(crate) fn disconnect(&mut self) {
        if let Some(hooks) = self.editor.as_mut().and_then(Editor::helper_mut) {
            hooks.names = NameLoader::new();
        }
    }

    /// Makes one entry of the history from the lines since the last call. Variables stay as they were typed.
    pub(crate) fn end_entry(&mut self) {
        let typed = std::mem::take(&mut self.typed);
        self.add_history(&typed);
    }

    /// Losing the history is not worth a message.
    pub(crate) fn add_history(&mut self, entry: &str) {
        if let Some(editor) = &mut self.editor
            && let Ok(true) = editor.add_history_entry(entry.trim())
            && let Some(path) = &self.history
        {
            let _ = editor.append_history(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pasted_text_is_returned_line_by_line() {
        let lines = |text| Vec::from(split_pasted(text));
        assert_eq!(lines("1\tone\n2\ttwo\n\\.\n"), ["1\tone\n", "2\ttwo\n", "\\.\n"]);
        assert_eq!(lines("1\tone\n\\."), ["1\tone\n", "\\.\n"]);
        assert_eq!(lines(""), ["\n"]);
    }
}
