//! Positions in the change feed. A position lies between two change records. Its LSN is counted from the *head*, a
//! stored row that holds a recent position.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use quorate_replication::Lsn;
use serde::{Deserialize, Serialize};

use super::Feed;
use crate::error::{Error, SqlState};
use crate::storage::changes::{Record, RecordKey};
use crate::storage::system_rows::{SystemRow, encode};
use crate::storage::{HistoricalSnapshot, Placement, ReadMode, Scan, Transaction, current_catalog};

/// `FIRST_ENTRY_OFFSET` is the LSN distance from a record's start to its first entry. `RECORD_OVERHEAD` is the LSN
/// space that a record takes besides its entries. Consumers require distinct LSNs for the previous transaction's
/// commit, this transaction's first change, and this transaction's commit. The two gaps keep them distinct.
const FIRST_ENTRY_OFFSET: u64 = 8;
const RECORD_OVERHEAD: u64 = 64;
/// The transaction ids below this one have special meanings in PostgreSQL.
const FIRST_XID: u32 = 3;
/// More bytes than any database logs in a second. When the history id changes (rows were lost or replaced without
/// change records), the LSN jumps ahead by this much for each second since the old head was stored, so that no LSN is
/// reused.
const BYTES_PER_SECOND_MAX: u64 = 256 << 20;
/// [`read_records`] fetches no further page once it has read this many bytes.
const READ_BYTES: usize = 2 << 20;

/// A boundary between two records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The last record before this position.
    pub after: RecordKey,
    pub lsn: u64,
    /// The id of the next transaction.
    pub xid: u32,
    /// The catalog version at this position. The DDL of earlier records has at most this version, and the DDL of later
    /// records has a higher one.
    pub catalog_version: u64,
}

/// The id, time and LSNs of one transaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub xid: u32,
    /// The commit time as a `timestamptz`.
    pub time: i64,
    pub first: Lsn,
    pub commit: Lsn,
    pub end: Lsn,
}

impl Position {
    pub(super) const FIRST: Position =
        Position { after: RecordKey { commit: 0, id: [0; 16] }, lsn: 1 << 24, xid: 1000, catalog_version: 0 };

    /// The header of the record that follows this position.
    pub(super) fn header_of(self, record: &Record) -> Header {
        let (first, end) = (self.lsn + FIRST_ENTRY_OFFSET, self.advanced_past(record).lsn);
        Header {
            xid: self.xid,
            time: record.time,
            first: Lsn(first),
            commit: Lsn(first + record.size()),
            end: Lsn(end),
        }
    }

    /// The position after `record`, which must be the next record. The catalog version is not updated.
    pub(super) fn advanced_past(self, record: &Record) -> Position {
        let (lsn, xid) = (self.lsn + record.size() + RECORD_OVERHEAD, self.xid.checked_add(1).unwrap_or(FIRST_XID));
        Position { after: record.key, lsn, xid, ..self }
    }
}

/// The row [`SystemRow::feed_head`]. A transaction locks it to create a replication slot, advance `floor` or stop
/// capturing changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    /// The [history](crate::storage::History::history_id) that the positions belong to.
    pub history: u64,
    /// A position that was recently the end of the feed.
    pub position: Position,
    /// When `position` was determined, in Unix seconds.
    pub time: i64,
    /// The records before this position may have been removed.
    pub floor: Position,
}

impl Head {
    pub(super) async fn read(mode: ReadMode, transaction: &mut dyn Transaction) -> Result<Option<Head>, Error> {
        SystemRow::feed_head().read(mode, transaction).await
    }

    pub(super) async fn write(self, transaction: &mut dyn Transaction) -> Result<(), Error> {
        SystemRow::feed_head().write(Some(encode(&self)), transaction).await
    }
}

pub(super) fn scan_of(placement: Placement, range: Range<Bytes>) -> Scan {
    Scan { range, ordered: true, ..Scan::of_prefix(placement, vec![0]) }
}

/// The first records of a scan, and whether the scan is complete.
pub(super) async fn read_records(snapshot: &dyn HistoricalSnapshot, scan: Scan) -> Result<(Vec<Record>, bool), Error> {
    let (mut transaction, mut pages, mut records, mut bytes) = (snapshot.begin(), scan.pages(), Vec::new(), 0);
    while bytes < READ_BYTES
        && let Some(rows) = pages.next(&mut *transaction).await?
    {
        for row in rows {
            bytes += size_of::<Record>() + row.value.len();
            records.push(Record::decode(&row.key, row.value)?);
        }
    }
    Ok((records, pages.is_done()))
}

impl Feed {
    /// The stored head, and the database's current [history id](crate::storage::History::history_id).
    pub(super) async fn stored_head(&self) -> Result<(Option<Head>, u64), Error> {
        let mut transaction = self.begin_reading()?;
        let history = self.database.history().history_id(&*current_catalog(&mut *transaction).await?)?;
        let head = Head::read(ReadMode::Validated, &mut *transaction).await?;
        transaction.commit().await.map(|()| (head, history))
    }

    /// Whether all records after a position still existed when the call began.
    pub(super) async fn retains(&self, position: Position) -> Result<bool, Error> {
        let mut transaction = self.begin_reading()?;
        let head = Head::read(ReadMode::Validated, &mut *transaction).await?;
        transaction.commit().await.map(|()| head.is_some_and(|head| head.floor.after <= position.after))
    }

    /// The head for the current history id. If the stored head is missing or has another id, stores a new one.
    pub(super) async fn head(&self) -> Result<Head, Error> {
        let (stored, history) = self.stored_head().await?;
        let now = self.timer.now().timestamp();
        let position = match stored {
            Some(head) if head.history == history => return Ok(head),
            Some(Head { position, time, .. }) => {
                let snapshot = self.snapshot().await?;
                let scan = Scan { reverse: true, ..scan_of(Placement::AllSlots, position.after.keys_after()) };
                let newest =
                    read_records(&*snapshot, scan).await?.0.first().map_or(position.after, |record| record.key);
                let lsn = position.lsn + (now.abs_diff(time) + 60) * BYTES_PER_SECOND_MAX;
                Position { after: newest, lsn, xid: position.xid, catalog_version: snapshot.catalog().version() }
            }
            None => Position::FIRST,
        };
        let (head, mut transaction) = (Head { history, position, time: now, floor: position }, self.begin()?);
        if Head::read(ReadMode::EXCLUSIVE, &mut *transaction).await? != stored {
            return Err(Error::serialization_failure("the change feed was started by a concurrent transaction"));
        }
        head.write(&mut *transaction).await?;
        transaction.commit().await.map(|()| head)
    }

    /// The end of the feed at an epoch, or the head's position if that is later.
    pub(super) async fn end_at(&self, head: &Head, snapshot: &dyn HistoricalSnapshot) -> Result<Position, Error> {
        let (mut position, mut is_complete, catalog) = (head.position, false, snapshot.catalog());
        while !is_complete {
            let records;
            (records, is_complete) =
                read_records(snapshot, scan_of(Placement::AllSlots, position.after.keys_after())).await?;
            position = records.iter().fold(position, Position::advanced_past);
        }
        if self.database.history().history_id(&catalog)? != head.history || !self.retains(head.position).await? {
            return Err(Error::new(SqlState::SNAPSHOT_TOO_OLD, "the change feed has moved on while it was read"));
        }
        Ok(Position { catalog_version: position.catalog_version.max(catalog.version()), ..position })
    }

    /// Creates an epoch. Returns the head, the end of the feed at that epoch, and the epoch's snapshot.
    pub(super) async fn end_now(&self) -> Result<(Head, Position, Arc<dyn HistoricalSnapshot>), Error> {
        let head = self.head().await?;
        let snapshot = self.snapshot().await?;
        Ok((head, self.end_at(&head, &*snapshot).await?, snapshot))
    }

    /// A position that the feed had a few seconds ago. `None` if no replication slot was ever created.
    pub(super) async fn recent_position(&self) -> Result<Option<Lsn>, Error> {
        let stored = if self.is_available() { self.with_retries(|| self.stored_head()).await?.0 } else { None };
        Ok(stored.map(|head| Lsn(head.position.lsn)))
    }

    /// `pg_current_wal_lsn()`: a position after all transactions that committed before the call.
    pub(crate) async fn current_position(&self) -> Result<Lsn, Error> {
        match self.recent_position().await? {
            Some(_) => Ok(Lsn(self.with_retries(|| self.end_now()).await?.1.lsn)),
            None => Ok(Lsn(Position::FIRST.lsn)),
        }
    }
}
