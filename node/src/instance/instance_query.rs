//! Serves the active manager's queries about this instance's sessions and elements, which it sends for operators.

use std::sync::{Arc, Weak};
use std::time::SystemTime;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_gateway::ConnectionInfo;
use quorate_management::InstanceNumber;
use quorate_management::service::messages::{InstanceRequest, InstanceResponse};
use quorate_proto::admin as pb;
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{Class, Identity, Peers, Service};
use tokio::sync::watch;

use super::databases::DatabaseRegistry;
use super::services::Services;
use crate::config::Config;

/// The peer service for instance queries.
pub(crate) const SERVICE: u8 = FIRST_FREE_SERVICE + 4;

/// Serves the queries of other instances.
pub(crate) struct Receiver {
    pub running: watch::Receiver<Option<Arc<Services>>>,
    pub databases: Weak<DatabaseRegistry>,
    /// The runtime that handles queries. It is not the consensus runtime.
    pub runtime: tokio::runtime::Handle,
}

impl Service for Receiver {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let (Some(running), Some(databases)) = (self.running.borrow().clone(), self.databases.upgrade()) else {
            return Box::pin(futures::future::ready(Err("the instance is starting or stopping".into())));
        };
        let response = self.runtime.spawn(async move {
            let request = serde_json::from_slice(&message).map_err(|error| format!("decode a question: {error}"))?;
            let response = handle(&running, &databases, &request).await?;
            serde_json::to_vec(&response).map(Bytes::from).map_err(|error| error.to_string())
        });
        Box::pin(async move { response.await.unwrap_or_else(|error| Err(format!("the answer failed: {error}"))) })
    }
}

/// Queries another instance.
pub(crate) async fn query(
    peers: &Peers,
    instance: InstanceNumber,
    request: &InstanceRequest,
) -> Result<InstanceResponse, String> {
    let message = serde_json::to_vec(request).map_err(|error| error.to_string())?;
    let bytes = peers.call(instance, Class::Bulk, SERVICE, Bytes::from(message)).await.map_err(|e| e.to_string())?;
    serde_json::from_slice(&bytes).map_err(|error| format!("decode the answer: {error}"))
}

/// Like [`query`], but goes through a third instance if the link to `instance` is down.
pub(crate) async fn query_with_relay(
    peers: &Peers,
    instance: InstanceNumber,
    request: &InstanceRequest,
) -> Result<InstanceResponse, String> {
    let message = serde_json::to_vec(request).map_err(|error| error.to_string())?;
    let bytes = peers.call_with_relay(instance, SERVICE, Bytes::from(message)).await.map_err(|e| e.to_string())?;
    serde_json::from_slice(&bytes).map_err(|error| format!("decode the answer: {error}"))
}

/// Handles a query about this instance.
pub(crate) async fn handle(
    running: &Services,
    databases: &DatabaseRegistry,
    request: &InstanceRequest,
) -> Result<InstanceResponse, String> {
    let elements = &running.elements;
    Ok(match request {
        InstanceRequest::Stop { drain } => {
            tracing::info!(drain, "an operator is stopping this instance");
            // Before the response, so that a request to stop the next instance sees this drain.
            running.raft.begin_drain();
            quorate_budget::run_blocking(|| running.stop.mark_deliberate("instanceStop"));
            if *drain { &running.stop.drained } else { &running.stop.now }.cancel();
            InstanceResponse::Stopping
        }
        InstanceRequest::Sessions { database } => {
            let incarnation = databases.incarnation();
            let describe = |info: &ConnectionInfo| {
                let statement = info.transaction.map(|_| databases.statement_of(info.process_id)).unwrap_or_default();
                pb::Connection { statement, ..session(info, incarnation) }
            };
            InstanceResponse::Sessions(databases.connections(database).iter().map(describe).collect())
        }
        InstanceRequest::SessionsOfRole { role } => {
            let own = databases.connections_where(|info| info.user == *role);
            InstanceResponse::Sessions(own.iter().map(|info| session(info, databases.incarnation())).collect())
        }
        InstanceRequest::Registries { request } => {
            InstanceResponse::Registries(databases.request_registries(request).await)
        }
        InstanceRequest::Failovers => InstanceResponse::Failovers(running.failovers.all(&running.raft)),
        InstanceRequest::Configuration => {
            let keys = quorate_budget::run_blocking(|| Config::keys(&running.origin));
            InstanceResponse::Configuration(
                keys.map(|keys| keys.to_string()).map_err(|error| format!("{:#}", anyhow::Error::from(error))),
            )
        }
        InstanceRequest::EndTransaction { database, incarnation, process_id, transaction } => InstanceResponse::Ended(
            *incarnation == databases.incarnation()
                && databases.end_transaction(database, *process_id, *transaction).await,
        ),
        InstanceRequest::Locks { database } => InstanceResponse::Locks(elements.held_locks(*database)),
        InstanceRequest::SurvivingCopies { database, lost } => {
            InstanceResponse::SurvivingCopies(quorate_budget::run_blocking(|| {
                elements.surviving_copies(*database, lost)
            })?)
        }
        InstanceRequest::SlotSizes { database } => {
            let database = databases.by_number(*database).ok_or("the database is not known here")?;
            InstanceResponse::SlotSizes(database.slot_sizes().await.map_err(|error| error.message.clone())?)
        }
        InstanceRequest::Elements { database } => {
            let (elements, database) = (elements.clone(), *database);
            // Reading sizes from the file system blocks.
            let details = quorate_platform::spawn_blocking(move || elements.details(database));
            InstanceResponse::Elements(details.await.map_err(|error| error.to_string())?)
        }
    })
}

fn session(info: &ConnectionInfo, incarnation: u32) -> pb::Connection {
    let state = match (info.busy, info.transaction) {
        (true, _) => "active",
        (false, None) => "idle",
        (false, Some(block)) if block.failed => "idle in transaction (aborted)",
        (false, Some(_)) => "idle in transaction",
    };
    pb::Connection {
        process_id: info.process_id,
        user: info.user.clone(),
        application_name: info.application_name.clone(),
        client: info.client.to_string(),
        since_ms: millis(info.since),
        state: state.to_owned(),
        transaction: info
            .transaction
            .map(|open| format!("{incarnation}.{}.{}", info.process_id, open.number))
            .unwrap_or_default(),
        transaction_since_ms: info.transaction.map_or(0, |block| millis(block.since)),
        transaction_id: info.transaction.map_or(0, |block| block.id),
        ..Default::default()
    }
}

pub(super) fn millis(time: SystemTime) -> i64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
