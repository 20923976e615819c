//! Checks before a long operation starts that the disks can hold its data.
//!
//! Only a certain shortage causes a refusal; an estimate causes a warning. A disk of unknown size is taken to suffice.

use std::collections::BTreeMap;

use super::admin::AdminService;
use super::instance_query;
use super::map_summary::slots_of;
use super::port::PortError;
use crate::commands::Refused;
use crate::model::{Database, ElementNumber, InstanceNumber, Model};

/// A number of bytes for each instance.
pub(super) type InstanceBytes = BTreeMap<InstanceNumber, u64>;
/// The stored bytes of each element.
pub(super) type ElementSizes = BTreeMap<ElementNumber, u64>;

/// The bytes that each instance receives if elements are copied to it.
pub(super) fn for_copies(
    copies: impl IntoIterator<Item = (ElementNumber, InstanceNumber)>,
    sizes: &ElementSizes,
) -> InstanceBytes {
    let mut needed = InstanceBytes::new();
    for (element, to) in copies {
        *needed.entry(to).or_default() += sizes.get(&element).unwrap_or(&0);
    }
    needed
}

/// Estimates the bytes that each instance receives on the way to the database's goal. It assumes that the slots of a
/// set are equally large, which does not hold for tables at home.
pub(super) fn for_slot_moves(model: &Model, database: &Database, sizes: &ElementSizes) -> InstanceBytes {
    let mut moves = BTreeMap::<_, u64>::new();
    let goal = database.distribution.goal.iter().flat_map(|goal| &goal.slots);
    for (from, to) in database.map.slots.iter().zip(goal).filter(|(from, to)| from != to) {
        *moves.entry((*from, *to)).or_default() += 1;
    }
    let copies = |id| database.sets.iter().filter(move |set| set.id == id).flat_map(|set| model.copies(set));
    let mut needed = InstanceBytes::new();
    for ((from, to), slots) in moves {
        let size = copies(from).filter_map(|copy| sizes.get(&copy.number)).max().unwrap_or(&0);
        for copy in copies(to) {
            *needed.entry(copy.instance).or_default() += size * slots / u64::from(slots_of(database, from));
        }
    }
    needed
}

/// The disk space that is available for data, for the instances that report it.
pub(super) struct FreeSpace(pub(super) InstanceBytes);

impl FreeSpace {
    /// Describes the first instance that cannot hold what it needs.
    pub(super) fn shortage(&self, model: &Model, needed: &InstanceBytes) -> Option<String> {
        needed.iter().find_map(|(instance, needed)| {
            let free = self.0.get(instance).filter(|free| *free < needed)?;
            Some(format!(
                "{} would receive {} MiB, but its disk has only {} MiB available",
                model.instances.get(instance)?.full_name(),
                needed.div_ceil(1 << 20),
                free >> 20
            ))
        })
    }

    /// Refuses to restore databases of at least these sizes if no spread of their rows over the sets would fit.
    pub(super) fn check_restore(&self, model: &Model, databases: &[(&Database, u64)]) -> Result<(), Refused> {
        let (mut needed, mut most) = (0, InstanceBytes::new());
        for (database, bytes) in databases {
            let copies = database.sets.iter().map(|set| model.copies(set).count()).min().unwrap_or(0);
            needed += bytes * copies as u64;
            let hosts = database.sets.iter().flat_map(|set| model.copies(set)).map(|copy| (copy.instance, *bytes));
            for (instance, bytes) in InstanceBytes::from_iter(hosts) {
                *most.entry(instance).or_default() += bytes;
            }
        }
        let usable = most.iter().map(|(instance, most)| *most.min(self.0.get(instance).unwrap_or(most)));
        let largest = databases.iter().max_by_key(|(_, bytes)| *bytes).filter(|_| usable.sum::<u64>() < needed);
        let Some(((database, _), shortage)) = largest.zip(self.shortage(model, &most)) else { return Ok(()) };
        Err(Refused::NoPlace {
            name: database.name.clone(),
            why: format!("the disks cannot hold the backup; {shortage}"),
            hint: "Free disk space or add instances, then repeat the command".to_owned(),
        })
    }
}

impl AdminService {
    pub(super) async fn free_space(&self) -> Result<FreeSpace, PortError> {
        let instances = self.port.poll_peers().await?.instances;
        let reported = instances.iter().filter_map(|instance| Some((instance.number, instance.state()?.disk_space?)));
        Ok(FreeSpace(reported.collect()))
    }

    pub(super) async fn element_sizes(&self, model: &Model, database: &str) -> Result<ElementSizes, PortError> {
        let elements = instance_query::details(&*self.port, model, database).await?.elements;
        Ok(elements.iter().map(|element| (element.number, element.bytes)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::commands::distribution::Change;
    use crate::model::distribution::PendingChanges;
    use crate::testing::loaded;

    const MIB: u64 = 1 << 20;

    fn free(mib: &[u64]) -> FreeSpace {
        FreeSpace((1..).zip(mib.iter().map(|mib| mib * MIB)).collect())
    }

    #[test]
    fn all_copies_for_an_instance_have_to_fit_together() {
        let model = loaded(3, 3, Some(1));
        let needed = for_copies([(1, 1), (2, 1), (2, 2)], &[(1, 60 * MIB), (2, 50 * MIB)].into());
        assert_eq!(free(&[110, 50, 0]).shortage(&model, &needed), None);
        let name = model.instances[&1].full_name();
        let shortage = format!("{name} would receive 110 MiB, but its disk has only 100 MiB available");
        assert_eq!(free(&[100, 100]).shortage(&model, &needed), Some(shortage));
    }

    #[test]
    fn a_restore_is_refused_only_if_no_spread_of_its_rows_fits() {
        let fits = |instances, sets, mib: &[u64]| {
            let model = loaded(instances, 3, Some(sets));
            free(mib).check_restore(&model, &[(&model.databases[&1], 100 * MIB)]).is_ok()
        };
        assert!(fits(3, 3, &[100, 100, 100]));
        assert!(fits(3, 3, &[100]), "the other disks are of unknown size");
        assert!(!fits(3, 3, &[1000, 1000, 99]), "each instance has all rows");
        assert!(fits(6, 2, &[50; 6]));
        assert!(!fits(6, 2, &[49; 6]));
    }

    #[test]
    fn a_second_set_receives_half_of_the_first() {
        let mut model = loaded(3, 3, Some(1));
        model.level = 2;
        let sizes = model.elements.keys().map(|number| (*number, 100 * MIB)).collect();
        let change = Change::Apply(PendingChanges { sets: Some(2), ..PendingChanges::default() });
        model.apply(&Command::Distribute { name: model.databases[&1].name.clone(), change, at_ms: 0 }).unwrap();
        let needed = for_slot_moves(&model, &model.databases[&1], &sizes);
        assert_eq!(needed, (1..=3).map(|instance| (instance, 50 * MIB)).collect());
    }
}
