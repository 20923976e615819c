//! The output of `mgmtStatus` and `mgmtExamine`: a [`PeerPoll`] as rows, a summary, and the commands that repair
//! management.
//!
//! The commands can be pasted into a shell, and lead to a group whose members are all up. None starts a process on
//! another machine; a comment says so where that is the better remedy.

use quorate_levels::Feature;
use quorate_proto::admin as pb;

use super::peer_poll::{PeerPoll, PollResponse, PolledInstance};
use crate::model::Millis;
use crate::model::managers::{MANAGERS_MAX, Stage, manager_count_warning};

const STANDBY_DOWN: &str = "Active management instance is up, but standby is down";

/// The reply to both commands.
#[must_use]
pub fn examine(poll: &PeerPoll, now: Millis) -> pb::MgmtStatusReply {
    let mut managers: Vec<pb::Manager> = poll.managers().map(|manager| row(poll, manager)).collect();
    managers.sort_by_key(|manager| !manager.deciding);
    let mut advice = Advice { poll, headline: Vec::new(), commands: Vec::new() };
    match (poll.active(), poll.evidence_of_majority()) {
        (Some(active), _) => advice.with_active_manager(active),
        (None, Some(sign)) => advice.without_active_manager(&sign),
        (None, None) => advice.without_majority(),
    }
    pb::MgmtStatusReply {
        as_of_ms: now,
        era: poll.position.generation.to_string(),
        managers,
        managed: poll.active().is_some(),
        headline: advice.headline,
        commands: advice.commands,
    }
}

/// An instance's actual role in Raft, and the role that its desired state assigns.
fn roles(poll: &PeerPoll, manager: &PolledInstance) -> (&'static str, &'static str) {
    let Some(state) = manager.state() else { return ("Unknown", "Unknown") };
    let (actual, assigned_role) = match poll.member(manager) {
        Some(member) if member.is_leader => ("Active", "Active"),
        Some(member) if member.voter_sets.iter().any(|voters| voters.contains(&manager.number)) => {
            ("Standby", "Standby")
        }
        Some(_) => ("Learner", "Standby"),
        None => ("None", "Standby"),
    };
    (actual, if state.is_manager { assigned_role } else { "None" })
}

fn row(poll: &PeerPoll, manager: &PolledInstance) -> pb::Manager {
    let ((host, instance), (replication_role, role)) = (manager.names(), roles(poll, manager));
    let member = poll.member(manager);
    let furthest = poll.managers().filter_map(|other| Some(poll.member(other)?.applied)).max().unwrap_or(0);
    let message = match (&manager.response, manager.membership) {
        (PollResponse::Unreachable, _) => "Management database is not available",
        (PollResponse::Alive, _) => "It is starting, or runs an older version",
        (_, Some(Stage::Joining)) => "It is joining",
        (_, Some(Stage::Leaving)) => "It is leaving",
        _ => "",
    };
    pb::Manager {
        host: host.to_owned(),
        instance: instance.to_owned(),
        reachable: !manager.is_unreachable(),
        replication_role: replication_role.to_owned(),
        role: role.to_owned(),
        sequence: manager.state().map(|state| state.position.sequence),
        replicating: member.is_some(),
        deciding: poll.active() == Some(manager),
        term: member.map_or(0, |member| member.term),
        position: member.map_or(0, |member| member.applied),
        lag: member.map_or(0, |member| furthest - member.applied),
        since_ms: member.map_or(0, |member| member.since_ms),
        message: message.to_owned(),
    }
}

struct Advice<'a> {
    poll: &'a PeerPoll,
    headline: Vec<String>,
    commands: Vec<String>,
}

impl<'a> Advice<'a> {
    fn add_headline(&mut self, line: &str) {
        self.headline.push(line.to_owned());
    }

    fn add_command(&mut self, at: &PolledInstance, command: &str) {
        self.commands.push(format!("quorate-admin --at {} {command}", at.address));
    }

    /// The advice when there is an active manager.
    fn with_active_manager(&mut self, active: &'a PolledInstance) {
        let poll = self.poll;
        let differs = |manager: &&PolledInstance| {
            let (actual, recorded) = roles(poll, manager);
            manager.membership != Some(Stage::Voting) || actual != recorded || actual == "None"
        };
        if poll.managers().any(PolledInstance::is_unreachable) {
            self.add_headline(STANDBY_DOWN);
            if !self.advise_restarts() {
                return;
            }
        } else if let Some(odd) = poll.managers().find(differs) {
            self.add_headline(&format!("Recorded roles of {} differ", odd.name));
        } else {
            return self.all_up(active);
        }
        // A membership change in progress blocks all others, so it comes first.
        let mut managers: Vec<&PolledInstance> = poll.managers().collect();
        managers.sort_by_key(|manager| manager.membership == Some(Stage::Voting));
        managers.retain(|manager| {
            let goes = manager.is_unreachable()
                || manager.membership == Some(Stage::Leaving)
                || (differs(manager) && *manager != active);
            if goes {
                self.add_command(active, &format!("mgmtStandbyStop {}", manager.name));
            }
            !goes
        });
        let wanted = poll.managers().filter(|manager| manager.membership != Some(Stage::Leaving)).count();
        self.add_standbys(active, managers, wanted, |instance| instance.membership != Some(Stage::Leaving));
    }

    fn all_up(&mut self, active: &'a PolledInstance) {
        let managers: Vec<&PolledInstance> = self.poll.managers().collect();
        let count = managers.len();
        self.add_standbys(active, managers, count.max(3) | 1, |instance| instance.has_management_role);
        let up = match count {
            1 => "The only defined management instance is up.",
            _ => "Both active and standby management instances are up.",
        };
        self.add_headline(&format!("{up}{}", if self.commands.is_empty() { " No action required." } else { "" }));
        self.headline.extend(manager_count_warning(count).map(str::to_owned));
    }

    /// The advice when no active manager is visible, although one could be elected or may be unreachable from here.
    fn without_active_manager(&mut self, sign: &str) {
        self.add_headline("Management instances are up but not replicating");
        self.add_headline(&format!("No active instance was found, but {sign}"));
        self.commands.push(
            "# They elect an active instance automatically. If this persists, check their logs, their \
             disks and the network between them"
                .to_owned(),
        );
        self.commands.push("sleep 5".to_owned());
        if let Some(best) = self.best_candidate() {
            self.add_command(best, "mgmtExamine");
        }
    }

    /// The advice when there is no majority.
    fn without_majority(&mut self) {
        let poll = self.poll;
        let count = poll.managers().count();
        let led = poll.managers().any(|manager| poll.member(manager).is_some_and(|member| member.is_leader));
        let lines = match (poll.managers().all(PolledInstance::is_unreachable), led) {
            (true, _) if count == 1 => [
                "The only defined management instance is down. Start it.",
                "Recommendation: define three management instances",
            ],
            (true, _) => ["One or more management instance is down.", "Start them and run mgmtExamine again."],
            (false, true) => [STANDBY_DOWN, "Without a majority, management cannot make changes"],
            (false, false) => {
                ["Standby management instance is up, but active is down", "Without a majority no standby is promoted"]
            }
        };
        self.headline = lines.map(str::to_owned).into();
        if let (true, Some(candidate)) = (self.advise_restarts(), self.best_candidate()) {
            self.add_command(candidate, "mgmtActiveStart -force");
            self.add_standbys(candidate, vec![candidate], count, |_| true);
        }
    }

    /// The best instance to begin a new generation: one that is not leaving, and preferably a manager, which also has
    /// the events. The newest state is fetched from any instance.
    fn best_candidate(&self) -> Option<&'a PolledInstance> {
        let answering = self.poll.instances.iter().rev().filter_map(|instance| Some((instance, instance.state()?)));
        answering
            .max_by_key(|(instance, state)| (!instance.leaving, instance.membership.is_some(), state.position))
            .map(|(instance, _)| instance)
    }

    /// Advises which managers to restart. Returns whether the grid could do without them.
    fn advise_restarts(&mut self) -> bool {
        for down in self.poll.managers().filter(|manager| manager.is_unreachable()) {
            self.commands.push(format!(
                "# Start {} if you can, on {}: its service or pod, or quorate start --config FILE",
                down.name,
                down.names().0
            ));
        }
        let possible = self.poll.level >= Feature::ManagementGenerations.level();
        self.commands.push(match possible {
            true => "# Nothing else is needed then. Run the following only if they are permanently lost:".to_owned(),
            false => "# There is no other way until the upgrade of this grid is finalized".to_owned(),
        });
        possible
    }

    /// Adds standbys until there are `wanted` managers, or else an odd number. Prefers hosts without a manager, and
    /// instances with the management role.
    fn add_standbys(
        &mut self,
        at: &PolledInstance,
        mut managers: Vec<&'a PolledInstance>,
        wanted: usize,
        fits: impl Fn(&PolledInstance) -> bool,
    ) {
        let before = managers.len();
        while managers.len() < wanted.min(MANAGERS_MAX) {
            let free =
                self.poll.instances.iter().filter(|other| {
                    other.state().is_some() && !other.leaving && fits(other) && !managers.contains(other)
                });
            let shares_host =
                |other: &PolledInstance| managers.iter().any(|manager| manager.names().0 == other.names().0);
            let Some(next) =
                free.min_by_key(|other| (other.membership.is_none(), shares_host(other), !other.has_management_role))
            else {
                managers.truncate(managers.len().saturating_sub(1) | 1);
                break;
            };
            managers.push(next);
        }
        for added in managers.iter().skip(before) {
            self.add_command(at, &format!("mgmtStandbyStart {}", added.name));
        }
    }
}

#[cfg(test)]
mod tests;
