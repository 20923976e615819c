//! Runs the stages of a SELECT over the rows of its source: filter, locks, grouping, output, DISTINCT, sort and LIMIT.

use std::borrow::Cow;
use std::collections::HashSet;

use bytes::Bytes;

use super::aggregate::Groups;
use super::blocking::{BlockingStage, OutputSink};
use super::join_pushdown::PendingJoin;
use super::lock_order::{first_sorted_rows, needs_lock_order, next_sorted_run, reads_keys_before_locking};
use super::locking::{next_matching_rows, recheck_locked_rows};
use super::pushdown::ScanPushdown;
use super::source::{FoundRow, PushdownPage, SourceState, TableReader, lock};
use super::{Frame, Reader, Run};
use crate::error::{Error, SqlState};
use crate::exec::profile::{Meter, Part, Stopwatch};
use crate::exec::rows::BATCH_BYTES;
use crate::exec::spill::{SortedRows, compare_rows};
use crate::exec::stack::with_stack;
use crate::logical::expression::Expr;
use crate::logical::query::Grouping;
use crate::physical::access::{Access, Path};
use crate::physical::join_filter::{Origin, origin};
use crate::physical::measurements::Stage;
use crate::physical::pushdown::conditions;
use crate::physical::select::{SelectPlan, Source};
use crate::pushdown_plan::KeyFilter;
use crate::storage::{Isolation, ReadMode, Transaction};
use crate::value::{Row, row_memory};

/// A sort under a LIMIT buffers this many times the wanted rows before it drops the surplus.
const TOP_SLACK: usize = 2;
/// Dropping surplus rows is not worthwhile below this many, unless they are large.
const TOP_ROWS_MIN: usize = 4096;

/// The minimum number of rows that are kept beyond a LIMIT, in case the first ones cannot be locked.
const SPARE_ROWS_MIN: usize = 8;

/// Whether the rows buffered for a sort should be cut to the first `wanted` now.
pub(super) fn should_drop_surplus(rows: usize, wanted: usize, held: usize, frame: &Frame<'_>) -> bool {
    rows >= wanted.saturating_mul(TOP_SLACK) && (rows >= TOP_ROWS_MIN || held > frame.work_memory)
}

enum Batch {
    /// Rows for which WHERE holds.
    Rows(Vec<Row>),
    /// Partial groups of such rows, as the replicas return them.
    Groups(Bytes),
}

/// A query in progress.
pub struct SelectStream {
    source: SourceState,
    pushdown: Option<ScanPushdown>,
    /// Whether building the pushdown plan is postponed. Most correlated lookups finish with their first, batched read,
    /// so the plan is built only if a second read is needed.
    is_pushdown_deferred: bool,
    /// The result of the last stage that needs all rows; `None` until the source has been read, or if all stages
    /// stream.
    buffered: Option<Box<BlockingStage>>,
    /// Rows for which WHERE holds, whose output did not fit into the last batch.
    unprojected: std::vec::IntoIter<Row>,
    /// Rows that have yet to be checked against a volatile WHERE, and how many of its conditions remain to be checked,
    /// counted from the end.
    unfiltered: (Vec<Row>, usize),
    /// Rows that are to be locked, but were not needed yet. They have passed WHERE, unless that is checked late.
    unlocked: std::vec::IntoIter<FoundRow>,
    skip: u64,
    remaining: Option<u64>,
    /// The number of rows that the consumer expects to need. Set only if the query has no LIMIT of its own,
    /// or if DISTINCT makes that a mere guess of the rows to read.
    hint: Option<u64>,
    done: bool,
    /// Set by EXPLAIN ANALYZE.
    meter: Option<Meter>,
}

impl SelectStream {
    /// Starts a query.
    ///
    /// # Errors
    /// 2201W and 2201X for negative limits; the errors of evaluating key values.
    pub fn new(plan: &SelectPlan, run: &Run) -> Result<SelectStream, Error> {
        SelectStream::start(plan, &Frame::new(run), None)
    }

    /// Starts a query. `hint` is the number of rows that the caller expects to read, or `None` for all. It sizes the
    /// first requests to storage.
    ///
    /// # Errors
    /// As [`SelectStream::new`].
    pub fn start(plan: &SelectPlan, frame: &Frame<'_>, hint: Option<u64>) -> Result<SelectStream, Error> {
        let meter = frame.profile.as_ref().map(|profile| profile.start(plan.estimates.id));
        let _stopwatches = meter.as_ref().map(|meter| [Part::Source, Part::Whole].map(|part| meter.time(part)));
        let remaining = row_count(plan.limit.as_ref(), SqlState::INVALID_ROW_COUNT_IN_LIMIT, "LIMIT", frame)?;
        let skip =
            row_count(plan.offset.as_ref(), SqlState::INVALID_ROW_COUNT_IN_OFFSET, "OFFSET", frame)?.unwrap_or(0);
        let hint = if plan.stops_after_distinct_rows() { remaining } else { hint.filter(|_| remaining.is_none()) };
        let limit = remaining.or(hint).map(|rows| rows.saturating_add(skip));
        let is_pushdown_deferred = !frame.arguments.is_empty()
            && matches!(&plan.source, Source::Table(access)
                if matches!(access.path, Path::Range(_)) && access.as_of.is_none());
        let pushdown = if is_pushdown_deferred { None } else { ScanPushdown::new(plan, frame, limit) };
        // A table source gets the limit even if a later stage needs all rows, because the limit determines when it
        // locks them.
        let may_stop = plan.is_streaming() || (plan.stops_after_distinct_rows() && plan.has_only_scans());
        let source_limit = limit.filter(|_| may_stop || matches!(plan.source, Source::Table(_)));
        let mut source = match PendingJoin::new(plan, frame, source_limit, limit) {
            Some(join) => SourceState::PendingJoin(join),
            None => SourceState::new(plan, frame, source_limit, pushdown.as_ref())?,
        };
        if let (SourceState::Table(TableReader::Keys(keys, mode)), Source::Table(access)) = (&mut source, &plan.source)
            && keys.upcoming().len() > 1
            && reads_keys_before_locking(plan, access, frame)
        {
            *mode = ReadMode::Client;
        }
        Ok(SelectStream {
            source,
            pushdown,
            is_pushdown_deferred,
            buffered: None,
            unprojected: Vec::new().into_iter(),
            unfiltered: (Vec::new(), 0),
            unlocked: Vec::new().into_iter(),
            skip,
            remaining,
            hint,
            done: remaining == Some(0),
            meter,
        })
    }

    /// The next rows; `None` at the end. Never an empty batch.
    ///
    /// # Errors
    /// Errors from evaluating expressions and reading storage; 53200 (out of memory).
    pub async fn next(
        &mut self,
        plan: &SelectPlan,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<Vec<Row>>, Error> {
        self.pull(plan, &Frame::new(run), &mut Reader::Direct(transaction), usize::MAX).await
    }

    /// As [`SelectStream::next`], but locks rows and evaluates the output for no more than `demand` rows at a time.
    ///
    /// # Errors
    /// As [`SelectStream::next`].
    pub async fn pull(
        &mut self,
        plan: &SelectPlan,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
        demand: usize,
    ) -> Result<Option<Vec<Row>>, Error> {
        let _stopwatch = self.time(Part::Whole);
        let storage = &mut storage.metered(self.meter.as_ref().filter(|_| matches!(plan.source, Source::Table(_))));
        while !self.done {
            let demand = demand.max(1).saturating_add(self.skip as usize).min(self.wanted());
            let mut batch = if plan.is_streaming() || self.sorts_before_locking(plan) {
                if self.unprojected.len() == 0 {
                    let Some(mut rows) = self.next_filtered(plan, frame, storage, demand).await? else { break };
                    // Apply LIMIT before evaluating the output, whose functions may take locks or send notifications.
                    rows.truncate(self.wanted());
                    self.unprojected = rows.into_iter();
                } else if demand == usize::MAX {
                    crate::cancel::yield_now().await;
                }
                project_batch(plan, frame, &mut self.unprojected, demand)?
            } else {
                let Some(rows) = Box::pin(self.next_buffered(plan, frame, storage, demand)).await? else { break };
                rows
            };
            if plan.output.len() > plan.columns.len() {
                batch.iter_mut().for_each(|row| row.truncate(plan.columns.len()));
            }
            self.count(Stage::Sort, batch.len().min(self.wanted()));
            self.limit(&mut batch);
            self.count(Stage::Limit, batch.len());
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
        self.done = true;
        Ok(None)
    }

    /// Lets the stream leave out rows whose column at `ordinal` is not in `filter`. Call it before the first pull.
    pub(super) fn add_key_filter(
        &mut self,
        plan: &SelectPlan,
        frame: &Frame<'_>,
        ordinal: usize,
        filter: &KeyFilter,
    ) -> Result<(), Error> {
        match (origin(plan, ordinal), &mut self.source) {
            (Some(_), SourceState::PendingJoin(join)) => {
                join.key_filters.push((ordinal, filter.clone()));
                Ok(())
            }
            (Some(Origin::Input(input, ordinal)), source) => source
                .first_input()
                .map_or(Ok(()), |stream| with_stack(|| stream.add_key_filter(input, frame, ordinal, filter))),
            (Some(Origin::Scan(ordinal)), SourceState::Table(reader)) => {
                let existing = self.pushdown.take_if(|pushdown| pushdown.has_key_filter());
                let Some(mut pushdown) = existing.or_else(|| ScanPushdown::for_key_filters(plan, frame)) else {
                    return Ok(());
                };
                pushdown.add_key_filter(ordinal, filter)?;
                reader.push_down(&pushdown);
                (self.pushdown, self.is_pushdown_deferred, self.hint) = (Some(pushdown), false, None);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Starts a join that may run at the replicas, there or here.
    async fn start_join(
        &mut self,
        plan: &SelectPlan,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
    ) -> Result<(), Error> {
        let SourceState::PendingJoin(join) = &mut self.source else { return Ok(()) };
        if let Some(scan) = join.start(plan, frame, storage).await? {
            self.source = SourceState::JoinAtReplicas(Box::new(scan));
            self.meter.iter().for_each(Meter::note_join_at_replicas);
            return Ok(());
        }
        let (hint, key_filters) = (join.hint, std::mem::take(&mut join.key_filters));
        self.source = SourceState::new(plan, frame, hint, None)?;
        key_filters.iter().try_for_each(|(ordinal, filter)| self.add_key_filter(plan, frame, *ordinal, filter))
    }

    fn time(&self, part: Part) -> Option<Stopwatch> {
        self.meter.as_ref().map(|meter| meter.time(part))
    }

    fn count(&self, stage: Stage, rows: usize) {
        if let Some(meter) = &self.meter {
            meter.returned(stage, rows);
        }
    }

    /// True only if the stream has no more rows. False does not promise another row.
    pub fn is_done(&self) -> bool {
        let is_read = || match &self.buffered {
            Some(buffered) => buffered.is_done(),
            None => self.source.is_done() && self.unlocked.len() + self.unfiltered.0.len() == 0,
        };
        self.done || (self.unprojected.len() == 0 && is_read())
    }

    /// Whether the stream sorts its rows first, and then locks only those that a consumer with a LIMIT requests.
    fn sorts_before_locking(&self, plan: &SelectPlan) -> bool {
        matches!((&self.source, &plan.source), (SourceState::Table(reader), Source::Table(access))
            if self.hint.is_some() && reader.needs_locking(access))
    }

    /// The number of rows that LIMIT still allows, plus those that OFFSET will skip.
    fn wanted(&self) -> usize {
        self.remaining.map_or(usize::MAX, |rows| usize::try_from(rows.saturating_add(self.skip)).unwrap_or(usize::MAX))
    }

    fn limit(&mut self, batch: &mut Vec<Row>) {
        if self.skip > 0 {
            let skipped = usize::try_from(self.skip).unwrap_or(usize::MAX).min(batch.len());
            batch.drain(..skipped);
            self.skip -= skipped as u64;
        }
        if let Some(remaining) = &mut self.remaining {
            batch.truncate(usize::try_from(*remaining).unwrap_or(usize::MAX));
            *remaining -= batch.len() as u64;
            self.done = *remaining == 0;
        }
    }

    /// The next rows of the source for which WHERE holds. If the plan locks them, WHERE is checked again afterwards.
    async fn next_filtered(
        &mut self,
        plan: &SelectPlan,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
        demand: usize,
    ) -> Result<Option<Vec<Row>>, Error> {
        let _stopwatch = self.time(Part::Source);
        if let (SourceState::Table(reader), Source::Table(access)) = (&mut self.source, &plan.source)
            && reader.needs_locking(access)
        {
            // Without a sort, a volatile condition is evaluated for no more rows than are needed.
            let late_filter = plan.filter.as_ref().filter(|filter| plan.order_by.is_empty() && filter.is_volatile());
            if self.unlocked.len() == 0 {
                let found = match self.hint {
                    Some(_) if !plan.order_by.is_empty() => {
                        let all = Box::pin(first_sorted_rows(
                            reader,
                            usize::MAX,
                            &HashSet::new(),
                            plan,
                            access,
                            frame,
                            storage,
                        ))
                        .await?;
                        (!all.is_empty()).then_some(all)
                    }
                    _ if needs_lock_order(plan, access, frame) => {
                        Box::pin(next_sorted_run(reader, plan, access, frame, storage)).await?
                    }
                    _ if late_filter.is_some() => Box::pin(reader.next(access, frame, storage)).await?,
                    _ => Box::pin(next_unlocked(reader, plan, access, frame, storage)).await?,
                };
                let Some(found) = found else { return Ok(None) };
                self.unlocked = found.into_iter();
            }
            let rows = Box::pin(lock_first_rows(&mut self.unlocked, late_filter, demand, plan, access, frame, storage))
                .await?;
            self.count(Stage::Source, rows.len());
            return Ok(Some(rows));
        }
        if let (SourceState::Table(reader), Source::Table(access), Some(filter)) =
            (&mut self.source, &plan.source, &plan.filter)
            && access.lock.is_some()
            && frame.context.settings.isolation() != Isolation::Serializable
            && !filter.is_volatile()
            && let Some(transaction) = storage.transaction()
        {
            let found = Box::pin(next_matching_rows(reader, access, filter, frame, self.meter.as_ref(), transaction));
            let rows = found.await?.map(|found| Vec::from_iter(found.into_iter().map(|it| it.into_row(access))));
            self.count(Stage::Source, rows.as_ref().map_or(0, Vec::len));
            return Ok(rows);
        }
        match self.next_source_batch(plan, frame, storage, demand).await? {
            None => Ok(None),
            Some(Batch::Rows(rows)) => Ok(Some(rows)),
            Some(Batch::Groups(_)) => Err(Error::internal("groups came where rows were wanted")),
        }
    }

    /// The next rows for which WHERE holds, or groups of them.
    async fn next_source_batch(
        &mut self,
        plan: &SelectPlan,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
        demand: usize,
    ) -> Result<Option<Batch>, Error> {
        let _stopwatch = self.time(Part::Source);
        if let (true, SourceState::Table(reader)) = (self.is_pushdown_deferred, &mut self.source)
            && !reader.is_done()
            && !reader.is_batched(storage)
        {
            let limit = self.remaining.or(self.hint).map(|rows| rows.saturating_add(self.skip));
            (self.pushdown, self.is_pushdown_deferred) = (ScanPushdown::new(plan, frame, limit), false);
            self.pushdown.iter().for_each(|pushdown| reader.push_down(pushdown));
        }
        if matches!(self.source, SourceState::PendingJoin(_)) {
            Box::pin(self.start_join(plan, frame, storage)).await?;
        }
        let all_conditions = conditions(&plan.filter);
        let (mut rows, remaining) = match (&mut self.source, &plan.source, &self.pushdown) {
            _ if !self.unfiltered.0.is_empty() => {
                (std::mem::take(&mut self.unfiltered.0), &all_conditions[all_conditions.len() - self.unfiltered.1..])
            }
            (SourceState::Table(reader), Source::Table(access), Some(pushdown)) => {
                let page = Box::pin(reader.next_page(access, frame, storage)).await?;
                if let Some(hint) = self.hint.as_mut().filter(|_| !reader.is_done()) {
                    // The hint was too low. Raise it, so that the replicas return more rows with the next page.
                    *hint = hint.saturating_mul(4);
                    reader.set_pushdown(ScanPushdown::new(plan, frame, Some(*hint)).map(|pushdown| pushdown.encoded));
                }
                match page {
                    None => return Ok(None),
                    Some(PushdownPage::Output(output)) if pushdown.returns_groups() => {
                        return Ok(Some(Batch::Groups(output)));
                    }
                    Some(PushdownPage::Output(output)) => {
                        (pushdown.rows(&output)?, pushdown.remaining_conditions(plan))
                    }
                    Some(PushdownPage::Stored(rows)) => (rows, all_conditions),
                }
            }
            (SourceState::JoinAtReplicas(scan), ..) => {
                match Box::pin(scan.next(&mut storage.metered(self.meter.as_ref()))).await? {
                    None => return Ok(None),
                    Some(output) if scan.returns_groups() => return Ok(Some(Batch::Groups(output))),
                    Some(output) => scan.rows(&output, plan)?,
                }
            }
            (source, plan, _) => match source.next(plan, frame, storage, demand).await? {
                Some(rows) => (rows, all_conditions),
                None => return Ok(None),
            },
        };
        let filter = match (&plan.filter, remaining.len()) {
            (_, 0) | (None, _) => {
                self.count(Stage::Source, rows.len());
                return Ok(Some(Batch::Rows(rows)));
            }
            (Some(filter), all) if all == all_conditions.len() => Cow::Borrowed(filter),
            _ => Cow::Owned(Expr::And(remaining.to_vec())),
        };
        let scope = frame.scope();
        if demand < self.wanted() && filter.is_volatile() {
            let (mut rest, mut passed) = (rows.into_iter(), Vec::new());
            while let Some(row) = (passed.len() < demand).then(|| rest.next()).flatten() {
                passed.extend(filter.holds(&scope, &row)?.then_some(row));
            }
            self.unfiltered = (rest.collect(), remaining.len());
            self.count(Stage::Source, passed.len());
            return Ok(Some(Batch::Rows(passed)));
        }
        let (mut result, mut wanted) = (Ok(()), if plan.is_streaming() { self.wanted() } else { usize::MAX });
        rows.retain(|row| {
            let holds = wanted > 0
                && filter.holds(&scope, row).unwrap_or_else(|error| {
                    (result, wanted) = (Err(error), 0);
                    false
                });
            wanted -= usize::from(holds);
            holds
        });
        self.count(Stage::Source, rows.len());
        result.map(|()| Some(Batch::Rows(rows)))
    }

    /// The next rows of a query with grouping, DISTINCT or ORDER BY; perhaps none.
    async fn next_buffered(
        &mut self,
        plan: &SelectPlan,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
        demand: usize,
    ) -> Result<Option<Vec<Row>>, Error> {
        let mut buffered = match self.buffered.take() {
            Some(buffered) if buffered.is_done() && self.unprojected.len() == 0 => return Ok(None),
            Some(buffered) => {
                crate::cancel::yield_now().await;
                buffered
            }
            None => Box::new(self.collect(plan, frame, storage).await?),
        };
        let rows = match (&mut *buffered, &plan.grouping) {
            (BlockingStage::Sorted(sorted), _) => sorted.next_batch()?,
            (BlockingStage::Distinct(distinct), _) => {
                distinct.next_batch(&[], frame)?.inspect(|rows| self.count(Stage::Distinct, rows.len()))
            }
            (BlockingStage::Groups(groups), Some(grouping)) => {
                if self.unprojected.len() == 0 {
                    let mut rows = self.next_groups(groups, grouping, frame)?.unwrap_or_default();
                    rows.truncate(self.wanted());
                    self.unprojected = rows.into_iter();
                }
                Some(project_batch(plan, frame, &mut self.unprojected, demand)?)
            }
            (BlockingStage::Groups(_), None) => return Err(Error::internal("a query without grouping has groups")),
        };
        self.buffered = Some(buffered);
        Ok(rows)
    }

    fn next_groups(
        &self,
        groups: &mut Groups,
        grouping: &Grouping,
        frame: &Frame<'_>,
    ) -> Result<Option<Vec<Row>>, Error> {
        let Some(rows) = groups.next_batch(grouping, frame)? else { return Ok(None) };
        if groups.is_merged {
            // The scan has returned groups instead of rows.
            self.count(Stage::Source, rows.len());
        }
        self.count(Stage::Group, rows.len());
        Ok(Some(rows))
    }

    /// Reads the source to its end, and runs all stages that need all rows, up to the last of them.
    async fn collect(
        &mut self,
        plan: &SelectPlan,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
    ) -> Result<BlockingStage, Error> {
        let wanted = self.wanted();
        if let (Some(_), SourceState::Table(reader), Source::Table(access)) =
            (self.remaining, &self.source, &plan.source)
            && reader.needs_locking(access)
        {
            let _stopwatch = self.time(Part::Source);
            let rows = Box::pin(sort_and_lock(wanted, plan, access, frame, storage)).await?;
            self.count(Stage::Source, rows.len());
            return Ok(BlockingStage::Sorted(SortedRows::of(rows)));
        }
        let mut sink = OutputSink::new(plan, wanted);
        let mut project = |rows: Vec<Row>| {
            let mut rows = rows.into_iter();
            while rows.len() > 0 {
                sink.add(project_batch(plan, frame, &mut rows, usize::MAX)?, frame)?;
            }
            Ok::<bool, Error>(sink.has_enough(plan, wanted))
        };
        let Some(grouping) = &plan.grouping else {
            while let Some(rows) = self.next_filtered(plan, frame, storage, usize::MAX).await? {
                let has_enough = project(rows)?;
                if has_enough || (self.source.is_done() && self.unlocked.len() == 0) {
                    break;
                }
                crate::cancel::yield_now().await;
            }
            self.source.release();
            return sink.finish(plan, wanted, self.meter.as_ref(), frame).await;
        };
        let mut groups = Groups::new(grouping);
        while let Some(batch) = self.next_source_batch(plan, frame, storage, usize::MAX).await? {
            match batch {
                Batch::Rows(rows) => groups.add_rows(&rows, grouping, frame)?,
                Batch::Groups(output) => groups.merge(&output, grouping, frame)?,
            }
            if self.source.is_done() {
                break;
            }
            crate::cancel::yield_now().await;
        }
        self.source.release();
        if !plan.distinct && plan.order_by.is_empty() {
            return Ok(BlockingStage::Groups(groups));
        }
        while let Some(rows) = self.next_groups(&mut groups, grouping, frame)? {
            project(rows)?;
            if !groups.is_done() {
                crate::cancel::yield_now().await;
            }
        }
        drop(groups);
        sink.finish(plan, wanted, self.meter.as_ref(), frame).await
    }
}

/// The value of LIMIT or OFFSET; `None` for NULL.
pub(crate) fn row_count(
    expr: Option<&Expr>,
    code: SqlState,
    clause: &str,
    frame: &Frame<'_>,
) -> Result<Option<u64>, Error> {
    let Some(expr) = expr else { return Ok(None) };
    let count = expr.eval(&frame.scope(), &[])?.as_i64().map(u64::try_from).transpose();
    count.map_err(|_| Error::new(code, format!("{clause} must not be negative")))
}

/// The next rows of a scan for which WHERE holds, not locked yet.
pub(super) async fn next_unlocked(
    reader: &mut TableReader,
    plan: &SelectPlan,
    access: &Access,
    frame: &Frame<'_>,
    storage: &mut Reader<'_>,
) -> Result<Option<Vec<FoundRow>>, Error> {
    let Some(found) = reader.next(access, frame, storage).await? else { return Ok(None) };
    match &plan.filter {
        Some(filter) => filter_rows(found, filter, frame).map(Some),
        None => Ok(Some(found)),
    }
}

/// Locks rows in their order until `wanted` of them still satisfy WHERE. The rest stay unlocked for other transactions.
/// `late_filter` is WHERE, if the rows have not been checked against it yet.
async fn lock_first_rows(
    remaining: &mut std::vec::IntoIter<FoundRow>,
    late_filter: Option<&Expr>,
    wanted: usize,
    plan: &SelectPlan,
    access: &Access,
    frame: &Frame<'_>,
    storage: &mut Reader<'_>,
) -> Result<Vec<Row>, Error> {
    let mut rows = Vec::new();
    while rows.len() < wanted && remaining.len() > 0 {
        let mut next = Vec::new();
        while rows.len() + next.len() < wanted
            && let Some(found) = remaining.next()
        {
            if late_filter.map_or(Ok(true), |filter| filter.holds(&frame.scope(), &found.row))? {
                next.push(found);
            }
        }
        let locked = lock(access, &next, storage).await?;
        let locked = recheck_locked_rows((access, locked), (access, &next), plan.filter.as_ref(), frame)?;
        rows.extend(locked.into_iter().map(|found| found.into_row(access)));
    }
    Ok(rows)
}

/// ORDER BY and LIMIT with locks. Rows are sorted unlocked, and only the first ones are then locked. If too many of
/// those are skipped, the table is scanned again for more.
async fn sort_and_lock(
    wanted: usize,
    plan: &SelectPlan,
    access: &Access,
    frame: &Frame<'_>,
    storage: &mut Reader<'_>,
) -> Result<Vec<Row>, Error> {
    let (mut locked, mut tried) = (Vec::new(), HashSet::new());
    while locked.len() < wanted {
        let missing = wanted - locked.len();
        let max_rows = missing.saturating_add(SPARE_ROWS_MIN.max(4 * tried.len()));
        let mut reader = TableReader::new(access, frame, Some(max_rows as u64), None)?;
        let first = first_sorted_rows(&mut reader, max_rows, &tried, plan, access, frame, storage).await?;
        let is_last = first.len() < max_rows;
        tried.extend(first.iter().map(|found| Bytes::copy_from_slice(&found.key)));
        locked.extend(lock_first_rows(&mut first.into_iter(), None, missing, plan, access, frame, storage).await?);
        if is_last {
            break;
        }
    }
    let mut rows = project(plan, frame, locked)?;
    // In a later scan, a volatile condition may accept a row that sorts before those of an earlier scan.
    if plan.filter.as_ref().is_some_and(Expr::is_volatile) {
        rows.sort_by(|a, b| compare_rows(a, b, &plan.order_by));
    }
    Ok(rows)
}

pub(crate) fn filter_rows(found: Vec<FoundRow>, filter: &Expr, frame: &Frame<'_>) -> Result<Vec<FoundRow>, Error> {
    let scope = frame.scope();
    let mut kept = Vec::with_capacity(found.len());
    for found in found {
        if filter.holds(&scope, &found.row)? {
            kept.push(found);
        }
    }
    Ok(kept)
}

/// Evaluates the output columns of each row: the visible columns, then the hidden sort keys.
fn project(plan: &SelectPlan, frame: &Frame<'_>, rows: Vec<Row>) -> Result<Vec<Row>, Error> {
    let (mut rows, mut output) = (rows.into_iter(), Vec::new());
    while rows.len() > 0 {
        output.extend(project_batch(plan, frame, &mut rows, usize::MAX)?);
    }
    Ok(output)
}

/// As [`project`], for one batch of the rows. Volatile expressions are evaluated for no more than `demand` rows.
fn project_batch(
    plan: &SelectPlan,
    frame: &Frame<'_>,
    rows: &mut std::vec::IntoIter<Row>,
    demand: usize,
) -> Result<Vec<Row>, Error> {
    let is_identity =
        plan.output.iter().enumerate().all(|(n, expr)| matches!(expr, Expr::Column(ordinal) if *ordinal == n));
    if is_identity && rows.as_slice().first().is_none_or(|row| row.len() == plan.output.len()) {
        return Ok(std::mem::take(rows).collect());
    }
    let max_rows = if demand < rows.len() && plan.output.iter().any(Expr::is_volatile) { demand } else { rows.len() };
    let (scope, mut output, mut bytes) = (frame.scope(), Vec::with_capacity(max_rows), 0);
    while bytes < BATCH_BYTES
        && output.len() < max_rows
        && let Some(row) = rows.next()
    {
        let projected: Row = plan.output.iter().map(|expr| expr.eval(&scope, &row)).collect::<Result<_, _>>()?;
        bytes += row_memory(&projected);
        output.push(projected);
    }
    Ok(output)
}
