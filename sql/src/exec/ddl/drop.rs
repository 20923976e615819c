//! Dropping relations, columns and constraints. What is part of a thing goes with it; what else depends on it goes by CASCADE, or is 2BP01.

use std::sync::Arc;

use super::Editor;
use super::names::of_kind;
use crate::catalog::{Constraint, Distribution, Link, Role};
use crate::error::{Error, SqlState};
use crate::keywords::quote_ident;
use crate::parse::ddl::RelationKind;
use crate::parse::{TableName, stored};

/// A relation as messages about dependencies name it: as it has to be written in the statement that drops it.
fn named(kind: &str, name: &str) -> String {
    format!("{kind} {}", quote_ident(name))
}

fn constraint(name: &str, table: &str) -> String {
    format!("constraint {name} on {}", named("table", table))
}

fn column_of(name: &str, table: &str) -> String {
    format!("column {name} of {}", named("table", table))
}

fn required(dropped: &str, by: &str) -> Error {
    Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, format!("cannot drop {dropped} because {by} requires it"))
        .with_hint(format!("You can drop {by} instead."))
}

impl Editor<'_> {
    /// Before something is dropped because it depends on what the statement drops.
    fn cascade_to(&mut self, dependent: &str, dropped: &str, cascade: bool) -> Result<(), Error> {
        if cascade {
            self.notice("00000", format!("drop cascades to {dependent}"));
            return Ok(());
        }
        Err(Error::new(
            SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
            format!("cannot drop {dropped} because other objects depend on it"),
        )
        .with_detail(format!("{dependent} depends on {dropped}"))
        .with_hint("Use DROP ... CASCADE to drop the dependent objects too."))
    }

    fn remove(&mut self, id: u32) {
        self.context.catalog = Arc::new(self.context.catalog.without(id));
    }

    pub(super) fn drop_relations(
        &mut self,
        kind: RelationKind,
        names: &[TableName],
        if_exists: bool,
        cascade: bool,
    ) -> Result<(), Error> {
        let code = if kind == RelationKind::Index { SqlState::UNDEFINED_OBJECT } else { SqlState::UNDEFINED_TABLE };
        let mut ids = Vec::new();
        for name in names {
            let found = self
                .find(name)
                .map_err(|_| Error::new(code, format!("{} \"{}\" does not exist", kind.word(), name.name)));
            let id = self.if_exists(if_exists, found)?.map(|found| of_kind(kind, name, found)).transpose()?;
            ids.extend(id.filter(|id| !ids.contains(id)));
        }
        let catalog = self.catalog();
        match kind {
            RelationKind::Table => self.drop_tables(&ids, cascade),
            RelationKind::Index => ids.iter().filter_map(|id| catalog.index(*id)).try_for_each(|(table, index)| {
                let dropped = named("index", &index.name);
                if index.is_constraint() {
                    return Err(required(&dropped, &constraint(&index.name, &table.name)));
                }
                self.drop_index(table.id, index.id, &dropped, cascade)
            }),
            RelationKind::Sequence => ids.iter().try_for_each(|id| {
                let sequence = self.sequence(*id);
                let Some((table, column)) = catalog.identity_of(&sequence) else {
                    return self.drop_sequence(*id, cascade);
                };
                Err(required(&named("sequence", &sequence.name), &column_of(&column.name, &table.name)))
            }),
        }
    }

    fn drop_tables(&mut self, ids: &[u32], cascade: bool) -> Result<(), Error> {
        for id in ids {
            self.table(*id).foreign_keys.iter().try_for_each(|key| self.drop_foreign_key(*id, key.id))?;
        }
        for id in ids {
            self.drop_references(*id, |_| true, &named("table", &self.table(*id).name), cascade)?;
            self.remove(*id);
        }
        self.drop_owned(|(table, _)| ids.contains(&table), cascade)
    }

    /// Drops the sequences of owners that are `gone`.
    fn drop_owned(&mut self, gone: impl Fn((u32, usize)) -> bool, cascade: bool) -> Result<(), Error> {
        let catalog = self.catalog();
        catalog
            .sequences()
            .filter(|sequence| sequence.owner.is_some_and(&gone))
            .try_for_each(|sequence| self.drop_sequence(sequence.id, cascade))
    }

    pub(super) fn drop_sequence(&mut self, id: u32, cascade: bool) -> Result<(), Error> {
        let sequence = self.sequence(id);
        for table in self.catalog().tables() {
            for (position, column) in
                table.columns.iter().enumerate().filter(|(_, column)| column.draws_from(&sequence))
            {
                let dependent = format!("default value for {}", column_of(&column.name, &table.name));
                self.cascade_to(&dependent, &named("sequence", &sequence.name), cascade)?;
                self.edit(table.id, |table| table.columns[position].default = None)?;
            }
        }
        self.remove(id);
        Ok(())
    }

    fn drop_foreign_key(&mut self, child: u32, id: u32) -> Result<(), Error> {
        let parent = self.context.catalog.link(child, id)?.parent.id;
        self.edit(parent, |parent| parent.references.retain(|reference| reference.foreign_key != id))?;
        self.edit(child, |child| child.foreign_keys.retain(|key| key.id != id))
    }

    /// Drops the foreign keys to `parent` that `depend` on what is dropped.
    fn drop_references(
        &mut self,
        parent: u32,
        depend: impl Fn(&Link<'_>) -> bool,
        dropped: &str,
        cascade: bool,
    ) -> Result<(), Error> {
        for link in self.catalog().links_to(&self.table(parent))?.into_iter().filter(depend) {
            self.cascade_to(&constraint(&link.key.name, &link.child.name), dropped, cascade)?;
            self.drop_foreign_key(link.child.id, link.key.id)?;
        }
        Ok(())
    }

    fn drop_index(&mut self, table: u32, id: u32, dropped: &str, cascade: bool) -> Result<(), Error> {
        self.drop_references(table, |link| link.index.id == id, dropped, cascade)?;
        self.edit(table, |table| table.indexes.retain(|index| index.id != id))
    }

    /// The rows get hidden ids.
    async fn drop_primary_key(&mut self, id: u32, dropped: &str, cascade: bool) -> Result<(), Error> {
        if let Some(index) =
            self.table(id).indexes.iter().find(|index| matches!(index.role, Role::Primary | Role::Anchor))
        {
            self.drop_index(id, index.id, dropped, cascade)?;
        }
        let mut table = self.table(id);
        table.primary_key = None;
        if table.distribution != Distribution::Duplicate {
            table.distribution = Distribution::RowId;
        }
        self.rewrite(table, &[]).await
    }

    pub(super) async fn drop_constraint(
        &mut self,
        id: u32,
        name: &str,
        if_exists: bool,
        cascade: bool,
    ) -> Result<(), Error> {
        let table = self.table(id);
        let dropped = constraint(name, &table.name);
        match self.if_exists(if_exists, table.find_constraint(name))? {
            None => Ok(()),
            Some(Constraint::Key(index)) if index.role == Role::Primary => {
                self.drop_primary_key(id, &dropped, cascade).await
            }
            Some(Constraint::Key(index)) => self.drop_index(id, index.id, &dropped, cascade),
            Some(Constraint::Check(_)) => self.edit(id, |table| table.checks.retain(|check| check.name != name)),
            Some(Constraint::Foreign(key)) => self.drop_foreign_key(id, key.id),
        }
    }

    pub(super) async fn drop_column(&mut self, id: u32, name: &str, cascade: bool) -> Result<(), Error> {
        let table = self.table(id);
        for generated in &table.columns {
            if generated.generation().is_some_and(|text| stored::columns(text).iter().any(|used| used == name)) {
                let [dependent, dropped] = [&generated.name, name].map(|name| column_of(name, &table.name));
                self.cascade_to(&dependent, &dropped, cascade)?;
                self.drop_one_column(id, &generated.name, cascade).await?;
            }
        }
        self.drop_one_column(id, name, cascade).await
    }

    async fn drop_one_column(&mut self, id: u32, name: &str, cascade: bool) -> Result<(), Error> {
        let table = self.table(id);
        let position = table.find_column(name)?;
        let (column, dropped) = (table.columns[position].id, column_of(name, &table.name));
        table
            .foreign_keys
            .iter()
            .filter(|key| key.columns.contains(&column))
            .try_for_each(|key| self.drop_foreign_key(id, key.id))?;
        table
            .indexes
            .iter()
            .filter(|index| index.uses(&table, position))
            .try_for_each(|index| self.drop_index(id, index.id, &dropped, cascade))?;
        if table.declared_key().contains(&position) {
            self.drop_primary_key(id, &dropped, cascade).await?;
        } else if table.key_columns().contains(&position) {
            let feature = format!("dropping distribution column \"{name}\"");
            return Err(Error::unsupported(feature, "Drop the primary key first, and add it again."));
        }
        self.edit(id, |table| {
            table.checks.retain(|check| stored::columns(&check.expression).iter().all(|used| used != name));
            table.drop_column(position);
        })?;
        self.drop_owned(|owner| owner == (id, column), cascade)
    }
}
