//! Aborts the process when continuing could lose acknowledged writes.

use std::io::Write as _;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;

/// The tracing target of the event that [`fatal`] logs. The process aborts right afterwards, so the subscriber must
/// write this event synchronously, but must not block indefinitely.
pub const FATAL: &str = "fatal";

/// Aborts the process because a replica can no longer be trusted: its disk failed, or a consensus invariant is broken.
/// Stopping is safe, because every acknowledged write is on the disks of a quorum. Continuing could lose such a write.
pub fn fatal(why: &str) -> ! {
    tracing::error!(target: FATAL, why, "fatal error: this instance is shutting down to protect the data");
    if !tracing::enabled!(target: FATAL, tracing::Level::ERROR) {
        // There is no subscriber, as in tests.
        drop(writeln!(std::io::stderr(), "quorate: fatal: {why}"));
    }
    std::process::abort();
}

/// Aborts the process if `work` panics. Use it for work that must not stop halfway while the process continues.
pub fn abort_on_panic<T>(what: &'static str, work: impl Future<Output = T>) -> impl Future<Output = T> {
    // An async block would store `work` twice, and copy it.
    AssertUnwindSafe(work).catch_unwind().map(move |result| result.unwrap_or_else(|_| fatal(what)))
}

/// A guard that aborts the process if its thread panics. The synchronous counterpart of [`abort_on_panic`].
pub struct AbortOnPanic(pub &'static str);

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            fatal(self.0);
        }
    }
}
