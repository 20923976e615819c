//! Tracks the free space of the data directory's file system, and decides which work yields as it runs out.
//!
//! An instance exits when it cannot write its log, so a *reserve* is kept for the log, the stores and their
//! compactions. Spilling queries yield first, then the log retained for lagging members, and last the history and
//! clients' writes that grow a database. Other users of the file system are not controlled. While the file system
//! cannot be queried, the state does not change.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_raft::log::LogStore;
use quorate_txn::failpoint;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const LOG_CHECK_INTERVAL: Duration = quorate_raft::IDLE_TICK.saturating_mul(6);

/// The default reserve, capped at a quarter of the file system.
const RESERVE: u64 = 1 << 30;

/// The level of free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpaceLevel {
    /// At least twice the reserve.
    Ample,
    /// Less than twice the reserve, counting spill files as free.
    Tight,
    /// Fell below the reserve, and has not since exceeded it by a quarter.
    Short,
}

impl SpaceLevel {
    const ALL: [SpaceLevel; 3] = [SpaceLevel::Ample, SpaceLevel::Tight, SpaceLevel::Short];

    /// The level that follows `self`.
    fn next_level(self, reserve: u64, free: u64, spilled: u64) -> SpaceLevel {
        let least = if self == SpaceLevel::Short { reserve.saturating_add(reserve / 4) } else { reserve };
        if free < least {
            SpaceLevel::Short
        } else if (free + spilled) / 2 < reserve {
            SpaceLevel::Tight
        } else {
            SpaceLevel::Ample
        }
    }
}

/// The file system.
pub struct Disk {
    path: PathBuf,
    /// `disk_reserve`.
    configured: Option<u64>,
    /// The effective reserve.
    reserve: AtomicU64,
    /// `spill_limit`.
    spill_limit: AtomicU64,
    spare: AtomicU64,
    space_level: AtomicU8,
    /// See [`Disk::pending_writes`].
    all_pending_writes: parking_lot::Mutex<Vec<Weak<AtomicU64>>>,
    compacting: Arc<Mutex<()>>,
    deferred_until: parking_lot::Mutex<Option<Instant>>,
}

impl Disk {
    /// The file system of a directory, with limits in bytes. Space counts as ample until the first [`Disk::refresh`].
    pub fn new(path: PathBuf, reserve: Option<u64>, spill_limit: u64) -> Disk {
        Disk {
            path,
            configured: reserve,
            reserve: AtomicU64::new(0),
            spill_limit: spill_limit.into(),
            spare: AtomicU64::new(0),
            space_level: AtomicU8::new(SpaceLevel::Ample as u8),
            all_pending_writes: parking_lot::Mutex::default(),
            compacting: Arc::default(),
            deferred_until: parking_lot::Mutex::default(),
        }
    }

    /// Changes `spill_limit`, from the next [`Disk::refresh`] on.
    pub fn set_spill_limit(&self, bytes: u64) {
        self.spill_limit.store(bytes, Ordering::Relaxed);
    }

    /// The level at the last refresh.
    pub fn space_level(&self) -> SpaceLevel {
        SpaceLevel::ALL[usize::from(self.space_level.load(Ordering::Relaxed))]
    }

    /// A counter for the bytes that an element has accepted but not yet written. They do not count as free until it is
    /// dropped.
    pub fn pending_writes(&self) -> Arc<AtomicU64> {
        let (pending_writes, mut all_pending_writes) = (Arc::default(), self.all_pending_writes.lock());
        all_pending_writes.retain(|pending_writes| pending_writes.strong_count() > 0);
        all_pending_writes.push(Arc::downgrade(&pending_writes));
        pending_writes
    }

    /// The reserve, in bytes.
    pub fn reserve(&self) -> u64 {
        self.reserve.load(Ordering::Relaxed)
    }

    /// The free bytes beyond the reserve, at the last refresh.
    pub fn spare(&self) -> u64 {
        self.spare.load(Ordering::Relaxed)
    }

    /// Whether `bytes` can be written now, leaving part of the reserve for concurrent work.
    pub fn fits(&self, bytes: u64) -> bool {
        quorate_files::disk_space(&self.path).is_ok_and(|space| bytes + self.reserve() / 4 <= space.available)
    }

    /// Defers compactions for `time`, unless disk space is needed.
    pub fn defer(&self, time: Duration) {
        *self.deferred_until.lock() = Some(Instant::now() + time);
    }

    /// Whether compactions are deferred.
    pub fn is_deferred(&self) -> bool {
        self.space_level() == SpaceLevel::Ample && Some(Instant::now()) < *self.deferred_until.lock()
    }

    /// The permit to compact, unless compactions are deferred or one is running: a compaction needs space before it
    /// frees any.
    pub fn compaction_permit(&self) -> Option<OwnedMutexGuard<()>> {
        self.compacting.clone().try_lock_owned().ok().filter(|_| !self.is_deferred())
    }

    /// Until `stop`: reclaims the space of purged log entries while the disk runs low, probes an idle log, and checks
    /// that its files exist. Releases the log on return.
    pub async fn maintain_log(self: Arc<Self>, log: Arc<LogStore>, stop: CancellationToken) {
        let mut syncs = log.syncs();
        while stop.run_until_cancelled(quorate_raft::aligned_tick(LOG_CHECK_INTERVAL)).await.is_some() {
            if std::mem::replace(&mut syncs, log.syncs()) == syncs {
                log.probe();
            }
            log.check_files();
            if failpoint::should_check_invariants() {
                log.check();
            }
            if self.space_level() > SpaceLevel::Ample
                && let Some(_permit) = stop.run_until_cancelled(self.compacting.lock()).await
            {
                quorate_budget::run_blocking(|| log.reclaim(&|bytes| self.fits(bytes)));
            }
        }
    }

    /// Measures the free space, given the bytes that queries have `spilled`. Returns how many bytes they may spill in
    /// total, or `None` if the file system cannot be queried.
    pub fn refresh(&self, spilled: u64) -> Option<u64> {
        let space = quorate_files::disk_space(&self.path).ok()?;
        let (free, reserve) = (space.available, self.configured.unwrap_or(RESERVE.min(space.total / 4)));
        let owed: u64 = self
            .all_pending_writes
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .map(|pending_writes| pending_writes.load(Ordering::Relaxed))
            .sum();
        let free = free.saturating_sub(owed);
        self.reserve.store(reserve, Ordering::Relaxed);
        self.spare.store(free.saturating_sub(reserve), Ordering::Relaxed);
        // Files are sized so that one compaction fits into the reserve. Each further one needs as much beyond it.
        let compactions = free / if reserve > 0 { reserve } else { RESERVE };
        quorate_txn::store::limit_compactions(usize::try_from(compactions.saturating_sub(1)).unwrap_or(usize::MAX));
        // The margin keeps a query from making other sessions' writes fail.
        let spare = (free + spilled).saturating_sub(reserve.saturating_add(reserve / 2));
        let (before, now) = (self.space_level(), self.space_level().next_level(reserve, free, spilled));
        self.space_level.store(now as u8, Ordering::Relaxed);
        let (free_mib, staged_mib, reserve_mib) = (free >> 20, owed >> 20, reserve >> 20);
        if now == SpaceLevel::Short && before != SpaceLevel::Short {
            tracing::warn!(
                free_mib,
                staged_mib,
                reserve_mib,
                "the disk is nearly full: INSERT and UPDATE may be refused until space is freed; DELETE still works"
            );
        } else if before == SpaceLevel::Short && now != SpaceLevel::Short {
            tracing::info!(free_mib, reserve_mib, "the disk has enough free space again");
        }
        Some(spare.min(self.spill_limit.load(Ordering::Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn s17_deferred_compactions_resume_later_or_when_disk_space_is_low() {
        let disk = Disk::new(PathBuf::new(), None, 0);
        let has_permit = |space_level: SpaceLevel| {
            disk.space_level.store(space_level as u8, Ordering::Relaxed);
            disk.compaction_permit().is_some()
        };
        disk.defer(Duration::from_secs(3));
        assert!(!has_permit(SpaceLevel::Ample) && has_permit(SpaceLevel::Tight));
        tokio::time::advance(Duration::from_secs(3)).await;
        assert!(has_permit(SpaceLevel::Ample));
    }

    #[test]
    fn the_space_level_has_hysteresis() {
        let mut space_level = SpaceLevel::Ample;
        let seen = [200, 199, 100, 99, 124, 125, 100, 200].map(|free| {
            space_level = space_level.next_level(100, free, 0);
            space_level as u8
        });
        assert_eq!(seen, [0, 1, 1, 2, 2, 1, 1, 0]);
        assert_eq!(SpaceLevel::Ample.next_level(100, 150, 50), SpaceLevel::Ample, "a query takes nobody's log away");
        assert_eq!(SpaceLevel::Short.next_level(0, 0, 0), SpaceLevel::Ample, "without a reserve nothing is refused");
    }
}
