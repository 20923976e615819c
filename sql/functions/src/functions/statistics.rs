//! The `pg_stat_get_` functions, and the listings of PostgreSQL's own directories, which monitoring tools call.
//!
//! PostgreSQL builds its statistics views on these functions. Here each function reads a column of such a view, so
//! the two always agree. The id of a backend is its process id.

use super::FunctionSig;
use super::registry::definition::{Definition, typed};
use crate::context::EvalContext;
use crate::error::Error;
use crate::types::Type;
use crate::value::Value;

/// Declares functions by view, with the view's column that their argument selects a row by, and the one they return.
macro_rules! counters {
    ($($view:literal by $key:literal { $($signature:literal = $column:literal,)* })*) => {
        &[$($(typed(concat!("pg_stat_get_", $signature), |context, function, arguments| {
            counter(context, function, $view, arguments.first().map(|value| ($key, value)), $column)
        }).stable(),)*)*]
    };
}

pub(super) const COUNTERS: &[Definition] = counters! {
    "pg_stat_all_tables" by "relid" {
        "analyze_count(oid) -> int8" = "analyze_count",
        "autoanalyze_count(oid) -> int8" = "autoanalyze_count",
        "autovacuum_count(oid) -> int8" = "autovacuum_count",
        "vacuum_count(oid) -> int8" = "vacuum_count",
        "dead_tuples(oid) -> int8" = "n_dead_tup",
        "live_tuples(oid) -> int8" = "n_live_tup",
        "ins_since_vacuum(oid) -> int8" = "n_ins_since_vacuum",
        "mod_since_analyze(oid) -> int8" = "n_mod_since_analyze",
        "last_analyze_time(oid) -> timestamptz" = "last_analyze",
        "last_autoanalyze_time(oid) -> timestamptz" = "last_autoanalyze",
        "last_autovacuum_time(oid) -> timestamptz" = "last_autovacuum",
        "last_vacuum_time(oid) -> timestamptz" = "last_vacuum",
        "tuples_deleted(oid) -> int8" = "n_tup_del",
        "tuples_fetched(oid) -> int8" = "idx_tup_fetch",
        "tuples_hot_updated(oid) -> int8" = "n_tup_hot_upd",
        "tuples_inserted(oid) -> int8" = "n_tup_ins",
        "tuples_returned(oid) -> int8" = "seq_tup_read",
        "tuples_updated(oid) -> int8" = "n_tup_upd",
    }
    "pg_statio_all_tables" by "relid" {
        "blocks_fetched(oid) -> int8" = "heap_blks_read",
        "blocks_hit(oid) -> int8" = "heap_blks_hit",
    }
    "pg_stat_database" by "datid" {
        "db_active_time(oid) -> float8" = "active_time",
        "db_blk_read_time(oid) -> float8" = "blk_read_time",
        "db_blk_write_time(oid) -> float8" = "blk_write_time",
        "db_blocks_fetched(oid) -> int8" = "blks_read",
        "db_blocks_hit(oid) -> int8" = "blks_hit",
        "db_checksum_failures(oid) -> int8" = "checksum_failures",
        "db_checksum_last_failure(oid) -> timestamptz" = "checksum_last_failure",
        "db_conflict_all(oid) -> int8" = "conflicts",
        "db_deadlocks(oid) -> int8" = "deadlocks",
        "db_idle_in_transaction_time(oid) -> float8" = "idle_in_transaction_time",
        "db_numbackends(oid) -> int4" = "numbackends",
        "db_session_time(oid) -> float8" = "session_time",
        "db_sessions(oid) -> int8" = "sessions",
        "db_sessions_abandoned(oid) -> int8" = "sessions_abandoned",
        "db_sessions_fatal(oid) -> int8" = "sessions_fatal",
        "db_sessions_killed(oid) -> int8" = "sessions_killed",
        "db_stat_reset_time(oid) -> timestamptz" = "stats_reset",
        "db_temp_bytes(oid) -> int8" = "temp_bytes",
        "db_temp_files(oid) -> int8" = "temp_files",
        "db_tuples_deleted(oid) -> int8" = "tup_deleted",
        "db_tuples_fetched(oid) -> int8" = "tup_fetched",
        "db_tuples_inserted(oid) -> int8" = "tup_inserted",
        "db_tuples_returned(oid) -> int8" = "tup_returned",
        "db_tuples_updated(oid) -> int8" = "tup_updated",
        "db_xact_commit(oid) -> int8" = "xact_commit",
        "db_xact_rollback(oid) -> int8" = "xact_rollback",
    }
    "pg_stat_database_conflicts" by "datid" {
        "db_conflict_bufferpin(oid) -> int8" = "confl_bufferpin",
        "db_conflict_lock(oid) -> int8" = "confl_lock",
        "db_conflict_snapshot(oid) -> int8" = "confl_snapshot",
        "db_conflict_startup_deadlock(oid) -> int8" = "confl_deadlock",
        "db_conflict_tablespace(oid) -> int8" = "confl_tablespace",
    }
    "pg_stat_activity" by "pid" {
        "backend_activity(int4) -> text" = "query",
        "backend_activity_start(int4) -> timestamptz" = "query_start",
        "backend_client_port(int4) -> int4" = "client_port",
        "backend_dbid(int4) -> oid" = "datid",
        "backend_pid(int4) -> int4" = "pid",
        "backend_start(int4) -> timestamptz" = "backend_start",
        "backend_userid(int4) -> oid" = "usesysid",
        "backend_wait_event(int4) -> text" = "wait_event",
        "backend_wait_event_type(int4) -> text" = "wait_event_type",
        "backend_xact_start(int4) -> timestamptz" = "xact_start",
    }
    "pg_stat_bgwriter" by "" {
        "bgwriter_buf_written_checkpoints() -> int8" = "buffers_checkpoint",
        "bgwriter_buf_written_clean() -> int8" = "buffers_clean",
        "bgwriter_maxwritten_clean() -> int8" = "maxwritten_clean",
        "bgwriter_requested_checkpoints() -> int8" = "checkpoints_req",
        "bgwriter_stat_reset_time() -> timestamptz" = "stats_reset",
        "bgwriter_timed_checkpoints() -> int8" = "checkpoints_timed",
        "buf_alloc() -> int8" = "buffers_alloc",
        "buf_fsync_backend() -> int8" = "buffers_backend_fsync",
        "buf_written_backend() -> int8" = "buffers_backend",
        "checkpoint_sync_time() -> float8" = "checkpoint_sync_time",
        "checkpoint_write_time() -> float8" = "checkpoint_write_time",
    }
};

pub(super) const OTHERS: &[Definition] = &[
    typed("pg_stat_get_backend_idset() -> setof int4", backends).stable(),
    // No snapshot of the statistics is kept, as in PostgreSQL with `stats_fetch_consistency = none`.
    typed("pg_stat_get_snapshot_timestamp() -> timestamptz", |_, _, _| Ok(Value::Null)).stable(),
    typed("pg_ls_archive_statusdir() -> setof (name text, size int8, modification timestamptz)", no_files).volatile(),
    typed("pg_ls_logdir() -> setof (name text, size int8, modification timestamptz)", no_files).volatile(),
    typed("pg_ls_tmpdir() -> setof (name text, size int8, modification timestamptz)", no_files).volatile(),
    typed("pg_ls_tmpdir(tablespace oid) -> setof (name text, size int8, modification timestamptz)", no_files)
        .volatile(),
    typed("pg_ls_waldir() -> setof (name text, size int8, modification timestamptz)", no_files).volatile(),
];

/// As in PostgreSQL, a count is 0 for an unknown object, and anything else is NULL.
fn counter(
    context: &dyn EvalContext,
    function: &FunctionSig,
    view: &str,
    key: Option<(&str, &Value)>,
    column: &str,
) -> Result<Value, Error> {
    let unknown = match (&function.result, view) {
        (_, "pg_stat_activity") => Value::Null,
        (Type::Int32, _) => Value::Int32(0),
        (Type::Int64, _) => Value::Int64(0),
        (Type::Float8, _) => Value::Float8(0.0),
        _ => Value::Null,
    };
    Ok(context.system_column(view, key, column)?.pop().unwrap_or(unknown))
}

fn backends(context: &dyn EvalContext, function: &FunctionSig, _: &[Value]) -> Result<Value, Error> {
    Ok(function.set(context.system_column("pg_stat_activity", None, "pid")?))
}

/// PostgreSQL's directories do not exist here.
fn no_files(_: &dyn EvalContext, function: &FunctionSig, _: &[Value]) -> Result<Value, Error> {
    Ok(function.set(Vec::new()))
}
