//! Moves a mark's images to disk so that their keys can be staged, and reads as of such a mark.
//!
//! A replica set keeps only the newest staged write of a key. A spilled image therefore holds the transaction's own
//! value at the mark, which is fetched from the set if it was already staged. If the transaction had not written the
//! key, the image only records that. The committed value then depends on the reader's snapshot, and is read when
//! needed.
//!
//! An image is spilled before any later write of its key is staged, and a key's first image is never replaced.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use quorate_spill::{SpillMap, SpillPage};

use super::{Mark, accounted_bytes};
use crate::clock::Timestamp;
use crate::coordinator::error::TxnError;
use crate::coordinator::transaction::batch::{covered, end_page_at};
use crate::coordinator::transaction::lock::LockResponse;
use crate::coordinator::transaction::read::{SetRequest, value_of};
use crate::coordinator::transaction::{LockParams, Page, ReadView, ScanRange, SetReads, SetResults, Transaction};
use crate::coordinator::writes::overlay;
use crate::protocol::stamped::is_unstamped;
use crate::protocol::{LockMode, ReadOp, next_key};

/// The most keys whose staged values are fetched with one request.
const FETCHED_KEYS_MAX: usize = 4096;
/// Images are written to disk once they add up to this many bytes.
const BATCH_BYTES: usize = 8 << 20;

/// The transaction's own write of a key at the mark, if it had one. `Some(None)` is a deletion.
type OwnWrite = Option<Option<Bytes>>;

fn encode(own: &OwnWrite) -> Vec<u8> {
    match own {
        None => Vec::new(),
        Some(None) => vec![0],
        Some(Some(value)) => [&[1][..], &value[..]].concat(),
    }
}

fn decode(image: &Bytes) -> OwnWrite {
    image.first().map(|has_value| (*has_value == 1).then(|| image.slice(1..)))
}

pub(super) fn unreadable(error: io::Error) -> TxnError {
    TxnError::Limit(format!("cannot read a table as of the start of the statement: {error}"))
}

impl Mark {
    /// Moves these images from memory to disk.
    fn spill(&mut self, part_id: usize, encoded: &[(Bytes, Vec<u8>)]) -> io::Result<()> {
        let (map, space) = (self.spilled.entry(part_id).or_default(), &self.space);
        quorate_budget::run_blocking(|| map.extend(space, encoded))?;
        let images = self.images.entry(part_id).or_default();
        for (key, _) in encoded {
            self.bytes -= images.remove(key).map_or(0, |image| accounted_bytes(key, &image));
        }
        Ok(())
    }
}

impl Transaction {
    /// Spills the images of all keys that could otherwise be staged. A mark for which that fails is lost.
    pub(in crate::coordinator::transaction) async fn spill_images(&mut self) -> Result<(), TxnError> {
        self.await_staging().await?;
        for position in 0..self.marks.len() {
            for part_id in 0..self.parts.len() {
                if let Err(cause) = self.spill_images_of(position, part_id).await? {
                    let limit = self.shared.config.transaction_memory;
                    self.marks[position].lose(format!(
                        "its changes exceed transaction_memory ({limit} bytes) or the free memory, and {cause}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The inner error is the reason why the images cannot be spilled.
    async fn spill_images_of(&mut self, position: usize, part_id: usize) -> Result<Result<(), String>, TxnError> {
        let part = &self.parts[part_id];
        let images = self.marks[position].images.get(&part_id).into_iter().flatten();
        let stageable = images.filter(|(key, _)| !part.writes.is_pinned(key) && !is_unstamped(key));
        let may_be_staged = |key| part.staged_keys.as_ref().is_some_and(|staged| staged.contains(key));
        // `None` stands for a write that only the replica set knows.
        let known = stageable.map(|(key, image)| {
            (key.clone(), (image.buffered.is_some() || !may_be_staged(key)).then(|| image.buffered.clone()))
        });
        let known = Vec::from_iter(known);
        let unknown = Vec::from_iter(known.iter().filter(|(_, own)| own.is_none()).map(|(key, _)| key.clone()));
        if !unknown.is_empty() && !self.options.lock_sessions {
            return Ok(Err("the grid's upgrade is not finalized".into()));
        }
        let (mut unfetched, mut fetched) = (&unknown[..], Vec::new().into_iter());
        let (mut batch, mut bytes, count) = (Vec::new(), 0, known.len());
        for (done, (key, own)) in (1..).zip(known) {
            if own.is_none() && fetched.len() == 0 {
                fetched =
                    self.fetch_staged(part_id, &unfetched[..unfetched.len().min(FETCHED_KEYS_MAX)]).await?.into_iter();
                unfetched = &unfetched[fetched.len()..];
            }
            let image = encode(&own.or_else(|| fetched.next()).expect("a response has at least one row"));
            bytes += key.len() + image.len();
            batch.push((key, image));
            if bytes >= BATCH_BYTES || done == count {
                if let Err(error) = self.marks[position].spill(part_id, &batch) {
                    return Ok(Err(format!("cannot spill to disk ({error})")));
                }
                (batch, bytes) = (Vec::new(), 0);
            }
        }
        Ok(Ok(()))
    }

    /// The transaction's staged writes of as many leading keys as fit into one response.
    async fn fetch_staged(&mut self, part_id: usize, keys: &[Bytes]) -> Result<Vec<OwnWrite>, TxnError> {
        // A probe has a quorum check. A deposed leader might lack the staged writes.
        let params = LockParams { mode: LockMode::Probe, ..LockParams::default() };
        let reply = self.wait_for_lock(part_id, |wait_policy| params.request(wait_policy, keys, None)).await?;
        let rows = LockResponse::from_reply(reply, keys.len())?.rows.into_iter();
        // A key without any version has no commit timestamp either, and reads like a staged deletion.
        let own = rows.map(|row| row.map(|row| (row.committed_at == Timestamp::ZERO).then_some(row.value)));
        own.collect::<Option<_>>().ok_or_else(|| TxnError::Fatal("a probe has skipped a key".into()))
    }

    fn spilled_images(&self) -> Option<&BTreeMap<usize, SpillMap>> {
        let number = self.read_mark?;
        self.marks.iter().find(|mark| mark.number == number).map(|mark| &mark.spilled)
    }

    /// Whether the mark in effect has spilled images.
    pub(in crate::coordinator::transaction) fn reads_spilled_images(&self) -> bool {
        self.spilled_images().is_some_and(|spilled| !spilled.is_empty())
    }

    /// Reads a batch with the newest staged writes, and then replaces those that have a spilled image.
    pub(in crate::coordinator::transaction) async fn read_with_spilled_images(
        &mut self,
        mut view: Option<&mut ReadView>,
        batch: &[SetReads],
        intent_wait_ms: Option<u32>,
    ) -> Result<Vec<SetResults>, TxnError> {
        let (mut batch, mut images) = (batch.to_vec(), Vec::new());
        for reads in &mut batch {
            let part_id = self.part(reads.set);
            let pages = reads.ranges.iter_mut().map(|range| self.clip_to_images(part_id, range));
            images.push(pages.collect::<Result<Vec<_>, _>>()?);
        }
        let mut all = self.read_sets_of_batch(view.as_deref_mut(), &batch, intent_wait_ms).await?;
        for ((reads, results), images) in batch.iter().zip(&mut all).zip(images) {
            let part_id = self.part(reads.set);
            self.restore_values(view.as_deref_mut(), part_id, &reads.keys, &mut results.values).await?;
            for ((range, page), images) in reads.ranges.iter().zip(&mut results.pages).zip(images) {
                if page.output.is_none() {
                    self.restore_rows(view.as_deref_mut(), part_id, range, page, images.entries).await?;
                }
                if page.resume.is_none() && !matches!(page.output, Some(Err(_))) {
                    page.resume = images.resume;
                }
            }
        }
        Ok(all)
    }

    /// Returns the first spilled images of a range, and shortens the range to the part that they cover.
    fn clip_to_images(&self, part_id: usize, range: &mut ScanRange) -> Result<SpillPage, TxnError> {
        let is_join = range.pushdown.as_ref().is_some_and(|pushdown| pushdown.joined.is_some());
        let Some(map) = self.spilled_images().and_then(|spilled| spilled.get(&part_id)).filter(|_| !is_join) else {
            return Ok(SpillPage::default());
        };
        let images = map.page(&range.start..&range.end, range.reverse).map_err(unreadable)?;
        if let Some(edge) = &images.resume {
            (if range.reverse { &mut range.start } else { &mut range.end }).clone_from(edge);
        }
        Ok(images)
    }

    async fn restore_values(
        &mut self,
        view: Option<&mut ReadView>,
        part_id: usize,
        keys: &[Bytes],
        values: &mut [Option<Bytes>],
    ) -> Result<(), TxnError> {
        let Some(map) = self.spilled_images().and_then(|spilled| spilled.get(&part_id)) else { return Ok(()) };
        let (mut unwritten, mut targets) = (Vec::new(), Vec::new());
        for (key, value) in keys.iter().zip(values) {
            match map.get(key).map_err(unreadable)?.as_ref().map(decode) {
                None => {}
                Some(Some(own)) => *value = own,
                Some(None) => {
                    unwritten.push(key.clone());
                    targets.push(value);
                }
            }
        }
        let committed = self.read_committed(view, part_id, &unwritten, unwritten.len()).await?;
        targets.into_iter().zip(committed).for_each(|(target, value)| *target = value);
        Ok(())
    }

    /// Ends the page early if the committed rows do not fit into one response.
    async fn restore_rows(
        &mut self,
        view: Option<&mut ReadView>,
        part_id: usize,
        range: &ScanRange,
        page: &mut Page,
        images: BTreeMap<Bytes, Bytes>,
    ) -> Result<(), TxnError> {
        let (start, end) = covered(range, page.resume.as_ref());
        let (mut rows, mut unwritten) = (BTreeMap::new(), Vec::new());
        for (key, image) in images.into_iter().filter(|(key, _)| (start..end).contains(&key)) {
            match decode(&image) {
                Some(own) => _ = rows.insert(key, own),
                None => unwritten.push(key),
            }
        }
        if range.reverse {
            unwritten.reverse();
        }
        let committed = self.read_committed(view, part_id, &unwritten, 1).await?;
        let unread = unwritten.get(committed.len()).cloned();
        rows.extend(unwritten.into_iter().zip(committed));
        page.rows = overlay(std::mem::take(&mut page.rows), rows.iter(), range.reverse);
        if let Some(key) = unread {
            end_page_at(if range.reverse { next_key(&key) } else { key }, range, page);
        }
        Ok(())
    }

    /// Reads at least `required` leading keys at the reader's snapshot, without the transaction's writes. The keys must
    /// already be in the read set.
    async fn read_committed(
        &mut self,
        view: Option<&mut ReadView>,
        part_id: usize,
        keys: &[Bytes],
        required: usize,
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let reads = Vec::from_iter(keys.iter().map(|key| ReadOp::Get { key: key.clone() }));
        let (reader, reader_part) = self.reader(view, part_id);
        let mut request = SetRequest::new(reader_part, &reads, required);
        request.skips_staged = true;
        reader.read_sets(std::slice::from_mut(&mut request)).await?;
        request.results.into_iter().map(value_of).collect()
    }
}
