//! The task of one element: creates, loads, opens, closes, unloads and destroys it step by step, and runs its
//! maintenance in between.
//!
//! Each step depends only on the desired and the actual state, so the process may crash between any two.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_files::may_exist;
use quorate_management::planning::desired_state::{DesiredElement, Goal};
use quorate_management::planning::repair::LOST_FILES;
use quorate_management::{ElementNumber, Status};
use quorate_raft::{Group, GroupId, GroupOptions, Member, aligned_tick};
use quorate_txn::failpoint;
use quorate_txn::protocol::SetId;
use tokio::time::Instant;

use super::{Elements, Entry, State};
use crate::replica_set::context::ElementContext;
use crate::replica_set::maintenance::Maintenance;
use crate::replica_set::repair::{self, Repair, RepairOutcome};
use crate::replica_set::survivor_bootstrap;
use crate::store::disk::SpaceLevel;
use crate::store::element::{self, Element, OpenError};

/// How often an element checks its transaction timers.
const TICK: Duration = Duration::from_millis(50);

/// The tick of an idle element. Well below both the lead of a leader's horizon and the in-doubt timeout.
const IDLE_TICK: Duration = quorate_raft::IDLE_TICK;

/// The tick of an idle element whose Raft group is quiescent too.
const QUIESCENT_TICK: Duration = IDLE_TICK.saturating_mul(10);

/// How long each initial member lets the previous one try to bootstrap the group.
const BOOTSTRAP_TURN: Duration = Duration::from_secs(2);

/// How long an element that must give up leadership waits for the next leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs one element until it is destroyed or forgotten, or the instance stops.
pub(super) async fn run(elements: Arc<Elements>, entry: Arc<Entry>) {
    let (mut maintenance, mut desired_changed_at) = (Maintenance::default(), Instant::now());
    let mut reported_damage = None;
    loop {
        // Read before the desired state, so that the confirmation cannot be newer than that state.
        let confirmed = *elements.confirmed.lock();
        let desired = entry.desired.lock().clone();
        if desired.is_halted || matches!(desired.goal, Goal::Unloaded | Goal::Destroyed) {
            // A transfer in progress holds the element, which could not be closed.
            maintenance.repair = Repair::default();
        }
        let progressed = step(&elements, &entry, &desired).await;
        let state = entry.state.lock().clone();
        if state.status == Status::Destroyed
            || (state.element.is_none() && elements.remove_if_unlisted(&entry, &desired))
        {
            return;
        }
        if state.element.is_none() {
            maintenance.compaction.unloaded();
            maintenance.repair = Repair::default();
        }
        if progressed {
            continue;
        }
        let may_quiesce =
            desired_changed_at.elapsed() >= QUIESCENT_TICK && elements.disk().space_level() == SpaceLevel::Ample;
        tokio::select! {
            () = entry.changed.notified() => desired_changed_at = Instant::now(),
            () = next_tick(&state, &desired, may_quiesce), if state.element.is_some() || is_waiting(&state, &desired) => {
                let Some(element) = state.element.clone() else { continue };
                if let Some(missing) = element.missing_files() {
                    let (database, set) = (&desired.database_name, desired.set);
                    let missing = missing.display();
                    if resign_leadership(&element, &desired).await || element.is_damaged() {
                        tracing::error!(database, set, element = desired.element, %missing, "the files of a running element are gone");
                        // Closing waits until all references to the element are dropped.
                        drop((state, element, std::mem::take(&mut maintenance.repair)));
                        unload(&elements, &entry, &desired).await;
                        continue;
                    }
                    if maintenance.is_warning_due() {
                        tracing::error!(
                            database, set, element = desired.element, %missing,
                            "the files of a running element are gone, and no other element can take over: continuing \
                             with the files that are still open"
                        );
                    }
                }
                // Management must record the damage, even if the repair ends before the next periodic report.
                let damage = element.damage.message();
                if damage != reported_damage {
                    reported_damage = damage;
                    elements.changed.send_modify(|version| *version += 1);
                }
                maintenance.perform(&element, &desired, confirmed, &elements.context).await;
                if let Some(outcome) = maintenance.repair.advance(&element, &desired, &elements.context).await {
                    let cause = element.damage.failure().unwrap_or_default().to_owned();
                    drop((state, element, std::mem::take(&mut maintenance)));
                    end_repair(&elements, &entry, &desired, outcome, &cause).await;
                    continue;
                }
                *entry.move_outcome.lock() = maintenance.membership.outcome;
                *entry.lagging_replicas.lock() = maintenance.lagging_replicas(&element);
            }
            () = elements.stop.cancelled() => {
                let loaded = state.element.is_some();
                // Closing waits until all references to the element are dropped.
                drop((state, maintenance.repair));
                if loaded {
                    unload(&elements, &entry, &desired).await;
                }
                return;
            }
        }
    }
}

/// Unloads a damaged element, and gives it its new store or leaves it to management.
async fn end_repair(
    elements: &Arc<Elements>,
    entry: &Entry,
    desired: &DesiredElement,
    outcome: RepairOutcome,
    cause: &str,
) {
    unload(elements, entry, desired).await;
    let RepairOutcome::Fetched(copy) = outcome else {
        return elements.set_status(entry, Status::LoadFailed, format!("{LOST_FILES}: {cause}"));
    };
    let (database, directory) = (&desired.database_name, elements.context.directory.element(desired.element));
    // After a failure the element is loaded as damaged again, and starts over.
    match quorate_budget::run_blocking(|| element::replace_store(&directory, &copy)) {
        Ok(()) => {
            elements.repairs.fetch_add(1, Ordering::Relaxed);
            tracing::info!(database, element = desired.element, "the element was repaired from a sound copy");
        }
        Err(error) => tracing::warn!(
            database,
            element = desired.element,
            error = format!("{error:#}"),
            "cannot repair the element yet"
        ),
    }
}

/// Waits until an element's timers must be checked again. `may_quiesce` allows the longest tick.
async fn next_tick(state: &State, desired: &DesiredElement, may_quiesce: bool) {
    // A witness that becomes leader must transfer leadership before any request can be served.
    let settled =
        state.status == Status::Opened && desired.moving().is_none() && !desired.witnesses().contains(&desired.element);
    if let Some(element) = state.element.as_ref().filter(|element| settled && !element.is_damaged() && is_idle(element))
    {
        // A stand-in leader keeps looking for the preferred one.
        let stays = |group: &Group| group.term().is_none() || desired.preferred_leader == desired.element;
        let tick = async {
            match element.group().filter(|group| may_quiesce && group.is_quiescent() && stays(group)) {
                Some(group) => {
                    drop(tokio::time::timeout_at(aligned_tick(QUIESCENT_TICK).deadline(), group.awake()).await)
                }
                None => aligned_tick(IDLE_TICK).await,
            }
        };
        tokio::select! {
            () = tick => return,
            () = element.activity.await_request() => {}
            () = element.damage.await_failure() => {}
        }
    }
    aligned_tick(TICK).await;
}

/// Whether an element had no recent request, and no transaction holds anything in it.
fn is_idle(element: &Element) -> bool {
    !element.activity.consume_tick() && {
        let status = element.replica().status();
        status.prepared + status.staged + status.backlog + status.locking == 0
    }
}

/// Whether an element that should be loaded is waiting for its predecessor to be destroyed.
fn is_waiting(state: &State, desired: &DesiredElement) -> bool {
    matches!(desired.goal, Goal::Open | Goal::Loaded)
        && state.failed_at != Some(desired.attempt)
        && state.status != Status::WaitingForSeed
}

/// Takes one step towards the desired state; `false` if there is nothing to do now.
async fn step(elements: &Arc<Elements>, entry: &Entry, desired: &DesiredElement) -> bool {
    let state = entry.state.lock().clone();
    // A failed step is not retried automatically, but other steps run: an element that failed to open can be unloaded.
    let failed = match (desired.goal, state.status) {
        (Goal::Open | Goal::Loaded, Status::CreateFailed | Status::LoadFailed)
        | (Goal::Open, Status::OpenFailed)
        | (Goal::Loaded, Status::CloseFailed)
        | (Goal::Destroyed, Status::DestroyFailed) => true,
        (Goal::Open | Goal::Loaded | Goal::Unloaded | Goal::Destroyed, _) => false,
    };
    if failed && state.failed_at == Some(desired.attempt) {
        return false;
    }
    let running = state.element.is_some();
    match (desired.goal, state.status) {
        // The predecessor still owns the log that both would use.
        (Goal::Open | Goal::Loaded, _)
            if !running
                && !desired.is_initial_member
                && elements.any_other_element(desired, |_, status| status != Status::Destroyed) =>
        {
            false
        }
        (Goal::Open | Goal::Loaded, _)
            if !running && seed(elements, desired).is_some_and(|(seed, _)| !elements.has_evicted(seed)) =>
        {
            false
        }
        (Goal::Open | Goal::Loaded, Status::WaitingForSeed)
            if desired.is_halted
                || state.seed_contents().is_some_and(|(contents, _)| contents.may_have_lost_writes) =>
        {
            false
        }
        (Goal::Open | Goal::Loaded, _) if running && desired.is_halted => {
            drop(state);
            unload(elements, entry, desired).await;
            true
        }
        (Goal::Open | Goal::Loaded, _) if !running => {
            load(elements, entry, desired).await;
            true
        }
        (Goal::Open | Goal::Loaded, Status::Loading) => {
            let Some(group) = state.element.as_ref().and_then(|element| element.group()) else { return false };
            match loading_progress(&group) {
                None => {
                    let caught_up = match (group.snapshot_progress().installed > 0, state.is_newly_created) {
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
                    let delay = bootstrap_delay(desired);
                    if group.members().is_empty()
                        && delay.is_some_and(|delay| state.loading_for() >= delay)
                        && !bootstrap(elements, &group, desired).await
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
            match failpoint::should_fail("element.open") {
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
            if failpoint::should_pause("element.close") {
                return false;
            }
            match failpoint::should_fail("element.close") {
                true => elements.set_status(entry, Status::CloseFailed, "failpoint element.close"),
                false => elements.set_status(entry, Status::Loaded, ""),
            }
            true
        }
        (Goal::Unloaded | Goal::Destroyed, _) if running => {
            elements.set_status(
                entry,
                if desired.recorded.is_evicted() { Status::EvictedUnloading } else { Status::Unloading },
                "",
            );
            if desired.recorded.is_evicted()
                && desired.goal == Goal::Unloaded
                && failpoint::should_pause("element.close")
            {
                return false;
            }
            drop(state);
            unload(elements, entry, desired).await;
            true
        }
        (Goal::Unloaded, status) if desired.recorded.is_evicted() && status != Status::Evicted => {
            elements.set_status(entry, Status::Evicted, "");
            true
        }
        (Goal::Unloaded, Status::Unloading | Status::LoadFailed | Status::WaitingForSeed) => {
            elements.set_status(entry, Status::Unloaded, "");
            true
        }
        (Goal::Destroyed, status) if status != Status::Destroyed => {
            // Gigabytes are removed, while sessions are served by the same threads.
            quorate_budget::run_blocking(|| destroy(elements, entry, desired));
            true
        }
        _ => false,
    }
}

/// Describes an element's loading progress. `None` once it is a voter, knows a leader and has applied the entries that
/// [`Group::entries_to_catch_up`] counts.
fn loading_progress(group: &Group) -> Option<String> {
    if let Some((received, all)) = group.snapshot_progress().receiving {
        return Some(format!("receiving a copy: {} of {} MiB", received >> 20, all >> 20));
    }
    if !group.members().contains_key(&group.element()) {
        return Some("waiting to be added to its replica set".to_owned());
    }
    let (Some(_), Some(left)) = (group.leader_hint(), group.entries_to_catch_up()) else {
        return Some("waiting for a leader of its replica set".to_owned());
    };
    if left > 0 {
        return Some(format!("catching up from the log: {left} entries to go"));
    }
    // Without a vote it does not protect against the loss of another member.
    (!group.is_committed_voter()).then(|| "waiting to become a voter in its replica set".to_owned())
}

/// The replica from which an element has yet to be created, and that replica's set.
fn seed(elements: &Elements, desired: &DesiredElement) -> Option<(ElementNumber, SetId)> {
    desired
        .seed
        .filter(|_| !desired.created && !element::is_created(&elements.context.directory.element(desired.element)))
}

async fn load(elements: &Arc<Elements>, entry: &Entry, desired: &DesiredElement) {
    let context = &elements.context;
    let directory = context.directory.element(desired.element);
    let creating = !desired.created && !element::is_created(&directory);
    let may_have_lost_writes =
        match context.raft.log().may_have_lost_writes(GroupId { database: desired.database, set: desired.set }) {
            Ok(may_have_lost_writes) => may_have_lost_writes,
            Err(error) => return elements.set_status(entry, Status::LoadFailed, error.to_string()),
        };
    let waits = may_have_lost_writes || desired.is_halted;
    if creating || !waits {
        elements.set_status(entry, if creating { Status::Creating } else { Status::Loading }, "");
    }
    entry.state.lock().is_newly_created |= creating;
    if let Some(seed) = seed(elements, desired)
        && let Err(error) = quorate_budget::run_blocking(|| survivor_bootstrap::bootstrap(context, desired, seed))
    {
        return elements.set_status(
            entry,
            Status::CreateFailed,
            format!("bootstrapping from element {}: {error:#}", seed.0),
        );
    }
    let (set, clock, memory) = (desired.set, context.clock.clone(), context.memory.clone());
    let (transaction_settings, existed) = (context.transaction_settings, desired.created);
    let witness = desired.witnesses().contains(&desired.element);
    let may_repair = !waits && repair::is_possible(desired);
    let open = move || match Element::open(
        &directory,
        set,
        clock.clone(),
        memory.clone(),
        transaction_settings,
        existed,
        witness,
    ) {
        Err(OpenError::Damaged(cause)) if may_repair => {
            Element::without_store(&directory, set, clock, memory, transaction_settings, &cause)
        }
        opened => opened,
    };
    let opened = quorate_platform::spawn_blocking(open).await;
    let failed = if creating { Status::CreateFailed } else { Status::LoadFailed };
    let element = match opened {
        Ok(Ok(element)) => element,
        Ok(Err(OpenError::Lost(why) | OpenError::Damaged(why))) => {
            return elements.set_status(entry, failed, format!("{LOST_FILES}: {why}"));
        }
        Ok(Err(OpenError::Failed(why))) => return elements.set_status(entry, failed, why),
        Err(error) => return elements.set_status(entry, failed, format!("opening the store failed: {error}")),
    };
    if waits {
        return wait_for_seed(elements, entry, desired, element, may_have_lost_writes).await;
    }
    elements.set_status(entry, Status::Loading, "");
    match start_group(context, &element, desired).await {
        Ok(group) => {
            let sets = elements.sets.get().expect("elements are connected before orders come");
            element.attach(group, &sets(desired.database));
            if !witness {
                elements.serving.write().insert((desired.database, desired.set), element.clone());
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
    desired: &DesiredElement,
    copy: Arc<Element>,
    may_have_lost_writes: bool,
) {
    let contents = quorate_budget::run_blocking(|| {
        survivor_bootstrap::recovery_state(&elements.context, desired, &copy, may_have_lost_writes)
    });
    let why = match may_have_lost_writes {
        true => "its machine crashed or lost power at durability 0, so it may have lost commits",
        false => "all replica sets are rolling back to the last epoch",
    };
    match copy.close().await.map_err(anyhow::Error::from).and(contents) {
        Ok(contents) => {
            entry.state.lock().contents_for_seed = Some(Arc::new(contents));
            elements.set_status(entry, Status::WaitingForSeed, why);
        }
        Err(error) => elements.set_status(entry, Status::LoadFailed, format!("{error:#}")),
    }
}

async fn start_group(
    context: &ElementContext,
    element: &Arc<Element>,
    desired: &DesiredElement,
) -> Result<Group, std::io::Error> {
    let options = GroupOptions {
        id: GroupId { database: desired.database, set: desired.set },
        element: desired.element,
        scratch: context.directory.scratch(desired.element),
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
fn bootstrap_delay(desired: &DesiredElement) -> Option<Duration> {
    let place = |element| desired.members.iter().position(|member| member.element == element);
    let (own, first) = (place(desired.element)?, place(desired.preferred_leader)?);
    let turn = (own + desired.members.len() - first) % desired.members.len();
    desired.is_initial_member.then(|| BOOTSTRAP_TURN * u32::try_from(turn).unwrap_or(u32::MAX))
}

/// Bootstraps the group. Returns false if this element has already voted for another that is bootstrapping it.
async fn bootstrap(elements: &Elements, group: &Group, desired: &DesiredElement) -> bool {
    let members: BTreeMap<_, _> =
        desired.members.iter().map(|place| (place.element, Member { instance: place.instance })).collect();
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
async fn resign_leadership(element: &Element, desired: &DesiredElement) -> bool {
    let Some(group) = element.group() else { return false };
    let others = desired.members.iter().filter(|member| desired.is_another_copy(member.element));
    if group.term().is_none() {
        return group.leader_hint().is_some_and(|(leader, _)| desired.is_another_copy(leader));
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

async fn unload(elements: &Arc<Elements>, entry: &Entry, desired: &DesiredElement) {
    elements.serving.write().remove(&(desired.database, desired.set));
    let element = entry.state.lock().element.take();
    let Some(element) = element else { return };
    match element.close().await {
        Ok(()) => elements.set_status(entry, Status::Unloaded, ""),
        Err(error) => elements.set_status(entry, Status::Unloaded, format!("closing the store failed: {error}")),
    }
}

fn destroy(elements: &Arc<Elements>, entry: &Entry, desired: &DesiredElement) {
    elements.set_status(entry, Status::Destroying, "");
    if failpoint::should_fail("element.destroy") {
        return elements.set_status(entry, Status::DestroyFailed, "failpoint element.destroy");
    }
    let context = &elements.context;
    let group = GroupId { database: desired.database, set: desired.set };
    let remove = |path: std::path::PathBuf| match std::fs::remove_dir_all(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(format!("{}: {error}", path.display())),
        _ => Ok(()),
    };
    // A successor has files only if this element was destroyed before. The log then belongs to the successor.
    let succeeded = elements.any_other_element(desired, |element, _| may_exist(&context.directory.element(element)));
    let remove_log =
        || if succeeded { Ok(()) } else { context.raft.log().remove_group(group).map_err(|e| e.to_string()) };
    let result = remove(context.directory.element(desired.element))
        .inspect(|()| failpoint::hit("element.while_destroying"))
        .and_then(|()| remove(context.directory.scratch(desired.element)))
        .and_then(|()| remove_log());
    match result {
        Ok(()) => elements.set_status(entry, Status::Destroyed, ""),
        Err(why) => elements.set_status(entry, Status::DestroyFailed, why),
    }
}
