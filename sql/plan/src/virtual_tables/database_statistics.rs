//! `pg_stat_database`, and the statistics of PostgreSQL's background processes that monitoring tools read.
//!
//! Counters are sums over all gateways since each of them started. They are known only for the session's database.
//! Any other counter is 0, because programs read these columns into integers.

use super::activity::{count, milliseconds};
use super::{Definition, TableContext, system_table};
use crate::databases::DatabaseInfo;
use crate::error::Error;
use crate::statistics::{DatabaseCounters, TableCounters};
use crate::value::{Numeric, Value};

pub(super) const TABLES: &[&Definition] =
    &[&DATABASE, &CONFLICTS, &ARCHIVER, &BACKGROUND_WRITER, &SLRU, &WAL, &GSSAPI, &USER_SEQUENCE_IO, &ALL_SEQUENCE_IO];

#[derive(Default)]
struct Counters {
    connected: usize,
    database: DatabaseCounters,
    rows: TableCounters,
}

fn databases(sources: &TableContext<'_>) -> Result<Vec<(Counters, DatabaseInfo)>, Error> {
    let mut rows = TableCounters::default();
    sources.gateways.tables()?.into_values().for_each(|used| rows += used);
    let mut own = Some(Counters {
        connected: sources.gateways.sessions()?.len(),
        database: sources.gateways.database_usage()?,
        rows,
    });
    let all = sources.context.databases()?.into_iter();
    Ok(all.map(|(info, _)| (own.take_if(|_| info.name == sources.database).unwrap_or_default(), info)).collect())
}

fn counted_since(sources: &TableContext<'_>) -> Value {
    let context = sources.context;
    Value::TimestampTz(context.endpoints().map_or_else(|| context.transaction_timestamp(), |it| it.server_started))
}

system_table! {
    DATABASE = "pg_catalog"."pg_stat_database"(12266),
    |sources| databases(sources)?,
    |(own, info)| {
        "datid" "oid" = Value::Oid(info.oid);
        "datname" "name" = info.name.as_str();
        "numbackends" "int4" = own.connected as i32;
        "xact_commit" "int8" = count(own.database.commits);
        "xact_rollback" "int8" = count(own.database.rollbacks);
        "blks_read" "int8" = 0i64;
        "blks_hit" "int8" = 0i64;
        "tup_returned" "int8" = 0i64;
        "tup_fetched" "int8" = 0i64;
        "tup_inserted" "int8" = count(own.rows.inserted);
        "tup_updated" "int8" = count(own.rows.updated);
        "tup_deleted" "int8" = count(own.rows.deleted);
        "conflicts" "int8" = 0i64;
        "temp_files" "int8" = 0i64;
        "temp_bytes" "int8" = count(own.database.spilled);
        "deadlocks" "int8" = 0i64;
        "checksum_failures" "int8" = 0i64;
        "checksum_last_failure" "timestamptz" = Value::Null;
        "blk_read_time" "float8" = 0.0;
        "blk_write_time" "float8" = 0.0;
        "session_time" "float8" = 0.0;
        "active_time" "float8" = milliseconds(own.database.active);
        "idle_in_transaction_time" "float8" = 0.0;
        "sessions" "int8" = count(own.database.sessions);
        "sessions_abandoned" "int8" = 0i64;
        "sessions_fatal" "int8" = 0i64;
        "sessions_killed" "int8" = 0i64;
        "stats_reset" "timestamptz" = Value::Null;
    }
}

system_table! {
    CONFLICTS = "pg_catalog"."pg_stat_database_conflicts"(12271),
    |sources| sources.context.databases()?,
    |(info, _)| {
        "datid" "oid" = Value::Oid(info.oid);
        "datname" "name" = info.name.as_str();
        "confl_tablespace" "int8" = 0i64;
        "confl_lock" "int8" = 0i64;
        "confl_snapshot" "int8" = 0i64;
        "confl_bufferpin" "int8" = 0i64;
        "confl_deadlock" "int8" = 0i64;
    }
}

system_table! {
    ARCHIVER = "pg_catalog"."pg_stat_archiver"(12285),
    |sources| [()],
    |()| {
        "archived_count" "int8" = 0i64;
        "last_archived_wal" "text" = Value::Null;
        "last_archived_time" "timestamptz" = Value::Null;
        "failed_count" "int8" = 0i64;
        "last_failed_wal" "text" = Value::Null;
        "last_failed_time" "timestamptz" = Value::Null;
        "stats_reset" "timestamptz" = counted_since(sources);
    }
}

system_table! {
    BACKGROUND_WRITER = "pg_catalog"."pg_stat_bgwriter"(12289),
    |sources| [()],
    |()| {
        "checkpoints_timed" "int8" = 0i64;
        "checkpoints_req" "int8" = 0i64;
        "checkpoint_write_time" "float8" = 0.0;
        "checkpoint_sync_time" "float8" = 0.0;
        "buffers_checkpoint" "int8" = 0i64;
        "buffers_clean" "int8" = 0i64;
        "maxwritten_clean" "int8" = 0i64;
        "buffers_backend" "int8" = 0i64;
        "buffers_backend_fsync" "int8" = 0i64;
        "buffers_alloc" "int8" = 0i64;
        "stats_reset" "timestamptz" = counted_since(sources);
    }
}

system_table! {
    SLRU = "pg_catalog"."pg_stat_slru"(12232),
    |sources| ["CommitTs", "MultiXactMember", "MultiXactOffset", "Notify", "Serial", "Subtrans", "Xact", "other"],
    |name| {
        "name" "text" = name;
        "blks_zeroed" "int8" = 0i64;
        "blks_hit" "int8" = 0i64;
        "blks_read" "int8" = 0i64;
        "blks_written" "int8" = 0i64;
        "blks_exists" "int8" = 0i64;
        "flushes" "int8" = 0i64;
        "truncates" "int8" = 0i64;
        "stats_reset" "timestamptz" = counted_since(sources);
    }
}

system_table! {
    WAL = "pg_catalog"."pg_stat_wal"(12293),
    |sources| [()],
    |()| {
        "wal_records" "int8" = 0i64;
        "wal_fpi" "int8" = 0i64;
        "wal_bytes" "numeric" = Value::Numeric(Numeric::ZERO);
        "wal_buffers_full" "int8" = 0i64;
        "wal_write" "int8" = 0i64;
        "wal_sync" "int8" = 0i64;
        "wal_write_time" "float8" = 0.0;
        "wal_sync_time" "float8" = 0.0;
        "stats_reset" "timestamptz" = counted_since(sources);
    }
}

system_table! {
    GSSAPI = "pg_catalog"."pg_stat_gssapi"(12253),
    |sources| sources.gateways.sessions()?,
    |session| {
        "pid" "int4" = session.process_id;
        "gss_authenticated" "bool" = false;
        "principal" "text" = Value::Null;
        "encrypted" "bool" = false;
        "credentials_delegated" "bool" = false;
    }
}

system_table! {
    USER_SEQUENCE_IO = "pg_catalog"."pg_statio_user_sequences"(12218, PerObject(1)),
    |sources| sources.sequences(),
    |sequence| {
        "relid" "oid" = Value::Oid(sequence.id);
        "schemaname" "name" = &*sequence.schema.name;
        "relname" "name" = sequence.name.as_str();
        "blks_read" "int8" = 0i64;
        "blks_hit" "int8" = 0i64;
    }
}

static ALL_SEQUENCE_IO: Definition = Definition { name: "pg_statio_all_sequences", oid: 12209, ..USER_SEQUENCE_IO };
