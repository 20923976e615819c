//! Rate-limits the warnings about refused peers, which retry constantly and would flood the log.
//!
//! Each reason is logged once for each peer. It is logged again, with the number of attempts, after a pause that grows
//! from a minute to an hour.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const PAUSE_FIRST: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The limit on remembered warnings, needed because a reason can contain arbitrary text from a peer outside the grid.
/// At the limit, new warnings are dropped.
const ENTRIES_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct WarningLimiter {
    logged: Mutex<HashMap<(String, String), LoggedWarning>>,
}

struct LoggedWarning {
    at: Instant,
    /// How long after `at` the warning is suppressed.
    pause: Duration,
    /// The attempts since `at`.
    tries: u64,
}

impl WarningLimiter {
    /// Counts an attempt by `peer`. If the warning should be logged now, returns the number of attempts since it was
    /// last logged.
    pub(super) fn count(&self, peer: &str, reason: &str) -> Option<u64> {
        let mut logged = self.logged.lock();
        let key = (peer.to_owned(), reason.to_owned());
        if let Some(known) = logged.get_mut(&key) {
            known.tries += 1;
            if known.at.elapsed() < known.pause {
                return None;
            }
            let pause = (known.pause * 2).min(PAUSE_MAX);
            return Some(std::mem::replace(known, LoggedWarning { at: Instant::now(), pause, tries: 0 }).tries);
        }
        if logged.len() >= ENTRIES_MAX {
            logged.retain(|_, known| known.at.elapsed() < known.pause);
        }
        if logged.len() >= ENTRIES_MAX {
            return None;
        }
        logged.insert(key, LoggedWarning { at: Instant::now(), pause: PAUSE_FIRST, tries: 0 });
        Some(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_warning_is_logged_once_and_later_with_the_number_of_attempts() {
        let limiter = WarningLimiter::default();
        assert_eq!(limiter.count("a", "too old"), Some(1));
        assert_eq!(limiter.count("b", "too old"), Some(1), "another peer");
        assert_eq!(limiter.count("a", "a copy"), Some(1), "another reason");
        let mut logged = Vec::new();
        for _ in 0..20 * 60 {
            tokio::time::advance(Duration::from_secs(1)).await;
            logged.extend(limiter.count("a", "too old"));
        }
        assert_eq!(logged, [60, 120, 240, 480], "after 1, 3, 7 and 15 minutes");
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_remembered_warnings_is_bounded() {
        let limiter = WarningLimiter::default();
        let logged = (0..2 * ENTRIES_MAX).filter(|n| limiter.count("a", &n.to_string()).is_some()).count();
        assert_eq!((logged, limiter.logged.lock().len()), (ENTRIES_MAX, ENTRIES_MAX));
        tokio::time::advance(PAUSE_FIRST).await;
        assert_eq!(limiter.count("a", "another"), Some(1));
        assert_eq!(limiter.logged.lock().len(), 1);
    }
}
