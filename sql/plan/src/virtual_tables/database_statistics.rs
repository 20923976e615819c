//! `pg_stat_database`, and the statistics of PostgreSQL's background processes that monitoring tools read.
//!
//! Counters are sums over all gateways since each of them started. They are known only for the session's database.
//! A counter that Quorate does not have is NULL.

use super::activity::{count, milliseconds};
use super::{Definition, TableContext, system_table};
use crate::databases::DatabaseInfo;
use crate::error::Error;
use crate::statistics::{DatabaseCounters, TableCounters};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] =
    &[&DATABASE, &CONFLICTS, &ARCHIVER, &BACKGROUND_WRITER, &WAL, &GSSAPI, &USER_SEQUENCE_IO, &ALL_SEQUENCE_IO];

struct Counters {
    connected: usize,
    database: DatabaseCounters,
    rows: TableCounters,
}

fn databases(sources: &TableContext<'_>) -> Result<Vec<(Option<Counters>, DatabaseInfo)>, Error> {
    let mut rows = TableCounters::default();
    sources.gateways.tables()?.into_values().for_each(|used| rows += used);
    let mut own = Some(Counters {
        connected: sources.gateways.sessions()?.len(),
        database: sources.gateways.database_usage()?,
        rows,
    });
    let all = sources.context.databases()?.into_iter();
    Ok(all.map(|(info, _)| (own.take_if(|_| info.name == sources.database), info)).collect())
}

system_table! {
    DATABASE = "pg_catalog"."pg_stat_database"(12266),
    |sources| databases(sources)?,
    |(own, info)| {
        "datid" "oid" = Value::Oid(info.oid);
        "datname" "name" = info.name.as_str();
        "numbackends" "int4" = own.as_ref().map(|it| it.connected as i32);
        "xact_commit" "int8" = own.as_ref().map(|it| count(it.database.commits));
        "xact_rollback" "int8" = own.as_ref().map(|it| count(it.database.rollbacks));
        "blks_read" "int8" = Value::Null;
        "blks_hit" "int8" = Value::Null;
        "tup_returned" "int8" = Value::Null;
        "tup_fetched" "int8" = Value::Null;
        "tup_inserted" "int8" = own.as_ref().map(|it| count(it.rows.inserted));
        "tup_updated" "int8" = own.as_ref().map(|it| count(it.rows.updated));
        "tup_deleted" "int8" = own.as_ref().map(|it| count(it.rows.deleted));
        "conflicts" "int8" = Value::Null;
        "temp_files" "int8" = Value::Null;
        "temp_bytes" "int8" = own.as_ref().map(|it| count(it.database.spilled));
        "deadlocks" "int8" = Value::Null;
        "checksum_failures" "int8" = Value::Null;
        "checksum_last_failure" "timestamptz" = Value::Null;
        "blk_read_time" "float8" = Value::Null;
        "blk_write_time" "float8" = Value::Null;
        "session_time" "float8" = Value::Null;
        "active_time" "float8" = own.as_ref().map(|it| milliseconds(it.database.active));
        "idle_in_transaction_time" "float8" = Value::Null;
        "sessions" "int8" = own.as_ref().map(|it| count(it.database.sessions));
        "sessions_abandoned" "int8" = Value::Null;
        "sessions_fatal" "int8" = Value::Null;
        "sessions_killed" "int8" = Value::Null;
        "stats_reset" "timestamptz" = Value::Null;
    }
}

system_table! {
    CONFLICTS = "pg_catalog"."pg_stat_database_conflicts"(12271),
    |sources| sources.context.databases()?,
    |(info, _)| {
        "datid" "oid" = Value::Oid(info.oid);
        "datname" "name" = info.name.as_str();
        "confl_tablespace" "int8" = Value::Null;
        "confl_lock" "int8" = Value::Null;
        "confl_snapshot" "int8" = Value::Null;
        "confl_bufferpin" "int8" = Value::Null;
        "confl_deadlock" "int8" = Value::Null;
    }
}

system_table! {
    ARCHIVER = "pg_catalog"."pg_stat_archiver"(12285),
    |_sources| [()],
    |()| {
        "archived_count" "int8" = Value::Null;
        "last_archived_wal" "text" = Value::Null;
        "last_archived_time" "timestamptz" = Value::Null;
        "failed_count" "int8" = Value::Null;
        "last_failed_wal" "text" = Value::Null;
        "last_failed_time" "timestamptz" = Value::Null;
        "stats_reset" "timestamptz" = Value::Null;
    }
}

system_table! {
    BACKGROUND_WRITER = "pg_catalog"."pg_stat_bgwriter"(12289),
    |_sources| [()],
    |()| {
        "checkpoints_timed" "int8" = Value::Null;
        "checkpoints_req" "int8" = Value::Null;
        "checkpoint_write_time" "float8" = Value::Null;
        "checkpoint_sync_time" "float8" = Value::Null;
        "buffers_checkpoint" "int8" = Value::Null;
        "buffers_clean" "int8" = Value::Null;
        "maxwritten_clean" "int8" = Value::Null;
        "buffers_backend" "int8" = Value::Null;
        "buffers_backend_fsync" "int8" = Value::Null;
        "buffers_alloc" "int8" = Value::Null;
        "stats_reset" "timestamptz" = Value::Null;
    }
}

system_table! {
    WAL = "pg_catalog"."pg_stat_wal"(12293),
    |_sources| [()],
    |()| {
        "wal_records" "int8" = Value::Null;
        "wal_fpi" "int8" = Value::Null;
        "wal_bytes" "numeric" = Value::Null;
        "wal_buffers_full" "int8" = Value::Null;
        "wal_write" "int8" = Value::Null;
        "wal_sync" "int8" = Value::Null;
        "wal_write_time" "float8" = Value::Null;
        "wal_sync_time" "float8" = Value::Null;
        "stats_reset" "timestamptz" = Value::Null;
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
        "blks_read" "int8" = Value::Null;
        "blks_hit" "int8" = Value::Null;
    }
}

static ALL_SEQUENCE_IO: Definition = Definition { name: "pg_statio_all_sequences", oid: 12209, ..USER_SEQUENCE_IO };
