//! Bootstraps a new management generation from an existing model.

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::managers::ManagerError;
use crate::commands::refusal::Refused;
use crate::commands::validation::require;
use crate::model::generation::{GENERATIONS_MAX, Generation};
use crate::model::managers::Membership;
use crate::model::{INSTANCES_MAX, InstanceNumber, Millis, Model};

/// Numbers of instances are too short to carry an era; so many are left out for those that joined unseen.
const UNSEEN_INSTANCES: InstanceNumber = 8;

impl Model {
    /// The model with which `founder` begins the next era.
    ///
    /// # Errors
    /// When older binaries may still be in the grid, the founder is none of its instances, or eras are used up.
    pub fn succession(&self, founder: InstanceNumber, at: Millis) -> Result<Self, Refused> {
        require("mgmtActiveStart", Feature::ManagementGenerations.level(), self.level)?;
        let name = self.instances.get(&founder).ok_or(Refused::NoInstanceNumber(founder))?.full_name();
        if self.era.number >= GENERATIONS_MAX {
            return Err(ManagerError::LastEra.into());
        }
        let era = Generation { number: self.era.number + 1, founder };
        let mut model = Self { era, seats: Some([(founder, Membership::of_founder(founder))].into()), ..self.clone() };
        // The founder has to stay, and it is for the operator to say who else manages.
        model.topology.wanted.leaving.remove(&founder);
        model.topology.managers = 0;
        model.next.element = self.next.element.max(era.first_number());
        model.next.database = self.next.database.max((era.number << 10 | founder) << 13);
        model.next.instance = (self.next.instance + UNSEEN_INSTANCES).min(INSTANCES_MAX + 1);
        model.sequence = self.sequence.max(era.first_number() - 1);
        model.version += 1;
        model.changed(
            at,
            format!("{name} forced a new management era {era}, from sequence {} of era {}", self.sequence, self.era),
        );
        Ok(model)
    }

    pub(crate) fn begin_era(&mut self, first: &Self) -> Reply {
        if self.grid.is_some() {
            return self.already();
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
    use crate::planning::desired_state::orders;
    use crate::testing::{self, THEN, accept};

    #[test]
    fn eras_that_know_nothing_of_each_other_give_no_number_twice() {
        let old = Model { level: 2, ..testing::grid(3, 3) };
        let [left, right] = [1, 3].map(|founder| old.succession(founder, THEN).unwrap());
        let later = left.succession(2, THEN).unwrap();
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
                        at_ms: THEN,
                    },
                );
            }
        }
        assert!(all.is_sorted_by(|a, b| a.position() < b.position() && a.sequence < b.sequence));
        assert_eq!(all.iter().flat_map(|model| model.elements.keys()).collect::<BTreeSet<_>>().len(), 4 * 18);
        assert_eq!(all.iter().flat_map(|model| model.databases.keys()).collect::<BTreeSet<_>>().len(), 4 * 2);
        assert_eq!(all.iter().map(|model| model.era.group()).collect::<BTreeSet<_>>().len(), 4);
    }

    #[test]
    fn the_orders_of_any_instance_are_enough_to_begin_an_era_once() {
        let old = Model { level: 2, ..testing::loaded(6, 3, None) };
        let first = orders(&old, 5).unwrap().model.unwrap().succession(5, THEN).unwrap();
        let begin = Command::decode(&Command::BeginEra { model: Box::new(first), at_ms: THEN }.encode()).unwrap();
        let mut model = Model::default();
        accept(&mut model, begin.clone());
        assert_eq!(
            (&model.instances, &model.databases, &model.elements),
            (&old.instances, &old.databases, &old.elements)
        );
        assert_eq!(model.seats().into_keys().collect::<Vec<_>>(), [5]);
        assert!(matches!(accept(&mut model, begin), Reply::Already { .. }));
    }

    #[test]
    fn there_is_no_era_before_the_upgrade_or_behind_the_last() {
        let old = testing::a1_open();
        assert_eq!(orders(&old, 1).unwrap().model, None);
        assert_eq!(old.succession(1, THEN).unwrap_err().number(), 32);
        let last = Model { level: 2, era: Generation { number: GENERATIONS_MAX, founder: 1 }, ..old };
        assert_eq!(last.succession(1, THEN), Err(ManagerError::LastEra.into()));
    }
}
