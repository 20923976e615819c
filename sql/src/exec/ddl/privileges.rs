//! The privileges that DDL needs, the privileges of new objects, and changes of owners.

use super::Editor;
use crate::catalog::{Acl, DatabaseAcl, Object, ObjectDescriptor, Schema, SchemaName, Table, permission_denied};
use crate::error::{Error, SqlState};
use crate::parse::TableName;
use crate::parse::ddl::{Change, CommentTarget, RelationKind, TriggerAction};
use crate::parse::privileges::{Grant, ObjectKind, Objects, OwnerTarget, Privileges};
use crate::parse::roles::RoleName;

pub(super) fn edit_default(
    defaults: &mut Vec<(ObjectKind, Acl)>,
    kind: ObjectKind,
    owner: &Option<String>,
    is_global: bool,
    change: impl FnOnce(&mut Acl),
) {
    let position = defaults.iter().position(|(of, known)| *of == kind && known.owner == *owner);
    // A schema's default privileges only add to the database's.
    let initial = if is_global { Acl::initial(kind, owner.clone()) } else { Acl::owned_by(owner.clone()) };
    let mut acl = position.map_or(initial, |position| defaults.remove(position).1);
    change(&mut acl);
    defaults.insert(position.unwrap_or(defaults.len()), (kind, acl));
}

impl Editor<'_> {
    /// Checks privileges before the statement changes anything. Missing objects are left for the statement to report,
    /// and objects that it reaches indirectly are checked when it reaches them.
    pub(super) fn authorize(&self, change: &Change) -> Result<(), Error> {
        let owns = |name: &TableName| self.find(name).map_or(Ok(()), |found| self.require_owner(found, &name.name));
        let maintains = |name: &TableName| {
            let acl = self.find(name).ok().and_then(|(_, id)| self.context.catalog.acl_of(id));
            if acl.is_some_and(|acl| self.rights.maintains(acl)) { Ok(()) } else { owns(name) }
        };
        match change {
            Change::Trigger { table, action: TriggerAction::Create(_), .. } => {
                let table = self.find(table).ok().and_then(|(_, id)| self.context.catalog.table_by_id(id));
                table.map_or(Ok(()), |table| self.require_on_table(table, Privileges::TRIGGER))
            }
            Change::CreateIndex { table: name, .. }
            | Change::AlterTable { name, .. }
            | Change::AlterSequence { name, .. }
            | Change::Rename { name, .. }
            | Change::SetSchema { name, .. }
            | Change::Owner(OwnerTarget::Relation { name, .. }, _)
            | Change::Comment(
                CommentTarget::Relation(_, name)
                | CommentTarget::Column(name, _)
                | CommentTarget::Constraint(name, _)
                | CommentTarget::Trigger(name, _)
                | CommentTarget::Policy(name, _),
                _,
            )
            | Change::Policy { table: name, .. }
            | Change::Trigger { table: name, .. } => owns(name),
            Change::Refresh { name, .. } | Change::Reindex { name, .. } => maintains(name),
            Change::Hint { table, .. } => table.iter().try_for_each(maintains),
            // The owner of a schema may drop everything in it.
            Change::Drop { names, .. } => names.iter().filter(|name| !self.owns_schema_of(name)).try_for_each(owns),
            // These statements check privileges when they look up each object.
            Change::CreateTable(_)
            | Change::CreateSequence { .. }
            | Change::Truncate { .. }
            | Change::Analyze(_)
            | Change::CreateSchema { .. }
            | Change::RenameSchema { .. }
            | Change::DropSchemas { .. }
            | Change::Owner(OwnerTarget::Schema(_), _)
            | Change::Type(_)
            | Change::Routine(_)
            | Change::Publication(_)
            | Change::Collation(_)
            | Change::Cast(_)
            | Change::TextSearch(_)
            | Change::Comment(CommentTarget::Cast(_) | CommentTarget::TextSearch(..), _)
            | Change::DropFixed { .. }
            | Change::Owner(OwnerTarget::LargeObject(_), _)
            | Change::Comment(CommentTarget::LargeObject(_), _)
            | Change::Grant(Grant { on: Objects::LargeObjects(_), .. })
            | Change::Comment(CommentTarget::Publication(_) | CommentTarget::Collation(_), _)
            | Change::CreateView(_)
            | Change::Comment(CommentTarget::Routine(_) | CommentTarget::DomainConstraint(..), _)
            | Change::Grant(Grant { on: Objects::Routines(_) | Objects::AllRoutines(..), .. })
            | Change::Comment(CommentTarget::Schema(_) | CommentTarget::Type(_) | CommentTarget::Extension(_), _)
            | Change::Grant(Grant { on: Objects::Nothing | Objects::Schemas(_) | Objects::Types(_), .. })
            | Change::Grant(Grant { on: Objects::Relations(_) | Objects::All(..), .. }) => Ok(()),
            Change::Grant(Grant { on: Objects::Database(name), .. }) => self.context.require_own_database(name),
            Change::Owner(OwnerTarget::Database(name), _) | Change::Comment(CommentTarget::Database(name), _) => {
                self.context.require_own_database(name)?;
                self.rights.require_owner(&self.context.catalog.acl().database, "database", name)
            }
            Change::Grant(Grant { on: Objects::Future(_, roles, _), .. })
            | Change::Owner(OwnerTarget::By(roles), _)
            | Change::DropOwned { roles, .. } => roles.iter().try_for_each(|role| self.rights.as_owner(role).map(drop)),
        }
    }

    fn owns_schema_of(&self, name: &TableName) -> bool {
        let catalog = &self.context.catalog;
        let schema = self.find(name).ok().and_then(|(_, oid)| catalog.schema_by_id(catalog.relation_schema(oid)?.id));
        schema.is_some_and(|schema| self.rights.owns(&schema.acl) && !self.is_reserved_schema(&schema.name))
    }

    pub(super) fn refuse_internal(&self, id: u32, name: &str) -> Result<(), Error> {
        if self.context.catalog.object(id).is_some_and(Object::is_internal) {
            return Err(permission_denied(format!("permission denied: \"{name}\" is a system catalog")));
        }
        Ok(())
    }

    /// Fails with 42501 unless the user has the privilege that a DDL statement needs on a table.
    pub(super) fn require_on_table(&self, table: &Table, privilege: Privileges) -> Result<(), Error> {
        self.refuse_internal(table.id, &table.name)?;
        self.rights.require(&table.acl, privilege, ObjectKind::Table, &table.name)
    }

    fn require_owner(&self, (kind, id): (RelationKind, u32), name: &str) -> Result<(), Error> {
        self.refuse_internal(id, name)?;
        self.context.catalog.acl_of(id).map_or(Ok(()), |acl| self.rights.require_owner(acl, kind.word(), name))
    }

    /// Fails with 42501 unless the user has REFERENCES on the columns with these ids.
    pub(super) fn require_references(&self, parent: &Table, columns: &[usize]) -> Result<(), Error> {
        self.refuse_internal(parent.id, &parent.name)?;
        let is_granted = |column: &usize| self.rights.has(&parent.acl, Privileges::REFERENCES, |id| id == *column);
        if columns.iter().all(is_granted) {
            return Ok(());
        }
        self.rights.require(&parent.acl, Privileges::REFERENCES, ObjectKind::Table, &parent.name)
    }

    pub(super) fn new_acl(&self, kind: ObjectKind, schema: Option<&SchemaName>) -> Acl {
        if self.context.nesting.is_internal {
            return Acl::default();
        }
        let mut acl = self.default_acl(kind, schema, self.rights.existing_role(&RoleName::Current).ok());
        // Defaults that were set before the grid was secured have no owner, and are shared by all superusers.
        if self.rights.is_superuser {
            let (shared, initial) = (self.default_acl(kind, schema, None).grants, Acl::initial(kind, None).grants);
            // A built-in default privilege applies only if neither the user's defaults nor the shared ones revoke it.
            initial.iter().filter(|granted| !shared.contains(granted)).for_each(|granted| acl.revoke(granted));
            shared.into_iter().filter(|granted| !initial.contains(granted)).for_each(|granted| acl.grant(granted));
        }
        acl
    }

    /// An owner's default privileges in the database, plus those in the schema.
    pub(super) fn default_acl(&self, kind: ObjectKind, schema: Option<&SchemaName>, owner: Option<String>) -> Acl {
        let catalog = &self.context.catalog;
        let mut acl = catalog.acl().for_new_relation(kind, owner);
        let defaults = schema.and_then(|schema| catalog.schema_by_id(schema.id)).map(|schema| &schema.defaults);
        let own = defaults.into_iter().flatten().find(|(of, default)| *of == kind && default.owner == acl.owner);
        own.into_iter().flat_map(|(_, default)| &default.grants).for_each(|granted| acl.grant(granted.clone()));
        acl
    }

    /// ALL TABLES or ALL SEQUENCES IN SCHEMA.
    pub(super) fn relations_in(&self, kind: ObjectKind, schemas: &[String]) -> Result<Vec<(RelationKind, u32)>, Error> {
        let relation = if kind == ObjectKind::Table { RelationKind::Table } else { RelationKind::Sequence };
        let mut all = Vec::new();
        for name in schemas {
            let schema = self.find_schema(name)?;
            self.rights.require(&schema.acl, Privileges::USAGE, ObjectKind::Schema, name)?;
            let contents = self.context.catalog.dependent_objects(schema.id).filter(|object| object.kind() == kind);
            all.extend(contents.map(|object| (relation, object.id())));
        }
        Ok(all)
    }

    /// Stores the object only if its privileges change, because a write aborts the transactions that use it.
    pub(super) fn edit_acl(&mut self, id: u32, change: impl FnOnce(&mut Acl)) -> Result<(), Error> {
        let old = self.context.catalog.object(id).map(Object::acl).or_else(|| self.context.catalog.acl_of(id));
        let old = old.cloned().unwrap_or_default();
        let mut acl = old.clone();
        change(&mut acl);
        match self.catalog().object(id) {
            _ if acl == old => {}
            Some(Object::Schema(_)) => self.edit_schema(id, |schema| schema.acl = acl)?,
            Some(Object::Table(_) | Object::Type(_)) => self.edit(id, |table| table.acl = acl)?,
            Some(Object::Extension(extension)) => self.edit_extension(extension, |extension| extension.acl = acl),
            Some(Object::Routine(routine)) => self.edit_routine(routine, |routine| routine.acl = acl),
            Some(Object::Publication(publication)) => self.edit_publication(publication, |it| it.acl = acl),
            Some(Object::Collation(collation)) => self.edit_collation(collation, |it| it.acl = acl),
            Some(Object::TextSearch(object)) => self.edit_text_search(object, |it| it.acl = acl),
            Some(Object::Cast(_)) => {}
            Some(Object::Sequence(_)) => self.edit_sequence(id, |sequence| sequence.acl = acl),
            None => {
                let message = "an index has no owner or privileges of its own; change those of its table";
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
        }
        Ok(())
    }

    pub(super) fn edit_database(&mut self, change: impl FnOnce(&mut DatabaseAcl)) -> Result<(), Error> {
        let old = self.catalog();
        let mut acl = old.acl().clone();
        change(&mut acl);
        acl.schema.owner.clone_from(&acl.database.owner);
        acl.defaults.retain(|(kind, default)| *default != Acl::initial(*kind, default.owner.clone()));
        if old.has_implicit_schema() && old.acl().schema.grants_more_than(&acl.schema, Privileges::USAGE) {
            self.resave_contents(Schema::INITIAL, None)?;
        }
        if acl != *old.acl() {
            self.store(ObjectDescriptor::Acl(acl));
        }
        Ok(())
    }

    /// Changes the default privileges in these schemas, or those of the database if none is named.
    pub(super) fn edit_defaults(
        &mut self,
        schemas: &[String],
        kind: ObjectKind,
        is_grant: bool,
        change: impl Fn(&mut Vec<(ObjectKind, Acl)>),
    ) -> Result<(), Error> {
        if schemas.is_empty() {
            return self.edit_database(|acl| change(&mut acl.defaults));
        }
        for name in schemas {
            let id = self.find_schema(name)?.id;
            // Below feature level 3, default privileges IN SCHEMA public are stored with the database's. They may still
            // be there at a higher level, so REVOKE always edits the database's too.
            if id == Schema::INITIAL && kind != ObjectKind::Function && !(is_grant && self.allows_descriptors()) {
                self.edit_database(|acl| change(&mut acl.defaults))?;
            }
            if self.allows_descriptors() {
                self.edit_schema(id, |schema| change(&mut schema.defaults))?;
            }
        }
        Ok(())
    }

    /// OWNER TO and REASSIGN OWNED. The sequences of a table's columns change their owner too.
    pub(super) async fn change_owner(&mut self, owned: &OwnerTarget, to: &RoleName) -> Result<(), Error> {
        let catalog = self.catalog();
        let owner = match (to, &catalog.acl().database.owner) {
            (RoleName::Named(name), owner) if name == crate::catalog::oids::DATABASE_OWNER_NAME => {
                self.rights.require_owner(
                    &catalog.acl().database,
                    "database",
                    crate::context::SessionInfo::database(&self.context),
                )?;
                owner.clone()
            }
            _ => self.rights.as_owner(to)?,
        };
        let (objects, database) = match owned {
            OwnerTarget::Database(_) if self.allows_descriptors() && !self.rights.creates_databases() => {
                return Err(Error::new(
                    SqlState::INSUFFICIENT_PRIVILEGE,
                    "permission denied to change owner of database",
                ));
            }
            OwnerTarget::Database(_) => (Vec::new(), true),
            OwnerTarget::LargeObject(oid) => return self.change_large_object_owner(*oid, owner).await,
            OwnerTarget::Schema(name) => {
                let id = self.owned_schema(name)?.id;
                self.require_schema_creation()?;
                (vec![id], false)
            }
            OwnerTarget::Relation { name, if_exists } => {
                let Some((_, id)) = self.if_exists(*if_exists, self.find(name))? else { return Ok(()) };
                let schema = catalog.relation_schema(id).and_then(|schema| catalog.schema_by_id(schema.id));
                let changes = catalog.acl_of(id).is_some_and(|acl| acl.owner != owner) && !self.rights.is_superuser;
                if let (Some(schema), Some(owner), true) = (schema, &owner, changes) {
                    self.rights.for_role(owner)?.require(
                        &schema.acl,
                        Privileges::CREATE,
                        ObjectKind::Schema,
                        &schema.name,
                    )?;
                }
                (catalog.owned_sequences(id).map(|sequence| sequence.id).chain([id]).collect(), false)
            }
            OwnerTarget::By(roles) => {
                let roles = roles.iter().map(|role| self.rights.existing_role(role)).collect::<Result<Vec<_>, _>>()?;
                self.reassign_large_objects(&roles, &owner).await?;
                (self.owned_by(&roles), catalog.acl().database.is_owned_by(&roles))
            }
        };
        if database {
            if self.database_owns_initial_schema() && !catalog.has_implicit_schema() {
                self.edit_acl(Schema::INITIAL, |acl| acl.change_owner(owner.clone()))?;
            }
            self.edit_database(|acl| acl.database.change_owner(owner.clone()))?;
        }
        objects.into_iter().try_for_each(|id| self.edit_acl(id, |acl| acl.change_owner(owner.clone())))
    }

    /// Whether the initial schema (`public`) and the database have the same owner. If so, the schema follows the
    /// database's owner, and does not count among that role's own objects.
    fn database_owns_initial_schema(&self) -> bool {
        let catalog = &self.context.catalog;
        catalog.schema_by_id(Schema::INITIAL).is_some_and(|schema| schema.acl.owner == catalog.acl().database.owner)
    }

    fn owned_by(&self, roles: &[String]) -> Vec<u32> {
        let owned = self.context.catalog.objects().filter(|object| object.acl().is_owned_by(roles)).map(Object::id);
        owned.filter(|id| *id != Schema::INITIAL || !self.database_owns_initial_schema()).collect()
    }

    /// DROP OWNED: drops the objects of these roles, and revokes their privileges.
    pub(super) async fn drop_owned_by(&mut self, roles: &[RoleName], cascade: bool) -> Result<(), Error> {
        let roles = roles.iter().map(|role| self.rights.existing_role(role)).collect::<Result<Vec<_>, _>>()?;
        Box::pin(self.drop_owned_large_objects(&roles)).await?;
        self.remove_from_policies(&roles)?;
        self.drop_with_columns(&self.owned_by(&roles), cascade).await?;
        let (catalog, rights) = (self.catalog(), self.rights.clone());
        for object in catalog.objects().filter(|object| rights.owns(object.acl())) {
            self.edit_acl(object.id(), |acl| acl.revoke_all(&roles))?;
        }
        let forget = |defaults: &mut Vec<(ObjectKind, Acl)>| {
            defaults.retain(|(_, default)| !default.is_owned_by(&roles));
            defaults.iter_mut().filter(|(_, acl)| rights.owns(acl)).for_each(|(_, acl)| acl.revoke_all(&roles));
        };
        catalog.schemas().try_for_each(|schema| self.edit_schema(schema.id, |schema| forget(&mut schema.defaults)))?;
        self.edit_database(|acl| {
            forget(&mut acl.defaults);
            if rights.owns(&acl.database) {
                acl.database.revoke_all(&roles);
            }
        })
    }
}
