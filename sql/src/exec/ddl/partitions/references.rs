//! Maintains the foreign keys that reference a partitioned table. Each partition lists those foreign keys, and has the
//! unique index that they need.

use crate::catalog::{Address, Constraint, ForeignKey, Part, Reference, Table};
use crate::error::{Error, SqlState};
use crate::exec::ddl::Editor;
use crate::parse::Ddl;
use crate::parse::ddl::Change;

impl Editor<'_> {
    /// The foreign keys that reference a partitioned table or one of its ancestors, as pairs of the referencing table's
    /// id and the foreign key's id.
    pub(super) fn references_through(&self, table: &Table) -> Vec<(u32, u32)> {
        table.references.iter().map(|reference| (reference.child, reference.foreign_key)).collect()
    }

    /// Updates the `references` of a table and of its partitions at all levels. Each then lists exactly the foreign
    /// keys that reference it or one of its ancestors.
    pub(in crate::exec::ddl) async fn propagate_references(&mut self, id: u32) -> Result<(), Error> {
        let catalog = self.catalog();
        let below = catalog.descendants_of(&self.table(id)).into_iter().map(|table| table.id);
        for id in [id].into_iter().chain(below) {
            self.update_references(id).await?;
        }
        Ok(())
    }

    async fn update_references(&mut self, id: u32) -> Result<(), Error> {
        let (catalog, table) = (self.catalog(), self.table(id));
        let is_own = |it: &&Reference| catalog.link(it.child, it.foreign_key).is_ok_and(|link| link.parent.id == id);
        let mut wanted = Vec::from_iter(table.references.iter().filter(is_own).cloned());
        let mut inherited = Vec::new();
        if let Some(parent) = catalog.parent_of(&table) {
            for reference in parent.references.iter().filter(|it| catalog.link(it.child, it.foreign_key).is_ok()) {
                let referenced = table.column_ids_of(parent, &reference.referenced)?;
                inherited.push(referenced.clone());
                wanted.push(Reference { referenced, ..reference.clone() });
            }
        }
        if wanted.len() == table.references.len() && wanted.iter().all(|it| table.references.contains(it)) {
            return Ok(());
        }
        self.edit(id, |table| table.references = wanted)?;
        for columns in inherited {
            if let (_, Some(anchor)) = self.referenced_index(&self.table(id), &columns).await? {
                self.add_index(self.table(id), anchor).await?;
            }
        }
        Ok(())
    }

    /// Fails with 23503 if detaching a partition has left a referencing row without its parent row.
    pub(super) async fn recheck_foreign_keys(&mut self, references: &[(u32, u32)]) -> Result<(), Error> {
        let catalog = self.catalog();
        for (child, key) in references {
            let link = catalog.link(*child, *key)?;
            // Check NOT VALID foreign keys too, because detaching must not leave more rows without a parent.
            let key = ForeignKey { valid: !link.key.is_unenforced, ..link.key.clone() };
            self.check_rows(link.child, &Constraint::Foreign(&key)).await.map_err(|mut error| {
                if error.code == SqlState::FOREIGN_KEY_VIOLATION {
                    error.message =
                        format!("removing a partition violates foreign key constraint \"{}\"", link.key.name);
                }
                error
            })?;
        }
        Ok(())
    }

    /// As in PostgreSQL, a foreign key depends on every partition of the table that it references.
    pub(super) fn drop_references_to(&mut self, parent: u32, dropped: &Table, ddl: &Ddl) -> Result<(), Error> {
        let cascade = matches!(
            ddl.change,
            Change::Drop { cascade: true, .. }
                | Change::DropSchemas { cascade: true, .. }
                | Change::DropOwned { cascade: true, .. }
        );
        for (child, key) in self.references_through(&self.table(parent)) {
            if self.context.catalog.link(child, key).is_ok() {
                let dependent = Address { object: child, part: Part::Constraint(key) };
                self.cascade_to(dependent, &format!("table {}", dropped.name), cascade)?;
                self.drop_foreign_key(child, key)?;
            }
        }
        Ok(())
    }
}
