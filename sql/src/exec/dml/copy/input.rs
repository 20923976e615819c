//! Decodes the data of COPY FROM, in any format and encoding, into the columns of rows.

use crate::cancel::check_interrupt;
use crate::cast::{CastContext, cast};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::format::copy::{CopyReader, CopyVerbosity, Record};
use crate::format::copy_binary::BinaryReader;
use crate::format::{Charset, FormatSettings, decode_binary, decode_text};
use crate::logical::expression::Expr;
use crate::logical::statement::CopyInPlan;
use crate::response::Notice;
use crate::types::Type;
use crate::value::{Row, Value};

enum Reader {
    Lines(Box<CopyReader>),
    Binary(BinaryReader),
}

pub(super) struct CopyInput {
    reader: Reader,
    charset: Charset,
    /// The error for a byte that could not be converted. It is reported after the lines before that byte.
    untranslatable: Option<Error>,
    /// Whether the header line still has to be checked for HEADER MATCH.
    header_due: bool,
    /// FORCE_NOT_NULL and FORCE_NULL for each field.
    forced: Vec<(bool, bool)>,
    /// The positions of the columns for which the last row has the DEFAULT marker.
    pub defaulted: Vec<usize>,
    skipped: u64,
}

/// An error, and the part of its context that follows the line number.
type RowError = (Error, String);

impl CopyInput {
    pub(super) fn new(plan: &CopyInPlan, settings: &FormatSettings) -> CopyInput {
        let options = &plan.options;
        let names = plan.columns.iter().map(|column| &plan.target.table.columns[*column].name);
        CopyInput {
            reader: if options.binary {
                Reader::Binary(BinaryReader::new(plan.columns.len()))
            } else {
                Reader::Lines(Box::new(CopyReader::new(options.clone())))
            },
            charset: options.charset(settings),
            untranslatable: None,
            defaulted: Vec::new(),
            skipped: 0,
            header_due: options.match_header,
            forced: names
                .map(|name| {
                    (
                        options.force_not_null_all || options.force_not_null.contains(name),
                        options.force_null_all || options.force_null.contains(name),
                    )
                })
                .collect(),
        }
    }

    pub(super) fn push(&mut self, data: &[u8]) {
        match &mut self.reader {
            Reader::Binary(reader) => reader.push(data),
            Reader::Lines(reader) if self.charset.converts() => {
                let (text, error) = self.charset.decode_prefix(data);
                reader.push(text.as_bytes());
                self.untranslatable = error;
            }
            Reader::Lines(reader) => reader.push(data),
        }
    }

    /// The next row: `defaults`, with the copied columns replaced. `None` if more input is needed. `last` marks the end
    /// of the stream.
    pub(super) fn next_row(
        &mut self,
        plan: &CopyInPlan,
        defaults: &[Value],
        session: &StatementContext,
        last: bool,
    ) -> Result<Option<Row>, Error> {
        let row = match &mut self.reader {
            Reader::Binary(reader) => binary_row(reader, plan, defaults, self.charset, last),
            Reader::Lines(reader) => loop {
                match if last { reader.finish() } else { reader.next_record() } {
                    Err(error) => break Err((error, String::new())),
                    Ok(record) if self.header_due && (last || record.is_some()) => {
                        self.header_due = false;
                        if let Err(error) = match_header(record.as_ref(), plan) {
                            break Err((error, String::new()));
                        }
                    }
                    Ok(Some(record)) => {
                        self.defaulted.clear();
                        self.defaulted.extend(record.defaults().iter().filter_map(|field| plan.columns.get(*field)));
                        match text_row(&record, plan, defaults, &self.forced, session) {
                            Err((error, field)) if plan.options.skips_invalid_rows && is_invalid_value(&error) => {
                                self.skipped += 1;
                                if let Err(error) = skip_row(plan, self.skipped, reader.line(), &field, session) {
                                    break Err((error, field));
                                }
                            }
                            row => break row.map(Some),
                        }
                    }
                    Ok(None) => match self.untranslatable.take().filter(|_| !reader.is_finished()) {
                        Some(error) => return Err(error.with_context(context(plan, reader.line() + 1))),
                        None => break Ok(None),
                    },
                }
            },
        };
        row.map_err(|(error, field)| error.with_context(self.context(plan) + &field))
    }

    /// Sends a notice with the number of skipped rows, if any.
    pub(super) fn report_skipped(&self, plan: &CopyInPlan, session: &StatementContext) {
        if self.skipped > 0 && plan.options.verbosity != CopyVerbosity::Silent {
            let rows = if self.skipped == 1 { "row was" } else { "rows were" };
            notify(session, format!("{} {rows} skipped due to data type incompatibility", self.skipped));
        }
    }

    /// The error context for the current line, such as `COPY t, line 3`.
    pub(super) fn context(&self, plan: &CopyInPlan) -> String {
        match &self.reader {
            Reader::Lines(reader) => context(plan, reader.line()),
            Reader::Binary(reader) => context(plan, reader.line()),
        }
    }
}

fn context(plan: &CopyInPlan, line: u64) -> String {
    let table = &plan.target.table.name;
    if line == 0 { format!("COPY {table}") } else { format!("COPY {table}, line {line}") }
}

fn notify(session: &StatementContext, message: String) {
    if session.settings.shows_notice("NOTICE") {
        session
            .session_state
            .routines
            .add_notice(Notice { severity: "NOTICE", code: "00000", message: message.into(), hint: None }.into());
    }
}

/// Whether an error is about a value, and not about the format of its line.
fn is_invalid_value(error: &Error) -> bool {
    // Types such as `tsquery` and `regclass` report bad input as a syntax error or an unknown name.
    let of_names = [SqlState::SYNTAX_ERROR, SqlState::UNDEFINED_TABLE, SqlState::UNDEFINED_OBJECT];
    (error.code.class() == "22" && error.code != SqlState::BAD_COPY_FILE_FORMAT) || of_names.contains(&error.code)
}

/// Reports a skipped row. The count `skipped` includes this row, and `field` is the row's error context. Errors: 22P02
/// beyond REJECT_LIMIT.
fn skip_row(plan: &CopyInPlan, skipped: u64, line: u64, field: &str, session: &StatementContext) -> Result<(), Error> {
    check_interrupt()?;
    quorate_budget::check()?;
    if plan.options.verbosity == CopyVerbosity::Verbose {
        notify(session, format!("skipping row due to data type incompatibility at line {line}{field}"));
    }
    let Some(limit) = plan.options.reject_limit.filter(|limit| skipped > *limit) else { return Ok(()) };
    let message = format!("skipped more than REJECT_LIMIT ({limit}) rows due to data type incompatibility");
    Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message))
}

fn bad_format(message: impl Into<String>) -> Error {
    Error::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}

fn binary_row(
    reader: &mut BinaryReader,
    plan: &CopyInPlan,
    defaults: &[Value],
    charset: Charset,
    last: bool,
) -> Result<Option<Row>, RowError> {
    let column = |field: usize| &plan.target.table.columns[plan.columns[field]];
    let in_field = |field: usize| format!(", column {}", column(field).name);
    let found = if last { reader.finish().map(|()| false) } else { reader.next_row() };
    if !found.map_err(|error| (error, reader.current_field().map(in_field).unwrap_or_default()))? {
        return Ok(None);
    }
    let mut row = defaults.to_vec();
    for (field, position) in plan.columns.iter().enumerate() {
        let ty = &column(field).ty;
        let value = reader.field(field).map(|bytes| decode_binary(&charset.decode_in_binary(bytes, ty)?, ty));
        row[*position] = value.unwrap_or(Ok(Value::Null)).map_err(|error| (error, in_field(field)))?;
    }
    Ok(Some(row))
}

fn text_row(
    record: &Record<'_>,
    plan: &CopyInPlan,
    defaults: &[Value],
    forced: &[(bool, bool)],
    session: &StatementContext,
) -> Result<Row, RowError> {
    let (columns, null) = (&plan.target.table.columns, plan.options.null.as_str());
    // A table without columns has empty lines.
    let given = if plan.columns.is_empty() && record.is_blank() { 0 } else { record.len() };
    if given > plan.columns.len() {
        return Err((bad_format("extra data after last expected column"), String::new()));
    }
    if let Some(missing) = plan.columns.get(given) {
        return Err((bad_format(format!("missing data for column \"{}\"", columns[*missing].name)), String::new()));
    }
    let mut row = defaults.to_vec();
    for (field, (position, (force_not_null, force_null))) in plan.columns.iter().zip(forced).enumerate() {
        if record.defaults().contains(&field) {
            if columns[*position].default.is_none() && matches!(plan.defaults[*position], Expr::Constant(Value::Null)) {
                let detail = format!("Column \"{}\" has no default value.", columns[*position].name);
                return Err((bad_format("unexpected default marker in COPY data").with_detail(detail), String::new()));
            }
            continue;
        }
        let text = match record.get(field) {
            None if *force_not_null => Some(null),
            Some(text) if *force_null && text == null => None,
            text => text,
        };
        let column = &columns[*position];
        row[*position] = match text {
            None => Value::Null,
            Some(text) => field_value(text, &column.ty, session)
                .map_err(|error| (error, format!(", column {}: \"{text}\"", column.name)))?,
        };
    }
    Ok(row)
}

fn field_value(text: &str, ty: &Type, session: &StatementContext) -> Result<Value, Error> {
    if !ty.is_named_by_catalog() {
        return decode_text(text, ty, &session.format);
    }
    let names = if ty.element().is_some() { Type::Text.array() } else { Type::Text };
    cast(session, decode_text(text, &names, &session.format)?, &names, ty, CastContext::Explicit)
}

/// Checks the header line for HEADER MATCH. A stream without any line counts as having an empty header.
fn match_header(header: Option<&Record<'_>>, plan: &CopyInPlan) -> Result<(), Error> {
    let (given, expected) = (header.map_or(1, Record::len), plan.columns.len());
    if given != expected {
        return Err(bad_format(format!("wrong number of fields in header line: got {given}, expected {expected}")));
    }
    for (field, position) in plan.columns.iter().enumerate() {
        let name = &plan.target.table.columns[*position].name;
        let found = match header.map_or(Some(""), |header| header.get(field)) {
            Some(found) if found == name => continue,
            Some(found) => format!("\"{found}\""),
            None => format!("null value (\"{}\")", plan.options.null),
        };
        let field = field + 1;
        return Err(bad_format(format!(
            "column name mismatch in header line field {field}: got {found}, expected \"{name}\""
        )));
    }
    Ok(())
}
