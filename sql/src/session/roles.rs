//! A session's role: what it may connect to and run, and the statements that change the grid's roles.
//!
//! Those are no part of any transaction: roles lie in the grid's management, not in a database.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_levels::Feature;

use super::Session;
use crate::answer::{CommandTag, Notice};
use crate::catalog::{Catalog, GridRole, Rights, Roles, RolesChange, denied, no_role, predefined_roles};
use crate::error::{Error, SqlState};
use crate::exec::statement::{conceal, present_catalog};
use crate::format::{FormatSettings, parse_timestamptz};
use crate::parse::RoleStatement;
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::roles::{RoleChange, RoleOptions};
use crate::storage::repeated;

fn has_dependents(role: &str) -> Error {
    let message = format!("role \"{role}\" cannot be dropped because some objects depend on it");
    Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint("Use REASSIGN OWNED and DROP OWNED first, in every database.")
}

fn refuse_predefined(name: &str) -> Result<(), Error> {
    if !predefined_roles::contains(name) {
        return Ok(());
    }
    Err(Error::new(SqlState::new("42939"), format!("role name \"{name}\" is reserved"))
        .with_detail("A predefined role cannot be changed or dropped."))
}

impl Session {
    /// Before [`Session::start`]: its client has proved to be the role with this OID.
    pub fn authenticated_as(&mut self, oid: u32) {
        let is_first = self.identity.proved.set(oid).is_ok();
        assert!(is_first, "a session is authenticated once");
    }

    pub(super) fn rights(&self) -> Result<Arc<Rights>, Error> {
        self.identity.current_rights(&*self.database, &self.settings.view())
    }

    /// 42501 unless its user may connect to the database. Whether that is a superuser.
    pub(super) async fn admit(&mut self) -> Result<bool, Error> {
        let rights = self.identity.rights(&*self.database, None)?;
        if !rights.is_superuser {
            let (catalog, name) = (present_catalog(&*self.database).await?, &self.identity.database);
            rights.require(&catalog.acl().database, Privileges::CONNECT, ObjectKind::Database, name)?;
        }
        Ok(rights.is_superuser)
    }

    /// Takes the values out of a violated constraint's error, if they are of a table that the user may not read.
    pub fn conceal(&self, error: &mut Error) {
        conceal(error, &self.cached_catalog(), self.identity.last_rights().as_deref());
    }

    /// CREATE, ALTER and DROP ROLE, GRANT and REVOKE of roles.
    pub(super) async fn change_roles(
        &mut self,
        RoleStatement { tag, change }: &RoleStatement,
    ) -> Result<CommandTag, Error> {
        self.refuse_in_block(tag)?;
        if self.settings.read_only() {
            return Err(Error::read_only(tag));
        }
        // Roles belong to the grid, so they can be changed from a built-in database, whose `require` always fails.
        if self.database.feature_level() < Feature::Roles.level() {
            self.database.require("a role")?;
        }
        if let (RoleChange::Drop { names, .. }, Some(databases)) = (change, self.database.databases()) {
            let (owners, rights) = (databases.owners().await, self.rights()?);
            for database in databases.list() {
                if let Some(name) =
                    owners.get(&database.oid).filter(|name| names.contains(name) && rights.manages(name))
                {
                    return Err(has_dependents(name).with_detail(format!("owner of database {}", database.name)));
                }
                if database.is_builtin || database.name == self.identity.database {
                    continue;
                }
                // A database that is closed or unavailable cannot be asked.
                let Ok(mut other) = databases.open(&database.name).and_then(|other| other.begin(&Default::default()))
                else {
                    continue;
                };
                let catalog = crate::storage::current_catalog(&mut *other).await;
                other.rollback().await;
                let is_named = |name: &&String| catalog.as_ref().is_ok_and(|it| it.names_role(name));
                if let Some(name) = names.iter().filter(|name| rights.manages(name)).find(is_named) {
                    return Err(has_dependents(name).with_detail(format!("objects in database {}", database.name)));
                }
            }
        }
        let catalog = match change {
            RoleChange::Drop { .. } => Some(self.current_catalog().await?),
            _ => None,
        };
        let (identity, database, settings) = (&self.identity, &*self.database, self.settings.view());
        let notices = repeated(|| async {
            let rights = identity.current_rights(database, &settings)?;
            let (roles, level) = ((*rights.roles).clone(), database.feature_level());
            let mut editor = RoleEditor { rights: &rights, roles, level, notices: Vec::new() };
            editor.apply(change, catalog.as_deref(), settings.format())?;
            let (old, new) = (&rights.roles.all, &editor.roles.all);
            let changed = old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name));
            let roles: BTreeMap<_, _> = changed.map(|name| (name.clone(), new.get(name).cloned())).collect();
            if !roles.is_empty() {
                database
                    .change_roles(RolesChange { version: rights.roles.version, roles, by: identity.user.clone() })
                    .await?;
            }
            Ok(editor.notices)
        });
        let notices = notices.await?.into_iter();
        self.notices.extend(notices.map(|text| Notice {
            severity: "NOTICE",
            code: "00000",
            message: text.into(),
            hint: None,
        }));
        Ok(CommandTag::plain(tag))
    }
}

/// Edits a copy of the roles with the rights that the user had before.
struct RoleEditor<'a> {
    rights: &'a Rights,
    roles: Roles,
    /// The grid's feature level.
    level: u32,
    notices: Vec<String>,
}

impl RoleEditor<'_> {
    fn apply(&mut self, change: &RoleChange, catalog: Option<&Catalog>, format: &FormatSettings) -> Result<(), Error> {
        let rights = self.rights;
        match change {
            RoleChange::Create(name, options) => {
                if !rights.creates_roles() {
                    return Err(denied("permission denied to create role"));
                }
                if self.roles.all.contains_key(name) {
                    return Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("role \"{name}\" already exists")));
                }
                self.put(name, GridRole { inherits: true, ..GridRole::default() }, options, format)?;
                options.in_roles.iter().try_for_each(|role| self.set_member(role, name, Some(false)))?;
                options
                    .members
                    .iter()
                    .try_for_each(|(member, admin)| self.set_member(name, rights.name(member), Some(*admin)))
            }
            RoleChange::Alter(role, options) => {
                let name = rights.existing(role)?;
                refuse_predefined(&name)?;
                let flags = [
                    options.superuser,
                    options.creates_roles,
                    options.creates_databases,
                    options.login,
                    options.inherits,
                ];
                let only_password = options.verifier.is_some()
                    && options.valid_until.is_none()
                    && !options.has_connection_limit
                    && flags == [None; 5];
                if !(rights.manages(&name) || (only_password && name == rights.user)) {
                    return Err(denied(format!("permission denied to alter role \"{name}\"")));
                }
                if (options.superuser == Some(false)
                    || options.bypasses_row_security.is_some()
                    || options.has_superuser_option)
                    && !rights.is_superuser
                {
                    return Err(denied(
                        "must be superuser to change the SUPERUSER, REPLICATION or BYPASSRLS attribute",
                    ));
                }
                self.put(&name, self.roles.all[&name].clone(), options, format)
            }
            RoleChange::Drop { names, if_exists } => {
                names.iter().try_for_each(|name| self.drop(name, *if_exists, catalog))
            }
            RoleChange::Membership { gives, roles, members, admin } => {
                for (role, member) in
                    roles.iter().flat_map(|role| members.iter().map(move |member| (role, rights.name(member))))
                {
                    let had = self.roles.find(member)?.member_of.get(role).copied();
                    let new =
                        if *gives { Some(*admin || had == Some(true)) } else { had.filter(|_| *admin).map(|_| false) };
                    self.set_member(role, member, new)?;
                }
                Ok(())
            }
        }
    }

    fn put(
        &mut self,
        name: &str,
        mut role: GridRole,
        options: &RoleOptions,
        format: &FormatSettings,
    ) -> Result<(), Error> {
        if options.superuser == Some(true) && !self.rights.is_superuser {
            return Err(denied("must be superuser to make superusers"));
        }
        role.superuser = options.superuser.unwrap_or(role.superuser);
        role.creates_roles = options.creates_roles.unwrap_or(role.creates_roles);
        if self.level >= Feature::SqlDatabases.level() {
            role.creates_databases = options.creates_databases.unwrap_or(role.creates_databases);
        } else if options.creates_databases == Some(true) {
            self.notices.push("CREATEDB is not stored until the grid's upgrade is finalized".to_owned());
        }
        if options.bypasses_row_security == Some(true) {
            if !self.rights.is_superuser {
                return Err(denied("must be superuser to create bypassrls users"));
            }
            if self.level < Feature::Descriptors.level() {
                return Err(Error::unsupported(
                    "BYPASSRLS before the grid's upgrade is finalized",
                    "quorate-admin gridUpgrade",
                ));
            }
        }
        role.bypasses_row_security = options.bypasses_row_security.unwrap_or(role.bypasses_row_security);
        role.login = options.login.unwrap_or(role.login);
        role.inherits = options.inherits.unwrap_or(role.inherits);
        role.verifier = options.verifier.clone().unwrap_or(role.verifier);
        if let Some(text) = &options.valid_until {
            role.valid_until = Some(parse_timestamptz(text, format)?);
        }
        self.roles.all.insert(name.to_owned(), role);
        Ok(())
    }

    /// `admin`: `None` for no member.
    fn set_member(&mut self, role: &str, member: &str, admin: Option<bool>) -> Result<(), Error> {
        let is_superuser = self.roles.find(role)?.superuser;
        refuse_predefined(member)?;
        if admin.is_some() && predefined_roles::contains(role) && self.level < Feature::PredefinedRoles.level() {
            let feature = "a predefined role before the grid's upgrade is finalized";
            return Err(Error::unsupported(feature, "quorate-admin gridUpgrade"));
        }
        let has_option = || self.rights.roles.administers(&self.rights.user, role);
        if !(self.rights.is_superuser || (!is_superuser && (self.rights.manages(role) || has_option()))) {
            return Err(denied(format!("must have admin option on role \"{role}\"")));
        }
        if admin.is_some() && self.roles.above(role, false).contains(member) {
            let message = format!("role \"{role}\" is a member of role \"{member}\"");
            return Err(Error::new(SqlState::INVALID_GRANT_OPERATION, message));
        }
        let member_of = &mut self.roles.all.get_mut(member).ok_or_else(|| no_role(member))?.member_of;
        match admin {
            Some(admin) => member_of.insert(role.to_owned(), admin),
            None => member_of.remove(role),
        };
        Ok(())
    }

    fn drop(&mut self, name: &str, if_exists: bool, catalog: Option<&Catalog>) -> Result<(), Error> {
        refuse_predefined(name)?;
        if !self.rights.manages(name) {
            return Err(denied("permission denied to drop role"));
        }
        if if_exists && !self.roles.all.contains_key(name) {
            self.notices.push(format!("role \"{name}\" does not exist, skipping"));
            return Ok(());
        }
        self.roles.find(name)?;
        if [&self.rights.user, &self.rights.session_user].iter().any(|own| *own == name) {
            return Err(Error::new(SqlState::OBJECT_IN_USE, "current user cannot be dropped"));
        }
        if catalog.is_some_and(|catalog| catalog.names_role(name)) {
            return Err(has_dependents(name));
        }
        self.roles.all.remove(name);
        for role in self.roles.all.values_mut() {
            role.member_of.remove(name);
        }
        Ok(())
    }
}
