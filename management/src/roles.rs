//! The roles of SQL, which belong to the grid, and whether sessions have to prove theirs.
//!
//! What a role may do to another is for SQL to decide: it works a change out from the roles that it knows, and the change is made only if those are still
//! the newest. Privileges are no matter of the grid; they lie in each database.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::apply::NAME_BYTES_MAX;
use crate::command::{Refused, Reply};
use crate::era::ERAS_LEVEL;
use crate::model::{Millis, Model};
use crate::upgrade::require;

/// Roles of a grid: all travel with every instance's orders.
pub const ROLES_MAX: usize = 1000;
/// The OID of the first role, as in PostgreSQL.
const FIRST_OID: u32 = 16_384;

/// A text that no log shows.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// A role; the fields are PostgreSQL's attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Role {
    /// Never given twice; whoever proposes a role leaves it to the model.
    pub oid: u32,
    /// Above every [`Roles::version`] from before its last change, and at most the one after; left to the model too.
    pub changed: u64,
    /// SUPERUSER.
    pub superuser: bool,
    /// CREATEROLE.
    pub creates_roles: bool,
    /// CREATEDB; recorded from feature level 3 on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub creates_databases: bool,
    /// BYPASSRLS; recorded from feature level 3 on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bypasses_row_security: bool,
    /// LOGIN.
    pub login: bool,
    /// INHERIT.
    pub inherits: bool,
    /// What its password is checked by: `SCRAM-SHA-256$…`.
    pub verifier: Option<Secret>,
    /// When that ends, in microseconds since 2000-01-01 UTC.
    pub valid_until: Option<i64>,
    /// The roles that it is a member of, each with ADMIN OPTION or not.
    pub member_of: BTreeMap<String, bool>,
}

/// The feature level from which all instances know [`Roles::local_console_login`].
const LOCAL_CONSOLE_LOGIN_LEVEL: u32 = 3;

/// All roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Roles {
    /// The sequence of the model at their last change.
    pub version: u64,
    /// By name.
    pub all: BTreeMap<String, Role>,
    /// How many there ever were.
    made: u32,
    /// Once the grid is secured: random, so that all instances can make up the same salt for a role that does not exist.
    pub seed: Option<Secret>,
    /// The console asks for a password on localhost too. Set in grids that are first secured at level 3 or later.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub local_console_login: bool,
}

/// A change of the roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Makes or replaces roles, and drops those without one.
    Replace {
        /// The [`Roles::version`] that this was worked out from.
        version: u64,
        /// What becomes of each.
        roles: BTreeMap<String, Option<Role>>,
        /// The user who wants it, for the events.
        by: String,
    },
    /// Sessions have to prove their roles from now on; this one is a superuser with this password.
    Secure {
        /// Its name.
        superuser: String,
        /// See [`Role::verifier`].
        verifier: Secret,
        /// Becomes [`Roles::seed`], if there is none.
        seed: Secret,
    },
}

/// Why roles or keys are not changed.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Objection {
    /// They have changed since they were looked at.
    #[error("The roles were changed concurrently")]
    Outdated,
    /// There would be more than [`ROLES_MAX`].
    #[error("A grid has at most {ROLES_MAX} roles")]
    TooMany,
    /// It would be cut off.
    #[error("Instance {0} uses this key: give it a new certificate first, or delete it")]
    KeyInUse(String),
}

impl Objection {
    pub(crate) fn number(&self) -> u32 {
        match self {
            Objection::Outdated => 70,
            Objection::TooMany => 71,
            Objection::KeyInUse(_) => 73,
        }
    }
}

impl Roles {
    pub(crate) fn is_untouched(&self) -> bool {
        self.version == 0
    }

    fn put(&mut self, name: &str, role: Role) {
        let oid = self.all.get(name).map(|known| known.oid).unwrap_or_else(|| {
            self.made += 1;
            FIRST_OID + self.made - 1
        });
        self.all.insert(name.to_owned(), Role { oid, changed: self.version + 1, ..role });
    }
}

impl Model {
    pub(crate) fn change_roles(&mut self, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require("A role", ERAS_LEVEL, self.level)?;
        let mut roles = self.roles.clone();
        let text = match change {
            Change::Replace { version, .. } if *version != roles.version => return Err(Objection::Outdated.into()),
            Change::Replace { roles: changed, by, .. } => {
                for (name, role) in changed {
                    match role {
                        Some(role) => roles.put(name, role.clone()),
                        None => drop(roles.all.remove(name)),
                    }
                }
                format!("roles {:?} changed by {by:?}", Vec::from_iter(changed.keys().take(10)))
            }
            Change::Secure { superuser, verifier, seed } => {
                let is_reserved = superuser.starts_with("pg_") || ["public", "none"].contains(&&**superuser);
                if is_reserved || !(1..=NAME_BYTES_MAX).contains(&superuser.len()) {
                    let why = format!("it must have 1 to {NAME_BYTES_MAX} bytes and must not be reserved");
                    return Err(Refused::WrongName { what: "Role".to_owned(), name: superuser.clone(), why });
                }
                let known = roles.all.get(superuser).cloned().unwrap_or(Role { inherits: true, ..Role::default() });
                let verifier = Some(verifier.clone());
                roles.put(superuser, Role { superuser: true, login: true, verifier, valid_until: None, ..known });
                roles.local_console_login |= roles.seed.is_none() && self.level >= LOCAL_CONSOLE_LOGIN_LEVEL;
                roles.seed.get_or_insert_with(|| seed.clone());
                format!("password authentication is required; superuser {superuser:?} has a new password")
            }
        };
        // An operator can always get in.
        if roles.all.len() > ROLES_MAX.max(self.roles.all.len()) && matches!(change, Change::Replace { .. }) {
            return Err(Objection::TooMany.into());
        }
        let reply = self.changed(at, text);
        self.roles = Roles { version: self.sequence, ..roles };
        Ok(reply)
    }
}
