//! Blocks, branches and loops.

use futures::future::BoxFuture;

use super::Interpreter;
use crate::cancel::yield_now;
use crate::error::{Error, SqlState};
use crate::exec::stack::on_growing_stack;
use crate::parse::plpgsql::{Block, Branch, LoopKind, Query, Slot, SqlId, Statement, StatementKind, Target};
use crate::types::Type;
use crate::value::{Array, Dimension, Value};

/// An iteration may run several statements, and other sessions of the thread wait until the next yield.
const ITERATIONS_PER_YIELD: u32 = 64;

/// Where execution continues after a statement.
#[derive(Clone, Copy)]
pub(super) enum Flow {
    Next,
    /// EXIT or CONTINUE. `levels` counts the enclosing blocks and loops between here and its target.
    Exit {
        is_continue: bool,
        levels: usize,
    },
    Return,
}

impl Flow {
    /// The flow after leaving one enclosing block or loop.
    fn outside(self) -> Flow {
        match self {
            Flow::Exit { levels: 0, .. } => Flow::Next,
            Flow::Exit { is_continue, levels } => Flow::Exit { is_continue, levels: levels - 1 },
            other => other,
        }
    }
}

/// A loop's body, and the loop statement itself, whose position is reported in errors.
#[derive(Clone, Copy)]
pub(super) struct LoopBody<'a> {
    statement: &'a Statement,
    body: &'a [Statement],
}

impl Interpreter<'_, '_> {
    pub(super) async fn statements(&mut self, body: &[Statement]) -> Result<Flow, Error> {
        if body.is_empty() { Ok(Flow::Next) } else { on_growing_stack(self.each_statement(body)).await }
    }

    fn each_statement<'s>(&'s mut self, body: &'s [Statement]) -> BoxFuture<'s, Result<Flow, Error>> {
        Box::pin(async move {
            for statement in body {
                self.location.set_statement(statement.line, statement.kind.name());
                match self.statement(statement).await? {
                    Flow::Next => {}
                    other => return Ok(other),
                }
            }
            Ok(Flow::Next)
        })
    }

    /// All but the cheapest statements are boxed, which keeps this future small.
    async fn statement(&mut self, statement: &Statement) -> Result<Flow, Error> {
        match &statement.kind {
            StatementKind::Block(block) => return Box::pin(self.block(block)).await,
            StatementKind::Assign { slot, path, value } if path.is_empty() && self.can_append(*slot, *value) => {
                Box::pin(self.append(*slot, *value)).await?;
            }
            StatementKind::Assign { slot, path, value } => {
                let (value, ty) = self.evaluate(*value).await?;
                if path.is_empty() {
                    self.assign(*slot, value, &ty).await?;
                } else {
                    Box::pin(self.assign_part(*slot, path, value, &ty)).await?;
                }
            }
            StatementKind::If { branches, otherwise } => {
                let body = self.choose(branches).await?.unwrap_or(otherwise);
                return self.statements(body).await;
            }
            StatementKind::Case { subject, branches, otherwise } => {
                if let Some((slot, subject)) = subject {
                    let (value, ty) = self.evaluate(*subject).await?;
                    (self.state.values[*slot], self.state.shapes[*slot]) = (value, Some(ty));
                }
                let Some(body) = self.choose(branches).await?.or(otherwise.as_deref()) else {
                    return Err(Error::new(SqlState::new("20000"), "case not found")
                        .with_hint("CASE statement is missing ELSE part."));
                };
                return self.statements(body).await;
            }
            StatementKind::Loop { kind, body } => {
                return Box::pin(self.run_loop(kind, LoopBody { statement, body })).await;
            }
            StatementKind::Exit { is_continue, levels, condition } => {
                if let Some(condition) = condition
                    && !self.holds(*condition).await?
                {
                    return Ok(Flow::Next);
                }
                return Ok(Flow::Exit { is_continue: *is_continue, levels: *levels });
            }
            StatementKind::Return(value) => {
                if let Some(value) = value {
                    let (value, ty) = self.evaluate(*value).await?;
                    self.require_composite_result(&value)?;
                    self.returned = Some((value, ty));
                }
                return Ok(Flow::Return);
            }
            StatementKind::ReturnNext(value) => Box::pin(self.return_next(*value)).await?,
            StatementKind::ReturnQuery(query) => Box::pin(self.return_query(query)).await?,
            StatementKind::Raise(raise) => Box::pin(self.raise(raise)).await?,
            StatementKind::Reraise => return Err(self.reraise()),
            StatementKind::Assert { condition, message } => Box::pin(self.assert(*condition, *message)).await?,
            StatementKind::Perform(sql) => Box::pin(self.perform(*sql)).await?,
            StatementKind::Call { sql, .. } => Box::pin(self.call(*sql)).await?,
            StatementKind::Sql { sql, into } => Box::pin(self.sql_statement(*sql, into.as_ref())).await?,
            StatementKind::Execute { text, into, using } => Box::pin(self.execute(*text, into.as_ref(), using)).await?,
            StatementKind::GetDiagnostics { stacked, items } => Box::pin(self.get_diagnostics(*stacked, items)).await?,
            StatementKind::OpenBound { cursor, arguments } => Box::pin(self.open_bound(*cursor, arguments)).await?,
            StatementKind::Open { cursor, scroll, query } => Box::pin(self.open(*cursor, *scroll, query)).await?,
            StatementKind::Fetch { cursor, direction, targets } => {
                Box::pin(self.fetch(*cursor, *direction, Some(targets))).await?;
            }
            StatementKind::Move { cursor, direction } => Box::pin(self.fetch(*cursor, *direction, None)).await?,
            StatementKind::Close(cursor) => self.close(*cursor)?,
            StatementKind::Commit { .. } => Box::pin(self.invocation.end_transaction(true)).await?,
            StatementKind::Rollback { .. } => Box::pin(self.invocation.end_transaction(false)).await?,
        }
        Ok(Flow::Next)
    }

    async fn choose<'b>(&mut self, branches: &'b [Branch]) -> Result<Option<&'b [Statement]>, Error> {
        for branch in branches {
            if self.holds(branch.condition).await? {
                return Ok(Some(&branch.body));
            }
        }
        Ok(None)
    }

    pub(super) async fn block(&mut self, block: &Block) -> Result<Flow, Error> {
        for slot in &block.variables {
            self.initialize(*slot).await?;
        }
        let flow = match &block.exceptions {
            None => self.statements(&block.body).await?,
            Some(exceptions) => Box::pin(self.with_handlers(block, exceptions)).await?,
        };
        Ok(flow.outside())
    }

    async fn initialize(&mut self, slot: Slot) -> Result<(), Error> {
        let compiled = self.compiled;
        let (variable, declared) = (&compiled.program.variables[slot], &compiled.declared[slot]);
        (self.state.values[slot], self.state.shapes[slot]) = (Value::Null, None);
        if variable.default.is_none() && variable.cursor.is_none() && declared.domain.is_none() {
            return Ok(());
        }
        self.location.set_initialization(variable.line);
        let (value, ty) = match variable.default {
            Some(default) => self.evaluate(default).await?,
            None if variable.cursor.is_some() => (Value::text(&*variable.name), Type::Text),
            None => (Value::Null, declared.ty.clone()),
        };
        self.assign(slot, value, &ty).await
    }

    /// Checks for cancellation and timeouts, and yields to other tasks. Every loop iteration calls it.
    pub(super) async fn pause(&mut self) -> Result<(), Error> {
        self.iterations = self.iterations.wrapping_add(1);
        if self.iterations.is_multiple_of(ITERATIONS_PER_YIELD) {
            yield_now().await;
        }
        self.invocation.check_limits()
    }

    /// Runs one iteration. If that ends the loop, returns the flow after the loop.
    pub(super) async fn iterate(&mut self, LoopBody { statement, body }: LoopBody<'_>) -> Result<Option<Flow>, Error> {
        let flow = self.statements(body).await?;
        self.location.set_statement(statement.line, statement.kind.name());
        self.pause().await?;
        Ok(match flow {
            Flow::Next | Flow::Exit { is_continue: true, levels: 0 } => None,
            other => Some(other.outside()),
        })
    }

    async fn run_loop(&mut self, kind: &LoopKind, body: LoopBody<'_>) -> Result<Flow, Error> {
        let (flow, found) = match kind {
            LoopKind::Endless => return self.while_loop(None, body).await,
            LoopKind::While(condition) => return self.while_loop(Some(*condition), body).await,
            LoopKind::Integers { variable, reverse, from, to, step } => {
                self.integer_loop(*variable, *reverse, [Some(*from), Some(*to), *step], body).await?
            }
            LoopKind::Rows { targets, query } => Box::pin(self.query_loop(targets, query, body)).await?,
            LoopKind::Cursor { record, cursor, arguments } => {
                Box::pin(self.cursor_loop(*record, *cursor, arguments, body)).await?
            }
            LoopKind::Array { targets, slice, array } => {
                self.array_loop(targets, *slice as usize, *array, body).await?
            }
        };
        self.set_found(found);
        Ok(flow)
    }

    async fn while_loop(&mut self, condition: Option<SqlId>, body: LoopBody<'_>) -> Result<Flow, Error> {
        loop {
            if let Some(condition) = condition
                && !self.holds(condition).await?
            {
                return Ok(Flow::Next);
            }
            if let Some(flow) = self.iterate(body).await? {
                return Ok(flow);
            }
        }
    }

    /// Runs a FOR loop over integers. Like the other FOR loops, it also returns whether the body ran, which sets FOUND.
    async fn integer_loop(
        &mut self,
        variable: Slot,
        reverse: bool,
        bounds: [Option<SqlId>; 3],
        body: LoopBody<'_>,
    ) -> Result<(Flow, bool), Error> {
        let mut values = [1; 3];
        for (index, name) in ["lower bound", "upper bound", "BY value"].into_iter().enumerate() {
            if let Some(id) = bounds[index] {
                let null =
                    || Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("{name} of FOR loop cannot be null"));
                values[index] = self.integer(id).await?.ok_or_else(null)?;
            }
        }
        let [from, to, step] = values;
        if step <= 0 {
            let message = "BY value of FOR loop must be greater than zero";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let (mut next, mut found) = (Some(from), false);
        while let Some(counter) = next.filter(|counter| if reverse { *counter >= to } else { *counter <= to }) {
            (self.state.values[variable], found) = (Value::Int32(counter), true);
            if let Some(flow) = self.iterate(body).await? {
                return Ok((flow, true));
            }
            next = counter.checked_add(if reverse { -step } else { step });
        }
        Ok((Flow::Next, found))
    }

    async fn query_loop(
        &mut self,
        targets: &[Target],
        query: &Query,
        body: LoopBody<'_>,
    ) -> Result<(Flow, bool), Error> {
        let mut rows = self.open_query(query).await?;
        let (columns, mut found) = (rows.columns().clone(), false);
        while let Some(row) = self.invocation.next_row(&mut rows).await? {
            found = true;
            self.assign_row(targets, Some(row), &columns).await?;
            if let Some(flow) = self.iterate(body).await? {
                return Ok((flow, true));
            }
        }
        if !found {
            self.assign_row(targets, None, &columns).await?;
        }
        Ok((Flow::Next, found))
    }

    async fn array_loop(
        &mut self,
        targets: &[Target],
        slice: usize,
        array: SqlId,
        body: LoopBody<'_>,
    ) -> Result<(Flow, bool), Error> {
        let mismatch = |message: String| Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        let (array, ty) = self.evaluate(array).await?;
        if array.is_null() {
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "FOREACH expression must not be null"));
        }
        let (Some(element), Value::Array(array)) = (ty.element(), &array) else {
            return mismatch(format!("FOREACH expression must yield an array, not type {}", ty.plain_name()));
        };
        let dimensions = array.dimensions();
        let Some(outer) = dimensions.len().checked_sub(slice) else {
            let message = format!("slice dimension ({slice}) is out of the valid range 0..{}", dimensions.len());
            return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
        };
        match (slice > 0, matches!(targets, [only] if self.target_type(only).element().is_some())) {
            (true, false) => return mismatch("FOREACH ... SLICE loop variable must be of an array type".to_owned()),
            (false, true) => return mismatch("FOREACH loop variable must not be of an array type".to_owned()),
            _ => {}
        }
        let shape = &dimensions[outer..];
        for values in array.values().chunks(if slice == 0 { 1 } else { Dimension::element_count(shape) }) {
            if slice == 0 {
                self.destructure(targets, values[0].clone(), element).await?;
            } else {
                let part = Array::with_dimensions(array.element_type().clone(), values.to_vec(), shape.to_vec())?;
                self.destructure(targets, part.into(), &ty).await?;
            }
            if let Some(flow) = self.iterate(body).await? {
                return Ok((flow, true));
            }
        }
        Ok((Flow::Next, !array.values().is_empty()))
    }
}
