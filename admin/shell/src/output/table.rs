//! Aligned and expanded (`\x`) results, laid out as psql does.

use unicode_width::UnicodeWidthStr;

use super::layout::{Expanded, Layout};
use crate::printable;
use crate::wire::{Column, Row};

/// Types shown right-aligned: integers, floats, numeric, oid, money.
const NUMERIC_OIDS: [u32; 8] = [20, 21, 23, 26, 700, 701, 790, 1700];

/// A whole result as text.
pub(super) fn render(
    columns: &[Column],
    rows: &[Row],
    layout: &Layout,
    footer: &[String],
    screen_width: Option<usize>,
) -> String {
    let widths = column_widths(columns, rows, layout);
    let width = widths.iter().map(|width| width + 3).sum::<usize>().saturating_sub(1);
    let is_too_wide = columns.len() > 1 && screen_width.is_some_and(|screen| width > screen);
    let is_expanded = layout.expanded == Expanded::On || (layout.expanded == Expanded::Auto && is_too_wide);
    let mut text = String::new();
    if let Some(title) = layout.title.as_deref().filter(|_| !layout.tuples_only).map(printable::text) {
        let indent = if is_expanded { 0 } else { width.saturating_sub(title.width()) / 2 };
        text = format!("{}{title}\n", " ".repeat(indent));
    }
    if is_expanded {
        render_expanded(columns, rows, layout, &mut text);
    } else {
        render_aligned(columns, rows, layout, &widths, &mut text);
    }
    if !is_expanded || rows.is_empty() {
        text.extend(footer.iter().map(|line| printable::text(line) + "\n"));
    }
    text + "\n"
}

fn lines_of<'a>(value: &'a Option<String>, layout: &'a Layout) -> Vec<std::borrow::Cow<'a, str>> {
    value.as_deref().unwrap_or(&layout.null).split('\n').map(printable::line).collect()
}

fn headings(columns: &[Column]) -> Vec<std::borrow::Cow<'_, str>> {
    columns.iter().map(|column| printable::line(&column.name)).collect()
}

fn column_widths(columns: &[Column], rows: &[Row], layout: &Layout) -> Vec<usize> {
    let mut widths: Vec<usize> = headings(columns).iter().map(|heading| heading.width()).collect();
    for row in rows {
        for (width, value) in widths.iter_mut().zip(row) {
            for line in lines_of(value, layout) {
                *width = (*width).max(line.width());
            }
        }
    }
    widths
}

fn render_aligned(columns: &[Column], rows: &[Row], layout: &Layout, widths: &[usize], text: &mut String) {
    if columns.is_empty() {
        return text.push_str(if layout.tuples_only { "" } else { "--\n" });
    }
    let headings = headings(columns);
    if !layout.tuples_only {
        for (at, (heading, &width)) in headings.iter().zip(widths).enumerate() {
            let free = width - heading.width();
            text.push_str(if at == 0 { " " } else { "| " });
            text.extend(std::iter::repeat_n(' ', free / 2));
            text.push_str(heading);
            text.extend(std::iter::repeat_n(' ', free - free / 2 + 1));
        }
        text.push('\n');
        for (at, &width) in widths.iter().enumerate() {
            text.push_str(if at == 0 { "" } else { "+" });
            text.extend(std::iter::repeat_n('-', width + 2));
        }
        text.push('\n');
    }
    for row in rows {
        let cells: Vec<_> = row.iter().map(|value| lines_of(value, layout)).collect();
        let height = cells.iter().map(Vec::len).max().unwrap_or(0).max(1);
        for line in 0..height {
            for (at, ((cell, &width), column)) in cells.iter().zip(widths).zip(columns).enumerate() {
                let value = cell.get(line).map_or("", |value| value);
                let free = width - value.width();
                let right = NUMERIC_OIDS.contains(&column.type_oid);
                // A plus sign in the margin: the value continues on the next line.
                let continues = line + 1 < cell.len();
                let last = at + 1 == columns.len();
                text.push_str(if at == 0 { " " } else { "| " });
                if right && (!last || line < cell.len()) {
                    text.extend(std::iter::repeat_n(' ', free));
                }
                text.push_str(value);
                if !right && (!last || continues) {
                    text.extend(std::iter::repeat_n(' ', free));
                }
                if continues {
                    text.push('+');
                } else if !last {
                    text.push(' ');
                }
            }
            text.push('\n');
        }
    }
}

fn render_expanded(columns: &[Column], rows: &[Row], layout: &Layout, text: &mut String) {
    let headings = headings(columns);
    let widest = headings.iter().map(|heading| heading.width()).max().unwrap_or(0);
    let values =
        rows.iter().flatten().flat_map(|value| lines_of(value, layout)).map(|line| line.width()).max().unwrap_or(0);
    for (row, number) in rows.iter().zip(1..) {
        if !layout.tuples_only || number > 1 {
            let title = if layout.tuples_only { String::new() } else { format!("-[ RECORD {number} ]") };
            text.push_str(&title);
            // The rule is as wide as the lines below it, with a cross where their bar stands.
            text.extend((title.width()..widest + 3 + values).map(|at| if at == widest + 1 { '+' } else { '-' }));
            text.push('\n');
        }
        for (heading, value) in headings.iter().zip(row) {
            let lines = lines_of(value, layout);
            for (at, line) in lines.iter().enumerate() {
                let heading: &str = if at == 0 { heading } else { "" };
                text.push_str(heading);
                text.extend(std::iter::repeat_n(' ', widest - heading.width()));
                text.push_str(" | ");
                text.push_str(line);
                if at + 1 < lines.len() {
                    text.extend(std::iter::repeat_n(' ', values - line.width()).chain(['+']));
                }
                text.push('\n');
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::layout::Format;
    use crate::output::printer::Printer;

    fn render(columns: &[Column], rows: &[Row], layout: &Layout) -> String {
        let mut out = Vec::new();
        let mut printer = Printer::new(columns.to_vec(), layout.clone(), &mut out);
        for row in rows {
            printer.row(row.iter().map(|value| value.as_deref().map(str::as_bytes)), &mut out);
        }
        printer.finish(None, None, &mut out);
        String::from_utf8(out).unwrap()
    }

    fn columns(names: &[(&str, u32)]) -> Vec<Column> {
        names.iter().map(|(name, type_oid)| Column { name: name.to_string(), type_oid: *type_oid }).collect()
    }

    fn rows(rows: &[&[Option<&str>]]) -> Vec<Row> {
        rows.iter().map(|row| row.iter().map(|value| value.map(str::to_string)).collect()).collect()
    }

    #[test]
    fn numbers_align_right_and_text_left() {
        let text = render(
            &columns(&[("id", 23), ("name", 25), ("sum", 1700)]),
            &rows(&[&[Some("1"), Some("ä"), Some("10.5")], &[Some("100"), None, Some("2")]]),
            &Layout { null: "∅".into(), ..Layout::default() },
        );
        assert_eq!(
            text,
            " id  | name | sum  \n-----+------+------\n   1 | ä    | 10.5\n 100 | ∅    |    2\n(2 rows)\n\n"
        );
    }

    #[test]
    fn wide_characters_take_two_columns() {
        let text = render(&columns(&[("a", 25), ("b", 25)]), &rows(&[&[Some("日本"), Some("x")]]), &Layout::default());
        assert_eq!(text, "  a   | b \n------+---\n 日本 | x\n(1 row)\n\n");
    }

    #[test]
    fn a_value_of_several_lines_is_marked() {
        let text =
            render(&columns(&[("a", 25), ("b", 23)]), &rows(&[&[Some("one\ntwo2"), Some("7")]]), &Layout::default());
        assert_eq!(text, "  a   | b \n------+---\n one +| 7\n two2 | \n(1 row)\n\n");
    }

    #[test]
    fn expanded_mode_shows_one_value_per_line() {
        let text = render(
            &columns(&[("id", 23), ("long_name", 25)]),
            &rows(&[&[Some("1"), Some("x")]]),
            &Layout { expanded: Expanded::On, ..Layout::default() },
        );
        assert_eq!(text, "-[ RECORD 1 ]\nid        | 1\nlong_name | x\n\n");
    }

    #[test]
    fn control_characters_in_names_and_values_are_escaped() {
        let columns = columns(&[("a\x1b[2J\nb", 25), ("ü\tc", 25)]);
        let rows = rows(&[&[Some("\x1b]0;mine\x07"), Some("\u{9b}H")]]);
        for expanded in [Expanded::Off, Expanded::On] {
            let text = render(&columns, &rows, &Layout { expanded, ..Layout::default() });
            for shown in ["a\\x1B[2J\\x0Ab", "ü       c", "\\x1B]0;mine\\x07", "\\x9BH"] {
                assert!(text.contains(shown), "{shown}: {text}");
            }
            assert!(!text.contains(|c: char| c.is_control() && c != '\n'), "{text:?}");
        }
    }

    #[test]
    fn unaligned_and_tuples_only_are_for_scripts() {
        let layout = Layout { format: Format::Unaligned, tuples_only: true, ..Layout::default() };
        assert_eq!(render(&columns(&[("a", 23), ("b", 25)]), &rows(&[&[Some("1"), None]]), &layout), "1|\n");
    }
}
