//! The progress of COPY statements, table rewrites and index builds in the database.
//!
//! As in PostgreSQL, a role that may not see a statement gets only its process id and database. An online build is
//! shown to all roles, because it outlives its session.

use std::time::Duration;

use super::activity::count;
use super::{Definition, IndexBuildProgress, TableContext, system_table};
use crate::error::Error;
use crate::statistics::{CopyProgress, IndexCommand, Progress, RewriteProgress, SessionProgress};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&COPIES, &REWRITES, &INDEX_BUILDS];

/// The rate of a shorter rewrite says too little.
const ESTIMATED_AFTER: Duration = Duration::from_secs(2);

/// Process ids, each with its progress if the role may see that.
type Rows<T> = Vec<(i32, Option<T>)>;

impl TableContext<'_> {
    fn progress_of<T>(&self, select: fn(Progress) -> Option<T>) -> Result<Rows<T>, Error> {
        let row = |it: SessionProgress| Some((it.process_id, self.may_see(&it.user).then_some(select(it.progress)?)));
        Ok(self.gateways.progress()?.into_iter().filter_map(row).collect())
    }

    fn copies(&self) -> Result<Rows<CopyProgress>, Error> {
        self.progress_of(|progress| if let Progress::Copy(copy) = progress { Some(copy) } else { None })
    }

    fn rewrites(&self) -> Result<Rows<RewriteProgress>, Error> {
        self.progress_of(|progress| if let Progress::Rewrite(rewrite) = progress { Some(rewrite) } else { None })
    }

    fn index_builds(&self) -> Result<Rows<IndexBuild>, Error> {
        let online = (self.builds)()?.into_iter().map(|build| {
            let IndexBuildProgress { table, index, process_id, rows_done, rows, rows_per_second } = build;
            let command = self.catalog.index(index).map_or("ALTER TABLE", |_| "CREATE INDEX CONCURRENTLY");
            let seconds_left = online_seconds_left(rows.saturating_sub(rows_done), rows_per_second);
            (process_id, Some(IndexBuild { table, index, command, rows, rows_done, seconds_left }))
        });
        let blocking = self.progress_of(|progress| {
            if let Progress::IndexBuild(command, it) = progress {
                Some(IndexBuild::blocking(command, it))
            } else {
                None
            }
        })?;
        Ok(online.chain(blocking).collect())
    }
}

system_table! {
    COPIES = "pg_catalog"."pg_stat_progress_copy"(12322), |sources| sources.copies()?, |(process_id, progress)| {
        "pid" "int4" = process_id;
        "datid" "oid" = Value::Oid(sources.context.database_oid());
        "datname" "name" = sources.database;
        "relid" "oid" = progress.map(|it| Value::Oid(it.table));
        "command" "text" = progress.map(|it| if it.is_load { "COPY FROM" } else { "COPY TO" });
        "type" "text" = progress.map(|_| "PIPE");
        "bytes_processed" "int8" = progress.map(|it| count(it.bytes));
        "bytes_total" "int8" = progress.map(|_| 0i64);
        "tuples_processed" "int8" = progress.map(|it| count(it.rows));
        "tuples_excluded" "int8" = progress.map(|it| count(it.excluded_rows));
    }
}

/// PostgreSQL too adds a detail after a colon.
fn with_time_left(phase: &str, seconds_left: Option<u64>) -> String {
    seconds_left.map_or_else(|| phase.to_owned(), |seconds| format!("{phase}: about {seconds} s left"))
}

/// Reading a row and writing it count alike.
fn blocking_seconds_left(progress: RewriteProgress) -> Option<u64> {
    let RewriteProgress { estimated_rows, rows_read, rows_written, elapsed, .. } = progress;
    let done = rows_read + rows_written;
    let left = estimated_rows.max(rows_read).saturating_mul(2).saturating_sub(done);
    (estimated_rows > 0 && done > 0 && left > 0 && elapsed >= ESTIMATED_AFTER)
        .then(|| (elapsed.as_secs_f64() * left as f64 / done as f64).ceil() as u64)
}

fn online_seconds_left(rows_left: u64, rows_per_second: Option<u64>) -> Option<u64> {
    rows_per_second.filter(|rate| *rate > 0 && rows_left > 0).map(|rate| rows_left.div_ceil(rate))
}

/// PostgreSQL's name of a rewrite's phase, and the time left if it can be estimated.
fn phase(progress: RewriteProgress) -> String {
    let name = if progress.rows_written == 0 { "seq scanning heap" } else { "writing new heap" };
    with_time_left(name, blocking_seconds_left(progress))
}

system_table! {
    REWRITES = "pg_catalog"."pg_stat_progress_cluster"(12307), |sources| sources.rewrites()?, |(process_id, progress)| {
        "pid" "int4" = process_id;
        "datid" "oid" = Value::Oid(sources.context.database_oid());
        "datname" "name" = sources.database;
        "relid" "oid" = progress.map(|it| Value::Oid(it.table));
        "command" "text" = progress.map(|_| "ALTER TABLE");
        "phase" "text" = progress.map(phase);
        "cluster_index_relid" "oid" = progress.map(|_| Value::Oid(0));
        "heap_tuples_scanned" "int8" = progress.map(|it| count(it.rows_read));
        "heap_tuples_written" "int8" = progress.map(|it| count(it.rows_written));
        "heap_blks_total" "int8" = progress.map(|_| 0i64);
        "heap_blks_scanned" "int8" = progress.map(|_| 0i64);
        "index_rebuild_count" "int8" = progress.map(|_| 0i64);
    }
}

/// An online or blocking index build.
#[derive(Clone, Copy)]
struct IndexBuild {
    table: u32,
    index: u32,
    command: &'static str,
    rows: u64,
    rows_done: u64,
    seconds_left: Option<u64>,
}

impl IndexBuild {
    fn blocking(command: IndexCommand, progress: RewriteProgress) -> IndexBuild {
        // As in PostgreSQL, an index that is not committed has no id here.
        let (command, index) = match command {
            IndexCommand::Create => ("CREATE INDEX", 0),
            IndexCommand::Reindex(index) => ("REINDEX", index),
        };
        let RewriteProgress { table, estimated_rows, rows_read, rows_written, .. } = progress;
        let rows = if estimated_rows > 0 { estimated_rows.max(rows_read) } else { 0 };
        let (rows_done, seconds_left) = (rows_read.midpoint(rows_written), blocking_seconds_left(progress));
        IndexBuild { table, index, command, rows, rows_done, seconds_left }
    }
}

system_table! {
    INDEX_BUILDS = "pg_catalog"."pg_stat_progress_create_index"(12309),
    |sources| sources.index_builds()?,
    |(process_id, build)| {
        "pid" "int4" = process_id;
        "datid" "oid" = Value::Oid(sources.context.database_oid());
        "datname" "name" = sources.database;
        "relid" "oid" = build.map(|it| Value::Oid(it.table));
        "index_relid" "oid" = build.map(|it| Value::Oid(it.index));
        "command" "text" = build.map(|it| it.command);
        "phase" "text" = build.map(|it| with_time_left("building index", it.seconds_left));
        "lockers_total" "int8" = build.map(|_| 0i64);
        "lockers_done" "int8" = build.map(|_| 0i64);
        "current_locker_pid" "int8" = build.map(|_| 0i64);
        "blocks_total" "int8" = build.map(|_| 0i64);
        "blocks_done" "int8" = build.map(|_| 0i64);
        "tuples_total" "int8" = build.map(|it| count(it.rows));
        "tuples_done" "int8" = build.map(|it| count(it.rows_done));
        "partitions_total" "int8" = build.map(|_| 0i64);
        "partitions_done" "int8" = build.map(|_| 0i64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_online_build_shows_its_time_left_once_its_rows_and_its_rate_are_known() {
        assert_eq!(online_seconds_left(1001, Some(100)), Some(11));
        for (rows_left, rate) in [(0, Some(100)), (5, Some(0)), (5, None)] {
            assert_eq!(online_seconds_left(rows_left, rate), None);
        }
    }

    #[test]
    fn a_rewrite_shows_its_time_left_once_its_rows_and_its_rate_are_known() {
        let shown = |estimated_rows, rows_read, rows_written, seconds| {
            let elapsed = Duration::from_secs(seconds);
            phase(RewriteProgress { table: 1, estimated_rows, rows_read, rows_written, elapsed })
        };
        assert_eq!(shown(1000, 500, 0, 10), "seq scanning heap: about 30 s left");
        assert_eq!(shown(800, 1000, 500, 10), "writing new heap: about 4 s left");
        assert_eq!(shown(0, 500, 0, 10), "seq scanning heap");
        assert_eq!(shown(1000, 0, 0, 10), "seq scanning heap");
        assert_eq!(shown(1000, 500, 500, 1), "writing new heap");
        assert_eq!(shown(1000, 1000, 1000, 10), "writing new heap");
    }
}
