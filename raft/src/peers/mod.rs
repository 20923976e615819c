//! Connections between the instances of a grid.
//!
//! Each instance keeps two connections to each peer, one for consensus (appends, votes, leadership proofs), one for bulk (SQL requests,
//! snapshots), so that neither waits behind the other. A connection carries many requests at once; messages that are ready together go out
//! in one write. Requests of one connection reach their service in the order in which they were sent; answers come in any order.
//!
//! A call that fails says whether the peer can have seen it: [`CallError::NotSent`] certainly not, [`CallError::Lost`] perhaps. The connection is
//! dropped, and all its calls are lost, when the socket breaks or when the peer is silent for [`REPORT_TIMEOUT`] although it was asked.
//! A silent bulk connection is dropped sooner if the peer answers through a third instance.
//! [`Peers::call_with_relay`] finds its way by a third instance where there is no connection, or one that loses large
//! messages ([`mtu_probe`]).
//!
//! Handshakes carry the wire version, the grid's UUID and the instance numbers: a stranger is refused by name. Then both sides introduce
//! themselves ([`handshake`]): a peer whose program is too old for the grid, or whose data directory is an old copy, is refused too.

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

use crate::types::InstanceId;
use frame::Hello;
use handshake::{Peer, PeerRegistry};
use link::Link;
use mtu_probe::MtuProbeResults;
use rate_limited_warnings::WarningLimiter;
use server::InboundConnections;

pub use frame::{HELLO_BYTES, is_partial_hello};
pub use handshake::{ProcessStart, random_start_number};
pub use link::Call;

/// A peer that is asked and silent for this long is taken for unreachable.
pub const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Largest message in bytes; larger ones are refused before they are sent.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Version of handshake and frames.
pub const WIRE_VERSION: u16 = 4;

/// How long others are asked whether this instance may start; those whose machine is off or cut off say nothing.
const STARTUP_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// First bytes of a peer connection; nothing in HTTP/2 begins like this, so both can share a port.
pub const PREFACE: &[u8; 4] = b"QRM1";

/// Which of the two connections of a pair carries a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Class {
    /// Small and urgent.
    Consensus,
    /// Large or many.
    Bulk,
}

/// Who an instance is, for handshakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The grid; nil before it exists.
    pub grid: Uuid,
    /// This instance; 0 before the grid exists.
    pub instance: InstanceId,
    /// Incarnation of this instance.
    pub incarnation: u32,
}

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The peer cannot have seen the message.
    #[error("instance {to} cannot be reached: {reason}")]
    NotSent {
        /// The peer.
        to: InstanceId,
        /// What failed.
        reason: String,
    },
    /// The peer may have seen the message, and may even have done what it asks.
    #[error("connection to instance {to} broke before it answered: {reason}")]
    Lost {
        /// The peer.
        to: InstanceId,
        /// What failed.
        reason: String,
    },
    /// The peer answered with an error of the service.
    #[error("instance {to} answered: {message}")]
    Refused {
        /// The peer.
        to: InstanceId,
        /// The service's message.
        message: String,
    },
}

/// Something that answers messages of peers.
pub trait Service: Send + Sync + 'static {
    /// Answers one message. The future is polled once, in the order in which messages arrived, before the next one is
    /// taken; work that takes long must be spawned. An `Err` reaches the caller as [`CallError::Refused`].
    fn call(&self, from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;

    /// Whether callers outside the grid may call it (see [`Peers::call_address`]).
    fn allows_non_members(&self) -> bool {
        false
    }
}

/// Number of a service in messages.
pub type ServiceId = u8;

/// The connections of one instance. Clones share them.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    identity: RwLock<Identity>,
    services: RwLock<HashMap<ServiceId, Arc<dyn Service>>>,
    links: Mutex<HashMap<(InstanceId, Class), Arc<Link>>>,
    addresses: RwLock<HashMap<InstanceId, String>>,
    /// Connections that peers opened to us, by peer; a peer without one is down or cut off.
    incoming: watch::Sender<HashMap<InstanceId, usize>>,
    /// Peers at whose address nobody listens.
    exited: watch::Sender<BTreeSet<InstanceId>>,
    inbound: Mutex<InboundConnections>,
    registry: PeerRegistry,
    warnings: WarningLimiter,
    mtu_probes: MtuProbeResults,
    latencies: latency::Latencies,
    /// Places for those who belong to no grid.
    non_member_permits: Semaphore,
    /// The member of a grid that last connected while this instance belonged to none, and when.
    early_caller: Mutex<Option<(Identity, tokio::time::Instant)>>,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    runtime: OnceLock<tokio::runtime::Handle>,
    bulk_runtime: OnceLock<tokio::runtime::Handle>,
    /// Peers are called with TLS, by these.
    credentials: OnceLock<Arc<Credentials>>,
}

impl Shared {
    /// Spawns on the runtime of consensus, whoever calls.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        match self.runtime.get() {
            Some(runtime) => drop(self.tasks.spawn_on(task, runtime)),
            None => drop(self.tasks.spawn(task)),
        }
    }

    /// Takes note of what a peer knows of this instance.
    fn check_own_start(&self, newest: Option<ProcessStart>, mark: Option<log_marks::LogMark>) {
        if !self.registry.check_own_start(newest, mark) {
            self.drop_refused_connections();
        }
    }

    /// Takes note of a peer that is there to stay, or says why it is not wanted.
    fn admit(&self, peer: &Peer) -> Result<(), String> {
        if self.registry.admit(peer)? {
            self.drop_refused_connections();
        }
        Ok(())
    }

    /// Ends the connections with peers that are refused by now.
    fn drop_refused_connections(&self) {
        let wanted = |peer: &Peer| self.registry.refusal(peer).is_none();
        self.links.lock().retain(|_, link| link.peer().is_none_or(|peer| wanted(&peer)));
        self.inbound.lock().retain(wanted);
    }
}

impl Peers {
    /// No connection is made before somebody calls.
    pub fn new(identity: Identity) -> Self {
        Self::with_starts(identity, BTreeMap::new())
    }

    /// The same for an instance whose directory remembers its starts: their numbers by incarnation, with that of the current one. Only so is it
    /// noticed if the directory is an old copy.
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
                early_caller: Mutex::default(),
                stop: CancellationToken::new(),
                tasks: TaskTracker::new(),
                runtime: OnceLock::new(),
                bulk_runtime: OnceLock::new(),
                credentials: OnceLock::new(),
            }),
        }
    }

    /// Makes all calls use TLS; before the first. Whether those who call have to is for whoever accepts them to say.
    pub fn use_tls(&self, credentials: Arc<Credentials>) {
        assert!(self.shared.credentials.set(credentials).is_ok(), "it is said once");
    }

    /// Tells a peer why it is not served.
    pub async fn refuse(&self, mut stream: Stream, from: SocketAddr, reason: &str) -> io::Result<()> {
        server::warn_refused(&self.shared, from, reason);
        // What is left unread would take the answer back.
        Hello::read(&mut stream).await?.ok();
        frame::write_hello_response(&mut stream, Some(reason)).await
    }

    /// Who we are.
    pub fn identity(&self) -> Identity {
        *self.shared.identity.read()
    }

    /// Sets who we are once the grid exists. Connections made before carry the old identity and are dropped.
    pub fn set_identity(&self, identity: Identity) {
        assert_eq!(identity.incarnation, self.start().incarnation, "a process is one start of its instance");
        *self.shared.identity.write() = identity;
        self.shared.links.lock().clear();
    }

    /// Lets callers know that this instance is being started, for as long as it takes to get to [`Peers::check_startup`].
    pub fn begin_startup(&self, identity: Identity) {
        self.shared.registry.set_starting(true);
        self.set_identity(identity);
    }

    /// Sets who we are as [`Peers::set_identity`] does, but asks all peers with an address first whether this start is the newest one that
    /// they know; nothing else is served or called meanwhile. It takes a second at most. `false` if the instance must end, see [`Peers::await_stale_copy`].
    pub async fn check_startup(&self, identity: Identity) -> bool {
        self.begin_startup(identity);
        let others = self.addresses().into_iter().filter(|(to, _)| *to != identity.instance);
        let asked = join_all(others.map(|(to, address)| async move {
            let hello = Hello { class: Hello::class(Class::Consensus), from: identity, to };
            // Whoever cannot be asked now is when there is a connection.
            drop(link::connect_with_handshake(&self.shared, &address, &hello, &mut BytesMut::new(), || {}).await);
        }));
        tokio::select! {
            _ = tokio::time::timeout(STARTUP_CHECK_TIMEOUT, asked) => {}
            () = self.await_stale_copy() => {}
        }
        self.shared.registry.set_starting(false);
        !*self.shared.registry.watch_stale_copy().borrow()
    }

    /// Completes when a peer has said that another copy of this instance's data directory has been in use since: what is here is out of date, nobody
    /// speaks with this process any more, and the directory must not be started again.
    pub async fn await_stale_copy(&self) {
        let mut overtaken = self.shared.registry.watch_stale_copy();
        if overtaken.wait_for(|overtaken| *overtaken).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// The start of this process.
    pub fn start(&self) -> ProcessStart {
        self.shared.registry.own_start()
    }

    /// Takes note of the newest start of an instance, as the grid has recorded it; with its number if that is known. Connections to other
    /// processes that run as this instance end.
    pub fn record_start(&self, instance: InstanceId, incarnation: u32, number: Option<u64>) {
        let start = ProcessStart { incarnation, number };
        if instance == self.identity().instance {
            self.shared.check_own_start(Some(start), None);
        } else if self.shared.registry.record_start(instance, start) {
            self.shared.drop_refused_connections();
        }
    }

    /// From now on only peers whose program can work at this feature level are served or called; a lower level than before changes nothing.
    pub fn require_level(&self, level: u32) {
        self.shared.registry.require_level(level);
        self.shared.drop_refused_connections();
    }

    /// The highest feature level at which the program of each peer can work, as it said last; without those that were never heard.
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

    /// Calls an instance no more that has left the grid.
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

    /// Makes `service` answer the messages with this number. Register everything before [`Peers::accept`].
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

    /// Sends a message and waits for its answer without a limit other than the connection's life; wrap it in a timeout, and take
    /// the outcome for unknown if that fires.
    pub async fn call(
        &self,
        to: InstanceId,
        class: Class,
        service: ServiceId,
        message: Bytes,
    ) -> Result<Bytes, CallError> {
        self.send(to, class, service, message).await
    }

    /// Like [`Peers::call`] on the bulk connection, but goes by way of a third instance while there is no connection to the peer.
    /// The service is told that the third instance calls.
    pub async fn call_with_relay(
        &self,
        to: InstanceId,
        service: ServiceId,
        message: Bytes,
    ) -> Result<Bytes, CallError> {
        if self.is_lossy(to) {
            let direct = CallError::NotSent { to, reason: "large packets are lost on the way".into() };
            match Box::pin(relay::call(self, to, service, &message, direct)).await {
                // A small message still passes.
                Err(CallError::NotSent { .. }) => {}
                result => return result,
            }
        }
        match self.call(to, Class::Bulk, service, message.clone()).await {
            Err(direct @ CallError::NotSent { .. }) => relay::call(self, to, service, &message, direct).await,
            result => result,
        }
    }

    /// Like [`Peers::call`]; the message is queued before this returns, so calls made one after the other arrive in order.
    pub fn send(&self, to: InstanceId, class: Class, service: ServiceId, message: Bytes) -> Call {
        match self.link(to, class) {
            Ok(link) => link.send(service, message),
            Err(error) => Call::failed(error),
        }
    }

    /// One call over a connection of its own to an address, before instances have numbers.
    pub async fn call_address(&self, address: &str, service: ServiceId, message: Bytes) -> Result<Bytes, io::Error> {
        non_members::call(&self.shared, address, service, message).await
    }

    /// A member of a grid that has lately taken this instance for a member too, although it belongs to no grid. A
    /// running member repeats that several times a second.
    pub fn early_caller(&self) -> Option<Identity> {
        self.shared.early_caller.lock().filter(|(_, at)| at.elapsed() < SILENCE_MAX).map(|(caller, _)| caller)
    }

    /// The peers whose machine answers that nobody listens at their address: their process has ended. A machine that is cut off or off
    /// says nothing, and is not among them.
    pub(crate) fn watch_exited(&self) -> watch::Receiver<BTreeSet<InstanceId>> {
        self.shared.exited.subscribe()
    }

    /// Whether a peer's machine refuses connections, as it does once its process has ended.
    pub fn has_exited(&self, instance: InstanceId) -> bool {
        self.shared.exited.borrow().contains(&instance)
    }

    /// The peers that have a connection to us open, by number of connections; changes are seen through the watch.
    pub fn incoming(&self) -> watch::Receiver<HashMap<InstanceId, usize>> {
        self.shared.incoming.subscribe()
    }

    /// Connects to a peer if no connection to it was wanted so far.
    pub fn dial(&self, instance: InstanceId) {
        // An instance without an address is no peer any more.
        drop(self.link(instance, Class::Consensus));
    }

    /// Whether one peer has a connection to another, or to us; `None` if it does not say, for it cannot be reached.
    pub(crate) async fn reaches(&self, from: InstanceId, to: InstanceId) -> Option<bool> {
        // Leadership transfers wait for the answer, and the bulk connection may have stalled.
        relay::reaches(self, (from, Class::Consensus), to).await
    }

    /// Whether `from` has a connection to a peer; `None` if it does not say.
    pub(crate) async fn has_connection_from(&self, peer: InstanceId, from: InstanceId) -> Option<bool> {
        relay::has_connection_from(self, peer, from).await
    }

    /// Sets the time from which a round trip is slow.
    pub(crate) fn set_heartbeat(&self, interval: Duration) {
        self.shared.latencies.set_heartbeat(interval);
    }

    /// Whether the round trips to most peers keep being slow.
    pub(crate) fn is_slow(&self) -> bool {
        self.shared.latencies.are_most_slow()
    }

    /// Whether a peer has lately taken longer than the heartbeat interval to answer a ping. Its load does not count.
    pub fn has_lagged(&self, peer: InstanceId) -> bool {
        self.shared.latencies.has_lagged(peer)
    }

    /// Whether the last attempt to reach a peer found nobody; `None` if nothing was tried yet.
    pub fn unreachable(&self, instance: InstanceId) -> Option<bool> {
        let links = self.shared.links.lock();
        links
            .get(&(instance, Class::Bulk))
            .or_else(|| links.get(&(instance, Class::Consensus)))
            .map(|link| link.is_down())
    }

    /// Whether the bulk connection to a peer stands, and carries any message. One that was not wanted so far is begun.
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

    /// Runs a task until the connections are shut down.
    pub(crate) fn run(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.shared.stop.clone();
        self.shared.spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = task => {}
            }
        });
    }

    /// Has the calling side of bulk connections run where most of its callers do, so that neither a request nor its answer has to wake another thread;
    /// before the first call. If all threads there are held up for [`REPORT_TIMEOUT`], those connections break, with copies and relayed calls under way; consensus goes on.
    pub fn set_bulk_runtime(&self, runtime: tokio::runtime::Handle) {
        assert!(self.shared.bulk_runtime.set(runtime).is_ok(), "it is said once");
    }

    /// That runtime, if there is one.
    pub(crate) fn bulk_runtime(&self) -> Option<&tokio::runtime::Handle> {
        self.shared.bulk_runtime.get()
    }

    /// Makes all other connections run on this runtime, also those that tasks of another one need first.
    pub(crate) fn set_runtime(&self, runtime: tokio::runtime::Handle) {
        self.shared.runtime.get_or_init(|| runtime);
    }

    /// Tasks that end with the connections.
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
