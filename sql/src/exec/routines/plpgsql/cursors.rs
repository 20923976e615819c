//! Cursor variables. Each holds the name of a cursor of the session.

use super::Interpreter;
use super::control::{Flow, LoopBody};
use super::queries::in_statement;
use super::variables::{NumberedVariables, scope_of};
use crate::error::{Error, SqlState};
use crate::exec::context::cursors::CursorMove;
use crate::format::to_text;
use crate::parse::plpgsql::{Direction, Query, Slot, SqlId, Target};
use crate::types::Type;
use crate::value::Value;

impl Interpreter<'_, '_> {
    fn cursor_name(&self, cursor: Slot) -> Option<String> {
        let name = &self.state.values[cursor];
        (!name.is_null()).then(|| to_text(name, &self.invocation.context().format))
    }

    fn required_name(&self, cursor: Slot) -> Result<String, Error> {
        self.cursor_name(cursor).ok_or_else(|| {
            let variable = &self.compiled.program.variables[cursor].name;
            Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("cursor variable \"{variable}\" is null"))
        })
    }

    /// Opens a cursor. A variable that is NULL gets a generated name.
    pub(super) async fn open(&mut self, cursor: Slot, scroll: Option<bool>, query: &Query) -> Result<(), Error> {
        let given = self.cursor_name(cursor);
        if given.is_none() {
            self.require_assignable(cursor)?;
        }
        let in_query = |error: Error, text: &str| {
            if error.code == SqlState::DUPLICATE_CURSOR { error } else { in_statement(error, text) }
        };
        let name = match query {
            Query::Static(id) => {
                let (embedded, visible) = (&self.compiled.embedded[*id], self.state.visible(self.compiled, *id));
                let opened = self.invocation.open_cursor(
                    given.as_deref(),
                    scroll,
                    (&embedded.statement, &embedded.text),
                    scope_of(&visible),
                );
                opened.await.map_err(|error| in_query(error, &embedded.text))?
            }
            Query::Dynamic { text, using } => {
                let dynamic = self.dynamic(*text, using).await?;
                let variables = NumberedVariables { values: &dynamic.using, relations: &self.state.relations };
                let (statement, scope) = (dynamic.only_statement()?, scope_of(&variables));
                let opened = self.invocation.open_cursor(given.as_deref(), scroll, (statement, &dynamic.text), scope);
                opened.await.map_err(|error| in_query(error, &dynamic.text))?
            }
        };
        self.assign(cursor, Value::text(name), &Type::Text).await
    }

    pub(super) async fn open_bound(&mut self, cursor: Slot, arguments: &[SqlId]) -> Result<(), Error> {
        let bound = self.compiled.program.variables[cursor].cursor.as_ref();
        let bound = bound.ok_or_else(|| Error::internal("a cursor variable has no query"))?;
        for (slot, argument) in bound.arguments.iter().zip(arguments) {
            let (value, ty) = self.evaluate(*argument).await?;
            self.assign(*slot, value, &ty).await?;
        }
        self.open(cursor, bound.scroll, &Query::Static(bound.query)).await
    }

    async fn movement(&mut self, direction: Direction) -> Result<CursorMove, Error> {
        let id = match direction {
            Direction::Next => return Ok(CursorMove::Forward(1)),
            Direction::Prior => return Ok(CursorMove::Backward(1)),
            Direction::First => return Ok(CursorMove::Absolute(1)),
            Direction::Last => return Ok(CursorMove::Absolute(-1)),
            Direction::ForwardAll => return Ok(CursorMove::Forward(u64::MAX)),
            Direction::BackwardAll => return Ok(CursorMove::Backward(u64::MAX)),
            Direction::Absolute(id) | Direction::Relative(id) | Direction::Forward(id) | Direction::Backward(id) => id,
        };
        let null = || Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "relative or absolute cursor position is null");
        let count = i64::from(self.integer(id).await?.ok_or_else(null)?);
        Ok(match direction {
            Direction::Absolute(_) => CursorMove::Absolute(count),
            Direction::Relative(_) => CursorMove::Relative(count),
            _ if matches!(direction, Direction::Forward(_)) == (count >= 0) => {
                CursorMove::Forward(count.unsigned_abs())
            }
            _ => CursorMove::Backward(count.unsigned_abs()),
        })
    }

    /// FETCH, or MOVE if there are no targets.
    pub(super) async fn fetch(
        &mut self,
        cursor: Slot,
        direction: Direction,
        targets: Option<&[Target]>,
    ) -> Result<(), Error> {
        let name = self.required_name(cursor)?;
        let movement = self.movement(direction).await?;
        let (columns, row, count) = self.invocation.move_cursor(&name, movement).await?;
        if let Some(targets) = targets {
            self.assign_row(targets, row.filter(|_| count > 0), &columns).await?;
        }
        self.row_count = count;
        self.set_found(count > 0);
        Ok(())
    }

    pub(super) fn close(&mut self, cursor: Slot) -> Result<(), Error> {
        let name = self.required_name(cursor)?;
        self.invocation.close_cursor(&name)
    }

    pub(super) async fn cursor_loop(
        &mut self,
        record: Slot,
        cursor: Slot,
        arguments: &[SqlId],
        body: LoopBody<'_>,
    ) -> Result<(Flow, bool), Error> {
        let was_null = self.state.values[cursor].is_null();
        self.open_bound(cursor, arguments).await?;
        let (name, target, mut found) = (self.required_name(cursor)?, [Target { slot: record, field: None }], false);
        let flow = loop {
            let (columns, row, count) = self.invocation.move_cursor(&name, CursorMove::Forward(1)).await?;
            if count == 0 {
                break Flow::Next;
            }
            found = true;
            self.assign_row(&target, row, &columns).await?;
            if let Some(flow) = self.iterate(body).await? {
                break flow;
            }
        };
        self.invocation.close_cursor(&name)?;
        if was_null {
            self.state.values[cursor] = Value::Null;
        }
        Ok((flow, found))
    }
}
