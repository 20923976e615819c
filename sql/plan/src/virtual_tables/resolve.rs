//! Resolves the name of a relation, stored or system, through the search path. Every such name is resolved here.

use super::{VirtualTable, definitions};
use crate::catalog::{Catalog, SearchPath, oids, system_schema};
use crate::parse::ddl::{RelationKind, TEMPORARY_SCHEMA};

/// The relation that a name means.
#[derive(Clone, Copy, Debug)]
pub enum Resolved {
    System(VirtualTable),
    /// With its OID.
    Stored(RelationKind, u32),
}

impl Resolved {
    /// The OID that no other relation has.
    pub fn oid(self) -> u32 {
        match self {
            Resolved::System(VirtualTable(_, oid)) | Resolved::Stored(_, oid) => oid,
        }
    }

    /// The result of casting its name to `regclass`. For a system table, this must match `pg_depend.classid`.
    pub fn regclass(self) -> u32 {
        if let Resolved::System(table) = self { table.class() } else { self.oid() }
    }
}

/// Finds a relation. USAGE on a schema that is written in the name is not checked.
pub fn resolve(catalog: &Catalog, path: &SearchPath<'_>, schema: Option<&str>, name: &str) -> Option<Resolved> {
    match schema {
        Some(schema) => in_schema(catalog, schema, name),
        None => search(catalog, path, name, &mut Vec::new()),
    }
}

fn in_schema(catalog: &Catalog, schema: &str, name: &str) -> Option<Resolved> {
    match system_schema(schema) {
        Some(_) => VirtualTable::find(Some(schema), name)
            .map(|VirtualTable(table, _)| Resolved::System(VirtualTable(table, table.relation_oid(catalog)))),
        None => catalog.relation(catalog.schema(schema)?.id, name).map(|(kind, oid)| Resolved::Stored(kind, oid)),
    }
}

/// Finds a relation by its unqualified name. For each schema that was skipped, `skipped` gets the ids of the catalog
/// rows that change if the name becomes visible there.
pub fn search(catalog: &Catalog, path: &SearchPath<'_>, name: &str, skipped: &mut Vec<u32>) -> Option<Resolved> {
    let known = skipped.len();
    for schema in path.searched(catalog) {
        let rows = match (catalog.schema(&schema), in_schema(catalog, &schema, name)) {
            (Some(stored), Some(_)) if !path.may_use(stored) => catalog.privilege_rows(stored),
            // The table's own row changes if another schema takes its name.
            (_, Some(found)) if skipped.len() > known && catalog.has_unique_name(found.oid()) => {
                skipped.truncate(known);
                return Some(found);
            }
            (_, Some(found)) => return Some(found),
            // Only this session can create the name there, so its catalog cannot be stale.
            (_, None) if schema == TEMPORARY_SCHEMA => continue,
            (Some(_), None) => vec![oids::name_row(&schema, Some(name))],
            (None, None) if system_schema(&schema).is_some() => continue,
            (None, None) => vec![oids::name_row(&schema, None)],
        };
        for row in rows {
            if !skipped.contains(&row) {
                skipped.push(row);
            }
        }
    }
    None
}

/// The schema and name of a relation by its OID.
pub fn relation_name(catalog: &Catalog, oid: u32) -> Option<(&str, String)> {
    if let Some(schema) = catalog.relation_schema(oid) {
        return Some((&schema.name, catalog.relation_name(oid)?));
    }
    definitions()
        .find(|table| table.class() == oid || oids::system_table(table.oid) == oid)
        .map(|table| (table.schema, table.name.to_owned()))
}
