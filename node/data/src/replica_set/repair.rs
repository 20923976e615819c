//! The repair of a damaged store: decides when it is taken out of use, and fetches its replacement from the leader.
//!
//! The damaged files stay until a verified copy replaces them. The element votes meanwhile, so a set with one sound
//! copy keeps its majority. If the repair is impossible here, the element gives up, and management replaces it.

use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_files::bytes_of;
use quorate_levels::Feature;
use quorate_management::ElementNumber;
use quorate_management::planning::desired_state::DesiredElement;
use quorate_management::planning::repair::LOST_FILES;
use quorate_raft::{FetchedCopy, Group, QUORUM_WAIT};
use quorate_txn::store::verify_files;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::context::ElementContext;
use crate::store::element::Element;

/// The first and the longest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// How often a damaged element asks the other copies how far their logs reach.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How a repair ends. The element must be unloaded in both cases.
pub(crate) enum RepairOutcome {
    /// The directory of the new store.
    Fetched(PathBuf),
    GivenUp,
}

/// The repair state of one running element.
#[derive(Default)]
pub(crate) struct Repair {
    fetching: Option<AbortOnDropHandle<io::Result<FetchedCopy>>>,
    /// The end and the length of the current pause.
    pause: Option<(Instant, Duration)>,
    /// The damage that was last logged.
    logged: Option<String>,
    /// The running copies that lack entries which this element has purged, and the task that keeps finding them.
    outrun: Arc<Mutex<Vec<ElementNumber>>>,
    polling: Option<AbortOnDropHandle<()>>,
}

/// Whether an element of this kind and feature level is repaired. Otherwise, management replaces it.
pub(crate) fn is_repaired_in_place(desired: &DesiredElement) -> bool {
    desired.level >= Feature::DamageRepair.level() && !desired.witnesses().contains(&desired.element)
}

/// Whether a damaged element can keep running until another one repairs it.
pub(crate) fn is_possible(desired: &DesiredElement) -> bool {
    is_repaired_in_place(desired) && desired.members.iter().any(|member| desired.is_another_copy(member.element))
}

impl Repair {
    /// Whether a copy is on its way, which will need the log after its last entry.
    pub(crate) fn is_fetching(&self) -> bool {
        self.fetching.is_some()
    }

    /// The running copies that this element, if it is damaged, cannot bring up to date: they need a snapshot.
    pub(crate) fn outrun_copies(&self) -> Vec<ElementNumber> {
        self.outrun.lock().clone()
    }

    /// Takes the next step, if the element has any damage.
    pub(crate) async fn advance(
        &mut self,
        element: &Element,
        desired: &DesiredElement,
        context: &ElementContext,
    ) -> Option<RepairOutcome> {
        let (message, group) = (element.damage.message()?, element.group()?);
        if self.logged.as_ref() != Some(&message) {
            let (database, set) = (&desired.database_name, desired.set);
            tracing::error!(
                database,
                set,
                element = desired.element,
                detail = message,
                "{LOST_FILES}: the element needs a repair"
            );
            (self.logged, self.pause) = (Some(message), None);
        }
        if element.is_damaged() && group.term().is_some() {
            group.step_down().await;
        }
        if element.is_damaged() && !is_possible(desired) {
            return Some(RepairOutcome::GivenUp);
        }
        if element.is_damaged() && self.polling.is_none() {
            self.polling = Some(AbortOnDropHandle::new(tokio::spawn(poll_copies(group.clone(), self.outrun.clone()))));
        }
        if let Some(finished) = self.fetching.take_if(|fetching| fetching.is_finished()) {
            match finished.await.map_err(io::Error::other).and_then(|fetched| fetched) {
                Ok(copy) if group.purged_index() <= Some(copy.index) => {
                    return Some(RepairOutcome::Fetched(copy.directory));
                }
                Ok(copy) => drop(quorate_budget::run_blocking(|| std::fs::remove_dir_all(copy.directory))),
                Err(error) => tracing::warn!(element = desired.element, %error, "cannot repair the element yet"),
            }
            self.begin_pause();
        }
        if self.is_fetching() || self.pause.is_some_and(|(until, _)| Instant::now() < until) {
            return None;
        }
        if !element.is_damaged() {
            self.begin_pause();
            // The last copy in use is better than none, although some of its reads will fail.
            if !is_repaired_in_place(desired) || is_possible(desired) && group.has_successor().await {
                quorate_budget::run_blocking(|| element.damage.suspicion().map(|cause| element.mark_damaged(cause)));
            }
        } else if context.disk.fits(bytes_of(&context.directory.element(desired.element))) {
            self.fetching = Some(AbortOnDropHandle::new(tokio::spawn(fetch(group))));
        } else {
            self.begin_pause();
            tracing::warn!(element = desired.element, "no disk space for a sound copy beside the damaged one");
            // Of several damaged elements only the first gives up its vote, so that the majority remains.
            let others = query_others(&group, desired).await;
            let may_go = |(other, has_store): &(u64, Option<bool>)| {
                has_store.is_some_and(|has| has || *other > desired.element || desired.witnesses().contains(other))
            };
            if others.len() >= 2 && others.iter().all(may_go) && others.iter().any(|(_, it)| *it == Some(true)) {
                return Some(RepairOutcome::GivenUp);
            }
        }
        None
    }

    fn begin_pause(&mut self) {
        let length = self.pause.map_or(PAUSE_MIN, |(_, length)| (2 * length).min(PAUSE_MAX));
        self.pause = Some((Instant::now() + length, length));
    }
}

async fn poll_copies(group: Group, outrun: Arc<Mutex<Vec<ElementNumber>>>) {
    loop {
        let mut copies = group.query_durable_indexes().await;
        copies.retain(|(copy, index)| *copy != group.element() && index.is_some() && *index < group.purged_index());
        *outrun.lock() = copies.into_iter().map(|(copy, _)| copy).collect();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether each other member has a store in use. `None` for one that does not respond.
async fn query_others(group: &Group, desired: &DesiredElement) -> Vec<(u64, Option<bool>)> {
    let others = group.members().into_keys().filter(|member| *member != desired.element);
    join_all(others.map(async |member| (member, group.query_has_store(member).await))).await
}

/// Fetches a copy that is verified on this disk, and that the local log continues.
async fn fetch(group: Group) -> io::Result<FetchedCopy> {
    let copy = group.fetch_copy().await?;
    let (directory, cancelled) = (copy.directory.clone(), CancellationToken::new());
    let _cancel_on_drop = cancelled.clone().drop_guard();
    let verify = move || {
        let mut step = || if cancelled.is_cancelled() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
        verify_files(&directory, &mut step).map_err(io::Error::other)
    };
    let checked = async {
        quorate_platform::spawn_blocking(verify).await??;
        let mut applied = group.watch_applied();
        let caught_up = tokio::time::timeout(QUORUM_WAIT, applied.wait_for(|applied| *applied >= copy.index));
        caught_up
            .await
            .map_err(|_| io::Error::other("the log has not caught up with the copy"))?
            .map(drop)
            .map_err(io::Error::other)
    };
    if let Err(error) = checked.await {
        drop(quorate_platform::spawn_blocking(move || std::fs::remove_dir_all(copy.directory)).await);
        return Err(error);
    }
    Ok(copy)
}
