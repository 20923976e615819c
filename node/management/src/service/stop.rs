//! `instanceStop`: ends a process, unless a majority depends on it.
//!
//! The stop is recorded only to prevent a rebuild: an instance that is started again runs. Instances that are draining
//! count as gone, so two operators cannot stop two of three.

use quorate_levels::Feature;
use quorate_proto::admin as pb;

use super::admin::AdminService;
use super::instance_query::query;
use super::messages::InstanceRequest;
use super::peer_poll::{ManagementState, PollResponse};
use super::port::PortError;
use super::status::instance_row;
use crate::commands::topology::Change;
use crate::commands::{Command, Refused};
use crate::model::{Element, Instance, InstanceNumber, Model};

impl AdminService {
    pub(super) async fn stop(&self, request: &pb::InstanceStopRequest) -> Result<pb::InstanceStopReply, PortError> {
        let _one_at_a_time = self.stop_lock.lock().await;
        self.port.read().await?;
        let poll = self.port.poll_peers().await?;
        let model = self.port.read().await?;
        let instance = model.named_instance(&request.instance)?;
        let heard = |number| {
            poll.instances
                .iter()
                .find(|known| known.number == number)
                .map_or(&PollResponse::Unreachable, |known| &known.response)
        };
        let stays = |number| {
            !matches!(
                heard(number),
                PollResponse::Unreachable | PollResponse::State(ManagementState { stopping: true, .. })
            )
        };
        let name = instance.full_name();
        if let Some(group) = group_losing_majority(&model, instance.number, stays).filter(|_| !request.force) {
            return Err(Refused::Indispensable { instance: name, group }.into());
        }
        let mut row = instance_row(&model, instance, &self.port.live());
        match heard(instance.number) {
            PollResponse::Unreachable => {
                self.record_stop(&model, instance).await?;
                row.up = false;
            }
            PollResponse::State(_) if row.up => {
                // Before the request, because the stop may end this manager or management's majority.
                self.record_stop(&model, instance).await?;
                let response = query(&*self.port, instance, InstanceRequest::Stop { drain: request.drain }).await;
                // The instance may exit before its response is sent.
                if let Err(why) = response
                    && self
                        .port
                        .poll_peers()
                        .await?
                        .instances
                        .iter()
                        .any(|known| known.name == name && !known.is_unreachable())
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

    async fn record_stop(&self, model: &Model, instance: &Instance) -> Result<(), PortError> {
        if model.level >= Feature::AutomaticRebuild.level() {
            let change = Change::Stopping { instance: instance.number, incarnation: instance.incarnation };
            self.port.propose(Command::Topology { change, at_ms: self.port.now_ms() }).await??;
        }
        Ok(())
    }
}

/// A group that has a majority with this instance and none without, or whose other copies are damaged.
fn group_losing_majority(
    model: &Model,
    instance: InstanceNumber,
    stays: impl Fn(InstanceNumber) -> bool,
) -> Option<String> {
    let depends = |all: usize, mut working: Vec<InstanceNumber>| {
        working.retain(|number| stays(*number));
        working.contains(&instance) && working.len() == all / 2 + 1
    };
    for database in model.databases.values() {
        for (set, number) in database.sets.iter().zip(1..) {
            let loaded =
                set.members.iter().map(|member| &model.elements[member]).filter(|element| element.status.is_loaded());
            let mut sound = model.copies(set).filter(|copy| copy.is_sound() && stays(copy.instance));
            let is_last_sound_copy = model.copies(set).any(Element::is_damaged)
                && sound.next().is_some_and(|copy| copy.instance == instance)
                && sound.next().is_none();
            if is_last_sound_copy || depends(set.members.len(), loaded.map(|element| element.instance).collect()) {
                return Some(format!("replica set {number} of database {}", database.name));
            }
        }
    }
    let memberships = model.memberships();
    depends(memberships.len(), memberships.into_keys().collect()).then(|| "management".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::lifecycle::Status;
    use crate::testing;

    #[test]
    fn the_last_sound_copy_is_indispensable() {
        let mut model = Model { level: 5, ..testing::a1_open() };
        testing::report(&mut model, 2, &[(5, Status::Opened, "damaged: Corruption")]);
        assert_eq!(group_losing_majority(&model, 1, |_| true), None);
        testing::report(&mut model, 3, &[(6, Status::Opened, "damaged: Corruption")]);
        assert_eq!(group_losing_majority(&model, 1, |_| true).as_deref(), Some("replica set 2 of database demo"));
    }

    #[test]
    fn a_copy_that_is_catching_up_does_not_count_towards_a_majority() {
        let mut model = testing::a1_open();
        assert_eq!(group_losing_majority(&model, 1, |_| true), None);
        testing::report(&mut model, 2, &[(5, Status::Loading, "")]);
        assert_eq!(group_losing_majority(&model, 1, |_| true).as_deref(), Some("replica set 2 of database demo"));
        assert_eq!(group_losing_majority(&model, 2, |_| true), None);
        assert_eq!(group_losing_majority(&testing::grid(3, 3), 1, |other| other != 3).as_deref(), Some("management"));
    }
}
