//! Where a leader hands its replica set over to, and when: to the copy beside its load ([`crate::store::affinity`]), else to the preferred leader.
//!
//! A move for the load's sake, there or back, gives those who hold locks a moment to finish, and is put off if they do not; one after a failure
//! three times at most. Where leaders do not follow the load, a move waits for no lock. Whatever goes wrong, this element goes on leading and tries again.

use std::io::ErrorKind;
use std::time::Duration;

use quorate_management::orders::{ElementOrder, MemberPlace};
use quorate_raft::Group;
use quorate_txn::element::ReplicaSet;
use tokio::time::Instant;

use super::context::Surroundings;
use crate::store::affinity::Affinity;
use crate::store::element::Element;

/// How often a leader looks.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// A leader that has just come to lead keeps leading for a while, so that failures close to each other do not make it wander.
const REST: Duration = Duration::from_secs(3);
/// So much longer while large transactions are under way here, which would have to begin anew.
pub(crate) const STAGED_PATIENCE: Duration = Duration::from_secs(300);
/// For so long an instance that leads in the place of another puts off what can wait.
const STANDING_IN: Duration = Duration::from_secs(600);
/// How long holders of locks are waited for while newcomers get none, and how often that is looked at.
const DRAIN_MAX: Duration = Duration::from_millis(100);
const DRAIN_LOOK: Duration = Duration::from_millis(2);
/// For so long afterwards nobody gets one: many times what it takes the next leader to come.
const TAKING_OVER: Duration = Duration::from_millis(500);
/// The pause after waiting for them in vain doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// Once it has come to this, who leads in the place of another hands over all the same.
const PAUSE_STANDING_IN: Duration = Duration::from_secs(2);

/// What a leader keeps for that during one term.
pub(crate) struct Handover {
    /// Since when it is known to lead.
    pub(crate) since: Instant,
    affinity: Affinity,
    /// It has led beside its load, in the place of the preferred leader.
    has_followed: bool,
    /// When a move was last put off, and for how long.
    put_off: Option<(Instant, Duration)>,
}

impl Handover {
    pub(crate) fn new(element: &Element) -> Self {
        // Those of an earlier term, or of gateways that looked for the leader.
        element.activity.take_requests();
        Self { since: Instant::now(), affinity: Affinity::default(), has_followed: false, put_off: None }
    }

    /// Hands over if another element should lead and can. To be called once each [`INTERVAL`].
    pub(crate) async fn look(
        &mut self,
        element: &Element,
        group: &Group,
        order: &ElementOrder,
        surroundings: &Surroundings,
    ) {
        let (peers, replica) = (surroundings.raft.peers(), element.replica());
        self.affinity.observe(peers.identity().instance, &element.activity.take_requests());
        let follows = surroundings.leaders_follow_load && order.may_follow_load();
        let source = self.affinity.source().filter(|_| follows);
        let copies = || order.members.iter().filter(|place| !order.witnesses().contains(&place.element));
        let beside_load = copies().find(|place| Some(place.instance) == source);
        let Some(next) = beside_load.or_else(|| copies().find(|place| place.element == order.preferred_leader)) else {
            return;
        };
        if next.element == order.element {
            self.has_followed |= beside_load.is_some() && order.preferred_leader != order.element;
            return;
        }
        let stands_in = !self.has_followed && order.preferred_leader != order.element;
        if stands_in && self.since.elapsed() < STANDING_IN {
            surroundings.disk.put_off(3 * INTERVAL);
        }
        let is_for_load = follows && (beside_load.is_some() || self.has_followed);
        // One that seems to stand in may have come for a load that has ended since.
        let is_optional = is_for_load || (follows && self.put_off.is_none_or(|(_, pause)| pause < PAUSE_STANDING_IN));
        let rest = match replica.status().staged {
            0 => REST,
            _ if is_for_load => return,
            _ => STAGED_PATIENCE,
        };
        let is_put_off = is_optional && self.put_off.is_some_and(|(at, pause)| at.elapsed() < pause);
        let is_up = peers.incoming().borrow().contains_key(&next.instance);
        let is_reached = is_up && peers.unreachable(next.instance) == Some(false);
        if self.since.elapsed() >= rest && !is_put_off && order.moving().is_none() && is_reached {
            self.transfer(&replica, group, next, is_optional).await;
        }
    }

    async fn transfer(&mut self, replica: &ReplicaSet, group: &Group, next: &MemberPlace, is_optional: bool) {
        let agrees = Box::pin(async { !is_optional || drain_locks(replica).await });
        match group.transfer_leader_if(next.element, agrees).await {
            Ok(()) => {
                tracing::info!(group = %group.id(), to = next.element, "handing over leadership");
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {
                replica.drain_locks(Duration::ZERO);
                let pause = self.put_off.map_or(INTERVAL / 2, |(_, pause)| (2 * pause).min(PAUSE_MAX));
                self.put_off = Some((Instant::now(), pause));
                tracing::info!(group = %group.id(), to = next.element, ?pause, "leadership transfer postponed: locks are held");
            }
            // It may be behind, or not be loaded yet: it is asked again soon.
            Err(error) => tracing::debug!(group = %group.id(), %error, "cannot hand over leadership yet"),
        }
    }
}

/// Whether all who hold locks have finished in time.
async fn drain_locks(replica: &ReplicaSet) -> bool {
    let drained = async {
        while !replica.drain_locks(TAKING_OVER) {
            tokio::time::sleep(DRAIN_LOOK).await;
        }
    };
    tokio::time::timeout(DRAIN_MAX, drained).await.is_ok()
}
