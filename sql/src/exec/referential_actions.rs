//! What foreign keys do to the children of keys that have gone: CASCADE, SET NULL, SET DEFAULT and RESTRICT.
//!
//! Cascades go in rounds. In each, the children of all foreign keys are found before any is changed, and a row is changed once. Foreign keys may share columns, and
//! what one has written there the next would take for a reference to another parent.

use std::collections::HashSet;

use bytes::Bytes;

use super::StatementContext;
use super::evaluate::StoredEvaluator;
use super::integrity::{Gone, Obligations, admit_kept, children, still_referenced, whole_rows};
use super::row_writer::{KeyCheck, RowWriter};
use super::source::{KEYS_AT_ONCE, fetch};
use crate::cast::{Cast, CastContext, resolve_cast};
use crate::catalog::Link;
use crate::error::{Error, SqlState};
use crate::parse::ddl::Action;
use crate::plan::expression::Expr;
use crate::storage::{Placement, ReadMode, Transaction};
use crate::value::{Row, Value};

/// Cascades of fewer rounds are not looked at for circles, which would take memory for every key.
const ROUNDS_TRUSTED: u32 = 64;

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
    fn settings(&self, context: &StatementContext) -> Result<Vec<Setting>, Error> {
        let Link { child, key, parent, .. } = self.link;
        let all = self.new[0].is_some() || key.set_on_delete.is_empty();
        let set = key.columns.iter().enumerate().filter(|(_, id)| all || key.set_on_delete.contains(id));
        set.map(|(part, id)| {
            let position = child.position(*id);
            let cast = resolve_cast(&parent.layout[key.referenced[part]], &child.layout[*id], CastContext::Assignment)?;
            Ok(Setting { part, position, cast, default: context.binder().default_of(child, position)? })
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
        let found = children(step.link, &step.old, enough, context, transaction).await?;
        let Some((_, first)) = found.first() else { return Ok(()) };
        if enough.is_some_and(|enough| found.len() >= enough) {
            return Err(still_referenced(step.link, &step.old[*first]));
        }
        let number = self.steps.len();
        self.children.extend(found.into_iter().map(|(key, parent)| Child { key, step: number, parent }));
        self.steps.push(step);
        admit_kept(self.children.len())
    }

    /// Deletes or changes the children. Gives what follows from that; `None` if there are none.
    pub(super) async fn carry_out(
        mut self,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<Obligations>, Error> {
        let Some(table) = self.steps.first().map(|step| step.link.child) else { return Ok(None) };
        let access = whole_rows(table, context)?;
        if self.steps.iter().any(|step| step.action == Action::SetDefault) {
            context.remembered.numbers.forget_epochs();
        }
        let settings = self.steps.iter().map(|step| step.settings(context)).collect::<Result<Vec<_>, _>>()?;
        let mut writer = RowWriter::new(context.binder().target(access.table.clone())?, KeyCheck::Statement);
        let (mut unchanged, mut evaluator) = (Vec::new(), StoredEvaluator::default());
        self.children.sort_by(|a, b| a.key.cmp(&b.key));
        let rows: Vec<&[Child]> = self.children.chunk_by(|a, b| a.key == b.key).collect();
        for chunk in rows.chunks(KEYS_AT_ONCE) {
            let keys = chunk
                .iter()
                .map(|row| Ok((Placement::of_key(table, &row[0].key)?, row[0].key.clone())))
                .collect::<Result<Vec<_>, Error>>()?;
            let locked = fetch(&access, &keys, ReadMode::EXCLUSIVE, transaction).await?;
            if locked.len() != chunk.len() {
                return Err(Error::retry("could not serialize access due to concurrent delete"));
            }
            for (old, steps) in locked.iter().zip(chunk) {
                let mut new = Some(old.row.clone());
                for child in *steps {
                    let Step { link, action, old: gone, new: parents } = &self.steps[child.step];
                    let reference = table.pick(&link.key.columns, &old.row);
                    // As in PostgreSQL, a row that an earlier step has made refer to something else is left alone.
                    let Some(row) = new.as_mut().filter(|row| table.pick(&link.key.columns, row) == reference) else {
                        continue;
                    };
                    let parent = match (action, &parents[child.parent]) {
                        (Action::Restrict, _) => return Err(still_referenced(*link, &gone[child.parent])),
                        (Action::Cascade, None) => {
                            new = None;
                            break;
                        }
                        (_, parent) => parent,
                    };
                    for Setting { part, position, cast, default } in &settings[child.step] {
                        row[*position] = match (action, parent) {
                            (Action::Cascade, Some(parent)) => cast.apply(context, parent[*part].clone())?,
                            (Action::SetDefault, _) => evaluator.value(default, &[], context, transaction).await?,
                            _ => Value::Null,
                        };
                    }
                    // The child's type may round the new key to the one that has gone.
                    if *action == Action::Cascade && table.pick(&link.key.columns, row) == reference {
                        unchanged.push((link.key.id, reference));
                    }
                }
                writer.change(Some(old), new.as_deref_mut(), context, transaction).await?;
            }
            crate::cancel::yield_now().await;
        }
        let mut obligations = writer.flush(transaction).await?;
        unchanged.into_iter().for_each(|(key, values)| obligations.note_values(key, values));
        Ok(Some(obligations))
    }
}
