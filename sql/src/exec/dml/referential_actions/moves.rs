//! Moves the child rows that belong in another partition after a referential action has updated them.
//!
//! As for an UPDATE of the partitioned table, a move is a delete and an insert, with their row triggers. Referential
//! actions cascade in rounds. The inserts of a round follow all its deletes, so a row may take the key of another row
//! that moves away in the same round. Meanwhile the rows are spooled.

use std::sync::Arc;

use super::TriggerContext;
use crate::cancel::yield_now;
use crate::catalog::{Catalog, Link, Table};
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::dml::integrity::PendingConstraintChecks;
use crate::exec::dml::parent_keys::spill_space;
use crate::exec::dml::row_writer::{KeyCheck, RowWriter};
use crate::exec::dml::triggers::Triggers;
use crate::exec::rows::BATCH_ROWS;
use crate::exec::spill::{Sorter, Spool, SpoolSpace};
use crate::logical::expression::Scope;
use crate::logical::query::SortKey;
use crate::parse::ddl::TriggerEvent;
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// The partitioned table that a partition's foreign key was declared on; `None` if the key is not inherited.
pub(super) fn declaring_ancestor<'c>(link: Link<'_>, catalog: &'c Catalog) -> Option<&'c Arc<Table>> {
    let (mut source, mut found) = (link.child.inherited_from(link.key.id), None);
    for ancestor in catalog.ancestors_of(link.child) {
        let Some(key) = source else { break };
        (source, found) = (ancestor.inherited_from(key), Some(ancestor));
    }
    found
}

/// Rows that have left one partition, in the column order of the ancestor that routes them.
pub(crate) struct MovedRows {
    ancestor: Arc<Table>,
    /// The partition's position of each column of the ancestor.
    positions: Vec<usize>,
    /// Each new row, followed by the row before the move if a trigger may need it.
    rows: Spool,
    pub(super) space: Arc<SpoolSpace>,
}

impl MovedRows {
    pub(super) fn new(from: &Table, ancestor: Arc<Table>, space: &Arc<SpoolSpace>) -> Result<MovedRows, Error> {
        Ok(MovedRows {
            positions: from.positions_of(&ancestor)?,
            ancestor,
            rows: Spool::new(space),
            space: space.clone(),
        })
    }

    /// Adds a whole row of the partition.
    pub(super) fn push(&mut self, old: Option<&[Value]>, new: &[Value]) -> Result<(), Error> {
        let versions = std::iter::once(new).chain(old);
        self.rows.push(versions.flat_map(|row| self.positions.iter().map(|position| row[*position].clone())).collect())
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
        let (width, space) = (self.positions.len(), spill_space(context));
        let (mut rows, mut by_leaf) = (self.rows.into_reader(), Sorter::new(vec![SortKey::ascending(0)]));
        while let Some(batch) = rows.next_batch()? {
            for mut row in batch {
                target.check_partition(&Scope::of(context), &row[..width])?;
                row.insert(0, Value::Int64(routing.tree.route(&Scope::of(context), &row[..width])? as i64));
                by_leaf.push(row, &space)?;
            }
            yield_now().await;
        }
        drop(rows);
        let (mut by_leaf, mut pending_checks) = (by_leaf.finish()?, Vec::new());
        let leaf_of = |row: &Row| row[0].as_i64();
        while let Some(number) = by_leaf.peek().and_then(leaf_of) {
            let leaf = context.binder().leaf_target(routing, number as usize)?;
            let triggers = Triggers::of(&leaf.target, &[TriggerEvent::Insert], context);
            let mut writer = RowWriter::new(leaf.target.clone(), KeyCheck::Statement);
            writer.check_all_keys();
            let mut count = 0_usize;
            while by_leaf.peek().and_then(leaf_of) == Some(number)
                && let Some(mut sorted) = by_leaf.next_row()?
            {
                count += 1;
                if count.is_multiple_of(BATCH_ROWS) {
                    yield_now().await;
                }
                let old = Some(sorted.split_off(1 + width)).filter(|old| !old.is_empty());
                let mut row = leaf.to_leaf(sorted.split_off(1));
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
            yield_now().await;
        }
        // Requeue the AFTER STATEMENT triggers behind the row triggers of the inserts.
        if let Some((mut triggers, (run, queue))) = statement_triggers.zip(firing) {
            triggers.end_in(queue, run, transaction).await?;
        }
        Ok(pending_checks)
    }
}
