//! Runs a pushdown plan over the rows of a page.

use std::sync::Arc;

use bytes::Bytes;

use super::columns::{Columns, CurrentRow, DecodedColumns, codec_of};
use super::filter::Filter;
use super::grouping::Groups;
use super::join::{Join, JoinedRows};
use super::kernel::Compiler;
use super::top_n::TopN;
use super::wire::{Raw, malformed, put, take};
use super::{LOCALES, Output, PushdownPlan};
use crate::catalog::Rights;
use crate::context::{CatalogInfo, EvalContext, SessionInfo, SideEffects};
use crate::corrections::Semantics;
use crate::databases::{Ctype, Stemmers};
use crate::error::Error;
use crate::format::FormatSettings;
use crate::logical::expression::{Expr, Scope};
use crate::logical::query::SortKey;
use crate::row::{RowCodec, RowView};
use crate::types::EnumLabel;
use crate::value::{Row, Value};

/// Ends a page once so many bytes have come out.
const OUTPUT_BYTES: usize = 1 << 20;
/// Ends a page once so many rows have come out, for they are larger once decoded.
const OUTPUT_ROWS: u64 = 8192;

/// A program at work on one page.
pub struct Runner {
    codec: RowCodec,
    filter: Filter,
    join: Option<Box<Join>>,
    limit: u64,
    output_state: OutputState,
    /// The row at hand.
    row: Row,
    session: PushdownContext,
    /// The semantics of the gateway. One of an earlier release cannot decode a number of more than 38 digits, and
    /// expects the same results from all replicas.
    semantics: Semantics,
    /// Rows that have passed.
    passed: u64,
}

enum OutputState {
    Rows { projection: Vec<usize>, columns: Columns, keyed: bool, out: Vec<u8>, scratch: Vec<u8> },
    Groups(Box<Groups>),
    TopN(Box<TopN>),
}

impl OutputState {
    /// Adds a row after `passed` others, and returns whether the page is full.
    #[inline(always)]
    fn add_row(&mut self, key: &[u8], row: &mut CurrentRow<'_>, passed: u64) -> Result<bool, Error> {
        Ok(match self {
            OutputState::Rows { projection, columns, keyed: true, out, scratch } => {
                row.decode(columns)?;
                scratch.clear();
                for ordinal in projection.iter() {
                    put(&row.values[*ordinal], scratch)?;
                }
                put(&Raw(key), out)?;
                put(&Raw(scratch), out)?;
                out.len() >= OUTPUT_BYTES || passed >= OUTPUT_ROWS
            }
            OutputState::Rows { projection, columns, out, .. } => {
                row.decode(columns)?;
                for ordinal in projection.iter() {
                    put(&row.values[*ordinal], out)?;
                }
                // Of rows without columns their number comes out.
                out.len() >= OUTPUT_BYTES || (passed >= OUTPUT_ROWS && !projection.is_empty())
            }
            OutputState::Groups(groups) => groups.add_row(row)?,
            OutputState::TopN(best) => best.add_row(row)? >= OUTPUT_BYTES,
        })
    }
}

impl Runner {
    /// A program at the beginning of a page.
    ///
    /// # Errors
    /// XX000 for bytes that are no program of this version.
    pub fn new(encoded_plan: &[u8]) -> Result<Runner, Error> {
        let mut rest = encoded_plan;
        let PushdownPlan { layout, stored_ordinals, filter, output, limit } = take(&mut rest)?;
        let mut session = PushdownContext::default();
        if !rest.is_empty() {
            session.0.time_zone = take::<super::Zone>(&mut rest)?.time_zone()?;
        }
        let mut semantics = Semantics::of_level(2);
        if !rest.is_empty() {
            (session.1, session.2) =
                *LOCALES.get(take::<usize>(&mut rest)?).ok_or_else(|| malformed("unknown locale"))?;
            semantics = Semantics::CURRENT;
        }
        let codec = codec_of(layout, &stored_ordinals)?;
        let compiler = Compiler { codec: &codec, stored_ordinals: &stored_ordinals };
        let mut decoded = DecodedColumns::new(&compiler);
        let filter = Filter::new(filter, rest, &mut decoded)?;
        let (join, output) = match output {
            Output::Joined { join, output } => (Some(Box::new(Join::new(join, &mut decoded)?)), *output),
            output => (None, output),
        };
        let output_state = match output {
            Output::Rows { projection, keyed } => {
                let columns = decoded.add(&projection.iter().copied().map(Expr::Column).collect::<Vec<_>>())?;
                OutputState::Rows { projection, columns, keyed, out: Vec::new(), scratch: Vec::new() }
            }
            Output::TopN { projection, keys, count } => {
                let keys = keys.into_iter().enumerate().map(|(index, (form, descending, nulls_first))| {
                    Ok((form.expr()?, SortKey { ordinal: index, descending, nulls_first }))
                });
                OutputState::TopN(Box::new(TopN::new(
                    keys.collect::<Result<_, Error>>()?,
                    count,
                    projection,
                    &mut decoded,
                )?))
            }
            Output::Groups { keys, calls } => {
                let keys = keys.into_iter().map(|form| form.expr()).collect::<Result<_, _>>()?;
                let calls = calls.into_iter().map(|call| call.call()).collect::<Result<_, _>>()?;
                OutputState::Groups(Box::new(Groups::new(keys, calls, &mut decoded)?))
            }
            Output::Joined { .. } => return Err(malformed("nested joins")),
        };
        let width = decoded.width();
        Ok(Runner {
            filter,
            join,
            codec,
            limit: limit.unwrap_or(u64::MAX),
            output_state,
            row: vec![Value::Null; width],
            session,
            semantics,
            passed: 0,
        })
    }

    /// Whether a row passes the filter.
    ///
    /// # Errors
    /// The error that the gateway would report for this row.
    #[inline]
    pub fn passes(&mut self, value: &[u8]) -> Result<bool, Error> {
        let Runner { codec, filter, row, session, semantics, .. } = self;
        let stored = codec.view(value)?;
        let Some(decided) = filter.apply_kernels(&stored) else { return Ok(false) };
        let mut row = CurrentRow { stored, codec, values: row, scope: Scope::of(session) };
        semantics.apply(|| filter.passes_rest(decided, &mut row))
    }

    /// Takes a row in, and says whether the page has to end with it.
    ///
    /// # Errors
    /// The error that the gateway would report for this row. The output of earlier rows is kept.
    pub fn push_row(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        let stored = self.codec.view(value)?;
        let Some(decided) = self.filter.apply_kernels(&stored) else { return Ok(false) };
        self.semantics.apply(|| self.process_row(key, stored, decided))
    }

    /// Takes in a row that has passed the key filters and the first `decided` conditions.
    #[inline]
    fn process_row(&mut self, key: &[u8], stored: RowView<'_>, decided: usize) -> Result<bool, Error> {
        let Runner { codec, filter, limit, output_state, row, session, passed, .. } = self;
        let mut row = CurrentRow { stored, codec, values: row, scope: Scope::of(session) };
        if !filter.passes_rest(decided, &mut row)? {
            return Ok(false);
        }
        let full = output_state.add_row(key, &mut row, *passed)?;
        *passed += 1;
        Ok(full || *passed >= *limit)
    }

    /// [`Self::push_row`] for a join.
    ///
    /// # Errors
    /// The error that the gateway would report for this row. Some of its results may be in the output already.
    pub fn push_driving_row(&mut self, value: &[u8], joined: &mut dyn JoinedRows) -> Result<bool, Error> {
        let Runner { codec, filter, join, output_state, row, session, semantics, passed, .. } = self;
        let (stored, join) = (codec.view(value)?, join.as_mut().ok_or_else(|| malformed("no join"))?);
        let Some(decided) = filter.apply_kernels(&stored) else { return Ok(false) };
        let (mut row, mut is_full) = (CurrentRow { stored, codec, values: row, scope: Scope::of(session) }, false);
        semantics.apply(|| {
            if filter.passes_rest(decided, &mut row)? {
                join.run(&mut row, joined, &mut |row| {
                    is_full |= output_state.add_row(&[], row, *passed)?;
                    *passed += 1;
                    Ok(())
                })?;
            }
            Ok(is_full)
        })
    }

    /// Returns the encoded output for the rows that were pushed.
    ///
    /// # Errors
    /// 22003 for sums that no value holds.
    pub fn finish(self) -> Result<Bytes, Error> {
        match self.output_state {
            OutputState::Rows { projection, keyed: false, mut out, .. } if projection.is_empty() => {
                put(&self.passed, &mut out)?;
                Ok(out.into())
            }
            OutputState::Rows { out, .. } => Ok(out.into()),
            OutputState::TopN(best) => Ok(best.finish()?.into()),
            // A page without rows has no groups, even without GROUP BY.
            OutputState::Groups(_) if self.passed == 0 => Ok(Bytes::new()),
            OutputState::Groups(groups) => groups.finish().map(Bytes::from),
        }
    }
}

/// Where a program stopped: the row that failed it, and why. What came before that row is done.
#[derive(Debug)]
pub struct RowFailure {
    /// The row's place among those given.
    pub at: usize,
    /// The error that the row caused.
    pub error: Error,
}

/// Runs a program over rows that are here already; what comes out, and where it stopped if it did not come to the end.
///
/// # Errors
/// As [`Runner::new`] and [`Runner::finish`].
pub fn run_on_rows(encoded_plan: &[u8], rows: &[(Bytes, Bytes)]) -> Result<(Bytes, Option<RowFailure>), Error> {
    let mut runner = Runner::new(encoded_plan)?;
    // All of them are done, however many come out.
    runner.limit = u64::MAX;
    let mut stopped = None;
    for (at, (key, value)) in rows.iter().enumerate() {
        if let Err(error) = runner.push_row(key, value) {
            stopped = Some(RowFailure { at, error });
            break;
        }
    }
    Ok((runner.finish()?, stopped))
}

/// The evaluation context of a pushdown plan: no session, only the time zone and locale that the plan carries.
#[derive(Default)]
struct PushdownContext(FormatSettings, Ctype, Stemmers);

impl EvalContext for PushdownContext {
    fn transaction_timestamp(&self) -> i64 {
        0
    }

    fn statement_timestamp(&self) -> i64 {
        0
    }

    fn format(&self) -> &FormatSettings {
        &self.0
    }

    fn ctype(&self) -> Ctype {
        self.1
    }

    fn stemmers(&self) -> Stemmers {
        self.2
    }

    fn setting(&self, _: &str) -> Option<String> {
        None
    }
}

impl SessionInfo for PushdownContext {
    fn database(&self) -> &str {
        ""
    }

    fn user(&self) -> &str {
        ""
    }

    fn backend_pid(&self) -> i32 {
        0
    }

    fn rights(&self) -> Result<Arc<Rights>, Error> {
        Rights::of_session(Default::default(), self.user(), None, None).map(Into::into)
    }
}

impl SideEffects for PushdownContext {
    fn change_setting(&self, name: &str, _: &str, _: bool) -> Result<String, Error> {
        Err(Error::internal(format!("setting {name} changed where there is no session")))
    }
}

impl CatalogInfo for PushdownContext {
    fn is_uncommitted_label(&self, _: u32, _: &EnumLabel) -> bool {
        false
    }
}
