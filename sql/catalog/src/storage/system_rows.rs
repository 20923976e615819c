//! Rows that SQL keeps beside the catalog, under storage ids of the system. Their values are postcard.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Placement, ReadMode, Transaction};
use crate::error::Error;
use crate::key;

pub(super) const COUNTERS: u32 = 16;
pub(super) const SEQUENCE_EPOCHS: u32 = 17;
/// The storage id of [`SystemRow::index_build`].
pub const INDEX_BUILDS: u32 = 18;
/// All builds are in one slot, so that one read finds them.
pub const BUILDS_PLACEMENT: Placement = Placement::Slot(0);

pub(super) const LOCKS: u32 = 19;
/// The length of a lock's name. The name decides the slot of the keys that begin with it.
pub const LOCK_NAME_BYTES: usize = 9;
/// The first byte of a gate's name. The names of advisory locks begin with 0 or 1.
const GATE: u8 = 2;
pub(super) const NOTIFICATIONS: u32 = 20;
pub(super) const NOTIFICATIONS_PLACEMENT: Placement = Placement::Slot(0);
pub(super) const DEFAULTS: u32 = 21;
/// The storage id of [`SystemRow::replication_slot`].
pub const REPLICATION_SLOTS: u32 = 22;
pub(super) const FEED_HEAD: u32 = 23;
pub(super) const SEQUENCE_BOUNDS: u32 = 24;

pub struct SystemRow {
    pub placement: Placement,
    pub key: Bytes,
}

impl SystemRow {
    fn new(placement: Placement, storage_id: u32, name: &[u8]) -> SystemRow {
        SystemRow { placement, key: [&key::storage_prefix(storage_id), name].concat().into() }
    }

    /// The current position of a sequence's counter.
    pub fn counter(counter: u128) -> SystemRow {
        let name = counter.to_be_bytes();
        SystemRow::new(Placement::Slot(key::slot_of_bytes(&name)), COUNTERS, &name)
    }

    /// The number of times that a counter was set; absent for zero. Stored in every replica set, like the catalog.
    pub fn sequence_epoch(counter: u128) -> SystemRow {
        SystemRow::new(Placement::Duplicate, SEQUENCE_EPOCHS, &counter.to_be_bytes())
    }

    /// A bound on the values that a counter has given out. Every replica set has its own, and they may differ.
    pub fn sequence_bound(counter: u128) -> SystemRow {
        SystemRow::new(Placement::Duplicate, SEQUENCE_BOUNDS, &counter.to_be_bytes())
    }

    /// The progress of an index build.
    pub fn index_build(index: u32) -> SystemRow {
        SystemRow::new(BUILDS_PLACEMENT, INDEX_BUILDS, &index.to_be_bytes())
    }

    /// The lock with this name or, with `rest`, one of its holders.
    pub fn lock(name: &[u8; LOCK_NAME_BYTES], rest: &[u8]) -> SystemRow {
        SystemRow::new(Placement::Slot(key::slot_of_bytes(name)), LOCKS, &[name, rest].concat())
    }

    /// A key that LOCK TABLE locks on behalf of a table. It is never written.
    pub fn gate(table: u32, gate: u8) -> SystemRow {
        let [a, b, c, d] = table.to_be_bytes();
        SystemRow::lock(&[GATE, 0, 0, 0, 0, a, b, c, d], &[gate])
    }

    /// Whether a key is that of a [`SystemRow::gate`].
    pub fn is_gate(key: &[u8]) -> bool {
        key.strip_prefix(&key::storage_prefix(LOCKS)[..]).is_some_and(|name| name.first() == Some(&GATE))
    }

    /// The number of notification batches sent so far.
    pub fn notifications_sent() -> SystemRow {
        SystemRow::new(NOTIFICATIONS_PLACEMENT, NOTIFICATIONS, &[])
    }

    /// One position in the ring buffer of notification batches.
    pub fn notifications(place: u16) -> SystemRow {
        SystemRow::new(NOTIFICATIONS_PLACEMENT, NOTIFICATIONS, &place.to_be_bytes())
    }

    /// The settings that sessions begin with.
    pub fn defaults() -> SystemRow {
        SystemRow::new(Placement::Duplicate, DEFAULTS, &[])
    }

    /// A replication slot. Every replica set has it, so that it can be reported as lost after an eviction.
    pub fn replication_slot(name: &str) -> SystemRow {
        SystemRow::new(Placement::Duplicate, REPLICATION_SLOTS, name.as_bytes())
    }

    /// The bounds of the retained change records.
    pub fn feed_head() -> SystemRow {
        SystemRow::new(Placement::Duplicate, FEED_HEAD, &[])
    }

    pub async fn read<T: DeserializeOwned>(
        &self,
        mode: ReadMode,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<T>, Error> {
        let value = transaction.get(&[(self.placement, self.key.clone())], mode).await?.pop().flatten();
        value.map(|value| decode(&value)).transpose()
    }

    /// Writes the row; `None` deletes it.
    pub async fn write(&self, value: Option<Bytes>, transaction: &mut dyn Transaction) -> Result<(), Error> {
        transaction.put(self.placement, self.key.clone(), value, false).await
    }
}

pub fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_vec(value).expect("numbers and bytes always serialise").into()
}

pub fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, Error> {
    postcard::from_bytes(value).map_err(|error| Error::corrupted(format!("could not decode a system row: {error}")))
}
