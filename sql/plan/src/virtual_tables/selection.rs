//! Narrows a system table to the catalog objects that can have a row with a given value in a lookup column.
//!
//! Every row of a table that grows with the catalog comes from one object: a schema, a table with its parts, a
//! sequence, a type or a system table. A [`Selection`] may contain too many objects, because the query's filter checks
//! every row. It must never contain too few.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::constraints::numbered_not_null;
use super::context::Selection;
use super::definition::Key;
use super::extension_members::extension_of;
use super::types::{built_in_types, pseudo_types};
use super::{Definition, TableContext, definitions};
use crate::catalog::{Catalog, Object, SYSTEM_SCHEMAS, Sequence, Table, TypeDefinition, oids};
use crate::name_pattern::NamePattern;

impl Selection {
    /// Adds the objects for an OID; `None` if any object may have a row with it.
    pub(crate) fn add_oid(&mut self, catalog: &Catalog, key: Key, oid: u32) -> Option<()> {
        match key {
            Key::OwnerOid | Key::ReferencedOid if oid == 0 => return None,
            Key::TypeOid => {
                self.types.insert(oid);
                self.stored.extend(catalog.type_by_oid(oid).map(|found| found.object.id()));
            }
            Key::SchemaOid => {
                self.add_stored(catalog, key, catalog.schema_by_oid(oid).map(|schema| schema.id));
                if let Some((_, schema)) = SYSTEM_SCHEMAS.into_iter().find(|(known, _)| *known == oid) {
                    self.add_system(|table| table.schema == schema);
                }
            }
            _ => {
                self.add_stored(catalog, key, catalog.owners_of_oid(oid));
                if key == Key::ReferencedOid {
                    self.add_stored(catalog, key, extension_of(catalog, oid));
                }
                self.system.insert(oid);
            }
        }
        Some(())
    }

    /// Adds the objects for the names that match a pattern.
    pub(crate) fn add_names(&mut self, catalog: &Catalog, key: Key, pattern: &NamePattern) {
        match key {
            Key::ConstraintName => {
                // The names of NOT NULL constraints are not indexed.
                let may_be_default = pattern.as_exact().is_none_or(|name| name.ends_with("_not_null"));
                let candidates = catalog.tables().filter(|table| may_be_default || !table.not_null_names.is_empty());
                let of_not_null =
                    candidates.filter(|table| table.not_null_constraints().any(|it| pattern.matches(it.name())));
                let ids = catalog.owners_of_constraints(pattern).chain(of_not_null.map(|table| table.id));
                // `information_schema` calls them `schema_table_column_not_null`, by OIDs and numbers.
                let numbered = catalog.tables().filter(|table| {
                    may_be_default && table.columns.iter().any(|it| pattern.matches(&numbered_not_null(table, it.id)))
                });
                self.add_stored(catalog, key, ids.chain(numbered.map(|table| table.id)));
            }
            Key::TypeName => {
                let built_in = built_in_types().filter(|ty| pattern.matches(&ty.internal_name()));
                self.types.extend(built_in.map(|ty| ty.oid()));
                self.types.extend(pseudo_types().filter(|(name, _)| pattern.matches(name)).map(|(_, oid)| oid));
                // The name of an array type is not indexed, so only an exact one can be traced to its element.
                let Some(name) = pattern.as_exact() else {
                    return self.stored.extend(catalog.objects().map(Object::id));
                };
                for pattern in [&name[..], name.strip_prefix('_').unwrap_or(&name)].map(NamePattern::exact) {
                    self.stored.extend(catalog.owners_of_relations(&pattern).chain(catalog.types_named(&pattern)));
                }
                let provided = catalog.extension_type(name.strip_prefix('_').unwrap_or(&name));
                self.stored.extend(provided.map(|it| it.object.id()));
            }
            Key::SchemaName | Key::OwnSchemaName => {
                self.add_stored(catalog, key, catalog.matching_schemas(pattern));
                if key == Key::SchemaName {
                    self.add_system(|table| pattern.matches(table.schema));
                }
            }
            _ => {
                self.add_stored(catalog, key, catalog.owners_of_relations(pattern).chain(catalog.types_named(pattern)));
                self.add_system(|table| pattern.matches(table.name));
            }
        }
    }

    pub(crate) fn add_all(&mut self, other: Selection) {
        self.stored.extend(other.stored);
        self.system.extend(other.system);
        self.types.extend(other.types);
    }

    fn add_stored(&mut self, catalog: &Catalog, key: Key, ids: impl IntoIterator<Item = u32>) {
        for id in ids {
            self.stored.insert(id);
            if key.is_schema() || key.is_reference() {
                self.stored.extend(catalog.dependent_objects(id).map(Object::id));
            }
        }
    }

    fn add_system(&mut self, is_wanted: impl Fn(&Definition) -> bool) {
        self.system.extend(definitions().filter(|table| is_wanted(table)).map(|table| oids::system_table(table.oid)));
    }
}

/// A table with lookup columns takes its objects from these, not from the catalog. The order is the catalog's.
impl<'a> TableContext<'a> {
    pub(super) fn objects(&self) -> Box<dyn Iterator<Item = &'a Object> + 'a> {
        let catalog = self.catalog;
        let is_listed = |object: &&Object| !object.is_internal();
        match self.selection {
            Some(it) => Box::new(it.stored.iter().filter_map(move |id| catalog.object(*id)).filter(is_listed)),
            None => Box::new(catalog.objects().filter(is_listed)),
        }
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &'a Arc<Table>> + use<'a> {
        self.objects().filter_map(|object| if let Object::Table(table) = object { Some(table) } else { None })
    }

    pub(super) fn sequences(&self) -> impl Iterator<Item = &'a Arc<Sequence>> + use<'a> {
        self.objects().filter_map(|object| if let Object::Sequence(sequence) = object { Some(sequence) } else { None })
    }

    pub(super) fn type_definitions(&self) -> impl Iterator<Item = &'a Arc<TypeDefinition>> + use<'a> {
        self.objects().filter_map(|object| if let Object::Type(definition) = object { Some(definition) } else { None })
    }

    pub(super) fn system_tables(&self) -> impl Iterator<Item = &'static Definition> + use<'a> {
        let selection = self.selection;
        definitions().filter(move |table| {
            selection
                .is_none_or(|it| it.system.contains(&oids::system_table(table.oid)) || it.system.contains(&table.oid))
        })
    }

    /// The OIDs of the built-in objects whose rows may be wanted; `None` stands for all.
    pub(super) fn selected_built_ins(&self) -> Option<&'a BTreeSet<u32>> {
        self.selection.map(|selection| &selection.system)
    }

    /// Whether the row of a built-in object with this OID may be wanted.
    pub(super) fn selects_built_in(&self, oid: u32) -> bool {
        self.selected_built_ins().is_none_or(|oids| oids.contains(&oid))
    }

    /// Whether the rows of a stored object may be wanted.
    pub(super) fn selects_object(&self, id: u32) -> bool {
        self.selection.is_none_or(|selection| selection.stored.contains(&id))
    }

    /// The OIDs of built-in types; `None` stands for all.
    pub(super) fn selected_types(&self) -> Option<&'a BTreeSet<u32>> {
        self.selection.map(|selection| &selection.types)
    }
}
