//! A user-defined aggregate as the executor computes it: a fold over the collected argument rows of one group.

use std::sync::Arc;

use super::expression::{Expr, Scope};
use crate::catalog::Routine;
use crate::error::Error;
use crate::parse::privileges::Privileges;
use crate::value::{Row, Value};

/// The bound functions of a user-defined aggregate.
#[derive(Clone, Debug)]
pub struct Fold {
    pub routine: Arc<Routine>,
    pub(crate) initial: Expr,
    /// The next state, over a row of the state and the arguments.
    pub step: Expr,
    /// Whether the transition function is strict.
    pub(crate) skips_nulls: bool,
    /// The result, over a row of the state.
    pub finish: Expr,
    /// It is a window function, so the rows of one call often extend those of the call before.
    pub is_over_frames: bool,
}

/// The state of a fold after all of these rows.
pub struct FoldedRows {
    collected: Value,
    awaits_first: bool,
    state: Value,
}

/// A fold in progress.
pub struct FoldState<'a> {
    rows: std::slice::Iter<'a, Value>,
    skips_nulls: bool,
    /// Whether the first argument of the next row becomes the state, as for a strict function without INITCOND.
    awaits_first: bool,
    /// The caller replaces it by the value of [`Fold::step`] after each input.
    pub state: Value,
}

impl Fold {
    /// `collected` is the array of the group's argument rows, or NULL without any. Errors: 42501.
    pub fn begin<'a>(&self, scope: &Scope<'_>, collected: &'a Value) -> Result<FoldState<'a>, Error> {
        let routine = &self.routine;
        scope.context.rights()?.require(&routine.acl, Privileges::EXECUTE, routine.object_kind(), &routine.name)?;
        let state = self.initial.eval(scope, &[])?;
        let rows = if collected.is_null() { &[][..] } else { collected.as_array()?.values() };
        Ok(FoldState {
            rows: rows.iter(),
            skips_nulls: self.skips_nulls,
            awaits_first: self.skips_nulls && state.is_null(),
            state,
        })
    }

    /// Computes it where there is no transaction.
    pub(crate) fn eval(&self, scope: &Scope<'_>, collected: &Value) -> Result<Value, Error> {
        let mut folding = self.begin(scope, collected)?;
        while let Some(input) = folding.next_input()? {
            folding.state = self.step.eval(scope, &input)?;
        }
        self.finish.eval(scope, &[folding.state])
    }
}

impl FoldState<'_> {
    /// Before the first input: skips the rows of an earlier fold, if these begin with the very same ones.
    pub fn resume(&mut self, earlier: FoldedRows) -> Result<(), Error> {
        let folded = if earlier.collected.is_null() { &[][..] } else { earlier.collected.as_array()?.values() };
        let is_same =
            |pair: (&Value, &Value)| matches!(pair, (Value::Record(a), Value::Record(b)) if Arc::ptr_eq(a, b));
        if let Some((start, rest)) = self.rows.as_slice().split_at_checked(folded.len())
            && start.iter().zip(folded).all(is_same)
        {
            (self.rows, self.awaits_first, self.state) = (rest.iter(), earlier.awaits_first, earlier.state);
        }
        Ok(())
    }

    /// After the last input: the state from which a later fold can resume. `collected` has the rows.
    pub fn save(&self, collected: &Value) -> FoldedRows {
        FoldedRows { collected: collected.clone(), awaits_first: self.awaits_first, state: self.state.clone() }
    }

    /// The next row for [`Fold::step`], which takes the state with it.
    pub fn next_input(&mut self) -> Result<Option<Row>, Error> {
        for row in &mut self.rows {
            crate::cancel::check_interrupt()?;
            let arguments = row.as_record()?.values();
            if self.skips_nulls && arguments.iter().any(Value::is_null) {
                continue;
            }
            if std::mem::take(&mut self.awaits_first) {
                self.state = arguments.first().cloned().unwrap_or(Value::Null);
                continue;
            }
            let state = std::mem::replace(&mut self.state, Value::Null);
            return Ok(Some([state].into_iter().chain(arguments.iter().cloned()).collect()));
        }
        Ok(None)
    }
}
