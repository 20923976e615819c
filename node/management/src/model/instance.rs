//! The record of an instance: its name, addresses, roles and liveness.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::ids::{InstanceNumber, Millis};

/// The properties that an instance declares when it registers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceSpec {
    /// Name of the machine; copies of one replica set are placed on different ones.
    pub host: String,
    /// Name of the instance on its host.
    pub name: String,
    /// Generated with the data directory. Distinguishes a returning instance from another one that took its name.
    pub identity: Uuid,
    /// Where SQL clients reach it, `host:port`.
    pub sql_address: String,
    /// Where operators and the other instances reach it, `host:port`.
    pub peer_address: String,
    /// The data space group that its configuration requests, from 1; `None` lets the grid choose.
    pub data_space_group: Option<u32>,
    /// Holds elements.
    pub data: bool,
    /// Has the management role. A grid's initial instances with this role manage from the start;
    /// [`Model::memberships`](crate::model::Model::memberships) lists the current managers.
    pub management: bool,
    /// Counts as a machine of its own although others share its host.
    pub single_host: bool,
}

/// One server process, known to the grid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// Number.
    pub number: InstanceNumber,
    /// Its declared properties.
    #[serde(flatten)]
    pub spec: InstanceSpec,
    /// The data space group, from 1; 0 when it holds no data. Above k only if it was configured for another k.
    pub group: u32,
    /// The newest known incarnation, which counts its starts; 0 before the first.
    pub incarnation: u64,
    /// The random number of that start, which distinguishes it from a start on a copy of the data directory. Recorded
    /// from feature level 2 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<u64>,
    /// Whether it runs, as the management group knows it.
    pub up: bool,
    /// When `up` changed.
    pub since_ms: Millis,
    /// Why it is down; empty when it is up.
    pub message: String,
    /// The instance is up, and its disk is down to the reserve; recorded from feature level 2 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "is_short_of_room")]
    pub is_low_on_disk: bool,
    /// Where its supervisor is reached, `host:port`; recorded from feature level 2 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supervisor: Option<String>,
}

impl Instance {
    /// Whether both may hold copies of the same rows: they are on different machines and, if both have a configured
    /// data space group, in different groups.
    pub(crate) fn is_apart_from(&self, other: &Self) -> bool {
        let grouped = self.spec.data_space_group.is_some() && self.spec.data_space_group == other.spec.data_space_group;
        self.number != other.number && !self.spec.shares_machine(&other.spec) && !grouped
    }

    /// `host.instance`, as operators name it.
    #[must_use]
    pub fn full_name(&self) -> String {
        format!("{}.{}", self.spec.host, self.spec.name)
    }
}

/// The host name and addresses of an instance, which may change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// Name of the machine.
    pub host: String,
    /// Where SQL clients reach it.
    pub sql_address: String,
    /// Where operators and the other instances reach it.
    pub peer_address: String,
}

impl InstanceSpec {
    /// Where the instance is.
    #[must_use]
    pub fn location(&self) -> Location {
        Location {
            host: self.host.clone(),
            sql_address: self.sql_address.clone(),
            peer_address: self.peer_address.clone(),
        }
    }

    /// The same instance elsewhere.
    #[must_use]
    pub fn at(&self, location: &Location) -> Self {
        let Location { host, sql_address, peer_address } = location.clone();
        Self { host, sql_address, peer_address, ..self.clone() }
    }

    /// Whether the loss of one machine would take both.
    pub(crate) fn shares_machine(&self, other: &Self) -> bool {
        self.host == other.host && !(self.single_host && other.single_host)
    }
}
