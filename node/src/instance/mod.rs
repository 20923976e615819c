//! One instance: what `quorate start` runs, from the data directory to the doors.
//!
//! An instance that belongs to no grid yet opens its doors and waits: SQL sessions are told so, operators can create the grid. Once it belongs to one it
//! starts, in this order, the shared log and peers, its member of the management group, its elements, the conversation with the active
//! management instance. It ends in the reverse order.

mod backups;
mod bootstrap;
mod console;
mod creations;
mod database_changes;
pub mod databases;
mod description;
mod descriptors;
pub mod directory;
mod distributor;
pub(crate) mod door;
mod drain;
mod failovers;
mod http;
mod inquiry;
mod joining;
pub(crate) mod listener;
mod memory;
mod metrics;
mod old_copy;
mod panics;
mod port;
mod roles;
mod runtimes;
mod spill;
mod uploads;
mod verify;
mod watchdog;

pub(crate) use bootstrap::read_verifier;
pub use drain::Stop;
pub use watchdog::SERVING_THREADS;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use futures::future::BoxFuture;
use quorate_data::{Disk, Elements, TransactionSettings};
use quorate_gateway::Gateway;
use quorate_management::InstanceSpec;
use quorate_platform::Listener;
use quorate_raft::log::{LogOptions, LogStore};
use quorate_raft::peers::{Identity as PeerIdentity, Peers};
use quorate_raft::{RaftHost, RaftTimes};
pub use quorate_supervisor::presence;
use quorate_supervisor::systemd;
use quorate_tls::{Credentials, Kind};
use quorate_txn::clock::{Clock, SystemTimeSource};
use quorate_txn::failpoint;
use quorate_txn::protocol::GatewayId;
use quorate_txn::store::StoreMemory;
use tokio::sync::{oneshot, watch};
use tokio_util::task::TaskTracker;

use crate::config::{Config, PeerTls};
use crate::management::agent::{self, Agent};
use crate::management::bootstrap_mark::BootstrapMark;
use crate::management::founding::{self, Founding};
use crate::management::kept::{KeptOrders, OnOrders};
use crate::management::seat::{self, Seat};
use crate::management::survey;
use databases::KnownDatabases;
use descriptors::Descriptors;
use directory::{DataDirectory, Identity, Membership};
use distributor::Distributor;
use memory::MemoryLimit;
use port::OperatorPort;
use runtimes::Runtimes;

/// How long operators' requests may take to end when the instance stops.
const OPERATORS_MAX: Duration = Duration::from_secs(5);

/// What runs once the instance belongs to a grid.
pub(crate) struct Running {
    pub membership: Membership,
    pub peers: Peers,
    pub elements: Arc<Elements>,
    pub seat: Arc<Seat>,
    pub raft: RaftHost,
    pub distributor: Arc<Distributor>,
    /// Works on backups and restores while this instance is the active manager.
    backups: Arc<backups::Backups>,
    failovers: Arc<failovers::Failovers>,
    /// Where its configuration came from.
    origin: crate::config::ConfigArgs,
    pub stop: Stop,
}

/// Runs an instance until `stop`. Boxed, so that the program that calls it need not compile all of it again.
pub fn run(config: Config, stop: Stop) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(run_instance(config, stop))
}

async fn run_instance(config: Config, stop: Stop) -> anyhow::Result<()> {
    // A start that fails leaves nothing behind: the directory is written to last.
    DataDirectory::check(&config.data)?;
    let credentials = config.certificates.as_deref().map(Credentials::open).transpose().context("certificates")?;
    if let Some(other) = credentials.iter().map(|own| own.subject()).find(|own| own.kind != Some(Kind::Instance)) {
        anyhow::bail!(
            "certificates: the certificate belongs to {other}, not to an instance; \
             create one with quorate cert instance"
        );
    }
    let listeners = Listeners {
        sql: bind(&config.sql_listen.to_string(), "sql_listen")?,
        peer: bind(&config.peer_listen.to_string(), "peer_listen")?,
        http: config.http_listen.as_ref().map(|address| bind(&address.to_string(), "http_listen")).transpose()?,
    };
    let (directory, identity) = DataDirectory::open(&config.data)?;
    let directory = Arc::new(directory);
    let result = run_in(directory.clone(), identity, config, listeners, credentials, stop).await;
    result.inspect_err(|_| directory.forget())
}

struct Listeners {
    sql: Listener,
    peer: Listener,
    http: Option<Listener>,
}

/// Runs an instance in its data directory.
async fn run_in(
    directory: Arc<DataDirectory>,
    mut identity: Identity,
    config: Config,
    listeners: Listeners,
    credentials: Option<Arc<Credentials>>,
    stop: Stop,
) -> anyhow::Result<()> {
    description::accept_move(&config, &directory, &mut identity)?;
    description::unchanged(&config, &identity)?;
    old_copy::accept(&config, &directory, &mut identity, credentials.as_ref()).await?;
    anyhow::ensure!(!agent::is_superseded(&directory, &identity)?, "{}: {}", config.data.display(), agent::SUPERSEDED);
    directory.write_identity(&identity)?;
    if config.supervision.listen.is_some() {
        stop.supervised_in(config.data.clone())?;
    }
    let descriptors = Descriptors::claim();
    if let Some(objection) = descriptors.objection(config.max_connections) {
        tracing::warn!("{objection}");
    }
    let runtimes = Runtimes::start()?;
    let memory = MemoryLimit::of(&config);
    tracing::info!("{memory}");
    quorate_budget::set_limit(memory.total());
    let instance = Instance {
        spec: description::spec(&config, &identity),
        disk: Arc::new(Disk::new(config.data.clone(), config.disk_reserve, config.spill_limit)),
        config,
        credentials,
        directory,
        descriptors,
        memory,
        consensus: runtimes.consensus.clone(),
        background: runtimes.background.clone(),
        peers: Peers::with_starts(
            PeerIdentity { grid: uuid::Uuid::nil(), instance: 0, incarnation: identity.incarnation },
            identity.starts.clone(),
        ),
        databases: Arc::new(KnownDatabases::new(identity.grid.is_some())),
        running: watch::channel(None).0,
        stop,
        tasks: TaskTracker::new(),
        managing: TaskTracker::new(),
    };
    let serving = tokio::runtime::Handle::current();
    instance.peers.call_bulk_from(serving.clone());
    if failpoint::holds("instance.serving") {
        for _ in 0..serving.metrics().num_workers() {
            serving.spawn(async {
                loop {
                    std::thread::park();
                }
            });
        }
    }
    let result = instance.run(identity, listeners).await;
    runtimes.shut_down().await?;
    result
}

fn bind(address: &str, key: &str) -> anyhow::Result<Listener> {
    Listener::bind(address).with_context(|| format!("cannot listen on {address} ({key}); is another process using it?"))
}

struct Instance {
    spec: InstanceSpec,
    config: Config,
    credentials: Option<Arc<Credentials>>,
    directory: Arc<DataDirectory>,
    disk: Arc<Disk>,
    descriptors: Descriptors,
    memory: MemoryLimit,
    consensus: tokio::runtime::Handle,
    background: tokio::runtime::Handle,
    peers: Peers,
    databases: Arc<KnownDatabases>,
    running: watch::Sender<Option<Arc<Running>>>,
    stop: Stop,
    tasks: TaskTracker,
    /// The work of the seat, which ends before the peers do.
    managing: TaskTracker,
}

impl Instance {
    async fn run(self, mut identity: Identity, listeners: Listeners) -> anyhow::Result<()> {
        let bootstrap = bootstrap::Bootstrap::new(&self.config, identity.grid.is_some())?;
        self.tasks.spawn(self.stop.now.clone().run_until_cancelled_owned(self.directory.clone().watch_identity()));
        // Before any door opens.
        if let Some(credentials) = &self.credentials
            && let Some(model) = crate::management::kept::read(&self.directory)?.and_then(|orders| orders.model)
        {
            credentials.refuse(model.refused_keys());
        }
        let for_calls = self.credentials.clone().filter(|_| self.config.peer_tls >= PeerTls::Prefer);
        for_calls.iter().for_each(|credentials| self.peers.use_tls(credentials.clone()));
        let management_peers = self.config.management_peers.iter().map(ToString::to_string).collect();
        let mark = Arc::new(BootstrapMark::of(&self.config));
        let (founding, founded) =
            Founding::waiting(self.spec.clone(), self.config.grid.clone(), management_peers, mark);
        self.peers.register(founding::SERVICE, Arc::new(founding::Receiver(founding.clone())));
        let port = Arc::new(OperatorPort {
            peers: self.peers.clone(),
            founding: founding.clone(),
            databases: self.databases.clone(),
            directory: self.directory.clone(),
            credentials: for_calls,
            running: self.running.subscribe(),
            member: identity.grid.is_some(),
        });
        let gateway_config = quorate_gateway::Config {
            max_connections: self.config.max_connections.min(self.descriptors.sessions),
            connections_bound: self.descriptors.bound(self.config.max_connections),
            opening_connections_max: self.descriptors.strangers,
            slow_statement: Some(self.config.slow_statement).filter(|time| !time.is_zero()).unwrap_or(Duration::MAX),
            background: Some(self.background.clone()),
            credentials: self.credentials.clone(),
            without_tls: self.config.without_tls,
            without_passwords: self.config.without_passwords,
            work_memory: self.memory.work_memory(),
            ..quorate_gateway::Config::default()
        };
        let scratch = spill::open(self.directory.spill(), self.memory.queries(), &self.disk)?;
        self.tasks.spawn(
            self.stop.now.clone().run_until_cancelled_owned(spill::keep_updating(self.disk.clone(), scratch.clone())),
        );
        let gateway = Arc::new(Gateway::new(gateway_config, self.databases.clone(), scratch.clone()));
        self.databases.serve(&gateway, scratch.clone());
        let doors = self.stop.now.child_token();
        self.tasks.spawn(gateway.clone().serve(listeners.sql, doors.clone()));
        let serving = listener::serve(
            listeners.peer,
            self.consensus.clone(),
            port.clone(),
            door::Door {
                gateway: gateway.clone(),
                peers: self.peers.clone(),
                sql_address: self.spec.sql_address.clone(),
                most: self.descriptors.strangers,
                credentials: self.credentials.clone().filter(|_| self.config.peer_tls >= PeerTls::Accept),
                requires_tls: self.config.peer_tls == PeerTls::Require,
            },
            self.stop.now.clone(),
        );
        let serving = self.tasks.spawn(serving);
        let observed = metrics::Observed {
            running: self.running.subscribe(),
            gateway: gateway.clone(),
            databases: self.databases.clone(),
            scratch,
            directory: self.directory.clone(),
            credentials: self.credentials.clone(),
            founding: founding.clone(),
            was_member: identity.grid.is_some(),
            config: self.config.clone(),
            consensus: self.consensus.clone(),
        };
        let console = console::Console::new(self.config.clone(), observed, port.clone());
        self.peers.register(
            console::SERVICE,
            Arc::new(console::Receiver(Arc::downgrade(&console), tokio::runtime::Handle::current())),
        );
        self.tasks.spawn(doors.clone().run_until_cancelled_owned(console.clone().keep_history()));
        if let Some(listener) = listeners.http {
            self.tasks.spawn(doors.run_until_cancelled_owned(http::serve(listener, console)));
        }
        // Not later: without a grid it would wait for an operator, who waits for it.
        systemd::notify("READY=1");

        if let Some(bootstrap) = bootstrap {
            self.tasks.spawn(self.stop.now.clone().run_until_cancelled_owned(bootstrap.run(port.clone())));
        }
        let entered = self.enter(&mut identity, port, founded).await;
        if let Ok(Some(running)) = &entered {
            let drained = async {
                self.stop.drained.cancelled().await;
                drain::drain(running, &gateway, self.config.drain_timeout).await;
            };
            self.stop.now.run_until_cancelled(drained).await;
        }
        tracing::info!("stopping");
        systemd::notify("STOPPING=1");
        // What is refused ends in the same order: its doors are open.
        self.stop.now.cancel();
        self.running.send_replace(None);
        self.databases.shut_down().await;
        if let Ok(Some(running)) = &entered {
            running.elements.shut_down().await;
        }
        self.managing.close();
        self.managing.wait().await;
        self.peers.shut_down().await;
        let abandoned = serving.abort_handle();
        if tokio::time::timeout(OPERATORS_MAX, serving).await.is_err() {
            // Some operator's tool is stopped, or its host is gone.
            abandoned.abort();
        }
        self.tasks.close();
        self.tasks.wait().await;
        tracing::info!("stopped");
        entered.map(drop)
    }

    /// Starts what a member of a grid runs, once the instance is one; `None` if it is stopped before.
    async fn enter(
        &self,
        identity: &mut Identity,
        port: Arc<OperatorPort>,
        founded: oneshot::Receiver<Membership>,
    ) -> anyhow::Result<Option<Arc<Running>>> {
        let membership = match identity.grid.clone() {
            Some(membership) => membership,
            None => {
                let founded = tokio::select! {
                    membership = founded => membership.ok(),
                    membership = self.join(&port) => Some(membership?),
                    () = self.stop.now.cancelled() => None,
                    () = self.stop.drained.cancelled() => None,
                };
                let Some(membership) = founded else { return Ok(None) };
                self.directory.keep();
                identity.grid = Some(membership.clone());
                identity.spec = Some(self.spec.clone());
                self.directory.write_identity(identity)?;
                membership
            }
        };
        self.start(membership, identity, &port.founding).await.map(Some)
    }

    /// Starts what a member of a grid runs.
    async fn start(
        &self,
        membership: Membership,
        identity: &mut Identity,
        founding: &Arc<Founding>,
    ) -> anyhow::Result<Arc<Running>> {
        let incarnation = identity.incarnation;
        if let Some(wanted) = self.config.grid.as_ref().filter(|wanted| **wanted != membership.name) {
            anyhow::bail!(
                "this instance belongs to grid {}, but its configuration names grid {wanted}",
                membership.name
            );
        }
        for (number, address) in membership.contacts() {
            self.peers.set_address(number, address);
        }
        let member = PeerIdentity { grid: membership.uuid, instance: membership.instance, incarnation };
        let mut lengths = identity.log_lengths.clone();
        let log = agent::enter(&self.peers, &self.directory, identity, member, self.open_log(&mut lengths))
            .await
            .with_context(|| self.config.data.display().to_string())?;
        // Before anything more is in it on which others rely.
        (identity.logs, identity.log_lengths) = (true, lengths);
        self.directory.write_identity(identity)?;
        self.tasks.spawn(self.disk.clone().maintain_log(log.clone(), self.stop.now.clone()));
        let raft = self.start_raft(log).await?;
        let superseded = agent::end_if_superseded(self.peers.clone(), self.directory.clone());
        let stop = self.stop.now.clone();
        self.tasks.spawn(async move { stop.run_until_cancelled(superseded).await });
        let orders = KeptOrders::recall(membership.instance, self.directory.clone())?;
        let failovers =
            failovers::Failovers::recall(self.directory.failovers(), orders.clone(), 3 * self.config.election_max);
        self.tasks
            .spawn(self.stop.now.clone().run_until_cancelled_owned(failovers.clone().keep(raft.watch_failovers())));
        let seat = self.start_management(&raft, &membership, &orders, identity).await?;
        let marking = founding.mark().clone().maintain(seat.clone());
        self.managing.spawn(self.stop.now.clone().run_until_cancelled_owned(marking));
        let elements = self.start_elements(&raft, &membership, incarnation)?;
        founding.joined(membership.clone(), &seat);
        let (roles, runtime) = (self.databases.known_roles(), tokio::runtime::Handle::current());
        let changes = roles::SessionChanges {
            seat: Arc::downgrade(&seat),
            roles: Arc::downgrade(&roles),
            peers: self.peers.clone(),
            runtime,
        };
        changes.clone().connect(&roles);
        let known = self.databases.downgrade();
        self.databases.connect(Arc::new(database_changes::DatabaseChanges { changes, known }));
        orders.act(self.on_orders(elements.clone(), identity));
        let agent = Agent {
            instance: membership.instance,
            incarnation,
            peers: self.peers.clone(),
            seat: seat.clone(),
            elements: elements.clone(),
            databases: self.databases.clone(),
            credentials: self.credentials.clone(),
            supervisor: self.config.supervision.reached_at().map(ToString::to_string),
            mark: (!bootstrap::awaits_grid_create()).then(|| founding.mark().clone()),
            bootstraps_alone: self.config.bootstraps_alone(),
        };
        self.tasks.spawn(quorate_raft::vital("the management agent panicked", agent.run(self.stop.now.clone())));
        self.tasks.spawn(self.stop.now.clone().run_until_cancelled_owned(self.databases.clone().watch_reach()));
        let distributor = Arc::new(Distributor::default());
        let distributing = distributor.clone().run(seat.clone(), self.databases.clone(), self.config.outcome_retention);
        let distributing = self.stop.now.clone().run_until_cancelled_owned(distributing);
        self.managing.spawn(quorate_raft::vital("the distribution of databases panicked", distributing));
        let backups = Arc::new(backups::Backups::default());
        let backing_up =
            self.stop.now.clone().run_until_cancelled_owned(backups.clone().run(seat.clone(), self.databases.clone()));
        self.managing.spawn(quorate_raft::vital("the work on backups panicked", backing_up));
        let creating = creations::run(seat.clone(), self.databases.clone());
        let creating = self.stop.now.clone().run_until_cancelled_owned(creating);
        self.managing.spawn(quorate_raft::vital("the creation of databases panicked", creating));
        tracing::info!(grid = membership.name, instance = membership.instance, incarnation, "running");
        let running = Arc::new(Running {
            membership,
            peers: self.peers.clone(),
            elements,
            seat,
            raft,
            distributor,
            backups,
            failovers,
            origin: self.config.origin.clone(),
            stop: self.stop.clone(),
        });
        self.running.send_replace(Some(running.clone()));
        Ok(running)
    }

    /// What orders lead to.
    fn on_orders(&self, elements: Arc<Elements>, identity: &Identity) -> OnOrders {
        let (known, peers, directory) = (self.databases.clone(), self.peers.clone(), self.directory.clone());
        let (own, level) = (identity.identity, AtomicU32::new(identity.level()));
        let (stop, credentials) = (self.stop.clone(), self.credentials.clone());
        Box::new(move |orders| {
            if agent::is_deleted(orders, peers.identity().instance) && !stop.drained.is_cancelled() {
                tracing::warn!("{}", agent::DELETED);
                stop.on_purpose("its deletion from the grid");
                stop.drained.cancel();
            }
            agent::end_if_unwanted(orders, peers.identity(), own);
            // Before anything is written that an older program would not understand.
            if orders.level > level.fetch_max(orders.level, Ordering::Relaxed)
                && let Err(error) = directory.change_identity(|identity| identity.reach_level(orders.level))
            {
                quorate_raft::fatal(&format!("could not record the grid's feature level: {error:#}"));
            }
            if let Some((credentials, model)) = credentials.as_ref().zip(orders.model.as_ref()) {
                credentials.refuse(model.refused_keys());
            }
            agent::introduce(orders, &peers);
            known.take_orders(orders);
            elements.take_orders(&orders.elements);
        })
    }

    async fn open_log(&self, lengths: &mut BTreeMap<u32, u64>) -> anyhow::Result<Arc<LogStore>> {
        let path = self.directory.log();
        let options = LogOptions {
            skips_sync: failpoint::breaks("rule.fsync"),
            is_relaxable: quorate_txn::is_relaxable,
            boot: quorate_platform::boot_id(),
            leases: self.config.read_lease,
            checks_files: true,
            ..LogOptions::default()
        };
        let log = quorate_platform::spawn_blocking(move || LogStore::open(&path, options)).await??;
        self.peers.answer_for(&log, lengths)?;
        Ok(log)
    }

    async fn start_raft(&self, log: Arc<LogStore>) -> anyhow::Result<RaftHost> {
        let times = RaftTimes {
            heartbeat: self.config.heartbeat,
            election_min: self.config.election_min,
            election_max: self.config.election_max,
        };
        let peers = self.peers.clone();
        Ok(self.consensus.spawn(async move { RaftHost::new(log, peers, &times) }).await??)
    }

    async fn start_management(
        &self,
        raft: &RaftHost,
        membership: &Membership,
        orders: &Arc<KeptOrders>,
        identity: &Identity,
    ) -> anyhow::Result<Arc<Seat>> {
        let surroundings = seat::Surroundings {
            membership: membership.clone(),
            directory: self.directory.clone(),
            raft: raft.clone(),
            consensus: self.consensus.clone(),
            orders: orders.clone(),
            moved_to: identity.moved.then(|| self.spec.location()),
        };
        let seat = Seat::new(surroundings, identity.seat);
        seat.look_for_news().await;
        seat.follow_orders().await?;
        let runtime = tokio::runtime::Handle::current();
        self.peers.register(
            agent::SERVICE,
            Arc::new(agent::Receiver { seat: Arc::downgrade(&seat), runtime: runtime.clone() }),
        );
        self.peers.register(survey::SERVICE, Arc::new(survey::Receiver { seat: Arc::downgrade(&seat), runtime }));
        self.managing.spawn(quorate_raft::vital("management panicked", seat.clone().run(self.stop.now.clone())));
        let configured = self.config.management_peers.iter().map(ToString::to_string).collect();
        let looking = futures::future::join(seat.clone().look_out(), seat.clone().look_around(configured));
        let looking = self.stop.now.clone().run_until_cancelled_owned(looking);
        self.managing.spawn(quorate_raft::vital("the task that fetches the desired state panicked", looking));
        Ok(seat)
    }

    fn start_elements(
        &self,
        raft: &RaftHost,
        membership: &Membership,
        incarnation: u32,
    ) -> anyhow::Result<Arc<Elements>> {
        let clock = Arc::new(Clock::new(Arc::new(SystemTimeSource::new())));
        let room_to_compact = Some(self.disk.reserve()).filter(|reserve| *reserve > 0).unwrap_or(u64::MAX);
        let elements = Elements::new(quorate_data::ElementContext {
            directory: self.directory.clone(),
            disk: self.disk.clone(),
            raft: raft.clone(),
            raft_runtime: self.consensus.clone(),
            clock: clock.clone(),
            memory: StoreMemory::new(self.memory.block_cache(), self.memory.write_buffers())
                .with_open_files(self.descriptors.store)
                .with_room_to_compact(room_to_compact),
            transaction_settings: TransactionSettings {
                deadlock_timeout: self.config.deadlock_timeout,
                in_doubt: self.config.in_doubt_patience,
                history: quorate_txn::Retention {
                    time: self.config.history_retention,
                    bytes: self.config.history_size,
                },
            },
            log_retention: self.config.log_retention,
            log_retention_time: self.config.log_retention_time,
            leaders_follow_load: self.config.leaders_follow_load,
        });
        self.databases.join(databases::Surroundings {
            gateway: GatewayId::new(membership.instance, incarnation),
            peers: self.peers.clone(),
            elements: elements.clone(),
            clock,
            config: quorate_txn::coordinator::Config {
                replica_set_timeout: self.config.replica_set_timeout,
                deadlock_timeout: self.config.deadlock_timeout,
                transaction_memory: usize::try_from(self.config.transaction_memory).context("transaction_memory")?,
                background: Some(self.background.clone()),
                next_idle_heartbeat: |_, interval| quorate_raft::beat(interval).deadline(),
                on_panic: |what| quorate_raft::fatal(what),
                ..quorate_txn::coordinator::Config::default()
            },
            epoch_interval: self.config.epoch_interval,
        });
        let databases = self.databases.downgrade();
        elements.connect(Box::new(move |database| {
            databases.upgrade().expect("databases outlive the elements that serve them").sets(database)
        }));
        let runtime = tokio::runtime::Handle::current();
        let receiver = quorate_data::Receiver { elements: Arc::downgrade(&elements), runtime: runtime.clone() };
        self.peers.register(quorate_data::LEADER_SERVICE, Arc::new(receiver));
        let scans =
            quorate_data::ScanReceiver { elements: Arc::downgrade(&elements), runtime: self.background.clone() };
        self.peers.register(quorate_data::SCAN_SERVICE, Arc::new(scans));
        let receiver = inquiry::Receiver {
            running: self.running.subscribe(),
            databases: Arc::downgrade(&self.databases),
            runtime: runtime.clone(),
        };
        self.peers.register(inquiry::SERVICE, Arc::new(receiver));
        let uploads =
            uploads::Receiver { databases: self.databases.downgrade(), runtime, repositories: Arc::default() };
        self.peers.register(uploads::SERVICE, Arc::new(uploads));
        let questions = databases::SessionQuestions(Arc::downgrade(&self.databases));
        self.peers.register(quorate_data::GATEWAY_SERVICE, Arc::new(questions));
        self.peers.register(verify::SERVICE, Arc::new(verify::Receiver { elements: Arc::downgrade(&elements) }));
        Ok(elements)
    }
}
