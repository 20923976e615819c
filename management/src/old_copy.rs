//! Whether an instance may go on with an old copy of its data directory.
//!
//! Such a copy has forgotten votes and acknowledged entries. That harms no consensus only where it votes alone, so every other part that the instance has
//! in the grid is an obstacle.

use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

use crate::model::{InstanceNumber, Model};

/// Why it may not. Instances are named as `host.instance`.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Obstacle {
    /// No instance has this directory.
    #[error("the grid does not know this data directory any more; see: quorate-admin gridDisplay")]
    Unknown,
    /// It runs on another copy.
    #[error("{0} is up, for all that the grid knows: end that process, and start again")]
    Up(String),
    /// Others count on its votes in a replica set.
    #[error("{0} shares replica sets with others, which have newer rows: quorate-admin instanceReplace {0} -apply")]
    Shares(String),
    /// Others count on its votes in management.
    #[error("{0} manages, and has forgotten its votes. First: quorate-admin mgmtStandbyStop {0}")]
    Manages(String),
}

impl Model {
    /// The instance of a data directory, if it may go on with an old copy of that.
    ///
    /// # Errors
    /// What has to be done first, or instead.
    pub fn may_go_back(&self, directory: Uuid) -> Result<InstanceNumber, Obstacle> {
        let instance =
            self.instances.values().find(|known| known.spec.identity == directory).ok_or(Obstacle::Unknown)?;
        let mut hosted = self
            .elements
            .values()
            .filter(|element| element.instance == instance.number && element.replaced_by.is_none());
        if hosted.any(|element| self.set_of(element).is_none_or(|set| set.members.len() > 1)) {
            Err(Obstacle::Shares(instance.full_name()))
        } else if self.manages(instance) {
            Err(Obstacle::Manages(instance.full_name()))
        } else if instance.up {
            Err(Obstacle::Up(instance.full_name()))
        } else {
            Ok(instance.number)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{instance_down, loaded, spec};

    #[test]
    fn only_who_votes_alone_and_is_down_may_go_back() {
        let ask = |model: &Model, instance| model.may_go_back(spec(instance).identity);
        assert!(matches!(ask(&loaded(6, 3, None), 4), Err(Obstacle::Shares(_))));
        let mut model = loaded(4, 1, None);
        assert!(matches!(ask(&model, 3), Err(Obstacle::Manages(_))));
        assert!(matches!(ask(&model, 4), Err(Obstacle::Up(_))));
        instance_down(&mut model, 4);
        assert_eq!((ask(&model, 4), ask(&model, 5)), (Ok(4), Err(Obstacle::Unknown)));
    }
}
