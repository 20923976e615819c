//! The server's errors and notices, and how they are shown.
//!
//! Invariant: rendered text has no terminal control characters.

use std::collections::BTreeMap;

use postgres_protocol::message::backend::ErrorFields;
use tokio_postgres::fallible_iterator::FallibleIterator;

use crate::printable;

/// An error or a notice.
#[derive(Clone, Debug, Default)]
pub struct Report {
    fields: BTreeMap<u8, String>,
}

impl Report {
    /// A field by its protocol letter.
    pub fn field(&self, letter: u8) -> Option<&str> {
        self.fields.get(&letter).map(String::as_str)
    }

    /// SQLSTATE.
    pub fn code(&self) -> &str {
        self.field(b'C').unwrap_or("XX000")
    }

    /// As psql shows it: severity and message, the place in `statement`, detail and hint.
    pub fn render(&self, statement: &str) -> String {
        let mut text = format!("{}:  {}\n", self.field(b'S').unwrap_or("ERROR"), self.field(b'M').unwrap_or(""));
        if let Some(position) = self.field(b'P').and_then(|position| position.parse().ok()) {
            text.push_str(&render_position(statement, position));
        }
        // The context would follow each message of a routine's RAISE NOTICE.
        let is_error = matches!(self.field(b'S'), None | Some("ERROR" | "FATAL" | "PANIC"));
        for (letter, label) in [(b'D', "DETAIL"), (b'H', "HINT"), (b'W', "CONTEXT")] {
            if let Some(value) = self.field(letter).filter(|_| letter != b'W' || is_error) {
                text.push_str(&format!("{label}:  {value}\n"));
            }
        }
        printable::text(&text)
    }

    /// Every field, for `\errverbose`.
    pub fn render_verbose(&self, statement: &str) -> String {
        let mut text = self.render(statement);
        text.push_str(&format!("SQLSTATE:  {}\n", self.code()));
        for (letter, label) in [
            (b's', "SCHEMA NAME"),
            (b't', "TABLE NAME"),
            (b'c', "COLUMN NAME"),
            (b'd', "DATATYPE NAME"),
            (b'n', "CONSTRAINT NAME"),
        ] {
            if let Some(value) = self.field(letter) {
                text.push_str(&format!("{label}:  {value}\n"));
            }
        }
        printable::text(&text)
    }

    pub(super) fn from_fields(mut fields: ErrorFields<'_>) -> std::io::Result<Report> {
        let mut report = Report::default();
        while let Some(field) = fields.next()? {
            report.fields.insert(field.type_(), String::from_utf8_lossy(field.value_bytes()).into_owned());
        }
        Ok(report)
    }
}

/// The line of `statement` that holds the 1-based character `position`, and a caret under it. Long lines are cut around
/// the place.
fn render_position(statement: &str, position: usize) -> String {
    const SHOWN: usize = 60;
    let Some(index) = position.checked_sub(1) else { return String::new() };
    let characters: Vec<char> = statement.chars().collect();
    if index > characters.len() {
        return String::new();
    }
    let start = characters[..index].iter().rposition(|&c| c == '\n').map_or(0, |at| at + 1);
    let end = characters[index..].iter().position(|&c| c == '\n').map_or(characters.len(), |at| index + at);
    let number = characters[..index].iter().filter(|&&c| c == '\n').count() + 1;
    let (mut from, mut to) = (start, end);
    if end - start > SHOWN {
        from = index.saturating_sub(SHOWN / 2).clamp(start, end - SHOWN);
        to = from + SHOWN;
    }
    let clean = |range: &[char]| range.iter().map(|&c| if c.is_control() { ' ' } else { c }).collect::<String>();
    let lead = format!("LINE {number}: {}", if from > start { "..." } else { "" });
    let before = clean(&characters[from..index]);
    let caret =
        unicode_width::UnicodeWidthStr::width(lead.as_str()) + unicode_width::UnicodeWidthStr::width(before.as_str());
    format!("{lead}{}{}\n{}^\n", clean(&characters[from..to]), if to < end { "..." } else { "" }, " ".repeat(caret))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_errors_are_escaped() {
        let fields = [(b'M', "no \x1b[2J"), (b'D', "one\n\ttwo\u{9b}H"), (b't', "\x07")];
        let report = Report { fields: fields.map(|(letter, text)| (letter, text.to_string())).into() };
        assert_eq!(report.render(""), "ERROR:  no \\x1B[2J\nDETAIL:  one\n        two\\x9BH\n");
        assert!(report.render_verbose("").ends_with("TABLE NAME:  \\x07\n"));
    }

    #[test]
    fn the_error_position_is_shown_in_its_line() {
        assert_eq!(render_position("select 1,\n  bad x", 13), "LINE 2:   bad x\n          ^\n");
        assert_eq!(render_position("select", 7), "LINE 1: select\n              ^\n");
        assert_eq!(render_position("select", 9), "");
        assert_eq!(render_position("", 0), "");
    }

    #[test]
    fn a_long_line_is_cut_around_the_error() {
        let statement = format!("select {} bad {}", "a,".repeat(80), "b,".repeat(80));
        let position = statement.find("bad").expect("it is there") + 1;
        let text = render_position(&statement, position);
        let (line, caret) = text.split_once('\n').expect("two lines");
        assert!(line.starts_with("LINE 1: ...") && line.ends_with("..."), "{line}");
        let at = caret.find('^').expect("a caret");
        assert_eq!(&line[at..at + 3], "bad");
    }
}
