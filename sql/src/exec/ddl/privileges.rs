//! Who may change the catalog, and the statements that change that: GRANT, REVOKE, owners.

use std::sync::Arc;

use super::Editor;
use crate::catalog::{Acl, DatabaseAcl, Description, Granted, PUBLIC, Table};
use crate::error::{Error, SqlState};
use crate::parse::TableName;
use crate::parse::ddl::{Change, RelationKind};
use crate::parse::privileges::{Grant, ObjectKind, Objects, Owned, Privileges};
use crate::parse::roles::RoleName;

impl Editor<'_> {
    /// Before anything is done. What is missing is left to the statement to complain of; what it reaches by way of others is checked there.
    pub(super) fn authorize(&self, change: &Change) -> Result<(), Error> {
        let in_schema =
            |privilege| self.rights.require(&self.context.catalog.acl().schema, privilege, ObjectKind::Schema, PUBLIC);
        let owns = |name: &TableName| self.find(name).map_or(Ok(()), |found| self.require_owner(found, &name.name));
        match change {
            Change::CreateTable(_) | Change::CreateSequence { .. } => in_schema(Privileges::CREATE),
            Change::CreateIndex { table: name, .. }
            | Change::AlterTable { name, .. }
            | Change::AlterSequence { name, .. }
            | Change::Rename { name, .. }
            | Change::Owner(Owned::Relation { name, .. }, _)
            | Change::Reindex(name) => in_schema(Privileges::USAGE).and_then(|()| owns(name)),
            Change::Drop { names, .. } | Change::Grant(Grant { on: Objects::Relations(names), .. }) => {
                in_schema(Privileges::USAGE).and_then(|()| names.iter().try_for_each(owns))
            }
            Change::Truncate { .. } | Change::Analyze(_) => in_schema(Privileges::USAGE),
            Change::Grant(Grant { on: Objects::Nothing, .. }) => Ok(()),
            Change::Grant(Grant { on: Objects::Schema, .. }) => {
                self.rights.require_owner(&self.context.catalog.acl().schema, "schema", PUBLIC)
            }
            Change::Grant(Grant { on: Objects::Database(name), .. }) | Change::Owner(Owned::Database(name), _) => {
                self.context.require_own_database(name)?;
                self.rights.require_owner(&self.context.catalog.acl().database, "database", name)
            }
            Change::Grant(Grant { on: Objects::All(kind), .. }) => {
                self.all_of(*kind).into_iter().try_for_each(|found| {
                    self.require_owner(found, &self.context.catalog.relation_name(found.1).unwrap_or_default())
                })
            }
            Change::Grant(Grant { on: Objects::Future(_, roles), .. })
            | Change::Owner(Owned::By(roles), _)
            | Change::DropOwned { roles, .. } => roles.iter().try_for_each(|role| self.rights.as_owner(role).map(drop)),
        }
    }

    fn require_owner(&self, (kind, id): (RelationKind, u32), name: &str) -> Result<(), Error> {
        self.context.catalog.acl_of(id).map_or(Ok(()), |acl| self.rights.require_owner(acl, kind.word(), name))
    }

    /// 42501 unless a foreign key may refer to these columns, by their ids.
    pub(super) fn require_references(&self, parent: &Table, columns: &[usize]) -> Result<(), Error> {
        let may = |column: &usize| self.rights.has(&parent.acl, Privileges::REFERENCES, |id| id == *column);
        if columns.iter().all(may) {
            return Ok(());
        }
        self.rights.require(&parent.acl, Privileges::REFERENCES, ObjectKind::Table, &parent.name)
    }

    /// That of a relation which the current user makes.
    pub(super) fn new_acl(&self, kind: ObjectKind) -> Acl {
        let defaults = self.context.catalog.acl();
        let mut acl = defaults.of_new(kind, self.rights.existing(&RoleName::Current).ok());
        // Those that were set while the grid was open.
        if self.rights.is_superuser {
            defaults.of_new(kind, None).grants.into_iter().for_each(|granted| acl.grant(granted));
        }
        acl
    }

    fn all_of(&self, kind: ObjectKind) -> Vec<(RelationKind, u32)> {
        let catalog = &self.context.catalog;
        match kind {
            ObjectKind::Table => catalog.tables().map(|table| (RelationKind::Table, table.id)).collect(),
            _ => catalog.sequences().map(|sequence| (RelationKind::Sequence, sequence.id)).collect(),
        }
    }

    fn relations(&self) -> Vec<(RelationKind, u32)> {
        [self.all_of(ObjectKind::Table), self.all_of(ObjectKind::Sequence)].concat()
    }

    /// A relation whose privileges stay as they are is not touched: that would end the transactions that use it.
    fn edit_acl(&mut self, (kind, id): (RelationKind, u32), change: impl FnOnce(&mut Acl)) -> Result<(), Error> {
        let old = self.context.catalog.acl_of(id).cloned().unwrap_or_default();
        let mut acl = old.clone();
        change(&mut acl);
        match kind {
            _ if acl == old => Ok(()),
            RelationKind::Table => self.edit(id, |table| table.acl = acl),
            RelationKind::Sequence => {
                let mut sequence = self.sequence(id);
                (sequence.acl, sequence.version) = (acl, sequence.version + 1);
                self.save_sequence(sequence);
                Ok(())
            }
            RelationKind::Index => Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                "an index has no owner or privileges of its own; change those of its table",
            )),
        }
    }

    fn edit_database(&mut self, change: impl FnOnce(&mut DatabaseAcl)) -> Result<(), Error> {
        let old = self.catalog();
        let mut acl = old.acl().clone();
        change(&mut acl);
        acl.schema.owner.clone_from(&acl.database.owner);
        acl.defaults.retain(|(_, default)| !default.grants.is_empty());
        // A statement checks only the rows of its tables against a gateway's copy of the catalog.
        if old.acl().schema.gives_more(&acl.schema, Privileges::USAGE) {
            old.tables().try_for_each(|table| self.edit(table.id, |_| {}))?;
        }
        if acl != *old.acl() {
            self.context.catalog = Arc::new(self.context.catalog.with(Description::Acl(acl)));
        }
        Ok(())
    }

    /// What a statement says about one object.
    fn granted(&self, grant: &Grant, kind: ObjectKind, table: Option<&Table>) -> Result<Vec<Granted>, Error> {
        let mut all = Vec::new();
        for grantee in &grant.grantees {
            let to = match grantee {
                RoleName::Public => None,
                // They have everything anyway, and dumps name them.
                role if self.rights.name(role) == self.rights.first_superuser() => continue,
                // What a role has left behind in a database can be taken away.
                role if !grant.gives => Some(self.rights.name(role).to_owned()),
                role => Some(self.rights.existing(role)?),
            };
            for (written, columns) in &grant.privileges {
                if columns.is_empty() {
                    all.push(Granted { to: to.clone(), column: None, privileges: kind.admit(*written)? });
                }
                for name in columns {
                    let only_tables = || {
                        Error::new(
                            SqlState::INVALID_GRANT_OPERATION,
                            "column privileges are only valid for explicitly named tables",
                        )
                    };
                    let table = table.ok_or_else(only_tables)?;
                    let column = Some(table.columns[table.find_column(name)?].id);
                    all.push(Granted { to: to.clone(), column, privileges: ObjectKind::Column.admit(*written)? });
                }
            }
        }
        Ok(all)
    }

    /// GRANT, REVOKE and ALTER DEFAULT PRIVILEGES.
    pub(super) fn grant(&mut self, grant: &Grant) -> Result<(), Error> {
        let apply = |acl: &mut Acl, all: &[Granted]| {
            all.iter().for_each(|one| if grant.gives { acl.grant(one.clone()) } else { acl.revoke(one) });
        };
        let relations = match &grant.on {
            Objects::Relations(names) => names.iter().map(|name| self.find(name)).collect::<Result<_, _>>()?,
            Objects::All(kind) => self.all_of(*kind),
            Objects::Nothing => Vec::new(),
            Objects::Schema => {
                let all = self.granted(grant, ObjectKind::Schema, None)?;
                return self.edit_database(|acl| apply(&mut acl.schema, &all));
            }
            Objects::Database(_) => {
                let all = self.granted(grant, ObjectKind::Database, None)?;
                return self.edit_database(|acl| apply(&mut acl.database, &all));
            }
            Objects::Future(kind, owners) => {
                let all = self.granted(grant, *kind, None)?;
                let mut owners =
                    owners.iter().map(|owner| self.rights.as_owner(owner)).collect::<Result<Vec<_>, _>>()?;
                // Those of the open grid hold for every superuser.
                let is_superuser = |owner: &String| self.rights.of(owner).is_ok_and(|rights| rights.is_superuser);
                if !grant.gives && self.rights.is_superuser && owners.iter().flatten().any(is_superuser) {
                    owners.push(None);
                }
                for owner in owners {
                    self.edit_database(|acl| {
                        let mut default = acl.of_new(*kind, owner.clone());
                        apply(&mut default, &all);
                        acl.defaults.retain(|(of, known)| (of, &known.owner) != (kind, &owner));
                        acl.defaults.push((*kind, default));
                    })?;
                }
                return Ok(());
            }
        };
        for found @ (kind, id) in relations {
            let kind = if kind == RelationKind::Sequence { ObjectKind::Sequence } else { ObjectKind::Table };
            let all = self.granted(grant, kind, self.context.catalog.table_by_id(id).map(|table| &**table))?;
            self.edit_acl(found, |acl| apply(acl, &all))?;
        }
        Ok(())
    }

    /// OWNER TO and REASSIGN OWNED. The sequences of a table's columns go with it.
    pub(super) fn change_owner(&mut self, owned: &Owned, to: &RoleName) -> Result<(), Error> {
        let (owner, catalog) = (self.rights.as_owner(to)?, self.catalog());
        let (relations, database) = match owned {
            Owned::Database(_) => (Vec::new(), true),
            Owned::Relation { name, if_exists } => {
                let Some(found) = self.if_exists(*if_exists, self.find(name))? else { return Ok(()) };
                let its =
                    catalog.sequences().filter(|sequence| sequence.owner.is_some_and(|(table, _)| table == found.1));
                (its.map(|sequence| (RelationKind::Sequence, sequence.id)).chain([found]).collect(), false)
            }
            Owned::By(roles) => {
                let roles = roles.iter().map(|role| self.rights.existing(role)).collect::<Result<Vec<_>, _>>()?;
                (self.owned_by(&roles), catalog.acl().database.is_owned_by(&roles))
            }
        };
        if database {
            self.edit_database(|acl| acl.database.give_to(owner.clone()))?;
        }
        relations.into_iter().try_for_each(|found| self.edit_acl(found, |acl| acl.give_to(owner.clone())))
    }

    fn owned_by(&self, roles: &[String]) -> Vec<(RelationKind, u32)> {
        let is_owned =
            |(_, id): &(RelationKind, u32)| self.context.catalog.acl_of(*id).is_some_and(|acl| acl.is_owned_by(roles));
        self.relations().into_iter().filter(is_owned).collect()
    }

    /// DROP OWNED: their relations, and all that they were granted.
    pub(super) fn drop_owned_by(&mut self, roles: &[RoleName], cascade: bool) -> Result<(), Error> {
        let roles = roles.iter().map(|role| self.rights.existing(role)).collect::<Result<Vec<_>, _>>()?;
        for kind in [RelationKind::Table, RelationKind::Sequence] {
            let owned = self.owned_by(&roles).into_iter().filter(|(is, _)| *is == kind);
            let names = owned.filter_map(|(_, id)| self.context.catalog.relation_name(id));
            let names: Vec<_> = names.map(|name| TableName { schema: None, name, position: None }).collect();
            self.drop_relations(kind, &names, false, cascade)?;
        }
        for found in self.relations() {
            if self.context.catalog.acl_of(found.1).is_some_and(|acl| self.rights.owns(acl)) {
                self.edit_acl(found, |acl| acl.revoke_all(&roles))?;
            }
        }
        let rights = self.rights.clone();
        self.edit_database(|acl| {
            acl.defaults.retain(|(_, default)| !default.is_owned_by(&roles));
            let all =
                [&mut acl.database, &mut acl.schema].into_iter().chain(acl.defaults.iter_mut().map(|(_, acl)| acl));
            all.filter(|acl| rights.owns(acl)).for_each(|acl| acl.revoke_all(&roles));
        })
    }
}
