//! One instance: everything that `quorate start` runs, from the data directory to the listeners.
//!
//! An instance that belongs to no grid opens its listeners and waits: SQL sessions get an error, and operators can
//! create the grid. Once it belongs to one, it starts the shared log and peer connections, its member of the management
//! group, its elements and the management agent, in this order. It stops them in the reverse order.

pub mod audit;
pub(crate) mod authentication;
mod backups;
mod bootstrap;
mod console;
mod creations;
mod damaged_log;
mod database_changes;
pub mod databases;
pub mod directory;
mod distributor;
mod downloads;
mod drain;
mod failovers;
mod file_limits;
mod http;
mod instance_query;
mod instance_spec;
mod joining;
pub(crate) mod listener;
mod memory;
mod metrics;
mod old_copy;
mod panics;
mod port;
mod rebuilds;
mod reload;
mod roles;
mod runtimes;
mod schedules;
mod scrub;
mod services;
mod spill;
mod standbys;
mod uploads;
mod verify;
mod watchdog;

pub(crate) use bootstrap::read_verifier;
pub use damaged_log::Restart;
pub use drain::Stop;
pub use reload::{ConfigureLog, Reloads, load_login_rules};
pub use watchdog::SERVING_THREADS;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use futures::future::BoxFuture;
use quorate_data::{Disk, Elements, TransactionSettings};
use quorate_gateway::Gateway;
use quorate_management::InstanceSpec;
use quorate_platform::OnPanic::EndTask;
use quorate_platform::{Listener, Tasks};
use quorate_raft::log::{LogOptions, LogStore};
use quorate_raft::peers::{Identity as PeerIdentity, Peers};
use quorate_raft::{RaftHost, RaftTimeouts};
pub use quorate_supervisor::presence;
use quorate_supervisor::systemd;
use quorate_tls::{Credentials, Kind};
use quorate_txn::clock::{Clock, SystemTimeSource};
use quorate_txn::failpoint;
use quorate_txn::protocol::GatewayId;
use quorate_txn::store::{Pace, StoreMemory};
use tokio::sync::{oneshot, watch};

use crate::config::{Config, PeerTls};
use crate::management::agent::{self, Agent};
use crate::management::bootstrap_mark::BootstrapMark;
use crate::management::bootstrap_protocol::{self, BootstrapService};
use crate::management::desired_state_store::{DesiredStateStore, OnDesiredState};
use crate::management::membership::{self, ManagementMembership};
use crate::management::peer_poll;
use databases::DatabaseRegistry;
use directory::{DataDirectory, GridMembership, Identity};
use distributor::Distributor;
use file_limits::FileLimits;
use memory::MemoryLimit;
use panics::END_PROCESS;
use port::OperatorPort;
use runtimes::Runtimes;
use services::Services;

/// How long operators' requests may take to finish when the instance stops.
const OPERATOR_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs an instance until `stop`. The future is boxed, so that the calling crate need not compile it again.
pub fn run(config: Config, stop: Stop) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(run_instance(config, stop, None))
}

/// Like [`run`], and reloads the configuration on request.
pub fn run_reloadable(config: Config, stop: Stop, reloads: Reloads) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(run_instance(config, stop, Some(reloads)))
}

async fn run_instance(config: Config, stop: Stop, reloads: Option<Reloads>) -> anyhow::Result<()> {
    let login_rules = load_login_rules(&config)?;
    // The directory is written to last, so that a failed start leaves nothing behind.
    DataDirectory::check(&config.data)?;
    let credentials = config.certificates.as_deref().map(Credentials::open).transpose().context("certificates")?;
    if let Some(other) = credentials.iter().map(|own| own.subject()).find(|own| own.kind != Some(Kind::Instance)) {
        anyhow::bail!(
            "certificates: the certificate belongs to {other}, not to an instance; \
             create one with quorate cert instance"
        );
    }
    let listeners = Listeners {
        login_rules,
        reloads,
        sql: bind(&config.sql_listen.to_string(), "sql_listen")?,
        peer: bind(&config.peer_listen.to_string(), "peer_listen")?,
        http: config.http_listen.as_ref().map(|address| bind(&address.to_string(), "http_listen")).transpose()?,
    };
    let (directory, identity) = DataDirectory::open(&config.data)?;
    let directory = Arc::new(directory);
    let result = run_in(directory.clone(), identity, config, listeners, credentials, stop).await;
    if result.as_ref().is_err_and(|error| error.downcast_ref() == Some(&Restart::Empty)) {
        directory.set_aside()?;
    }
    result.inspect_err(|_| directory.remove_if_new())
}

/// The sources of requests, which are opened before the data directory.
struct Listeners {
    /// The rules for clients of `sql`.
    login_rules: Option<quorate_gateway::LoginRules>,
    reloads: Option<Reloads>,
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
    instance_spec::accept_move(&config, &directory, &mut identity)?;
    instance_spec::check_unchanged(&config, &identity)?;
    old_copy::accept(&config, &directory, &mut identity, credentials.as_ref()).await?;
    anyhow::ensure!(!agent::is_superseded(&directory, &identity)?, "{}: {}", config.data.display(), agent::SUPERSEDED);
    directory.write_identity(&identity)?;
    if config.supervision.listen.is_some() {
        stop.register_with_supervisor(config.data.clone())?;
    }
    let file_limits = FileLimits::acquire();
    let runtimes = Runtimes::start()?;
    let memory = MemoryLimit::of(&config);
    tracing::info!("{memory}");
    quorate_budget::set_limit(memory.total());
    let instance = Instance {
        spec: instance_spec::spec(&config, &identity),
        disk: Arc::new(Disk::new(config.data.clone(), config.disk_reserve, config.spill_limit)),
        scrub_pace: Pace::new(config.scrub_cpu_percent),
        config,
        credentials,
        directory,
        file_limits,
        memory,
        consensus: runtimes.consensus.clone(),
        background: runtimes.background.clone(),
        peers: Peers::with_starts(
            PeerIdentity { grid: uuid::Uuid::nil(), instance: 0, incarnation: identity.incarnation },
            identity.starts.clone(),
        ),
        databases: Arc::new(DatabaseRegistry::new(identity.grid.is_some())),
        running: watch::channel(None).0,
        tasks: Tasks::until(stop.now.clone()),
        management_tasks: Tasks::until(stop.now.clone()),
        stop,
    };
    let serving = tokio::runtime::Handle::current();
    instance.peers.set_bulk_runtime(serving.clone());
    if failpoint::should_pause("instance.serving") {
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
    scrub_pace: Pace,
    file_limits: FileLimits,
    memory: MemoryLimit,
    consensus: tokio::runtime::Handle,
    background: tokio::runtime::Handle,
    peers: Peers,
    databases: Arc<DatabaseRegistry>,
    running: watch::Sender<Option<Arc<Services>>>,
    stop: Stop,
    tasks: Tasks,
    /// The tasks that must end before the peer connections are closed.
    management_tasks: Tasks,
}

impl Instance {
    async fn run(self, mut identity: Identity, listeners: Listeners) -> anyhow::Result<()> {
        let bootstrap = bootstrap::Bootstrap::new(&self.config, identity.grid.is_some())?;
        self.directory.clone().watch_identity(&self.tasks);
        // Revocations must apply before any connection is accepted.
        if let Some(credentials) = &self.credentials
            && let Some(model) = crate::management::desired_state_store::read(&self.directory)?
                .and_then(|desired_state| desired_state.model)
        {
            credentials.set_revoked(model.refused_keys());
        }
        let for_calls = self.credentials.clone().filter(|_| self.config.peer_tls >= PeerTls::Prefer);
        for_calls.iter().for_each(|credentials| self.peers.use_tls(credentials.clone()));
        let management_peers = self.config.management_peers.iter().map(ToString::to_string).collect();
        let mark = Arc::new(BootstrapMark::of(&self.config));
        let (bootstrap_service, on_bootstrap) =
            BootstrapService::waiting(self.spec.clone(), self.config.grid.clone(), management_peers, mark);
        self.peers
            .register(bootstrap_protocol::SERVICE, Arc::new(bootstrap_protocol::Receiver(bootstrap_service.clone())));
        let port = Arc::new(OperatorPort {
            peers: self.peers.clone(),
            bootstrap_service: bootstrap_service.clone(),
            databases: self.databases.clone(),
            directory: self.directory.clone(),
            credentials: for_calls,
            running: self.running.subscribe(),
            member: identity.grid.is_some(),
        });
        let audit = self.directory.audit();
        audit.set_retention(self.config.audit_retention);
        self.tasks.spawn("audit_log", EndTask, audit.clone().run());
        let fixed = quorate_gateway::Config {
            audit: Some(Arc::new(audit.clone())),
            opening_connections_max: self.file_limits.pending_connections,
            background: Some(self.background.clone()),
            credentials: self.credentials.clone(),
            without_tls: self.config.without_tls,
            without_passwords: self.config.without_passwords,
            work_memory: self.memory.work_memory(),
            ..quorate_gateway::Config::default()
        };
        let scratch = spill::open(self.directory.spill(), self.memory.queries(), &self.disk)?;
        spill::keep_updating(&self.tasks, self.disk.clone(), scratch.clone());
        let gateway_config =
            reload::gateway_config(fixed.clone(), &self.config, listeners.login_rules, self.file_limits);
        let gateway = Arc::new(Gateway::new(gateway_config, self.databases.clone(), scratch.clone()));
        if let Some(reloads) = listeners.reloads {
            let (origin, file_limits) = (self.config.origin.clone(), self.file_limits);
            let reloader = reload::Reloader {
                origin,
                gateway: gateway.clone(),
                fixed,
                file_limits,
                audit: audit.clone(),
                disk: self.disk.clone(),
                scrub_pace: self.scrub_pace.clone(),
            };
            self.tasks.spawn("reload", EndTask, reloader.run(reloads));
        }
        self.databases.serve(&gateway, scratch.clone(), Arc::new(audit.clone()));
        self.tasks.spawn_graceful(
            "sql_listener",
            EndTask,
            gateway.clone().serve(listeners.sql, self.stop.now.child_token()),
        );
        let serving = listener::serve(
            listeners.peer,
            self.consensus.clone(),
            port.clone(),
            authentication::Authenticator {
                gateway: gateway.clone(),
                peers: self.peers.clone(),
                sql_address: self.spec.sql_address.clone(),
                connections_max: self.file_limits.pending_connections,
                credentials: self.credentials.clone().filter(|_| self.config.peer_tls >= PeerTls::Accept),
                requires_tls: self.config.peer_tls == PeerTls::Require,
            },
            self.stop.now.clone(),
        );
        let serving = self.tasks.spawn_graceful("peer_listener", EndTask, serving);
        let monitor = metrics::Monitor {
            running: self.running.subscribe(),
            gateway: gateway.clone(),
            databases: self.databases.clone(),
            scratch,
            directory: self.directory.clone(),
            credentials: self.credentials.clone(),
            bootstrap_service: bootstrap_service.clone(),
            was_member: identity.grid.is_some(),
            config: self.config.clone(),
            consensus: self.consensus.clone(),
            tasks: [self.tasks.clone(), self.management_tasks.clone()],
        };
        let console = console::Console::new(self.config.clone(), monitor, port.clone());
        self.peers.register(
            console::SERVICE,
            Arc::new(console::Receiver(Arc::downgrade(&console), tokio::runtime::Handle::current())),
        );
        console.clone().record_history(&self.tasks);
        if let Some(listener) = listeners.http {
            self.tasks.spawn("http_listener", EndTask, http::serve(listener, console));
        }
        // Not later: an instance without a grid waits for an operator, who waits for this notification.
        systemd::notify("READY=1");

        if let Some(bootstrap) = bootstrap {
            self.tasks.spawn("bootstrap", EndTask, bootstrap.run(port.clone()));
        }
        schedules::start(&self.management_tasks, port.clone());
        rebuilds::start(&self.management_tasks, port.clone());
        let entered = self.start_when_member(&mut identity, port, on_bootstrap).await;
        let restarts = Arc::new(AtomicBool::new(false));
        if let Ok(Some(running)) = &entered {
            let Config { scrub_interval, rebuild_if_empty, .. } = self.config;
            scrub::start(&self.tasks, running.clone(), self.databases.clone(), self.directory.clone(), scrub_interval);
            damaged_log::Watcher::start(
                &self.tasks,
                running.clone(),
                self.directory.clone(),
                rebuild_if_empty,
                restarts.clone(),
            );
            let drained = async {
                self.stop.drained.cancelled().await;
                if self.stop.is_planned() {
                    rebuilds::announce_stop(running).await;
                }
                drain::drain(running, &gateway, self.config.drain_timeout).await;
            };
            self.stop.now.run_until_cancelled(drained).await;
        }
        let is_interrupted = self.stop.now.is_cancelled();
        tracing::info!("stopping");
        systemd::notify("STOPPING=1");
        // A refused start takes the same steps, because its listeners are open too.
        self.stop.now.cancel();
        self.running.send_replace(None);
        self.databases.shut_down().await;
        if let Ok(Some(running)) = &entered {
            running.elements.shut_down().await;
        }
        self.management_tasks.wait().await;
        self.peers.shut_down().await;
        let abandoned = serving.abort_handle();
        if tokio::time::timeout(OPERATOR_SHUTDOWN_TIMEOUT, serving).await.is_err() {
            // An operator's client is suspended, or its host is gone.
            abandoned.abort();
        }
        self.tasks.wait().await;
        quorate_budget::run_blocking(|| audit.flush());
        tracing::info!("stopped");
        entered?;
        // An operator's stop overrides the restart. The next start asks for the replacement too.
        let restarts = restarts.load(Ordering::Relaxed) && !is_interrupted && !self.stop.is_planned();
        if restarts { Err(Restart::ToBeReplaced.into()) } else { Ok(()) }
    }

    /// Waits until the instance belongs to a grid, and starts its services. `None` if it is stopped first.
    async fn start_when_member(
        &self,
        identity: &mut Identity,
        port: Arc<OperatorPort>,
        on_bootstrap: oneshot::Receiver<GridMembership>,
    ) -> anyhow::Result<Option<Arc<Services>>> {
        let membership = match identity.grid.clone() {
            Some(membership) => membership,
            None => {
                let on_bootstrap = tokio::select! {
                    membership = on_bootstrap => membership.ok(),
                    membership = self.join(&port) => Some(membership?),
                    () = self.stop.now.cancelled() => None,
                    () = self.stop.drained.cancelled() => None,
                };
                let Some(membership) = on_bootstrap else { return Ok(None) };
                self.directory.mark_registered();
                identity.grid = Some(membership.clone());
                identity.spec = Some(self.spec.clone());
                self.directory.write_identity(identity)?;
                membership
            }
        };
        self.request_replacement(&port, Some(damaged_log::PATIENCE)).await?;
        match self.start(membership, identity, &port.bootstrap_service).await {
            Ok(running) => Ok(Some(running)),
            Err(error) => Err(self.after_failed_start(error, &port).await),
        }
    }

    /// Starts the services of a grid member.
    async fn start(
        &self,
        membership: GridMembership,
        identity: &mut Identity,
        bootstrap_service: &Arc<BootstrapService>,
    ) -> anyhow::Result<Arc<Services>> {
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
        let log = agent::join_peers(&self.peers, &self.directory, identity, member, self.open_log(&mut lengths))
            .await
            .with_context(|| self.config.data.display().to_string())?;
        // Record that the log exists before it gets entries that other instances rely on.
        (identity.has_log, identity.log_lengths) = (true, lengths);
        self.directory.write_identity(identity)?;
        self.tasks.spawn_graceful(
            "log_maintenance",
            EndTask,
            self.disk.clone().maintain_log(log.clone(), self.stop.now.clone()),
        );
        let raft = self.start_raft(log).await?;
        let superseded = agent::exit_if_superseded(self.peers.clone(), self.directory.clone());
        self.tasks.spawn("superseded_check", EndTask, superseded);
        let desired_state = DesiredStateStore::load(membership.instance, self.directory.clone())?;
        let failovers =
            failovers::Failovers::load(self.directory.failovers(), desired_state.clone(), 3 * self.config.election_max);
        self.tasks.spawn("failover_log", EndTask, failovers.clone().run(raft.watch_failovers()));
        let management = self.start_management(&raft, &membership, &desired_state, identity).await?;
        let marking = bootstrap_service.mark().clone().maintain(management.clone());
        self.management_tasks.spawn("bootstrap_mark", EndTask, marking);
        let elements = self.start_elements(&raft, &membership, incarnation)?;
        bootstrap_service.joined(membership.clone(), &management);
        let (roles, runtime) = (self.databases.role_cache(), tokio::runtime::Handle::current());
        let changes = roles::SessionChanges {
            management: Arc::downgrade(&management),
            roles: Arc::downgrade(&roles),
            peers: self.peers.clone(),
            runtime,
        };
        changes.clone().connect(&roles);
        let registry = self.databases.downgrade();
        self.databases.connect(Arc::new(database_changes::DatabaseChanges { changes, registry }));
        desired_state.start_applying(self.on_desired_state(elements.clone(), identity));
        let agent = Agent {
            instance: membership.instance,
            incarnation,
            peers: self.peers.clone(),
            management: management.clone(),
            elements: elements.clone(),
            databases: self.databases.clone(),
            credentials: self.credentials.clone(),
            supervisor: self.config.supervision.advertised_address().map(ToString::to_string),
            mark: (!bootstrap::awaits_grid_create()).then(|| bootstrap_service.mark().clone()),
            bootstraps_alone: self.config.bootstraps_alone(),
        };
        self.tasks.spawn_graceful("management_agent", END_PROCESS, agent.run(self.stop.now.clone()));
        self.databases.clone().watch_reachability(&self.tasks);
        let (tasks, databases) = (&self.management_tasks, &self.databases);
        let backups = backups::Backups::start(tasks, &management, databases);
        let distributor = Distributor::start(tasks, &management, databases, &backups, self.config.outcome_retention);
        standbys::start(tasks, &management, databases);
        creations::start(tasks, &management, databases);
        tracing::info!(grid = membership.name, instance = membership.instance, incarnation, "running");
        let running = Arc::new(Services {
            membership,
            peers: self.peers.clone(),
            elements,
            management,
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

    /// The callback that applies each new desired state.
    fn on_desired_state(&self, elements: Arc<Elements>, identity: &Identity) -> OnDesiredState {
        let (registry, peers, directory) = (self.databases.clone(), self.peers.clone(), self.directory.clone());
        let (own, level) = (identity.identity, AtomicU32::new(identity.level()));
        let (stop, credentials) = (self.stop.clone(), self.credentials.clone());
        Box::new(move |desired_state| {
            if agent::is_deleted(desired_state, peers.identity().instance) && !stop.drained.is_cancelled() {
                tracing::warn!("{}", agent::DELETED);
                stop.mark_deliberate("its deletion from the grid");
                stop.drained.cancel();
            }
            agent::exit_if_rejected(desired_state, peers.identity(), own);
            // Record the level before writing anything that an older version cannot read.
            if desired_state.level > level.fetch_max(desired_state.level, Ordering::Relaxed)
                && let Err(error) = directory.change_identity(|identity| identity.raise_level(desired_state.level))
            {
                quorate_raft::fatal(&format!("could not record the grid's feature level: {error:#}"));
            }
            if let Some((credentials, model)) = credentials.as_ref().zip(desired_state.model.as_ref()) {
                credentials.set_revoked(model.refused_keys());
            }
            agent::update_peers(desired_state, &peers);
            registry.apply_desired_state(desired_state);
            elements.apply_desired_state(&desired_state.elements);
        })
    }

    async fn open_log(&self, lengths: &mut BTreeMap<u32, u64>) -> anyhow::Result<Arc<LogStore>> {
        let path = self.directory.log();
        let options = LogOptions {
            skips_sync: failpoint::is_rule_disabled("rule.fsync"),
            is_relaxable: quorate_txn::may_skip_fsync,
            boot: quorate_platform::boot_id(),
            leases: self.config.read_lease,
            checks_files: true,
            ..LogOptions::default()
        };
        let log = quorate_platform::spawn_blocking(move || LogStore::open(&path, options)).await??;
        self.peers.attach_log(&log, lengths)?;
        Ok(log)
    }

    async fn start_raft(&self, log: Arc<LogStore>) -> anyhow::Result<RaftHost> {
        let times = RaftTimeouts {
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
        membership: &GridMembership,
        desired_state: &Arc<DesiredStateStore>,
        identity: &Identity,
    ) -> anyhow::Result<Arc<ManagementMembership>> {
        let dependencies = membership::Dependencies {
            membership: membership.clone(),
            directory: self.directory.clone(),
            disk_reserve: self.config.disk_reserve,
            raft: raft.clone(),
            consensus: self.consensus.clone(),
            desired_state: desired_state.clone(),
            moved_to: identity.moved.then(|| self.spec.location()),
        };
        let management = ManagementMembership::new(dependencies, identity.management);
        management.fetch_newer_model().await;
        management.reconcile().await?;
        let runtime = tokio::runtime::Handle::current();
        self.peers.register(
            agent::SERVICE,
            Arc::new(agent::Receiver { management: Arc::downgrade(&management), runtime: runtime.clone() }),
        );
        self.peers.register(
            peer_poll::SERVICE,
            Arc::new(peer_poll::Receiver { management: Arc::downgrade(&management), runtime }),
        );
        self.management_tasks.spawn_graceful("management", END_PROCESS, management.clone().run(self.stop.now.clone()));
        let configured = self.config.management_peers.iter().map(ToString::to_string).collect();
        self.management_tasks.spawn("model_fetch", END_PROCESS, management.clone().watch_for_newer_model());
        self.management_tasks.spawn("peer_discovery", END_PROCESS, management.clone().discover_peers(configured));
        Ok(management)
    }

    fn start_elements(
        &self,
        raft: &RaftHost,
        membership: &GridMembership,
        incarnation: u32,
    ) -> anyhow::Result<Arc<Elements>> {
        let clock = Arc::new(Clock::new(Arc::new(SystemTimeSource::new())));
        let compaction_reserve = Some(self.disk.reserve()).filter(|reserve| *reserve > 0).unwrap_or(u64::MAX);
        let elements = Elements::new(quorate_data::ElementContext {
            directory: self.directory.clone(),
            disk: self.disk.clone(),
            raft: raft.clone(),
            raft_runtime: self.consensus.clone(),
            clock: clock.clone(),
            memory: StoreMemory::new(self.memory.block_cache(), self.memory.write_buffers())
                .with_open_files(self.file_limits.store)
                .with_compaction_space(compaction_reserve)
                .with_scrub_pace(self.scrub_pace.clone()),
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
        self.databases.join(databases::Dependencies {
            gateway: GatewayId::new(membership.instance, incarnation),
            peers: self.peers.clone(),
            elements: elements.clone(),
            clock,
            config: quorate_txn::coordinator::Config {
                replica_set_timeout: self.config.replica_set_timeout,
                deadlock_timeout: self.config.deadlock_timeout,
                transaction_memory: usize::try_from(self.config.transaction_memory).context("transaction_memory")?,
                background: Some(self.background.clone()),
                next_idle_heartbeat: |_, interval| quorate_raft::aligned_tick(interval).deadline(),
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
        let receiver = instance_query::Receiver {
            running: self.running.subscribe(),
            databases: Arc::downgrade(&self.databases),
            runtime: runtime.clone(),
        };
        self.peers.register(instance_query::SERVICE, Arc::new(receiver));
        let (databases, repository) = (self.databases.downgrade(), Arc::default());
        let downloads = downloads::Receiver { databases, runtime: runtime.clone(), repository };
        self.peers.register(downloads::SERVICE, Arc::new(downloads));
        let uploads =
            uploads::Receiver { databases: self.databases.downgrade(), runtime, repositories: Arc::default() };
        self.peers.register(uploads::SERVICE, Arc::new(uploads));
        let session_requests = databases::SessionRequestReceiver(Arc::downgrade(&self.databases));
        self.peers.register(quorate_data::GATEWAY_SERVICE, Arc::new(session_requests));
        self.peers.register(verify::SERVICE, Arc::new(verify::Receiver { elements: Arc::downgrade(&elements) }));
        Ok(elements)
    }
}
