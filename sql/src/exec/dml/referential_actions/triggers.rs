//! The triggers that one round of referential actions fires for the rows of one table.
//!
//! PostgreSQL runs each action as an UPDATE or DELETE of the table that the foreign key was declared on. So statement
//! triggers and transition tables are that table's, and row triggers are those of the partition that stores the row.

use std::sync::Arc;

use super::{Step, TriggerContext};
use crate::error::Error;
use crate::exec::dml::triggers::{TriggerQueue, Triggers};
use crate::exec::query::Run;
use crate::logical::target::Target;
use crate::parse::ddl::TriggerEvent;
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// The statement triggers of a table on which foreign keys of the round were declared.
struct StatementTriggers {
    triggers: Box<Triggers>,
    /// The indexes of the steps of those foreign keys.
    steps: Vec<usize>,
    /// For each column of that table, its position in the stored rows.
    positions: Vec<usize>,
}

/// The triggers of one round of referential actions on one table. A `step` argument is an index into the round's steps.
pub(super) struct ActionTriggers<'a> {
    run: &'a Run,
    queue: &'a mut TriggerQueue,
    rows: Option<Box<Triggers>>,
    statements: Vec<StatementTriggers>,
    /// By step: the positions of the columns that it updates.
    assigned: Vec<Vec<usize>>,
}

/// The distinct kinds of change that `steps` make.
fn events(steps: &[&Step<'_>]) -> Vec<TriggerEvent> {
    let all = [TriggerEvent::Update, TriggerEvent::Delete];
    all.into_iter().filter(|event| steps.iter().any(|step| step.event() == Some(*event))).collect()
}

impl<'a> ActionTriggers<'a> {
    /// Fires the BEFORE STATEMENT triggers. `None` if no trigger can fire.
    pub(super) async fn begin(
        (run, queue): TriggerContext<'a>,
        target: &Arc<Target>,
        steps: &[Step<'_>],
        transaction: &mut dyn Transaction,
    ) -> Result<Option<ActionTriggers<'a>>, Error> {
        let (context, table) = (&run.context, &target.table);
        let assigned = Vec::from_iter(steps.iter().map(Step::assigned));
        let mut statements = Vec::new();
        let tables = [table].into_iter().chain(context.catalog.ancestors_of(table));
        for declaring in Vec::from_iter(tables.filter(|table| !table.triggers.is_empty())) {
            let is_declared = |step: &usize| steps[*step].declaring_table(&context.catalog).id == declaring.id;
            let own = Vec::from_iter((0..steps.len()).filter(is_declared));
            if own.is_empty() {
                continue;
            }
            let target =
                if declaring.id == table.id { target.clone() } else { context.binder().target(declaring.clone())? };
            let events = events(&Vec::from_iter(own.iter().map(|step| &steps[*step])));
            let Some(mut triggers) = Triggers::of(&target, &events, context) else { continue };
            let positions = table.positions_of(declaring)?;
            let is_assigned = |column: &usize| own.iter().any(|step| assigned[*step].contains(&positions[*column]));
            triggers.assign(&Vec::from_iter((0..positions.len()).filter(is_assigned)));
            triggers.begin_in(queue, run, transaction).await?;
            statements.push(StatementTriggers { triggers, steps: own, positions });
        }
        let mut events = events(&Vec::from_iter(steps));
        // A row that moves to another partition is deleted from this one.
        events.extend((table.parent.is_some() && events == [TriggerEvent::Update]).then_some(TriggerEvent::Delete));
        let rows = Triggers::of(target, &events, context).inspect(|triggers| triggers.register_in(queue));
        Ok((rows.is_some() || !statements.is_empty()).then_some(ActionTriggers {
            run,
            queue,
            rows,
            statements,
            assigned,
        }))
    }

    pub(super) fn may_run_between_rows(&self) -> bool {
        self.rows.as_ref().is_some_and(|triggers| triggers.may_run_between_rows())
    }

    /// Fires the BEFORE ROW triggers for a change by one step. Returns `false` if one of them skips it.
    pub(super) async fn before_row(
        &mut self,
        step: usize,
        old: &[Value],
        new: Option<&mut Row>,
        transaction: &mut dyn Transaction,
    ) -> Result<bool, Error> {
        let Some(triggers) = &mut self.rows else { return Ok(true) };
        triggers.assign(&self.assigned[step]);
        triggers.before_row(Some(old), new, self.run, transaction).await
    }

    /// Queues the AFTER ROW triggers for a change by one step.
    pub(super) async fn after_row(
        &mut self,
        step: usize,
        rows: [Option<&[Value]>; 2],
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let Some(triggers) = &mut self.rows else { return Ok(()) };
        triggers.assign(&self.assigned[step]);
        triggers.queue_row_triggers(self.queue, rows, self.run, transaction).await
    }

    /// Adds a change by one step to the transition tables.
    pub(super) fn capture(&mut self, step: usize, rows: [Option<&[Value]>; 2]) -> Result<(), Error> {
        let Some(statement) = self.statements.iter().find(|it| it.steps.contains(&step)) else { return Ok(()) };
        let reorder = |row: &[Value]| Vec::from_iter(statement.positions.iter().map(|position| row[*position].clone()));
        let [old, new] = rows.map(|row| row.map(reorder));
        statement.triggers.capture(self.queue, [old.as_deref(), new.as_deref()], self.run)
    }

    /// Queues the AFTER STATEMENT triggers.
    pub(super) async fn end(mut self, transaction: &mut dyn Transaction) -> Result<(), Error> {
        for statement in &mut self.statements {
            statement.triggers.end_in(self.queue, self.run, transaction).await?;
        }
        Ok(())
    }
}
