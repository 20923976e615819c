//! The result of a function: RETURN, RETURN NEXT, RETURN QUERY and output parameters.
//!
//! A scalar is converted to the result type. A row must already have the types of the result's fields. The function's
//! caller checks the result against domain constraints.

use super::Interpreter;
use super::compile::DeclaredType;
use crate::cast::{CastContext, cast};
use crate::error::{Error, SqlState};
use crate::exec::routines::Executed;
use crate::parse::plpgsql::{Query, SqlId};
use crate::types::{Extended, Type};
use crate::value::{Row, Value};

pub(super) const RECORD_MISMATCH: &str = "returned record type does not match expected record type";
const QUERY_MISMATCH: &str = "structure of query does not match function result type";

/// Whether an `inet` is returned where `text` is expected. This is allowed because `inet_client_addr()` returned `text`
/// before feature level 4, and older routines may rely on that.
fn is_address_as_text(found: &Type, expected: &Type) -> bool {
    *found == Extended::Inet.ty() && *expected == Type::Text
}

/// Fails with 42804 and `message` unless the types are the same, apart from their modifiers.
fn check_shape(found: &[&Type], expected: &[&Type], message: &str) -> Result<(), Error> {
    let fits = |found: &Type, expected: &Type| found.same_base(expected) || is_address_as_text(found, expected);
    let detail = match found.iter().zip(expected).position(|(found, expected)| !fits(found, expected)) {
        Some(i) => {
            format!("Returned type {} does not match expected type {} in column {}.", found[i], expected[i], i + 1)
        }
        None if found.len() != expected.len() => format!(
            "Number of returned columns ({}) does not match expected column count ({}).",
            found.len(),
            expected.len()
        ),
        None => return Ok(()),
    };
    Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_detail(detail))
}

fn field_types(row: &Type) -> Option<Vec<&Type>> {
    row.fields().map(|fields| fields.iter().map(|field| &field.ty).collect())
}

impl Interpreter<'_, '_> {
    /// Applies the expected type modifiers to a row that passed [`check_shape`].
    fn fit_row(&self, mut row: Row, found: &[&Type], expected: &[&Type]) -> Result<Row, Error> {
        for ((value, from), to) in row.iter_mut().zip(found).zip(expected) {
            if (to.modifier() >= 0 && from != to) || is_address_as_text(from, to) {
                *value = cast(self.invocation.context(), value.clone(), from, to, CastContext::Assignment)?;
            }
        }
        Ok(row)
    }

    pub(super) fn require_composite_result(&self, value: &Value) -> Result<(), Error> {
        if self.result_type.is_record() && !matches!(value, Value::Null | Value::Record(_)) {
            let message = "cannot return non-composite value from function returning composite type";
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        Ok(())
    }

    pub(super) fn result_record(&self, value: Value, mismatch: &str) -> Result<Value, Error> {
        let record = match &value {
            Value::Record(record) if record.ty() != self.result_type => record,
            _ => return Ok(value),
        };
        let (Some(found), Some(expected)) = (field_types(record.ty()), field_types(self.result_type)) else {
            return Ok(value);
        };
        check_shape(&found, &expected, mismatch)?;
        Ok(Value::record(self.result_type.clone(), self.fit_row(record.values().to_vec(), &found, &expected)?))
    }

    pub(super) async fn result_value(&mut self, value: Value, ty: &Type, mismatch: &str) -> Result<Value, Error> {
        if self.result_type.is_record() {
            return self.result_record(value, mismatch);
        }
        self.convert(value, ty, &DeclaredType::plain(self.result_type.clone())).await
    }

    pub(super) fn output_value(&self) -> Result<Value, Error> {
        let mut values = Vec::from_iter(self.compiled.outputs.iter().map(|slot| self.state.values[*slot].clone()));
        if self.compiled.returns_outputs_as_record {
            return Value::bounded_record(self.result_type.clone(), values);
        }
        self.result_record(values.swap_remove(0), RECORD_MISMATCH)
    }

    fn add_row(&mut self, row: Value) -> Result<(), Error> {
        self.rows_memory += size_of::<Value>() + row.memory();
        let limit = self.invocation.work_memory();
        if self.rows_memory > limit {
            return Err(Error::new(SqlState::OUT_OF_MEMORY, "out of memory")
                .with_detail(format!(
                    "The rows that function {} returns take more than {limit} bytes.",
                    self.compiled.name
                ))
                .with_hint("Return fewer rows or columns."));
        }
        self.rows.push(row);
        Ok(())
    }

    pub(super) async fn return_next(&mut self, value: Option<SqlId>) -> Result<(), Error> {
        let row = match value {
            None => self.output_value()?,
            Some(id) => {
                let (value, ty) = self.evaluate(id).await?;
                self.require_composite_result(&value)?;
                let is_variable = self.compiled.program.sql[id].variable.is_some();
                let mismatch = if is_variable { "wrong record type supplied in RETURN NEXT" } else { RECORD_MISMATCH };
                self.result_value(value, &ty, mismatch).await?
            }
        };
        match self.result_type.fields().filter(|_| row.is_null()) {
            Some(fields) => self.add_row(Value::record(self.result_type.clone(), vec![Value::Null; fields.len()])),
            None => self.add_row(row),
        }
    }

    pub(super) async fn return_query(&mut self, query: &Query) -> Result<(), Error> {
        let (rows, columns) = match self.run_query(query).await? {
            Some(Executed { rows, columns: Some(columns), .. }) => (rows, columns),
            other => {
                let command = other.map_or("empty", |executed| executed.command);
                return Err(Error::syntax(format!("{command} query does not return tuples")));
            }
        };
        let result_type = self.result_type;
        if *result_type == Type::RECORD {
            let message = "set-valued function called in context that cannot accept a set";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Call the function in FROM, with a column definition list."));
        }
        let found = Vec::from_iter(columns.iter().map(|column| &column.ty));
        let expected = field_types(result_type).unwrap_or_else(|| vec![result_type]);
        check_shape(&found, &expected, QUERY_MISMATCH)?;
        self.row_count = rows.len() as u64;
        self.set_found(!rows.is_empty());
        for row in rows {
            let mut row = self.fit_row(row, &found, &expected)?;
            let is_record = result_type.is_record();
            self.add_row(if is_record {
                Value::bounded_record(result_type.clone(), row)?
            } else {
                row.swap_remove(0)
            })?;
        }
        Ok(())
    }
}
