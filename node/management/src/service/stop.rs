//! `instanceStop`: ends a process, unless a majority depends on it.
//!
//! Nothing is recorded: an instance that is started again runs. Instances that are draining count as gone, so two
//! operators cannot stop two of three.

use quorate_proto::admin as pb;

use super::admin::AdminService;
use super::inquiry::ask;
use super::messages::InstanceRequest;
use super::port::PortError;
use super::status::instance_row;
use super::survey::{ManagementState, SurveyResponse};
use crate::commands::Refused;
use crate::model::{InstanceNumber, Model};

impl AdminService {
    pub(super) async fn stop(&self, wish: &pb::InstanceStopRequest) -> Result<pb::InstanceStopReply, PortError> {
        let _one_at_a_time = self.sparing.lock().await;
        self.port.read().await?;
        let survey = self.port.survey().await?;
        let model = self.port.read().await?;
        let instance = model.named_instance(&wish.instance)?;
        let heard = |number| {
            survey
                .instances
                .iter()
                .find(|known| known.number == number)
                .map_or(&SurveyResponse::Silent, |known| &known.heard)
        };
        let stays = |number| {
            !matches!(
                heard(number),
                SurveyResponse::Silent | SurveyResponse::Standing(ManagementState { stopping: true, .. })
            )
        };
        let name = instance.full_name();
        if let Some(group) = dependent(&model, instance.number, stays).filter(|_| !wish.force) {
            return Err(Refused::Indispensable { instance: name, group }.into());
        }
        let mut row = instance_row(&model, instance, &self.port.live());
        match heard(instance.number) {
            SurveyResponse::Silent => row.up = false,
            SurveyResponse::Standing(_) if row.up => {
                let told = ask(&*self.port, instance, InstanceRequest::Stop { drain: wish.drain }).await;
                // It may be gone before its answer has left.
                if let Err(why) = told
                    && self.port.survey().await?.instances.iter().any(|known| known.name == name && !known.is_silent())
                {
                    return Err(PortError::Unknown(why));
                }
            }
            _ => {
                return Err(PortError::Failed(format!(
                    "instance {name} is starting, or runs an older version: send its process SIGTERM"
                )));
            }
        }
        let others = model.instances.values().filter(|other| other.number != instance.number);
        Ok(pb::InstanceStopReply {
            instance: Some(row),
            others: others.map(|other| other.spec.peer_address.clone()).collect(),
        })
    }
}

/// A group that has a majority with this instance and none without.
fn dependent(model: &Model, instance: InstanceNumber, stays: impl Fn(InstanceNumber) -> bool) -> Option<String> {
    let depends = |all: usize, mut working: Vec<InstanceNumber>| {
        working.retain(|number| stays(*number));
        working.contains(&instance) && working.len() == all / 2 + 1
    };
    for database in model.databases.values() {
        for (set, number) in database.sets.iter().zip(1..) {
            let loaded =
                set.members.iter().map(|member| &model.elements[member]).filter(|element| element.status.is_loaded());
            if depends(set.members.len(), loaded.map(|element| element.instance).collect()) {
                return Some(format!("replica set {number} of database {}", database.name));
            }
        }
    }
    let seats = model.seats();
    depends(seats.len(), seats.into_keys().collect()).then(|| "management".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::lifecycle::Status;
    use crate::testing;

    #[test]
    fn a_copy_that_still_catches_up_makes_no_majority() {
        let mut model = testing::a1_open();
        assert_eq!(dependent(&model, 1, |_| true), None);
        testing::report(&mut model, 2, &[(5, Status::Loading, "")]);
        assert_eq!(dependent(&model, 1, |_| true).as_deref(), Some("replica set 2 of database demo"));
        assert_eq!(dependent(&model, 2, |_| true), None);
        assert_eq!(dependent(&testing::grid(3, 3), 1, |other| other != 3).as_deref(), Some("management"));
    }
}
