//! The state, the lag and the warnings of a standby database.

use quorate_proto::admin as pb;

use crate::model::standby::Phase;
use crate::model::{Database, Model};
use crate::service::live::LiveView;

/// A standby that is further behind causes a warning.
const LAG_WARNING_MS: u64 = 60_000;

/// `None` for a primary.
pub(in crate::service) fn standby_status(database: &Database, live: &LiveView) -> Option<pb::Standby> {
    let standby = database.backups.standby.as_ref()?;
    let report = live.standbys.get(&database.number).unwrap_or(&standby.report);
    let state = match standby.phase {
        Phase::Following if database.backups.incomplete().is_some() => "copying",
        Phase::Following if report.is_stopped => "stopped",
        Phase::Following => "following",
        Phase::Promoting { .. } | Phase::Resuming => "promoting",
        Phase::Demoting => "demoting",
        Phase::Superseded => "superseded",
        Phase::Rejoining => "rejoining",
    };
    let follows = matches!(standby.phase, Phase::Following | Phase::Promoting { .. }) && report.current_ms != 0;
    let shipping = database.backups.writer(&standby.request.location.location).filter(|_| state == "demoting");
    Some(pb::Standby {
        state: state.to_owned(),
        location: standby.request.location.location.clone(),
        applied_ms: report.applied_ms,
        lag_ms: follows.then(|| u64::try_from(live.now_ms - report.current_ms).unwrap_or(0)),
        message: shipping.map_or(&report.error, |job| &job.failure).clone().unwrap_or_default(),
    })
}

pub(super) fn warnings(model: &Model, database: &Database, live: &LiveView) -> Vec<String> {
    let (Some(status), Some(standby)) = (standby_status(database, live), &database.backups.standby) else {
        return Vec::new();
    };
    let (name, message) = (&database.name, &status.message);
    let cause = if message.is_empty() { "its primary may be down, or its backup stopped" } else { message };
    let of_state = match (status.state.as_str(), status.lag_ms) {
        ("stopped", _) => Some(format!("the standby has stopped: {message}")),
        ("superseded", _) => Some(format!(
            "the database is read-only, because a standby was promoted in its place; to export the rows that it \
             never shipped and follow the new primary, run quorate-admin dbStandby {name} -rejoin DIRECTORY"
        )),
        (_, Some(lag)) if lag >= LAG_WARNING_MS => Some(format!("the standby is {} s behind: {cause}", lag / 1000)),
        _ => None,
    };
    let of_access = match (standby.primary.is_secured, model.roles.seed.is_some()) {
        (true, false) => Some("the primary requires passwords and this grid does not; run quorate-admin gridSecure"),
        (true, true) if !standby.primary.has_passwords => {
            Some("the primary's backup has no passwords; start it again with -keyFile or -withPasswords")
        }
        _ => None,
    };
    of_state.into_iter().chain(of_access.map(str::to_owned)).collect()
}
