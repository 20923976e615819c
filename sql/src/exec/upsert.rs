//! INSERT … ON CONFLICT.
//!
//! The keys that decide are locked, whether or not they are there, and read as they are now. So those who race for a key take turns, and each sees
//! what the one before has left. Below serializable they are looked at first, to lock no more than PostgreSQL does, and rows before their entries.
//! An optimistic statement needs no such care, because it waits for no lock.

use std::collections::HashSet;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use super::index_reader::rows_named;
use super::operator::evaluate_for_row;
use super::parts::is_self_modified;
use super::source::{Found, fetch};
use super::write::Changes;
use super::{Frame, Reader};
use crate::catalog::Index;
use crate::error::{Error, SqlState};
use crate::plan::access::Access;
use crate::plan::expression::{Expr, Scope};
use crate::plan::target::Target;
use crate::plan::upsert::Upsert;
use crate::storage::{Isolation, Placement, ReadMode, StoredRow, Transaction};
use crate::value::{Row, Value};

/// A key that decides, and its index.
type Arbiter<'a> = (&'a Index, Placement, Bytes);

pub(super) struct Upserter<'a> {
    plan: &'a Upsert,
    target: &'a Target,
    access: Access,
    /// Hashes of the deciding keys of the rows that the statement has written.
    written: HashSet<u128>,
}

impl<'a> Upserter<'a> {
    pub(super) fn new(plan: &'a Upsert, target: &'a Target) -> Upserter<'a> {
        Upserter { plan, target, access: Access::whole_rows(target.table.clone()), written: HashSet::new() }
    }

    fn arbiters(&self, scope: &Scope<'_>, row: &[Value]) -> Result<Vec<Arbiter<'a>>, Error> {
        let mut keys = Vec::new();
        for bound in &self.plan.arbiters {
            if let Some(values) = bound.values(scope, row)?.filter(|values| bound.index.is_exclusive(values)) {
                let placement = Placement::of_entries(&self.target.table, &bound.index, &values)?;
                keys.push((&bound.index, placement, bound.index.prefix(&values)?.into()));
            }
        }
        Ok(keys)
    }

    /// Inserts whole rows, or does with those in their way what the plan says. Errors: 21000, and those of changing rows.
    pub(super) async fn rows(
        &mut self,
        mut rows: Vec<Row>,
        changes: &mut Changes<'_>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let scope = changes.run.scope();
        if changes.has_triggers() {
            for mut row in std::mem::take(&mut rows) {
                if Box::pin(changes.before_row(None, Some(&mut row), transaction)).await? {
                    rows.push(row);
                }
            }
        }
        let mut arbiters = Vec::with_capacity(rows.len());
        for row in &mut rows {
            changes.check_policies(false, row, transaction).await?;
            changes.complete(self.target, None, row, transaction).await?;
            arbiters.push(self.arbiters(&scope, row)?);
        }
        let is_weak = changes.run.context.settings.isolation() != Isolation::Serializable;
        if is_weak && !(rows.len() == 1 && transaction.is_optimistic()) {
            self.look_first(&mut rows, &mut arbiters, transaction).await?;
        }
        let mut stored = transaction.get(&keys_of(&arbiters), ReadMode::EXCLUSIVE).await?.into_iter();
        // Keys that were there just now, and whose rows have been updated since.
        let mut outdated = Vec::new();
        let mut rows = rows.into_iter().zip(arbiters);
        while let Some((row, arbiters)) = rows.next() {
            let stored: Vec<_> = stored.by_ref().take(arbiters.len()).collect();
            let again = arbiters.iter().any(|(.., key)| self.written.contains(&xxh3_128(key)));
            let in_the_way = arbiters.into_iter().zip(stored).find_map(|((index, _, key), value)| {
                Some((index, StoredRow { value: value.filter(|_| !outdated.contains(&key))?, key }))
            });
            let (old, new) = match (&self.plan.new_row, again, in_the_way) {
                (_, false, None) => (None, row),
                (None, ..) => continue,
                (Some(_), true, _) => return Err(second_time()),
                (Some(new_row), false, Some((index, entry))) => {
                    let old = self.locked_row(index, entry, transaction).await?;
                    let both = changes.in_named_order(old.row.iter().cloned().chain(row).collect(), 2);
                    let Some(new) = self.updated(new_row, &both, changes, transaction).await? else {
                        // The lock may have been skipped, and its holder may be about to make the condition true.
                        if is_weak && transaction.is_optimistic() {
                            transaction.get(&[(old.placement, old.key)], ReadMode::EXCLUSIVE).await?;
                        }
                        continue;
                    };
                    let mut new = changes.in_stored_order(new);
                    if changes.has_triggers()
                        && !Box::pin(changes.before_row(Some(&old), Some(&mut new), transaction)).await?
                    {
                        continue;
                    }
                    if rows.len() > 0 {
                        outdated.extend(self.arbiters(&scope, &old.row)?.into_iter().map(|(.., key)| key));
                    }
                    changes.check_policies(true, &mut new, transaction).await?;
                    changes.complete(self.target, Some(&old.row), &mut new, transaction).await?;
                    (Some(old), new)
                }
            };
            self.written.extend(self.arbiters(&scope, &new)?.iter().map(|(.., key)| xxh3_128(key)));
            let xmax = if changes.returns() { vec![Value::Int64(old.is_some().into())] } else { Row::new() };
            changes.write(old, Some(new), xmax, transaction).await?;
        }
        Ok(())
    }

    /// The row after DO UPDATE, from the old row followed by `excluded`; `None` if its condition does not hold.
    async fn updated(
        &self,
        new_row: &[Expr],
        both: &Row,
        changes: &Changes<'_>,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<Row>, Error> {
        if self.plan.computed.is_empty() {
            let filter = changes.evaluate(self.plan.filter.as_slice(), both, transaction).await?;
            if filter.iter().any(|holds| *holds != Value::Bool(true)) {
                return Ok(None);
            }
            return changes.evaluate(new_row, both, transaction).await.map(Some);
        }
        let ((filter, new_row), frame, storage) =
            (self.plan.computed.split_at(1), &Frame::new(changes.run), &mut Reader::Direct(transaction));
        if evaluate_for_row(filter, both, frame, storage).await? != [Value::Bool(true)] {
            return Ok(None);
        }
        evaluate_for_row(new_row, both, frame, storage).await.map(Some)
    }

    /// Leaves out the rows for which nothing is to be done, or locks those that are in the way as an UPDATE or a DELETE of them would.
    async fn look_first(
        &self,
        rows: &mut Vec<Row>,
        arbiters: &mut Vec<Vec<Arbiter<'a>>>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let updates = self.plan.new_row.is_some();
        if updates && self.plan.arbiters.iter().all(|bound| bound.index.is_of_rows()) {
            return Ok(());
        }
        // Conflicts are with the newest rows, whatever other parts of the statement have done to them.
        let mark = transaction.read_mark();
        transaction.read_as_of(None);
        let seen = transaction.get(&keys_of(arbiters), ReadMode::Client).await;
        transaction.read_as_of(mark);
        let mut seen = seen?.into_iter();
        let mut in_the_way = Vec::new();
        for (row, its) in std::mem::take(rows).into_iter().zip(std::mem::take(arbiters)) {
            let before = in_the_way.len();
            for ((index, _, key), value) in its.iter().zip(seen.by_ref()) {
                let entry = value.map(|value| StoredRow { key: key.clone(), value });
                in_the_way.extend(rows_named(&self.target.table, index, entry.as_slice())?);
            }
            if updates || in_the_way.len() == before {
                rows.push(row);
                arbiters.push(its);
            }
        }
        match updates {
            true if in_the_way.is_empty() => transaction.get(&[], ReadMode::EXCLUSIVE).await.map(drop),
            true => transaction.lock_before(&in_the_way, &keys_of(arbiters)).await,
            false => Ok(()),
        }
    }

    async fn locked_row(
        &self,
        index: &Index,
        entry: StoredRow,
        transaction: &mut dyn Transaction,
    ) -> Result<Found, Error> {
        if index.is_of_rows() {
            return if is_self_modified(transaction, &entry.key)? {
                Err(second_time())
            } else {
                Found::new(&self.access, entry)
            };
        }
        let keys = rows_named(&self.target.table, index, &[entry])?;
        for (_, key) in &keys {
            if is_self_modified(transaction, key)? {
                return Err(second_time());
            }
        }
        let row = fetch(&self.access, &keys, ReadMode::EXCLUSIVE, transaction).await?.pop();
        row.ok_or_else(|| Error::retry("could not serialize access due to concurrent delete"))
    }
}

fn keys_of(arbiters: &[Vec<Arbiter<'_>>]) -> Vec<(Placement, Bytes)> {
    arbiters.iter().flatten().map(|(_, placement, key)| (*placement, key.clone())).collect()
}

fn second_time() -> Error {
    Error::new(SqlState::CARDINALITY_VIOLATION, "ON CONFLICT DO UPDATE command cannot affect row a second time")
        .with_hint(
            "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
        )
}
