//! The progress of the COPY statements and table rewrites that run at the database's gateways.
//!
//! As in PostgreSQL, a role that may not see a statement gets only its process id and database.

use std::time::Duration;

use super::activity::count;
use super::{Definition, TableContext, system_table};
use crate::error::Error;
use crate::statistics::{CopyProgress, Progress, RewriteProgress, SessionProgress};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&COPIES, &REWRITES];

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

/// PostgreSQL's name of the phase, and the time left if it can be estimated. Reading a row and writing it count alike.
fn phase(progress: RewriteProgress) -> String {
    let RewriteProgress { estimated_rows, rows_read, rows_written, elapsed, .. } = progress;
    let name = if rows_written == 0 { "seq scanning heap" } else { "writing new heap" };
    let done = rows_read + rows_written;
    let left = estimated_rows.max(rows_read).saturating_mul(2).saturating_sub(done);
    if estimated_rows == 0 || done == 0 || left == 0 || elapsed < ESTIMATED_AFTER {
        return name.to_owned();
    }
    format!("{name}: about {} s left", (elapsed.as_secs_f64() * left as f64 / done as f64).ceil())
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

#[cfg(test)]
mod tests {
    use super::*;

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
