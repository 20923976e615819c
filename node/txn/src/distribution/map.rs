//! The stored distribution map, which routes reads and writes.
//!
//! A slot is read at its *owner*. While it moves, it is also written to its *target*, where it is not read. A set may
//! have rows of slots that it does not own, and scans must skip them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::coordinator::TxnError;
use crate::protocol::SetId;

/// Number of a slot, from 0.
pub type Slot = u16;

/// The owner of a slot whose set was removed or lost, until the slot is assigned to another set.
pub(super) const NO_OWNER: SetId = 0;

/// The first byte of the map's catalog row. The rest is encoded with postcard.
const FORMAT_VERSION: u8 = 1;
/// The first byte of a map with flags, which are the second byte. From feature level 5 on.
const FORMAT_WITH_FLAGS: u8 = 2;
const READ_ONLY: u8 = 1;
const COPIED: u8 = 2;

/// The assignment of slots to replica sets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Map {
    /// The version of the last goal (the desired assignment of slots) that changed the map.
    pub goal_version: u64,
    /// Increases with every change that transactions must notice.
    pub routing_version: u64,
    /// The sets that have the catalog.
    pub members: BTreeMap<SetId, Member>,
    /// Slots that have lost rows. They cannot be used until the dependent data is repaired.
    pub closed: BTreeSet<Slot>,
    /// Slots that have ever lost rows.
    pub lost: BTreeSet<Slot>,
    /// How often the map was changed because replica sets were lost.
    pub losses: u32,
    /// The findings of the repair, for the operator.
    pub(super) notes: Vec<String>,
    pub(super) owners: Vec<SetId>,
    pub(super) targets: BTreeMap<Slot, SetId>,
    /// Sessions must not write. Every writer validates the map, so none commits after this was set.
    #[serde(skip)]
    pub is_read_only: bool,
    /// The targets have all rows of their slots, and all duplicated rows. Set only while a backup follows the move.
    #[serde(skip)]
    pub(super) is_copied: bool,
}

/// The state of a set in the map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The set may still lack some rows of duplicate tables. Such rows are written to this set, but read from others.
    pub filling: bool,
    /// The set may have rows of slots that it does not own.
    pub has_moved_rows: bool,
}

impl Map {
    /// The map of a new database, given the set of each slot.
    #[must_use]
    pub fn initial(owners: Vec<SetId>) -> Map {
        let members = owners.iter().map(|set| (*set, Member::default())).collect();
        Map {
            goal_version: 1,
            routing_version: 0,
            members,
            closed: BTreeSet::new(),
            lost: BTreeSet::new(),
            losses: 0,
            notes: Vec::new(),
            owners,
            targets: BTreeMap::new(),
            is_read_only: false,
            is_copied: false,
        }
    }

    /// Whether each set already had, under the `earlier` map, all rows that it serves under this one. The changes
    /// between the two can then be read in this map's sets alone.
    #[must_use]
    pub fn continues(&self, earlier: &Map) -> bool {
        let had_slot =
            |(slot, set)| earlier.owner(slot) == set || (earlier.is_copied && earlier.target(slot) == Some(set));
        let had_duplicates = |set| earlier.members.get(&set).is_some_and(|it| !it.filling || earlier.is_copied);
        self.losses == earlier.losses && self.slots().all(had_slot) && self.complete_sets().all(had_duplicates)
    }

    /// The set where a slot is read and written, unless the slot is closed.
    #[must_use]
    pub fn owner(&self, slot: Slot) -> SetId {
        self.owners[usize::from(slot)]
    }

    /// The set that a moving slot is also written to, without a check for existing rows.
    #[must_use]
    pub fn target(&self, slot: Slot) -> Option<SetId> {
        self.targets.get(&slot).copied()
    }

    /// Every slot with its owner.
    pub fn slots(&self) -> impl Iterator<Item = (Slot, SetId)> {
        (0..).zip(self.owners.iter().copied())
    }

    /// The sets that have all duplicated rows, ascending. There is at least one.
    pub fn complete_sets(&self) -> impl Iterator<Item = SetId> {
        self.members.iter().filter(|(_, member)| !member.filling).map(|(set, _)| *set)
    }

    /// The sets that may take part in a commit, ascending. Any of them may assign its timestamp, so a global snapshot
    /// must cover them all (rule 17, global read snapshots).
    #[must_use]
    pub fn participants(&self) -> Vec<SetId> {
        self.members.keys().copied().collect()
    }

    /// The sets that slots are moving away from.
    pub(super) fn sources(&self) -> BTreeSet<SetId> {
        self.targets.keys().map(|slot| self.owner(*slot)).collect()
    }

    /// Whether a set may have rows of slots that it does not own.
    #[must_use]
    pub fn has_moved_rows(&self, set: SetId) -> bool {
        self.members.get(&set).is_none_or(|member| member.has_moved_rows)
    }

    /// Encodes the map as the value of its catalog row.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let flags = (u8::from(self.is_read_only) * READ_ONLY) | (u8::from(self.is_copied) * COPIED);
        let header = if flags == 0 { vec![FORMAT_VERSION] } else { vec![FORMAT_WITH_FLAGS, flags] };
        postcard::serialize_with_flavor(self, header).expect("a map has no unserialisable parts").into()
    }

    /// Decodes the value of the map's catalog row.
    ///
    /// # Errors
    /// [`TxnError::Fatal`] if it is damaged or of another version.
    pub fn decode(row: &[u8]) -> Result<Map, TxnError> {
        let parts = match row {
            [FORMAT_VERSION, rest @ ..] => Some((0, rest)),
            [FORMAT_WITH_FLAGS, flags, rest @ ..] if flags & !(READ_ONLY | COPIED) == 0 => Some((*flags, rest)),
            _ => None,
        };
        let map = parts.and_then(|(flags, rest)| {
            let (is_read_only, is_copied) = (flags & READ_ONLY != 0, flags & COPIED != 0);
            Some(Map { is_read_only, is_copied, ..postcard::from_bytes(rest).ok()? })
        });
        map.filter(|map| map.complete_sets().next().is_some())
            .ok_or_else(|| TxnError::Fatal("the stored distribution map is damaged or of another version".into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_round_trips_and_truncations_are_rejected() {
        let mut map = Map::initial(vec![1, 2, 1 << 20 | 1]);
        (map.targets, map.closed, map.notes) = ([(0, 7)].into(), [2].into(), vec!["said".to_owned()]);
        for flags in [(false, false), (true, false), (false, true), (true, true)] {
            (map.is_read_only, map.is_copied) = flags;
            let row = map.encode();
            assert_eq!(row[0] == FORMAT_VERSION, flags == (false, false));
            assert_eq!(Map::decode(&row).as_ref(), Ok(&map));
            assert!((0..row.len()).all(|length| Map::decode(&row[..length]).is_err()));
        }
    }

    #[test]
    fn a_map_continues_another_only_if_its_owners_had_complete_copies() {
        let (mut before, after) = (Map::initial(vec![1, 1]), Map::initial(vec![1, 2]));
        assert!(before.continues(&before) && !after.continues(&before));
        before.targets = [(1, 2)].into();
        before.members.insert(2, Member { filling: true, has_moved_rows: true });
        assert!(!after.continues(&before));
        before.is_copied = true;
        assert!(after.continues(&before) && !Map::initial(vec![2, 2]).continues(&before));
        assert!(!Map { losses: 1, ..after }.continues(&before));
    }
}
