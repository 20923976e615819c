//! The protocol by which instances enter a grid: through `gridCreate` ([`super::bootstrap_check`]), or by joining.
//!
//! Until then an instance waits and serves only these messages, to any caller that can reach it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_levels::{FIRST_LEVEL, Feature, FeatureLevel, NEWEST_LEVEL};
use quorate_management::planning::desired_state::{DesiredState, desired_state_for};
use quorate_management::planning::old_copy::OldCopyError;
use quorate_management::{Command, InstanceSpec, Refused, Reply};
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{Identity, Peers, Service};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;
use uuid::Uuid;

use super::bootstrap_check;
use super::bootstrap_mark::BootstrapMark;
use super::group::{ManagementGroup, now_ms};
use super::membership::ManagementMembership;
use crate::instance::directory::GridMembership;

/// The peer service for bootstrapping and joining.
pub const SERVICE: u8 = FIRST_FREE_SERVICE + 2;

/// The timeout of a request. Admitting an instance takes a round of consensus.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A management instance keeps announcing that it waits for a bootstrap with this one. It is forgotten after this long
/// without an announcement, as when its configuration was corrected.
const WAITING_TTL: Duration = Duration::from_secs(15);

/// The maximum number of waiting instances that are remembered. A grid has at most five managers.
const WAITING_MAX: usize = 64;

/// The prefix of the error for a request that an instance does not know.
const DECODE_ERROR_PREFIX: &str = "decode a message";

#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// Requests a [`PeerInfo`].
    Hello,
    /// As `Hello`, from a management instance that waits for a bootstrap with this one. Older versions refuse it.
    Waiting(InstanceSpec),
    /// Makes the receiver a member of a new grid.
    #[serde(rename = "Found")]
    Bootstrap(GridMembership),
    /// Requests admission to the receiver's grid.
    Join(JoinRequest),
    /// Requests the receiver's grid and instance number. Older versions refuse it.
    #[serde(rename = "Place")]
    Identify,
    /// Requests permission to start from an old copy of this data directory. Only the active manager decides.
    #[serde(rename = "GoBack")]
    UseOldCopy(Uuid),
}

/// An instance that requests admission.
#[derive(Debug, Serialize, Deserialize)]
struct JoinRequest {
    #[serde(flatten)]
    spec: InstanceSpec,
    /// The newest feature level that its binary supports.
    #[serde(default = "first_level")]
    level: FeatureLevel,
}

fn first_level() -> FeatureLevel {
    FIRST_LEVEL
}

#[derive(Debug, Serialize, Deserialize)]
enum Response {
    Hello {
        spec: InstanceSpec,
        grid: Option<String>,
        #[serde(rename = "wants")]
        configured_grid: Option<String>,
        #[serde(default = "first_level")]
        level: FeatureLevel,
        /// Older versions omit this.
        #[serde(default)]
        management_peers: Option<Vec<String>>,
        #[serde(default)]
        has_mark: bool,
        #[serde(default)]
        mark_error: Option<String>,
    },
    Done,
    Joined(GridMembership),
    #[serde(rename = "Place")]
    Identity {
        grid: Uuid,
        instance: u32,
    },
    /// The address of the active manager, which admits instances. Not sent to binaries of feature level 1.
    #[serde(rename = "Elsewhere")]
    Redirect(String),
    /// The newest desired state for an old copy.
    #[serde(rename = "GoBack")]
    OldCopy(Result<Box<DesiredState>, OldCopyError>),
    /// The grid refuses this instance.
    Refused(Refused),
}

/// The description of the instance at an address.
#[derive(Clone, Debug)]
pub struct PeerInfo {
    /// The specification from its configuration.
    pub spec: InstanceSpec,
    /// The grid to which it already belongs.
    pub grid: Option<String>,
    /// The only grid that its configuration allows it to join.
    pub configured_grid: Option<String>,
    /// The newest feature level that its binary supports.
    pub level: FeatureLevel,
    /// Its `management_peers`, itself included. Older versions do not report them.
    pub management_peers: Option<Vec<String>>,
    /// Its bootstrap mark shows that it has belonged to `configured_grid`.
    pub has_mark: bool,
    /// Why it cannot check for that mark.
    pub mark_error: Option<String>,
}

/// The instances that can create a grid together.
pub struct InitialInstances {
    /// In the order of `management_peers`.
    pub instances: Vec<InstanceSpec>,
    /// The newest feature level that all their binaries know.
    pub level: FeatureLevel,
    /// The names of those that have belonged to an earlier grid of this name.
    pub former_members: Vec<String>,
    /// An error for each that cannot check whether it has.
    pub mark_errors: Vec<String>,
}

/// This instance's side of the protocol.
pub struct BootstrapService {
    spec: InstanceSpec,
    configured_grid: Option<String>,
    management_peers: Vec<String>,
    mark: Arc<BootstrapMark>,
    state: Mutex<State>,
    /// The management instances that wait for a bootstrap with this one, by identity: the address, and the time of the
    /// last announcement.
    waiting: Mutex<BTreeMap<Uuid, (String, Instant)>>,
}

enum State {
    /// In no grid. The sender delivers the membership once there is one.
    Waiting(Option<oneshot::Sender<GridMembership>>),
    /// In a grid, perhaps with a management member.
    Member(GridMembership, Weak<ManagementMembership>),
}

impl BootstrapService {
    /// The service of an instance that waits for a grid, which must be `configured_grid` if that is set. The receiver
    /// resolves when the instance becomes a member.
    pub fn waiting(
        spec: InstanceSpec,
        configured_grid: Option<String>,
        management_peers: Vec<String>,
        mark: Arc<BootstrapMark>,
    ) -> (Arc<Self>, oneshot::Receiver<GridMembership>) {
        let (sender, on_bootstrap) = oneshot::channel();
        let (state, waiting) = (Mutex::new(State::Waiting(Some(sender))), Mutex::default());
        (Arc::new(Self { spec, configured_grid, management_peers, mark, state, waiting }), on_bootstrap)
    }

    /// Records that the instance is running as a member.
    pub fn joined(&self, membership: GridMembership, management: &Arc<ManagementMembership>) {
        *self.state.lock() = State::Member(membership, Arc::downgrade(management));
    }

    /// This instance's specification.
    pub fn spec(&self) -> &InstanceSpec {
        &self.spec
    }

    /// This instance's bootstrap mark.
    pub fn mark(&self) -> &Arc<BootstrapMark> {
        &self.mark
    }

    /// The response to [`Request::Hello`].
    fn peer_info(&self) -> PeerInfo {
        let grid = match &*self.state.lock() {
            State::Waiting(_) => None,
            State::Member(membership, _) => Some(membership.name.clone()),
        };
        let (management_peers, has_mark) = (Some(self.management_peers.clone()), self.mark.path().is_some());
        PeerInfo {
            spec: self.spec.clone(),
            grid,
            configured_grid: self.configured_grid.clone(),
            level: NEWEST_LEVEL,
            management_peers,
            has_mark,
            mark_error: self.mark.read_error(),
        }
    }

    /// The instances that are to create a grid of this name, this one included.
    ///
    /// # Errors
    /// Names an unsuitable instance and the remedy. No instance is bound to a grid yet.
    pub async fn check_peers(&self, peers: &Peers, name: &str) -> Result<InitialInstances, String> {
        let query = |address: String| async move {
            // An instance need not be able to connect to its own address.
            let peer_info =
                if address == self.spec.peer_address { Ok(self.peer_info()) } else { hello(peers, &address).await };
            (address, peer_info)
        };
        let named = self.management_peers.iter().cloned();
        let others: Vec<String> = {
            let mut waiting = self.waiting.lock();
            waiting.retain(|_, (_, last_seen)| last_seen.elapsed() < WAITING_TTL);
            waiting.values().map(|(address, _)| address.clone()).collect()
        };
        let others = others.into_iter().filter(|address| !self.management_peers.contains(address));
        let (responses, others) = tokio::join!(join_all(named.map(query)), join_all(others.map(query)));
        // Of the instances that announced themselves, only those that still respond count.
        let waiting = others.into_iter().filter_map(|(address, peer_info)| Some((address, peer_info.ok()?))).collect();
        let peer_infos = || responses.iter().filter_map(|(_, peer_info)| peer_info.as_ref().ok());
        let level = peer_infos().map(|peer_info| peer_info.level).min();
        let marked = peer_infos().filter(|peer_info| peer_info.has_mark);
        let former_members = marked.map(|peer_info| bootstrap_check::full_name(&peer_info.spec)).collect();
        let mark_error = |peer_info: &PeerInfo| {
            Some(format!("{} {}", bootstrap_check::full_name(&peer_info.spec), peer_info.mark_error.as_ref()?))
        };
        let mark_errors = peer_infos().filter_map(mark_error).collect();
        let instances = bootstrap_check::initial_instances(name, &self.spec, responses, waiting)?;
        let level_max =
            if quorate_txn::failpoint::should_pause("grid.level") { NEWEST_LEVEL - 1 } else { NEWEST_LEVEL };
        Ok(InitialInstances {
            instances,
            level: level.unwrap_or(FIRST_LEVEL).min(level_max),
            former_members,
            mark_errors,
        })
    }

    /// Whether this instance is in a grid.
    pub fn is_member(&self) -> bool {
        matches!(&*self.state.lock(), State::Member(..))
    }

    /// Makes this instance a member of a grid.
    pub fn accept_membership(&self, membership: GridMembership) -> Result<(), String> {
        match &mut *self.state.lock() {
            State::Waiting(sender) => match sender.take() {
                Some(sender) => drop(sender.send(membership)),
                None => return Err("this instance is joining a grid".into()),
            },
            State::Member(own, _) if own.uuid == membership.uuid => {}
            State::Member(own, _) => return Err(format!("this instance belongs to grid {}", own.name)),
        }
        Ok(())
    }

    async fn handle(&self, request: Request) -> Result<Response, String> {
        let hello = |PeerInfo { spec, grid, configured_grid, level, management_peers, has_mark, mark_error }| {
            Response::Hello { spec, grid, configured_grid, level, management_peers, has_mark, mark_error }
        };
        match request {
            Request::Hello => Ok(hello(self.peer_info())),
            Request::Waiting(spec) => {
                if !self.is_member() {
                    let mut waiting = self.waiting.lock();
                    waiting.retain(|_, (_, last_seen)| last_seen.elapsed() < WAITING_TTL);
                    if waiting.len() < WAITING_MAX {
                        waiting.insert(spec.identity, (spec.peer_address, Instant::now()));
                    }
                }
                Ok(hello(self.peer_info()))
            }
            Request::Identify => match &*self.state.lock() {
                State::Member(own, _) => Ok(Response::Identity { grid: own.uuid, instance: own.instance }),
                State::Waiting(_) => Err("this instance belongs to no grid yet".into()),
            },
            Request::UseOldCopy(directory) => {
                let management = match &*self.state.lock() {
                    State::Member(_, management) => management.upgrade(),
                    State::Waiting(_) => None,
                };
                let management = management.ok_or("this instance is not running in a grid")?;
                if let Some(active) = management.remote_active_address() {
                    return Ok(Response::Redirect(active));
                }
                let group = management.member().ok_or("this instance is not a management instance")?;
                let model = group.read().await.map_err(|error| error.to_string())?;
                let instance = model.may_use_old_copy(directory);
                Ok(Response::OldCopy(
                    instance.and_then(|own| desired_state_for(&model, own).map(Box::new).ok_or(OldCopyError::Unknown)),
                ))
            }
            Request::Bootstrap(membership) => self.accept_membership(membership).map(|()| Response::Done),
            Request::Join(JoinRequest { spec, level }) => {
                let (mut membership, management) = match &*self.state.lock() {
                    State::Member(membership, management) => (membership.clone(), management.upgrade()),
                    State::Waiting(_) => return Err("this instance manages no grid yet".into()),
                };
                let management = management.ok_or("this instance is stopping")?;
                // Managers change, but the configurations that name them do not.
                if let Some(active) =
                    management.remote_active_address().filter(|_| level >= Feature::ManagementGenerations.level())
                {
                    return Ok(Response::Redirect(active));
                }
                let group = management.member().ok_or("this instance is not a management instance")?;
                let model = group.last_known();
                let later = model.management().filter(|manager| {
                    !membership.initial_managers().any(|first| first == (manager.number, &manager.spec.peer_address))
                });
                membership.later_managers =
                    later.map(|manager| (manager.number, manager.spec.peer_address.clone())).collect();
                let required = model.level;
                if level < required {
                    let why =
                        format!("it supports feature level {level}, but the grid is at level {required}: upgrade it");
                    return Ok(Response::Refused(Refused::UnfitInstance {
                        name: format!("{}.{}", spec.host, spec.name),
                        why,
                    }));
                }
                let is_initial = membership.initial_instances.iter().any(|initial| initial.identity == spec.identity);
                if spec.management && (is_initial || required < Feature::ManagementGenerations.level()) {
                    return initial_membership(membership, &spec, &group).map(Response::Joined);
                }
                let outcome = group.propose(Command::RegisterInstance { spec, at_ms: now_ms() }).await;
                join_response(outcome.map_err(|error| error.to_string())?, membership)
            }
        }
    }
}

/// The membership of an initial management instance that missed its bootstrap message.
fn initial_membership(
    membership: GridMembership,
    spec: &InstanceSpec,
    group: &ManagementGroup,
) -> Result<GridMembership, String> {
    let place = (1..).zip(&membership.initial_instances).find(|(_, initial)| initial.identity == spec.identity);
    let instance = place
        .map(|(number, _)| number)
        .ok_or("only the instances that created the grid can join it as management instances")?;
    // An instance that has run in the grid and has no record of it has lost its votes.
    let incarnation = group.last_known().instances.get(&instance).map_or(0, |recorded| recorded.incarnation);
    if incarnation > 0 {
        return Err("this instance has already run in the grid".into());
    }
    Ok(GridMembership { instance, ..membership })
}

/// The response to a join request. After an error the sender retries.
fn join_response(outcome: Result<Reply, Refused>, membership: GridMembership) -> Result<Response, String> {
    match outcome {
        Ok(Reply::Registered { instance, .. }) => Ok(Response::Joined(GridMembership { instance, ..membership })),
        Ok(reply) => Err(format!("unexpected reply: {reply:?}")),
        // The managers have formed their group, but have not applied the command that creates the grid yet.
        Err(Refused::NoGrid) => Err("the grid is being created".into()),
        Err(refused) => Ok(Response::Refused(refused)),
    }
}

/// Serves the protocol to peers.
pub struct Receiver(pub Arc<BootstrapService>);

impl Service for Receiver {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let bootstrap_service = self.0.clone();
        Box::pin(async move {
            let request = serde_json::from_slice(&message).map_err(|e| format!("{DECODE_ERROR_PREFIX}: {e}"))?;
            let response = bootstrap_service.handle(request).await?;
            serde_json::to_vec(&response).map(Bytes::from).map_err(|e| e.to_string())
        })
    }

    fn allows_non_members(&self) -> bool {
        true
    }
}

async fn send(peers: &Peers, address: &str, request: &Request) -> anyhow::Result<Response> {
    let message = serde_json::to_vec(request).context("encode a message")?;
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, peers.call_address(address, SERVICE, message.into()));
    let bytes = response.await.with_context(|| format!("wait for the instance at {address}"))?;
    let bytes = bytes.with_context(|| format!("ask the instance at {address}"))?;
    serde_json::from_slice(&bytes).with_context(|| format!("decode the response of the instance at {address}"))
}

async fn send_to_active(peers: &Peers, address: &str, request: &Request) -> anyhow::Result<Response> {
    match send(peers, address, request).await? {
        Response::Redirect(active) => send(peers, &active, request).await,
        response => Ok(response),
    }
}

async fn request_peer_info(peers: &Peers, address: &str, with: &Request) -> anyhow::Result<PeerInfo> {
    match send(peers, address, with).await? {
        Response::Hello { spec, grid, configured_grid, level, management_peers, has_mark, mark_error } => {
            Ok(PeerInfo { spec, grid, configured_grid, level, management_peers, has_mark, mark_error })
        }
        response => anyhow::bail!("unexpected answer of the instance at {address}: {response:?}"),
    }
}

/// Requests the description of the instance at an address.
pub async fn hello(peers: &Peers, address: &str) -> anyhow::Result<PeerInfo> {
    request_peer_info(peers, address, &Request::Hello).await
}

/// As [`hello`], and announces that this management instance waits for a bootstrap with that one.
pub async fn announce_waiting(peers: &Peers, address: &str, own: &InstanceSpec) -> anyhow::Result<PeerInfo> {
    match request_peer_info(peers, address, &Request::Waiting(own.clone())).await {
        // An older version does not know the request.
        Err(error) if format!("{error:#}").contains(DECODE_ERROR_PREFIX) => hello(peers, address).await,
        peer_info => peer_info,
    }
}

/// The number of the instance at an address, if it responds and belongs to this grid.
pub async fn member_at(peers: &Peers, address: &str) -> Option<u32> {
    match send(peers, address, &Request::Identify).await {
        Ok(Response::Identity { grid, instance }) if grid == peers.identity().grid => Some(instance),
        _ => None,
    }
}

/// Requests the desired state with which an old copy of a data directory may start. `None` if no active manager is
/// reached through this address.
pub async fn request_old_copy(
    peers: &Peers,
    address: &str,
    directory: Uuid,
) -> Option<Result<Box<DesiredState>, OldCopyError>> {
    match send_to_active(peers, address, &Request::UseOldCopy(directory)).await {
        Ok(Response::OldCopy(verdict)) => Some(verdict),
        _ => None,
    }
}

/// Makes the instance at an address a member of a new grid.
pub async fn send_membership(peers: &Peers, address: &str, membership: GridMembership) -> anyhow::Result<()> {
    match send(peers, address, &Request::Bootstrap(membership)).await? {
        Response::Done => Ok(()),
        response => anyhow::bail!("unexpected answer of the instance at {address}: {response:?}"),
    }
}

/// Requests admission to the grid of the instance at an address. The inner error is a final refusal.
pub async fn join(
    peers: &Peers,
    address: &str,
    spec: &InstanceSpec,
) -> anyhow::Result<Result<GridMembership, Refused>> {
    let request = Request::Join(JoinRequest { spec: spec.clone(), level: NEWEST_LEVEL });
    match send_to_active(peers, address, &request).await? {
        Response::Joined(membership) => Ok(Ok(membership)),
        Response::Refused(refused) => Ok(Err(refused)),
        response => anyhow::bail!("unexpected answer of the instance at {address}: {response:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_compatible_with_older_instances() {
        let spec = serde_json::json!({
            "host": "a", "name": "b", "identity": Uuid::nil(), "sql_address": "a:1", "peer_address": "a:2",
            "data_space_group": null, "data": true, "management": true, "single_host": false,
        });
        let old = serde_json::json!({ "Hello": { "spec": spec, "grid": null, "wants": null } });
        let response = serde_json::from_value(old).expect("an older answer");
        assert!(matches!(response, Response::Hello { management_peers: None, has_mark: false, .. }), "{response:?}");
        assert_eq!(serde_json::to_value(Request::Hello).expect("encodes"), "Hello");
    }

    #[test]
    fn a_join_before_the_grid_is_recorded_is_retried() {
        let membership = || GridMembership {
            uuid: Uuid::nil(),
            name: "g".into(),
            k: 3,
            instance: 1,
            initial_instances: Vec::new(),
            level: 1,
            later_managers: Vec::new(),
            replaces_lost_grid: false,
        };
        let early = join_response(Err(Refused::NoGrid), membership());
        assert_eq!(early.unwrap_err(), "the grid is being created");
        let refused = join_response(Err(Refused::NoInstance("a.b".into())), membership());
        assert!(matches!(refused, Ok(Response::Refused(Refused::NoInstance(_)))), "{refused:?}");
    }
}
