//! SQL roles, which belong to the grid, and whether sessions must authenticate.
//!
//! The SQL layer checks privileges and computes a change from one version of the roles. The change applies only if that
//! version is still current. Privileges are stored in each database.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The limit on roles in a grid. All of them are sent with every instance's desired state.
pub const ROLES_MAX: usize = 1000;

/// The OID of the first role, as in PostgreSQL.
const FIRST_OID: u32 = 16_384;

/// A string that is never logged.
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
    /// Never reused. Assigned by the model, not by the proposer.
    pub oid: u32,
    /// Higher than every [`Roles::version`] before the role's last change, and at most the version after it. Also
    /// assigned by the model.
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
    /// REPLICATION; recorded from feature level 4 on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replicates: bool,
    /// LOGIN.
    pub login: bool,
    /// CONNECTION LIMIT; recorded from feature level 5 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection_limit: Option<u32>,
    /// The settings of ALTER ROLE … SET for all databases; recorded from feature level 5 on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// INHERIT.
    pub inherits: bool,
    /// The password verifier: `SCRAM-SHA-256$…`.
    pub verifier: Option<Secret>,
    /// When the password expires, in microseconds since 2000-01-01 UTC.
    pub valid_until: Option<i64>,
    /// The roles that it is a member of, each with ADMIN OPTION or not.
    pub member_of: BTreeMap<String, bool>,
}

/// All roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Roles {
    /// The sequence of the model at their last change.
    pub version: u64,
    /// By name.
    pub all: BTreeMap<String, Role>,
    /// The number of roles ever created.
    #[serde(rename = "made")]
    pub(crate) created_count: u32,
    /// Set once the grid is secured. A random value from which all instances derive the same mock salt for a
    /// nonexistent role.
    pub seed: Option<Secret>,
    /// The console asks for a password on localhost too. Set in grids that are first secured at level 3 or later.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub local_console_login: bool,
}

impl Roles {
    pub(crate) fn is_untouched(&self) -> bool {
        self.version == 0
    }

    pub(crate) fn put(&mut self, name: &str, role: Role) {
        let oid = self.all.get(name).map(|known| known.oid).unwrap_or_else(|| {
            self.created_count += 1;
            FIRST_OID + self.created_count - 1
        });
        self.all.insert(name.to_owned(), Role { oid, changed: self.version + 1, ..role });
    }
}
