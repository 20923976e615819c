//! A marker file that keeps read leases (see `lease`) safe across a restart. A lease relies on each voter's *promise*
//! not to change its vote for a time.
//!
//! Promises are kept only in memory, and the marker records that a process may have made some. So a process that finds
//! the marker waits until every promise of the previous process has expired. The marker is synced, because a virtual
//! machine can reboot within that time.

use std::fs::File;
use std::io;
use std::path::Path;

use super::torn_write::with_path;
use crate::types::PROMISE_DURATION;

const MARKER_FILE: &str = "PROMISES";

/// Waits for the previous process's promises, then creates or removes the marker according to `will_promise`. Call it
/// after locking the log in `directory`, and before any vote changes.
pub(super) fn await_previous_promises(directory: &Path, will_promise: bool) -> Result<(), io::Error> {
    let path = directory.join(MARKER_FILE);
    let has_marker = path.try_exists().map_err(|error| with_path(&path, &error))?;
    if has_marker {
        quorate_platform::block_for(PROMISE_DURATION);
    }
    let updated = match (has_marker, will_promise) {
        (false, true) => File::create(&path).and_then(|_| File::open(directory)?.sync_all()),
        (true, false) => std::fs::remove_file(&path),
        _ => Ok(()),
    };
    updated.map_err(|error| with_path(&path, &error))
}
