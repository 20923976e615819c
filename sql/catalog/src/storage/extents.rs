//! Finds the placement of anything that SQL stores from its key and value alone, for moving rows between replica sets.
//!
//! The placement rule of a storage id never changes, so any catalog that knows the id gives the same result.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::changes::{self, CHUNKS, HISTORY, HISTORY_PLACEMENT, RECORDS};
use super::system_rows::{
    BUILDS_PLACEMENT, COUNTERS, DEFAULTS, FEED_HEAD, INDEX_BUILDS, LOCK_NAME_BYTES, LOCKS, NOTIFICATIONS,
    NOTIFICATIONS_PLACEMENT, REPLICATION_SLOTS, SEQUENCE_BOUNDS, SEQUENCE_EPOCHS,
};
use super::{Placement, SlotMask};
use crate::catalog::{Catalog, Index, Table, split_entry_value};
use crate::error::Error;
use crate::key;
use crate::types::Type;

/// The rows or index entries under one storage id.
#[derive(Clone, Debug)]
pub struct Extent(Kind);

#[derive(Clone, Debug)]
enum Kind {
    Rows(Arc<Table>),
    Entries(Arc<Table>, Box<Index>),
    Counters,
    Locks,
    Changes,
    Fixed(Placement),
}

impl Extent {
    /// Whether every replica set has a full copy.
    pub fn is_duplicate(&self) -> bool {
        match &self.0 {
            Kind::Rows(table) | Kind::Entries(table, _) => Placement::of_all(table) == Placement::Duplicate,
            Kind::Counters | Kind::Locks | Kind::Changes => false,
            Kind::Fixed(placement) => *placement == Placement::Duplicate,
        }
    }

    /// The mask that selects its rows in the slots for which `is_kept` is true. Only a table's rows have one.
    pub fn slot_mask(&self, is_kept: impl Fn(u16) -> bool) -> Option<SlotMask> {
        if let Kind::Rows(table) = &self.0 { SlotMask::new(table, is_kept) } else { None }
    }

    /// The placement of one of its rows or entries, never [`Placement::AllSlots`].
    ///
    /// # Errors
    /// XX001 if the bytes do not belong to this extent.
    pub fn placement(&self, key: &[u8], value: &Bytes) -> Result<Placement, Error> {
        match &self.0 {
            Kind::Rows(table) => Placement::of_key(table, key),
            Kind::Entries(table, index) => Placement::of_entry(table, index, key, value),
            Kind::Counters => {
                Ok(Placement::Slot(key::slot_of_bytes(key.get(key::STORAGE_ID_LENGTH..).unwrap_or_default())))
            }
            Kind::Locks => {
                let name = key.get(key::STORAGE_ID_LENGTH..key::STORAGE_ID_LENGTH + LOCK_NAME_BYTES);
                Ok(Placement::Slot(key::slot_of_bytes(name.unwrap_or_default())))
            }
            Kind::Changes => changes::placement(key),
            Kind::Fixed(placement) => Ok(*placement),
        }
    }
}

impl Placement {
    /// The placement of a stored index entry.
    pub fn of_entry(table: &Table, index: &Index, key: &[u8], value: &Bytes) -> Result<Placement, Error> {
        if index.is_inverted() {
            return Placement::of_key(table, &split_entry_value(value)?.0);
        }
        match Placement::of_entries(table, index, &index.values(key)?)? {
            Placement::AllSlots => Placement::of_key(table, &split_entry_value(value)?.0),
            known => Ok(known),
        }
    }
}

/// A copy of a table that decodes keys exactly as stored. A numeric column may gain digits without a new storage id,
/// and the old modifier would round its values.
fn without_numeric_modifiers(mut table: Table) -> Arc<Table> {
    let parts = table.indexes.iter_mut().flat_map(|index| &mut index.keys).map(|part| &mut part.ty);
    for ty in table.columns.iter_mut().map(|column| &mut column.ty).chain(parts) {
        if let Type::Numeric(modifier) = ty {
            *modifier = None;
        }
    }
    Arc::new(table)
}

/// The extents of a catalog by storage id. Data under other ids was dropped, or does not belong to SQL.
#[derive(Clone, Debug, Default)]
pub struct Extents(pub BTreeMap<u32, Extent>);

impl Extents {
    /// The extents of the catalog's tables and indexes, including those being built, and of SQL's system rows.
    pub fn of(catalog: &Catalog) -> Extents {
        let mut kinds = vec![
            (COUNTERS, Kind::Counters),
            (SEQUENCE_EPOCHS, Kind::Fixed(Placement::Duplicate)),
            (INDEX_BUILDS, Kind::Fixed(BUILDS_PLACEMENT)),
            (LOCKS, Kind::Locks),
            (NOTIFICATIONS, Kind::Fixed(NOTIFICATIONS_PLACEMENT)),
            (DEFAULTS, Kind::Fixed(Placement::Duplicate)),
            (REPLICATION_SLOTS, Kind::Fixed(Placement::Duplicate)),
            (FEED_HEAD, Kind::Fixed(Placement::Duplicate)),
            (SEQUENCE_BOUNDS, Kind::Fixed(Placement::Duplicate)),
            (RECORDS, Kind::Changes),
            (CHUNKS, Kind::Changes),
            (HISTORY, Kind::Fixed(HISTORY_PLACEMENT)),
        ];
        for old in catalog.tables() {
            let shadow = old.shadow_table.as_ref().map(|shadow_table| shadow_table.table(old));
            for table in [Table::clone(old)].into_iter().chain(shadow).map(without_numeric_modifiers) {
                kinds.push((table.storage_id, Kind::Rows(table.clone())));
                let entries = |index: &Index| (index.storage_id, Kind::Entries(table.clone(), Box::new(index.clone())));
                kinds.extend(table.indexes.iter().map(entries));
            }
        }
        Extents(kinds.into_iter().map(|(id, kind)| (id, Extent(kind))).collect())
    }

    /// The extent that a key belongs to.
    pub fn of_key(&self, key: &[u8]) -> Option<&Extent> {
        self.0.get(&u32::from_be_bytes(*key.first_chunk()?))
    }
}
