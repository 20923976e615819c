//! The operators' commands for the management group itself.
//!
//! Each says what is to be, so it may be repeated after any failure. All but `mgmtActiveStart` are carried out by the
//! active manager.

use std::time::Duration;

use quorate_levels::Feature;
use quorate_proto::admin::{self as pb, AdminClient};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status as GrpcStatus};

use super::admin::{ACTIVE_TIMEOUT, AdminService, LOOK_AGAIN, forwarded_change};
use super::port::PortError;
use super::survey::{Survey, SurveyedInstance};
use crate::commands::managers::ManagerError;
use crate::commands::validation::require;
use crate::commands::{Command, Refused, Reply};
use crate::model::managers::{Stage, manager_count_warning};
use crate::model::{Instance, Model};

/// How long a command waits for a membership to be taken or left, before it says that this goes on.
const SEATING_MAX: Duration = Duration::from_secs(10);

type Outcome = Result<pb::MgmtChangeReply, PortError>;

impl From<ManagerError> for PortError {
    fn from(objection: ManagerError) -> Self {
        Self::Refused(objection.into())
    }
}

/// The instance that a request is about.
fn subject<'a>(model: &'a Model, wish: &pb::MgmtChangeRequest) -> Result<&'a Instance, Refused> {
    model.grid.as_ref().ok_or(Refused::NoGrid)?;
    match &wish.instance {
        Some(name) => model.named_instance(name),
        None => model.instances.get(&wish.asked).ok_or(Refused::NoInstanceNumber(wish.asked)),
    }
}

impl AdminService {
    /// Has the active manager do something about an instance.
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
        self.inquire(&request, || here(request.get_ref().clone()), there).await.map_err(forwarded_change)
    }

    /// A survey that does not show the middle of an ordinary failover.
    pub(super) async fn steady_survey(&self) -> Result<Survey, PortError> {
        let until = Instant::now() + ACTIVE_TIMEOUT;
        loop {
            let survey = self.port.survey().await?;
            if survey.active().is_some() || survey.evidence_of_majority().is_none() || Instant::now() >= until {
                return Ok(survey);
            }
            tokio::time::sleep(4 * LOOK_AGAIN).await;
        }
    }

    pub(super) async fn active_switch(&self, wish: pb::MgmtChangeRequest) -> Outcome {
        let model = self.port.read().await?;
        let next = subject(&model, &wish)?;
        let seat = model.seats().remove(&next.number).filter(|seat| seat.stage == Stage::Voting);
        let seat = seat.ok_or_else(|| ManagerError::NoStandby(next.full_name()))?;
        let already = next.number == self.port.instance();
        if !already {
            self.await_up(next).await?;
            self.port.hand_over(seat.member).await?;
        }
        Ok(pb::MgmtChangeReply { instance: next.full_name(), already, done: true, warnings: Vec::new() })
    }

    pub(super) async fn standby_start(&self, wish: pb::MgmtChangeRequest) -> Outcome {
        let model = self.port.read().await?;
        let standby = subject(&model, &wish)?;
        self.await_up(standby).await?;
        let command = Command::AddManager { instance: standby.number, at_ms: self.port.now_ms() };
        self.reseat(standby, command, Some(Stage::Voting)).await
    }

    pub(super) async fn standby_stop(&self, wish: pb::MgmtChangeRequest) -> Outcome {
        let model = self.port.read().await?;
        let mut standby = subject(&model, &wish)?;
        if standby.number == self.port.instance() {
            let others: Vec<&Instance> = model.management().filter(|other| other.number != standby.number).collect();
            match others[..] {
                [only] if wish.instance.is_none() => standby = only,
                _ => return Err(ManagerError::Active(standby.full_name()).into()),
            }
        }
        // The model looks at who is recorded as up, which one that has just died still is.
        let survey = self.port.survey().await?;
        let staying = || survey.managers().filter(|other| other.number != standby.number);
        if staying().filter(|other| other.is_silent()).count() * 2 >= staying().count() {
            return Err(ManagerError::Needed(standby.full_name()).into());
        }
        let command = Command::RemoveManager { instance: standby.number, at_ms: self.port.now_ms() };
        self.reseat(standby, command, None).await
    }

    /// Records a change of a membership, and waits until it has reached `goal`.
    async fn reseat(&self, instance: &Instance, command: Command, goal: Option<Stage>) -> Outcome {
        let model = &*self.port.read().await?;
        let is_reached = |model: &Model| model.seats().get(&instance.number).map(|seat| seat.stage) == goal;
        // Tried on a copy: an older binary would end at the command in its log, even at one that is refused.
        let needed = !matches!(model.clone().apply(&command)?, Reply::Already { .. });
        if needed {
            self.port.propose(command).await??;
        }
        let done = self.await_model(SEATING_MAX, is_reached).await;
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
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        true
    }

    pub(super) async fn active_start(&self, force: bool) -> Outcome {
        let survey = self.steady_survey().await?;
        let own = self.port.instance();
        let founder =
            survey.instances.iter().find(|instance| instance.number == own).ok_or(Refused::NoInstanceNumber(own))?;
        let reply = pb::MgmtChangeReply { instance: founder.name.clone(), done: true, ..Default::default() };
        if survey.active() == Some(founder) {
            return Ok(pb::MgmtChangeReply { already: true, ..reply });
        }
        if let Some(sign) = survey.evidence_of_majority() {
            return Err(ManagerError::NotLost(sign).into());
        }
        require("mgmtActiveStart", Feature::ManagementGenerations.level(), survey.level)?;
        if !force {
            return Err(ManagerError::Unforced(survey.stakes()).into());
        }
        let positions =
            survey.instances.iter().filter_map(SurveyedInstance::standing).map(|standing| standing.position);
        self.port.begin_era(positions.fold(survey.position, Ord::max)).await?;
        let warnings = [survey.stakes()].into_iter().chain(manager_count_warning(1).map(str::to_owned)).collect();
        Ok(pb::MgmtChangeReply { warnings, ..reply })
    }
}
