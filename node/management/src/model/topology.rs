//! The desired topology: the instances that are to join or leave, and a new k.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use super::declared_topology;
use super::ids::{ElementNumber, InstanceNumber};
use super::instance::InstanceSpec;

/// Instances that are to come and to go, and another k.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredTopology {
    /// By `host.instance`, with what is assumed of them until they say it themselves.
    pub expected: BTreeMap<String, InstanceSpec>,
    /// Their elements and memberships go to others.
    pub leaving: BTreeSet<InstanceNumber>,
    /// Copies of every row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub k: Option<u32>,
    /// All that is to be declared of hosts, if that changes. Only in the draft.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hosts: Option<declared_topology::Hosts>,
}

/// The topology as the model records it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Topology {
    /// Not applied yet.
    pub draft: DesiredTopology,
    /// Being carried out.
    pub wanted: DesiredTopology,
    /// Leaving instances that are to end.
    pub released: BTreeSet<InstanceNumber>,
    /// Deleted instances, with their names.
    pub departed: BTreeMap<InstanceNumber, String>,
    /// How many managers there were before some began to leave; 0 when none did.
    pub managers: usize,
    /// Elements and leaders are being spread evenly.
    pub balancing: bool,
    /// Elements that were told to lead since that was last done: as preferred leaders they do not follow the load.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub pinned: BTreeSet<ElementNumber>,
    /// Nothing is begun, and no copy is sent.
    pub paused: bool,
    /// The most bytes a second of a copy that moves an element; 0: any.
    pub bandwidth: u64,
    /// The hosts that operators have declared.
    pub hosts: declared_topology::Hosts,
    /// The last ones before the current one, the oldest first.
    pub versions: VecDeque<declared_topology::Version>,
}

impl Topology {
    pub(crate) fn is_untouched(&self) -> bool {
        *self == Self::default()
    }

    /// Whether an instance must not run any more.
    #[must_use]
    pub fn must_stop(&self, instance: InstanceNumber) -> bool {
        self.released.contains(&instance) || self.departed.contains_key(&instance)
    }
}
