//! Makes text from a server safe to print on a terminal.
//!
//! Names, values and messages contain user data. Control characters in it could break columns, move the cursor or
//! trigger terminal responses.

use std::borrow::Cow;

use unicode_width::UnicodeWidthStr;

/// One line, with tabs expanded and other control characters shown as codes.
pub fn line(line: &str) -> Cow<'_, str> {
    if !line.chars().any(char::is_control) {
        return line.into();
    }
    let mut clean = String::with_capacity(line.len());
    for c in line.chars() {
        match c {
            '\t' => clean.extend(std::iter::repeat_n(' ', 8 - clean.width() % 8)),
            '\r' => clean.push_str("\\r"),
            c if c.is_control() => clean.push_str(&format!("\\x{:02X}", u32::from(c))),
            c => clean.push(c),
        }
    }
    clean.into()
}

/// A text that may have several lines.
pub fn text(text: &str) -> String {
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}
