//! Instances poll each other about management, bypassing the managers. This serves operators, and finds desired states
//! that no manager delivers.
//!
//! An instance polls when it starts and while no manager accepts its reports. The active manager polls the instances
//! that do not report to it. An instance that finds a newer state adopts it. So a new generation spreads to every
//! instance that can reach one that has it, including the old managers, and an instance that was away finds managers
//! that were added meanwhile. Only applied state is passed on, which a majority has agreed to.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use quorate_levels::Feature;
use quorate_management::model::generation::Position;
use quorate_management::model::managers::Stage;
use quorate_management::service::PortError;
use quorate_management::service::peer_poll::{ManagementState, PeerPoll, PollResponse, PolledInstance};
use quorate_management::{InstanceNumber, Model};
use quorate_raft::QUORUM_WAIT;
use quorate_raft::peers::{CallError, Class, Identity, Service};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::bootstrap_protocol;
use super::group::now_ms;
use super::membership::ManagementMembership;

/// The peer service for polls.
pub const SERVICE: u8 = 48;

/// The timeout of a poll, and the shorter one at startup.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const STARTUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The polling interval for a newer state, and the number of instances per poll.
const POLL_INTERVAL: Duration = quorate_raft::IDLE_TICK.saturating_mul(2);
const PEERS_PER_POLL: usize = 8;

/// A failed connection is redialed within this time. Waiting for that keeps an instance that has just returned from
/// counting as lost.
const REDIAL: Duration = Duration::from_millis(300);

/// The polling interval while a new generation becomes active.
const GENERATION_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// The response is a [`ManagementState`].
    #[serde(rename = "Standing")]
    State,
    /// The response is the model, if there is a newer one.
    NewerThan(Position),
    /// A new generation begins with this model.
    #[serde(rename = "Take")]
    BeginGeneration(Box<Model>),
    /// The sender has moved to this address. Management may need to reach it there for the majority that records the
    /// move.
    Moved(String),
}

/// Serves the polls of other instances.
pub struct Receiver {
    /// This instance's management membership.
    pub management: Weak<ManagementMembership>,
    /// The runtime that handles polls. It is not the consensus runtime.
    pub runtime: tokio::runtime::Handle,
}

impl Service for Receiver {
    fn call(&self, from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let membership = self.management.clone();
        let response = self.runtime.spawn(async move {
            let membership = membership.upgrade().ok_or("the instance is stopping")?;
            let response =
                match serde_json::from_slice(&message).map_err(|error| format!("decode a question: {error}"))? {
                    Request::State => serde_json::to_vec(&membership.management_state().await),
                    Request::NewerThan(position) => serde_json::to_vec(&membership.model_after(position)),
                    Request::Moved(address) => {
                        membership.dependencies.raft.peers().set_address(from.instance, &address);
                        serde_json::to_vec(&())
                    }
                    Request::BeginGeneration(model) => {
                        membership.dependencies.desired_state.update_from_model(&model);
                        serde_json::to_vec(&())
                    }
                };
            response.map(Bytes::from).map_err(|error| error.to_string())
        });
        Box::pin(async move { response.await.unwrap_or_else(|error| Err(format!("the answer failed: {error}"))) })
    }
}

impl ManagementMembership {
    async fn management_state(&self) -> ManagementState {
        let mut position = self.dependencies.desired_state.position();
        let mut member = None;
        if let Some(running) = self.member() {
            member = Some(running.member_state().await);
            position = position.max(running.last_known().position());
        }
        let is_manager = self.managers().contains(&self.dependencies.membership.instance);
        ManagementState {
            position,
            is_manager,
            disk_space: self.dependencies.directory.disk_space(),
            disk_reserve: self.dependencies.disk_reserve,
            stopping: self.dependencies.raft.is_draining(),
            reports_to: *self.reports_to.lock(),
            member,
        }
    }

    /// The newest model here, if it is newer than `known`.
    fn model_after(&self, position: Position) -> Option<Model> {
        let (desired_state, applied) =
            (self.dependencies.desired_state.newest(), self.member().map(|member| member.last_known()));
        let desired = desired_state.as_ref().and_then(|desired_state| desired_state.model.as_deref());
        let newest = desired.into_iter().chain(applied.as_deref()).max_by_key(|model| model.position())?;
        (newest.level >= Feature::ManagementGenerations.level() && newest.position() > position).then(|| newest.clone())
    }

    /// Sends a request to another instance. The error shows whether that instance is alive.
    #[expect(clippy::result_large_err, reason = "a poll is rare, and its callers keep the error as its response")]
    async fn send<T: DeserializeOwned>(&self, to: InstanceNumber, request: &Request) -> Result<T, PollResponse> {
        let message = Bytes::from(serde_json::to_vec(request).expect("a question has no unserialisable parts"));
        match tokio::time::timeout(
            RESPONSE_TIMEOUT,
            self.dependencies.raft.peers().call(to, Class::Bulk, SERVICE, message),
        )
        .await
        {
            Ok(Ok(bytes)) => serde_json::from_slice(&bytes).map_err(|_| PollResponse::Alive),
            Ok(Err(CallError::Refused { .. })) => Err(PollResponse::Alive),
            Ok(Err(_)) | Err(_) => Err(PollResponse::Unreachable),
        }
    }

    /// Adopts the model of an instance, which may be this one, if it is newer than `known`.
    async fn fetch_model_from(&self, instance: InstanceNumber, position: Position) {
        let model = match instance == self.dependencies.membership.instance {
            true => self.model_after(position),
            false => self.send(instance, &Request::NewerThan(position)).await.unwrap_or(None),
        };
        if let Some(model) = model {
            self.dependencies.desired_state.update_from_model(&model);
        }
    }

    /// The other instances whose binaries may be able to pass a model on.
    fn peers_with_model(&self) -> Vec<InstanceNumber> {
        let levels = self.dependencies.raft.peers().levels();
        let mut others: Vec<_> = self.dependencies.raft.peers().addresses().into_keys().collect();
        // The upgrade may have been finalised while this instance was away.
        others.retain(|other| {
            *other != self.dependencies.membership.instance
                && levels.get(other).is_none_or(|level| *level >= Feature::ManagementGenerations.level())
        });
        others.sort_unstable();
        others
    }

    /// Fetches newer models before a member or an element starts. Instances that return together must not continue a
    /// generation or a replica set that has ended.
    pub async fn fetch_newer_model(&self) {
        if self.dependencies.desired_state.newest().is_none() {
            return;
        }
        let position = self.dependencies.desired_state.position();
        // Do not wait again for instances that have just failed the handshake.
        let met = self.dependencies.raft.peers().levels();
        let asked = self.peers_with_model().into_iter().filter(|other| met.contains_key(other));
        drop(
            tokio::time::timeout(STARTUP_TIMEOUT, join_all(asked.map(|other| self.fetch_model_from(other, position))))
                .await,
        );
    }

    /// Polls the instances that may have a newer model, and announces this instance's address after a move. Runs until
    /// the future is dropped.
    pub async fn watch_for_newer_model(self: Arc<Self>) {
        for round in 0..usize::MAX {
            quorate_raft::aligned_tick(POLL_INTERVAL).await;
            if let Some(here) = self.unrecorded_move() {
                let request = Request::Moved(here.peer_address);
                join_all(self.peers_with_model().into_iter().map(|other| self.send::<()>(other, &request))).await;
            }
            let reports_to = *self.reports_to.lock();
            let mut asked = self.peers_with_model();
            match (reports_to, self.member()) {
                (None, _) => {}
                (Some(_), Some(member)) if member.group().term().is_some() => {
                    asked.retain(|other| !member.has_recent_report(*other))
                }
                (Some(_), _) => continue,
            }
            let position = self.dependencies.desired_state.position();
            let some = asked.chunks(PEERS_PER_POLL).nth(round % asked.len().div_ceil(PEERS_PER_POLL).max(1));
            join_all(some.into_iter().flatten().map(|other| self.fetch_model_from(*other, position))).await;
        }
    }

    /// While no manager responds, identifies the instances at the `configured` addresses, because all those in the
    /// desired state may have been replaced or have moved. This ignores the local feature level, since the upgrade may
    /// have been finalized meanwhile. Runs until the future is dropped.
    pub async fn discover_peers(self: Arc<Self>, configured: Vec<String>) {
        let peers = self.dependencies.raft.peers();
        let watch = async |address: String| loop {
            quorate_raft::aligned_tick(POLL_INTERVAL).await;
            if self.reports_to.lock().is_none()
                && let Some(instance) = bootstrap_protocol::member_at(peers, &address).await
                && (!peers.addresses().contains_key(&instance) || peers.unreachable(instance) == Some(true))
            {
                peers.set_address(instance, &address);
            }
        };
        join_all(configured.into_iter().map(watch)).await;
    }

    async fn poll_instance(&self, instance: InstanceNumber) -> PollResponse {
        if instance == self.dependencies.membership.instance {
            return PollResponse::State(self.management_state().await);
        }
        if self.dependencies.raft.peers().unreachable(instance) == Some(true) {
            tokio::time::sleep(REDIAL).await;
        }
        self.send(instance, &Request::State).await.map_or_else(|polled| polled, PollResponse::State)
    }

    /// Polls all instances. A newer state is adopted, and the instances that only it names are polled too.
    pub async fn poll_peers(&self) -> Result<PeerPoll, PortError> {
        let store = &self.dependencies.desired_state;
        let mut polled = BTreeMap::new();
        let desired_state = loop {
            let desired_state = store.newest().ok_or_else(|| {
                PortError::NoMajority("this instance has not received any state from management yet".into())
            })?;
            let unasked: Vec<_> = desired_state
                .instances
                .iter()
                .map(|instance| instance.number)
                .filter(|number| !polled.contains_key(number))
                .collect();
            if unasked.is_empty() {
                break desired_state;
            }
            polled.extend(
                join_all(unasked.into_iter().map(|number| async move { (number, self.poll_instance(number).await) }))
                    .await,
            );
            for (number, polled) in &polled {
                if matches!(polled, PollResponse::State(state) if state.position > store.position()) {
                    self.fetch_model_from(*number, store.position()).await;
                }
            }
        };
        let model = desired_state.model.as_deref();
        let memberships = model.map(Model::memberships).unwrap_or_default();
        let instances = desired_state.instances.iter().map(|instance| PolledInstance {
            number: instance.number,
            name: instance.name.clone(),
            address: instance.peer_address.clone(),
            membership: instance
                .management
                .then(|| memberships.get(&instance.number).map_or(Stage::Voting, |membership| membership.stage)),
            has_management_role: model
                .and_then(|model| model.instances.get(&instance.number))
                .is_some_and(|instance| instance.spec.management),
            leaving: model.is_some_and(|model| model.topology.wanted.leaving.contains(&instance.number)),
            response: polled.remove(&instance.number).unwrap_or(PollResponse::Unreachable),
        });
        Ok(PeerPoll { position: desired_state.position(), level: desired_state.level, instances: instances.collect() })
    }

    /// Begins the generation after that of `newest`, and waits until this instance is active in it. Once the generation
    /// is in the desired state, it proceeds without this call.
    pub async fn begin_generation(&self, newest: Position) -> Result<(), PortError> {
        let model = self
            .model_after(Position::default())
            .filter(|model| model.generation == newest.generation && model.sequence >= newest.sequence);
        let mut model = model.ok_or_else(|| {
            PortError::Failed("the newest state changed, or could not be fetched; repeat the command".into())
        })?;
        if let Some(member) = self.member() {
            model.events.clone_from(&member.last_known().events);
        }
        let first = model.with_next_generation(self.dependencies.membership.instance, now_ms())?;
        self.dependencies.desired_state.begin_generation(&first)?;
        let (generation, request) = (first.generation, Request::BeginGeneration(Box::new(first)));
        join_all(self.peers_with_model().into_iter().map(|other| self.send::<()>(other, &request))).await;
        let begun = async {
            while self.member().is_none_or(|member| member.last_known().generation != generation) {
                tokio::time::sleep(GENERATION_POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(QUORUM_WAIT, begun).await.map_err(|_| {
            PortError::Unknown(format!(
                "era {generation} is recorded but not active yet, or a higher era has superseded it"
            ))
        })
    }
}
