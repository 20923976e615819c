//! Finds the child rows that reference deleted or updated parent keys.
//!
//! No child may be missed, not even one that commits later. Usually the scanned range is validated with the
//! transaction. Without an index on exactly the foreign key, that range also holds the children of other parents. In
//! that case, at READ COMMITTED, the range is not validated and the parents' index entries are *guarded* (rule 31,
//! guards): transactions that have read those entries cannot commit until this one ends. After taking the guards, the
//! scan uses a new read view.

use bytes::Bytes;

use super::integrity::{index_prefix, parent_entries, whole_rows};
use super::parent_keys::{ChildVisitor, FEW_PARENTS_MAX, ParentJoin, Parents, spill_space};
use crate::catalog::{Index, Link, Role};
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::query::Reader;
use crate::exec::query::fetch_size::rows_at_once;
use crate::exec::query::index_reader::{Entries, row_keys_of};
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::exec::query::source::{FoundRow, fetch};
use crate::exec::spill::{SpillContext as _, Spool};
use crate::physical::access::Access;
use crate::physical::index_path::Span;
use crate::storage::{Isolation, Placement, ReadMode, RowLock, Scan, Transaction};
use crate::value::{Row, Value};

#[derive(Clone, Copy)]
pub(crate) enum SearchPurpose {
    /// All children are about to be deleted or updated.
    Change { deletes: bool },
    /// Any child is a violation, and the search stops after `enough` of them. `is_from_parent` is true if the
    /// transaction has removed the parents, and false if they never existed.
    Restrict { enough: usize, is_from_parent: bool },
}

/// The children that a search has found.
#[derive(Default)]
pub(super) struct Found {
    pub count: usize,
    /// The key of the first child, and its parent's removed key.
    pub first: Option<(Bytes, Row)>,
}

/// Passes the rows that reference any of `parents`, of which there must be some, to `visit`.
pub(super) async fn children(
    link: Link<'_>,
    parents: Parents<'_>,
    purpose: SearchPurpose,
    visit: ChildVisitor<'_>,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<Found, Error> {
    let (table, columns) = (link.child, &link.key.columns);
    transaction.catalog().uses_table(table);
    let row_index = table.row_index();
    let complete =
        table.indexes.iter().filter(|index| !index.building && index.predicate.is_none() && index.role != Role::Anchor);
    let complete = complete.filter(|index| !index.is_inverted());
    let few_parents = parents.in_memory().filter(|rows| rows.len() <= FEW_PARENTS_MAX).unwrap_or_default();
    let parts = |index: &&Index| few_parents.first().map_or(0, |parent| index_prefix(index, columns, parent).len());
    let index = complete.chain(&row_index).max_by_key(parts).filter(|index| parts(index) > 0);
    let is_exact = index.is_some_and(|index| parts(&index) == columns.len());
    let search = ChildSearch {
        context,
        link,
        few_parents,
        purpose,
        index,
        access: whole_rows(table, context)?.with_columns(columns.iter().map(|id| table.position(*id)).collect()),
    };
    let mut matches =
        Matches { join: ParentJoin::new(parents, columns.len(), context).await?, found: Found::default() };
    let isolation = context.settings.isolation();
    let may_guard = !is_exact && !few_parents.is_empty() && isolation == Isolation::ReadCommitted;
    if may_guard && search.guard(transaction).await? {
        Box::pin(search.search_in_read_view(&mut matches, visit, transaction)).await?;
    } else {
        let mode = match purpose {
            // Lock each child as it is read. A child that is read first and locked later may change during the lock
            // wait, which would abort the transaction.
            SearchPurpose::Change { deletes } if is_exact || isolation != Isolation::Serializable => {
                ReadMode::Lock(RowLock { only_existing_rows: false, ..RowLock::for_change(deletes) })
            }
            _ => ReadMode::Validated,
        };
        search.scan(mode, &mut matches, visit, transaction).await?;
    }
    let Matches { join, mut found } = matches;
    join.finish(&mut |child, parent| visit(child, parent).map(|()| found.add(child, &parent[..columns.len()]))).await?;
    // If another transaction is deleting the child, wait for it.
    if matches!(purpose, SearchPurpose::Restrict { .. })
        && let Some((first, _)) = &found.first
        && let Some(newest) = transaction.row_locks().wait_for_deletes(&[search.placed(first.clone())?]).await?
        && newest.contains(&None)
    {
        return Err(concurrent_delete());
    }
    Ok(found)
}

impl Found {
    fn add(&mut self, child: &[u8], removed_key: &[Value]) {
        self.count += 1;
        self.first.get_or_insert_with(|| (Bytes::copy_from_slice(child), removed_key.to_vec()));
    }
}

/// The matches of the rows that a search has read so far.
struct Matches<'a> {
    join: ParentJoin<'a>,
    found: Found,
}

impl Matches<'_> {
    /// The rows have only the columns of the foreign key.
    fn add(&mut self, rows: Vec<FoundRow>, visit: ChildVisitor<'_>) -> Result<(), Error> {
        for FoundRow { key, row, .. } in rows {
            self.join.push(&key, &row, &mut |child, parent| {
                visit(child, parent).map(|()| self.found.add(child, &parent[..row.len()]))
            })?;
        }
        Ok(())
    }
}

/// The error for a child row that has disappeared. Its key may have changed, in which case the statement's retry finds
/// it under the new key.
fn concurrent_delete() -> Error {
    Error::serialization_failure("could not serialize access due to concurrent delete")
}

struct ChildSearch<'a> {
    context: &'a StatementContext,
    link: Link<'a>,
    /// Empty if there are too many to search for each.
    few_parents: &'a [Row],
    purpose: SearchPurpose,
    /// An index that begins with columns of the foreign key.
    index: Option<&'a Index>,
    /// Reads the columns of the foreign key.
    access: Access,
}

impl ChildSearch<'_> {
    /// Guards the parents' entries. Returns whether that keeps new children from committing, so that the scan needs no
    /// validation.
    async fn guard(&self, transaction: &mut dyn Transaction) -> Result<bool, Error> {
        // Other transactions cannot add children to parents that do not exist.
        let has_entries = !matches!(self.purpose, SearchPurpose::Restrict { is_from_parent: false, .. });
        let parents = if has_entries { self.few_parents } else { &[] };
        let keys = Vec::from_iter(parents.iter().map(|parent| parent[..self.link.key.columns.len()].to_vec()));
        transaction.row_locks().guard_entries(&parent_entries(&self.context.catalog, self.link, &keys)?).await
    }

    /// Scans in a new read view, and then locks the children that are to change.
    async fn search_in_read_view(
        &self,
        matches: &mut Matches<'_>,
        visit: ChildVisitor<'_>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let mut seen = Spool::new(spill_space(self.context).spool_space());
        let mut keep = |child: &[u8], parent: &[Value]| match self.purpose {
            SearchPurpose::Change { .. } => seen.push(vec![Value::Bytes(child.into())]),
            SearchPurpose::Restrict { .. } => visit(child, parent),
        };
        let mut outer =
            transaction.statement().renew_read_view().ok_or_else(|| Error::internal("guards need READ COMMITTED"))?;
        transaction.statement().refuse_leases_in_view();
        let mark = transaction.marks().read_mark();
        transaction.marks().read_as_of(None);
        transaction.catalog().uses_table(self.link.child);
        let scanned = match self.scan(ReadMode::Client, matches, &mut keep, transaction).await {
            Ok(()) => transaction.statement().end().await,
            failed => failed,
        };
        transaction.marks().read_as_of(mark);
        transaction.statement().swap_read_view(&mut *outer);
        scanned?;
        let SearchPurpose::Change { deletes } = self.purpose else { return Ok(()) };
        // Only the locked versions count.
        matches.found = Found::default();
        let (mut seen, mut unlocked) = (seen.into_reader(), Vec::new());
        loop {
            while unlocked.len() < KEYS_AT_ONCE
                && let Some(batch) = seen.next_batch()?
            {
                unlocked.extend(batch);
            }
            if unlocked.is_empty() {
                return Ok(());
            }
            let count = rows_at_once(self.link.child, unlocked.len(), self.context);
            let chunk = unlocked.drain(..unlocked.len().min(count));
            let keys = chunk.map(|row| self.placed(spooled_key(&row)?)).collect::<Result<Vec<_>, _>>()?;
            transaction.marks().read_as_of(None);
            let rows = fetch(&self.access, &keys, ReadMode::Lock(RowLock::for_change(deletes)), transaction).await?;
            if rows.len() < keys.len() {
                return Err(concurrent_delete());
            }
            matches.add(rows, visit)?;
        }
    }

    /// Scans for children. `mode` applies to the rows that are fetched through an index. With [`ReadMode::Client`], the
    /// scan itself is not validated either.
    async fn scan(
        &self,
        mode: ReadMode,
        matches: &mut Matches<'_>,
        visit: ChildVisitor<'_>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let (table, client) = (self.link.child, mode == ReadMode::Client);
        // Setting `short` makes the scan read from all replica sets at once, and batch the ranges of many parents.
        let scan = Scan { short: self.index.is_some() && !client, client, ..Scan::of_all(table, table.storage_id) };
        let span = |index, values: &Row| Span::of(table, index, &index_prefix(index, &self.link.key.columns, values));
        let mut spans = match self.index {
            Some(index) => self.few_parents.iter().map(|values| span(index, values)).collect::<Result<_, _>>()?,
            None => vec![Span { placement: scan.placement, range: scan.range.clone(), single: false }],
        };
        Span::sort_and_dedup(&mut spans);
        // The entries of the row index are the rows themselves.
        let rows = if self.index.is_some_and(Index::is_row_index) { spans.len() } else { 0 };
        let mut entries = Entries::new(spans, scan).with_keys_at_once(rows_at_once(table, rows, self.context));
        while !matches!(self.purpose, SearchPurpose::Restrict { enough, .. } if matches.found.count >= enough)
            && let Some(page) = entries.next(&mut Reader::Direct(transaction)).await?
        {
            if let Some(index) = self.index.filter(|index| !index.is_row_index()) {
                for entries in page.chunks(rows_at_once(table, page.len(), self.context)) {
                    let keys = row_keys_of(table, index, entries)?;
                    matches.add(fetch(&self.access, &keys, mode, transaction).await?, visit)?;
                }
            } else {
                let rows = page.into_iter().map(|stored| FoundRow::new(&self.access, stored));
                matches.add(rows.collect::<Result<_, _>>()?, visit)?;
            }
        }
        Ok(())
    }

    fn placed(&self, child: Bytes) -> Result<(Placement, Bytes), Error> {
        Ok((Placement::of_key(self.link.child, &child)?, child))
    }
}

/// The child's key with which a spooled or sorted row begins.
pub(super) fn spooled_key(row: &[Value]) -> Result<Bytes, Error> {
    match row.first() {
        Some(Value::Bytes(key)) => Ok(Bytes::copy_from_slice(key)),
        _ => Err(Error::internal("a spooled child has no key")),
    }
}
