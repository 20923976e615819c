//! How much of an element's log is kept for members that are behind: what is within the retention, by time and by bytes of the instance's whole log.
//!
//! Entries carry no time, so marks say how long the log was when. They are kept in a file, or an instance that is restarted often would never let go of
//! anything. Nothing but room rests on them: without the file the retention begins anew, and after a jump of the clock a member may need a copy.

use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// Name of the file in the element's directory.
const FILE: &str = "RETENTION";

/// Marks are this share of the retention apart at least, which bounds their number.
const STEPS: u32 = 100;

/// The log at one moment.
#[derive(Clone, Serialize, Deserialize)]
struct Mark {
    at: SystemTime,
    /// The element's last entry.
    index: u64,
    /// What the instance has appended to all its logs since.
    bytes_since: u64,
}

/// The marks of one element.
#[derive(Clone)]
pub(crate) struct Retention {
    /// Oldest first.
    marks: VecDeque<Mark>,
    /// What this process had appended at the last look.
    appended: u64,
}

impl Retention {
    /// Goes on with the marks in an element's directory, if there are any.
    pub(crate) fn recall(directory: &Path) -> Self {
        let marks = std::fs::read(directory.join(FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { marks: marks.unwrap_or_default(), appended: 0 }
    }

    /// Writes them there, without waiting for the disk.
    pub(crate) fn keep(&self, directory: &Path) -> std::io::Result<()> {
        std::fs::write(directory.join(FILE), serde_json::to_vec(&self.marks)?)
    }

    /// How many entries before `index` are within `bytes` and `time`, now that this process has `appended` so much.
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
        let beyond = |mark: &Mark, share: u32| {
            mark.bytes_since > bytes / u64::from(share)
                || now.duration_since(mark.at).unwrap_or_default() > time / share
        };
        // The newest outdated mark is where the retention begins; without one everything is kept.
        let outdated = self.marks.iter().take_while(|mark| beyond(mark, 1)).count();
        let begin = self.marks.drain(..outdated).next_back();
        if self.marks.back().is_none_or(|newest| beyond(newest, STEPS)) {
            self.marks.push_back(Mark { at: now, index, bytes_since: 0 });
        }
        begin.map_or(u64::MAX, |begin| index.saturating_sub(begin.index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_and_bytes_count_across_starts() {
        for (seconds, bytes) in [(40, 0), (0, 400)] {
            let folder = tempfile::tempdir().unwrap();
            std::fs::write(folder.path().join(FILE), "[{ cut off").unwrap();
            let kept = [1, 2, 3, 4, 5].map(|start| {
                let mut retention = Retention::recall(folder.path());
                let now = SystemTime::UNIX_EPOCH + Duration::from_secs(start * seconds);
                let kept = retention.entries(now, start * 10, bytes, (1000, Duration::from_secs(100)));
                retention.keep(folder.path()).unwrap();
                kept
            });
            assert_eq!(kept, [u64::MAX, u64::MAX, u64::MAX, 30, 30]);
        }
    }
}
