//! Finds the child rows that reference deleted or updated parent keys.
//!
//! No child may be missed, not even one that commits later. Usually the scanned range is validated with the
//! transaction. Without an index on exactly the foreign key, that range also holds the children of other parents. In
//! that case, at READ COMMITTED, the range is not validated and the parents' index entries are *guarded* (rule 31,
//! guards): transactions that have read those entries cannot commit until this one ends. After taking the guards, the
//! scan uses a new read view.

use std::collections::HashMap;

use bytes::Bytes;

use super::integrity::{index_prefix, parent_entries, whole_rows};
use crate::catalog::{Index, Link, Role};
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::context::deferred::check_pending_limit;
use crate::exec::query::Reader;
use crate::exec::query::index_reader::{Entries, row_keys_of};
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::exec::query::source::{FoundRow, fetch};
use crate::key;
use crate::physical::access::Access;
use crate::physical::index_path::Span;
use crate::storage::{Isolation, Placement, ReadMode, RowLock, Scan, Transaction};
use crate::value::Row;

/// For more parents than this, one validated scan replaces the separate range or guard of each parent.
const RANGES_MAX: usize = 20_000;

#[derive(Clone, Copy)]
pub(crate) enum SearchPurpose {
    /// All children are about to be deleted or updated.
    Change { deletes: bool },
    /// Any child is a violation, and the search stops after `enough` of them. `is_from_parent` is true if the
    /// transaction has removed the parents, and false if they never existed.
    Restrict { enough: usize, is_from_parent: bool },
}

/// A child's key, and the position of its parent.
type Child = (Bytes, usize);

/// The keys of the rows that reference any of `parents`, each with the index of its parent.
pub(crate) async fn children(
    link: Link<'_>,
    parents: &[Row],
    purpose: SearchPurpose,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<Vec<Child>, Error> {
    let (table, columns) = (link.child, &link.key.columns);
    transaction.catalog().uses_table(table);
    let row_index = table.row_index();
    let complete =
        table.indexes.iter().filter(|index| !index.building && index.predicate.is_none() && index.role != Role::Anchor);
    let complete = complete.filter(|index| !index.is_inverted());
    let parts = |index: &&Index| index_prefix(index, columns, &parents[0]).len();
    let are_few = parents.len() <= RANGES_MAX;
    let index = complete.chain(&row_index).max_by_key(parts).filter(|index| parts(index) > 0 && are_few);
    let is_exact = index.is_some_and(|index| parts(&index) == columns.len());
    let position = |(values, parent_index): (&Row, usize)| Ok((key::encode_key(0, values)?, parent_index));
    let search = ChildSearch {
        catalog: &context.catalog,
        link,
        parents,
        purpose,
        index,
        access: whole_rows(table, context)?.with_columns(columns.iter().map(|id| table.position(*id)).collect()),
        positions: parents.iter().zip(0..).map(position).collect::<Result<_, Error>>()?,
    };
    let isolation = context.settings.isolation();
    let found = if !is_exact && are_few && isolation == Isolation::ReadCommitted && search.guard(transaction).await? {
        Box::pin(search.search_in_read_view(transaction)).await?
    } else {
        let mode = match purpose {
            // Lock each child as it is read. A child that is read first and locked later may change during the lock
            // wait, which would abort the transaction.
            SearchPurpose::Change { deletes } if is_exact || isolation != Isolation::Serializable => {
                ReadMode::Lock(RowLock { only_existing_rows: false, ..RowLock::for_change(deletes) })
            }
            _ => ReadMode::Validated,
        };
        search.scan(mode, transaction).await?
    };
    // If another transaction is deleting the child, wait for it.
    if matches!(purpose, SearchPurpose::Restrict { .. })
        && !found.is_empty()
        && let Some(newest) = transaction.row_locks().wait_for_deletes(&search.keys_of(&found[..1])?).await?
        && newest.contains(&None)
    {
        return Err(concurrent_delete());
    }
    Ok(found)
}

/// The error for a child row that has disappeared. Its key may have changed, in which case the statement's retry finds
/// it under the new key.
fn concurrent_delete() -> Error {
    Error::serialization_failure("could not serialize access due to concurrent delete")
}

struct ChildSearch<'a> {
    catalog: &'a crate::catalog::Catalog,
    link: Link<'a>,
    parents: &'a [Row],
    purpose: SearchPurpose,
    /// An index that begins with columns of the foreign key.
    index: Option<&'a Index>,
    /// Reads the columns of the foreign key.
    access: Access,
    /// Maps each parent's encoded key to its position in `parents`. Parent and child columns have the same encoding.
    positions: HashMap<Bytes, usize>,
}

impl ChildSearch<'_> {
    /// Guards the parents' entries. Returns whether that keeps new children from committing, so that the scan needs no
    /// validation.
    async fn guard(&self, transaction: &mut dyn Transaction) -> Result<bool, Error> {
        // Other transactions cannot add children to parents that do not exist.
        let has_entries = !matches!(self.purpose, SearchPurpose::Restrict { is_from_parent: false, .. });
        transaction
            .row_locks()
            .guard_entries(&parent_entries(self.catalog, self.link, if has_entries { self.parents } else { &[] })?)
            .await
    }

    /// Scans in a new read view, and then locks the children that are to change.
    async fn search_in_read_view(&self, transaction: &mut dyn Transaction) -> Result<Vec<Child>, Error> {
        let mut outer =
            transaction.statement().renew_read_view().ok_or_else(|| Error::internal("guards need READ COMMITTED"))?;
        transaction.statement().refuse_leases_in_view();
        let mark = transaction.marks().read_mark();
        transaction.marks().read_as_of(None);
        transaction.catalog().uses_table(self.link.child);
        let seen = match self.scan(ReadMode::Client, transaction).await {
            Ok(seen) => transaction.statement().end().await.map(|()| seen),
            failed => failed,
        };
        transaction.marks().read_as_of(mark);
        transaction.statement().swap_read_view(&mut *outer);
        let SearchPurpose::Change { deletes } = self.purpose else { return seen };
        let mut found = Vec::new();
        for chunk in seen?.chunks(KEYS_AT_ONCE) {
            let mode = ReadMode::Lock(RowLock::for_change(deletes));
            transaction.marks().read_as_of(None);
            let rows = fetch(&self.access, &self.keys_of(chunk)?, mode, transaction).await?;
            if rows.len() < chunk.len() {
                return Err(concurrent_delete());
            }
            self.add_children(rows, &mut found)?;
        }
        Ok(found)
    }

    /// Scans for children. `mode` applies to the rows that are fetched through an index. With [`ReadMode::Client`], the
    /// scan itself is not validated either.
    async fn scan(&self, mode: ReadMode, transaction: &mut dyn Transaction) -> Result<Vec<Child>, Error> {
        let (table, client) = (self.link.child, mode == ReadMode::Client);
        // Setting `short` makes the scan read from all replica sets at once, and batch the ranges of many parents.
        let scan = Scan { short: self.index.is_some() && !client, client, ..Scan::of_all(table, table.storage_id) };
        let span = |index, values: &Row| Span::of(table, index, &index_prefix(index, &self.link.key.columns, values));
        let mut spans = match self.index {
            Some(index) => self.parents.iter().map(|values| span(index, values)).collect::<Result<_, _>>()?,
            None => vec![Span { placement: scan.placement, range: scan.range.clone(), single: false }],
        };
        Span::sort_and_dedup(&mut spans);
        let (mut entries, mut found) = (Entries::new(spans, scan), Vec::new());
        while !matches!(self.purpose, SearchPurpose::Restrict { enough, .. } if found.len() >= enough)
            && let Some(page) = entries.next(&mut Reader::Direct(transaction)).await?
        {
            let rows = match self.index.filter(|index| !index.is_row_index()) {
                Some(index) => fetch(&self.access, &row_keys_of(table, index, &page)?, mode, transaction).await?,
                None => page.into_iter().map(|stored| FoundRow::new(&self.access, stored)).collect::<Result<_, _>>()?,
            };
            self.add_children(rows, &mut found)?;
        }
        Ok(found)
    }

    /// Adds the rows that reference one of the parents to `found`.
    fn add_children(&self, rows: Vec<FoundRow>, found: &mut Vec<Child>) -> Result<(), Error> {
        for row in rows {
            let position = self.positions.get(&key::encode_key(0, &row.row)?);
            found.extend(position.map(|parent_index| (Bytes::copy_from_slice(&row.key), *parent_index)));
        }
        check_pending_limit(found.len())
    }

    fn keys_of(&self, children: &[Child]) -> Result<Vec<(Placement, Bytes)>, Error> {
        children.iter().map(|(key, _)| Ok((Placement::of_key(self.link.child, key)?, key.clone()))).collect()
    }
}
