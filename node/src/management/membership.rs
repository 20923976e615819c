//! This instance's membership in the management group: runs a member while the desired state assigns one.
//!
//! When the member or the generation changes, the old member is stopped, deleted from the identity file, and removed
//! with its log and state. Only then is the new one recorded. So after a crash at any step, a member either has all its
//! votes or never runs again. A disk failure meanwhile ends the process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_data::ElementPaths as _;
use quorate_files::file_context;
use quorate_levels::Feature;
use quorate_management::InstanceNumber;
use quorate_management::model::Location;
use quorate_management::model::generation::Generation;
use quorate_raft::{Group, GroupId, GroupOptions, Member, RaftHost};
use tokio_util::sync::CancellationToken;

use super::desired_state_store::DesiredStateStore;
use super::group::ManagementGroup;
use super::machine::ManagementMachine;
use crate::instance::directory::{DataDirectory, GridMembership, MembershipRecord};

/// How long each management instance waits for the previous one to bootstrap the group.
const BOOTSTRAP_STAGGER: Duration = Duration::from_secs(2);

/// The services of the instance that a member uses.
pub struct Dependencies {
    /// The instance's membership in the grid.
    pub membership: GridMembership,
    /// The directory that holds the member's state.
    pub directory: Arc<DataDirectory>,
    /// The configured `disk_reserve` of that directory.
    pub disk_reserve: Option<u64>,
    /// The host of the Raft groups.
    pub raft: RaftHost,
    /// The runtime on which Raft groups are started.
    pub consensus: tokio::runtime::Handle,
    /// The desired state, which names the managers.
    pub desired_state: Arc<DesiredStateStore>,
    /// The instance's location, if it has ever moved.
    pub moved_to: Option<Location>,
}

/// One instance's relation to the management group. Most instances run no member.
pub struct ManagementMembership {
    pub(super) dependencies: Dependencies,
    record: Mutex<MembershipRecord>,
    member: Mutex<Option<Arc<ManagementGroup>>>,
    /// The manager that accepted this instance's last report.
    pub(super) reports_to: Mutex<Option<InstanceNumber>>,
    pub(super) last_report: Mutex<Option<super::agent::Report>>,
}

fn group_of(generation: Generation) -> GroupId {
    GroupId { set: generation.group(), ..GroupId::MANAGEMENT }
}

impl ManagementMembership {
    /// Uses the membership in the identity file, or else the one from the grid's bootstrap. No member runs before
    /// [`ManagementMembership::reconcile`].
    pub fn new(dependencies: Dependencies, recorded: Option<MembershipRecord>) -> Arc<Self> {
        let own = dependencies.membership.instance;
        let is_initial_manager = dependencies.membership.initial_managers().any(|(number, _)| number == own);
        let record = recorded.unwrap_or(MembershipRecord {
            member: is_initial_manager.then_some(own.into()),
            ..MembershipRecord::default()
        });
        Arc::new(Self {
            dependencies,
            record: Mutex::new(record),
            member: Mutex::default(),
            reports_to: Mutex::default(),
            last_report: Mutex::default(),
        })
    }

    /// The member that runs here. A member of an earlier generation is hidden even before it has stopped.
    pub fn member(&self) -> Option<Arc<ManagementGroup>> {
        let generation = self.dependencies.desired_state.position().generation;
        self.member.lock().clone().filter(|member| member.generation() >= generation)
    }

    /// The member that runs here, if it leads the management group.
    pub fn active_member(&self) -> Option<Arc<ManagementGroup>> {
        self.member().filter(|member| member.group().term().is_some())
    }

    /// This instance's location, while the model records another.
    pub(super) fn unrecorded_move(&self) -> Option<Location> {
        let (here, desired_state) = (self.dependencies.moved_to.as_ref()?, self.dependencies.desired_state.newest()?);
        let instance = desired_state.model.as_ref()?.instances.get(&self.dependencies.membership.instance)?;
        (instance.spec.location() != *here).then(|| here.clone())
    }

    /// The manager that accepted this instance's last report.
    pub fn active(&self) -> Option<InstanceNumber> {
        *self.reports_to.lock()
    }

    /// The last report that this instance sent, or tried to send.
    pub fn last_report(&self) -> Option<super::agent::Report> {
        self.last_report.lock().clone()
    }

    /// The newest desired state.
    pub fn desired_state(&self) -> Option<Arc<quorate_management::planning::desired_state::DesiredState>> {
        self.dependencies.desired_state.newest()
    }

    /// Watches the desired state that is in effect.
    pub fn watch_desired_state(
        &self,
    ) -> tokio::sync::watch::Receiver<Option<Arc<quorate_management::planning::desired_state::DesiredState>>> {
        self.dependencies.desired_state.watch()
    }

    /// The instances that may be the active manager.
    pub(super) fn managers(&self) -> Vec<InstanceNumber> {
        match self.dependencies.desired_state.newest() {
            Some(desired_state) => desired_state
                .instances
                .iter()
                .filter(|instance| instance.management)
                .map(|instance| instance.number)
                .collect(),
            None => self.dependencies.membership.contacts().map(|(number, _)| number).collect(),
        }
    }

    /// The address of the active manager, if that is known and another instance.
    pub(super) fn remote_active_address(&self) -> Option<String> {
        let active = self.reports_to.lock().filter(|active| *active != self.dependencies.membership.instance)?;
        self.dependencies.raft.peers().addresses().remove(&active)
    }

    /// The address to which an instance without a member forwards operators' requests.
    pub fn manager_address(&self) -> Option<String> {
        let (peers, own) = (self.dependencies.raft.peers(), self.dependencies.membership.instance);
        let active = *self.reports_to.lock();
        let reachable =
            self.managers().into_iter().filter(|other| *other != own && peers.unreachable(*other) != Some(true));
        peers.addresses().remove(&reachable.min_by_key(|other| Some(*other) != active)?)
    }

    /// The desired membership, if it differs from the current one.
    fn pending_change(&self) -> Option<MembershipRecord> {
        let (desired_state, record) = (self.dependencies.desired_state.newest()?, *self.record.lock());
        let model = desired_state.model.as_ref().filter(|model| model.position() >= record.since)?;
        let member =
            model.memberships().get(&self.dependencies.membership.instance).map(|membership| membership.member);
        ((model.generation, member) != (record.generation, record.member)).then(|| MembershipRecord {
            since: model.position(),
            generation: model.generation,
            member,
        })
    }

    /// Starts the desired member in place of any other. Must be called once before [`ManagementMembership::run`].
    pub async fn reconcile(&self) -> anyhow::Result<()> {
        self.shut_down().await;
        if let Some(wanted) = self.pending_change() {
            quorate_budget::run_blocking(|| self.change_to(wanted))?;
        }
        let MembershipRecord { generation, member: Some(element), .. } = *self.record.lock() else {
            return Ok(());
        };
        let Dependencies { membership, directory, raft, consensus, desired_state, .. } = &self.dependencies;
        let machine = Arc::new(ManagementMachine::open(&directory.management(), directory.audit().clone())?);
        let options =
            GroupOptions { id: group_of(generation), element, scratch: directory.scratch(0), machine: machine.clone() };
        let host = raft.clone();
        let group = consensus.spawn(async move { host.start_group(options).await }).await??;
        *self.member.lock() = Some(ManagementGroup::new(
            group,
            machine,
            raft.peers().clone(),
            membership.clone(),
            generation,
            desired_state.clone(),
        ));
        Ok(())
    }

    fn change_to(&self, wanted: MembershipRecord) -> anyhow::Result<()> {
        let Dependencies { directory, raft, .. } = &self.dependencies;
        let old = *self.record.lock();
        directory.change_identity(|identity| {
            identity.raise_level(Feature::ManagementGenerations.level());
            identity.management =
                Some(MembershipRecord { since: wanted.since, generation: old.generation, member: None });
        })?;
        raft.log().remove_group(group_of(old.generation))?;
        let state = directory.management();
        match std::fs::remove_dir_all(&state) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(file_context("remove", &state)(error));
            }
            _ => {}
        }
        directory.change_identity(|identity| identity.management = Some(wanted))?;
        *self.record.lock() = wanted;
        match (old.member, wanted.member) {
            (_, Some(member)) => {
                tracing::info!(era = %wanted.generation, member, "this instance is a management instance now")
            }
            (Some(_), None) => {
                tracing::info!(era = %wanted.generation, "this instance is no longer a management instance")
            }
            (None, None) => {}
        }
        Ok(())
    }

    /// Runs the member and follows the desired state until `stop`, then stops the member.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut desired_state = self.dependencies.desired_state.watch();
        loop {
            let member = self.member.lock().clone();
            let work = async {
                let Some(member) = &member else { return std::future::pending().await };
                tokio::join!(
                    self.bootstrap_group(member.group(), member.generation()),
                    member.clone().run(),
                    member.reconcile_voters()
                );
            };
            let change = async { while self.pending_change().is_none() && desired_state.changed().await.is_ok() {} };
            tokio::select! {
                () = work => {}
                () = change => {}
                () = stop.cancelled() => break,
            }
            if let Err(error) = self.reconcile().await {
                quorate_raft::fatal(&format!("cannot change this instance's management role: {error:#}"));
            }
        }
        self.shut_down().await;
    }

    /// Initializes the Raft membership of a generation's group, unless it has one. Each initial member does so in turn,
    /// because the earlier ones may not have learned of the grid.
    async fn bootstrap_group(&self, group: &Group, generation: Generation) {
        let initial_instances = match generation.is_first() {
            true => self.dependencies.membership.initial_managers().map(|(number, _)| number).collect(),
            false => vec![generation.bootstrapped_by],
        };
        let members: BTreeMap<u64, Member> =
            initial_instances.into_iter().map(|instance| (instance.into(), Member { instance })).collect();
        let Some((turn, _)) = (0..).zip(members.keys()).find(|(_, member)| **member == group.element()) else { return };
        tokio::time::sleep(BOOTSTRAP_STAGGER * turn).await;
        if let Err(error) = group.initialize(members).await {
            tracing::warn!(%error, "cannot bootstrap the management group");
        }
    }

    async fn shut_down(&self) {
        let member = self.member.lock().take();
        if let Some(member) = member {
            member.shut_down().await;
        }
    }
}
