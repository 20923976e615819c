//! The active manager's current observations, which are not replicated.

use std::collections::{BTreeMap, BTreeSet};

use quorate_levels::FeatureLevel;

use crate::model::standby::StandbyReport;
use crate::model::{DatabaseNumber, ElementNumber, InstanceNumber, Millis, SetId};

/// The reason shown for an instance whose process exists but does not respond.
pub const SILENT: &str = "the instance does not answer";

/// The current observations of the responding instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveView {
    /// Its clock.
    pub now_ms: Millis,
    /// The active manager, if one is known.
    pub active: Option<InstanceNumber>,
    /// Instances that do not answer.
    pub unreachable: BTreeMap<InstanceNumber, Unreachable>,
    /// Leaders, as their elements claim to be; by database and set.
    pub leaders: BTreeMap<(DatabaseNumber, SetId), ElementNumber>,
    /// Progress of elements, such as how much of a log is still to be caught up.
    pub notes: BTreeMap<ElementNumber, String>,
    /// Sessions of each database that has any, on all instances that answer.
    pub sessions: BTreeMap<String, u32>,
    /// The newest sequence that every running instance has received and acts on.
    pub acknowledged_sequence: u64,
    /// The newest feature level that each instance's binary supports, if it has reported one.
    pub levels: BTreeMap<InstanceNumber, FeatureLevel>,
    /// Instances that respond, and report that their disk hangs.
    pub hanging_disks: BTreeSet<InstanceNumber>,
    /// Instances whose every recent log write was slow.
    pub slow_disks: BTreeSet<InstanceNumber>,
    /// Pairs of instances between which large packets are lost, the lower number first.
    pub lossy_links: BTreeSet<(InstanceNumber, InstanceNumber)>,
    /// Instances that keep stalling for longer than the election timeout.
    pub starved: BTreeSet<InstanceNumber>,
    /// The instances whose connections to several others are slow, or keep stalling.
    pub poor_links: BTreeSet<InstanceNumber>,
    /// The instances whose configuration creates a grid without asking another instance.
    pub bootstrap_alone: BTreeSet<InstanceNumber>,
    /// The warnings of instances that cannot write their bootstrap mark.
    pub mark_warnings: BTreeMap<InstanceNumber, String>,
    /// Copies that lack entries which a witness or a damaged copy has not kept, each with the instance of that element.
    pub behind_logs: BTreeSet<(ElementNumber, InstanceNumber)>,
    /// Databases at durability 0, each with an instance whose last attempt at an epoch has failed.
    pub failed_epochs: BTreeSet<(DatabaseNumber, InstanceNumber)>,
    /// When each instance's certificates expire, and its warnings about them.
    pub certificates: BTreeMap<InstanceNumber, (Millis, Vec<String>)>,
    /// The replication slots of the databases that have any.
    pub slots: BTreeMap<DatabaseNumber, Vec<SlotReport>>,
    /// The progress of the standby databases.
    pub standbys: BTreeMap<DatabaseNumber, StandbyReport>,
}

/// A replication slot, as the instance that maintains it reports it.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct SlotReport {
    /// Its name in its database.
    pub name: String,
    /// A session uses it.
    pub is_active: bool,
    /// The size of the changes that its consumer has not acknowledged.
    pub retained_bytes: u64,
    /// `max_slot_wal_keep_size`, unless that is unlimited.
    pub bytes_max: Option<u64>,
    /// Why it was invalidated, as the end of a sentence.
    pub loss: Option<String>,
}

impl SlotReport {
    /// A warning if it is lost, or retains half of what it may.
    pub(super) fn warning(&self) -> Option<String> {
        let (name, remedy) = (&self.name, format!("SELECT pg_drop_replication_slot('{}')", self.name));
        if let Some(cause) = &self.loss {
            return Some(format!(
                "replication slot {name} is lost because {cause}; its consumer must copy the tables again after: {remedy}"
            ));
        }
        let most = self.bytes_max.filter(|most| self.retained_bytes > most / 2)?;
        Some(format!(
            "replication slot {name} retains {} of at most {} MiB, and is lost beyond that; run its consumer, raise \
             max_slot_wal_keep_size, or drop it: {remedy}",
            self.retained_bytes >> 20,
            most >> 20
        ))
    }
}

impl LiveView {
    /// Whether an instance loses large packets with several others, so that its own host is the likely cause.
    #[must_use]
    pub fn has_lossy_network(&self, instance: InstanceNumber) -> bool {
        self.lossy_links.iter().filter(|(one, other)| [*one, *other].contains(&instance)).count() > 1
    }
}

/// An instance that does not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreachable {
    /// The symptom, for operators.
    pub reason: String,
    /// When it was detected; 0 if unknown.
    pub since_ms: Millis,
}
