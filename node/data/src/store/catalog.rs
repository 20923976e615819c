//! The on-disk format of a database's catalog: system rows that every replica set holds a copy of, in the same store
//! and transactions as users' rows.
//!
//! Storage ids below [`FIRST_STORAGE_ID`] are reserved:
//!
//! - 1: the catalog version and the next free storage id. Every DDL commit writes this row, which orders them.
//! - 2: one descriptor for each table or sequence, by id. A transaction validates those that it uses in one of its
//!   sets. The distribution map is stored among them, under [`MAP`], once it has changed.
//! - 3: records of transactions that asked for their id.
//! - 4: the progress of a restore.
//! - 5: the [`ChangeRow`]s.
//! - 6: the [id counter](id_counter_key).
//! - 7: the [release row](release_key).
//! - 8: keys that are only [locked](object_lock_key).
//! - 9: [markers](marker_key), which never have a value.
//! - 10: the [standby row](standby_key).
//! - 16 and above: used by the SQL engine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_sql::catalog::{Catalog, HOME_SLOT, ObjectDescriptor};
use quorate_sql::error::Error;
use quorate_sql::storage::system_rows::SystemRow;
use quorate_sql::storage::{Extents, Placement};
use quorate_txn::distribution::{Map, Slot};
use quorate_txn::protocol::{GatewayId, SetId, TxnId};
use rpds::HashTrieMapSync;

/// First storage id of users' tables.
pub const FIRST_STORAGE_ID: u32 = 1000;

/// The pseudo table id under which the distribution map is stored.
pub const MAP: u32 = 0;

/// The pseudo table id of the table lock that stands for all tables that are not in a statement's plan.
pub(crate) const UNPLANNED_TABLES: u32 = VERSION;

const VERSION: u32 = 1;
const TABLES: u32 = 2;
/// The storage id of the records of transactions.
pub const TRANSACTIONS: u32 = 3;
const RESTORED: u32 = 4;
const CHANGES: u32 = 5;
const ID_COUNTER: u32 = 6;
const RELEASES: u32 = 7;
const OBJECT_LOCKS: u32 = 8;
const MARKERS: u32 = 9;
/// The storage id of the [standby row](standby_key).
pub const STANDBY: u32 = 10;

/// The row that every change of the catalog writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRow {
    /// Counts committed changes.
    pub version: u64,
    /// Above every id that was ever committed.
    pub next_storage_id: u32,
}

impl VersionRow {
    /// Before the first DDL.
    pub const FIRST: VersionRow = VersionRow { version: 0, next_storage_id: FIRST_STORAGE_ID };

    /// The row's key.
    pub fn key() -> Bytes {
        Bytes::copy_from_slice(&VERSION.to_be_bytes())
    }

    /// The row's value.
    pub fn encode(self) -> Bytes {
        let mut out = BytesMut::with_capacity(12);
        out.put_u64(self.version);
        out.put_u32(self.next_storage_id);
        out.freeze()
    }

    /// Reads the row; an absent one is the first.
    pub fn decode(value: Option<Bytes>) -> Result<Self, Error> {
        let Some(mut value) = value else { return Ok(Self::FIRST) };
        if value.len() != 12 {
            return Err(Error::corrupted("the catalog's version row has a wrong length"));
        }
        Ok(Self { version: value.get_u64(), next_storage_id: value.get_u32() })
    }
}

/// The ids of the catalog rows that the commit of one version wrote, so that gateways fetch only those.
///
/// The rows form a ring, indexed by version. They are only a shortcut: moves, restores and commits below feature
/// level 3 write none, and a gateway that misses one version reads the whole catalog.
pub struct ChangeRow;

impl ChangeRow {
    /// The size of the ring.
    pub const RING_SIZE: u64 = 64;
    /// With more changed rows than this, reading the whole catalog in pages is as good.
    pub const IDS_MAX: usize = 1000;

    /// The key of a version's row.
    pub fn key(version: u64) -> Bytes {
        [&CHANGES.to_be_bytes()[..], &[(version % Self::RING_SIZE) as u8]].concat().into()
    }

    /// The row's value; `None` for too many ids.
    pub fn encode(version: u64, ids: &BTreeSet<u32>) -> Option<Bytes> {
        let ids = (ids.len() <= Self::IDS_MAX).then(|| ids.iter().flat_map(|id| id.to_be_bytes()))?;
        Some(version.to_be_bytes().into_iter().chain(ids).collect())
    }

    /// The ids in a row; `None` unless it is the row of this version.
    pub fn decode(version: u64, row: &[u8]) -> Option<Vec<u32>> {
        let (ids, rest) = row.strip_prefix(&version.to_be_bytes())?.as_chunks();
        rest.is_empty().then(|| ids.iter().copied().map(u32::from_be_bytes).collect())
    }
}

/// Key of the counter from which gateways reserve ids for new objects.
pub fn id_counter_key() -> Bytes {
    range_of(ID_COUNTER).0
}

/// Key of the row that a commit writes if it drops, truncates or rewrites stored rows.
pub fn release_key() -> Bytes {
    range_of(RELEASES).0
}

/// The key that DDL locks for a catalog row. A lock on the row itself would block the table's writers.
pub fn object_lock_key(id: u32) -> Bytes {
    [OBJECT_LOCKS, id].map(u32::to_be_bytes).concat().into()
}

/// The key that READ COMMITTED blocks validate in place of a catalog row. A change that affects the row's writers
/// deletes it. That happens at every feature level, because other gateways may know of a higher one.
pub fn marker_key(id: u32) -> Bytes {
    [MARKERS, id].map(u32::to_be_bytes).concat().into()
}

/// As [`marker_key`], for blocks that have only locked rows of the table. Fewer changes affect those.
pub fn locker_marker_key(id: u32) -> Bytes {
    [MARKERS, id, 0].map(u32::to_be_bytes).concat().into()
}

/// The [marker](marker_key) for the key of a catalog row.
pub fn marker_of(key: &[u8]) -> Option<Bytes> {
    table_of_key(key).map(marker_key)
}

/// Key of a table's row.
pub fn table_key(id: u32) -> Bytes {
    let mut key = BytesMut::with_capacity(8);
    key.put_u32(TABLES);
    key.put_u32(id);
    key.freeze()
}

/// The id in the key of a table's row.
pub fn table_of_key(key: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(key.strip_prefix(&TABLES.to_be_bytes())?.try_into().ok()?))
}

/// All tables' rows.
pub fn table_range() -> (Bytes, Bytes) {
    range_of(TABLES)
}

/// All keys of a storage id.
pub fn range_of(id: u32) -> (Bytes, Bytes) {
    (Bytes::copy_from_slice(&id.to_be_bytes()), Bytes::copy_from_slice(&(id + 1).to_be_bytes()))
}

/// Key of the row that holds a set's restore progress.
pub fn restored_key() -> Bytes {
    range_of(RESTORED).0
}

/// Key of the row that holds the sequence number of the full backup with which a restore began.
pub fn restored_chain_key() -> Bytes {
    [RESTORED, 0].map(u32::to_be_bytes).concat().into()
}

/// Key of the row that holds a standby's position, or the promotion of a former standby. Every set has it.
pub fn standby_key() -> Bytes {
    range_of(STANDBY).0
}

/// Key of the record of a transaction that asked for its id, and the slot where it lives.
pub fn transaction_key(txn: TxnId) -> (Bytes, Slot) {
    let mut key = BytesMut::with_capacity(12);
    key.put_u32(TRANSACTIONS);
    key.put_u64(txn.0);
    let slot = slot_of_transaction(&key);
    (key.freeze(), slot)
}

/// The key and slot of the row that holds the first transaction id that a gateway process issued after learning of this
/// number of losses.
pub fn since_losses_key(gateway: GatewayId, losses: u32) -> (Bytes, Slot) {
    let key = [TRANSACTIONS, gateway.0, losses, 0].map(u32::to_be_bytes).concat();
    let slot = slot_of_transaction(&key);
    (key.into(), slot)
}

/// The slot of a key under [`TRANSACTIONS`].
pub fn slot_of_transaction(key: &[u8]) -> Slot {
    quorate_sql::key::slot_of_bytes(key.get(4..).unwrap_or_default())
}

/// A catalog snapshot, decoded from its rows.
#[derive(Debug)]
pub struct CatalogSnapshot {
    /// The catalog for the SQL engine.
    pub catalog: Arc<Catalog>,
    /// The version row.
    pub version: VersionRow,
    /// The stored rows by table id. A statement is valid only if a replica set still holds the rows that it used.
    pub rows: HashTrieMapSync<u32, Bytes>,
    /// The distribution map. Every table's row changes with it, so validating any of them validates the map.
    pub map: Map,
    /// The readable sets in ascending order, each with its slots.
    pub sets: Vec<(SetId, Vec<Slot>)>,
    extents: OnceLock<Extents>,
    occupied_sets: OnceLock<Option<Vec<SetId>>>,
}

impl CatalogSnapshot {
    /// Builds a snapshot from stored rows. `first` is the map unless the rows contain one.
    pub fn new(
        version: VersionRow,
        rows: impl IntoIterator<Item = (Bytes, Bytes)>,
        first: &Map,
    ) -> Result<Self, Error> {
        let rows: BTreeMap<u32, Bytes> =
            rows.into_iter().filter_map(|(key, row)| Some((table_of_key(&key)?, row))).collect();
        let tables =
            rows.range(MAP + 1..).map(|(_, row)| ObjectDescriptor::decode(row)).collect::<Result<Vec<_>, _>>()?;
        let map = rows.get(&MAP).map_or_else(|| Ok(first.clone()), |row| Map::decode(row));
        let map = map.map_err(|error| Error::corrupted(error.to_string()))?;
        let slots_of = |set| map.slots().filter(|(_, owner)| *owner == set).map(|(slot, _)| slot).collect();
        let sets = map.complete_sets().map(|set| (set, slots_of(set))).collect();
        let catalog = Arc::new(Catalog::new(version.version, tables));
        Ok(Self {
            catalog,
            version,
            rows: rows.into_iter().collect(),
            map,
            sets,
            extents: OnceLock::new(),
            occupied_sets: OnceLock::new(),
        })
    }

    /// The catalog at a later `version`, given the rows that were written or deleted since. The map must be unchanged.
    pub fn updated(&self, version: VersionRow, written: BTreeMap<u32, Option<Bytes>>) -> Result<Self, Error> {
        let (mut rows, mut changed) = (self.rows.clone(), BTreeSet::new());
        for (id, row) in written.into_iter().filter(|(id, row)| row.as_ref() != self.rows.get(id)) {
            changed.extend(ObjectDescriptor::companion(id).into_iter().chain([id]));
            match row {
                Some(row) => rows.insert_mut(id, row),
                None => drop(rows.remove_mut(&id)),
            }
        }
        let changed = Vec::from_iter(changed);
        let descriptions = changed.iter().filter_map(|id| rows.get(id)).map(|row| ObjectDescriptor::decode(row));
        let catalog = self.catalog.refreshed(version.version, &changed, descriptions.collect::<Result<Vec<_>, _>>()?);
        let (map, sets) = (self.map.clone(), self.sets.clone());
        Ok(Self {
            catalog: Arc::new(catalog),
            version,
            rows,
            map,
            sets,
            extents: OnceLock::new(),
            occupied_sets: OnceLock::new(),
        })
    }

    /// The key ranges of its tables and indexes.
    pub fn extents(&self) -> &Extents {
        self.extents.get_or_init(|| Extents::of(&self.catalog))
    }

    /// The sets with the default home, a table or a sequence's counter, ascending. `None` if those are all sets.
    pub fn occupied_sets(&self) -> Option<&[SetId]> {
        let find = || {
            let mut placements = vec![Placement::Slot(HOME_SLOT)];
            for table in self.catalog.tables().filter(|table| table.has_storage()) {
                placements.push(Placement::of_all(table));
                placements.extend(table.shadow_table.as_ref().map(|new| Placement::of_all(&new.table(table))));
            }
            placements.extend(self.catalog.sequences().map(|it| SystemRow::counter(it.counter).placement));
            let mut sets = BTreeSet::new();
            for placement in placements {
                match placement {
                    Placement::Slot(slot) => drop(sets.insert(self.map.owner(slot))),
                    // A duplicated row is read in one set, but locked and written in all.
                    Placement::AllSlots | Placement::Duplicate => return None,
                }
            }
            (sets.len() < self.map.members.len()).then(|| Vec::from_iter(sets))
        };
        self.occupied_sets.get_or_init(find).as_deref()
    }

    /// The readable sets, rotated by `turn`.
    pub fn sets_from(&self, turn: usize) -> impl Iterator<Item = SetId> {
        self.sets.iter().map(|(set, _)| *set).cycle().skip(turn % self.sets.len()).take(self.sets.len())
    }
}

#[cfg(test)]
mod tests {
    use quorate_txn::protocol::is_system_key;

    use super::*;

    #[test]
    fn the_version_row_round_trips_and_corruption_is_an_error() {
        let row = VersionRow { version: 7, next_storage_id: 1234 };
        assert_eq!(VersionRow::decode(Some(row.encode())).expect("it was encoded"), row);
        assert_eq!(VersionRow::decode(None).expect("absent is first"), VersionRow::FIRST);
        assert!(VersionRow::decode(Some(Bytes::from_static(b"short"))).is_err());
    }

    #[test]
    fn a_change_row_counts_only_for_its_own_version() {
        let row = ChangeRow::encode(7, &BTreeSet::from([1, 16_384])).expect("there are few ids");
        assert_eq!(ChangeRow::decode(7, &row), Some(vec![1, 16_384]));
        assert_eq!(ChangeRow::key(7), ChangeRow::key(7 + ChangeRow::RING_SIZE));
        assert_eq!(ChangeRow::decode(7 + ChangeRow::RING_SIZE, &row), None);
        assert_eq!(ChangeRow::decode(7, &row[..row.len() - 1]), None);
        assert_eq!(ChangeRow::encode(7, &(0..5000).collect()), None);
    }

    #[test]
    fn system_rows_sort_before_all_user_rows() {
        let user = quorate_sql::key::storage_prefix(FIRST_STORAGE_ID);
        for key in [VersionRow::key(), ChangeRow::key(63), table_key(u32::MAX), transaction_key(TxnId(u64::MAX >> 1)).0]
        {
            assert!(key.as_ref() < user.as_slice());
            assert!(is_system_key(&key) && !is_system_key(&user));
        }
        let (start, end) = table_range();
        assert!(start <= table_key(0) && table_key(u32::MAX) < end && VersionRow::key() < start);
    }
}
