//! Describes the loss of rows before an eviction or revival, and selects the surviving copies for `dbRevive`.
//!
//! Such a request only describes the loss, unless it names exactly those replica sets as confirmed.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join_all, try_join_all};
use quorate_levels::Feature;
use quorate_proto::admin as pb;

use super::admin::{AdminService, loaded};
use super::map_summary::{hosts, plan, slots_of};
use super::messages::{InstanceRequest, InstanceResponse, SurvivingCopy};
use super::port::{LossScope, PortError};
use super::{gaps, instance_query};
use crate::commands::distribution::{Change, DistributionError};
use crate::commands::validation::require_level;
use crate::commands::{Command, Refused, durability};
use crate::model::durability::Phase;
use crate::model::{Database, ElementNumber, Model, ReplicaSet, SetId};

/// The number of polls, and the interval between them, while waiting for the copies during an epoch rollback.
const POLLS_MAX: u32 = 150;

const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);

fn group(database: &Database, set: SetId) -> u64 {
    u64::from(database.number) << 32 | u64::from(set)
}

pub(super) fn is_confirmed(database: &Database, sets: &[SetId], confirmed: &[u64]) -> bool {
    sets.iter().map(|set| group(database, *set)).collect::<BTreeSet<_>>() == confirmed.iter().copied().collect()
}

/// Elements of a goal in progress may have moved there already.
fn affected_slots(database: &Database, set: SetId) -> u32 {
    let wanted = database.distribution.goal.as_ref().map_or(&database.map.slots, |goal| &goal.slots);
    database.map.slots.iter().zip(wanted).map(|(is, will)| u32::from(*is == set || *will == set)).sum()
}

fn loss(model: &Model, database: &Database, lost: &[SetId]) -> pb::Loss {
    let sets = || database.sets.iter().zip(1..).filter(|(set, _)| lost.contains(&set.id));
    let described = sets().map(|(set, number)| {
        let mut failures: Vec<_> =
            model.members(set).filter(|member| !member.status.is_loaded()).map(|member| member.since_ms).collect();
        failures.sort_unstable();
        pb::LostSet {
            number,
            group: group(database, set.id),
            slots: affected_slots(database, set.id),
            instances: hosts(model, set),
            since_ms: failures.get(set.members.len() / 2).copied().unwrap_or(0),
            ..Default::default()
        }
    });
    let members = sets().flat_map(|(set, _)| model.members(set)).map(|member| &model.instances[&member.instance]);
    let silent: BTreeSet<String> = members.filter(|host| !host.up).map(|host| host.full_name()).collect();
    pb::Loss { replica_sets: described.collect(), silent: silent.into_iter().collect(), ..Default::default() }
}

impl AdminService {
    pub(super) async fn loss_by_eviction(&self, model: &Model, database: &Database, evicted: &[SetId]) -> pb::Loss {
        let mut loss = loss(model, database, evicted);
        if let Err(why) = self.count_lost_rows(model, database, evicted, &mut loss).await {
            loss.tables_message = why;
        }
        if let Err(why) = self.add_contents(model, database, evicted, &mut loss).await {
            loss.sequences_message = why;
        }
        loss
    }

    /// Says whether any table has rows in the lost sets, and names the sequences that may repeat values and the
    /// replication slots that end.
    async fn add_contents(
        &self,
        model: &Model,
        database: &Database,
        lost: &[SetId],
        loss: &mut pb::Loss,
    ) -> Result<(), String> {
        let scope = LossScope::of(model, database, lost).ok_or("no replica set is available")?;
        let contents = self.port.contents(database, &scope).await?;
        loss.no_table_has_rows = contents.has_no_tables();
        (loss.unbounded_sequences, loss.replication_slots) = (contents.unbounded_sequences, contents.replication_slots);
        Ok(())
    }

    /// Counts the rows of evicted sets that are available. Hashed tables fill all slots evenly, so an available set
    /// gives an estimate for the others. A table with a home is lost entirely or not at all.
    async fn count_lost_rows(
        &self,
        model: &Model,
        database: &Database,
        evicted: &[SetId],
        loss: &mut pb::Loss,
    ) -> Result<(), String> {
        let working: Vec<SetId> =
            database.sets.iter().filter(|set| model.is_available(set)).map(|set| set.id).collect();
        let holder = working.iter().find(|set| slots_of(database, **set) > 0).ok_or("no replica set is available")?;
        // The recorded map is behind while a distribution is in progress, or being rolled back.
        let owners = self.port.slot_owners(database, *holder).await?;
        let owned = |set: SetId| owners.iter().map(|owner| u32::from(*owner == set)).sum::<u32>();
        for (set, lost) in database.sets.iter().filter(|set| evicted.contains(&set.id)).zip(&mut loss.replica_sets) {
            // After a loss, the stored map may not name the set's replacement yet.
            lost.slots =
                if database.distribution.is_recovering() { lost.slots.max(owned(set.id)) } else { owned(set.id) };
        }
        let mut weights: BTreeMap<SetId, f64> =
            evicted.iter().filter(|set| working.contains(set)).map(|set| (*set, 1.0)).collect();
        let unseen = loss.replica_sets.iter().map(|set| set.slots).sum::<u32>()
            - weights.keys().map(|set| owned(*set)).sum::<u32>();
        if unseen > 0 {
            let samples = working.iter().filter(|set| owned(**set) > 0);
            let sample =
                samples.min_by_key(|set| !evicted.contains(set)).ok_or("no replica set with rows is available")?;
            *weights.entry(*sample).or_default() += f64::from(unseen) / f64::from(owned(*sample));
        }
        let counted = try_join_all(weights.keys().map(|set| self.port.count_rows(database, *set))).await?;
        let mut tables: BTreeMap<String, pb::TableRows> = BTreeMap::new();
        let is_kept = |owner: &SetId| !evicted.contains(owner) && database.sets.iter().any(|set| set.id == *owner);
        for (of_set, (set, weight)) in counted.into_iter().zip(&weights) {
            for table in of_set {
                if let Some(slot) = table.home_slot {
                    let owner = owners.get(slot as usize);
                    if owner == Some(set) && evicted.contains(set) {
                        tables.insert(table.table.clone(), table);
                    } else if !owner.is_some_and(is_kept) {
                        tables.entry(table.table.clone()).or_insert(pb::TableRows { rows: 0, at_least: true, ..table });
                    }
                    continue;
                }
                let sum = tables.entry(table.table.clone()).or_insert(pb::TableRows { rows: 0, ..table.clone() });
                sum.rows += (table.rows as f64 * weight).round() as u64;
                sum.at_least |= table.at_least;
            }
        }
        // A table with few distribution values, or without a key, can lie wholly in a set that was not counted.
        tables
            .values_mut()
            .for_each(|table| table.at_least |= unseen > 0 && table.rows == 0 && table.home_slot.is_none());
        loss.tables = tables.into_values().collect();
        Ok(())
    }

    pub(super) async fn revive(&self, request: &pb::DbReviveRequest) -> Result<pb::DbDistributeReply, PortError> {
        let _one_at_a_time = self.stop_lock.lock().await;
        let (name, (model, _)) = (&request.database, self.current_model().await?);
        require_level("dbRevive", Feature::ReplicaSetLoss.level(), model.level)?;
        let database = loaded(&model, name)?;
        if model.can_roll_back_to_epoch(database) {
            return self.epoch_rollback(&model, database, &request.confirmed).await;
        }
        let named = request.only.iter().map(|number| database.set_by_number(*number).map(|set| set.id));
        let named = named.collect::<Result<Vec<_>, _>>().map_err(Refused::from)?;
        let chosen = database.sets.iter().filter(|set| named.is_empty() || named.contains(&set.id));
        let sets: Vec<&ReplicaSet> = chosen.filter(|set| model.has_lost_majority(set)).collect();
        match (&sets[..], database.distribution.is_recovering()) {
            // Repeating the command follows the recovery that it started.
            ([], true) => return Ok(self.distribution_reply(&model, name)?),
            ([], false) => return Err(Refused::from(DistributionError::NothingLost(name.clone())).into()),
            _ => {}
        }
        let lost: Vec<SetId> = sets.iter().map(|set| set.id).collect();
        let surviving = self.surviving_copies(&model, database, &lost).await;
        let survivors = sets.iter().map(|set| survivor(&model, database, set, &surviving, request.force));
        let survivors = survivors.collect::<Result<Vec<_>, _>>().map_err(Refused::from)?;
        let change = Change::Revive(survivors.iter().map(|copy| (copy.element, copy.until_ms)).collect());
        let mut after = model.clone();
        after.apply(&Command::Distribute { name: name.clone(), change: change.clone(), at_ms: 0 })?;
        let (plan, mut loss) = (plan(&model, &after, name)?, loss(&model, database, &lost));
        for (set, copy) in loss.replica_sets.iter_mut().zip(&survivors) {
            set.survivor = model.instances[&model.elements[&copy.element].instance].full_name();
            set.complete_ms = copy.undecided_ms.unwrap_or(copy.until_ms);
            let gaps = gaps::find(database, model.elements[&copy.element].set, copy, &surviving);
            (set.gaps, set.table_gaps) = (gaps.texts, gaps.tables);
        }
        if !is_confirmed(database, &lost, &request.confirmed) {
            if self.add_contents(&model, database, &lost, &mut loss).await.is_err() {
                // No bound can be read, so all sequences that the copies know are at risk.
                let names = BTreeSet::from_iter(survivors.iter().flat_map(|copy| &copy.sequences));
                loss.unbounded_sequences = names.into_iter().cloned().collect();
                let names = BTreeSet::from_iter(survivors.iter().flat_map(|copy| &copy.replication_slots));
                loss.replication_slots = names.into_iter().cloned().collect();
            }
            return Ok(pb::DbDistributeReply { plan, loss: Some(loss), ..self.distribution_reply(&model, name)? });
        }
        self.control_distribution(name, change).await?;
        let said = |set: &pb::LostSet| format!("Replica set {} revived from {}", set.number, set.survivor);
        let messages = loss.replica_sets.iter().map(said).collect();
        Ok(pb::DbDistributeReply { messages, plan, ..self.distribution_reply(&*self.port.read().await?, name)? })
    }

    /// After a power loss at durability 0, no set is revived alone. Returns once the sets are bootstrapped again, or
    /// after a timeout.
    async fn epoch_rollback(
        &self,
        model: &Model,
        database: &Database,
        confirmed: &[u64],
    ) -> Result<pb::DbDistributeReply, PortError> {
        let name = &database.name;
        let is_lost = |set: &&ReplicaSet| model.has_lost_majority(set);
        let has_copy = |set| model.copies(set).any(|copy| model.instances[&copy.instance].up && copy.created);
        if let Some((_, number)) = database.sets.iter().zip(1..).find(|(set, _)| is_lost(set) && !has_copy(set)) {
            return Err(Refused::from(DistributionError::NoSurvivor(
                name.clone(),
                number,
                "none is running".to_owned(),
            ))
            .into());
        }
        let lost = Vec::from_iter(database.sets.iter().filter(is_lost).map(|set| set.id));
        if !is_confirmed(database, &lost, confirmed) {
            let loss = pb::Loss { goes_back: true, ..loss(model, database, &lost) };
            return Ok(pb::DbDistributeReply { loss: Some(loss), ..self.distribution_reply(model, name)? });
        }
        let change = durability::Change::ForceRollback;
        self.port.propose(Command::Durability { name: name.clone(), change, at_ms: self.port.now_ms() }).await??;
        for _ in 0..POLLS_MAX {
            let model = self.port.read().await?;
            let durability = &model.existing_database(name)?.durability;
            if durability.phase != Phase::RollingBack {
                let epoch =
                    durability.last_rollback.as_ref().map(|epoch| format!("are rolled back to epoch {}", epoch.number));
                let done = epoch.unwrap_or("are revived as they are: they have no epoch in common".to_owned());
                return Ok(pb::DbDistributeReply {
                    messages: vec![format!("All replica sets {done}")],
                    ..self.distribution_reply(&model, name)?
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(PortError::Unknown(
            "not all copies have reported their state yet; the recovery continues automatically".to_owned(),
        ))
    }

    /// The state of all loaded and reachable copies of a database.
    async fn surviving_copies(
        &self,
        model: &Model,
        database: &Database,
        lost: &[SetId],
    ) -> BTreeMap<ElementNumber, SurvivingCopy> {
        let hosts = model.instances.values().filter(|host| model.is_in_map(database.number, host.number));
        let request = InstanceRequest::SurvivingCopies { database: database.number, lost: lost.to_vec() };
        let responses = join_all(hosts.map(|host| instance_query::query(&*self.port, host, request.clone()))).await;
        let reported = responses.into_iter().filter_map(|response| match response {
            Ok(InstanceResponse::SurvivingCopies(surviving)) => Some(surviving),
            _ => None,
        });
        reported.flatten().map(|copy| (copy.element, copy)).collect()
    }
}

/// The copy with the highest last log id, unless it is too far behind.
fn survivor(
    model: &Model,
    database: &Database,
    set: &ReplicaSet,
    surviving: &BTreeMap<ElementNumber, SurvivingCopy>,
    force: bool,
) -> Result<SurvivingCopy, DistributionError> {
    let refuse = |why: String| {
        DistributionError::NoSurvivor(database.name.clone(), database.number_of(set.id).unwrap_or(0), why)
    };
    let name = |copy: ElementNumber| model.instances[&model.elements[&copy].instance].full_name();
    // A running copy may be the best one, so it is not skipped just for being slow.
    let runs = |copy: &&crate::model::Element| model.instances[&copy.instance].up && !copy.status.is_failed();
    if let Some(slow) = model.copies(set).filter(runs).find(|copy| !surviving.contains_key(&copy.number)) {
        return Err(refuse(format!(
            "the copy on {} has not reported its state; repeat the command",
            name(slow.number)
        )));
    }
    let copies = model.copies(set).filter_map(|copy| surviving.get(&copy.number)).filter(|copy| copy.last.1 > 0);
    let best = copies.max_by_key(|copy| copy.last).ok_or_else(|| refuse("no copy with data is loaded".into()))?;
    let others =
        surviving.values().filter(|other| model.elements.get(&other.element).is_some_and(|other| other.set != set.id));
    let forgotten = others.map(|other| other.forgotten_ms).max();
    if !force && best.undecided_ms.is_some() && best.undecided_ms <= forgotten {
        return Err(refuse(format!(
            "the copy on {} lags by more than outcome_retention, and would roll back its part of committed \
             transactions; use -force to accept that",
            name(best.element)
        )));
    }
    Ok(best.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{instance_down, loaded};

    #[test]
    fn the_survivor_has_the_highest_term_then_index_and_is_not_too_far_behind() {
        let mut model = loaded(5, 5, Some(2));
        (3..=5).for_each(|instance| instance_down(&mut model, instance));
        let database = &model.databases[&1];
        let choose = |copies: &[SurvivingCopy], force| {
            let surviving = copies.iter().map(|copy| (copy.element, copy.clone())).collect();
            survivor(&model, database, &database.sets[0], &surviving, force)
                .map(|copy| copy.element)
                .map_err(|why| why.to_string())
        };
        let copy = |element, last| SurvivingCopy { element, last, undecided_ms: Some(50), ..SurvivingCopy::default() };
        assert_eq!(choose(&[copy(1, (3, 900)), copy(2, (4, 800))], false), Ok(2));
        assert!(choose(&[copy(1, (3, 900))], false).unwrap_err().contains("host2.instance1 has not reported"));
        let behind = |forgotten_ms| {
            [copy(1, (3, 9)), copy(2, (3, 8)), SurvivingCopy { element: 6, forgotten_ms, ..SurvivingCopy::default() }]
        };
        assert_eq!(choose(&behind(49), false), Ok(1));
        assert!(choose(&behind(50), false).unwrap_err().contains("outcome_retention"));
        assert_eq!(choose(&behind(50), true), Ok(1));
    }
}
