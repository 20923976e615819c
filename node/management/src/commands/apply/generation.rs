//! Bootstraps a new management generation from an existing model.

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::managers::ManagerError;
use crate::commands::refusal::Refused;
use crate::commands::validation::require_level;
use crate::model::generation::{GENERATIONS_MAX, Generation};
use crate::model::managers::Membership;
use crate::model::{INSTANCES_MAX, InstanceNumber, Millis, Model};

/// Instance numbers are too short to include a generation, so this many are skipped for instances that may have joined
/// unnoticed.
const UNSEEN_INSTANCES: InstanceNumber = 8;

impl Model {
    /// The model with which `bootstrapped_by` begins the next generation.
    ///
    /// # Errors
    /// When older binaries may still be in the grid, `bootstrapped_by` is not one of its instances, or generation
    /// numbers are exhausted.
    pub fn with_next_generation(&self, bootstrapped_by: InstanceNumber, at: Millis) -> Result<Self, Refused> {
        require_level("mgmtActiveStart", Feature::ManagementGenerations.level(), self.level)?;
        let name = self.instances.get(&bootstrapped_by).ok_or(Refused::NoInstanceNumber(bootstrapped_by))?.full_name();
        if self.generation.number >= GENERATIONS_MAX {
            return Err(ManagerError::LastGeneration.into());
        }
        let generation = Generation { number: self.generation.number + 1, bootstrapped_by };
        let mut model = Self {
            generation,
            memberships: Some([(bootstrapped_by, Membership::initial(bootstrapped_by))].into()),
            ..self.clone()
        };
        // The bootstrapping instance must stay. The operator chooses the other managers.
        model.topology.wanted.leaving.remove(&bootstrapped_by);
        model.topology.managers = 0;
        model.next.element = self.next.element.max(generation.first_number());
        model.next.database = self.next.database.max((generation.number << 10 | bootstrapped_by) << 13);
        model.next.instance = (self.next.instance + UNSEEN_INSTANCES).min(INSTANCES_MAX + 1);
        model.sequence = self.sequence.max(generation.first_number() - 1);
        model.version += 1;
        model.changed(
            at,
            format!(
                "{name} forced a new management era {generation}, from sequence {} of era {}",
                self.sequence, self.generation
            ),
        );
        Ok(model)
    }

    pub(crate) fn begin_generation(&mut self, first: &Self) -> Reply {
        if self.grid.is_some() {
            return self.unchanged();
        }
        self.clone_from(first);
        Reply::Changed { sequence: self.sequence }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::commands::command::Command;
    use crate::planning::desired_state::desired_state_for;
    use crate::testing::{self, FIXED_TIME, accept};

    #[test]
    fn concurrent_generations_allocate_disjoint_numbers() {
        let old = Model { level: 2, ..testing::grid(3, 3) };
        let [left, right] =
            [1, 3].map(|bootstrapped_by| old.with_next_generation(bootstrapped_by, FIXED_TIME).unwrap());
        let later = left.with_next_generation(2, FIXED_TIME).unwrap();
        let mut all = [old, left, right, later];
        for model in &mut all {
            for name in ["a", "b"] {
                accept(
                    model,
                    Command::CreateDatabase {
                        name: name.into(),
                        replica_sets: Some(3),
                        isolation: None,
                        auto_placement: false,
                        at_ms: FIXED_TIME,
                    },
                );
            }
        }
        assert!(all.is_sorted_by(|a, b| a.position() < b.position() && a.sequence < b.sequence));
        assert_eq!(all.iter().flat_map(|model| model.elements.keys()).collect::<BTreeSet<_>>().len(), 4 * 18);
        assert_eq!(all.iter().flat_map(|model| model.databases.keys()).collect::<BTreeSet<_>>().len(), 4 * 2);
        assert_eq!(all.iter().map(|model| model.generation.group()).collect::<BTreeSet<_>>().len(), 4);
    }

    #[test]
    fn the_desired_state_of_any_instance_can_begin_a_generation_once() {
        let old = Model { level: 2, ..testing::loaded(6, 3, None) };
        let first = desired_state_for(&old, 5).unwrap().model.unwrap().with_next_generation(5, FIXED_TIME).unwrap();
        let begin =
            Command::decode(&Command::BeginGeneration { model: Box::new(first), at_ms: FIXED_TIME }.encode()).unwrap();
        let mut model = Model::default();
        accept(&mut model, begin.clone());
        assert_eq!(
            (&model.instances, &model.databases, &model.elements),
            (&old.instances, &old.databases, &old.elements)
        );
        assert_eq!(model.memberships().into_keys().collect::<Vec<_>>(), [5]);
        assert!(matches!(accept(&mut model, begin), Reply::Already { .. }));
    }

    #[test]
    fn no_generation_begins_before_the_upgrade_or_after_the_last_one() {
        let old = testing::a1_open();
        assert_eq!(desired_state_for(&old, 1).unwrap().model, None);
        assert_eq!(old.with_next_generation(1, FIXED_TIME).unwrap_err().number(), 32);
        let last = Model { level: 2, generation: Generation { number: GENERATIONS_MAX, bootstrapped_by: 1 }, ..old };
        assert_eq!(last.with_next_generation(1, FIXED_TIME), Err(ManagerError::LastGeneration.into()));
    }
}
