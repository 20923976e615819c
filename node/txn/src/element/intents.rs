//! An index of intents: the keys that transactions are about to write, and the spans that they have read and that
//! others must not write. An element has one index for its prepared transactions. A leader has a second one for its
//! proposals in flight.
//!
//! All intents of a transaction are removed together.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::protocol::{Span, TxnId, Write};

const BULK_KEYS: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct IntentTable {
    writes: BTreeMap<Bytes, TxnId>,
    /// The ascending writes of sorted files. They are too many to copy into `writes` under the state's mutex.
    files: BTreeMap<TxnId, Arc<Vec<Write>>>,
    point_reads: BTreeSet<(Bytes, TxnId)>,
    range_reads: Vec<(Span, TxnId)>,
    owners: BTreeMap<TxnId, Intent>,
}

#[derive(Debug)]
struct Intent {
    at: Timestamp,
    writes: Vec<Bytes>,
    point_reads: Vec<Bytes>,
}

/// A key with an intent, and the intent's owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyIntent {
    pub(crate) key: Bytes,
    pub(crate) txn: TxnId,
    /// The timestamp of the owner's prepare or proposal.
    pub(crate) at: Timestamp,
}

impl IntentTable {
    /// Adds a transaction's writes and reads. The written keys are stored without copying, so a key that is a slice of
    /// a large buffer would keep that whole buffer alive.
    pub(crate) fn add(&mut self, txn: TxnId, at: Timestamp, writes: Vec<Bytes>, reads: &[Span]) {
        self.remove(txn);
        let entries = writes.iter().map(|key| (key.clone(), txn));
        if self.is_bulk(&writes) {
            self.writes.append(&mut entries.collect());
        } else {
            self.writes.extend(entries);
        }
        let mut points = Vec::new();
        for span in reads.iter().filter(|span| !span.is_key_share()) {
            if let Some(end) = &span.end {
                let copy = Span::range(Bytes::copy_from_slice(&span.start), Bytes::copy_from_slice(end));
                self.range_reads.push((copy, txn));
            } else {
                let key = Bytes::copy_from_slice(&span.start);
                self.point_reads.insert((key.clone(), txn));
                points.push(key);
            }
        }
        self.owners.insert(txn, Intent { at, writes, point_reads: points });
    }

    /// [`IntentTable::add`] for the ascending writes of a sorted file.
    pub(crate) fn add_file(&mut self, txn: TxnId, at: Timestamp, writes: Arc<Vec<Write>>, reads: &[Span]) {
        self.add(txn, at, Vec::new(), reads);
        self.files.insert(txn, writes);
    }

    pub(crate) fn remove(&mut self, txn: TxnId) {
        let Some(intent) = self.owners.remove(&txn) else { return };
        self.files.remove(&txn);
        if self.is_bulk(&intent.writes) {
            self.writes.retain(|_, owner| *owner != txn);
        } else {
            for key in intent.writes {
                if self.writes.get(&key) == Some(&txn) {
                    self.writes.remove(&key);
                }
            }
        }
        for key in intent.point_reads {
            self.point_reads.remove(&(key, txn));
        }
        self.range_reads.retain(|(_, owner)| *owner != txn);
    }

    /// Whether one pass over all write intents is cheaper than a search for each of these keys.
    fn is_bulk(&self, keys: &[Bytes]) -> bool {
        keys.len() >= BULK_KEYS.max(self.writes.len() / 2)
    }

    pub(crate) fn contains(&self, txn: TxnId) -> bool {
        self.owners.contains_key(&txn)
    }

    /// The timestamp of the transaction's prepare or proposal.
    pub(crate) fn timestamp_of(&self, txn: TxnId) -> Option<Timestamp> {
        self.owners.get(&txn).map(|intent| intent.at)
    }

    /// The keys that a transaction is about to write.
    pub(crate) fn written_by(&self, txn: TxnId) -> &[Bytes] {
        self.owners.get(&txn).map_or(&[], |intent| &intent.writes)
    }

    /// Another transaction that is about to write the key.
    pub(crate) fn writer_of(&self, key: &Bytes, except: TxnId) -> Option<KeyIntent> {
        let has_key = |writes: &[Write]| writes.binary_search_by_key(&key, |write| &write.key).is_ok();
        let in_file = || self.files.iter().find(|(_, writes)| has_key(writes)).map(|(txn, _)| txn);
        self.writes.get(key).or_else(in_file).filter(|txn| **txn != except).map(|txn| self.key_intent(key, *txn))
    }

    /// A key of the span that another transaction is about to write.
    pub(crate) fn writer_in(&self, span: &Span, except: Option<TxnId>) -> Option<KeyIntent> {
        // A large transaction checks each of its keys, and the table is usually empty.
        if self.writes.is_empty() && self.files.is_empty() {
            return None;
        }
        self.writers_in(span).find(|key_intent| Some(key_intent.txn) != except)
    }

    /// All keys of the span that are about to be written, in key order unless some are in files.
    pub(crate) fn writers_in<'a>(&'a self, span: &'a Span) -> impl Iterator<Item = KeyIntent> + 'a {
        let end = match &span.end {
            None => Bound::Included(&span.start[..]),
            // `BTreeMap::range` would panic on a reversed range.
            Some(end) => Bound::Excluded(if end < &span.start { &span.start[..] } else { &end[..] }),
        };
        let bounds = (Bound::Included(&span.start[..]), end);
        let empty = span.end.as_ref().is_some_and(|end| *end <= span.start);
        let range = (!empty).then(|| self.writes.range::<[u8], _>(bounds));
        let in_files = self.files.iter().flat_map(|(txn, writes)| {
            let rest = &writes[writes.partition_point(|write| write.key < span.start)..];
            rest.iter().take_while(|write| span.contains(&write.key)).map(move |write| (&write.key, txn))
        });
        range.into_iter().flatten().chain(in_files).map(|(key, txn)| self.key_intent(key, *txn))
    }

    /// Another transaction with a read intent on the key.
    pub(crate) fn reader_of(&self, key: &Bytes, except: Option<TxnId>) -> Option<KeyIntent> {
        let points = self.point_reads.range((key.clone(), TxnId(0))..=(key.clone(), TxnId(u64::MAX)));
        let point = points.map(|(_, txn)| *txn).find(|txn| Some(*txn) != except);
        let reader = point.or_else(|| {
            self.range_reads.iter().find(|(span, txn)| Some(*txn) != except && span.contains(key)).map(|(_, txn)| *txn)
        });
        reader.map(|txn| self.key_intent(key, txn))
    }

    /// The transactions with a read intent in the span. One may appear several times.
    pub(crate) fn readers_in<'a>(&'a self, span: &'a Span) -> impl Iterator<Item = TxnId> + 'a {
        let points = self.point_reads.range((span.start.clone(), TxnId(0))..).take_while(|(key, _)| span.contains(key));
        let ranges = self.range_reads.iter().filter(|(range, _)| range.overlaps(span));
        points.map(|(_, txn)| *txn).chain(ranges.map(|(_, txn)| *txn))
    }

    /// The read intents of other transactions that overlap `[first, last]`.
    pub(crate) fn reads_within(&self, first: &Bytes, last: &Bytes, except: TxnId) -> Vec<(Span, TxnId)> {
        let mut found = Vec::new();
        if first > last {
            return found;
        }
        let points = self.point_reads.range((first.clone(), TxnId(0))..=(last.clone(), TxnId(u64::MAX)));
        found.extend(points.filter(|(_, txn)| *txn != except).map(|(key, txn)| (Span::key(key.clone()), *txn)));
        let ranges = self.range_reads.iter().filter(|(span, txn)| {
            *txn != except && span.start <= *last && span.end.as_ref().is_some_and(|end| end > first)
        });
        found.extend(ranges.cloned());
        found
    }

    fn key_intent(&self, key: &Bytes, txn: TxnId) -> KeyIntent {
        let at = self.owners.get(&txn).map(|intent| intent.at).expect("every intent has an owner");
        KeyIntent { key: key.clone(), txn, at }
    }

    /// Panics if one transaction writes a key that another writes or has read, or if the indexes disagree.
    pub(crate) fn check(&self) {
        for (txn, intent) in &self.owners {
            for key in &intent.writes {
                assert_eq!(self.writes.get(key), Some(txn), "the writer of {key:?}");
                assert_eq!(self.reader_of(key, Some(*txn)), None, "{txn:?} writes a key that is held as read");
            }
            assert!(intent.point_reads.iter().all(|key| self.point_reads.contains(&(key.clone(), *txn))));
        }
        assert_eq!(self.writes.len(), self.owners.values().map(|intent| intent.writes.len()).sum::<usize>());
        let mut readers =
            self.point_reads.iter().map(|(_, txn)| txn).chain(self.range_reads.iter().map(|(_, txn)| txn));
        assert!(readers.all(|txn| self.contains(*txn)), "a read has outlived its transaction");
    }

    /// The transactions in the table with their timestamps, in the order of their ids.
    pub(crate) fn owners(&self) -> impl Iterator<Item = (TxnId, Timestamp)> + '_ {
        self.owners.iter().map(|(txn, intent)| (*txn, intent.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn b(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[test]
    fn intents_are_found_by_key_and_range_and_removed_together() {
        let mut table = IntentTable::default();
        let reads = [Span::key(b("p")), Span::range(b("x"), b("z"))];
        table.add(TxnId(1), Timestamp(5), vec![b("a"), b("c")], &reads);
        let key_intent = |key| Some(KeyIntent { key, txn: TxnId(1), at: Timestamp(5) });
        assert_eq!(table.writer_in(&Span::key(b("a")), None), key_intent(b("a")));
        assert_eq!(table.writer_in(&Span::range(b("b"), b("d")), None), key_intent(b("c")));
        assert_eq!(table.writer_in(&Span::range(b("b"), b("c")), None), None);
        assert_eq!(table.writer_in(&Span::range(b("d"), b("b")), None), None);
        assert_eq!(table.writer_in(&Span::key(b("a")), Some(TxnId(1))), None);
        assert_eq!(table.reader_of(&b("p"), Some(TxnId(2))), key_intent(b("p")));
        assert_eq!(table.reader_of(&b("y"), Some(TxnId(2))), key_intent(b("y")));
        assert_eq!(table.reader_of(&b("z"), Some(TxnId(2))), None);
        assert_eq!(table.reads_within(&b("a"), &b("q"), TxnId(2)), [(Span::key(b("p")), TxnId(1))]);
        assert_eq!(table.reads_within(&b("y"), &b("y"), TxnId(2)).len(), 1);
        table.remove(TxnId(1));
        assert_eq!(table.writer_in(&Span::range(b(""), b("~")), None), None);
        assert_eq!(table.reader_of(&b("p"), Some(TxnId(2))), None);
        assert_eq!(table.reader_of(&b("y"), Some(TxnId(2))), None);
    }

    #[test]
    fn bulk_add_and_remove_leave_other_intents_unchanged() {
        let key = |number: usize| Bytes::copy_from_slice(&number.to_be_bytes());
        let writers = |table: &IntentTable| {
            Vec::from_iter((0..2 * BULK_KEYS).map(|number| table.writer_of(&key(number), TxnId(0)).map(|it| it.txn.0)))
        };
        let mut table = IntentTable::default();
        table.add(TxnId(1), Timestamp(5), vec![key(3)], &[]);
        let before = writers(&table);
        table.add(TxnId(2), Timestamp(6), (0..BULK_KEYS).rev().map(|number| key(2 * number)).collect(), &[]);
        let expected = (0..2 * BULK_KEYS).map(|number| if number % 2 == 0 { Some(2) } else { before[number] });
        assert_eq!(writers(&table), Vec::from_iter(expected));
        table.remove(TxnId(2));
        assert_eq!(writers(&table), before);
    }
}
