//! Eras: how management begins anew when the majority of its group is lost for good.
//!
//! An era is one Raft group with one history. Its founder begins it with the newest model that it can find, as the only manager. Every instance
//! follows the highest era that it has heard of, so managers of an older one give orders to nobody who has.
//!
//! What only the lost instances knew is not in the new era, and they may be cut off rather than lost. So an era gives out numbers from a range of
//! its own, above those of all eras that it wins against: nothing that they made is taken for something of this one.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::apply::INSTANCES_MAX;
use crate::command::{Refused, Reply};
use crate::managers::{Objection, Seat};
use crate::model::{InstanceNumber, Millis, Model};
use crate::upgrade::{FeatureLevel, require};

/// The feature level from which managers can change, and orders carry the model.
pub const ERAS_LEVEL: FeatureLevel = 2;

/// Numbers of databases have eight bits for the era, ten for its founder and thirteen to count.
pub(crate) const ERAS_MAX: u32 = 255;

/// Numbers of instances are too short to carry an era; so many are left out for those that joined unseen.
const UNSEEN_INSTANCES: InstanceNumber = 8;

/// One management group in the life of a grid. The higher one wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Era {
    /// 0 for the one that `gridCreate` began.
    pub number: u32,
    /// Tells two apart that were begun on both sides of a cut; 0 in the first.
    pub founder: InstanceNumber,
}

impl Era {
    /// Whether the grid began with it.
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.number == 0
    }

    /// Names its Raft group, as generation and id name a replica set.
    #[must_use]
    pub fn group(self) -> u32 {
        self.number << 20 | self.founder
    }

    /// Where its sequence and its elements begin. Decimal, for people read them: 10003000001 is the first of era 1.3.
    fn first_number(self) -> u64 {
        (u64::from(self.number) * 10_000 + u64::from(self.founder)) * 1_000_000 + 1
    }
}

impl fmt::Display for Era {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_first() { f.write_str("0") } else { write!(f, "{}.{}", self.number, self.founder) }
    }
}

/// How new a model is, or orders are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// Counts first.
    pub era: Era,
    /// Counts within it.
    pub sequence: u64,
}

impl Model {
    /// How new it is.
    #[must_use]
    pub fn position(&self) -> Position {
        Position { era: self.era, sequence: self.sequence }
    }

    /// The model with which `founder` begins the next era.
    ///
    /// # Errors
    /// When older programs may still be in the grid, the founder is none of its instances, or eras are used up.
    pub fn succession(&self, founder: InstanceNumber, at: Millis) -> Result<Self, Refused> {
        require("mgmtActiveStart", ERAS_LEVEL, self.level)?;
        let name = self.instances.get(&founder).ok_or(Refused::NoInstanceNumber(founder))?.full_name();
        if self.era.number >= ERAS_MAX {
            return Err(Objection::LastEra.into());
        }
        let era = Era { number: self.era.number + 1, founder };
        let mut model = Self { era, seats: Some([(founder, Seat::of_founder(founder))].into()), ..self.clone() };
        // The founder has to stay, and it is for the operator to say who else manages.
        model.topology.wanted.leaving.remove(&founder);
        model.topology.managers = 0;
        model.next.element = self.next.element.max(era.first_number());
        model.next.database = self.next.database.max((era.number << 10 | founder) << 13);
        model.next.instance = (self.next.instance + UNSEEN_INSTANCES).min(INSTANCES_MAX + 1);
        model.sequence = self.sequence.max(era.first_number() - 1);
        model.version += 1;
        model.changed(
            at,
            format!("{name} forced a new management era {era}, from sequence {} of era {}", self.sequence, self.era),
        );
        Ok(model)
    }

    pub(crate) fn begin_era(&mut self, first: &Self) -> Reply {
        if self.grid.is_some() {
            return self.already();
        }
        self.clone_from(first);
        Reply::Changed { sequence: self.sequence }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::command::Command;
    use crate::orders::orders;
    use crate::testing::{self, THEN, accept};

    #[test]
    fn eras_that_know_nothing_of_each_other_give_no_number_twice() {
        let old = Model { level: 2, ..testing::grid(3, 3) };
        let [left, right] = [1, 3].map(|founder| old.succession(founder, THEN).unwrap());
        let later = left.succession(2, THEN).unwrap();
        let mut all = [old, left, right, later];
        for model in &mut all {
            for name in ["a", "b"] {
                accept(
                    model,
                    Command::CreateDatabase { name: name.into(), replica_sets: Some(3), isolation: None, at_ms: THEN },
                );
            }
        }
        assert!(all.is_sorted_by(|a, b| a.position() < b.position() && a.sequence < b.sequence));
        assert_eq!(all.iter().flat_map(|model| model.elements.keys()).collect::<BTreeSet<_>>().len(), 4 * 18);
        assert_eq!(all.iter().flat_map(|model| model.databases.keys()).collect::<BTreeSet<_>>().len(), 4 * 2);
        assert_eq!(all.iter().map(|model| model.era.group()).collect::<BTreeSet<_>>().len(), 4);
    }

    #[test]
    fn the_orders_of_any_instance_are_enough_to_begin_an_era_once() {
        let old = Model { level: 2, ..testing::loaded(6, 3, None) };
        let first = orders(&old, 5).unwrap().model.unwrap().succession(5, THEN).unwrap();
        let begin = Command::decode(&Command::BeginEra { model: Box::new(first), at_ms: THEN }.encode()).unwrap();
        let mut model = Model::default();
        accept(&mut model, begin.clone());
        assert_eq!(
            (&model.instances, &model.databases, &model.elements),
            (&old.instances, &old.databases, &old.elements)
        );
        assert_eq!(model.seats().into_keys().collect::<Vec<_>>(), [5]);
        assert!(matches!(accept(&mut model, begin), Reply::Already { .. }));
    }

    #[test]
    fn there_is_no_era_before_the_upgrade_or_behind_the_last() {
        let old = testing::a1_open();
        assert_eq!(orders(&old, 1).unwrap().model, None);
        assert_eq!(old.succession(1, THEN).unwrap_err().number(), 32);
        let last = Model { level: 2, era: Era { number: ERAS_MAX, founder: 1 }, ..old };
        assert_eq!(last.succession(1, THEN), Err(Objection::LastEra.into()));
    }
}
