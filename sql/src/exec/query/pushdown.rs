//! Pushes a part of a query down to the replicas that read its rows: builds the pushdown plan, and decodes its output.

use bytes::Bytes;
use quorate_levels::Feature;

use super::Frame;
use super::source::FoundRow;
use crate::context::EvalContext as _;
use crate::corrections::Correction;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::physical::access::Access;
use crate::physical::pushdown::{Pushdown, conditions, possible_pushdown, pushdown, replicas_agree, session_inputs};
use crate::physical::pushdown_expr::{self, SessionInputs};
use crate::physical::select::{SelectPlan, Source};
use crate::pushdown_plan::{self, KeyFilter, OutputSpec, PushdownSpec};
use crate::storage::Placement;
use crate::value::{Row, TimeZone};

/// The highest limit for which a top-N sort is pushed down. Above it, sorting a page drops too few rows to pay off.
const TOP_N_MAX: u64 = 1000;

/// The work that one execution of a query pushes down to the replicas.
pub(crate) struct ScanPushdown {
    pub(crate) encoded: Bytes,
    /// The pushdown plan without key filters.
    unfiltered: Bytes,
    spec: Pushdown,
    keyed: bool,
    width: usize,
}

impl ScanPushdown {
    /// `limit` is the sum of LIMIT and OFFSET. Returns `None` if nothing is pushed down.
    pub(crate) fn new(plan: &SelectPlan, frame: &Frame<'_>, limit: Option<u64>) -> Option<ScanPushdown> {
        let scope = frame.scope();
        let spec = pushdown(plan, frame.context.grid_semantics(), &mut |expr| expr.eval(&scope, &[]).ok())?;
        ScanPushdown::of(spec, plan, frame, limit)
    }

    /// As [`Self::new`], for a query that will get key filters. Key filters alone justify a pushdown plan.
    pub(super) fn for_key_filters(plan: &SelectPlan, frame: &Frame<'_>) -> Option<ScanPushdown> {
        let scope = frame.scope();
        let spec = possible_pushdown(plan, frame.context.grid_semantics(), &mut |expr| expr.eval(&scope, &[]).ok())?;
        ScanPushdown::of(spec, plan, frame, None)
    }

    fn of(spec: Pushdown, plan: &SelectPlan, frame: &Frame<'_>, limit: Option<u64>) -> Option<ScanPushdown> {
        let Source::Table(access) = &plan.source else { return None };
        let encoded = encode(plan, access, &spec, frame, limit)?;
        Some(ScanPushdown {
            unfiltered: encoded.clone(),
            encoded,
            spec,
            keyed: is_keyed(access),
            width: access.columns.len(),
        })
    }

    pub(super) fn has_key_filter(&self) -> bool {
        self.encoded.len() > self.unfiltered.len()
    }

    /// Makes the replicas drop the rows whose column at `ordinal` is not in `filter`.
    pub(super) fn add_key_filter(&mut self, ordinal: usize, filter: &KeyFilter) -> Result<(), Error> {
        self.encoded = filter.add_to(&self.encoded, ordinal)?;
        Ok(())
    }

    /// See [`crate::storage::Scan::condition`].
    pub(crate) fn condition(&self) -> Option<Bytes> {
        (self.spec.conditions > 0).then(|| self.unfiltered.clone())
    }

    /// Whether the replicas return partial groups instead of rows.
    pub(super) fn returns_groups(&self) -> bool {
        self.spec.groups
    }

    /// The conditions that were not pushed down, and have yet to be checked.
    pub(super) fn remaining_conditions<'p>(&self, plan: &'p SelectPlan) -> &'p [Expr] {
        &conditions(&plan.filter)[self.spec.conditions..]
    }

    /// Decodes the replicas' output.
    pub(crate) fn rows(&self, output: &[u8]) -> Result<Vec<Row>, Error> {
        pushdown_plan::rows(output, self.width, &self.spec.projection, self.keyed)
    }
}

/// The [condition](crate::storage::Scan::condition) of a scan whose rows are filtered on the gateway: the leading parts
/// of the filter that can be pushed down.
pub(crate) fn condition(access: &Access, filter: &Option<Expr>, frame: &Frame<'_>) -> Option<Bytes> {
    condition_of(access, conditions(filter), frame)
}

/// [`condition`] for a list of conditions.
pub(super) fn condition_of(access: &Access, filter: &[Expr], frame: &Frame<'_>) -> Option<Bytes> {
    let output = |_| OutputSpec::Rows { projection: &[], keyed: false };
    encode_leading_conditions(access, filter, output, frame).map(|(encoded, _)| encoded)
}

/// A pushdown plan that finds the keys of the rows for an UPDATE or DELETE.
pub(crate) struct KeySearch {
    pub(crate) encoded: Bytes,
    /// The number of leading conditions that the replicas check.
    pushed: usize,
    /// The columns that the replicas return for the other conditions.
    projection: Vec<usize>,
}

impl KeySearch {
    /// `None` if no condition can be pushed down. `access` has only the columns of `filter`.
    pub(crate) fn new(access: &Access, filter: &Option<Expr>, frame: &Frame<'_>) -> Option<KeySearch> {
        // An instance of feature level 1 would ignore the plan's time zone.
        if frame.context.database.feature_level() < Feature::IsolationLevels.level() {
            return None;
        }
        let columns = Vec::from_iter(0..access.columns.len());
        let projection = |pushed: usize| if pushed < conditions(filter).len() { &columns[..] } else { &[] };
        let output = |pushed| OutputSpec::Rows { projection: projection(pushed), keyed: true };
        let (encoded, pushed) = encode_leading_conditions(access, conditions(filter), output, frame)?;
        Some(KeySearch { encoded, pushed, projection: projection(pushed).to_vec() })
    }

    /// The rows in the replicas' output for which all of `filter` holds. Their columns are NULL if the replicas have
    /// checked all conditions.
    pub(crate) fn matching_rows(
        &self,
        output: &Bytes,
        access: &Access,
        filter: &Option<Expr>,
        frame: &Frame<'_>,
    ) -> Result<Vec<FoundRow>, Error> {
        let rows = pushdown_plan::rows(output, access.columns.len(), &self.projection, true)?;
        let (scope, mut found) = (frame.scope(), Vec::new());
        let remaining = Expr::And(conditions(filter)[self.pushed..].to_vec());
        for ((key, _), row) in pushdown_plan::keyed_rows(output)?.into_iter().zip(rows) {
            if remaining.holds(&scope, &row)? {
                found.push(FoundRow::of_row(Placement::of_key(&access.table, &key)?, key, row));
            }
        }
        Ok(found)
    }
}

/// Encodes the leading parts of a filter that can be pushed down, if there are any. Also returns their number, which
/// `output` gets too.
fn encode_leading_conditions<'a>(
    access: &Access,
    all: &[Expr],
    output: impl FnOnce(usize) -> OutputSpec<'a>,
    frame: &Frame<'_>,
) -> Option<(Bytes, usize)> {
    let (scope, semantics) = (frame.scope(), frame.context.grid_semantics());
    let mut evaluate = |expr: &Expr| expr.eval(&scope, &[]).ok();
    let zone = &frame.context.format.time_zone;
    let uses_old_zone_rules =
        !semantics.includes(Correction::TimeZoneRules) && matches!(zone, TimeZone::Named(zone) if zone.has_changed());
    let session_inputs = if uses_old_zone_rules { SessionInputs::Nothing } else { SessionInputs::TimeZone };
    let is_pushed = |part: &&Expr| {
        pushdown_expr::can_push_down(part, session_inputs) && replicas_agree(part, access, semantics, &mut evaluate)
    };
    let filter = &all[..all.iter().take_while(is_pushed).count()];
    if filter.is_empty() {
        return None;
    }
    let output = output(filter.len());
    let time_zone = (!uses_old_zone_rules).then_some(zone);
    let parts = PushdownSpec {
        codec: &access.codec,
        stored_ordinals: &access.stored_ordinals,
        filter,
        join: None,
        output,
        limit: None,
        time_zone,
        ctype: frame.context.ctype(),
        stemmers: frame.context.stemmers(),
    };
    Some((pushdown_plan::encode(&parts, &mut evaluate)?, filter.len()))
}

/// Whether the replicas must return each row's key, so that the rows can be put in key order before they are decoded.
fn is_keyed(access: &Access) -> bool {
    access.ordered || access.reverse
}

/// The number of rows that each page must return, if a top-N sort is pushed down.
pub(super) fn top_n_count(plan: &SelectPlan, spec: &Pushdown, frame: &Frame<'_>, limit: Option<u64>) -> Option<usize> {
    // If LIMIT is absent or NULL, `limit` is only a hint of how many rows the caller wants, so top-N must not use it.
    let has_limit = |it: &Expr| it.eval(&frame.scope(), &[]).is_ok_and(|rows| !rows.is_null());
    let is_pushed = |count: &u64| *count <= TOP_N_MAX && spec.top_n && plan.limit.as_ref().is_some_and(has_limit);
    limit.filter(is_pushed).map(|count| count as usize)
}

fn encode(plan: &SelectPlan, access: &Access, spec: &Pushdown, frame: &Frame<'_>, limit: Option<u64>) -> Option<Bytes> {
    let all = conditions(&plan.filter);
    let scope = frame.scope();
    let output = match (&plan.grouping, top_n_count(plan, spec, frame, limit)) {
        (Some(grouping), _) if spec.groups => OutputSpec::Groups { keys: &grouping.keys, calls: &grouping.aggregates },
        (_, Some(count)) => {
            OutputSpec::TopN { projection: &spec.projection, output: &plan.output, order: &plan.order_by, count }
        }
        _ => OutputSpec::Rows { projection: &spec.projection, keyed: is_keyed(access) },
    };
    // The replicas end a page at the limit, which helps only if no later stage needs all rows.
    let may_stop = plan.is_streaming() || plan.stops_after_distinct_rows();
    let limit = limit.filter(|_| may_stop && spec.conditions == all.len());
    let has_zone = session_inputs(frame.context.grid_semantics()) == SessionInputs::TimeZone;
    let parts = PushdownSpec {
        codec: &access.codec,
        stored_ordinals: &access.stored_ordinals,
        filter: &all[..spec.conditions],
        join: None,
        output,
        limit,
        time_zone: has_zone.then_some(&frame.context.format.time_zone),
        ctype: frame.context.ctype(),
        stemmers: frame.context.stemmers(),
    };
    pushdown_plan::encode(&parts, &mut |expr| expr.eval(&scope, &[]).ok())
}
