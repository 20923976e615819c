//! What a running element does regularly: its transactions' timers, changes of its replica set's membership, handing leadership
//! over, flushing, letting go of old log entries, and compacting.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_management::ElementNumber;
use quorate_management::orders::ElementOrder;
use quorate_management::upgrade::FIRST_LEVEL;
use quorate_raft::Group;
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::{GatewayId, GatewayStatus, Operation, Request, Sender, TxnId};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::context::Surroundings;
use super::handover::{self, Handover, STAGED_PATIENCE};
use super::membership::Membership;
use crate::store::compaction::Compaction;
use crate::store::disk::Room;
use crate::store::element::Element;
use crate::store::retention::Retention;
use crate::store::witness::Holdings;

/// How often what lasts is complained of.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// How often a store is flushed, so that a restart replays little and old log entries can go. More often if log is kept for less.
const FLUSH_INTERVAL: Duration = Duration::from_secs(30);

/// The same while the disk runs out. Log is then kept for members that are behind only up to this share of the reserve.
const TIGHT_FLUSH_INTERVAL: Duration = Duration::from_secs(2);
const TIGHT_RETENTION_SHARE: u64 = 8;

/// What a running element does regularly.
#[derive(Default)]
pub(crate) struct Duties {
    /// From the first flush on.
    retention: Option<Retention>,
    pub(crate) membership: Membership,
    /// The term in which it leads.
    term: Option<u64>,
    handover: Option<Handover>,
    /// Since when large transactions keep this element from moving.
    staged_since: Option<Instant>,
    leadership_at: Option<Instant>,
    flushed_at: Option<Instant>,
    flushing: Option<AbortOnDropHandle<()>>,
    pub(crate) compaction: Compaction,
    warned_at: Option<Instant>,
    /// Only a witness has them.
    holdings: Option<Holdings>,
    asking: Option<AbortOnDropHandle<()>>,
}

fn due(at: &mut Option<Instant>, interval: Duration) -> bool {
    let now = Instant::now();
    match at {
        Some(before) if now.duration_since(*before) < interval => false,
        _ => at.replace(now).is_some(),
    }
}

/// Tells a leader that all gateways of deleted instances have ended, as their next start would: it logs that once, drops what they hold, and refuses
/// whatever of them is still to come.
async fn end_departed(element: &Element, order: &ElementOrder) {
    for instance in order.steering.iter().flat_map(|steering| &steering.departed) {
        let gateway = GatewayId::new(*instance, GatewayId(u32::MAX).incarnation());
        let sender =
            Sender::Gateway(GatewayStatus { gateway, finished_below: TxnId::new(gateway, 0), oldest_snapshot: None });
        element.replica().serve(Request::new(sender, Timestamp::ZERO, Operation::Heartbeat)).await;
    }
}

impl Duties {
    /// Whether it is time to complain again of what lasts.
    pub(crate) fn warns(&mut self) -> bool {
        due(&mut self.warned_at, WARN_INTERVAL)
    }

    /// Does what is due. Called every 50 ms, or 300 while the element rests. Management had no newer order at the time `confirmed`.
    pub(crate) async fn perform(
        &mut self,
        element: &Arc<Element>,
        order: &ElementOrder,
        confirmed: Option<Instant>,
        surroundings: &Surroundings,
    ) {
        let Some(group) = element.group() else { return };
        group.set_witnesses(order.witnesses());
        if group.is_witness() {
            self.witness(&group, surroundings).await;
        } else {
            element.replica().raise_level(order.level);
            element.replica().set_short_of_room(order.is_short_of_room || surroundings.disk.room() == Room::Short);
            element.replica().tick();
            self.steer(element, &group, order, confirmed, surroundings).await;
        }
        self.flush(group, order, surroundings);
        self.compaction.look(element, &surroundings.disk).await;
    }

    /// The copies that this element, if it is a witness, cannot bring up to date.
    pub(crate) fn outrun(&self, element: &Element) -> Vec<ElementNumber> {
        self.holdings
            .as_ref()
            .and_then(|holdings| Some(holdings.outrun(element.group()?.purged_index())))
            .unwrap_or_default()
    }

    /// A witness watches the copies, and leads only until one of them can.
    async fn witness(&mut self, group: &Group, surroundings: &Surroundings) {
        let holdings =
            self.holdings.get_or_insert_with(|| Holdings::recall(&surroundings.directory.element(group.element())));
        if due(&mut self.leadership_at, handover::INTERVAL) {
            self.asking = Some(AbortOnDropHandle::new(tokio::spawn(holdings.clone().refresh(group.clone()))));
        }
        if group.term().is_some() {
            group.abdicate().await;
        }
    }

    /// What a copy does about the members of its set, and about who leads.
    async fn steer(
        &mut self,
        element: &Element,
        group: &Group,
        order: &ElementOrder,
        confirmed: Option<Instant>,
        surroundings: &Surroundings,
    ) {
        if std::mem::replace(&mut self.term, group.term()) != self.term {
            self.handover = self.term.map(|_| Handover::new(element));
            self.membership.stop();
        }
        let confirmed = self.term.filter(|_| confirmed > self.handover.as_ref().map(|handover| handover.since));
        self.membership.prepare(group, order, &surroundings.raft_runtime);
        let is_due = due(&mut self.leadership_at, handover::INTERVAL);
        if is_due && let Some(handover) = &mut self.handover {
            end_departed(element, order).await;
            handover.look(element, group, order, surroundings).await;
        }
        if self.term.is_some() && (is_due || order.moving().is_some()) {
            let goes = order.moving().is_some_and(|moving| moving.from.contains(&order.element) && !moving.abandoned);
            // Large transactions would have to begin anew under the next leader.
            let staged = goes && element.replica().status().staged > 0;
            self.staged_since = staged.then(|| self.staged_since.unwrap_or_else(Instant::now));
            match self.staged_since {
                Some(since) if since.elapsed() < STAGED_PATIENCE => self.membership.stop(),
                _ => self.membership.look(group, order, confirmed, &surroundings.raft_runtime),
            }
        }
    }

    fn flush(&mut self, group: Group, order: &ElementOrder, surroundings: &Surroundings) {
        let flushing = self.flushing.as_ref().is_some_and(|flushing| !flushing.is_finished());
        let (interval, bytes) = match surroundings.disk.room() {
            Room::Ample => (FLUSH_INTERVAL, u64::MAX),
            Room::Tight | Room::Short => (TIGHT_FLUSH_INTERVAL, surroundings.disk.reserve() / TIGHT_RETENTION_SHARE),
        };
        if !flushing && due(&mut self.flushed_at, interval.min(surroundings.log_retention_time)) {
            let (element, directory) = (order.element, surroundings.directory.element(order.element));
            let retention = self.retention.get_or_insert_with(|| Retention::recall(&directory));
            let holdings = self.holdings.clone();
            let time = if group.is_witness() { Duration::MAX } else { surroundings.log_retention_time };
            // A witness may be the only one that has what a copy lacks.
            let limits = (surroundings.log_retention.min(if group.is_witness() { u64::MAX } else { bytes }), time);
            let keep = retention.entries(
                SystemTime::now(),
                group.last_index(),
                surroundings.raft.log().appended_bytes(),
                limits,
            );
            let marks = (order.level > FIRST_LEVEL).then(|| retention.clone());
            // Beside the rest: a disk may take its time, and the timers of transactions must not.
            let flushing = async move {
                if let Some(Err(error)) = marks.map(|marks| tokio::task::block_in_place(|| marks.keep(&directory))) {
                    tracing::warn!(element, %error, "cannot save the timestamps used for log retention");
                }
                let needless = holdings.as_ref().and_then(Holdings::needless);
                if let Some(Err(error)) =
                    holdings.map(|holdings| tokio::task::block_in_place(|| holdings.keep(&directory)))
                {
                    tracing::warn!(element, %error, "cannot record how much of the log the copies hold");
                }
                if let Err(error) = group.flush_and_purge_past(keep, needless).await {
                    tracing::warn!(element, %error, "cannot flush");
                }
            };
            let flushing = tokio::spawn(quorate_raft::vital("the flush of an element panicked", flushing));
            self.flushing = Some(AbortOnDropHandle::new(flushing));
        }
    }
}
