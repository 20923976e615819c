//! The simulated hosts and their instances.
//!
//! The first three hosts manage the grid. The last one is a spare, which is a member only during the operation `add`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use quorate_node::config::Config;
use quorate_node::instance::{self, Restart, Stop};
use quorate_simulator::{Conditions, Exit, Host, Link};
use quorate_torture::client::{Client, Protocol};
pub(crate) use quorate_torture::grid::{DATABASE, MANAGERS};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;

use crate::observer;
use crate::operator::{Operator, eventually};
use crate::plan::Plan;

pub(crate) const IDLE_DATABASE: &str = "idle";

const SQL_PORT: u16 = 7500;
const PEER_PORT: u16 = 7510;

/// How long a grid may take to be healthy once all faults are healed.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// The result of an instance whose real process would start itself again.
const RESTART: &str = "restart";

pub(crate) struct Grid {
    pub plan: Plan,
    pub operator: Operator,
    /// All hosts, including the spare.
    pub hosts: Vec<Host>,
    /// The SQL addresses of the grid's members.
    pub gateways: watch::Sender<Vec<tokio_postgres::Config>>,
    /// The hosts whose instances the operator keeps running.
    desired_running: RefCell<BTreeSet<Host>>,
    stops: RefCell<BTreeMap<Host, Stop>>,
    /// The `management_peers` of instances that start from now on.
    pub management_peers: RefCell<BTreeSet<Host>>,
}

pub(crate) fn host_name(host: Host) -> String {
    format!("host{}", host.number())
}

fn restarts(host: Host) -> bool {
    matches!(host.exit(), Some(Exit::Returned(Err(error))) if error == RESTART)
}

fn peer_address(host: &Host) -> String {
    format!("{}:{PEER_PORT}", host.ip())
}

pub(crate) fn gateway(host: &Host) -> tokio_postgres::Config {
    let mut config = tokio_postgres::Config::new();
    config.host(host.ip().to_string()).port(SQL_PORT).user("quorate").dbname(DATABASE);
    config
}

pub(crate) async fn connect(host: Host) -> anyhow::Result<Client> {
    connect_to(host, DATABASE).await
}

pub(crate) async fn connect_to(host: Host, database: &str) -> anyhow::Result<Client> {
    let rng = StdRng::seed_from_u64(0);
    let client = Client::connect(
        gateway(&host).dbname(database),
        &Client::settings("read committed", false),
        Protocol::Simple,
        false,
        rng,
    )
    .await;
    client.with_context(|| format!("connect to {}", host_name(host)))
}

impl Grid {
    /// Starts the instances, and creates the grid with an open database.
    pub(crate) async fn create(plan: Plan, directory: &Path) -> anyhow::Result<Grid> {
        let hosts: Vec<Host> =
            (0..=plan.hosts).map(|index| Host::add(&directory.join(format!("disk{}", index + 1)))).collect();
        let grid = Grid {
            operator: Operator::new(hosts[..plan.hosts].iter().map(peer_address).collect()),
            gateways: watch::Sender::new(hosts[..plan.hosts].iter().map(gateway).collect()),
            desired_running: RefCell::new(hosts[..plan.hosts].iter().copied().collect()),
            stops: RefCell::default(),
            management_peers: RefCell::new(hosts[..MANAGERS].iter().copied().collect()),
            hosts,
            plan,
        };
        grid.heal()?;
        if !grid.plan.bootstraps {
            grid.operator.run_with_retries(&format!("gridCreate simulated -k {}", grid.plan.k)).await?;
        }
        grid.operator.await_instances(grid.plan.hosts).await?;
        let idle = grid.plan.has_idle_database.then_some((IDLE_DATABASE, 2));
        for (database, sets) in idle.into_iter().chain([(DATABASE, grid.plan.replica_sets)]) {
            grid.operator.run_with_retries(&format!("dbCreate {database} --replica-sets {sets} -wait")).await?;
            grid.operator.run_with_retries(&format!("dbOpen {database}")).await?;
        }
        grid.await_health().await?;
        Ok(grid)
    }

    /// The hosts without the spare one.
    pub(crate) fn members(&self) -> &[Host] {
        &self.hosts[..self.plan.hosts]
    }

    pub(crate) fn spare(&self) -> Host {
        self.hosts[self.plan.hosts]
    }

    pub(crate) fn others(&self, host: Host) -> impl Iterator<Item = Host> {
        self.hosts.iter().copied().filter(move |other| *other != host)
    }

    fn config(&self, host: Host) -> toml::Table {
        let mut config = toml::toml! {
            grid = "simulated"
            host = (host_name(host))
            roles = (if host.number() <= MANAGERS { "data,management" } else { "data" })
            sql_listen = (format!("{}:{SQL_PORT}", host.ip()))
            peer_listen = (peer_address(&host))
            management_peers = (Vec::from_iter(self.management_peers.borrow().iter().map(peer_address)))
            insecure = true
            memory_limit = "512MiB"
        };
        config.extend(self.plan.bootstraps.then(|| ("bootstrap_k".to_owned(), self.plan.k.to_string().into())));
        config.extend(self.plan.keys());
        config
    }

    /// Starts a host's instance, and keeps it running.
    pub(crate) fn start(&self, host: Host) {
        self.desired_running.borrow_mut().insert(host);
        if host.is_running() {
            return;
        }
        let (mut keys, stop) = (self.config(host), Stop::default());
        self.stops.borrow_mut().insert(host, stop.clone());
        host.start(async move |directory| {
            keys.insert("data".to_owned(), directory.join("data").display().to_string().into());
            let config = Config::from_table(&keys, None).map_err(|error| error.to_string())?;
            instance::run(config, stop).await.map_err(|error| match error.downcast_ref() {
                Some(Restart::ToBeReplaced) => RESTART.to_owned(),
                Some(Restart::Empty) => {
                    observer::forget_votes(host);
                    RESTART.to_owned()
                }
                None => format!("{error:#}"),
            })
        });
    }

    /// Starts an instance that has crashed or asked for a restart, unless the operator has retired it.
    pub(crate) fn restart(&self, host: Host) {
        if self.desired_running.borrow().contains(&host) && (host.exit() == Some(Exit::Crashed) || restarts(host)) {
            self.start(host);
        }
    }

    /// From now on the host's instance may end, and is not restarted.
    pub(crate) fn retire(&self, host: Host) {
        self.desired_running.borrow_mut().remove(&host);
    }

    /// As SIGTERM. The instance stays down until it is started.
    pub(crate) fn drain(&self, host: Host) {
        self.retire(host);
        self.stops.borrow().get(&host).inspect(|stop| stop.drained.cancel());
    }

    /// Loses a host with its disk. It stays down until it is started.
    pub(crate) fn lose(&self, host: Host) {
        self.retire(host);
        host.lose_disk();
        observer::forget_votes(host);
    }

    /// The link between two sound hosts.
    pub(crate) fn healthy_link(&self) -> Link {
        Link { latency: self.plan.latency.clone(), ..Link::default() }
    }

    /// Ends all faults, and starts the instances that have crashed. Fails if one has ended by itself.
    pub(crate) fn heal(&self) -> anyhow::Result<()> {
        for &host in &self.hosts {
            host.crash_in_sync(None);
            host.change(|conditions| *conditions = Conditions::default());
            self.others(host).for_each(|other| host.set_link(other, self.healthy_link()));
            // Distant clients keep the number of operations, and so the cost of a run, low.
            Host::DRIVER.set_link(host, Link { latency: 1..=25, ..Link::default() });
        }
        self.supervise()
    }

    fn supervise(&self) -> anyhow::Result<()> {
        let wanted = self.desired_running.borrow().clone();
        for host in wanted {
            if let Some(Exit::Returned(result)) = host.exit().filter(|_| !restarts(host)) {
                bail!("the instance on {} has ended by itself: {result:?}", host_name(host));
            }
            self.start(host);
        }
        Ok(())
    }

    /// Waits until the grid calls itself healthy, and every instance accepts sessions.
    pub(crate) async fn await_health(&self) -> anyhow::Result<()> {
        let is_healthy = async || {
            self.supervise()?;
            for status in self.operator.statuses("").await? {
                let is_healthy = status.settled && status.open == "open" && status.health == "Normal";
                ensure!(is_healthy, "{}: {}", status.name, status.verdict);
            }
            let running = self.desired_running.borrow().clone();
            futures::future::try_join_all(running.into_iter().map(connect)).await.map(drop)
        };
        eventually(RECOVERY_MAX, is_healthy).await.context("the grid does not become healthy")
    }
}
