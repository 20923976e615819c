//! Publications, replication slots and their consumers.

use quorate_sql_catalog::replication::{ConsumerProgress, SlotStatus};

use super::activity::count;
use super::{Definition, TableContext, array, system_table, vector};
use crate::catalog::{Publication, PublishedAs};
use crate::error::Error;
use crate::extended::lsn::Lsn;
use crate::statistics::SessionActivity;
use crate::types::{Extended, Type};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] =
    &[&PUBLICATION, &PUBLISHED_SCHEMA, &PUBLISHED_RELATION, &PUBLISHED_TABLES, &SLOTS, &CONSUMERS];

system_table! {
    PUBLICATION = "pg_catalog"."pg_publication"(6104), |sources| sources.catalog.publications(), |publication| {
        "oid" "oid" = Value::Oid(publication.id);
        "pubname" "name" = publication.name.as_str();
        "pubowner" "oid" = Value::Oid(sources.owner(Some(&publication.acl)).0);
        "puballtables" "bool" = publication.has_all_tables;
        "pubinsert" "bool" = publication.actions.insert;
        "pubupdate" "bool" = publication.actions.update;
        "pubdelete" "bool" = publication.actions.delete;
        "pubtruncate" "bool" = publication.actions.truncate;
        "pubviaroot" "bool" = publication.is_via_root;
        "pubgencols" "char" = "n";
    }
}

/// The OIDs of the entry, the publication and the schema.
fn published_schemas(sources: &TableContext<'_>) -> Vec<[u32; 3]> {
    let entries = sources.catalog.publications().flat_map(|it| it.schemas.iter().map(|entry| (it.id, entry)));
    let existing = |(publication, (schema, oid)): (u32, (&u32, &u32))| {
        Some([*oid, publication, sources.catalog.schema_by_id(*schema)?.oid()])
    };
    entries.filter_map(existing).collect()
}

system_table! {
    PUBLISHED_SCHEMA = "pg_catalog"."pg_publication_namespace"(6237),
    |sources| published_schemas(sources), |[oid, publication, schema]| {
        "oid" "oid" = Value::Oid(oid);
        "pnpubid" "oid" = Value::Oid(publication);
        "pnnspid" "oid" = Value::Oid(schema);
    }
}

system_table! {
    PUBLISHED_RELATION = "pg_catalog"."pg_publication_rel"(6106, PerObject(1)),
    |sources| sources.tables().flat_map(|table| table.memberships.iter().map(move |membership| (table, membership))),
    |(table, membership)| {
        "oid" "oid" = Value::Oid(membership.id);
        "prpubid" "oid" = Value::Oid(membership.publication);
        "prrelid" "oid" by OwnerOid = Value::Oid(table.id);
        "prqual" "text" = membership.filter.as_ref().map(|filter| sources.show(table, filter));
        "prattrs" "int2vector" = (!membership.columns.is_empty()).then(|| {
            vector(Extended::Int2Vector, membership.columns.iter().map(|id| Value::Int16(table.column_by_id(*id).number())))
        });
    }
}

fn published_tables<'a>(
    sources: &TableContext<'a>,
) -> impl Iterator<Item = (&'a Publication, PublishedAs<'a>)> + use<'a> {
    let catalog = sources.catalog;
    catalog.publications().flat_map(|it| catalog.published_tables(it).map(move |table| (&**it, table)))
}

fn column_names(PublishedAs { table, membership, .. }: PublishedAs<'_>) -> Value {
    let is_listed = |id| membership.is_none_or(|it| it.columns.is_empty() || it.columns.contains(&id));
    array(Type::Name, table.columns.iter().filter(|it| is_listed(it.id)).map(|it| Value::from(it.name.as_str())))
}

system_table! {
    PUBLISHED_TABLES = "pg_catalog"."pg_publication_tables"(12068),
    |sources| published_tables(sources), |(publication, published)| {
        "pubname" "name" = publication.name.as_str();
        "schemaname" "name" = &*published.table.schema.name;
        "tablename" "name" = published.table.name.as_str();
        "attnames" "name[]" = column_names(published);
        "rowfilter" "text" =
            published.membership.and_then(|it| it.filter.as_ref()).map(|it| sources.show(published.table, it));
    }
}

system_table! {
    SLOTS = "pg_catalog"."pg_replication_slots"(12257), |sources| sources.gateways.replication_slots()?, |slot| {
        "slot_name" "name" = slot.name.as_str();
        "plugin" "name" = slot.plugin.as_str();
        "slot_type" "text" = "logical";
        "datoid" "oid" = Value::Oid(sources.context.database_oid());
        "database" "name" = sources.database;
        "temporary" "bool" = slot.is_temporary;
        "active" "bool" = slot.active.is_some();
        "active_pid" "int4" = slot.active;
        "xmin" "oid" = Value::Null;
        "catalog_xmin" "oid" = Value::Null;
        "restart_lsn" "pg_lsn" = slot.loss.is_none().then(|| Value::of(slot.restart));
        "confirmed_flush_lsn" "pg_lsn" = Value::of(slot.confirmed);
        "wal_status" "text" = if slot.loss.is_some() { "lost" } else { "reserved" };
        "safe_wal_size" "int8" =
            slot.bytes_max.filter(|_| slot.loss.is_none()).map(|most| count(most.saturating_sub(slot.retained_bytes)));
        "two_phase" "bool" = false;
        "inactive_since" "timestamptz" = Value::Null;
        "conflicting" "bool" = false;
        "invalidation_reason" "text" = slot.loss.map(|_| "wal_removed");
        "failover" "bool" = true;
        "synced" "bool" = false;
    }
}

/// The streaming sessions, each with its progress if the user may see that.
fn consumers(sources: &TableContext<'_>) -> Result<Vec<(SessionActivity, Option<ConsumerProgress>)>, Error> {
    let mut slots = sources.gateways.replication_slots()?;
    slots.retain(|slot| slot.active.is_some() && slot.progress.is_some());
    let sessions = if slots.is_empty() { Vec::new() } else { sources.gateways.sessions()? };
    let consumer = |slot: &SlotStatus| {
        let session = sessions.iter().find(|session| Some(session.process_id) == slot.active)?;
        Some((session.clone(), slot.progress.filter(|_| sources.may_see(&session.user))))
    };
    Ok(slots.iter().filter_map(consumer).collect())
}

fn position(progress: Option<ConsumerProgress>, which: usize) -> Value {
    progress.map(|progress| progress.positions[which]).filter(|lsn| *lsn != 0).map(|lsn| Value::of(Lsn(lsn))).into()
}

system_table! {
    CONSUMERS = "pg_catalog"."pg_stat_replication"(12227), |sources| consumers(sources)?, |(session, progress)| {
        "pid" "int4" = session.process_id;
        "usesysid" "oid" = sources.user_oid(&session.user);
        "usename" "name" = session.user.as_str();
        "application_name" "text" = session.application_name.as_str();
        "client_addr" "inet" = progress.and(session.client).and_then(|at| {
            crate::format::decode_text(&at.ip().to_string(), &Extended::Inet.ty(), sources.context.format()).ok()
        });
        "client_hostname" "text" = Value::Null;
        "client_port" "int4" = progress.and(session.client).map(|at| i32::from(at.port()));
        "backend_start" "timestamptz" = Value::TimestampTz(session.began);
        "backend_xmin" "oid" = Value::Null;
        "state" "text" = progress.map(|progress| if progress.is_caught_up { "streaming" } else { "catchup" });
        "sent_lsn" "pg_lsn" = position(progress, 0);
        "write_lsn" "pg_lsn" = position(progress, 1);
        "flush_lsn" "pg_lsn" = position(progress, 2);
        "replay_lsn" "pg_lsn" = position(progress, 3);
        "write_lag" "interval" = Value::Null;
        "flush_lag" "interval" = Value::Null;
        "replay_lag" "interval" = Value::Null;
        "sync_priority" "int4" = 0;
        "sync_state" "text" = "async";
        "reply_time" "timestamptz" = progress.and_then(|progress| progress.replied).map(Value::TimestampTz);
    }
}
