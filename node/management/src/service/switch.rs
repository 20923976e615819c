//! `dbSwitch`: makes an instance the leader of replica sets, if it is eligible.
//!
//! Only the preferred leader is recorded. When the set's leader sees that, it checks the target once more and transfers
//! leadership.

use quorate_proto::admin as pb;

use super::admin::{AdminService, loaded};
use super::instance_query;
use super::live::LiveView;
use super::port::PortError;
use crate::commands::{Command, Refused};
use crate::model::{Element, Instance, Model};

/// How many entries an element may lag behind its set. The copies are queried at slightly different times, during which
/// a busy set advances.
const LAG_MAX: u64 = 1000;

/// Why an instance should not lead with this element.
fn why_cannot_lead(model: &Model, live: &LiveView, instance: &Instance, element: &Element) -> Option<String> {
    let reasons = [
        (!instance.up, "it is down".to_owned()),
        (model.is_leaving(instance.number), "it is leaving the grid".to_owned()),
        (instance.is_low_on_disk, "its disk is nearly full (down to disk_reserve)".to_owned()),
        (live.hanging_disks.contains(&instance.number), "its disk is not responding".to_owned()),
        (!element.status.is_loaded(), format!("its element {} is {}", element.number, element.status.as_str())),
        (model.is_moving(element), format!("its element {} is being moved away", element.number)),
    ];
    reasons.into_iter().find_map(|(holds, why)| holds.then_some(why))
}

impl AdminService {
    pub(super) async fn switch(&self, request: &pb::DbSwitchRequest) -> Result<pb::DbSwitchReply, PortError> {
        let (model, live) = self.current_model().await?;
        let (database, instance) = (loaded(&model, &request.database)?, model.named_instance(&request.instance)?);
        let unfit = |why| Refused::CannotLead { instance: instance.full_name(), why };
        let copy = |set| model.copies(set).find(|copy| copy.instance == instance.number);
        let mut chosen = Vec::new();
        for number in &request.replica_sets {
            let set = database.set_by_number(*number).map_err(Refused::from)?;
            chosen.push((set, copy(set).ok_or_else(|| unfit(format!("it has no copy of replica set {number}")))?));
        }
        if chosen.is_empty() {
            chosen.extend(database.sets.iter().filter_map(|set| Some((set, copy(set)?))));
        }
        if chosen.is_empty() {
            return Err(unfit(format!("it has no copy of database {}", database.name)).into());
        }
        if let Some(why) = chosen.iter().find_map(|(_, element)| why_cannot_lead(&model, &live, instance, element)) {
            return Err(unfit(why).into());
        }
        let details = instance_query::details(&*self.port, &model, &database.name).await?.elements;
        let position =
            |number: &u64| details.iter().find(|it| it.number == *number && !it.role.is_empty()).map(|it| it.last);
        for (set, element) in &chosen {
            let own = position(&element.number).ok_or_else(|| unfit("it does not answer".to_owned()))?;
            let behind = set.members.iter().filter_map(position).max().unwrap_or(own) - own;
            if behind > LAG_MAX {
                return Err(unfit(format!("its element {} is {behind} entries behind", element.number)).into());
            }
        }
        let elements: Vec<u64> = chosen.iter().map(|(_, element)| element.number).collect();
        for element in elements.iter().copied() {
            self.port.propose(Command::PreferLeader { element, at_ms: self.port.now_ms() }).await??;
        }
        Ok(pb::DbSwitchReply { database: database.name.clone(), instance: instance.full_name(), elements })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::lifecycle::Status;
    use crate::testing;

    #[test]
    fn s27_an_instance_that_is_unfit_is_named_with_the_reason() {
        let why = |change: &dyn Fn(&mut Model, &mut LiveView)| {
            let (mut model, mut live) = (testing::a1_open(), LiveView::default());
            change(&mut model, &mut live);
            why_cannot_lead(&model, &live, &model.instances[&2], &model.elements[&5]).unwrap_or_default()
        };
        assert_eq!(why(&|_, _| {}), "");
        assert_eq!(why(&|model, _| testing::instance_down(model, 2)), "it is down");
        assert_eq!(
            why(&|model, _| drop(model.instance_disk_space(2, true, 0))),
            "its disk is nearly full (down to disk_reserve)"
        );
        assert_eq!(why(&|_, live| live.hanging_disks = [2].into()), "its disk is not responding");
        assert_eq!(why(&|model, _| testing::report(model, 2, &[(5, Status::Loading, "")])), "its element 5 is loading");
    }
}
