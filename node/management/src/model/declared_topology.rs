//! The declared layout of a grid (hosts, installations and instances), and its earlier versions.
//!
//! The set of instances is derived from those that have joined, are expected or are leaving, so it cannot diverge. Only
//! the operators' additional declarations are stored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ids::Millis;

/// By name.
pub type Hosts = BTreeMap<String, Host>;

/// A machine. Empty fields were not declared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Host {
    /// Where the other instances reach it.
    pub internal_address: String,
    /// Where clients reach it.
    pub external_address: String,
    /// The data space group of the instances that are created on it.
    pub data_space_group: Option<u32>,
    /// A free-form comment.
    pub comment: String,
    /// The directories of the binaries, by name.
    pub installations: BTreeMap<String, String>,
    /// By name.
    pub instances: BTreeMap<String, DeclaredInstance>,
}

/// An instance on its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeclaredInstance {
    /// The instance holds elements.
    pub data: bool,
    /// The instance has the management role.
    pub management: bool,
    /// Its data directory.
    pub location: String,
    /// The installation that it runs from.
    pub installation: String,
}

/// A whole grid. `modelExport` writes it as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeclaredTopology {
    /// Copies of every row.
    pub k: u32,
    /// See [`Host`].
    pub hosts: Hosts,
}

/// An earlier version of the declared topology.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// From 1.
    pub number: u64,
    /// When it stopped being current.
    pub until_ms: Millis,
    /// Its content.
    #[serde(rename = "blueprint")]
    pub topology: DeclaredTopology,
}
