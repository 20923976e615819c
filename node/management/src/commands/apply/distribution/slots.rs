//! Goals that give named slots to other replica sets. The sets stay, and each keeps at least one slot.

use quorate_levels::Feature;

use crate::commands::distribution::DistributionError;
use crate::commands::refusal::Refused;
use crate::commands::validation::require_level;
use crate::model::distribution::{PendingChanges, Purpose};
use crate::model::{DatabaseNumber, Model, SLOTS, SetId};

impl Model {
    /// The owner of each slot after the slot moves of `pending_changes`.
    pub(super) fn owners_after(
        &self,
        number: DatabaseNumber,
        pending_changes: &PendingChanges,
    ) -> Result<Vec<SetId>, Refused> {
        require_level("Moving single slots", Feature::SlotMoves.level(), self.level)?;
        let (database, refuse) = (&self.databases[&number], |why| Refused::from(DistributionError::SlotMove(why)));
        if *pending_changes != (PendingChanges { slots: pending_changes.slots.clone(), ..PendingChanges::default() }) {
            return Err(refuse("other changes of the distribution map are pending or requested".to_owned()));
        }
        let (holders, mut owners) = (database.slot_owners(), database.map.slots.clone());
        for (slot, set) in &pending_changes.slots {
            let Some(owner) = owners.get_mut(*slot as usize) else {
                return Err(refuse(format!("there is no slot {slot}; slots are numbered from 0 to {}", SLOTS - 1)));
            };
            if !holders.contains(set) {
                return Err(refuse(format!("the replica set for slot {slot} is no longer in use")));
            }
            *owner = *set;
        }
        match holders.iter().position(|set| !owners.contains(set)) {
            Some(emptied) => Err(refuse(format!("replica set {} would have no slot left", emptied + 1))),
            None => Ok(owners),
        }
    }

    pub(super) fn move_slots(
        &mut self,
        number: DatabaseNumber,
        pending_changes: &PendingChanges,
    ) -> Result<String, Refused> {
        let (owners, database) = (self.owners_after(number, pending_changes)?, &self.databases[&number]);
        let moved = owners.iter().zip(&database.map.slots).filter(|(new, old)| new != old).count();
        if moved == 0 {
            return Ok("its distribution map stays as it is".to_owned());
        }
        self.require_available(database)?;
        self.database_mut(number).set_goal(owners, Purpose::Resize, [].into());
        Ok(format!("{moved} of its slots move to other replica sets"))
    }
}
