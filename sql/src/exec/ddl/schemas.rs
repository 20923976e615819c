//! CREATE, ALTER and DROP SCHEMA, and moving relations between schemas.

use std::sync::Arc;

use super::Editor;
use super::names::of_kind;
use crate::catalog::{
    Object, ObjectDescriptor, Rights, Schema, SchemaName, large_objects, system_schema, undefined_schema,
};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::keywords::quote_ident;
use crate::parse::TableName;
use crate::parse::ddl::{Change, RelationKind, SchemaElement, is_temporary_schema};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::roles::RoleName;

impl Editor<'_> {
    /// Whether the statement must leave the schema of this name alone.
    pub(super) fn is_reserved_schema(&self, name: &str) -> bool {
        system_schema(name).is_some() || (name == large_objects::SCHEMA && !self.context.nesting.is_internal)
    }

    /// Finds a schema to alter or to create objects in. Errors: 3F000, and 42501 for a system schema.
    pub(super) fn find_schema(&self, name: &str) -> Result<Arc<Schema>, Error> {
        if self.is_reserved_schema(name) {
            return Err(
                Rights::permission_error(ObjectKind::Schema, name).with_detail("System schemas cannot be changed.")
            );
        }
        self.context.catalog.schema(name).cloned().ok_or_else(|| undefined_schema(name))
    }

    /// As [`Editor::find_schema`], but fails with 42501 unless the user owns the schema.
    pub(super) fn owned_schema(&self, name: &str) -> Result<Arc<Schema>, Error> {
        let schema = self.find_schema(name)?;
        self.rights.require_owner(&schema.acl, "schema", name).map(|()| schema)
    }

    /// The schema for a new object: the one that the statement names (`written`), or else the first on the search path.
    /// Requires CREATE on it.
    pub(super) fn creation_schema(&self, written: Option<&str>) -> Result<SchemaName, Error> {
        let path = self.context.search_path()?;
        let name =
            written.map(str::to_owned).or_else(|| path.effective(&self.context.catalog, false).into_iter().next());
        let name = name.ok_or_else(|| {
            Error::new(SqlState::INVALID_SCHEMA_NAME, "no schema has been selected to create in")
                .with_hint("Qualify the name, or set search_path to an existing schema on which you have USAGE.")
        })?;
        let schema = self.find_schema(&name)?;
        self.rights.require(&schema.acl, Privileges::CREATE, ObjectKind::Schema, &name)?;
        Ok(schema.reference())
    }

    /// Applies `change` to a schema, and stores the schema only if it has changed.
    pub(super) fn edit_schema(&mut self, id: u32, change: impl FnOnce(&mut Schema)) -> Result<(), Error> {
        let catalog = self.catalog();
        let Some(old) = catalog.schema_by_id(id) else { return Ok(()) };
        let mut new = Schema::clone(old);
        change(&mut new);
        new.defaults.retain(|(_, default)| !default.grants.is_empty());
        if new == **old {
            return Ok(());
        }
        if catalog.has_implicit_schema() && new.acl.owner == old.acl.owner && new == Schema::implicit(new.acl.clone()) {
            return self.edit_database(|acl| acl.schema = new.acl);
        }
        self.require_descriptors("changing a schema")?;
        if old.acl.grants_more_than(&new.acl, Privileges::USAGE) {
            self.resave_contents(id, None)?;
        }
        self.store(ObjectDescriptor::Schema(new));
        Ok(())
    }

    /// Writes a new version of each relation in a schema, with the schema's `new` name if it has one. New versions are
    /// needed because a statement validates only the catalog rows of the relations that it uses. If only the schema's
    /// row changed, the statement would keep using its gateway's outdated catalog.
    pub(super) fn resave_contents(&mut self, schema: u32, new: Option<&SchemaName>) -> Result<(), Error> {
        let catalog = self.catalog();
        catalog.dependent_objects(schema).try_for_each(|object| match new.or(object.schema()) {
            Some(schema) => self.move_to_schema(object, schema),
            None => Ok(()),
        })
    }

    fn move_to_schema(&mut self, object: &Object, schema: &SchemaName) -> Result<(), Error> {
        match object {
            Object::Schema(_) | Object::Publication(_) | Object::Cast(_) => {}
            Object::TextSearch(object) => self.edit_text_search(object, |it| it.schema = schema.clone()),
            Object::Collation(collation) => self.edit_collation(collation, |it| it.schema = schema.clone()),
            Object::Routine(routine) => self.edit_routine(routine, |it| it.schema = schema.clone()),
            Object::Table(table) => self.edit(table.id, |table| table.schema = schema.clone())?,
            Object::Type(definition) => self.edit(definition.shape.id, |shape| shape.schema = schema.clone())?,
            Object::Extension(extension) => self.edit_extension(extension, |it| it.schema = Some(schema.clone())),
            Object::Sequence(sequence) => self.edit_sequence(sequence.id, |sequence| sequence.schema = schema.clone()),
        }
        Ok(())
    }

    pub(super) fn require_schema_creation(&self) -> Result<(), Error> {
        let acl = &self.context.catalog.acl().database;
        self.rights.require(acl, Privileges::CREATE, ObjectKind::Database, self.context.database())
    }

    fn check_schema_name(&self, name: &str) -> Result<(), Error> {
        if name.starts_with("pg_") && !self.context.nesting.is_internal {
            return Err(Error::new(SqlState::RESERVED_NAME, format!("unacceptable schema name \"{name}\""))
                .with_detail("The prefix \"pg_\" is reserved for system schemas."));
        }
        if name.is_empty() {
            return Err(Error::syntax("zero-length delimited identifier"));
        }
        match self.context.catalog.schema_oid(name) {
            Some(_) => Err(Error::new(SqlState::DUPLICATE_SCHEMA, format!("schema \"{name}\" already exists"))),
            None => Ok(()),
        }
    }

    pub(super) async fn create_schema(
        &mut self,
        name: Option<&str>,
        if_not_exists: bool,
        owner: Option<&RoleName>,
        elements: &[SchemaElement],
    ) -> Result<(), Error> {
        self.require_schema_creation()?;
        let name = name.unwrap_or_else(|| self.rights.name(owner.unwrap_or(&RoleName::Current))).to_owned();
        let acl = match owner {
            Some(owner) => {
                self.context.catalog.acl().for_new_relation(ObjectKind::Schema, self.rights.as_owner(owner)?)
            }
            None => self.new_acl(ObjectKind::Schema, None),
        };
        match self.check_schema_name(&name) {
            Err(error) if if_not_exists && error.code == SqlState::DUPLICATE_SCHEMA => {
                self.notice("42P06", format!("{}, skipping", error.message));
                return Ok(());
            }
            checked => checked?,
        }
        self.require_descriptors("CREATE SCHEMA")?;
        let id = self.transaction.catalog().new_storage_id().await?;
        let schema = Schema { id, name: name.into(), acl, defaults: Vec::new(), comments: Default::default() };
        self.store(ObjectDescriptor::Schema(schema.clone()));
        self.create_elements(&schema, elements).await
    }

    /// Runs the statements inside CREATE SCHEMA as the schema's owner, with the schema at the front of the search path.
    async fn create_elements(&mut self, schema: &Schema, elements: &[SchemaElement]) -> Result<(), Error> {
        if elements.is_empty() {
            return Ok(());
        }
        self.publish().await?;
        let mut context = self.context.clone();
        let path = format!("{}, {}", quote_ident(&schema.name), context.settings.search_path());
        let path = ("search_path".to_owned(), path.trim_end_matches(", ").to_owned());
        context.settings = context.settings.with_clauses(&[path])?;
        if let Some(owner) = schema.acl.owner.as_deref().filter(|owner| *owner != self.rights.user) {
            context.nesting.definer = Some(Arc::new(self.rights.for_role(owner)?));
        }
        for SchemaElement { statement, offset } in elements {
            let mut statement = statement.clone();
            qualify_element(&mut statement.change, &schema.name)?;
            let done = Box::pin(super::run(&statement, false, &context, self.transaction, self.notices)).await;
            done.map_err(|error| SchemaElement::locate(*offset, error))?;
        }
        self.context.catalog = self.transaction.catalog().read().await?;
        self.published_stamp = self.context.catalog.stamp();
        Ok(())
    }

    pub(super) fn rename_schema(&mut self, name: &str, to: &str) -> Result<(), Error> {
        let (before, id) = (self.catalog(), self.owned_schema(name)?.id);
        self.require_schema_creation()?;
        self.check_schema_name(to)?;
        self.edit_schema(id, |schema| schema.name = to.into())?;
        self.resave_contents(id, Some(&SchemaName { id, name: to.into() }))?;
        self.follow_changes(&before, before.dependent_objects(id).map(Object::id))
    }

    pub(super) async fn drop_schemas(&mut self, names: &[String], if_exists: bool, cascade: bool) -> Result<(), Error> {
        let mut ids = Vec::new();
        for name in names {
            if system_schema(name).is_some() {
                let message = format!("cannot drop schema {name} because it is required by the database system");
                return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
            }
            ids.extend(self.if_exists(if_exists, self.owned_schema(name))?.map(|schema| schema.id));
        }
        if !ids.is_empty() {
            self.require_descriptors("DROP SCHEMA")?;
        }
        self.drop_with_columns(&ids, cascade).await
    }

    /// SET SCHEMA. The indexes, constraints and owned sequences of a table move with it; no row moves.
    pub(super) fn set_schema(
        &mut self,
        kind: RelationKind,
        name: &TableName,
        if_exists: bool,
        to: &str,
    ) -> Result<(), Error> {
        let Some(found) = self.if_exists(if_exists, self.find(name))? else { return Ok(()) };
        // ALTER TABLE also accepts a sequence or a view.
        let id = of_kind(
            if found.0 == RelationKind::Sequence || kind == RelationKind::Table && found.0 != RelationKind::Index {
                found.0
            } else {
                kind
            },
            name,
            found,
        )?;
        let (before, schema) = (self.catalog(), self.creation_schema(Some(to))?);
        let owner = before.sequence_by_id(id).and_then(|sequence| before.table_by_id(sequence.owner?.0));
        if let Some(table) = owner {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "cannot move an owned sequence into another schema",
            )
            .with_detail(format!("Sequence \"{}\" is linked to table \"{}\".", name.name, table.name)));
        }
        if before.relation_schema(id) == Some(&schema) {
            return Ok(());
        }
        let moved: Vec<u32> = [id].into_iter().chain(before.owned_sequences(id).map(|sequence| sequence.id)).collect();
        let indexes = before.table_by_id(id).into_iter().flat_map(|table| table.visible_indexes());
        let mut names =
            moved.iter().copied().chain(indexes.map(|index| index.id)).filter_map(|oid| before.relation_name(oid));
        if let Some(taken) = names.find(|name| before.relation(schema.id, name).is_some()) {
            let message = format!("relation \"{taken}\" already exists in schema \"{to}\"");
            return Err(Error::new(SqlState::DUPLICATE_TABLE, message));
        }
        before.table_by_id(id).map(|table| self.require_unused_type_name(&schema, &table.name)).transpose()?;
        moved.iter().filter_map(|id| before.object(*id)).try_for_each(|object| self.move_to_schema(object, &schema))?;
        self.follow_changes(&before, moved.iter().copied())
    }
}

/// Qualifies the object name in a statement inside CREATE SCHEMA. Fails with 42P15 if it names another schema.
fn qualify_element(change: &mut Change, schema: &str) -> Result<(), Error> {
    let name = match change {
        Change::CreateTable(create) => &mut create.name,
        Change::CreateView(create) => &mut create.name,
        Change::CreateSequence { name, .. } | Change::CreateIndex { table: name, .. } => name,
        Change::Trigger { table, .. } => table,
        _ => return Ok(()),
    };
    match name.schema.get_or_insert_with(|| schema.to_owned()).as_str() {
        written if written == schema => Ok(()),
        written if is_temporary_schema(written) => {
            let message = "cannot create temporary relation in non-temporary schema";
            Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message))
        }
        written => {
            let message =
                format!("CREATE specifies a schema ({written}) different from the one being created ({schema})");
            Err(Error::new(SqlState::new("42P15"), message))
        }
    }
}
