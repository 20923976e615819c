//! Decides when an element compacts its store to reclaim disk space: after rows were discarded, fully while the disk
//! is nearly full, and by a sweep after each flush that has changed it. Also reports the element's pending writes to
//! [`Disk`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_txn::ReclaimScope;
use quorate_txn::clock::Timestamp;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::disk::{Disk, SpaceLevel};
use super::element::Element;

/// The minimum pause after a compaction. The pause is also at least [`PAUSE_FACTOR`] times its duration.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_WITHOUT_DISK_SPACE: Duration = Duration::from_secs(15);
const PAUSE_FACTOR: u32 = 4;
/// Sweeps are never urgent, so they take a smaller share of the time.
const SWEEP_PAUSE_FACTOR: u32 = 10;

/// The compaction state of one element.
#[derive(Default)]
pub(crate) struct Compaction {
    /// Returns its duration, and whether every step had enough disk space. Closing the store cancels and awaits it.
    running: Option<JoinHandle<(Duration, bool)>>,
    paused_until: Option<Instant>,
    pending_writes: Option<Arc<AtomicU64>>,
    /// The garbage threshold, oldest readable timestamp, backlog length and last aborted load at the last full
    /// compaction.
    last_thresholds: Option<([Timestamp; 2], usize, Option<Timestamp>)>,
    sweeps: Sweeps,
}

/// Sweeps go on until one whole round has seen the store as it was last flushed.
#[derive(Default)]
struct Sweeps {
    /// Returns its duration, and whether it has completed a round.
    running: Option<JoinHandle<(Duration, bool)>>,
    paused_until: Option<Instant>,
    /// The flushed Raft state at the start of the last round.
    swept: Option<Bytes>,
    is_in_round: bool,
}

impl Sweeps {
    async fn start_if_due(&mut self, element: &Element, disk: &Arc<Disk>) {
        if let Some(finished) = self.running.take_if(|running| running.is_finished())
            && let Ok((took, is_complete)) = finished.await
        {
            self.paused_until = Some(Instant::now() + (took * SWEEP_PAUSE_FACTOR).max(PAUSE_MIN));
            self.is_in_round = !is_complete;
        }
        if self.running.is_some() || Some(Instant::now()) < self.paused_until {
            return;
        }
        let (replica, disk, damage) = (element.replica(), disk.clone(), element.damage.clone());
        let flushed = replica.flushed_state();
        let Some(permit) = (self.is_in_round || flushed != self.swept).then(|| disk.compaction_permit()).flatten()
        else {
            return;
        };
        if !self.is_in_round {
            self.swept = flushed;
        }
        self.running = Some(quorate_platform::spawn_blocking(move || {
            let (_permit, began) = (permit, Instant::now());
            let swept = replica.sweep(&|bytes| disk.space_level() != SpaceLevel::Short && disk.fits(bytes));
            (began.elapsed(), swept.inspect_err(|error| damage.suspect(error)).unwrap_or(true))
        }));
    }
}

impl Compaction {
    /// Withdraws the pending writes of an element that no longer runs.
    pub(crate) fn unloaded(&mut self) {
        self.pending_writes = None;
    }

    /// Starts a compaction if one is due.
    pub(crate) async fn start_if_due(&mut self, element: &Element, disk: &Arc<Disk>) {
        let replica = element.replica();
        self.pending_writes
            .get_or_insert_with(|| disk.pending_writes())
            .store(replica.disk_space_to_install(), Ordering::Relaxed);
        if let Some(finished) = self.running.take_if(|running| running.is_finished())
            && let Ok((took, is_whole)) = finished.await
        {
            self.paused_until = Some(
                Instant::now() + (took * PAUSE_FACTOR).max(if is_whole { PAUSE_MIN } else { PAUSE_WITHOUT_DISK_SPACE }),
            );
            self.last_thresholds.take_if(|_| !is_whole);
        }
        if self.running.is_some() || Some(Instant::now()) < self.paused_until {
            return;
        }
        let kept = (disk.space_level() == SpaceLevel::Short).then(|| replica.epoch_status()).map(|kept| {
            // Thresholds beyond the last write make no difference.
            let thresholds = [kept.gc_threshold, kept.readable_from()].map(|from| from.min(kept.last_write));
            (thresholds, replica.status().backlog, replica.last_aborted_load())
        });
        let what = match &kept {
            Some(_) if kept != self.last_thresholds => ReclaimScope::Everything,
            _ if replica.has_discarded() => ReclaimScope::Discarded,
            Some(_) => return,
            None => return self.sweeps.start_if_due(element, disk).await,
        };
        let Some(permit) = disk.compaction_permit() else { return };
        self.last_thresholds = kept;
        let disk = disk.clone();
        self.running = Some(quorate_platform::spawn_blocking(move || {
            let (_permit, began) = (permit, Instant::now());
            let is_whole = replica.reclaim(what, &|bytes| disk.fits(bytes));
            (began.elapsed(), is_whole)
        }));
    }
}
