//! Which keys were written of late, so that who asks for changes every second does not have all rows gone through each time.
//!
//! Every element keeps one while a hold is followed. It is memory only, and bounded: where it does not reach back far enough, the store is scanned.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::protocol::Span;

/// Beyond so many bytes it begins anew.
const BYTES_MAX: usize = 32 << 20;
/// What an entry takes beside its key.
const ENTRY_BYTES: usize = 64;
/// Keys that are handed out at once.
const KEYS_AT_ONCE: usize = 2048;

/// See the module's text.
#[derive(Debug)]
pub(crate) struct Journal {
    /// It has all that was written after this.
    since: Timestamp,
    /// When each was last written.
    keys: BTreeMap<Bytes, Timestamp>,
    /// Where large transactions have written, whose keys nobody lists: first key, first after them, when.
    ranges: Vec<(Bytes, Bytes, Timestamp)>,
    bytes: usize,
}

/// Where changes may be, from some key on.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Suspects {
    /// Under these keys; then further from the one given, if there is one.
    Keys(Vec<Bytes>, Option<Bytes>),
    /// Anywhere before this key.
    AllBefore(Bytes),
}

impl Journal {
    /// For an element in which nothing was written after `since`.
    pub(crate) fn new(since: Timestamp) -> Self {
        Journal { since, keys: BTreeMap::new(), ranges: Vec::new(), bytes: 0 }
    }

    /// Notes what a transaction has written; `at` is at or above its commit.
    pub(crate) fn note(&mut self, at: Timestamp, keys: &[Bytes], staged: Option<&Span>) {
        for key in keys {
            // A copy, or the whole entry of the log would be kept.
            if self.keys.insert(Bytes::copy_from_slice(key), at).is_none() {
                self.bytes += key.len() + ENTRY_BYTES;
            }
        }
        if let Some(Span { start, end: Some(end) }) = staged {
            self.bytes += start.len() + end.len() + ENTRY_BYTES;
            self.ranges.push((start.clone(), end.clone(), at));
        }
        if self.bytes > BYTES_MAX {
            *self = Journal::new(at);
        }
    }

    /// Nobody asks any more for what was written up to here.
    pub(crate) fn forget(&mut self, up_to: Timestamp) {
        if up_to > self.since {
            self.since = up_to;
            self.keys.retain(|_, at| *at > up_to);
            self.ranges.retain(|(_, _, at)| *at > up_to);
            let ranges = self.ranges.iter().map(|(start, end, _)| start.len() + end.len());
            self.bytes = self.keys.keys().map(Bytes::len).chain(ranges).map(|bytes| bytes + ENTRY_BYTES).sum();
        }
    }

    /// Where, at the beginning of `[start, end)`, something may have been committed after `since`. The range is not empty.
    pub(crate) fn suspects(&self, since: Timestamp, start: &Bytes, end: &Bytes) -> Suspects {
        if since < self.since {
            return Suspects::AllBefore(end.clone());
        }
        let ranges = self.ranges.iter().filter(|(from, to, at)| *at > since && to > start && from < end);
        let until = match ranges.min() {
            Some((from, to, _)) if from <= start => return Suspects::AllBefore(to.min(end).clone()),
            Some((from, ..)) => from,
            None => end,
        };
        let mut entries = self.keys.range::<Bytes, _>(start..until);
        let written = entries.by_ref().take(KEYS_AT_ONCE).filter(|(_, at)| **at > since);
        let keys = written.map(|(key, _)| key.clone()).collect();
        Suspects::Keys(keys, entries.next().map(|(key, _)| key).or((until < end).then_some(until)).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn b(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[test]
    fn keys_are_named_and_ranges_of_large_transactions_are_scanned() {
        let mut journal = Journal::new(Timestamp(10));
        journal.note(Timestamp(11), &[b("a")], None);
        journal.note(Timestamp(13), &[b("b"), b("n"), b("x")], Some(&Span::range(b("m"), b("p"))));
        let from = |since, start| journal.suspects(Timestamp(since), &b(start), &b("z"));
        assert_eq!(from(9, "a"), Suspects::AllBefore(b("z")));
        assert_eq!(from(12, "a"), Suspects::Keys(vec![b("b")], Some(b("m"))));
        assert_eq!(from(12, "m"), Suspects::AllBefore(b("p")));
        assert_eq!(from(12, "p"), Suspects::Keys(vec![b("x")], None));
        assert_eq!(from(13, "a"), Suspects::Keys(Vec::new(), None));
    }

    #[test]
    fn what_it_has_let_go_of_is_scanned_for() {
        let mut journal = Journal::new(Timestamp(10));
        journal.note(Timestamp(12), &[vec![b'k'; BYTES_MAX].into()], None);
        assert_eq!(journal.suspects(Timestamp(11), &b("a"), &b("z")), Suspects::AllBefore(b("z")));
        journal.note(Timestamp(14), &[b("k")], None);
        journal.forget(Timestamp(14));
        assert_eq!(journal.suspects(Timestamp(13), &b("a"), &b("z")), Suspects::AllBefore(b("z")));
        assert_eq!(journal.bytes, 0);
    }
}
