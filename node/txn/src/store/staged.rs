//! Reads the staged writes of transactions that have not ended.
//!
//! Such a write is either in the column family `staged` or in an open [load](super::loads). A key can move only from a
//! load to `staged`, when its transaction writes it again. So the loads are read first, and `staged` wins.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::kv::{Family, KeyRange};
use super::page::{Page, resume_after};
use super::{Store, StoreError, record};
use crate::protocol::{Span, TxnId};

/// A page ends after this many entries of other transactions. Otherwise each page would scan all remaining ones.
pub(crate) const FOREIGN_STAGED_MAX: usize = 2048;

/// A search gives up after this many other rows between the files of a load, because its caller may hold the state's
/// mutex. The caller then waits or fails as if it had met the load.
const FOREIGN_LOADED_MAX: usize = 16 << 10;

/// A transaction's own staged writes in scan order, and the key from which they are unknown.
#[derive(Default)]
pub(super) struct StagedPage {
    pub(super) rows: Vec<(Bytes, Option<Bytes>)>,
    pub(super) resume: Option<Bytes>,
    bytes: usize,
    foreign: usize,
}

impl StagedPage {
    /// Adds the transaction's `own` write of a key, or counts an entry of another transaction.
    fn push(&mut self, key: &[u8], own: Option<Option<&[u8]>>, limits: &Page<'_>) -> ControlFlow<()> {
        match own {
            Some(value) => {
                self.bytes += key.len() + value.map_or(0, <[u8]>::len);
                self.rows.push((Bytes::copy_from_slice(key), value.map(Bytes::copy_from_slice)));
            }
            None => self.foreign += 1,
        }
        if self.rows.len() < limits.rows_max && self.bytes < limits.bytes_max && self.foreign < FOREIGN_STAGED_MAX {
            return ControlFlow::Continue(());
        }
        self.resume = Some(resume_after(key, limits.reverse));
        ControlFlow::Break(())
    }

    /// The writes of both pages, as far as both reach. `self` wins if both have a key.
    fn merge(mut self, other: StagedPage, reverse: bool) -> StagedPage {
        let order = |a: &Bytes, b: &Bytes| -> Ordering { if reverse { b.cmp(a) } else { a.cmp(b) } };
        let resume = self.resume.take().into_iter().chain(other.resume).min_by(order);
        self.rows.extend(other.rows);
        self.rows.retain(|(key, _)| resume.as_ref().is_none_or(|resume| (key >= resume) == reverse));
        self.rows.sort_by(|a, b| order(&a.0, &b.0));
        self.rows.dedup_by(|later, earlier| later.0 == earlier.0);
        StagedPage { resume, ..self }
    }
}

impl Store {
    /// The transaction's own staged writes in a range, about as many as a page may hold.
    pub(super) fn staged_page(
        &self,
        own: TxnId,
        start: &Bytes,
        end: &Bytes,
        page: &Page<'_>,
    ) -> Result<StagedPage, StoreError> {
        let (mut loaded, mut staged) = (StagedPage::default(), StagedPage::default());
        self.scan_loaded(own, (start, end, page.reverse), &mut |key, value| loaded.push(key, value.map(Some), page))?;
        let range = KeyRange { start: Some(start), end: Some(end), reverse: page.reverse };
        self.kv.scan(Family::Staged, range, &mut |key, entry| {
            let (txn, value) = record::decode_staged(entry).map_err(|_| self.malformed(Family::Staged))?;
            Ok(staged.push(key, (txn == own).then_some(value), page))
        })?;
        Ok(if loaded.rows.is_empty() && loaded.resume.is_none() { staged } else { staged.merge(loaded, page.reverse) })
    }

    /// The staged write of a key, unless its transaction has ended.
    pub(crate) fn staged(&self, key: &[u8]) -> Result<Option<(TxnId, Option<Bytes>)>, StoreError> {
        let (backlog, mut loaded, mut found) = (self.backlog(), None, None);
        self.find_loaded(&[key], &mut |_, txn, value| loaded = Some((txn, Some(Bytes::copy_from_slice(value)))))?;
        self.kv.get(Family::Staged, key, &mut |entry| {
            found = Some(record::decode_staged(entry).map(|(txn, value)| (txn, value.map(Bytes::copy_from_slice))));
        })?;
        let found = found.transpose().map_err(|_| self.malformed(Family::Staged))?;
        Ok(found.filter(|(txn, _)| backlog.is_none_or(|backlog| !backlog.contains_key(txn))).or(loaded))
    }

    /// [`Store::staged`] for many keys. For each staged key in order, returns its position, its transaction, and
    /// whether it has a value.
    pub(crate) fn find_staged_keys(&self, keys: &[&[u8]]) -> Result<Vec<(usize, TxnId, bool)>, StoreError> {
        let (backlog, mut loaded, mut found, mut is_malformed) = (self.backlog(), Vec::new(), Vec::new(), false);
        self.find_loaded(keys, &mut |index, txn, _| loaded.push((index, txn, true)))?;
        self.kv.get_many(Family::Staged, keys, &mut |index, entry| match record::decode_staged(entry) {
            Ok((txn, _)) if backlog.as_ref().is_some_and(|backlog| backlog.contains_key(&txn)) => {}
            Ok((txn, value)) => found.push((index, txn, value.is_some())),
            Err(_) => is_malformed = true,
        })?;
        if !loaded.is_empty() {
            found.append(&mut loaded);
            found.sort_by_key(|(index, ..)| *index);
            found.dedup_by_key(|(index, ..)| *index);
        }
        if is_malformed { Err(self.malformed(Family::Staged)) } else { Ok(found) }
    }

    /// The lowest key in the span that is staged by a transaction for which `test` is true. May also return a key
    /// that is not staged, far inside the range of such a transaction's load.
    pub(crate) fn find_staged_in_span(
        &self,
        span: &Span,
        test: &dyn Fn(TxnId) -> bool,
    ) -> Result<Option<(Bytes, TxnId)>, StoreError> {
        let Some(end) = &span.end else {
            let staged = self.staged(&span.start)?;
            return Ok(staged.filter(|(txn, _)| test(*txn)).map(|(txn, _)| (span.start.clone(), txn)));
        };
        let (mut loaded, mut found) = (None::<(Bytes, TxnId)>, None);
        for &txn in self.resolving.open_loads().iter().flat_map(|open| open.keys()).filter(|txn| test(**txn)) {
            let (end, mut foreign) = (loaded.as_ref().map_or(end, |(key, _)| key).clone(), 0);
            self.scan_loaded(txn, (&span.start, &end, false), &mut |key, value| {
                foreign += 1;
                if value.is_none() && foreign < FOREIGN_LOADED_MAX {
                    return ControlFlow::Continue(());
                }
                loaded = Some((Bytes::copy_from_slice(key), txn));
                ControlFlow::Break(())
            })?;
        }
        let end = loaded.as_ref().map_or(end, |(key, _)| key);
        if span.start < *end {
            let range = KeyRange { start: Some(&span.start), end: Some(end), reverse: false };
            self.kv.scan(Family::Staged, range, &mut |key, entry| {
                let (txn, _) = record::decode_staged(entry).map_err(|_| self.malformed(Family::Staged))?;
                if test(txn) {
                    found = Some((Bytes::copy_from_slice(key), txn));
                    return Ok(ControlFlow::Break(()));
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(found.or(loaded))
    }
}
