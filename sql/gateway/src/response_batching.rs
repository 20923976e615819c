//! Response batching: a thread that is busy with short queries runs all ready ones before it writes their responses.
//!
//! A socket write enters the kernel and often switches to the reading process, which evicts the query code from the
//! CPU's caches. So a response yields to the runtime once, but only if the thread has just finished another session's
//! query. A lone client never waits. Neither does one in a transaction, because it may hold locks.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tokio::task::Id;

/// A thread counts as busy if its queries end less than this far apart.
const BUSY_INTERVAL: Duration = Duration::from_micros(400);

thread_local! {
    /// The task whose query this thread finished last, and when. Thread-local, because CPU caches are per core.
    static LAST_QUERY: Cell<Option<(Id, Instant)>> = const { Cell::new(None) };
}

/// Called by a session's task after its query has ended at `now`, before it writes the response.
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

    /// For a new session whose queries end at these times, whether each response has to wait.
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
