//! What the active management instance does without being asked.
//!
//! A pure function of the model: the active one calls [`due`] after every change and proposes what it returns. Doing so twice
//! does no harm, so it may die between any two steps.

use crate::command::Command;
use crate::lifecycle::{Status, Target};
use crate::model::{Element, Millis, Model};
use crate::topology::planner::{self, Next};

/// How an instance starts the message of a `load failed` whose files are gone or fail their checksums: such an element
/// cannot be repaired, only replaced.
pub const LOST_FILES: &str = "files lost or damaged";

impl Element {
    pub(crate) fn has_lost_files(&self) -> bool {
        self.status == Status::LoadFailed && self.message.starts_with(LOST_FILES)
    }
}

/// Commands to propose now.
#[must_use]
pub fn due(model: &Model, now: Millis) -> Vec<Command> {
    let replaceable = model.elements.values().filter(|element| is_replaceable(model, element));
    let step = match planner::next(model, now) {
        Next::Do(command) => Some(command),
        Next::Wait(_) | Next::Done => None,
    };
    replaceable
        .map(|element| Command::ReplaceElement {
            element: element.number,
            message: element.message.clone(),
            at_ms: now,
        })
        .chain(step)
        .collect()
}

/// Whether an element is beyond repair while a majority of its set can feed and let in a new one.
fn is_replaceable(model: &Model, element: &Element) -> bool {
    is_replaceable_by(model, element, Status::is_loaded)
}

/// Whether an element will be replaced without being asked for, now or once others are loaded that are about to be.
#[must_use]
pub fn will_be_replaced(model: &Model, element: &Element) -> bool {
    is_replaceable_by(model, element, |status| status.is_loaded() || status == Status::Loading)
}

/// `helps` tells what the others have to be.
fn is_replaceable_by(model: &Model, element: &Element, helps: fn(Status) -> bool) -> bool {
    if !element.has_lost_files() || model.is_moving(element) {
        return false;
    }
    let wanted = matches!(model.databases[&element.database].target, Target::Loaded | Target::Open);
    let Some(set) = model.set_of(element) else { return false };
    let helpers = set.members.iter().filter(|member| helps(model.elements[member].status)).count();
    wanted && helpers * 2 > set.members.len()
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
            due(&model, 9),
            [Command::ReplaceElement {
                element: 5,
                message: "files lost or damaged: elements/5 is missing".to_owned(),
                at_ms: 9,
            }]
        );
        assert!(will_be_replaced(&model, &model.elements[&5]));
        testing::instance_down(&mut model, 3);
        assert!(!will_be_replaced(&model, &model.elements[&5]));
        assert_eq!(due(&model, 9), [], "one of three cannot let a new element in");
    }

    #[test]
    fn what_can_be_repaired_is_left_to_the_operator() {
        let mut model = testing::a1_open();
        report(&mut model, 2, &[(5, Status::LoadFailed, "permission denied")]);
        assert_eq!(due(&model, 9), []);
        assert!(!will_be_replaced(&model, &model.elements[&5]));
    }
}
