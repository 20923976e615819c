//! Which keys of certificates count no more, although their authority is trusted: those of instances that have left, and those that were revoked.
//!
//! Only refusals are recorded, never permissions: an instance that is behind with its orders keeps no member out.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::ids::InstanceNumber;

/// Keys, by their fingerprints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Keys {
    /// Those that each instance has used, the newest last; also after it has left.
    pub(crate) used: BTreeMap<InstanceNumber, Vec<String>>,
    pub(crate) revoked: BTreeSet<String>,
}

/// How a caller has shown who it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Proof {
    /// By the certificate of this key.
    Key(String),
    /// By the password of a role, at this [version](crate::roles::Roles::version) of the roles.
    Password(String, u64),
}

impl Keys {
    pub(crate) fn is_empty(&self) -> bool {
        self.used.is_empty() && self.revoked.is_empty()
    }

    pub(crate) fn present(&self, instance: InstanceNumber) -> Option<&str> {
        self.used.get(&instance)?.last().map(String::as_str)
    }
}
