//! Fires the triggers of a statement that changes rows.
//!
//! ```text
//! BEFORE STATEMENT → for each row: BEFORE ROW or INSTEAD OF, write, queue AFTER ROW → queue AFTER STATEMENT
//!                  → referential actions, with their BEFORE triggers → constraint checks → queued triggers
//! ```
//!
//! Triggers with the same timing and event fire in the order of their names, which is their order in the table. WHEN is
//! evaluated when an event is queued. The writer must flush its buffered rows before a trigger is called, because the
//! trigger's statements have to see them.

mod deferred;
mod queue;
mod shared_queue;
mod text_search;
pub(crate) mod truncate;

use std::sync::Arc;

pub(crate) use queue::TriggerQueue;

use crate::catalog::{BuiltInTrigger, Table, Trigger};
use crate::error::{Error, SqlState};
use crate::exec::context::{StatementContext, TriggerCall};
use crate::exec::query::{Run, evaluate};
use crate::logical::target::Target;
use crate::parse::ddl::{TriggerEvent, TriggerTime};
use crate::physical::statement::Body;
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// The triggers of one table, for one part of a statement (its main body or a data-modifying CTE), or for one round of
/// referential actions.
pub(crate) struct Triggers {
    target: Arc<Target>,
    /// The kinds of change that the statement can make, in the order of their BEFORE STATEMENT triggers.
    events: Vec<TriggerEvent>,
    /// The ids of the columns that count as updated.
    assigned: Vec<usize>,
    is_replica: bool,
    /// The queue of the whole statement, which is lent to one part at a time.
    pub(crate) queue: TriggerQueue,
}

impl Triggers {
    /// `None` if no trigger of the table can fire on these events. A view always needs its triggers.
    pub(crate) fn of(
        target: &Arc<Target>,
        events: &[TriggerEvent],
        context: &StatementContext,
    ) -> Option<Box<Triggers>> {
        let bound = target.triggers.as_ref()?;
        let is_replica = is_replica(context);
        let can_fire =
            |trigger: &Trigger| trigger.is_enabled(is_replica) && trigger.events.iter().any(|it| events.contains(it));
        if target.table.has_storage() && !target.table.triggers.iter().any(can_fire) {
            return None;
        }
        let mut triggers = Box::new(Triggers {
            target: target.clone(),
            events: events.to_vec(),
            assigned: Vec::new(),
            is_replica,
            queue: TriggerQueue::default(),
        });
        triggers.assign(&bound.assigned);
        Some(triggers)
    }

    /// Sets the positions of the columns that UPDATE assigns. A generated column counts as assigned if one of its
    /// inputs is, or if there is a BEFORE ROW trigger, which may change any input.
    pub(crate) fn assign(&mut self, positions: &[usize]) {
        let Target { table, generated, .. } = &*self.target;
        let changes_any = table.triggers.iter().any(|trigger| {
            trigger.time == TriggerTime::Before
                && trigger.for_each_row
                && trigger.events.contains(&TriggerEvent::Update)
        });
        let recomputed =
            generated.iter().filter(|(_, expr)| changes_any || expr.columns().iter().any(|it| positions.contains(it)));
        let all = positions.iter().chain(recomputed.map(|(position, _)| position));
        self.assigned = all.map(|position| table.columns[*position].id).collect();
    }

    fn applies(&self, trigger: &Trigger, event: TriggerEvent) -> bool {
        trigger.events.contains(&event)
            && trigger.is_enabled(self.is_replica)
            && (event != TriggerEvent::Update
                || trigger.columns.is_empty()
                || trigger.columns.iter().any(|id| self.assigned.contains(id)))
    }

    /// The enabled triggers on the statement's events, with their ordinals in the table.
    fn enabled(&self) -> impl Iterator<Item = (usize, &Trigger)> {
        self.target.table.triggers.iter().enumerate().filter(|(_, trigger)| {
            trigger.is_enabled(self.is_replica) && trigger.events.iter().any(|event| self.events.contains(event))
        })
    }

    fn condition_must_await(&self, ordinal: usize) -> bool {
        let condition = self.target.triggers.as_ref().and_then(|bound| bound.conditions[ordinal].as_ref());
        condition.is_some_and(|condition| condition.expr.must_await())
    }

    /// Whether these are a view's INSTEAD OF triggers, which make the changes themselves.
    pub(super) fn are_instead_of(&self) -> bool {
        !self.target.table.has_storage()
    }

    /// Whether a routine may run between the changes of two rows.
    pub(super) fn may_run_between_rows(&self) -> bool {
        self.enabled().any(|(ordinal, trigger)| {
            trigger.for_each_row && (trigger.time != TriggerTime::After || self.condition_must_await(ordinal))
        })
    }

    /// Whether an AFTER trigger receives the changed rows, one by one or as a transition table.
    pub(super) fn need_changed_rows(&self) -> bool {
        self.enabled().any(|(_, trigger)| {
            trigger.time == TriggerTime::After && (trigger.for_each_row || trigger.new_table.is_some())
        })
    }

    /// Whether a trigger may fire before the last row has changed.
    pub(super) fn may_fire_early(&self) -> bool {
        self.enabled().any(|(_, trigger)| trigger.time != TriggerTime::After)
    }

    /// Whether the trigger fires at this time and event. For a statement-level event, `old` and `new` are both `None`.
    async fn fires(
        &self,
        ordinal: usize,
        (time, event): (TriggerTime, TriggerEvent),
        [old, new]: [Option<&[Value]>; 2],
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<bool, Error> {
        let trigger = &self.target.table.triggers[ordinal];
        if trigger.time != time || trigger.for_each_row != old.or(new).is_some() || !self.applies(trigger, event) {
            return Ok(false);
        }
        let Some(condition) = self.target.triggers.as_ref().and_then(|bound| bound.conditions[ordinal].as_ref()) else {
            return Ok(true);
        };
        let input = condition.input(old, new);
        if !condition.expr.must_await() {
            return condition.expr.holds(&run.scope(), &input);
        }
        let holds = Box::pin(evaluate::values(std::slice::from_ref(&condition.expr), &input, run, transaction)).await?;
        Ok(holds == [Value::Bool(true)])
    }

    /// The ordinals of the AFTER triggers that a change fires.
    async fn after(
        &self,
        event: TriggerEvent,
        rows: [Option<&[Value]>; 2],
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<Vec<usize>, Error> {
        let mut fired = Vec::new();
        for ordinal in 0..self.target.table.triggers.len() {
            if self.fires(ordinal, (TriggerTime::After, event), rows, run, transaction).await? {
                fired.push(ordinal);
            }
        }
        Ok(fired)
    }

    /// Fires the BEFORE STATEMENT triggers, unless another part of the statement has done so for the same event.
    pub(crate) async fn begin(&mut self, run: &Run, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let table = self.target.table.clone();
        for event in self.events.clone() {
            if !self.queue.begin(&table, event) {
                continue;
            }
            for ordinal in 0..table.triggers.len() {
                if self.fires(ordinal, (TriggerTime::Before, event), [None, None], run, transaction).await? {
                    call(firing(&table, &table.triggers[ordinal], event, None, None), run, transaction).await?;
                }
            }
        }
        Ok(())
    }

    /// Fires the BEFORE ROW triggers of a table, or the INSTEAD OF triggers of a view. Each may replace `new`.
    /// Returns `false` if one of them skips the row.
    pub(super) async fn before_row(
        &self,
        old: Option<&[Value]>,
        mut new: Option<&mut Row>,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<bool, Error> {
        let (table, event) = (&self.target.table, event_of(old.is_some(), new.is_some()));
        let time = if self.are_instead_of() { TriggerTime::InsteadOf } else { TriggerTime::Before };
        for ordinal in 0..table.triggers.len() {
            let trigger = &table.triggers[ordinal];
            if trigger.time != time {
                continue;
            }
            if let (Some(_), Some(new)) = (old, &mut new) {
                // Generated columns are computed after the last trigger, so an UPDATE's triggers see NULL. An INSERT's
                // row is left as it is, so that a row moved from another partition keeps its generated values.
                self.target.generated.iter().for_each(|(position, _)| new[*position] = Value::Null);
            }
            let given = new.as_deref().map(Vec::as_slice);
            if !self.fires(ordinal, (time, event), [old, given], run, transaction).await? {
                continue;
            }

            let firing = firing(table, trigger, event, old, given);
            let Some(returned) = call_assigning(firing, &self.assigned, run, transaction).await? else {
                return Ok(false);
            };
            if returned.len() != table.columns.len() {
                let message = "returned row structure does not match the structure of the triggering table";
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
            }
            if let Some(new) = &mut new {
                **new = returned;
            }
        }
        Ok(true)
    }

    /// Queues the AFTER ROW triggers of a row that has changed, and adds it to the transition tables.
    pub(super) async fn after_row(
        &mut self,
        old: Option<&[Value]>,
        new: Option<&[Value]>,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let event = event_of(old.is_some(), new.is_some());
        let fired = self.after(event, [old, new], run, transaction).await?;
        self.queue.capture(&self.target.table, event, [old, new], run)?;
        self.queue.push_row(&self.target.table, event, [old, new], &fired, run)
    }

    /// Queues the AFTER STATEMENT triggers, and gives the queue back.
    pub(crate) async fn end(&mut self, run: &Run, transaction: &mut dyn Transaction) -> Result<TriggerQueue, Error> {
        for event in self.events.clone().into_iter().rev() {
            let fired = self.after(event, [None, None], run, transaction).await?;
            self.queue.push_statement(&self.target.table, event, fired);
        }
        Ok(std::mem::take(&mut self.queue))
    }
}

pub(super) fn is_replica(context: &StatementContext) -> bool {
    context.settings.get("session_replication_role").is_some_and(|role| role == "replica")
}

/// Fires the BEFORE STATEMENT triggers of a statement's main part, which must fire before the CTEs that it reads are
/// run.
pub(crate) async fn begin_statement(
    body: &Body,
    queue: &mut TriggerQueue,
    run: &Run,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let triggers = body.trigger_events().and_then(|(target, events)| Triggers::of(target, &events, &run.context));
    let Some(mut triggers) = triggers else { return Ok(()) };
    Box::pin(triggers.begin_in(queue, run, transaction)).await
}

/// The error for a row that a BEFORE trigger has changed since the statement read it. `verb` is `updated` or `deleted`.
pub(super) fn already_modified(verb: &str) -> Error {
    let message = format!("tuple to be {verb} was already modified by an operation triggered by the current command");
    Error::new(SqlState::new("27000"), message)
        .with_hint("Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows.")
}

fn event_of(has_old: bool, has_new: bool) -> TriggerEvent {
    match (has_old, has_new) {
        (false, _) => TriggerEvent::Insert,
        (true, true) => TriggerEvent::Update,
        (true, false) => TriggerEvent::Delete,
    }
}

/// A trigger call without transition tables.
fn firing<'a>(
    table: &'a Arc<Table>,
    trigger: &'a Trigger,
    event: TriggerEvent,
    old: Option<&'a [Value]>,
    new: Option<&'a [Value]>,
) -> TriggerCall<'a> {
    TriggerCall { table, trigger, operation: event.word(), old, new, old_table: None, new_table: None }
}

async fn call<'a>(
    call: TriggerCall<'a>,
    run: &'a Run,
    transaction: &'a mut dyn Transaction,
) -> Result<Option<Row>, Error> {
    call_assigning(call, &[], run, transaction).await
}

/// Calls the function of a trigger. `assigned` has the ids of the columns that an UPDATE names.
async fn call_assigning<'a>(
    call: TriggerCall<'a>,
    assigned: &[usize],
    run: &'a Run,
    transaction: &'a mut dyn Transaction,
) -> Result<Option<Row>, Error> {
    match call.trigger.built_in() {
        Some(BuiltInTrigger::SuppressRedundantUpdates) => suppress_redundant_update(&call),
        Some(_) => text_search::update_vector(&call, assigned, &run.context).map(Some),
        None => run.context.session_state.runner.call_trigger(call, &run.context, transaction).await,
    }
}

fn suppress_redundant_update(call: &TriggerCall<'_>) -> Result<Option<Row>, Error> {
    let (Some(old), Some(new), TriggerTime::Before) = (call.old, call.new, call.trigger.time) else {
        let occasion = match call.trigger.time {
            _ if call.operation != TriggerEvent::Update.word() => "on update",
            TriggerTime::Before => "for each row",
            _ => "before update",
        };
        let message = format!("suppress_redundant_updates_trigger: must be called {occasion}");
        return Err(Error::new(SqlState::new("39P01"), message));
    };
    // 1.0 and 1.00 are equal in SQL, but are stored differently.
    let is_same = |i: usize| old[i] == new[i] && format!("{:?}", old[i]) == format!("{:?}", new[i]);
    let mut columns = call.table.columns.iter().enumerate();
    let is_redundant = columns.all(|(position, column)| column.generation().is_some() || is_same(position));
    Ok((!is_redundant).then(|| new.to_vec()))
}
