//! Writes through a partitioned table: one [`RowWriter`] for each leaf partition that the statement touches.
//!
//! One leaf is *current* at a time, and the rows passed to it are in its own column order. Row triggers are those of
//! the leaves. Statement triggers and transition tables are those of the table that the statement names.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::row_writer::{KeyCheck, RowWriter};
use super::statement_end::StatementEnd;
use super::triggers::{TriggerQueue, Triggers};
use crate::error::Error;
use crate::exec::query::Run;
use crate::key;
use crate::logical::partitions::{LeafTarget, Routing};
use crate::logical::target::Target;
use crate::parse::ddl::TriggerEvent;
use crate::storage::{TableAccess, Transaction};
use crate::value::{Row, Value};

/// The writer and the row triggers of one leaf.
pub(crate) struct LeafWriter {
    pub(crate) writer: RowWriter,
    pub(crate) triggers: Option<Box<Triggers>>,
}

/// The changes of one statement to the leaves of a partitioned table.
pub(crate) struct PartitionWriter {
    target: Arc<Target>,
    routing: Arc<Routing>,
    /// The trigger events that can occur in the leaves. An update that moves a row is a delete and an insert there.
    events: Vec<TriggerEvent>,
    statement_triggers: Option<Box<Triggers>>,
    pub(crate) queue: TriggerQueue,
    /// Whether the statement looks up every new key itself, instead of leaving duplicate detection to storage.
    checks_keys: bool,
    key_check: KeyCheck,
    /// The index of the current leaf; `None` before the first row, when `current` is only a placeholder.
    index: Option<usize>,
    pub(crate) current: LeafWriter,
    others: BTreeMap<usize, LeafWriter>,
    /// Whether a routine may run between two rows.
    pub(super) runs_between_rows: bool,
    /// Whether a trigger may fire before the last row has changed.
    pub(super) fires_early: bool,
}

/// The leaf with this index. Leaves are bound on first use, and shared by all executions of the plan.
pub(super) fn bind_leaf<'r>(routing: &'r Routing, index: usize, run: &Run) -> Result<&'r LeafTarget, Error> {
    routing.bound_leaf(index).map_or_else(|| run.context.binder().leaf_target(routing, index), Ok)
}

impl PartitionWriter {
    /// `None` unless `target` is partitioned. `key_check` applies only if there are no updates and no triggers.
    pub(crate) fn of(
        target: &Arc<Target>,
        events: &[TriggerEvent],
        key_check: KeyCheck,
        run: &Run,
    ) -> Result<Option<Box<PartitionWriter>>, Error> {
        let Some(routing) = target.routing.clone() else { return Ok(None) };
        let (statement_triggers, updates) =
            (Triggers::of(target, events, &run.context), events.contains(&TriggerEvent::Update));
        let events = if updates {
            vec![TriggerEvent::Insert, TriggerEvent::Update, TriggerEvent::Delete]
        } else {
            events.to_vec()
        };
        let mut leaf_triggers = Vec::new();
        for (index, _) in routing.tree.leaves.iter().enumerate().filter(|(_, leaf)| !leaf.triggers.is_empty()) {
            leaf_triggers.extend(Triggers::of(&bind_leaf(&routing, index, run)?.target, &events, &run.context));
        }
        let all = || leaf_triggers.iter().chain(&statement_triggers);
        // An update checks its keys, so that a row which moves to another partition cannot overwrite a row there that
        // the statement has yet to change.
        let checks_keys = updates || all().any(|triggers| triggers.need_changed_rows());
        Ok(Some(Box::new(PartitionWriter {
            runs_between_rows: leaf_triggers.iter().any(|triggers| triggers.may_run_between_rows()),
            fires_early: all().any(|triggers| triggers.may_fire_early()),
            key_check: if checks_keys || all().next().is_some() { KeyCheck::Statement } else { key_check },
            checks_keys,
            current: LeafWriter { writer: RowWriter::new(target.clone(), KeyCheck::Storage), triggers: None },
            target: target.clone(),
            routing,
            events,
            statement_triggers,
            queue: TriggerQueue::default(),
            index: None,
            others: BTreeMap::new(),
        })))
    }

    /// Fires the BEFORE STATEMENT triggers, unless they have fired.
    pub(crate) async fn begin(&mut self, run: &Run, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let Some(triggers) = &mut self.statement_triggers else { return Ok(()) };
        triggers.begin_in(&mut self.queue, run, transaction).await
    }

    /// The index of the leaf for a whole row of the named table. Errors: 23514.
    pub(super) fn route(&self, row: &[Value], run: &Run) -> Result<usize, Error> {
        self.target.check_partition(&run.scope(), row)?;
        self.routing.tree.route(&run.scope(), row)
    }

    /// The index of the leaf that stores the row with this key.
    pub(super) fn leaf_of_key(&self, row_key: &[u8]) -> Result<usize, Error> {
        let stores = |leaf: &usize| Some(self.routing.tree.leaves[*leaf].storage_id) == key::storage_id(row_key);
        let found = self.index.into_iter().chain(0..self.routing.tree.leaves.len()).find(stores);
        found.ok_or_else(|| Error::internal("a row of a partitioned table is in none of its partitions"))
    }

    /// Makes a leaf the current one. Errors: those of binding it, and 40001 if DDL has changed it.
    pub(super) async fn enter(
        &mut self,
        index: usize,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if self.index == Some(index) {
            return Ok(());
        }
        let entered = match self.others.remove(&index) {
            Some(entered) => entered,
            None => Box::pin(self.open(index, run, transaction)).await?,
        };
        let left = std::mem::replace(&mut self.current, entered);
        self.others.extend(self.index.replace(index).map(|previous| (previous, left)));
        Ok(())
    }

    async fn open(&mut self, index: usize, run: &Run, transaction: &mut dyn Transaction) -> Result<LeafWriter, Error> {
        if run.plan.defers_partitions {
            let leaf = &self.routing.tree.leaves[index..=index];
            if !transaction.table_locks().try_acquire_tables(leaf, TableAccess::Write)
                && transaction.table_locks().acquire_tables(leaf, TableAccess::Write).await?
            {
                return Err(Error::serialization_failure("a partition was changed by a concurrent transaction"));
            }
            transaction.catalog().uses_table(&leaf[0]);
        }
        let target = &bind_leaf(&self.routing, index, run)?.target;
        let mut writer = RowWriter::new(target.clone(), self.key_check);
        if self.checks_keys {
            writer.check_all_keys();
        }
        if self.events.len() > 1 {
            writer.allow_mixed_changes();
        }
        let triggers = Triggers::of(target, &self.events, &run.context);
        Ok(LeafWriter { writer, triggers: triggers.inspect(|triggers| triggers.register_in(&mut self.queue)) })
    }

    pub(crate) fn leaf(&self) -> &LeafTarget {
        let leaf = self.index.and_then(|index| self.routing.bound_leaf(index));
        leaf.expect("a leaf is entered, which binds it, before its rows are handled")
    }

    /// Queues the AFTER ROW triggers of the current leaf.
    pub(super) async fn after_row(
        &mut self,
        rows: [Option<&[Value]>; 2],
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let Some(triggers) = &self.current.triggers else { return Ok(()) };
        // Unlike in PostgreSQL, a child table can have row triggers with transition tables. Those tables hold only the
        // child's rows.
        if triggers.has_row_transitions() && self.leaf().target.table.id != self.target.table.id {
            triggers.capture(&mut self.queue, rows, run)?;
        }
        triggers.queue_row_triggers(&mut self.queue, rows, run, transaction).await
    }

    /// Adds the old and the new row, in the column order of the named table, to its transition tables.
    pub(super) fn capture(&mut self, rows: [Option<&[Value]>; 2], run: &Run) -> Result<(), Error> {
        self.statement_triggers.as_ref().map_or(Ok(()), |triggers| triggers.capture(&mut self.queue, rows, run))
    }

    /// Inserts a row of COPY. Returns `false` if a trigger skips it.
    pub(super) async fn copy_row(
        &mut self,
        row: Row,
        has_effects: bool,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<bool, Error> {
        self.enter(self.route(&row, run)?, run, transaction).await?;
        let mut row = self.leaf().to_leaf(row);
        if let Some(triggers) = &self.current.triggers
            && !triggers.before_row(None, Some(&mut row), run, transaction).await?
        {
            return Ok(false);
        }
        self.current.writer.change(None, Some(&mut row), &run.context, transaction).await?;
        if has_effects || self.runs_between_rows {
            self.current.writer.write_buffered(transaction).await?;
        }
        self.after_row([None, Some(&row)], run, transaction).await?;
        if self.statement_triggers.is_some() {
            self.capture([None, Some(&self.leaf().to_ancestor(&row))], run)?;
        }
        Ok(true)
    }

    /// Writes the buffered rows of all leaves, and adds their constraint checks and all AFTER triggers to `end`.
    pub(crate) async fn finish(
        mut self,
        end: &mut StatementEnd,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if let Some(index) = self.index {
            self.others.insert(index, self.current);
        }
        for leaf in self.others.values_mut() {
            let changed = leaf.writer.finish_part(&run.context, transaction).await?;
            end.add_part(changed, None, run, transaction).await?;
        }
        if let Some(triggers) = &mut self.statement_triggers {
            triggers.end_in(&mut self.queue, run, transaction).await?;
        }
        end.queue = self.queue;
        Ok(())
    }
}
