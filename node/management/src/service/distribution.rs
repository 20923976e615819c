//! `dbDistribute`: turns a request into pending changes, and shows the distribution map.
//!
//! Every change is first applied to a copy of the model, to determine its effect.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_proto::admin as pb;
use tokio::time::Instant;

use super::admin::{AdminService, POLL_INTERVAL};
use super::map_summary::{plan, slots_of};
use super::port::PortError;
use super::{disk_space, instance_query};
use crate::commands::distribution::{Change, DistributionError};
use crate::commands::{Command, Refused};
use crate::model::distribution::{Departures, Distribution, PendingChanges, Purpose, SetRemoval};
use crate::model::layout::SETS_MAX;
use crate::model::{Database, ElementNumber, Instance, InstanceNumber, Model, ReplicaSet};

/// How long `-resync` waits for a distribution that is about to end.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// `-balance` keeps sets below this size, so that a lost copy is replaced within minutes.
const SET_BYTES_MAX: u64 = 32 << 30;

/// A set that applies more entries than this in [`LOAD_SAMPLE`] is busy.
const BUSY_ENTRIES: u64 = 100;

const LOAD_SAMPLE: Duration = Duration::from_secs(1);

impl AdminService {
    pub(super) async fn distribute(
        &self,
        request: &pb::DbDistributeRequest,
    ) -> Result<pb::DbDistributeReply, PortError> {
        let name = &request.database;
        let is_query = *request == pb::DbDistributeRequest { database: name.clone(), ..Default::default() };
        let _one_at_a_time = if is_query { None } else { Some(self.stop_lock.lock().await) };
        if let Some(mib) = request.bandwidth {
            self.control_distribution(name, Change::Limit(u64::from(mib) << 20)).await?;
        }
        let messages = match request.action.as_str() {
            "reset" => {
                self.control_distribution(name, Change::Mark(PendingChanges::default())).await?;
                vec!["Distribution settings discarded".to_owned()]
            }
            "resync" => vec![self.resync(name).await?.to_owned()],
            "pause" | "resume" | "cancel" => {
                let change =
                    if request.action == "cancel" { Change::Cancel } else { Change::Pause(request.action == "pause") };
                let model = self.port.read().await?;
                let goal = model.existing_database(name)?.distribution.goal.as_ref();
                let has_moved = change == Change::Cancel && goal.is_some_and(|goal| !goal.replace.is_empty());
                self.control_distribution(name, change).await?;
                Vec::from_iter(has_moved.then(|| "Elements that have moved already stay where they are".to_owned()))
            }
            "" | "apply" | "dry-run" => return self.edit_pending_changes(request).await,
            other => return Err(PortError::Failed(format!("unknown dbDistribute action {other:?}"))),
        };
        Ok(pb::DbDistributeReply { messages, ..self.distribution_reply(&*self.port.read().await?, name)? })
    }

    pub(super) async fn control_distribution(&self, name: &str, change: Change) -> Result<(), PortError> {
        let command = Command::Distribute { name: name.to_owned(), change, at_ms: self.port.now_ms() };
        // The command must not reach the log if it is refused, because another manager may run an older binary.
        Model::clone(&*self.port.read().await?).apply(&command)?;
        self.port.propose(command).await??;
        Ok(())
    }

    async fn edit_pending_changes(
        &self,
        request: &pb::DbDistributeRequest,
    ) -> Result<pb::DbDistributeReply, PortError> {
        let (name, (before, _)) = (&request.database, self.current_model().await?);
        let database = before.existing_database(name)?;
        if is_in_progress(&before, database, request)? {
            return Ok(self.distribution_reply(&before, name)?);
        }
        let mut pending_changes = edit(&before, database, request)?;
        if request.balance {
            pending_changes.sets = Some(self.balanced_set_count(&before, database).await?);
        }
        let applies = !request.action.is_empty();
        if !applies && pending_changes == database.distribution.pending {
            return Ok(self.distribution_reply(&before, name)?);
        }
        let change =
            if applies { Change::Apply(pending_changes.clone()) } else { Change::Mark(pending_changes.clone()) };
        let mut after = before.clone();
        after.apply(&Command::Distribute { name: name.clone(), change: change.clone(), at_ms: 0 })?;
        let plan = plan(&before, &after, name)?;
        let evicted = if applies { before.evicted_by(database.number, &pending_changes)? } else { Vec::new() };
        if !evicted.is_empty()
            && (request.action == "dry-run" || !super::loss::is_confirmed(database, &evicted, &request.confirmed))
        {
            let loss = self.loss_by_eviction(&before, database, &evicted).await;
            return Ok(pb::DbDistributeReply { plan, loss: Some(loss), ..self.distribution_reply(&before, name)? });
        }
        // A recovery must not wait for a look at instances that may be down.
        let is_planned = !plan.is_empty() && evicted.is_empty();
        let warning = if is_planned { self.check_disk_space(&before, &after, request).await? } else { None };
        let warnings = Vec::from_iter(warning);
        if request.action == "dry-run" {
            return Ok(pb::DbDistributeReply { plan, warnings, ..self.distribution_reply(&before, name)? });
        }
        self.control_distribution(name, change).await?;
        let messages = if applies { describe_applied(&before, request, &pending_changes) } else { Vec::new() };
        Ok(pb::DbDistributeReply {
            messages,
            plan,
            warnings,
            ..self.distribution_reply(&*self.port.read().await?, name)?
        })
    }

    /// Refuses moves of elements that do not fit, and moves of slots that clearly do not, unless those are forced.
    /// Returns a warning if the moving slots may not fit.
    async fn check_disk_space(
        &self,
        before: &Model,
        after: &Model,
        request: &pb::DbDistributeRequest,
    ) -> Result<Option<String>, PortError> {
        let name = &request.database;
        let (sizes, free) = futures::try_join!(self.element_sizes(before, name), self.free_space())?;
        let database = after.existing_database(name)?;
        let copies = after.replacements(database).map(|(_, element, to)| (element.number, to.number));
        if let Some(why) = free.shortage(after, &disk_space::for_copies(copies, &sizes)) {
            let hint = "Free disk space or choose another instance, then repeat the command".to_owned();
            return Err(Refused::NoPlace { name: name.to_owned(), why, hint }.into());
        }
        let slot_sizes = self.slot_sizes(before, before.existing_database(name)?).await;
        let needed = disk_space::for_slot_moves(after, database, &slot_sizes);
        if let Some(shortage) = free.clear_shortage(after, &needed).filter(|_| !request.force) {
            let why = format!("the disks cannot hold the moving rows; {shortage}");
            let hint =
                "Free disk space or add instances, then repeat the command. If the estimate is wrong, add -force";
            return Err(Refused::NoPlace { name: name.to_owned(), why, hint: hint.to_owned() }.into());
        }
        let shortage = free.shortage(after, &needed);
        Ok(shortage.map(|shortage| format!("Warning: if the slots are equally large, {shortage}")))
    }

    /// Any active manager continues a distribution, so the only thing to repair is one that was left paused.
    async fn resync(&self, name: &str) -> Result<&'static str, PortError> {
        let (model, _) = self.current_model().await?;
        let distribution = &model.existing_database(name)?.distribution;
        let Some(goal) = &distribution.goal else { return Ok("No DbDistribute is currently in progress") };
        if !model.instances.values().any(|instance| instance.spec.data && instance.up) {
            return Err(Refused::from(DistributionError::NoDataInstance).into());
        }
        if distribution.paused {
            self.control_distribution(name, Change::Cancel).await?;
        }
        let until = Instant::now() + RESYNC_TIMEOUT;
        while Instant::now() < until {
            let now = self.distribution_reply(&*self.port.read().await?, name)?;
            if now.goal == 0 {
                let is_rolled_back = now.rolled_back || (now.version != goal.version && !distribution.is_recovering());
                return Ok(if is_rolled_back { "Distribution map Rolled Back" } else { "Distribution map updated" });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok("Distribute is still in progress. Wait for dbDistribute to complete, then call resync")
    }

    /// The number of sets that the database's size and load require.
    async fn balanced_set_count(&self, model: &Model, database: &Database) -> Result<u32, PortError> {
        let look = async || {
            let details = instance_query::details(&*self.port, model, &database.name).await?.elements;
            Ok::<_, PortError>(details.into_iter().map(|element| (element.number, element)).collect())
        };
        let first = look().await?;
        tokio::time::sleep(LOAD_SAMPLE).await;
        Ok(sets_for(model, database, &first, &look().await?))
    }

    pub(super) fn distribution_reply(&self, model: &Model, name: &str) -> Result<pb::DbDistributeReply, Refused> {
        let database = model.existing_database(name)?;
        let distribution = &database.distribution;
        let progress = distribution.goal.as_ref().map(|_| self.port.progress(database).unwrap_or_default());
        let state = match &progress {
            None => "",
            Some(_) if distribution.paused => "paused",
            Some(_) if database.target < crate::model::lifecycle::Target::Loaded => {
                "waiting until the database is loaded"
            }
            Some(progress) if progress.state.is_empty() => "beginning",
            Some(progress) => &progress.state,
        };
        let (state, progress) = (state.to_owned(), progress.unwrap_or_default());
        Ok(pb::DbDistributeReply {
            database: name.to_owned(),
            version: database.map.version,
            map: entries(model, database),
            replica_sets: distribution.pending.sets,
            slots: pending_slots(database),
            goal: distribution.goal.as_ref().map_or(0, |goal| goal.version),
            state,
            rows_done: progress.rows_done,
            rows: progress.rows,
            bytes_done: progress.bytes_done,
            seconds_left: progress.seconds_left,
            paused: distribution.paused,
            bandwidth: distribution.bandwidth >> 20,
            rolled_back: distribution.last_outcome.as_ref().is_some_and(|ending| ending.purpose == Purpose::RollBack),
            recovering: distribution.is_recovering(),
            notes: distribution.last_outcome.iter().flat_map(|ending| ending.notes.clone()).collect(),
            ..Default::default()
        })
    }
}

type Details = BTreeMap<ElementNumber, pb::ElementDetails>;

/// Enough sets that every instance has a copy and no set is too large. A busy database gets one for each instance to
/// lead. Never fewer than now, because only an operator reduces the number.
fn sets_for(model: &Model, database: &Database, first: &Details, second: &Details) -> u32 {
    let most = |set: &ReplicaSet, of: &dyn Fn(&ElementNumber) -> Option<u64>| set.members.iter().filter_map(of).max();
    let bytes: u64 = database.sets.iter().filter_map(|set| most(set, &|copy| Some(second.get(copy)?.bytes))).sum();
    let applied = |copy: &ElementNumber| Some(second.get(copy)?.applied.saturating_sub(first.get(copy)?.applied));
    let is_busy = database.sets.iter().any(|set| most(set, &applied) > Some(BUSY_ENTRIES));
    let hosts = model.staying().filter(|host| host.up && host.spec.data).count() as u64;
    let by_load = if is_busy { hosts } else { hosts / u64::from(model.k()) };
    let sets = by_load.max(bytes.div_ceil(SET_BYTES_MAX)).max(database.sets.len() as u64);
    u32::try_from(sets).unwrap_or(u32::MAX).min(SETS_MAX)
}

/// The pending changes after a request.
fn edit(model: &Model, database: &Database, request: &pb::DbDistributeRequest) -> Result<PendingChanges, Refused> {
    let mut pending_changes = database.distribution.pending.clone();
    for name in &request.add {
        if name == "all" {
            let free = model.staying().filter(|host| host.spec.data && !model.is_in_map(database.number, host.number));
            pending_changes.add.extend(free.map(|host| host.number));
        } else {
            pending_changes.add.insert(model.named_instance(name)?.number);
        }
    }
    pending_changes.remove.extend(departures(model, &request.remove)?);
    pending_changes.evict.extend(departures(model, &request.evict)?);
    for number in &request.only {
        pending_changes.only.insert(database.set_by_number(*number)?.id);
    }
    pending_changes.sets = request.replica_sets.or(pending_changes.sets);
    for it in &request.slots {
        pending_changes.slots.insert(it.slot, database.set_by_number(it.replica_set)?.id);
    }
    Ok(pending_changes)
}

fn pending_slots(database: &Database) -> Vec<pb::SlotMove> {
    let slots = database.distribution.pending.slots.iter();
    slots.map(|(slot, set)| pb::SlotMove { slot: *slot, replica_set: database.number_of(*set).unwrap_or(0) }).collect()
}

fn departures(model: &Model, named: &[pb::Departure]) -> Result<Departures, Refused> {
    let number = |name: &String| model.named_instance(name).map(|instance| instance.number);
    named.iter().map(|one| Ok((number(&one.instance)?, one.replacement.as_ref().map(number).transpose()?))).collect()
}

/// Whether a request repeats the one in progress, in which case it only follows that one. A request that repeats an
/// earlier removal is refused.
fn is_in_progress(model: &Model, database: &Database, request: &pb::DbDistributeRequest) -> Result<bool, Refused> {
    let Distribution { removals, applied, .. } = &database.distribution;
    let (remove, evict) = (departures(model, &request.remove)?, departures(model, &request.evict)?);
    let words = SetRemoval { remove, evict, only: request.only.iter().copied().collect() };
    let applied = applied.as_ref().filter(|_| request.action == "apply");
    let Some(repeated) = removals.iter().rposition(|earlier| words.repeats(earlier)) else {
        return Ok(applied.is_some_and(|applied| edit(model, database, request).as_ref() == Ok(applied)));
    };
    let is_that = |pending_changes: &PendingChanges| {
        (&pending_changes.remove, &pending_changes.evict) == (&removals[repeated].remove, &removals[repeated].evict)
    };
    if repeated + 1 == removals.len() && applied.is_some_and(is_that) {
        return Ok(true);
    }
    Err(DistributionError::Repeated(database.name.clone()).into())
}

/// The output lines for the applied changes: those of the request, in its order and with its names, and then those
/// that were marked before.
fn describe_applied(model: &Model, request: &pb::DbDistributeRequest, pending_changes: &PendingChanges) -> Vec<String> {
    let name = |number: &InstanceNumber| model.instances.get(number).map(Instance::full_name).unwrap_or_default();
    let number = |name: &String| model.named_instance(name).ok().map(|instance| instance.number);
    let mut evicted: Vec<_> = request.evict.iter().filter_map(|one| number(&one.instance)).collect();
    evicted.extend(pending_changes.evict.keys().filter(|marked| !evicted.contains(marked)).collect::<Vec<_>>());
    let given = |added| request.add.iter().find(|given| number(given) == Some(added)).cloned();
    let added = pending_changes.add.iter().map(|added| given(*added).unwrap_or_else(|| name(added)));
    let removed = pending_changes.remove.iter().map(|(old, new)| match new {
        Some(new) => format!("Element {} replaced with {}", name(old), name(new)),
        None => format!("Element {} removed", name(old)),
    });
    let evicted = evicted.iter().map(|old| format!("Element {} evicted", name(old)));
    let slots = (!pending_changes.slots.is_empty()).then(|| "Slot moves accepted".to_owned());
    evicted.chain(removed).chain(added.map(|added| format!("Element {added} is added"))).chain(slots).collect()
}

fn entries(model: &Model, database: &Database) -> Vec<pb::MapEntry> {
    let pending_changes = &database.distribution.pending;
    let entry = |instance: &Instance, pending: String| pb::MapEntry {
        data_space_group: instance.group,
        host: instance.spec.host.clone(),
        instance: instance.spec.name.clone(),
        pending,
        ..Default::default()
    };
    let pending = |set: &ReplicaSet, host: InstanceNumber| {
        let named = [("evict", &pending_changes.evict), ("remove", &pending_changes.remove)];
        let (verb, new) = named.into_iter().find_map(|(verb, marked)| Some((verb, marked.get(&host)?)))?;
        match new.and_then(|new| model.instances.get(&new)) {
            Some(new) if verb == "remove" => Some(format!("replace with {}", new.full_name())),
            _ if !pending_changes.only.is_empty() && !pending_changes.only.contains(&set.id) => None,
            Some(new) => Some(format!("evict, replace with {}", new.full_name())),
            None => Some(verb.to_owned()),
        }
    };
    let members = database.sets.iter().zip(1..).flat_map(|(set, replica_set)| {
        let slots = slots_of(database, set.id);
        model.members(set).map(move |member| pb::MapEntry {
            replica_set,
            element: member.number,
            slots,
            data_space_group: member.group,
            ..entry(&model.instances[&member.instance], pending(set, member.instance).unwrap_or_default())
        })
    });
    let added =
        pending_changes.add.iter().filter_map(|added| Some(entry(model.instances.get(added)?, "add".to_owned())));
    members.chain(added).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::loaded;

    #[test]
    fn the_set_count_follows_size_and_load_and_never_decreases() {
        let choice = |sets, bytes, applied: u64| {
            let model = loaded(6, 3, Some(sets));
            let details = |applied| {
                (1..=3).map(|number| (number, pb::ElementDetails { bytes, applied, ..Default::default() })).collect()
            };
            sets_for(&model, &model.databases[&1], &details(7), &details(7 + applied))
        };
        assert_eq!([choice(1, 0, 0), choice(1, 0, 500), choice(1, 100 << 30, 0), choice(9, 0, 500)], [2, 6, 4, 9]);
    }
}
