//! Computes how much of an element's log is retained for lagging members, by age and by bytes of the instance's log.
//!
//! Entries have no timestamps, so marks record the log's length over time. They are saved in a file; otherwise an
//! instance that restarts often would never purge. Correctness does not depend on them: without the file retention
//! starts over, and after a clock jump a member may need a snapshot.

use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// Name of the file in the element's directory.
const FILE: &str = "RETENTION";

/// Marks are at least this fraction of the retention apart, which bounds their number.
const STEPS: u32 = 100;

/// The least log that is retained by default.
const DEFAULT_BYTES_MIN: u64 = 1 << 30;

/// The bytes of log to retain for a store whose rows take `row_bytes`. Replaying more would be slower than a copy.
pub(crate) fn default_bytes(row_bytes: u64) -> u64 {
    DEFAULT_BYTES_MIN.max(row_bytes / 2)
}

/// The log at one moment.
#[derive(Clone, Serialize, Deserialize)]
struct LogSample {
    at: SystemTime,
    /// The element's last entry.
    index: u64,
    /// The bytes that the instance has appended to all its logs since.
    bytes_since: u64,
}

/// The marks of one element.
#[derive(Clone)]
pub(crate) struct Retention {
    /// Oldest first.
    marks: VecDeque<LogSample>,
    /// The bytes that this process had appended at the last call.
    appended: u64,
    has_changed: bool,
}

impl Retention {
    /// Loads the marks from an element's directory, if there are any.
    pub(crate) fn load(directory: &Path) -> Self {
        let marks = std::fs::read(directory.join(FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { marks: marks.unwrap_or_default(), appended: 0, has_changed: false }
    }

    /// Whether a mark was added or removed since the previous call.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Saves the marks, without fsync.
    pub(crate) fn save(&self, directory: &Path) -> std::io::Result<()> {
        std::fs::write(directory.join(FILE), serde_json::to_vec(&self.marks)?)
    }

    /// How many entries before `index` are within `bytes` and `time`, given the bytes that this process has `appended`.
    pub(crate) fn entries(
        &mut self,
        now: SystemTime,
        index: u64,
        appended: u64,
        (bytes, time): (u64, Duration),
    ) -> u64 {
        let grown = appended - std::mem::replace(&mut self.appended, appended);
        for mark in &mut self.marks {
            mark.bytes_since = mark.bytes_since.saturating_add(grown);
            mark.at = mark.at.min(now);
        }
        let beyond = |mark: &LogSample, share: u32| {
            mark.bytes_since > bytes / u64::from(share)
                || now.duration_since(mark.at).unwrap_or_default() > time / share
        };
        // The newest outdated mark is where the retention begins; without one everything is kept.
        let outdated = self.marks.iter().take_while(|mark| beyond(mark, 1)).count();
        let begin = self.marks.drain(..outdated).next_back();
        let adds = self.marks.back().is_none_or(|newest| newest.index != index && beyond(newest, STEPS));
        self.marks.extend(adds.then_some(LogSample { at: now, index, bytes_since: 0 }));
        self.has_changed |= adds || begin.is_some();
        begin.map_or(u64::MAX, |begin| index.saturating_sub(begin.index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_by_time_and_bytes_survives_restarts() {
        for (seconds, bytes) in [(40, 0), (0, 400)] {
            let folder = tempfile::tempdir().unwrap();
            std::fs::write(folder.path().join(FILE), "[{ cut off").unwrap();
            let kept = [1, 2, 3, 4, 5].map(|start| {
                let mut retention = Retention::load(folder.path());
                let now = SystemTime::UNIX_EPOCH + Duration::from_secs(start * seconds);
                let kept = retention.entries(now, start * 10, bytes, (1000, Duration::from_secs(100)));
                retention.save(folder.path()).unwrap();
                kept
            });
            assert_eq!(kept, [u64::MAX, u64::MAX, u64::MAX, 30, 30]);
        }
    }
}
