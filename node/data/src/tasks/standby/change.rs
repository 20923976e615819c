//! One transaction on a standby: rows, catalog rows and the standby row, written to the sets of its own map.
//!
//! Gateways notice a new catalog or map only because the rows of their tables differ (rule 14, catalog validation). A
//! table's row must therefore never return to an earlier value, although the primary counts its versions on its own.
//! Each row that is written gets a version above the stored one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_backup::{Error, Position, Promotion, Record};
use quorate_sql::catalog::ObjectDescriptor;
use quorate_sql::key::SLOTS;
use quorate_sql::storage::system_rows::{decode, encode};
use quorate_txn::coordinator::{Options, Transaction};
use quorate_txn::traits::SetRouter as _;
use serde::{Deserialize, Serialize};

use crate::database::errors::{recovering_error, require_disk_space};
use crate::database::state::DatabaseState;
use crate::store::catalog::{
    CatalogSnapshot, MAP, VersionRow, locker_marker_key, marker_key, release_key, standby_key, table_key, table_of_key,
};
use crate::tasks::backup::failed;

/// The value of [`standby_key`], as postcard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StandbyRow {
    /// The highest [serial](quorate_management::model::backup::Standby::serial) that has changed the database's role.
    serial: u64,
    pub(super) position: Option<Position>,
    /// The replica sets that had lost rows when the following began.
    lost_sets: usize,
    pub(super) promotion: Option<Promotion>,
}

impl StandbyRow {
    pub(super) async fn read(database: &DatabaseState) -> Result<StandbyRow, Error> {
        let set = database.catalog_for_new_transaction().await.sets[0].0;
        let mut reader = database.coordinator.begin(Options::default());
        let row = reader.get(set, &[standby_key()]).await.map_err(|error| database.backup_error(error))?.pop();
        reader.commit().await.map_err(|error| database.backup_error(error))?;
        StandbyRow::decode(row.flatten())
    }

    fn decode(row: Option<Bytes>) -> Result<StandbyRow, Error> {
        Ok(row.map(|row| decode(&row)).transpose().map_err(failed)?.unwrap_or_default())
    }
}

fn lost_sets(database: &DatabaseState) -> usize {
    let (ended, intact) = (database.router.set_replacements(), database.intact_sets.read());
    ended.iter().filter(|ended| !intact.contains(&ended.set)).count()
}

fn table_version(descriptor: &ObjectDescriptor) -> Option<u32> {
    if let ObjectDescriptor::Table(table) = descriptor { Some(table.version) } else { None }
}

/// A catalog row to store in place of `stored`. That of a table gets a version above the stored one, and at least
/// `gap` above its own.
fn renewed(row: &Bytes, stored: Option<&Bytes>, gap: u32) -> Result<Bytes, Error> {
    let descriptor = ObjectDescriptor::decode(row).map_err(failed)?;
    let Some(version) = table_version(&descriptor) else { return Ok(row.clone()) };
    let stored = stored.map(|stored| ObjectDescriptor::decode(stored)).transpose().map_err(failed)?;
    let behind = stored.as_ref().and_then(table_version).map_or(0, |stored| (stored + 1).saturating_sub(version));
    let raised = Some(behind.max(gap)).filter(|by| *by > 0).and_then(|by| descriptor.with_version_bump(by));
    Ok(raised.map_or_else(|| row.clone(), |table| table.encode(ObjectDescriptor::feature_level_of(row)).into()))
}

pub(super) struct StandbyChange<'a> {
    database: &'a DatabaseState,
    txn: Transaction,
    /// The commit validates its version row.
    snapshot: Arc<CatalogSnapshot>,
    pub(super) row: StandbyRow,
    pub(super) next_storage_id: u32,
    /// The catalog rows to write; `None` deletes.
    catalog: BTreeMap<u32, Option<Bytes>>,
}

impl<'a> StandbyChange<'a> {
    /// Locks the standby row. A change of the role has a `serial`, and fails if a later one has been made.
    pub(super) async fn begin(database: &'a DatabaseState, serial: Option<u64>) -> Result<Self, Error> {
        let options = Options { detects_deadlocks: true, batches: true, sends_files: true, ..Options::default() };
        let (set, mut txn) =
            (database.catalog_for_new_transaction().await.sets[0].0, database.coordinator.begin(options));
        let stored = txn.lock_get(set, &[standby_key()]).await.map_err(|error| database.backup_error(error))?.pop();
        let (mut row, snapshot) =
            (StandbyRow::decode(stored.flatten())?, database.read_catalog(&mut txn, set).await.map_err(failed)?);
        if !snapshot.map.closed.is_empty() {
            return Err(failed(recovering_error()));
        }
        // A set that has left the map still has the catalog from that time.
        if snapshot.sets[0].0 != set || serial.is_some_and(|serial| serial < row.serial) {
            return Err(Error::Database("the replica sets or the role of the database have just changed".to_owned()));
        }
        row.serial = serial.unwrap_or(row.serial);
        let next_storage_id = snapshot.version.next_storage_id;
        Ok(StandbyChange { database, txn, snapshot, row, next_storage_id, catalog: BTreeMap::new() })
    }

    /// Fails unless the database has exactly the rows of this position.
    pub(super) fn check_position(&self, expected: &Position) -> Result<(), Error> {
        if self.row.position.as_ref() != Some(expected) {
            return Err(Error::Database("the position of the standby has just changed".to_owned()));
        }
        match self.row.lost_sets == lost_sets(self.database) {
            true => Ok(()),
            false => Err(Error::Discontinued("a replica set of this database has lost rows".to_owned())),
        }
    }

    pub(super) fn begin_following(&mut self, position: Position) {
        (self.row.position, self.row.promotion) = (Some(position), None);
        self.row.lost_sets = lost_sets(self.database);
    }

    /// Sets the map's flag, in a way that every transaction notices. The routing version ends up above `routing`.
    pub(super) fn set_read_only(&mut self, is_read_only: bool, routing: u64) -> Result<(), Error> {
        if self.snapshot.map.is_read_only == is_read_only {
            return Ok(());
        }
        for (id, stored) in self.snapshot.rows.iter().filter(|(id, _)| **id != MAP) {
            let row = renewed(stored, None, 1)?;
            self.catalog.extend((row != *stored).then_some((*id, Some(row))));
        }
        let mut map = self.snapshot.map.clone();
        (map.is_read_only, map.routing_version) = (is_read_only, map.routing_version.max(routing) + 1);
        self.catalog.insert(MAP, Some(map.encode()));
        Ok(())
    }

    /// Replaces all of the catalog except the map. See [`renewed`] for `gap`.
    pub(super) fn replace_catalog(
        &mut self,
        rows: Vec<Record>,
        unchanged: &BTreeSet<Bytes>,
        gap: u32,
    ) -> Result<(), Error> {
        let mut dropped = BTreeSet::from_iter(self.snapshot.rows.keys().copied().filter(|id| *id != MAP));
        for Record { key, value, .. } in rows {
            if key == VersionRow::key() {
                let shipped = VersionRow::decode(value).map_err(failed)?;
                self.next_storage_id = self.next_storage_id.max(shipped.next_storage_id);
            } else if let Some((id, row)) = table_of_key(&key).filter(|id| *id != MAP).zip(value)
                && !(dropped.remove(&id) && unchanged.contains(&key))
            {
                let stored = self.snapshot.rows.get(&id);
                let row = renewed(&row, stored, gap)?;
                self.catalog.extend((Some(&row) != stored).then_some((id, Some(row))));
            }
        }
        self.catalog.extend(dropped.into_iter().map(|id| (id, None)));
        Ok(())
    }

    /// Writes rows like a session: to the owner of their slot and its target, or to every set. Large amounts are
    /// staged, so that memory stays bounded.
    pub(super) async fn write(&mut self, records: Vec<Record>) -> Result<(), Error> {
        let (database, map) = (self.database, &self.snapshot.map);
        let all = map.participants();
        all.iter().try_for_each(|set| require_disk_space(*set, &database.router)).map_err(failed)?;
        for Record { slot, key, value } in records {
            let sets = match slot {
                Some(slot) if slot >= SLOTS => return Err(Error::Damaged("the slot of a row".to_owned())),
                Some(slot) => Vec::from_iter(map.target(slot).into_iter().chain([map.owner(slot)])),
                None => all.clone(),
            };
            for set in sets {
                self.txn.put(set, key.clone(), value.clone(), false).await.map_err(|it| database.backup_error(it))?;
            }
        }
        Ok(())
    }

    pub(super) async fn commit(self) -> Result<(), Error> {
        let StandbyChange { database, mut txn, snapshot, row, next_storage_id, catalog } = self;
        let (sets, version) = (snapshot.map.participants(), snapshot.version.version + 1);
        let changes_catalog = !catalog.is_empty() || next_storage_id != snapshot.version.next_storage_id;
        let mut writes = Vec::new();
        if changes_catalog {
            writes.push((VersionRow::key(), Some(VersionRow { version, next_storage_id }.encode())));
            writes.push((release_key(), Some(Bytes::copy_from_slice(&version.to_be_bytes()))));
            for (id, row) in catalog {
                writes.extend([(table_key(id), row), (marker_key(id), None), (locker_marker_key(id), None)]);
            }
        }
        let commit = async {
            txn.await_staging().await?;
            // Without these locks, the commits of sessions could keep this one from ever succeeding.
            txn.lock_in_all_sets(&sets, &Vec::from_iter(writes.iter().map(|(key, _)| key.clone()))).await?;
            writes.push((standby_key(), Some(encode(&row))));
            for set in &sets {
                for (key, value) in &writes {
                    txn.put(*set, key.clone(), value.clone(), false).await?;
                }
            }
            txn.commit().await
        };
        commit.await.map_err(|error| database.backup_error(error))?;
        if changes_catalog {
            database.announce_catalog(version).await;
        }
        Ok(())
    }

    /// Commits, so that not even a rollback at durability 0 undoes it.
    pub(super) async fn commit_durably(self) -> Result<(), Error> {
        let database = self.database;
        self.commit().await?;
        database.create_epoch().await.map(drop).map_err(failed)
    }
}
