//! System tables that are not about single relations: the database, access methods, tablespaces and settings.

use super::{Definition, TableContext, system_table};
use crate::catalog::{IndexKey, OperatorClass, oids};
use crate::error::{Error, SqlState};
use crate::parse::ddl::AccessMethod;
use crate::parse::privileges::ObjectKind;
use crate::types::Type;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&DATABASE, &METHODS, &CLASSES, &TABLESPACE, &SETTINGS, &EPOCHS, &OUTDATED];

system_table! {
    EPOCHS = "pg_catalog"."quorate_epochs"(19998), |sources| (sources.epochs)()?, |epoch| {
        "epoch" "int8" = i64::try_from(epoch.number).ok();
        "created" "timestamptz" = Value::TimestampTz(epoch.time);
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

/// For each key type: its OID, and the OID, name and family of its operator class, as in PostgreSQL. Each is its type's
/// only class.
const KEY_CLASSES: [(u32, u32, &str, u32); 19] = [
    (16, 10003, "bool_ops", 424),
    (17, 10006, "bytea_ops", 428),
    (18, 10007, "char_ops", 429),
    (19, 10028, "name_ops", 1994),
    (20, 3124, "int8_ops", 1976),
    (21, 1979, "int2_ops", 1976),
    (23, 1978, "int4_ops", 1976),
    (25, 3126, "text_ops", 1994),
    (26, 1981, "oid_ops", 1989),
    (700, 10012, "float4_ops", 1970),
    (701, 3123, "float8_ops", 1970),
    (1042, 10004, "bpchar_ops", 426),
    (1082, 3122, "date_ops", 434),
    (1083, 10038, "time_ops", 1996),
    (1114, 3128, "timestamp_ops", 434),
    (1184, 3127, "timestamptz_ops", 434),
    (1186, 10022, "interval_ops", 1982),
    (1700, 3125, "numeric_ops", 1988),
    (2950, 10065, "uuid_ops", 2968),
];

/// The operator classes that must be named explicitly. For text in byte order they equal the default.
const TEXT_CLASSES: [(u32, u32, &str, u32); 4] = [
    (25, 10044, "varchar_ops", 1994),
    (25, 4217, "text_pattern_ops", 2095),
    (25, 4218, "varchar_pattern_ops", 2095),
    (1042, 4219, "bpchar_pattern_ops", 2097),
];

fn default_class(ty: &Type) -> Option<(u32, u32, &'static str, u32)> {
    let wanted = if let Type::Varchar(_) = ty { Type::Text.oid() } else { ty.oid() };
    KEY_CLASSES.into_iter().find(|(of, ..)| *of == wanted)
}

/// The OID of the operator class of a part of an index.
pub(super) fn operator_class(part: &IndexKey) -> u32 {
    let named = TEXT_CLASSES.into_iter().find(|(_, _, name, _)| part.class.as_deref() == Some(name));
    named.or_else(|| default_class(&part.ty)).map_or(0, |(_, class, ..)| class)
}

/// The name to keep of a class that was written for this type: none for its default. Errors: 42704, 42804.
pub fn operator_class_name(written: String, ty: &Type) -> Result<Option<String>, Error> {
    match KEY_CLASSES.into_iter().chain(TEXT_CLASSES).find(|(_, _, name, _)| *name == written) {
        None => Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!("operator class \"{written}\" does not exist for access method \"btree\""),
        )),
        class if class == default_class(ty) => Ok(None),
        Some(class) if TEXT_CLASSES.contains(&class) && ty.is_string() => Ok(Some(written)),
        Some(_) => Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            format!("operator class \"{written}\" does not accept data type {}", ty.plain_name()),
        )),
    }
}

/// The classes of all index methods, without those of extensions that are not installed.
fn classes(sources: &TableContext<'_>) -> Vec<OperatorClass> {
    let of_btree =
        KEY_CLASSES.into_iter().chain(TEXT_CLASSES).map(|class @ (input, oid, name, family)| OperatorClass {
            oid,
            method: AccessMethod::Btree,
            name,
            input,
            family,
            key_type: if name == "name_ops" { 2275 } else { 0 },
            is_default: KEY_CLASSES.contains(&class),
            extension: None,
        });
    let exists = |class: &OperatorClass| class.extension.is_none_or(|name| sources.catalog.extension(name).is_some());
    of_btree.chain(OperatorClass::all().filter(exists)).collect()
}

system_table! {
    CLASSES = "pg_catalog"."pg_opclass"(2616),
    |sources| classes(sources),
    |class| {
        "oid" "oid" = Value::Oid(class.oid);
        "opcmethod" "oid" = Value::Oid(class.method.oid());
        "opcname" "name" = class.name;
        "opcnamespace" "oid" = Value::Oid(oids::PG_CATALOG);
        "opcowner" "oid" = Value::Oid(oids::USER);
        "opcfamily" "oid" = Value::Oid(class.family);
        "opcintype" "oid" = Value::Oid(class.input);
        "opcdefault" "bool" = class.is_default;
        "opckeytype" "oid" = Value::Oid(class.key_type);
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
        "unit" "text" = Value::Null;
        "category" "text" = setting.category;
        "short_desc" "text" = setting.description;
        "extra_desc" "text" = Value::Null;
        "context" "text" = setting.context;
        "vartype" "text" = setting.kind;
        "source" "text" = if setting.is_default { "default" } else { "session" };
        "min_val" "text" = setting.min;
        "max_val" "text" = setting.max;
        "enumvals" "text[]" = match setting.enum_values {
            [] => Value::Null,
            words => super::array(crate::types::Type::Text, words.iter().map(|word| Value::from(*word))),
        };
        "boot_val" "text" = setting.default;
        "reset_val" "text" = setting.default;
        "sourcefile" "text" = Value::Null;
        "sourceline" "int4" = Value::Null;
        "pending_restart" "bool" = false;
    }
}
