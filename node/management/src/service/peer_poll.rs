//! Each instance's local view of management, and whether management is lost.
//!
//! A peer poll needs no majority, so its results may disagree. Only an operator can tell a dead instance from a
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
    /// The position of its newest state, held as desired state or as a manager.
    pub position: Position,
    /// Its desired state makes it a manager.
    #[serde(rename = "seated")]
    pub is_manager: bool,
    /// The disk space available for copies, in bytes, if known.
    #[serde(rename = "room")]
    pub disk_space: Option<u64>,
    /// Its `disk_reserve` in bytes, if one is configured. Release 0.4 sends none.
    pub disk_reserve: Option<u64>,
    /// The instance is about to stop.
    pub stopping: bool,
    /// The manager that accepted its last report.
    pub reports_to: Option<InstanceNumber>,
    /// Its member of the management group, if one runs.
    pub member: Option<MemberState>,
}

/// The Raft state of a member of the management group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberState {
    /// The member was elected and knows of no later leader.
    #[serde(rename = "leads")]
    pub is_leader: bool,
    /// A majority has confirmed that just now.
    #[serde(rename = "decides")]
    pub has_quorum: bool,
    /// The newest term that it knows.
    pub term: u64,
    /// The last entry that it has applied.
    pub applied: u64,
    /// The last entry in its log.
    pub last: u64,
    /// When it last gained or lost leadership.
    pub since_ms: Millis,
    /// The voters in its log: one set, or two during a change.
    #[serde(rename = "electorates")]
    pub voter_sets: Vec<BTreeSet<InstanceNumber>>,
}

/// The result of polling one instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PollResponse {
    /// Its response.
    State(ManagementState),
    /// The instance is alive but cannot report its state, because it is starting or runs an older binary.
    Alive,
    /// No response.
    Unreachable,
}

/// One instance in a peer poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolledInstance {
    /// Number.
    pub number: InstanceNumber,
    /// `host.instance`.
    pub name: String,
    /// Where operators reach it.
    pub address: String,
    /// Its membership according to the newest desired state.
    pub membership: Option<Stage>,
    /// Its configuration has the management role.
    pub has_management_role: bool,
    /// The instance is being deleted from the grid.
    pub leaving: bool,
    /// Its response.
    pub response: PollResponse,
}

impl PolledInstance {
    /// Its state, if it returned one.
    #[must_use]
    pub fn state(&self) -> Option<&ManagementState> {
        match &self.response {
            PollResponse::State(state) => Some(state),
            PollResponse::Alive | PollResponse::Unreachable => None,
        }
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.response == PollResponse::Unreachable
    }

    /// The host and instance names. Only the host name may contain dots.
    pub(crate) fn names(&self) -> (&str, &str) {
        self.name.rsplit_once('.').unwrap_or((&self.name, ""))
    }
}

/// The state of all instances of a grid, as polled by one of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerPoll {
    /// The position of the desired state that lists the instances, which is the newest available.
    pub position: Position,
    /// The grid's feature level.
    pub level: FeatureLevel,
    /// By number.
    pub instances: Vec<PolledInstance>,
}

impl PeerPoll {
    pub(crate) fn managers(&self) -> impl Iterator<Item = &PolledInstance> {
        self.instances.iter().filter(|instance| instance.membership.is_some())
    }

    /// The state of an instance, unless it belongs to an older generation.
    fn current<'a>(&self, instance: &'a PolledInstance) -> Option<&'a ManagementState> {
        instance.state().filter(|state| state.position.generation >= self.position.generation)
    }

    pub(crate) fn member<'a>(&self, instance: &'a PolledInstance) -> Option<&'a MemberState> {
        self.current(instance)?.member.as_ref()
    }

    /// An instance whose last report this manager accepted.
    fn reporter_to(&self, manager: &PolledInstance) -> Option<&PolledInstance> {
        self.instances
            .iter()
            .find(|other| self.current(other).is_some_and(|state| state.reports_to == Some(manager.number)))
    }

    /// The active manager. One with an older binary is recognized by the instances that report to it.
    pub(crate) fn active(&self) -> Option<&PolledInstance> {
        let proved = self.managers().find(|manager| self.member(manager).is_some_and(|member| member.has_quorum));
        proved.or_else(|| {
            self.managers()
                .find(|manager| manager.response == PollResponse::Alive && self.reporter_to(manager).is_some())
        })
    }

    /// Evidence that management is not lost, or `None` if it appears lost from here.
    pub(crate) fn evidence_of_majority(&self) -> Option<String> {
        if let Some(active) = self.active() {
            return Some(format!("{} is active", active.name));
        }
        if self.could_elect() {
            return Some("a majority of the management instances answers".to_owned());
        }
        self.managers()
            .find_map(|manager| Some(format!("{} still reports to {}", self.reporter_to(manager)?.name, manager.name)))
    }

    /// The log takes precedence over the memberships, because a new member may have become a voter before that was
    /// recorded.
    fn could_elect(&self) -> bool {
        let members = self.managers().filter_map(|manager| self.member(manager));
        let longest = members.filter(|member| !member.voter_sets.is_empty()).max_by_key(|member| member.last);
        let recorded_voters = [self.managers().map(|manager| manager.number).collect()];
        longest.map_or(&recorded_voters[..], |member| &member.voter_sets).iter().all(|voters| {
            let answering =
                self.managers().filter(|manager| voters.contains(&manager.number) && !manager.is_unreachable());
            answering.count() * 2 > voters.len()
        })
    }

    /// Describes the changes that a new generation may lose, with each instance's sequence.
    pub(crate) fn describe_possible_loss(&self) -> String {
        let known = self.instances.iter().map(|instance| match instance.state() {
            Some(state) => format!("{} {}", instance.name, state.position.sequence),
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
