//! Commands that record and revoke certificate keys.

use serde::{Deserialize, Serialize};

use crate::model::InstanceNumber;

/// A change of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// An instance uses this one now.
    Used(InstanceNumber, String),
    /// An operator wants it refused.
    Revoke(String),
}
