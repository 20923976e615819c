//! The restore of single tables: a new database gets the backup's whole catalog, but the rows of only those tables.
//! The other tables are then dropped, so that none of them appears to be empty.
//!
//! Invariants:
//! - The selection depends only on the backup and the names, so a restore that resumes makes the same one.
//! - A selected table keeps its whole definition, except for foreign keys to tables that are left out.
//! - The database cannot be opened before the drops, because they are part of the restore's job.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use quorate_backup::{Chain, Error};
use quorate_sql::catalog::{Catalog, Object, ObjectDescriptor, PUBLIC, Part, Table};
use quorate_sql::keywords::quote_ident;
use quorate_sql::parse::ddl::RelationKind;

use crate::database::state::Access;
use crate::sql::database::{Database, internal_session};
use crate::store::catalog::table_of_key;

/// The most tables that one statement drops.
const DROPS_AT_ONCE: usize = 100;

/// The tables of a backup that a restore keeps.
pub struct TableSelection {
    catalog: Catalog,
    /// The ids of those tables, and of the other objects that they depend on.
    kept: BTreeSet<u32>,
}

impl TableSelection {
    /// Selects the tables with these names, as `SCHEMA.TABLE` or, in the schema `public`, as `TABLE`. Their partitions
    /// and child tables come with them, and so do the tables that their definitions depend on.
    ///
    /// # Errors
    /// If the backup has no such table, or its catalog cannot be read.
    pub async fn of(chain: &Chain, names: &[String]) -> Result<TableSelection, Error> {
        let records = chain.catalog().await?;
        let rows = records.iter().filter(|it| table_of_key(&it.key).is_some()).filter_map(|it| it.value.as_deref());
        let descriptors = rows.map(ObjectDescriptor::decode).collect::<Result<Vec<_>, _>>();
        let descriptors = descriptors
            .map_err(|error| Error::Invalid(format!("the catalog of the backup cannot be read: {}", error.message)))?;
        let (catalog, mut pending) = (Catalog::new(1, descriptors), Vec::new());
        for name in names {
            let is_named = |table: &&Table| {
                *name == table.display_name()
                    || (*table.schema.name == *PUBLIC && *name == format!("{PUBLIC}.{}", table.name))
            };
            let table = stored_tables(&catalog).find(is_named);
            let table = table.ok_or_else(|| Error::Invalid(format!("the backup has no table {name:?}")))?;
            pending.push(table.id);
            pending.extend(catalog.tables_below(table).iter().map(|table| table.id));
        }
        let mut kept = BTreeSet::new();
        while let Some(id) = pending.pop() {
            if let Some(object) = catalog.object(id).filter(|_| kept.insert(id)) {
                pending.extend(needs(&catalog, object));
            }
        }
        Ok(TableSelection { catalog, kept })
    }

    /// The names of the selected tables, in order.
    pub fn names(&self) -> Vec<String> {
        let kept = stored_tables(&self.catalog).filter(|table| self.kept.contains(&table.id));
        Vec::from_iter(BTreeSet::from_iter(kept.map(Table::display_name)))
    }

    /// The names of the selected tables that lack some of their partitions or child tables, in order.
    pub fn partial_names(&self) -> Vec<String> {
        let is_partial = |table: &&Table| self.catalog.tables_below(table).iter().any(|it| !self.kept.contains(&it.id));
        let kept = stored_tables(&self.catalog).filter(|table| self.kept.contains(&table.id));
        Vec::from_iter(BTreeSet::from_iter(kept.filter(is_partial).map(Table::display_name)))
    }

    /// Keeps the restore of `chain` from writing the rows and index entries of all other tables.
    pub fn limit(&self, chain: &mut Chain) {
        let mut skipped = BTreeSet::new();
        for table in self.catalog.tables().filter(|table| !self.kept.contains(&table.id)) {
            let shadow = table.shadow_table.iter().map(|shadow| (shadow.storage_id, &shadow.indexes));
            for (rows, indexes) in shadow.chain([(table.storage_id, &table.indexes)]) {
                skipped.extend(indexes.iter().map(|index| index.storage_id).chain([rows]));
            }
        }
        chain.retain_extents(|extent| {
            quorate_sql::key::storage_id(&extent.start).is_none_or(|id| !skipped.contains(&id))
        });
    }

    /// Drops all other tables from the restored `database`, with the views on them. May be repeated.
    pub fn drop_others<'a>(&'a self, database: &'a Database) -> BoxFuture<'a, Result<(), Error>> {
        let dropped = async move {
            database.inner.refresh_from_any_set().await?;
            let mut session = internal_session(&database.inner, Access::Open)?;
            for (kind, word) in [(RelationKind::MaterializedView, "MATERIALIZED VIEW"), (RelationKind::Table, "TABLE")]
            {
                let others = stored_tables(&self.catalog).filter(|it| it.kind() == kind && !self.kept.contains(&it.id));
                let quoted =
                    |table: &Table| format!("{}.{}", quote_ident(&table.schema.name), quote_ident(&table.name));
                for names in Vec::from_iter(others.map(quoted)).chunks(DROPS_AT_ONCE) {
                    let mut script = session.script(&format!("DROP {word} IF EXISTS {} CASCADE", names.join(", ")))?;
                    while script.next(&mut session).await?.is_some() {}
                }
            }
            Ok(())
        };
        Box::pin(async move { dropped.await.map_err(super::backup::failed) })
    }
}

/// The tables and materialized views that users have created.
fn stored_tables(catalog: &Catalog) -> impl Iterator<Item = &Table> {
    catalog.tables().map(|table| &**table).filter(|table| table.has_storage() && !table.is_internal())
}

/// The objects whose drop would change `object`, other than by removing a foreign key.
fn needs(catalog: &Catalog, object: &Object) -> Vec<u32> {
    let own = if let Object::Table(table) = object { Some(table) } else { None };
    let is_foreign_key =
        |part| own.is_some_and(|it| it.foreign_keys.iter().any(|key| part == Part::Constraint(key.id)));
    let is_parent = |id| {
        own.is_some_and(|it| it.parent.iter().any(|parent| parent.table == id) || it.inheritance.parents.contains(&id))
    };
    let mut needed = Vec::new();
    for edge in catalog.dependencies(object).into_iter().filter(|edge| !is_foreign_key(edge.dependent.part)) {
        let id = edge.referenced.object;
        needed.push(id);
        // A policy or a view that reads a table also reads the tables below it. A partition needs no siblings.
        let is_link_to_parent = edge.dependent.part == Part::Whole && is_parent(id);
        // A sequence only belongs to its table.
        let may_read = id != object.id() && !is_link_to_parent && !matches!(object, Object::Sequence(_));
        let read = catalog.table_by_id(id).filter(|_| may_read);
        needed.extend(read.into_iter().flat_map(|table| catalog.tables_below(table)).map(|table| table.id));
    }
    needed
}
