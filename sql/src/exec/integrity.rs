//! Constraints that are about several rows: foreign keys, and unique ones that are DEFERRABLE.
//!
//! While a statement writes, it notes its [`Obligations`]; at its end it carries out the [actions](super::referential_actions) and looks whether all is well. Nothing is locked for
//! that: what was read is validated with the transaction. A child reads its parent's entry in a unique index, which only deleting the parent or
//! changing its key writes; a parent reads the range where children would be.
//!
//! What is not well and may wait becomes a [`Doubt`] of the transaction. A doubt names values, not rows, so it stays right whatever is done next.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use quorate_levels::Feature;

use super::StatementContext;
use super::index_reader::{Entries, rows_named};
use super::is_identical;
use super::referential_actions::{Actions, Circles, Firing, Step};
use super::source::{Found, KEYS_AT_ONCE, fetch};
use super::triggers::is_replica;
use crate::catalog::definition::column_list;
use crate::catalog::{Constraint, ForeignKey, Index, Link, Role, Table, show_values};
use crate::error::{Error, SqlState};
use crate::key;
use crate::parse::ddl::Action;
use crate::plan::access::Access;
use crate::plan::index_path::Span;
use crate::storage::{Isolation, Placement, ReadMode, Scan, Transaction};
use crate::value::{Row, Value};

/// Most keys that a statement or a transaction keeps to look at later; about 100 bytes each.
const KEPT_MAX: usize = 5_000_000;
/// The children of more parents are found by one scan, not by a range for each.
const RANGES_MAX: usize = 20_000;

pub(super) fn admit_kept(keys: usize) -> Result<(), Error> {
    if keys <= KEPT_MAX {
        return Ok(());
    }
    let message = format!("more than {KEPT_MAX} keys have pending constraint checks");
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Change the rows in several transactions."))
}

/// Values for which a constraint may not hold.
#[derive(Clone, Debug)]
pub(super) struct Doubt {
    pub table: u32,
    pub constraint: u32,
    pub values: Vec<Row>,
    /// A parent with these values has gone; else a row has got them.
    pub of_parent: bool,
}

/// A referenced key that has gone, and the one that its row has instead.
pub(super) type Gone = (Row, Option<Row>);

/// What follows from the changes of one table. Constraints are named by their ids.
#[derive(Default)]
pub(super) struct Obligations {
    /// Values that rows have got.
    got: BTreeMap<u32, Vec<Row>>,
    /// By foreign key and its table.
    gone: BTreeMap<(u32, u32), Vec<Gone>>,
    /// Values of `got` that were still in doubt when they were last looked at.
    left: usize,
}

impl Obligations {
    /// Notes what a change of a whole row means for foreign keys.
    pub(super) fn note(&mut self, table: &Table, old: Option<&[Value]>, new: Option<&[Value]>) -> Result<(), Error> {
        let both = |columns: &[usize]| [old, new].map(|row| row.map(|row| table.pick(columns, row)));
        for key in &table.foreign_keys {
            if let [old, Some(new)] = both(&key.columns)
                && old.as_ref() != Some(&new)
                && !table.disabled_foreign_keys.contains(&key.id)
                && needs_parent(table, key, &new)?
            {
                self.note_values(key.id, new);
            }
        }
        for reference in &table.references {
            if let [Some(old), new] = both(&reference.referenced)
                && !new.as_ref().is_some_and(|new| new.iter().zip(&old).all(|(new, old)| is_identical(new, old)))
                && !old.iter().any(Value::is_null)
                && !table.disabled_foreign_keys.contains(&reference.foreign_key)
            {
                let gone = self.gone.entry((reference.foreign_key, reference.child)).or_default();
                gone.push((old, new));
                admit_kept(gone.len())?;
            }
        }
        Ok(())
    }

    pub(super) fn note_values(&mut self, constraint: u32, values: Row) {
        self.got.entry(constraint).or_default().push(values);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.got.is_empty() && self.gone.is_empty()
    }

    /// Whether [`Obligations::thin_out`] is due.
    pub(super) fn are_many(&self) -> bool {
        self.got.values().map(Vec::len).sum::<usize>() >= 2 * self.left + 4 * KEYS_AT_ONCE
    }

    /// Forgets the values that are fine already, so that a load of any size takes little memory.
    pub(super) async fn thin_out(
        &mut self,
        table: u32,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        self.left = 0;
        self.skip_on_replica(table, context);
        for mut doubt in self.doubts(table) {
            doubt.narrow(context, transaction).await?;
            self.left += doubt.values.len();
            self.got.insert(doubt.constraint, doubt.values);
        }
        admit_kept(self.left)
    }

    fn doubts(&mut self, table: u32) -> Vec<Doubt> {
        let got = std::mem::take(&mut self.got);
        got.into_iter().map(|(constraint, values)| Doubt { table, constraint, values, of_parent: false }).collect()
    }

    /// As in PostgreSQL, `session_replication_role = replica` switches off the checks and actions of foreign keys.
    fn skip_on_replica(&mut self, table: u32, context: &StatementContext) {
        if is_replica(context)
            && context.database.feature_level() >= Feature::Descriptors.level()
            && let Some(table) = context.catalog.table_by_id(table)
        {
            self.gone.clear();
            self.got.retain(|constraint, _| table.foreign_keys.iter().all(|key| key.id != *constraint));
        }
    }

    /// Ends a statement that has written all its rows. Each of its parts comes with its table. Referential actions fire
    /// triggers only with `firing`. Errors: 23503, 23505, and whatever changing children reports.
    pub(super) async fn settle_all(
        mut changed: Vec<(u32, Obligations)>,
        mut firing: Option<Firing<'_>>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        // Triggers may have changed the rows again.
        let (mut doubts, mut acted) = (Vec::new(), firing.as_ref().is_some_and(|(_, queue)| !queue.is_unused()));
        let mut circles = Circles::default();
        while !changed.is_empty() {
            circles.next_round();
            // Locking reads must find the rows that the statement and its triggers have written.
            transaction.read_as_of(None);
            let mut actions: BTreeMap<u32, Actions<'_>> = BTreeMap::new();
            for (table, mut obligations) in std::mem::take(&mut changed) {
                obligations.skip_on_replica(table, context);
                doubts.extend(obligations.doubts(table));
                for ((constraint, child), gone) in obligations.gone {
                    let link = context.catalog.link(child, constraint)?;
                    let (updated, deleted): (Vec<Gone>, _) = gone.into_iter().partition(|(_, new)| new.is_some());
                    circles.refuse_repeated(link, &updated)?;
                    let steps = [(link.key.on_delete, deleted), (link.key.on_update, updated)];
                    for (action, gone) in steps.into_iter().filter(|(_, gone)| !gone.is_empty()) {
                        let (old, new): (Vec<Row>, _) = gone.into_iter().unzip();
                        // The default may be the very key that has gone.
                        if matches!(action, Action::Refuse | Action::SetDefault) {
                            doubts.push(Doubt { table: child, constraint, values: old.clone(), of_parent: true });
                        }
                        if action != Action::Refuse {
                            let step = Step { link, action, old, new };
                            actions.entry(child).or_default().add(step, context, transaction).await?;
                        }
                    }
                }
            }
            for (child, actions) in actions {
                let firing = firing.as_mut().map(|(run, queue)| (*run, &mut **queue));
                changed.extend(actions.carry_out(firing, context, transaction).await?.map(|follows| (child, follows)));
            }
            acted |= !changed.is_empty();
        }
        for mut doubt in doubts {
            doubt.narrow(context, transaction).await?;
            if doubt.values.is_empty() {
                continue;
            }
            if context.deferred().defers(&doubt, &context.catalog) {
                context.deferred().keep(doubt)?;
            } else {
                doubt.refuse(!acted && !doubt.of_parent, context, transaction).await?;
            }
        }
        Ok(())
    }
}

impl Doubt {
    /// `None` if it has been dropped.
    pub(super) fn constraint<'c>(&self, catalog: &'c crate::catalog::Catalog) -> Option<(&'c Table, Constraint<'c>)> {
        let table = catalog.table_by_id(self.table)?;
        Some((table, table.constraints().find(|constraint| constraint.id() == self.constraint)?))
    }

    /// Keeps the values that no parent has, or that several rows have.
    pub(super) async fn narrow(
        &mut self,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let values = std::mem::take(&mut self.values);
        self.values = match self.constraint(&context.catalog) {
            Some((table, Constraint::Key(index))) => duplicated(table, &index, values, transaction).await?,
            Some(_) => without_parent(context.catalog.link(self.table, self.constraint)?, values, transaction).await?,
            None => Vec::new(),
        };
        Ok(())
    }

    /// After [`Doubt::narrow`]: the error, if there is one. `has_rows` where it is certain that rows have the values.
    pub(super) async fn refuse(
        &self,
        has_rows: bool,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let Some(first) = self.values.first() else { return Ok(()) };
        if let Some((table, Constraint::Key(index))) = self.constraint(&context.catalog) {
            return Err(table.duplicate_key(&index.prefix(first)?));
        }
        let link = context.catalog.link(self.table, self.constraint)?;
        if has_rows {
            return Err(orphan(link, first));
        }
        refuse_children(link, &self.values, self.of_parent, context, transaction).await
    }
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

/// Whether a child with these values refers to anything; 23503 for what MATCH FULL forbids.
pub(super) fn needs_parent(child: &Table, key: &ForeignKey, values: &[Value]) -> Result<bool, Error> {
    let nulls = values.iter().filter(|value| value.is_null()).count();
    if key.match_full && (1..values.len()).contains(&nulls) {
        return Err(
            of_child(child, key).with_detail("MATCH FULL does not allow mixing of null and nonnull key values.")
        );
    }
    Ok(nulls == 0)
}

/// The `values` of `columns` for as many of an index's first parts as there are among them.
fn first_parts(index: &Index, columns: &[usize], values: &[Value]) -> Row {
    index
        .keys
        .iter()
        .map_while(|part| Some(values[columns.iter().position(|id| Some(*id) == part.column())?].clone()))
        .collect()
}

/// Those that no parent has, each once.
pub(super) async fn without_parent(
    link: Link<'_>,
    mut all: Vec<Row>,
    transaction: &mut dyn Transaction,
) -> Result<Vec<Row>, Error> {
    transaction.uses_table(link.parent);
    let mut seen = HashSet::new();
    all.retain(|values| seen.insert(values.clone()));
    let mut missing = Vec::new();
    for chunk in all.chunks(KEYS_AT_ONCE) {
        let entry =
            |values: &Row| Span::of(link.parent, link.index, &first_parts(link.index, &link.key.referenced, values));
        let keys = chunk
            .iter()
            .map(|values| entry(values).map(|span| (span.placement, span.range.start)))
            .collect::<Result<Vec<_>, _>>()?;
        let found = transaction.get(&keys, ReadMode::Snapshot).await?;
        missing.extend(chunk.iter().zip(found).filter(|(_, entry)| entry.is_none()).map(|(values, _)| values.clone()));
    }
    Ok(missing)
}

pub(super) fn whole_rows(table: &Table, context: &StatementContext) -> Result<Access, Error> {
    let shared = context.catalog.table_by_id(table.id).ok_or_else(|| Error::internal("a table of another catalog"))?;
    Ok(Access::whole_rows(shared.clone()))
}

/// The keys of the rows that refer to any of `parents`, each with the place of that one. It stops when it has `enough`; `None`: all are about to change.
pub(super) async fn children(
    link: Link<'_>,
    parents: &[Row],
    enough: Option<usize>,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<Vec<(Bytes, usize)>, Error> {
    let (table, columns) = (link.child, &link.key.columns);
    transaction.uses_table(table);
    let access = whole_rows(table, context)?.wanting(columns.iter().map(|id| table.position(*id)).collect());
    // Compared as keys, in which the types of both sides are alike.
    let wanted: HashMap<Bytes, usize> = parents
        .iter()
        .zip(0..)
        .map(|(values, at)| Ok((key::encode_key(0, values)?, at)))
        .collect::<Result<_, Error>>()?;
    let of_rows = table.row_index();
    let complete =
        table.indexes.iter().filter(|index| !index.building && index.predicate.is_none() && index.role != Role::Anchor);
    let complete = complete.filter(|index| !index.is_inverted());
    let parts = |index: &&Index| first_parts(index, columns, &parents[0]).len();
    let index =
        complete.chain(&of_rows).max_by_key(parts).filter(|index| parts(index) > 0 && parents.len() <= RANGES_MAX);
    // Short scans ask all replica sets at once, and for many parents together.
    let scan = Scan { short: index.is_some(), ..Scan::of_all(table, table.storage_id) };
    let mut spans = match index {
        Some(index) => parents
            .iter()
            .map(|values| Span::of(table, index, &first_parts(index, columns, values)))
            .collect::<Result<_, _>>()?,
        None => vec![Span { placement: scan.placement, range: scan.range.clone(), single: false }],
    };
    Span::put_in_order(&mut spans);
    let (mut entries, mut found) = (Entries::new(spans, scan), Vec::new());
    // A child that is read and then waited for would end the transaction by having changed.
    let is_exact = index.is_some_and(|index| parts(&index) == columns.len());
    let locks = enough.is_none() && (is_exact || context.settings.isolation() != Isolation::Serializable);
    let mode = if locks { ReadMode::EXCLUSIVE } else { ReadMode::Snapshot };
    while enough.is_none_or(|enough| found.len() < enough)
        && let Some(page) = entries.next(&mut super::Reader::Direct(transaction)).await?
    {
        let rows = match index.filter(|index| !index.is_of_rows()) {
            Some(index) => fetch(&access, &rows_named(table, index, &page)?, mode, transaction).await?,
            None => page.into_iter().map(|stored| Found::new(&access, stored)).collect::<Result<_, _>>()?,
        };
        for child in rows {
            found.extend(
                wanted.get(&key::encode_key(0, &child.row)?).map(|at| (Bytes::copy_from_slice(&child.key), *at)),
            );
        }
        admit_kept(found.len())?;
    }
    Ok(found)
}

async fn refuse_children(
    link: Link<'_>,
    parents: &[Row],
    blames_parent: bool,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    match children(link, parents, Some(1), context, transaction).await?.first() {
        Some((_, at)) if blames_parent => Err(still_referenced(link, &parents[*at])),
        Some((_, at)) => Err(orphan(link, &parents[*at])),
        None => Ok(()),
    }
}

fn of_child(child: &Table, key: &ForeignKey) -> Error {
    let message =
        format!("insert or update on table \"{}\" violates foreign key constraint \"{}\"", child.name, key.name);
    child.violation(SqlState::FOREIGN_KEY_VIOLATION, &key.name, message)
}

pub(super) fn orphan(Link { child, key, parent, .. }: Link<'_>, values: &[Value]) -> Error {
    let (columns, values) = (column_list(child, &key.columns), show_values(values));
    of_child(child, key).with_detail(format!("Key ({columns})=({values}) is not present in table \"{}\".", parent.name))
}

pub(super) fn still_referenced(Link { child, key, parent, .. }: Link<'_>, values: &[Value]) -> Error {
    let (columns, values) = (column_list(parent, &key.referenced), show_values(values));
    let message = format!(
        "update or delete on table \"{}\" violates foreign key constraint \"{}\" on table \"{}\"",
        parent.name, key.name, child.name
    );
    let detail = format!("Key ({columns})=({values}) is still referenced from table \"{}\".", child.name);
    child.violation(SqlState::FOREIGN_KEY_VIOLATION, &key.name, message).with_detail(detail)
}
