//! Predicts all steps of the planner, by running it on a copy of the model in which every step succeeds.

use uuid::Uuid;

use super::{NextStep, Planner, next};
use crate::commands::topology::Change;
use crate::commands::{Command, Refused};
use crate::model::lifecycle::{Status, Target};
use crate::model::moves::{Move, Outcome};
use crate::model::topology::DesiredTopology;
use crate::model::{Element, ElementNumber, InstanceNumber, InstanceSpec, Model, ReplicaSet};

/// The steps that follow if the expected instances join and nothing fails.
#[derive(Debug, Default)]
pub struct Plan {
    /// Descriptions for operators, in order.
    pub steps: Vec<String>,
    /// The copies that will be sent: an existing element that has the same rows, and the destination.
    pub copies: Vec<(ElementNumber, InstanceNumber)>,
    /// Why a leaving instance cannot be emptied, or k cannot be reached.
    pub blocker: Option<String>,
    /// Why the grid would not survive the loss of some host afterwards.
    pub single_point_of_failure: Option<String>,
}

/// Executes all desired changes on a copy of the model.
///
/// # Errors
/// When an expected instance could not join.
pub fn simulate(today: &Model) -> Result<Plan, Refused> {
    if let Some(NextStep::Wait(why)) = blocked_set(today) {
        return Ok(Plan { blocker: Some(why), ..Plan::default() });
    }
    let (mut model, mut plan) = (today.clone(), Plan::default());
    model.topology.paused = false;
    for (index, (name, spec)) in (0..).zip(&today.topology.wanted.expected) {
        plan.steps.push(format!("wait for instance {name}"));
        let joined = model.staying().find(|known| known.full_name() == *name).map(|known| known.number);
        let instance = joined.unwrap_or(model.next.instance);
        if joined.is_none() {
            let spec = InstanceSpec {
                identity: Uuid::from_u128(u128::MAX - index),
                peer_address: name.clone(),
                ..spec.clone()
            };
            model.apply(&Command::RegisterInstance { spec, at_ms: 0 })?;
        }
        model.instance_up(instance, 1, None, 0)?;
    }
    loop {
        assume_success(&mut model)?;
        let command = match next(&model, 0) {
            NextStep::Do(command) => command,
            NextStep::Wait(why) if model.topology.wanted != DesiredTopology::default() => {
                return Ok(Plan { blocker: Some(why), ..plan });
            }
            NextStep::Wait(_) | NextStep::Done => {
                return Ok(Plan { single_point_of_failure: model.single_point_of_failure(), ..plan });
            }
        };
        let name = |instance| model.instances[instance].full_name();
        plan.steps.extend(match &command {
            Command::Topology { change: Change::Move(step), .. } => {
                let any = &model.elements[&step.members[0]];
                let same = today.elements_of(any.database).filter(|same| same.set == any.set && !same.witness);
                let same = same.min_by_key(|same| !same.status.is_loaded());
                plan.copies
                    .extend(step.to.iter().filter(|to| !to.witness).filter_map(|to| Some((same?.number, to.instance))));
                Some(model.describe_step(step))
            }
            Command::Topology { change: Change::Release(instance), .. } if !model.instances[instance].up => {
                Some(format!("delete instance {}", name(instance)))
            }
            Command::AddManager { instance, .. } => Some(format!("make {} a management instance", name(instance))),
            Command::RemoveManager { instance, .. } => {
                Some(format!("remove {} from the management instances", name(instance)))
            }
            _ => None,
        });
        model.apply(&command)?;
    }
}

/// A set whose majority depends on a leaving instance that is down. The simulation must not assume success for it,
/// because operators wipe the directory of an instance whose replacement was accepted.
fn blocked_set(model: &Model) -> Option<NextStep> {
    let planner = Planner { model, now: 0 };
    let kept = model.databases.values().filter(|database| database.target != Target::Destroyed);
    kept.flat_map(|database| planner.members(database))
        .filter(|(_, member)| model.is_leaving(member.instance) && !model.instances[&member.instance].up)
        .find_map(|(set, _)| planner.blocker(set))
        .or_else(|| model.moves().find_map(|(set, moving)| blocked_after_move(model, set, moving)))
}

/// The same for the voters that a move leads to. Until its outcome is recorded they may be the voters already, even if
/// it is being abandoned.
fn blocked_after_move(model: &Model, set: &ReplicaSet, moving: &Move) -> Option<NextStep> {
    let stay = model.members(set).filter(|member| !moving.from.contains(&member.number));
    let voters: Vec<&Element> = stay.chain(moving.to.iter().map(|to| &model.elements[&to.element])).collect();
    let is_up = |voter: &Element| model.instances[&voter.instance].up;
    let missed = voters.iter().find(|voter| model.is_leaving(voter.instance) && !is_up(voter))?;
    // A new member that is not loaded yet counts: it either has no vote, or has caught up.
    let left = voters.iter().filter(|voter| is_up(voter) && !voter.status.is_failed()).count();
    (left * 2 <= voters.len() && model.databases[&missed.database].target != Target::Destroyed).then(|| {
        NextStep::Wait(format!(
            "{} is changing its members, and may now have no majority without {}",
            model.set_name(missed),
            model.instances[&missed.instance].full_name()
        ))
    })
}

/// Completes the work in progress, as instances would.
fn assume_success(model: &mut Model) -> Result<(), Refused> {
    for moving in model.moves().map(|(_, moving)| moving.clone()).collect::<Vec<_>>() {
        model.end_move(Outcome { id: moving.id, completed: !moving.abandoned });
    }
    model.elements.retain(|_, element| element.replaced_by.is_none());
    for element in model.elements.values_mut().filter(|element| model.instances[&element.instance].up) {
        if model.databases[&element.database].target == Target::Destroyed {
            element.status = Status::Destroyed;
        } else if !element.is_initial_member && !element.status.is_failed() && !element.is_removed() {
            (element.status, element.created) = (Status::Loaded, true);
        }
    }
    model.purge_destroyed(0);
    model.confirm_memberships(&model.memberships(), 0);
    model
        .topology
        .released
        .clone()
        .into_iter()
        .try_for_each(|instance| model.instance_down(instance, u64::MAX, "", 0).map(drop))
}
