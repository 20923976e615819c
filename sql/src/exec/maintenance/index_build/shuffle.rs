//! Groups the entries of a page by the replica set that will store them, for a build whose entries cross sets.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::key::SLOTS;
use crate::logical::target::Record;
use crate::storage::Placement;

/// Unsorted entries for one set.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct EntryBatch {
    /// The timestamp of the snapshot that they were derived from.
    pub(super) snapshot: u64,
    /// Their share of the page's rows, for the build's progress.
    pub(super) rows: u64,
    pub(crate) count: u64,
    /// The postcard of each entry's slot, key and value.
    encoded: Bytes,
}

impl EntryBatch {
    pub(super) fn for_each(&self, mut visit: impl FnMut(Placement, &[u8], &[u8])) -> Result<(), Error> {
        let mut rest = &self.encoded[..];
        while !rest.is_empty() {
            let (slot, key, value): (u16, &[u8], &[u8]);
            ((slot, key, value), rest) =
                postcard::take_from_bytes(rest).map_err(|_| Error::internal("a batch of index entries is damaged"))?;
            visit(Placement::Slot(slot), key, value);
        }
        Ok(())
    }
}

/// Collects the batches of one page.
pub(super) struct Shuffle {
    /// The position in `batches` of each slot's set.
    set_of_slot: Vec<usize>,
    /// The number of entries, and their encoding.
    batches: Vec<(u64, Vec<u8>)>,
}

impl Shuffle {
    /// Sets without slots get no batch.
    pub(super) fn new(mut slots_by_set: Vec<Vec<u16>>) -> Shuffle {
        slots_by_set.retain(|slots| !slots.is_empty());
        let mut set_of_slot = vec![0; SLOTS.into()];
        for (set, slots) in slots_by_set.iter().enumerate() {
            slots.iter().for_each(|slot| set_of_slot[usize::from(*slot)] = set);
        }
        Shuffle { set_of_slot, batches: vec![(0, Vec::new()); slots_by_set.len()] }
    }

    pub(super) fn push(&mut self, Record { placement, key, value, .. }: &Record) -> Result<(), Error> {
        let Placement::Slot(slot) = *placement else { return Err(Error::internal("an index entry has no slot")) };
        let (count, encoded) = &mut self.batches[self.set_of_slot[usize::from(slot)]];
        *encoded = postcard::serialize_with_flavor(&(slot, key, value), std::mem::take(encoded))
            .map_err(|_| Error::internal("cannot encode an index entry"))?;
        *count += 1;
        Ok(())
    }

    /// One batch for each set, with the entries that `rows` rows have given since the last call.
    pub(super) fn take(&mut self, snapshot: u64, rows: u64) -> Vec<EntryBatch> {
        let total = self.batches.iter().map(|(count, _)| *count).sum::<u64>().max(1);
        let batch = |(count, encoded): (u64, Vec<u8>)| EntryBatch {
            snapshot,
            rows: rows * count / total,
            count,
            encoded: encoded.into(),
        };
        self.batches.iter_mut().map(std::mem::take).map(batch).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng};

    use super::*;

    #[test]
    fn each_entry_reaches_the_set_of_its_slot_unchanged() {
        let mut random = StdRng::seed_from_u64(1);
        let slots = |parity| Vec::from_iter((0..SLOTS).filter(|slot| slot % 2 == parity));
        let mut shuffle = Shuffle::new(vec![slots(0), Vec::new(), slots(1)]);
        for count in [0, 1, 500] {
            let mut wanted = [Vec::new(), Vec::new()];
            for _ in 0..count {
                let slot = random.random_range(0..SLOTS);
                let mut bytes = || Bytes::from_iter((0..random.random_range(0..300)).map(|_| random.random::<u8>()));
                let record =
                    Record { placement: Placement::Slot(slot), key: bytes(), value: bytes(), exclusive: false };
                shuffle.push(&record).unwrap();
                wanted[usize::from(slot % 2)].push((record.placement, record.key.to_vec(), record.value.to_vec()));
            }
            let found = shuffle.take(7, count).into_iter().map(|batch| {
                let mut entries = Vec::new();
                batch
                    .for_each(|placement, key, value| entries.push((placement, key.to_vec(), value.to_vec())))
                    .unwrap();
                assert_eq!((batch.snapshot, batch.rows, batch.count), (7, entries.len() as u64, entries.len() as u64));
                entries
            });
            assert!(found.eq(wanted), "{count} entries");
        }
    }
}
