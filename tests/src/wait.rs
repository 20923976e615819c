//! Waits for a condition with a deadline, so that no test sleeps for a guessed time. A probe is retried until it
//! succeeds. After the deadline, the panic names the condition and the last probe's error, and the grid under test
//! prints its logs when it is dropped.

use std::future::Future;
use std::io::Write as _;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

/// How long to wait between two probes. Short beside every deadline here, long beside the cost of a probe.
const PAUSE: Duration = Duration::from_millis(50);

/// Repeats `probe` until it gives `Ok`, at most until `limit` has passed.
///
/// # Panics
/// When the limit passes first, with the last probe's error. A probe that hangs is cut off by the limit too.
pub async fn eventually<T, P, F>(what: &str, limit: Duration, mut probe: P) -> T
where
    P: FnMut() -> F,
    F: Future<Output = anyhow::Result<T>>,
{
    let start = Instant::now();
    let mut last = String::from("the first probe did not end");
    while let Some(left) = limit.checked_sub(start.elapsed()) {
        match tokio::time::timeout(left, probe()).await {
            Ok(Ok(value)) => return value,
            Ok(Err(error)) => last = format!("{error:#}"),
            Err(_) => break,
        }
        tokio::time::sleep(PAUSE).await;
    }
    panic!("waited {:.1} s for: {what}; last: {last}", start.elapsed().as_secs_f64());
}

/// A longer delay of the watching thread counts as a stall. Shorter ones are usual on a busy machine, and the tests'
/// limits allow for them.
const STALL_MIN: Duration = Duration::from_millis(200);

/// Measures the machine's own stalls. Tests add them to their time limits, which can then be strict.
pub struct Stalls {
    seen: Arc<Mutex<StallState>>,
    /// Dropping this sender stops the thread.
    _watched: mpsc::Sender<()>,
}

struct StallState {
    ended: Duration,
    begun: Instant,
}

impl Stalls {
    /// Starts a thread that repeatedly waits a moment and writes a byte to disk, and times it until the result is
    /// dropped.
    pub fn watch() -> Stalls {
        let (watched, ended) = mpsc::channel();
        let seen = Arc::new(Mutex::new(StallState { ended: Duration::ZERO, begun: Instant::now() }));
        let sees = seen.clone();
        std::thread::spawn(move || {
            let mut file = tempfile::tempfile().expect("a temporary file");
            while ended.recv_timeout(PAUSE / 2) == Err(mpsc::RecvTimeoutError::Timeout) {
                file.write_all(b"x").and_then(|()| file.sync_data()).expect("the disk takes a byte");
                let mut seen = sees.lock().expect("nobody panics with it");
                *seen = StallState { ended: seen.total(), begun: Instant::now() };
            }
        });
        Stalls { seen, _watched: watched }
    }

    /// The sum of all stalls, including one in progress: an operation with several sequential writes may meet more than
    /// one.
    pub fn total(&self) -> Duration {
        self.seen.lock().expect("nobody panics with it").total()
    }
}

impl StallState {
    fn total(&self) -> Duration {
        let current = self.begun.elapsed();
        self.ended + if current < STALL_MIN { Duration::ZERO } else { current }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_probe_is_retried_until_it_succeeds() {
        let mut probes = 0;
        let got = eventually("three probes", Duration::from_secs(5), || {
            probes += 1;
            let probes = probes;
            async move { if probes < 3 { anyhow::bail!("not yet") } else { Ok(probes) } }
        })
        .await;
        assert_eq!(got, 3);
    }

    #[tokio::test]
    #[should_panic(expected = "for: the impossible; last: still not")]
    async fn a_missed_deadline_reports_the_condition_and_the_last_error() {
        eventually("the impossible", Duration::from_millis(120), || async {
            anyhow::bail!("still not") as anyhow::Result<()>
        })
        .await;
    }

    #[tokio::test]
    #[should_panic(expected = "for: a hanging probe")]
    async fn a_hanging_probe_is_cut_off() {
        eventually("a hanging probe", Duration::from_millis(120), std::future::pending::<anyhow::Result<()>>).await;
    }
}
