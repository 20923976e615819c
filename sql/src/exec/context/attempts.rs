//! How often work is retried after serialization conflicts, and the pauses between the attempts.

use std::time::Duration;

use crate::cancel::Timer;

/// The attempts after which a conflict is reported to the client.
const ATTEMPTS_MAX: u32 = 20;
/// The first retry is immediate. Later pauses double from `PAUSE_MIN` up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Counts failed attempts.
#[derive(Default)]
pub(crate) struct Attempts(u32);

impl Attempts {
    pub(crate) fn are_left(&self) -> bool {
        self.0 + 1 < ATTEMPTS_MAX
    }

    pub(crate) fn is_retry(&self) -> bool {
        self.0 > 0
    }

    /// Counts a failed attempt, and pauses before the next one.
    pub(crate) async fn back_off(&mut self, timer: &dyn Timer) {
        self.0 += 1;
        if let Some(doublings) = self.0.checked_sub(2) {
            timer.sleep(PAUSE_MIN.saturating_mul(1 << doublings).min(PAUSE_MAX)).await;
        }
    }
}
