//! The periodic maintenance of a database's change feed. It advances the *head* (a stored, recent end of the feed) and
//! the *floor* (the position before which records may be removed). It also invalidates and removes replication slots,
//! and stops capturing changes when no slot needs them. Any number of instances may run it at once, but one suffices.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use quorate_sql_catalog::replication::{SlotLoss, SlotStatus};

use super::Feed;
use super::position::{Head, Position, read_records, scan_of};
use super::slots::{Overview, Slot};
use crate::cancel::with_timeout;
use crate::error::Error;
use crate::storage::changes::{RecordKey, chunk_key, history_key};
use crate::storage::{HistoricalSnapshot, Placement, ReadMode};

/// When the disk is full, only slots that retain more than this are invalidated.
const FULL_DISK_BYTES_MAX: u64 = 16 << 20;
/// Change capture continues for this many seconds after the last slot is gone, because stopping and restarting it each
/// take a DDL transaction.
const CAPTURE_LINGER_SECONDS: i64 = 10;
/// How long one attempt to stop the capture waits for open writers. Other DDL waits meanwhile.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The state that an instance keeps between rounds of maintenance.
#[derive(Default)]
pub struct Maintenance {
    /// The last epoch whose change records were counted to advance the head.
    epoch: u64,
    /// Change capture was already off at `epoch`, so there are no further records to count.
    has_ended: bool,
    /// When change capture became unneeded, in Unix seconds.
    unused_since: Option<i64>,
}

impl Maintenance {
    /// Does one round, and returns the slots. Call it only if the feed has a head, which is created with the database's
    /// first slot.
    ///
    /// # Errors
    /// Fails if one of its transactions fails. The next round continues the work.
    pub async fn run(&mut self, feed: &Feed, has_full_disk: bool) -> Result<Vec<SlotStatus>, Error> {
        let (head, is_capturing) = (feed.head().await?, feed.database.cached_catalog().captures_changes());
        let mut end = head.position;
        if (is_capturing || !self.has_ended)
            && let Some(snapshot) = feed.database.history().historical_snapshot_after(self.epoch).await?
        {
            end = feed.end_at(&head, &*snapshot).await?;
            (self.epoch, self.has_ended) = (snapshot.epoch(), !is_capturing && !snapshot.catalog().captures_changes());
        }
        for slot in feed.read_overview().await?.slots {
            if feed.is_abandoned(&slot).await {
                feed.replace_slot(&slot, None).await?;
            }
        }
        let is_used = feed.with_retries(|| feed.move_head(head.history, end, has_full_disk)).await?;
        let now = feed.timer.now().timestamp();
        if is_used || !is_capturing {
            self.unused_since = None;
        } else if now - *self.unused_since.get_or_insert(now) >= CAPTURE_LINGER_SECONDS {
            self.unused_since = None;
            with_timeout(&*feed.timer, STOP_TIMEOUT, feed.stop_capture()).await.transpose()?;
        }
        feed.list_slots().await
    }
}

impl Feed {
    /// Moves the head to `end`, invalidates the slots that retain too much, and raises the floor. Returns whether a
    /// valid slot remains.
    async fn move_head(&self, history: u64, end: Position, has_full_disk: bool) -> Result<bool, Error> {
        let mut transaction = self.begin()?;
        let Overview { slots, head, bytes_max, .. } = self.overview(ReadMode::Validated, &mut *transaction).await?;
        let old = head
            .filter(|head| head.history == history)
            .ok_or_else(|| Error::serialization_failure("the change feed has restarted"))?;
        // The floor rises at most to the previous head, because other sessions may still be computing LSNs by counting
        // records from that head.
        let mut new = Head { floor: old.position, ..old };
        if end.lsn > old.position.lsn {
            (new.position, new.time) = (end, self.timer.now().timestamp());
        }
        let mut is_used = false;
        for slot in slots.into_iter().filter(|slot| slot.loss_in(history).is_none()) {
            let loss = match slot.retained_bytes(Some(&new)) {
                bytes if bytes_max.is_some_and(|max| bytes > max) => Some(SlotLoss::SizeLimit),
                bytes => (has_full_disk && bytes > FULL_DISK_BYTES_MAX).then_some(SlotLoss::FullDisk),
            };
            if loss.is_some() {
                Slot { loss, ..slot }.write(&mut *transaction).await?;
                continue;
            }
            is_used = true;
            if slot.restart.lsn < new.floor.lsn {
                new.floor = slot.restart;
            }
        }
        if (new.position, new.floor.lsn) != (old.position, old.floor.lsn) {
            new.write(&mut *transaction).await?;
        }
        transaction.commit().await.map(|()| is_used)
    }

    async fn stop_capture(&self) -> Result<(), Error> {
        let Some(mut transaction) = self.set_capture(false).await? else { return Ok(()) };
        // The lock on the head keeps slots from being created, so it is safe to list the slots in a separate
        // transaction.
        Head::read(ReadMode::EXCLUSIVE, &mut *transaction)
            .await?
            .ok_or_else(|| Error::serialization_failure("no change feed"))?
            .write(&mut *transaction)
            .await?;
        let Overview { slots, history, .. } = self.read_overview().await?;
        if slots.iter().any(|slot| slot.loss_in(history).is_none()) { Ok(()) } else { transaction.commit().await }
    }
}

/// The key ranges that no slot needs any more, in the replica set of `placement`, and the floor's LSN. `has_chunks` is
/// whether the set may store chunks, the parts of long records. Only then are the records read, to find their chunks.
/// The floor is read from an epoch's snapshot, so recovering the database to its last epoch cannot lower the floor.
///
/// # Errors
/// Fails if the epoch cannot be read.
pub async fn expired_ranges(
    snapshot: &dyn HistoricalSnapshot,
    placement: Placement,
    has_chunks: bool,
) -> Result<(Vec<Range<Bytes>>, u64), Error> {
    let Some(Head { floor, .. }) = Head::read(ReadMode::Validated, &mut *snapshot.begin()).await? else {
        return Ok((Vec::new(), 0));
    };
    let records = RecordKey { commit: 1, ..RecordKey::default() }.encode()..floor.after.keys_after().start;
    let mut ranges = vec![history_key(0, 0)..history_key(floor.catalog_version + 1, 0), records.clone()];
    let mut unread = Some(records).filter(|range| has_chunks && !range.is_empty());
    while let Some(range) = unread.take() {
        let (records, is_complete) = read_records(snapshot, scan_of(placement, range.clone())).await?;
        let long = records.iter().filter(|record| record.chunks > 0);
        ranges.extend(long.map(|record| chunk_key(record.key.id, 0)..chunk_key(record.key.id, record.chunks)));
        unread = records
            .last()
            .map(|last| last.key.keys_after().start..range.end)
            .filter(|rest| !is_complete && !rest.is_empty());
    }
    ranges.retain(|range| !range.is_empty());
    Ok((ranges, floor.lsn))
}
