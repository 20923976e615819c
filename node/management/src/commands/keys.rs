//! Commands that record and revoke certificate keys.

use serde::{Deserialize, Serialize};

use crate::model::InstanceNumber;

/// A change of the certificate keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// An instance now uses this key.
    Used(InstanceNumber, String),
    /// An operator revokes this key.
    Revoke(String),
}
