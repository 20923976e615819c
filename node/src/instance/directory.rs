//! The data directory of an instance, and its identity file. Only the instance's user may access the directory.
//!
//! The running process holds `LOCK`, so that two never share a directory. `identity` (JSON) identifies the instance; it
//! is replaced atomically and flushed before anything relies on it. `log/` is the shared Raft log, `management/` the
//! state of the management group, `elements/N/` the store of element N, and `orders` the latest desired state.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use parking_lot::Mutex;
use quorate_data::ElementPaths;
use quorate_files::{CreatedDirectories, file_context, make_private, may_exist, replace_file};
use quorate_levels::{FIRST_LEVEL, FeatureLevel, NEWEST_LEVEL};
use quorate_management::InstanceSpec;
use quorate_management::model::generation::{Generation, Position};
use quorate_platform::{OnPanic, Tasks};
use quorate_raft::peers::random_start_number;
use quorate_supervisor::presence;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::audit::{self, AuditFile};

/// The number of starts whose random numbers are kept. No peer takes an older start for the newest.
const STARTS_KEPT: usize = 1000;

/// A file that always exists in the directory of RocksDB, which stores the log.
const LOG_CURRENT: &str = "CURRENT";

/// The entries that a running instance may create again after its directory was removed.
const RECREATED: [&str; 7] =
    ["elements", "management", "scratch", "orders", "orders.new", "failovers", "failovers.new"];

/// The folder with the files of a replaced instance, and its name until they have all been moved there.
pub(super) const SET_ASIDE: &str = "damaged";
const BEING_SET_ASIDE: &str = "damaged.new";

/// The remedy for a directory that has lost its log or its identity.
const LOST_FILES_HINT: &str = "If the files were moved or their disk is not mounted, put them back. If they are lost, replace \
    this instance, and empty the directory only after that command has succeeded, which shows that other instances \
    have its rows: quorate-admin instanceReplace HOST.INSTANCE -apply";

/// The content of the file `identity`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The feature level that the grid has reached. Versions that do not support it must not touch the directory.
    format: FeatureLevel,
    /// Generated when the directory is created.
    pub identity: Uuid,
    /// The number of the current start, counted from 1.
    pub incarnation: u32,
    /// The instance's membership, once it has joined a grid.
    pub grid: Option<GridMembership>,
    /// The specification with which the instance registered in its grid.
    #[serde(default)]
    pub spec: Option<InstanceSpec>,
    /// The log was created. If it is missing, votes and entries that other instances rely on are lost.
    #[serde(default)]
    #[serde(rename = "logs")]
    pub has_log: bool,
    /// The random numbers of the last starts, by incarnation. They differ between copies of the directory from the
    /// point of copying on.
    #[serde(default)]
    pub starts: BTreeMap<u32, u64>,
    /// The length of the log at each of those starts. Peers compare it with the length that they have seen.
    #[serde(default)]
    pub log_lengths: BTreeMap<u32, u64>,
    /// A newer copy of the directory has been used, so this one does not start unless an operator overrides that.
    #[serde(default)]
    pub superseded: bool,
    /// The operator changed `spec` on purpose. If the grid has recorded another location, this one is reported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moved: bool,
    /// The management member whose votes and entries are stored here, if that has changed since the bootstrap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "seat")]
    pub management: Option<MembershipRecord>,
}

/// The member of a management group that an instance runs. The stored desired state is not enough, because it may be
/// lost, and a member whose votes were removed must never run again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipRecord {
    /// The position of the desired state that assigned the member. Older ones change nothing.
    pub since: Position,
    /// The generation of the management group.
    #[serde(rename = "era")]
    pub generation: Generation,
    /// The member's id. `None` means that the remains of that group must be removed.
    pub member: Option<u64>,
}

impl Identity {
    /// Raises the recorded feature level; never lowers it.
    pub fn raise_level(&mut self, level: FeatureLevel) {
        self.format = self.format.max(level);
    }

    /// The highest feature level of the grid that is known here.
    pub fn level(&self) -> FeatureLevel {
        self.format
    }
}

/// An instance's membership in its grid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GridMembership {
    /// The grid's id.
    pub uuid: Uuid,
    /// The grid's name.
    pub name: String,
    /// The number of copies of every row at the bootstrap.
    pub k: u32,
    /// Number of this instance.
    pub instance: u32,
    /// The instances that bootstrapped the grid, numbered from 1 in this order. Those with the management role
    /// bootstrap the management group.
    #[serde(rename = "founders")]
    pub initial_instances: Vec<InstanceSpec>,
    /// The feature level with which the grid began.
    #[serde(default = "first_level")]
    pub level: FeatureLevel,
    /// The numbers and addresses of the managers when this instance joined, where `initial_instances` differs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later_managers: Vec<(u32, String)>,
    /// The initial instances had belonged to an earlier grid of this name. The grid then gets no `bootstrap_database`,
    /// which would block `gridRestore`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces_lost_grid: bool,
}

impl GridMembership {
    /// The numbers and addresses of possible managers, for an instance that has no desired state yet.
    pub fn contacts(&self) -> impl Iterator<Item = (u32, &str)> {
        let unchanged =
            self.initial_managers().filter(|(first, _)| self.later_managers.iter().all(|(later, _)| later != first));
        self.later_managers.iter().map(|(number, address)| (*number, address.as_str())).chain(unchanged)
    }

    /// The numbers and addresses of the members of the first management group.
    pub fn initial_managers(&self) -> impl Iterator<Item = (u32, &str)> {
        let managers = (1..).zip(&self.initial_instances).filter(|(_, initial)| initial.management);
        managers.map(|(number, initial)| (number, initial.peer_address.as_str()))
    }
}

fn first_level() -> FeatureLevel {
    FIRST_LEVEL
}

/// The directory, locked for this process.
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    /// The directories that this process created for it.
    created: CreatedDirectories,
    /// There was no identity when it was opened.
    is_new: bool,
    /// A grid may have recorded this directory's identity, so nothing in it may be removed.
    is_registered: AtomicBool,
    /// The identity file as this process last wrote it. Locked while the file is changed.
    written: Mutex<Option<Vec<u8>>>,
    audit: AuditFile,
    _lock: File,
}

impl DataDirectory {
    /// Refuses a path that cannot be a data directory: a file, or a directory with foreign files. Changes nothing.
    pub fn check(path: &Path) -> anyhow::Result<()> {
        let entries = match std::fs::read_dir(path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(file_context("read the data directory", path)(error)),
        };
        let mut others = Vec::new();
        for entry in entries {
            let name = entry.map_err(file_context("read the data directory", path))?.file_name();
            // A log without an identity is a damaged data directory, which `open` reports.
            if name == "identity"
                || name == BEING_SET_ASIDE
                || name == "log" && exists(&path.join("log").join(LOG_CURRENT))?
            {
                return Ok(());
            }
            // These remain after an interrupted start, or exist in an empty file system.
            if !["LOCK", "identity.new", audit::FILE, "lost+found", SET_ASIDE]
                .iter()
                .chain(&presence::FILES)
                .any(|own| name == *own)
            {
                others.push(name);
            }
        }
        let is_recreated = |name: &OsString| RECREATED.iter().any(|own| name == own);
        // `log` alone may belong to another program.
        if others.iter().any(is_recreated) && others.iter().all(|name| is_recreated(name) || name == "log") {
            anyhow::bail!(
                "{} is what remains of a data directory: its identity file and its log are missing. {LOST_FILES_HINT}",
                path.display()
            );
        }
        match others.iter().find(|name| !is_recreated(name)) {
            Some(name) => anyhow::bail!(
                "{} is not a Quorate data directory and is not empty: it contains {}. Use a new or empty directory",
                path.display(),
                name.display()
            ),
            None => Ok(()),
        }
    }

    /// Opens and locks a directory, and creates it if it is missing. Errors name the directory. Returns the identity
    /// for this start. That is not recorded until the caller writes it, so that a refused start does not count.
    pub fn open(path: &Path) -> anyhow::Result<(Self, Identity)> {
        let created = CreatedDirectories::directory(path)?;
        let lock_path = path.join("LOCK");
        let had_lock = may_exist(&lock_path);
        let opened = File::options().create(true).truncate(false).write(true).open(&lock_path);
        let lock = opened.map_err(file_context("open", &lock_path)).inspect_err(|_| created.remove())?;
        if let Err(error) = lock.try_lock() {
            anyhow::bail!(
                "{} is in use by another process ({error}); two instances cannot share a data directory",
                path.display()
            );
        }
        // The previous holder may have removed the file (see `remove_if_new`), and others would lock a new one.
        let number = |metadata: std::io::Result<std::fs::Metadata>| metadata.map(|metadata| metadata.ino());
        anyhow::ensure!(
            matches!((number(lock.metadata()), number(std::fs::metadata(&lock_path))), (Ok(held), Ok(there)) if held == there),
            "another process has just removed {}; start again",
            lock_path.display()
        );
        make_private(path);
        let mut directory = Self {
            path: path.to_owned(),
            created,
            is_new: false,
            is_registered: AtomicBool::new(false),
            written: Mutex::default(),
            audit: AuditFile::new(path),
            _lock: lock,
        };
        if exists(&path.join(BEING_SET_ASIDE))? {
            directory.set_aside()?;
        }
        let mut identity = directory.read_identity().inspect_err(|_| {
            if !had_lock {
                drop(std::fs::remove_file(&lock_path));
            }
        })?;
        directory.is_new = identity.incarnation == 0;
        identity.incarnation += 1;
        identity.starts.insert(identity.incarnation, random_start_number());
        while identity.starts.len() > STARTS_KEPT {
            identity.starts.pop_first();
        }
        identity.log_lengths.retain(|start, _| identity.starts.contains_key(start));
        Ok((directory, identity))
    }

    /// Moves the instance's files into a folder, so that the next start finds the directory empty. That start completes
    /// an interrupted move.
    pub(super) fn set_aside(&self) -> anyhow::Result<()> {
        let (folder, aside) = (self.path.join(BEING_SET_ASIDE), self.path.join(SET_ASIDE));
        let sync = || File::open(&self.path).and_then(|it| it.sync_all()).map_err(file_context("sync", &self.path));
        std::fs::create_dir_all(&folder).map_err(file_context("make", &folder))?;
        sync()?;
        for name in ["identity", "log"].into_iter().chain(RECREATED) {
            let path = self.path.join(name);
            if exists(&path)? {
                std::fs::rename(&path, folder.join(name)).map_err(file_context("move", &path))?;
            }
        }
        // The files of an earlier replacement, if any.
        drop(std::fs::remove_dir_all(&aside));
        sync()?;
        std::fs::rename(&folder, &aside).map_err(file_context("move", &folder))?;
        sync()
    }

    /// Keeps the directory from being removed. A grid may have registered the instance under this identity, and would
    /// not accept another identity as the same instance.
    pub fn mark_registered(&self) {
        self.is_registered.store(true, Ordering::Relaxed);
    }

    /// After a refused start, removes the files that it created in a new directory, and the directory if it created
    /// that too. The files of a grid member stay.
    pub fn remove_if_new(&self) {
        let is_own = self.is_new && !self.is_registered.load(Ordering::Relaxed);
        if !is_own || !self.read_identity().is_ok_and(|identity| identity.grid.is_none()) {
            return;
        }
        *self.written.lock() = None;
        // Each may be missing. The lock is held until nothing else is left.
        drop(std::fs::remove_dir_all(self.path.join("scratch")));
        for file in presence::FILES.into_iter().chain([audit::FILE, "identity.new", "identity", "LOCK"]) {
            drop(std::fs::remove_file(self.path.join(file)));
        }
        self.created.remove();
    }

    fn read_identity(&self) -> anyhow::Result<Identity> {
        let path = self.path.join("identity");
        match std::fs::read(&path) {
            Ok(bytes) => {
                let identity: Identity =
                    serde_json::from_slice(&bytes).with_context(|| format!("{} is damaged", path.display()))?;
                anyhow::ensure!(
                    (FIRST_LEVEL..=NEWEST_LEVEL).contains(&identity.format),
                    "{} has format {}, but this version reads formats up to {NEWEST_LEVEL}: \
                     start the newer version that wrote it",
                    path.display(),
                    identity.format
                );
                anyhow::ensure!(
                    !identity.has_log || exists(&self.log().join(LOG_CURRENT))?,
                    "{} is missing or empty. The instance cannot start without its log, which holds votes and commits \
                     that the other instances rely on. {LOST_FILES_HINT}",
                    self.log().display()
                );
                Ok(identity)
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                anyhow::ensure!(
                    !exists(&self.log())?,
                    "{} has a log but no identity file. {LOST_FILES_HINT}",
                    self.path.display()
                );
                Ok(Identity {
                    format: FIRST_LEVEL,
                    identity: Uuid::new_v4(),
                    incarnation: 0,
                    grid: None,
                    spec: None,
                    has_log: false,
                    starts: BTreeMap::new(),
                    log_lengths: BTreeMap::new(),
                    superseded: false,
                    moved: false,
                    management: None,
                })
            }
            Err(error) => Err(file_context("read", &path)(error)),
        }
    }

    /// Replaces the identity file durably.
    pub fn write_identity(&self, identity: &Identity) -> anyhow::Result<()> {
        self.replace_identity(identity, &mut self.written.lock())
    }

    fn replace_identity(&self, identity: &Identity, written: &mut Option<Vec<u8>>) -> anyhow::Result<()> {
        self.check_identity(written.as_deref())?;
        let bytes = serde_json::to_vec_pretty(identity).context("encode the identity")?;
        // After a failure the file may have either content.
        *written = None;
        replace_file(&self.path.join("identity"), &bytes)?;
        *written = Some(bytes);
        Ok(())
    }

    /// Fails if the identity file is gone or differs from what was `written`. Other read errors are ignored.
    fn check_identity(&self, written: Option<&[u8]>) -> anyhow::Result<()> {
        let (path, Some(written)) = (self.path.join("identity"), written) else { return Ok(()) };
        let what = match std::fs::read(&path) {
            Ok(found) if found != written => "replaced",
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => "removed",
            _ => return Ok(()),
        };
        anyhow::bail!("{} was {what} while the instance was running", path.display())
    }

    /// Starts the task that ends the process once the identity file is removed or replaced: the instance could not
    /// start again, and would meanwhile count as a healthy copy.
    pub(super) fn watch_identity(self: Arc<Self>, tasks: &Tasks) {
        let tick = |_: &_| quorate_raft::aligned_tick(quorate_raft::IDLE_TICK);
        tasks.every("identity_check", OnPanic::EndTask, self, tick, |this| Box::pin(async { this.exit_if_lost() }));
    }

    fn exit_if_lost(&self) {
        // A change in progress checks the file itself, and may wait for the disk.
        if let Some(written) = self.written.try_lock()
            && let Err(error) = self.check_identity(written.as_deref())
        {
            quorate_raft::fatal(&error.to_string());
        }
    }

    /// Changes the identity durably while the instance runs. Writes nothing if it is unchanged.
    pub fn change_identity(&self, change: impl FnOnce(&mut Identity)) -> anyhow::Result<()> {
        let mut written = self.written.lock();
        self.check_identity(written.as_deref())?;
        let before = self.read_identity()?;
        let mut identity = before.clone();
        change(&mut identity);
        if identity == before { Ok(()) } else { self.replace_identity(&identity, &mut written) }
    }

    /// The bytes available for copies of elements, if the file system reports them.
    pub fn disk_space(&self) -> Option<u64> {
        quorate_files::disk_space(&self.path)
            .ok()
            .map(|space| space.available.saturating_sub(quorate_raft::FREE_SPACE_MIN))
    }

    /// The shared Raft log.
    pub fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    /// State of the management group.
    pub fn management(&self) -> PathBuf {
        self.path.join("management")
    }

    /// The directory for the temporary files of queries.
    pub fn spill(&self) -> PathBuf {
        self.path.join("scratch").join("queries")
    }

    /// The audit log.
    pub fn audit(&self) -> &AuditFile {
        &self.audit
    }

    /// The file with the leader changes that this instance has seen.
    pub fn failovers(&self) -> PathBuf {
        self.path.join("failovers")
    }

    /// The file with the latest desired state.
    pub fn desired_state(&self) -> PathBuf {
        self.path.join("orders")
    }
}

impl ElementPaths for DataDirectory {
    fn element(&self, number: u64) -> PathBuf {
        self.path.join("elements").join(number.to_string())
    }

    fn scratch(&self, number: u64) -> PathBuf {
        self.path.join("scratch").join(number.to_string())
    }
}

/// Whether a file exists. Fails if that cannot be determined.
fn exists(path: &Path) -> anyhow::Result<bool> {
    path.try_exists().map_err(file_context("look for", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_start_has_a_new_incarnation_and_the_directory_is_locked() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (first, identity) = DataDirectory::open(folder.path()).expect("a new directory opens");
        assert_eq!(identity.incarnation, 1);
        first.write_identity(&identity).expect("written");
        let error = DataDirectory::open(folder.path()).expect_err("it is in use");
        assert!(error.to_string().contains("in use by another process"), "{error}");
        drop(first);
        // A start that is refused before it is recorded does not count.
        drop(DataDirectory::open(folder.path()).expect("it is free again"));
        let (_second, again) = DataDirectory::open(folder.path()).expect("it is free again");
        assert_eq!((again.incarnation, again.identity), (2, identity.identity));
    }

    #[test]
    fn the_numbers_of_the_last_starts_are_kept() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let start = || {
            let (directory, identity) = DataDirectory::open(folder.path()).expect("it opens");
            directory.write_identity(&identity).expect("written");
            identity
        };
        let (first, second) = (start(), start());
        assert_eq!(second.starts.keys().copied().collect::<Vec<_>>(), [1, 2]);
        assert_eq!(second.starts[&1], first.starts[&1]);
        // The file as an older version without these fields wrote it.
        let path = folder.path().join("identity");
        let mut old: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).expect("read")).expect("JSON");
        let fields = old.as_object_mut().expect("an object");
        assert!(fields.remove("starts").is_some() && fields.remove("superseded").is_some());
        std::fs::write(&path, old.to_string()).expect("written");
        let mut third = start();
        assert_eq!((third.starts.keys().copied().collect::<Vec<_>>(), third.superseded), (vec![3], false));
        third.starts = (0..STARTS_KEPT as u32).map(|incarnation| (incarnation, 7)).collect();
        third.incarnation = STARTS_KEPT as u32 - 1;
        replace_file(&path, &serde_json::to_vec(&third).expect("encoded")).expect("written");
        let next = start();
        assert_eq!((next.starts.len(), next.starts.keys().next()), (STARTS_KEPT, Some(&1)));
    }

    #[test]
    fn a_path_that_is_not_a_data_directory_is_left_unchanged() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let refused = |path: &Path| DataDirectory::check(path).expect_err("it is something else");
        let file = folder.path().join("letter");
        std::fs::write(&file, "Dear reader").expect("written");
        assert!(format!("{:#}", refused(&file)).contains("Not a directory"), "{:#}", refused(&file));
        assert!(refused(folder.path()).to_string().contains("it contains letter"), "{}", refused(folder.path()));
        let own = folder.path().join("own");
        DataDirectory::check(&own).expect("it is made later");
        assert!(!own.exists());
        std::fs::create_dir_all(own.join("lost+found")).expect("made");
        DataDirectory::check(&own).expect("an empty file system");
        std::fs::create_dir(own.join("log")).expect("made");
        assert!(refused(&own).to_string().contains("it contains log"), "somebody else's logs");
        std::fs::write(own.join("log/CURRENT"), "").expect("written");
        DataDirectory::check(&own).expect("half of one, which opening refuses");
        std::fs::remove_dir_all(own.join("log")).expect("removed");
        std::fs::write(own.join("notes"), "").expect("written");
        let (directory, identity) = DataDirectory::open(&own).expect("opened");
        directory.write_identity(&identity).expect("written");
        DataDirectory::check(&own).expect("it is one now");
    }

    #[test]
    fn a_refused_start_removes_the_files_that_it_created() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let start = |path: &Path, grid: Option<GridMembership>| {
            let (directory, identity) = DataDirectory::open(path).expect("opened");
            directory.write_identity(&Identity { grid, ..identity }).expect("written");
            std::fs::create_dir_all(directory.spill()).expect("made");
            directory.remove_if_new();
        };
        start(&folder.path().join("a/b"), None);
        start(folder.path(), None);
        assert_eq!(std::fs::read_dir(folder.path()).expect("it was there before").count(), 0);
        let grid = GridMembership {
            uuid: Uuid::nil(),
            name: "shop".to_owned(),
            k: 1,
            instance: 1,
            initial_instances: Vec::new(),
            level: 1,
            later_managers: Vec::new(),
            replaces_lost_grid: false,
        };
        start(folder.path(), Some(grid));
        let told = folder.path().join("told");
        {
            let (directory, identity) = DataDirectory::open(&told).expect("opened");
            directory.write_identity(&identity).expect("written");
            directory.mark_registered();
            directory.remove_if_new();
        }
        assert!(told.join("identity").exists(), "a grid may know it");
        start(folder.path(), None);
        assert!(folder.path().join("identity").exists(), "neither a member's nor one that was there before");
    }

    #[test]
    fn an_inaccessible_file_is_not_treated_as_missing() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (directory, identity) = DataDirectory::open(folder.path()).expect("a new directory opens");
        directory.write_identity(&Identity { has_log: true, ..identity }).expect("written");
        drop(directory);
        // Permissions would not stop root, but a link to itself does.
        let refused = |name: &str| {
            let path = folder.path().join(name);
            std::os::unix::fs::symlink(&path, &path).expect("linked");
            format!("{:#}", DataDirectory::open(folder.path()).expect_err("it cannot be read"))
        };
        let of_log = refused("log");
        assert!(of_log.contains("log/CURRENT: Too many levels") && !of_log.contains("missing"), "{of_log}");
        std::fs::remove_file(folder.path().join("identity")).expect("removed");
        let of_identity = refused("identity");
        assert!(of_identity.contains("identity: Too many levels"), "{of_identity}");
    }

    #[test]
    fn the_remains_of_a_removed_directory_are_refused_with_a_remedy() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let refusal = || DataDirectory::check(folder.path()).expect_err("it is not empty").to_string();
        std::fs::write(folder.path().join("failovers"), "").expect("written");
        for name in ["elements", "log"] {
            std::fs::create_dir(folder.path().join(name)).expect("made");
            assert!(refusal().contains("instanceReplace"), "{}", refusal());
        }
        std::fs::remove_dir(folder.path().join("log")).expect("removed");
        std::fs::write(folder.path().join("letter"), "").expect("written");
        assert!(refusal().contains("it contains letter"), "nobody is told to empty it: {}", refusal());
    }

    #[test]
    fn a_removed_or_replaced_identity_is_not_written_again() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path().join("identity");
        let (directory, identity) = DataDirectory::open(folder.path()).expect("a new directory opens");
        directory.write_identity(&identity).expect("written");
        let older = std::fs::read(&path).expect("read");
        directory.change_identity(|identity| identity.raise_level(2)).expect("changed");
        let refusal = || directory.change_identity(|identity| identity.raise_level(3)).expect_err("lost").to_string();
        std::fs::write(&path, older).expect("written");
        assert!(refusal().contains("was replaced"), "{}", refusal());
        std::fs::remove_file(&path).expect("removed");
        assert!(refusal().contains("was removed") && !path.exists(), "{}", refusal());
    }

    #[test]
    fn a_log_without_identity_is_refused() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir(folder.path().join("log")).expect("made");
        let error = DataDirectory::open(folder.path()).expect_err("half a directory");
        assert!(error.to_string().contains("no identity file"), "{error}");
    }

    #[test]
    fn a_lost_log_is_not_recreated() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (directory, identity) = DataDirectory::open(folder.path()).expect("a new directory opens");
        std::fs::create_dir(directory.log()).expect("made");
        std::fs::write(directory.log().join(LOG_CURRENT), "").expect("written");
        directory.write_identity(&Identity { has_log: true, ..identity }).expect("written");
        drop(directory);
        drop(DataDirectory::open(folder.path()).expect("it is whole"));
        let refused = || DataDirectory::open(folder.path()).expect_err("its votes are lost").to_string();
        std::fs::remove_file(folder.path().join("log").join(LOG_CURRENT)).expect("removed");
        assert!(refused().contains("log is missing or empty"), "as where a disk is not mounted: {}", refused());
        std::fs::remove_dir(folder.path().join("log")).expect("removed");
        assert!(refused().contains("log is missing or empty"), "{}", refused());
    }
}
