//! Tests of plans, and a simulation that executes them while processes die, desired state arrives late and operators
//! change their requests.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::commands::command::Command;
use crate::model::ElementNumber;
use crate::model::lifecycle::Target;
use crate::model::moves::Outcome;
use crate::planning::desired_state::{DesiredElement, Goal, directory, reconcile};
use crate::planning::planner::simulation::simulate;
use crate::planning::planner::{NextStep, is_applied, next};
use crate::testing::{self, FIXED_TIME, accept, instance_down, seeded_rng, spec};

fn grid(k: u32, sets: u32) -> Model {
    Model { level: 2, ..testing::loaded(3, k, Some(sets)) }
}

fn change(model: &mut Model, change: Change) {
    accept(model, Command::Topology { change, at_ms: FIXED_TIME });
}

fn start(model: &mut Model, instance: InstanceNumber) {
    let incarnation = model.instances[&instance].incarnation + 1;
    accept(model, Command::InstanceUp { instance, incarnation, start: None, at_ms: FIXED_TIME });
}

fn join(model: &mut Model, spec: InstanceSpec) {
    let instance = model.next.instance;
    accept(model, Command::RegisterInstance { spec, at_ms: FIXED_TIME });
    start(model, instance);
}

fn delete(model: &mut Model, instance: InstanceNumber) {
    change(model, Change::Apply(DesiredTopology { leaving: [instance].into(), ..DesiredTopology::default() }));
}

#[test]
fn t64_no_plan_puts_two_copies_on_one_host_or_into_one_group() {
    let mut model = grid(3, 1);
    model.instances.get_mut(&2).unwrap().spec.data_space_group = Some(2);
    join(&mut model, InstanceSpec { host: "host1".into(), name: "other".into(), ..spec(4) });
    join(&mut model, InstanceSpec { data_space_group: Some(2), ..spec(5) });
    delete(&mut model, 3);
    assert!(simulate(&model).unwrap().blocker.unwrap().contains("needs one more running data instance"));
    let other = Command::CreateDatabase {
        name: "other".into(),
        replica_sets: None,
        isolation: None,
        auto_placement: false,
        at_ms: FIXED_TIME,
    };
    assert_eq!(model.apply(&other).unwrap_err().number(), 7);
    join(&mut model, spec(6));
    let steps = [
        "move replica set 1 of database demo from host3.instance1 to host6.instance1",
        "make host6.instance1 a management instance",
        "remove host3.instance1 from the management instances",
        "delete instance host3.instance1",
    ];
    assert_eq!(simulate(&model).unwrap().steps, steps);
}

#[test]
fn a_fourth_and_a_fifth_host_get_their_share_with_the_fewest_moves() {
    let mut model = grid(3, 20);
    for (instance, moves) in [(4, 15), (5, 24)] {
        join(&mut model, spec(instance));
        assert_eq!(simulate(&model).unwrap().copies.len(), moves);
    }
    accept(
        &mut model,
        Command::CreateDatabase {
            name: "other".into(),
            replica_sets: None,
            isolation: None,
            auto_placement: false,
            at_ms: FIXED_TIME,
        },
    );
    assert!((1..=5).all(|instance| model.elements_of(2).filter(|element| element.instance == instance).count() == 3));
}

#[test]
fn the_only_copy_is_not_deleted_with_its_instance_unless_its_database_is_destroyed() {
    let mut model = grid(1, 3);
    instance_down(&mut model, 3);
    delete(&mut model, 3);
    assert_eq!(simulate(&model).unwrap().blocker.unwrap(), "replica set 3 of database demo has no majority");
    model.databases.get_mut(&1).unwrap().target = Target::Destroyed;
    assert_eq!(simulate(&model).unwrap().blocker, None);
}

#[test]
fn incomplete_copies_do_not_allow_replacing_an_instance() {
    let mut world = World::new(grid(1, 1));
    join(&mut world.model, spec(4));
    set_k(&mut world.model, 3);
    world.manage();
    let model = &mut world.model;
    instance_down(model, 1);
    assert!(matches!(
        model.may_use_old_copy(spec(1).identity),
        Err(crate::planning::old_copy::OldCopyError::Moving(_))
    ));
    delete(model, 1);
    assert_eq!(simulate(model).unwrap().blocker.unwrap(), "replica set 1 of database demo has no majority");
}

/// Why `instanceReplace` would be refused.
fn replacement_error(model: &Model, instance: InstanceNumber) -> Option<String> {
    let (mut model, expected) = (model.clone(), [("host99.instance1".to_owned(), spec(99))].into());
    change(&mut model, Change::Apply(DesiredTopology { expected, leaving: [instance].into(), k: None, hosts: None }));
    simulate(&model).unwrap().blocker
}

#[test]
fn the_target_of_a_move_is_not_replaced_before_it_is_known_not_to_have_the_only_copy() {
    let mut world = World::new(grid(1, 1));
    delete(&mut world.model, 1);
    world.manage();
    instance_down(&mut world.model, 2);
    world.manage();
    assert!(world.model.moves().all(|(_, moving)| moving.abandoned));
    assert_eq!(
        replacement_error(&world.model, 2).unwrap(),
        "replica set 1 of database demo is changing its members, and may now have no majority without host2.instance1"
    );
    // The source remains the leader, and reports that it is still a voter.
    (0..2).for_each(|_| world.round());
    assert_eq!(replacement_error(&world.model, 2), None);
}

#[test]
fn the_copy_that_stays_when_k_falls_is_not_replaced_while_the_others_may_have_lost_their_votes() {
    for (instance, refused) in [(1, true), (2, false)] {
        let mut world = World::new(grid(3, 1));
        set_k(&mut world.model, 1);
        world.manage();
        instance_down(&mut world.model, instance);
        world.manage();
        assert_eq!(replacement_error(&world.model, instance).is_some(), refused, "instance {instance}");
    }
}

fn set_k(model: &mut Model, k: u32) {
    change(model, Change::Apply(DesiredTopology { k: Some(k), ..DesiredTopology::default() }));
}

#[test]
fn two_copies_are_added_at_once_and_only_with_enough_hosts() {
    let mut model = grid(1, 1);
    set_k(&mut model, 3);
    assert_eq!(
        simulate(&model).unwrap().steps,
        ["change replica set 1 of database demo: add a copy on host2.instance1, add a copy on host3.instance1"]
    );
    set_k(&mut model, 5);
    assert!(simulate(&model).unwrap().blocker.unwrap().contains("one more running data instance"));
    join(&mut model, InstanceSpec { data_space_group: Some(5), ..spec(4) });
    change(&mut model, Change::Cancel);
    assert!(simulate(&model).unwrap().steps.is_empty());
    accept(
        &mut model,
        Command::CreateDatabase {
            name: "other".into(),
            replica_sets: None,
            isolation: None,
            auto_placement: false,
            at_ms: FIXED_TIME,
        },
    );
}

#[test]
fn a_witness_takes_the_place_of_a_copy_on_an_instance_of_its_own() {
    let mut model = grid(3, 3);
    set_k(&mut model, 2);
    assert!(simulate(&model).unwrap().blocker.unwrap().contains("for its witness"));
    join(
        &mut model,
        InstanceSpec { host: "host3".into(), name: "small".into(), data: false, management: true, ..spec(4) },
    );
    let plan = simulate(&model).unwrap();
    assert_eq!(
        plan.steps,
        [1, 2, 3].map(|set| format!(
            "change replica set {set} of database demo: add a witness on host3.small, drop the copy on host3.instance1"
        ))
    );
    assert_eq!((plan.copies, plan.blocker), (vec![], None));
}

#[test]
fn no_copy_is_replaced_by_a_witness_once_another_has_failed() {
    let mut world = World::new(grid(3, 1));
    join(&mut world.model, spec(4));
    set_k(&mut world.model, 2);
    world.manage();
    instance_down(&mut world.model, 2);
    world.manage();
    let (_, moving) = world.model.moves().next().unwrap();
    assert_eq!((&moving.from[..], moving.abandoned), (&[3][..], true));
}

fn two_copies_and_a_witness() -> Model {
    let mut model = Model { level: 2, ..testing::grid(3, 1) };
    model.grid.as_mut().unwrap().k = 2;
    accept(
        &mut model,
        Command::CreateDatabase {
            name: "demo".into(),
            replica_sets: Some(1),
            isolation: None,
            auto_placement: false,
            at_ms: FIXED_TIME,
        },
    );
    testing::all_report(&mut model, Status::Loaded);
    model
}

#[test]
fn the_directory_names_the_witness_of_a_set() {
    let model = two_copies_and_a_witness();
    let set = &directory(&model, 1)[0].sets[0];
    assert_eq!((set.members.len(), set.witnesses.len()), (3, 1));
    assert!(model.elements[&set.witnesses[0]].witness);
}

#[test]
fn a_witness_moves_to_free_a_host_for_a_copy_while_both_copies_exist() {
    let mut model = two_copies_and_a_witness();
    join(&mut model, spec(4));
    let planned = |groups: [u32; 4], edit: &dyn Fn(&mut Model)| {
        let mut model = model.clone();
        model.instances.values_mut().zip(groups).for_each(|(known, group)| known.spec.data_space_group = Some(group));
        edit(&mut model);
        simulate(&model).unwrap()
    };
    for plan in [planned([1, 2, 1, 2], &|model| delete(model, 1)), planned([1, 2, 3, 2], &|model| set_k(model, 3))] {
        assert_eq!(plan.blocker, None);
        assert_eq!(
            plan.steps[0],
            "move the witness of replica set 1 of database demo from host3.instance1 to host4.instance1"
        );
    }
    let after_a_cancel = planned([1, 2, 3, 2], &|model| {
        set_k(model, 3);
        model.topology.balancing = false;
        World::new(model.clone()).manage();
    });
    assert_eq!(after_a_cancel.blocker, None);
    let without_first = |k| {
        planned([1, 2, 1, 2], &|model| {
            instance_down(model, 1);
            delete(model, 1);
            set_k(model, k);
        })
    };
    assert!(without_first(2).blocker.unwrap().contains("cannot be moved without the copy on host1.instance1"));
    assert_eq!(without_first(1).blocker, None);
}

#[test]
fn an_instance_of_a_group_that_is_left_from_a_higher_k_is_replaced() {
    let mut world = World::new(grid(3, 1));
    world.model.instances.get_mut(&3).unwrap().spec.data_space_group = Some(3);
    set_k(&mut world.model, 1);
    world.heal();
    let replacement = InstanceSpec { data_space_group: Some(3), ..spec(6) };
    let expected = [("host6.instance1".to_owned(), replacement.clone())].into();
    change(&mut world.model, Change::Apply(DesiredTopology { expected, leaving: [3].into(), k: None, hosts: None }));
    assert_eq!(simulate(&world.model).unwrap().blocker, None);
    join(&mut world.model, replacement);
    world.heal();
    assert!(world.model.topology.must_stop(3));
}

#[test]
fn a_change_beside_a_dead_host_is_applied_although_the_work_is_not_even() {
    let fewer_copies = |model: &mut Model| set_k(model, 1);
    let another_host = |model: &mut Model| {
        join(model, spec(4));
        join(model, spec(5));
        delete(model, 2);
    };
    for edit in [fewer_copies, another_host] {
        let mut world = World::new(grid(3, 3));
        instance_down(&mut world.model, 1);
        edit(&mut world.model);
        for _ in 0..50 {
            let at_rest =
                world.model.topology.wanted == DesiredTopology::default() && world.model.moves().next().is_none();
            assert!(at_rest || !is_applied(&world.model));
            world.round();
        }
        assert!(is_applied(&world.model) && matches!(next(&world.model, FIXED_TIME), NextStep::Wait(_)));
        start(&mut world.model, 1);
        assert!(!is_applied(&world.model), "the work can be spread now");
    }
}

#[test]
fn a_witness_does_not_count_as_a_copy() {
    let mut world = World::new(grid(1, 1));
    set_k(&mut world.model, 2);
    world.heal();
    let desired = &reconcile(&world.model, 1)[0];
    assert!(desired.members.iter().map(|member| desired.is_another_copy(member.element)).eq([false, true, false]));
}

#[test]
fn t142_a_host_is_removed_with_its_last_instance() {
    let mut model = grid(3, 1);
    delete(&mut model, 3);
    assert!(simulate(&model).unwrap().blocker.is_some(), "its copy has nowhere to go");
    let mut world = World::new(model);
    world.heal();
    assert!(world.model.instances_named("host3").is_empty());
}

/// The model, and the state that it learns of only by reports: each instance's desired state, and the voters in each
/// set's log.
struct World {
    model: Model,
    desired: BTreeMap<InstanceNumber, Vec<DesiredElement>>,
    /// Two voter sets during a joint consensus change.
    voters: BTreeMap<u32, Vec<BTreeSet<ElementNumber>>>,
    /// The instance that leads each set, and whether it has received desired state since it was elected.
    leaders: BTreeMap<u32, (InstanceNumber, bool)>,
    destroyed: BTreeSet<ElementNumber>,
    /// Reports in flight.
    outcomes: Vec<Outcome>,
}

impl World {
    fn new(model: Model) -> Self {
        let voters =
            model.databases[&1].sets.iter().map(|set| (set.id, vec![set.members.iter().copied().collect()])).collect();
        Self {
            model,
            voters,
            desired: BTreeMap::new(),
            leaders: BTreeMap::new(),
            destroyed: BTreeSet::new(),
            outcomes: Vec::new(),
        }
    }

    fn manage(&mut self) {
        self.model.confirm_memberships(&self.model.memberships(), FIXED_TIME);
        if let NextStep::Do(command) = next(&self.model, FIXED_TIME) {
            assert!(matches!(accept(&mut self.model, command), Reply::Changed { .. }), "a step leads on");
        }
    }

    fn apply_desired_state(&mut self, instance: InstanceNumber) {
        let desired_elements = reconcile(&self.model, instance);
        for desired in &desired_elements {
            let status = if desired.goal == Goal::Destroyed { Status::Destroyed } else { Status::Loaded };
            self.destroyed.extend((status == Status::Destroyed).then_some(desired.element));
            testing::report(&mut self.model, instance, &[(desired.element, status, "")]);
        }
        self.desired.insert(instance, desired_elements);
        self.leaders.values_mut().for_each(|(leader, confirmed)| *confirmed |= *leader == instance);
        if self.model.topology.must_stop(instance) {
            instance_down(&mut self.model, instance);
        }
    }

    /// Each electable element of the instance leads for one step, using the instance's own desired state.
    fn lead(&mut self, instance: InstanceNumber) {
        let runs = |element: &ElementNumber| {
            self.model.elements.get(element).is_some_and(|element| element.status.is_loaded())
        };
        for desired in self.desired.get(&instance).into_iter().flatten() {
            let voters = self.voters.get_mut(&desired.set).unwrap();
            let decides = |half: &BTreeSet<_>| half.iter().filter(|voter| runs(voter)).count() * 2 > half.len();
            if !voters.iter().any(|half| half.contains(&desired.element)) || !voters.iter().all(decides) {
                continue;
            }
            let (leader, confirmed) = self.leaders.entry(desired.set).or_default();
            *confirmed &= std::mem::replace(leader, instance) == instance;
            if !*confirmed || desired.witnesses().contains(&desired.element) {
                continue;
            }
            let last = voters.last().unwrap().clone();
            let (wanted, outcome) = desired.target_voters(|element| last.contains(&element));
            let wanted: BTreeSet<_> = wanted.iter().map(|place| place.element).collect();
            if voters.iter().eq([&wanted]) {
                self.outcomes.extend(outcome);
            } else if wanted.difference(&last).all(runs) && decides(&wanted) {
                *voters = if voters.contains(&wanted) { vec![wanted] } else { vec![last, wanted] };
            }
        }
    }

    fn deliver_outcomes(&mut self) {
        for outcome in std::mem::take(&mut self.outcomes) {
            change(&mut self.model, Change::Moved(outcome));
        }
    }

    /// Every running instance takes a step.
    fn round(&mut self) {
        self.manage();
        for instance in self.model.instances.keys().copied().collect::<Vec<_>>() {
            if self.model.instances[&instance].up {
                self.lead(instance);
                self.apply_desired_state(instance);
                self.lead(instance);
            }
        }
        self.deliver_outcomes();
    }

    /// Operators wipe the directory of an instance whose replacement was accepted. So it must be refused for every down
    /// instance that a majority of the actual voters needs. Returns how many such instances the model's members alone
    /// do not reveal.
    fn check_replacements(&self, seed: u64) -> usize {
        let model = &self.model;
        let host = |voter: &ElementNumber| &model.instances[&model.elements[voter].instance];
        let mut unreported = 0;
        for set in &model.databases[&1].sets {
            let halves = self.voters[&set.id].iter();
            for voters in halves.filter(|half| half.iter().filter(|voter| host(voter).up).count() * 2 <= half.len()) {
                for needed in voters.iter().map(host).filter(|host| !host.up) {
                    assert!(replacement_error(model, needed.number).is_some(), "seed {seed}: {voters:?}");
                    unreported += usize::from(*voters != set.members.iter().copied().collect());
                }
            }
        }
        unreported
    }

    /// Runs all instances and delivers all messages until nothing is left to do.
    fn heal(&mut self) {
        change(&mut self.model, Change::Pause(false));
        while self.model.staying().filter(|instance| instance.spec.data).count() < 5 {
            let spec = spec(self.model.next.instance);
            join(&mut self.model, spec);
        }
        for _ in 0..200 {
            self.manage();
            for instance in self.model.instances.keys().copied().collect::<Vec<_>>() {
                if !self.model.instances[&instance].up {
                    start(&mut self.model, instance);
                }
                self.lead(instance);
                self.apply_desired_state(instance);
                self.lead(instance);
            }
            self.deliver_outcomes();
            if next(&self.model, FIXED_TIME) == NextStep::Done {
                return;
            }
        }
    }
}

#[test]
fn no_vote_is_destroyed_and_every_change_ends_whatever_is_interrupted() {
    let (mut moved, mut departed, mut unreported, mut reached) = (0, 0, 0, BTreeSet::new());
    for seed in 0..300 {
        let (mut below, mut world) = (seeded_rng(seed), World::new(grid(if seed % 3 == 0 { 1 } else { 3 }, 3)));
        for _ in 0..1500 {
            let model = &mut world.model;
            let Instance { number, up, .. } = *model.instances.values().nth(below(model.instances.len())).unwrap();
            match (below(60), up) {
                (0, _) if model.instances.len() < 7 => {
                    join(model, InstanceSpec { data: below(6) > 0, management: true, ..spec(model.next.instance) })
                }
                (1, _) if model.staying().count() > 3 => delete(model, number),
                (2, _) => {
                    change(model, [Change::Cancel, Change::Pause(true), Change::Pause(false)][below(6).min(2)].clone())
                }
                (3 | 4, true) => {
                    instance_down(model, number);
                    unreported += world.check_replacements(seed);
                }
                (5..15, _) => world.manage(),
                (15..20, _) => world.deliver_outcomes(),
                (20, _) => world.outcomes.clear(),
                (21, _) if below(3) == 0 => set_k(model, [1, 2, 3, 5][below(4)]),
                (21..38, true) => world.apply_desired_state(number),
                (38.., true) => world.lead(number),
                (38.., false) => start(model, number),
                _ => {}
            }
            for voters in world.voters.values().flatten() {
                assert!(voters.len() % 2 == 1 && voters.is_disjoint(&world.destroyed), "seed {seed}: {voters:?}");
                let left = voters.iter().filter(|voter| world.model.elements.contains_key(voter)).count();
                assert_eq!(left, voters.len(), "seed {seed}: {voters:?}");
            }
        }
        world.heal();
        let model = &world.model;
        assert_eq!(next(model, FIXED_TIME), NextStep::Done, "seed {seed}");
        for set in &model.databases[&1].sets {
            assert_eq!(world.voters[&set.id], [set.members.iter().copied().collect()], "seed {seed}");
        }
        let loads = model
            .instances
            .values()
            .filter(|instance| instance.spec.data)
            .map(|instance| reconcile(model, instance.number).len());
        reached.insert(model.k());
        // A witness may block the placement of a copy.
        assert!(model.k() == 2 || loads.clone().max().unwrap() <= loads.min().unwrap() + 1, "seed {seed}");
        (moved, departed) = (moved + world.destroyed.len(), departed + model.topology.departed.len());
    }
    assert_eq!(reached, [1, 2, 3, 5].into());
    assert!(moved > 1000 && departed > 300, "the runs do something: {moved} moves, {departed} instances deleted");
    assert!(unreported > 50, "only {unreported} kills fell between a change of voters and its report");
}
