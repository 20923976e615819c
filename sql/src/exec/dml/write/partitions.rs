//! INSERT, UPDATE, DELETE and MERGE through a partitioned table: choosing the leaf, moving rows, and locking them.
//!
//! Statements compute rows in the column order of the table that they name. The columns are put into the leaf
//! partition's order before its triggers and its writer see a row, and back into the original order for policies, check
//! options and RETURNING.

use std::collections::HashMap;

use bytes::Bytes;

use super::Changes;
use crate::error::Error;
use crate::exec::dml::key_set::KeySet;
use crate::exec::dml::partition_writer::{PartitionWriter, bind_leaf};
use crate::exec::dml::row_writer::RowWriter;
use crate::exec::dml::triggers::Triggers;
use crate::exec::dml::upsert::Upserter;
use crate::exec::query::source::{FoundRow, fetch};
use crate::logical::partitions::Routing;
use crate::physical::access::Access;
use crate::physical::statement::{InsertPlan, Upsert};
use crate::storage::{Placement, ReadMode, RowLock, Transaction};
use crate::value::Row;

/// The ON CONFLICT state of one statement.
#[allow(clippy::large_enum_variant, reason = "it is boxed as a whole")]
pub(super) enum Upserters<'a> {
    Table(Upserter<'a>, KeySet),
    /// One upserter for each leaf, keyed by the leaf's index. All share the written keys, and so one work memory.
    Partitions(&'a Upsert, &'a Routing, HashMap<usize, Upserter<'a>>, KeySet),
}

impl<'a> Upserters<'a> {
    pub(super) fn of(plan: &'a InsertPlan) -> Option<Box<Upserters<'a>>> {
        let upsert = plan.upsert.as_ref()?;
        Some(Box::new(match &plan.target.routing {
            Some(routing) => Upserters::Partitions(upsert, routing, HashMap::new(), KeySet::default()),
            None => Upserters::Table(Upserter::new(upsert, &upsert.arbiters, &plan.target), KeySet::default()),
        }))
    }

    /// As [`Upserter::rows`].
    pub(super) async fn rows(
        &mut self,
        rows: Vec<Row>,
        changes: &mut Changes<'_>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let (upsert, routing, upserters, written) = match self {
            Upserters::Table(upserter, written) => return upserter.rows(rows, written, changes, transaction).await,
            Upserters::Partitions(upsert, routing, upserters, written) => (*upsert, *routing, upserters, written),
        };
        let run = changes.run;
        let partitions = changes.partition_writer()?;
        let mut routed =
            rows.into_iter().map(|row| Ok((partitions.route(&row, run)?, row))).collect::<Result<Vec<_>, Error>>()?;
        // Each switch to another leaf costs a round trip, so sort by leaf, unless RETURNING or a trigger could observe
        // the order.
        if !changes.returns() && !run.plan.effects.calls_volatile {
            routed.sort_by_key(|(leaf, _)| *leaf);
        }
        for batch in routed.chunk_by_mut(|a, b| a.0 == b.0) {
            let index = batch[0].0;
            changes.partition_writer()?.enter(index, run, transaction).await?;
            let leaf = bind_leaf(routing, index, run)?;
            let rows = batch.iter_mut().map(|(_, row)| leaf.to_leaf(std::mem::take(row))).collect();
            let upserter =
                upserters.entry(index).or_insert_with(|| Upserter::new(upsert, &leaf.arbiters, &leaf.target));
            Box::pin(upserter.rows(rows, written, changes, transaction)).await?;
        }
        Ok(())
    }
}

impl Changes<'_> {
    fn partition_writer(&mut self) -> Result<&mut PartitionWriter, Error> {
        self.partitions.as_deref_mut().ok_or_else(|| Error::internal("a partitioned table was not prepared"))
    }

    /// The writer of the table, or of its current leaf.
    pub(crate) fn writer(&mut self) -> &mut RowWriter {
        match &mut self.partitions {
            Some(partitions) => &mut partitions.current.writer,
            None => &mut self.writer,
        }
    }

    /// The row triggers of the table, or of its current leaf.
    pub(super) fn row_triggers(&self) -> Option<&Triggers> {
        self.partitions.as_ref().map_or(&self.triggers, |partitions| &partitions.current.triggers).as_deref()
    }

    /// Reorders `count` concatenated whole rows of the current leaf into the column order of the table that the
    /// statement names.
    pub(crate) fn in_ancestor_order(&self, rows: Row, count: usize) -> Row {
        let Some(partitions) = &self.partitions else { return rows };
        rows.chunks((rows.len() / count).max(1)).flat_map(|row| partitions.leaf().to_ancestor(row)).collect()
    }

    /// A whole row of the named table in the column order of the current leaf.
    pub(crate) fn in_leaf_order(&self, row: Row) -> Row {
        match &self.partitions {
            Some(partitions) => partitions.leaf().to_leaf(row),
            None => row,
        }
    }

    /// Wraps a row that the statement's query has found, for [`Changes::change_row`].
    pub(crate) fn found(&self, access: &Access, key: Bytes, row: Row) -> Result<FoundRow, Error> {
        // The placement in a leaf is computed once the leaf is known.
        let placement =
            if self.partitions.is_some() { Placement::AllSlots } else { Placement::of_key(&access.table, &key)? };
        Ok(FoundRow::of_row(placement, key, row))
    }

    /// [`Changes::change_row`] for a partitioned table.
    pub(super) async fn change_in_partition(
        &mut self,
        old: Option<FoundRow>,
        new: Option<Row>,
        joined: Row,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let run = self.run;
        let partitions = self.partition_writer()?;
        let index = match &old {
            Some(old) => partitions.leaf_of_key(&old.key)?,
            None => partitions.route(new.as_deref().unwrap_or_default(), run)?,
        };
        partitions.enter(index, run, transaction).await?;
        let (leaf, target) = (partitions.leaf(), partitions.leaf().target.clone());
        let in_leaf = |FoundRow { key, row, .. }| {
            Placement::of_key(&target.table, &key).map(|placement| FoundRow::of_row(placement, key, leaf.to_leaf(row)))
        };
        let mut old = old.map(in_leaf).transpose()?;
        let mut new = match old.as_mut().filter(|_| leaf.has_own_columns()) {
            None => new.map(|new| leaf.to_leaf(new)),
            Some(old) => {
                // The statement's query has not read the columns that only the child has. The row is locked already.
                let (access, key) = (Access::whole_rows(target.table.clone()), [(old.placement, old.key.clone())]);
                let mode = ReadMode::Lock(RowLock::for_change(new.is_none()));
                let Some(whole) = fetch(&access, &key, mode, transaction).await?.pop() else {
                    return self.refuse_modified(&old.key, new.is_some(), transaction);
                };
                *old = whole;
                new.map(|new| leaf.with_ancestor_values(old.row.clone(), new))
            }
        };
        if !self.before_row(old.as_ref(), new.as_mut(), transaction).await? {
            return Ok(());
        }
        if let Some(new) = &mut new {
            self.check_policies(old.is_some(), new, transaction).await?;
        }
        match (old, new) {
            (Some(old), Some(new)) if !target.partition_constraint.contains(&run.scope(), &new)? => {
                Box::pin(self.move_row(old, new, joined, transaction)).await
            }
            (old, new) => self.write(old, new, joined, transaction).await,
        }
    }

    /// Deletes an updated row from the current leaf, and inserts it into the one that its new key belongs to.
    async fn move_row(
        &mut self,
        old: FoundRow,
        mut new: Row,
        joined: Row,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let (run, has_effects) = (self.run, self.has_effects);
        self.writer().generate(&mut new, &run.context)?;

        let new = self.in_ancestor_order(new, 1);
        let destination = self.partition_writer()?.route(&new, run)?;
        if !self.before_row(Some(&old), None, transaction).await? {
            return Ok(());
        }
        self.note_change(&old.key, true, transaction)?;
        let partitions = self.partition_writer()?;
        partitions.current.writer.lock_for_move(&old, &run.context, transaction).await?;
        partitions.current.writer.change(Some(&old), None, &run.context, transaction).await?;

        if has_effects {
            partitions.current.writer.write_buffered(transaction).await?;
        }
        partitions.after_row([Some(&old.row), None], run, transaction).await?;
        let (source, old) = (partitions.leaf_of_key(&old.key)?, old.row);
        partitions.enter(destination, run, transaction).await?;
        let mut new = partitions.leaf().to_leaf(new);
        if !self.before_row(None, Some(&mut new), transaction).await? {
            return Ok(());
        }
        self.check_policies(true, &mut new, transaction).await?;
        // The new key is final only after the BEFORE triggers. Record it for the foreign keys that reference the old
        // row.
        let partitions = self.partition_writer()?;
        let moved = partitions.leaf().to_ancestor(&new);
        partitions.enter(source, run, transaction).await?;
        let moved = partitions.leaf().to_leaf(moved);
        partitions.current.writer.note_move(&old, &moved, &run.context)?;
        let old = partitions.leaf().to_ancestor(&old);
        partitions.enter(destination, run, transaction).await?;
        self.moved_row = Some(old);
        self.write(None, Some(new), joined, transaction).await
    }

    /// Queues the triggers for a row that has changed in the current leaf, and reorders it for the named table.
    pub(super) async fn after_row_in_leaf(
        &mut self,
        old: Option<&mut Row>,
        new: Option<&mut Row>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let (run, moved, mut rows) = (self.run, self.moved_row.take(), [old, new]);
        let partitions = self.partition_writer()?;
        partitions.after_row(rows.each_ref().map(|row| row.as_deref().map(Vec::as_slice)), run, transaction).await?;
        rows.iter_mut().flatten().for_each(|row| **row = partitions.leaf().to_ancestor(row));
        let [old, new] = rows.each_ref().map(|row| row.as_deref().map(Vec::as_slice));
        partitions.capture([old.or(moved.as_deref()), new], run)
    }
}
