//! Errors about existing rows that violate a changed table definition. PostgreSQL words them differently from errors
//! about new rows.

use crate::catalog::Table;
use crate::error::{Error, SqlState};

pub(crate) fn contains_nulls(table: &Table, column: &str) -> Error {
    let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
    Error::new(SqlState::NOT_NULL_VIOLATION, message).with_table(&*table.schema.name, &table.name).with_column(column)
}

pub(crate) fn violated_by_some_row(table: &Table, check: &str) -> Error {
    let message = format!("check constraint \"{check}\" of relation \"{}\" is violated by some row", table.name);
    table.violation(SqlState::CHECK_VIOLATION, check, message)
}

/// Rewords an error from writing a row as one about an existing row.
pub(crate) fn reword_for_existing_row(table: &Table, mut error: Error) -> Error {
    match (&error.column, &error.constraint) {
        // A domain violation does not mention the row, so it needs no rewording.
        _ if error.data_type.is_some() => error,
        (Some(column), _) if error.code == SqlState::NOT_NULL_VIOLATION => contains_nulls(table, column),
        (_, Some(check)) if error.code == SqlState::CHECK_VIOLATION => violated_by_some_row(table, check),
        (_, Some(index)) if error.code == SqlState::UNIQUE_VIOLATION => {
            error.message = format!("could not create unique index \"{index}\"");
            error.detail = error
                .detail
                .as_ref()
                .map(|detail| format!("{}is duplicated.", detail.trim_end_matches("already exists.")));
            error
        }
        _ => error,
    }
}
