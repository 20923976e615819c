//! The PL/pgSQL interpreter. It walks the parser's tree, and runs embedded SQL through an [`Invocation`].
//!
//! A routine is compiled once per session: parsed, with the types of its variables resolved. Each embedded statement
//! keeps the plan of its first use. A variable's value always has the variable's type, and satisfies its domain.

mod assign;
mod call_stack;
mod compile;
mod control;
mod convert;
mod cursors;
mod queries;
mod raise;
mod results;
mod variables;

use std::sync::Arc;

use self::call_stack::Location;
use self::compile::{Compiled, TRIGGER_VARIABLES, body_of};
use self::control::Flow;
use self::raise::{CaughtError, extra_check};
use self::variables::State;
use super::Invocation;
use crate::bind::variables::NamedRelation;
use crate::catalog::Routine;
use crate::context::RoutineCall;
use crate::error::{Error, SqlState};
use crate::exec::context::{StatementContext, TriggerCall, Variant};
use crate::response::{Column, NoticeMessage};
use crate::storage::Transaction;
use crate::types::Type;
use crate::value::{Array, Dimension, Row, Value};

const NO_RETURN: SqlState = SqlState::new("2F005");

/// One call of a routine.
struct Interpreter<'a, 'i> {
    compiled: &'a Compiled,
    invocation: &'a mut Invocation<'i>,
    location: &'a Location,
    state: State,
    /// The type of the result, or of one row of a set.
    result_type: &'a Type,
    /// The operand of RETURN.
    returned: Option<(Value, Type)>,
    /// The rows that a set-returning function has produced so far, and their size in bytes.
    rows: Vec<Value>,
    rows_memory: usize,
    row_count: u64,
    /// The errors whose handlers are running, the innermost last.
    caught: Vec<CaughtError>,
    /// The number of enclosing blocks that may catch an error.
    subtransactions: usize,
    iterations: u32,
}

impl<'a, 'i> Interpreter<'a, 'i> {
    fn new(location: &'a Location, state: State, result_type: &'a Type, invocation: &'a mut Invocation<'i>) -> Self {
        Interpreter {
            compiled: location.compiled(),
            invocation,
            location,
            state,
            result_type,
            returned: None,
            rows: Vec::new(),
            rows_memory: 0,
            row_count: 0,
            caught: Vec::new(),
            subtransactions: 0,
            iterations: 0,
        }
    }

    /// Runs the body. Returns whether it ended with RETURN.
    async fn body(&mut self) -> Result<bool, Error> {
        self.invocation.check_limits()?;
        let compiled = self.compiled;
        let flow = self.block(&compiled.program.block).await?;
        self.location.set_phase("");
        Ok(matches!(flow, Flow::Return))
    }

    async fn function(&mut self, returns_set: bool) -> Result<Vec<Value>, Error> {
        let has_returned = self.body().await?;
        if returns_set {
            return Ok(std::mem::take(&mut self.rows));
        }
        if !self.compiled.outputs.is_empty() {
            return Ok(vec![self.output_value()?]);
        }
        if *self.result_type == Type::Void {
            return Ok(vec![Value::text("")]);
        }
        let Some((value, ty)) = self.returned.take().filter(|_| has_returned) else {
            return Err(Error::new(NO_RETURN, "control reached end of function without RETURN"));
        };
        self.location.set_phase("while casting return value to function's return type");
        Ok(vec![self.result_value(value, &ty, results::RECORD_MISMATCH).await?])
    }

    async fn trigger(&mut self, for_each_row: bool) -> Result<Option<Row>, Error> {
        let has_returned = self.body().await?;
        let Some((value, _)) = self.returned.take().filter(|_| has_returned) else {
            return Err(Error::new(NO_RETURN, "control reached end of trigger procedure without RETURN"));
        };
        if value.is_null() || !for_each_row {
            return Ok(None);
        }
        self.location.set_phase("during function exit");
        let mismatch = "returned row structure does not match the structure of the triggering table";
        Ok(Some(self.result_record(value, mismatch)?.as_record()?.values().to_vec()))
    }
}

/// Runs a function or a procedure.
pub(super) async fn run(
    call: &RoutineCall,
    arguments: Row,
    invocation: &mut Invocation<'_>,
) -> Result<Vec<Value>, Error> {
    let compile = || Compiled::of_call(call, invocation.context());
    let compiled = invocation.compiled(&call.routine, Variant::of_call(call, &call.argument_types), compile)?;
    let mut state = State::new(&compiled);
    for ((slot, value), ty) in compiled.inputs.iter().zip(arguments).zip(&call.argument_types) {
        state.set_argument(&compiled, *slot, value, ty);
    }
    let location = Location::new(compiled);
    let mut interpreter = Interpreter::new(&location, state, &call.result_type, invocation);
    location.traced(Box::pin(interpreter.function(call.routine.returns_set))).await
}

pub(super) async fn run_block(code: &str, invocation: &mut Invocation<'_>) -> Result<(), Error> {
    let compiled = Arc::new(Compiled::of_block(code, invocation.context())?);
    let (state, location, void) = (State::new(&compiled), Location::new(compiled), Type::Void);
    let mut interpreter = Interpreter::new(&location, state, &void, invocation);
    location.traced(Box::pin(interpreter.body())).await.map(drop)
}

pub(super) async fn run_trigger(
    call: TriggerCall<'_>,
    caller: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<Option<Row>, Error> {
    let routine = caller.catalog.routine(call.trigger.function);
    let routine = routine.ok_or_else(|| Error::internal("the function of a trigger does not exist"))?;
    let mut invocation = Invocation::of_trigger(routine, caller, transaction)?;
    let compile = || Compiled::of_trigger(routine, call.table.row_type(), invocation.context());
    let compiled = invocation.compiled(routine, Variant::of_trigger(call.table.id), compile)?;
    let state = trigger_state(&call, &compiled)?;
    let location = Location::new(compiled);
    let mut interpreter = Interpreter::new(&location, state, &location.compiled().row_type, &mut invocation);
    location.traced(Box::pin(interpreter.trigger(call.trigger.for_each_row))).await
}

/// The variables and transition tables with which a trigger function starts.
fn trigger_state(call: &TriggerCall<'_>, compiled: &Compiled) -> Result<State, Error> {
    let (mut state, table, trigger, row_type) = (State::new(compiled), call.table, call.trigger, &compiled.row_type);
    let record = |row: Option<&[Value]>| row.map_or(Value::Null, |row| Value::record(row_type.clone(), row.to_vec()));
    for slot in &compiled.inputs {
        let value = match TRIGGER_VARIABLES[*slot] {
            "new" => record(call.new),
            "old" => record(call.old),
            "tg_name" => Value::text(&*trigger.name),
            "tg_when" => Value::text(trigger.time.words()),
            "tg_level" => Value::text(if trigger.for_each_row { "ROW" } else { "STATEMENT" }),
            "tg_op" => Value::text(call.operation),
            "tg_relid" => Value::Oid(table.id),
            "tg_relname" | "tg_table_name" => Value::text(&*table.name),
            "tg_table_schema" => Value::text(&*table.schema.name),
            "tg_nargs" => Value::Int32(trigger.arguments.len() as i32),
            _ if trigger.arguments.is_empty() => Value::Null,
            _ => {
                let values = Vec::from_iter(trigger.arguments.iter().map(|argument| Value::text(&**argument)));
                let from_zero = Dimension::new(0, values.len() as i64)?;
                Array::with_dimensions(Type::Text, values, vec![from_zero])?.into()
            }
        };
        state.set_argument(compiled, *slot, value, row_type);
    }
    for (name, rows) in [(&trigger.old_table, &call.old_table), (&trigger.new_table, &call.new_table)] {
        if let (Some(name), Some(rows)) = (name, rows) {
            let columns = table.columns.iter().map(|column| Column::plain(&column.name, column.ty.clone())).collect();
            state.relations.push((name.clone(), NamedRelation { columns, rows: rows.clone() }));
        }
    }
    Ok(state)
}

/// Checks a body when its routine is created: the syntax, the declared types, and that all statements are supported.
pub(crate) fn validate(routine: &Routine, context: &StatementContext) -> Result<(), Error> {
    let compiled = Compiled::of_definition(routine, context)?;
    let Some(severity) = extra_check(context, "shadowed_variables") else { return Ok(()) };
    for (name, position) in &compiled.program.shadowing {
        let message = format!("variable \"{name}\" shadows a previously defined variable");
        let fields = Error::new(SqlState::DUPLICATE_ALIAS, message).at(*position).within_query(body_of(routine)?, 0);
        if severity == "ERROR" {
            return Err(fields);
        }
        if context.settings.shows_notice(severity) {
            context.session_state.routines.state().notices.push(NoticeMessage { severity, fields });
        }
    }
    Ok(())
}
