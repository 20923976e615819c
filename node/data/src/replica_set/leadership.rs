//! Decides when and where a leader transfers leadership: to the replica at the source of its load
//! ([`crate::store::affinity`]), otherwise to the preferred leader.
//!
//! A transfer that follows the load, or returns afterwards, briefly waits for lock holders, and is postponed if they do
//! not finish. A transfer after a failure is postponed at most three times. If leaders do not follow the load, a
//! transfer waits for no lock. After any error this element keeps leading and retries.

use std::io::ErrorKind;
use std::time::Duration;

use quorate_management::model::moves::MemberPlace;
use quorate_management::planning::desired_state::DesiredElement;
use quorate_raft::Group;
use quorate_txn::element::ReplicaSet;
use tokio::time::Instant;

use super::context::ElementContext;
use crate::store::affinity::Affinity;
use crate::store::element::Element;

/// How often a leader considers a transfer.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// A new leader keeps leading for this long, so that frequent failures do not make leadership flap.
const LEADER_TIME_MIN: Duration = Duration::from_secs(3);
/// The same while leaders keep falling silent, as the preferred one may be about to do again.
const LEADER_TIME_MIN_DURING_CHURN: Duration = Duration::from_secs(20);
/// The delay while large transactions are in progress here, which a transfer would restart.
pub(crate) const STAGED_WAIT_MAX: Duration = Duration::from_secs(300);
/// How long an instance that stands in for a preferred leader defers its compactions.
const STAND_IN_COMPACTION_DELAY: Duration = Duration::from_secs(600);
/// How long to wait for lock holders while granting no new locks, and the polling interval.
const DRAIN_MAX: Duration = Duration::from_millis(100);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// No locks are granted for this long after draining, which is many times what a transfer takes.
const LOCK_GRANT_PAUSE: Duration = Duration::from_millis(500);
/// The limit of the exponential backoff after draining has failed.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// Once the backoff reaches this, a stand-in leader transfers regardless of locks.
const STAND_IN_PAUSE_MAX: Duration = Duration::from_secs(2);

/// A leader's transfer state during one term.
pub(crate) struct LeadershipTransfer {
    /// Since when this element is known to lead.
    pub(crate) since: Instant,
    affinity: Affinity,
    /// This element has led instead of the preferred leader because the load was here.
    has_followed_load: bool,
    /// When a transfer was last postponed, and for how long.
    postponed: Option<(Instant, Duration)>,
}

impl LeadershipTransfer {
    pub(crate) fn new(element: &Element) -> Self {
        // Discards requests from an earlier term, and from gateways that were searching for the leader.
        element.activity.take_requests();
        Self { since: Instant::now(), affinity: Affinity::default(), has_followed_load: false, postponed: None }
    }

    /// Transfers leadership if another element should lead and can. Called once per [`INTERVAL`].
    pub(crate) async fn transfer_if_due(
        &mut self,
        element: &Element,
        group: &Group,
        desired: &DesiredElement,
        context: &ElementContext,
    ) {
        let (peers, replica) = (context.raft.peers(), element.replica());
        self.affinity.observe(peers.identity().instance, &element.activity.take_requests());
        let follows = context.leaders_follow_load && desired.may_follow_load();
        let source = self.affinity.source().filter(|_| follows);
        let copies = || desired.members.iter().filter(|place| !desired.witnesses().contains(&place.element));
        let beside_load = copies().find(|place| Some(place.instance) == source);
        let Some(next) = beside_load.or_else(|| copies().find(|place| place.element == desired.preferred_leader))
        else {
            return;
        };
        if next.element == desired.element {
            self.has_followed_load |= beside_load.is_some() && desired.preferred_leader != desired.element;
            return;
        }
        let stands_in = !self.has_followed_load && desired.preferred_leader != desired.element;
        if stands_in && self.since.elapsed() < STAND_IN_COMPACTION_DELAY {
            context.disk.defer(3 * INTERVAL);
        }
        let is_for_load = follows && (beside_load.is_some() || self.has_followed_load);
        // An apparent stand-in may have followed a load that has since ended.
        let is_optional =
            is_for_load || (follows && self.postponed.is_none_or(|(_, pause)| pause < STAND_IN_PAUSE_MAX));
        let min_leader_time = match replica.status().staged {
            0 if context.raft.has_leader_churn() => LEADER_TIME_MIN_DURING_CHURN,
            0 => LEADER_TIME_MIN,
            _ if is_for_load => return,
            _ => STAGED_WAIT_MAX,
        };
        let is_postponed = is_optional && self.postponed.is_some_and(|(at, pause)| at.elapsed() < pause);
        let is_up = peers.incoming().borrow().contains_key(&next.instance);
        let is_reached = is_up && peers.unreachable(next.instance) == Some(false);
        if self.since.elapsed() >= min_leader_time && !is_postponed && desired.moving().is_none() && is_reached {
            self.transfer(&replica, group, next, is_optional).await;
        }
    }

    async fn transfer(&mut self, replica: &ReplicaSet, group: &Group, next: &MemberPlace, is_optional: bool) {
        let is_approved = Box::pin(async { !is_optional || drain_locks(replica).await });
        match group.transfer_leader_if(next.element, is_approved).await {
            Ok(()) => {
                tracing::info!(group = %group.id(), to = next.element, "handing over leadership");
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {
                replica.drain_locks(Duration::ZERO);
                let pause = self.postponed.map_or(INTERVAL / 2, |(_, pause)| (2 * pause).min(PAUSE_MAX));
                self.postponed = Some((Instant::now(), pause));
                tracing::info!(group = %group.id(), to = next.element, ?pause, "leadership transfer postponed: locks are held");
            }
            // The target may be lagging or not loaded yet. The next call retries.
            Err(error) => tracing::debug!(group = %group.id(), %error, "cannot hand over leadership yet"),
        }
    }
}

/// Whether all lock holders finished in time.
async fn drain_locks(replica: &ReplicaSet) -> bool {
    let drained = async {
        while !replica.drain_locks(LOCK_GRANT_PAUSE) {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(DRAIN_MAX, drained).await.is_ok()
}
