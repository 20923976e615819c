//! Attends to the user while the shell waits for the server: Ctrl-C cancels the statement, and a progress line appears.
//!
//! Only an interactive shell catches Ctrl-C. A script is simply terminated by it.

use std::time::Duration;

use futures::FutureExt as _;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

use crate::output::Output;
use crate::wire::CancelToken;

/// How long the server may take for a request to cancel.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
/// A quicker statement shows no progress.
const PROGRESS_DELAY: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The progress of one statement.
pub(super) struct Progress {
    cancel_token: CancelToken,
    started: Instant,
    /// When the line is drawn next; `None` if it is not wanted.
    due: Option<Instant>,
    pub rows: u64,
    /// Of COPY data.
    pub bytes: u64,
    pub total_bytes: Option<u64>,
}

impl Progress {
    pub(super) fn new(cancel_token: CancelToken, is_shown: bool) -> Progress {
        let started = Instant::now();
        let due = is_shown.then(|| started + PROGRESS_DELAY);
        Progress { cancel_token, started, due, rows: 0, bytes: 0, total_bytes: None }
    }

    /// Time that the user spends typing does not count.
    pub(super) fn postpone(&mut self) {
        self.due = self.due.map(|_| Instant::now() + PROGRESS_DELAY);
    }

    fn line(&self) -> String {
        let mut line = format!("Running for {:.1} s", self.started.elapsed().as_secs_f64());
        if self.rows > 0 {
            line += &format!(", {} rows", self.rows);
        }
        if self.bytes > 0 {
            line += &format!(", {:.1} MiB", self.bytes as f64 / f64::from(1 << 20));
        }
        if let Some(percent) = self.total_bytes.and_then(|total| (self.bytes * 100).checked_div(total)) {
            line += &format!(" ({}% of the file)", percent.min(100));
        }
        line
    }
}

#[derive(Default)]
pub(super) struct Monitor {
    interrupts: Option<Signal>,
    /// Ctrl-C was pressed since the last prompt.
    is_interrupted: bool,
}

impl Monitor {
    pub(super) fn catch_interrupts(&mut self) {
        self.interrupts = signal(SignalKind::interrupt()).ok();
    }

    pub(super) fn is_interrupted(&mut self) -> bool {
        while self.interrupt().now_or_never().is_some() {}
        self.is_interrupted
    }

    pub(super) fn clear_interrupt(&mut self) {
        self.is_interrupted();
        self.is_interrupted = false;
    }

    /// Waits for the next Ctrl-C.
    pub(super) async fn interrupt(&mut self) {
        let Some(interrupts) = &mut self.interrupts else { return std::future::pending().await };
        if interrupts.recv().await.is_none() {
            std::future::pending::<()>().await;
        }
        self.is_interrupted = true;
    }

    /// Runs a step of a statement to its end.
    pub(super) async fn attend<T>(
        &mut self,
        progress: &mut Progress,
        output: &mut Output,
        step: impl Future<Output = T>,
    ) -> T {
        let mut step = std::pin::pin!(step);
        loop {
            // The step is last, as it is always ready while a large result arrives.
            tokio::select! {
                biased;
                () = self.interrupt() => {
                    output.message(&match tokio::time::timeout(CANCEL_TIMEOUT, progress.cancel_token.cancel()).await {
                        Ok(Ok(())) => "Cancel request sent".to_owned(),
                        Ok(Err(error)) => format!("The cancel request could not be sent: {error}"),
                        Err(_) => "The server did not accept the cancel request in time".to_owned(),
                    });
                }
                () = tokio::time::sleep_until(progress.due.unwrap_or(progress.started)), if progress.due.is_some() => {
                    output.show_progress(&progress.line());
                    progress.due = Some(Instant::now() + PROGRESS_INTERVAL);
                }
                result = &mut step => return result,
            }
        }
    }
}
