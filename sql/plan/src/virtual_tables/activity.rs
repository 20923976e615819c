//! The activity of the database's sessions at all its gateways: their statements, their locks, and totals by statement
//! and by table.
//!
//! Columns after PostgreSQL's own are Quorate's. Counters that Quorate does not have are 0. Only superusers and the
//! members of its role see a statement.

use std::time::Duration;

use super::{Definition, TableContext, system_table};
use crate::error::Error;
use crate::session_registry::{Lock, LockTarget};
use crate::statistics::{SessionActivity, SessionEncryption, State, TableCounters};
use crate::value::{Numeric, Value};

pub(super) const TABLES: &[&Definition] = &[&ACTIVITY, &SSL, &LOCKS, &STATEMENTS, &USER_TABLES, &ALL_TABLES];

const HIDDEN: &str = "<insufficient privilege>";
/// The size of a block in PostgreSQL.
const BLOCK_BYTES: u64 = 8192;

pub(super) fn count(number: u64) -> Value {
    i64::try_from(number).ok().into()
}

pub(super) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// A session, the kind of lock that it waits for, and whether the role may see its state, times and resources.
type SessionRow = (SessionActivity, Option<&'static str>, bool);

impl TableContext<'_> {
    pub(super) fn may_see(&self, user: &str) -> bool {
        let inherited = &self.rights.inherited;
        self.rights.is_superuser
            || inherited.contains(user)
            || inherited.contains(crate::catalog::predefined_roles::READ_ALL_STATS)
    }

    pub(super) fn user_oid(&self, user: &str) -> Value {
        Value::Oid(self.rights.displayed_owner(Some(user)).0)
    }

    fn sessions(&self) -> Result<Vec<SessionRow>, Error> {
        let (sessions, locks) = (self.gateways.grid_sessions()?, self.gateways.locks()?);
        let awaited = |session: &SessionActivity| {
            locks.iter().find(|lock| !lock.is_granted && lock.process_id == session.process_id).map(kind)
        };
        let is_shown = |session: &SessionActivity| {
            session.database.as_ref().is_none_or(|it| it.1.as_str() == self.database) || self.may_see(&session.user)
        };
        Ok(sessions.iter().map(|session| (session.clone(), awaited(session), is_shown(session))).collect())
    }

    /// As in PostgreSQL, the reader holds a lock on the view itself. Monitoring tools take no row for a failure.
    fn locks(&self) -> Result<Vec<Lock>, Error> {
        let target = LockTarget::Relation(LOCKS.relation_oid(self.catalog), "AccessShareLock");
        let own = Lock { process_id: self.context.backend_pid(), target, is_granted: true };
        Ok([self.gateways.locks()?, vec![own]].concat())
    }

    /// Each with whether the role may see its encryption, which is left out otherwise.
    fn encryption(&self) -> Result<Vec<(SessionEncryption, bool)>, Error> {
        let shown = |session: SessionEncryption| {
            let is_visible = self.may_see(&session.user);
            (SessionEncryption { tls: session.tls.filter(|_| is_visible), ..session }, is_visible)
        };
        Ok(self.gateways.encryption()?.into_iter().map(shown).collect())
    }
}

system_table! {
    SSL = "pg_catalog"."pg_stat_ssl"(12249), |sources| sources.encryption()?, |(session, is_visible)| {
        "pid" "int4" = session.process_id;
        "ssl" "bool" = is_visible.then_some(session.tls.is_some());
        "version" "text" = session.tls.as_ref().map(|tls| tls.version.as_str());
        "cipher" "text" = session.tls.as_ref().map(|tls| tls.cipher.as_str());
        "bits" "int4" = session.tls.as_ref().map(|tls| i32::from(tls.bits));
        "client_dn" "text" = session.tls.as_ref().and_then(|tls| Some(format!("/CN={}", tls.certificate.as_ref()?.0)));
        "client_serial" "numeric" = Value::Null;
        "issuer_dn" "text" = session.tls.as_ref().and_then(|tls| Some(format!("/CN={}", tls.certificate.as_ref()?.1)));
    }
}

system_table! {
    ACTIVITY = "pg_catalog"."pg_stat_activity"(12222), |sources| sources.sessions()?, |(session, awaited, is_shown)| {
        "datid" "oid" = Value::Oid(session.database.as_ref().map_or(sources.context.database_oid(), |it| it.0));
        "datname" "name" = session.database.as_ref().map_or(sources.database, |it| it.1.as_str());
        "pid" "int4" = session.process_id;
        "leader_pid" "int4" = Value::Null;
        "usesysid" "oid" = sources.user_oid(&session.user);
        "usename" "name" = session.user.as_str();
        "application_name" "text" = session.application_name;
        "client_addr" "text" = session.client.filter(|_| sources.may_see(&session.user)).map(|at| at.ip().to_string());
        "client_hostname" "text" = Value::Null;
        "client_port" "int4" = session.client.filter(|_| sources.may_see(&session.user)).map(|at| i32::from(at.port()));
        "backend_start" "timestamptz" = is_shown.then_some(Value::TimestampTz(session.began));
        "xact_start" "timestamptz" = session.transaction_began.filter(|_| is_shown).map(Value::TimestampTz);
        "query_start" "timestamptz" = session.statement_began.filter(|_| is_shown).map(Value::TimestampTz);
        "state_change" "timestamptz" = is_shown.then_some(Value::TimestampTz(session.state.1));
        "wait_event_type" "text" =
            if session.state.0 == State::Active { awaited.map(|_| "Lock") } else { is_shown.then_some("Client") };
        "wait_event" "text" =
            if session.state.0 == State::Active { awaited } else { is_shown.then_some("ClientRead") };
        "state" "text" = is_shown.then_some(session.state.0.as_str());
        "backend_xid" "int8" = Value::Null;
        "backend_xmin" "int8" = Value::Null;
        "query_id" "int8" = Value::Null;
        "query" "text" = if sources.may_see(&session.user) { session.text.as_str() } else { HIDDEN };
        "backend_type" "text" = "client backend";
        "memory_bytes" "int8" = is_shown.then(|| count(session.memory));
        "temp_bytes" "int8" = is_shown.then(|| count(session.spilled));
        "cpu_time" "float8" = is_shown.then(|| milliseconds(session.cpu_time));
    }
}

fn kind(lock: &Lock) -> &'static str {
    match lock.target {
        LockTarget::Advisory(_) => "advisory",
        LockTarget::Transaction(_) => "transactionid",
        LockTarget::Relation(..) => "relation",
    }
}

/// `classid`, `objid` and `objsubid`.
fn advisory(lock: &Lock) -> Option<(u32, u32, i16)> {
    let LockTarget::Advisory(lock) = lock.target else { return None };
    Some(((lock.number >> 32) as u32, lock.number as u32, 1 + i16::from(lock.is_pair)))
}

system_table! {
    LOCKS = "pg_catalog"."pg_locks"(12073), |sources| sources.locks()?, |lock| {
        "locktype" "text" = kind(&lock);
        "database" "oid" = (kind(&lock) != "transactionid").then(|| Value::Oid(sources.context.database_oid()));
        "relation" "oid" = if let LockTarget::Relation(oid, _) = lock.target { Value::Oid(oid) } else { Value::Null };
        "page" "int4" = Value::Null;
        "tuple" "int2" = Value::Null;
        "virtualxid" "text" = Value::Null;
        "transactionid" "int8" =
            if let LockTarget::Transaction(id) = lock.target { Some(id.cast_signed()) } else { None };
        "classid" "oid" = advisory(&lock).map(|(high, ..)| Value::Oid(high));
        "objid" "oid" = advisory(&lock).map(|(_, low, _)| Value::Oid(low));
        "objsubid" "int2" = advisory(&lock).map(|(.., halves)| halves);
        "virtualtransaction" "text" = format!("{}/0", lock.process_id);
        "pid" "int4" = lock.process_id;
        "mode" "text" = match lock.target {
            LockTarget::Advisory(advisory) if !advisory.shared => "ExclusiveLock",
            LockTarget::Transaction(_) if lock.is_granted => "ExclusiveLock",
            LockTarget::Relation(_, mode) => mode,
            _ => "ShareLock",
        };
        "granted" "bool" = lock.is_granted;
        "fastpath" "bool" = false;
        "waitstart" "timestamptz" = Value::Null;
    }
}

system_table! {
    STATEMENTS = "pg_catalog"."pg_stat_statements"(19997), |sources| sources.gateways.statements()?, |sums| {
        "userid" "oid" = sources.user_oid(&sums.user);
        "dbid" "oid" = Value::Oid(sources.context.database_oid());
        "toplevel" "bool" = true;
        "queryid" "int8" =
            sources.may_see(&sums.user).then(|| xxhash_rust::xxh3::xxh3_64(sums.text.as_bytes()).cast_signed());
        "query" "text" = if sources.may_see(&sums.user) { sums.text.as_str() } else { HIDDEN };
        "calls" "int8" = count(sums.calls);
        "total_exec_time" "float8" = milliseconds(sums.time);
        "max_exec_time" "float8" = milliseconds(sums.max_time);
        "mean_exec_time" "float8" = milliseconds(sums.time) / sums.calls.max(1) as f64;
        "rows" "int8" = count(sums.rows);
        "temp_blks_written" "int8" = count(sums.spilled.div_ceil(BLOCK_BYTES));
        "failures" "int8" = count(sums.failures);
        "total_cpu_time" "float8" = milliseconds(sums.cpu_time);
        "min_exec_time" "float8" = 0.0;
        "stddev_exec_time" "float8" = 0.0;
        "plans" "int8" = 0i64;
        "total_plan_time" "float8" = 0.0;
        "min_plan_time" "float8" = 0.0;
        "max_plan_time" "float8" = 0.0;
        "mean_plan_time" "float8" = 0.0;
        "stddev_plan_time" "float8" = 0.0;
        "shared_blks_hit" "int8" = 0i64;
        "shared_blks_read" "int8" = 0i64;
        "shared_blks_dirtied" "int8" = 0i64;
        "shared_blks_written" "int8" = 0i64;
        "local_blks_hit" "int8" = 0i64;
        "local_blks_read" "int8" = 0i64;
        "local_blks_dirtied" "int8" = 0i64;
        "local_blks_written" "int8" = 0i64;
        "temp_blks_read" "int8" = 0i64;
        "blk_read_time" "float8" = 0.0;
        "blk_write_time" "float8" = 0.0;
        "wal_records" "int8" = 0i64;
        "wal_fpi" "int8" = 0i64;
        "wal_bytes" "numeric" = Value::Numeric(Numeric::ZERO);
        "requests" "int8" = sums.requests.map(|it| count(it.requests));
        "two_phase_commits" "int8" = sums.requests.map(|it| count(it.two_phase_commits));
    }
}

/// A table's id, name and use, and this gateway's estimates for it.
type TableUsageRow<'a> =
    (u32, &'a str, TableCounters, Option<std::sync::Arc<crate::table_statistics::TableStatistics>>);

fn table_usage<'a>(sources: &TableContext<'a>) -> Result<Vec<TableUsageRow<'a>>, Error> {
    let used = sources.gateways.tables()?;
    let row = |table: &'a std::sync::Arc<crate::catalog::Table>| {
        let estimates = sources.context.displayed_statistics(table);
        (table.id, table.name.as_str(), used.get(&table.id).copied().unwrap_or_default(), estimates)
    };
    Ok(sources.tables().filter(|table| table.has_storage()).map(row).collect())
}

system_table! {
    USER_TABLES = "pg_catalog"."pg_stat_user_tables"(12161, PerObject(1)),
    |sources| table_usage(sources)?, |(oid, name, used, stats)| {
        "relid" "oid" by Oid = Value::Oid(oid);
        "schemaname" "name" by SchemaName = sources.catalog.relation_schema(oid).map(|schema| &*schema.name);
        "relname" "name" by Name = name;
        "seq_scan" "int8" = count(used.scans);
        "seq_tup_read" "int8" = 0i64;
        "idx_scan" "int8" = count(used.lookups);
        "idx_tup_fetch" "int8" = 0i64;
        "n_tup_ins" "int8" = count(used.inserted);
        "n_tup_upd" "int8" = count(used.updated);
        "n_tup_del" "int8" = count(used.deleted);
        "n_tup_hot_upd" "int8" = 0i64;
        "n_live_tup" "int8" = stats.as_ref().map_or(0, |stats| stats.rows as i64);
        "n_dead_tup" "int8" = 0i64;
        "n_mod_since_analyze" "int8" = 0i64;
        "n_ins_since_vacuum" "int8" = 0i64;
        "last_vacuum" "timestamptz" = Value::Null;
        "last_autovacuum" "timestamptz" = Value::Null;
        "last_analyze" "timestamptz" = stats.as_ref().and_then(|stats| stats.manual.last).map(Value::TimestampTz);
        "last_autoanalyze" "timestamptz" =
            stats.as_ref().and_then(|stats| stats.automatic.last).map(Value::TimestampTz);
        "vacuum_count" "int8" = 0i64;
        "autovacuum_count" "int8" = 0i64;
        "analyze_count" "int8" = count(stats.as_ref().map_or(0, |stats| stats.manual.count));
        "autoanalyze_count" "int8" = count(stats.as_ref().map_or(0, |stats| stats.automatic.count));
        "last_seq_scan" "timestamptz" = Value::Null;
        "last_idx_scan" "timestamptz" = Value::Null;
        "n_tup_newpage_upd" "int8" = 0i64;
    }
}

/// System tables are computed, so their use is not counted.
static ALL_TABLES: Definition = Definition { name: "pg_stat_all_tables", oid: 12142, ..USER_TABLES };
