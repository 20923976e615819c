//! The health of a database in one sentence and one word, with the next steps.
//!
//! The sentence names the worst problem. An operation in progress is named as such (`is being created`). A step is
//! advised only if an operator must act.

use std::collections::{BTreeMap, BTreeSet};

use quorate_levels::Feature;
use quorate_proto::admin as pb;

use super::view::{DatabaseView, ObservedElement};
use crate::model::backup::State;
use crate::model::distribution::Purpose;
use crate::model::durability::Phase;
use crate::model::lifecycle::{Status, Target};
use crate::model::{Instance, Model};
use crate::planning::desired_state::{low_on_disk, tolerated_full_disks};
use crate::planning::repair::LOST_FILES;
use crate::service::live::{LiveView, SILENT};

pub(super) struct HealthSummary {
    pub(super) health: &'static str,
    pub(super) text: String,
    /// Commands or actions, each once.
    pub(super) next_steps: Vec<String>,
}

impl DatabaseView<'_> {
    pub(super) fn health_summary(&self, observed: &[ObservedElement], sets: &[pb::ReplicaSet]) -> HealthSummary {
        let name = &self.database.name;
        let mut next_steps = self.next_steps(observed, sets);
        let open_it = format!("quorate-admin dbOpen {name}");
        let (health, text) = match self.database.target {
            Target::Destroyed => ("DatabaseDown", "being destroyed".to_owned()),
            Target::Unloaded if self.is_settled(observed) => {
                next_steps.push(format!("quorate-admin dbLoad {name}"));
                ("DatabaseDown", "unloaded".to_owned())
            }
            Target::Unloaded => ("DatabaseDown", "being unloaded".to_owned()),
            Target::Loaded if self.database.backups.incomplete().is_some() => {
                let (text, steps) = self.restore_summary();
                next_steps.extend(steps);
                ("DatabaseDown", text)
            }
            Target::Loaded | Target::Open if self.database.durability.phase == Phase::RollingBack => (
                "DatabaseRestarting",
                "rolling back to its last epoch, once a majority of copies have reported their state".to_owned(),
            ),
            Target::Loaded | Target::Open => match self.worst_problem(observed, sets) {
                Some((health, text)) if self.database.target == Target::Loaded && health == "DatabaseImpeded" => {
                    next_steps.push(open_it);
                    (health, format!("not open; {text}{}", self.sessions_left()))
                }
                Some(trouble) => trouble,
                None if self.database.target == Target::Open && self.only_dead_leftovers(observed) => {
                    ("Normal", "healthy; an instance that is down still has old elements".to_owned())
                }
                None if observed.iter().any(|observed| {
                    observed.set == 0 && !matches!(observed.status, Status::Evicted | Status::Destroyed)
                }) && observed
                    .iter()
                    .all(|observed| observed.set == 0 || observed.status.has_reached(self.database.target)) =>
                {
                    (
                        "DatabaseImpeded",
                        "all copies are available; elements outside the distribution map are being filled or removed"
                            .to_owned(),
                    )
                }
                None if self.database.target == Target::Open && self.is_settled(observed) => {
                    next_steps.extend(self.advice_for_idle_instances());
                    ("Normal", "healthy".to_owned())
                }
                None if self.database.target == Target::Open => {
                    ("DatabaseImpeded", "all data is available; some elements are not open yet".to_owned())
                }
                None if self.is_settled(observed) => {
                    next_steps.push(open_it);
                    ("Normal", format!("healthy, not open{}", self.sessions_left()))
                }
                None => ("DatabaseImpeded", "all data is loaded; some elements are not closed yet".to_owned()),
            },
        };
        if self.database.durability.phase == Phase::ReadOnly && self.database.target >= Target::Loaded {
            let health = if health == "Normal" { "DatabaseImpeded" } else { health };
            return HealthSummary {
                health,
                text: format!("read-only until an epoch can be created; {text}"),
                next_steps,
            };
        }
        HealthSummary { health, text: text + &self.degraded_pairs_note(observed), next_steps }
    }

    /// Whether all that remains to be done is to remove elements that were rebuilt elsewhere from instances that are
    /// down. No data depends on that.
    fn only_dead_leftovers(&self, observed: &[ObservedElement]) -> bool {
        let (leftovers, others): (Vec<_>, Vec<_>) =
            observed.iter().cloned().partition(|observed| self.is_dead_leftover(observed));
        !leftovers.is_empty() && self.is_settled(&others)
    }

    fn is_dead_leftover(&self, observed: &ObservedElement) -> bool {
        observed.set == 0
            && matches!(observed.status, Status::Down | Status::Destroying)
            && self.database.sets.iter().all(|set| set.moving.is_none())
            && self.database.target == Target::Open
            && !self.is_up(observed.element.instance)
            && !self.model.is_leaving(observed.element.instance)
    }

    /// The state of an incomplete restore, and the next steps.
    fn restore_summary(&self) -> (String, Vec<String>) {
        let name = &self.database.name;
        let again = vec![
            "repeat the dbRestore command, which resumes where it stopped".to_owned(),
            format!("or abandon the restore: quorate-admin dbUnload {name} -wait, then quorate-admin dbDestroy {name}"),
        ];
        match self.database.backups.incomplete().map(|job| &job.state) {
            Some(State::Failed(why)) => (format!("its restore has failed: {why}"), again),
            Some(State::Cancelled) => ("its restore was cancelled".to_owned(), again),
            Some(State::Paused) => {
                ("its restore is paused".to_owned(), vec![format!("quorate-admin dbBackup {name} -resume")])
            }
            _ => ("being restored".to_owned(), vec![format!("check the progress: quorate-admin dbBackup {name}")]),
        }
    }

    /// A note on the sets in which one of two copies is loaded.
    fn degraded_pairs_note(&self, observed: &[ObservedElement]) -> String {
        let mut notes: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for witness in observed
            .iter()
            .filter(|observed| observed.element.witness && observed.set != 0 && self.database.target >= Target::Loaded)
        {
            let copies = observed.iter().filter(|observed| observed.set == witness.set && !observed.element.witness);
            let (loaded, away): (Vec<_>, Vec<_>) = copies.partition(|copy| copy.status.is_loaded());
            let ([last], [away]) = (&loaded[..], &away[..]) else { continue };
            let name = self.model.instances[&last.element.instance].full_name();
            let note = if self.needs_operator(witness) {
                format!("has a copy on {name}, which needs the other copy or the witness for a majority")
            } else if self.live.behind_logs.contains(&(away.element.number, witness.element.instance)) {
                format!("no longer tolerates the loss of {name}")
            } else {
                continue;
            };
            notes.entry(note).or_default().push(witness.set.to_string());
        }
        notes.iter().map(|(note, sets)| format!("; replica set {} {note}", sets.join(", "))).collect()
    }

    /// The worst problem of a database that should be loaded, whether or not it is open.
    fn worst_problem(&self, observed: &[ObservedElement], sets: &[pb::ReplicaSet]) -> Option<(&'static str, String)> {
        let numbers = |sets: &mut dyn Iterator<Item = &pb::ReplicaSet>| {
            sets.map(|set| set.number.to_string()).collect::<Vec<_>>().join(", ")
        };
        if let Some(damage) = self.irreparable_damage(sets) {
            return Some(damage);
        }
        let lost = sets.iter().filter(|set| !set.available).count();
        if lost > 0 {
            let in_lost =
                |observed: &&ObservedElement| sets.iter().any(|set| !set.available && set.number == observed.set);
            let in_progress = observed.iter().any(|observed| {
                observed.status.is_changing() || matches!(observed.status, Status::Uncreated | Status::WaitingForSeed)
            }) && !self.model.can_roll_back_to_epoch(self.database);
            let undisturbed = observed.iter().all(|observed| observed.set == 0 || !self.needs_operator(observed));
            let text = if undisturbed && observed.iter().filter(in_lost).any(|observed| !observed.element.created) {
                "being created".to_owned()
            } else if lost < sets.len() {
                let lost = numbers(&mut sets.iter().filter(|set| !set.available));
                format!("partly unavailable: no majority of elements in replica set {lost}")
            } else if undisturbed && in_progress {
                "being loaded".to_owned()
            } else {
                "no replica set has a majority of its elements loaded".to_owned()
            };
            let health = match (lost < sets.len(), in_progress) {
                (true, _) => "DatabasePartial",
                (false, true) => "DatabaseRestarting",
                (false, false) => "DatabaseDown",
            };
            return Some((health, text));
        }
        if self.database.distribution.goal.as_ref().is_some_and(|goal| goal.purpose == Purpose::EpochRollback) {
            return Some(("DatabaseRestarting", "rolled back to an epoch, and being checked".to_owned()));
        }
        if self.database.distribution.is_recovering() {
            return Some((
                "DatabasePartial",
                "recovering from the loss of a replica set, whose slots are not available yet".to_owned(),
            ));
        }
        if let Some(instance) = self.lossy_instances(observed).next() {
            let text =
                format!("all data is available; the network of instance {} loses large packets", instance.full_name());
            return Some(("DatabaseImpeded", text));
        }
        if let Some(instance) = self.hanging_disks(observed).next() {
            return Some((
                "DatabaseImpeded",
                format!("the disk of instance {instance} is not responding: its elements cannot accept writes"),
            ));
        }
        let mut blocked = self.database.sets.iter().filter(|set| tolerated_full_disks(self.model, set).is_empty());
        if let Some(instance) = blocked.find_map(|set| low_on_disk(self.model, set)).map(Instance::full_name) {
            let text = format!(
                "the disk of instance {instance} is nearly full: its replica sets accept only reads and deletes"
            );
            return Some(("DatabaseImpeded", text));
        }
        if let Some(instance) = self.full_disks().first() {
            let text = format!(
                "the disk of instance {instance} is nearly full: writes continue, and it stops when it is full"
            );
            return Some(("DatabaseImpeded", text));
        }
        if let Some(repairs) = Self::repairs(observed) {
            return Some(repairs);
        }
        if sets.iter().any(|set| set.leader == 0) {
            let without = numbers(&mut sets.iter().filter(|set| set.leader == 0));
            return Some(("DatabaseImpeded", format!("no leader is known for replica set {without}")));
        }
        let mapped = observed.iter().filter(|observed| observed.set != 0).count();
        let idle = observed.iter().filter(|observed| observed.set != 0 && !observed.status.is_loaded()).count();
        if idle == 0 {
            return self.unfinished().map(|text| ("DatabaseImpeded", text));
        }
        let data = if self.database.target == Target::Open { "all data is available; " } else { "" };
        let verb = if idle == 1 { "is" } else { "are" };
        let rebuilt: String = observed
            .iter()
            .filter(|observed| observed.set != 0 && has_lost_files(observed))
            .map(|observed| format!("; element {} will be replaced automatically", observed.element.number))
            .collect();
        Some(("DatabaseImpeded", format!("{data}{idle} of {mapped} elements {verb} not loaded{rebuilt}")))
    }

    /// The work that remains although all elements are loaded.
    fn unfinished(&self) -> Option<String> {
        match (&self.database.distribution.goal, self.short_of_copies()) {
            (Some(_), _) if self.database.distribution.paused => Some("its distribution is paused".to_owned()),
            (Some(_), _) => Some("its rows are being distributed".to_owned()),
            (None, Some(sets)) => Some(format!("replica set {sets} has fewer than {} copies", self.model.k())),
            (None, None) => None,
        }
    }

    /// Describes the sets that were bootstrapped again and do not have k copies yet.
    fn short_of_copies(&self) -> Option<String> {
        let k = self.model.k().min(self.model.topology.wanted.k?) as usize;
        let short = self.database.sets.iter().zip(1..).filter(|(set, _)| self.model.copies(set).count() < k);
        let numbers: Vec<String> = short.map(|(_, number): (_, u32)| number.to_string()).collect();
        (!numbers.is_empty()).then(|| numbers.join(", "))
    }

    /// The command that loses the least data, if sets have permanently lost their majority.
    fn last_resort(&self, observed: &[ObservedElement], sets: &[pb::ReplicaSet]) -> Option<String> {
        let name = &self.database.name;
        let members = |set: &pb::ReplicaSet| {
            let number = set.number;
            observed.iter().filter(move |observed| observed.set == number)
        };
        let votes = |observed: &&ObservedElement| !self.needs_operator(observed) && observed.element.can_vote();
        let is_lost = |set: &&pb::ReplicaSet| members(set).filter(votes).count() * 2 <= set.elements.len();
        let has_survivor = |set: &&pb::ReplicaSet| {
            members(set).any(|observed| {
                !self.needs_operator(observed)
                    && !observed.element.witness
                    && observed.element.created
                    && !observed.element.is_joining
            })
        };
        let (revivable, gone): (Vec<_>, Vec<_>) = sets.iter().filter(is_lost).partition(has_survivor);
        let command = if self.model.level < Feature::ReplicaSetLoss.level()
            || self.database.target < Target::Loaded
            || gone.len() == sets.len()
        {
            return None;
        } else if !gone.is_empty() {
            let copies = gone.iter().flat_map(|set| members(set)).filter(|observed| !observed.element.witness);
            let hosts: BTreeSet<_> =
                copies.map(|observed| self.model.instances[&observed.element.instance].full_name()).collect();
            let hosts: String = hosts.iter().map(|host| format!(" -evict {host}")).collect();
            let only: String = gone.iter().map(|set| format!(" -only {}", set.number)).collect();
            // A recovery ends only when every remaining set has a majority.
            let revival = if revivable.is_empty() { String::new() } else { format!(" -nowait, then dbRevive {name}") };
            format!("dbDistribute {name}{hosts}{only} -apply{revival}")
        } else if self.model.needs_forced_rollback(self.database)
            || (!revivable.is_empty() && !self.model.can_roll_back_to_epoch(self.database))
        {
            format!("dbRevive {name}")
        } else {
            return None;
        };
        Some(format!("if the missing copies are permanently lost: quorate-admin {command}"))
    }

    /// The command that gives replica sets to the data instances that hold no element of any database.
    fn advice_for_idle_instances(&self) -> Option<String> {
        let used: BTreeSet<_> = self.model.elements.values().map(|element| element.instance).collect();
        let is_idle = |instance: &&Instance| {
            instance.up
                && instance.spec.data
                && !used.contains(&instance.number)
                && !self.model.is_leaving(instance.number)
        };
        let idle = Vec::from_iter(self.model.instances.values().filter(is_idle).map(Instance::full_name));
        let may_change =
            self.model.level >= Feature::Redistribution.level() && self.database.distribution.goal.is_none();
        (may_change && !idle.is_empty()).then(|| {
            let name = &self.database.name;
            format!("to store data on {} too: quorate-admin dbDistribute {name} -balance -apply", idle.join(", "))
        })
    }

    /// Instances with elements of the database whose disks hang.
    fn hanging_disks(&self, observed: &[ObservedElement]) -> impl Iterator<Item = String> {
        let hosting = self
            .live
            .hanging_disks
            .iter()
            .filter(|number| observed.iter().any(|observed| observed.element.instance == **number));
        hosting.filter_map(|number| self.model.instances.get(number)).map(Instance::full_name)
    }

    /// Instances with elements of the database whose hosts lose large packets.
    fn lossy_instances(&self, observed: &[ObservedElement]) -> impl Iterator<Item = &Instance> {
        self.model.instances.values().filter(|instance| {
            self.live.has_lossy_network(instance.number)
                && observed.iter().any(|observed| observed.element.instance == instance.number)
        })
    }

    /// Instances of the database whose disks are nearly full.
    fn full_disks(&self) -> BTreeSet<String> {
        self.database.sets.iter().filter_map(|set| low_on_disk(self.model, set)).map(Instance::full_name).collect()
    }

    /// Whether an element is stuck until an operator acts.
    fn needs_operator(&self, observed: &ObservedElement) -> bool {
        observed.status == Status::Down
            || observed.status.is_failed()
            || self.needs_instance(observed.status, observed.element)
    }

    fn sessions_left(&self) -> String {
        match self.live.sessions.get(&self.database.name) {
            None | Some(0) => String::new(),
            Some(1) => "; 1 session is left".to_owned(),
            Some(count) => format!("; {count} sessions are left"),
        }
    }

    /// The advice for each element that waits for an operator, without duplicates.
    fn next_steps(&self, observed: &[ObservedElement], sets: &[pb::ReplicaSet]) -> Vec<String> {
        let name = &self.database.name;
        let mut steps: Vec<String> = self
            .hanging_disks(observed)
            .map(|instance| format!("repair the disk of instance {instance}, or kill its process"))
            .collect();
        steps.extend(self.lossy_instances(observed).map(network_advice));
        steps.extend(self.full_disks().iter().map(|instance| {
            format!(
                "free disk space on instance {instance}: enlarge the disk, remove other files, or drop tables or \
                 delete rows"
            )
        }));
        for observed in observed {
            let number = observed.element.number;
            let instance =
                self.model.instances.get(&observed.element.instance).map(Instance::full_name).unwrap_or_default();
            let repair = |command: String| format!("fix the error that element {number} reports, then: {command}");
            if self.model.is_leaving(observed.element.instance)
                && sets.iter().all(|set| set.available)
                && !self.is_up(observed.element.instance)
            {
                continue;
            }
            let step = match observed.status {
                _ if self.is_dead_leftover(observed) => format!(
                    "{}; if it is gone permanently: quorate-admin instanceDelete {instance} -apply",
                    restart_advice(self.model.instances.get(&observed.element.instance), self.live)
                ),
                Status::Down => restart_advice(self.model.instances.get(&observed.element.instance), self.live),
                status if self.needs_instance(status, observed.element) => {
                    restart_advice(self.model.instances.get(&observed.element.instance), self.live)
                }
                Status::CreateFailed if !self.is_up(observed.element.instance) => {
                    restart_advice(self.model.instances.get(&observed.element.instance), self.live)
                }
                Status::CreateFailed => repair(format!("quorate-admin dbCreate {name} -instance {instance}")),
                Status::LoadFailed if has_lost_files(observed) => {
                    if sets.iter().any(|set| set.number == observed.set && set.available) {
                        continue;
                    }
                    format!(
                        "load a majority of replica set {}, so that element {number} is replaced automatically; if \
                         that is impossible, restore its files and remove the marker file DAMAGED, then: quorate-admin \
                         dbLoad {name}",
                        observed.set
                    )
                }
                Status::LoadFailed => repair(format!("quorate-admin dbLoad {name}")),
                Status::OpenFailed => repair(format!("quorate-admin dbOpen {name}")),
                Status::CloseFailed => repair(format!("quorate-admin dbClose {name}")),
                // A replaced element is outside the map, and the database is not to be destroyed for it.
                Status::DestroyFailed if observed.set == 0 => {
                    repair(format!("quorate-admin dbDestroy {name} -instance {instance}"))
                }
                Status::DestroyFailed => repair(format!("quorate-admin dbDestroy {name}")),
                Status::Evicted
                    if self.is_up(observed.element.instance)
                        && !self.database.distribution.is_recovering()
                        && self.short_of_copies().is_none() =>
                {
                    format!(
                        "to free the disk space of evicted elements: quorate-admin dbDestroy {name} -instance \
                         {instance}"
                    )
                }
                _ => continue,
            };
            if !steps.contains(&step) {
                steps.push(step);
            }
        }
        if self.database.durability.phase != Phase::RollingBack
            && self.database.target >= Target::Loaded
            && self.model.needs_epoch_rollback(self.database)
        {
            steps.push(format!(
                "a replica set lost unsynced commits in a power failure; to roll all sets back to the last epoch, \
                 losing all later commits: quorate-admin dbUnload {name} -force, then dbLoad {name} -wait, then dbOpen \
                 {name}"
            ));
        }
        steps.extend(self.last_resort(observed, sets));
        match (&self.database.distribution.goal, self.database.distribution.paused) {
            (Some(_), true) => steps.push(format!("quorate-admin dbDistribute {name} -resume")),
            (Some(_), false) => steps.push(format!("check the progress: quorate-admin dbDistribute {name} -list")),
            (None, _) if self.short_of_copies().is_some() => steps.push(
                "start data instances (new ones, or those that are down) to receive the missing copies; check the \
                 progress: quorate-admin gridBalance"
                    .to_owned(),
            ),
            (None, _) => {}
        }
        if observed.iter().any(|observed| self.model.is_leaving(observed.element.instance)) {
            steps.push("an instance is being deleted; check the progress: quorate-admin gridBalance".to_owned());
        }
        steps
    }
}

/// A one-sentence summary of whether all instances are up, and advice for those that are not.
pub(super) fn grid_summary(model: &Model, live: &LiveView) -> (String, Vec<String>) {
    let down: Vec<&Instance> = model
        .instances
        .values()
        .filter(|instance| !instance.up || live.unreachable.contains_key(&instance.number))
        .collect();
    let steps = down.iter().map(|instance| restart_advice(Some(instance), live)).collect();
    let verb = if down.len() == 1 { "is" } else { "are" };
    let text = match down.len() {
        0 => "all instances are up".to_owned(),
        count => format!("{count} of {} instances {verb} down", model.instances.len()),
    };
    (text, steps)
}

/// The advice for restarting an instance.
fn restart_advice(instance: Option<&Instance>, live: &LiveView) -> String {
    let Some(instance) = instance else { return "start the instance".to_owned() };
    if live.has_lossy_network(instance.number) {
        return network_advice(instance);
    }
    let (name, host) = (instance.full_name(), &instance.spec.host);
    // The first symptom is still recorded after the connection has been closed too.
    let observed = live.unreachable.get(&instance.number).map(|unreachable| unreachable.reason.as_str());
    let silent = observed == Some(SILENT) || (!instance.up && instance.message == SILENT);
    if instance.supervisor.is_some() {
        return format!("quorate-admin instanceExec -only {name} {}", if silent { "restart" } else { "start" });
    }
    let what = if silent {
        format!("instance {name} does not answer: check its network; if its process hangs, kill and restart it")
    } else {
        format!("start instance {name}")
    };
    format!("{what} (on {host}: its service or pod, or quorate start --config FILE)")
}

fn network_advice(instance: &Instance) -> String {
    format!("check the MTU and the firewall of instance {}: large packets to or from it are lost", instance.full_name())
}

fn has_lost_files(observed: &ObservedElement) -> bool {
    observed.status == Status::LoadFailed && observed.message.starts_with(LOST_FILES)
}
