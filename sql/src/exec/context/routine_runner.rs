//! The one interface through which the executor calls routines.
//!
//! A routine runs statements, and a statement calls routines from expressions, triggers, CALL and DO. The interpreters
//! are the top layer and use the executor directly. All calls in the other direction go through [`RoutineRunner`].

use std::sync::Arc;

use futures::future::BoxFuture;

use super::StatementContext;
use crate::catalog::{Routine, Table, Trigger};
use crate::context::RoutineCall;
use crate::error::{Error, SqlState};
use crate::logical::expression::RelationRows;
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// One firing of a trigger. Rows have all the table's columns, in order.
pub(crate) struct TriggerCall<'a> {
    pub table: &'a Arc<Table>,
    pub trigger: &'a Trigger,
    /// `INSERT`, `UPDATE`, `DELETE` or `TRUNCATE`.
    pub operation: &'static str,
    pub old: Option<&'a [Value]>,
    pub new: Option<&'a [Value]>,
    pub old_table: Option<Arc<dyn RelationRows>>,
    pub new_table: Option<Arc<dyn RelationRows>>,
}

/// Lets the executor's lower layers call routines without depending on the interpreters above them.
///
/// Each method that takes a transaction runs the routine's statements in it, nested in the `caller`'s statement.
pub(crate) trait RoutineRunner: Sync {
    /// Runs a function or a procedure. Returns its value, or the rows of a set-returning function.
    fn call<'a>(
        &self,
        call: &'a RoutineCall,
        arguments: Row,
        caller: &'a StatementContext,
        transaction: &'a mut dyn Transaction,
    ) -> BoxFuture<'a, Result<Vec<Value>, Error>>;

    /// As [`Self::call`], for callers that cannot await. A statement that uses a table fails with 0A000.
    fn call_without_tables(
        &self,
        call: &RoutineCall,
        arguments: Row,
        caller: &StatementContext,
    ) -> Result<Vec<Value>, Error>;

    /// Runs a trigger's function, without a check of EXECUTE. Returns the row that the function returned, or `None` for
    /// NULL.
    fn call_trigger<'a>(
        &self,
        call: TriggerCall<'a>,
        caller: &'a StatementContext,
        transaction: &'a mut dyn Transaction,
    ) -> BoxFuture<'a, Result<Option<Row>, Error>>;

    /// Runs the code of a DO statement.
    fn run_block<'a>(
        &self,
        body: &'a str,
        caller: &'a StatementContext,
        transaction: &'a mut dyn Transaction,
    ) -> BoxFuture<'a, Result<(), Error>>;

    /// Runs one of the server's own statements as a superuser, and returns its rows. No parameter may be NULL. With
    /// `shares_snapshot`, it is a query that sees what the caller sees.
    fn run_internal<'a>(
        &self,
        sql: &'a str,
        parameters: Row,
        shares_snapshot: bool,
        caller: &'a StatementContext,
        transaction: &'a mut dyn Transaction,
    ) -> BoxFuture<'a, Result<Vec<Row>, Error>>;

    /// Checks the body of a PL/pgSQL routine that is being created.
    fn validate_plpgsql(&self, routine: &Routine, context: &StatementContext) -> Result<(), Error>;
}

/// The error of a call that exceeds [`super::Nesting::call_time_limit`]. A caller should stop calling the routine,
/// because a retry or a call for another row would time out too.
pub(crate) const CALL_TIMED_OUT: SqlState = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
