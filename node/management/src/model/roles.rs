//! SQL roles, which belong to the grid, and whether sessions must authenticate.
//!
//! The SQL layer checks privileges and computes a change from one version of the roles. The change applies only if that
//! version is still current. Privileges are stored in each database.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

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
    /// REPLICATION; recorded from feature level 4 on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replicates: bool,
    /// LOGIN.
    pub login: bool,
    /// INHERIT.
    pub inherits: bool,
    /// The password verifier: `SCRAM-SHA-256$…`.
    pub verifier: Option<Secret>,
    /// When that ends, in microseconds since 2000-01-01 UTC.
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
    /// How many there ever were.
    #[serde(rename = "made")]
    pub(crate) created_count: u32,
    /// Once the grid is secured: random, so that all instances can make up the same salt for a role that does not
    /// exist.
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
