//! Finds changed rows that match a predicate (rule 25, predicate reads). The predicate is tested on every version of a
//! changed row, from the one that the snapshot sees to the newest. The result therefore holds for any later snapshot,
//! whichever version that snapshot sees or finds in its uncertainty interval.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::kv::{Family, KeyRange};
use super::record::{self, VersionHead};
use super::{Store, StoreError};
use crate::clock::Timestamp;
use crate::protocol::{PredicateRead, TxnId};

/// The most entries that one call visits, and the most changed keys that it returns.
const ENTRIES_MAX: usize = 16_384;
pub(crate) const CHANGED_MAX: usize = 1024;

/// Keys that have changed, in order.
#[derive(Debug, Default)]
pub(crate) struct ChangedKeys {
    pub(crate) keys: Vec<Bytes>,
    /// Where to continue, if the range is incomplete.
    pub(crate) resume: Option<Bytes>,
}

impl Store {
    /// The first keys in the predicate read's range that have versions newer than the snapshot.
    pub(crate) fn changed_keys(
        &self,
        predicate_read: &PredicateRead,
        snapshot: Timestamp,
    ) -> Result<ChangedKeys, StoreError> {
        let (mut changed, mut visited) = (ChangedKeys::default(), 0);
        let range = KeyRange { start: Some(&predicate_read.start), end: Some(&predicate_read.end), reverse: false };
        self.scan_newest(self.backlog().as_deref(), range, snapshot, &mut |key, version| {
            if visited == ENTRIES_MAX || changed.keys.len() == CHANGED_MAX {
                changed.resume = Some(Bytes::copy_from_slice(key));
                return Ok(ControlFlow::Break(()));
            }
            visited += 1;
            if VersionHead::decode(version).ok_or_else(|| self.malformed(Family::Rows))?.changed_at() > snapshot {
                changed.keys.push(Bytes::copy_from_slice(key));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(changed)
    }

    /// The last writer of a changed key, if the predicate matches its value at the snapshot or any later value.
    pub(crate) fn writer_if_any_version_matches(
        &self,
        key: &[u8],
        snapshot: Timestamp,
        matches_predicate: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<Option<TxnId>, StoreError> {
        let (mut writer, mut has_matched) = (None, false);
        let mut visit_version = |version: &[u8]| {
            let (head, value) = VersionHead::split(version).ok_or_else(|| self.malformed(Family::Rows))?;
            writer.get_or_insert(head.txn);
            has_matched = !head.deleted && matches_predicate(value);
            Ok(if has_matched || head.changed_at() <= snapshot {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        };
        // Read the backlog (staged writes that are not installed yet), then `rows`, then `history`, because versions
        // move in that direction (rule 24, staged write visibility). A version that moves meanwhile is seen twice.
        let mut flow = ControlFlow::Continue(());
        if let Some(backlog) = self.backlog()
            && let Some(version) = self.backlog_version(&backlog, key)?
        {
            flow = visit_version(&version)?;
        }
        if flow.is_continue()
            && let Some(version) = self.get(Family::Rows, key)?
            && visit_version(&version)?.is_continue()
        {
            let installed = VersionHead::decode(&version).ok_or_else(|| self.malformed(Family::Rows))?;
            let start = record::history_key(key, installed.prepare);
            let range = KeyRange { start: Some(&start), end: None, reverse: false };
            self.kv.scan(Family::History, range, &mut |entry, value| {
                let is_too_old = record::superseded_at(value).is_some_and(|superseded| superseded <= snapshot);
                if is_too_old || !entry.starts_with(record::prefix_of_history_key(&start)) {
                    return Ok(ControlFlow::Break(()));
                }
                visit_version(record::history_version(value).ok_or_else(|| self.malformed(Family::History))?)
            })?;
        }
        Ok(writer.filter(|_| has_matched))
    }
}
