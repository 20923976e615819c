//! The sources of a query's rows: tables, series, lists of values, CTEs, subqueries and operators.

use std::sync::Arc;

use bytes::Bytes;
use quorate_sql_types::extended::xid::Xid;

use super::cte::CteReader;
use super::fetch_size::rows_at_once;
use super::index_reader::IndexReader;
use super::join_pushdown::{JoinScan, PendingJoin};
use super::key_list::{KeyList, keys};
use super::locking::RowLocker;
use super::operator::OperatorState;
use super::pushdown::ScanPushdown;
use super::reader::{KEYS_AT_ONCE, RangeReader};
use super::{Frame, Reader, SelectStream};
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::rows::BATCH_ROWS;
use crate::exec::stack::{poll_with_stack, with_stack};
use crate::functions::row_address;
use crate::key;
use crate::logical::expression::{Expr, RelationRows};
use crate::logical::series::Series;
use crate::physical::access::{Access, Path, RangePath};
use crate::physical::select::{SelectPlan, Source};
use crate::physical::statement::Body;
use crate::physical::system_lookup::SystemLookup;
use crate::row::xmin_of;
use crate::statistics::TableCounters;
use crate::storage::{LockStrength, Pages, Placement, ReadMode, RowLock, Scan, StoredRow, Transaction};
use crate::value::{Row, Value};
use crate::virtual_tables::Selection;

/// A row found in a table, decoded, with its key.
#[derive(Clone)]
pub(crate) struct FoundRow {
    pub(crate) placement: Placement,
    pub(crate) key: Bytes,
    pub(crate) row: Row,
    /// The row's version, if it was decoded from a stored row.
    pub(crate) xmin: Xid,
}

impl FoundRow {
    /// A row whose version is not needed.
    pub(crate) fn of_row(placement: Placement, key: Bytes, row: Row) -> FoundRow {
        FoundRow { placement, key, row, xmin: Xid::FROZEN }
    }

    pub(crate) fn of_stored(
        access: &Access,
        placement: Placement,
        key: Bytes,
        value: &[u8],
    ) -> Result<FoundRow, Error> {
        Ok(FoundRow { placement, key, row: decode(access, value)?, xmin: xmin_of(value) })
    }

    pub(crate) fn new(access: &Access, stored: StoredRow) -> Result<FoundRow, Error> {
        FoundRow::of_stored(access, Placement::of_key(&access.table, &stored.key)?, stored.key, &stored.value)
    }

    /// The row's columns, followed by its key or row address if `access` requests one.
    pub(super) fn into_row(mut self, access: &Access) -> Row {
        if access.with_key {
            self.row.push(if access.with_xmin {
                row_address(&self.key, self.xmin)
            } else {
                Value::Bytes(self.key[..].into())
            });
        }
        self.row
    }
}

/// Scans all rows of a table, for callers that have no plan.
pub(crate) struct TableRows {
    access: Access,
    pages: Pages,
}

impl TableRows {
    pub(crate) fn new(access: Access) -> TableRows {
        TableRows { pages: Scan::of_all(&access.table, access.table.storage_id).pages(), access }
    }

    pub(crate) async fn next(&mut self, transaction: &mut dyn Transaction) -> Result<Option<Vec<FoundRow>>, Error> {
        let page = self.pages.next(transaction).await?;
        page.map(|page| page.into_iter().map(|stored| FoundRow::new(&self.access, stored)).collect()).transpose()
    }
}

/// The execution state of a [`Source`].
pub(crate) enum SourceState {
    OneRow(bool),
    Values(usize),
    Series(Option<Series>),
    Rows(std::vec::IntoIter<Row>),
    /// A system table whose rows have not been computed yet.
    Virtual(Option<Box<Selection>>),
    /// Materialized rows, and the number returned so far.
    Materialized(Arc<dyn RelationRows>, usize),
    Cte(CteReader),
    Table(TableReader),
    Subquery(Box<SelectStream>),
    Locked(Box<RowLocker>),
    Operator(Box<OperatorState>),
    /// The [`SelectStream`] replaces this before it reads the first row.
    PendingJoin(Box<PendingJoin>),
    /// The [`SelectStream`] reads this itself, because it may get groups instead of rows.
    JoinAtReplicas(Box<JoinScan>),
}

impl SourceState {
    pub(crate) fn new(
        plan: &SelectPlan,
        frame: &Frame<'_>,
        limit: Option<u64>,
        pushdown: Option<&ScanPushdown>,
    ) -> Result<SourceState, Error> {
        Ok(match &plan.source {
            Source::OneRow => SourceState::OneRow(true),
            Source::Values(_) => SourceState::Values(0),
            Source::Series(plan) => SourceState::Series(plan.start(&frame.scope(), &[])?),
            Source::Unnest(array, _) => {
                let rows = match array.eval(&frame.scope(), &[])? {
                    Value::Array(array) => array.values().iter().map(|value| vec![value.clone()]).collect(),
                    _ => Vec::new(),
                };
                SourceState::Rows(rows.into_iter())
            }
            Source::Table(access) => SourceState::Table(TableReader::new(access, frame, limit, pushdown)?),
            Source::Virtual(table, wanted) => {
                let lookup = plan.filter.as_ref().and_then(|filter| SystemLookup::of(*table, wanted, filter));
                let selection = lookup.and_then(|lookup| lookup.select(&frame.context.catalog, &frame.scope()));
                SourceState::Virtual(selection.map(Box::new))
            }
            Source::InitPlanRows(index) => SourceState::Materialized(frame.init_plan_results[*index].rows()?, 0),
            Source::Cte(_) => SourceState::Cte(CteReader::new(limit)),
            Source::Subquery(plan, _) => {
                SourceState::Subquery(Box::new(with_stack(|| SelectStream::start(plan, frame, limit))?))
            }
            Source::Locked(plan) => SourceState::Locked(Box::new(RowLocker::new(plan, frame, limit)?)),
            Source::Operator(operator) => {
                SourceState::Operator(Box::new(with_stack(|| OperatorState::new(operator, frame, limit))?))
            }
        })
    }

    /// The [input](crate::physical::join_filter::Origin::Input) to which a join's key filter is passed on, if any.
    pub(super) fn first_input(&mut self) -> Option<&mut SelectStream> {
        match self {
            SourceState::Subquery(stream) => Some(stream),
            SourceState::Operator(state) => state.outer(),
            _ => None,
        }
    }

    /// Frees the memory and the files of the operators below, after the last row.
    pub(crate) fn release(&mut self) {
        if matches!(self, SourceState::Subquery(_) | SourceState::Operator(_)) {
            with_stack(|| *self = SourceState::OneRow(false));
        }
    }

    /// True only if the source has no more rows. False does not promise another row.
    pub(crate) fn is_done(&self) -> bool {
        match self {
            SourceState::OneRow(has_row) => !has_row,
            SourceState::Table(reader) => reader.is_done(),
            SourceState::Subquery(stream) => stream.is_done(),
            SourceState::Cte(reader) => reader.is_done(),
            SourceState::Series(series) => series.is_none(),
            SourceState::Rows(rows) => rows.len() == 0,
            SourceState::Materialized(rows, returned) => rows.count() == *returned,
            SourceState::JoinAtReplicas(scan) => scan.is_done(),
            SourceState::Values(_)
            | SourceState::Virtual(_)
            | SourceState::Operator(_)
            | SourceState::Locked(_)
            | SourceState::PendingJoin(_) => false,
        }
    }

    /// The next rows; `None` at the end. A batch may be empty even if more rows follow.
    pub(crate) async fn next(
        &mut self,
        source: &Source,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
        demand: usize,
    ) -> Result<Option<Vec<Row>>, Error> {
        if let (SourceState::Virtual(selection), Source::Virtual(table, wanted)) = (&*self, source) {
            let rows = |context: &StatementContext| context.virtual_rows(table, wanted, selection.as_deref());
            *self = SourceState::Rows(Box::pin(frame.context.attempt(Some(storage), rows)).await?.into_iter());
        }
        match (self, source) {
            (SourceState::OneRow(has_row), _) => Ok(std::mem::take(has_row).then(|| vec![Vec::new()])),
            (SourceState::Values(position), Source::Values(rows)) => {
                let scope = frame.scope();
                let mut end = (*position + BATCH_ROWS).min(rows.len());
                if *position == end {
                    return Ok(None);
                }
                // A row whose function calls must be awaited is a batch of its own, and is evaluated only when it is
                // needed.
                match rows[*position..end].iter().position(|row| row.iter().any(Expr::must_await)) {
                    Some(0) => {
                        *position += 1;
                        let row = Box::pin(super::evaluate::all(&rows[*position - 1], &[], frame, storage)).await?;
                        return Ok(Some(vec![row]));
                    }
                    Some(plain) => end = *position + plain,
                    None => {}
                }
                let batch = rows[*position..end]
                    .iter()
                    .map(|row| row.iter().map(|value| value.eval(&scope, &[])).collect())
                    .collect::<Result<_, _>>()?;
                *position = end;
                Ok(Some(batch))
            }
            (SourceState::Series(series), Source::Series(plan)) => match series {
                Some(running) => {
                    let mut values = Vec::with_capacity(BATCH_ROWS);
                    if !running.take(plan, &frame.context, BATCH_ROWS, &mut values)? {
                        *series = None;
                    }
                    if values.len() == BATCH_ROWS {
                        // A series never waits, and may have billions of values, so yield to notice interrupts.
                        crate::cancel::yield_now().await;
                    }
                    Ok(Some(values.into_iter().map(|value| vec![value]).collect()))
                }
                None => Ok(None),
            },
            (SourceState::Rows(rows), _) => {
                let batch: Vec<Row> = rows.take(BATCH_ROWS).collect();
                Ok((!batch.is_empty()).then_some(batch))
            }
            (SourceState::Materialized(rows, returned), _) => {
                let batch = rows.batch(*returned)?;
                if (*returned + batch.len()) / BATCH_ROWS > *returned / BATCH_ROWS {
                    crate::cancel::yield_now().await;
                }
                *returned += batch.len();
                Ok((!batch.is_empty()).then_some(batch))
            }
            (SourceState::Cte(reader), Source::Cte(scan)) => {
                poll_with_stack(reader.next(scan, frame, storage, demand)).await
            }
            (SourceState::Table(reader), Source::Table(access)) => {
                let found = reader.next(access, frame, storage).await?;
                Ok(found.map(|found| found.into_iter().map(|found| found.into_row(access)).collect()))
            }
            (SourceState::Subquery(stream), Source::Subquery(plan, wanted)) => {
                let batch = poll_with_stack(Box::pin(stream.pull(plan, frame, storage, demand))).await?;
                if wanted.iter().copied().eq(0..plan.columns.len()) {
                    return Ok(batch);
                }
                let pick = |row: Row| wanted.iter().map(|column| row[*column].clone()).collect();
                Ok(batch.map(|rows| rows.into_iter().map(pick).collect()))
            }
            (SourceState::Locked(locker), Source::Locked(plan)) => {
                Box::pin(locker.next(demand, plan, frame, storage)).await
            }
            (SourceState::Operator(state), Source::Operator(operator)) => {
                poll_with_stack(state.next(operator, frame, storage, demand)).await
            }
            _ => Err(Error::internal("a source and its state differ")),
        }
    }
}

/// A page of a scan with a pushdown plan.
pub(crate) enum PushdownPage {
    /// Rows as they are stored: the pushdown plan was not run.
    Stored(Vec<Row>),
    Output(Bytes),
}

/// Reads a table by the access path that the plan chose.
pub(crate) enum TableReader {
    Keys(KeyList, ReadMode),
    Scan(RangeReader),
    Index(Box<IndexReader>),
}

impl TableReader {
    pub(crate) fn new(
        access: &Access,
        frame: &Frame<'_>,
        limit: Option<u64>,
        pushdown: Option<&ScanPushdown>,
    ) -> Result<TableReader, Error> {
        if access.lock.is_some() && access.as_of.is_some() {
            return Err(Error::unsupported(
                "FOR UPDATE with AS OF SYSTEM TIME",
                "Historical rows are read-only and cannot be locked.",
            ));
        }
        if access.table.is_partitioned() {
            return Err(Error::internal("the partitions of a table were not planned"));
        }
        // An error is left for the filter to report, if a row reaches it.
        if access.one_time_filters.iter().any(|filter| matches!(filter.holds(&frame.scope(), &[]), Ok(false))) {
            return Ok(TableReader::Keys(KeyList::default(), ReadMode::Client));
        }
        let is_full_scan = access.path.is_full_scan();
        count_access(access, frame);
        let is_retryable = !matches!(frame.plan.body, Body::CopyOut(..));
        let scan_all = || {
            let scan = Scan { client: true, ..Scan::of_all(&access.table, access.table.storage_id) };
            Ok(TableReader::Scan(RangeReader::new(scan, false)))
        };
        match &access.path {
            // One branch would find all rows, and the union would keep their keys in memory. The filter is complete.
            Path::Union(paths) if paths.iter().any(|path| path.has_long_list(&frame.scope())) => scan_all(),
            Path::Index(_) | Path::Union(_) => {
                Ok(TableReader::Index(Box::new(IndexReader::new(access, frame, limit, is_retryable)?)))
            }
            Path::Keys(values) => {
                let Some(keys) = keys(access, values, frame)? else {
                    if !access.path.may_have_too_many_keys() {
                        return Err(Error::internal("a lookup without a complete filter has too many keys"));
                    }
                    return scan_all();
                };
                // Under a LIMIT most of the rows may not be needed, so they are locked later.
                let lock = access.lock.filter(|_| limit.is_none() || keys.upcoming().len() == 1);
                // A row that leaves the only key no longer matches, so a retry would not find it either.
                let lock =
                    lock.map(|lock| RowLock { follows_moves: keys.upcoming().len() > 1, is_unread: true, ..lock });
                Ok(TableReader::Keys(keys, lock.map_or(ReadMode::Client, ReadMode::Lock)))
            }
            Path::Range(path) => Ok(match key_range(access, path, frame)? {
                Some((placement, range)) => {
                    let limit = limit.filter(|_| access.limited);
                    let (ordered, reverse) = (access.ordered, access.reverse);
                    let scan = Scan {
                        placement,
                        range,
                        ordered,
                        reverse,
                        limit,
                        pushdown: pushdown.map(|pushdown| pushdown.encoded.clone()),
                        condition: pushdown.and_then(ScanPushdown::condition),
                        joined: None,
                        short: path.short && is_retryable && limit.is_none_or(|rows| rows <= KEYS_AT_ONCE as u64),
                        client: true,
                    };
                    let mut range = RangeReader::new(scan, !is_full_scan || limit.is_some());
                    range.is_short_in_batch = is_retryable;
                    TableReader::Scan(range)
                }
                // A comparison with NULL: no rows.
                None => TableReader::Keys(KeyList::default(), ReadMode::Client),
            }),
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        match self {
            TableReader::Keys(keys, _) => keys.upcoming().is_empty(),
            TableReader::Scan(range) => range.is_done(),
            TableReader::Index(reader) => reader.is_done(),
        }
    }

    /// Whether the next rows are read without a pushdown plan, in one batch with the reads of other executions of the
    /// plan.
    pub(super) fn is_batched(&self, storage: &Reader<'_>) -> bool {
        matches!(self, TableReader::Scan(range) if range.is_batched(storage))
    }

    /// Sets the pushdown plan and the condition for the following pages of a scan.
    pub(super) fn push_down(&mut self, pushdown: &ScanPushdown) {
        if let TableReader::Scan(range) = self {
            (range.scan.pushdown, range.scan.condition) = (Some(pushdown.encoded.clone()), pushdown.condition());
        }
    }

    /// Replaces the pushdown plan for the following pages of a scan.
    pub(super) fn set_pushdown(&mut self, pushdown_plan: Option<Bytes>) {
        if let TableReader::Scan(range) = self {
            range.scan.pushdown = pushdown_plan;
        }
    }

    /// The next rows, not yet filtered; `None` at the end. Rows read by key are locked if the plan asks for it. Scanned
    /// rows never are.
    pub(crate) async fn next(
        &mut self,
        access: &Access,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
    ) -> Result<Option<Vec<FoundRow>>, Error> {
        let mut historical = access.as_of.as_ref().map(|historical| historical.begin());
        let storage = &mut storage.or_historical(&mut historical);
        match self {
            TableReader::Keys(keys, mode) => {
                let count = rows_at_once(&access.table, keys.upcoming().len(), &frame.context);
                let wanted = keys.take(count)?;
                if wanted.is_empty() {
                    return Ok(None);
                }
                read_rows(access, &wanted, *mode, storage).await.map(Some)
            }
            TableReader::Index(reader) => Box::pin(reader.next(access, frame, storage)).await,
            TableReader::Scan(range) => {
                let Some(page) = Box::pin(range.next(storage)).await? else { return Ok(None) };
                let mut found = Vec::with_capacity(page.rows.len());
                for stored in page.rows {
                    let placement = if access.lock.is_some() {
                        Placement::of_key(&access.table, &stored.key)?
                    } else {
                        Placement::AllSlots
                    };
                    found.push(FoundRow::of_stored(access, placement, stored.key, &stored.value)?);
                }
                if frame.context.cancel.is_cancelled() || found.len() > BATCH_ROWS {
                    // Pages may come from memory without any wait, so yield to notice interrupts.
                    crate::cancel::yield_now().await;
                }
                Ok(Some(found))
            }
        }
    }

    /// The next rows, or the output of the pushdown plan for them; `None` at the end.
    pub(super) async fn next_page(
        &mut self,
        access: &Access,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
    ) -> Result<Option<PushdownPage>, Error> {
        let TableReader::Scan(range) = self else {
            let found = self.next(access, frame, storage).await?;
            return Ok(found.map(|found| PushdownPage::Stored(found.into_iter().map(|found| found.row).collect())));
        };
        let mut historical = access.as_of.as_ref().map(|historical| historical.begin());
        let Some(page) = range.next(&mut storage.or_historical(&mut historical)).await? else { return Ok(None) };
        if let Some(output) = page.output {
            return Ok(Some(PushdownPage::Output(output)));
        }
        page.rows
            .iter()
            .map(|stored| decode(access, &stored.value))
            .collect::<Result<_, _>>()
            .map(|rows| Some(PushdownPage::Stored(rows)))
    }

    /// Whether the plan requires row locks that this reader does not take.
    pub(crate) fn needs_locking(&self, access: &Access) -> bool {
        access.lock.is_some()
            && match self {
                TableReader::Keys(_, mode) => *mode == ReadMode::Client,
                TableReader::Scan(_) => true,
                TableReader::Index(reader) => reader.mode == ReadMode::Client,
            }
    }
}

/// Adds the start of a read to the statistics of its table and indexes.
pub(super) fn count_access(access: &Access, frame: &Frame<'_>) {
    let is_full_scan = access.path.is_full_scan();
    let used =
        TableCounters { scans: is_full_scan.into(), lookups: (!is_full_scan).into(), ..TableCounters::default() };
    frame.context.count(&access.table, used);
    super::tracing::trace_read(access, frame);
    // Reads by primary key are not counted per index. Their count is the table's lookups minus the scans of its
    // other indexes.
    for path in access.path.index_paths().iter().filter(|path| !path.bound.index.is_row_index()) {
        frame.context.count_index_scan(&access.table, path.bound.index.id);
    }
}

/// Locks rows that a scan found, and reads their newest versions. Rows that are gone are left out.
pub(crate) async fn lock(
    access: &Access,
    found: &[FoundRow],
    storage: &mut Reader<'_>,
) -> Result<Vec<FoundRow>, Error> {
    let wanted = Vec::from_iter(found.iter().map(|found| (found.placement, found.key.clone())));
    read_rows(access, &wanted, access.lock.map_or(ReadMode::EXCLUSIVE, ReadMode::Lock), storage).await
}

/// [`read_rows`] in a transaction.
pub(crate) async fn fetch(
    access: &Access,
    keys: &[(Placement, Bytes)],
    mode: ReadMode,
    transaction: &mut dyn Transaction,
) -> Result<Vec<FoundRow>, Error> {
    read_rows(access, keys, mode, &mut Reader::Direct(transaction)).await
}

/// Reads rows by their keys, and leaves out the missing ones.
pub(crate) async fn read_rows(
    access: &Access,
    keys: &[(Placement, Bytes)],
    mode: ReadMode,
    storage: &mut Reader<'_>,
) -> Result<Vec<FoundRow>, Error> {
    let mut found = Vec::with_capacity(keys.len());
    for chunk in keys.chunks(KEYS_AT_ONCE) {
        let values = storage.get(chunk, mode).await?;
        for ((placement, key), value) in chunk.iter().zip(values) {
            if let Some(value) = value {
                found.push(FoundRow::of_stored(access, *placement, key.clone(), &value)?);
            }
        }
    }
    if let ReadMode::Lock(lock @ RowLock { strength: LockStrength::KeyShare, .. }) = mode
        && storage.transaction().is_some_and(|transaction| transaction.row_locks().keeps_seen_versions(lock))
    {
        Box::pin(restore_seen_versions(access, &mut found, storage)).await?;
    }
    Ok(found)
}

/// Replaces `locked` rows by their versions in the read view, unless a column of a unique key has changed since. A
/// cursor would otherwise skip a row after an update that does not even conflict with its FOR KEY SHARE.
async fn restore_seen_versions(
    access: &Access,
    locked: &mut [FoundRow],
    storage: &mut Reader<'_>,
) -> Result<(), Error> {
    let table = &access.table;
    let is_key = |position: &usize| {
        table.indexes.iter().any(|index| index.unique && index.key_position(table.columns[*position].id).is_some())
    };
    let keys = Vec::from_iter(locked.iter().map(|found| (found.placement, found.key.clone())));
    let mut seen = read_rows(access, &keys, ReadMode::Client, storage).await?.into_iter().peekable();
    for newest in locked {
        let Some(seen) = seen.next_if(|seen| seen.key == newest.key) else { continue };
        if access.columns.iter().zip(seen.row.iter().zip(&newest.row)).all(|(at, (old, new))| old == new || !is_key(at))
        {
            *newest = seen;
        }
    }
    Ok(())
}

pub(crate) fn decode(access: &Access, value: &[u8]) -> Result<Row, Error> {
    let mut row = Vec::with_capacity(access.stored_ordinals.len());
    access.codec.decode_columns(value, &access.stored_ordinals, &mut row)?;
    Ok(row)
}

/// The range of keys to scan, and its placement; `None` if it is empty or a bound is NULL.
pub(super) fn key_range(
    access: &Access,
    range: &RangePath,
    frame: &Frame<'_>,
) -> Result<Option<(Placement, std::ops::Range<Bytes>)>, Error> {
    let scope = frame.scope();
    let table = &access.table;
    let mut prefix = key::storage_prefix(table.storage_id).to_vec();
    for value in &range.prefix {
        let value = value.value(&scope, &[])?;
        if value.is_null() {
            return Ok(None);
        }
        key::encode_value(&value, &mut prefix)?;
    }
    let whole = key::prefix_range(prefix.clone().into());
    let bound = |expr: &Expr| -> Result<Option<Vec<u8>>, Error> {
        let value = expr.value(&scope, &[])?;
        if value.is_null() {
            return Ok(None);
        }
        let mut bytes = prefix.clone();
        key::encode_value(&value, &mut bytes)?;
        Ok(Some(bytes))
    };
    let after = |bytes: &[u8]| key::prefix_end(bytes).ok_or_else(|| Error::internal("a key has no end"));
    let (mut start, mut end) = (whole.start, whole.end);
    if let Some((lower, inclusive)) = &range.lower {
        let Some(bytes) = bound(lower)? else { return Ok(None) };
        start = if *inclusive { bytes.into() } else { after(&bytes)? };
    }
    if let Some((upper, inclusive)) = &range.upper {
        let Some(bytes) = bound(upper)? else { return Ok(None) };
        end = if *inclusive { after(&bytes)? } else { bytes.into() };
    }
    if start >= end {
        return Ok(None);
    }
    let placement = match (Placement::of_all(table), &range.slot) {
        (Placement::AllSlots, Some(values)) => {
            let values = values.iter().map(|value| value.eval(&scope, &[])).collect::<Result<Vec<_>, _>>()?;
            if values.iter().any(Value::is_null) {
                return Ok(None);
            }
            Placement::Slot(key::slot(&values)?)
        }
        (whole, _) => whole,
    };
    Ok(Some((placement, start..end)))
}
