//! The journal: the keys that were written while an epoch is held, so that an incremental backup reads only those.
//!
//! Each installed version adds an entry to the `meta` column family in the same write batch. The entry's key is the
//! version's commit timestamp and row key. The journal is complete above [`Journal::since`], except for staged writes
//! that are still in the backlog. A load adds one entry, whose value is the ranges of its keys. Changes that the
//! journal does not cover are found by a scan of all rows.
//!
//! The journal's state is stored at the end of the `position` record in `meta`. An older binary, which keeps no
//! journal, rewrites that record without that state and thereby ends the journal.

use std::collections::{BTreeSet, VecDeque};
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use parking_lot::Mutex;

use super::kv::{Batch, Family, KeyRange};
use super::loads::merge_ranges;
use super::record::{self, VersionHead};
use super::{ReplicatedState, Store, StoreError, prefixed};
use crate::clock::Timestamp;
use crate::protocol::ChangePage;

pub(super) const PREFIX_JOURNAL: u8 = b'J';
/// The length of an entry's prefix and timestamp.
const KEY_OFFSET: usize = 9;
/// In the entry of a load, this and the transaction take the place of the row key. No storage id is this high.
const LOAD_KEY_PREFIX: [u8; 4] = [0xff; 4];

/// The journal restarts if it grows by more than this while the oldest held epoch stays the same.
const BYTES_MAX: u64 = 256 << 20;
/// Each trim leaves a range tombstone, so the journal is trimmed only after it has grown by this much.
const TRIM_BYTES: u64 = 1 << 20;
/// The memory for the keys that one pass over the journal sorts, and the overhead of each key.
const WINDOW_BYTES: usize = if cfg!(test) { 1 << 12 } else { 32 << 20 };
const KEY_OVERHEAD: usize = 48;
/// The most cached [`Window`]s, one per running backup. A backup whose window is evicted scans the journal again.
const WINDOWS_MAX: usize = 3;
/// The most rows of loads' ranges that one window examines. A range may be mostly older rows, and a request must end.
const LOADED_ROWS_MAX: usize = if cfg!(test) { 16 } else { 256 << 10 };
const KEYS_PER_PAGE: usize = if cfg!(test) { 32 } else { 2048 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Journal {
    /// The journal has every version that was committed after this timestamp.
    pub(crate) since: Timestamp,
    /// The bytes added since it was last trimmed.
    pub(crate) bytes: u64,
}

/// All keys of a range that were written between two epochs.
struct Window {
    epochs: [Timestamp; 2],
    range: Range<Bytes>,
    keys: BTreeSet<Bytes>,
    bytes: usize,
}

/// The windows that have unread keys, the least recently used first.
#[derive(Default)]
pub(super) struct Windows(Mutex<VecDeque<Window>>);

fn entry_prefix(commit: Timestamp) -> Vec<u8> {
    prefixed(PREFIX_JOURNAL, &commit.0.to_be_bytes())
}

impl ReplicatedState {
    /// Adds an installed version to the journal, if there is one.
    pub(crate) fn add_to_journal(&mut self, batch: &mut Batch, key: &[u8], commit: Timestamp) {
        let Some(journal) = self.journal.as_mut().filter(|journal| commit > journal.since) else { return };
        let entry = |out: &mut Vec<u8>| {
            out.push(PREFIX_JOURNAL);
            out.extend_from_slice(&commit.0.to_be_bytes());
            out.extend_from_slice(key);
        };
        batch.put_with(Family::Meta, entry, |_| {});
        journal.bytes += (KEY_OFFSET + key.len()) as u64;
    }

    /// Adds a committed load to the journal, if there is one.
    pub(crate) fn add_load_to_journal(&mut self, batch: &mut Batch, ranges: &[Range<Bytes>], head: VersionHead) {
        let Some(journal) = self.journal.as_mut().filter(|journal| head.commit > journal.since) else { return };
        let entry = [&entry_prefix(head.commit)[..], &LOAD_KEY_PREFIX, &record::txn_key(head.txn)].concat();
        let value = postcard::to_vec(ranges).expect("it has no unserialisable parts");
        journal.bytes += (entry.len() + value.len()) as u64;
        batch.put(Family::Meta, entry, value);
    }

    /// Starts, trims or ends the journal according to the oldest held epoch. To be called between commands.
    pub(crate) fn adjust_journal(&mut self, batch: &mut Batch) {
        match (&mut self.journal, self.ledger.oldest_held()) {
            (None, None) => {}
            (Some(journal), Some(held)) if journal.bytes >= TRIM_BYTES && held > journal.since => {
                batch.delete_range(Family::Meta, [PREFIX_JOURNAL], entry_prefix(held.next()));
                *journal = Journal { since: held, bytes: 0 };
            }
            (Some(journal), Some(_)) if journal.bytes <= BYTES_MAX => {}
            (journal, held) => {
                batch.delete_range(Family::Meta, [PREFIX_JOURNAL], [PREFIX_JOURNAL + 1]);
                *journal = held.map(|_| Journal { since: self.max_timestamp, bytes: 0 });
            }
        }
    }
}

impl Window {
    /// Adds a key. If the window exceeds its memory limit, its range is shortened.
    fn add(&mut self, key: &[u8]) {
        if *self.range.start <= *key && *key < *self.range.end && self.keys.insert(Bytes::copy_from_slice(key)) {
            self.bytes += key.len() + KEY_OVERHEAD;
        }
        while self.bytes > WINDOW_BYTES
            && self.keys.len() > 1
            && let Some(last) = self.keys.pop_last()
        {
            self.bytes -= last.len() + KEY_OVERHEAD;
            self.range.end = last;
        }
    }
}

impl Store {
    /// Returns a page of the changes between two epochs, or `None` if the journal does not reach back to the first
    /// epoch. All outcomes up to the second epoch must be applied. `compare` builds the page from the first changed
    /// keys and the key at which to resume.
    pub(crate) fn journaled_changes(
        &self,
        epochs: [Timestamp; 2],
        range: Range<Bytes>,
        compare: impl FnOnce(&[Bytes], Option<Bytes>) -> Result<ChangePage, StoreError>,
    ) -> Result<Option<ChangePage>, StoreError> {
        let cached = {
            let mut windows = self.windows.0.lock();
            let hit = windows.iter().position(|window| window.epochs == epochs && window.range.contains(&range.start));
            hit.and_then(|index| windows.remove(index))
        };
        let window = match cached {
            Some(window) => Some(window),
            None => quorate_budget::run_blocking(|| self.read_window(epochs, range.clone()))?,
        };
        let Some(window) = window else { return Ok(None) };
        let end = (&range.end).min(&window.range.end);
        let mut rest = window.keys.range::<Bytes, _>(&range.start..end).cloned();
        let keys = Vec::from_iter(rest.by_ref().take(KEYS_PER_PAGE));
        let page = compare(&keys, rest.next().or_else(|| (*end < range.end).then(|| end.clone())))?;
        if page.resume.as_ref().is_some_and(|resume| window.range.contains(resume)) {
            let mut windows = self.windows.0.lock();
            if windows.len() == WINDOWS_MAX {
                windows.pop_front();
            }
            windows.push_back(window);
        }
        Ok(Some(page))
    }

    /// Frees the windows of abandoned backups. To be called when no epoch is held.
    pub(crate) fn clear_journal_windows(&self) {
        self.windows.0.lock().clear();
    }

    /// Removes the entries of a journal that an older binary has ended.
    pub(super) fn remove_ended_journal(&self) -> Result<(), StoreError> {
        let (start, end, mut batch) = ([PREFIX_JOURNAL], [PREFIX_JOURNAL + 1], None);
        self.kv.scan(
            Family::Meta,
            KeyRange { start: Some(&start), end: Some(&end), reverse: false },
            &mut |_, _| {
                batch.insert(Batch::default()).delete_range(Family::Meta, start, end);
                Ok(ControlFlow::Break(()))
            },
        )?;
        batch.map_or(Ok(()), |batch| self.kv.write(&batch))
    }

    /// Adds the keys in a load's range that have changed since the window's first epoch. Ends the window once
    /// `rows_left` are examined.
    fn add_loaded_keys(
        &self,
        window: &mut Window,
        keys: Range<Bytes>,
        rows_left: &mut usize,
    ) -> Result<(), StoreError> {
        let (start, end) = (keys.start.max(window.range.start.clone()), keys.end.min(window.range.end.clone()));
        if start >= end {
            return Ok(());
        }
        self.kv.scan(
            Family::Rows,
            KeyRange { start: Some(&start), end: Some(&end), reverse: false },
            &mut |key, row| {
                let Some(left) = rows_left.checked_sub(1) else {
                    window.range.end = Bytes::copy_from_slice(key.min(&window.range.end));
                    return Ok(ControlFlow::Break(()));
                };
                *rows_left = left;
                if VersionHead::decode(row).ok_or_else(|| self.malformed(Family::Rows))?.commit > window.epochs[0] {
                    window.add(key);
                }
                Ok(if *key < *window.range.end { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            },
        )
    }

    fn read_window(&self, [since, until]: [Timestamp; 2], range: Range<Bytes>) -> Result<Option<Window>, StoreError> {
        let is_complete = || -> Result<bool, StoreError> {
            let mut stored = ReplicatedState::default();
            self.load_position(&mut stored)?;
            Ok(stored.journal.is_some_and(|journal| journal.since <= since))
        };
        if !is_complete()? {
            return Ok(None);
        }
        let mut window = Window { epochs: [since, until], range, keys: BTreeSet::new(), bytes: 0 };
        // Read the backlog first, because a write that is installed meanwhile moves from the backlog to the journal.
        // The opposite order could miss it.
        for backlog_entry in self.backlog().iter().flat_map(|backlog| backlog.values()) {
            let (start, end) = ((&backlog_entry.start).max(&window.range.start).clone(), &backlog_entry.end);
            if start < end && backlog_entry.committed.is_some_and(|[_, commit, _]| since < commit && commit <= until) {
                let staged = KeyRange { start: Some(&start), end: Some(end), reverse: false };
                self.kv.scan(Family::Staged, staged, &mut |key, _| {
                    window.add(key);
                    Ok(if *key < *window.range.end { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
                })?;
            }
        }
        let mut loaded = Vec::new();
        if since < until {
            let (start, end) = (entry_prefix(since.next()), entry_prefix(until.next()));
            let entries = KeyRange { start: Some(&start), end: Some(&end), reverse: false };
            self.kv.scan(Family::Meta, entries, &mut |entry, load| {
                match load {
                    [] => window.add(entry.get(KEY_OFFSET..).ok_or_else(|| self.malformed(Family::Meta))?),
                    _ => loaded.extend(postcard::from_bytes::<Vec<_>>(load).map_err(|_| self.malformed(Family::Meta))?),
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        merge_ranges(&mut loaded, |_, _| false);
        let mut rows_left = LOADED_ROWS_MAX;
        loaded.into_iter().try_for_each(|keys| self.add_loaded_keys(&mut window, keys, &mut rows_left))?;
        // Check again, because the journal may have been trimmed meanwhile.
        Ok(is_complete()?.then_some(window))
    }
}
