//! The polling loop of every command that waits for the grid: its time limit, its progress lines, and how long it
//! tolerates a grid that does not answer.

use std::time::Duration;

use tokio::time::Instant;

use crate::client::Failure;
use crate::printable;

/// The pause between two polls.
const INTERVAL: Duration = Duration::from_millis(150);
/// A wait fails when its polls have been unanswered for this long.
const UNREACHABLE_MAX: Duration = Duration::from_secs(30);
/// The shortest interval between two progress lines of a job, whose counters change all the time.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The result of one poll.
pub(crate) enum Poll<T> {
    /// The wait is over.
    Done(T),
    /// The goal is not reached.
    Pending {
        /// The progress line.
        state: String,
        /// The advice if the time limit ends the wait.
        hint: String,
        /// Why the poll got no answer. The wait ends with this failure after [`UNREACHABLE_MAX`].
        unanswered: Option<Failure>,
    },
}

/// One wait.
pub(crate) struct Watch {
    /// The time limit; 0: none.
    seconds: u64,
    /// The shortest interval before a progress line.
    progress_interval: Duration,
}

impl Watch {
    /// A wait that reports every change of the state.
    pub(crate) fn new(seconds: u64) -> Watch {
        Watch { seconds, progress_interval: Duration::ZERO }
    }

    /// Polls until the goal is reached, and passes changes of the state to `progress`.
    ///
    /// # Errors
    /// An error of `poll`, or [`Failure::TimedOut`].
    pub(crate) async fn until<T>(
        self,
        mut progress: impl FnMut(&str),
        mut poll: impl AsyncFnMut() -> Result<Poll<T>, Failure>,
    ) -> Result<T, Failure> {
        let (Watch { seconds, progress_interval: pace }, start) = (self, Instant::now());
        let (mut answered, mut reported, mut reported_at) = (start, String::new(), start);
        loop {
            let (state, hint, unanswered) = match poll().await? {
                Poll::Done(result) => return Ok(result),
                Poll::Pending { state, hint, unanswered } => (printable::text(&state).into_owned(), hint, unanswered),
            };
            match unanswered {
                Some(failure) if answered.elapsed() > UNREACHABLE_MAX => return Err(failure),
                Some(_) => {}
                None => answered = Instant::now(),
            }
            if seconds != 0 && start.elapsed().as_secs() >= seconds {
                return Err(Failure::TimedOut { seconds, state, hint });
            }
            if state != reported && reported_at.elapsed() >= pace {
                progress(&state);
                (reported, reported_at) = (state, Instant::now());
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// A wait for a job that the active manager runs in the background.
pub(crate) struct JobWatch<'a> {
    /// The time limit; 0: none.
    pub(crate) seconds: u64,
    /// The advice if the time limit ends the wait.
    pub(crate) hint: &'a str,
    /// Whether a failed request ends the wait at once.
    pub(crate) is_fatal: fn(&Failure) -> bool,
}

impl JobWatch<'_> {
    /// Follows the job from the reply that started it, until `pending` returns no progress line. `request` gets the
    /// previous reply. Returns the last reply.
    ///
    /// # Errors
    /// An error of `request` that is fatal or persists, or [`Failure::TimedOut`].
    pub(crate) async fn follow<R: Clone>(
        self,
        mut reply: R,
        progress: impl FnMut(&str),
        request: impl AsyncFn(&R) -> Result<R, Failure>,
        pending: impl Fn(&R) -> Option<String>,
    ) -> Result<R, Failure> {
        let mut is_first = true;
        let poll = async || {
            let waiting = |state, unanswered| Poll::Pending { state, hint: self.hint.to_owned(), unanswered };
            if !std::mem::take(&mut is_first) {
                reply = match request(&reply).await {
                    Ok(next) => next,
                    Err(failure) if (self.is_fatal)(&failure) => return Err(failure),
                    Err(failure) => return Ok(waiting("management does not answer".to_owned(), Some(failure))),
                };
            }
            Ok(pending(&reply).map_or_else(|| Poll::Done(reply.clone()), |state| waiting(state, None)))
        };
        Watch { seconds: self.seconds, progress_interval: PROGRESS_INTERVAL }.until(progress, poll).await
    }
}

/// Whether a request was refused because of its database, which may have been destroyed. Such refusals have a number.
pub(crate) fn is_about_database(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(refusal) if refusal.number != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Follows a job whose reply is a counter, up to 400. Requests fail during the `outage`, in seconds.
    async fn count(seconds: u64, outage: std::ops::Range<u64>) -> (Result<u32, Failure>, Vec<String>) {
        let (start, mut lines) = (Instant::now(), Vec::new());
        let request = async |count: &u32| match outage.contains(&start.elapsed().as_secs()) {
            true => Err(Failure::Other("silence".to_owned())),
            false => Ok(count + 1),
        };
        let watch = JobWatch { seconds, hint: "", is_fatal: is_about_database };
        let pending = |count: &u32| (*count < 400).then(|| count.to_string());
        (watch.follow(0, |line| lines.push(line.to_owned()), request, pending).await, lines)
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_outlasts_a_short_outage_and_ends_with_a_long_one_or_its_time_limit() {
        let (result, lines) = count(0, 40..60).await;
        assert_eq!(result.unwrap(), 400);
        assert_eq!(lines.iter().filter(|line| *line == "management does not answer").count(), 1);
        assert!((50..=62).contains(&lines.len()), "one line a second: {lines:?}");
        assert!(matches!(count(0, 5..40).await.0, Err(Failure::Other(_))));
        assert!(matches!(count(10, 0..0).await.0, Err(Failure::TimedOut { seconds: 10, .. })));
    }
}
