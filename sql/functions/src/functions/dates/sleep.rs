//! `pg_sleep`, `pg_sleep_for` and `pg_sleep_until`.
//!
//! An expression cannot await. The thread therefore hands its runtime's other tasks to another thread, and wakes
//! regularly to check for a cancel request or a timeout. The runtime has a limited number of spare threads, so the
//! number of sleeping statements is limited too.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::timestamp_plus_interval;
use crate::cancel::check_interrupt;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::value::{Value, mismatch};

/// The longest delay before a sleeping statement notices an interrupt.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
const SLEEPERS_MAX: usize = 100;

static SLEEPERS: AtomicUsize = AtomicUsize::new(0);

/// One of the [`SLEEPERS`].
struct Permit;

impl Permit {
    fn acquire() -> Result<Permit, Error> {
        let (others, permit) = (SLEEPERS.fetch_add(1, Ordering::Relaxed), Permit);
        if others >= SLEEPERS_MAX {
            let message = format!("more than {SLEEPERS_MAX} statements are in pg_sleep() on this instance");
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message)
                .with_hint("Wait in the application instead."));
        }
        Ok(permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        SLEEPERS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns `void`, whose text is empty.
fn sleep(seconds: f64) -> Result<Value, Error> {
    if seconds > 0.0 {
        let (began, duration) = (Instant::now(), Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX));
        let _permit = Permit::acquire()?;
        quorate_budget::run_blocking(|| {
            while let Some(left) = duration.checked_sub(began.elapsed()) {
                check_interrupt()?;
                std::thread::park_timeout(left.min(CHECK_INTERVAL));
            }
            Ok::<(), Error>(())
        })?;
    }
    Ok(Value::text(""))
}

fn sleep_between(now: i64, end: &Value) -> Result<Value, Error> {
    let Value::TimestampTz(end) = end else { return Err(mismatch("timestamptz", end)) };
    sleep(end.saturating_sub(now) as f64 / 1e6)
}

pub(in crate::functions) fn seconds(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let Value::Float8(seconds) = arguments[0] else { return Err(mismatch("double precision", &arguments[0])) };
    sleep(seconds)
}

pub(in crate::functions) fn interval(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let now = context.clock_timestamp();
    sleep_between(now, &timestamp_plus_interval(context, &Value::TimestampTz(now), &arguments[0])?)
}

pub(in crate::functions) fn until(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    sleep_between(context.clock_timestamp(), &arguments[0])
}
