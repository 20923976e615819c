//! A grid of real instances on this machine, with control over their processes, network, disks and clocks. It needs
//! Linux, but no privileges.
//!
//! Hosts are numbered from 1. Those that bootstrap the grid are followed by a spare one, which is a member only from
//! [`Grid::grow`] to [`Grid::shrink`].

pub mod disk;
mod host;
pub mod operator;
mod owner;
pub mod ports;
pub mod proxy;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use quorate_proto::admin::{DbDistributeReply, GridDisplayReply};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio_postgres::Config;

use crate::client::{Client, Protocol};
use disk::Condition;
use host::LaunchOptions;
pub use host::{Host, faketime};
use operator::{Operator, eventually};
use ports::Ports;
use proxy::Network;

/// The one database.
pub const DATABASE: &str = "torture";
/// The first this many hosts have the management role.
pub const MANAGERS: usize = 3;

/// The options of the grid.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "A temporary local grid")]
#[group(id = "local")]
pub struct Options {
    /// Number of instances. Every row has three copies, and the first three instances manage the grid
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=9))]
    instances: u8,
    /// Number of replica sets
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=32))]
    replica_sets: u8,
    /// Directory with quorate and quorate-admin [default: this program's directory]
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// An older quorate binary that creates the grid, for the fault `upgrade`
    #[arg(long, value_name = "PROGRAM")]
    pub old_quorate: Option<PathBuf>,
    /// Enable lease-based reads
    #[arg(long, conflicts_with = "old_quorate")]
    read_lease: bool,
    /// Failpoint to set in every instance, such as rule.read_validation=break
    #[arg(long, value_name = "NAME=ACTION")]
    failpoint: Vec<String>,
}

/// A running grid. Its processes end with it.
#[derive(Debug)]
pub struct Grid {
    hosts: Vec<Host>,
    /// The gateway of each host.
    addresses: Vec<Config>,
    /// The gateways of the hosts that are currently in the grid.
    gateways: watch::Sender<Vec<Config>>,
    /// The number of replica sets that the database was created with.
    replica_sets: usize,
    /// The new and the old `quorate`.
    programs: [PathBuf; 2],
    /// The network between the instances. Clients and the operator bypass it.
    pub network: Network,
    /// Its operator.
    pub operator: Operator,
    /// The files with flipped bits that the instances have yet to remove.
    pub(crate) rotten_files: Vec<PathBuf>,
    _ports: Ports,
}

impl Grid {
    /// Founds one in a directory, with an open database. Only `with_clocks` can those be set. `with_scrubs`, the
    /// instances scrub all the time.
    pub async fn start(
        options: &Options,
        directory: &Path,
        with_clocks: bool,
        with_scrubs: bool,
    ) -> anyhow::Result<Grid> {
        ensure!(cfg!(target_os = "linux"), "the rig makes grids on Linux only: name one of your own by --gateway");
        let folder = options.programs.clone().unwrap_or(std::env::current_exe()?.with_file_name(""));
        let find = |program: &Path| program.canonicalize().with_context(|| format!("{} is needed", program.display()));
        let new = find(&folder.join("quorate"))?;
        let old = find(options.old_quorate.as_ref().unwrap_or(&new))?;
        std::fs::write(directory.join("disk.so"), disk::LIBRARY)?;
        // Seen from the folder of a host, since the loader takes no path with a blank in it.
        let libraries = [PathBuf::from("../disk.so")].into_iter().chain(with_clocks.then(faketime).transpose()?);
        let launch_options = LaunchOptions {
            program: old.clone(),
            arguments: options.failpoint.iter().map(|failpoint| format!("--failpoint={failpoint}")).collect(),
            libraries: std::env::join_paths(libraries)?,
        };
        let mut ports = Ports::reserve();
        let places: Vec<[SocketAddr; 3]> =
            (0..=options.instances).map(|_| [(); 3].map(|()| ([127, 0, 0, 1], ports.take()).into())).collect();
        let of_managers =
            |kind: usize| places[..MANAGERS].iter().map(|place| place[kind].to_string()).collect::<Vec<_>>();
        let mut grid = Grid {
            hosts: Vec::new(),
            addresses: Vec::new(),
            gateways: watch::Sender::default(),
            replica_sets: options.replica_sets.into(),
            programs: [new, old],
            network: Network::new(),
            operator: Operator { program: find(&folder.join("quorate-admin"))?, addresses: of_managers(1).join(",") },
            rotten_files: Vec::new(),
            _ports: ports,
        };
        for (&[sql, peer, proxy], number) in places.iter().zip(1..) {
            let folder = directory.canonicalize()?.join(format!("instance{number}"));
            let mut config = toml::toml! {
                host = "localhost"
                single_host = true
                instance = (format!("instance{number}"))
                roles = (if number <= MANAGERS { vec!["data", "management"] } else { vec!["data"] })
                data = (folder.join("data").display().to_string())
                sql_listen = (sql.to_string())
                peer_listen = (peer.to_string())
                peer_address = (proxy.to_string())
                management_peers = (of_managers(2))
                memory_limit = "512MiB"
                read_lease = (options.read_lease)
            };
            if with_scrubs {
                config.extend(toml::toml! {
                    scrub_interval = "5s"
                    scrub_cpu_percent = 10
                });
            }
            grid.network.add(number, proxy, peer).await?;
            grid.hosts.push(Host::new(folder, launch_options.clone(), &config)?);
            grid.addresses.push(format!("postgresql://quorate@{sql}/{DATABASE}").parse()?);
        }
        grid.gateways.send_replace(grid.addresses[..grid.size()].to_vec());
        grid.bootstrap(options.replica_sets).await.context("found the grid")?;
        Ok(grid)
    }

    async fn bootstrap(&mut self, replica_sets: u8) -> anyhow::Result<()> {
        let (operator, size) = (self.operator.clone(), self.size());
        self.supervising(async {
            operator.run_with_retries("gridCreate torture -k 3").await?;
            await_joined(&operator, size).await?;
            operator.run_with_retries(&format!("dbCreate {DATABASE} --replica-sets {replica_sets} -wait")).await?;
            operator.run_with_retries(&format!("dbOpen {DATABASE}")).await
        })
        .await?;
        self.settle().await
    }

    /// Hosts, without the spare one.
    pub fn size(&self) -> usize {
        self.hosts.len() - 1
    }

    /// The host with this number.
    pub fn host(&mut self, number: usize) -> &mut Host {
        &mut self.hosts[number - 1]
    }

    /// Where clients connect.
    pub fn gateways(&self) -> watch::Receiver<Vec<Config>> {
        self.gateways.subscribe()
    }

    /// Counts everything written so far as synced, so that a power cut keeps it.
    pub async fn write_back(&self) -> anyhow::Result<()> {
        eventually(async || Ok(self.hosts[..self.size()].iter().try_for_each(|host| host.disk().write_back())?)).await
    }

    /// Kills these at one moment.
    pub async fn kill(&mut self, numbers: &[usize]) -> anyhow::Result<()> {
        let victims = self.hosts.iter_mut().zip(1..).filter(|(_, number)| numbers.contains(number));
        futures::future::try_join_all(victims.map(|(host, _)| host.kill())).await.map(drop)
    }

    /// Switches a host to the other of the two binaries for its next start. Returns whether that is the new one.
    pub fn change_program(&mut self, number: usize) -> bool {
        let was_new = self.hosts[number - 1].launch_options.program == self.programs[0];
        self.host(number).launch_options.program = self.programs[usize::from(was_new)].clone();
        !was_new
    }

    /// Starts the stopped instances. Fails if an instance has crashed.
    pub fn supervise(&mut self) -> anyhow::Result<()> {
        for (host, number) in self.hosts.iter_mut().zip(1..=self.gateways.borrow().len()) {
            if !host.is_running() {
                ensure!(
                    !host.has_crashed(),
                    "instance{number} ended by itself: {}",
                    host.log_text().lines().last().unwrap_or_default()
                );
                self.network.set_pid(number, host.start()?);
            }
        }
        Ok(())
    }

    /// Supervises until `work` is done.
    pub async fn supervising<T>(&mut self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        let mut work = std::pin::pin!(work);
        loop {
            self.supervise()?;
            if let Ok(result) = tokio::time::timeout(std::time::Duration::from_secs(1), &mut work).await {
                return result;
            }
        }
    }

    /// Heals the network, disks and clocks, and resumes paused instances.
    pub async fn heal(&mut self) -> anyhow::Result<()> {
        self.network.heal();
        for host in &mut self.hosts {
            host.disk().set(Condition::Healthy)?;
            host.set_clock(0)?;
            host.signal("CONT").await?;
        }
        Ok(())
    }

    /// Waits until every gateway responds and the status is healthy. From then on, no instance is expected to exit.
    pub async fn settle(&mut self) -> anyhow::Result<()> {
        let (operator, gateways) = (self.operator.clone(), self.gateways.borrow().clone());
        self.supervising(eventually(async || {
            for (gateway, number) in gateways.iter().zip(1..) {
                Client::connect(
                    gateway,
                    &Client::settings("serializable", false),
                    Protocol::Simple,
                    false,
                    StdRng::seed_from_u64(0),
                )
                .await
                .with_context(|| format!("instance{number}"))?;
            }
            let status = operator.status().await?;
            ensure!(status.settled && status.open == "open" && status.health == "Normal", "{}", status.verdict);
            Ok(())
        }))
        .await?;
        self.hosts.iter_mut().for_each(|host| host.may_end = false);
        Ok(())
    }

    /// Waits until no element is to move any more.
    pub async fn balance(&mut self) -> anyhow::Result<()> {
        let operator = self.operator.clone();
        self.supervising(operator.run_with_retries("modelApply -wait")).await
    }

    /// Starts to add `more` replica sets, or to return to the original number. Returns the new number.
    pub async fn redistribute(&self, more: usize) -> anyhow::Result<usize> {
        let current = eventually(async || self.operator.status().await).await?.replica_sets.len();
        let wanted = self.replica_sets + if current == self.replica_sets { more } else { 0 };
        self.operator
            .run_with_retries(&format!("dbDistribute {DATABASE} -replicaSets {wanted} -apply -nowait"))
            .await?;
        Ok(wanted)
    }

    /// Waits until all rows have moved. No fault justifies a rollback.
    pub async fn finish_redistribution(&mut self) -> anyhow::Result<()> {
        let (operator, line) = (self.operator.clone(), format!("--json dbDistribute {DATABASE} -list"));
        let finished = eventually(async || {
            let reply: DbDistributeReply = serde_json::from_str(&operator.run(&line).await?)?;
            ensure!(reply.goal == 0, "the redistribution is in progress: {}", reply.state);
            Ok(reply)
        });
        let reply = self.supervising(finished).await?;
        ensure!(!reply.rolled_back, "the redistribution was rolled back: {}", reply.notes.join(" "));
        Ok(())
    }

    /// Adds the spare host to the grid.
    pub async fn grow(&mut self) -> anyhow::Result<()> {
        self.gateways.send_replace(self.addresses.clone());
        self.supervising(await_joined(&self.operator.clone(), self.hosts.len())).await
    }

    /// Removes the spare host from the grid.
    pub async fn shrink(&mut self) -> anyhow::Result<()> {
        let spare = self.hosts.len();
        self.gateways.send_modify(|gateways| gateways.truncate(spare - 1));
        self.operator.run_with_retries(&format!("instanceDelete localhost.instance{spare} -apply")).await?;
        self.balance().await?;
        self.host(spare).wipe().await
    }

    /// Loses a host with its disk, and has an empty one of the same name expected in its place.
    pub async fn replace(&mut self, number: usize) -> anyhow::Result<()> {
        self.host(number).wipe().await?;
        self.operator.run_with_retries(&format!("instanceReplace localhost.instance{number} -apply")).await
    }

    /// In the end: copies agree with each other and indexes with their tables, and nothing has panicked.
    pub async fn verify(&mut self) -> anyhow::Result<()> {
        let operator = self.operator.clone();
        let line = format!("dbVerify {DATABASE}");
        self.supervising(operator.run(&line)).await?;
        for (host, number) in self.hosts.iter().zip(1..) {
            if let Some(line) = host.log_text().lines().find(|line| line.contains("panicked at")) {
                anyhow::bail!("instance{number}: {line}");
            }
        }
        Ok(())
    }
}

async fn await_joined(operator: &Operator, instances: usize) -> anyhow::Result<()> {
    eventually(async || {
        let grid: GridDisplayReply = serde_json::from_str(&operator.run("--json gridDisplay").await?)?;
        ensure!(grid.instances.len() == instances, "{} of {instances} instances have joined", grid.instances.len());
        Ok(())
    })
    .await
}
