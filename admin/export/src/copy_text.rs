//! COPY's text format, in which imports send their rows: one line for each row, with tabs between the values.

use bytes::Bytes;

use crate::Error;

/// Passes COPY data to a function in chunks, until that returns `false`.
pub(crate) type CopyProducer = Box<dyn FnOnce(&dyn Fn(Bytes) -> bool) -> Result<(), Error> + Send>;

pub(crate) const NULL: &str = "\\N";

/// Appends a value with its escapes.
pub(crate) fn push(output: &mut String, value: &str) {
    for letter in value.chars() {
        match letter {
            '\\' => output.push_str("\\\\"),
            '\t' => output.push_str("\\t"),
            '\n' => output.push_str("\\n"),
            '\r' => output.push_str("\\r"),
            _ => output.push(letter),
        }
    }
}
