//! System tables that are not about single relations: the database, access methods, tablespaces and settings.

use super::{Definition, TableContext, system_table};
use crate::catalog::oids;
use crate::parse::ddl::AccessMethod;
use crate::parse::privileges::ObjectKind;
use crate::types::Type;
use crate::value::{Array, Value};

pub(super) const TABLES: &[&Definition] =
    &[&DATABASE, &METHODS, &TABLESPACE, &SETTINGS, &EPOCHS, &REPLICAS, &OUTDATED, &PREPARED, &CURSORS];

system_table! {
    EPOCHS = "pg_catalog"."quorate_epochs"(19998), |sources| (sources.epochs)()?, |epoch| {
        "epoch" "int8" = i64::try_from(epoch.number).ok();
        "created" "timestamptz" = Value::TimestampTz(epoch.time);
    }
}

system_table! {
    REPLICAS = "pg_catalog"."quorate_replicas"(19979), |sources| sources.gateways.replicas()?, |replica| {
        "replica_set" "int4" = i32::try_from(replica.replica_set).ok();
        "instance" "text" = replica.instance;
        "state" "text" = replica.state;
    }
}

system_table! {
    PREPARED = "pg_catalog"."pg_prepared_statements"(12095),
    |sources| sources.context.prepared_statements(),
    |(name, statement)| {
        "name" "text" = name;
        "statement" "text" = statement.source.text();
        "prepare_time" "timestamptz" = Value::TimestampTz(statement.time);
        "parameter_types" "regtype[]" =
            Array::new(Type::Regtype, statement.parameters.iter().map(|ty| Value::Oid(ty.oid())).collect());
        "from_sql" "bool" = statement.is_from_sql;
    }
}

system_table! {
    CURSORS = "pg_catalog"."pg_cursors"(12077), |sources| sources.context.cursors(), |(name, cursor)| {
        "name" "text" = name;
        "statement" "text" = &*cursor.statement;
        "is_holdable" "bool" = cursor.is_holdable;
        "is_binary" "bool" = false;
        "is_scrollable" "bool" = cursor.is_scrollable;
        "creation_time" "timestamptz" = Value::TimestampTz(cursor.time);
    }
}

system_table! {
    OUTDATED = "pg_catalog"."quorate_outdated_objects"(19990), |sources| sources.context.outdated_objects(), |object| {
        "table_name" "name" = object.table;
        "kind" "text" = object.kind.name();
        "name" "name" = object.name;
        "correction" "text" = object.correction.description();
        "advice" "text" = object.kind.advice();
    }
}

/// The owner of the session's own database is read from its transaction's catalog.
fn database_owner(sources: &TableContext<'_>, name: &str, listed: Option<&str>) -> u32 {
    if name == sources.database {
        sources.owner(sources.database_acl(name)).0
    } else {
        sources.rights.displayed_owner(listed).0
    }
}

system_table! {
    DATABASE = "pg_catalog"."pg_database"(1262), |sources| sources.context.databases()?, |(database, owner)| {
        "oid" "oid" = Value::Oid(database.oid);
        "datname" "name" = database.name.as_str();
        "datdba" "oid" = Value::Oid(database_owner(sources, &database.name, owner.as_deref()));
        "encoding" "int4" = 6;
        "datlocprovider" "char" = if database.locale.icu.is_some() { "i" } else { "c" };
        "datistemplate" "bool" = database.is_template;
        "datallowconn" "bool" = database.allows_connections;
        "datconnlimit" "int4" = database.connection_limit.map_or(-1, u32::cast_signed);
        "datfrozenxid" "oid" = Value::Oid(0);
        "datminmxid" "oid" = Value::Oid(0);
        "dattablespace" "oid" = Value::Oid(oids::TABLESPACE);
        "datcollate" "text" = database.locale.collate;
        "datctype" "text" = database.locale.ctype;
        "daticulocale" "text" = database.locale.icu.clone();
        "datcollversion" "text" = database.locale.collation_version;
        "datacl" "text[]" = sources.database_acl(&database.name).map(|acl| {
            TableContext::explicit_acl_items(acl, sources.owner(Some(acl)).1, ObjectKind::Database)
        });
        "dathasloginevt" "bool" = false;
        "datlocale" "text" = database.locale.icu;
        "daticurules" "text" = Value::Null;
    }
}

fn index_methods(sources: &TableContext<'_>) -> impl Iterator<Item = AccessMethod> + use<> {
    let has_vectors = sources.catalog.extension("vector").is_some();
    AccessMethod::ALL.into_iter().filter(move |method| has_vectors || !method.is_for_vectors())
}

system_table! {
    METHODS = "pg_catalog"."pg_am"(2601),
    |sources| [(oids::HEAP, "heap", "heap_tableam_handler", "t")]
        .into_iter()
        .chain(index_methods(sources).map(|method| (method.oid(), method.name(), method.handler(), "i"))),
    |(oid, name, handler, kind)| {
        "oid" "oid" = Value::Oid(oid);
        "amname" "name" = name;
        "amhandler" "regproc" = crate::functions::support_function(handler);
        "amtype" "char" = kind;
    }
}

system_table! {
    TABLESPACE = "pg_catalog"."pg_tablespace"(1213), |_sources| ["pg_default"], |name| {
        "oid" "oid" = Value::Oid(oids::TABLESPACE);
        "spcname" "name" = name;
        "spcowner" "oid" = Value::Oid(oids::USER);
        "spcacl" "text[]" = Value::Null;
        "spcoptions" "text[]" = Value::Null;
    }
}

system_table! {
    SETTINGS = "pg_catalog"."pg_settings"(12104), |sources| sources.settings.pg_settings(), |setting| {
        "name" "text" = setting.name;
        "setting" "text" = setting.value;
        "unit" "text" = setting.unit;
        "category" "text" = setting.category;
        "short_desc" "text" = setting.description;
        "extra_desc" "text" = Value::Null;
        "context" "text" = setting.context;
        "vartype" "text" = setting.kind;
        "source" "text" = if setting.is_default { "default" } else { "session" };
        "min_val" "text" = setting.min;
        "max_val" "text" = setting.max;
        "enumvals" "text[]" = match &setting.enum_values[..] {
            [] => Value::Null,
            words => super::array(crate::types::Type::Text, words.iter().map(|word| Value::from(*word))),
        };
        "boot_val" "text" = setting.default.as_deref();
        "reset_val" "text" = setting.default;
        "sourcefile" "text" = Value::Null;
        "sourceline" "int4" = Value::Null;
        "pending_restart" "bool" = false;
    }
}
