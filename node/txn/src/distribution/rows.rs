//! Copying and deleting rows between two changes of the map, a few at a time.
//!
//! Rows are *listed* by reads that nobody validates, so that writers cannot make them fail. That is enough: whatever is written after the map has
//! named a target is written there too. What is copied is read again under locks, for which writers wait instead of failing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::mover::{Mover, Stored};
use super::{Extent, Phase, Schema};
use crate::coordinator::{Options, RetryCause, ScanRange, Transaction, TxnError};
use crate::protocol::SetId;

/// Bounds of a listed page. A writer that meets one of its rows waits until all of them are copied.
const PAGE_ROWS: u32 = 1024;
const PAGE_BYTES: u32 = 512 << 10;

/// How long the mover stays away from rows over which it has lost.
const GIVE_WAY: Duration = Duration::from_millis(10);
const GIVE_WAY_MAX: Duration = Duration::from_secs(2);

/// The mover loses every deadlock.
pub(super) fn youngest() -> Options {
    Options { age_of: Some(crate::protocol::BACKGROUND_AGE), ..Options::default() }
}

pub(super) fn pages((start, end): (Bytes, Bytes)) -> ScanRange {
    ScanRange { start, end, reverse: false, rows_max: PAGE_ROWS, bytes_max: PAGE_BYTES, program: None, condition: None }
}

/// Whether what has failed so may be done again as it is. All that a mover does can be done twice, but not by an outdated map.
fn may_repeat(schema: &dyn Schema, error: &TxnError) -> bool {
    match error {
        TxnError::Retry { key, .. } => *key != Some(schema.map_key()),
        other => matches!(other, TxnError::Unknown { .. }),
    }
}

/// Does some work until it has not lost to others, with ever longer pauses.
pub(super) async fn repeated<T, Work>(schema: &dyn Schema, work: impl Fn() -> Work) -> Result<T, TxnError>
where
    Work: Future<Output = Result<T, TxnError>>,
{
    let mut pause = GIVE_WAY;
    loop {
        match work().await {
            Err(error) if may_repeat(schema, &error) => tokio::time::sleep(pause).await,
            other => return other,
        }
        pause = (pause * 2).min(GIVE_WAY_MAX);
    }
}

/// A row as it was listed, and the set that is to get it.
struct Parcel {
    key: Bytes,
    listed: Option<Bytes>,
    to: SetId,
}

/// Goes through the rows of an extent in one set; each page is as it was at some moment after the call for it.
struct Listing<'a> {
    mover: &'a Mover<'a>,
    set: SetId,
    left: Option<ScanRange>,
}

impl Listing<'_> {
    async fn next(&mut self) -> Result<Option<Vec<(Bytes, Bytes)>>, TxnError> {
        let Some(range) = self.left.take() else { return Ok(None) };
        let page = repeated(self.mover.schema, || async {
            let mut reader = self.mover.coordinator.begin(Options::default());
            let page = reader.scan(self.set, &range).await?;
            reader.commit().await.map(|_| page)
        });
        let page = page.await?;
        self.left = page.resume.map(|start| ScanRange { start, ..range });
        Ok(Some(page.rows))
    }
}

fn each_with<'e>(sets: &[SetId], extents: &'e [Extent]) -> Vec<(SetId, &'e Extent)> {
    sets.iter().flat_map(|set| extents.iter().map(|extent| (*set, extent))).collect()
}

fn weight(parcels: &[Parcel]) -> u64 {
    parcels.iter().map(|parcel| parcel.key.len() + parcel.listed.as_ref().map_or(0, Bytes::len)).sum::<usize>() as u64
}

impl Mover<'_> {
    fn list(&self, set: SetId, extent: &Extent) -> Listing<'_> {
        Listing { mover: self, set, left: Some(pages((extent.start.clone(), extent.end.clone()))) }
    }

    /// Brings the rows that every set has to the members that are filling, and deletes there what the others have not.
    pub(super) async fn fill(&self, stored: &Stored) -> Result<(), TxnError> {
        let (from, mut extents) = (stored.source, self.schema.extents(&stored.catalog)?);
        extents.retain(|extent| extent.slot_of.is_none());
        let filling = stored.map.members.iter().filter(|(_, member)| member.filling);
        let filling: Vec<SetId> = filling.map(|(set, _)| *set).collect();
        for (to, extent) in each_with(&filling, &extents) {
            self.overseer.phase(Phase::Copying);
            for listed_at in [to, from] {
                let mut listing = self.list(listed_at, extent);
                while let Some(page) = listing.next().await? {
                    let keys: Vec<Bytes> = page.into_iter().map(|(key, _)| key).collect();
                    let rows = self.look(from, &keys).await?;
                    let parcels = keys.into_iter().zip(rows).map(|(key, listed)| Parcel { key, listed, to }).collect();
                    let parcels = self.lacking(parcels).await?;
                    self.send(stored, from, &parcels).await?;
                    self.overseer.pace(0, weight(&parcels)).await;
                }
            }
        }
        Ok(())
    }

    /// Copies the rows of all slots that have a target. Unless those `are_new`, somebody may have done a part of it.
    pub(super) async fn copy(&self, stored: &Stored, are_new: bool) -> Result<(), TxnError> {
        let (map, extents) = (&stored.map, self.schema.extents(&stored.catalog)?);
        let (sources, mut counted) = (Vec::from_iter(map.sources()), 0);
        for counts in [true, false] {
            self.overseer.phase(if counts { Phase::Counting(0) } else { Phase::Copying });
            for (from, extent) in each_with(&sources, &extents) {
                let Some(slot_of) = &extent.slot_of else { continue };
                let mut listing = self.list(from, extent);
                while let Some(page) = listing.next().await? {
                    let mut parcels = Vec::new();
                    for (key, value) in page {
                        let slot = slot_of(&key, &value)?;
                        let to = map.target(slot).filter(|_| map.owner(slot) == from);
                        parcels.extend(to.map(|to| Parcel { key, listed: Some(value), to }));
                    }
                    let rows = parcels.len() as u64;
                    if counts {
                        counted += rows;
                        self.overseer.phase(Phase::Counting(counted));
                        continue;
                    }
                    let parcels = if are_new { parcels } else { self.lacking(parcels).await? };
                    self.send(stored, from, &parcels).await?;
                    self.overseer.pace(rows, weight(&parcels)).await;
                }
            }
        }
        Ok(())
    }

    /// Deletes the rows of slots that a set does not own. Nobody writes those, as there are no targets.
    pub(super) async fn purge(&self, stored: &Stored, set: SetId) -> Result<(), TxnError> {
        self.overseer.phase(Phase::Purging);
        for extent in &self.schema.extents(&stored.catalog)? {
            let (Some(slot_of), false) = (&extent.slot_of, self.breaks.purge) else { continue };
            let mut listing = self.list(set, extent);
            while let Some(page) = listing.next().await? {
                let mut strays = Vec::new();
                for (key, value) in page {
                    if stored.map.owner(slot_of(&key, &value)?) != set {
                        strays.push(key);
                    }
                }
                if !strays.is_empty() {
                    repeated(self.schema, || self.delete(stored, set, &strays)).await?;
                }
                self.overseer.pace(strays.len() as u64, 0).await;
            }
        }
        Ok(())
    }

    async fn delete(&self, stored: &Stored, set: SetId, keys: &[Bytes]) -> Result<(), TxnError> {
        let mut txn = self.coordinator.begin(youngest());
        for key in keys {
            txn.put(set, key.clone(), None, false).await?;
        }
        self.commit(txn, stored, if stored.map.members.contains_key(&set) { set } else { stored.source }).await
    }

    /// What a set has under some keys, at no particular moment.
    async fn look(&self, set: SetId, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, TxnError> {
        let rows = repeated(self.schema, || async {
            let mut reader = self.coordinator.begin(Options::default());
            let rows = reader.get(set, keys).await?;
            reader.commit().await.map(|_| rows)
        });
        rows.await
    }

    /// Those that their sets do not have as they were listed. A row that is alike in both places stays so, since writers write both.
    async fn lacking(&self, parcels: Vec<Parcel>) -> Result<Vec<Parcel>, TxnError> {
        let mut by_set: BTreeMap<SetId, Vec<Parcel>> = BTreeMap::new();
        parcels.into_iter().for_each(|parcel| by_set.entry(parcel.to).or_default().push(parcel));
        let mut lacking = Vec::new();
        for (set, parcels) in by_set {
            let keys: Vec<Bytes> = parcels.iter().map(|parcel| parcel.key.clone()).collect();
            let pairs = parcels.into_iter().zip(self.look(set, &keys).await?);
            lacking.extend(pairs.filter(|(parcel, there)| parcel.listed != *there).map(|(parcel, _)| parcel));
        }
        Ok(lacking)
    }

    /// Copies what is under their keys now: in one transaction, or in smaller ones as long as it loses to writers.
    async fn send(&self, stored: &Stored, from: SetId, mut parcels: &[Parcel]) -> Result<(), TxnError> {
        let mut at_once = parcels.len();
        while !parcels.is_empty() {
            let (some, rest) = parcels.split_at(at_once.min(parcels.len()));
            match self.send_at_once(stored, from, some).await {
                Ok(()) => (parcels, at_once) = (rest, at_once * 2),
                Err(error) if may_repeat(self.schema, &error) => {
                    at_once = some.len().div_ceil(4);
                    tokio::time::sleep(GIVE_WAY).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn send_at_once(&self, stored: &Stored, from: SetId, parcels: &[Parcel]) -> Result<(), TxnError> {
        let mut txn = self.coordinator.begin(youngest());
        let keys: Vec<Bytes> = parcels.iter().map(|parcel| parcel.key.clone()).collect();
        let rows = match self.breaks.copy {
            true => parcels.iter().map(|parcel| parcel.listed.clone()).collect(),
            false => {
                // One alone first, as in a change of the map.
                txn.lock_get(from, &keys[..1]).await?;
                txn.lock_get(from, &keys).await?
            }
        };
        for (parcel, row) in parcels.iter().zip(rows) {
            txn.put(parcel.to, parcel.key.clone(), row, false).await?;
        }
        self.commit(txn, stored, from).await
    }

    /// Commits if the map is still the one by which the rows were chosen; it is read at `set`.
    async fn commit(&self, mut txn: Transaction, stored: &Stored, set: SetId) -> Result<(), TxnError> {
        let key = self.schema.map_key();
        if !self.breaks.fence && txn.get(set, std::slice::from_ref(&key)).await?[0].as_ref() != stored.catalog.get(&key)
        {
            return Err(TxnError::Retry { cause: RetryCause::Conflict, key: Some(key), with: None });
        }
        txn.commit().await.map(drop)
    }
}
