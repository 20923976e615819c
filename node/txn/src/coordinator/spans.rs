//! The spans that a transaction has read in one replica set, which its commit validates.
//!
//! Spans are appended unsorted, and sorted and merged whenever their number has doubled. A point read thus costs one
//! push, and a scan of a million pages keeps one span. Beyond [`SPANS_MAX`], neighbors are joined into ranges, which
//! can only add conflicts. Predicate reads are kept separately, as long as they are few.

use bytes::Bytes;

use crate::protocol::{COMMIT_BYTES_MAX, PredicateRead, Span, is_system_key, next_key, table_prefix};

/// The most spans that one transaction keeps for one replica set.
pub(crate) const SPANS_MAX: usize = 16_384;
/// The most spans for locked keys, in addition to `SPANS_MAX`. Most locked keys are later written and staged, which
/// removes their spans.
const LOCKED_SPANS_MAX: usize = 1 << 19;
const KEYS_PER_MERGED_SPAN: usize = 32;
/// The most predicate reads, since each is validated by a message of its own. Further ones become plain spans.
const PREDICATE_READS_MAX: usize = 16;
/// Beyond this many spans, a key is assumed to have been read, because searching for it costs more than it can save.
pub(super) const SPANS_SEARCHED_MAX: usize = 256;
pub(super) const SMALL_SPANS_MAX: usize = 64;
/// The most bytes of the spans' keys in a commit, which needs space for writes too.
const SPAN_BYTES_MAX: usize = COMMIT_BYTES_MAX / 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct SpanSet {
    spans: Vec<Span>,
    /// The number of spans after they were last sorted and merged.
    normalized_len: usize,
    /// About how many of the spans are locked keys.
    locked_keys: usize,
    predicate_reads: Vec<PredicateRead>,
}

impl SpanSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty() && self.predicate_reads.is_empty()
    }

    /// Whether the key may have been read. Always true if there are more than `searched_max` spans.
    pub(crate) fn may_contain(&self, key: &Bytes, searched_max: usize) -> bool {
        self.spans.len() > searched_max
            || self.spans.iter().any(|span| span.contains(key))
            || self
                .predicate_reads
                .iter()
                .any(|predicate_read| predicate_read.start <= *key && *key < predicate_read.end)
    }

    /// Keeps the keys that no plain span contains.
    pub(crate) fn retain_outside(&mut self, keys: &mut Vec<Bytes>) {
        self.normalize();
        let before = |key: &Bytes| self.spans[..self.spans.partition_point(|span| span.start <= *key)].last();
        keys.retain(|key| !before(key).is_some_and(|span| span.contains(key)));
    }

    /// Whether validating these spans takes one small message and little work.
    pub(crate) fn is_small(&self) -> bool {
        self.spans.len() <= SMALL_SPANS_MAX && self.predicate_reads.is_empty()
    }

    pub(crate) fn add_key(&mut self, key: Bytes) {
        self.push(Span::key(key));
    }

    /// Adds ascending single keys. If there are so many that `coarsen` would later join them anyway, adjacent keys of
    /// one table are joined into ranges right away.
    pub(crate) fn add_keys(&mut self, points: &[Span]) {
        let joined = if self.spans.len() + points.len() >= 2 * SPANS_MAX { KEYS_PER_MERGED_SPAN } else { 1 };
        for table in points.chunk_by(|a, b| table_prefix(&a.start) == table_prefix(&b.start)) {
            for points in table.chunks(joined) {
                match points {
                    [first, .., last] if !is_system_key(&first.start) => {
                        self.push(Span::range(first.start.clone(), next_key(&last.start)));
                    }
                    _ => points.iter().for_each(|point| self.push(point.clone())),
                }
            }
        }
    }

    pub(crate) fn add_locked_key(&mut self, key: Bytes) {
        self.locked_keys = LOCKED_SPANS_MAX.min(self.locked_keys + 1);
        self.add_key(key);
    }

    pub(crate) fn add_predicate_read(&mut self, new: PredicateRead) {
        if new.start >= new.end {
            return;
        }
        let (is_full, mut predicate_reads) =
            (self.predicate_reads.len() == PREDICATE_READS_MAX, self.predicate_reads.iter_mut());
        match predicate_reads.find(|old| old.start <= new.end && new.start <= old.end && old.predicate == new.predicate)
        {
            Some(old) => (old.start, old.end) = (new.start.min(old.start.clone()), new.end.max(old.end.clone())),
            None if is_full => self.add_range(new.start, new.end),
            None => self.predicate_reads.push(new),
        }
    }

    pub(crate) fn predicate_reads(&self) -> &[PredicateRead] {
        &self.predicate_reads
    }

    /// Removes and returns the single-key spans that are among the ascending `keys`.
    pub(crate) fn take_points<'k>(&mut self, keys: impl Iterator<Item = &'k Bytes>) -> Vec<Span> {
        self.normalize();
        let mut keys = keys.peekable();
        let is_among = |span: &mut Span| {
            while keys.next_if(|key| **key < span.start).is_some() {}
            span.end.is_none() && keys.peek() == Some(&&span.start)
        };
        let points: Vec<Span> = self.spans.extract_if(.., is_among).collect();
        (self.normalized_len, self.locked_keys) = (self.spans.len(), self.locked_keys.saturating_sub(points.len()));
        points
    }

    pub(crate) fn add_range(&mut self, start: Bytes, end: Bytes) {
        if start >= end {
            return;
        }
        if let Some(last) = self.spans.last_mut()
            && last.end.as_ref() == Some(&start)
        {
            last.end = Some(end);
            return;
        }
        self.push(Span::range(start, end));
    }

    fn push(&mut self, span: Span) {
        if self.spans.last() == Some(&span) {
            return;
        }
        self.spans.push(span);
        if self.spans.len() >= 64 && self.spans.len() >= 2 * self.normalized_len {
            self.normalize();
            while self.spans.len() > SPANS_MAX + self.locked_keys {
                self.coarsen();
            }
        }
    }

    /// The spans without a predicate, sorted and without overlaps.
    pub(crate) fn plain_spans(&mut self) -> Vec<Span> {
        self.normalize();
        self.spans.clone()
    }

    /// All spans, coarsened to fit into one message. Predicate reads permanently become plain spans.
    pub(crate) fn finalize(&mut self) -> Vec<Span> {
        self.spans.extend(self.predicate_reads.drain(..).map(|predicate_read| predicate_read.span()));
        self.normalize();
        let bytes = |span: &Span| span.start.len() + span.end.as_ref().map_or(0, Bytes::len);
        while self.spans.len() > 2 * SPANS_MAX
            || (self.spans.len() > 1 && self.spans.iter().map(bytes).sum::<usize>() > SPAN_BYTES_MAX)
        {
            self.coarsen();
        }
        self.spans.clone()
    }

    fn normalize(&mut self) {
        if self.spans.len() == self.normalized_len {
            return;
        }
        // Of two spans with the same start, the longer comes first. A single key (`None`) is the shortest.
        self.spans.sort_unstable_by(|a, b| a.start.cmp(&b.start).then_with(|| b.end.cmp(&a.end)));
        self.spans.dedup_by(|next, kept| match &mut kept.end {
            None => next.start == kept.start && next.end.is_none(),
            Some(end) if next.start < *end => {
                if next.end.as_ref().is_some_and(|e| e > end) {
                    *end = next.end.clone().expect("just seen");
                }
                true
            }
            Some(end) if next.start == *end && next.end.is_some() => {
                *end = next.end.clone().expect("just seen");
                true
            }
            Some(_) => false,
        });
        self.normalized_len = self.spans.len();
    }

    /// Joins the pairs of neighbors with the longest common prefixes into ranges. Needs at least two spans. Dissimilar
    /// keys are not joined, because a range between them would cover other tables and system rows, such as the counter
    /// of a sequence that this transaction uses.
    fn coarsen(&mut self) {
        let common = |a: &Span, b: &Span| a.start.iter().zip(&b.start).take_while(|(a, b)| a == b).count();
        let mut lengths: Vec<usize> = self.spans.windows(2).map(|pair| common(&pair[0], &pair[1])).collect();
        let middle = lengths.len() / 2;
        let median = *lengths.select_nth_unstable(middle).1;
        let mut spans = std::mem::take(&mut self.spans).into_iter().peekable();
        while let Some(mut span) = spans.next() {
            if let Some(next) = spans.next_if(|next| common(&span, next) >= median) {
                span.end = Some(next.end.unwrap_or_else(|| next_key(&next.start)));
            }
            self.spans.push(span);
        }
        self.normalized_len = self.spans.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn b(s: &str) -> Bytes {
        Bytes::copy_from_slice(s.as_bytes())
    }

    fn text(spans: &[Span]) -> String {
        let show = |x: &Bytes| String::from_utf8_lossy(x).into_owned();
        spans
            .iter()
            .map(|s| match &s.end {
                None => show(&s.start),
                Some(e) => format!("[{},{})", show(&s.start), show(e)),
            })
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn overlapping_and_adjacent_spans_become_one_and_points_inside_vanish() {
        let mut set = SpanSet::default();
        set.add_range(b("m"), b("p"));
        set.add_key(b("n"));
        set.add_key(b("a"));
        set.add_key(b("a"));
        set.add_range(b("o"), b("s"));
        set.add_range(b("s"), b("t"));
        set.add_range(b("x"), b("x"));
        set.add_key(b("t"));
        assert_eq!(text(&set.finalize()), "a [m,t) t");
    }

    #[test]
    fn long_keys_stay_within_the_message_limit() {
        let mut set = SpanSet::default();
        for i in 0..SPANS_MAX {
            set.add_key(Bytes::from(format!("{i:01000}")));
        }
        let spans = set.finalize();
        let bytes: usize = spans.iter().map(|s| s.start.len() + s.end.as_ref().map_or(0, Bytes::len)).sum();
        assert!(bytes <= SPAN_BYTES_MAX && spans.len() > 1000, "{bytes} bytes in {} spans", spans.len());
    }

    #[test]
    fn coarsening_does_not_cover_other_tables() {
        let (mut set, mut at_once, mut points) = (SpanSet::default(), SpanSet::default(), Vec::new());
        let key = |table: u32, row: u32| Bytes::from([table.to_be_bytes(), row.to_be_bytes()].concat());
        for (table, rows) in [(2, 1), (17, 1), (1000, 100_001), (1002, 100_000)] {
            points.extend((0..rows).map(|row| Span::key(key(table, row))));
        }
        points.iter().for_each(|point| set.add_key(point.start.clone()));
        at_once.add_keys(&points);
        for spans in [set.finalize(), at_once.finalize()] {
            let covers = |key: Bytes| spans.iter().any(|span| span.contains(&key));
            assert!(covers(key(2, 0)) && covers(key(17, 0)) && covers(key(1000, 100_000)) && covers(key(1002, 0)));
            assert!(!covers(key(16, 0)) && !covers(key(18, 0)) && !covers(key(1001, 0)));
        }
    }

    #[test]
    fn too_many_points_are_joined_and_stay_covered() {
        let mut set = SpanSet::default();
        let key = |i: u32| Bytes::from(i.to_be_bytes().to_vec());
        for i in 0..100_000 {
            set.add_key(key(i * 3));
        }
        let spans = set.finalize();
        assert!(spans.len() <= 2 * SPANS_MAX, "{}", spans.len());
        for i in 0..100_000 {
            let k = key(i * 3);
            let at = spans.partition_point(|s| s.start <= k) - 1;
            let covered = match &spans[at].end {
                None => spans[at].start == k,
                Some(end) => k < *end,
            };
            assert!(covered, "{i}");
        }
    }
}
