//! The supervisor's port for operators. It admits the same callers as its instances' ports, except for password logins,
//! which need a running instance.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_config::{PeerTls, Role};
use quorate_management::Model;
use quorate_management::planning::desired_state::DesiredState;
use quorate_management::service::{AccessLevel, Caller};
use quorate_proto::Refused;
use quorate_proto::supervisor::{self as pb, Supervisor, SupervisorServer};
use quorate_tls::{Accepted, Credentials, Kind, Protocol, Stream};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

use super::instance::{Handle, OperatorCommand};
use super::policy::State;
use crate::operator::{KEEPALIVE, Operator};
use crate::operator::{TLS_HANDSHAKE, refuse_operator};
use crate::presence::{self, Phase};

/// The limit on operator connections, and separately on connections that have not authenticated yet.
const CALLERS_MAX: usize = 64;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Authenticates operators.
struct Authenticator {
    instances: Vec<Handle>,
    /// The last credentials that could be loaded, and their directory.
    credentials: parking_lot::Mutex<Option<(PathBuf, Arc<Credentials>)>>,
}

/// The newest management model that any of the instances has saved.
fn newest_model(instances: &[Handle]) -> Option<Box<Model>> {
    let model_of =
        |supervised: &Handle| presence::read::<DesiredState>(&supervised.config.data.join("orders")).ok()??.model;
    tokio::task::block_in_place(|| {
        instances.iter().filter_map(model_of).max_by_key(|model| (model.generation, model.sequence))
    })
}

impl Authenticator {
    /// The strictest TLS mode among the current configurations, and the credentials.
    fn tls_settings(&self) -> (PeerTls, Option<Arc<Credentials>>) {
        let mut all: Vec<_> = self.instances.iter().map(|supervised| supervised.tls.borrow().clone()).collect();
        all.sort_by_key(|(peer_tls, _)| std::cmp::Reverse(*peer_tls));
        let mut known = self.credentials.lock();
        let mut directories = all.iter().filter_map(|(_, directory)| directory.as_ref());
        if !directories.clone().any(|directory| known.as_ref().is_some_and(|(opened, _)| opened == directory)) {
            let open = |directory: &PathBuf| {
                let own = Credentials::open(directory).ok().filter(|own| own.subject().kind == Some(Kind::Instance));
                Some((directory.clone(), own?))
            };
            *known = directories.find_map(open).or(known.take());
        }
        (all.first().map_or(PeerTls::Require, |(peer_tls, _)| *peer_tls), known.as_ref().map(|(_, own)| own.clone()))
    }

    async fn admit(&self, socket: TcpStream, from: SocketAddr) -> io::Result<Option<(Stream, Caller)>> {
        let caller = |name: &str, access_level| Caller {
            name: format!("{name} at {}", from.ip()),
            access_level,
            credential: None,
        };
        let mut first = [0];
        socket.peek(&mut first).await?;
        let (peer_tls, credentials) = self.tls_settings();
        let own = match credentials {
            Some(own) if first == [TLS_HANDSHAKE] && peer_tls >= PeerTls::Accept => own,
            _ if peer_tls == PeerTls::Require => {
                return refuse_operator(socket.into(), quorate_proto::NEEDS_CERTIFICATE).await.map(|()| None);
            }
            _ => return Ok(Some((socket.into(), caller("somebody", AccessLevel::Operator)))),
        };
        let Accepted { stream, protocol: Some(Protocol::Admin), caller: Some(subject), .. } =
            own.accept_member(socket.into()).await?
        else {
            return Ok(None);
        };
        // Earlier revocations stay in force while the disk is missing.
        newest_model(&self.instances).into_iter().for_each(|model| own.set_revoked(model.refused_keys()));
        let access_level = match subject.kind.filter(|_| !own.is_revoked(&subject.key)) {
            Some(Kind::Operator | Kind::Instance) => AccessLevel::Operator,
            Some(Kind::Viewer) => AccessLevel::Viewer,
            _ => {
                return refuse_operator(
                    stream,
                    "the certificate is revoked, or is not an operator or viewer certificate",
                )
                .await
                .map(|()| None);
            }
        };
        Ok(Some((stream, caller(&format!("{subject} with key {}", subject.key), access_level))))
    }
}

/// Serves until it is dropped.
pub(super) async fn serve(listener: TcpListener, instances: Vec<Handle>) -> anyhow::Result<()> {
    let authenticator =
        Arc::new(Authenticator { instances: instances.clone(), credentials: parking_lot::Mutex::default() });
    let ((operators, admitted), places) = (mpsc::channel(16), Arc::new(Semaphore::new(CALLERS_MAX)));
    let accept = async {
        let (mut handshakes, mut silent) = (JoinSet::new(), quorate_platform::PendingConnections::default());
        loop {
            let Ok((socket, from)) = listener.accept().await else {
                // Out of file descriptors, most likely: without a pause this would spin.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            while handshakes.try_join_next().is_some() {}
            let evicted = silent.enter(from.ip(), |count| count >= CALLERS_MAX);
            let (authenticator, operators, places) = (authenticator.clone(), operators.clone(), places.clone());
            handshakes.spawn(async move {
                let admitted = tokio::select! {
                    admitted = tokio::time::timeout(HANDSHAKE_TIMEOUT, authenticator.admit(socket, from)) => admitted,
                    _ = evicted => return,
                };
                if let (Ok(Ok(Some((stream, caller)))), Ok(permit)) = (admitted, places.try_acquire_owned()) {
                    drop(operators.send(Operator::new(stream, caller, permit)).await);
                }
            });
        }
    };
    let serving = tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE.0))
        .http2_keepalive_timeout(Some(KEEPALIVE.1))
        .add_service(SupervisorServer::new(Service(instances)))
        .serve_with_incoming(ReceiverStream::new(admitted).map(io::Result::Ok));
    tokio::select! {
        served = serving => Ok(served?),
        () = accept => Ok(()),
    }
}

struct Service(Vec<Handle>);

fn name_of(supervised: &Handle) -> String {
    format!("{}.{}", supervised.config.host, supervised.config.instance)
}

fn refusal(code: Code, text: String) -> Status {
    Refused { number: 0, text, hint: String::new() }.into_status(code)
}

#[tonic::async_trait]
impl Supervisor for Service {
    async fn instances(&self, _: Request<pb::InstancesRequest>) -> Result<Response<pb::InstancesReply>, Status> {
        let mut all = BTreeMap::new();
        let mut add = |name: String, data, management, supervisor: Option<String>| {
            all.insert(
                name.clone(),
                pb::KnownInstance { name, data, management, supervisor: supervisor.unwrap_or_default() },
            );
        };
        if let Some(model) = newest_model(&self.0) {
            for instance in model.instances.values() {
                let manages = model.management().any(|manager| manager.number == instance.number);
                add(instance.full_name(), instance.spec.data, manages, instance.supervisor.clone());
            }
        }
        for supervised @ Handle { config, .. } in &self.0 {
            add(
                name_of(supervised),
                config.has(Role::Data),
                config.has(Role::Management),
                config.supervision.advertised_address().map(ToString::to_string),
            );
        }
        Ok(Response::new(pb::InstancesReply { instances: all.into_values().collect() }))
    }

    async fn exec(&self, request: Request<pb::ExecRequest>) -> Result<Response<pb::ExecReply>, Status> {
        let caller = request.extensions().get::<Caller>().cloned().ok_or_else(|| Status::unauthenticated("nobody"))?;
        let pb::ExecRequest { instance, action, force } = request.into_inner();
        let supervised = self.0.iter().find(|supervised| name_of(supervised) == instance);
        let supervised = supervised.ok_or_else(|| {
            refusal(Code::NotFound, format!("its supervisor was not given the configuration of {instance}"))
        })?;
        let command = match action.as_str() {
            "status" => None,
            "start" => Some(OperatorCommand::Start { force }),
            "stop" => Some(OperatorCommand::Stop { by: caller.name.clone(), force }),
            "restart" => Some(OperatorCommand::Restart { force }),
            _ => {
                return Err(refusal(
                    Code::InvalidArgument,
                    "the action must be start, stop, restart or status".to_owned(),
                ));
            }
        };
        let outcome = match command {
            None => Ok(String::new()),
            Some(command) => {
                let is_allowed = caller.access_level >= AccessLevel::Operator;
                tracing::info!(caller = caller.name, instance, action, force, is_allowed, "an operator's command");
                if !is_allowed {
                    return Err(refusal(
                        Code::PermissionDenied,
                        format!("This command is not permitted for {}", caller.name),
                    ));
                }
                submit(supervised.clone(), command).await
            }
        };
        let (code, message) = outcome.map_or_else(|why| (1, format!("{why:#}")), |message| (0, message));
        Ok(Response::new(pb::ExecReply { code, message, status: Some(supervised.status.borrow().1.clone()) }))
    }
}

fn is_ready(state: State) -> bool {
    matches!(state, State::Running(Phase::Loaded | Phase::Opened))
}

/// Submits a command and waits for its result. The command continues if the operator disconnects.
async fn submit(mut supervised: Handle, command: OperatorCommand) -> anyhow::Result<String> {
    let (stops, ((before, _), (response, answered))) =
        (matches!(command, OperatorCommand::Stop { .. }), (supervised.status.borrow().clone(), oneshot::channel()));
    // A restart is done when the next instance can be restarted.
    let has_to_be_ready = matches!(command, OperatorCommand::Restart { .. }) && is_ready(before);
    if matches!(command, OperatorCommand::Restart { .. }) && before == State::Stopped {
        return Ok(format!("Instance {} was stopped on purpose, and stays stopped.", supervised.config.instance));
    }
    let gone = || anyhow::anyhow!("its supervisor is shutting down");
    supervised.commands.send((command, response)).await.map_err(|_| gone())?;
    let ended = answered.await.map_err(|_| gone())??;
    let (name, address) = (&supervised.config.instance, supervised.config.peer_listen.to_string());
    let said = |pid: u32, what: &str| {
        format!("Instance {name} (PID: {pid}, port: {}) {what}", address.rsplit(':').next().unwrap_or_default())
    };
    if stops {
        return Ok(ended.map_or_else(|| format!("Instance {name} is already stopped."), |pid| said(pid, "stopped.")));
    }
    let is_settled = |(state, _): &(State, pb::Supervised)| match state {
        State::Running(Phase::Starting) | State::Error => false,
        State::Running(Phase::Loading) => !has_to_be_ready,
        _ => true,
    };
    let limit = supervised.config.supervision.start_timeout;
    drop(tokio::time::timeout(limit, supervised.status.wait_for(is_settled)).await);
    let now = supervised.status.borrow().clone();
    match &now {
        (State::Running(phase), status) if *phase != Phase::Stopping && is_settled(&now) => {
            Ok(said(status.process_id, "startup OK."))
        }
        (state, status) => {
            let reason = status.changes.last().map_or("", |change| &change.reason);
            anyhow::bail!("Instance {name} is {}: {reason}", state.as_str())
        }
    }
}
