//! A standby: a read-only database that applies the continuous backup of another, its *primary*.
//!
//! ```text
//! dbStandby ─▶ Following ── dbPromote ─▶ Promoting ─▶ primary ── dbDemote ─▶ Demoting ─▶ Following
//!                                                        │                      └─ dbPromote -force ─▶ Resuming
//!                                                        └─▶ Superseded ── dbStandby -rejoin ─▶ Rejoining ─▶ Following
//! ```
//!
//! The active manager does the work of each phase. Its progress is in the database and at the location, so the next
//! active manager resumes it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::ids::Millis;

/// The step that a standby is in. Sessions only read in all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// It applies increments, once its first copy is restored.
    Following,
    /// It applies the last increments, and becomes the primary.
    Promoting {
        /// The primary need not have been demoted.
        is_forced: bool,
    },
    /// It was the primary, and its continuous backup ships its last commits.
    Demoting,
    /// It becomes the primary again after an unfinished demotion.
    Resuming,
    /// It was the primary when a standby was promoted by force, and may have commits that the standby lacks.
    Superseded,
    /// It reverts those commits.
    Rejoining,
}

/// How far a standby is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StandbyReport {
    /// The time of the last applied backup; 0 if it is not known yet.
    pub applied_ms: Millis,
    /// The last time at which the primary is known to have had the same rows.
    pub current_ms: Millis,
    /// Why the last attempt has failed.
    pub error: Option<String>,
    /// Retries cannot succeed unless an operator acts.
    pub is_stopped: bool,
}

/// What a standby has last adopted from the description of its primary's grid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PrimaryGrid {
    /// The grid.
    pub uuid: Uuid,
    /// Its roles, each with its [`changed`](super::roles::Role::changed).
    pub roles: BTreeMap<String, u64>,
    /// Its sessions have to authenticate.
    pub is_secured: bool,
    /// The description has password verifiers.
    pub has_passwords: bool,
}
