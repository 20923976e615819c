//! Keeps the batch executor's spill limit in line with the free disk space.

use std::sync::Arc;

use quorate_data::Disk;
use quorate_query::Engine;

/// Measures the free space and updates the limit.
pub(super) fn update_limit(disk: &Disk, queries: &Engine) {
    // Spilled bytes are read first, so that bytes spilled meanwhile count as neither spilled nor free, never as both.
    if let Some(limit) = disk.refresh(queries.spilled()) {
        queries.limit_spill(limit);
    }
}

/// Calls [`update_limit`] periodically. Never returns.
pub(super) async fn keep_updating(disk: Arc<Disk>, queries: Arc<Engine>) {
    loop {
        quorate_raft::beat(quorate_raft::CALM).await;
        update_limit(&disk, &queries);
    }
}
