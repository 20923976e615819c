//! Tests of goals, from the pending changes to the removal of sets when a goal is reached.

use super::*;
use crate::commands::command::Command;
use crate::model::distribution::Departures;
use crate::model::lifecycle::Status::{
    Destroyed, Destroying, Evicted, EvictedLoaded, EvictedUnloading, Loaded, Loading,
};
use crate::model::moves::Outcome;
use crate::model::{DistributionMap, SLOTS, id_of};
use crate::planning::desired_state::{self, reconcile};
use crate::planning::planner::{self, NextStep};
use crate::service::LiveView;
use crate::service::status::database_status;
use crate::testing::{self, FIXED_TIME, accept, instance_down, report, seeded_rng};

fn loaded(instances: u32, k: u32, sets: u32) -> Model {
    Model { level: 2, ..testing::loaded(instances, k, Some(sets)) }
}

fn change(model: &mut Model, change: Change) -> Result<Reply, u32> {
    model
        .apply(&Command::Distribute { name: "demo".into(), change, at_ms: FIXED_TIME })
        .map_err(|refused| refused.number())
}

fn apply(model: &mut Model, pending_changes: PendingChanges) -> Result<(), u32> {
    let before = model.clone();
    change(model, Change::Apply(pending_changes))
        .map(drop)
        .inspect_err(|_| assert_eq!(*model, before, "a refusal changes nothing"))
}

fn sets(number: u32) -> PendingChanges {
    PendingChanges { sets: Some(number), ..PendingChanges::default() }
}

fn departures(instances: &[InstanceNumber]) -> Departures {
    instances.iter().map(|instance| (*instance, None)).collect()
}

fn evict(instances: &[InstanceNumber]) -> PendingChanges {
    PendingChanges { evict: departures(instances), ..PendingChanges::default() }
}

fn demo(model: &Model) -> &Database {
    &model.databases[&1]
}

/// The running instances load their new elements, and the active manager brings the map to the goal.
fn complete_goal(model: &mut Model) {
    let new = model.elements.values().filter(|element| element.status == Status::Uncreated && !element.is_removed());
    for (instance, element) in new.map(|element| (element.instance, element.number)).collect::<Vec<_>>() {
        report(model, instance, &[(element, Loaded, "")]);
    }
    let version = demo(model).distribution.goal.as_ref().map_or(0, |goal| goal.version);
    change(model, Change::Reached { version, notes: Vec::new() }).unwrap();
}

/// The instances of each set.
fn placements(model: &Model) -> Vec<Vec<InstanceNumber>> {
    demo(model).sets.iter().map(|set| model.copies(set).map(|copy| copy.instance).collect()).collect()
}

fn next_steps(model: &Model) -> Vec<String> {
    database_status(model, "demo", &LiveView::default()).unwrap().next_steps
}

#[test]
fn slots_are_assigned_evenly_with_the_fewest_moves() {
    let (mut roll, mut held, mut next) = (seeded_rng(19), vec![1], 2);
    let mut slots = DistributionMap::first(&held).slots;
    for _ in 0..200 {
        let before = held.clone();
        if held.len() > 1 && roll(2) == 0 {
            held.remove(roll(held.len()));
        } else {
            held.extend(next..=next + roll(4) as SetId);
            next += 5;
        }
        let dealt = assign_slots(&slots, &held);
        for set in &held {
            let share = dealt.iter().filter(|owner| *owner == set).count();
            assert!(share.abs_diff(SLOTS / held.len()) <= 1);
        }
        let mut moves = slots.iter().zip(&dealt).filter(|(from, to)| from != to);
        assert!(moves.all(|(from, to)| !held.contains(from) || !before.contains(to)));
        assert!(dealt[0] == slots[0] || !held.contains(&slots[0]), "the home has moved");
        slots = dealt;
    }
}

#[test]
fn t29_sets_are_added_and_removed_one_distribution_at_a_time() {
    let mut model = loaded(6, 3, 1);
    apply(&mut model, sets(3)).unwrap();
    assert_eq!(placements(&model), [[1, 2, 3], [4, 5, 6], [1, 2, 3]]);
    assert_eq!((demo(&model).slot_owners(), demo(&model).map.version), (vec![1], 1), "they have no slots yet");
    assert_eq!(apply(&mut model, sets(4)), Err(44));
    assert_eq!(change(&mut model, Change::Mark(PendingChanges::default())), Err(44));
    complete_goal(&mut model);
    assert_eq!((demo(&model).slot_owners(), demo(&model).map.version), (vec![1, 2, 3], 2));

    apply(&mut model, PendingChanges { remove: departures(&[4, 5, 6]), ..PendingChanges::default() }).unwrap();
    assert_eq!(model.elements[&4].status, Loaded, "it serves until its rows have gone");
    complete_goal(&mut model);
    assert_eq!((demo(&model).slot_owners(), model.elements[&4].status), (vec![1, 3], EvictedLoaded));
    apply(&mut model, PendingChanges { add: [4, 5, 6].into(), ..PendingChanges::default() }).unwrap();
    assert_eq!(demo(&model).sets[2].id, 4, "no id is given twice");
    assert_eq!(demo(&model).distribution.first_sets, Some(1));
}

#[test]
fn a_cancelled_distribution_ends_only_by_its_own_goal() {
    let mut model = loaded(3, 3, 1);
    apply(&mut model, sets(2)).unwrap();
    change(&mut model, Change::Cancel).unwrap();
    let late = change(&mut model, Change::Reached { version: 2, notes: Vec::new() });
    assert!(matches!(late, Ok(Reply::Already { .. })), "the rows may be in the new set, and have to come back");
    complete_goal(&mut model);
    assert_eq!((placements(&model).len(), demo(&model).map.version), (1, 3));
    assert_eq!(demo(&model).distribution.set_replacements, [SetReplacement { set: 2, replacement: None }]);
    assert_eq!(reconcile(&model, 1)[1].goal, desired_state::Goal::Destroyed);
}

#[test]
fn t96_t97_invalid_distribution_changes_are_refused() {
    let mut model = loaded(6, 3, 2);
    assert_eq!(apply(&mut model, evict(&[4, 5])), Err(47));
    assert_eq!(apply(&mut model, evict(&[1, 2, 3, 4, 5, 6])), Err(48));
    assert_eq!(apply(&mut model, PendingChanges { sets: Some(3), ..evict(&[4, 5, 6]) }), Err(45));
    assert_eq!(
        apply(&mut model, PendingChanges { remove: departures(&[1, 2, 3, 4, 5, 6]), ..PendingChanges::default() }),
        Err(48)
    );
    assert_eq!(apply(&mut model, PendingChanges { add: [1, 2, 3].into(), ..PendingChanges::default() }), Err(46));
    assert_eq!(
        change(&mut model, Change::Mark(PendingChanges { add: [1].into(), ..PendingChanges::default() })).map(drop),
        Err(46)
    );
    assert_eq!(
        apply(&mut model, PendingChanges { remove: [(1, Some(2))].into(), ..PendingChanges::default() }),
        Err(46)
    );
    assert_eq!(
        apply(
            &mut model,
            PendingChanges { evict: [(4, Some(1)), (5, None), (6, None)].into(), ..PendingChanges::default() }
        ),
        Err(49)
    );
    assert_eq!(
        apply(
            &mut model,
            PendingChanges { remove: [(1, Some(4))].into(), only: [1].into(), ..PendingChanges::default() }
        ),
        Err(49)
    );
    assert_eq!([0, 1025].map(|number| apply(&mut model, sets(number))), [Err(49); 2]);
    assert_eq!(change(&mut model, Change::Mark(sets(0))).map(drop), Err(49));
    assert_eq!(change(&mut model, Change::Revive(vec![(4, FIXED_TIME)])), Err(51));
    (5..=6).for_each(|instance| instance_down(&mut model, instance));
    assert_eq!(apply(&mut model, sets(1)), Err(50));
    assert_eq!(
        apply(&mut loaded(6, 3, 1), PendingChanges { add: [4, 5].into(), ..PendingChanges::default() }),
        Err(49)
    );
    assert_eq!(apply(&mut testing::loaded(3, 3, None), sets(2)), Err(32));
}

#[test]
fn t10_t51_evicted_elements_leave_memory_and_the_map_and_stay_on_record() {
    let mut model = loaded(3, 1, 3);
    apply(&mut model, evict(&[2])).unwrap();
    assert_eq!(change(&mut model, Change::Cancel), Err(54));
    assert_eq!(placements(&model), [[1], [3]]);
    assert_eq!(reconcile(&model, 2)[0].goal, desired_state::Goal::Unloaded);
    let mut seen = vec![model.elements[&2].status];
    // The first report predates the instance's new desired state.
    for status in [Loaded, EvictedUnloading, Evicted, Loading] {
        report(&mut model, 2, &[(2, status, "")]);
        seen.push(model.elements[&2].status);
    }
    assert_eq!(seen, [EvictedLoaded, EvictedLoaded, EvictedUnloading, Evicted, Evicted]);
    complete_goal(&mut model);
    let status = database_status(&model, "demo", &LiveView::default()).unwrap();
    assert_eq!(
        (status.load.as_str(), status.elements[1].replica_set, status.elements[2].replica_set),
        ("loaded-complete", 0, 2)
    );
    assert!(status.next_steps[0].ends_with("dbDestroy demo -instance host2.instance1"), "{:?}", status.next_steps);
    accept(&mut model, Command::DestroyElements { name: "demo".into(), instance: "host2".into(), at_ms: FIXED_TIME });
    assert_eq!(model.elements[&2].status, Destroying);
    report(&mut model, 2, &[(2, Destroyed, "")]);
    accept(&mut model, Command::CreateElements { name: "demo".into(), instance: "host2".into(), at_ms: FIXED_TIME });
    apply(&mut model, PendingChanges { add: [2].into(), ..PendingChanges::default() }).unwrap();
    assert_eq!(model.elements.keys().copied().collect::<Vec<_>>(), [1, 3, 4]);
}

#[test]
fn t93_a_replacement_has_the_number_and_the_slots_of_the_evicted_set() {
    let mut model = loaded(4, 1, 3);
    let before = demo(&model).map.slots.clone();
    instance_down(&mut model, 2);
    assert!(next_steps(&model)[1].ends_with("quorate-admin dbDistribute demo -evict host2.instance1 -only 2 -apply"));
    apply(&mut model, PendingChanges { evict: [(2, Some(4))].into(), ..PendingChanges::default() }).unwrap();
    complete_goal(&mut model);
    assert_eq!((placements(&model), model.elements[&2].status), (vec![vec![1], vec![4], vec![3]], Evicted));
    assert!(demo(&model).map.slots.iter().copied().map(id_of).eq(before));
    assert!(!demo(&model).map.slots.contains(&2), "it is another generation");
}

#[test]
fn a_revived_set_serves_with_one_copy_and_gets_the_others_when_there_are_hosts() {
    let mut model = loaded(3, 3, 1);
    (2..=3).for_each(|instance| instance_down(&mut model, instance));
    assert!(next_steps(&model).last().unwrap().ends_with("quorate-admin dbRevive demo"));
    change(&mut model, Change::Revive(vec![(1, FIXED_TIME)])).unwrap();
    assert_eq!(reconcile(&model, 1)[1].seed, Some((1, 1)));
    let destroy = Command::DestroyElements { name: "demo".into(), instance: "host1".into(), at_ms: FIXED_TIME };
    assert_eq!(model.apply(&destroy).unwrap_err().number(), 55, "its files are all that there is");
    complete_goal(&mut model);
    assert!(model.is_available(&demo(&model).sets[0]));
    assert!(
        matches!(planner::next(&model, FIXED_TIME), NextStep::Wait(why) if why.contains("needs one more running data instance"))
    );
    for instance in 2..=3 {
        accept(&mut model, Command::InstanceUp { instance, incarnation: 2, start: None, at_ms: FIXED_TIME });
    }
    assert_eq!(crate::planning::planner::simulation::simulate(&model).unwrap().copies.len(), 2);
    assert_eq!(reconcile(&model, 2)[0].goal, desired_state::Goal::Unloaded, "what comes back is not loaded again");
}

#[test]
fn a_loss_rolls_back_the_distribution_in_progress() {
    let mut model = loaded(3, 1, 2);
    apply(&mut model, PendingChanges { add: [3].into(), ..PendingChanges::default() }).unwrap();
    apply(&mut model, evict(&[2])).unwrap();
    complete_goal(&mut model);
    assert_eq!((placements(&model), demo(&model).map.version), (vec![vec![1]], 3));
}

#[test]
fn a_goal_is_not_reached_before_the_named_instance_has_its_replacement() {
    let mut model = loaded(6, 3, 1);
    apply(&mut model, PendingChanges { remove: [(2, Some(5))].into(), ..PendingChanges::default() }).unwrap();
    complete_goal(&mut model);
    assert!(demo(&model).distribution.goal.is_some());
    let NextStep::Do(step) = planner::next(&model, FIXED_TIME) else { panic!("nothing moves") };
    accept(&mut model, step);
    let moved =
        crate::commands::topology::Change::Moved(Outcome { id: model.moves().next().unwrap().1.id, completed: true });
    accept(&mut model, Command::Topology { change: moved, at_ms: FIXED_TIME });
    complete_goal(&mut model);
    assert_eq!((placements(&model), &demo(&model).distribution.goal), (vec![vec![1, 5, 3]], &None));
}

#[test]
fn an_eviction_is_recorded_and_warned_of_until_no_orphans_are_left() {
    let mut model = Model { level: 3, ..loaded(3, 1, 3) };
    let apply = |model: &mut Model, pending_changes| {
        change(model, Change::Apply(pending_changes)).unwrap();
        let version = model.databases[&1].distribution.goal.as_ref().unwrap().version;
        change(model, Change::Reached { version, notes: Vec::new() }).unwrap();
    };
    let warnings = |model: &Model| database_status(model, "demo", &LiveView::default()).unwrap().warnings;
    apply(&mut model, PendingChanges { remove: [(3, None)].into(), ..PendingChanges::default() });
    assert!(model.databases[&1].distribution.lost_sets().is_empty() && warnings(&model).is_empty());

    apply(&mut model, PendingChanges { evict: [(2, None)].into(), ..PendingChanges::default() });
    let distribution = &model.databases[&1].distribution;
    assert_eq!((distribution.lost_sets(), &distribution.history.loss_times[..]), (vec![2], &[FIXED_TIME][..]));
    assert!(warnings(&model)[0].ends_with("check: quorate-admin dbVerify demo -orphans"));
    change(&mut model, Change::Orphans(238)).unwrap();
    assert!(warnings(&model)[0].starts_with("238 child rows have no parent"));
    change(&mut model, Change::Orphans(0)).unwrap();
    assert!(warnings(&model).is_empty());
}

#[test]
fn single_slots_move_alone_and_leave_no_set_empty() {
    let slots =
        |moves: &[(u32, SetId)]| PendingChanges { slots: moves.iter().copied().collect(), ..Default::default() };
    assert!(apply(&mut loaded(3, 3, 3), slots(&[(0, 2)])).is_err(), "older binaries would ignore them");

    let mut model = Model { level: Feature::SlotMoves.level(), ..loaded(3, 3, 3) };
    let mut wanted = demo(&model).map.slots.clone();
    let all_of_first = Vec::from_iter((0..).zip(&wanted).filter(|(_, set)| **set == 1).map(|(slot, _)| (slot, 2)));
    let with_resize = PendingChanges { sets: Some(4), ..slots(&[(0, 2)]) };
    for wrong in [slots(&[(4096, 1)]), slots(&[(0, 9)]), slots(&all_of_first), with_resize] {
        assert_eq!(change(&mut model, Change::Mark(wrong.clone())).map(drop), Err(68));
        assert_eq!(apply(&mut model, wrong), Err(68));
    }
    apply(&mut model, slots(&[(0, wanted[0])])).unwrap();
    assert_eq!(demo(&model).distribution.goal, None);

    apply(&mut model, slots(&[(0, wanted[1]), (1, wanted[0])])).unwrap();
    complete_goal(&mut model);
    wanted.swap(0, 1);
    assert_eq!((&demo(&model).map.slots, demo(&model).slot_owners()), (&wanted, vec![1, 2, 3]));
}

#[test]
fn moved_slots_stay_through_a_replacement_and_an_eviction() {
    let mut model = Model { level: Feature::SlotMoves.level(), ..loaded(4, 1, 3) };
    apply(&mut model, PendingChanges { slots: (0..3000).map(|slot| (slot, 1)).collect(), ..Default::default() })
        .unwrap();
    complete_goal(&mut model);
    let before = demo(&model).map.slots.clone();
    let goal = |pending_changes| {
        let mut model = model.clone();
        apply(&mut model, pending_changes).unwrap();
        demo(&model).distribution.goal.clone().unwrap().slots
    };
    assert_eq!(goal(PendingChanges { remove: [(3, Some(4))].into(), ..Default::default() }), before);
    assert!(goal(evict(&[3])).iter().zip(&before).all(|(new, old)| (new == old) == (*old != 3)));
}
