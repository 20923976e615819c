//! Checks the history of a run, leaving out the data that was declared lost.
//!
//! When a replica set is lost, the check ignores all reads that the set served, and ignores the set's slots until they
//! are repaired. A transaction in which the set took part counts as having an unknown result if it ended after the
//! failure or was resolved without the set. Even such a transaction must have the same outcome in all surviving sets.

use std::collections::{BTreeMap, BTreeSet};

use super::{DUPLICATED_KEY, Grid, TABLE, key_of};
use crate::command::{ApplyResult, Command, LoggedCommand};
use crate::coordinator::{Coordinator, Options, TxnError};
use crate::distribution::{Map, Slot};
use crate::protocol::{Outcome, TxnId};
use crate::sim::history::{ClientResult, Key, Record, strictly_serializable};
use crate::sim::world::{new_record, writer_of};

/// The *generation* of a catalog version: how many sets had been lost at the last recovery. Each recovery stores that
/// count in the version's high 32 bits.
fn generation(version: u64) -> u64 {
    version >> 32
}

impl Grid {
    /// Records the value that each lost slot has when the recovery reopens it to clients.
    pub(super) async fn record_lost_slots(
        &self,
        coordinator: &Coordinator,
        lost: &BTreeSet<Slot>,
    ) -> Result<(), TxnError> {
        let mut newest = None;
        let live_sets = self.model.lock().live_sets.clone();
        for set in live_sets {
            let catalog = self.read_catalog(coordinator, set).await?;
            newest = newest.into_iter().chain([catalog]).max_by_key(|catalog| catalog.version);
        }
        let is_ready = |map: &Map| map.closed == *lost && map.slots().all(|(_, set)| map.members.contains_key(&set));
        let catalog = newest.filter(|catalog| is_ready(&catalog.map)).ok_or_else(TxnError::conflict)?;
        for slot in lost {
            let (owner, mut txn) = (catalog.map.owner(*slot), coordinator.begin(Options::default()));
            let rows = txn.get(owner, &[TABLE, key_of(usize::from(*slot))]).await?;
            txn.commit().await?;
            let (model, value) = (&mut *self.model.lock(), writer_of(rows[1].as_ref()));
            if rows[0] != catalog.table || model.lost.contains_key(&owner) {
                return Err(TxnError::conflict());
            }
            if !model.lost.keys().any(|set| model.assigned.contains(&(*slot, *set))) {
                self.world.report_failure(format!("slot {slot} is closed, and no lost set ever had it"));
            }
            if value.is_some() && !model.inherited.contains_key(&owner) {
                self.world.report_failure(format!("slot {slot} has come to set {owner} with an old row"));
            }
            model.repaired.insert(*slot, (generation(catalog.version), value));
        }
        Ok(())
    }

    /// Fails unless all surviving sets agree on every outcome. Returns the transactions that were resolved after a
    /// loss.
    fn resolved_orphans(&self) -> Result<BTreeSet<TxnId>, String> {
        let (model, mut outcomes, mut orphans) = (self.model.lock(), BTreeMap::new(), BTreeSet::new());
        for set in self.world.sets.iter().chain(&self.world.spares[..model.spares_used]) {
            let (survives, inherited) =
                (!model.lost.contains_key(&set.set), model.inherited.get(&set.set).copied().unwrap_or(0));
            if survives && model.live_sets.contains(&set.set) && set.violations() > 0 {
                return Err(format!("set {} was told another outcome than it has", set.set));
            }
            for (number, (command, applied)) in set.applied().into_iter().enumerate() {
                let command = LoggedCommand::decode(command).expect("the log holds commands").command;
                let (Command::Resolve { txn, .. } | Command::ResolveOrphan { txn, .. }) = command else { continue };
                let Ok(ApplyResult::Ended(outcome)) = ApplyResult::decode(applied) else { continue };
                // A replacement set starts from a copy of the lost set's log, which may hold an abort that was never
                // committed. Inherited aborts are therefore not checked.
                let is_checked = survives && (number >= inherited || outcome != Outcome::Aborted);
                if is_checked
                    && (model.live_sets.contains(&set.set) || model.lost.is_empty())
                    && *outcomes.entry(txn).or_insert(outcome) != outcome
                {
                    return Err(format!("{txn:?} has two outcomes"));
                }
                orphans.extend(matches!(command, Command::ResolveOrphan { .. }).then_some(txn));
            }
        }
        Ok(orphans)
    }

    pub(super) fn check_history(&self) -> Result<(), String> {
        let orphans: BTreeSet<u32> =
            self.resolved_orphans()?.iter().filter_map(|txn| self.world.ids.lock().get(txn).copied()).collect();
        if let Some(failure) = self.world.failures.lock().first() {
            return Err(failure.clone());
        }
        let (model, traces) = (self.model.lock(), self.traces.lock());
        let mut checked: Vec<Record> = self.world.history.lock().clone();
        for record in &mut checked {
            let access_trace = &traces[&record.txn];
            let is_checked = |key: &Key| match *key {
                DUPLICATED_KEY => model.lost.is_empty() || !model.stable_sets.is_empty(),
                key => model
                    .repaired
                    .get(&(key as Slot))
                    .is_none_or(|(since, _)| generation(access_trace.version) >= *since),
            };
            record.reads.retain(|key, _| is_checked(key) && !model.lost.contains_key(&access_trace.read_at[key]));
            record.writes.retain(|key, _| is_checked(key));
            let failed_at = access_trace.sets.iter().filter_map(|set| model.lost.get(set)).min();
            if failed_at.is_some_and(|at| record.respond > *at || orphans.contains(&record.txn)) {
                record.result = ClientResult::Unknown;
            }
        }
        let writes = model.repaired.iter().map(|(slot, (_, value))| (usize::from(*slot), *value)).collect();
        checked.iter_mut().for_each(|record| record.invoke += 1);
        checked.iter_mut().for_each(|record| record.respond = record.respond.saturating_add(1));
        checked.push(Record { respond: 0, result: ClientResult::Committed, writes, ..new_record(0, 0) });
        if strictly_serializable(&checked, DUPLICATED_KEY + 1) {
            return Ok(());
        }
        let lines: Vec<String> = checked
            .iter()
            .filter(|record| record.result != ClientResult::Refused)
            .map(|record| format!("{record:?}"))
            .collect();
        Err(format!("the history is not strictly serializable; the checked records were\n{}", lines.join("\n")))
    }
}
