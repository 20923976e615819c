//! Describes replica sets and changes of the distribution map, for `dbDistribute` and `dbRevive`.

use crate::commands::Refused;
use crate::model::{Database, Model, ReplicaSet, SetId};

/// Describes the effect of a change on the replica sets.
pub(super) fn plan(before: &Model, after: &Model, name: &str) -> Result<Vec<String>, Refused> {
    let (old, new) = (before.existing_database(name)?, after.existing_database(name)?);
    let Some(goal) = new.distribution.goal.as_ref().filter(|goal| Some(*goal) != old.distribution.goal.as_ref()) else {
        return Ok(Vec::new());
    };
    let mut steps = Vec::new();
    if old.distribution.goal.as_ref().is_some_and(|goal| goal.slots != old.map.slots) {
        steps.push("roll back the distribution in progress".to_owned());
    }
    for (set, number) in new.sets.iter().zip(1..) {
        if old.number_of(set.id).is_none() {
            steps.push(format!("create replica set {number} on {}", hosts(after, set).join(", ")));
        } else if !goal.slots.contains(&set.id) {
            steps.push(format!("empty and remove replica set {number}"));
        }
    }
    let moved = new.map.slots.iter().zip(&goal.slots).filter(|(from, to)| from != to).count();
    steps.extend((moved > 0).then(|| format!("move the rows of {moved} of {} slots", goal.slots.len())));
    for (set, element, to) in after.replacements(new) {
        let (number, from) = (new.number_of(set.id).unwrap_or(0), after.instances[&element.instance].full_name());
        steps.push(format!("move the element of replica set {number} from {from} to {}", to.full_name()));
    }
    Ok(steps)
}

/// Where the copies of a set are.
pub(super) fn hosts(model: &Model, set: &ReplicaSet) -> Vec<String> {
    model.copies(set).map(|copy| model.instances[&copy.instance].full_name()).collect()
}

pub(super) fn slots_of(database: &Database, set: SetId) -> u32 {
    database.map.slots.iter().map(|owner| u32::from(*owner == set)).sum()
}
