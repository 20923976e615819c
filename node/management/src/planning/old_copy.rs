//! Decides whether an instance may start from an old copy of its data directory.
//!
//! Such a copy lacks votes and acknowledged entries. That is safe only in Raft groups where the instance is the sole
//! voter.

use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

use super::desired_state::DesiredElement;
use crate::model::{InstanceNumber, Model};

/// Why the old copy is refused. Instances are named as `host.instance`.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum OldCopyError {
    /// No instance has this directory.
    #[error("the grid no longer knows this data directory; see: quorate-admin gridDisplay")]
    Unknown,
    /// The instance is running on another copy.
    #[error("the grid considers {0} to be running: stop that process, and try again")]
    Up(String),
    /// Others count on its votes in a replica set.
    #[error(
        "{0} shares replica sets with other instances, which have newer rows; replace it instead: quorate-admin \
         instanceReplace {0} -apply"
    )]
    #[serde(rename = "Shares")]
    SharedSet(String),
    /// New members may have later entries of a replica set.
    #[error(
        "a replica set of {0} was being copied to other instances, which may have newer rows: only its newest data \
         directory can be used"
    )]
    Moving(String),
    /// Its log names voters that are gone, so it would never lead.
    #[error(
        "this copy was made when its replica sets had other members, and would wait for them forever: use a later copy"
    )]
    OtherMembers,
    /// Others count on its votes in management.
    #[error(
        "{0} is a management instance, and this copy lacks its Raft votes. First run: quorate-admin mgmtStandbyStop {0}"
    )]
    #[serde(rename = "Manages")]
    Manager(String),
}

impl Model {
    /// The instance that owns a data directory, if it may start from an old copy of it.
    ///
    /// # Errors
    /// If the copy is unsafe. The error names the remedy.
    pub fn may_use_old_copy(&self, directory: Uuid) -> Result<InstanceNumber, OldCopyError> {
        let instance =
            self.instances.values().find(|known| known.spec.identity == directory).ok_or(OldCopyError::Unknown)?;
        let mut hosted = self
            .elements
            .values()
            .filter(|element| element.instance == instance.number && element.replaced_by.is_none());
        if hosted.clone().any(|element| self.set_of(element).is_none_or(|set| set.members.len() > 1)) {
            Err(OldCopyError::SharedSet(instance.full_name()))
        } else if hosted.any(|element| self.set_of(element).is_some_and(|set| set.moving.is_some())) {
            Err(OldCopyError::Moving(instance.full_name()))
        } else if self.manages(instance) {
            Err(OldCopyError::Manager(instance.full_name()))
        } else if instance.up {
            Err(OldCopyError::Up(instance.full_name()))
        } else {
            Ok(instance.number)
        }
    }
}

/// Checks that the elements that a copy had `then`, and must run `now`, were also sole voters then.
///
/// # Errors
/// [`OldCopyError::OtherMembers`].
pub fn check_sole_voter(then: &[DesiredElement], now: &[DesiredElement]) -> Result<(), OldCopyError> {
    let mut kept = then.iter().filter(|old| now.iter().any(|desired| desired.element == old.element));
    kept.all(|old| old.members.len() == 1 && old.moving().is_none()).then_some(()).ok_or(OldCopyError::OtherMembers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{instance_down, loaded, spec};

    #[test]
    fn a_copy_from_before_k_fell_is_refused() {
        let [shared, alone] = [3, 1].map(|k| crate::planning::desired_state::reconcile(&loaded(3, k, Some(1)), 1));
        assert_eq!(
            (check_sole_voter(&shared, &alone), check_sole_voter(&alone, &alone)),
            (Err(OldCopyError::OtherMembers), Ok(()))
        );
    }

    #[test]
    fn only_a_sole_voter_that_is_down_may_use_an_old_copy() {
        let ask = |model: &Model, instance| model.may_use_old_copy(spec(instance).identity);
        assert!(matches!(ask(&loaded(6, 3, None), 4), Err(OldCopyError::SharedSet(_))));
        let mut model = loaded(4, 1, None);
        assert!(matches!(ask(&model, 3), Err(OldCopyError::Manager(_))));
        assert!(matches!(ask(&model, 4), Err(OldCopyError::Up(_))));
        instance_down(&mut model, 4);
        assert_eq!((ask(&model, 4), ask(&model, 5)), (Ok(4), Err(OldCopyError::Unknown)));
    }
}
