//! Decides when an element compacts its store to reclaim disk space: after rows were discarded, fully while the disk
//! is nearly full, and by a sweep after each flush that has changed it. Also reports the element's pending writes to
//! [`Disk`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_txn::Reclaiming;
use quorate_txn::clock::Timestamp;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::disk::{Disk, SpaceLevel};
use super::element::Element;

/// The minimum pause after a compaction. The pause is also at least [`REST_FACTOR`] times its duration.
const REST: Duration = Duration::from_secs(2);
const REST_WITHOUT_ROOM: Duration = Duration::from_secs(15);
const REST_FACTOR: u32 = 4;
/// Sweeps are never urgent, so they take a smaller share of the time.
const SWEEP_REST_FACTOR: u32 = 10;

/// The compaction state of one element.
#[derive(Default)]
pub(crate) struct Compaction {
    /// Returns its duration, and whether every step had enough disk space. Closing the store cancels and awaits it.
    running: Option<JoinHandle<(Duration, bool)>>,
    rests_until: Option<Instant>,
    pending_writes: Option<Arc<AtomicU64>>,
    /// The garbage threshold, oldest readable timestamp and backlog length at the last full compaction.
    kept: Option<([Timestamp; 2], usize)>,
    sweeps: Sweeps,
}

/// Sweeps go on until one whole round has seen the store as it was last flushed.
#[derive(Default)]
struct Sweeps {
    /// Returns its duration, and whether it has completed a round.
    running: Option<JoinHandle<(Duration, bool)>>,
    rests_until: Option<Instant>,
    /// The flushed Raft state at the start of the last round.
    swept: Option<Bytes>,
    is_in_round: bool,
}

impl Sweeps {
    async fn look(&mut self, element: &Element, disk: &Arc<Disk>) {
        if let Some(finished) = self.running.take_if(|running| running.is_finished())
            && let Ok((took, is_complete)) = finished.await
        {
            self.rests_until = Some(Instant::now() + (took * SWEEP_REST_FACTOR).max(REST));
            self.is_in_round = !is_complete;
        }
        if self.running.is_some() || Some(Instant::now()) < self.rests_until {
            return;
        }
        let (replica, disk) = (element.replica(), disk.clone());
        let flushed = replica.flushed_state();
        let Some(turn) = (self.is_in_round || flushed != self.swept).then(|| disk.compaction_permit()).flatten() else {
            return;
        };
        if !self.is_in_round {
            self.swept = flushed;
        }
        self.running = Some(quorate_platform::spawn_blocking(move || {
            let (_turn, began) = (turn, Instant::now());
            let is_complete = replica.sweep(&|bytes| disk.space_level() != SpaceLevel::Short && disk.fits(bytes));
            (began.elapsed(), is_complete)
        }));
    }
}

impl Compaction {
    /// Withdraws the pending writes of an element that no longer runs.
    pub(crate) fn unloaded(&mut self) {
        self.pending_writes = None;
    }

    /// Starts a compaction if one is due.
    pub(crate) async fn look(&mut self, element: &Element, disk: &Arc<Disk>) {
        let replica = element.replica();
        self.pending_writes.get_or_insert_with(|| disk.pending_writes()).store(replica.room_owed(), Ordering::Relaxed);
        if let Some(finished) = self.running.take_if(|running| running.is_finished())
            && let Ok((took, is_whole)) = finished.await
        {
            self.rests_until =
                Some(Instant::now() + (took * REST_FACTOR).max(if is_whole { REST } else { REST_WITHOUT_ROOM }));
            self.kept.take_if(|_| !is_whole);
        }
        if self.running.is_some() || Some(Instant::now()) < self.rests_until {
            return;
        }
        let kept = (disk.space_level() == SpaceLevel::Short).then(|| replica.standing()).map(|kept| {
            // Thresholds beyond the last write make no difference.
            ([kept.garbage, kept.readable_from()].map(|from| from.min(kept.written)), replica.status().backlog)
        });
        let what = match &kept {
            Some(_) if kept != self.kept => Reclaiming::Everything,
            _ if replica.has_discarded() => Reclaiming::Discarded,
            Some(_) => return,
            None => return self.sweeps.look(element, disk).await,
        };
        let Some(turn) = disk.compaction_permit() else { return };
        self.kept = kept;
        let disk = disk.clone();
        self.running = Some(quorate_platform::spawn_blocking(move || {
            let (_turn, began) = (turn, Instant::now());
            let is_whole = replica.reclaim(what, &|bytes| disk.fits(bytes));
            (began.elapsed(), is_whole)
        }));
    }
}
