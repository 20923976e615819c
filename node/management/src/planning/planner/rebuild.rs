//! Plans the moves that rebuild the elements of dead instances on others.
//!
//! A rebuild is an ordinary move, which a majority of the replica set decides. So it never loses data, and it is safe
//! if the instance is only cut off. The instance stays in the grid, and destroys its old elements if it returns.

use super::{Load, NextStep, Planner};
use crate::commands::Command;
use crate::commands::topology::Change;
use crate::model::moves::{MemberSpec, Step};
use crate::model::{Element, Instance, InstanceNumber, Model, ReplicaSet};

/// The rebuilds that could begin now for the instances that are `overdue`, the best first. Disk space is not checked.
#[must_use]
pub fn candidates(model: &Model, overdue: impl Fn(InstanceNumber) -> bool) -> Vec<Step> {
    let planner = Planner { model, now: 0 };
    if planner.moving(true).is_some() {
        return Vec::new();
    }
    let members = planner.loaded_databases().flat_map(|database| planner.members(database));
    let lost = members.filter(|(set, element)| {
        overdue(element.instance)
            && model.may_rebuild(element)
            && set.moving.is_none()
            && planner.blocker(set).is_none()
    });
    lost.flat_map(|(set, element)| planner.rebuilds_of(set, element)).collect()
}

impl Planner<'_> {
    fn rebuilds_of(&self, set: &ReplicaSet, element: &Element) -> Vec<Step> {
        let model = self.model;
        let (own, all) = (Load::of(model.elements_of(element.database)), Load::of(model.elements.values()));
        let fits = |target: &&Instance| target.up && !target.is_low_on_disk && model.can_move_to(set, element, target);
        let mut targets: Vec<&Instance> = model.staying().filter(fits).collect();
        targets.sort_by_key(|target| (target.spec.data, own.on(target.number), all.on(target.number)));
        let step = |target: &Instance| {
            let to = MemberSpec { instance: target.number, ..element.member_spec() };
            match self.begin(set, vec![element.number], vec![to]) {
                NextStep::Do(Command::Topology { change: Change::Move(step), .. }) => Some(step),
                _ => None,
            }
        };
        targets.into_iter().filter_map(step).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Reply;
    use crate::model::InstanceSpec;
    use crate::model::lifecycle::Status;
    use crate::planning::planner::next;
    use crate::testing::{FIXED_TIME, accept, instance_down, loaded, report, spec};

    /// Three sets on instances 1 to 3, of which the third is down, and instance 4 as a spare.
    fn grid_with(spare: InstanceSpec) -> Model {
        let mut model = Model { level: 5, ..loaded(3, 3, Some(3)) };
        model.options.rebuild_after = 300;
        accept(&mut model, Command::RegisterInstance { spec: spare, at_ms: FIXED_TIME });
        model.instance_up(4, 1, None, FIXED_TIME).unwrap();
        instance_down(&mut model, 3);
        model
    }

    fn change(model: &mut Model, change: Change) -> bool {
        matches!(accept(model, Command::Topology { change, at_ms: FIXED_TIME }), Reply::Changed { .. })
    }

    #[test]
    fn elements_are_rebuilt_on_a_spare_one_at_a_time() {
        let mut model = grid_with(spec(4));
        assert_eq!(candidates(&model, |_| false), []);
        let steps = candidates(&model, |_| true);
        assert_eq!(Vec::from_iter(steps.iter().map(|step| step.to[0].instance)), [4; 3]);
        assert!(change(&mut model, Change::Rebuild(steps[0].clone())));
        assert_eq!(candidates(&model, |_| true), []);
    }

    #[test]
    fn a_hold_a_stop_a_return_or_a_lost_majority_prevents_even_a_planned_rebuild() {
        let obstacles: [fn(&mut Model); 6] = [
            |model| model.options.rebuild_after = 0,
            |model| model.databases.values_mut().for_each(|database| database.distribution.paused = true),
            |model| assert!(change(model, Change::Pause(true))),
            |model| assert!(change(model, Change::Stopping { instance: 3, incarnation: 1 })),
            |model| drop(model.instance_up(3, 2, None, FIXED_TIME)),
            |model| instance_down(model, 2),
        ];
        for (number, prevent) in obstacles.into_iter().enumerate() {
            let mut model = grid_with(spec(4));
            let planned = candidates(&model, |_| true).remove(0);
            prevent(&mut model);
            assert_eq!(candidates(&model, |_| true), [], "{number}");
            assert!(!change(&mut model, Change::Rebuild(planned)), "{number}");
        }
    }

    #[test]
    fn a_set_without_a_sound_copy_is_not_rebuilt() {
        let mut model = grid_with(spec(4));
        report(&mut model, 1, &[(4, Status::Loaded, "damaged: Corruption")]);
        assert_eq!(candidates(&model, |_| true).len(), 3);
        report(&mut model, 2, &[(5, Status::Loaded, "damaged: Corruption")]);
        assert_eq!(candidates(&model, |_| true).len(), 2);
    }

    #[test]
    fn a_rebuild_is_abandoned_when_its_target_fails() {
        let mut model = grid_with(spec(4));
        let step = candidates(&model, |_| true).remove(0);
        assert!(change(&mut model, Change::Rebuild(step)));
        let moving = model.moves().next().unwrap().1.clone();
        model.elements.get_mut(&moving.to[0].element).unwrap().status = Status::CreateFailed;
        let abandon = Command::Topology { change: Change::Abandon(moving.id), at_ms: FIXED_TIME };
        assert_eq!(next(&model, FIXED_TIME), NextStep::Do(abandon));
    }

    #[test]
    fn a_stop_holds_only_until_the_next_start() {
        let mut model = grid_with(spec(4));
        change(&mut model, Change::Stopping { instance: 3, incarnation: 1 });
        model.instance_up(3, 2, None, FIXED_TIME).unwrap();
        model.instance_down(3, 2, "", FIXED_TIME).unwrap();
        assert_eq!(candidates(&model, |_| true).len(), 3);
    }

    #[test]
    fn a_spare_needs_its_own_failure_domain_and_disk_space() {
        let beside = grid_with(InstanceSpec { host: "host1".into(), name: "other".into(), ..spec(4) });
        let mut grouped = grid_with(InstanceSpec { data_space_group: Some(1), ..spec(4) });
        grouped.instances.get_mut(&1).unwrap().spec.data_space_group = Some(1);
        let mut full = grid_with(spec(4));
        full.instances.get_mut(&4).unwrap().is_low_on_disk = true;
        assert!([beside, grouped, full].iter().all(|model| candidates(model, |_| true).is_empty()));
    }
}
