//! The gateway: a PostgreSQL wire server over [`quorate_sql::session::Session`].
//!
//! - [`Gateway`] accepts connections, limits their number and ends them
//! - [`startup`] reads the first messages of a connection, [`message`] all later ones, and [`reply`] writes responses
//! - `authentication` authenticates clients, using `scram`; `operators` does the same for `quorate-admin`
//! - `login_rules` selects a client's method of authentication, and `login_delay` slows down password guessing
//! - [`io`] holds a socket and its buffers: one write per response, backpressure, disconnection
//! - [`connection`] is a session's main loop: simple queries, errors, ReadyForQuery; `extended` adds the extended
//!   protocol and portals, and `copy` adds COPY
//! - `priority_demotion` accounts for a session's work and moves long statements to low-priority threads;
//!   `response_batching` runs short queries back to back
//! - [`registry`] tracks the sessions: cancel requests, limits, disconnection
//!
//! The gateway has no SQL logic: it decodes messages, calls the session and encodes the results.
//!
//! A statement error produces an ErrorResponse, and the session continues. A framing error, an exceeded limit or an
//! instance shutdown produces a FATAL ErrorResponse and closes the connection. When a client disconnects, its open
//! transaction is rolled back. Each session runs in its own task, so a panic ends only that session.
//!
//! Not supported: physical replication, the function call protocol, and password methods other than SCRAM.

use crate::authentication::Authenticated;
use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use quorate_platform::{Listener, Socket};
use quorate_sql::audit::AuditLog;
use quorate_sql::catalog::Roles;
use quorate_sql::context::Endpoints;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::format::Charset;
use quorate_sql::scratch::Scratch;
use quorate_sql::session::{Environment, Session, Timer};
use quorate_sql::statistics::TlsConnection;
use quorate_sql::storage::Database;
use quorate_tls::{Credentials, Negotiated};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

mod authentication;
pub mod connection;
mod copy;
mod extended;
mod function_call;
pub mod io;
mod login_audit;
mod login_delay;
mod login_rules;
pub mod message;
pub mod metrics;
mod operators;
mod pipeline;
mod priority_demotion;
pub mod registry;
mod replication;
pub mod reply;
mod response_batching;
mod scram;
pub mod startup;
mod values;

use connection::Connection;
use io::Io;
use login_audit::LoginAttempt;
use login_delay::Failures;
pub use login_rules::{LoginRules, LoginRulesError};
use metrics::Metrics;
pub use operators::Operator;
use priority_demotion::QueryPriority;
use registry::{EndReason, NewSession, Registration, Registry, SessionHandle};
use reply::Severity;
use startup::{Client, Parameters, StartupError, StartupRequest};

pub use registry::{ConnectionInfo, TransactionInfo};

/// How often to check for running statements whose clients have disconnected.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long [`Gateway::disconnect_all`] waits for sessions before it cancels their statements again.
const CANCEL_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long the last message to a client may take.
const FINAL_MESSAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Younger sessions are not drained, so that a short-lived client can finish its work and disconnect by itself.
const DRAIN_MIN_AGE: Duration = Duration::from_secs(1);

/// The configuration of a gateway.
#[derive(Clone, Debug)]
pub struct Config {
    /// The limit on concurrent sessions. Further ones are refused with 53300.
    pub max_connections: usize,
    /// The further sessions that only authenticated superusers may open.
    pub superuser_connections: usize,
    /// The origin of the limit, for the error that refused clients receive.
    pub connections_bound: String,
    /// How many connections beyond `max_connections` may be in startup, including cancel requests. Each further one
    /// evicts another pending connection.
    pub opening_connections_max: usize,
    /// The size limit of a client message, such as statement text, parameters or COPY data. Larger ones fail with
    /// 54000.
    pub message_bytes_max: usize,
    /// The time limit for startup and authentication.
    pub startup_timeout: Duration,
    /// How long sessions may take to end at shutdown before they are dropped.
    pub shutdown_grace: Duration,
    /// The memory that one statement may use for sorting, grouping and buffered results, in bytes.
    pub work_memory: usize,
    /// Statements that take at least this long are logged.
    pub slow_statement: Duration,
    /// A runtime with low-priority threads, for long queries.
    pub background: Option<tokio::runtime::Handle>,
    /// The TLS credentials.
    pub credentials: Option<Arc<Credentials>>,
    /// Remote clients may connect without TLS.
    pub without_tls: bool,
    /// Remote clients are trusted like local ones until the grid is secured.
    pub without_passwords: bool,
    /// The rules for new sessions. Without them, every role may connect from anywhere.
    pub login_rules: Option<LoginRules>,
    /// The log for logins, refusals and the changes that sessions make.
    pub audit: Option<Arc<dyn AuditLog>>,
    /// Whether successful logins are recorded there too.
    pub audits_logins: bool,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            max_connections: 200,
            superuser_connections: 3,
            connections_bound: "max_connections".to_owned(),
            opening_connections_max: 100,
            message_bytes_max: 64 * 1024 * 1024,
            startup_timeout: Duration::from_secs(10),
            shutdown_grace: Duration::from_secs(5),
            work_memory: 16 * 1024 * 1024,
            slow_statement: Duration::MAX,
            background: None,
            credentials: None,
            without_tls: false,
            without_passwords: false,
            login_rules: None,
            audit: None,
            audits_logins: true,
        }
    }
}

/// The databases that this instance serves; the server implements it.
pub trait Databases: Send + Sync {
    /// Opens a database by name.
    ///
    /// # Errors
    /// 3D000 when there is none of that name, 57P03 while it is not open.
    fn open(&self, name: &str) -> Result<Arc<dyn Database>, Error>;

    /// The roles that clients can log in as.
    ///
    /// # Errors
    /// 57P03 as long as they are not known.
    fn roles(&self) -> Result<Arc<Roles>, Error>;

    /// The number of this gateway in its grid, below 2048.
    fn gateway_number(&self) -> u32 {
        0
    }

    /// Called before authentication, where libpq takes 57P03 as a reason to try its next host.
    ///
    /// # Errors
    /// 57P03 while this instance could serve no database.
    fn admit_client(&self, _database: &str) -> Result<(), Error> {
        Ok(())
    }

    /// Whether a client that wants the leader of the database's home should try another instance.
    fn is_led_elsewhere(&self, _database: &str) -> bool {
        false
    }
}

/// How the clients of terminated sessions are informed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TerminationReason {
    /// They receive 57P01.
    AdminShutdown,
    /// The connection is closed without a message.
    ConnectionCut,
}

/// A PostgreSQL wire server.
pub struct Gateway {
    config: RwLock<Arc<Config>>,
    databases: Arc<dyn Databases>,
    /// Runs the multi-relation queries of all sessions.
    scratch: Arc<Scratch>,
    registry: Arc<Registry>,
    timer: Arc<dyn Timer>,
    failures: Failures,
    metrics: Arc<Metrics>,
    /// One share for each database.
    cpu_shares: Arc<quorate_budget::CpuShares>,
    /// The start time, as a `timestamptz`.
    started: i64,
}

impl Gateway {
    /// Creates a gateway without connections.
    pub fn new(config: Config, databases: Arc<dyn Databases>, scratch: Arc<Scratch>) -> Gateway {
        let (registry, failures) = Default::default();
        let metrics = Arc::new(Metrics::new(config.slow_statement));
        let started = quorate_sql::value::timestamp_from_system(std::time::SystemTime::now());
        let timer = Arc::new(quorate_platform::sleep);
        Gateway {
            config: RwLock::new(Arc::new(config)),
            databases,
            scratch,
            registry,
            timer,
            failures,
            metrics,
            cpu_shares: quorate_budget::CpuShares::new(quorate_platform::cores()),
            started,
        }
    }

    fn config(&self) -> Arc<Config> {
        self.config.read().clone()
    }

    /// Replaces the configuration. Open sessions stay, even if the new limits or rules would refuse them.
    pub fn reconfigure(&self, config: Config) {
        self.metrics.set_slow_threshold(config.slow_statement);
        *self.config.write() = Arc::new(config);
    }

    /// The gateway's counters.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Ends all sessions with 57P01, without waiting for them.
    pub fn end_all(&self) {
        self.registry.end(EndReason::Disconnected, |_| true);
    }

    /// Accepts connections until `shutdown`. Then ends all sessions with 57P01, waits for them for the grace period,
    /// and drops the rest. All tasks have ended when it returns. A gateway cannot serve again afterwards.
    pub fn serve(self: Arc<Self>, listener: Listener, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(self.accept_until(listener, shutdown))
    }

    async fn accept_until(self: Arc<Self>, listener: Listener, shutdown: CancellationToken) {
        let (mut sessions, mut pending) = (JoinSet::new(), quorate_platform::PendingConnections::default());
        let mut watch = tokio::time::interval(WATCH_INTERVAL);
        watch.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                Some(ended) = sessions.join_next() => report(ended),
                _ = watch.tick() => self.registry.cancel_abandoned(),
                accepted = listener.accept() => match accepted {
                    Ok((stream, client)) => {
                        let config = self.config();
                        let sessions_max = config.max_connections + config.superuser_connections;
                        // After a reload, the open sessions may exceed the limit.
                        let crowded =
                            sessions.len() >= sessions_max.max(self.registry.count()) + config.opening_connections_max;
                        let (gateway, evicted) = (self.clone(), pending.enter(client.ip(), |_| crowded));
                        let priority = Arc::<QueryPriority>::default();
                        let connection = gateway.connection(stream, client, evicted, shutdown.clone(), priority.clone());
                        sessions.spawn(priority_demotion::run(connection, priority, config.background.clone()));
                    }
                    Err(error) => {
                        // Probably out of file descriptors. Without a pause, the loop would spin.
                        tracing::error!(%error, "accept connection");
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                },
            }
        }
        drop(listener);
        let count = self.registry.close();
        tracing::info!(sessions = count, "gateway stops");
        let ended = tokio::time::timeout(self.config().shutdown_grace, async {
            while let Some(ended) = sessions.join_next().await {
                report(ended);
            }
        })
        .await;
        if ended.is_err() {
            tracing::warn!(sessions = sessions.len(), "dropping sessions that did not end in time");
            sessions.shutdown().await;
        }
    }

    /// Refuses new clients with 57P03, and ends each session with 57P01 once it is outside a transaction. Call it
    /// repeatedly until it returns true, which means that no session is left.
    pub fn drain(&self) -> bool {
        self.registry.drain(DRAIN_MIN_AGE) == 0
    }

    /// All sessions, ordered by process id.
    pub fn connections(&self) -> Vec<ConnectionInfo> {
        self.registry.connections()
    }

    /// The statement that a session is running or ran last, without its constants.
    pub fn statement_of(&self, process_id: i32) -> String {
        self.registry.statement_of(process_id)
    }

    /// The limit on sessions.
    pub fn connections_max(&self) -> usize {
        self.config().max_connections
    }

    /// The current number of sessions.
    pub fn connection_count(&self) -> usize {
        self.registry.count()
    }

    /// Ends all sessions of a database, waits until they are gone, and returns their number. It does not block new
    /// sessions: close the database first, so that [`Databases::open`] refuses them.
    pub async fn disconnect_all(&self, database: &str, reason: TerminationReason) -> usize {
        let connections = self.registry.connections();
        let present: HashSet<i32> =
            connections.iter().filter(|info| info.database == database).map(|info| info.process_id).collect();
        // A process id is reused only after a million others.
        let chosen = |info: &ConnectionInfo| present.contains(&info.process_id);
        let end = || match reason {
            TerminationReason::AdminShutdown => self.registry.end(EndReason::Disconnected, chosen),
            TerminationReason::ConnectionCut => self.registry.force_disconnect(chosen),
        };
        let count = end();
        // A statement that was just starting may have missed the first cancellation.
        while tokio::time::timeout(CANCEL_RETRY_INTERVAL, self.registry.wait_until_gone(chosen)).await.is_err() {
            end();
        }
        count
    }

    /// Ends each session of a database that has an open transaction when that transaction ends, and waits until they
    /// are gone. Sessions outside a transaction stay. Returns the number of ended sessions. There is no timeout.
    pub async fn disconnect_after_transactions(&self, database: &str) -> usize {
        let count = self.registry.end_after_transactions(|info| info.database == database);
        self.registry.wait_until_gone(|info| info.database == database && info.leaving).await;
        count
    }

    /// Ends a session if it is in its `transaction`th transaction, and waits until it is gone. That rolls the
    /// transaction back, unless its commit was in progress. Returns false if the session is not in that transaction.
    pub async fn end_transaction(&self, database: &str, process_id: i32, transaction: u64) -> bool {
        let chosen = |info: &ConnectionInfo| {
            info.process_id == process_id
                && info.database == database
                && info.transaction.is_some_and(|open| open.number == transaction)
        };
        if self.registry.end(EndReason::TransactionEnded, chosen) == 0 {
            return false;
        }
        // The session's next statement may have started in the meantime and missed the cancellation.
        let same = |info: &ConnectionInfo| info.process_id == process_id;
        while tokio::time::timeout(CANCEL_RETRY_INTERVAL, self.registry.wait_until_gone(same)).await.is_err() {
            self.registry.end(EndReason::TransactionEnded, same);
        }
        true
    }

    /// Serves one connection from accept to close.
    async fn connection(
        self: Arc<Self>,
        socket: Socket,
        address: SocketAddr,
        evicted: oneshot::Receiver<()>,
        shutdown: CancellationToken,
        priority: Arc<QueryPriority>,
    ) {
        if let Err(error) = prepare_socket(&socket) {
            tracing::debug!(%error, client = %address, "prepare socket");
        }
        let mut client = Some(Client::new(socket, address));
        let opened = tokio::select! {
            biased;
            opened = tokio::time::timeout(self.config().startup_timeout, Box::pin(self.open(&mut client))) => opened.unwrap_or_else(|_| {
                Err(message::violation("no complete startup packet and authentication within the startup timeout").into())
            }),
            _ = evicted => Err(self.too_many().into()),
            () = shutdown.cancelled() => Err(EndReason::Shutdown.error().into()),
        };
        let (parameters, authenticated, client) = match (opened, client) {
            (Ok(Some((parameters, authenticated))), Some(client)) => (parameters, authenticated, client),
            (Err(StartupError::Error(error)), Some(client)) => return self.refuse(client, &error).await,
            (Err(StartupError::Io(error)), _) => {
                return tracing::debug!(%error, client = %address, "connection failed during startup");
            }
            _ => return,
        };
        let (socket, encryption) = client.stream.into_parts();
        let tls = encryption.as_deref().map(Negotiated::of).map(|Negotiated { version, cipher, bits }| TlsConnection {
            version: version.to_owned(),
            cipher: cipher.to_owned(),
            bits,
            certificate: client.certificate.map(|subject| (subject.name, subject.issuer)),
        });
        let endpoints =
            socket.local_addr().ok().map(|server| Endpoints { client: address, server, server_started: self.started });
        let socket = Arc::new(socket);
        let new_session = NewSession {
            gateway: (self.databases.gateway_number() % 2048) as u16,
            user: parameters.user.clone(),
            database: parameters.database.clone(),
            application_name: parameters.setting("application_name").unwrap_or("").to_string(),
            client: address,
        };
        // Register before opening the database, so that closing a database and then disconnecting its sessions misses
        // none.
        let is_superuser = authenticated.as_ref().is_some_and(|role| role.is_superuser);
        let entered = {
            let config = self.config();
            let reserved = if is_superuser { config.superuser_connections } else { 0 };
            self.registry.register(new_session, &socket, config.max_connections + reserved)
        };
        let registration = entered.and_then(|registration| registration.ok_or_else(|| self.too_many()));
        let handle = registration
            .as_ref()
            .map_or_else(|_| Arc::new(SessionHandle::new(String::new())), |registration| registration.handle.clone());
        let mut io = Io::new((socket, encryption), handle.clone(), client.input, self.config().message_bytes_max);
        let (replicates, user, database) =
            (parameters.replicates, parameters.user.clone(), parameters.database.clone());
        let attempt = LoginAttempt { user: &user, database: Some(&database), client: address };
        let method = authenticated.as_ref().and_then(|role| role.system_user.clone());
        let session = match &registration {
            Ok(registration) => self.session(parameters, authenticated, registration).await,
            Err(error) => Err(error.clone()),
        };
        let session =
            session.and_then(|it| if replicates { it.0.check_replication_allowed().map(|()| it) } else { Ok(it) });
        match session {
            Ok((mut session, greeting)) => {
                io.output.extend_from_slice(&greeting);
                let port = endpoints.map_or(0, |endpoints| endpoints.server.port());
                session.describe_instance(self.config().max_connections, port, self.config().credentials.is_some());
                session.set_client_info(endpoints);
                session.set_tls(tls);
                quorate_budget::Serving::set_share(self.cpu_shares.of(&database));
                session.log_statements_with(log_statement);
                self.audit_login(&attempt, Some(session.user_database_pid().2), method.as_deref().unwrap_or("trust"));
                self.config().audit.iter().for_each(|log| session.audit_to(log.clone()));
                Connection::new(io, session, handle, self.metrics.clone(), priority, replicates)
                    .run(FINAL_MESSAGE_TIMEOUT)
                    .await;
            }
            Err(error) => {
                self.audit_refusal(&attempt, &error);
                io.output = self.rejection_error(&error);
                send_final_message(io.flush_at_end()).await;
            }
        }
    }

    /// Performs startup and authentication. Returns the session's parameters and authenticated role, or `None` if the
    /// client requests no session. `client` is `None` during the TLS handshake.
    async fn open(
        &self,
        client: &mut Option<Client>,
    ) -> Result<Option<(Parameters, Option<Authenticated>)>, StartupError> {
        while let Some(opening) = client {
            match startup::open(opening, self.config().credentials.is_some()).await? {
                StartupRequest::Session(parameters) => {
                    let authenticated = self.admit(opening, &parameters).await;
                    if let Err(StartupError::Error(error)) = &authenticated {
                        let (user, database) = (&*parameters.user, Some(&*parameters.database));
                        self.audit_refusal(&LoginAttempt { user, database, client: opening.address }, error);
                        opening.delay_refusal().await;
                    }
                    let authenticated = authenticated?;
                    return Ok(Some((parameters, authenticated)));
                }
                StartupRequest::Tls { is_direct } => {
                    if let Some((plain, credentials)) = client.take().zip(self.config().credentials.clone()) {
                        *client = Some(plain.encrypt(&credentials, is_direct).await?);
                    }
                }
                StartupRequest::Cancel { process_id, secret } => {
                    self.registry.cancel(process_id, secret);
                    // The client waits for the close, and treats a close without TLS's close_notify as a failure.
                    opening.stream.shutdown().await?;
                    break;
                }
                StartupRequest::Closed => break,
            }
        }
        Ok(None)
    }

    /// Applies the login rules, and authenticates the client.
    async fn admit(&self, client: &mut Client, parameters: &Parameters) -> Result<Option<Authenticated>, StartupError> {
        let config = self.config();
        client.require_tls(&config)?;
        self.databases.admit_client(&parameters.database)?;
        let roles = self.databases.roles()?;
        let method = client.method_for(parameters, &roles, &config)?;
        if parameters.wants_leader() && self.databases.is_led_elsewhere(&parameters.database) {
            let message = format!("this instance does not lead the home of database \"{}\"", parameters.database);
            let hint = "With quorate.connect_to=leader, list all instances as hosts, and retry if none accepts.";
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message).with_hint(hint).into());
        }
        client.authenticate(&parameters.user, method, &roles, &config, &self.failures).await
    }

    /// Counts a refused connection and encodes its ErrorResponse.
    fn rejection_error(&self, error: &Error) -> BytesMut {
        tracing::debug!(code = %error.code, "connection refused");
        self.metrics.note_refusal(error.code);
        let mut output = BytesMut::new();
        reply::error(error, Severity::Fatal, Charset::UTF8, &mut output);
        output
    }

    async fn refuse(&self, mut client: Client, error: &Error) {
        send_final_message(async {
            client.stream.write_all(&self.rejection_error(error)).await?;
            client.stream.shutdown().await
        })
        .await;
    }

    fn too_many(&self) -> Error {
        let Config { max_connections, connections_bound, .. } = &*self.config();
        Error::new(SqlState::TOO_MANY_CONNECTIONS, "sorry, too many clients already")
            .with_detail(format!("This instance allows at most {max_connections} sessions ({connections_bound})."))
            .with_hint("Connect to another instance, or end sessions that are not needed.")
    }

    /// Opens the database and creates the session. Also returns the startup response for the client.
    async fn session(
        &self,
        parameters: Parameters,
        authenticated: Option<Authenticated>,
        registration: &Registration,
    ) -> Result<(Session, BytesMut), Error> {
        let database = self.databases.open(&parameters.database)?;
        let environment = Environment {
            timer: self.timer.clone(),
            process_id: registration.process_id,
            startup_parameters: parameters.settings,
            work_memory: self.config().work_memory,
            scratch: self.scratch.clone(),
        };
        let mut session = Session::new(database, parameters.user, parameters.database, environment)?;
        if let Some(Authenticated { role, system_user, .. }) = authenticated {
            session.authenticated_as(role);
            system_user.into_iter().for_each(|identity| session.set_system_user(identity));
        }
        session.start().await?;
        registration.handle.set_session(&session);
        let mut greeting = BytesMut::with_capacity(1024);
        if let Some(unknown) = &parameters.negotiate {
            let unknown: Vec<&str> = unknown.iter().map(String::as_str).collect();
            reply::negotiate_protocol(&unknown, &mut greeting);
        }
        reply::authentication_ok(&mut greeting);
        for (name, value) in session.parameter_status() {
            reply::parameter_status(name, &value, session.format_settings().client_encoding, &mut greeting);
        }
        reply::backend_key(registration.process_id, registration.secret, &mut greeting);
        reply::ready(session.status(), &mut greeting);
        Ok((session, greeting))
    }
}

/// Disables Nagle's algorithm, which would only add latency because each response is already a single write.
fn prepare_socket(stream: &Socket) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    io::set_keep_alive(stream, quorate_sql::settings::KeepAlive::default())
}

/// Sends the final message, giving up after [`FINAL_MESSAGE_TIMEOUT`].
async fn send_final_message(sending: impl Future<Output = std::io::Result<()>>) {
    if let Ok(Err(error)) = tokio::time::timeout(FINAL_MESSAGE_TIMEOUT, sending).await {
        tracing::debug!(%error, "refusal not sent");
    }
}

/// Logs a statement for `log_statement`.
fn log_statement(session: &Session, statement: &str) {
    let (user, database, pid) = session.user_database_pid();
    tracing::info!(database, user, pid, statement, "statement");
}

/// Logs the panic of a session's task, if any.
fn report(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(%error, "a session panicked and was ended");
    }
}
