//! The grid's roles as a gateway knows them, and the rights that follow from them.
//!
//! Until an operator secures the grid, it is *open*: every client is a superuser under any name, unless it lowers its
//! rights with SET ROLE.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::predefined_roles::{self, READ_ALL_DATA, WRITE_ALL_DATA};
use super::{Acl, oids};
use crate::error::{Error, SqlState};
use crate::parse::Verifier;
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::roles::RoleName;

/// The name shown as the owner of an object without one, unless the session's user is shown.
const SUPERUSERS: &str = "pg_superusers";

/// A role, with PostgreSQL's attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GridRole {
    /// Never reused; 0 in a role that is yet to be created.
    pub oid: u32,
    /// SUPERUSER.
    pub superuser: bool,
    /// CREATEROLE.
    pub creates_roles: bool,
    /// CREATEDB.
    pub creates_databases: bool,
    /// BYPASSRLS.
    pub bypasses_row_security: bool,
    /// REPLICATION.
    pub replicates: bool,
    /// LOGIN.
    pub login: bool,
    /// CONNECTION LIMIT.
    pub connection_limit: Option<u32>,
    /// The settings with which its sessions begin in every database.
    pub settings: BTreeMap<String, String>,
    /// INHERIT.
    pub inherits: bool,
    /// The verifier of its password.
    pub verifier: Option<Verifier>,
    /// When the password expires, as a `timestamptz`.
    pub valid_until: Option<i64>,
    /// The roles that it is a member of, each with ADMIN OPTION or not.
    pub member_of: BTreeMap<String, bool>,
}

/// All roles at one moment.
#[derive(Clone, Default)]
pub struct Roles {
    /// Rises with every change.
    pub version: u64,
    /// By name, without the predefined ones.
    pub all: BTreeMap<String, GridRole>,
    /// A secret of the grid, once that is secured.
    pub seed: Option<Vec<u8>>,
    /// The grid's option that enforces the settings which earlier releases ignored, and makes a role's settings hold
    /// in all databases.
    pub enforces_settings: bool,
}

/// Roles that are to be created, replaced or dropped.
#[derive(Clone, Debug)]
pub struct RolesChange {
    /// The version of the roles that the change was computed from.
    pub version: u64,
    /// The new state of each role; `None` drops it.
    pub roles: BTreeMap<String, Option<GridRole>>,
    /// The user who requested the change.
    pub by: String,
}

pub fn permission_denied(message: impl Into<String>) -> Error {
    Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}

pub fn undefined_role(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
}

impl Roles {
    /// A stored or predefined role.
    pub fn get(&self, name: &str) -> Option<&GridRole> {
        self.all.get(name).or_else(|| predefined_roles::ROLES.get(name))
    }

    /// The predefined and the stored roles.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &GridRole)> {
        predefined_roles::ROLES.iter().chain(&self.all)
    }

    /// Whether a role, or one that it is a member of, has ADMIN OPTION on `role`.
    pub fn administers(&self, name: &str, role: &str) -> bool {
        let has_option = |own: &GridRole| own.member_of.get(role) == Some(&true);
        self.memberships_of(name, false).iter().any(|own| self.get(own).is_some_and(has_option))
    }

    /// Errors: 42704.
    pub fn find(&self, name: &str) -> Result<&GridRole, Error> {
        self.get(name).ok_or_else(|| undefined_role(name))
    }

    /// A role and all roles that it is a direct or indirect member of. With `inherited`, only those whose privileges it
    /// has without SET ROLE.
    pub fn memberships_of(&self, name: &str, inherited: bool) -> BTreeSet<String> {
        let (mut found, mut next) = (BTreeSet::new(), vec![name]);
        while let Some(name) = next.pop() {
            if let Some(role) = self.get(name).filter(|_| found.insert(name.to_owned()))
                && (role.inherits || !inherited)
            {
                next.extend(role.member_of.keys().map(String::as_str));
            }
        }
        found
    }
}

/// The rights of a session under one role.
pub struct Rights {
    pub roles: Arc<Roles>,
    /// The current user.
    pub user: String,
    pub session_user: String,
    pub is_superuser: bool,
    /// The roles whose privileges it has.
    pub inherited: BTreeSet<String>,
}

impl Rights {
    /// The name under which statements refer to the superusers as an owner.
    pub const SUPERUSERS: &str = SUPERUSERS;

    fn new(roles: Arc<Roles>, user: &str, session_user: &str) -> Rights {
        Rights {
            is_superuser: roles.all.get(user).is_some_and(|role| role.superuser),
            inherited: roles.memberships_of(user, true),
            user: user.to_owned(),
            session_user: session_user.to_owned(),
            roles,
        }
    }

    /// The rights of a session that has `authenticated` as the role with this OID, and has SET ROLE to `role`.
    ///
    /// # Errors
    /// 28000 if it lacks the required authentication; 42501 and 22023 for a role that it cannot assume.
    pub fn of_session(
        roles: Arc<Roles>,
        user: &str,
        authenticated: Option<u32>,
        role: Option<&str>,
    ) -> Result<Rights, Error> {
        let mut own = Rights::new(roles.clone(), user, user);
        // No client can authenticate as the first superuser, so this is an internal session.
        if (roles.seed.is_none() && authenticated.is_none()) || authenticated == Some(oids::USER) {
            own.is_superuser = true;
        } else if authenticated.is_none() || roles.all.get(user).map(|role| role.oid) != authenticated {
            let message =
                format!("this session is not authenticated as role \"{user}\", or the role has since been dropped");
            return Err(Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).with_hint("Connect again."));
        }
        own.with_role(role)
    }

    /// These rights of a session after SET ROLE. Errors: 42501, 22023.
    pub fn with_role(self, role: Option<&str>) -> Result<Rights, Error> {
        match role {
            None => Ok(self),
            Some(role) if role == self.user && !self.roles.all.contains_key(role) => Ok(self),
            Some(role) if self.roles.get(role).is_none() => {
                Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, undefined_role(role).message.clone()))
            }
            Some(role) if self.is_member_of(role) => Ok(Rights::new(self.roles, role, &self.user)),
            Some(role) => Err(permission_denied(format!("permission denied to set role \"{role}\""))),
        }
    }

    /// These rights of a session after SET SESSION AUTHORIZATION. Errors: 22023, 42501.
    pub fn with_authorization(self, user: Option<&str>) -> Result<Rights, Error> {
        let Some(user) = user.filter(|user| *user != self.user) else { return Ok(self) };
        if !self.roles.all.contains_key(user) {
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, undefined_role(user).message.clone()));
        }
        if self.is_superuser {
            Ok(Rights::new(self.roles, user, user))
        } else {
            Err(permission_denied("permission denied to set session authorization"))
        }
    }

    /// The same user's rights in another state of the roles.
    pub fn with_roles(&self, roles: Arc<Roles>) -> Rights {
        Rights { is_superuser: self.is_superuser, ..Rights::new(roles, &self.user, &self.session_user) }
    }

    /// Whether no policy applies to it.
    pub fn bypasses_row_security(&self) -> bool {
        self.is_superuser || self.roles.all.get(&self.user).is_some_and(|role| role.bypasses_row_security)
    }

    /// Whether it may use replication slots, which show all rows whatever their privileges and policies.
    pub fn replicates(&self) -> bool {
        self.is_superuser || self.roles.all.get(&self.user).is_some_and(|role| role.replicates)
    }

    /// The rights of another role, or of PUBLIC for `public`. An open grid accepts any name. Errors: 42704.
    pub fn for_role(&self, name: &str) -> Result<Rights, Error> {
        let mut other = Rights::new(self.roles.clone(), name, &self.session_user);
        if name != "public" && self.roles.get(name).is_none() {
            other.is_superuser = self.roles.seed.is_none() || name == SUPERUSERS;
            return if other.is_superuser { Ok(other) } else { Err(undefined_role(name)) };
        }
        Ok(other)
    }

    pub(crate) fn is_member_of(&self, role: &str) -> bool {
        self.is_superuser || self.roles.memberships_of(&self.user, false).contains(role)
    }

    pub fn creates_roles(&self) -> bool {
        self.is_superuser || self.roles.all.get(&self.user).is_some_and(|role| role.creates_roles)
    }

    pub fn creates_databases(&self) -> bool {
        self.is_superuser || self.roles.all.get(&self.user).is_some_and(|role| role.creates_databases)
    }

    /// Whether its attributes allow it to alter another role, or to change that role's members.
    pub fn manages(&self, role: &str) -> bool {
        // Otherwise CREATEROLE would lead to a superuser's rights, or to the data of all roles.
        let is_privileged =
            |name: &String| self.roles.all.get(name).is_none_or(|role| role.superuser || role.replicates);
        self.is_superuser || (self.creates_roles() && !self.roles.memberships_of(role, false).iter().any(is_privileged))
    }

    pub fn owns(&self, acl: &Acl) -> bool {
        self.is_superuser || acl.owner.as_ref().is_some_and(|owner| self.inherited.contains(owner))
    }

    /// Whether it has any of these privileges on the whole, or on a column whose id `counts`.
    pub fn has(&self, acl: &Acl, privileges: Privileges, counts: impl Fn(usize) -> bool) -> bool {
        let writes = Privileges::INSERT | Privileges::UPDATE | Privileges::DELETE;
        self.is_superuser
            || (self.owns(acl) && !privileges.without(acl.withheld).is_empty())
            || (privileges.has_any(Privileges::SELECT) && self.inherited.contains(READ_ALL_DATA))
            || (privileges.has_any(writes) && self.inherited.contains(WRITE_ALL_DATA))
            || acl.grants.iter().any(|granted| {
                granted.privileges.has_any(privileges)
                    && granted.column.is_none_or(&counts)
                    && granted.grantee.as_ref().is_none_or(|to| self.inherited.contains(to))
            })
    }

    /// Whether it may grant any of these privileges on the whole, or on a column whose id `counts`.
    pub fn may_grant(&self, acl: &Acl, privileges: Privileges, counts: impl Fn(usize) -> bool) -> bool {
        self.owns(acl)
            || acl.grants.iter().any(|granted| {
                granted.grantable.has_any(privileges)
                    && granted.column.is_none_or(&counts)
                    && granted.grantee.as_ref().is_some_and(|to| self.inherited.contains(to))
            })
    }

    /// Whether it may run ANALYZE, REINDEX, CLUSTER and REFRESH on a relation.
    pub fn maintains(&self, acl: &Acl) -> bool {
        self.owns(acl) || self.has(acl, Privileges::MAINTAIN, |_| false)
    }

    /// Whether it has any of these privileges on a schema.
    pub fn has_on_schema(&self, acl: &Acl, privileges: Privileges) -> bool {
        let uses_all = || self.inherited.contains(READ_ALL_DATA) || self.inherited.contains(WRITE_ALL_DATA);
        self.has(acl, privileges, |_| false) || (privileges.has_any(Privileges::USAGE) && uses_all())
    }

    /// 42501 unless it has any of these privileges on the whole of an object.
    pub fn require(&self, acl: &Acl, privileges: Privileges, kind: ObjectKind, name: &str) -> Result<(), Error> {
        let has = match kind {
            ObjectKind::Schema => self.has_on_schema(acl, privileges),
            _ => self.has(acl, privileges, |_| false),
        };
        if has { Ok(()) } else { Err(Rights::permission_error(kind, name)) }
    }

    pub fn permission_error(kind: ObjectKind, name: &str) -> Error {
        permission_denied(format!("permission denied for {} {name}", kind.word()))
    }

    /// 42501 unless it [maintains](Rights::maintains) a relation.
    pub fn require_maintainer(&self, acl: &Acl, kind: &str, name: &str) -> Result<(), Error> {
        if self.maintains(acl) { Ok(()) } else { self.require_owner(acl, kind, name) }
    }

    /// 42501 unless it owns an object.
    pub fn require_owner(&self, acl: &Acl, kind: &str, name: &str) -> Result<(), Error> {
        if self.owns(acl) { Ok(()) } else { Err(permission_denied(format!("must be owner of {kind} {name}"))) }
    }

    /// The name shown for objects without an owner, and for the OID of PostgreSQL's first superuser.
    pub fn first_superuser(&self) -> &str {
        let is_anybody = self.roles.seed.is_none() && !self.roles.all.contains_key(&self.session_user);
        if is_anybody { &self.session_user } else { SUPERUSERS }
    }

    /// OID and name of an owner; that of the first superuser for one that is no role here.
    pub fn displayed_owner(&self, owner: Option<&str>) -> (u32, &str) {
        let role = owner.and_then(|owner| {
            self.roles.all.get_key_value(owner).or_else(|| predefined_roles::ROLES.get_key_value(owner))
        });
        role.map_or((oids::USER, self.first_superuser()), |(name, role)| (role.oid, name))
    }

    pub fn name_of(&self, oid: u32) -> Option<&str> {
        let role = self.roles.iter().find(|(_, role)| role.oid == oid).map(|(name, _)| name.as_str());
        let role = role.or((oid == oids::DATABASE_OWNER).then_some(oids::DATABASE_OWNER_NAME));
        role.or((oid == oids::USER).then(|| self.first_superuser()))
    }

    pub fn name<'a>(&'a self, role: &'a RoleName) -> &'a str {
        match role {
            RoleName::Named(name) => name,
            RoleName::Current => &self.user,
            RoleName::Session => &self.session_user,
            RoleName::Public => "public",
        }
    }

    /// A role that exists. Errors: 42704.
    pub fn existing_role(&self, role: &RoleName) -> Result<String, Error> {
        self.roles.find(self.name(role)).map(|_| self.name(role).to_owned())
    }

    /// As [`Rights::existing_role`], for a new owner, which must be a role that this one can assume. Errors: 42704,
    /// 42501.
    pub fn as_owner(&self, role: &RoleName) -> Result<Option<String>, Error> {
        let name = self.name(role);
        let owner =
            (name != self.first_superuser() && name != SUPERUSERS).then(|| self.existing_role(role)).transpose()?;
        if self.is_member_of(name) {
            Ok(owner)
        } else {
            Err(permission_denied(format!("must be member of role \"{name}\"")))
        }
    }
}
