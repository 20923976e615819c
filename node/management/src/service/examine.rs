//! The output of `mgmtStatus` and `mgmtExamine`: a [`Survey`] as rows, a summary, and the commands that repair
//! management.
//!
//! The commands can be pasted into a shell, and lead to a group whose members are all up. None starts a process on
//! another machine; a comment says so where that is the better remedy.

use quorate_levels::Feature;
use quorate_proto::admin as pb;

use super::survey::{Survey, SurveyResponse, SurveyedInstance};
use crate::model::Millis;
use crate::model::managers::{MANAGERS_MAX, Stage, manager_count_warning};

const STANDBY_DOWN: &str = "Active management instance is up, but standby is down";

/// The answer to both commands.
#[must_use]
pub fn examine(survey: &Survey, now: Millis) -> pb::MgmtStatusReply {
    let mut managers: Vec<pb::Manager> = survey.managers().map(|manager| row(survey, manager)).collect();
    managers.sort_by_key(|manager| !manager.deciding);
    let mut advice = Advice { survey, headline: Vec::new(), commands: Vec::new() };
    match (survey.active(), survey.evidence_of_majority()) {
        (Some(active), _) => advice.managed(active),
        (None, Some(sign)) => advice.undecided(&sign),
        (None, None) => advice.lost(),
    }
    pb::MgmtStatusReply {
        as_of_ms: now,
        era: survey.position.era.to_string(),
        managers,
        managed: survey.active().is_some(),
        headline: advice.headline,
        commands: advice.commands,
    }
}

/// An instance's part in consensus, and the part that its orders give it.
fn roles(survey: &Survey, manager: &SurveyedInstance) -> (&'static str, &'static str) {
    let Some(standing) = manager.standing() else { return ("Unknown", "Unknown") };
    let (actual, seated) = match survey.member(manager) {
        Some(member) if member.leads => ("Active", "Active"),
        Some(member) if member.electorates.iter().any(|voters| voters.contains(&manager.number)) => {
            ("Standby", "Standby")
        }
        Some(_) => ("Learner", "Standby"),
        None => ("None", "Standby"),
    };
    (actual, if standing.seated { seated } else { "None" })
}

fn row(survey: &Survey, manager: &SurveyedInstance) -> pb::Manager {
    let ((host, instance), (replication_role, role)) = (manager.names(), roles(survey, manager));
    let member = survey.member(manager);
    let furthest = survey.managers().filter_map(|other| Some(survey.member(other)?.applied)).max().unwrap_or(0);
    let message = match (&manager.heard, manager.seat) {
        (SurveyResponse::Silent, _) => "Management database is not available",
        (SurveyResponse::Alive, _) => "It is starting, or runs an older version",
        (_, Some(Stage::Joining)) => "It is joining",
        (_, Some(Stage::Leaving)) => "It is leaving",
        _ => "",
    };
    pb::Manager {
        host: host.to_owned(),
        instance: instance.to_owned(),
        reachable: !manager.is_silent(),
        replication_role: replication_role.to_owned(),
        role: role.to_owned(),
        sequence: manager.standing().map(|standing| standing.position.sequence),
        replicating: member.is_some(),
        deciding: survey.active() == Some(manager),
        term: member.map_or(0, |member| member.term),
        position: member.map_or(0, |member| member.applied),
        lag: member.map_or(0, |member| furthest - member.applied),
        since_ms: member.map_or(0, |member| member.since_ms),
        message: message.to_owned(),
    }
}

struct Advice<'a> {
    survey: &'a Survey,
    headline: Vec<String>,
    commands: Vec<String>,
}

impl<'a> Advice<'a> {
    fn say(&mut self, line: &str) {
        self.headline.push(line.to_owned());
    }

    fn run(&mut self, at: &SurveyedInstance, command: &str) {
        self.commands.push(format!("quorate-admin --at {} {command}", at.address));
    }

    /// Somebody decides.
    fn managed(&mut self, active: &'a SurveyedInstance) {
        let survey = self.survey;
        let differs = |manager: &&SurveyedInstance| {
            let (actual, recorded) = roles(survey, manager);
            manager.seat != Some(Stage::Voting) || actual != recorded || actual == "None"
        };
        if survey.managers().any(SurveyedInstance::is_silent) {
            self.say(STANDBY_DOWN);
            if !self.start_or_give_up() {
                return;
            }
        } else if let Some(odd) = survey.managers().find(differs) {
            self.say(&format!("Recorded roles of {} differ", odd.name));
        } else {
            return self.all_up(active);
        }
        // A change that is in progress is in the way of all others.
        let mut managers: Vec<&SurveyedInstance> = survey.managers().collect();
        managers.sort_by_key(|manager| manager.seat == Some(Stage::Voting));
        managers.retain(|manager| {
            let goes =
                manager.is_silent() || manager.seat == Some(Stage::Leaving) || (differs(manager) && *manager != active);
            if goes {
                self.run(active, &format!("mgmtStandbyStop {}", manager.name));
            }
            !goes
        });
        let wanted = survey.managers().filter(|manager| manager.seat != Some(Stage::Leaving)).count();
        self.fill(active, managers, wanted, |instance| instance.seat != Some(Stage::Leaving));
    }

    fn all_up(&mut self, active: &'a SurveyedInstance) {
        let managers: Vec<&SurveyedInstance> = self.survey.managers().collect();
        let count = managers.len();
        self.fill(active, managers, count.max(3) | 1, |instance| instance.meant_to_manage);
        let up = match count {
            1 => "The only defined management instance is up.",
            _ => "Both active and standby management instances are up.",
        };
        self.say(&format!("{up}{}", if self.commands.is_empty() { " No action required." } else { "" }));
        self.headline.extend(manager_count_warning(count).map(str::to_owned));
    }

    /// Nobody is seen to decide, though somebody could, or does out of sight.
    fn undecided(&mut self, sign: &str) {
        self.say("Management instances are up but not replicating");
        self.say(&format!("No active instance was found, but {sign}"));
        self.commands.push(
            "# They elect an active instance automatically. If this persists, check their logs, their \
             disks and the network between them"
                .to_owned(),
        );
        self.commands.push("sleep 5".to_owned());
        if let Some(best) = self.best_informed() {
            self.run(best, "mgmtExamine");
        }
    }

    /// There is no majority.
    fn lost(&mut self) {
        let survey = self.survey;
        let count = survey.managers().count();
        let led = survey.managers().any(|manager| survey.member(manager).is_some_and(|member| member.leads));
        let lines = match (survey.managers().all(SurveyedInstance::is_silent), led) {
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
        if let (true, Some(founder)) = (self.start_or_give_up(), self.best_informed()) {
            self.run(founder, "mgmtActiveStart -force");
            self.fill(founder, vec![founder], count, |_| true);
        }
    }

    /// One that stays, and a manager if there is one, for it has the events too; the newest state is fetched from
    /// wherever it is.
    fn best_informed(&self) -> Option<&'a SurveyedInstance> {
        let answering =
            self.survey.instances.iter().rev().filter_map(|instance| Some((instance, instance.standing()?)));
        answering
            .max_by_key(|(instance, said)| (!instance.leaving, instance.seat.is_some(), said.position))
            .map(|(instance, _)| instance)
    }

    /// Says which managers to start; whether the grid could do without them.
    fn start_or_give_up(&mut self) -> bool {
        for down in self.survey.managers().filter(|manager| manager.is_silent()) {
            self.commands.push(format!(
                "# Start {} if you can, on {}: quorate start --config FILE",
                down.name,
                down.names().0
            ));
        }
        let possible = self.survey.level >= Feature::ManagementGenerations.level();
        self.commands.push(match possible {
            true => "# Nothing else is needed then. Run the following only if they are permanently lost:".to_owned(),
            false => "# There is no other way until the upgrade of this grid is finalized".to_owned(),
        });
        possible
    }

    /// Adds standbys until there are `wanted` managers, or else an odd number: on hosts that have none, and those meant
    /// for it, first.
    fn fill(
        &mut self,
        at: &SurveyedInstance,
        mut managers: Vec<&'a SurveyedInstance>,
        wanted: usize,
        fits: impl Fn(&SurveyedInstance) -> bool,
    ) {
        let before = managers.len();
        while managers.len() < wanted.min(MANAGERS_MAX) {
            let free = self.survey.instances.iter().filter(|other| {
                other.standing().is_some() && !other.leaving && fits(other) && !managers.contains(other)
            });
            let shares_host =
                |other: &SurveyedInstance| managers.iter().any(|manager| manager.names().0 == other.names().0);
            let Some(next) =
                free.min_by_key(|other| (other.seat.is_none(), shares_host(other), !other.meant_to_manage))
            else {
                managers.truncate(managers.len().saturating_sub(1) | 1);
                break;
            };
            managers.push(next);
        }
        for added in managers.iter().skip(before) {
            self.run(at, &format!("mgmtStandbyStart {}", added.name));
        }
    }
}

#[cfg(test)]
mod tests;
