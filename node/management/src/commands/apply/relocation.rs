//! Relocation: an instance restarts with the same data directory under another host name or at other addresses.
//!
//! The instance reports its location until the model has recorded it. Its number, elements and membership are
//! unchanged.

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::refusal::Refused;
use crate::commands::validation::{check_name, require_level};
use crate::model::{InstanceNumber, Location, Millis, Model};

impl Model {
    /// Whether an instance's recorded location differs from `to`.
    ///
    /// # Errors
    /// When the name or address is taken, or two copies of a row would be on one machine.
    pub fn would_relocate(&self, number: InstanceNumber, to: &Location) -> Result<bool, Refused> {
        let known = self.instances.get(&number).ok_or(Refused::NoInstanceNumber(number))?;
        let spec = known.spec.at(to);
        if spec == known.spec {
            return Ok(false);
        }
        require_level("Moving an instance", Feature::TopologyChanges.level(), self.level)?;
        check_name("Host", &spec.host)?;
        let sets = |instance| {
            self.elements
                .values()
                .filter(move |element| element.instance == instance)
                .map(|element| (element.database, element.set))
        };
        for other in self.instances.values().filter(|other| other.number != number) {
            let why = if (&other.spec.host, &other.spec.name) == (&spec.host, &spec.name) {
                "has that name"
            } else if other.spec.peer_address == spec.peer_address {
                "has that peer_address"
            } else if other.spec.shares_machine(&spec)
                && sets(number).any(|set| sets(other.number).any(|same| same == set))
            {
                "holds copies of the same rows on that host"
            } else {
                continue;
            };
            return Err(Refused::UnfitInstance {
                name: known.full_name(),
                why: format!("{} {why}", other.full_name()),
            });
        }
        Ok(true)
    }

    pub(crate) fn relocate(&mut self, number: InstanceNumber, to: &Location, at: Millis) -> Result<Reply, Refused> {
        if !self.would_relocate(number, to)? {
            return Ok(self.unchanged());
        }
        let instance = self.instances.get_mut(&number).ok_or(Refused::NoInstanceNumber(number))?;
        let text = format!(
            "instance {} has moved to host {}: SQL at {}, peers at {}",
            instance.full_name(),
            to.host,
            to.sql_address,
            to.peer_address
        );
        instance.spec = instance.spec.at(to);
        self.version += 1;
        Ok(self.changed(at, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{a1_open, spec};

    #[test]
    fn an_instance_cannot_relocate_to_the_location_of_another() {
        let free = spec(9).location();
        assert_eq!(a1_open().would_relocate(1, &free).unwrap_err().number(), 32);
        let mut model = Model { level: 2, ..a1_open() };
        model.instances.get_mut(&3).unwrap().spec.name = "other".into();
        assert_eq!(model.would_relocate(1, &free), Ok(true));
        for (to, why) in [
            (Location { host: "host2".into(), ..free.clone() }, "host2.instance1 has that name"),
            (
                Location { host: "host3".into(), ..free.clone() },
                "host3.other holds copies of the same rows on that host",
            ),
            (Location { peer_address: spec(2).peer_address, ..free }, "host2.instance1 has that peer_address"),
        ] {
            assert!(model.would_relocate(1, &to).unwrap_err().to_string().ends_with(why), "{why}");
        }
    }
}
