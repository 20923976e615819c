//! Paces the installation of the backlog (the staged writes of ended transactions) by the load of the replica set: fast
//! when the set is idle, slow when it is busy.

use std::time::Duration;

/// A set is idle after this long without a read or commit.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// An idle set installs chunks of this many times the usual size.
const IDLE_FACTOR: usize = 4;
/// The rate of transactions is measured over this interval.
const WINDOW: Duration = Duration::from_millis(500);
/// Transactions per second from which a set is busy.
const BUSY_RATE: f64 = 100.0;
/// A busy set installs one chunk per this interval, instead of one per tick.
const BUSY_INTERVAL: Duration = Duration::from_millis(140);

/// A leader's estimate of its load.
#[derive(Debug, Default)]
pub(crate) struct InstallPacing {
    /// When the window began, and how many transactions had ended by then.
    window: Option<(Duration, f64)>,
    is_busy: bool,
    last_chunk: Duration,
}

impl InstallPacing {
    /// Called at every tick, with the number of transactions that have ended so far.
    pub(super) fn observe(&mut self, now: Duration, ended: f64) {
        let (began, ended_before) = *self.window.get_or_insert((now, ended));
        if now >= began + WINDOW {
            self.is_busy = ended - ended_before >= BUSY_RATE * (now - began).as_secs_f64();
            self.window = Some((now, ended));
        }
    }

    /// The size of the next chunk as a multiple of the usual size, or 0 for none. With more than one transaction in the
    /// backlog, even a busy set installs a chunk at every tick.
    pub(super) fn next_chunk(&mut self, now: Duration, last_used: Duration, backlog_len: usize) -> usize {
        if now >= last_used + IDLE_AFTER {
            return IDLE_FACTOR;
        }
        if self.is_busy && backlog_len == 1 && now < self.last_chunk + BUSY_INTERVAL {
            return 0;
        }
        self.last_chunk = now;
        backlog_len.min(IDLE_FACTOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The total size of the chunks in three seconds of ticks, after a warm-up of two seconds at the same load.
    fn chunks(per_second: u32, backlog_len: usize) -> usize {
        let mut pacing = InstallPacing::default();
        let tick = |number: u32| {
            let now = Duration::from_millis(50) * number;
            pacing.observe(now, f64::from(per_second) * now.as_secs_f64());
            pacing.next_chunk(now, if per_second > 0 { now } else { Duration::ZERO }, backlog_len)
        };
        Vec::from_iter((0..100).map(tick))[40..].iter().sum()
    }

    #[test]
    fn the_pace_falls_with_the_load_unless_the_backlog_grows() {
        assert_eq!([0, 20, 1000].map(|rate| chunks(rate, 1)), [240, 60, 20]);
        assert_eq!([2, 9].map(|backlog_len| chunks(1000, backlog_len)), [120, 240]);
    }
}
