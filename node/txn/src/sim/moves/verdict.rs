//! What must hold of all that was not declared lost.
//!
//! Declared lost are: what a slot of a lost set had until it was mended; whatever a lost set has said; and transactions that a lost set took part in,
//! if they ended after it failed or had to be settled without it. Even those end alike in all sets that are left.

use std::collections::{BTreeMap, BTreeSet};

use super::{EVERYWHERE, Grid, TABLE, key_of};
use crate::command::{Applied, Command, Logged};
use crate::coordinator::{Coordinator, Options, TxnError};
use crate::distribution::{Map, Slot};
use crate::protocol::{Outcome, TxnId};
use crate::sim::history::{Key, Record, Told, strictly_serializable};
use crate::sim::world::{begun, writer_of};

/// How many sets had ended when a version of the catalog was last recovered.
fn era(version: u64) -> u64 {
    version >> 32
}

impl Grid {
    /// Notes what closed slots begin anew with.
    pub(super) async fn look_at_lost(&self, coordinator: &Coordinator, lost: &BTreeSet<Slot>) -> Result<(), TxnError> {
        let mut newest = None;
        let living = self.model.lock().living.clone();
        for set in living {
            let known = self.read_catalog(coordinator, set).await?;
            newest = newest.into_iter().chain([known]).max_by_key(|known| known.version);
        }
        let is_ready = |map: &Map| map.closed == *lost && map.slots().all(|(_, set)| map.members.contains_key(&set));
        let known = newest.filter(|known| is_ready(&known.map)).ok_or_else(TxnError::conflict)?;
        for slot in lost {
            let (owner, mut txn) = (known.map.owner(*slot), coordinator.begin(Options::default()));
            let rows = txn.get(owner, &[TABLE, key_of(usize::from(*slot))]).await?;
            txn.commit().await?;
            let (model, value) = (&mut *self.model.lock(), writer_of(rows[1].as_ref()));
            if rows[0] != known.table || model.lost.contains_key(&owner) {
                return Err(TxnError::conflict());
            }
            if !model.lost.keys().any(|set| model.assigned.contains(&(*slot, *set))) {
                self.world.complain(format!("slot {slot} is closed, and no lost set ever had it"));
            }
            if value.is_some() && !model.inherited.contains_key(&owner) {
                self.world.complain(format!("slot {slot} has come to set {owner} with an old row"));
            }
            model.mended.insert(*slot, (era(known.version), value));
        }
        Ok(())
    }

    /// Fails unless all sets that are left agree on every outcome. Gives the transactions that any set has settled after a loss.
    fn settled(&self) -> Result<BTreeSet<TxnId>, String> {
        let (model, mut outcomes, mut settled) = (self.model.lock(), BTreeMap::new(), BTreeSet::new());
        for set in self.world.sets.iter().chain(&self.world.spares[..model.founded]) {
            let (is_left, inherited) =
                (!model.lost.contains_key(&set.set), model.inherited.get(&set.set).copied().unwrap_or(0));
            if is_left && model.living.contains(&set.set) && set.violations() > 0 {
                return Err(format!("set {} was told another outcome than it has", set.set));
            }
            for (number, (command, applied)) in set.applied().into_iter().enumerate() {
                let command = Logged::decode(command).expect("the log holds commands").command;
                let (Command::Resolve { txn, .. } | Command::Settle { txn, .. }) = command else { continue };
                let Ok(Applied::Ended(outcome)) = Applied::decode(applied) else { continue };
                // A successor may begin with a refusal that its predecessor never committed.
                let counts = is_left && (number >= inherited || outcome != Outcome::Aborted);
                if counts
                    && (model.living.contains(&set.set) || model.lost.is_empty())
                    && *outcomes.entry(txn).or_insert(outcome) != outcome
                {
                    return Err(format!("{txn:?} has two outcomes"));
                }
                settled.extend(matches!(command, Command::Settle { .. }).then_some(txn));
            }
        }
        Ok(settled)
    }

    pub(super) fn verdict(&self) -> Result<(), String> {
        let settled: BTreeSet<u32> =
            self.settled()?.iter().filter_map(|txn| self.world.ids.lock().get(txn).copied()).collect();
        if let Some(complaint) = self.world.complaints.lock().first() {
            return Err(complaint.clone());
        }
        let (model, trails) = (self.model.lock(), self.trails.lock());
        let mut judged: Vec<Record> = self.world.history.lock().clone();
        for record in &mut judged {
            let trail = &trails[&record.txn];
            let counts = |key: &Key| match *key {
                EVERYWHERE => model.lost.is_empty() || !model.steady.is_empty(),
                key => model.mended.get(&(key as Slot)).is_none_or(|(since, _)| era(trail.version) >= *since),
            };
            record.reads.retain(|key, _| counts(key) && !model.lost.contains_key(&trail.read_at[key]));
            record.writes.retain(|key, _| counts(key));
            let failed_at = trail.sets.iter().filter_map(|set| model.lost.get(set)).min();
            if failed_at.is_some_and(|at| record.respond > *at || settled.contains(&record.txn)) {
                record.told = Told::Unknown;
            }
        }
        let writes = model.mended.iter().map(|(slot, (_, value))| (usize::from(*slot), *value)).collect();
        judged.iter_mut().for_each(|record| record.invoke += 1);
        judged.iter_mut().for_each(|record| record.respond = record.respond.saturating_add(1));
        judged.push(Record { respond: 0, told: Told::Committed, writes, ..begun(0, 0) });
        if strictly_serializable(&judged, EVERYWHERE + 1) {
            return Ok(());
        }
        let lines: Vec<String> =
            judged.iter().filter(|record| record.told != Told::Refused).map(|record| format!("{record:?}")).collect();
        Err(format!("the history is not strictly serializable; judged were\n{}", lines.join("\n")))
    }
}
