//! The note that a process may have promised to keep its votes ([`crate::lease`]). Promises are in memory, so whoever finds the note waits until all
//! that could have been made are over. It is durable, since a virtual machine may be back sooner.

use std::fs::File;
use std::io;
use std::path::Path;

use super::torn_write::with_path;
use crate::lease::PROMISE_DURATION;

const MARKER_FILE: &str = "PROMISES";

/// To be called once no other process has the log in `directory`, and before any vote changes.
pub(super) fn await_previous_promises(directory: &Path, will_promise: bool) -> Result<(), io::Error> {
    let path = directory.join(MARKER_FILE);
    let was_noted = path.try_exists().map_err(|error| with_path(&path, &error))?;
    if was_noted {
        quorate_platform::block_for(PROMISE_DURATION);
    }
    let noted = match (was_noted, will_promise) {
        (false, true) => File::create(&path).and_then(|_| File::open(directory)?.sync_all()),
        (true, false) => std::fs::remove_file(&path),
        _ => Ok(()),
    };
    noted.map_err(|error| with_path(&path, &error))
}
