//! The AFTER triggers that wait for the end of a statement, and their transition tables.
//!
//! Row events and transition tables spill to disk.

use std::sync::Arc;

use super::{call, firing};
use crate::cancel::{check_interrupt, yield_now};
use crate::catalog::Table;
use crate::error::Error;
use crate::exec::dml::input_spool::InputSpool;
use crate::exec::query::Run;
use crate::exec::rows::BATCH_ROWS;
use crate::exec::spill::Spool;
use crate::logical::expression::RelationRows;
use crate::parse::ddl::TriggerEvent;
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// The changes of one kind to one table, by all parts of a statement: its main command, its data-modifying CTEs and its
/// referential actions.
struct ChangeSet {
    table: Arc<Table>,
    event: TriggerEvent,
    /// Whether its BEFORE STATEMENT triggers have fired. They never fire if the statement names only an ancestor.
    has_begun: bool,
    /// Whether a trigger uses the old and the new transition table.
    has_transitions: [bool; 2],
    /// The transition tables that have rows.
    transitions: [Option<Box<Spool>>; 2],
}

/// A change set that is complete.
struct FiringSet {
    table: Arc<Table>,
    event: TriggerEvent,
    transitions: [Option<Arc<dyn RelationRows>>; 2],
}

/// The AFTER STATEMENT triggers of one change set.
struct StatementEvent {
    /// The number of row events that fire before it.
    after_rows: usize,
    set: usize,
    triggers: Vec<usize>,
}

/// The queued events of a statement. Triggers are identified by their ordinals in their table.
#[derive(Default)]
pub(crate) struct TriggerQueue {
    sets: Vec<ChangeSet>,
    /// The row events. Each holds the old row if any, the new row if any, the triggers' ordinals, and an index into
    /// `sets`.
    rows: InputSpool,
    row_count: usize,
    statements: Vec<StatementEvent>,
}

fn number(index: usize) -> Value {
    Value::Int64(index as i64)
}

fn index(value: Option<&Value>) -> Result<usize, Error> {
    let number = value.and_then(Value::as_i64).ok_or_else(|| Error::internal("a queued trigger event is damaged"))?;
    Ok(number as usize)
}

impl TriggerQueue {
    /// Whether the statement has changed no table with triggers.
    pub(crate) fn is_unused(&self) -> bool {
        self.sets.is_empty()
    }

    /// Finds or adds the change set of this table and event, and returns its index.
    pub(super) fn change_set(&mut self, table: &Arc<Table>, event: TriggerEvent) -> usize {
        if let Some(set) = self.sets.iter().position(|set| set.table.id == table.id && set.event == event) {
            return set;
        }
        let triggers = || table.triggers.iter().filter(|trigger| trigger.events.contains(&event));
        let has_transitions =
            [triggers().any(|it| it.old_table.is_some()), triggers().any(|it| it.new_table.is_some())];
        let transitions = [None, None];
        self.sets.push(ChangeSet { table: table.clone(), event, has_begun: false, has_transitions, transitions });
        self.sets.len() - 1
    }

    /// Records that a part of the statement names this table. Returns whether no earlier part has named the table for
    /// this `event`.
    pub(super) fn begin(&mut self, table: &Arc<Table>, event: TriggerEvent) -> bool {
        let set = self.change_set(table, event);
        !std::mem::replace(&mut self.sets[set].has_begun, true)
    }

    /// Adds a changed row to the transition tables of a table.
    pub(super) fn capture(
        &mut self,
        table: &Arc<Table>,
        event: TriggerEvent,
        rows: [Option<&[Value]>; 2],
        run: &Run,
    ) -> Result<(), Error> {
        let set = self.change_set(table, event);
        let ChangeSet { has_transitions, transitions, .. } = &mut self.sets[set];
        for ((transition, is_used), row) in transitions.iter_mut().zip(*has_transitions).zip(rows) {
            if let Some(row) = row.filter(|_| is_used) {
                transition.get_or_insert_with(|| Box::new(Spool::new(run.spool_space()))).push(row.to_vec())?;
            }
        }
        Ok(())
    }

    /// Queues the row triggers with these ordinals.
    pub(super) fn push_row(
        &mut self,
        table: &Arc<Table>,
        event: TriggerEvent,
        rows: [Option<&[Value]>; 2],
        triggers: &[usize],
        run: &Run,
    ) -> Result<(), Error> {
        if triggers.is_empty() {
            return Ok(());
        }
        let set = self.change_set(table, event);
        let values = rows.into_iter().flatten().flatten().cloned();
        self.row_count += 1;
        self.rows.push(values.chain(triggers.iter().copied().chain([set]).map(number)).collect(), run)
    }

    /// Queues statement triggers. They fire once, after the last part that makes this kind of change to the table.
    pub(super) fn push_statement(&mut self, table: &Arc<Table>, event: TriggerEvent, mut triggers: Vec<usize>) {
        let set = self.change_set(table, event);
        if let Some(earlier) = self.statements.iter().position(|statement| statement.set == set) {
            triggers.extend(self.statements.remove(earlier).triggers);
            triggers.sort_unstable();
            triggers.dedup();
        }
        self.statements.push(StatementEvent { after_rows: self.row_count, set, triggers });
    }

    /// Fires the events in queue order. Deferred events move to the transaction's queue first, so that they precede any
    /// events that the immediate triggers cause.
    pub(crate) async fn fire(self, run: &Run, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let TriggerQueue { sets, rows, statements, .. } = self;
        let sets = Vec::from_iter(sets.into_iter().map(|set| FiringSet::new(set, run)));
        let is_deferred: Vec<Vec<bool>> = {
            let deferred = run.context.deferred();
            let of_set = |set: &FiringSet| set.table.triggers.iter().map(|it| deferred.defers_trigger(it)).collect();
            sets.iter().map(of_set).collect()
        };
        let mut batches = rows.into_batches();
        if is_deferred.iter().flatten().any(|is_deferred| *is_deferred) {
            batches.inspect(|rows| defer(rows, &sets, &is_deferred, run))?;
        }
        let (mut statements, mut fired) = (statements.into_iter().peekable(), 0usize);
        while let Some(rows) = batches.next_batch()? {
            for row in rows {
                while let Some(statement) = statements.next_if(|statement| statement.after_rows == fired) {
                    sets[statement.set].fire(&statement.triggers, [None, None], run, transaction).await?;
                }
                let RowEvent { set, rows, mut triggers } = RowEvent::decode(&row, &sets)?;
                triggers.retain(|ordinal| !is_deferred[set][*ordinal]);
                sets[set].fire(&triggers, rows, run, transaction).await?;
                fired += 1;
                if fired.is_multiple_of(BATCH_ROWS) {
                    yield_now().await;
                }
            }
        }
        for statement in statements {
            sets[statement.set].fire(&statement.triggers, [None, None], run, transaction).await?;
        }
        Ok(())
    }
}

struct RowEvent<'r> {
    set: usize,
    rows: [Option<&'r [Value]>; 2],
    triggers: Vec<usize>,
}

impl<'r> RowEvent<'r> {
    fn decode(row: &'r [Value], sets: &[FiringSet]) -> Result<RowEvent<'r>, Error> {
        let set = index(row.last())?;
        let (FiringSet { table, event, .. }, mut rest) = (&sets[set], &row[..row.len() - 1]);
        let rows = [TriggerEvent::Insert, TriggerEvent::Delete].map(|without| {
            let (taken, after) = rest.split_at(if *event == without { 0 } else { table.columns.len() });
            rest = after;
            (*event != without).then_some(taken)
        });
        Ok(RowEvent { set, rows, triggers: rest.iter().map(|ordinal| index(Some(ordinal))).collect::<Result<_, _>>()? })
    }
}

fn defer(rows: &[Row], sets: &[FiringSet], is_deferred: &[Vec<bool>], run: &Run) -> Result<(), Error> {
    check_interrupt()?;
    for row in rows {
        let RowEvent { set, rows, triggers } = RowEvent::decode(row, sets)?;
        let FiringSet { table, event, .. } = &sets[set];
        for ordinal in triggers.into_iter().filter(|ordinal| is_deferred[set][*ordinal]) {
            run.context.refuse_if_restricted("fire deferred trigger")?;
            run.context.deferred().queue_event((table, &table.triggers[ordinal]), *event, rows, &run.context)?;
        }
        quorate_budget::check()?;
    }
    Ok(())
}

impl FiringSet {
    fn new(ChangeSet { table, event, has_transitions, mut transitions, .. }: ChangeSet, run: &Run) -> FiringSet {
        let transitions = [0, 1].map(|side| {
            let rows = || transitions[side].take().map_or_else(|| Spool::new(run.spool_space()), |spool| *spool);
            has_transitions[side].then(rows).map(|rows| Arc::new(rows) as Arc<dyn RelationRows>)
        });
        FiringSet { table, event, transitions }
    }

    async fn fire(
        &self,
        triggers: &[usize],
        [old, new]: [Option<&[Value]>; 2],
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        for ordinal in triggers {
            check_interrupt()?;
            let trigger = &self.table.triggers[*ordinal];
            let mut firing = firing(&self.table, trigger, self.event, old, new);
            firing.old_table = trigger.old_table.as_ref().and(self.transitions[0].clone());
            firing.new_table = trigger.new_table.as_ref().and(self.transitions[1].clone());
            call(firing, run, transaction).await?;
        }
        Ok(())
    }
}
