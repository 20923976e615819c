//! The demo's directory: what is in it, which ports its instances have, and the configuration files.
//!
//! ```text
//! DIR/demo.toml                  the demo's parameters, and whether it is complete
//! DIR/demo.lock                  locked as long as a demo runs on DIR
//! DIR/instance1/quorate.toml     configuration, written again at every start
//! DIR/instance1/data/            the instance's data directory
//! DIR/instance1/instance.log     its log, appended to
//! ```
//!
//! The numbers of instances and replica sets, and the ports, are fixed when the directory is created, because the grid
//! records them. Different values are refused later with the reason, never ignored.

use std::fs::{File, TryLockError};
use std::io::Write as _;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use quorate_files::{CreatedDirectories, file_context, make_private, may_exist};
use quorate_proto::{DEFAULT_PEER_PORT, DEFAULT_SQL_PORT};
use serde::{Deserialize, Serialize};

use super::{DATABASE, DemoArgs};
use crate::config::Config;
use crate::config::single_host::InstanceConfig;

/// Version of `demo.toml`.
const FORMAT: u32 = 1;
/// The distance from the SQL ports to the peer ports, which limits the number of instances.
const PEER_PORT_OFFSET: u16 = DEFAULT_PEER_PORT - DEFAULT_SQL_PORT;
/// The SQL ports of more instances would overlap the peer ports.
const INSTANCES_MAX: u16 = PEER_PORT_OFFSET - 1;

/// One instance of the demo.
#[derive(Clone, Debug)]
pub struct Instance {
    /// Its number, from 1.
    pub number: u16,
    /// `instance1` and so on.
    pub name: String,
    /// Port for SQL clients.
    pub sql_port: u16,
    /// Port for operators and the other instances.
    pub peer_port: u16,
    /// Its configuration file.
    pub config: PathBuf,
    /// Its log.
    pub log: PathBuf,
    /// How many instances share the machine's memory, this one included.
    pub on_host: u16,
}

impl Instance {
    /// The URL of the demo's database at this instance.
    pub fn url(&self) -> String {
        format!("postgres://127.0.0.1:{}/{DATABASE}", self.sql_port)
    }

    /// The address for operators and peers.
    pub fn peer_address(&self) -> String {
        format!("127.0.0.1:{}", self.peer_port)
    }
}

/// `demo.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    format: u32,
    instances: u16,
    replica_sets: u32,
    base_port: u16,
    /// The database and its sample schema exist. Until then, each start resumes the setup.
    complete: bool,
}

/// The arguments describe no valid grid, or not the one in the directory.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(String);

/// A directory that belongs to this process as long as this value lives.
#[derive(Debug)]
pub struct Layout {
    folder: PathBuf,
    record: Record,
    /// The HTTP address of each instance whose port was free. The others run without a console.
    consoles: Vec<(u16, String)>,
    read_lease: bool,
    memory_limit: Option<String>,
    _lock: File,
}

impl Layout {
    /// Creates or reuses the directory, and writes the configuration files. Fails before anything is started if the
    /// arguments do not fit, another demo runs here, or a port is taken.
    pub fn open(args: &DemoArgs) -> anyhow::Result<Layout> {
        let folder = match &args.data {
            Some(folder) => std::path::absolute(folder).with_context(|| format!("resolve {}", folder.display()))?,
            None => default_folder()?,
        };
        let asked = Record::from_args(args).map_err(|error| UsageError(error.to_string()))?;
        let made = CreatedDirectories::directory(&folder)?;
        check_no_foreign_files(&folder)?;
        let lock = lock(&folder)?;
        let layout = Self::record(args, asked, folder.clone(), lock).inspect_err(|_| {
            if !may_exist(&folder.join("demo.toml")) {
                // The directory holds no demo, and a refused start must leave nothing behind.
                drop(std::fs::remove_file(folder.join("demo.lock")));
                made.remove();
            }
        })?;
        make_private(&folder);
        for instance in layout.instances() {
            layout.prepare(&instance)?;
        }
        Ok(layout)
    }

    /// Combines the arguments with an existing record, and writes the result. The record is written first, because it
    /// distinguishes the directory of an interrupted demo from a foreign one.
    fn record(args: &DemoArgs, asked: Record, folder: PathBuf, lock: File) -> anyhow::Result<Layout> {
        let record = match Record::read(&folder)? {
            Some(found) => found.adopt(args, &folder).map_err(|error| UsageError(error.to_string()))?,
            None => asked,
        };
        let console = |number: u16| {
            let address = format!("127.0.0.1:{}", record.base_port.checked_add(2 * PEER_PORT_OFFSET + number - 1)?);
            TcpListener::bind(&address).ok().map(|_| (number, address))
        };
        let consoles = (1..=record.instances).filter_map(console).collect();
        let layout = Layout {
            folder,
            record,
            consoles,
            read_lease: args.read_lease,
            memory_limit: args.memory_limit.clone(),
            _lock: lock,
        };
        layout.check_ports()?;
        layout.record.write(&layout.folder)?;
        Ok(layout)
    }

    /// The directory.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The URL of the console.
    pub fn console(&self) -> Option<String> {
        self.consoles.first().map(|(_, address)| format!("http://{address}/"))
    }

    /// Copies of every row.
    pub fn k(&self) -> u32 {
        if self.record.instances == 1 { 1 } else { 3 }
    }

    /// Replica sets of the database.
    pub fn replica_sets(&self) -> u32 {
        self.record.replica_sets
    }

    /// Whether the database and its sample schema exist.
    pub fn is_complete(&self) -> bool {
        self.record.complete
    }

    /// Records that the database and its sample schema exist.
    pub fn set_complete(&mut self) -> anyhow::Result<()> {
        self.record.complete = true;
        self.record.write(&self.folder)
    }

    /// All instances, in order.
    pub fn instances(&self) -> Vec<Instance> {
        (1..=self.record.instances).map(|number| self.instance(number)).collect()
    }

    /// The URL of the demo's database, with all instances as hosts.
    pub fn url(&self) -> String {
        let hosts: Vec<String> =
            self.instances().iter().map(|instance| format!("127.0.0.1:{}", instance.sql_port)).collect();
        format!("postgres://{}/{DATABASE}", hosts.join(","))
    }

    /// An odd number of instances manages the grid, at most five: more voters are slower and no safer.
    fn is_management(&self, number: u16) -> bool {
        let voters = self.record.instances.min(5);
        number <= voters - u16::from(voters.is_multiple_of(2))
    }

    /// One line about the shape of the grid.
    pub fn describe(&self) -> String {
        let plural = |count: u32, of: &str| format!("{count} {of}{}", if count == 1 { "" } else { "s" });
        format!(
            "{} {}, {}, {} of every row,",
            if self.record.complete { "bringing back" } else { "making" },
            plural(self.record.instances.into(), "instance"),
            plural(self.record.replica_sets, "replica set"),
            if self.k() == 1 { "1 copy".to_owned() } else { format!("{} copies", self.k()) },
        )
    }

    fn instance(&self, number: u16) -> Instance {
        let name = format!("instance{number}");
        let folder = self.folder.join(&name);
        let sql_port = self.record.base_port + number - 1;
        Instance {
            number,
            sql_port,
            peer_port: sql_port + PEER_PORT_OFFSET,
            config: folder.join("quorate.toml"),
            log: folder.join("instance.log"),
            on_host: self.record.instances,
            name,
        }
    }

    /// Refuses ports that are in use, before any child starts, so that the user sees the error.
    fn check_ports(&self) -> anyhow::Result<()> {
        for instance in self.instances() {
            for (port, purpose) in [(instance.sql_port, "SQL"), (instance.peer_port, "operators and peers")] {
                if let Err(error) = TcpListener::bind(("127.0.0.1", port)) {
                    let advice = if self.is_complete() {
                        "stop the process that uses it: an existing demo keeps its ports"
                    } else {
                        "choose other ports with --base-port"
                    };
                    bail!("port {port} ({purpose} of {}) is not available: {error}; {advice}", instance.name);
                }
            }
        }
        Ok(())
    }

    /// Creates an instance's directory and configuration file.
    fn prepare(&self, instance: &Instance) -> anyhow::Result<()> {
        let folder = self.folder.join(&instance.name);
        CreatedDirectories::directory(&folder)?;
        let config = InstanceConfig {
            instance: instance.name.clone(),
            data: folder.join("data"),
            sql_listen: format!("127.0.0.1:{}", instance.sql_port),
            peer_listen: instance.peer_address(),
            peer_address: instance.peer_address(),
            management: self.is_management(instance.number),
            management_peers: self
                .instances()
                .iter()
                .filter(|peer| self.is_management(peer.number))
                .map(Instance::peer_address)
                .collect(),
            extra: self
                .consoles
                .iter()
                .filter(|(of, _)| *of == instance.number)
                .map(|(_, at)| ("http_listen".to_owned(), at.as_str().into()))
                .chain(self.read_lease.then(|| ("read_lease".to_owned(), true.into())))
                .chain(self.memory_limit.as_deref().map(|limit| ("memory_limit".to_owned(), limit.into())))
                .collect(),
        };
        std::fs::write(&instance.config, config.to_toml()).map_err(file_context("write", &instance.config))
    }
}

impl Record {
    /// The record that the arguments describe, with defaults.
    fn from_args(args: &DemoArgs) -> anyhow::Result<Record> {
        let instances = args.instances.unwrap_or(3);
        ensure!(instances != 0, "--instances 0: a grid needs at least one instance");
        ensure!(
            instances != 2,
            "--instances 2: one of two copies is not a majority, so losing either instance would stop the database; \
             use 1 (no replication) or 3"
        );
        ensure!(
            instances == 1 || instances.is_multiple_of(3),
            "--instances {instances}: every row has a copy in each of three data space groups, which must be equally large; \
             use 1, 3, 6 or 9"
        );
        ensure!(
            instances <= INSTANCES_MAX,
            "--instances {instances}: the demo runs at most {INSTANCES_MAX} on one machine"
        );
        if let Some(limit) = &args.memory_limit {
            let (_, wrong) =
                Config::read(&toml::Table::from_iter([("memory_limit".to_owned(), limit.as_str().into())]));
            if let Some((_, problem)) = wrong.iter().find(|(key, _)| key == "memory_limit") {
                bail!("--memory-limit: {problem}");
            }
        }
        let replica_sets = args.replica_sets.unwrap_or(instances.into());
        ensure!(replica_sets != 0, "--replica-sets 0: a database needs at least one replica set");
        let base_port = args.base_port.unwrap_or(DEFAULT_SQL_PORT);
        ensure!(
            base_port != 0 && base_port.checked_add(PEER_PORT_OFFSET + instances).is_some(),
            "--base-port {base_port} is too high: the demo also needs the next {} ports",
            PEER_PORT_OFFSET + instances - 1
        );
        Ok(Record { format: FORMAT, instances, replica_sets, base_port, complete: false })
    }

    /// Returns this record, unless an explicit argument contradicts it.
    fn adopt(self, args: &DemoArgs, folder: &Path) -> anyhow::Result<Record> {
        let different = [
            ("--instances", args.instances.map(u32::from), u32::from(self.instances)),
            ("--replica-sets", args.replica_sets, self.replica_sets),
            ("--base-port", args.base_port.map(u32::from), u32::from(self.base_port)),
        ];
        for (flag, asked, found) in different {
            if let Some(asked) = asked.filter(|asked| *asked != found) {
                bail!(
                    "the demo in {} was created with {flag} {found} and cannot be changed to {flag} {asked}; omit the \
                     flag, or choose a new directory with --data",
                    folder.display()
                );
            }
        }
        Ok(self)
    }

    fn read(folder: &Path) -> anyhow::Result<Option<Record>> {
        let path = folder.join("demo.toml");
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(file_context("read", &path)(error)),
        };
        let record: Record = toml::from_str(&text).with_context(|| format!("cannot parse {}", path.display()))?;
        ensure!(
            record.format == FORMAT,
            "{} has format {}, but this version supports format {FORMAT}",
            path.display(),
            record.format
        );
        Ok(Some(record))
    }

    /// Replaces the file in one step, so that a crash leaves the old or the new one.
    fn write(&self, folder: &Path) -> anyhow::Result<()> {
        let (path, draft) = (folder.join("demo.toml"), folder.join("demo.toml.new"));
        let write = || {
            let mut file = File::create(&draft)?;
            file.write_all(toml::to_string(self).map_err(std::io::Error::other)?.as_bytes())?;
            file.sync_all()?;
            std::fs::rename(&draft, &path)
        };
        write().map_err(file_context("write", &path))
    }
}

fn default_folder() -> anyhow::Result<PathBuf> {
    let set = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let share = set("XDG_DATA_HOME").or_else(|| set("HOME").map(|home| home.join(".local/share")));
    Ok(share.context("neither XDG_DATA_HOME nor HOME is set: name a directory with --data")?.join("quorate/demo"))
}

/// Fails, with nothing written, if a directory is in use for something else.
fn check_no_foreign_files(folder: &Path) -> anyhow::Result<()> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(file_context("list", folder))? {
        names.push(entry.map_err(file_context("list", folder))?.file_name());
    }
    ensure!(
        names.iter().any(|name| name == "demo.toml")
            || names.iter().all(|name| name == "demo.lock" || name == "demo.toml.new"),
        "{} contains files that are not a demo: choose an empty or a new directory with --data",
        folder.display()
    );
    Ok(())
}

fn lock(folder: &Path) -> anyhow::Result<File> {
    let path = folder.join("demo.lock");
    let file =
        File::options().create(true).truncate(false).write(true).open(&path).map_err(file_context("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            bail!(
                "a demo is already running on {}: use it, stop it, or choose another directory with --data",
                folder.display()
            )
        }
        Err(TryLockError::Error(error)) => Err(error).with_context(|| format!("lock {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(folder: &Path) -> DemoArgs {
        // These ports are outside the ephemeral range, and differ between concurrent test processes.
        let base_port = 18_000 + (std::process::id() % 100) as u16 * 20;
        DemoArgs {
            data: Some(folder.to_owned()),
            base_port: Some(base_port),
            instances: None,
            replica_sets: None,
            memory_limit: None,
            read_lease: false,
            no_shell: true,
        }
    }

    fn refused(args: &DemoArgs) -> String {
        format!("{:#}", Layout::open(args).unwrap_err())
    }

    #[test]
    fn invalid_instance_counts_are_refused_with_the_reason() {
        let folder = tempfile::tempdir().unwrap();
        assert!(refused(&DemoArgs { instances: Some(2), ..args(folder.path()) }).contains("not a majority"));
        assert!(refused(&DemoArgs { instances: Some(4), ..args(folder.path()) }).contains("data space groups"));
        for (limit, problem) in [("1MiB", "at least 128MiB"), ("much", "not a number of bytes")] {
            assert!(refused(&DemoArgs { memory_limit: Some(limit.into()), ..args(folder.path()) }).contains(problem));
        }
        assert!(!folder.path().join("demo.lock").exists(), "nothing is made for a refused demo");
    }

    #[test]
    fn one_instance_means_one_copy() {
        let folder = tempfile::tempdir().unwrap();
        let layout = Layout::open(&DemoArgs { instances: Some(1), ..args(folder.path()) }).unwrap();
        assert_eq!((layout.k(), layout.replica_sets()), (1, 1));
    }

    #[test]
    fn an_existing_demo_restarts_without_flags_and_refuses_different_ones() {
        let folder = tempfile::tempdir().unwrap();
        let first = args(folder.path());
        Layout::open(&first).unwrap().set_complete().unwrap();
        let again = DemoArgs { base_port: None, ..first.clone() };
        let layout = Layout::open(&again).unwrap();
        assert!(layout.is_complete());
        assert_eq!(Some(layout.instances()[0].sql_port), first.base_port);
        drop(layout);
        assert!(refused(&DemoArgs { instances: Some(6), ..again }).contains("--instances 3"));
    }

    #[test]
    fn a_second_demo_on_the_same_directory_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let _first = Layout::open(&args(folder.path())).unwrap();
        assert!(refused(&args(folder.path())).contains("running on"));
    }

    #[test]
    fn a_directory_with_foreign_files_is_left_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("thesis.txt"), "years of work").unwrap();
        assert!(refused(&args(folder.path())).contains("files that are not a demo"));
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "nothing is added");
    }

    #[test]
    fn a_taken_port_is_named_with_the_flag_that_helps() {
        let parent = tempfile::tempdir().unwrap();
        let args = args(&parent.path().join("new/demo"));
        let port = args.base_port.unwrap() + 11;
        let _taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
        let error = refused(&args);
        assert!(
            error.contains(&format!("port {port} (operators and peers of instance2)")) && error.contains("--base-port"),
            "{error}"
        );
        assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 0, "a refused demo leaves nothing behind");
    }

    #[test]
    fn an_unreadable_record_is_not_treated_as_missing() {
        let folder = tempfile::tempdir().unwrap();
        drop(Layout::open(&args(folder.path())).unwrap());
        let path = folder.path().join("demo.toml");
        std::fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&path, &path).unwrap();
        let error = refused(&args(folder.path()));
        assert!(error.contains("demo.toml: Too many levels"), "{error}");
        assert!(folder.path().join("demo.lock").exists(), "nothing is removed");
    }
}
