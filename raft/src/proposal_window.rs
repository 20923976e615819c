//! How many entries of a group are under way at once, from their proposal until they are applied. What comes meanwhile waits and shares the next.
//!
//! Most of what a small entry costs is messages and flushes, whatever it holds, and waiting for a quick one costs less than these: so one at a time.
//! Large entries, slow disks and distant members need the overlap of several. So does a leader without a quorum, which can refuse only what it is given.

use std::time::{Duration, Instant};

const IN_FLIGHT_MAX: usize = 3;

/// Most bytes of commands in a small entry.
const SMALL_ENTRY_BYTES: usize = 64 << 10;

/// An entry that takes no longer shows that disks and network are quick, and for so long that is believed: what takes longer meanwhile has waited
/// for a processor, which more entries would not help.
const FAST_ENTRY: Duration = Duration::from_millis(10);
const FAST_VALIDITY: Duration = Duration::from_secs(1);

/// An entry that is under way for so long is not waited for.
pub(crate) const STUCK: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(crate) struct ProposalWindow {
    /// When the newest entry began, unless it is large.
    small_since: Option<Instant>,
    fast_at: Option<Instant>,
}

impl ProposalWindow {
    pub(crate) fn size(&self) -> usize {
        if self.small_since.is_some() && self.fast_at.is_some() { 1 } else { IN_FLIGHT_MAX }
    }

    /// An entry is proposed.
    pub(crate) fn begin(&mut self, bytes: usize, now: Instant) {
        self.small_since = (bytes <= SMALL_ENTRY_BYTES).then_some(now);
    }

    /// One is applied, or given up.
    pub(crate) fn end(&mut self, began: Instant, now: Instant) {
        self.fast_at =
            if now - began <= FAST_ENTRY { Some(now) } else { self.fast_at.filter(|at| now - *at < FAST_VALIDITY) };
    }

    /// The newest is still under way.
    pub(crate) fn check_stuck(&mut self, now: Instant) {
        if self.small_since.is_some_and(|since| now - since >= STUCK) {
            self.fast_at = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_fast_entries_are_proposed_one_at_a_time() {
        let (mut window, mut now) = (ProposalWindow::default(), Instant::now());
        let mut during = |bytes, took| {
            let began = now;
            window.begin(bytes, began);
            now += took;
            window.check_stuck(now);
            let size = window.size();
            window.end(began, now);
            size
        };
        assert_eq!([during(100, FAST_ENTRY), during(100, FAST_ENTRY)], [IN_FLIGHT_MAX, 1]);
        assert_eq!(
            [during(SMALL_ENTRY_BYTES + 1, FAST_ENTRY), during(SMALL_ENTRY_BYTES, FAST_ENTRY)],
            [IN_FLIGHT_MAX, 1]
        );
        let slower: Vec<usize> = (0..60).map(|_| during(100, FAST_ENTRY * 2)).collect();
        assert_eq!((slower[0], slower[59]), (1, IN_FLIGHT_MAX), "a moment of load is no slow disk");
        assert_eq!(
            [during(100, FAST_ENTRY), during(100, FAST_ENTRY), during(100, STUCK)],
            [IN_FLIGHT_MAX, 1, IN_FLIGHT_MAX]
        );
    }
}
