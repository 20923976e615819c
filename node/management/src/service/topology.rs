//! The operators' commands that add and remove instances.
//!
//! Every change is first simulated to completion on a copy of the model. A change that the existing hosts and disks
//! cannot complete is not started.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::admin as pb;
use uuid::Uuid;

use super::admin::AdminService;
use super::disk_space;
use super::live::LiveView;
use super::port::PortError;
use crate::commands::topology::Change;
use crate::commands::{Command, Refused};
use crate::model::topology::DesiredTopology;
use crate::model::{ElementNumber, Instance, InstanceSpec, Model};
use crate::planning::editing::Editor;
use crate::planning::planner::simulation::Plan;
use crate::planning::planner::{self, NextStep};

impl AdminService {
    /// Records unresponsive instances as down, and returns a copy of the newest model. Commands are applied against the
    /// recorded state, so they must be planned against it too.
    pub(super) async fn current_model(&self) -> Result<(Model, LiveView), PortError> {
        let known = self.port.read().await?;
        known.grid.as_ref().ok_or(Refused::NoGrid)?;
        let live = self.port.live();
        for (&instance, lost) in &live.unreachable {
            let Some(gone) = known.instances.get(&instance).filter(|gone| gone.up) else { continue };
            let (incarnation, message) = (gone.incarnation, lost.reason.clone());
            let down = Command::InstanceDown { instance, incarnation, message, at_ms: live.now_ms };
            // Refused only for one that has departed meanwhile.
            drop(self.port.propose(down).await?);
        }
        Ok((Model::clone(&*self.port.read().await?), live))
    }

    pub(super) async fn change_model(&self, request: &pb::ModelChangeRequest) -> Result<pb::TopologyReply, PortError> {
        let _one_at_a_time = self.stop_lock.lock().await;
        let (mut model, live) = self.current_model().await?;
        let (draft, written) = edit(&model, request)?;
        let applies = request.apply || request.dry_run;
        let steps = if applies { super::versions::steps(&model, &draft) } else { Vec::new() };
        // Commands for single instances and for k are explicit, so they may introduce a single point of failure.
        let has_to_survive = draft.hosts.is_some() && model.single_point_of_failure().is_none();
        let command = Command::Topology {
            change: if applies { Change::Apply(draft) } else { Change::Draft(draft) },
            at_ms: live.now_ms,
        };
        model.apply(&command)?;
        let plan = if applies { simulate(model.clone()).await? } else { Plan::default() };
        if let Some(advice) = joint_replacement(&model, request, &plan) {
            return Err(Refused::Impossible(advice).into());
        }
        self.check(&model, &plan).await?;
        if let Some(why) = plan.single_point_of_failure.as_ref().filter(|_| has_to_survive) {
            return Err(Refused::Model(format!("the grid would not survive the loss of a host, since {why}")).into());
        }
        if !request.dry_run {
            self.port.propose(command).await??;
        }
        Ok(pb::TopologyReply { written, steps, plan: plan.steps, ..progress(&model, &live) })
    }

    pub(super) async fn balance(&self, request: &pb::GridBalanceRequest) -> Result<pb::TopologyReply, PortError> {
        // A cancel withdraws requests against which another operator's plan may be being checked.
        let _one_at_a_time = if request.cancel { Some(self.stop_lock.lock().await) } else { None };
        let mut model = Model::clone(&*self.port.read().await?);
        model.grid.as_ref().ok_or(Refused::NoGrid)?;
        let steering = [
            (request.cancel, Change::Cancel),
            (request.pause, Change::Pause(true)),
            (request.start, Change::Pause(false)),
        ];
        let steering = steering.into_iter().find_map(|(wanted, change)| wanted.then_some(change));
        for change in request.bandwidth.map(|mib| Change::Limit(u64::from(mib) << 20)).into_iter().chain(steering) {
            let command = Command::Topology { change, at_ms: self.port.now_ms() };
            model.apply(&command)?;
            self.port.propose(command).await??;
        }
        let mut reply = progress(&model, &self.port.live());
        if request.plan {
            // Simulates a start. A grid at an older level cannot execute it, but the plan is still shown.
            model.topology.balancing = true;
            reply.plan = simulate(model).await.map(|plan| plan.steps).unwrap_or_default();
        }
        Ok(reply)
    }

    /// Refuses a plan that gets stuck or fills a disk. The disk of an instance that is not running yet is checked
    /// later, with each copy.
    async fn check(&self, model: &Model, plan: &Plan) -> Result<(), PortError> {
        if let Some(blocker) = &plan.blocker {
            return Err(Refused::Impossible(blocker.clone()).into());
        }
        if plan.copies.is_empty() {
            return Ok(());
        }
        let mut sizes = BTreeMap::new();
        for database in plan.copies.iter().map(|(element, _)| model.elements[element].database).collect::<BTreeSet<_>>()
        {
            sizes.extend(self.element_sizes(model, &model.databases[&database].name).await?);
        }
        let needed = disk_space::for_copies(plan.copies.iter().copied(), &sizes);
        if let Some(shortage) = self.free_space().await?.shortage(model, &needed) {
            return Err(Refused::Impossible(shortage).into());
        }
        Ok(())
    }
}

/// With a thousand sets this takes seconds, so it must not block a thread that serves clients.
async fn simulate(model: Model) -> Result<Plan, PortError> {
    let plan = quorate_platform::spawn_blocking(move || crate::planning::planner::simulation::simulate(&model)).await;
    Ok(plan.map_err(|error| PortError::Failed(format!("cannot compute the plan: {error}")))??)
}

/// If the replacement of one instance is stuck because others are down too: the commands that replace them together.
fn joint_replacement(model: &Model, request: &pb::ModelChangeRequest, plan: &Plan) -> Option<String> {
    let (blocker, replaced) = (plan.blocker.as_ref()?, request.delete.as_ref().filter(|_| request.create.is_some())?);
    let is_lost = |other: &&Instance| other.spec.data && !other.up && !model.is_leaving(other.number);
    let others = model.instances.values().filter(is_lost).map(Instance::full_name);
    let commands: Vec<String> = [replaced.clone()]
        .into_iter()
        .chain(others)
        .map(|name| format!("quorate-admin instanceReplace {name}"))
        .collect();
    (commands.len() > 1).then(|| {
        format!(
            "{blocker}. If the other instances that are down are lost too, replace all in one change: {}; \
             quorate-admin modelApply",
            commands.join("; ")
        )
    })
}

/// The draft after a request, and what was written into it.
fn edit(model: &Model, request: &pb::ModelChangeRequest) -> Result<(DesiredTopology, Vec<String>), Refused> {
    let draft = if request.discard { DesiredTopology::default() } else { model.topology.draft.clone() };
    let mut editor = Editor { model, draft, messages: Vec::new() };
    request.import.iter().try_for_each(|json| editor.import(json))?;
    request.create_host.iter().try_for_each(|host| editor.create_host(host))?;
    request.create_installation.iter().try_for_each(|installation| editor.create_installation(installation))?;
    edit_instances(&mut editor, request)?;
    request.delete_installation.iter().try_for_each(|installation| editor.delete_installation(installation))?;
    request.delete_host.iter().try_for_each(|host| editor.delete_host(host, request.cascade))?;
    Ok(editor.finish())
}

fn edit_instances(editor: &mut Editor<'_>, request: &pb::ModelChangeRequest) -> Result<(), Refused> {
    let model = editor.model;
    let line = |spec: &InstanceSpec, what| format!("Instance {} on Host {} {what} Model", spec.name, spec.host);
    let has_departed = |name: &str| {
        model
            .topology
            .departed
            .values()
            .any(|was| was == name || was.rsplit_once('.').is_some_and(|(host, _)| host == name))
    };
    let old = match request.delete.as_ref().map(|name| model.named_instance(name)).transpose() {
        Err(Refused::NoInstance(name)) => {
            let drafted = editor.draft.expected.iter().filter(|(full, spec)| **full == name || spec.host == name);
            return match &drafted.map(|(_, spec)| spec.clone()).collect::<Vec<_>>()[..] {
                [spec] if request.create.is_none() => editor.delete_instance(&spec.host, &spec.name),
                _ if has_departed(&name) => {
                    editor.messages.push(format!("Instance {name} is already deleted"));
                    Ok(())
                }
                _ => Err(Refused::NoInstance(name)),
            };
        }
        old => old?,
    };
    editor.draft.leaving.extend(old.map(|old| old.number));
    editor.messages.extend(old.map(|old| line(&old.spec, "deleted from")));
    editor.draft.k = request.k.or(editor.draft.k);
    editor.messages.extend(request.k.map(|k| format!("K set to {k} in Model")));
    if let Some(new_instance) = &request.create {
        let like = old.map(|old| &old.spec);
        let host = new_instance.host.clone().or(like.map(|like| like.host.clone())).unwrap_or_default();
        let mut spec = InstanceSpec {
            name: new_instance
                .instance
                .clone()
                .or(like.map(|like| like.name.clone()))
                .unwrap_or_else(|| "instance1".to_owned()),
            identity: Uuid::nil(),
            sql_address: String::new(),
            peer_address: String::new(),
            data_space_group: like.and_then(|like| like.data_space_group),
            data: like.map_or(!new_instance.management_only, |like| like.data),
            management: like.map_or(new_instance.management_only, |like| like.management),
            single_host: model.instances.values().any(|known| known.spec.host == host && known.spec.single_host),
            host,
        };
        let name = format!("{}.{}", spec.host, spec.name);
        // This also keeps a repeated command from replacing the replacement.
        if old.is_some_and(|old| old.up && old.full_name() == name) {
            return Err(Refused::Impossible(format!(
                "{name} is up, so its replacement needs a different name (-host, -instance)"
            )));
        }
        if old.is_some_and(|old| old.full_name() == name && old.incarnation == 0)
            && model.topology.wanted.expected.contains_key(&name)
        {
            return Err(Refused::Impossible(format!(
                "{name} is already the replacement, and has not reported yet; if its directory is lost, use \
                 instanceDelete"
            )));
        }
        editor.place(&mut spec, new_instance);
        editor.messages.push(line(&spec, "created in"));
        editor.draft.expected.insert(name, spec);
    }
    Ok(())
}

fn progress(model: &Model, live: &LiveView) -> pb::TopologyReply {
    let (topology, next) = (&model.topology, planner::next(model, live.now_ms));
    let sets = || model.databases.values().flat_map(|database| &database.sets);
    let known = model.instances.values().map(|instance| {
        let here = |element: &&ElementNumber| model.elements[element].instance == instance.number;
        let status = match (model.is_leaving(instance.number), instance.up) {
            (true, _) => "leaving",
            (false, true) => "up",
            (false, false) => "down",
        };
        pb::InstanceLoad {
            number: instance.number,
            name: instance.full_name(),
            status: status.to_owned(),
            peer_address: instance.spec.peer_address.clone(),
            elements: sets().flat_map(|set| &set.members).filter(here).count() as u64,
            leaders: sets().map(|set| &set.preferred_leader).filter(here).count() as u64,
        }
    });
    let expected = topology.wanted.expected.keys().map(|name| pb::InstanceLoad {
        name: name.clone(),
        status: "expected".to_owned(),
        ..Default::default()
    });
    let note = model.moves().filter(|_| !topology.paused).flat_map(|(_, moving)| &moving.to).find_map(|to| {
        let new = &model.elements[&to.element];
        let failure = new.status.is_failed().then(|| format!("{}: {}; see dbStatus", new.status.as_str(), new.message));
        failure.or_else(|| live.notes.get(&new.number).cloned())
    });
    pb::TopologyReply {
        draft: if topology.draft == DesiredTopology::default() {
            String::new()
        } else {
            model.describe_topology_change(&topology.draft)
        },
        done: next == NextStep::Done,
        applied: planner::is_applied(model),
        state: match next {
            NextStep::Done => "nothing is in progress".to_owned(),
            NextStep::Do(_) => "starting the next step".to_owned(),
            NextStep::Wait(why) => why + &note.map(|note| format!(" ({note})")).unwrap_or_default(),
        },
        instances: known.chain(expected).collect(),
        paused: topology.paused,
        k: topology.wanted.k.unwrap_or(model.k()),
        bandwidth: topology.bandwidth >> 20,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::lifecycle::Status;
    use crate::planning::planner::simulation;
    use crate::testing::{FIXED_TIME, accept, instance_down, loaded, report, spec};

    /// Three instances with three sets, of which the third instance is down.
    fn grid_with_down_instance() -> Model {
        let mut model = Model { level: 2, ..loaded(3, 3, Some(3)) };
        instance_down(&mut model, 3);
        model
    }

    /// `instanceReplace host3.instance1 -apply`.
    fn replace(model: &mut Model) -> Result<(), Refused> {
        let delete = Some("host3.instance1".to_owned());
        let request = pb::ModelChangeRequest { delete, create: Some(Default::default()), ..Default::default() };
        let change = Change::Apply(edit(model, &request)?.0);
        model.apply(&Command::Topology { change, at_ms: FIXED_TIME }).map(drop)
    }

    fn register_replacement(model: &mut Model, identity: u128) {
        let spec = InstanceSpec { identity: Uuid::from_u128(identity), ..spec(3) };
        accept(model, Command::RegisterInstance { spec, at_ms: FIXED_TIME });
    }

    #[test]
    fn the_refusal_to_replace_one_of_two_lost_instances_names_the_commands_for_both() {
        let delete = Some("host3.instance1".to_owned());
        let request = pb::ModelChangeRequest { delete, create: Some(Default::default()), ..Default::default() };
        let plan = Plan { blocker: Some("it is stuck".to_owned()), ..Plan::default() };
        let mut model = grid_with_down_instance();
        replace(&mut model).unwrap();
        assert_eq!(joint_replacement(&model, &request, &plan), None);
        instance_down(&mut model, 2);
        let commands = "quorate-admin instanceReplace host3.instance1; quorate-admin instanceReplace host2.instance1; \
            quorate-admin modelApply";
        assert!(joint_replacement(&model, &request, &plan).unwrap().ends_with(commands));
    }

    #[test]
    fn the_instance_with_the_last_sound_copy_is_not_replaced() {
        let mut model = Model { level: 5, ..grid_with_down_instance() };
        replace(&mut model).unwrap();
        report(&mut model, 1, &[(4, Status::Loaded, "damaged: Corruption")]);
        assert_eq!(simulation::simulate(&model).unwrap().blocker, None);
        report(&mut model, 2, &[(5, Status::Loaded, "damaged: Corruption")]);
        let blocker = simulation::simulate(&model).unwrap().blocker;
        assert!(blocker.as_ref().is_some_and(|why| why.ends_with("has no sound copy running")), "{blocker:?}");
    }

    #[test]
    fn a_repeated_replace_keeps_a_replacement_that_has_not_reported_yet() {
        let mut model = grid_with_down_instance();
        replace(&mut model).unwrap();
        replace(&mut model).unwrap();
        register_replacement(&mut model, 33);
        assert!(replace(&mut model).unwrap_err().to_string().contains("instanceDelete"));
        assert_eq!(model.topology.wanted.leaving, [3].into());

        // The remedy that the refusal names.
        let change = Change::Apply(DesiredTopology { leaving: [4].into(), ..DesiredTopology::default() });
        accept(&mut model, Command::Topology { change, at_ms: FIXED_TIME });
        assert_eq!(simulation::simulate(&model).unwrap().blocker, None);
        register_replacement(&mut model, 34);
    }

    #[test]
    fn a_replacement_needs_disk_space_for_the_size_of_the_reachable_copies() {
        let mut model = grid_with_down_instance();
        replace(&mut model).unwrap();
        register_replacement(&mut model, 33);
        let plan = simulation::simulate(&model).unwrap();
        let answering = model.elements.values().filter(|element| element.status.is_loaded());
        let sizes = answering.map(|element| (element.number, 40 << 20)).collect();
        assert_eq!(disk_space::for_copies(plan.copies, &sizes), [(4, 120 << 20)].into());
    }
}
