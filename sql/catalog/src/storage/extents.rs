//! Where everything that SQL stores belongs, told from its key and value alone: for those who move rows between replica sets.
//!
//! That never changes for a storage id, so any catalog that knows the id gives the same answer.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::Placement;
use super::changes::{self, CHUNKS, HISTORY, HISTORY_PLACEMENT, RECORDS};
use super::system_rows::{
    BUILDS_PLACEMENT, COUNTERS, DEFAULTS, FEED_HEAD, INDEX_BUILDS, LOCK_NAME_BYTES, LOCKS, NOTIFICATIONS,
    NOTIFICATIONS_PLACEMENT, REPLICATION_SLOTS, SEQUENCE_BOUNDS, SEQUENCE_EPOCHS,
};
use crate::catalog::{Catalog, Index, Table, split_entry_value};
use crate::error::Error;
use crate::key;
use crate::types::Type;

/// All that has one storage id.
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
    /// Whether every replica set has all of it.
    pub fn is_duplicate(&self) -> bool {
        match &self.0 {
            Kind::Rows(table) | Kind::Entries(table, _) => Placement::of_all(table) == Placement::Duplicate,
            Kind::Counters | Kind::Locks | Kind::Changes => false,
            Kind::Fixed(placement) => *placement == Placement::Duplicate,
        }
    }

    /// Where one of its rows or entries belongs: never [`Placement::AllSlots`].
    ///
    /// # Errors
    /// XX001 for bytes that are not of this extent.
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
    /// Where a stored entry of an index belongs.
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

/// A table whose keys are read as they are stored. Its numbers may get more digits without a new storage id, and would be rounded to the old ones.
fn without_numeric_modifiers(mut table: Table) -> Arc<Table> {
    let parts = table.indexes.iter_mut().flat_map(|index| &mut index.keys).map(|part| &mut part.ty);
    for ty in table.columns.iter_mut().map(|column| &mut column.ty).chain(parts) {
        if let Type::Numeric(modifier) = ty {
            *modifier = None;
        }
    }
    Arc::new(table)
}

/// The extents of a catalog by their storage ids. What lies under other ids was dropped, or is not SQL's.
#[derive(Clone, Debug, Default)]
pub struct Extents(pub BTreeMap<u32, Extent>);

impl Extents {
    /// Of its tables and indexes, of those being built, and of the rows that SQL keeps beside it.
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

    /// The one that a key is of.
    pub fn of_key(&self, key: &[u8]) -> Option<&Extent> {
        self.0.get(&u32::from_be_bytes(*key.first_chunk()?))
    }
}
