//! The change feed while slots move. With [`Feature::Epochs`], each writer adds a change record whose key contains its
//! commit timestamp. Records move with their slot like rows, and a consumer follows the records through either gateway.
//!
//! Until a set is lost, replaying the records in key order must give the rows of the same snapshot at every step, and
//! in the end the consumer must have received each committed writer's record exactly once.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::client::Session;
use super::{Grid, SLOTS};
use crate::distribution::{Extent, Slot};
use crate::protocol::stamped::{STAMPED_PREFIX, unstamped_key};
use crate::sim::history::{ClientResult, Key, Value};
use crate::sim::world::Feature;

/// A record's key is the prefix, the commit timestamp, a slot, and the number of its writer.
const SLOT_OFFSET: usize = STAMPED_PREFIX.len() + 8;
pub(super) const RECORDS_END: Bytes = Bytes::from_static(&[0, 0, 1, 1]);
/// How many times the consumer reads. Each read adds a transaction to the history, and long histories are slow to
/// check.
const STEPS: usize = 12;

pub(super) fn record_key(slot: usize, writer: u32) -> Bytes {
    unstamped_key(&[&[slot as u8][..], &writer.to_be_bytes()].concat())
}

pub(super) fn slot_of_record(key: &[u8]) -> usize {
    key[SLOT_OFFSET].into()
}

pub(super) fn extent() -> Extent {
    let slot_of = Box::new(|key: &[u8], _: &Bytes| Ok(slot_of_record(key) as Slot));
    Extent { start: Bytes::from_static(&STAMPED_PREFIX), end: RECORDS_END, slot_of: Some(slot_of) }
}

/// The change records that the consumer has received.
#[derive(Default)]
pub(super) struct Feed {
    last_key: Option<Bytes>,
    writers: Vec<u32>,
    rows: BTreeMap<Key, Value>,
}

impl Grid {
    fn has_feed(&self) -> bool {
        self.world.has(Feature::Epochs) && self.model.lock().lost.is_empty()
    }

    pub(super) async fn consume(self: Arc<Self>) {
        for _ in 0..if self.has_feed() { STEPS } else { 0 } {
            tokio::time::sleep(self.world.rng.ms(5, 300)).await;
            self.advance_feed(self.world.rng.below(2), true).await;
        }
    }

    /// Reads the records after the last one received. Returns false if the read must be retried. The final call takes
    /// no global snapshot: taking one freezes the sets, and with some seeds a freeze expires before a message can
    /// arrive.
    pub(super) async fn advance_feed(self: &Arc<Self>, gateway: usize, takes_global_snapshot: bool) -> bool {
        if !self.has_feed() {
            return true;
        }
        let start = match &self.feed.lock().last_key {
            Some(key) => [&key[..], &[0]].concat(),
            None => [&STAMPED_PREFIX[..], &1u64.to_be_bytes()].concat(),
        };
        let Some((reader, records)) = Session::read_records(self, gateway, start.into(), takes_global_snapshot).await
        else {
            return false;
        };
        if !self.has_feed() {
            return true;
        }
        let (history, feed) = (self.world.history.lock(), &mut *self.feed.lock());
        for (key, writer) in records {
            feed.rows.extend(&history[writer as usize - 1].writes);
            feed.writers.push(writer);
            feed.last_key = Some(key);
        }
        let seen = &history[reader as usize - 1].reads;
        if (0..SLOTS).any(|key| seen[&key] != feed.rows.get(&key).copied().flatten()) {
            self.world.report_failure(format!("the records of {:?} do not give the rows {seen:?}", feed.writers));
        }
        true
    }

    pub(super) fn check_feed(&self) -> Result<(), String> {
        if !self.has_feed() {
            return Ok(());
        }
        let feed = self.feed.lock();
        for record in self.world.history.lock().iter().filter(|record| !record.writes.is_empty()) {
            let times = feed.writers.iter().filter(|writer| **writer == record.txn).count();
            let allowed = match record.result {
                ClientResult::Committed => 1..=1,
                ClientResult::Refused => 0..=0,
                ClientResult::Unknown => 0..=1,
            };
            if !allowed.contains(&times) {
                return Err(format!("the consumer has received {record:?} {times} times"));
            }
        }
        Ok(())
    }
}
