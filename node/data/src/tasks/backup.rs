//! A database as the source of a backup and as the destination of a restore.
//!
//! A backup contains the rows that each set owns at the epoch, one copy of duplicated rows, and the catalog without the
//! distribution map. Transaction records and change records are omitted: they mean nothing in another grid.
//!
//! A restore writes in single-set transactions. Each also advances the set's progress row, so a superseded restore
//! finds the row ahead of it and writes nothing. Most rows of the full backup are loaded ahead of these transactions in
//! sorted batches (rule 29, bulk backfill), which the same row guards.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use quorate_async_trait::async_trait;
use quorate_backup::{self as backup, Chain, Destination, Error, Origin, Promotion, Record, Source, View};
use quorate_levels::Feature;
use quorate_sql::catalog::ObjectDescriptor;
use quorate_sql::error::SqlState;
use quorate_sql::storage::Placement;
use quorate_sql::storage::changes::STORAGE_IDS;
use quorate_txn::clock::Timestamp;
use quorate_txn::coordinator::{Options, Transaction, TxnError};
use quorate_txn::distribution::Map;
use quorate_txn::protocol::{Change, Epoch, SetId, Write, is_system_key};
use quorate_txn::traits::SetRouter as _;

use crate::database::errors::require_disk_space;
use crate::database::state::DatabaseState;
use crate::sql::database::Database;
use crate::store::catalog::{CatalogSnapshot, MAP, VersionRow, range_of, restored_chain_key, restored_key, table_key};

/// How long an epoch is pinned for an interrupted backup, or for the next incremental one.
const EPOCH_PIN_DURATION: Duration = Duration::from_secs(3 * 24 * 3600);
/// The number of sets that are read concurrently.
const CONCURRENT_SETS: usize = 4;
/// The size of one restore transaction, in bytes. Each row counts [`ROW_BYTES`] extra, so that many short rows do not
/// stall the apply loop.
const BATCH_BYTES: usize = 1 << 20;
const ROW_BYTES: usize = 64;
/// Fewer rows are not worth sorted batches. Without sorted files, a leader cannot remember many more
/// recent keys than the upper bound.
const SORTED_ROWS: Range<usize> = 256..16 << 10;
/// The position of a set whose restore is complete.
const RESTORED: u64 = u64::MAX;

pub(super) fn failed(error: quorate_sql::error::Error) -> Error {
    if error.code == SqlState::SNAPSHOT_TOO_OLD { Error::EpochGone } else { Error::Database(error.message.clone()) }
}

impl DatabaseState {
    pub(super) fn backup_error(&self, error: TxnError) -> Error {
        failed(self.error(error))
    }

    /// Refuses a catalog that an instance of the previous release could not use. One row that it cannot decode fails
    /// the catalog, and it would maintain an index of a newer level with its old results.
    pub(super) fn check_catalog_level(&self, catalog: &[Record]) -> Result<(), Error> {
        let descriptors = catalog.iter().filter(|record| record.key != VersionRow::key());
        let needed =
            descriptors.filter_map(|record| record.value.as_deref()).map(ObjectDescriptor::feature_level_to_use).max();
        match (needed, self.feature_level()) {
            (Some(needed), level) if needed > level => Err(Error::FeatureLevel { needed, level }),
            _ => Ok(()),
        }
    }
}

pub(super) fn from_backup_epoch(epoch: &backup::Epoch) -> Epoch {
    let backup::Epoch { number, at, time_ms, sets } = epoch.clone();
    Epoch { number, at: Timestamp(at), time_ms, sets }
}

pub(super) fn to_backup_epoch(Epoch { number, at, time_ms, sets }: Epoch) -> backup::Epoch {
    backup::Epoch { number, at: at.0, time_ms, sets }
}

/// A database as the source of backups to one location.
pub struct BackupSource<'a> {
    /// The database.
    pub database: &'a Database,
    /// Its identity in backups.
    pub origin: Origin,
    /// The id under which epochs are pinned for this location.
    pub hold: u64,
    /// Whether the backup is continuous.
    pub is_continuous: bool,
}

#[async_trait]
impl Source for BackupSource<'_> {
    fn origin(&self) -> Origin {
        self.origin.clone()
    }

    async fn create_epoch(&self) -> Result<backup::Epoch, Error> {
        self.database.inner.create_epoch().await.map(to_backup_epoch).map_err(failed)
    }

    async fn epoch_after(&self, last: &backup::Epoch) -> Result<Option<backup::Epoch>, Error> {
        Ok(self.database.inner.epoch_after(last.number).await.map_err(failed)?.map(to_backup_epoch))
    }

    async fn hold(&self, epochs: &[&backup::Epoch]) -> Result<bool, Error> {
        let inner = &self.database.inner;
        let sets = match epochs.last() {
            Some(newest) if inner.router.any_ended(&newest.sets) => return Ok(false),
            Some(newest) => newest.sets.clone(),
            None => inner.catalog_for_new_transaction().await.sets_from(0).collect(),
        };
        let hold = async |sets: &[SetId], epochs: &[&backup::Epoch]| {
            let epochs = epochs.iter().map(|epoch| Timestamp(epoch.at)).collect();
            inner.coordinator.hold_epochs(sets, self.hold, epochs, (EPOCH_PIN_DURATION, self.is_continuous)).await
        };
        // Once a set that is being filled owns its slots, it is compared with the last epoch before that.
        let mut filling = inner.catalog_snapshot().map.participants();
        filling.retain(|set| self.is_continuous && !sets.contains(set));
        if !filling.is_empty() && inner.feature_level() >= Feature::Standbys.level() {
            drop(hold(&filling, &epochs[epochs.len().saturating_sub(1)..]).await);
        }
        hold(&sets, epochs).await.map_err(|error| inner.backup_error(error))
    }

    async fn promotion(&self) -> Result<Option<Promotion>, Error> {
        self.database.last_promotion().await
    }

    async fn view(&self, epoch: &backup::Epoch) -> Result<Box<dyn View + '_>, Error> {
        self.database.view_at(epoch).await
    }
}

/// The sets that a backup has yet to read, each with its resume key.
type Cursor = Vec<(SetId, Bytes)>;

fn encode_cursor(cursor: &Cursor) -> Vec<u8> {
    postcard::to_vec(cursor).expect("numbers and bytes can be serialised")
}

/// If another version wrote the cursor, the backup restarts.
fn decode_cursor(bytes: &[u8]) -> Result<Cursor, Error> {
    postcard::from_bytes(bytes).map_err(|_| Error::EpochGone)
}

impl Database {
    /// The database at an epoch that is held for a backup.
    pub fn view_at(&self, epoch: &backup::Epoch) -> BoxFuture<'_, Result<Box<dyn View + '_>, Error>> {
        let (inner, epoch) = (&*self.inner, from_backup_epoch(epoch));
        Box::pin(async move {
            let catalog_snapshot = inner.catalog_snapshot_at(&epoch).await.map_err(failed)?;
            Ok(Box::new(BackupView { inner, catalog_snapshot, epoch }) as Box<dyn View>)
        })
    }

    /// See [`backup::Replicas::split_cursor`]. Each set goes to the instance that leads it, where its rows are read.
    pub fn split_backup_cursor(&self, cursor: &[u8]) -> Result<BTreeMap<u32, Vec<u8>>, Error> {
        let (router, mut shares) = (&self.inner.router, BTreeMap::<u32, Cursor>::new());
        for (set, key) in decode_cursor(cursor)? {
            let leader = router.leader_instance(set).unwrap_or(router.peers().identity().instance);
            shares.entry(leader).or_default().push((set, key));
        }
        Ok(shares.iter().map(|(instance, share)| (*instance, encode_cursor(share))).collect())
    }

    /// The instances that lead the replica sets of a database that is being restored.
    pub fn restore_leaders(&self) -> BTreeSet<u32> {
        self.inner.first_map.complete_sets().filter_map(|set| self.inner.router.leader_instance(set)).collect()
    }

    /// See [`backup::Replicas::merge_cursors`].
    pub fn merge_backup_cursors(cursors: &BTreeMap<u32, Vec<u8>>) -> Result<Vec<u8>, Error> {
        let shares = cursors.values().map(|cursor| decode_cursor(cursor)).collect::<Result<Vec<_>, _>>()?;
        Ok(encode_cursor(&shares.concat()))
    }
}

pub(super) struct BackupView<'a> {
    pub(super) inner: &'a DatabaseState,
    pub(super) epoch: Epoch,
    pub(super) catalog_snapshot: Arc<CatalogSnapshot>,
}

impl BackupView<'_> {
    /// The map that the first set of this view had at an earlier epoch.
    pub(super) async fn map_at(&self, since: &backup::Epoch) -> Result<Map, Error> {
        let mut reader = self.inner.coordinator.begin_at(&from_backup_epoch(since));
        let row = reader.get(self.epoch.sets[0], &[table_key(MAP)]).await;
        let map = row.and_then(|mut rows| rows.pop().flatten().map(|row| Map::decode(&row)).transpose());
        Ok(map.map_err(|error| self.inner.backup_error(error))?.unwrap_or_else(|| self.inner.first_map.clone()))
    }

    /// The first key at or after `key` that a set may contribute to the backup.
    fn next_start(&self, set: SetId, key: Bytes) -> Option<Bytes> {
        let id = key.first_chunk().map_or(0, |id| u32::from_be_bytes(*id));
        let mut extents = self.catalog_snapshot.extents().0.range(id..).filter(|(id, _)| !STORAGE_IDS.contains(id));
        let (next, _) = extents.find(|(_, extent)| !extent.is_duplicate() || set == self.epoch.sets[0])?;
        Some(key.max(range_of(*next).0))
    }

    /// One page of a set, and the key at which to resume.
    async fn page_of(
        &self,
        set: SetId,
        since: Option<Timestamp>,
        start: Bytes,
    ) -> Result<(Vec<Record>, Option<Bytes>), Error> {
        let extents = self.catalog_snapshot.extents();
        let (Some(start), Some((last, _))) = (self.next_start(set, start), extents.0.last_key_value()) else {
            return Ok((Vec::new(), None));
        };
        // The change records can be many, so a page ends before them.
        let (skipped, end) = (range_of(STORAGE_IDS.start).0, range_of(*last).1);
        let after_skipped = (start < skipped).then(|| range_of(STORAGE_IDS.end).0);
        let end = if after_skipped.is_some() { skipped } else { end };
        let page = self.inner.coordinator.changes(set, since, self.epoch.at, (start, end)).await;
        let page = page.map_err(|error| self.inner.backup_error(error))?;
        let mut records = Vec::with_capacity(page.changes.len());
        for Change { key, value, deleted } in page.changes {
            let slot =
                match extents.of_key(&key).map(|extent| extent.placement(&key, &value)).transpose().map_err(failed)? {
                    Some(Placement::Slot(slot)) if self.catalog_snapshot.map.owner(slot) == set => Some(slot),
                    Some(Placement::Duplicate) if set == self.epoch.sets[0] => None,
                    _ => continue,
                };
            records.push(Record { slot, key, value: (!deleted).then_some(value) });
        }
        Ok((records, page.resume.or(after_skipped)))
    }
}

#[async_trait]
impl View for BackupView<'_> {
    fn layout(&self) -> u64 {
        self.catalog_snapshot.map.routing_version
    }

    async fn can_compare(&self, since: &backup::Epoch, layout: u64) -> Result<bool, Error> {
        if layout == self.layout() || self.inner.feature_level() < Feature::Standbys.level() {
            return Ok(layout == self.layout());
        }
        // A set that was no member then has another map, or none.
        let earlier = self.map_at(since).await?;
        Ok(earlier.routing_version == layout && self.catalog_snapshot.map.continues(&earlier))
    }

    fn catalog(&self) -> Vec<Record> {
        let described = self
            .catalog_snapshot
            .rows
            .iter()
            .filter(|(id, _)| **id != MAP)
            .map(|(id, row)| (table_key(*id), row.clone()));
        // The catalog version restarts; storage ids continue.
        let version = VersionRow { version: 1, ..self.catalog_snapshot.version };
        let rows: BTreeMap<_, _> = described.chain([(VersionRow::key(), version.encode())]).collect();
        rows.into_iter().map(|(key, value)| Record { slot: None, key, value: Some(value) }).collect()
    }

    fn extents(&self) -> Vec<Range<Bytes>> {
        let ids = self.catalog_snapshot.extents().0.keys().filter(|id| !STORAGE_IDS.contains(id));
        ids.map(|id| range_of(*id)).map(|(start, end)| start..end).collect()
    }

    async fn page(
        &self,
        since: Option<&backup::Epoch>,
        cursor: &[u8],
    ) -> Result<(Vec<Record>, Option<Vec<u8>>), Error> {
        if self.inner.router.any_ended(&self.epoch.sets) {
            return Err(Error::EpochGone);
        }
        let mut left: Cursor = match cursor {
            [] => self.epoch.sets.iter().map(|set| (*set, Bytes::new())).collect(),
            cursor => decode_cursor(cursor)?,
        };
        let (now, since) =
            (Vec::from_iter(left.drain(..CONCURRENT_SETS.min(left.len()))), since.map(|since| Timestamp(since.at)));
        let pages = try_join_all(now.iter().map(|(set, start)| self.page_of(*set, since, start.clone()))).await?;
        let mut records = Vec::new();
        for ((set, _), (page, resume)) in now.into_iter().zip(pages) {
            records.extend(page);
            left.extend(resume.map(|resume| (set, resume)));
        }
        Ok((records, (!left.is_empty()).then(|| encode_cursor(&left))))
    }
}

fn progress_row(position: u64) -> Bytes {
    Bytes::copy_from_slice(&position.to_be_bytes())
}

/// A database that was created for one restore and still has its initial distribution map.
pub struct RestoreDestination<'a> {
    inner: &'a DatabaseState,
    /// The routing version of the backed-up database.
    layout: u64,
    /// The number of records of the full backup, which come first. Their keys are new, unlike most of the others.
    full_records: u64,
}

/// A record with its number in the backup.
type NumberedRecord = (u64, Record);

impl<'a> RestoreDestination<'a> {
    /// Restored rows get timestamps above all timestamps in the backup.
    pub fn new(database: &'a Database, chain: &Chain) -> Self {
        Self { full_records: chain.full_records(), ..Self::at(database, &chain.newest().epoch, chain.newest().layout) }
    }

    /// The same for rows that are all new, such as those of another database at `epoch`. Only
    /// [`Destination::finish`] needs the `layout`.
    pub fn at(database: &'a Database, epoch: &backup::Epoch, layout: u64) -> Self {
        database.inner.coordinator.advance_clock(Timestamp(epoch.at));
        RestoreDestination { inner: &database.inner, layout, full_records: u64::MAX }
    }

    /// The sequence number of the full backup with which the restore began. The first call makes it `first`.
    pub async fn pin_chain(database: &Database, first: u64) -> Result<u64, Error> {
        let (inner, key) = (&database.inner, restored_chain_key());
        let (set, mut txn) = (inner.first_map.owner(0), inner.coordinator.begin(Options::default()));
        let pin = async {
            let row = txn.get(set, std::slice::from_ref(&key)).await?.pop().flatten();
            if row.is_none() {
                txn.put(set, key, Some(progress_row(first)), false).await?;
            }
            txn.commit().await?;
            Ok(row.and_then(|row| row.first_chunk().copied()).map_or(first, u64::from_be_bytes))
        };
        pin.await.map_err(|error| inner.backup_error(error))
    }

    async fn position_of(set: SetId, txn: &mut Transaction) -> Result<u64, TxnError> {
        let row = txn.get(set, &[restored_key()]).await?.pop().flatten();
        Ok(row.and_then(|row| row.first_chunk().copied()).map_or(0, u64::from_be_bytes))
    }

    /// Writes rows to `sets`, unless their progress has already reached `end`.
    async fn advance(&self, sets: &[SetId], records: &[&Record], end: u64) -> Result<(), TxnError> {
        let mut txn = self.inner.coordinator.begin(Options::default());
        for set in sets {
            if Self::position_of(*set, &mut txn).await? >= end {
                return Ok(());
            }
            for Record { key, value, .. } in records {
                txn.put(*set, key.clone(), value.clone(), false).await?;
            }
            txn.put(*set, restored_key(), Some(progress_row(end)), false).await?;
        }
        txn.commit().await.map(drop)
    }

    fn sends_files(&self) -> bool {
        self.inner.feature_level() >= Feature::Ingestion.level()
    }

    /// A transaction that has read the set's position, and that position. The progress row is created if need be.
    async fn guard(&self, set: SetId) -> Result<(Transaction, u64), TxnError> {
        let begin = || self.inner.coordinator.begin(Options { sends_files: self.sends_files(), ..Options::default() });
        let mut txn = begin();
        if txn.get(set, &[restored_key()]).await?.pop().flatten().is_none() {
            txn.put(set, restored_key(), Some(progress_row(0)), false).await?;
            match txn.commit().await {
                // Another loader may have created the row first.
                Ok(_) | Err(TxnError::Retry { .. }) => txn = begin(),
                Err(error) => return Err(error),
            }
        }
        let position = Self::position_of(set, &mut txn).await?;
        Ok((txn, position))
    }

    /// Loads rows of the full backup in sorted batches. Returns for each record whether it is done.
    async fn load_sorted(&self, set: SetId, records: &[&NumberedRecord]) -> Result<Vec<bool>, TxnError> {
        let (number, record) = (|row: &usize| records[*row].0, |row: &usize| &records[*row].1);
        let (mut rows, mut done) = (Vec::from_iter(0..records.len()), vec![false; records.len()]);
        rows.retain(|row| number(row) < self.full_records && !is_system_key(&record(row).key));
        if rows.len() < SORTED_ROWS.start || self.inner.feature_level() < Feature::Descriptors.level() {
            return Ok(done);
        }
        let (txn, position) = self.guard(set).await?;
        // The set may have applied, and since forgotten, the deletion of a row below its position.
        rows.retain(|row| number(row) >= position);
        if !rows.is_sorted_by(|a, b| record(a).key < record(b).key) {
            rows.sort_by_key(|row| &record(row).key);
            rows.dedup_by_key(|row| &record(row).key);
        }
        for rows in rows.chunks(if self.sends_files() { usize::MAX } else { SORTED_ROWS.end }) {
            let write = |it: &Record| Write { key: it.key.clone(), value: it.value.clone(), insert: true };
            let (guard, writes) =
                ((restored_key(), progress_row(position)), rows.iter().map(record).map(write).collect());
            let left_out = match txn.backfill(guard, [(set, writes)]).await {
                Ok(left_out) => BTreeSet::from_iter(left_out.into_iter().map(|write| write.key)),
                // The transactions that follow find out whether another restore has overtaken this one.
                Err(TxnError::Retry { .. }) => break,
                Err(error) => return Err(error),
            };
            rows.iter().for_each(|row| done[*row] = !left_out.contains(&record(row).key));
        }
        Ok(done)
    }

    /// Writes rows of the full backup that the set's position has not passed. The commit validates that position.
    async fn write_ahead(&self, set: SetId, records: &[&NumberedRecord]) -> Result<(), TxnError> {
        let mut txn = self.inner.coordinator.begin(Options::default());
        let position = Self::position_of(set, &mut txn).await?;
        for (_, Record { key, value, .. }) in records.iter().filter(|(number, _)| *number >= position) {
            txn.put(set, key.clone(), value.clone(), false).await?;
        }
        txn.commit().await.map(drop)
    }

    /// Writes a set's own records. With an `end`, also moves its position there.
    async fn write_to(&self, set: SetId, own: Vec<&NumberedRecord>, end: Option<u64>) -> Result<(), TxnError> {
        let (done, mut batch, mut bytes) = (self.load_sorted(set, &own).await?, Vec::new(), 0);
        let write = async |batch: Vec<&NumberedRecord>, next: Option<u64>| match next {
            Some(next) => self.advance(&[set], &Vec::from_iter(batch.iter().map(|(_, record)| record)), next).await,
            None if batch.is_empty() => Ok(()),
            None => self.write_ahead(set, &batch).await,
        };
        for (numbered, _) in own.into_iter().zip(done).filter(|(_, is_done)| !is_done) {
            if bytes >= BATCH_BYTES {
                write(std::mem::take(&mut batch), end.and(Some(numbered.0))).await?;
                bytes = 0;
            }
            bytes += numbered.1.size() + ROW_BYTES;
            batch.push(numbered);
        }
        write(batch, end).await
    }

    async fn write_to_all(&self, records: &[NumberedRecord], end: Option<u64>) -> Result<(), Error> {
        let map = &self.inner.first_map;
        let slots = map.slots().count();
        let mut by_set = BTreeMap::from_iter(map.complete_sets().map(|set| (set, Vec::new())));
        for numbered in records {
            match numbered.1.slot {
                None => by_set.values_mut().for_each(|own| own.push(numbered)),
                Some(slot) if usize::from(slot) < slots => by_set.entry(map.owner(slot)).or_default().push(numbered),
                Some(_) => return Err(Error::Damaged("the slot of a row".to_owned())),
            }
        }
        map.complete_sets().try_for_each(|set| require_disk_space(set, &self.inner.router)).map_err(failed)?;
        let written = try_join_all(by_set.into_iter().map(|(set, own)| self.write_to(set, own, end))).await;
        written.map(drop).map_err(|error| self.inner.backup_error(error))
    }
}

#[async_trait]
impl Destination for RestoreDestination<'_> {
    async fn position(&self) -> Result<u64, Error> {
        let of_set = async |set| Self::position_of(set, &mut self.inner.coordinator.begin(Options::default())).await;
        let positions = try_join_all(self.inner.first_map.complete_sets().map(of_set)).await;
        Ok(positions.map_err(|error| self.inner.backup_error(error))?.into_iter().min().unwrap_or(0))
    }

    fn check_catalog(&self, catalog: &[Record]) -> Result<(), Error> {
        self.inner.check_catalog_level(catalog)
    }

    async fn write(&self, records: Vec<(u64, Record)>, end: u64) -> Result<(), Error> {
        self.write_to_all(&records, Some(end)).await
    }

    async fn load(&self, records: Vec<(u64, Record)>) -> Result<(), Error> {
        self.write_to_all(&records, None).await
    }

    async fn finish(&self, mut catalog: Vec<Record>) -> Result<(), Error> {
        // Unfinished index backfills have cursors into the old sets. A new routing version restarts them.
        let mut map = self.inner.first_map.clone();
        map.routing_version = self.layout + 1;
        catalog.push(Record { slot: None, key: table_key(MAP), value: Some(map.encode()) });
        let sets: Vec<SetId> = map.complete_sets().collect();
        self.advance(&sets, &Vec::from_iter(&catalog), RESTORED).await.map_err(|error| self.inner.backup_error(error))
    }
}
