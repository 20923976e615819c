//! The delay after wrong passwords, by client address and role.
//!
//! Each failure doubles the delay, whether the attempts are sequential or parallel. A correct password is not answered
//! before the pending failures either, because a fast response would reveal it.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The delay of the first wrong password.
const FIRST_DELAY: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Failures are forgotten this long after the last one.
const RETENTION: Duration = Duration::from_secs(300);
/// At this many entries, the half with the fewest failures is removed.
const ENTRIES_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Penalty {
    /// The failures since the last success.
    count: u32,
    /// The time of the response to the last one.
    until: Instant,
}

/// The recent failed logins.
#[derive(Default)]
pub(crate) struct Failures(Mutex<HashMap<(IpAddr, String), Penalty>>);

impl Failures {
    /// Records an attempt, and returns the time of its response if that is delayed.
    pub(crate) fn respond_at(&self, address: IpAddr, user: &str, has_failed: bool) -> Option<Instant> {
        let (mut all, now, key) = (self.0.lock(), Instant::now(), (address, user.to_owned()));
        let is_recent = |penalty: &Penalty| now < penalty.until + RETENTION;
        let last = all.remove(&key).filter(is_recent).unwrap_or(Penalty { count: 0, until: now });
        if !has_failed {
            return (last.until > now).then(|| all.entry(key).or_insert(Penalty { count: 0, ..last }).until);
        }
        if all.len() >= ENTRIES_MAX {
            let mut kept = Vec::from_iter(all.drain().filter(|(_, penalty)| is_recent(penalty)));
            kept.sort_unstable_by_key(|(_, penalty)| std::cmp::Reverse(*penalty));
            all.extend(kept.into_iter().take(ENTRIES_MAX / 2));
        }
        let delay = FIRST_DELAY.saturating_mul(2_u32.saturating_pow(last.count)).min(DELAY_MAX);
        let until = (last.until.max(now) + delay).min(now + DELAY_MAX);
        all.insert(key, Penalty { count: last.count.saturating_add(1), until });
        Some(until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn delay(failures: &Failures, address: IpAddr, user: &str, has_failed: bool) -> u128 {
        failures.respond_at(address, user, has_failed).map_or(0, |at| (at - Instant::now()).as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn the_delay_rises_for_sequential_attempts_until_a_success_or_a_pause() {
        let failures = Failures::default();
        for expected in [250, 500, 1000, 2000, 4000, 5000, 5000] {
            assert_eq!(delay(&failures, HERE, "ann", true), expected);
            tokio::time::advance(DELAY_MAX).await;
        }
        assert_eq!([false, true].map(|has_failed| delay(&failures, HERE, "ann", has_failed)), [0, 250]);
        tokio::time::advance(RETENTION + DELAY_MAX).await;
        assert_eq!(delay(&failures, HERE, "ann", true), 250);
    }

    #[tokio::test(start_paused = true)]
    async fn failed_logins_delay_only_the_same_role_and_address() {
        let failures = Failures::default();
        assert_eq!([true, true, false].map(|has_failed| delay(&failures, HERE, "ann", has_failed)), [250, 750, 750]);
        assert_eq!(delay(&failures, HERE, "bob", false), 0);
        assert_eq!(delay(&failures, [10, 0, 0, 2].into(), "ann", false), 0);
        assert_eq!((0..100).map(|_| delay(&failures, HERE, "ann", true)).max(), Some(5000));
    }

    #[tokio::test(start_paused = true)]
    async fn many_other_names_neither_fill_the_memory_nor_clear_a_penalty() {
        let failures = Failures::default();
        assert_eq!([true; 2].map(|has_failed| delay(&failures, HERE, "ann", has_failed)), [250, 750]);
        for number in 0..3 * ENTRIES_MAX {
            delay(&failures, HERE, &number.to_string(), true);
        }
        assert!(failures.0.lock().len() <= ENTRIES_MAX);
        assert_eq!(delay(&failures, HERE, "ann", true), 1750);
    }
}
