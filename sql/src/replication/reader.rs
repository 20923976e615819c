//! Reads the change feed's entries after a replication slot's restart position, together with the catalog that each was
//! written under.
//!
//! A reader holds at most a few megabytes plus one entry, and keeps no snapshot open between two reads. The reader
//! remains usable after an error.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorate_replication::Lsn;
use quorate_sql_catalog::replication::SlotLoss;

use super::Feed;
use super::position::{Header, Position, read_records, scan_of};
use super::slots::{Slot, lost_error};
use crate::catalog::{Catalog, ObjectDescriptor};
use crate::error::Error;
use crate::storage::changes::{Entry, HISTORY_PLACEMENT, Record, chunk_key, history_key, placement_of};
use crate::storage::{HistoricalSnapshot, Placement, ReadMode};

const CHUNKS_AT_ONCE: u32 = 16;

pub(super) enum Event {
    Begin(Header),
    /// Never [`Entry::Catalog`], which the reader applies itself.
    Entry(Lsn, Entry),
    Commit,
}

/// The record whose entries are being read.
struct OpenRecord {
    record: Record,
    /// The number of chunks read so far. `record.tail` counts as one more chunk, after the others.
    chunks_read: u32,
    unread: BytesMut,
    next: Lsn,
    catalog_version: u64,
}

pub(super) struct Reader {
    feed: Feed,
    slot: String,
    history: u64,
    /// The position in the feed just after the last [`Event::Commit`].
    pub position: Position,
    /// The catalog that the last returned entry was written under.
    pub catalog: Arc<Catalog>,
    /// The newest epoch that was read, and whether `records` has all its remaining records.
    epoch: (u64, bool),
    /// [`Reader::next`] has returned `None` for `epoch`, so its next call looks for a newer epoch.
    is_waiting: bool,
    records: VecDeque<Record>,
    open: Option<OpenRecord>,
}

/// The catalog with these objects replaced or dropped.
fn with_objects(catalog: &Catalog, objects: &[(u32, Option<Bytes>)]) -> Result<Arc<Catalog>, Error> {
    let ids = Vec::from_iter(objects.iter().map(|(id, _)| *id));
    let descriptors = objects.iter().filter_map(|(_, descriptor)| descriptor.as_deref()).map(ObjectDescriptor::decode);
    Ok(Arc::new(catalog.refreshed(catalog.version(), &ids, descriptors.collect::<Result<Vec<_>, _>>()?)))
}

/// Reconstructs the catalog at `version`, by undoing all later DDL in the catalog of `snapshot`.
async fn catalog_at(version: u64, snapshot: &dyn HistoricalSnapshot) -> Result<Arc<Catalog>, Error> {
    let range = history_key(version + 1, 0)..history_key(u64::MAX, 0);
    let (mut transaction, mut pages) = (snapshot.begin(), scan_of(HISTORY_PLACEMENT, range).pages());
    let mut earliest = BTreeMap::new();
    while let Some(rows) = pages.next(&mut *transaction).await? {
        for row in rows {
            let object = row.key.last_chunk().map_or(0, |id| u32::from_be_bytes(*id));
            earliest.entry(object).or_insert((!row.value.is_empty()).then_some(row.value));
        }
    }
    with_objects(&snapshot.catalog(), &Vec::from_iter(earliest))
}

impl Reader {
    /// Opens a reader at the slot's restart position. [`Reader::next`] does not return `None` until it has returned all
    /// transactions that committed before this call.
    pub(super) async fn open(feed: &Feed, slot: &Slot) -> Result<Reader, Error> {
        let snapshot = feed.snapshot().await?;
        let reader = Reader {
            feed: feed.clone(),
            slot: slot.name.clone(),
            history: slot.history,
            position: slot.restart,
            catalog: catalog_at(slot.restart.catalog_version, &*snapshot).await?,
            epoch: (snapshot.epoch(), false),
            is_waiting: false,
            records: VecDeque::new(),
            open: None,
        };
        reader.validate(&*snapshot).await.map(|()| reader)
    }

    /// Fails if the last read may have missed records because they were removed.
    async fn validate(&self, snapshot: &dyn HistoricalSnapshot) -> Result<(), Error> {
        if self.feed.database.history().history_id(&snapshot.catalog())? != self.history {
            return Err(lost_error(&self.slot, SlotLoss::OtherHistory));
        }
        if self.feed.retains(self.position).await? {
            return Ok(());
        }
        let overview = self.feed.read_overview().await?;
        let slot = overview.slots.iter().find(|slot| slot.name == self.slot);
        match slot.and_then(|slot| slot.loss_in(overview.history)) {
            Some(loss) => Err(lost_error(&self.slot, loss)),
            None => Err(super::slots::in_use_error(&self.slot, slot.and_then(|slot| slot.holder))),
        }
    }

    /// A snapshot at the epoch that was read last, or at a newer one.
    async fn current_epoch(&self) -> Result<Arc<dyn HistoricalSnapshot>, Error> {
        match self.feed.database.history().historical_snapshot_after(self.epoch.0.saturating_sub(1)).await? {
            Some(snapshot) => Ok(snapshot),
            None => self.feed.snapshot().await,
        }
    }

    async fn fetch_records(&mut self) -> Result<(), Error> {
        let snapshot = match self.epoch {
            (number, true) => self.feed.database.history().historical_snapshot_after(number).await?,
            (_, false) => Some(self.current_epoch().await?),
        };
        let Some(snapshot) = snapshot else { return Ok(()) };
        let scan = scan_of(Placement::AllSlots, self.position.after.keys_after());
        let (records, is_complete) = read_records(&*snapshot, scan).await?;
        self.validate(&*snapshot).await?;
        (self.records, self.epoch, self.is_waiting) = (records.into(), (snapshot.epoch(), is_complete), false);
        Ok(())
    }

    async fn fetch_chunks(&self, record: &Record, first: u32) -> Result<Vec<Bytes>, Error> {
        let (snapshot, id) = (self.current_epoch().await?, record.key.id);
        let numbers = first..record.chunks.min(first + CHUNKS_AT_ONCE);
        let keys = Vec::from_iter(numbers.map(|number| (placement_of(id), chunk_key(id, number))));
        let chunks = snapshot.begin().get(&keys, ReadMode::Validated).await?;
        self.validate(&*snapshot).await?;
        chunks
            .into_iter()
            .collect::<Option<_>>()
            .ok_or_else(|| Error::corrupted("a part of a change record is missing"))
    }

    /// The next event; `None` at the end of an epoch. The call after that looks for a newer epoch.
    pub(super) async fn next(&mut self) -> Result<Option<Event>, Error> {
        loop {
            let Some(open) = &mut self.open else {
                if self.records.is_empty() && (self.is_waiting || !self.epoch.1) {
                    self.fetch_records().await?;
                }
                return Ok(self.begin_record());
            };
            if let Some((entry, size)) = Entry::take(&mut open.unread)? {
                let lsn = open.next;
                open.next.0 += size as u64;
                let Entry::Catalog { version, objects } = entry else { return Ok(Some(Event::Entry(lsn, entry))) };
                self.catalog = with_objects(&self.catalog, &objects)?;
                open.catalog_version = version.unwrap_or(open.catalog_version);
            } else if open.chunks_read < open.record.chunks {
                let (record, first) = (open.record.clone(), open.chunks_read);
                let chunks = self.fetch_chunks(&record, first).await?;
                if let Some(open) = &mut self.open {
                    open.chunks_read += chunks.len() as u32;
                    open.unread.extend(chunks);
                }
            } else if open.chunks_read == open.record.chunks {
                open.chunks_read += 1;
                open.unread.extend_from_slice(&open.record.tail);
            } else if open.unread.is_empty() {
                self.position =
                    Position { catalog_version: open.catalog_version, ..self.position.advanced_past(&open.record) };
                self.open = None;
                return Ok(Some(Event::Commit));
            } else {
                return Err(Error::corrupted("a change record ends within an entry"));
            }
        }
    }

    fn begin_record(&mut self) -> Option<Event> {
        self.is_waiting = self.records.is_empty();
        let (record, catalog_version) = (self.records.pop_front()?, self.position.catalog_version);
        let header = self.position.header_of(&record);
        self.open =
            Some(OpenRecord { record, chunks_read: 0, unread: BytesMut::new(), next: header.first, catalog_version });
        Some(Event::Begin(header))
    }
}
