//! Retries with limits and pauses.
//!
//! The caller decides which errors are transient. An error that leaves the outcome unknown, such as SQLSTATE 40003, is
//! transient only for idempotent work. Pauses have no jitter, so that retries draw no random numbers in a simulation.

use std::time::Duration;

use tokio::time::Instant;

/// The pause before each retry.
#[derive(Clone, Copy, Debug)]
pub enum Pause {
    /// Always this long. A pause of zero needs no timer.
    Fixed(Duration),
    /// This long, times the number of failed attempts.
    Linear(Duration),
    /// Starts at the first value, and doubles up to the second.
    Doubling(Duration, Duration),
    /// As long as all earlier pauses together, but between the two values.
    Cumulative(Duration, Duration),
}

/// When work is retried. Retries end at the first limit that is reached; a running attempt is never interrupted.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    /// The pause before each retry.
    pub pause: Pause,
    /// The maximum number of attempts, including the first.
    pub attempts_max: Option<u32>,
    /// An attempt that fails this long after the start of the first one is not retried.
    pub timeout: Option<Duration>,
    /// The same for the sum of the pauses alone, for attempts that may take any time.
    pub total_pause_max: Option<Duration>,
}

impl RetryPolicy {
    /// Retries at once and without a limit.
    pub const UNLIMITED: Self =
        Self { pause: Pause::Fixed(Duration::ZERO), attempts_max: None, timeout: None, total_pause_max: None };
}

/// The progress of one series of attempts, for loops that do more between two attempts than [`retry`] does.
#[derive(Debug)]
pub struct Backoff {
    policy: RetryPolicy,
    deadline: Option<Instant>,
    failures: u32,
    paused: Duration,
}

impl Backoff {
    /// Must be called before the first attempt.
    pub fn new(policy: RetryPolicy) -> Self {
        let deadline = policy.timeout.map(|timeout| Instant::now() + timeout);
        Self { policy, deadline, failures: 0, paused: Duration::ZERO }
    }

    /// Counts a failed attempt. Returns the pause before the next one, or `None` if a limit is reached.
    pub fn next_pause(&mut self) -> Option<Duration> {
        self.failures = self.failures.saturating_add(1);
        if self.policy.attempts_max.is_some_and(|max| self.failures >= max)
            || self.policy.total_pause_max.is_some_and(|max| self.paused >= max)
            || self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
        {
            return None;
        }
        let pause = match self.policy.pause {
            Pause::Fixed(pause) => pause,
            Pause::Linear(step) => step.saturating_mul(self.failures),
            Pause::Doubling(first, max) => first.saturating_mul(2u32.saturating_pow(self.failures - 1)).min(max),
            Pause::Cumulative(min, max) => self.paused.clamp(min, max),
        };
        self.paused = self.paused.saturating_add(pause);
        Some(pause)
    }
}

/// Calls `attempt` until it succeeds, fails with an error that is not transient, or reaches a limit of the policy.
/// Returns the result of the last attempt.
pub fn retry<T, E, F: Future<Output = Result<T, E>>>(
    policy: RetryPolicy,
    is_transient: impl FnMut(&E) -> bool,
    attempt: impl FnMut() -> F,
) -> impl Future<Output = Result<T, E>> {
    retry_with_timer(tokio::time::sleep, policy, is_transient, attempt)
}

/// As [`retry`], but pauses with `sleep`, so that it needs no tokio runtime.
pub async fn retry_with_timer<T, E, F: Future<Output = Result<T, E>>, S: Future<Output = ()>>(
    sleep: impl Fn(Duration) -> S,
    policy: RetryPolicy,
    mut is_transient: impl FnMut(&E) -> bool,
    mut attempt: impl FnMut() -> F,
) -> Result<T, E> {
    let mut backoff = Backoff::new(policy);
    loop {
        let pause = match attempt().await {
            Err(error) if is_transient(&error) => backoff.next_pause().ok_or(error)?,
            result => return result,
        };
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt as _;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The times at which attempts start, in milliseconds, if each fails after `duration`.
    async fn starts(policy: RetryPolicy, duration: Duration) -> Vec<u128> {
        let (began, mut starts) = (Instant::now(), Vec::new());
        let attempt = || {
            starts.push(began.elapsed().as_millis());
            tokio::time::sleep(duration).map(Err::<(), ()>)
        };
        retry(policy, |()| true, attempt).await.unwrap_err();
        starts
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_follow_the_policy() {
        for (pause, expected) in [
            (Pause::Fixed(10 * MS), [0, 10, 20, 30, 40]),
            (Pause::Linear(10 * MS), [0, 10, 30, 60, 100]),
            (Pause::Doubling(10 * MS, 50 * MS), [0, 10, 30, 70, 120]),
            (Pause::Cumulative(10 * MS, 30 * MS), [0, 10, 20, 40, 70]),
        ] {
            let policy = RetryPolicy { pause, attempts_max: Some(5), ..RetryPolicy::UNLIMITED };
            assert_eq!(starts(policy, Duration::ZERO).await, expected, "{pause:?}");
        }
        let mut backoff = Backoff::new(RetryPolicy { pause: Pause::Doubling(MS, 50 * MS), ..RetryPolicy::UNLIMITED });
        assert_eq!(std::iter::from_fn(|| backoff.next_pause()).nth(1000), Some(50 * MS));
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_counts_attempts_and_the_total_pause_does_not() {
        let policy = RetryPolicy { pause: Pause::Fixed(10 * MS), ..RetryPolicy::UNLIMITED };
        assert_eq!(starts(RetryPolicy { timeout: Some(30 * MS), ..policy }, 20 * MS).await, [0, 30]);
        assert_eq!(starts(RetryPolicy { total_pause_max: Some(30 * MS), ..policy }, 20 * MS).await, [0, 30, 60, 90]);
    }

    #[test]
    fn success_or_a_permanent_error_ends_the_retries_and_a_zero_pause_needs_no_runtime() {
        for last in [Ok(7), Err("40003")] {
            let mut results = [Err("40001"), last].into_iter();
            let retried = retry(RetryPolicy::UNLIMITED, |code| *code == "40001", || ready(results.next().unwrap()));
            assert_eq!(retried.now_or_never(), Some(last));
        }
    }
}
