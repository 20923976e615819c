//! When an element compacts its store to give room back: after rows were discarded, and all of it while the disk is short of room. It also tells the disk
//! what the element is still going to take.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_txn::Reclaiming;
use quorate_txn::clock::Timestamp;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::disk::{Disk, Room};
use super::element::Element;

/// After a compaction it rests so long at least, and [`REST_FACTOR`] times as long as that took.
const REST: Duration = Duration::from_secs(2);
const REST_WITHOUT_ROOM: Duration = Duration::from_secs(15);
const REST_FACTOR: u32 = 4;

/// Of one element.
#[derive(Default)]
pub(crate) struct Compaction {
    /// Gives how long it took, and whether it had room for every step. It holds the store, whose closing ends it and waits for it.
    running: Option<JoinHandle<(Duration, bool)>>,
    rests_until: Option<Instant>,
    debt: Option<Arc<AtomicU64>>,
    /// The garbage threshold, the oldest readable moment and the length of the backlog with which everything was last compacted.
    kept: Option<([Timestamp; 2], usize)>,
}

impl Compaction {
    /// The element does not run, and so takes no more room.
    pub(crate) fn unloaded(&mut self) {
        self.debt = None;
    }

    /// Begins one if it is due.
    pub(crate) async fn look(&mut self, element: &Element, disk: &Arc<Disk>) {
        let replica = element.replica();
        self.debt.get_or_insert_with(|| disk.debt()).store(replica.room_owed(), Ordering::Relaxed);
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
        let kept = (disk.room() == Room::Short).then(|| replica.standing()).map(|kept| {
            // Beyond the last write it makes no difference.
            ([kept.garbage, kept.readable_from()].map(|from| from.min(kept.written)), replica.status().backlog)
        });
        let what = match &kept {
            Some(_) if kept != self.kept => Reclaiming::Everything,
            _ if replica.has_discarded() => Reclaiming::Discarded,
            _ => return,
        };
        let Some(turn) = disk.turn_to_compact() else { return };
        self.kept = kept;
        let disk = disk.clone();
        self.running = Some(tokio::task::spawn_blocking(move || {
            let (_turn, began) = (turn, Instant::now());
            let is_whole = replica.reclaim(what, &|bytes| disk.fits(bytes));
            (began.elapsed(), is_whole)
        }));
    }
}
