//! The part of a database's status that concerns damaged copies.
//!
//! A replica set repairs itself while it has one sound copy that can catch up from the logs of the damaged ones.
//! Without one, only a backup has all of its rows.

use quorate_proto::admin as pb;

use super::view::{DatabaseView, ObservedElement};
use crate::model::lifecycle::Target;
use crate::model::{Element, PARTLY_UNREADABLE, ReplicaSet};

fn is_bad(copy: &Element) -> bool {
    copy.is_damaged() || (copy.has_lost_files() && !copy.may_have_lost_writes())
}

impl DatabaseView<'_> {
    /// Whether the only sound copies of a set need a snapshot, which its damaged copies cannot send.
    pub(super) fn is_stranded(&self, set: &ReplicaSet) -> bool {
        // One log that still has the entries may bring a copy up to date.
        let logs = || self.model.members(set).filter(|member| member.witness || member.is_damaged());
        let is_behind = |copy: &Element| {
            self.is_up(copy.instance) && logs().all(|log| self.live.behind_logs.contains(&(copy.number, log.instance)))
        };
        let (bad, sound): (Vec<_>, Vec<_>) = self.model.copies(set).partition(|copy| is_bad(copy));
        // A copy that is only partly unreadable is still in use.
        let is_in_use = |copy: &&Element| copy.message.starts_with(PARTLY_UNREADABLE);
        bad.iter().any(|copy| copy.is_damaged())
            && !bad.iter().any(is_in_use)
            && !sound.is_empty()
            && sound.into_iter().all(is_behind)
    }

    /// The numbers of the sets that have no copy from which the others can be repaired, as a list.
    fn sets_beyond_repair(&self) -> Option<String> {
        let is_beyond_repair = |set: &ReplicaSet| self.model.copies(set).all(is_bad) || self.is_stranded(set);
        let sets = self.database.sets.iter().zip(1_u32..).filter(|(set, _)| is_beyond_repair(set));
        let numbers = Vec::from_iter(sets.map(|(_, number)| number.to_string()));
        (!numbers.is_empty() && self.database.target >= Target::Loaded).then(|| numbers.join(", "))
    }

    /// The health and its summary, if a set has no sound copy.
    pub(super) fn irreparable_damage(&self, sets: &[pb::ReplicaSet]) -> Option<(&'static str, String)> {
        let numbers = self.sets_beyond_repair()?;
        let health = match sets.iter().filter(|set| set.available).count() {
            0 => "DatabaseDown",
            available if available < sets.len() => "DatabasePartial",
            _ => "DatabaseImpeded",
        };
        let state = match self.database.sets.iter().any(|set| self.is_stranded(set)) {
            true => "is damaged, lost or has fallen too far behind the damaged ones",
            false => "is damaged or lost",
        };
        Some((health, format!("every copy of replica set {numbers} {state}, so it cannot be repaired")))
    }

    /// The health and its summary, if copies are waiting for their repair.
    pub(super) fn repairs(observed: &[ObservedElement]) -> Option<(&'static str, String)> {
        let damaged = observed.iter().filter(|observed| observed.is_damaged());
        let numbers = Vec::from_iter(damaged.map(|observed| observed.element.number.to_string()));
        (!numbers.is_empty()).then(|| {
            let numbers = numbers.join(", ");
            (
                "DatabaseImpeded",
                format!("element {numbers} is damaged, and is repaired from a sound copy automatically"),
            )
        })
    }

    /// The remedy for sets that have no sound copy.
    pub(super) fn damage_advice(&self) -> Option<String> {
        let numbers = self.sets_beyond_repair()?;
        Some(match self.database.backups.sources().max_by_key(|(_, current_ms)| *current_ms) {
            Some((job, _)) => format!(
                "restore the latest backup, which loses every commit since: {}",
                job.request.location.restore_command(&self.database.name)
            ),
            None => format!(
                "no backup of this database is recorded; to save the readable rows of replica set {numbers}, see \
                 \"Damaged data\" in the manual"
            ),
        })
    }
}
