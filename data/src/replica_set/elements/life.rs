//! The task of one element: makes, loads, opens, closes, unloads and destroys it, one step at a time, and has its duties done in between.
//!
//! Each step is chosen from the newest order and from what is, so the process may end between any two.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_files::may_exist;
use quorate_management::orders::{ElementOrder, Goal};
use quorate_management::repair::LOST_FILES;
use quorate_management::{ElementNumber, Status};
use quorate_raft::{Group, GroupId, GroupOptions, Member, beat};
use quorate_txn::failpoint;
use quorate_txn::protocol::SetId;
use tokio::time::Instant;

use super::{Elements, Entry, State};
use crate::replica_set::context::Surroundings;
use crate::replica_set::duties::Duties;
use crate::replica_set::revival;
use crate::store::element::{self, Element, OpenError};

/// How often an element's transactions look at their timers.
const TICK: Duration = Duration::from_millis(50);

/// And how often while it rests: well within the time by which a leader keeps its horizon ahead, and for which a transaction may be in doubt.
const RESTING_TICK: Duration = quorate_raft::CALM;

/// How long each founder gives the one before it to found their group.
const FOUNDING_TURN: Duration = Duration::from_secs(2);

/// How long an element that has to give up leadership waits until another one leads.
const HANDING_OVER_MAX: Duration = Duration::from_secs(1);

/// The life of one element on this instance.
pub(super) async fn work(elements: Arc<Elements>, entry: Arc<Entry>) {
    let mut duties = Duties::default();
    loop {
        // Before the order that it speaks for.
        let confirmed = *elements.confirmed.lock();
        let order = entry.order.lock().clone();
        let progressed = step(&elements, &entry, &order).await;
        let state = entry.state.lock().clone();
        if state.status == Status::Destroyed || (state.element.is_none() && elements.let_go(&entry, &order)) {
            return;
        }
        if state.element.is_none() {
            duties.compaction.unloaded();
        }
        if progressed {
            continue;
        }
        tokio::select! {
            () = entry.news.notified() => {}
            () = next_tick(&state, &order), if state.element.is_some() || is_waiting(&state, &order) => {
                let Some(element) = state.element.clone() else { continue };
                let is_given_up = quorate_raft::StateMachine::is_given_up(&*element);
                let directory = || elements.surroundings.directory.element(order.element);
                if let Some(missing) = element.missing_files().or_else(|| is_given_up.then(directory)) {
                    let (database, set) = (&order.database_name, order.set);
                    let missing = missing.display();
                    if is_given_up || give_up_leading(&element, &order).await {
                        tracing::error!(database, set, element = order.element, %missing, "the files of a running element are gone");
                        // Closing waits until nobody holds the element.
                        drop((state, element));
                        unload(&elements, &entry, &order).await;
                        continue;
                    }
                    if duties.warns() {
                        tracing::error!(
                            database, set, element = order.element, %missing,
                            "the files of a running element are gone, and no other element can take over: continuing \
                             with the files that are still open"
                        );
                    }
                }
                duties.perform(&element, &order, confirmed, &elements.surroundings).await;
                *entry.moved.lock() = duties.membership.outcome;
                *entry.outrun.lock() = duties.outrun(&element);
            }
            () = elements.stop.cancelled() => {
                let loaded = state.element.is_some();
                // Closing waits until nobody holds the element.
                drop(state);
                if loaded {
                    unload(&elements, &entry, &order).await;
                }
                return;
            }
        }
    }
}

/// Waits until an element has to look at its timers again.
async fn next_tick(state: &State, order: &ElementOrder) {
    // A witness that comes to lead has to hand over before anybody is served.
    let settled =
        state.status == Status::Opened && order.moving().is_none() && !order.witnesses().contains(&order.element);
    if let Some(element) = state.element.as_ref().filter(|element| settled && rests(element)) {
        tokio::select! {
            () = beat(RESTING_TICK) => return,
            () = element.activity.noted() => {}
        }
    }
    beat(TICK).await;
}

/// Whether nothing was asked of an element lately, and no transaction holds anything in it.
fn rests(element: &Element) -> bool {
    !element.activity.look() && {
        let status = element.replica().status();
        status.prepared + status.staged + status.backlog + status.locking == 0
    }
}

/// What is to be loaded, and neither is nor has failed, waits for the element that it replaces to be gone.
fn is_waiting(state: &State, order: &ElementOrder) -> bool {
    matches!(order.goal, Goal::Open | Goal::Loaded)
        && state.failed_at != Some(order.attempt)
        && state.status != Status::WaitingForSeed
}

/// Takes one step towards the order; `false` if there is nothing to do now.
async fn step(elements: &Arc<Elements>, entry: &Entry, order: &ElementOrder) -> bool {
    let state = entry.state.lock().clone();
    // A step that failed is not tried again by itself; other ones are: what could not be opened can still be unloaded.
    let failed = match (order.goal, state.status) {
        (Goal::Open | Goal::Loaded, Status::CreateFailed | Status::LoadFailed)
        | (Goal::Open, Status::OpenFailed)
        | (Goal::Loaded, Status::CloseFailed)
        | (Goal::Destroyed, Status::DestroyFailed) => true,
        (Goal::Open | Goal::Loaded | Goal::Unloaded | Goal::Destroyed, _) => false,
    };
    if failed && state.failed_at == Some(order.attempt) {
        return false;
    }
    let running = state.element.is_some();
    match (order.goal, state.status) {
        // The log that both would use still is the other's.
        (Goal::Open | Goal::Loaded, _)
            if !running && !order.founder && elements.another(order, |_, status| status != Status::Destroyed) =>
        {
            false
        }
        (Goal::Open | Goal::Loaded, _)
            if !running && seed(elements, order).is_some_and(|(seed, _)| !elements.has_evicted(seed)) =>
        {
            false
        }
        (Goal::Open | Goal::Loaded, Status::WaitingForSeed)
            if order.is_halted || state.has().is_some_and(|(has, _)| has.is_forgetful) =>
        {
            false
        }
        (Goal::Open | Goal::Loaded, _) if running && order.is_halted => {
            drop(state);
            unload(elements, entry, order).await;
            true
        }
        (Goal::Open | Goal::Loaded, _) if !running => {
            load(elements, entry, order).await;
            true
        }
        (Goal::Open | Goal::Loaded, Status::Loading) => {
            let Some(group) = state.element.as_ref().and_then(|element| element.group()) else { return false };
            match loading(&group) {
                None => {
                    let caught_up = match (group.copies().installed > 0, state.made) {
                        _ if group.is_witness() => "",
                        (true, _) => "caught up from a copy and the log",
                        (false, false) => "caught up from the log",
                        (false, true) => "",
                    };
                    elements.set_status(entry, Status::Loaded, caught_up);
                    true
                }
                Some(progress) => {
                    entry.state.lock().message = progress;
                    let patience = founding_patience(order);
                    if group.members().is_empty()
                        && patience.is_some_and(|patience| state.loading_for() >= patience)
                        && !found(elements, &group, order).await
                    {
                        let begun = "another element is bootstrapping its replica set: waiting for it";
                        entry.state.lock().message = begun.to_owned();
                    }
                    false
                }
            }
        }
        (Goal::Open | Goal::Loaded, Status::OpenFailed) | (Goal::Open, Status::Closing) => {
            elements.set_status(entry, Status::Loaded, "");
            true
        }
        (Goal::Open, Status::Loaded | Status::Opening) => {
            // How it caught up is worth knowing for as long as it stays open.
            let caught_up = if state.status == Status::Loaded { state.message.clone() } else { String::new() };
            elements.set_status(entry, Status::Opening, caught_up.clone());
            match failpoint::fails("element.open") {
                true => elements.set_status(entry, Status::OpenFailed, "failpoint element.open"),
                false => elements.set_status(entry, Status::Opened, caught_up),
            }
            true
        }
        (Goal::Open | Goal::Loaded, Status::CloseFailed) => {
            elements.set_status(entry, Status::Opened, "");
            true
        }
        (Goal::Loaded, Status::Opened | Status::Closing) => {
            elements.set_status(entry, Status::Closing, "");
            if failpoint::holds("element.close") {
                return false;
            }
            match failpoint::fails("element.close") {
                true => elements.set_status(entry, Status::CloseFailed, "failpoint element.close"),
                false => elements.set_status(entry, Status::Loaded, ""),
            }
            true
        }
        (Goal::Unloaded | Goal::Destroyed, _) if running => {
            elements.set_status(
                entry,
                if order.recorded.is_evicted() { Status::EvictedUnloading } else { Status::Unloading },
                "",
            );
            if order.recorded.is_evicted() && order.goal == Goal::Unloaded && failpoint::holds("element.close") {
                return false;
            }
            drop(state);
            unload(elements, entry, order).await;
            true
        }
        (Goal::Unloaded, status) if order.recorded.is_evicted() && status != Status::Evicted => {
            elements.set_status(entry, Status::Evicted, "");
            true
        }
        (Goal::Unloaded, Status::Unloading | Status::LoadFailed | Status::WaitingForSeed) => {
            elements.set_status(entry, Status::Unloaded, "");
            true
        }
        (Goal::Destroyed, status) if status != Status::Destroyed => {
            // Gigabytes are removed, while sessions are served by the same threads.
            tokio::task::block_in_place(|| destroy(elements, entry, order));
            true
        }
        _ => false,
    }
}

/// How far an element has come with loading; `None` once it is a member with a vote, knows a leader and has applied what [`Group::left_to_apply`]
/// asks for.
fn loading(group: &Group) -> Option<String> {
    if let Some((received, all)) = group.copies().receiving {
        return Some(format!("receiving a copy: {} of {} MiB", received >> 20, all >> 20));
    }
    if !group.members().contains_key(&group.element()) {
        return Some("waiting to be added to its replica set".to_owned());
    }
    let (Some(_), Some(left)) = (group.leader_hint(), group.left_to_apply()) else {
        return Some("waiting for a leader of its replica set".to_owned());
    };
    if left > 0 {
        return Some(format!("catching up from the log: {left} entries to go"));
    }
    // Without one it is no help against the loss of another.
    (!group.has_vote()).then(|| "waiting to become a voter in its replica set".to_owned())
}

/// The copy from which an element is still to be made, and its set.
fn seed(elements: &Elements, order: &ElementOrder) -> Option<(ElementNumber, SetId)> {
    order.seed.filter(|_| !order.created && !element::is_made(&elements.surroundings.directory.element(order.element)))
}

async fn load(elements: &Arc<Elements>, entry: &Entry, order: &ElementOrder) {
    let surroundings = &elements.surroundings;
    let directory = surroundings.directory.element(order.element);
    let creating = !order.created && !element::is_made(&directory);
    let is_forgetful = match surroundings.raft.log().is_forgetful(GroupId { database: order.database, set: order.set })
    {
        Ok(is_forgetful) => is_forgetful,
        Err(error) => return elements.set_status(entry, Status::LoadFailed, error.to_string()),
    };
    let waits = is_forgetful || order.is_halted;
    if creating || !waits {
        elements.set_status(entry, if creating { Status::Creating } else { Status::Loading }, "");
    }
    entry.state.lock().made |= creating;
    if let Some(seed) = seed(elements, order)
        && let Err(error) = tokio::task::block_in_place(|| revival::found(surroundings, order, seed))
    {
        return elements.set_status(
            entry,
            Status::CreateFailed,
            format!("bootstrapping from element {}: {error:#}", seed.0),
        );
    }
    let (set, clock, memory) = (order.set, surroundings.clock.clone(), surroundings.memory.clone());
    let (patience, existed) = (surroundings.patience, order.created);
    let witness = order.witnesses().contains(&order.element);
    let open = move || Element::open(&directory, set, clock, memory, patience, existed, witness);
    let opened = tokio::task::spawn_blocking(open).await;
    let failed = if creating { Status::CreateFailed } else { Status::LoadFailed };
    let element = match opened {
        Ok(Ok(element)) => element,
        Ok(Err(OpenError::Lost(why))) => return elements.set_status(entry, failed, format!("{LOST_FILES}: {why}")),
        Ok(Err(OpenError::Failed(why))) => return elements.set_status(entry, failed, why),
        Err(error) => return elements.set_status(entry, failed, format!("opening the store failed: {error}")),
    };
    if waits {
        return wait_for_seed(elements, entry, order, element, is_forgetful).await;
    }
    elements.set_status(entry, Status::Loading, "");
    match start_group(surroundings, &element, order).await {
        Ok(group) => {
            let sets = elements.sets.get().expect("elements are connected before orders come");
            element.attach(group, &sets(order.database));
            if !witness {
                elements.serving.write().insert((order.database, order.set), element.clone());
            }
            let mut state = entry.state.lock();
            (state.element, state.started) = (Some(element), Some(Instant::now()));
        }
        // The store does not fit to the log: it is an older copy, or damaged.
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            elements.set_status(entry, Status::LoadFailed, format!("{LOST_FILES}: {error}"));
        }
        Err(error) => elements.set_status(entry, Status::LoadFailed, error.to_string()),
    }
}

/// Says what a copy has, and closes it.
async fn wait_for_seed(
    elements: &Elements,
    entry: &Entry,
    order: &ElementOrder,
    copy: Arc<Element>,
    is_forgetful: bool,
) {
    let has = tokio::task::block_in_place(|| revival::recollection(&elements.surroundings, order, &copy, is_forgetful));
    let why = match is_forgetful {
        true => "its machine crashed or lost power at durability 0, so it may have lost commits",
        false => "all replica sets are rolling back to the last epoch",
    };
    match copy.close().await.map_err(anyhow::Error::from).and(has) {
        Ok(has) => {
            entry.state.lock().waiting = Some(Arc::new(has));
            elements.set_status(entry, Status::WaitingForSeed, why);
        }
        Err(error) => elements.set_status(entry, Status::LoadFailed, format!("{error:#}")),
    }
}

async fn start_group(
    surroundings: &Surroundings,
    element: &Arc<Element>,
    order: &ElementOrder,
) -> Result<Group, std::io::Error> {
    let options = GroupOptions {
        id: GroupId { database: order.database, set: order.set },
        element: order.element,
        scratch: surroundings.directory.scratch(order.element),
        machine: element.clone(),
    };
    let raft = surroundings.raft.clone();
    // openraft spawns its tasks where it is started; they belong to the runtime of consensus.
    let started = surroundings.raft_runtime.spawn(async move { raft.start_group(options).await });
    started.await.map_err(std::io::Error::other)?
}

/// How long an element that knows nobody waits before it founds its group; `None` if that is not for it to do. The preferred leader begins at once;
/// where its instance is down, the others do, one after the other. All write the same first entry, so that several may.
fn founding_patience(order: &ElementOrder) -> Option<Duration> {
    let place = |element| order.members.iter().position(|member| member.element == element);
    let (own, first) = (place(order.element)?, place(order.preferred_leader)?);
    let turn = (own + order.members.len() - first) % order.members.len();
    order.founder.then(|| FOUNDING_TURN * u32::try_from(turn).unwrap_or(u32::MAX))
}

/// Founds the group; false if it cannot be done from here, because this element has voted for another that began it.
async fn found(elements: &Elements, group: &Group, order: &ElementOrder) -> bool {
    let members: BTreeMap<_, _> =
        order.members.iter().map(|place| (place.element, Member { instance: place.instance })).collect();
    let founding = {
        let group = group.clone();
        elements.surroundings.raft_runtime.spawn(async move { group.initialize(members).await })
    };
    let founded = founding.await.map_err(std::io::Error::other).and_then(|founded| founded);
    founded.unwrap_or_else(|error| {
        tracing::debug!(group = %group.id(), %error, "cannot bootstrap the Raft group");
        false
    })
}

/// Whether another copy leads: nobody notices then that this one is closed. Files that were removed while it ran live on as long as it holds them
/// open, and without a leader elsewhere they are the best copy that there is. A witness that leads has no rows, and may need this copy to take over.
async fn give_up_leading(element: &Element, order: &ElementOrder) -> bool {
    let Some(group) = element.group() else { return false };
    let others = order.members.iter().filter(|member| order.is_another_copy(member.element));
    if group.term().is_none() {
        return group.leader_hint().is_some_and(|(leader, _)| order.is_another_copy(leader));
    }
    let mut leader = group.watch_leader();
    for member in others {
        match group.transfer_leader(member.element).await {
            Ok(()) => {
                let taken_over = leader.wait_for(|leader| *leader == Some(member.element));
                return matches!(tokio::time::timeout(HANDING_OVER_MAX, taken_over).await, Ok(Ok(_)));
            }
            Err(error) => tracing::debug!(group = %group.id(), %error, "cannot hand over leadership"),
        }
    }
    false
}

async fn unload(elements: &Arc<Elements>, entry: &Entry, order: &ElementOrder) {
    elements.serving.write().remove(&(order.database, order.set));
    let element = entry.state.lock().element.take();
    let Some(element) = element else { return };
    match element.close().await {
        Ok(()) => elements.set_status(entry, Status::Unloaded, ""),
        Err(error) => elements.set_status(entry, Status::Unloaded, format!("closing the store failed: {error}")),
    }
}

fn destroy(elements: &Arc<Elements>, entry: &Entry, order: &ElementOrder) {
    elements.set_status(entry, Status::Destroying, "");
    if failpoint::fails("element.destroy") {
        return elements.set_status(entry, Status::DestroyFailed, "failpoint element.destroy");
    }
    let surroundings = &elements.surroundings;
    let group = GroupId { database: order.database, set: order.set };
    let remove = |path: std::path::PathBuf| match std::fs::remove_dir_all(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(format!("{}: {error}", path.display())),
        _ => Ok(()),
    };
    // A successor has files only when this was done once before: then the log is the successor's.
    let succeeded = elements.another(order, |element, _| may_exist(&surroundings.directory.element(element)));
    let remove_log =
        || if succeeded { Ok(()) } else { surroundings.raft.log().remove_group(group).map_err(|e| e.to_string()) };
    let result = remove(surroundings.directory.element(order.element))
        .inspect(|()| failpoint::hit("element.while_destroying"))
        .and_then(|()| remove(surroundings.directory.scratch(order.element)))
        .and_then(|()| remove_log());
    match result {
        Ok(()) => elements.set_status(entry, Status::Destroyed, ""),
        Err(why) => elements.set_status(entry, Status::DestroyFailed, why),
    }
}
