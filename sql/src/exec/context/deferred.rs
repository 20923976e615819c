//! The constraint checks and trigger events that a transaction has deferred, and the modes of SET CONSTRAINTS.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::catalog::{Catalog, Constraint, Table, Trigger};
use crate::error::{Error, SqlState};
use crate::parse::ddl::{Timing, TriggerEvent};
use crate::value::Row;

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

#[derive(Debug)]
enum Pending {
    Check(ConstraintCheck),
    Event(DeferredEvent),
}

#[derive(Debug, Default)]
pub(crate) struct Deferred {
    modes: Modes,
    /// Completed entries stay, because a rollback to a savepoint can make them pending again.
    pending: Vec<Pending>,
    /// The number of events plus the number of values in checks.
    size: usize,
    /// The indexes of the entries of `pending` that are not completed yet. All other indexes are in `completed`, in the
    /// order of completion.
    open: BTreeSet<usize>,
    completed: Vec<usize>,
}

/// The state that a rollback to a savepoint restores.
pub(crate) struct DeferredMark {
    modes: Modes,
    pending: usize,
    size: usize,
    completed: usize,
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
        self.defers(constraint_check, catalog) && self.size + constraint_check.values.len() <= UNCHECKED_MAX
    }

    pub(crate) fn defers_trigger(&self, trigger: &Trigger) -> bool {
        trigger.constraint.is_some_and(|timing| self.modes.defers(trigger.id, timing))
    }

    pub(crate) fn queue_check(&mut self, constraint_check: ConstraintCheck) -> Result<(), Error> {
        self.size += constraint_check.values.len();
        self.push(Pending::Check(constraint_check));
        check_pending_limit(self.size)
    }

    pub(crate) fn queue_event(&mut self, event: DeferredEvent) -> Result<(), Error> {
        self.size += 1;
        self.push(Pending::Event(event));
        check_pending_limit(self.size)
    }

    fn push(&mut self, pending: Pending) {
        self.open.insert(self.pending.len());
        self.pending.push(pending);
    }

    pub(crate) fn open_checks(&self) -> impl Iterator<Item = (usize, &ConstraintCheck)> {
        self.open
            .iter()
            .filter_map(|index| if let Pending::Check(it) = &self.pending[*index] { Some((*index, it)) } else { None })
    }

    fn open_events(&self, from: usize) -> impl Iterator<Item = (usize, &DeferredEvent)> {
        let indexes = self.open.range(from..);
        indexes
            .filter_map(|index| if let Pending::Event(it) = &self.pending[*index] { Some((*index, it)) } else { None })
    }

    pub(crate) fn tables_with_events(&self) -> BTreeSet<u32> {
        self.open_events(0).map(|(_, event)| event.table).collect()
    }

    /// Takes the first open event from index `from` on. Deferred events count only if `all` is set. The event is marked
    /// as completed before it fires, so that a SET CONSTRAINTS in its trigger does not fire it again.
    pub(crate) fn take_event(&mut self, from: usize, all: bool) -> Option<(usize, DeferredEvent)> {
        let due = self.open_events(from).find(|(_, event)| all || !self.modes.defers(event.trigger, event.timing));
        let (index, event) = due.map(|(index, event)| (index, event.clone()))?;
        self.clear(vec![index]);
        Some((index, event))
    }

    /// Returns to the state at the start of a transaction. Most transactions never change that state.
    pub(crate) fn reset(&mut self) {
        let Deferred { modes: Modes { all, by_id }, pending, size: _, open: _, completed: _ } = self;
        // The ignored fields change only together with `pending`. Test the capacity of `pending` instead of its length,
        // because a rollback to a savepoint can empty it without freeing its memory.
        if all.is_some() || !by_id.is_empty() || pending.capacity() > 0 {
            *self = Deferred::default();
        }
    }

    pub(crate) fn has_pending_checks(&self) -> bool {
        !self.open.is_empty()
    }

    pub(crate) fn is_pending(&self, constraint: u32) -> bool {
        self.open_checks().any(|(_, constraint_check)| constraint_check.constraint == constraint)
    }

    /// Marks these entries of `pending` as completed.
    pub(crate) fn clear(&mut self, indexes: Vec<usize>) {
        self.completed.extend(indexes.into_iter().filter(|index| self.open.remove(index)));
    }

    pub(crate) fn mark(&self) -> DeferredMark {
        DeferredMark {
            modes: self.modes.clone(),
            pending: self.pending.len(),
            size: self.size,
            completed: self.completed.len(),
        }
    }

    pub(crate) fn restore(&mut self, mark: &DeferredMark) {
        self.pending.truncate(mark.pending);
        self.open.extend(self.completed.drain(mark.completed.min(self.completed.len())..));
        drop(self.open.split_off(&mark.pending));
        (self.modes, self.size) = (mark.modes.clone(), mark.size);
    }
}

/// The limit on the keys that a statement or a transaction keeps for later checks. Each takes about 100 bytes.
const PENDING_KEYS_MAX: usize = 5_000_000;

pub(crate) fn check_pending_limit(keys: usize) -> Result<(), Error> {
    if keys <= PENDING_KEYS_MAX {
        return Ok(());
    }
    let message = format!("more than {PENDING_KEYS_MAX} keys have pending constraint checks");
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Change the rows in several transactions."))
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
    /// The constraint and its table; `None` if it has been dropped.
    pub(crate) fn constraint<'c>(&self, catalog: &'c Catalog) -> Option<(&'c Table, Constraint<'c>)> {
        let table = catalog.table_by_id(self.table)?;
        Some((table, table.constraints().find(|constraint| constraint.id() == self.constraint)?))
    }
}

/// A deferred trigger event. DDL cannot change the table's columns while it is pending, so the event's `rows` stay
/// valid.
#[derive(Clone, Debug)]
pub(crate) struct DeferredEvent {
    pub table: u32,
    pub trigger: u32,
    pub timing: Timing,
    pub event: TriggerEvent,
    pub rows: Arc<[Option<Row>; 2]>,
}
