//! Automatic repairs by the active manager.
//!
//! The active manager calls [`due`] after every change and proposes the result. The commands are idempotent, so it may
//! fail between any two steps.

use super::planner::{self, NextStep};
use crate::commands::Command;
use crate::commands::durability::Change;
use crate::model::durability::Phase;
use crate::model::lifecycle::{Status, Target};
use crate::model::{Element, InstanceNumber, Millis, Model};

/// The prefix of the `load failed` message for files that are missing or fail their checksums. Such an element cannot
/// be repaired, only replaced.
pub const LOST_FILES: &str = "files lost or damaged";

impl Element {
    pub(crate) fn has_lost_files(&self) -> bool {
        (self.status == Status::LoadFailed && self.message.starts_with(LOST_FILES))
            || (self.status == Status::WaitingForSeed && self.may_have_lost_writes())
    }
}

/// The commands to propose now. An instance `is_current` if it has reported since it received exactly this model.
#[must_use]
pub fn due(model: &Model, now: Millis, is_current: impl Fn(InstanceNumber) -> bool) -> Vec<Command> {
    let replaceable = model.elements.values().filter(|element| {
        // A copy that may have lost writes still has rows that may be needed. The recorded status of the others may
        // predate their own power loss.
        let helps = |other: &Element| {
            other.status.is_loaded() && (!element.may_have_lost_writes() || is_current(other.instance))
        };
        is_replaceable(model, element, helps)
    });
    let step = match planner::next(model, now) {
        NextStep::Do(command) => Some(command),
        NextStep::Wait(_) | NextStep::Done => None,
    };
    replaceable
        .map(|element| Command::ReplaceElement {
            element: element.number,
            message: element.message.clone(),
            at_ms: now,
        })
        .chain(step)
        .chain(model.epoch_rollbacks(now))
        .collect()
}

/// Whether an element will be replaced automatically, now or once the other members have finished loading.
#[must_use]
pub fn will_be_replaced(model: &Model, element: &Element) -> bool {
    is_replaceable(model, element, |other| other.status.is_loaded() || other.status == Status::Loading)
}

/// Whether an element is beyond repair, and a majority of its set `helps`: can add a replacement and send it the data.
fn is_replaceable(model: &Model, element: &Element, helps: impl Fn(&Element) -> bool) -> bool {
    if !element.has_lost_files() || model.is_moving(element) {
        return false;
    }
    let database = &model.databases[&element.database];
    // During a rollback, it may be the best available seed.
    let wanted = database.target >= Target::Loaded && database.durability.phase != Phase::RollingBack;
    let Some(set) = model.set_of(element) else { return false };
    let helpers = model.members(set).filter(|member| helps(member)).count();
    wanted && helpers * 2 > set.members.len() && model.copies(set).any(|copy| helps(copy) && !copy.is_damaged())
}

impl Model {
    /// The rollback commands for databases of which enough copies have reported their state.
    pub(crate) fn epoch_rollbacks(&self, now: Millis) -> impl Iterator<Item = Command> {
        let ready = self
            .databases
            .values()
            .filter(|database| self.epoch_rollback_plan(database, database.durability.is_forced).is_some());
        ready.map(move |database| Command::Durability {
            name: database.name.clone(),
            change: Change::EpochRollback,
            at_ms: now,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{self, report};

    #[test]
    fn lost_files_are_replaced_while_a_majority_is_loaded() {
        let mut model = testing::a1_open();
        report(&mut model, 2, &[(5, Status::LoadFailed, "files lost or damaged: elements/5 is missing")]);
        assert_eq!(
            due(&model, 9, |_| true),
            [Command::ReplaceElement {
                element: 5,
                message: "files lost or damaged: elements/5 is missing".to_owned(),
                at_ms: 9,
            }]
        );
        assert!(will_be_replaced(&model, &model.elements[&5]));
        testing::instance_down(&mut model, 3);
        assert!(!will_be_replaced(&model, &model.elements[&5]));
        assert_eq!(due(&model, 9, |_| true), [], "one of three cannot let a new element in");
    }

    #[test]
    fn lost_files_are_kept_while_all_other_copies_are_damaged() {
        let mut model = Model { level: 5, ..testing::a1_open() };
        report(&mut model, 1, &[(4, Status::Opened, "damaged: Corruption")]);
        report(&mut model, 2, &[(5, Status::LoadFailed, "files lost or damaged: Corruption")]);
        assert!(will_be_replaced(&model, &model.elements[&5]));
        report(&mut model, 3, &[(6, Status::Opened, "damaged: Corruption")]);
        assert!(!will_be_replaced(&model, &model.elements[&5]));
    }

    #[test]
    fn a_repairable_failure_is_left_to_the_operator() {
        let mut model = testing::a1_open();
        report(&mut model, 2, &[(5, Status::LoadFailed, "permission denied")]);
        assert_eq!(due(&model, 9, |_| true), []);
        assert!(!will_be_replaced(&model, &model.elements[&5]));
    }
}
