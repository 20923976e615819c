//! Certificate keys that are refused although their CA is trusted: revoked ones, and those of deleted instances.
//!
//! This is a deny list, so an instance with an outdated copy never locks out a member.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::ids::InstanceNumber;

/// Keys, by their fingerprints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Keys {
    /// The keys that each instance has used, the newest last; also after it has left.
    pub(crate) used: BTreeMap<InstanceNumber, Vec<String>>,
    pub(crate) revoked: BTreeSet<String>,
}

/// The credential that authenticated a caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Credential {
    /// The certificate with this key.
    Key(String),
    /// The password of a role, at this version of the roles.
    Password(String, u64),
}

impl Keys {
    pub(crate) fn is_empty(&self) -> bool {
        self.used.is_empty() && self.revoked.is_empty()
    }

    pub(crate) fn current_key(&self, instance: InstanceNumber) -> Option<&str> {
        self.used.get(&instance)?.last().map(String::as_str)
    }
}
