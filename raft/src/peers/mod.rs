//! Connections between the instances of a grid.
//!
//! Each instance opens two connections to each peer, so that small urgent messages do not wait behind large ones. The
//! *consensus* connection carries appends, votes and quorum checks. The *bulk* connection carries SQL requests and
//! snapshots. A connection carries many calls at once, and messages that are ready together share one write. Requests
//! reach their service in the order in which they were sent on the connection. Responses return in any order.
//!
//! A failed call reports whether the peer may have received it: [`CallError::NotSent`] means no, and
//! [`CallError::Lost`] means possibly. All calls on a connection are lost when its socket breaks, or when the peer
//! ignores pings for [`SILENCE_MAX`]. A silent bulk connection is dropped sooner if the peer responds through a third
//! instance. [`Peers::call_with_relay`] goes through a third instance if the direct connection is down or loses large
//! packets (see `mtu_probe`).
//!
//! A connection begins with a hello, which carries the wire version, the grid's UUID and both instance numbers. A
//! mismatch is refused with a reason. The handshake follows (see `handshake`). It refuses a peer whose binary is too
//! old for the grid, or whose data directory is a stale copy.

mod frame;
mod handshake;
mod latency;
mod link;
pub(crate) mod log_marks;
mod mtu_probe;
mod non_members;
mod rate_limited_warnings;
mod relay;
mod server;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, join_all};
use parking_lot::{Mutex, RwLock};
use quorate_tls::{Credentials, Stream};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::types::{InstanceId, LogMark};
use frame::Hello;
use handshake::{Peer, PeerRegistry};
use link::Link;
use mtu_probe::MtuProbeResults;
use rate_limited_warnings::WarningLimiter;
use server::InboundConnections;

pub use frame::{HELLO_BYTES, is_partial_hello};
pub use handshake::{ProcessStart, random_start_number};
pub use link::Call;

/// A peer that ignores pings for this long is considered unreachable.
pub const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Largest message in bytes; larger ones are refused before they are sent.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// The version of the hello and frame formats.
pub const WIRE_VERSION: u16 = 4;

/// How long the startup check waits for peers. A peer whose host is down or partitioned never responds.
const STARTUP_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The first bytes of a peer connection. No HTTP/2 connection begins with them, so both protocols can share a port.
pub const PREFACE: &[u8; 4] = b"QRM1";

/// Selects one of the two connections to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Class {
    /// For small, urgent messages.
    Consensus,
    /// For large or numerous messages.
    Bulk,
}

/// Identifies an instance to its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The grid; nil before it exists.
    pub grid: Uuid,
    /// This instance; 0 before the grid exists.
    pub instance: InstanceId,
    /// The number of times that this instance has been started.
    pub incarnation: u32,
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The peer has certainly not received the request.
    #[error("instance {to} cannot be reached: {reason}")]
    NotSent {
        /// The peer.
        to: InstanceId,
        /// What failed.
        reason: String,
    },
    /// The peer may have received the request, and may have executed it.
    #[error("connection to instance {to} broke before it answered: {reason}")]
    Lost {
        /// The peer.
        to: InstanceId,
        /// What failed.
        reason: String,
    },
    /// The peer's service returned an error.
    #[error("instance {to} answered: {message}")]
    Refused {
        /// The peer.
        to: InstanceId,
        /// The service's message.
        message: String,
    },
}

/// A handler for requests from peers.
pub trait Service: Send + Sync + 'static {
    /// Handles one request. Requests are started in their order of arrival: each future is polled once before the next
    /// request is taken. Long-running work must be spawned. An `Err` reaches the caller as [`CallError::Refused`].
    fn call(&self, from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;

    /// Whether callers outside the grid may call it (see [`Peers::call_address`]).
    fn allows_non_members(&self) -> bool {
        false
    }
}

/// The number that identifies a service in a request.
pub type ServiceId = u8;

/// A handle to the peer connections of one instance. Clones share the same connections.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    identity: RwLock<Identity>,
    services: RwLock<HashMap<ServiceId, Arc<dyn Service>>>,
    links: Mutex<HashMap<(InstanceId, Class), Arc<Link>>>,
    addresses: RwLock<HashMap<InstanceId, String>>,
    /// The number of inbound connections from each peer. A peer without any is down or partitioned.
    incoming: watch::Sender<HashMap<InstanceId, usize>>,
    /// The peers whose address refuses connections.
    exited: watch::Sender<BTreeSet<InstanceId>>,
    inbound: Mutex<InboundConnections>,
    registry: PeerRegistry,
    warnings: WarningLimiter,
    mtu_probes: MtuProbeResults,
    latencies: latency::Latencies,
    /// Limits the concurrent calls from non-members.
    non_member_permits: Semaphore,
    /// The last grid member that connected before this instance joined a grid, and when.
    caller_before_join: Mutex<Option<(Identity, tokio::time::Instant)>>,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    runtime: OnceLock<tokio::runtime::Handle>,
    bulk_runtime: OnceLock<tokio::runtime::Handle>,
    /// If set, outbound connections use TLS with these credentials.
    credentials: OnceLock<Arc<Credentials>>,
}

impl Shared {
    /// Spawns a task on the consensus runtime, regardless of the caller's runtime.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        match self.runtime.get() {
            Some(runtime) => drop(self.tasks.spawn_on(task, runtime)),
            None => drop(self.tasks.spawn(task)),
        }
    }

    /// Compares this process with a peer's record of this instance. Drops all connections if the record shows that this
    /// process runs on a stale copy of the data directory.
    fn check_own_start(&self, newest: Option<ProcessStart>, mark: Option<LogMark>) {
        if !self.registry.check_own_start(newest, mark) {
            self.drop_refused_connections();
        }
    }

    /// Records a peer that has completed the handshake, or returns why it is refused.
    fn admit(&self, peer: &Peer) -> Result<(), String> {
        if self.registry.admit(peer)? {
            self.drop_refused_connections();
        }
        Ok(())
    }

    /// Closes the connections to and from peers that are now refused.
    fn drop_refused_connections(&self) {
        let is_admitted = |peer: &Peer| self.registry.refusal(peer).is_none();
        self.links.lock().retain(|_, link| link.peer().is_none_or(|peer| is_admitted(&peer)));
        self.inbound.lock().retain(is_admitted);
    }
}

impl Peers {
    /// Creates the handle. Each connection is opened by its first call.
    pub fn new(identity: Identity) -> Self {
        Self::with_starts(identity, BTreeMap::new())
    }

    /// Like [`Peers::new`], but able to detect that the data directory is a stale copy. Each start of an instance draws
    /// a random number. `starts` has that number for each incarnation that has run on this directory, including the
    /// current one.
    pub fn with_starts(identity: Identity, starts: BTreeMap<u32, u64>) -> Self {
        Self {
            shared: Arc::new(Shared {
                identity: RwLock::new(identity),
                services: RwLock::new(HashMap::new()),
                links: Mutex::new(HashMap::new()),
                addresses: RwLock::new(HashMap::new()),
                incoming: watch::channel(HashMap::new()).0,
                exited: watch::channel(BTreeSet::new()).0,
                inbound: Mutex::default(),
                registry: PeerRegistry::new(identity.incarnation, starts),
                warnings: WarningLimiter::default(),
                mtu_probes: MtuProbeResults::default(),
                latencies: latency::Latencies::default(),
                non_member_permits: Semaphore::new(non_members::CONCURRENT_CALLS_MAX),
                caller_before_join: Mutex::default(),
                stop: CancellationToken::new(),
                tasks: TaskTracker::new(),
                runtime: OnceLock::new(),
                bulk_runtime: OnceLock::new(),
                credentials: OnceLock::new(),
            }),
        }
    }

    /// Makes all outbound connections use TLS. Must precede the first call to a peer. The listener decides whether
    /// inbound connections need TLS.
    pub fn use_tls(&self, credentials: Arc<Credentials>) {
        assert!(self.shared.credentials.set(credentials).is_ok(), "it is set only once");
    }

    /// Refuses an inbound connection, and sends the peer the reason.
    pub async fn refuse(&self, mut stream: Stream, from: SocketAddr, reason: &str) -> io::Result<()> {
        server::warn_refused(&self.shared, from, reason);
        // Closing a socket with unread data resets the connection, which would discard the response.
        Hello::read(&mut stream).await?.ok();
        frame::write_hello_response(&mut stream, Some(reason)).await
    }

    /// This instance's identity.
    pub fn identity(&self) -> Identity {
        *self.shared.identity.read()
    }

    /// Sets the identity once the grid exists. Drops the outbound connections, which carry the old identity.
    pub fn set_identity(&self, identity: Identity) {
        assert_eq!(identity.incarnation, self.start().incarnation, "a process is one start of its instance");
        *self.shared.identity.write() = identity;
        self.shared.links.lock().clear();
    }

    /// Sets the identity, and reports this instance as starting until [`Peers::check_startup`] completes.
    pub fn begin_startup(&self, identity: Identity) {
        self.shared.registry.set_starting(true);
        self.set_identity(identity);
    }

    /// Like [`Peers::set_identity`], but also asks all known peers whether this process runs on a stale copy of its
    /// data directory. Nothing else is served or called meanwhile. Takes at most a second. Returns `false` if the
    /// instance must exit (see [`Peers::await_stale_copy`]).
    pub async fn check_startup(&self, identity: Identity) -> bool {
        self.begin_startup(identity);
        let others = self.addresses().into_iter().filter(|(to, _)| *to != identity.instance);
        let handshakes = join_all(others.map(|(to, address)| async move {
            let hello = Hello { class: Hello::class(Class::Consensus), from: identity, to };
            // A peer that is unreachable now runs the same check when it connects later.
            drop(link::connect_with_handshake(&self.shared, &address, &hello, &mut BytesMut::new(), || {}).await);
        }));
        tokio::select! {
            _ = tokio::time::timeout(STARTUP_CHECK_TIMEOUT, handshakes) => {}
            () = self.await_stale_copy() => {}
        }
        self.shared.registry.set_starting(false);
        !*self.shared.registry.watch_stale_copy().borrow()
    }

    /// Completes when a peer reveals that a newer copy of this instance's data directory has been in use. This process
    /// can then no longer communicate, and its directory must not be used again.
    pub async fn await_stale_copy(&self) {
        let mut is_stale = self.shared.registry.watch_stale_copy();
        if is_stale.wait_for(|is_stale| *is_stale).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// The incarnation and random number that identify this process.
    pub fn start(&self) -> ProcessStart {
        self.shared.registry.own_start()
    }

    /// Records an instance's newest start according to the grid's records, with its random number if known. Closes the
    /// connections to any other process that runs as that instance.
    pub fn record_start(&self, instance: InstanceId, incarnation: u32, number: Option<u64>) {
        let start = ProcessStart { incarnation, number };
        if instance == self.identity().instance {
            self.shared.check_own_start(Some(start), None);
        } else if self.shared.registry.record_start(instance, start) {
            self.shared.drop_refused_connections();
        }
    }

    /// From now on, refuses peers that do not support this feature level. The required level never decreases.
    pub fn require_level(&self, level: u32) {
        self.shared.registry.require_level(level);
        self.shared.drop_refused_connections();
    }

    /// The highest feature level that each peer last reported. Omits peers that have never been connected.
    pub fn levels(&self) -> HashMap<InstanceId, u32> {
        self.shared.registry.levels()
    }

    /// Sets the address (`host:port`) of a peer; an existing connection to another address is replaced.
    pub fn set_address(&self, instance: InstanceId, address: &str) {
        let before = self.shared.addresses.write().insert(instance, address.to_owned());
        if before.as_deref() != Some(address) {
            self.shared.links.lock().retain(|(to, _), _| *to != instance);
        }
    }

    /// Removes the address and the outbound connections of an instance that has left the grid.
    pub fn forget(&self, instance: InstanceId) {
        if self.shared.addresses.write().remove(&instance).is_none() {
            return;
        }
        self.shared.links.lock().retain(|(to, _), _| *to != instance);
    }

    /// The known peers' addresses.
    pub fn addresses(&self) -> HashMap<InstanceId, String> {
        self.shared.addresses.read().clone()
    }

    /// Registers the handler for a service number. Register all services before calling [`Peers::accept`].
    pub fn register(&self, id: ServiceId, service: Arc<dyn Service>) {
        let before = self.shared.services.write().insert(id, service);
        assert!(before.is_none(), "service {id} is registered once");
    }

    /// Serves a connection that a peer opened; its preface is still unread. Returns when the connection ends.
    pub async fn accept(&self, stream: impl Into<Stream>, from: SocketAddr) {
        self.serve_connection(stream.into(), from).await;
    }

    /// Boxed, so that this hot loop is compiled here and not in the caller's less optimized crate.
    fn serve_connection(&self, stream: Stream, from: SocketAddr) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let end = self.shared.stop.child_token();
            tokio::select! {
                result = server::serve(&self.shared, stream, from, &end) => if let Err(error) = result {
                    tracing::debug!(%from, %error, "peer connection ended");
                },
                () = end.cancelled() => {}
            }
        })
    }

    /// Sends a request and waits for its response, for as long as the connection lives. Callers should add a timeout,
    /// and treat the outcome as unknown if it expires.
    pub async fn call(
        &self,
        to: InstanceId,
        class: Class,
        service: ServiceId,
        message: Bytes,
    ) -> Result<Bytes, CallError> {
        self.send(to, class, service, message).await
    }

    /// Like [`Peers::call`] on the bulk connection, but goes through a third instance if the peer is not directly
    /// reachable. The service then sees the third instance as the caller.
    pub async fn call_with_relay(
        &self,
        to: InstanceId,
        service: ServiceId,
        message: Bytes,
    ) -> Result<Bytes, CallError> {
        if self.is_lossy(to) {
            let direct = CallError::NotSent { to, reason: "large packets are lost on the way".into() };
            match Box::pin(relay::call(self, to, service, &message, direct)).await {
                // No relay is available. Try directly, because a small message still gets through.
                Err(CallError::NotSent { .. }) => {}
                result => return result,
            }
        }
        match self.call(to, Class::Bulk, service, message.clone()).await {
            Err(direct @ CallError::NotSent { .. }) => relay::call(self, to, service, &message, direct).await,
            result => result,
        }
    }

    /// Like [`Peers::call`], but queues the request before it returns, so consecutive requests arrive in order.
    pub fn send(&self, to: InstanceId, class: Class, service: ServiceId, message: Bytes) -> Call {
        match self.link(to, class) {
            Ok(link) => link.send(service, message),
            Err(error) => Call::failed(error),
        }
    }

    /// Makes a single call to an address over a new connection. This works before the instances belong to a grid.
    pub async fn call_address(&self, address: &str, service: ServiceId, message: Bytes) -> Result<Bytes, io::Error> {
        non_members::call(&self.shared, address, service, message).await
    }

    /// A grid member that has recently connected to this instance, although this instance has not joined a grid yet. A
    /// running member reconnects several times a second, so an older connection attempt is ignored.
    pub fn caller_before_join(&self) -> Option<Identity> {
        self.shared.caller_before_join.lock().filter(|(_, at)| at.elapsed() < SILENCE_MAX).map(|(caller, _)| caller)
    }

    /// Watches the peers whose host refuses connections, which means that their process has exited. A host that is down
    /// or partitioned does not respond at all, and is not included.
    pub(crate) fn watch_exited(&self) -> watch::Receiver<BTreeSet<InstanceId>> {
        self.shared.exited.subscribe()
    }

    /// Whether a peer's host refuses connections, as it does once the peer's process has exited.
    pub fn has_exited(&self, instance: InstanceId) -> bool {
        self.shared.exited.borrow().contains(&instance)
    }

    /// Watches the number of inbound connections from each peer.
    pub fn incoming(&self) -> watch::Receiver<HashMap<InstanceId, usize>> {
        self.shared.incoming.subscribe()
    }

    /// Opens the consensus connection to a peer, unless it already exists.
    pub fn dial(&self, instance: InstanceId) {
        // This fails only for an instance without an address, which is no longer a peer.
        drop(self.link(instance, Class::Consensus));
    }

    /// Asks the peer `from` whether it has a connection to `to`, which may be this instance. `None` if `from` is
    /// unreachable.
    pub(crate) async fn reaches(&self, from: InstanceId, to: InstanceId) -> Option<bool> {
        // Use the consensus connection: leadership transfers wait for the response, and the bulk one may have stalled.
        relay::reaches(self, (from, Class::Consensus), to).await
    }

    /// Asks `peer` whether it has an inbound connection from `from`. `None` if `peer` is unreachable.
    pub(crate) async fn has_connection_from(&self, peer: InstanceId, from: InstanceId) -> Option<bool> {
        relay::has_connection_from(self, peer, from).await
    }

    pub(crate) fn set_heartbeat(&self, interval: Duration) {
        self.shared.latencies.set_heartbeat(interval);
    }

    /// Whether the round trips to most peers keep being slow.
    pub(crate) fn is_slow(&self) -> bool {
        self.shared.latencies.are_most_slow()
    }

    /// Whether a peer has recently taken longer than the heartbeat interval to answer a ping. Time that the ping spent
    /// behind other messages does not count.
    pub fn has_lagged(&self, peer: InstanceId) -> bool {
        self.shared.latencies.has_lagged(peer)
    }

    /// Whether the last attempt to reach a peer failed. `None` if there has been no attempt.
    pub fn unreachable(&self, instance: InstanceId) -> Option<bool> {
        let links = self.shared.links.lock();
        links
            .get(&(instance, Class::Bulk))
            .or_else(|| links.get(&(instance, Class::Consensus)))
            .map(|link| link.is_down())
    }

    /// Whether the bulk connection to a peer is up and carries large messages. Starts to open it if it does not exist.
    fn is_connected(&self, instance: InstanceId) -> bool {
        !self.is_lossy(instance) && self.link(instance, Class::Bulk).is_ok_and(|link| link.is_connected())
    }

    /// Ends all connections and waits for their tasks.
    pub async fn shut_down(&self) {
        self.shared.stop.cancel();
        self.shared.links.lock().clear();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }

    /// Completes when the connections are shut down.
    pub(crate) async fn stopped(&self) {
        self.shared.stop.cancelled().await;
    }

    pub(crate) fn spawn_until_shutdown(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.shared.stop.clone();
        self.shared.spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = task => {}
            }
        });
    }

    /// Sets the *bulk runtime*, which runs the calling side of the bulk connections. Choose the runtime of most
    /// callers, so that requests and responses need not wake another thread. Must precede the first call to a peer.
    ///
    /// If all threads of that runtime are blocked for [`SILENCE_MAX`], the bulk connections break, along with any
    /// snapshots and relayed calls. Consensus is not affected.
    pub fn set_bulk_runtime(&self, runtime: tokio::runtime::Handle) {
        assert!(self.shared.bulk_runtime.set(runtime).is_ok(), "it is set only once");
    }

    pub(crate) fn bulk_runtime(&self) -> Option<&tokio::runtime::Handle> {
        self.shared.bulk_runtime.get()
    }

    /// Sets the runtime for the connections that do not run on the bulk runtime, regardless of which runtime first uses
    /// them.
    pub(crate) fn set_runtime(&self, runtime: tokio::runtime::Handle) {
        self.shared.runtime.get_or_init(|| runtime);
    }

    /// The tasks that [`Peers::shut_down`] waits for.
    pub(crate) fn tasks(&self) -> &TaskTracker {
        &self.shared.tasks
    }

    fn link(&self, to: InstanceId, class: Class) -> Result<Arc<Link>, CallError> {
        let mut links = self.shared.links.lock();
        if let Some(link) = links.get(&(to, class)) {
            return Ok(link.clone());
        }
        let Some(address) = self.shared.addresses.read().get(&to).cloned() else {
            return Err(CallError::NotSent { to, reason: "its address is not known here".into() });
        };
        if self.shared.stop.is_cancelled() {
            return Err(CallError::NotSent { to, reason: "this instance is shutting down".into() });
        }
        let link = Arc::new(Link::open(&self.shared, to, class, address));
        links.insert((to, class), link.clone());
        Ok(link)
    }
}
