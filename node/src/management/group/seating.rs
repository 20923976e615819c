//! What a member does about the management group itself: says where it stands, hands the active role on, and brings the voters to the model's seats.
//!
//! Nothing is remembered between two steps, so the next active member goes on where this one ended.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_management::Command;
use quorate_management::model::managers::Stage;
use quorate_management::service::survey::MemberState;
use quorate_management::service::{ACTIVE_TIMEOUT, PortError};
use quorate_raft::{Member, QUORUM_WAIT};
use tokio::time::{Instant, timeout};

use super::{LOOK, ManagementGroup, Pace, now_ms};

/// How long a majority may take to confirm the active member in a survey: less than the survey waits for the member.
const PROOF_MAX: Duration = Duration::from_secs(1);

impl ManagementGroup {
    /// What this member says of itself.
    pub async fn standing(&self) -> MemberState {
        let decides = matches!(timeout(PROOF_MAX, self.read()).await, Ok(Ok(_)));
        let (leads, since_ms) = self.note_role();
        MemberState {
            leads,
            decides,
            term: self.group.current_term(),
            applied: *self.group.watch_applied().borrow(),
            last: self.group.last_index(),
            since_ms,
            electorates: self.group.electorates(),
        }
    }

    /// Whether this member leads, and since when that is so.
    fn note_role(&self) -> (bool, i64) {
        let mut role = self.role.lock();
        if role.0 != self.group.term().is_some() {
            *role = (!role.0, now_ms());
        }
        *role
    }

    /// Makes another member the active one.
    pub async fn hand_over(&self, member: u64) -> Result<(), PortError> {
        let until = Instant::now() + ACTIVE_TIMEOUT;
        while let Err(error) = self.group.transfer_leader(member).await {
            self.group.term().ok_or_else(|| self.not_active())?;
            if error.kind() == std::io::ErrorKind::ResourceBusy || Instant::now() >= until {
                return Err(PortError::Failed(format!("{error}; see mgmtStatus, and repeat the command")));
            }
            tokio::time::sleep(LOOK).await;
        }
        let (mut leader, own) = (self.group.watch_leader(), self.group.element());
        let elected = leader.wait_for(|leader| leader.is_some_and(|leader| leader != own));
        match timeout(QUORUM_WAIT, elected).await.map(|leader| leader.map(|leader| *leader)) {
            Ok(Ok(leader)) if leader == Some(member) => Ok(()),
            // A third one was quicker, and is asked in its turn.
            Ok(Ok(_)) => Err(self.not_active()),
            _ => Err(PortError::Unknown("the standby has not taken over in time".into())),
        }
    }

    /// While this member is the active one, makes those vote who are to; runs until it is dropped.
    pub async fn fill_seats(&self) {
        let mut pace = Pace::new(&self.group, &self.peers);
        loop {
            pace.next_look().await;
            if !self.note_role().0 {
                continue;
            }
            let seats = self.last_known().seats();
            let staying = seats.iter().filter(|(_, seat)| seat.stage != Stage::Leaving);
            let wanted: BTreeMap<u64, Member> =
                staying.map(|(instance, seat)| (seat.member, Member { instance: *instance })).collect();
            if wanted.is_empty() {
                // The first command is still to come.
                continue;
            }
            match timeout(QUORUM_WAIT, self.group.approach(&wanted, false)).await {
                Ok(Ok(true)) if seats.values().any(|seat| seat.stage != Stage::Voting) => {
                    if let Err(error) = self.propose(Command::SeatsTaken { seats, at_ms: now_ms() }).await {
                        tracing::debug!(%error, "the new management instances are not recorded yet");
                    }
                }
                Ok(Err(error)) => tracing::debug!(%error, "the management instances cannot change yet"),
                Ok(Ok(_)) | Err(_) => {}
            }
        }
    }
}
