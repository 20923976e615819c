//! The constraint checks and trigger events that a transaction has deferred, and the modes of SET CONSTRAINTS.
//!
//! Both are appended to spools, and take no memory beyond those. Completed entries stay, because a rollback to a
//! savepoint can make them pending again. One position tells which entries of a constraint or trigger are completed,
//! since they complete in queue order: every SET CONSTRAINTS and the commit begin at the first entry that is due.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::StatementContext;
use crate::catalog::{Catalog, Constraint, Table, Trigger};
use crate::error::Error;
use crate::exec::spill::{Spool, SpoolSpace};
use crate::parse::ddl::{Timing, TriggerEvent};
use crate::value::{Row, Value};

/// The limit on constraint values that are queued unchecked. Beyond it, each statement checks its own values at once,
/// and queues only those that have no parent row.
const UNCHECKED_MAX: usize = 65_536;

/// The modes chosen by SET CONSTRAINTS; `true` is DEFERRED.
#[derive(Clone, Debug, Default)]
struct Modes {
    all: Option<bool>,
    by_id: BTreeMap<u32, bool>,
}

impl Modes {
    fn defers(&self, constraint: u32, timing: Timing) -> bool {
        let mode = self.by_id.get(&constraint).copied().or(self.all);
        timing != Timing::NotDeferrable && mode.unwrap_or(timing == Timing::InitiallyDeferred)
    }
}

/// The ids of a table and of one of its triggers.
type TriggerId = (u32, u32);

/// The events of one trigger that have not fired. There is at least one.
#[derive(Clone, Copy)]
struct OpenEvents {
    timing: Timing,
    /// The trigger's events before this position have fired.
    from: usize,
    count: usize,
}

/// The constraint, `is_from_parent` and the table of a [`ConstraintCheck`].
type CheckId = (u32, bool, u32);

struct QueuedValues {
    values: Spool,
    /// The values before this position have passed.
    passed: usize,
}

#[derive(Default)]
pub(crate) struct Deferred {
    modes: Modes,
    space: Option<Arc<SpoolSpace>>,
    /// See [`DeferredEvent::encode`].
    events: Option<Box<Spool>>,
    open_events: BTreeMap<TriggerId, OpenEvents>,
    checks: BTreeMap<CheckId, QueuedValues>,
}

/// The state that a rollback to a savepoint restores.
pub(crate) struct DeferredMark {
    modes: Modes,
    events: usize,
    open_events: BTreeMap<TriggerId, OpenEvents>,
    /// The positions of the values that were pending.
    checks: BTreeMap<CheckId, Range<usize>>,
}

/// The queued values of one check that have not passed yet.
pub(crate) struct OpenCheck {
    /// Has no values.
    pub(crate) check: ConstraintCheck,
    pub(crate) positions: Range<usize>,
}

impl Deferred {
    /// SET CONSTRAINTS ALL.
    pub(crate) fn set_all(&mut self, deferred: bool) {
        self.modes = Modes { all: Some(deferred), by_id: BTreeMap::new() };
    }

    /// SET CONSTRAINTS for the constraints with these ids.
    pub(crate) fn set_each(&mut self, ids: impl Iterator<Item = u32>, deferred: bool) {
        self.modes.by_id.extend(ids.map(|id| (id, deferred)));
    }

    pub(crate) fn defers(&self, constraint_check: &ConstraintCheck, catalog: &Catalog) -> bool {
        let timing =
            constraint_check.constraint(catalog).map(|(_, constraint)| constraint.timing()).unwrap_or_default();
        self.modes.defers(constraint_check.constraint, timing)
    }

    /// Whether a check is deferred, and small enough to be queued without being tried first.
    pub(crate) fn can_queue_unchecked(&self, constraint_check: &ConstraintCheck, catalog: &Catalog) -> bool {
        let queued = || self.event_count() + self.checks.values().map(|it| it.values.len()).sum::<usize>();
        self.defers(constraint_check, catalog) && queued() + constraint_check.values.len() <= UNCHECKED_MAX
    }

    pub(crate) fn defers_trigger(&self, trigger: &Trigger) -> bool {
        trigger.constraint.is_some_and(|timing| self.modes.defers(trigger.id, timing))
    }

    fn event_count(&self) -> usize {
        self.events.as_deref().map_or(0, Spool::len)
    }

    /// Errors: 53100 if the values do not fit on disk.
    pub(crate) fn queue_check(&mut self, check: ConstraintCheck, context: &StatementContext) -> Result<(), Error> {
        let new = || QueuedValues { values: new_spool(&mut self.space, context), passed: 0 };
        self.checks.entry(check.id()).or_insert_with(new).values.extend(check.values)
    }

    /// Queues an event with its old and its new row. Errors: 53100 if it does not fit on disk.
    pub(crate) fn queue_event(
        &mut self,
        (table, trigger): (&Table, &Trigger),
        event: TriggerEvent,
        rows: [Option<&[Value]>; 2],
        context: &StatementContext,
    ) -> Result<(), Error> {
        let events = self.events.get_or_insert_with(|| Box::new(new_spool(&mut self.space, context)));
        let first = OpenEvents { timing: trigger.constraint.unwrap_or_default(), from: events.len(), count: 0 };
        self.open_events.entry((table.id, trigger.id)).or_insert(first).count += 1;
        events.push(DeferredEvent::encode((table.id, trigger.id), event, rows))
    }

    pub(crate) fn open_checks(&self) -> impl Iterator<Item = OpenCheck> {
        let open = self.checks.iter().filter(|(_, queued)| queued.passed < queued.values.len());
        open.map(|(&(constraint, is_from_parent, table), queued)| OpenCheck {
            check: ConstraintCheck { table, constraint, values: Vec::new(), is_from_parent },
            positions: queued.passed..queued.values.len(),
        })
    }

    /// The first batch of a check's values at `positions`, which then lose those. `None` at the end.
    pub(crate) fn next_values(
        &self,
        check: &ConstraintCheck,
        positions: &mut Range<usize>,
    ) -> Result<Option<Vec<Row>>, Error> {
        let Some(queued) = self.checks.get(&check.id()).filter(|_| positions.start < positions.end) else {
            return Ok(None);
        };
        let mut values = queued.values.read(positions.start)?.into_owned();
        values.truncate(positions.len());
        positions.start += values.len();
        Ok(Some(values))
    }

    pub(crate) fn complete_check(&mut self, open: &OpenCheck) {
        if let Some(queued) = self.checks.get_mut(&open.check.id()) {
            queued.passed = queued.passed.max(open.positions.end);
        }
    }

    pub(crate) fn tables_with_events(&self) -> BTreeSet<u32> {
        self.open_events.keys().map(|(table, _)| *table).collect()
    }

    /// A batch of events from `position` or later, and the position of its first. `None` if no event from there on is
    /// due. Deferred events are due only if `all` is set.
    pub(crate) fn next_events(&self, position: usize, all: bool) -> Result<Option<(usize, Vec<DeferredEvent>)>, Error> {
        let due =
            self.open_events.iter().filter(|((_, trigger), open)| all || !self.modes.defers(*trigger, open.timing));
        let Some((first, events)) = due.map(|(_, open)| open.from.max(position)).min().zip(self.events.as_ref()) else {
            return Ok(None);
        };
        let batch = events.read(first)?.into_owned().into_iter().map(DeferredEvent::decode);
        let batch: Vec<DeferredEvent> = batch.collect::<Result<_, _>>()?;
        Ok((!batch.is_empty()).then_some((first, batch)))
    }

    /// Whether the event at this position is due and has not fired. It then counts as fired, so that a SET CONSTRAINTS
    /// in its trigger does not fire it again.
    pub(crate) fn take_event(&mut self, position: usize, event: &DeferredEvent, all: bool) -> bool {
        let id = (event.table, event.trigger);
        let Some(open) = self.open_events.get_mut(&id) else { return false };
        if position < open.from || (!all && self.modes.defers(event.trigger, open.timing)) {
            return false;
        }
        (open.from, open.count) = (position + 1, open.count - 1);
        if open.count == 0 {
            self.open_events.remove(&id);
        }
        true
    }

    /// Returns to the state at the start of a transaction. Most transactions never change that state.
    pub(crate) fn reset(&mut self) {
        // The other fields are empty without a space.
        if self.modes.all.is_some() || !self.modes.by_id.is_empty() || self.space.is_some() {
            *self = Deferred::default();
        }
    }

    pub(crate) fn has_pending_checks(&self) -> bool {
        !self.open_events.is_empty() || self.open_checks().next().is_some()
    }

    pub(crate) fn is_pending(&self, constraint: u32) -> bool {
        self.open_checks().any(|open| open.check.constraint == constraint)
    }

    pub(crate) fn mark(&self) -> DeferredMark {
        let mut checks = BTreeMap::new();
        checks.extend(self.checks.iter().map(|(id, queued)| (*id, queued.passed..queued.values.len())));
        DeferredMark {
            modes: self.modes.clone(),
            events: self.event_count(),
            open_events: self.open_events.clone(),
            checks,
        }
    }

    /// The mark must be of this transaction, and no earlier one may have been restored since it was taken.
    pub(crate) fn restore(&mut self, mark: &DeferredMark) {
        (self.modes, self.open_events) = (mark.modes.clone(), mark.open_events.clone());
        self.events.take_if(|_| mark.events == 0);
        self.events.iter_mut().for_each(|events| events.truncate(mark.events));
        self.checks.retain(|id, queued| {
            let Some(pending) = mark.checks.get(id) else { return false };
            queued.values.truncate(pending.end);
            queued.passed = pending.start;
            true
        });
    }
}

fn new_spool(space: &mut Option<Arc<SpoolSpace>>, context: &StatementContext) -> Spool {
    let new = || SpoolSpace::new(context.session_state.scratch.clone(), context.spill_threshold());
    Spool::new(space.get_or_insert_with(new))
}

/// Values for which a constraint may be violated.
#[derive(Clone, Debug)]
pub(crate) struct ConstraintCheck {
    pub table: u32,
    pub constraint: u32,
    pub values: Vec<Row>,
    /// True if a parent row with these values was removed; false if a row was written with them.
    pub is_from_parent: bool,
}

impl ConstraintCheck {
    fn id(&self) -> CheckId {
        (self.constraint, self.is_from_parent, self.table)
    }

    /// The constraint and its table; `None` if it has been dropped.
    pub(crate) fn constraint<'c>(&self, catalog: &'c Catalog) -> Option<(&'c Table, Constraint<'c>)> {
        let table = catalog.table_by_id(self.table)?;
        Some((table, table.constraints().find(|constraint| constraint.id() == self.constraint)?))
    }
}

/// A deferred trigger event. DDL cannot change the table's columns while it is pending, so its rows stay valid.
pub(crate) struct DeferredEvent {
    pub table: u32,
    pub trigger: u32,
    pub event: TriggerEvent,
    /// The values of the old row if any, and then those of the new row if any.
    values: Row,
}

impl DeferredEvent {
    const EVENTS: [TriggerEvent; 3] = [TriggerEvent::Insert, TriggerEvent::Delete, TriggerEvent::Update];

    /// The values of the rows, followed by the table, the trigger and the event.
    fn encode((table, trigger): TriggerId, event: TriggerEvent, rows: [Option<&[Value]>; 2]) -> Row {
        let numbers = [table, trigger, event as u32].map(|number| Value::Int64(number.into()));
        rows.into_iter().flatten().flatten().cloned().chain(numbers).collect()
    }

    fn decode(mut values: Row) -> Result<DeferredEvent, Error> {
        let mut number = || u32::try_from(values.pop()?.as_i64()?).ok();
        let event = number().and_then(|number| Self::EVENTS.into_iter().find(|event| *event as u32 == number));
        let (Some(event), Some(trigger), Some(table)) = (event, number(), number()) else {
            return Err(Error::internal("a deferred trigger event is damaged"));
        };
        Ok(DeferredEvent { table, trigger, event, values })
    }

    /// The old and the new row.
    pub(crate) fn rows(&self) -> [Option<&[Value]>; 2] {
        match self.event {
            TriggerEvent::Insert => [None, Some(&self.values)],
            TriggerEvent::Update => <[_; 2]>::from(self.values.split_at(self.values.len() / 2)).map(Some),
            TriggerEvent::Delete | TriggerEvent::Truncate => [Some(&self.values), None],
        }
    }
}
