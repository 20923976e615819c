//! Pushdown plans: the work that a replica does on the rows of a scan before it sends them.
//!
//! A pushdown plan filters rows, joins and projects them, and may compute partial aggregates. The gateway encodes
//! it from a physical plan, as bytes that only this module reads. An element runs it over the rows of one page
//! ([`Runner`]) without a session, a catalog or a clock, so expressions that need one are not pushed down (see
//! `physical::pushdown_expr`); a plan may include the time zone. The gateway decodes the output with
//! [`rows`] and [`groups`]. Both ends run the same code for expressions and aggregates, so values and errors do not
//! depend on where a row is processed.
//!
//! An error on one row fails the scan, with the error that the gateway would have reported.

mod columns;
mod filter;
mod grouping;
mod join;
mod kernel;
mod key_filter;
mod run;
mod top_n;
mod wire;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use join::{JoinInput, JoinSpec, JoinedRows};
pub use key_filter::KeyFilter;
pub use run::{RowFailure, Runner, run_on_rows};
pub use wire::{decode_error, encode_error};

use crate::databases::{Ctype, Stemmers};
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::query::SortKey;
use crate::logical::relational::AggregateCall;
use crate::physical::pushdown_expr::{self, Call, ConstEvaluator, PushdownExpr, SessionInputs};
use crate::row::RowCodec;
use crate::types::Type;
use crate::value::{NamedZone, Row, TimeZone, Value};
use wire::{Raw, malformed, put, take};

/// Larger pushdown plans are not used, because a plan is sent with the request for every page.
pub const PLAN_BYTES_MAX: usize = 64 << 10;

/// The locales by their numbers in a pushdown plan. Only a grid at feature level 4 has the last two.
const LOCALES: [(Ctype, Stemmers); 4] = [
    (Ctype::Unicode, Stemmers::Postgres15),
    (Ctype::Ascii, Stemmers::Postgres15),
    (Ctype::Unicode, Stemmers::Postgres18),
    (Ctype::Ascii, Stemmers::Postgres18),
];

/// A pushdown plan in its wire format.
#[derive(Serialize, Deserialize)]
struct PushdownPlan {
    /// The columns of the stored row, and what those that a row lacks read as.
    layout: Vec<(Type, Value)>,
    /// The stored columns that expressions see.
    stored_ordinals: Vec<usize>,
    filter: Option<PushdownExpr>,
    output: Output,
    /// Ends the page once this many rows have been returned.
    limit: Option<u64>,
}

/// A time zone in its wire format.
#[derive(Serialize, Deserialize)]
struct Zone {
    name: String,
    /// Seconds east, if that is always the same.
    offset: Option<i32>,
}

impl Zone {
    fn of(zone: &TimeZone) -> Zone {
        let offset = if let TimeZone::Fixed { offset, .. } = zone { Some(*offset) } else { None };
        Zone { name: zone.name().to_owned(), offset }
    }

    fn time_zone(self) -> Result<TimeZone, Error> {
        match self.offset {
            Some(offset) => Ok(TimeZone::Fixed { offset, name: self.name }),
            None => NamedZone::find(&self.name).map(TimeZone::Named).ok_or_else(|| malformed("unknown time zone")),
        }
    }
}

/// The output of a pushdown plan.
#[derive(Serialize, Deserialize)]
enum Output {
    /// The columns at these ordinals, preceded by the row's key if `keyed`.
    Rows { projection: Vec<usize>, keyed: bool },
    /// Groups: their keys, and the states of their aggregates.
    Groups { keys: Vec<PushdownExpr>, calls: Vec<Call> },
    /// As `Rows` without keys, but only the first ones by keys with DESC and NULLS FIRST. From feature level 4 on.
    TopN { projection: Vec<usize>, keys: Vec<(PushdownExpr, bool, bool)>, count: usize },
    /// Another output, over the rows of a join. From feature level 5 on.
    Joined { join: join::JoinPlan, output: Box<Output> },
}

/// The parts from which a pushdown plan is encoded.
#[derive(Clone, Copy, Debug)]
pub struct PushdownSpec<'a> {
    pub codec: &'a RowCodec,
    pub stored_ordinals: &'a [usize],
    pub filter: &'a [Expr],
    /// If there is a join, the output refers to its combined row.
    pub join: Option<&'a JoinSpec<'a>>,
    pub output: OutputSpec<'a>,
    pub limit: Option<u64>,
    /// Encoded after the rest. An instance of feature level 1 would ignore it.
    pub time_zone: Option<&'a TimeZone>,
    /// Follows the time zone. Binaries below feature level 3 neither read nor send it, so its absence identifies them.
    pub ctype: Ctype,
    /// Is sent in one number with `ctype`.
    pub stemmers: Stemmers,
}

/// The output that a pushdown plan is to return.
#[derive(Clone, Copy, Debug)]
pub enum OutputSpec<'a> {
    Rows { projection: &'a [usize], keyed: bool },
    Groups { keys: &'a [Expr], calls: &'a [AggregateCall] },
    TopN { projection: &'a [usize], output: &'a [Expr], order: &'a [SortKey], count: usize },
}

/// Encodes a pushdown plan; `None` if it cannot be pushed down.
pub fn encode(spec: &PushdownSpec<'_>, eval_const: ConstEvaluator<'_>) -> Option<Bytes> {
    let session_inputs = if spec.time_zone.is_some() { SessionInputs::TimeZone } else { SessionInputs::Nothing };
    let filter = encode_filter(spec.filter, session_inputs, eval_const)?;
    let output = match spec.output {
        OutputSpec::Rows { projection, keyed } => Output::Rows { projection: projection.to_vec(), keyed },
        OutputSpec::TopN { projection, output, order, count } => {
            let key = |key: &SortKey| {
                Some((
                    pushdown_expr::of(&output[key.ordinal], session_inputs, eval_const)?,
                    key.descending,
                    key.nulls_first,
                ))
            };
            Output::TopN { projection: projection.to_vec(), keys: order.iter().map(key).collect::<Option<_>>()?, count }
        }
        OutputSpec::Groups { keys, calls } => {
            let mut forms = Vec::with_capacity(keys.len());
            for key in keys {
                forms.push(pushdown_expr::of(key, session_inputs, eval_const)?);
            }
            let mut begun = Vec::with_capacity(calls.len());
            for call in calls {
                begun.push(pushdown_expr::of_call(call, eval_const)?);
            }
            Output::Groups { keys: forms, calls: begun }
        }
    };
    let (output, bytes_max) = match spec.join {
        Some(join) => {
            let output = Output::Joined { join: join.encode(session_inputs, eval_const)?, output: Box::new(output) };
            (output, PLAN_BYTES_MAX + join.extra_bytes())
        }
        None => (output, PLAN_BYTES_MAX),
    };
    let wire = PushdownPlan {
        layout: layout_of(spec.codec),
        stored_ordinals: spec.stored_ordinals.to_vec(),
        filter,
        output,
        limit: spec.limit,
    };
    let mut bytes = postcard::to_vec(&wire).ok()?;
    put(&Zone::of(spec.time_zone.unwrap_or(&TimeZone::UTC)), &mut bytes).ok()?;
    let locale = LOCALES.iter().position(|locale| *locale == (spec.ctype, spec.stemmers))?;
    put(&locale, &mut bytes).ok()?;
    (bytes.len() <= bytes_max).then(|| bytes.into())
}

fn layout_of(codec: &RowCodec) -> Vec<(Type, Value)> {
    codec.layout().map(|(ty, missing)| (ty.clone(), missing.clone())).collect()
}

/// The conjunction of the conditions, if there are any. The outer `None` means that one cannot be pushed down.
fn encode_filter(
    conditions: &[Expr],
    session_inputs: SessionInputs,
    eval_const: ConstEvaluator<'_>,
) -> Option<Option<PushdownExpr>> {
    let encoded = conditions.iter().map(|condition| pushdown_expr::of(condition, session_inputs, eval_const));
    let mut encoded: Vec<_> = encoded.collect::<Option<_>>()?;
    Some(if encoded.len() > 1 { Some(PushdownExpr::And(encoded)) } else { encoded.pop() })
}

/// Splits the output of a keyed pushdown plan into keys and rows. The rows are still encoded.
///
/// # Errors
/// XX000 for other bytes.
pub fn keyed_rows(output: &Bytes) -> Result<Vec<(Bytes, Bytes)>, Error> {
    let mut rest: &[u8] = output;
    let mut rows = Vec::new();
    while !rest.is_empty() {
        let key: &[u8] = take(&mut rest)?;
        let row: &[u8] = take(&mut rest)?;
        rows.push((output.slice_ref(key), output.slice_ref(row)));
    }
    Ok(rows)
}

/// Encodes these rows as the output of a keyed pushdown plan.
///
/// # Errors
/// XX000 if there is too much of it.
pub fn from_keyed_rows(rows: &[(Bytes, Bytes)]) -> Result<Bytes, Error> {
    let mut out = Vec::with_capacity(rows.iter().map(|(key, row)| key.len() + row.len() + 6).sum());
    for (key, row) in rows {
        put(&Raw(key), &mut out)?;
        put(&Raw(row), &mut out)?;
    }
    Ok(out.into())
}

/// Decodes the output of a pushdown plan into rows of this width. Columns outside `projection` are NULL.
pub fn rows(output: &[u8], width: usize, projection: &[usize], keyed: bool) -> Result<Vec<Row>, Error> {
    let mut rest = output;
    let mut rows = Vec::new();
    if !keyed && projection.is_empty() {
        // Only the number of rows was requested.
        let count: u64 = take(&mut rest)?;
        return Ok(vec![vec![Value::Null; width]; usize::try_from(count).map_err(malformed)?]);
    }
    while !rest.is_empty() {
        let mut row = vec![Value::Null; width];
        if keyed {
            let _key: &[u8] = take(&mut rest)?;
            let mut values: &[u8] = take(&mut rest)?;
            for ordinal in projection {
                row[*ordinal] = take(&mut values)?;
            }
        } else {
            for ordinal in projection {
                row[*ordinal] = take(&mut rest)?;
            }
        }
        rows.push(row);
    }
    Ok(rows)
}

/// One group of a pushdown plan's output: its keys, and the partial state of each aggregate.
pub struct PartialGroup {
    pub key: Row,
    pub states: Vec<Row>,
}

/// The groups of a pushdown plan's output, in the order of their first rows.
pub fn groups(output: &[u8], keys: usize, calls: &[AggregateCall]) -> Result<Vec<PartialGroup>, Error> {
    let widths: Vec<usize> = calls.iter().map(|call| call.function.state_types().len()).collect();
    let mut rest = output;
    let mut groups = Vec::new();
    let many = |count: usize, rest: &mut &[u8]| (0..count).map(|_| take(rest)).collect::<Result<Row, Error>>();
    while !rest.is_empty() {
        let key = many(keys, &mut rest)?;
        let states = widths.iter().map(|width| many(*width, &mut rest)).collect::<Result<_, _>>()?;
        groups.push(PartialGroup { key, states });
    }
    Ok(groups)
}

#[cfg(test)]
mod tests;
