//! Decides how long a bulk index build pauses, so that other writers keep most of their throughput.
//!
//! A running build keeps all replicas of the table busy at once. The build therefore pauses in proportion to the commit
//! rate of other sessions. That rate is averaged over work and pauses, because the build's own work lowers the rate.

use std::time::{Duration, Instant};

/// Below this many commits per second, the build does not pause.
const RATE_MIN: f64 = 20.0;
/// At this rate, the build pauses for as long as it has worked.
const RATE_OF_EQUAL_PAUSE: f64 = 100.0;
/// The longest pause, as a multiple of the work before it.
const PAUSE_FACTOR_MAX: f64 = 4.0;
/// The longest pause. It is well below the time after which a build is considered stalled.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The time constant of the average, in seconds.
const AVERAGING_SECONDS: f64 = 0.5;

/// Tracks the concurrent write load during one pass of a build.
pub(super) struct Pacer {
    /// When the commits were last counted, and their count then.
    counted: (Instant, u64),
    /// The commits per second of other sessions.
    rate: f64,
}

impl Pacer {
    pub(super) fn new(now: Instant, commits: u64) -> Pacer {
        Pacer { counted: (now, commits), rate: 0.0 }
    }

    /// The pause after the build has worked for `work`. `commits` is the running total of commits. The build itself
    /// made at most `own` of those since the last call.
    pub(super) fn pause_after(&mut self, work: Duration, now: Instant, commits: u64, own: u64) -> Option<Duration> {
        let (then, before) = std::mem::replace(&mut self.counted, (now, commits));
        let by_others = commits.saturating_sub(before + own) as f64;
        self.rate = (self.rate * AVERAGING_SECONDS + by_others) / (AVERAGING_SECONDS + (now - then).as_secs_f64());
        let factor = (self.rate / RATE_OF_EQUAL_PAUSE).min(PAUSE_FACTOR_MAX);
        self.is_busy().then(|| work.mul_f64(factor).min(PAUSE_MAX))
    }

    pub(super) fn is_busy(&self) -> bool {
        self.rate >= RATE_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of the time that a build works, under a load that commits only while the build pauses.
    fn share_of_work(rate: f64, first_commits: u64) -> u32 {
        const OWN: u64 = 9;
        let (start, work, steps) = (Instant::now(), Duration::from_millis(100), 500);
        let (mut pacer, mut now, mut commits) = (Pacer::new(start, 0), start, first_commits);
        for _ in 0..steps {
            (now, commits) = (now + work, commits + OWN);
            let pause = pacer.pause_after(work, now, commits, OWN).unwrap_or_default();
            (now, commits) = (now + pause, commits + (rate * pause.as_secs_f64()) as u64);
        }
        (100.0 * (work * steps).div_duration_f64(now - start)).round() as u32
    }

    #[test]
    fn a_build_is_throttled_to_a_fifth_only_under_heavy_load() {
        assert_eq!([share_of_work(0.0, 0), share_of_work(0.0, 15), share_of_work(1000.0, 15)], [100, 100, 20]);
        assert!((48..=55).contains(&share_of_work(200.0, 15)));
    }
}
