//! Summarizes the parts of the instances' reports that the model lacks, such as leaders, load progress and hung disks.
//! The active manager and the console share this view.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use quorate_management::service::{LiveView, Unreachable};
use quorate_management::{ElementNumber, InstanceNumber, Model, Status};
use tokio::time::Instant;

use super::agent::Report;
use super::group::now_ms;

/// An instance that has not reported for this long is down, even if it is connected.
pub const REPORT_TIMEOUT: Duration = Duration::from_millis(1500);

/// An instance's last report.
pub struct ReceivedReport {
    /// The time of its arrival.
    pub at: Instant,
    /// Its content.
    pub report: Report,
}

/// Builds the view, except for the active manager and the feature levels.
pub fn live_view(
    model: &Model,
    received: &HashMap<InstanceNumber, ReceivedReport>,
    unreachable: BTreeMap<InstanceNumber, Unreachable>,
) -> LiveView {
    let mut leaders = BTreeMap::new();
    for (_, received) in received.iter().filter(|(instance, _)| !unreachable.contains_key(instance)) {
        for (database, set, element) in &received.report.leading {
            // Two elements may claim a set during a leader change. The later report is more often right.
            let newer = leaders.get(&(*database, *set)).is_none_or(|(at, _)| *at < received.at);
            if newer {
                leaders.insert((*database, *set), (received.at, *element));
            }
        }
    }
    let leaders: BTreeMap<_, ElementNumber> = leaders.into_iter().map(|(key, (_, element))| (key, element)).collect();
    let reports = received.values().flat_map(|received| &received.report.elements.elements);
    let loading = reports.filter(|element| element.status == Status::Loading && !element.message.is_empty());
    let notes = loading.map(|element| (element.element, element.message.clone())).collect();
    let mut sessions: BTreeMap<String, u32> = BTreeMap::new();
    for (database, count) in received
        .iter()
        .filter(|(instance, received)| !unreachable.contains_key(instance) && received.at.elapsed() < REPORT_TIMEOUT)
        .flat_map(|(_, received)| &received.report.sessions)
    {
        *sessions.entry(database.clone()).or_default() += count;
    }
    let up = model.instances.values().filter(|instance| instance.up && !unreachable.contains_key(&instance.number));
    let acknowledged_sequence =
        up.map(|instance| received.get(&instance.number).map_or(0, |received| received.report.known_sequence)).min();
    let recent = || received.iter().filter(|(_, received)| received.at.elapsed() < REPORT_TIMEOUT);
    LiveView {
        lossy_links: recent()
            .flat_map(|(own, received)| {
                received.report.lossy_peers.iter().map(move |peer| (*own.min(peer), *own.max(peer)))
            })
            .collect(),
        slow_disks: recent()
            .filter(|(_, received)| received.report.is_disk_slow)
            .map(|(instance, _)| *instance)
            .collect(),
        poor_links: recent()
            .filter(|(_, received)| received.report.has_poor_links)
            .map(|(instance, _)| *instance)
            .collect(),
        starved: recent().filter(|(_, received)| received.report.is_starved).map(|(instance, _)| *instance).collect(),
        bootstrap_alone: received
            .iter()
            .filter(|(_, received)| received.report.bootstraps_alone)
            .map(|(instance, _)| *instance)
            .collect(),
        mark_warnings: recent()
            .filter_map(|(instance, received)| Some((*instance, received.report.mark_warning.clone()?)))
            .collect(),
        now_ms: now_ms(),
        active: None,
        unreachable,
        leaders,
        notes,
        sessions,
        acknowledged_sequence: acknowledged_sequence.unwrap_or(0),
        levels: BTreeMap::new(),
        certificates: received
            .iter()
            .filter_map(|(instance, received)| {
                Some((*instance, (received.report.certificate_ends_ms?, received.report.certificate_notes.clone())))
            })
            .collect(),
        failed_epochs: received
            .iter()
            .flat_map(|(instance, received)| {
                received.report.epoch_attempts.iter().map(move |attempt| (instance, attempt))
            })
            .filter_map(|(instance, (database, attempt))| (!attempt.succeeded).then_some((*database, *instance)))
            .collect(),
        slots: received
            .values()
            .filter(|received| received.at.elapsed() < REPORT_TIMEOUT)
            .flat_map(|received| received.report.slots.clone())
            .collect(),
        standbys: recent().flat_map(|(_, received)| received.report.standbys.clone()).collect(),
        behind_logs: recent()
            .flat_map(|(instance, received)| received.report.behind_witness.iter().map(move |copy| (*copy, *instance)))
            .collect(),
        hanging_disks: recent()
            .filter(|(_, received)| received.report.disk_hangs)
            .map(|(instance, _)| *instance)
            .collect(),
    }
}
