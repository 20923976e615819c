//! Begins the rebuilds of dead instances' elements when their time has passed and a disk has the space.
//!
//! The active manager measures that time on its own monotonic clock. So neither a step of a clock nor an outage of the
//! whole grid counts, and a new active manager starts the wait again.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::instance_query;
use super::peer_poll::ManagementState;
use super::port::{Port, PortError};
use crate::commands::topology::Change;
use crate::commands::{Command, Reply};
use crate::model::{ElementNumber, InstanceNumber, Millis, Model};
use crate::planning::planner::rebuild;

/// The pause after no disk had the space, because the check sends requests to all instances.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The pause before a failed rebuild is repeated on the same target.
const RETRY_INTERVAL: Duration = Duration::from_secs(300);

/// The default `disk_reserve`.
const DISK_RESERVE: u64 = 1 << 30;

/// Whether an instance can take a copy of `size` bytes. One that falls to its reserve would block writes.
fn has_space_for(target: &ManagementState, size: u64) -> bool {
    let needed = (size + size / 5).saturating_add(target.disk_reserve.unwrap_or(DISK_RESERVE));
    target.disk_space.is_some_and(|free| needed <= free)
}

/// The state of the active manager's rebuilds. It must be reset when the manager is no longer active.
#[derive(Default)]
pub struct Rebuilder {
    /// When each outage was first seen here. An outage is an instance and its recorded time.
    outages: BTreeMap<(InstanceNumber, Millis), Instant>,
    /// When each recent rebuild of an element on a target was last seen in progress.
    attempts: BTreeMap<(ElementNumber, InstanceNumber), Instant>,
    next_check: Option<Instant>,
}

impl Rebuilder {
    /// Begins at most one rebuild.
    ///
    /// # Errors
    /// If management is unavailable. The next round tries again.
    pub async fn round(&mut self, port: &dyn Port, model: &Model) -> Result<(), PortError> {
        let (now, down) = (Instant::now(), model.instances.values().filter(|instance| !instance.up));
        let outages = down.map(|instance| (instance.number, instance.since_ms));
        self.outages = outages.map(|outage| (outage, self.outages.get(&outage).copied().unwrap_or(now))).collect();
        self.attempts.retain(|(element, _), seen| {
            if model.elements.get(element).is_some_and(|element| model.is_moving(element)) {
                *seen = now;
            }
            now < *seen + RETRY_INTERVAL
        });
        let delay = Duration::from_secs(model.options.rebuild_after.into());
        let overdue: Vec<_> =
            self.outages.iter().filter(|(_, seen)| now >= **seen + delay).map(|(it, _)| it.0).collect();
        if overdue.is_empty() || self.next_check.is_some_and(|next| now < next) {
            return Ok(());
        }
        let mut steps = rebuild::candidates(model, |instance| overdue.contains(&instance));
        // An element that is a candidate again was not rebuilt by the earlier attempt.
        steps.retain(|step| !self.attempts.contains_key(&(step.from[0], step.to[0].instance)));
        if steps.is_empty() {
            return Ok(());
        }
        let polled = port.poll_peers().await?.instances;
        let state_of = |number| polled.iter().find(|instance| instance.number == number)?.state();
        let (mut sizes, mut measured) = (BTreeMap::new(), None);
        for step in steps {
            let database = &model.databases[&model.elements[&step.from[0]].database];
            if measured.replace(database.number) != Some(database.number) {
                let details = instance_query::details(port, model, &database.name).await?;
                let answered = details.elements.iter().filter(|element| !element.reported.is_empty());
                sizes.extend(answered.map(|element| (element.number, element.bytes)));
            }
            let copies = step.members.iter().filter(|member| !model.elements[*member].witness);
            let size = copies.filter_map(|member| sizes.get(member)).max().copied();
            let fits = |target: &ManagementState| size.is_some_and(|size| has_space_for(target, size));
            if state_of(step.to[0].instance).is_some_and(|target| step.to[0].witness || fits(target)) {
                let attempt = (step.from[0], step.to[0].instance);
                let command = Command::Topology { change: Change::Rebuild(step), at_ms: port.now_ms() };
                if matches!(port.propose(command).await??, Reply::Changed { .. }) {
                    self.attempts.insert(attempt, now);
                }
                return Ok(());
            }
        }
        tracing::warn!("a dead instance cannot be rebuilt: no suitable instance is known to have the disk space");
        self.next_check = Some(now + RECHECK_INTERVAL);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_keeps_its_configured_reserve_or_else_the_default() {
        const GIB: u64 = 1 << 30;
        let fits = |free, reserve: Option<u64>| {
            let (disk_space, disk_reserve) = (Some(free * GIB), reserve.map(|reserve| reserve * GIB));
            has_space_for(&ManagementState { disk_space, disk_reserve, ..ManagementState::default() }, 10 * GIB)
        };
        assert!(fits(13, None) && fits(32, Some(20)) && fits(12, Some(0)));
        assert!(!fits(12, None) && !fits(31, Some(20)));
    }
}
