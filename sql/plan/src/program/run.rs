//! Running a program over the rows of a page.

use bytes::Bytes;

use super::columns::{Columns, CurrentRow, Decoded};
use super::grouping::Groups;
use super::kernel::{Compiler, Miss, Predicate};
use super::key_filter::ColumnFilter;
use super::top_n::TopN;
use super::wire::{Raw, damaged, put, take};
use super::{LOCALES, Output, Wire};
use crate::context::EvalContext;
use crate::corrections::Semantics;
use crate::databases::{Ctype, Stemmers};
use crate::error::Error;
use crate::format::FormatSettings;
use crate::logical::conditions::conjuncts;
use crate::logical::expression::{Expr, Scope};
use crate::logical::query::SortKey;
use crate::row::RowCodec;
use crate::value::{Row, Value};

/// Ends a page once so many bytes have come out.
const OUTPUT_BYTES: usize = 1 << 20;
/// Ends a page once so many rows have come out, for they are larger once decoded.
const OUTPUT_ROWS: u64 = 8192;

/// A program at work on one page.
pub struct Runner {
    codec: RowCodec,
    filter: Filter,
    limit: u64,
    work: Work,
    /// The row at hand.
    row: Row,
    session: Nobody,
    /// The semantics of the gateway. One of an earlier release cannot decode a number of more than 38 digits, and
    /// expects the same results from all replicas.
    semantics: Semantics,
    /// Rows that have passed.
    passed: u64,
}

struct Filter {
    join_keys: Vec<ColumnFilter>,
    /// A row is not tested further once one of them is not true, which row-level security relies on.
    conditions: Vec<Condition>,
}

struct Condition {
    expr: Expr,
    kernel: Option<Predicate>,
    /// Decoded before `expr` is evaluated.
    columns: Columns,
}

enum Work {
    Rows { places: Vec<usize>, columns: Columns, keyed: bool, out: Vec<u8>, scratch: Vec<u8> },
    Groups(Box<Groups>),
    TopN(Box<TopN>),
}

impl Filter {
    #[inline]
    fn passes(&self, row: &mut CurrentRow<'_>) -> Result<bool, Error> {
        if !self.join_keys.iter().all(|filter| filter.passes(&row.stored)) {
            return Ok(false);
        }
        for Condition { expr, kernel, columns } in &self.conditions {
            let holds = match kernel.as_ref().map_or(Err(Miss::General), |kernel| kernel.eval(&row.stored)) {
                Ok(holds) => holds,
                Err(Miss::Null) => false,
                Err(Miss::General) => {
                    row.decode(columns)?;
                    expr.holds(&row.scope, row.values)?
                }
            };
            if !holds {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Runner {
    /// A program at the beginning of a page.
    ///
    /// # Errors
    /// XX000 for bytes that are no program of this version.
    pub fn new(program: &[u8]) -> Result<Runner, Error> {
        let mut rest = program;
        let Wire { layout, ordinals, filter, output, limit } = take(&mut rest)?;
        let mut session = Nobody::default();
        if !rest.is_empty() {
            session.0.time_zone = take::<super::Zone>(&mut rest)?.time_zone()?;
        }
        let mut semantics = Semantics::of_level(2);
        if !rest.is_empty() {
            (session.1, session.2) =
                *LOCALES.get(take::<usize>(&mut rest)?).ok_or_else(|| damaged("unknown locale"))?;
            semantics = Semantics::CURRENT;
        }
        let mut codec = RowCodec::new(layout.iter().map(|(ty, _)| ty.clone()));
        for (ordinal, (_, missing)) in layout.into_iter().enumerate() {
            codec = codec.with_missing(ordinal, missing);
        }
        let width = ordinals.len();
        if ordinals.iter().any(|ordinal| *ordinal >= codec.len()) {
            return Err(Error::internal("a program names a column that its table does not have"));
        }
        let compiler = Compiler { codec: &codec, ordinals: &ordinals };
        let (mut decoded, mut conditions) = (Decoded::new(&compiler), Vec::new());
        for expr in conjuncts(filter.map(|form| form.expr()).transpose()?) {
            let kernel = compiler.predicate(&expr);
            let columns = if kernel.is_some() { decoded.missing([&expr]) } else { decoded.add([&expr]) }?;
            conditions.push(Condition { expr, kernel, columns });
        }
        let work = match output {
            Output::Rows { places, keyed } => {
                let columns = decoded.add(&places.iter().copied().map(Expr::Column).collect::<Vec<_>>())?;
                Work::Rows { places, columns, keyed, out: Vec::new(), scratch: Vec::new() }
            }
            Output::TopN { places, keys, count } => {
                let keys = keys.into_iter().enumerate().map(|(place, (form, descending, nulls_first))| {
                    Ok((form.expr()?, SortKey { place, descending, nulls_first }))
                });
                Work::TopN(Box::new(TopN::new(keys.collect::<Result<_, Error>>()?, count, places, &mut decoded)?))
            }
            Output::Groups { keys, calls } => {
                let keys = keys.into_iter().map(|form| form.expr()).collect::<Result<_, _>>()?;
                let calls = calls.into_iter().map(|call| call.call()).collect::<Result<_, _>>()?;
                Work::Groups(Box::new(Groups::new(keys, calls, &mut decoded)?))
            }
        };
        Ok(Runner {
            filter: Filter { join_keys: ColumnFilter::decode_all(rest, &compiler)?, conditions },
            codec,
            limit: limit.unwrap_or(u64::MAX),
            work,
            row: vec![Value::Null; width],
            session,
            semantics,
            passed: 0,
        })
    }

    /// Whether a row passes the filter.
    ///
    /// # Errors
    /// What the gateway would report for this row.
    #[inline]
    pub fn passes(&mut self, value: &[u8]) -> Result<bool, Error> {
        let Runner { codec, filter, row, session, semantics, .. } = self;
        let mut row = CurrentRow { stored: codec.view(value)?, codec, values: row, scope: Scope::of(session) };
        semantics.apply(|| filter.passes(&mut row))
    }

    /// Takes a row in, and says whether the page has to end with it.
    ///
    /// # Errors
    /// What the gateway would report for this row. What came before it stays as it is.
    pub fn take(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        self.semantics.apply(|| self.process_row(key, value))
    }

    #[inline]
    fn process_row(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        let Runner { codec, filter, limit, work, row, session, passed, .. } = self;
        let mut row = CurrentRow { stored: codec.view(value)?, codec, values: row, scope: Scope::of(session) };
        if !filter.passes(&mut row)? {
            return Ok(false);
        }
        let full = match work {
            Work::Rows { places, columns, keyed: true, out, scratch } => {
                row.decode(columns)?;
                scratch.clear();
                for place in places.iter() {
                    put(&row.values[*place], scratch)?;
                }
                put(&Raw(key), out)?;
                put(&Raw(scratch), out)?;
                out.len() >= OUTPUT_BYTES || *passed >= OUTPUT_ROWS
            }
            Work::Rows { places, columns, out, .. } => {
                row.decode(columns)?;
                for place in places.iter() {
                    put(&row.values[*place], out)?;
                }
                // Of rows without columns their number comes out.
                out.len() >= OUTPUT_BYTES || (*passed >= OUTPUT_ROWS && !places.is_empty())
            }
            Work::Groups(groups) => groups.take(&mut row)?,
            Work::TopN(best) => best.take(&mut row)? >= OUTPUT_BYTES,
        };
        *passed += 1;
        Ok(full || *passed >= *limit)
    }

    /// What comes out.
    ///
    /// # Errors
    /// 22003 for sums that no value holds.
    pub fn finish(self) -> Result<Bytes, Error> {
        match self.work {
            Work::Rows { places, keyed: false, mut out, .. } if places.is_empty() => {
                put(&self.passed, &mut out)?;
                Ok(out.into())
            }
            Work::Rows { out, .. } => Ok(out.into()),
            Work::TopN(best) => Ok(best.finish()?.into()),
            // A page without rows has no groups, even without GROUP BY.
            Work::Groups(_) if self.passed == 0 => Ok(Bytes::new()),
            Work::Groups(groups) => groups.finish().map(Bytes::from),
        }
    }
}

/// Where a program stopped: the row that failed it, and why. What came before that row is done.
#[derive(Debug)]
pub struct Stopped {
    /// The row's place among those given.
    pub at: usize,
    /// What is wrong with it.
    pub error: Error,
}

/// Runs a program over rows that are here already; what comes out, and where it stopped if it did not come to the end.
///
/// # Errors
/// As [`Runner::new`] and [`Runner::finish`].
pub fn over(program: &[u8], rows: &[(Bytes, Bytes)]) -> Result<(Bytes, Option<Stopped>), Error> {
    let mut runner = Runner::new(program)?;
    // All of them are done, however many come out.
    runner.limit = u64::MAX;
    let mut stopped = None;
    for (at, (key, value)) in rows.iter().enumerate() {
        if let Err(error) = runner.take(key, value) {
            stopped = Some(Stopped { at, error });
            break;
        }
    }
    Ok((runner.finish()?, stopped))
}

/// The evaluation context of a pushdown plan: no session, only the time zone and locale that the plan carries.
#[derive(Default)]
struct Nobody(FormatSettings, Ctype, Stemmers);

impl EvalContext for Nobody {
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

    fn change_setting(&self, name: &str, _: &str, _: bool) -> Result<String, Error> {
        Err(Error::internal(format!("setting {name} changed where there is no session")))
    }

    fn database(&self) -> &str {
        ""
    }

    fn user(&self) -> &str {
        ""
    }

    fn backend_pid(&self) -> i32 {
        0
    }
}
