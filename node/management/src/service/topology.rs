//! The operators' commands for instances that come and go.
//!
//! Every change is tried on a copy of the model first, to its end: what could not be finished with the hosts and disks
//! that there are is not begun.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::admin as pb;
use uuid::Uuid;

use super::admin::AdminService;
use super::inquiry;
use super::live::LiveView;
use super::port::PortError;
use crate::commands::topology::Change;
use crate::commands::{Command, Refused};
use crate::model::topology::DesiredTopology;
use crate::model::{ElementNumber, Instance, InstanceNumber, InstanceSpec, Model};
use crate::planning::editing::Editor;
use crate::planning::planner::simulation::Plan;
use crate::planning::planner::{self, Next};

impl AdminService {
    /// A copy of the newest model, after instances that do not answer were recorded as down: a command is decided by
    /// what is recorded, so it is planned by nothing else.
    pub(super) async fn as_it_is(&self) -> Result<(Model, LiveView), PortError> {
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

    pub(super) async fn change_model(&self, wish: &pb::ModelChangeRequest) -> Result<pb::TopologyReply, PortError> {
        let _one_at_a_time = self.sparing.lock().await;
        let (mut model, live) = self.as_it_is().await?;
        let (draft, written) = edit(&model, wish)?;
        let applies = wish.apply || wish.dry_run;
        let steps = if applies { super::versions::steps(&model, &draft) } else { Vec::new() };
        // The commands for single instances and for k say what they mean, and are taken at their word.
        let has_to_survive = draft.hosts.is_some() && model.single_point_of_failure().is_none();
        let command = Command::Topology {
            change: if applies { Change::Apply(draft) } else { Change::Draft(draft) },
            at_ms: live.now_ms,
        };
        model.apply(&command)?;
        let plan = if applies { simulate(model.clone()).await? } else { Plan::default() };
        if let Some(advice) = joint_replacement(&model, wish, &plan) {
            return Err(Refused::Impossible(advice).into());
        }
        self.check(&model, &plan).await?;
        if let Some(why) = plan.frailty.as_ref().filter(|_| has_to_survive) {
            return Err(Refused::Model(format!("the grid would not survive the loss of a host, since {why}")).into());
        }
        if !wish.dry_run {
            self.port.propose(command).await??;
        }
        Ok(pb::TopologyReply { written, steps, plan: plan.steps, ..progress(&model, &live) })
    }

    pub(super) async fn balance(&self, wish: &pb::GridBalanceRequest) -> Result<pb::TopologyReply, PortError> {
        // A cancel takes back requests on which another operator's plan is being checked.
        let _one_at_a_time = if wish.cancel { Some(self.sparing.lock().await) } else { None };
        let mut model = Model::clone(&*self.port.read().await?);
        model.grid.as_ref().ok_or(Refused::NoGrid)?;
        let steering =
            [(wish.cancel, Change::Cancel), (wish.pause, Change::Pause(true)), (wish.start, Change::Pause(false))];
        let steering = steering.into_iter().find_map(|(wanted, change)| wanted.then_some(change));
        for change in wish.bandwidth.map(|mib| Change::Limit(u64::from(mib) << 20)).into_iter().chain(steering) {
            let command = Command::Topology { change, at_ms: self.port.now_ms() };
            model.apply(&command)?;
            self.port.propose(command).await??;
        }
        let mut reply = progress(&model, &self.port.live());
        if wish.plan {
            // Simulates a start. An older grid can do nothing, and is shown all the same.
            model.topology.balancing = true;
            reply.plan = simulate(model).await.map(|plan| plan.steps).unwrap_or_default();
        }
        Ok(reply)
    }

    /// Refuses a plan that gets stuck, or fills a disk. That of an instance which does not run yet is looked at with
    /// each copy.
    async fn check(&self, model: &Model, plan: &Plan) -> Result<(), PortError> {
        if let Some(obstacle) = &plan.obstacle {
            return Err(Refused::Impossible(obstacle.clone()).into());
        }
        if plan.copies.is_empty() {
            return Ok(());
        }
        let mut sizes = BTreeMap::new();
        for database in plan.copies.iter().map(|(element, _)| model.elements[element].database).collect::<BTreeSet<_>>()
        {
            let details = inquiry::details(&*self.port, model, &model.databases[&database].name).await?;
            sizes.extend(details.elements.iter().map(|element| (element.number, element.bytes)));
        }
        for instance in self.port.survey().await?.instances {
            if let Some(room) = instance.standing().and_then(|standing| standing.room) {
                has_room(plan, &sizes, (instance.number, &instance.name), room)?;
            }
        }
        Ok(())
    }
}

/// With a thousand sets it takes seconds, which a thread that serves clients does not have.
async fn simulate(model: Model) -> Result<Plan, PortError> {
    let plan = quorate_platform::spawn_blocking(move || crate::planning::planner::simulation::simulate(&model)).await;
    Ok(plan.map_err(|error| PortError::Failed(format!("cannot compute the plan: {error}")))??)
}

/// If the replacement of one instance is stuck because others are down too: the commands that replace them together.
fn joint_replacement(model: &Model, wish: &pb::ModelChangeRequest, plan: &Plan) -> Option<String> {
    let (obstacle, replaced) = (plan.obstacle.as_ref()?, wish.delete.as_ref().filter(|_| wish.create.is_some())?);
    let is_lost = |other: &&Instance| other.spec.data && !other.up && !model.is_leaving(other.number);
    let others = model.instances.values().filter(is_lost).map(Instance::full_name);
    let commands: Vec<String> = [replaced.clone()]
        .into_iter()
        .chain(others)
        .map(|name| format!("quorate-admin instanceReplace {name}"))
        .collect();
    (commands.len() > 1).then(|| {
        format!(
            "{obstacle}. If the other instances that are down are lost too, replace all in one change: {}; \
             quorate-admin modelApply",
            commands.join("; ")
        )
    })
}

fn has_room(
    plan: &Plan,
    sizes: &BTreeMap<ElementNumber, u64>,
    (instance, name): (InstanceNumber, &str),
    room: u64,
) -> Result<(), Refused> {
    let needed: u64 =
        plan.copies.iter().filter(|(_, to)| *to == instance).filter_map(|(element, _)| sizes.get(element)).sum();
    if needed > room {
        return Err(Refused::Impossible(format!(
            "{name} would receive {} MiB, but its disk has only {} MiB available",
            needed.div_ceil(1 << 20),
            room >> 20
        )));
    }
    Ok(())
}

/// The draft after a request, and what was written into it.
fn edit(model: &Model, wish: &pb::ModelChangeRequest) -> Result<(DesiredTopology, Vec<String>), Refused> {
    let draft = if wish.discard { DesiredTopology::default() } else { model.topology.draft.clone() };
    let mut editor = Editor { model, draft, written: Vec::new() };
    wish.import.iter().try_for_each(|json| editor.import(json))?;
    wish.create_host.iter().try_for_each(|host| editor.create_host(host))?;
    wish.create_installation.iter().try_for_each(|installation| editor.create_installation(installation))?;
    edit_instances(&mut editor, wish)?;
    wish.delete_installation.iter().try_for_each(|installation| editor.delete_installation(installation))?;
    wish.delete_host.iter().try_for_each(|host| editor.delete_host(host, wish.cascade))?;
    Ok(editor.finish())
}

fn edit_instances(editor: &mut Editor<'_>, wish: &pb::ModelChangeRequest) -> Result<(), Refused> {
    let model = editor.model;
    let line = |spec: &InstanceSpec, what| format!("Instance {} on Host {} {what} Model", spec.name, spec.host);
    let has_departed = |name: &str| {
        model
            .topology
            .departed
            .values()
            .any(|was| was == name || was.rsplit_once('.').is_some_and(|(host, _)| host == name))
    };
    let old = match wish.delete.as_ref().map(|name| model.named_instance(name)).transpose() {
        Err(Refused::NoInstance(name)) => {
            let drafted = editor.draft.expected.iter().filter(|(full, spec)| **full == name || spec.host == name);
            return match &drafted.map(|(_, spec)| spec.clone()).collect::<Vec<_>>()[..] {
                [spec] if wish.create.is_none() => editor.dismiss(&spec.host, &spec.name),
                _ if has_departed(&name) => {
                    editor.written.push(format!("Instance {name} is already deleted"));
                    Ok(())
                }
                _ => Err(Refused::NoInstance(name)),
            };
        }
        old => old?,
    };
    editor.draft.leaving.extend(old.map(|old| old.number));
    editor.written.extend(old.map(|old| line(&old.spec, "deleted from")));
    editor.draft.k = wish.k.or(editor.draft.k);
    editor.written.extend(wish.k.map(|k| format!("K set to {k} in Model")));
    if let Some(newcomer) = &wish.create {
        let like = old.map(|old| &old.spec);
        let host = newcomer.host.clone().or(like.map(|like| like.host.clone())).unwrap_or_default();
        let mut spec = InstanceSpec {
            name: newcomer
                .instance
                .clone()
                .or(like.map(|like| like.name.clone()))
                .unwrap_or_else(|| "instance1".to_owned()),
            identity: Uuid::nil(),
            sql_address: String::new(),
            peer_address: String::new(),
            data_space_group: like.and_then(|like| like.data_space_group),
            data: like.map_or(!newcomer.management_only, |like| like.data),
            management: like.map_or(newcomer.management_only, |like| like.management),
            single_host: model.instances.values().any(|known| known.spec.host == host && known.spec.single_host),
            host,
        };
        let name = format!("{}.{}", spec.host, spec.name);
        // Also what keeps a repeated command from replacing the successor.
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
        editor.place(&mut spec, newcomer);
        editor.written.push(line(&spec, "created in"));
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
        let failure = new.status.is_failed().then(|| format!("{}: {}; see dbStatus", new.status.word(), new.message));
        failure.or_else(|| live.notes.get(&new.number).cloned())
    });
    pb::TopologyReply {
        draft: if topology.draft == DesiredTopology::default() {
            String::new()
        } else {
            model.describe(&topology.draft)
        },
        done: next == Next::Done,
        applied: planner::is_applied(model),
        state: match next {
            Next::Done => "nothing is in progress".to_owned(),
            Next::Do(_) => "starting the next step".to_owned(),
            Next::Wait(why) => why + &note.map(|note| format!(" ({note})")).unwrap_or_default(),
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
    use crate::planning::planner::simulation;
    use crate::testing::{THEN, accept, instance_down, loaded, spec};

    /// Three instances with three sets, of which the third instance is down.
    fn ailing() -> Model {
        let mut model = Model { level: 2, ..loaded(3, 3, Some(3)) };
        instance_down(&mut model, 3);
        model
    }

    /// `instanceReplace host3.instance1 -apply`.
    fn replace(model: &mut Model) -> Result<(), Refused> {
        let delete = Some("host3.instance1".to_owned());
        let wish = pb::ModelChangeRequest { delete, create: Some(Default::default()), ..Default::default() };
        let change = Change::Apply(edit(model, &wish)?.0);
        model.apply(&Command::Topology { change, at_ms: THEN }).map(drop)
    }

    fn register_successor(model: &mut Model, identity: u128) {
        let spec = InstanceSpec { identity: Uuid::from_u128(identity), ..spec(3) };
        accept(model, Command::RegisterInstance { spec, at_ms: THEN });
    }

    #[test]
    fn the_refusal_to_replace_one_of_two_lost_instances_names_the_commands_for_both() {
        let delete = Some("host3.instance1".to_owned());
        let wish = pb::ModelChangeRequest { delete, create: Some(Default::default()), ..Default::default() };
        let plan = Plan { obstacle: Some("it is stuck".to_owned()), ..Plan::default() };
        let mut model = ailing();
        replace(&mut model).unwrap();
        assert_eq!(joint_replacement(&model, &wish, &plan), None);
        instance_down(&mut model, 2);
        let commands = "quorate-admin instanceReplace host3.instance1; quorate-admin instanceReplace host2.instance1; \
            quorate-admin modelApply";
        assert!(joint_replacement(&model, &wish, &plan).unwrap().ends_with(commands));
    }

    #[test]
    fn a_repeated_replacement_spares_a_successor_that_has_not_reported_yet() {
        let mut model = ailing();
        replace(&mut model).unwrap();
        replace(&mut model).unwrap();
        register_successor(&mut model, 33);
        assert!(replace(&mut model).unwrap_err().to_string().contains("instanceDelete"));
        assert_eq!(model.topology.wanted.leaving, [3].into());

        // The way out that the refusal names.
        let change = Change::Apply(DesiredTopology { leaving: [4].into(), ..DesiredTopology::default() });
        accept(&mut model, Command::Topology { change, at_ms: THEN });
        assert_eq!(simulation::simulate(&model).unwrap().obstacle, None);
        register_successor(&mut model, 34);
    }

    #[test]
    fn a_successor_needs_room_for_copies_as_large_as_those_that_can_be_asked() {
        let mut model = ailing();
        replace(&mut model).unwrap();
        register_successor(&mut model, 33);
        let plan = simulation::simulate(&model).unwrap();
        let answering = model.elements.values().filter(|element| element.status.is_loaded());
        let sizes = answering.map(|element| (element.number, 40 << 20)).collect();
        assert_eq!(has_room(&plan, &sizes, (1, "a"), 0), Ok(()));
        assert_eq!(has_room(&plan, &sizes, (4, "d"), 120 << 20), Ok(()));
        let refused = Refused::Impossible("d would receive 120 MiB, but its disk has only 119 MiB available".into());
        assert_eq!(has_room(&plan, &sizes, (4, "d"), 119 << 20), Err(refused));
    }

    #[test]
    fn all_copies_for_an_instance_have_to_fit_together() {
        let plan = Plan { copies: vec![(1, 4), (2, 4), (2, 5)], ..Plan::default() };
        let sizes = [(1, 60 << 20), (2, 50 << 20)].into();
        assert_eq!(has_room(&plan, &sizes, (5, "e"), 100 << 20), Ok(()));
        let refused = Refused::Impossible("d would receive 110 MiB, but its disk has only 100 MiB available".into());
        assert_eq!(has_room(&plan, &sizes, (4, "d"), 100 << 20), Err(refused));
    }
}
