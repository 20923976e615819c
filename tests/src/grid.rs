//! A grid under test: its instances, the database `demo` in it, and the means to break it.
//!
//! Instances are numbered from 1. All files are in a temporary directory. When a test fails, that is kept, and its path
//! and the end of every log are printed. [`Grid::finish`] ends a test: it heals all faults, compares all replicas, and
//! checks the logs for errors. A grid that is dropped without it only kills its processes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use quorate_config::single_host::InstanceConfig;
use quorate_proto::admin::DatabaseStatus;
use quorate_tls::Kind;
use quorate_tls::authority::{self, Request};
use tempfile::TempDir;

use crate::admin::{Admin, VERIFY_TIMEOUT};
use crate::instance::Instance;
use crate::ports::Ports;
use crate::proxy::{Link, Network};
use crate::sql::{Gateways, PASSWORD, Session};
use crate::wait::eventually;

/// The database of every test.
pub const DATABASE: &str = "demo";
/// How long a grid may take to come up, or to repair itself after everything was healed.
pub const SETTLE: Duration = Duration::from_secs(60);
/// Lines of each log that a failed test prints.
const LOG_LINES: usize = 60;

/// The shape and configuration of a test's grid.
#[derive(Clone, Debug)]
pub struct Options {
    /// Number of instances.
    pub instances: usize,
    /// The number of instances, from the first on, that have the management role. `None`: all.
    pub managers: Option<usize>,
    /// Whether those that manage hold no data.
    pub dedicated: bool,
    /// Copies of every row.
    pub k: u32,
    /// Replica sets of the database.
    pub replica_sets: u32,
    /// Whether the instances reach each other through [`Network`], so that links can be cut.
    pub proxied: bool,
    /// Further configuration keys, as TOML, for every instance.
    pub config: String,
    /// Another binary than this build's `quorate`, for the instances that bootstrap the grid.
    pub program: Option<PathBuf>,
    /// Failpoints to arm at the first start: instance and `name=action`.
    pub failpoints: Vec<(usize, String)>,
    /// Whether [`Grid::cut_power`] is to be used.
    pub power_cuts: bool,
    /// Whether instances and operators have certificates.
    pub tls: bool,
}

impl Default for Options {
    /// Three instances that each hold a copy of everything, in three replica sets.
    fn default() -> Options {
        Options {
            instances: 3,
            managers: None,
            dedicated: false,
            k: 3,
            replica_sets: 3,
            proxied: false,
            config: String::new(),
            program: None,
            failpoints: Vec::new(),
            power_cuts: false,
            tls: false,
        }
    }
}

impl Options {
    /// For a test that keeps the machine busy and expects no failover: a leader may be silent for three seconds.
    pub fn slow_elections() -> Options {
        Options { config: "election_min = '1200ms'\nelection_max = '1800ms'".to_owned(), ..Options::default() }
    }

    fn manager_numbers(&self) -> Vec<usize> {
        (1..=self.managers.unwrap_or(self.instances)).collect()
    }
}

/// A running grid.
#[derive(Debug)]
pub struct Grid {
    instances: Vec<Instance>,
    network: Network,
    admin: Admin,
    /// The operator's certificates.
    operator: Option<PathBuf>,
    /// Texts that make an error in a log an expected one.
    expected_errors: Vec<String>,
    folder: Option<TempDir>,
    ports: Ports,
    options: Options,
    /// The advertised peer address of each instance.
    addresses: Vec<String>,
    /// Instances that never run again.
    lost: Vec<usize>,
}

impl Grid {
    /// A grid of three instances with an open database.
    pub async fn start() -> Grid {
        Grid::start_with(Options::default()).await
    }

    /// A grid with an open database. The grid gives its instances the same numbers as the harness.
    pub async fn start_with(options: Options) -> Grid {
        let (mut grid, places) = Grid::prepare(options.clone());
        let managers = options.manager_numbers();
        let (manager_ports, others) = places.split_at(managers.len());
        for place in manager_ports {
            grid.launch(*place, &managers).await;
        }
        eventually("gridCreate", SETTLE, async || {
            let created = grid.admin.run(&["gridCreate", "test", "-k", &options.k.to_string()]).await;
            // An earlier attempt may have succeeded although its response was lost.
            if created.code != 0 && grid.admin.run(&["gridDisplay"]).await.code != 0 {
                bail!("{}{}", created.out, created.err);
            }
            Ok(())
        })
        .await;
        // A database is placed on the instances that exist when it is created.
        grid.await_all_joined().await;
        // Founders are numbered in the order of `management_peers`, and the others in the order in which they join.
        for place in others {
            grid.launch(*place, &managers).await;
            grid.await_all_joined().await;
        }
        eventually("dbCreate", SETTLE, async || {
            let sets = options.replica_sets.to_string();
            let created = grid.admin.run(&["dbCreate", DATABASE, "--replica-sets", &sets]).await;
            if created.code != 0 && grid.admin.status(DATABASE).await.is_err() {
                bail!("{}{}", created.out, created.err);
            }
            Ok(())
        })
        .await;
        eventually("the database is loaded", SETTLE, async || {
            let status = grid.admin.status(DATABASE).await?;
            ensure!(status.load == "loaded-complete", "it is {}, {}", status.create, status.load);
            Ok(())
        })
        .await;
        eventually("dbOpen", SETTLE, async || {
            grid.admin
                .run(&["dbOpen", DATABASE])
                .await
                .done()
                .map(drop)
                .or_else(|error| if format!("{error}").contains("already open") { Ok(()) } else { Err(error) })
        })
        .await;
        grid.settled().await;
        grid.await_leaders_spread().await;
        grid
    }

    /// Only the processes: they wait for a grid to be created.
    pub async fn start_processes(options: Options) -> Grid {
        let managers = options.manager_numbers();
        let (mut grid, places) = Grid::prepare(options);
        for place in places {
            grid.launch(place, &managers).await;
        }
        grid
    }

    /// A grid without processes, and the ports of its first instances.
    fn prepare(options: Options) -> (Grid, Vec<[u16; 3]>) {
        let folder =
            tempfile::Builder::new().prefix("quorate-test-").tempdir().expect("a temporary directory can be made");
        let mut grid = Grid {
            instances: Vec::new(),
            network: Network::new(),
            admin: Admin::new([]),
            operator: None,
            expected_errors: Vec::new(),
            folder: Some(folder),
            ports: Ports::reserve(),
            options,
            addresses: Vec::new(),
            lost: Vec::new(),
        };
        grid.operator = grid.options.tls.then(|| grid.issue_certificates(Kind::Operator, "operator"));
        let places = (0..grid.options.instances).map(|_| grid.allocate_ports()).collect();
        (grid, places)
    }

    /// Starts one more instance with these `management_peers`, and returns its number. It has the management role if it
    /// is one of them.
    pub async fn add(&mut self, managers: &[usize]) -> usize {
        self.options.program = None;
        let place = self.allocate_ports();
        self.launch(place, managers).await;
        self.size()
    }

    /// Like [`Grid::add`], and waits for the instance's first report to management, which comes well after it joins.
    pub async fn add_until_up(&mut self, managers: &[usize]) -> usize {
        let number = self.add(managers).await;
        eventually(&format!("instance{number} is up"), SETTLE, async || {
            let known = self.admin.display().await?.instances;
            ensure!(known.iter().any(|it| it.peer_address == self.addresses[number - 1] && it.up), "{known:?}");
            Ok(())
        })
        .await;
        number
    }

    /// Ports for SQL, for peers, and for the proxy of the next instance.
    fn allocate_ports(&mut self) -> [u16; 3] {
        let place @ [_, peer, proxy] = [(); 3].map(|()| self.ports.take());
        self.addresses.push(format!("127.0.0.1:{}", if self.options.proxied { proxy } else { peer }));
        place
    }

    async fn launch(&mut self, [sql_port, peer_port, proxy_port]: [u16; 3], managers: &[usize]) {
        let (number, options) = (self.size() + 1, &self.options);
        let own = self.folder().join(format!("instance{number}"));
        let mut extra: toml::Table = options.config.parse().expect("the test's configuration is TOML");
        // Tests aim their faults at leaders, so leaders must not move with the load. Older versions lack the key.
        if options.program.is_none() {
            extra.entry("leaders_follow_load").or_insert(false.into());
        }
        // Tests of memory and spilling must not depend on the size of the machine.
        extra.entry("memory_limit").or_insert("512MiB".into());
        if options.dedicated && managers.contains(&number) {
            extra.insert("roles".to_owned(), vec!["management"].into());
        }
        if options.tls {
            let certificates = self.issue_certificates(Kind::Instance, &format!("instance{number}"));
            extra.insert("certificates".to_owned(), certificates.display().to_string().into());
        }
        let config = InstanceConfig {
            instance: format!("instance{number}"),
            data: own.join("data"),
            sql_listen: format!("127.0.0.1:{sql_port}"),
            peer_listen: format!("127.0.0.1:{peer_port}"),
            peer_address: self.addresses[number - 1].clone(),
            management: managers.contains(&number),
            management_peers: managers.iter().map(|manager| self.addresses[manager - 1].clone()).collect(),
            extra,
        };
        if options.proxied {
            let (listen, target) =
                (SocketAddr::from(([127, 0, 0, 1], proxy_port)), SocketAddr::from(([127, 0, 0, 1], peer_port)));
            self.network.add(number, listen, target).await.expect("a reserved port can be bound");
        }
        let mut instance = Instance::new(number, sql_port, peer_port, own, &config.to_toml());
        instance.set_program(options.program.as_deref());
        instance.tracks_syncs = options.power_cuts;
        let armed = options.failpoints.iter().filter(|(of, _)| *of == number).map(|(_, failpoint)| failpoint.clone());
        self.network.set_pid(number, instance.start(&armed.collect::<Vec<_>>()));
        self.instances.push(instance);
        self.set_operator_certificates(self.operator.clone());
    }

    /// Waits until the grid knows every instance that is not lost.
    pub async fn await_all_joined(&self) {
        eventually("all instances have joined", SETTLE, async || {
            let known = self.admin.display().await?.instances;
            for address in self.live_instances().map(|number| &self.addresses[number - 1]) {
                ensure!(known.iter().any(|instance| instance.peer_address == *address), "not the one at {address}");
            }
            Ok(())
        })
        .await;
    }

    fn live_instances(&self) -> impl Iterator<Item = usize> {
        (1..=self.size()).filter(|number| !self.lost.contains(number))
    }

    /// Writes new ports and this host name into the configuration of a stopped instance.
    pub fn relocate(&mut self, number: usize, host: &str) {
        let (sql, peer) = (self.ports.take(), self.ports.take());
        let instance = self.instance(number);
        let file = instance.data().with_file_name("quorate.toml");
        let mut text = std::fs::read_to_string(&file).expect("it was written").replace("localhost", host);
        for (port, new) in [(&mut instance.sql_port, sql), (&mut instance.peer_port, peer)] {
            text = text.replace(&format!(":{}", std::mem::replace(port, new)), &format!(":{new}"));
        }
        std::fs::write(&file, text).expect("the temporary directory can be written");
        self.addresses[number - 1] = format!("127.0.0.1:{peer}");
        self.set_operator_certificates(self.operator.clone());
    }

    /// Kills an instance permanently: no later check waits for it.
    pub fn lose(&mut self, number: usize) {
        self.kill(number);
        self.lost.push(number);
    }

    /// An operator that contacts only this instance.
    pub fn admin_at(&self, number: usize) -> Admin {
        Admin::new([self.instances[number - 1].peer_port]).with_certificates(self.operator.as_deref())
    }

    /// Sets the certificates that the operator presents.
    pub fn set_operator_certificates(&mut self, certificates: Option<PathBuf>) {
        self.admin = Admin::new(self.instances.iter().map(|instance| instance.peer_port))
            .with_certificates(certificates.as_deref());
        self.operator = certificates;
    }

    /// The grid's temporary directory. Its certificate authority, once created, is in `authority`.
    pub fn folder(&self) -> &Path {
        self.folder.as_ref().expect("it is taken when the grid is dropped").path()
    }

    /// Makes certificates in `certificates/NAME`, in place of any that are there.
    pub fn issue_certificates(&self, kind: Kind, name: &str) -> PathBuf {
        let (signer, directory) = (self.folder().join("authority"), self.folder().join("certificates").join(name));
        if !signer.exists() {
            authority::create(&signer).expect("the temporary directory can be written");
        }
        let request = Request { kind, name, addresses: &["localhost".to_owned()], validity: authority::for_days(365) };
        authority::issue(&signer, &request, &directory).expect("the temporary directory can be written");
        directory
    }

    /// Secures it, with the role of its sessions as the superuser.
    pub async fn secure(&self) {
        let file = self.folder().join("password");
        std::fs::write(&file, format!("{PASSWORD}\r\n")).expect("the temporary directory can be written");
        self.admin.must(&format!("gridSecure -superuser quorate -passwordFile {}", file.display())).await;
    }

    /// A free port.
    pub fn port(&mut self) -> u16 {
        self.ports.take()
    }

    /// Sets one key of an instance's configuration, for its next start.
    pub fn configure(&mut self, number: usize, key: &str, value: &str) {
        let file = self.instance(number).data().with_file_name("quorate.toml");
        let mut keys: toml::Table =
            std::fs::read_to_string(&file).expect("it was written").parse().expect("it is TOML");
        keys.insert(key.to_owned(), value.into());
        // In one step: a supervisor may be reading it.
        let fresh = file.with_extension("new");
        std::fs::write(&fresh, keys.to_string())
            .and_then(|()| std::fs::rename(&fresh, &file))
            .expect("the temporary directory can be written");
    }

    /// Stops an instance, and starts it with one key of its configuration set so.
    pub async fn reconfigure(&mut self, number: usize, key: &str, value: &str) {
        self.configure(number, key, value);
        self.kill(number);
        self.restart(number);
        self.settled().await;
    }

    /// One instance.
    pub fn instance(&mut self, number: usize) -> &mut Instance {
        &mut self.instances[number - 1]
    }

    /// The log of an instance.
    pub fn log_text(&self, number: usize) -> String {
        self.instances[number - 1].log_text()
    }

    /// Number of instances.
    pub fn size(&self) -> usize {
        self.instances.len()
    }

    /// The links between the instances. They can be cut only in a grid made with `proxied`.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// An operator that may contact any instance.
    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    /// All gateways.
    pub fn gateways(&self) -> Gateways {
        Gateways {
            ports: self.instances.iter().map(|instance| instance.sql_port).collect(),
            database: DATABASE.to_owned(),
        }
    }

    /// A session on this instance's gateway and no other.
    pub fn session(&self, number: usize) -> Session {
        self.gateways().only(number - 1)
    }

    /// `kill -9`.
    pub fn kill(&mut self, number: usize) {
        self.instance(number).kill();
    }

    /// Ends these instances at one moment, with all that they have not synced, or a part of it.
    pub fn cut_power(&mut self, numbers: &[usize]) {
        numbers.iter().for_each(|number| self.instance(*number).signal("STOP"));
        for &number in numbers {
            self.kill(number);
            self.instance(number).lose_unsynced();
        }
    }

    /// Starts an instance that does not run.
    pub fn restart(&mut self, number: usize) {
        self.restart_with(number, &[]);
    }

    /// Starts an instance with failpoints armed.
    pub fn restart_with(&mut self, number: usize, failpoints: &[String]) {
        let pid = self.instance(number).start(failpoints);
        self.network.set_pid(number, pid);
    }

    /// Cuts an instance off from all others, or reconnects it.
    pub fn set_all_links(&self, number: usize, link: Link) {
        self.network.set_between(number, (1..=self.size()).filter(|other| *other != number), link);
    }

    /// The database's status, from any instance.
    pub async fn status(&self) -> anyhow::Result<DatabaseStatus> {
        self.admin.status(DATABASE).await
    }

    /// The instance whose element leads this replica set.
    pub async fn leader(&self, replica_set: u32) -> usize {
        eventually(&format!("replica set {replica_set} has a leader"), SETTLE, async || {
            let status = self.status().await?;
            let led = status.elements.iter().find(|element| element.replica_set == replica_set && element.leader);
            let name = &led.context("nobody leads it")?.instance;
            name.trim_start_matches("instance").parse().with_context(|| format!("the number of {name}"))
        })
        .await
    }

    /// Waits until the status is healthy and every gateway serves SQL.
    pub async fn settled(&self) {
        for number in self.live_instances() {
            eventually(&format!("instance{number} answers SQL"), SETTLE, async || {
                ensure!(self.session(number).number("SELECT 1").await? == 1, "it says something else than 1");
                ensure!(self.instances[number - 1].start_is_recorded()?, "management has not recorded its start");
                Ok(())
            })
            .await;
        }
        // Checked last: an instance that was killed and restarted at once keeps its old status until its start is
        // recorded.
        eventually("the grid is healthy", SETTLE, async || {
            let status = self.status().await?;
            ensure!(
                status.settled && status.open == "open" && status.health == "Normal",
                "{}, {}, {}: {} ({})",
                status.create,
                status.load,
                status.open,
                status.verdict,
                status
                    .elements
                    .iter()
                    .map(|element| format!("{} {} {}", element.instance, element.number, element.status))
                    .collect::<Vec<_>>()
                    .join(", "),
            );
            Ok(())
        })
        .await;
    }

    /// Waits until no instance leads more sets than its share, and no transfer to a preferred leader is pending.
    pub async fn await_leaders_spread(&self) {
        eventually("leaders are spread", SETTLE, async || {
            let status = self.status().await?;
            let sets = status.replica_sets.len();
            let holders: BTreeSet<&str> = status.elements.iter().map(|element| element.instance.as_str()).collect();
            for number in 1..=self.size() {
                let name = format!("instance{number}");
                let led = status.elements.iter().filter(|element| element.leader && element.instance == name).count();
                ensure!(led <= sets.div_ceil(holders.len()), "{name} leads {led} of {sets}");
            }
            for set in &status.replica_sets {
                ensure!(set.leader == set.preferred_leader, "set {}: {} leads", set.number, set.leader);
            }
            Ok(())
        })
        .await;
    }

    /// Compares all replicas, and all indexes with their tables.
    ///
    /// # Panics
    /// When any of them differ, or do not answer in time.
    pub async fn verify(&self) {
        eventually("all replicas are identical", VERIFY_TIMEOUT, async || {
            let verified = self.admin.verify(DATABASE).await?;
            for set in &verified.replica_sets {
                let hashes: Vec<&str> =
                    set.elements.iter().map(|element| element.hash.as_str()).filter(|hash| !hash.is_empty()).collect();
                assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "replicas differ: {set:?}");
            }
            ensure!(verified.identical && !verified.replica_sets.is_empty(), "not compared yet: {verified:?}");
            ensure!(verified.indexes_message.is_empty(), "indexes not compared yet: {}", verified.indexes_message);
            for index in &verified.indexes {
                assert!(index.missing == 0 && index.surplus == 0, "an index contradicts its table: {index:?}");
            }
            Ok(())
        })
        .await;
    }

    /// Makes [`Grid::finish`] ignore logged errors that contain this text.
    pub fn expect_error(&mut self, text: &str) {
        self.expected_errors.push(text.to_owned());
    }

    /// Ends a test: heals all links, starts stopped instances, waits until the grid is healthy, compares replicas,
    /// stops all instances cleanly, and fails on errors in the logs.
    ///
    /// # Panics
    /// When anything of this fails.
    pub async fn finish(mut self) {
        self.network.heal();
        let living: Vec<usize> = self.live_instances().collect();
        for &number in &living {
            if !self.instance(number).is_running() {
                self.restart(number);
            }
        }
        self.settled().await;
        self.verify().await;
        for instance in self.instances.iter_mut().filter(|instance| living.contains(&instance.number)) {
            // Without draining: the sessions of the test may still be there.
            instance.close_stdin();
        }
        for instance in self.instances.iter_mut().filter(|instance| living.contains(&instance.number)) {
            let status = instance.await_exit(Duration::from_secs(20)).await;
            assert!(status.success(), "{} was asked to stop and ended with {status}", instance.name());
        }
        for instance in &self.instances {
            let log = instance.log_text();
            let error =
                log.lines().find(|line| is_error(line) && !self.expected_errors.iter().any(|text| line.contains(text)));
            assert!(error.is_none(), "{} logged an error: {}", instance.name(), error.unwrap_or_default());
        }
    }

    fn print_logs(&self, folder: &Path) {
        eprintln!("the test failed; everything is kept in {}", folder.display());
        for instance in &self.instances {
            let log = instance.log_text();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!(
                "---- {} (SQL {}, peers {}): the last of {} lines",
                instance.name(),
                instance.sql_port,
                instance.peer_port,
                lines.len()
            );
            for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
                eprintln!("{line}");
            }
        }
    }
}

impl Drop for Grid {
    fn drop(&mut self) {
        for instance in &mut self.instances {
            instance.kill();
        }
        if std::thread::panicking()
            && let Some(folder) = self.folder.take()
        {
            self.print_logs(&folder.keep());
        }
    }
}

/// Whether a log line reports an error.
fn is_error(line: &str) -> bool {
    line.contains(" ERROR ") || line.contains("panicked at")
}
