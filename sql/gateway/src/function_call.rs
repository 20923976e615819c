//! The FunctionCall message, with which drivers call the large object functions.
//!
//! A call runs like a simple query: outside a transaction block it commits, and ReadyForQuery follows it.

use bytes::Bytes;
use quorate_sql::error::Error;
use quorate_sql::session::Execution;

use crate::connection::{Connection, ConnectionError};
use crate::extended::decode_parameters;
use crate::message::{Bind, violation};
use crate::values;

impl Connection {
    pub(crate) async fn function_call(&mut self, body: &Bytes) -> Result<(), ConnectionError> {
        let (oid, mut call) = Bind::decode_function_call(body)?;
        let statement = self.io.drive(self.session.prepare_function_call(oid)).await?;
        let (given, required) = (call.parameter_count, statement.parameter_types().len());
        if given != required {
            let message = format!("function call message contains {given} arguments but function requires {required}");
            return Err(violation(message).into());
        }
        let arguments = decode_parameters(&mut call, &statement, &self.session)?;
        let format = call.function_result_format()?;
        if statement.may_change() {
            self.session.clear_cancel();
            self.spool_portals().await?;
        }
        self.begin_statement(statement.is_query());
        let no_result = || Error::internal("a function call returned no row");
        let Execution::Rows(mut rows) = self.io.drive(self.session.execute(&statement, arguments, true)).await? else {
            return Err(no_result().into());
        };
        let mut result = None;
        while let Some(mut batch) = self.io.drive(rows.next(&mut self.session, usize::MAX)).await? {
            result = batch.pop().or(result);
        }
        let mut result = result.ok_or_else(no_result)?;
        let ty = &rows.columns()[0].ty;
        if ty.is_named_by_catalog() && !format.is_binary(0) {
            self.session.resolve_object_names(ty, result.iter_mut());
        }
        self.end_statement(Some(1));
        self.report_notices();
        let settings = self.session.format_settings();
        values::put_function_result(&result, rows.columns(), &format, settings, &mut self.io.output)?;
        Ok(self.io.drive(self.session.sync()).await?)
    }
}
