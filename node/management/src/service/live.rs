//! The active manager's current observations, which are not replicated.

use std::collections::{BTreeMap, BTreeSet};

use quorate_levels::FeatureLevel;

use crate::model::{DatabaseNumber, ElementNumber, InstanceNumber, Millis, SetId};

/// Why an instance counts as gone although its process is there.
pub const SILENT: &str = "the instance does not answer";

/// The current observations of the responding instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveView {
    /// Its clock.
    pub now_ms: Millis,
    /// The instance that decides for the management group, if one is known.
    pub active: Option<InstanceNumber>,
    /// Instances that do not answer.
    pub unreachable: BTreeMap<InstanceNumber, Unreachable>,
    /// Leaders, as their elements claim to be; by database and set.
    pub leaders: BTreeMap<(DatabaseNumber, SetId), ElementNumber>,
    /// Progress of elements, such as how much of a log is still to be caught up.
    pub notes: BTreeMap<ElementNumber, String>,
    /// Sessions of each database that has any, on all instances that answer.
    pub sessions: BTreeMap<String, u32>,
    /// The newest state that every instance that is up has heard of, and acts on.
    pub heard_sequence: u64,
    /// The newest feature level that each instance's binary knows, as far as it has said.
    pub levels: BTreeMap<InstanceNumber, FeatureLevel>,
    /// Instances that answer, and say that their disk does not.
    pub hanging_disks: BTreeSet<InstanceNumber>,
    /// Pairs of instances between which large packets are lost, the lower number first.
    pub lossy_links: BTreeSet<(InstanceNumber, InstanceNumber)>,
    /// Instances that keep stalling for longer than the election timeout.
    pub starved: BTreeSet<InstanceNumber>,
    /// Copies that lack entries which their witness has not kept.
    pub outrun: BTreeSet<ElementNumber>,
    /// Databases at durability 0, each with an instance whose last attempt at an epoch has failed.
    pub failed_epochs: BTreeSet<(DatabaseNumber, InstanceNumber)>,
    /// When the certificates of instances end, and what else these say of them.
    pub certificates: BTreeMap<InstanceNumber, (Millis, Vec<String>)>,
}

impl LiveView {
    /// Whether an instance loses large packets with several others, so that its own host is the likely cause.
    #[must_use]
    pub fn is_impaired(&self, instance: InstanceNumber) -> bool {
        self.lossy_links.iter().filter(|(one, other)| [*one, *other].contains(&instance)).count() > 1
    }
}

/// An instance that does not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreachable {
    /// How it shows, for people.
    pub reason: String,
    /// When it was noticed; 0 when nobody knows.
    pub since_ms: Millis,
}
