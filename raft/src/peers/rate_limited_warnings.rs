//! Warnings about peers that are refused: they try again all the time, and a log is to be read.
//!
//! Each reason is said once for each peer, and again only after a pause that grows from a minute to an hour, with the number of tries.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const PAUSE_FIRST: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// Reasons that are remembered. Some hold what a stranger said; when there are too many, new ones are not said.
const ENTRIES_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct WarningLimiter {
    logged: Mutex<HashMap<(String, String), LoggedWarning>>,
}

struct LoggedWarning {
    at: Instant,
    /// Until it may be said again.
    pause: Duration,
    /// Tries since then.
    tries: u64,
}

impl WarningLimiter {
    /// Counts a try of `peer`. If its reason is to be said now: the tries since it was last said.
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
