//! OPEN, FETCH, MOVE and CLOSE in routines. The session keeps the [cursors](crate::exec::context::cursors).

use super::{Executed, Invocation, NestedStatement, Suspended};
use crate::bind::variables::RoutineScope;
use crate::context::OpenCursor;
use crate::error::Error;
use crate::exec::context::cursors::{CursorMove, Moved};

impl Invocation<'_> {
    /// OPEN. Returns the name, which is generated if none is given. `scroll` is `Some(false)` for NO SCROLL.
    pub(crate) async fn open_cursor(
        &mut self,
        name: Option<&str>,
        scroll: Option<bool>,
        (statement, text): (&NestedStatement, &str),
        scope: RoutineScope<'_>,
    ) -> Result<String, Error> {
        name.into_iter().try_for_each(|name| self.routines().require_unused_cursor_name(name))?;
        statement.use_for_cursor();
        let columns = self.columns_to_open(statement, scope).await?;
        let (Executed { rows, plan, seen_at, .. }, rest) = self.start_cursor(statement, scope).await?;
        let (is_scrollable, time) = (scroll != Some(false), self.context.statement_timestamp);
        self.routines().add_cursor(
            name,
            OpenCursor { statement: text.into(), is_holdable: false, is_scrollable, time },
            columns,
            &plan.tables,
            (rows, seen_at),
            rest.map(|query| query as _),
        )
    }

    /// Runs a suspended cursor's query until it has produced the rows that `movement` needs.
    pub(super) async fn compute_cursor_rows(&mut self, name: &str, movement: CursorMove) -> Result<(), Error> {
        while let Some((mut query, missing)) = self.routines().take_cursor_query::<Suspended>(name, movement)? {
            // An earlier statement may have opened the cursor, so attach its query to the current top-level statement.
            query.run.context.top_level = self.context.top_level.clone();
            let rows = Box::pin(self.resume(&mut query, missing)).await?;
            self.routines().add_cursor_rows(name, query, rows)?;
        }
        Ok(())
    }

    /// FETCH and MOVE.
    pub(crate) async fn move_cursor(&mut self, name: &str, movement: CursorMove) -> Result<Moved, Error> {
        self.compute_cursor_rows(name, movement).await?;
        self.routines().move_cursor(name, movement)
    }

    pub(crate) fn close_cursor(&mut self, name: &str) -> Result<(), Error> {
        self.routines().close_cursor(name)
    }
}
