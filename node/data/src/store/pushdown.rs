//! Runs pushdown plans, which the SQL engine builds at a gateway, at the element that holds the rows.
//!
//! The transaction layer treats the plans and their errors as opaque bytes.

use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_sql::error::Error;
use quorate_sql::pushdown_plan::{self, Runner};
use quorate_sql::storage::SlotMask;
use quorate_txn::traits::{JoinedRows, PushdownEngine, PushdownRunner};

static RUNNING_PAGES: AtomicU64 = AtomicU64::new(0);
static ROWS: AtomicU64 = AtomicU64::new(0);
static PARALLEL_ROWS: AtomicU64 = AtomicU64::new(0);

/// The rows that pushdown plans have read in this process, and those of them whose page began or ended while another
/// thread was reading one.
pub fn totals() -> (u64, u64) {
    (ROWS.load(Relaxed), PARALLEL_ROWS.load(Relaxed))
}

/// Adds a page to the [`totals`] when it is dropped. A thread reads a page without yielding.
struct CountedPage {
    rows: u64,
    began_in_parallel: bool,
}

impl CountedPage {
    fn begin() -> CountedPage {
        CountedPage { rows: 0, began_in_parallel: RUNNING_PAGES.fetch_add(1, Relaxed) > 0 }
    }
}

impl Drop for CountedPage {
    fn drop(&mut self) {
        ROWS.fetch_add(self.rows, Relaxed);
        if RUNNING_PAGES.fetch_sub(1, Relaxed) > 1 || self.began_in_parallel {
            PARALLEL_ROWS.fetch_add(self.rows, Relaxed);
        }
    }
}

/// Runs the SQL engine's pushdown plans.
#[derive(Clone, Copy, Debug)]
pub struct SqlPushdownExecutor;

/// A running plan. A panic removes the runner, whose state is then unknown. Any session can send a plan, so a panic
/// fails only its statement (XX000).
struct RunningPlan {
    runner: Option<Runner>,
    /// The slots whose rows the plan sees. `None` stands for all.
    mask: Option<SlotMask>,
    /// `None` before the first row, and for a plan that only serves as a predicate.
    page: Option<CountedPage>,
}

fn encode_error(error: Error) -> Bytes {
    pushdown_plan::encode_error(&error).into()
}

fn panicked() -> Bytes {
    encode_error(Error::internal("a pushed-down scan panicked on a replica; see the log of that replica's instance"))
}

impl PushdownEngine for SqlPushdownExecutor {
    fn begin(&self, plan: &[u8]) -> Result<Box<dyn PushdownRunner>, Bytes> {
        let (mask, plan) = SlotMask::split(plan).map_err(encode_error)?;
        Ok(Box::new(RunningPlan { runner: Some(Runner::new(plan).map_err(encode_error)?), mask, page: None }))
    }
}

impl RunningPlan {
    #[inline]
    fn push(&mut self, push: impl FnOnce(&mut Runner) -> Result<bool, Error>) -> Result<bool, Bytes> {
        self.page.get_or_insert_with(CountedPage::begin).rows += 1;
        let runner = self.runner.as_mut().ok_or_else(panicked)?;
        catch_unwind(AssertUnwindSafe(|| push(runner))).map_or_else(
            |_| {
                self.runner = None;
                Err(panicked())
            },
            |full| full.map_err(encode_error),
        )
    }
}

struct ElementRows<'a>(&'a mut dyn JoinedRows);

impl pushdown_plan::JoinedRows for ElementRows<'_> {
    fn look_up(&mut self, range: usize, prefix: &[u8], visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> bool {
        self.0.look_up(range, prefix, visit)
    }
}

impl PushdownRunner for RunningPlan {
    fn push_row(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Bytes> {
        if let Some(mask) = &self.mask
            && !mask.keeps(key).map_err(encode_error)?
        {
            return Ok(false);
        }
        self.push(|runner| runner.push_row(key, value))
    }

    fn push_driving_row(&mut self, _: &[u8], value: &[u8], joined: &mut dyn JoinedRows) -> Result<bool, Bytes> {
        self.push(|runner| runner.push_driving_row(value, &mut ElementRows(joined)))
    }

    fn matches(&mut self, value: &[u8]) -> bool {
        let Some(runner) = &mut self.runner else { return true };
        let passes = catch_unwind(AssertUnwindSafe(|| runner.passes(value)));
        self.runner.take_if(|_| passes.is_err());
        !matches!(passes, Ok(Ok(false)))
    }

    fn finish(self: Box<Self>) -> Result<Bytes, Bytes> {
        let runner = self.runner.ok_or_else(panicked)?;
        catch_unwind(AssertUnwindSafe(|| runner.finish()))
            .map_or_else(|_| Err(panicked()), |output| output.map_err(encode_error))
    }
}
