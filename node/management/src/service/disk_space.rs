//! Checks before a long operation starts that the disks can hold its data.
//!
//! Only a certain or a clear shortage causes a refusal. A disk of unknown size is taken to suffice.

use std::collections::BTreeMap;

use futures::future::join_all;
use quorate_levels::Feature;

use super::admin::AdminService;
use super::instance_query;
use super::map_summary::slots_of;
use super::messages::{InstanceRequest, InstanceResponse, SlotSizes};
use super::port::PortError;
use crate::commands::Refused;
use crate::model::{Database, ElementNumber, InstanceNumber, Model, SetId};

/// A number of bytes for each instance.
pub(super) type InstanceBytes = BTreeMap<InstanceNumber, u64>;
/// The stored bytes of each element.
pub(super) type ElementSizes = BTreeMap<ElementNumber, u64>;
/// The sizes in each set that has reported them.
pub(super) type SetSizes = BTreeMap<SetId, SlotSizes>;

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

/// Estimates the bytes that each instance receives on the way to the database's goal. It assumes that hashed rows are
/// spread evenly over the slots of a set.
pub(super) fn for_slot_moves(model: &Model, database: &Database, sizes: &SetSizes) -> InstanceBytes {
    let goal = database.distribution.goal.iter().flat_map(|goal| &goal.slots);
    let mut needed = InstanceBytes::new();
    for (slot, (from, to)) in (0..).zip(database.map.slots.iter().zip(goal)).filter(|(_, (from, to))| from != to) {
        let Some(SlotSizes { hashed, homes }) = sizes.get(from) else { continue };
        let bytes = hashed / u64::from(slots_of(database, *from)) + homes.get(&slot).unwrap_or(&0);
        for copy in database.sets.iter().filter(|set| set.id == *to).flat_map(|set| model.copies(set)) {
            *needed.entry(copy.instance).or_default() += bytes;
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

    /// As [`Self::shortage`] for an estimate, which may be up to twice too high.
    pub(super) fn clear_shortage(&self, model: &Model, estimated: &InstanceBytes) -> Option<String> {
        let mut too_large = estimated.clone();
        too_large.retain(|instance, bytes| self.0.get(instance).is_some_and(|free| *free < *bytes / 2));
        self.shortage(model, &too_large)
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

    pub(super) async fn slot_sizes(&self, model: &Model, database: &Database) -> SetSizes {
        let mut sizes = SetSizes::new();
        if model.level < Feature::SharedBulkWork.level() {
            return sizes;
        }
        let request = InstanceRequest::SlotSizes { database: database.number };
        let data = model.instances.values().filter(|instance| instance.spec.data);
        let asked = data.map(|instance| instance_query::query(&*self.port, instance, request.clone()));
        let total = |sizes: &SlotSizes| sizes.hashed + sizes.homes.values().sum::<u64>();
        for response in join_all(asked).await {
            let Ok(InstanceResponse::SlotSizes(reported)) = response else { continue };
            for (set, reported) in reported {
                // A copy that lags behind has too few rows.
                if sizes.get(&set).is_none_or(|known| total(known) < total(&reported)) {
                    sizes.insert(set, reported);
                }
            }
        }
        sizes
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
    fn a_second_set_receives_half_of_the_hashed_rows_and_the_homes_that_move() {
        let mut model = loaded(3, 3, Some(1));
        model.level = 2;
        let change = Change::Apply(PendingChanges { sets: Some(2), ..PendingChanges::default() });
        model.apply(&Command::Distribute { name: model.databases[&1].name.clone(), change, at_ms: 0 }).unwrap();
        let database = &model.databases[&1];
        let (first, goal) = (database.map.slots[0], &database.distribution.goal.as_ref().unwrap().slots);
        let slot = |moves| goal.iter().position(|set| (*set != first) == moves).unwrap() as u16;
        let homes = [(slot(false), 1000 * MIB), (slot(true), 7 * MIB)].into();
        let needed = for_slot_moves(&model, database, &[(first, SlotSizes { hashed: 100 * MIB, homes })].into());
        assert_eq!(needed, (1..=3).map(|instance| (instance, 57 * MIB)).collect());
        assert_eq!(free(&[29; 3]).clear_shortage(&model, &needed), None);
        assert!(free(&[29, 28]).clear_shortage(&model, &needed).is_some_and(|why| why.contains("only 28 MiB")));
    }
}
