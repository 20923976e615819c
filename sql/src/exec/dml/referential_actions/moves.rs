//! Moves the child rows that belong in another partition after a referential action has updated them.
//!
//! As for an UPDATE of the partitioned table, a move is a delete and an insert, with their row triggers. Referential
//! actions cascade in rounds. The inserts of a round follow all its deletes, so a row may take the key of another row
//! that moves away in the same round.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::TriggerContext;
use crate::catalog::{Catalog, Link, Table};
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::dml::integrity::PendingConstraintChecks;
use crate::exec::dml::row_writer::{KeyCheck, RowWriter};
use crate::exec::dml::triggers::Triggers;
use crate::logical::expression::Scope;
use crate::parse::ddl::TriggerEvent;
use crate::storage::Transaction;
use crate::value::Row;

/// The partitioned table that a partition's foreign key was declared on; `None` if the key is not inherited.
pub(super) fn declaring_ancestor<'c>(link: Link<'_>, catalog: &'c Catalog) -> Option<&'c Arc<Table>> {
    let (mut source, mut found) = (link.child.inherited_from(link.key.id), None);
    for ancestor in catalog.ancestors_of(link.child) {
        let Some(key) = source else { break };
        (source, found) = (ancestor.inherited_from(key), Some(ancestor));
    }
    found
}

pub(super) struct MovedRow {
    /// The row before the move, if a trigger may need it.
    pub(super) old: Option<Row>,
    pub(super) new: Row,
}

/// Rows that have left their partition, in the column order of the ancestor that routes them.
pub(crate) struct MovedRows {
    ancestor: Arc<Table>,
    rows: Vec<MovedRow>,
}

impl MovedRows {
    /// `rows` are whole rows of the partition `from`.
    pub(super) fn new(rows: Vec<MovedRow>, from: &Table, ancestor: Arc<Table>) -> Result<MovedRows, Error> {
        let positions = from.positions_of(&ancestor)?;
        let reorder = |row: Row| Vec::from_iter(positions.iter().map(|position| row[*position].clone()));
        let rows = rows.into_iter().map(|row| MovedRow { old: row.old.map(reorder), new: reorder(row.new) }).collect();
        Ok(MovedRows { ancestor, rows })
    }

    /// Inserts the rows into their new partitions. Returns the checks that this requires, by partition id.
    pub(crate) async fn insert(
        self,
        mut firing: Option<TriggerContext<'_>>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<Vec<(u32, PendingConstraintChecks)>, Error> {
        let target = context.binder().routed_target(self.ancestor)?;
        let routing = target.routing.as_ref().ok_or_else(|| Error::internal("an ancestor has no partitions"))?;
        // The transition tables of the ancestor show a move as an update.
        let statement_triggers = Triggers::of(&target, &[TriggerEvent::Update], context);
        let mut by_leaf: BTreeMap<usize, Vec<MovedRow>> = BTreeMap::new();
        for row in self.rows {
            target.check_partition(&Scope::of(context), &row.new)?;
            by_leaf.entry(routing.tree.route(&Scope::of(context), &row.new)?).or_default().push(row);
        }
        let mut pending_checks = Vec::new();
        for (leaf, rows) in by_leaf {
            let leaf = context.binder().leaf_target(routing, leaf)?;
            let triggers = Triggers::of(&leaf.target, &[TriggerEvent::Insert], context);
            let mut writer = RowWriter::new(leaf.target.clone(), KeyCheck::Statement);
            writer.check_all_keys();
            for MovedRow { old, new } in rows {
                let mut row = leaf.to_leaf(new);
                if let Some((triggers, (run, _))) = triggers.as_ref().zip(firing.as_ref())
                    && !triggers.before_row(None, Some(&mut row), run, transaction).await?
                {
                    continue;
                }
                writer.change(None, Some(&mut row), context, transaction).await?;
                let Some((run, queue)) = &mut firing else { continue };
                if let Some(triggers) = &triggers {
                    writer.write_buffered(transaction).await?;
                    triggers.queue_row_triggers(queue, [None, Some(&row)], run, transaction).await?;
                }
                if let Some((triggers, old)) = statement_triggers.as_ref().zip(old) {
                    triggers.capture(queue, [Some(&old), Some(&leaf.to_ancestor(&row))], run)?;
                }
            }
            pending_checks.push((leaf.target.table.id, writer.flush(transaction).await?));
            crate::cancel::yield_now().await;
        }
        // Requeue the AFTER STATEMENT triggers behind the row triggers of the inserts.
        if let Some((mut triggers, (run, queue))) = statement_triggers.zip(firing) {
            triggers.end_in(queue, run, transaction).await?;
        }
        Ok(pending_checks)
    }
}
