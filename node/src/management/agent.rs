//! The management agent: sends an instance's reports to the active manager, and receives its desired state.
//!
//! Every instance reports a few times a second, and whenever an element changes. The response carries a newer desired
//! state, if there is one.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_data::{Elements, SpaceLevel};
use quorate_management::model::Location;
use quorate_management::model::generation::Generation;
use quorate_management::model::moves::Outcome;
use quorate_management::planning::desired_state::DesiredState;
use quorate_management::{DatabaseNumber, ElementNumber, InstanceNumber, InstanceReport, SetId};
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{Class, Identity, Peers, Service};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::desired_state_store;
use super::membership::ManagementMembership;
use crate::instance::databases::DatabaseRegistry;
use crate::instance::directory::{DataDirectory, Identity as DirectoryIdentity};

/// The peer service for reports.
pub const SERVICE: u8 = FIRST_FREE_SERVICE + 1;

/// The report interval while nothing changes.
const REPORT_INTERVAL: Duration = quorate_raft::IDLE_TICK;

/// The timeout of one report. It is shorter than the time for which an instance may be silent, so that a new active
/// manager gets all reports in time when the old one hangs.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A disk that takes longer for one write counts as hung: its elements acknowledge nothing, although the instance
/// responds.
const DISK_HANG_THRESHOLD: Duration = Duration::from_secs(3);

/// Whether a newer copy of the data directory has been used, so that this one must not start. Without a copy, each
/// start has a higher incarnation than management has recorded.
///
/// # Errors
/// If the stored desired state cannot be read.
pub fn is_superseded(directory: &DataDirectory, identity: &DirectoryIdentity) -> anyhow::Result<bool> {
    if identity.superseded {
        return Ok(true);
    }
    let Some(grid) = &identity.grid else { return Ok(false) };
    Ok(desired_state_store::read(directory)?
        .is_some_and(|desired_state| newest_start(&desired_state, grid.instance) >= u64::from(identity.incarnation)))
}

/// The exit message of an instance whose peers have seen a newer start or a longer log.
pub const SUPERSEDED: &str = "this instance has been started on another copy of its data directory, or has run on \
     after this copy was made, so this copy is outdated and cannot be used. Start the instance on the newest copy of \
     the directory, and remove this one. If there is no newer copy, keep this one: with k = 1 no other instance has \
     its rows, and --old-copy starts from them as they are. Otherwise empty it only after this command has succeeded: \
     quorate-admin instanceReplace HOST.INSTANCE -apply";

/// The exit message of an instance that an operator has deleted.
pub const DELETED: &str = "this instance was deleted from its grid or replaced, and other instances now hold its data: \
     remove its data directory. With an empty directory it joins as a new instance";

/// Whether the instance was deleted from its grid or replaced.
pub fn is_deleted(desired_state: &DesiredState, instance: InstanceNumber) -> bool {
    desired_state.model.as_ref().is_some_and(|model| model.topology.must_stop(instance))
}

/// The exit message of an instance that its grid does not know.
const FORGOTTEN: &str = "management was recovered by force (mgmtActiveStart) from a state in which this instance had \
     not joined yet, so the grid knows neither it nor its databases. Start it with an empty data directory to join as \
     a new instance";

fn is_forgotten(desired_state: &DesiredState, instance: InstanceNumber, identity: uuid::Uuid) -> bool {
    // A desired state from another instance may be older than this instance's membership.
    let numbered = desired_state
        .model
        .as_ref()
        .filter(|model| model.has_allocated(instance) && !model.topology.must_stop(instance));
    numbered
        .is_some_and(|model| model.instances.get(&instance).is_none_or(|recorded| recorded.spec.identity != identity))
}

/// Ends the process if the desired state shows that the grid has forgotten this data directory, or has recorded a newer
/// start.
pub fn exit_if_rejected(desired_state: &DesiredState, own: Identity, directory: uuid::Uuid) {
    if is_forgotten(desired_state, own.instance, directory) {
        quorate_raft::fatal(FORGOTTEN);
    }
    if newest_start(desired_state, own.instance) > u64::from(own.incarnation) {
        quorate_raft::fatal(SUPERSEDED);
    }
}

/// Passes the grid's feature level, and each instance's address and newest recorded start, to the peer connections.
pub fn update_peers(desired_state: &DesiredState, peers: &Peers) {
    peers.require_level(desired_state.level);
    desired_state
        .model
        .iter()
        .flat_map(|model| model.topology.departed.keys())
        .for_each(|departed| peers.forget(*departed));
    for instance in &desired_state.instances {
        peers.set_address(instance.number, &instance.peer_address);
        if let Ok(incarnation) = u32::try_from(instance.incarnation) {
            peers.record_start(instance.number, incarnation, instance.start);
        }
    }
}

/// Presents this instance to its peers as a member, unless one of them has seen a newer copy of its data directory. In
/// that case this copy never starts again. The peers are queried after `open_log`, whose result is returned.
pub async fn join_peers<T>(
    peers: &Peers,
    directory: &DataDirectory,
    identity: &mut DirectoryIdentity,
    member: Identity,
    open_log: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    peers.require_level(identity.level());
    if let Some(desired_state) = desired_state_store::read(directory)? {
        anyhow::ensure!(!is_deleted(&desired_state, member.instance), DELETED);
        anyhow::ensure!(!is_forgotten(&desired_state, member.instance, identity.identity), FORGOTTEN);
        update_peers(&desired_state, peers);
    }
    peers.begin_startup(member);
    let log = open_log.await?;
    if !peers.check_startup(member).await {
        identity.superseded = true;
        directory.write_identity(identity)?;
        anyhow::bail!(SUPERSEDED);
    }
    Ok(log)
}

/// Ends the process when a peer that was unreachable at startup reports a newer copy of the data directory.
pub async fn exit_if_superseded(peers: Peers, directory: Arc<DataDirectory>) {
    peers.await_stale_copy().await;
    if let Err(error) = directory.change_identity(|identity| identity.superseded = true) {
        tracing::error!(error = format!("{error:#}"), "cannot record that this data directory is out of date");
    }
    quorate_raft::fatal(SUPERSEDED);
}

/// The newest incarnation of an instance that management has recorded; 0 if there is none.
pub fn newest_start(desired_state: &DesiredState, instance: InstanceNumber) -> u64 {
    desired_state
        .instances
        .iter()
        .find(|recorded| recorded.number == instance)
        .map_or(0, |recorded| recorded.incarnation)
}

/// An instance's report to the active manager.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The states of its elements.
    pub elements: InstanceReport,
    /// The replica sets that it leads: database, set, element.
    pub leading: Vec<(u32, SetId, ElementNumber)>,
    /// Sessions of its gateway, by database.
    pub sessions: Vec<(String, u32)>,
    /// The completed disconnect requests: the database, the request's number, and the number of sessions ended.
    pub disconnected: Vec<(DatabaseNumber, u64, u32)>,
    /// The sequence number of its newest desired state.
    pub known_sequence: u64,
    /// The management generation of that state.
    #[serde(default, skip_serializing_if = "Generation::is_first")]
    #[serde(rename = "era")]
    pub generation: Generation,
    /// A write of its log or its desired state has been waiting for [`DISK_HANG_THRESHOLD`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disk_hangs: bool,
    /// Every recent write of its log was slow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_disk_slow: bool,
    /// The instances with which it loses large packets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lossy_peers: Vec<InstanceNumber>,
    /// Its connections to several instances are slow, or keep stalling.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_poor_links: bool,
    /// The instance keeps stalling for longer than the election timeout.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_starved: bool,
    /// The outcomes of moves in the sets that it leads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<Outcome>,
    /// Copies that lack entries which its witnesses have not kept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "outrun")]
    pub behind_witness: Vec<ElementNumber>,
    /// The results of its last attempts at epochs, for databases whose durability is not 1.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "attempts")]
    pub epoch_attempts: Vec<(DatabaseNumber, quorate_management::model::durability::Attempt)>,
    /// The replication slots of the databases whose first set it leads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slots: Vec<(DatabaseNumber, Vec<quorate_management::service::SlotReport>)>,
    /// The progress of the standby databases, from the active manager.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub standbys: Vec<(DatabaseNumber, quorate_management::model::standby::StandbyReport)>,
    /// Its location, if the model has recorded another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<Location>,
    /// The expiry time of its certificate, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_ends_ms: Option<i64>,
    /// The fingerprint of the certificate's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Warnings about the certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificate_notes: Vec<String>,
    /// The address of its supervisor, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supervisor: Option<String>,
    /// Its configuration creates a grid without asking another instance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bootstraps_alone: bool,
    /// A warning if its bootstrap mark is missing, or would be lost with its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark_warning: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Response {
    /// The report was accepted. Carries a newer desired state, if there is one.
    #[serde(rename = "Taken")]
    Accepted(Option<DesiredState>),
    /// Another instance is active.
    NotActive(Option<InstanceNumber>),
}

/// Receives reports at a management instance.
pub struct Receiver {
    /// This instance's management membership.
    pub management: Weak<ManagementMembership>,
    /// The runtime that handles reports. It is not the consensus runtime.
    pub runtime: tokio::runtime::Handle,
}

impl Service for Receiver {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let Some(group) = self.management.upgrade().and_then(|management| management.member()) else {
            return Box::pin(futures::future::ready(Err("this instance is not a management instance".into())));
        };
        let response = self.runtime.spawn(async move {
            let report = serde_json::from_slice(&message).map_err(|e| format!("decode a report: {e}"))?;
            let response = match group.handle_report(report).await {
                Ok(desired_state) => Response::Accepted(desired_state),
                Err(active) => Response::NotActive(active),
            };
            serde_json::to_vec(&response).map(Bytes::from).map_err(|e| e.to_string())
        });
        Box::pin(async move { response.await.unwrap_or_else(|e| Err(format!("the report failed: {e}"))) })
    }
}

/// Sends the reports of one instance.
pub struct Agent {
    /// This instance.
    pub instance: InstanceNumber,
    /// The number of this start.
    pub incarnation: u32,
    /// The connections to other instances.
    pub peers: Peers,
    /// The desired state, and the management member if there is one.
    pub management: Arc<ManagementMembership>,
    /// The elements to report on.
    pub elements: Arc<Elements>,
    /// The databases whose sessions are reported.
    pub databases: Arc<DatabaseRegistry>,
    /// The certificate whose key and expiry are reported. Reading those also reloads a changed certificate.
    pub credentials: Option<Arc<quorate_tls::Credentials>>,
    /// The address of the supervisor.
    pub supervisor: Option<String>,
    /// The bootstrap mark, whose warning is reported. `None` if only `gridCreate` creates a grid.
    pub mark: Option<Arc<super::bootstrap_mark::BootstrapMark>>,
    /// See [`Report::bootstraps_alone`].
    pub bootstraps_alone: bool,
}

/// A desired state that is being stored and applied. Reports continue meanwhile, because they reveal a hung disk.
struct PendingApply {
    since: Instant,
    work: JoinHandle<()>,
}

impl Agent {
    /// Reports until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let mut changed = self.elements.watch();
        let mut active: Option<InstanceNumber> = None;
        let mut round = 0;
        let mut pending_apply: Option<PendingApply> = None;
        loop {
            let managers = self.management.managers();
            let to = active.unwrap_or_else(|| managers[round % managers.len()]);
            let asked = Instant::now();
            let response = self.report(to, pending_apply.as_ref()).await;
            *self.management.reports_to.lock() = matches!(response, Some(Response::Accepted(_))).then_some(to);
            match response {
                Some(Response::Accepted(desired_state)) => {
                    active = Some(to);
                    match desired_state {
                        None => self.elements.confirm_desired_state(asked),
                        Some(desired_state) if pending_apply.is_none() => {
                            pending_apply = Some(self.start_apply(desired_state, asked))
                        }
                        // The next response carries it again.
                        Some(_) => {}
                    }
                }
                Some(Response::NotActive(Some(hint))) if hint != to => active = Some(hint),
                _ => {
                    active = None;
                    round += 1;
                    // The manager that has just failed to respond is tried last.
                    if managers[round % managers.len()] == to {
                        round += 1;
                    }
                }
            }
            if let Some(PendingApply { work, .. }) = &mut pending_apply
                && tokio::time::timeout(REPORT_INTERVAL, work).await.is_ok()
            {
                pending_apply = None;
            }
            tokio::select! {
                () = quorate_raft::aligned_tick(REPORT_INTERVAL) => {}
                Ok(()) = changed.changed() => {}
                () = stop.cancelled() => break,
            }
        }
        if let Some(PendingApply { work, .. }) = pending_apply {
            drop(work.await);
        }
    }

    fn start_apply(&self, desired_state: DesiredState, asked: Instant) -> PendingApply {
        let (store, elements) = (self.management.dependencies.desired_state.clone(), self.elements.clone());
        let work = async move {
            store.update(desired_state);
            elements.confirm_desired_state(asked);
        };
        PendingApply {
            since: Instant::now(),
            work: tokio::spawn(quorate_raft::abort_on_panic("applying the desired state panicked", work)),
        }
    }

    async fn report(&self, to: InstanceNumber, pending_apply: Option<&PendingApply>) -> Option<Response> {
        let apply_time = pending_apply
            .filter(|pending_apply| !pending_apply.work.is_finished())
            .map(|pending_apply| pending_apply.since.elapsed());
        let position = self.management.dependencies.desired_state.position();
        let elements = InstanceReport {
            instance: self.instance,
            incarnation: u64::from(self.incarnation),
            start: self.peers.start().number,
            elements: self.elements.reports(),
            is_low_on_disk: self.elements.disk().space_level() == SpaceLevel::Short,
        };
        let report = Report {
            elements,
            leading: self.elements.leading(),
            sessions: self.databases.sessions(),
            disconnected: self.databases.disconnected(),
            known_sequence: position.sequence,
            generation: position.generation,
            moves: self.elements.move_outcomes(),
            behind_witness: self.elements.lagging_replicas(),
            epoch_attempts: self.databases.epoch_attempts(),
            slots: self.databases.slots().into_iter().map(|(number, _, slots)| (number, slots)).collect(),
            standbys: self.databases.standbys(),
            certificate_ends_ms: self.credentials.as_ref().map(|credentials| credentials.expires_at() * 1000),
            key: self.credentials.as_ref().map(|credentials| credentials.subject().key),
            certificate_notes: self.credentials.iter().flat_map(|credentials| credentials.warnings()).collect(),
            moved_to: self.management.unrecorded_move(),
            disk_hangs: self.management.dependencies.raft.log().current_write_duration().max(apply_time)
                >= Some(DISK_HANG_THRESHOLD),
            is_disk_slow: self.management.dependencies.raft.log().is_disk_slow(),
            lossy_peers: Vec::from_iter(self.peers.lossy()),
            has_poor_links: self.management.dependencies.raft.has_poor_links(),
            is_starved: self.management.dependencies.raft.is_starved(),
            supervisor: self.supervisor.clone(),
            bootstraps_alone: self.bootstraps_alone,
            mark_warning: self
                .mark
                .as_ref()
                .and_then(|mark| mark.warning(self.management.desired_state()?.instances.len())),
        };
        self.management.dependencies.raft.set_unhealthy(report.disk_hangs || report.elements.is_low_on_disk);
        *self.management.last_report.lock() = Some(report.clone());
        if to == self.instance {
            let group = self.management.member()?;
            return Some(match group.handle_report(report).await {
                Ok(desired_state) => Response::Accepted(desired_state),
                Err(active) => Response::NotActive(active),
            });
        }
        let message = Bytes::from(serde_json::to_vec(&report).expect("a report has no unserialisable parts"));
        // An instance without any connection must count as down, so only a lossy connection is bypassed.
        let response = async {
            match self.peers.is_lossy(to) {
                true => self.peers.call_with_relay(to, SERVICE, message).await,
                false => self.peers.call(to, Class::Bulk, SERVICE, message).await,
            }
        };
        let bytes = tokio::time::timeout(RESPONSE_TIMEOUT, response).await.ok()?.ok()?;
        serde_json::from_slice(&bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instance::directory::GridMembership;

    #[test]
    fn a_directory_superseded_by_its_copy_does_not_start() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (directory, mut identity) = DataDirectory::open(folder.path()).expect("opened");
        assert!(!is_superseded(&directory, &identity).expect("readable"), "it belongs to no grid yet");
        let mut is_superseded = |instance, incarnation| {
            let initial_instances = Vec::new();
            identity.grid = Some(GridMembership {
                uuid: uuid::Uuid::nil(),
                name: "shop".to_owned(),
                k: 1,
                instance,
                initial_instances,
                level: 1,
                later_managers: Vec::new(),
                replaces_lost_grid: false,
            });
            identity.incarnation = incarnation;
            is_superseded(&directory, &identity).expect("readable")
        };
        assert!(!is_superseded(4, 1), "nothing is known yet");
        let desired_state = serde_json::json!({
            "grid": uuid::Uuid::nil(), "sequence": 9, "version": 1, "databases": [], "elements": [],
            "instances": [{
                "number": 4, "name": "a.instance1", "sql_address": "a:7500", "peer_address": "a:7510",
                "data": true, "management": false, "incarnation": 7
            }]
        });
        let desired_state: DesiredState = serde_json::from_value(desired_state).expect("orders");
        quorate_files::replace_file(&directory.desired_state(), &serde_json::to_vec(&desired_state).expect("encoded"))
            .expect("kept");
        let superseded = [6, 7, 8].map(|incarnation| is_superseded(4, incarnation));
        assert_eq!(superseded, [true, true, false]);
        assert!(!is_superseded(5, 1), "another instance");
    }

    #[tokio::test]
    async fn a_directory_is_never_started_again_when_a_peer_has_known_a_newer_copy() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (directory, mut identity) = DataDirectory::open(folder.path()).expect("opened");
        let member = |instance| Identity { grid: uuid::Uuid::from_u128(7), instance, incarnation: 1 };
        let waiting = Identity { grid: uuid::Uuid::nil(), instance: 0, incarnation: 1 };
        let own = || Peers::with_starts(waiting, identity.starts.clone());
        let (first, second) = (own(), own());
        let peer = Peers::new(member(1));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let serving = peer.clone();
        tokio::spawn(async move {
            while let Ok((stream, from)) = listener.accept().await {
                let peer = serving.clone();
                tokio::spawn(async move { peer.accept(stream, from).await });
            }
        });
        first.set_address(1, &address);
        join_peers(&first, &directory, &mut identity, member(4), async { Ok(()) })
            .await
            .expect("nobody knows anything");
        assert!(!is_superseded(&directory, &identity).expect("readable"));
        peer.record_start(4, 1, Some(0));
        second.set_address(1, &address);
        let refused = join_peers(&second, &directory, &mut identity, member(4), async { Ok(()) })
            .await
            .expect_err("there is another copy");
        assert_eq!(refused.to_string(), SUPERSEDED);
        drop(directory);
        let (directory, identity) = DataDirectory::open(folder.path()).expect("opened again");
        assert!(is_superseded(&directory, &identity).expect("readable"), "whoever else forgets it");
    }
}
