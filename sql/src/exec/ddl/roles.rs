//! The statements that change the grid's roles. Each edits a copy of the roles. `store` saves the differences later.

use quorate_levels::Feature;

use crate::catalog::{
    Catalog, GridRole, Rights, Roles, RolesChange, StagedRoles, permission_denied, predefined_roles, undefined_role,
};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::large_objects::storage::find_named_role;
use crate::format::{FormatSettings, parse_timestamptz};
use crate::parse::roles::{RoleChange, RoleOptions};
use crate::parse::{Role, RoleStatement, SetDefault, SetValue};
use crate::response::Notice;
use crate::settings::{SettingsSnapshot, check_privilege};
use crate::storage::{Database, Transaction, with_retries};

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

/// Fails with 2BP01 if a role that is to be dropped owns a large object, or has a privilege on one.
pub(crate) async fn refuse_users_of_large_objects(
    change: &RoleChange,
    rights: &Rights,
    catalog: &Catalog,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let RoleChange::Drop { names, .. } = change else { return Ok(()) };
    let names =
        Vec::from_iter(names.iter().filter(|name| rights.manages(name) && rights.roles.all.contains_key(*name)));
    match find_named_role(&names, catalog, transaction).await? {
        Some(name) => Err(has_dependents(name).with_detail("large objects in this database")),
        None => Ok(()),
    }
}

/// Fails with 2BP01 if another database depends on a role that is to be dropped.
async fn refuse_dependents_elsewhere(change: &RoleChange, context: &StatementContext) -> Result<(), Error> {
    if let (RoleChange::Drop { names, .. }, Some(databases)) = (change, context.database.databases()) {
        let (owners, rights) = (databases.owners().await, context.rights()?);
        for database in databases.list() {
            if let Some(name) = owners.get(&database.oid).filter(|name| names.contains(name) && rights.manages(name)) {
                return Err(has_dependents(name).with_detail(format!("owner of database {}", database.name)));
            }
            if database.is_builtin || database.name == context.identity.database {
                continue;
            }
            // A database that is closed or unavailable cannot be checked.
            let Ok(mut other) = databases.open(&database.name).and_then(|other| other.begin(&Default::default()))
            else {
                continue;
            };
            let catalog = crate::storage::current_catalog(&mut *other).await;
            let in_rows = match &catalog {
                Ok(catalog) => refuse_users_of_large_objects(change, &rights, catalog, &mut *other).await,
                Err(_) => Ok(()),
            };
            other.rollback().await;
            in_rows.map_err(|error| error.with_detail(format!("large objects in database {}", database.name)))?;
            let is_named = |name: &&String| catalog.as_ref().is_ok_and(|it| it.names_role(name));
            if let Some(name) = names.iter().filter(|name| rights.manages(name)).find(is_named) {
                return Err(has_dependents(name).with_detail(format!("objects in database {}", database.name)));
            }
        }
    }
    Ok(())
}

/// The size of one role's settings. All roles are sent with every instance's desired state.
const SETTINGS_BYTES_MAX: usize = 16 << 10;

/// ALTER ROLE … SET or RESET as a change of the role itself, if it applies to all databases.
pub(crate) fn as_role_change(set: &SetDefault, rights: &Rights) -> Option<RoleStatement> {
    let name = match &set.role {
        Role::All => return None,
        Role::Current => &rights.user,
        Role::Named(name) => name,
    };
    // Before a grid is secured, a user need not be a role.
    (set.database.is_none() && rights.roles.enforces_settings && rights.roles.all.contains_key(name))
        .then(|| RoleStatement { tag: set.tag, change: RoleChange::Setting(name.clone(), set.clone()) })
}

/// Applies a statement to the transaction's staged role changes. Returns the result and the statement's notices.
pub(crate) async fn stage(
    RoleStatement { tag, change }: &RoleStatement,
    context: &StatementContext,
) -> Result<(StagedRoles, Vec<Notice>), Error> {
    if context.read_only {
        return Err(Error::read_only(tag));
    }
    let level = context.database.feature_level();
    // Compare the level first, because `require_feature` always fails in a built-in database. Roles belong to the grid,
    // so they can be changed from such a database too.
    if level < Feature::Roles.level() {
        context.database.require_feature("a role")?;
    }
    refuse_dependents_elsewhere(change, context).await?;
    let rights = context.rights()?;

    let mut staged = context.settings.staged_roles().map(|staged| (**staged).clone()).unwrap_or_default();
    let before = staged.applied_to(&context.database.roles());
    // The rights of a SECURITY DEFINER routine hold the roles as of the routine's start, so refresh them.
    let rights = rights.with_roles(before.clone().into());
    let mut editor = RoleEditor { rights: &rights, roles: before.clone(), level, notices: Vec::new() };
    editor.apply(change, &context.catalog, &context.settings)?;
    staged.add(&before, &editor.roles);
    let notice = |text: String| Notice { severity: "NOTICE", code: "00000", message: text.into(), hint: None };
    Ok((staged, editor.notices.into_iter().map(notice).collect()))
}

/// Stores changes of roles in the grid. Errors: 40001 if another session has changed one of those roles.
pub(crate) async fn store(staged: &StagedRoles, database: &dyn Database, user: &str) -> Result<(), Error> {
    // Retry only if a concurrent change affected other roles. A conflict on the same roles goes to the caller.
    let attempt = || async {
        let current = database.roles();
        match staged.to_store(&current) {
            Ok(roles) if !roles.is_empty() => database
                .change_roles(RolesChange { version: current.version, roles, by: user.to_owned() })
                .await
                .map(|()| Ok(())),
            other => Ok(other.map(drop)),
        }
    };
    with_retries(attempt).await?
}

/// Edits a copy of the roles with the rights that the user had before the statement.
struct RoleEditor<'a> {
    rights: &'a Rights,
    roles: Roles,
    level: u32,
    notices: Vec<String>,
}

impl RoleEditor<'_> {
    fn apply(&mut self, change: &RoleChange, catalog: &Catalog, settings: &SettingsSnapshot) -> Result<(), Error> {
        let (rights, format) = (self.rights, settings.format());
        match change {
            RoleChange::Setting(role, set) => self.change_setting(role, set, settings),
            RoleChange::Create(name, options) => {
                if !rights.creates_roles() {
                    return Err(permission_denied("permission denied to create role"));
                }
                if self.roles.all.contains_key(name) {
                    return Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("role \"{name}\" already exists")));
                }
                self.store_role(name, GridRole { inherits: true, ..GridRole::default() }, options, format)?;
                options.in_roles.iter().try_for_each(|role| self.set_member(role, name, Some(false)))?;
                options
                    .members
                    .iter()
                    .try_for_each(|(member, admin)| self.set_member(name, rights.name(member), Some(*admin)))
            }
            RoleChange::Alter(role, options) => {
                let name = rights.existing_role(role)?;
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
                    && options.connection_limit.is_none()
                    && flags == [None; 5];
                if !(rights.manages(&name) || (only_password && name == rights.user)) {
                    return Err(permission_denied(format!("permission denied to alter role \"{name}\"")));
                }
                if (options.superuser == Some(false)
                    || options.bypasses_row_security.is_some()
                    || options.replicates.is_some())
                    && !rights.is_superuser
                {
                    return Err(permission_denied(
                        "must be superuser to change the SUPERUSER, REPLICATION or BYPASSRLS attribute",
                    ));
                }
                self.store_role(&name, self.roles.all[&name].clone(), options, format)
            }
            RoleChange::Drop { names, if_exists } => {
                names.iter().try_for_each(|name| self.drop(name, *if_exists, catalog))
            }
            RoleChange::Membership { is_grant: grants, roles, members, admin } => {
                for (role, member) in
                    roles.iter().flat_map(|role| members.iter().map(move |member| (role, rights.name(member))))
                {
                    let had = self.roles.find(member)?.member_of.get(role).copied();
                    let new =
                        if *grants { Some(*admin || had == Some(true)) } else { had.filter(|_| *admin).map(|_| false) };
                    self.set_member(role, member, new)?;
                }
                Ok(())
            }
        }
    }

    fn change_setting(&mut self, role: &str, set: &SetDefault, current: &SettingsSnapshot) -> Result<(), Error> {
        let rights = self.rights;
        if role != rights.user && !rights.manages(role) {
            return Err(permission_denied(format!("permission denied to alter role \"{role}\"")));
        }
        let stored = &mut self.roles.all.get_mut(role).ok_or_else(|| undefined_role(role))?.settings;
        let Some(name) = &set.name else {
            stored.retain(|name, _| check_privilege(name, rights).is_err());
            return Ok(());
        };
        check_privilege(name, rights)?;
        match &set.value {
            Some(SetValue::Default) => stored.remove(name),
            Some(SetValue::Values(parts)) => stored.insert(name.clone(), current.as_default(name, parts)?),
            None => stored.insert(name.clone(), current.current_as_default(name)?),
        };
        if stored.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > SETTINGS_BYTES_MAX {
            let message = format!("the settings of a role cannot exceed {} KiB", SETTINGS_BYTES_MAX >> 10);
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("Store large values with ALTER ROLE ... IN DATABASE ... SET."));
        }
        Ok(())
    }

    fn store_role(
        &mut self,
        name: &str,
        mut role: GridRole,
        options: &RoleOptions,
        format: &FormatSettings,
    ) -> Result<(), Error> {
        if options.superuser == Some(true) && !self.rights.is_superuser {
            return Err(permission_denied("must be superuser to make superusers"));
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
                return Err(permission_denied("must be superuser to create bypassrls users"));
            }
            if self.level < Feature::Descriptors.level() {
                return Err(Error::unsupported(
                    "BYPASSRLS before the grid's upgrade is finalized",
                    "quorate-admin gridUpgrade",
                ));
            }
        }
        role.bypasses_row_security = options.bypasses_row_security.unwrap_or(role.bypasses_row_security);
        if options.replicates == Some(true) && !self.rights.is_superuser {
            return Err(permission_denied("must be superuser to create replication users"));
        }
        if self.level >= Feature::LogicalReplication.level() {
            role.replicates = options.replicates.unwrap_or(role.replicates);
        } else if options.replicates == Some(true) && !role.superuser {
            let feature = "REPLICATION before the grid's upgrade is finalized";
            return Err(Error::unsupported(feature, "quorate-admin gridUpgrade"));
        }
        if options.connection_limit.flatten().is_some() && self.level < Feature::RoleConnectionLimits.level() {
            let feature = "CONNECTION LIMIT before the grid's upgrade is finalized";
            return Err(Error::unsupported(feature, "quorate-admin gridUpgrade"));
        }
        role.connection_limit = options.connection_limit.unwrap_or(role.connection_limit);
        role.login = options.login.unwrap_or(role.login);
        role.inherits = options.inherits.unwrap_or(role.inherits);
        role.verifier = options.verifier.clone().unwrap_or(role.verifier);
        if let Some(text) = &options.valid_until {
            role.valid_until = Some(parse_timestamptz(text, format)?);
        }
        self.roles.all.insert(name.to_owned(), role);
        Ok(())
    }

    /// Adds a member with or without the `admin` option. `None` removes it.
    fn set_member(&mut self, role: &str, member: &str, admin: Option<bool>) -> Result<(), Error> {
        let is_superuser = self.roles.find(role)?.superuser;
        refuse_predefined(member)?;
        if admin.is_some() && predefined_roles::contains(role) && self.level < Feature::PredefinedRoles.level() {
            let feature = "a predefined role before the grid's upgrade is finalized";
            return Err(Error::unsupported(feature, "quorate-admin gridUpgrade"));
        }
        let has_option = || self.rights.roles.administers(&self.rights.user, role);
        if !(self.rights.is_superuser || (!is_superuser && (self.rights.manages(role) || has_option()))) {
            return Err(permission_denied(format!("must have admin option on role \"{role}\"")));
        }
        if admin.is_some() && self.roles.memberships_of(role, false).contains(member) {
            let message = format!("role \"{role}\" is a member of role \"{member}\"");
            return Err(Error::new(SqlState::INVALID_GRANT_OPERATION, message));
        }
        let member_of = &mut self.roles.all.get_mut(member).ok_or_else(|| undefined_role(member))?.member_of;
        match admin {
            Some(admin) => member_of.insert(role.to_owned(), admin),
            None => member_of.remove(role),
        };
        Ok(())
    }

    fn drop(&mut self, name: &str, if_exists: bool, catalog: &Catalog) -> Result<(), Error> {
        refuse_predefined(name)?;
        if !self.rights.manages(name) {
            return Err(permission_denied("permission denied to drop role"));
        }
        if if_exists && !self.roles.all.contains_key(name) {
            self.notices.push(format!("role \"{name}\" does not exist, skipping"));
            return Ok(());
        }
        self.roles.find(name)?;
        if [&self.rights.user, &self.rights.session_user].iter().any(|own| *own == name) {
            return Err(Error::new(SqlState::OBJECT_IN_USE, "current user cannot be dropped"));
        }
        if catalog.names_role(name) {
            return Err(has_dependents(name));
        }
        self.roles.all.remove(name);
        for role in self.roles.all.values_mut() {
            role.member_of.remove(name);
        }
        Ok(())
    }
}
