//! Makes text from the grid safe to print on a terminal.
//!
//! Names, statements and messages in a response come from database users. A control character in them could move the
//! cursor, hide a line or trigger a terminal response, so such characters are escaped. `--json` uses JSON's own
//! escapes, so a parser gets each text unchanged.

use std::borrow::Cow;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Whether a character is a control character or changes the writing direction.
fn needs_escape(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The text in one line, with escapes such as `\n` and `\u{1b}`.
#[must_use]
pub fn text(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len() + 16);
    for character in text.chars() {
        if needs_escape(character) { shown.extend(character.escape_debug()) } else { shown.push(character) }
    }
    Cow::Owned(shown)
}

/// Escapes such characters in a serialized JSON document without changing its values. Raw line feeds are kept, because
/// those inside strings are already escaped.
#[must_use]
pub fn json(json: &str) -> Cow<'_, str> {
    let is_raw = |character: char| needs_escape(character) && character != '\n';
    if !json.contains(is_raw) {
        return Cow::Borrowed(json);
    }
    let mut shown = String::with_capacity(json.len() + 16);
    for character in json.chars() {
        if is_raw(character) {
            // None of them needs more than four digits.
            shown.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            shown.push(character);
        }
    }
    Cow::Owned(shown)
}

/// The response with all its texts escaped.
///
/// # Errors
/// When the response does not round-trip through JSON, as all messages of the gRPC API do.
pub fn response<T: Serialize + DeserializeOwned>(response: T) -> Result<T, serde_json::Error> {
    let mut value = serde_json::to_value(&response)?;
    // Nearly always there is nothing to do.
    if escape_in_place(&mut value) { serde_json::from_value(value) } else { Ok(response) }
}

/// Returns whether anything was changed.
fn escape_in_place(value: &mut Value) -> bool {
    match value {
        Value::String(given) => {
            let Cow::Owned(shown) = text(given) else { return false };
            *given = shown;
            true
        }
        Value::Array(values) => values.iter_mut().fold(false, |changed, value| escape_in_place(value) | changed),
        // Field names come from the gRPC API and need no escaping.
        Value::Object(fields) => fields.values_mut().fold(false, |changed, value| escape_in_place(value) | changed),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::admin as pb;

    use super::*;

    #[test]
    fn control_characters_are_shown_by_their_escapes() {
        assert_eq!(text("\x1b]0;mine\x07"), r"\u{1b}]0;mine\u{7}");
        assert_eq!(text("two\r\nlines\u{9b}2J\u{202e}"), r"two\r\nlines\u{9b}2J\u{202e}");
        for harmless in [r"C:\new 'x' → ü 漢", ""] {
            assert!(matches!(text(harmless), Cow::Borrowed(_)), "{harmless}");
        }
    }

    #[test]
    fn json_is_exact_without_such_characters() {
        let given = "\x1b[2J\n\u{7f}\u{85}\u{9b}H\u{202e}ü \\";
        let document = serde_json::to_string_pretty(&[given]).expect("JSON");
        let shown = json(&document);
        assert_eq!(shown, "[\n  \"\\u001b[2J\\n\\u007f\\u0085\\u009bH\\u202eü \\\\\"\n]");
        assert_eq!(serde_json::from_str::<Vec<String>>(&shown).expect("JSON"), [given]);
        assert!(matches!(json("{\n  \"a\": \"ü\"\n}"), Cow::Borrowed(_)));
    }

    #[test]
    fn every_string_in_a_response_is_escaped() {
        let event = |text: &str| pb::Event { sequence: u64::MAX, at_ms: -1, text: text.to_owned() };
        let reply = |text: &str, reason: &str| pb::GridEventsReply {
            as_of_ms: 7,
            events: vec![event("as it is"), event(text)],
            stale: Some(pb::Stale { known_ms: 0, reason: reason.to_owned() }),
        };
        assert_eq!(response(reply("a\x1bb", "c\nd")).expect("a message"), reply(r"a\u{1b}b", r"c\nd"));
    }
}
