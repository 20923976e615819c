//! An *extent*: a copy of all entries in one short key range, in a single buffer.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use crate::store::StoreError;
use crate::store::kv::Visitor;
use crate::store::record::VersionHead;

/// The memory of an extent besides its buffers and bounds: its own fields, and its place in the map.
const OVERHEAD: usize = 256;

#[derive(Clone, Debug, Default)]
pub(super) struct Extent {
    pub(super) keys: Range<Bytes>,
    /// In key order.
    slots: Vec<Slot>,
    /// Keys and values in any order, and those that were replaced since the buffer was last repacked.
    buffer: Vec<u8>,
}

/// The offsets of an entry's key, of its value, and of the value's end.
#[derive(Clone, Copy, Debug)]
struct Slot([u32; 3]);

impl Slot {
    fn key(self) -> Range<usize> {
        self.0[0] as usize..self.0[1] as usize
    }

    fn value(self) -> Range<usize> {
        self.0[1] as usize..self.0[2] as usize
    }

    fn len(self) -> usize {
        (self.0[2] - self.0[0]) as usize
    }
}

impl Extent {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The size of the buffer, including replaced entries.
    pub(super) fn buffer_len(&self) -> usize {
        self.buffer.len()
    }

    pub(super) fn memory(&self) -> usize {
        // The map has its own copy of the start key.
        let bounds = 2 * self.keys.start.len() + self.keys.end.len();
        OVERHEAD + bounds + self.buffer.capacity() + self.slots.capacity() * size_of::<Slot>()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.search(key).ok().map(|index| &self.buffer[self.slots[index].value()])
    }

    /// Visits the entries of a range, which may reach beyond the extent.
    pub(super) fn scan(
        &self,
        keys: Range<&[u8]>,
        reverse: bool,
        visit: Visitor<'_>,
    ) -> Result<ControlFlow<()>, StoreError> {
        let position = |key| self.search(key).unwrap_or_else(|index| index);
        let mut slots = self.slots[position(keys.start)..position(keys.end)].iter();
        while let Some(slot) = if reverse { slots.next_back() } else { slots.next() } {
            if visit(&self.buffer[slot.key()], &self.buffer[slot.value()])?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Appends an entry regardless of its key. The caller must establish the order.
    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) {
        let slot = self.append(key, value);
        self.slots.push(slot);
    }

    pub(super) fn reverse(&mut self) {
        self.slots.reverse();
    }

    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) {
        let position = self.search(key);
        if let Ok(index) = position
            && let Slot([start, key_end, _]) = self.slots[index]
            && value.len() <= self.slots[index].value().len()
        {
            self.slots[index] = Slot([start, key_end, key_end + value.len() as u32]);
            return self.buffer[self.slots[index].value()].copy_from_slice(value);
        }
        let needed = key.len() + value.len();
        if self.buffer.len() + needed > self.buffer.capacity() {
            *self = self.repacked(self.keys.clone(), 0..self.len(), needed + self.buffer.len() / 4);
        }
        let slot = self.append(key, value);
        match position {
            Ok(index) => self.slots[index] = slot,
            Err(index) => self.slots.insert(index, slot),
        }
    }

    pub(super) fn delete(&mut self, key: &[u8]) {
        if let Ok(index) = self.search(key) {
            self.slots.remove(index);
        }
    }

    /// The same entries without spare memory.
    pub(super) fn shrunk(&self) -> Extent {
        self.repacked(self.keys.clone(), 0..self.len(), 0)
    }

    /// The lower and the upper half of an extent with at least two entries.
    pub(super) fn halves(&self) -> [Extent; 2] {
        let middle = self.len() / 2;
        let boundary = Bytes::copy_from_slice(&self.buffer[self.slots[middle].key()]);
        [
            self.repacked(self.keys.start.clone()..boundary.clone(), 0..middle, 0),
            self.repacked(boundary..self.keys.end.clone(), middle..self.len(), 0),
        ]
    }

    /// How many entries are the versions of deleted rows.
    pub(super) fn deletions(&self) -> usize {
        let is_deletion = |slot: &&Slot| VersionHead::decode(&self.buffer[slot.value()]).is_some_and(|it| it.deleted);
        self.slots.iter().filter(is_deletion).count()
    }

    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        self.slots.binary_search_by(|slot| self.buffer[slot.key()].cmp(key))
    }

    fn append(&mut self, key: &[u8], value: &[u8]) -> Slot {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
        let offsets = [start, start + key.len(), self.buffer.len()];
        Slot(offsets.map(|offset| u32::try_from(offset).expect("an extent is split long before it has 4 GiB")))
    }

    fn repacked(&self, keys: Range<Bytes>, entries: Range<usize>, spare_bytes: usize) -> Extent {
        let slots = &self.slots[entries];
        let buffer = Vec::with_capacity(slots.iter().map(|slot| slot.len()).sum::<usize>() + spare_bytes);
        let mut packed = Extent { keys, slots: Vec::with_capacity(slots.len() + spare_bytes.min(8)), buffer };
        slots.iter().for_each(|slot| packed.push(&self.buffer[slot.key()], &self.buffer[slot.value()]));
        packed
    }
}
