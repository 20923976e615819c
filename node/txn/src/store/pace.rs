//! Limits the scrubs of a process to a share of one core.
//!
//! A reader works in short slices, and waits after each until the share has paid for it. Slices are measured in elapsed
//! time, so waits for the disk count as work.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The work between two pauses.
const SLICE: Duration = Duration::from_millis(2);

/// The clock is read once in this many steps.
const STEPS_PER_CHECK: u32 = 32;

/// A pause notices a cancellation after at most this time.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A share of one core, for all readers together. Clones share it.
#[derive(Clone)]
pub struct Pace(Arc<Shared>);

struct Shared {
    percent: AtomicU32,
    is_suspended: AtomicBool,
    /// When the share has paid for all finished slices.
    paid_at: Mutex<Option<Instant>>,
}

impl Pace {
    /// A share of `percent` of one core. With 100, nothing waits.
    pub fn new(percent: u32) -> Self {
        Self(Arc::new(Shared {
            percent: percent.max(1).into(),
            is_suspended: AtomicBool::new(false),
            paid_at: Mutex::default(),
        }))
    }

    /// Changes the share, from each reader's next slice on.
    pub fn set_percent(&self, percent: u32) {
        self.0.percent.store(percent.max(1), Ordering::Relaxed);
    }

    /// Lets readers run at full speed, or ends that. A reader keeps obsolete files from being deleted.
    pub fn set_suspended(&self, is_suspended: bool) {
        self.0.is_suspended.store(is_suspended, Ordering::Relaxed);
    }

    /// A function that a reader calls after each entry. It blocks as long as the share demands, and breaks soon after
    /// `is_cancelled` has become true.
    pub fn stepper<C: Fn() -> bool>(&self, is_cancelled: C) -> impl FnMut() -> ControlFlow<()> + use<C> {
        let (pace, mut steps, mut slice_began) = (self.clone(), 0_u32, Instant::now());
        move || {
            steps = steps.wrapping_add(1);
            if !steps.is_multiple_of(STEPS_PER_CHECK) || slice_began.elapsed() < SLICE {
                return ControlFlow::Continue(());
            }
            let until = pace.reserve(slice_began, Instant::now());
            while !is_cancelled() {
                let now = Instant::now();
                if now >= until {
                    slice_began = now;
                    return ControlFlow::Continue(());
                }
                quorate_platform::block_for((until - now).min(CANCEL_CHECK_INTERVAL));
            }
            ControlFlow::Break(())
        }
    }

    /// Charges a slice, and returns when its reader may continue.
    fn reserve(&self, began: Instant, ended: Instant) -> Instant {
        let percent = self.0.percent.load(Ordering::Relaxed);
        if percent >= 100 || self.0.is_suspended.load(Ordering::Relaxed) {
            return ended;
        }
        // A stalled process must not pause for a multiple of its stall.
        let work = (ended - began).min(50 * SLICE);
        let mut paid_at = self.0.paid_at.lock();
        let from = paid_at.map_or(began, |paid_at| paid_at.max(began));
        *paid_at.insert(from + work * 100 / percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_readers_share_one_budget() {
        let (pace, start) = (Pace::new(2), Instant::now());
        let waits = [(); 3].map(|()| (pace.reserve(start, start + SLICE) - start).as_millis());
        assert_eq!(waits, [100, 200, 300]);
        let later = start + Duration::from_secs(60);
        assert_eq!((pace.reserve(later, later + SLICE) - later).as_millis(), 100, "idle time is not saved up");
        pace.set_suspended(true);
        assert_eq!(pace.reserve(later, later + SLICE), later + SLICE);
    }

    #[test]
    fn a_cancelled_reader_stops() {
        let (mut step, deadline) = (Pace::new(1).stepper(|| true), Instant::now() + Duration::from_secs(30));
        while step().is_continue() {
            assert!(Instant::now() < deadline);
        }
    }
}
