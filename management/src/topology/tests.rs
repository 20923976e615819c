//! Plans, and a simulation of carrying them out while processes die, orders are late and operators change their minds.

use super::moves::Outcome;
use super::planner::{Next, foresee, next};
use super::*;
use crate::command::Command;
use crate::orders::{ElementOrder, Goal, reconcile};
use crate::testing::{self, THEN, accept, dice, instance_down, spec};

fn grid(k: u32, sets: u32) -> Model {
    Model { level: 2, ..testing::loaded(3, k, Some(sets)) }
}

fn change(model: &mut Model, change: Change) {
    accept(model, Command::Topology { change, at_ms: THEN });
}

fn start(model: &mut Model, instance: InstanceNumber) {
    let incarnation = model.instances[&instance].incarnation + 1;
    accept(model, Command::InstanceUp { instance, incarnation, start: None, at_ms: THEN });
}

fn join(model: &mut Model, spec: InstanceSpec) {
    let instance = model.next.instance;
    accept(model, Command::RegisterInstance { spec, at_ms: THEN });
    start(model, instance);
}

fn delete(model: &mut Model, instance: InstanceNumber) {
    change(model, Change::Apply(Wishes { leaving: [instance].into(), ..Wishes::default() }));
}

#[test]
fn t64_no_plan_puts_two_copies_on_one_host_or_into_one_group() {
    let mut model = grid(3, 1);
    model.instances.get_mut(&2).unwrap().spec.data_space_group = Some(2);
    join(&mut model, InstanceSpec { host: "host1".into(), name: "other".into(), ..spec(4) });
    join(&mut model, InstanceSpec { data_space_group: Some(2), ..spec(5) });
    delete(&mut model, 3);
    assert!(foresee(&model).unwrap().obstacle.unwrap().contains("needs one more running data instance"));
    let other = Command::CreateDatabase { name: "other".into(), replica_sets: None, at_ms: THEN };
    assert_eq!(model.apply(&other).unwrap_err().number(), 7);
    join(&mut model, spec(6));
    let steps = [
        "move replica set 1 of database demo from host3.instance1 to host6.instance1",
        "make host6.instance1 a management instance",
        "take host3.instance1 out of the management instances",
        "delete instance host3.instance1",
    ];
    assert_eq!(foresee(&model).unwrap().steps, steps);
}

#[test]
fn a_fourth_and_a_fifth_host_get_their_share_with_the_fewest_moves() {
    let mut model = grid(3, 20);
    for (instance, moves) in [(4, 15), (5, 24)] {
        join(&mut model, spec(instance));
        assert_eq!(foresee(&model).unwrap().copies.len(), moves);
    }
    accept(&mut model, Command::CreateDatabase { name: "other".into(), replica_sets: None, at_ms: THEN });
    assert!((1..=5).all(|instance| model.elements_of(2).filter(|element| element.instance == instance).count() == 3));
}

#[test]
fn the_only_copy_is_not_deleted_with_its_instance_unless_its_database_is_destroyed() {
    let mut model = grid(1, 3);
    instance_down(&mut model, 3);
    delete(&mut model, 3);
    assert_eq!(foresee(&model).unwrap().obstacle.unwrap(), "replica set 3 of database demo has no majority");
    model.databases.get_mut(&1).unwrap().target = Target::Destroyed;
    assert_eq!(foresee(&model).unwrap().obstacle, None);
}

/// The model, and what it only hears of: the orders that each instance has, and the voters in each set's own log.
struct World {
    model: Model,
    orders: BTreeMap<InstanceNumber, Vec<ElementOrder>>,
    voters: BTreeMap<u32, BTreeSet<ElementNumber>>,
    /// Where each set is led, and whether that instance has had orders since.
    leaders: BTreeMap<u32, (InstanceNumber, bool)>,
    destroyed: BTreeSet<ElementNumber>,
    /// Reports on their way.
    outcomes: Vec<Outcome>,
}

impl World {
    fn new(model: Model) -> Self {
        let voters =
            model.databases[&1].sets.iter().map(|set| (set.id, set.members.iter().copied().collect())).collect();
        Self {
            model,
            voters,
            orders: BTreeMap::new(),
            leaders: BTreeMap::new(),
            destroyed: BTreeSet::new(),
            outcomes: Vec::new(),
        }
    }

    fn manage(&mut self) {
        self.model.seats_taken(&self.model.seats(), THEN);
        if let Next::Do(command) = next(&self.model, THEN) {
            assert!(matches!(accept(&mut self.model, command), Reply::Changed { .. }), "a step leads on");
        }
    }

    fn obey(&mut self, instance: InstanceNumber) {
        let orders = reconcile(&self.model, instance);
        for order in &orders {
            let status = if order.goal == Goal::Destroyed { Status::Destroyed } else { Status::Loaded };
            self.destroyed.extend((status == Status::Destroyed).then_some(order.element));
            testing::report(&mut self.model, instance, &[(order.element, status, "")]);
        }
        self.orders.insert(instance, orders);
        self.leaders.values_mut().for_each(|(leader, confirmed)| *confirmed |= *leader == instance);
        if self.model.topology.is_over(instance) {
            instance_down(&mut self.model, instance);
        }
    }

    /// Each element of the instance that could be elected leads for one step, by the orders that it has.
    fn lead(&mut self, instance: InstanceNumber) {
        let runs = |element: &ElementNumber| {
            self.model.elements.get(element).is_some_and(|element| element.status.is_loaded())
        };
        for order in self.orders.get(&instance).into_iter().flatten() {
            let voters = self.voters.get_mut(&order.set).unwrap();
            if !voters.contains(&order.element) || voters.iter().filter(|voter| runs(voter)).count() * 2 <= voters.len()
            {
                continue;
            }
            let (leader, confirmed) = self.leaders.entry(order.set).or_default();
            *confirmed &= std::mem::replace(leader, instance) == instance;
            if !*confirmed {
                continue;
            }
            let (wanted, outcome) = order.aim(|element| voters.contains(&element));
            let wanted: BTreeSet<_> = wanted.iter().map(|place| place.element).collect();
            if wanted == *voters {
                self.outcomes.extend(outcome);
            } else if wanted.difference(voters).all(runs) {
                *voters = wanted.into_iter().chain([order.element]).collect();
            }
        }
    }

    fn hear(&mut self) {
        for outcome in std::mem::take(&mut self.outcomes) {
            change(&mut self.model, Change::Moved(outcome));
        }
    }

    /// Everybody runs and hears everything, until nothing is left to do.
    fn heal(&mut self) {
        change(&mut self.model, Change::Pause(false));
        for _ in 0..200 {
            self.manage();
            for instance in self.model.instances.keys().copied().collect::<Vec<_>>() {
                if !self.model.instances[&instance].up {
                    start(&mut self.model, instance);
                }
                self.lead(instance);
                self.obey(instance);
                self.lead(instance);
            }
            self.hear();
            if next(&self.model, THEN) == Next::Done {
                return;
            }
        }
    }
}

#[test]
fn no_vote_is_destroyed_and_every_change_ends_whatever_is_interrupted() {
    let (mut moved, mut departed) = (0, 0);
    for seed in 0..300 {
        let (mut below, mut world) = (dice(seed), World::new(grid(if seed % 3 == 0 { 1 } else { 3 }, 3)));
        for _ in 0..1500 {
            let model = &mut world.model;
            let Instance { number, up, .. } = *model.instances.values().nth(below(model.instances.len())).unwrap();
            match (below(60), up) {
                (0, _) if model.instances.len() < 6 => join(model, spec(model.next.instance)),
                (1, _) if model.staying().count() > 3 => delete(model, number),
                (2, _) => {
                    change(model, [Change::Cancel, Change::Pause(true), Change::Pause(false)][below(6).min(2)].clone())
                }
                (3 | 4, true) => instance_down(model, number),
                (5..15, _) => world.manage(),
                (15..20, _) => world.hear(),
                (20, _) => world.outcomes.clear(),
                (21..38, true) => world.obey(number),
                (38.., true) => world.lead(number),
                (38.., false) => start(model, number),
                _ => {}
            }
            for voters in world.voters.values() {
                let left = voters.iter().filter(|voter| world.model.elements.contains_key(voter)).count();
                assert_eq!(left, voters.len(), "seed {seed}: {voters:?}");
            }
        }
        world.heal();
        let model = &world.model;
        assert_eq!(next(model, THEN), Next::Done, "seed {seed}");
        for set in &model.databases[&1].sets {
            assert_eq!(world.voters[&set.id], set.members.iter().copied().collect(), "seed {seed}");
        }
        let loads = model.instances.keys().map(|instance| reconcile(model, *instance).len());
        assert!(loads.clone().max().unwrap() <= loads.min().unwrap() + 1, "seed {seed}");
        (moved, departed) = (moved + world.destroyed.len(), departed + model.topology.departed.len());
    }
    assert!(moved > 1000 && departed > 300, "the runs do something: {moved} moves, {departed} instances deleted");
}
