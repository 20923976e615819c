//! The errors of commands that change the management group.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::model::generation::GENERATIONS_MAX;
use crate::model::managers::MANAGERS_MAX;

/// Why the management group is not changed. Instances are named as `host.instance`.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ManagerError {
    /// Another manager would only slow the group down.
    #[error("Cannot add a management instance: the grid already has {MANAGERS_MAX} or more")]
    TooMany,
    /// Another membership is changing.
    #[error("Instance {0} is still joining or leaving the management instances")]
    #[serde(rename = "under_way")]
    InProgress(String),
    /// The instance is down.
    #[error("Instance {0} is down")]
    Down(String),
    /// The remaining members would have no majority.
    #[error("Without {0} no majority of the management instances would be up")]
    Needed(String),
    /// Only standbys can leave.
    #[error("Instance {0} is the active management instance")]
    Active(String),
    /// Only standbys can become active.
    #[error("Instance {0} is not a standby management instance")]
    NoStandby(String),
    /// The current generation is still alive, so no new one may begin. Contains the evidence.
    #[error("Management does not need recovery: {0}")]
    NotLost(String),
    /// A new generation must be forced. Contains a description of the possible loss.
    #[error("Nothing was changed without -force. {0}")]
    Unforced(String),
    /// Generation numbers are exhausted.
    #[error("Management has already been recovered by force {GENERATIONS_MAX} times, which is the limit")]
    #[serde(rename = "last_era")]
    LastGeneration,
}

impl ManagerError {
    pub(crate) fn number(&self) -> u32 {
        match self {
            Self::TooMany => 33,
            Self::InProgress(_) => 34,
            Self::Down(_) => 35,
            Self::Needed(_) => 36,
            Self::Active(_) => 37,
            Self::NoStandby(_) => 38,
            Self::NotLost(_) => 39,
            Self::Unforced(_) => 40,
            Self::LastGeneration => 41,
        }
    }

    pub(crate) fn hint(&self) -> String {
        match self {
            Self::TooMany => "Remove one first: quorate-admin mgmtStandbyStop INSTANCE".to_owned(),
            Self::InProgress(name) => {
                format!("Wait for that to finish, or remove it: quorate-admin mgmtStandbyStop {name}")
            }
            Self::Down(_) => {
                "Start it, or choose another instance. List the instances: quorate-admin gridDisplay".to_owned()
            }
            Self::Needed(_) => {
                "First start or remove the management instances that are down: quorate-admin mgmtExamine".to_owned()
            }
            Self::Active(_) => {
                "Name a standby, or make another one active first: quorate-admin mgmtActiveSwitch INSTANCE".to_owned()
            }
            Self::NoStandby(name) => format!("Make it one: quorate-admin mgmtStandbyStart {name}"),
            Self::NotLost(_) => {
                "To move the active role, use mgmtActiveSwitch. See what is needed: quorate-admin mgmtExamine"
                    .to_owned()
            }
            Self::Unforced(_) => {
                "Start every instance that you can. If the majority is permanently lost, repeat the command with -force"
                    .to_owned()
            }
            Self::LastGeneration => "Bring the management instances back, or copy the rows into a new grid".to_owned(),
        }
    }
}
