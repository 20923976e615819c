//! A bounded run of rows or index entries, which are added in any order and returned in key order.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::key::{STORAGE_ID_LENGTH, storage_id};
use crate::logical::target::Record;
use crate::storage::Placement;

/// A run takes at most the instance's memory divided by this number, clamped to the bounds in [`RUN_BYTES`].
const MEMORY_SHARE: usize = 10;
const RUN_BYTES: (usize, usize) = (1 << 20, 256 << 20);
/// The record limit of a run. It bounds the time of the sort's first partitioning step, which does not yield. The limit
/// is just below a power of two, so that one more page of records fits without doubling the capacity of `items`.
const RUN_RECORDS: usize = (1 << 20) - (16 << 10);
/// Keys and values are packed into blocks of this size.
const BLOCK_BYTES: usize = 256 << 10;
pub(super) const CHUNK_RECORDS: usize = 24 << 10;
pub(super) const CHUNK_BYTES: usize = 3 << 20;

pub(super) fn run_bytes() -> usize {
    (quorate_budget::limit() / MEMORY_SHARE).clamp(RUN_BYTES.0, RUN_BYTES.1)
}

/// One record, whose key and value lie in a block.
struct Item {
    storage_id: u32,
    /// The first 16 bytes of the key after its storage id. They decide most comparisons.
    prefix: [u64; 2],
    block: u32,
    start: u32,
    key_length: u32,
    value_length: u32,
    placement: Placement,
    exclusive: bool,
}

#[derive(Default)]
pub(super) struct SortedRun {
    items: Vec<Item>,
    blocks: Vec<Bytes>,
    open_block: Vec<u8>,
    bytes: usize,
    /// The items before this position have been returned.
    taken: usize,
    /// Partition boundaries in `items`, in descending order. No item before a boundary is greater than any at or after
    /// it.
    partitions: Vec<usize>,
}

impl SortedRun {
    /// Whether the run should be emptied before more is added. A run is full sooner if the instance is short of memory.
    pub(super) fn is_full(&self, bytes_max: usize) -> bool {
        self.bytes >= bytes_max
            || self.items.len() >= RUN_RECORDS
            || (self.bytes >= RUN_BYTES.0 && quorate_budget::admit(self.bytes).is_err())
    }

    /// Adds a record. All must be added before the first is taken.
    pub(super) fn push(&mut self, placement: Placement, key: &[u8], value: &[u8], exclusive: bool) {
        let length = key.len() + value.len();
        if self.open_block.len() + length > self.open_block.capacity() {
            self.close_block();
            self.open_block.reserve_exact(length.max(BLOCK_BYTES));
            self.bytes += self.open_block.capacity();
        }
        let (mut prefix, rest) = ([0; 16], &key[STORAGE_ID_LENGTH..]);
        prefix[..rest.len().min(16)].copy_from_slice(&rest[..rest.len().min(16)]);
        let prefix = u128::from_be_bytes(prefix);
        let narrow = |number: usize| u32::try_from(number).expect("a run is far below 4 GiB");
        self.items.push(Item {
            storage_id: storage_id(key).unwrap_or_default(),
            prefix: [(prefix >> 64) as u64, prefix as u64],
            block: narrow(self.blocks.len()),
            start: narrow(self.open_block.len()),
            key_length: narrow(key.len()),
            value_length: narrow(value.len()),
            placement,
            exclusive,
        });
        self.open_block.extend_from_slice(key);
        self.open_block.extend_from_slice(value);
        self.bytes += size_of::<Item>();
    }

    fn close_block(&mut self) {
        if !self.open_block.is_empty() {
            self.blocks.push(std::mem::take(&mut self.open_block).into());
        }
    }

    /// The next records in key order. At the end it returns `None`, and the run is empty again.
    ///
    /// This is an incremental quicksort: each call partitions the remaining records until the smallest ones fit into a
    /// chunk, and sorts only those.
    pub(super) fn next_chunk(&mut self) -> Option<Vec<Record>> {
        if self.taken == self.items.len() {
            *self = SortedRun::default();
            return None;
        }
        self.close_block();
        let SortedRun { items, blocks, partitions, taken, bytes, .. } = self;
        let key = |item: &Item| &blocks[item.block as usize][item.start as usize..][..item.key_length as usize];
        let order = |a: &Item, b: &Item| -> Ordering {
            (a.storage_id, a.prefix).cmp(&(b.storage_id, b.prefix)).then_with(|| key(a).cmp(key(b)))
        };
        let records_max = (CHUNK_BYTES / (*bytes / items.len())).clamp(1, CHUNK_RECORDS);
        let mut end = partitions.pop().unwrap_or(items.len());
        while end - *taken > records_max {
            partitions.push(end);
            let half = (end - *taken).div_ceil(records_max) / 2 * records_max;
            items[*taken..end].select_nth_unstable_by(half, order);
            end = *taken + half;
        }
        let sorted = &mut items[*taken..end];
        sorted.sort_unstable_by(order);
        // `records_max` assumes the average record size, but large records may be adjacent, so limit the bytes too.
        let mut length = 0;
        let fits = |item: &&Item| {
            length += (item.key_length + item.value_length) as usize;
            length <= CHUNK_BYTES
        };
        let chunk = &sorted[..sorted.iter().take_while(fits).count().max(1)];
        *taken += chunk.len();
        partitions.extend((*taken < end).then_some(end));
        // One buffer per chunk, so that a chunk in flight does not keep the whole run in memory.
        let mut packed = Vec::with_capacity(chunk.iter().map(|it| (it.key_length + it.value_length) as usize).sum());
        for item in chunk {
            let record = &blocks[item.block as usize][item.start as usize..];
            packed.extend_from_slice(&record[..(item.key_length + item.value_length) as usize]);
        }
        let mut packed = Bytes::from(packed);
        let record = |item: &Item| Record {
            placement: item.placement,
            key: packed.split_to(item.key_length as usize),
            value: packed.split_to(item.value_length as usize),
            exclusive: item.exclusive,
        };
        Some(chunk.iter().map(record).collect())
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng};

    use super::*;

    #[test]
    fn records_leave_in_key_order_in_bounded_chunks() {
        let (mut random, mut run) = (StdRng::seed_from_u64(1), SortedRun::default());
        for (count, value_length) in [(0, 0), (1, 0), (4 * CHUNK_RECORDS + 7, 3), (40, BLOCK_BYTES + 1)] {
            let mut expected = Vec::new();
            for _ in 0..count {
                // Few distinct bytes, so that keys repeat, are prefixes of each other, and differ only in late bytes.
                let tail = Vec::from_iter((0..random.random_range(0..24)).map(|_| u8::from(random.random_bool(0.1))));
                let (key, value) = ([&[0, 0, 4, 0], &tail[..]].concat(), vec![tail.len() as u8; value_length]);
                let (placement, exclusive) = (Placement::Slot(tail.len() as u16), tail.len() > 9);
                run.push(placement, &key, &value, exclusive);
                expected.push(Record { placement, key: key.into(), value: value.into(), exclusive });
            }
            expected.sort_by(|a, b| a.key.cmp(&b.key));
            let chunks = Vec::from_iter(std::iter::from_fn(|| run.next_chunk()));
            assert!(chunks.iter().all(|chunk| chunk.len() <= CHUNK_RECORDS.min(CHUNK_BYTES / value_length.max(1))));
            assert!(chunks.concat() == expected, "{count} records");
        }
    }

    #[test]
    fn large_records_that_sort_together_do_not_overfill_a_chunk() {
        let mut run = SortedRun::default();
        let key = |number: u64| number.to_be_bytes();
        for number in (0..100_000).rev() {
            let value = vec![0; if (500..1500).contains(&number) { 10_000 } else { 0 }];
            run.push(Placement::Slot(0), &key(number), &value, false);
        }
        let chunks = Vec::from_iter(std::iter::from_fn(|| run.next_chunk()));
        let bytes = |chunk: &Vec<Record>| chunk.iter().map(|it| it.key.len() + it.value.len()).sum::<usize>();
        assert!(chunks.iter().all(|chunk| bytes(chunk) <= CHUNK_BYTES));
        assert!(chunks.iter().flatten().map(|it| it.key.to_vec()).eq((0..100_000).map(|number| key(number).to_vec())));
    }
}
