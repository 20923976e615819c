//! What the reports of instances say beyond the model: who leads, what is being loaded, whose disk hangs. The active manager and the console see it alike.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use quorate_management::service::{LiveView, Unreachable};
use quorate_management::{ElementNumber, InstanceNumber, Model, Status};
use tokio::time::Instant;

use super::agent::Report;
use super::group::now_ms;

/// An instance that has said nothing for so long is down, although its connection stands.
pub const SILENCE_MAX: Duration = Duration::from_millis(1500);

/// What an instance said last.
pub struct Heard {
    /// When.
    pub at: Instant,
    /// What.
    pub report: Report,
}

/// Without who is active, and without feature levels.
pub fn view(
    model: &Model,
    heard: &HashMap<InstanceNumber, Heard>,
    unreachable: BTreeMap<InstanceNumber, Unreachable>,
) -> LiveView {
    let mut leaders = BTreeMap::new();
    for (_, heard) in heard.iter().filter(|(instance, _)| !unreachable.contains_key(instance)) {
        for (database, set, element) in &heard.report.leading {
            // Two may claim a set around a change of leaders; the one that was heard last is right more often.
            let newer = leaders.get(&(*database, *set)).is_none_or(|(at, _)| *at < heard.at);
            if newer {
                leaders.insert((*database, *set), (heard.at, *element));
            }
        }
    }
    let leaders: BTreeMap<_, ElementNumber> = leaders.into_iter().map(|(key, (_, element))| (key, element)).collect();
    let reports = heard.values().flat_map(|heard| &heard.report.elements.elements);
    let loading = reports.filter(|element| element.status == Status::Loading && !element.message.is_empty());
    let notes = loading.map(|element| (element.element, element.message.clone())).collect();
    let mut sessions: BTreeMap<String, u32> = BTreeMap::new();
    for (database, count) in heard
        .iter()
        .filter(|(instance, heard)| !unreachable.contains_key(instance) && heard.at.elapsed() < SILENCE_MAX)
        .flat_map(|(_, heard)| &heard.report.sessions)
    {
        *sessions.entry(database.clone()).or_default() += count;
    }
    let up = model.instances.values().filter(|instance| instance.up && !unreachable.contains_key(&instance.number));
    let heard_sequence =
        up.map(|instance| heard.get(&instance.number).map_or(0, |heard| heard.report.known_sequence)).min();
    let recent = || heard.iter().filter(|(_, heard)| heard.at.elapsed() < SILENCE_MAX);
    LiveView {
        lossy_links: recent()
            .flat_map(|(own, heard)| heard.report.lossy_peers.iter().map(move |peer| (*own.min(peer), *own.max(peer))))
            .collect(),
        slow_disks: recent().filter(|(_, heard)| heard.report.is_disk_slow).map(|(instance, _)| *instance).collect(),
        poor_links: recent().filter(|(_, heard)| heard.report.has_poor_links).map(|(instance, _)| *instance).collect(),
        starved: recent().filter(|(_, heard)| heard.report.is_starved).map(|(instance, _)| *instance).collect(),
        bootstrap_alone: heard
            .iter()
            .filter(|(_, heard)| heard.report.bootstraps_alone)
            .map(|(instance, _)| *instance)
            .collect(),
        mark_warnings: recent()
            .filter_map(|(instance, heard)| Some((*instance, heard.report.mark_warning.clone()?)))
            .collect(),
        now_ms: now_ms(),
        active: None,
        unreachable,
        leaders,
        notes,
        sessions,
        heard_sequence: heard_sequence.unwrap_or(0),
        levels: BTreeMap::new(),
        certificates: heard
            .iter()
            .filter_map(|(instance, heard)| {
                Some((*instance, (heard.report.certificate_ends_ms?, heard.report.certificate_notes.clone())))
            })
            .collect(),
        failed_epochs: heard
            .iter()
            .flat_map(|(instance, heard)| heard.report.attempts.iter().map(move |attempt| (instance, attempt)))
            .filter_map(|(instance, (database, attempt))| (!attempt.is_made).then_some((*database, *instance)))
            .collect(),
        slots: heard
            .values()
            .filter(|heard| heard.at.elapsed() < SILENCE_MAX)
            .flat_map(|heard| heard.report.slots.clone())
            .collect(),
        outrun: heard
            .values()
            .filter(|heard| heard.at.elapsed() < SILENCE_MAX)
            .flat_map(|heard| heard.report.outrun.clone())
            .collect(),
        hanging_disks: recent().filter(|(_, heard)| heard.report.disk_hangs).map(|(instance, _)| *instance).collect(),
    }
}
