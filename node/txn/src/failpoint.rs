//! Failpoints: points where a test can crash the process, fail or pause a step, or disable a protocol rule.
//!
//! They are compiled into the binary and do nothing unless armed at start (`quorate start --failpoint NAME=ACTION`).
//! Crash points lie between the steps of a commit, at the gateway and at a participant's leader. The points in
//! `FAIL_POINTS` simulate rare errors, so that the operator's remedies can be tested. The state is global because a
//! crash affects the whole process, and because the points lie deep in code that receives no context.

use std::collections::{BTreeSet, HashMap};
use std::io::Write as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// Points at which the process dies (`NAME=exit`) or panics (`NAME=panic`).
pub const CRASH_POINTS: &[&str] = &[
    "gateway.after_stage",
    "gateway.before_prepare",
    "gateway.after_first_prepare",
    "gateway.after_prepares",
    "gateway.before_outcomes",
    "element.after_stage",
    "element.after_ingest",
    "element.while_installing",
    "element.before_prepare",
    "element.after_prepare",
    "element.before_outcome",
    "element.after_outcome",
    "element.while_creating",
    "element.while_destroying",
    "bootstrap.after_step",
];

/// Jobs of the active manager that panic in every attempt: `NAME=panic`.
pub const JOB_POINTS: &[&str] = &["job.backup", "job.distribution"];

/// Steps of a standby's change of role, after which the active manager dies: `NAME=exit`.
pub const STANDBY_POINTS: &[&str] = &[
    "standby.copied",
    "standby.fenced",
    "standby.shipped",
    "standby.demoted",
    "standby.claimed",
    "standby.promoted",
    "standby.rejoined",
];

/// Steps of an element that fail once: `NAME=fail`. With `element.hash`, it reports a wrong hash of its rows.
/// With `element.hashed_row`, every hash has another value for the rows that contain `DIFFERING_VALUE`.
pub const FAIL_POINTS: &[&str] =
    &["element.open", "element.close", "element.destroy", "element.hash", "element.hashed_row"];

/// Marks the rows in which a copy with `element.hashed_row=fail` seems to differ from the others.
const DIFFERING_VALUE: &[u8] = b"this row differs";

/// Points that pause (`NAME=hold`). `element.close` pauses the closing of an element until its desired state changes.
/// `instance.serving` pauses all serving of sessions and transactions. `distribution.reached` pauses a distribution
/// just before its end is recorded. With `grid.level`, a new grid stays one feature level behind until it is finalized.
/// `element.hashing` pauses each hash of an element's rows after its first MiB.
pub const PAUSE_POINTS: &[&str] =
    &["element.close", "element.hashing", "instance.serving", "distribution.reached", "grid.level"];

/// Protocol rules that can be disabled (`NAME=break`), to show that an end-to-end test would notice. The grid can then
/// lose writes and return wrong data.
pub const RULE_POINTS: &[&str] = &[
    "rule.read_validation",
    "rule.read_locks",
    "rule.proof",
    "rule.fsync",
    "rule.horizon",
    "rule.all_prepare",
    "rule.read_again",
    "rule.view",
    "rule.newer",
    "rule.explicit_locks",
];

#[derive(Debug)]
enum Action {
    Exit,
    Panic,
    /// True until the step has failed once.
    Fail(AtomicBool),
    Pause,
    DisableRule,
}

static ARMED: OnceLock<HashMap<String, Action>> = OnceLock::new();

/// Arms the points given as `NAME=ACTION`. Must be called at most once, before anything runs.
///
/// # Errors
/// A message that names the unknown point or the unsupported action.
pub fn arm(specs: &[String]) -> Result<(), String> {
    let mut actions = HashMap::new();
    for spec in specs {
        let (name, action) = spec.split_once('=').ok_or_else(|| format!("failpoint {spec} is not NAME=ACTION"))?;
        let kinds = [
            ("exit", CRASH_POINTS),
            ("panic", CRASH_POINTS),
            ("panic", JOB_POINTS),
            ("exit", STANDBY_POINTS),
            ("fail", FAIL_POINTS),
            ("hold", PAUSE_POINTS),
            ("break", RULE_POINTS),
        ];
        let supported: Vec<&str> =
            kinds.iter().filter(|(_, points)| points.contains(&name)).map(|(supported, _)| *supported).collect();
        let action = match action {
            _ if supported.is_empty() => {
                let names: BTreeSet<&str> = kinds.iter().flat_map(|(_, points)| *points).copied().collect();
                let names: Vec<&str> = names.into_iter().collect();
                return Err(format!("there is no failpoint {name}; there are {}", names.join(", ")));
            }
            _ if !supported.contains(&action) => {
                return Err(format!("failpoint {name} cannot {action}; it can {}", supported.join(" or ")));
            }
            "exit" => Action::Exit,
            "panic" => Action::Panic,
            "fail" => Action::Fail(AtomicBool::new(true)),
            "break" => {
                tracing::warn!("failpoint {name}: this instance breaks the promises of transactions on purpose");
                Action::DisableRule
            }
            _ => Action::Pause,
        };
        actions.insert(name.to_owned(), action);
    }
    if actions.is_empty() {
        return Ok(());
    }
    ARMED.set(actions).map_err(|_| "failpoints are armed once".to_owned())
}

fn armed(name: &str) -> Option<&'static Action> {
    ARMED.get()?.get(name)
}

/// Ends the process or panics, if the point is armed.
///
/// # Panics
/// If the point's action is `panic`.
#[inline]
pub fn hit(name: &'static str) {
    debug_assert!(
        [CRASH_POINTS, JOB_POINTS, STANDBY_POINTS].iter().any(|points| points.contains(&name)),
        "{name} is listed"
    );
    match armed(name) {
        Some(Action::Exit) => {
            drop(writeln!(std::io::stderr(), "quorate: failpoint {name}"));
            std::process::abort();
        }
        Some(Action::Panic) => panic!("failpoint {name}"),
        Some(Action::Fail(_) | Action::Pause | Action::DisableRule) | None => {}
    }
}

/// Whether a step is to fail this time.
pub fn should_fail(name: &'static str) -> bool {
    debug_assert!(FAIL_POINTS.contains(&name), "{name} is listed");
    matches!(armed(name), Some(Action::Fail(left)) if left.swap(false, Ordering::Relaxed))
}

/// Whether the hash of this stored row is to be wrong. Unlike other failures, this one repeats.
pub(crate) fn should_misread(row: &[u8]) -> bool {
    armed("element.hashed_row").is_some() && row.windows(DIFFERING_VALUE.len()).any(|part| part == DIFFERING_VALUE)
}

/// Whether a step is to pause.
pub fn should_pause(name: &'static str) -> bool {
    debug_assert!(PAUSE_POINTS.contains(&name), "{name} is listed");
    matches!(armed(name), Some(Action::Pause))
}

/// Whether a rule is disabled.
pub fn is_rule_disabled(name: &'static str) -> bool {
    debug_assert!(RULE_POINTS.contains(&name), "{name} is listed");
    matches!(armed(name), Some(Action::DisableRule))
}

/// Whether to check invariants that are too costly for production. True in the simulation of the whole grid, unless a
/// rule is disabled: a test that disables a rule must detect the resulting anomaly, not a failed invariant check.
pub fn should_check_invariants() -> bool {
    quorate_platform::is_simulated() && !RULE_POINTS.iter().copied().any(is_rule_disabled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_failpoints_and_actions_are_reported() {
        let error_of = |spec: &str| arm(&[spec.to_owned()]).expect_err("it is wrong");
        assert!(error_of("gateway.nowhere=exit").contains("gateway.nowhere"));
        assert!(error_of("gateway.before_prepare=sleep").contains("it can exit or panic"));
        assert!(error_of("element.close=exit").contains("it can fail or hold"));
        assert!(error_of("element.open=hold").contains("it can fail"));
        assert!(error_of("gateway.before_prepare").contains("NAME=ACTION"));
    }
}
