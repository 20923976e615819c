//! Turns the heartbeat of an instance into commands. A heartbeat without changes needs no log entry.

use quorate_levels::Feature;
use serde::{Deserialize, Serialize};

use crate::commands::durability::Change;
use crate::commands::keys;
use crate::commands::{Command, ElementReport};
use crate::model::durability::Attempt;
use crate::model::{DatabaseNumber, InstanceNumber, Millis, Model};

impl Model {
    /// The change to propose when an instance reports that it uses this key.
    #[must_use]
    pub fn change_for_key(&self, instance: InstanceNumber, key: &str) -> Option<keys::Change> {
        let is_changed = self.instances.contains_key(&instance) && self.keys.current_key(instance) != Some(key);
        (is_changed && self.level >= Feature::CertificateRevocation.level() && !self.refused_keys().contains(key))
            .then(|| keys::Change::Used(instance, key.to_owned()))
    }

    /// The commands that a report requires; none if it contains nothing new.
    #[must_use]
    pub fn commands_for_report(&self, report: &InstanceReport, now: Millis) -> Vec<Command> {
        let Some(instance) = self.instances.get(&report.instance) else { return Vec::new() };
        let mut commands = Vec::new();
        let start = report.start.filter(|_| self.level >= Feature::InstanceReports.level());
        let is_unrecorded = start.is_some() && instance.start.is_none() && report.incarnation == instance.incarnation;
        if !instance.up || report.incarnation > instance.incarnation || is_unrecorded {
            commands.push(Command::InstanceUp {
                instance: report.instance,
                incarnation: report.incarnation,
                start,
                at_ms: now,
            });
        }
        let is_short = report.is_low_on_disk;
        if self.level >= Feature::InstanceReports.level()
            && report.incarnation >= instance.incarnation
            && is_short != instance.is_low_on_disk
        {
            commands.push(Command::InstanceDiskSpace { instance: report.instance, is_short, at_ms: now });
        }
        let elements: Vec<ElementReport> =
            report.elements.iter().filter(|element| self.differs_from(element)).cloned().collect();
        if !elements.is_empty() {
            commands.push(Command::ReportElements {
                instance: report.instance,
                incarnation: report.incarnation,
                elements,
                at_ms: now,
            });
        }
        commands
    }

    /// The command to propose when an instance names this supervisor.
    #[must_use]
    pub fn command_for_supervisor(
        &self,
        instance: InstanceNumber,
        address: Option<&String>,
        now: Millis,
    ) -> Option<Command> {
        let is_changed = self.level >= Feature::InstanceReports.level()
            && self.instances.get(&instance)?.supervisor.as_ref() != address;
        is_changed.then(|| Command::InstanceSupervisor { instance, address: address.cloned(), at_ms: now })
    }

    /// The command that a gateway's epoch attempt requires. `acknowledged` is the newest sequence that all running
    /// instances act on.
    #[must_use]
    pub fn command_for_epoch(
        &self,
        number: DatabaseNumber,
        attempt: Attempt,
        acknowledged: u64,
        now: Millis,
    ) -> Option<Command> {
        let database = self.databases.get(&number).filter(|_| !attempt.succeeded || acknowledged >= attempt.since)?;
        let command =
            Command::Durability { name: database.name.clone(), change: Change::Attempted(attempt), at_ms: now };
        self.phase_after(database, attempt).map(|_| command)
    }
}

/// The report of a data instance to the active manager, sent after each change and as a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceReport {
    /// Sender.
    pub instance: InstanceNumber,
    /// The sender's incarnation.
    pub incarnation: u64,
    /// The random number of that start; released binaries have none.
    #[serde(default)]
    pub start: Option<u64>,
    /// The current status of every element that it knows.
    pub elements: Vec<ElementReport>,
    /// Its disk is down to the reserve.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "is_short_of_room")]
    pub is_low_on_disk: bool,
}
