//! The arguments of backslash commands: where they end, and their quotes, variables and backquotes.
//!
//! Invariant: the value of a variable or the output of a program is never scanned again, so it cannot begin another
//! argument or command.

use crate::error::Error;
use crate::lexer::quoted_length;
use crate::program;
use crate::variables::{Substitution, Variables};

/// These commands take the rest of the line as it is.
const WHOLE_LINE: &[&str] = &["!", "copy", "h", "help", "sf", "sf+", "sv", "sv+", "unrestrict"];
/// In these, an argument that begins with `|` takes the rest of the line.
const PIPING: &[&str] = &["g", "gx", "o", "out", "w", "write"];

/// Splits a command into its name and the text of its arguments.
pub(crate) fn split_name(command: &str) -> (&str, &str) {
    let (name, text) =
        command.split_at(command.find(|c: char| c.is_ascii_whitespace() || c == '\\').unwrap_or(command.len()));
    // As in psql, only this command may be written like the statement.
    (if name.eq_ignore_ascii_case("copy") { "copy" } else { name }, text)
}

/// The length of the command with which a line continues after a backslash.
pub(crate) fn command_length(line: &str) -> usize {
    let (name, text) = split_name(line);
    let end = words_length(name, text);
    if WHOLE_LINE.contains(&name) || text[end..].starts_with('|') { line.len() } else { name.len() + end }
}

/// The length of `text` before an unquoted backslash or a pipe.
fn words_length(name: &str, text: &str) -> usize {
    let (bytes, mut at) = (text.as_bytes(), 0);
    while let Some(&byte) = bytes.get(at) {
        match byte {
            b'\\' => return at,
            b'|' if PIPING.contains(&name) && bytes[..at].last().is_some_and(u8::is_ascii_whitespace) => return at,
            b'\'' | b'"' | b'`' => at += quoted_length(&bytes[at + 1..], byte, byte == b'\'').unwrap_or(bytes.len()),
            _ => {}
        }
        at += 1;
    }
    bytes.len()
}

/// The arguments of one command.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Arguments {
    /// Without single quotes. Double quotes stay, as they matter in patterns.
    pub words: Vec<String>,
    /// The uninterpreted rest of the line: all of it for a command such as `\copy`, or the program after `|`.
    pub rest: Option<String>,
}

impl Arguments {
    /// Substitutes variables, and runs the programs in backquotes.
    pub(crate) fn evaluate(name: &str, text: &str, variables: &Variables) -> Result<Arguments, Error> {
        if WHOLE_LINE.contains(&name) {
            return Ok(Arguments { words: Vec::new(), rest: Some(text.trim().to_owned()) });
        }
        let (text, pipe) = text.split_at(words_length(name, text));
        let mut arguments = Arguments { words: Vec::new(), rest: pipe.strip_prefix('|').map(str::to_owned) };
        let mut text = text.trim_ascii_start();
        while !text.is_empty() {
            let mut word = String::new();
            while let Some(c) = text.chars().next().filter(|c| !c.is_ascii_whitespace()) {
                text = &text[c.len_utf8()..];
                text = &text[append_part(c, text, variables, &mut word)?..];
            }
            arguments.words.push(word);
            text = text.trim_ascii_start();
        }
        Ok(arguments)
    }

    pub(crate) fn word(&self, at: usize) -> Option<&str> {
        self.words.get(at).map(String::as_str)
    }
}

/// Appends the part of an argument that begins with `first`, and returns how much of `rest` belongs to it.
fn append_part(first: char, rest: &str, variables: &Variables, word: &mut String) -> Result<usize, Error> {
    if let Ok(quote @ (b'\'' | b'"' | b'`')) = u8::try_from(first) {
        let length = quoted_length(rest.as_bytes(), quote, quote == b'\'')
            .ok_or_else(|| Error::Invalid(format!("unterminated quoted string: a closing {first} is missing")))?;
        let inner = &rest[..length - 1];
        word.push_str(&match first {
            '\'' => unescape(inner)?,
            '"' => format!("\"{inner}\""),
            _ => program::output_of(&substitute_in_program(inner, variables))?,
        });
        return Ok(length);
    }
    let Some((length, substitution)) = variables.substitute(rest).filter(|_| first == ':') else {
        word.push(first);
        return Ok(0);
    };
    match substitution {
        Substitution::Plain { value, .. } => word.push_str(value),
        Substitution::Quoted(text) => word.push_str(&text),
    }
    Ok(length)
}

/// In backquotes, `:'name'` is quoted for the operating system's shell.
fn substitute_in_program(mut text: &str, variables: &Variables) -> String {
    let mut line = String::new();
    while let Some((before, after)) = text.split_once(':') {
        line.push_str(before);
        let (length, value) = match variables.substitute(after) {
            Some((length, Substitution::Plain { value, .. })) => (length, value.to_owned()),
            Some((length, _)) if after.starts_with('\'') => {
                (length, program::quote(variables.get(&after[1..length - 1]).unwrap_or_default()))
            }
            _ => (0, ":".to_owned()),
        };
        line.push_str(&value);
        text = &after[length..];
    }
    line + text
}

/// Resolves the escapes between single quotes.
fn unescape(text: &str) -> Result<String, Error> {
    let number = |digits: &[u8], radix: u32, most: usize| {
        let digits = digits.iter().take(most).map_while(|digit| char::from(*digit).to_digit(radix));
        let (value, length) = digits.fold((0, 0), |(value, length), digit| (value * radix + digit, length + 1));
        (value.to_le_bytes()[0], length)
    };
    let (mut rest, mut bytes) = (text.as_bytes(), Vec::new());
    loop {
        let (byte, length) = match rest {
            [] => break,
            [b'\\', b'0'..=b'7', ..] => {
                let (byte, digits) = number(&rest[1..], 8, 3);
                (byte, digits + 1)
            }
            [b'\\', b'x', digit, ..] if digit.is_ascii_hexdigit() => {
                let (byte, digits) = number(&rest[2..], 16, 2);
                (byte, digits + 2)
            }
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b't', ..] => (b'\t', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', b'b', ..] => (0x08, 2),
            [b'\\', b'f', ..] => (0x0c, 2),
            [b'\\' | b'\'', byte, ..] => (*byte, 2),
            [byte, ..] => (*byte, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
    String::from_utf8(bytes).map_err(|_| Error::Invalid(format!("the escapes in '{text}' are not UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evaluate(command: &str) -> Result<Arguments, Error> {
        let mut variables = Variables::default();
        variables.set("v", "it's `false` \\q").unwrap();
        let (name, text) = split_name(command);
        Arguments::evaluate(name, text, &variables)
    }

    #[test]
    fn quotes_and_variables_are_resolved_once() {
        let words = evaluate(r#"echo a'b ''c\t' "d e" :v :'v' :none '' `printf %s :'v'`"#);
        let value = "it's `false` \\q";
        assert_eq!(words.unwrap().words, ["ab 'c\t", "\"d e\"", value, r" E'it''s `false` \\q'", ":none", "", value]);
        assert_eq!(evaluate(r"echo '\101\x42\\'").unwrap().words, ["AB\\"]);
        assert!(evaluate("echo 'open").is_err());
    }

    #[test]
    fn a_command_ends_at_a_backslash_unless_it_takes_the_line() {
        for (line, command) in [
            (r"echo 'a\'b' \echo c", r"echo 'a\'b' "),
            (r"x\q", "x"),
            (r"! printf a\nb", r"! printf a\nb"),
            (r"g | tr a \n", r"g | tr a \n"),
            (r"echo | \q", "echo | "),
        ] {
            assert_eq!(&line[..command_length(line)], command);
        }
    }
}
