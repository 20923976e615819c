//! Drops schemas, relations, types, columns and constraints. An object's own parts are dropped with it; other
//! dependents need CASCADE.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Editor;
use super::names::of_kind;
use crate::catalog::{Address, Constraint, DependencyKind, Distribution, Object, Part, Role, oids};
use crate::context::CatalogInfo as _;
use crate::error::{Error, SqlState};
use crate::functions::{routine_signature, text_search_name, user_type_name};
use crate::parse::TableName;
use crate::parse::ddl::{RelationKind, RoutineKind};

pub(super) fn required_by_error(dropped: &str, by: &str) -> Error {
    Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, format!("cannot drop {dropped} because {by} requires it"))
        .with_hint(format!("You can drop {by} instead."))
}

impl Editor<'_> {
    /// Describes an object, or a part of one such as a column, for messages about dependencies.
    pub(super) fn describe(&self, Address { object, part }: Address) -> String {
        let catalog = &self.context.catalog;
        let relation = |kind: &str, oid| format!("{kind} {}", self.context.relation_name(oid).unwrap_or_default());
        let owner = || match catalog.table_by_id(object) {
            Some(table) => relation(table.kind().word(), object),
            None => format!("type {}", user_type_name(&self.context, object).unwrap_or_default()),
        };
        let column = |id| {
            let name = catalog.object(object).and_then(Object::shape).map_or("", |it| &it.column_by_id(id).name);
            format!("column {name} of {}", owner())
        };
        match (part, catalog.object(object)) {
            (_, None) => String::new(),
            (_, Some(Object::Schema(schema))) => format!("schema {}", schema.name),
            (_, Some(Object::Extension(extension))) => format!("extension {}", extension.name),
            (_, Some(Object::Publication(publication))) => format!("publication {}", publication.name),
            (_, Some(Object::Collation(collation))) => format!("collation {}", collation.name),
            (_, Some(Object::TextSearch(it))) => {
                format!(
                    "{} {}",
                    it.kind().noun(),
                    text_search_name(&self.context, it.kind(), it.id).unwrap_or_default()
                )
            }
            (_, Some(Object::Cast(cast))) => {
                let name = |ty| self.type_text(ty).unwrap_or_default();
                format!("cast from {} to {}", name(&cast.definition.source), name(&cast.definition.target))
            }
            (_, Some(Object::Routine(routine))) if routine.kind == RoutineKind::Operator => {
                format!("operator {}", routine_signature(&self.context, routine).unwrap_or_default())
            }
            (_, Some(Object::Routine(routine))) => {
                format!("function {}", routine_signature(&self.context, routine).unwrap_or_default())
            }
            (Part::Whole, Some(Object::Type(_) | Object::Table(_))) | (Part::Query, _) => owner(),
            (Part::Trigger(oid), _) => {
                format!("trigger {} on {}", catalog.trigger(oid).map_or("", |(_, it)| &it.name), owner())
            }
            (Part::Policy(oid), _) => {
                format!("policy {} on {}", catalog.policy(oid).map_or("", |(_, it)| &it.name), owner())
            }
            (Part::Membership(oid), _) => {
                let membership =
                    catalog.table_by_id(object).and_then(|it| it.memberships.iter().find(|it| it.id == oid));
                let publication = membership.map(|it| self.describe(Address::whole(it.publication)));
                format!("publication of {} in {}", owner(), publication.unwrap_or_default())
            }
            (Part::Whole, Some(whole)) => relation(whole.kind().word(), object),
            (Part::Column(id), _) => column(id),
            (Part::Default(id), _) => format!("default value for {}", column(id)),
            (Part::Index(oid), _) => relation("index", oid),
            (Part::LargeObject(oid), _) => format!("large object {oid}"),
            (Part::Constraint(id), _) => {
                let found = catalog.constraint(oids::constraint(id));
                let name = found.as_ref().map_or("", |(_, constraint)| constraint.name());
                format!("constraint {name} on {}", owner())
            }
        }
    }

    /// With CASCADE, sends the notice that `dependent` is dropped too. Without it, fails with 2BP01.
    pub(super) fn cascade_to(&mut self, dependent: Address, dropped: &str, cascade: bool) -> Result<(), Error> {
        let dependent = self.describe(dependent);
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
            let found = self.find(name).map_err(|error| match error.code == SqlState::UNDEFINED_TABLE {
                true => Error::new(code, format!("{} \"{}\" does not exist", kind.word(), name.name)),
                false => error,
            });
            let checked = |found: (RelationKind, u32)| {
                of_kind(kind, name, found).map_err(|error| {
                    let (word, article) = (found.0.word(), if found.0 == RelationKind::Index { "an" } else { "a" });
                    error.with_hint(format!("Use DROP {} to remove {article} {word}.", word.to_uppercase()))
                })
            };
            let id = self.if_exists(if_exists, found)?.map(checked).transpose()?;
            ids.extend(id.filter(|id| !ids.contains(id)));
        }
        let catalog = self.catalog();
        if kind != RelationKind::Index {
            return self.drop_objects(&ids, cascade);
        }
        ids.iter().filter_map(|id| catalog.index(*id)).try_for_each(|(table, index)| {
            let dropped = self.describe(Address { object: table.id, part: Part::Index(index.id) });
            if index.is_constraint() {
                let part = Part::Constraint(Constraint::Key(index).id());
                return Err(required_by_error(&dropped, &self.describe(Address { object: table.id, part })));
            }
            self.drop_index(table.id, index.id, &dropped, cascade)
        })
    }

    /// Drops relations, and follows the dependency graph to everything that depends on them.
    pub(super) fn drop_objects(&mut self, named: &[u32], cascade: bool) -> Result<(), Error> {
        let dropped = self.objects_to_drop(named, cascade)?;
        self.drop_all(dropped, cascade)
    }

    /// As [`Editor::drop_objects`], but also drops dependent columns, so it suits objects of any kind.
    pub(super) async fn drop_with_columns(&mut self, named: &[u32], cascade: bool) -> Result<(), Error> {
        let (catalog, dropped) = (self.catalog(), self.objects_to_drop(named, cascade)?);
        let edges = dropped.iter().flat_map(|id| catalog.dependents(*id));
        for edge in Vec::from_iter(edges.filter(|edge| !dropped.contains(&edge.dependent.object))) {
            let Address { object, part: Part::Column(id) } = edge.dependent else { continue };
            let table = self.table(object);
            // A generated column may have been dropped with an earlier column.
            let Some(column) = table.columns.iter().find(|column| column.id == id) else { continue };
            self.cascade_to(edge.dependent, &self.describe(edge.referenced), cascade)?;
            if catalog.type_definition(object).is_some() {
                let hint = format!("Drop type {} first.", table.name);
                return Err(Error::unsupported("dropping an attribute of a composite type", hint));
            }
            self.context.session_state.temporary.use_temporary_ids(table.is_temporary());
            Box::pin(self.drop_column(object, &column.name, cascade)).await?;
        }
        self.drop_all(dropped, cascade)
    }

    /// Drops objects, and the parts of other objects that depend on them. Dependent columns are not dropped here.
    fn drop_all(&mut self, dropped: BTreeSet<u32>, cascade: bool) -> Result<(), Error> {
        let (catalog, mut parts) = (self.catalog(), BTreeSet::new());
        for id in &dropped {
            for edge in catalog.dependents(*id) {
                if !dropped.contains(&edge.dependent.object)
                    && parts.insert(edge.dependent)
                    && edge.kind == DependencyKind::Normal
                {
                    self.cascade_to(edge.dependent, &self.describe(Address::whole(*id)), cascade)?;
                }
            }
        }
        for part in parts {
            self.drop_dependent_part(part)?;
            if catalog.type_definition(part.object).is_some() {
                self.invalidate_dependents(part.object)?;
            }
        }
        for table in dropped.iter().filter_map(|id| catalog.table_by_id(*id)) {
            for key in table.foreign_keys.iter().filter(|key| !dropped.contains(&key.parent)) {
                self.edit(key.parent, |parent| parent.references.retain(|known| known.foreign_key != key.id))?;
            }
        }
        for id in dropped {
            self.context.catalog = Arc::new(self.context.catalog.without(id));
        }
        Ok(())
    }

    /// The named objects, and all objects that depend on them and must be dropped entirely.
    fn objects_to_drop(&mut self, named: &[u32], cascade: bool) -> Result<BTreeSet<u32>, Error> {
        let catalog = self.catalog();
        let (mut dropped, mut unvisited) = (BTreeSet::from_iter(named.iter().copied()), named.to_vec());
        let mut cascades = Vec::new();
        while let Some(id) = unvisited.pop() {
            for edge in catalog
                .dependents(id)
                .into_iter()
                .filter(|edge| matches!(edge.dependent.part, Part::Whole | Part::Query))
            {
                if dropped.insert(edge.dependent.object) {
                    unvisited.push(edge.dependent.object);
                    cascades.push(edge);
                }
            }
        }
        let owner_of = |id: u32| {
            let edges = catalog.dependencies(catalog.object(id)?).into_iter();
            edges.filter(|edge| edge.kind != DependencyKind::Normal).find(|edge| edge.dependent == Address::whole(id))
        };
        for edge in named.iter().filter_map(|id| owner_of(*id)) {
            if edge.kind == DependencyKind::Internal && !dropped.contains(&edge.referenced.object) {
                return Err(required_by_error(&self.describe(edge.dependent), &self.describe(edge.referenced)));
            }
        }
        for edge in cascades {
            // An object that is dropped with its owner needs no CASCADE of its own.
            if owner_of(edge.dependent.object).is_none_or(|owner| !dropped.contains(&owner.referenced.object)) {
                self.cascade_to(edge.dependent, &self.describe(edge.referenced), cascade)?;
            }
        }
        Ok(dropped)
    }

    /// The triggers, policies, publications, views and routines that use a column.
    pub(super) fn users_of_column(&self, column: Address) -> BTreeSet<Address> {
        let catalog = &self.context.catalog;
        let own = catalog.object(column.object).map(|table| catalog.dependencies(table)).unwrap_or_default();
        let users = own
            .into_iter()
            .chain(catalog.dependents(column.object))
            .filter(|edge| edge.referenced == column)
            .map(|edge| edge.dependent);
        users
            .filter(|user| {
                matches!(user.part, Part::Trigger(_) | Part::Policy(_) | Part::Membership(_) | Part::Query)
                    || catalog.routine(user.object).is_some()
            })
            .collect()
    }

    fn drop_dependent_part(&mut self, Address { object, part }: Address) -> Result<(), Error> {
        match part {
            Part::Default(id) => self.edit(object, |table| {
                let position = table.position(id);
                (table.columns[position].default, table.columns[position].generated) = (None, None);
            }),
            Part::Trigger(id) => self.edit(object, |table| table.triggers.retain(|trigger| trigger.id != id)),
            Part::Policy(id) => self.edit(object, |table| table.policies.retain(|policy| policy.id != id)),
            Part::Membership(id) => self.edit(object, |table| table.memberships.retain(|it| it.id != id)),
            Part::Index(id) => self.edit(object, |table| table.indexes.retain(|index| index.id != id)),
            Part::Constraint(id) if self.context.catalog.link(object, id).is_ok() => self.drop_foreign_key(object, id),
            Part::Constraint(id) => self.edit(object, |table| table.checks.retain(|check| check.id != id)),
            _ => Err(Error::internal(format!("{part:?} of object {object} depends on another object"))),
        }
    }

    pub(super) fn drop_foreign_key(&mut self, child: u32, id: u32) -> Result<(), Error> {
        let parent = self.context.catalog.link(child, id)?.parent.id;
        self.edit(parent, |parent| parent.references.retain(|reference| reference.foreign_key != id))?;
        self.edit(child, |child| child.foreign_keys.retain(|key| key.id != id))
    }

    /// Drops the parts of any table, this one included, that depend on an index.
    fn drop_dependents_of_index(&mut self, table: u32, oid: u32, dropped: &str, cascade: bool) -> Result<(), Error> {
        let (catalog, index) = (self.catalog(), Address { object: table, part: Part::Index(oid) });
        let own = catalog.object(table).map(|table| catalog.dependencies(table)).unwrap_or_default();
        let edges = own.into_iter().chain(catalog.dependents(table)).filter(|edge| edge.referenced == index);
        for dependent in BTreeSet::from_iter(edges.map(|edge| edge.dependent)) {
            self.cascade_to(dependent, dropped, cascade)?;
            self.drop_dependent_part(dependent)?;
        }
        Ok(())
    }

    pub(super) fn drop_index(&mut self, table: u32, id: u32, dropped: &str, cascade: bool) -> Result<(), Error> {
        // An anchor index (`Role::Anchor`) is a hidden index on the primary key, for foreign keys to reference. To
        // users and in the dependency graph, it appears as the primary key's index.
        let is_anchor = self.table(table).index(id).is_some_and(|index| index.role == Role::Anchor);
        self.drop_dependents_of_index(table, if is_anchor { oids::index(table) } else { id }, dropped, cascade)?;
        self.edit(table, |table| table.indexes.retain(|index| index.id != id))
    }

    /// Drops the primary key, and rewrites the table with hidden row ids as its key.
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
        self.rewrite(table, &[]).await?;
        self.drop_views_grouped_by_key(id, dropped, cascade)
    }

    pub(super) async fn drop_constraint(
        &mut self,
        id: u32,
        name: &str,
        if_exists: bool,
        cascade: bool,
    ) -> Result<(), Error> {
        let table = self.table(id);
        let Some(constraint) = self.if_exists(if_exists, table.find_constraint(name))? else { return Ok(()) };
        let dropped = self.describe(Address { object: id, part: Part::Constraint(constraint.id()) });
        match constraint {
            Constraint::Key(index) if index.role == Role::Primary => self.drop_primary_key(id, &dropped, cascade).await,
            Constraint::Key(index) => self.drop_index(id, index.id, &dropped, cascade),
            Constraint::Check(_) => self.edit(id, |table| table.checks.retain(|check| check.name != name)),
            Constraint::Foreign(key) => self.drop_foreign_key(id, key.id),
            Constraint::NotNull { .. } => Err(Error::internal("a NOT NULL constraint is dropped at its column")),
            Constraint::Trigger(trigger) => Err(required_by_error(
                &dropped,
                &self.describe(Address { object: id, part: Part::Trigger(trigger.id) }),
            )),
        }
    }

    pub(super) async fn drop_column(&mut self, id: u32, name: &str, cascade: bool) -> Result<(), Error> {
        let table = self.table(id);
        for generated in &table.columns {
            if generated.generation().is_some_and(|text| table.columns_in(text).iter().any(|used| used == name)) {
                let used = table.columns[table.find_column(name)?].id;
                let [dependent, dropped] =
                    [generated.id, used].map(|column| Address { object: id, part: Part::Column(column) });
                self.cascade_to(dependent, &self.describe(dropped), cascade)?;
                self.drop_one_column(id, &generated.name, cascade).await?;
            }
        }
        self.drop_one_column(id, name, cascade).await
    }

    async fn drop_one_column(&mut self, id: u32, name: &str, cascade: bool) -> Result<(), Error> {
        self.refuse_partition_key(id, name, "drop")?;
        let table = self.table(id);
        let position = table.find_column(name)?;
        let column = table.columns[position].id;
        let dropped = self.describe(Address { object: id, part: Part::Column(column) });
        for user in self.users_of_column(Address { object: id, part: Part::Column(column) }) {
            // The object may have been dropped with an earlier one.
            if self.context.catalog.object(user.object).is_none() {
                continue;
            }
            self.cascade_to(user, &dropped, cascade)?;
            match user.part {
                Part::Whole | Part::Query => self.drop_objects(&[user.object], cascade)?,
                _ => self.drop_dependent_part(user)?,
            }
        }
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
        self.edit(id, |edited| {
            edited.checks.retain(|check| table.columns_in(&check.expression).iter().all(|used| used != name));
            edited.drop_column(position);
        })?;
        let catalog = self.catalog();
        let owned = catalog.owned_sequences(id).filter(|sequence| sequence.owner == Some((id, column)));
        self.drop_objects(&Vec::from_iter(owned.map(|sequence| sequence.id)), cascade)
    }
}
