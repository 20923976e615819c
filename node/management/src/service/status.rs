//! The output of `dbStatus` and `gridDisplay`: the model, corrected by the [`LiveView`].
//!
//! The model lags by one Raft round. An element on an unreachable instance is shown as `down` at once. The live view
//! only ever makes a status worse. The client does the rendering.

mod damage;
mod health;
mod outage;
mod standby;
mod view;

use std::collections::BTreeMap;

use quorate_proto::admin as pb;

pub(super) use self::outage::{Outage, lost_sets};
pub(super) use self::standby::standby_status;
use self::view::{DatabaseView, ObservedElement};
use super::live::{LiveView, SlotReport};
use crate::commands::Refused;
use crate::model::{Database, DatabaseNumber, Event, Instance, Millis, Model};

/// The warnings about the grid as a whole.
#[must_use]
pub fn warnings(model: &Model, live: &LiveView) -> Vec<String> {
    const DAY: Millis = 86_400_000;
    const EXPIRY_WARNING_PERIOD: Millis = 30 * DAY;
    let mut warnings = Vec::new();
    for (instance, (ends, notes)) in &live.certificates {
        let Some(name) = model.instances.get(instance).map(|instance| instance.full_name()) else { continue };
        let left = ends - live.now_ms;
        let when = if left < 0 { "has expired".to_owned() } else { format!("expires within {} days", left / DAY + 1) };
        let advice = "The grid keeps working, but clients that verify certificates reject an expired one: create a new \
             one with quorate cert instance";
        warnings.extend((left < EXPIRY_WARNING_PERIOD).then(|| format!("The certificate of {name} {when}. {advice}")));
        warnings.extend(notes.iter().map(|note| format!("{name} {note}")));
    }
    let name = |instance| model.instances.get(instance).map(Instance::full_name).unwrap_or_default();
    for (one, other) in
        live.lossy_links.iter().filter(|link| !live.has_lossy_network(link.0) && !live.has_lossy_network(link.1))
    {
        warnings.push(format!(
            "Large packets are lost between {} and {}. Check the MTU and the firewalls on that path",
            name(one),
            name(other)
        ));
    }
    for instance in live.slow_disks.difference(&live.hanging_disks) {
        warnings.push(format!(
            "The disk of {} takes over 100 ms for every fsync. Check the device, and what else uses it",
            name(instance)
        ));
    }
    for instance in live.poor_links.iter().filter(|instance| !live.has_lossy_network(**instance)) {
        warnings.push(format!(
            "The connections of {} to several instances are slow or keep stalling. Check its network and CPU load",
            name(instance)
        ));
    }
    for instance in &live.starved {
        warnings.push(format!(
            "{} keeps stalling for longer than the election timeout. Give it more CPU time, or check for swapping",
            name(instance)
        ));
    }
    for instance in live.bootstrap_alone.iter().filter_map(|number| model.instances.get(number)) {
        warnings.extend((model.instances.len() > 1).then(|| {
            format!(
                "{} could create a second grid alone, because it has bootstrap_k and its management_peers names only \
                 itself. Add the other management instances or remove the bootstrap_ keys, and restart it",
                instance.full_name()
            )
        }));
    }
    warnings.extend(live.mark_warnings.iter().map(|(instance, warning)| format!("{} {warning}", name(instance))));
    if model.management().count() == 1 && model.instances.len() > 1 {
        warnings.push(
            "The grid has only one management instance, and cannot be managed while that is down. Add two more: \
             quorate-admin mgmtStandbyStart HOST"
                .to_owned(),
        );
    }
    if live.levels.values().any(|level| *level > model.level) {
        warnings.push(format!(
            "An upgrade is not finalized, so the grid still works at feature level {}. See the next step: \
             quorate-admin gridUpgrade",
            model.level
        ));
    }
    warnings
}

/// The status of one database. It names no tables.
///
/// # Errors
/// When there is no grid or no such database.
pub fn database_status(model: &Model, name: &str, live: &LiveView) -> Result<pb::DatabaseStatus, Refused> {
    statuses(model, Some(name), live, &BTreeMap::new())?.pop().ok_or_else(|| Refused::NoDatabase(name.to_owned()))
}

/// The status of every database, by name. It names no tables.
///
/// # Errors
/// When there is no grid.
pub fn all_statuses(model: &Model, live: &LiveView) -> Result<Vec<pb::DatabaseStatus>, Refused> {
    statuses(model, None, live, &BTreeMap::new())
}

/// The status of the database with this name, or of all. Fails if there is no grid or no such database.
pub(super) fn statuses(
    model: &Model,
    name: Option<&str>,
    live: &LiveView,
    outages: &BTreeMap<DatabaseNumber, Outage>,
) -> Result<Vec<pb::DatabaseStatus>, Refused> {
    if model.grid.is_none() {
        return Err(Refused::NoGrid);
    }
    let mut databases: Vec<&Database> = match name {
        Some(name) => vec![model.database(name).ok_or_else(|| Refused::NoDatabase(name.to_owned()))?],
        None => model.databases.values().collect(),
    };
    databases.sort_by(|left, right| left.name.cmp(&right.name));
    let status = |database: &Database| DatabaseView { model, live, database }.status(outages.get(&database.number));
    Ok(databases.into_iter().map(status).collect())
}

/// The grid and its instances.
///
/// # Errors
/// When there is no grid.
pub fn grid_display(model: &Model, live: &LiveView) -> Result<pb::GridDisplayReply, Refused> {
    let grid = model.grid.as_ref().ok_or(Refused::NoGrid)?;
    let mut databases: Vec<String> = model.databases.values().map(|database| database.name.clone()).collect();
    databases.sort_unstable();
    let (verdict, next_steps) = health::grid_summary(model, live);
    Ok(pb::GridDisplayReply {
        name: grid.name.clone(),
        uuid: grid.uuid.to_string(),
        k: grid.k,
        created_ms: grid.created_ms,
        as_of_ms: live.now_ms,
        version: model.version,
        sequence: model.sequence,
        instances: model.instances.values().map(|instance| instance_row(model, instance, live)).collect(),
        stale: None,
        databases,
        verdict,
        next_steps,
        warnings: warnings(model, live),
    })
}

/// The `last` newest of the events that are kept; 0: all.
///
/// # Errors
/// When there is no grid.
pub fn grid_events(model: &Model, live: &LiveView, last: u32) -> Result<pb::GridEventsReply, Refused> {
    if model.grid.is_none() {
        return Err(Refused::NoGrid);
    }
    let older = if last == 0 { 0 } else { model.events.len().saturating_sub(last as usize) };
    let event = |event: &Event| pb::Event { sequence: event.sequence, at_ms: event.at_ms, text: event.text.clone() };
    Ok(pb::GridEventsReply {
        as_of_ms: live.now_ms,
        events: model.events.iter().skip(older).map(event).collect(),
        stale: None,
    })
}

/// One instance, for operators.
#[must_use]
pub fn instance_row(model: &Model, instance: &Instance, live: &LiveView) -> pb::Instance {
    let unreachable = live.unreachable.get(&instance.number);
    pb::Instance {
        number: instance.number,
        host: instance.spec.host.clone(),
        name: instance.spec.name.clone(),
        data_space_group: instance.group,
        data: instance.spec.data,
        management: model.manages(instance),
        active: live.active == Some(instance.number),
        up: instance.up && unreachable.is_none(),
        since_ms: match unreachable {
            // The instance is recorded as up, so the recorded time is when it started, not when it was lost.
            Some(unreachable) if instance.up => unreachable.since_ms,
            _ => instance.since_ms,
        },
        sql_address: instance.spec.sql_address.clone(),
        peer_address: instance.spec.peer_address.clone(),
        supervisor: instance.supervisor.clone().unwrap_or_default(),
        message: if instance.message.is_empty() {
            unreachable.map(|unreachable| unreachable.reason.clone()).unwrap_or_default()
        } else {
            instance.message.clone()
        },
    }
}

impl<'a> DatabaseView<'a> {
    fn status(&self, outage: Option<&Outage>) -> pb::DatabaseStatus {
        // Other sets may have failed or returned since the catalog was read.
        let contents = outage.filter(|outage| outage.sets == self.lost_sets()).map(|outage| &outage.contents);
        let observed: Vec<ObservedElement<'a>> =
            self.model.elements_of(self.database.number).map(|element| self.observe(element)).collect();
        let sets = self.sets(&observed);
        let counters = self.counters(&observed);
        let verdict = self.health_summary(&observed, &sets);
        let slots = self.live.slots.get(&self.database.number).map_or(&[][..], Vec::as_slice);
        let shown = |slot: &SlotReport| pb::ReplicationSlot {
            name: slot.name.clone(),
            active: slot.is_active,
            retained_bytes: slot.retained_bytes,
            lost: slot.loss.is_some(),
        };
        pb::DatabaseStatus {
            replication_slots: slots.iter().map(shown).collect(),
            standby: standby_status(self.database, self.live),
            name: self.database.name.clone(),
            as_of_ms: self.live.now_ms,
            sequence: self.model.sequence,
            create: self.create_state(&observed).to_owned(),
            load: self.load_state(&observed, &sets).to_owned(),
            open: self.open_state(&observed).to_owned(),
            wanted: self.database.target.as_str().to_owned(),
            counters: Some(counters),
            settled: self.is_settled(&observed),
            heard_sequence: self.live.acknowledged_sequence,
            health: verdict.health.to_owned(),
            verdict: verdict.text,
            next_steps: verdict
                .next_steps
                .into_iter()
                .chain(self.damage_advice().or_else(|| self.restore_advice(contents)))
                .collect(),
            unavailable_tables: contents.map(|it| it.whole_tables.clone()).unwrap_or_default(),
            partly_unavailable_tables: contents.map(|it| it.hashed_tables.clone()).unwrap_or_default(),
            warnings: contents
                .into_iter()
                .flat_map(|contents| self.table_warnings(contents))
                .chain(contents.and_then(Self::move_warning))
                .chain(contents.and_then(Self::slot_warning))
                .chain(self.database.backups.warnings(self.live.now_ms))
                .chain(self.model.backup_warnings(self.database))
                .chain(standby::warnings(self.model, self.database, self.live))
                .chain(self.epoch_warning())
                .chain(slots.iter().filter_map(SlotReport::warning))
                .chain(self.database.distribution.history.warning(&self.database.name))
                .collect(),
            durability: self.durability(),
            elements: observed.iter().map(|observed| self.row(observed)).collect(),
            replica_sets: sets,
        }
    }
}

#[cfg(test)]
mod tests;
