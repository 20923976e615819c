//! The part of a query that is done where its rows are read: the program for it, and what comes back.

use bytes::Bytes;

use super::Frame;
use crate::context::EvalContext as _;
use crate::corrections::Correction;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::physical::access::Access;
use crate::physical::portable::{self, Takes};
use crate::physical::pushdown::{Pushdown, conditions, possible_pushdown, pushdown, replicas_agree};
use crate::physical::select::{SelectPlan, Source};
use crate::program::{self, KeyFilter, Parts, Wanted};
use crate::value::{Row, TimeZone};

/// With a higher limit, sorting a page drops too few of its rows to pay.
const TOP_N_MAX: u64 = 1000;

/// What one execution of a query has the replicas do.
pub(super) struct Pushed {
    /// The program.
    pub(super) program: Bytes,
    /// The program without key filters.
    unfiltered: Bytes,
    what: Pushdown,
    keyed: bool,
    width: usize,
}

impl Pushed {
    /// For a query with this LIMIT and OFFSET together; `None` if all of it is done here.
    pub(super) fn new(plan: &SelectPlan, run: &Frame<'_>, limit: Option<u64>) -> Option<Pushed> {
        let scope = run.scope();
        let what = pushdown(plan, run.context.grid_semantics(), &mut |expr| expr.eval(&scope, &[]).ok())?;
        Pushed::of(what, plan, run, limit)
    }

    /// For a query that is to get key filters, which are worth a program by themselves.
    pub(super) fn for_key_filters(plan: &SelectPlan, run: &Frame<'_>) -> Option<Pushed> {
        let scope = run.scope();
        let what = possible_pushdown(plan, run.context.grid_semantics(), &mut |expr| expr.eval(&scope, &[]).ok())?;
        Pushed::of(what, plan, run, None)
    }

    fn of(what: Pushdown, plan: &SelectPlan, run: &Frame<'_>, limit: Option<u64>) -> Option<Pushed> {
        let Source::Table(access) = &plan.source else { return None };
        let program = encode(plan, access, &what, run, limit)?;
        Some(Pushed {
            unfiltered: program.clone(),
            program,
            what,
            keyed: is_keyed(access),
            width: access.columns.len(),
        })
    }

    pub(super) fn has_key_filter(&self) -> bool {
        self.program.len() > self.unfiltered.len()
    }

    /// Has the replicas drop the rows whose column at `place` is not in `filter`.
    pub(super) fn add_key_filter(&mut self, place: usize, filter: &KeyFilter) -> Result<(), Error> {
        self.program = filter.add_to(&self.program, place)?;
        Ok(())
    }

    /// See [`crate::storage::Scan::condition`].
    pub(super) fn condition(&self) -> Option<Bytes> {
        (self.what.conditions > 0).then(|| self.unfiltered.clone())
    }

    /// Whether what comes back are groups.
    pub(super) fn groups(&self) -> bool {
        self.what.groups
    }

    /// The conditions that rows which come back have not met yet.
    pub(super) fn rest<'p>(&self, plan: &'p SelectPlan) -> &'p [Expr] {
        &conditions(&plan.filter)[self.what.conditions..]
    }

    /// The rows that came back, as expressions see them.
    pub(super) fn rows(&self, output: &[u8]) -> Result<Vec<Row>, Error> {
        program::rows(output, self.width, &self.what.places, self.keyed)
    }
}

/// The [condition](crate::storage::Scan::condition) of a scan whose rows are filtered here: as much of the filter as can travel.
pub(super) fn condition(access: &Access, filter: &Option<Expr>, run: &Frame<'_>) -> Option<Bytes> {
    let all = conditions(filter);
    let (scope, replicas) = (run.scope(), run.context.grid_semantics());
    let mut fixed = |expr: &Expr| expr.eval(&scope, &[]).ok();
    let zone = &run.context.format.time_zone;
    let has_other_rules =
        !replicas.includes(Correction::TimeZoneRules) && matches!(zone, TimeZone::Named(zone) if zone.has_changed());
    let takes = if has_other_rules { Takes::Nothing } else { Takes::TimeZone };
    let is_pushed = |part: &&Expr| portable::travels(part, takes) && replicas_agree(part, access, replicas, &mut fixed);
    let filter = &all[..all.iter().take_while(is_pushed).count()];
    if filter.is_empty() {
        return None;
    }
    let output = Wanted::Rows { places: &[], keyed: false };
    let time_zone = (!has_other_rules).then_some(zone);
    let parts = Parts {
        codec: &access.codec,
        ordinals: &access.ordinals,
        filter,
        output,
        limit: None,
        time_zone,
        ctype: run.context.ctype(),
        stemmers: run.context.stemmers(),
    };
    program::encode(&parts, &mut fixed)
}

/// Whether rows may have to be put in order before they are decoded.
fn is_keyed(access: &Access) -> bool {
    access.ordered || access.reverse
}

fn encode(plan: &SelectPlan, access: &Access, what: &Pushdown, run: &Frame<'_>, limit: Option<u64>) -> Option<Bytes> {
    let all = conditions(&plan.filter);
    let scope = run.scope();
    // Under LIMIT NULL, `limit` is only an estimate.
    let has_limit = || plan.limit.as_ref().is_some_and(|it| it.eval(&scope, &[]).is_ok_and(|rows| !rows.is_null()));
    let output = match (&plan.grouping, limit) {
        (Some(grouping), _) if what.groups => Wanted::Groups { keys: &grouping.keys, calls: &grouping.aggregates },
        (_, Some(count @ ..=TOP_N_MAX)) if what.top_n && has_limit() => {
            Wanted::TopN { places: &what.places, output: &plan.output, order: &plan.order_by, count: count as usize }
        }
        _ => Wanted::Rows { places: &what.places, keyed: is_keyed(access) },
    };
    // Every row that comes is a row of the answer only if nothing is asked of it any more.
    let limit = limit.filter(|_| plan.streams() && what.conditions == all.len());
    let parts = Parts {
        codec: &access.codec,
        ordinals: &access.ordinals,
        filter: &all[..what.conditions],
        output,
        limit,
        time_zone: None,
        ctype: run.context.ctype(),
        stemmers: run.context.stemmers(),
    };
    program::encode(&parts, &mut |expr| expr.eval(&scope, &[]).ok())
}
