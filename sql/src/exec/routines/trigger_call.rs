//! Calls the function of a trigger.

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::catalog::{Table, Trigger};
use crate::error::Error;
use crate::exec::Run;
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// One firing of a trigger. Rows are whole, in the order of the table's columns.
pub(crate) struct TriggerCall<'a> {
    pub table: &'a Arc<Table>,
    pub trigger: &'a Trigger,
    /// `INSERT`, `UPDATE`, `DELETE` or `TRUNCATE`.
    pub operation: &'static str,
    pub old: Option<&'a [Value]>,
    pub new: Option<&'a [Value]>,
    pub old_table: Option<Arc<Vec<Row>>>,
    pub new_table: Option<Arc<Vec<Row>>>,
}

/// Runs the trigger's function, without a check of EXECUTE. Returns its row, or `None` for NULL.
pub(crate) fn call_trigger<'a>(
    call: TriggerCall<'a>,
    run: &'a Run,
    transaction: &'a mut dyn Transaction,
) -> BoxFuture<'a, Result<Option<Row>, Error>> {
    Box::pin(super::plpgsql::run_trigger(call, run, transaction))
}
