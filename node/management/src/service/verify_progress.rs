//! The progress of the `dbVerify` requests that this instance is running.
//!
//! A phase is listed only while its request holds it, so a request that fails or is cancelled leaves nothing behind.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use quorate_proto::admin as pb;
use tokio::time::Instant;

/// A shorter time says too little about the rate.
const RATE_TIME_MIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Verifications(Mutex<Vec<Weak<Phase>>>);

/// One phase of one verification.
pub(super) struct Phase {
    database: String,
    name: &'static str,
    began: Instant,
    /// The bits of an `f64`.
    fraction: AtomicU64,
}

impl Phase {
    pub(super) fn report(&self, fraction: f64) {
        self.fraction.store(fraction.clamp(0.0, 1.0).to_bits(), Ordering::Relaxed);
    }

    fn describe(&self) -> pb::DbVerifyProgressReply {
        let (fraction, elapsed) = (f64::from_bits(self.fraction.load(Ordering::Relaxed)), self.began.elapsed());
        // At 1, the size was underestimated, so the rest is unknown.
        let has_rate = elapsed >= RATE_TIME_MIN && 0.0 < fraction && fraction < 1.0;
        let seconds_left = has_rate.then(|| (elapsed.as_secs_f64() * (1.0 - fraction) / fraction).ceil() as u64);
        pb::DbVerifyProgressReply { phase: self.name.to_owned(), fraction, seconds_left }
    }
}

impl Verifications {
    pub(super) fn begin_phase(&self, database: &str, name: &'static str) -> Arc<Phase> {
        let phase =
            Arc::new(Phase { database: database.to_owned(), name, began: Instant::now(), fraction: AtomicU64::new(0) });
        let mut phases = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        phases.retain(|phase| phase.strong_count() > 0);
        phases.push(Arc::downgrade(&phase));
        phase
    }

    /// The phase of the database that began last.
    pub(super) fn progress(&self, database: &str) -> pb::DbVerifyProgressReply {
        let phases = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let newest = phases.iter().rev().filter_map(Weak::upgrade).find(|phase| phase.database == database);
        newest.map(|phase| phase.describe()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_newest_running_phase_is_shown_with_its_time_left() {
        let verifications = Verifications::default();
        let shown = || {
            let progress = verifications.progress("shop");
            (progress.phase, progress.seconds_left)
        };
        let (replicas, _other) =
            (verifications.begin_phase("shop", "replicas"), verifications.begin_phase("other", "indexes"));
        replicas.report(0.25);
        assert_eq!(shown(), ("replicas".to_owned(), None));
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(shown(), ("replicas".to_owned(), Some(30)));
        replicas.report(1.5);
        assert_eq!(shown(), ("replicas".to_owned(), None));

        let indexes = verifications.begin_phase("shop", "indexes");
        assert_eq!(shown().0, "indexes");
        drop((replicas, indexes));
        assert_eq!(shown().0, "");
    }
}
