//! How many entries of a group are under way at once, from their proposal until they are applied. What comes meanwhile waits and shares the next.
//!
//! Most of what a small entry costs is messages and flushes, whatever it holds, and waiting for a quick one costs less than these: so one at a time.
//! Large entries, slow disks and distant members need the overlap of several. So does a leader without a quorum, which can refuse only what it is given.

use std::time::{Duration, Instant};

const WIDE: usize = 3;

/// Most bytes of commands in a small entry.
const SMALL: usize = 64 << 10;

/// An entry that takes no longer shows that disks and network are quick, and for so long that is believed: what takes longer meanwhile has waited
/// for a processor, which more entries would not help.
const QUICK: Duration = Duration::from_millis(10);
const BELIEVED: Duration = Duration::from_secs(1);

/// An entry that is under way for so long is not waited for.
pub(crate) const STUCK: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(crate) struct Window {
    /// When the newest entry began, unless it is large.
    small_since: Option<Instant>,
    quick_at: Option<Instant>,
}

impl Window {
    pub(crate) fn size(&self) -> usize {
        if self.small_since.is_some() && self.quick_at.is_some() { 1 } else { WIDE }
    }

    /// An entry is proposed.
    pub(crate) fn begin(&mut self, bytes: usize, now: Instant) {
        self.small_since = (bytes <= SMALL).then_some(now);
    }

    /// One is applied, or given up.
    pub(crate) fn end(&mut self, began: Instant, now: Instant) {
        self.quick_at = if now - began <= QUICK { Some(now) } else { self.quick_at.filter(|at| now - *at < BELIEVED) };
    }

    /// The newest is still under way.
    pub(crate) fn look(&mut self, now: Instant) {
        if self.small_since.is_some_and(|since| now - since >= STUCK) {
            self.quick_at = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_entries_on_a_quick_way_go_one_at_a_time() {
        let (mut window, mut now) = (Window::default(), Instant::now());
        let mut during = |bytes, took| {
            let began = now;
            window.begin(bytes, began);
            now += took;
            window.look(now);
            let size = window.size();
            window.end(began, now);
            size
        };
        assert_eq!([during(100, QUICK), during(100, QUICK)], [WIDE, 1]);
        assert_eq!([during(SMALL + 1, QUICK), during(SMALL, QUICK)], [WIDE, 1]);
        let slower: Vec<usize> = (0..60).map(|_| during(100, QUICK * 2)).collect();
        assert_eq!((slower[0], slower[59]), (1, WIDE), "a moment of load is no slow disk");
        assert_eq!([during(100, QUICK), during(100, QUICK), during(100, STUCK)], [WIDE, 1, WIDE]);
    }
}
