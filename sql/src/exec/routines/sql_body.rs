//! Runs a routine in LANGUAGE sql: each statement in turn, and the rows of the last one are the result.

use std::sync::Arc;

use super::{Invocation, NestedStatement};
use crate::bind::routine_result::ResultType;
use crate::bind::variables::RoutineScope;
use crate::context::{RoutineCall, SessionInfo as _};
use crate::error::Error;
use crate::exec::context::{StatementContext, Variant};
use crate::parse::Statement;
use crate::planner::sql_routine::{self, Parameters};
use crate::value::{Row, Value};

/// A routine's body, compiled for the argument types and the result type of a call.
struct Compiled {
    /// The statements, each with the source text that its error positions refer to.
    statements: Vec<(NestedStatement, Arc<str>)>,
    /// `None` if the routine returns nothing.
    result: Option<ResultType>,
}

impl Compiled {
    fn new(call: &RoutineCall, context: &StatementContext) -> Result<Compiled, Error> {
        let statements = sql_routine::statements(&call.routine, context.database())?;
        let result = sql_routine::result_type(&call.routine, &call.result_type, &statements, &context.catalog)?;
        let statements = statements.into_iter().map(|it| (NestedStatement::new(it.parsed), it.text)).collect();
        Ok(Compiled { statements, result })
    }
}

/// Returns one value, or one value per row if the routine is set-returning.
pub(super) async fn run(
    call: &RoutineCall,
    arguments: Row,
    invocation: &mut Invocation<'_>,
) -> Result<Vec<Value>, Error> {
    let routine = &call.routine;
    let at_startup = |error: Error| error.with_context(format!("SQL function \"{}\" during startup", routine.name));
    let types = Vec::from_iter(call.argument_types.iter().chain([&call.result_type]).cloned());
    let body = invocation
        .compiled(routine, Variant::of_call(call, &types), || Compiled::new(call, invocation.context()))
        .map_err(at_startup)?;
    let parameters = Parameters::of_call(call, &arguments);
    let mut rows = Vec::new();
    for (number, (statement, text)) in (1..).zip(&body.statements) {
        let result = body.result.as_ref().filter(|_| number == body.statements.len());
        let variables = parameters.in_statement(number - 1);
        let scope = RoutineScope { variables: &variables, result };
        if matches!(*statement.parsed.statement, Statement::Call(_)) {
            let plan =
                invocation.plan(statement, scope).await.map_err(|error| at_startup(error.within_query(text, 0)))?;
            sql_routine::refuse_outputs(&plan).map_err(at_startup)?;
        }
        let limit = if result.is_none() { Some(0) } else { (!routine.returns_set).then_some(1) };
        rows = match invocation.execute(statement, scope, limit).await {
            Ok(executed) => executed.rows,
            // Only errors from the binder have a position, and they are reported as startup errors.
            Err(error) if error.position.is_some() => return Err(at_startup(error.within_query(text, 0))),
            Err(error) => {
                return Err(error.with_context(format!("SQL function \"{}\" statement {number}", routine.name)));
            }
        };
    }
    let mut values = Vec::from_iter(rows.into_iter().flatten());
    if !routine.returns_set {
        values.resize(1, Value::Null);
    }
    Ok(values)
}
