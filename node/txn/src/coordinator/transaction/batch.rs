//! Batched reads: keys and ranges of several replica sets, with one request per set and all sets in parallel.
//!
//! All results of a batch are read at one snapshot. Every key and every part of a range that was read is recorded for
//! validation, whether or not it had rows.

use bytes::Bytes;

use super::read::{SetRequest, value_of};
use super::{Page, ReadView, ScanPushdown, ScanRange, Transaction};
use crate::coordinator::error::TxnError;
use crate::protocol::{JoinRead, PredicateRead, ReadOp, ReadResult, SetId, is_system_key, next_key};

/// A page may always have this many buffered rows.
const OWN_ROWS_MIN: u32 = 64;

/// The reads of a batch that go to one replica set.
#[derive(Clone, Debug, Default)]
pub struct SetReads {
    /// The replica set. A batch names each set at most once.
    pub set: SetId,
    /// Keys to read.
    pub keys: Vec<Bytes>,
    /// Ranges to read the first page of.
    pub ranges: Vec<ScanRange>,
}

/// The response to [`SetReads`], including the transaction's own writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetResults {
    /// One value for each key.
    pub values: Vec<Option<Bytes>>,
    /// One page for each range that was read, in order. The first range is always read. The remaining ranges did not
    /// fit into the response ([`crate::protocol::RESPONSE_BYTES_MAX`]) and were not read.
    pub pages: Vec<Page>,
}

impl Transaction {
    /// Reads a batch at the snapshot, or in one of the transaction's read views. There is one result for each set, in
    /// the same order. If there is no snapshot yet, the first set issues it.
    pub async fn read_batch(
        &mut self,
        view: Option<&mut ReadView>,
        batch: &[SetReads],
    ) -> Result<Vec<SetResults>, TxnError> {
        self.read_batch_with_timeout(view, batch, None).await
    }

    /// As `read_batch`, with a limit on the wait for write intents (see [`SetRequest::intent_wait_ms`]).
    pub(super) async fn read_batch_with_timeout(
        &mut self,
        view: Option<&mut ReadView>,
        batch: &[SetReads],
        intent_wait_ms: Option<u32>,
    ) -> Result<Vec<SetResults>, TxnError> {
        if self.reads_spilled_images() {
            return Box::pin(self.read_with_spilled_images(view, batch, intent_wait_ms)).await;
        }
        self.read_sets_of_batch(view, batch, intent_wait_ms).await
    }

    /// Reads a batch, and applies the buffered writes and the images in memory.
    pub(super) async fn read_sets_of_batch(
        &mut self,
        mut view: Option<&mut ReadView>,
        batch: &[SetReads],
        intent_wait_ms: Option<u32>,
    ) -> Result<Vec<SetResults>, TxnError> {
        self.check_usable()?;
        self.check_mark(
            batch.iter().flat_map(|reads| reads.keys.iter().chain(reads.ranges.iter().map(|it| &it.start))),
        )?;
        let parts: Vec<usize> = batch.iter().map(|reads| self.part(reads.set)).collect();
        let ops: Vec<Vec<ReadOp>> =
            batch.iter().zip(&parts).map(|(reads, part_id)| self.read_ops(*part_id, reads)).collect();
        if self.staging.is_some() && ops.iter().zip(&parts).any(|(ops, part_id)| self.parts[*part_id].has_staged(ops)) {
            Box::pin(self.await_staging()).await?;
        }
        let mut requests = Vec::with_capacity(batch.len());
        for (ops, part_id) in ops.iter().zip(&parts).filter(|(ops, _)| !ops.is_empty()) {
            let gets = ops.iter().take_while(|op| matches!(op, ReadOp::Get { .. })).count();
            let (_, reader_part) = self.reader(view.as_deref_mut(), *part_id);
            let mut request = SetRequest::new(reader_part, ops, ops.len().min(gets + 1));
            request.intent_wait_ms = intent_wait_ms;
            requests.push(request);
        }
        if let Some(part_id) = parts.first().filter(|_| !requests.is_empty()) {
            self.reader(view.as_deref_mut(), *part_id).0.read_sets(&mut requests).await?;
        }
        let (mut requests, mut all) = (requests.into_iter(), Vec::with_capacity(batch.len()));
        for ((reads, part_id), ops) in batch.iter().zip(parts).zip(&ops) {
            let request = if ops.is_empty() { None } else { requests.next() };
            let results = request.map(|request| request.results).unwrap_or_default();
            all.push(self.record_results(view.as_deref_mut(), part_id, reads, results)?);
        }
        Ok(all)
    }

    /// Shortens a range with a pushdown plan to the part before the transaction's next buffered write, so that the plan
    /// can run there. Returns the resume key for the rest. A range that begins with such a write stays as it is.
    pub fn end_before_own_write(&mut self, set: SetId, range: &mut ScanRange) -> Option<Bytes> {
        let part_id = self.part(set);
        if range.pushdown.as_ref().is_none_or(|pushdown| pushdown.joined.is_some()) || range.start >= range.end {
            return None;
        }
        let own = || self.parts[part_id].writes.range(&range.start, &range.end).map(|(key, _)| key);
        let edge = if range.reverse { next_key(own().next_back()?) } else { own().next()?.clone() };
        let (near, far) = if range.reverse { (&range.end, &mut range.start) } else { (&range.start, &mut range.end) };
        if edge == near {
            return None;
        }
        far.clone_from(&edge);
        Some(edge)
    }

    /// The reads that the write buffer cannot answer: keys first, then ranges.
    fn read_ops(&self, part_id: usize, reads: &SetReads) -> Vec<ReadOp> {
        let gets = reads
            .keys
            .iter()
            .filter(|key| self.own_write(part_id, key).is_none())
            .map(|key| ReadOp::Get { key: key.clone() });
        let ranges = reads.ranges.iter().filter(|range| range.start < range.end);
        gets.chain(ranges.map(|range| self.scan_op(part_id, range))).collect()
    }

    pub(super) fn scan_op(&self, part_id: usize, range: &ScanRange) -> ReadOp {
        let (start, end, reverse) = (range.start.clone(), range.end.clone(), range.reverse);
        let (rows_max, bytes_max, pushdown) = match &range.pushdown {
            Some(ScanPushdown { plan, rows_max, bytes_max, joined: Some(joined) }) => {
                let (rows_max, bytes_max, plan) = (*rows_max.max(&1), *bytes_max, plan.clone());
                let joined = joined.iter().map(|it| (it.start.clone(), it.end.clone())).collect();
                return ReadOp::Join(Box::new(JoinRead { start, end, rows_max, bytes_max, plan, joined }));
            }
            // A pushdown plan runs only over stored rows, so it cannot be used where the transaction has written.
            Some(pushdown) if !self.parts[part_id].has_written_in(&start, &end) => {
                (pushdown.rows_max, pushdown.bytes_max, Some(pushdown.plan.clone()))
            }
            _ => (range.rows_max, range.bytes_max, None),
        };
        ReadOp::Scan { start, end, reverse, rows_max: rows_max.max(1), bytes_max, pushdown }
    }

    /// Records the spans that the results of [`Self::read_ops`] cover, and overlays the buffered writes.
    fn record_results(
        &mut self,
        mut view: Option<&mut ReadView>,
        part_id: usize,
        reads: &SetReads,
        results: Vec<ReadResult>,
    ) -> Result<SetResults, TxnError> {
        let (mut results, mut found) = (results.into_iter(), SetResults::default());
        for key in &reads.keys {
            if let Some(own) = self.own_write(part_id, key) {
                found.values.push(own.clone());
                continue;
            }
            let value = value_of(results.next().ok_or_else(|| TxnError::Fatal("a read was answered in part".into()))?)?;
            let (reader, reader_part) = self.reader(view.as_deref_mut(), part_id);
            reader.record_key(reader_part, key.clone(), value.is_some());
            found.values.push(value);
        }
        for range in &reads.ranges {
            if range.start >= range.end {
                found.pages.push(Page::default());
                continue;
            }
            let Some(result) = results.next() else { break };
            let (reader, reader_part) = self.reader(view.as_deref_mut(), part_id);
            let mut page = reader.record_page(reader_part, range, result)?;
            if page.output.is_none() {
                let (start, end) = covered(range, page.resume.as_ref());
                // Below a read mark, the rows that count are not those of the buffer.
                if start < end && self.read_images(part_id).is_none() {
                    let edge = own_rows_edge(self.parts[part_id].writes.range(start, end), range);
                    edge.into_iter().for_each(|edge| end_page_at(edge, range, &mut page));
                }
                let (start, end) = covered(range, page.resume.as_ref());
                page.rows = self.overlay_own_writes(part_id, page.rows, (start, end), range.reverse);
            }
            found.pages.push(page);
        }
        Ok(found)
    }

    fn record_page(&mut self, part_id: usize, range: &ScanRange, result: ReadResult) -> Result<Page, TxnError> {
        let (examined, page) = match result {
            ReadResult::Page { rows, resume } => (rows.len() as u64, Page { rows, output: None, resume }),
            ReadResult::Output { result, resume, examined } => {
                (examined.into(), Page { rows: Vec::new(), output: Some(result), resume })
            }
            other => return Err(TxnError::Fatal(format!("a page was expected, {other:?} came"))),
        };
        let ((start, end), spans) = (covered(range, page.resume.as_ref()), &mut self.parts[part_id].read_set);
        let joined = range.pushdown.iter().flat_map(|pushdown| pushdown.joined.iter().flatten());
        let joined = joined.map(|it| (&it.start, &it.end, &it.predicate));
        for (start, end, predicate) in joined.chain([(start, end, &range.predicate)]) {
            let (start, end) = (start.clone(), end.clone());
            match predicate.clone().filter(|_| self.options.detects_deadlocks) {
                Some(predicate) => spans.add_predicate_read(PredicateRead { start, end, predicate }),
                None => spans.add_range(start, end),
            }
        }
        if !is_system_key(start) {
            self.rows_read += examined;
        }
        Ok(page)
    }
}

/// The bounds of the part of a range that a page covers.
pub(super) fn covered<'a>(range: &'a ScanRange, resume: Option<&'a Bytes>) -> (&'a Bytes, &'a Bytes) {
    match resume {
        None => (&range.start, &range.end),
        Some(resume) if range.reverse => (resume, &range.end),
        Some(resume) => (&range.start, resume),
    }
}

/// The key at which a page must end so that it gets no more of the buffered writes `own` than were asked for. Otherwise
/// reading the first row of a range would take as long as reading all that the transaction has written there.
fn own_rows_edge<'w>(
    own: impl DoubleEndedIterator<Item = (&'w Bytes, &'w Option<Bytes>)>,
    range: &ScanRange,
) -> Option<Bytes> {
    let (mut rows, most) = (own.filter(|(_, value)| value.is_some()), range.rows_max.max(OWN_ROWS_MIN) as usize);
    (if range.reverse { rows.nth_back(most) } else { rows.nth(most) }).map(|(key, _)| key.clone())
}

pub(super) fn end_page_at(edge: Bytes, range: &ScanRange, page: &mut Page) {
    page.rows.retain(|(key, _)| (*key >= edge) == range.reverse);
    page.resume = Some(edge);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::coordinator::writes::overlay;
    use crate::rng::Rng;

    #[test]
    fn pages_over_many_buffered_rows_stay_short_and_lose_none() {
        let key = |n: u16| Bytes::from(n.to_be_bytes().to_vec());
        for seed in 0..50 {
            let rng = Rng::new(seed);
            let stored = Vec::from_iter((0..900).filter(|_| rng.chance(3)).map(|n| (key(n), Bytes::new())));
            let written = (0..900).filter(|_| rng.chance(60)).map(|n| (key(n), rng.chance(80).then(|| key(n))));
            let (own, reverse) = (BTreeMap::from_iter(written), rng.chance(50));
            let read = |range: &ScanRange| {
                let mut rows = stored.clone();
                rows.retain(|(key, _)| (&range.start..&range.end).contains(&key));
                if reverse { rows.into_iter().rev().collect() } else { rows }
            };
            let (start, end, pushdown, predicate) = (key(0), key(900), None, None);
            let mut range = ScanRange { start, end, reverse, rows_max: 1, bytes_max: 1, pushdown, predicate };
            let (expected, mut found) = (overlay(read(&range), own.iter(), reverse), Vec::new());
            loop {
                let mut page = Page { rows: read(&range), output: None, resume: None };
                if let Some(edge) = own_rows_edge(own.range::<Bytes, _>(&range.start..&range.end), &range) {
                    end_page_at(edge, &range, &mut page);
                }
                let (start, end) = covered(&range, page.resume.as_ref());
                let rows = overlay(page.rows, own.range::<Bytes, _>(start..end), reverse);
                assert!(rows.len() < 2 * OWN_ROWS_MIN as usize, "seed {seed}");
                found.extend(rows);
                let Some(resume) = page.resume else { break };
                *(if reverse { &mut range.end } else { &mut range.start }) = resume;
            }
            assert_eq!(found, expected, "seed {seed}");
        }
    }
}
