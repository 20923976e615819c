//! Chooses the slots for a large load into tables without a primary key, whose hidden row ids begin with their slot.
//!
//! A small transaction keeps such rows in a replica set that it writes to anyway. A load instead fills one slot after
//! the other, each with a *run* of rows, and so spreads evenly over all sets. Runs grow with the load, so that those of
//! a large one become sorted files (rule 34, ingested files).

use quorate_sql::key::SLOTS;
use quorate_txn::coordinator::RunPrefix;

/// A transaction is a load once it has written this many bytes, to any table.
const LOAD_BYTES_MIN: u64 = 4 << 20;
/// From this many bytes on, its new rows are reported as runs even before it is a load, so that their first batches do
/// not become files across all slots.
const REPORTED_BYTES_MIN: u64 = 128 << 10;
/// A run is this many times smaller than the load before it, within the bounds below.
const RUNS_PER_LOAD: u64 = 64;
const RUN_BYTES_MIN: u64 = 64 << 10;
const RUN_BYTES_MAX: u64 = 4 << 20;
/// The distance between the slots of consecutive runs. It visits every slot, and any few runs lie far apart.
const STRIDE: u16 = 2531;

/// A row id without its slot. The ids of one gateway ascend.
type Serial = [u8; 14];

#[derive(Default)]
pub(super) struct LoadSlots {
    bytes: u64,
    run: Option<Run>,
    /// The ids that the transaction has been given and has not written yet.
    unwritten: Option<std::ops::RangeInclusive<Serial>>,
}

struct Run {
    slot: u16,
    /// The value of [`LoadSlots::bytes`] at which the next run begins.
    end: u64,
}

impl LoadSlots {
    /// Counts a write. Returns the prefix of its run, if it is a new row with a hidden id.
    pub(super) fn note_write(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<RunPrefix> {
        self.bytes += (key.len() + value.map_or(0, <[u8]>::len)) as u64;
        let (unwritten, (prefix, serial)) = (self.unwritten.as_mut()?, key.split_first_chunk()?);
        let serial = Serial::try_from(serial).ok().filter(|serial| unwritten.contains(serial))?;
        *unwritten = serial..=*unwritten.end();
        Some(*prefix)
    }

    /// The slot for the row with this id, if the transaction is a load. `first` chooses that of the first run.
    pub(super) fn slot(&mut self, id: &[u8; 16], first: impl FnOnce() -> u16) -> Option<u16> {
        let [_, _, serial @ ..] = *id;
        if self.bytes >= REPORTED_BYTES_MIN {
            self.unwritten = Some(self.unwritten.as_ref().map_or(serial, |ids| *ids.start())..=serial);
        }
        if self.bytes < LOAD_BYTES_MIN {
            return None;
        }
        let end = self.bytes + (self.bytes / RUNS_PER_LOAD).clamp(RUN_BYTES_MIN, RUN_BYTES_MAX);
        let run = self.run.get_or_insert_with(|| Run { slot: first() % SLOTS, end });
        if self.bytes >= run.end {
            (run.slot, run.end) = ((run.slot + STRIDE) % SLOTS, end);
        }
        Some(run.slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROW: [u8; 4076] = [0; 4076];

    /// The key of the next row, if the transaction is a load.
    fn next_key(slots: &mut LoadSlots, number: u128) -> Option<Vec<u8>> {
        let id = number.to_be_bytes();
        slots.slot(&id, || 9).map(|slot| [&[0, 0, 1, 0], &slot.to_be_bytes()[..], &id[2..]].concat())
    }

    #[test]
    fn a_load_of_any_size_spreads_evenly_over_ranges_of_slots_and_over_sets() {
        for rows in [2000, 20_000, 200_000] {
            let (mut slots, mut by_range, mut by_set) = (LoadSlots::default(), [0; 4], [0; 3]);
            slots.bytes = LOAD_BYTES_MIN - 1;
            assert_eq!(next_key(&mut slots, 0), None);
            slots.bytes += 1;
            for number in 0..rows {
                let key = next_key(&mut slots, number).unwrap();
                let [.., high, low] = slots.note_write(&key, Some(&ROW)).unwrap();
                let slot = usize::from(u16::from_be_bytes([high, low]));
                by_range[slot / 1024] += 1;
                by_set[slot % 3] += 1;
            }
            for counts in [&by_range[..], &by_set] {
                let is_even = |count: &u128| (85..=115).contains(&(100 * count * counts.len() as u128 / rows));
                assert!(counts.iter().all(is_even), "{counts:?}");
            }
        }
    }

    #[test]
    fn a_row_that_is_written_again_is_no_part_of_a_run() {
        let mut slots = LoadSlots { bytes: LOAD_BYTES_MIN, ..LoadSlots::default() };
        let keys = [5, 6, 7].map(|number| next_key(&mut slots, number).unwrap());
        let is_new = [0, 1, 0, 2, 1].map(|row| slots.note_write(&keys[row], Some(&ROW)).is_some());
        assert_eq!(is_new, [true, true, false, true, false]);
        assert_eq!(slots.note_write(&keys[2][..19], Some(&ROW)), None);
    }
}
