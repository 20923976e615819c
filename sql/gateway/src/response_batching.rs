//! A thread that is busy with short queries runs all that are ready before it writes their answers.
//!
//! A write to a socket takes the processor through the kernel, and often to whoever reads it: the next query would find little of its code in the
//! processor's caches. So an answer waits for one turn of the runtime, but only if the thread has just finished a query of another session. A client
//! that is alone never waits, nor does one in a transaction, which may hold locks.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tokio::task::Id;

/// Queries that end further apart leave a thread time to spare.
const BUSY_INTERVAL: Duration = Duration::from_micros(400);

thread_local! {
    /// Whose query this thread has finished last, and when. Not shared: the caches are a processor's own.
    static LAST_QUERY: Cell<Option<(Id, Instant)>> = const { Cell::new(None) };
}

/// For the task of a session whose query has ended `now`, before it writes the answer.
pub(crate) async fn yield_if_busy(now: Instant) {
    let Some(own) = tokio::task::try_id() else { return };
    if LAST_QUERY.replace(Some((own, now))).is_some_and(|(other, ended)| other != own && now - ended < BUSY_INTERVAL) {
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Whether each answer of a new session has to wait.
    async fn waits<const N: usize>(ends: [Instant; N]) -> [bool; N] {
        tokio::spawn(async move { ends.map(|end| yield_if_busy(end).now_or_never().is_none()) }).await.unwrap()
    }

    #[tokio::test]
    async fn a_response_waits_only_right_after_another_sessions_query() {
        let start = Instant::now();
        assert_eq!(waits([start; 3]).await, [false; 3]);
        assert_eq!(waits([start + BUSY_INTERVAL / 2; 2]).await, [true, false]);
        assert_eq!(waits([start + BUSY_INTERVAL * 2]).await, [false]);
    }
}
