//! `-wait`: follows a change by asking for the status until every element concerned has reached the wanted state.
//!
//! Each poll is a new request, so the wait survives the loss of the contacted instance or of the active manager. A
//! failed step ends the wait if the goal depends on it, unless it is being retried.

mod watch;

use std::time::Duration;

use quorate_proto::Refused;
use quorate_proto::admin as pb;

use crate::client::{Failure, Grid, Kind};
use crate::printable;
pub(crate) use watch::{JobWatch, Poll, Watch, is_about_database};

/// The timeout of one poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of the refusal that says that there is no such database.
const NO_DATABASE: u32 = 2;

/// The state to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Every element in memory.
    Loaded,
    /// Every element open.
    Open,
    /// No element open.
    Closed,
    /// No element in memory.
    Unloaded,
    /// No record of the database.
    Destroyed,
    /// Nothing of the database is left outside the map on an instance.
    Cleared,
    /// This durability holds, whichever elements are in memory.
    Durability(u32),
}

impl Goal {
    fn is_reached(self, status: &str) -> bool {
        let open = matches!(status, "opening" | "opened" | "closing" | "close failed");
        match self {
            Self::Loaded | Self::Durability(_) => open || matches!(status, "loaded" | "open failed"),
            Self::Open => status == "opened",
            Self::Closed => !open,
            Self::Unloaded => matches!(status, "unloaded" | "uncreated" | "create failed"),
            Self::Destroyed | Self::Cleared => status == "destroyed",
        }
    }

    /// Whether an element with this failure status is stuck until an operator acts.
    fn is_stopped_by(self, status: &str) -> bool {
        match self {
            Self::Loaded => matches!(status, "create failed" | "load failed"),
            Self::Open => matches!(status, "create failed" | "load failed" | "open failed"),
            Self::Closed => status == "close failed",
            Self::Unloaded | Self::Durability(_) => false,
            Self::Destroyed | Self::Cleared => status == "destroy failed",
        }
    }

    /// The name of the database's state at the goal.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Loaded | Self::Durability(_) => "loaded",
            Self::Open => "open",
            Self::Closed => "closed",
            Self::Unloaded => "unloaded",
            Self::Destroyed | Self::Cleared => "destroyed",
        }
    }

    /// Whether the goal still matches the database's desired state.
    fn is_wanted(self, wanted: &str) -> bool {
        match self {
            Self::Loaded | Self::Durability(_) => matches!(wanted, "loaded" | "open"),
            Self::Open => wanted == "open",
            Self::Closed => wanted != "open",
            Self::Unloaded => wanted == "unloaded",
            Self::Destroyed => wanted == "destroyed",
            Self::Cleared => wanted != "destroyed",
        }
    }
}

/// The newest status; `None` if only a stale one is available.
async fn fetch_status(grid: &Grid, database: &str) -> Result<Option<pb::DatabaseStatus>, Failure> {
    let request = pb::DbStatusRequest { database: Some(database.to_owned()) };
    let send = async |mut client: pb::AdminClient<_>| client.db_status(request.clone()).await;
    let reply = grid.call_allowing_stale(POLL_TIMEOUT, |reply: &pb::DbStatusReply| &reply.stale, send).await?;
    if reply.stale.is_some() {
        return Ok(None);
    }
    Ok(reply.databases.into_iter().next())
}

/// Waits until a change is done. `limit` in seconds, 0: none. Progress goes to `progress`, one line a change.
///
/// # Errors
/// When a step fails, another operator changes the desired state, the time limit expires, or no instance responds.
pub async fn until_done(
    grid: &Grid,
    change: &pb::DbChangeReply,
    goal: Goal,
    limit: u64,
    progress: impl FnMut(&str),
) -> Result<(), Failure> {
    let mut steps: Vec<String> = Vec::new();
    let poll = async || {
        let (mut state, mut unanswered) = ("no majority of the management instances answers".to_owned(), None);
        match fetch_status(grid, &change.database).await {
            Ok(Some(status)) if status.sequence >= change.sequence => {
                if check_goal(&status, change, goal)? {
                    return Ok(Poll::Done(()));
                }
                state = describe(&status, goal);
                steps = status.next_steps;
                // The omitted steps apply only after this change is done.
                steps.retain(|step| !step.starts_with("quorate-admin "));
            }
            Ok(_) => {}
            Err(failure @ Failure::Unreachable { .. }) => (state, unanswered) = unreachable(failure, limit),
            // Nothing is left of it, not even its name.
            Err(Failure::Refused(refused)) if goal == Goal::Destroyed && refused.number == NO_DATABASE => {
                return Ok(Poll::Done(()));
            }
            Err(failure) => return Err(failure),
        }
        let look = format!(
            "The change continues in the background. Check its progress: quorate-admin dbStatus {} -all",
            change.database
        );
        let steps = steps.iter().map(|step| format!("Next: {}", printable::text(step))).chain([look]);
        Ok(Poll::Pending { state, hint: steps.collect::<Vec<_>>().join("\n  "), unanswered })
    };
    Watch::new(limit).until(progress, poll).await
}

/// The state and the failure of a poll that reached no instance. A wait with a time limit uses all of it.
fn unreachable(failure: Failure, limit: u64) -> (String, Option<Failure>) {
    ("no instance answers".to_owned(), (limit == 0).then_some(failure))
}

/// Whether the goal is reached.
fn check_goal(status: &pb::DatabaseStatus, change: &pb::DbChangeReply, goal: Goal) -> Result<bool, Failure> {
    if !goal.is_wanted(&status.wanted) {
        return Err(refused(
            format!("Another command has changed the desired state of database {} to {}", status.name, status.wanted),
            String::new(),
        ));
    }
    let durability = status.durability.unwrap_or(pb::Durability { wanted: 1, ..Default::default() });
    if let Goal::Durability(wanted) = goal {
        let hint = format!("See the next steps: quorate-admin dbStatus {}", status.name);
        return match durability {
            pb::Durability { wanted: other, .. } if other != wanted => Err(refused(
                format!("Another command has set database {} to durability {other}", status.name),
                String::new(),
            )),
            pb::Durability { read_only: true, .. } => Err(refused(
                format!(
                    "Database {} is read-only; the new durability takes effect when it is writable again",
                    status.name
                ),
                hint,
            )),
            pb::Durability { changing, .. } => Ok(!changing && status.heard_sequence >= status.sequence),
        };
    }
    let concerned: Vec<&pb::Element> = status
        .elements
        .iter()
        .filter(|element| {
            let here = change
                .instance
                .as_ref()
                .is_none_or(|name| *name == element.host || *name == format!("{}.{}", element.host, element.instance));
            (element.replica_set == 0) == (goal == Goal::Cleared) && here
        })
        .collect();
    if let Some(failed) = concerned.iter().find(|element| goal.is_stopped_by(&element.status) && !element.recovering) {
        return Err(refused(
            format!(
                "Element {} on {}.{} is {}: {}",
                failed.number, failed.host, failed.instance, failed.status, failed.message
            ),
            status.next_steps.first().cloned().unwrap_or_default(),
        ));
    }
    // Every instance must know that the database is open or closed, including those without an element of it.
    let everywhere = !matches!(goal, Goal::Open | Goal::Closed) || status.heard_sequence >= change.sequence;
    let takes_changes = !durability.read_only || goal != Goal::Loaded;
    Ok(everywhere && takes_changes && concerned.iter().all(|element| goal.is_reached(&element.status)))
}

/// With `--json` the grid's texts come as they are, but this goes to the terminal.
fn refused(text: String, hint: String) -> Failure {
    Failure::Refused(Refused { number: 0, text: printable::text(&text).into(), hint: printable::text(&hint).into() })
}

/// `6 of 9 elements loaded (2 loading, 1 down)`.
fn describe(status: &pb::DatabaseStatus, goal: Goal) -> String {
    let mapped: Vec<&str> = status
        .elements
        .iter()
        .filter(|element| (element.replica_set == 0) == (goal == Goal::Cleared))
        .map(|element| element.status.as_str())
        .collect();
    let reached = mapped.iter().filter(|status| goal.is_reached(status)).count();
    let mut others: Vec<&str> = mapped.iter().copied().filter(|status| !goal.is_reached(status)).collect();
    others.sort_unstable();
    let total = mapped.len();
    let counted: Vec<String> =
        others.chunk_by(|left, right| left == right).map(|chunk| format!("{} {}", chunk.len(), chunk[0])).collect();
    let rest = if counted.is_empty() { String::new() } else { format!(" ({})", counted.join(", ")) };
    format!("{reached} of {total} elements {}{rest}", goal.word())
}

/// The progress of the newest request to disconnect a database's sessions.
///
/// # Errors
/// When no instance responds, or there is no such database.
pub async fn disconnect_status(grid: &Grid, database: &str) -> Result<pb::DbDisconnectStatusReply, Failure> {
    let request = pb::DbDisconnectStatusRequest { database: database.to_owned() };
    grid.call(Kind::ReadOnly, POLL_TIMEOUT, async |mut client| client.db_disconnect_status(request.clone()).await).await
}

/// Waits until all sessions that the request covers have ended. `limit` is in seconds; 0 means none.
///
/// # Errors
/// When another request replaces this one, the time limit expires, or no instance responds.
pub async fn until_disconnected(
    grid: &Grid,
    change: &pb::DbChangeReply,
    limit: u64,
    progress: impl FnMut(&str),
) -> Result<(), Failure> {
    let poll = async || {
        let (state, unanswered) = match disconnect_status(grid, &change.database).await {
            Ok(status) if status.sequence > change.sequence => {
                let text = format!("A newer dbDisconnect of database {} has replaced this one", status.database);
                return Err(refused(
                    text,
                    format!("Check its progress: quorate-admin dbDisconnectStatus {}", status.database),
                ));
            }
            Ok(status) if status.sequence == change.sequence && status.overall == "Complete" => {
                return Ok(Poll::Done(()));
            }
            Ok(status) => {
                let waiting = status.instances.iter().filter(|instance| {
                    // The message says why one is not waited for.
                    instance.status == "Disconnecting" && instance.message.is_empty()
                });
                let names: Vec<String> =
                    waiting.map(|instance| format!("{}.{}", instance.host, instance.instance)).collect();
                (format!("still waiting for {}", names.join(", ")), None)
            }
            Err(failure @ Failure::Unreachable { .. }) => unreachable(failure, limit),
            Err(failure) => return Err(failure),
        };
        let hint = format!(
            "The disconnect continues in the background. Check its progress: quorate-admin dbDisconnectStatus {0}; \
             list the remaining sessions: quorate-admin dbStatus {0} -connections",
            change.database
        );
        Ok(Poll::Pending { state, hint, unanswered })
    };
    Watch::new(limit).until(progress, poll).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_an_element_failure_are_escaped() {
        let failed = pb::Element {
            replica_set: 1,
            status: "load failed".to_owned(),
            message: "\x1b[2J".to_owned(),
            ..Default::default()
        };
        let status = pb::DatabaseStatus { wanted: "loaded".to_owned(), elements: vec![failed], ..Default::default() };
        let failure = check_goal(&status, &pb::DbChangeReply::default(), Goal::Loaded).expect_err("it stays so");
        assert!(failure.to_string().ends_with(r"is load failed: \u{1b}[2J"), "{failure}");
    }
}
