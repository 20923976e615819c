//! Embedded and dynamic SQL: expressions, statements with INTO, EXECUTE and CALL.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Interpreter;
use super::call_stack::statement_line;
use super::compile::{DeclaredType, is_transaction_command, refuse_statement};
use super::convert::text_of;
use super::raise::extra_check;
use super::variables::{NumberedVariables, field_of, scope_of};
use crate::bind::variables::Variables;
use crate::catalog::Routine;
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::exec::prepared::{argument_values, reads_dates_alike};
use crate::exec::routines::{Executed, NestedRows, NestedStatement};
use crate::parse::plpgsql::{IntoClause, Query, Slot, Sql, SqlId, Target};
use crate::parse::{Parsed, Statement, parse_in};
use crate::plan::Plan;
use crate::types::Type;
use crate::value::Value;

const NO_DATA_FOUND: SqlState = SqlState::new("P0002");
const TOO_MANY_ROWS: SqlState = SqlState::new("P0003");
const ONE_ROW_HINT: &str = "Make sure the query returns a single row, or use LIMIT 1.";

/// Attaches the statement's text to an error: as its query if the error has a position, or else as a CONTEXT line.
pub(super) fn in_statement(error: Error, text: &str) -> Error {
    if error.position.is_some() { error.within_query(text, 0) } else { error.with_context(statement_line(text)) }
}

/// As [`in_statement`], for an expression. As in PostgreSQL, an expression without a subquery gets no context line for
/// an evaluation error.
fn in_expression(error: Error, sql: &Sql) -> Error {
    let is_of_planning = error.context.is_none() && matches!(error.code.class(), "42" | "55");
    let has_query = || sql.text.split(|c: char| !c.is_alphanumeric()).any(|word| word.eq_ignore_ascii_case("select"));
    if error.position.is_some() {
        error.within_query(&sql.text, sql.prefix)
    } else if is_of_planning || has_query() {
        error.with_context(format!("SQL expression \"{}\"", sql.text))
    } else {
        error
    }
}

/// The text of EXECUTE with its statements, and the values of USING.
pub(super) struct DynamicSql {
    pub text: Arc<str>,
    pub statements: Vec<NestedStatement>,
    pub using: Vec<(Value, Type)>,
}

impl DynamicSql {
    pub(super) fn only_statement(&self) -> Result<&NestedStatement, Error> {
        match &self.statements[..] {
            [only] => Ok(only),
            _ => Err(Error::new(SqlState::new("42P11"), "cannot open multi-query plan as cursor")),
        }
    }
}

/// Records which variables and fields a plan reads.
#[derive(Default)]
struct ReadVariables(Mutex<BTreeSet<(Slot, Option<usize>)>>);

impl Variables for ReadVariables {
    fn resolve(&self, _: &[String]) -> Option<(usize, usize)> {
        None
    }

    fn ty(&self, _: usize) -> Type {
        Type::Unknown
    }

    fn value(&self, slot: usize) -> Value {
        self.0.lock().insert((slot, None));
        Value::Null
    }

    fn field(&self, slot: usize, ordinal: usize) -> Value {
        self.0.lock().insert((slot, Some(ordinal)));
        Value::Null
    }
}

fn changes_rows(command: &str) -> bool {
    matches!(command, "INSERT" | "UPDATE" | "DELETE" | "MERGE")
}

fn not_implemented(statement: &str) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("EXECUTE of {statement} is not implemented"))
}

fn no_data_to_return() -> Error {
    Error::syntax("INTO used with a command that cannot return data")
}

/// The error that INTO raises if its statement returns `count` rows, if any.
fn wrong_row_count(count: u64, is_strict: bool, needs_single: bool) -> Option<Error> {
    match count {
        0 if is_strict => Some(Error::new(NO_DATA_FOUND, "query returned no rows")),
        2.. if needs_single => Some(Error::new(TOO_MANY_ROWS, "query returned more than one row")),
        _ => None,
    }
}

impl Interpreter<'_, '_> {
    pub(super) async fn evaluate(&mut self, id: SqlId) -> Result<(Value, Type), Error> {
        let compiled = self.compiled;
        let sql = &compiled.program.sql[id];
        if let Some(slot) = sql.variable {
            return Ok((self.state.values[slot].clone(), self.state.ty(compiled, slot).clone()));
        }
        let visible = self.state.visible(compiled, id);
        let result = self.invocation.evaluate(&compiled.embedded[id].statement, scope_of(&visible)).await;
        result.map_err(|error| in_expression(error, sql))
    }

    async fn evaluate_as(&mut self, id: SqlId, to: Type) -> Result<Value, Error> {
        let (value, ty) = self.evaluate(id).await?;
        self.convert(value, &ty, &DeclaredType::plain(to)).await
    }

    pub(super) async fn holds(&mut self, id: SqlId) -> Result<bool, Error> {
        self.evaluate_as(id, Type::Bool).await?.is_true()
    }

    pub(super) async fn integer(&mut self, id: SqlId) -> Result<Option<i32>, Error> {
        Ok(if let Value::Int32(number) = self.evaluate_as(id, Type::Int32).await? { Some(number) } else { None })
    }

    /// Evaluates an expression to its text representation.
    pub(super) async fn text(&mut self, id: SqlId) -> Result<Option<String>, Error> {
        let (value, ty) = self.evaluate(id).await?;
        (!value.is_null()).then(|| text_of(&value, &ty, self.invocation.context())).transpose()
    }

    async fn run_embedded(&mut self, id: SqlId, limit: Option<usize>) -> Result<Executed, Error> {
        let (embedded, visible) = (&self.compiled.embedded[id], self.state.visible(self.compiled, id));
        self.location.set_sql(Some(&embedded.text));
        let result = self.invocation.execute(&embedded.statement, scope_of(&visible), limit).await;
        self.location.set_sql(None);
        let executed = result.map_err(|error| in_statement(error, &embedded.text))?;
        self.row_count = executed.count;
        Ok(executed)
    }

    pub(super) async fn perform(&mut self, id: SqlId) -> Result<(), Error> {
        let count = self.run_embedded(id, Some(0)).await?.count;
        self.set_found(count > 0);
        Ok(())
    }

    pub(super) async fn sql_statement(&mut self, id: SqlId, into: Option<&IntoClause>) -> Result<(), Error> {
        let context = self.invocation.context();
        let extra_check = into.filter(|into| !into.strict).and_then(|_| extra_check(context, "too_many_rows"));
        let limit = into.map_or(0, |into| if into.strict || extra_check.is_some() { 2 } else { 1 });
        let Executed { rows, columns, count, command, plan, .. } = self.run_embedded(id, Some(limit)).await?;
        if command == "SELECT" && columns.is_some() || changes_rows(command) {
            self.set_found(count > 0);
        }
        let (into, columns) = match (into, columns) {
            (Some(into), Some(columns)) => (into, columns),
            (Some(_), None) => return Err(no_data_to_return()),
            (None, None) => return Ok(()),
            (None, Some(_)) => {
                let mut error = Error::syntax("query has no destination for result data");
                let hint = "If you want to discard the results of a SELECT, use PERFORM instead.";
                error.hint = (command == "SELECT").then(|| hint.to_owned());
                return Err(error);
            }
        };
        let needs_single = into.strict || changes_rows(command);
        if let Some(mut error) = wrong_row_count(count, into.strict, needs_single || extra_check.is_some()) {
            error.hint = (count > 0).then(|| ONE_ROW_HINT.to_owned());
            error.detail = self.strict_parameters(self.read_variables(&plan))?;
            self.report(extra_check.filter(|_| !needs_single).unwrap_or("ERROR"), error)?;
        }
        self.assign_row(&into.targets, rows.into_iter().next(), &columns).await
    }

    /// The names and values of the variables that a plan reads.
    fn read_variables(&self, plan: &Plan) -> Vec<(String, Value, Type)> {
        let read = ReadVariables::default();
        if let Some(nested) = &plan.nested {
            nested.parameters(&read);
        }
        let describe = |(slot, ordinal): (Slot, Option<usize>)| {
            let name = &self.compiled.program.variables[slot].name;
            let (value, ty) = (&self.state.values[slot], self.state.ty(self.compiled, slot));
            match ordinal.and_then(|ordinal| Some((ordinal, ty.fields()?.get(ordinal)?))) {
                Some((at, field)) => (format!("{name}.{}", field.name), field_of(value, at), field.ty.clone()),
                None => (name.clone(), value.clone(), ty.clone()),
            }
        };
        std::mem::take(&mut *read.0.lock()).into_iter().map(describe).collect()
    }

    /// The detail that `print_strict_params` adds to an error of INTO.
    fn strict_parameters(&self, parameters: Vec<(String, Value, Type)>) -> Result<Option<String>, Error> {
        if !self.compiled.print_strict_params || parameters.is_empty() {
            return Ok(None);
        }
        let mut items = Vec::new();
        for (name, value, ty) in parameters {
            items.push(match value {
                Value::Null => format!("{name} = NULL"),
                _ => format!("{name} = '{}'", text_of(&value, &ty, self.invocation.context())?.replace('\'', "''")),
            });
        }
        Ok(Some(format!("parameters: {}", items.join(", "))))
    }

    pub(super) async fn dynamic(&mut self, text: SqlId, using: &[SqlId]) -> Result<DynamicSql, Error> {
        let Some(text) = self.text(text).await? else {
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "query string argument of EXECUTE is null"));
        };
        let mut values = Vec::with_capacity(using.len());
        for id in using {
            let (value, ty) = self.evaluate(*id).await?;
            let ty = if let Value::Record(record) = &value { record.ty().clone() } else { ty };
            values.push((value, ty));
        }
        let parsed = parse_in(&text, Some(self.invocation.context().database()));
        let mut parsed = parsed.map_err(|error| in_statement(error, &text))?;
        if let [only] = &mut parsed[..]
            && let Some(prepared) = Box::pin(self.prepared(only)).await.map_err(|error| in_statement(error, &text))?
        {
            (*only, values) = prepared;
        }
        for statement in parsed.iter().map(|parsed| &*parsed.statement) {
            if is_transaction_command(statement) {
                return Err(not_implemented("transaction commands"));
            }
            refuse_statement(statement)?;
        }
        Ok(DynamicSql {
            text: text.into(),
            statements: parsed.into_iter().map(NestedStatement::dynamic).collect(),
            using: values,
        })
    }

    /// For SQL's EXECUTE: the statement that it runs, and the values of that statement's parameters.
    async fn prepared(&mut self, execute: &Parsed) -> Result<Option<(Parsed, Vec<(Value, Type)>)>, Error> {
        let Statement::Execute { name, into, .. } = &*execute.statement else { return Ok(None) };
        let context = self.invocation.context();
        let Some(prepared) = context.session_state.prepared.lock().get(name).cloned() else {
            let message = format!("prepared statement \"{name}\" does not exist");
            return Err(Error::new(SqlState::INVALID_SQL_STATEMENT_NAME, message));
        };
        if prepared.literal_format.is_some_and(|earlier| !reads_dates_alike(&earlier, &context.format)) {
            let feature = "EXECUTE in a routine after a change of TimeZone, DateStyle or IntervalStyle";
            return Err(Error::unsupported(feature, "Prepare the statement again."));
        }
        let values = argument_values(&execute.statement, &prepared.parameters, &execute.positions, context).await?;
        let mut typed = Vec::with_capacity(values.len());
        for (at, (value, ty)) in values.into_iter().zip(prepared.parameters).enumerate() {
            let is_literal = matches!((ty.element().unwrap_or(&ty), &value), (Type::User(_), Value::Text(_)));
            let declared = DeclaredType { ty: ty.clone(), domain: prepared.domains.get(at).copied().flatten() };
            typed.push((self.convert(value, if is_literal { &Type::Unknown } else { &ty }, &declared).await?, ty));
        }
        let mut parsed = prepared.parsed;
        if let Some(table) = into {
            parsed.statement = Arc::new(table.with_query(&parsed.statement)?);
        }
        Ok(Some((parsed, typed)))
    }

    /// Runs `statements`, which belong to `dynamic`. Returns the result of the last one, with at most `limit` rows.
    pub(super) async fn run_dynamic(
        &mut self,
        dynamic: &DynamicSql,
        statements: &[NestedStatement],
        limit: Option<usize>,
    ) -> Result<Option<Executed>, Error> {
        let variables = NumberedVariables { values: &dynamic.using, relations: &self.state.relations };
        let mut last = None;
        self.location.set_sql(Some(&dynamic.text));
        for (number, statement) in (1..).zip(statements) {
            let limit = if number == statements.len() { limit } else { Some(0) };
            let result = self.invocation.execute(statement, scope_of(&variables), limit).await;
            last = Some(result.map_err(|error| in_statement(error, &dynamic.text))?);
        }
        self.location.set_sql(None);
        Ok(last)
    }

    pub(super) async fn execute(
        &mut self,
        text: SqlId,
        into: Option<&IntoClause>,
        using: &[SqlId],
    ) -> Result<(), Error> {
        let dynamic = self.dynamic(text, using).await?;
        let creates_table =
            |statement: &Statement| matches!(statement, Statement::Ddl(ddl) if ddl.tag == "SELECT INTO");
        if dynamic.statements.last().is_some_and(|last| creates_table(&last.parsed.statement)) {
            return Err(not_implemented("SELECT ... INTO")
                .with_hint("You might want to use EXECUTE ... INTO or EXECUTE CREATE TABLE ... AS instead."));
        }
        let last = self.run_dynamic(&dynamic, &dynamic.statements, into.is_none().then_some(0)).await?;
        self.row_count = last.as_ref().map_or(0, |last| last.count);
        let Some(into) = into else { return Ok(()) };
        let Some(Executed { rows, columns: Some(columns), .. }) = last else { return Err(no_data_to_return()) };
        if let Some(mut error) = wrong_row_count(rows.len() as u64, into.strict, into.strict) {
            let numbered = (1..).zip(dynamic.using).map(|(number, (value, ty))| (format!("${number}"), value, ty));
            error.detail = self.strict_parameters(numbered.collect())?;
            return Err(error);
        }
        self.assign_row(&into.targets, rows.into_iter().next(), &columns).await
    }

    /// Starts a query whose rows are read one at a time.
    pub(super) async fn open_query(&mut self, query: &Query) -> Result<NestedRows, Error> {
        match query {
            Query::Static(id) => {
                let (embedded, visible) = (&self.compiled.embedded[*id], self.state.visible(self.compiled, *id));
                self.invocation.materializes_loops = self.compiled.program.transaction_control.is_some();
                let result = self.invocation.open(&embedded.statement, scope_of(&visible)).await;
                result.map_err(|error| error.within_query(&embedded.text, 0))
            }
            Query::Dynamic { text, using } => {
                let dynamic = self.dynamic(*text, using).await?;
                let variables = NumberedVariables { values: &dynamic.using, relations: &self.state.relations };
                self.invocation.materializes_loops = self.compiled.program.transaction_control.is_some();
                let result = self.invocation.open(dynamic.only_statement()?, scope_of(&variables)).await;
                result.map_err(|error| error.within_query(&dynamic.text, 0))
            }
        }
    }

    /// Runs the query of RETURN QUERY. The caller raises the error if the statement is of a kind that returns no rows.
    pub(super) async fn run_query(&mut self, query: &Query) -> Result<Option<Executed>, Error> {
        match query {
            Query::Static(id) => self.run_embedded(*id, None).await.map(Some),
            Query::Dynamic { text, using } => {
                let dynamic = self.dynamic(*text, using).await?;
                self.run_dynamic(&dynamic, std::slice::from_ref(dynamic.only_statement()?), None).await
            }
        }
    }

    /// CALL or DO. The values of output parameters go to the variables that are their arguments.
    pub(super) async fn call(&mut self, id: SqlId) -> Result<(), Error> {
        let compiled = self.compiled;
        let (embedded, mut targets) = (&compiled.embedded[id], Vec::new());
        if let call @ Statement::Call(_) = &*embedded.statement.parsed.statement {
            let visible = self.state.visible(compiled, id);
            let plan = self.invocation.plan(&embedded.statement, scope_of(&visible)).await;
            if let Some((procedure, _)) = &plan.map_err(|error| in_statement(error, &embedded.text))?.call {
                targets = self.output_targets(call, &procedure.routine, &visible)?;
            }
        }
        let row_count = self.row_count;
        let Executed { rows, columns, .. } = self.run_embedded(id, None).await?;
        self.row_count = row_count;
        match columns.filter(|_| !targets.is_empty()) {
            Some(columns) => {
                for ((target, value), column) in targets.iter().zip(rows.into_iter().flatten()).zip(columns.iter()) {
                    self.assign_target(target, value, &column.ty).await?;
                }
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn output_targets(
        &self,
        call: &Statement,
        procedure: &Routine,
        visible: &dyn Variables,
    ) -> Result<Vec<Target>, Error> {
        let mut targets = Vec::new();
        for (ordinal, parameter) in procedure.parameters.iter().enumerate().filter(|(_, it)| it.mode.is_output()) {
            let parts = call.call_argument_name(ordinal, parameter.name.as_deref()).unwrap_or_default();
            let Some((slot, used)) = visible.resolve(&parts) else {
                let name = parameter.name.as_ref().map_or_else(|| (ordinal + 1).to_string(), |it| format!("\"{it}\""));
                return Err(Error::syntax(format!(
                    "procedure parameter {name} is an output parameter but corresponding argument is not writable"
                )));
            };
            self.require_assignable(slot)?;
            targets.push(Target { slot, field: parts.get(used).cloned() });
        }
        Ok(targets)
    }

    pub(super) fn require_assignable(&self, slot: Slot) -> Result<(), Error> {
        let variable = &self.compiled.program.variables[slot];
        if variable.constant {
            let message = format!("variable \"{}\" is declared CONSTANT", variable.name);
            return Err(Error::new(SqlState::new("22005"), message));
        }
        Ok(())
    }
}
