//! Referential actions on the children of removed keys: CASCADE, SET NULL, SET DEFAULT and RESTRICT.
//!
//! Cascades run in rounds. Each round finds the children of all foreign keys before it changes any, and writes each row
//! once. Foreign keys may share columns, so one action could otherwise mistake a value written by another action for a
//! reference to a different parent.
//!
//! The children's [`triggers`] fire as for an UPDATE or DELETE by each foreign key, and share the statement's queue. If
//! a BEFORE trigger keeps a child whose parent was removed, the statement fails with 23503.

mod moves;
mod triggers;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;

use self::moves::MovedRows;
use self::triggers::ActionTriggers;
use super::children::{SearchPurpose, children, spooled_key};
use super::integrity::{PendingConstraintChecks, still_referenced_error, whole_rows};
use super::parent_keys::{Parents, spill_space};
use super::row_writer::{KeyCheck, RowWriter};
use super::triggers::{TriggerQueue, already_modified};
use crate::cast::{Cast, CastContext, resolve_cast};
use crate::catalog::{Catalog, Link, Table};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::query::Run;
use crate::exec::query::evaluate::StoredEvaluator;
use crate::exec::query::fetch_size::rows_at_once;
use crate::exec::query::source::{FoundRow, fetch};
use crate::exec::spill::{SortedRows, Sorter, SpillContext as _, SpoolSpace, StatementSpace};
use crate::key::encode_key;
use crate::logical::expression::{Expr, Scope};
use crate::logical::query::SortKey;
use crate::logical::target::Target;
use crate::parse::ddl::{Action, TriggerEvent};
use crate::storage::{Placement, ReadMode, RowLock, Transaction, WriteMark};
use crate::value::{Row, Value};

/// Shorter cascades are not checked for cycles, because the check takes memory for every key.
const ROUNDS_BEFORE_CYCLE_CHECK: u32 = 64;
/// The most keys that the check remembers. Each takes about 100 bytes.
const CYCLE_CHECK_KEYS_MAX: usize = 5_000_000;

/// The statement whose referential actions fire triggers, and its trigger queue.
pub(crate) type TriggerContext<'a> = (&'a Run, &'a mut TriggerQueue);

/// Detects updates that cascade forever, as when two self-referencing rows swap their keys.
#[derive(Default)]
pub(crate) struct CycleDetector {
    rounds: u32,
    /// The key changes so far, each with the id of its foreign key.
    seen: HashSet<(u32, Row)>,
}

impl CycleDetector {
    pub(super) fn next_round(&mut self) {
        self.rounds = self.rounds.saturating_add(1);
    }

    /// Fails with 54000 if a key has changed in the same way before.
    pub(super) fn refuse_cycle(&mut self, Link { key, .. }: Link<'_>, updated: Parents<'_>) -> Result<(), Error> {
        let mut position = 0;
        while self.rounds > ROUNDS_BEFORE_CYCLE_CHECK
            && let Some(batch) = updated.next_batch(&mut position)?
        {
            if !batch.iter().all(|parent| self.seen.insert((key.id, parent.clone()))) {
                let message = format!("the update cascades in a cycle through foreign key \"{}\"", key.name);
                return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                    .with_hint("Update the keys to unused temporary values first, and then to their final values."));
            }
            if self.seen.len() > CYCLE_CHECK_KEYS_MAX {
                let message = format!("a deep cascade has changed more than {CYCLE_CHECK_KEYS_MAX} keys");
                return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                    .with_hint("Change the rows in several statements."));
            }
        }
        Ok(())
    }
}

/// The action of one foreign key for a set of parents, which were either all deleted or all updated.
#[derive(Clone, Copy)]
pub(crate) struct Step<'c> {
    pub link: Link<'c>,
    pub action: Action,
    pub is_update: bool,
}

struct ColumnAssignment {
    /// The column's ordinal in the foreign key.
    part: usize,
    position: usize,
    cast: Cast,
    default: Expr,
}

impl<'c> Step<'c> {
    /// The table that the step's foreign key was declared on: the child, or a partitioned table above it.
    fn declaring_table(&self, catalog: &'c Catalog) -> &'c Table {
        moves::declaring_ancestor(self.link, catalog).map_or(self.link.child, |ancestor| &**ancestor)
    }

    /// The kind of change that the step makes to children.
    fn event(&self) -> Option<TriggerEvent> {
        match (self.action, self.is_update) {
            (Action::NoAction | Action::Restrict, _) => None,
            (Action::Cascade, false) => Some(TriggerEvent::Delete),
            _ => Some(TriggerEvent::Update),
        }
    }

    /// The ids of the columns that the step sets, with their ordinals in the foreign key.
    fn columns(&self) -> impl Iterator<Item = (usize, &usize)> {
        let key = self.link.key;
        let all = self.is_update || key.set_on_delete.is_empty();
        key.columns.iter().enumerate().filter(move |(_, id)| all || key.set_on_delete.contains(id))
    }

    /// The positions of the columns that the step updates.
    fn assigned(&self) -> Vec<usize> {
        let updated = self.columns().filter(|_| self.event() == Some(TriggerEvent::Update));
        updated.map(|(_, id)| self.link.child.position(*id)).collect()
    }

    fn assignments(&self, context: &StatementContext) -> Result<Vec<ColumnAssignment>, Error> {
        let Link { child, key, parent, .. } = self.link;
        // As in PostgreSQL, SET DEFAULT takes the defaults of the table that the foreign key was declared on.
        let declaring = self.declaring_table(&context.catalog);
        self.columns()
            .map(|(part, id)| {
                let position = child.position(*id);
                let cast =
                    resolve_cast(&parent.layout[key.referenced[part]], &child.layout[*id], CastContext::Assignment)?;
                let default =
                    context.binder().default_of(declaring, declaring.find_column(&child.columns[position].name)?)?;
                Ok(ColumnAssignment { part, position, cast, default })
            })
            .collect()
    }
}

/// A row that a step applies to.
struct Child {
    key: Bytes,
    step: usize,
    /// The key that its parent has lost.
    old: Row,
    /// Its parent's new key; empty if the parent was deleted.
    new: Row,
}

/// Reads the children of a round in the order of their keys.
struct SortedChildren {
    sorted: SortedRows,
    /// The first child of the next chunk.
    next: Option<Child>,
}

impl SortedChildren {
    /// The children of up to `rows_max` rows. A row is listed once for each step that applies to it.
    fn next_chunk(&mut self, steps: &[Step<'_>], rows_max: usize) -> Result<Vec<Child>, Error> {
        let mut chunk = Vec::from_iter(self.next.take());
        let mut rows = chunk.len();
        while let Some(mut row) = self.sorted.next_row()? {
            let (key, step) = (spooled_key(&row)?, row[1].as_i64().unwrap_or_default() as usize);
            let new = row.split_off(2 + steps[step].link.key.columns.len());
            let child = Child { key, step, old: row.split_off(2), new };
            rows += usize::from(chunk.last().is_none_or(|last| last.key != child.key));
            if rows > rows_max {
                self.next = Some(child);
                break;
            }
            chunk.push(child);
        }
        Ok(chunk)
    }
}

/// The steps of one round for one child table, with the rows that they apply to.
pub(crate) struct Actions<'c> {
    steps: Vec<Step<'c>>,
    /// Each child's key, the index of its step, and its parent.
    children: Sorter,
    count: usize,
    space: StatementSpace,
}

impl<'c> Actions<'c> {
    pub(super) fn new(context: &StatementContext) -> Actions<'c> {
        let children = Sorter::new(vec![SortKey::ascending(0)]);
        Actions { steps: Vec::new(), children, count: 0, space: spill_space(context) }
    }

    /// Finds the children of a step. Errors: 23503.
    pub(super) async fn add(
        &mut self,
        step: Step<'c>,
        parents: Parents<'_>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        // RESTRICT tolerates children that earlier steps remove, and those steps remove at most the children that they
        // have found. If RESTRICT finds one child more than that, the constraint is certainly violated.
        let enough = (step.action == Action::Restrict).then_some(self.count + 1);
        let purpose = match enough {
            Some(enough) => SearchPurpose::Restrict { enough, is_from_parent: true },
            None => SearchPurpose::Change { deletes: step.event() == Some(TriggerEvent::Delete) },
        };
        let number = self.steps.len() as i64;
        let mut keep = |child: &[u8], parent: &[Value]| {
            self.children.push([&[Value::Bytes(child.into()), Value::Int64(number)], parent].concat(), &self.space)
        };
        let found = children(step.link, parents, purpose, &mut keep, context, transaction).await?;
        // Keep a step without children if its table has triggers: statement triggers fire even if no row changes, and
        // UPDATE OF considers the columns of all steps.
        if found.count == 0 && step.declaring_table(&context.catalog).triggers.is_empty() {
            return Ok(());
        }
        if let Some((_, key)) = found.first.filter(|_| enough.is_some_and(|enough| found.count >= enough)) {
            return Err(still_referenced_error(step.link, &key));
        }
        self.count += found.count;
        self.steps.push(step);
        Ok(())
    }

    /// Deletes or updates the children, and returns the checks that this requires; `None` if there is no step. Rows
    /// that leave their partition are added to `moved`.
    pub(crate) async fn execute(
        self,
        moved: &mut Vec<MovedRows>,
        firing: Option<TriggerContext<'_>>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<PendingConstraintChecks>, Error> {
        let Some(table) = self.steps.first().map(|step| step.link.child) else { return Ok(None) };
        let access = whole_rows(table, context)?;
        if self.steps.iter().any(|step| step.action == Action::SetDefault) {
            context.session_state.sequences.invalidate_epochs();
        }
        let target = context.binder().target(access.table.clone())?;
        let mut children = SortedChildren { sorted: self.children.finish()?, next: None };
        let has_fired = firing.as_ref().is_some_and(|(_, queue)| !queue.is_unused());
        let triggers = match firing {
            Some(firing) => Box::pin(ActionTriggers::begin(firing, &target, &self.steps, transaction)).await?,
            None => None,
        };
        // Triggers may have changed children since they were found.
        let may_be_stale = has_fired || triggers.is_some();
        let mut changes = ChildChanges {
            table,
            steps: &self.steps,
            assignments: self.steps.iter().map(|step| step.assignments(context)).collect::<Result<_, _>>()?,
            writer: RowWriter::new(target.clone(), KeyCheck::Statement),
            evaluator: StoredEvaluator::default(),
            unchanged: Vec::new(),
            triggers,
            target: &target,
            moved: BTreeMap::new(),
            // All moves of a round share one work memory.
            moved_space: moved.first().map_or(self.space.spool_space(), |first| &first.space).clone(),
        };
        let deletes = |child: &Child| self.steps[child.step].event() == Some(TriggerEvent::Delete);
        let rows_max = rows_at_once(table, self.count, context);
        while let Some(listed) = Some(children.next_chunk(&self.steps, rows_max)?).filter(|listed| !listed.is_empty()) {
            let chunk: Vec<&[Child]> = listed.chunk_by(|a, b| a.key == b.key).collect();
            let keys = chunk
                .iter()
                .map(|row| Ok((Placement::of_key(table, &row[0].key)?, row[0].key.clone())))
                .collect::<Result<Vec<_>, Error>>()?;
            transaction.marks().read_as_of(None);
            let lock = RowLock::for_change(chunk.iter().any(|row| row.iter().any(deletes)));
            let locked = fetch(&access, &keys, ReadMode::Lock(lock), transaction).await?;
            if locked.len() != chunk.len() && !may_be_stale {
                return Err(Error::serialization_failure("could not serialize access due to concurrent delete"));
            }
            let runs_between = changes.triggers.as_ref().is_some_and(ActionTriggers::may_run_between_rows);
            let guard =
                MarkGuard { mark: runs_between.then(|| transaction.marks().mark(&[table.storage_id])), transaction };
            let mut rest = chunk.iter();
            for old in &locked {
                let Some(steps) = rest.find(|steps| steps[0].key == old.key) else { break };
                changes.change(old, steps, may_be_stale, guard.mark, context, guard.transaction).await?;
            }
            drop(guard);
            crate::cancel::yield_now().await;
        }
        let mut pending_checks = changes.writer.flush(transaction).await?;
        changes.unchanged.into_iter().for_each(|(key, values)| pending_checks.note_values(key, values));
        if let Some(triggers) = changes.triggers {
            Box::pin(triggers.end(transaction)).await?;
        }
        moved.extend(changes.moved.into_values());
        Ok(Some(pending_checks))
    }
}

/// Holds a write mark until the guard is dropped. The mark detects child rows that a BEFORE trigger has written.
struct MarkGuard<'a> {
    transaction: &'a mut dyn Transaction,
    mark: Option<WriteMark>,
}

impl Drop for MarkGuard<'_> {
    fn drop(&mut self) {
        if let Some(mark) = self.mark {
            self.transaction.marks().drop_mark(mark);
        }
    }
}

/// Applies the steps of one round to the rows of one table.
struct ChildChanges<'a, 't> {
    table: &'a Table,
    steps: &'a [Step<'a>],
    /// The assignments of each step.
    assignments: Vec<Vec<ColumnAssignment>>,
    writer: RowWriter,
    evaluator: StoredEvaluator,
    /// The foreign key values that an action left unchanged, each with its constraint's id. They are checked again.
    unchanged: Vec<(u32, Row)>,
    triggers: Option<ActionTriggers<'t>>,
    target: &'a Target,
    /// The rows that have left this partition, by the id of the ancestor that routes them.
    moved: BTreeMap<u32, MovedRows>,
    moved_space: Arc<SpoolSpace>,
}

/// The index of a step that has changed a row, and the row before that change.
type RowVersion = (usize, Row);

impl ChildChanges<'_, '_> {
    /// Changes one row. If `may_be_stale` is set, a step applies only if the row still references that step's parent.
    async fn change(
        &mut self,
        old: &FoundRow,
        children: &[Child],
        may_be_stale: bool,
        mark: Option<WriteMark>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let (table, steps) = (self.table, self.steps);
        // The row's intermediate versions are kept only if there are triggers.
        let (mut new, mut applied, mut versions) = (Some(old.row.clone()), Vec::new(), Vec::<RowVersion>::new());
        for child in children {
            let (step, Some(row)) = (&steps[child.step], &mut new) else { break };
            let reference = table.column_values(&step.link.key.columns, &old.row);
            if may_be_stale && encode_key(0, &reference)? != encode_key(0, &child.old)? {
                continue;
            }
            if !versions.is_empty() {
                self.writer.generate(row, context)?;
            }
            // As in PostgreSQL, skip the row if an earlier step has changed its reference.
            if table.column_values(&step.link.key.columns, row) != reference {
                continue;
            }
            applied.push((step, reference));
            let before = self.triggers.is_some().then(|| row.clone());
            if !self.apply(child, row, context, transaction).await? {
                new = None;
            }
            let Some((triggers, before)) = self.triggers.as_mut().zip(before) else { continue };
            if let Some(mark) = mark {
                if transaction.marks().written_since(mark, &old.key)? {
                    return Err(already_modified("updated"));
                }
                if !Box::pin(triggers.before_row(child.step, &before, new.as_mut(), transaction)).await? {
                    new = Some(before);
                    continue;
                }
                if transaction.marks().written_since(mark, &old.key)? {
                    return Err(already_modified(if new.is_some() { "updated" } else { "deleted" }));
                }
            }
            versions.push((child.step, before));
        }
        // The row may still reference the removed key: a trigger may have kept the old value, or the cast to the
        // child's type may have rounded the new key to the old one. Such references are checked again.
        let is_changed = if self.triggers.is_some() { !versions.is_empty() } else { !applied.is_empty() };
        let ancestor = applied.iter().find_map(|(step, _)| moves::declaring_ancestor(step.link, &context.catalog));
        for (step, reference) in applied {
            let key = step.link.key;
            if new.as_ref().is_some_and(|row| table.column_values(&key.columns, row) == reference) {
                self.unchanged.extend((step.action != Action::SetDefault).then_some((key.id, reference)));
            }
        }
        if !is_changed {
            return Ok(());
        }
        if let Some((ancestor, row)) = ancestor.zip(new.as_mut()) {
            self.writer.generate(row, context)?;
            if !self.target.partition_constraint.contains(&Scope::of(context), row)? {
                let new = std::mem::take(row);
                return Box::pin(self.move_out(old, new, versions, ancestor, context, transaction)).await;
            }
        }
        self.writer.change(Some(old), new.as_deref_mut(), context, transaction).await?;
        if mark.is_some() {
            self.writer.write_buffered(transaction).await?;
        }
        if versions.is_empty() {
            Ok(())
        } else {
            Box::pin(self.after_row(&versions, new.as_deref(), transaction)).await
        }
    }

    /// Carries out one step on a row in memory. Returns `false` if it deletes the row.
    async fn apply(
        &mut self,
        child: &Child,
        row: &mut [Value],
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<bool, Error> {
        let Step { link, action, is_update } = self.steps[child.step];
        match (action, is_update) {
            (Action::Restrict, _) => return Err(still_referenced_error(link, &child.old)),
            (Action::Cascade, false) => return Ok(false),
            _ => {}
        }
        for ColumnAssignment { part, position, cast, default } in &self.assignments[child.step] {
            row[*position] = match action {
                Action::Cascade => cast.apply(context, child.new[*part].clone())?,
                Action::SetDefault => self.evaluator.value(default, &[], context, transaction).await?,
                _ => Value::Null,
            };
        }
        Ok(true)
    }

    /// Queues the AFTER triggers for the change from each version of a row to the next, and finally to `last`.
    async fn after_row(
        &mut self,
        versions: &[RowVersion],
        last: Option<&[Value]>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let Some(triggers) = &mut self.triggers else { return Ok(()) };
        for (index, (step, old)) in versions.iter().enumerate() {
            let rows = [Some(&old[..]), versions.get(index + 1).map(|(_, next)| &next[..]).or(last)];
            triggers.after_row(*step, rows, transaction).await?;
            triggers.capture(*step, rows)?;
        }
        Ok(())
    }

    /// Deletes a row that now belongs in another partition of `ancestor`, and keeps it for [`MovedRows::insert`].
    /// Triggers attribute the move to the last step.
    async fn move_out(
        &mut self,
        old: &FoundRow,
        new: Row,
        mut versions: Vec<RowVersion>,
        ancestor: &Arc<Table>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let last = versions.pop();
        if let Some((triggers, (step, row))) = self.triggers.as_mut().zip(last.as_ref())
            && !triggers.before_row(*step, row, None, transaction).await?
        {
            // The row keeps its references, which are checked again.
            let keys = self.steps.iter().map(|step| step.link.key);
            self.unchanged.extend(keys.map(|key| (key.id, self.table.column_values(&key.columns, &old.row))));
            return Ok(());
        }
        self.writer.change(Some(old), None, context, transaction).await?;
        self.writer.write_move_tombstone(old, context, transaction).await?;
        self.writer.note_move(&old.row, &new, context)?;
        self.after_row(&versions, last.as_ref().map(|(_, row)| &row[..]), transaction).await?;
        if let Some((triggers, (step, row))) = self.triggers.as_mut().zip(last.as_ref()) {
            triggers.after_row(*step, [Some(row), None], transaction).await?;
        }
        let rows = match self.moved.entry(ancestor.id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(MovedRows::new(self.table, ancestor.clone(), &self.moved_space)?),
        };
        rows.push(last.as_ref().map(|(_, row)| &row[..]), &new)
    }
}
