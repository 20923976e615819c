//! What all instances say of management at one moment, each from what it knows itself, and whether that means that management is lost.
//!
//! No majority is needed for a survey, so nothing in it is agreed on. An instance that is silent may be dead or cut off: only an operator can tell.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::model::generation::Position;
use crate::model::level::FeatureLevel;
use crate::model::managers::Stage;
use crate::model::{InstanceNumber, Millis};

/// What an instance says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Standing {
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
    pub member: Option<MemberStanding>,
}

/// What a member of the management group says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberStanding {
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
    /// Who votes by its log: one set, or two during a change.
    pub electorates: Vec<BTreeSet<InstanceNumber>>,
}

/// What came of asking an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heard {
    /// Its answer.
    Standing(Standing),
    /// It lives and cannot tell: it is starting, or runs an older program.
    Alive,
    /// Nothing.
    Silent,
}

/// One instance in a survey.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Surveyed {
    /// Number.
    pub number: InstanceNumber,
    /// `host.instance`.
    pub name: String,
    /// Where operators reach it.
    pub address: String,
    /// Its seat by the newest orders.
    pub seat: Option<Stage>,
    /// Its configuration has the management role.
    pub meant_to_manage: bool,
    /// It is being deleted from the grid.
    pub leaving: bool,
    /// What it said.
    pub heard: Heard,
}

impl Surveyed {
    /// Its answer, if it gave one.
    #[must_use]
    pub fn standing(&self) -> Option<&Standing> {
        match &self.heard {
            Heard::Standing(standing) => Some(standing),
            Heard::Alive | Heard::Silent => None,
        }
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.heard == Heard::Silent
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
    pub instances: Vec<Surveyed>,
}

impl Survey {
    pub(crate) fn managers(&self) -> impl Iterator<Item = &Surveyed> {
        self.instances.iter().filter(|instance| instance.seat.is_some())
    }

    /// What an instance says, unless it speaks of an era that is over.
    fn current<'a>(&self, instance: &'a Surveyed) -> Option<&'a Standing> {
        instance.standing().filter(|standing| standing.position.era >= self.position.era)
    }

    pub(crate) fn member<'a>(&self, instance: &'a Surveyed) -> Option<&'a MemberStanding> {
        self.current(instance)?.member.as_ref()
    }

    /// Somebody whose last report this manager took.
    fn witness(&self, manager: &Surveyed) -> Option<&Surveyed> {
        self.instances
            .iter()
            .find(|other| self.current(other).is_some_and(|said| said.reports_to == Some(manager.number)))
    }

    /// The manager that decides. For an older program those speak who report to it.
    pub(crate) fn active(&self) -> Option<&Surveyed> {
        let proved = self.managers().find(|manager| self.member(manager).is_some_and(|member| member.decides));
        proved.or_else(|| {
            self.managers().find(|manager| manager.heard == Heard::Alive && self.witness(manager).is_some())
        })
    }

    /// Why management is not lost; `None` if it is, for all that can be seen from here.
    pub(crate) fn sign_of_life(&self) -> Option<String> {
        if let Some(active) = self.active() {
            return Some(format!("{} is active", active.name));
        }
        if self.could_elect() {
            return Some("a majority of the management instances answers".to_owned());
        }
        self.managers()
            .find_map(|manager| Some(format!("{} still reports to {}", self.witness(manager)?.name, manager.name)))
    }

    /// The log counts before the seats: a newcomer may have got its vote without that being recorded.
    fn could_elect(&self) -> bool {
        let members = self.managers().filter_map(|manager| self.member(manager));
        let longest = members.filter(|member| !member.electorates.is_empty()).max_by_key(|member| member.last);
        let seated = [self.managers().map(|manager| manager.number).collect()];
        longest.map_or(&seated[..], |member| &member.electorates).iter().all(|voters| {
            let answering = self.managers().filter(|manager| voters.contains(&manager.number) && !manager.is_silent());
            answering.count() * 2 > voters.len()
        })
    }

    /// What a new era puts at stake, with what each instance knows.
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
