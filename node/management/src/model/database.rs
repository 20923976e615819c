//! The records of a database, its replica sets and its elements.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::backup::Backups;
use super::disconnect::Disconnect;
use super::distribution::Distribution;
use super::durability::{Durability, RecoveryState};
use super::ids::{DatabaseNumber, ElementNumber, InstanceNumber, Millis, SLOTS, SetId};
use super::lifecycle::{Status, Target};
use super::moves::{MemberSpec, Move};
use super::options::{Creation, Isolation, Options, RequestId};

/// The number of copies that needs a witness.
pub(crate) const K_WITH_WITNESS: usize = 2;

/// The assignment of slots to replica sets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DistributionMap {
    /// Rises with every change; 1 for the first map.
    pub version: u64,
    /// The set of each slot.
    pub slots: Vec<SetId>,
}

impl DistributionMap {
    /// The first map: slots are assigned round-robin, so that all sets hold the same number (±1).
    #[must_use]
    pub fn first(sets: &[SetId]) -> Self {
        assert!(!sets.is_empty(), "a map needs a replica set");
        let slots = sets.iter().copied().cycle().take(SLOTS).collect();
        Self { version: 1, slots }
    }

    /// The first map of a database that began with the sets from 1 to `sets`, and perhaps with [given
    /// slots](super::distribution::Distribution::first_slots).
    #[must_use]
    pub fn first_of(sets: u32, slots: Option<&[SetId]>) -> Self {
        slots.map_or_else(|| Self::first(&Vec::from_iter(1..=sets)), |slots| Self { version: 1, slots: slots.to_vec() })
    }

    /// The same grouping of slots for a new database, whose sets are numbered from 1. `None` if the shares are uneven,
    /// or a new database has that grouping anyway.
    #[must_use]
    pub(crate) fn renumbered(&self) -> Option<Vec<SetId>> {
        let (mut sets, mut slots) = (std::collections::BTreeMap::<SetId, (SetId, usize)>::new(), Vec::new());
        for set in &self.slots {
            let next = SetId::try_from(sets.len() + 1).ok()?;
            let (number, share) = sets.entry(*set).or_insert((next, 0));
            *share += 1;
            slots.push(*number);
        }
        let is_even = sets.values().all(|(_, share)| share.abs_diff(SLOTS / sets.len()) <= 1);
        (is_even && slots != Self::first_of(*slots.iter().max()?, None).slots).then_some(slots)
    }
}

/// Elements that hold the same rows: one Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSet {
    /// Stable for the life of its Raft group, unlike its position in [`Database::sets`], by which operators number it.
    pub id: SetId,
    /// Its elements.
    pub members: Vec<ElementNumber>,
    /// The member that should lead in normal operation.
    pub preferred_leader: ElementNumber,
    /// The membership change in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Move>,
}

impl ReplicaSet {
    /// Replaces a member with another element.
    pub(crate) fn substitute(&mut self, old: ElementNumber, new: ElementNumber) {
        for place in self.members.iter_mut().chain([&mut self.preferred_leader]).filter(|place| **place == old) {
            *place = new;
        }
    }
}

/// One database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
    /// Number.
    pub number: DatabaseNumber,
    /// Name, unique while it exists.
    pub name: String,
    /// The desired status.
    pub target: Target,
    /// Whether elements that are still closing may be unloaded.
    pub force: bool,
    /// The replica sets of the map; operators number them by position, from 1.
    pub sets: Vec<ReplicaSet>,
    /// Slots to sets, as they were when the last goal was reached.
    pub map: DistributionMap,
    /// Pending and running changes of the map.
    #[serde(default, skip_serializing_if = "Distribution::is_untouched")]
    pub distribution: Distribution,
    /// Its backups, and the restore that created it.
    #[serde(default, skip_serializing_if = "Backups::is_untouched")]
    pub backups: Backups,
    /// When its commits are synced.
    #[serde(default, skip_serializing_if = "Durability::is_untouched")]
    pub durability: Durability,
    /// The default isolation level, as set at creation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isolation: Option<Isolation>,
    /// The options of `CREATE DATABASE`.
    #[serde(default, skip_serializing_if = "Options::is_default")]
    pub options: Options,
    /// The `CREATE DATABASE` statement that defined it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<RequestId>,
    /// Set until that statement has succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creation: Option<Creation>,
    /// When it was defined.
    pub created_ms: Millis,
    /// The newest request to disconnect its sessions.
    #[serde(default)]
    pub disconnect: Option<Disconnect>,
}

/// One replica of one partition, or the record of a former replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Element {
    /// Number.
    pub number: ElementNumber,
    /// Database.
    pub database: DatabaseNumber,
    /// Set whose rows it holds or held.
    pub set: SetId,
    /// Instance that hosts it.
    pub instance: InstanceNumber,
    /// The data space group of the instance; 0 for a witness.
    pub group: u32,
    /// Status.
    pub status: Status,
    /// When the status was reached.
    pub since_ms: Millis,
    /// Reason or progress; may be empty.
    pub message: String,
    /// Incremented when an operator requests a retry. An instance tries once per value.
    pub attempt: u32,
    /// The attempt at which it failed, if the status is a failure.
    #[serde(default)]
    pub failed_at: Option<u32>,
    /// Its files were created. If they are missing afterwards, they are lost, and the element must not be created
    /// again.
    pub created: bool,
    /// The element is one of the members that bootstrap the Raft group together. Other members join later.
    #[serde(rename = "founder")]
    pub is_initial_member: bool,
    /// The element votes and keeps the log, but stores no rows. This never changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// The element that replaced it, or a member that continues without it. Its own files are to be destroyed.
    pub replaced_by: Option<ElementNumber>,
    /// The element has replaced another element and has never been loaded, so no majority can count on it. Recorded
    /// from feature level 2 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_joining: bool,
    /// The previous-generation element on the same instance from whose data this one bootstraps its set alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<ElementNumber>,
    /// The seed's rows are rolled back to the epoch with this timestamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "back_to")]
    pub rollback_to: Option<u64>,
    /// Its log position and epochs when it last waited for seed, unless it has run since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "recollection")]
    pub recovery_state: Option<RecoveryState>,
}

/// The prefix of a loaded element's message while its store is out of use. The element still votes, and fetches a new
/// store from its leader.
pub const DAMAGED: &str = "damaged: ";

/// The prefix of a loaded element's message if it keeps using a damaged store, because no other copy could replace it.
pub const PARTLY_UNREADABLE: &str = "partly unreadable: ";

/// Whether the message of an element reports damage.
pub(crate) fn reports_damage(message: &str) -> bool {
    message.starts_with(DAMAGED) || message.starts_with(PARTLY_UNREADABLE)
}

impl Element {
    /// Whether it runs with a damaged store.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        reports_damage(&self.message)
    }

    /// Whether it is loaded, and not known to be damaged.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.status.is_loaded() && !self.is_damaged()
    }

    /// Whether it can count towards a majority while its instance runs.
    pub(crate) fn can_vote(&self) -> bool {
        !(self.status.is_failed() || self.is_joining || self.may_have_lost_writes())
    }

    /// Whether it has left its replica set, or never will be in it.
    pub(crate) fn is_removed(&self) -> bool {
        self.replaced_by.is_some() || self.status.is_evicted() || self.status.is_gone()
    }

    /// Whether only this record is left of an element that a database once had.
    pub(crate) fn is_cleared_from(&self, database: DatabaseNumber) -> bool {
        self.database == database && self.status == Status::Destroyed
    }

    /// Whether it may have lost acknowledged writes.
    #[must_use]
    pub fn may_have_lost_writes(&self) -> bool {
        self.recovery_state.as_ref().is_some_and(|has| has.may_have_lost_writes)
    }

    pub(crate) fn member_spec(&self) -> MemberSpec {
        MemberSpec { instance: self.instance, witness: self.witness }
    }
}

impl Database {
    /// Whether SQL treats it as nonexistent, because it is being created or destroyed.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.creation.is_some() || self.target == Target::Destroyed
    }

    /// Takes a name that no user can give, for the time until its files are destroyed.
    pub(crate) fn release_name(&mut self) {
        self.name = format!("{}~{}", self.name, self.number);
    }

    /// The number by which operators know a set.
    #[must_use]
    pub fn number_of(&self, set: SetId) -> Option<u32> {
        self.sets.iter().zip(1..).find(|(known, _)| known.id == set).map(|(_, number)| number)
    }

    /// The sets that hold slots by the recorded map, in the operators' order.
    pub(crate) fn slot_owners(&self) -> Vec<SetId> {
        let holders: BTreeSet<_> = self.map.slots.iter().collect();
        self.sets.iter().map(|set| set.id).filter(|set| holders.contains(set)).collect()
    }
}
