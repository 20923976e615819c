//! Builds one page of a scan: either rows, or the output of a pushdown plan over them.
//!
//! A page ends when it has reached its limit of rows or bytes. With a plan, it also ends when the plan reports that its
//! output is full or has used up its time, however small the output is. This lets other readers run, and bounds the
//! work for a reader that has gone away.
//!
//! If the plan fails on a row, the page ends before that row. The error is returned only if that row is the first of
//! the page. An error is thus reported only when the scan really reaches the row.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::protocol::{ReadResult, next_key};
use crate::traits::PushdownRunner;

/// How long a pushdown plan may run on one page. The time for which it has yielded the CPU does not count, or a busy
/// machine would get more and smaller pages, and be busier still.
const PUSHDOWN_TIME_MAX: Duration = Duration::from_millis(10);
/// The limit that includes that time.
const PAGE_TIME_MAX: Duration = Duration::from_millis(60);
/// The short and the long interval between two clock reads, in entries. Reading the clock costs as much as processing a
/// cheap row, so the long interval applies as long as each interval takes less than [`FAST_INTERVAL_MAX`].
const CLOCK_EVERY: (u32, u32) = (4, 32);
const FAST_INTERVAL_MAX: Duration = Duration::from_micros(50);
/// A running plan yields the CPU this often. Otherwise another thread that wakes up may wait milliseconds for the OS
/// scheduler's next tick, regardless of its priority.
const YIELD_EVERY: Duration = Duration::from_micros(250);

/// The resume key that continues a scan after `key`.
pub(super) fn resume_after(key: &[u8], reverse: bool) -> Bytes {
    if reverse {
        return Bytes::copy_from_slice(key);
    }
    next_key(key)
}

/// The resume key that continues a scan at `key`.
fn resume_before(key: &[u8], reverse: bool) -> Bytes {
    // An ascending scan resumes with an inclusive start, and a descending scan with an exclusive end.
    resume_after(key, !reverse)
}

pub(super) struct Page<'a> {
    pub(super) reverse: bool,
    pub(super) rows_max: usize,
    pub(super) bytes_max: usize,
    bytes: usize,
    rows: Vec<(Bytes, Bytes)>,
    /// The resume key. Set once the page is full.
    resume: Option<Bytes>,
    pushdown: Option<RunningPushdown<'a>>,
}

struct RunningPushdown<'a> {
    runner: Box<dyn PushdownRunner + 'a>,
    /// The number of input rows so far.
    rows: usize,
    timer: Timer,
    error: Option<Bytes>,
}

/// Measures how long a plan has run on its page.
struct Timer {
    began: Instant,
    /// Entries until the clock is read again.
    countdown: u32,
    /// When the clock was last read, and when the thread last yielded, both measured from `began`.
    read_at: Duration,
    yielded_at: Duration,
    /// When the plan's time is used up, likewise.
    expires_at: Duration,
}

impl Timer {
    fn start() -> Self {
        Timer {
            began: Instant::now(),
            countdown: CLOCK_EVERY.0,
            read_at: Duration::ZERO,
            yielded_at: Duration::ZERO,
            expires_at: PUSHDOWN_TIME_MAX,
        }
    }

    /// Counts an entry, and returns whether the plan has used up its time for this page.
    #[inline]
    fn has_expired(&mut self) -> bool {
        self.countdown -= 1;
        self.countdown == 0 && self.read_clock() >= self.expires_at
    }

    #[cold]
    fn read_clock(&mut self) -> Duration {
        let elapsed = self.began.elapsed();
        self.countdown = if elapsed < self.read_at + FAST_INTERVAL_MAX { CLOCK_EVERY.1 } else { CLOCK_EVERY.0 };
        self.read_at = elapsed;
        if elapsed >= self.yielded_at + YIELD_EVERY {
            std::thread::yield_now();
            // On a busy machine the yield itself takes long. Counting it would leave a few rows for each turn.
            self.yielded_at = self.began.elapsed();
            self.expires_at = (self.expires_at + self.yielded_at.saturating_sub(elapsed)).min(PAGE_TIME_MAX);
        }
        elapsed
    }
}

impl<'a> Page<'a> {
    /// An empty page with a direction, limits of rows and bytes, and perhaps a plan.
    pub(super) fn new(
        (reverse, rows_max, bytes_max): (bool, u32, u32),
        pushdown: Option<Box<dyn PushdownRunner + 'a>>,
    ) -> Self {
        let (rows_max, bytes_max) = (rows_max.max(1) as usize, bytes_max.max(1) as usize);
        let pushdown = pushdown.map(|runner| RunningPushdown { runner, rows: 0, timer: Timer::start(), error: None });
        Page { reverse, rows_max, bytes_max, bytes: 0, rows: Vec::new(), resume: None, pushdown }
    }

    pub(super) fn is_full(&self) -> bool {
        self.resume.is_some()
    }

    /// Whether a key comes before another in the page's order.
    pub(super) fn precedes(&self, key: &[u8], other: &[u8]) -> bool {
        if self.reverse { key > other } else { key < other }
    }

    /// Ends the page before this entry, deleted or not, if the plan has run long enough. Never ends the page
    /// before the first entry.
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

    /// Returns the result. `stopped_at` is the resume key if the caller has stopped the scan before the page was full.
    pub(super) fn finish(self, stopped_at: Option<Bytes>) -> ReadResult {
        let resume = self.resume.or(stopped_at);
        let Some(RunningPushdown { runner, rows, error, .. }) = self.pushdown else {
            return ReadResult::Page { rows: self.rows, resume };
        };
        let result = error.map_or_else(|| runner.finish(), Err);
        ReadResult::Output { result, resume, examined: u32::try_from(rows).unwrap_or(u32::MAX) }
    }
}
