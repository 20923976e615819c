//! Assembles the values of a Parquet list column into array literals, from their repetition and definition levels.

use parquet::basic::{ConvertedType, Repetition};
use parquet::schema::types::Type as Field;

/// For each nested list of a top-level field, the definition level at which it has an element. The result is empty for
/// a scalar, and `None` for a field that contains a struct or a map.
pub(super) fn element_levels(mut field: &Field) -> Option<Vec<i16>> {
    let (mut levels, mut level, mut is_in_list) = (Vec::new(), 0, false);
    loop {
        let info = field.get_basic_info();
        let is_repeated = info.repetition() == Repetition::REPEATED;
        level += i16::from(info.repetition() != Repetition::REQUIRED);
        levels.extend(is_repeated.then_some(level));
        if field.is_primitive() {
            return Some(levels);
        }
        let is_list = info.converted_type() == ConvertedType::LIST;
        match field.get_fields() {
            [child] if is_list || (is_repeated && is_in_list) => (field, is_in_list) = (child, is_list),
            _ => return None,
        }
    }
}

/// One array literal for each row, `None` for NULL. `entries` has the repetition level, the definition level and the
/// value, if it has one, of each entry of the column.
pub(super) fn assemble(
    element_levels: &[i16],
    entries: impl Iterator<Item = (i16, i16, Option<String>)>,
) -> Vec<Option<String>> {
    let (mut rows, mut entries) = (Vec::new(), entries.peekable());
    let mut literal = String::new();
    while let Some((repetition, definition, value)) = entries.next() {
        let depth = element_levels.iter().take_while(|level| definition >= **level).count();
        literal.extend((usize::from(repetition.unsigned_abs())..depth).map(|_| '{'));
        match value {
            Some(value) => literal.push_str(&format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))),
            None if element_levels.get(depth) == Some(&(definition + 1)) => literal.push_str("{}"),
            None => literal.push_str("NULL"),
        }
        let next = entries.peek().map_or(0, |(repetition, ..)| usize::from(repetition.unsigned_abs()));
        literal.extend((next..depth).map(|_| '}'));
        if next > 0 {
            literal.push(',');
        } else {
            rows.push(Some(std::mem::take(&mut literal)).filter(|literal| literal != "NULL"));
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use parquet::schema::parser::parse_message_type;

    use super::*;

    #[test]
    fn lists_become_arrays_and_structs_are_refused() {
        let schema = "message m {
            optional group matrix (LIST) { repeated group list {
                optional group element (LIST) { repeated group list { optional int32 element; } } } }
            repeated int32 legacy;
            optional int32 scalar;
            optional group point { optional int32 x; }
        }";
        let schema = parse_message_type(schema).unwrap();
        let levels = Vec::from_iter(schema.get_fields().iter().map(|field| element_levels(field)));
        assert_eq!(levels, [Some(vec![2, 4]), Some(vec![1]), Some(vec![]), None]);

        let entries = [(0, 5, "a\""), (2, 4, ""), (1, 5, "NULL"), (2, 5, "\\"), (0, 0, ""), (0, 1, ""), (0, 3, "")];
        let entries = entries.map(|(repetition, level, text)| (repetition, level, (level == 5).then(|| text.into())));
        let rows = assemble(&[2, 4], entries.into_iter());
        let expected = [Some(r#"{{"a\"",NULL},{"NULL","\\"}}"#), None, Some("{}"), Some("{{}}")];
        assert_eq!(Vec::from_iter(rows.iter().map(Option::as_deref)), expected);
    }
}
