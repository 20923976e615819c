//! Limits how many of a group's entries are in flight, from proposal until apply. Commands that arrive while the window
//! is full share the next entry.
//!
//! The cost of a small entry is mostly messages and fsyncs, regardless of its contents. So while entries are small and
//! fast, only one is in flight, which makes batches larger. Large entries, slow disks and distant members need several
//! in flight. A leader without a quorum also needs several, so that queued proposals reach openraft and are rejected,
//! instead of waiting behind a stuck entry.

use std::time::{Duration, Instant};

/// The size of the window when it is *open*, in entries. Otherwise its size is 1.
const IN_FLIGHT_MAX: usize = 3;

/// An entry with at most this many bytes of commands is small.
const SMALL_ENTRY_BYTES: usize = 64 << 10;

/// An entry that completes within this time shows that the disks and the network are fast. The disks and the network
/// then count as fast for `FAST_VALIDITY`. Slower entries in that period were probably waiting for a CPU, which a
/// larger window would not fix.
const FAST_ENTRY: Duration = Duration::from_millis(10);
const FAST_VALIDITY: Duration = Duration::from_secs(1);

/// The window opens when an entry has been in flight for this long.
pub(crate) const STUCK_AFTER: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(crate) struct ProposalWindow {
    /// When the newest entry was proposed. `None` if that entry is large.
    small_entry_proposed_at: Option<Instant>,
    last_fast_at: Option<Instant>,
}

impl ProposalWindow {
    pub(crate) fn size(&self) -> usize {
        if self.small_entry_proposed_at.is_some() && self.last_fast_at.is_some() { 1 } else { IN_FLIGHT_MAX }
    }

    pub(crate) fn begin(&mut self, bytes: usize, now: Instant) {
        self.small_entry_proposed_at = (bytes <= SMALL_ENTRY_BYTES).then_some(now);
    }

    /// Records that the entry proposed at `began` was applied or has failed.
    pub(crate) fn end(&mut self, began: Instant, now: Instant) {
        self.last_fast_at = if now - began <= FAST_ENTRY {
            Some(now)
        } else {
            self.last_fast_at.filter(|at| now - *at < FAST_VALIDITY)
        };
    }

    /// Opens the window if the newest entry, which is still in flight, has taken too long.
    pub(crate) fn check_stuck(&mut self, now: Instant) {
        if self.small_entry_proposed_at.is_some_and(|since| now - since >= STUCK_AFTER) {
            self.last_fast_at = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_fast_entries_are_proposed_one_at_a_time() {
        let (mut window, mut now) = (ProposalWindow::default(), Instant::now());
        let mut size_during = |bytes, took| {
            let began = now;
            window.begin(bytes, began);
            now += took;
            window.check_stuck(now);
            let size = window.size();
            window.end(began, now);
            size
        };
        assert_eq!([size_during(100, FAST_ENTRY), size_during(100, FAST_ENTRY)], [IN_FLIGHT_MAX, 1]);
        assert_eq!(
            [size_during(SMALL_ENTRY_BYTES + 1, FAST_ENTRY), size_during(SMALL_ENTRY_BYTES, FAST_ENTRY)],
            [IN_FLIGHT_MAX, 1]
        );
        let slower: Vec<usize> = (0..60).map(|_| size_during(100, FAST_ENTRY * 2)).collect();
        assert_eq!((slower[0], slower[59]), (1, IN_FLIGHT_MAX), "only lasting delays open the window");
        assert_eq!(
            [size_during(100, FAST_ENTRY), size_during(100, FAST_ENTRY), size_during(100, STUCK_AFTER)],
            [IN_FLIGHT_MAX, 1, IN_FLIGHT_MAX]
        );
    }
}
