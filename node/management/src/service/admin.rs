//! Forwarding, proposing and stale reads, which all calls of the service share.
//!
//! Any instance accepts any request, and forwards it to the active manager. Without a management majority, reads return
//! the last known state, marked as stale.
//!
//! Clients rely on the error codes. UNAVAILABLE: nothing was decided, so retry. ABORTED: the outcome is unknown, so
//! check the status first. Every other code is a refusal.

use std::sync::Arc;
use std::time::Duration;

use quorate_proto::admin::{self as pb, AdminClient};
use tokio::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status as GrpcStatus};
use tracing::{info, warn};

use super::caller::on_behalf_of;
use super::live::LiveView;
use super::port::{Port, PortError};
use super::refusal::refusal;
use super::verify_progress::Verifications;
use crate::commands::{Command, Refused, Reply};
use crate::model::lifecycle::Target;
use crate::model::{Database, Millis, Model};

/// How long a request waits for an active management instance to appear: an ordinary failover takes less.
pub const ACTIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a connection to another instance may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The keepalive interval and timeout of a forwarded request, so that a hung process or a network that drops all
/// packets cannot block it forever.
const KEEPALIVE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(2));

/// The interval between checks for an active instance.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Counts how often a request was forwarded.
const FORWARDED: &str = "quorate-forwarded";

/// From a data instance to a management instance, and from there to the active one.
const FORWARDED_MAX: u32 = 2;

/// Implements `quorate.admin.v1.Admin` over a [`Port`].
pub struct AdminService {
    pub(super) port: Arc<dyn Port>,
    /// Held from the check that instances are dispensable until the action that depends on it.
    pub(super) stop_lock: tokio::sync::Mutex<()>,
    pub(super) verifications: Verifications,
}

impl AdminService {
    /// The service of one instance.
    pub fn new(port: Arc<dyn Port>) -> Self {
        Self { port, stop_lock: tokio::sync::Mutex::default(), verifications: Verifications::default() }
    }

    /// Runs a request locally or forwards it to the active manager, retrying until it gets a response or times out.
    pub(super) async fn route<Q, T, F, A>(
        &self,
        request: &Request<Q>,
        here: impl Fn() -> F + Send,
        there: impl Fn(AdminClient<Channel>, Request<Q>) -> A + Send,
    ) -> Result<Routed<T>, PortError>
    where
        Q: Clone + Send + Sync,
        F: Future<Output = Result<T, PortError>> + Send,
        A: Future<Output = Result<Response<T>, GrpcStatus>> + Send,
    {
        let hops = hops(request);
        let forwarded = hops >= FORWARDED_MAX;
        let until = Instant::now() + ACTIVE_TIMEOUT;
        let mut reason = "no active management instance is known".to_owned();
        loop {
            match here().await {
                Err(PortError::NotActive { active: Some(address) }) if !forwarded => {
                    match connect(&*self.port, &address).await {
                        Ok(client) => {
                            let mut copy = Request::new(request.get_ref().clone());
                            copy.metadata_mut().insert(FORWARDED, MetadataValue::from(hops + 1));
                            on_behalf_of(request, &mut copy);
                            match there(client, copy).await {
                                // It had just stepped down: nothing was decided there.
                                Err(status) if is_not_active(&status) => reason = status.message().to_owned(),
                                response => return Ok(Routed::Forwarded(response)),
                            }
                        }
                        Err(error) => {
                            reason = format!("the active management instance {address} does not answer: {error}")
                        }
                    }
                }
                Err(PortError::NotActive { .. }) if forwarded => {
                    return Err(PortError::NotActive { active: None });
                }
                Err(PortError::NotActive { .. }) => {}
                Err(PortError::NoMajority(why)) => reason = why,
                response => return response.map(Routed::Local),
            }
            if Instant::now() >= until {
                return Err(PortError::NoMajority(reason));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Serves a request that has no stale fallback.
    pub(super) async fn on_active<Q, T, F, A>(
        &self,
        request: &Request<Q>,
        here: impl Fn() -> F + Send,
        there: impl Fn(AdminClient<Channel>, Request<Q>) -> A + Send,
    ) -> Result<Response<T>, GrpcStatus>
    where
        Q: Clone + Send + Sync,
        F: Future<Output = Result<T, PortError>> + Send,
        A: Future<Output = Result<Response<T>, GrpcStatus>> + Send,
    {
        match self.route(request, here, there).await {
            Ok(Routed::Local(reply)) => Ok(Response::new(reply)),
            Ok(Routed::Forwarded(response)) => response,
            Err(error) => Err(refusal(error)),
        }
    }

    /// Proposes a change of a database.
    pub(super) async fn change<Q, A>(
        &self,
        request: Request<Q>,
        subject: (String, Option<String>),
        command: impl Fn(Millis) -> Command + Send + Sync,
        there: impl Fn(AdminClient<Channel>, Request<Q>) -> A + Send,
    ) -> Result<Response<pb::DbChangeReply>, GrpcStatus>
    where
        Q: Clone + Send + Sync,
        A: Future<Output = Result<Response<pb::DbChangeReply>, GrpcStatus>> + Send,
    {
        self.change_if(request, subject, || std::future::ready(Ok(())), command, there).await
    }

    /// Proposes a change of a database after checking a precondition that the model does not know.
    pub(super) async fn change_if<Q, F, A>(
        &self,
        request: Request<Q>,
        subject: (String, Option<String>),
        allowed: impl Fn() -> F + Send + Sync,
        command: impl Fn(Millis) -> Command + Send + Sync,
        there: impl Fn(AdminClient<Channel>, Request<Q>) -> A + Send,
    ) -> Result<Response<pb::DbChangeReply>, GrpcStatus>
    where
        Q: Clone + Send + Sync,
        F: Future<Output = Result<(), PortError>> + Send,
        A: Future<Output = Result<Response<pb::DbChangeReply>, GrpcStatus>> + Send,
    {
        let (database, instance) = subject;
        let propose = || {
            let (allowed, command) = (allowed(), command(self.port.now_ms()));
            let subject = (database.clone(), instance.clone());
            async move {
                allowed.await?;
                let reply = self.port.propose(command).await?.map_err(PortError::Refused)?;
                let (sequence, already) = match reply {
                    Reply::Changed { sequence } => (sequence, false),
                    Reply::Already { sequence } => (sequence, true),
                    Reply::Registered { .. } | Reply::Reported { .. } => {
                        return Err(PortError::Failed(format!("unexpected reply to a change: {reply:?}")));
                    }
                };
                info!(database = subject.0, sequence, already, "operator's change recorded");
                Ok(pb::DbChangeReply { database: subject.0, sequence, already, instance: subject.1 })
            }
        };
        match self.route(&request, propose, there).await {
            Ok(Routed::Local(reply)) => Ok(Response::new(reply)),
            // The connection broke after the request was sent, so its outcome is unknown.
            Ok(Routed::Forwarded(Err(status))) if status.details().is_empty() => {
                Err(refusal(PortError::Unknown(status.message().to_owned())))
            }
            Ok(Routed::Forwarded(response)) => response,
            Err(error) => Err(refusal(error)),
        }
    }

    /// Waits up to [`ACTIVE_TIMEOUT`] until every instance of a new grid is up, so that none is shown as missing just
    /// before it appears. Returns the latest model.
    pub(super) async fn wait_until_all_up(&self, made: Arc<Model>) -> Arc<Model> {
        let until = Instant::now() + ACTIVE_TIMEOUT;
        let mut model = made;
        while !model.instances.values().all(|instance| instance.up) && Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
            model = self.port.last_known().unwrap_or(model);
        }
        model
    }

    /// Serves a read from the newest state, or from the last known one together with the reason why it is stale.
    pub(super) async fn read_or_stale<Q, T, A>(
        &self,
        request: Request<Q>,
        response: impl Fn(&Model, &LiveView) -> Result<T, Refused> + Send + Sync,
        there: impl Fn(AdminClient<Channel>, Request<Q>) -> A + Send + Sync,
        stale: impl Fn(&mut T, pb::Stale) + Send,
    ) -> Result<Response<T>, GrpcStatus>
    where
        Q: Clone + Send + Sync,
        T: Send,
        A: Future<Output = Result<Response<T>, GrpcStatus>> + Send,
    {
        let read = || async {
            let model = self.port.read().await?;
            response(&model, &self.port.live()).map_err(PortError::Refused)
        };
        let gone = |response: &Result<Routed<T>, PortError>| matches!(response, Ok(Routed::Forwarded(Err(status))) if status.details().is_empty());
        let mut asked = self.route(&request, &read, &there).await;
        if gone(&asked) {
            // By now another one may be active. A read-only request is safe to retry.
            asked = self.route(&request, &read, &there).await;
        }
        let reason = match asked {
            Ok(Routed::Local(reply)) => return Ok(Response::new(reply)),
            Ok(Routed::Forwarded(Err(status))) if status.details().is_empty() => status.message().to_owned(),
            Ok(Routed::Forwarded(reply)) => return reply,
            Err(PortError::NoMajority(reason)) => reason,
            Err(error) => return Err(refusal(error)),
        };
        let Some(model) = self.port.last_known() else {
            return Err(refusal(PortError::NoMajority(reason)));
        };
        warn!(reason, "answered with the last known state");
        let mut reply = response(&model, &self.port.live()).map_err(|refused| refusal(PortError::Refused(refused)))?;
        stale(&mut reply, pb::Stale { known_ms: model.changed_ms, reason });
        Ok(Response::new(reply))
    }
}

/// Where a response came from.
pub(super) enum Routed<T> {
    Local(T),
    Forwarded(Result<Response<T>, GrpcStatus>),
}

async fn connect(port: &dyn Port, address: &str) -> Result<AdminClient<Channel>, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEPALIVE.0)
        .keep_alive_timeout(KEEPALIVE.1);
    Ok(AdminClient::new(port.connect(endpoint, address).await?)
        .max_decoding_message_size(quorate_proto::RESPONSE_BYTES_MAX as usize))
}

/// How often a request was forwarded until it came here.
fn hops<Q>(request: &Request<Q>) -> u32 {
    let count = request.metadata().get(FORWARDED).and_then(|count| count.to_str().ok());
    // An unreadable count is treated as the limit, so that the request cannot loop.
    count.map_or(0, |count| count.parse().unwrap_or(FORWARDED_MAX))
}

/// Translates the error of a forwarded change that older binaries do not implement.
pub(super) fn forwarded_change(status: GrpcStatus) -> GrpcStatus {
    match status.code() {
        Code::Unimplemented => refusal(PortError::Failed(
            "the active management instance runs an older version: upgrade that instance too".to_owned(),
        )),
        _ if status.details().is_empty() => refusal(PortError::Unknown(status.message().to_owned())),
        _ => status,
    }
}

/// The database with this name, unless its target is `Unloaded`.
pub(super) fn loaded<'m>(model: &'m Model, name: &str) -> Result<&'m Database, Refused> {
    let database = model.existing_database(name)?;
    if database.target == Target::Unloaded { Err(Refused::NotLoaded(name.to_owned())) } else { Ok(database) }
}

fn is_not_active(status: &GrpcStatus) -> bool {
    status.code() == Code::Unavailable && !status.details().is_empty()
}
