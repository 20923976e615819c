//! GRANT, REVOKE and ALTER DEFAULT PRIVILEGES.
//!
//! The owning role, its members and superusers all act as the object's owner. Any other role can grant and revoke only
//! the privileges for which it has a grant option.

use quorate_levels::Feature;

use super::Editor;
use super::privileges::edit_default;
use crate::catalog::{Acl, AclItem, Rights, Table};
use crate::error::{Error, SqlState};
use crate::parse::ddl::RelationKind;
use crate::parse::privileges::{Grant, ObjectKind, Objects, Privileges};
use crate::parse::roles::RoleName;
use crate::response::Notice;

fn invalid_grant(message: &str) -> Error {
    Error::new(SqlState::INVALID_GRANT_OPERATION, message)
}

/// The owner keeps all its privileges, unless `owner_is_revocable` (see `Feature::WithheldPrivileges`).
fn apply(acl: &mut Acl, grant: &Grant, changes: &[AclItem], owner_is_revocable: bool) {
    for change in changes {
        if grant.is_grant {
            acl.grant(change.clone());
        } else {
            acl.revoke(change);
        }
        if owner_is_revocable {
            acl.change_owner_privileges(change, grant.is_grant);
        }
    }
}

impl Editor<'_> {
    /// The ACL changes that a statement requests for one object, before the user's grant options restrict them.
    fn requested_changes(&self, grant: &Grant, kind: ObjectKind, table: Option<&Table>) -> Result<Vec<AclItem>, Error> {
        let mut all = Vec::new();
        let all_with_maintain =
            !grant.is_grant || (self.context.settings.reports_18() && self.allows(Feature::GrantOptions));
        for grantee in &grant.grantees {
            let to = match grantee {
                RoleName::Public if grant.is_grant && grant.grant_option => {
                    return Err(invalid_grant("grant options can only be granted to roles"));
                }
                RoleName::Public => None,
                // Skip the grid's first superuser. Dumps grant privileges to it, but it has all of them anyway.
                role if self.rights.name(role) == self.rights.first_superuser() => continue,
                // REVOKE accepts a dropped role, which may have left privileges behind.
                role if !grant.is_grant => Some(self.rights.name(role).to_owned()),
                role => Some(self.rights.existing_role(role)?),
            };
            let mut add = |column, privileges| {
                let grantable = if grant.grant_option { privileges } else { Privileges::default() };
                let privileges = if grant.grant_option && !grant.is_grant { Privileges::default() } else { privileges };
                all.push(AclItem { grantee: to.clone(), column, privileges, grantable, grantor: None });
            };
            for (written, columns) in &grant.privileges {
                if columns.is_empty() {
                    add(
                        None,
                        kind.validate_privileges(written.or(all_with_maintain.then(|| kind.valid_privileges())))?,
                    );
                }
                for name in columns {
                    let only_tables = || invalid_grant("column privileges are only valid for explicitly named tables");
                    let table = table.ok_or_else(only_tables)?;
                    add(
                        Some(table.columns[table.find_column(name)?].id),
                        ObjectKind::Column.validate_privileges(*written)?,
                    );
                }
            }
        }
        Ok(all)
    }

    /// Restricts `changes` to the grant options of a user who does not own the object, and warns about the rest.
    fn restrict_to_options(
        &mut self,
        grant: &Grant,
        (acl, kind, name): (&Acl, ObjectKind, &str),
        changes: &mut Vec<AclItem>,
    ) -> Result<(), Error> {
        let rights = self.rights.clone();
        let wanted = |change: &AclItem| change.privileges | change.grantable;
        let count = |role: &&String| -> usize {
            changes.iter().map(|it| acl.grantable_by(role, it.column).intersection(wanted(it)).names().count()).sum()
        };
        // The grantor is the role with the most matching grant options. A tie should go to the user, who is listed last
        // because `max_by_key` returns the last maximum.
        let grantor = rights.inherited.iter().chain([&rights.user]).max_by_key(count).unwrap_or(&rights.user).clone();
        let mut is_partial = false;
        for change in changes.iter_mut() {
            let allowed = acl.grantable_by(&grantor, change.column);
            is_partial |= !wanted(change).without(allowed).is_empty();
            (change.privileges, change.grantable) =
                (change.privileges.intersection(allowed), change.grantable.intersection(allowed));
            change.grantor = Some(grantor.clone());
        }
        changes.retain(|change| !wanted(change).is_empty());
        if changes.is_empty() && !rights.has(acl, kind.valid_privileges(), |_| true) {
            return Err(Rights::permission_error(kind, name));
        }
        let is_all = grant.privileges.iter().all(|(written, _)| written.is_none());
        if changes.is_empty() || (is_partial && !is_all) {
            let (code, verb) = if grant.is_grant { ("01007", "were granted") } else { ("01006", "could be revoked") };
            let message =
                format!("{} privileges {verb} for \"{name}\"", if changes.is_empty() { "no" } else { "not all" });
            self.notices.push(Notice { severity: "WARNING", code, message: message.into(), hint: None });
        }
        Ok(())
    }

    pub(super) fn changed_acl(
        &mut self,
        grant: &Grant,
        object: (&Acl, ObjectKind, &str),
        table: Option<&Table>,
    ) -> Result<Acl, Error> {
        let (mut acl, mut changes) = (object.0.clone(), self.requested_changes(grant, object.1, table)?);
        if !self.rights.owns(&acl) {
            self.restrict_to_options(grant, object, &mut changes)?;
        }
        apply(&mut acl, grant, &changes, self.allows(Feature::WithheldPrivileges));
        if acl.drop_abandoned_grants() && !grant.cascade {
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist")
                .with_hint("Use CASCADE to revoke them too."));
        }
        Ok(acl)
    }

    pub(super) async fn grant(&mut self, grant: &Grant) -> Result<(), Error> {
        if grant.granted_by.as_ref().is_some_and(|role| self.rights.name(role) != self.rights.user) {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "grantor must be current user"));
        }
        let names_maintain =
            grant.privileges.iter().any(|(it, _)| it.is_some_and(|it| it.has_any(Privileges::MAINTAIN)));
        if grant.is_grant && (grant.grant_option || names_maintain) {
            self.require_level(
                Feature::GrantOptions.level(),
                if grant.grant_option { "GRANT OPTION" } else { "MAINTAIN" },
            )?;
        }
        let of_relation = |(kind, id): (RelationKind, u32)| {
            (if kind == RelationKind::Sequence { ObjectKind::Sequence } else { ObjectKind::Table }, id)
        };
        let objects: Result<Vec<(ObjectKind, u32)>, Error> = match &grant.on {
            Objects::Relations(names) => names.iter().map(|name| self.find(name).map(of_relation)).collect(),
            Objects::All(kind, schemas) => {
                Ok(self.relations_in(*kind, schemas)?.into_iter().map(of_relation).collect())
            }
            Objects::Nothing => Ok(Vec::new()),
            Objects::LargeObjects(oids) => return self.grant_on_large_objects(grant, oids).await,
            Objects::Schemas(names) => {
                names.iter().map(|name| Ok((ObjectKind::Schema, self.find_schema(name)?.id))).collect()
            }
            Objects::Types(names) => {
                names.iter().map(|name| Ok((ObjectKind::Type, self.find_type(name)?.shape.id))).collect()
            }
            Objects::Routines(names) => {
                names.iter().map(|name| Ok((ObjectKind::Function, self.find_routine(name)?.id))).collect()
            }
            Objects::AllRoutines(kind, schemas) => {
                Ok(self.routines_in(*kind, schemas)?.into_iter().map(|id| (ObjectKind::Function, id)).collect())
            }
            Objects::Database(name) => {
                let acl =
                    self.changed_acl(grant, (&self.catalog().acl().database, ObjectKind::Database, name), None)?;
                return self.edit_database(|all| all.database = acl);
            }
            Objects::Future(kind, owners, schemas) => {
                return self.alter_default_privileges(grant, *kind, owners, schemas);
            }
        };
        for (kind, id) in objects? {
            let catalog = self.catalog();
            let Some(object) = catalog.object(id) else {
                let message = "an index has no owner or privileges of its own; change those of its table";
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            };
            let table = catalog.table_by_id(id).map(|table| &**table);
            let new = self.changed_acl(grant, (object.acl(), kind, object.name()), table)?;
            self.edit_acl(id, |acl| *acl = new)?;
        }
        Ok(())
    }

    fn alter_default_privileges(
        &mut self,
        grant: &Grant,
        kind: ObjectKind,
        owners: &[RoleName],
        schemas: &[String],
    ) -> Result<(), Error> {
        // Until the upgrade is finalized, ignore the statement. Earlier releases also accept it, and have no schemas or
        // routines to which it could apply.
        if matches!(kind, ObjectKind::Schema | ObjectKind::Function) && !self.allows_descriptors() {
            return Ok(());
        }
        let changes = self.requested_changes(grant, kind, None)?;
        let mut owners = owners.iter().map(|owner| self.rights.as_owner(owner)).collect::<Result<Vec<_>, _>>()?;
        // Default privileges that were set while the grid was open (not yet secured) have no owner, and apply to every
        // superuser. So revoke from those too.
        let is_superuser = |owner: &String| self.rights.for_role(owner).is_ok_and(|rights| rights.is_superuser);
        if !grant.is_grant && self.rights.is_superuser && owners.iter().flatten().any(is_superuser) {
            owners.push(None);
        }
        // A schema's default privileges can only add to the database's.
        let owner_is_revocable = schemas.is_empty() && self.allows(Feature::WithheldPrivileges);
        self.edit_defaults(schemas, kind, grant.is_grant, |defaults| {
            for owner in &owners {
                edit_default(defaults, kind, owner, schemas.is_empty(), |acl| {
                    apply(acl, grant, &changes, owner_is_revocable)
                });
            }
        })
    }
}
