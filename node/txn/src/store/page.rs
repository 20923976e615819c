//! A page of a scan while it is being filled: rows, or what a program makes of them.
//!
//! A page without a program ends when it has enough rows or bytes. One with a program ends when the program has met enough of them, says so, or has worked
//! long enough, whatever came out: the reader asks again, others get their turn, and who gave up asking is not worked for. A row that the program fails
//! on ends the page before it; only if it is the first one the page is an error. So an error is reported when the scan has come to
//! the row, and not before.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::protocol::{ReadResult, next_key};
use crate::traits::PushdownRunner;

/// How long a program may work on one page.
const PUSHDOWN_TIME_MAX: Duration = Duration::from_millis(10);
/// The clock is read after so many entries. It costs as much as a cheap row, so it is read less often while the entries
/// between two readings take less than [`FAST_ENTRIES`].
const CLOCK_EVERY: (u32, u32) = (4, 32);
const FAST_ENTRIES: Duration = Duration::from_micros(50);
/// A program yields the CPU this often. Otherwise the scheduler may delay a woken thread until its next tick, for
/// milliseconds, regardless of priority.
const YIELD_EVERY: Duration = Duration::from_micros(250);

/// Where a scan goes on after a key.
pub(super) fn resume_after(key: &[u8], reverse: bool) -> Bytes {
    if reverse {
        return Bytes::copy_from_slice(key);
    }
    next_key(key)
}

/// Where a scan goes on before a key.
fn resume_before(key: &[u8], reverse: bool) -> Bytes {
    // Ascending scans begin with a key, descending ones end behind it.
    resume_after(key, !reverse)
}

/// The page.
pub(super) struct Page {
    pub(super) reverse: bool,
    pub(super) rows_max: usize,
    pub(super) bytes_max: usize,
    bytes: usize,
    rows: Vec<(Bytes, Bytes)>,
    /// Where the next page goes on, once this one is full.
    resume: Option<Bytes>,
    pushdown: Option<RunningPushdown>,
}

/// The program of a page.
struct RunningPushdown {
    runner: Box<dyn PushdownRunner>,
    /// Rows that it has taken in.
    rows: usize,
    timer: Timer,
    error: Option<Bytes>,
}

/// Measures how long a program has worked on its page.
struct Timer {
    began: Instant,
    /// Entries until the clock is read again.
    countdown: u32,
    /// The times since `began` of the last reading and the last yield.
    read_at: Duration,
    yielded_at: Duration,
}

impl Timer {
    fn start() -> Self {
        Timer { began: Instant::now(), countdown: CLOCK_EVERY.0, read_at: Duration::ZERO, yielded_at: Duration::ZERO }
    }

    /// Counts an entry.
    #[inline]
    fn has_expired(&mut self) -> bool {
        self.countdown -= 1;
        self.countdown == 0 && self.read_clock() >= PUSHDOWN_TIME_MAX
    }

    #[cold]
    fn read_clock(&mut self) -> Duration {
        let elapsed = self.began.elapsed();
        self.countdown = if elapsed < self.read_at + FAST_ENTRIES { CLOCK_EVERY.1 } else { CLOCK_EVERY.0 };
        self.read_at = elapsed;
        if elapsed >= self.yielded_at + YIELD_EVERY {
            std::thread::yield_now();
            self.yielded_at = elapsed;
        }
        elapsed
    }
}

impl Page {
    /// An empty page: whether it goes backwards, its most rows and bytes, and its program.
    pub(super) fn new(
        (reverse, rows_max, bytes_max): (bool, u32, u32),
        pushdown: Option<Box<dyn PushdownRunner>>,
    ) -> Self {
        let (rows_max, bytes_max) = (rows_max.max(1) as usize, bytes_max.max(1) as usize);
        let pushdown =
            pushdown.map(|pushdown| RunningPushdown { runner: pushdown, rows: 0, timer: Timer::start(), error: None });
        Page { reverse, rows_max, bytes_max, bytes: 0, rows: Vec::new(), resume: None, pushdown }
    }

    /// Whether nothing more may be added.
    pub(super) fn is_full(&self) -> bool {
        self.resume.is_some()
    }

    /// Whether a key comes before another in the page's order.
    pub(super) fn precedes(&self, key: &[u8], other: &[u8]) -> bool {
        if self.reverse { key > other } else { key < other }
    }

    /// Ends the page before an entry, deleted or not, if its program has worked long enough. A page always comes beyond its first entry.
    #[inline]
    pub(super) fn end_if_timed_out(&mut self, key: &[u8]) -> bool {
        let Some(running) = &mut self.pushdown else { return false };
        if !running.timer.has_expired() {
            return false;
        }
        self.resume = Some(resume_before(key, self.reverse));
        true
    }

    /// Adds a row, unless it is deleted; breaks when the page is full.
    #[inline]
    pub(super) fn push(&mut self, key: &[u8], value: Option<&[u8]>) -> ControlFlow<()> {
        let Some(value) = value else { return ControlFlow::Continue(()) };
        self.bytes += key.len() + value.len();
        let (rows, full) = match &mut self.pushdown {
            None => {
                self.rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                (self.rows.len(), false)
            }
            Some(running) => match running.runner.push_row(key, value) {
                Ok(full) => {
                    running.rows += 1;
                    (running.rows, full)
                }
                Err(error) if running.rows == 0 => {
                    running.error = Some(error);
                    (1, true)
                }
                Err(_) => {
                    self.resume = Some(resume_before(key, self.reverse));
                    return ControlFlow::Break(());
                }
            },
        };
        if full || rows >= self.rows_max || self.bytes >= self.bytes_max {
            self.resume = Some(resume_after(key, self.reverse));
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// The result; `beyond` is where the scan was cut short for another reason than a full page.
    pub(super) fn finish(self, beyond: Option<Bytes>) -> ReadResult {
        let resume = self.resume.or(beyond);
        let Some(RunningPushdown { runner: pushdown, rows, error, .. }) = self.pushdown else {
            return ReadResult::Page { rows: self.rows, resume };
        };
        let result = error.map_or_else(|| pushdown.finish(), Err);
        ReadResult::Output { result, resume, examined: u32::try_from(rows).unwrap_or(u32::MAX) }
    }
}
