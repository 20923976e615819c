//! A member's work on the management group itself: reports its state, transfers leadership, and reconciles the voters
//! with the model's memberships.
//!
//! No state is kept between two steps, so the next active member can continue any change.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_management::Command;
use quorate_management::model::managers::Stage;
use quorate_management::service::peer_poll::MemberState;
use quorate_management::service::{ACTIVE_TIMEOUT, PortError};
use quorate_raft::{Member, QUORUM_WAIT};
use tokio::time::{Instant, timeout};

use super::{ManagementGroup, POLL_INTERVAL, PollTimer, now_ms};

/// The timeout of the quorum check in a peer poll. It is shorter than the poll's own timeout.
const QUORUM_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

impl ManagementGroup {
    /// This member's state, for a peer poll.
    pub async fn member_state(&self) -> MemberState {
        let decides = matches!(timeout(QUORUM_CHECK_TIMEOUT, self.read()).await, Ok(Ok(_)));
        let (leads, since_ms) = self.update_role();
        MemberState {
            is_leader: leads,
            has_quorum: decides,
            term: self.group.current_term(),
            applied: *self.group.watch_applied().borrow(),
            last: self.group.last_index(),
            since_ms,
            voter_sets: self.group.voter_instance_sets(),
        }
    }

    /// Whether this member leads, and when that last changed.
    fn update_role(&self) -> (bool, i64) {
        let mut role = self.role.lock();
        if role.0 != self.group.term().is_some() {
            *role = (!role.0, now_ms());
        }
        *role
    }

    /// Makes another member the active one.
    pub async fn transfer_leadership(&self, member: u64) -> Result<(), PortError> {
        let until = Instant::now() + ACTIVE_TIMEOUT;
        while let Err(error) = self.group.transfer_leader(member).await {
            self.group.term().ok_or_else(|| self.not_active())?;
            if error.kind() == std::io::ErrorKind::ResourceBusy || Instant::now() >= until {
                return Err(PortError::Failed(format!("{error}; see mgmtStatus, and repeat the command")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let (mut leader, own) = (self.group.watch_leader(), self.group.element());
        let elected = leader.wait_for(|leader| leader.is_some_and(|leader| leader != own));
        match timeout(QUORUM_WAIT, elected).await.map(|leader| leader.map(|leader| *leader)) {
            Ok(Ok(leader)) if leader == Some(member) => Ok(()),
            // A third member won the election, and the request is redirected to it.
            Ok(Ok(_)) => Err(self.not_active()),
            _ => Err(PortError::Unknown("the standby has not taken over in time".into())),
        }
    }

    /// While this member is active, reconciles the voters with the model. Runs until the future is dropped.
    pub async fn reconcile_voters(&self) {
        let mut timer = PollTimer::new(&self.group, &self.peers);
        loop {
            timer.tick().await;
            if !self.update_role().0 {
                continue;
            }
            let memberships = self.last_known().memberships();
            let staying = memberships.iter().filter(|(_, membership)| membership.stage != Stage::Leaving);
            let wanted: BTreeMap<u64, Member> =
                staying.map(|(instance, membership)| (membership.member, Member { instance: *instance })).collect();
            if wanted.is_empty() {
                // The first command has not been applied yet.
                continue;
            }
            match timeout(QUORUM_WAIT, self.group.step_membership(&wanted, false)).await {
                Ok(Ok(true)) if memberships.values().any(|membership| membership.stage != Stage::Voting) => {
                    if let Err(error) = self.propose(Command::ConfirmMemberships { memberships, at_ms: now_ms() }).await
                    {
                        tracing::debug!(%error, "the new management instances are not recorded yet");
                    }
                }
                Ok(Err(error)) => tracing::debug!(%error, "the management instances cannot change yet"),
                Ok(Ok(_)) | Err(_) => {}
            }
        }
    }
}
