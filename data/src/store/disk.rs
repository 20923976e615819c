//! How much room the file system of the data directory has, and who gives way as it runs out.
//!
//! An instance ends when its log cannot be written, so a *reserve* is kept for the log, the stores and their compactions. Queries that spill give way first,
//! then the log that is kept for members who are behind, and last the writes of clients that would make a database grow, and its past. Whatever else fills the
//! file system is beyond all this. While it cannot be asked, all stays as it was.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_raft::log::LogStore;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const LOG_EVERY: Duration = quorate_raft::CALM.saturating_mul(6);

/// The reserve unless one is configured, or a quarter of the file system is less.
const RESERVE: u64 = 1 << 30;

/// How much is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Room {
    /// Enough.
    Ample,
    /// Less than twice the reserve, what queries have spilled not counted.
    Tight,
    /// Less than the reserve, and not a quarter more than it since.
    Short,
}

impl Room {
    const ALL: [Room; 3] = [Room::Ample, Room::Tight, Room::Short];

    /// What it is now, after `self`.
    fn then(self, reserve: u64, free: u64, spilled: u64) -> Room {
        let least = if self == Room::Short { reserve.saturating_add(reserve / 4) } else { reserve };
        if free < least {
            Room::Short
        } else if (free + spilled) / 2 < reserve {
            Room::Tight
        } else {
            Room::Ample
        }
    }
}

/// The file system.
pub struct Disk {
    path: PathBuf,
    /// `disk_reserve`.
    configured: Option<u64>,
    /// What it comes to.
    reserve: AtomicU64,
    /// `spill_limit`.
    spill_limit: u64,
    room: AtomicU8,
    /// See [`Disk::debt`].
    debts: parking_lot::Mutex<Vec<Weak<AtomicU64>>>,
    compacting: Arc<Mutex<()>>,
    put_off_until: parking_lot::Mutex<Option<Instant>>,
}

impl Disk {
    /// That of a directory, with bounds in bytes. It counts as ample until it is looked at.
    pub fn new(path: PathBuf, reserve: Option<u64>, spill_limit: u64) -> Disk {
        Disk {
            path,
            configured: reserve,
            reserve: AtomicU64::new(0),
            spill_limit,
            room: AtomicU8::new(Room::Ample as u8),
            debts: parking_lot::Mutex::default(),
            compacting: Arc::default(),
            put_off_until: parking_lot::Mutex::default(),
        }
    }

    /// As it was a moment ago.
    pub fn room(&self) -> Room {
        Room::ALL[usize::from(self.room.load(Ordering::Relaxed))]
    }

    /// Where an element says how many bytes it will have to write for what it has taken already. They do not count as free, until this is dropped.
    pub fn debt(&self) -> Arc<AtomicU64> {
        let (debt, mut debts) = (Arc::default(), self.debts.lock());
        debts.retain(|debt| debt.strong_count() > 0);
        debts.push(Arc::downgrade(&debt));
        debt
    }

    /// In bytes.
    pub fn reserve(&self) -> u64 {
        self.reserve.load(Ordering::Relaxed)
    }

    /// Whether so many bytes can be written now, with some of the reserve left for all that goes on meanwhile.
    pub fn fits(&self, bytes: u64) -> bool {
        fs2::available_space(&self.path).is_ok_and(|free| bytes + self.reserve() / 4 <= free)
    }

    /// Has compactions wait for so long, unless their room is needed.
    pub fn put_off(&self, time: Duration) {
        *self.put_off_until.lock() = Some(Instant::now() + time);
    }

    /// Whether they wait.
    pub fn is_put_off(&self) -> bool {
        self.room() == Room::Ample && Some(Instant::now()) < *self.put_off_until.lock()
    }

    /// The turn to compact, unless that is put off or another has it: making room takes room first.
    pub fn turn_to_compact(&self) -> Option<OwnedMutexGuard<()>> {
        self.compacting.clone().try_lock_owned().ok().filter(|_| !self.is_put_off())
    }

    /// Gives the room of what is purged from the log back while the disk runs out, probes an idle log, and checks
    /// that its files exist, until `stop`; then the log is not in use any more.
    pub async fn tend_log(self: Arc<Self>, log: Arc<LogStore>, stop: CancellationToken) {
        let mut syncs = log.syncs();
        while stop.run_until_cancelled(quorate_raft::beat(LOG_EVERY)).await.is_some() {
            if std::mem::replace(&mut syncs, log.syncs()) == syncs {
                log.probe();
            }
            log.check_files();
            if self.room() > Room::Ample
                && let Some(_turn) = stop.run_until_cancelled(self.compacting.lock()).await
            {
                tokio::task::block_in_place(|| log.reclaim(&|bytes| self.fits(bytes)));
            }
        }
    }

    /// Measures the free space, given the bytes that queries have `spilled`. Returns how many bytes they may spill in
    /// total, or `None` if the file system cannot be queried.
    pub fn refresh(&self, spilled: u64) -> Option<u64> {
        let stats = fs2::statvfs(&self.path).ok()?;
        let (free, reserve) =
            (stats.available_space(), self.configured.unwrap_or(RESERVE.min(stats.total_space() / 4)));
        let owed: u64 =
            self.debts.lock().iter().filter_map(Weak::upgrade).map(|debt| debt.load(Ordering::Relaxed)).sum();
        let free = free.saturating_sub(owed);
        self.reserve.store(reserve, Ordering::Relaxed);
        // With a margin, lest a query make the writes of others fail.
        let spare = (free + spilled).saturating_sub(reserve.saturating_add(reserve / 2));
        let (before, now) = (self.room(), self.room().then(reserve, free, spilled));
        self.room.store(now as u8, Ordering::Relaxed);
        let (free_mib, staged_mib, reserve_mib) = (free >> 20, owed >> 20, reserve >> 20);
        if now == Room::Short && before != Room::Short {
            tracing::warn!(
                free_mib,
                staged_mib,
                reserve_mib,
                "the disk is nearly full: INSERT and UPDATE may be refused until space is freed; DELETE still works"
            );
        } else if before == Room::Short && now != Room::Short {
            tracing::info!(free_mib, reserve_mib, "the disk has enough free space again");
        }
        Some(spare.min(self.spill_limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn s17_compactions_that_were_put_off_go_on_later_or_when_room_is_needed() {
        let disk = Disk::new(PathBuf::new(), None, 0);
        let has_turn = |room: Room| {
            disk.room.store(room as u8, Ordering::Relaxed);
            disk.turn_to_compact().is_some()
        };
        disk.put_off(Duration::from_secs(3));
        assert!(!has_turn(Room::Ample) && has_turn(Room::Tight));
        tokio::time::advance(Duration::from_secs(3)).await;
        assert!(has_turn(Room::Ample));
    }

    #[test]
    fn writes_are_not_let_in_again_for_a_few_bytes() {
        let mut room = Room::Ample;
        let seen = [200, 199, 100, 99, 124, 125, 100, 200].map(|free| {
            room = room.then(100, free, 0);
            room as u8
        });
        assert_eq!(seen, [0, 1, 1, 2, 2, 1, 1, 0]);
        assert_eq!(Room::Ample.then(100, 150, 50), Room::Ample, "a query takes nobody's log away");
        assert_eq!(Room::Short.then(0, 0, 0), Room::Ample, "without a reserve nothing is refused");
    }
}
