//! Formats one result, row by row.
//!
//! Only aligned output keeps its rows, as it needs the widths of all. The other formats append each row to the caller's
//! buffer without allocating, so a result of any size streams.

use std::collections::HashSet;

use super::layout::{Expanded, Format, Layout};
use super::table;
use crate::wire::{Column, Row};

const BOOLEAN_OID: u32 = 16;
/// Integers, `oid`, floats and `numeric`.
const NUMBER_OIDS: [u32; 7] = [20, 21, 23, 26, 700, 701, 1700];
/// `json` and `jsonb`.
const JSON_OIDS: [u32; 2] = [114, 3802];

pub(crate) struct Printer {
    columns: Vec<Column>,
    layout: Layout,
    /// The text before each column's value.
    prefixes: Vec<Vec<u8>>,
    /// Only for aligned output.
    rows: Vec<Row>,
    count: u64,
}

impl Printer {
    /// Begins a result, and appends its headings if they do not depend on the rows.
    pub(crate) fn new(columns: Vec<Column>, layout: Layout, out: &mut Vec<u8>) -> Printer {
        let is_expanded = layout.expanded == Expanded::On;
        let separator =
            if layout.format == Format::Csv { &[layout.csv_separator][..] } else { layout.field_separator.as_bytes() };
        let keys = if layout.format == Format::Json { distinct_names(&columns) } else { Vec::new() };
        let prefix = |(at, column): (usize, &Column)| {
            let mut prefix = Vec::new();
            if layout.format == Format::Json {
                prefix.extend((at > 0).then_some(b','));
                append_json_string(keys[at].as_bytes(), &mut prefix);
                prefix.push(b':');
            } else if is_expanded {
                prefix.extend((at > 0).then_some(b'\n'));
                append_field(column.name.as_bytes(), &layout, &mut prefix);
                prefix.extend(separator);
            } else if at > 0 {
                prefix.extend(separator);
            }
            prefix
        };
        let prefixes: Vec<_> = columns.iter().enumerate().map(prefix).collect();
        if matches!(layout.format, Format::Unaligned | Format::Csv) && !layout.tuples_only {
            if let Some(title) = layout.title.as_ref().filter(|_| layout.format == Format::Unaligned) {
                out.extend(title.bytes().chain(*b"\n").chain(is_expanded.then_some(b'\n')));
            }
            if !is_expanded {
                for (prefix, column) in prefixes.iter().zip(&columns) {
                    out.extend(prefix);
                    append_field(column.name.as_bytes(), &layout, out);
                }
                out.push(b'\n');
            }
        }
        Printer { columns, layout, prefixes, rows: Vec::new(), count: 0 }
    }

    pub(crate) fn row<'a>(&mut self, values: impl Iterator<Item = Option<&'a [u8]>>, out: &mut Vec<u8>) {
        self.count += 1;
        match self.layout.format {
            Format::Aligned => {
                self.rows.push(values.map(|value| Some(String::from_utf8_lossy(value?).into_owned())).collect());
            }
            Format::Json => {
                out.push(b'{');
                for ((value, prefix), column) in values.zip(&self.prefixes).zip(&self.columns) {
                    out.extend_from_slice(prefix);
                    append_json(value, column.type_oid, out);
                }
                out.extend_from_slice(b"}\n");
            }
            _ if self.columns.is_empty() => {}
            format => {
                if format == Format::Unaligned && self.layout.expanded == Expanded::On && self.count > 1 {
                    out.push(b'\n');
                }
                for (value, prefix) in values.zip(&self.prefixes) {
                    out.extend_from_slice(prefix);
                    append_field(value.unwrap_or(self.layout.null.as_bytes()), &self.layout, out);
                }
                out.push(b'\n');
            }
        }
    }

    /// Ends the result. `footer` takes the place of the row count.
    pub(crate) fn finish(self, footer: Option<Vec<String>>, screen_width: Option<usize>, out: &mut Vec<u8>) {
        let Printer { columns, layout, rows, count, .. } = self;
        let count = layout.has_footer.then(|| format!("({count} row{})", if count == 1 { "" } else { "s" }));
        let footer = if layout.tuples_only { Vec::new() } else { footer.unwrap_or_else(|| Vec::from_iter(count)) };
        match layout.format {
            Format::Aligned => out.extend(table::render(&columns, &rows, &layout, &footer, screen_width).into_bytes()),
            Format::Unaligned if layout.expanded != Expanded::On => {
                out.extend(footer.iter().flat_map(|line| line.bytes().chain(*b"\n")));
            }
            _ => {}
        }
    }
}

/// The names of the columns, with a number after each repetition. Most readers of JSON keep one value for each key.
fn distinct_names(columns: &[Column]) -> Vec<String> {
    let (names, mut used) = (HashSet::<&str>::from_iter(columns.iter().map(|it| &*it.name)), HashSet::new());
    let distinct = |column: &Column| {
        let (mut name, mut number) = (column.name.clone(), 1);
        while (number > 1 && names.contains(&*name)) || !used.insert(name.clone()) {
            number += 1;
            name = format!("{}_{number}", column.name);
        }
        name
    };
    columns.iter().map(distinct).collect()
}

fn append_field(value: &[u8], layout: &Layout, out: &mut Vec<u8>) {
    let separator = layout.csv_separator;
    // A line with only `\.` would end the data of a COPY that reads the file.
    let needs_quotes = layout.format == Format::Csv
        && (value.iter().any(|&byte| byte == separator || matches!(byte, b'"' | b'\n' | b'\r'))
            || value == b"\\."
            || matches!(separator, b'\\' | b'.'));
    if !needs_quotes {
        return out.extend_from_slice(value);
    }
    out.push(b'"');
    for part in value.split_inclusive(|byte| *byte == b'"') {
        out.extend_from_slice(part);
        out.extend(part.last().filter(|byte| **byte == b'"'));
    }
    out.push(b'"');
}

fn append_json(value: Option<&[u8]>, type_oid: u32, out: &mut Vec<u8>) {
    match value {
        None => out.extend_from_slice(b"null"),
        Some(value) if type_oid == BOOLEAN_OID => out.extend_from_slice(if value == b"t" { b"true" } else { b"false" }),
        // JSON has no number for NaN and Infinity.
        Some(value) if NUMBER_OIDS.contains(&type_oid) && value.last().is_some_and(u8::is_ascii_digit) => {
            out.extend_from_slice(value);
        }
        // In valid JSON, a line end can only be white space.
        Some(value) if JSON_OIDS.contains(&type_oid) => {
            out.extend(value.iter().map(|&byte| if matches!(byte, b'\n' | b'\r') { b' ' } else { byte }));
        }
        Some(value) => append_json_string(value, out),
    }
}

fn append_json_string(value: &[u8], out: &mut Vec<u8>) {
    serde_json::to_writer(out, &*String::from_utf8_lossy(value)).expect("a string can be written to memory");
}
