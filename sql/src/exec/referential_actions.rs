//! What foreign keys do to the children of keys that have gone: CASCADE, SET NULL, SET DEFAULT and RESTRICT.
//!
//! Cascades go in rounds. In each, the children of all foreign keys are found before any is changed, and a row is changed once. Foreign keys may share columns, and
//! what one has written there the next would take for a reference to another parent.
//!
//! The children's triggers fire as for an UPDATE or DELETE, and share the statement's queue. A BEFORE trigger cannot
//! keep a child whose parent has gone: that is 23503.

mod moves;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;

use self::moves::MovedRows;
use super::children::{Purpose, children};
use super::evaluate::StoredEvaluator;
use super::integrity::{Gone, Obligations, admit_kept, still_referenced, whole_rows};
use super::row_writer::{KeyCheck, RowWriter};
use super::source::{Found, KEYS_AT_ONCE, fetch};
use super::triggers::{TriggerQueue, Triggers, already_modified};
use super::{Run, StatementContext};
use crate::cast::{Cast, CastContext, resolve_cast};
use crate::catalog::{Link, Table};
use crate::error::{Error, SqlState};
use crate::key::encode_key;
use crate::logical::expression::{Expr, Scope};
use crate::logical::target::Target;
use crate::parse::ddl::{Action, TriggerEvent};
use crate::storage::{Placement, ReadMode, RowLock, Transaction, WriteMark};
use crate::value::{Row, Value};

/// Cascades of fewer rounds are not looked at for circles, which would take memory for every key.
const ROUNDS_TRUSTED: u32 = 64;

/// The statement whose referential actions fire triggers, and its queue.
pub(super) type Firing<'a> = (&'a Run, &'a mut TriggerQueue);

/// Finds updates that cascade for ever, as when two keys that refer to themselves change places.
#[derive(Default)]
pub(super) struct Circles {
    rounds: u32,
    /// By foreign key.
    seen: HashSet<(u32, Gone)>,
}

impl Circles {
    pub(super) fn next_round(&mut self) {
        self.rounds = self.rounds.saturating_add(1);
    }

    /// 54000 if a key has changed in the same way before.
    pub(super) fn refuse_repeated(&mut self, Link { key, .. }: Link<'_>, updated: &[Gone]) -> Result<(), Error> {
        if self.rounds > ROUNDS_TRUSTED && !updated.iter().all(|gone| self.seen.insert((key.id, gone.clone()))) {
            let message = format!("the update cascades in a cycle through foreign key \"{}\"", key.name);
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("Update the keys to unused temporary values first, and then to their final values."));
        }
        admit_kept(self.seen.len())
    }
}

/// The action of one foreign key for some parents, which were all deleted or all updated.
pub(super) struct Step<'c> {
    pub link: Link<'c>,
    pub action: Action,
    /// The keys that have gone.
    pub old: Vec<Row>,
    /// Those that their rows have instead.
    pub new: Vec<Option<Row>>,
}

/// A column that a step sets.
struct Setting {
    /// Its place in the foreign key.
    part: usize,
    position: usize,
    cast: Cast,
    default: Expr,
}

impl Step<'_> {
    /// The change that it makes to children.
    fn event(&self) -> Option<TriggerEvent> {
        match (self.action, &self.new[0]) {
            (Action::Refuse | Action::Restrict, _) => None,
            (Action::Cascade, None) => Some(TriggerEvent::Delete),
            _ => Some(TriggerEvent::Update),
        }
    }

    /// The ids of the columns that it sets, with their ordinals in the foreign key.
    fn columns(&self) -> impl Iterator<Item = (usize, &usize)> {
        let key = self.link.key;
        let all = self.new[0].is_some() || key.set_on_delete.is_empty();
        key.columns.iter().enumerate().filter(move |(_, id)| all || key.set_on_delete.contains(id))
    }

    fn settings(&self, context: &StatementContext) -> Result<Vec<Setting>, Error> {
        let Link { child, key, parent, .. } = self.link;
        // As in PostgreSQL, SET DEFAULT takes the defaults of the table that the foreign key was declared on.
        let declaring = moves::declaring_ancestor(self.link, &context.catalog).map_or(child, |ancestor| &**ancestor);
        self.columns()
            .map(|(part, id)| {
                let position = child.position(*id);
                let cast =
                    resolve_cast(&parent.layout[key.referenced[part]], &child.layout[*id], CastContext::Assignment)?;
                let default =
                    context.binder().default_of(declaring, declaring.find_column(&child.columns[position].name)?)?;
                Ok(Setting { part, position, cast, default })
            })
            .collect()
    }
}

/// A row that a step applies to.
struct Child {
    key: Bytes,
    step: usize,
    /// The place of its parent among those of the step.
    parent: usize,
}

/// What is to be done to the rows of one table.
#[derive(Default)]
pub(super) struct Actions<'c> {
    steps: Vec<Step<'c>>,
    children: Vec<Child>,
}

impl<'c> Actions<'c> {
    /// Finds the children of a step. Errors: 23503, 54000.
    pub(super) async fn add(
        &mut self,
        step: Step<'c>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        // Earlier steps may take so many out of its way.
        let enough = (step.action == Action::Restrict).then(|| self.children.len() + 1);
        let purpose = match enough {
            Some(enough) => Purpose::Refuse { enough, of_parent: true },
            None => Purpose::Change { deletes: step.event() == Some(TriggerEvent::Delete) },
        };
        let found = children(step.link, &step.old, purpose, context, transaction).await?;
        // Statement triggers fire even without children.
        if found.is_empty() && step.link.child.triggers.is_empty() {
            return Ok(());
        }
        if let Some((_, first)) = found.first().filter(|_| enough.is_some_and(|enough| found.len() >= enough)) {
            return Err(still_referenced(step.link, &step.old[*first]));
        }
        let number = self.steps.len();
        self.children.extend(found.into_iter().map(|(key, parent)| Child { key, step: number, parent }));
        self.steps.push(step);
        admit_kept(self.children.len())
    }

    /// Deletes or changes the children. Gives what follows from that; `None` if there are none. Those that leave their
    /// partition are added to `moved`.
    pub(super) async fn carry_out(
        mut self,
        moved: &mut Vec<MovedRows>,
        mut firing: Option<Firing<'_>>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<Obligations>, Error> {
        let Some(table) = self.steps.first().map(|step| step.link.child) else { return Ok(None) };
        let access = whole_rows(table, context)?;
        if self.steps.iter().any(|step| step.action == Action::SetDefault) {
            context.remembered.numbers.forget_epochs();
        }
        let target = context.binder().target(access.table.clone())?;
        let mut children = std::mem::take(&mut self.children);
        let mut changes = ChildChanges {
            table,
            steps: &self.steps,
            settings: self.steps.iter().map(|step| step.settings(context)).collect::<Result<_, _>>()?,
            writer: RowWriter::new(target.clone(), KeyCheck::Statement),
            evaluator: StoredEvaluator::default(),
            unchanged: Vec::new(),
            triggers: None,
            target: &target,
            moved: BTreeMap::new(),
            delete_triggers: None,
        };
        let all_assigned = assigned(table, &mut self.steps.iter());
        if let Some((run, _)) = firing.as_ref().filter(|_| table.parent.is_some()) {
            changes.delete_triggers = Triggers::of(&target, &[TriggerEvent::Delete], context).map(|it| (*run, it));
        }
        if let Some((run, queue)) = &mut firing
            && let Some(mut triggers) = Triggers::of(&target, &events(&self.steps), context)
        {
            triggers.assign(&all_assigned);
            triggers.queue = std::mem::take(*queue);
            Box::pin(triggers.begin(run, transaction)).await?;
            changes.triggers = Some((*run, triggers));
        }
        // Triggers may have changed children since they were found.
        let may_be_stale = changes.triggers.is_some() || firing.as_ref().is_some_and(|(_, queue)| !queue.is_unused());
        children.sort_by(|a, b| a.key.cmp(&b.key));
        let rows: Vec<&[Child]> = children.chunk_by(|a, b| a.key == b.key).collect();
        let deletes = |child: &Child| self.steps[child.step].event() == Some(TriggerEvent::Delete);
        for chunk in rows.chunks(KEYS_AT_ONCE) {
            let keys = chunk
                .iter()
                .map(|row| Ok((Placement::of_key(table, &row[0].key)?, row[0].key.clone())))
                .collect::<Result<Vec<_>, Error>>()?;
            transaction.read_as_of(None);
            let lock = RowLock::for_change(chunk.iter().any(|row| row.iter().any(deletes)));
            let locked = fetch(&access, &keys, ReadMode::Lock(lock), transaction).await?;
            if locked.len() != chunk.len() && !may_be_stale {
                return Err(Error::retry("could not serialize access due to concurrent delete"));
            }
            let runs_between = changes.triggers.as_ref().is_some_and(|(_, triggers)| triggers.run_between_rows());
            let watched = Watched { mark: runs_between.then(|| transaction.mark(&[table.storage_id])), transaction };
            let mut rest = chunk.iter();
            for old in &locked {
                let Some(steps) = rest.find(|steps| steps[0].key == old.key) else { break };
                changes.change(old, steps, may_be_stale, watched.mark, context, watched.transaction).await?;
            }
            drop(watched);
            crate::cancel::yield_now().await;
        }
        let mut obligations = changes.writer.flush(transaction).await?;
        changes.unchanged.into_iter().for_each(|(key, values)| obligations.note_values(key, values));
        if let (Some((run, mut triggers)), Some((_, queue))) = (changes.triggers, &mut firing) {
            triggers.assign(&all_assigned);
            **queue = Box::pin(triggers.end(run, transaction)).await?;
        }
        for (ancestor, rows) in changes.moved.into_values() {
            if let Some(((run, triggers), (_, queue))) = changes.delete_triggers.as_ref().zip(firing.as_mut()) {
                for (old, _) in &rows {
                    Box::pin(triggers.after_partition_row(queue, [Some(old), None], run, transaction)).await?;
                }
            }
            moved.push(MovedRows::new(rows.into_iter().map(|(_, new)| new), table, ancestor)?);
        }
        Ok(Some(obligations))
    }
}

/// The kinds of change that steps make, each once.
fn events(steps: &[Step<'_>]) -> Vec<TriggerEvent> {
    let all = [TriggerEvent::Update, TriggerEvent::Delete];
    all.into_iter().filter(|event| steps.iter().any(|step| step.event() == Some(*event))).collect()
}

/// The positions of the columns that steps update.
fn assigned(table: &Table, steps: &mut dyn Iterator<Item = &Step<'_>>) -> Vec<usize> {
    let updates = steps.filter(|step| step.event() == Some(TriggerEvent::Update));
    updates.flat_map(|step| step.columns().map(|(_, id)| table.position(*id)).collect::<Vec<_>>()).collect()
}

/// Keeps a mark that tells which children BEFORE triggers have written, until it is dropped.
struct Watched<'a> {
    transaction: &'a mut dyn Transaction,
    mark: Option<WriteMark>,
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        if let Some(mark) = self.mark {
            self.transaction.drop_mark(mark);
        }
    }
}

/// Applies the steps of one round to the rows of one table.
struct ChildChanges<'a> {
    table: &'a Table,
    steps: &'a [Step<'a>],
    /// By step.
    settings: Vec<Vec<Setting>>,
    writer: RowWriter,
    evaluator: StoredEvaluator,
    /// References that rows have kept, by foreign key. They are checked again.
    unchanged: Vec<(u32, Row)>,
    triggers: Option<(&'a Run, Box<Triggers>)>,
    target: &'a Target,
    /// By the id of the ancestor that routes them: the rows that have left this partition.
    moved: BTreeMap<u32, (Arc<Table>, Vec<MovedRow>)>,
    /// The row triggers that a move fires in this partition.
    delete_triggers: Option<(&'a Run, Box<Triggers>)>,
}

/// The old and the new row.
type MovedRow = (Row, Row);

impl ChildChanges<'_> {
    /// Changes one row. If it `may_be_stale`, steps apply only as far as it still refers to their parents.
    async fn change(
        &mut self,
        old: &Found,
        children: &[Child],
        may_be_stale: bool,
        mark: Option<WriteMark>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let (table, steps) = (self.table, self.steps);
        let (mut new, mut applied) = (Some(old.row.clone()), Vec::new());
        for child in children {
            let step = &steps[child.step];
            let Step { link, action, old: gone, new: parents } = step;
            let reference = table.pick(&link.key.columns, &old.row);
            if may_be_stale && encode_key(0, &reference)? != encode_key(0, &gone[child.parent])? {
                continue;
            }
            // As in PostgreSQL, a row that an earlier step has made refer to something else is left alone.
            let Some(row) = new.as_mut().filter(|row| table.pick(&link.key.columns, row) == reference) else {
                continue;
            };
            applied.push((step, reference));
            let parent = match (action, &parents[child.parent]) {
                (Action::Restrict, _) => return Err(still_referenced(*link, &gone[child.parent])),
                (Action::Cascade, None) => {
                    new = None;
                    break;
                }
                (_, parent) => parent,
            };
            for Setting { part, position, cast, default } in &self.settings[child.step] {
                row[*position] = match (action, parent) {
                    (Action::Cascade, Some(parent)) => cast.apply(context, parent[*part].clone())?,
                    (Action::SetDefault, _) => self.evaluator.value(default, &[], context, transaction).await?,
                    _ => Value::Null,
                };
            }
        }
        if applied.is_empty() {
            return Ok(());
        }
        let mut is_skipped = false;
        if let Some((run, triggers)) = &mut self.triggers {
            triggers.assign(&assigned(table, &mut applied.iter().map(|(step, _)| *step)));
            if let Some(mark) = mark {
                if transaction.written_since(mark, &old.key)? {
                    return Err(already_modified("updated"));
                }
                is_skipped = !Box::pin(triggers.before_row(Some(&old.row), new.as_mut(), run, transaction)).await?;
                if !is_skipped && transaction.written_since(mark, &old.key)? {
                    return Err(already_modified(if new.is_some() { "updated" } else { "deleted" }));
                }
            }
        }
        // A trigger may keep the reference, and the child's type may round the new key to the one that has gone.
        let ancestor = applied.iter().find_map(|(step, _)| moves::declaring_ancestor(step.link, &context.catalog));
        for (step, reference) in applied {
            let key = step.link.key;
            if is_skipped || new.as_ref().is_some_and(|row| table.pick(&key.columns, row) == reference) {
                self.unchanged.extend((step.action != Action::SetDefault).then_some((key.id, reference)));
            }
        }
        if is_skipped {
            return Ok(());
        }
        if let Some((ancestor, row)) = ancestor.zip(new.as_mut()) {
            self.writer.generate(row, context)?;
            if !self.target.partition_constraint.holds(&Scope::of(context), row)? {
                return Box::pin(self.move_out(old, std::mem::take(row), ancestor, context, transaction)).await;
            }
        }
        self.writer.change(Some(old), new.as_deref_mut(), context, transaction).await?;
        if let Some((run, triggers)) = &mut self.triggers {
            if mark.is_some() {
                self.writer.write_held(transaction).await?;
            }
            Box::pin(triggers.after_row(Some(&old.row), new.as_deref(), run, transaction)).await?;
        }
        Ok(())
    }

    /// Deletes a row that now belongs in another partition of `ancestor`, and keeps it for [`MovedRows::insert`].
    async fn move_out(
        &mut self,
        old: &Found,
        new: Row,
        ancestor: &Arc<Table>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if let Some((run, triggers)) = &self.delete_triggers
            && !triggers.before_row(Some(&old.row), None, run, transaction).await?
        {
            // The row keeps its references, which are checked again.
            let keys = self.steps.iter().map(|step| step.link.key);
            self.unchanged.extend(keys.map(|key| (key.id, self.table.pick(&key.columns, &old.row))));
            return Ok(());
        }
        self.writer.change(Some(old), None, context, transaction).await?;
        self.writer.note_move(&old.row, &new, context)?;
        let (_, rows) = self.moved.entry(ancestor.id).or_insert_with(|| (ancestor.clone(), Vec::new()));
        rows.push((old.row.clone(), new));
        Ok(())
    }
}
