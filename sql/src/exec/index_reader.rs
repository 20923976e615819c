//! Reading through an index: its entries, and the rows that they name or stand for.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::source::{Found, KEYS_AT_ONCE, fetch};
use crate::catalog::{Index, Table, split_entry_value};
use crate::error::Error;
use crate::plan::access::Access;
use crate::plan::expression::Scope;
use crate::plan::index_path::{IndexPath, Span};
use crate::storage::{Pages, Placement, ReadMode, Scan, StoredRow, Transaction};

/// What is stored in some spans, one after the other.
pub(super) struct Entries {
    spans: VecDeque<Span>,
    /// How each is scanned.
    scan: Scan,
    pages: Option<Pages>,
}

impl Entries {
    pub(super) fn new(mut spans: Vec<Span>, scan: Scan) -> Entries {
        if scan.reverse {
            spans.reverse();
        }
        Entries { spans: spans.into(), scan, pages: None }
    }

    /// The next ones, perhaps none; `None` at the end.
    pub(super) async fn next(&mut self, transaction: &mut dyn Transaction) -> Result<Option<Vec<StoredRow>>, Error> {
        let singles = self.spans.iter().take(KEYS_AT_ONCE).take_while(|span| span.single).count();
        if self.pages.is_none() && singles > 0 {
            let keys: Vec<_> = self.spans.drain(..singles).map(|span| (span.placement, span.range.start)).collect();
            let mode = if self.scan.client { ReadMode::Client } else { ReadMode::Snapshot };
            let values = transaction.get(&keys, mode).await?;
            return Ok(Some(
                keys.into_iter()
                    .zip(values)
                    .filter_map(|((_, key), value)| Some(StoredRow { key, value: value? }))
                    .collect(),
            ));
        }
        let begin = || {
            self.spans
                .pop_front()
                .map(|Span { placement, range, .. }| Scan { placement, range, ..self.scan.clone() }.pages())
        };
        let Some(mut pages) = self.pages.take().or_else(begin) else { return Ok(None) };
        let entries = pages.next(transaction).await?;
        self.pages = (!pages.is_done()).then_some(pages);
        Ok(Some(entries.unwrap_or_default()))
    }
}

/// Where the rows of some entries are.
pub(super) fn rows_named(
    table: &Table,
    index: &Index,
    entries: &[StoredRow],
) -> Result<Vec<(Placement, Bytes)>, Error> {
    let named = |entry: &StoredRow| {
        let key = if index.is_of_rows() { entry.key.clone() } else { split_entry_value(&entry.value)?.0 };
        Ok((Placement::of_key(table, &key)?, key))
    };
    entries.iter().map(named).collect()
}

pub(super) struct IndexReader {
    path: Arc<IndexPath>,
    entries: Entries,
    /// Entries whose rows were not asked for yet.
    waiting: std::vec::IntoIter<StoredRow>,
    /// So many rows are fetched next.
    step: usize,
    /// How rows are fetched. Under a LIMIT they are not locked here, since most may not be wanted.
    pub(super) mode: ReadMode,
}

impl IndexReader {
    /// `repeatable`: the statement can be run again unseen if what it reads changes meanwhile.
    pub(super) fn new(
        access: &Access,
        path: &Arc<IndexPath>,
        scope: &Scope<'_>,
        limit: Option<u64>,
        repeatable: bool,
    ) -> Result<IndexReader, Error> {
        let spans = path.spans(&access.table, scope)?;
        let lock = access.lock.filter(|_| limit.is_none() || matches!(spans[..], [Span { single: true, .. }]));
        let (ordered, reverse, limit) = (access.ordered, access.reverse, limit.filter(|_| access.limited));
        let step = limit.and_then(|limit| usize::try_from(limit).ok());
        let short = path.short && repeatable && step.is_none_or(|step| step <= KEYS_AT_ONCE);
        let scan = Scan {
            ordered,
            reverse,
            limit,
            short,
            client: true,
            ..Scan::of_all(&access.table, path.bound.index.storage_id)
        };
        Ok(IndexReader {
            path: path.clone(),
            entries: Entries::new(spans, scan),
            waiting: Vec::new().into_iter(),
            step: step.unwrap_or(KEYS_AT_ONCE).clamp(1, KEYS_AT_ONCE),
            mode: lock.map_or(ReadMode::Client, ReadMode::Lock),
        })
    }

    pub(super) fn is_done(&self) -> bool {
        self.waiting.len() == 0 && self.entries.pages.is_none() && self.entries.spans.is_empty()
    }

    /// The next rows, perhaps none; `None` at the end.
    pub(super) async fn next(
        &mut self,
        access: &Access,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<Vec<Found>>, Error> {
        if self.waiting.len() == 0 {
            let Some(entries) = self.entries.next(transaction).await? else { return Ok(None) };
            self.waiting = entries.into_iter();
        }
        let entries: Vec<StoredRow> = self.waiting.by_ref().take(self.step).collect();
        self.step = (self.step * 2).min(KEYS_AT_ONCE);
        if self.path.covering {
            return entries.into_iter().map(|entry| self.row_in(entry, access)).collect::<Result<_, _>>().map(Some);
        }
        let keys = rows_named(&access.table, &self.path.bound.index, &entries)?;
        fetch(access, &keys, self.mode, transaction).await.map(Some)
    }

    /// Where all its rows are, in the order of their keys; `None` if there are more than `most`.
    pub(super) async fn all_keys(
        &mut self,
        table: &Table,
        most: usize,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<Vec<(Placement, Bytes)>>, Error> {
        let mut keys = Vec::new();
        while let Some(entries) = self.entries.next(transaction).await? {
            // Copied, since a slice would keep its whole page.
            let named = rows_named(table, &self.path.bound.index, &entries)?;
            keys.extend(named.into_iter().map(|(placement, key)| (placement, Bytes::copy_from_slice(&key))));
            if keys.len() > most {
                return Ok(None);
            }
        }
        keys.sort_unstable_by(|a, b| a.1.cmp(&b.1));
        Ok(Some(keys))
    }

    /// The wanted columns from an entry alone.
    fn row_in(&self, entry: StoredRow, access: &Access) -> Result<Found, Error> {
        let (table, bound) = (&access.table, &self.path.bound);
        if bound.index.is_of_rows() {
            return Found::new(access, entry);
        }
        let (key, included) = split_entry_value(&entry.value)?;
        let parts = bound.index.values(&entry.key)?;
        let value = |position: &usize| {
            let id = table.columns[*position].id;
            let in_include = bound.included.as_ref().zip(bound.index.include.iter().position(|column| *column == id));
            match (
                in_include,
                bound.index.part_of(id),
                table.key_columns().iter().position(|column| column == position),
            ) {
                (Some((codec, at)), ..) => codec.decode_column(included, at),
                (_, Some(at), _) => Ok(parts[at].clone()),
                (.., Some(at)) => Ok(table.key_values(&key)?.swap_remove(at)),
                _ => Err(Error::internal("an index was taken to have a column")),
            }
        };
        Ok(Found {
            placement: Placement::AllSlots,
            row: access.columns.iter().map(value).collect::<Result<_, _>>()?,
            key,
        })
    }
}
