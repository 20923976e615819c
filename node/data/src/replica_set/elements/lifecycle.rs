//! The task of one element: creates, loads, opens, closes, unloads and destroys it step by step, and runs its
//! maintenance in between.
//!
//! Each step depends only on the desired and the actual state, so the process may crash between any two.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_files::may_exist;
use quorate_management::planning::desired_state::{DesiredElement, Goal};
use quorate_management::planning::repair::LOST_FILES;
use quorate_management::{ElementNumber, Status};
use quorate_raft::{Group, GroupId, GroupOptions, Member, beat};
use quorate_txn::failpoint;
use quorate_txn::protocol::SetId;
use tokio::time::Instant;

use super::{Elements, Entry, State};
use crate::replica_set::context::ElementContext;
use crate::replica_set::maintenance::Maintenance;
use crate::replica_set::revival;
use crate::store::disk::SpaceLevel;
use crate::store::element::{self, Element, OpenError};

/// How often an element checks its transaction timers.
const TICK: Duration = Duration::from_millis(50);

/// The tick of an idle element. Well below both the lead of a leader's horizon and the in-doubt timeout.
const IDLE_TICK: Duration = quorate_raft::CALM;

/// The tick of an idle element whose Raft group is quiescent too.
const QUIESCENT_TICK: Duration = IDLE_TICK.saturating_mul(10);

/// How long each initial member lets the previous one try to bootstrap the group.
const BOOTSTRAP_TURN: Duration = Duration::from_secs(2);

/// How long an element that must give up leadership waits for its successor.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs one element until it is destroyed or forgotten, or the instance stops.
pub(super) async fn work(elements: Arc<Elements>, entry: Arc<Entry>) {
    let (mut maintenance, mut ordered) = (Maintenance::default(), Instant::now());
    loop {
        // Read before the order, so that the confirmation cannot be newer than the order.
        let confirmed = *elements.confirmed.lock();
        let order = entry.order.lock().clone();
        let progressed = step(&elements, &entry, &order).await;
        let state = entry.state.lock().clone();
        if state.status == Status::Destroyed || (state.element.is_none() && elements.release_forgotten(&entry, &order))
        {
            return;
        }
        if state.element.is_none() {
            maintenance.compaction.unloaded();
        }
        if progressed {
            continue;
        }
        let may_rest = ordered.elapsed() >= QUIESCENT_TICK && elements.disk().space_level() == SpaceLevel::Ample;
        tokio::select! {
            () = entry.news.notified() => ordered = Instant::now(),
            () = next_tick(&state, &order, may_rest), if state.element.is_some() || is_waiting(&state, &order) => {
                let Some(element) = state.element.clone() else { continue };
                let is_given_up = quorate_raft::StateMachine::is_given_up(&*element);
                let directory = || elements.context.directory.element(order.element);
                if let Some(missing) = element.missing_files().or_else(|| is_given_up.then(directory)) {
                    let (database, set) = (&order.database_name, order.set);
                    let missing = missing.display();
                    if is_given_up || resign_leadership(&element, &order).await {
                        tracing::error!(database, set, element = order.element, %missing, "the files of a running element are gone");
                        // Closing waits until nobody holds the element.
                        drop((state, element));
                        unload(&elements, &entry, &order).await;
                        continue;
                    }
                    if maintenance.warns() {
                        tracing::error!(
                            database, set, element = order.element, %missing,
                            "the files of a running element are gone, and no other element can take over: continuing \
                             with the files that are still open"
                        );
                    }
                }
                maintenance.perform(&element, &order, confirmed, &elements.context).await;
                *entry.moved.lock() = maintenance.membership.outcome;
                *entry.outrun.lock() = maintenance.outrun(&element);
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

/// Waits until an element's timers must be checked again. `may_rest` allows the longest tick.
async fn next_tick(state: &State, order: &DesiredElement, may_rest: bool) {
    // A witness that becomes leader must transfer leadership before any request can be served.
    let settled =
        state.status == Status::Opened && order.moving().is_none() && !order.witnesses().contains(&order.element);
    if let Some(element) = state.element.as_ref().filter(|element| settled && is_idle(element)) {
        // A stand-in leader keeps looking for the preferred one.
        let stays = |group: &Group| group.term().is_none() || order.preferred_leader == order.element;
        let tick = async {
            match element.group().filter(|group| may_rest && group.is_quiescent() && stays(group)) {
                Some(group) => drop(tokio::time::timeout_at(beat(QUIESCENT_TICK).deadline(), group.awake()).await),
                None => beat(IDLE_TICK).await,
            }
        };
        tokio::select! {
            () = tick => return,
            () = element.activity.noted() => {}
        }
    }
    beat(TICK).await;
}

/// Whether an element had no recent request, and no transaction holds anything in it.
fn is_idle(element: &Element) -> bool {
    !element.activity.look() && {
        let status = element.replica().status();
        status.prepared + status.staged + status.backlog + status.locking == 0
    }
}

/// Whether an element that should be loaded is waiting for its predecessor to be destroyed.
fn is_waiting(state: &State, order: &DesiredElement) -> bool {
    matches!(order.goal, Goal::Open | Goal::Loaded)
        && state.failed_at != Some(order.attempt)
        && state.status != Status::WaitingForSeed
}

/// Takes one step towards the order; `false` if there is nothing to do now.
async fn step(elements: &Arc<Elements>, entry: &Entry, order: &DesiredElement) -> bool {
    let state = entry.state.lock().clone();
    // A failed step is not retried automatically, but other steps run: an element that failed to open can be unloaded.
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
        // The predecessor still owns the log that both would use.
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
                    let delay = bootstrap_delay(order);
                    if group.members().is_empty()
                        && delay.is_some_and(|delay| state.loading_for() >= delay)
                        && !bootstrap(elements, &group, order).await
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
            // The message about catching up remains visible while the element is open.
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
            quorate_budget::aside(|| destroy(elements, entry, order));
            true
        }
        _ => false,
    }
}

/// Describes an element's loading progress. `None` once it is a voter, knows a leader and has applied the entries that
/// [`Group::left_to_apply`] counts.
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
    // Without a vote it does not protect against the loss of another member.
    (!group.has_vote()).then(|| "waiting to become a voter in its replica set".to_owned())
}

/// The replica from which an element has yet to be created, and that replica's set.
fn seed(elements: &Elements, order: &DesiredElement) -> Option<(ElementNumber, SetId)> {
    order.seed.filter(|_| !order.created && !element::is_made(&elements.context.directory.element(order.element)))
}

async fn load(elements: &Arc<Elements>, entry: &Entry, order: &DesiredElement) {
    let context = &elements.context;
    let directory = context.directory.element(order.element);
    let creating = !order.created && !element::is_made(&directory);
    let is_forgetful = match context.raft.log().is_forgetful(GroupId { database: order.database, set: order.set }) {
        Ok(is_forgetful) => is_forgetful,
        Err(error) => return elements.set_status(entry, Status::LoadFailed, error.to_string()),
    };
    let waits = is_forgetful || order.is_halted;
    if creating || !waits {
        elements.set_status(entry, if creating { Status::Creating } else { Status::Loading }, "");
    }
    entry.state.lock().made |= creating;
    if let Some(seed) = seed(elements, order)
        && let Err(error) = quorate_budget::aside(|| revival::bootstrap(context, order, seed))
    {
        return elements.set_status(
            entry,
            Status::CreateFailed,
            format!("bootstrapping from element {}: {error:#}", seed.0),
        );
    }
    let (set, clock, memory) = (order.set, context.clock.clone(), context.memory.clone());
    let (transaction_settings, existed) = (context.transaction_settings, order.created);
    let witness = order.witnesses().contains(&order.element);
    let open = move || Element::open(&directory, set, clock, memory, transaction_settings, existed, witness);
    let opened = quorate_platform::spawn_blocking(open).await;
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
    match start_group(context, &element, order).await {
        Ok(group) => {
            let sets = elements.sets.get().expect("elements are connected before orders come");
            element.attach(group, &sets(order.database));
            if !witness {
                elements.serving.write().insert((order.database, order.set), element.clone());
            }
            let mut state = entry.state.lock();
            (state.element, state.started) = (Some(element), Some(Instant::now()));
        }
        // The store does not match the log: it is an older copy, or corrupt.
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            elements.set_status(entry, Status::LoadFailed, format!("{LOST_FILES}: {error}"));
        }
        Err(error) => elements.set_status(entry, Status::LoadFailed, error.to_string()),
    }
}

/// Records a replica's contents for management, and closes it.
async fn wait_for_seed(
    elements: &Elements,
    entry: &Entry,
    order: &DesiredElement,
    copy: Arc<Element>,
    is_forgetful: bool,
) {
    let has = quorate_budget::aside(|| revival::recollection(&elements.context, order, &copy, is_forgetful));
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
    context: &ElementContext,
    element: &Arc<Element>,
    order: &DesiredElement,
) -> Result<Group, std::io::Error> {
    let options = GroupOptions {
        id: GroupId { database: order.database, set: order.set },
        element: order.element,
        scratch: context.directory.scratch(order.element),
        machine: element.clone(),
    };
    let raft = context.raft.clone();
    // openraft spawns its tasks on the current runtime, which must be the Raft runtime.
    let started = context.raft_runtime.spawn(async move { raft.start_group(options).await });
    started.await.map_err(std::io::Error::other)?
}

/// How long an element without members waits before bootstrapping its group; `None` if it is no initial member. The
/// preferred leader starts at once, and the others follow in turn in case it is down. All write the same first entry,
/// so concurrent attempts are safe.
fn bootstrap_delay(order: &DesiredElement) -> Option<Duration> {
    let place = |element| order.members.iter().position(|member| member.element == element);
    let (own, first) = (place(order.element)?, place(order.preferred_leader)?);
    let turn = (own + order.members.len() - first) % order.members.len();
    order.founder.then(|| BOOTSTRAP_TURN * u32::try_from(turn).unwrap_or(u32::MAX))
}

/// Bootstraps the group. Returns false if this element has already voted for another that is bootstrapping it.
async fn bootstrap(elements: &Elements, group: &Group, order: &DesiredElement) -> bool {
    let members: BTreeMap<_, _> =
        order.members.iter().map(|place| (place.element, Member { instance: place.instance })).collect();
    let bootstrapping = {
        let group = group.clone();
        elements.context.raft_runtime.spawn(async move { group.initialize(members).await })
    };
    let result = bootstrapping.await.map_err(std::io::Error::other).and_then(|result| result);
    result.unwrap_or_else(|error| {
        tracing::debug!(group = %group.id(), %error, "cannot bootstrap the Raft group");
        false
    })
}

/// Transfers leadership if needed, and returns whether another full replica leads, so that this one can close
/// unnoticed. Removed files stay readable while they are open, and without another leader they are the best remaining
/// copy. A leading witness has no rows, and may need this replica to take over.
async fn resign_leadership(element: &Element, order: &DesiredElement) -> bool {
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
                return matches!(tokio::time::timeout(TRANSFER_TIMEOUT, taken_over).await, Ok(Ok(_)));
            }
            Err(error) => tracing::debug!(group = %group.id(), %error, "cannot hand over leadership"),
        }
    }
    false
}

async fn unload(elements: &Arc<Elements>, entry: &Entry, order: &DesiredElement) {
    elements.serving.write().remove(&(order.database, order.set));
    let element = entry.state.lock().element.take();
    let Some(element) = element else { return };
    match element.close().await {
        Ok(()) => elements.set_status(entry, Status::Unloaded, ""),
        Err(error) => elements.set_status(entry, Status::Unloaded, format!("closing the store failed: {error}")),
    }
}

fn destroy(elements: &Arc<Elements>, entry: &Entry, order: &DesiredElement) {
    elements.set_status(entry, Status::Destroying, "");
    if failpoint::fails("element.destroy") {
        return elements.set_status(entry, Status::DestroyFailed, "failpoint element.destroy");
    }
    let context = &elements.context;
    let group = GroupId { database: order.database, set: order.set };
    let remove = |path: std::path::PathBuf| match std::fs::remove_dir_all(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(format!("{}: {error}", path.display())),
        _ => Ok(()),
    };
    // A successor has files only if this element was destroyed before. The log then belongs to the successor.
    let succeeded = elements.another(order, |element, _| may_exist(&context.directory.element(element)));
    let remove_log =
        || if succeeded { Ok(()) } else { context.raft.log().remove_group(group).map_err(|e| e.to_string()) };
    let result = remove(context.directory.element(order.element))
        .inspect(|()| failpoint::hit("element.while_destroying"))
        .and_then(|()| remove(context.directory.scratch(order.element)))
        .and_then(|()| remove_log());
    match result {
        Ok(()) => elements.set_status(entry, Status::Destroyed, ""),
        Err(why) => elements.set_status(entry, Status::DestroyFailed, why),
    }
}
