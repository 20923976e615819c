//! `pg_collation`. Every locale has an ICU collation, so only the root collation and those in use are listed.

use std::collections::BTreeSet;

use super::{Definition, TableContext, system_table, types};
use crate::catalog::{Acl, Catalog, IndexKey, Object, Table, oids};
use crate::collation::ICU_SUFFIX;
use crate::parse::{UNICODE_BYTE_ORDER, is_byte_order, shown_collation};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&COLLATION];

/// The OIDs and names of the collations that always sort by bytes.
const BYTE_ORDER: [(u32, &str); 3] = [(oids::DEFAULT_COLLATION, "default"), (oids::C_COLLATION, "C"), (951, "POSIX")];

/// A row of `pg_collation`.
pub(super) struct Listed<'a> {
    oid: u32,
    pub name: &'a str,
    /// Its OID and name.
    pub schema: (u32, &'a str),
    /// `None` for a built-in collation.
    pub acl: Option<&'a Acl>,
    icu_locale: Option<&'a str>,
}

impl Listed<'_> {
    fn provider(&self) -> &'static str {
        match self.icu_locale {
            Some(_) => "i",
            None if self.oid == oids::DEFAULT_COLLATION => "d",
            None => "c",
        }
    }
}

/// The collation with this internal name. The OID of a built-in one that is not always listed is a hash of its name.
pub(super) fn describe<'a>(catalog: &'a Catalog, internal: &'a str) -> Listed<'a> {
    let name = shown_collation(internal);
    if let Some(it) = catalog.collation(name) {
        let schema = (it.schema.oid(), &*it.schema.name);
        return Listed { oid: it.id, name, schema, acl: Some(&it.acl), icu_locale: Some(&it.locale) };
    }
    let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let oid = BYTE_ORDER.into_iter().find(|(_, known)| *known == name).map_or((hash >> 2) | (1 << 30), |(oid, _)| oid);
    Listed { oid, name, schema: (oids::PG_CATALOG, "pg_catalog"), acl: None, icu_locale: name.strip_suffix(ICU_SUFFIX) }
}

pub(super) fn oid(catalog: &Catalog, internal: &str) -> u32 {
    describe(catalog, internal).oid
}

/// The OID of the collation of an index key or a partition key, which may be a column.
pub(super) fn of_key(catalog: &Catalog, table: &Table, key: &IndexKey) -> Value {
    let of_column = || table.column_by_id(key.column()?).collation.as_deref();
    let name = key.order.written.as_deref().or_else(of_column);
    Value::Oid(name.map_or_else(|| types::collation(&key.ty), |name| oid(catalog, name)))
}

pub(super) fn collations<'a>(sources: &TableContext<'a>) -> Vec<Listed<'a>> {
    let catalog = sources.catalog;
    let columns = catalog.objects().filter_map(Object::shape).flat_map(|shape| &shape.columns);
    let keys = catalog.tables().flat_map(|table| &table.indexes).flat_map(|index| &index.keys);
    let used =
        columns.filter_map(|it| it.collation.as_deref()).chain(keys.filter_map(|it| it.order.written.as_deref()));
    let always = catalog.collations().map(|it| it.name.as_str()).chain(["und-x-icu"]);
    let others = BTreeSet::from_iter(used.map(shown_collation).chain(always));
    let others = others.into_iter().filter(|name| *name == UNICODE_BYTE_ORDER || !is_byte_order(name));
    BYTE_ORDER.into_iter().map(|(_, name)| name).chain(others).map(|name| describe(catalog, name)).collect()
}

system_table! {
    COLLATION = "pg_catalog"."pg_collation"(3456),
    |sources| collations(sources), |collation| {
        "oid" "oid" = Value::Oid(collation.oid);
        "collname" "name" = collation.name;
        "collnamespace" "oid" = Value::Oid(collation.schema.0);
        "collowner" "oid" = Value::Oid(sources.owner(collation.acl).0);
        "collprovider" "char" = collation.provider();
        "collisdeterministic" "bool" = true;
        "collencoding" "int4" = -1;
        "collcollate" "text" = (collation.provider() == "c").then_some(collation.name);
        "collctype" "text" = (collation.provider() == "c").then_some(collation.name);
        "colliculocale" "text" = collation.icu_locale;
        "collversion" "text" = collation.icu_locale.map(|_| crate::collation::VERSION);
        "colllocale" "text" = collation.icu_locale;
        "collicurules" "text" = Value::Null;
    }
}
