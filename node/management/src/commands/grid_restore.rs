//! The command that restores the roles, revocations and databases of a lost grid.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::model::Millis;
use crate::model::backup::{BackupRequest, Origin};
use crate::model::descriptor::DatabaseSettings;
use crate::model::grid_options::GridOptions;
use crate::model::roles::{Role, Secret};

/// The backup that is selected in one folder of a location.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The job that restores it.
    #[serde(rename = "wish")]
    pub request: BackupRequest,
    /// The time of its epoch.
    pub time_ms: Millis,
    /// From its manifest.
    pub origin: Origin,
}

/// The change of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GridRestore {
    /// Created unless they exist.
    pub roles: BTreeMap<String, Role>,
    /// Secures the grid; see [`crate::model::roles::Roles::seed`].
    pub seed: Option<Secret>,
    /// Keys to revoke.
    pub revoked: BTreeSet<String>,
    /// The databases to create and fill.
    pub databases: Vec<(DatabaseSettings, Source)>,
    /// Replaces the options of the grid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<GridOptions>,
}
