//! Deferred constraints: which ones a transaction lets wait, and the doubts and trigger events that have to be
//! cleared before it commits.

use std::collections::{BTreeMap, BTreeSet};

use super::StatementContext;
use super::evaluate::execution_in;
use super::integrity::{ConstraintCheck, check_pending_limit};
use super::triggers::DeferredEvent;
use crate::cancel::{check_interrupt, yield_now};
use crate::catalog::{Catalog, Trigger};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::parse::TableName;
use crate::parse::ddl::Timing;
use crate::storage::Transaction;

/// Once a transaction keeps so many values, each statement checks its own and keeps only those without a parent.
const UNCHECKED_MAX: usize = 65_536;

/// What SET CONSTRAINTS has said; `true` is DEFERRED.
#[derive(Clone, Debug, Default)]
struct Modes {
    all: Option<bool>,
    by_id: BTreeMap<u32, bool>,
}

impl Modes {
    fn defers(&self, constraint: u32, timing: Timing) -> bool {
        let said = self.by_id.get(&constraint).copied().or(self.all);
        timing != Timing::NotDeferrable && said.unwrap_or(timing == Timing::InitiallyDeferred)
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
    /// Cleared ones stay, since going back to a savepoint may take back what cleared them.
    pending: Vec<Pending>,
    /// The number of its events and of the values in its doubts.
    size: usize,
    /// Places in `pending`: each is either open, or among those that were cleared, in that order.
    open: BTreeSet<usize>,
    cleared: Vec<usize>,
}

/// What a savepoint brings back.
pub(crate) struct DeferredMark {
    modes: Modes,
    pending: usize,
    size: usize,
    cleared: usize,
}

impl Deferred {
    pub(super) fn defers(&self, constraint_check: &ConstraintCheck, catalog: &Catalog) -> bool {
        let timing =
            constraint_check.constraint(catalog).map(|(_, constraint)| constraint.timing()).unwrap_or_default();
        self.modes.defers(constraint_check.constraint, timing)
    }

    /// Whether a doubt may wait, and can be kept whole.
    pub(super) fn can_queue_unchecked(&self, constraint_check: &ConstraintCheck, catalog: &Catalog) -> bool {
        self.defers(constraint_check, catalog) && self.size + constraint_check.values.len() <= UNCHECKED_MAX
    }

    pub(super) fn defers_trigger(&self, trigger: &Trigger) -> bool {
        trigger.constraint.is_some_and(|timing| self.modes.defers(trigger.id, timing))
    }

    pub(super) fn queue_check(&mut self, constraint_check: ConstraintCheck) -> Result<(), Error> {
        self.size += constraint_check.values.len();
        self.push(Pending::Check(constraint_check));
        check_pending_limit(self.size)
    }

    pub(super) fn queue_event(&mut self, event: DeferredEvent) -> Result<(), Error> {
        self.size += 1;
        self.push(Pending::Event(event));
        check_pending_limit(self.size)
    }

    fn push(&mut self, pending: Pending) {
        self.open.insert(self.pending.len());
        self.pending.push(pending);
    }

    fn open_checks(&self) -> impl Iterator<Item = (usize, &ConstraintCheck)> {
        self.open
            .iter()
            .filter_map(|at| if let Pending::Check(it) = &self.pending[*at] { Some((*at, it)) } else { None })
    }

    /// The open events from a place on.
    fn open_events(&self, from: usize) -> impl Iterator<Item = (usize, &DeferredEvent)> {
        let places = self.open.range(from..);
        places.filter_map(|at| if let Pending::Event(it) = &self.pending[*at] { Some((*at, it)) } else { None })
    }

    /// The ids of the tables with pending trigger events.
    pub(crate) fn tables_with_events(&self) -> BTreeSet<u32> {
        self.open_events(0).map(|(_, event)| event.table).collect()
    }

    /// Clears and returns the first event from a place on, among `all` or those that may not wait. It is cleared before
    /// it fires, because its trigger may run SET CONSTRAINTS.
    fn take_event(&mut self, from: usize, all: bool) -> Option<(usize, DeferredEvent)> {
        let due = self.open_events(from).find(|(_, event)| all || !self.modes.defers(event.trigger, event.timing));
        let (at, event) = due.map(|(at, event)| (at, event.clone()))?;
        self.clear(vec![at]);
        Some((at, event))
    }

    /// Returns to the state at the start of a transaction. Most transactions never leave it.
    pub(crate) fn reset(&mut self) {
        let Deferred { modes: Modes { all, by_id }, pending, size: _, open: _, cleared: _ } = self;
        // The other fields describe `pending`, whose memory a rollback to a savepoint keeps.
        if all.is_some() || !by_id.is_empty() || pending.capacity() > 0 {
            *self = Deferred::default();
        }
    }

    pub(crate) fn has_pending_checks(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether a constraint is still to be checked.
    pub(super) fn is_pending(&self, constraint: u32) -> bool {
        self.open_checks().any(|(_, constraint_check)| constraint_check.constraint == constraint)
    }

    fn clear(&mut self, places: Vec<usize>) {
        self.cleared.extend(places.into_iter().filter(|at| self.open.remove(at)));
    }

    pub(crate) fn mark(&self) -> DeferredMark {
        DeferredMark {
            modes: self.modes.clone(),
            pending: self.pending.len(),
            size: self.size,
            cleared: self.cleared.len(),
        }
    }

    pub(crate) fn restore(&mut self, mark: &DeferredMark) {
        self.pending.truncate(mark.pending);
        self.open.extend(self.cleared.drain(mark.cleared.min(self.cleared.len())..));
        drop(self.open.split_off(&mark.pending));
        (self.modes, self.size) = (mark.modes.clone(), mark.size);
    }
}

/// SET CONSTRAINTS; no names are ALL. Errors: 42704, 42809, and what does not hold of the constraints that may not wait any more.
pub(crate) async fn set_constraints(
    names: &[TableName],
    deferred: bool,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    if names.is_empty() {
        context.deferred().modes = Modes { all: Some(deferred), by_id: BTreeMap::new() };
    }
    let (catalog, path) = (&context.catalog, context.search_path()?);
    for TableName { schema, name, .. } in names {
        path.require_usage(catalog, schema.as_deref())?;
        let schemas = schema.clone().map_or_else(|| path.effective(catalog, true), |schema| vec![schema]);
        let mut found =
            schemas.iter().filter_map(|schema| Some(catalog.constraints_named(catalog.schema(schema)?.id, name)));
        let named = found.find(|named| !named.is_empty()).unwrap_or_default();
        if named.is_empty() {
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("constraint \"{name}\" does not exist")));
        }
        if deferred && named.iter().any(|constraint| constraint.timing() == Timing::NotDeferrable) {
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("constraint \"{name}\" is not deferrable")));
        }
        let ids = named.iter().flat_map(|constraint| catalog.with_inherited_constraints(constraint.id()));
        context.deferred().modes.by_id.extend(ids.map(|id| (id, deferred)));
    }
    run_deferred(false, context, transaction).await
}

/// Checks the pending values of children, and keeps those without a parent. DDL may change what they refer to.
pub(super) async fn narrow_checks(context: &StatementContext, transaction: &mut dyn Transaction) -> Result<(), Error> {
    let open: Vec<(usize, ConstraintCheck)> =
        context.deferred().open_checks().filter(|(_, it)| !it.of_parent).map(|(at, it)| (at, it.clone())).collect();
    let (mut places, mut joined) = (Vec::new(), BTreeMap::<u32, ConstraintCheck>::new());
    for (at, mut constraint_check) in open {
        places.push(at);
        let values = std::mem::take(&mut constraint_check.values);
        joined.entry(constraint_check.constraint).or_insert(constraint_check).values.extend(values);
    }
    let (before, mut left) =
        (joined.values().map(|constraint_check| constraint_check.values.len()).sum::<usize>(), Vec::new());
    for mut constraint_check in joined.into_values() {
        constraint_check.narrow(context, transaction).await?;
        left.extend((!constraint_check.values.is_empty()).then_some(constraint_check));
    }
    if left.iter().map(|constraint_check| constraint_check.values.len()).sum::<usize>() == before {
        return Ok(());
    }
    let mut deferred = context.deferred();
    deferred.clear(places);
    left.into_iter().try_for_each(|constraint_check| deferred.queue_check(constraint_check))
}

/// Fires `all` pending triggers or those that may not wait, including the ones that they queue in turn.
async fn fire_events(all: bool, context: &StatementContext, transaction: &mut dyn Transaction) -> Result<(), Error> {
    let mut next = context.deferred().take_event(0, all);
    if next.is_none() {
        return Ok(());
    }
    let mut run = execution_in(context)?;
    while let Some((at, event)) = next {
        check_interrupt()?;
        // An earlier trigger may have run DDL.
        run.context.catalog = transaction.catalog().read().await?;
        event.fire(&run, transaction).await?;
        if at.is_multiple_of(super::BATCH_ROWS) {
            yield_now().await;
        }
        next = context.deferred().take_event(at, all);
    }
    Ok(())
}

/// Clears `all` events and doubts, or those that may not wait. Errors: 23503, 23505, and those of triggers.
pub(crate) async fn run_deferred(
    all: bool,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    Box::pin(fire_events(all, context, transaction)).await?;
    // Those about one constraint together, since looking for children may take a scan.
    let mut due: BTreeMap<(u32, bool), ConstraintCheck> = BTreeMap::new();
    let mut places = Vec::new();
    {
        let deferred = context.deferred();
        for (at, constraint_check) in deferred.open_checks() {
            if !all && deferred.defers(constraint_check, &context.catalog) {
                continue;
            }
            places.push(at);
            let joined = due
                .entry((constraint_check.constraint, constraint_check.of_parent))
                .or_insert(ConstraintCheck { values: Vec::new(), ..*constraint_check });
            joined.values.extend_from_slice(&constraint_check.values);
        }
    }
    for mut constraint_check in due.into_values() {
        constraint_check.narrow(context, transaction).await?;
        constraint_check.report_violation(false, context, transaction).await?;
    }
    context.deferred().clear(places);
    Ok(())
}
