//! Runs a [join at the replicas](crate::physical::join_pushdown): computes its broadcast rows, and reads its pages as
//! those of a scan.
//!
//! The choice is made before the first row. Until then nothing has been returned, so the join can still run here
//! instead.

use bytes::Bytes;

use super::pushdown::{condition_of, top_n_count};
use super::reader::RangeReader;
use super::source::{count_access, key_range};
use super::{Frame, Reader, SelectStream};
use crate::context::EvalContext as _;
use crate::error::Error;
use crate::exec::rows::memory;
use crate::exec::stack::poll_with_stack;
use crate::logical::expression::Expr;
use crate::physical::access::{Access, Path};
use crate::physical::join_filter::{column_of, source_ordinal};
use crate::physical::join_pushdown::{
    BROADCAST_ROWS_MAX, JoinMethod, JoinPushdown, JoinStep, JoinedRelation, join_pushdown, may_push_down_join,
};
use crate::physical::operator::JoinType;
use crate::physical::pushdown::{Pushdown, conditions};
use crate::physical::select::SelectPlan;
use crate::pushdown_plan::{self, JoinInput, JoinSpec, KeyFilter, OutputSpec, PushdownSpec};
use crate::settings::JoinPushdownMode;
use crate::storage::{JoinedRange, Placement, Scan};
use crate::value::Row;

/// A broadcast is given up once its decoded rows take this much memory. Its encoding would be too large anyway.
const BROADCAST_MEMORY_MAX: usize = 4 << 20;

/// A join that may run at the replicas, and has not begun.
pub(crate) struct PendingJoin {
    /// The number of rows that are expected to be read, if not all.
    pub(super) hint: Option<u64>,
    /// The sum of the plan's LIMIT and OFFSET.
    limit: Option<u64>,
    /// The key filters of joins above, by the ordinal of the plan's result column.
    pub(super) key_filters: Vec<(usize, KeyFilter)>,
}

/// A join that runs at the replicas.
pub(crate) struct JoinScan {
    pages: RangeReader,
    stages: Pushdown,
    /// The number of columns of the plan's source.
    width: usize,
}

impl PendingJoin {
    /// `None` if the plan certainly runs at the gateway. That includes plans of which few rows may be read, since the
    /// optimizer has chosen them for a quick start.
    pub(super) fn new(
        plan: &SelectPlan,
        frame: &Frame<'_>,
        hint: Option<u64>,
        limit: Option<u64>,
    ) -> Option<Box<Self>> {
        let mode = frame.context.settings.join_pushdown();
        let reads_all = hint.is_none() || mode == JoinPushdownMode::Always;
        (may_push_down_join(plan, mode) && reads_all && frame.arguments.is_empty())
            .then(|| Box::new(PendingJoin { hint, limit, key_filters: Vec::new() }))
    }

    /// Prepares the join's scan. `None` if the join has to run at the gateway.
    pub(super) async fn start(
        &self,
        plan: &SelectPlan,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
    ) -> Result<Option<JoinScan>, Error> {
        let mode = frame.context.settings.join_pushdown();
        let Some(join) = join_pushdown(plan, frame.context.grid_semantics(), mode) else { return Ok(None) };
        let Some(mut scan) = scan_of(&join, frame) else { return Ok(None) };
        let joined = scan.joined.iter().flatten().map(|joined| joined.range.clone());
        let ranges = Vec::from_iter(joined.chain([scan.range.clone()]));
        if !storage.transaction().is_some_and(|transaction| transaction.can_join(&ranges)) {
            return Ok(None);
        }
        let mut inputs = Vec::new();
        for relation in join.relations() {
            let rows = match relation.method {
                JoinMethod::Broadcast { plan, .. } => match broadcast_rows(plan, frame, storage).await {
                    // The gateway's join may never evaluate the failing row.
                    Err(error) if error.code.class() == "22" => None,
                    rows => rows?,
                },
                JoinMethod::Lookup { .. } => Some(Vec::new()),
            };
            let Some(rows) = rows else { return Ok(None) };
            if rows.is_empty()
                && matches!(relation.method, JoinMethod::Broadcast { .. })
                && !relation.join_type.keeps_outer()
            {
                scan.range.end = scan.range.start.clone();
            }
            inputs.push(JoinInput { rows, key_filters: Bytes::new() });
        }
        let driver_filters = self.place_key_filters(plan, &join, &mut inputs)?;
        let (stages, width, accesses) = (join.stages.clone(), join.columns.len(), accesses(&join));
        let Some(mut encoded) = encode(plan, join, &inputs, frame, self.limit) else { return Ok(None) };
        for (ordinal, filter) in driver_filters {
            encoded = filter.add_to(&encoded, ordinal)?;
        }
        accesses.iter().for_each(|access| count_access(access, frame));
        scan.pushdown = Some(encoded);
        Ok(Some(JoinScan { pages: RangeReader::new(scan, false), stages, width }))
    }

    /// Gives the key filters of joins above, and those of the broadcasts, to the tables that have their columns.
    /// Returns those of the driving table.
    fn place_key_filters(
        &self,
        plan: &SelectPlan,
        join: &JoinPushdown<'_>,
        inputs: &mut [JoinInput],
    ) -> Result<Vec<(usize, KeyFilter)>, Error> {
        let from_above = self.key_filters.iter().filter_map(|(ordinal, filter)| {
            Some((column_of(&join.columns[source_ordinal(plan, *ordinal)?])?, filter.clone()))
        });
        let mut filters = Vec::from_iter(from_above);
        for (relation, input) in join.relations().zip(&*inputs).filter(|(it, _)| !it.join_type.keeps_outer()) {
            let JoinMethod::Broadcast { key_ordinals, .. } = &relation.method else { continue };
            for (key, own) in relation.keys.iter().zip(key_ordinals) {
                filters.extend(column_of(key).zip(KeyFilter::new(input.rows.iter().map(|row| &row[*own]))));
            }
        }
        let mut of_driver = Vec::new();
        for (ordinal, filter) in filters {
            let ordinal = join.first_equal[ordinal];
            let has_column = |(relation, _): &(&JoinedRelation<'_>, _)| {
                matches!(&relation.method, JoinMethod::Lookup { table, .. } if relation.join_type == JoinType::Inner
                    && (relation.offset..relation.offset + table.access.columns.len()).contains(&ordinal))
            };
            if ordinal < join.driver.access.columns.len() {
                of_driver.push((ordinal, filter));
            } else if let Some((relation, input)) = join.relations().zip(&mut *inputs).find(has_column) {
                input.key_filters = filter.add_to(&input.key_filters, ordinal - relation.offset)?;
            }
        }
        Ok(of_driver)
    }
}

/// The scan of the driving table, without its plan. `None` if a range is empty or cannot be computed.
fn scan_of(join: &JoinPushdown<'_>, frame: &Frame<'_>) -> Option<Scan> {
    let own_range = |access: &Access| {
        let may_have_rows = access.one_time_filters.iter().all(|it| matches!(it.holds(&frame.scope(), &[]), Ok(true)));
        let Path::Range(range) = &access.path else { return None };
        may_have_rows.then(|| key_range(access, range, frame).ok())??
    };
    let mut joined = Vec::new();
    for relation in join.relations() {
        let JoinMethod::Lookup { table, has_own_range, .. } = &relation.method else { continue };
        let stored = &table.access.table;
        let range =
            if *has_own_range { own_range(table.access)?.1 } else { Scan::of_all(stored, stored.storage_id).range };
        joined.push(JoinedRange { range, condition: condition_of(table.access, table.filter, frame) });
    }
    let (placement, range): (Placement, _) = own_range(join.driver.access)?;
    let condition = condition_of(join.driver.access, join.driver.filter, frame);
    Some(Scan { range, condition, joined: Some(joined), client: true, ..Scan::of_prefix(placement, vec![0]) })
}

/// The accesses that statistics count for the join. The keys of a nested loop's lookups are not known here.
fn accesses(join: &JoinPushdown<'_>) -> Vec<Access> {
    let joined = join.relations().filter_map(|relation| match &relation.method {
        JoinMethod::Lookup { table, has_own_range: true, .. } => Some(table.access.clone()),
        JoinMethod::Lookup { table, .. } => Some(Access::all_rows(table.access.table.clone())),
        JoinMethod::Broadcast { .. } => None,
    });
    joined.chain([join.driver.access.clone()]).collect()
}

/// All rows of a plan; `None` if they are too many.
async fn broadcast_rows(
    plan: &SelectPlan,
    frame: &Frame<'_>,
    storage: &mut Reader<'_>,
) -> Result<Option<Vec<Row>>, Error> {
    let (mut stream, mut rows, mut held) = (SelectStream::start(plan, frame, None)?, Vec::new(), 0);
    while let Some(batch) = poll_with_stack(Box::pin(stream.pull(plan, frame, storage, usize::MAX))).await? {
        held += memory(&batch);
        rows.extend(batch);
        if rows.len() > BROADCAST_ROWS_MAX || held > BROADCAST_MEMORY_MAX {
            return Ok(None);
        }
    }
    Ok(Some(rows))
}

fn encode(
    plan: &SelectPlan,
    mut join: JoinPushdown<'_>,
    inputs: &[JoinInput],
    frame: &Frame<'_>,
    limit: Option<u64>,
) -> Option<Bytes> {
    let combined = |exprs: &[Expr]| Vec::from_iter(exprs.iter().map(|expr| join.over_combined_row(expr)));
    let filter = combined(&conditions(&plan.filter)[..join.stages.conditions]);
    let projection = join.stages.projection.iter().map(|ordinal| column_of(&join.columns[*ordinal]));
    let projection: Vec<usize> = projection.collect::<Option<_>>()?;
    let (exprs, mut calls);
    let output = match (&plan.grouping, top_n_count(plan, &join.stages, frame, limit)) {
        (Some(grouping), _) if join.stages.groups => {
            (exprs, calls) = (combined(&grouping.keys), grouping.aggregates.clone());
            calls.iter_mut().for_each(|call| call.expressions(&mut |expr| *expr = join.over_combined_row(expr)));
            OutputSpec::Groups { keys: &exprs, calls: &calls }
        }
        (_, Some(count)) => {
            exprs = combined(&plan.output);
            OutputSpec::TopN { projection: &projection, output: &exprs, order: &plan.order_by, count }
        }
        _ => OutputSpec::Rows { projection: &projection, keyed: false },
    };
    join.steps.extend(filter.into_iter().map(JoinStep::Filter));
    let spec = PushdownSpec {
        codec: &join.driver.access.codec,
        stored_ordinals: &join.driver.access.stored_ordinals,
        filter: join.driver.filter,
        join: Some(&JoinSpec { steps: &join.steps, width: join.width, is_grouped: join.stages.groups, inputs }),
        output,
        limit: None,
        time_zone: Some(&frame.context.format.time_zone),
        ctype: frame.context.ctype(),
        stemmers: frame.context.stemmers(),
    };
    pushdown_plan::encode(&spec, &mut |expr| expr.eval(&frame.scope(), &[]).ok())
}

impl JoinScan {
    pub(super) fn is_done(&self) -> bool {
        self.pages.is_done()
    }

    /// The output of the next page; `None` at the end.
    pub(super) async fn next(&mut self, storage: &mut Reader<'_>) -> Result<Option<Bytes>, Error> {
        if self.pages.scan.range.is_empty() {
            return Ok(None);
        }
        match self.pages.next(storage).await? {
            Some(page) if !page.rows.is_empty() => Err(Error::internal("a join was not run at the replicas")),
            page => Ok(page.map(|page| page.output.unwrap_or_default())),
        }
    }

    /// Whether the replicas return partial groups instead of rows.
    pub(super) fn returns_groups(&self) -> bool {
        self.stages.groups
    }

    /// The rows in a page's output, and the conditions that have yet to be checked.
    pub(super) fn rows<'p>(&self, output: &[u8], plan: &'p SelectPlan) -> Result<(Vec<Row>, &'p [Expr]), Error> {
        let rows = match output {
            [] => Vec::new(),
            _ => pushdown_plan::rows(output, self.width, &self.stages.projection, false)?,
        };
        Ok((rows, &conditions(&plan.filter)[self.stages.conditions..]))
    }
}
