//! Points at which a test can make the process die, as a crash would, a step of an element's life fail or stand still, or a rule be left out.
//!
//! They are compiled into the one binary and do nothing unless armed at start (`quorate start --failpoint NAME=ACTION`). Those that crash stand
//! at the edges that matter for durability: between the steps of a commit, at the gateway and at a participant's leader. Those that fail stand
//! where real causes are rare, so that what operators do about them can be shown. This is global state on purpose: a crash is the process's, and
//! the points lie deep in code that nothing else is handed through to.

use std::collections::{BTreeSet, HashMap};
use std::io::Write as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// Points at which the process dies, `NAME=exit`, or a panic shows a fault of the program, `NAME=panic`.
pub const CRASH_POINTS: &[&str] = &[
    "gateway.after_stage",
    "gateway.before_prepare",
    "gateway.after_first_prepare",
    "gateway.after_prepares",
    "gateway.before_outcomes",
    "element.after_stage",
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

/// Steps of an element that fail once: `NAME=fail`.
pub const FAIL_POINTS: &[&str] = &["element.open", "element.close", "element.destroy"];

/// What stands still, `NAME=hold`: a step of an element until something else is wanted of it, or for ever all that serves sessions and transactions,
/// or a distribution whose end is not recorded yet. With `grid.level`, a new grid is one feature level behind until it is
/// finalized.
pub const PAUSE_POINTS: &[&str] = &["element.close", "instance.serving", "distribution.reached", "grid.level"];

/// Rules of the protocol that are left out, `NAME=break`, to show that a test of the whole would notice. The grid then loses and invents data.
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

/// What an armed point does.
#[derive(Debug)]
enum Action {
    Exit,
    Panic,
    /// Until it has failed.
    Fail(AtomicBool),
    Pause,
    DisableRule,
}

static ARMED: OnceLock<HashMap<String, Action>> = OnceLock::new();

/// Arms points given as `NAME=ACTION`, once in the process's life, before anything runs.
///
/// # Errors
/// Names what is not a point or not an action of it.
pub fn arm(specs: &[String]) -> Result<(), String> {
    let mut actions = HashMap::new();
    for spec in specs {
        let (name, action) = spec.split_once('=').ok_or_else(|| format!("failpoint {spec} is not NAME=ACTION"))?;
        let kinds = [
            ("exit", CRASH_POINTS),
            ("panic", CRASH_POINTS),
            ("panic", JOB_POINTS),
            ("fail", FAIL_POINTS),
            ("hold", PAUSE_POINTS),
            ("break", RULE_POINTS),
        ];
        let can: Vec<&str> = kinds.iter().filter(|(_, points)| points.contains(&name)).map(|(can, _)| *can).collect();
        let action = match action {
            _ if can.is_empty() => {
                let names: BTreeSet<&str> = kinds.iter().flat_map(|(_, points)| *points).copied().collect();
                let names: Vec<&str> = names.into_iter().collect();
                return Err(format!("there is no failpoint {name}; there are {}", names.join(", ")));
            }
            _ if !can.contains(&action) => {
                return Err(format!("failpoint {name} cannot {action}; it can {}", can.join(" or ")));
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

/// Ends the process here, or panics, if the point is armed.
///
/// # Panics
/// If that was wanted.
#[inline]
pub fn hit(name: &'static str) {
    debug_assert!(CRASH_POINTS.contains(&name) || JOB_POINTS.contains(&name), "{name} is listed");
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

/// Whether it is to stand still.
pub fn should_pause(name: &'static str) -> bool {
    debug_assert!(PAUSE_POINTS.contains(&name), "{name} is listed");
    matches!(armed(name), Some(Action::Pause))
}

/// Whether a rule is to be left out.
pub fn is_rule_disabled(name: &'static str) -> bool {
    debug_assert!(RULE_POINTS.contains(&name), "{name} is listed");
    matches!(armed(name), Some(Action::DisableRule))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_failpoints_and_actions_are_reported() {
        let say = |spec: &str| arm(&[spec.to_owned()]).expect_err("it is wrong");
        assert!(say("gateway.nowhere=exit").contains("gateway.nowhere"));
        assert!(say("gateway.before_prepare=sleep").contains("it can exit or panic"));
        assert!(say("element.close=exit").contains("it can fail or hold"));
        assert!(say("element.open=hold").contains("it can fail"));
        assert!(say("gateway.before_prepare").contains("NAME=ACTION"));
    }
}
