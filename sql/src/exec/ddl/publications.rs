//! CREATE, ALTER and DROP PUBLICATION, and REPLICA IDENTITY.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_levels::Feature;

use super::Editor;
use crate::bind::name_scope::Clause;
use crate::catalog::{
    Acl, IndexKey, Membership, ObjectDescriptor, Publication, PublishedActions, Table, permission_denied,
};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::parse::ddl::{
    Names, PublicationAction, PublicationStatement, PublishedObjects, PublishedTable, ReplicaIdentity, Timing,
    is_temporary_schema,
};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::roles::RoleName;
use crate::replication::boolean_option;

fn invalid(message: String, detail: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_detail(detail)
}

fn duplicate(message: String) -> Error {
    Error::new(SqlState::DUPLICATE_OBJECT, message)
}

fn actions(list: &str) -> Result<PublishedActions, Error> {
    let mut actions = PublishedActions::default();
    for word in list.split(',').map(str::trim).filter(|word| !word.is_empty()) {
        *match word.to_lowercase().as_str() {
            "insert" => &mut actions.insert,
            "update" => &mut actions.update,
            "delete" => &mut actions.delete,
            "truncate" => &mut actions.truncate,
            _ => {
                return Err(Error::syntax(format!(
                    "unrecognized value for publication option \"publish\": \"{word}\""
                )));
            }
        } = true;
    }
    Ok(actions)
}

fn set_options(publication: &mut Publication, options: &[(String, Option<String>)]) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    for (name, value) in options {
        match (name.as_str(), value.as_deref()) {
            _ if !seen.insert(name) => return Err(Error::syntax("conflicting or redundant options")),
            ("publish", Some(list)) => publication.actions = actions(list)?,
            ("publish", None) => return Err(Error::syntax("publish requires a parameter")),
            ("publish_via_partition_root", value) => {
                publication.is_via_root = boolean_option(name, value)
                    .map_err(|_| Error::syntax(format!("{name} requires a Boolean value")))?;
            }
            // The default of PostgreSQL 18, which its pg_dump may spell out.
            ("publish_generated_columns", Some("none")) => {}
            _ => return Err(Error::syntax(format!("unrecognized publication parameter: \"{name}\""))),
        }
    }
    Ok(())
}

fn check_publishable(table: &Table) -> Result<(), Error> {
    let kind = match &table.view {
        Some(_) => table.kind().word(),
        None if table.is_temporary() => "temporary table",
        None if table.is_unlogged => "unlogged table",
        None => return Ok(()),
    };
    let message = format!("cannot add relation \"{}\" to publication", table.name);
    Err(invalid(message, format!("This operation is not supported for {kind}s.")))
}

fn column_list(table: &Table, names: &Names) -> Result<Vec<usize>, Error> {
    let mut ids = BTreeSet::new();
    for (name, _) in names {
        let column = &table.columns[table.find_column(name)?];
        if column.generation().is_some() {
            let message = format!("cannot use generated column \"{name}\" in publication column list");
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        if !ids.insert(column.id) {
            return Err(duplicate(format!("duplicate column \"{name}\" in publication column list")));
        }
    }
    Ok(ids.into_iter().collect())
}

/// Checks that a publication's options and schemas allow a table's row filter and column list.
fn check_membership(publication: &Publication, table: &Table, membership: &Membership) -> Result<(), Error> {
    let lacks_root = table.is_partitioned() && !publication.is_via_root;
    let for_roots = "cannot be used for partitioned tables when publish_via_partition_root is false";
    if lacks_root && membership.filter.is_some() {
        let message = format!("cannot use publication WHERE clause for relation \"{}\"", table.name);
        return Err(invalid(message, format!("WHERE clause {for_roots}.")));
    }
    let detail = match membership.columns[..] {
        [_, ..] if lacks_root => format!("Column lists {for_roots}."),
        [_, ..] if !publication.schemas.is_empty() => {
            "Column lists cannot be specified in publications containing FOR TABLES IN SCHEMA elements.".to_owned()
        }
        _ => return Ok(()),
    };
    let (schema, name) = (&table.schema.name, &table.name);
    let message =
        format!("cannot use column list for relation \"{schema}.{name}\" in publication \"{}\"", publication.name);
    Err(invalid(message, detail))
}

impl Editor<'_> {
    pub(super) async fn publication_statement(&mut self, statement: &PublicationStatement) -> Result<(), Error> {
        match statement {
            PublicationStatement::Create { name, objects, options } => {
                self.require_level(Feature::LogicalReplication.level(), "CREATE PUBLICATION")?;
                self.check_publication_name(name)?;
                if objects.is_none() && !self.rights.is_superuser {
                    return Err(permission_denied("must be superuser to create FOR ALL TABLES publication"));
                }
                let mut publication = Publication {
                    id: self.transaction.catalog().new_storage_id().await?,
                    name: name.clone(),
                    acl: Acl::owned_by(self.rights.existing_role(&RoleName::Current).ok()),
                    has_all_tables: objects.is_none(),
                    actions: PublishedActions { insert: true, update: true, delete: true, truncate: true },
                    ..Publication::default()
                };
                set_options(&mut publication, options)?;
                self.add_objects(publication, objects.as_ref().unwrap_or(&PublishedObjects::default())).await
            }
            PublicationStatement::Alter(name, action) => self.alter_publication(name, action).await,
            PublicationStatement::Drop { names, if_exists } => {
                let mut ids = Vec::new();
                for name in names {
                    ids.extend(self.if_exists(*if_exists, self.owned_publication(name))?.map(|it| it.id));
                }
                self.drop_objects(&ids, false)
            }
        }
    }

    /// Finds a publication that the user owns. Errors: 42704 if it does not exist, 42501 if the user does not own it.
    pub(super) fn owned_publication(&self, name: &str) -> Result<Arc<Publication>, Error> {
        let publication = self.context.catalog.find_publication(name)?;
        self.rights.require_owner(&publication.acl, "publication", name).map(|()| publication.clone())
    }

    pub(super) fn edit_publication(&mut self, publication: &Publication, change: impl FnOnce(&mut Publication)) {
        let mut new = publication.clone();
        change(&mut new);
        self.store(ObjectDescriptor::Publication(new));
    }

    fn check_publication_name(&self, name: &str) -> Result<(), Error> {
        self.require_schema_creation()?;
        match self.context.catalog.find_publication(name) {
            Ok(_) => Err(duplicate(format!("publication \"{name}\" already exists"))),
            Err(_) => Ok(()),
        }
    }

    async fn alter_publication(&mut self, name: &str, action: &PublicationAction) -> Result<(), Error> {
        let (catalog, mut publication) = (self.catalog(), Publication::clone(&*self.owned_publication(name)?));
        publication.schemas.retain(|id, _| catalog.schema_by_id(*id).is_some());
        match action {
            PublicationAction::Rename(to) => {
                self.check_publication_name(to)?;
                publication.name.clone_from(to);
            }
            PublicationAction::Owner(role) => self.change_publication_owner(&mut publication, role)?,
            PublicationAction::SetOptions(options) => set_options(&mut publication, options)?,
            _ if publication.has_all_tables => {
                let message = format!("publication \"{name}\" is defined as FOR ALL TABLES");
                return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_detail("Tables cannot be added to or dropped from FOR ALL TABLES publications."));
            }
            PublicationAction::Add(objects) => return self.add_objects(publication, objects).await,
            PublicationAction::Set(objects) => {
                catalog.members_of(publication.id).try_for_each(|table| self.end_membership(table.id, &publication))?;
                publication.schemas.clear();
                return self.add_objects(publication, objects).await;
            }
            PublicationAction::Drop(objects) => self.drop_published(&mut publication, objects)?,
        }
        self.save_publication(publication)
    }

    fn save_publication(&mut self, publication: Publication) -> Result<(), Error> {
        for table in self.context.catalog.members_of(publication.id) {
            table.membership_in(publication.id).map_or(Ok(()), |it| check_membership(&publication, table, it))?;
        }
        self.store(ObjectDescriptor::Publication(publication));
        Ok(())
    }

    fn change_publication_owner(&self, publication: &mut Publication, role: &RoleName) -> Result<(), Error> {
        let owner = self.rights.as_owner(role)?;
        if let Some(owner) = owner.as_ref().filter(|_| !self.rights.is_superuser) {
            let (rights, acl) = (self.rights.for_role(owner)?, &self.context.catalog.acl().database);
            rights.require(acl, Privileges::CREATE, ObjectKind::Database, self.context.database())?;
            if (publication.has_all_tables || !publication.schemas.is_empty()) && !rights.is_superuser {
                return Err(permission_denied(format!(
                    "permission denied to change owner of publication \"{}\"",
                    publication.name
                ))
                .with_hint("The owner of a FOR ALL TABLES or TABLES IN SCHEMA publication must be a superuser."));
            }
        }
        publication.acl.change_owner(owner);
        Ok(())
    }

    /// The ids and names of the listed schemas, without duplicates.
    fn published_schemas(&self, objects: &PublishedObjects) -> Result<BTreeSet<(u32, String)>, Error> {
        let find = |name: &Option<String>| match name.as_deref() {
            Some(name) if name == "pg_catalog" || is_temporary_schema(name) => Err(invalid(
                format!("cannot add schema \"{name}\" to publication"),
                "This operation is not supported for system schemas and temporary schemas.",
            )),
            Some(name) => Ok((self.find_schema(name)?.id, name.to_owned())),
            None => self.creation_schema(None).map(|schema| (schema.id, schema.name.to_string())),
        };
        objects.schemas.iter().map(find).collect()
    }

    /// The listed tables and their child tables, without duplicates.
    fn published_tables<'o>(&self, objects: &'o PublishedObjects) -> Result<Vec<(u32, &'o PublishedTable)>, Error> {
        let is_plain = |item: &PublishedTable| item.filter.is_none() && item.columns.is_empty();
        let mut tables = std::collections::BTreeMap::new();
        for item in &objects.tables {
            let named = self.table(self.find_table_or_view(&item.name)?);
            let child_tables = if item.only { Vec::new() } else { self.context.catalog.child_tables_of(&named) };
            for table in [&named].into_iter().chain(child_tables.into_iter().map(|child_table| &**child_table)) {
                match tables.insert(table.id, item) {
                    Some(earlier) if !is_plain(earlier) || !is_plain(item) => {
                        let what = if earlier.filter.is_some() || item.filter.is_some() {
                            "WHERE clauses"
                        } else {
                            "column lists"
                        };
                        return Err(duplicate(format!("conflicting or redundant {what} for table \"{}\"", table.name)));
                    }
                    _ => {}
                }
            }
        }
        Ok(tables.into_iter().collect())
    }

    async fn add_objects(&mut self, mut publication: Publication, objects: &PublishedObjects) -> Result<(), Error> {
        if !objects.schemas.is_empty() && !self.rights.is_superuser {
            return Err(permission_denied("must be superuser to add schemas to a publication"));
        }
        let name = publication.name.clone();
        for (id, schema) in self.published_schemas(objects)? {
            if publication.schemas.insert(id, self.transaction.catalog().new_storage_id().await?).is_some() {
                return Err(duplicate(format!("schema \"{schema}\" is already member of publication \"{name}\"")));
            }
        }
        self.save_publication(publication.clone())?;
        for (id, item) in self.published_tables(objects)? {
            let mut table = self.table(id);
            self.rights.require_owner(&table.acl, table.kind().word(), &table.name)?;
            self.refuse_internal(id, &table.name)?;
            check_publishable(&table)?;
            if table.membership_in(publication.id).is_some() {
                return Err(duplicate(format!(
                    "relation \"{}\" is already member of publication \"{name}\"",
                    table.name
                )));
            }
            let membership = Membership {
                id: self.transaction.catalog().new_storage_id().await?,
                publication: publication.id,
                columns: column_list(&table, &item.columns)?,
                filter: item.filter.as_ref().map(|text| self.row_filter(&table, text)).transpose()?,
            };
            check_membership(&publication, &table, &membership)?;
            table.memberships.push(membership);
            self.save(table)?;
        }
        Ok(())
    }

    /// Checks a row filter, and returns the text to store. Filters run outside any transaction, long after the write.
    fn row_filter(&self, table: &Table, text: &str) -> Result<String, Error> {
        let stored = self.context.binder().to_store(table, Clause::Where, text)?;
        let filter = self.context.binder().for_table(table, Clause::Where).stored_condition(&stored)?;
        let has_own_type = |position: &usize| {
            let column = &table.columns[*position];
            column.domain.is_some() || self.context.catalog.type_by_oid(column.ty.oid()).is_some()
        };
        let detail = if filter.calls_routine() || !filter.is_immutable() {
            "User-defined or built-in mutable functions are not allowed."
        } else if filter.columns().iter().any(has_own_type) || !self.context.catalog.providers_in(&stored).is_empty() {
            "User-defined types are not allowed."
        } else {
            return Ok(stored);
        };
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "invalid publication WHERE expression").with_detail(detail))
    }

    fn drop_published(&mut self, publication: &mut Publication, objects: &PublishedObjects) -> Result<(), Error> {
        let missing =
            |what: String| Error::new(SqlState::UNDEFINED_OBJECT, format!("{what} not part of the publication"));
        for (id, item) in self.published_tables(objects)? {
            let table = self.table(id);
            if !item.columns.is_empty() {
                return Err(Error::syntax("column list must not be specified in ALTER PUBLICATION ... DROP"));
            }
            table.membership_in(publication.id).ok_or_else(|| missing(format!("relation \"{}\" is", table.name)))?;
            if item.filter.is_some() {
                return Err(Error::syntax("cannot use a WHERE clause when removing a table from a publication"));
            }
            self.end_membership(id, publication)?;
        }
        for (id, name) in self.published_schemas(objects)? {
            publication.schemas.remove(&id).ok_or_else(|| missing(format!("tables from schema \"{name}\" are")))?;
        }
        Ok(())
    }

    fn end_membership(&mut self, table: u32, publication: &Publication) -> Result<(), Error> {
        self.edit(table, |table| table.memberships.retain(|membership| membership.publication != publication.id))
    }

    pub(super) fn set_replica_identity(&mut self, id: u32, identity: &ReplicaIdentity<String>) -> Result<(), Error> {
        let table = self.table(id);
        let replica_identity = match identity {
            ReplicaIdentity::Default => ReplicaIdentity::Default,
            ReplicaIdentity::Full => ReplicaIdentity::Full,
            ReplicaIdentity::Nothing => ReplicaIdentity::Nothing,
            ReplicaIdentity::Index(name) => ReplicaIdentity::Index(identity_index(&table, name)?),
        };
        if replica_identity == table.replica_identity {
            return Ok(());
        }
        self.require_level(Feature::LogicalReplication.level(), "REPLICA IDENTITY")?;
        self.save(Table { replica_identity, ..table })
    }
}

/// The id of the index `name`. Fails unless the index identifies every row of its table at all times.
fn identity_index(table: &Table, name: &str) -> Result<u32, Error> {
    let Some(index) = table.visible_indexes().find(|index| index.name == name) else {
        let message = format!("index \"{name}\" for table \"{}\" does not exist", table.name);
        return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
    };
    let columns: Option<Vec<usize>> = index.keys.iter().map(IndexKey::column).collect();
    let (code, kind) = match columns {
        _ if !index.unique => (SqlState::WRONG_OBJECT_TYPE, "non-unique"),
        _ if index.timing != Timing::NotDeferrable => (SqlState::FEATURE_NOT_SUPPORTED, "non-immediate"),
        None => (SqlState::FEATURE_NOT_SUPPORTED, "expression"),
        _ if index.predicate.is_some() => (SqlState::FEATURE_NOT_SUPPORTED, "partial"),
        _ if index.building => (SqlState::FEATURE_NOT_SUPPORTED, "invalid"),
        Some(ids) => {
            let Some(column) = ids.iter().map(|id| table.column_by_id(*id)).find(|column| !column.not_null) else {
                return Ok(index.id);
            };
            let message = format!(
                "index \"{name}\" cannot be used as replica identity because column \"{}\" is nullable",
                column.name
            );
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
    };
    Err(Error::new(code, format!("cannot use {kind} index \"{name}\" as replica identity")))
}
