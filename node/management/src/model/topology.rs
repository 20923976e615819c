//! The desired topology: the instances that are to join or leave, and a new k.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use super::declared_topology;
use super::ids::{ElementNumber, InstanceNumber};
use super::instance::InstanceSpec;

/// The instances to add and remove, and a new k.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredTopology {
    /// The instances to add, by `host.instance`, with their assumed properties until they register.
    pub expected: BTreeMap<String, InstanceSpec>,
    /// The instances to remove. Their elements and memberships move to others.
    pub leaving: BTreeSet<InstanceNumber>,
    /// Copies of every row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub k: Option<u32>,
    /// The complete new declaration of hosts, if it changes. Only in the draft.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hosts: Option<declared_topology::Hosts>,
}

/// The topology as the model records it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Topology {
    /// Not applied yet.
    pub draft: DesiredTopology,
    /// The applied changes that are in progress.
    pub wanted: DesiredTopology,
    /// Leaving instances that must now stop.
    pub released: BTreeSet<InstanceNumber>,
    /// The last incarnation of each instance that was stopped on purpose. Recorded from feature level 5 on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stopped: BTreeMap<InstanceNumber, u64>,
    /// Deleted instances, with their names.
    pub departed: BTreeMap<InstanceNumber, String>,
    /// How many managers there were before some began to leave; 0 when none did.
    pub managers: usize,
    /// Elements and leaders are being spread evenly.
    pub balancing: bool,
    /// Elements that an operator has made preferred leaders since the last balancing. Their leadership does not follow
    /// the load.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub pinned: BTreeSet<ElementNumber>,
    /// No move is started, and no copy is sent.
    pub paused: bool,
    /// The limit on copying a moved element, in bytes per second; 0 is unlimited.
    pub bandwidth: u64,
    /// The hosts that operators have declared.
    pub hosts: declared_topology::Hosts,
    /// The most recent earlier versions, oldest first.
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
