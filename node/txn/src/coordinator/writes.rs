//! A transaction's write buffer for one replica set.
//!
//! Each write has a flag, `insert`, which is set if the transaction's first write to the key was an insert. The leader
//! then checks that the key does not exist. An insert followed by a delete therefore leaves a deletion with the flag,
//! and a delete followed by an insert leaves a write without it.
//!
//! The first write to a key after a savepoint saves the key's previous state, its *undo image*, in an [`UndoLayer`]. A
//! savepoint thus costs nothing by itself, and a rollback costs as much as the writes since. Every key with an image is
//! *pinned*: it stays in the buffer when other writes are *staged* (sent to the leader before the commit), because
//! staged writes cannot be rolled back individually.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use bytes::Bytes;

use crate::protocol::Write;

/// The bytes accounted for a buffered write or an image, besides its key and value.
pub(super) const OVERHEAD: usize = 192;

#[derive(Clone, Debug)]
pub(crate) struct BufferedWrite {
    pub(crate) value: Option<Bytes>,
    pub(crate) insert: bool,
    /// Equals the buffer's `generation` if the key is pinned.
    pin_generation: u64,
}

/// The images of the keys that were written while this savepoint was the newest. `None` if the key was not buffered.
#[derive(Debug)]
struct UndoLayer {
    savepoint: u64,
    before: BTreeMap<Bytes, Option<BufferedWrite>>,
}

/// A key in byte order. Its first bytes are compared as integers, which avoids most calls of `memcmp`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    head: [u64; 2],
    bytes: Bytes,
}

impl From<Bytes> for Key {
    fn from(bytes: Bytes) -> Key {
        let (mut head, length) = ([0; 16], bytes.len().min(16));
        head[..length].copy_from_slice(&bytes[..length]);
        let head = u128::from_be_bytes(head);
        Key { head: [(head >> 64) as u64, head as u64], bytes }
    }
}

/// Allows lookups by bytes. Padding the head with zeros keeps the order, so both forms compare alike.
impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.bytes
    }
}

#[derive(Debug)]
pub(crate) struct WriteBuffer {
    writes: BTreeMap<Key, BufferedWrite>,
    /// The bytes of `writes`.
    bytes: usize,
    pinned_bytes: usize,
    /// Ordered by savepoint, the oldest first.
    layers: Vec<UndoLayer>,
    /// The bytes of `layers`.
    image_bytes: usize,
    /// Incremented when the layers are dropped, which unpins all keys at once.
    generation: u64,
}

impl Default for WriteBuffer {
    fn default() -> Self {
        WriteBuffer {
            writes: BTreeMap::new(),
            bytes: 0,
            pinned_bytes: 0,
            layers: Vec::new(),
            image_bytes: 0,
            generation: 1,
        }
    }
}

/// An insert has found a value that this transaction has written.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DuplicateInBuffer;

fn accounted_bytes(key: &Bytes, buffered: &BufferedWrite) -> usize {
    OVERHEAD + key.len() + buffered.value.as_ref().map_or(0, Bytes::len)
}

fn accounted_image_bytes(key: &Bytes, before: &Option<BufferedWrite>) -> usize {
    OVERHEAD + key.len() + before.as_ref().and_then(|before| before.value.as_ref()).map_or(0, Bytes::len)
}

impl WriteBuffer {
    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// The approximate memory in bytes, including images.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.image_bytes
    }

    /// The bytes of the writes that can be staged, because no savepoint can roll them back.
    pub(crate) fn stageable_bytes(&self) -> usize {
        self.bytes - self.pinned_bytes
    }

    /// This transaction's write to `key`. `Some(None)` is a deletion.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.writes.get(key).map(|buffered| &buffered.value)
    }

    /// Whether the leader will check that the key does not exist.
    pub(crate) fn is_insert(&self, key: &[u8]) -> bool {
        self.writes.get(key).is_some_and(|buffered| buffered.insert)
    }

    /// Whether a savepoint keeps the key from being staged.
    pub(crate) fn is_pinned(&self, key: &[u8]) -> bool {
        self.writes.get(key).is_some_and(|buffered| buffered.pin_generation == self.generation)
    }

    /// Buffers a write. `savepoint` is the newest savepoint, if there is one.
    pub(crate) fn put(
        &mut self,
        key: Bytes,
        value: Option<Bytes>,
        insert: bool,
        savepoint: Option<u64>,
    ) -> Result<(), DuplicateInBuffer> {
        let pin_generation = if savepoint.is_some() { self.generation } else { 0 };
        let (key, insert) = match self.writes.entry(key.into()) {
            // The common case in a large transaction. It needs one search, and no clone of the key.
            Entry::Vacant(entry) if savepoint.is_none() => {
                let buffered = BufferedWrite { value, insert, pin_generation };
                self.bytes += accounted_bytes(&entry.key().bytes, &buffered);
                entry.insert(buffered);
                return Ok(());
            }
            Entry::Vacant(entry) => (entry.into_key().bytes, insert),
            Entry::Occupied(before) if insert && before.get().value.is_some() => return Err(DuplicateInBuffer),
            Entry::Occupied(before) => (before.key().bytes.clone(), before.get().insert),
        };
        let before = self.replace(&key, Some(BufferedWrite { value, insert, pin_generation }));
        let Some(savepoint) = savepoint else { return Ok(()) };
        if self.layers.last().is_none_or(|layer| layer.savepoint != savepoint) {
            self.layers.push(UndoLayer { savepoint, before: BTreeMap::new() });
        }
        if let Some(layer) = self.layers.last_mut()
            && let Entry::Vacant(entry) = layer.before.entry(key)
        {
            self.image_bytes += accounted_image_bytes(entry.key(), &before);
            entry.insert(before);
        }
        Ok(())
    }

    /// Returns the key's previous buffered write.
    fn replace(&mut self, key: &Bytes, after: Option<BufferedWrite>) -> Option<BufferedWrite> {
        if let Some(after) = &after {
            let size = accounted_bytes(key, after);
            self.bytes += size;
            self.pinned_bytes += if after.pin_generation == self.generation { size } else { 0 };
        }
        let before = match after {
            Some(after) => self.writes.insert(key.clone().into(), after),
            None => self.writes.remove(&key[..]),
        };
        if let Some(before) = &before {
            let size = accounted_bytes(key, before);
            self.bytes -= size;
            self.pinned_bytes -= if before.pin_generation == self.generation { size } else { 0 };
        }
        before
    }

    /// Undoes the writes since a savepoint, which remains usable.
    pub(crate) fn roll_back_to(&mut self, savepoint: u64) {
        while let Some(layer) = self.layers.pop_if(|layer| layer.savepoint >= savepoint) {
            for (key, before) in layer.before {
                self.image_bytes -= accounted_image_bytes(&key, &before);
                self.replace(&key, before);
            }
        }
    }

    /// Releases a savepoint and all later ones. Their images move to `into`, the previous savepoint, if there is one.
    pub(crate) fn release(&mut self, savepoint: u64, into: Option<u64>) {
        let Some(into) = into else { return self.forget_savepoints() };
        if self.layers.last().is_none_or(|layer| layer.savepoint < savepoint) {
            return;
        }
        let mut joined: Option<BTreeMap<Bytes, Option<BufferedWrite>>> = None;
        while let Some(layer) = self.layers.pop_if(|layer| layer.savepoint >= into) {
            joined = Some(match joined {
                None => layer.before,
                Some(newer) => self.join(layer.before, newer),
            });
        }
        self.layers.extend(joined.map(|before| UndoLayer { savepoint: into, before }));
    }

    /// Merges two layers. The older image of a key wins. For speed, the smaller map is moved into the larger.
    fn join(
        &mut self,
        mut older: BTreeMap<Bytes, Option<BufferedWrite>>,
        mut newer: BTreeMap<Bytes, Option<BufferedWrite>>,
    ) -> BTreeMap<Bytes, Option<BufferedWrite>> {
        if older.len() < newer.len() {
            for (key, before) in older {
                if let Some(image) = newer.get(&key) {
                    self.image_bytes -= accounted_image_bytes(&key, image);
                }
                newer.insert(key, before);
            }
            return newer;
        }
        for (key, before) in newer {
            match older.entry(key) {
                Entry::Vacant(entry) => drop(entry.insert(before)),
                Entry::Occupied(entry) => self.image_bytes -= accounted_image_bytes(entry.key(), &before),
            }
        }
        older
    }

    /// Drops all undo images. The writes made since the savepoints stay in the buffer.
    pub(crate) fn forget_savepoints(&mut self) {
        if !self.layers.is_empty() {
            self.layers.clear();
            self.generation += 1;
            (self.pinned_bytes, self.image_bytes) = (0, 0);
        }
    }

    /// Removes the unpinned writes, and returns them in key order. Skips the keys for which `keep_buffered` is true.
    pub(crate) fn take(&mut self, keep_buffered: impl Fn(&[u8]) -> bool) -> Vec<Write> {
        let (mut taken, mut pinned) = (Vec::with_capacity(self.writes.len()), Vec::new());
        for (key, buffered) in std::mem::take(&mut self.writes) {
            if buffered.pin_generation == self.generation || keep_buffered(&key.bytes) {
                pinned.push((key, buffered));
                continue;
            }
            self.bytes -= accounted_bytes(&key.bytes, &buffered);
            taken.push(Write { key: key.bytes, value: buffered.value, insert: buffered.insert });
        }
        self.writes = pinned.into_iter().collect();
        taken
    }

    /// A copy of all writes, in key order.
    pub(crate) fn to_vec(&self) -> Vec<Write> {
        let copy = |(key, buffered): (&Key, &BufferedWrite)| Write {
            key: key.bytes.clone(),
            value: buffered.value.clone(),
            insert: buffered.insert,
        };
        self.writes.iter().map(copy).collect()
    }

    pub(crate) fn has_writes_in(&self, start: &Bytes, end: &Bytes) -> bool {
        start < end && self.range(start, end).next().is_some()
    }

    /// Overlays the buffered writes of `[start, end)` on `rows`, the stored rows of that range in scan order.
    pub(crate) fn merge(
        &self,
        rows: Vec<(Bytes, Bytes)>,
        start: &Bytes,
        end: &Bytes,
        reverse: bool,
    ) -> Vec<(Bytes, Bytes)> {
        if self.writes.is_empty() || start >= end {
            return rows;
        }
        overlay(rows, self.range(start, end), reverse)
    }

    /// The writes of `[start, end)`, which must not be empty, in key order.
    pub(crate) fn range(
        &self,
        start: &Bytes,
        end: &Bytes,
    ) -> impl DoubleEndedIterator<Item = (&Bytes, &Option<Bytes>)> {
        let bounds = (Bound::Included(&start[..]), Bound::Excluded(&end[..]));
        self.writes.range::<[u8], _>(bounds).map(|(key, buffered)| (&key.bytes, &buffered.value))
    }

    /// The keys that a rollback to the savepoint restores. May yield duplicates.
    pub(crate) fn written_after(&self, savepoint: u64) -> impl Iterator<Item = &Bytes> {
        self.layers.iter().rev().take_while(move |layer| layer.savepoint >= savepoint).flat_map(|it| it.before.keys())
    }

    /// Panics if a byte counter is wrong, or if the pinned keys are not exactly the keys with an undo image.
    #[cfg(test)]
    pub(crate) fn check(&self) {
        let (mut bytes, mut pinned_bytes) = (0, 0);
        for (Key { bytes: key, .. }, write) in &self.writes {
            let is_pinned = self.layers.iter().any(|layer| layer.before.contains_key(key));
            assert_eq!(write.pin_generation == self.generation, is_pinned, "whether {key:?} is pinned");
            bytes += accounted_bytes(key, write);
            pinned_bytes += if is_pinned { accounted_bytes(key, write) } else { 0 };
        }
        let images = self.layers.iter().flat_map(|layer| &layer.before);
        let image_bytes = images.map(|(key, image)| accounted_image_bytes(key, image)).sum();
        assert_eq!((self.bytes, self.pinned_bytes, self.image_bytes), (bytes, pinned_bytes, image_bytes));
    }
}

/// Overlays writes in key order on rows in scan order.
pub(crate) fn overlay<'a>(
    rows: Vec<(Bytes, Bytes)>,
    own: impl DoubleEndedIterator<Item = (&'a Bytes, &'a Option<Bytes>)>,
    reverse: bool,
) -> Vec<(Bytes, Bytes)> {
    if reverse { overlay_in_order(rows, own.rev(), |a, b| a > b) } else { overlay_in_order(rows, own, |a, b| a < b) }
}

fn overlay_in_order<'a>(
    rows: Vec<(Bytes, Bytes)>,
    own: impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)>,
    before: impl Fn(&Bytes, &Bytes) -> bool,
) -> Vec<(Bytes, Bytes)> {
    let mut own = own.peekable();
    if own.peek().is_none() {
        return rows;
    }
    let mut merged = Vec::with_capacity(rows.len());
    let mut rows = rows.into_iter().peekable();
    for (key, value) in own {
        while let Some(row) = rows.next_if(|row| before(&row.0, key)) {
            merged.push(row);
        }
        rows.next_if(|row| row.0 == *key);
        if let Some(value) = value {
            merged.push((key.clone(), value.clone()));
        }
    }
    merged.extend(rows);
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn b(s: &str) -> Bytes {
        Bytes::copy_from_slice(s.as_bytes())
    }

    fn rows(text: &str) -> Vec<(Bytes, Bytes)> {
        text.split_whitespace().map(|kv| kv.split_once('=').map(|(k, v)| (b(k), b(v))).expect("k=v")).collect()
    }

    fn put(buffer: &mut WriteBuffer, key: &str, value: Option<&str>, insert: bool) -> bool {
        buffer.put(b(key), value.map(b), insert, None).is_ok()
    }

    #[test]
    fn keys_are_ordered_like_their_bytes() {
        let random = Rng::new(5);
        let key = || Bytes::from_iter((0..random.below(20)).map(|_| [0, 0, 0, 0, 0, 0, 1, 255][random.below(8)]));
        for (a, b) in (0..20_000).map(|_| (key(), key())) {
            assert_eq!(Key::from(a.clone()).cmp(&b.clone().into()), a.cmp(&b), "{a:?} {b:?}");
        }
    }

    #[test]
    fn scans_see_own_writes_in_both_directions_and_only_in_range() {
        let mut w = WriteBuffer::default();
        put(&mut w, "a", Some("own"), false);
        put(&mut w, "c", None, false);
        put(&mut w, "d", Some("own"), false);
        put(&mut w, "z", Some("own"), false);
        let up = w.merge(rows("b=1 c=2 e=3"), &b("b"), &b("z"), false);
        assert_eq!(up, rows("b=1 d=own e=3"));
        let down = w.merge(rows("e=3 c=2 b=1"), &b("a"), &b("zz"), true);
        assert_eq!(down, rows("z=own e=3 d=own b=1 a=own"));
        assert_eq!(w.merge(Vec::new(), &b("a"), &b("a"), false), Vec::new());
        assert!(w.has_writes_in(&b("b"), &b("cc")), "deleting is writing");
        assert!(
            !w.has_writes_in(&b("b"), &b("c"))
                && !w.has_writes_in(&b("e"), &b("z"))
                && !w.has_writes_in(&b("z"), &b("a"))
        );
    }

    #[test]
    fn insert_is_checked_against_own_earlier_writes() {
        let mut w = WriteBuffer::default();
        assert!(put(&mut w, "k", Some("1"), true));
        assert!(!put(&mut w, "k", Some("2"), true), "inserted twice");
        assert!(put(&mut w, "k", None, false));
        assert_eq!(w.to_vec(), [Write { key: b("k"), value: None, insert: true }], "it must still have been absent");
        assert!(put(&mut w, "k", Some("3"), true));
        assert_eq!(w.to_vec(), [Write { key: b("k"), value: Some(b("3")), insert: true }]);
        assert!(put(&mut w, "m", None, false));
        assert!(put(&mut w, "m", Some("4"), true), "deleted by itself before");
        assert_eq!(w.to_vec()[1], Write { key: b("m"), value: Some(b("4")), insert: false });
    }

    /// The observable state of a buffer.
    fn seen(w: &WriteBuffer) -> (Vec<Write>, usize) {
        (w.to_vec(), w.bytes)
    }

    #[test]
    fn rollback_to_savepoint_restores_earlier_writes() {
        let mut w = WriteBuffer::default();
        put(&mut w, "a", Some("1"), true);
        let before = seen(&w);
        for (key, value) in [("a", Some("22")), ("a", None), ("b", Some("3"))] {
            w.put(b(key), value.map(b), false, Some(1)).expect("no own duplicate");
        }
        w.roll_back_to(1);
        assert_eq!(seen(&w), before);
        assert!(!put(&mut w, "a", Some("2"), true), "an insert again");
        assert_eq!((w.stageable_bytes(), w.bytes()), (before.1, before.1), "nothing is kept for the savepoint");
    }

    #[test]
    fn a_key_written_often_since_a_savepoint_is_kept_once() {
        let mut w = WriteBuffer::default();
        put(&mut w, "a", Some("1"), true);
        w.put(b("a"), Some(b("2")), false, Some(1)).expect("no own duplicate");
        let once = w.bytes();
        for _ in 0..100 {
            w.put(b("a"), Some(b("3")), false, Some(1)).expect("no own duplicate");
        }
        assert_eq!(w.bytes(), once);
        w.release(1, None);
        assert_eq!(w.bytes(), w.stageable_bytes());
    }

    #[test]
    fn writes_after_a_savepoint_are_not_staged() {
        let mut w = WriteBuffer::default();
        put(&mut w, "a", Some("1"), false);
        put(&mut w, "c", Some("1"), false);
        w.put(b("b"), Some(b("2")), false, Some(1)).expect("no own duplicate");
        w.put(b("c"), Some(b("2")), false, Some(1)).expect("no own duplicate");
        assert_eq!(w.take(|_| false), [Write { key: b("a"), value: Some(b("1")), insert: false }]);
        assert_eq!((w.take(|_| false), w.stageable_bytes()), (Vec::new(), 0));
        w.roll_back_to(1);
        assert_eq!(w.take(|_| false), [Write { key: b("c"), value: Some(b("1")), insert: false }]);
        w.put(b("d"), None, false, Some(1)).expect("no own duplicate");
        w.forget_savepoints();
        assert_eq!(w.take(|_| false).len(), 1);
        assert_eq!((w.is_empty(), w.bytes()), (true, 0));
    }

    #[test]
    fn savepoints_agree_with_full_copies() {
        let rng = Rng::new(7);
        for _ in 0..300 {
            let mut w = WriteBuffer::default();
            // For each live savepoint, its number and the writes at its creation that have not been staged since.
            let mut copies: Vec<(u64, Vec<Write>)> = Vec::new();
            let mut number = 0;
            for _ in 0..rng.within(1, 80) {
                match rng.below(100) {
                    0..60 => {
                        let key = Bytes::from(vec![b'a' + rng.below(8) as u8]);
                        let value = rng.chance(70).then(|| Bytes::from(vec![b'x'; rng.below(5)]));
                        let insert = value.is_some() && rng.chance(30);
                        let own = w.get(&key).is_some_and(Option::is_some);
                        let put = w.put(key, value, insert, copies.last().map(|copy| copy.0));
                        assert_eq!(put.is_err(), insert && own);
                    }
                    60..75 => {
                        number += 1;
                        copies.push((number, w.to_vec()));
                    }
                    75..85 if !copies.is_empty() => {
                        copies.truncate(rng.below(copies.len()) + 1);
                        let (savepoint, copy) = copies.last().expect("one is left");
                        w.roll_back_to(*savepoint);
                        assert_eq!(w.to_vec(), *copy);
                    }
                    85..95 if !copies.is_empty() => {
                        let at = rng.below(copies.len());
                        let savepoint = copies[at].0;
                        copies.truncate(at);
                        let before = w.to_vec();
                        w.release(savepoint, copies.last().map(|copy| copy.0));
                        assert_eq!(w.to_vec(), before);
                    }
                    _ => {
                        for write in w.take(|_| false) {
                            for (_, copy) in &mut copies {
                                assert!(copy.contains(&write), "no savepoint brings back another value of it");
                                copy.retain(|other| other.key != write.key);
                            }
                        }
                    }
                }
                w.check();
            }
        }
    }

    #[test]
    fn take_frees_all_bytes() {
        let mut w = WriteBuffer::default();
        for i in 0..100u8 {
            w.put(Bytes::from(vec![i]), Some(Bytes::from(vec![0; 1000])), false, None).expect("no own duplicate");
        }
        assert_eq!((w.take(|_| false).len(), w.bytes()), (100, 0));
    }
}
