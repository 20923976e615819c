//! Reads a table through an index: scans its entries, and fetches their rows unless the index covers the query.

mod term_search;

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use self::term_search::{Candidates, TermSearch};
use super::fetch_size::rows_at_once;
use super::reader::{KEYS_AT_ONCE, RangeReader};
use super::source::{FoundRow, read_rows};
use super::{Frame, Reader};
use crate::catalog::{Index, Table, split_entry_value};
use crate::error::Error;
use crate::key;
use crate::physical::access::{Access, Path};
use crate::physical::index_path::{IndexPath, SkipScan, Span};
use crate::storage::{Isolation, Placement, RangeScan, ReadMode, Scan, StoredRow};

/// Reads the index entries of several spans, one span after the other. One request fetches the first entries of many
/// spans.
pub(crate) struct Entries {
    spans: VecDeque<Span>,
    /// The template for the scan of each span.
    scan: Scan,
    /// The spans whose scans have started. Each has its entries that were not returned yet, and a reader for the rest.
    started: VecDeque<(Vec<StoredRow>, RangeReader)>,
    /// The number of spans to start with the next request. Initially small under a LIMIT.
    batch_size: usize,
    /// The most spans of a single key that one request reads.
    keys_at_once: usize,
}

impl Entries {
    pub(crate) fn new(mut spans: Vec<Span>, scan: Scan) -> Entries {
        if scan.reverse {
            spans.reverse();
        }
        let batch_size = if scan.limit.is_some() { 1 } else { KEYS_AT_ONCE };
        Entries { spans: spans.into(), scan, started: VecDeque::new(), batch_size, keys_at_once: KEYS_AT_ONCE }
    }

    /// Lowers the number of single keys in one request, for entries that are large.
    pub(crate) fn with_keys_at_once(self, keys_at_once: usize) -> Entries {
        Entries { keys_at_once, ..self }
    }

    fn is_done(&self) -> bool {
        self.spans.is_empty() && self.started.is_empty()
    }

    /// The next entries, perhaps none; `None` at the end.
    pub(crate) async fn next(&mut self, storage: &mut Reader<'_>) -> Result<Option<Vec<StoredRow>>, Error> {
        if self.started.is_empty() {
            let singles = self.spans.iter().take(self.keys_at_once).take_while(|span| span.single).count();
            if singles > 0 {
                let keys: Vec<_> = self.spans.drain(..singles).map(|span| (span.placement, span.range.start)).collect();
                let mode = if self.scan.client { ReadMode::Client } else { ReadMode::Validated };
                let values = storage.get(&keys, mode).await?;
                let entries =
                    keys.into_iter().zip(values).filter_map(|((_, key), value)| Some(StoredRow { key, value: value? }));
                return Ok(Some(entries.collect()));
            }
            self.begin(storage).await?;
        }
        let Some((entries, rest)) = self.started.front_mut() else { return Ok(None) };
        let mut entries = match std::mem::take(entries) {
            none if none.is_empty() => rest.next(storage).await?.map(|page| page.rows).unwrap_or_default(),
            entries => entries,
        };
        while self.started.front().is_some_and(|(_, rest)| rest.is_done()) {
            self.started.pop_front();
            if let Some((more, _)) = self.started.front_mut() {
                entries.append(more);
            }
        }
        Ok(Some(entries))
    }

    async fn begin(&mut self, storage: &mut Reader<'_>) -> Result<(), Error> {
        let count = self.spans.iter().take(self.batch_size).take_while(|span| !span.single).count();
        self.batch_size = (self.batch_size * 4).min(KEYS_AT_ONCE);
        for Span { placement, range, .. } in self.spans.drain(..count) {
            self.started
                .push_back((Vec::new(), RangeReader::new(Scan { placement, range, ..self.scan.clone() }, true)));
        }
        if count > 1 {
            let ranges = self.started.iter().map(|(_, rest)| (rest.scan.placement, rest.scan.range.clone())).collect();
            let results = Box::pin(storage.scan_ranges(RangeReader::batch(&self.scan, ranges))).await?;
            for ((entries, rest), first) in self.started.iter_mut().zip(results) {
                rest.skip(&first);
                *entries = first.rows;
            }
        }
        Ok(())
    }
}

/// The keys and placements of the rows that these entries point to.
pub(crate) fn row_keys_of(
    table: &Table,
    index: &Index,
    entries: &[StoredRow],
) -> Result<Vec<(Placement, Bytes)>, Error> {
    let row_key = |entry: &StoredRow| {
        let key = if index.is_row_index() { entry.key.clone() } else { split_entry_value(&entry.value)?.0 };
        Ok((Placement::of_key(table, &key)?, key))
    };
    entries.iter().map(row_key).collect()
}

/// The key and placement of the row that an entry of any of the table's indexes points to. A row points to itself.
pub(crate) fn row_key_of(table: &Table, entry: &StoredRow) -> Result<(Placement, Bytes), Error> {
    let key = if is_row(table, entry) { entry.key.clone() } else { split_entry_value(&entry.value)?.0 };
    Ok((Placement::of_key(table, &key)?, key))
}

fn is_row(table: &Table, entry: &StoredRow) -> bool {
    key::storage_id(&entry.key) == Some(table.storage_id)
}

/// A reference to a row that an index lookup has found.
enum Hit {
    /// An entry, or the row itself.
    Stored(StoredRow),
    Key(Bytes),
}

impl Hit {
    fn row(&self, table: &Table) -> Result<(Placement, Bytes), Error> {
        match self {
            Hit::Stored(entry) => row_key_of(table, entry),
            Hit::Key(key) => Ok((Placement::of_key(table, key)?, key.clone())),
        }
    }
}

/// Reads by [`Path::Index`] or [`Path::Union`].
pub(crate) struct IndexReader {
    /// The index, if its entries hold all columns that are wanted.
    covering: Option<Arc<IndexPath>>,
    /// The searches of inverted indexes. They run before `entries` is read.
    searches: Vec<TermSearch>,
    /// The skip scan that is still finding the spans of `entries`.
    skip_scan: Option<Box<SkipScan>>,
    entries: Entries,
    /// Hits whose rows have not been fetched yet.
    unfetched: std::vec::IntoIter<Hit>,
    /// For a union: the keys of the rows found so far, to skip duplicates.
    seen: Option<HashSet<Bytes>>,
    /// The number of rows to fetch next.
    batch_size: usize,
    /// How rows are fetched. Under a LIMIT they are not locked here, since most may not be wanted.
    pub(crate) mode: ReadMode,
}

impl IndexReader {
    /// `is_retryable` is set if the statement can be retried automatically when the rows that it reads change.
    pub(crate) fn new(
        access: &Access,
        frame: &Frame<'_>,
        limit: Option<u64>,
        is_retryable: bool,
    ) -> Result<IndexReader, Error> {
        let scope = &frame.scope();
        let (paths, covering) = match &access.path {
            Path::Index(path) => (std::slice::from_ref(&**path), path.covering.then(|| path.clone())),
            Path::Union(paths) => (&paths[..], None),
            Path::Keys(_) | Path::Range(_) => return Err(Error::internal("an access path has no index")),
        };
        let (mut spans, mut searches, short) = (Vec::new(), Vec::new(), paths.iter().all(|path| path.short));
        let mut uses_all_lists = false;
        for path in paths {
            match path.term_query(scope)? {
                Some(query) => searches.push(TermSearch::new(query, Placement::of_all(&access.table))),
                None if spans.is_empty() => (spans, uses_all_lists) = path.spans(&access.table, scope)?,
                None => spans.extend(path.spans(&access.table, scope)?.0),
            }
        }
        let skip_scan = match &access.path {
            Path::Index(path) => SkipScan::new(path, &access.table, scope)?.map(Box::new),
            _ => None,
        };
        if paths.len() > 1 {
            spans.sort_by_key(|span| !span.single);
        }
        // Rows that are likely to fail the filter are not locked before it is checked. Below SERIALIZABLE that holds
        // for all rows, because only those that match in the statement's snapshot may be waited for.
        let is_exact = matches!(&access.path, Path::Index(path) if !path.is_row_comparison && uses_all_lists)
            && frame.context.settings.isolation() == Isolation::Serializable;
        let is_single = matches!(spans[..], [Span { single: true, .. }]);
        let lock = access.lock.filter(|_| searches.is_empty() && ((limit.is_none() && is_exact) || is_single));
        let (ordered, reverse, limit) = (access.ordered, access.reverse, limit.filter(|_| access.limited));
        let batch_size = limit.and_then(|limit| usize::try_from(limit).ok());
        let short = short && is_retryable && batch_size.is_none_or(|rows| rows <= KEYS_AT_ONCE);
        let placement = Placement::AllSlots;
        let scan = Scan {
            placement,
            range: Default::default(),
            ordered,
            reverse,
            limit,
            pushdown: None,
            condition: None,
            joined: None,
            short,
            client: true,
        };
        Ok(IndexReader {
            covering,
            searches,
            skip_scan,
            entries: Entries::new(spans, scan),
            unfetched: Vec::new().into_iter(),
            seen: matches!(access.path, Path::Union(_)).then(HashSet::new),
            batch_size: batch_size.unwrap_or(KEYS_AT_ONCE).clamp(1, KEYS_AT_ONCE),
            mode: lock.map_or(ReadMode::Client, ReadMode::Lock),
        })
    }

    pub(crate) fn is_done(&self) -> bool {
        self.unfetched.len() == 0 && self.searches.is_empty() && self.skip_scan.is_none() && self.entries.is_done()
    }

    /// Seeks the next value of a skip scan, and adds its spans to those that will be read.
    async fn seek(&mut self, mut scan: Box<SkipScan>, table: &Table, storage: &mut Reader<'_>) -> Result<(), Error> {
        let ranges = vec![(scan.rest.placement, scan.rest.range.clone())];
        let first = RangeScan { rows_max: 1, ..RangeReader::batch(&self.entries.scan, ranges) };
        let found = storage.scan_ranges(first).await?.pop().unwrap_or_default();
        match found.rows.first() {
            Some(entry) => self.entries.spans.extend(scan.advance(table, &entry.key)?),
            None if found.complete => return Ok(()),
            // A batch that is shared with other runs may have had no room for the entry.
            None => {}
        }
        self.skip_scan = (!scan.rest.range.is_empty()).then_some(scan);
        Ok(())
    }

    /// The next hits, perhaps none; `None` at the end.
    async fn hits(&mut self, table: &Table, storage: &mut Reader<'_>) -> Result<Option<Vec<Hit>>, Error> {
        if let Some(scan) = self.skip_scan.take() {
            return Box::pin(self.seek(scan, table, storage)).await.map(|()| Some(Vec::new()));
        }
        let Some(search) = self.searches.last_mut() else {
            return Ok(self.entries.next(storage).await?.map(|entries| entries.into_iter().map(Hit::Stored).collect()));
        };
        let candidates = Box::pin(search.next(storage)).await?;
        self.searches.pop_if(|search| search.is_done());
        let prefix = key::storage_prefix(table.storage_id);
        let row_key = |rest: &Bytes| Bytes::from([&prefix[..], &rest[..]].concat());
        match candidates {
            Candidates::Rows(rows) => Ok(Some(rows.iter().map(row_key).map(Hit::Key).collect())),
            Candidates::AllFrom(start) => {
                let Scan { placement, range, .. } = Scan::of_all(table, table.storage_id);
                self.entries.spans.push_back(Span { placement, range: row_key(&start)..range.end, single: false });
                Ok(Some(Vec::new()))
            }
        }
    }

    /// The next rows, perhaps none; `None` at the end.
    pub(crate) async fn next(
        &mut self,
        access: &Access,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
    ) -> Result<Option<Vec<FoundRow>>, Error> {
        if self.unfetched.len() == 0 {
            let Some(hits) = self.hits(&access.table, storage).await? else { return Ok(None) };
            self.unfetched = hits.into_iter();
        }
        let fetched = if self.covering.is_some() { 0 } else { self.unfetched.len().min(self.batch_size) };
        let count = self.batch_size.min(rows_at_once(&access.table, fetched, &frame.context));
        let hits = self.unfetched.by_ref().take(count);
        self.batch_size = (self.batch_size * 2).min(KEYS_AT_ONCE);
        if let Some(path) = &self.covering {
            let row = |hit| match hit {
                Hit::Stored(entry) => row_from_entry(path, entry, access),
                Hit::Key(_) => Err(Error::internal("an inverted index was taken to have a column")),
            };
            return hits.map(row).collect::<Result<_, _>>().map(Some);
        }
        let (mut found, mut keys) = (Vec::new(), Vec::new());
        for hit in hits {
            let (placement, key) = hit.row(&access.table)?;
            // The key is copied, since a slice would keep its whole page in memory.
            match (self.seen.as_mut().map(|seen| seen.insert(Bytes::copy_from_slice(&key))), hit) {
                (Some(false), _) => {}
                // The hit is the row itself and needs no fetch. It is returned after the fetched rows, which is allowed
                // because a union or an inverted index search promises no order.
                (_, Hit::Stored(entry))
                    if !access.ordered && self.mode == ReadMode::Client && is_row(&access.table, &entry) =>
                {
                    found.push(FoundRow::new(access, entry)?)
                }
                _ => keys.push((placement, key)),
            }
        }
        let mut fetched = read_rows(access, &keys, self.mode, storage).await?;
        fetched.append(&mut found);
        // The rows may be locked before they are sorted, and ORDER BY most often names the primary key.
        if !access.ordered && access.lock.is_some_and(|lock| lock.in_order) {
            fetched.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        }
        Ok(Some(fetched))
    }

    /// The keys and placements of all matching rows, in key order; `None` if there are more than `max_keys`.
    pub(crate) async fn all_keys(
        &mut self,
        table: &Table,
        max_keys: usize,
        storage: &mut Reader<'_>,
    ) -> Result<Option<Vec<(Placement, Bytes)>>, Error> {
        let mut keys = Vec::new();
        while let Some(hits) = self.hits(table, storage).await? {
            for hit in hits {
                let (placement, key) = hit.row(table)?;
                // The key is copied, since a slice would keep its whole page in memory.
                keys.push((placement, Bytes::copy_from_slice(&key)));
            }
            if keys.len() > max_keys {
                return Ok(None);
            }
        }
        keys.sort_unstable_by(|a, b| a.1.cmp(&b.1));
        keys.dedup();
        Ok(Some(keys))
    }
}

/// Builds a row from an index entry alone, for an index-only scan.
fn row_from_entry(path: &IndexPath, entry: StoredRow, access: &Access) -> Result<FoundRow, Error> {
    let (table, bound) = (&access.table, &path.bound);
    if bound.index.is_row_index() {
        return FoundRow::new(access, entry);
    }
    let (key, included) = split_entry_value(&entry.value)?;
    let parts = bound.index.values(&entry.key)?;
    let value = |position: &usize| {
        let id = table.columns[*position].id;
        let in_include = bound.included.as_ref().zip(bound.index.include.iter().position(|column| *column == id));
        match (
            in_include,
            bound.index.key_position(id),
            table.key_columns().iter().position(|column| column == position),
        ) {
            (Some((codec, ordinal)), ..) => codec.decode_column(included, ordinal),
            (_, Some(ordinal), _) => Ok(parts[ordinal].clone()),
            (.., Some(ordinal)) => Ok(table.key_values(&key)?.swap_remove(ordinal)),
            _ => Err(Error::internal("an index was taken to have a column")),
        }
    };
    let row = access.columns.iter().map(value).collect::<Result<_, _>>()?;
    Ok(FoundRow::of_row(Placement::AllSlots, key, row))
}
