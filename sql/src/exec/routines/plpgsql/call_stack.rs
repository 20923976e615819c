//! The position that each running routine has reached, for CONTEXT lines and PG_CONTEXT.
//!
//! The future of a routine is polled inside the poll of its caller. So the callers of the running routine are exactly
//! those whose polls are in progress on this thread.

use std::cell::RefCell;
use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::compile::Compiled;
use crate::error::Error;
use crate::exec::stack::on_growing_stack;

thread_local! {
    static CALLS: RefCell<Vec<Arc<Location>>> = const { RefCell::new(Vec::new()) };
}

/// A position in a routine's body.
#[derive(Clone, Default)]
pub(super) struct Position {
    /// The line number; zero if no statement is running.
    line: u32,
    /// The name of the statement, if any.
    statement: &'static str,
    /// If there is no statement: a phrase such as "during function exit".
    phase: &'static str,
    /// The SQL statement that is running.
    sql: Option<Arc<str>>,
}

/// A running routine and its position. After an error, that is the position at which the error arose.
pub(super) struct Location {
    compiled: Arc<Compiled>,
    position: Mutex<Position>,
}

/// Removes a routine from the stack when its poll ends.
struct PollGuard;

impl Drop for PollGuard {
    fn drop(&mut self) {
        CALLS.with_borrow_mut(Vec::pop);
    }
}

impl Location {
    pub(super) fn new(compiled: Arc<Compiled>) -> Arc<Location> {
        let position = Mutex::new(Position { phase: "during function entry", ..Position::default() });
        Arc::new(Location { compiled, position })
    }

    pub(super) fn compiled(&self) -> &Compiled {
        &self.compiled
    }

    pub(super) fn position(&self) -> Position {
        self.position.lock().clone()
    }

    pub(super) fn set(&self, position: Position) {
        *self.position.lock() = position;
    }

    pub(super) fn set_statement(&self, line: u32, statement: &'static str) {
        self.set(Position { line, statement, ..Position::default() });
    }

    pub(super) fn set_initialization(&self, line: u32) {
        self.set(Position {
            line,
            phase: "during statement block local variable initialization",
            ..Position::default()
        });
    }

    pub(super) fn set_phase(&self, phase: &'static str) {
        self.set(Position { phase, ..Position::default() });
    }

    pub(super) fn set_sql(&self, sql: Option<&Arc<str>>) {
        self.position.lock().sql = sql.cloned();
    }

    fn context_line(&self) -> String {
        let Position { line, statement, phase, .. } = self.position();
        let mut words = vec![format!("PL/pgSQL function {}", self.compiled.name)];
        words.extend((line > 0).then(|| format!("line {line}")));
        words.extend((!statement.is_empty()).then(|| format!("at {statement}")));
        words.extend((!phase.is_empty()).then(|| phase.to_owned()));
        words.join(" ")
    }

    /// Runs the routine on the call stack, and adds its CONTEXT line to an error.
    pub(super) async fn traced<'a, T: 'a>(
        self: &Arc<Self>,
        routine: BoxFuture<'a, Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut routine = pin!(on_growing_stack(routine));
        let result = std::future::poll_fn(|context| {
            CALLS.with_borrow_mut(|calls| calls.push(self.clone()));
            let _polling = PollGuard;
            routine.as_mut().poll(context)
        });
        result.await.map_err(|error| error.with_context(self.context_line()))
    }
}

pub(super) fn statement_line(sql: &str) -> String {
    format!("SQL statement \"{sql}\"")
}

/// The CONTEXT lines of the running routine and its callers.
pub(super) fn call_stack() -> String {
    let mut lines = Vec::new();
    CALLS.with_borrow(|calls| {
        for (depth, call) in calls.iter().rev().enumerate() {
            lines.extend(call.position().sql.filter(|_| depth > 0).map(|sql| statement_line(&sql)));
            lines.push(call.context_line());
        }
    });
    lines.join("\n")
}
