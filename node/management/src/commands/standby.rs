//! Commands that create standby databases and change their roles.

use serde::{Deserialize, Serialize};

use super::backup;
use crate::model::Millis;
use crate::model::backup::BackupRequest;
use crate::model::descriptor::GridDescriptor;
use crate::model::standby::StandbyReport;

/// The first four come from an operator. The others come from the active manager, and count only if their `serial` is
/// still the [standby's](crate::model::backup::Standby::serial).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Creates a standby.
    Create {
        /// The [`backup::Change::Create`] that makes its first copy.
        restore: Box<backup::Change>,
        /// See [`Standby::request`](crate::model::backup::Standby::request).
        request: BackupRequest,
        /// See [`Backups::identity`](crate::model::backup::Backups::identity).
        identity: String,
    },
    /// Makes a primary a standby.
    Demote {
        /// Selects among its continuous backups.
        location: Option<String>,
    },
    /// Makes a standby the primary.
    Promote {
        /// The primary need not have been demoted.
        is_forced: bool,
    },
    /// Makes a superseded primary a standby.
    Rejoin,
    /// A backup job has found that a standby was promoted.
    Superseded {
        /// The job.
        run: u64,
    },
    /// Records the standby's progress.
    Report {
        /// Its phase.
        serial: u64,
        /// The progress.
        report: StandbyReport,
    },
    /// Takes over the roles and options of the primary.
    Adopt {
        /// Its phase.
        serial: u64,
        /// The description at the location.
        description: Box<GridDescriptor>,
    },
    /// A former primary has become a standby.
    Joined {
        /// Its phase.
        serial: u64,
        /// The roles that it has shipped. Each is dropped if the new primary lacks it.
        roles: Vec<String>,
    },
    /// A promotion was given up before it changed anything.
    PromotionFailed {
        /// Its phase.
        serial: u64,
        /// The reason.
        why: String,
    },
    /// The database accepts writes.
    Promoted {
        /// Its phase.
        serial: u64,
        /// Its new lineage, and the time of the last applied backup. `None` after an unfinished demotion.
        continues: Option<(u16, Millis)>,
    },
}
