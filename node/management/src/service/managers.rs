//! The operators' commands for the management group itself.
//!
//! Each command states a desired result, so it can be retried after any failure. The active manager executes all except
//! `mgmtActiveStart`.

use std::time::Duration;

use quorate_levels::Feature;
use quorate_proto::admin::{self as pb, AdminClient};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status as GrpcStatus};

use super::admin::{ACTIVE_TIMEOUT, AdminService, POLL_INTERVAL, forwarded_change};
use super::peer_poll::{PeerPoll, PolledInstance};
use super::port::PortError;
use crate::commands::managers::ManagerError;
use crate::commands::validation::require_level;
use crate::commands::{Command, Refused, Reply};
use crate::model::managers::{Stage, manager_count_warning};
use crate::model::{Instance, Model};

/// How long a command waits for a membership change before it reports that the change is still in progress.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(10);

type Outcome = Result<pb::MgmtChangeReply, PortError>;

impl From<ManagerError> for PortError {
    fn from(error: ManagerError) -> Self {
        Self::Refused(error.into())
    }
}

/// The instance that a request is about.
fn target_instance<'a>(model: &'a Model, request: &pb::MgmtChangeRequest) -> Result<&'a Instance, Refused> {
    model.grid.as_ref().ok_or(Refused::NoGrid)?;
    match &request.instance {
        Some(name) => model.named_instance(name),
        None => model.instances.get(&request.asked).ok_or(Refused::NoInstanceNumber(request.asked)),
    }
}

impl AdminService {
    /// Runs a membership command for an instance on the active manager.
    pub(super) async fn change_managers<F, A>(
        &self,
        mut request: Request<pb::MgmtChangeRequest>,
        here: impl Fn(pb::MgmtChangeRequest) -> F + Send + Sync,
        there: impl Fn(AdminClient<Channel>, Request<pb::MgmtChangeRequest>) -> A + Send,
    ) -> Result<Response<pb::MgmtChangeReply>, GrpcStatus>
    where
        F: Future<Output = Outcome> + Send,
        A: Future<Output = Result<Response<pb::MgmtChangeReply>, GrpcStatus>> + Send,
    {
        if request.get_ref().asked == 0 {
            request.get_mut().asked = self.port.instance();
        }
        self.on_active(&request, || here(request.get_ref().clone()), there).await.map_err(forwarded_change)
    }

    /// Polls the peers, waiting out an ordinary failover.
    pub(super) async fn stable_poll(&self) -> Result<PeerPoll, PortError> {
        let until = Instant::now() + ACTIVE_TIMEOUT;
        loop {
            let poll = self.port.poll_peers().await?;
            if poll.active().is_some() || poll.evidence_of_majority().is_none() || Instant::now() >= until {
                return Ok(poll);
            }
            tokio::time::sleep(4 * POLL_INTERVAL).await;
        }
    }

    pub(super) async fn active_switch(&self, request: pb::MgmtChangeRequest) -> Outcome {
        let model = self.port.read().await?;
        let next = target_instance(&model, &request)?;
        let membership =
            model.memberships().remove(&next.number).filter(|membership| membership.stage == Stage::Voting);
        let membership = membership.ok_or_else(|| ManagerError::NoStandby(next.full_name()))?;
        let already = next.number == self.port.instance();
        if !already {
            self.await_up(next).await?;
            self.port.transfer_leadership(membership.member).await?;
        }
        Ok(pb::MgmtChangeReply { instance: next.full_name(), already, done: true, warnings: Vec::new() })
    }

    pub(super) async fn standby_start(&self, request: pb::MgmtChangeRequest) -> Outcome {
        let model = self.port.read().await?;
        let standby = target_instance(&model, &request)?;
        self.await_up(standby).await?;
        let command = Command::AddManager { instance: standby.number, at_ms: self.port.now_ms() };
        self.change_membership(standby, command, Some(Stage::Voting)).await
    }

    pub(super) async fn standby_stop(&self, request: pb::MgmtChangeRequest) -> Outcome {
        let model = self.port.read().await?;
        let mut standby = target_instance(&model, &request)?;
        if standby.number == self.port.instance() {
            let others: Vec<&Instance> = model.management().filter(|other| other.number != standby.number).collect();
            match others[..] {
                [only] if request.instance.is_none() => standby = only,
                _ => return Err(ManagerError::Active(standby.full_name()).into()),
            }
        }
        // The model checks the recorded liveness, which still shows an instance that has just died as up.
        let poll = self.port.poll_peers().await?;
        let staying = || poll.managers().filter(|other| other.number != standby.number);
        if staying().filter(|other| other.is_unreachable()).count() * 2 >= staying().count() {
            return Err(ManagerError::Needed(standby.full_name()).into());
        }
        let command = Command::RemoveManager { instance: standby.number, at_ms: self.port.now_ms() };
        self.change_membership(standby, command, None).await
    }

    /// Records a change of a membership, and waits until it has reached `goal`.
    async fn change_membership(&self, instance: &Instance, command: Command, goal: Option<Stage>) -> Outcome {
        let model = &*self.port.read().await?;
        let is_reached =
            |model: &Model| model.memberships().get(&instance.number).map(|membership| membership.stage) == goal;
        // Apply it to a copy first: an older binary would stop at this command in its log, even if it is refused.
        let needed = !matches!(model.clone().apply(&command)?, Reply::Already { .. });
        if needed {
            self.port.propose(command).await??;
        }
        let done = self.await_model(MEMBERSHIP_TIMEOUT, is_reached).await;
        let others = model.management().filter(|other| other.number != instance.number).count();
        let warnings =
            manager_count_warning(others + usize::from(goal.is_some())).map(str::to_owned).into_iter().collect();
        Ok(pb::MgmtChangeReply { instance: instance.full_name(), already: is_reached(model), done, warnings })
    }

    /// An instance that was started a moment ago has not reported yet.
    async fn await_up(&self, instance: &Instance) -> Result<(), ManagerError> {
        let is_up = |model: &Model| {
            model.instances.get(&instance.number).is_some_and(|known| known.up)
                && !self.port.live().unreachable.contains_key(&instance.number)
        };
        self.await_model(ACTIVE_TIMEOUT, is_up)
            .await
            .then_some(())
            .ok_or_else(|| ManagerError::Down(instance.full_name()))
    }

    async fn await_model(&self, limit: Duration, holds: impl Fn(&Model) -> bool) -> bool {
        let until = Instant::now() + limit;
        while !self.port.last_known().is_some_and(|model| holds(&model)) {
            if Instant::now() >= until {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }

    pub(super) async fn active_start(&self, force: bool) -> Outcome {
        let poll = self.stable_poll().await?;
        let own = self.port.instance();
        let candidate =
            poll.instances.iter().find(|instance| instance.number == own).ok_or(Refused::NoInstanceNumber(own))?;
        let reply = pb::MgmtChangeReply { instance: candidate.name.clone(), done: true, ..Default::default() };
        if poll.active() == Some(candidate) {
            return Ok(pb::MgmtChangeReply { already: true, ..reply });
        }
        if let Some(sign) = poll.evidence_of_majority() {
            return Err(ManagerError::NotLost(sign).into());
        }
        require_level("mgmtActiveStart", Feature::ManagementGenerations.level(), poll.level)?;
        if !force {
            return Err(ManagerError::Unforced(poll.describe_possible_loss()).into());
        }
        let positions = poll.instances.iter().filter_map(PolledInstance::state).map(|state| state.position);
        self.port.begin_generation(positions.fold(poll.position, Ord::max)).await?;
        let warnings =
            [poll.describe_possible_loss()].into_iter().chain(manager_count_warning(1).map(str::to_owned)).collect();
        Ok(pb::MgmtChangeReply { warnings, ..reply })
    }
}
