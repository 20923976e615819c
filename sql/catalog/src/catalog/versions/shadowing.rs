//! Spares the usual statement the validation of the schemas that its search path skipped.
//!
//! A table of the initial schema cannot be shadowed while no other schema has a relation of its name. The commit that
//! creates the first such relation writes a new version of the table. Statements compare the table's row anyway, so a
//! stale gateway notices, and from then on compares the name rows too.

use std::collections::BTreeSet;

use crate::catalog::{Catalog, Object, ObjectDescriptor, Schema, Table};

impl Catalog {
    /// Whether this is a table of the initial schema, and no other schema has a relation of its name. The table's row
    /// changes when that stops being true.
    pub fn has_unique_name(&self, oid: u32) -> bool {
        self.table_by_id(oid).is_some_and(|table| {
            let mut others = self.schema_ids.values().filter(|schema| **schema != Schema::INITIAL);
            table.schema.id == Schema::INITIAL && others.all(|schema| self.relation(*schema, &table.name).is_none())
        })
    }

    /// The tables that had a [unique name](Catalog::has_unique_name) in `base`, and lose it by the edits since.
    pub fn newly_shadowed(&self, base: &Catalog) -> BTreeSet<u32> {
        let mut names = Vec::new();
        for object in self.edited_since(base).into_iter().filter_map(|id| self.object(id)) {
            if object.schema().is_some_and(|schema| schema.id != Schema::INITIAL) {
                names.push(object.name().to_owned());
                if let Object::Table(table) = object {
                    names.extend(table.visible_indexes().map(|index| index.name.clone()));
                }
            }
        }
        let tables = names.iter().filter_map(|name| base.relation(Schema::INITIAL, name)).map(|(_, oid)| oid);
        tables.filter(|oid| base.has_unique_name(*oid)).collect()
    }

    /// The catalog to commit after `base`: with a new version of each [newly shadowed](Catalog::newly_shadowed) table.
    pub fn with_shadowed_renewed(&self, base: &Catalog) -> Catalog {
        let tables = self.newly_shadowed(base).into_iter().filter_map(|id| self.table_by_id(id));
        tables.fold(self.clone(), |catalog, table| {
            catalog.with(ObjectDescriptor::Table(Table { version: table.version + 1, ..Table::clone(table) }))
        })
    }
}
