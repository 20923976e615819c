//! Where the shell's lines come from: the terminal, a file, standard input, or a text.

use std::collections::VecDeque;
use std::path::PathBuf;

use rustyline::error::ReadlineError;
use rustyline::{Cmd, DefaultEditor, KeyCode, KeyEvent, Modifiers};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, BufReader};

/// Entries kept in the history file.
const HISTORY_ENTRIES: usize = 5000;

/// The result of reading a line.
#[derive(Debug, PartialEq, Eq)]
pub enum Line {
    /// A line with its line end (LF, CRLF or CR), which may be part of a string or of COPY data. The last line of a
    /// file may have none.
    Text(String),
    /// Ctrl-C at the prompt: forget what was typed.
    Interrupted,
    /// Nothing more.
    End,
}

/// A source of lines.
pub enum Source {
    /// The terminal, with editing and history.
    Terminal(Box<Terminal>),
    /// Anything else.
    Reader(Box<dyn AsyncBufRead + Send + Unpin>),
}

/// Line editor and history file.
pub struct Terminal {
    /// Lent to the blocking thread while it reads.
    editor: Option<DefaultEditor>,
    history: Option<PathBuf>,
    /// Further lines of a text that was pasted as one.
    pasted: VecDeque<String>,
}

/// Splits the editor's input into lines. A final line feed ends the last line and does not begin an empty one.
fn split_pasted(text: &str) -> VecDeque<String> {
    let text = text.strip_suffix('\n').filter(|text| !text.is_empty()).unwrap_or(text);
    text.split('\n').map(|line| format!("{line}\n")).collect()
}

/// Reads up to and including the next LF, CRLF or CR; nothing at the end of the input.
async fn read_line(reader: &mut (impl AsyncBufRead + Unpin)) -> std::io::Result<Vec<u8>> {
    let mut line = Vec::new();
    while !matches!(line.last(), Some(b'\n' | b'\r')) {
        let buffer = reader.fill_buf().await?;
        if buffer.is_empty() {
            break;
        }
        let length = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r')).map_or(buffer.len(), |at| at + 1);
        line.extend_from_slice(&buffer[..length]);
        reader.consume(length);
    }
    if line.ends_with(b"\r") && reader.fill_buf().await?.starts_with(b"\n") {
        line.push(b'\n');
        reader.consume(1);
    }
    Ok(line)
}

impl Source {
    /// The terminal; history in `~/.quorate_history`. An unreadable history is no history.
    pub fn terminal() -> Result<Source, ReadlineError> {
        let config = rustyline::Config::builder().max_history_size(HISTORY_ENTRIES)?.auto_add_history(false).build();
        let mut editor = DefaultEditor::with_config(config)?;
        // There is no completion, and tabs separate the columns of COPY.
        editor.bind_sequence(KeyEvent(KeyCode::Tab, Modifiers::NONE), Cmd::Insert(1, "\t".to_owned()));
        let history = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".quorate_history"));
        if let Some(path) = &history {
            // It does not exist the first time.
            let _ = editor.load_history(path);
        }
        Ok(Source::Terminal(Box::new(Terminal { editor: Some(editor), history, pasted: VecDeque::new() })))
    }

    /// Standard input as a script.
    pub fn stdin() -> Source {
        Source::Reader(Box::new(BufReader::new(tokio::io::stdin())))
    }

    /// A file.
    pub async fn file(path: &std::path::Path) -> std::io::Result<Source> {
        Ok(Source::Reader(Box::new(BufReader::new(tokio::fs::File::open(path).await?))))
    }

    /// True for the terminal.
    pub fn is_interactive(&self) -> bool {
        matches!(self, Source::Terminal(_))
    }

    /// The next line. The prompt is shown by terminals only.
    pub async fn next(&mut self, prompt: &str) -> std::io::Result<Line> {
        match self {
            Source::Reader(reader) => {
                let bytes = read_line(reader).await?;
                if bytes.is_empty() {
                    return Ok(Line::End);
                }
                let text = String::from_utf8(bytes)
                    .map_err(|_| std::io::Error::new(std::io::ErrorKind::InvalidData, "the input is not UTF-8"))?;
                Ok(Line::Text(text))
            }
            Source::Terminal(terminal) => {
                if let Some(line) = terminal.pasted.pop_front() {
                    return Ok(Line::Text(line));
                }
                let mut editor = terminal.editor.take().expect("the editor comes back after each line");
                let prompt = prompt.to_string();
                let (editor, line) = tokio::task::spawn_blocking(move || {
                    let line = editor.readline(prompt.as_str());
                    (editor, line)
                })
                .await
                .map_err(std::io::Error::other)?;
                terminal.editor = Some(editor);
                match line {
                    Ok(text) => {
                        terminal.pasted = split_pasted(&text);
                        Ok(Line::Text(terminal.pasted.pop_front().unwrap_or_default()))
                    }
                    Err(ReadlineError::Interrupted) => Ok(Line::Interrupted),
                    Err(ReadlineError::Eof) => Ok(Line::End),
                    Err(ReadlineError::Io(error)) => Err(error),
                    Err(error) => Err(std::io::Error::other(error)),
                }
            }
        }
    }

    /// Remembers a statement or command. Losing the history is not worth a message.
    pub fn add_history(&mut self, entry: &str) {
        if let Source::Terminal(terminal) = self
            && let Terminal { editor: Some(editor), history, .. } = terminal.as_mut()
            && let Ok(true) = editor.add_history_entry(entry)
            && let Some(path) = history
        {
            let _ = editor.append_history(path.as_path());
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

    #[tokio::test]
    async fn a_script_gives_its_lines_and_then_ends() {
        let lines = ["one\r\n", "\n", "two\r", "\r", "\r\n", "three"];
        for capacity in 1..8 {
            let script = std::io::Cursor::new(lines.concat().into_bytes());
            let mut source = Source::Reader(Box::new(BufReader::with_capacity(capacity, script)));
            for expected in lines.map(|line| Line::Text(line.into())).into_iter().chain([Line::End]) {
                assert_eq!(source.next("").await.expect("it reads"), expected, "buffer of {capacity} bytes");
            }
        }
    }
}
