//! INSERT … ON CONFLICT.
//!
//! The keys of the arbiter indexes are locked, whether or not they exist, and their newest versions are read.
//! Concurrent upserts of a key therefore take turns, and each sees the result of the previous one.
//!
//! Below SERIALIZABLE the keys are first read without locks. This lets a statement lock no more than PostgreSQL does,
//! and lock rows before their index entries. If the statement finds a row only after locking the row's entry, it
//! releases its locks on entries before it waits for that row. An *optimistic* statement is retried instead of waiting
//! for a lock, so it needs no lock order.

use std::collections::HashSet;

use bytes::Bytes;
use quorate_levels::Feature;

use super::exclusion::Exclusion;
use super::key_set::KeySet;
use super::write::Changes;
use crate::catalog::Index;
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::query::index_reader::row_keys_of;
use crate::exec::query::operator::evaluate_for_row;
use crate::exec::query::reader::is_self_modified;
use crate::exec::query::source::{FoundRow, fetch};
use crate::exec::query::{Frame, Reader};
use crate::logical::expression::{Expr, Scope};
use crate::logical::target::{BoundIndex, Target};
use crate::physical::access::Access;
use crate::physical::statement::Upsert;
use crate::storage::{IfLocked, Isolation, Placement, ReadMode, RowLock, StoredRow, Transaction};
use crate::value::{Row, Value};

/// A key of an arbiter index, with that index and the key's placement.
type Arbiter<'a> = (&'a Index, Placement, Bytes);

/// The limit on how often a statement releases its locks to take them in the right order.
const REORDERINGS_MAX: usize = 100;
/// The limit on how often DO NOTHING releases the locks of a batch because it has lost a race for one of the keys.
const RELEASES_MAX: usize = 3;

pub(crate) struct Upserter<'a> {
    plan: &'a Upsert,
    /// The plan's arbiters, or those of a partition.
    indexes: &'a [BoundIndex],
    target: &'a Target,
    access: Access,
}

impl<'a> Upserter<'a> {
    pub(crate) fn new(plan: &'a Upsert, indexes: &'a [BoundIndex], target: &'a Target) -> Upserter<'a> {
        Upserter { plan, indexes, target, access: Access::whole_rows(target.table.clone()) }
    }

    fn arbiters(&self, scope: &Scope<'_>, row: &[Value]) -> Result<Vec<Arbiter<'a>>, Error> {
        let mut keys = Vec::new();
        for bound in self.indexes {
            if let Some(values) = bound.values(scope, row)?.filter(|values| bound.index.is_exclusive(values)) {
                let placement = Placement::of_entries(&self.target.table, &bound.index, &values)?;
                keys.push((&bound.index, placement, bound.index.prefix(&values)?.into()));
            }
        }
        Ok(keys)
    }

    /// Inserts whole rows, or applies the conflict action to the existing ones. Fails with 21000 if DO UPDATE would
    /// affect a row twice, and with the errors of any INSERT or UPDATE. `written` has the arbiter keys of the rows that
    /// the statement has written.
    pub(super) async fn rows(
        &self,
        mut rows: Vec<Row>,
        written: &mut KeySet,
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
        let is_below_serializable = changes.run.context.settings.isolation() != Isolation::Serializable;
        let is_optimistic = is_below_serializable && rows.len() == 1 && transaction.statement().is_optimistic();
        let conflicting = if is_below_serializable && !is_optimistic {
            self.precheck(&mut rows, &mut arbiters, transaction).await?
        } else {
            None
        };
        let context = &changes.run.context;
        let locks_only_unused_keys = self.plan.new_row.is_none()
            && !is_optimistic
            && context.settings.isolation() == Isolation::ReadCommitted
            && context.database.feature_level() >= Feature::RowLockModes.level();
        let stored = match conflicting {
            Some(seen) => Box::pin(self.lock_rows_first(seen, &arbiters, context, transaction)).await?,
            None if locks_only_unused_keys => {
                Box::pin(self.lock_unused_keys(&mut rows, &mut arbiters, context, transaction)).await?
            }
            None => transaction.get(&keys_of(&arbiters), ReadMode::EXCLUSIVE).await?,
        };
        // The optimistic read took no lock, so another transaction may hold the lock and be deleting the row.
        if is_optimistic
            && self.plan.new_row.is_none()
            && stored.iter().any(Option::is_some)
            && transaction
                .row_locks()
                .wait_for_deletes(&keys_of(&arbiters))
                .await?
                .is_some_and(|newest| newest.iter().all(Option::is_none))
        {
            return Err(Error::serialization_failure("could not serialize access due to concurrent delete"));
        }
        let mut stored = stored.into_iter();
        // Keys that existed at the read above, and whose rows this statement has updated since.
        let mut outdated = Vec::new();
        let mut rows = rows.into_iter().zip(arbiters);
        while let Some((row, arbiters)) = rows.next() {
            let stored: Vec<_> = stored.by_ref().take(arbiters.len()).collect();
            let mut is_written = false;
            for (.., key) in &arbiters {
                is_written = is_written || written.contains(key)?;
            }
            let conflicting = arbiters.into_iter().zip(stored).find_map(|((index, _, key), value)| {
                Some((index, StoredRow { value: value.filter(|_| !outdated.contains(&key))?, key }))
            });
            let (old, new) = match (&self.plan.new_row, is_written, conflicting) {
                (None, false, None) if self.is_excluded(&row, changes, transaction).await? => continue,
                (_, false, None) => (None, row),
                (None, ..) => continue,
                (Some(_), true, _) => return Err(affected_twice_error()),
                (Some(new_row), false, Some((index, entry))) => {
                    let old = self.locked_row(index, entry, transaction).await?;
                    let old_and_excluded = changes.in_ancestor_order(old.row.iter().cloned().chain(row).collect(), 2);
                    let Some(new) = self.updated(new_row, &old_and_excluded, changes, transaction).await? else {
                        // An optimistic statement may not have locked the row. Another transaction may hold the lock
                        // and be about to make the WHERE condition true.
                        if is_below_serializable && transaction.statement().is_optimistic() {
                            transaction.get(&[(old.placement, old.key)], ReadMode::EXCLUSIVE).await?;
                        }
                        continue;
                    };
                    let mut new = changes.in_leaf_order(new);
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
            self.arbiters(&scope, &new)?.iter().try_for_each(|(.., key)| written.insert(key, changes.run))?;
            let xmax = if changes.returns() { vec![Value::Int64(old.is_some().into())] } else { Row::new() };
            changes.write(old, Some(new), xmax, transaction).await?;
        }
        Ok(())
    }

    /// Whether an exclusion constraint among the arbiters forbids the row.
    async fn is_excluded(
        &self,
        row: &[Value],
        changes: &mut Changes<'_>,
        transaction: &mut dyn Transaction,
    ) -> Result<bool, Error> {
        let context = &changes.run.context;
        for bound in self.indexes.iter().filter(|bound| !bound.index.unique) {
            Box::pin(changes.writer().write_buffered(transaction)).await?;
            let values = bound.values(&Scope::of(context), row)?;
            let Some(values) = values.filter(|values| bound.index.is_full_key(values)) else { continue };
            let exclusion = Exclusion::new(&self.target.table, &bound.index, context)?;
            exclusion.lock(std::slice::from_ref(&values), transaction).await?;
            if Box::pin(exclusion.find_conflict(&values, false, transaction)).await?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Computes the new row of DO UPDATE from the old row's columns followed by those of `excluded`. `None` if the
    /// WHERE condition does not hold.
    async fn updated(
        &self,
        new_row: &[Expr],
        old_and_excluded: &Row,
        changes: &Changes<'_>,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<Row>, Error> {
        if self.plan.computed.is_empty() {
            let filter = changes.evaluate(self.plan.filter.as_slice(), old_and_excluded, transaction).await?;
            if filter.iter().any(|holds| *holds != Value::Bool(true)) {
                return Ok(None);
            }
            return changes.evaluate(new_row, old_and_excluded, transaction).await.map(Some);
        }
        let ((filter, new_row), frame, storage) =
            (self.plan.computed.split_at(1), &Frame::new(changes.run), &mut Reader::Direct(transaction));
        if evaluate_for_row(filter, old_and_excluded, frame, storage).await? != [Value::Bool(true)] {
            return Ok(None);
        }
        evaluate_for_row(new_row, old_and_excluded, frame, storage).await.map(Some)
    }

    /// Reads the arbiter keys without locking them, and drops the rows that DO NOTHING skips. For DO UPDATE with an
    /// arbiter other than the primary key, returns the keys of the conflicting rows.
    async fn precheck(
        &self,
        rows: &mut Vec<Row>,
        arbiters: &mut Vec<Vec<Arbiter<'a>>>,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<Vec<(Placement, Bytes)>>, Error> {
        let updates = self.plan.new_row.is_some();
        if updates && self.indexes.iter().all(|bound| bound.index.is_row_index()) {
            return Ok(None);
        }
        let keys = keys_of(arbiters);
        let newest = if updates { None } else { transaction.row_locks().wait_for_deletes(&keys).await? };
        let seen = match newest {
            Some(newest) => newest,
            None => {
                // Check for conflicts against the newest rows, including changes by other parts of this statement.
                let mark = transaction.marks().read_mark();
                transaction.marks().read_as_of(None);
                let seen = transaction.get(&keys, ReadMode::Client).await;
                transaction.marks().read_as_of(mark);
                seen?
            }
        };
        if updates {
            return self.conflicting_rows(arbiters, &seen).map(Some);
        }
        if self.indexes.iter().any(|bound| bound.index.is_newer_than_snapshot) {
            Box::pin(require_visible(&self.conflicting_rows(arbiters, &seen)?, transaction)).await?;
        }
        let mut seen = seen.into_iter();
        for (row, row_arbiters) in std::mem::take(rows).into_iter().zip(std::mem::take(arbiters)) {
            if seen.by_ref().take(row_arbiters.len()).flatten().count() == 0 {
                rows.push(row);
                arbiters.push(row_arbiters);
            }
        }
        Ok(None)
    }

    /// For DO NOTHING: locks the arbiter keys, and returns their values. If another transaction has inserted one since
    /// the [precheck](Self::precheck), the locks are released and the precheck is repeated, so that the other
    /// transaction's row does not stay locked.
    async fn lock_unused_keys(
        &self,
        rows: &mut Vec<Row>,
        arbiters: &mut Vec<Vec<Arbiter<'a>>>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let (savepoint, mut releases_left) = (context.session_state.routines.next_savepoint(), RELEASES_MAX);
        transaction.savepoint(savepoint);
        loop {
            let stored = transaction.get(&keys_of(arbiters), ReadMode::EXCLUSIVE).await?;
            if releases_left == 0 || stored.iter().all(Option::is_none) {
                transaction.release(savepoint);
                return Ok(stored);
            }
            transaction.rollback_to(savepoint).await?;
            releases_left = if transaction.row_locks().release_row_locks().await? { releases_left - 1 } else { 0 };
            self.precheck(rows, arbiters, transaction).await?;
        }
    }

    /// The keys of the rows that the arbiter entries point to, given the stored `values` of those entries.
    fn conflicting_rows(
        &self,
        arbiters: &[Vec<Arbiter<'a>>],
        values: &[Option<Bytes>],
    ) -> Result<Vec<(Placement, Bytes)>, Error> {
        let mut rows = Vec::new();
        for ((index, _, key), value) in arbiters.iter().flatten().zip(values) {
            let entry = value.clone().map(|value| StoredRow { key: key.clone(), value });
            rows.extend(row_keys_of(&self.target.table, index, entry.as_slice())?);
        }
        Ok(rows)
    }

    /// Locks the conflicting rows as an UPDATE would, and then the arbiter entries, whose values it returns.
    async fn lock_rows_first(
        &self,
        mut conflicting: Vec<(Placement, Bytes)>,
        arbiters: &[Vec<Arbiter<'a>>],
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let (keys, savepoint) = (keys_of(arbiters), context.session_state.routines.next_savepoint());
        let mut reorders = context.database.feature_level() >= Feature::RowLockModes.level();
        transaction.savepoint(savepoint);
        for attempt in 1.. {
            match conflicting.is_empty() {
                true => transaction.get(&[], ReadMode::EXCLUSIVE).await.map(drop)?,
                false => transaction.row_locks().lock_before(&conflicting, &keys).await?,
            }
            let stored = transaction.get(&keys, ReadMode::EXCLUSIVE).await?;
            let locked: HashSet<Bytes> = conflicting.into_iter().map(|(_, key)| key).collect();
            conflicting = self.conflicting_rows(arbiters, &stored)?;
            let others = Vec::from_iter(conflicting.iter().filter(|(_, key)| !locked.contains(key)).cloned());
            let try_lock = ReadMode::Lock(RowLock { if_locked: IfLocked::Skip, ..RowLock::EXCLUSIVE });
            let must_wait = reorders && !others.is_empty() && transaction.get(&others, try_lock).await?.contains(&None);
            if !must_wait {
                transaction.release(savepoint);
                return Ok(stored);
            }
            transaction.rollback_to(savepoint).await?;
            reorders = transaction.row_locks().release_row_locks().await? && attempt < REORDERINGS_MAX;
        }
        Err(Error::internal("an upsert has run out of attempts"))
    }

    async fn locked_row(
        &self,
        index: &Index,
        entry: StoredRow,
        transaction: &mut dyn Transaction,
    ) -> Result<FoundRow, Error> {
        if index.is_row_index() {
            return if is_self_modified(transaction, &entry.key)? {
                Err(affected_twice_error())
            } else {
                FoundRow::new(&self.access, entry)
            };
        }
        let keys = row_keys_of(&self.target.table, index, &[entry])?;
        for (_, key) in &keys {
            if is_self_modified(transaction, key)? {
                return Err(affected_twice_error());
            }
        }
        let row = fetch(&self.access, &keys, ReadMode::EXCLUSIVE, transaction).await?.pop();
        row.ok_or_else(|| Error::serialization_failure("could not serialize access due to concurrent delete"))
    }
}

/// Fails with 40001 unless the snapshot shows the newest versions of these rows. The entries of an index that a
/// REPEATABLE READ block has built are its own writes, so it sees them even if it does not see their rows.
async fn require_visible(rows: &[(Placement, Bytes)], transaction: &mut dyn Transaction) -> Result<(), Error> {
    let mark = transaction.marks().read_mark();
    transaction.marks().read_as_of(None);
    let visible = transaction.get(rows, ReadMode::Client).await;
    transaction.marks().read_as_of(mark);
    if visible? == transaction.get(rows, ReadMode::Validated).await? {
        return Ok(());
    }
    let mut error = Error::serialization_failure("could not serialize access due to concurrent update");
    error.spares_transaction = true;
    Err(error)
}

fn keys_of(arbiters: &[Vec<Arbiter<'_>>]) -> Vec<(Placement, Bytes)> {
    arbiters.iter().flatten().map(|(_, placement, key)| (*placement, key.clone())).collect()
}

fn affected_twice_error() -> Error {
    Error::new(SqlState::CARDINALITY_VIOLATION, "ON CONFLICT DO UPDATE command cannot affect row a second time")
        .with_hint(
            "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
        )
}
