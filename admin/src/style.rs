//! Terminal styling for all output: tables that fit the width, and color for health summaries, statuses and suggested
//! commands.
//!
//! Styling works on finished text, so that every command has the same style, and changes no word. Scripts get the text
//! as it is.

use std::io::IsTerminal;

use clap::ValueEnum;
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

/// The last column of a table is wrapped if at least this width is left for it. Otherwise each row is split into
/// separate lines.
const WRAPPED_MIN: usize = 20;

const BOLD: &str = "1";
const RED: &str = "31";
const GREEN: &str = "32";
const YELLOW: &str = "33";
const CYAN: &str = "36";

const GOOD: &[&str] = &["healthy", "opened", "up", "OK", "serving", "correct", "identical"];
const TRANSIENT: &[&str] = &[
    "loading",
    "opening",
    "creating",
    "closing",
    "unloading",
    "starting",
    "stopping",
    "waiting",
    "PENDING",
    "Warning:",
];
const BAD: &[&str] = &["down", "failed", "blocked", "evicted", "incorrect", "Error"];

/// When there is colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Colour {
    /// On a terminal, unless NO_COLOR is set.
    Auto,
    /// Always, even in a pipe.
    Always,
    /// Never.
    Never,
}

/// The style of one output stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct Style {
    width: Option<usize>,
    has_colour: bool,
}

impl Style {
    /// For a stream of this process.
    #[must_use]
    pub fn of(stream: &impl IsTerminal, colour: Colour) -> Style {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let is_fit = variable("NO_COLOR").is_none() && variable("TERM").is_some_and(|term| term != "dumb");
        let size = console::Term::stdout().size_checked().filter(|_| stream.is_terminal());
        Style {
            width: size.map(|(_, columns)| columns.into()),
            has_colour: colour == Colour::Always || (colour == Colour::Auto && is_fit && stream.is_terminal()),
        }
    }

    /// The screen in this style.
    #[must_use]
    pub fn apply(self, screen: &str) -> String {
        let fitted = self.width.map_or_else(|| screen.to_owned(), |width| fit(screen, width));
        if !self.has_colour {
            return fitted;
        }
        let lines: Vec<&str> = fitted.split('\n').collect();
        let painted = lines.iter().enumerate().map(|(n, line)| match lines.get(n + 1) {
            Some(next) if is_header_rule(next) => paint(line, BOLD),
            _ => paint_words(line),
        });
        painted.collect::<Vec<_>>().join("\n")
    }
}

fn paint(text: &str, colour: &str) -> String {
    format!("\x1b[{colour}m{text}\x1b[0m")
}

fn paint_words(line: &str) -> String {
    if let Some((before, command)) = line.find("quorate-admin ").map(|at| line.split_at(at)) {
        return paint_words(before) + &paint(command, CYAN);
    }
    let colour = |word: &str| {
        [(GOOD, GREEN), (TRANSIENT, YELLOW), (BAD, RED)].into_iter().find(|(words, _)| words.contains(&word))
    };
    let pieces = line.split_inclusive([' ', '.']).map(|piece| {
        let word = piece.trim_end_matches([' ', '.']);
        colour(word).map_or_else(|| piece.to_owned(), |(_, colour)| paint(word, colour) + &piece[word.len()..])
    });
    pieces.collect()
}

/// Whether a line is the one under the headings of a table.
fn is_header_rule(line: &str) -> bool {
    line.starts_with("--")
        && line.split(' ').all(|dashes| !dashes.is_empty() && dashes.bytes().all(|byte| byte == b'-'))
}

/// Splits a text at a terminal column.
fn split_at_column(text: &str, column: usize) -> (&str, &str) {
    let mut used = 0;
    let beyond = text.char_indices().find(|(_, character)| {
        used += character.width().unwrap_or(0);
        used > column
    });
    text.split_at(beyond.map_or(text.len(), |(at, _)| at))
}

/// Wraps a text after `lead` into lines of `width`, between words where possible.
pub(crate) fn wrap(lead: &str, mut text: &str, width: usize) -> Vec<String> {
    let (indent, mut lines) = (lead.width(), Vec::new());
    loop {
        let (fits, rest) = split_at_column(text, width.saturating_sub(indent).max(2));
        let end = if rest.is_empty() || rest.starts_with(' ') {
            fits.len()
        } else {
            fits.rfind(' ').filter(|at| *at > 0).unwrap_or(fits.len())
        };
        let lead = if lines.is_empty() { lead.to_owned() } else { " ".repeat(indent) };
        lines.push((lead + &text[..end]).trim_end().to_owned());
        text = text[end..].trim_start();
        if text.is_empty() {
            return lines;
        }
    }
}

/// Reformats the tables that are wider than `width`. Other lines are left to the terminal, so that a command can be
/// copied whole.
fn fit(screen: &str, width: usize) -> String {
    let (lines, mut fitted, mut at) = (Vec::from_iter(screen.split('\n')), Vec::new(), 0);
    while let Some(line) = lines.get(at) {
        match lines.get(at + 1).filter(|rule| is_header_rule(rule) && rule.len() > width) {
            None => {
                fitted.push((*line).to_owned());
                at += 1;
            }
            Some(rule) => {
                let rows = lines[at + 2..].iter().take_while(|row| !row.is_empty()).count();
                fitted.extend(fit_table(line, rule, &lines[at + 2..][..rows], width));
                at += 2 + rows;
            }
        }
    }
    fitted.join("\n")
}

fn fit_table(headings: &str, rule: &str, rows: &[&str], width: usize) -> Vec<String> {
    let last = rule.rfind(' ').map_or(0, |blank| blank + 1);
    if last + WRAPPED_MIN <= width {
        let wrapped = |row: &&str| {
            let (lead, text) = split_at_column(row, last);
            wrap(lead, text, width)
        };
        return [wrapped(&headings), vec![rule[..width].to_owned()], rows.iter().flat_map(wrapped).collect()].concat();
    }
    let cells = |mut line: &str| -> Vec<String> {
        let cell = |dashes: &str| {
            let cell;
            (cell, line) = split_at_column(line, dashes.len() + 1);
            cell.trim().to_owned()
        };
        rule.split(' ').map(cell).collect()
    };
    let headings = cells(headings);
    let widest = headings.iter().map(String::len).max().unwrap_or(0);
    let record = |row: &&str| {
        let filled = headings.iter().zip(cells(row)).filter(|(_, cell)| !cell.is_empty());
        filled.flat_map(|(heading, cell)| wrap(&format!("{heading:<widest$} "), &cell, width)).collect::<Vec<_>>()
    };
    rows.iter().map(record).collect::<Vec<_>>().join(&String::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{self, number, text};

    fn screen() -> String {
        let row = |host: &str, status: &str, message: &str| [host, "12", status, message].map(str::to_owned).to_vec();
        let rows = [row("東京", "opened", ""), row("host2", "down", "no connection to the instance since an hour ago")];
        let table = table::render(&[text("Host"), number("Elem"), text("Status"), text("Message")], &rows);
        format!("Database demo: healthy\n\n{table}")
    }

    #[test]
    fn a_table_fits_any_width_and_loses_nothing() {
        let fitted = |width| Style { width: Some(width), has_colour: false }.apply(&screen());
        assert_eq!(fitted(100), screen());
        assert!(fitted(44).ends_with("東京    12 opened\nhost2   12 down   no connection to the\n                  instance since an hour ago\n"), "{}", fitted(44));
        assert!(fitted(30).contains("\nHost    東京\nElem    12\nStatus  opened\n\nHost    host2\n"), "{}", fitted(30));
        for width in 10..70 {
            let fitted = fitted(width);
            assert!(fitted.lines().skip(1).all(|line| line.width() <= width), "{width}:\n{fitted}");
            assert!(fitted.replace([' ', '\n'], "").ends_with("noconnectiontotheinstancesinceanhourago"), "{fitted}");
        }
    }

    #[test]
    fn colour_changes_no_word() {
        let plain = screen() + "  Next: quorate-admin dbLoad demo\n";
        let painted = Style { width: None, has_colour: true }.apply(&plain);
        for part in ["\x1b[32mhealthy", "\x1b[31mdown", "\x1b[1mHost", "\x1b[36mquorate-admin dbLoad demo\x1b[0m"] {
            assert!(painted.contains(part), "{part:?} in {painted:?}");
        }
        let stripped =
            ["0", BOLD, RED, GREEN, CYAN].iter().fold(painted, |text, code| text.replace(&format!("\x1b[{code}m"), ""));
        assert_eq!(stripped, plain);
    }
}
