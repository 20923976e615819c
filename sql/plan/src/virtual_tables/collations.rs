//! `pg_collation`. Every locale has an ICU collation, so only the root collation and those in use are listed.

use std::collections::BTreeSet;

use super::{Definition, TableContext, system_table, types};
use crate::catalog::{IndexKey, Object, Table, oids};
use crate::parse::{UNICODE_BYTE_ORDER, is_byte_order, shown_collation};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&COLLATION];

/// The collations that sort by bytes: OID, name and provider.
const BYTE_ORDER: [(u32, &str, &str); 3] =
    [(oids::DEFAULT_COLLATION, "default", "d"), (oids::C_COLLATION, "C", "c"), (951, "POSIX", "c")];

/// The OID of a collation. For one that is not always listed, it is a hash of the name, above the OIDs of the others.
pub(super) fn oid(name: &str) -> u32 {
    let name = shown_collation(name);
    if let Some((oid, ..)) = BYTE_ORDER.into_iter().find(|(_, known, _)| *known == name) {
        return oid;
    }
    let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    (hash >> 2) | (1 << 30)
}

/// The OID of the collation of an index key or a partition key, which may be a column.
pub(super) fn of_key(table: &Table, key: &IndexKey) -> Value {
    let of_column = || table.column_by_id(key.column()?).collation.as_deref();
    Value::Oid(key.order.written.as_deref().or_else(of_column).map_or_else(|| types::collation(&key.ty), oid))
}

/// OID, name and provider.
fn collations<'a>(sources: &TableContext<'a>) -> Vec<(u32, &'a str, &'static str)> {
    let columns = sources.catalog.objects().filter_map(Object::shape).flat_map(|shape| &shape.columns);
    let keys = sources.catalog.tables().flat_map(|table| &table.indexes).flat_map(|index| &index.keys);
    let of_keys = keys.filter_map(|key| key.order.written.as_deref());
    let used: BTreeSet<&str> =
        columns.filter_map(|column| column.collation.as_deref()).chain(of_keys).chain(["und-x-icu"]).collect();
    let others = used.into_iter().filter(|name| *name == UNICODE_BYTE_ORDER || !is_byte_order(name));
    let provider = |name| if is_byte_order(name) { "c" } else { "i" };
    BYTE_ORDER.into_iter().chain(others.map(|name| (oid(name), name, provider(name)))).collect()
}

system_table! {
    COLLATION = "pg_catalog"."pg_collation"(3456),
    |sources| collations(sources), |(oid, name, provider)| {
        "oid" "oid" = Value::Oid(oid);
        "collname" "name" = name;
        "collnamespace" "oid" = Value::Oid(oids::PG_CATALOG);
        "collowner" "oid" = Value::Oid(oids::USER);
        "collprovider" "char" = provider;
        "collisdeterministic" "bool" = true;
        "collencoding" "int4" = -1;
        "collcollate" "text" = (provider == "c").then_some(name);
        "collctype" "text" = (provider == "c").then_some(name);
        "colliculocale" "text" = name.strip_suffix("-x-icu");
        "collversion" "text" = (provider == "i").then_some(crate::collation::VERSION);
        "colllocale" "text" = name.strip_suffix("-x-icu");
        "collicurules" "text" = Value::Null;
    }
}
