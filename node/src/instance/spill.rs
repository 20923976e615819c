//! Prepares the directory for temporary files, and keeps their limit in line with the free disk space.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use quorate_data::Disk;
use quorate_platform::{OnPanic, Tasks};
use quorate_sql::scratch::Scratch;

/// Empties the directory, in which an earlier release may have left files.
pub(super) fn open(directory: PathBuf, shared_memory: usize, disk: &Disk) -> anyhow::Result<Arc<Scratch>> {
    let emptied = match std::fs::remove_dir_all(&directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => std::fs::create_dir_all(&directory),
    };
    emptied.with_context(|| format!("empty {}", directory.display()))?;
    let scratch = Scratch::new(directory, shared_memory);
    update_limit(disk, &scratch);
    Ok(scratch)
}

/// Measures the free space and updates the limit.
fn update_limit(disk: &Disk, scratch: &Scratch) {
    // Spilled bytes are read first, so that bytes spilled meanwhile count as neither spilled nor free, never as both.
    if let Some(limit) = disk.refresh(scratch.spilled()) {
        scratch.limit_spill(limit);
    }
}

/// Starts the task that calls [`update_limit`] periodically.
pub(super) fn keep_updating(tasks: &Tasks, disk: Arc<Disk>, scratch: Arc<Scratch>) {
    let tick = |_: &_| quorate_raft::aligned_tick(quorate_raft::IDLE_TICK);
    tasks.every("spill_limit", OnPanic::EndTask, (disk, scratch), tick, |(disk, scratch)| {
        Box::pin(async { update_limit(disk, scratch) })
    });
}
