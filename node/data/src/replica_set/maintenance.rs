//! The periodic maintenance of a running element: transaction timers, membership changes, leadership transfer,
//! flushing, log purging and compaction.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_levels::Feature;
use quorate_management::ElementNumber;
use quorate_management::planning::desired_state::DesiredElement;
use quorate_raft::Group;
use quorate_txn::ReplicaSet;
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::{GatewayId, GatewayStatus, Operation, Request, Sender, TxnId};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::context::ElementContext;
use super::leadership::{self, LeadershipTransfer, STAGED_WAIT_MAX};
use super::membership::MembershipChanges;
use super::repair::{self, Repair};
use crate::store::compaction::Compaction;
use crate::store::disk::SpaceLevel;
use crate::store::element::Element;
use crate::store::retention::{Retention, default_bytes};
use crate::store::witness::ReplicaPositions;

/// How often a warning about a lasting condition is repeated.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// How often a store is flushed, to keep replay short and allow log purging. A shorter log retention overrides it.
const FLUSH_INTERVAL: Duration = Duration::from_secs(30);

/// The flush interval while disk space is low. The log for lagging members is then limited to a share of the reserve.
const TIGHT_FLUSH_INTERVAL: Duration = Duration::from_secs(2);
const TIGHT_RETENTION_SHARE: u64 = 8;

/// The maintenance state of one element.
#[derive(Default)]
pub(crate) struct Maintenance {
    /// Loaded at the first flush.
    retention: Option<Retention>,
    pub(crate) membership: MembershipChanges,
    /// The term in which it leads.
    term: Option<u64>,
    leadership: Option<LeadershipTransfer>,
    /// Since when large transactions have delayed this element's move.
    staged_since: Option<Instant>,
    leadership_at: Option<Instant>,
    flushed_at: Option<Instant>,
    flushing: Option<AbortOnDropHandle<()>>,
    pub(crate) compaction: Compaction,
    pub(crate) repair: Repair,
    warned_at: Option<Instant>,
    /// Set only on a witness.
    positions: Option<ReplicaPositions>,
    positions_refresh: Option<AbortOnDropHandle<()>>,
}

fn due(at: &mut Option<Instant>, interval: Duration) -> bool {
    let now = Instant::now();
    match at {
        Some(before) if now.duration_since(*before) < interval => false,
        _ => at.replace(now).is_some(),
    }
}

/// Tells a leader that the gateways of deleted instances have ended, as their restart would. The leader logs this once,
/// releases their locks and rejects their late requests.
async fn end_departed_gateways(element: &Element, desired: &DesiredElement) {
    for instance in desired.membership_plan.iter().flat_map(|steering| &steering.departed) {
        let gateway = GatewayId::new(*instance, GatewayId(u32::MAX).incarnation());
        let sender =
            Sender::Gateway(GatewayStatus { gateway, watermark: TxnId::new(gateway, 0), oldest_snapshot: None });
        element.replica().serve(Request::new(sender, Timestamp::ZERO, Operation::Heartbeat)).await;
    }
}

impl Maintenance {
    /// Whether a warning about a lasting condition is due again.
    pub(crate) fn is_warning_due(&mut self) -> bool {
        due(&mut self.warned_at, WARN_INTERVAL)
    }

    /// Runs the tasks that are due. Called every 50 ms, every 300 ms while the element is idle, and every 3 s while its
    /// group is quiescent too. `desired` was known to be current at the time `confirmed`.
    pub(crate) async fn perform(
        &mut self,
        element: &Arc<Element>,
        desired: &DesiredElement,
        confirmed: Option<Instant>,
        context: &ElementContext,
    ) {
        let Some(group) = element.group() else { return };
        group.set_witnesses(desired.witnesses());
        if desired.level >= Feature::SharedHeartbeats.level() {
            group.allow_quiescence();
        }
        if repair::is_repaired_in_place(desired) {
            element.damage.allow_saving_position();
        }
        let is_disk_tight = context.disk.space_level() != SpaceLevel::Ample;
        context.memory.scrub_pace().set_suspended(is_disk_tight);
        if element.is_damaged() {
            self.membership.stop();
            self.compaction.unloaded();
            element.replica().lost_leadership();
            // With its whole log, even the damaged store could be brought up to date if no other were left.
            if is_disk_tight && !self.repair.is_fetching() {
                self.flush(group, &element.replica(), desired, context);
            }
            return;
        }
        if group.is_witness() {
            self.maintain_witness(&group, context).await;
        } else {
            element.replica().raise_level(desired.level);
            element
                .replica()
                .set_low_on_disk(desired.is_low_on_disk || context.disk.space_level() == SpaceLevel::Short);
            element.replica().tick();
            self.maintain_replica(element, &group, desired, confirmed, context).await;
        }
        self.flush(group, &element.replica(), desired, context);
        // A compaction that meets the bad block would fail the store, which may be the last one.
        match element.damage.suspicion() {
            None => self.compaction.start_if_due(element, &context.disk).await,
            Some(_) => self.compaction.unloaded(),
        }
    }

    /// The copies that this element, if it is a witness or damaged, cannot bring up to date.
    pub(crate) fn lagging_replicas(&self, element: &Element) -> Vec<ElementNumber> {
        self.positions
            .as_ref()
            .and_then(|positions| Some(positions.lagging_replicas(element.group()?.purged_index())))
            .unwrap_or_else(|| self.repair.outrun_copies())
    }

    /// A witness tracks the replicas' logs, and leads only until one of them can take over.
    async fn maintain_witness(&mut self, group: &Group, context: &ElementContext) {
        let positions =
            self.positions.get_or_insert_with(|| ReplicaPositions::load(&context.directory.element(group.element())));
        if due(&mut self.leadership_at, leadership::INTERVAL) {
            self.positions_refresh =
                Some(AbortOnDropHandle::new(tokio::spawn(positions.clone().refresh(group.clone()))));
        }
        if group.term().is_some() {
            group.step_down().await;
        }
    }

    /// A full replica's work on membership and leadership.
    async fn maintain_replica(
        &mut self,
        element: &Element,
        group: &Group,
        desired: &DesiredElement,
        confirmed: Option<Instant>,
        context: &ElementContext,
    ) {
        if std::mem::replace(&mut self.term, group.term()) != self.term {
            self.leadership = self.term.map(|_| LeadershipTransfer::new(element));
            self.membership.stop();
        }
        let confirmed = self.term.filter(|_| confirmed > self.leadership.as_ref().map(|leadership| leadership.since));
        self.membership.prepare(group, desired, &context.raft_runtime);
        let is_due = due(&mut self.leadership_at, leadership::INTERVAL);
        if is_due && let Some(leadership) = &mut self.leadership {
            end_departed_gateways(element, desired).await;
            leadership.transfer_if_due(element, group, desired, context).await;
        }
        if self.term.is_some() && (is_due || desired.moving().is_some()) {
            let goes =
                desired.moving().is_some_and(|moving| moving.from.contains(&desired.element) && !moving.abandoned);
            // Large transactions would have to restart under the next leader.
            let staged = goes && element.replica().status().staged > 0;
            self.staged_since = staged.then(|| self.staged_since.unwrap_or_else(Instant::now));
            match self.staged_since {
                Some(since) if since.elapsed() < STAGED_WAIT_MAX => self.membership.stop(),
                _ => self.membership.start_if_due(group, desired, confirmed, &context.raft_runtime),
            }
        }
    }

    fn flush(&mut self, group: Group, replica: &ReplicaSet, desired: &DesiredElement, context: &ElementContext) {
        let flushing = self.flushing.as_ref().is_some_and(|flushing| !flushing.is_finished());
        let (interval, bytes) = match context.disk.space_level() {
            SpaceLevel::Ample => (FLUSH_INTERVAL, u64::MAX),
            SpaceLevel::Tight | SpaceLevel::Short => {
                (TIGHT_FLUSH_INTERVAL, context.disk.reserve() / TIGHT_RETENTION_SHARE)
            }
        };
        if !flushing && (replica.is_flush_due() || due(&mut self.flushed_at, interval.min(context.log_retention_time)))
        {
            let (element, directory) = (desired.element, context.directory.element(desired.element));
            let retention = self.retention.get_or_insert_with(|| Retention::load(&directory));
            let positions = self.positions.clone();
            let time = if group.is_witness() { Duration::MAX } else { context.log_retention_time };
            let log_retention = context.log_retention.unwrap_or_else(|| default_bytes(replica.row_bytes_on_disk()));
            // A witness may hold the only copy of the entries that a replica lacks.
            let limits = (log_retention.min(if group.is_witness() { u64::MAX } else { bytes }), time);
            let keep =
                retention.entries(SystemTime::now(), group.last_index(), context.raft.log().appended_bytes(), limits);
            let saves = desired.level >= Feature::TopologyChanges.level() && retention.take_changed();
            let marks = saves.then(|| retention.clone());
            // In a separate task, so that a slow disk does not delay transaction timers.
            let flushing = async move {
                if let Some(Err(error)) = marks.map(|marks| quorate_budget::run_blocking(|| marks.save(&directory))) {
                    tracing::warn!(element, %error, "cannot save the timestamps used for log retention");
                }
                let purgeable = positions.as_ref().and_then(ReplicaPositions::purgeable);
                if let Some(Err(error)) =
                    positions.map(|positions| quorate_budget::run_blocking(|| positions.save(&directory)))
                {
                    tracing::warn!(element, %error, "cannot record how much of the log the copies hold");
                }
                if let Err(error) = group.flush_and_purge_up_to(keep, purgeable).await {
                    tracing::warn!(element, %error, "cannot flush");
                }
            };
            let flushing = tokio::spawn(quorate_raft::abort_on_panic("the flush of an element panicked", flushing));
            self.flushing = Some(AbortOnDropHandle::new(flushing));
        }
    }
}
