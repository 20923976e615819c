//! Enforces constraints that span several rows: foreign keys, exclusion constraints and DEFERRABLE unique constraints.
//!
//! While a statement writes, it records [`PendingConstraintChecks`]. At its end, the statement runs the [referential
//! actions](super::referential_actions), and then the checks.
//!
//! The check of a child row locks its parent against removal, and reads the parent's entry in a unique index. That read
//! is validated with the transaction. Only deleting the parent or changing its key writes the entry, so other updates
//! do not conflict. When a parent is removed, the check searches for its [`super::children`].
//!
//! A deferred check that does not pass yet is queued in the transaction as a [`ConstraintCheck`]. It holds values, not
//! rows, so it stays correct whatever later statements do.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use quorate_levels::Feature;

use super::children::{SearchPurpose, children};
use super::exclusion::{Exclusion, prefix_lock, take_locks};
use super::parent_keys::{ParentKeys, Parents};
use super::referenced_partitions::by_leaf;
use super::referential_actions::{Actions, CycleDetector, Step, TriggerContext};
use super::triggers::is_replica;
use crate::catalog::definition::column_list;
use crate::catalog::{Catalog, Constraint, ForeignKey, Index, Link, Role, Table, show_values};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::context::deferred::ConstraintCheck;
use crate::exec::query::index_reader::row_keys_of;
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::exec::rows::is_identical;
use crate::parse::ddl::{Action, Timing};
use crate::physical::access::Access;
use crate::physical::index_path::Span;
use crate::storage::{Isolation, ParentCheck, Placement, ReadMode, Scan, StoredRow, Transaction};
use crate::value::{Row, Value};

/// The keys that a foreign key's parents have lost.
#[derive(Default)]
struct RemovedKeys {
    deleted: ParentKeys,
    updated: ParentKeys,
}

/// The values that were written under one constraint.
#[derive(Default)]
struct AddedValues {
    unchecked: Vec<Row>,
    /// The values that have failed a check, or could not be checked yet. They are checked at the end of the statement.
    unresolved: ParentKeys,
}

/// A check that is due after the referential actions.
enum DueCheck {
    InMemory(ConstraintCheck),
    /// A check without values, and the spilled values or parents that it must get.
    Spilled(ConstraintCheck, ParentKeys),
}

/// The checks and referential actions that the changes of one table require. Constraints are named by their ids.
#[derive(Default)]
pub(crate) struct PendingConstraintChecks {
    /// The values that were written, by constraint.
    added: BTreeMap<u32, AddedValues>,
    /// The referenced keys that were removed, by foreign key and child table.
    removed: BTreeMap<(u32, u32), RemovedKeys>,
}

impl PendingConstraintChecks {
    /// Records the foreign key checks that a row change requires. Returns whether it removes a referenced key.
    pub(crate) fn note(
        &mut self,
        table: &Table,
        old: Option<&[Value]>,
        new: Option<&[Value]>,
        context: &StatementContext,
    ) -> Result<bool, Error> {
        let mut removes_key = false;
        let both = |columns: &[usize]| [old, new].map(|row| row.map(|row| table.column_values(columns, row)));
        for key in table.foreign_keys.iter().filter(|key| !key.is_unenforced) {
            if let [old, Some(new)] = both(&key.columns)
                && old.as_ref() != Some(&new)
                && !table.disabled_foreign_keys.contains(&key.id)
                && needs_parent(table, key, &new)?
            {
                self.note_values(key.id, new);
            }
        }
        for reference in table.references.iter().filter(|it| !it.is_unenforced) {
            if let [Some(old), new] = both(&reference.referenced)
                && !new.as_ref().is_some_and(|new| new.iter().zip(&old).all(|(new, old)| is_identical(new, old)))
                && !old.iter().any(Value::is_null)
                && !table.disabled_foreign_keys.contains(&reference.foreign_key)
            {
                let removed = self.removed.entry((reference.foreign_key, reference.child)).or_default();
                let parents = if new.is_some() { &mut removed.updated } else { &mut removed.deleted };
                parents.rows.push(old.into_iter().chain(new.into_iter().flatten()).collect());
                parents.spill_if_large(context)?;
                removes_key = true;
            }
        }
        Ok(removes_key)
    }

    /// Records that a row moves out of the partition `table`. The move has just been recorded as a deletion of `old`.
    /// For foreign keys that reference an ancestor of `table`, this changes that deletion into an update to `new`.
    pub(super) fn note_move(
        &mut self,
        table: &Table,
        old: &[Value],
        new: &[Value],
        context: &StatementContext,
    ) -> Result<(), Error> {
        for reference in &table.references {
            let key = (reference.foreign_key, reference.child);
            let [old, new] = [old, new].map(|row| table.column_values(&reference.referenced, row));
            if context.catalog.link(reference.child, reference.foreign_key)?.parent.id != table.id
                && let Some(removed) = self.removed.get_mut(&key)
                && removed.deleted.rows.pop_if(|last| *last == old).is_some()
            {
                removed.updated.rows.push([old, new].concat());
                removed.updated.spill_if_large(context)?;
            }
        }
        Ok(())
    }

    pub(super) fn note_values(&mut self, constraint: u32, values: Row) {
        self.added.entry(constraint).or_default().unchecked.push(values);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }

    /// The first requests that [`Self::enforce_constraints`] will make for inserted rows, as far as they are known now.
    pub(super) fn leading_parent_checks(
        &self,
        table: &Table,
        context: &StatementContext,
    ) -> Result<Vec<ParentCheck>, Error> {
        let mut checks = Vec::new();
        for (constraint, AddedValues { unchecked: values, unresolved }) in
            self.added.iter().filter(|_| !is_replica(context))
        {
            let is_immediate = |key: &ForeignKey| key.id == *constraint && key.timing == Timing::NotDeferrable;
            if !table.foreign_keys.iter().any(is_immediate) || unresolved.as_parents().len() > 0 {
                break;
            }
            let link = context.catalog.link(table.id, *constraint)?;
            // A parent in the same table may be one of the new rows.
            let is_plain =
                link.index.role == Role::Anchor && !link.parent.is_partitioned() && link.parent.id != table.id;
            let Some(of_rows) = link.parent.row_index().filter(|_| is_plain) else { break };
            let mut seen = HashSet::new();
            let values = Vec::from_iter(values.iter().filter(|values| seen.insert(*values)).cloned());
            checks.push(ParentCheck {
                rows: keys_in(link, &of_rows, &values)?,
                entries: keys_in(link, link.index, &values)?,
            });
        }
        Ok(checks)
    }

    pub(super) fn needs_pruning(&self) -> bool {
        self.added.values().map(|added| added.unchecked.len()).sum::<usize>() >= 4 * KEYS_AT_ONCE
    }

    /// Drops the values that pass their check and spills the others, so that a load of any size takes little memory.
    pub(super) async fn prune(
        &mut self,
        table: u32,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        self.skip_on_replica(table, context);
        for (&constraint, AddedValues { unchecked, unresolved }) in &mut self.added {
            let values = std::mem::take(unchecked);
            let mut constraint_check = ConstraintCheck { table, constraint, values, is_from_parent: false };
            constraint_check.narrow(context, transaction).await?;
            unresolved.rows.append(&mut constraint_check.values);
            unresolved.spill_if_large(context)?;
        }
        Ok(())
    }

    /// As [`Self::prune`], for values that cannot be checked yet.
    pub(super) fn postpone(&mut self, context: &StatementContext) -> Result<(), Error> {
        self.added.values_mut().try_for_each(|AddedValues { unchecked, unresolved }| {
            unresolved.rows.append(unchecked);
            unresolved.spill_if_large(context)
        })
    }

    fn take_checks(&mut self, table: u32) -> impl Iterator<Item = DueCheck> + use<> {
        std::mem::take(&mut self.added).into_iter().map(move |(constraint, added)| {
            let AddedValues { unchecked, unresolved: mut all } = added;
            let check = |values| ConstraintCheck { table, constraint, values, is_from_parent: false };
            if all.as_parents().len() == 0 {
                return DueCheck::InMemory(check(unchecked));
            }
            all.rows.extend(unchecked);
            match all.as_parents().in_memory() {
                Some(_) => DueCheck::InMemory(check(all.rows)),
                None => DueCheck::Spilled(check(Vec::new()), all),
            }
        })
    }

    /// As in PostgreSQL, `session_replication_role = replica` switches off the checks and actions of foreign keys.
    fn skip_on_replica(&mut self, table: u32, context: &StatementContext) {
        if is_replica(context)
            && context.database.feature_level() >= Feature::Descriptors.level()
            && let Some(table) = context.catalog.table_by_id(table)
        {
            self.removed.clear();
            self.added.retain(|constraint, _| table.foreign_keys.iter().all(|key| key.id != *constraint));
        }
    }

    /// Runs the referential actions and checks of a statement that has written all its rows. `changed` has the pending
    /// work by table id. Actions fire triggers only if `firing` is given. Errors: 23503, 23505, and those of changing
    /// child rows.
    pub(super) async fn enforce_constraints(
        mut changed: Vec<(u32, PendingConstraintChecks)>,
        mut firing: Option<TriggerContext<'_>>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        // `may_have_changed` is true if triggers or referential actions may have changed the written rows again.
        let (mut constraint_checks, mut may_have_changed) =
            (Vec::new(), firing.as_ref().is_some_and(|(_, queue)| !queue.is_unused()));
        let mut cycles = CycleDetector::default();
        while !changed.is_empty() {
            cycles.next_round();
            // Locking reads must find the rows that the statement and its triggers have written.
            transaction.marks().read_as_of(None);
            let mut actions: BTreeMap<u32, Actions<'_>> = BTreeMap::new();
            for (table, mut pending_checks) in std::mem::take(&mut changed) {
                pending_checks.skip_on_replica(table, context);
                constraint_checks.extend(pending_checks.take_checks(table));
                for ((constraint, child), removed) in pending_checks.removed {
                    let link = context.catalog.link(child, constraint)?;
                    cycles.refuse_cycle(link, removed.updated.as_parents())?;
                    let steps = [
                        (Step { link, action: link.key.on_delete, is_update: false }, removed.deleted),
                        (Step { link, action: link.key.on_update, is_update: true }, removed.updated),
                    ];
                    for (step, keys) in steps.into_iter().filter(|(_, keys)| keys.as_parents().len() > 0) {
                        if step.action != Action::NoAction {
                            let actions = actions.entry(child).or_insert_with(|| Actions::new(context));
                            actions.add(step, keys.as_parents(), context, transaction).await?;
                        }
                        // SET DEFAULT needs the check too, because the child's default may equal the removed key.
                        if matches!(step.action, Action::NoAction | Action::SetDefault) {
                            let check =
                                ConstraintCheck { table: child, constraint, values: Vec::new(), is_from_parent: true };
                            constraint_checks.push(match keys.as_parents().in_memory() {
                                Some(parents) => DueCheck::InMemory(check.with_removed_keys(parents, link)),
                                None => DueCheck::Spilled(check, keys),
                            });
                        }
                    }
                }
            }
            let mut moved = Vec::new();
            for (child, actions) in actions {
                let firing = firing.as_mut().map(|(run, queue)| (*run, &mut **queue));
                let next_checks = actions.execute(&mut moved, firing, context, transaction).await?;
                changed.extend(next_checks.map(|next_checks| (child, next_checks)));
            }
            for rows in moved {
                let firing = firing.as_mut().map(|(run, queue)| (*run, &mut **queue));
                changed.extend(Box::pin(rows.insert(firing, context, transaction)).await?);
            }
            may_have_changed |= !changed.is_empty();
        }
        for due in constraint_checks {
            let mut constraint_check = match due {
                DueCheck::InMemory(constraint_check) => constraint_check,
                DueCheck::Spilled(check, keys) => {
                    let has_rows = !may_have_changed && !check.is_from_parent;
                    Box::pin(check.run_for_spilled(keys.as_parents(), has_rows, context, transaction)).await?;
                    continue;
                }
            };
            if constraint_check.can_defer_unchecked(context) {
                context.deferred().queue_check(constraint_check, context)?;
                continue;
            }
            constraint_check.narrow(context, transaction).await?;
            if constraint_check.values.is_empty() {
                continue;
            }
            if context.deferred().defers(&constraint_check, &context.catalog) {
                context.deferred().queue_check(constraint_check, context)?;
            } else {
                let has_rows = !may_have_changed && !constraint_check.is_from_parent;
                let values = Parents::of(&constraint_check.values);
                constraint_check.report_violation(values, has_rows, context, transaction).await?;
            }
        }
        Ok(())
    }
}

impl ConstraintCheck {
    fn with_removed_keys(&self, parents: &[Row], link: Link<'_>) -> ConstraintCheck {
        let values = parents.iter().map(|parent| parent[..link.key.columns.len()].to_vec()).collect();
        ConstraintCheck { values, ..*self }
    }

    /// Whether this is a deferred check of child rows or unique values that can be queued without being run first. As
    /// in PostgreSQL, it then waits for other transactions only when the deferred check runs.
    fn can_defer_unchecked(&self, context: &StatementContext) -> bool {
        let locks_in_check = |(_, constraint): (&Table, Constraint<'_>)| match constraint {
            Constraint::Key(index) => index.role != Role::Exclusion,
            other => matches!(other, Constraint::Foreign(_)),
        };
        !self.is_from_parent
            && checks_take_locks(context)
            && self.constraint(&context.catalog).is_some_and(locks_in_check)
            && context.deferred().can_queue_unchecked(self, &context.catalog)
    }

    /// Keeps only the values that may violate the constraint: they have no parent, or conflict with another row.
    pub(crate) async fn narrow(
        &mut self,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let values = std::mem::take(&mut self.values);
        self.values = match self.constraint(&context.catalog) {
            Some((table, Constraint::Key(index))) if index.role == Role::Exclusion => {
                Box::pin(Exclusion::new(table, &index, context)?.conflicting(values, transaction)).await?
            }
            Some((table, Constraint::Key(index))) => {
                // Writers of one value wait for each other. Otherwise the second would fail validation, with 40001. A
                // bulk load accepts that, because its locks would fill the leaders' memory.
                if checks_take_locks(context) && values.len() <= KEYS_AT_ONCE {
                    let locks = values.iter().map(|values| prefix_lock(table, &index, values));
                    take_locks(locks.collect::<Result<_, _>>()?, transaction).await?;
                }
                duplicated(table, &index, values, transaction).await?
            }
            Some((_, Constraint::Foreign(key))) if key.is_unenforced => Vec::new(),
            Some(_) => {
                let link = context.catalog.link(self.table, self.constraint)?;
                keys_without_parent(&context.catalog, link, values, !self.is_from_parent, transaction).await?
            }
            None => Vec::new(),
        };
        Ok(())
    }

    /// Fails if the `values` left by [`ConstraintCheck::narrow`] violate the constraint. Set `has_rows` if rows with
    /// these values certainly exist, which saves the search for them.
    pub(super) async fn report_violation(
        &self,
        values: Parents<'_>,
        has_rows: bool,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let Some(first) = values.next_batch(&mut 0)?.map(|batch| batch[0].clone()) else { return Ok(()) };
        if let Some((table, Constraint::Key(index))) = self.constraint(&context.catalog) {
            if index.role != Role::Exclusion {
                return Err(table.duplicate_key(&index.prefix(&first)?));
            }
            let (exclusion, mut position) = (Exclusion::new(table, &index, context)?, 0);
            while let Some(batch) = values.next_batch(&mut position)? {
                for values in batch.iter() {
                    Box::pin(exclusion.refuse(values, transaction)).await?;
                }
            }
            return Ok(());
        }
        let link = context.catalog.link(self.table, self.constraint)?;
        if has_rows {
            return Err(missing_parent_error(link, &first));
        }
        ensure_no_children(link, values, self.is_from_parent, context, transaction).await
    }
}

fn checks_take_locks(context: &StatementContext) -> bool {
    context.settings.isolation() != Isolation::Serializable
        && context.database.feature_level() >= Feature::RowLockModes.level()
}

async fn duplicated(
    table: &Table,
    index: &Index,
    all: Vec<Row>,
    transaction: &mut dyn Transaction,
) -> Result<Vec<Row>, Error> {
    let mut found = Vec::new();
    for values in all {
        let scan = Scan::of_prefix(Placement::of_entries(table, index, &values)?, index.prefix(&values)?);
        let (mut pages, mut entries) = (Scan { limit: Some(2), ..scan }.pages(), 0);
        while entries < 2
            && let Some(page) = pages.next(transaction).await?
        {
            entries += page.len();
        }
        found.extend((entries > 1).then_some(values));
    }
    Ok(found)
}

/// Whether a child with these values needs a parent. Fails with 23503 for a partly NULL key under MATCH FULL.
pub(crate) fn needs_parent(child: &Table, key: &ForeignKey, values: &[Value]) -> Result<bool, Error> {
    let nulls = values.iter().filter(|value| value.is_null()).count();
    if key.match_full && (1..values.len()).contains(&nulls) {
        return Err(foreign_key_violation(child, key)
            .with_detail("MATCH FULL does not allow mixing of null and nonnull key values."));
    }
    Ok(nulls == 0)
}

/// The longest key prefix of `index` that consists of `columns`, filled with their `values`.
pub(super) fn index_prefix(index: &Index, columns: &[usize], values: &[Value]) -> Row {
    index
        .keys
        .iter()
        .map_while(|part| Some(values[columns.iter().position(|id| Some(*id) == part.column())?].clone()))
        .collect()
}

/// The keys of the entries that parents with these values have in the referenced index.
pub(super) fn parent_entries(
    catalog: &Catalog,
    link: Link<'_>,
    values: &[Row],
) -> Result<Vec<(Placement, Bytes)>, Error> {
    if !link.parent.is_partitioned() {
        return keys_in(link, link.index, values);
    }
    let mut entries = Vec::new();
    for keys in by_leaf(catalog, link, values.to_vec())?.0 {
        entries.extend(parent_entries(catalog, keys.link()?, &keys.values)?);
    }
    Ok(entries)
}

fn keys_in(link: Link<'_>, index: &Index, values: &[Row]) -> Result<Vec<(Placement, Bytes)>, Error> {
    let span = |values: &Row| Span::of(link.parent, index, &index_prefix(index, &link.key.referenced, values));
    values.iter().map(|values| span(values).map(|span| (span.placement, span.range.start))).collect()
}

/// The distinct keys among `all` that have no parent row. Takes no locks.
pub(crate) async fn without_parent(
    catalog: &Catalog,
    link: Link<'_>,
    all: Vec<Row>,
    transaction: &mut dyn Transaction,
) -> Result<Vec<Row>, Error> {
    keys_without_parent(catalog, link, all, false, transaction).await
}

/// As [`without_parent`]. With `locks_parents`, it waits for transactions that are removing the parents.
async fn keys_without_parent(
    catalog: &Catalog,
    link: Link<'_>,
    all: Vec<Row>,
    locks_parents: bool,
    transaction: &mut dyn Transaction,
) -> Result<Vec<Row>, Error> {
    if !link.parent.is_partitioned() {
        return find_stored_parents(link, all, locks_parents, transaction).await;
    }
    // The partition bounds at every level select the leaf to search, so the transaction depends on all levels.
    let levels = catalog.descendants_of(link.parent).into_iter().filter(|table| table.is_partitioned());
    levels.map(|table| &**table).chain([link.parent]).for_each(|table| transaction.catalog().uses_table(table));
    let (leaves, mut missing) = by_leaf(catalog, link, all)?;
    for mut keys in leaves {
        let values = std::mem::take(&mut keys.values);
        missing.extend(Box::pin(find_stored_parents(keys.link()?, values, locks_parents, transaction)).await?);
    }
    Ok(missing)
}

async fn find_stored_parents(
    link: Link<'_>,
    mut all: Vec<Row>,
    locks_parents: bool,
    transaction: &mut dyn Transaction,
) -> Result<Vec<Row>, Error> {
    transaction.catalog().uses_table(link.parent);
    let mut seen = HashSet::new();
    all.retain(|values| seen.insert(values.clone()));
    let (mut missing, of_rows) = (Vec::new(), link.parent.row_index().filter(|_| link.index.role == Role::Anchor));
    for chunk in all.chunks(KEYS_AT_ONCE) {
        let keys = keys_in(link, link.index, chunk)?;
        let found = match of_rows.as_ref().filter(|_| locks_parents) {
            Some(of_rows) => transaction.row_locks().lock_parents(&keys_in(link, of_rows, chunk)?, &keys).await?,
            None => transaction.get(&keys, ReadMode::Validated).await?,
        };
        // The parents' row keys are known only from their index entries.
        if locks_parents && of_rows.is_none() {
            let entries = keys.into_iter().zip(&found);
            let entries = entries.filter_map(|((_, key), value)| Some(StoredRow { key, value: value.clone()? }));
            transaction
                .row_locks()
                .lock_parents(&row_keys_of(link.parent, link.index, &Vec::from_iter(entries))?, &[])
                .await?;
        }
        missing.extend(chunk.iter().zip(found).filter(|(_, entry)| entry.is_none()).map(|(values, _)| values.clone()));
    }
    Ok(missing)
}

pub(crate) fn whole_rows(table: &Table, context: &StatementContext) -> Result<Access, Error> {
    let shared = context.catalog.table_by_id(table.id).ok_or_else(|| Error::internal("a table of another catalog"))?;
    Ok(Access::whole_rows(shared.clone()))
}

async fn ensure_no_children(
    link: Link<'_>,
    parents: Parents<'_>,
    blames_parent: bool,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let purpose = SearchPurpose::Restrict { enough: 1, is_from_parent: blames_parent };
    match children(link, parents, purpose, &mut |_, _| Ok(()), context, transaction).await?.first {
        Some((_, key)) if blames_parent => Err(still_referenced_error(link, &key)),
        Some((_, key)) => Err(missing_parent_error(link, &key)),
        None => Ok(()),
    }
}

fn foreign_key_violation(child: &Table, key: &ForeignKey) -> Error {
    let message =
        format!("insert or update on table \"{}\" violates foreign key constraint \"{}\"", child.name, key.name);
    child.violation(SqlState::FOREIGN_KEY_VIOLATION, &key.name, message)
}

pub(crate) fn missing_parent_error(Link { child, key, parent, .. }: Link<'_>, values: &[Value]) -> Error {
    let (columns, values) = (column_list(child, &key.columns), show_values(values));
    foreign_key_violation(child, key)
        .with_detail(format!("Key ({columns})=({values}) is not present in table \"{}\".", parent.name))
}

pub(super) fn still_referenced_error(Link { child, key, parent, .. }: Link<'_>, values: &[Value]) -> Error {
    let (columns, values) = (column_list(parent, &key.referenced), show_values(values));
    let message = format!(
        "update or delete on table \"{}\" violates foreign key constraint \"{}\" on table \"{}\"",
        parent.name, key.name, child.name
    );
    let detail = format!("Key ({columns})=({values}) is still referenced from table \"{}\".", child.name);
    child.violation(SqlState::FOREIGN_KEY_VIOLATION, &key.name, message).with_detail(detail)
}
