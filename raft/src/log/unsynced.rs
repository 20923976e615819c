//! A marker file that lists the *relaxed* groups, whose entries may be acknowledged before they are synced.
//!
//! The marker is durable before the first such entry is written, and stays until all of them are synced. The marker's
//! first line is the machine's boot id, and each further line is a group. Unsynced writes survive a crash of the
//! process, so only a marker from an earlier boot means that writes may have been lost.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use super::torn_write::with_path;
use crate::types::GroupId;

const MARKER_FILE: &str = "UNSYNCED";

/// The groups in the marker, if the machine has rebooted since the marker was written.
pub(super) fn groups_with_lost_writes(directory: &Path, boot: Option<&str>) -> Result<Vec<GroupId>, io::Error> {
    let path = directory.join(MARKER_FILE);
    let marker = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        read => read.map_err(|error| with_path(&path, &error))?,
    };
    let mut lines = marker.lines();
    if lines.next().is_some_and(|marked_boot| Some(marked_boot) == boot) {
        return Ok(Vec::new());
    }
    let group = |line: &str| {
        let (database, set) = line.split_once(' ')?;
        Some(GroupId { database: database.parse().ok()?, set: set.parse().ok()? })
    };
    let groups = lines.map(group).collect::<Option<Vec<_>>>().filter(|groups| !groups.is_empty());
    groups.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, format!("{}: damaged", path.display())))
}

/// Durably replaces the marker, or removes it if `groups` is empty.
pub(super) fn write_marker(directory: &Path, boot: &str, groups: &BTreeSet<GroupId>) -> Result<(), io::Error> {
    let path = directory.join(MARKER_FILE);
    let replace = || {
        if groups.is_empty() {
            match fs::remove_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                removed => removed?,
            }
        } else {
            let lines: String = groups.iter().map(|group| format!("{} {}\n", group.database, group.set)).collect();
            let fresh = path.with_extension("new");
            let mut file = File::create(&fresh)?;
            file.write_all(format!("{boot}\n{lines}").as_bytes())?;
            file.sync_all()?;
            fs::rename(&fresh, &path)?;
        }
        File::open(directory)?.sync_all()
    };
    replace().map_err(|error| with_path(&path, &error))
}
