//! Derives one catalog from another, by an edit or from changed rows, and tells which rows differ.
//!
//! The cost of each operation depends on the changed objects only. All maps of a catalog are maintained here.

mod compatibility;
mod merge;
mod shadowing;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_levels::Feature;

use super::{Catalog, DatabaseAcl, Edit, NameRow, Object, ObjectDescriptor, Schema, Table, TableStatistics, oids};
use crate::parse::ddl::RelationKind;

static STAMPS: AtomicU64 = AtomicU64::new(1);

fn new_stamp() -> u64 {
    STAMPS.fetch_add(1, Ordering::Relaxed)
}

/// The ids of the name rows for an object and its indexes.
fn name_rows_of(object: &Object) -> Vec<u32> {
    if let Object::Extension(extension) = object {
        // Its name is unique in the database, and is also the name of its type.
        return ["", extension.schema_name()].map(|schema| oids::name_row(schema, Some(&extension.name))).into();
    }
    if let Object::Cast(cast) = object {
        let (source, target) = cast.types();
        return vec![oids::name_row("", Some(&format!("{source}\0{target}")))];
    }
    if let Object::Publication(_) | Object::Collation(_) = object {
        return vec![oids::name_row("", Some(object.name()))];
    }
    let Some(schema) = object.schema() else { return vec![oids::name_row(object.name(), None)] };
    let mut rows = vec![oids::name_row(&schema.name, Some(object.name()))];
    if let Object::Table(table) = object {
        rows.extend(table.visible_indexes().map(|index| oids::name_row(&schema.name, Some(&index.name))));
    }
    rows
}

/// The ids of the rows that store an object or follow from it.
fn rows_of(object: &Object) -> impl Iterator<Item = u32> + use<> {
    let statistics = matches!(object, Object::Table(_)).then(|| oids::index(object.id()));
    name_rows_of(object).into_iter().chain([object.id()]).chain(statistics)
}

impl Catalog {
    /// Builds a catalog from all its stored rows, in the order of their ids.
    pub fn new(version: u64, descriptors: impl IntoIterator<Item = ObjectDescriptor>) -> Catalog {
        let mut empty = Catalog {
            version,
            stamp: 0,
            objects: Default::default(),
            acl: Arc::default(),
            has_implicit_schema: true,
            schema_ids: Default::default(),
            relations: Default::default(),
            types: Default::default(),
            routines: Default::default(),
            extensions: Default::default(),
            publications: Default::default(),
            collations: Default::default(),
            casts: Default::default(),
            text_search: Default::default(),
            constraints: Default::default(),
            parts: Default::default(),
            name_rows: Default::default(),
            references: Default::default(),
            referrers: Default::default(),
            edits: Default::default(),
        };
        empty.set_acl(DatabaseAcl::default());
        empty.refreshed(version, &[], descriptors)
    }

    /// The catalog after committed changes. `changed` has the ids of the rows that were written or deleted, and
    /// `descriptors` those of them that still exist, in the order of their ids. Both must include the
    /// [companion](ObjectDescriptor::companion) of each row.
    pub fn refreshed(
        &self,
        version: u64,
        changed: &[u32],
        descriptors: impl IntoIterator<Item = ObjectDescriptor>,
    ) -> Catalog {
        let mut new = Catalog { version, stamp: new_stamp(), edits: Default::default(), ..self.clone() };
        changed.iter().for_each(|id| new.remove(*id));
        let mut inserted = Vec::new();
        for descriptor in descriptors {
            inserted.push(descriptor.id());
            new.insert(descriptor);
        }
        // Expressions name other objects, which must all be there first.
        inserted.into_iter().for_each(|id| new.link_dependencies(id));
        new
    }

    /// Counts the committed changes. DDL raises it by one.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// A number that differs between any two catalogs of this process that were made separately; for caches.
    pub fn stamp(&self) -> u64 {
        self.stamp
    }

    /// The catalog with a row added or replaced. The objects that it depends on must exist under their final names.
    pub fn with(&self, descriptor: ObjectDescriptor) -> Catalog {
        let id = descriptor.id();
        self.edited(id, |new| {
            new.insert(descriptor);
            new.link_dependencies(id);
        })
    }

    /// The catalog without an object.
    pub fn without(&self, id: u32) -> Catalog {
        self.edited(id, |new| {
            new.has_implicit_schema &= id != Schema::INITIAL;
            new.remove(id);
        })
    }

    fn edited(&self, id: u32, change: impl FnOnce(&mut Catalog)) -> Catalog {
        let mut new = Catalog { version: self.version + 1, stamp: new_stamp(), ..self.clone() };
        change(&mut new);
        let rows = self.object(id).into_iter().chain(new.object(id)).flat_map(rows_of).chain([id]).collect();
        new.edits.push_front_mut(Edit { base: self.stamp, rows });
        new
    }

    /// The ids of the rows that the edits since `older` have touched, even if a later edit undid the change.
    pub fn edited_since(&self, older: &Catalog) -> BTreeSet<u32> {
        let mut rows = BTreeSet::new();
        if self.stamp == older.stamp {
            return rows;
        }
        for edit in &self.edits {
            rows.extend(&edit.rows);
            if edit.base == older.stamp {
                return rows;
            }
        }
        // `older` is no ancestor, so any row may differ.
        rows.extend(self.objects().chain(older.objects()).flat_map(rows_of).chain([DatabaseAcl::ID]));
        rows
    }

    /// The ids of the stored rows that differ from those of `older`.
    pub fn changed_since<'a>(&'a self, older: &'a Catalog) -> impl Iterator<Item = u32> + 'a {
        let stored = |catalog: &Catalog, id| catalog.descriptor(id).map(|row| row.encode(Feature::Descriptors.level()));
        self.edited_since(older).into_iter().filter(move |id| stored(self, *id) != stored(older, *id))
    }

    /// The row that is stored under an id.
    pub fn descriptor(&self, id: u32) -> Option<ObjectDescriptor> {
        if let Some(table) = oids::table_of_index(id) {
            let indexes = self.table_by_id(table)?.indexes.iter();
            let by_index: Vec<_> = indexes.filter_map(|index| Some((index.id, index.statistics.clone()?))).collect();
            return (!by_index.is_empty()).then_some(ObjectDescriptor::Statistics(TableStatistics { table, by_index }));
        }
        if oids::is_name_row(id) {
            let objects: Vec<_> = self.name_rows.range((id, 0)..=(id, u32::MAX)).map(|(_, object)| *object).collect();
            return (!objects.is_empty()).then_some(ObjectDescriptor::Names(NameRow { id, objects }));
        }
        match (id, self.object(id)) {
            (DatabaseAcl::ID, _) => {
                (*self.acl != DatabaseAcl::default()).then(|| ObjectDescriptor::Acl(self.acl().clone()))
            }
            (Schema::INITIAL, None) => Some(ObjectDescriptor::InitialSchemaDropped),
            (Schema::INITIAL, _) if self.has_implicit_schema => None,
            (_, object) => object.map(Object::to_descriptor),
        }
    }

    fn insert(&mut self, descriptor: ObjectDescriptor) {
        self.has_implicit_schema &= descriptor.id() != Schema::INITIAL;
        match descriptor {
            ObjectDescriptor::Schema(schema) => self.insert_object(Object::Schema(Arc::new(schema))),
            ObjectDescriptor::Table(table) => self.insert_object(Object::Table(Arc::new(table))),
            ObjectDescriptor::Sequence(sequence) => self.insert_object(Object::Sequence(Arc::new(sequence))),
            ObjectDescriptor::Type(definition) => self.insert_object(Object::Type(Arc::new(definition))),
            ObjectDescriptor::Extension(extension) => self.insert_object(Object::Extension(Arc::new(extension))),
            ObjectDescriptor::Routine(routine) => self.insert_object(Object::Routine(routine.into())),
            ObjectDescriptor::Collation(collation) => self.insert_object(Object::Collation(Arc::new(collation))),
            ObjectDescriptor::Cast(cast) => self.insert_object(Object::Cast(Arc::new(cast))),
            ObjectDescriptor::TextSearch(object) => self.insert_object(Object::TextSearch(Arc::new(object))),
            ObjectDescriptor::Publication(publication) => {
                self.insert_object(Object::Publication(Arc::new(publication)))
            }
            ObjectDescriptor::Statistics(TableStatistics { table, by_index }) => {
                let Some(mut table) = self.table_by_id(table).map(|table| Table::clone(table)) else { return };
                for index in &mut table.indexes {
                    index.statistics = by_index.iter().find(|(id, _)| *id == index.id).map(|(_, found)| found.clone());
                }
                self.objects.insert_mut(table.id, Object::Table(Arc::new(table)));
            }
            ObjectDescriptor::Acl(acl) => self.set_acl(acl),
            ObjectDescriptor::InitialSchemaDropped => self.remove_object(Schema::INITIAL),
            // Their content follows from the objects.
            ObjectDescriptor::Names(_) => {}
        }
    }

    fn remove(&mut self, id: u32) {
        match id {
            DatabaseAcl::ID => self.set_acl(DatabaseAcl::default()),
            Schema::INITIAL if self.has_implicit_schema => {}
            _ => self.remove_object(id),
        }
    }

    fn set_acl(&mut self, acl: DatabaseAcl) {
        if self.has_implicit_schema {
            self.insert_object(Object::Schema(Arc::new(Schema::implicit(acl.schema.clone()))));
        }
        self.acl = Arc::new(acl);
    }

    fn insert_object(&mut self, object: Object) {
        let id = object.id();
        self.remove_object(id);
        name_rows_of(&object).into_iter().for_each(|row| self.name_rows.insert_mut((row, id)));
        match &object {
            Object::Schema(schema) => self.schema_ids.insert_mut(schema.name.to_string(), id),
            Object::Sequence(sequence) => {
                self.relations.insert_mut((sequence.schema.id, sequence.name.clone(), id), RelationKind::Sequence);
            }
            Object::Table(table) => {
                let schema = table.schema.id;
                self.relations.insert_mut((schema, table.name.clone(), id), RelationKind::Table);
                for index in table.visible_indexes() {
                    self.relations.insert_mut((schema, index.name.clone(), index.id), RelationKind::Index);
                    self.parts.insert_mut(index.id, id);
                }
                table.attachment_oids().for_each(|oid| self.parts.insert_mut(oid, id));
            }
            Object::Type(it) => self.types.insert_mut((it.shape.schema.id, it.shape.name.clone(), id), ()),
            Object::Routine(it) => self.routines.insert_mut((it.schema.id, it.name.clone(), id), ()),
            Object::Extension(extension) => self.extensions.insert_mut(extension.name.clone(), id),
            Object::Collation(collation) => self.collations.insert_mut(collation.name.clone(), id),
            Object::Cast(cast) => self.casts.insert_mut(cast.types(), id),
            Object::TextSearch(it) => self.text_search.insert_mut((it.schema.id, it.name.clone(), id), ()),
            Object::Publication(publication) => self.publications.insert_mut(publication.name.clone(), id),
        }
        if let Some(shape) = object.shape() {
            for constraint in shape.constraints() {
                self.constraints.insert_mut((shape.schema.id, constraint.name().to_owned(), constraint.id()), id);
                self.parts.insert_mut(oids::constraint(constraint.id()), id);
            }
        }
        self.objects.insert_mut(id, object);
    }

    /// Keeps the edges that lead to the object, which stay valid if it is inserted again.
    fn remove_object(&mut self, id: u32) {
        let Some(object) = self.object(id).cloned() else { return };
        self.objects.remove_mut(&id);
        for row in name_rows_of(&object) {
            self.name_rows.remove_mut(&(row, id));
        }
        let key = (object.schema().map_or(0, |schema| schema.id), object.name().to_owned(), id);
        match object {
            Object::Schema(_) => self.schema_ids.remove_mut(object.name()),
            Object::Table(_) | Object::Sequence(_) => self.relations.remove_mut(&key),
            Object::Type(_) => self.types.remove_mut(&key),
            Object::Routine(_) => self.routines.remove_mut(&key),
            Object::Extension(_) => self.extensions.remove_mut(object.name()),
            Object::Collation(_) => self.collations.remove_mut(object.name()),
            Object::Cast(ref cast) => self.casts.remove_mut(&cast.types()),
            Object::TextSearch(_) => self.text_search.remove_mut(&key),
            Object::Publication(_) => self.publications.remove_mut(object.name()),
        };
        if let Some(table) = object.shape() {
            for index in table.visible_indexes() {
                self.relations.remove_mut(&(table.schema.id, index.name.clone(), index.id));
                self.parts.remove_mut(&index.id);
            }
            for oid in table.attachment_oids() {
                self.parts.remove_mut(&oid);
            }
            for constraint in table.constraints() {
                self.constraints.remove_mut(&(table.schema.id, constraint.name().to_owned(), constraint.id()));
                self.parts.remove_mut(&oids::constraint(constraint.id()));
            }
        }
        let edges: Vec<(u32, u32)> = self.references.range((id, 0)..=(id, u32::MAX)).copied().collect();
        for (_, referenced) in edges {
            self.references.remove_mut(&(id, referenced));
            self.referrers.remove_mut(&(referenced, id));
        }
    }

    fn link_dependencies(&mut self, id: u32) {
        let edges = self.object(id).map(|object| self.references_of(object)).unwrap_or_default();
        for referenced in edges.into_iter().map(|edge| edge.referenced.object).filter(|other| *other != id) {
            self.references.insert_mut((id, referenced));
            self.referrers.insert_mut((referenced, id));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::catalog::testing::table;
    use crate::catalog::{Index, Role, Statistics};

    fn random_table(id: u32, rng: &mut StdRng) -> Table {
        let mut new = table(id, &format!("t{id}_{}", rng.random_range(0..3)));
        if let Some(index) = new.row_index().filter(|_| rng.random()) {
            let entries = rng.random_range(0..3);
            let statistics =
                (entries > 0).then(|| Arc::new(Statistics { entries, distinct: vec![1], quantiles: Vec::new() }));
            new.indexes.push(Index { id: id + 100, name: format!("i{id}"), role: Role::Plain, statistics, ..index });
        }
        new
    }

    /// Everything but the stamp and the edits.
    fn content(catalog: &Catalog) -> String {
        let Catalog { objects, schema_ids, relations, constraints, parts, name_rows, references, referrers, .. } =
            catalog;
        format!(
            "{:?}",
            (
                Vec::from_iter(objects),
                (Vec::from_iter(schema_ids), Vec::from_iter(relations), Vec::from_iter(constraints)),
                (
                    Vec::from_iter(parts),
                    Vec::from_iter(name_rows),
                    Vec::from_iter(references),
                    Vec::from_iter(referrers)
                ),
                (&catalog.acl, catalog.has_implicit_schema),
            )
        )
    }

    #[test]
    fn editing_refreshing_and_reloading_give_the_same_catalog() {
        let mut rng = StdRng::seed_from_u64(46);
        let (mut gateway, mut rows) = (Catalog::new(0, []), BTreeMap::<u32, Vec<u8>>::new());
        for version in 1..300 {
            let mut edited = gateway.clone();
            for _ in 0..rng.random_range(1..4) {
                let (id, mut acl) = (rng.random_range(1000..1008), DatabaseAcl::default());
                acl.schema.owner = rng.random_bool(0.5).then(|| "ann".to_owned());
                edited = match rng.random_range(0..100) {
                    0..20 => edited.without(id),
                    20..35 => edited.with(ObjectDescriptor::Acl(acl)),
                    35..40 if version > 200 => edited.without(Schema::INITIAL),
                    40..45 if version > 150 => edited.with(ObjectDescriptor::Schema(Schema::implicit(acl.schema))),
                    _ => edited.with(ObjectDescriptor::Table(random_table(id, &mut rng))),
                };
            }
            for id in edited.changed_since(&gateway) {
                match edited.descriptor(id) {
                    Some(row) => rows.insert(id, row.encode(Feature::Descriptors.level())),
                    None => rows.remove(&id),
                };
            }
            let mut changed = edited.edited_since(&gateway);
            changed.extend(changed.clone().into_iter().filter_map(ObjectDescriptor::companion));
            let decode = |row: &Vec<u8>| ObjectDescriptor::decode(row).unwrap();
            let changed = Vec::from_iter(changed);
            gateway = gateway.refreshed(version, &changed, changed.iter().filter_map(|id| rows.get(id)).map(decode));
            assert_eq!(content(&gateway), content(&edited), "version {version}");
            assert_eq!(content(&gateway), content(&Catalog::new(version, rows.values().map(decode))));
        }
    }

    #[test]
    fn an_edit_touches_only_its_own_rows_and_shares_the_other_tables() {
        let old = Catalog::new(1, (1000..1500).map(|id| ObjectDescriptor::Table(table(id, &format!("t{id}")))));
        let new = old.with(ObjectDescriptor::Table(table(2000, "new"))).without(1001);
        let names = ["new", "new_pkey", "t1001", "t1001_pkey"].map(|name| oids::name_row("public", Some(name)));
        assert_eq!(BTreeSet::from_iter(new.changed_since(&old)), names.into_iter().chain([1001, 2000]).collect());
        assert_eq!(new.edited_since(&old).len(), 8);
        assert!(Arc::ptr_eq(new.table("public", "t1002").unwrap(), old.table_by_id(1002).unwrap()));
    }
}
