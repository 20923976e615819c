//! Lists a repository's objects by sequence number, with few requests in a row.
//!
//! A week of continuous backups has 600,000 manifests, and a bucket lists 1,000 objects per request. Buckets list in
//! lexicographic order and can start at any name. So ranges are listed in parallel, and the latest backup is found by
//! binary search. A store with unsorted listings, such as a directory, is read in one pass.

use std::ops::Range;

use futures::TryStreamExt as _;
use futures::future::try_join_all;

use crate::Error;
use crate::manifest::Name;
use crate::repository::{BACKUPS, Repository, with_retries};

/// Sequence numbers per request: one page, less the entry that shows where the listing continues.
const WINDOW: u64 = if cfg!(test) { 9 } else { 999 };
/// Concurrent listing requests.
const WINDOWS_MAX: u64 = 32;
/// All sequence numbers.
pub(crate) const ALL: Range<u64> = 0..u64::MAX;

/// An object whose name begins with a sequence number.
pub(crate) struct Entry {
    pub(crate) sequence: u64,
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

struct Window {
    entries: Vec<Entry>,
    /// The first sequence number after the window, in a sorted store.
    next: Option<u64>,
}

fn sequence_of(name: &str) -> Option<u64> {
    name.split_once('-').filter(|(digits, _)| digits.len() == 10)?.0.parse().ok()
}

fn names(entries: &[Entry]) -> Vec<Name> {
    let mut names: Vec<Name> = entries.iter().filter_map(|entry| entry.name.parse().ok()).collect();
    names.sort_unstable();
    names
}

impl Repository {
    /// All backups, the oldest first.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub async fn list(&self) -> Result<Vec<Name>, Error> {
        self.list_range(ALL).await
    }

    pub(crate) async fn list_range(&self, sequences: Range<u64>) -> Result<Vec<Name>, Error> {
        Ok(names(&self.scan(BACKUPS, sequences).await?))
    }

    /// The latest backup.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub async fn latest(&self) -> Result<Option<Name>, Error> {
        let first = self.window(BACKUPS, 0..self.window_size()).await?;
        let Some(mut present) = first.next else { return Ok(names(&first.entries).pop()) };
        let (mut absent, mut step) = (None, WINDOW);
        while absent.is_none_or(|absent: u64| absent.saturating_sub(present) > WINDOW) {
            let probe = absent.map_or(present + step, |absent| present.midpoint(absent));
            match self.window(BACKUPS, probe..probe).await?.next {
                Some(next) => (present, step) = (next, step.saturating_mul(4)),
                None => absent = Some(probe),
            }
        }
        match self.list_range(present..u64::MAX).await?.pop() {
            // The last objects are not manifests, or were deleted meanwhile.
            None => Ok(self.list().await?.pop()),
            latest => Ok(latest),
        }
    }

    /// The objects of a folder with these sequence numbers, in no particular order.
    pub(crate) async fn scan(&self, folder: &str, sequences: Range<u64>) -> Result<Vec<Entry>, Error> {
        let (size, end) = (self.window_size(), sequences.end);
        let (mut entries, mut next, mut width) = (Vec::new(), Some(sequences.start), 1);
        while let Some(first) = next.filter(|first| *first < end) {
            let starts = (0..width).map(|index| first.saturating_add(size.saturating_mul(index)));
            let ranges =
                starts.take_while(|start| *start < end).map(|start| start..start.saturating_add(size).min(end));
            for window in try_join_all(ranges.map(|range| self.window(folder, range))).await? {
                entries.extend(window.entries);
                next = window.next;
            }
            width = (width * 4).min(WINDOWS_MAX);
        }
        Ok(entries)
    }

    fn window_size(&self) -> u64 {
        if self.location.is_sorted { WINDOW } else { u64::MAX }
    }

    async fn window(&self, folder: &str, sequences: Range<u64>) -> Result<Window, Error> {
        with_retries(|| self.list_window(folder, sequences.clone())).await
    }

    async fn list_window(&self, folder: &str, sequences: Range<u64>) -> Result<Window, Error> {
        let (store, prefix) = (&self.location.store, self.path(folder));
        let mut objects = match sequences.start {
            0 => store.list(Some(&prefix)),
            start => store.list_with_offset(Some(&prefix), &self.path(&format!("{folder}/{start:010}"))),
        };
        let mut entries = Vec::new();
        while let Some(object) = objects.try_next().await? {
            let name = object.location.as_ref().strip_prefix(prefix.as_ref()).and_then(|rest| rest.strip_prefix('/'));
            let Some((name, sequence)) = name.and_then(|name| Some((name, sequence_of(name)?))) else { continue };
            if sequences.contains(&sequence) {
                entries.push(Entry { sequence, name: name.to_owned(), bytes: object.size });
            } else if sequence >= sequences.end && self.location.is_sorted {
                return Ok(Window { entries, next: Some(sequence) });
            }
        }
        Ok(Window { entries, next: None })
    }
}
