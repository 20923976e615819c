//! Commands that change SQL roles, and the errors for roles and keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::model::roles::{ROLES_MAX, Role, Secret};

/// A change of the roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Creates, replaces or drops roles.
    Replace {
        /// The [`Roles::version`](crate::model::roles::Roles::version) that this was computed from.
        version: u64,
        /// The new definition of each role; `None` drops it.
        roles: BTreeMap<String, Option<Role>>,
        /// The requesting user, for the events.
        by: String,
    },
    /// Requires authentication from now on, and makes this role a superuser with this password.
    Secure {
        /// Its name.
        superuser: String,
        /// See [`Role::verifier`].
        verifier: Secret,
        /// Becomes [`Roles::seed`](crate::model::roles::Roles::seed), if there is none.
        seed: Secret,
    },
}

/// Why roles or keys are not changed.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessError {
    /// The roles have changed since they were read.
    #[error("The roles were changed concurrently")]
    Outdated,
    /// There would be more than [`ROLES_MAX`].
    #[error("A grid has at most {ROLES_MAX} roles")]
    TooMany,
    /// Revoking the key would lock out an instance.
    #[error("Instance {0} uses this key: give it a new certificate first, or delete it")]
    KeyInUse(String),
}

impl AccessError {
    pub(crate) fn number(&self) -> u32 {
        match self {
            AccessError::Outdated => 70,
            AccessError::TooMany => 71,
            AccessError::KeyInUse(_) => 73,
        }
    }
}
