//! The declared layout of a grid (hosts, installations and instances), and its earlier versions.
//!
//! The set of instances is derived from those that have joined, are expected or are leaving, so it cannot diverge. Only
//! the operators' additional declarations are stored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ids::Millis;

/// By name.
pub type Hosts = BTreeMap<String, Host>;

/// A machine. What is empty was not said.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Host {
    /// Where the other instances reach it.
    pub internal_address: String,
    /// Where clients do.
    pub external_address: String,
    /// That of the instances which are created on it.
    pub data_space_group: Option<u32>,
    /// For people.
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
    /// It holds elements.
    pub data: bool,
    /// It manages.
    pub management: bool,
    /// Its data directory.
    pub location: String,
    /// Which it is run from.
    pub installation: String,
}

/// A whole grid; as JSON, what `modelExport` writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeclaredTopology {
    /// Copies of every row.
    pub k: u32,
    /// See [`Host`].
    pub hosts: Hosts,
}

/// One that was current.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// From 1.
    pub number: u64,
    /// Until when.
    pub until_ms: Millis,
    /// Its content.
    #[serde(rename = "blueprint")]
    pub topology: DeclaredTopology,
}
