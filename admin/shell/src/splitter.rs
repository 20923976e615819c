//! Splits input lines into backslash commands and statements, and substitutes variables. A statement ends at a
//! semicolon outside strings, quoted names, comments, parentheses and `BEGIN ATOMIC` bodies.
//!
//! As in psql, a backslash outside a string begins a command, and an unfinished statement stays buffered. Pieces are
//! taken one at a time, since each may set a variable that the rest of its line uses. The splitter does not parse SQL;
//! the server's parser reports any errors.

use crate::arguments;
use crate::lexer::{Kind, Lexer, Open, Token};
use crate::variables::{Substitution, Variables};

#[cfg(test)]
mod tests;

/// A complete item of input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// A whole statement, its semicolon included.
    Statement(String),
    /// A backslash command with its arguments, without the backslash.
    Command(String),
}

/// How far a statement is known to define a routine, whose body may hold semicolons.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Routine {
    #[default]
    NoWord,
    Create,
    Other,
    Header,
    Begin,
    /// `depth` counts the body and the open `CASE` expressions. After `.` or `AS`, a keyword is a name.
    Body {
        depth: usize,
        expects_name: bool,
    },
}

impl Routine {
    fn after(self, token: Token<'_>) -> Routine {
        match self {
            Routine::NoWord if token.is("create") => Routine::Create,
            Routine::Create if token.is_one_of("or replace") => Routine::Create,
            Routine::Create if token.is_one_of("function procedure") => Routine::Header,
            Routine::NoWord | Routine::Create | Routine::Other => Routine::Other,
            Routine::Begin if token.is("atomic") => Routine::Body { depth: 1, expects_name: false },
            Routine::Header | Routine::Begin if token.is("begin") => Routine::Begin,
            Routine::Header | Routine::Begin => Routine::Header,
            Routine::Body { depth: 1, expects_name: false } if token.is("end") => Routine::Other,
            Routine::Body { depth, expects_name } => Routine::Body {
                depth: if expects_name {
                    depth
                } else {
                    depth + usize::from(token.is("case")) - usize::from(token.is("end"))
                },
                expects_name: token.is_one_of(". as"),
            },
        }
    }
}

/// The statement that has been begun.
#[derive(Debug, Default)]
pub(crate) struct Buffer {
    text: String,
    lexer: Lexer,
    parentheses: usize,
    routine: Routine,
    /// The text holds something besides white space and comments.
    has_begun: bool,
}

impl Buffer {
    fn is_empty(&self) -> bool {
        !self.has_begun && self.lexer.open().is_none()
    }

    fn append(&mut self, token: Token<'_>) {
        self.text.push_str(token.text);
        if token.is_blank() {
            return;
        }
        self.has_begun = true;
        match token.text {
            "(" if token.kind == Kind::Symbol => self.parentheses += 1,
            ")" if token.kind == Kind::Symbol => self.parentheses = self.parentheses.saturating_sub(1),
            _ if self.parentheses == 0 => self.routine = self.routine.after(token),
            _ => {}
        }
    }

    fn may_end(&self) -> bool {
        self.parentheses == 0 && !matches!(self.routine, Routine::Body { .. })
    }
}

/// Collects lines.
#[derive(Debug, Default)]
pub struct Splitter {
    buffer: Buffer,
    /// The current line. Its first `scanned` bytes are no longer needed.
    line: String,
    scanned: usize,
    /// The variables whose values are being scanned, each with the length of the line after its value. Such a variable
    /// is not substituted again, which would never end.
    expansions: Vec<(String, usize)>,
}

impl Splitter {
    /// Adds one line and returns all that it completed, without substituting variables.
    pub fn push(&mut self, line: &str) -> Vec<Piece> {
        self.begin_line(line.to_owned());
        std::iter::from_fn(|| self.next_piece(None)).collect()
    }

    /// Replaces the current line. A line without a line end counts as ending with a line feed.
    pub(crate) fn begin_line(&mut self, line: String) {
        (self.line, self.scanned) = (line, 0);
        self.expansions.clear();
        if !self.line.ends_with(['\n', '\r']) {
            self.line.push('\n');
        }
    }

    /// Skips the rest of the line.
    pub(crate) fn end_line(&mut self) {
        self.scanned = self.scanned.max(self.line.trim_end_matches(['\n', '\r']).len());
    }

    /// The next piece that ends in the current line.
    pub(crate) fn next_piece(&mut self, variables: Option<&Variables>) -> Option<Piece> {
        loop {
            let rest = &self.line[self.scanned..];
            let Some(token) = self.buffer.lexer.first_token(rest) else {
                // Line feeds before the statement would only shift the lines that errors name.
                if self.buffer.is_empty() {
                    self.buffer.text.clear();
                }
                return None;
            };
            self.scanned += token.text.len();
            match (token.kind, token.text) {
                (Kind::Symbol, ";") if self.buffer.may_end() => {
                    let buffer = std::mem::take(&mut self.buffer);
                    if buffer.has_begun {
                        return Some(Piece::Statement(format!("{};", buffer.text.trim_ascii_start())));
                    }
                }
                // `\;` joins two statements in one query, and `\:` is a colon before the name of a variable.
                (Kind::Symbol, "\\") if rest[1..].starts_with([';', ':']) => {
                    self.buffer.append(Token { kind: Kind::Symbol, text: &rest[1..2] });
                    if rest[1..].starts_with(';') && self.buffer.may_end() {
                        self.buffer.routine = Routine::NoWord;
                    }
                    self.scanned += 1;
                }
                (Kind::Symbol, "\\") => return Some(self.take_command()),
                (Kind::Symbol, ":") => self.substitute(variables),
                _ => self.buffer.append(token),
            }
        }
    }

    fn take_command(&mut self) -> Piece {
        let rest = &self.line[self.scanned..];
        let line = &rest[..rest.find(['\n', '\r']).unwrap_or(rest.len())];
        let (command, after) = rest.split_at(arguments::command_length(line));
        self.scanned += command.len();
        if after.starts_with("\\\\") {
            self.scanned += 2;
        } else if after.trim_ascii().is_empty() && self.buffer.text.trim_end_matches(' ').ends_with(['\n', '\r']) {
            // A line with nothing but a command is no line of the statement.
            self.buffer.text.truncate(self.buffer.text.trim_end_matches(' ').len());
            self.scanned = self.line.len();
        }
        Piece::Command(command.trim_ascii_end().to_owned())
    }

    /// Handles the text after a colon.
    fn substitute(&mut self, variables: Option<&Variables>) {
        let rest = &self.line[self.scanned..];
        self.expansions.retain(|(_, after)| *after <= rest.len());
        match variables.and_then(|variables| variables.substitute(rest)) {
            Some((length, Substitution::Quoted(text))) => {
                self.buffer.append(Token { kind: Kind::String, text: &text });
                self.scanned += length;
            }
            Some((length, Substitution::Plain { name, value })) if self.expansions.iter().all(|it| it.0 != name) => {
                self.expansions.push((name.to_owned(), rest.len() - length));
                self.scanned += length;
                self.unscan(value);
            }
            _ => self.buffer.append(Token { kind: Kind::Symbol, text: ":" }),
        }
    }

    /// Puts a text before the rest of the line. It overwrites scanned text, so that a long rest is not moved each time.
    fn unscan(&mut self, text: &str) {
        if self.scanned < text.len() {
            self.line.insert_str(0, &" ".repeat(text.len()));
            self.scanned += text.len();
        }
        let (end, start) = (self.scanned, self.scanned - text.len());
        let boundary = (0..=start).rev().find(|at| self.line.is_char_boundary(*at)).unwrap_or(0);
        self.line.replace_range(boundary..end, &(" ".repeat(start - boundary) + text));
        self.scanned = start;
    }

    /// Replaces the waiting statement with a text, which is scanned before the rest of the line.
    pub(crate) fn rescan(&mut self, text: &str) {
        self.buffer = Buffer::default();
        self.unscan(text);
    }

    /// Exchanges the waiting statement for another.
    pub(crate) fn replace_buffer(&mut self, buffer: Buffer) -> Buffer {
        std::mem::replace(&mut self.buffer, buffer)
    }

    /// The statement begun so far, if any, taken out as if a semicolon had come.
    pub fn finish(&mut self) -> Option<String> {
        let taken = std::mem::take(&mut self.buffer);
        // An unterminated comment is sent to the server too, which reports it.
        (!taken.is_empty()).then(|| taken.text.trim_ascii().to_owned())
    }

    /// The text waiting for its end.
    pub fn pending(&self) -> &str {
        self.buffer.text.trim_ascii()
    }

    /// The lexer's state at the end of the waiting text.
    pub(crate) fn lexer(&self) -> &Lexer {
        &self.buffer.lexer
    }

    /// Nothing is waiting.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// The prompt's mark: `=` at the start of a statement, `-` in one, else what is open.
    pub fn prompt_char(&self) -> char {
        match self.buffer.lexer.open() {
            Some(Open::String { .. }) => '\'',
            Some(Open::QuotedName) => '"',
            Some(Open::Dollar { .. }) => '$',
            Some(Open::Comment { .. }) => '*',
            None if self.buffer.parentheses > 0 => '(',
            None if self.buffer.has_begun => '-',
            None => '=',
        }
    }
}
