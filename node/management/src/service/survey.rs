//! Each instance's local view of management, and whether management is lost.
//!
//! A survey needs no majority, so its results may disagree. Only an operator can tell a dead instance from a
//! partitioned one.

use std::collections::BTreeSet;

use quorate_levels::FeatureLevel;
use serde::{Deserialize, Serialize};

use crate::model::generation::Position;
use crate::model::managers::Stage;
use crate::model::{InstanceNumber, Millis};

/// An instance's local view of management.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagementState {
    /// The newest state that it has, as orders or as a manager.
    pub position: Position,
    /// Its orders make it a manager.
    pub seated: bool,
    /// Bytes that its disk has for copies, if it can tell.
    pub room: Option<u64>,
    /// It is about to end.
    pub stopping: bool,
    /// The manager that took its last report.
    pub reports_to: Option<InstanceNumber>,
    /// Its member of the management group, if one runs.
    pub member: Option<MemberState>,
}

/// The Raft state of a member of the management group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberState {
    /// It was elected and has heard of no successor.
    pub leads: bool,
    /// A majority has confirmed that just now.
    pub decides: bool,
    /// The newest term that it knows.
    pub term: u64,
    /// The last entry that it has applied.
    pub applied: u64,
    /// The last entry in its log.
    pub last: u64,
    /// Since when it leads, or does not.
    pub since_ms: Millis,
    /// The voters in its log: one set, or two during a change.
    pub electorates: Vec<BTreeSet<InstanceNumber>>,
}

/// The result of surveying one instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SurveyResponse {
    /// Its answer.
    Standing(ManagementState),
    /// It lives and cannot tell: it is starting, or runs an older binary.
    Alive,
    /// Nothing.
    Silent,
}

/// One instance in a survey.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurveyedInstance {
    /// Number.
    pub number: InstanceNumber,
    /// `host.instance`.
    pub name: String,
    /// Where operators reach it.
    pub address: String,
    /// Its membership by the newest orders.
    pub seat: Option<Stage>,
    /// Its configuration has the management role.
    pub meant_to_manage: bool,
    /// It is being deleted from the grid.
    pub leaving: bool,
    /// Its response.
    pub heard: SurveyResponse,
}

impl SurveyedInstance {
    /// Its answer, if it gave one.
    #[must_use]
    pub fn standing(&self) -> Option<&ManagementState> {
        match &self.heard {
            SurveyResponse::Standing(standing) => Some(standing),
            SurveyResponse::Alive | SurveyResponse::Silent => None,
        }
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.heard == SurveyResponse::Silent
    }

    /// Host and instance; only the former may have dots.
    pub(crate) fn names(&self) -> (&str, &str) {
        self.name.rsplit_once('.').unwrap_or((&self.name, ""))
    }
}

/// All instances of a grid, as one of them found them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// Of the orders that name the instances: the newest that could be had.
    pub position: Position,
    /// The grid's feature level.
    pub level: FeatureLevel,
    /// By number.
    pub instances: Vec<SurveyedInstance>,
}

impl Survey {
    pub(crate) fn managers(&self) -> impl Iterator<Item = &SurveyedInstance> {
        self.instances.iter().filter(|instance| instance.seat.is_some())
    }

    /// The state of an instance, unless it belongs to an older generation.
    fn current<'a>(&self, instance: &'a SurveyedInstance) -> Option<&'a ManagementState> {
        instance.standing().filter(|standing| standing.position.era >= self.position.era)
    }

    pub(crate) fn member<'a>(&self, instance: &'a SurveyedInstance) -> Option<&'a MemberState> {
        self.current(instance)?.member.as_ref()
    }

    /// Somebody whose last report this manager took.
    fn witness(&self, manager: &SurveyedInstance) -> Option<&SurveyedInstance> {
        self.instances
            .iter()
            .find(|other| self.current(other).is_some_and(|said| said.reports_to == Some(manager.number)))
    }

    /// The manager that decides. For an older binary those speak who report to it.
    pub(crate) fn active(&self) -> Option<&SurveyedInstance> {
        let proved = self.managers().find(|manager| self.member(manager).is_some_and(|member| member.decides));
        proved.or_else(|| {
            self.managers().find(|manager| manager.heard == SurveyResponse::Alive && self.witness(manager).is_some())
        })
    }

    /// Why management is not lost; `None` if it is, for all that can be seen from here.
    pub(crate) fn evidence_of_majority(&self) -> Option<String> {
        if let Some(active) = self.active() {
            return Some(format!("{} is active", active.name));
        }
        if self.could_elect() {
            return Some("a majority of the management instances answers".to_owned());
        }
        self.managers()
            .find_map(|manager| Some(format!("{} still reports to {}", self.witness(manager)?.name, manager.name)))
    }

    /// The log counts before the memberships: a newcomer may have got its vote without that being recorded.
    fn could_elect(&self) -> bool {
        let members = self.managers().filter_map(|manager| self.member(manager));
        let longest = members.filter(|member| !member.electorates.is_empty()).max_by_key(|member| member.last);
        let seated = [self.managers().map(|manager| manager.number).collect()];
        longest.map_or(&seated[..], |member| &member.electorates).iter().all(|voters| {
            let answering = self.managers().filter(|manager| voters.contains(&manager.number) && !manager.is_silent());
            answering.count() * 2 > voters.len()
        })
    }

    /// Describes the changes that a new generation may lose, with each instance's sequence.
    pub(crate) fn stakes(&self) -> String {
        let known = self.instances.iter().map(|instance| match instance.standing() {
            Some(standing) => format!("{} {}", instance.name, standing.position.sequence),
            None => format!("{} unknown", instance.name),
        });
        format!(
            "Forced recovery removes all other management instances and continues from sequence {}. Later changes are \
             undone: added instances and databases are forgotten, and removed ones are listed again. Dropped roles, \
             old passwords and revoked certificates may be valid again. Sequences: {}",
            self.position.sequence,
            known.collect::<Vec<_>>().join(", ")
        )
    }
}
