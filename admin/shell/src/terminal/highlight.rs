//! Colors the line that is being typed. Only escape sequences are added, so its width stays the same.

use super::keywords;
use crate::lexer::{Kind, Lexer};

/// `lexer` has the state at the start of the line.
pub(super) fn colored(lexer: Lexer, line: &str) -> String {
    let mut text = String::with_capacity(2 * line.len());
    // Between a backslash and the end of its line, words are not SQL.
    let (mut is_command, mut is_command_name) = (false, false);
    for token in lexer.tokens(line) {
        is_command = (is_command || token.is("\\")) && !token.text.contains('\n');
        is_command_name = (is_command_name || token.is("\\")) && token.kind != Kind::Space;
        // Only basic colors, which the terminal's theme adapts to its background.
        let style = match token.kind {
            _ if is_command_name => Some("1;35"),
            _ if is_command => None,
            Kind::Word if keywords::is_keyword(token) => Some("1;34"),
            Kind::String => Some("32"),
            Kind::Number => Some("36"),
            Kind::Comment => Some("2"),
            _ => None,
        };
        match style {
            Some(style) => text.extend(["\x1b[", style, "m", token.text, "\x1b[0m"]),
            None => text.push_str(token.text),
        }
    }
    text
}
