//! Reports the progress of a rewrite or an index build that blocks writers, for the `pg_stat_progress_` views.
//!
//! The progress is part of the session's activity, so it ends with the statement, also after an error.

use std::time::Instant;

use super::Editor;
use crate::catalog::Table;
use crate::statistics::{IndexCommand, Progress, RewriteProgress};

/// The work on fewer rows is too short to be worth a sample of the table.
const ESTIMATED_ROWS_MIN: u64 = 1000;

/// A rewrite or an index build in progress.
pub(super) struct BlockingWork {
    /// An index build counts its entries as written rows.
    progress: RewriteProgress,
    index: Option<IndexCommand>,
    /// The entries that an index build has derived so far.
    entries: u64,
    began: Instant,
    /// The storage id whose statistics estimate the rows. A temporary table has none.
    sampled: Option<u32>,
}

impl Editor<'_> {
    /// Begins to show the rewrite of a table, or the build of one of its indexes. Call it once writers are blocked,
    /// because the wait for them says nothing about the rate.
    pub(super) fn begin_progress(&mut self, table: &Table, index: Option<IndexCommand>) {
        let progress = RewriteProgress { table: table.id, ..RewriteProgress::default() };
        let sampled = (!table.is_temporary()).then_some(table.storage_id);
        self.blocking_work = Some(BlockingWork { progress, index, entries: 0, began: Instant::now(), sampled });
        self.report_rewritten(0, 0);
    }

    pub(super) fn end_progress(&mut self) {
        self.blocking_work = None;
        self.context.session_state.coordination.registry_entry.activity().set_progress(None);
    }

    /// Adds rows that an index build has read, and the entries that it has derived from them.
    pub(super) fn report_indexed(&mut self, rows: usize, entries: usize) {
        self.blocking_work.iter_mut().for_each(|work| work.entries += entries as u64);
        self.report_rewritten(rows, 0);
    }

    /// Adds rows that were read, and rows or index entries that were written.
    pub(super) fn report_rewritten(&mut self, read: usize, written: usize) {
        let Some(BlockingWork { progress, index, entries, began, sampled }) = &mut self.blocking_work else { return };
        progress.rows_read += read as u64;
        progress.rows_written += written as u64;
        progress.elapsed = began.elapsed();
        let statistics = &self.context.database.gateways().session_registry().table_statistics;
        let sampled = sampled.filter(|_| progress.rows_read >= ESTIMATED_ROWS_MIN || progress.elapsed.as_secs() > 0);
        let estimate = sampled.and_then(|storage_id| statistics.rows_for_scan(storage_id, progress.rows_read));
        progress.estimated_rows = estimate.map_or(0, |rows| rows as u64);
        let shown = match *index {
            None => Progress::Rewrite(*progress),
            // A row may have no entry, or many.
            Some(command) => {
                let share = progress.rows_written as f64 / (*entries).max(1) as f64;
                let rows_written = (progress.rows_read as f64 * share) as u64;
                Progress::IndexBuild(command, RewriteProgress { rows_written, ..*progress })
            }
        };
        self.context.session_state.coordination.registry_entry.activity().set_progress(Some(shown));
    }
}
