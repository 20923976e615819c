//! Sends a session's role change to the active manager, and waits for every instance to apply it, so that it holds at
//! every gateway when the statement returns.
//!
//! An instance that does not respond in time is skipped, and gets the change with its next desired state. Changes of
//! databases (`database_changes`) and the announcement of a drain (`rebuilds`) use the same service.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use quorate_data::RoleCache;
use quorate_management::commands::roles::{AccessError, Change};
use quorate_management::commands::{databases, topology};
use quorate_management::service::{ACTIVE_TIMEOUT, PortError};
use quorate_management::{Command, InstanceNumber, Refused, Reply};
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{CallError, Class, Identity, Peers, Service};
use quorate_sql::error::{Error, SqlState};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::management::group::now_ms;
use crate::management::membership::ManagementMembership;

pub(super) const SERVICE: u8 = FIRST_FREE_SERVICE + 6;

/// How long an instance may take to learn of a change: several report intervals.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the active manager may take to decide.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    #[serde(rename = "Decide")]
    ChangeRoles(Change),
    /// The response is sent once the roles have this version.
    #[serde(rename = "Hear")]
    AwaitRoles(u64),
    /// From feature level 3 on.
    #[serde(rename = "DecideDatabase")]
    ChangeDatabase(databases::Change),
    /// The response is sent once the desired state with this sequence number is in effect. From feature level 3 on.
    #[serde(rename = "HearOrders")]
    AwaitDesiredState(u64),
    /// This start of an instance is about to drain. From feature level 5 on.
    Stopping { instance: InstanceNumber, incarnation: u64 },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    /// Carries the version of the roles, which is a sequence number of the model.
    Done(u64),
    Refused(Refused),
    /// Nothing was decided.
    #[serde(rename = "NotNow")]
    Unavailable,
    Unknown,
}

/// The client and the server side of this service on one instance.
#[derive(Clone)]
pub(super) struct SessionChanges {
    pub management: Weak<ManagementMembership>,
    pub roles: Weak<RoleCache>,
    pub peers: Peers,
    /// The runtime that handles requests. It is not the consensus runtime.
    pub runtime: tokio::runtime::Handle,
}

impl SessionChanges {
    /// Applies a role change. Errors: 40001 if the roles have changed meanwhile, 40003, 53400, 58000.
    pub(super) async fn propose(self, change: Change) -> Result<(), Error> {
        let until = Instant::now() + ACTIVE_TIMEOUT;
        let version = loop {
            match self.send_to_active(Request::ChangeRoles(change.clone())).await {
                Response::Done(version) => break version,
                Response::Unavailable if Instant::now() < until => tokio::time::sleep(RETRY_INTERVAL).await,
                Response::Unavailable => {
                    let message = "roles cannot be changed while a majority of the management instances is unavailable";
                    return Err(Error::new(SqlState::SYSTEM_ERROR, message).with_hint("quorate-admin mgmtExamine"));
                }
                Response::Unknown => {
                    let message = "the outcome of the role change is unknown";
                    return Err(
                        Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message).with_hint("Check pg_roles.")
                    );
                }
                Response::Refused(Refused::Roles(AccessError::Outdated)) => {
                    if let Change::Replace { version, .. } = change {
                        self.handle(Request::AwaitRoles(version + 1)).await;
                    }
                    return Err(Error::serialization_failure("the roles were changed by another session"));
                }
                Response::Refused(refused) => {
                    return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, refused.to_string()));
                }
            }
        };
        let all = self.peers.addresses().into_keys();
        join_all(all.map(|instance| timeout(PROPAGATION_TIMEOUT, self.send(instance, Request::AwaitRoles(version)))))
            .await;
        Ok(())
    }

    /// Sends a request to the active manager, without retries.
    pub(super) async fn send_to_active(&self, request: Request) -> Response {
        let Some(active) = self.management.upgrade().and_then(|management| management.active()) else {
            return Response::Unavailable;
        };
        timeout(PROPOSAL_TIMEOUT, self.send(active, request)).await.unwrap_or(Response::Unknown)
    }

    pub(super) async fn send(&self, instance: InstanceNumber, request: Request) -> Response {
        if instance == self.peers.identity().instance {
            return self.handle(request).await;
        }
        let message = serde_json::to_vec(&request).expect("it has no unserialisable parts");
        match self.peers.call(instance, Class::Bulk, SERVICE, message.into()).await {
            Ok(response) => serde_json::from_slice(&response).unwrap_or(Response::Unknown),
            Err(CallError::NotSent { .. }) => Response::Unavailable,
            Err(CallError::Lost { .. } | CallError::Refused { .. }) => Response::Unknown,
        }
    }

    async fn handle(&self, request: Request) -> Response {
        let command = match request {
            Request::ChangeRoles(change) => Command::Roles { change, at_ms: now_ms() },
            Request::ChangeDatabase(change) => Command::Databases { change, at_ms: now_ms() },
            Request::Stopping { instance, incarnation } => {
                Command::Topology { change: topology::Change::Stopping { instance, incarnation }, at_ms: now_ms() }
            }
            Request::AwaitDesiredState(sequence) => {
                let Some(mut desired_state) =
                    self.management.upgrade().map(|management| management.watch_desired_state())
                else {
                    return Response::Unavailable;
                };
                let applied = desired_state.wait_for(|desired_state| {
                    desired_state.as_ref().is_some_and(|desired_state| desired_state.sequence >= sequence)
                });
                let is_acknowledged = timeout(PROPAGATION_TIMEOUT, applied).await.is_ok_and(|applied| applied.is_ok());
                return if is_acknowledged { Response::Done(sequence) } else { Response::Unavailable };
            }
            Request::AwaitRoles(version) => {
                let Some(roles) = self.roles.upgrade() else { return Response::Unavailable };
                return timeout(PROPAGATION_TIMEOUT, roles.reach(version))
                    .await
                    .map_or(Response::Unavailable, |()| Response::Done(version));
            }
        };
        let Some(group) = self.management.upgrade().and_then(|management| management.member()) else {
            return Response::Unavailable;
        };
        match group.propose_if_active(command).await {
            Ok(Ok(Reply::Changed { sequence } | Reply::Already { sequence })) => Response::Done(sequence),
            Ok(Err(refused)) | Err(PortError::Refused(refused)) => Response::Refused(refused),
            Err(PortError::NotActive { .. } | PortError::NoMajority(_) | PortError::Failed(_)) => Response::Unavailable,
            Ok(Ok(_)) | Err(PortError::Unknown(_)) => Response::Unknown,
        }
    }

    /// Registers the peer service, and makes `roles` send its changes through it.
    pub(super) fn connect(self, roles: &RoleCache) {
        self.peers.register(SERVICE, Arc::new(self.clone()));
        roles.connect(Box::new(move |change| Box::pin(self.clone().propose(change))));
    }
}

impl Service for SessionChanges {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let this = self.clone();
        let response = self.runtime.spawn(async move {
            // The library's error may quote the input, so it is not passed on.
            let request = serde_json::from_slice(&message).map_err(|_| "a change of roles cannot be decoded")?;
            serde_json::to_vec(&this.handle(request).await).map(Bytes::from).map_err(|error| error.to_string())
        });
        Box::pin(async move { response.await.unwrap_or_else(|error| Err(format!("the answer failed: {error}"))) })
    }
}
