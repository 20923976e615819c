//! Queries on durability 0: whether a replica set may skip syncs, and whether a database can roll back to an epoch.

use crate::model::database::{Database, Element, ReplicaSet};
use crate::model::durability::{Attempt, Durability, Epoch, Phase, RecoveryState};
use crate::model::ids::ElementNumber;
use crate::model::lifecycle::{Status, Target};
use crate::model::state::Model;

/// The copy from which each set is bootstrapped again, and the epoch. Without an epoch, the copies keep all their data.
type Plan = (Vec<ElementNumber>, Option<Epoch>);

impl Model {
    /// Whether the elements of a set may acknowledge unsynced writes. They may not after one of them has failed, or if
    /// the set has too few copies.
    pub(crate) fn is_relaxed(&self, database: &Database, set: &ReplicaSet) -> bool {
        database.durability.phase == Phase::Relaxed
            && database.target >= Target::Loaded
            && set.moving.is_none()
            && self.copies(set).count() >= self.k() as usize
            && self.members(set).all(Element::is_sound)
    }

    pub(crate) fn has_lost_set(&self, database: &Database) -> bool {
        database.sets.iter().any(|set| self.has_lost_majority(set))
    }

    /// Whether a set has no running majority and has copies that may have lost writes, so that an epoch rollback can
    /// recover it without the missing copies.
    pub(crate) fn can_roll_back_to_epoch(&self, database: &Database) -> bool {
        let is_lost = |set| self.members(set).any(Element::may_have_lost_writes) && self.has_lost_majority(set);
        let phase = database.durability.phase;
        phase == Phase::RollingBack || (phase != Phase::Synced && database.sets.iter().any(is_lost))
    }

    /// Whether the next load rolls a database back, because starting more instances cannot give some set a majority.
    pub(crate) fn needs_epoch_rollback(&self, database: &Database) -> bool {
        let is_unrecoverable = |set: &ReplicaSet| {
            self.members(set).any(Element::may_have_lost_writes)
                && self.members(set).filter(|member| member.can_vote()).count() * 2 <= set.members.len()
        };
        database.durability.phase != Phase::Synced && database.sets.iter().any(is_unrecoverable)
    }

    /// Whether the database can roll back only if an operator forces it.
    pub(crate) fn needs_forced_rollback(&self, database: &Database) -> bool {
        match database.durability.phase {
            Phase::RollingBack => {
                self.epoch_rollback_plan(database, false).is_none()
                    && self.epoch_rollback_plan(database, true).is_some()
            }
            _ => self.can_roll_back_to_epoch(database) && !self.needs_epoch_rollback(database),
        }
    }

    pub(crate) fn phase_after(&self, database: &Database, attempt: Attempt) -> Option<Phase> {
        let Durability { is_zero, phase, since, .. } = database.durability;
        if attempt.since != since || database.target < Target::Loaded {
            return None;
        }
        match (phase, attempt.succeeded, self.has_lost_set(database)) {
            (Phase::Changing | Phase::ReadOnly, true, false) if database.distribution.goal.is_none() => {
                Some(if is_zero { Phase::Relaxed } else { Phase::Synced })
            }
            (Phase::Changing | Phase::Relaxed, false, true) => Some(Phase::ReadOnly),
            _ => None,
        }
    }

    /// The copy of a set with the highest last log id, which has everything that a majority has synced. `None` until
    /// all available copies have reported their state. They must be a majority, unless `is_forced`.
    fn seed<'m>(&'m self, set: &'m ReplicaSet, is_forced: bool) -> Option<(&'m Element, &'m RecoveryState)> {
        let is_up = |copy: &Element| self.instances[&copy.instance].up && !copy.status.is_failed();
        let has = |copy: &'m Element| {
            copy.recovery_state.as_ref().filter(|_| copy.status == Status::WaitingForSeed).map(|has| (copy, has))
        };
        let reports = Vec::from_iter(self.copies(set).filter_map(has).filter(|(_, has)| has.last.1 > 0));
        let is_enough = (is_forced || reports.len() * 2 > self.copies(set).count())
            && self.copies(set).all(|copy| has(copy).is_some() || !is_up(copy) || !copy.created);
        reports
            .into_iter()
            .max_by_key(|(copy, has)| (has.last, copy.number == set.preferred_leader))
            .filter(|_| is_enough)
    }

    pub(crate) fn epoch_rollback_plan(&self, database: &Database, is_forced: bool) -> Option<Plan> {
        if database.durability.phase != Phase::RollingBack || database.target < Target::Loaded {
            return None;
        }
        let reports =
            database.sets.iter().flat_map(|set| self.copies(set)).filter_map(|copy| copy.recovery_state.as_ref());
        let newest = reports.filter_map(|has| has.epochs.last()).max_by_key(|epoch| epoch.number);
        // A set that has since replaced an evicted one has nothing to roll back.
        let is_new = |set: &ReplicaSet| {
            database.distribution.is_recovering()
                && !self.copies(set).any(|copy| copy.seed.is_some())
                && newest.is_some_and(|newest| !newest.sets.contains(&set.id))
        };
        let seeds = database.sets.iter().filter(|set| !is_new(set)).map(|set| self.seed(set, is_forced));
        let seeds = seeds.collect::<Option<Vec<_>>>()?;
        let common =
            seeds.first()?.1.epochs.iter().rfind(|epoch| seeds.iter().all(|(_, has)| has.epochs.contains(epoch)));
        (common.is_some() || is_forced).then(|| (seeds.iter().map(|(copy, _)| copy.number).collect(), common.cloned()))
    }
}
