//! CREATE, ALTER and DROP TYPE, and the types of new columns.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Editor;
use super::attributes::{check_size, size};
use crate::catalog::{
    Catalog, CatalogType, Labels, Object, ObjectDescriptor, SchemaName, Table, TypeDefinition, TypeKind, temporary,
};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::parse::TableName;
use crate::parse::ddl::{ColumnDefinition, LabelChange, NewType, TypeAction, TypeName, TypeStatement};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::roles::RoleName;
use crate::types::Type;

/// `ids`, and those of all relations, types and routines that depend on them directly or through types.
pub(super) fn with_dependents(catalog: &Catalog, ids: impl IntoIterator<Item = u32>) -> BTreeSet<u32> {
    let mut unvisited = Vec::from_iter(ids);
    let mut found = BTreeSet::from_iter(unvisited.iter().copied());
    while let Some(id) = unvisited.pop() {
        for dependent in
            catalog.dependent_objects(id).filter(|it| !matches!(it, Object::Cast(_) | Object::TextSearch(_)))
        {
            if found.insert(dependent.id()) && matches!(dependent, Object::Type(_)) {
                unvisited.push(dependent.id());
            }
        }
    }
    found
}

/// `ids` and the objects whose expressions may use them, even indirectly. For example, an expression may get a value of
/// a type from a routine or from a field of a row. Its recorded dependency is then only on that routine or table.
pub(super) fn with_indirect_users(catalog: &Catalog, ids: impl IntoIterator<Item = u32>) -> BTreeSet<u32> {
    let mut found = with_dependents(catalog, ids);
    let mut unvisited = Vec::from_iter(found.iter().copied());
    while let Some(id) = unvisited.pop() {
        let is_own = |oid: u32| catalog.type_by_oid(oid).is_some_and(|ty| ty.object.id() == id);
        let gets_values = |user: &&Object| match user {
            _ if catalog.table_by_id(id).is_none() => true,
            Object::Routine(it) => it.parameters.iter().map(|it| &it.ty).chain([&it.result]).any(|ty| is_own(ty.oid())),
            other => other.shape().is_some_and(|shape| shape.columns.iter().any(|column| is_own(column.ty.oid()))),
        };
        let users = catalog.dependent_objects(id).filter(gets_values);
        unvisited.extend(users.map(Object::id).filter(|user| found.insert(*user)));
    }
    found
}

impl Editor<'_> {
    pub(super) async fn type_statement(&mut self, statement: &TypeStatement) -> Result<(), Error> {
        match statement {
            TypeStatement::Create(name, definition) => self.create_type(name, definition).await,
            TypeStatement::Alter(name, action) => self.alter_type(name, action).await,
            TypeStatement::Drop { names, if_exists, cascade } => self.drop_types(names, *if_exists, *cascade).await,
            TypeStatement::CreateExtension { name, if_not_exists, schema, version } => {
                self.create_extension(name, *if_not_exists, schema.as_deref(), version.as_deref()).await
            }
            TypeStatement::DropExtensions { names, if_exists, cascade } => {
                self.drop_extensions(names, *if_exists, *cascade).await
            }
        }
    }

    /// Finds a user-defined type to change. Errors: 42704, 42809; 3F000 and 42501 for the schema.
    pub(super) fn find_type(&self, TypeName { name, is_domain }: &TypeName) -> Result<Arc<TypeDefinition>, Error> {
        let (schema, name) = (name.schema.as_deref(), &name.name);
        let wrong_kind = |problem: &str| Error::new(SqlState::WRONG_OBJECT_TYPE, format!("{name} {problem}"));
        if schema.is_none_or(|schema| schema == "pg_catalog") && crate::catalog::hides_user_types(name) {
            return Err(wrong_kind("is a built-in type"));
        }
        let found = self.context.catalog.find_type(&self.context.search_path()?, schema, name, &mut Vec::new())?;
        match found.object {
            _ if *is_domain && (found.is_array || found.domain().is_none()) => Err(wrong_kind("is not a domain")),
            _ if found.is_array => Err(wrong_kind("is an array type").with_hint("Name its element type instead.")),
            Object::Type(definition) => Ok(definition.clone()),
            Object::Table(_) => Err(wrong_kind("is a table's row type").with_hint("Change the table instead.")),
            _ => Err(wrong_kind("belongs to an extension")),
        }
    }

    /// As [`Editor::find_type`], but fails with 42501 unless the user owns the type.
    pub(super) fn owned_type(&self, name: &TypeName) -> Result<Arc<TypeDefinition>, Error> {
        let found = self.find_type(name)?;
        self.rights.require_owner(&found.shape.acl, "type", &found.shape.name).map(|()| found)
    }

    /// Fails with 42710 if a type in the schema, or the row type of a table, has this name.
    pub(super) fn require_unused_type_name(&self, schema: &SchemaName, name: &str) -> Result<(), Error> {
        match self.context.catalog.type_in(schema.id, name) {
            Some(_) => Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("type \"{name}\" already exists"))),
            None => Ok(()),
        }
    }

    /// Resolves a column's declared type to its value type and the id of its domain.
    pub(super) fn column_type(&self, written: &Type) -> Result<(Type, Option<u32>), Error> {
        let written = self.context.binder().or_built_in_cstring(written.clone());
        let Some(found) = self.context.binder().catalog_type(&written)? else { return Ok((written, None)) };
        match found.object {
            Object::Table(_) => {
                let hint = "Create a composite type with the same columns.";
                return Err(Error::unsupported("a column whose type is a table's row type", hint));
            }
            Object::Type(definition) => {
                let Table { acl, name, .. } = &definition.shape;
                self.rights.require(acl, Privileges::USAGE, ObjectKind::Type, name)?;
            }
            _ => {}
        }
        Ok((found.value_type(), CatalogType::domain(found).map(|domain| domain.shape.id)))
    }

    /// Appends a column with its resolved type, and without its default.
    pub(super) fn append_column(&self, table: &mut Table, definition: &ColumnDefinition) -> Result<(), Error> {
        let (ty, domain) = self.column_type(&definition.ty).map_err(|error| error.located(definition.position))?;
        let collation = self.column_collation(definition.collation.as_deref(), &ty, domain)?;
        table.add_column(&ColumnDefinition { ty, ..definition.clone() })?;
        if let Some(column) = table.columns.last_mut() {
            (column.domain, column.collation) = (domain, collation);
        }
        Ok(())
    }

    async fn create_type(&mut self, name: &TableName, definition: &NewType) -> Result<(), Error> {
        let schema = self.creation_schema(name.schema.as_deref())?;
        self.require_unused_type_name(&schema, &name.name)?;
        self.require_descriptors(if matches!(definition, NewType::Domain(..)) {
            "CREATE DOMAIN"
        } else {
            "CREATE TYPE"
        })?;
        let acl = TypeDefinition::initial_acl(self.rights.existing_role(&RoleName::Current).ok());
        let mut shape =
            Table { acl, schema, ..Table::new(self.transaction.catalog().new_storage_id().await?, &name.name) };
        let kind = match definition {
            NewType::Enum(names) => {
                let mut labels = Labels::default();
                names.iter().enumerate().try_for_each(|(position, name)| labels.insert(position, name).map(drop))?;
                TypeKind::Enum(labels)
            }
            NewType::Composite(attributes) => {
                self.is_name_available(&shape.schema, &shape.name, false)?;
                self.add_attributes(&mut shape, attributes).map(|()| TypeKind::Composite)?
            }
            NewType::Range(range) => return Box::pin(self.create_range(shape, range)).await,
            NewType::Domain(value, checks) => {
                self.define_domain(&mut shape, value, checks).await.map(|()| TypeKind::Domain)?
            }
        };
        self.record_uses(&mut shape);
        self.store(ObjectDescriptor::Type(TypeDefinition { shape, kind }));
        Ok(())
    }

    fn add_attributes(&self, shape: &mut Table, attributes: &[ColumnDefinition]) -> Result<(), Error> {
        attributes.iter().try_for_each(|attribute| self.append_column(shape, attribute))?;
        check_size(size(&shape.row_type(), None))
    }

    async fn alter_type(&mut self, name: &TypeName, action: &TypeAction) -> Result<(), Error> {
        let (before, old) = (self.catalog(), self.owned_type(name)?);
        let Table { id, schema, name, .. } = &old.shape;
        match action {
            TypeAction::Rename(to) => {
                self.require_unused_type_name(schema, to)?;
                self.edit(*id, |shape| shape.name.clone_from(to))?;
            }
            TypeAction::SetSchema(to) => {
                if schema.id == temporary::SCHEMA_ID || crate::parse::ddl::is_temporary_schema(to) {
                    return Err(temporary::cross_schema_move_error());
                }
                let target = self.creation_schema(Some(to))?;
                if target == *schema {
                    return Ok(());
                }
                if before.type_in(target.id, name).is_some() {
                    let message = format!("type \"{name}\" already exists in schema \"{to}\"");
                    return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
                }
                self.edit(*id, |shape| shape.schema = target)?;
            }
            TypeAction::Owner(role) => {
                let owner = self.rights.as_owner(role)?;
                if let (Some(owner), Some(schema), false) =
                    (&owner, before.schema_by_id(schema.id), self.rights.is_superuser)
                {
                    self.rights.for_role(owner)?.require(
                        &schema.acl,
                        Privileges::CREATE,
                        ObjectKind::Schema,
                        &schema.name,
                    )?;
                }
                if let TypeKind::Range(multirange) = old.kind {
                    self.edit_acl(multirange, |acl| acl.change_owner(owner.clone()))?;
                }
                return self.edit_acl(*id, |acl| acl.change_owner(owner));
            }
            TypeAction::Labels(change) if self.change_labels(&old, change)? => self.invalidate_dependents(*id)?,
            TypeAction::Labels(_) => return Ok(()),
            TypeAction::Attributes(changes, cascade) => {
                self.alter_attributes(&old, changes)?;
                return Box::pin(self.alter_typed_tables(&old.shape, changes, *cascade)).await;
            }
            TypeAction::Domain(change) => return self.alter_domain(*id, change).await,
        }
        self.follow_changes(&before, [*id])?;
        if matches!(action, TypeAction::Labels(LabelChange::Rename { .. })) {
            self.follow_labels_in_routines(&before, *id)?;
        }
        Ok(())
    }

    /// Adds or renames a label of an enum. Returns whether the labels changed.
    fn change_labels(&mut self, old: &TypeDefinition, change: &LabelChange) -> Result<bool, Error> {
        let (before, mut new) = (self.catalog(), old.clone());
        let TypeKind::Enum(labels) = &mut new.kind else {
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("{} is not an enum", old.shape.name)));
        };
        match change {
            LabelChange::Add { label, if_not_exists: true, .. } if labels.position(label).is_ok() => {
                self.notice("42710", format!("enum label \"{label}\" already exists, skipping"));
                return Ok(false);
            }
            LabelChange::Add { label, neighbor, is_before, .. } => {
                labels.check_new_name(label)?;
                let position = match neighbor {
                    Some(neighbor) => labels.position(neighbor)? + usize::from(!is_before),
                    None => labels.iter().len(),
                };
                let key = labels.insert(position, label)?.sort_key.clone();
                self.context.session_state.new_labels().insert((old.shape.id, key));
                self.store(ObjectDescriptor::Type(new));
            }
            LabelChange::Rename { from, to } => {
                labels.rename(from, to)?;
                self.store(ObjectDescriptor::Type(new));
                let after = self.catalog();
                for id in with_dependents(&before, [old.shape.id]).into_iter().filter(|id| *id != old.shape.id) {
                    if after.routine(id).is_some() {
                        continue;
                    }
                    let mut shape = self.table(id);
                    let conditions = shape.policies.iter_mut().flat_map(|it| it.using.iter_mut().chain(&mut it.check));
                    conditions.for_each(|condition| condition.names.follow_labels(&before, &after));
                    if let Some(view) = &mut shape.view {
                        Arc::make_mut(&mut Arc::make_mut(view).names).follow_labels(&before, &after);
                    }
                    self.save(shape)?;
                }
            }
        }
        Ok(true)
    }

    /// Writes a new version of everything that depends on a type. A statement checks the gateway's cached catalog only
    /// against the catalog rows of the tables that it uses, so it would not notice a change of the type alone.
    pub(super) fn invalidate_dependents(&mut self, id: u32) -> Result<(), Error> {
        let mut dependents = with_dependents(&self.context.catalog, [id]);
        dependents.retain(|other| self.context.catalog.routine(*other).is_none());
        dependents.into_iter().filter(|other| *other != id).try_for_each(|other| self.edit(other, |_| {}))
    }

    async fn drop_types(&mut self, names: &[TypeName], if_exists: bool, cascade: bool) -> Result<(), Error> {
        let mut ids = Vec::new();
        for name in names {
            let found = self.find_type(name);
            let if_exists = if_exists && !found.as_ref().is_err_and(|error| error.code == SqlState::WRONG_OBJECT_TYPE);
            let Some(found) = self.if_exists(if_exists, found)? else { continue };
            // The owner of a schema may drop everything in it.
            if !self.context.catalog.schema_by_id(found.shape.schema.id).is_some_and(|it| self.rights.owns(&it.acl)) {
                self.owned_type(name)?;
            }
            ids.push(found.shape.id);
        }
        self.drop_with_columns(&ids, cascade).await
    }
}
